//! Atomic records that span the append-only files of several cores (`persistence::aof::format::spanning`).
//!
//! A start drops such a record if a part is missing, and all that follows it. So a later write is safe only when the files
//! of all cores have what was recorded up to that record. Core 0 numbers the spanning records, and publishes the last number
//! once all parts belong to batches.

use super::WriteLog;
use super::journal::{JournalReader, LentFiles};
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::leadership::HistoryMark;
use crate::base::lsn::FileLsn;
use crate::engine::view::NodeView;
use crate::persistence::aof::format::UnitMark;

/// The last spanning record that one core knows of.
#[derive(Default)]
pub(super) struct LastSpanning {
    number: u64,
    /// No part of it, or of an earlier one, has a higher file LSN.
    pub lsn: u64,
    /// The cores whose batches up to there are not known to be safe.
    pub awaited: CoreSet,
}

impl WriteLog {
    /// Whether each core has its own append-only file.
    pub fn has_file_per_core(&self, view: &NodeView) -> bool {
        view.cluster.enabled && self.journal.has_file()
    }

    /// Numbers a spanning record of the primary's stream, and returns the mark for its parts (core 0).
    pub fn begin_spanning(&mut self, parts_count: usize, view: &NodeView) -> UnitMark {
        self.journal.ordering.units_count += 1;
        self.publish_spanning();
        mark(view, self.journal.ordering.units_count, Some(parts_count))
    }

    /// Lets all cores wait for the spanning records that have been numbered so far (core 0).
    pub fn publish_spanning(&mut self) {
        self.positions.publish_last_spanning(self.journal.ordering.units_count);
    }

    /// Declares the spanning records so far to be as whole as they will ever be, because this replica has halted (core 0). If
    /// it is promoted, a start must not drop what follows a record of which some cores have skipped their parts.
    pub fn settle_spanning(&mut self, view: &NodeView) {
        let number = self.journal.ordering.units_count;
        if number > 0 && self.journal.is_for(JournalReader::File) {
            self.journal.annotate(mark(view, number, None).to_string());
            self.open_file_batch();
        }
    }

    /// Notes that this core has borrowed keys. From now on, what it records for them goes to the files of their owners.
    pub fn begin_loan(&mut self, view: &NodeView) {
        if let Some(files) = &mut self.journal.ordering.lent_files {
            files.follow(&view.owners);
        } else if self.has_file_per_core(view) {
            self.journal.ordering.lent_files = Some(LentFiles::new(&view.owners, self.core, run_of(view)));
        }
    }

    /// Whether records of this core may go to the files of other cores.
    pub fn writes_to_lenders(&self) -> bool {
        self.journal.ordering.lent_files.is_some()
    }

    /// Takes what has been recorded for the file of a lender.
    pub fn take_records_for(&mut self, lender: CoreId) -> Vec<u8> {
        self.journal.ordering.lent_files.as_mut().map_or_else(Vec::new, |files| files.take(lender))
    }

    /// Notes that the lenders have got their keys and their records back.
    pub fn end_loan(&mut self) {
        // A suspended script, or a transaction in pieces, ends later.
        if !self.journal.has_unfinished_unit() {
            self.journal.ordering.lent_files = None;
        }
        if self.core == CoreId::FIRST {
            self.publish_spanning();
        }
    }

    /// Gives `send` the parts of an atomic record that has ended after its last loan, each with the core whose file needs it.
    pub fn send_late_parts(&mut self, mut send: impl FnMut(CoreId, Vec<u8>)) {
        if self.journal.has_unfinished_unit() {
            return;
        }
        let Some(mut files) = self.journal.ordering.lent_files.take() else { return };
        files.written().iter().for_each(|owner| send(owner, files.take(owner)));
        // Replies must wait for the other files even if only one of them has got a part.
        self.journal.ordering.units_count += 1;
    }

    /// Adds what [`WriteLog::send_late_parts`] has sent to this core's journal.
    pub fn add_late_part(&mut self, bytes: &[u8]) {
        if self.journal.is_for(JournalReader::File) {
            self.journal.append_for_file(bytes);
            self.note_file_change(None);
        }
    }

    /// Reads the last spanning record. Returns true while this core's batches are not safe by themselves.
    #[inline]
    pub(super) fn follow_spanning(&mut self, view: &NodeView) -> bool {
        let has_news = self.positions.last_spanning() != self.last_spanning.number;
        (has_news || !self.last_spanning.awaited.is_empty()) && self.update_spanning(view)
    }

    #[cold]
    fn update_spanning(&mut self, view: &NodeView) -> bool {
        let (positions, last) = (&self.positions, &mut self.last_spanning);
        let number = positions.last_spanning();
        // A replica numbers a record before the cores apply it. Its acknowledgements wait for all files anyway.
        if number != last.number && !view.replication.role.is_replica() {
            let awaited = CoreSet::first(view.facts.cores_count);
            *last = LastSpanning { number, lsn: positions.last_file_lsn(), awaited };
        }
        let is_safe = |core| positions.is_safe(FileLsn { core, number: last.lsn, is_for_read: false });
        last.awaited = last.awaited.iter().filter(|core| !is_safe(*core)).collect();
        !last.awaited.is_empty()
    }

    /// Begins this core's next file with the mark of the last spanning record, unless that is durable. The file may build
    /// on it.
    pub(super) fn mark_new_file(&mut self, view: &NodeView) {
        let number = self.positions.last_spanning();
        if number == 0 || !self.journal.is_for(JournalReader::File) {
            return;
        }
        self.follow_spanning(view);
        let last = &self.last_spanning;
        if !self.positions.is_durable(if last.number == number { last.lsn } else { self.positions.last_file_lsn() }) {
            self.journal.annotate(mark(view, number, Some(0)).to_string());
        }
    }
}

/// Names this process in the marks of its records.
fn run_of(view: &NodeView) -> u64 {
    HistoryMark::of(&view.facts.run_id).0
}

fn mark(view: &NodeView, number: u64, parts_count: Option<usize>) -> UnitMark {
    UnitMark { run: run_of(view), number, parts_count }
}
