//! The log: the last bytes of a node's history, which all of its replicas read.
//!
//! Bytes are appended at the end and stay in blocks until they are neither within the backlog's size nor wanted by any
//! replica. A replica is a place in the log: what it has not been sent is here, once for all of them, so that its limit
//! (`client-output-buffer-limit replica`) is a distance.
//!
//! The log keeps a large [`Block`] that it is given, and the connections of replicas send from it, so core 0 does not
//! copy those bytes. Small pieces are copied together, which keeps the memory per byte and the pieces per send low.

use std::collections::VecDeque;
use std::ops::{Deref, Range};

use bytes::{Bytes, BytesMut};

use crate::base::assertions::test_assert;
use crate::base::block_size::block_bytes;

/// The size of the blocks into which a producer divides many bytes. The allocator wastes nothing on it.
pub const BLOCK_BYTES: usize = 64 << 10;
/// The size of a journal's chunk that is reused. A larger unit gets a chunk of its own.
pub const CHUNK_BYTES: usize = 128 << 10;
/// Fewer bytes are copied and not shared.
const SHARED_BYTES_MIN: usize = 4 << 10;
/// A larger block is copied too: it would stay in memory as a whole while only its end is needed.
const SHARED_BYTES_MAX: usize = 4 * BLOCK_BYTES;
/// A block of this size is shared nonetheless, because the container may lack the room for a copy. Its end is copied later.
pub const HUGE_BYTES_MIN: usize = 4 << 20;
/// The least that is allocated for copied bytes, and the step in which old bytes are given up.
const STEP_BYTES: usize = 16 << 10;

/// Bytes that never change, and that the log, connections and other cores can refer to.
#[derive(Clone, Debug)]
pub struct Block {
    bytes: Bytes,
    memory_bytes: usize,
    owner: Owner,
}

/// Who else counts the memory of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    Nobody,
    /// It is in a chunk of core 0's journal.
    Journal,
    /// It may be the value of a key. The log copies it, because `maxmemory` leaves the log's memory out.
    Key,
}

impl Block {
    /// A slice of the journal.
    pub fn of_journal(bytes: Bytes) -> Block {
        Block { owner: Owner::Journal, ..bytes.into() }
    }

    /// A large argument of a request.
    pub fn of_argument(bytes: Bytes) -> Block {
        Block { owner: Owner::Key, ..bytes.into() }
    }

    fn journal_bytes(&self) -> usize {
        if self.owner == Owner::Journal { self.memory_bytes } else { 0 }
    }

    /// The memory that the block keeps allocated.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The bytes, without a copy.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Some of the bytes, without a copy. They keep all memory of the block.
    pub fn slice(&self, range: Range<usize>) -> Block {
        Block { bytes: self.bytes.slice(range), ..*self }
    }

    /// Whether the log keeps the block itself. At most a third of its memory is unused then.
    fn is_worth_sharing(&self) -> bool {
        self.owner != Owner::Key
            && ((SHARED_BYTES_MIN..=SHARED_BYTES_MAX).contains(&self.len()) || self.len() >= HUGE_BYTES_MIN)
            && self.memory_bytes <= self.len() * 3 / 2
    }
}

impl From<Vec<u8>> for Block {
    fn from(bytes: Vec<u8>) -> Block {
        Block { memory_bytes: block_bytes(bytes.capacity()), bytes: bytes.into(), owner: Owner::Nobody }
    }
}

/// A part of a larger allocation, whose other parts are kept about as long.
impl From<Bytes> for Block {
    fn from(bytes: Bytes) -> Block {
        Block { memory_bytes: bytes.len(), bytes, owner: Owner::Nobody }
    }
}

