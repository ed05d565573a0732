//! Which transactions and huge writes are refused for lack of memory. Small ones never are.
//!
//! The queue of a transaction must fit the limit for work, and all queues together the hard limit. With `maxmemory-work auto`,
//! they may exceed both while the container or machine has room. A queue is freed only when it is complete, so the one that
//! finds no room fails.
//!
//! A huge write is refused before it runs if an estimate of its copies exceeds what the container has left.

use super::account::recorded_copies_count;
use crate::base::core_id::CoreId;
use crate::base::number::parse_i64;
use crate::engine::call::Call;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::keys;
use crate::engine::memory::{LARGE_WORK_BYTES, WorkBudget, size};
use crate::engine::rules::Asked;
use crate::engine::spec::{CommandSpec, Flags, Group};
use crate::keyspace::{Key, stored_bytes};
use crate::resp::{Args, LARGE_BYTES_MIN};

/// A smaller write fits into the margin for the kernel, and is never refused for its copies.
pub const HUGE_WRITE_BYTES: usize = 2 << 20;
/// A request without large arguments needs more than so many to be that huge.
const MANY_ARGUMENTS_COUNT: usize = HUGE_WRITE_BYTES / LARGE_BYTES_MIN;

/// A client's part in the sum of all queues. One request may have any size, and must not take all room from the others.
pub fn queued_bytes(work: &WorkBudget, client: &Client) -> usize {
    let large = client.transaction.as_ref().filter(|own| own.memory_bytes() >= LARGE_WORK_BYTES);
    large.map_or(0, |own| own.memory_bytes() - own.largest_bytes.saturating_sub(work.limit_bytes() / 2))
}

/// Whether a client has a transaction that may not queue this request.
#[inline]
pub fn is_queue_full(core: &Core, client: &Client, args: &Args<'_>) -> bool {
    let work = &core.memory.work;
    // The source of a migration has run its transaction already.
    let is_limited = || work.is_on() && client.migration.is_none();
    let Some(own) = client.transaction.as_ref().filter(|_| is_limited()) else { return false };
    if own.failed || own.memory_bytes() + args.total_bytes() < LARGE_WORK_BYTES {
        return own.is_over_budget;
    }
    let own_bytes = own.memory_bytes() - own.largest_bytes;
    let others_bytes = usize::try_from(core.memory.ledger().queued_bytes() - client.charge.queued_bytes).unwrap_or(0);
    let is_large = own_bytes > work.base_bytes() || own_bytes + others_bytes > core.memory.hard_limit_bytes(&core.view);
    is_large && work.spare_bytes() == 0
}

/// Whether the container has no room for the copies of a huge write or transaction. The kernel would kill the node.
#[inline]
pub(in crate::engine) fn is_write_too_large(core: &Core, client: &Client, asked: Asked<'_>) -> bool {
    let is_huge = match &client.transaction {
        Some(own) => own.stored_bytes >= HUGE_WRITE_BYTES && !asked.queue.is_empty(),
        None => may_be_huge(asked.args),
    };
    if !is_huge || !core.memory.work.is_on() || client.is_node() {
        return false;
    }
    match &client.transaction {
        // A transaction frees its arguments as it stores them, so only files and other nodes copy them. But the pages of its queue
        // return later than those copies are made.
        Some(own) => match recorded_copies_count(core) {
            0 => false,
            count => own.stored_bytes * count + own.stored_bytes / 4 * 3 > room_for_copies_bytes(core),
        },
        None => lacks_room_for_copies(core, client.db, asked),
    }
}

/// Like [`is_write_too_large`], on a core with all keys, for the call of another core's client. Only this core can tell whether
/// the values replace others.
pub(in crate::engine) fn is_forwarded_write_too_large(core: &Core, call: &Call<'_>) -> bool {
    let asked = Asked { spec: call.command.spec(), args: &call.args, queue: &[] };
    is_huge(&call.args)
        && call.caller.client.core != core.view.id
        && !core.view.are_slots_spread()
        && core.memory.work.may_refuse(&call.caller)
        && lacks_room_for_copies(core, call.caller.db, asked)
}

