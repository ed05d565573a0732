//! The driver of every core's `Recorder` (`persistence::aof`). It connects the recorder with the core's journal, its
//! clients, the disk and core 0.
//!
//! The recorder says how far the journal is safe. This driver enters the batches of writes up to there on the board, for the
//! output that waits for them (`engine::file_waits`).

use std::collections::VecDeque;
use std::fs::File;
use std::time::Duration;

use super::offset_marks::{self, OffsetMarks};
use super::receipts::FileReceipts;
use super::tail::Tail;
use crate::base::core_id::{CoreId, CoreSet};
use crate::cluster::machine::Event as ClusterEvent;
use crate::cluster::view::SyncRole;
use crate::config::AppendFsync;
use crate::engine::core::Core;
use crate::engine::journal::JournalReader;
use crate::engine::stalls;
use crate::engine::{blocking, spanning_units};
use crate::persistence::aof::batching::{Batching, Due, Facts};
use crate::persistence::aof::budget::Budget;
use crate::persistence::aof::fault::DiskFault;
use crate::persistence::aof::format::FileEnd;
use crate::persistence::aof::hang::HangDetector;
use crate::persistence::aof::orders::{Boundary, FileReport, RecorderMessage, SwitchKind};
use crate::persistence::aof::recorder::{self, Action, Asker, Conditions, Place, Recorder};
use crate::persistence::aof::waits::{DurableWaits, Waiter};
use crate::persistence::snapshots::cut::Cut;
use crate::runtime::features::events::{Event, emit};
use crate::runtime::features::{Driver, Feature, Host, bus, disk, snapshots};
use crate::runtime::io::backend::{Backend, Operation, Timer};
use crate::runtime::io::disk::{Disk, Ended};

/// Without `appendfsync always`, reads wait for the write of a change only until a batch has waited for so long.
const SLOW_MS: u64 = 100;
/// The disk counts as stalled when a batch has waited for so long.
const STALL_MS: u64 = 1000;

/// This core's part in the append-only files.
#[derive(Default)]
pub struct WriterDriver {
    recorder: Recorder<File>,
    disk: Disk,
    tail: Tail,
    batching: Batching,
    /// What it has last decided.
    due: Due,
    /// When the last fsync began, in monotonic nanoseconds.
    sync_begun_ns: u64,
    /// The core has had its last turn, and the recorder writes what is left.
    is_stopping: bool,
    /// Faults that the disk must have from the end of this turn on.
    faults: Vec<DiskFault>,
    /// What core 0 was last told of the size of this core's file.
    told_bytes: (u64, u64),
    /// `Journal::recorded_bytes` when the recorder last took the journal's records.
    taken_bytes: u64,
    hang: HangDetector,
    waits: DurableWaits,
    receipts: FileReceipts,
    answers: LateAnswers,
    offset_marks: OffsetMarks,
}

/// Answers about durability that cannot be given at once.
#[derive(Default)]
struct LateAnswers {
    /// This core's answers to itself: the ticket, and whether there are files.
    own: Vec<(u32, bool)>,
    /// Who is answered when these places are safe, in their order.
    await_safe: VecDeque<(Place, Asker)>,
    /// Who is answered when there is a base, and whether the fsync for that is urgent (core 0 only).
    await_base: Vec<(Asker, bool)>,
}

impl Feature for WriterDriver {
    type Message = RecorderMessage;

    fn receive(host: &mut impl Host, _: CoreId, message: RecorderMessage) {
        match message {
            RecorderMessage::Open(file) => {
                let position = record_for_file(host);
                recorder(host).open(file, position);
            }
            RecorderMessage::Order { begun_at, order } => recorder(host).take_order(begun_at, order),
            RecorderMessage::AwaitDurable { asker, is_urgent } => tell_when_durable(host, asker, is_urgent),
            RecorderMessage::AwaitSafe(asker) => tell_when_safe(host, asker),
            RecorderMessage::Durable { ticket, has_files } => on_core_fsynced(host, ticket, has_files),
        }
    }