impl Deref for Block {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Bytes on their way into or out of the log.
pub enum Piece<'a> {
    /// The receiver must copy them.
    Borrowed(&'a [u8]),
    /// The receiver may keep them.
    Shared(Block),
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for Piece<'a> {
    fn from(bytes: &'a T) -> Piece<'a> {
        Piece::Borrowed(bytes.as_ref())
    }
}

impl From<Block> for Piece<'_> {
    fn from(block: Block) -> Self {
        Piece::Shared(block)
    }
}

impl Deref for Piece<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Piece::Borrowed(bytes) => bytes,
            Piece::Shared(block) => block,
        }
    }
}

/// What the log has got of the journal's newest chunk.
#[derive(Debug, Default)]
struct ChunkUse {
    /// The address behind the last slice. One that begins elsewhere is of another chunk.
    next_address: usize,
    /// The slices that the log has kept as blocks, and their bytes.
    blocks_count: usize,
    shared_bytes: usize,
}

/// The bytes that are kept of a history, and how many there were in all.
#[derive(Debug, Default)]
pub struct Log {
    /// Bytes are kept: there is, or was lately, somebody to read them.
    is_kept: bool,
    /// Each block with the place behind its last byte.
    blocks: VecDeque<(u64, Block)>,
    blocks_memory_bytes: usize,
    journal_bytes: usize,
    chunk: ChunkUse,
    /// The copied bytes behind the last block. They become a block when other bytes cannot be added to them.
    tail: BytesMut,
    /// The place of the first byte that is kept.
    begin: u64,
    /// The place behind the last byte.
    end: u64,
}

impl Log {
    /// The place behind the last byte: `master_repl_offset`.
    #[inline]
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The place of the first byte that can still be read.
    pub fn begin(&self) -> u64 {
        self.begin
    }

    /// Whether what is appended is kept.
    #[inline]
    pub fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// Begins to keep what is appended.
    pub fn keep(&mut self) {
        if !self.is_kept {
            (self.is_kept, self.begin) = (true, self.end);
        }
    }

    /// Gives up what is kept. The place stays.
    pub fn drop_kept(&mut self) {
        self.is_kept = false;
        self.restart_at(self.end);
    }

    /// Goes on at another place, with nothing kept from before it.
    pub fn restart_at(&mut self, place: u64) {
        *self = Log { is_kept: self.is_kept, begin: place, end: place, ..Log::default() };
    }

    /// What was appended so far stands behind `place`, which was not known before.
    pub fn put_behind(&mut self, place: u64) {
        (self.begin, self.end) = (self.begin + place, self.end + place);
        self.blocks.iter_mut().for_each(|(end, _)| *end += place);
    }

