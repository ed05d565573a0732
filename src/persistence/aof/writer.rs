//! The writer of one core's append-only files: takes what the journal has recorded, writes it, and knows up to which position it
//! is safe.
//!
//! The write log calls it at the end of a loop iteration and when the disk has completed something; it never waits. Bytes are kept in the
//! `backlog` until an fsync has covered them: the kernel may drop what an fsync that failed should have written, so all of it is
//! written again before the next. With `appendfsync no`, and beyond the `budget`, written bytes are not kept. A failed fsync
//! then leaves *doubts*: nothing more counts as durable until a rewrite has replaced the file.
//!
//! One write is under way at a time, and the next one takes all that has been recorded meanwhile. With `always`, each write
//! syncs its own bytes, so such a group costs one round trip to the kernel.
//!
//! Files change while bytes go on coming: a switch ends one file, and what follows waits in memory until core 0 has handed out
//! the next. Where the next is not needed after all, [`Writer::go_back`] puts what follows into this one.
//!
//! A writer that was given an end ([`Writer::begin_end`], [`Writer::close`]) tries a few times more to bring all to the disk. Then it
//! gives up, so that the node ends on a full disk, too.
//!
//! Two numbers matter to others, both positions of the journal: up to where everything is in the kernel, and up to where it is
//! *durable*, that is covered by an fsync that succeeded.

use std::io;

use bytes::Bytes;

pub use super::backlog::Unwritten;

use super::backlog::{Backlog, Piece, Reach, Slices};
use super::books::AppendFigures;
use super::boundaries::Boundaries;
use super::budget::Budget;
use super::orders::{AppendFile, Boundary, FileReport, Succession};
use super::sync_lag::SyncLag;
use super::timestamps::Timestamps;
use crate::base::allowances::Allowances;
use crate::base::clock::Clock;
use crate::base::folder::reason;
use crate::config::{AppendFsync, Config};

/// After a failure the next attempt comes so much later.
const RETRY_AFTER_MS: u64 = 1000;
/// An end gives up after so many failures, and makes such a pause after each.
const LAST_TRIES: u32 = 5;
const LAST_RETRY_AFTER_MS: u64 = 100;
/// A failure that goes on is logged this often.
const COMPLAIN_EVERY_MS: u64 = 30_000;

/// A write or an fsync under way.
#[derive(Clone, Copy, Debug)]
struct UnderWay {
    reach: Reach,
    began_ms: u64,
}

/// What the writer last failed at.
struct Failure {
    reason: String,
    /// An fsync failed, not a write.
    of_sync: bool,
    /// A write has worked since.
    writes_again: bool,
    retry_ms: u64,
    complain_ms: u64,
}

/// A file may lack bytes in its middle.
#[derive(Clone, Copy)]
struct Doubt {
    /// The number of the last such file.
    sequence: u64,
    /// The journal is durable up to here in any case.
    durable_position: u64,
}

/// What has happened that others want to know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct News {
    /// Events for the latency monitor: name and duration.
    pub latency: Option<(&'static str, u64)>,
    /// It fails now and did not before, or the other way round.
    pub failure_changed: bool,
    /// An fsync failed for bytes that were not kept: the file may have lost them.
    pub has_doubts: bool,
}

/// What the disk is to do. One write and one fsync may be under way at a time.
pub enum Operation<'a, F> {
    /// Write `slices` at `offset` of the file. They stay where they are until the writer hears that the write has ended.
    /// With `then_sync` the write syncs its bytes too. The end of that sync must be reported after that of the write, even if it
    /// was cancelled.
    Write { file: &'a AppendFile<F>, slices: Slices<'a>, offset: u64, then_sync: bool },
    /// Bring the file's data to the disk. The file stays open until the writer hears that this has ended.
    Sync { file: &'a F },
}

/// What a core has recorded and the writer has not taken yet: its journal.
pub trait Source {
    fn is_empty(&self) -> bool;

    /// How many bytes it has ever recorded.
    fn position(&self) -> u64;

    /// Advances the position without a record. The writer needs a position for bytes of its own.
    fn skip_position(&mut self);

