//! What each client is charged with, and `maxmemory-clients`.

use super::line::Transit;
use super::state::CoreMemory;
use crate::base::clock::MonotonicMillis;
use crate::base::hash::HashMap;
use crate::config::{BytesOrPercent, Config};
use crate::engine::call::Caller;

/// Replies from this size on are charged on the core that makes them, and the others when they reach their connection.
pub const CHARGED_REPLY_BYTES_MIN: usize = 1024;
/// The least that `maxmemory-clients` limits to: with less there would be no talking to the node.
const CLIENTS_BYTES_MIN: u64 = 128 << 10;

/// A client's part in the sums of its core.
#[derive(Clone, Copy, Debug, Default)]
pub struct Charge {
    /// What counts against `maxmemory-clients`.
    pub limited_bytes: i64,
    /// Its large replies and arguments, and the age of the oldest.
    pub transit: Transit,
    pub transit_age: Option<TransitAge>,
    /// Its large transaction (`queues`).
    pub queued_bytes: i64,
}

/// Since when the same bytes of a client have been in transit.
#[derive(Clone, Copy, Debug)]
pub struct TransitAge {
    pub since: MonotonicMillis,
    /// They have all gone when the client has been sent so many bytes in all. An upload only ends as a whole.
    pub until_sent_bytes: u64,
}

/// The replies that a core has made in one turn, for clients of any core. None of them has been sent yet.
#[derive(Default)]
pub struct TurnReplies {
    /// Bytes by the id of the client. `None` for one that must be closed.
    by_client: HashMap<u64, Option<u64>>,
    /// The sum of the clients in each power of two.
    by_class: Vec<u64>,
}

impl TurnReplies {
    /// Charges a reply. Returns false if its client must be closed: the largest clients go first, and those up to its size
    /// exceed the limit by themselves.
    fn charge(&mut self, client_id: u64, reply_bytes: u64, limit_bytes: u64) -> bool {
        let class_of = |bytes: u64| bytes.max(1).ilog2() as usize;
        let entry = self.by_client.entry(client_id).or_insert(Some(0));
        let Some(earlier_bytes) = *entry else { return false };
        let bytes = earlier_bytes + reply_bytes;
        self.by_class.resize(u64::BITS as usize, 0);
        self.by_class[class_of(earlier_bytes)] -= earlier_bytes;
        let fits = self.by_class[..=class_of(bytes)].iter().sum::<u64>() + bytes <= limit_bytes;
        *entry = fits.then_some(bytes);
        // The earlier replies of a client that must go still take memory.
        let kept_bytes = entry.unwrap_or(earlier_bytes);
        self.by_class[class_of(kept_bytes)] += kept_bytes;
        fits
    }
}

/// Whether `maxmemory-clients` is set.
#[inline]
pub fn limits_clients(config: &Config) -> bool {
    config.maxmemory_clients != BytesOrPercent::Bytes(0)
}

/// Bytes that all clients together may take (`maxmemory-clients`).
#[inline]
pub fn clients_limit_bytes(config: &Config) -> Option<u64> {
    let bytes = match config.maxmemory_clients {
        BytesOrPercent::Bytes(0) => return None,
        BytesOrPercent::Bytes(bytes) => bytes,
        BytesOrPercent::Percent(_) if config.maxmemory.bytes == 0 => return None,
        BytesOrPercent::Percent(percent) => (config.maxmemory.bytes as f64 * f64::from(percent) / 100.0) as u64,
    };
    Some(bytes.max(CLIENTS_BYTES_MIN))
}

impl CoreMemory {
    /// Charges a reply that this core has just made. Returns false if it must be dropped. Its client is closed then.
    #[inline]
    pub(in crate::engine) fn keeps_reply(&mut self, config: &Config, caller: &Caller, reply_bytes: usize) -> bool {
        let Some(limit_bytes) = clients_limit_bytes(config).filter(|_| !caller.no_evict) else { return true };
        self.replies.get_or_insert_default().charge(caller.client.id, reply_bytes as u64, limit_bytes)
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_replies_do_not_close_a_client_with_small_ones() {
        let mut replies = TurnReplies::default();
        let charges = [(1, 400), (2, 400), (3, 400), (3, 1), (4, 200), (4, 10), (4, 100)];
        let fits = charges.map(|(client_id, bytes)| replies.charge(client_id, bytes, 1000));
        assert_eq!(fits, [true, true, false, false, true, true, false]);
    }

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
