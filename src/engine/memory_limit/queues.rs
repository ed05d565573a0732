//! The queues of transactions in the budget for work: each must fit the limit, and all together the hard limit.
//!
//! A queue is freed only when it is complete, so queues that waited for each other's memory would wait for ever. The one
//! that finds no room fails instead. Small ones never do.

use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::memory::{LARGE_WORK_BYTES, WorkBudget};
use crate::resp::Args;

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
    work.is_exceeded_by(own_bytes) || own_bytes + others_bytes > core.memory.hard_limit_bytes(&core.view)
}
