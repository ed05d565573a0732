//! Arrays: strings at indexes from 0 to [`INDEX_MAX`], with any gaps between them, and a cursor for inserts.
//!
//! The elements are in pages (`page`), which are sorted by index and found by binary search. A gap costs no memory.
//! Redis has arrays in its core, so their stored form is no list of fields: `persistence::rdb::array` has it.

mod doubles;
mod page;
mod ring;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

pub use doubles::{double_of_text, text_of_double};
use page::{Packed, Page};

use super::{BlobPlace, Field, ModuleType, TypeInfo};
use crate::base::sharing::{CopyOnWrite, Share};
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::entry::size_class;
use crate::keyspace::listpack::Element;
use crate::keyspace::trail::{Ending, Inverse, Trail, Trailed, inverse};

/// The highest index. The length of an array and its cursor can be one more.
pub const INDEX_MAX: u64 = u64::MAX - 1;
/// What a stored element takes beyond its bytes in a page, about: its index, its tag, and the rest of an integer.
const STORED_ELEMENT_BYTES: usize = 8;
/// A page has so many allocations at most.
const BLOCKS_PER_PAGE: usize = 3;

/// The value of a key. A key whose array has no elements is removed.
#[derive(Clone, Debug, Default)]
pub struct Array {
    /// None is empty.
    pages: VecDeque<CopyOnWrite<Page>>,
    count: usize,
    /// The sum of [`Page::memory_bytes`].
    pages_bytes: usize,
    /// The index at which ARINSERT writes next. Above [`INDEX_MAX`], the cursor is exhausted.
    pub cursor: u64,
    trail: Trail<Array>,
}

/// The elements between two indexes, upwards or downwards, each with its index.
pub struct Walk<'a> {
    pages: &'a VecDeque<CopyOnWrite<Page>>,
    /// The walk stands before the element at `position` of this page.
    number: usize,
    position: usize,
    is_downwards: bool,
    /// The walk ends at this index.
    last: u64,
}

/// How full one page is.
pub struct PageFill {
    pub count: usize,
    pub has_gaps: bool,
}

impl Array {
    /// The number of elements.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The highest index of an element plus one. 0 without elements.
    pub fn length(&self) -> u64 {
        self.pages.back().map_or(0, |page| page.index(page.len() - 1) + 1)
    }

    pub fn pages(&self) -> impl ExactSizeIterator<Item = PageFill> {
        self.pages.iter().map(|page| PageFill { count: page.len(), has_gaps: page.has_gaps() })
    }

