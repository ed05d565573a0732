//! Which writes wait for a snapshot: none while there is room.
//!
//! A write to a large value copies the parts that it changes, and any other write encodes its key's old value
//! (`keyspace::snapshot`). Both take memory until the disk or the replica has it. When that is short (`memory::snapshot_room`),
//! the write waits instead, and the snapshot takes its value next. So does a write that would copy too much at once.
//!
//! Waiting is never needed for correctness.

use std::collections::BTreeMap;

use super::call::Caller;
use super::core::Core;
use super::keys;
use super::memory::{SnapshotRoom, SnapshotShortage};
use super::spec::{CommandSpec, Flags, Group, Trait};
use crate::base::number::parse_i64;
use crate::keyspace::{Key, Keyspace};
use crate::resp::Args;

/// Whether writes of this caller may have to wait. Those of a slot import do: the source's next SYNCSLOTS waits behind them, and
/// a failed import drops them.
#[inline]
pub fn may_wait(core: &Core, caller: &Caller) -> bool {
    is_in_snapshot(core) && (!caller.must_not_wait || caller.origin.is_migration())
}

/// Whether this core has keys that a snapshot has still to save, and can wait for it.
#[inline]
pub fn is_in_snapshot(core: &Core) -> bool {
    let is_in_snapshot = core.keyspace.is_in_snapshot()
        || core.key_users.is_borrowing() && core.keyspace.borrowed().any(Keyspace::is_in_snapshot);
    is_in_snapshot && !core.running.is_at_barrier()
}

/// Takes requests that run without a pause between them, with their databases. Returns the keys that they would change, and
/// for which the snapshot lacks room.
pub fn awaited_keys<'a>(
    core: &Core,
    requests: impl IntoIterator<Item = (u16, &'a CommandSpec, Args<'a>)>,
) -> Vec<(usize, Key<'a>)> {
    let (keyspace, shortage) = (&core.keyspace, SnapshotRoom::shortage(&core.memory, &core.view));
    // For each key, how many of its elements may change.
    let mut unsaved = BTreeMap::<(usize, &[u8]), u64>::new();
    for (db, spec, args) in requests {
        let is_unsaved = |key: &Key<'_>| match shortage {
            // A new key waits as well, because it may evict an old one.
            Some(SnapshotShortage::Buffers) => keyspace.is_slot_in_snapshot(key.slot),
            _ => keyspace.is_large_in_snapshot(usize::from(db), *key),
        };
        for key in changed_keys(spec, &args).filter(is_unsaved) {
            let count = unsaved.entry((usize::from(db), key.bytes)).or_default();
            *count = count.saturating_add(changed_elements_count(spec, &args));
        }
    }
    let copies = unsaved.iter().map(|((db, key), count)| keyspace.copied_bytes_max(*db, Key::new(key), *count));
    if shortage.is_none() && SnapshotRoom::has_room_for(&core.memory, &core.view, copies.sum()) {
        return Vec::new();
    }
    unsaved.into_keys().map(|(db, key)| (db, Key::new(key))).collect()
}

/// The keys whose values a request may change.
fn changed_keys<'a>(spec: &CommandSpec, args: &Args<'a>) -> impl Iterator<Item = Key<'a>> {
    let writes = spec.run.is_for_owner()
        && (spec.flags.has(Flags::WRITE) || spec.runs_script() && !spec.flags.has(Flags::READONLY));
    let is_changed = |index: &usize| {
        let access = keys::access_at(spec, args, *index);
        // The snapshot takes over a value that is removed. XREADGROUP changes what its row says it reads.
        access.key_use().writes && !access.only_removes() || spec.group == Group::Stream
    };
    // A request with wrong keys fails by itself.
    let indexes = writes.then(|| keys::indexes(spec, args)).into_iter().flatten().flatten();
    indexes.filter(is_changed).filter_map(|index| args.get(index)).map(Key::new)
}

/// The most elements of one collection that a request can change.
fn changed_elements_count(spec: &CommandSpec, args: &Args<'_>) -> u64 {
    if spec.runs_script() || spec.has(Trait::ChangesAnyElements) {
        return u64::MAX;
    }
    let last = args.get(args.len() - 1).filter(|_| spec.has(Trait::PopsCount));
    last.and_then(parse_i64).map_or(args.len() as u64, i64::unsigned_abs)
}
