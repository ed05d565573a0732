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

use super::{Ownership, claims};
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::machine::Now;
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::storing::Intention;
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
    /// Whether this node has granted slots to other nodes, which may take them at any time.
    pub fn has_grants(&self) -> bool {
        !self.grants.is_empty()
    }

    /// The nodes that answer and have been granted slots, so that they must not be forgotten yet. To forget one that has
    /// died is a way to end the migration.
    pub fn awaited_claimants(&self, state: &ClusterState) -> Vec<HexId> {
        let answers = |id: &HexId| state.find(id).is_some_and(|index| !state.node(index).is_unreachable());
        self.grants.iter().map(|grant| grant.target).filter(answers).collect()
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
pub fn note_grants(scope: &mut Scope<'_, Ownership>, grants: Vec<Grant>) {
    let (before, granted) = (slots_of(&scope.own.grants), slots_of(&grants));
    scope.own.grants = grants;
    if scope.state.own_set().is_some() {
        // The shard map decides who has the slots.
        return;
    }
    let own = scope.state.myself().slots().cloned().unwrap_or_default();
    // Nobody has taken these: they are claimed again.
    let back = before.without(&granted).common(&own).without(&scope.state.uncertain);
    back.iter().for_each(|slot| scope.state.unclaimed.remove(slot));
    scope.outbox.has_news |= !back.is_empty();
    let config_epoch = scope.state.myself().config_epoch();
    scope.state.unclaimed.leave_out(&granted.common(&own), config_epoch);
    scope.outbox.is_unsaved |= before != granted;
}

/// Whether a node knows this one's epoch, as it has said itself. What it claims then, it claims with a later one.
pub fn knows_own_epoch(state: &ClusterState, id: &HexId) -> bool {
    let known = state.find(id).map(|index| state.node(index).contact.current_epoch);
    known >= Some(state.myself().config_epoch())
}

/// Periodic work: finds out whether slots that others may have taken are still this node's. Then it claims them with an epoch beyond any
/// that a node which has failed can have used.
pub fn settle_uncertain(scope: &mut Scope<'_, Ownership>, now: Now) {
    let count = scope.state.uncertain.count();
    if count == 0 {
        scope.own.uncertain_since_ms = None;
        return;
    }
    if scope.own.uncertain_since_ms.is_none() {
        tracing::info!("{count} slots had been granted to other nodes: asking whether these have taken them");
    }
    let since_ms = *scope.own.uncertain_since_ms.get_or_insert(now.ms);
    // Later nobody takes what was granted before.
    let settled_ms = since_ms + CLAIM_WITHIN_MS;
    if now.ms <= settled_ms || scope.state.may_be_replaced(now.ms) || !scope.have_others_answered(now, settled_ms) {
        return;
    }
    if !scope.storing.may_carry_out(Intention::ReclaimUncertain) {
        return;
    }
    tracing::info!("{count} slots that had been granted to other nodes have not been taken");
    let slots = std::mem::take(&mut scope.state.uncertain);
    slots.iter().for_each(|slot| scope.state.unclaimed.remove(slot));
    claims::reclaim_slots(scope);
}