    /// The element at an index. A text that spells an integer is always returned as that integer.
    pub fn get(&self, index: u64) -> Option<Element<'_>> {
        let page = self.pages.get(self.page_of(index))?;
        Some(page.get(page.find(index).ok()?))
    }

    /// The elements from the index `first` to the index `last`, both included. Downwards if `first` is higher.
    pub fn walk(&self, first: u64, last: u64) -> Walk<'_> {
        let is_downwards = first > last;
        let (number, position) = self.place_before(first.saturating_add(is_downwards.into()));
        Walk { pages: &self.pages, number, position, is_downwards, last }
    }

    /// Sets the element at an index. Returns true if there was none.
    ///
    /// # Panics
    /// The index is above [`INDEX_MAX`].
    pub fn set(&mut self, index: u64, value: Element<'_>) -> bool {
        assert!(index <= INDEX_MAX);
        self.save(index..=index);
        let (value, count_before) = (Packed::of(value), self.count);
        let number = self.page_with_room(index, value.bytes().len());
        self.edit(number, &mut |page| page.put(index, value));
        let is_new = self.count > count_before;
        if !is_new {
            // A short value may have replaced a long one.
            self.merge_around(number);
        }
        is_new
    }

    /// Removes the elements in a range of indexes up to [`INDEX_MAX`], and returns their number. It frees whole pages
    /// without a look at their elements.
    pub fn remove(&mut self, indexes: RangeInclusive<u64>) -> usize {
        let count_before = self.count;
        let (first_page, start) = self.place_before(*indexes.start());
        let (last_page, end) = self.place_before(indexes.end() + 1);
        if (first_page, start) >= (last_page, end) {
            return 0;
        }
        self.save(indexes);
        if first_page == last_page {
            self.remove_in_page(first_page, start..end);
        } else {
            self.remove_in_page(last_page, 0..end);
            self.remove_pages(first_page + 1..last_page);
            self.remove_in_page(first_page, start..self.pages[first_page].len());
        }
        self.merge_around(first_page + 1);
        self.merge_around(first_page);
        self.pages.shrink_to(4 * self.pages.len());
        count_before - self.count
    }

    /// Adds the elements in a range of indexes to the trail, if that is open.
    #[inline]
    fn save(&mut self, indexes: RangeInclusive<u64>) {
        /// For more elements, the trail shares all pages.
        const COPIED_MAX: usize = 256;
        if !self.trail.is_open() {
            return;
        }
        let elements = || self.walk(*indexes.start(), *indexes.end());
        if elements().nth(COPIED_MAX).is_some() {
            let old = self.shared_copy();
            return self.trail.add(|array| *array = old);
        }
        let old: Vec<_> = elements().map(|(index, value)| (index, value.to_vec())).collect();
        self.trail.add(move |array| {
            array.remove(indexes);
            old.iter().for_each(|(index, value)| _ = array.set(*index, Element::Bytes(value)));
        });
    }

    fn shared_copy(&mut self) -> Array {
        Array { pages: self.pages.iter_mut().map(Share::share).collect(), trail: Trail::default(), ..*self }
    }

    /// The number of the page that has this index, or would get it. 0 if there are no pages.
    fn page_of(&self, index: u64) -> usize {
        match self.pages.back() {
            Some(last) if last.first() <= index => self.pages.len() - 1,
            _ => self.pages.partition_point(|page| page.first() <= index).saturating_sub(1),
        }
    }

    /// The page and the position in it that separate the lower indexes from `index`. It can be the end of that page.
    fn place_before(&self, index: u64) -> (usize, usize) {
        let number = self.page_of(index);
        (number, self.pages.get(number).map_or(0, |page| page.find(index).unwrap_or_else(|position| position)))
    }

    /// Returns the number of a page that can take this element. It splits pages, or adds an empty one, if none can.
    fn page_with_room(&mut self, index: u64, value_bytes: usize) -> usize {
        loop {
            let number = self.page_of(index);
            let Some(page) = self.pages.get(number) else { return self.insert_page(0, Page::default()) };
            let place = page.find(index);
            if page.has_room(place, value_bytes) {
                return number;
            }
            // A full page is not split for an element at its edge, so elements that come in order fill their pages.
            match place {
                Err(0) => return self.insert_page(number, Page::default()),
                Err(position) if position == page.len() => {
                    let fits_next = self.pages.get(number + 1).is_some_and(|next| next.has_room(Err(0), value_bytes));
                    return if fits_next { number + 1 } else { self.insert_page(number + 1, Page::default()) };
                }
                Ok(position) | Err(position) if value_bytes > page::BYTES_MAX / 2 => {
                    self.split(number, position.max(1))
                }
                _ => self.split(number, page.len() / 2),
            }
        }
    }

    /// Changes a page, and keeps the sums right.
    fn edit(&mut self, number: usize, change: &mut dyn FnMut(&mut Page)) {
        let page = &mut *self.pages[number];
        self.count -= page.len();
        self.pages_bytes -= page.memory_bytes();
        change(page);
        self.count += page.len();
        self.pages_bytes += page.memory_bytes();
    }

    /// Returns `number`, which the page has now.
    fn insert_page(&mut self, number: usize, page: Page) -> usize {
        // Most arrays have one page, and the list would begin with room for four.
        if self.pages.capacity() == 0 {
            self.pages.reserve_exact(1);
        }
        self.count += page.len();
        self.pages_bytes += page.memory_bytes();
        self.pages.insert(number, page.into());
        number
    }

    fn remove_pages(&mut self, numbers: Range<usize>) {
        for page in self.pages.drain(numbers) {
            self.count -= page.len();
            self.pages_bytes -= page.memory_bytes();
        }
    }

    /// Removes the elements at these positions of a page, and the page if it has no others.
    fn remove_in_page(&mut self, number: usize, positions: Range<usize>) {
        if positions.len() == self.pages[number].len() {
            self.remove_pages(number..number + 1);
        } else if !positions.is_empty() {
            self.edit(number, &mut |page| page.remove(positions.clone()));
        }
    }

    /// Splits a page before a position that is neither its first nor its end.
    fn split(&mut self, number: usize, position: usize) {
        let mut later = Page::default();
        self.edit(number, &mut |page| later = page.split_off(position));
        self.insert_page(number + 1, later);
    }

    /// Merges a page with its neighbors if they are small, so that removals do not leave many pages of few elements.
    fn merge_around(&mut self, number: usize) {
        for later_number in [number + 1, number] {
            if (1..self.pages.len()).contains(&later_number)
                && self.pages[later_number - 1].is_small_with(&self.pages[later_number])
            {
                let later = self.pages[later_number].share();
                self.remove_pages(later_number..later_number + 1);
                self.edit(later_number - 1, &mut |page| page.append(&later, 0..later.len()));
            }
        }
    }
}

