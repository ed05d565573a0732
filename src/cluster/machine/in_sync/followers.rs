//! The *followers* of a primary: the replicas that it waits for, each at its stage on the way into the in-sync set.

use std::ops::Range;

use super::reserves::Reserve;
use super::{ReplicaFacts, SyncState, leases};
use crate::base::hex::HexId;
use crate::base::member::Member;
use crate::cluster::machine::Now;
use crate::cluster::node::ClusterNode;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::map::Version;

/// A replica that has not joined although it keeps up is tried again after so many node timeouts.
const REJOIN_TIMEOUTS: u64 = 1;
/// A member that is shutting down, whose disk fails, or whose connections have all closed, may hold writes back for so long.
const DEPARTURE_WAIT_MS: u64 = 200;

/// A replica that this primary waits for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Follower {
    pub member: Member,
    pub stage: Stage,
    /// The first version of the set in which this primary has seen it as a member.
    member_since: Option<Version>,
    /// The end of its lease, when the last one was asked for, and when the last one that it has granted was.
    pub lease_until_ms: u64,
    pub asked_ms: u64,
    pub granted_ms: u64,
    /// The length of that lease, in milliseconds.
    pub lease_ms: u64,
    /// The offset that it must acknowledge next, and since when the stream has that.
    pub target: (u64, u64),
    /// The last offset that it has acknowledged, and since when it has not advanced although the stream has more.
    offset: u64,
    behind_since_ms: Option<u64>,
    /// It is to leave the set.
    pub is_failing: bool,
    /// It has given up the copy that is the member.
    pub has_other_data: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Writes up to this offset may have been acknowledged without it.
    Joining(u64),
    CaughtUp,
    /// It is in a proposal for this version.
    Proposed(Version),
    Member,
}

impl Follower {
    fn new(member: Member, stage: Stage, now: Now) -> Follower {
        let target = (0, now.ms);
        Follower {
            member,
            stage,
            member_since: None,
            lease_until_ms: 0,
            lease_ms: 0,
            asked_ms: 0,
            granted_ms: now.ms,
            target,
            offset: 0,
            behind_since_ms: None,
            is_failing: false,
            has_other_data: false,
        }
    }

    /// `offset` is `None` without a link. The stream ends at `end`.
    fn note_offset(&mut self, now: Now, offset: Option<u64>, end: u64) {
        if let Some(offset) = offset.filter(|offset| *offset != self.offset) {
            (self.offset, self.behind_since_ms) = (offset, None);
        }
        self.behind_since_ms = (self.offset < end).then(|| self.behind_since_ms.unwrap_or(now.ms));
    }

    /// Whether it knows that it is a member, and yet would not stand for election, as with a failing disk. Such a disk also
    /// keeps it from learning later versions of the set.
    fn stands_back(&self, node: &ClusterNode) -> bool {
        let knows_membership =
            self.member_since.zip(node.contact.sync).is_some_and(|(since, sync)| sync.version >= since);
        knows_membership && node.contact.standing.stands_back
    }

    pub fn as_reserve(&self) -> Reserve {
        Reserve { member: self.member, offset: self.offset, lease_ms: self.lease_ms }
    }

    pub fn may_be_elected(&self) -> bool {
        matches!(self.stage, Stage::Proposed(_) | Stage::Member)
    }
}

