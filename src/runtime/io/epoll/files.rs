//! Writes and fsyncs for the epoll backend. epoll cannot wait for files, so helper threads make these calls.
//!
//! A core has one thread for writes and one for fsyncs, so that a slow fsync does not delay writes. Each starts with its
//! first job. A job allocates nothing, because memory is counted per thread.

use std::io;
use std::os::fd::RawFd;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use super::result_of;
use crate::runtime::io::backend::{Completion, FileWrite, Operation};
use crate::runtime::io::wake::Waker;
use crate::runtime::process::threads;

/// The threads only make system calls.
const STACK_BYTES: usize = 128 * 1024;

enum Job {
    Write(FileWrite),
    Sync { file: RawFd },
}

// SAFETY: the bytes of a write stay in place, and unchanged, until the core has the result.
unsafe impl Send for Job {}

impl Job {
    /// The fsync that follows this job.
    fn linked(&self) -> Option<Job> {
        let Job::Write(write) = self else { return None };
        write.then_sync.then_some(Job::Sync { file: write.file })
    }

    fn run(self) -> Completion {
        // SAFETY: the caller of `FileThreads::write` keeps the bytes in place. The other arguments are numbers.
        let (operation, result) = unsafe {
            match self {
                Job::Write(write) => (Operation::DiskWrite, write.run()),
                Job::Sync { file } => (Operation::DiskSync, result_of(libc::fdatasync(file) as isize)),
            }
        };
        Completion { operation, result, buffer: None, more: false }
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
        let ((jobs, next_jobs), (report, results)) = (sync_channel::<Job>(1), sync_channel(2));
        let thread = threads::spawn_with_stack(name, STACK_BYTES, move || {
            for job in next_jobs {
                let linked = job.linked();
                // Nobody takes the result if the backend is being dropped.
                [job].into_iter().chain(linked).for_each(|job| _ = report.send(job.run()));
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
    pub unsafe fn write(&mut self, write: FileWrite) -> io::Result<()> {
        self.start(Job::Write(write))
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
            Job::Write(_) => (&mut self.writer, "aof-write"),
            Job::Sync { .. } => (&mut self.syncer, "aof-fsync"),
        };
        let thread = match place {
            Some(thread) => thread,
            None => place.insert(FileThread::start(name, self.waker.clone())?),
        };
        let count = 1 + usize::from(job.linked().is_some());
        thread.jobs.send(job).map_err(|_| io::Error::other("the thread has ended"))?;
        self.running_count += count;
        Ok(())
    }

    /// Appends the results of the jobs that have ended to `into`.
    #[inline]
    pub fn reap(&mut self, into: &mut Vec<Completion>) {
        if self.running_count == 0 {
            return;
        }
        for completion in self.writer.iter().chain(&self.syncer).flat_map(|thread| thread.results.try_iter()) {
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
