//! The memory of a journal: chunks that one core fills, that readers on any core share, and that it then fills again.
//!
//! The core keeps a handle of each chunk. So no reader ever frees one, and the memory stays in that core's balance.

use std::collections::VecDeque;

use bytes::BytesMut;

use crate::base::block_size::block_bytes;
pub(super) use crate::replication::log::CHUNK_BYTES;

/// The chunks of one stream.
#[derive(Default)]
pub(super) struct Chunks {
    /// The end of the newest chunk, which no reader has yet. It must never be filled beyond its capacity.
    pub tail: BytesMut,
    /// The size of that chunk, or 0 if there is none.
    newest_bytes: usize,
    /// The earlier chunks that readers may still have, with their sizes. The oldest comes first.
    shared: VecDeque<(BytesMut, usize)>,
    spare: Vec<BytesMut>,
    memory_bytes: usize,
    /// How many chunks have been begun since the last [`Chunks::trim`].
    begun_count: usize,
    /// How many spare chunks the last call of it would have kept.
    kept_count: usize,
}

impl Chunks {
    /// How many bytes can be appended to the tail.
    #[inline(always)]
    pub fn room_bytes(&self) -> usize {
        self.tail.capacity() - self.tail.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Moves the tail to another chunk that has room for `more_bytes` behind it.
    pub fn grow(&mut self, more_bytes: usize) {
        /// Room for the short arguments that may follow a large value.
        const SLACK_BYTES: usize = 1024;
        self.reclaim_oldest();
        let size_bytes = match self.tail.len() + more_bytes {
            ..=CHUNK_BYTES => CHUNK_BYTES,
            needed_bytes => (needed_bytes + SLACK_BYTES).max(2 * self.tail.len()),
        };
        if self.newest_bytes > CHUNK_BYTES && self.tail.capacity() == self.newest_bytes {
            // No reader has a part of this chunk. The allocator can move it without having it twice.
            self.tail.reserve(size_bytes - self.tail.len());
            self.memory_bytes += block_bytes(self.tail.capacity()) - block_bytes(self.newest_bytes);
            self.newest_bytes = self.tail.capacity();
            return;
        }
        let mut next = self.spare.pop_if(|_| size_bytes == CHUNK_BYTES).unwrap_or_else(|| {
            self.memory_bytes += block_bytes(size_bytes);
            BytesMut::with_capacity(size_bytes)
        });
        next.extend_from_slice(&self.tail);
        self.begun_count += 1;
        self.replace_newest(next, size_bytes);
    }

    /// Ends a chunk that was made for one large unit, so that later units do not keep it allocated.
    #[inline]
    pub fn end_large_chunk(&mut self) {
        if self.newest_bytes > CHUNK_BYTES && self.tail.is_empty() {
            self.replace_newest(BytesMut::new(), 0);
        }
    }

    /// Frees the chunks that no reader has. It keeps as many as `periods_count` periods like the one since the last call
    /// would fill: an fsync gives back a second's chunks at once, and new memory would cost page faults. After the writes
    /// have ended, each call keeps a quarter less.
    pub fn trim(&mut self, periods_count: usize) {
        for _ in 0..self.shared.len() {
            let oldest = self.shared.pop_front();
            oldest.into_iter().for_each(|(chunk, size_bytes)| self.put_back(chunk, size_bytes));
        }
        self.kept_count = (std::mem::take(&mut self.begun_count) * periods_count).max(self.kept_count * 3 / 4);
        let kept_count = self.spare.len().min(self.kept_count);
        self.memory_bytes -= (self.spare.len() - kept_count) * block_bytes(CHUNK_BYTES);
        self.spare.truncate(kept_count);
    }

    /// Frees all chunks that no reader has.
    pub fn free_spares(&mut self) {
        self.reclaim_oldest();
        self.memory_bytes -= self.spare.drain(..).count() * block_bytes(CHUNK_BYTES);
    }

    /// Gives up the newest chunk if nothing is being written to it.
    pub fn end_newest(&mut self) {
        if self.tail.is_empty() {
            self.replace_newest(BytesMut::new(), 0);
        }
    }

    fn replace_newest(&mut self, chunk: BytesMut, size_bytes: usize) {
        let mut earlier = std::mem::replace(&mut self.tail, chunk);
        earlier.clear();
        let earlier_bytes = std::mem::replace(&mut self.newest_bytes, size_bytes);
        if earlier_bytes > 0 {
            self.put_back(earlier, earlier_bytes);
        }
    }

    /// Takes back the chunks that no reader has, and frees the large ones. Readers give them up in the order in which they
    /// have got them.
    pub fn reclaim_oldest(&mut self) {
        while let Some((chunk, size_bytes)) = self.shared.pop_front_if(|(chunk, bytes)| chunk.try_reclaim(*bytes)) {
            self.put_back(chunk, size_bytes);
        }
    }

    fn put_back(&mut self, mut chunk: BytesMut, size_bytes: usize) {
        if !chunk.try_reclaim(size_bytes) {
            self.shared.push_back((chunk, size_bytes));
        } else if size_bytes == CHUNK_BYTES {
            self.spare.push(chunk);
        } else {
            self.memory_bytes -= block_bytes(size_bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(chunks: &mut Chunks, size_bytes: usize) -> bytes::Bytes {
        chunks.grow(size_bytes);
        chunks.tail.resize(size_bytes, 7);
        chunks.tail.split().freeze()
    }

    #[test]
    fn a_chunk_is_filled_again_only_when_its_readers_are_done() {
        let mut chunks = Chunks::default();
        let [first, second, third] = [(); 3].map(|()| fill(&mut chunks, CHUNK_BYTES));
        let address = first.as_ptr();
        assert!(address != second.as_ptr() && address != third.as_ptr());
        drop(first);
        assert_eq!(fill(&mut chunks, CHUNK_BYTES).as_ptr(), address);
        assert_eq!(chunks.memory_bytes(), 3 * CHUNK_BYTES);
    }

    #[test]
    fn without_spares_only_the_newest_chunk_and_those_of_readers_stay() {
        let mut chunks = Chunks::default();
        let _being_read = [(); 5].map(|()| fill(&mut chunks, CHUNK_BYTES)).into_iter().nth(3);
        chunks.trim(10);
        assert_eq!(chunks.memory_bytes(), 5 * CHUNK_BYTES);
        chunks.free_spares();
        assert_eq!(chunks.memory_bytes(), 2 * CHUNK_BYTES);
    }

    #[test]
    fn chunks_are_freed_when_the_writes_have_ended() {
        let mut chunks = Chunks::default();
        drop([1, 1, 9].map(|count| fill(&mut chunks, count * CHUNK_BYTES)));
        chunks.end_large_chunk();
        chunks.trim(10);
        assert_eq!(chunks.memory_bytes(), 2 * CHUNK_BYTES);
        (0..10).for_each(|_| chunks.trim(10));
        assert_eq!(chunks.memory_bytes(), 0);
    }
}
