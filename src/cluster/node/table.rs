//! The known nodes and the owner of each slot. Only this file changes the role, the config epoch or the slots of a known node.
//!
//! - A slot has at most one owner, and each node's set of slots agrees with the table of owners.
//! - No node is both a primary and a replica, and this node is one of the two.
//! - Only a replica has a primary. That is another known node.
//! - This node's config epoch never falls, and is never above its current epoch.
//!
//! The assertions stay on in a release, and are for mistakes of the callers. Roles from packets and files are made
//! consistent here, whatever their flags say.

use std::ops::Deref;

use super::{ClusterNode, Epoch, NodeFlags, NodeIndex};
use crate::base::hash::HashMap;
use crate::base::hex::HexId;
use crate::base::slot::{SLOTS_COUNT, Slot};
use crate::cluster::epochs::Epochs;

/// Most nodes that a cluster can have. One number is reserved for slots without an owner.
pub const NODES_MAX: usize = UNASSIGNED as usize;
const UNASSIGNED: u16 = u16::MAX;

/// A line of nodes.conf, without its slots.
pub(in crate::cluster) struct StoredNode {
    pub node: ClusterNode,
    pub primary: Option<NodeIndex>,
    pub config_epoch: Epoch,
}

/// All known nodes. This node is the first.
#[derive(Clone)]
pub(in crate::cluster) struct NodeTable {
    nodes: Vec<ClusterNode>,
    by_id: HashMap<HexId, NodeIndex>,
    /// The index of each slot's owner.
    owners: Box<[u16; SLOTS_COUNT]>,
    owner_changes_count: u64,
}

impl Deref for NodeTable {
    type Target = [ClusterNode];

    fn deref(&self) -> &[ClusterNode] {
        &self.nodes
    }
}

impl NodeTable {
    /// A table without owners. This node must be the first.
    pub fn new(lines: Vec<StoredNode>) -> NodeTable {
        assert!(lines.first().is_some_and(|line| line.node.is_myself()), "this node comes first");
        assert!(lines.len() <= NODES_MAX, "nodes are counted in 16 bits");
        let primaries: Vec<Option<NodeIndex>> = lines.iter().map(|line| line.primary).collect();
        let mut table = NodeTable {
            by_id: lines.iter().zip(0..).map(|(line, index)| (line.node.id, NodeIndex(index))).collect(),
            nodes: lines.into_iter().map(|line| ClusterNode { config_epoch: line.config_epoch, ..line.node }).collect(),
            owners: Box::new([UNASSIGNED; SLOTS_COUNT]),
            owner_changes_count: 0,
        };
        for (primary, index) in primaries.into_iter().zip(0..) {
            if primary.is_some() && !table[usize::from(index)].is_primary() {
                table.make_replica(NodeIndex(index), primary);
                // A replica's line shows its primary's epoch, which is not its own.
                table.node_mut(NodeIndex(index)).config_epoch = Epoch(0);
            }
        }
        if !table[0].is_replica() {
            table.make_primary(NodeIndex::MYSELF);
        }
        table
    }

    // ---- members ---------------------------------------------------------------------------------------------------

    pub fn find(&self, id: &HexId) -> Option<NodeIndex> {
        self.by_id.get(id).copied()
    }

