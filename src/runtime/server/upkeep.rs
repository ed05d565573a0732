//! How much time a core gives to what it owes: memory that waits to be freed, keys whose time has come.
//!
//! Expiry and lazy free keep up if they get as much CPU time as requests do. They delay requests, so they start with a
//! quarter of that. The budget doubles while the pending work grows.
//!
//! Pure: [`requests`](super) does the work between turns, in slices, and tells how it went.

/// How long a slice is while nobody has asked for anything: what comes meanwhile waits so long at most. Half of what a
/// request takes through a network within a building, so that no client notices.
pub const SLICE_NS: u64 = 50_000;
/// How long requests wait at most while pending work does not grow. Clients time out after some hundred milliseconds;
/// their percentiles are full of milliseconds that other requests take.
pub const DELAY_NS: u64 = 1_000_000;
/// Of the time that requests take, one part in so many, while pending work does not grow.
const SHARE: u64 = 4;
/// Doublings of both at most. The share ends at as much time as requests take, the delay with it.
const STEPS_MAX: u32 = 10;

/// The account of one kind of maintenance.
#[derive(Clone, Copy, Debug, Default)]
pub struct Upkeep {
    /// Earned and not spent.
    credit_ns: u64,
    /// How often the share and the longest delay are doubled.
    steps: u32,
    /// What was owed after the last slice, in whatever unit.
    owed: u64,
}

impl Upkeep {
    /// How long to work now, between two turns; 0 for not now. The last turn took `turn_ns`; `is_asked` when requests wait.
    pub fn allowance_ns(&mut self, turn_ns: u64, is_asked: bool) -> u64 {
        if !is_asked {
            return SLICE_NS;
        }
        let earned_ns = (turn_ns.saturating_mul(1 << self.steps) / SHARE).min(turn_ns);
        self.credit_ns = (self.credit_ns + earned_ns).min(DELAY_NS << self.steps);
        if self.credit_ns < SLICE_NS { 0 } else { self.credit_ns }
    }

    /// There was work for so long, and so much is left.
    pub fn worked(&mut self, spent_ns: u64, owed: u64) {
        self.credit_ns = self.credit_ns.saturating_sub(spent_ns);
        if owed == 0 {
            (self.credit_ns, self.steps) = (0, self.steps.saturating_sub(1));
        } else if owed > self.owed {
            self.steps = (self.steps + 1).min(STEPS_MAX);
        }
        self.owed = owed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Turns that take `turn_ns` and owe `made_ns` of work each; what is owed after so many, and the longest delay.
    fn after(turns: usize, turn_ns: u64, made_ns: u64, mut owed_ns: u64) -> (u64, u64) {
        let (mut upkeep, mut longest_ns) = (Upkeep::default(), 0);
        for _ in 0..turns {
            owed_ns += made_ns;
            let spent_ns = upkeep.allowance_ns(turn_ns, true).min(owed_ns);
            owed_ns -= spent_ns;
            upkeep.worked(spent_ns, owed_ns);
            longest_ns = longest_ns.max(spent_ns);
        }
        (owed_ns, longest_ns)
    }

    #[test]
    fn what_requests_make_is_paid_as_fast_however_long_they_take() {
        for turn_ns in [20_000, 1_000_000, 80_000_000, 500_000_000] {
            for part in [100, 5, 2] {
                let (owed_ns, longest_ns) = after(2000, turn_ns, turn_ns / part, 0);
                assert!(owed_ns <= SLICE_NS.max(turn_ns) * 12, "{turn_ns}, one part in {part}: {owed_ns}");
                assert!(longest_ns <= turn_ns.max(DELAY_NS) + SLICE_NS, "{longest_ns}");
            }
        }
    }

    #[test]
    fn a_debt_that_does_not_grow_delays_nobody_for_long() {
        let (owed_ns, longest_ns) = after(1000, 2_000_000_000, 0, 10_000_000_000);
        assert!(longest_ns <= 2 * DELAY_NS && owed_ns < 9_100_000_000, "{owed_ns} {longest_ns}");
        let (owed_ns, longest_ns) = after(100_000, 20_000, 0, 10_000_000_000);
        assert!(longest_ns <= 2 * SLICE_NS && owed_ns < 9_510_000_000, "{owed_ns} {longest_ns}");
    }

    #[test]
    fn while_nobody_asks_all_time_is_given_in_slices() {
        let mut upkeep = Upkeep::default();
        upkeep.worked(SLICE_NS, 7);
        assert_eq!(upkeep.allowance_ns(1_000_000_000, false), SLICE_NS);
    }
}
