//! The journal's part in the order of all cores: where its units go, and with which timestamp.

use super::merge::Merge;
use super::records::{Entry, Kind, Records};
use super::{Journal, LentFiles};
use crate::base::core_id::CoreId;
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

/// One core's place in the order, and the records that are on their way.
#[derive(Default)]
pub struct Ordering {
    pub(super) route: Route,
    /// The place of what the core runs now, and whether that is a part of a split request.
    timestamp: Timestamp,
    part_of: Option<PartOf>,
    /// What has not been sent to core 0.
    pub(super) records: Records,
    /// Only core 0's gets any records.
    pub(super) merge: Merge,
    /// While this core has borrowed the keys of cores with their own files.
    pub lent_files: Option<LentFiles>,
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

    /// Adds commands that need no database and that only the log gets, if it gets them through the merge.
    pub fn record_for_merged_log(&mut self, commands: &[u8]) {
        let (timestamp, kind) = (self.timestamp, Kind::Commands);
        self.records.push(Entry { timestamp, kind, databases: None, is_for_log: true, is_for_file: false }, commands);
    }

    /// Takes what must go to core 0's merge, if there is anything.
    #[inline]
    pub fn take_records(&mut self) -> Option<Records> {
        (!self.records.is_empty()).then(|| self.records.take())
    }

    /// Takes the records of a core into the merge (core 0).
    pub fn add_records(&mut self, from: CoreId, records: Records) {
        self.merge.push(from, records);
    }

    /// Whether records wait in the merge.
    #[inline]
    pub fn is_merging(&self) -> bool {
        self.merge.has_waiting()
    }

    /// The timestamp of the first of these records.
    pub fn first_unmerged(&self) -> Option<Timestamp> {
        self.merge.first().map(|(timestamp, _)| timestamp)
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
        self.bytes.append(&mut self.ordering.merge.for_file.bytes);
        (self.unit.begin, self.fed_bytes, self.ordering.route) = (self.bytes.len(), self.bytes.len(), route);
        self.restart();
    }

    /// Ends the unit under way if the route is not direct.
    #[inline(never)]
    pub(super) fn close_for_merge(&mut self) {
        let Ordering { route, timestamp, part_of, ref mut records, .. } = self.ordering;
        let (is_single, is_for_file) = (self.unit.commands == 1, self.for_file && route == Route::AllMerged);
        if self.for_log || is_for_file {
            let whole = if is_single { Kind::Commands } else { Kind::Transaction };
            let kind = part_of.map_or(whole, |of| Kind::Part { of, is_single });
            // No database has this number, so the next unit selects its own.
            let databases = Some((self.unit.db, self.db.unwrap_or(u16::MAX)));
            let entry = Entry { timestamp, kind, databases, is_for_log: self.for_log, is_for_file };
            records.push(entry, &self.bytes[self.unit.first_command..]);
        }
        if self.ordering.lent_files.is_some() {
            self.close_for_lent_files();
        } else if route == Route::LogMerged {
            self.close_in_place();
        } else {
            self.recorded_bytes += (self.bytes.len() - self.unit.begin) as u64;
            self.bytes.truncate(self.unit.begin);
            self.unit.commands = 0;
        }
        self.fed_bytes = self.bytes.len();
    }

    /// Whether the readers of this core's records, and of those that it merges, have taken everything.
    pub fn is_drained(&self) -> bool {
        self.is_empty() && self.ordering.records.is_empty() && !self.ordering.is_merging()
    }

    /// Gives the readers the records of all cores up to `watermark`, or a slice of them. The caller must
    /// [`Journal::feed`] the log then.
    pub fn merge_up_to(&mut self, watermark: u64) {
        let has_file = self.has_file();
        let merge = &mut self.ordering.merge;
        let before = merge.for_file.bytes.len();
        merge.release(watermark, has_file);
        self.position += (merge.for_file.bytes.len() - before) as u64;
        if self.ordering.route == Route::Direct {
            // This core's own units and the merged ones take turns.
            self.restart();
        }
    }

    /// Counts a byte without a record, so that replies can wait for something that another core has recorded.
    pub fn skip_record(&mut self) {
        self.recorded_bytes += 1;
    }
}
