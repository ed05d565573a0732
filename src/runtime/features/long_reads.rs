//! Gives the long reads of a core (`engine::long_reads`) a slice of each turn.

use super::{Feature, Host};
use crate::engine::execute;

#[derive(Default)]
pub struct LongReadsDriver;

impl Feature for LongReadsDriver {
    type Message = !;

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        let has_work = Self::has_work(host);
        if has_work {
            execute::continue_long_read(host.core_mut());
            host.carry_out_effects();
        }
        has_work
    }

    #[inline(always)]
    fn has_work(host: &impl Host) -> bool {
        host.core().running.long_reads.has_work(&host.core().memory, &host.core().time.nanos)
    }

    /// No other core tells this one that its read has the turn.
    #[inline]
    fn needs_short_timer(host: &impl Host) -> bool {
        host.core().running.long_reads.has_reads()
    }
}
