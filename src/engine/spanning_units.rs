//! What replies wait for behind a unit that stands in the append-only files of several cores (`format::spanning`).
//!
//! A start drops such a unit if a part is missing, and all that follows it. So a write behind it is safe only when the files
//! of all cores have what was recorded up to the unit. Core 0 numbers the units, and enters the last number on the board once
//! all parts belong to batches.

use super::core::{Core, Effect};
use super::journal::JournalReader;
use super::stamps::ClientStamp;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreSet;
use crate::base::leadership::HistoryMark;
use crate::base::stamp::FileBatch;
use crate::persistence::aof::format::UnitMark;

/// The last spanning unit that one core knows of.
#[derive(Default)]
pub struct LastUnit {
    number: u64,
    /// No part of it, or of an earlier one, is in a later batch.
    pub(super) batch: u64,
    /// The cores whose batches up to there are not known to be safe.
    awaited: CoreSet,
}

/// Whether each core has its own append-only file.
pub fn has_file_per_core(core: &Core) -> bool {
    core.view.cluster.enabled && core.journal.has_file()
}

/// Names this process in the marks of its units.
pub fn run_of(core: &Core) -> u64 {
    HistoryMark::of(&core.view.facts.run_id).0
}

/// Lets all cores wait for the units that core 0 has numbered so far (core 0).
pub fn publish(core: &Core) {
    core.stamps.board.enter_last_unit(core.journal.ordering.units_count);
}

/// Reads the board. Returns true while this core's batches are not safe by themselves.
#[inline]
pub(super) fn follow(core: &mut Core) -> bool {
    let has_news = core.stamps.board.last_unit() != core.stamps.files.last_unit.number;
    (has_news || !core.stamps.files.last_unit.awaited.is_empty()) && update(core)
}

#[cold]
fn update(core: &mut Core) -> bool {
    let (board, last) = (&core.stamps.board, &mut core.stamps.files.last_unit);
    let number = board.last_unit();
    // A replica numbers a unit before the cores apply it. Its acknowledgements wait for all files anyway.
    if number != last.number && !core.view.replication.role.is_replica() {
        *last = LastUnit { number, batch: board.last_for_file(), awaited: CoreSet::first(core.view.facts.cores_count) };
    }
    let is_safe = |core| board.is_safe(FileBatch { core, number: last.batch, is_for_read: false });
    last.awaited = last.awaited.iter().filter(|core| !is_safe(*core)).collect();
    !last.awaited.is_empty()
}

/// Makes the next output of a client wait for the other files too, as long as they may lack a part of a unit.
#[inline]
pub(super) fn add_waits(core: &mut Core, client: ClientRef, is_for_read: bool) {
    if follow(core) {
        let LastUnit { batch: number, awaited, .. } = core.stamps.files.last_unit;
        for other in awaited {
            core.give(ClientStamp::for_file(client, FileBatch { core: other, number, is_for_read }));
        }
    }
}

/// Begins this core's next file with the mark of the last unit, unless that is durable. The file may build on it.
pub fn mark_new_file(core: &mut Core) {
    let number = core.stamps.board.last_unit();
    if number == 0 || !core.journal.is_for(JournalReader::File) {
        return;
    }
    follow(core);
    let (board, last) = (&core.stamps.board, &core.stamps.files.last_unit);
    if !board.is_synced(if last.number == number { last.batch } else { board.last_for_file() }) {
        core.journal.annotate(UnitMark { run: run_of(core), number, parts_count: Some(0) }.to_string());
    }
}

/// Declares the units so far to be as whole as they will ever be, because this replica has halted (core 0). If it is promoted,
/// a start must not drop what follows a unit of which some cores have skipped their parts.
pub fn settle(core: &mut Core) {
    let number = core.journal.ordering.units_count;
    if number > 0 && core.journal.is_for(JournalReader::File) {
        core.journal.annotate(UnitMark { run: run_of(core), number, parts_count: None }.to_string());
        core.open_file_batch();
    }
}

/// Sends the other cores their parts of a unit that has ended after its last loan.
pub fn send_late_parts(core: &mut Core) {
    if core.is_borrowing() || core.journal.has_unfinished_unit() {
        return;
    }
    let Some(mut files) = core.journal.ordering.lent_files.take() else { return };
    core.effects.extend(files.written().iter().map(|owner| Effect::UnitPart { owner, bytes: files.take(owner) }));
    // Replies must wait for the other files even if only one of them has got a part.
    core.journal.ordering.units_count += 1;
}

/// Adds what [`send_late_parts`] has sent to this core's journal.
pub fn add_late_part(core: &mut Core, bytes: &[u8]) {
    if core.journal.is_for(JournalReader::File) {
        core.journal.append_for_file(bytes);
        core.note_file_change(None);
    }
}
