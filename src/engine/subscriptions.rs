//! Who listens to what. Every core in use has a copy of the whole table, and changes it at its own place in the order. So a
//! message is published on its sender's core, to the right number of receivers, without a lock or a question to another core.
//!
//! The copies share their memory (`base::trie`). `runtime::server::subscriptions` sees to that after changes.

use std::hash::BuildHasher;

use bytes::Bytes;

use super::delivery::Delivery;
use crate::base::client_ref::ClientRef;
use crate::base::glob;
use crate::base::hash::SeededState;
use crate::base::immutable::Immutable;
use crate::base::trie::{Adopt, SECTIONS_COUNT, Trie, section_of};
use crate::resp::Args;

/// The three kinds of subscriptions, each with its own names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Channel,
    Pattern,
    Shard,
}

const KINDS: [Kind; 3] = [Kind::Channel, Kind::Pattern, Kind::Shard];
/// About what a subscription takes, beside its name.
const SUBSCRIPTION_BYTES: usize = 200;

/// A channel or a pattern.
pub type Name = Immutable<[u8]>;

/// Everything that the clients of the node have subscribed to. A clone takes constant time.
#[derive(Clone, Default)]
pub struct Subscriptions {
    /// By kind.
    topics: [Trie<Topic>; 3],
    subscribers: Trie<Subscriber>,
    /// It is the same on all cores.
    hasher: SeededState,
    changed_bytes: u64,
    /// About what this table will be after the next [`Subscriptions::add_all`].
    preview: Option<Immutable<Subscriptions>>,
}

#[derive(Clone)]
struct Topic {
    name: Name,
    clients: Trie<ClientRef>,
}

#[derive(Clone, Default)]
struct Subscriber {
    id: u64,
    /// By kind.
    names: [Trie<Name>; 3],
    memory_bytes: usize,
}

impl Subscriptions {
    /// False when the client had subscribed to it already.
    pub fn add(&mut self, kind: Kind, name: &[u8], client: ClientRef) -> bool {
        let is_new = !self.includes(self.topic(kind, name), client.id);
        if is_new {
            let stored = self.set_client(kind, name, client.id, Some(client));
            self.set_name(kind, name, client.id, Some(stored));
        }
        is_new
    }

    /// Subscribes a client to the arguments at these positions. Returns for each argument whether that was new.
    ///
    /// With a preview, it adds the names by sections, and adopts each section before the next. So it takes little memory.
    pub fn add_all(&mut self, kind: Kind, args: &Args<'_>, positions: &[usize], client: ClientRef) -> Vec<bool> {
        let mut are_new = vec![false; args.len()];
        let Some(preview) = self.preview.take() else {
            positions.iter().for_each(|at| are_new[*at] = self.add(kind, &args[*at], client));
            return are_new;
        };
        let mut sections = vec![Vec::new(); SECTIONS_COUNT];
        positions.iter().for_each(|at| sections[section_of(self.hasher.hash_one(&args[*at]))].push(*at));
        for (section, positions) in sections.into_iter().enumerate() {
            positions.into_iter().for_each(|at| are_new[at] = self.add(kind, &args[at], client));
            self.topics[kind as usize].adopt_section(&preview.topics[kind as usize], section);
            let adopt = |mut own: Option<Subscriber>| {
                if let Some((own, other)) = own.as_mut().zip(preview.subscriber(client.id)) {
                    own.names[kind as usize].adopt_section(&other.names[kind as usize], section);
                }
                own
            };
            self.subscribers.update(self.hasher.hash_one(client.id), |own| own.id == client.id, adopt);
        }
        are_new
    }

    /// A copy of this table in which a client has also subscribed to the names of a request.
    pub fn preview(&self, kind: Kind, args: &Args<'_>, client: ClientRef) -> Immutable<Subscriptions> {
        let mut copy = Subscriptions { preview: None, ..self.clone() };
        args.iter().skip(1).for_each(|name| _ = copy.add(kind, name, client));
        Immutable::new(copy)
    }

    /// Keeps a preview for the next [`Subscriptions::add_all`]. A wrong one only saves no memory.
    pub fn expect(&mut self, preview: Immutable<Subscriptions>) {
        self.preview = Some(preview);
    }

    /// False when the client had not subscribed to it.
    pub fn remove(&mut self, kind: Kind, name: &[u8], client_id: u64) -> bool {
        let exists = self.includes(self.topic(kind, name), client_id);
        if exists {
            self.set_client(kind, name, client_id, None);
            self.set_name(kind, name, client_id, None);
        }
        exists
    }

    /// Ends all subscriptions to a name; whose they were.
    pub fn remove_name(&mut self, kind: Kind, name: &[u8]) -> Vec<ClientRef> {
        let clients = self.topic(kind, name).map_or(Vec::new(), |topic| topic.clients.to_vec());
        clients.iter().for_each(|client| _ = self.remove(kind, name, client.id));
        clients
    }

    /// The client has gone.
    pub fn remove_client(&mut self, client_id: u64) {
        self.preview = None;
        if self.set_in_all_topics(client_id, None) {
            self.subscribers.update(self.hasher.hash_one(client_id), |own| own.id == client_id, |_| None);
        }
    }

