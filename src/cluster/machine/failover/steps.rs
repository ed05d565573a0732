//! Gives `election`, `votes` and `recovery` what they may know of the other parts, and carries out what they decide.

use super::Failover;
use super::election::{self, Candidacy, Next};
use super::recovery::{self, Recovery};
use super::votes::{self, Voter};
use crate::base::hex::HexId;
use crate::base::leadership::Files;
use crate::cluster::machine::outbox::Effect;
use crate::cluster::machine::scope::{Reader, Scope};
use crate::cluster::machine::storing::Intention;
use crate::cluster::machine::{LinkId, Now, bus, group, in_sync, ownership};
use crate::cluster::message::{Body, Header, Message};
use crate::cluster::node::NodeIndex;
use crate::cluster::view::GroupRole;

// ---- this node's candidacy ------------------------------------------------------------------------------------------

/// Goes on with this node's candidacy, if there is reason for one.
pub fn tend_election(scope: &mut Scope<'_, Failover>, now: Now) {
    scope.own.is_elected = false;
    let myself = scope.state.myself();
    let Some(primary) = myself.primary().filter(|_| myself.is_replica()) else { return };
    if scope.own.election.must_give_last_word(scope.state) {
        tell_siblings(scope, primary);
    }
    let (is_ordered, is_leaving) = (scope.own.may_start_manual(), scope.own.is_leaving());
    let Some(down_ms) = scope.own.election.vacancy_ms(scope.state, now.ms, is_ordered, is_leaving) else {
        return;
    };
    let (state, data) = (&*scope.state, scope.others.data);
    let candidacy = Candidacy {
        verdict: data.may_be_elected(state),
        condition: data.condition(state),
        copy: scope.others.report(scope.state).copy(),
        is_in_step: data.place_in_step(state).is_some(),
        is_ordered,
        is_file_behind: scope.storing.has_unstored_pledge() || scope.storing.is_learning_map(),
        awaits_disks: scope.storing.waits.is_waiting(now.ms),
        is_sibling_taking_over: scope.own.is_successor_delayed(now.ms),
        down_ms,
    };
    match scope.own.election.advance(scope.state, candidacy, scope.random, now.ms) {
        Next::Wait => {}
        Next::TellSiblings => tell_siblings(scope, primary),
        Next::BeginRound => {
            scope.pledge();
            scope.own.overtime.epoch_pledge = scope.storing.last_pledge();
            scope.state.epochs.observe(scope.state.current_epoch().of_election());
            scope.own.election.begin_round(scope.state, scope.random, now.ms);
            ask_for_votes(scope, now, is_ordered);
        }
        Next::AskAgain => ask_for_votes(scope, now, is_ordered),
        Next::VoteForMyself => {
            scope.pledge();
            scope.state.epochs.vote();
            scope.own.election.count_own_vote();
            tend_election(scope, now);
        }
        Next::AwaitMap | Next::Win if scope.own.is_syncing_files() => {}
        Next::AwaitMap => scope.own.is_elected = true,
        Next::Win => win(scope, now),
    }
}

fn tell_siblings(scope: &mut Scope<'_, Failover>, primary: NodeIndex) {
    scope.broadcast_pong(&|node| node.is_replica() && node.primary() == Some(primary));
}

fn ask_for_votes(scope: &mut Scope<'_, Failover>, now: Now, is_ordered: bool) {
    let is_ordered = is_ordered || election::displaced_ms(scope.state, now.ms).is_some();
    let header = Header { is_ordered, ..bus::header(scope.state) };
    group::ask_voters_for_users(scope);
    scope.broadcast_message(Message { header, body: Body::VoteRequest }, &|_| true);
}

fn win(scope: &mut Scope<'_, Failover>, now: Now) {
    let epoch = scope.own.election.epoch();
    if !scope.storing.must_save() && !scope.storing.intends(&Intention::Win) {
        tracing::info!("Enough votes for epoch {epoch}. Saving the new role.");
    }
    if !scope.storing.may_carry_out(Intention::Win) {
        return;
    }
    tracing::info!("Failover election won: I'm the new master.");
    // A set that its primary was about to enter must not count on data that this node changes from now on.
    in_sync::renew_copy(scope);
    if scope.state.myself().config_epoch() < epoch {
        scope.state.take_epoch(epoch);
        tracing::info!("configEpoch set to {epoch} after successful failover");
    }
    scope.outbox.effects.push(Effect::ReplacePrimary(now));
}

// ---- votes of this node ---------------------------------------------------------------------------------------------

