//! The part of a turn that the streams of other nodes get: that of this node's primary, and those of migrations.
//!
//! One such connection carries the writes of all clients of another node. With the read budget of one client, it would
//! fall behind as soon as this core's own clients make its turns long. So it may exceed that budget for a multiple of the
//! time that they take. Beside a few clients it keeps to the budget, and hardly delays them.

/// The multiple. Most of the time for small requests is the kernel's, which the length of a turn does not include.
const FACTOR: u64 = 8;
/// The most time in one turn.
const MAX_NS: u64 = 10_000_000;

/// The account of one core.
#[derive(Default)]
pub struct StreamShare {
    allowed_ns: u64,
    /// In the turn under way.
    spent_ns: u64,
}

impl StreamShare {
    /// Whether the next bytes of a stream are taken without counting against its read budget.
    pub fn has_time(&self) -> bool {
        self.spent_ns < self.allowed_ns
    }

    pub fn spend(&mut self, duration_ns: u64) {
        self.spent_ns += duration_ns.max(1);
    }

    /// Sets the time for the next turn, if a stream had bytes in this one. `turn_ns` returns the length of this turn.
    #[inline]
    pub fn end_turn(&mut self, turn_ns: impl FnOnce() -> u64) {
        if self.spent_ns > 0 {
            let others_ns = turn_ns().saturating_sub(std::mem::take(&mut self.spent_ns));
            self.allowed_ns = others_ns.saturating_mul(FACTOR).min(MAX_NS);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time that a stream with endless input gets in a turn, beyond 0.1 ms for its budget.
    fn extra_ns(others_ns: u64) -> u64 {
        let (mut share, mut extra_ns) = (StreamShare::default(), 0);
        for _ in 0..10 {
            extra_ns = 0;
            while share.has_time() {
                share.spend(1000);
                extra_ns += 1000;
            }
            share.spend(100_000);
            share.end_turn(|| others_ns + extra_ns + 100_000);
        }
        extra_ns
    }

    #[test]
    fn the_time_of_a_stream_grows_with_that_of_the_clients_up_to_a_limit() {
        assert_eq!([0, 5_000, 500_000, 2_000_000_000].map(extra_ns), [0, 40_000, 4_000_000, MAX_NS]);
    }
}