    /// Tells core 0 how large this core's file is, if that has changed. Core 0 reads its own size itself.
    fn tick(host: &mut impl Host) {
        // WAITAOF need not wait for a core whose disk holds up only the writes of other clients.
        blocking::recount_copies(host.core_mut());
        host.carry_out_effects();
        detect_hang(host);
        let (core, WriterDriver { tail, .. }) = host.split();
        tail.tick(core.clock.monotonic_us());
        if !core.view.config.aof_tail {
            tail.remove_if_written();
        }
        host.first().iter_mut().for_each(offset_marks::tick);
        let figures = host.core().append_figures;
        let (size_bytes, base_bytes) = (figures.size_bytes, figures.base_bytes);
        let has_changed = figures.is_open && state_mut(host).told_bytes != (size_bytes, base_bytes);
        if has_changed && host.core().id != CoreId::FIRST {
            state_mut(host).told_bytes = (size_bytes, base_bytes);
            emit(host, Event::FileChanged(FileReport::Size { size_bytes, base_bytes }));
        }
    }

    fn needs_ticks(host: &impl Host) -> bool {
        let WriterDriver { recorder, receipts, tail, .. } = state(host);
        let owes_fsync = !recorder.is_all_durable() && host.core().view.config.appendfsync != AppendFsync::No;
        let waits = recorder.blocked_since_ms().or(receipts.waiting_since_ms()).is_some();
        recorder.is_recording() && (owes_fsync || waits || recorder.failure().is_some() || tail.needs_ticks())
    }

    #[inline]
    fn begin_turn(host: &mut impl Host) {
        host.core_mut().follow_safe_batches();
        stalls::follow_board(host.core_mut());
    }

    #[inline]
    fn after_poll(host: &mut impl Host) {
        if state_mut(host).answers.own.is_empty() {
            return;
        }
        for (ticket, has_files) in std::mem::take(&mut state_mut(host).answers.own) {
            on_core_fsynced(host, ticket, has_files);
        }
        host.carry_out_effects();
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        let own = state(host);
        own.recorder.has_orders()
            || !own.faults.is_empty()
            || !own.answers.own.is_empty()
            || own.tail.needs_poll()
            || !host.core().stamps.for_file.is_empty()
    }

    fn on_completion(host: &mut impl Host, _: &mut dyn Backend, operation: Operation, result: i32) {
        let ended = match operation {
            Operation::DiskWrite => Ended::Write(result),
            Operation::DiskSync => Ended::Sync(result),
            // If the write is still not due, it gets another timer.
            Operation::Timer(Timer::Append) => return state_mut(host).due = Due::Now,
            _ => return,
        };
        state_mut(host).disk.note_completion(ended);
        on_ended(host, ended);
        // The next write begins at the end of this turn, with its records.
        conclude(host);
    }

    #[inline]
    fn write_journal(host: &mut impl Host, backend: &mut dyn Backend) {
        match is_active(host) {
            true => append(host, backend),
            false => host.core_mut().journal.discard(),
        }
    }

    #[inline]
    fn submit(host: &mut impl Host, _: &mut dyn Backend) {
        let (core, WriterDriver { tail, .. }) = host.split();
        tail.before_poll(|| core.nanos.now_ns() / 1000);
    }

    /// Begins to write and fsync everything that was recorded.
    fn begin_stop(host: &mut impl Host, backend: &mut dyn Backend) {
        if is_active(host) {
            let own = state_mut(host);
            own.is_stopping = true;
            own.disk.release(backend);
            own.recorder.begin_end();
            append(host, backend);
        }
    }

    fn delays_stop(host: &impl Host) -> bool {
        state(host).is_stopping && state(host).recorder.delays_end()
    }

    fn poll_stop(host: &mut impl Host, backend: &mut dyn Backend) {
        record_turn(host);
        use_disk(host, backend);
    }

    fn stop(host: &mut impl Host) {
        if let Some(reason) = state(host).recorder.failure().filter(|_| state(host).is_stopping) {
            tracing::error!("Fail to fsync the AOF file: {reason}. The last writes may be lost.");
        }
        // A tail with bytes that the disk has refused stays for the next start.
        let WriterDriver { tail, recorder, .. } = state_mut(host);
        if recorder.is_all_durable() {
            tail.remove()
        } else {
            tail.remove_if_written()
        }
        std::iter::from_fn(|| tail.next_job()).for_each(|job| job());
    }
}

#[inline]
fn state(host: &impl Host) -> &WriterDriver {
    host.state()
}

#[inline]
fn state_mut(host: &mut impl Host) -> &mut WriterDriver {
    host.split().1
}

fn recorder(host: &mut impl Host) -> &mut Recorder<File> {
    &mut state_mut(host).recorder
}

pub(super) fn offset_marks(host: &mut impl Host) -> &mut OffsetMarks {
    &mut state_mut(host).offset_marks
}

