//! A leaf of the order tree: a run of scored members in order, packed into few allocations whatever their number.
//!
//! Short members lie one behind the other; long ones are boxed each, so that moving entries never moves many bytes.
//! A byte of each member's hash, its *tag*, finds it without its score. Changed by `leaves` alone; knows nothing of other leaves.

use std::cmp::Ordering;
use std::ops::Range;

use super::index::Hashed;
use crate::base::byte_window::{WINDOW_BYTES, Window};
use crate::base::vectors::prefetch_beginning;
use crate::keyspace::defragmentation::Mover;

/// Entries that a leaf holds at most. With so many, it takes four cache lines.
pub const LEAF_MAX: usize = 56;
/// Longest member that lies among the others.
const INLINE_BYTES_MAX: usize = 128;

/// Offsets of inline members fit their type, each entry has a bit in `is_long`, and two windows cover the tags.
const _: () = assert!(LEAF_MAX * INLINE_BYTES_MAX <= u16::MAX as usize && LEAF_MAX < u64::BITS as usize);
const _: () = assert!(WINDOW_BYTES <= LEAF_MAX && LEAF_MAX <= 2 * WINDOW_BYTES && size_of::<Leaf>() <= 256);

/// The order of sorted sets: by score, then by the member's bytes. Scores are never NaN.
#[inline]
pub fn order(one: (f64, &[u8]), other: (f64, &[u8])) -> Ordering {
    one.0.partial_cmp(&other.0).unwrap_or(Ordering::Equal).then_with(|| one.1.cmp(other.1))
}

/// Entries in order.
#[derive(Clone, Debug)]
#[repr(C)]
pub struct Leaf {
    /// Where each entry's member ends in `bytes`; a long one takes none of them.
    ends: [u16; LEAF_MAX],
    tags: [u8; LEAF_MAX],
    scores: Vec<f64>,
    bytes: Vec<u8>,
    /// Bit `i`: the member of entry `i` is the next one of `long`.
    is_long: u64,
    long: Vec<Box<[u8]>>,
}

impl Default for Leaf {
    fn default() -> Self {
        Leaf { ends: [0; _], tags: [0; _], scores: Vec::new(), bytes: Vec::new(), is_long: 0, long: Vec::new() }
    }
}

