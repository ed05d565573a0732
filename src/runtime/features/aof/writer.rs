//! The driver of every core's `Recorder` (`persistence::aof`). It connects the recorder with the core's journal, its
//! clients, the disk and core 0.
//!
//! The recorder decides which replies wait for the disk.

use std::fs::File;
use std::ops::RangeInclusive;

use super::receipts::FileReceipts;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::Slot;
use crate::cluster::view::SyncRole;
use crate::config::{AppendFsync, ReplicationMode};
use crate::engine::blocking;
use crate::engine::core::Core;
use crate::engine::execute::Share;
use crate::engine::journal::{JournalReader, Route};
use crate::persistence::aof::fault::DiskFault;
use crate::persistence::aof::orders::{FileReport, RecorderMessage, SwitchKind};
use crate::persistence::aof::recorder::{self, Action, Asker, Conditions, KeyScope, Recorder};
use crate::persistence::aof::relayed::{RelayedReplies, Stage};
use crate::persistence::aof::waits::{DurableWaits, Waiter};
use crate::persistence::snapshots::cut::Cut;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::events::{Event, emit};
use crate::runtime::features::replies::ReplyScope;
use crate::runtime::features::{Driver, Feature, Host, bus, snapshots};
use crate::runtime::io::backend::{Backend, Operation};
use crate::runtime::io::disk::{Disk, Ended};

/// What waits for the disk.
pub enum Unreleased {
    Reply {
        target: ReplyTarget,
        reply: Box<ReplyBuffer>,
        /// The cores for whose files it waits next.
        others: CoreSet,
    },
    /// This core's share of a command of all cores, which the core `to` gathers.
    Share { to: CoreId, gather: u32, share: Share },
    /// The confirmation of what the core `from` has relayed, up to this position of its journal.
    Relayed { from: CoreId, position: u64 },
    /// The batch of writes with this number, on a primary with an in-sync set.
    Batch(u64),
    /// A replica's acknowledgement for that set.
    Question(Asker),
}

