//! Jobs on the folder: which one is next, and what follows from its end. One job is under way at a time.

use std::fs::File;
use std::path::PathBuf;

use super::{Action, Context, Files, RETRY_AFTER_MS, Stage, Switch};
use crate::base::core_id::CoreId;
use crate::persistence::aof::orders::{AppendFile, FileOrder, Succession, SwitchKind};

/// A folder may have two incremental files for each core, and so many more, before they are rewritten.
const SPARE_FILES_COUNT: usize = 4;
/// With `aof-timestamp-enabled` it may have so many times that: after a rewrite, nobody can go back to an earlier time.
const TIMESTAMPS_FILES_FACTOR: usize = 8;
/// After a flush, the limit is again so many times higher.
const FLUSHES_FILES_FACTOR: usize = 2;
/// A stop line that could not be written is tried again so much later. The node works without tails meanwhile.
const STOP_LINE_RETRY_MS: u64 = 60_000;

/// Work on the folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FolderJob {
    /// Make spare files for these cores, behind all others. Any later job removes those that no core has taken.
    Prepare { cores: Vec<CoreId>, is_for_rewrite: bool },
    /// Note in the manifest that the predecessors of the spare files are durable.
    Settle,
    /// Make files for these cores, behind all others. Without `is_named`, no manifest names them before there is a base.
    Add { cores: Vec<CoreId>, is_named: bool },
    /// Make this snapshot the base. Incremental files before the number `first` are not needed. These cores get files.
    Rebase { written: PathBuf, first: u64, cores: Vec<CoreId> },
    /// Make these bytes the base, with new files for these cores, which are all. Nothing else is needed.
    Replace { base: Vec<u8>, cores: Vec<CoreId> },
    /// Make a file with a flush at this Unix time behind all others, and behind it new files for these cores, which are all.
    AddFlush { time_s: i64, cores: Vec<CoreId> },
    /// `aof-disable-auto-gc` has this value now: files that are no longer needed stay, or go.
    KeepHistory(bool),
    /// Give the manifest its stop line, without which no core makes a tail.
    AddStopLine,
    /// No core has a file any more. Delete the files that no manifest names, and remove the stop line.
    ClearAway,
}

/// What the machine must know about the open folder.
#[derive(Clone, Copy, Debug, Default)]
pub struct FolderFacts {
    /// It has files that no manifest names.
    pub has_unnamed: bool,
    /// Files that are no longer needed stay.
    pub keeps_history: bool,
    /// How many incremental files the manifest names.
    pub increments_count: usize,
    /// The manifest says that files are being switched.
    pub is_switching: bool,
    /// The manifest keeps Redis and Valkey from starting.
    pub has_stop_line: bool,
    /// If it does not: from when the line may be added, in monotonic milliseconds.
    pub stop_line_due_ms: Option<u64>,
}

/// What a job has left. `F` is a file.
pub struct Made<F = File> {
    /// One for each core of the job.
    pub files: Vec<AppendFile<F>>,
    /// The size of the base.
    pub base_bytes: u64,
}

impl Files {
    /// Begins the next job, if there is one and nothing is in its way.
    pub fn advance<F>(&mut self, cx: &mut Context<'_, F>) {
        let Some(folder) = self.folder else { return };
        self.take_cuts_back(cx);
        self.hand_out_spare_files(cx);
        if cx.facts.now_ms >= self.retry_ms
            && let Some(job) = self.next_job(cx, folder)
        {
            self.begin_job(cx, job);
        }
    }

