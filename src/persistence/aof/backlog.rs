//! What a core has recorded and the disk does not have for certain: chunks of bytes that do not move while they are written.
//!
//! The bytes of each file are a *part*. Only the first part is written. The next one follows when it has its file and the first is
//! durable, or when nothing before the next is needed any more. A part may wait for its file; its bytes stay in memory meanwhile. If
//! that file is not to be, they go on in the file before it.
//!
//! All positions are those of the journal. Used by `writer` alone; nothing here does I/O.

use std::collections::VecDeque;

use super::orders::AppendFile;

/// Room of a chunk; one unit that is larger has a chunk of its own size.
const CHUNK_BYTES: usize = 256 << 10;

/// Bytes that stand together in a file.
struct Chunk {
    number: u64,
    /// Not moved while they are written: the capacity is never exceeded.
    bytes: Vec<u8>,
    /// Where in the file they begin.
    offset: u64,
    end_position: u64,
}

/// The bytes of one file.
struct Part<F> {
    file: Option<F>,
    chunks: VecDeque<Chunk>,
    /// Where in the file the next byte goes.
    end_offset: u64,
    begin_position: u64,
}

impl<F> Part<F> {
    fn new(begin_position: u64) -> Part<F> {
        Part { file: None, chunks: VecDeque::new(), end_offset: 0, begin_position }
    }
}

/// A place in the chunks of the first part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cursor {
    chunk: u64,
    byte: usize,
}

/// How far a write or an fsync reaches if it succeeds.
#[derive(Clone, Copy, Debug)]
pub struct Reach {
    until: Cursor,
    position: u64,
}

/// The bytes of a write.
pub struct Piece<'a, F> {
    pub file: &'a F,
    pub bytes: &'a [u8],
    pub offset: u64,
    pub reach: Reach,
}

/// What one core has recorded, from its first file on.
pub struct Backlog<F> {
    /// Never empty.
    parts: VecDeque<Part<F>>,
    /// So many of the first parts are not needed any more.
    needless: usize,
    next_chunk: u64,
    /// Memory of all chunks.
    memory_bytes: usize,
    spare: Vec<u8>,
    written: Cursor,
    /// What stands before is not written again.
    kept_from: Cursor,
    gathered_position: u64,
    written_position: u64,
    durable_position: u64,
    /// What was written up to here was not kept for an fsync.
    dropped_position: u64,
}

impl<F> Backlog<F> {
    /// For what the journal records from `position` on.
    pub fn new(position: u64) -> Backlog<F> {
        Backlog {
            parts: VecDeque::from([Part::new(position)]),
            needless: 0,
            next_chunk: 0,
            memory_bytes: 0,
            spare: Vec::new(),
            written: Cursor::default(),
            kept_from: Cursor::default(),
            gathered_position: position,
            written_position: position,
            durable_position: position,
            dropped_position: position,
        }
    }

    /// All that was taken from the journal.
    pub fn gathered_position(&self) -> u64 {
        self.gathered_position
    }

    pub fn written_position(&self) -> u64 {
        self.written_position
    }

    /// Up to here an fsync has covered everything.
    pub fn durable_position(&self) -> u64 {
        self.durable_position
    }

    /// Bytes in the file that is gathered for, or on their way.
    pub fn end_offset(&self) -> u64 {
        self.parts.back().map_or(0, |part| part.end_offset)
    }