/// This core has got keys from another one, with a loan or with their slots. Replies must now wait for
/// what the other has changed.
pub fn on_keys_arrived(host: &mut impl Host) {
    host.core_mut().note_new_keys();
    host.core_mut().note_file_change(None);
}

// ---- files -----------------------------------------------------------------------------------------------------------

/// Sends a message to the recorder of a core.
pub fn tell(host: &mut impl Host, core: CoreId, message: RecorderMessage) {
    WriterDriver::send(host, core, message);
}

/// Switches to another file, or begins to record, if the cut says so.
pub fn on_cut(host: &mut impl Host, cut: Cut) {
    if host.core().view.relays_records() {
        return;
    }
    if cut.plan.switches_files {
        switch_file(host, SwitchKind::Cut);
    }
    if cut.plan.begins_files {
        begin_file(host, cut.number);
    }
}

/// From the cut of this number on, this core records its changes. Its file comes later.
fn begin_file(host: &mut impl Host, cut: u64) {
    if host.core().id == CoreId::FIRST {
        emit(host, Event::RecordingBegun { cut });
    }
    let position = record_for_file(host);
    recorder(host).begin(cut, position);
    offset_marks(host).on_switch();
    act(host);
}

/// Makes the journal record for a file, and returns its position.
fn record_for_file(host: &mut impl Host) -> u64 {
    emit(host, Event::JournalBoundary);
    host.core_mut().journal.discard();
    set_recording(host, true);
    *offset_marks(host) = OffsetMarks::default();
    host.core().journal.position()
}

fn set_recording(host: &mut impl Host, is_on: bool) {
    host.core_mut().set_journal(JournalReader::File, is_on);
    if host.core().id == CoreId::FIRST {
        host.core().stamps.board.enter_first_recording(is_on);
    }
}

/// This core goes on to another file, from where the journal is now.
pub fn switch_file(host: &mut impl Host, kind: SwitchKind) {
    emit(host, Event::JournalBoundary);
    take_batches(host);
    let (core, own) = host.split::<WriterDriver>();
    own.recorder.switch(kind, &mut core.journal);
    if kind != SwitchKind::Cut {
        // The files do not lead to the data before the next one has come.
        core.note_file_change(None);
    }
    host.core_mut().journal.restart();
    spanning_units::mark_new_file(host.core_mut());
    offset_marks(host).on_switch();
    act(host);
}

/// This core has given slots away in the relocation of this number. The takers' next files build on its records so far.
pub fn on_slots_left(host: &mut impl Host, relocation: u64) {
    emit(host, Event::JournalBoundary);
    let (core, own) = host.split::<WriterDriver>();
    own.recorder.add_boundary(Boundary::SlotsLeft(relocation), &mut core.journal);
}

// ---- the disk --------------------------------------------------------------------------------------------------------

/// Whether the recorder has anything to do.
#[inline]
fn is_active(host: &impl Host) -> bool {
    let own = state(host);
    host.core().journal.is_for(JournalReader::File) && !host.core().view.relays_records()
        || host.core().append_figures.is_open
        || own.recorder.has_orders()
        || !own.faults.is_empty()
        || !host.core().stamps.for_file.is_empty()
}

/// DEBUG DISK-FAULT: the disk must have this fault from the end of this turn on.
pub fn add_fault(host: &mut impl Host, fault: DiskFault) {
    if !host.core().view.relays_records() {
        state_mut(host).faults.push(fault);
    }
}

/// Ends a turn with append-only files.
fn append(host: &mut impl Host, backend: &mut dyn Backend) {
    if !host.core().journal.has_file() {
        host.core_mut().journal.discard();
    }
    emit(host, Event::AppendDue);
    offset_marks::end_turn(host);
    let WriterDriver { faults, disk, .. } = state_mut(host);
    faults.drain(..).for_each(|fault| disk.inject(backend, fault));
    record_turn(host);
    use_disk(host, backend);
}

/// Gives the recorder what the journal has recorded in this turn.
fn record_turn(host: &mut impl Host) {
    let spares_disk = host.core().view.config.no_appendfsync_on_rewrite && snapshots::is_walk_under_way(host);
    let (core, WriterDriver { recorder, taken_bytes, .. }) = host.split();
    let budget =
        Budget::new(core.view.config.maxmemory.bytes, core.view.writers_count().min(core.view.owners.cores_count()));
    let node = Conditions { spares_disk, budget };
    *taken_bytes = core.journal.recorded_bytes();
    recorder.is_member = core.view.cluster.sync != SyncRole::Off;
    recorder.turn_ends(&mut core.journal, &core.clock, &core.view.config, node);
    take_batches(host);
}