    /// A client has moved to another core, and has this address now.
    pub fn move_client(&mut self, client: ClientRef) {
        self.set_in_all_topics(client.id, Some(client));
    }

    /// Whether no client has any subscription.
    pub fn is_empty(&self) -> bool {
        self.subscribers.is_empty()
    }

    /// The number of subscriptions. It visits every subscriber.
    pub fn count(&self) -> usize {
        let mut count = 0;
        self.subscribers.for_each(|own| count += own.names.iter().map(Trie::len).sum::<usize>());
        count
    }

    /// About the memory of all subscriptions that have ever begun, moved or ended. It only grows.
    pub fn changed_bytes(&self) -> u64 {
        self.changed_bytes
    }

    /// What a client has subscribed to.
    pub fn names_of(&self, kind: Kind, client_id: u64) -> Vec<Name> {
        self.subscriber(client_id).map_or(Vec::new(), |own| own.names[kind as usize].to_vec())
    }

    /// Channels, patterns and shard channels of a client.
    pub fn counts_of(&self, client_id: u64) -> [usize; 3] {
        self.subscriber(client_id).map_or([0; 3], |own| own.names.each_ref().map(Trie::len))
    }

    /// About the memory that a client's subscriptions take.
    pub fn memory_bytes_of(&self, client_id: u64) -> usize {
        self.subscriber(client_id).map_or(0, |own| own.memory_bytes)
    }

    /// How many names of one kind have subscribers.
    pub fn names_count(&self, kind: Kind) -> usize {
        self.topics[kind as usize].len()
    }

    /// Visits these names.
    pub fn for_each_name(&self, kind: Kind, mut visit: impl FnMut(&Name)) {
        self.topics[kind as usize].for_each(|topic| visit(&topic.name));
    }

    /// Subscribers of one name.
    pub fn subscribers_count(&self, kind: Kind, name: &[u8]) -> usize {
        self.topic(kind, name).map_or(0, |topic| topic.clients.len())
    }

    /// Returns a test of whether a client, by its id, has the subscription that this message is for.
    pub fn test_for<'a>(&'a self, delivery: &Delivery) -> impl Fn(u64) -> bool + use<'a> {
        let topic = match delivery {
            Delivery::Message { pattern: Some(pattern), .. } => self.topic(Kind::Pattern, pattern),
            Delivery::Message { channel, .. } => self.topic(Kind::Channel, channel),
            Delivery::ShardMessage { channel, .. } => self.topic(Kind::Shard, channel),
            _ => None,
        };
        move |client_id| self.includes(topic, client_id)
    }

    /// Whether anyone at all listens to channels or patterns.
    #[inline]
    pub fn is_anyone_listening(&self) -> bool {
        !self.topics[Kind::Channel as usize].is_empty() || !self.topics[Kind::Pattern as usize].is_empty()
    }

    /// The deliveries of a message to a channel: one for its subscribers, then one for each pattern that matches, sorted.
    pub fn deliveries(&self, channel: &[u8], payload: &[u8]) -> Vec<(Vec<ClientRef>, Delivery)> {
        let mut deliveries = Vec::new();
        let message = |pattern| Delivery::Message {
            pattern,
            channel: Bytes::copy_from_slice(channel),
            payload: Bytes::copy_from_slice(payload),
        };
        if let Some(topic) = self.topic(Kind::Channel, channel) {
            deliveries.push((topic.clients.to_vec(), message(None)));
        }
        let mut matching = Vec::new();
        self.topics[Kind::Pattern as usize].for_each(|topic| {
            if glob::matches(&topic.name, channel, false) {
                matching.push(topic);
            }
        });
        matching.sort_unstable_by_key(|topic| &*topic.name);
        for topic in matching {
            // A handle would make all publishing cores write to one counter.
            deliveries.push((topic.clients.to_vec(), message(Some(Bytes::copy_from_slice(&topic.name)))));
        }
        deliveries
    }

    /// The delivery of a message to a shard channel, if anyone listens.
    pub fn shard_delivery(&self, channel: &[u8], payload: &[u8]) -> Option<(Vec<ClientRef>, Delivery)> {
        let topic = self.topic(Kind::Shard, channel)?;
        let (channel, payload) = (Bytes::copy_from_slice(channel), Bytes::copy_from_slice(payload));
        Some((topic.clients.to_vec(), Delivery::ShardMessage { channel, payload }))
    }

    fn topic(&self, kind: Kind, name: &[u8]) -> Option<&Topic> {
        self.topics[kind as usize].find(self.hasher.hash_one(name), |topic| *topic.name == *name)
    }

    fn subscriber(&self, id: u64) -> Option<&Subscriber> {
        self.subscribers.find(self.hasher.hash_one(id), |own| own.id == id)
    }

    fn includes(&self, topic: Option<&Topic>, id: u64) -> bool {
        topic.is_some_and(|topic| topic.clients.find(self.hasher.hash_one(id), |client| client.id == id).is_some())
    }

    /// Enters a client in a topic, or with `None` removes it. Returns the topic's name.
    fn set_client(&mut self, kind: Kind, name: &[u8], id: u64, client: Option<ClientRef>) -> Name {
        self.changed_bytes += (SUBSCRIPTION_BYTES + name.len()) as u64;
        let mut stored = None;
        let change = |old: Option<Topic>| {
            let mut topic = old.unwrap_or_else(|| Topic { name: name.into(), clients: Trie::default() });
            topic.clients.update(self.hasher.hash_one(id), |client| client.id == id, |_| client);
            stored = Some(topic.name.clone());
            (!topic.clients.is_empty()).then_some(topic)
        };
        self.topics[kind as usize].update(self.hasher.hash_one(name), |topic| *topic.name == *name, change);
        stored.expect("an update makes its change")
    }

    /// Like `set_client`, for each subscription of a client. Returns false if it has none.
    fn set_in_all_topics(&mut self, id: u64, client: Option<ClientRef>) -> bool {
        let Some(own) = self.subscriber(id).cloned() else { return false };
        for kind in KINDS {
            own.names[kind as usize].for_each(|name| _ = self.set_client(kind, name, id, client));
        }
        true
    }

    /// Gives a subscriber a name that it lacks, or with `None` takes one that it has.
    fn set_name(&mut self, kind: Kind, name: &[u8], id: u64, stored: Option<Name>) {
        let change = |old: Option<Subscriber>| {
            let mut own = old.unwrap_or_else(|| Subscriber { id, ..Subscriber::default() });
            let bytes = SUBSCRIPTION_BYTES + name.len();
            own.memory_bytes = if stored.is_some() { own.memory_bytes + bytes } else { own.memory_bytes - bytes };
            own.names[kind as usize].update(self.hasher.hash_one(name), |own| **own == *name, |_| stored);
            (own.memory_bytes > 0).then_some(own)
        };
        self.subscribers.update(self.hasher.hash_one(id), |own| own.id == id, change);
    }
}

