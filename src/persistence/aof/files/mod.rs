//! The append-only files of the node, as a state machine of core 0: which files there are, and when they change.
//!
//! ```text
//! Off      no core records, and the folder is closed
//! Begins   from the cut of the first rewrite on: the cores record, in files that no manifest names
//! On       the manifest leads to the data and to everything that is recorded
//! Ends     the cores bring their records to the disk and report that they are done; then it is Off again
//! ```
//!
//! In `Begins`, WAITAOF waits and the node does not end: no manifest leads to the data yet.
//!
//! Core 0 alone decides when to begin and to end. What cannot go on in `Begins` ends, and begins anew. Orders carry the
//! number of the cut at which the cores began, so that no core takes an old order for a new one. `On` ends when no core
//! waits for a file any more, and so does the node. Everything that was acknowledged is in the files then.
//!
//! In `On`, each core switches to another file by itself and reports it. Its records then wait in its memory until the
//! file has come. Core 0 has the files made and the manifest written (`jobs`), and hands the files out.
//!
//! - A `rewrite`: all cores switch at the cut of a snapshot. Their new files stand behind the old ones in the manifest,
//!   until the snapshot is the base and replaces everything before it. If the rewrite ends before the new files are
//!   made, the cores go back to the old ones.
//! - FLUSHALL where several cores have keys: when all have switched, a base without keys and the new files replace
//!   everything. A rewrite under way is given up. With `aof-timestamp-enabled`, the operator must be able to go back to
//!   before the flush. So the old files stay, and a file with the flush stands between them and the new ones.
//! - A relocation: the cores that take slots switch. They get their files when the givers' records are written. Files are
//!   read in the order of their numbers, so a taker's changes come behind the givers'. If that has left many files, a
//!   rewrite begins.
//!
//! The files for rewrites and relocations are made ahead (`overlap`). Otherwise no file is named behind another of the same
//! core before that one is whole on the disk, so that after a crash only the last file of a core can end in the middle of a
//! command. A base that replaces the old files needs no such care.

mod jobs;
mod overlap;
mod rewrite;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::fs::File;
use std::path::PathBuf;

pub use jobs::{FolderFacts, FolderJob, Made};
use overlap::{Givers, Overlap};
pub use rewrite::{Rewrite, RewritePlace};

use super::books::AppendOnly;
use super::format::FileEnd;
use super::orders::{FileOrder, FileReport, Succession, SwitchKind};
use crate::base::core_id::CoreId;
use crate::config::Config;

/// After a failure, the next attempt on the folder waits so long.
const RETRY_AFTER_MS: u64 = 1000;
/// A node that ends waits so long for files that cannot be made. It tries at least once more.
const LAST_TRIES_MS: u64 = 1500;

/// What the machine must know about the rest of the node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts {
    /// Monotonic milliseconds, and seconds since the Unix epoch.
    pub now_ms: u64,
    pub now_s: i64,
    /// How many cores have keys, and so a file.
    pub writers_count: usize,
    /// Data are being loaded.
    pub is_loading: bool,
    /// Slots are moving to this node.
    pub is_importing: bool,
    /// A primary's data replace what the files have.
    pub are_files_replaced: bool,
    /// Some core has not begun the cut of the current snapshot.
    pub is_cut_beginning: bool,
    /// The current snapshot is that of the rewrite.
    pub is_writing_base: bool,
    /// A snapshot of all data could begin now.
    pub may_save: bool,
}

/// What the caller must do, in this order. `F` is a file.
pub enum Action<F = File> {
    /// Give this order to the recorder of a core, if it has begun at the cut `begun_at`.
    Order {
        core: CoreId,
        begun_at: u64,
        order: FileOrder<F>,
    },
    /// Take the spare file of this core from the folder, and send it as an [`FileOrder::File`].
    GiveSpareFile {
        core: CoreId,
        begun_at: u64,
        succession: Succession,
    },
    /// Open the folder unless it is open, and call [`Files::folder_opened`]. This is the rewrite's number.
    OpenFolder(u64),
    /// Do this job on the folder, and call [`Files::job_ended`].
    Work(FolderJob),
    CloseFolder,
    /// Note on the disk that the files lack what changes from now on.
    MarkIncomplete,
    /// Delete this file as soon as nobody writes to it.
    Delete(PathBuf),
    /// Make the snapshot of the rewrite, and call [`Files::base_is_written`].
    BeginSnapshot,
    /// Give up that snapshot, which has begun.
    GiveUpSnapshot,
    /// Take back that snapshot, which has not begun.
    TakeSnapshotBack,
    /// The manifest leads to all data now.
    BaseIsNamed,
    /// Tell all cores whether writes are refused.
    PublishRefusal,
}

/// The surroundings of one event.
pub struct Context<'a, F = File> {
    pub books: &'a mut AppendOnly,
    pub config: &'a Config,
    pub facts: Facts,
    pub actions: Vec<Action<F>>,
}

