//! The memory of each core, as INFO and the metrics show it.
//!
//! The allocator counts by thread. During a loan, one thread allocates, frees and moves values of several cores. From then on
//! only the sum of these cores is exact, so it is divided by samples of their keys.

use crate::engine::core::Core;

/// What one core knows about its memory.
#[derive(Clone, Copy, Debug)]
pub struct HeldMemory {
    /// The allocator's count, corrected for the messages and slots that have come and gone.
    counted_bytes: i64,
    /// An estimate above 0, if the core has lent or borrowed keys.
    estimated_bytes: Option<i64>,
}

impl HeldMemory {
    /// `allocated_bytes` is the allocator's count for the core's thread.
    pub fn of(core: &Core, allocated_bytes: i64) -> HeldMemory {
        let memory = &core.memory;
        let estimate = || {
            let log_bytes = core.node.as_ref().map_or(0, |node| node.replication.log.memory_bytes() as u64);
            let keys_bytes = core.keyspace.estimate_bytes() + core.keyspace.garbage_bytes();
            memory.startup_bytes().max(1) + (keys_bytes + core.recording_bytes() + log_bytes).cast_signed()
        };
        HeldMemory {
            counted_bytes: allocated_bytes + memory.transfers.bytes(),
            estimated_bytes: memory.transfers.has_shared_keys().then(estimate),
        }
    }

    /// The bytes of each of a node's cores, at least 0.
    pub fn divide(cores: impl Iterator<Item = HeldMemory> + Clone) -> impl Iterator<Item = i64> {
        let counted_bytes: i64 =
            cores.clone().filter_map(|core| core.estimated_bytes.and(Some(core.counted_bytes))).sum();
        let estimated_bytes: i64 = cores.clone().filter_map(|core| core.estimated_bytes).sum();
        let scale = move |bytes: i64| (bytes as f64 * counted_bytes as f64 / estimated_bytes as f64) as i64;
        cores.map(move |core| core.estimated_bytes.map_or(core.counted_bytes, scale).max(0))
    }
}
