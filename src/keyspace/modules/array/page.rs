//! A page: neighboring elements of an array, packed into one buffer.
//!
//! An element takes its own bytes and two more. An integer is stored in binary, with as few bytes as it needs. Indexes are
//! stored only in a page that has gaps.

use std::ops::Range;

use crate::base::number::parse_i64;
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::entry::size_class;
use crate::keyspace::listpack::Element;

/// The most elements of a page.
const ELEMENTS_MAX: usize = if cfg!(test) { 8 } else { 256 };
/// The most bytes of all values of a page. A larger value has a page of its own.
pub(super) const BYTES_MAX: usize = if cfg!(test) { 64 } else { 8 << 10 };
/// The bit of a mark that says that its element is an integer. The bits below it are an offset.
const INTEGER: u16 = 1 << 15;
const _: () = assert!(BYTES_MAX < INTEGER as usize);

/// Elements in the order of their indexes. A position counts the elements of the page from 0.
#[derive(Clone, Debug, Default)]
pub(super) struct Page {
    /// The index of the first element.
    first: u64,
    /// The index of each element. Empty if the indexes are consecutive.
    indexes: Vec<u64>,
    /// For each element: the offset in `bytes` at which it begins, and [`INTEGER`].
    marks: Vec<u16>,
    bytes: Vec<u8>,
}

/// A value in the form in which a page stores it.
#[derive(Clone, Copy)]
pub(super) enum Packed<'a> {
    /// The first `length` bytes are the integer, little-endian and with its sign.
    Integer {
        bytes: [u8; 8],
        length: usize,
    },
    Text(&'a [u8]),
}

impl<'a> Packed<'a> {
    pub fn of(value: Element<'a>) -> Packed<'a> {
        let integer = match value {
            Element::Integer(integer) => integer,
            Element::Bytes(text) => match parse_i64(text) {
                Some(integer) => integer,
                None => return Packed::Text(text),
            },
        };
        let bits_count = 65 - (integer ^ (integer >> 63)).leading_zeros();
        Packed::Integer { bytes: integer.to_le_bytes(), length: bits_count.div_ceil(8) as usize }
    }

    pub fn bytes(&self) -> &[u8] {
        match self {
            Packed::Integer { bytes, length } => &bytes[..*length],
            Packed::Text(text) => text,
        }
    }
}

impl Page {
    pub fn len(&self) -> usize {
        self.marks.len()
    }

    pub fn has_gaps(&self) -> bool {
        !self.indexes.is_empty()
    }

    /// The index of the first element.
    pub fn first(&self) -> u64 {
        self.first
    }

    /// The index of the element at a position.
    pub fn index(&self, position: usize) -> u64 {
        if self.has_gaps() { self.indexes[position] } else { self.first + position as u64 }
    }

    /// The position of the element with this index, or else the position that it would get.
    pub fn find(&self, index: u64) -> Result<usize, usize> {
        match index.checked_sub(self.first) {
            None => Err(0),
            Some(_) if self.has_gaps() => self.indexes.binary_search(&index),
            Some(distance) if distance < self.len() as u64 => Ok(distance as usize),
            Some(_) => Err(self.len()),
        }
    }

    /// The value at a position.
    pub fn get(&self, position: usize) -> Element<'_> {
        let bytes = &self.bytes[self.span(position..position + 1)];
        if self.marks[position] & INTEGER == 0 {
            return Element::Bytes(bytes);
        }
        let sign = bytes.last().map_or(0, |highest| i64::from(highest.cast_signed() >> 7));
        Element::Integer(bytes.iter().rev().fold(sign, |integer, byte| integer << 8 | i64::from(*byte)))
    }

    /// Whether the page can take a value of `value_bytes` at a place that [`Page::find`] has returned.
    pub fn has_room(&self, place: Result<usize, usize>, value_bytes: usize) -> bool {
        let (others_count, others_bytes) = match place {
            Ok(position) => (self.len() - 1, self.bytes.len() - self.span(position..position + 1).len()),
            Err(_) => (self.len(), self.bytes.len()),
        };
        others_count == 0 || others_count < ELEMENTS_MAX && others_bytes + value_bytes <= BYTES_MAX
    }

    /// Whether the two pages together would fill at most half of a page.
    pub fn is_small_with(&self, other: &Page) -> bool {
        self.len() + other.len() <= ELEMENTS_MAX / 2 && self.bytes.len() + other.bytes.len() <= BYTES_MAX / 2
    }

    /// Replaces or inserts the element with this index. The page must [have room](Page::has_room).
    pub fn put(&mut self, index: u64, value: Packed<'_>) {
        let place = self.find(index);
        let position = place.unwrap_or_else(|position| position);
        let old = self.span(position..position + usize::from(place.is_ok()));
        let mark = old.start as u16 | if matches!(value, Packed::Integer { .. }) { INTEGER } else { 0 };
        if place.is_ok() {
            self.marks[position] = mark;
        } else {
            self.insert_index(position, index);
            reserve(&mut self.marks, 1);
            self.marks.insert(position, mark);
        }
        self.replace_bytes(old, value.bytes(), position + 1);
    }

