//! Which slots have left this node's shard or have come to it, and which slots a new primary must check.
//!
//! A primary deletes the keys of a slot when it loses the slot (`machine::ownership::slots`). A node that begins to lead, after a
//! start or a failover, may have missed that, or the deletion of keys that `MIGRATE` has moved. It deletes a key only
//! if another node is known to have got it:
//!
//! | Slot | Evidence | Otherwise |
//! |---|---|---|
//! | Another shard's | This node saw the slot leave while it was a replica, or the owner has a receipt for it | The slot becomes IMPORTING, for `fix` |
//! | MIGRATING | The target has a receipt for the key | The key stays |
//!
//! [`Ownership`] compares each state of the cluster with the one before. It changes no state and no key.

use std::collections::BTreeMap;

use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::state::ClusterState;

/// The slots of a cluster, as they concern one node.
#[derive(Clone, Debug, Default)]
pub struct SlotRoles {
    /// `None` before the first review.
    shard: Option<HexId>,
    /// This node is a replica of a slotcore node. Other servers do not tell their replicas which slots they import.
    pub follows_slotcore: bool,
    /// The slots of this node's shard.
    pub own: SlotSet,
    /// The slots of other shards.
    others: SlotSet,
    /// The slots that come here key by key.
    pub importing: SlotSet,
    /// The slots that leave key by key.
    pub migrating: SlotSet,
    /// Their targets.
    targets: BTreeMap<Slot, HexId>,
    /// Those among them whose target may be a slotcore node, each with the target's client ports.
    pub target_ports: BTreeMap<Slot, [u16; 2]>,
    /// The slots of other shards that are not on their way here. This node should have no keys of them.
    pub foreign: SlotSet,
}

impl SlotRoles {
    /// `hidden` are the slots that come as a whole.
    pub fn of(state: &ClusterState, hidden: &SlotSet) -> SlotRoles {
        let leader = state.leader_of(NodeIndex::MYSELF).map(|leader| state.node(leader));
        let own = leader.and_then(|leader| leader.slots()).cloned().unwrap_or_default();
        // Word by word, since this runs after every change of the topology.
        let owned = state.nodes().iter().filter_map(ClusterNode::slots);
        let unowned = owned.fold(SlotSet::full(), |rest, slots| rest.without(slots));
        let others = SlotSet::full().without(&unowned).without(&own);
        let mut roles = SlotRoles { shard: Some(state.myself().shard), own, others, ..SlotRoles::default() };
        roles.importing = state.importing_from.keys().copied().collect();
        roles.migrating = state.migrating_to.keys().copied().collect();
        let targets = state.migrating_to.iter().map(|(slot, target)| (*slot, state.node(*target)));
        roles.targets = targets.clone().map(|(slot, node)| (slot, node.id)).collect();
        let targets = targets.filter(|(_, target)| may_be_slotcore(target));
        roles.target_ports = targets.map(|(slot, node)| (slot, [node.address.port, node.address.tls_port])).collect();
        roles.follows_slotcore = leader.is_some_and(|leader| !leader.is_myself() && leader.contact.is_kin);
        roles.foreign = roles.others.without(&roles.importing).without(hidden);
        roles
    }

    /// The target of each slot that leaves key by key, if that may be a slotcore node.
    pub fn slotcore_targets(&self) -> impl Iterator<Item = HexId> {
        self.target_ports.keys().filter_map(|slot| self.targets.get(slot).copied())
    }

    /// The slots that stay in this shard although they were MIGRATING `before`, each with its former target.
    pub fn abandoned_since(&self, before: &SlotRoles) -> Vec<(Slot, HexId)> {
        let targets = before.targets.iter().map(|(slot, target)| (*slot, *target));
        targets.filter(|(slot, target)| self.own.contains(*slot) && self.targets.get(slot) != Some(target)).collect()
    }
}

/// Whether another node is a slotcore node, or has not answered since this one started.
pub fn may_be_slotcore(node: &ClusterNode) -> bool {
    node.contact.is_kin || node.contact.answered_ms == 0
}

/// What a node remembers of its shard's slots.
#[derive(Debug, Default)]
pub struct Ownership {
    roles: SlotRoles,
    /// Slots that have left the shard while this node was a replica, and have not begun to return.
    departed: SlotSet,
}

impl Ownership {
    /// The slots at the last review.
    pub fn roles(&self) -> &SlotRoles {
        &self.roles
    }

    /// Takes over the present slots. Returns those that have come from other shards since the last review.
    pub fn review(&mut self, roles: SlotRoles) -> SlotSet {
        let before = std::mem::replace(&mut self.roles, roles);
        if before.shard != self.roles.shard {
            self.departed.clear();
            return SlotSet::new();
        }
        if before.follows_slotcore {
            self.departed.extend(before.own.without(&self.roles.own).iter());
        }
        self.departed = self.departed.common(&self.roles.foreign);
        self.roles.own.common(&before.others)
    }

    /// Returns the slots whose keys the former primary has deleted, though this node may not have got all deletions.
    pub fn take_departed(&mut self) -> SlotSet {
        std::mem::take(&mut self.departed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(numbers: &[u16]) -> SlotSet {
        numbers.iter().copied().map(Slot::new).collect()
    }

    /// A replica in a cluster with the slots 0 to 3.
    fn roles(own: &[u16], returning: &[u16]) -> SlotRoles {
        let (own, shard) = (slots(own), Some(HexId::ZEROS));
        let others = slots(&[0, 1, 2, 3]).without(&own);
        let foreign = others.without(&slots(returning));
        SlotRoles { shard, follows_slotcore: true, own, others, foreign, ..SlotRoles::default() }
    }

    fn departed(reviews: impl IntoIterator<Item = SlotRoles>) -> SlotSet {
        let mut ownership = Ownership::default();
        reviews.into_iter().for_each(|roles| _ = ownership.review(roles));
        ownership.take_departed()
    }

    #[test]
    fn only_a_slot_that_was_seen_to_leave_and_has_not_begun_to_return_is_departed() {
        assert_eq!(departed([roles(&[0, 1, 2], &[]), roles(&[0], &[])]), slots(&[1, 2]));
        let returning = [roles(&[0, 1, 2], &[]), roles(&[0], &[]), roles(&[0], &[1]), roles(&[0], &[])];
        assert_eq!(departed(returning), slots(&[2]));
    }

    #[test]
    fn no_slot_is_departed_behind_another_server_or_in_another_shard() {
        let behind_redis = SlotRoles { follows_slotcore: false, ..roles(&[0, 1], &[]) };
        assert!(departed([behind_redis, roles(&[0], &[])]).is_empty());
        let elsewhere = SlotRoles { shard: HexId::parse(&[b'1'; 40]), ..roles(&[3], &[]) };
        assert!(departed([roles(&[0, 1], &[]), roles(&[0], &[]), elsewhere]).is_empty());
    }

    #[test]
    fn slots_arrive_only_from_other_shards() {
        let mut ownership = Ownership::default();
        assert!(ownership.review(roles(&[0], &[])).is_empty());
        assert_eq!(ownership.review(roles(&[0, 2, 9], &[])), slots(&[2]));
    }
}
