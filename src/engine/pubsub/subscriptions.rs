//! Who listens to what. Every core in use keeps the whole table, so that a message is published on its sender's core, to
//! the right number of receivers, without asking another core.

use bytes::Bytes;

use crate::base::client_ref::ClientRef;
use crate::base::glob;
use crate::base::hash::{HashMap, HashSet};
use crate::base::sparse::Sparse;
use crate::resp::{Reply, ReplyBuffer, RespVersion};

/// The three kinds of subscriptions, each with its own names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Channel,
    Pattern,
    Shard,
}

/// About what the protocol adds to a message.
const FRAME_BYTES: usize = 64;
/// About what a subscription takes in the tables of one core, beside its name.
const SUBSCRIPTION_BYTES: usize = 320;

type Names = HashMap<Bytes, HashMap<u64, ClientRef>>;

/// Everything that the clients of the node have subscribed to.
#[derive(Default)]
pub struct Subscriptions {
    names: [Names; 3],
    by_client: HashMap<u64, Subscriber>,
}

#[derive(Default)]
struct Subscriber {
    /// The names, by kind.
    sets: [HashSet<Bytes>; 3],
    memory_bytes: usize,
}

impl Subscriptions {
    /// False when the client had subscribed to it already.
    pub fn add(&mut self, kind: Kind, name: &[u8], client: ClientRef) -> bool {
        let name = Bytes::copy_from_slice(name);
        let Subscriber { sets, memory_bytes } = self.by_client.entry(client.id).or_default();
        if !sets[kind as usize].insert(name.clone()) {
            return false;
        }
        *memory_bytes += SUBSCRIPTION_BYTES + name.len();
        self.names[kind as usize].entry(name).or_default().insert(client.id, client);
        true
    }

    /// False when the client had not subscribed to it.
    pub fn remove(&mut self, kind: Kind, name: &[u8], client_id: u64) -> bool {
        let Some(Subscriber { sets, memory_bytes }) = self.by_client.get_mut(&client_id) else { return false };
        if !sets[kind as usize].remove(name) {
            return false;
        }
        *memory_bytes -= SUBSCRIPTION_BYTES + name.len();
        sets[kind as usize].shrink_if_sparse();
        if sets.iter().all(HashSet::is_empty) {
            self.by_client.remove(&client_id);
            self.by_client.shrink_if_sparse();
        }
        if let Some(clients) = self.names[kind as usize].get_mut(name) {
            clients.remove(&client_id);
            clients.shrink_if_sparse();
            if clients.is_empty() {
                self.names[kind as usize].remove(name);
                self.names[kind as usize].shrink_if_sparse();
            }
        }
        true
    }

    /// Ends all subscriptions to a name; whose they were.
    pub fn remove_name(&mut self, kind: Kind, name: &[u8]) -> Vec<ClientRef> {
        let clients: Vec<ClientRef> =
            self.names[kind as usize].get(name).map_or(Vec::new(), |clients| clients.values().copied().collect());
        clients.iter().for_each(|client| _ = self.remove(kind, name, client.id));
        clients
    }

    /// The client has gone.
    pub fn remove_client(&mut self, client_id: u64) {
        for kind in [Kind::Channel, Kind::Pattern, Kind::Shard] {
            for name in self.names_of(kind, client_id) {
                self.remove(kind, &name, client_id);
            }
        }
    }

    /// A client has moved to another core, and has this address now.
    pub fn move_client(&mut self, client: ClientRef) {
        let Some(subscriber) = self.by_client.get(&client.id) else { return };
        for (names, subscribed) in self.names.iter_mut().zip(&subscriber.sets) {
            for name in subscribed {
                names.get_mut(name).map(|clients| clients.insert(client.id, client));
            }
        }
    }

