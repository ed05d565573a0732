//! The *tail*: a small mapped file with a copy of the last bytes of a core's append-only file.
//!
//! A write through the backend needs a kernel thread, which takes longer than a request. A copy in a mapped file is in the
//! kernel at once and survives a kill, so the replies may leave. The backend still writes every byte, in larger batches.
//!
//! The tail is only a short cut. Whenever it takes nothing, the replies wait for the write. `segments` has its format, `file`
//! creates it, and `recovery` completes the append-only files from it after a crash. Redis and Valkey cannot do that, so a tail is
//! created only when the manifest on the disk has the line that stops them (`format::manifest`).
//!
//! A page fault in a mapped file can wait for the disk, and would stop the core with its reads. The first store to a page
//! faults, and so does the first one after the kernel has written the page back. So another thread takes these faults ahead of
//! the core: it *touches* the pages, again and again while the tail is in use. The kernel gives no notice of a write-back, so
//! the core still takes a few faults. That is why it makes no store unless the disk is fast (`pace`).
//!
//! A touched page goes to the disk even if it gets no copy. So a touch covers only the *room* that the last writes suggest,
//! and the core uses no other page.

mod file;
mod pace;
pub mod recovery;
mod segments;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::sync::mpsc::{Receiver, sync_channel};

use self::file::{SEGMENT_BYTES, TailFile};
use self::pace::DiskPace;
use crate::base::folder::reason;
use crate::persistence::aof::books::TailStatus;
use crate::persistence::aof::format::FileEnd;
use crate::persistence::aof::writer::Unwritten;
use crate::runtime::features::disk::Job;

/// The core uses the pages for so long after it has asked for a touch. For each touch, replies wait for about three writes.
const TOUCH_LASTS_US: u64 = 500_000;
/// A touch makes room in each segment for so many times the bytes that were written since the last one, and for a minimum.
const ROOM_FACTOR: usize = 2;
const ROOM_BYTES_MIN: usize = 16 << 10;
/// After a failure, the next tail is created so much later.
const RETRY_AFTER_US: u64 = 60_000_000;
/// If the manifest lacks its stop line, it is read again so much later.
const STOP_LINE_AFTER_US: u64 = 100_000;

enum State {
    /// With the reason, and the monotonic microsecond from which a tail may be created.
    Absent(TailStatus, u64),
    /// Another thread creates or changes the file, which has no unwritten bytes. With the status to show meanwhile.
    Away(TailStatus, Receiver<io::Result<Box<TailFile>>>),
    Mapped(Box<TailFile>),
}

impl Default for State {
    fn default() -> State {
        State::Absent(TailStatus::Idle, 0)
    }
}

/// One core's tail. Its file is created when writes first follow each other closely. All times are monotonic microseconds.
#[derive(Default)]
pub struct Tail {
    state: State,
    /// The number of the append-only file that it was created for.
    sequence: u64,
    /// Where the write under way begins.
    writing: Option<FileEnd>,
    disk: DiskPace,
    /// From then on, the pages must be touched again before a store.
    touched_until_us: u64,
    /// What was written to the append-only file since the last touch.
    written_bytes: usize,
    /// Calls that wait for the disk, for another thread.
    jobs: Vec<Job>,
    was_warned: bool,
}

impl Tail {
    /// Copies the bytes that the file lacks. Returns true if a start after a kill would find them all.
    pub fn copy(&mut self, unwritten: &Unwritten<'_, File>, now_us: u64) -> bool {
        match &mut self.state {
            _ if !self.disk.is_fast(now_us) => {}
            State::Mapped(file) if now_us < self.touched_until_us => {
                return file.copy(unwritten.file.sequence, &unwritten.offsets, |offset| unwritten.slices_from(offset));
            }
            State::Mapped(file) if !file.has_unwritten() => self.touch(now_us),
            State::Absent(_, retry_us) if now_us >= *retry_us => {
                let path = file::new_path(&unwritten.file.prefix, unwritten.file.sequence, now_us);
                let prefix = unwritten.file.prefix.clone();
                self.sequence = unwritten.file.sequence;
                self.touched_until_us = now_us + TOUCH_LASTS_US;
                self.send_away(TailStatus::Idle, move || {
                    file::check_stop_line(&prefix)?;
                    TailFile::create(path).map(Box::new)
                });
            }
            State::Absent(..) | State::Away(..) | State::Mapped(_) => {}
        }
        false
    }

    /// Notes that the backend begins a write at this place.
    pub fn on_write_begun(&mut self, begin: FileEnd) {
        self.writing = Some(begin);
        self.disk.on_write_begun();
    }

