//! Where a snapshot goes: into a file, or to replicas. Core 0 hands the bytes over and hears what became of them in the same way.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::file::Fate;
use crate::base::core_id::CoreId;
use crate::runtime::features::retired::{Reporter, ReportingThread, Retired};
use crate::runtime::io::wake::Waker;
use crate::runtime::process::allocator::Uncounted;
use crate::runtime::process::priority;

/// How long the end of the process waits for the writer.
const WRITER_END_WAIT: Duration = Duration::from_millis(100);

pub(super) enum Job {
    /// What comes before the snapshot, by client id. The other replicas get nothing (streams only).
    Preface(Vec<(u64, Vec<u8>)>),
    /// Bytes of a core's chunk, or the header.
    Write(CoreId, Uncounted),
    Finish,
}

impl Job {
    /// The bytes of the snapshot that it holds.
    pub fn len_bytes(&self) -> u64 {
        if let Job::Write(_, bytes) = self { bytes.len() as u64 } else { 0 }
    }
}

/// What the writer reports.
#[derive(Debug)]
pub enum Written {
    /// Bytes that came from this core are written: it may have the buffer again.
    Bytes(CoreId, Uncounted),
    /// A replica has gone, or does not take what it is sent (streams only).
    Gone(u64),
    /// The complete file, open for reading. `End` follows (files only).
    File(File),
    /// The file is in its place, or cannot be: the line for the log.
    End(Result<(), String>),
}

/// Where the bytes of a snapshot go.
pub(super) enum Destination {
    File { temporary: PathBuf, fate: Arc<OnceLock<Fate>> },
    Replicas { is_at_end: Arc<AtomicBool>, spills_all: Arc<AtomicBool> },
}

/// Core 0's hold of the thread that writes a snapshot.
pub struct SnapshotTarget {
    destination: Destination,
    pub(super) jobs: Sender<Job>,
    pub(super) thread: ReportingThread<Written>,
}

impl SnapshotTarget {
    /// Starts the thread, which does `write`.
    pub(super) fn begin(
        destination: Destination,
        waker: Waker,
        write: impl FnOnce(&Receiver<Job>, Reporter<Written>) + Send + 'static,
    ) -> io::Result<SnapshotTarget> {
        let (jobs, jobs_taken) = channel();
        let thread = ReportingThread::spawn("snapshot", None, waker, move |reporter| {
            priority::lower();
            write(&jobs_taken, reporter);
        })?;
        Ok(SnapshotTarget { destination, jobs, thread })
    }

    /// Sends the bytes that go before the snapshot of a stream, by client id. The other replicas get nothing.
    pub fn preface(&self, prefaces: Vec<(u64, Vec<u8>)>) {
        if let Destination::Replicas { .. } = self.destination {
            let _ = self.jobs.send(Job::Preface(prefaces));
        }
    }

    /// Appends bytes of this core. After a failure they go nowhere: the report of the failure is on its way.
    pub fn write(&self, core: CoreId, bytes: impl Into<Uncounted>) {
        let _ = self.jobs.send(Job::Write(core, bytes.into()));
    }

    /// All was written: writes the footer, and puts a file in its place.
    pub fn finish(&self) {
        let _ = self.jobs.send(Job::Finish);
    }

    /// Whether a replica may have received the closing mark. It can answer before the thread has reported the end.
    pub fn is_stream_at_end(&self) -> bool {
        matches!(&self.destination, Destination::Replicas { is_at_end, .. } if is_at_end.load(Ordering::Acquire))
    }

    /// Sets whether all bytes that replicas do not take at once go to the disk.
    pub fn set_spilling(&self, is_on: bool) {
        if let Destination::Replicas { spills_all, .. } = &self.destination {
            spills_all.store(is_on, Ordering::Relaxed);
        }
    }

    /// Gives a file up. If the writer is about to rename it, returns its name. It cannot replace the old file once
    /// that name is removed.
    pub fn withdraw(&self) -> Option<PathBuf> {
        let Destination::File { temporary, fate } = &self.destination else { return None };
        (*fate.get_or_init(|| Fate::GivenUp) == Fate::Kept).then(|| temporary.clone())
    }

    /// Gives up what is not complete. A file goes, and the old one stays.
    ///
    /// # Errors
    /// A file that is being put in its place already: its end is reported in a moment.
    pub fn give_up(self) -> Result<Retired, SnapshotTarget> {
        if self.withdraw().is_some() { Err(self) } else { Ok(self.thread.retire()) }
    }

    /// Leaves nothing behind, for the end of the process. Does not wait for a writer that is stuck in a call.
    pub fn remove(self) {
        let Destination::File { temporary, fate } = self.destination else { return };
        fate.get_or_init(|| Fate::GivenUp);
        drop(self.jobs);
        // The writer may be about to create the file.
        while self.thread.reports.recv_timeout(WRITER_END_WAIT).is_ok() {}
        _ = fs::remove_file(temporary);
    }
}
