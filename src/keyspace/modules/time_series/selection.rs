//! Runs a [`Query`] on the keys of one core, in steps. Samples are filtered and aggregated here, so only rows leave the core.
//!
//! The *partial result* has one record for each series, in no order. `merge` reads it, on any core or node:
//!
//! ```text
//! record   key, labels, rows: each its length in 4 bytes (the lowest first), and its bytes
//! ```

use super::query::ShownLabels;
use super::range::{RangeReader, put_row};
use super::{LabelIndex, Query, QueryKind, Refusal, Sample, TimeSeries};
use crate::base::slot::SlotSet;
use crate::keyspace::{Key, Keyspace};

/// The largest partial result.
const PARTIAL_BYTES_MAX: usize = 1 << 30;
/// A step looks at so many series, or reads so many parts of them.
const STEP_UNITS: usize = 16;
/// A step also ends when it has written so much.
const STEP_BYTES: usize = 256 << 10;
/// The filters are compared by the number of their series up to this.
const COUNTED_SERIES_MAX: usize = 1024;

const NOT_READABLE: &str =
    "ERR TSDB: current user doesn't have read permission to one or more keys that match the specified filter";

/// A query under way on one core. Keys may change between its steps.
pub struct Selection {
    db: usize,
    slots: Option<Box<SlotSet>>,
    /// Whose index is being walked: 0 for the keyspace itself, then each that it has borrowed.
    holder: usize,
    /// `None` before the walk of an index.
    place: Option<Place>,
    reading: Option<Reading>,
    partial: Vec<u8>,
}

/// Where the walk of an index goes on: at a series of one value of the filter that has the fewest.
struct Place {
    filter: usize,
    value: usize,
    member: u32,
}

/// The series whose record is being written.
struct Reading {
    key: Box<[u8]>,
    reader: RangeReader,
    /// Where its record and its rows begin in the partial result.
    record_at: usize,
    rows_at: usize,
}

impl Selection {
    /// Selects among the series of one database, in these slots or in all. Slots that are being imported never count.
    pub fn new(db: usize, slots: Option<SlotSet>) -> Selection {
        Selection { db, slots: slots.map(Box::new), holder: 0, place: None, reading: None, partial: Vec::new() }
    }

    /// The bytes of the result so far.
    pub fn memory_bytes(&self) -> usize {
        self.partial.capacity()
    }

    /// Runs one short step. Returns the partial result after the last, and must not be called after that. `may_read` tells
    /// whether the user may read a key.
    ///
    /// # Errors
    /// The user may not read a series that the query selects, or the result exceeds a limit.
    pub fn step(
        &mut self,
        query: &Query,
        keyspace: &Keyspace,
        may_read: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let end_bytes = self.partial.len() + STEP_BYTES;
        for _ in 0..STEP_UNITS {
            if self.partial.len() > end_bytes {
                break;
            }
            if let Some(reading) = self.reading.take() {
                self.read_on(query, keyspace, reading)?;
            } else if let Some(holder) = [keyspace].into_iter().chain(keyspace.borrowed()).nth(self.holder) {
                self.look_at_next(query, keyspace, holder, may_read)?;
            } else {
                return Ok(Some(std::mem::take(&mut self.partial)));
            }
            if self.partial.len() > PARTIAL_BYTES_MAX {
                return Err("ERR TSDB: the result is too large: the limit is 1 GiB for each core".into());
            }
        }
        Ok(None)
    }

