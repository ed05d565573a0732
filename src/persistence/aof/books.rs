//! What core 0 knows about the append-only files: their sizes, their failures, and when a rewrite is due.

use std::path::{Path, PathBuf};

use crate::base::clock::Clock;
use crate::base::core_id::{CoreId, CoreSet};
use crate::config::{AppendFsync, Config};

/// After one failure the next rewrite that is due by itself waits twice as long, and so on.
const RETRY_DELAY_S: i64 = 30;

const RETRY_DOUBLINGS: u64 = 7;

/// As `RETRY_DELAY_S`, for a rewrite that repairs the files.
const REPAIR_DELAY_S: i64 = 3;

/// Whether a core has a tail, or why not. A node shows the last of these that any core has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TailStatus {
    /// No writes have needed one.
    #[default]
    Idle,
    InUse,
    /// A write was slow a short time ago.
    SlowDisk,
    UnsupportedFileSystem,
    LowDiskSpace,
    Failed,
}

impl TailStatus {
    /// The value of `aof_tail` in INFO.
    pub fn name(self, config: &Config) -> &'static str {
        match self {
            _ if !config.aof_tail => "disabled",
            _ if config.appendfsync == AppendFsync::Always => "appendfsync-always",
            TailStatus::Idle => "idle",
            TailStatus::InUse => "in-use",
            TailStatus::SlowDisk => "slow-disk",
            TailStatus::UnsupportedFileSystem => "unsupported-file-system",
            TailStatus::LowDiskSpace => "low-disk-space",
            TailStatus::Failed => "failed",
        }
    }
}

/// What one core tells of its append-only file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppendFigures {
    /// It has one.
    pub is_open: bool,
    /// Bytes in it, or on their way. On core 0 with those of the files that came before.
    pub size_bytes: u64,
    /// As `size_bytes`, as of the start or the last rewrite.
    pub base_bytes: u64,
    /// Recorded and not written.
    pub buffer_bytes: u64,
    /// Memory of that, and of what is written and not yet durable.
    pub memory_bytes: u64,
    /// The part of that memory which lies in the chunks of the journal, or in large values.
    pub journal_bytes: u64,
    /// 1 while an fsync is under way.
    pub syncs_pending: u64,
    /// How often the disk has fallen two seconds behind with `appendfsync everysec`.
    pub syncs_delayed: u64,
    /// The age of the oldest write for which an fsync is owed, or 0.
    pub unsynced_ms: u64,
    pub tail: TailStatus,
    /// The last write, or the last fsync, failed.
    pub is_failing: bool,
    /// A reply has waited for the disk for a second, or writes wait for an fsync.
    pub is_stalled: bool,
}

impl AppendFigures {
    /// Another core's.
    pub fn add(&mut self, other: AppendFigures) {
        self.is_open |= other.is_open;
        self.size_bytes += other.size_bytes;
        self.base_bytes += other.base_bytes;
        self.buffer_bytes += other.buffer_bytes;
        self.memory_bytes += other.memory_bytes;
        self.journal_bytes += other.journal_bytes;
        self.syncs_pending += other.syncs_pending;
        self.syncs_delayed += other.syncs_delayed;
        self.unsynced_ms = self.unsynced_ms.max(other.unsynced_ms);
        self.tail = self.tail.max(other.tail);
        self.is_failing |= other.is_failing;
    }
}

/// What decides about an automatic rewrite, for the files of one core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileSize {
    pub size_bytes: u64,
    /// As of the start or the last rewrite.
    pub base_bytes: u64,
    /// The records in which this core's flushes have named their keys since then. They may be in the files of other cores.
    pub flush_bytes: u64,
}

/// What is known of the append-only files; core 0's.
#[derive(Default)]
pub struct AppendOnly {
    /// When the rewrite under way began, in seconds since the unix epoch.
    begun_s: Option<i64>,
    /// `appendonly yes` was said: the first rewrite begins when the folder is open.
    is_about_to_begin: bool,
    /// The manifest leads to all data.
    has_base: bool,
    /// This node has the folder open, and locked.
    pub has_folder: bool,
    /// The folder that it has had open last.
    last_folder: Option<PathBuf>,
    /// A rewrite is to begin as soon as it can.
    scheduled: bool,
    last_duration_s: Option<i64>,
    has_failed: bool,
    count: u64,
    failures_in_a_row: u64,
    /// After failures no rewrite begins by itself before this time.
    retry_s: i64,
    /// When the last one failed. A clock that goes back before this ends the pauses.
    failed_s: i64,
    /// A file may lack bytes in its middle. Only a rewrite that begins after that mends it.
    has_doubts: bool,
    /// The rewrite under way is to mend that.
    repairs: bool,
    /// When the next rewrite for that may begin.
    repair_s: i64,
    /// Of each core's file, or of all.
    sizes: Vec<FileSize>,
    /// Why the folder cannot be worked on.
    folder_failure: Option<String>,
    /// The cores whose file cannot be written, with the system's reasons.
    failing: Vec<(CoreId, String)>,
    behind: CoresBehind,
}

