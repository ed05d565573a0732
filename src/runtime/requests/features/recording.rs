//! The driver of every core's `Recorder` (`persistence::append_only`). It connects the recorder with the core's journal,
//! its clients and core 0. The turn loop carries out the recorder's writes, because it has the ring.
//!
//! The recorder decides which replies wait for the disk. Replies to reads never do, except behind an earlier reply of the
//! same connection.

use std::fs::File;

use super::{Feature, Tell, files, migration, relocation, replication, snapshots};
use crate::base::core_id::CoreId;
use crate::engine::blocking;
use crate::engine::execute::Share;
use crate::engine::journal::JournalReader;
use crate::persistence::append_only::fault::DiskFault;
use crate::persistence::append_only::orders::{FileReport, RecorderMessage, SwitchKind};
use crate::persistence::append_only::recorder::{Action, Asker, Recorder};
use crate::persistence::append_only::waits::{DurableWaits, Waiter};
use crate::resp::ReplyBuffer;
use crate::runtime::batch::ReplyTarget;
use crate::runtime::requests::Requests;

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

    fn receive(requests: &mut Requests, from: CoreId, message: RecorderMessage) {
        match message {
            RecorderMessage::Open(file) => {
                let position = record_for_file(requests);
                recorder(requests).open(file, position);
            }
            RecorderMessage::Order { begun_at, order } => recorder(requests).take_order(begun_at, order),
            RecorderMessage::AwaitDurable { ticket } => tell_when_durable(requests, Asker { core: from, ticket }),
            RecorderMessage::Durable { ticket, has_files } => core_is_durable(requests, ticket, has_files),
        }
    }

    /// Tells core 0 how large this core's file is, if that has changed. Core 0 reads its own size itself.
    fn tick(requests: &mut Requests) {
        let figures = requests.core.append_figures;
        let (size_bytes, base_bytes) = (figures.size_bytes, figures.base_bytes);
        let has_changed = figures.is_open && state(requests).told_bytes != (size_bytes, base_bytes);
        if has_changed && requests.core.id != CoreId::FIRST {
            state(requests).told_bytes = (size_bytes, base_bytes);
            files::report(requests, FileReport::Size { size_bytes, base_bytes });
        }
    }

    #[inline]
    fn settle(requests: &mut Requests) {
        if state(requests).own_answers.is_empty() {
            return;
        }
        for (ticket, has_files) in std::mem::take(&mut state(requests).own_answers) {
            core_is_durable(requests, ticket, has_files);
        }
        requests.carry_out_effects();
    }

    #[inline]
    fn has_work(requests: &Requests) -> bool {
        let own = &requests.features.recording;
        own.recorder.has_orders() || !own.faults.is_empty() || !own.own_answers.is_empty()
    }

    #[inline]
    fn naps(requests: &Requests) -> bool {
        requests.features.recording.recorder.writes_soon()
    }
}

fn state(requests: &mut Requests) -> &mut RecordingDriver {
    &mut requests.features.recording
}

pub fn recorder(requests: &mut Requests) -> &mut Recorder<File, Unreleased> {
    &mut state(requests).recorder
}

// ---- replies that wait -----------------------------------------------------------------------------------------------

/// Whether the replies to requests that record something must wait.
#[inline]
pub fn holds_replies(requests: &Requests) -> bool {
    requests.core.journal.is_for(JournalReader::File)
        && requests.features.recording.recorder.holds_replies(requests.core.config.appendfsync)
}

/// The journal's position up to which an fsync has covered it.
#[inline]
pub fn durable_position(requests: &Requests) -> u64 {
    requests.features.recording.recorder.durable_position()
}

/// Holds a reply until everything is safe that the journal has recorded so far.
pub fn hold_reply(requests: &mut Requests, target: ReplyTarget, reply: Box<ReplyBuffer>) {
    hold(requests, Unreleased::Reply { target, reply });
}

/// This core is about to do its share of a command.
pub fn begin_share(requests: &mut Requests) {
    state(requests).has_flushed = false;
}

/// Whether this core's share of a command must wait. `before` is the journal's position before it.
pub fn must_hold_share(requests: &Requests, before: u64) -> bool {
    let has_flushed = requests.features.recording.has_flushed;
    (requests.core.journal.position() != before || has_flushed) && holds_replies(requests)
}

/// Like [`hold_reply`], for a share that the core `to` gathers.
pub fn hold_share(requests: &mut Requests, to: CoreId, gather: u32, share: Share) {
    let share = Unreleased::Share { to, gather, share };
    match std::mem::take(&mut state(requests).has_flushed) {
        true => recorder(requests).hold_for_flush(share),
        false => hold(requests, share),
    }
}

