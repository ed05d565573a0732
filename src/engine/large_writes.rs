//! Which writes wait for a snapshot: none while there is room.
//!
//! A write to a large value copies the parts that it changes, and any other write encodes its key's old value
//! (`keyspace::snapshot`). Both take memory until the disk or the replica has it. When that is short (`memory::snapshot_room`),
//! the write waits instead, and the snapshot takes its value next.
//!
//! Waiting is never needed for correctness.

use super::call::Caller;
use super::core::Core;
use super::keys;
use super::memory::{SnapshotRoom, SnapshotShortage};
use super::spec::{CommandSpec, Flags, Group};
use crate::keyspace::{Key, Keyspace};
use crate::resp::Args;

/// Whether writes of this caller may have to wait.
#[inline]
pub fn may_wait(core: &Core, caller: &Caller) -> bool {
    let is_in_snapshot = core.keyspace.is_in_snapshot()
        || core.key_users.is_borrowing() && core.keyspace.borrowed().any(Keyspace::is_in_snapshot);
    is_in_snapshot
        && !caller.must_not_wait
        && !core.running.is_at_barrier()
        && SnapshotRoom::shortage(&core.memory, &core.view).is_some()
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
    // A new key waits as well, because it may evict an old one.
    let takes_all = SnapshotRoom::shortage(&core.memory, &core.view) == Some(SnapshotShortage::Buffers);
    let waits = |key: &Key<'_>| match takes_all {
        true => core.keyspace.is_slot_in_snapshot(key.slot),
        false => core.keyspace.is_large_in_snapshot(usize::from(db), *key),
    };
    keys.filter(waits).collect()
}
