//! A map from bytes to bytes for the large forms of hashes and sets: lean, and without a pause however far it grows.
//!
//! `linear_hashing` over buckets of a few dozen entries, each bucket one buffer ([`bucket`]). The buckets stand in `segments`.
//!
//! Used by `hash` and `set`, which decide what keys and values mean. Nothing here knows limits or configuration.
//!
//! All maps of the process have one hash, whose secret is drawn when it starts: a cursor names the same place in each of them. So a
//! client's walk goes on when a command has put a new collection in place of the old one.

mod bucket;
mod builder;
mod large_entry;

#[cfg(test)]
mod tests;

use std::hash::{BuildHasher, Hasher};

use super::linear_hashing::{self, depth_of, origin_of};
use super::object::extrapolate;
use super::segments::{self, Segments};
use crate::base::hash::SeededState;
use crate::base::random::Random;
use crate::base::sharing::Share;
use crate::keyspace::defragmentation::Mover;
use bucket::{Bucket, LargeFigures};
pub use builder::MapBuilder;

/// Entries per bucket, on average over all buckets, from which on the map grows: those about to be split hold up to twice
/// as many, those just split half. More would take longer to search, fewer weigh more.
const LOAD_MAX: usize = if cfg!(test) { 4 } else { 16 };
/// Entries per bucket on average below which the map shrinks.
const LOAD_MIN: usize = LOAD_MAX / 4;
/// More in one bucket make the map grow whatever its load.
const BUCKET_MAX_ENTRIES: usize = if cfg!(test) { 64 } else { bucket::MAX_ENTRIES };
/// Draws that may meet no entry before they are counted instead. A map of usual shape gets here once in 10^8 times.
const RANDOM_DRAWS_MAX: usize = 256;
/// Buckets that stand together. During a snapshot, a write copies them together.
const SEGMENT_BUCKETS: usize = if cfg!(test) { 8 } else { 64 };

/// Keys and values, both any bytes; a set has empty values.
#[derive(Clone, Debug, Default)]
pub struct PackedMap {
    /// None as long as nothing was inserted.
    buckets: Segments<Bucket, SEGMENT_BUCKETS>,
    len: usize,
    /// No bucket has more entries: what random draws go by.
    fullest: usize,
    /// The same of what buckets have been found with since their number was a power of two. When it is one again, each was split in
    /// between and looked at. Entries that come in the order of a scan of another map fill few buckets at first.
    fullest_lately: usize,
    large: LargeFigures,
    hasher: SeededState,
}

impl PackedMap {
    pub fn new() -> PackedMap {
        PackedMap::default()
    }

    /// An empty map that is about to get so many entries. It will split no bucket for them.
    pub fn for_entries(count: usize) -> PackedMap {
        PackedMap::with_buckets(count.div_ceil(LOAD_MAX))
    }

    /// An empty map. If it gets the entries of a map with as many buckets in their order, it has that order too.
    pub(super) fn with_buckets(count: usize) -> PackedMap {
        let mut map = PackedMap::default();
        (0..count).for_each(|_| map.buckets.push(Bucket::default()));
        map
    }

    pub(super) fn buckets_count(&self) -> usize {
        self.buckets.len()
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value at `key`.
    #[inline]
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        if self.len == 0 {
            return None;
        }
        let hash = self.hash(key);
        let bucket = &self.buckets[self.bucket_of(hash)];
        bucket.find(tag_of(hash), key).map(|place| bucket.value(place, key.len()))
    }