fn hold(requests: &mut Requests, reply: Unreleased) {
    let (policy, position) = (requests.core.config.appendfsync, requests.core.journal.position());
    recorder(requests).hold(policy, position, reply);
}

// ---- files -----------------------------------------------------------------------------------------------------------

/// Sends a message to the recorder of a core.
pub(super) fn tell(requests: &mut Requests, core: CoreId, message: RecorderMessage) {
    RecordingDriver::tell(requests, core, message);
}

/// From the cut of this number on, this core records its changes. Its file comes later.
pub fn begin_file(requests: &mut Requests, cut: u64) {
    if requests.core.id == CoreId::FIRST {
        files::begin_at(requests, cut);
    }
    let position = record_for_file(requests);
    recorder(requests).begin(cut, position);
    act(requests);
}

/// Makes the journal record for a file, and returns its position.
fn record_for_file(requests: &mut Requests) -> u64 {
    replication::log::feed(requests);
    requests.core.journal.discard();
    requests.core.set_journal(JournalReader::File, true);
    requests.core.journal.position()
}

/// This core goes on to another file, from where the journal is now.
pub fn switch_file(requests: &mut Requests, kind: SwitchKind) {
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
pub fn is_active(requests: &Requests) -> bool {
    let recording = &requests.features.recording;
    requests.core.journal.is_for(JournalReader::File)
        || requests.core.append_figures.is_open
        || recording.recorder.has_orders()
        || !recording.faults.is_empty()
}

/// DEBUG DISK-FAULT: the disk must have this fault from the end of this turn on.
pub fn add_fault(requests: &mut Requests, fault: DiskFault) {
    state(requests).faults.push(fault);
}

pub fn take_faults(requests: &mut Requests) -> Vec<DiskFault> {
    std::mem::take(&mut state(requests).faults)
}

/// Gives the recorder what the journal has recorded in this turn.
pub fn record_turn(requests: &mut Requests) {
    let spares_disk = requests.core.config.no_appendfsync_on_rewrite && snapshots::is_walk_under_way(requests);
    let (core, recorder) = (&mut requests.core, &mut requests.features.recording.recorder);
    recorder.turn_ends(&mut core.journal, &core.clock, &core.config, spares_disk);
}

/// The write under way has ended. `result` is a number of bytes, or a negated error number.
pub fn wrote(requests: &mut Requests, result: i32) {
    requests.features.recording.recorder.wrote(result, &requests.core.journal, &requests.core.clock);
}

/// The fsync under way has ended. `result` is 0, or a negated error number.
pub fn synced(requests: &mut Requests, result: i32) {
    requests.features.recording.recorder.synced(result, &requests.core.journal, &requests.core.clock);
}

/// Carries out what follows from the end of a turn, or of an operation of the disk.
pub fn follow_recorder(requests: &mut Requests) {
    act(requests);
    requests.carry_out_effects();
    requests.core.append_figures = recorder(requests).figures();
}

fn act(requests: &mut Requests) {
    while let Some(action) = recorder(requests).next_action() {
        match action {
            Action::Release(Unreleased::Reply { target, reply }) => requests.answer(target, reply),
            Action::Release(Unreleased::Share { to, gather, share }) => requests.send_share(to, gather, share),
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
pub fn await_durable(requests: &mut Requests, waiter: Waiter) {
    let cores_count = requests.core.facts.cores_count;
    let ticket = state(requests).waits.begin(waiter, cores_count);
    RecordingDriver::tell_all(requests, || RecorderMessage::AwaitDurable { ticket });
}

/// Answers the asker when everything is durable that this core has recorded so far.
fn tell_when_durable(requests: &mut Requests, asker: Asker) {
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
pub(super) fn end_waits_for_base(requests: &mut Requests) {
    for asker in std::mem::take(&mut state(requests).await_base) {
        tell_when_durable(requests, asker);
    }
}

fn tell_durable(requests: &mut Requests, Asker { core, ticket }: Asker, has_files: bool) {
    match core == requests.core.id {
        // The connection of the client that asks may be in use now.
        true => state(requests).own_answers.push((ticket, has_files)),
        false => tell(requests, core, RecorderMessage::Durable { ticket, has_files }),
    }
}

fn core_is_durable(requests: &mut Requests, ticket: u32, has_files: bool) {
    match state(requests).waits.answered(ticket, has_files) {
        Some(Waiter::Client(id)) => blocking::is_safe(&mut requests.core, id, has_files),
        Some(Waiter::Primary) => replication::primary::stream_is_durable(requests, has_files),
        Some(Waiter::Import(job)) => migration::import::is_durable(requests, job),
        None => {}
    }
}