/// Takes the batches whose records the journal has now.
fn take_batches(host: &mut impl Host) {
    let now_ms = host.now_ms();
    let (core, WriterDriver { recorder, receipts, .. }) = host.split();
    let place = recorder.place(core.journal.position());
    core.stamps.for_file.drain(..).for_each(|(source, number)| receipts.add(source, number, place, now_ms));
}

/// Lets all cores know which writes of clients are safe in this core's file, and which are on the disk.
fn enter_receipts(host: &mut impl Host) {
    let now_ms = host.now_ms();
    let (core, WriterDriver { recorder, receipts, tail, .. }) = host.split();
    core.stamps.to_wake.extend(receipts.enter_safe(&*core.stamps.board, |place| recorder.is_safe(place)));
    core.follow_safe_batches();
    let waited_ms = receipts.waiting_since_ms().map(|since_ms| now_ms.saturating_sub(since_ms));
    // On a replica, no reads wait but the acknowledgements. They must not pass a switch of files at once.
    let is_delayed = recorder.is_delayed() && !core.view.replication.role.is_replica();
    let is_slow = waited_ms.is_some_and(|waited_ms| waited_ms >= SLOW_MS || is_delayed);
    core.stamps.to_wake.extend(core.stamps.board.enter_slow(is_slow));
    core.append_figures = recorder.figures();
    core.append_figures.tail = tail.status();
    core.append_figures.is_stalled |= waited_ms >= Some(STALL_MS);
    if let Some(position) = recorder.recoverable_position() {
        receipts.enter_synced(&*core.stamps.board, position);
    }
    if core.id == CoreId::FIRST {
        let has_base = core.view.records_in_files() && !core.view.disk.loading && !core.awaits_base();
        core.stamps.board.enter_has_files(has_base && recorder.is_recording());
    }
}

/// Lets the gates of all cores know whether writes must wait for this core's file.
fn enter_pressure(host: &mut impl Host) {
    let (core, WriterDriver { recorder, taken_bytes, .. }) = host.split();
    let free_bytes = recorder.is_recording().then(|| recorder.free_bytes());
    core.stalls.set_disk_budget(free_bytes.map(|free_bytes| *taken_bytes + free_bytes));
    if core.stamps.board.enter_behind(free_bytes.is_some_and(|bytes| bytes == 0 || core.append_figures.is_stalled)) {
        core.stamps.to_wake.extend(CoreSet::first(core.view.active_cores));
    }
    stalls::follow_board(core);
}

/// Tells core 0 when this core's disk has made no progress for too long, and when it does again.
fn detect_hang(host: &mut impl Host) {
    let now_ms = host.now_ms();
    let (core, WriterDriver { recorder, receipts, hang, .. }) = host.split();
    let waits = recorder.blocked_since_ms().into_iter().chain(receipts.waiting_since_ms());
    let since_ms = waits.min().filter(|_| recorder.is_recording());
    let Some(is_hung) = hang.on_tick(now_ms, since_ms, core.view.config.cluster_node_timeout) else { return };
    match is_hung {
        true => tracing::warn!("The disk of the AOF file makes no progress. Writes are refused until it does."),
        false => tracing::warn!("The AOF file does not wait for its disk any more."),
    }
    emit(host, Event::FileChanged(FileReport::IsHung(is_hung)));
}

/// Whether an fsync has covered all that this core has recorded.
pub(super) fn is_all_durable(host: &impl Host) -> bool {
    state(host).recorder.is_all_durable()
}

/// Whether replies wait for an operation on this core's file.
pub fn awaits_disk(host: &impl Host) -> bool {
    state(host).recorder.blocked_since_ms().is_some()
}

/// Whether replies wait for an fsync of this core's file.
pub fn awaits_fsync(host: &impl Host) -> bool {
    host.core().view.config.appendfsync == AppendFsync::Always && awaits_disk(host)
}

