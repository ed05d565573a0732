//! The vectors of one field, by the ids of their documents. An id outlasts merges and updates, and so do the links.

use super::segment::DocId;
use crate::base::sharing::Share;
use crate::search::schema::VectorField;
use crate::search::vectors::{Moved, Pages, VectorIndex};

/// Vectors whose labels are ids of documents.
#[derive(Debug)]
pub struct DocVectors {
    pub index: VectorIndex,
    /// By id: the first row of the document. By row: the next one. Each is stored plus 1, and 0 stands for none.
    first: Pages<u32>,
    next: Pages<u32>,
}

impl DocVectors {
    pub(super) fn new(field: VectorField) -> DocVectors {
        DocVectors { index: VectorIndex::new(field.format, field.graph), first: Pages::new(1), next: Pages::new(1) }
    }

    /// The rows of a document.
    #[inline]
    pub fn rows(&self, id: DocId) -> impl Iterator<Item = u32> {
        std::iter::successors(get(&self.first, id), |row| get(&self.next, *row))
    }

    /// Gives a document these vectors. Those that it has already keep their rows.
    pub(super) fn replace<'a>(&mut self, id: DocId, vectors: impl Iterator<Item = &'a [u8]>) {
        let mut old: Vec<u32> = self.rows(id).collect();
        let mut rows = Vec::new();
        for bytes in vectors {
            let same = old.iter().position(|row| self.index.bytes(*row) == bytes);
            rows.push(same.map_or_else(|| self.index.insert(bytes, id), |at| old.swap_remove(at)));
        }
        old.into_iter().for_each(|row| self.index.remove(row));
        self.chain(id, &rows);
    }

    /// As [`VectorIndex::work`].
    pub(super) fn work(&mut self) {
        if let Some(Moved { label, old_row, new_row }) = self.index.work() {
            let rows: Vec<u32> = self.rows(label).map(|row| if row == old_row { new_row } else { row }).collect();
            self.chain(label, &rows);
        }
    }

    /// As [`VectorIndex::snapshot`].
    pub(super) fn snapshot(&mut self) -> DocVectors {
        DocVectors { index: self.index.snapshot(), first: self.first.share(), next: self.next.share() }
    }

    /// Allocated bytes, about.
    pub(super) fn memory_bytes(&self) -> usize {
        self.index.memory_bytes() + self.first.memory_bytes() + self.next.memory_bytes()
    }

    fn chain(&mut self, id: DocId, rows: &[u32]) {
        set(&mut self.first, id, rows.first().copied());
        rows.iter().enumerate().for_each(|(at, row)| set(&mut self.next, *row, rows.get(at + 1).copied()));
    }
}

#[inline]
fn get(table: &Pages<u32>, at: u32) -> Option<u32> {
    (at < table.rows_count()).then(|| table.row(at)[0])?.checked_sub(1)
}

fn set(table: &mut Pages<u32>, at: u32, row: Option<u32>) {
    if get(table, at) != row {
        (table.rows_count()..=at).for_each(|_| _ = table.push());
        table.row_mut(at)[0] = row.map_or(0, |row| row + 1);
    }
}