impl Leaf {
    /// A leaf of at most [`LEAF_MAX`] entries that come in order. It has no spare room.
    pub fn of_sorted(entries: &[(f64, Hashed<'_>)]) -> Leaf {
        let lengths = || entries.iter().map(|(_, member)| member.bytes.len());
        let mut leaf = Leaf {
            scores: entries.iter().map(|(score, _)| *score).collect(),
            bytes: Vec::with_capacity(lengths().filter(|bytes| *bytes <= INLINE_BYTES_MAX).sum()),
            long: Vec::with_capacity(lengths().filter(|bytes| *bytes > INLINE_BYTES_MAX).count()),
            ..Leaf::default()
        };
        for (index, (_, member)) in entries.iter().enumerate() {
            if member.bytes.len() > INLINE_BYTES_MAX {
                leaf.is_long |= 1 << index;
                leaf.long.push(member.bytes.into());
            } else {
                leaf.bytes.extend_from_slice(member.bytes);
            }
            leaf.ends[index] = leaf.bytes.len() as u16;
            leaf.tags[index] = tag_of(member.hash);
        }
        leaf
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.scores.len()
    }

    /// The entry at `index`.
    ///
    /// # Panics
    /// When there is none.
    #[inline]
    pub fn get(&self, index: usize) -> (f64, &[u8]) {
        (self.scores[index], self.member(index))
    }

    /// The last entry of a leaf that is not empty.
    pub fn last(&self) -> (f64, &[u8]) {
        self.get(self.len() - 1)
    }

    #[inline]
    pub fn score(&self, index: usize) -> f64 {
        self.scores[index]
    }

    /// A hint that this score is read soon. Its cache miss then overlaps with that of the member.
    #[inline]
    pub fn prefetch_score(&self, index: usize) {
        prefetch_beginning(&self.scores[index..=index]);
    }

    /// The indexes of the entries whose members may have this hash.
    #[inline]
    pub fn candidates(&self, hash: u32) -> impl Iterator<Item = usize> + use<> {
        const SECOND: usize = LEAF_MAX - WINDOW_BYTES;
        prefetch_beginning(&self.ends);
        let from = |first: usize| Window::of(&self.tags[first..]).positions(tag_of(hash), WINDOW_BYTES);
        let mut bits = (u64::from(from(0)) | u64::from(from(SECOND)) << SECOND) & below(self.len());
        std::iter::from_fn(move || {
            let index = (bits != 0).then_some(bits.trailing_zeros() as usize)?;
            bits &= bits - 1;
            Some(index)
        })
    }

    #[inline]
    pub fn member(&self, index: usize) -> &[u8] {
        if self.is_long >> index & 1 == 1 {
            return &self.long[self.long_before(index)];
        }
        &self.bytes[self.offset(index)..usize::from(self.ends[index])]
    }

    /// Where the member of the entry at `index` begins in `bytes`.
    #[inline]
    fn offset(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |before| usize::from(self.ends[before]))
    }

    #[inline]
    fn long_before(&self, index: usize) -> usize {
        (self.is_long & below(index)).count_ones() as usize
    }

    /// How many entries from the first on satisfy `before`, which holds for none behind one that it does not hold for.
    #[inline]
    pub fn count_while(&self, before: &impl Fn(f64, &[u8]) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = (low + high) / 2;
            let (score, member) = self.get(middle);
            if before(score, member) { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// Where an entry stands, or where it would. Members are looked at only if their scores are equal.
    pub fn position(&self, score: f64, member: &[u8]) -> usize {
        let mut low = self.scores.partition_point(|other| *other < score);
        if self.scores.get(low) != Some(&score) {
            return low;
        }
        let mut high = self.len();
        while low < high {
            let middle = (low + high) / 2;
            if self.scores[middle] == score && self.member(middle) < member { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// Puts an entry at `index` in front of the one that is there. The leaf is not full.
    pub fn insert(&mut self, index: usize, score: f64, Hashed { bytes: member, hash }: Hashed<'_>) {
        let len = self.len();
        assert!(len < LEAF_MAX, "a full leaf is split first");
        let (low, high) = (self.is_long & below(index), self.is_long & !below(index));
        let start = self.offset(index);
        self.is_long = low | high << 1;
        let length = if member.len() > INLINE_BYTES_MAX {
            self.is_long |= 1 << index;
            reserve(&mut self.long, 1);
            self.long.insert(low.count_ones() as usize, member.into());
            0
        } else {
            self.open_gap(start, member.len());
            self.bytes[start..start + member.len()].copy_from_slice(member);
            member.len()
        };
        reserve(&mut self.scores, 1);
        self.scores.insert(index, score);
        self.tags.copy_within(index..len, index + 1);
        self.tags[index] = tag_of(hash);
        self.ends.copy_within(index..len, index + 1);
        self.ends[index] = start as u16;
        self.ends[index..len + 1].iter_mut().for_each(|end| *end += length as u16);
    }

    fn open_gap(&mut self, at: usize, length: usize) {
        let before = self.bytes.len();
        reserve(&mut self.bytes, length);
        self.bytes.resize(before + length, 0);
        self.bytes.copy_within(at..before, at + length);
    }

    /// Removes the entries of a range.
    pub fn remove(&mut self, range: Range<usize>) {
        if range.is_empty() {
            return;
        }
        let (start, end) = (self.offset(range.start), self.offset(range.end));
        self.long.drain(self.long_before(range.start)..self.long_before(range.end));
        self.is_long = self.is_long & below(range.start) | self.is_long >> range.end << range.start;
        self.bytes.drain(start..end);
        self.tags.copy_within(range.end..self.scores.len(), range.start);
        self.ends.copy_within(range.end..self.scores.len(), range.start);
        self.scores.drain(range.clone());
        self.ends[range.start..self.scores.len()].iter_mut().for_each(|offset| *offset -= (end - start) as u16);
        self.give_back();
    }

    /// Cuts off the entries from `index` on.
    pub fn split_off(&mut self, index: usize) -> Leaf {
        let (start, long) = (self.offset(index), self.long_before(index));
        let mut tail = Leaf {
            scores: self.scores.split_off(index),
            bytes: self.bytes.split_off(start),
            is_long: self.is_long >> index,
            long: self.long.split_off(long),
            ..Leaf::default()
        };
        for at in 0..tail.len() {
            tail.tags[at] = self.tags[index + at];
            tail.ends[at] = self.ends[index + at] - start as u16;
        }
        self.is_long &= below(index);
        self.shrink_to_fit();
        tail
    }

    /// Takes over the entries of the leaf behind it; both fit one.
    pub fn append(&mut self, mut other: Leaf) {
        assert!(self.len() + other.len() <= LEAF_MAX, "leaves are merged when they fit");
        let (count, start) = (self.len(), self.bytes.len() as u16);
        self.is_long |= other.is_long << count;
        for at in 0..other.len() {
            self.tags[count + at] = other.tags[at];
            self.ends[count + at] = other.ends[at] + start;
        }
        self.scores.append(&mut other.scores);
        self.bytes.append(&mut other.bytes);
        self.long.append(&mut other.long);
    }

    /// Returns memory when less than half of it is used.
    fn give_back(&mut self) {
        if self.bytes.len() < self.bytes.capacity() / 2 {
            self.bytes.shrink_to_fit();
        }
        if self.len() < self.scores.capacity() / 2 {
            self.scores.shrink_to_fit();
            self.long.shrink_to_fit();
        }
    }

    /// Gives back what growing has left over: no more entries are expected here.
    pub fn shrink_to_fit(&mut self) {
        self.scores.shrink_to_fit();
        self.bytes.shrink_to_fit();
        self.long.shrink_to_fit();
    }

    /// Bytes allocated, besides the leaf itself.
    pub fn memory_bytes(&self) -> usize {
        let long: usize = self.long.iter().map(|member| member.len()).sum();
        self.scores.capacity() * size_of::<f64>()
            + self.bytes.capacity()
            + self.long.capacity() * size_of::<Box<[u8]>>()
            + long
    }

    /// Members with an allocation of their own.
    pub fn long_count(&self) -> usize {
        self.long.len()
    }

    /// Moves the allocations that `mover` picks.
    pub(in crate::keyspace) fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        mover.list(&mut self.scores);
        mover.list(&mut self.bytes);
        mover.list(&mut self.long);
        self.long.iter_mut().for_each(|member| mover.bytes(member));
    }
}

/// The bits below `index`.
#[inline]
fn below(index: usize) -> u64 {
    (1 << index) - 1
}

#[inline]
fn tag_of(hash: u32) -> u8 {
    (hash >> 1) as u8
}

/// Makes room for `more` elements; grows by a quarter, as a leaf's size is bounded.
#[inline]
fn reserve<T>(vec: &mut Vec<T>, more: usize) {
    if vec.capacity() - vec.len() < more {
        vec.reserve_exact(more.max(vec.len() / 4).max(32 / size_of::<T>()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The entries, each of which is checked to have twice its score as its hash.
    fn entries(leaf: &Leaf) -> Vec<(f64, Vec<u8>)> {
        assert!((0..leaf.len()).all(|index| leaf.candidates(2 * leaf.score(index) as u32).eq([index])));
        (0..leaf.len()).map(|index| leaf.get(index)).map(|(score, member)| (score, member.to_vec())).collect()
    }

    /// Members of every kind of length, long ones among them.
    fn member(number: usize) -> Vec<u8> {
        let length = [0, 1, 16, 126, 127, 200][number % 6];
        let mut member = vec![b'm'; length];
        member.extend_from_slice(number.to_string().as_bytes());
        member
    }

    #[test]
    fn a_leaf_keeps_long_and_short_members_apart_and_in_order() {
        let (mut leaf, mut model) = (Leaf::default(), Vec::new());
        for number in 0..LEAF_MAX {
            let index = number * 7 % (model.len() + 1);
            leaf.insert(index, number as f64, Hashed { bytes: &member(number), hash: 2 * number as u32 });
            model.insert(index, (number as f64, member(number)));
            assert_eq!(entries(&leaf), model);
        }
        for (at, expected) in [0, LEAF_MAX, 31, 5].map(|at| (at, LEAF_MAX - at)) {
            let (mut head, mut copy) = (leaf.clone(), leaf.clone());
            let tail = head.split_off(at);
            assert_eq!((tail.len(), entries(&tail)), (expected, model[at..].to_vec()));
            assert_eq!(entries(&head), model[..at]);
            head.append(tail);
            assert_eq!(entries(&head), model);
            copy.remove(at / 2..at);
            let mut shorter = model.clone();
            shorter.drain(at / 2..at);
            assert_eq!(entries(&copy), shorter);
        }
        leaf.remove(0..LEAF_MAX);
        assert_eq!((leaf.len(), leaf.long_count()), (0, 0));
    }

    #[test]
    fn entries_are_found_by_score_then_bytes() {
        let mut leaf = Leaf::default();
        for (index, (score, member)) in [(-1.0, "z"), (0.0, "a"), (0.0, "b"), (2.0, "")].into_iter().enumerate() {
            leaf.insert(index, score, Hashed { bytes: member.as_bytes(), hash: 0 });
        }
        assert_eq!(leaf.position(0.0, b"b"), 2);
        assert_eq!(leaf.position(-0.0, b"b"), 2, "zeros are equal");
        assert_eq!(leaf.position(0.0, b"ab"), 2);
        assert_eq!(leaf.position(f64::INFINITY, b""), 4);
        assert_eq!(leaf.position(f64::NEG_INFINITY, b"x"), 0);
    }
}
