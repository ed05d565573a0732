//! *Reserves*: replicas that have left the in-sync set, and can still be elected because they have every acknowledged write.
//!
//! ```text
//! the last replica leaves     the primary proposes a set of itself alone, with that replica as a reserve
//! a write is to be answered   it waits until a version without the reserve is chosen, or `min-replicas-to-write` refuses it
//! a read is to be answered    a majority of the voters must have confirmed lately that no later version is chosen
//! the reserve takes over      it answers nothing for the length of a lease, by when such a confirmation has run out
//! ```
//!
//! The confirmation stands in for the lease that an absent replica cannot grant.

use crate::base::hex::HexId;
use crate::base::member::Member;
use crate::cluster::state::ClusterState;

/// The voters are asked so many times in the length of a lease.
const QUESTIONS_PER_LEASE: u64 = 8;

/// A replica as its primary has last known it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reserve {
    pub member: Member,
    /// The offset that it has acknowledged.
    pub offset: u64,
    /// The length of the last lease that it has granted, in milliseconds. It waits at least so long before it answers.
    pub lease_ms: u64,
}

/// What a primary knows of its reserves. Times are monotonic milliseconds.
#[derive(Clone, Debug, Default)]
pub(super) struct Reserves {
    /// Former members. After a restart a reserve is not among them, and so is dropped.
    departed: Vec<Reserve>,
    /// The voters that have confirmed `version`, each with the time of its last question that was answered.
    answers: Vec<(HexId, u64)>,
    version: u32,
    /// When the last question was asked that a majority has confirmed.
    confirmed_ms: Option<u64>,
    /// When this node has first and last asked, while it has or is about to have reserves.
    asked_ms: Option<(u64, u64)>,
}

impl Reserves {
    /// A member has left the set.
    pub fn note_departure(&mut self, state: &ClusterState, reserve: Reserve) {
        self.departed.retain(|other| other.member != reserve.member && listed(state).contains(&other.member));
        self.departed.push(reserve);
    }

    /// The reserves of this primary's set. `None` for one that this process has not known as a member.
    pub fn all(&self, state: &ClusterState) -> impl Iterator<Item = Option<Reserve>> {
        listed(state).iter().map(|member| self.departed.iter().find(|reserve| reserve.member == *member).copied())
    }

    /// Whether a reserve may lack writes of a stream that ends at this offset.
    pub fn is_any_behind(&self, state: &ClusterState, data_end: u64) -> bool {
        self.all(state).any(|reserve| reserve.is_none_or(|reserve| reserve.offset < data_end))
    }

    /// The shortest time that a reserve waits. `None` without reserves.
    fn lease_ms(&self, state: &ClusterState) -> Option<u64> {
        self.all(state).map(|reserve| reserve.map_or(0, |reserve| reserve.lease_ms)).min()
    }

    /// Until when no reserve can have taken over, or the operator does not mind.
    pub fn lease_until_ms(&self, state: &ClusterState) -> u64 {
        let accepts_old_data = state.settings.allows_reads_when_down && state.is_in_minority();
        let until_ms = |lease_ms| self.confirmed_ms.map_or(0, |asked_ms| asked_ms + lease_ms / 10 * 9);
        self.lease_ms(state).filter(|_| !accepts_old_data).map_or(u64::MAX, until_ms)
    }

    /// Whether the voters can confirm, and have not failed to. Otherwise reserves would only keep reads waiting.
    pub fn are_possible(&self, state: &ClusterState, now_ms: u64) -> bool {
        let silent_since_ms = self.asked_ms.map(|(first_ms, _)| first_ms.max(self.confirmed_ms.unwrap_or(0)));
        let has_failed =
            silent_since_ms.zip(self.lease_ms(state)).is_some_and(|(ms, lease_ms)| now_ms > ms + lease_ms / 4 * 3);
        let voters = state.map().voters().filter_map(|id| state.find(&id));
        !has_failed && voters.filter(|index| state.node(*index).is_slotcore()).count() >= quorum(state)
    }

    /// Whether the voters must be asked now. `expects_reserve` is true while a member is about to leave.
    pub fn must_ask(&mut self, state: &ClusterState, now_ms: u64, expects_reserve: bool) -> bool {
        if listed(state).is_empty() && !expects_reserve {
            self.asked_ms = None;
            return false;
        }
        let version = state.map().version;
        let interval_ms =
            self.lease_ms(state).filter(|ms| *ms > 0).unwrap_or(state.timeout_ms()) / QUESTIONS_PER_LEASE + 1;
        let is_due =
            self.version != version || self.asked_ms.is_none_or(|(_, last_ms)| now_ms >= last_ms + interval_ms);
        if is_due {
            self.answers.retain(|_| self.version == version);
            (self.version, self.asked_ms) =
                (version, Some((self.asked_ms.map_or(now_ms, |(first_ms, _)| first_ms), now_ms)));
        }
        is_due
    }

    /// Counts the answer of a voter that has this node's version, to the question of `asked_ms`.
    pub fn count_answer(&mut self, state: &ClusterState, voter: HexId, asked_ms: u64) {
        if self.version != state.map().version || state.map().voters().all(|other| other != voter) {
            return;
        }
        self.answers.retain(|(other, _)| *other != voter);
        let place = self.answers.partition_point(|(_, other_ms)| *other_ms >= asked_ms);
        self.answers.insert(place, (voter, asked_ms));
        self.confirmed_ms = self.confirmed_ms.max(self.answers.get(quorum(state) - 1).map(|(_, asked_ms)| *asked_ms));
    }
}

/// The reserves of the set that this node leads.
fn listed(state: &ClusterState) -> &[Member] {
    state.own_set().map_or(&[], |shard| &shard.reserves)
}

/// Whether this voter can confirm that no version after its own is chosen: it has accepted none.
pub fn can_confirm(state: &ClusterState) -> bool {
    state.sync.acceptor.accepted.is_none()
}

fn quorum(state: &ClusterState) -> usize {
    state.map().voters().count() / 2 + 1
}
