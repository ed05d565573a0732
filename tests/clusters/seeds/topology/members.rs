//! Events that change the members of the cluster, or their addresses.

use std::thread::sleep;

use super::super::administrator::order;
use super::super::faults::{self, duration};
use super::super::history::{Ending, IncidentKind};
use super::super::plan::spread;
use super::super::stage::Stage;
use super::{MILLISECOND, pick_other, stop_dropping_packets};
use crate::cluster::{Member, Node, PORT};
use crate::linux;
use crate::random::Random;

/// So many nodes of a life can go for good, be reset or be forgotten. That is enough to lose a shard or the majority.
const DEPARTURES_MAX: usize = 2;
const NEWCOMERS_MAX: usize = 2;

/// Records that `node` leaves the cluster, and returns its own line. `None` if it does not answer or must stay.
fn begin_departure(stage: &Stage, node: &Node) -> Option<Member> {
    let myself = node.myself().filter(|_| !node.is_retired())?;
    let is_allowed = {
        let count = &mut stage.state().notes.departures_count;
        *count += 1;
        *count <= DEPARTURES_MAX
    };
    is_allowed.then(|| stage.record(linux::now(), IncidentKind::Departure(node.index)))?;
    Some(myself)
}

/// A node goes for good. In most lives nobody forgets it.
pub fn depart(stage: &Stage, node: &Node, random: &mut Random) {
    let Some(gone) = begin_departure(stage, node) else { return };
    end_for_good(node, random);
    if random.chance(25) {
        sleep(duration(stage, random));
        send_forget(stage, &gone.id, random);
    }
}

fn end_for_good(node: &Node, random: &mut Random) {
    if random.chance(50) {
        node.lose_power();
    }
    node.retire();
}

/// A node goes for good, and an empty one appears at its address.
pub fn replace(stage: &Stage, node: &Node, random: &mut Random) {
    let Some(gone) = begin_departure(stage, node) else { return };
    end_for_good(node, random);
    sleep(spread(random, MILLISECOND, 2 * stage.plan.node_timeout()));
    let newcomer = start_newcomer(stage);
    newcomer.swap_addresses(node);
    follow_up(stage, &newcomer, &gone, random);
}

fn start_newcomer(stage: &Stage) -> Node {
    let node = stage.cluster.start_node();
    stage.state().notes.newcomers.push(node.clone());
    node
}

/// What an orchestrator may do when a node has a new id: it adds the new one, and forgets the old one.
fn follow_up(stage: &Stage, newcomer: &Node, gone: &Member, random: &mut Random) {
    sleep(duration(stage, random));
    if random.chance(60) {
        introduce(stage, newcomer, random);
    }
    if random.chance(30) {
        send_forget(stage, &gone.id, random);
    }
}

/// Two nodes restart, each at the other's address.
pub fn swap_addresses(stage: &Stage, node: &Node, random: &mut Random) {
    let (other, downtime) = (pick_other(stage, node, random), duration(stage, random));
    faults::restart(stage, node, Ending::Kill, || {
        faults::restart(stage, &other, Ending::Kill, || {
            sleep(downtime);
            node.swap_addresses(&other);
        });
    });
}

/// An empty node is added.
pub fn meet(stage: &Stage, _: &Node, random: &mut Random) {
    if stage.state().notes.newcomers.len() < NEWCOMERS_MAX {
        let newcomer = start_newcomer(stage);
        sleep(50 * MILLISECOND);
        introduce(stage, &newcomer, random);
    }
}

/// One `CLUSTER MEET`, in either direction. Often one side loses the first packets. Nobody repeats the command.
fn introduce(stage: &Stage, newcomer: &Node, random: &mut Random) {
    let pair = [newcomer.clone(), pick_other(stage, newcomer, random)];
    let deaf = random.chance(60).then(|| &pair[random.index(2)]);
    if let Some(deaf) = deaf {
        // PING, PONG or MEET.
        order(deaf, &format!("DEBUG DROP-CLUSTER-PACKET-FILTER {}", random.below(3)));
    }
    let (first, now) = (random.index(2), linux::now());
    stage.state().notes.meetings.push((now, [pair[0].index, pair[1].index]));
    order(&pair[first], &format!("CLUSTER MEET {} {PORT}", pair[1 - first].host.ip()));
    sleep(duration(stage, random));
    deaf.into_iter().for_each(stop_dropping_packets);
    let primaries: Vec<Member> = newcomer.view().into_iter().flatten().filter(|one| one.slots_count() > 0).collect();
    if !primaries.is_empty() && random.chance(60) {
        order(newcomer, &format!("CLUSTER REPLICATE {}", primaries[random.index(primaries.len())].id));
    }
}

/// The others forget a node without slots, which is neither stopped nor reset. It must not come back.
pub fn forget(stage: &Stage, node: &Node, random: &mut Random) {
    if node.myself().is_some_and(|myself| myself.slots_count() == 0)
        && let Some(myself) = begin_departure(stage, node)
    {
        node.dismiss();
        send_forget(stage, &myself.id, random);
    }
}

/// Sends `CLUSTER FORGET` to all nodes or to some, even if the node has not been replaced yet. The operator completes it
/// after the events.
fn send_forget(stage: &Stage, id: &str, random: &mut Random) {
    stage.state().notes.forgotten.push(id.to_owned());
    let percent = if random.chance(60) { 100 } else { 50 };
    for node in stage.cluster.nodes().iter().filter(|_| random.chance(percent)) {
        order(node, &format!("CLUSTER FORGET {id}"));
    }
}

/// `CLUSTER RESET` on a node that nobody has forgotten. A primary with keys refuses that, so some are flushed first.
pub fn reset(stage: &Stage, node: &Node, random: &mut Random) {
    let (is_flushed, is_hard) = (random.chance(30), random.chance(50));
    let may_succeed = is_flushed || node.myself().is_some_and(|myself| myself.slots_count() == 0);
    let Some(before) = may_succeed.then(|| begin_departure(stage, node)).flatten() else { return };
    match is_hard {
        true => stage.state().notes.newcomers.push(node.clone()),
        false => stage.state().notes.softly_reset.push(node.clone()),
    }
    if before.slots_count() > 0 {
        stage.record(linux::now(), IncidentKind::Mistake { slot: None });
        order(node, "FLUSHALL");
    }
    if order(node, if is_hard { "CLUSTER RESET HARD" } else { "CLUSTER RESET SOFT" }).is_some() && is_hard {
        follow_up(stage, node, &before, random);
    }
}
