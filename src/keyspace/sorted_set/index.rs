//! The index of a large sorted set: from the hash of a member to the leaf that has it. It has no copy of the member.
//!
//! ```text
//! word   the member's hash (32 bits), the id of its leaf (32 bits)
//! ```
//!
//! A bucket is a sorted run of words. The highest bits of a hash choose the bucket (`linear_hashing`), and the next ones
//! tell about where in it the word stands. So a look-up reads only adjacent cache lines. Members may have the same hash, and
//! even the same word: `leaves` compares their bytes.

use std::hash::{BuildHasher, Hasher};

use crate::base::hash::SeededState;
use crate::base::sharing::Share;
use crate::base::vectors::prefetch;
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::entry::room_for;
use crate::keyspace::linear_hashing::{bucket_of, depth_of, origin_of};
use crate::keyspace::object::extrapolate;
use crate::keyspace::segments::Segments;

/// Words per bucket, on average, from which on the index grows, and below which it shrinks.
const LOAD_MAX: usize = if cfg!(test) { 4 } else { 48 };
const LOAD_MIN: usize = LOAD_MAX / 4;
const SEGMENT_BUCKETS: usize = if cfg!(test) { 8 } else { 256 };
/// Hashes are even, so half of one is a cursor of 31 bits, which any client can hold. Tests use few bits, so that hashes collide.
const HASH_MASK: u32 = if cfg!(test) { 0xfffe_000e } else { !1 };

/// Names a leaf for as long as it stays in its place in `leaves`.
pub type LeafId = u32;

/// A member with its hash.
#[derive(Clone, Copy, Debug, Default)]
pub struct Hashed<'a> {
    pub bytes: &'a [u8],
    pub hash: u32,
}

/// One word for each member.
#[derive(Clone, Debug)]
pub struct MemberIndex {
    /// At least one.
    buckets: Segments<Vec<u64>, SEGMENT_BUCKETS>,
    len: usize,
    hasher: SeededState,
}

impl Default for MemberIndex {
    fn default() -> Self {
        let mut buckets = Segments::default();
        buckets.push(Vec::new());
        MemberIndex { buckets, len: 0, hasher: SeededState::default() }
    }
}

impl MemberIndex {
    /// Fills an empty index at once. `leaf_of` gets the position of a hash in `hashes`.
    pub fn fill(&mut self, hashes: &[u32], leaf_of: impl Fn(usize) -> LeafId) {
        assert_eq!(self.len, 0, "the index is empty");
        let mut lens = vec![0; hashes.len().div_ceil(LOAD_MAX).max(1)];
        let count = lens.len();
        let indexes = || hashes.iter().map(|hash| bucket_of(hash.reverse_bits().into(), count));
        indexes().for_each(|index| lens[index] += 1);
        let mut buckets: Vec<Vec<u64>> = lens.into_iter().map(Vec::with_capacity).collect();
        for (position, index) in indexes().enumerate() {
            buckets[index].push(word_of(hashes[position], leaf_of(position)));
        }
        self.buckets = Segments::default();
        for mut words in buckets {
            words.sort_unstable();
            self.buckets.push(words);
        }
        self.len = hashes.len();
    }

