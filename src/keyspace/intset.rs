//! Intset: a set of integers, sorted, in one allocation, in the byte format of Redis, so that dumping one is a copy.
//!
//! ```text
//! offset  size  field
//!      0     4  width of an integer in bytes: 2, 4 or 8, little-endian
//!      4     4  integers, little-endian
//!      8     n  the integers, ascending, signed, little-endian
//! ```
//!
//! The width is that of the widest integer ever added: removing does not narrow. Used by sets, which decide when an intset
//! is too long to stay one.

use super::block::Block;
use super::defragmentation::Mover;
use super::entry::room_for;
use super::listpack::Damaged;

const HEADER_BYTES: usize = 8;
/// What a set may ask for at most: the count has 32 bits.
pub const INTSET_MAX_LEN: usize = 1 << 30;

/// A sorted set of integers. One that never had an integer has no allocation.
#[derive(Default, Debug)]
pub struct IntSet {
    /// The bytes of the format, and room behind them. Nothing, or only zeros, until there has been an integer.
    bytes: Block,
}

impl Clone for IntSet {
    fn clone(&self) -> IntSet {
        IntSet { bytes: self.as_bytes().to_vec().into() }
    }
}

impl PartialEq for IntSet {
    fn eq(&self, other: &IntSet) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for IntSet {}

impl IntSet {
    pub fn new() -> IntSet {
        IntSet::default()
    }

    /// The set that a block begins with. Its bytes are not checked.
    #[inline(always)]
    pub(super) fn in_block(bytes: Block) -> IntSet {
        IntSet { bytes }
    }

