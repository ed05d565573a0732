//! Whether a snapshot or a slot move may keep more of the old values that writes leave to it.
//!
//! Like all growing work (`line`), it may take half of the room that reservations leave. It has no ticket, because it returns its
//! memory by itself: the write waits, and the snapshot takes that write's keys next.

use super::ledger::Posted;
use super::measure::size;
use super::state::CoreMemory;
use crate::base::clock::monotonic_us;
use crate::base::consumers::Consumer;
use crate::engine::view::NodeView;

/// Without any room, writes may still add so much. That is enough for the ends of some queues.
const LEAST_BYTES: usize = 4 << 20;
/// A byte of a primary's stream can replace a value of about so many bytes, if that value was compressed.
const STREAM_EXPANSION: usize = 128;
const STREAM_BYTES_MIN: usize = 64 << 10;

/// What a snapshot has too much of. The later variant holds more writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SnapshotShortage {
    /// The node has grown by more than the room that is left. Large values must not be copied any further.
    Copies,
    /// The encoded or removed keys that wait for the disk or a replica alone take more than that.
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
        memory.work.snapshot = SnapshotRoom { node_bytes: memory.node_bytes(), walks_bytes };
    }

    /// Whether the snapshot would not be short after a write has copied so many bytes at once.
    pub fn has_room_for(memory: &CoreMemory, view: &NodeView, copied_bytes: u64) -> bool {
        if let Some(room_bytes) = view.debug.snapshot_room_bytes {
            return copied_bytes <= room_bytes;
        }
        let SnapshotRoom { node_bytes, walks_bytes } = memory.work.snapshot;
        let copied_bytes = copied_bytes as usize;
        let grown_bytes = || memory.node_bytes().saturating_sub(node_bytes + walks_bytes) + copied_bytes;
        copied_bytes <= LEAST_BYTES
            || !memory.work.is_on()
            || grown_bytes() <= unreserved_bytes(memory).saturating_sub(copied_bytes)
    }

    /// Whether the page cache has room for a file that is as large as the node's memory.
    pub fn could_cache_file(memory: &CoreMemory, view: &NodeView) -> bool {
        view.debug.snapshot_room_bytes.unwrap_or_else(|| unreserved_bytes(memory) as u64) >= memory.node_bytes() as u64
    }

    /// Whether a slot move lacks room for so many more bytes. Its earlier buffers may still be resident, whether or not the last
    /// reading has seen them, so this measures again when the answer is close.
    pub fn is_exceeded_by(memory: &CoreMemory, view: &NodeView, bytes: u64) -> bool {
        /// A payload is there so many times while it is made and sent.
        const COPIES_COUNT: u64 = 3;
        let lacks =
            |bytes: u64| bytes > view.debug.snapshot_room_bytes.unwrap_or_else(|| unreserved_bytes(memory) as u64);
        if bytes <= LEAST_BYTES as u64 || !memory.work.is_on() || !lacks(bytes.saturating_mul(COPIES_COUNT)) {
            return false;
        }
        memory.measure_if_due(monotonic_us() / 1000, true);
        if lacks(bytes) {
            memory.measure_anew();
        }
        lacks(bytes)
    }

    /// How many bytes of a primary's stream the cores may have to apply at one time. It is 0 while the snapshot must first save
    /// what earlier writes have left to it. Only valid during a snapshot.
    pub fn stream_bytes_max(memory: &CoreMemory, view: &NodeView) -> u64 {
        match SnapshotRoom::shortage(memory, view) {
            Some(SnapshotShortage::Buffers) => 0,
            // Without copies it is the data that have grown, and no wait would change that.
            Some(SnapshotShortage::Copies) if SnapshotRoom::has_copies(memory) => 0,
            _ if !memory.work.is_on() => u64::MAX,
            _ => (unreserved_bytes(memory) / STREAM_EXPANSION).max(STREAM_BYTES_MIN) as u64,
        }
    }

    /// Whether any core keeps old values for a snapshot.
    pub fn has_copies(memory: &CoreMemory) -> bool {
        memory.ledger.held_by(Consumer::SnapshotCopies) > 0
    }

    /// `None` if writes need not wait. Only valid during a snapshot.
    pub fn shortage(memory: &CoreMemory, view: &NodeView) -> Option<SnapshotShortage> {
        if view.debug.snapshot_room_bytes == Some(0) {
            return Some(SnapshotShortage::Copies);
        }
        let SnapshotRoom { node_bytes, walks_bytes } = memory.work.snapshot;
        let buffers_bytes = size(memory.ledger.held_by(Consumer::SnapshotBuffers)).saturating_sub(walks_bytes);
        let grown_bytes = memory.node_bytes().saturating_sub(node_bytes + walks_bytes);
        if buffers_bytes.max(grown_bytes) <= LEAST_BYTES || !memory.work.is_on() {
            return None;
        }
        let room_bytes = unreserved_bytes(memory).max(LEAST_BYTES);
        // Removed keys cost nothing until new ones have come in their place.
        let removed_bytes = (memory.ledger.posted(Posted::SnapshotHeldBytes) as usize).min(grown_bytes);
        match buffers_bytes.max(removed_bytes) > room_bytes {
            true => Some(SnapshotShortage::Buffers),
            false => (grown_bytes > room_bytes).then_some(SnapshotShortage::Copies),
        }
    }
}

fn unreserved_bytes(memory: &CoreMemory) -> usize {
    memory.room_bytes().saturating_sub(memory.ledger.reserved().get() as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::engine::memory::Figure;
    use crate::engine::memory_limit::follow_system;

    #[test]
    fn a_snapshot_is_short_only_when_it_has_taken_half_of_the_room() {
        use SnapshotShortage::{Buffers, Copies};
        // The container has room for about 100 MiB. The sizes are in MiB.
        let cases = [
            ((Consumer::Scripts, 45), 0, None),
            ((Consumer::Scripts, 55), 0, Some(Copies)),
            ((Consumer::Scripts, 55), 55, Some(Buffers)),
            ((Consumer::Scripts, 10), 500, None),
            ((Consumer::SnapshotBuffers, 45), 0, None),
            ((Consumer::SnapshotBuffers, 55), 0, Some(Buffers)),
        ];
        for ((consumer, grown_mib), removed_mib, expected) in cases {
            let config = Config::default();
            let users = config.users(|_| Ok(())).unwrap();
            let mut core = crate::runtime::detached_core(config, users);
            core.memory.ledger().set_figure(Figure::SystemBytes, (108 << 20) + core.memory.node_bytes() as u64);
            follow_system(&mut core);
            SnapshotRoom::begin(&mut core.memory, 0);
            let has_room = |mib: u64| SnapshotRoom::has_room_for(&core.memory, &core.view, mib << 20);
            assert_eq!([45, 55].map(has_room), [true, false]);
            core.memory.hold(consumer, grown_mib << 20);
            core.memory.ledger().post(Posted::SnapshotHeldBytes, removed_mib << 20);
            assert_eq!(SnapshotRoom::shortage(&core.memory, &core.view), expected, "{consumer:?} {grown_mib}");
        }
    }
}
