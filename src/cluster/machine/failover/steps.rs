//! Gives `election`, `votes` and `recovery` what they may know of the other parts, and carries out what they decide.

use super::election::{self, Candidacy, Next};
use super::recovery::{self, Recovery};
use super::votes::{self, Voter};
use crate::base::leadership::Files;
use crate::cluster::machine::storing::Intention;
use crate::cluster::machine::{LinkId, Machine, Now, group, in_sync, ownership, peers, step, storing};
use crate::cluster::message::{Body, Header, Message};
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::view::GroupRole;

// ---- this node's candidacy ------------------------------------------------------------------------------------------

/// Goes on with this node's candidacy, if there is reason for one.
pub fn tend_election(machine: &mut Machine, now: Now) {
    machine.failover.is_elected = false;
    let myself = machine.state.myself();
    let Some(primary) = myself.primary.filter(|_| myself.is_replica()) else { return };
    if machine.failover.election.must_give_last_word(&machine.state) {
        tell_siblings(machine, primary);
    }
    let (is_ordered, is_leaving) = (machine.failover.may_start_manual(), machine.failover.is_leaving());
    let Some(down_ms) = machine.failover.election.vacancy_ms(&machine.state, now.ms, is_ordered, is_leaving) else {
        return;
    };
    let Machine { state, data, storing, .. } = &*machine;
    let candidacy = Candidacy {
        verdict: data.may_be_elected(state),
        condition: data.condition(state),
        copy: step::report(machine).copy(),
        is_in_step: data.place_in_step(state).is_some(),
        is_ordered,
        has_unstored_pledge: storing.has_unstored_pledge(),
        down_ms,
    };
    let Machine { failover, state, random, .. } = machine;
    match failover.election.advance(state, candidacy, random, now.ms) {
        Next::Wait => {}
        Next::TellSiblings => tell_siblings(machine, primary),
        Next::BeginRound => {
            storing::pledge(machine);
            let Machine { failover, state, random, .. } = machine;
            state.current_epoch = state.current_epoch.of_election();
            failover.election.begin_round(state.current_epoch, random, now.ms);
            ask_for_votes(machine, now, is_ordered);
        }
        Next::AskAgain => ask_for_votes(machine, now, is_ordered),
        Next::VoteForMyself => {
            storing::pledge(machine);
            machine.state.last_vote_epoch = machine.failover.election.cast_own_vote();
            tend_election(machine, now);
        }
        Next::AwaitMap => failover.is_elected = true,
        Next::Win => win(machine, now),
    }
}

fn tell_siblings(machine: &mut Machine, primary: NodeIndex) {
    peers::broadcast_pong(machine, |machine, index| {
        let node = machine.state.node(index);
        node.is_replica() && node.primary == Some(primary)
    });
}

fn ask_for_votes(machine: &mut Machine, now: Now, is_ordered: bool) {
    let is_ordered = is_ordered || election::displaced_ms(&machine.state, now.ms).is_some();
    let header = Header { is_ordered, ..peers::header(machine) };
    peers::broadcast(machine, &Message { header, body: Body::VoteRequest }, |_, _| true);
}

fn win(machine: &mut Machine, now: Now) {
    let epoch = machine.failover.election.epoch();
    if !machine.storing.must_save() && !machine.storing.intends(&Intention::Win) {
        tracing::info!("Enough votes for epoch {epoch}. Saving the new role.");
    }
    if !machine.storing.may_carry_out(Intention::Win) {
        return;
    }
    tracing::info!("Failover election won: I'm the new master.");
    // A set that its primary was about to enter must not count on data that this node changes from now on.
    in_sync::renew_copy(machine);
    let myself = machine.state.myself_mut();
    if myself.config_epoch < epoch {
        myself.config_epoch = epoch;
        tracing::info!("configEpoch set to {epoch} after successful failover");
    }
    ownership::replace_primary(machine, now);
}

// ---- votes of this node ---------------------------------------------------------------------------------------------

