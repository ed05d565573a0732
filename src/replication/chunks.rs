//! The memory into which a replica receives its primary's stream.
//!
//! ```text
//! chunk   | block | block | pending bytes | room                |
//!           the log and     the parser      the kernel, while it is lent
//!           the cores
//! ```
//!
//! Bytes stay where they were received. Only these are copied: the incomplete unit at the end of a chunk, a piece that is
//! too short for the log to keep, and large units, which would leave much of their chunks unused. A huge unit is never in
//! memory twice.

use std::ops::Deref;

use bytes::{Buf, BytesMut};

use super::log::{Block, HUGE_BYTES_MIN, Piece};

/// The usual size of a chunk. The log keeps no longer block.
pub const CHUNK_BYTES: usize = 256 << 10;
/// The size of a chunk for the longest receives.
pub const CHUNK_BYTES_MAX: usize = 2 << 20;
/// The log keeps no shorter block, so less room than this is not lent.
const BLOCK_BYTES_MIN: usize = 4 << 10;

/// The pending bytes, and the room behind them.
#[derive(Default)]
pub struct ChunkBuffer {
    bytes: BytesMut,
    /// The size of the chunk, if it was made for many pending bytes. The log must not keep parts of it.
    grown_bytes: Option<usize>,
    /// The room right behind the pending bytes is lent.
    is_lent: bool,
}

impl ChunkBuffer {
    /// How many bytes can be appended without a new chunk.
    pub fn room_bytes(&self) -> usize {
        self.bytes.capacity() - self.bytes.len()
    }

