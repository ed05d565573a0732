//! What a stream remembers of `XADD IDMP` and `XADD IDMPAUTO`: for each producer its latest idempotent ids, each with the
//! entry that it added. A producer that repeats a request gets that entry's id, and nothing is added.
//!
//! An idempotent id is as old as the milliseconds in the id of its entry say. No timer removes old ones: lookups skip
//! them, and each new id removes those of its own producer and of the next producer in turn.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, RangeInclusive};

use super::id::StreamId;
use crate::keyspace::trail::{Ending, Trail};

/// How long, and how many, idempotent ids are remembered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub duration_s: u64,
    /// For each producer.
    pub ids_max: u64,
}

impl Retention {
    pub const DEFAULT: Retention = Retention { duration_s: 100, ids_max: 100 };
    pub const DURATIONS_S: RangeInclusive<u64> = 1..=86_400;
    pub const SIZES: RangeInclusive<u64> = 1..=10_000;

    fn has_expired(self, entry: StreamId, now_ms: i64) -> bool {
        entry.ms.saturating_add(self.duration_s.saturating_mul(1000)) < now_ms.max(0).cast_unsigned()
    }
}

/// The idempotent ids of one stream.
#[derive(Clone, Debug)]
pub struct Idempotency {
    retention: Retention,
    producers: BTreeMap<Box<[u8]>, Producer>,
    /// The producer whose expired ids were removed last.
    swept: Box<[u8]>,
    /// Ids ever recorded.
    pub added_count: u64,
    /// Requests that were repetitions. Replicas and append-only files are not told of them.
    pub duplicates_count: u64,
    trail: Trail<Idempotency>,
}

/// The idempotent ids of one producer. Both collections have the same ids.
#[derive(Clone, Debug, Default)]
pub struct Producer {
    oldest_first: VecDeque<Box<[u8]>>,
    entries: BTreeMap<Box<[u8]>, StreamId>,
    /// An id was recorded for an earlier entry than the one before it, as `XIDMPRECORD` allows.
    is_unordered: bool,
}

impl Producer {
    /// Each idempotent id with its entry, the oldest first.
    pub fn ids(&self) -> impl ExactSizeIterator<Item = (&[u8], StreamId)> {
        self.oldest_first.iter().map(|id| (&**id, self.entries[id]))
    }

    /// What gives an id of the producer `name` its `old` place and entry again. The id is the newest then, or missing.
    fn inverse(&self, name: &[u8], id: &[u8], old: Option<(usize, StreamId)>) -> impl FnOnce(&mut Idempotency) + use<> {
        let [name, id] = [name, id].map(Box::<[u8]>::from);
        let was_unordered = self.is_unordered;
        move |state: &mut Idempotency| {
            let mut producer = state.producers.remove(&name).unwrap_or_default();
            producer.is_unordered = was_unordered;
            if producer.entries.remove(&id).is_some() {
                producer.oldest_first.pop_back();
            }
            if let Some((place, entry)) = old {
                producer.oldest_first.insert(place, id.clone());
                producer.entries.insert(id, entry);
            }
            state.producers.extend((!producer.entries.is_empty()).then_some((name, producer)));
        }
    }

    /// How many ids have not expired at `now_ms`.
    fn live_count(&self, retention: Retention, now_ms: i64) -> usize {
        if self.is_unordered {
            return self.entries.values().filter(|entry| !retention.has_expired(**entry, now_ms)).count();
        }
        self.entries.len() - self.oldest_first.partition_point(|id| retention.has_expired(self.entries[id], now_ms))
    }
}

impl Idempotency {
    pub fn new(retention: Retention) -> Idempotency {
        Idempotency {
            retention,
            producers: BTreeMap::new(),
            swept: Box::default(),
            added_count: 0,
            duplicates_count: 0,
            trail: Trail::default(),
        }
    }

    pub fn retention(&self) -> Retention {
        self.retention
    }

    /// Whether this says no more than a stream without idempotent ids says, on a server with the default limits.
    pub fn is_unused(&self) -> bool {
        self.retention == Retention::DEFAULT && self.producers.is_empty() && self.added_count == 0
    }

