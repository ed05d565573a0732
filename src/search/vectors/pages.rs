//! A table of rows of one length that grows without a large copy.

/// A page has about so many bytes, or one row.
const PAGE_BYTES: usize = 256 << 10;

/// Rows of `width` items each, in pages.
#[derive(Clone, Debug)]
pub struct Pages<T> {
    pages: Vec<Vec<T>>,
    width: usize,
    /// A page has 2 to this power rows.
    page_bits: u32,
}

impl<T: Copy + Default> Pages<T> {
    /// `width` must be at least 1.
    pub fn new(width: usize) -> Pages<T> {
        Pages { pages: Vec::new(), width, page_bits: (PAGE_BYTES / (width * size_of::<T>())).max(1).ilog2() }
    }

    /// Appends a row of default items.
    pub fn push(&mut self) {
        let page_len = self.width << self.page_bits;
        if self.pages.last().is_none_or(|page| page.len() == page_len) {
            // Only the first page grows, so that a small table is small.
            self.pages.push(Vec::with_capacity(if self.pages.is_empty() { self.width } else { page_len }));
        }
        let page = self.pages.last_mut().expect("a page has room");
        page.resize(page.len() + self.width, T::default());
    }

    #[inline]
    pub fn row(&self, row: u32) -> &[T] {
        &self.pages[(row >> self.page_bits) as usize][self.offset(row)..][..self.width]
    }

    #[inline]
    pub fn row_mut(&mut self, row: u32) -> &mut [T] {
        let offset = self.offset(row);
        &mut self.pages[(row >> self.page_bits) as usize][offset..][..self.width]
    }

    #[inline]
    fn offset(&self, row: u32) -> usize {
        (row as usize & ((1 << self.page_bits) - 1)) * self.width
    }

    /// Frees the last page. Returns false if there was none.
    pub fn free_page(&mut self) -> bool {
        self.pages.pop().is_some()
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.pages.len() * self.pages.first().map_or(0, Vec::capacity) * size_of::<T>()
    }
}
