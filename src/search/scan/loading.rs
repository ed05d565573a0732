//! Gives finished rows the columns that come from their keys.

use std::collections::{BTreeSet, VecDeque};

use super::fetch::{BATCH_KEYS_MAX, Wanted};
use super::reading::{Columns, Reading, Verdict};
use super::{Data, Failure};
use crate::base::immutable::Immutable;
use crate::base::slot::key_slot;
use crate::search::plan::Plan;
use crate::search::rows::{Row, check_bytes};

/// Rows that keep their order while they are loaded.
#[derive(Debug)]
pub struct PageLoad {
    plan: Immutable<Plan>,
    columns: Columns,
    pub rows: VecDeque<Row>,
    begun_count: usize,
    /// The indexes of the rows whose keys have gone, or do not match any more.
    pub dropped: BTreeSet<usize>,
    /// Of the loaded rows.
    pub rows_bytes: usize,
}

impl PageLoad {
    pub fn new(plan: Immutable<Plan>, columns: Columns, rows: VecDeque<Row>) -> PageLoad {
        PageLoad { plan, columns, rows, begun_count: 0, dropped: BTreeSet::new(), rows_bytes: 0 }
    }

    /// Handles one row. Returns true if `rows` is complete.
    ///
    /// # Errors
    /// The rows take too much memory, or as `Reader::load`.
    pub fn step(&mut self, data: &mut Data<'_>) -> Result<bool, Failure> {
        let has_begun_all = self.begun_count == self.rows.len() || self.columns.of(&self.plan).next().is_none();
        let loaded = if data.fetching.is_due(if has_begun_all { 1 } else { BATCH_KEYS_MAX }) {
            data.fetching.next(|| Reading::Load(self.plan.clone(), self.columns))
        } else if has_begun_all {
            let mut indexes = 0..;
            self.rows.retain(|_| indexes.next().is_some_and(|index| !self.dropped.contains(&index)));
            return Ok(true);
        } else {
            self.begin_next(data)?
        };
        if let Some((Wanted { tag, slot, row }, verdict)) = loaded {
            self.dropped.extend((!data.accepts(verdict, &row.key, slot)).then_some(tag));
            self.rows_bytes += row.memory_bytes();
            self.rows[tag] = row;
        }
        Ok(check_bytes(self.rows_bytes).map(|()| false)?)
    }

    /// `None` if another core has the key.
    fn begin_next(&mut self, data: &mut Data<'_>) -> Result<Option<(Wanted, Verdict)>, Failure> {
        let tag = self.begun_count;
        self.begun_count += 1;
        let mut row = std::mem::take(&mut self.rows[tag]);
        let slot = key_slot(&row.key);
        if self.columns == Columns::ShownAgain {
            if data.scope.as_mut().is_some_and(|scope| !scope.admit(&row.key, slot)) {
                return Ok(Some((Wanted { tag, slot, row }, Verdict::Differs)));
            }
            row.fingerprint = data.view.contents.facts_of(&row.key, row.sequence).map_or(0, |facts| facts.fingerprint);
        }
        if !data.reader.keys.has(slot) {
            data.fetching.add(Wanted { tag, slot, row });
            return Ok(None);
        }
        let key = std::mem::take(&mut row.key);
        let verdict = data.reader.load(&self.plan, self.columns, (&key, slot), &mut row)?;
        Ok(Some((Wanted { tag, slot, row: Row { key, ..row } }, verdict)))
    }
}