    /// Begins the record of the next series in the index of `holder` if the query selects it, or goes to the next holder.
    fn look_at_next(
        &mut self,
        query: &Query,
        keyspace: &Keyspace,
        holder: &Keyspace,
        may_read: &dyn Fn(&[u8]) -> bool,
    ) -> Result<(), Refusal> {
        let database = holder.databases.get(self.db);
        let found = database.and_then(|database| Some((database, self.next_key(query, database.label_index()?)?)));
        let Some((database, key)) = found else {
            self.holder += 1;
            self.place = None;
            return Ok(());
        };
        let key = Key::new(key);
        let is_in_scope = database.shown_table(key.slot.index()).is_some()
            && self.slots.as_ref().is_none_or(|slots| slots.contains(key.slot));
        let passes = |series: &&TimeSeries| is_in_scope && query.filters.iter().all(|one| one.passes(&series.labels));
        let Some(series) = series_at(keyspace, self.db, key).filter(passes) else { return Ok(()) };
        if query.kind != QueryKind::Keys && !may_read(key.bytes) {
            return Err(NOT_READABLE.into());
        }
        let record_at = self.partial.len();
        let needs_labels = query.shown_labels != ShownLabels::None || query.grouping.is_some();
        for bytes in [key.bytes, if needs_labels { &series.labels.0 } else { &[] }, &[]] {
            self.partial.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
            self.partial.extend_from_slice(bytes);
        }
        let rows_at = self.partial.len();
        // In a cluster, a rule between slots is not in force.
        let may_follow = |source| self.slots.is_none() || Key::new(source).slot == key.slot;
        let wants_latest = query.range.wants_latest && series.source().is_some_and(may_follow);
        let latest = wants_latest.then(|| series.latest(keyspace, self.db)).flatten();
        match query.kind {
            QueryKind::Keys => {}
            QueryKind::Newest => {
                latest.or(series.newest()).into_iter().for_each(|sample| put_row(sample, &mut self.partial));
                self.end_rows(rows_at);
            }
            QueryKind::Range | QueryKind::ReverseRange => {
                let reader = RangeReader::new(&query.range, series, latest);
                self.reading = Some(Reading { key: key.bytes.into(), reader, record_at, rows_at });
            }
        }
        Ok(())
    }

    fn next_key<'i>(&mut self, query: &Query, index: &'i LabelIndex) -> Option<&'i [u8]> {
        let place = self.place.get_or_insert_with(|| Place { filter: narrowest(query, index), value: 0, member: 0 });
        let filter = &query.filters[place.filter];
        loop {
            let term = index.term_of(&filter.name, filter.values.as_ref()?.get(place.value)?);
            if let Some((member, key)) = index.members_from(term, place.member).next() {
                place.member = member + 1;
                return Some(key);
            }
            place.value += 1;
            place.member = 0;
        }
    }

    /// Reads one more part of a series. If the series has gone meanwhile, its record goes too.
    fn read_on(&mut self, query: &Query, keyspace: &Keyspace, mut reading: Reading) -> Result<(), Refusal> {
        match series_at(keyspace, self.db, Key::new(&reading.key)) {
            None => self.partial.truncate(reading.record_at),
            Some(series) if reading.reader.step(&query.range, series, &mut self.partial)? => {
                self.end_rows(reading.rows_at)
            }
            Some(_) => self.reading = Some(reading),
        }
        Ok(())
    }

    /// Fills in the length of the rows that begin at `rows_at`.
    fn end_rows(&mut self, rows_at: usize) {
        let length = (self.partial.len() - rows_at) as u32;
        self.partial[rows_at - size_of::<u32>()..rows_at].copy_from_slice(&length.to_le_bytes());
    }
}

/// The number of the positive filter that the fewest series pass, as far as a short count tells.
fn narrowest(query: &Query, index: &LabelIndex) -> usize {
    let positive = || query.filters.iter().enumerate().filter(|(_, filter)| filter.is_positive());
    let mut best = positive().next().map_or(0, |(number, _)| number);
    let mut best_count = COUNTED_SERIES_MAX;
    for (number, filter) in positive().filter(|_| positive().nth(1).is_some()) {
        let terms = filter.values.iter().flatten().map(|value| index.term_of(&filter.name, value));
        let count = terms.fold(0, |count, term| count + index.count_up_to(term, best_count - count));
        if count < best_count {
            best = number;
            best_count = count;
        }
    }
    best
}

fn series_at<'k>(keyspace: &'k Keyspace, db: usize, key: Key<'_>) -> Option<&'k TimeSeries> {
    keyspace.glance(db, key)?.collection().ok()
}

impl TimeSeries {
    /// The open bucket of the rule that writes this series, if that is newer than all its samples. The keyspace must have the
    /// source's slot, or have borrowed it.
    pub fn latest(&self, keyspace: &Keyspace, db: usize) -> Option<Sample> {
        let latest = series_at(keyspace, db, Key::new(self.source()?))?.rule_for(&self.key)?.latest()?;
        self.newest().is_none_or(|newest| newest.time < latest.time).then_some(latest)
    }
}