    /// Takes its bytes. There are some if the position has advanced, except by `skip_position`.
    fn take_slices(&mut self) -> impl Iterator<Item = Bytes>;
}

/// What the node's state adds to the settings.
#[derive(Clone, Copy, Debug)]
pub struct Conditions {
    /// There are no fsyncs now, whatever `appendfsync` says (`no-appendfsync-on-rewrite`).
    pub spares_disk: bool,
    /// The node may be a member of an in-sync set.
    pub is_member: bool,
    pub budget: Budget,
}

/// What the writer is there for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Duty {
    /// The core records nothing.
    None,
    Records,
    /// The node ends: everything is to become durable now, whatever `appendfsync` says.
    Ends,
    /// As `Ends`, and nothing more is recorded.
    Closes,
}

/// One core's files and what is on its way there.
pub struct Writer<F> {
    duty: Duty,
    backlog: Backlog<F>,
    writing: Option<UnderWay>,
    syncing: Option<UnderWay>,
    /// What was written must be written again, once the write under way has ended.
    rewinds: bool,
    /// Up to here an fsync is due, whatever `appendfsync` says.
    wanted_position: u64,
    /// Since when an fsync is owed, in monotonic milliseconds: for as long as the oldest byte waits that is not durable.
    oldest_ms: Option<u64>,
    failure: Option<Failure>,
    /// How many more failures the end bears.
    tries_left: u32,
    lag: SyncLag,
    budget: Budget,
    boundaries: Boundaries,
    doubt: Option<Doubt>,
    timestamps: Timestamps,
    tick_ms: u64,
    /// `appendfsync` as it is set, and as it is in effect.
    setting: AppendFsync,
    policy: AppendFsync,
    is_member: bool,
    now_ms: u64,
    before_bytes: u64,
    base_bytes: u64,
    /// See `FileSize::flush_bytes`. The second is the part from before the last switch, which the next base replaces.
    flush_bytes: u64,
    earlier_flush_bytes: u64,
    syncs_delayed: u64,
}

impl<F> Default for Writer<F> {
    /// Nothing is taken from the journal.
    fn default() -> Writer<F> {
        Writer {
            duty: Duty::None,
            backlog: Backlog::new(0),
            writing: None,
            syncing: None,
            rewinds: false,
            wanted_position: 0,
            oldest_ms: None,
            failure: None,
            tries_left: 0,
            lag: SyncLag::default(),
            budget: Budget::new(&Allowances::UNLIMITED, 1),
            boundaries: Boundaries::default(),
            doubt: None,
            timestamps: Timestamps::default(),
            tick_ms: 0,
            setting: AppendFsync::No,
            policy: AppendFsync::No,
            is_member: false,
            now_ms: 0,
            before_bytes: 0,
            base_bytes: 0,
            flush_bytes: 0,
            earlier_flush_bytes: 0,
            syncs_delayed: 0,
        }
    }
}

impl<F> Writer<F> {
    /// The core records from this position of the journal on; the file comes later. Nothing is left of what was before.
    ///
    /// # Panics
    /// When it records already.
    pub fn begin(&mut self, position: u64) {
        assert!(self.duty == Duty::None, "a core that records does not begin to");
        let syncs_delayed = self.syncs_delayed;
        let backlog = self.backlog.successor(position);
        *self = Writer { duty: Duty::Records, backlog, syncs_delayed, ..Writer::default() };
    }

    /// Begins with this file; the journal's bytes from `position` on belong there.
    pub fn open(&mut self, file: AppendFile<F>, position: u64) {
        self.begin(position);
        self.before_bytes = file.before_bytes;
        self.base_bytes = file.before_bytes + file.length_bytes;
        self.take_file(file, Succession::Follows);
    }

    /// The next of the files that bytes wait for.
    pub fn take_file(&mut self, file: AppendFile<F>, succession: Succession) {
        match self.duty {
            Duty::Closes => self.backlog.ended_files.push(file.file),
            _ => self.backlog.take_file(file, succession),
        }
    }

    /// The files of other cores that this core's file builds on are durable, so it may be synced.
    pub fn on_givers_durable(&mut self) {
        self.backlog.stop_awaiting_givers();
    }

