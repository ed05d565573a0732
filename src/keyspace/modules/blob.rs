//! A string among the stored fields of a module's value. A long one is in pieces, which are freed as they are read. So its
//! value does not need the memory twice.

use std::borrow::Cow;
use std::collections::VecDeque;

/// The bytes of a blob that have not been read.
#[derive(Debug, Default)]
pub struct Blob<'a> {
    first: Cow<'a, [u8]>,
    /// How much of `first` has been read.
    read_bytes: usize,
    later: VecDeque<Vec<u8>>,
    left_bytes: usize,
}

impl<'a> From<Cow<'a, [u8]>> for Blob<'a> {
    fn from(first: Cow<'a, [u8]>) -> Blob<'a> {
        Blob { left_bytes: first.len(), first, ..Blob::default() }
    }
}

impl Blob<'_> {
    /// The size of the pieces.
    pub const PIECE_BYTES: usize = 256 << 10;

    /// Appends bytes.
    pub fn push(&mut self, mut bytes: &[u8]) {
        self.left_bytes += bytes.len();
        while !bytes.is_empty() {
            match self.later.back_mut().filter(|last| last.len() < Self::PIECE_BYTES) {
                None => self.later.push_back(Vec::with_capacity(Self::PIECE_BYTES)),
                Some(last) => {
                    let (now, rest) = bytes.split_at(bytes.len().min(Self::PIECE_BYTES - last.len()));
                    last.extend_from_slice(now);
                    bytes = rest;
                }
            }
        }
    }

    pub fn len(&self) -> usize {
        self.left_bytes
    }

    pub fn is_empty(&self) -> bool {
        self.left_bytes == 0
    }

    /// All bytes, if they are in one piece and none has been read.
    pub fn in_one_piece(&self) -> Option<&[u8]> {
        (self.read_bytes == 0 && self.later.is_empty()).then_some(&self.first)
    }

    /// Moves up to `count` bytes to `out`.
    pub fn read(&mut self, count: usize, out: &mut Vec<u8>) {
        let mut count = count.min(self.left_bytes);
        self.left_bytes -= count;
        while count > 0 {
            if self.read_bytes == self.first.len() {
                (self.first, self.read_bytes) = (self.later.pop_front().unwrap_or_default().into(), 0);
            }
            let piece = &self.first[self.read_bytes..];
            let piece = &piece[..piece.len().min(count)];
            out.extend_from_slice(piece);
            self.read_bytes += piece.len();
            count -= piece.len();
        }
    }

    /// The next `count` bytes, or all that are left.
    pub fn take(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(count.min(self.left_bytes));
        self.read(count, &mut bytes);
        bytes
    }

    pub fn into_vec(mut self) -> Vec<u8> {
        self.take(usize::MAX)
    }
}
