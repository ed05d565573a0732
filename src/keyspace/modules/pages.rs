//! Byte arrays in pages, and what all types that consist of such arrays have in common.
//!
//! A filter can have gigabytes. In pages it is shared with a snapshot, written, loaded and freed a little at a time.

use std::mem::take;

use super::stored::{Fields, Header};
use super::{Blob, BlobPlace, Damage, Field, Loader, ModuleType, TypeInfo};
use crate::base::sharing::{CopyOnWrite, Share};
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::entry::size_class;
use crate::keyspace::trail::{Ending, Inverse, Trail, Trailed, inverse};
use crate::keyspace::{Collection, Object};

const PAGE_BYTES: usize = if cfg!(test) { 64 } else { 256 << 10 };
/// Freeing a page takes as long as freeing so many small blocks.
const EFFORT_PER_PAGE: usize = 8;
/// The most bytes of one reply of SCANDUMP. A request with so many is within the lowest limits of a server.
const CHUNK_BYTES_MAX: usize = 512 << 10;

type Page = CopyOnWrite<Box<[u8]>>;

/// An array of bytes with a fixed length.
#[derive(Clone, Debug, Default)]
pub struct Pages {
    /// All but the last are full.
    pages: Vec<Page>,
    len: usize,
    trail: Trail<Pages>,
}

impl Pages {
    /// An array whose pages are not allocated yet.
    pub(super) fn declared(len: usize) -> Pages {
        Pages { len, ..Pages::default() }
    }

