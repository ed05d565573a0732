//! Snapshots as requests meet them: the cut through all cores, the walk between turns, and core 0's work on the file.
//!
//! ```text
//! core 0   opens the file, begins the cut, and sends every core an envelope, which says so
//! each     at the first envelope that does, from whatever core: begins its cut, holds its output, answers `CutBegun`
//! core 0   when all have begun: writes the header, and has all let their output go (`ReleaseOutput`)
//! each     walks in slices, sends `SnapshotChunk`s, and stops while too much of them is unwritten (`ChunkWritten`)
//! core 0   writes them as they come, but lets none in between those of another core's entry (`Chunk::is_open`)
//! core 0   when all have sent their last chunk and the file is in its place: answers who waits
//! ```
//!
//! Output is held so that nobody can learn of what happened after one core's cut and then do something before another's.
//! For SHUTDOWN it is held to the end: what is not in the file is not acknowledged.

use std::collections::VecDeque;

use super::Requests;
use super::features::Feature;
use super::message::Message;
use super::snapshot_header::Front;
use crate::base::core_id::CoreId;
use crate::engine::core::{Effect, Publication};
use crate::engine::error::CommandError;
use crate::engine::journal::JournalReader;
use crate::persistence::append_only::orders::SwitchKind;
use crate::persistence::saving::SaveFor;
use crate::resp::{Reply, ReplyBuffer, RespVersion};
use crate::runtime::allocator::Uncounted;
use crate::runtime::batch::ReplyTarget;
use crate::runtime::persistence::snapshot::{AtCut, Chunk, Cut, CutPlan, WINDOW_BYTES};
use crate::runtime::persistence::snapshot_file::{FileSettings, SnapshotFile, Written};
use crate::runtime::persistence::snapshot_target::SnapshotTarget;

pub(super) const FEATURE: Feature = Feature {
    attend: Requests::attend_save,
    has_work: |requests| requests.is_asked_save_due() || requests.is_walk_due() || requests.is_save_over(),
    naps: Requests::is_walking,
    tick: |requests| {
        if requests.core.id == CoreId::FIRST {
            requests.tick_saving();
        }
    },
};

/// A reply that waits, and for whom.
pub(super) type Waiting = (ReplyTarget, Box<ReplyBuffer>);

/// How a snapshot ended, or will once all cores have cleared it away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Saved,
    Failed,
    GivenUp,
}

/// A snapshot on its way into a file; core 0's.
pub(super) struct Save {
    pub(super) purpose: SaveFor,
    number: u64,
    /// None once it has ended or was given up.
    file: Option<SnapshotTarget>,
    outcome: Option<Outcome>,
    /// Cores that have not begun, and those that have more to send.
    to_begin: usize,
    to_finish: usize,
    pub(super) at_cut: AtCut,
    /// Chunks that have to wait: until all have begun, since the header stands before them, or until the entry is complete
    /// that another core's ends in.
    held: VecDeque<(CoreId, Chunk)>,
    /// What has come from the cores and is not written.
    unwritten_bytes: u64,
    /// The core whose entry the file ends in.
    open: Option<CoreId>,
    waiting: Option<Waiting>,
    pub(super) front: Front,
}

impl Save {
    /// Hands over to the file what may follow what is there, and its end after the last chunk.
    fn write_held(&mut self) {
        let Some(file) = &self.file else { return };
        let may_follow = |open: Option<CoreId>, from| open.is_none_or(|core| core == from);
        while let Some(at) = self.held.iter().position(|(from, _)| may_follow(self.open, *from)) {
            let Some((from, chunk)) = self.held.remove(at) else { return };
            self.open = chunk.is_open.then_some(from);
            if !chunk.bytes.is_empty() {
                file.write(from, chunk.bytes);
            }
        }
        if self.to_finish == 0 {
            assert!(self.held.is_empty(), "every entry has come to its end");
            file.finish();
        }
    }
}

impl Effect {
    /// Whether the reply of the command that leaves it behind waits for a file.
    fn holds_reply(&self) -> bool {
        matches!(self, Effect::Save(SaveFor::Foreground | SaveFor::Reload) | Effect::Shutdown(_))
    }
}