/// Starts the recorder's writes and fsyncs, and then carries out its other actions.
fn use_disk(host: &mut impl Host, backend: &mut dyn Backend) {
    let was_due = std::mem::take(&mut state_mut(host).due);
    let now_us = host.core().clock.monotonic_us();
    let is_awaited = (offset_marks(host).take_urgency() || is_file_awaited(host)) && !copy_to_tail(host);
    loop {
        let (core, WriterDriver { recorder, disk, tail, sync_begun_ns, batching, due, .. }) = host.split();
        let may_write = |unwritten_bytes, is_asked| {
            let waits_count = core.stamps.files.waits_count;
            *due = batching.decide(Facts { now_us, unwritten_bytes, waits_count, is_awaited: is_awaited || is_asked });
            *due == Due::Now
        };
        let Some(operation) = recorder.next_operation(disk.can_link(), may_write) else { break };
        if let recorder::Operation::Write { file, offset, .. } = operation {
            tail.on_write_begun(FileEnd { sequence: file.sequence, length_bytes: offset });
        }
        if !matches!(operation, recorder::Operation::Write { then_sync: false, .. }) {
            *sync_begun_ns = core.nanos.now_ns();
            tail.on_sync_begun();
        }
        // SAFETY: the recorder keeps the bytes until the write has completed. `delays_stop` waits for that.
        if let Some(ended) = unsafe { disk.begin(backend, operation) } {
            on_ended(host, ended);
        }
    }
    if let due @ Due::At(due_us) = state(host).due
        && due != was_due
    {
        backend.start_timer(Timer::Append, Duration::from_micros(due_us - now_us));
    }
    conclude(host);
}

/// Whether anybody waits for records of this core to be safe.
fn is_file_awaited(host: &impl Host) -> bool {
    let own = state(host);
    own.receipts.has_pending_up_to(last_awaited_batch(host.core())) || !own.answers.await_safe.is_empty()
}

/// Returns true if the tail has all that is not written.
fn copy_to_tail(host: &mut impl Host) -> bool {
    let (core, WriterDriver { recorder, tail, .. }) = host.split();
    core.view.config.aof_tail && recorder.copy_unwritten(|unwritten| tail.copy(unwritten, core.clock.monotonic_us()))
}

/// The last batch that output may wait for. Core 0 of a read-only replica knows that, because it sends the acknowledgements.
fn last_awaited_batch(core: &Core) -> u64 {
    let has_no_waiting_clients =
        core.view.replication.role.is_replica() && core.view.config.replica_read_only && !core.view.reads_await_disk();
    if has_no_waiting_clients && core.id == CoreId::FIRST { core.stamps.files.acknowledged } else { u64::MAX }
}

/// Tells all who wait how far the recorder has come.
fn conclude(host: &mut impl Host) {
    enter_receipts(host);
    enter_pressure(host);
    act(host);
    while let WriterDriver { recorder, answers, .. } = state_mut(host)
        && let Some((_, asker)) = answers.await_safe.pop_front_if(|(place, _)| recorder.is_safe(*place))
    {
        tell_durable(host, asker, true);
    }
    host.carry_out_effects();
}

/// Gives the recorder the result of a write or an fsync.
fn on_ended(host: &mut impl Host, ended: Ended) {
    let (core, WriterDriver { recorder, tail, sync_begun_ns, batching, .. }) = host.split();
    if let Ended::Sync(0) = ended {
        core.stats.fsyncs.record(core.nanos.now_ns().saturating_sub(*sync_begun_ns));
        if core.view.config.appendfsync == AppendFsync::Always {
            batching.on_group_synced(core.clock.monotonic_us(), core.stamps.files.waits_count);
        }
    }
    match ended {
        Ended::Write(result) => {
            tail.on_write_ended(result, core.clock.monotonic_us());
            recorder.wrote(result, &core.journal, &core.clock);
        }
        Ended::Sync(result) => {
            tail.on_sync_ended();
            recorder.synced(result, &core.journal, &core.clock);
        }
    }
}

fn act(host: &mut impl Host) {
    while let Some(action) = recorder(host).next_action() {
        match action {
            Action::Close(file) => disk::discard(host, file),
            Action::Tell { asker, is_durable } => tell_durable(host, asker, is_durable),
            Action::Report(report) => {
                if let FileReport::Closed = report {
                    state_mut(host).tail.remove();
                }
                emit(host, Event::FileChanged(report));
            }
            Action::StopRecording => {
                set_recording(host, false);
                // There will be no base.
                for (asker, _) in std::mem::take(&mut state_mut(host).answers.await_base) {
                    tell_durable(host, asker, false);
                }
            }
            Action::Took { event, duration_ns } => {
                host.core_mut().note_latency(event, duration_ns);
                if event.starts_with("aof-write-") {
                    host.core_mut().note_latency("aof-write", duration_ns);
                }
            }
        }
    }
    while let Some(job) = state_mut(host).tail.next_job() {
        disk::run_detached(host, disk::Queue::Tails, job);
    }
}

