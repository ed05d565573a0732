//! The driver of client-side caching (`engine::tracking`). It gives the table of tracked keys a slice in every turn, for
//! as long as that is too large or has memory to free.

use super::Feature;
use crate::engine::tracking;
use crate::runtime::server::CoreServer;

/// It has no state.
#[derive(Default)]
pub struct TrackingDriver;

impl Feature for TrackingDriver {
    type Message = std::convert::Infallible;

    #[inline]
    fn attend(requests: &mut CoreServer) -> bool {
        let has_work = Self::has_work(requests);
        if has_work {
            tracking::tidy(&mut requests.core);
            requests.carry_out_effects();
        }
        has_work
    }

    #[inline]
    fn has_work(requests: &CoreServer) -> bool {
        tracking::is_untidy(&requests.core)
    }
}