impl Requests {
    /// A reply of core 0 whose command wants something that takes time: it goes out when that is done. Gives one back
    /// if the command wants nothing of the kind, or cannot have it.
    pub(super) fn hold_for_save(&mut self, target: ReplyTarget, reply: Box<ReplyBuffer>) -> Option<Waiting> {
        let Some(at) = self.core.effects.iter().position(Effect::holds_reply) else { return Some((target, reply)) };
        let held = self.core.effects.remove(at);
        // BGSAVE came before in the same batch, and is in the books.
        if let Some(earlier) = self.core.effects.iter().position(|effect| matches!(effect, Effect::Save(_))) {
            let earlier = self.core.effects.remove(earlier);
            self.carry_out(earlier);
        }
        match held {
            Effect::Save(purpose) if self.ending.is_some() => {
                // At once, as any other error: the client's connection may be in use.
                self.decline_save(purpose, None);
                return Some((target, error_reply(&CommandError::text_static("ERR"))));
            }
            Effect::Save(purpose) => self.begin_save(purpose, Some((target, reply))),
            Effect::Shutdown(options) => self.shut_down(options, Some((target, reply))),
            _ => unreachable!("it holds no reply"),
        }
        None
    }

    /// Begins a snapshot whose turn has come (`save_queue`).
    ///
    /// What is in memory must be all the data: a file with less would take the place of one that has them.
    pub(super) fn begin_save_now(&mut self, purpose: SaveFor, waiting: Option<Waiting>) {
        assert!(self.save.is_none() && self.core.id == CoreId::FIRST, "core 0 has one snapshot at a time");
        // Only the files that a start reads: a BGSAVE may begin while a rewrite is still being named.
        let is_read_at_start = match purpose {
            SaveFor::Rewrite => self.core.config.appendonly,
            SaveFor::Background | SaveFor::Foreground => !self.core.config.appendonly,
            _ => false,
        };
        if is_read_at_start {
            self.cluster_step(|machine, _| machine.begin_files());
        }
        let config = &self.core.config;
        let settings = match (purpose, &self.files.rewrite) {
            (SaveFor::Rewrite, Some(rewrite)) => FileSettings {
                folder: rewrite.folder.clone(),
                name: rewrite.name.clone(),
                temporary_end: format!("{}.rdb", config.appendfilename),
                checksum: config.rdbchecksum,
                incremental_fsync: config.aof_rewrite_incremental_fsync,
            },
            _ => FileSettings {
                folder: config.dir.clone().into(),
                name: config.dbfilename.clone(),
                temporary_end: config.dbfilename.clone(),
                checksum: config.rdbchecksum,
                incremental_fsync: config.rdb_save_incremental_fsync,
            },
        };
        let rewrite = self.files.rewrite.as_ref().filter(|_| purpose == SaveFor::Rewrite);
        let begins_files = rewrite.is_some_and(|rewrite| rewrite.begins);
        let switches_files = rewrite.is_some_and(|rewrite| !rewrite.begins && !rewrite.stands_alone);
        // Whoever has a log has all cores in it, from this cut on at the latest.
        let feeds = self.core.node.as_ref().is_some_and(|node| node.replication.feeds_log());
        let is_patient =
            matches!(purpose, SaveFor::Background | SaveFor::Rewrite | SaveFor::Replicas | SaveFor::ReplicasFile);
        let plan = CutPlan { switches_files, begins_files, feeds, is_hurried: !is_patient, ..CutPlan::of(config) };
        let cut = Cut { number: self.mesh.cut().number + 1, plan };
        let begun = match purpose {
            // Before DEBUG RELOAD loads anything, it has all.
            _ if purpose != SaveFor::Reload && !self.core.has_whole_data() => {
                Err("No snapshot is made: not all data are there".to_owned())
            }
            SaveFor::Replicas => self.open_stream().map(SnapshotTarget::Replicas),
            _ => SnapshotFile::begin(settings, self.mesh.bell_pull()).map(SnapshotTarget::File),
        };
        if purpose == SaveFor::Background {
            tracing::info!("Background saving started by pid {}", self.core.facts.process_id);
        }
        let (file, outcome) = match begun {
            Ok(file) => (Some(file), None),
            Err(line) => {
                tracing::warn!("{line}");
                (None, Some(Outcome::Failed))
            }
        };
        let cores_count = if outcome.is_none() { self.core.facts.cores_count } else { 0 };
        self.save = Some(Box::new(Save {
            purpose,
            number: cut.number,
            file,
            outcome,
            to_begin: cores_count,
            to_finish: cores_count,
            at_cut: AtCut::default(),
            held: VecDeque::new(),
            unwritten_bytes: 0,
            open: None,
            waiting,
            front: self.front(),
        }));
        if outcome.is_none() {
            self.core.node().replication.intake.begin_cut();
            self.begin_cut(cut);
            self.send_to_others(|| Message::Cut);
        }
    }

