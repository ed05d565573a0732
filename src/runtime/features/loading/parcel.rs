//! What goes from the thread that reads to the cores: parcels, and the queues that they go through and come back by.
//!
//! A parcel is what one chunk of a file has for one core: places in the chunk, no copies. Cores give spent parcels back, so that
//! no core frees memory that it has not allocated (the allocator counts by thread), and so that the reader knows when all that
//! it has handed out is done.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::thread::Thread;
use std::time::Duration;

use rtrb::{Consumer, Producer, PushError, RingBuffer};

use super::reader::Failure;
use super::window::CHUNK_BYTES;
use crate::base::clock::UnixMillis;
use crate::base::core_id::CoreId;
use crate::base::slot::Slot;
use crate::cluster::slot_changes::SlotChanges;
use crate::engine::table::CommandId;
use crate::keyspace::{Key, StoredAccess};
use crate::persistence::aof::orders::AppendFile;
use crate::persistence::rdb::Portion;
use crate::replication::history::HistoryFacts;
use crate::resp::Span;
use crate::runtime::features::aof::Folder;
use crate::runtime::io::wake::Wakers;
use crate::search::catalog::Update;

/// Parcels that one core has at most, those that it has not given back included: both its queues have room for so many.
const PARCELS_MAX: usize = 16;
/// Buffers that have grown beyond this for one large value are not used again.
const KEPT_BYTES_MAX: usize = 4 * CHUNK_BYTES;
/// The allowance for chunks until core 0 has told the reader the real one.
const FIRST_ALLOWED_BYTES: u64 = (PARCELS_MAX * CHUNK_BYTES) as u64;
/// Longest that the reader waits for a core before it looks again.
const WAIT_MAX: Duration = Duration::from_millis(20);

/// What the reader and all cores look at.
#[derive(Default)]
pub struct Shared {
    pub total_bytes: u64,
    pub handed_bytes: AtomicU64,
    /// `used-mem` of the snapshot.
    pub written_with_bytes: AtomicU64,
    pub keys: KeyCounts,
    /// `key-load-delay`, as it is now.
    pub key_delay_us: AtomicI32,
    /// The memory of the chunks that the cores have, and the pool's allowance for that. One chunk may always be out, unless the
    /// allowance is 0: the container is full then, and the load waits for defragmentation.
    pub held_bytes: AtomicU64,
    pub allowed_bytes: AtomicU64,
    /// The first thing that is wrong with a value: the reader need not go on.
    pub failure: OnceLock<String>,
    notes: Mutex<Notes>,
    reader: OnceLock<Thread>,
}

/// What the reader has found beside the keys, left for core 0.
#[derive(Default)]
pub struct Notes {
    /// The folder of append-only files and the files that the cores go on with.
    pub folder: Option<(Folder, Vec<AppendFile>)>,
    /// What the files say of imports of slots (`cluster::migration::facts`).
    pub imports: Vec<String>,
    /// The code of the libraries, if core 0 must not take them over before the load has succeeded.
    pub libraries: Vec<Vec<u8>>,
    /// The same for the definitions of search indexes.
    pub indexes: Option<Update>,
    /// What the snapshot says of the history that it belongs to.
    pub history: HistoryFacts,
    /// The slots that were open when the snapshot was made, if there were any.
    pub open_slots: Option<SlotChanges>,
    /// What the files have last said of `value-compression`. All cores read it.
    pub compression: Option<bool>,
}

/// The keys of a load, summed over the cores.
#[derive(Default)]
pub struct KeyCounts {
    pub loaded: AtomicU64,
    pub expired: AtomicU64,
    /// Collections without elements, which old versions have written.
    pub empty: AtomicU64,
    /// The keys that the cores had when the load began.
    pub before: AtomicU64,
}

impl Shared {
    pub fn new(total_bytes: u64, key_delay_us: i32) -> Shared {
        Shared {
            total_bytes,
            key_delay_us: key_delay_us.into(),
            allowed_bytes: FIRST_ALLOWED_BYTES.into(),
            ..Shared::default()
        }
    }

    /// A core has met damage.
    pub fn fail(&self, line: String) {
        _ = self.failure.set(line);
    }

