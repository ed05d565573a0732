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

use super::Ownership;
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::machine::storing::Intention;
use crate::cluster::machine::{Machine, Now, peers, storing};
use crate::cluster::message::{Body, Header, Message};
use crate::cluster::migration::CLAIM_WITHIN_MS;
use crate::cluster::node::{Epoch, NodeIndex};
use crate::cluster::state::ClusterState;

/// Slots that another node may take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    pub target: HexId,
    pub slots: Box<SlotSet>,
}

fn slots_of(grants: &[Grant]) -> SlotSet {
    grants.iter().flat_map(|grant| grant.slots.iter()).collect()
}

impl Ownership {
    /// Whether others may have slots of this node that it has not heard of.
    pub fn may_have_lost_slots(&self, state: &ClusterState) -> bool {
        !self.grants.is_empty() || !state.uncertain.is_empty()
    }

    /// Whether a node that answers has been granted slots, so that it must not be forgotten yet. To forget one that has
    /// died is a way to end the migration.
    pub fn awaits_claim_of(&self, state: &ClusterState, index: NodeIndex) -> bool {
        let node = state.node(index);
        !node.is_unreachable() && self.grants.iter().any(|grant| grant.target == node.id)
    }

    pub(super) fn is_granted(&self, slot: Slot) -> bool {
        self.grants.iter().any(|grant| grant.slots.contains(slot))
    }

    pub(super) fn is_granted_to(&self, state: &ClusterState, slot: Slot, claimant: NodeIndex) -> bool {
        let id = state.node(claimant).id;
        self.grants.iter().any(|grant| grant.target == id && grant.slots.contains(slot))
    }

    /// This node takes over a slot of its primary. If that had granted it to another node, this one asks before it serves it.
    pub(super) fn inherit(&mut self, state: &mut ClusterState, slot: Slot) {
        let is_unclaimed = state.unclaimed.contains(slot);
        self.give_to(state, slot, NodeIndex::MYSELF);
        if is_unclaimed {
            state.unclaimed.leave_out_one(slot, Epoch(0));
            state.uncertain.insert(slot);
        }
    }
}

/// Says which slots others may be about to take. Until that is over no replica is helped to take over, whose claim might be older or
/// newer than the other's.
pub fn note_grants(machine: &mut Machine, grants: Vec<Grant>) {
    let (before, granted) = (slots_of(&machine.ownership.grants), slots_of(&grants));
    machine.ownership.grants = grants;
    if machine.ownership.grants.is_empty() {
        machine.in_sync.forget_revoked_grants();
    }
    if machine.state.own_set().is_some() {
        // The shard map decides who has the slots.
        return;
    }
    let own = machine.state.myself().slots().cloned().unwrap_or_default();
    // Nobody has taken these: they are claimed again.
    let back = before.without(&granted).common(&own).without(&machine.state.uncertain);
    back.iter().for_each(|slot| machine.state.unclaimed.remove(slot));
    machine.outbox.has_news |= !back.is_empty();
    let config_epoch = machine.state.myself().config_epoch;
    machine.state.unclaimed.leave_out(&granted.common(&own), config_epoch);
    machine.outbox.is_unsaved |= before != granted;
}

/// Whether another node may have newer keys of this node's slots, so that it must neither give nor take any: it may
/// have been replaced, or it has started without its data.
pub fn may_lack_keys(machine: &Machine, now: Now) -> bool {
    machine.state.may_be_replaced(now.ms) || machine.failover.has_lost_data(&machine.state)
}

/// Whether a node knows this one's epoch, as it has said itself. What it claims then, it claims with a later one.
pub fn knows_own_epoch(state: &ClusterState, id: &HexId) -> bool {
    let known = state.find(id).map(|index| state.node(index).contact.current_epoch);
    known >= Some(state.myself().config_epoch)
}

/// The slots that this node, or the primary that it copies, says it serves.
pub fn claimed_slots(state: &ClusterState) -> Box<SlotSet> {
    let myself = state.myself();
    let leader = myself.primary.map_or(myself, |primary| state.node(primary));
    let slots = leader.slots.clone().unwrap_or_default();
    if state.unclaimed.is_empty() {
        return slots;
    }
    Box::new(slots.without(&state.unclaimed.before(leader.config_epoch)))
}

/// Repeats the claim of slots that this node has left out since, with the epoch of then. Whoever knows that another has them answers with an
/// UPDATE, before its pong.
pub fn ask_for_granted(machine: &mut Machine, index: NodeIndex) {
    let myself = machine.state.myself();
    let Some(own) = myself.slots().filter(|_| myself.is_primary() && !machine.state.unclaimed.is_empty()) else {
        return;
    };
    let left_out = machine.state.unclaimed.before(myself.config_epoch).common(own);
    let Some(config_epoch) = left_out.iter().filter_map(|slot| machine.state.unclaimed.epoch(slot)).min() else {
        return;
    };
    let header = Header { config_epoch, slots: Box::new(own.clone()), ..peers::header(machine) };
    let body = Body::Ping(peers::gossip_for(machine, index));
    if let Some(link) = machine.state.node(index).contact.link {
        peers::send_message(machine, link, &Message { header, body });
    }
}

/// Periodic work: finds out whether slots that others may have taken are still this node's. Then it claims them with an epoch beyond any
/// that a node which has failed can have used.
pub fn settle_uncertain(machine: &mut Machine, now: Now) {
    let count = machine.state.uncertain.count();
    if count == 0 {
        machine.ownership.uncertain_since_ms = None;
        return;
    }
    if machine.ownership.uncertain_since_ms.is_none() {
        tracing::info!("{count} slots had been granted to other nodes: asking whether these have taken them");
    }
    let since_ms = *machine.ownership.uncertain_since_ms.get_or_insert(now.ms);
    // Later nobody takes what was granted before.
    let settled_ms = since_ms + CLAIM_WITHIN_MS;
    if now.ms <= settled_ms
        || machine.state.may_be_replaced(now.ms)
        || !peers::have_others_answered(machine, now, settled_ms)
    {
        return;
    }
    if !machine.storing.may_carry_out(Intention::ReclaimUncertain) {
        return;
    }
    tracing::info!("{count} slots that had been granted to other nodes have not been taken");
    storing::keep_copy(machine);
    let slots = std::mem::take(&mut machine.state.uncertain);
    slots.iter().for_each(|slot| machine.state.unclaimed.remove(slot));
    machine.reclaim_slots();
}
