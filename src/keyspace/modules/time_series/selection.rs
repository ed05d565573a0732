//! Runs a [`Query`] on the keys of one core, in steps. Samples are filtered and aggregated here, so only rows leave the core.
//!
//! The *partial result* has one record for each series, in no order. `merge` reads it, on any core or node:
//!
//! ```text
//! record   key, labels, rows: each its length in 4 bytes (the lowest first), and its bytes
//! ```

use std::ops::Range;

use super::candidates::{Candidates, Step};
use super::query::ShownLabels;
use super::range::{RangeReader, put_row};
use super::{Query, QueryKind, Refusal, Sample, TimeSeries};
use crate::base::slot::{Slot, SlotSet, key_slot};
use crate::keyspace::{Key, Keyspace, Lookup};

/// The largest partial result.
const PARTIAL_BYTES_MAX: usize = 1 << 30;
/// A step looks at so many series, or reads so many parts of them.
const STEP_UNITS: usize = 16;
/// A step also ends when it has written so much.
const STEP_BYTES: usize = 256 << 10;

const NOT_READABLE: &str =
    "ERR TSDB: current user doesn't have read permission to one or more keys that match the specified filter";

/// A query under way on one core. Keys may change between its steps.
pub struct Selection {
    db: usize,
    slots: Option<Box<SlotSet>>,
    /// Whose index is being walked: 0 for the keyspace itself, then each that it has borrowed.
    holder: usize,
    /// `None` before the walk of an index.
    candidates: Option<Candidates>,
    reading: Option<Reading>,
    partial: Vec<u8>,
    /// The part of it that is the rows of finished series.
    rows_bytes: usize,
    source_slots: Vec<Slot>,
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
        let slots = slots.map(Box::new);
        Selection {
            db,
            slots,
            holder: 0,
            candidates: None,
            reading: None,
            partial: Vec::new(),
            rows_bytes: 0,
            source_slots: Vec::new(),
        }
    }

    /// The slots in which the last step has looked for open buckets. The result is wrong unless the keyspace had them all.
    pub fn take_source_slots(&mut self) -> impl Iterator<Item = Slot> {
        self.source_slots.drain(..)
    }

    /// The bytes of the result so far.
    pub fn memory_bytes(&self) -> usize {
        self.partial.capacity()
    }

    /// The reply will have at least so many bytes, because a number takes 8 bytes here and at least 4 there. 0 with GROUPBY,
    /// which merges rows.
    pub fn reply_bytes_min(&self, query: &Query) -> usize {
        let open_bytes = self.reading.as_ref().map_or(0, |reading| self.partial.len() - reading.rows_at);
        if query.grouping.is_some() { 0 } else { (self.rows_bytes + open_bytes) / 2 }
    }

    /// Runs one short step. Returns the partial result after the last, and must not be called after that. `may_read` tells
    /// whether the user may read a key. A series whose samples are read counts as used.
    ///
    /// # Errors
    /// The user may not read a series that the query selects, or the result exceeds a limit.
    pub fn step(
        &mut self,
        query: &Query,
        keyspace: &mut Keyspace,
        may_read: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let end_bytes = self.partial.len() + STEP_BYTES;
        for _ in 0..STEP_UNITS {
            if self.partial.len() > end_bytes {
                break;
            }
            if let Some(reading) = self.reading.take() {
                self.read_on(query, keyspace, reading)?;
            } else if let Some(holder) = self.holder_in(keyspace) {
                if let Some(key) = self.look_at_next(query, keyspace, holder, may_read)? {
                    keyspace.inspect(self.db, Key::new(&self.partial[key]), Lookup::Touching);
                }
            } else {
                return Ok(Some(std::mem::take(&mut self.partial)));
            }
            if self.partial.len() > PARTIAL_BYTES_MAX {
                return Err("ERR TSDB: the result is too large: the limit is 1 GiB for each core".into());
            }
        }
        Ok(None)
    }

    fn holder_in<'k>(&self, keyspace: &'k Keyspace) -> Option<&'k Keyspace> {
        [keyspace].into_iter().chain(keyspace.borrowed()).nth(self.holder)
    }

    /// Begins the record of the next series in the index of `holder` if the query selects it, or goes to the next holder.
    /// If its samples are read, returns where the partial result has its key.
    fn look_at_next(
        &mut self,
        query: &Query,
        keyspace: &Keyspace,
        holder: &Keyspace,
        may_read: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Option<Range<usize>>, Refusal> {
        let database = holder.databases.get(self.db);
        let found = database.and_then(|database| {
            let index = database.label_index()?;
            Some((database, self.candidates.get_or_insert_with(|| Candidates::new(query)).step(query, index)))
        });
        let (database, key) = match found {
            Some((database, Step::Found(key))) => (database, Key::new(key)),
            Some((_, Step::Working)) => return Ok(None),
            Some((_, Step::Ended)) | None => {
                self.holder += 1;
                self.candidates = None;
                return Ok(None);
            }
        };
        let is_in_scope = database.shown_table(key.slot.index()).is_some()
            && self.slots.as_ref().is_none_or(|slots| slots.contains(key.slot));
        let passes = |series: &&TimeSeries| is_in_scope && query.filters.iter().all(|one| one.passes(&series.labels));
        let Some(series) = series_at(keyspace, self.db, key).filter(passes) else { return Ok(None) };
        if !may_read(key.bytes) {
            // A list of names leaves the series out. A reply with samples would be incomplete, or have wrong sums.
            return if query.kind == QueryKind::Keys { Ok(None) } else { Err(NOT_READABLE.into()) };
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
        self.source_slots.extend(series.source().filter(|_| wants_latest).map(key_slot));
        let latest = wants_latest.then(|| series.latest(keyspace, self.db)).flatten();
        match query.kind {
            QueryKind::Keys => return Ok(None),
            QueryKind::Newest => {
                latest.or(series.newest()).into_iter().for_each(|sample| put_row(sample, &mut self.partial));
                self.end_rows(rows_at);
            }
            QueryKind::Range | QueryKind::ReverseRange => {
                let reader = RangeReader::new(&query.range, series, latest);
                self.reading = Some(Reading { key: key.bytes.into(), reader, record_at, rows_at });
            }
        }
        let key_at = record_at + size_of::<u32>();
        Ok(Some(key_at..key_at + key.bytes.len()))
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
        self.rows_bytes += self.partial.len() - rows_at;
        let length = (self.partial.len() - rows_at) as u32;
        self.partial[rows_at - size_of::<u32>()..rows_at].copy_from_slice(&length.to_le_bytes());
    }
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
