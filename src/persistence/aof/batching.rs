//! Decides when the next write to an append-only file begins. Most file systems need a kernel thread for it, which costs as
//! much as several requests, so each write should carry many. A lone client never waits for others.

/// So many bytes are worth a write in any case. The tail has room for at least as many again.
const ENOUGH_BYTES: u64 = 128 << 10;
/// The time between two writes for which nobody waits: behind the tail, or on a replica.
/// Each one wakes the core twice, and a kernel thread.
const UNAWAITED_EVERY_US: u64 = 10_000;
/// The longest wait for the clients of the last fsync. It is never longer than that fsync.
const GROUP_WAIT_MAX_US: u64 = 1000;

/// What a core knows at the end of a turn in which a write could begin.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    /// Monotonic microseconds.
    pub now_us: u64,
    pub unwritten_bytes: u64,
    /// Counts how often a client has begun to wait for the file.
    pub waits_count: u64,
    /// Whether anybody waits for the write.
    pub is_awaited: bool,
}

/// When the write begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Due {
    #[default]
    Now,
    /// At this monotonic microsecond, unless the facts change.
    At(u64),
}

/// One core's state.
#[derive(Default)]
pub struct Batching {
    /// When the last write has begun, and `Facts::waits_count` then.
    began: (u64, u64),
    /// How many clients that write was for.
    group_count: u64,
    /// Until when the next write waits for `Facts::waits_count` to reach this number.
    expected: (u64, u64),
}

impl Batching {
    /// Says when the write begins. After [`Due::Now`] the caller must begin it.
    pub fn decide(&mut self, facts: Facts) -> Due {
        let Facts { now_us, waits_count, .. } = facts;
        let next_unawaited_us = self.began.0 + UNAWAITED_EVERY_US;
        let due = match () {
            () if facts.unwritten_bytes >= ENOUGH_BYTES => Due::Now,
            () if !facts.is_awaited && now_us < next_unawaited_us => Due::At(next_unawaited_us),
            () if now_us < self.expected.0 && waits_count < self.expected.1 => Due::At(self.expected.0),
            () => Due::Now,
        };
        if due == Due::Now {
            self.group_count = waits_count - self.began.1;
            self.began = (now_us, waits_count);
        }
        due
    }

    /// With `appendfsync always`, the fsync of the last write has ended. Its clients will probably write again at once. If the
    /// next write did not wait for them, the clients would form two groups that each wait for the other's fsync.
    pub fn on_group_synced(&mut self, now_us: u64, waits_count: u64) {
        let wait_us = now_us.saturating_sub(self.began.0).min(GROUP_WAIT_MAX_US);
        self.expected = (now_us + wait_us, waits_count + self.group_count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(now_us: u64, waits_count: u64) -> Facts {
        Facts { now_us, waits_count, unwritten_bytes: 100, is_awaited: true }
    }

    #[test]
    fn a_lone_client_never_waits() {
        let mut batching = Batching::default();
        for count in 1..5 {
            assert_eq!(batching.decide(at(500 * count, count)), Due::Now);
            batching.on_group_synced(500 * count + 490, count);
        }
    }

    #[test]
    fn the_clients_of_one_fsync_join_those_that_have_come_meanwhile() {
        let mut batching = Batching::default();
        assert_eq!(batching.decide(at(1, 10)), Due::Now);
        batching.on_group_synced(401, 15);
        let turns = [(401, 15), (450, 24), (460, 25)];
        let expected = [Due::At(801), Due::At(801), Due::Now];
        assert_eq!(turns.map(|(now_us, count)| batching.decide(at(now_us, count))), expected);
    }

    #[test]
    fn writes_for_which_nobody_waits_are_rare_or_large() {
        let mut batching = Batching::default();
        let mut decide =
            |now_us, unwritten_bytes| batching.decide(Facts { unwritten_bytes, is_awaited: false, ..at(now_us, 0) });
        let decisions = [decide(50_000, 1), decide(50_100, 1), decide(50_200, ENOUGH_BYTES)];
        assert_eq!(decisions, [Due::Now, Due::At(50_000 + UNAWAITED_EVERY_US), Due::Now]);
    }
}
