//! Questions about this node and its shard that the state alone answers, and that many rules ask.

use crate::base::hex::HexId;
use crate::base::member::Member;
use crate::base::slot::SlotSet;
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};
use crate::cluster::state::ClusterState;

impl ClusterState {
    pub(super) fn timeout_ms(&self) -> u64 {
        self.settings.node_timeout_ms
    }

    /// Whether this node is one of those whose majority decides.
    pub(super) fn votes(&self) -> bool {
        self.is_voter(self.myself())
    }

    /// Whether a majority of the voters is connected, so that an election can be won.
    pub fn reaches_majority(&self) -> bool {
        let voters = self.nodes().iter().filter(|node| self.is_voter(node));
        voters.filter(|node| node.is_myself() || is_up(node)).count() >= self.quorum()
    }

    /// Whether so many voters are suspected or have failed that the rest is no majority.
    pub(super) fn is_in_minority(&self) -> bool {
        self.nodes().iter().filter(|node| self.is_voter(node) && !node.is_unreachable()).count() < self.quorum()
    }

    /// Whether one of the two nodes may have taken over from the other.
    pub(super) fn is_one_shard(&self, one: NodeIndex, other: NodeIndex) -> bool {
        self.node(one).shard == self.node(other).shard
    }

    /// The node that this one should copy, if it is a replica.
    pub fn primary_id(&self) -> Option<HexId> {
        self.myself().primary().map(|primary| self.node(primary).id)
    }

    pub(super) fn leader_slots_count(&self) -> usize {
        self.leader_of(NodeIndex::MYSELF).map_or(0, |leader| self.node(leader).slots_count())
    }

    pub fn own_member(&self) -> Member {
        Member { node: self.myself().id, copy: self.sync.copy }
    }

    /// Whether this node is in the set of its shard. `None` if the shard has none.
    pub fn is_in_sync(&self) -> Option<bool> {
        self.shard_set().map(|shard| shard.members.contains(&self.own_member()))
    }

    /// Whether the map says that this node has every acknowledged write, as a member or as a reserve. `None` without a set.
    pub fn has_all_writes(&self) -> Option<bool> {
        self.shard_set().map(|shard| shard.electable().any(|member| *member == self.own_member()))
    }

    /// How many replicas this primary's set has. `None` without a set.
    pub fn in_sync_replicas_count(&self) -> Option<usize> {
        self.own_set().map(|shard| shard.members.len() - 1)
    }

    /// Whether this node is the newest voter of a group that has too many, and that would lose its majority with the next
    /// member. The voter that it replaces has not been removed yet.
    pub fn is_replacement_incomplete(&self) -> bool {
        let (voters, Some(settings)) = (&self.map().group, &self.settings.group) else { return false };
        let up_count =
            self.nodes().iter().filter(|node| self.is_voter(node) && (node.is_myself() || is_up(node))).count();
        let is_newest = voters.last() == Some(&self.myself().id) && self.myself().slots_count() == 0;
        is_newest && voters.len() > settings.size && up_count <= self.quorum()
    }

    /// Whether the map decides on one of these slots.
    pub fn governs_any(&self, slots: &SlotSet) -> bool {
        self.map().with_sets().any(|shard| shard.slots.overlaps(slots))
    }
}

/// Whether another node is connected, and answers.
pub(super) fn is_up(node: &ClusterNode) -> bool {
    node.is_connected && !node.is_unreachable() && !node.is_in_handshake()
}

/// The node with this id, unless it is in handshake: such an id is made up, and is about to go.
pub(super) fn find_member(state: &ClusterState, id: &HexId) -> Option<NodeIndex> {
    state.find(id).filter(|index| !state.node(*index).is_in_handshake())
}

/// Whether a replica is up, and willing to take over.
pub(super) fn may_take_over(replica: &ClusterNode) -> bool {
    is_up(replica) && !replica.flags().has(NodeFlags::NO_FAILOVER) && !replica.contact.lifecycle.is_leaving
}