impl<F> Context<'_, F> {
    /// Whether the files must contain what changes.
    fn wants_records(&self) -> bool {
        self.config.appendonly && !self.facts.are_files_replaced
    }
}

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
    /// Its earlier records are on the disk.
    is_safe: bool,
    /// Where they end, while they are written and not on the disk.
    end: Option<FileEnd>,
    /// When core 0 learnt of it, in Unix seconds.
    time_s: i64,
}

/// The state of the machine.
#[derive(Default)]
pub struct Files {
    stage: Stage,
    /// The cut at which the cores began to record. 0 if they began with loaded data.
    begun_at: u64,
    /// How many cores have not reported that they have their first file. No rewrite begins before: its cut would reach
    /// a core before the file that was sent in the same turn.
    unopened_count: usize,
    /// `None` while the folder is closed, or a job is under way.
    folder: Option<FolderFacts>,
    job: Option<FolderJob>,
    /// For each core: its switches to files that are not made yet, the oldest first.
    switched: Vec<VecDeque<Switch>>,
    /// For each flush that the cores go through: the base with what is left of the data.
    flushed_bases: VecDeque<Vec<u8>>,
    /// The folder is being opened for a rewrite. True if that is to begin the files.
    opening: Option<bool>,
    rewrite: Option<Rewrite>,
    rewrites_count: u64,
    overlap: Option<Overlap>,
    /// The last relocation for which spare files were asked for.
    prepared_relocation: u64,
    givers: Givers,
    /// No job begins before this time, in monotonic milliseconds.
    retry_ms: u64,
    /// The node ends. It waits until this time for files that cannot be made, in monotonic milliseconds.
    last_try_ms: Option<u64>,
}

impl Files {
    // ---- beginning and end -------------------------------------------------------------------------------------------

    /// Data have been loaded, at the start or from a primary. The folder leads to them, and the cores have their files.
    pub fn start<F>(&mut self, cx: &mut Context<'_, F>, folder: FolderFacts) {
        (self.folder, self.begun_at) = (Some(folder), 0);
        self.unopened_count = cx.facts.writers_count;
        self.turn_on(cx);
        self.limit_files(cx, folder);
    }

    /// The cores begin to record at the cut of this number.
    ///
    /// # Panics
    /// They record already.
    pub fn begin_at(&mut self, cut: u64) {
        assert!(self.stage == Stage::Off, "files begin when there are none");
        (self.stage, self.begun_at) = (Stage::Begins, cut);
    }

    /// Whether [`Files::attend`] has anything to look at. `wants_records` is true if the files must contain what changes.
    #[inline]
    pub fn needs_attention(&self, wants_records: bool) -> bool {
        self.stage == Stage::Off && wants_records || self.have_ended()
    }

    /// Closes the folder if the cores are done, and begins the files if they are wanted. Returns true if they begin.
    pub fn attend<F>(&mut self, cx: &mut Context<'_, F>) -> bool {
        if self.have_ended() && self.folder.is_some_and(|folder| folder.has_unnamed || folder.has_stop_line) {
            self.begin_job(cx, FolderJob::ClearAway);
        } else if self.have_ended() {
            self.stage = Stage::Off;
            self.close_folder(cx);
        }
        if !self.are_closed() || !cx.wants_records() || cx.facts.is_loading || cx.facts.now_ms < self.retry_ms {
            return false;
        }
        cx.books.schedule();
        self.begin_due_rewrite(cx)
    }

    /// A turn ends, and changes must not be recorded any more. With `appendonly no`, the files that are being made come
    /// first, unless they cannot be made.
    pub fn end_unwanted<F>(&mut self, cx: &mut Context<'_, F>) {
        if self.stage == Stage::On && !cx.facts.are_files_replaced {
            self.give_up_rewrite(cx);
            self.advance(cx);
            if self.are_pending() && cx.books.failure().is_none() && !cx.books.is_disk_hung() {
                return;
            }
        }
        self.end(cx);
    }

    /// The node is to end as soon as [`Files::lets_node_end`].
    pub fn end_with_node<F>(&mut self, cx: &mut Context<'_, F>) {
        self.last_try_ms = Some(cx.facts.now_ms + LAST_TRIES_MS);
        self.advance(cx);
    }

    /// The node does not wait for its end any more.
    pub fn release_node(&mut self) {
        self.last_try_ms = None;
    }

    /// Whether no core waits for a file any more, or waits in vain.
    pub fn lets_node_end<F>(&self, cx: &Context<'_, F>) -> bool {
        let is_late = self.last_try_ms.is_some_and(|last_try_ms| cx.facts.now_ms >= last_try_ms);
        is_late && self.job.is_none() && cx.books.failure().is_some() || !self.are_pending()
    }

    // ---- what the cores report ---------------------------------------------------------------------------------------

    /// Core 0 has removed all its keys, and is about to report its switch. This base has what is left of the data.
    pub fn keep_flushed_base(&mut self, base: Vec<u8>) {
        self.flushed_bases.push_back(base);
    }

