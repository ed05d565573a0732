//! The append-only files of the node, on core 0: which there are, and when they change.
//!
//! ```text
//! Off      no core records, and the folder is closed
//! Begins   from the cut of the first rewrite on: the cores record, in files that no manifest names
//! On       the manifest leads to the data and to all that is recorded
//! Ends     the cores bring what they have recorded to the disk and say that they are done; then it is Off again
//! ```
//!
//! In `Begins`, WAITAOF waits and the node does not end: no manifest leads to the data yet.
//!
//! Core 0 alone decides when to begin and to end; the cores are told. What cannot go on in `Begins` ends, and begins anew. Orders carry
//! the number of the cut at which the cores began, so that none is taken for one of a later time. On ends when nobody waits for a file
//! any more, and so does the node: what was acknowledged is in the files then.
//!
//! While it is On, each core goes on to another file by itself and says so; what it records then waits in its memory until its file has
//! come. Core 0 has the files made and the manifest written, by a thread that has the [`Folder`] meanwhile, and hands them out.
//!
//! - A rewrite (`rewrite`): at the cut of a snapshot all cores switch. Their new files stand behind the old ones in the manifest until the
//!   snapshot is in place as the base, which then replaces all that was before. If the rewrite ends before the new files are made, the
//!   cores go back to the old ones, for which the folder is not needed.
//! - FLUSHALL where several cores have keys: when all have switched, a base without keys and the new files replace everything. A
//!   rewrite under way is given up.
//! - Slots change their core: the one that has them from now on switches. It has its file when what the other had recorded is safe
//!   (`relocation`); files are read in the order of their numbers, so that its changes come behind the other's.
//!
//! No file is named behind another of the same core before that one is whole on the disk: so whenever the node dies, only the last file of
//! a core can end in the middle of a command. A base that replaces the old files needs no such care.

mod rewrite;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, channel};

use hashbrown::HashSet;

use super::Requests;
use super::features::Feature;
use super::message::Message;
use crate::base::core_id::CoreId;
use crate::commands::server::shutdown;
use crate::persistence::append_only::orders::{AppendFile, FileReport, Order, SwitchKind};
use crate::persistence::saving::ShutdownOptions;
use crate::runtime::persistence::append_only::folder::remove;
use crate::runtime::persistence::append_only::{Folder, FolderJob};
use crate::runtime::supervisor;

pub(super) const FEATURE: Feature = Feature {
    attend: Requests::attend_files,
    has_work: |requests| {
        requests.appending.recorder.has_orders()
            || !requests.appending.faults.is_empty()
            || requests.has_own_durable()
            || requests.files.have_ended()
    },
    naps: |requests| requests.appending.recorder.writes_soon(),
    tick: |requests| {
        if requests.core.id != CoreId::FIRST {
            requests.tell_append_size();
        }
    },
};

pub(super) use rewrite::Rewrite;

/// After a failure the folder is worked on again so much later.
const RETRY_AFTER_MS: u64 = 1000;
/// A node that ends waits so long for files that cannot be made: it tries once more at least.
const LAST_TRIES_MS: u64 = 1500;

/// What becomes of changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Off,
    Begins,
    On,
    /// So many cores are not done.
    Ends {
        missing: usize,
    },
}

/// A core has gone on to a file that is not made yet.
#[derive(Clone, Copy)]
struct Switch {
    kind: SwitchKind,
    number: u64,
    /// What it had recorded before is on the disk, or not needed.
    is_safe: bool,
}

/// What a thread is doing with the folder.
struct Work {
    job: FolderJob,
    done: Receiver<(Folder, Result<Vec<AppendFile>, String>)>,
}

/// Core 0's books on the files.
#[derive(Default)]
pub(super) struct Files {
    stage: Stage,
    /// The cut at which the cores began to record; 0 for the start of the node.
    begun_at: u64,
    work: Option<Work>,
    /// For each core: its switches to files that are not made yet, the first one first.
    switched: Vec<VecDeque<Switch>>,
    /// For each flush that all cores go through: the base that is left of the data.
    flushed_bases: VecDeque<Vec<u8>>,
    pub(super) rewrite: Option<Rewrite>,
    rewrites_count: u64,
    /// Snapshots that are of no use, as soon as nobody writes them any more.
    needless: Vec<PathBuf>,
    /// Relocations whose giver's changes are safe, and whose taker has not got its file.
    pub(super) givers_are_safe: HashSet<u64>,
    /// Monotonic milliseconds.
    retry_ms: u64,
    /// The node ends when nobody waits for a file any more, and where none can be made, after this time in monotonic milliseconds.
    ends: Option<(ShutdownOptions, u64)>,
    /// A signal has come while the first base was being named.
    signalled: Option<(&'static str, ShutdownOptions)>,
}

impl Files {
    /// Whether a core that has taken slots over waits for its file.
    pub(super) fn has_hand_over(&self) -> bool {
        self.switched.iter().flatten().any(|switch| matches!(switch.kind, SwitchKind::HandOver(_)))
    }

