//! A primary that cannot serve, although it answers pings, declares itself failed.
//!
//! In a partial partition no majority finds it silent, and its replicas may not hear from it. The nodes that it reaches pass
//! the declaration on to them, and the usual election follows. Only groups and shards with an in-sync set do this.

use super::Failover;
use crate::cluster::machine::Now;
use crate::cluster::machine::scope::{Reader, Scope};
use crate::cluster::message::Body;
use crate::cluster::node::ClusterNode;
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;

/// Periodic work: tells all nodes that this primary has failed, and repeats that after each node timeout.
pub fn tick_step_down(scope: &mut Scope<'_, Failover>, now: Now) {
    if now.ms >= scope.own.may_step_down_ms
        && !scope.others.is_checking_suspicions
        && let Some(obstacle) = obstacle(scope.reader(), now)
    {
        scope.own.may_step_down_ms = now.ms + scope.state.timeout_ms();
        tracing::warn!("This master {obstacle}. Declaring it failed, so that a replica takes over.");
        scope.broadcast(Body::Fail(scope.state.myself().id), &|_| true);
    }
}

/// Why this primary cannot serve while a replica could, as a clause.
fn obstacle(reader: Reader<'_, Failover>, now: Now) -> Option<&'static str> {
    let state = reader.state;
    let members = state.own_set().map_or(&[][..], |shard| &shard.members[1..]);
    if members.is_empty() && !(state.is_in_group() && state.leads_data()) {
        return None;
    }
    let mut nodes = members.iter().filter_map(|member| state.find(&member.node)).map(|index| state.node(index));
    let misses_member = nodes.any(|node| is_only_cut_off(state, now, node));
    if reader.own.has_lost_data(state) {
        return misses_member.then_some("has lost its data, and does not reach a replica that has them");
    }
    if misses_member && reader.others.data.is_disk_failing() {
        return Some("cannot write its files, and does not reach a replica that can take over");
    }
    let voters = || state.nodes().iter().filter(|node| state.is_voter(node));
    let others_count =
        || voters().filter(|node| !node.is_myself() && (is_up(node) || is_only_cut_off(state, now, node))).count();
    (state.is_in_minority() && others_count() >= state.quorum())
        .then_some("does not reach a majority that other nodes reach")
}

/// Whether a node is silent towards this one, but still answers another.
///
/// Nodes ping each other after half a node timeout. So a node may fail that long after it was last heard here, and the
/// others may take as long again to miss it. Only what they say after that shows that it lives.
fn is_only_cut_off(state: &ClusterState, now: Now, node: &ClusterNode) -> bool {
    let (contact, timeout_ms) = (&node.contact, state.timeout_ms());
    let is_vouched_for =
        contact.vouched_ms >= contact.data_ms + timeout_ms / 4 * 5 && now.ms < contact.vouched_ms + timeout_ms;
    node.is_unreachable() && !node.has_failed() && is_vouched_for
}
