//! Leases, by which a primary knows that no other node serves its slots.
//!
//! Only a member of the in-sync set can take over. So the primary asks each member for a promise: if the member takes
//! over, it answers nothing until a node timeout after the request. The primary counts from before it has asked, and
//! trusts nine tenths of that time. So the monotonic clocks of two nodes may run at rates that differ by a tenth.
//!
//! A promise outlasts a restart, also one with a shorter node timeout: nodes.conf has its length before it is given.

use super::{SyncState, reserves};
use crate::base::hex::HexId;
use crate::base::member::{CopyId, Member};
use crate::cluster::machine::scope::{Reader, Scope};
use crate::cluster::machine::{LinkId, Now};
use crate::cluster::message::Body;
use crate::cluster::node::NodeIndex;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::message::SyncMessage;

/// A lease is renewed so many times in a node timeout, as far as the ticks allow.
const RENEWALS_PER_TIMEOUT: u64 = 16;
/// A shorter node timeout acts as this one here: a lease must last for several ticks.
const TIMEOUT_MIN_MS: u64 = 500;
/// A new map takes so many writes of nodes.conf in a row: the promises, the acceptances, and the map itself.
const WRITES_PER_ROUND: u64 = 3;

/// To whom this node has promised not to serve, and until which monotonic time.
#[derive(Clone, Debug, Default)]
pub(super) struct Promises {
    given: Vec<(Option<HexId>, u64)>,
    /// The length of leases that is known to be in nodes.conf, in milliseconds. No longer one is granted.
    stored_ms: u64,
}

impl Promises {
    /// `None` stands for a primary that is not known.
    pub fn add(&mut self, primary: Option<HexId>, until_ms: u64) {
        match self.given.iter_mut().find(|(other, _)| *other == primary) {
            Some((_, earlier_ms)) => *earlier_ms = until_ms.max(*earlier_ms),
            None => self.given.push((primary, until_ms)),
        }
    }

    pub fn until_ms(&self) -> u64 {
        self.given.iter().map(|(_, until_ms)| *until_ms).max().unwrap_or(0)
    }
}

impl SyncState {
    /// This process has started. Its predecessor may have given a lease, also to a primary that it has replaced since.
    pub fn assume_promise(&mut self, state: &ClusterState, now: Now) {
        let until_ms = now.ms + longest_promise_ms(state);
        if state.map().is_on() && state.myself().is_replica() {
            self.promises.add(state.primary_id(), until_ms);
        }
        for member in state.own_set().iter().flat_map(|shard| &shard.members[1..]) {
            self.promises.add(Some(member.node), until_ms);
        }
    }

    pub fn take_lease(&mut self, granter: Member, asked_ms: u64, for_ms: u64) {
        for follower in self.followers.iter_mut().filter(|follower| follower.member.node == granter.node) {
            follower.is_failing |= follower.member != granter;
            (follower.granted_ms, follower.lease_ms) = (follower.granted_ms.max(asked_ms), for_ms);
            follower.lease_until_ms = follower.lease_until_ms.max(asked_ms.saturating_add(for_ms / 10 * 9));
        }
    }

    /// A member cannot follow this new primary before it has stored the map. It gets that time if a set without it would come
    /// no sooner, because a write of this node's own file takes `write_ms`.
    pub fn await_storing_member(&mut self, state: &ClusterState, now: Now, node: HexId, write_ms: u64) {
        if self.is_serving || write_ms * WRITES_PER_ROUND < patience_ms(state) {
            return;
        }
        for follower in self.followers.iter_mut().filter(|follower| follower.member.node == node) {
            follower.target.1 = now.ms;
            follower.granted_ms = now.ms;
        }
    }

    /// A packet has come. A former primary that knows of its successor uses its lease no more.
    pub fn end_promise_to(&mut self, state: &ClusterState, sender: NodeIndex) {
        let node = state.node(sender);
        let Some((shard, sync)) = state.shard_set().zip(node.contact.sync) else { return };
        if shard.primary().node != node.id && sync.version >= shard.version && sync.version <= state.map().version {
            self.promises.given.retain(|(primary, _)| *primary != Some(node.id));
        }
    }
}

fn promise_ms(state: &ClusterState) -> u64 {
    state.timeout_ms().max(TIMEOUT_MIN_MS)
}

/// No lease that this node has granted, and that its primary may still count on, is longer.
pub(super) fn longest_promise_ms(state: &ClusterState) -> u64 {
    promise_ms(state).max(state.sync.lease_ms)
}

/// How long a member may be silent or behind. It leaves the set before its lease ends, so that reads go on.
pub(super) fn patience_ms(state: &ClusterState) -> u64 {
    promise_ms(state) * 8 / 10
}

