//! Which node is a primary, and which primary each replica follows.

use super::Ownership;
use super::{shards, slots};
use crate::base::slot::Slot;
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{Action, Machine, Now, failover, in_sync, storing};
use crate::cluster::message::Header;
use crate::cluster::node::{NodeFlags, NodeIndex};

/// Takes over the role that the sender of a ping or pong has.
pub fn note_role(machine: &mut Machine, now: Now, sender: NodeIndex, header: &Header) {
    let Some(primary) = header.primary else { return note_new_leader(&mut machine.ownership_scope(), now, sender) };
    machine.ownership.note_replica(&machine.state, sender);
    if machine.state.node(sender).is_primary() {
        machine.state.release_slots_of(sender);
        set_as_replica(&mut machine.ownership_scope(), sender);
    }
    let Some(primary) = machine.state.find(&primary).filter(|primary| *primary != sender) else { return };
    if machine.state.node(sender).primary == Some(primary) {
        return;
    }
    if machine.state.is_one_shard(sender, primary) {
        machine.state.replace_partner(sender, primary);
    } else {
        // The sender has left its shard, and any keys with it. ASK would send clients in a circle.
        machine.state.migrating_to.retain(|_, target| *target != sender);
    }
    set_primary_of(&mut machine.ownership_scope(), sender, primary);
    leave_sub_replica(machine, now);
}

/// A node is a primary, as it or another node says.
pub(super) fn note_new_leader(scope: &mut Scope<'_, Ownership>, now: Now, index: NodeIndex) {
    if scope.state.node(index).is_replica() {
        scope.state.node_mut(index).contact.leads_since_ms = Some(now.ms);
    }
    set_as_primary(scope, index);
}

pub(super) fn set_as_primary(scope: &mut Scope<'_, Ownership>, index: NodeIndex) {
    let node = scope.state.node_mut(index);
    node.contact.backed_until_ms = 0;
    if node.is_primary() && node.primary.is_none() {
        return;
    }
    if node.primary.take().is_some() && index != NodeIndex::MYSELF {
        node.flags = node.flags.and(NodeFlags::MIGRATE_TO);
    }
    node.flags = node.flags.without(NodeFlags::REPLICA).and(NodeFlags::PRIMARY);
    scope.outbox.changed();
}

fn set_as_replica(scope: &mut Scope<'_, Ownership>, index: NodeIndex) {
    let node = scope.state.node_mut(index);
    node.flags = node.flags.without(NodeFlags::PRIMARY.and(NodeFlags::MIGRATE_TO)).and(NodeFlags::REPLICA);
    scope.outbox.changed();
}

/// Puts a replica into a primary's shard. Other replicas may migrate to that primary when it has none left.
fn set_primary_of(scope: &mut Scope<'_, Ownership>, replica: NodeIndex, primary: NodeIndex) {
    scope.state.node_mut(replica).primary = Some(primary);
    let node = scope.state.node_mut(primary);
    node.flags = node.flags.and(NodeFlags::MIGRATE_TO);
    let shard = node.shard;
    shards::set_shard(scope, replica, shard);
    scope.outbox.changed();
}

/// This node, which has no slots, follows `primary` from now on.
pub fn become_replica_of(machine: &mut Machine, now: Now, primary: NodeIndex) {
    // Open slots stay with the shard's data. But only a slotcore primary reports when they are closed.
    if !machine.state.is_one_shard(NodeIndex::MYSELF, primary) || !machine.state.node(primary).contact.is_kin {
        machine.ownership.close_all_slots(&mut machine.state);
    }
    let is_of_another_shard = !machine.state.is_one_shard(NodeIndex::MYSELF, primary);
    machine.data.note_new_primary(is_of_another_shard);
    if is_of_another_shard {
        in_sync::renew_copy(machine);
    }
    machine.ownership.has_handed_over = machine.failover.has_paused_for(&machine.state.node(primary).id);
    if machine.state.myself().is_primary() {
        if machine.state.is_one_shard(NodeIndex::MYSELF, primary) {
            failover::announce_successor(machine, now, primary);
        }
        set_as_replica(&mut machine.ownership_scope(), NodeIndex::MYSELF);
    }
    set_primary_of(&mut machine.ownership_scope(), NodeIndex::MYSELF, primary);
    machine.ownership.lost_slots = None;
    machine.ownership.taken.clear();
    failover::end_manual_failover(machine);
    machine.failover.forget_election();
    machine.outbox.has_news = true;
}

/// If this node's primary has become a replica itself, this node follows the primary at the top of that chain.
pub fn leave_sub_replica(machine: &mut Machine, now: Now) {
    let chain = std::iter::successors(machine.state.myself().primary, |index| machine.state.node(*index).primary);
    // During a failover, each of two nodes may seem to be the other's replica.
    let mut above = chain.take(machine.state.nodes().len()).skip(1);
    let Some(top) = above.find(|index| machine.state.node(*index).is_primary()) else { return };
    let node = machine.state.node(top);
    tracing::info!(
        "I'm a sub-replica! Reconfiguring myself as a replica of grandmaster {} ({})",
        node.id,
        node.log_name()
    );
    become_replica_of(machine, now, top);
}

/// This node becomes a primary and takes its primary's slots; everybody is told.
pub fn replace_primary(machine: &mut Machine, now: Now) {
    let Some(primary) = machine.state.myself().primary else { return };
    storing::keep_copy(machine);
    machine.ownership.note_replaced(&machine.state, now, primary);
    let slots = machine.state.node(primary).slots.clone();
    note_new_leader(&mut machine.ownership_scope(), now, NodeIndex::MYSELF);
    for slot in slots.iter().flat_map(|slots| slots.iter()) {
        machine.ownership.inherit(&mut machine.state, slot);
        // The primary had it by then: that it was closed may not have come by the stream.
        machine.state.importing_from.remove(&slot);
    }
    failover::end_manual_failover(machine);
    machine.failover.forget_election();
    machine.outbox.has_news = true;
    machine.outbox.changed();
}

/// Claims all slots with a new epoch, without an election.
pub fn lead_group(machine: &mut Machine) {
    slots::take_epoch(machine, machine.state.max_epoch().of_election());
    set_as_primary(&mut machine.ownership_scope(), NodeIndex::MYSELF);
    Slot::all().for_each(|slot| machine.ownership.give_to(&mut machine.state, slot, NodeIndex::MYSELF));
    // `follow_primary` ends only the links that this machine has asked for, not one of `replicaof`.
    if !machine.ownership.is_following() && machine.data.has_upstream() {
        machine.outbox.actions.push(Action::Lead);
    }
    machine.outbox.has_news = true;
}
