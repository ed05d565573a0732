//! Listpack: a sequence of strings and integers in one allocation, in the byte format of Redis, so that dumping a small
//! collection is a copy.
//!
//! ```text
//! offset  size  field
//!      0     4  bytes in all, little-endian
//!      4     2  elements, little-endian; 65535: more than that, count them
//!      6     n  elements
//!           1   0xff
//!
//! element = encoding and data, then the length of those two, readable backwards (1 to 5 bytes)
//!   0xxxxxxx                  integer 0..=127
//!   10xxxxxx                  string, 6 bits of length
//!   110xxxxx x                integer of 13 bits, signed
//!   1110xxxx x                string, 12 bits of length
//!   11110000 llll             string, 32 bits of length, little-endian
//!   11110001 .. 11110100      integer of 16, 24, 32, 64 bits, little-endian
//! ```
//!
//! Strings that spell a canonical integer are kept as that integer. Used by the collections of the keyspace; knows nothing of what
//! the elements mean, and leaves the limits (elements, bytes) to them.

mod adopted;
mod bare;
mod encoding;
mod room;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use encoding::{
    ENTRY_BYTES, SCRATCH_BYTES, backlen_size, checked_size, decode, decode_backlen, encode_backlen, encode_integer,
    encoded, has_two_backlens,
};

use crate::base::number::parse_i64;
use crate::keyspace::block::Block;
use crate::keyspace::defragmentation::Mover;
use room::Room;

const HEADER_BYTES: usize = 6;
const END: u8 = 0xff;
/// The first byte of a string with 6 bits of length: so long, its backward length takes one byte.
const SHORT_STRING: u8 = 0b1000_0000;
const SHORT_STRING_MASK: u8 = 0b1100_0000;
/// The same for a string of up to 4,095 bytes, whose length goes on in the second byte.
const MEDIUM_STRING: u8 = 0b1110_0000;
const MEDIUM_STRING_MASK: u8 = 0b1111_0000;
/// Element counts from here on are not kept in the header.
const COUNT_UNKNOWN: u16 = u16::MAX;
/// Longest integer as text, with its sign.
const INTEGER_TEXT_MAX: usize = 20;

/// An element where it lies.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Element<'a> {
    Integer(i64),
    Bytes(&'a [u8]),
}

/// Room for the digits of an integer; see [`Element::as_bytes`].
pub type Digits = itoa::Buffer;

impl<'a> Element<'a> {
    /// The element's bytes; an integer is written into `digits` first.
    #[inline]
    pub fn as_bytes<'b>(&self, digits: &'b mut Digits) -> &'b [u8]
    where
        'a: 'b,
    {
        match *self {
            Element::Integer(integer) => digits.format(integer).as_bytes(),
            Element::Bytes(bytes) => bytes,
        }
    }

    /// The element's bytes in a vector of their own.
    pub fn to_vec(&self) -> Vec<u8> {
        self.as_bytes(&mut Digits::new()).to_vec()
    }

    /// The integer that the element spells, if it does.
    pub fn integer(&self) -> Option<i64> {
        match *self {
            Element::Integer(integer) => Some(integer),
            Element::Bytes(bytes) => parse_i64(bytes),
        }
    }

    /// Whether the element is these bytes.
    #[inline]
    pub fn is(&self, bytes: &[u8]) -> bool {
        match *self {
            Element::Bytes(ours) => ours == bytes,
            Element::Integer(integer) => {
                bytes.len() <= INTEGER_TEXT_MAX && Digits::new().format(integer).as_bytes() == bytes
            }
        }
    }
}

/// Bytes on their way in, once looked at: searching for the same needle many times parses it once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Needle<'a> {
    element: Element<'a>,
}

impl<'a> Needle<'a> {
    pub fn new(bytes: &'a [u8]) -> Needle<'a> {
        let integer = if bytes.len() <= INTEGER_TEXT_MAX { parse_i64(bytes) } else { None };
        Needle { element: integer.map_or(Element::Bytes(bytes), Element::Integer) }
    }

    pub fn from_integer(integer: i64) -> Needle<'a> {
        Needle { element: Element::Integer(integer) }
    }

