//! Which timers a core needs for its deadlines. A timer cannot be stopped, so none is started early or twice.

/// A later deadline gets no timer yet. A tick wakes the core at least once a second.
const HORIZON_MS: u64 = 2000;

/// The ends of the timers that run, in monotonic milliseconds. The earliest is the last.
#[derive(Default)]
pub(super) struct DeadlineTimers(Vec<u64>);

impl DeadlineTimers {
    /// The delay of the timer that must be started for the core's next deadline, if it needs one.
    #[inline]
    pub fn start(&mut self, deadline_ms: u64, now_ms: u64) -> Option<u64> {
        let delay_ms = deadline_ms.saturating_sub(now_ms);
        let is_needed = delay_ms <= HORIZON_MS && self.0.last().is_none_or(|end_ms| deadline_ms < *end_ms);
        self.0.extend(is_needed.then_some(deadline_ms));
        is_needed.then_some(delay_ms)
    }

    /// Notes that the earliest timer has ended.
    pub fn end(&mut self) {
        self.0.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_waits_add_no_timers_for_a_long_one() {
        let mut timers = DeadlineTimers::default();
        let mut long_delays = Vec::new();
        for now_ms in (0..9000).step_by(5) {
            long_delays.extend(timers.start(10_000, now_ms));
            assert_eq!([(); 2].map(|()| timers.start(now_ms + 5, now_ms)), [Some(5), None]);
            timers.end();
        }
        assert_eq!(long_delays, [HORIZON_MS]);
    }
}