    /// Whether the node ends and waits for files.
    pub(super) fn holds_node(&self) -> bool {
        self.ends.is_some()
    }

    /// The node does not end after all.
    pub(super) fn call_end_off(&mut self) {
        self.ends = None;
    }

    /// Whether the cores record.
    fn is_recording(&self) -> bool {
        matches!(self.stage, Stage::Begins | Stage::On)
    }

    /// Whether the cores are done, and nothing is done with the folder.
    pub(super) fn have_ended(&self) -> bool {
        self.stage == Stage::Ends { missing: 0 } && self.work.is_none() && self.rewrite.is_none()
    }

    /// The base is being named: the manifest may have it already.
    fn is_naming(&self) -> bool {
        matches!(self.work, Some(Work { job: FolderJob::Rebase { .. } | FolderJob::Replace { .. }, .. }))
    }

    /// Cores whose first switch is of this kind.
    fn cores_at(&self, kind: SwitchKind) -> Vec<CoreId> {
        let fronts = self.switched.iter().map(|switches| switches.front());
        let at_kind = fronts.enumerate().filter(|(_, front)| front.is_some_and(|switch| switch.kind == kind));
        at_kind.map(|(index, _)| CoreId::new(index)).collect()
    }
}

// ---- when they begin and end ---------------------------------------------------------------------------------------

impl Requests {
    /// Whether this core has keys, and so a file.
    pub(super) fn has_keys(&self) -> bool {
        self.core.config.cluster_enabled || self.core.id == CoreId::FIRST
    }

    fn writers_count(&self) -> usize {
        if self.core.config.cluster_enabled { self.core.facts.cores_count } else { 1 }
    }

    /// The cores have files from the start on.
    pub(super) fn files_are_on(&mut self) {
        self.files.stage = Stage::On;
        let books = &mut self.core.node().persistence.append_only;
        books.has_folder = true;
        books.base_is_named();
    }

    /// The cores begin to record at the cut of this number.
    pub(super) fn files_begin(&mut self, number: u64) {
        assert!(self.files.stage == Stage::Off, "files begin when there are none");
        (self.files.stage, self.files.begun_at) = (Stage::Begins, number);
    }

    /// At the end of a turn: what changes is not to be recorded any more, and no core has begun with what comes next. With `appendonly no`
    /// the files that are being made come first, unless they cannot be made.
    pub fn end_unwanted_files(&mut self) {
        if !self.files.is_recording() || self.core.records_in_files() {
            return;
        }
        if self.files.stage == Stage::On && !self.core.disk.replaces_files {
            self.give_up_rewrite();
            self.advance_files();
            let has_failed = self.core.node().persistence.append_only.failure().is_some();
            if self.are_files_pending() && !has_failed {
                return;
            }
        }
        self.end_files();
    }

    /// The cores record nothing more. If they are to, they begin anew.
    fn end_files(&mut self) {
        if !self.files.is_recording() {
            return;
        }
        let count = self.writers_count();
        self.files.stage = Stage::Ends { missing: count };
        self.files.switched.clear();
        self.files.flushed_bases.clear();
        self.files.givers_are_safe.clear();
        self.give_up_rewrite();
        (0..count).for_each(|core| self.order(CoreId::new(core), Order::End));
        let begins_anew = self.core.records_in_files();
        let books = &mut self.core.node().persistence.append_only;
        books.forget_files();
        if begins_anew {
            books.schedule();
        }
        self.publish_disk_view();
    }

    /// Takes in what the thread has done with the folder, and begins or ends. True when it has done something.
    fn attend_files(&mut self) -> bool {
        if self.core.id != CoreId::FIRST {
            return false;
        }
        let has_done = self.take_work_in();
        if has_done && let Some((name, options)) = self.files.signalled.take() {
            self.end_by_signal(name, options);
        }
        if self.files.have_ended() {
            self.close_files();
        }
        let has_begun = self.files.stage == Stage::Off && self.files.rewrite.is_none() && self.begin_files();
        self.stop_if_nobody_waits();
        has_done | has_begun
    }