    pub(super) fn send_to_others(&mut self, message: impl Fn() -> Message) {
        let others: Vec<CoreId> = self.mesh.others().collect();
        others.into_iter().for_each(|core| self.mesh.send(core, message()));
    }

    /// This core's cut: whatever it runs from now on comes after.
    pub(super) fn begin_cut(&mut self, cut: Cut) {
        self.feed_log();
        self.mesh.begin_cut(cut);
        if cut.plan.feeds {
            if !self.core.journal.is_fed() {
                self.core.set_journal(JournalReader::Log, true);
            }
            self.core.replication.feeds = true;
            // Who begins with this snapshot has selected no database.
            self.core.journal.restart();
        }
        let at_cut = self.walk.begin(&mut self.core, cut);
        self.output_held = true;
        if cut.plan.switches_files && self.has_keys() {
            self.switch_file(SwitchKind::Cut);
        }
        if cut.plan.begins_files && self.has_keys() {
            self.begin_file(cut.number);
        }
        if self.core.id == CoreId::FIRST {
            self.cut_begun(CoreId::FIRST, cut.number, &at_cut);
        } else {
            self.mesh.send(CoreId::FIRST, Message::CutBegun { number: cut.number, at_cut });
        }
    }

    /// A core has begun its cut (core 0).
    pub(super) fn cut_begun(&mut self, from: CoreId, number: u64, at_cut: &AtCut) {
        if self.save.as_ref().is_some_and(|save| save.number == number) {
            self.core.node().replication.intake.pass_cut(from.index());
        }
        let Some(save) = self.save.as_mut().filter(|save| save.number == number) else { return };
        save.at_cut.add(at_cut);
        save.to_begin -= 1;
        if save.to_begin > 0 {
            return;
        }
        let keys = save.at_cut.sizes.iter().map(|(keys, _)| keys).sum();
        let (changes, holds, purpose) =
            (save.at_cut.changes, matches!(save.purpose, SaveFor::Shutdown(_)), save.purpose);
        self.advance_files();
        let replication = &mut self.core.node().replication;
        let place = replication.intake.end_cut(&mut replication.log);
        let header = self.header(place);
        if matches!(purpose, SaveFor::Replicas | SaveFor::ReplicasFile) {
            self.cut_for_replicas(purpose, place);
        }
        let preface = (purpose == SaveFor::Replicas).then(|| self.stream_preface(place));
        if let Some(SnapshotTarget::Replicas(stream)) = self.save.as_ref().and_then(|save| save.file.as_ref()) {
            preface.into_iter().for_each(|preface| stream.preface(preface));
        }
        if let Some(save) = &mut self.save
            && let Some(file) = &save.file
        {
            file.write(CoreId::FIRST, header);
            save.write_held();
        }
        self.core.node().persistence.saving.cut(purpose, keys, changes);
        if !holds {
            self.release_output();
        }
    }

    /// All cores have begun, or nothing is to be kept back any more (core 0).
    pub(super) fn release_output(&mut self) {
        if std::mem::take(&mut self.output_held) {
            let number = self.mesh.cut().number;
            self.send_to_others(|| Message::ReleaseOutput { number });
        }
    }

    pub(super) fn output_released(&mut self, number: u64) {
        if number == self.mesh.cut().number {
            self.output_held = false;
        }
    }