    /// A member has the same hash in all sets of the process. So a scan goes on in a set that has replaced another.
    #[inline]
    pub fn hashed<'a>(&self, bytes: &'a [u8]) -> Hashed<'a> {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(bytes);
        Hashed { bytes, hash: (hasher.finish() >> u32::BITS) as u32 & HASH_MASK }
    }

    /// The leaf of each member that has this hash, in ascending order.
    #[inline]
    pub fn leaves_of(&self, hash: u32) -> impl Iterator<Item = LeafId> {
        let (index, at) = self.seek(word_of(hash, 0));
        self.buckets[index][at..].iter().take_while(move |word| hash_of(**word) == hash).map(|word| *word as LeafId)
    }

    /// The hashes that several members have, each once.
    pub fn shared_hashes(&self) -> impl Iterator<Item = u32> {
        let runs = self.buckets.iter().flat_map(|words| words.chunk_by(|one, next| hash_of(*one) == hash_of(*next)));
        runs.filter(|run| run.len() > 1).map(|run| hash_of(run[0]))
    }

    /// A hint that the words of this hash are needed soon.
    #[inline]
    pub fn prefetch(&self, hash: u32) {
        let (index, at) = self.guess(hash);
        prefetch(self.buckets[index].as_ptr().wrapping_add(at).cast());
    }

    pub fn insert(&mut self, hash: u32, leaf: LeafId) {
        let (index, at) = self.seek(word_of(hash, leaf));
        let words = &mut self.buckets[index];
        if words.len() == words.capacity() {
            words.reserve_exact(room_for(size_of_val(&words[..]) + 1) / size_of::<u64>() - words.len());
        }
        words.insert(at, word_of(hash, leaf));
        self.len += 1;
        if self.len > self.buckets.len() * LOAD_MAX {
            self.grow();
        }
    }

    /// # Panics
    /// The leaf has no member with this hash.
    pub fn remove(&mut self, hash: u32, leaf: LeafId) {
        let (index, at) = self.seek(word_of(hash, leaf));
        let words = &mut self.buckets[index];
        assert_eq!(words.remove(at), word_of(hash, leaf), "each member has a word");
        if words.capacity() > 2 * words.len() + LOAD_MIN {
            words.shrink_to_fit();
        }
        self.len -= 1;
        if self.len < self.buckets.len() * LOAD_MIN && self.buckets.len() > 1 {
            self.shrink();
        }
    }

    /// Notes that a member has moved to another leaf.
    ///
    /// # Panics
    /// The leaf `from` has had no member with this hash.
    pub fn redirect(&mut self, hash: u32, from: LeafId, to: LeafId) {
        let (index, at) = self.seek(word_of(hash, 0));
        let words = &mut self.buckets[index][at..];
        let len = words.iter().take_while(|word| hash_of(**word) == hash).count();
        let run = &mut words[..len];
        *run.iter_mut().find(|word| **word as LeafId == from).expect("each member has a word") = word_of(hash, to);
        run.sort_unstable();
    }

    /// Visits about `count` hashes from `cursor` on, in ascending order, once for each leaf that has them. Returns the hash
    /// to go on with, or 0 at the end.
    pub fn scan(&self, cursor: u32, count: usize, mut visit: impl FnMut(u32, LeafId)) -> u32 {
        let (mut from, mut left) = (cursor, count.max(1));
        loop {
            let (index, at) = self.seek(word_of(from, 0));
            let words = &self.buckets[index][at..];
            for run in words.chunk_by(|one, next| hash_of(*one) == hash_of(*next)) {
                if left == 0 {
                    return hash_of(run[0]);
                }
                run.chunk_by(|one, next| one == next).for_each(|same| visit(hash_of(same[0]), same[0] as LeafId));
                left = left.saturating_sub(run.len());
            }
            let span = u32::MAX.checked_shr(depth_of(index, self.buckets.len())).unwrap_or(0);
            let Some(next) = (from | span).checked_add(1) else { return 0 };
            from = next;
            // An empty bucket costs a little, too.
            if words.is_empty() {
                let Some(rest) = left.checked_sub(1) else { return from };
                left = rest;
            }
        }
    }

    /// Bytes allocated; see `Object::memory_bytes`.
    pub fn memory_bytes(&self, samples: usize) -> usize {
        let buckets = self.buckets.iter().map(|words| (words.len(), words.capacity() * size_of::<u64>()));
        self.buckets.memory_bytes() + extrapolate(buckets, self.len, samples)
    }

    /// Allocations, about.
    pub fn free_effort(&self) -> usize {
        self.buckets.len()
    }

    /// Frees parts, for `Object::dismantle`.
    pub fn dismantle(&mut self, budget: &mut usize) -> bool {
        self.buckets.dismantle(budget, |_| 1)
    }

    /// Defragments one part, for `Object::move_part`.
    pub(in crate::keyspace) fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        self.buckets.move_part(part, mover, |words, mover| mover.list(words))
    }

    /// The bucket of a hash, and where the hash would stand if those of that bucket were spread evenly.
    #[inline]
    fn guess(&self, hash: u32) -> (usize, usize) {
        let index = bucket_of(hash.reverse_bits().into(), self.buckets.len());
        let fraction = (u64::from(hash) << depth_of(index, self.buckets.len())) as u32;
        (index, ((u64::from(fraction) * self.buckets[index].len() as u64) >> u32::BITS) as usize)
    }

    /// The bucket of a word, and how many words in it are less.
    #[inline]
    fn seek(&self, word: u64) -> (usize, usize) {
        /// The guess is nearly always off by less than half of this.
        const NEAR_WORDS: usize = 16;
        let (index, guess) = self.guess(hash_of(word));
        let words = &self.buckets[index][..];
        let start = guess.saturating_sub(NEAR_WORDS / 2).min(words.len().saturating_sub(NEAR_WORDS));
        let near = words[start..].first_chunk::<NEAR_WORDS>().filter(|near| {
            (start == 0 || near[0] < word) && (start + NEAR_WORDS == words.len() || word <= near[NEAR_WORDS - 1])
        });
        let is_less = |other: &u64| *other < word;
        (
            index,
            near.map_or_else(
                || words.partition_point(is_less),
                |near| start + near.iter().filter(|other| is_less(other)).count(),
            ),
        )
    }

    fn grow(&mut self) {
        let (origin, bit) = origin_of(self.buckets.len());
        let lower = &mut self.buckets[origin];
        let upper = lower.split_off(lower.partition_point(|word| word << bit >> (u64::BITS - 1) == 0));
        *lower = lower.to_vec();
        self.buckets.push(upper);
    }

    fn shrink(&mut self) {
        let upper = self.buckets.pop().expect("there are two buckets");
        let (origin, _) = origin_of(self.buckets.len());
        self.buckets[origin] = [&self.buckets[origin][..], &upper[..]].concat();
    }

    /// Asserts everything that must hold between calls, and returns the number of words.
    #[cfg(test)]
    pub fn check(&self) -> usize {
        for (index, words) in self.buckets.iter().enumerate() {
            assert!(words.is_sorted() && words.iter().all(|word| self.guess(hash_of(*word)).0 == index));
        }
        assert_eq!(self.buckets.iter().map(Vec::len).sum::<usize>(), self.len);
        assert!(self.len <= self.buckets.len() * LOAD_MAX && (self.buckets.len() - 1) * LOAD_MIN <= self.len);
        self.len
    }
}

