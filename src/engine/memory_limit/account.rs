//! Which memory counts against `maxmemory`. Keys are evicted for data, so these are *spared*:
//!
//! - What waits for replicas, files and snapshots. It is bounded where it is kept.
//! - The buffers of clients and between cores (`buffers`), up to an allowance.
//!
//! An eviction adds to both. If they counted, each evicted key would be a reason to evict the next one.

use super::{BufferGauge, Buffers, clients_limit_bytes, limits_clients};
use crate::config::Config;
use crate::engine::core::Core;
use crate::engine::execute::Call;
use crate::engine::loans;
use crate::engine::spec::Flags;
use crate::keyspace::{self, EvictionRule};

/// The allowance for buffers is this share of `maxmemory`, and at least so many bytes.
const ALLOWANCE_PERCENT: u64 = 10;
const ALLOWANCE_BYTES_MIN: u64 = 1 << 20;
/// A core that has grown by this much in one step may have begun a chunk of its journal.
const LARGE_STEP_BYTES: i64 = 64 << 10;

/// How many bytes of ordinary buffers are spared. `None` if the node evicts neither keys nor clients: all buffers count then.
#[inline]
pub fn allowance_bytes(config: &Config) -> Option<i64> {
    let evicts = || EvictionRule::of(config.maxmemory_policy).is_some() || limits_clients(config);
    let limit_bytes = config.maxmemory.bytes;
    (limit_bytes != 0 && evicts())
        .then(|| (limit_bytes / 100 * ALLOWANCE_PERCENT).max(ALLOWANCE_BYTES_MIN).cast_signed())
}

/// Applies a new result of [`allowance_bytes`]. Unless it is `None`, [`set_buffers`] must follow, and again in each turn.
pub fn allow_buffers(core: &mut Core, allowance_bytes: Option<i64>) {
    core.ledger.allow_buffers(allowance_bytes);
    core.memory.buffers = None;
}

/// Takes the runtime's count of this core's buffers.
pub fn set_buffers(core: &mut Core, counted: Buffers) {
    core.memory.buffers = Some(BufferGauge::new(counted));
}

/// Runs `work`, which makes pushes, and takes what it allocates for buffers.
#[inline]
pub fn buffering<R>(core: &mut Core, work: impl FnOnce(&mut Core) -> R) -> R {
    let must_stop = core.memory.buffers.as_ref().is_some_and(|gauge| !gauge.is_filling());
    core.memory.start_buffering();
    let result = work(core);
    if must_stop {
        core.memory.stop_buffering();
    }
    result
}

/// Makes room for a call, and returns false if it must be refused. What it then allocates is data if it writes, and otherwise
/// its reply. Call this only when there is a limit.
#[inline(never)]
pub fn admits(core: &mut Core, call: &Call<'_>) -> bool {
    let flags = call.command.spec().flags;
    // A transaction is refused as a whole.
    let is_admitted = call.caller.must_not_wait || !super::refuses(core, flags);
    match flags.has(Flags::WRITE) {
        true => core.memory.stop_buffering(),
        false => core.memory.start_buffering(),
    }
    is_admitted
}

/// Raises the node's peak to what it has now.
pub fn note_peak(core: &mut Core) {
    let own_bytes = enter_buffers(core);
    core.ledger.note_peak(own_bytes);
}

/// Bytes above the limit; negative below it. What the core allocates and frees from now on is data.
#[inline]
pub(super) fn excess_bytes(core: &mut Core) -> i64 {
    let own_bytes = enter_buffers(core);
    if own_bytes - std::mem::replace(&mut core.memory.judged_bytes, own_bytes) >= LARGE_STEP_BYTES {
        enter_spared(core);
    }
    let counted_bytes = core.ledger.counted_bytes(own_bytes);
    let excess_bytes = counted_bytes.saturating_sub(i64::try_from(core.config.maxmemory.bytes).unwrap_or(i64::MAX));
    if excess_bytes > 0 && limits_clients(&core.config) {
        return excess_bytes - clients_excess_bytes(core);
    }
    excess_bytes
}

/// Tells all cores of this one's buffers. Returns its allocated bytes.
#[inline]
fn enter_buffers(core: &mut Core) -> i64 {
    let allocated_bytes = core.allocated_bytes();
    if let Some(changed) = core.memory.buffers.as_mut().and_then(|gauge| gauge.take_change(allocated_bytes)) {
        core.ledger.enter_buffers(changed, allocated_bytes);
    }
    allocated_bytes
}

/// Bytes that closing the next client will free: clients go before keys.
fn clients_excess_bytes(core: &Core) -> i64 {
    let Some(limit_bytes) = clients_limit_bytes(&core.config) else { return 0 };
    let excess_bytes = core.ledger.clients_bytes().saturating_sub(i64::try_from(limit_bytes).unwrap_or(i64::MAX));
    excess_bytes.clamp(0, i64::try_from(core.ledger.largest_client()).unwrap_or(i64::MAX))
}

/// Tells all cores what this one keeps that is no reason to evict keys: each turn, and before it judges.
pub fn enter_spared(core: &mut Core) {
    let backlog_bytes = core.config.repl_backlog_size;
    let log_bytes = core.node.as_ref().map_or(0, |node| {
        let replication = &node.replication;
        (replication.log.memory_bytes() + replication.intake.memory_bytes()) as u64 + replication.replicas.copied_bytes
    });
    let spared_bytes = log_bytes.saturating_sub(backlog_bytes)
        + core.memory.unread_bytes
        + core.memory.results_bytes as u64
        + spared_tables_bytes(core)
        + core.recording_bytes()
        + keyspace::search::spared_bytes(&core.keyspace)
        + core.keyspace.kept_for_snapshot_bytes();
    let allocated_bytes = enter_buffers(core);
    core.ledger.spare(i64::try_from(spared_bytes).unwrap_or(i64::MAX), allocated_bytes);
    core.ledger.hold(core.keyspace.held_for_snapshot_bytes());
    if core.config.maxmemory.bytes != 0 || core.ledger.has_waste() {
        // Bytes that background work has freed leave the sum now, before they leave the waste. Otherwise other cores
        // would evict keys for them. A new limit can reach those cores earlier than this one.
        core.ledger.settle(allocated_bytes);
    }
    for (owner, keyspace) in loans::keyspaces(core) {
        core.ledger.enter_waste(owner, i64::try_from(keyspace.garbage_bytes()).unwrap_or(i64::MAX));
    }
}

/// With many databases, their tables could fill a small cache. So they count only up to a quarter of `maxmemory`, and at least
/// those of one database do.
#[inline]
fn spared_tables_bytes(core: &Core) -> u64 {
    const COUNTED_BYTES_MIN: u64 = 520 << 10;
    if core.config.maxmemory.bytes == 0 {
        return 0;
    }
    let counted_bytes = (core.config.maxmemory.bytes / 4).max(COUNTED_BYTES_MIN) / core.owners.cores_count() as u64;
    keyspace::tables_bytes(&core.keyspace).saturating_sub(counted_bytes)
}

/// Bytes above the limit that nothing but eviction will free.
pub(super) fn bytes_to_evict(core: &mut Core) -> i64 {
    enter_spared(core);
    // Read first: what another core frees between the two reads must not count as data.
    let waste_bytes = core.ledger.waste_elsewhere();
    excess_bytes(core) - waste_bytes
}
