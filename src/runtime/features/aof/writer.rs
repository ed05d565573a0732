//! Drives the file side of every core's write log (`engine::write_log`). It connects that with the disk, the tail and core 0.

use std::collections::VecDeque;
use std::time::Duration;

use super::offset_marks::{self, OffsetMarks};
use super::tail::Tail;
use crate::base::core_id::CoreId;
use crate::cluster::machine::Event as ClusterEvent;
use crate::config::AppendFsync;
use crate::engine::blocking;
use crate::engine::write_log::journal::JournalReader;
use crate::engine::write_log::{Action, Event as FileEvent};
use crate::persistence::aof::batching::{Batching, Due, Facts};
use crate::persistence::aof::books::FileSize;
use crate::persistence::aof::fault::DiskFault;
use crate::persistence::aof::format::FileEnd;
use crate::persistence::aof::hang::HangDetector;
use crate::persistence::aof::orders::{Asker, Durability, FileMessage, FileReport, SwitchKind};
use crate::persistence::aof::waits::{DurableWaits, Waiter};
use crate::persistence::aof::writer::Operation as DiskOperation;
use crate::persistence::snapshots::cut::Cut;
use crate::runtime::features::events::{Event, emit};
use crate::runtime::features::{Driver, Feature, Host, bus, disk, snapshots};
use crate::runtime::io::backend::{Backend, Operation, Timer};
use crate::runtime::io::disk::{Disk, Ended};

/// This core's part in the append-only files.
#[derive(Default)]
pub struct WriterDriver {
    /// What the write log has made ready. An action may cause further ones, which must not overtake the rest.
    actions: VecDeque<Action>,
    disk: Disk,
    tail: Tail,
    batching: Batching,
    /// What it has last decided.
    due: Due,
    /// When the last fsync began, in monotonic nanoseconds.
    sync_begun_ns: u64,
    /// The core has had its last loop iteration, and writes what is left.
    is_stopping: bool,
    /// Faults that the disk must have from the end of this loop iteration on.
    faults: Vec<DiskFault>,
    /// What core 0 was last told of the size of this core's file.
    told_size: FileSize,
    hang: HangDetector,
    waits: DurableWaits,
    /// This core's answers to itself: the ticket, and whether there are files.
    own_answers: Vec<(u32, bool)>,
    offset_marks: OffsetMarks,
    /// While this is the version of the view, the write log needs the end of a loop iteration only for new records. Each event
    /// and each tick ends such a rest.
    rests_in: Option<u64>,
}

impl Feature for WriterDriver {
    type Message = FileMessage;

    fn receive(host: &mut impl Host, _: CoreId, message: FileMessage) {
        match message {
            FileMessage::Open(file) => {
                record_for_file(host);
                step(host, FileEvent::Opened(file));
            }
            FileMessage::Order { begun_at, order } => step(host, FileEvent::Ordered { begun_at, order }),
            FileMessage::Ask(asker, durability) => {
                step(host, FileEvent::Asked(asker, durability));
                carry_out(host);
            }
            FileMessage::Answer { ticket, has_files } => on_answer(host, ticket, has_files),
        }
    }

    fn begin_tick(host: &mut impl Host) {
        state_mut(host).rests_in = None;
    }

    /// Tells core 0 how large this core's file is, if that has changed. Core 0 reads its own size itself.
    fn tick(host: &mut impl Host) {
        // WAITAOF need not wait for a core whose disk holds up only the writes of other clients.
        blocking::recount_copies(host.core_mut());
        host.carry_out_effects();
        detect_hang(host);
        let (core, WriterDriver { tail, .. }) = host.split();
        tail.tick(core.time.clock.monotonic_us());
        if !core.view.config.aof_tail {
            tail.remove_if_written();
        }
        host.first().iter_mut().for_each(offset_marks::tick);
        let size = host.core().log.file().size();
        let has_changed = host.core().log.file().stats().is_open && state(host).told_size != size;
        if has_changed && host.core().view.id != CoreId::FIRST {
            state_mut(host).told_size = size;
            emit(host, Event::FileChanged(FileReport::Size(size)));
        }
    }

    fn needs_ticks(host: &impl Host) -> bool {
        let (log, config) = (&host.core().log, &host.core().view.config);
        let owes_fsync = !log.file().writer().is_all_durable() && config.appendfsync != AppendFsync::No;
        let is_held_up = log.file().waiting_since_ms().is_some() || log.file().writer().failure().is_some();
        log.file().is_recording() && (owes_fsync || is_held_up || state(host).tail.needs_ticks())
    }

