//! The pieces of a streamed snapshot that wait for its replicas, on the thread that sends them.
//!
//! The scan waits for the replicas, but writes do not: each hands out the old value of its key at once. With a slow link, that
//! can be most of the data. So beyond a limit the pieces wait in a spill file, and in memory only if the disk has no room.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, TryRecvError};

use super::target::{Job, Written};
use crate::base::spill::{Extent, SpillFile};
use crate::runtime::features::retired::Reporter;
use crate::runtime::process::allocator::Uncounted;

/// When and where pieces go to the disk.
pub struct SpillRules {
    pub folder: PathBuf,
    /// They stay in memory up to so many bytes.
    pub memory_bytes: u64,
    /// The free bytes that the disk must keep for the node's own files.
    pub reserve_bytes: u64,
}

/// What is sent next.
pub(super) enum Next {
    Job(Job),
    /// A piece whose core has got its buffer back already.
    Spilled(io::Result<Uncounted>),
}

/// Core 0 has given the snapshot up.
pub(super) struct Cancelled;

/// First come the pieces in the file, then the jobs that have been received, then those in the channel.
pub(super) struct Queue<'a> {
    channel: &'a Receiver<Job>,
    spilled: VecDeque<Extent>,
    received: VecDeque<Job>,
    received_bytes: u64,
    file: SpillFile,
    memory_bytes: u64,
    reserve_bytes: u64,
    /// The node is short of memory, and its writes may wait for the scan.
    spills_all: &'a AtomicBool,
}

impl<'a> Queue<'a> {
    pub fn new(channel: &'a Receiver<Job>, rules: SpillRules, spills_all: &'a AtomicBool) -> Queue<'a> {
        let SpillRules { folder, memory_bytes, reserve_bytes } = rules;
        let (spilled, received) = Default::default();
        Queue {
            channel,
            spilled,
            received,
            received_bytes: 0,
            file: SpillFile::in_folder(folder),
            memory_bytes,
            reserve_bytes,
            spills_all,
        }
    }

    /// Waits for what is sent next.
    pub fn next(&mut self) -> Result<Next, Cancelled> {
        if let Some(extent) = self.spilled.pop_front() {
            return Ok(Next::Spilled(self.file.take(extent).map(Uncounted::from)));
        }
        let job = self.received.pop_front().inspect(|job| self.received_bytes -= job.len_bytes());
        job.map_or_else(|| self.channel.recv().map_err(|_| Cancelled), Ok).map(Next::Job)
    }

    /// Receives what has come, and moves it to the disk if it is too much. Call this while the replicas make the thread wait.
    pub fn relieve_memory(&mut self, reporter: &Reporter<Written>) -> Result<(), Cancelled> {
        loop {
            match self.channel.try_recv() {
                Ok(job) => self.received_bytes += self.received.push_back_mut(job).len_bytes(),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return Err(Cancelled),
            }
        }
        // What stays in memory keeps the scan waiting, so only what writes hand out goes to the disk.
        let memory_bytes = if self.spills_all.load(Ordering::Relaxed) { 0 } else { self.memory_bytes };
        while self.received_bytes > memory_bytes
            && let Some(Job::Write(_, bytes)) = self.received.front()
            && let Ok(extent) = self.file.store(bytes, self.reserve_bytes)
            && let Some(Job::Write(core, bytes)) = self.received.pop_front()
        {
            self.received_bytes -= bytes.len() as u64;
            self.spilled.push_back(extent);
            reporter.tell(Written::Bytes(core, bytes));
        }
        Ok(())
    }
}