/// A replica asks this node for its vote.
pub fn consider_vote(machine: &mut Machine, now: Now, link: LinkId, sender: NodeIndex, header: &Header) {
    let (state, failover) = (&machine.state, &machine.failover);
    if !state.votes() {
        return;
    }
    let (node, own) = (state.node(sender), step::report(machine).copy());
    let is_better_candidate = failover.election.is_better_than(state, own, node, now.ms);
    let voter = Voter { has_lost_data: failover.has_lost_data(state), is_better_candidate };
    if let Err(reason) = votes::may_vote(state, voter, now.ms, sender, header) {
        tracing::warn!("Failover auth denied to {} ({}): {reason}", node.id, node.log_name());
        // If its claims are out of date, its next request has the right ones.
        return ownership::correct(machine, link, sender, header);
    }
    tracing::info!("Failover auth granted to {} ({}) for epoch {}", node.id, node.log_name(), state.current_epoch);
    storing::pledge(machine);
    votes::cast(&mut machine.state, now.ms, sender, header.is_ordered);
    if machine.failover.election.has_asked() && machine.state.myself().is_replica() {
        machine.failover.forget_election();
    }
    // The candidate must know the deleted users before it takes clients.
    for body in group::deletions_for(&machine.state, sender).into_iter().chain([Body::Vote]) {
        peers::send_to(machine, sender, body);
    }
}

// ---- a restart ------------------------------------------------------------------------------------------------------

/// This node has started from `files`, and `note_start` has told its keys. If it is a primary and the files may
/// lack writes, it first finds out whether a replica has them.
pub fn begin_recovery(machine: &mut Machine, now: Now, files: Files) {
    machine.data.note_files(files);
    in_sync::judge_copy(machine, files);
    machine.in_sync.assume_promise(&machine.state, now);
    if files != Files::Complete && machine.state.own_set().is_none() {
        look_for_newer_data(machine, now, files);
    }
}

/// Serves nothing until it is known whether a replica has more than the `files` that this node has started from.
pub fn look_for_newer_data(machine: &mut Machine, now: Now, files: Files) {
    if let Some(recovery) = Recovery::begin(&machine.state, now.ms, files, !machine.data.has_started_empty()) {
        machine.failover.recovery = Some(recovery);
        (machine.state.outlook.has_lost_data, machine.outbox.is_unpublished) = (true, true);
    }
}

pub fn tick_recovery(machine: &mut Machine, now: Now) {
    let Machine { failover, state, peers, .. } = machine;
    // The state may have been restored to an earlier one, because nodes.conf could not be written.
    state.outlook.has_lost_data = failover.has_lost_data(state);
    // A node that does not run refuses connections, so each tick opens a new link to it.
    let may_run = |node: &ClusterNode| {
        node.contact.link.and_then(|link| peers.link(link)).is_some_and(|link| link.is_up || link.created_ms < now.ms)
    };
    match failover.recovery.as_mut().map(|recovery| recovery.tick(state, now.ms, may_run)) {
        None | Some(recovery::Next::Wait) => {}
        Some(recovery::Next::Ask(replica)) => {
            state
                .find(&replica)
                .into_iter()
                .for_each(|index| peers::send_to(machine, index, Body::ManualFailoverStart));
        }
        Some(recovery::Next::End) => end_recovery(machine),
    }
}

pub fn end_recovery(machine: &mut Machine) {
    if machine.failover.recovery.take().is_some() {
        (machine.outbox.is_unjudged, machine.outbox.is_unpublished) = (true, true);
    }
    machine.state.outlook.has_lost_data = machine.failover.has_lost_data(&machine.state);
    step::store_data(machine);
}

/// Why no replica may copy this node's data, as a clause of the node.
pub fn reason_against_replicas(machine: &Machine) -> Option<&'static str> {
    let has_data = machine.state.myself().slots_count() > 0 || machine.group.is_promoted();
    let is_outsider = machine.state.group_role() == GroupRole::Fenced && !has_data;
    let lost = machine.failover.has_lost_data(&machine.state).then_some("a replica may have the data that I lost");
    lost.or(is_outsider.then_some("I do not have the data of my group"))
}

/// Whether this node serves its data as a primary, or follows the node that does.
pub fn has_data_of_shard(machine: &Machine) -> bool {
    match machine.state.myself().is_replica() {
        true => machine.data.is_linked_to_primary(),
        false => !machine.failover.has_lost_data(&machine.state),
    }
}
