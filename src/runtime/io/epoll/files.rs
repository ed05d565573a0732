//! Writes and fsyncs for the epoll backend. epoll cannot wait for files, so helper threads make these calls.
//!
//! A core has one thread for writes and one for fsyncs, so that a slow fsync does not delay writes. Each starts with its
//! first job. A job allocates nothing, because memory is counted per thread.

use std::io;
use std::os::fd::RawFd;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use super::result_of;
use crate::runtime::io::backend::{Completion, Operation};
use crate::runtime::io::wake::Waker;
use crate::runtime::process::threads;

/// The threads only make system calls.
const STACK_BYTES: usize = 128 * 1024;

enum Job {
    Write { file: RawFd, bytes: *const [u8], offset: u64 },
    Sync { file: RawFd },
}

// SAFETY: the bytes of a write stay in place, and unchanged, until the core has the result.
unsafe impl Send for Job {}

impl Job {
    fn run(self) -> Completion {
        // SAFETY: the caller of `FileThreads::write` keeps the bytes in place. The other arguments are numbers.
        let (operation, returned) = unsafe {
            match self {
                Job::Write { file, bytes, offset } => {
                    (Operation::DiskWrite, libc::pwrite(file, bytes.cast(), bytes.len(), offset.cast_signed()))
                }
                Job::Sync { file } => (Operation::DiskSync, libc::fdatasync(file) as isize),
            }
        };
        Completion { operation, result: result_of(returned), buffer: None, more: false }
    }
}

/// A thread that does one job at a time.
struct FileThread {
    jobs: SyncSender<Job>,
    results: Receiver<Completion>,
    thread: JoinHandle<()>,
}

impl FileThread {
    fn start(name: &str, waker: Waker) -> io::Result<FileThread> {
        let ((jobs, next_jobs), (report, results)) = (sync_channel::<Job>(1), sync_channel(1));
        let thread = threads::spawn_with_stack(name, STACK_BYTES, move || {
            for job in next_jobs {
                // Nobody takes the result if the backend is being dropped.
                _ = report.send(job.run());
                waker.wake();
            }
        })?;
        Ok(FileThread { jobs, results, thread })
    }
}

/// The helper threads of one core.
pub(super) struct FileThreads {
    waker: Waker,
    writer: Option<FileThread>,
    syncer: Option<FileThread>,
    /// Jobs whose results have not been reaped.
    running_count: usize,
}

impl FileThreads {
    /// `waker` wakes the core when a job has ended.
    pub fn new(waker: Waker) -> FileThreads {
        FileThreads { waker, writer: None, syncer: None, running_count: 0 }
    }

    /// Starts a write.
    ///
    /// # Errors
    /// No thread can be started.
    ///
    /// # Safety
    /// The bytes must stay where they are until `reap` has returned the result.
    pub unsafe fn write(&mut self, file: RawFd, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.start(Job::Write { file, bytes, offset })
    }

    /// Starts an fsync.
    ///
    /// # Errors
    /// No thread can be started.
    pub fn sync(&mut self, file: RawFd) -> io::Result<()> {
        self.start(Job::Sync { file })
    }

    fn start(&mut self, job: Job) -> io::Result<()> {
        let (place, name) = match job {
            Job::Write { .. } => (&mut self.writer, "aof-write"),
            Job::Sync { .. } => (&mut self.syncer, "aof-fsync"),
        };
        let thread = match place {
            Some(thread) => thread,
            None => place.insert(FileThread::start(name, self.waker.clone())?),
        };
        thread.jobs.send(job).map_err(|_| io::Error::other("the thread has ended"))?;
        self.running_count += 1;
        Ok(())
    }

    /// Appends the results of the jobs that have ended to `into`.
    #[inline]
    pub fn reap(&mut self, into: &mut Vec<Completion>) {
        if self.running_count == 0 {
            return;
        }
        for completion in self.writer.iter().chain(&self.syncer).filter_map(|thread| thread.results.try_recv().ok()) {
            into.push(completion);
            self.running_count -= 1;
        }
    }
}

impl Drop for FileThreads {
    /// Waits for the jobs that are running, because their bytes and files may be dropped next.
    fn drop(&mut self) {
        for FileThread { jobs, results, thread } in self.writer.take().into_iter().chain(self.syncer.take()) {
            drop((jobs, results));
            _ = thread.join();
        }
    }
}
