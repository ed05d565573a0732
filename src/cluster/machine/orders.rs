//! Orders of an operator that concern several parts. An order for one part stands in that part.
//! Changed settings and core ports are taken over here too.

use super::consensus::Consensus;
use super::in_sync::{LeaveRefusal, SyncState};
use super::{Action, Machine, Now, failover, in_sync, ownership, peers};
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::cluster::core_ports::CorePorts;
use crate::cluster::node::NodeIndex;
use crate::cluster::settings::ClusterSettings;
use crate::cluster::state::Reset;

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
        if self.state.myself().primary == Some(index) {
            return Err(ForgetRefusal::MyPrimary);
        }
        if self.ownership.awaits_claim_of(&self.state, index) {
            return Err(ForgetRefusal::GrantedTarget);
        }
        if self.state.map().led_by(id).is_some_and(|shard| !shard.slots.is_empty()) {
            return Err(ForgetRefusal::LeadsSet);
        }
        self.peers.ban(&self.state, now, *id);
        peers::remove_node(&mut self.peers_scope(), index);
        Ok(())
    }

    /// CLUSTER REPLICATE. `has_keys`: whether this node has any.
    ///
    /// # Errors
    /// When it is no primary, or this node is one that is used.
    pub fn replicate(&mut self, now: Now, id: &HexId, has_keys: bool) -> Result<(), ReplicateRefusal> {
        let index = peers::find_member(&self.state, id).ok_or(ReplicateRefusal::Unknown)?;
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
        ownership::become_replica_of(self, now, index);
        Ok(())
    }

    /// CLUSTER RESET: forgets all; what a replica had copied goes, too.
    pub fn reset(&mut self, _: Now, reset: Reset) {
        let was_replica = self.state.myself().is_replica();
        ownership::leave_shard_for_reset(&mut self.state, reset);
        for index in self.state.indexes().skip(1).rev() {
            peers::remove_node(&mut self.peers_scope(), index);
        }
        peers::close_all_links(&mut self.peers_scope());
        failover::end_manual_failover(self);
        self.failover.forget_election();
        self.peers.lift_bans();
        self.ownership.reset_ownership(&mut self.state, reset);
        self.in_sync = SyncState::default();
        self.consensus = Consensus::default();
        self.failover.forget_win();
        self.storing.abandon();
        in_sync::renew_copy(self);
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
}

/// Takes over changed settings.
pub(super) fn follow_settings(machine: &mut Machine, settings: &ClusterSettings) {
    machine.outbox.has_news |= machine.state.settings.announced != settings.announced;
    machine.outbox.has_news |= machine.state.settings.wants_sync != settings.wants_sync;
    if machine.state.follow(settings) {
        machine.outbox.changed();
    }
    in_sync::note_fsync_policy(machine);
}

/// Takes note of where this node's cores are reached, and which slots they have.
pub(super) fn note_core_ports(machine: &mut Machine, ports: Option<CorePorts>) {
    let myself = machine.state.myself_mut();
    if myself.core_ports != ports {
        myself.core_ports = ports;
        machine.outbox.is_unpublished = true;
    }
}
