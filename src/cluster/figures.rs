//! The cluster in numbers, as one node sees it: for CLUSTER INFO and for metrics.

use super::machine::BusStats;
use super::node::{ClusterNode, Epoch, NodeFlags};
use super::state::{ClusterState, Health};
use crate::base::hex::HexId;

/// The assigned slots, by the state of the node that serves them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotCounts {
    pub ok: usize,
    pub pfail: usize,
    pub fail: usize,
}

impl SlotCounts {
    pub fn of(state: &ClusterState) -> SlotCounts {
        let mut counts = [0; 3];
        state.nodes().iter().for_each(|node| counts[NodeState::of(node) as usize] += node.slots_count());
        let [ok, pfail, fail] = counts;
        SlotCounts { ok, pfail, fail }
    }

    pub fn assigned(&self) -> usize {
        self.ok + self.pfail + self.fail
    }
}

/// Whether a node answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    Ok,
    /// It does not answer this node.
    Pfail,
    /// It does not answer a majority.
    Fail,
}

impl NodeState {
    pub(super) fn of(node: &ClusterNode) -> NodeState {
        match (node.has_failed(), node.flags().has(NodeFlags::PFAIL)) {
            (true, _) => NodeState::Fail,
            (false, true) => NodeState::Pfail,
            (false, false) => NodeState::Ok,
        }
    }
}

/// A copy of the figures, which another thread can read.
#[derive(Clone, Debug)]
pub struct ClusterFigures {
    pub id: HexId,
    pub shard: HexId,
    /// `cluster_state:ok`.
    pub is_ok: bool,
    pub slots: SlotCounts,
    /// Slots that this node serves.
    pub own_slots: usize,
    /// Known nodes by [`NodeState`], without those in a handshake.
    pub primaries: [usize; 3],
    pub replicas: [usize; 3],
    /// Primaries that serve slots.
    pub size: usize,
    pub current_epoch: Epoch,
    pub config_epoch: Epoch,
    /// Slots that move key by key, away from this node and to it.
    pub migrating_slots: usize,
    pub importing_slots: usize,
    pub bus: BusStats,
}

impl ClusterFigures {
    pub fn of(state: &ClusterState, bus: BusStats) -> ClusterFigures {
        let (mut primaries, mut replicas) = ([0; 3], [0; 3]);
        for node in state.nodes().iter().filter(|node| !node.is_in_handshake()) {
            let counts = if node.is_replica() { &mut replicas } else { &mut primaries };
            counts[NodeState::of(node) as usize] += 1;
        }
        let myself = state.myself();
        ClusterFigures {
            id: myself.id,
            shard: myself.shard,
            is_ok: state.health() == Health::Ok,
            slots: SlotCounts::of(state),
            own_slots: myself.slots_count(),
            primaries,
            replicas,
            size: state.size(),
            current_epoch: state.current_epoch(),
            config_epoch: state.shown_epoch(myself),
            migrating_slots: state.migrating_to.len(),
            importing_slots: state.importing_from.len(),
            bus,
        }
    }
}
