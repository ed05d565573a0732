//! Connects this core's `Recorder` with its journal, its clients and core 0. The recorder decides which replies wait for
//! the disk. Replies to reads never do, except behind an earlier reply of the same connection.

use std::fs::File;

use super::Requests;
use super::message::Message;
use crate::base::core_id::CoreId;
use crate::engine::execute::Share;
use crate::engine::journal::JournalReader;
use crate::persistence::append_only::fault::DiskFault;
use crate::persistence::append_only::orders::{AppendFile, SwitchKind};
use crate::persistence::append_only::recorder::{Action, Recorder};
use crate::resp::ReplyBuffer;
use crate::runtime::batch::ReplyTarget;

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
pub struct Appending {
    pub recorder: Recorder<File, Unreleased>,
    /// Faults that the disk is to have from the end of this turn on.
    pub faults: Vec<DiskFault>,
    /// The share that has just run has removed all keys. Its reply waits for the next file.
    pub(super) has_flushed: bool,
    /// What core 0 was last told of the size of this core's file.
    pub(super) told_bytes: (u64, u64),
}

impl Requests {
    /// Whether the recorder has anything to do.
    #[inline]
    pub fn appends(&self) -> bool {
        self.core.journal.is_for(JournalReader::File)
            || self.core.append_figures.is_open
            || self.appending.recorder.has_orders()
            || !self.appending.faults.is_empty()
    }

    /// Whether the replies to requests that record something must wait.
    #[inline]
    pub(super) fn holds_replies(&self) -> bool {
        self.core.journal.is_for(JournalReader::File)
            && self.appending.recorder.holds_replies(self.core.config.appendfsync)
    }

    /// Holds a reply until everything is safe that the journal has recorded so far.
    pub(super) fn hold_reply(&mut self, target: ReplyTarget, reply: Box<ReplyBuffer>) {
        self.hold_for_disk(Unreleased::Reply { target, reply });
    }

    /// Whether this core's share of a command must wait. `before` is the journal's position before it.
    pub(super) fn must_hold_share(&self, before: u64) -> bool {
        (self.core.journal.position() != before || self.appending.has_flushed) && self.holds_replies()
    }

    /// Like `hold_reply`, for a share that the core `to` gathers.
    pub(super) fn hold_share(&mut self, to: CoreId, gather: u32, share: Share) {
        let share = Unreleased::Share { to, gather, share };
        match std::mem::take(&mut self.appending.has_flushed) {
            true => self.appending.recorder.hold_for_flush(share),
            false => self.hold_for_disk(share),
        }
    }

    fn hold_for_disk(&mut self, reply: Unreleased) {
        self.appending.recorder.hold(self.core.config.appendfsync, self.core.journal.position(), reply);
    }

    /// On core 0: gives each core its file, in their order.
    pub fn begin_append_only(&mut self, files: Vec<AppendFile>) {
        if !files.is_empty() {
            self.files_are_on();
        }
        for (index, file) in files.into_iter().enumerate() {
            match CoreId::new(index) {
                core if core == self.core.id => self.append_to(Box::new(file)),
                core => self.mesh.send(core, Message::AppendTo(Box::new(file))),
            }
        }
    }

    /// From now on this core records what it changes, in this file.
    pub(super) fn append_to(&mut self, file: Box<AppendFile>) {
        let position = self.record_for_file();
        self.appending.recorder.open(file, position);
    }

    /// From now on, the cut of this number, this core records what it changes. Its file comes later.
    pub(super) fn begin_file(&mut self, number: u64) {
        if self.core.id == CoreId::FIRST {
            self.files_begin(number);
        }
        let position = self.record_for_file();
        self.appending.recorder.begin(number, position);
        self.act_for_recorder();
    }

    /// Makes the journal record for a file, and returns its position.
    fn record_for_file(&mut self) -> u64 {
        self.feed_log();
        self.core.journal.discard();
        self.core.set_journal(JournalReader::File, true);
        self.core.journal.position()
    }

    /// This core goes on to another file, from where the journal is now.
    pub(super) fn switch_file(&mut self, kind: SwitchKind) {
        self.feed_log();
        self.appending.recorder.switch(kind, &mut self.core.journal);
        self.core.journal.restart();
        self.appending.has_flushed |= kind == SwitchKind::Flush;
        self.act_for_recorder();
    }

    /// Gives the recorder what the journal has recorded in this turn.
    pub fn record_turn(&mut self) {
        let spares_disk = self.core.config.no_appendfsync_on_rewrite && self.is_in_snapshot();
        let core = &mut self.core;
        self.appending.recorder.turn_ends(&mut core.journal, &core.clock, &core.config, spares_disk);
    }

    /// Carries out what follows from the end of a turn, or of an operation of the disk.
    pub fn follow_recorder(&mut self) {
        self.act_for_recorder();
        self.carry_out_effects();
        self.core.append_figures = self.appending.recorder.figures();
    }

    pub(super) fn act_for_recorder(&mut self) {
        while let Some(action) = self.appending.recorder.next_action() {
            match action {
                Action::Release(Unreleased::Reply { target, reply }) => self.answer(target, reply),
                Action::Release(Unreleased::Share { to, gather, share }) => self.send_share(to, gather, share),
                Action::Tell { asker, is_durable } => self.tell_durable(asker.core, asker.ticket, is_durable),
                Action::Report(report) if self.core.id == CoreId::FIRST => self.file_reported(CoreId::FIRST, report),
                Action::Report(report) => self.mesh.send(CoreId::FIRST, Message::FileReport(report)),
                Action::Reached(position) => self.tell_what_is_safe(position),
                Action::StopRecording => {
                    self.core.set_journal(JournalReader::File, false);
                    self.tell_of_no_base();
                }
                Action::Took { event, duration_ns } => {
                    self.core.note_latency(event, duration_ns);
                    if event.starts_with("aof-write-") {
                        self.core.note_latency("aof-write", duration_ns);
                    }
                }
            }
        }
    }
}
