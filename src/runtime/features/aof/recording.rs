//! The driver of every core's `Recorder` (`persistence::append_only`). It connects the recorder with the core's journal,
//! its clients and core 0. The turn loop carries out the recorder's writes, because it has the ring.
//!
//! The recorder decides which replies wait for the disk.

use std::fs::File;

use super::files;
use crate::base::core_id::CoreId;
use crate::config::AppendFsync;
use crate::engine::blocking;
use crate::engine::execute::Share;
use crate::engine::journal::JournalReader;
use crate::persistence::aof::fault::DiskFault;
use crate::persistence::aof::orders::{FileReport, RecorderMessage, SwitchKind};
use crate::persistence::aof::recorder::{Action, Asker, Conditions, KeyScope, Recorder};
use crate::persistence::aof::waits::{DurableWaits, Waiter};
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::{Feature, Tell, migration, relocation, replication, snapshots};
use crate::runtime::server::CoreServer;
use crate::runtime::server::finish::ReplyScope;

/// What waits for the disk.
pub enum Unreleased {
    Reply {
        target: ReplyTarget,
        reply: Box<ReplyBuffer>,
    },
    /// This core's share of a command of all cores, which the core `to` gathers.
    Share {
        to: CoreId,
        gather: u32,
        share: Share,
    },
    /// This core's answer to `AwaitWritten`.
    Answer(Asker),
}

/// This core's part in the append-only files.
#[derive(Default)]
pub struct RecordingDriver {
    recorder: Recorder<File, Unreleased>,
    /// Faults that the disk must have from the end of this turn on.
    faults: Vec<DiskFault>,
    /// The share that has just run has removed all keys. Its reply waits for the next file.
    has_flushed: bool,
    /// What core 0 was last told of the size of this core's file.
    told_bytes: (u64, u64),
    waits: DurableWaits,
    /// This core's answers to itself: the ticket, and whether there are files.
    own_answers: Vec<(u32, bool)>,
    /// Who is answered when there is a base (core 0 only).
    await_base: Vec<Asker>,
}

impl Feature for RecordingDriver {
    type Message = RecorderMessage;

    fn receive(requests: &mut CoreServer, from: CoreId, message: RecorderMessage) {
        match message {
            RecorderMessage::Open(file) => {
                let position = record_for_file(requests);
                recorder(requests).open(file, position);
            }
            RecorderMessage::Order { begun_at, order } => recorder(requests).take_order(begun_at, order),
            RecorderMessage::AwaitDurable { ticket } => tell_when_durable(requests, Asker { core: from, ticket }),
            RecorderMessage::AwaitWritten { ticket } => tell_when_written(requests, Asker { core: from, ticket }),
            RecorderMessage::Durable { ticket, has_files } => core_is_durable(requests, ticket, has_files),
        }
    }

    /// Tells core 0 how large this core's file is, if that has changed. Core 0 reads its own size itself.
    fn tick(requests: &mut CoreServer) {
        let figures = requests.core.append_figures;
        let (size_bytes, base_bytes) = (figures.size_bytes, figures.base_bytes);
        let has_changed = figures.is_open && state(requests).told_bytes != (size_bytes, base_bytes);
        if has_changed && requests.core.id != CoreId::FIRST {
            state(requests).told_bytes = (size_bytes, base_bytes);
            files::report(requests, FileReport::Size { size_bytes, base_bytes });
        }
    }

    #[inline]
    fn settle(requests: &mut CoreServer) {
        if state(requests).own_answers.is_empty() {
            return;
        }
        for (ticket, has_files) in std::mem::take(&mut state(requests).own_answers) {
            core_is_durable(requests, ticket, has_files);
        }
        requests.carry_out_effects();
    }

    #[inline]
    fn has_work(requests: &CoreServer) -> bool {
        let own = &requests.features.recording;
        own.recorder.has_orders() || !own.faults.is_empty() || !own.own_answers.is_empty()
    }
}

fn state(requests: &mut CoreServer) -> &mut RecordingDriver {
    &mut requests.features.recording
}

pub fn recorder(requests: &mut CoreServer) -> &mut Recorder<File, Unreleased> {
    &mut state(requests).recorder
}

// ---- replies that wait -----------------------------------------------------------------------------------------------

/// Whether replies may have to wait.
#[inline]
pub fn holds_replies(requests: &CoreServer) -> bool {
    requests.core.journal.is_for(JournalReader::File)
        && requests.features.recording.recorder.holds_replies(requests.core.config.appendfsync)
}