    /// Whether no client has any subscription.
    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }

    /// There are no more subscriptions than this.
    pub fn count_bound(&self) -> usize {
        self.by_client.len().saturating_mul(self.names.iter().map(Names::len).sum())
    }

    /// Every subscription of every client.
    pub fn all(&self) -> impl Iterator<Item = (Kind, Bytes, ClientRef)> {
        [Kind::Channel, Kind::Pattern, Kind::Shard].into_iter().flat_map(|kind| {
            let names = self.names[kind as usize].iter();
            names.flat_map(move |(name, clients)| clients.values().map(move |client| (kind, name.clone(), *client)))
        })
    }

    /// What a client has subscribed to.
    pub fn names_of(&self, kind: Kind, client_id: u64) -> Vec<Bytes> {
        self.by_client.get(&client_id).map_or(Vec::new(), |own| own.sets[kind as usize].iter().cloned().collect())
    }

    /// Channels, patterns and shard channels of a client.
    pub fn counts_of(&self, client_id: u64) -> [usize; 3] {
        self.by_client.get(&client_id).map_or([0; 3], |own| own.sets.each_ref().map(HashSet::len))
    }

    /// About the memory that a client's subscriptions take on this core.
    pub fn memory_bytes_of(&self, client_id: u64) -> usize {
        self.by_client.get(&client_id).map_or(0, |own| own.memory_bytes)
    }

    /// Channels of one kind that somebody has subscribed to.
    pub fn names(&self, kind: Kind) -> impl ExactSizeIterator<Item = &Bytes> {
        self.names[kind as usize].keys()
    }

    /// Subscribers of one name.
    pub fn subscribers_count(&self, kind: Kind, name: &[u8]) -> usize {
        self.names[kind as usize].get(name).map_or(0, HashMap::len)
    }

    /// Returns a test of whether a client, by its id, has the subscription that this message is for.
    pub fn test_for<'a>(&'a self, delivery: &Delivery) -> impl Fn(u64) -> bool + use<'a> {
        let subscribers = match delivery {
            Delivery::Message { pattern: Some(pattern), .. } => self.names[Kind::Pattern as usize].get(pattern),
            Delivery::Message { channel, .. } => self.names[Kind::Channel as usize].get(channel),
            Delivery::ShardMessage { channel, .. } => self.names[Kind::Shard as usize].get(channel),
            _ => None,
        };
        move |client_id| subscribers.is_some_and(|subscribers| subscribers.contains_key(&client_id))
    }

    /// Whether anyone at all listens to channels or patterns.
    #[inline]
    pub fn is_anyone_listening(&self) -> bool {
        !self.names[Kind::Channel as usize].is_empty() || !self.names[Kind::Pattern as usize].is_empty()
    }

    /// The deliveries of a message to a channel: one for its subscribers, then one for each pattern that matches. The
    /// patterns are sorted, because each core's table has its own order.
    pub fn deliveries(&self, channel: &[u8], payload: &[u8]) -> Vec<(Vec<ClientRef>, Delivery)> {
        let mut deliveries = Vec::new();
        let message = |pattern| Delivery::Message {
            pattern,
            channel: Bytes::copy_from_slice(channel),
            payload: Bytes::copy_from_slice(payload),
        };
        if let Some(clients) = self.names[Kind::Channel as usize].get(channel) {
            deliveries.push((clients.values().copied().collect(), message(None)));
        }
        let patterns = self.names[Kind::Pattern as usize].iter();
        let mut matching: Vec<_> = patterns.filter(|(pattern, _)| glob::matches(pattern, channel, false)).collect();
        matching.sort_unstable_by_key(|(pattern, _)| *pattern);
        for (pattern, clients) in matching {
            deliveries.push((clients.values().copied().collect(), message(Some(pattern.clone()))));
        }
        deliveries
    }

    /// The delivery of a message to a shard channel, if anyone listens.
    pub fn shard_delivery(&self, channel: &[u8], payload: &[u8]) -> Option<(Vec<ClientRef>, Delivery)> {
        let clients = self.names[Kind::Shard as usize].get(channel)?;
        let (channel, payload) = (Bytes::copy_from_slice(channel), Bytes::copy_from_slice(payload));
        Some((clients.values().copied().collect(), Delivery::ShardMessage { channel, payload }))
    }
}

/// What is delivered to many clients, in whichever version of the protocol each speaks.
#[derive(Clone, Debug)]
pub enum Delivery {
    Message {
        pattern: Option<Bytes>,
        channel: Bytes,
        payload: Bytes,
    },
    ShardMessage {
        channel: Bytes,
        payload: Bytes,
    },
    /// Keys that have changed, each with the client that did it, for clients that keep copies (see `tracking`).
    Invalidate {
        keys: Vec<(Bytes, u64)>,
        bcast: bool,
    },
    /// All keys have gone. `is_again`: only for who has read something since it was told so.
    InvalidateAll {
        is_again: bool,
    },
    /// Keys that have changed (None: all) for a client to which another, `from`, has what it is told redirected.
    Redirected {
        keys: Option<Vec<Bytes>>,
        from: ClientRef,
    },
    /// The client that was told in the receiver's place has gone.
    RedirectBroken {
        to: u64,
    },
}