    #[inline]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
    }

    /// Sets the value at `key`; true when the key is new. A value of the same length is written over the old one.
    pub fn insert(&mut self, key: &[u8], value: &[u8]) -> bool {
        if self.buckets.len() == 0 {
            self.buckets.push(Bucket::default());
        }
        let (hash, mut large) = (self.hash(key), self.large);
        let index = self.bucket_of(hash);
        let bucket = &mut self.buckets[index];
        let found = bucket.find(tag_of(hash), key);
        match found {
            Some(place) => {
                bucket.replace(place, tag_of(hash), key, value, &mut large);
                self.large = large;
            }
            None => self.push(hash, key, value),
        }
        found.is_none()
    }

    /// Adds an entry whose key is not there.
    fn push(&mut self, hash: u64, key: &[u8], value: &[u8]) {
        let mut index = self.bucket_of(hash);
        // Only who chooses keys by what scans have told of their hashes gets a bucket this full.
        while self.buckets[index].len() >= BUCKET_MAX_ENTRIES {
            self.grow();
            index = self.bucket_of(hash);
        }
        let mut large = self.large;
        let bucket = &mut self.buckets[index];
        bucket.push(tag_of(hash), key, value, &mut large);
        let count = bucket.len();
        self.large = large;
        self.note_fullest(count);
        self.len += 1;
        if self.len > self.buckets.len() * LOAD_MAX {
            self.grow();
        }
    }

    /// Removes `key`; whether it was there.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        if self.len == 0 {
            return false;
        }
        let (hash, mut large) = (self.hash(key), self.large);
        let index = self.bucket_of(hash);
        let bucket = &mut self.buckets[index];
        let Some(place) = bucket.find(tag_of(hash), key) else { return false };
        bucket.remove(place, &mut large);
        self.large = large;
        self.len -= 1;
        if self.len < self.buckets.len() * LOAD_MIN && self.buckets.len() > 1 {
            self.shrink();
        }
        true
    }

    /// Every entry once, in no particular order.
    pub fn iter(&self) -> Iter<'_> {
        Iter { buckets: self.buckets.iter(), entries: bucket::Iter::default() }
    }

    /// Any entry, each with the same probability; `None` when there is none.
    pub fn random(&self, random: &mut Random) -> Option<(&[u8], &[u8])> {
        if self.len == 0 {
            return None;
        }
        // A place in a bucket as full as the fullest is drawn until there is an entry in it: every few draws, as a rule.
        for _ in 0..RANDOM_DRAWS_MAX {
            let bucket = &self.buckets[random.below(self.buckets.len() as u64) as usize];
            if let Some(entry) = bucket.nth(random.below(self.fullest as u64) as usize) {
                return Some(entry);
            }
        }
        let mut nth = random.below(self.len as u64) as usize;
        for bucket in self.buckets.iter() {
            match nth.checked_sub(bucket.len()) {
                None => return bucket.nth(nth),
                Some(left) => nth = left,
            }
        }
        None
    }

    /// Visits entries from `cursor` (0 at the beginning) on until about `count` were visited; returns where to go on, 0 at the
    /// end. An entry that is there from the first call to the last is visited at least once.
    ///
    /// The walk is in order of the hashes read backwards, bit by bit. There a bucket is one stretch, a split one two
    /// stretches side by side: the cursor, a place in that order, means the same however many buckets there are, and all
    /// that is in front of it has been visited. The number that is returned has the bits in the hash's own order, so it is
    /// the index of a bucket.
    pub fn scan(&self, cursor: u64, count: usize, visit: &mut dyn FnMut(&[u8], &[u8])) -> u64 {
        if self.len == 0 {
            return 0;
        }
        let mut place = cursor.reverse_bits();
        let mut visited = 0;
        loop {
            let index = self.bucket_of(place.reverse_bits());
            let bucket = &self.buckets[index];
            bucket.iter().for_each(|(key, value)| visit(key, value));
            // A bucket that is empty costs a little, too.
            visited += bucket.len().max(1);
            let stretch = u64::MAX.checked_shr(depth_of(index, self.buckets.len())).unwrap_or(0);
            match (place | stretch).checked_add(1) {
                None => return 0,
                Some(next) => place = next,
            }
            if visited >= count {
                return place.reverse_bits();
            }
        }
    }

    /// Visits the entries that a scan meets from the cursor `from` up to the cursor `until`, and no others. The cursors
    /// may be those of another map.
    pub fn scan_between(&self, from: u64, until: u64, visit: &mut dyn FnMut(&[u8], &[u8])) {
        let wanted = from.reverse_bits()..=until.reverse_bits().wrapping_sub(1);
        let mut cursor = from;
        loop {
            cursor = self.scan(cursor, 1, &mut |key, value| {
                if wanted.contains(&self.hash(key).reverse_bits()) {
                    visit(key, value);
                }
            });
            if cursor == 0 || !wanted.contains(&cursor.reverse_bits()) {
                return;
            }
        }
    }

    /// The entries of all buckets that may have a key whose hash ends in these `bits` bits.
    pub fn near_hash(&self, low_bits: u64, bits: u32) -> impl Iterator<Item = (&[u8], &[u8])> {
        let first = if self.buckets.len() == 0 { 0 } else { self.bucket_of(low_bits) };
        (first..self.buckets.len()).step_by(1 << bits).flat_map(|index| self.buckets[index].iter())
    }

    /// Bytes allocated; see `Object::memory_bytes`.
    pub fn memory_bytes(&self, samples: usize) -> usize {
        let buckets = self.buckets.iter().map(|bucket| (bucket.len(), bucket.memory_bytes()));
        let buckets = extrapolate(buckets, self.len, samples);
        self.buckets.memory_bytes() + buckets + self.large.bytes
    }

    /// Allocations, about.
    pub fn free_effort(&self) -> usize {
        self.buckets.len() + self.large.count
    }

    /// Frees buckets from the last, one for each of `budget`, which it takes them off; true when none is left. The map is of no
    /// other use after.
    pub fn dismantle(&mut self, budget: &mut usize) -> bool {
        self.buckets.dismantle(budget, |_| 1)
    }

    /// The hash of a key, which is the same in all maps.
    #[inline]
    pub fn hash(&self, key: &[u8]) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(key);
        hasher.finish()
    }

    /// The bucket in which keys with `hash` belong. There must be buckets.
    #[inline]
    fn bucket_of(&self, hash: u64) -> usize {
        linear_hashing::bucket_of(hash, self.buckets.len())
    }

    /// One bucket more, which takes its entries from the one whose turn it is.
    fn grow(&mut self) {
        let (origin, bit) = origin_of(self.buckets.len());
        let hasher = self.hasher.clone();
        let goes_up = |key: &[u8]| {
            let mut hasher = hasher.build_hasher();
            hasher.write(key);
            hasher.finish() >> bit & 1 == 1
        };
        let lower = &mut self.buckets[origin];
        let upper = lower.split(goes_up);
        let count = lower.len().max(upper.len());
        self.note_fullest(count);
        self.buckets.push(upper);
        if self.buckets.len().is_power_of_two() {
            self.fullest = std::mem::take(&mut self.fullest_lately);
        }
    }

    /// A bucket has been found with so many entries.
    #[inline]
    fn note_fullest(&mut self, count: usize) {
        self.fullest = self.fullest.max(count);
        self.fullest_lately = self.fullest_lately.max(count);
    }

    /// One bucket less: the last one goes back to where it came from, unless both together were too full.
    fn shrink(&mut self) {
        let last = self.buckets.len() - 1;
        let (lower, _) = origin_of(last);
        if self.buckets[last].len() + self.buckets[lower].len() > BUCKET_MAX_ENTRIES / 2 {
            return;
        }
        let Some(last) = self.buckets.pop() else { return };
        let lower = &mut self.buckets[lower];
        lower.merge(last);
        let count = lower.len();
        self.fullest = self.fullest.max(count);
        // Buckets that are not split again before their number is a power of two count as they did.
        self.fullest_lately = self.fullest;
    }

    /// Defragments one part, for `Object::move_part`.
    pub(in crate::keyspace) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        self.buckets.move_part(part, mover, Bucket::move_blocks)
    }
}

impl Share for PackedMap {
    fn share(&mut self) -> Self {
        PackedMap { buckets: self.buckets.share(), hasher: self.hasher.clone(), ..*self }
    }
}

/// The part of a hash that tells most keys of a bucket apart; the other end of it chooses the bucket.
#[inline]
fn tag_of(hash: u64) -> u8 {
    (hash >> (u64::BITS - u8::BITS)) as u8
}

/// Entries of a map, bucket by bucket.
#[derive(Clone)]
pub struct Iter<'a> {
    buckets: segments::Iter<'a, Bucket>,
    entries: bucket::Iter<'a>,
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a [u8], &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(entry) = self.entries.next() {
                return Some(entry);
            }
            self.entries = self.buckets.next()?.iter();
        }
    }
}