    /// Removes the elements at these positions.
    pub fn remove(&mut self, positions: Range<usize>) {
        if positions.start > 0 && positions.end < self.len() {
            self.list_indexes();
        }
        if positions.start == 0 && positions.end < self.len() {
            self.first = self.index(positions.end);
        }
        if self.has_gaps() {
            self.indexes.drain(positions.clone());
        }
        let old = self.span(positions.clone());
        self.marks.drain(positions.clone());
        self.replace_bytes(old, &[], positions.start);
        trim(&mut self.marks);
        self.forget_consecutive_indexes();
    }

    /// Moves the elements from this position on into a new page.
    pub fn split_off(&mut self, position: usize) -> Page {
        let mut later = Page::default();
        later.append(self, position..self.len());
        self.remove(position..self.len());
        later
    }

    /// Copies elements of another page to the end of this one. Their indexes must be higher, and they must fit.
    pub fn append(&mut self, other: &Page, positions: Range<usize>) {
        reserve(&mut self.marks, positions.len());
        reserve(&mut self.bytes, other.span(positions.clone()).len());
        positions.for_each(|position| self.put(other.index(position), Packed::of(other.get(position))));
    }

    /// Gives the elements consecutive indexes that begin with `first`.
    pub fn renumber(&mut self, first: u64) {
        self.first = first;
        self.indexes = Vec::new();
    }

    /// The bytes of the page's three blocks, about. It depends on the content alone, so a copy has the same number.
    pub fn memory_bytes(&self) -> usize {
        let sizes = [size_of_val(&self.indexes[..]), size_of_val(&self.marks[..]), self.bytes.len()];
        sizes.into_iter().filter(|bytes| *bytes > 0).map(size_class).sum()
    }

    pub fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        mover.list(&mut self.indexes);
        mover.list(&mut self.marks);
        mover.list(&mut self.bytes);
    }

    /// Where the values at these positions are in `bytes`.
    fn span(&self, positions: Range<usize>) -> Range<usize> {
        let offset = |position| self.marks.get(position).map_or(self.bytes.len(), |mark| usize::from(mark & !INTEGER));
        offset(positions.start)..offset(positions.end)
    }

    /// Puts `new` in place of the bytes `old`, and moves the marks from the position `later` on with their values.
    fn replace_bytes(&mut self, old: Range<usize>, new: &[u8], later: usize) {
        let (length, new_end) = (self.bytes.len(), old.start + new.len());
        if new_end != old.end {
            let new_length = length - old.len() + new.len();
            reserve(&mut self.bytes, new_length.saturating_sub(length));
            self.bytes.resize(length.max(new_length), 0);
            self.bytes.copy_within(old.end..length, new_end);
            self.bytes.truncate(new_length);
            if new_length < length {
                trim(&mut self.bytes);
            }
            let shift = new_end.wrapping_sub(old.end) as u16;
            self.marks[later..].iter_mut().for_each(|mark| *mark = mark.wrapping_add(shift));
        }
        self.bytes[old.start..new_end].copy_from_slice(new);
    }

    /// Notes the index of an element that is about to be inserted at a position.
    fn insert_index(&mut self, position: usize, index: u64) {
        let is_adjacent = index + 1 == self.first || index == self.first + self.len() as u64;
        if self.has_gaps() || self.len() > 0 && !is_adjacent {
            self.list_indexes();
            reserve(&mut self.indexes, 1);
            self.indexes.insert(position, index);
            self.forget_consecutive_indexes();
        }
        if position == 0 {
            self.first = index;
        }
    }

    /// Stores the index of each element, because a gap is about to open.
    fn list_indexes(&mut self) {
        if !self.has_gaps() {
            self.indexes = (self.first..self.first + self.len() as u64).collect();
        }
    }

    fn forget_consecutive_indexes(&mut self) {
        match self.indexes[..] {
            [first, .., last] if last - first >= self.indexes.len() as u64 => trim(&mut self.indexes),
            _ => self.indexes = Vec::new(),
        }
    }
}

/// Makes room for more items by the allocator's next size. Doubling would leave a quarter of all memory unused.
fn reserve<T>(list: &mut Vec<T>, more_count: usize) {
    let needed_count = list.len() + more_count;
    if needed_count > list.capacity() {
        list.reserve_exact(size_class(needed_count * size_of::<T>()) / size_of::<T>() - list.len());
    }
}

/// Gives memory back once a third of it is unused.
fn trim<T>(list: &mut Vec<T>) {
    let fitting_count = size_class(size_of_val(&list[..])) / size_of::<T>();
    if list.capacity() > fitting_count + fitting_count / 2 {
        list.shrink_to(fitting_count);
    }
}
