//! The rows of a vector set in the order of their names. This also finds a name, so the names are stored only once.

use std::ops::Bound;

use super::Element;
use crate::base::sharing::{CopyOnWrite, Share};
use crate::base::trail::Trail;
use crate::search::vectors::Pages;

/// A chunk with so many rows is split.
const CHUNK_ROWS_MAX: usize = if cfg!(test) { 8 } else { 1024 };

/// Sorted chunks of rows. None is empty.
#[derive(Clone, Debug, Default)]
pub struct Order {
    chunks: Vec<CopyOnWrite<Vec<u32>>>,
    pub trail: Trail<Order>,
}

fn name_of(row: u32, elements: &Pages<Element>) -> &[u8] {
    elements.row(row)[0].name()
}

impl Order {
    pub fn find(&self, name: &[u8], elements: &Pages<Element>) -> Option<u32> {
        self.rows_from(Bound::Included(name), elements).next().filter(|row| name_of(*row, elements) == name)
    }

    pub fn rows_from(&self, start: Bound<&[u8]>, elements: &Pages<Element>) -> impl Iterator<Item = u32> + use<'_> {
        let (chunk, index) = self.place(start, elements);
        self.chunks[chunk..].iter().flatten().copied().skip(index)
    }

    /// The name in this row must be new.
    pub fn insert(&mut self, row: u32, elements: &Pages<Element>) {
        let (chunk, index) = self.place_of(row, elements);
        let Some(rows) = self.chunks.get_mut(chunk) else {
            self.trail.add(|order| order.chunks.clear());
            return self.chunks.push(vec![row].into());
        };
        rows.insert(index, row);
        self.trail.add(move |order| _ = order.chunks[chunk].remove(index));
        if rows.len() == CHUNK_ROWS_MAX {
            let later = rows.split_off(CHUNK_ROWS_MAX / 2);
            rows.shrink_to_fit();
            self.chunks.insert(chunk + 1, later.into());
            self.trail.add(move |order| {
                let later = order.chunks.remove(chunk + 1);
                order.chunks[chunk].extend(&later);
            });
        }
    }

    pub fn remove(&mut self, row: u32, elements: &Pages<Element>) {
        let (chunk, index) = self.place_of(row, elements);
        let rows = &mut self.chunks[chunk];
        assert_eq!(rows.remove(index), row);
        self.trail.add(move |order| order.chunks[chunk].insert(index, row));
        if rows.is_empty() {
            self.chunks.remove(chunk);
            self.trail.add(move |order| order.chunks.insert(chunk, CopyOnWrite::default()));
        } else if 4 * rows.len() < rows.capacity() {
            rows.shrink_to_fit();
        }
    }

    /// Notes that the element in `row` is about to move to `new_row`.
    pub fn renumber(&mut self, row: u32, new_row: u32, elements: &Pages<Element>) {
        let (chunk, index) = self.place_of(row, elements);
        self.chunks[chunk][index] = new_row;
        self.trail.add(move |order| order.chunks[chunk][index] = row);
    }

    /// Frees a chunk. Returns false if there was none.
    pub fn free_some(&mut self) -> bool {
        self.chunks.pop().is_some()
    }

    /// Allocated bytes for so many rows, about.
    pub fn memory_bytes(&self, rows_count: u32) -> usize {
        self.chunks.capacity() * size_of::<CopyOnWrite<Vec<u32>>>() + rows_count as usize * size_of::<u32>() * 3 / 2
    }

    fn place_of(&self, row: u32, elements: &Pages<Element>) -> (usize, usize) {
        self.place(Bound::Included(name_of(row, elements)), elements)
    }

    /// The chunk and the index of the first name within the bound. Without one, that is the end of the last chunk.
    fn place(&self, start: Bound<&[u8]>, elements: &Pages<Element>) -> (usize, usize) {
        let is_before = |row: &u32| match start {
            Bound::Included(name) => name_of(*row, elements) < name,
            Bound::Excluded(name) => name_of(*row, elements) <= name,
            Bound::Unbounded => false,
        };
        let Some((_, earlier)) = self.chunks.split_last() else { return (0, 0) };
        let chunk = earlier.partition_point(|rows| rows.last().is_some_and(is_before));
        (chunk, self.chunks[chunk].partition_point(is_before))
    }
}

impl Share for Order {
    fn share(&mut self) -> Self {
        Order { chunks: self.chunks.iter_mut().map(Share::share).collect(), trail: Trail::default() }
    }
}