impl Delivery {
    /// The bytes of the channel and the message, or of the keys.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Delivery::Message { channel, payload, .. } | Delivery::ShardMessage { channel, payload } => {
                channel.len() + payload.len()
            }
            Delivery::Invalidate { keys, .. } => keys.iter().map(|(key, _)| key.len()).sum(),
            Delivery::Redirected { keys, .. } => keys.iter().flatten().map(Bytes::len).sum(),
            Delivery::InvalidateAll { .. } | Delivery::RedirectBroken { .. } => 0,
        }
    }

    /// About the memory of the payload.
    pub fn memory_bytes(&self) -> usize {
        /// A key's place in its list, the header by which it is shared, and the rest of its block.
        const KEY_BYTES: usize = 80;
        let keys_count = match self {
            Delivery::Invalidate { keys, .. } => keys.len(),
            Delivery::Redirected { keys: Some(keys), .. } => keys.len(),
            _ => 0,
        };
        self.payload_bytes() + keys_count * KEY_BYTES
    }

    /// Whether it is for clients that keep copies of keys: what each is told depends on what it has set.
    pub fn is_about_copies(&self) -> bool {
        !matches!(self, Delivery::Message { .. } | Delivery::ShardMessage { .. })
    }

    /// The bytes on the wire.
    pub fn encoded(&self, version: RespVersion) -> Bytes {
        let mut buffer = ReplyBuffer::new();
        buffer.append(|out| out.reserve_exact(self.payload_bytes() + FRAME_BYTES));
        let mut reply = Reply::new(&mut buffer, version);
        match self {
            Delivery::Message { pattern: None, channel, payload } => bulks(&mut reply, &[b"message", channel, payload]),
            Delivery::Message { pattern: Some(pattern), channel, payload } => {
                bulks(&mut reply, &[b"pmessage", pattern, channel, payload]);
            }
            Delivery::ShardMessage { channel, payload } => bulks(&mut reply, &[b"smessage", channel, payload]),
            Delivery::Invalidate { keys, .. } => {
                let keys: Vec<Bytes> = keys.iter().map(|(key, _)| key.clone()).collect();
                return encoded_invalidation(Some(&keys), version);
            }
            Delivery::InvalidateAll { .. } => return encoded_invalidation(None, version),
            Delivery::Redirected { keys, .. } => return encoded_invalidation(keys.as_deref(), version),
            Delivery::RedirectBroken { to } => {
                reply.push(2);
                reply.bulk(b"tracking-redir-broken");
                reply.integer(*to as i64);
            }
        }
        Bytes::from(buffer.into_vec())
    }
}

/// Tells that keys (None: all) have changed: a push, or in version 2 a message on the channel for that.
pub fn encoded_invalidation(keys: Option<&[Bytes]>, version: RespVersion) -> Bytes {
    let mut buffer = ReplyBuffer::new();
    let mut reply = Reply::new(&mut buffer, version);
    if version == RespVersion::V3 {
        reply.push(2);
        reply.bulk(b"invalidate");
    } else {
        reply.push(3);
        reply.bulk(b"message");
        reply.bulk(b"__redis__:invalidate");
    }
    match keys {
        Some(keys) => {
            reply.array(keys.len());
            keys.iter().for_each(|key| reply.bulk(key));
        }
        None => reply.null(),
    }
    Bytes::from(buffer.to_vec())
}

fn bulks(reply: &mut Reply<'_>, parts: &[&[u8]]) {
    reply.push(parts.len());
    parts.iter().for_each(|part| reply.bulk(part));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::process::allocator;

    fn client(id: u64) -> ClientRef {
        ClientRef { id, ..ClientRef::default() }
    }

    #[test]
    fn a_message_reaches_channel_and_fitting_patterns() {
        let mut table = Subscriptions::default();
        assert!(table.add(Kind::Channel, b"news", client(1)));
        assert!(!table.add(Kind::Channel, b"news", client(1)));
        table.add(Kind::Pattern, b"n*", client(1));
        table.add(Kind::Pattern, b"x*", client(2));
        let receivers: usize = table.deliveries(b"news", b"hi").iter().map(|(to, _)| to.len()).sum();
        assert_eq!(receivers, 2);
        assert_eq!(table.counts_of(1), [1, 1, 0]);
        table.remove_client(1);
        assert!(table.deliveries(b"news", b"hi").is_empty());
        assert!(table.is_anyone_listening());
        assert!(table.remove(Kind::Pattern, b"x*", 2) && !table.is_anyone_listening());
    }

    #[test]
    fn names_that_are_gone_take_no_memory() {
        let mut table = Subscriptions::default();
        table.add(Kind::Channel, b"stays", client(1));
        let before = allocator::count(0);
        for id in 2..12 {
            for number in 0..5000 {
                table.add(Kind::Channel, format!("{id}:{number}").as_bytes(), client(id));
            }
        }
        assert!(allocator::count(0) > before + 1_000_000);
        (2..12).for_each(|id| table.remove_client(id));
        assert!(allocator::count(0) < before + 10_000, "{}", allocator::count(0) - before);
        assert_eq!(table.subscribers_count(Kind::Channel, b"stays"), 1);
    }

    #[test]
    fn versions_differ_in_the_first_byte() {
        let delivery = Delivery::ShardMessage { channel: Bytes::from_static(b"c"), payload: Bytes::from_static(b"p") };
        assert_eq!(delivery.encoded(RespVersion::V2), "*3\r\n$8\r\nsmessage\r\n$1\r\nc\r\n$1\r\np\r\n");
        assert_eq!(delivery.encoded(RespVersion::V3), ">3\r\n$8\r\nsmessage\r\n$1\r\nc\r\n$1\r\np\r\n");
    }
}