    #[inline]
    fn begin_turn(host: &mut impl Host) {
        let core = host.core_mut();
        core.log.follow_safe_position(&core.view);
        core.follow_disk();
    }

    #[inline]
    fn after_poll(host: &mut impl Host) {
        if state(host).own_answers.is_empty() {
            return;
        }
        for (ticket, has_files) in std::mem::take(&mut state_mut(host).own_answers) {
            on_answer(host, ticket, has_files);
        }
        host.carry_out_effects();
    }

    #[inline(always)]
    fn has_work(host: &impl Host) -> bool {
        let own = state(host);
        host.core().log.file().has_work()
            || !own.faults.is_empty()
            || !own.own_answers.is_empty()
            || own.tail.needs_poll()
    }

    fn on_completion(host: &mut impl Host, _: &mut dyn Backend, operation: Operation, result: i32) {
        let ended = match operation {
            Operation::DiskWrite => Ended::Write(result),
            Operation::DiskSync => Ended::Sync(result),
            // If the write is still not due, it gets another timer.
            Operation::Timer(Timer::Append) => {
                let own = state_mut(host);
                return (own.due, own.rests_in) = (Due::Now, None);
            }
            _ => return,
        };
        state_mut(host).disk.note_completion(ended);
        on_ended(host, ended);
        // The next write begins at the end of this loop iteration, with its records.
        carry_out(host);
    }

    #[inline]
    fn write_journal(host: &mut impl Host, backend: &mut dyn Backend) {
        match is_active(host) {
            true => end_iteration(host, backend),
            false => host.core_mut().log.journal.discard(),
        }
    }

    #[inline]
    fn submit(host: &mut impl Host, _: &mut dyn Backend) {
        let (core, WriterDriver { tail, .. }) = host.split();
        tail.before_poll(|| core.time.nanos.now_ns() / 1000);
    }

    /// Begins to write and fsync everything that was recorded.
    fn begin_stop(host: &mut impl Host, backend: &mut dyn Backend) {
        if is_active(host) {
            let own = state_mut(host);
            own.is_stopping = true;
            own.disk.release(backend);
            step(host, FileEvent::Stopping);
            end_iteration(host, backend);
        }
    }

    fn delays_stop(host: &impl Host) -> bool {
        state(host).is_stopping && host.core().log.file().writer().has_more_to_do()
    }

    fn poll_stop(host: &mut impl Host, backend: &mut dyn Backend) {
        write_records(host, backend);
    }

