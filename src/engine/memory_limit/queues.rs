//! Huge writes, and the queues of transactions in the budget for work: each must fit the limit, and all together the hard limit.
//! With `maxmemory-work auto`, they may exceed both while the container or machine has room, as they would in Redis.
//!
//! A queue is freed only when it is complete, so queues that waited for each other's memory would wait for ever. The one
//! that finds no room fails instead. Small ones never do.

use super::account::recorded_copies_count;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::memory::{LARGE_REQUEST_BYTES, LARGE_WORK_BYTES, WorkBudget};
use crate::engine::rules::Asked;
use crate::engine::spec::Flags;
use crate::resp::{Args, LARGE_BYTES_MIN};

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

/// Whether the container has no room for the copies that files and other nodes need of a huge write or transaction. The
/// kernel would kill the node, as it would kill Redis.
#[inline]
pub(in crate::engine) fn is_write_too_large(core: &Core, client: &Client, asked: Asked<'_>) -> bool {
    let is_huge = match &client.transaction {
        Some(own) => own.stored_bytes >= LARGE_REQUEST_BYTES && !asked.queue.is_empty(),
        None => !asked.args.shared_buffers().is_empty(),
    };
    is_huge && lacks_room_for_copies(core, client, asked)
}

#[cold]
fn lacks_room_for_copies(core: &Core, client: &Client, asked: Asked<'_>) -> bool {
    let copied_bytes: usize = match &client.transaction {
        Some(own) => own.stored_bytes,
        None if !asked.spec.flags.has(Flags::DENYOOM) => 0,
        // The journal shares the large arguments.
        None => asked.args.iter().map(<[u8]>::len).filter(|bytes| *bytes < LARGE_BYTES_MIN).sum(),
    };
    // A value can use the memory of the one that it replaces, or of an evicted one, unless another core has allocated that.
    // A transaction frees its arguments as it goes.
    let needs_new_pages = client.transaction.is_none() && core.view.are_slots_spread();
    let copies_count = recorded_copies_count(core) + usize::from(needs_new_pages);
    core.memory.work.is_on()
        && !client.is_node()
        && copied_bytes >= LARGE_REQUEST_BYTES
        && copied_bytes * copies_count > core.memory.last_room_bytes(&core.view)
}
