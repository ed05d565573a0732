//! What waits to be sent: bytes in order, most of them copied into one buffer, large ones shared with the keyspace.
//!
//! A long reply becomes several pieces: what is written is never moved again, and what is sent is given back.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::base::account::{Account, DataBuffer};

/// A bulk of at least this many bytes is shared instead of copied, when its owner can share it.
pub const SHARED_BYTES_MIN: usize = DataBuffer::MOVED_BYTES_MIN;
/// The tail becomes a piece when it has come near the room that a tail behind a piece gets.
const PIECE_MIN_BYTES: usize = 240 * 1024;
const PIECE_ROOM_BYTES: usize = 256 * 1024;
/// An emptied buffer keeps at most this much memory.
const KEPT_CAPACITY_MAX: usize = 64 * 1024;
/// The memory of a buffer is asked for in each turn, so this many of its pieces stand for all.
const SAMPLED_PIECES: usize = 64;

enum Piece {
    Owned(Vec<u8>),
    Shared(Bytes),
}

impl Piece {
    fn bytes(&self) -> &[u8] {
        match self {
            Piece::Owned(bytes) => bytes,
            Piece::Shared(bytes) => bytes,
        }
    }

    fn borrowed_bytes(&self) -> usize {
        match self {
            Piece::Shared(bytes) if !bytes.is_unique() => bytes.len(),
            _ => 0,
        }
    }

    fn memory_bytes(&self) -> usize {
        match self {
            Piece::Owned(bytes) => bytes.capacity(),
            Piece::Shared(bytes) => bytes.len(),
        }
    }
}

/// An append-only queue of bytes, taken from its front.
#[derive(Default)]
pub struct ReplyBuffer {
    /// Before the tail, in order; only there once something was shared or much was written.
    pieces: VecDeque<Piece>,
    tail: Vec<u8>,
    /// Bytes of the first piece (or of the tail, when it is the first) that have been taken already.
    taken: usize,
    length: usize,
    /// What one reply may come to. Looked at where a piece ends: a reply grows beyond it by less than a piece.
    limit: Limit,
}

/// How far a reply may grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    pub length_bytes: usize,
    /// The same without bytes that have another owner too, such as a key.
    pub memory_bytes: usize,
}

impl Allowance {
    pub const UNLIMITED: Allowance = Allowance { length_bytes: usize::MAX, memory_bytes: usize::MAX };
}

/// Which part of its [`Allowance`] a reply has exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overrun {
    Length,
    Memory,
}

#[derive(Clone, Copy, Default)]
enum Limit {
    #[default]
    None,
    /// The lengths of the buffer from which on what is written is dropped.
    UpTo(Allowance),
    /// The reply is of no use any more.
    Exceeded(Overrun),
}

/// A place in a buffer that only grew since.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    pieces: usize,
    tail: usize,
    length: usize,
}

impl ReplyBuffer {
    pub const fn new() -> ReplyBuffer {
        ReplyBuffer { pieces: VecDeque::new(), tail: Vec::new(), taken: 0, length: 0, limit: Limit::None }
    }

    /// Allocates the tail, if that has no memory. It then stays work while it grows in the scope of data.
    #[inline(always)]
    pub fn allocate(&mut self) {
        if self.tail.capacity() == 0 {
            std::hint::cold_path();
            self.tail.reserve(1);
        }
    }

    #[inline]
    pub fn extend(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
        self.length += bytes.len();
        self.close_long_tail();
    }

    /// Appends through a closure that pushes to the end of the vector.
    #[inline]
    pub fn append(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let before = self.tail.len();
        write(&mut self.tail);
        self.length += self.tail.len() - before;
        self.close_long_tail();
    }

    #[inline]
    fn close_long_tail(&mut self) {
        if self.tail.len() >= PIECE_MIN_BYTES {
            self.close_tail();
        }
    }

    #[cold]
    fn close_tail(&mut self) {
        let _scope = Account::Work.enter();
        if self.is_cut_off() {
            self.length -= self.tail.len();
            self.tail.clear();
            return;
        }
        let tail = std::mem::replace(&mut self.tail, Vec::with_capacity(PIECE_ROOM_BYTES));
        self.pieces.push_back(Piece::Owned(tail));
        self.check_allowance(self.length);
    }

