//! The part of a turn that the streams of other nodes get: that of this node's primary, and those of migrations.
//!
//! One such connection carries the writes of all clients of another node. With the read budget of one client, it would
//! fall behind as soon as this core's own clients make its turns long. So it may exceed that budget for a multiple of the
//! time that they take. Beside a few clients it keeps to the budget, and hardly delays them.

/// The multiple. Most of the time for small requests is the kernel's, which the length of a turn does not include.
const FACTOR: u64 = 8;
/// The most time in one turn.
const MAX_NS: u64 = 10_000_000;

/// A receive in place takes about so much work beside the share, and the share adds to it.
const RECEIVE_NS: u64 = 250_000;
/// Its least size is the read budget of a client.
const RECEIVE_BYTES_MIN: u64 = 64 << 10;
const RECEIVE_BYTES_MAX: u64 = 2 << 20;

/// The account of one core.
#[derive(Default)]
pub struct StreamShare {
    allowed_ns: u64,
    /// In the turn under way.
    spent_ns: u64,
    taken_bytes: u64,
    /// How many bytes fit into the time of the next turn.
    allowed_bytes: u64,
}

impl StreamShare {
    /// Whether the next bytes of a stream are taken without counting against its read budget.
    pub fn has_time(&self) -> bool {
        self.spent_ns < self.allowed_ns
    }

    /// The most bytes for a receive in place, of which a stream has one in a turn.
    pub fn receive_bytes(&self) -> usize {
        self.allowed_bytes.clamp(RECEIVE_BYTES_MIN, RECEIVE_BYTES_MAX) as usize
    }

    /// Notes that so many bytes of a stream have taken so long.
    pub fn spend(&mut self, duration_ns: u64, bytes: u32) {
        self.taken_bytes += u64::from(bytes);
        self.spent_ns += duration_ns.max(1);
    }

    /// Sets the time for the next turn, if a stream had bytes in this one. `turn_ns` returns the length of this turn.
    #[inline]
    pub fn end_turn(&mut self, turn_ns: impl FnOnce() -> u64) {
        if self.spent_ns > 0 {
            let spent_ns = std::mem::take(&mut self.spent_ns);
            let taken_bytes = std::mem::take(&mut self.taken_bytes);
            self.allowed_ns = turn_ns().saturating_sub(spent_ns).saturating_mul(FACTOR).min(MAX_NS);
            // It grows in steps, because the next bytes may be more work.
            self.allowed_bytes = (taken_bytes * (RECEIVE_NS + self.allowed_ns) / spent_ns).min(4 * taken_bytes);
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
                share.spend(1000, 1);
                extra_ns += 1000;
            }
            share.spend(100_000, 100);
            share.end_turn(|| others_ns + extra_ns + 100_000);
        }
        extra_ns
    }

    #[test]
    fn a_receive_in_place_grows_with_the_time_of_the_clients() {
        let receive_bytes = |others_ns: u64| {
            let mut share = StreamShare::default();
            for _ in 0..10 {
                let bytes = share.receive_bytes() as u64;
                share.spend(4 * bytes, bytes as u32);
                share.end_turn(|| others_ns + 4 * bytes);
            }
            share.receive_bytes() as u64
        };
        assert_eq!([0, 500_000, 50_000_000].map(receive_bytes), [RECEIVE_BYTES_MIN, 1_062_500, RECEIVE_BYTES_MAX]);
    }

    #[test]
    fn the_time_of_a_stream_grows_with_that_of_the_clients_up_to_a_limit() {
        assert_eq!([0, 5_000, 500_000, 2_000_000_000].map(extra_ns), [0, 40_000, 4_000_000, MAX_NS]);
    }
}