    /// Whether an element is what is searched for.
    #[inline]
    pub fn is(&self, element: Element<'_>) -> bool {
        match (self.element, element) {
            // Elements that are alike mostly differ at their end.
            (Element::Bytes(wanted), Element::Bytes(bytes)) => wanted.last() == bytes.last() && wanted == bytes,
            (wanted, element) => wanted == element,
        }
    }

    /// As it would stand in a listpack.
    pub fn element(&self) -> Element<'a> {
        self.element
    }
}

impl<'a> From<Element<'a>> for Needle<'a> {
    /// Of a listpack's or another set's element: integers are not parsed again.
    fn from(element: Element<'a>) -> Needle<'a> {
        match element {
            Element::Integer(_) => Needle { element },
            Element::Bytes(bytes) => Needle::new(bytes),
        }
    }
}

/// Where an element begins. Valid until the listpack changes in front of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct At(usize);

/// Why bytes are no listpack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Damaged;

/// A listpack, in memory of its own or inside an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listpack {
    bytes: Room,
}

impl Default for Listpack {
    fn default() -> Self {
        Listpack::new()
    }
}

impl Listpack {
    /// The bytes of a listpack without elements.
    pub(super) const EMPTY: [u8; HEADER_BYTES + 1] = [HEADER_BYTES as u8 + 1, 0, 0, 0, 0, 0, END];

    /// Without elements.
    pub fn new() -> Listpack {
        Listpack::with_capacity(16)
    }

    /// Without elements, with room for so many bytes.
    pub fn with_capacity(bytes: usize) -> Listpack {
        Listpack { bytes: Room::with_capacity(&Listpack::EMPTY, bytes) }
    }

    /// The listpack that the first `len` bytes of a block are. They are not checked.
    #[inline(always)]
    pub(super) fn in_block(block: Block, len: usize) -> Listpack {
        Listpack { bytes: Room::in_block(block, len) }
    }

    /// Whether its collection has exceeded the limits of a listpack, so that clients know it by its large encoding
    /// (`keyspace::tiny`). This is no part of the bytes.
    #[inline(always)]
    pub fn is_outgrown(&self) -> bool {
        self.bytes.is_outgrown
    }

    /// The listpack leaves its entry, because an entry's header names the form of its bytes.
    pub(super) fn mark_outgrown(&mut self) {
        if !self.is_outgrown() {
            self.bytes.leave_entry();
            self.bytes.is_outgrown = true;
        }
    }

    /// Restores [`Listpack::is_outgrown`] for a listpack that was kept as its bytes.
    #[inline(always)]
    pub(super) fn with_outgrown(mut self, is_outgrown: bool) -> Listpack {
        self.bytes.is_outgrown = is_outgrown;
        self
    }

    /// Takes over bytes from outside after a look at every element of them.
    ///
    /// # Errors
    /// `Damaged`: a length, a count or an encoding does not add up.
    pub fn from_bytes(bytes: Vec<u8>) -> Result<Listpack, Damaged> {
        let total = bytes.first_chunk::<4>().map(|length| u32::from_le_bytes(*length) as usize).ok_or(Damaged)?;
        if bytes.len() < HEADER_BYTES + 1 || total != bytes.len() || bytes.last() != Some(&END) {
            return Err(Damaged);
        }
        let (mut at, mut count) = (HEADER_BYTES, 0usize);
        let (end, mut wide) = (bytes.len() - 1, Vec::new());
        while at < end {
            let size = checked_size(&bytes[at..end]).ok_or(Damaged)?;
            let is_wide = has_two_backlens(size) && bytes[at + size] == 0;
            let backlen_bytes = backlen_size(size) + usize::from(is_wide);
            let behind = at + size + backlen_bytes;
            if behind > end || decode_backlen(&bytes[..behind]) != Some((size, backlen_bytes)) {
                return Err(Damaged);
            }
            if is_wide {
                wide.push((at + size, size));
            }
            at = behind;
            count += 1;
        }
        let kept = u16::from_le_bytes([bytes[4], bytes[5]]);
        if at != end || (kept != COUNT_UNKNOWN && usize::from(kept) != count) {
            return Err(Damaged);
        }
        Ok(if wide.is_empty() { Listpack { bytes: bytes.into() } } else { Listpack::narrowed(&bytes, &wide) })
    }

