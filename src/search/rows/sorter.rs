//! Keeps the first rows of an order.

use std::cmp::Ordering;

use super::Row;

/// A column that rows are sorted by. Rows without a value come last in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortKey {
    pub column: usize,
    pub is_descending: bool,
}

/// An order of rows, and which of them are wanted.
#[derive(Clone, Debug, Default)]
pub struct Sorting {
    pub keys: Vec<SortKey>,
    /// Equal rows come by descending sequence numbers.
    pub is_newest_first: bool,
    /// So many of the first rows are dropped when all are merged.
    pub skipped_count: usize,
    /// The most rows, the skipped ones included.
    pub kept_count: Option<usize>,
}

/// A binary heap whose root is the last row. The standard one cannot take an order that is known only at run time.
#[derive(Debug, Default)]
pub struct Sorter {
    heap: Vec<Row>,
    pub memory_bytes: usize,
}

impl Sorting {
    /// Keeps at most `kept_count` rows in the order of one key.
    pub fn by(key: SortKey, kept_count: Option<usize>) -> Sorting {
        Sorting { keys: vec![key], kept_count, ..Sorting::default() }
    }

    /// Wants `count` rows from the one with the index `first` on.
    pub fn limit(&mut self, first: usize, count: usize) {
        self.skipped_count = first;
        self.kept_count = Some(if count == 0 { 0 } else { first.saturating_add(count) });
    }

    fn order(&self, one: &Row, other: &Row) -> Ordering {
        for SortKey { column, is_descending } in &self.keys {
            let (one, other) = (one.get(*column), other.get(*column));
            let order = if *is_descending && !one.is_absent() && !other.is_absent() {
                other.order(one)
            } else {
                one.order(other)
            };
            if order.is_ne() {
                return order;
            }
        }
        let by_age = one.sequence.cmp(&other.sequence).then_with(|| one.key.cmp(&other.key));
        if self.is_newest_first { by_age.reverse() } else { by_age }
    }
}

impl Sorter {
    /// Takes the content of a row if it is among the first ones so far.
    pub fn offer(&mut self, sorting: &Sorting, row: &mut Row) {
        if sorting.kept_count.is_some_and(|count| self.heap.len() >= count) {
            if self.heap.first().is_none_or(|last| sorting.order(row, last).is_ge()) {
                return;
            }
            self.pop_last(sorting);
        }
        self.memory_bytes += row.memory_bytes();
        let mut at = self.heap.len();
        self.heap.push(std::mem::take(row));
        while at > 0 && sorting.order(&self.heap[at], &self.heap[(at - 1) / 2]).is_gt() {
            self.heap.swap(at, (at - 1) / 2);
            at = (at - 1) / 2;
        }
    }

    /// Whether a sorting without keys would drop a row with this sequence number.
    pub fn is_past(&self, sorting: &Sorting, sequence: u64) -> bool {
        let is_full = sorting.kept_count.is_some_and(|count| self.heap.len() >= count);
        is_full && sorting.keys.is_empty() && self.heap.first().is_some_and(|last| last.sequence < sequence)
    }

    /// Removes the last row of the order.
    pub fn pop_last(&mut self, sorting: &Sorting) -> Option<Row> {
        let last = (!self.heap.is_empty()).then(|| self.heap.swap_remove(0))?;
        self.memory_bytes -= last.memory_bytes();
        let mut at = 0;
        loop {
            let children = (2 * at + 1..=2 * at + 2).filter(|child| *child < self.heap.len());
            match children.max_by(|one, other| sorting.order(&self.heap[*one], &self.heap[*other])) {
                Some(child) if sorting.order(&self.heap[child], &self.heap[at]).is_gt() => {
                    self.heap.swap(at, child);
                    at = child;
                }
                _ => return Some(last),
            }
        }
    }
}
