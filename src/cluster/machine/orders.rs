//! What an operator, or a client that publishes, wants of this node.

use bytes::Bytes;

use super::super::core_ports::CorePorts;
use super::super::message::{Body, HEADER_BYTES, Message, PACKET_BYTES_MAX};
use super::super::node::{Epoch, NodeIndex};
use super::super::settings::ClusterSettings;
use super::super::state::{EpochRefusal, Reset, SlotOrder};
use super::manual_failover::FailoverKind;
use super::{Action, Ban, BusStats, LinkId, Machine, Now};
use crate::base::hex::HexId;
use crate::base::leadership::Condition;
use crate::base::slot::{Slot, SlotSet};

/// Why CLUSTER FORGET is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForgetRefusal {
    Unknown,
    Myself,
    MyPrimary,
    /// It may be about to claim slots that this node has granted to it.
    GrantedTarget,
    /// The shard map gives it slots. Only a node that knows it can take them over.
    LeadsSet,
}

/// Why CLUSTER REPLICATE is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicateRefusal {
    Unknown,
    Myself,
    Replica,
    /// This node is a primary with slots or keys.
    NotEmpty,
    Needed(LeaveRefusal),
}

/// Why a node may not leave its shard in `replication-mode sync`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaveRefusal {
    /// It may have the last copy of its in-sync set's data.
    LastMember,
    /// It has proposed to take slots, and that may still be chosen.
    TakesSlots,
    /// It is the primary of a set and has lost its data. With the same id and no map, the members would copy it.
    LostData,
}

/// Why CLUSTER FAILOVER is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverRefusal {
    Primary,
    PrimaryUnknown,
    PrimaryDown,
    /// The order could lose acknowledged writes of an in-sync set, and does not accept that.
    NotInSync,
    NeedsVoters,
    /// The node is a witness of a failover group, or its group has not formed.
    NoDataMember,
    /// The node loads its primary's data, and has only a part of them.
    Loading,
}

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

impl Machine {
    /// What is ordered is done once it is on disk, or not at all.
    pub fn begin_order(&mut self) {
        self.keep_copy();
    }

    /// CONFIG RESETSTAT: the counters of CLUSTER INFO begin at 0 again.
    pub fn reset_stats(&mut self) {
        self.stats = BusStats::default();
    }

    /// Takes over changed settings.
    pub fn follow_settings(&mut self, settings: &ClusterSettings) {
        self.has_news |= self.state.settings.announced != settings.announced;
        self.has_news |= self.state.settings.wants_sync != settings.wants_sync;
        if self.state.follow(settings) {
            self.changed();
        }
        self.note_fsync_policy();
    }

    /// Takes note of where this node's cores are reached, and which slots they have.
    pub fn note_core_ports(&mut self, ports: Option<CorePorts>) {
        let myself = self.state.myself_mut();
        if myself.core_ports != ports {
            myself.core_ports = ports;
            self.is_unpublished = true;
        }
    }

    /// CLUSTER FORGET: for `cluster-blacklist-ttl` nobody brings it back.
    ///
    /// # Errors
    /// When it is not a node that can be forgotten. One that was forgotten already is no error.
    pub fn forget(&mut self, now: Now, id: &HexId) -> Result<(), ForgetRefusal> {
        let Some(index) = self.state.find(id) else {
            return if self.banned.contains_key(id) { Ok(()) } else { Err(ForgetRefusal::Unknown) };
        };
        if index == NodeIndex::MYSELF {
            return Err(ForgetRefusal::Myself);
        }
        if self.state.myself().primary == Some(index) {
            return Err(ForgetRefusal::MyPrimary);
        }
        if self.awaits_claim_of(index) {
            return Err(ForgetRefusal::GrantedTarget);
        }
        if self.state.map().led_by(id).is_some_and(|shard| !shard.slots.is_empty()) {
            return Err(ForgetRefusal::LeadsSet);
        }
        let until_ms = now.ms + self.state.settings.ban_ms;
        self.banned.insert(*id, Ban { until_ms, told_up_to: Some(LinkId(self.last_link)) });
        self.remove_node(index);
        Ok(())
    }

