//! Which node is a primary, and which primary each replica follows.

use super::{Machine, Now};
use crate::cluster::message::Header;
use crate::cluster::node::{NodeFlags, NodeIndex};

impl Machine {
    /// Takes over the role that the sender of a ping or pong has.
    pub(super) fn note_role(&mut self, now: Now, sender: NodeIndex, header: &Header) {
        let Some(primary) = header.primary else { return self.note_new_leader(now, sender) };
        self.note_replica(sender);
        if self.state.node(sender).is_primary() {
            self.state.release_slots_of(sender);
            self.set_as_replica(sender);
        }
        let Some(primary) = self.state.find(&primary).filter(|primary| *primary != sender) else { return };
        if self.state.node(sender).primary == Some(primary) {
            return;
        }
        if self.is_one_shard(sender, primary) {
            self.state.replace_partner(sender, primary);
        } else {
            // The sender has left its shard, and any keys with it. ASK would send clients in a circle.
            self.state.migrating_to.retain(|_, target| *target != sender);
        }
        self.set_primary_of(sender, primary);
        self.leave_sub_replica(now);
    }

    /// A node is a primary, as it or another node says.
    pub(super) fn note_new_leader(&mut self, now: Now, index: NodeIndex) {
        if self.state.node(index).is_replica() {
            self.state.node_mut(index).contact.leads_since_ms = Some(now.ms);
        }
        self.set_as_primary(index);
    }

    pub(super) fn set_as_primary(&mut self, index: NodeIndex) {
        let node = self.state.node_mut(index);
        node.contact.backed_until_ms = 0;
        if node.is_primary() && node.primary.is_none() {
            return;
        }
        if node.primary.take().is_some() && index != NodeIndex::MYSELF {
            node.flags = node.flags.and(NodeFlags::MIGRATE_TO);
        }
        node.flags = node.flags.without(NodeFlags::REPLICA).and(NodeFlags::PRIMARY);
        self.changed();
    }

    fn set_as_replica(&mut self, index: NodeIndex) {
        let node = self.state.node_mut(index);
        node.flags = node.flags.without(NodeFlags::PRIMARY.and(NodeFlags::MIGRATE_TO)).and(NodeFlags::REPLICA);
        self.changed();
    }

    /// Puts a replica into a primary's shard. Other replicas may migrate to that primary when it has none left.
    fn set_primary_of(&mut self, replica: NodeIndex, primary: NodeIndex) {
        self.state.node_mut(replica).primary = Some(primary);
        let node = self.state.node_mut(primary);
        node.flags = node.flags.and(NodeFlags::MIGRATE_TO);
        let shard = node.shard;
        self.set_shard(replica, shard);
        self.changed();
    }

    /// This node, which has no slots, follows `primary` from now on.
    pub(super) fn become_replica_of(&mut self, now: Now, primary: NodeIndex) {
        // Open slots stay with the shard's data. But only a slotcore primary reports when they are closed.
        if !self.is_one_shard(NodeIndex::MYSELF, primary) || !self.state.node(primary).contact.is_kin {
            self.close_all_slots();
        }
        self.note_new_primary(primary);
        self.has_handed_over = self.has_paused_for(&self.state.node(primary).id);
        if self.state.myself().is_primary() {
            if self.is_one_shard(NodeIndex::MYSELF, primary) {
                self.announce_successor(now, primary);
            }
            self.set_as_replica(NodeIndex::MYSELF);
        }
        self.set_primary_of(NodeIndex::MYSELF, primary);
        self.lost_slots = None;
        self.taken.clear();
        self.end_manual_failover();
        self.forget_election();
        self.has_news = true;
    }

    /// If this node's primary has become a replica itself, this node follows the primary at the top of that chain.
    pub(super) fn leave_sub_replica(&mut self, now: Now) {
        let chain = std::iter::successors(self.state.myself().primary, |index| self.state.node(*index).primary);
        // During a failover, each of two nodes may seem to be the other's replica.
        let mut above = chain.take(self.state.nodes().len()).skip(1);
        let Some(top) = above.find(|index| self.state.node(*index).is_primary()) else { return };
        let node = self.state.node(top);
        tracing::info!(
            "I'm a sub-replica! Reconfiguring myself as a replica of grandmaster {} ({})",
            node.id,
            node.log_name()
        );
        self.become_replica_of(now, top);
    }
}