    /// Takes over bytes from outside after a look at every integer of them.
    ///
    /// # Errors
    /// `Damaged`: width or count do not add up, or the integers are not ascending.
    pub fn from_bytes(bytes: Vec<u8>) -> Result<IntSet, Damaged> {
        let (width, count) = match bytes.first_chunk::<HEADER_BYTES>() {
            Some(&[a, b, c, d, e, f, g, h]) => (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h])),
            None => return Err(Damaged),
        };
        let (width, count) = (width as usize, count as usize);
        let total = count.checked_mul(width).and_then(|contents| contents.checked_add(HEADER_BYTES));
        if !matches!(width, 2 | 4 | 8) || total != Some(bytes.len()) {
            return Err(Damaged);
        }
        let set = IntSet { bytes: bytes.into() };
        let ascending = set.iter().zip(set.iter().skip(1)).all(|(one, next)| one < next);
        if ascending { Ok(set) } else { Err(Damaged) }
    }

    /// A set of these integers, in any order: one pass and a sort, where adding them one by one would move them all each time.
    pub fn from_integers(mut integers: Vec<i64>) -> IntSet {
        integers.sort_unstable();
        integers.dedup();
        IntSet::from_ascending(&integers)
    }

    /// A set of integers that ascend strictly.
    pub fn from_ascending(integers: &[i64]) -> IntSet {
        let ends = [integers.first(), integers.last()];
        let width = ends.into_iter().flatten().map(|integer| width_of(*integer)).max().unwrap_or(0);
        if width == 0 {
            return IntSet::new();
        }
        let mut bytes = header(width, integers.len());
        match width {
            2 => bytes.extend(integers.iter().flat_map(|integer| (*integer as i16).to_le_bytes())),
            4 => bytes.extend(integers.iter().flat_map(|integer| (*integer as i32).to_le_bytes())),
            _ => bytes.extend(integers.iter().flat_map(|integer| integer.to_le_bytes())),
        }
        IntSet { bytes: bytes.into() }
    }

    /// The bytes of the format; none for a set that never had an integer.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        if self.width() == 0 { &self.bytes[..0] } else { &self.bytes[..self.end()] }
    }

    /// The offset behind the last integer.
    #[inline]
    fn end(&self) -> usize {
        HEADER_BYTES + self.len() * self.width()
    }

    /// Appends the form that packed values have. For few integers that is the width, and then each integer as its distance
    /// from the one before or from 0, seven bits to a byte. For more it is a zero and the bytes of the format, which are quick
    /// to read.
    pub(super) fn write_packed(&self, out: &mut Vec<u8>) {
        const DISTANCES_COUNT_MAX: usize = 64;
        if !(1..=DISTANCES_COUNT_MAX).contains(&self.len()) {
            out.push(0);
            return out.extend_from_slice(self.as_bytes());
        }
        out.push(self.bytes[0]);
        let mut previous = 0i64;
        for integer in self.iter() {
            let mut distance = integer.wrapping_sub(std::mem::replace(&mut previous, integer)).cast_unsigned();
            while distance >= 0x80 {
                out.push(distance as u8 | 0x80);
                distance >>= 7;
            }
            out.push(distance as u8);
        }
    }

    /// The set from which [`IntSet::write_packed`] has made these bytes.
    pub(super) fn from_packed(packed: &[u8]) -> IntSet {
        let [width @ (1..), distances @ ..] = packed else { return IntSet { bytes: packed[1..].to_vec().into() } };
        let (width, count) = (usize::from(*width), distances.iter().filter(|byte| **byte < 0x80).count());
        let (mut bytes, mut integer) = (header(width, count), 0i64);
        for groups in distances.split_inclusive(|byte| *byte < 0x80) {
            let distance = groups.iter().rev().fold(0, |distance, byte| distance << 7 | u64::from(byte & 0x7f));
            integer = integer.wrapping_add_unsigned(distance);
            bytes.extend_from_slice(&integer.to_le_bytes()[..width]);
        }
        IntSet { bytes: bytes.into() }
    }

    /// Bytes allocated.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.memory_bytes()
    }

    #[inline]
    pub fn len(&self) -> usize {
        match self.bytes.get(4..8).and_then(<[u8]>::first_chunk) {
            Some(count) => u32::from_le_bytes(*count) as usize,
            None => 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The integer at `index` in ascending order.
    #[inline]
    pub fn get(&self, index: usize) -> Option<i64> {
        (index < self.len()).then(|| self.at(index))
    }

    pub fn min(&self) -> Option<i64> {
        self.get(0)
    }

    pub fn max(&self) -> Option<i64> {
        self.get(self.len().checked_sub(1)?)
    }

    /// All integers, ascending.
    pub fn iter(&self) -> impl Iterator<Item = i64> + Clone + '_ {
        (0..self.len()).map(|index| self.at(index))
    }

    /// Merges `others`, which ascend strictly, with the integers of this set. `keeps` is asked for each integer whether it
    /// is in `others`, and whether it is in the set. No branch of the loop depends on the integers.
    #[inline]
    pub fn merge(&self, others: &[i64], keeps: impl Fn(bool, bool) -> bool) -> Vec<i64> {
        let own = self.to_vec();
        let mut merged = vec![0; others.len() + own.len()];
        let (mut at_others, mut at_own, mut count) = (0, 0, 0);
        while let (Some(&other), Some(&integer)) = (others.get(at_others), own.get(at_own)) {
            merged[count] = other.min(integer);
            count += usize::from(keeps(other <= integer, integer <= other));
            at_others += usize::from(other <= integer);
            at_own += usize::from(integer <= other);
        }
        merged.truncate(count);
        merged.extend_from_slice(if keeps(true, false) { &others[at_others..] } else { &[] });
        merged.extend_from_slice(if keeps(false, true) { &own[at_own..] } else { &[] });
        merged
    }

    /// All integers, ascending.
    pub fn to_vec(&self) -> Vec<i64> {
        let integers = self.bytes.get(HEADER_BYTES..self.end()).unwrap_or_default();
        match self.width() {
            2 => integers.as_chunks().0.iter().map(|bytes| i16::from_le_bytes(*bytes).into()).collect(),
            4 => integers.as_chunks().0.iter().map(|bytes| i32::from_le_bytes(*bytes).into()).collect(),
            _ => integers.as_chunks().0.iter().map(|bytes| i64::from_le_bytes(*bytes)).collect(),
        }
    }

    #[inline]
    pub fn contains(&self, integer: i64) -> bool {
        self.search(integer).is_ok()
    }

    /// Adds an integer; whether it is new. The caller holds the length within [`INTSET_MAX_LEN`].
    pub fn add(&mut self, integer: i64) -> bool {
        let width = width_of(integer);
        if width > self.width() {
            self.widen(width);
        }
        let Err(index) = self.search(integer) else { return false };
        let (width, len) = (self.width(), self.len());
        let offset = HEADER_BYTES + index * width;
        let end = self.end();
        self.reserve(end + width);
        self.bytes.copy_within(offset..end, offset + width);
        self.bytes[offset..offset + width].copy_from_slice(&integer.to_le_bytes()[..width]);
        self.set_len(len + 1);
        true
    }

    /// Removes an integer; whether it was there.
    pub fn remove(&mut self, integer: i64) -> bool {
        let Ok(index) = self.search(integer) else { return false };
        let (width, len) = (self.width(), self.len());
        let offset = HEADER_BYTES + index * width;
        let end = self.end();
        self.bytes.copy_within(offset + width..end, offset);
        self.set_len(len - 1);
        true
    }

    /// Where an integer stands, or would.
    fn search(&self, integer: i64) -> Result<usize, usize> {
        let integers = self.bytes.get(HEADER_BYTES..self.end()).unwrap_or_default();
        let outside = Err(if integer < 0 { 0 } else { self.len() });
        match self.width() {
            2 => integer
                .try_into()
                .map_or(outside, |wanted| search_in(integers.as_chunks().0, wanted, i16::from_le_bytes)),
            4 => integer
                .try_into()
                .map_or(outside, |wanted| search_in(integers.as_chunks().0, wanted, i32::from_le_bytes)),
            _ => search_in(integers.as_chunks().0, integer, i64::from_le_bytes),
        }
    }

    /// Bytes of one integer; 0 until there has been one.
    #[inline]
    fn width(&self) -> usize {
        self.bytes.first().map_or(0, |width| usize::from(*width))
    }

    #[inline]
    fn at(&self, index: usize) -> i64 {
        let width = self.width();
        let place = &self.bytes[HEADER_BYTES + index * width..][..width];
        match place {
            [a, b] => i64::from(i16::from_le_bytes([*a, *b])),
            [a, b, c, d] => i64::from(i32::from_le_bytes([*a, *b, *c, *d])),
            _ => i64::from_le_bytes(*place.first_chunk().expect("the width is 2, 4 or 8")),
        }
    }

    /// Lays all integers out anew in a larger width.
    fn widen(&mut self, width: usize) {
        let len = self.len();
        self.reserve(HEADER_BYTES + (len + 1) * width);
        // From the last one on, so that none is overwritten before it is read.
        for index in (0..len).rev() {
            let integer = self.at(index);
            self.bytes[HEADER_BYTES + index * width..][..width].copy_from_slice(&integer.to_le_bytes()[..width]);
        }
        self.bytes[0] = width as u8;
    }

    /// Makes room for so many bytes in all.
    #[inline]
    fn reserve(&mut self, total_bytes: usize) {
        if total_bytes > self.bytes.len() {
            let mut larger = Block::zeroed(room_for(total_bytes));
            larger[..self.bytes.len()].copy_from_slice(&self.bytes);
            self.bytes = larger;
        }
    }

    fn set_len(&mut self, len: usize) {
        self.bytes[4..8].copy_from_slice(&count_bytes(len));
    }

    /// Moves the allocations that `mover` picks.
    pub(super) fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        self.bytes.move_blocks(mover);
    }
}

