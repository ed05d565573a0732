//! Tables that were flushed before a snapshot had seen them.
//!
//! Their memory does not count for `maxmemory`, and they may stay as long as a slow replica takes. A sample is not
//! good enough for that: one large value would make it far too high or too low. So their entries are measured one by
//! one, in the slices in which the core frees garbage. Until then they count as garbage, by an estimate.

use std::collections::VecDeque;

use super::entry::EntryBox;
use super::garbage::{entry_bytes, estimate_bytes};
use super::maintenance::slot_of;
use super::table::SlotTable;
use crate::base::slot::Slot;

/// The flushed tables that one snapshot has still to see.
#[derive(Default)]
pub(super) struct FlushedTables {
    unmeasured: VecDeque<Flush>,
    /// The table and the bucket of the first of those that are measured next.
    next: (usize, usize),
    estimated_bytes: u64,
    measured: VecDeque<Flush>,
    measured_bytes: u64,
}

/// What one flush has removed from one database.
struct Flush {
    db: usize,
    /// The slot of the first table.
    first_slot: usize,
    tables: Vec<SlotTable>,
}

impl FlushedTables {
    /// Keeps the tables of consecutive slots. `db` is the number that their database had at the cut.
    pub fn keep(&mut self, db: usize, first_slot: usize, tables: Vec<SlotTable>) {
        if tables.iter().any(|table| !table.is_empty()) {
            self.estimated_bytes += estimate_bytes(&tables);
            self.unmeasured.push_back(Flush { db, first_slot, tables });
        }
    }

    pub fn is_empty(&self) -> bool {
        self.measured.is_empty() && self.is_measured()
    }

    /// Whether all entries are measured.
    pub fn is_measured(&self) -> bool {
        self.unmeasured.is_empty()
    }

    /// Memory of the entries that are measured.
    pub fn measured_bytes(&self) -> u64 {
        self.measured_bytes
    }

    /// Memory of the others, roughly.
    pub fn estimated_bytes(&self) -> u64 {
        self.estimated_bytes
    }

    /// Measures about `budget` more entries, and takes them off the budget.
    pub fn measure(&mut self, budget: &mut usize) {
        while let Some(flush) = self.unmeasured.front().filter(|_| *budget > 0) {
            *budget -= 1;
            let (table, bucket) = self.next;
            self.next = match flush.tables.get(table).map(|table| table.buckets().get(bucket)) {
                Some(Some(found)) => {
                    for bytes in found.entries().map(entry_bytes) {
                        self.measured_bytes += bytes;
                        self.estimated_bytes = self.estimated_bytes.saturating_sub(bytes);
                        *budget = budget.saturating_sub(1);
                    }
                    (table, bucket + 1)
                }
                Some(None) => (table + 1, 0),
                None => {
                    self.measured.extend(self.unmeasured.pop_front());
                    (0, 0)
                }
            };
        }
        if self.is_measured() {
            self.estimated_bytes = 0;
        }
    }

    /// Takes out a measured entry, with its database and slot. `None` if this step has only come to the end of a table.
    pub fn pop(&mut self) -> Option<(usize, Slot, EntryBox)> {
        let flush = self.measured.front_mut()?;
        let Some(table) = flush.tables.last_mut() else {
            self.measured.pop_front();
            return None;
        };
        let Some(entry) = table.pop() else {
            flush.tables.pop();
            return None;
        };
        self.measured_bytes -= entry_bytes(entry.borrow());
        Some((flush.db, slot_of(flush.first_slot + flush.tables.len() - 1), entry))
    }

    /// The tables of each flush, for a snapshot that was given up.
    pub fn into_tables(self) -> impl Iterator<Item = Vec<SlotTable>> {
        self.measured.into_iter().chain(self.unmeasured).map(|flush| flush.tables)
    }
}