    /// The job has ended. An error is a line for the log.
    pub fn job_ended<F>(&mut self, cx: &mut Context<'_, F>, folder: FolderFacts, result: Result<Made<F>, String>) {
        let Some(job) = self.job.take() else { return };
        self.folder = Some(folder);
        let failure = result.as_ref().err().cloned();
        if let FolderJob::Prepare { is_for_rewrite, .. } = job {
            if let Some(line) = failure {
                tracing::warn!("{line}");
                self.overlap = None;
            }
            return if is_for_rewrite { self.on_rewrite_prepared(cx) } else { self.advance(cx) };
        }
        if job == FolderJob::AddStopLine {
            if let Some(line) = failure {
                tracing::warn!("Can't use AOF tails: {line}. Replies wait for each write instead.");
                let stop_line_due_ms = Some(cx.facts.now_ms + STOP_LINE_RETRY_MS);
                self.folder = Some(FolderFacts { stop_line_due_ms, ..folder });
            }
            return self.advance(cx);
        }
        if let Some(line) = &failure {
            tracing::warn!("{line}");
            self.retry_ms = cx.facts.now_ms + RETRY_AFTER_MS;
        }
        let is_recording = self.is_recording();
        if is_recording && !matches!(job, FolderJob::Rebase { .. } | FolderJob::KeepHistory(_) | FolderJob::Settle) {
            cx.books.folder_reports(failure);
        }
        match (job, result) {
            (FolderJob::Add { cores, .. }, Ok(made)) if is_recording => {
                self.hand_out(cx, &cores, made.files, &Succession::Follows);
                self.limit_files(cx, folder);
            }
            (FolderJob::Settle, Ok(_)) if is_recording => self.limit_files(cx, folder),
            (FolderJob::AddFlush { cores, .. }, Ok(made)) if is_recording => {
                self.flushed_bases.pop_front();
                self.hand_out(cx, &cores, made.files, &Succession::Follows);
                // A rewrite would erase the way back to before this flush. So only a long series of flushes starts one.
                if folder.increments_count > FLUSHES_FILES_FACTOR * increments_count_max(cx) {
                    self.limit_files(cx, folder);
                }
            }
            (FolderJob::Replace { cores, .. }, Ok(made)) if is_recording => {
                self.flushed_bases.pop_front();
                let first = made.files.first().map_or(0, |file| file.sequence);
                self.base_is_named(cx, &cores, Made { base_bytes: 0, ..made }, first);
            }
            (FolderJob::Rebase { cores, first, .. }, Ok(made)) => {
                if is_recording {
                    self.base_is_named(cx, &cores, made, first);
                }
                self.end_rewrite(cx, Some(true));
            }
            (FolderJob::Rebase { .. }, Err(_)) => self.end_rewrite(cx, Some(false)),
            _ => {}
        }
        cx.actions.push(Action::PublishRefusal);
        self.advance(cx);
    }

    /// Schedules a rewrite if relocations, flushes and restarts have left many files, unless automatic rewrites are off.
    pub(super) fn limit_files<F>(&self, cx: &mut Context<'_, F>, folder: FolderFacts) {
        let is_over_limit = folder.increments_count > increments_count_max(cx);
        if is_over_limit && self.rewrite.is_none() && cx.config.auto_aof_rewrite_percentage > 0 {
            tracing::info!("Starting automatic rewriting of AOF on {} incremental files", folder.increments_count);
            cx.books.schedule();
        }
    }

    pub(super) fn begin_job<F>(&mut self, cx: &mut Context<'_, F>, job: FolderJob) {
        self.drop_spare_files();
        // If this job fails, it is repeated when no other one is due.
        self.overlap.take_if(|_| job == FolderJob::Settle);
        (self.folder, self.job) = (None, Some(job.clone()));
        cx.actions.push(Action::Work(job));
    }

    /// Cores that have switched for a rewrite that is over go back to the files that they had.
    fn take_cuts_back<F>(&mut self, cx: &mut Context<'_, F>) {
        if self.stage != Stage::On || self.is_rewriting() || cx.facts.is_cut_beginning {
            return;
        }
        let cores = self.cores_at(SwitchKind::Cut);
        if cores.is_empty() {
            return;
        }
        for core in cores {
            self.switched[core.index()].pop_front();
            self.order(cx, core, FileOrder::GoBack);
        }
        // What could not be made is not needed.
        cx.books.folder_reports(None);
        cx.actions.push(Action::PublishRefusal);
    }

