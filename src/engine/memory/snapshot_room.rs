//! Whether a snapshot has room for the old values that writes leave to it. It may take half of the room.

use super::available::size;
use super::state::CoreMemory;
use crate::base::consumers::Consumer;
use crate::engine::view::NodeView;

/// Without any room, writes may still add so much. That is enough for the ends of some queues.
const LEAST_BYTES: usize = 4 << 20;

/// What a snapshot has too much of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotShortage {
    /// The node has grown by more than the room that is left. Large values must not be copied any further.
    Copies,
    /// The encoded keys that wait for the disk or a replica alone take more than that.
    Buffers,
}

/// What one core knows from its last cut, in bytes.
#[derive(Clone, Copy, Default)]
pub struct SnapshotRoom {
    /// All that the node had allocated.
    node_bytes: usize,
    /// What the walks of all cores may leave waiting by themselves.
    walks_bytes: usize,
}

impl SnapshotRoom {
    /// Comes at the cut of a snapshot, whose walks need up to so many bytes without any write.
    pub fn begin(memory: &mut CoreMemory, walks_bytes: usize) {
        memory.work.forecast.snapshot = SnapshotRoom { node_bytes: memory.node_bytes(), walks_bytes };
    }

    /// `None` if writes need not wait. Only valid during a snapshot.
    pub fn shortage(memory: &CoreMemory, view: &NodeView) -> Option<SnapshotShortage> {
        if view.debug.lacks_snapshot_room {
            return Some(SnapshotShortage::Copies);
        }
        let SnapshotRoom { node_bytes, walks_bytes } = memory.work.forecast.snapshot;
        let buffers_bytes = size(memory.ledger.reserved_bytes(Consumer::SnapshotBuffers)).saturating_sub(walks_bytes);
        let grown_bytes = memory.node_bytes().saturating_sub(node_bytes + walks_bytes);
        if buffers_bytes.max(grown_bytes) <= LEAST_BYTES || !memory.work.is_on() {
            return None;
        }
        match memory.room_bytes(view).max(LEAST_BYTES) {
            room_bytes if buffers_bytes > room_bytes => Some(SnapshotShortage::Buffers),
            room_bytes => (grown_bytes > room_bytes).then_some(SnapshotShortage::Copies),
        }
    }
}