    /// The listpack of `bytes` with its wide backward lengths shortened. `wide` has the offset and the value of each.
    #[cold]
    fn narrowed(bytes: &[u8], wide: &[(usize, usize)]) -> Listpack {
        let (mut narrow, mut from) = (Vec::with_capacity(bytes.len() - wide.len()), 0);
        for &(offset, size) in wide {
            narrow.extend_from_slice(&bytes[from..offset]);
            let start = narrow.len();
            narrow.resize(start + backlen_size(size), 0);
            encode_backlen(size, &mut narrow[start..]);
            from = offset + backlen_size(size) + 1;
        }
        narrow.extend_from_slice(&bytes[from..]);
        let mut listpack = Listpack { bytes: narrow.into() };
        listpack.finish_length();
        listpack
    }

    /// Whether Redis 7 and Redis 8.8 read a string of this length alike in a listpack.
    pub fn is_portable_length(length: usize) -> bool {
        const LONG_HEAD_BYTES: usize = 5;
        !has_two_backlens(length + LONG_HEAD_BYTES)
    }

    /// The only element, if there is just one, and it is a string that servers store in different ways.
    pub fn unportable_single(&self) -> Option<&[u8]> {
        match self.get(self.first().filter(|_| self.len() == 1)?) {
            Element::Bytes(bytes) if !Listpack::is_portable_length(bytes.len()) => Some(bytes),
            _ => None,
        }
    }

    /// A listpack of one string.
    pub fn single(string: &[u8]) -> Listpack {
        let mut listpack = Listpack::new();
        listpack.push_back(string);
        listpack
    }