    /// Locks the notes.
    pub fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` changes nothing.
    pub fn note_compression(&self, is_on: Option<bool>) {
        if is_on.is_some() {
            self.notes().compression = is_on;
        }
    }
}

/// Bytes of a chunk, from its start.
#[derive(Clone, Copy, Debug)]
pub struct ChunkSpan {
    pub start: usize,
    pub length: usize,
}

impl ChunkSpan {
    pub fn of(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.start..self.start + self.length]
    }
}

/// A key and its value.
pub struct KeyItem {
    pub key: ChunkSpan,
    /// The key was compressed: its place is in the parcel's `unpacked`.
    pub is_unpacked: bool,
    pub kind: u8,
    pub db: u16,
    pub slot: Slot,
    pub value: ChunkSpan,
    /// The same for the value: a hash with a template.
    pub is_expanded: bool,
    pub portion: Portion,
    pub expiry: Option<UnixMillis>,
    pub access: StoredAccess,
}

/// A command.
pub struct CommandItem {
    pub command: CommandId,
    pub db: u16,
    pub slot: Option<Slot>,
    pub place: ChunkSpan,
    /// The end of its words in the parcel's `spans`.
    pub spans_end: usize,
}

/// A chunk of a file.
#[derive(Default)]
pub struct Chunk {
    pub bytes: Vec<u8>,
    /// Where in the file it begins.
    pub offset: u64,
    pub file: String,
    /// Facts of `rdb::active_times`, by where the value of their key begins in the file.
    pub active_times: BTreeMap<u64, String>,
}

/// What one chunk has for one core.
#[derive(Default)]
pub struct Parcel {
    pub chunk: Arc<Chunk>,
    pub keys: Vec<KeyItem>,
    pub unpacked: Vec<u8>,
    pub commands: Vec<CommandItem>,
    /// Libraries of functions, for core 0; they come before the rest.
    pub libraries: Vec<Vec<u8>>,
    /// The same for the definitions of search indexes.
    pub indexes: Option<Update>,
    pub spans: Vec<Span>,
    /// The last one.
    pub is_end: bool,
}

impl Parcel {
    #[inline]
    pub fn key_of(&self, item: &KeyItem) -> Key<'_> {
        Key { bytes: item.key.of(if item.is_unpacked { &self.unpacked } else { &self.chunk.bytes }), slot: item.slot }
    }

    /// The bytes of the value of one of its keys.
    #[inline]
    pub fn value_of(&self, item: &KeyItem) -> &[u8] {
        item.value.of(if item.is_expanded { &self.unpacked } else { &self.chunk.bytes })
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
            && self.commands.is_empty()
            && self.libraries.is_empty()
            && self.indexes.is_none()
            && !self.is_end
    }
}

/// A core's end.
pub struct Inbox {
    to: Consumer<Parcel>,
    back: Producer<Parcel>,
    pub shared: Arc<Shared>,
}

impl Inbox {
    pub fn is_empty(&self) -> bool {
        self.to.is_empty()
    }

    pub fn receive(&mut self) -> Option<Parcel> {
        self.to.pop().ok()
    }

    /// Gives a spent parcel back.
    pub fn give_back(&mut self, parcel: Parcel) {
        let is_lost = self.back.push(parcel).is_err();
        // Without a reader nobody waits for it.
        assert!(!is_lost || self.back.is_abandoned(), "there is room for all that is under way");
        if let Some(reader) = self.shared.reader.get() {
            reader.unpark();
        }
    }
}

/// The reader's end.
pub struct Dealer {
    to: Vec<Producer<Parcel>>,
    back: Vec<Consumer<Parcel>>,
    wakers: Wakers,
    pub shared: Arc<Shared>,
    spare_buffers: Vec<Vec<u8>>,
    /// By core, what it has not given back.
    under_way: Vec<usize>,
    /// The chunks that the cores may still have, each with its memory.
    chunks: Vec<(Weak<Chunk>, u64)>,
}

/// The ends of the queues of one loading.
pub fn connect(cores_count: usize, shared: &Arc<Shared>, wakers: Wakers) -> (Dealer, Vec<Inbox>) {
    let (mut producers, mut consumers, mut inboxes) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..cores_count {
        let (producer, to) = RingBuffer::new(PARCELS_MAX);
        let (back, consumer) = RingBuffer::new(PARCELS_MAX);
        producers.push(producer);
        consumers.push(consumer);
        inboxes.push(Inbox { to, back, shared: shared.clone() });
    }
    let dealer = Dealer {
        to: producers,
        back: consumers,
        wakers,
        shared: shared.clone(),
        spare_buffers: Vec::new(),
        under_way: vec![0; cores_count],
        chunks: Vec::new(),
    };
    (dealer, inboxes)
}

impl Dealer {
    /// The calling thread is the one that reads, and is woken when parcels come back.
    pub fn begin(&self) {
        let _ = self.shared.reader.set(std::thread::current());
    }

    pub fn cores_count(&self) -> usize {
        self.to.len()
    }

    /// An empty buffer for a chunk.
    pub fn buffer(&mut self) -> Vec<u8> {
        self.take_back();
        self.spare_buffers.pop().unwrap_or_default()
    }

    /// Hands out the parcels of a chunk, which are by core.
    ///
    /// # Errors
    /// When the node ends.
    pub fn hand_out(&mut self, chunk: Chunk, parcels: Vec<Parcel>) -> Result<(), Failure> {
        let chunk_bytes = chunk.bytes.capacity() as u64;
        while !self.has_room_for(chunk_bytes) {
            self.wait()?;
        }
        let chunk = Arc::new(chunk);
        self.chunks.push((Arc::downgrade(&chunk), chunk_bytes));
        for (index, parcel) in parcels.into_iter().enumerate().filter(|(_, parcel)| !parcel.is_empty()) {
            self.push(index, Parcel { chunk: chunk.clone(), ..parcel })?;
        }
        Ok(())
    }

    /// Waits until the cores have done all they were given.
    ///
    /// # Errors
    /// When the node ends.
    pub fn settle(&mut self) -> Result<(), Failure> {
        loop {
            self.take_back();
            if self.under_way.iter().all(|count| *count == 0) {
                return Ok(());
            }
            self.wait()?;
        }
    }

    /// Tells every core that this was all; what is given back after is not waited for.
    ///
    /// # Errors
    /// When the node ends.
    pub fn end(mut self) -> Result<(), Failure> {
        for index in 0..self.to.len() {
            self.push(index, Parcel { is_end: true, ..Parcel::default() })?;
        }
        self.settle()
    }

    /// Whether the allowance has room for one more chunk of this size.
    fn has_room_for(&mut self, chunk_bytes: u64) -> bool {
        self.take_back();
        self.chunks.retain(|(chunk, _)| chunk.strong_count() > 0);
        let held_bytes = self.chunks.iter().map(|(_, bytes)| bytes).sum::<u64>() + chunk_bytes;
        self.shared.held_bytes.store(held_bytes, Ordering::Relaxed);
        let allowed_bytes = self.shared.allowed_bytes.load(Ordering::Relaxed);
        held_bytes <= allowed_bytes || self.chunks.is_empty() && allowed_bytes > 0
    }

    fn push(&mut self, index: usize, mut parcel: Parcel) -> Result<(), Failure> {
        while self.under_way[index] == PARCELS_MAX {
            self.take_back();
            if self.under_way[index] == PARCELS_MAX {
                self.wait()?;
            }
        }
        while let Err(PushError::Full(back)) = self.to[index].push(parcel) {
            parcel = back;
            self.wait()?;
        }
        self.under_way[index] += 1;
        self.wakers.wake(CoreId::new(index));
        Ok(())
    }

    fn wait(&self) -> Result<(), Failure> {
        if self.to.iter().any(Producer::is_abandoned) {
            return Err(Failure::Ended);
        }
        std::thread::park_timeout(WAIT_MAX);
        Ok(())
    }

    fn take_back(&mut self) {
        for (queue, under_way) in self.back.iter_mut().zip(&mut self.under_way) {
            while let Ok(parcel) = queue.pop() {
                *under_way -= 1;
                if let Ok(mut chunk) = Arc::try_unwrap(parcel.chunk)
                    && chunk.bytes.capacity() <= KEPT_BYTES_MAX
                {
                    chunk.bytes.clear();
                    self.spare_buffers.push(chunk.bytes);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::io::wake::Wakers;

    /// A core may give much back before the reader looks.
    #[test]
    fn every_parcel_comes_back() {
        let wakers = Wakers::new(1).unwrap();
        let (mut dealer, mut inboxes) = connect(1, &Arc::new(Shared::new(0, 0)), wakers);
        for _ in 0..3 {
            for _ in 0..PARCELS_MAX {
                assert!(dealer.push(0, Parcel::default()).is_ok());
            }
            while let Some(parcel) = inboxes[0].receive() {
                inboxes[0].give_back(parcel);
            }
        }
        dealer.take_back();
        assert_eq!(dealer.under_way, [0]);
    }
}