    /// The node ends, once nobody waits for a file any more (core 0).
    pub(super) fn end_node_with_files(&mut self, options: ShutdownOptions) {
        let until_ms = self.now_ms() + LAST_TRIES_MS;
        self.files.ends = Some((options, until_ms));
        self.advance_files();
        self.stop_if_nobody_waits();
    }

    /// Looked at in every turn, whatever it was that nobody waits for any more.
    fn stop_if_nobody_waits(&mut self) {
        let Some((options, until_ms)) = self.files.ends else { return };
        let is_vain = self.files.work.is_none()
            && self.now_ms() >= until_ms
            && self.core.node().persistence.append_only.failure().is_some();
        if is_vain || !self.are_files_pending() {
            self.files.ends = None;
            self.stop_all_cores(options);
        }
    }

    /// All cores are done.
    fn close_files(&mut self) {
        if self.folder.as_ref().is_some_and(Folder::has_unnamed) {
            return self.begin_work(FolderJob::ClearAway);
        }
        self.files.stage = Stage::Off;
        self.close_folder();
    }

    fn close_folder(&mut self) {
        self.folder = None;
        self.core.node().persistence.append_only.has_folder = false;
    }

    /// What changes is to be recorded, and is not: the first rewrite begins as soon as it can.
    fn begin_files(&mut self) -> bool {
        if !self.core.records_in_files() || self.core.disk.loading || self.now_ms() < self.files.retry_ms {
            return false;
        }
        self.core.node().persistence.append_only.schedule();
        self.begin_due_rewrite()
    }

    /// On core 0: whether what the append-only files are to have is in none of them yet.
    pub(super) fn awaits_base(&mut self) -> bool {
        self.core.awaits_base()
    }

    fn base_is_named(&mut self) {
        self.files_are_on();
        self.tell_of_base();
    }

    /// Whether a signal has come that is to end the node, and nothing has called that off.
    pub(super) fn is_ending_by_signal(&mut self) -> bool {
        self.files.signalled.is_some() || self.core.node().persistence.saving.is_ending_by_signal()
    }

    /// A signal has come that is to end the node. It does not before it has its first files: a signal that comes while a thread names
    /// the base waits for that, since the manifest may be there already for all to see.
    pub(super) fn end_by_signal(&mut self, name: &'static str, options: ShutdownOptions) {
        if self.files.is_naming() && !options.force && self.awaits_base() {
            self.files.signalled = Some((name, options));
        } else if shutdown::may_end(&mut self.core, options) {
            self.shut_down(options, None);
            self.core.node().persistence.saving.signalled();
        } else {
            tracing::warn!(
                "{name} received but errors trying to shut down the server, check the logs for more information"
            );
            supervisor::cannot_stop();
        }
    }
}

// ---- what the cores say and are told -------------------------------------------------------------------------------

impl Requests {
    /// A core tells of its file.
    pub(super) fn file_reported(&mut self, core: CoreId, report: FileReport) {
        if let (FileReport::Closed, Stage::Ends { missing }) = (&report, &mut self.files.stage) {
            *missing -= 1;
        }
        if !self.files.is_recording() {
            // It had not heard of the end.
            return;
        }
        match report {
            FileReport::Switched { kind, number } => self.core_switched(core, kind, number),
            FileReport::IsSafe { number } => {
                // A switch whose file a new base has brought is not there any more.
                let mut switches = self.files.switched.iter_mut().skip(core.index()).take(1).flatten();
                if let Some(switch) = switches.find(|switch| switch.number == number) {
                    switch.is_safe = true;
                }
                self.advance_files();
            }
            FileReport::Failure(failure) => {
                self.core.node().persistence.append_only.core_reports(core, failure);
                self.publish_disk_view();
            }
            FileReport::HasDoubts => self.core.node().persistence.append_only.doubt(),
            FileReport::Closed => unreachable!("a core that was not told to end goes on"),
        }
    }