    /// Returns the next report about a boundary that is due.
    pub fn next_report(&mut self) -> Option<FileReport> {
        self.boundaries.next_report(&self.backlog)
    }

    /// Takes a file that is done with.
    pub fn next_ended_file(&mut self) -> Option<F> {
        self.backlog.ended_files.pop()
    }

    /// The next of the files that bytes wait for is not to be: they go on in the one before it.
    pub fn go_back(&mut self) {
        if self.duty != Duty::Closes {
            let size_bytes = self.before_bytes + self.backlog.end_offset();
            self.backlog.join_waiting();
            self.before_bytes = size_bytes.saturating_sub(self.backlog.end_offset());
        }
    }

    /// Somebody waits for what stands before this position of the journal to be durable.
    pub fn sync_until(&mut self, position: u64) {
        self.wanted_position = position;
    }

    /// Adds `last`, which ends at `position`, and a boundary behind it. Everything before the boundary is synced at once.
    /// After a switch, what follows belongs to the next file.
    pub fn add_boundary(
        &mut self,
        boundary: Boundary,
        last: Vec<Bytes>,
        position: u64,
        clock: &Clock,
        config: &Config,
    ) {
        if self.duty == Duty::Closes {
            return; // nothing that follows is recorded
        }
        if !last.is_empty() {
            self.gather(last, position, clock, config);
        }
        self.boundaries.add(boundary, self.backlog.end());
        self.sync_until(position);
        if let Boundary::Switch(_) = boundary {
            self.timestamps.begin_file();
            self.earlier_flush_bytes = self.flush_bytes;
            self.before_bytes += self.backlog.end_offset();
            self.backlog.begin_part();
        }
    }

    /// The files with numbers below `first` are gone: there is a base of so many bytes in their place (counted by core 0).
    pub fn rebased(&mut self, base_bytes: u64, first: u64) {
        self.backlog.rebase(first);
        self.doubt.take_if(|doubt| doubt.sequence < first);
        self.before_bytes = base_bytes;
        self.base_bytes = base_bytes + self.backlog.end_offset();
        self.flush_bytes -= std::mem::take(&mut self.earlier_flush_bytes);
    }

    /// A flush has recorded so many bytes with the names of its keys.
    pub fn add_flush_bytes(&mut self, bytes: u64) {
        self.flush_bytes += bytes;
    }

    /// See `FileSize::flush_bytes`.
    pub fn flush_bytes(&self) -> u64 {
        self.flush_bytes
    }

    /// Nothing more is recorded: what has a file is brought to the disk.
    pub fn close(&mut self) {
        self.end_for(Duty::Closes);
        self.backlog.drop_waiting();
        self.boundaries = Boundaries::default();
    }

    /// The last tries begin now, whatever has failed before.
    fn end_for(&mut self, duty: Duty) {
        (self.duty, self.tries_left) = (duty, LAST_TRIES);
        if let Some(failure) = &mut self.failure {
            failure.retry_ms = self.now_ms;
        }
    }

    /// Whether all that could be done is done for a core that records nothing more. It is new then. A rest is dropped when the
    /// disk fails: nobody waits for it any more.
    pub fn has_closed(&mut self) -> bool {
        let has_closed = self.duty == Duty::Closes && !self.has_more_to_do();
        if has_closed {
            if let Some(reason) = self.failure() {
                tracing::warn!("The last writes to the AOF file may be missing: {reason}");
            }
            let syncs_delayed = self.syncs_delayed;
            *self = Writer { syncs_delayed, backlog: self.backlog.successor(0), ..Writer::default() };
        }
        has_closed
    }

    /// Replies to writes up to this position may leave, unless the writer [withholds](Writer::withholds_replies) them.
    pub fn safe_position(&self) -> u64 {
        match (self.setting, self.policy) {
            (_, AppendFsync::Always) => self.durable_position(),
            // `no-appendfsync-on-rewrite` has stopped the fsyncs.
            (AppendFsync::Always, _) => self.backlog.written_position(),
            // As in Redis, a write that the disk refuses is acknowledged. It is tried again, and further writes are refused.
            _ if self.failure.is_some() => self.backlog.gathered_position(),
            // The fsyncs are more than `aof-max-unsynced-ms` behind.
            _ if self.lag.holds_writes() => self.backlog.durable_position(),
            _ => self.backlog.kernel_position(),
        }
    }