// ---- who waits for all cores -----------------------------------------------------------------------------------------

/// Asks all cores to answer when everything is durable that they have recorded so far.
pub fn await_durable(host: &mut impl Host, waiter: Waiter) {
    ask_all_cores(host, waiter, false);
}

/// As [`await_durable`], but the cores begin their fsyncs at once, whatever `appendfsync` says.
pub fn fsync_now(host: &mut impl Host, waiter: Waiter) {
    ask_all_cores(host, waiter, true);
}

/// As [`await_durable`], but only until it is as safe as `appendfsync` makes it before a reply.
pub fn await_safe(host: &mut impl Host, waiter: Waiter) {
    let asker = new_asker(host, waiter);
    WriterDriver::send_to_all(host, || RecorderMessage::AwaitSafe(asker));
}

fn tell_when_safe(host: &mut impl Host, asker: Asker) {
    if host.core().id == CoreId::FIRST && host.core().awaits_base() {
        tell_when_durable(host, asker, true);
    } else if host.core().view.relays_records() && host.core().journal.has_file() {
        emit(host, Event::JournalBoundary);
        WriterDriver::send_in_order(host, CoreId::FIRST, RecorderMessage::AwaitSafe(asker));
    } else {
        let (core, WriterDriver { recorder, answers, .. }) = host.split();
        let place = recorder.place(core.journal.position());
        match recorder.is_safe(place) {
            true => tell_durable(host, asker, true),
            false => answers.await_safe.push_back((place, asker)),
        }
    }
}

fn new_asker(host: &mut impl Host, waiter: Waiter) -> Asker {
    let cores_count = host.core().view.facts.cores_count;
    Asker { core: host.core().id, ticket: state_mut(host).waits.begin(waiter, cores_count) }
}

fn ask_all_cores(host: &mut impl Host, waiter: Waiter, is_urgent: bool) {
    let asker = new_asker(host, waiter);
    WriterDriver::send_to_all(host, || RecorderMessage::AwaitDurable { asker, is_urgent });
}

/// Answers the asker when everything is durable that this core has recorded so far.
fn tell_when_durable(host: &mut impl Host, asker: Asker, is_urgent: bool) {
    let is_first = host.core().id == CoreId::FIRST;
    if is_first && host.core().awaits_base() {
        // What is in the files already is of no use yet.
        return state_mut(host).answers.await_base.push((asker, is_urgent));
    }
    if !host.core().journal.is_for(JournalReader::File) {
        // Core 0 has a file whenever there are any.
        return tell_durable(host, asker, !is_first);
    }
    if host.core().view.relays_records() {
        // Core 0 gets this core's records, and then answers in its place.
        emit(host, Event::JournalBoundary);
        return WriterDriver::send_in_order(host, CoreId::FIRST, RecorderMessage::AwaitDurable { asker, is_urgent });
    }
    let position = host.core().journal.position();
    if is_urgent {
        recorder(host).sync_until(position);
    }
    recorder(host).ask(position, asker);
    act(host);
}

/// There is a base now, or none is wanted any more (core 0 only).
pub fn end_waits_for_base(host: &mut impl Host) {
    for (asker, is_urgent) in std::mem::take(&mut state_mut(host).answers.await_base) {
        tell_when_durable(host, asker, is_urgent);
    }
}

fn tell_durable(host: &mut impl Host, Asker { core, ticket }: Asker, has_files: bool) {
    match core == host.core().id {
        // The driver that asks may be in the middle of a step.
        true => state_mut(host).answers.own.push((ticket, has_files)),
        false => tell(host, core, RecorderMessage::Durable { ticket, has_files }),
    }
}

fn on_core_fsynced(host: &mut impl Host, ticket: u32, has_files: bool) {
    match state_mut(host).waits.answered(ticket, has_files) {
        Some(Waiter::Client(id)) => blocking::is_safe(host.core_mut(), id, has_files),
        Some(Waiter::Primary) => emit(host, Event::StreamFsynced { has_files }),
        Some(Waiter::Set) => emit(host, Event::StreamSafe),
        Some(Waiter::Failover) => _ = bus::step(host, ClusterEvent::FilesSynced),
        Some(Waiter::Import(job)) => emit(host, Event::ImportFsynced(job)),
        Some(Waiter::Floor) => host.on_first(|host| offset_marks::on_files_safe(host, has_files)),
        Some(Waiter::OffsetMark) => host.on_first(|host| offset_marks::on_files_synced(host)),
        None => {}
    }
}
