//! The bytes of the primary's stream that a replica has received before it could apply them (core 0).
//!
//! ```text
//! | memory: the next to be applied | disk: the spill file | memory: on its way to the disk, and the open block |
//! ```
//!
//! A thread moves full blocks to the file and back, so core 0 does not wait for the disk. Blocks that the disk does not take, or
//! not fast enough, stay in memory. At `replica-full-sync-buffer-limit` the buffer has no room, and the stream waits on the primary.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use crate::base::consumers::Consumer;
use crate::base::spill::{Extent, SpillFile};
use crate::engine::view::NodeView;
use crate::runtime::features::disk::reason;
use crate::runtime::features::retired::{Reporter, ReportingThread, Retired};
use crate::runtime::io::wake::Waker;
use crate::runtime::process::allocator::Uncounted;

const BLOCK_BYTES: usize = 256 << 10;
/// So much stays in memory, or half of the limit if that is less. Most synchronisations then need no file.
const KEPT_BYTES_MAX: u64 = 32 << 20;
/// So many blocks may be on their way to the file, and so many are read ahead.
const JOBS_MAX: usize = 32;
const STACK_BYTES: usize = 128 << 10;

/// Where the buffer may have a file.
pub struct SpillSettings {
    pub folder: PathBuf,
    /// The free bytes that the disk must keep for the snapshot and the append-only files.
    pub reserve_bytes: Arc<AtomicU64>,
    pub waker: Waker,
}

/// The disk has lost a block, with this error for the log. Nothing after it can be applied.
pub struct Unreadable(pub String);

enum Block {
    InMemory(Uncounted),
    /// The thread has it.
    Moving,
    OnDisk(Extent),
}

/// Blocks are known by their number, counted from the first that the buffer has had.
enum Job {
    Store(u64, Uncounted),
    Load(u64, Extent),
}

enum Done {
    Stored(u64, Extent),
    Refused(u64, Uncounted, io::Error),
    Loaded(u64, io::Result<Uncounted>),
}

struct Spill {
    jobs: Sender<Job>,
    thread: ReportingThread<Done>,
    stores_count: usize,
}

/// Bytes in their order.
#[derive(Default)]
pub struct SyncBuffer {
    blocks: VecDeque<Block>,
    first_number: u64,
    len_bytes: u64,
    spilled_bytes: u64,
    /// `None` if there must be no file, and once the thread has been started.
    settings: Option<SpillSettings>,
    spill: Option<Spill>,
    /// The next block that may go to the file.
    next_to_store: u64,
    /// The disk has refused a block, and is not asked again before [`SyncBuffer::retry`].
    is_refused: bool,
    /// Why it last has.
    refusal: Option<String>,
}

impl SyncBuffer {
    pub fn new(settings: Option<SpillSettings>) -> SyncBuffer {
        SyncBuffer { settings, ..SyncBuffer::default() }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    pub fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    /// The part of [`SyncBuffer::len_bytes`] that is on the disk.
    pub fn spilled_bytes(&self) -> u64 {
        self.spilled_bytes
    }

    /// Whether some block is on the disk, or on its way there or back.
    pub fn needs_disk(&self) -> bool {
        self.spilled_bytes > 0 || self.spill.as_ref().is_some_and(|spill| spill.stores_count > 0)
    }

    /// Whether the part in memory is below its limit.
    pub fn has_room(&self, view: &NodeView) -> bool {
        self.len_bytes - self.spilled_bytes < limit_bytes(view)
    }

    /// Why the disk has last refused a block, for the log.
    pub fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }

    pub fn push(&mut self, mut bytes: &[u8]) {
        self.len_bytes += bytes.len() as u64;
        while !bytes.is_empty() {
            match self.blocks.back_mut() {
                Some(Block::InMemory(last)) if last.len() < BLOCK_BYTES => {
                    let (now, later) = bytes.split_at(bytes.len().min(BLOCK_BYTES - last.len()));
                    last.change(|last| last.extend_from_slice(now));
                    bytes = later;
                }
                _ => self.blocks.push_back(Block::InMemory(Vec::with_capacity(BLOCK_BYTES).into())),
            }
        }
    }

    /// Whether [`SyncBuffer::pop`] returns a block.
    #[inline]
    pub fn is_ready(&self) -> bool {
        matches!(self.blocks.front(), Some(Block::InMemory(_)))
    }

    /// Removes the first block, unless it is still on the disk.
    pub fn pop(&mut self) -> Option<Uncounted> {
        let Block::InMemory(block) = self.blocks.pop_front_if(|block| matches!(block, Block::InMemory(_)))? else {
            return None;
        };
        self.first_number += 1;
        self.len_bytes -= block.len() as u64;
        Some(block)
    }

