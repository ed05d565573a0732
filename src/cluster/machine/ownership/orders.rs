//! What an operator orders about slots, epochs and this node's role.

use super::abandoned::Abandoned;
use super::{Ownership, abandoned, open_slots, roles, shards, taken};
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::machine::{Action, Machine, Now, failover, in_sync, peers, storing};
use crate::cluster::node::{Epoch, NodeIndex};
use crate::cluster::state::{ClusterState, EpochRefusal, Reset, SlotOrder};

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

impl Machine {
    /// CLUSTER ADDSLOTS and DELSLOTS: carries out what `ClusterState::pick` let pass.
    pub fn order_slots(&mut self, order: SlotOrder, picked: &SlotSet) {
        self.state.order(order, picked);
        self.ownership.note_picked(&self.state, order, picked);
        self.outbox.changed();
    }

    /// CLUSTER FLUSHSLOTS.
    pub fn release_own_slots(&mut self) {
        self.state.release_own_slots();
        self.outbox.changed();
    }

    /// CLUSTER SETSLOT. `has_keys`: whether this node has keys of the slot.
    ///
    /// # Errors
    /// When it does not fit who has the slot.
    pub fn set_slot(&mut self, now: Now, slot: Slot, form: SetSlot, has_keys: bool) -> Result<(), SetSlotRefusal> {
        if self.state.myself().is_replica() {
            return Err(SetSlotRefusal::Replica);
        }
        if self.failover.has_lost_data(&self.state) {
            // Its slots look empty, but the replica that is about to take over has their keys.
            return Err(SetSlotRefusal::CutOff);
        }
        let is_mine = self.state.owner(slot) == Some(NodeIndex::MYSELF);
        let is_governed = self.state.governs_any(&std::iter::once(slot).collect());
        let is_fixed = is_governed || self.state.own_set().is_some();
        match form {
            SetSlot::Node(id) if is_governed && self.state.owner(slot) == self.state.find(&id) => return Ok(()),
            SetSlot::Node(id) if is_governed || is_fixed && id == self.state.myself().id => {
                return Err(SetSlotRefusal::InSyncMode);
            }
            SetSlot::Migrating(_) | SetSlot::Importing(_) if is_fixed => return Err(SetSlotRefusal::InSyncMode),
            SetSlot::Migrating(_) if !is_mine => return Err(SetSlotRefusal::NotOwner),
            SetSlot::Importing(_) if is_mine => return Err(SetSlotRefusal::AlreadyOwner),
            SetSlot::Migrating(id) | SetSlot::Importing(id) => {
                let partner = slot_target(&self.state, id)?;
                if partner == NodeIndex::MYSELF {
                    return Err(SetSlotRefusal::TargetIsMyself);
                }
                open_slots::open_slot(&mut self.state, slot, form, partner);
            }
            SetSlot::Stable => self.ownership.close_slot(&mut self.state, slot),
            SetSlot::Node(id) => {
                let target = slot_target(&self.state, id)?;
                if target == NodeIndex::MYSELF && self.state.importing_from.contains_key(&slot) {
                    if self.failover.is_handing_over() {
                        return Err(SetSlotRefusal::HandingOver);
                    }
                    if self.state.may_be_replaced(now.ms) {
                        return Err(SetSlotRefusal::CutOff);
                    }
                }
                if is_mine && target != NodeIndex::MYSELF && has_keys {
                    return Err(SetSlotRefusal::HasKeys);
                }
                give_slot(self, now, slot, target, has_keys);
                self.ownership.reported.assign(slot, id);
            }
        }
        self.outbox.changed();
        Ok(())
    }

    /// CLUSTER REPLICATE NO ONE: a replica deletes its keys, and becomes a primary without slots in a new shard. A
    /// primary stays as it is.
    pub fn stop_replicating(&mut self) {
        if !self.state.myself().is_replica() {
            return;
        }
        tracing::info!("Stop replication and turning myself into empty primary.");
        failover::end_manual_failover(self);
        self.failover.forget_election();
        self.ownership.close_all_slots(&mut self.state);
        roles::set_as_primary(&mut self.ownership_scope(), NodeIndex::MYSELF);
        self.state.myself_mut().shard = HexId::random(&mut self.random);
        in_sync::renew_copy(self);
        self.outbox.actions.push(Action::DropKeys(Box::new(SlotSet::full())));
        self.outbox.has_news = true;
    }

