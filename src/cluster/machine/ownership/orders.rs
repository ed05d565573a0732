//! What an operator orders about slots, epochs and this node's role.

use super::abandoned::Abandoned;
use super::{Ownership, abandoned, open_slots, roles, shards, taken};
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::machine::outbox::Effect;
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{Action, Now, in_sync};
use crate::cluster::node::{Epoch, NodeIndex};
use crate::cluster::queries::find_member;
use crate::cluster::state::{ClusterState, Reset, SlotOrder};

/// CLUSTER SETSLOT's forms, with the other node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetSlot {
    Migrating(HexId),
    Importing(HexId),
    Stable,
    Node(HexId),
}

/// Why CLUSTER SETSLOT is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetSlotRefusal {
    Replica,
    NotOwner,
    AlreadyOwner,
    Unknown(HexId),
    TargetIsReplica,
    /// A slot cannot move to or from this node itself.
    TargetIsMyself,
    HasKeys,
    HandingOver,
    /// This node was cut off and may have been replaced.
    CutOff,
    /// The shard map decides on the slot, or on this node's slots.
    InSyncMode,
}

impl Ownership {
    /// CLUSTER RESET: this node becomes a primary without slots.
    pub fn reset_ownership(&mut self, state: &mut ClusterState, reset: Reset) {
        self.lost_slots = None;
        self.taken.clear();
        self.abandoned = Abandoned::default();
        self.close_all_slots(state);
        state.reset(reset);
    }
}

/// CLUSTER ADDSLOTS and DELSLOTS: carries out what `ClusterState::pick` let pass.
pub fn order_slots(scope: &mut Scope<'_, Ownership>, order: SlotOrder, picked: &SlotSet) {
    scope.state.order(order, picked);
    scope.own.note_picked(scope.state, order, picked);
    scope.outbox.changed();
}

/// CLUSTER FLUSHSLOTS.
pub fn flush_slots(scope: &mut Scope<'_, Ownership>) {
    scope.state.release_own_slots();
    scope.outbox.changed();
}

/// CLUSTER SETSLOT. `has_keys`: whether this node has keys of the slot.
///
/// # Errors
/// When it does not fit who has the slot.
pub fn set_slot(
    scope: &mut Scope<'_, Ownership>,
    now: Now,
    slot: Slot,
    form: SetSlot,
    has_keys: bool,
) -> Result<(), SetSlotRefusal> {
    if scope.state.myself().is_replica() {
        return Err(SetSlotRefusal::Replica);
    }
    if scope.others.has_lost_data(scope.state) {
        // Its slots look empty, but the replica that is about to take over has their keys.
        return Err(SetSlotRefusal::CutOff);
    }
    let is_mine = scope.state.owner(slot) == Some(NodeIndex::MYSELF);
    let is_governed = scope.state.governs_any(&std::iter::once(slot).collect());
    let is_fixed = is_governed || scope.state.own_set().is_some();
    match form {
        SetSlot::Node(id) if is_governed && scope.state.owner(slot) == scope.state.find(&id) => return Ok(()),
        SetSlot::Node(id) if is_governed || is_fixed && id == scope.state.myself().id => {
            return Err(SetSlotRefusal::InSyncMode);
        }
        SetSlot::Migrating(_) | SetSlot::Importing(_) if is_fixed => return Err(SetSlotRefusal::InSyncMode),
        SetSlot::Migrating(_) if !is_mine => return Err(SetSlotRefusal::NotOwner),
        SetSlot::Importing(_) if is_mine => return Err(SetSlotRefusal::AlreadyOwner),
        SetSlot::Migrating(id) | SetSlot::Importing(id) => {
            let partner = slot_target(scope.state, id)?;
            if partner == NodeIndex::MYSELF {
                return Err(SetSlotRefusal::TargetIsMyself);
            }
            open_slots::open_slot(scope.state, slot, form, partner);
        }
        SetSlot::Stable => scope.own.close_slot(scope.state, slot),
        SetSlot::Node(id) => {
            let target = slot_target(scope.state, id)?;
            if target == NodeIndex::MYSELF && scope.state.importing_from.contains_key(&slot) {
                if scope.others.is_in_manual_failover {
                    return Err(SetSlotRefusal::HandingOver);
                }
                if scope.state.may_be_replaced(now.ms) {
                    return Err(SetSlotRefusal::CutOff);
                }
            }
            if is_mine && target != NodeIndex::MYSELF && has_keys {
                return Err(SetSlotRefusal::HasKeys);
            }
            give_slot(scope, now, slot, target, has_keys);
            scope.own.reported.assign(slot, id);
        }
    }
    scope.outbox.changed();
    Ok(())
}

/// Makes this replica delete its keys, and become a primary without slots in a new shard.
pub fn leave_primary(scope: &mut Scope<'_, Ownership>) {
    tracing::info!("Stop replication and turning myself into empty primary.");
    scope.outbox.effects.push(Effect::Promoted);
    scope.own.close_all_slots(scope.state);
    roles::set_as_primary(scope, NodeIndex::MYSELF);
    scope.state.myself_mut().shard = HexId::random(scope.random);
    in_sync::renew_copy(scope);
    scope.outbox.actions.push(Action::DropKeys(Box::new(SlotSet::full())));
    scope.outbox.has_news = true;
}

