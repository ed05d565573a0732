//! The timers that a core has started in its backend, and when they wake it.

use std::time::Duration;

use super::deadlines::DeadlineTimers;
use crate::engine::stall_watch::NEVER_NS;

/// The timers that run in the backend.
#[derive(Default)]
pub(super) struct RunningTimers {
    /// Whether the timer of the tick is running, and the nap timer.
    pub is_ticking: bool,
    pub is_napping: bool,
    /// When these two end.
    pub tick_due: Due,
    pub nap_due: Due,
    /// The last turn with sends, in monotonic microseconds.
    pub sent_at_us: u64,
    pub deadlines: DeadlineTimers,
}

/// When a timer ends at the latest, in nanoseconds of the core's `NanoClock`.
#[derive(Clone, Copy)]
pub(super) enum Due {
    /// The timer begins to run when the turn's operations are submitted.
    After(u64),
    At(u64),
}

impl Default for Due {
    fn default() -> Due {
        Due::At(NEVER_NS)
    }
}

impl Due {
    pub fn after(delay: Duration) -> Due {
        Due::After(delay.as_nanos() as u64)
    }

    /// The time, for a turn that ends at `now_ns`.
    #[inline]
    fn settle(&mut self, now_ns: u64) -> u64 {
        let due_ns = match *self {
            Due::After(delay_ns) => now_ns + delay_ns,
            Due::At(due_ns) => return due_ns,
        };
        *self = Due::At(due_ns);
        due_ns
    }
}

impl RunningTimers {
    /// When the tick or the nap wakes a core whose turn ends at `now_ns`.
    #[inline]
    pub fn first_due_ns(&mut self, now_ns: u64) -> u64 {
        let tick_ns = if self.is_ticking { self.tick_due.settle(now_ns) } else { NEVER_NS };
        let nap_ns = if self.is_napping { self.nap_due.settle(now_ns) } else { NEVER_NS };
        tick_ns.min(nap_ns).max(now_ns)
    }
}