    /// Appends what `fill` puts into the buffer, about `wanted` bytes; it ends at this position.
    pub fn gather(&mut self, wanted: usize, position: u64, fill: impl FnOnce(&mut Vec<u8>)) {
        let (number, spare) = (&mut self.next_chunk, &mut self.spare);
        let part = self.parts.back_mut().expect("there is always a part");
        let fits = |chunk: &Chunk| chunk.bytes.capacity() - chunk.bytes.len() >= wanted;
        if !part.chunks.back().is_some_and(fits) {
            let mut bytes = std::mem::take(spare);
            bytes.reserve_exact(wanted.max(CHUNK_BYTES));
            self.memory_bytes += bytes.capacity();
            part.chunks.push_back(Chunk { number: *number, bytes, offset: part.end_offset, end_position: 0 });
            *number += 1;
        }
        let chunk = part.chunks.back_mut().expect("just looked");
        let (before, place) = (chunk.bytes.len(), chunk.bytes.as_ptr());
        // The first bytes of a chunk may bring their own memory.
        self.memory_bytes -= chunk.bytes.capacity();
        fill(&mut chunk.bytes);
        self.memory_bytes += chunk.bytes.capacity();
        assert!(before == 0 || place == chunk.bytes.as_ptr(), "bytes that may be on their way to the disk do not move");
        chunk.end_position = position;
        part.end_offset += (chunk.bytes.len() - before) as u64;
        self.gathered_position = position;
    }

    /// What follows belongs to another file, which comes later.
    pub fn begin_part(&mut self) {
        self.parts.push_back(Part::new(self.gathered_position));
    }

    /// The file of the first part that has none. `replaces`: nothing that stands before it is needed any more.
    ///
    /// # Panics
    /// When no part waits for a file.
    pub fn take_file(&mut self, file: AppendFile<F>, replaces: bool) {
        let waiting = self.parts.iter().position(|part| part.file.is_none());
        let at = waiting.expect("a file comes to a part that waits for it");
        if replaces {
            self.needless = at;
        }
        let part = &mut self.parts[at];
        part.file = Some(file.file);
        part.end_offset += file.length_bytes;
    }

    /// The first part that waits for a file gets none: it goes on in the file before it.
    ///
    /// # Panics
    /// When no part waits, or there is no file before it.
    pub fn join_waiting(&mut self) {
        let waiting = self.parts.iter().position(|part| part.file.is_none());
        let before = waiting.and_then(|at| at.checked_sub(1)).expect("a part that waits stands behind another");
        let Some(joined) = self.parts.remove(before + 1) else { unreachable!("just found") };
        let part = &mut self.parts[before];
        let offset = part.end_offset;
        part.chunks.extend(joined.chunks.into_iter().map(|chunk| Chunk { offset: offset + chunk.offset, ..chunk }));
        part.end_offset += joined.end_offset;
    }

    /// No more files come: what waits for one is dropped.
    pub fn drop_waiting(&mut self) {
        let Some(at) = self.parts.iter().position(|part| part.file.is_none()) else { return };
        self.gathered_position = self.parts[at].begin_position;
        self.parts.truncate(at.max(1));
        if at == 0 {
            self.parts[0].chunks.clear();
        }
        self.memory_bytes = self.parts.iter().flat_map(|part| &part.chunks).map(|chunk| chunk.bytes.capacity()).sum();
    }

    /// Goes on to the next part when the first is done with. Nothing may be under way. True when bytes were dropped with it that
    /// are not needed any more.
    pub fn settle(&mut self) -> bool {
        let mut has_dropped = false;
        while let Some(next) = self.parts.get(1) {
            let next_position = next.begin_position;
            // Each part gets its file, also one that is empty, or goes on in the one before it.
            let awaits_file = self.parts[0].file.is_none() || next.file.is_none();
            if awaits_file || self.needless == 0 && self.durable_position < next_position {
                break;
            }
            has_dropped |= self.durable_position < next_position;
            self.needless = self.needless.saturating_sub(1);
            let first = self.parts.pop_front().expect("just looked");
            first.chunks.into_iter().for_each(|chunk| self.let_go(chunk.bytes));
            for position in [&mut self.written_position, &mut self.durable_position] {
                *position = next_position.max(*position);
            }
            let chunk =
                self.parts.iter().find_map(|part| part.chunks.front()).map_or(self.next_chunk, |next| next.number);
            (self.written, self.kept_from) = (Cursor { chunk, byte: 0 }, Cursor { chunk, byte: 0 });
        }
        has_dropped
    }