/// The cores whose disk does not keep up.
#[derive(Default)]
struct CoresBehind {
    /// Their buffer has reached its limit.
    full: CoreSet,
    /// Their disk has made no progress for too long.
    hung: CoreSet,
}

/// What INFO tells of rewriting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RewriteFigures {
    pub in_progress: bool,
    pub scheduled: bool,
    /// -1 before the first.
    pub last_duration_s: i64,
    /// -1 when there is none under way.
    pub current_duration_s: i64,
    pub has_failed: bool,
    /// Begun since the start or the last CONFIG RESETSTAT.
    pub count: u64,
    pub failures_in_a_row: u64,
}

impl Default for RewriteFigures {
    fn default() -> RewriteFigures {
        RewriteFigures {
            in_progress: false,
            scheduled: false,
            last_duration_s: -1,
            current_duration_s: -1,
            has_failed: false,
            count: 0,
            failures_in_a_row: 0,
        }
    }
}

impl AppendOnly {
    /// The node has opened this folder, whose path is absolute.
    pub fn note_use(&mut self, folder: &Path) {
        self.last_folder = Some(folder.to_owned());
    }

    /// Whether the files that these settings name are those that the node has opened last.
    pub fn has_used(&self, config: &Config) -> bool {
        self.last_folder == Some(Path::new(&config.dir).join(&config.appenddirname))
    }

    /// What INFO tells of rewriting.
    pub fn figures(&self, clock: &Clock) -> RewriteFigures {
        RewriteFigures {
            in_progress: self.is_rewriting(),
            scheduled: self.scheduled,
            last_duration_s: self.last_duration_s.unwrap_or(-1),
            current_duration_s: self.begun_s.map_or(-1, |begun_s| clock.unix().seconds() - begun_s),
            has_failed: self.has_failed,
            count: self.count,
            failures_in_a_row: self.failures_in_a_row,
        }
    }

    /// Sets the counters of INFO to zero (CONFIG RESETSTAT).
    pub fn reset_stats(&mut self) {
        (self.count, self.failures_in_a_row) = (0, 0);
    }

    /// `appendonly yes`: whoever asks from now on whether a rewrite is under way, as tools do until there are files, is told so.
    /// While a snapshot is being written it is scheduled.
    pub fn turned_on(&mut self, is_saving: bool) {
        self.is_about_to_begin = !is_saving && self.begun_s.is_none();
        self.scheduled |= is_saving;
        // Of the last time.
        self.folder_failure = None;
    }

    /// Whether the manifest leads to all data, and to what is recorded.
    pub fn has_base(&self) -> bool {
        self.has_base
    }

    /// The manifest leads to all data.
    pub fn base_is_named(&mut self) {
        self.has_base = true;
    }

    /// `appendonly no`: no files begin, and nothing is rewritten for them.
    pub fn does_not_begin(&mut self) {
        (self.is_about_to_begin, self.scheduled) = (false, false);
    }

    /// A rewrite begins. Handlers say it before the runtime does, so that there are never two.
    pub fn begin_rewrite(&mut self, now_s: i64) {
        assert!(self.begun_s.is_none(), "one rewrite at a time");
        (self.begun_s, self.scheduled, self.is_about_to_begin) = (Some(now_s), false, false);
        self.repairs = std::mem::take(&mut self.has_doubts);
        self.count += 1;
    }

    /// It has ended; `outcome` is `None` when it was given up.
    pub fn end_rewrite(&mut self, outcome: Option<bool>, now_s: i64) {
        let Some(begun_s) = self.begun_s.take() else { return };
        self.last_duration_s = Some(now_s - begun_s);
        self.has_doubts |= std::mem::take(&mut self.repairs) && outcome != Some(true);
        match outcome {
            Some(true) => (self.has_failed, self.failures_in_a_row) = (false, 0),
            Some(false) => {
                self.has_failed = true;
                self.failures_in_a_row += 1;
                let delay_s = RETRY_DELAY_S << self.failures_in_a_row.min(RETRY_DOUBLINGS);
                (self.failed_s, self.retry_s) = (now_s, now_s + delay_s);
                self.repair_s = now_s + (REPAIR_DELAY_S << self.failures_in_a_row.min(RETRY_DOUBLINGS));
            }
            None => {}
        }
    }