    /// Whether no further reply may leave. A start takes the files of a member of an in-sync set for whole, so it must
    /// acknowledge nothing that a failing disk has refused.
    pub fn withholds_replies(&self) -> bool {
        self.is_member && self.failure.is_some()
    }

    /// Offers the unwritten bytes to the tail, if replies need nothing more than that. Returns true if no reply must wait
    /// for a write now.
    pub fn copy_unwritten(&mut self, copy: impl FnOnce(&Unwritten<'_, F>) -> bool) -> bool {
        if self.duty == Duty::Records && self.setting != AppendFsync::Always && self.failure.is_none() {
            self.backlog.copy_unwritten(copy);
            return self.safe_position() == self.backlog.gathered_position();
        }
        false
    }

    /// Whether an fsync has covered all that was recorded.
    pub fn is_all_durable(&self) -> bool {
        self.durable_position() == self.backlog.gathered_position()
    }

    /// `appendfsync` as it is in effect.
    pub fn policy(&self) -> AppendFsync {
        self.policy
    }

    /// Up to here an fsync has covered everything.
    pub fn durable_position(&self) -> u64 {
        self.doubt.map_or(self.backlog.durable_position(), |doubt| doubt.durable_position)
    }

    /// Whether the core records, or still writes what it has recorded.
    pub fn is_open(&self) -> bool {
        self.duty != Duty::None
    }

    /// Whether the core records, and no operation is under way or has failed.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.duty == Duty::Records && self.writing.is_none() && self.syncing.is_none() && self.failure.is_none()
    }

    /// Whether what is recorded now must wait for more than a write: for another file, or for a disk that is behind.
    pub fn is_delayed(&self) -> bool {
        self.is_open() && (self.lag.holds_writes() || self.backlog.awaits_file())
    }

    /// Whether the buffer has reached its limit, because the disk does not keep up.
    pub fn is_full(&self) -> bool {
        self.free_bytes() == 0
    }

    /// How many more bytes of records the budget allows.
    pub fn free_bytes(&self) -> u64 {
        self.budget.kept_bytes_max().saturating_sub(self.backlog.memory_bytes())
    }

    /// When the oldest operation began that writes must wait for or that is overdue, in monotonic milliseconds.
    pub fn blocked_since_ms(&self) -> Option<u64> {
        let sync = self.syncing.filter(|_| self.lag.is_overdue() || self.policy == AppendFsync::Always);
        self.writing.into_iter().chain(sync).map(|operation| operation.began_ms).min()
    }