    /// A core has gone on to a file that is not made yet.
    fn core_switched(&mut self, core: CoreId, kind: SwitchKind, number: u64) {
        let is_flush = kind == SwitchKind::Flush;
        if is_flush && core == CoreId::FIRST {
            let base = self.base_without_keys();
            self.files.flushed_bases.push_back(base);
        }
        let count = self.writers_count();
        self.files.switched.resize_with(count, VecDeque::new);
        self.files.switched[core.index()].push_back(Switch { kind, number, is_safe: is_flush });
        if is_flush && !self.files.is_naming() {
            if self.files.stage == Stage::Begins {
                // Cores that came to the flush before the cut do not tell of it.
                return self.end_files();
            }
            // Its base has what is to be forgotten.
            self.give_up_rewrite();
        }
        self.advance_files();
    }

    /// Tells a core's writer what to do.
    fn order(&mut self, core: CoreId, order: Order) {
        let begun_at = self.files.begun_at;
        match core == self.core.id {
            true => self.appending.recorder.take_order(begun_at, order),
            false => self.mesh.send(core, Message::FileOrder { begun_at, order: Box::new(order) }),
        }
    }

    /// Whether a file is being made, or to be made. The core that slots come to goes on to another one, which this core hears of before the
    /// slots are released.
    pub(super) fn are_files_pending(&self) -> bool {
        self.files.work.is_some()
            || self.is_relocating()
            || self.files.switched.iter().any(|switches| !switches.is_empty())
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.core.clock.monotonic_us() / 1000
    }

    /// A core tells how large its file is (core 0).
    pub(super) fn append_size(&mut self, core: CoreId, size_bytes: u64, base_bytes: u64) {
        if self.files.is_recording() {
            self.core.node().persistence.append_only.core_size(core, size_bytes, base_bytes);
        }
    }

    /// At each tick of another core: tells core 0 how large this one's file is.
    pub(super) fn tell_append_size(&mut self) {
        let figures = self.core.append_figures;
        if figures.is_open && self.appending.told_bytes != (figures.size_bytes, figures.base_bytes) {
            let (size_bytes, base_bytes) = (figures.size_bytes, figures.base_bytes);
            self.appending.told_bytes = (size_bytes, base_bytes);
            self.mesh.send(CoreId::FIRST, Message::AppendSize { size_bytes, base_bytes });
        }
    }
}

// ---- work on the folder --------------------------------------------------------------------------------------------

impl Requests {
    /// Begins the next piece of work on the folder, if there is one.
    pub(super) fn advance_files(&mut self) {
        if self.files.work.is_some() || self.folder.is_none() {
            return;
        }
        self.take_cuts_back();
        if self.now_ms() < self.files.retry_ms {
            return;
        }
        if let Some(job) = self.next_job() {
            self.begin_work(job);
        }
    }

    /// Cores that have gone on to other files for a rewrite that is over go back to those that they had.
    fn take_cuts_back(&mut self) {
        let is_rewriting = self.files.rewrite.as_ref().is_some_and(|rewrite| !rewrite.is_given_up());
        if self.files.stage != Stage::On || is_rewriting || self.is_cut_beginning() {
            return;
        }
        let cores = self.files.cores_at(SwitchKind::Cut);
        if cores.is_empty() {
            return;
        }
        for core in cores {
            self.files.switched[core.index()].pop_front();
            self.order(core, Order::GoBack);
        }
        // What could not be made is not needed.
        self.core.node().persistence.append_only.folder_reports(None);
        self.publish_disk_view();
    }

    fn next_job(&mut self) -> Option<FolderJob> {
        let files = &self.files;
        let is_named = files.stage == Stage::On;
        let fronts: Vec<Option<&Switch>> = files.switched.iter().map(|switches| switches.front()).collect();
        let may_follow = |front: &Option<&Switch>| match front {
            // A node that ends brings all to the disk before it is gone, or cannot.
            Some(Switch { kind: SwitchKind::HandOver(number), is_safe: true, .. }) => {
                files.ends.is_some() || files.givers_are_safe.contains(number)
            }
            _ => false,
        };
        if let Some(index) = fronts.iter().position(may_follow) {
            return Some(FolderJob::Add { cores: vec![CoreId::new(index)], is_named });
        }
        // The others are about to say the same.
        let cores = if self.is_cut_beginning() { Vec::new() } else { files.cores_at(SwitchKind::Cut) };
        let are_safe = cores.iter().all(|core| fronts[core.index()].is_some_and(|switch| switch.is_safe));
        if !cores.is_empty() && are_safe {
            return Some(FolderJob::Add { cores, is_named });
        }
        let flushed = files.cores_at(SwitchKind::Flush);
        if let Some(base) = files.flushed_bases.front().filter(|_| flushed.len() == fronts.len()) {
            return Some(FolderJob::Replace { base: base.clone(), cores: flushed });
        }
        if let Some(rewrite) = files.rewrite.as_ref().filter(|rewrite| rewrite.is_ready()) {
            let cores = files.cores_at(SwitchKind::Cut);
            return Some(FolderJob::Rebase { written: rewrite.path(), first: rewrite.first, cores });
        }
        let keeps = self.core.config.aof_disable_auto_gc;
        (self.folder.as_ref()?.keeps_history() != keeps).then_some(FolderJob::KeepHistory(keeps))
    }

