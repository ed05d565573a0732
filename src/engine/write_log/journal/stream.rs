//! Units of commands that are written once, and that all readers get as slices of the same `chunks`.
//!
//! ```text
//! a chunk   | sealed: readers have slices | closed units | the open unit | room |
//! ```

use std::ops::Range;

use bytes::Bytes;

use super::chunks::Chunks;
use super::records::{Entry, Kind, Record, Run, Unit};
use crate::base::account::Account;
use crate::replication::log::Block;

/// By the length of a word: the end of the line before it, and the line with that length. Short ones are filled up.
static WORD_HEADS: [[u8; 8]; 1000] = {
    let mut heads = [[0; 8]; 1000];
    let mut length = 0;
    while length < heads.len() {
        let hundreds = b'0' + (length / 100) as u8;
        let tens = b'0' + (length / 10 % 10) as u8;
        let ones = b'0' + (length % 10) as u8;
        heads[length] = match length {
            0..10 => [b'\r', b'\n', b'$', ones, b'\r', b'\n', 0, 0],
            10..100 => [b'\r', b'\n', b'$', tens, ones, b'\r', b'\n', 0],
            _ => [b'\r', b'\n', b'$', hundreds, tens, ones, b'\r', b'\n'],
        };
        length += 1;
    }
    heads
};

/// Who gets some units.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Readers {
    pub file: bool,
    pub log: bool,
}

/// The units of one core, or the merged ones of all.
#[derive(Default)]
pub(super) struct Stream {
    chunks: Chunks,
    /// The length of the closed units. They begin the tail of `chunks`, and the ranges below count from there.
    closed_bytes: usize,
    /// Those that take the units from this stream itself.
    readers: Readers,
    /// The closed units for which the file gets other bytes, in their order.
    stand_ins: Vec<(Range<usize>, Vec<u8>)>,
    /// The file's copy of slices with such units.
    copies: Chunks,
    /// The closed units that go to core 0's merge.
    units: Vec<Unit>,
    /// What is sealed and has not been taken, by reader.
    pub for_file: Vec<Bytes>,
    pub for_log: Vec<Block>,
    pub for_merge: Vec<Record>,
}

impl Stream {
    #[inline]
    pub fn readers(&self) -> Readers {
        self.readers
    }

    /// Sets who gets the units that are closed from now on.
    pub fn set_readers(&mut self, readers: Readers) {
        self.seal();
        self.readers = readers;
    }

    /// The bytes of the open unit.
    #[inline]
    pub fn open_unit(&self) -> &[u8] {
        &self.chunks.tail[self.closed_bytes..]
    }

    /// Appends to the open unit.
    #[inline(always)]
    pub fn write(&mut self, bytes: &[u8]) {
        match bytes.len() <= self.chunks.room_bytes() {
            true => self.chunks.tail.extend_from_slice(bytes),
            false => self.write_to_next_chunk(bytes),
        }
    }