    pub fn node_mut(&mut self, index: NodeIndex) -> &mut ClusterNode {
        &mut self.nodes[usize::from(index.0)]
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut ClusterNode> {
        self.nodes.iter_mut()
    }

    /// Adds a new node. Returns `None` if there is no room.
    pub fn add(&mut self, node: ClusterNode) -> Option<NodeIndex> {
        assert!(!self.by_id.contains_key(&node.id), "a node is known once");
        assert!(!node.is_myself() && node.primary.is_none() && node.slots.is_none(), "the node is new");
        if self.nodes.len() == NODES_MAX {
            return None;
        }
        let index = NodeIndex(self.nodes.len() as u16);
        self.by_id.insert(node.id, index);
        self.nodes.push(node);
        Some(index)
    }

    /// Gives a node in handshake its real id, and the role that these flags of its packet name.
    pub fn identify(&mut self, index: NodeIndex, id: HexId, flags: NodeFlags) {
        assert!(index != NodeIndex::MYSELF && !self.by_id.contains_key(&id), "a node is known once");
        let node = self.node_mut(index);
        node.flags = node.flags.without(NodeFlags::ROLES).and(flags.role());
        node.primary = None;
        let before = std::mem::replace(&mut node.id, id);
        self.by_id.remove(&before);
        self.by_id.insert(id, index);
    }

    /// Removes a node that has no slots. Its replicas lose their primary, and the last node gets its index.
    pub fn remove(&mut self, index: NodeIndex) -> ClusterNode {
        assert!(index != NodeIndex::MYSELF, "a node does not forget itself");
        let removed = self.nodes.swap_remove(usize::from(index.0));
        let last = NodeIndex(self.nodes.len() as u16);
        self.by_id.remove(&removed.id);
        if index != last {
            self.by_id.insert(self.nodes[usize::from(index.0)].id, index);
        }
        for node in &mut self.nodes {
            node.primary = node.primary.and_then(|primary| primary.after_removal(index, last));
        }
        assert!(removed.slots.is_none(), "an owner is a known node");
        for owner in self.owners.iter_mut().filter(|owner| **owner == last.0) {
            *owner = index.0;
            self.owner_changes_count += 1;
        }
        removed
    }

    /// Forgets all slots and all other nodes, and makes this node a primary. With a `new_id` its config epoch is 0 again.
    pub fn reset(&mut self, new_id: Option<HexId>) {
        self.nodes.truncate(1);
        self.owners.fill(UNASSIGNED);
        self.owner_changes_count += 1;
        self.make_primary(NodeIndex::MYSELF);
        let myself = &mut self.nodes[0];
        myself.slots = None;
        myself.slots_count = 0;
        if let Some(id) = new_id {
            myself.id = id;
            myself.config_epoch = Epoch(0);
        }
        self.by_id = [(myself.id, NodeIndex::MYSELF)].into_iter().collect();
    }

    // ---- roles -----------------------------------------------------------------------------------------------------

    pub fn make_primary(&mut self, index: NodeIndex) {
        let node = self.node_mut(index);
        node.flags = node.flags.without(NodeFlags::REPLICA).and(NodeFlags::PRIMARY);
        node.primary = None;
    }

    /// `primary` is `None` while it is not known. A primary must have given up its slots.
    pub fn make_replica(&mut self, index: NodeIndex, primary: Option<NodeIndex>) {
        assert!(primary != Some(index), "no node follows itself");
        assert!(primary.is_none_or(|primary| usize::from(primary.0) < self.len()), "a primary is a known node");
        let node = self.node_mut(index);
        assert!(!node.is_primary() || node.slots.is_none(), "a primary steps down without slots");
        node.flags = node.flags.without(NodeFlags::PRIMARY).and(NodeFlags::REPLICA);
        node.primary = primary;
    }

    // ---- config epochs ---------------------------------------------------------------------------------------------

    /// Notes the config epoch of another node.
    pub fn note_config_epoch(&mut self, index: NodeIndex, epoch: Epoch) {
        assert!(index != NodeIndex::MYSELF, "no other node decides on this node's epoch");
        self.node_mut(index).config_epoch = epoch;
    }

    /// Gives this node a config epoch, unless it has a later one.
    pub fn raise_own_epoch(&mut self, epoch: Epoch, epochs: Epochs) {
        let myself = &mut self.nodes[0];
        myself.config_epoch = myself.config_epoch.max(epoch);
        assert!(myself.config_epoch <= epochs.current(), "a config epoch is not above the current one");
    }

    // ---- owners ----------------------------------------------------------------------------------------------------

    pub fn owner(&self, slot: Slot) -> Option<NodeIndex> {
        let owner = self.owners[slot.index()];
        (owner != UNASSIGNED).then_some(NodeIndex(owner))
    }

    /// The index of each slot's owner, or `u16::MAX`.
    pub fn owners(&self) -> &[u16; SLOTS_COUNT] {
        &self.owners
    }

    /// Returns true if the slot had another owner.
    pub fn replace_owner(&mut self, slot: Slot, owner: Option<NodeIndex>) -> bool {
        let before = self.owner(slot);
        if before == owner {
            return false;
        }
        if let Some(before) = before {
            let node = self.node_mut(before);
            let had_slot = node.slots.as_mut().is_some_and(|slots| slots.remove(slot));
            assert!(had_slot, "an owner has its slot");
            node.slots_count -= 1;
            node.slots.take_if(|_| node.slots_count == 0);
        }
        if let Some(owner) = owner {
            let node = self.node_mut(owner);
            let is_new = node.slots.get_or_insert_default().insert(slot);
            assert!(is_new, "a slot has at most one owner");
            node.slots_count += 1;
        }
        self.owners[slot.index()] = owner.map_or(UNASSIGNED, |index| index.0);
        self.owner_changes_count += 1;
        true
    }

    /// Grows with each change of an owner.
    pub fn owner_changes_count(&self) -> u64 {
        self.owner_changes_count
    }

    /// Whether each slot is in the set of its owner, and in no other. This looks at all slots.
    pub fn has_one_owner_per_slot(&self) -> bool {
        let is_consistent = |(node, index): (&ClusterNode, u16)| match node.slots() {
            Some(slots) => {
                slots.count() == node.slots_count && slots.iter().all(|slot| self.owners[slot.index()] == index)
            }
            None => node.slots_count == 0,
        };
        let assigned_count = self.owners.iter().filter(|owner| **owner != UNASSIGNED).count();
        self.iter().zip(0..).all(is_consistent)
            && self.iter().map(ClusterNode::slots_count).sum::<usize>() == assigned_count
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;

    const OTHER: NodeIndex = NodeIndex(1);

    /// This node with these flags and this primary, and one other primary.
    fn table(flags: NodeFlags, primary: Option<NodeIndex>) -> NodeTable {
        let mut random = Random::new(1);
        let mut line = |flags, primary| {
            let id = HexId::random(&mut random);
            StoredNode { node: ClusterNode::new(id, id, flags), primary, config_epoch: Epoch(0) }
        };
        NodeTable::new(vec![line(flags.and(NodeFlags::MYSELF), primary), line(NodeFlags::PRIMARY, None)])
    }

    #[test]
    fn any_line_gives_this_node_one_role() {
        for flags in [NodeFlags::NONE, NodeFlags::PRIMARY, NodeFlags::REPLICA, NodeFlags::ROLES] {
            for primary in [None, Some(OTHER)] {
                let myself = &table(flags, primary)[0];
                assert!(myself.is_primary() != myself.is_replica(), "{flags} {primary:?}");
                assert!(myself.is_replica() || myself.primary().is_none(), "{flags} {primary:?}");
            }
        }
    }

    #[test]
    fn a_second_owner_is_found_although_the_counts_are_right() {
        let mut table = table(NodeFlags::PRIMARY, None);
        table.replace_owner(Slot::new(1), Some(NodeIndex::MYSELF));
        table.replace_owner(Slot::new(2), Some(OTHER));
        assert!(table.has_one_owner_per_slot());
        table.nodes[1].slots = table.nodes[0].slots.clone();
        assert!(!table.has_one_owner_per_slot());
    }

    #[test]
    #[should_panic = "steps down without slots"]
    fn an_owner_cannot_become_a_replica() {
        let mut table = table(NodeFlags::PRIMARY, None);
        table.replace_owner(Slot::new(1), Some(NodeIndex::MYSELF));
        table.make_replica(NodeIndex::MYSELF, Some(OTHER));
    }
}