    /// To begin as soon as it can, and without waiting for anything but that.
    pub fn schedule(&mut self) {
        self.scheduled = true;
    }

    /// Like `schedule`, for BGREWRITEAOF. Earlier failures no longer delay later rewrites.
    pub fn schedule_by_command(&mut self) {
        (self.scheduled, self.failures_in_a_row) = (true, 0);
    }

    /// A file may lack bytes: it is rewritten at once, and again until that succeeds.
    pub fn doubt(&mut self) {
        (self.has_doubts, self.repair_s) = (true, 0);
    }

    /// Whether a rewrite begins as soon as nothing is in its way.
    pub fn is_scheduled(&self) -> bool {
        self.scheduled
    }

    /// Whether a rewrite is to begin now; `is_busy` while other work on files excludes it. Growth does not count while
    /// the node `is_importing` slots: their writes cannot wait for a snapshot, and would copy a large value that is half there.
    pub fn is_rewrite_due(&mut self, config: &Config, now_s: i64, is_busy: bool, is_importing: bool) -> bool {
        if self.begun_s.is_some() || is_busy {
            return false;
        }
        if self.scheduled || !config.appendonly {
            return self.scheduled;
        }
        if self.has_doubts && !(self.failed_s..self.repair_s).contains(&now_s) {
            return true;
        }
        // A flush may be a mistake, and a rewrite would erase the way back. So its records are no growth.
        let size_bytes = self.size_bytes().saturating_sub(self.sizes.iter().map(|size| size.flush_bytes).sum());
        let base_bytes = self.sizes.iter().map(|size| size.base_bytes).sum::<u64>().max(1);
        let percentage = u64::from(config.auto_aof_rewrite_percentage);
        if percentage == 0
            || is_importing
            || size_bytes <= config.auto_aof_rewrite_min_size
            || (self.failed_s..self.retry_s).contains(&now_s)
        {
            return false;
        }
        let growth = (u128::from(size_bytes) * 100 / u128::from(base_bytes)).saturating_sub(100);
        let is_due = growth >= u128::from(percentage);
        if is_due {
            tracing::info!("Starting automatic rewriting of AOF on {growth}% growth");
        }
        is_due
    }

    /// The size of all files, as far as the cores have told it.
    pub fn size_bytes(&self) -> u64 {
        self.sizes.iter().map(|size| size.size_bytes).sum()
    }

    /// A core tells how large its file is.
    pub fn core_size(&mut self, core: CoreId, size: FileSize) {
        self.sizes.resize(self.sizes.len().max(core.index() + 1), FileSize::default());
        self.sizes[core.index()] = size;
    }

    /// The folder cannot be worked on, or can be again.
    pub fn folder_reports(&mut self, failure: Option<String>) {
        self.folder_failure = failure;
    }

    /// There are no append-only files any more.
    pub fn forget_files(&mut self) {
        self.sizes.clear();
        self.failing.clear();
        self.behind = CoresBehind::default();
        (self.folder_failure, self.scheduled, self.has_base) = (None, false, false);
        (self.has_doubts, self.repairs) = (false, false);
    }

    /// A core's file cannot be written, or can be again.
    pub fn core_reports(&mut self, core: CoreId, failure: Option<String>) {
        self.failing.retain(|(other, _)| *other != core);
        self.failing.extend(failure.map(|reason| (core, reason)));
    }

    /// A core's buffer has reached its limit, or is below it again.
    pub fn note_full_buffer(&mut self, core: CoreId, is_full: bool) {
        if is_full { self.behind.full.insert(core) } else { self.behind.full.remove(core) }
    }

    /// A core's disk has made no progress for too long, or makes progress again.
    pub fn note_hung_disk(&mut self, core: CoreId, is_hung: bool) {
        if is_hung { self.behind.hung.insert(core) } else { self.behind.hung.remove(core) }
    }

    /// Whether writes are refused because the disk makes no progress.
    pub fn is_disk_hung(&self) -> bool {
        !self.behind.hung.is_empty()
    }

    /// Whether the disk is so far behind that a replica must stop receiving.
    #[inline]
    pub fn has_full_buffer(&self) -> bool {
        !self.behind.full.is_empty()
    }

    /// Whether the files are being rewritten.
    pub fn is_rewriting(&self) -> bool {
        self.begun_s.is_some() || self.is_about_to_begin
    }

    /// Why commands that write are refused, if they are.
    pub fn failure(&self) -> Option<&str> {
        self.failing.first().map(|(_, reason)| reason.as_str()).or(self.folder_failure.as_deref())
    }
}