    /// Appends a command to the open unit, as a RESP array.
    #[inline]
    pub fn write_command<'a>(&mut self, words: impl ExactSizeIterator<Item = &'a [u8]>) {
        self.begin_command(words.len());
        for word in words {
            self.begin_word(word.len());
            self.write(word);
        }
        self.end_command();
    }

    #[cold]
    pub fn write_select(&mut self, db: u16) {
        self.write_command([&b"SELECT"[..], itoa::Buffer::new().format(db).as_bytes()].into_iter());
    }

    /// Begins a command of so many words. Whatever follows ends its line, which saves one write for each word.
    #[inline(always)]
    pub fn begin_command(&mut self, words_count: usize) {
        match words_count {
            0..10 => self.write(&(u16::from_le_bytes(*b"*0") + ((words_count as u16) << 8)).to_le_bytes()),
            _ => self.write_number(b"*", words_count, b""),
        }
    }

    /// Appends what stands before a word of this length.
    #[inline(always)]
    pub fn begin_word(&mut self, length: usize) {
        let Some(head) = WORD_HEADS.get(length) else { return self.write_number(b"\r\n$", length, b"\r\n") };
        // A piece of a known size needs no call of `memcpy`.
        self.write(head);
        let unused_bytes = usize::from(length < 10) + usize::from(length < 100);
        self.chunks.tail.truncate(self.chunks.tail.len() - unused_bytes);
    }

    #[inline(always)]
    pub fn end_command(&mut self) {
        self.write(b"\r\n");
    }

    #[inline(never)]
    fn write_number<const BEFORE: usize, const AFTER: usize>(
        &mut self,
        before: &[u8; BEFORE],
        number: usize,
        after: &[u8; AFTER],
    ) {
        self.write(before);
        self.write(itoa::Buffer::new().format(number).as_bytes());
        self.write(after);
    }

    /// Inserts bytes at the beginning of the open unit.
    pub fn prepend(&mut self, bytes: &[u8]) {
        self.write(bytes);
        let unit = &mut self.chunks.tail[self.closed_bytes..];
        unit.copy_within(..unit.len() - bytes.len(), bytes.len());
        unit[..bytes.len()].copy_from_slice(bytes);
    }

    /// Closes what is written, and gives the readers `bytes` behind it without a copy. `block_of` tells the log what they are.
    pub fn share(&mut self, bytes: &Bytes, block_of: fn(Bytes) -> Block) {
        self.close(self.open_unit().len());
        self.seal();
        self.for_file.extend(self.readers.file.then(|| bytes.clone()));
        self.for_log.extend(self.readers.log.then(|| block_of(bytes.clone())));
    }

    /// Removes the open unit.
    pub fn drop_open_unit(&mut self) {
        self.chunks.tail.truncate(self.closed_bytes);
    }

    /// Gives the merge this range of the open unit. [`Stream::close`] must follow before anything more is written.
    #[inline]
    pub fn add_for_merge(&mut self, entry: Entry, range: Range<usize>) {
        let range = self.closed_bytes + range.start..self.closed_bytes + range.end;
        match self.units.last_mut() {
            // What a core runs for its own clients in one turn has one timestamp.
            Some(last) if last.entry == entry && entry.kind == Kind::Commands && last.range.end == range.start => {
                last.range.end = range.end;
            }
            _ => self.units.push(Unit { entry, range }),
        }
    }

    /// Closes the first `length` bytes of the open unit.
    #[inline]
    pub fn close(&mut self, length: usize) {
        self.closed_bytes += length;
    }

    /// Like [`Stream::close`], but the file gets `stand_in` in their place.
    pub fn close_with(&mut self, length: usize, stand_in: Vec<u8>) {
        if self.readers.file {
            self.stand_ins.push((self.closed_bytes..self.closed_bytes + length, stand_in));
        }
        self.close(length);
    }

    #[inline]
    pub fn has_for_file(&self) -> bool {
        self.readers.file && self.closed_bytes > 0 || !self.for_file.is_empty()
    }

    #[inline]
    pub fn has_for_log(&self) -> bool {
        self.readers.log && self.closed_bytes > 0 || !self.for_log.is_empty()
    }

    #[inline]
    pub fn has_for_merge(&self) -> bool {
        !(self.units.is_empty() && self.for_merge.is_empty())
    }

    /// Adds the closed units to the lists of their readers.
    #[inline]
    pub fn seal(&mut self) {
        if self.closed_bytes > 0 {
            self.seal_closed();
        }
    }

    fn seal_closed(&mut self) {
        let slice = self.chunks.tail.split_to(std::mem::take(&mut self.closed_bytes)).freeze();
        self.chunks.end_large_chunk();
        if !self.units.is_empty() {
            let _scope = Account::Work.enter();
            // Each other size would take a page of the allocator on each core.
            let mut units = Vec::with_capacity(self.units.len().next_power_of_two());
            units.append(&mut self.units);
            self.for_merge.push(Record::Run(Run { bytes: slice.clone(), units }));
        }
        if self.readers.log {
            self.for_log.push(Block::of_journal(slice.clone()));
        }
        if !self.stand_ins.is_empty() {
            self.copy_for_file(&slice);
        } else if self.readers.file {
            self.for_file.push(slice);
        }
    }

    /// Gives the file a copy with the stand-ins. Pieces of the slice would keep all of it in memory until an fsync.
    fn copy_for_file(&mut self, slice: &[u8]) {
        let length = pieces_with(slice, &self.stand_ins).map(<[u8]>::len).sum();
        if self.copies.room_bytes() < length {
            self.copies.grow(length);
        }
        if length > 0 {
            pieces_with(slice, &self.stand_ins).for_each(|piece| self.copies.tail.extend_from_slice(piece));
            self.for_file.push(self.copies.tail.split().freeze());
            self.copies.end_large_chunk();
        }
        self.stand_ins.clear();
    }

    #[cold]
    #[inline(never)]
    fn write_to_next_chunk(&mut self, bytes: &[u8]) {
        self.seal();
        self.chunks.grow(bytes.len());
        self.chunks.tail.extend_from_slice(bytes);
    }

    /// The memory of all chunks, also of those that only readers still need.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.chunks.memory_bytes() + self.copies.memory_bytes()
    }

    /// As [`Chunks::reclaim_oldest`].
    pub fn reclaim(&mut self) {
        self.chunks.reclaim_oldest();
    }

    /// As [`Chunks::free_spares`].
    pub fn free_spares(&mut self) {
        self.chunks.free_spares();
        self.copies.free_spares();
    }

    /// Frees memory as [`Chunks::trim`] does. Without `is_in_use`, no chunk is kept for further units.
    pub fn trim(&mut self, periods_count: usize, is_in_use: bool) {
        /// The lists keep room for so many items.
        const KEPT_COUNT: usize = 256;
        for chunks in [&mut self.chunks, &mut self.copies] {
            if !is_in_use {
                chunks.end_newest();
            }
            chunks.trim(periods_count);
        }
        self.stand_ins.shrink_to(KEPT_COUNT);
        self.units.shrink_to(KEPT_COUNT);
        self.for_merge.shrink_to(KEPT_COUNT);
    }
}

/// The pieces of `bytes` when each range is replaced by its stand-in. The ranges are in order and do not overlap.
pub(super) fn pieces_with<'a>(
    bytes: &'a [u8],
    stand_ins: &'a [(Range<usize>, Vec<u8>)],
) -> impl Iterator<Item = &'a [u8]> {
    let rest = &bytes[stand_ins.last().map_or(0, |(range, _)| range.end)..];
    let mut begin = 0;
    let pairs = stand_ins.iter().flat_map(move |(range, stand_in)| {
        [&bytes[std::mem::replace(&mut begin, range.end)..range.start], stand_in.as_slice()]
    });
    pairs.chain([rest])
}
