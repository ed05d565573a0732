//! How long this node waits for disks and links, so that no timer gives up on work that is under way.
//!
//! A node says STORING with each tick to those whose answers wait for its nodes.conf. While a node hears that, or waits for
//! its own file, its ticks are *excused*: they do not count for an election, a manual failover or a round of the shard map.
//! A write that does not end stops being an excuse, so a hung disk holds nobody up for long.

use crate::cluster::state::ClusterState;

/// What a node repeats with each tick holds for so long.
pub(super) const NOTICE_MS: u64 = 350;
/// A write is hung when it has lasted so long, and twice as long as the one before it.
const HUNG_MIN_MS: u64 = 10_000;

/// Times are monotonic milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskWaits {
    /// Since when this node waits for its next write.
    since_ms: Option<u64>,
    /// How long it has waited for the last one.
    last_ms: u64,
    /// Until when another node counts as storing an answer to this one.
    peer_until_ms: u64,
    /// Until when the round of another proposer counts as waiting for disks.
    round_until_ms: u64,
    ticked_ms: u64,
}

/// How many milliseconds since the last tick do not count.
pub(super) struct Excused {
    pub for_round_ms: u64,
    /// A failover may also wait behind the round of another proposer. Two rounds must not excuse each other.
    pub for_failover_ms: u64,
}

impl DiskWaits {
    /// Notes after a step whether anything waits for nodes.conf.
    pub fn watch(&mut self, now_ms: u64, is_waiting: bool) {
        self.since_ms = is_waiting.then(|| self.since_ms.unwrap_or(now_ms));
    }

    /// A write has ended. Unless it `was_awaited`, it has only been in the way.
    pub fn note_stored(&mut self, now_ms: u64, was_awaited: bool) {
        if let Some(since_ms) = self.since_ms.take().filter(|_| was_awaited) {
            self.last_ms = now_ms.saturating_sub(since_ms);
        }
    }

    /// Another node has said STORING.
    pub fn note_peer(&mut self, now_ms: u64) {
        self.peer_until_ms = now_ms + NOTICE_MS;
    }

    /// Another node has said PROPOSING.
    pub fn note_round(&mut self, now_ms: u64) {
        self.round_until_ms = now_ms + NOTICE_MS;
    }

    /// How many milliseconds this node has waited for its last write.
    pub fn last_ms(&self) -> u64 {
        self.last_ms
    }

    /// For how many milliseconds this node has waited for its own disk, and for no other.
    pub fn alone_ms(&self, now_ms: u64) -> u64 {
        self.since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms.max(self.peer_until_ms)))
    }

    pub fn is_hung(&self, now_ms: u64) -> bool {
        self.since_ms.is_some_and(|since_ms| now_ms > since_ms + HUNG_MIN_MS.max(2 * self.last_ms))
    }

    /// Whether this node waits for a write of its own that may still end.
    pub fn is_storing(&self, now_ms: u64) -> bool {
        self.since_ms.is_some() && !self.is_hung(now_ms)
    }

    /// The same for its own disk or that of another node.
    pub fn is_waiting(&self, now_ms: u64) -> bool {
        self.is_storing(now_ms) || now_ms < self.peer_until_ms
    }

    /// Returns how many milliseconds since the last tick are excused. A standstill of the process is not.
    pub fn tick(&mut self, now_ms: u64) -> Excused {
        let passed_ms = now_ms.saturating_sub(std::mem::replace(&mut self.ticked_ms, now_ms)).min(NOTICE_MS);
        let for_round_ms = if self.is_waiting(now_ms) { passed_ms } else { 0 };
        Excused { for_round_ms, for_failover_ms: if now_ms < self.round_until_ms { passed_ms } else { for_round_ms } }
    }
}

/// The longest round trip to a voter that answers, in milliseconds.
pub(super) fn round_trip_ms(state: &ClusterState) -> u64 {
    let voters = state.nodes().iter().filter(|node| state.is_voter(node) && !node.is_unreachable());
    voters.map(|node| node.contact.round_trips.usual_ms()).max().unwrap_or(0).min(state.timeout_ms())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How much is excused of a write that begins and ends at these times.
    fn excused_ms(waits: &mut DiskWaits, begin_ms: u64, end_ms: u64) -> u64 {
        waits.watch(begin_ms, true);
        let sum_ms = (begin_ms + 100..=end_ms).step_by(100).map(|now_ms| waits.tick(now_ms).for_round_ms).sum();
        waits.note_stored(end_ms, true);
        sum_ms
    }

    #[test]
    fn a_very_slow_disk_is_taken_for_hung_only_once() {
        let mut waits = DiskWaits::default();
        assert_eq!(excused_ms(&mut waits, 0, 30_000), HUNG_MIN_MS);
        assert_eq!(excused_ms(&mut waits, 30_000, 60_000), 30_000);
        assert_eq!(waits.tick(60_100).for_round_ms, 0);
    }
}