    /// A core reports on its file.
    pub fn reported<F>(&mut self, cx: &mut Context<'_, F>, core: CoreId, report: FileReport) {
        match (&report, &mut self.stage) {
            (FileReport::Closed, Stage::Ends { missing }) => *missing -= 1,
            (FileReport::Opened, _) => self.unopened_count -= 1,
            _ => {}
        }
        if !self.is_recording() {
            return; // the core had not heard of the end
        }
        match report {
            FileReport::Opened => {}
            FileReport::Switched { kind, number } => self.core_switched(cx, core, kind, number),
            FileReport::IsWritten(boundary, end) => {
                self.on_boundary_written(core, boundary, end);
                self.advance(cx);
            }
            FileReport::IsDurable(boundary) => {
                self.on_boundary_durable(cx, core, boundary);
                self.advance(cx);
            }
            FileReport::IsHung(is_hung) => {
                cx.books.note_hung_disk(core, is_hung);
                cx.actions.push(Action::PublishRefusal);
            }
            FileReport::Failure(failure) => {
                cx.books.core_reports(core, failure);
                cx.actions.push(Action::PublishRefusal);
            }
            FileReport::IsFull(is_full) => cx.books.note_full_buffer(core, is_full),
            FileReport::Size(size) => cx.books.core_size(core, size),
            FileReport::HasDoubts => cx.books.doubt(),
            FileReport::Closed => unreachable!("a core that was not told to end goes on"),
        }
    }

    // ---- questions ---------------------------------------------------------------------------------------------------

    /// Whether the cores record.
    #[inline]
    pub fn is_recording(&self) -> bool {
        matches!(self.stage, Stage::Begins | Stage::On)
    }

    /// Whether the manifest leads to the data and to everything that is recorded.
    pub fn are_on(&self) -> bool {
        self.stage == Stage::On
    }

    /// Whether no core has a file, and the folder is closed.
    pub fn are_closed(&self) -> bool {
        self.stage == Stage::Off && self.rewrite.is_none() && self.opening.is_none()
    }

    /// Whether the cores are done, and nothing is done with the folder.
    #[inline]
    pub fn have_ended(&self) -> bool {
        self.stage == Stage::Ends { missing: 0 } && self.job.is_none() && self.rewrite.is_none()
    }

    /// Whether a base is being named. The manifest may have it already.
    pub fn is_naming(&self) -> bool {
        matches!(self.job, Some(FolderJob::Rebase { .. } | FolderJob::Replace { .. }))
    }

    /// Whether the manifest is being changed, or must be changed.
    pub fn are_pending(&self) -> bool {
        self.are_being_made() || self.overlap.is_some()
    }

    /// Whether a core that has taken slots waits for its file, or for the fsyncs of the givers.
    pub fn does_taker_wait(&self) -> bool {
        self.switched.iter().flatten().any(|switch| matches!(switch.kind, SwitchKind::HandOver(_)))
            || !self.givers.takers.is_empty()
    }

    /// Whether a job is under way, or a core waits for a file.
    fn are_being_made(&self) -> bool {
        self.job.is_some() || self.opening.is_some() || self.switched.iter().any(|switches| !switches.is_empty())
    }

    /// The switch of this number, unless the core has got its file.
    fn switch_mut(&mut self, core: CoreId, number: u64) -> Option<&mut Switch> {
        self.switched.get_mut(core.index())?.iter_mut().find(|switch| switch.number == number)
    }

    fn turn_on<F>(&mut self, cx: &mut Context<'_, F>) {
        self.stage = Stage::On;
        cx.books.has_folder = true;
        cx.books.base_is_named();
    }

    /// The cores record nothing more. If they must, they begin anew.
    fn end<F>(&mut self, cx: &mut Context<'_, F>) {
        if !self.is_recording() {
            return;
        }
        let count = cx.facts.writers_count;
        self.stage = Stage::Ends { missing: count };
        cx.actions.push(Action::MarkIncomplete);
        self.switched.clear();
        (self.overlap, self.givers) = (None, Givers::default());
        self.flushed_bases.clear();
        self.give_up_rewrite(cx);
        (0..count).for_each(|core| self.order(cx, CoreId::new(core), FileOrder::End));
        cx.books.forget_files();
        if cx.wants_records() {
            cx.books.schedule();
        }
        cx.actions.push(Action::PublishRefusal);
    }

    fn close_folder<F>(&mut self, cx: &mut Context<'_, F>) {
        (self.folder, cx.books.has_folder) = (None, false);
        cx.actions.push(Action::CloseFolder);
    }

    fn core_switched<F>(&mut self, cx: &mut Context<'_, F>, core: CoreId, kind: SwitchKind, number: u64) {
        let is_flush = kind == SwitchKind::Flush;
        self.switched.resize_with(cx.facts.writers_count, VecDeque::new);
        self.switched[core.index()].push_back(Switch {
            kind,
            number,
            is_safe: false,
            end: None,
            time_s: cx.facts.now_s,
        });
        if is_flush && !self.is_naming() {
            if self.stage == Stage::Begins {
                // Cores that have flushed before the cut do not report it.
                return self.end(cx);
            }
            // Its base has what must be forgotten.
            self.give_up_rewrite(cx);
        }
        self.advance(cx);
    }

    fn order<F>(&self, cx: &mut Context<'_, F>, core: CoreId, order: FileOrder<F>) {
        cx.actions.push(Action::Order { core, begun_at: self.begun_at, order });
    }
}
