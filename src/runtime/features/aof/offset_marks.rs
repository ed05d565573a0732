//! Writes the replication offset into core 0's append-only file (`format::offset_mark`).
//!
//! Only members of a cluster or group do so, because only they compare copies. While one core records everything, the mark
//! follows its writes in the same file. Otherwise it is written when the files of all cores are durable up to its offset.
//! The upper end of the range waits for nothing. Its limit leaves room for about two ticks of the present load.

use super::writer;
use crate::base::hex::HexId;
use crate::base::leadership::{HistoryMark, HistoryPlace};
use crate::cluster::machine::Fact;
use crate::cluster::view::SyncRole;
use crate::engine::write_log::journal::Route;
use crate::persistence::aof::format::{OffsetMark, ReachMark};
use crate::persistence::aof::orders::Durability;
use crate::persistence::aof::waits::Waiter;
use crate::runtime::features::events::Condition;
use crate::runtime::features::{FirstHost, Host};

/// Marks follow each other at most so often, unless a client waits for replicas. A mark has about 70 bytes.
const INTERVAL_MS: u64 = 20;
/// The primary of an in-sync set yields after a crash unless its files name the end of the stream. So it marks every step of the
/// stream, PINGs too, up to so many in a tick.
const EXACT_MARKS_PER_TICK: u8 = 4;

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
    reach: Option<Reach>,
    /// The replication offset at the last tick, and at the last turn that has looked whether a mark is due.
    tick_offset: u64,
    turn_offset: u64,
    exact_marks_left: u8,
    is_urgent: bool,
    /// The last upper end that was to become the floor, and whether it still waits for the files.
    floor: Option<(ReachMark, bool)>,
}

/// The last upper end in this file.
#[derive(Clone, Copy)]
struct Reach {
    mark: ReachMark,
    /// The last batch of writes that had begun by then.
    batch: u64,
    /// The stream was standing still. So the next write gets a mark at once, and no tick does before it.
    is_idle: bool,
}

impl OffsetMarks {
    /// Whether a primary has recorded an upper end since the last call. That must outlast a kill like an acknowledged write.
    #[inline]
    pub fn take_urgency(&mut self) -> bool {
        std::mem::take(&mut self.is_urgent)
    }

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
    let (now_ms, has_writes) = (host.now_ms(), !host.core().log.journal.is_empty());
    let marks = writer::offset_marks(host);
    if has_writes && now_ms >= marks.next_ms || marks.is_hurried {
        (marks.next_ms, marks.is_hurried) = (now_ms + INTERVAL_MS, false);
        host.first().iter_mut().filter(|host| records_alone(*host)).for_each(mark_lower_end);
    }
    if let Some(reach) = writer::offset_marks(host).reach
        && let Some(host) = &mut host.first()
    {
        let offset = stream_offset(host);
        let marks = writer::offset_marks(host);
        let has_moved = std::mem::replace(&mut marks.turn_offset, offset) != offset;
        if has_moved && (reach.is_idle || offset > reach.mark.limit || marks.exact_marks_left > 0) {
            marks.exact_marks_left = marks.exact_marks_left.saturating_sub(1);
            mark_upper_end(host);
        }
    }
}

/// Periodic work of core 0.
pub(super) fn tick(host: &mut impl FirstHost) {
    mark_lower_end(host);
    mark_upper_end(host);
    let offset = stream_offset(host);
    let role = host.core().view.cluster.sync;
    let marks = writer::offset_marks(host);
    marks.tick_offset = offset;
    marks.exact_marks_left = if role == SyncRole::Primary { EXACT_MARKS_PER_TICK } else { 0 };
    if let Some(Reach { mark, .. }) = marks.reach.filter(|_| role != SyncRole::Off)
        && marks.floor.is_none_or(|(last, is_waiting)| last != mark && !is_waiting)
    {
        marks.floor = Some((mark, true));
        writer::await_all_cores(host, Waiter::Floor, Durability::Safe);
    }
}

