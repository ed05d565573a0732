//! Which writes should wait for a snapshot.
//!
//! A snapshot must take a value before it changes. Many writes to a large value would copy all its parts. So the write
//! waits, and the snapshot takes the value in slices while the core serves other clients (`keyspace::snapshot`).
//!
//! Waiting is never needed for correctness. A write that is not seen here, or must not wait, copies the parts that it
//! changes (`base::sharing`).

use super::call::Caller;
use super::core::Core;
use super::keys;
use super::spec::{CommandSpec, Flags, Group};
use crate::keyspace::{Key, Keyspace};
use crate::resp::Args;

/// Whether writes of this caller may have to wait.
#[inline]
pub fn may_wait(core: &Core, caller: &Caller) -> bool {
    let is_in_snapshot = core.keyspace.is_in_snapshot()
        || core.key_users.is_borrowing() && core.keyspace.borrowed().any(Keyspace::is_in_snapshot);
    is_in_snapshot && !caller.must_not_wait && !core.running.is_at_barrier()
}

/// The keys that a request would change, and whose large values a snapshot has still to take.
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
    keys.filter(|key| core.keyspace.is_large_in_snapshot(usize::from(db), *key)).collect()
}
