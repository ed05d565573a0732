//! The fields of one large hash that have an expiry. They are kept apart from the others, so that those pay nothing.
//!
//! ```text
//! map     field -> value, expiry (6 bytes, little-endian)
//! order   one word for each field, sorted: expiry (46 bits), the low bits of the field's hash (18 bits)
//! ```
//!
//! The order has no copy of a field's name. The bits of the hash name the bucket of the map in which to look.

use crate::base::clock::UnixMillis;
use crate::base::random::Random;
use crate::base::sharing::{CopyOnWrite, Share};
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::packed_map::{self, PackedMap};

/// The latest expiry of a field, in the year 4199. Redis has the same limit.
pub const FIELD_EXPIRY_MAX: UnixMillis = UnixMillis((1 << (u64::BITS - HASH_BITS)) - 1);

const HASH_BITS: u32 = 18;
const HASH_MASK: u64 = (1 << HASH_BITS) - 1;
pub const EXPIRY_BYTES: usize = 6;
/// A run of the order with more words is split.
const RUN_WORDS_MAX: usize = if cfg!(test) { 8 } else { 256 };
/// A run grows by this many words at a time.
const RUN_GROWTH_WORDS: usize = 4;

/// A field, its value and its expiry.
pub type ExpiringField<'a> = (&'a [u8], &'a [u8], UnixMillis);

#[derive(Clone, Debug, Default)]
pub struct ExpiringFields {
    map: PackedMap,
    /// Sorted words, in runs that are not empty. The same word may occur several times.
    order: Vec<CopyOnWrite<Vec<u64>>>,
}

impl ExpiringFields {
    pub fn len(&self) -> usize {
        self.map.len()
    }

    pub fn is_empty(&self) -> bool {
        self.map.is_empty()
    }

    /// The value and the expiry of a field.
    pub fn get(&self, field: &[u8]) -> Option<(&[u8], UnixMillis)> {
        self.map.get(field).map(split)
    }

    pub fn earliest(&self) -> Option<UnixMillis> {
        self.order.first()?.first().copied().map(expiry_of)
    }

    /// Counts the fields whose expiry is before `now`.
    pub fn count_before(&self, now: UnixMillis) -> usize {
        let counts = self.order.iter().map(|run| run.partition_point(|word| expiry_of(*word) < now));
        counts.take_while(|count| *count > 0).sum()
    }

    /// Sets a field, and returns whether it is new. The expiry is [`clamped`].
    pub fn insert(&mut self, field: &[u8], value: &[u8], expiry: UnixMillis) -> bool {
        let expiry = clamped(expiry);
        let before = self.get(field).map(|(_, before)| before);
        if before != Some(expiry) {
            if let Some(before) = before {
                self.remove_word(self.word(field, before));
            }
            self.insert_word(self.word(field, expiry));
        }
        self.map.insert(field, &[value, &expiry.get().to_le_bytes()[..EXPIRY_BYTES]].concat())
    }