    /// Appends a copy of `bytes`.
    pub fn extend(&mut self, bytes: &[u8]) {
        if self.room_bytes() < bytes.len() {
            self.begin_chunk(bytes.len());
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// Lends the room: an empty buffer with a capacity of at least 4 KiB. `wanted_bytes` only sets the size of a new chunk.
    pub fn lend_room(&mut self, wanted_bytes: usize) -> BytesMut {
        if self.room_bytes() < BLOCK_BYTES_MIN {
            self.begin_chunk(wanted_bytes.clamp(BLOCK_BYTES_MIN, CHUNK_BYTES_MAX / 2));
        }
        self.is_lent = true;
        self.bytes.split_off(self.bytes.len())
    }

    /// Takes the room back, and appends what has been written to it.
    pub fn return_room(&mut self, room: BytesMut) {
        match std::mem::take(&mut self.is_lent) {
            true => self.bytes.unsplit(room),
            false => self.extend(&room),
        }
    }

    /// Removes the first `length` bytes, and gives them to `take`. They are a block if `needs_block` is true, or if the log
    /// can keep them.
    pub fn take_front(&mut self, length: usize, needs_block: bool, take: impl FnOnce(Piece<'_>)) {
        let rest_bytes = self.len() - length;
        match self.grown_bytes {
            None if length >= BLOCK_BYTES_MIN => take(self.split_block(length).into()),
            Some(size) if length >= HUGE_BYTES_MIN || needs_block && length >= size / 4 * 3 => {
                take(self.split_block(length).into());
                self.begin_chunk(0);
            }
            grown_bytes => {
                let front = &self.bytes[..length];
                take(if needs_block { Block::from(front.to_vec()).into() } else { front.into() });
                self.remove_front(length);
                // A chunk that has grown is kept only while large units keep coming.
                if grown_bytes.is_some_and(|size| rest_bytes < BLOCK_BYTES_MIN || length + rest_bytes < size / 4) {
                    self.begin_chunk(0);
                }
            }
        }
    }

    /// Removes the first `length` bytes without a copy.
    pub fn split_block(&mut self, length: usize) -> Block {
        self.bytes.split_to(length).freeze().into()
    }

    /// Removes the first `length` bytes. Their memory is used again, unless the rest must stay next to the lent room.
    fn remove_front(&mut self, length: usize) {
        if self.is_lent {
            return self.bytes.advance(length);
        }
        self.bytes.copy_within(length.., 0);
        self.bytes.truncate(self.len() - length);
    }

    /// Moves the pending bytes to a new chunk with at least so much room.
    fn begin_chunk(&mut self, room_bytes: usize) {
        let size = (self.len() + room_bytes).next_power_of_two().max(CHUNK_BYTES);
        if self.len() > CHUNK_BYTES_MAX / 2 && !self.is_lent {
            // The allocator can move a block without having it twice.
            self.bytes.reserve(size - self.len());
            self.grown_bytes = Some(self.bytes.capacity());
            return;
        }
        let mut bytes = BytesMut::with_capacity(size);
        bytes.extend_from_slice(&self.bytes);
        let grown_bytes = (self.len() > size / 8 || size > CHUNK_BYTES_MAX).then_some(size);
        *self = ChunkBuffer { bytes, grown_bytes, is_lent: false };
    }
}

impl Deref for ChunkBuffer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Gives `append` the piece, in parts that the log can keep if it is a long block of a chunk.
pub fn divide_for_log(piece: Piece<'_>, mut append: impl FnMut(Piece<'_>)) {
    match piece {
        Piece::Shared(block) if (CHUNK_BYTES + 1..=CHUNK_BYTES_MAX).contains(&block.len()) => {
            let bytes = block.into_bytes();
            bytes.chunks(CHUNK_BYTES).for_each(|part| append(Block::from(bytes.slice_ref(part)).into()));
        }
        piece => append(piece),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;
    use crate::replication::log::Log;

    #[test]
    fn the_log_keeps_the_bytes_where_they_were_received() {
        for length in [BLOCK_BYTES_MIN, CHUNK_BYTES / 2, 3 * CHUNK_BYTES] {
            let (mut buffer, mut log) = (ChunkBuffer::default(), Log::default());
            log.keep();
            let [address, _] = [10, length].map(|count| {
                let mut room = buffer.lend_room(length);
                room.resize(count, b'x');
                let address = room.as_ptr();
                buffer.return_room(room);
                address
            });
            buffer.take_front(length, false, |piece| divide_for_log(piece, |part| log.append(part)));
            let last = log.piece_at(length as u64 - 1, 1).unwrap();
            assert_eq!((last.as_ptr(), buffer.len()), (address.wrapping_add(length - 1), 10));
        }
    }

    #[test]
    fn the_log_shares_a_huge_unit_until_it_needs_only_its_end() {
        let (mut buffer, mut log) = (ChunkBuffer::default(), Log::default());
        log.keep();
        let unit: Vec<u8> = (0..251).collect::<Vec<u8>>().repeat(HUGE_BYTES_MIN / 200);
        unit.chunks(100_000).for_each(|part| buffer.extend(part));
        let address = buffer.as_ptr();
        buffer.take_front(unit.len(), false, |piece| log.append(piece));
        log.trim(1 << 20, Some(log.end() - 10));
        assert_eq!(log.piece_at(log.begin(), 1).unwrap().as_ptr(), address.wrapping_add(log.begin() as usize));
        log.trim(1 << 20, None);
        let kept: Vec<u8> = log.pieces_from(log.begin()).flat_map(|piece| piece.to_vec()).collect();
        assert!(kept.len() >= 1 << 20 && unit.ends_with(&kept));
        assert!(log.memory_bytes() < 1_200_000 && buffer.room_bytes() <= CHUNK_BYTES);
    }

    #[test]
    fn all_bytes_leave_in_order_whatever_happens_while_the_room_is_lent() {
        let (mut buffer, mut random) = (ChunkBuffer::default(), Random::new(1));
        let source: Vec<u8> = (0..251).collect::<Vec<u8>>().repeat(200_000);
        let (mut received, mut taken, mut lent) = (0, 0, None::<BytesMut>);
        while received + CHUNK_BYTES_MAX < source.len() {
            let most = 1 << random.below(21);
            let mut length = random.below(most) as usize;
            match random.below(5) {
                0 => {
                    buffer.extend(&source[received..][..length]);
                    received += length;
                }
                1 | 2 => match lent.take() {
                    None => lent = Some(buffer.lend_room(length)),
                    Some(mut room) => {
                        length = length.min(room.capacity());
                        room.extend_from_slice(&source[received..][..length]);
                        buffer.return_room(room);
                        received += length;
                    }
                },
                choice => {
                    length = buffer.len().saturating_sub(length);
                    buffer.take_front(length, choice == 3, |piece| assert!(*piece == source[taken..][..length]));
                    taken += length;
                }
            }
            assert_eq!(buffer.len(), received - taken);
        }
    }
}