    /// CLUSTER REPLICATE. `has_keys`: whether this node has any.
    ///
    /// # Errors
    /// When it is no primary, or this node is one that is used.
    pub fn replicate(&mut self, now: Now, id: &HexId, has_keys: bool) -> Result<(), ReplicateRefusal> {
        let index = self.find_member(id).ok_or(ReplicateRefusal::Unknown)?;
        if index == NodeIndex::MYSELF {
            return Err(ReplicateRefusal::Myself);
        }
        if self.state.node(index).is_replica() {
            return Err(ReplicateRefusal::Replica);
        }
        let myself = self.state.myself();
        if myself.is_primary() && (myself.slots_count() > 0 || has_keys) {
            return Err(ReplicateRefusal::NotEmpty);
        }
        if self.state.node(index).shard != myself.shard {
            self.may_leave_shard().map_err(ReplicateRefusal::Needed)?;
        }
        self.become_replica_of(now, index);
        Ok(())
    }

    /// Whether this node may give up its data to follow another shard, or none.
    ///
    /// # Errors
    /// Acknowledged writes could be lost by that.
    pub fn may_leave_shard(&self) -> Result<(), LeaveRefusal> {
        match () {
            () if self.may_be_last_member() => Err(LeaveRefusal::LastMember),
            () if self.has_proposed_move() => Err(LeaveRefusal::TakesSlots),
            () => Ok(()),
        }
    }

    /// Whether CLUSTER RESET may run. A last member may be reset, or no cluster could be taken apart.
    ///
    /// # Errors
    /// Other nodes would lose acknowledged writes.
    pub fn may_reset(&self, is_hard: bool) -> Result<(), LeaveRefusal> {
        let has_members = self.in_sync_replicas_count().is_some_and(|count| count > 0);
        match () {
            () if self.has_proposed_move() => Err(LeaveRefusal::TakesSlots),
            () if !is_hard && has_members && self.has_lost_data() => Err(LeaveRefusal::LostData),
            () => Ok(()),
        }
    }

    /// CLUSTER REPLICATE NO ONE: a replica deletes its keys, and becomes a primary without slots in a new shard. A
    /// primary stays as it is.
    pub fn stop_replicating(&mut self) {
        if !self.state.myself().is_replica() {
            return;
        }
        tracing::info!("Stop replication and turning myself into empty primary.");
        self.end_manual_failover();
        self.forget_election();
        self.close_all_slots();
        self.set_as_primary(NodeIndex::MYSELF);
        self.state.myself_mut().shard = HexId::random(&mut self.random);
        self.renew_copy();
        self.actions.push(Action::DropKeys(Box::new(SlotSet::full())));
        self.has_news = true;
    }

    /// CLUSTER FAILOVER.
    ///
    /// # Errors
    /// When this node cannot take over.
    pub fn fail_over(&mut self, now: Now, kind: FailoverKind) -> Result<(), FailoverRefusal> {
        let myself = self.state.myself();
        if myself.is_primary() {
            return Err(FailoverRefusal::Primary);
        }
        let primary = myself.primary.ok_or(FailoverRefusal::PrimaryUnknown)?;
        let leader = self.state.node(primary);
        // The bus link may be a moment late, or be reopened. The request to the primary is repeated until it arrives.
        let is_reachable = leader.is_connected || self.is_linked_to_primary();
        if kind == FailoverKind::Ordered && (leader.has_failed() || !is_reachable) {
            return Err(FailoverRefusal::PrimaryDown);
        }
        if kind == FailoverKind::Takeover && (self.state.map().is_on() || self.state.is_in_group()) {
            return Err(FailoverRefusal::NeedsVoters);
        }
        // After an ordered failover the replica has everything. It joins the set while it catches up.
        if kind == FailoverKind::Force && self.is_in_sync() == Some(false) {
            return Err(FailoverRefusal::NotInSync);
        }
        self.begin_manual_failover(now, kind);
        Ok(())
    }

    /// CLUSTER FAILOVER FORCE or TAKEOVER with ACCEPT-DATA-LOSS: this node leads its shard with the data that it has.
    ///
    /// # Errors
    /// This node leads already, or cannot take over.
    pub fn fail_over_with_loss(&mut self, now: Now, kind: FailoverKind) -> Result<(), FailoverRefusal> {
        if kind == FailoverKind::Takeover && self.state.is_in_group() {
            return self.take_over_group(now);
        }
        let is_replica = self.state.myself().is_replica();
        if !self.state.map().is_on() || kind == FailoverKind::Force && is_replica && self.is_in_sync() != Some(false) {
            return self.fail_over(now, kind);
        }
        if !is_replica && self.is_in_sync() != Some(false) {
            return Err(FailoverRefusal::Primary);
        }
        if self.condition() == Condition::Loading {
            return Err(FailoverRefusal::Loading);
        }
        self.shard_of_own(0).ok_or(FailoverRefusal::PrimaryUnknown)?;
        self.override_set(now, kind == FailoverKind::Force);
        Ok(())
    }