    /// Sets the limits. If they change, all ids are forgotten, as in Redis.
    pub fn set_retention(&mut self, retention: Retention) {
        if std::mem::replace(&mut self.retention, retention) != retention {
            let old = std::mem::take(&mut self.producers);
            self.trail.add(|state| state.producers = old);
        }
    }

    /// The producers by name. Some of their ids may have expired.
    pub fn producers(&self) -> impl ExactSizeIterator<Item = (&[u8], &Producer)> {
        self.producers.iter().map(|(name, producer)| (&**name, producer))
    }

    /// How many producers have ids that have not expired, and how many such ids there are.
    pub fn tracked(&self, now_ms: i64) -> (usize, usize) {
        let counts = self.producers.values().map(|producer| producer.live_count(self.retention, now_ms));
        counts.fold((0, 0), |(producers, ids), count| (producers + usize::from(count > 0), ids + count))
    }

    /// The entry that the producer has added with this idempotent id, unless the id has expired.
    pub fn find(&self, producer: &[u8], id: &[u8], now_ms: i64) -> Option<StreamId> {
        let entry = *self.producers.get(producer)?.entries.get(id)?;
        (!self.retention.has_expired(entry, now_ms)).then_some(entry)
    }

    /// Remembers the entry of an idempotent id, in place of an earlier one, and removes some expired ids.
    pub fn record(&mut self, producer: &[u8], id: &[u8], entry: StreamId, now_ms: i64) {
        self.prune(producer, now_ms);
        let after = (Bound::Excluded(&*self.swept), Bound::Unbounded);
        let next = self.producers.range::<[u8], _>(after).chain(&self.producers).next().map(|(name, _)| name.clone());
        if let Some(next) = next {
            self.prune(&next, now_ms);
            self.swept = next;
        }
        self.insert(producer, id, entry);
        self.added_count = self.added_count.wrapping_add(1);
    }

    /// Like [`Idempotency::record`], for a stored id: it is not counted, and time plays no part.
    pub fn insert(&mut self, name: &[u8], id: &[u8], entry: StreamId) {
        let producer = self.producers.entry(name.into()).or_default();
        let replaced = producer.entries.insert(id.into(), entry);
        let place = replaced.and_then(|_| producer.oldest_first.iter().position(|other| **other == *id));
        if let Some(place) = place {
            producer.oldest_first.remove(place);
        }
        if self.trail.is_open() {
            self.trail.add(producer.inverse(name, id, place.zip(replaced)));
        }
        producer.is_unordered |= producer.oldest_first.back().is_some_and(|last| producer.entries[last].ms > entry.ms);
        producer.oldest_first.push_back(id.into());
        self.prune(name, 0);
    }

    /// Removes a producer's oldest ids until at most `ids_max` are left and the oldest has not expired at `now_ms`.
    fn prune(&mut self, name: &[u8], now_ms: i64) {
        let Some(producer) = self.producers.get_mut(name) else { return };
        while let Some(oldest) = producer.oldest_first.front()
            && let entry = producer.entries[oldest]
            && (producer.entries.len() as u64 > self.retention.ids_max || self.retention.has_expired(entry, now_ms))
        {
            if self.trail.is_open() {
                self.trail.add(producer.inverse(name, oldest, Some((0, entry))));
            }
            producer.entries.remove(oldest);
            producer.oldest_first.pop_front();
        }
        if producer.entries.is_empty() {
            self.producers.remove(name);
        }
    }

    pub(super) fn open_trail(&mut self) {
        if self.trail.open() {
            let old =
                Idempotency { producers: BTreeMap::new(), swept: self.swept.clone(), trail: Trail::default(), ..*self };
            self.trail
                .add(move |state| *state = Idempotency { producers: std::mem::take(&mut state.producers), ..old });
        }
    }

    pub(super) fn close_trail(&mut self, ending: Ending) {
        std::mem::take(&mut self.trail).close(self, ending);
    }

