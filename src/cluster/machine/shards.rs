//! Which shard a node is in, and what follows when a shard has a new primary or has lost its last slot.
//!
//! A shard is known by its id. A primary tells it, and its replicas are in the same shard. Only Redis 7.0 tells none, so
//! its shards are inferred from roles and claims.

use super::handover::is_up;
use super::{Machine, Now};
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::cluster::message::Header;
use crate::cluster::node::{ClusterNode, NodeIndex};

/// Two primaries that have served slots under one shard id for so many node timeouts are not in a failover.
const SHARED_TIMEOUTS_MAX: u64 = 2;

impl Machine {
    /// Whether one of the two nodes may have taken over from the other.
    pub(super) fn is_one_shard(&self, one: NodeIndex, other: NodeIndex) -> bool {
        self.state.node(one).shard == self.state.node(other).shard
    }

    /// Puts a node and its replicas into a shard.
    pub(super) fn set_shard(&mut self, index: NodeIndex, shard: HexId) {
        if self.state.node(index).shard == shard {
            return;
        }
        // The replicas of a replica keep their shard until they follow another node: their data still belong to it.
        if self.state.node(index).is_primary() {
            let replicas: Vec<_> = self.state.replicas_of(index).collect();
            replicas.into_iter().for_each(|replica| self.state.node_mut(replica).shard = shard);
        }
        self.state.node_mut(index).shard = shard;
        self.changed();
    }

    /// Notes the shard of a ping's sender, after its role and before its claims. `told` is the id in the ping, and
    /// `former_primary` the node that the sender followed before this ping.
    pub(super) fn note_shard(
        &mut self,
        now: Now,
        sender: NodeIndex,
        former_primary: Option<NodeIndex>,
        header: &Header,
        told: Option<HexId>,
    ) {
        // Each node makes up its own id for a shard of Redis 7.0. The successor's id is then that of the whole shard.
        if let Some((former, told)) = former_primary.zip(told).filter(|_| self.state.node(sender).is_primary()) {
            let node = self.state.node(former);
            if !node.contact.takes_extensions && node.slots().is_some_and(|slots| slots.overlaps(&header.slots)) {
                self.set_shard(former, told);
            }
        }
        let node = self.state.node(sender);
        let shard = match node.primary {
            // A new replica may not have heard its primary's id yet.
            Some(primary) => Some(self.state.node(primary).shard),
            None if told.is_some() || node.contact.takes_extensions || node.is_replica() => told,
            None => self.infer_shard(now, sender, former_primary, header),
        };
        if let Some(shard) = shard {
            self.set_shard(sender, shard);
        }
    }

    /// The new shard of a primary that tells no id. If it claims exactly the slots of a primary that was away, it is
    /// that one's successor. If it was a replica and claims nothing, it has been reset.
    fn infer_shard(
        &mut self,
        now: Now,
        sender: NodeIndex,
        former_primary: Option<NodeIndex>,
        header: &Header,
    ) -> Option<HexId> {
        if self.state.node(sender).slots_count() > 0 {
            return None;
        }
        let Some(slot) = header.slots.iter().next() else {
            return former_primary.map(|_| HexId::random(&mut self.random));
        };
        let owner = self.state.node(self.state.owner(slot)?);
        let was_away = owner.is_unreachable() || owner.is_myself() && self.state.may_be_replaced(now.ms);
        // The slots may have moved instead, and a successor would replace the keys that this shard has imported.
        let has_other_keys = owner.shard == self.state.myself().shard && self.has_imported();
        let has_taken_all = owner.slots() == Some(&*header.slots) && owner.config_epoch < header.config_epoch;
        (was_away && has_taken_all && !has_other_keys).then_some(owner.shard)
    }

    /// A replica's ping has its primary's epoch and slots. If these show a failover that this node has not heard of, the
    /// new primary gets the slots of its shard and those that the sender had. Claims of other slots count only from the
    /// claimant itself.
    pub(super) fn note_failover_of_primary(&mut self, now: Now, sender: NodeIndex, header: &Header) {
        let Some((id, primary)) = header.primary.and_then(|id| Some((id, self.state.find(&id)?))) else { return };
        if header.config_epoch <= self.state.node(primary).config_epoch {
            return;
        }
        let was_in_shard = |owner: NodeIndex| {
            let is_replaced = owner == sender || self.is_one_shard(owner, primary);
            is_replaced && self.state.node(owner).config_epoch < header.config_epoch
        };
        let slots: SlotSet =
            header.slots.iter().filter(|slot| self.state.owner(*slot).is_some_and(was_in_shard)).collect();
        if slots.iter().any(|slot| self.state.owner(slot) != Some(primary)) {
            self.hear_update(now, id, header.config_epoch, &slots);
        }
    }