    fn stop(host: &mut impl Host) {
        let (core, WriterDriver { tail, is_stopping, .. }) = host.split();
        let writer = core.log.file().writer();
        if let Some(reason) = writer.failure().filter(|_| *is_stopping) {
            tracing::error!("Fail to fsync the AOF file: {reason}. The last writes may be lost.");
        }
        match writer.is_all_durable() {
            true => tail.remove(),
            // A tail with bytes that the disk has refused stays for the next start.
            false => tail.remove_if_written(),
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

pub(super) fn offset_marks(host: &mut impl Host) -> &mut OffsetMarks {
    &mut state_mut(host).offset_marks
}

// ---- the write log's steps -------------------------------------------------------------------------------------------

#[inline(always)]
fn step(host: &mut impl Host, event: FileEvent) {
    state_mut(host).rests_in = None;
    let (log, inputs) = host.core_mut().log_with_inputs();
    log.step(event, inputs);
}

/// Carries out what the write log has made ready.
fn carry_out(host: &mut impl Host) {
    let (core, WriterDriver { tail, actions, .. }) = host.split();
    let (log, inputs) = core.log_with_inputs();
    let ready = log.ready(inputs, tail.status());
    if ready.has_advanced {
        core.follow_disk();
    }
    if !(ready.actions.is_empty() && actions.is_empty()) {
        act_in_order(host, ready.actions);
    }
    while let Some(job) = state_mut(host).tail.next_job() {
        disk::run_detached(host, disk::Queue::Tails, job);
    }
    if ready.has_advanced {
        host.carry_out_effects();
    }
}

#[inline(never)]
fn act_in_order(host: &mut impl Host, actions: Vec<Action>) {
    state_mut(host).actions.extend(actions);
    while let Some(action) = state_mut(host).actions.pop_front() {
        act(host, action);
    }
}

fn act(host: &mut impl Host, action: Action) {
    match action {
        Action::Close(file) => disk::discard(host, file),
        // The driver that asks may be in the middle of a step.
        Action::Answer { asker, has_files } if asker.core == host.core().view.id => {
            state_mut(host).own_answers.push((asker.ticket, has_files));
        }
        Action::Answer { asker: Asker { core, ticket }, has_files } => {
            WriterDriver::send(host, core, FileMessage::Answer { ticket, has_files });
        }
        Action::Relay(asker, durability) => {
            emit(host, Event::JournalBoundary);
            WriterDriver::send_in_order(host, CoreId::FIRST, FileMessage::Ask(asker, durability));
        }
        Action::Report(report) => {
            if let FileReport::Closed = report {
                state_mut(host).tail.remove();
            }
            emit(host, Event::FileChanged(report));
        }
        Action::StopRecording => host.core_mut().set_journal(JournalReader::File, false),
        Action::Took { event, duration_ns } => {
            host.core_mut().note_latency(event, duration_ns);
            if event.starts_with("aof-write-") {
                host.core_mut().note_latency("aof-write", duration_ns);
            }
        }
    }
}

// ---- files -----------------------------------------------------------------------------------------------------------

/// Sends a message to the write log of a core.
pub fn tell(host: &mut impl Host, core: CoreId, message: FileMessage) {
    WriterDriver::send(host, core, message);
}

/// Switches to another file, or begins to record, if the snapshot point says so.
pub fn on_cut(host: &mut impl Host, cut: Cut) {
    if host.core().view.relays_records() {
        return;
    }
    if cut.plan.switches_files {
        switch_file(host, SwitchKind::Cut);
    }
    if cut.plan.begins_files {
        if host.core().view.id == CoreId::FIRST {
            emit(host, Event::RecordingBegun { cut: cut.number });
        }
        record_for_file(host);
        begin_next_file(host, FileEvent::Begun(cut.number));
    }
}

/// Makes the journal record for a file from here on.
fn record_for_file(host: &mut impl Host) {
    emit(host, Event::JournalBoundary);
    host.core_mut().log.journal.discard();
    host.core_mut().set_journal(JournalReader::File, true);
    *offset_marks(host) = OffsetMarks::default();
}

/// This core goes on to another file, from where the journal is now.
pub fn switch_file(host: &mut impl Host, kind: SwitchKind) {
    emit(host, Event::JournalBoundary);
    begin_next_file(host, FileEvent::Switched(kind));
}

fn begin_next_file(host: &mut impl Host, event: FileEvent) {
    step(host, event);
    offset_marks(host).on_switch();
    carry_out(host);
}

/// This core has given slots away in the relocation of this number.
pub fn on_slots_left(host: &mut impl Host, relocation: u64) {
    emit(host, Event::JournalBoundary);
    step(host, FileEvent::SlotsLeft(relocation));
}

/// There is a base now, or none is wanted any more (core 0 only). The answers follow at the end of the loop iteration.
pub fn on_base_settled(host: &mut impl Host) {
    step(host, FileEvent::BaseSettled);
}

// ---- the disk --------------------------------------------------------------------------------------------------------

/// Whether the file needs the end of this loop iteration.
#[inline]
fn is_active(host: &impl Host) -> bool {
    let (log, view) = (&host.core().log, &host.core().view);
    log.journal.is_for(JournalReader::File) && !view.relays_records()
        || log.file().stats().is_open
        || log.file().has_work()
        || !state(host).faults.is_empty()
}

/// DEBUG DISK-FAULT: the disk must have this fault from the end of this loop iteration on.
pub fn add_fault(host: &mut impl Host, fault: DiskFault) {
    if !host.core().view.relays_records() {
        let own = state_mut(host);
        own.faults.push(fault);
        own.rests_in = None;
    }
}

#[inline]
fn end_iteration(host: &mut impl Host, backend: &mut dyn Backend) {
    let journal = &mut host.core_mut().log.journal;
    if !journal.has_file() {
        journal.discard();
    }
    emit(host, Event::AppendDue);
    offset_marks::end_turn(host);
    let log = &host.core().log;
    if state(host).rests_in != Some(host.core().view.version()) || log.file().has_new_records(&log.journal) {
        write_records(host, backend);
    }
}

/// Gives the write log the end of a loop iteration, and begins its writes and fsyncs.
#[inline(never)]
fn write_records(host: &mut impl Host, backend: &mut dyn Backend) {
    let WriterDriver { faults, disk, .. } = state_mut(host);
    if !faults.is_empty() {
        faults.drain(..).for_each(|fault| disk.inject(backend, fault));
    }
    let follows_snapshots = host.core().view.config.no_appendfsync_on_rewrite;
    step(host, FileEvent::IterationEnded { spares_disk: follows_snapshots && snapshots::is_walk_under_way(host) });

    let (core, WriterDriver { tail, due, offset_marks, rests_in, .. }) = host.split();
    *rests_in = Some(core.view.version());
    let (was_due, now_us) = (std::mem::take(due), core.time.clock.monotonic_us());
    let is_awaited = (offset_marks.take_urgency() || core.log.is_write_awaited(&core.view))
        && !(core.view.config.aof_tail && core.log.copy_unwritten(|unwritten| tail.copy(unwritten, now_us)));
    while begin_operation(host, backend, is_awaited) {}
    if let due @ Due::At(due_us) = state(host).due
        && due != was_due
    {
        backend.start_timer(Timer::Append, Duration::from_micros(due_us - now_us));
    }
    carry_out(host);
    if follows_snapshots || !host.core().log.file().may_rest() {
        state_mut(host).rests_in = None;
    }
}

/// Begins a write or an fsync. Returns false if none is due. With `is_awaited`, replies wait for the next write.
#[inline]
fn begin_operation(host: &mut impl Host, backend: &mut dyn Backend, is_awaited: bool) -> bool {
    let (core, WriterDriver { disk, tail, sync_begun_ns, batching, due, .. }) = host.split();
    let (now_us, waits_count) = (core.time.clock.monotonic_us(), core.log.file().waits_count());
    let may_write = |unwritten_bytes, is_asked| {
        *due = batching.decide(Facts { now_us, unwritten_bytes, waits_count, is_awaited: is_awaited || is_asked });
        *due == Due::Now
    };
    let Some(operation) = core.log.next_operation(disk.can_link(), may_write) else { return false };
    if let DiskOperation::Write { file, offset, .. } = operation {
        tail.on_write_begun(FileEnd { sequence: file.sequence, length_bytes: offset });
    }
    if !matches!(operation, DiskOperation::Write { then_sync: false, .. }) {
        *sync_begun_ns = core.time.nanos.now_ns();
        tail.on_sync_begun();
    }
    // SAFETY: the write log keeps the bytes until the write has completed. `delays_stop` waits for that.
    if let Some(ended) = unsafe { disk.begin(backend, operation) } {
        on_ended(host, ended);
    }
    true
}

/// Gives the write log the result of a write or an fsync.
fn on_ended(host: &mut impl Host, ended: Ended) {
    let (core, WriterDriver { tail, sync_begun_ns, batching, .. }) = host.split();
    if let Ended::Sync(0) = ended {
        core.stats.fsyncs.record(core.time.nanos.now_ns().saturating_sub(*sync_begun_ns));
        if core.view.config.appendfsync == AppendFsync::Always {
            batching.on_group_synced(core.time.clock.monotonic_us(), core.log.file().waits_count());
        }
    }
    let event = match ended {
        Ended::Write(result) => {
            tail.on_write_ended(result, core.time.clock.monotonic_us());
            FileEvent::Wrote(result)
        }
        Ended::Sync(result) => {
            tail.on_sync_ended();
            FileEvent::Synced(result)
        }
    };
    step(host, event);
}

/// Tells core 0 when this core's disk has made no progress for too long, and when it does again.
fn detect_hang(host: &mut impl Host) {
    let now_ms = host.now_ms();
    let (core, WriterDriver { hang, .. }) = host.split();
    let since_ms = core.log.file().waiting_since_ms().filter(|_| core.log.file().is_recording());
    let Some(is_hung) = hang.on_tick(now_ms, since_ms, core.view.config.cluster_node_timeout) else { return };
    match is_hung {
        true => tracing::warn!("The disk of the AOF file makes no progress. Writes are refused until it does."),
        false => tracing::warn!("The AOF file does not wait for its disk any more."),
    }
    emit(host, Event::FileChanged(FileReport::IsHung(is_hung)));
}

/// Whether replies wait for an operation on this core's file.
pub fn awaits_disk(host: &impl Host) -> bool {
    host.core().log.file().writer().blocked_since_ms().is_some()
}

/// Whether replies wait for an fsync of this core's file.
pub fn awaits_fsync(host: &impl Host) -> bool {
    host.core().view.config.appendfsync == AppendFsync::Always && awaits_disk(host)
}

// ---- who waits for all cores -----------------------------------------------------------------------------------------

/// Tells the waiter when everything that the cores have recorded so far has this durability.
pub fn await_all_cores(host: &mut impl Host, waiter: Waiter, durability: Durability) {
    let cores_count = host.core().view.facts.cores_count;
    let asker = Asker { core: host.core().view.id, ticket: state_mut(host).waits.begin(waiter, cores_count) };
    WriterDriver::send_to_all(host, || FileMessage::Ask(asker, durability));
}

fn on_answer(host: &mut impl Host, ticket: u32, has_files: bool) {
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