    pub(super) fn zeroed(len: usize) -> Pages {
        let page = |start: usize| vec![0; PAGE_BYTES.min(len - start)].into_boxed_slice().into();
        Pages { pages: (0..len).step_by(PAGE_BYTES).map(page).collect(), ..Pages::declared(len) }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(super) fn get(&self, index: usize) -> u8 {
        self.pages[index / PAGE_BYTES][index % PAGE_BYTES]
    }

    #[inline]
    pub(super) fn get_mut(&mut self, index: usize) -> &mut u8 {
        self.save(index, 1);
        &mut self.pages[index / PAGE_BYTES][index % PAGE_BYTES]
    }

    /// The four bytes from `4 * index` on, as a little-endian number.
    #[inline]
    pub(super) fn word(&self, index: usize) -> u32 {
        u32::from_le_bytes(self.pages[index / (PAGE_BYTES / 4)].as_chunks().0[index % (PAGE_BYTES / 4)])
    }

    #[inline]
    pub(super) fn set_word(&mut self, index: usize, word: u32) {
        self.save(4 * index, 4);
        self.pages[index / (PAGE_BYTES / 4)].as_chunks_mut().0[index % (PAGE_BYTES / 4)] = word.to_le_bytes();
    }

    /// Takes the content of another array of this length.
    pub(super) fn replace(&mut self, other: Pages) {
        let old = std::mem::replace(&mut self.pages, other.pages);
        self.trail.add(|array| array.pages = old);
    }

    /// Returns false if the trail was open already.
    pub(super) fn open_trail(&mut self) -> bool {
        self.trail.open()
    }

    pub(super) fn close_trail(&mut self, ending: Ending) {
        take(&mut self.trail).close(self, ending);
    }

    /// Adds `count` bytes from `offset` on to the trail, if that is open.
    #[inline]
    fn save(&mut self, offset: usize, count: usize) {
        if self.trail.is_open() {
            let mut old = Vec::new();
            self.read(offset, count, &mut old);
            self.trail.add(move |array| array.write(offset, &old));
        }
    }

    /// Appends up to `count` bytes from `offset` on to `out`. Returns the offset behind them.
    fn read(&self, mut offset: usize, count: usize, out: &mut Vec<u8>) -> usize {
        let end = self.len.min(offset.saturating_add(count));
        while offset < end {
            let rest = &self.pages[offset / PAGE_BYTES][offset % PAGE_BYTES..];
            let piece = &rest[..rest.len().min(end - offset)];
            out.extend_from_slice(piece);
            offset += piece.len();
        }
        offset
    }

    fn write(&mut self, mut offset: usize, mut bytes: &[u8]) {
        self.save(offset, bytes.len());
        while !bytes.is_empty() {
            let rest = &mut self.pages[offset / PAGE_BYTES][offset % PAGE_BYTES..];
            let count = rest.len().min(bytes.len());
            rest[..count].copy_from_slice(&bytes[..count]);
            (offset, bytes) = (offset + count, &bytes[count..]);
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let rest_bytes = self.len % PAGE_BYTES;
        self.len - rest_bytes + size_class(rest_bytes) + self.pages.len() * size_of::<Page>()
    }

    /// See [`Object::free_effort`].
    pub(super) fn free_effort(&self) -> usize {
        self.pages.len() * EFFORT_PER_PAGE
    }

    /// Frees pages within a budget. Returns true when none is left.
    pub(super) fn dismantle(&mut self, budget: &mut usize) -> bool {
        while *budget > 0 && self.pages.pop().is_some() {
            *budget = budget.saturating_sub(EFFORT_PER_PAGE);
        }
        self.pages.is_empty()
    }

    /// Only the last page can be small enough to move.
    pub(super) fn defragment(&mut self, mover: &mut Mover<'_>) {
        mover.list(&mut self.pages);
        self.pages.last_mut().and_then(Page::unshared).into_iter().for_each(|page| mover.bytes(page));
    }

    /// Writes the array as a blob, see [`ModuleType::write_blob`]. The place is an offset.
    pub(super) fn write_blob(&self, place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool {
        let offset = self.read(place.pop().unwrap_or(0), end.saturating_sub(out.len()), out);
        place.extend((offset < self.len).then_some(offset));
        offset == self.len
    }

    /// Copies more of a blob into a declared array of its length, within a budget. Returns true when it is complete.
    pub(super) fn load(&mut self, blob: &mut Blob<'_>, budget_bytes: &mut usize) -> bool {
        self.pages.reserve_exact(blob.len().div_ceil(PAGE_BYTES));
        while !blob.is_empty() {
            if *budget_bytes == 0 {
                return false;
            }
            let page = blob.take(PAGE_BYTES).into_boxed_slice();
            *budget_bytes = budget_bytes.saturating_sub(page.len());
            self.pages.push(page.into());
        }
        true
    }
}

impl Share for Pages {
    fn share(&mut self) -> Pages {
        Pages { pages: self.pages.iter_mut().map(Share::share).collect(), ..Pages::declared(self.len) }
    }
}

/// Why a chunk of LOADCHUNK does not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkError {
    /// It begins behind the last array.
    Offset,
    /// It reaches beyond the array in which it begins.
    Length,
}

/// A type whose values are some numbers and at least one array. Each array is one blob of the stored form.
pub(super) trait Paged: Collection + Clone + Send + std::fmt::Debug + 'static {
    const INFO: TypeInfo;

    fn arrays_count(&self) -> usize;

    fn array(&self, number: usize) -> &Pages;

    fn array_mut(&mut self, number: usize) -> &mut Pages;

    fn fields(&self) -> Vec<Field>;

    /// The header of SCANDUMP, if the type has that command.
    fn header(&self) -> Option<Vec<u8>> {
        None
    }

    /// Reads and checks a header of SCANDUMP. The arrays are only declared.
    fn read_header(_header: Header<'_>) -> Option<Self> {
        None
    }

    /// Reads and checks the stored fields. The arrays are only declared.
    fn from_fields(fields: &mut Fields<'_>) -> Result<Self, Damage>;

    /// The trail that brings freed arrays back, if the type frees any.
    fn trail(&mut self) -> Option<&mut Trail<Self>> {
        None
    }

    fn arrays(&self) -> impl Iterator<Item = &Pages> {
        (0..self.arrays_count()).map(|number| self.array(number))
    }

    /// The bytes of all arrays. Saturates, because declared arrays can have any length.
    fn arrays_bytes(&self) -> usize {
        self.arrays().fold(0, |sum, array| sum.saturating_add(array.len))
    }

    /// A copy with the arrays that `copy_array` makes.
    fn copy_with(&mut self, copy_array: fn(&mut Pages) -> Pages) -> Self {
        // Without its arrays, the value is cheap to clone.
        let arrays: Vec<Pages> = (0..self.arrays_count()).map(|number| take(self.array_mut(number))).collect();
        let mut copy = self.clone();
        for (number, mut array) in arrays.into_iter().enumerate() {
            *copy.array_mut(number) = copy_array(&mut array);
            *self.array_mut(number) = array;
        }
        copy
    }

    /// The array that has this offset among the bytes of all arrays, and the offset in it.
    fn locate(&self, mut offset: usize) -> Option<(usize, usize)> {
        for (number, array) in self.arrays().enumerate() {
            match offset.checked_sub(array.len) {
                Some(rest) => offset = rest,
                None => return Some((number, offset)),
            }
        }
        None
    }
}

/// The value may get more arrays meanwhile.
impl<T: Paged> Trailed for Box<T> {
    fn open_trails(&mut self) -> Option<Inverse> {
        let is_opened = (0..self.arrays_count()).all(|number| self.array_mut(number).open_trail());
        let mut old = is_opened.then(|| self.copy_with(|_| Pages::default()))?;
        self.trail().map(Trail::open);
        Some(inverse(move |value: &mut T| {
            (0..old.arrays_count()).for_each(|number| *old.array_mut(number) = take(value.array_mut(number)));
            *value = old;
        }))
    }

    fn close_trails(&mut self, ending: Ending) {
        self.trail().map(take).unwrap_or_default().close(self, ending);
        (0..self.arrays_count()).for_each(|number| self.array_mut(number).close_trail(ending));
    }
}

impl<T: Paged> ModuleType for Box<T> {
    const INFO: TypeInfo = T::INFO;

    fn memory_bytes(&self) -> usize {
        // About what a filter knows of one array.
        const DESCRIPTION_BYTES: usize = 80;
        size_class(size_of::<T>()) + self.arrays().map(|array| DESCRIPTION_BYTES + array.memory_bytes()).sum::<usize>()
    }

    fn free_effort(&self) -> usize {
        self.arrays().map(Pages::free_effort).sum()
    }

    fn dismantle(&mut self, budget: &mut usize) -> bool {
        (0..self.arrays_count()).all(|number| self.array_mut(number).dismantle(budget))
    }

    /// A part is one array.
    fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        let value = mover.with_first(part, self);
        if part < value.arrays_count() {
            value.array_mut(part).defragment(mover);
        }
        part + 1 < value.arrays_count()
    }

    fn share(&mut self) -> Self {
        Box::new(self.copy_with(Share::share))
    }

    fn stored_bytes(&self) -> usize {
        self.arrays_bytes()
    }

    fn fields(&self) -> Vec<Field> {
        T::fields(self)
    }

    fn write_blob(&self, number: usize, place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool {
        self.array(number).write_blob(place, end, out)
    }

    fn next_chunk(&self, iterator: usize) -> Option<(usize, Vec<u8>)> {
        self.chunk(iterator)
    }

    fn loader(fields: &[Field]) -> Result<Box<dyn Loader>, Damage> {
        let mut fields = Fields(fields.iter());
        let value = Some(T::from_fields(&mut fields)?);
        fields.finish()?;
        Ok(Box::new(PagesLoader { value, number: 0 }))
    }
}

/// Copies blobs into the declared arrays of a value.
#[derive(Debug)]
struct PagesLoader<T> {
    value: Option<T>,
    /// The first array that is not complete.
    number: usize,
}

impl<T: Paged> Loader for PagesLoader<T> {
    fn go_on(&mut self, blobs: &mut [Blob<'_>], mut budget_bytes: usize) -> Result<Option<Object>, Damage> {
        let value = self.value.as_mut().expect("a loader is not used after its end");
        while let Some(blob) = blobs.get_mut(self.number) {
            if !value.array_mut(self.number).load(blob, &mut budget_bytes) {
                return Ok(None);
            }
            self.number += 1;
        }
        Ok(self.value.take().map(T::into_object))
    }
}

/// A filter as SCANDUMP gives it out and LOADCHUNK takes it in: a header, then the bytes of its arrays.
pub trait Dumped: Collection {
    /// Returns an empty filter of the shape that a header describes. `has_room` is asked for its bytes before they are
    /// allocated.
    ///
    /// # Errors
    /// The header is not sound, or there is no room.
    fn from_header(header: &[u8], has_room: HasRoom<'_>) -> Result<Self, FilterError>;

    /// The next iterator and its bytes, beginning with the iterator 0 and the header. `None` at the end.
    fn chunk(&self, iterator: usize) -> Option<(usize, Vec<u8>)>;

    /// Overwrites the bytes from an offset on.
    ///
    /// # Errors
    /// They are not within one array.
    fn set_chunk(&mut self, offset: usize, chunk: &[u8]) -> Result<(), ChunkError>;
}

impl<T: Paged> Dumped for T {
    fn from_header(header: &[u8], has_room: HasRoom<'_>) -> Result<T, FilterError> {
        let mut value = T::read_header(Header(header)).ok_or(FilterError::Invalid)?;
        if !has_room(value.arrays_bytes()) {
            return Err(FilterError::NoMemory);
        }
        for number in 0..value.arrays_count() {
            *value.array_mut(number) = Pages::zeroed(value.array(number).len);
        }
        Ok(value)
    }

    /// The next iterator and the bytes for SCANDUMP, which are of one array. The iterator 0 gives the header. Any other is
    /// one more than the offset of the next chunk.
    fn chunk(&self, iterator: usize) -> Option<(usize, Vec<u8>)> {
        let Some(offset) = iterator.checked_sub(1) else { return Some((1, self.header()?)) };
        let (number, offset) = self.locate(offset)?;
        let mut chunk = Vec::new();
        self.array(number).read(offset, CHUNK_BYTES_MAX, &mut chunk);
        Some((iterator + chunk.len(), chunk))
    }

    fn set_chunk(&mut self, offset: usize, chunk: &[u8]) -> Result<(), ChunkError> {
        let (number, offset) = self.locate(offset).ok_or(ChunkError::Offset)?;
        if chunk.len() > self.array(number).len - offset {
            return Err(ChunkError::Length);
        }
        self.array_mut(number).write(offset, chunk);
        Ok(())
    }
}

/// Says whether so many bytes may be allocated.
pub type HasRoom<'a> = &'a mut dyn FnMut(usize) -> bool;

/// Why a filter is not created, or takes no more items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterError {
    /// It must not or cannot grow.
    Full,
    NoMemory,
    /// Its description is not sound.
    Invalid,
}

/// Asks for room for an array of `bytes`, which is `None` after an overflow, and allocates it.
pub(super) fn allocate(bytes: Option<usize>, has_room: HasRoom<'_>) -> Result<Pages, FilterError> {
    bytes.filter(|bytes| has_room(*bytes)).map(Pages::zeroed).ok_or(FilterError::NoMemory)
}