    fn begin_work(&mut self, job: FolderJob) {
        let Some(folder) = self.folder.take() else { return };
        let ((give, given), (report, done)) = (channel::<Folder>(), channel());
        let (for_thread, report_failure, bell) = (job.clone(), report.clone(), self.mesh.bell_pull());
        let thread = std::thread::Builder::new().name("append-only".to_owned());
        let started = thread.spawn(move || {
            let Ok(mut folder) = given.recv() else { return };
            let result = folder.work(&for_thread);
            let remains = folder.take_remains();
            let _ = report.send((folder, result));
            bell.ring();
            // Cores wait for their files, and for the folder, but not for this.
            remove(remains);
        });
        // Without a thread the job fails like any other, and is tried again.
        match started {
            Ok(_) => _ = give.send(folder),
            Err(error) => {
                _ = report_failure.send((folder, Err(format!("Can't start a thread for the AOF files: {error}"))))
            }
        }
        self.files.work = Some(Work { job, done });
    }

    fn take_work_in(&mut self) -> bool {
        let Some((folder, result)) = self.files.work.as_ref().and_then(|work| work.done.try_recv().ok()) else {
            return false;
        };
        let Some(Work { job, .. }) = self.files.work.take() else { return false };
        self.folder = Some(folder);
        let failure = result.as_ref().err().cloned();
        if let Some(line) = &failure {
            tracing::warn!("{line}");
            self.files.retry_ms = self.now_ms() + RETRY_AFTER_MS;
        }
        if self.files.is_recording() && !matches!(job, FolderJob::Rebase { .. } | FolderJob::KeepHistory(_)) {
            self.core.node().persistence.append_only.folder_reports(failure);
        }
        match (job, result) {
            (FolderJob::Rebase { .. }, Err(_)) => self.end_rewrite(Some(false)),
            (job, Ok(files)) => self.work_is_done(job, files),
            _ => {}
        }
        self.publish_disk_view();
        self.advance_files();
        true
    }

    fn work_is_done(&mut self, job: FolderJob, files: Vec<AppendFile>) {
        let is_recording = self.files.is_recording();
        match job {
            FolderJob::Add { cores, .. } if is_recording => self.hand_out(&cores, files, false),
            FolderJob::Replace { cores, .. } if is_recording => {
                self.files.flushed_bases.pop_front();
                self.base_is_named();
                self.hand_out(&cores, files, true);
                self.tell_of_new_base(0);
            }
            FolderJob::Rebase { cores, .. } => {
                if is_recording {
                    self.base_is_named();
                    self.hand_out(&cores, files, true);
                    let base_bytes = self.folder.as_ref().map_or(0, Folder::base_bytes);
                    self.tell_of_new_base(base_bytes);
                }
                self.end_rewrite(Some(true));
            }
            _ => {}
        }
    }

    /// Gives these cores the files that they wait for. `replaces`: nothing that was before is needed.
    fn hand_out(&mut self, cores: &[CoreId], files: Vec<AppendFile>, replaces: bool) {
        for (core, file) in cores.iter().zip(files) {
            let switch = self.files.switched[core.index()].pop_front();
            if let Some(Switch { kind: SwitchKind::HandOver(number), .. }) = switch {
                self.files.givers_are_safe.remove(&number);
            }
            self.order(*core, Order::File { file: Box::new(file), replaces });
        }
    }

    /// The base counts for core 0.
    fn tell_of_new_base(&mut self, base_bytes: u64) {
        for core in (0..self.writers_count()).map(CoreId::new) {
            let base_bytes = if core == CoreId::FIRST { base_bytes } else { 0 };
            self.order(core, Order::Rebased { base_bytes });
        }
    }
}