    /// Whether the first part is not needed any more: nothing is to be done for it.
    pub fn is_needless(&self) -> bool {
        self.needless > 0
    }

    /// Whether all bytes belong to one file, and that file has come.
    pub fn has_one_file(&self) -> bool {
        self.parts.len() == 1 && self.parts[0].file.is_some()
    }

    /// Whether the first part has a file, and bytes that are to be written there.
    pub fn has_to_write(&self) -> bool {
        self.parts[0].file.is_some() && self.written_position < self.first_end()
    }

    /// Whether the first part has a file, and bytes that no fsync has covered.
    pub fn has_to_sync(&self) -> bool {
        self.parts[0].file.is_some() && self.durable_position < self.first_end()
    }

    /// The position at the end of the first part.
    fn first_end(&self) -> u64 {
        self.parts.get(1).map_or(self.gathered_position, |next| next.begin_position)
    }

    /// What is to be written next.
    pub fn next_piece(&mut self) -> Option<Piece<'_, F>> {
        let part = &self.parts[0];
        let file = part.file.as_ref()?;
        let first = part.chunks.front()?.number;
        let mut chunk = part.chunks.get(self.written.chunk.checked_sub(first)? as usize)?;
        if self.written.byte == chunk.bytes.len() {
            chunk = part.chunks.get((self.written.chunk - first) as usize + 1)?;
            self.written = Cursor { chunk: chunk.number, byte: 0 };
        }
        let bytes = chunk.bytes.get(self.written.byte..).filter(|bytes| !bytes.is_empty())?;
        let until = Cursor { chunk: chunk.number, byte: chunk.bytes.len() };
        let offset = chunk.offset + self.written.byte as u64;
        Some(Piece { file, bytes, offset, reach: Reach { until, position: chunk.end_position } })
    }

    /// So many bytes of a piece are written. True when that is all of it.
    pub fn wrote(&mut self, count: usize, reach: Reach) -> bool {
        self.written.byte += count;
        assert!(self.written.byte <= reach.until.byte, "no more is written than was asked");
        let is_all = self.written == reach.until;
        if is_all {
            self.written_position = reach.position;
        }
        is_all
    }

    /// What an fsync would cover.
    pub fn next_sync(&self) -> Option<(&F, Reach)> {
        let file = self.parts[0].file.as_ref()?;
        Some((file, Reach { until: self.written, position: self.written_position }))
    }

    /// An fsync has succeeded. `is_writing`: a write is under way.
    pub fn synced(&mut self, reach: Reach, is_writing: bool) {
        assert!(reach.position >= self.durable_position, "what is durable stays so");
        self.durable_position = reach.position;
        self.forget_until(reach.until, is_writing);
    }

    /// What is written is not kept: no fsync is promised.
    pub fn drop_written(&mut self) {
        self.dropped_position = self.written_position;
        self.forget_until(self.written, false);
    }

    /// All that is not durable counts as not written. False when some of it was not kept, so that only another fsync can be tried.
    pub fn rewind(&mut self) -> bool {
        self.written = self.kept_from;
        self.written_position = self.durable_position.max(self.dropped_position);
        self.durable_position >= self.dropped_position
    }

    /// Nothing before this place is written again.
    fn forget_until(&mut self, place: Cursor, is_writing: bool) {
        self.kept_from = place;
        while let Some(chunk) = self.parts[0].chunks.front() {
            let is_through = chunk.number == place.chunk && place.byte == chunk.bytes.len() && !is_writing;
            let is_last = self.parts[0].chunks.len() == 1;
            if chunk.number >= place.chunk && !(is_through && is_last) {
                break;
            }
            let Some(chunk) = self.parts[0].chunks.pop_front() else { break };
            if chunk.number == place.chunk {
                // The parts behind this one may have it.
                let next = Cursor { chunk: place.chunk + 1, byte: 0 };
                (self.written, self.kept_from) = (next, next);
            }
            self.let_go(chunk.bytes);
        }
    }

    /// Memory of what is kept until an fsync covers it.
    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes as u64
    }

    /// Bytes that an fsync has not covered.
    #[cfg(test)]
    fn kept_bytes(&self) -> u64 {
        self.parts.iter().flat_map(|part| &part.chunks).map(|chunk| chunk.bytes.len() as u64).sum()
    }

    /// Bytes that are not written.
    pub fn unwritten_bytes(&self) -> u64 {
        // From the end: this runs in every turn, and most chunks are written and only wait for an fsync.
        let chunks = self.parts.iter().flat_map(|part| &part.chunks).rev();
        let unwritten = chunks.take_while(|chunk| chunk.number >= self.written.chunk);
        unwritten.map(|chunk| chunk.bytes.len() as u64).sum::<u64>().saturating_sub(self.written.byte as u64)
    }

    /// The memory of a chunk is free, or for the next one.
    fn let_go(&mut self, mut bytes: Vec<u8>) {
        self.memory_bytes -= bytes.capacity();
        if bytes.capacity() <= 2 * CHUNK_BYTES {
            bytes.clear();
            self.spare = bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> AppendFile<()> {
        AppendFile { file: (), length_bytes: 0, before_bytes: 0 }
    }

    /// A backlog with its first file that has these bytes.
    fn with(bytes: &[u8]) -> Backlog<()> {
        let mut backlog = Backlog::new(100);
        backlog.take_file(file(), false);
        gather(&mut backlog, bytes);
        backlog
    }

    fn gather(backlog: &mut Backlog<()>, bytes: &[u8]) {
        let position = backlog.gathered_position() + bytes.len() as u64;
        backlog.gather(bytes.len(), position, |room| room.extend_from_slice(bytes));
    }

    /// What one write writes, all of it, and where.
    fn write(backlog: &mut Backlog<()>) -> Option<(Vec<u8>, u64)> {
        let piece = backlog.next_piece()?;
        let (bytes, offset, reach) = (piece.bytes.to_vec(), piece.offset, piece.reach);
        assert!(backlog.wrote(bytes.len(), reach));
        Some((bytes, offset))
    }

    fn sync(backlog: &mut Backlog<()>) {
        let (_, reach) = backlog.next_sync().unwrap();
        backlog.synced(reach, false);
    }

    #[test]
    fn the_next_file_is_written_when_the_first_is_durable() {
        let mut backlog = with(b"first");
        backlog.begin_part();
        gather(&mut backlog, b"next");
        assert_eq!(write(&mut backlog), Some((b"first".to_vec(), 0)));
        assert_eq!(write(&mut backlog), None);
        assert!(!backlog.settle() && backlog.has_to_sync() && !backlog.has_to_write());
        sync(&mut backlog);
        assert_eq!(backlog.durable_position(), 105);
        assert!(!backlog.settle());
        assert_eq!(write(&mut backlog), None);
        backlog.take_file(file(), false);
        backlog.settle();
        assert_eq!(write(&mut backlog), Some((b"next".to_vec(), 0)));
        sync(&mut backlog);
        assert_eq!((backlog.durable_position(), backlog.kept_bytes()), (109, 0));
    }

    #[test]
    fn what_waits_for_a_file_that_is_not_to_be_goes_on_in_the_one_before() {
        for (has_written, has_synced) in [(false, false), (true, false), (true, true)] {
            let mut backlog = with(b"first");
            if has_written {
                write(&mut backlog);
            }
            backlog.begin_part();
            gather(&mut backlog, b"next");
            if has_synced {
                sync(&mut backlog);
                assert!(!backlog.settle());
            }
            backlog.begin_part();
            gather(&mut backlog, b"last");
            backlog.join_waiting();
            if !has_written {
                assert_eq!(write(&mut backlog), Some((b"first".to_vec(), 0)));
            }
            assert_eq!(write(&mut backlog), Some((b"next".to_vec(), 5)));
            assert_eq!((write(&mut backlog), backlog.unwritten_bytes()), (None, 4));
            backlog.join_waiting();
            assert_eq!(write(&mut backlog), Some((b"last".to_vec(), 9)));
            gather(&mut backlog, b"more");
            assert_eq!(write(&mut backlog), Some((b"more".to_vec(), 13)));
            sync(&mut backlog);
            assert_eq!((backlog.durable_position(), backlog.kept_bytes(), backlog.end_offset()), (117, 0, 17));
        }
    }

    #[test]
    fn what_is_written_takes_memory_until_it_is_durable() {
        let mut backlog = with(&[1; 10]);
        assert_eq!(backlog.memory_bytes(), CHUNK_BYTES as u64);
        gather(&mut backlog, &vec![2; 2 * CHUNK_BYTES]);
        backlog.begin_part();
        let position = backlog.gathered_position() + 1;
        backlog.gather(1, position, |bytes| {
            *bytes = Vec::with_capacity(7);
            bytes.push(3);
        });
        let memory_bytes = 3 * CHUNK_BYTES as u64 + 7;
        assert_eq!(backlog.memory_bytes(), memory_bytes);
        while write(&mut backlog).is_some() {}
        assert_eq!((backlog.unwritten_bytes(), backlog.memory_bytes()), (1, memory_bytes));
        sync(&mut backlog);
        backlog.settle();
        assert_eq!(backlog.memory_bytes(), 7);
        backlog.drop_waiting();
        assert_eq!(backlog.memory_bytes(), 0);
    }

    #[test]
    fn each_part_gets_its_file_even_if_nothing_is_in_it() {
        let mut backlog = with(b"first");
        write(&mut backlog);
        sync(&mut backlog);
        backlog.begin_part();
        backlog.begin_part();
        gather(&mut backlog, b"third");
        backlog.settle();
        backlog.take_file(file(), false);
        backlog.settle();
        assert_eq!(write(&mut backlog), None);
        backlog.take_file(file(), false);
        backlog.settle();
        assert_eq!(write(&mut backlog), Some((b"third".to_vec(), 0)));
    }

    #[test]
    fn what_is_replaced_is_not_written() {
        let mut backlog = with(b"first");
        backlog.begin_part();
        gather(&mut backlog, b"next");
        backlog.take_file(file(), true);
        assert!(backlog.is_needless() && backlog.settle() && !backlog.is_needless());
        assert_eq!((backlog.durable_position(), backlog.written_position()), (105, 105));
        assert_eq!(write(&mut backlog), Some((b"next".to_vec(), 0)));
    }

    #[test]
    fn what_an_fsync_did_not_cover_is_written_again() {
        let mut backlog = with(b"one");
        write(&mut backlog);
        sync(&mut backlog);
        gather(&mut backlog, b"two");
        assert_eq!(write(&mut backlog), Some((b"two".to_vec(), 3)));
        assert!(backlog.rewind());
        assert_eq!(write(&mut backlog), Some((b"two".to_vec(), 3)));
        // What was not kept cannot be, but another fsync can be tried.
        backlog.drop_written();
        assert!(!backlog.rewind() && backlog.has_to_sync());
        assert_eq!(write(&mut backlog), None);
        sync(&mut backlog);
        assert_eq!(backlog.durable_position(), 106);
    }

    #[test]
    fn what_waits_for_a_file_that_does_not_come_is_dropped() {
        let mut backlog = with(b"first");
        backlog.begin_part();
        gather(&mut backlog, b"next");
        backlog.drop_waiting();
        assert_eq!((backlog.gathered_position(), backlog.kept_bytes()), (105, 5));
        let mut backlog = Backlog::new(7);
        gather(&mut backlog, b"all");
        backlog.drop_waiting();
        assert!((backlog.gathered_position(), backlog.kept_bytes()) == (7, 0) && !backlog.has_to_sync());
    }
}