    /// Notes the end of that write. `result` is a number of bytes, or a negated error number.
    pub fn on_write_ended(&mut self, result: i32, now_us: u64) {
        let Some(mut end) = self.writing.take().filter(|_| result > 0) else { return self.disk.on_write_failed() };
        end.length_bytes += result as u64;
        self.written_bytes = self.written_bytes.saturating_add(result as usize);
        self.disk.on_written(now_us);
        match &mut self.state {
            // Each file gets a new tail, so that a rewrite also replaces one that somebody has deleted.
            State::Mapped(_) if end.sequence > self.sequence => self.remove(),
            State::Mapped(file) => {
                file.note_written(end);
                if file.is_outgrown(self.written_bytes) {
                    self.touched_until_us = 0;
                }
                let is_fast = self.disk.is_fast(now_us);
                if is_fast && now_us < self.touched_until_us {
                    file.store_owed();
                }
                match () {
                    // Another write follows.
                    () if file.has_unwritten() => {}
                    () if file.has_failed() => {
                        self.give_up(&io::Error::other("the kernel has refused a store to it (SIGBUS)"), now_us);
                    }
                    // This may be the last write. If the store stayed owed, a start would undo a cut of the file.
                    () if file.owes_store() && is_fast => self.touch(now_us),
                    () if file.owes_store() => self.lend(TailFile::store_owed),
                    () => {}
                }
            }
            State::Away(_, returned) => match returned.try_recv() {
                Ok(Ok(file)) => self.state = State::Mapped(file),
                Ok(Err(error)) if error.kind() == ErrorKind::WouldBlock => {
                    self.state = State::Absent(TailStatus::Idle, now_us + STOP_LINE_AFTER_US);
                }
                Ok(Err(error)) => self.give_up(&error, now_us),
                Err(_) => {}
            },
            State::Absent(..) => {}
        }
    }

    pub fn on_sync_begun(&mut self) {
        self.disk.on_sync_begun();
    }

    pub fn on_sync_ended(&mut self) {
        self.disk.on_sync_ended();
    }

    pub fn tick(&mut self, now_us: u64) {
        self.disk.tick(now_us);
    }

    /// Whether a later tick changes the status.
    pub fn needs_ticks(&self) -> bool {
        self.disk.was_slow()
    }

    /// See [`DiskPace::before_poll`].
    #[inline]
    pub fn before_poll(&mut self, now_us: impl Fn() -> u64) {
        self.disk.before_poll(now_us);
    }

    /// See [`DiskPace::needs_poll`].
    #[inline]
    pub fn needs_poll(&self) -> bool {
        self.disk.needs_poll()
    }

    /// Removes the file, unless it has bytes that are not written yet.
    pub fn remove_if_written(&mut self) {
        if !matches!(&self.state, State::Mapped(file) if file.has_unwritten()) {
            self.remove();
        }
    }

    /// Removes the file. No start may need its bytes.
    pub fn remove(&mut self) {
        match std::mem::take(&mut self.state) {
            State::Absent(..) => {}
            State::Away(_, returned) => self.jobs.push(Box::new(move || drop(returned))),
            State::Mapped(file) => self.jobs.push(Box::new(move || file.remove())),
        }
    }

    /// Takes a call that must be made, but not by a core that serves clients.
    #[inline]
    pub fn next_job(&mut self) -> Option<Job> {
        self.jobs.pop()
    }

    pub fn status(&self) -> TailStatus {
        let status = match self.state {
            State::Absent(status, _) | State::Away(status, _) => status,
            State::Mapped(_) => TailStatus::InUse,
        };
        if self.disk.was_slow() { status.max(TailStatus::SlowDisk) } else { status }
    }

    #[cold]
    fn touch(&mut self, now_us: u64) {
        self.touched_until_us = now_us + TOUCH_LASTS_US;
        let wanted_bytes = std::mem::take(&mut self.written_bytes).saturating_mul(ROOM_FACTOR);
        self.lend(move |file| file.touch(wanted_bytes.clamp(ROOM_BYTES_MIN, SEGMENT_BYTES)));
    }

    /// Lets another thread make stores that may wait for the disk.
    #[cold]
    fn lend(&mut self, store: impl FnOnce(&mut TailFile) + Send + 'static) {
        let State::Mapped(mut file) = std::mem::take(&mut self.state) else { unreachable!("only a file is lent") };
        self.send_away(TailStatus::InUse, move || {
            store(&mut file);
            Ok(file)
        });
    }

    /// Lets another thread run `prepare`. The core takes the file from it at the end of a later write.
    #[cold]
    fn send_away(&mut self, status: TailStatus, prepare: impl FnOnce() -> io::Result<Box<TailFile>> + Send + 'static) {
        let (sender, returned) = sync_channel(1);
        self.jobs.push(Box::new(move || _ = sender.send(prepare())));
        self.state = State::Away(status, returned);
    }

    #[cold]
    fn give_up(&mut self, error: &io::Error, now_us: u64) {
        let status = match error.kind() {
            ErrorKind::Unsupported => TailStatus::UnsupportedFileSystem,
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => TailStatus::LowDiskSpace,
            _ => TailStatus::Failed,
        };
        if !std::mem::replace(&mut self.was_warned, true) {
            tracing::warn!("Can't use an AOF tail: {}. Replies wait for each write instead.", reason(error));
        }
        self.remove();
        self.state = State::Absent(status, now_us + RETRY_AFTER_US);
    }
}
