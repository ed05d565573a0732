//! What must hold between the parts after every step. Tests and the simulators check it.
//!
//! A release asserts what holds for roles, owners and epochs at each change (`node::table`, `epochs`).

use super::Machine;
use crate::cluster::node::{Epoch, NodeIndex};
use crate::cluster::state::ClusterState;

/// The values that a step must not lower, unless it resets the node or restores what nodes.conf could not take.
#[derive(Clone, Copy)]
pub(super) struct Floor {
    current_epoch: Epoch,
    last_vote_epoch: Epoch,
    owner_changes_count: u64,
}

impl Floor {
    pub fn of(state: &ClusterState) -> Floor {
        Floor {
            current_epoch: state.current_epoch(),
            last_vote_epoch: state.last_vote_epoch(),
            owner_changes_count: state.nodes.owner_changes_count(),
        }
    }
}

/// The first invariant that does not hold. `before` is what the step has begun with.
pub(super) fn violation(machine: &Machine, before: Floor) -> Option<&'static str> {
    let Machine { state, failover, in_sync, .. } = machine;
    let (myself, is_reset) = (state.myself(), state.nodes().len() == 1);
    let has_same_owners = state.nodes.owner_changes_count() == before.owner_changes_count;
    let is_awaited = |member| in_sync.awaited_members().any(|awaited| awaited == member);
    let members = state.own_set().map_or(&[][..], |shard| &shard.members[1..]);
    let is_leading = machine.data.files().is_some() && myself.is_primary() && !failover.has_lost_data(state);
    let rules = [
        (
            machine.outbox.effects.is_empty() && machine.outbox.packets.is_empty(),
            "all that follows from a rule is done",
        ),
        (myself.is_primary() != myself.is_replica(), "this node is either a primary or a replica"),
        (myself.is_primary() || myself.slots_count() == 0, "a replica has no slots"),
        (myself.primary() != Some(NodeIndex::MYSELF), "this node does not follow itself"),
        (has_same_owners || state.nodes.has_one_owner_per_slot(), "a slot has at most one owner"),
        (is_reset || state.current_epoch() >= before.current_epoch, "the current epoch never falls"),
        (is_reset || state.last_vote_epoch() >= before.last_vote_epoch, "no vote is forgotten"),
        (!failover.is_elected() || myself.is_replica() || state.own_set().is_some(), "only a replica is elected"),
        (!is_leading || members.iter().copied().all(is_awaited), "a primary waits for every member of its set"),
        (
            state.map().shards.iter().all(|shard| shard.reserves.is_empty() || shard.members.len() == 1),
            "only a set of one has reserves",
        ),
    ];
    rules.into_iter().find(|(holds, _)| !holds).map(|(_, rule)| rule)
}