/// Whether a request has at least [`HUGE_WRITE_BYTES`].
#[inline]
pub fn is_huge(args: &Args<'_>) -> bool {
    may_be_huge(args) && args.total_bytes() >= HUGE_WRITE_BYTES
}

/// Whether a request needs the check of [`is_write_too_large`].
#[inline]
pub fn may_be_huge(args: &Args<'_>) -> bool {
    args.len() > MANY_ARGUMENTS_COUNT || !args.shared_buffers().is_empty()
}

/// Whether the keys of this write take its large arguments as they are, without a copy.
pub fn keeps_large_arguments(spec: &CommandSpec) -> bool {
    matches!(spec.group, Group::String | Group::List)
}

/// What a huge write allocates when it runs.
#[derive(Clone, Copy)]
pub struct Copies {
    /// For files, other nodes and another core.
    buffers_bytes: usize,
    /// For its keys.
    pub kept_bytes: usize,
}

impl Copies {
    /// `None` if the request stores little, or is a script.
    pub fn of(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Option<Copies> {
        if spec.runs_script() || !spec.flags.has(Flags::DENYOOM) {
            return None;
        }
        // The journal shares the large arguments.
        let recorded_bytes: usize = args.iter().map(<[u8]>::len).filter(|bytes| *bytes < LARGE_BYTES_MIN).sum();
        let kept_bytes = if keeps_large_arguments(spec) { recorded_bytes } else { args.total_bytes() };
        let may_leave_core = core.view.are_slots_spread() || core.view.id != CoreId::FIRST;
        let is_copied_to_core = may_leave_core && args.shared_buffers().is_empty();
        let buffers_bytes = recorded_bytes * (recorded_copies_count(core) + usize::from(is_copied_to_core));
        (kept_bytes >= HUGE_WRITE_BYTES).then_some(Copies { buffers_bytes, kept_bytes })
    }

    /// All of them together.
    pub fn bytes(self) -> usize {
        self.buffers_bytes + self.kept_bytes
    }
}

/// What the container has left for the copies of huge writes.
pub fn room_for_copies_bytes(core: &Core) -> usize {
    core.memory.last_room_bytes(&core.view)
}

#[cold]
fn lacks_room_for_copies(core: &Core, db: u16, asked: Asked<'_>) -> bool {
    let Asked { spec, args, .. } = asked;
    if spec.runs_script() && !spec.flags.has(Flags::READONLY) {
        expect_script(core, args);
    }
    let Some(Copies { buffers_bytes, kept_bytes }) = Copies::of(core, spec, args) else { return false };
    let Some(left_bytes) = room_for_copies_bytes(core).checked_sub(buffers_bytes) else { return true };
    kept_bytes > left_bytes && kept_bytes - left_bytes > reusable_bytes(core, db, asked)
}

/// A script is never refused for a guess. But one with many keys may store an argument in each, so room is made for that.
fn expect_script(core: &Core, args: &Args<'_>) {
    const KEYS_COUNT_INDEX: usize = 2;
    let keys_count = args.get(KEYS_COUNT_INDEX).and_then(parse_i64).map_or(0, size).min(args.len());
    let value_bytes = args.iter().skip(KEYS_COUNT_INDEX + 1 + keys_count).map(<[u8]>::len).max().unwrap_or(0);
    if keys_count * value_bytes >= HUGE_WRITE_BYTES {
        core.memory.expect_script(&core.time.clock, keys_count * value_bytes);
    }
}

/// About how much memory the values of a write can take over from those that they replace, and from evicted ones.
fn reusable_bytes(core: &Core, db: u16, asked: Asked<'_>) -> usize {
    if core.view.are_slots_spread() {
        // Other cores have allocated most of that.
        return 0;
    }
    if core.view.id != CoreId::FIRST {
        // This core cannot see the keys, so core 0 decides.
        return usize::MAX;
    }
    let keys = keys::named(asked.spec, asked.args);
    let replaced_bytes: usize = keys.map(|key| stored_bytes(&core.keyspace, db.into(), Key::new(key))).sum();
    // A free block is of use only to a value of its size.
    replaced_bytes + core.memory.ledger().resident_waste_bytes() / 2
}