/// Whether replies to reads may have to wait. Only meaningful while [`holds_replies`].
#[inline]
pub fn holds_reads(requests: &CoreServer) -> bool {
    requests.features.recording.recorder.holds_reads(requests.core.config.appendfsync)
}

/// The journal position that a reply about these keys would have to wait for, or `None` if it could leave.
#[inline]
pub fn awaited_position(requests: &CoreServer, keys: KeyScope) -> Option<u64> {
    let (core, recorder) = (&requests.core, &requests.features.recording.recorder);
    holds_replies(requests)
        .then(|| recorder.awaited_position(core.config.appendfsync, keys, core.journal.position()))?
}

/// A request has run. Returns the journal position that its reply must wait for, or `None` if it may leave.
pub fn end_request(requests: &mut CoreServer, scope: ReplyScope) -> Option<u64> {
    if !holds_replies(requests) {
        return None;
    }
    let (policy, position) = (requests.core.config.appendfsync, requests.core.journal.position());
    let has_recorded = position != scope.start_position;
    let keys = if has_recorded && scope.keys == KeyScope::None { KeyScope::Write(None) } else { scope.keys };
    // A read records only the removal of expired keys, which a start would repeat.
    if let (true, KeyScope::Write(slot)) = (has_recorded, keys) {
        recorder(requests).note_change(policy, slot, position);
    }
    awaited_position(requests, keys)
}

/// This core is about to do its share of a command.
pub fn begin_share(requests: &mut CoreServer) {
    state(requests).has_flushed = false;
}

/// Like [`end_request`], for this core's share of a command.
pub fn end_share(requests: &mut CoreServer, scope: ReplyScope) -> Option<u64> {
    // The next file replaces all that was recorded before a flush, so no position matters.
    if std::mem::take(&mut state(requests).has_flushed) { Some(0) } else { end_request(requests, scope) }
}

/// Holds a reply or a share until the journal is safe up to `position`.
pub fn hold(requests: &mut CoreServer, position: u64, reply: Unreleased) {
    recorder(requests).hold(position, reply);
}

// ---- files -----------------------------------------------------------------------------------------------------------

/// Sends a message to the recorder of a core.
pub fn tell(requests: &mut CoreServer, core: CoreId, message: RecorderMessage) {
    RecordingDriver::tell(requests, core, message);
}

/// From the cut of this number on, this core records its changes. Its file comes later.
pub fn begin_file(requests: &mut CoreServer, cut: u64) {
    if requests.core.id == CoreId::FIRST {
        files::begin_at(requests, cut);
    }
    let position = record_for_file(requests);
    recorder(requests).begin(cut, position);
    act(requests);
}

/// Makes the journal record for a file, and returns its position.
fn record_for_file(requests: &mut CoreServer) -> u64 {
    replication::log::feed(requests);
    requests.core.journal.discard();
    requests.core.set_journal(JournalReader::File, true);
    requests.core.journal.position()
}

/// This core goes on to another file, from where the journal is now.
pub fn switch_file(requests: &mut CoreServer, kind: SwitchKind) {
    replication::log::feed(requests);
    let recording = &mut requests.features.recording;
    recording.recorder.switch(kind, &mut requests.core.journal);
    recording.has_flushed |= kind == SwitchKind::Flush;
    requests.core.journal.restart();
    act(requests);
}

// ---- for the turn loop -----------------------------------------------------------------------------------------------

/// Whether the recorder has anything to do.
#[inline]
pub fn is_active(requests: &CoreServer) -> bool {
    let recording = &requests.features.recording;
    requests.core.journal.is_for(JournalReader::File)
        || requests.core.append_figures.is_open
        || recording.recorder.has_orders()
        || !recording.faults.is_empty()
}

/// DEBUG DISK-FAULT: the disk must have this fault from the end of this turn on.
pub fn add_fault(requests: &mut CoreServer, fault: DiskFault) {
    state(requests).faults.push(fault);
}

pub fn take_faults(requests: &mut CoreServer) -> Vec<DiskFault> {
    std::mem::take(&mut state(requests).faults)
}

/// Gives the recorder what the journal has recorded in this turn.
pub fn record_turn(requests: &mut CoreServer) {
    let spares_disk = requests.core.config.no_appendfsync_on_rewrite && snapshots::is_walk_under_way(requests);
    let (core, recorder) = (&mut requests.core, &mut requests.features.recording.recorder);
    let node = Conditions { spares_disk, writers_count: core.writers_count() };
    recorder.turn_ends(&mut core.journal, &core.clock, &core.config, node);
}