/// This core's part in the append-only files.
#[derive(Default)]
pub struct WriterDriver {
    recorder: Recorder<File, Unreleased>,
    /// What waits for core 0's confirmation instead.
    relayed: RelayedReplies<Unreleased>,
    disk: Disk,
    /// When the last fsync began, in monotonic nanoseconds.
    sync_begun_ns: u64,
    /// The core has had its last turn, and the recorder writes what is left.
    is_stopping: bool,
    /// Faults that the disk must have from the end of this turn on.
    faults: Vec<DiskFault>,
    /// The share that has just run has removed all keys. Its reply waits for the next file.
    has_flushed: bool,
    /// What core 0 was last told of the size of this core's file.
    told_bytes: (u64, u64),
    waits: DurableWaits,
    receipts: FileReceipts,
    /// This core's answers to itself: the ticket, and whether there are files.
    own_answers: Vec<(u32, bool)>,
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
        let now_ms = host.now_ms();
        if recorder(host).watch_replies(now_ms) {
            host.core_mut().append_figures = recorder(host).figures();
        }
        let figures = host.core().append_figures;
        let (size_bytes, base_bytes) = (figures.size_bytes, figures.base_bytes);
        let has_changed = figures.is_open && state_mut(host).told_bytes != (size_bytes, base_bytes);
        if has_changed && host.core().id != CoreId::FIRST {
            state_mut(host).told_bytes = (size_bytes, base_bytes);
            emit(host, Event::FileChanged(FileReport::Size { size_bytes, base_bytes }));
        }
    }

    #[inline]
    fn after_poll(host: &mut impl Host) {
        if state_mut(host).own_answers.is_empty() {
            return;
        }
        for (ticket, has_files) in std::mem::take(&mut state_mut(host).own_answers) {
            on_core_fsynced(host, ticket, has_files);
        }
        host.carry_out_effects();
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        let own = state(host);
        own.recorder.has_orders() || !own.faults.is_empty() || !own.own_answers.is_empty()
    }

    fn on_completion(host: &mut impl Host, backend: &mut dyn Backend, operation: Operation, result: i32) {
        let ended = match operation {
            Operation::DiskWrite => Ended::Write(result),
            Operation::DiskSync => Ended::Sync(result),
            _ => return,
        };
        state_mut(host).disk.note_completion(result);
        on_ended(host, ended, 0);
        use_disk(host, backend);
    }

    #[inline]
    fn write_journal(host: &mut impl Host, backend: &mut dyn Backend) {
        match is_active(host) {
            true => append(host, backend),
            false => host.core_mut().journal.discard(),
        }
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

pub fn recorder(host: &mut impl Host) -> &mut Recorder<File, Unreleased> {
    &mut state_mut(host).recorder
}

// ---- replies that wait -----------------------------------------------------------------------------------------------

/// Whether this core's records reach the file through core 0's merge.
#[inline]
fn relays(host: &impl Host) -> bool {
    host.core().journal.ordering.route() == Route::AllMerged
}

/// Whether replies may have to wait.
#[inline]
pub fn holds_replies(host: &impl Host) -> bool {
    let core = host.core();
    core.journal.is_for(JournalReader::File)
        && match relays(host) {
            true => core.id.index() < core.owners.cores_count(),
            false => state(host).recorder.holds_replies(core.config.appendfsync),
        }
        && !holds_batches(core)
}

/// Whether the file holds whole batches in place of replies. These then wait for the commit point, as for the replicas.
#[inline]
fn holds_batches(core: &Core) -> bool {
    core.commits.is_on && core.config.replication_mode == ReplicationMode::Sync
}

/// Holds a batch of writes that has just ended, until the file has it. Returns false if it need not wait.
pub fn hold_batch(host: &mut impl Host, number: u64) -> bool {
    if !relays(host) {
        return hold_until_safe(host, Unreleased::Batch(number));
    }
    let (core, WriterDriver { relayed, .. }) = host.split();
    let awaited =
        relayed.awaited_position(core.config.appendfsync, KeyScope::Write(None), core.journal.recorded_bytes());
    let awaited = awaited.filter(|_| core.journal.has_file());
    awaited.map(|awaited| relayed.hold(Stage::Safe, awaited, Unreleased::Batch(number))).is_some()
}

/// Holds something until all that this core has recorded is as safe as a reply needs it. Returns false if it is.
fn hold_until_safe(host: &mut impl Host, unreleased: Unreleased) -> bool {
    let (core, WriterDriver { recorder, .. }) = host.split();
    let awaited = recorder.awaited_position(core.config.appendfsync, KeyScope::Write(None), core.journal.position());
    awaited.filter(|_| core.journal.has_file()).map(|awaited| recorder.hold(awaited, unreleased)).is_some()
}

/// Whether the settings make a read wait until the changes of its keys are on disk. Not on a replica that is to go on
/// while its disk fails: the read would wait for ever.
#[inline]
pub fn reads_await_disk(host: &impl Host) -> bool {
    let core = host.core();
    core.config.appendfsync == AppendFsync::Always
        && !(core.config.replica_ignore_disk_write_errors && core.replication.role.is_replica())
}

/// Whether replies to reads may have to wait. Only meaningful while [`holds_replies`].
#[inline]
pub fn holds_reads(host: &impl Host) -> bool {
    match relays(host) {
        true => awaited_position(host, KeyScope::Read(None)).is_some(),
        false => state(host).recorder.holds_reads(host.core().config.appendfsync),
    }
}

/// The journal position that a reply about these keys would have to wait for, or `None` if it could leave.
#[inline]
pub fn awaited_position(host: &impl Host, keys: KeyScope) -> Option<u64> {
    let (core, recorder) = (host.core(), &state(host).recorder);
    match keys {
        _ if !holds_replies(host) => None,
        // A replica's primary has the data that it shows.
        KeyScope::Read(_) if !reads_await_disk(host) && (!relays(host) || core.replication.role.is_replica()) => None,
        _ if relays(host) => {
            state(host).relayed.awaited_position(core.config.appendfsync, keys, core.journal.recorded_bytes())
        }
        _ => recorder.awaited_position(core.config.appendfsync, keys, core.journal.position()),
    }
}

/// A request has run. Returns the journal position that its reply must wait for, or `None` if it may leave.
pub fn end_request(host: &mut impl Host, scope: ReplyScope) -> Option<u64> {
    if !holds_replies(host) {
        return None;
    }
    let has_recorded = host.core().journal.recorded_bytes() != scope.start_position;
    let keys = if has_recorded && scope.keys == KeyScope::None { KeyScope::Write(None) } else { scope.keys };
    // A read records only the removal of expired keys, which a start would repeat.
    if let (true, KeyScope::Write(slot)) = (has_recorded, keys) {
        note_change(host, slot);
    }
    awaited_position(host, keys)
}

/// Keys of this slot, or of any, have changed just now.
fn note_change(host: &mut impl Host, slot: Option<Slot>) {
    let (core, own) = host.split::<WriterDriver>();
    match core.journal.ordering.route() {
        Route::AllMerged => own.relayed.note_change(slot, core.journal.recorded_bytes()),
        _ => own.recorder.note_change(core.config.appendfsync, slot, core.journal.position()),
    }
}

/// This core is about to do its share of a command.
pub fn begin_share(host: &mut impl Host) {
    state_mut(host).has_flushed = false;
}

/// Like [`end_request`], for this core's share of a command.
pub fn end_share(host: &mut impl Host, scope: ReplyScope) -> Option<u64> {
    // The next file replaces all that was recorded before a flush, so no position matters.
    if std::mem::take(&mut state_mut(host).has_flushed) { Some(0) } else { end_request(host, scope) }
}

/// Holds a reply or a share about these keys until the journal is safe up to `position`.
pub fn hold(host: &mut impl Host, position: u64, keys: KeyScope, reply: Unreleased) {
    let stage = Stage::of(keys, host.core().config.appendfsync);
    match relays(host) {
        true => state_mut(host).relayed.hold(stage, position, reply),
        false => recorder(host).hold(position, reply),
    }
}

/// Holds the confirmation of what `from` has relayed until the file has all that was merged. Returns false if it has (core 0).
pub(super) fn hold_confirmation(host: &mut impl Host, from: CoreId, position: u64) -> bool {
    let (core, WriterDriver { recorder, .. }) = host.split();
    let policy = core.config.appendfsync;
    let may_wait = core.journal.has_file() && recorder.holds_replies(policy);
    let awaited =
        recorder.awaited_position(policy, KeyScope::Write(None), core.journal.position()).filter(|_| may_wait);
    awaited.map(|awaited| recorder.hold(awaited, Unreleased::Relayed { from, position })).is_some()
}

/// Releases the replies of a relaying core up to this position.
pub fn release_relayed(host: &mut impl Host, stage: Stage, position: u64) {
    state_mut(host).relayed.confirm(stage, position);
    while let Some(unreleased) = state_mut(host).relayed.next_released() {
        release(host, unreleased);
    }
}

fn release(host: &mut impl Host, unreleased: Unreleased) {
    match unreleased {
        Unreleased::Reply { target, reply, others } => host.answer_after(others, target, reply),
        Unreleased::Share { to, gather, share } => host.send_share(to, gather, share),
        Unreleased::Relayed { from, position } => emit(host, Event::RelayedRecordsSafe { from, position }),
        Unreleased::Batch(number) => emit(host, Event::BatchWritten(number)),
        Unreleased::Question(asker) => tell_durable(host, asker, true),
    }
}

/// This core has got keys from another one, with a loan or with their slots. Replies must now wait for
/// what the other has changed.
pub fn on_keys_arrived(host: &mut impl Host) {
    host.core_mut().note_new_keys();
    if host.core().journal.has_file() {
        host.core_mut().journal.skip_record();
        note_change(host, None);
    }
}

// ---- files -----------------------------------------------------------------------------------------------------------

/// Sends a message to the recorder of a core.
pub fn tell(host: &mut impl Host, core: CoreId, message: RecorderMessage) {
    WriterDriver::send(host, core, message);
}

/// Switches to another file, or begins to record, if the cut says so.
pub fn on_cut(host: &mut impl Host, cut: Cut) {
    if host.core().relays_records() {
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
    act(host);
}

/// Makes the journal record for a file, and returns its position.
fn record_for_file(host: &mut impl Host) -> u64 {
    emit(host, Event::JournalBoundary);
    host.core_mut().journal.discard();
    host.core_mut().set_journal(JournalReader::File, true);
    host.core().journal.position()
}

/// This core goes on to another file, from where the journal is now.
pub fn switch_file(host: &mut impl Host, kind: SwitchKind) {
    emit(host, Event::JournalBoundary);
    let (core, own) = host.split::<WriterDriver>();
    own.recorder.switch(kind, &mut core.journal);
    own.has_flushed |= kind == SwitchKind::Flush;
    host.core_mut().journal.restart();
    act(host);
}

// ---- the disk --------------------------------------------------------------------------------------------------------

/// Whether the recorder has anything to do.
#[inline]
fn is_active(host: &impl Host) -> bool {
    let own = state(host);
    host.core().journal.is_for(JournalReader::File) && !host.core().relays_records()
        || host.core().append_figures.is_open
        || own.recorder.has_orders()
        || !own.faults.is_empty()
}

/// DEBUG DISK-FAULT: the disk must have this fault from the end of this turn on.
pub fn add_fault(host: &mut impl Host, fault: DiskFault) {
    if !host.core().relays_records() {
        state_mut(host).faults.push(fault);
    }
}

/// Ends a turn with append-only files.
fn append(host: &mut impl Host, backend: &mut dyn Backend) {
    if !host.core().journal.has_file() {
        host.core_mut().journal.discard();
    }
    emit(host, Event::AppendDue);
    let WriterDriver { faults, disk, .. } = state_mut(host);
    faults.drain(..).for_each(|fault| disk.inject(backend, fault));
    record_turn(host);
    use_disk(host, backend);
}

/// Gives the recorder what the journal has recorded in this turn.
fn record_turn(host: &mut impl Host) {
    let spares_disk = host.core().config.no_appendfsync_on_rewrite && snapshots::is_walk_under_way(host);
    let (core, WriterDriver { recorder, .. }) = host.split();
    let node = Conditions { spares_disk, writers_count: core.writers_count() };
    recorder.is_member = core.cluster.sync != SyncRole::Off;
    recorder.turn_ends(&mut core.journal, &core.clock, &core.config, node);
    if let Some(numbers) = core.stamps.for_file.take() {
        let source = core.id;
        add_batches(host, source, numbers);
    }
}

/// The journal has all records of these batches of `source` now.
pub(super) fn add_batches(host: &mut impl Host, source: CoreId, numbers: RangeInclusive<u64>) {
    let (core, own) = host.split::<WriterDriver>();
    own.receipts.add(source, numbers, core.journal.position());
}

/// Lets all cores know which writes of clients this core's file has on the disk.
fn enter_receipts(host: &mut impl Host) {
    let (core, WriterDriver { recorder, receipts, .. }) = host.split();
    if let Some(position) = recorder.recoverable_position() {
        receipts.enter(&*core.stamps.board, position);
    }
    if core.id == CoreId::FIRST {
        let has_base = core.records_in_files() && !core.disk.loading && !core.awaits_base();
        core.stamps.board.enter_has_files(has_base && recorder.is_recording());
    }
}

/// Starts the recorder's writes and fsyncs, and then carries out its other actions.
fn use_disk(host: &mut impl Host, backend: &mut dyn Backend) {
    loop {
        let (core, WriterDriver { recorder, disk, sync_begun_ns, .. }) = host.split();
        let begun_ns = core.nanos.now_ns();
        let Some(operation) = recorder.next_operation() else { break };
        if matches!(operation, recorder::Operation::Sync { .. }) {
            *sync_begun_ns = begun_ns;
        }
        // SAFETY: the recorder keeps the bytes until the write has completed. `delays_stop` waits for that.
        if let Some(ended) = unsafe { disk.begin(backend, operation) } {
            let blocked_ns = core.nanos.now_ns().saturating_sub(begun_ns);
            on_ended(host, ended, blocked_ns);
        }
    }
    enter_receipts(host);
    act(host);
    host.carry_out_effects();
    host.core_mut().append_figures = recorder(host).figures();
}

/// Gives the recorder the result of a write or an fsync, for which the core has waited `blocked_ns`.
fn on_ended(host: &mut impl Host, ended: Ended, blocked_ns: u64) {
    let (core, WriterDriver { recorder, sync_begun_ns, .. }) = host.split();
    if let Ended::Sync(0) = ended {
        core.stats.fsyncs.record(core.nanos.now_ns().saturating_sub(*sync_begun_ns));
    }
    match ended {
        Ended::Write(result) => recorder.wrote(result, blocked_ns, &core.journal, &core.clock),
        Ended::Sync(result) => recorder.synced(result, &core.journal, &core.clock),
    }
}

fn act(host: &mut impl Host) {
    while let Some(action) = recorder(host).next_action() {
        match action {
            Action::Release(unreleased) => release(host, unreleased),
            Action::Tell { asker, is_durable } => tell_durable(host, asker, is_durable),
            Action::Report(report) => emit(host, Event::FileChanged(report)),
            Action::Reached(position) => emit(host, Event::JournalFsynced(position)),
            Action::StopRecording => {
                // No confirmation is asked for any more.
                let position = host.core().journal.recorded_bytes();
                release_relayed(host, Stage::Safe, position);
                host.core_mut().set_journal(JournalReader::File, false);
                // There will be no base.
                for (asker, _) in std::mem::take(&mut state_mut(host).await_base) {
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
    } else if host.core().relays_records() && host.core().journal.has_file() {
        emit(host, Event::JournalBoundary);
        WriterDriver::send_in_order(host, CoreId::FIRST, RecorderMessage::AwaitSafe(asker));
    } else if !hold_until_safe(host, Unreleased::Question(asker)) {
        tell_durable(host, asker, true);
    }
}

fn new_asker(host: &mut impl Host, waiter: Waiter) -> Asker {
    let cores_count = host.core().facts.cores_count;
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
        return state_mut(host).await_base.push((asker, is_urgent));
    }
    if !host.core().journal.is_for(JournalReader::File) {
        // Core 0 has a file whenever there are any.
        return tell_durable(host, asker, !is_first);
    }
    if host.core().relays_records() {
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
    for (asker, is_urgent) in std::mem::take(&mut state_mut(host).await_base) {
        tell_when_durable(host, asker, is_urgent);
    }
}

fn tell_durable(host: &mut impl Host, Asker { core, ticket }: Asker, has_files: bool) {
    match core == host.core().id {
        // The driver that asks may be in the middle of a step.
        true => state_mut(host).own_answers.push((ticket, has_files)),
        false => tell(host, core, RecorderMessage::Durable { ticket, has_files }),
    }
}

fn on_core_fsynced(host: &mut impl Host, ticket: u32, has_files: bool) {
    match state_mut(host).waits.answered(ticket, has_files) {
        Some(Waiter::Client(id)) => blocking::is_safe(host.core_mut(), id, has_files),
        Some(Waiter::Primary) => emit(host, Event::StreamFsynced { has_files }),
        Some(Waiter::Set) => emit(host, Event::StreamSafe),
        Some(Waiter::Failover) => _ = bus::step(host, |machine, _| machine.files_are_synced()),
        Some(Waiter::Import(job)) => emit(host, Event::ImportFsynced(job)),
        None => {}
    }
}