impl<'a> Iterator for Walk<'a> {
    type Item = (u64, Element<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let mut page = self.pages.get(self.number)?;
        if self.is_downwards {
            if self.position == 0 {
                self.number = self.number.checked_sub(1)?;
                page = &self.pages[self.number];
                self.position = page.len();
            }
            self.position -= 1;
            let index = page.index(self.position);
            return (index >= self.last).then(|| (index, page.get(self.position)));
        }
        if self.position == page.len() {
            page = self.pages.get(self.number + 1)?;
            self.number += 1;
            self.position = 0;
        }
        self.position += 1;
        let index = page.index(self.position - 1);
        (index <= self.last).then(|| (index, page.get(self.position - 1)))
    }
}

impl Trailed for Array {
    fn open_trails(&mut self) -> Option<Inverse> {
        let cursor = self.cursor;
        self.trail.open().then(|| inverse(move |array: &mut Array| array.cursor = cursor))
    }

    fn close_trails(&mut self, ending: Ending) {
        std::mem::take(&mut self.trail).close(self, ending);
    }
}

impl ModuleType for Box<Array> {
    const INFO: TypeInfo =
        TypeInfo { name: "array", version: 0, module: "", prefix: "ar", own_command: "arset", category: "@array" };

    fn memory_bytes(&self) -> usize {
        let list_bytes = self.pages.capacity() * size_of::<CopyOnWrite<Page>>();
        size_class(size_of::<Array>()) + size_class(list_bytes) + self.pages_bytes
    }

    fn free_effort(&self) -> usize {
        self.pages.len() * BLOCKS_PER_PAGE
    }

    fn dismantle(&mut self, budget: &mut usize) -> bool {
        let freed_count = budget.div_ceil(BLOCKS_PER_PAGE).min(self.pages.len());
        self.remove_pages(0..freed_count);
        *budget = budget.saturating_sub(freed_count * BLOCKS_PER_PAGE);
        self.pages.is_empty()
    }

    /// A part is a page.
    fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        let array = mover.with_first(part, self);
        if part == 0 {
            mover.queue(&mut array.pages);
        }
        if let Some(page) = array.pages.get_mut(part).and_then(CopyOnWrite::unshared) {
            page.move_blocks(mover);
        }
        part < array.pages.len().saturating_sub(1)
    }

    fn share(&mut self) -> Self {
        Box::new(self.shared_copy())
    }

    fn stored_bytes(&self) -> usize {
        self.pages_bytes + self.count * STORED_ELEMENT_BYTES
    }

    /// The stored form of an array has no fields, and so no blobs.
    fn fields(&self) -> Vec<Field> {
        Vec::new()
    }

    fn write_blob(&self, _: usize, _: &mut BlobPlace, _: usize, _: &mut Vec<u8>) -> bool {
        true
    }
}