impl SyncState {
    /// Periodic work of a primary: judges its replicas by their links. The replication stream ends at `end`.
    /// `may_lead` is false for a node that may have no followers.
    pub fn note_replicas(&mut self, state: &ClusterState, may_lead: bool, now: Now, end: u64, links: &[ReplicaFacts]) {
        let last_end = std::mem::replace(&mut self.last_end, end);
        if !may_lead {
            return;
        }
        self.add_followers(state, now, last_end..end, links);
        let (patience_ms, timeout_ms) = (leases::patience_ms(state), state.timeout_ms());
        let own_shard = state.myself().shard;
        for follower in &mut self.followers {
            // A replica whose machine has restarted may have left an old link behind.
            let link = links.iter().rfind(|link| link.node == follower.member.node);
            let safe = link.and_then(|link| link.safe);
            let offset = safe.filter(|(copy, _)| *copy == follower.member.copy).map(|(_, offset)| offset);
            if offset >= Some(follower.target.0) {
                follower.target = (end, now.ms);
            }
            if matches!(follower.stage, Stage::Joining(needed) if offset >= Some(needed)) {
                follower.stage = Stage::CaughtUp;
            }
            let has_other_data = safe.is_some() && offset.is_none() || link.is_some_and(|link| link.needs_snapshot);
            let is_late = now.ms.saturating_sub(follower.target.1.min(follower.granted_ms)) > patience_ms;
            if is_late && !follower.is_failing && safe.is_some() {
                self.candidates.bar(follower.member.node, now.ms + timeout_ms * REJOIN_TIMEOUTS);
            }
            let node = state.find(&follower.member.node).map(|index| state.node(index));
            let is_leaving = |node: &ClusterNode| node.contact.lifecycle.is_leaving || node.shard != own_shard;
            let has_left = link.is_none() && node.is_some_and(is_leaving);
            follower.note_offset(now, offset, end);
            // While nothing is written, such a replica has all writes and stays electable.
            let has_died = |node: &ClusterNode| link.is_none() && !node.is_connected && self.is_serving;
            let is_unfit = |node: &ClusterNode| follower.stands_back(node);
            let is_departing = node.is_some_and(|node| is_leaving(node) || has_died(node) || is_unfit(node));
            let holds_writes = follower.behind_since_ms.is_some_and(|since_ms| now.ms >= since_ms + DEPARTURE_WAIT_MS);
            follower.has_other_data |= has_other_data;
            follower.is_failing |= has_other_data || is_late || has_left || is_departing && holds_writes;
        }
    }

    /// Begins to wait for the replicas that keep up. `written` is the part of the stream since the last call.
    fn add_followers(&mut self, state: &ClusterState, now: Now, written: Range<u64>, links: &[ReplicaFacts]) {
        let SyncState { followers, candidates, .. } = self;
        let is_awaited = |followers: &[Follower], member| followers.iter().any(|follower| follower.member == member);
        let member_of = |link: &ReplicaFacts| link.safe.map(|(copy, _)| Member { node: link.node, copy });
        candidates.expire(now.ms, |node| {
            links.iter().filter_map(member_of).any(|member| member.node == node && !is_awaited(followers, member))
        });
        // An older link of the same replica has outdated facts.
        let is_latest =
            |(place, link): &(usize, &ReplicaFacts)| links[place + 1..].iter().all(|later| later.node != link.node);
        for (_, link) in links.iter().enumerate().filter(is_latest) {
            let (Some(member), Some((_, offset))) = (member_of(link), link.safe) else { continue };
            let is_leaving = state.find(&link.node).is_some_and(|index| state.node(index).contact.lifecycle.is_leaving);
            if is_awaited(followers, member) || candidates.is_barred(link.node) || is_leaving {
                continue;
            }
            let delay_ms = candidates.steady_delay_ms(now.ms, link.node, offset, written.end);
            let keeps_up = offset >= written.start || delay_ms.is_some_and(|ms| ms <= leases::patience_ms(state) / 2);
            if keeps_up && is_available(state, &link.node) {
                followers.push(Follower::new(member, Stage::Joining(written.end), now));
            }
        }
    }

    /// Brings the followers into line with the map: each member is one, and a failing replica that is none goes.
    pub(super) fn update_followers(&mut self, state: &ClusterState, may_lead: bool, now: Now) {
        if !may_lead {
            // A primary that has lost its data stays in its term if the loss is accepted.
            self.is_serving &= state.own_set().is_some();
            return self.followers.clear();
        }
        let version = state.map().version;
        let members = state.own_set().map_or(Vec::new(), |shard| shard.members[1..].to_vec());
        let mut followers = std::mem::take(&mut self.followers);
        followers.retain_mut(|follower| {
            follower.is_failing |= !is_available(state, &follower.member.node);
            follower.stage = match follower.stage {
                _ if members.contains(&follower.member) => Stage::Member,
                Stage::Member => {
                    self.reserves.note_departure(state, follower.as_reserve());
                    return false;
                }
                Stage::Proposed(proposed) if proposed <= version => Stage::CaughtUp,
                stage => stage,
            };
            follower.may_be_elected() || !follower.is_failing
        });
        for member in members {
            if followers.iter().all(|follower| follower.member != member) {
                let is_failing = !is_available(state, &member.node);
                followers.push(Follower { is_failing, ..Follower::new(member, Stage::Member, now) });
            }
        }
        for follower in followers.iter_mut().filter(|follower| follower.stage == Stage::Member) {
            follower.member_since = follower.member_since.or(state.own_set().map(|shard| shard.version));
        }
        self.followers = followers;
    }
}

/// Whether a node is known, and answers.
fn is_available(state: &ClusterState, id: &HexId) -> bool {
    state.find(id).is_some_and(|index| !state.node(index).is_unreachable())
}