/// The write under way has ended. `result` is a number of bytes, or a negated error number. The core has
/// waited `blocked_ns` for it.
pub fn wrote(requests: &mut CoreServer, result: i32, blocked_ns: u64) {
    requests.features.recording.recorder.wrote(result, blocked_ns, &requests.core.journal, &requests.core.clock);
}

/// The fsync under way has ended. `result` is 0, or a negated error number.
pub fn synced(requests: &mut CoreServer, result: i32) {
    requests.features.recording.recorder.synced(result, &requests.core.journal, &requests.core.clock);
}

/// Carries out what follows from the end of a turn, or of an operation of the disk.
pub fn follow_recorder(requests: &mut CoreServer) {
    act(requests);
    requests.carry_out_effects();
    requests.core.append_figures = recorder(requests).figures();
}

fn act(requests: &mut CoreServer) {
    while let Some(action) = recorder(requests).next_action() {
        match action {
            Action::Release(Unreleased::Reply { target, reply }) => requests.answer(target, reply),
            Action::Release(Unreleased::Share { to, gather, share }) => requests.send_share(to, gather, share),
            Action::Release(Unreleased::Answer(asker)) => tell_durable(requests, asker, true),
            Action::Tell { asker, is_durable } => tell_durable(requests, asker, is_durable),
            Action::Report(report) => files::report(requests, report),
            Action::Reached(position) => relocation::journal_is_safe(requests, position),
            Action::StopRecording => {
                requests.core.set_journal(JournalReader::File, false);
                // There will be no base.
                for asker in std::mem::take(&mut state(requests).await_base) {
                    tell_durable(requests, asker, false);
                }
            }
            Action::Took { event, duration_ns } => {
                requests.core.note_latency(event, duration_ns);
                if event.starts_with("aof-write-") {
                    requests.core.note_latency("aof-write", duration_ns);
                }
            }
        }
    }
}

// ---- who waits for all cores -----------------------------------------------------------------------------------------

/// Asks all cores to answer when everything is durable that they have recorded so far.
pub fn await_durable(requests: &mut CoreServer, waiter: Waiter) {
    let cores_count = requests.core.facts.cores_count;
    let ticket = state(requests).waits.begin(waiter, cores_count);
    RecordingDriver::tell_all(requests, || RecorderMessage::AwaitDurable { ticket });
}

/// Asks all cores to answer when everything that they have recorded so far is as safe as an acknowledged write.
pub fn await_written(requests: &mut CoreServer, waiter: Waiter) {
    if requests.core.config.appendfsync == AppendFsync::Always {
        return await_durable(requests, waiter);
    }
    let cores_count = requests.core.facts.cores_count;
    let ticket = state(requests).waits.begin(waiter, cores_count);
    RecordingDriver::tell_all(requests, || RecorderMessage::AwaitWritten { ticket });
}

fn tell_when_written(requests: &mut CoreServer, asker: Asker) {
    match awaited_position(requests, KeyScope::Write(None)) {
        Some(position) => hold(requests, position, Unreleased::Answer(asker)),
        None => tell_durable(requests, asker, true),
    }
}

/// Answers the asker when everything is durable that this core has recorded so far.
fn tell_when_durable(requests: &mut CoreServer, asker: Asker) {
    let is_first = requests.core.id == CoreId::FIRST;
    if is_first && requests.core.awaits_base() {
        // What is in the files already is of no use yet.
        return state(requests).await_base.push(asker);
    }
    if !requests.core.journal.is_for(JournalReader::File) {
        // Core 0 has a file whenever there are any.
        return tell_durable(requests, asker, !is_first);
    }
    let position = requests.core.journal.position();
    recorder(requests).ask(position, asker);
    act(requests);
}

/// There is a base now, or none is wanted any more (core 0 only).
pub fn end_waits_for_base(requests: &mut CoreServer) {
    for asker in std::mem::take(&mut state(requests).await_base) {
        tell_when_durable(requests, asker);
    }
}

fn tell_durable(requests: &mut CoreServer, Asker { core, ticket }: Asker, has_files: bool) {
    match core == requests.core.id {
        // The connection of the client that asks may be in use now.
        true => state(requests).own_answers.push((ticket, has_files)),
        false => tell(requests, core, RecorderMessage::Durable { ticket, has_files }),
    }
}

fn core_is_durable(requests: &mut CoreServer, ticket: u32, has_files: bool) {
    match state(requests).waits.answered(ticket, has_files) {
        Some(Waiter::Client(id)) => blocking::is_safe(&mut requests.core, id, has_files),
        Some(Waiter::Primary) => replication::primary::stream_is_durable(requests, has_files),
        Some(Waiter::Import(job)) => migration::import::is_durable(requests, job),
        None => {}
    }
}
