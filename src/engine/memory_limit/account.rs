//! What counts against `maxmemory`: the data (`base::account`), and a fixed amount for the node itself.
//!
//! Removed keys and documents that a snapshot or a search index still has are no data any more. The keyspace says how much
//! of that it *retains*.

use crate::engine::core::Core;
use crate::engine::loans;
use crate::engine::memory::{LARGE_WORK_BYTES, size};

/// The bytes of the whole node that count against `maxmemory`.
#[inline]
pub fn counted_bytes(core: &Core) -> i64 {
    core.memory.counted_bytes(|| publish(core))
}

/// Bytes above the limit; negative below it. They include what large writes are about to store, if the container is tight.
#[inline]
pub(super) fn excess_bytes(core: &Core) -> i64 {
    (counted_bytes(core) + core.memory.ledger().expected_bytes())
        .saturating_sub_unsigned(core.view.config.maxmemory.bytes)
}

/// Bytes above the limit that nothing but eviction will free.
pub(super) fn bytes_to_evict(core: &Core) -> i64 {
    publish(core);
    // Read first: what another core frees between the two reads must not count as data.
    let waste_bytes = core.memory.ledger().waste_elsewhere();
    excess_bytes(core) - waste_bytes
}

/// Tells all cores of this one's memory: in each turn, and before it evicts.
pub fn publish(core: &Core) {
    match core.key_users.is_borrowing() {
        true => core.memory.publish(&core.keyspace, loans::keyspaces(core)),
        // Each turn comes here, and this list costs far less.
        false => core.memory.publish(&core.keyspace, std::iter::once((core.keys_owner(), &core.keyspace))),
    }
}

/// Sets the present work memory aside, up to 1 MiB, when `maxmemory` changes. So a quiet node keeps a limit that was
/// computed from its `used_memory`. The amount then stays fixed, and later work evicts nothing.
pub fn reserve_for_idle_work(core: &mut Core) {
    let work_bytes = core.memory.ledger().settle(core.memory.allocated_bytes()) - counted_bytes(core);
    core.memory.reserve(&core.view.config, work_bytes);
    publish(core);
}

/// Follows the last measured size of the container or machine, and `maxmemory`.
pub fn follow_system(core: &mut Core) {
    core.memory.system_bytes = core.memory.ledger().system_bytes().unwrap_or(core.memory.system_bytes);
    core.memory.work.configure(&core.view.config, core.memory.system_bytes);
    renew_allowances(core);
}

/// Gives the background consumers their parts of the room that the node has now.
pub fn renew_allowances(core: &mut Core) {
    core.view.set_allowances(core.memory.allowances(&core.view));
}

/// The room for all work, unless the user has set a budget. Otherwise 0. What clients keep in use may take a part of it.
pub fn unbudgeted_room_bytes(core: &Core) -> usize {
    if core.memory.work.is_on() && core.view.config.maxmemory_work.is_some() {
        0
    } else {
        core.memory.room_for_work_bytes(&core.view, size(counted_bytes(core)))
    }
}

/// Takes note of a step of a query, which has allocated so many bytes.
pub fn note_growth(core: &mut Core, bytes: isize) {
    if core.memory.work.is_on() && bytes >= LARGE_WORK_BYTES as isize / 4 {
        update_budget(core);
    }
}

/// How often the size of a large write is needed again for files and other nodes. A snapshot encodes the values that it replaces.
pub(super) fn recorded_copies_count(core: &Core) -> usize {
    core.log.journal.copies_count() + usize::from(core.keyspace.is_in_snapshot())
}

/// Measures the node's work, and sets this core's level.
pub fn update_budget(core: &mut Core) {
    let counted_bytes = counted_bytes(core);
    let oldest_read = core.running.long_reads.oldest_large_number();
    core.memory.set_recorded_copies(recorded_copies_count(core));
    let Core { memory, view, time, stalls, stats, .. } = core;
    memory.update_budget(view, &time.clock, counted_bytes, oldest_read, stalls, &mut stats.guards);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::engine::memory::Room;

    #[test]
    fn large_allocations_and_the_allowances_follow_a_resized_container() {
        let config = Config::default();
        let users = config.users(|_| Ok(())).unwrap();
        let mut core = crate::runtime::detached_core(config, users);
        for (system_bytes, fits) in [(100 << 20, false), (1000 << 20, true), (100 << 20, false)] {
            core.memory.ledger().enter_system_bytes(system_bytes);
            follow_system(&mut core);
            assert_eq!(Room::new(None, &core.keyspace, &core.memory).has(200 << 20), fits);
            assert_eq!(core.view.allowances().data_limit_bytes(), system_bytes / 10 * 7);
        }
    }
}
