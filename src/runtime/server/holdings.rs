//! Tells the pool what the consumers of one core hold, and takes their new allowances (`base::consumers`).
//!
//! Each consumer counts its own bytes, and this reads those counts, so nothing can leak. Search, a snapshot, a load and a running
//! script call `CoreMemory::hold` themselves, because only they know their figures.

use super::CoreServer;
use crate::base::consumers::Consumer;
use crate::engine::memory::LARGE_WORK_BYTES;
use crate::engine::{memory_limit, tracking};

/// Comes at each tick, and after each turn in which the node's memory has changed much.
pub fn renew(CoreServer { core, mesh, limits, merging, .. }: &mut CoreServer) {
    let node = core.node.as_ref();
    // A copy has its own list of parts, so all cores learn that there is one.
    let lists_bytes = if core.keyspace.has_snapshot_copies() { LARGE_WORK_BYTES as u64 } else { 0 };
    let held = [
        (Consumer::LongReads, core.running.long_reads.memory_bytes() as u64),
        (Consumer::TrackedKeys, tracking::memory_bytes(core) as u64),
        (Consumer::Backlog, node.map_or(0, |node| node.replication.log.memory_bytes() as u64)),
        (Consumer::SnapshotCopies, core.keyspace.kept_for_snapshot_bytes() + lists_bytes),
        (Consumer::Indexing, node.map_or(0, |node| node.search.indexes.backlogs_bytes() as u64)),
        (Consumer::SyncBuffer, node.map_or(0, |node| node.replication.replicas.syncs.memory_bytes())),
        (Consumer::WriteLog, core.recording_bytes()),
        (Consumer::Compression, core.keyspace.packing.sample_bytes() as u64),
    ];
    held.into_iter().for_each(|(consumer, bytes)| core.memory.hold(consumer, bytes.cast_signed()));
    core.memory.hold(Consumer::Clients, limits.clients_bytes());
    core.memory.hold(Consumer::WriteQueues, mesh.transit_bytes() + merging.messages.len_bytes() as i64);
    // A script that stands still has entered its own figures.
    if !core.scripting.parked.has_parked_script() {
        core.memory.hold(Consumer::Scripts, core.scripting.figures().machine_bytes.cast_signed());
        core.memory.hold(Consumer::UndoLogs, 0);
    }
    memory_limit::renew_allowances(core);
}