    /// Removes a field, and returns whether it was there.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        let Some((_, expiry)) = self.get(field) else { return false };
        self.remove_word(self.word(field, expiry));
        self.map.remove(field)
    }

    /// A field with the earliest expiry, if that is before `now`.
    pub fn first_before(&self, now: UnixMillis) -> Option<&[u8]> {
        let word = self.order.first()?.first().copied().filter(|word| expiry_of(*word) < now)?;
        let mut near = self.map.near_hash(word & HASH_MASK, HASH_BITS);
        near.find(|(_, stored)| split(stored).1 == expiry_of(word)).map(|(field, _)| field)
    }

    pub fn iter(&self) -> Iter<'_> {
        Iter(self.map.iter())
    }

    pub fn random(&self, random: &mut Random) -> Option<ExpiringField<'_>> {
        self.map.random(random).map(unpack)
    }

    /// As [`PackedMap::scan`], through these fields and the `plain` ones together. The larger map decides how far a
    /// step goes. All maps have the same order, so a field that moves between the two is not missed.
    pub fn scan_with(
        &self,
        plain: &PackedMap,
        cursor: u64,
        count: usize,
        visit: &mut impl FnMut(&[u8], &[u8], Option<UnixMillis>),
    ) -> u64 {
        let is_larger = self.len() > plain.len();
        let (larger, smaller) = if is_larger { (&self.map, plain) } else { (plain, &self.map) };
        let mut visit_of = |has_expiry: bool, field: &[u8], stored: &[u8]| match has_expiry.then(|| split(stored)) {
            Some((value, expiry)) => visit(field, value, Some(expiry)),
            None => visit(field, stored, None),
        };
        let next = larger.scan(cursor, count, &mut |field, stored| visit_of(is_larger, field, stored));
        smaller.scan_between(cursor, next, &mut |field, stored| visit_of(!is_larger, field, stored));
        next
    }

    /// Bytes allocated; see `Object::memory_bytes`.
    pub fn memory_bytes(&self, samples: usize) -> usize {
        let runs = self.order.iter().map(|run| (run.len(), run.capacity() * size_of::<u64>()));
        let order = crate::keyspace::object::extrapolate(runs, self.len(), samples);
        size_of::<Self>() + self.map.memory_bytes(samples) + self.order.capacity() * size_of::<Vec<u64>>() + order
    }

    pub fn free_effort(&self) -> usize {
        self.map.free_effort() + self.order.len()
    }

    /// As [`PackedMap::dismantle`].
    pub fn dismantle(&mut self, budget: &mut usize) -> bool {
        let kept = self.order.len().saturating_sub(*budget);
        *budget -= self.order.len() - kept;
        self.order.truncate(kept);
        kept == 0 && self.map.dismantle(budget)
    }

    fn word(&self, field: &[u8], expiry: UnixMillis) -> u64 {
        expiry.get().cast_unsigned() << HASH_BITS | self.map.hash(field) & HASH_MASK
    }

    /// The index of the first run whose last word is not less than `word`.
    fn run_of(&self, word: u64) -> usize {
        self.order.partition_point(|run| run.last().is_some_and(|last| *last < word))
    }

    fn insert_word(&mut self, word: u64) {
        if self.order.is_empty() {
            self.order = vec![CopyOnWrite::default()];
        }
        let index = self.run_of(word).min(self.order.len() - 1);
        let run = &mut *self.order[index];
        if run.len() == run.capacity() {
            run.reserve_exact(RUN_GROWTH_WORDS);
        }
        run.insert(run.partition_point(|other| *other < word), word);
        if run.len() > RUN_WORDS_MAX {
            let upper = run.split_off(run.len() / 2);
            run.shrink_to_fit();
            self.order.insert(index + 1, upper.into());
        }
    }

    fn remove_word(&mut self, word: u64) {
        let index = self.run_of(word);
        let run = &mut *self.order[index];
        let at = run.binary_search(&word).expect("each field has a word");
        run.remove(at);
        if run.is_empty() {
            self.order.remove(index);
        } else if run.capacity() > 2 * run.len() + RUN_GROWTH_WORDS {
            run.shrink_to_fit();
        }
    }

    /// Defragments one part, for `Object::move_part`.
    pub(in crate::keyspace) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        if part == 0 {
            mover.list(&mut self.order);
        }
        self.order.get_mut(part).map(|run| run.unshared().map(|run| mover.list(run))).is_some()
            | self.map.move_part(part, mover)
    }
}

impl Share for ExpiringFields {
    fn share(&mut self) -> Self {
        ExpiringFields { map: self.map.share(), order: self.order.iter_mut().map(Share::share).collect() }
    }
}

/// Brings an expiry into the range that a hash can store: 1 to [`FIELD_EXPIRY_MAX`].
pub fn clamped(expiry: UnixMillis) -> UnixMillis {
    expiry.clamp(UnixMillis(1), FIELD_EXPIRY_MAX)
}

fn expiry_of(word: u64) -> UnixMillis {
    UnixMillis((word >> HASH_BITS).cast_signed())
}

/// Splits what the map has for a field into the value and the expiry.
fn split(stored: &[u8]) -> (&[u8], UnixMillis) {
    let (value, [a, b, c, d, e, f]) = stored.split_last_chunk::<EXPIRY_BYTES>().expect("an expiry ends each value");
    (value, UnixMillis(i64::from_le_bytes([*a, *b, *c, *d, *e, *f, 0, 0])))
}

fn unpack<'a>((field, stored): (&'a [u8], &'a [u8])) -> ExpiringField<'a> {
    let (value, expiry) = split(stored);
    (field, value, expiry)
}

/// The fields in no particular order.
#[derive(Clone)]
pub struct Iter<'a>(packed_map::Iter<'a>);

impl<'a> Iterator for Iter<'a> {
    type Item = ExpiringField<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(unpack)
    }
}
