//! The format of a tail, without I/O: two *segments* that are filled in turn. All numbers are little-endian.
//!
//! ```text
//! 0    "slotcore-tail-1\n"
//! 16   for each segment, four words of 8 bytes:
//!        sequence   the number of the incremental file in the manifest
//!        start      the offset in that file of the segment's first byte
//!        written    how far the file is known to be written: 32 signed bits from `start`, then their complement
//!        seal       the length in 32 bits, then the low half of the CRC64 of `sequence`, `start` and the bytes; 0 if empty
//! 80   the bytes of the first segment, and in the other half those of the second
//! ```
//!
//! The seal is stored last and in one step, so a kill leaves a valid tail. A tail counts only while it *overlaps* its file:
//! both have some of the same bytes. That is how a start knows that they belong together.

use std::ops::Range;
use std::sync::atomic::{Ordering, compiler_fence};

use crate::persistence::aof::format::FileEnd;
use crate::persistence::rdb::Checksum;

const MAGIC: &[u8; 16] = b"slotcore-tail-1\n";
const WORD_BYTES: usize = 8;
const WORDS_COUNT: usize = 4;
const HEAD_BYTES: usize = MAGIC.len() + 2 * WORDS_COUNT * WORD_BYTES;

#[derive(Clone, Copy)]
enum Word {
    Sequence,
    Start,
    Written,
    Seal,
}

impl Word {
    fn position(self, segment: usize) -> usize {
        MAGIC.len() + (segment * WORDS_COUNT + self as usize) * WORD_BYTES
    }
}

/// The bytes of a tail. The simulation can end the process between two stores.
pub trait Memory {
    fn len_bytes(&self) -> usize;

    /// Stores happen in their order. One of an aligned word happens whole or not at all.
    fn store(&mut self, position: usize, bytes: &[u8]);
}

impl Memory for [u8] {
    fn len_bytes(&self) -> usize {
        self.len()
    }

    #[inline(always)]
    fn store(&mut self, position: usize, bytes: &[u8]) {
        self[position..][..bytes.len()].copy_from_slice(bytes);
        compiler_fence(Ordering::SeqCst);
    }
}

/// The size of a tail whose segments have this size.
pub fn tail_bytes(segment_bytes: usize) -> usize {
    HEAD_BYTES + 2 * segment_bytes
}

/// A new tail whose segments have this size.
pub fn empty_tail(segment_bytes: usize) -> Vec<u8> {
    let mut tail = vec![0; tail_bytes(segment_bytes)];
    tail[..MAGIC.len()].copy_from_slice(MAGIC);
    tail
}

/// All that [`Segments::copy`] can change in a tail of this size, if it is given `room_bytes`.
pub fn used_ranges(tail_bytes: usize, room_bytes: usize) -> [Range<usize>; 2] {
    let second = HEAD_BYTES + segment_bytes(tail_bytes);
    [0..HEAD_BYTES + room_bytes, second..second + room_bytes]
}

/// What the writer of a tail knows of it. It never reads the tail.
#[derive(Default)]
pub struct Segments {
    /// The segment that is being filled: its index, its file, and the offsets of its bytes there.
    current: usize,
    sequence: u64,
    offsets: Range<u64>,
    checksum: Checksum,
    /// The file has all bytes before this offset, which is at most `offsets.end`.
    written_offset: u64,
    /// The tail has an earlier `written_offset`.
    owes_written: bool,
    overlaps: bool,
}

impl Segments {
    /// Copies those bytes of a file at the offsets `unwritten` that the tail lacks, if they fit half of `room_bytes`. All before
    /// them must be written, also in earlier files. Returns true if the tail has them all, and counts.
    ///
    /// It uses only the first `room_bytes` of each segment. That number may change from call to call.
    pub fn copy<'a, S: Iterator<Item = &'a [u8]>>(
        &mut self,
        tail: &mut (impl Memory + ?Sized),
        room_bytes: usize,
        sequence: u64,
        unwritten: &Range<u64>,
        slices_from: impl FnOnce(u64) -> S,
    ) -> bool {
        let segment_bytes = segment_bytes(tail.len_bytes());
        assert!(room_bytes <= segment_bytes, "the room is part of a segment");
        let continues = sequence == self.sequence && unwritten.start <= self.offsets.end;
        let start = if continues { self.offsets.end } else { unwritten.start };
        if unwritten.end - start > room_bytes as u64 / 2 {
            return false;
        }
        self.store_owed(tail);
        if !continues {
            *self = Segments { current: self.current, sequence, written_offset: start, ..Segments::default() };
            self.begin_segment(tail, start);
        } else if unwritten.end - self.offsets.start > room_bytes as u64 {
            // The other segment is needed until the current one overlaps the file.
            if self.written_offset <= self.offsets.start {
                return false;
            }
            self.begin_segment(tail, start);
        }
        for slice in slices_from(start) {
            tail.store(HEAD_BYTES + self.current * segment_bytes + self.length() as usize, slice);
            self.checksum.update(slice);
            self.offsets.end += slice.len() as u64;
        }
        assert!(self.offsets.end == unwritten.end, "the slices are the unwritten bytes");
        self.store(tail, Word::Seal, seal(self.length(), &self.checksum));
        self.overlaps
    }

    /// Notes that a file is written up to here. A later file means that this one is whole, or needless.
    pub fn note_written(&mut self, end: FileEnd) {
        let offset = match end.sequence.cmp(&self.sequence) {
            std::cmp::Ordering::Less => return,
            std::cmp::Ordering::Equal => end.length_bytes.min(self.offsets.end),
            std::cmp::Ordering::Greater => self.offsets.end,
        };
        if offset > self.written_offset {
            self.written_offset = offset;
            self.owes_written = true;
        }
    }

