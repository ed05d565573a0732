//! Which writes wait for a snapshot: none while there is room.
//!
//! A write to a large value copies the parts that it changes, and any other write encodes its key's old value
//! (`keyspace::snapshot`). Both take memory until the disk or the replica has it. When that is short (`memory::snapshot_room`),
//! the write waits instead, and the snapshot takes its value next. So does a write that would copy too much at once.
//!
//! Waiting is never needed for correctness.

use super::call::Caller;
use super::core::Core;
use super::keys;
use super::memory::{SnapshotRoom, SnapshotShortage};
use super::spec::{CommandSpec, Flags, Group, Trait};
use crate::base::number::parse_i64;
use crate::keyspace::{Key, Keyspace};
use crate::resp::Args;

/// Whether writes of this caller may have to wait.
#[inline]
pub fn may_wait(core: &Core, caller: &Caller) -> bool {
    let is_in_snapshot = core.keyspace.is_in_snapshot()
        || core.key_users.is_borrowing() && core.keyspace.borrowed().any(Keyspace::is_in_snapshot);
    is_in_snapshot && !caller.must_not_wait && !core.running.is_at_barrier()
}

/// The keys that a request would change, and for which the snapshot lacks room.
pub fn awaited_keys<'a>(core: &Core, db: u16, spec: &CommandSpec, args: Args<'a>) -> Vec<Key<'a>> {
    if !spec.run.is_for_owner() || !spec.flags.has(Flags::WRITE) && !spec.runs_script() {
        return Vec::new();
    }
    let is_changed = |index: &usize| {
        let access = keys::access_at(spec, &args, *index);
        // The snapshot takes over a value that is removed. XREADGROUP changes what its row says it reads.
        access.key_use().writes && !access.only_removes() || spec.group == Group::Stream
    };
    // A request with wrong keys fails by itself.
    let changed = keys::indexes(spec, &args).into_iter().flatten().filter(is_changed);
    let keys = changed.filter_map(|index| args.get(index)).map(Key::new);
    let (db, shortage) = (usize::from(db), SnapshotRoom::shortage(&core.memory, &core.view));
    let has_room = |key: Key<'_>| {
        let copied_bytes = core.keyspace.scattered_copy_bytes(db, key, changed_elements_count(spec, &args));
        SnapshotRoom::has_room_for(&core.memory, &core.view, copied_bytes)
    };
    let waits = |key: &Key<'_>| match shortage {
        // A new key waits as well, because it may evict an old one.
        Some(SnapshotShortage::Buffers) => core.keyspace.is_slot_in_snapshot(key.slot),
        Some(SnapshotShortage::Copies) => core.keyspace.is_large_in_snapshot(db, *key),
        None => core.keyspace.is_large_in_snapshot(db, *key) && !has_room(*key),
    };
    keys.filter(waits).collect()
}

/// The most elements of one collection that a request can change.
fn changed_elements_count(spec: &CommandSpec, args: &Args<'_>) -> u64 {
    if spec.runs_script() || spec.has(Trait::RemovesRange) {
        return u64::MAX;
    }
    let last = args.get(args.len() - 1).filter(|_| spec.has(Trait::PopsCount));
    last.and_then(parse_i64).map_or(args.len() as u64, i64::unsigned_abs)
}