/// CLUSTER BUMPEPOCH. True when this node has a new epoch. Slots that were assigned before are to stay.
pub fn order_epoch(scope: &mut Scope<'_, Ownership>, now: Now) -> bool {
    let bumped = bump_epoch(scope);
    taken::note_assigned(scope, now);
    bumped
}

/// CLUSTER RESET begins. The other nodes are still known.
pub fn leave_shard_for_reset(state: &mut ClusterState, reset: Reset) {
    // Otherwise this node would follow its former shard's primary if it met that node again.
    if let Reset::Soft { shard } = reset
        && state.indexes().skip(1).any(|index| state.is_one_shard(index, NodeIndex::MYSELF))
    {
        state.myself_mut().shard = shard;
    }
}

/// Whether ADDSLOTS, DELSLOTS and FLUSHSLOTS may change these slots: the shard map must not be concerned.
pub fn may_order_slots(state: &ClusterState, slots: &SlotSet) -> bool {
    state.own_set().is_none() && !state.governs_any(slots)
}

fn slot_target(state: &ClusterState, id: HexId) -> Result<NodeIndex, SetSlotRefusal> {
    let index = find_member(state, &id).ok_or(SetSlotRefusal::Unknown(id))?;
    if state.node(index).is_replica() { Err(SetSlotRefusal::TargetIsReplica) } else { Ok(index) }
}

/// SETSLOT NODE.
fn give_slot(scope: &mut Scope<'_, Ownership>, now: Now, slot: Slot, target: NodeIndex, has_keys: bool) {
    let before = scope.state.owner(slot);
    if !has_keys {
        scope.state.migrating_to.remove(&slot);
    }
    if target != NodeIndex::MYSELF {
        assign_by_order(scope, now, slot, target);
    } else if let Some(source) = scope.state.importing_from.remove(&slot) {
        take_slot(scope, now, slot, Some(source));
    } else {
        scope.own.give_to(scope.state, slot, target);
        if before != Some(target) {
            scope.own.note_picked(scope.state, SlotOrder::Assign, &std::iter::once(slot).collect());
        }
    }
}

/// Gives a slot to another node, as SETSLOT NODE or the primary's stream says. The order may be wrong, or may never
/// reach that node. So the slot counts as unclaimed until that node claims it.
pub(super) fn assign_by_order(scope: &mut Scope<'_, Ownership>, now: Now, slot: Slot, owner: NodeIndex) {
    let before = scope.state.owner(slot);
    if before == Some(owner) {
        return;
    }
    scope.own.give_to(scope.state, slot, owner);
    if scope.state.myself().primary() == Some(owner) {
        return;
    }
    scope.own.note_unheard(scope.state, now, slot);
    scope.state.unclaimed.leave_out_one(slot, Epoch(0));
    let Some(leader) = scope.state.leader_of(NodeIndex::MYSELF).filter(|leader| before == Some(*leader)) else {
        return;
    };
    if let Some(link) = scope.state.node(owner).contact.link.filter(|_| leader == NodeIndex::MYSELF) {
        abandoned::offer_unclaimed(scope, link, owner);
    }
    if scope.state.node(leader).slots_count() == 0 {
        shards::follow_last_slot(scope, now, owner);
    }
}

/// Takes a slot at the end of a key-by-key move from `source`, with an epoch that makes this node's claim the right one.
pub(super) fn take_slot(scope: &mut Scope<'_, Ownership>, now: Now, slot: Slot, source: Option<NodeIndex>) {
    if scope.state.owner(slot).is_some_and(|before| Some(before) != source) {
        scope.own.note_unheard(scope.state, now, slot);
    }
    scope.own.give_to(scope.state, slot, NodeIndex::MYSELF);
    let own_epoch = scope.state.myself().config_epoch();
    // A replica that has this node's vote may claim with that epoch.
    let has_voted = scope.state.last_vote_epoch() >= own_epoch;
    let collides = source.is_some_and(|source| scope.state.node(source).config_epoch() == own_epoch);
    if let Some(unheard) = scope.own.unheard_epoch(slot).filter(|epoch| *epoch >= own_epoch) {
        // The source got the slot by an order whose epoch is not known here. This order must be the later one.
        taken::claim_beyond(scope, unheard);
    } else if has_voted || collides {
        taken::claim_beyond(scope, Epoch(0));
    } else if bump_epoch(scope) {
        tracing::info!("configEpoch updated after importing slot {slot}");
    }
    scope.own.note_taken(scope.state, now, slot, source);
    scope.outbox.has_news = true;
}

fn bump_epoch(scope: &mut Scope<'_, Ownership>) -> bool {
    scope.note_stored_change();
    let bumped = scope.state.bump_epoch();
    if bumped {
        scope.outbox.changed();
    }
    bumped
}
