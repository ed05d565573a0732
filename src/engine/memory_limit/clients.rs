//! What each client is charged with, and `maxmemory-clients`.

use super::Buffers;
use crate::base::hash::HashMap;
use crate::config::{BytesOrPercent, Config, NotifyFlags};
use crate::engine::client::{Caller, Client};
use crate::engine::core::{Core, Effect};

/// Replies from this size on are charged on the core that makes them, and the others when they reach their connection.
pub const CHARGED_REPLY_BYTES_MIN: usize = 1024;
/// The least that `maxmemory-clients` limits to: with less there would be no talking to the node.
const CLIENTS_BYTES_MIN: u64 = 128 << 10;
/// So much output of a client that hears of evictions evicts no keys. One that keeps up with its messages has less.
const NEWS_BYTES_MAX: usize = 256 << 10;

/// A client's part in the sums of its core.
#[derive(Clone, Copy, Debug, Default)]
pub struct Charge {
    /// What counts against `maxmemory-clients`.
    pub limited_bytes: i64,
    pub buffers: Buffers,
}

impl Charge {
    /// Goes by the buffers that were last reported. `borrowed_bytes` of the output take no memory of their own: if they
    /// were spared, keys would fill their place.
    pub fn of(client: &Client, borrowed_bytes: usize, config: &Config) -> Charge {
        if client.is_upstream || client.is_replica {
            // Their buffers are those of the log, which has its own limits.
            return Charge::default();
        }
        if client.is_gone() {
            let own_bytes = client.memory_bytes().saturating_sub(borrowed_bytes);
            return Charge { limited_bytes: 0, buffers: Buffers::exempt(own_bytes as i64) };
        }
        let hears_evictions = client.tracking.is_some()
            || client.is_receiver
            || client.is_listening() && config.notify_keyspace_events.has(NotifyFlags::EVICTED);
        let output_bytes = client.traffic.output_memory_bytes.saturating_sub(borrowed_bytes);
        let exempt_bytes = if hears_evictions { output_bytes.min(NEWS_BYTES_MAX) as i64 } else { 0 };
        let own_bytes = client.buffer_bytes().saturating_sub(borrowed_bytes);
        let buffers = Buffers { ordinary_bytes: own_bytes as i64 - exempt_bytes, exempt_bytes };
        Charge { limited_bytes: client.memory_bytes() as i64, buffers }
    }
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

/// Charges a reply that this core has just made. Returns false if it must be dropped. Its client is closed then.
#[inline]
pub fn keeps_reply(core: &mut Core, caller: &Caller, reply_bytes: usize) -> bool {
    let is_charged =
        reply_bytes >= CHARGED_REPLY_BYTES_MIN && caller.wants_reply && !caller.no_evict && !core.running.in_script;
    let Some(limit_bytes) = is_charged.then(|| clients_limit_bytes(&core.config)).flatten() else { return true };
    let fits = core.memory.replies.get_or_insert_default().charge(caller.client.id, reply_bytes as u64, limit_bytes);
    core.effects.extend((!fits).then_some(Effect::Evict(caller.client)));
    fits
}

/// Whether `maxmemory-clients` is set.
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
