//! Slots that this node has granted to others (`cluster::migration`), and that these may be about to take.
//!
//! A node has one epoch for all its slots. While slots are granted, this node may take a newer one for another reason, as when slots of
//! others come to it at the same time. It must not claim with that epoch what it has agreed to give away. So from then on it says
//! nothing of these slots (`cluster::unclaimed`), for which everybody takes the target's claim then; and it takes the target's claim itself,
//! whatever its own epoch.
//!
//! Who starts with granted slots in its nodes.conf, or takes over from a primary that had granted some, does not know what has become of
//! them. Nor does a source whose target has failed. It asks the others, who may have heard the target's claim: it repeats its own claim as it
//! was before the grant, which they correct. It takes the slots when a majority has answered and nobody has them.

use super::storing::Intention;
use super::{Machine, Now};
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::message::{Body, Header, Message};
use crate::cluster::migration::CLAIM_WITHIN_MS;
use crate::cluster::node::{Epoch, NodeFlags, NodeIndex};

/// Slots that another node may take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    pub target: HexId,
    pub slots: Box<SlotSet>,
}

fn slots_of(grants: &[Grant]) -> SlotSet {
    grants.iter().flat_map(|grant| grant.slots.iter()).collect()
}

impl Machine {
    /// Says which slots others may be about to take. Until that is over no replica is helped to take over, whose claim might be older or
    /// newer than the other's.
    pub fn note_grants(&mut self, grants: Vec<Grant>) {
        let (before, granted) = (slots_of(&self.grants), slots_of(&grants));
        self.grants = grants;
        if self.grants.is_empty() {
            self.forget_revoked_grants();
        }
        if self.state.own_set().is_some() {
            // The shard map decides who has the slots.
            return;
        }
        let own = self.state.myself().slots().cloned().unwrap_or_default();
        // Nobody has taken these: they are claimed again.
        let back = before.without(&granted).common(&own).without(&self.state.uncertain);
        back.iter().for_each(|slot| self.state.unclaimed.remove(slot));
        self.has_news |= !back.is_empty();
        let config_epoch = self.state.myself().config_epoch;
        self.state.unclaimed.leave_out(&granted.common(&own), config_epoch);
        self.is_unsaved |= before != granted;
    }

    /// Whether another node may have newer keys of this node's slots, so that it must neither give nor take any: it may
    /// have been replaced, or it has started without its data.
    pub fn may_lack_keys(&self, now: Now) -> bool {
        self.state.may_be_replaced(now.ms) || self.has_lost_data()
    }

    /// Whether a node knows this one's epoch, as it has said itself. What it claims then, it claims with a later one.
    pub fn knows_own_epoch(&self, id: &HexId) -> bool {
        let known = self.state.find(id).map(|index| self.state.node(index).contact.current_epoch);
        known >= Some(self.state.myself().config_epoch)
    }

    /// Whether others may have slots of this node that it has not heard of.
    pub(super) fn may_have_lost_slots(&self) -> bool {
        !self.grants.is_empty() || !self.state.uncertain.is_empty()
    }

    /// Whether a node that answers has been granted slots, so that it must not be forgotten yet. To forget one that has
    /// died is a way to end the migration.
    pub(super) fn awaits_claim_of(&self, index: NodeIndex) -> bool {
        let node = self.state.node(index);
        !node.is_unreachable() && self.grants.iter().any(|grant| grant.target == node.id)
    }

    pub(super) fn is_granted(&self, slot: Slot) -> bool {
        self.grants.iter().any(|grant| grant.slots.contains(slot))
    }

    pub(super) fn is_granted_to(&self, slot: Slot, claimant: NodeIndex) -> bool {
        let id = self.state.node(claimant).id;
        self.grants.iter().any(|grant| grant.target == id && grant.slots.contains(slot))
    }