/// Searches by halves down to a window, whose integers the compiler compares all at once. No branch depends on the integers.
#[inline(always)]
fn search_in<const WIDTH: usize, T: Ord + Copy>(
    integers: &[[u8; WIDTH]],
    wanted: T,
    read: fn([u8; WIDTH]) -> T,
) -> Result<usize, usize> {
    const WINDOW_LEN: usize = 16;
    let (mut first, mut len) = (0, integers.len());
    while len > WINDOW_LEN {
        let half = len / 2;
        first = std::hint::select_unpredictable(read(integers[first + half]) <= wanted, first + half, first);
        len -= half;
    }
    let first = first.min(integers.len().saturating_sub(WINDOW_LEN));
    let count_below = |window: &[[u8; WIDTH]]| window.iter().map(|bytes| u16::from(read(*bytes) < wanted)).sum::<u16>();
    let rest = &integers[first..];
    let below = rest.first_chunk::<WINDOW_LEN>().map_or_else(|| count_below(rest), |window| count_below(window));
    let index = first + usize::from(below);
    if integers.get(index).is_some_and(|bytes| read(*bytes) == wanted) { Ok(index) } else { Err(index) }
}

/// The header, with room for so many integers behind it.
fn header(width: usize, count: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER_BYTES + count * width);
    bytes.extend_from_slice(&(width as u32).to_le_bytes());
    bytes.extend_from_slice(&count_bytes(count));
    bytes
}