/// Writes the upper end, if the last one no longer holds.
fn mark_upper_end(host: &mut impl FirstHost) {
    let present = present_mark(host);
    let is_exact = host.core().view.cluster.sync == SyncRole::Primary;
    let batch = host.core().log.positions().last_file_lsn();
    let replication = &host.node().replication;
    let stream_end = replication.place_of_all();
    let is_primary = replication.upstream.is_none();
    let own_data_end = if is_primary { replication.place_of_data() } else { 0 };
    let marks = writer::offset_marks(host);
    let Some(OffsetMark { id, offset }) = present.filter(|_| marks.have_files_changed) else {
        return marks.reach = None;
    };
    let last = marks.reach.filter(|last| last.mark.id == id);
    let has_writes = |last: Reach| last.batch != batch || own_data_end > last.mark.offset;
    let quiet = last.filter(|last| last.is_idle && !has_writes(*last));
    if quiet.is_some_and(|last| offset <= if is_exact { last.mark.offset } else { last.mark.limit }) {
        return;
    }
    let recent_bytes =
        last.filter(|_| quiet.is_none()).map_or(0, |_| offset.min(stream_end).saturating_sub(marks.tick_offset));
    let mark = ReachMark { id, offset, limit: offset.saturating_add(ReachMark::HEADROOM_MIN_BYTES + 2 * recent_bytes) };
    marks.reach = Some(Reach { mark, batch, is_idle: recent_bytes == 0 && offset >= stream_end });
    if last.is_none_or(|last| last.mark != mark) {
        marks.is_urgent = is_primary;
        host.core_mut().log.journal.annotate(mark.to_string());
    }
}

/// Tells the cluster that the files name an offset as safely as they have acknowledged writes.
pub(super) fn on_files_safe(host: &mut impl FirstHost, has_files: bool) {
    let Some((mark, is_waiting)) = &mut writer::offset_marks(host).floor else { return };
    let place = HistoryPlace { history: HistoryMark::of(&mark.id), offset: mark.offset };
    if std::mem::take(is_waiting) && has_files && present_mark(host).is_some() {
        host.node_mut().cluster.iter_mut().for_each(|cluster| cluster.note(Fact::StoredOffset(place)));
    }
}

#[inline]
fn stream_offset(host: &impl FirstHost) -> u64 {
    let replication = &host.node().replication;
    replication.upstream.as_ref().map_or(replication.log.end(), |upstream| upstream.applied)
}

/// Begins a mark if there have been writes since the last one, or if the history has another id.
fn mark_lower_end(host: &mut impl FirstHost) {
    let is_linked = host.node().replication.upstream.as_ref().is_none_or(|upstream| upstream.is_linked());
    let (mark, is_alone, batch) =
        (present_mark(host), records_alone(host), host.core().log.positions().last_file_lsn());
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
        true => host.core_mut().log.journal.annotate(mark.to_string()),
        false => writer::await_all_cores(host, Waiter::OffsetMark, Durability::Durable),
    }
}

/// Writes the mark for which all cores have synced their files.
pub(super) fn on_files_synced(host: &mut impl FirstHost) {
    let Some(mark) = writer::offset_marks(host).awaiting.take() else { return };
    match present_mark(host).is_some_and(|now| now.id == mark.id) {
        true => host.core_mut().log.journal.annotate(mark.to_string()),
        false => writer::offset_marks(host).last = None,
    }
}

/// Whether all writes up to the replication offset are in core 0's journal.
fn records_alone(host: &impl FirstHost) -> bool {
    let ordering = &host.core().log.journal.ordering;
    ordering.route() == Route::Direct && !ordering.is_merging() && !host.core().view.are_slots_spread()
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
        None => (state.data.last_history == Some(HistoryMark::of(&id))).then(|| (id, replication.highest_offset())),
    }?;
    let has_files = core.view.records_in_files() && core.has_whole_data() && !core.awaits_base();
    // A later mark would make the offset file void.
    let may_write = core.view.disk.refusal.is_none() && !Condition::ShuttingDown.holds(host);
    (has_files && may_write).then_some(OffsetMark { id, offset })
}
