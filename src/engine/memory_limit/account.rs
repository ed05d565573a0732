//! What counts against `maxmemory`: the data (`base::account`), and a fixed amount for the node itself.
//!
//! Removed keys and documents that a snapshot or a search index still has are no data any more. The keyspace says how much
//! of that it *retains*.

use crate::engine::core::Core;
use crate::engine::loans;
use crate::engine::memory::{Figure, LARGE_WORK_BYTES, size};

/// The bytes of the whole node that count against `maxmemory`.
#[inline]
pub fn counted_bytes(core: &Core) -> i64 {
    core.memory.counted_bytes(|| publish(core))
}

/// Bytes above the limit; negative below it. The backstop can lower the limit.
#[inline]
pub(super) fn excess_bytes(core: &Core) -> i64 {
    (counted_bytes(core) + core.memory.ledger().figure(Figure::CutBytes).cast_signed())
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
    core.memory.set_aside(&core.view.config, work_bytes);
    publish(core);
}

/// Follows the last measured size of the container or machine, and `maxmemory`.
pub fn follow_system(core: &mut Core) {
    let measured_bytes = core.memory.ledger().figure(Figure::SystemBytes);
    if measured_bytes != 0 {
        core.memory.system_bytes = measured_bytes;
    }
    core.memory.work.configure(&core.view.config, core.memory.system_bytes);
    renew_allowances(core);
}

/// Gives the background consumers their parts of the room that the node has now.
pub fn renew_allowances(core: &mut Core) {
    core.view.set_allowances(core.memory.allowances(&core.view));
}

/// Brings the backstop up to date, and takes a reading of the room if one is due.
pub fn follow_backstop(core: &mut Core) {
    let data_bytes = super::may_evict(core).then(|| size(counted_bytes(core)));
    core.memory.follow_backstop(&core.view, core.time.clock.monotonic_us() / 1000, data_bytes);
}

/// Takes note of a step of a query, which has allocated so many bytes.
pub fn note_growth(core: &mut Core, bytes: isize) {
    if core.memory.work.is_on() && bytes >= LARGE_WORK_BYTES as isize / 4 {
        update_budget(core);
    }
}

/// Measures the node's work, and tells the other cores of this one's part of the line.
pub fn update_budget(core: &mut Core) {
    let counted_bytes = counted_bytes(core);
    let oldest_read = core.running.long_reads.oldest_large_number();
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
            core.memory.ledger().set_figure(Figure::SystemBytes, system_bytes);
            follow_system(&mut core);
            assert_eq!(Room::new(None, &core.keyspace, &core.memory).has(200 << 20), fits);
            assert_eq!(core.view.allowances().data_limit_bytes(), system_bytes / 10 * 7);
        }
    }
}