fn count_bytes(count: usize) -> [u8; 4] {
    u32::try_from(count).expect("sets keep intsets far below 2^32 integers").to_le_bytes()
}

fn width_of(integer: i64) -> usize {
    if i16::try_from(integer).is_ok() {
        2
    } else if i32::try_from(integer).is_ok() {
        4
    } else {
        8
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn bytes_are_those_of_the_format() {
        let mut set = IntSet::new();
        assert_eq!(set.as_bytes(), b"");
        for integer in [5, -2, 300] {
            assert!(set.add(integer));
        }
        assert_eq!(set.as_bytes(), [2, 0, 0, 0, 3, 0, 0, 0, 0xfe, 0xff, 5, 0, 0x2c, 1]);
        assert!(set.add(-70_000));
        let wide = [4, 0, 0, 0, 4, 0, 0, 0, 0x90, 0xee, 0xfe, 0xff, 0xfe, 0xff, 0xff, 0xff, 5, 0, 0, 0, 0x2c, 1, 0, 0];
        assert_eq!(set.as_bytes(), wide);
        assert!(set.remove(-70_000));
        assert_eq!(set.as_bytes()[0], 4, "removing does not narrow");
    }

    #[test]
    fn damaged_bytes_are_refused() {
        let mut set = IntSet::new();
        for integer in [1, 2, 70_000] {
            set.add(integer);
        }
        let good = set.as_bytes().to_vec();
        assert_eq!(IntSet::from_bytes(good.clone()), Ok(set));
        for cut in 0..good.len() {
            assert_eq!(IntSet::from_bytes(good[..cut].to_vec()), Err(Damaged));
        }
        for (at, byte) in [(0, 3), (0, 2), (3, 1), (4, 4), (7, 0xff), (8, 2), (8, 3)] {
            let mut bad = good.clone();
            bad[at] = byte;
            assert_eq!(IntSet::from_bytes(bad), Err(Damaged), "{byte} at {at}");
        }
    }

    fn any_integer() -> impl Strategy<Value = i64> {
        prop_oneof![-20i64..20, -40_000i64..40_000, any::<i64>(), Just(i64::MIN), Just(i64::MAX)]
    }

    proptest! {
        #[test]
        fn does_what_a_sorted_set_does(steps in proptest::collection::vec((any::<bool>(), any_integer()), 0..80)) {
            let (mut set, mut model) = (IntSet::new(), BTreeSet::new());
            for (add, integer) in steps {
                if add {
                    prop_assert_eq!(set.add(integer), model.insert(integer));
                } else {
                    prop_assert_eq!(set.remove(integer), model.remove(&integer));
                }
                prop_assert_eq!(set.contains(integer), model.contains(&integer));
                prop_assert!(set.iter().eq(model.iter().copied()));
                prop_assert_eq!((set.min(), set.max()), (model.first().copied(), model.last().copied()));
            }
            if !set.as_bytes().is_empty() {
                prop_assert_eq!(IntSet::from_bytes(set.as_bytes().to_vec()), Ok(set));
            }
            let at_once = IntSet::from_integers(model.iter().rev().chain(&model).copied().collect());
            prop_assert!(at_once.iter().eq(model.iter().copied()));
        }
    }

    #[test]
    fn the_search_agrees_with_a_plain_one_in_every_width() {
        for (len, step) in (0..70).flat_map(|len| [2, 100_000, 1 << 40].map(|step| (len, step))) {
            let integers: Vec<i64> = (0..len).map(|number| (number - len / 2) * step).collect();
            let set = IntSet::from_integers(integers.clone());
            let near = integers.iter().flat_map(|integer| integer - 1..=integer + 1);
            for wanted in near.chain([i64::MIN, -40_000, 0, 40_000, i64::MAX]) {
                assert_eq!(set.search(wanted), integers.binary_search(&wanted), "{wanted} among {len} of {step}");
            }
        }
    }
}