    /// Appends bytes without copying them.
    pub fn push_shared(&mut self, bytes: Bytes) {
        let _scope = Account::Work.enter();
        if bytes.is_empty() || self.is_cut_off() {
            return;
        }
        self.length += bytes.len();
        self.keep_tail();
        let piece = Piece::Shared(bytes);
        if let Limit::UpTo(end) = &mut self.limit {
            end.memory_bytes = end.memory_bytes.saturating_add(piece.borrowed_bytes());
        }
        self.pieces.push_back(piece);
        self.check_allowance(self.length);
    }

    /// Makes the tail a piece, unless it is empty.
    #[inline]
    fn keep_tail(&mut self) {
        if !self.tail.is_empty() {
            self.pieces.push_back(Piece::Owned(std::mem::take(&mut self.tail)));
        }
    }

    /// Cuts the reply off if the allowance is less than a buffer of this length.
    fn check_allowance(&mut self, length: usize) {
        match self.limit {
            Limit::UpTo(end) if length > end.length_bytes => self.limit = Limit::Exceeded(Overrun::Length),
            Limit::UpTo(end) if length > end.memory_bytes => self.limit = Limit::Exceeded(Overrun::Memory),
            _ => {}
        }
    }

    /// The most bytes for which [`ReplyBuffer::expect`] returns true. A short reply always has room.
    #[inline]
    pub fn room_bytes(&self) -> usize {
        match self.limit {
            Limit::None => usize::MAX,
            Limit::UpTo(end) => end.length_bytes.min(end.memory_bytes).saturating_sub(self.length).max(PIECE_MIN_BYTES),
            Limit::Exceeded(_) => 0,
        }
    }

    /// Announces that at least so many bytes of the buffer's own will follow. If they have no room, cuts the reply off now and
    /// returns false, so that its writer need not prepare them.
    #[inline]
    pub fn expect(&mut self, bytes: usize) -> bool {
        if bytes > self.room_bytes() && !self.is_cut_off() {
            let _scope = Account::Work.enter();
            // After a cut, the tail is dropped. It may have earlier replies.
            self.keep_tail();
            self.check_allowance(self.length.saturating_add(bytes));
        }
        !self.is_cut_off()
    }

    /// Lets what follows grow by about so much at most; what is written beyond is dropped, until `end_allowance`.
    #[inline]
    pub fn allow(&mut self, allowance: Allowance) {
        self.limit = Limit::UpTo(Allowance {
            length_bytes: self.length.saturating_add(allowance.length_bytes),
            memory_bytes: self.length.saturating_add(allowance.memory_bytes),
        });
    }

    /// Raises the memory that the allowance leaves to at least so many bytes.
    pub fn allow_memory(&mut self, bytes: usize) {
        if let Limit::UpTo(end) = &mut self.limit {
            end.memory_bytes = end.memory_bytes.max(self.length.saturating_add(bytes));
        }
    }

    /// An empty buffer that may grow as far as this one still may.
    pub fn with_same_allowance(&self) -> ReplyBuffer {
        let mut other = ReplyBuffer::new();
        if let Limit::UpTo(end) = self.limit {
            other.allow(Allowance {
                length_bytes: end.length_bytes.saturating_sub(self.length),
                memory_bytes: end.memory_bytes.saturating_sub(self.length),
            });
        }
        other
    }

    /// Whether something was dropped, or will be: whoever writes may stop.
    #[inline]
    pub fn is_cut_off(&self) -> bool {
        matches!(self.limit, Limit::Exceeded(_))
    }

    /// Ends what `allow` began, and says why the reply was cut off, if it was.
    #[inline]
    pub fn end_allowance(&mut self) -> Option<Overrun> {
        if let Limit::Exceeded(overrun) = std::mem::take(&mut self.limit) { Some(overrun) } else { None }
    }

    /// How many of the last `count` bytes have no other owner.
    #[inline]
    pub fn own_bytes_of_last(&self, count: usize) -> usize {
        let mut own_bytes = count;
        let mut seen_bytes = self.tail.len();
        for piece in self.pieces.iter().rev() {
            seen_bytes += piece.bytes().len();
            if seen_bytes > count {
                break;
            }
            own_bytes -= piece.borrowed_bytes();
        }
        own_bytes
    }

