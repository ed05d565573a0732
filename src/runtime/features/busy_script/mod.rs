//! The driver of busy scripts (`engine::scripting::parked`). It gives a suspended script a slice in every turn.

use super::{Feature, Host};

/// It has no state.
#[derive(Default)]
pub struct BusyScriptDriver;

impl Feature for BusyScriptDriver {
    type Message = std::convert::Infallible;

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        Self::has_work(host) && host.resume_script()
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        host.core().has_script_to_go_on_with()
    }
}