    /// CLUSTER BUMPEPOCH. True when this node has a new epoch. Slots that were assigned before are to stay.
    pub fn order_epoch(&mut self, now: Now) -> bool {
        let bumped = bump_epoch(self);
        taken::note_assigned(&mut self.ownership_scope(), now);
        bumped
    }

    /// CLUSTER SET-CONFIG-EPOCH.
    ///
    /// # Errors
    /// When this node is not new.
    pub fn set_config_epoch(&mut self, epoch: Epoch) -> Result<(), EpochRefusal> {
        self.state.set_config_epoch(epoch)?;
        self.outbox.changed();
        Ok(())
    }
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
    let index = peers::find_member(state, &id).ok_or(SetSlotRefusal::Unknown(id))?;
    if state.node(index).is_replica() { Err(SetSlotRefusal::TargetIsReplica) } else { Ok(index) }
}

/// SETSLOT NODE.
fn give_slot(machine: &mut Machine, now: Now, slot: Slot, target: NodeIndex, has_keys: bool) {
    let before = machine.state.owner(slot);
    if !has_keys {
        machine.state.migrating_to.remove(&slot);
    }
    if target != NodeIndex::MYSELF {
        assign_by_order(machine, now, slot, target);
    } else if let Some(source) = machine.state.importing_from.remove(&slot) {
        take_slot(machine, now, slot, Some(source));
    } else {
        machine.ownership.give_to(&mut machine.state, slot, target);
        if before != Some(target) {
            machine.ownership.note_picked(&machine.state, SlotOrder::Assign, &std::iter::once(slot).collect());
        }
    }
}

/// Gives a slot to another node, as SETSLOT NODE or the primary's stream says. The order may be wrong, or may never
/// reach that node. So the slot counts as unclaimed until that node claims it.
pub(super) fn assign_by_order(machine: &mut Machine, now: Now, slot: Slot, owner: NodeIndex) {
    let before = machine.state.owner(slot);
    if before == Some(owner) {
        return;
    }
    machine.ownership.give_to(&mut machine.state, slot, owner);
    if machine.state.myself().primary == Some(owner) {
        return;
    }
    machine.ownership.note_unheard(&machine.state, now, slot);
    machine.state.unclaimed.leave_out_one(slot, Epoch(0));
    let Some(leader) = machine.state.leader_of(NodeIndex::MYSELF).filter(|leader| before == Some(*leader)) else {
        return;
    };
    if let Some(link) = machine.state.node(owner).contact.link.filter(|_| leader == NodeIndex::MYSELF) {
        abandoned::offer_unclaimed(machine, link, owner);
    }
    if machine.state.node(leader).slots_count() == 0 {
        shards::follow_last_slot(machine, now, owner);
    }
}

/// Takes a slot at the end of a key-by-key move from `source`, with an epoch that makes this node's claim the right one.
pub(super) fn take_slot(machine: &mut Machine, now: Now, slot: Slot, source: Option<NodeIndex>) {
    if machine.state.owner(slot).is_some_and(|before| Some(before) != source) {
        machine.ownership.note_unheard(&machine.state, now, slot);
    }
    machine.ownership.give_to(&mut machine.state, slot, NodeIndex::MYSELF);
    let own_epoch = machine.state.myself().config_epoch;
    // A replica that has this node's vote may claim with that epoch.
    let has_voted = machine.state.last_vote_epoch >= own_epoch;
    let collides = source.is_some_and(|source| machine.state.node(source).config_epoch == own_epoch);
    if let Some(unheard) = machine.ownership.unheard_epoch(slot).filter(|epoch| *epoch >= own_epoch) {
        // The source got the slot by an order whose epoch is not known here. This order must be the later one.
        taken::claim_beyond(machine, unheard);
    } else if has_voted || collides {
        taken::claim_beyond(machine, Epoch(0));
    } else if bump_epoch(machine) {
        tracing::info!("configEpoch updated after importing slot {slot}");
    }
    machine.ownership.note_taken(&machine.state, now, slot, source);
    machine.outbox.has_news = true;
}

fn bump_epoch(machine: &mut Machine) -> bool {
    storing::keep_copy(machine);
    let bumped = machine.state.bump_epoch();
    if bumped {
        machine.outbox.changed();
    }
    bumped
}
