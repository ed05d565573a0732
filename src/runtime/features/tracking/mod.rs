//! The driver of client-side caching (`engine::tracking`). It gives the table of tracked keys a slice in every turn, for
//! as long as that is too large or has memory to free.

use super::{Feature, Host};
use crate::engine::tracking;

/// It has no state.
#[derive(Default)]
pub struct TrackingDriver;

impl Feature for TrackingDriver {
    type Message = std::convert::Infallible;

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        let has_work = Self::has_work(host);
        if has_work {
            tracking::tidy(host.core_mut());
            host.carry_out_effects();
        }
        has_work
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        tracking::is_untidy(host.core())
    }
}