    /// The last slot of this shard has gone to `owner`: by its claim, by SETSLOT, or by the primary's stream.
    pub(super) fn follow_last_slot(&mut self, now: Now, owner: NodeIndex) {
        // A successor has the keys that this shard has imported. Another shard would replace them.
        let may_leave = self.state.settings.allow_replica_migration && !self.has_imported();
        if self.is_one_shard(NodeIndex::MYSELF, owner) || may_leave {
            self.follow_new_primary(now, owner);
        } else if self.state.myself().is_primary() {
            let node = self.state.node(owner);
            tracing::info!(
                "My last slot was migrated to node {} ({}). I am now an empty primary.",
                node.id,
                node.log_name()
            );
        }
    }

    /// A primary has told its shard and its claims. It takes the place of the primaries without slots that it has
    /// replaced: as this node's primary, and as the other end of open slots.
    pub(super) fn follow_successor(&mut self, now: Now, successor: NodeIndex) {
        let partners = self.state.migrating_to.values().chain(self.state.importing_from.values());
        // A failed partner without slots may have the later epoch. The primary that still runs has the shard's keys.
        let is_outlived = |partner: NodeIndex| {
            let (node, is_sibling) = (self.state.node(partner), self.is_one_shard(partner, successor));
            let survivor = self.state.node(successor);
            node.has_failed() && node.slots_count() == 0 && is_sibling && survivor.is_primary() && is_up(survivor)
        };
        let is_replaced = |partner: &NodeIndex| self.has_replaced(successor, *partner) || is_outlived(*partner);
        if let Some(replaced) = partners.copied().find(is_replaced) {
            self.state.replace_partner(replaced, successor);
            self.changed();
        }
        let leader = self.state.leader_of(NodeIndex::MYSELF).filter(|_| self.state.shard_set().is_none());
        if leader.is_some_and(|leader| self.has_replaced(successor, leader)) {
            self.follow_new_primary(now, successor);
        }
    }

    /// Whether `other` is a primary without slots whose place `successor` has taken.
    pub(super) fn has_replaced(&self, successor: NodeIndex, other: NodeIndex) -> bool {
        let (new, old) = (self.state.node(successor), self.state.node(other));
        let is_ahead = old.slots_count() == 0 && (new.slots_count() > 0 || new.config_epoch > old.config_epoch);
        // A replica of Redis 7.2 keeps its shard id in a soft reset. So the id alone must not cost a working primary its
        // replicas or its imported keys.
        let is_certain = new.contact.leads_since_ms > old.contact.leads_since_ms
            || old.has_failed()
            || old.is_myself() && !self.has_imported();
        new.shard == old.shard && new.is_primary() && old.is_primary() && is_ahead && is_certain
    }

    pub(super) fn follow_new_primary(&mut self, now: Now, primary: NodeIndex) {
        let node = self.state.node(primary);
        tracing::info!(
            "Configuration change detected. Reconfiguring myself as a replica of {} ({})",
            node.id,
            node.log_name()
        );
        self.become_replica_of(now, primary);
    }

    /// Periodic work: a primary that keeps slots beside another primary of its shard begins a new shard. That happens if
    /// a replica takes over before it has heard of a slot that has just come.
    pub(super) fn leave_shared_shard(&mut self, now: Now) {
        let myself = self.state.myself();
        let is_rival = |node: &ClusterNode| {
            let keeps_id = node.config_epoch > myself.config_epoch || !node.contact.is_kin;
            node.shard == myself.shard && node.slots_count() > 0 && is_up(node) && keeps_id
        };
        let is_settled = !self.may_have_lost_slots() && !self.may_lack_keys(now) && self.state.own_set().is_none();
        if myself.slots_count() == 0 || !is_settled || !self.state.nodes().iter().skip(1).any(is_rival) {
            self.shares_shard_since_ms = None;
            return;
        }
        let since_ms = *self.shares_shard_since_ms.get_or_insert(now.ms);
        if now.ms - since_ms > self.timeout_ms() * SHARED_TIMEOUTS_MAX {
            let shard = HexId::random(&mut self.random);
            tracing::info!("Another primary serves slots under this node's shard id. The new id is {shard}");
            self.set_shard(NodeIndex::MYSELF, shard);
            self.has_news = true;
        }
    }
}
