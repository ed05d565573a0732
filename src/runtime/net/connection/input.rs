//! The requests that a connection has received and that have not begun.

use std::collections::VecDeque;
use std::ops::Range;

use crate::resp::{ArgsBuf, Parse, RequestLimits, RequestParser};

/// `shrink` keeps buffers up to this size.
const KEPT_BYTES: usize = 4 * 1024;
/// `trim` keeps buffers up to this size.
const TRIMMED_BYTES_MIN: usize = 32 * 1024;
/// A larger buffer grows only by half, because its free room counts against `maxmemory-work`.
const DOUBLED_BYTES_MAX: usize = 512 * 1024;

/// Whether more input has a place in the line for memory (`server::claims`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InputRoom {
    #[default]
    Unclaimed,
    Awaited,
    Granted,
}

/// First come the requests in `parsed`, then the bytes in the buffer.
#[derive(Default)]
pub struct Input {
    pub parser: RequestParser,
    /// The request that had to wait, and those that were parsed ahead with it.
    pub parsed: VecDeque<ArgsBuf>,
    pub room: InputRoom,
    buffer: Vec<u8>,
    /// The bytes of `buffer` before this have been used.
    start: usize,
    /// The largest length of `buffer` since `shrink` was called.
    peak_bytes: usize,
}

impl Input {
    /// Whether the buffer has no unused bytes.
    #[inline]
    pub fn is_buffer_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Whether there may be a request that has not begun.
    pub fn has_requests(&self) -> bool {
        !self.parsed.is_empty() || !self.buffer.is_empty()
    }

    #[inline]
    pub fn append(&mut self, bytes: &[u8]) {
        let length = self.buffer.len();
        if length > DOUBLED_BYTES_MAX && self.buffer.capacity() - length < bytes.len() {
            self.buffer.reserve_exact(bytes.len().max(length / 2));
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Lends the buffer, with the position of its first unused byte. It must come back with [`Input::give_back`].
    pub fn lend(&mut self) -> (Vec<u8>, usize) {
        self.peak_bytes = self.peak_bytes.max(self.buffer.len());
        (std::mem::take(&mut self.buffer), std::mem::take(&mut self.start))
    }

    /// Takes the buffer back. Only the bytes in `unused` are still needed.
    pub fn give_back(&mut self, mut buffer: Vec<u8>, unused: Range<usize>) {
        buffer.truncate(unused.end);
        // Moving the rest each time would be quadratic for a pipeline in which every request waits.
        if unused.start >= unused.len() {
            buffer.drain(..unused.start);
        } else {
            self.start = unused.start;
        }
        self.buffer = buffer;
    }

    /// See [`RequestParser::lend_large`].
    pub fn lend_large(&mut self, room_bytes_min: usize) -> Option<(Vec<u8>, usize)> {
        self.parser.lend_large(self.buffer.len() - self.start, room_bytes_min)
    }

    /// Frees the spare room of a large buffer whose requests have run. Each client would keep it for its next request otherwise.
    pub fn trim(&mut self) {
        let rest = &self.buffer[self.start..];
        if self.buffer.capacity() > TRIMMED_BYTES_MIN.max(4 * rest.len()) {
            (self.buffer, self.start, self.peak_bytes) = (rest.to_vec(), 0, 0);
        }
    }

    /// The bytes of requests that are not parsed yet, including the collected part of a large argument.
    #[inline]
    pub fn len_bytes(&self) -> usize {
        self.buffer.len() - self.start + self.parser.memory_bytes()
    }

    /// Like `len_bytes`, but counted as in Redis: while a large argument is being collected, only the arguments of its
    /// request count.
    pub fn query_buffer_bytes(&self) -> usize {
        match self.parser.collected_bytes() {
            0 => self.buffer.len() - self.start,
            collected => collected,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let parsed_bytes: usize = self.parsed.iter().flat_map(ArgsBuf::allocations).sum();
        self.buffer.capacity() + self.parser.memory_bytes() + parsed_bytes
    }

    /// Bytes that are allocated for the rest of a large request, and are not resident.
    pub fn unfilled_bytes(&self) -> usize {
        let is_growing = self.buffer.len() > TRIMMED_BYTES_MIN.max(self.peak_bytes.saturating_sub(1));
        self.parser.unfilled_bytes() + if is_growing { self.buffer.capacity() - self.buffer.len() } else { 0 }
    }

    /// The command's name in the request that is being parsed, if that has arrived.
    pub fn arriving_name(&self) -> Option<&[u8]> {
        let parsed = self.buffer[self.start..].get(..self.parser.parsed_bytes())?;
        self.parser.args(parsed).get(0)
    }

    /// Whether the buffer has so much of one request that this must not be copied.
    #[inline]
    pub fn has_huge_request(&self) -> bool {
        self.parser.parsed_bytes() > DOUBLED_BYTES_MAX
    }

    /// Parses more of such a request. Once it is complete, it takes the buffer with it. So it is not copied when it waits, and its
    /// memory is free as soon as it has run. Returns `None` until then, and after an error.
    pub fn take_huge_request(&mut self, limits: &RequestLimits) -> Option<ArgsBuf> {
        let bytes = match self.parser.parse(&self.buffer[self.start..], limits) {
            Parse::Request { bytes } => bytes,
            Parse::Incomplete { keep } => {
                self.buffer.truncate(self.start + keep);
                return None;
            }
            Parse::Error(_) => return None,
        };
        let start = std::mem::take(&mut self.start);
        let rest = self.buffer[start + bytes..].to_vec();
        let mut request = std::mem::replace(&mut self.buffer, rest);
        request.truncate(start + bytes);
        request.drain(..start);
        request.shrink_to_fit();
        self.peak_bytes = 0;
        Some(self.parser.take_args(request).into_shared())
    }

    /// Frees an empty buffer if it is far larger than the requests since the last call have needed.
    pub fn shrink(&mut self) {
        let peak_bytes = std::mem::take(&mut self.peak_bytes);
        if self.buffer.capacity() > KEPT_BYTES && peak_bytes < self.buffer.capacity() / 2 {
            self.release();
        }
    }

    /// Frees the buffer if it is empty.
    pub fn release(&mut self) {
        if !self.has_requests() {
            (self.buffer, self.parsed, self.parser) = Default::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_input_keeps_no_table_of_arguments() {
        let mut input = Input::default();
        let limits = crate::resp::RequestLimits { bulk_bytes_max: 100, authenticated: true };
        _ = input.parser.parse(format!("*999\r\n{}", "$1\r\nk\r\n".repeat(999)).as_bytes(), &limits);
        input.parser.next();
        assert!(input.memory_bytes() > 999);
        input.release();
        assert_eq!(input.memory_bytes(), 0);
    }

    #[test]
    fn used_bytes_are_removed_when_they_are_the_larger_part() {
        let mut input = Input::default();
        input.append(b"abcdef");
        for (used, rest, length) in [(1, "bcdef", 6), (1, "cdef", 6), (1, "def", 3), (3, "", 0)] {
            let (buffer, start) = input.lend();
            let end = buffer.len();
            input.give_back(buffer, start + used..end);
            assert_eq!((&input.buffer[input.start..], input.buffer.len()), (rest.as_bytes(), length));
        }
    }
}
