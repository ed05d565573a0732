//! A primary that cannot serve, although it answers pings, declares itself failed.
//!
//! In a partial partition no majority finds it silent, and its replicas may not hear from it. The nodes that it reaches pass
//! the declaration on to them, and the usual election follows. Only groups and shards with an in-sync set do this.

use crate::cluster::machine::{Machine, Now, in_sync, peers};
use crate::cluster::message::{Body, Message};
use crate::cluster::node::ClusterNode;
use crate::cluster::queries::is_up;
use crate::cluster::state::{ClusterState, Outage};

/// An obstacle must last for this share of the node timeout. Other nodes may notice a failure that much later.
const PATIENCE_DIVISOR: u64 = 4;

/// Periodic work: tells all nodes that this primary has failed, and repeats that while the obstacle lasts.
pub fn tick_step_down(machine: &mut Machine, now: Now) {
    let Some(obstacle) = obstacle(machine, now) else {
        machine.failover.steps_down_at_ms = None;
        return;
    };
    let patience_ms = machine.state.timeout_ms() / PATIENCE_DIVISOR;
    if now.ms >= *machine.failover.steps_down_at_ms.get_or_insert(now.ms + patience_ms) {
        machine.failover.steps_down_at_ms = Some(now.ms + machine.state.timeout_ms());
        tracing::warn!("This master {obstacle}. Declaring it failed, so that a replica takes over.");
        let message = Message { header: peers::header(machine), body: Body::Fail(machine.state.myself().id) };
        peers::broadcast(machine, &message, |_, _| true);
    }
}

/// Why this primary cannot serve while a replica could, as a clause.
fn obstacle(machine: &Machine, now: Now) -> Option<&'static str> {
    let state = &machine.state;
    let members = state.own_set().map_or(&[][..], |shard| &shard.members[1..]);
    if members.is_empty() && !(state.is_in_group() && state.leads_data()) {
        return None;
    }
    let mut nodes = members.iter().filter_map(|member| state.find(&member.node)).map(|index| state.node(index));
    if machine.failover.has_lost_data(state) {
        let is_cut_off = nodes.any(|node| is_only_cut_off(state, now, node));
        return is_cut_off.then_some("has lost its data, and does not reach a replica that has them");
    }
    if machine.failover.disk.is_failing() && in_sync::lease_until_ms(machine, now.ms) <= now.ms {
        return Some("cannot write its files, and has no lease from its replicas");
    }
    let voters = || state.nodes().iter().filter(|node| !node.is_myself() && state.is_voter(node));
    let others_count = || voters().filter(|node| is_up(node) || is_only_cut_off(state, now, node)).count();
    (state.outage() == Some(Outage::Minority) && voters().any(is_up) && others_count() >= state.quorum())
        .then_some("does not reach a majority that other nodes reach")
}

/// Whether a node is silent towards this one, but no voter has reported that too.
fn is_only_cut_off(state: &ClusterState, now: Now, node: &ClusterNode) -> bool {
    node.is_unreachable() && !node.has_failed() && !peers::is_reported(state, now, node)
}
