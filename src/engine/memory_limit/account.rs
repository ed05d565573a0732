//! What counts against `maxmemory`: the data (`base::account`), and a fixed amount for the node itself.
//!
//! Removed keys and documents that a snapshot or a search index still has are no data any more. The keyspace says how much
//! of that it *retains*.

use super::state::CoreMemory;
use crate::base::account;
use crate::engine::core::Core;
use crate::engine::loans;
use crate::keyspace::retained_bytes;

/// The most work memory that a new limit sets aside.
const RESERVED_BYTES_MAX: i64 = 1 << 20;
/// A core whose data have grown by this much in one step may have copied a value that a snapshot retains.
const LARGE_STEP_BYTES: i64 = 64 << 10;

/// One core's part of what counts, with what its keyspace retains.
#[inline]
pub(super) fn own_bytes(memory: &CoreMemory) -> i64 {
    account::data_bytes() + memory.fixed_bytes()
}

/// The bytes of the whole node that count against `maxmemory`.
#[inline]
pub fn counted_bytes(core: &Core) -> i64 {
    let own_bytes = own_bytes(&core.memory);
    if own_bytes - core.memory.judged_bytes.replace(own_bytes) >= LARGE_STEP_BYTES {
        publish(core);
    }
    core.ledger.settle_counted(own_bytes)
}

/// Bytes above the limit; negative below it.
#[inline]
pub(super) fn excess_bytes(core: &Core) -> i64 {
    counted_bytes(core).saturating_sub_unsigned(core.view.config.maxmemory.bytes)
}

/// Bytes above the limit that nothing but eviction will free.
pub(super) fn bytes_to_evict(core: &Core) -> i64 {
    publish(core);
    // Read first: what another core frees between the two reads must not count as data.
    let waste_bytes = core.ledger.waste_elsewhere();
    excess_bytes(core) - waste_bytes
}

/// Tells all cores of this one's memory: in each turn, and before it evicts.
pub fn publish(core: &Core) {
    let own_bytes = own_bytes(&core.memory);
    for (owner, keyspace) in loans::keyspaces(core) {
        let waste_bytes = keyspace.garbage_bytes().cast_signed();
        core.ledger.enter_removed(owner, retained_bytes(keyspace).cast_signed(), waste_bytes, own_bytes);
    }
    core.ledger.settle(core.allocated_bytes());
    core.ledger.hold(core.keyspace.held_for_snapshot_bytes());
}

/// Sets the present work memory aside, up to 1 MiB, when `maxmemory` changes. So a quiet node keeps a limit that was
/// computed from its `used_memory`. The amount then stays fixed, and later work evicts nothing.
pub fn reserve_for_idle_work(core: &mut Core) {
    let work_bytes = core.ledger.settle(core.allocated_bytes()) - counted_bytes(core) + core.memory.reserved_bytes;
    let bytes_max = if core.view.config.maxmemory.bytes == 0 { 0 } else { RESERVED_BYTES_MAX };
    core.memory.reserved_bytes = work_bytes.clamp(0, bytes_max);
    publish(core);
}