impl Adopt for Subscriptions {
    fn adopt(&mut self, other: &Self) -> bool {
        self.topics.adopt(&other.topics) & self.subscribers.adopt(&other.subscribers)
    }
}

impl Adopt for Topic {
    fn adopt(&mut self, other: &Self) -> bool {
        self.name.adopt(&other.name) && self.clients.adopt(&other.clients)
    }
}

impl Adopt for Subscriber {
    fn adopt(&mut self, other: &Self) -> bool {
        self.id == other.id && self.names.adopt(&other.names)
    }
}

impl Adopt for Name {
    fn adopt(&mut self, other: &Self) -> bool {
        self.is_same(other) || (**self == **other).then(|| self.clone_from(other)).is_some()
    }
}

impl Adopt for ClientRef {
    fn adopt(&mut self, other: &Self) -> bool {
        self == other
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;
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
    fn a_copy_with_a_preview_takes_little_memory_and_keeps_its_own_content() {
        let names: Vec<String> = (0..=20_001).map(|number| format!("user:{}", number % 20_000)).collect();
        let request = ArgsBuf::from_iter(&names);
        let args = request.as_args();
        let mut table = Subscriptions::default();
        let (preview, preview_bytes) = allocator::measure(|| table.preview(Kind::Channel, &args, client(1)));
        table.add(Kind::Channel, b"user:7", client(2));
        table.expect(preview.clone());
        let positions: Vec<usize> = (1..args.len()).filter(|at| *at != 9).collect();
        let (are_new, bytes) = allocator::measure(|| table.add_all(Kind::Channel, &args, &positions, client(1)));
        assert!(bytes < preview_bytes / 20, "{bytes} of {preview_bytes}");
        assert_eq!([are_new[1], are_new[9], are_new[20_001]], [true, false, false]);
        assert_eq!(
            [b"user:7", b"user:8", b"user:9"].map(|name| table.subscribers_count(Kind::Channel, name)),
            [2, 1, 0]
        );
        assert_eq!(table.counts_of(1), [19_999, 0, 0]);
    }

    #[test]
    fn copies_with_the_same_changes_share_their_memory_again() {
        let before = allocator::count(0);
        let mut copies: [Subscriptions; 4] = Default::default();
        for (own, table) in (0..).zip(&mut copies) {
            // Each has another order, and one subscription that the others lack.
            for number in (0..2000).map(|number| (number + own * 77) % 2000) {
                table.add(Kind::Shard, format!("user:{number}").as_bytes(), client(number % 3));
                table.add(Kind::Channel, b"all", client(number));
            }
            table.add(Kind::Channel, b"all", client(9000 + own));
        }
        let apart_bytes = allocator::count(0) - before;
        let [first, others @ ..] = &mut copies;
        for (id, table) in (9001..).zip(others) {
            assert!(!table.adopt(first));
            assert_eq!([table.counts_of(id), table.counts_of(9000)], [[1, 0, 0], [0; 3]]);
        }
        assert!(allocator::count(0) - before < apart_bytes * 3 / 10);
    }
}