    /// Whether this core takes part in a snapshot.
    pub fn is_in_snapshot(&self) -> bool {
        self.walk.is_under_way()
    }

    /// Whether the walk would get on: the core sleeps a moment at most then.
    pub fn is_walking(&self) -> bool {
        self.walk.has_work() || self.exports_have_work()
    }

    /// Whether the walk has time to get on: the core does not wait then.
    pub fn is_walk_due(&self) -> bool {
        self.walk.is_due()
    }

    /// Goes on with the walk for a slice. Called after the replies of the turn have left; `is_asked` when more has come.
    pub fn walk(&mut self, is_asked: bool) {
        if self.walk.has_work()
            && let Some(chunk) = self.walk.turn(&mut self.core, is_asked)
        {
            self.send_chunk(chunk);
        }
        if self.walk.is_under_way()
            && let Some(chunk) = self.walk.take_overflow()
        {
            self.send_chunk(chunk);
        }
        self.walk_exports(is_asked);
    }

    /// What writes, evictions and flushes have left to wait for the replicas that a snapshot goes to, while it takes the node above
    /// `maxmemory` (core 0). Without a limit, and for files, there is no more of it than there were data at the cut.
    pub(super) fn ahead_of_replicas_bytes(&mut self) -> u64 {
        let Some(save) = self.save.as_ref().filter(|save| save.purpose == SaveFor::Replicas) else { return 0 };
        let window_bytes = (WINDOW_BYTES * 2 * self.core.facts.cores_count) as u64;
        let ahead_bytes = save.unwritten_bytes.saturating_sub(window_bytes) + self.core.ledger.held_bytes();
        let maxmemory = self.core.config.maxmemory;
        if ahead_bytes == 0 || maxmemory == 0 {
            return 0;
        }
        let own_bytes = self.core.allocated_bytes();
        let used_bytes = u64::try_from(self.core.ledger.settle(own_bytes)).unwrap_or(0);
        if used_bytes + ahead_bytes > maxmemory { ahead_bytes } else { 0 }
    }

    pub(super) fn send_chunk(&mut self, chunk: Chunk) {
        if self.core.id == CoreId::FIRST {
            self.chunk_arrived(CoreId::FIRST, chunk);
        } else {
            self.mesh.send(CoreId::FIRST, Message::SnapshotChunk(Box::new(chunk)));
        }
    }

    /// A core's next piece of the file (core 0).
    pub(super) fn chunk_arrived(&mut self, from: CoreId, chunk: Chunk) {
        let Some(save) = self.save.as_mut().filter(|save| save.number == chunk.number) else { return };
        let (keys, purpose) = (chunk.keys, save.purpose);
        save.to_finish -= usize::from(chunk.is_last);
        if save.file.is_some() {
            save.unwritten_bytes += chunk.bytes.len() as u64;
            save.held.push_back((from, chunk));
        }
        if save.to_begin == 0 {
            save.write_held();
        }
        self.core.node().persistence.saving.progressed(purpose, keys);
    }

    pub(super) fn chunk_written(&mut self, number: u64, buffer: Uncounted) {
        self.walk.written(number, buffer);
    }

    /// Takes in what the file's writer reports (core 0). True when there was anything.
    fn attend_save(&mut self) -> bool {
        let mut worked = false;
        while let Some(report) = self.save.as_ref().and_then(|save| save.file.as_ref()?.report()) {
            worked = true;
            self.reported(report);
        }
        let is_over = self.is_save_over();
        if is_over {
            self.conclude_save();
        }
        worked || is_over
    }

    fn reported(&mut self, report: Written) {
        let Some(save) = &mut self.save else { return };
        if let Written::Bytes(_, buffer) = &report {
            save.unwritten_bytes = save.unwritten_bytes.saturating_sub(buffer.len() as u64);
        }
        match report {
            Written::Bytes(CoreId::FIRST, buffer) => self.walk.written(save.number, buffer),
            Written::Bytes(core, buffer) => {
                let number = save.number;
                self.mesh.send(core, Message::ChunkWritten { number, buffer });
            }
            Written::Gone(client_id) => self.replica_is_gone(client_id),
            Written::End(outcome) => {
                self.retired_writers.extend(save.file.take().map(SnapshotTarget::retire));
                if save.outcome.is_some() {
                    return; // it was given up too late to keep the file from its place
                }
                if let Err(line) = outcome {
                    tracing::warn!("{line}");
                    return self.give_up_save(Outcome::Failed);
                }
                if !matches!(save.purpose, SaveFor::Rewrite | SaveFor::Replicas) {
                    tracing::info!("DB saved on disk");
                }
                save.outcome = Some(Outcome::Saved);
            }
        }
    }

