//! What operators and the drivers of migrations order. Each order checks its conditions, and calls the parts that it concerns.
//! Changed settings and core ports are taken over here too.
//!
//! An order that can give this node a new epoch has its step stored first (`drafts::keep_copy`).

use bytes::Bytes;

use super::consensus::Consensus;
use super::failover::FailoverKind;
use super::group::GroupFailoverRefusal;
use super::in_sync::{LeaveRefusal, SyncState};
use super::ownership::{ClaimRefusal, Ownership, SetSlot, SetSlotRefusal};
use super::peers::{BusFaults, MeetRefusal, Peers};
use super::{
    Action, Ends, FailoverRefusal, LinkId, Machine, Now, cut_off, drafts, failover, group, in_sync, maps, ownership,
    peers,
};
use crate::base::hex::HexId;
use crate::base::leadership::Condition;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::core_ports::CorePorts;
use crate::cluster::node::{Epoch, NodeIndex};
use crate::cluster::queries::find_member;
use crate::cluster::settings::ClusterSettings;
use crate::cluster::state::{EpochRefusal, Reset, SlotOrder};
use crate::cluster::sync::map::Shard;

/// What a node sends while a script keeps it from reading the bus.
#[derive(Clone, Copy)]
pub enum LifeSign<'a> {
    /// A PONG for every node, so that the others do not take it for failed.
    Pongs,
    /// A receipt for each primary whose link has new input by this function, so that it holds no writes.
    Receipts(&'a dyn Fn(LinkId) -> bool),
}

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

impl Machine {
    // ---- members -----------------------------------------------------------------------------------------------------

    /// CLUSTER MEET: asks the node at this address to be a member, or to take this node in.
    ///
    /// # Errors
    /// The address is invalid, or there is no room for another node.
    pub fn meet(&mut self, now: Now, ip: &str, port: i64, bus_port: i64) -> Result<(), MeetRefusal> {
        self.apply(|scope| peers::meet(scope, now, ip, port, bus_port))
    }

    /// CLUSTER FORGET: for `cluster-blacklist-ttl` nobody brings it back.
    ///
    /// # Errors
    /// When it is not a node that can be forgotten. One that was forgotten already is no error.
    pub fn forget(&mut self, now: Now, id: &HexId) -> Result<(), ForgetRefusal> {
        let Some(index) = self.state.find(id) else {
            return if self.peers.is_banned(id) { Ok(()) } else { Err(ForgetRefusal::Unknown) };
        };
        if index == NodeIndex::MYSELF {
            return Err(ForgetRefusal::Myself);
        }
        if self.state.myself().primary() == Some(index) {
            return Err(ForgetRefusal::MyPrimary);
        }
        if self.ownership.awaited_claimants(&self.state).contains(id) {
            return Err(ForgetRefusal::GrantedTarget);
        }
        if self.state.map().led_by(id).is_some_and(|shard| !shard.slots.is_empty()) {
            return Err(ForgetRefusal::LeadsSet);
        }
        self.peers.ban(&self.state, now, *id);
        self.apply(|scope| peers::remove_node(scope, index));
        Ok(())
    }

