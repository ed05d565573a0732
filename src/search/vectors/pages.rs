//! A table of rows of one length that grows without a large copy, and that a snapshot can share.

use crate::base::sharing::{CopyOnWrite, Share};
use crate::base::trail::{Ending, Trail};

/// A page has about so many bytes, or one row. A write during a snapshot copies one page.
const PAGE_BYTES: usize = 64 << 10;
/// Rows of so many bytes get pages of four times the size, so that the list of pages stays in the CPU's cache.
const LONG_ROW_BYTES: usize = 512;

/// Rows of `width` items each, in pages.
#[derive(Clone, Debug)]
pub struct Pages<T> {
    pages: Vec<CopyOnWrite<Vec<T>>>,
    width: usize,
    /// A page has 2 to this power rows.
    page_bits: u32,
    rows_count: u32,
    trail: Trail<Pages<T>>,
}

impl<T: Clone + Default + Send + Sync + 'static> Pages<T> {
    /// `width` must be at least 1.
    pub fn new(width: usize) -> Pages<T> {
        let row_bytes = width * size_of::<T>();
        let page_bytes = if row_bytes < LONG_ROW_BYTES { PAGE_BYTES } else { 4 * PAGE_BYTES };
        let page_bits = (page_bytes / row_bytes).max(1).ilog2();
        Pages { pages: Vec::new(), width, page_bits, rows_count: 0, trail: Trail::default() }
    }

    pub fn rows_count(&self) -> u32 {
        self.rows_count
    }

    pub fn pages_count(&self) -> usize {
        self.pages.len()
    }

    /// Appends a row of default items, and returns its number.
    pub fn push(&mut self) -> u32 {
        let page_len = self.width << self.page_bits;
        if self.pages.last().is_none_or(|page| page.len() == page_len) {
            // Only the first page grows, so that a small table is small.
            self.pages.push(Vec::with_capacity(if self.pages.is_empty() { self.width } else { page_len }).into());
        }
        let page = &mut **self.pages.last_mut().expect("a page has room");
        if page.capacity() < page.len() + self.width {
            page.reserve_exact(page.len().min(page_len - page.len()));
        }
        page.resize(page.len() + self.width, T::default());
        self.rows_count += 1;
        self.trail.add(|table| table.swap_remove(table.rows_count - 1));
        self.rows_count - 1
    }

    /// Removes a row, and gives its number to the last one.
    pub fn swap_remove(&mut self, row: u32) {
        self.save(self.rows_count - 1);
        self.trail.add(|table| _ = table.push());
        let page = &mut **self.pages.last_mut().expect("the row exists");
        let mut last: Vec<T> = page.drain(page.len() - self.width..).collect();
        if page.is_empty() {
            self.pages.pop();
        }
        self.rows_count -= 1;
        if row != self.rows_count {
            self.row_mut(row).swap_with_slice(&mut last);
        }
    }

    #[inline(always)]
    pub fn row(&self, row: u32) -> &[T] {
        &self.pages[(row >> self.page_bits) as usize][self.offset(row)..][..self.width]
    }

    #[inline]
    pub fn row_mut(&mut self, row: u32) -> &mut [T] {
        self.save(row);
        let offset = self.offset(row);
        &mut self.pages[(row >> self.page_bits) as usize][offset..][..self.width]
    }

    /// Like [`Pages::row_mut`], but `None` while a snapshot shares the row.
    pub fn unshared_row(&mut self, row: u32) -> Option<&mut [T]> {
        let offset = self.offset(row);
        Some(&mut self.pages[(row >> self.page_bits) as usize].unshared()?[offset..][..self.width])
    }

    /// Begins to record all changes. Returns false if they are recorded already.
    pub fn open_trail(&mut self) -> bool {
        self.trail.open()
    }

    pub fn close_trail(&mut self, ending: Ending) {
        std::mem::take(&mut self.trail).close(self, ending);
    }

    /// Adds a row to the trail, if that is open.
    #[inline]
    fn save(&mut self, row: u32) {
        if self.trail.is_open() {
            std::hint::cold_path();
            let old = self.row(row).to_vec();
            self.trail.add(move |table| table.row_mut(row).clone_from_slice(&old));
        }
    }

    #[inline]
    fn offset(&self, row: u32) -> usize {
        (row as usize & ((1 << self.page_bits) - 1)) * self.width
    }

    /// Frees the last page, and returns how many rows it had. That is 0 if there was none.
    pub fn free_page(&mut self) -> usize {
        let count = self.pages.pop().map_or(0, |page| page.len() / self.width);
        self.rows_count -= count as u32;
        count
    }

    /// Allocated bytes, without what the items point to.
    pub fn memory_bytes(&self) -> usize {
        self.pages.len() * self.pages.first().map_or(0, |page| page.capacity()) * size_of::<T>()
    }
}

impl<T: Clone + Default + Send + Sync + 'static> Default for Pages<T> {
    /// A table with one item in each row.
    fn default() -> Pages<T> {
        Pages::new(1)
    }
}

impl<T> Share for Pages<T> {
    fn share(&mut self) -> Self {
        Pages { pages: self.pages.iter_mut().map(Share::share).collect(), trail: Trail::default(), ..*self }
    }
}