    /// Bytes allocated, about. The first id of a producer stands for its others.
    pub(super) fn memory_bytes(&self) -> usize {
        let of_producer = |(name, producer): (&[u8], &Producer)| {
            let id_bytes = producer.oldest_first.front().map_or(0, |id| id.len()) + size_of::<Box<[u8]>>();
            name.len() + size_of::<Producer>() + producer.entries.len() * (2 * id_bytes + size_of::<StreamId>())
        };
        size_of::<Idempotency>() + self.producers().map(of_producer).sum::<usize>()
    }

    /// Allocations, about. The first producer stands for the others.
    pub(super) fn free_effort(&self) -> usize {
        self.producers.values().next().map_or(0, |first| self.producers.len() * first.entries.len())
    }

    /// Frees producers, for `Object::dismantle`. Returns whether all are gone.
    pub(super) fn dismantle(&mut self, budget: &mut usize) -> bool {
        while *budget > 0
            && let Some((_, producer)) = self.producers.pop_first()
        {
            *budget = budget.saturating_sub(producer.entries.len());
        }
        self.producers.is_empty()
    }
}

/// The idempotent id that IDMPAUTO gives an entry with these names and values. The order of the pairs does not count.
/// These are the bytes that Redis 8 computes, so that a request which is repeated after a takeover is recognised.
pub fn id_of_content<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> [u8; 16] {
    let (mut sums, mut xors) = ([0u64; 2], [0u64; 2]);
    while let (Some(name), Some(value)) = (words.next(), words.next()) {
        let hash = xxhash_rust::xxh3::xxh3_128(&[name, &(name.len() as u64).to_le_bytes(), value].concat());
        for (half, bits) in [hash as u64, (hash >> 64) as u64].into_iter().enumerate() {
            sums[half] = sums[half].wrapping_add(bits);
            xors[half] ^= bits;
        }
    }
    let (low, high) = (sums[0] ^ xors[1].rotate_left(1), sums[1] ^ xors[0].rotate_left(1));
    (u128::from(high) << 64 | u128::from(low)).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_forgotten_when_they_are_too_many_or_too_old() {
        let mut state = Idempotency::new(Retention { duration_s: 1, ids_max: 2 });
        for (ms, id) in [(1000, b"a"), (1100, b"b"), (1200, b"c")] {
            state.record(b"p", id, StreamId::new(ms, 0), ms.cast_signed());
        }
        assert_eq!(state.find(b"p", b"a", 1200), None);
        assert_eq!(state.find(b"q", b"b", 1200), None);
        assert_eq!(state.find(b"p", b"b", 2100), Some(StreamId::new(1100, 0)));
        assert_eq!(state.find(b"p", b"b", 2101), None);
        assert_eq!(state.tracked(2101), (1, 1));
        // Another producer's request frees the memory.
        state.record(b"q", b"a", StreamId::new(5000, 0), 5000);
        assert_eq!(state.producers().map(|(name, _)| name).collect::<Vec<_>>(), [b"q"]);
        assert_eq!(state.added_count, 4);
    }

    #[test]
    fn live_ids_are_counted_in_any_order_of_their_entries() {
        for times_ms in [[1000, 1100, 5000, 5100], [5000, 1000, 5100, 1100]] {
            let mut state = Idempotency::new(Retention { duration_s: 1, ids_max: 10 });
            times_ms.into_iter().for_each(|ms: u64| state.insert(b"p", &ms.to_le_bytes(), StreamId::new(ms, 0)));
            assert_eq!([1000, 2001, 6001, 7000].map(|now_ms| state.tracked(now_ms)), [(1, 4), (1, 3), (1, 1), (0, 0)]);
        }
    }

    #[test]
    fn the_id_of_a_content_is_the_one_that_redis_stores() {
        let id = |words: &str| u128::from_be_bytes(id_of_content(words.split(' ').map(str::as_bytes)));
        assert_eq!(id("ab c"), 0x16a4_0e6f_3474_4cb4_db57_cd2b_7d19_5a72);
        assert_eq!(id("b 2 b 2"), 0xd827_b477_32c4_b477_d215_9828_e1d2_71f9);
        assert_eq!(id("a 1 b 2"), 0xc5b2_8293_5f77_a531_23e1_ff7a_302a_11f2);
        assert_eq!(id("b 2 a 1"), id("a 1 b 2"));
    }
}