    /// The system's reason why nothing can be written.
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_ref().map(|failure| failure.reason.as_str())
    }

    pub fn figures(&self) -> AppendFigures {
        AppendFigures {
            is_open: self.is_open(),
            size_bytes: self.before_bytes + self.backlog.end_offset(),
            base_bytes: self.base_bytes,
            buffer_bytes: self.backlog.unwritten_bytes(),
            memory_bytes: self.backlog.memory_bytes(),
            journal_bytes: self.backlog.kept_bytes(),
            syncs_pending: u64::from(self.syncing.is_some()),
            syncs_delayed: self.syncs_delayed,
            is_failing: self.failure.is_some(),
            is_stalled: self.lag.holds_writes() && self.duty == Duty::Records,
            unsynced_ms: self.unsynced_ms(),
            ..AppendFigures::default()
        }
    }

    /// Takes what the journal has recorded.
    pub fn turn_ends(&mut self, journal: &mut impl Source, clock: &Clock, config: &Config, node: Conditions) -> News {
        self.now_ms = clock.monotonic_us() / 1000;
        self.setting = config.appendfsync;
        self.policy = if node.spares_disk { AppendFsync::No } else { config.appendfsync };
        self.budget = node.budget;
        self.is_member = node.is_member;
        self.lag.limit_ms = config.aof_max_unsynced_ms;
        self.tick_ms = 1000 / u64::from(config.hz.clamp(1, 500));
        let must_annotate = self.duty == Duty::Records && self.timestamps.must_begin(config.aof_timestamp_enabled);
        if must_annotate && journal.position() == self.backlog.gathered_position() {
            journal.skip_position();
        }
        let position = journal.position();
        if matches!(self.duty, Duty::Records | Duty::Ends)
            && position > self.backlog.gathered_position()
            && (must_annotate || !journal.is_empty())
        {
            self.gather(journal.take_slices(), position, clock, config);
        }
        self.note_debt();
        self.advance(News::default())
    }

    /// Adds records that end at `position` to the backlog, behind the annotations that are due.
    fn gather(&mut self, slices: impl IntoIterator<Item = Bytes>, position: u64, clock: &Clock, config: &Config) {
        let note = self.timestamps.take_due(config.aof_timestamp_enabled, clock.unix().seconds());
        self.backlog.gather((!note.is_empty()).then(|| Bytes::from(note)).into_iter().chain(slices), position);
    }

    /// An fsync is owed for all that is not durable, also for what came while none was promised.
    fn note_debt(&mut self) {
        let is_owed =
            self.policy != AppendFsync::No && self.backlog.durable_position() < self.backlog.gathered_position();
        self.oldest_ms = is_owed.then(|| self.oldest_ms.unwrap_or(self.now_ms));
    }

    /// Draws the conclusions from an event.
    fn advance(&mut self, mut news: News) -> News {
        self.settle(&mut news);
        if !self.rests() {
            self.update_lag();
        }
        news
    }

    /// Whether the next attempt after a failure is not due yet, or will never be.
    fn rests(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| self.now_ms < failure.retry_ms) || self.has_given_up()
    }

    /// Lets go of the bytes and the files that are done with.
    fn settle(&mut self, news: &mut News) {
        if self.is_ending() {
            self.backlog.stop_awaiting_givers();
        }
        if self.writing.is_none() && self.backlog.skip_needless() {
            // What failed is of no use any more.
            self.rewinds = false;
            self.recover(news);
        }
        if self.may_drop_written() {
            self.backlog.drop_written();
        }
        self.backlog.end_durable_files(self.writing.into_iter().chain(self.syncing).map(|used| used.reach).min());
    }

    /// Whether the written bytes are not worth keeping for the case that their fsync fails.
    fn may_drop_written(&self) -> bool {
        if self.policy == AppendFsync::Always || self.failure.is_some() || self.is_ending() {
            return false;
        }
        let awaits_sync = self.syncing.is_some() || self.backlog.durable_position() < self.wanted_position;
        let listed_bytes = self.backlog.memory_bytes() - self.backlog.kept_bytes();
        self.policy == AppendFsync::No && !awaits_sync
            || self.backlog.unsynced_bytes() + listed_bytes > self.budget.unsynced_bytes_max()
    }

    fn is_ending(&self) -> bool {
        matches!(self.duty, Duty::Ends | Duty::Closes)
    }

    /// Whether the end has failed too often: what is not on the disk is lost.
    fn has_given_up(&self) -> bool {
        self.is_ending() && self.tries_left == 0
    }

    /// Begins one operation, if any is due. The caller must ask until there is none. `can_link`: the disk can do a write and
    /// an fsync as one operation. `may_write` is asked before a write, with the bytes that wait.
    pub fn next_operation(&mut self, can_link: bool, may_write: impl FnOnce(u64) -> bool) -> Option<Operation<'_, F>> {
        let commits_groups = self.policy == AppendFsync::Always || self.is_ending();
        let is_in_group = commits_groups && (self.writing.is_some() || self.syncing.is_some());
        if is_in_group || self.rests() || self.backlog.has_needless() {
            return None;
        }
        if self.syncing.is_none() && self.is_sync_due() && self.backlog.next_sync().is_some() {
            return self.begin_sync();
        }
        let is_urgent = self.is_ending() || self.backlog.written_position() < self.wanted_position;
        let writes = self.writing.is_none()
            && self.backlog.has_to_write()
            && (is_urgent || may_write(self.backlog.unwritten_bytes()));
        if writes { self.begin_write(commits_groups && can_link && self.failure.is_none()) } else { None }
    }

    /// Up to here the journal is written.
    pub fn written_position(&self) -> u64 {
        self.backlog.written_position()
    }

    fn is_sync_due(&self) -> bool {
        let backlog = &self.backlog;
        if backlog.written_position() == backlog.durable_position() || self.rewinds {
            return false;
        }
        let sync_has_failed = self.failure.as_ref().is_some_and(|failure| failure.of_sync);
        // What an fsync that failed should have covered is written again first.
        if sync_has_failed && backlog.has_to_write() {
            return false;
        }
        // An fsync that somebody has asked for follows the write of what it must cover.
        let is_wanted = backlog.durable_position() < self.wanted_position
            && (backlog.written_position() >= self.wanted_position
                || !backlog.has_to_write()
                || self.failure.is_some());
        if sync_has_failed || self.is_ending() || is_wanted {
            return true;
        }
        match self.policy {
            AppendFsync::Always => true,
            AppendFsync::No => false,
            AppendFsync::EverySecond => {
                self.oldest_ms.is_some_and(|oldest| self.now_ms + self.tick_ms >= oldest + self.lag.interval_ms())
            }
        }
    }

    fn begin_write(&mut self, links_sync: bool) -> Option<Operation<'_, F>> {
        let Piece { file, slices, offset, reach, may_sync } = self.backlog.next_piece()?;
        let then_sync = links_sync && may_sync;
        self.writing = Some(UnderWay { reach, began_ms: self.now_ms });
        if then_sync {
            self.syncing = self.writing;
        }
        Some(Operation::Write { file, slices, offset, then_sync })
    }

    /// One fsync covers the written bytes of the first file that is not durable.
    fn begin_sync(&mut self) -> Option<Operation<'_, F>> {
        let (file, reach) = self.backlog.next_sync()?;
        self.syncing = Some(UnderWay { reach, began_ms: self.now_ms });
        Some(Operation::Sync { file })
    }

    /// The write under way has ended: bytes, or a negated error number.
    pub fn wrote(&mut self, result: i32, now_ms: u64) -> News {
        self.now_ms = now_ms;
        let mut news = News::default();
        self.write_ended(result, &mut news);
        self.advance(news)
    }

    /// The fsync under way has ended: 0, or a negated error number.
    pub fn synced(&mut self, result: i32, now_ms: u64) -> News {
        self.now_ms = now_ms;
        let mut news = News::default();
        self.sync_ended(result, &mut news);
        self.advance(news)
    }

    fn write_ended(&mut self, result: i32, news: &mut News) {
        let Some(under_way) = self.writing.take() else { unreachable!("one write is under way at a time") };
        let duration_ns = (self.now_ms - under_way.began_ms) * 1_000_000;
        news.latency = Some((self.write_event(), duration_ns));
        if self.backlog.is_needless(under_way.reach) {
            return;
        }
        if std::mem::take(&mut self.rewinds) {
            return self.rewind(news);
        }
        match result {
            1.. => {
                if self.backlog.wrote(result as usize, under_way.reach) {
                    self.wrote_all_of_it(news);
                }
            }
            _ if matches!(-result, libc::EINTR | libc::EAGAIN | libc::ECANCELED) => {}
            0 => self.fail(libc::EIO, false, news),
            _ => self.fail(-result, false, news),
        }
    }

    fn write_event(&self) -> &'static str {
        // A linked fsync has not begun yet.
        let is_beside_sync = self.syncing.is_some_and(|sync| self.backlog.has_written(sync.reach));
        if is_beside_sync { "aof-write-pending-fsync" } else { "aof-write-alone" }
    }

    fn wrote_all_of_it(&mut self, news: &mut News) {
        if let Some(failure) = &mut self.failure {
            failure.writes_again = true;
        }
        if self.failure.as_ref().is_some_and(|failure| failure.of_sync) {
            return;
        }
        if self.policy != AppendFsync::Always {
            self.recover(news);
        }
    }

    fn sync_ended(&mut self, result: i32, news: &mut News) {
        let Some(under_way) = self.syncing.take() else { unreachable!("one fsync is under way at a time") };
        if self.policy == AppendFsync::Always {
            news.latency = Some(("aof-fsync-always", (self.now_ms - under_way.began_ms) * 1_000_000));
        }
        // The kernel cancels an fsync for which it has no thread, or whose linked write was short. It is due again.
        if self.backlog.is_needless(under_way.reach) || result == -libc::ECANCELED {
            return;
        }
        if result < 0 {
            match self.writing {
                Some(_) => self.rewinds = true,
                None => self.rewind(news),
            }
            return self.fail(-result, true, news);
        }
        if !self.backlog.has_written(under_way.reach) {
            return;
        }
        self.backlog.synced(under_way.reach);
        // What has come since is no older than the beginning of this fsync.
        let is_all = self.backlog.durable_position() == self.backlog.gathered_position();
        self.oldest_ms = (!is_all).then_some(under_way.began_ms);
        if self.failure.as_ref().is_some_and(|failure| failure.of_sync || failure.writes_again) {
            self.recover(news);
        }
    }

    /// All that is not durable is written again. What was not kept cannot be: the next fsync may say that all is well, and the file lack it.
    fn rewind(&mut self, news: &mut News) {
        if let Some(sequence) = self.backlog.rewind().filter(|_| !self.backlog.has_needless()) {
            self.doubt = Some(Doubt { sequence, durable_position: self.durable_position() });
            news.has_doubts = true;
        }
    }

    /// Notes a failure: the next attempt comes later.
    fn fail(&mut self, number: i32, of_sync: bool, news: &mut News) {
        let reason = reason(&io::Error::from_raw_os_error(number));
        let known = self.failure.take();
        news.failure_changed |= known.as_ref().is_none_or(|known| known.reason != reason);
        let mut complain_ms = known.map_or(0, |known| if known.reason == reason { known.complain_ms } else { 0 });
        if self.now_ms >= complain_ms {
            complain_ms = self.now_ms + COMPLAIN_EVERY_MS;
            match of_sync {
                true => tracing::warn!("Fail to fsync the AOF file: {reason}"),
                false => tracing::warn!("Error writing to the AOF file: {reason}"),
            }
        }
        let pause_ms = if self.is_ending() { LAST_RETRY_AFTER_MS } else { RETRY_AFTER_MS };
        self.tries_left = self.tries_left.saturating_sub(1);
        self.failure =
            Some(Failure { reason, of_sync, retry_ms: self.now_ms + pause_ms, complain_ms, writes_again: false });
    }

    fn recover(&mut self, news: &mut News) {
        if self.failure.take().is_some() {
            tracing::warn!("AOF write error looks solved. The server can write again.");
            news.failure_changed = true;
        }
    }

    /// The age of the oldest byte for which an fsync is owed, or 0.
    fn unsynced_ms(&self) -> u64 {
        self.oldest_ms.map_or(0, |oldest_ms| self.now_ms.saturating_sub(oldest_ms))
    }

    /// Notices fsyncs that do not keep up with `everysec`.
    fn update_lag(&mut self) {
        let was_overdue = self.lag.is_overdue();
        self.lag.age_ms = if self.policy == AppendFsync::EverySecond { self.unsynced_ms() } else { 0 };
        if self.lag.is_overdue() && !was_overdue && self.failure.is_none() {
            self.syncs_delayed += 1;
            tracing::warn!(
                "Asynchronous AOF fsync is taking too long (disk is busy?). Writing the AOF buffer without waiting for \
                 fsync to complete, this may slow down Redis."
            );
        }
    }

    /// The node ends: everything is to become durable now, whatever `appendfsync` says.
    pub fn begin_end(&mut self) {
        if self.duty == Duty::Records {
            self.end_for(Duty::Ends);
        }
    }

    /// Whether the end waits for something under way, or has something left to try.
    pub fn has_more_to_do(&self) -> bool {
        self.writing.is_some() || self.syncing.is_some() || self.backlog.has_to_sync() && !self.has_given_up()
    }
}
