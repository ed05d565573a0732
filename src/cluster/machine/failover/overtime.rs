//! A candidate that waits for disks gets more time (`waits`), and tells the nodes that count on its deadline.
//!
//! ```text
//! candidate  ASK-TIME, with each excused tick
//! voter      keeps its votes from the candidate's siblings for that much longer
//! sibling    does not begin an election of its own, tries its disk, and answers STAND-BY
//! primary    takes no writes for that much longer, and answers GRANT-TIME
//! ```
//!
//! A primary that pauses or recovers takes writes again when its replica's time is over. So that replica uses only the
//! time that was granted, counted from before it has asked. Other servers grant none.
//!
//! A candidate cannot tell a slow disk from one that has just hung. So it gives way to a sibling whose disk is much quicker.

use super::election::{TAKEOVER_ROUND_TRIPS, election_ms};
use super::{Failover, votes};
use crate::cluster::machine::data::rivals;
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::waits::{NOTICE_MS, round_trip_ms};
use crate::cluster::machine::{LinkId, Now};
use crate::cluster::message::Body;
use crate::cluster::node::NodeIndex;
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::message::SyncMessage;

/// A candidate gives way when its write has lasted so long, plus so many of its sibling's writes.
const GIVE_WAY_MS: u64 = 1000;
const GIVE_WAY_WRITES_COUNT: u64 = 4;
/// The sibling then has so long to ask for votes.
const SIBLINGS_TURN_MS: u64 = 3000;
/// A candidate gives way at most so often, because that sibling may be unable to win.
const GIVE_WAY_AGAIN_MS: u64 = 60_000;

/// What this node has heard of other candidates of its shard. Times are monotonic milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Overtime {
    /// Until when one counts as waiting for disks or links.
    waits_until_ms: u64,
    /// Until when one may take this primary's place.
    granted_until_ms: u64,
    /// The time of the primary's last failure for which this replica has tried its disk.
    tried_for_ms: Option<u64>,
    /// From when on this node may give way to one.
    may_give_way_ms: u64,
    /// The number of the pledge that stores the epoch of this node's own election.
    pub epoch_pledge: u64,
}

impl Failover {
    /// Whether the takeover of another node of this shard waits for disks or links.
    pub fn is_successor_delayed(&self, now_ms: u64) -> bool {
        now_ms < self.overtime.waits_until_ms
    }

    /// A candidate of this shard gets the time that its packets need, from this monotonic time on.
    pub(super) fn await_successor(&mut self, state: &ClusterState, from_ms: u64) {
        let until_ms = from_ms + TAKEOVER_ROUND_TRIPS * round_trip_ms(state);
        self.overtime.waits_until_ms = until_ms.max(self.overtime.waits_until_ms);
    }

    /// Whether a replica still has time that this primary has granted.
    pub(super) fn has_granted_time(&self, now_ms: u64) -> bool {
        now_ms < self.overtime.granted_until_ms
    }
}

/// Periodic work. `excused_ms` of the time since the last tick were spent waiting for disks.
pub fn tick_overtime(scope: &mut Scope<'_, Failover>, now: Now, excused_ms: u64) {
    if scope.own.announced_heir().is_some() && excused_ms > 0 && scope.storing.is_learning_map() {
        // That map may name the heir.
        scope.own.prolong_pause(now.ms + NOTICE_MS);
        scope.own.await_successor(scope.state, now.ms + NOTICE_MS);
    }
    let is_ordered = scope.own.may_start_manual();
    let is_leaving = scope.own.is_leaving();
    if scope.own.election.vacancy_ms(scope.state, now.ms, is_ordered, is_leaving).is_none() {
        return;
    }
    if scope.storing.has_draft_failed() || scope.storing.waits.is_hung(now.ms) {
        return withdraw(scope, now);
    }
    if excused_ms > 0 {
        let left_ms = scope.own.election.excuse(scope.state, now.ms, excused_ms);
        let left_ms = scope.own.excuse_manual_failover(scope.state, now.ms, excused_ms).or(left_ms);
        if let Some(for_ms) = left_ms.filter(|left_ms| *left_ms > 0) {
            ask_for_time(scope, now, for_ms);
        }
    }
}

/// A candidate that cannot store its new role gives its votes back, if they keep a sibling from being elected.
fn withdraw(scope: &mut Scope<'_, Failover>, now: Now) {
    let holds_sibling_up = scope.state.shard_set().is_none() && rivals(scope.state).any(|node| !node.is_unreachable());
    if holds_sibling_up && scope.own.election.has_asked() && !scope.own.may_start_manual() {
        tracing::warn!("This replica cannot write its cluster config file, and leaves the election to the others.");
        give_votes_back(scope, now);
    }
}