    /// Takes in what the thread has done, and gives it more to do. Only with `may_spill` do more blocks go to the disk.
    ///
    /// # Errors
    /// A block cannot be read again.
    pub fn poll(&mut self, view: &NodeView, may_spill: bool) -> Result<(), Unreadable> {
        while let Some(done) = self.spill.as_ref().and_then(|spill| spill.thread.report()) {
            self.note(done)?;
        }
        let kept_count = ((limit_bytes(view) / 2).min(KEPT_BYTES_MAX) as usize / BLOCK_BYTES).max(1);
        self.load_ahead(kept_count.min(JOBS_MAX));
        if may_spill {
            self.store_behind(kept_count);
        }
        Ok(())
    }

    /// Lets the disk be asked again after a refusal.
    pub fn retry(&mut self) {
        self.is_refused = false;
    }

    /// Drops all bytes. None may be pushed afterwards.
    pub fn clear(&mut self) {
        self.first_number += self.blocks.len() as u64;
        self.blocks.clear();
        (self.len_bytes, self.spilled_bytes) = (0, 0);
    }

    /// Drops all bytes. The thread then closes the file, and ends.
    #[must_use]
    pub fn retire(self) -> Option<Retired> {
        self.spill.map(|spill| spill.thread.retire())
    }

    fn note(&mut self, done: Done) -> Result<(), Unreadable> {
        if self.is_empty() {
            return Ok(());
        }
        let is_store = !matches!(done, Done::Loaded(..));
        self.spill.iter_mut().for_each(|spill| spill.stores_count -= usize::from(is_store));
        let (number, block) = match done {
            Done::Stored(number, extent) => {
                self.spilled_bytes += BLOCK_BYTES as u64;
                (number, Block::OnDisk(extent))
            }
            Done::Refused(number, block, error) => {
                self.next_to_store = self.next_to_store.min(number);
                self.is_refused = true;
                self.refusal = Some(reason(&error));
                (number, Block::InMemory(block))
            }
            Done::Loaded(number, block) => {
                self.spilled_bytes -= BLOCK_BYTES as u64;
                (number, Block::InMemory(block.map_err(|error| Unreadable(reason(&error)))?))
            }
        };
        self.blocks[(number - self.first_number) as usize] = block;
        Ok(())
    }

    /// Brings the first `count` blocks into memory.
    fn load_ahead(&mut self, count: usize) {
        let Some(spill) = &self.spill else { return };
        for (number, block) in (self.first_number..).zip(self.blocks.iter_mut().take(count)) {
            if let Block::OnDisk(extent) = *block {
                *block = Block::Moving;
                _ = spill.jobs.send(Job::Load(number, extent));
            }
        }
    }

    /// Sends the full blocks after the first `kept_count` to the file.
    fn store_behind(&mut self, kept_count: usize) {
        self.next_to_store = self.next_to_store.max(self.first_number + kept_count as u64);
        let end_number = self.first_number + self.len_bytes / BLOCK_BYTES as u64;
        if self.is_refused || self.next_to_store >= end_number {
            return;
        }
        if let Some(settings) = self.settings.take() {
            self.spill = Spill::start(settings).inspect_err(|error| self.refusal = Some(reason(error))).ok();
        }
        let Some(spill) = &mut self.spill else { return };
        while self.next_to_store < end_number && spill.stores_count < JOBS_MAX {
            let block = &mut self.blocks[(self.next_to_store - self.first_number) as usize];
            if let Block::InMemory(bytes) = block {
                _ = spill.jobs.send(Job::Store(self.next_to_store, std::mem::take(bytes)));
                *block = Block::Moving;
                spill.stores_count += 1;
            }
            self.next_to_store += 1;
        }
    }
}

impl Spill {
    fn start(SpillSettings { folder, reserve_bytes, waker }: SpillSettings) -> io::Result<Spill> {
        let (jobs, queued) = channel();
        let run = move |reporter| work(SpillFile::in_folder(folder), &reserve_bytes, &queued, &reporter);
        Ok(Spill { jobs, thread: ReportingThread::spawn("spill", Some(STACK_BYTES), waker, run)?, stores_count: 0 })
    }
}

fn work(mut file: SpillFile, reserve_bytes: &AtomicU64, jobs: &Receiver<Job>, reporter: &Reporter<Done>) {
    for job in jobs {
        reporter.tell(match job {
            Job::Store(number, block) => match file.store(&block, reserve_bytes.load(Ordering::Relaxed)) {
                Ok(extent) => Done::Stored(number, extent),
                Err(error) => Done::Refused(number, block, error),
            },
            Job::Load(number, extent) => Done::Loaded(number, file.take(extent).map(Uncounted::from)),
        });
    }
}

/// The most memory for the buffer.
fn limit_bytes(view: &NodeView) -> u64 {
    let config = &view.config;
    if config.replica_full_sync_buffer_limit > 0 {
        return config.replica_full_sync_buffer_limit;
    }
    let limits =
        [config.client_output_buffer_limit.replica.hard_bytes, view.allowances().bytes_of(Consumer::SyncBuffer)];
    limits.into_iter().filter(|bytes| *bytes > 0).min().unwrap_or(u64::MAX)
}