    /// The bytes of the format.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Bytes of the format, header and end included.
    #[inline]
    pub fn total_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Bytes allocated.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.bytes.memory_bytes()
    }

    /// Gives back what growing has left over.
    pub fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
    }

    /// Elements. Walks a listpack of more than 65534.
    #[inline]
    pub fn len(&self) -> usize {
        match u16::from_le_bytes([self.bytes[4], self.bytes[5]]) {
            COUNT_UNKNOWN => self.iter().count(),
            count => usize::from(count),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes.len() == HEADER_BYTES + 1
    }

    /// The first element.
    #[inline]
    pub fn first(&self) -> Option<At> {
        self.checked(HEADER_BYTES)
    }

    /// The last element.
    #[inline]
    pub fn last(&self) -> Option<At> {
        self.before(self.end())
    }

    #[inline]
    pub fn next(&self, at: At) -> Option<At> {
        self.checked(at.0 + self.entry_bytes(at))
    }

    #[inline]
    pub fn previous(&self, at: At) -> Option<At> {
        self.before(at.0)
    }

    /// The element at `index`, from the end when negative (-1 is the last). Walks from the nearer end.
    pub fn seek(&self, index: i64) -> Option<At> {
        let len = self.len() as i64;
        let forward = if index < 0 { index.checked_add(len)? } else { index };
        if !(0..len).contains(&forward) {
            return None;
        }
        if forward <= len / 2 {
            let mut at = self.first()?;
            for _ in 0..forward {
                at = self.next(at)?;
            }
            Some(at)
        } else {
            let mut at = self.last()?;
            for _ in forward + 1..len {
                at = self.previous(at)?;
            }
            Some(at)
        }
    }

    #[inline(always)]
    pub fn get(&self, at: At) -> Element<'_> {
        match self.short_string(at) {
            Some(bytes) => Element::Bytes(bytes),
            None => self.other_element(at),
        }
    }

    #[inline(never)]
    fn other_element(&self, at: At) -> Element<'_> {
        decode(&self.bytes[at.0..])
    }

    /// The element if it is a short string, as most are. It takes two bytes more than its length.
    #[inline(always)]
    fn short_string(&self, at: At) -> Option<&[u8]> {
        let (first, rest) = self.bytes.get(at.0..)?.split_first()?;
        rest.get(..usize::from(first & !SHORT_STRING_MASK)).filter(|_| first & SHORT_STRING_MASK == SHORT_STRING)
    }

    /// Elements in order, from either end.
    pub fn iter(&self) -> Iter<'_> {
        Iter { listpack: self, front: HEADER_BYTES, back: self.end() }
    }

    /// Elements in order from `at` on.
    pub fn iter_from(&self, at: At) -> Iter<'_> {
        Iter { listpack: self, front: at.0, back: self.end() }
    }

    /// The first element from `from` on that is the needle, looking at every `skip + 1`th only (1: keys of pairs).
    pub fn find(&self, from: At, needle: Needle<'_>, skip: usize) -> Option<At> {
        let bytes = &self.bytes[..self.end()];
        // Most elements are short strings: a look at their first and last byte rules nearly all of them out.
        let (head, wanted) = match needle.element {
            Element::Bytes(wanted) if wanted.len() <= usize::from(!SHORT_STRING_MASK) => {
                (SHORT_STRING | wanted.len() as u8, wanted)
            }
            _ => (END, &[][..]),
        };
        let last = wanted.last().copied().unwrap_or(head);
        let mut at = from.0;
        while let Some(&first) = bytes.get(at) {
            if first == head {
                if bytes[at + wanted.len()] == last && bytes[at + 1..][..wanted.len()] == *wanted {
                    return Some(At(at));
                }
                // With the needle's length, the CPU can read the next element before `first` has arrived.
                at += wanted.len() + 2;
            } else if first & SHORT_STRING_MASK == SHORT_STRING {
                at = self.end_of(first, at);
            } else if first & MEDIUM_STRING_MASK == MEDIUM_STRING {
                let size = 2 + usize::from(u16::from_be_bytes([first & !MEDIUM_STRING_MASK, bytes[at + 1]]));
                if needle.is(Element::Bytes(&bytes[at + 2..at + size])) {
                    return Some(At(at));
                }
                at += size + backlen_size(size);
            } else if needle.is(decode(&bytes[at..])) {
                return Some(At(at));
            } else {
                at = self.end_of(first, at);
            }
            for _ in 0..skip {
                at = self.end_of(*bytes.get(at)?, at);
            }
        }
        None
    }

    pub fn push_back(&mut self, bytes: &[u8]) -> At {
        self.splice(self.end(), 0, Needle::new(bytes).element, 1)
    }

    pub fn push_front(&mut self, bytes: &[u8]) -> At {
        self.splice(HEADER_BYTES, 0, Needle::new(bytes).element, 1)
    }

    pub fn push_back_integer(&mut self, integer: i64) -> At {
        self.splice(self.end(), 0, Element::Integer(integer), 1)
    }

    /// Inserts in front of `at`; returns where the new element stands.
    pub fn insert_before(&mut self, at: At, bytes: &[u8]) -> At {
        self.splice(at.0, 0, Needle::new(bytes).element, 1)
    }

    /// Inserts behind `at`; returns where the new element stands.
    pub fn insert_after(&mut self, at: At, bytes: &[u8]) -> At {
        let behind = at.0 + self.entry_bytes(at);
        self.splice(behind, 0, Needle::new(bytes).element, 1)
    }

    /// Puts another element in place of the one at `at`, which keeps its place.
    pub fn replace(&mut self, at: At, bytes: &[u8]) -> At {
        let old = self.entry_bytes(at);
        self.splice(at.0, old, Needle::new(bytes).element, 0)
    }

    pub fn replace_integer(&mut self, at: At, integer: i64) -> At {
        let old = self.entry_bytes(at);
        self.splice(at.0, old, Element::Integer(integer), 0)
    }

    /// Removes the element; returns the one behind it.
    pub fn remove(&mut self, at: At) -> Option<At> {
        self.remove_range(at, 1)
    }

    /// Removes up to `count` elements from `at` on; returns the one behind them.
    pub fn remove_range(&mut self, at: At, count: usize) -> Option<At> {
        let bytes = &self.bytes[..self.end()];
        let (mut end, mut removed) = (at.0, 0);
        while removed < count
            && let Some(&first) = bytes.get(end)
        {
            end = self.end_of(first, end);
            removed += 1;
        }
        let left = self.len() - removed;
        self.bytes.resize_gap(at.0, end - at.0, 0);
        self.finish(left);
        self.checked(at.0)
    }

    /// Cuts off what stands from `at` on and returns it as a listpack of its own.
    pub fn split_off(&mut self, at: At) -> Listpack {
        let mut tail = Listpack::new();
        let count = self.iter_from(at).count();
        tail.bytes.truncate(HEADER_BYTES);
        tail.bytes.extend_from_slice(&self.bytes[at.0..]);
        tail.finish(count);
        let left = self.len() - count;
        self.bytes.truncate(at.0);
        self.bytes.extend_from_slice(&[END]);
        self.finish(left);
        tail
    }

    /// Appends all elements of another one.
    pub fn append(&mut self, other: &Listpack) {
        let count = self.len() + other.len();
        self.bytes.truncate(self.end());
        self.bytes.extend_from_slice(&other.bytes[HEADER_BYTES..]);
        self.finish(count);
    }

    /// Replaces `old` bytes at `offset` by an element. There are `added` elements more then.
    fn splice(&mut self, offset: usize, old: usize, new: Element<'_>, added: usize) -> At {
        let mut scratch = [0; SCRATCH_BYTES];
        let count = (added > 0).then(|| self.len() + added);
        let encoding = encoded(&new, &mut scratch);
        let size = encoding.size() + backlen_size(encoding.size());
        self.bytes.resize_gap(offset, old, size);
        encoding.write(&mut self.bytes[offset..offset + size]);
        match count {
            Some(count) => self.finish(count),
            None => self.finish_length(),
        }
        At(offset)
    }

    #[inline]
    fn finish(&mut self, count: usize) {
        let count = u16::try_from(count).unwrap_or(COUNT_UNKNOWN);
        self.bytes[4..6].copy_from_slice(&count.to_le_bytes());
        self.finish_length();
    }

    #[inline]
    fn finish_length(&mut self) {
        let total = u32::try_from(self.bytes.len()).expect("collections keep listpacks far below 4 GiB");
        self.bytes[..4].copy_from_slice(&total.to_le_bytes());
    }

    #[inline]
    fn end(&self) -> usize {
        self.bytes.len() - 1
    }

    #[inline]
    fn checked(&self, offset: usize) -> Option<At> {
        (offset < self.end()).then_some(At(offset))
    }

    #[inline]
    fn before(&self, offset: usize) -> Option<At> {
        if offset <= HEADER_BYTES {
            return None;
        }
        let (size, backlen_bytes) = decode_backlen(&self.bytes[..offset])?;
        Some(At(offset - backlen_bytes - size))
    }

    /// Bytes of the element at `at` with its backward length.
    #[inline(always)]
    fn entry_bytes(&self, at: At) -> usize {
        self.end_of(self.bytes[at.0], at.0) - at.0
    }

    /// The offset behind the element at `offset`, whose first byte the caller has read.
    #[inline(always)]
    fn end_of(&self, first: u8, offset: usize) -> usize {
        if first & SHORT_STRING_MASK == SHORT_STRING {
            // A search waits for `first` at each element. In this order, only one addition follows that wait.
            return offset.wrapping_sub(usize::from(SHORT_STRING) - 2).wrapping_add(first.into());
        }
        match ENTRY_BYTES[usize::from(first)] {
            0 => offset + self.other_entry_bytes(At(offset)),
            bytes => offset + usize::from(bytes),
        }
    }

    fn other_entry_bytes(&self, at: At) -> usize {
        let size = checked_size(&self.bytes[at.0..]).expect("positions are of elements");
        size + backlen_size(size)
    }

    /// Elements in order from `from` on, up to the one in front of `until` (`None`: to the end).
    pub fn iter_between(&self, from: At, until: Option<At>) -> Iter<'_> {
        Iter { listpack: self, front: from.0, back: until.map_or(self.end(), |until| until.0) }
    }

    /// Removes elements that are the needle: passes over the first `skip` of them, then removes up to `max`. Returns how many
    /// it removed. One pass, however many there are.
    pub fn remove_matching(&mut self, needle: Needle<'_>, skip: usize, max: usize) -> usize {
        let count = self.len();
        let (mut skip, mut removed) = (skip, 0);
        // What stays is moved to the front in runs: up to `written` it has its place, from `run` on it waits for one.
        let (mut written, mut run) = (HEADER_BYTES, HEADER_BYTES);
        let mut at = self.first();
        while removed < max
            && let Some(found) = at.and_then(|at| self.find(at, needle, 0))
        {
            let behind = found.0 + self.entry_bytes(found);
            at = self.checked(behind);
            if skip > 0 {
                skip -= 1;
                continue;
            }
            self.bytes.copy_within(run..found.0, written);
            written += found.0 - run;
            run = behind;
            removed += 1;
        }
        if removed > 0 {
            self.bytes.copy_within(run.., written);
            let left = self.bytes.len() - (run - written);
            self.bytes.truncate(left);
            self.finish(count - removed);
        }
        removed
    }

    /// Gives back memory when removing has left much of it unused.
    pub fn trim(&mut self) {
        let (length, capacity) = (self.bytes.len(), self.bytes.capacity());
        if capacity - length > length / 2 + 16 {
            self.bytes.shrink_to_fit();
        }
    }

    /// Puts an integer in place of the element at `at`, and moves nothing where it takes as many bytes: for counters in front
    /// of much else.
    pub fn overwrite_integer(&mut self, at: At, integer: i64) {
        let mut scratch = [0; SCRATCH_BYTES];
        let length = encode_integer(integer, &mut scratch);
        let old = checked_size(&self.bytes[at.0..]).expect("positions are of elements");
        if length == old {
            self.bytes[at.0..at.0 + length].copy_from_slice(&scratch[..length]);
        } else {
            self.replace_integer(at, integer);
        }
    }

    /// Appends several elements and makes room for them once.
    pub fn push_back_all<'a>(&mut self, elements: impl Iterator<Item = Needle<'a>> + Clone) {
        let mut scratch = [0; SCRATCH_BYTES];
        let (mut more, mut added) = (0, 0);
        // Not loops: chains of iterators are walked faster from inside.
        elements.clone().for_each(|needle| {
            let size = encoded(&needle.element, &mut scratch).size();
            more += size + backlen_size(size);
            added += 1;
        });
        let mut at = self.end();
        self.bytes.resize_gap(at, 0, more);
        let bytes = &mut self.bytes[..];
        elements.for_each(|needle| {
            let encoding = encoded(&needle.element, &mut scratch);
            let end = at + encoding.size() + backlen_size(encoding.size());
            encoding.write(&mut bytes[at..end]);
            at = end;
        });
        // What is not counted stays uncounted: counting would walk all elements at every call.
        match u16::from_le_bytes([self.bytes[4], self.bytes[5]]) {
            COUNT_UNKNOWN => self.finish_length(),
            count => self.finish(usize::from(count) + added),
        }
    }

    /// Moves the allocations that `mover` picks.
    pub(in crate::keyspace) fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        self.bytes.move_blocks(mover);
    }
}

/// Compares as bytes, whatever form the elements have.
pub fn compare(ours: Element<'_>, theirs: &[u8]) -> Ordering {
    ours.as_bytes(&mut Digits::new()).cmp(theirs)
}

/// Elements of a listpack, from either end.
#[derive(Clone)]
pub struct Iter<'a> {
    listpack: &'a Listpack,
    front: usize,
    back: usize,
}

impl<'a> Iterator for Iter<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        if self.front >= self.back {
            return None;
        }
        let at = At(self.front);
        self.front += self.listpack.entry_bytes(at);
        Some(self.listpack.get(at))
    }
}

impl<'a> DoubleEndedIterator for Iter<'a> {
    #[inline]
    fn next_back(&mut self) -> Option<Element<'a>> {
        if self.front >= self.back {
            return None;
        }
        let at = self.listpack.before(self.back)?;
        self.back = at.0;
        Some(self.listpack.get(at))
    }
}