    /// Stores how far the file is written. Until then a start would add these bytes again if somebody cut them from the file.
    #[inline]
    pub fn store_owed(&mut self, tail: &mut (impl Memory + ?Sized)) {
        if self.owes_written {
            self.owes_written = false;
            self.overlaps = true;
            self.store_written(tail);
        }
    }

    /// Whether [`Segments::store_owed`] would make a store.
    pub fn owes_store(&self) -> bool {
        self.owes_written
    }

    /// Whether the tail has bytes that the file may lack.
    pub fn has_unwritten(&self) -> bool {
        self.written_offset < self.offsets.end
    }

    fn length(&self) -> u32 {
        (self.offsets.end - self.offsets.start) as u32
    }

    fn begin_segment(&mut self, tail: &mut (impl Memory + ?Sized), start: u64) {
        self.current = 1 - self.current;
        self.offsets = start..start;
        self.checksum = checksum_of_place(self.sequence, start);
        self.store(tail, Word::Seal, 0);
        self.store(tail, Word::Sequence, self.sequence);
        self.store(tail, Word::Start, start);
        self.store_written(tail);
    }

    fn store_written(&self, tail: &mut (impl Memory + ?Sized)) {
        self.store(tail, Word::Written, with_complement(self.written_offset.wrapping_sub(self.offsets.start) as u32));
    }

    #[inline(always)]
    fn store(&self, tail: &mut (impl Memory + ?Sized), word: Word, value: u64) {
        tail.store(word.position(self.current), &value.to_le_bytes());
    }
}

/// Consecutive bytes of one file, as a tail has them.
#[derive(Debug)]
pub struct Excerpt {
    pub sequence: u64,
    /// The offset of the first byte.
    pub start: u64,
    pub bytes: Vec<u8>,
    written_offset: u64,
}

/// A tail is not as any writer leaves it.
#[derive(Debug, PartialEq, Eq)]
pub struct Damaged;

impl Excerpt {
    /// Reads a tail. Returns `None` if no reply has depended on bytes that only the tail has.
    ///
    /// # Errors
    /// The tail is cut off, or a checksum is wrong.
    pub fn read(tail: &[u8]) -> Result<Option<Excerpt>, Damaged> {
        // Its creation was interrupted, or has not reached the disk.
        if tail.iter().skip(MAGIC.len()).all(|byte| *byte == 0) {
            return Ok(None);
        }
        let mut both: Vec<Excerpt> =
            Excerpt::of_segment(tail, 0)?.into_iter().chain(Excerpt::of_segment(tail, 1)?).collect();
        both.sort_by_key(|segment| (segment.sequence, segment.start));
        let Some(mut last) = both.pop() else { return Ok(None) };
        if let Some(first) = both.pop().filter(|first| (first.sequence, first.end()) == (last.sequence, last.start)) {
            last = Excerpt { start: first.start, bytes: [first.bytes, last.bytes].concat(), ..last };
        }
        if last.written_offset < last.start {
            return Err(Damaged);
        }
        Ok((last.start < last.written_offset && last.written_offset < last.end()).then_some(last))
    }

    /// The bytes that the file lacks. `found` is what it has from `start` on. Returns `None` if it is another file, or has
    /// been changed.
    pub fn missing_after(&self, found: &[u8]) -> Option<&[u8]> {
        let (both, missing) = self.bytes.split_at(found.len().min(self.bytes.len()));
        (both.len() as u64 >= self.written_offset - self.start && found.starts_with(both)).then_some(missing)
    }

    /// The offset behind the last byte.
    pub fn end(&self) -> u64 {
        self.start.saturating_add(self.bytes.len() as u64)
    }

    fn of_segment(tail: &[u8], index: usize) -> Result<Option<Excerpt>, Damaged> {
        let head = tail.get(..HEAD_BYTES).filter(|head| head.starts_with(MAGIC)).ok_or(Damaged)?;
        let [sequence, start, written, stored_seal] = [Word::Sequence, Word::Start, Word::Written, Word::Seal]
            .map(|word| u64::from_le_bytes(std::array::from_fn(|at| head[word.position(index) + at])));
        if stored_seal == 0 {
            return Ok(None);
        }
        let length = stored_seal as u32;
        let bytes = tail[HEAD_BYTES + index * segment_bytes(tail.len())..].get(..length as usize).ok_or(Damaged)?;
        let mut checksum = checksum_of_place(sequence, start);
        checksum.update(bytes);
        if stored_seal != seal(length, &checksum) || written != with_complement(written as u32) {
            return Err(Damaged);
        }
        let written_offset = start.checked_add_signed(i64::from(written as i32)).ok_or(Damaged)?;
        Ok(Some(Excerpt { sequence, start, bytes: bytes.to_vec(), written_offset }))
    }
}

fn segment_bytes(tail_bytes: usize) -> usize {
    (tail_bytes - HEAD_BYTES) / 2
}

fn checksum_of_place(sequence: u64, start: u64) -> Checksum {
    let mut checksum = Checksum::new();
    checksum.update([sequence.to_le_bytes(), start.to_le_bytes()].as_flattened());
    checksum
}

fn seal(length: u32, checksum: &Checksum) -> u64 {
    u64::from(length) | checksum.value() << 32
}

fn with_complement(number: u32) -> u64 {
    u64::from(number) | u64::from(!number) << 32
}

#[cfg(test)]
mod tests;
