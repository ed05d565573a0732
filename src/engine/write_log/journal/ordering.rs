//! The journal's part in the order of all cores: where its units go, and with which timestamp.

use std::ops::Range;

use super::merge::Merge;
use super::records::{Entry, Kind, Record};
use super::stream::Readers;
use super::{Journal, LentFiles};
use crate::base::core_id::CoreId;
use crate::base::lsn::Lsn;
use crate::base::timestamp::{PartOf, Timestamp};

/// How the units of a core reach their readers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Route {
    /// The readers take them from this core, which is the only one with keys.
    #[default]
    Direct,
    /// The log gets them from core 0's merge. The core has its own file.
    LogMerged,
    /// The log and the file get them from core 0's merge.
    AllMerged,
}

/// One core's place in the order, and core 0's merge.
#[derive(Default)]
pub struct Ordering {
    pub(super) route: Route,
    /// The place of what the core runs now, and whether that is a part of a split request.
    timestamp: Timestamp,
    part_of: Option<PartOf>,
    /// Only core 0's gets any records.
    pub(super) merge: Merge,
    /// While this core has borrowed the keys of cores with their own files, and until the unit of that loan has ended.
    pub(in crate::engine::write_log) lent_files: Option<LentFiles>,
    /// How many units have spanned the files of several cores. Only core 0 counts them.
    pub(in crate::engine::write_log) units_count: u64,
}

impl Ordering {
    #[inline]
    pub fn route(&self) -> Route {
        self.route
    }

    /// The place in the order of what this core runs now.
    #[inline]
    pub fn timestamp(&self) -> Timestamp {
        self.timestamp
    }

    /// Sets that place. With `part_of`, the units at its number become one with those of the other parts.
    #[inline]
    pub fn enter(&mut self, timestamp: Timestamp, part_of: Option<PartOf>) {
        (self.timestamp, self.part_of) = (timestamp, part_of);
    }

    /// Whether a part of a split request runs.
    #[inline]
    pub fn is_in_part(&self) -> bool {
        self.part_of.is_some()
    }

    /// Whether a part of a split command runs that is not its first.
    #[inline]
    pub fn continues_command(&self) -> bool {
        self.part_of == Some(PartOf::Command) && self.timestamp.step > 0
    }

    /// Takes the next record of a core into the merge (core 0).
    #[inline]
    pub fn add_record(&mut self, from: CoreId, record: Record) {
        self.merge.push(from, record);
    }

    /// Takes the next batch of writes that the merge has released whole, with its core.
    pub(in crate::engine::write_log) fn next_merged_batch(&mut self) -> Option<(CoreId, Lsn)> {
        self.merge.ended_batches.pop_front()
    }

    /// Whether records wait in the merge.
    #[inline]
    pub fn is_merging(&self) -> bool {
        self.merge.has_waiting()
    }

    /// The timestamp of the first of these records.
    pub fn first_unmerged(&self) -> Option<Timestamp> {
        self.merge.first()
    }

    /// The memory of these records.
    pub fn unmerged_bytes(&self) -> usize {
        self.merge.queued_bytes()
    }
}

impl Journal {
    /// Changes the route. The log must have had all units, and no records may be on their way.
    pub(in crate::engine) fn set_route(&mut self, route: Route) {
        assert!(self.unit.commands == 0 && !self.has_unfed(), "the route changes between units");
        let merged = &mut self.ordering.merge.output.stream;
        merged.seal();
        self.stream.seal();
        self.stream.for_file.append(&mut merged.for_file);
        self.ordering.route = route;
        self.follow_readers();
    }

    /// Gives the merge this range of the unit under way, if a reader gets it from there.
    #[inline(never)]
    pub(super) fn add_for_merge(&mut self, commands: Range<usize>) {
        let Ordering { route, timestamp, part_of, .. } = self.ordering;
        let readers = Readers { file: self.for_file && route == Route::AllMerged, log: self.for_log };
        if readers != Readers::default() {
            let is_single = self.unit.commands == 1;
            let whole = if is_single { Kind::Commands } else { Kind::Transaction };
            let kind = part_of.map_or(whole, |of| Kind::Part { of, is_single });
            // No database has this number, so the next unit selects its own.
            let databases = Some((self.unit.db, self.db.unwrap_or(u16::MAX)));
            self.stream.add_for_merge(Entry { timestamp, kind, databases, readers }, commands);
        }
    }

    /// Adds commands that need no database and that only the log gets, if it gets them through the merge. They come before
    /// the unit under way. Those of a split request follow all of its writes.
    pub fn record_for_merged_log(&mut self, commands: &[u8]) {
        if commands.is_empty() {
            return;
        }
        let readers = Readers { file: false, log: true };
        let kind = self.ordering.part_of.map_or(Kind::Commands, |of| Kind::Part { of, is_single: true });
        let entry = Entry { timestamp: self.ordering.timestamp, kind, databases: None, readers };
        self.stream.prepend(commands);
        self.stream.add_for_merge(entry, 0..commands.len());
        self.stream.close_with(commands.len(), Vec::new());
    }

    /// Tells the merge that the batch of writes with this LSN has no more units.
    pub(in crate::engine::write_log) fn record_batch_end(&mut self, lsn: Lsn) {
        self.stream.seal();
        self.stream.for_merge.push(Record::BatchEnd(self.ordering.timestamp, lsn));
    }

    /// Whether there is something for core 0's merge.
    #[inline]
    pub fn has_records(&self) -> bool {
        self.stream.has_for_merge()
    }

    /// Takes what must go to core 0's merge.
    pub fn take_records(&mut self) -> impl Iterator<Item = Record> {
        self.stream.seal();
        self.stream.for_merge.drain(..)
    }

    /// Whether the readers of this core's records, and of those that it merges, have taken everything.
    pub fn is_drained(&self) -> bool {
        self.is_empty() && !(self.has_unfed() || self.has_records() || self.ordering.is_merging())
    }

    /// Gives the readers the records of all cores up to `watermark`, but not much more than `bytes_max`. The caller must
    /// [`Journal::feed`] the log then.
    pub fn merge_up_to(&mut self, watermark: u64, bytes_max: usize) {
        let merge = &mut self.ordering.merge;
        let before = merge.output.file_bytes;
        merge.release(watermark, bytes_max, self.for_file);
        self.position += merge.output.file_bytes - before;
        if self.ordering.route == Route::Direct
            && (merge.output.file_bytes > before || merge.output.stream.has_for_log())
        {
            // This core's own units and the merged ones take turns.
            self.restart();
        }
    }
}