    /// Appends bytes. Nobody must read the log before they end with a whole command.
    pub fn append<'a>(&mut self, piece: impl Into<Piece<'a>>) {
        let piece = piece.into();
        if let Piece::Shared(block @ Block { owner: Owner::Journal, .. }) = &piece {
            self.follow_chunk(block);
        }
        match piece {
            piece if !self.is_kept => {
                self.end += piece.len() as u64;
                self.begin = self.end;
            }
            Piece::Shared(block) if block.is_worth_sharing() => {
                self.close_tail();
                self.end += block.len() as u64;
                self.push_block(block);
            }
            piece => self.copy(&piece),
        }
    }

    /// Notes the next slice of the journal.
    fn follow_chunk(&mut self, slice: &Block) {
        if slice.as_ptr().addr() != self.chunk.next_address {
            self.end_chunk();
        }
        self.chunk.next_address = slice.as_ptr_range().end.addr();
        if slice.is_worth_sharing() {
            self.chunk.blocks_count += 1;
            self.chunk.shared_bytes += slice.len();
        }
    }

    /// Replaces the blocks of the last chunk with copies if they fill too little of it. One slice keeps a whole chunk allocated.
    #[cold]
    fn end_chunk(&mut self) {
        let ChunkUse { blocks_count, shared_bytes, .. } = std::mem::take(&mut self.chunk);
        if shared_bytes >= CHUNK_BYTES * 3 / 4 {
            return;
        }
        for (_, block) in
            self.blocks.iter_mut().rev().filter(|(_, block)| block.owner == Owner::Journal).take(blocks_count)
        {
            let slice = std::mem::replace(block, block.to_vec().into());
            self.blocks_memory_bytes = self.blocks_memory_bytes + block.memory_bytes - slice.memory_bytes;
            self.journal_bytes -= slice.memory_bytes;
        }
    }

    fn copy(&mut self, bytes: &[u8]) {
        let mut rest = bytes;
        while !rest.is_empty() {
            if self.tail.len() == self.tail.capacity() {
                self.close_tail();
                self.tail = BytesMut::with_capacity(rest.len().clamp(STEP_BYTES, BLOCK_BYTES).next_power_of_two());
            }
            let (now, later) = rest.split_at(rest.len().min(self.tail.capacity() - self.tail.len()));
            self.tail.extend_from_slice(now);
            self.end += now.len() as u64;
            rest = later;
        }
        // Readers would have to copy the tail.
        if bytes.len() >= SHARED_BYTES_MIN {
            self.close_tail();
        }
    }

    /// Makes a block of the tail. The rest of its allocation takes the next bytes that are copied.
    fn close_tail(&mut self) {
        if !self.tail.is_empty() {
            let bytes = self.tail.split().freeze();
            self.push_block(Block { memory_bytes: bytes.len(), bytes, owner: Owner::Nobody });
        }
    }

    /// Adds the block that ends at the end of the log.
    fn push_block(&mut self, block: Block) {
        self.blocks_memory_bytes += block.memory_bytes;
        self.journal_bytes += block.journal_bytes();
        self.blocks.push_back((self.end, block));
    }

    /// Gives up what is neither among the last `size_bytes` nor behind `wanted`, the place of the replica that has read
    /// least. Up to 16 KiB more stay readable.
    pub fn trim(&mut self, size_bytes: u64, wanted: Option<u64>) {
        let keep_from = self.end.saturating_sub(size_bytes).min(wanted.unwrap_or(u64::MAX));
        self.begin = self.begin.max(keep_from - keep_from % STEP_BYTES as u64);
        while let Some((end, block)) = self.blocks.front()
            && *end <= self.begin
        {
            self.blocks_memory_bytes -= block.memory_bytes;
            self.journal_bytes -= block.journal_bytes();
            self.blocks.pop_front();
        }
        let is_needless = |(end, block): &(u64, Block)| {
            block.len() >= HUGE_BYTES_MIN
                && (end - self.begin) as usize <= block.len() / 2
                && wanted.is_none_or(|place| place >= *end)
        };
        if self.blocks.front().is_some_and(is_needless) {
            self.copy_first_block();
        }
    }

    /// Replaces the first block with copies of the part that is kept.
    #[cold]
    fn copy_first_block(&mut self) {
        let Some((mut end, block)) = self.blocks.pop_front() else { return };
        self.blocks_memory_bytes -= block.memory_bytes;
        self.journal_bytes -= block.journal_bytes();
        for part in block[block.len() - (end - self.begin) as usize..].rchunks(BLOCK_BYTES) {
            let copy = Block::from(part.to_vec());
            self.blocks_memory_bytes += copy.memory_bytes;
            self.blocks.push_front((end, copy));
            end -= part.len() as u64;
        }
    }

    /// Whether the bytes from `place` on are all here.
    pub fn reaches_back_to(&self, place: u64) -> bool {
        self.is_kept && (self.begin..=self.end).contains(&place)
    }

    /// The first piece of the bytes from `place` on, with at most `max_bytes`. `None` if it would be empty. The log must
    /// reach back to `place`.
    pub fn piece_at(&self, place: u64, max_bytes: usize) -> Option<Piece<'_>> {
        test_assert!(self.reaches_back_to(place) || place == self.end, "the bytes are gone");
        let range = |end: u64, length: usize| {
            let left = usize::try_from(end.checked_sub(place)?).ok()?;
            let first = length.checked_sub(left)?;
            Some(first..first + left.min(max_bytes)).filter(|range| !range.is_empty())
        };
        if place >= self.end - self.tail.len() as u64 {
            return Some(Piece::Borrowed(&self.tail[range(self.end, self.tail.len())?]));
        }
        let (end, block) = self.blocks.get(self.blocks.partition_point(|(end, _)| *end <= place))?;
        Some(Piece::Shared(block.slice(range(*end, block.len())?)))
    }

    /// The bytes from `place` on, piece by piece.
    #[cfg(test)]
    pub(super) fn pieces_from(&self, mut place: u64) -> impl Iterator<Item = Piece<'_>> {
        std::iter::from_fn(move || self.piece_at(place, usize::MAX).inspect(|piece| place += piece.len() as u64))
    }

    /// Bytes that can be read: `repl_backlog_histlen`.
    pub fn kept_bytes(&self) -> u64 {
        self.end - self.begin
    }

    /// The part of [`Log::memory_bytes`] that lies in the chunks of the journal.
    pub fn journal_bytes(&self) -> usize {
        self.journal_bytes
    }

    /// Memory of the blocks.
    pub fn memory_bytes(&self) -> usize {
        self.blocks_memory_bytes + self.tail.capacity() + self.blocks.capacity() * size_of::<(u64, Block)>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;

    fn read(log: &Log, place: u64) -> Vec<u8> {
        log.pieces_from(place).flat_map(|piece| piece.to_vec()).collect()
    }

    #[test]
    fn what_is_kept_is_what_was_appended() {
        let mut random = Random::new(11);
        let (mut log, mut all) = (Log::default(), Vec::new());
        log.append(b"before");
        log.keep();
        for round in 0..2000 {
            let bytes: Vec<u8> = (0..random.below(200) * random.below(200)).map(|_| random.below(256) as u8).collect();
            all.extend_from_slice(&bytes);
            if random.below(2) == 0 {
                log.append(&bytes)
            } else {
                log.append(Block::from(bytes))
            }
            let slowest = (round % 3 == 0).then(|| log.begin() + random.below(1 + log.kept_bytes()));
            log.trim(100_000, slowest);
            assert_eq!(log.end(), 6 + all.len() as u64);
            let kept_at_least = (all.len() as u64).min(100_000);
            assert!(log.kept_bytes() >= kept_at_least && log.reaches_back_to(slowest.unwrap_or(log.begin())));
            let place = log.begin() + random.below(1 + log.kept_bytes());
            assert_eq!(read(&log, place), all[(place - 6) as usize..]);
            assert!(log.piece_at(place, 100).is_none_or(|piece| piece.len() <= 100));
            assert!(log.memory_bytes() as u64 >= log.kept_bytes());
        }
        assert!(log.kept_bytes() < 100_000 + 2 * STEP_BYTES as u64, "{}", log.kept_bytes());
        assert!(!log.reaches_back_to(log.begin() - 1) && !log.reaches_back_to(log.end() + 1));
    }

    #[test]
    fn a_large_block_is_read_where_it_was_written() {
        let mut log = Log::default();
        log.keep();
        let block = Block::from(vec![7; SHARED_BYTES_MIN]);
        log.append(b"small");
        log.append(block.clone());
        assert!(matches!(log.piece_at(6, 10), Some(Piece::Shared(read)) if std::ptr::eq(&*read, &block[1..11])));
        assert!(log.piece_at(6, 0).is_none());
    }

    #[test]
    fn no_mix_of_blocks_takes_much_memory_or_many_pieces() {
        const SIZE_BYTES: usize = 1 << 20;
        // Each block as its length and its capacity.
        let mixes: [&[(usize, usize)]; 5] = [
            &[(30, 30)],
            &[(30, 30), (SHARED_BYTES_MIN + 1, SHARED_BYTES_MIN + 1)],
            &[(SHARED_BYTES_MIN, BLOCK_BYTES)],
            &[(BLOCK_BYTES * 3 / 4, BLOCK_BYTES)],
            &[(8 * SIZE_BYTES, 8 * SIZE_BYTES)],
        ];
        for mix in mixes {
            let mut log = Log::default();
            log.keep();
            while log.end() < 3 * SIZE_BYTES as u64 {
                for (length, capacity) in mix {
                    let mut bytes = Vec::with_capacity(*capacity);
                    bytes.resize(*length, 7);
                    log.append(Block::from(bytes));
                    log.trim(SIZE_BYTES as u64, None);
                }
            }
            assert!(log.memory_bytes() < SIZE_BYTES * 3 / 2, "{mix:?}: {}", log.memory_bytes());
            assert!(log.pieces_from(log.begin()).count() <= 2 * SIZE_BYTES / SHARED_BYTES_MIN + 16, "{mix:?}");
        }
    }

    #[test]
    fn a_chunk_of_the_journal_stays_allocated_only_if_the_log_uses_most_of_it() {
        for (other_bytes, is_shared) in [(3000, false), (5000, true)] {
            let mut log = Log::default();
            log.keep();
            let chunk = Bytes::from_iter((0..CHUNK_BYTES).map(|at| at as u8));
            for slice in [&chunk[..5000]].into_iter().chain(chunk[5000..].chunks(other_bytes)) {
                log.append(Block::of_journal(chunk.slice_ref(slice)));
            }
            log.append(Block::of_journal(Bytes::from_static(b"next")));
            assert_eq!((!chunk.is_unique(), log.journal_bytes() > 0), (is_shared, is_shared));
            assert_eq!(read(&log, 0), [&chunk[..], b"next"].concat());
        }
    }

    #[test]
    fn the_log_does_not_share_the_value_of_a_key() {
        let (mut log, value) = (Log::default(), Bytes::from(vec![7; 100_000]));
        log.keep();
        log.append(Block::of_argument(value.clone()));
        assert!(value.is_unique() && read(&log, 0) == value);
    }

    #[test]
    fn a_slow_reader_keeps_what_it_needs() {
        let mut log = Log::default();
        log.keep();
        (0..100).for_each(|_| log.append(&[7; BLOCK_BYTES]));
        log.trim(1, Some(10));
        assert!(log.reaches_back_to(10));
        log.trim(1, None);
        assert_eq!(log.kept_bytes(), STEP_BYTES as u64);
        assert!(log.memory_bytes() < 2 * BLOCK_BYTES);
        assert_eq!(read(&log, log.end()), b"");
    }

    #[test]
    fn what_was_kept_is_put_behind_a_place() {
        let mut log = Log::default();
        log.keep();
        let bytes: Vec<u8> = (0..BLOCK_BYTES + 10).map(|at| at as u8).collect();
        log.append(&bytes);
        log.put_behind(1000);
        log.append(b"more");
        assert_eq!((log.begin(), log.end()), (1000, 1000 + bytes.len() as u64 + 4));
        assert_eq!(read(&log, 1000), [&bytes[..], b"more"].concat());
        assert_eq!(read(&log, 1000 + BLOCK_BYTES as u64), [&bytes[BLOCK_BYTES..], b"more"].concat());
        assert!(!log.reaches_back_to(999));
    }

    #[test]
    fn places_go_on_when_nothing_is_kept() {
        let mut log = Log::default();
        log.append(b"abc");
        assert_eq!((log.begin(), log.end(), log.memory_bytes()), (3, 3, 0));
        log.keep();
        log.append(b"de");
        log.drop_kept();
        log.append(b"f");
        assert_eq!((log.begin(), log.end(), log.reaches_back_to(6)), (6, 6, false));
        log.restart_at(100);
        log.keep();
        log.append(b"g");
        assert_eq!((log.begin(), log.end(), read(&log, 100)), (100, 101, b"g".to_vec()));
    }
}
