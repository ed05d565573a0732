//! The *tail*: a small mapped file with a copy of the last bytes of a core's append-only file.
//!
//! A write through the backend needs a kernel thread, which takes longer than a request. A copy in a mapped file is in the
//! kernel at once and survives a kill, so the replies may leave. The backend still writes every byte, in larger batches.
//!
//! The tail is only a short cut. Whenever it takes nothing, the replies wait for the write. `segments` has its format, `file`
//! creates it, and `recovery` completes the append-only files from it after a crash.

mod file;
pub mod recovery;
mod segments;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::sync::mpsc::{Receiver, sync_channel};

use self::file::TailFile;
use crate::base::folder::reason;
use crate::persistence::aof::books::TailStatus;
use crate::persistence::aof::format::FileEnd;
use crate::persistence::aof::recorder::Unwritten;
use crate::runtime::features::disk::Job;

/// The tail is used only for so long after a write has ended. A page fault on a hung disk would stop the core, and the
/// node must notice that disk.
const DISK_ALIVE_US: u64 = 100_000;
/// After a failure, the next tail is created so much later.
const RETRY_AFTER_US: u64 = 60_000_000;

enum State {
    /// With the reason, and the monotonic microsecond from which a tail may be created.
    Absent(TailStatus, u64),
    Creating(Receiver<io::Result<Box<TailFile>>>),
    Mapped(Box<TailFile>),
}

impl Default for State {
    fn default() -> State {
        State::Absent(TailStatus::Idle, 0)
    }
}

/// One core's tail. Its file is created when writes first follow each other closely.
#[derive(Default)]
pub struct Tail {
    state: State,
    /// The number of the append-only file that it was created for.
    sequence: u64,
    /// Where the write under way begins.
    writing: Option<FileEnd>,
    /// Monotonic microseconds.
    alive_until_us: u64,
    /// Calls that wait for the disk, for another thread.
    jobs: Vec<Job>,
    was_warned: bool,
}

impl Tail {
    /// Copies the bytes that the file lacks. Returns true if a start after a kill would find them all.
    pub fn copy(&mut self, unwritten: &Unwritten<'_, File>, now_us: u64) -> bool {
        match &mut self.state {
            _ if now_us >= self.alive_until_us => {}
            State::Mapped(file) => return file.copy(unwritten),
            State::Absent(_, retry_us) if now_us >= *retry_us => {
                let path = file::new_path(&unwritten.file.prefix, unwritten.file.sequence, now_us);
                let (sender, created) = sync_channel(1);
                self.jobs.push(Box::new(move || _ = sender.send(TailFile::create(path).map(Box::new))));
                self.sequence = unwritten.file.sequence;
                self.state = State::Creating(created);
            }
            State::Absent(..) | State::Creating(_) => {}
        }
        false
    }

    /// Notes that the backend begins a write at this place.
    pub fn on_write_begun(&mut self, begin: FileEnd) {
        self.writing = Some(begin);
    }

    /// Notes the end of that write. `result` is a number of bytes, or a negated error number.
    pub fn on_write_ended(&mut self, result: i32, now_us: u64) {
        let Some(mut end) = self.writing.take().filter(|_| result > 0) else { return self.alive_until_us = 0 };
        end.length_bytes += result as u64;
        self.alive_until_us = now_us + DISK_ALIVE_US;
        match &mut self.state {
            // Each file gets a new tail, so that a rewrite also replaces one that somebody has deleted.
            State::Mapped(_) if end.sequence > self.sequence => self.remove(),
            State::Mapped(file) => {
                file.note_written(end);
                if file.has_failed() && !file.has_unwritten() {
                    self.give_up(&io::Error::other("the kernel has refused a store to it (SIGBUS)"), now_us);
                }
            }
            State::Creating(created) => match created.try_recv() {
                Ok(Ok(file)) => self.state = State::Mapped(file),
                Ok(Err(error)) => self.give_up(&error, now_us),
                Err(_) => {}
            },
            State::Absent(..) => {}
        }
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
            State::Creating(created) => self.jobs.push(Box::new(move || drop(created))),
            State::Mapped(file) => self.jobs.push(Box::new(move || file.remove())),
        }
    }

    /// Takes a call that must be made, but not by a core that serves clients.
    #[inline]
    pub fn next_job(&mut self) -> Option<Job> {
        self.jobs.pop()
    }

    pub fn status(&self) -> TailStatus {
        match self.state {
            State::Absent(status, _) => status,
            State::Creating(_) => TailStatus::Idle,
            State::Mapped(_) => TailStatus::InUse,
        }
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