/// A replica asks this node for its vote.
pub fn consider_vote(scope: &mut Scope<'_, Failover>, now: Now, link: LinkId, sender: NodeIndex, header: &Header) {
    let (state, failover) = (&*scope.state, &*scope.own);
    // A candidate repeats its request while the vote for it waits for the disk.
    let is_being_answered = header.current_epoch == state.last_vote_epoch()
        && state.node(sender).contact.link.is_some_and(|link| scope.storing.waiting_links().contains(&link));
    if !state.votes() || is_being_answered {
        return;
    }
    let (node, own) = (state.node(sender), scope.others.report(scope.state).copy());
    let is_taking_over = failover.election.is_taking_over(state, now.ms, scope.storing.waits.is_waiting(now.ms));
    let is_better_candidate = is_taking_over || failover.election.is_better_than(state, own, node, now.ms);
    let voter = Voter { has_lost_data: failover.has_lost_data(state), is_better_candidate };
    if let Err(reason) = votes::may_vote(state, voter, now.ms, sender, header) {
        tracing::warn!("Failover auth denied to {} ({}): {reason}", node.id, node.log_name());
        // If its claims are out of date, its next request has the right ones.
        return ownership::correct(scope, link, sender, header);
    }
    tracing::info!("Failover auth granted to {} ({}) for epoch {}", node.id, node.log_name(), state.current_epoch());
    scope.pledge();
    votes::cast(scope.state, now.ms, sender, header.is_ordered);
    if scope.state.myself().is_replica() {
        scope.own.await_successor(scope.state, now.ms);
    }
    if scope.own.election.has_asked() && scope.state.myself().is_replica() {
        scope.own.forget_election();
    }
    // The candidate must know the deleted users before it takes clients. One of release 0.15 has not asked for them.
    for body in group::users_for(scope.state, sender).into_iter().chain([Body::Vote]) {
        scope.send_to(sender, body);
    }
}

// ---- a restart ------------------------------------------------------------------------------------------------------

/// Serves nothing until it is known whether a replica has more than the `files` that this node has started from.
pub fn look_for_newer_data(scope: &mut Scope<'_, Failover>, now: Now, files: Files) {
    if let Some(recovery) = Recovery::begin(scope.state, now.ms, files, !scope.others.data.has_started_empty()) {
        scope.own.recovery = Some(recovery);
        (scope.state.outlook.has_lost_data, scope.outbox.is_unpublished) = (true, true);
    }
}

/// Periodic work. `may_run` lists the silent replicas that may be paused, loading or cut off.
pub fn tick_recovery(scope: &mut Scope<'_, Failover>, now: Now, may_run: &[HexId]) {
    // The state may have been restored to an earlier one, because nodes.conf could not be written.
    scope.state.outlook.has_lost_data = scope.own.has_lost_data(scope.state);
    if scope.own.has_granted_time(now.ms) {
        return;
    }
    let Some(recovery) = &mut scope.own.recovery else { return };
    match recovery.tick(scope.state, now.ms, |node| may_run.contains(&node.id)) {
        recovery::Next::Wait => {}
        recovery::Next::Ask(replica) => {
            scope.state.find(&replica).into_iter().for_each(|index| scope.send_to(index, Body::ManualFailoverStart));
        }
        recovery::Next::End => end_recovery(scope),
    }
}

pub fn end_recovery(scope: &mut Scope<'_, Failover>) {
    let has_yielded = std::mem::take(&mut scope.own.comparison).is_yielding;
    if scope.own.recovery.take().is_some() || has_yielded {
        (scope.outbox.is_unjudged, scope.outbox.is_unpublished) = (true, true);
    }
    scope.state.outlook.has_lost_data = scope.own.has_lost_data(scope.state);
    let has_lost_data = scope.state.outlook.has_lost_data;
    scope.others.data.store(scope.state, scope.outbox, has_lost_data);
}

/// Why no replica may copy this node's data, as a clause of the node. `is_promoted` is true after REPLICAOF NO ONE
/// on a member of a group that has not formed.
pub fn reason_against_replicas(reader: Reader<'_, Failover>, is_promoted: bool) -> Option<&'static str> {
    let has_data = reader.state.myself().slots_count() > 0 || is_promoted;
    let is_outsider = reader.state.group_role() == GroupRole::Fenced && !has_data;
    let lost = reader.own.has_lost_data(reader.state).then_some("a replica may have the data that I lost");
    lost.or(is_outsider.then_some("I do not have the data of my group"))
}

/// Whether this node serves its data as a primary, or follows the node that does.
pub fn has_data_of_shard(reader: Reader<'_, Failover>) -> bool {
    match reader.state.myself().is_replica() {
        true => reader.others.data.is_linked_to_primary(),
        false => !reader.own.has_lost_data(reader.state),
    }
}