    /// CLUSTER REPLICATE. `has_keys`: whether this node has any.
    ///
    /// # Errors
    /// When it is no primary, or this node is one that is used.
    pub fn replicate(&mut self, now: Now, id: &HexId, has_keys: bool) -> Result<(), ReplicateRefusal> {
        let index = find_member(&self.state, id).ok_or(ReplicateRefusal::Unknown)?;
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
            self.in_sync.may_leave_shard(&self.state).map_err(ReplicateRefusal::Needed)?;
        }
        self.apply(|scope| ownership::become_replica_of(scope, now, index));
        Ok(())
    }

    /// CLUSTER RESET: forgets all; what a replica had copied goes, too.
    pub fn reset(&mut self, now: Now, reset: Reset) {
        let was_replica = self.state.myself().is_replica();
        ownership::leave_shard_for_reset(&mut self.state, reset);
        for index in self.state.indexes().skip(1).rev() {
            self.apply(|scope| peers::remove_node(scope, index));
        }
        self.apply(peers::close_all_links);
        self.apply(failover::end_attempts);
        self.peers.lift_bans();
        if matches!(reset, Reset::Hard { .. }) {
            self.apply(|scope| peers::note_new_id(scope, now));
        }
        self.ownership.reset_ownership(&mut self.state, reset);
        self.in_sync = SyncState::default();
        self.consensus = Consensus::default();
        self.failover.forget_win();
        self.storing.abandon();
        self.apply(in_sync::renew_copy::<SyncState>);
        if was_replica {
            self.outbox.actions.push(Action::DropKeys(Box::new(SlotSet::full())));
        }
        self.outbox.changed();
    }

    /// CLUSTER RESET with REDIRECT: as [`reset`](Self::reset), but clients are still redirected to the owners of the slots.
    pub fn leave(&mut self, now: Now, reset: Reset) {
        let view = self.state.view_after_leaving();
        self.reset(now, reset);
        self.state.former_view = view;
    }

    /// CLUSTER REPLICATE NO ONE: a replica deletes its keys, and becomes a primary without slots in a new shard. A
    /// primary stays as it is.
    pub fn stop_replicating(&mut self) {
        if self.state.myself().is_replica() {
            self.apply(ownership::leave_primary);
        }
    }

    // ---- slots and epochs --------------------------------------------------------------------------------------------

    /// CLUSTER ADDSLOTS and DELSLOTS: carries out what `ClusterState::pick` let pass.
    pub fn order_slots(&mut self, order: SlotOrder, picked: &SlotSet) {
        self.apply(|scope| ownership::order_slots(scope, order, picked));
    }

    /// CLUSTER FLUSHSLOTS.
    pub fn flush_slots(&mut self) {
        self.apply(ownership::flush_slots);
    }

    /// CLUSTER SETSLOT. `has_keys`: whether this node has keys of the slot.
    ///
    /// # Errors
    /// The form does not fit the slot's owner.
    pub fn set_slot(&mut self, now: Now, slot: Slot, form: SetSlot, has_keys: bool) -> Result<(), SetSlotRefusal> {
        if form == SetSlot::Node(self.state.myself().id) && self.state.importing_from.contains_key(&slot) {
            drafts::keep_copy(self);
        }
        self.apply(|scope| ownership::set_slot(scope, now, slot, form, has_keys))
    }

    /// CLUSTER BUMPEPOCH. Returns true if this node has a new epoch. Slots that were assigned before stay.
    pub fn order_epoch(&mut self, now: Now) -> bool {
        drafts::keep_copy(self);
        self.apply(|scope| ownership::order_epoch(scope, now))
    }

    /// CLUSTER SET-CONFIG-EPOCH.
    ///
    /// # Errors
    /// This node is not new.
    pub fn set_config_epoch(&mut self, epoch: Epoch) -> Result<(), EpochRefusal> {
        self.state.set_config_epoch(epoch)?;
        self.outbox.changed();
        Ok(())
    }

    // ---- migrations --------------------------------------------------------------------------------------------------

    /// Takes these slots from their source with a new epoch, and tells all nodes.
    ///
    /// # Errors
    /// This node may not take them.
    pub fn claim_slots(&mut self, now: Now, slots: &SlotSet, source: &HexId) -> Result<(), ClaimRefusal> {
        ownership::may_claim(self.read(), now, slots, source)?;
        drafts::keep_copy(self);
        self.apply(|scope| ownership::claim_slots(scope, slots));
        Ok(())
    }

    /// Takes an epoch beyond any with which a failed node can have claimed slots of this primary.
    pub fn reclaim_slots(&mut self) {
        if self.state.myself().is_primary() {
            drafts::keep_copy(self);
            self.apply(ownership::reclaim_slots::<Ownership>);
        }
    }

    /// Whether this node can grant slots to `target` under the map. `Ok(false)`: the target must first learn the map.
    ///
    /// # Errors
    /// Why it cannot, for the job's message.
    pub fn may_grant(&self, now: Now, target: &HexId) -> Result<bool, &'static str> {
        in_sync::may_grant(self.read(), now, target)
    }

    /// Returns the jobs whose outcome is known now, each with whether its slots are this node's.
    pub fn take_move_outcomes(&mut self) -> Vec<(HexId, bool)> {
        self.apply(in_sync::take_move_outcomes)
    }

    /// Takes back the grant of a job. Returns true once its target can no longer take the slots.
    pub fn revoke_grant(&mut self, job: HexId) -> bool {
        self.apply(|scope| in_sync::revoke_grant(scope, job))
    }

    /// Returns when the last ping that a node has answered was sent, in monotonic milliseconds. Also returns whether the
    /// node has failed or is no member, and the others know of no claim of it. That is false while this node may have been
    /// replaced itself.
    pub fn last_answer(&mut self, now: Now, id: &HexId) -> (u64, bool) {
        let may_judge = !self.state.may_be_replaced(now.ms);
        let Some(node) = self.state.find(id).map(|index| self.state.node(index)) else { return (0, may_judge) };
        let is_gone = may_judge && (node.has_failed() || node.is_replica());
        let (answered_ms, failed_ms) = (node.contact.answered_ms, node.contact.failed_ms);
        (answered_ms, is_gone && self.apply::<Peers, _>(|scope| scope.have_others_answered(now, failed_ms)))
    }

    /// Pings a node, unless it has been pinged since `since_ms`.
    pub fn ask(&mut self, now: Now, id: &HexId, since_ms: u64) {
        if let Some(index) = self.state.find(id) {
            self.apply::<Peers, _>(|scope| scope.ask_since(now, index, since_ms));
        }
    }

    // ---- failovers ---------------------------------------------------------------------------------------------------

    /// CLUSTER FAILOVER.
    ///
    /// # Errors
    /// This node cannot take over.
    pub fn fail_over(&mut self, now: Now, kind: FailoverKind) -> Result<(), FailoverRefusal> {
        if kind == FailoverKind::Takeover {
            drafts::keep_copy(self);
        }
        self.apply(|scope| failover::fail_over(scope, now, kind))
    }

    /// CLUSTER FAILOVER FORCE or TAKEOVER with ACCEPT-DATA-LOSS: this node leads its shard with the data that it has.
    ///
    /// # Errors
    /// This node leads already, or cannot take over.
    pub fn fail_over_with_loss(&mut self, now: Now, kind: FailoverKind) -> Result<(), FailoverRefusal> {
        if kind == FailoverKind::Takeover && self.state.is_in_group() {
            return take_over_group(self, now);
        }
        let is_replica = self.state.myself().is_replica();
        if !self.state.map().is_on()
            || kind == FailoverKind::Force && is_replica && self.state.has_all_writes() != Some(false)
        {
            return self.fail_over(now, kind);
        }
        let has_late_copy = failover::late_copy(self.read()).is_some();
        if self.state.own_set().is_some() && self.failover.is_recovering() {
            // It yields to a member, and now leaves that set for one of its own.
            self.apply(in_sync::renew_copy::<in_sync::SyncState>);
        } else if self.state.own_set().is_some()
            && (self.data.uncompared_files().is_some() || has_late_copy)
            && self.state.is_in_sync() == Some(true)
        {
            tracing::warn!("Keeping this node's data, even if another member has more (user request).");
            self.data.note_comparison(false);
            self.data.accept_files();
            self.apply(in_sync::end_series);
            return Ok(());
        }
        if !is_replica && self.state.is_in_sync() != Some(false) {
            return Err(FailoverRefusal::Primary);
        }
        if self.data.condition(&self.state) == Condition::Loading {
            return Err(FailoverRefusal::Loading);
        }
        let shard = in_sync::shard_of_own(&self.state, 0).ok_or(FailoverRefusal::PrimaryUnknown)?;
        tracing::warn!("Taking over with this node's data, whatever acknowledged writes they lack (user request).");
        self.data.accept_files();
        match kind {
            FailoverKind::Force => self.consensus.begin_override(now.ms + self.state.settings.manual_failover_ms),
            _ => maps::force_map(self, now, |map| map.put(Shard { version: map.version, ..shard })),
        }
        Ok(())
    }

    /// Has a replica of this node's group take over: the one at this host and port, or else the one with the most data.
    ///
    /// # Errors
    /// No replica could win the election now.
    pub fn order_failover(&mut self, now: Now, target: Option<(&str, i64)>) -> Result<(), GroupFailoverRefusal> {
        let replica = group::choose_replica(self.read(), target)?;
        self.apply(|scope| failover::order_replica(scope, now, replica)).map_err(|_| GroupFailoverRefusal::NoReplica)
    }

    /// Notes whether each write is on the disk before it is acknowledged. CONFIG SET orders this before the setting changes.
    pub fn set_fsync_policy(&mut self, fsyncs_always: bool) {
        if in_sync::must_store_fsync_policy(self.read(), fsyncs_always) {
            drafts::keep_copy(self);
        }
        if self.data.files().is_some() {
            self.state.sync.delays_fsync = !fsyncs_always;
        }
    }

    // ---- links -------------------------------------------------------------------------------------------------------

    /// Another node has opened a connection.
    pub fn accepted(&mut self, now: Now, ends: Ends) -> LinkId {
        self.peers.accept_link(now, ends)
    }

    /// Returns the packets of a sign of life, each with its link.
    pub fn signs_of_life(&mut self, now: Now, sign: LifeSign<'_>) -> Vec<(LinkId, Bytes)> {
        let earlier = self.outbox.actions.len();
        match sign {
            LifeSign::Pongs => self.apply(|scope| peers::show_life(scope, now)),
            LifeSign::Receipts(has_new_input) => self.apply(|scope| cut_off::send_receipts(scope, has_new_input)),
        }
        let packet = |action| if let Action::Send { link, packet } = action { Some((link, packet)) } else { None };
        self.outbox.actions.drain(earlier..).filter_map(packet).collect()
    }

    /// How many nodes have said lately that this one does not answer.
    pub fn reports_count(&mut self, now: Now, index: NodeIndex) -> usize {
        peers::reports_count(&mut self.state, now, index)
    }

    /// The faults of the bus that DEBUG switches on.
    pub fn faults_mut(&mut self) -> &mut BusFaults {
        self.peers.faults_mut()
    }

    /// Closes this node's link to another node, that node's link to this one, or both. Returns false for an unknown id.
    pub fn kill_links(&mut self, id: &HexId, to: bool, from: bool) -> bool {
        self.apply(|scope| peers::kill_links(scope, id, to, from))
    }
}

