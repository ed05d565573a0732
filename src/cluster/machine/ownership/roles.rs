//! Which node is a primary, and which primary each replica follows.

use super::Ownership;
use super::{shards, slots};
use crate::base::slot::Slot;
use crate::cluster::machine::outbox::Effect;
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{Action, Now, in_sync};
use crate::cluster::message::{Body, Header};
use crate::cluster::node::{NodeFlags, NodeIndex};

/// Takes over the role that the sender of a ping or pong has.
pub fn note_role(scope: &mut Scope<'_, Ownership>, now: Now, sender: NodeIndex, header: &Header) {
    let Some(primary) = header.primary else { return note_new_leader(scope, now, sender) };
    scope.own.note_replica(scope.state, sender);
    if scope.state.node(sender).is_primary() {
        set_as_replica(scope, sender);
    }
    let Some(primary) = scope.state.find(&primary).filter(|primary| *primary != sender) else { return };
    if scope.state.node(sender).primary() == Some(primary) {
        return;
    }
    if scope.state.is_one_shard(sender, primary) {
        scope.state.replace_partner(sender, primary);
    } else {
        // The sender has left its shard, and any keys with it. ASK would send clients in a circle.
        scope.state.migrating_to.retain(|_, target| *target != sender);
    }
    set_primary_of(scope, sender, primary);
    leave_sub_replica(scope, now);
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
    if node.is_primary() {
        return;
    }
    if node.primary().is_some() && index != NodeIndex::MYSELF {
        node.add_flags(NodeFlags::MIGRATE_TO);
    }
    scope.state.nodes.make_primary(index);
    scope.outbox.changed();
}

/// A primary steps down. Slots that it still has lose their owner.
fn set_as_replica(scope: &mut Scope<'_, Ownership>, index: NodeIndex) {
    scope.state.release_slots_of(index);
    scope.state.nodes.make_replica(index, None);
    scope.state.node_mut(index).remove_flags(NodeFlags::MIGRATE_TO);
    scope.outbox.changed();
}

/// Puts a replica into a primary's shard. Other replicas may migrate to that primary when it has none left.
fn set_primary_of(scope: &mut Scope<'_, Ownership>, replica: NodeIndex, primary: NodeIndex) {
    scope.state.nodes.make_replica(replica, Some(primary));
    let node = scope.state.node_mut(primary);
    node.add_flags(NodeFlags::MIGRATE_TO);
    let shard = node.shard;
    shards::set_shard(scope, replica, shard);
    scope.outbox.changed();
}

/// This node, which has no slots, follows `primary` from now on.
pub fn become_replica_of(scope: &mut Scope<'_, Ownership>, now: Now, primary: NodeIndex) {
    // A primary's stream may name this node as the new owner of its last slot.
    if primary == NodeIndex::MYSELF {
        return;
    }
    // Open slots stay with the shard's data. But only a slotcore primary reports when they are closed.
    if !scope.state.is_one_shard(NodeIndex::MYSELF, primary) || !scope.state.node(primary).contact.is_kin {
        scope.own.close_all_slots(scope.state);
    }
    let is_of_another_shard = !scope.state.is_one_shard(NodeIndex::MYSELF, primary);
    if is_of_another_shard {
        in_sync::renew_copy(scope);
    }
    scope.own.has_handed_over = scope.others.paused_for == Some(scope.state.node(primary).id);
    let is_successor = scope.state.myself().is_primary() && !is_of_another_shard;
    if is_successor && (scope.own.has_handed_over || scope.others.is_leaving) {
        announce_successor(scope, primary);
    }
    if scope.state.myself().is_primary() {
        set_as_replica(scope, NodeIndex::MYSELF);
    }
    set_primary_of(scope, NodeIndex::MYSELF, primary);
    scope.own.lost_slots = None;
    scope.own.taken.clear();
    scope.outbox.effects.push(Effect::NewPrimary { now, is_of_another_shard, is_successor });
    scope.outbox.has_news = true;
}

/// Tells all nodes who has this node's slots now. A node that heard first that this one is a replica would take
/// the slots for unassigned, and refuse its clients until the successor's own packet arrives.
fn announce_successor(scope: &mut Scope<'_, Ownership>, successor: NodeIndex) {
    let id = scope.state.node(successor).id;
    let config_epoch = scope.state.node(successor).config_epoch();
    if let Some(slots) = scope.state.node(successor).cloned_slots() {
        scope.broadcast(Body::Update { node: id, config_epoch, slots }, &|node| node.id != id);
    }
}

/// If this node's primary has become a replica itself, this node follows the primary at the top of that chain.
pub fn leave_sub_replica(scope: &mut Scope<'_, Ownership>, now: Now) {
    let chain = std::iter::successors(scope.state.myself().primary(), |index| scope.state.node(*index).primary());
    // During a failover, each of two nodes may seem to be the other's replica.
    let mut above = chain.take(scope.state.nodes().len()).skip(1);
    let Some(top) = above.find(|index| scope.state.node(*index).is_primary()) else { return };
    let node = scope.state.node(top);
    tracing::info!(
        "I'm a sub-replica! Reconfiguring myself as a replica of grandmaster {} ({})",
        node.id,
        node.log_name()
    );
    become_replica_of(scope, now, top);
}

/// This node becomes a primary and takes its primary's slots; everybody is told.
pub fn replace_primary(scope: &mut Scope<'_, Ownership>, now: Now) {
    let Some(primary) = scope.state.myself().primary() else { return };
    scope.note_stored_change();
    scope.own.note_replaced(scope.state, now, primary);
    let slots = scope.state.node(primary).cloned_slots();
    note_new_leader(scope, now, NodeIndex::MYSELF);
    for slot in slots.iter().flat_map(|slots| slots.iter()) {
        scope.own.inherit(scope.state, slot);
        // The primary had it by then: that it was closed may not have come by the stream.
        scope.state.importing_from.remove(&slot);
    }
    scope.outbox.effects.push(Effect::Promoted);
    scope.outbox.has_news = true;
    scope.outbox.changed();
}

/// Claims all slots with a new epoch, without an election.
pub fn lead_group(scope: &mut Scope<'_, Ownership>) {
    slots::take_epoch(scope, scope.state.max_epoch().of_election());
    set_as_primary(scope, NodeIndex::MYSELF);
    Slot::all().for_each(|slot| scope.own.give_to(scope.state, slot, NodeIndex::MYSELF));
    // `follow_primary` ends only the links that this machine has asked for, not one of `replicaof`.
    if !scope.own.is_following() && scope.others.data.has_upstream() {
        scope.outbox.actions.push(Action::Lead);
    }
    scope.outbox.has_news = true;
}
