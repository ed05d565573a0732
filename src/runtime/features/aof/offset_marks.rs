//! Writes the replication offset into core 0's append-only file (`format::offset_mark`).
//!
//! Only members of a cluster or group do so, because only they compare copies. While one core records everything, the mark
//! follows its writes in the same file. Otherwise it is written when the files of all cores are durable up to its offset.

use super::writer;
use crate::base::hex::HexId;
use crate::base::leadership::HistoryMark;
use crate::engine::journal::Route;
use crate::persistence::aof::format::OffsetMark;
use crate::persistence::aof::waits::Waiter;
use crate::runtime::features::events::Condition;
use crate::runtime::features::{FirstHost, Host};

/// Marks follow each other at most so often, unless a client waits for replicas. A mark has about 70 bytes.
const INTERVAL_MS: u64 = 20;

/// Core 0's state.
#[derive(Default)]
pub(super) struct OffsetMarks {
    /// The history of the last mark in this file, and the last batch of writes that had begun by then.
    last: Option<(HexId, u64)>,
    /// The mark that waits for the files.
    awaiting: Option<OffsetMark>,
    /// From when on the next mark may go with the writes of a turn, in monotonic milliseconds.
    next_ms: u64,
    is_hurried: bool,
    /// The files have changed since the start. Until then they name their offset, perhaps exactly, which a mark would end.
    have_files_changed: bool,
}

impl OffsetMarks {
    /// Core 0 goes on in another file, and the earlier ones may be deleted.
    pub fn on_switch(&mut self) {
        *self = OffsetMarks { have_files_changed: true, ..OffsetMarks::default() };
    }
}

/// Lets this turn end with a mark, because the primary asks for an acknowledgement.
pub fn hurry(host: &mut impl Host) {
    writer::offset_marks(host).is_hurried = true;
}

/// Adds a mark to the writes of this turn, if one is due.
#[inline]
pub(super) fn end_turn(host: &mut impl Host) {
    let (now_ms, has_writes) = (host.now_ms(), !host.core().journal.is_empty());
    let marks = writer::offset_marks(host);
    if has_writes && now_ms >= marks.next_ms || marks.is_hurried {
        (marks.next_ms, marks.is_hurried) = (now_ms + INTERVAL_MS, false);
        host.first().iter_mut().filter(|host| records_alone(*host)).for_each(tick);
    }
}

/// Begins a mark if there have been writes since the last one, or if the history has another id.
pub(super) fn tick(host: &mut impl FirstHost) {
    let is_linked = host.node().replication.upstream.as_ref().is_none_or(|upstream| upstream.is_linked());
    let (mark, is_alone, batch) = (present_mark(host), records_alone(host), host.core().stamps.board.last_for_file());
    let marks = writer::offset_marks(host);
    marks.have_files_changed |= is_linked && mark.is_some();
    let Some(mark) = mark.filter(|_| marks.have_files_changed) else {
        return (marks.last, marks.awaiting) = (None, None);
    };
    if marks.last == Some((mark.id, batch)) || marks.awaiting.is_some() && !is_alone {
        return;
    }
    (marks.last, marks.awaiting) = (Some((mark.id, batch)), (!is_alone).then_some(mark));
    match is_alone {
        true => host.core_mut().journal.annotate(mark.to_string()),
        false => writer::await_durable(host, Waiter::OffsetMark),
    }
}

/// Writes the mark for which all cores have synced their files.
pub(super) fn on_files_synced(host: &mut impl FirstHost) {
    let Some(mark) = writer::offset_marks(host).awaiting.take() else { return };
    match present_mark(host).is_some_and(|now| now.id == mark.id) {
        true => host.core_mut().journal.annotate(mark.to_string()),
        false => writer::offset_marks(host).last = None,
    }
}

/// Whether all writes up to the replication offset are in core 0's journal.
fn records_alone(host: &impl FirstHost) -> bool {
    let ordering = &host.core().journal.ordering;
    ordering.route() == Route::Direct && !ordering.is_merging() && !host.core().are_slots_spread()
}

/// The offset of the data that the cores have recorded. `None` if no mark may be written now.
fn present_mark(host: &impl FirstHost) -> Option<OffsetMark> {
    let (core, replication) = (host.core(), &host.node().replication);
    let (state, id) = (host.node().cluster.as_deref()?.state(), replication.history.id);
    let (id, offset) = match &replication.upstream {
        Some(upstream) if !upstream.resumes || upstream.is_diverged => None,
        Some(upstream) => replication
            .crash_place()
            .or((upstream.has_synced || upstream.applied > 0).then_some((id, upstream.applied))),
        // The mark of an earlier history must stay the last one while this primary looks for newer data.
        None => (state.data.last_history == Some(HistoryMark::of(&id))).then(|| (id, replication.log.end())),
    }?;
    let has_files = core.records_in_files() && core.has_whole_data() && !core.awaits_base();
    // A later mark would make the offset file void.
    let may_write = core.disk.refusal.is_none() && !Condition::ShuttingDown.holds(host);
    (has_files && may_write).then_some(OffsetMark { id, offset })
}