    /// Has all cores clear the snapshot away. It is over when they have, and when the file cannot come into its place any more.
    pub(super) fn give_up_save(&mut self, outcome: Outcome) {
        let Some(save) = self.save.as_mut().filter(|save| save.outcome.is_none()) else { return };
        save.outcome = Some(outcome);
        match save.file.take().map(SnapshotTarget::give_up) {
            Some(Ok(retired)) => self.retired_writers.push(retired),
            Some(Err(file)) => save.file = Some(file),
            None => {}
        }
        save.held.clear();
        let number = save.number;
        self.walk.abandon(&mut self.core, number);
        self.send_to_others(|| Message::AbandonSnapshot { number });
    }

    pub(super) fn abandon_snapshot(&mut self, number: u64) {
        self.walk.abandon(&mut self.core, number);
    }

    /// Whether a snapshot for this is under way.
    pub(super) fn is_saving_for(&self, purpose: SaveFor) -> bool {
        self.save.as_ref().is_some_and(|save| save.purpose == purpose)
    }

    /// Whether replicas may have received all of the snapshot that is streamed to them.
    pub(super) fn is_stream_at_end(&self) -> bool {
        self.save.as_ref().is_some_and(|save| match &save.file {
            Some(SnapshotTarget::Replicas(stream)) => stream.is_at_end(),
            _ => false,
        })
    }

    /// Whether some core has still to begin its cut.
    pub(super) fn is_cut_beginning(&self) -> bool {
        self.save.as_ref().is_some_and(|save| save.to_begin > 0)
    }

    /// Whether the snapshot has come to its end, and all cores are ready for another.
    pub(super) fn is_save_over(&self) -> bool {
        self.save.as_ref().is_some_and(|save| {
            save.outcome.is_some() && save.file.is_none() && save.to_begin == 0 && save.to_finish == 0
        })
    }

    fn conclude_save(&mut self) {
        let Some(save) = self.save.take() else { return };
        let Save { purpose, outcome: Some(outcome), waiting, .. } = *save else { return };
        let now_s = self.core.clock.unix().seconds();
        let told = match outcome {
            Outcome::Saved => Some(true),
            Outcome::Failed => Some(false),
            Outcome::GivenUp => None,
        };
        self.core.node().persistence.saving.end(purpose, told, now_s);
        let is_saved = outcome == Outcome::Saved;
        // Where there are append-only files a start reads those.
        if is_saved && matches!(purpose, SaveFor::Background | SaveFor::Foreground) && !self.core.config.appendonly {
            self.cluster_step(|machine, _| machine.end_files());
        }
        match purpose {
            SaveFor::Background if is_saved => tracing::info!("Background saving terminated with success"),
            SaveFor::Background if outcome == Outcome::Failed => tracing::warn!("Background saving error"),
            SaveFor::Background => tracing::warn!("Background saving was given up"),
            SaveFor::Reload => {
                self.saved_to_reload(is_saved);
                if self.ending.is_none() {
                    return;
                }
            }
            SaveFor::Rewrite => self.base_is_written(told),
            SaveFor::Replicas | SaveFor::ReplicasFile => self.saved_for_replicas(purpose, is_saved),
            SaveFor::Foreground => {}
            SaveFor::Shutdown(options) => return self.saved_for_shutdown(options, outcome),
        }
        self.advance_files();
        self.publish_disk_view();
        if let Some((target, reply)) = waiting {
            self.answer_saved(is_saved, target, reply);
        }
        self.go_on_ending();
    }