fn give_votes_back(scope: &mut Scope<'_, Failover>, now: Now) {
    scope.own.forget_election();
    // Requests that left later would take the votes again.
    scope.storing.drop_packets_of(scope.own.overtime.epoch_pledge);
    ask_for_time(scope, now, 0);
}

fn ask_for_time(scope: &mut Scope<'_, Failover>, now: Now, for_ms: u64) {
    let shard = scope.state.myself().shard;
    let body = Body::Sync(Box::new(SyncMessage::AskTime { asked_ms: now.ms, for_ms }));
    // Each voter is a primary, or is of this shard.
    scope.broadcast(body, &|node| node.contact.sync.is_some() && (node.is_primary() || node.shard == shard));
}

/// A candidate may still take over for `for_ms`. `asked_ms` is its own time.
pub fn handle_time_request(
    scope: &mut Scope<'_, Failover>,
    now: Now,
    (link, sender): (LinkId, NodeIndex),
    asked_ms: u64,
    for_ms: u64,
) {
    let for_ms = for_ms.min(election_ms(scope.state).max(scope.state.settings.manual_failover_ms));
    votes::prolong_backing(scope.state, now.ms, sender, for_ms);
    let candidate = scope.state.node(sender);
    if for_ms == 0 || candidate.primary() != scope.state.leader_of(NodeIndex::MYSELF) {
        return;
    }
    scope.own.await_successor(scope.state, now.ms + NOTICE_MS);
    if scope.own.announced_heir() == Some(candidate.id) || scope.own.is_recovering() {
        let until_ms = now.ms + for_ms + NOTICE_MS;
        scope.own.prolong_pause(until_ms);
        scope.own.overtime.granted_until_ms = until_ms.max(scope.own.overtime.granted_until_ms);
        scope.send(link, Body::Sync(Box::new(SyncMessage::GrantTime { asked_ms, for_ms })));
    }
    stand_by(scope, link);
}

/// Tells a sibling that waits for disks how quick this node's disk is, if this node could replace their failed primary.
fn stand_by(scope: &mut Scope<'_, Failover>, link: LinkId) {
    let state = &*scope.state;
    let primary = state.myself().primary().map(|primary| state.node(primary));
    let failed_ms = primary.filter(|node| node.has_failed()).map(|node| node.contact.failed_ms);
    if failed_ms.is_none() || state.settings.no_failover || scope.others.report(state).standing.stands_back {
        return;
    }
    let has_tried = std::mem::replace(&mut scope.own.overtime.tried_for_ms, failed_ms) == failed_ms;
    if scope.storing.awaits_disk() || scope.storing.has_draft_failed() {
        return;
    }
    if has_tried {
        let write_ms = scope.storing.waits.last_ms();
        scope.send(link, Body::Sync(Box::new(SyncMessage::StandBy(write_ms))));
    } else {
        scope.pledge();
    }
}

/// A sibling could take over, and has written its nodes.conf in `write_ms`. This candidate gives way if it has not even stored
/// its epoch, and the sibling needs neither its data nor its vote.
pub fn handle_stand_by(scope: &mut Scope<'_, Failover>, now: Now, sender: NodeIndex, write_ms: u64) {
    let state = &*scope.state;
    let overtime = scope.own.overtime;
    let sibling = state.node(sender);
    let may_give_way =
        scope.own.election.has_asked() && !scope.own.may_start_manual() && now.ms >= overtime.may_give_way_ms;
    let least_ms = GIVE_WAY_MS + TAKEOVER_ROUND_TRIPS * round_trip_ms(state);
    let patience_ms = write_ms.saturating_mul(GIVE_WAY_WRITES_COUNT).saturating_add(least_ms);
    let is_late = !scope.storing.is_stored(overtime.epoch_pledge) && scope.storing.waits.alone_ms(now.ms) > patience_ms;
    let has_as_much = sibling.primary() == state.myself().primary()
        && sibling.data_copy().compare(&scope.others.report(state).copy()).is_ge();
    let voters_count = state.nodes().iter().skip(1).filter(|node| state.is_voter(node) && is_up(node)).count();
    if may_give_way && is_late && has_as_much && voters_count >= state.quorum() {
        tracing::warn!("This replica's disk is slow. It leaves the election to {}.", sibling.id);
        scope.own.overtime.may_give_way_ms = now.ms + GIVE_WAY_AGAIN_MS;
        scope.own.await_successor(scope.state, now.ms + SIBLINGS_TURN_MS);
        give_votes_back(scope, now);
    }
}