    fn next_job<F>(&self, cx: &Context<'_, F>, folder: FolderFacts) -> Option<FolderJob> {
        let is_named = self.stage == Stage::On;
        let fronts: Vec<Option<&Switch>> = self.switched.iter().map(|switches| switches.front()).collect();
        let may_follow = |front: &Option<&Switch>| match front {
            // A node that ends brings everything to the disk before it is gone, or cannot.
            Some(Switch { kind: SwitchKind::HandOver(number), is_safe: true, .. }) => {
                self.last_try_ms.is_some() || self.givers.are_durable(*number)
            }
            _ => false,
        };
        let takers: Vec<CoreId> = (0..fronts.len()).filter(|at| may_follow(&fronts[*at])).map(CoreId::new).collect();
        if !takers.is_empty() {
            return Some(FolderJob::Add { cores: takers, is_named });
        }
        // The other cores are about to report the same.
        let cores = if cx.facts.is_cut_beginning { Vec::new() } else { self.cores_at(SwitchKind::Cut) };
        let are_safe = cores.iter().all(|core| fronts[core.index()].is_some_and(|switch| switch.is_safe));
        if !cores.is_empty() && are_safe {
            return Some(FolderJob::Add { cores, is_named });
        }
        let flushed = self.cores_at(SwitchKind::Flush);
        if let Some(base) = self.flushed_bases.front().filter(|_| flushed.len() == fronts.len()) {
            if !(is_named && cx.config.aof_timestamp_enabled) {
                return Some(FolderJob::Replace { base: base.clone(), cores: flushed });
            }
            let switches = || fronts.iter().flatten();
            let time_s = switches().map(|switch| switch.time_s).max()?;
            return switches().all(|switch| switch.is_safe).then_some(FolderJob::AddFlush { time_s, cores: flushed });
        }
        if self.is_overlap_over() {
            return Some(FolderJob::Settle);
        }
        // The other jobs can wait, unless a new base is the way out of a failure.
        if self.has_spare_files() && cx.books.failure().is_none() {
            return None;
        }
        // Before a new base deletes files that must stay.
        if folder.keeps_history != cx.config.aof_disable_auto_gc {
            return Some(FolderJob::KeepHistory(cx.config.aof_disable_auto_gc));
        }
        if let Some(rewrite) = self.rewrite.as_ref().filter(|rewrite| rewrite.is_ready()) {
            let cores = self.cores_at(SwitchKind::Cut);
            return Some(FolderJob::Rebase { written: rewrite.path(), first: rewrite.place.first, cores });
        }
        if self.overlap.is_some() || self.stage != Stage::On {
            return None;
        }
        if folder.is_switching {
            return Some(FolderJob::Settle);
        }
        let is_due = folder.stop_line_due_ms.is_some_and(|due_ms| due_ms <= cx.facts.now_ms);
        (is_due && cx.config.uses_tails()).then_some(FolderJob::AddStopLine)
    }

    /// The cores whose oldest switch is of this kind.
    fn cores_at(&self, kind: SwitchKind) -> Vec<CoreId> {
        let fronts = self.switched.iter().map(|switches| switches.front());
        let at_kind = fronts.enumerate().filter(|(_, front)| front.is_some_and(|switch| switch.kind == kind));
        at_kind.map(|(index, _)| CoreId::new(index)).collect()
    }

    /// A new base has replaced the files with numbers below `first`. Its size counts for core 0.
    fn base_is_named<F>(&mut self, cx: &mut Context<'_, F>, cores: &[CoreId], made: Made<F>, first: u64) {
        self.turn_on(cx);
        cx.actions.push(Action::BaseIsNamed);
        self.hand_out(cx, cores, made.files, &Succession::Replaces);
        for core in (0..cx.facts.writers_count).map(CoreId::new) {
            let base_bytes = if core == CoreId::FIRST { made.base_bytes } else { 0 };
            self.order(cx, core, FileOrder::Rebased { base_bytes, first });
        }
    }

    /// Gives these cores the files that they wait for.
    fn hand_out<F>(&mut self, cx: &mut Context<'_, F>, cores: &[CoreId], files: Vec<AppendFile<F>>, how: &Succession) {
        for (core, file) in cores.iter().zip(files) {
            self.switched[core.index()].pop_front();
            self.order(cx, *core, FileOrder::File { file: Box::new(file), succession: how.clone() });
        }
    }
}

/// How many incremental files a folder may have before they are rewritten.
fn increments_count_max<F>(cx: &Context<'_, F>) -> usize {
    let factor = if cx.config.aof_timestamp_enabled { TIMESTAMPS_FILES_FACTOR } else { 1 };
    factor * (SPARE_FILES_COUNT + 2 * cx.facts.writers_count)
}