    pub(super) fn answer_saved(&mut self, is_saved: bool, target: ReplyTarget, mut reply: Box<ReplyBuffer>) {
        if !is_saved {
            reply = error_reply(&CommandError::text_static("ERR"));
        }
        self.answer(target, reply);
    }

    /// Every core must know whether commands that write are refused.
    pub(super) fn publish_disk_view(&mut self) {
        let old = self.core.disk.clone();
        let node = self.core.node();
        let view = node.persistence.view(&node.config, &old);
        if view != old {
            self.publish(vec![Publication::Disk(view)], None);
        }
    }

    /// Core 0's look at what is due, at each tick.
    pub(super) fn tick_saving(&mut self) {
        for ended in self.retired_writers.extract_if(.., |writer| writer.has_ended()) {
            ended.join();
        }
        if self.core.disk.loading {
            if self.next_reload.is_some() && self.are_files_pending() {
                self.advance_files(); // a flush waits for its files, and the reload for the flush
            }
            return;
        }
        let (now_s, changes) = (self.core.clock.unix().seconds(), self.core.ledger.changes());
        let is_whole = self.core.has_whole_data();
        let node = self.core.node();
        let is_busy = node.persistence.is_rewriting() || !is_whole;
        if node.persistence.saving.is_due(&node.config, now_s, changes, is_busy) {
            node.persistence.saving.begin(SaveFor::Background, now_s);
            self.begin_save(SaveFor::Background, None);
        }
        self.tick_files();
        self.tick_replicas();
        self.publish_disk_view();
    }

    /// Nothing more comes of the snapshot: a file that is not complete goes.
    pub(super) fn remove_unfinished_file(&mut self) {
        if let Some(file) = self.save.take().and_then(|save| save.file) {
            file.remove();
        }
    }

    /// Whether the snapshot that the node is to end with is under way.
    pub(super) fn is_last_save_under_way(&self) -> bool {
        self.save.as_ref().is_some_and(|save| matches!(save.purpose, SaveFor::Shutdown(_)) && save.outcome.is_none())
    }
}

pub(super) fn error_reply(error: &CommandError) -> Box<ReplyBuffer> {
    let mut reply = Box::new(ReplyBuffer::new());
    Reply::new(&mut reply, RespVersion::V2).error(error.line());
    reply
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::bells::Bells;

    #[test]
    fn no_core_s_chunk_comes_between_the_parts_of_another_s_entry() {
        let folder = std::env::temp_dir().join(format!("slotcore-held-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let name = "dump.rdb".to_owned();
        let temporary_end = name.clone();
        let settings =
            FileSettings { folder: folder.clone(), name, temporary_end, checksum: false, incremental_fsync: false };
        let bell = Bells::new(1).unwrap().pull(CoreId::FIRST);
        let mut save = Save {
            purpose: SaveFor::Background,
            number: 1,
            file: Some(SnapshotTarget::File(SnapshotFile::begin(settings, bell).unwrap())),
            outcome: None,
            to_begin: 0,
            to_finish: 3,
            at_cut: AtCut::default(),
            held: VecDeque::new(),
            unwritten_bytes: 0,
            open: None,
            waiting: None,
            front: Front::default(),
        };
        let chunks =
            [(0, "a", false), (1, "b", true), (0, "c", true), (2, "d", false), (1, "e", true), (2, "f", false)];
        let more = [(1, "", false), (2, "g", false), (0, "h", false)];
        for (core, bytes, is_open) in chunks.into_iter().chain(more) {
            let bytes = Uncounted::from(bytes.as_bytes().to_vec());
            save.to_finish -= usize::from(*bytes == *b"h") * 3;
            save.held.push_back((CoreId::new(core), Chunk { number: 1, bytes, keys: 0, is_open, is_last: false }));
            save.write_held();
        }
        let file = save.file.take().unwrap();
        while !matches!(file.report(), Some(Written::End(Ok(())))) {
            std::thread::yield_now();
        }
        // What waits goes on in the order in which it came, but for what its core's entry needs.
        let written = std::fs::read(folder.join("dump.rdb")).unwrap();
        assert_eq!(written[..8].escape_ascii().to_string(), "abechdfg");
        std::fs::remove_dir_all(folder).unwrap();
    }
}