    /// Whether ADDSLOTS, DELSLOTS and FLUSHSLOTS may change these slots: the shard map must not be concerned.
    pub fn may_order_slots(&self, slots: &SlotSet) -> bool {
        self.state.own_set().is_none() && !self.governs_any(slots)
    }

    /// CLUSTER ADDSLOTS and DELSLOTS: carries out what `ClusterState::pick` let pass.
    pub fn order_slots(&mut self, order: SlotOrder, picked: &SlotSet) {
        self.state.order(order, picked);
        self.note_picked(order, picked);
        self.changed();
    }

    /// CLUSTER FLUSHSLOTS.
    pub fn release_own_slots(&mut self) {
        self.state.release_own_slots();
        self.changed();
    }

    /// CLUSTER SETSLOT. `has_keys`: whether this node has keys of the slot.
    ///
    /// # Errors
    /// When it does not fit who has the slot.
    pub fn set_slot(&mut self, now: Now, slot: Slot, form: SetSlot, has_keys: bool) -> Result<(), SetSlotRefusal> {
        if self.state.myself().is_replica() {
            return Err(SetSlotRefusal::Replica);
        }
        if self.has_lost_data() {
            // Its slots look empty, but the replica that is about to take over has their keys.
            return Err(SetSlotRefusal::CutOff);
        }
        let is_mine = self.state.owner(slot) == Some(NodeIndex::MYSELF);
        let is_governed = self.governs_any(&std::iter::once(slot).collect());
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
                let partner = self.slot_target(id)?;
                if partner == NodeIndex::MYSELF {
                    return Err(SetSlotRefusal::TargetIsMyself);
                }
                self.open_slot(slot, form, partner);
            }
            SetSlot::Stable => self.close_slot(slot),
            SetSlot::Node(id) => {
                let target = self.slot_target(id)?;
                if target == NodeIndex::MYSELF && self.state.importing_from.contains_key(&slot) {
                    if self.is_handing_over() {
                        return Err(SetSlotRefusal::HandingOver);
                    }
                    if self.state.may_be_replaced(now.ms) {
                        return Err(SetSlotRefusal::CutOff);
                    }
                }
                if is_mine && target != NodeIndex::MYSELF && has_keys {
                    return Err(SetSlotRefusal::HasKeys);
                }
                self.give_slot(now, slot, target, has_keys);
                self.reported.assign(slot, id);
            }
        }
        self.changed();
        Ok(())
    }

    /// The node that this one should copy, if it is a replica.
    pub fn primary_id(&self) -> Option<HexId> {
        self.state.myself().primary.map(|primary| self.state.node(primary).id)
    }

    /// The node with this id, unless it is in handshake: such an id is made up, and is about to go.
    fn find_member(&self, id: &HexId) -> Option<NodeIndex> {
        self.state.find(id).filter(|index| !self.state.node(*index).is_in_handshake())
    }

    fn slot_target(&self, id: HexId) -> Result<NodeIndex, SetSlotRefusal> {
        let index = self.find_member(&id).ok_or(SetSlotRefusal::Unknown(id))?;
        if self.state.node(index).is_replica() { Err(SetSlotRefusal::TargetIsReplica) } else { Ok(index) }
    }

    /// SETSLOT NODE.
    fn give_slot(&mut self, now: Now, slot: Slot, target: NodeIndex, has_keys: bool) {
        let before = self.state.owner(slot);
        if !has_keys {
            self.state.migrating_to.remove(&slot);
        }
        if target != NodeIndex::MYSELF {
            self.assign_by_order(now, slot, target);
        } else if let Some(source) = self.state.importing_from.remove(&slot) {
            self.take_slot(now, slot, Some(source));
        } else {
            self.give_to(slot, target);
            if before != Some(target) {
                self.note_picked(SlotOrder::Assign, &std::iter::once(slot).collect());
            }
        }
    }

    /// Gives a slot to another node, as SETSLOT NODE or the primary's stream says. The order may be wrong, or may never
    /// reach that node. So the slot counts as unclaimed until that node claims it.
    pub(super) fn assign_by_order(&mut self, now: Now, slot: Slot, owner: NodeIndex) {
        let before = self.state.owner(slot);
        if before == Some(owner) {
            return;
        }
        self.give_to(slot, owner);
        if self.state.myself().primary == Some(owner) {
            return;
        }
        self.note_unheard(now, slot);
        self.state.unclaimed.leave_out_one(slot, Epoch(0));
        let Some(leader) = self.state.leader_of(NodeIndex::MYSELF).filter(|leader| before == Some(*leader)) else {
            return;
        };
        if let Some(link) = self.state.node(owner).contact.link.filter(|_| leader == NodeIndex::MYSELF) {
            self.offer_unclaimed(link, owner);
        }
        if self.state.node(leader).slots_count() == 0 {
            self.follow_last_slot(now, owner);
        }
    }

    /// Takes a slot at the end of a key-by-key move from `source`, with an epoch that makes this node's claim the right one.
    pub(super) fn take_slot(&mut self, now: Now, slot: Slot, source: Option<NodeIndex>) {
        if self.state.owner(slot).is_some_and(|before| Some(before) != source) {
            self.note_unheard(now, slot);
        }
        self.give_to(slot, NodeIndex::MYSELF);
        let own_epoch = self.state.myself().config_epoch;
        // A replica that has this node's vote may claim with that epoch.
        let has_voted = self.state.last_vote_epoch >= own_epoch;
        let collides = source.is_some_and(|source| self.state.node(source).config_epoch == own_epoch);
        if let Some(unheard) = self.unheard_epoch(slot).filter(|epoch| *epoch >= own_epoch) {
            // The source got the slot by an order whose epoch is not known here. This order must be the later one.
            self.claim_beyond(unheard);
        } else if has_voted || collides {
            self.claim_beyond(Epoch(0));
        } else if self.bump_epoch() {
            tracing::info!("configEpoch updated after importing slot {slot}");
        }
        self.note_taken(now, slot, source);
        self.has_news = true;
    }

    /// CLUSTER BUMPEPOCH. True when this node has a new epoch. Slots that were assigned before are to stay.
    pub fn order_epoch(&mut self, now: Now) -> bool {
        let bumped = self.bump_epoch();
        self.note_assigned(now);
        bumped
    }

    fn bump_epoch(&mut self) -> bool {
        self.keep_copy();
        let bumped = self.state.bump_epoch();
        if bumped {
            self.changed();
        }
        bumped
    }

    /// CLUSTER SET-CONFIG-EPOCH.
    ///
    /// # Errors
    /// When this node is not new.
    pub fn set_config_epoch(&mut self, epoch: Epoch) -> Result<(), EpochRefusal> {
        self.state.set_config_epoch(epoch)?;
        self.changed();
        Ok(())
    }

    /// CLUSTER RESET: forgets all; what a replica had copied goes, too.
    pub fn reset(&mut self, _: Now, reset: Reset) {
        let was_replica = self.state.myself().is_replica();
        // Otherwise this node would follow its former shard's primary if it met that node again.
        if let Reset::Soft { shard } = reset
            && self.state.indexes().skip(1).any(|index| self.is_one_shard(index, NodeIndex::MYSELF))
        {
            self.state.myself_mut().shard = shard;
        }
        for index in self.state.indexes().skip(1).rev() {
            self.remove_node(index);
        }
        let inbound: Vec<super::LinkId> = self.links.keys().copied().collect();
        inbound.into_iter().for_each(|link| self.close(link));
        self.end_manual_failover();
        self.forget_election();
        self.banned.clear();
        self.lost_slots = None;
        self.taken.clear();
        self.abandoned = Default::default();
        self.close_all_slots();
        self.state.reset(reset);
        self.sync = Default::default();
        self.storing.abandon();
        self.renew_copy();
        if was_replica {
            self.actions.push(Action::DropKeys(Box::new(SlotSet::full())));
        }
        self.changed();
    }

    /// CLUSTER RESET with REDIRECT: as [`reset`](Self::reset), but clients are still redirected to the owners of the slots.
    pub fn leave(&mut self, now: Now, reset: Reset) {
        let view = self.state.view_after_leaving();
        self.reset(now, reset);
        self.state.former_view = view;
    }

    /// A client has published: the other nodes' subscribers are to hear it; of a sharded message, those of this shard.
    pub fn publish(&mut self, channel: Bytes, message: Bytes, is_sharded: bool) {
        if HEADER_BYTES + channel.len() + message.len() > PACKET_BYTES_MAX {
            tracing::warn!("A message of {} bytes is too long for the cluster bus", message.len());
            return;
        }
        let header = self.header();
        let shard = self.state.myself().shard;
        match is_sharded {
            false => self.broadcast(&Message { header, body: Body::Publish { channel, message } }, |_, _| true),
            true => self
                .broadcast(&Message { header, body: Body::PublishShard { channel, message } }, |machine, index| {
                    machine.state.node(index).shard == shard
                }),
        }
    }
}