    /// Bytes that wait.
    #[inline]
    pub fn len_bytes(&self) -> usize {
        self.length
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Capacity held, shared bytes counted whole. The unused capacity of many pieces is an estimate.
    pub fn memory_bytes(&self) -> usize {
        let unused_bytes = self.estimate(|piece| piece.memory_bytes() - piece.bytes().len());
        self.pieces_bytes() + unused_bytes + self.tail.capacity()
    }

    /// About the part of that memory which has another owner too, such as a key.
    pub fn borrowed_bytes(&self) -> usize {
        self.estimate(Piece::borrowed_bytes)
    }

    fn pieces_bytes(&self) -> usize {
        self.taken + self.length - self.tail.len()
    }

    /// The sum of `bytes_of` over all pieces, judged by the last ones.
    fn estimate(&self, bytes_of: impl Fn(&Piece) -> usize) -> usize {
        let sample = self.pieces.iter().rev().take(SAMPLED_PIECES);
        let bytes: usize = sample.clone().map(bytes_of).sum();
        if self.pieces.len() <= SAMPLED_PIECES {
            return bytes;
        }
        let sampled_bytes: usize = sample.map(|piece| piece.bytes().len()).sum();
        (bytes as u128 * self.pieces_bytes() as u128 / sampled_bytes.max(1) as u128) as usize
    }

    /// The sizes of the allocations that the buffer owns. Bytes that have another owner too are not among them.
    pub fn allocations(&self) -> impl Iterator<Item = usize> {
        let owned = self.pieces.iter().filter(|piece| piece.borrowed_bytes() == 0).map(Piece::memory_bytes);
        owned.chain([self.tail.capacity(), self.pieces.capacity() * size_of::<Piece>()])
    }

    /// The pieces to send, in order, at most `max` of them.
    pub fn slices(&self, max: usize) -> impl Iterator<Item = &[u8]> {
        let all = self.pieces.iter().map(Piece::bytes).chain(std::iter::once(self.tail.as_slice()));
        let taken = self.taken;
        all.enumerate()
            .map(move |(index, bytes)| if index == 0 { &bytes[taken..] } else { bytes })
            .filter(|bytes| !bytes.is_empty())
            .take(max)
    }

    /// All bytes, if they are in the tail. They are unless there are many, or some are shared.
    #[inline]
    pub fn as_slice(&self) -> Option<&[u8]> {
        self.pieces.is_empty().then(|| &self.tail[self.taken..])
    }

    /// Drops `count` bytes from the front.
    #[inline]
    pub fn advance(&mut self, mut count: usize) {
        assert!(count <= self.length);
        self.length -= count;
        while let Some(first) = self.pieces.front() {
            let left = first.bytes().len() - self.taken;
            if count < left {
                self.taken += count;
                return;
            }
            count -= left;
            self.taken = 0;
            self.pieces.pop_front();
        }
        self.taken += count;
        if self.taken == self.tail.len() {
            self.taken = 0;
            self.tail.clear();
            if self.tail.capacity() > KEPT_CAPACITY_MAX {
                self.tail = Vec::new();
            }
        }
    }

    /// Moves `count` bytes from the front to the end of `other`; shared pieces stay shared.
    #[inline]
    pub fn drain_into(&mut self, other: &mut ReplyBuffer, mut count: usize) {
        assert!(count <= self.length);
        if self.pieces.is_empty() {
            other.extend(&self.tail[self.taken..self.taken + count]);
            self.advance(count);
            return;
        }
        while count > 0 {
            let step = match self.pieces.front() {
                None => {
                    other.extend(&self.tail[self.taken..self.taken + count]);
                    count
                }
                Some(Piece::Owned(bytes)) => {
                    let step = (bytes.len() - self.taken).min(count);
                    other.extend(&bytes[self.taken..self.taken + step]);
                    step
                }
                Some(Piece::Shared(bytes)) => {
                    let step = (bytes.len() - self.taken).min(count);
                    other.push_shared(bytes.slice(self.taken..self.taken + step));
                    step
                }
            };
            self.advance(step);
            count -= step;
        }
    }

    /// Moves all bytes of `other` to the end. They are copied only if some were taken from its front.
    pub fn take_all_of(&mut self, other: &mut ReplyBuffer) {
        let _scope = Account::Work.enter();
        if other.is_cut_off() {
            self.keep_tail();
            self.limit = other.limit;
        }
        if other.taken > 0 || other.is_empty() {
            return other.drain_into(self, other.length);
        }
        self.keep_tail();
        self.pieces.append(&mut other.pieces);
        self.tail = std::mem::take(&mut other.tail);
        self.length += std::mem::take(&mut other.length);
    }

    pub fn mark(&self) -> Mark {
        Mark { pieces: self.pieces.len(), tail: self.tail.len(), length: self.length }
    }

    /// Takes back everything appended since the mark.
    pub fn truncate_to(&mut self, mark: Mark) {
        if self.pieces.len() > mark.pieces {
            self.tail = match self.pieces.drain(mark.pieces..).next() {
                Some(Piece::Owned(bytes)) if mark.tail > 0 => bytes,
                _ => Vec::new(),
            };
        }
        self.tail.truncate(mark.tail);
        self.length = mark.length;
    }

    /// Takes back the last `count` bytes. They must not begin within shared bytes.
    pub fn drop_last(&mut self, mut count: usize) {
        self.length -= count;
        while count > self.tail.len() {
            count -= std::mem::take(&mut self.tail).len();
            match self.pieces.pop_back().expect("the buffer has so many bytes") {
                Piece::Owned(bytes) => self.tail = bytes,
                Piece::Shared(bytes) => count -= bytes.len(),
            }
        }
        self.tail.truncate(self.tail.len() - count);
        self.tail.shrink_to_fit();
    }

    /// Inserts bytes at the mark: the header of an array whose length was not known before.
    pub fn insert_at(&mut self, mark: Mark, bytes: &[u8]) {
        if self.is_cut_off() {
            // The place may be among what was dropped.
            return;
        }
        self.length += bytes.len();
        let target = match self.pieces.get_mut(mark.pieces) {
            None => &mut self.tail,
            Some(Piece::Owned(owned)) => owned,
            Some(Piece::Shared(_)) => {
                assert!(mark.tail == 0, "bytes before a shared piece are a piece of their own");
                self.pieces.insert(mark.pieces, Piece::Owned(bytes.to_vec()));
                return;
            }
        };
        // What comes after the mark moves up once; it was written a moment ago and is in the cache.
        let moved = target.len() - mark.tail;
        target.resize(target.len() + bytes.len(), 0);
        target.copy_within(mark.tail..mark.tail + moved, mark.tail + bytes.len());
        target[mark.tail..mark.tail + bytes.len()].copy_from_slice(bytes);
    }

    /// Empties it; a buffer that has grown large gives its memory back.
    pub fn clear(&mut self) {
        self.pieces.clear();
        self.taken = 0;
        self.length = 0;
        self.tail.clear();
        if self.tail.capacity() > KEPT_CAPACITY_MAX {
            self.tail = Vec::new();
        }
    }

    /// Gives all memory back: an idle connection holds none.
    pub fn release(&mut self) {
        assert!(self.is_empty());
        *self = ReplyBuffer::new();
    }

    /// A copy of everything in one vector.
    pub fn to_vec(&self) -> Vec<u8> {
        let mut all = Vec::with_capacity(self.length);
        self.slices(usize::MAX).for_each(|slice| all.extend_from_slice(slice));
        all
    }

    /// Like [`ReplyBuffer::to_vec`], without a copy if the bytes are in one piece.
    pub fn into_vec(self) -> Vec<u8> {
        if self.pieces.is_empty() && self.taken == 0 { self.tail } else { self.to_vec() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mixed() -> ReplyBuffer {
        let mut buffer = ReplyBuffer::new();
        buffer.extend(b"ab");
        buffer.push_shared(Bytes::from_static(b"CDE"));
        buffer.push_shared(Bytes::from_static(b"FG"));
        buffer.extend(b"hi");
        buffer
    }

    #[test]
    fn bytes_come_out_in_order_however_they_are_taken() {
        for first in 0..=9 {
            for second in 0..=9 - first {
                let mut buffer = mixed();
                let mut out = ReplyBuffer::new();
                buffer.drain_into(&mut out, first);
                buffer.drain_into(&mut out, second);
                assert_eq!(out.to_vec(), &b"abCDEFGhi"[..first + second]);
                assert_eq!(buffer.to_vec(), &b"abCDEFGhi"[first + second..]);
                buffer.advance(buffer.len_bytes());
                assert!(buffer.is_empty());
            }
        }
    }

    #[test]
    fn the_last_bytes_are_dropped_from_any_piece() {
        for count in [0, 1, 2, 4, 7, 8, 9] {
            let mut buffer = mixed();
            buffer.drop_last(count);
            assert_eq!((buffer.len_bytes(), &buffer.to_vec()[..]), (9 - count, &b"abCDEFGhi"[..9 - count]));
        }
    }

    #[test]
    fn truncation_takes_back_what_came_after_the_mark() {
        let mut buffer = ReplyBuffer::new();
        buffer.extend(b"ab");
        let mark = buffer.mark();
        buffer.extend(b"cd");
        buffer.push_shared(Bytes::from_static(b"EF"));
        buffer.extend(b"g");
        buffer.truncate_to(mark);
        assert_eq!(buffer.to_vec(), b"ab");
        buffer.extend(b"z");
        assert_eq!(buffer.to_vec(), b"abz");
        let mut buffer = ReplyBuffer::new();
        buffer.push_shared(Bytes::from_static(b"EF"));
        let mark = buffer.mark();
        buffer.push_shared(Bytes::from_static(b"GH"));
        buffer.truncate_to(mark);
        assert_eq!(buffer.to_vec(), b"EF");
        assert_eq!(buffer.len_bytes(), 2);
    }

    #[test]
    fn what_goes_beyond_the_allowance_is_dropped() {
        for shared in [false, true] {
            let mut buffer = ReplyBuffer::new();
            buffer.extend(b"before");
            let mark = buffer.mark();
            buffer.allow(Allowance { length_bytes: 1 << 20, ..Allowance::UNLIMITED });
            for _ in 0..100 {
                let value = vec![b'x'; 100_000];
                if shared {
                    buffer.push_shared(Bytes::from(value))
                } else {
                    buffer.extend(&value)
                }
                let nested = buffer.mark();
                buffer.extend(b"y");
                buffer.insert_at(nested, b"z");
            }
            assert!(buffer.is_cut_off());
            assert!(
                (1 << 20..(1 << 20) + 2 * PIECE_ROOM_BYTES).contains(&buffer.len_bytes()),
                "{}",
                buffer.len_bytes()
            );
            assert!(buffer.memory_bytes() < 3 << 20);
            assert!(buffer.end_allowance() == Some(Overrun::Length) && !buffer.is_cut_off());
            assert_eq!(buffer.to_vec().len(), buffer.len_bytes());
            // The end of one reply; the next is another matter.
            buffer.truncate_to(mark);
            buffer.allow(Allowance { length_bytes: 1 << 20, ..Allowance::UNLIMITED });
            buffer.extend(b" and after");
            assert!(buffer.end_allowance().is_none());
            assert_eq!(buffer.to_vec(), b"before and after");
        }
    }

    #[test]
    fn bytes_that_are_expected_cut_a_reply_off_only_if_they_have_no_room() {
        for (length_bytes, memory_bytes, room_bytes, overrun) in [
            (1 << 20, 2 << 20, 1 << 20, Overrun::Length),
            (2 << 20, 1 << 20, 1 << 20, Overrun::Memory),
            (usize::MAX, 0, PIECE_MIN_BYTES, Overrun::Memory),
        ] {
            let mut buffer = ReplyBuffer::new();
            buffer.extend(b"an earlier reply");
            assert!(buffer.expect(usize::MAX));
            buffer.allow(Allowance { length_bytes, memory_bytes });
            assert_eq!(buffer.room_bytes(), room_bytes);
            assert!(buffer.expect(room_bytes) && !buffer.expect(room_bytes + 1) && !buffer.expect(0));
            assert_eq!(buffer.end_allowance(), Some(overrun));
        }
    }

    #[test]
    fn earlier_replies_stay_whatever_is_written_after_a_cut() {
        for earlier_bytes in [0, 10, PIECE_MIN_BYTES - 1] {
            let (mut buffer, earlier) = (ReplyBuffer::new(), vec![b'e'; earlier_bytes]);
            buffer.extend(&earlier);
            let mark = buffer.mark();
            buffer.allow(Allowance { length_bytes: 1 << 20, ..Allowance::UNLIMITED });
            assert!(!buffer.expect(2 << 20));
            (0..300).for_each(|_| buffer.extend(&[b'x'; 1000]));
            buffer.truncate_to(mark);
            assert!(
                buffer.end_allowance().is_some() && buffer.len_bytes() == earlier_bytes && buffer.to_vec() == earlier
            );
        }
    }

    #[test]
    fn a_header_is_inserted_where_the_mark_was() {
        for shared_before in [false, true] {
            for shared_after in [false, true] {
                let mut buffer = ReplyBuffer::new();
                if shared_before {
                    buffer.push_shared(Bytes::from_static(b"AB"));
                } else {
                    buffer.extend(b"AB");
                }
                let mark = buffer.mark();
                if shared_after {
                    buffer.push_shared(Bytes::from_static(b"cd"));
                }
                buffer.extend(b"ef");
                buffer.insert_at(mark, b"*1");
                let expected: &[u8] = if shared_after { b"AB*1cdef" } else { b"AB*1ef" };
                assert_eq!(buffer.to_vec(), expected, "{shared_before} {shared_after}");
                assert_eq!(buffer.len_bytes(), expected.len());
            }
        }
    }
}