/// Until which monotonic time this node may answer requests about data as the primary of its set.
pub fn lease_until_ms(reader: Reader<'_, SyncState>, now_ms: u64) -> u64 {
    if !reader.state.map().is_on() {
        return u64::MAX;
    }
    let may_lead = reader.state.own_set().is_some()
        && !reader.others.has_lost_data(reader.state)
        && reader.others.data.files().is_some();
    if !may_lead || reader.own.fence.is_some() || now_ms < reader.own.promises.until_ms() {
        return 0;
    }
    let electable = reader.own.followers.iter().filter(|follower| follower.may_be_elected());
    electable.map(|follower| follower.lease_until_ms).fold(reader.own.reserves.lease_until_ms(reader.state), u64::min)
}

/// Keeps the length of leases in nodes.conf in line with the node timeout. It shrinks only when all longer promises have ended.
pub(super) fn store_lease_length(scope: &mut Scope<'_, SyncState>, now: Now) {
    let (state, promises) = (&*scope.state, &mut scope.own.promises);
    // A primary counts on the last lease of a replica for as long as that may be its reserve.
    let is_linked_member = state.is_in_sync() == Some(true) && scope.others.data.is_linked_to_primary();
    let may_be_reserve = state.myself().is_replica() && state.has_all_writes() == Some(true) && !is_linked_member;
    let wanted_ms = if may_be_reserve { longest_promise_ms(state) } else { promise_ms(state) };
    let lease_ms = &mut scope.state.sync.lease_ms;
    if wanted_ms > *lease_ms {
        *lease_ms = wanted_ms;
        return scope.pledge();
    }
    if wanted_ms < *lease_ms && promises.until_ms() <= now.ms + wanted_ms + 1 {
        (*lease_ms, scope.outbox.is_unsaved) = (wanted_ms, true);
    }
    promises.stored_ms =
        if scope.storing.has_unstored_pledge() { promises.stored_ms.min(*lease_ms) } else { *lease_ms };
}

pub(super) fn ask_for_leases(scope: &mut Scope<'_, SyncState>, now: Now) {
    let for_ms = promise_ms(scope.state);
    for place in 0..scope.own.followers.len() {
        let follower = &mut scope.own.followers[place];
        let node = scope.state.find(&follower.member.node).map(|index| scope.state.node(index));
        let link = node.filter(|node| node.is_connected && node.contact.sync.is_some()).and_then(|n| n.contact.link);
        // A replica may not have followed this node yet when it was first asked.
        let interval_ms = if follower.lease_until_ms > now.ms { for_ms / RENEWALS_PER_TIMEOUT } else { 1 };
        if let Some(link) = link.filter(|_| now.ms >= follower.asked_ms + interval_ms.max(TIMEOUT_MIN_MS / 50)) {
            follower.asked_ms = now.ms;
            scope.send(link, Body::Sync(Box::new(SyncMessage::AskLease { asked_ms: now.ms, for_ms })));
        }
    }
}

/// Asks the voters to confirm this primary's version of the map, while its set has reserves or is about to.
pub(super) fn ask_for_confirmations(scope: &mut Scope<'_, SyncState>, now: Now) {
    let (SyncState { followers, reserves, .. }, state) = (&mut *scope.own, &*scope.state);
    let expects_reserve = !followers.is_empty() && followers.iter().all(|follower| follower.is_failing);
    if !reserves.must_ask(state, now.ms, expects_reserve) {
        return;
    }
    if reserves::can_confirm(state) {
        reserves.count_answer(state, state.myself().id, now.ms);
    }
    let voters = state.map().voters().filter_map(|id| state.find(&id));
    let asked: Vec<NodeIndex> = voters.filter(|index| state.node(*index).is_slotcore()).collect();
    for voter in asked {
        scope.send_to(voter, Body::Sync(Box::new(SyncMessage::AskConfirmation(now.ms))));
    }
}

/// Confirms to a primary with this voter's version of the map that no later one is chosen, if that is certain.
pub fn confirm(scope: &mut Scope<'_, SyncState>, link: LinkId, asked_ms: u64) {
    if reserves::can_confirm(scope.state) {
        scope.send(link, Body::Sync(Box::new(SyncMessage::Confirmation(asked_ms))));
    }
}

/// Answers this node's primary. Any other node gets no lease.
pub fn grant_lease(
    scope: &mut Scope<'_, SyncState>,
    now: Now,
    (link, sender): (LinkId, NodeIndex),
    asked_ms: u64,
    for_ms: u64,
) {
    let for_ms = for_ms.min(promise_ms(scope.state)).min(scope.own.promises.stored_ms);
    if scope.state.myself().primary() == Some(sender) && scope.state.map().is_on() && for_ms > 0 {
        let copy = scope.state.sync.copy;
        scope.own.promises.add(scope.state.primary_id(), now.ms + for_ms + 1);
        scope.send(link, Body::Sync(Box::new(SyncMessage::GrantLease { asked_ms, for_ms, copy })));
    }
}

/// The name of this replica's data, if its primary is to hear at once what it has.
pub fn copy_to_acknowledge(reader: Reader<'_, SyncState>) -> Option<CopyId> {
    (reader.state.map().is_on() && reader.others.data.files().is_some()).then_some(reader.state.sync.copy)
}