impl Share for MemberIndex {
    fn share(&mut self) -> Self {
        MemberIndex { buckets: self.buckets.share(), len: self.len, hasher: self.hasher.clone() }
    }
}

#[inline]
fn word_of(hash: u32, leaf: LeafId) -> u64 {
    u64::from(hash) << u32::BITS | u64::from(leaf)
}

#[inline]
fn hash_of(word: u64) -> u32 {
    (word >> u32::BITS) as u32
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// Hashes that are spread, that crowd into one bucket, and that repeat.
    fn any_hash() -> impl Strategy<Value = u32> {
        prop_oneof![any::<u32>(), 0..100u32, 0..1u32 << 29, Just(u32::MAX)]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(crate::base::assertions::repetitions(64)))]

        #[test]
        fn does_what_a_sorted_list_does(
            first in proptest::collection::vec(any_hash(), 0..200),
            steps in proptest::collection::vec((0..4u8, any_hash(), 0..4u32), 0..300),
            count in 1..20usize,
        ) {
            let mut index = MemberIndex::default();
            index.fill(&first, |position| position as LeafId % 3);
            let mut model: Vec<(u32, LeafId)> = first.iter().copied().zip((0..3).cycle()).collect();
            for (kind, hash, leaf) in steps {
                let old = (kind > 0 && !model.is_empty()).then(|| model.swap_remove(hash as usize % model.len()));
                match old {
                    None => {
                        index.insert(hash, leaf);
                        model.push((hash, leaf));
                    }
                    Some((hash, from)) if kind == 1 => {
                        index.redirect(hash, from, leaf);
                        model.push((hash, leaf));
                    }
                    Some((hash, leaf)) => index.remove(hash, leaf),
                }
                prop_assert_eq!(index.check(), model.len());
                model.sort_unstable();
                let expected = model.iter().filter(|(other, _)| *other == hash).map(|(_, leaf)| *leaf);
                prop_assert!(index.leaves_of(hash).eq(expected));
            }
            let (mut seen, mut cursor) = (Vec::new(), 0);
            for _ in 0..=model.len() + index.buckets.len() {
                cursor = index.scan(cursor, count, |hash, leaf| seen.push((hash, leaf)));
                if cursor == 0 {
                    break;
                }
            }
            prop_assert_eq!((cursor, seen), (0, Vec::from_iter(BTreeSet::from_iter(model))));
        }
    }
}