    /// The slots that this node, or the primary that it copies, says it serves.
    pub(super) fn claimed_slots(&self) -> Box<SlotSet> {
        let myself = self.state.myself();
        let leader = myself.primary.map_or(myself, |primary| self.state.node(primary));
        let slots = leader.slots.clone().unwrap_or_default();
        if self.state.unclaimed.is_empty() {
            return slots;
        }
        Box::new(slots.without(&self.state.unclaimed.before(leader.config_epoch)))
    }

    /// This node takes over a slot of its primary. If that had granted it to another node, this one asks before it serves it.
    pub(super) fn inherit(&mut self, slot: Slot) {
        let is_unclaimed = self.state.unclaimed.contains(slot);
        self.give_to(slot, NodeIndex::MYSELF);
        if is_unclaimed {
            self.state.unclaimed.leave_out_one(slot, Epoch(0));
            self.state.uncertain.insert(slot);
        }
    }

    /// Repeats the claim of slots that this node has left out since, with the epoch of then. Whoever knows that another has them answers with an
    /// UPDATE, before its pong.
    pub(super) fn ask_for_granted(&mut self, index: NodeIndex) {
        let myself = self.state.myself();
        let Some(own) = myself.slots().filter(|_| myself.is_primary() && !self.state.unclaimed.is_empty()) else {
            return;
        };
        let left_out = self.state.unclaimed.before(myself.config_epoch).common(own);
        let Some(config_epoch) = left_out.iter().filter_map(|slot| self.state.unclaimed.epoch(slot)).min() else {
            return;
        };
        let header = Header { config_epoch, slots: Box::new(own.clone()), ..self.header() };
        let body = Body::Ping(self.gossip_for(index));
        if let Some(link) = self.state.node(index).contact.link {
            self.send_message(link, &Message { header, body });
        }
    }

    /// Whether those who may know of a claim have answered since then: a majority, and all others that can within a node timeout.
    pub(super) fn have_others_answered(&mut self, now: Now, since_ms: u64) -> bool {
        let mut voters = usize::from(self.state.myself().slots_count() > 0);
        let mut missing = Vec::new();
        for index in self.state.indexes().skip(1) {
            let node = self.state.node(index);
            let is_out_of_reach = node.flags.has_any(NodeFlags::NO_ADDRESS.and(NodeFlags::HANDSHAKE));
            if node.contact.answered_ms >= since_ms {
                voters += usize::from(node.is_primary() && node.slots_count() > 0);
            } else if !node.is_replica() && !node.has_failed() && !is_out_of_reach {
                missing.push(index);
            }
        }
        let is_patient = now.ms < since_ms + self.timeout_ms();
        let waits = is_patient && !missing.is_empty();
        missing.into_iter().for_each(|index| self.ask_since(now, index, since_ms));
        voters >= self.state.quorum() && !waits
    }

    /// Periodic work: finds out whether slots that others may have taken are still this node's. Then it claims them with an epoch beyond any
    /// that a node which has failed can have used.
    pub(super) fn settle_uncertain(&mut self, now: Now) {
        let count = self.state.uncertain.count();
        if count == 0 {
            self.uncertain_since_ms = None;
            return;
        }
        if self.uncertain_since_ms.is_none() {
            tracing::info!("{count} slots had been granted to other nodes: asking whether these have taken them");
        }
        let since_ms = *self.uncertain_since_ms.get_or_insert(now.ms);
        // Later nobody takes what was granted before.
        let settled_ms = since_ms + CLAIM_WITHIN_MS;
        if now.ms <= settled_ms || self.state.may_be_replaced(now.ms) || !self.have_others_answered(now, settled_ms) {
            return;
        }
        if !self.may_carry_out(Intention::ReclaimUncertain) {
            return;
        }
        tracing::info!("{count} slots that had been granted to other nodes have not been taken");
        self.keep_copy();
        let slots = std::mem::take(&mut self.state.uncertain);
        slots.iter().for_each(|slot| self.state.unclaimed.remove(slot));
        self.reclaim_slots();
    }
}
