//! Which memory counts against `maxmemory`, and what clients may take.

use crate::config::{BytesOrPercent, Config};
use crate::engine::core::Core;
use crate::engine::loans;

/// The least that `maxmemory-clients` limits to: with less there would be no talking to the node.
const CLIENTS_BYTES_MIN: u64 = 128 << 10;

/// Bytes above the limit; negative below it. What waits for replicas is spared: a key that is evicted has them told, and were that
/// a reason to evict the next one, a slow replica would empty the node.
#[inline]
pub(super) fn excess_bytes(core: &mut Core) -> i64 {
    let own_bytes = core.allocated_bytes();
    let counted_bytes = core.ledger.settle(own_bytes) - core.ledger.spared_bytes();
    let excess_bytes = counted_bytes.saturating_sub(i64::try_from(core.config.maxmemory.bytes).unwrap_or(i64::MAX));
    if excess_bytes > 0 && limits_clients(&core.config) {
        return excess_bytes - clients_excess_bytes(core);
    }
    excess_bytes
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
        (replication.log.memory_bytes() + replication.intake.memory_bytes()) as u64
    });
    let spared_bytes = log_bytes.saturating_sub(backlog_bytes)
        + core.memory.unread_bytes
        + core.recording_bytes()
        + core.keyspace.kept_for_snapshot_bytes();
    let allocated_bytes = core.allocated_bytes();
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

/// Bytes above the limit that nothing but eviction will free.
pub(super) fn bytes_to_evict(core: &mut Core) -> i64 {
    enter_spared(core);
    // Read first: what another core frees between the two reads must not count as data.
    let waste_bytes = core.ledger.waste_elsewhere();
    excess_bytes(core) - waste_bytes
}

/// Whether `maxmemory-clients` is set: what clients take is kept.
#[inline]
pub fn limits_clients(config: &Config) -> bool {
    config.maxmemory_clients != BytesOrPercent::Bytes(0)
}

/// Bytes that all clients together may take (`maxmemory-clients`).
pub fn clients_limit_bytes(config: &Config) -> Option<u64> {
    let bytes = match config.maxmemory_clients {
        BytesOrPercent::Bytes(0) => return None,
        BytesOrPercent::Bytes(bytes) => bytes,
        BytesOrPercent::Percent(_) if config.maxmemory.bytes == 0 => return None,
        BytesOrPercent::Percent(percent) => (config.maxmemory.bytes as f64 * f64::from(percent) / 100.0) as u64,
    };
    Some(bytes.max(CLIENTS_BYTES_MIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maxmemory_clients_is_bytes_or_a_share_of_maxmemory() {
        let limit = |maxmemory, maxmemory_clients| {
            let mut config = Config { maxmemory_clients, ..Config::default() };
            config.maxmemory.bytes = maxmemory;
            clients_limit_bytes(&config)
        };
        assert_eq!(limit(0, BytesOrPercent::Bytes(0)), None);
        assert_eq!(limit(0, BytesOrPercent::Bytes(1)), Some(CLIENTS_BYTES_MIN));
        assert_eq!(limit(0, BytesOrPercent::Bytes(1 << 30)), Some(1 << 30));
        assert_eq!(limit(0, BytesOrPercent::Percent(5)), None);
        assert_eq!(limit(100 << 20, BytesOrPercent::Percent(5)), Some(5 << 20));
    }
}