/// FAILOVER TAKEOVER ACCEPT-DATA-LOSS in a group: this node leads with its data, and only the members that answer vote.
fn take_over_group(machine: &mut Machine, now: Now) -> Result<(), FailoverRefusal> {
    let (voters, shard) = group::plan_takeover(machine.read())?;
    tracing::warn!("Taking over the master (user request), with the members that answer as the only voters.");
    drafts::keep_copy(machine);
    machine.apply(failover::end_manual_failover);
    machine.apply(ownership::lead_group);
    machine.apply(failover::end_recovery);
    machine.data.accept_files();
    maps::force_map(machine, now, |map| {
        map.group = voters;
        if map.is_on() {
            map.shards = vec![Shard { version: map.version, ..shard }];
        }
    });
    Ok(())
}

/// Takes over changed settings.
pub(super) fn follow_settings(machine: &mut Machine, settings: &ClusterSettings) {
    machine.outbox.has_news |= machine.state.settings.announced != settings.announced;
    machine.outbox.has_news |= machine.state.settings.wants_sync != settings.wants_sync;
    if machine.state.follow(settings) {
        machine.outbox.changed();
    }
    note_fsync_policy(machine);
}

/// Stores whether this node acknowledges writes that are not on its disk yet.
pub(super) fn note_fsync_policy(machine: &mut Machine) {
    machine.set_fsync_policy(machine.state.settings.fsyncs_always);
}

/// Takes note of where this node's cores are reached, and which slots they have.
pub(super) fn note_core_ports(machine: &mut Machine, ports: Option<CorePorts>) {
    let myself = machine.state.myself_mut();
    if myself.core_ports != ports {
        myself.core_ports = ports;
        machine.outbox.is_unpublished = true;
    }
}
