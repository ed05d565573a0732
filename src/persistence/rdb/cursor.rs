//! Reading the pieces of the format: lengths, strings, numbers.
//!
//! ```text
//! length   00llllll                        6 bits
//!          01llllll llllllll               14 bits
//!          10000000, 4 bytes               32 bits, big-endian
//!          10000001, 8 bytes               64 bits, big-endian
//! string   length, bytes
//!          11000000, 1 byte                an integer: its decimal digits
//!          11000001, 2 bytes, 11000010, 4 bytes    the same, little-endian
//!          11000011, length, length, bytes         compressed to the first length from the second
//! ```
//!
//! [`Cursor`] makes values of the bytes; [`string_end`] and [`length`] serve who only looks for ends and may have to wait for
//! more. No announced length is believed: what is allocated is bounded by the bytes that there can be.

use std::borrow::Cow;

use super::error::RdbError;
use super::feed::{Feed, Purpose, STEP_BYTES};
use super::types::{ENCODED_INT8, ENCODED_INT16, ENCODED_INT32, ENCODED_LZF, STRING};
use crate::base::lzf::{self, Expander};
use crate::keyspace::modules::Blob;

/// Why a scan cannot go on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Stop {
    /// Only with so many bytes in all.
    More(u64),
    /// At no time.
    Damage(&'static str),
}

const CUT_OFF: &str = "the data end in the middle of a value";
const STRING_FOR_LENGTH: &str = "a string stands where a length belongs";
const UNKNOWN_ENCODING: &str = "a string has an unknown encoding";
pub(super) const BYTES_BEHIND: &str = "bytes are left behind the value";

/// What a length field holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Prefix {
    Length(u64),
    /// The string that follows is encoded in this way.
    Encoded(u8),
}

/// The length field at `at`, and where it ends.
#[inline(always)]
fn prefix(bytes: &[u8], at: usize) -> Result<(Prefix, usize), Stop> {
    let rest = bytes.get(at..).unwrap_or_default();
    let more = |size: usize| Stop::More(at as u64 + size as u64);
    let first = *rest.first().ok_or_else(|| more(1))?;
    let (value, size) = match first {
        0..0x40 => (u64::from(first), 1),
        0x40..0x80 => {
            let second = *rest.get(1).ok_or_else(|| more(2))?;
            (u64::from(first & 0x3f) << 8 | u64::from(second), 2)
        }
        0x80 => {
            let value = rest.get(1..).and_then(<[u8]>::first_chunk).ok_or_else(|| more(5))?;
            (u64::from(u32::from_be_bytes(*value)), 5)
        }
        0x81 => {
            let value = rest.get(1..).and_then(<[u8]>::first_chunk).ok_or_else(|| more(9))?;
            (u64::from_be_bytes(*value), 9)
        }
        0x82..0xc0 => return Err(Stop::Damage("a length has an unknown form")),
        0xc0.. => return Ok((Prefix::Encoded(first & 0x3f), at + 1)),
    };
    Ok((Prefix::Length(value), at + size))
}

/// The length at `at`, and where it ends.
#[inline]
pub(super) fn length(bytes: &[u8], at: usize) -> Result<(u64, usize), Stop> {
    match prefix(bytes, at)? {
        (Prefix::Length(length), end) => Ok((length, end)),
        (Prefix::Encoded(_), _) => Err(Stop::Damage(STRING_FOR_LENGTH)),
    }
}

/// Where the string at `at` ends, whether its bytes are there yet or not.
#[inline(always)]
pub(super) fn string_end(bytes: &[u8], at: usize) -> Result<u64, Stop> {
    let (prefix, at) = prefix(bytes, at)?;
    let (at, size) = match prefix {
        Prefix::Length(length) => (at, length),
        Prefix::Encoded(ENCODED_INT8) => (at, 1),
        Prefix::Encoded(ENCODED_INT16) => (at, 2),
        Prefix::Encoded(ENCODED_INT32) => (at, 4),
        Prefix::Encoded(ENCODED_LZF) => {
            let (compressed, at) = length(bytes, at)?;
            let (_, at) = length(bytes, at)?;
            (at, compressed)
        }
        Prefix::Encoded(_) => return Err(Stop::Damage(UNKNOWN_ENCODING)),
    };
    (at as u64).checked_add(size).ok_or(Stop::Damage("a string announces more bytes than there can be"))
}

/// The length of the string at `at` once it is expanded. `None` if it is not compressed.
pub(super) fn expanded_length(bytes: &[u8], at: usize) -> Option<u64> {
    let (Prefix::Encoded(ENCODED_LZF), at) = prefix(bytes, at).ok()? else { return None };
    Some(length(bytes, length(bytes, at).ok()?.1).ok()?.0)
}

/// The end of the string at `at`, once all of it is there.
pub(super) fn whole_string_end(bytes: &[u8], at: usize) -> Result<usize, Stop> {
    let end = string_end(bytes, at)?;
    usize::try_from(end).ok().filter(|end| *end <= bytes.len()).ok_or(Stop::More(end))
}

/// A string as it was stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Text<'a> {
    Integer(i32),
    Bytes(Cow<'a, [u8]>),
}

impl<'a> Text<'a> {
    pub fn into_bytes(self) -> Cow<'a, [u8]> {
        match self {
            Text::Integer(integer) => Cow::Owned(itoa::Buffer::new().format(integer).as_bytes().to_vec()),
            Text::Bytes(bytes) => bytes,
        }
    }
}

/// What stands before the bytes of a string.
#[derive(Clone, Copy)]
enum Head {
    Integer(i32),
    Plain {
        length: usize,
    },
    /// `length` is what so many stored bytes can stand for.
    Compressed {
        stored_bytes: usize,
        length: usize,
    },
}

/// The stored bytes of a value, and how far they are read. Errors tell the offset of the piece that is wrong.
///
/// With a feed it can pause. If it also has no bytes of its own, it reads those of the feed. A clone is then good only for errors.
#[derive(Clone)]
pub(super) struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
    feed: Option<&'a Feed<'a>>,
}

impl<'a> Cursor<'a> {
    pub fn new(bytes: &'a [u8]) -> Cursor<'a> {
        Cursor { bytes, at: 0, feed: None }
    }

    pub fn with_feed(bytes: &'a [u8], feed: &'a Feed<'a>) -> Cursor<'a> {
        Cursor { bytes, at: 0, feed: Some(feed) }
    }

    /// An error about what begins here.
    pub fn error(&self, reason: &'static str) -> RdbError {
        RdbError::new(self.at, reason)
    }

    /// What is not read yet, of bytes that are all there.
    pub fn rest(&self) -> &'a [u8] {
        self.bytes.get(self.at..).unwrap_or_default()
    }

    /// At most so many bytes are left.
    #[inline]
    pub fn rest_bytes_max(&self) -> usize {
        match self.stream().map(|feed| feed.purpose) {
            None => self.rest().len(),
            Some(Purpose::Check) => usize::MAX - self.at,
            Some(Purpose::Load { stored_bytes_max }) => (stored_bytes_max as usize).saturating_sub(self.at),
        }
    }

    /// Whether the value is only checked for damage, so that its elements need not be kept.
    #[inline]
    pub fn only_checks(&self) -> bool {
        self.feed.is_some_and(|feed| feed.purpose == Purpose::Check)
    }

    /// Whether the caller wants pauses.
    pub fn can_pause(&self) -> bool {
        self.feed.is_some()
    }

    /// Comes after each element of a collection that may be large. Pauses from time to time, if the caller wants that.
    #[inline]
    pub fn count_element(&mut self) {
        if self.feed.is_some_and(|feed| !feed.count_element(self.at)) {
            // The value is given up, so the next read fails.
            self.bytes = &[];
        }
    }

    /// Pauses now, if the caller wants pauses.
    pub fn pause(&self) {
        self.feed.inspect(|feed| feed.end_step(self.at));
    }

    /// Whether the bytes come in portions, so that no count has been compared with them.
    pub fn is_streaming(&self) -> bool {
        self.stream().is_some()
    }

    /// The feed, if the bytes come from there.
    #[inline]
    fn stream(&self) -> Option<&'a Feed<'a>> {
        self.feed.filter(|_| self.bytes.is_empty())
    }

    #[inline]
    pub fn take(&mut self, count: usize) -> Result<Cow<'a, [u8]>, RdbError> {
        let Some(taken) = self.rest().get(..count) else {
            return self.gather(Head::Plain { length: count }, self.at).map(Cow::Owned);
        };
        self.at += count;
        Ok(Cow::Borrowed(taken))
    }

    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], RdbError> {
        let Some(taken) = self.rest().first_chunk::<N>() else {
            let mut streamed = [0; N];
            return self.fill(&mut streamed).map(|()| streamed);
        };
        self.at += N;
        Ok(*taken)
    }

    pub fn byte(&mut self) -> Result<u8, RdbError> {
        self.array::<1>().map(|[byte]| byte)
    }

    /// Milliseconds since the unix epoch, or another signed number of 8 bytes.
    pub fn millis(&mut self) -> Result<i64, RdbError> {
        self.array().map(i64::from_le_bytes)
    }

    pub fn length(&mut self) -> Result<u64, RdbError> {
        let start = self.at;
        match self.prefix()? {
            Prefix::Length(length) => Ok(length),
            Prefix::Encoded(_) => Err(RdbError::new(start, STRING_FOR_LENGTH)),
        }
    }

    /// The number of things that follow, each of which takes at least `bytes_min` bytes. While the cursor
    /// [only checks](Cursor::only_checks), that bounds nothing.
    pub fn count(&mut self, bytes_min: usize) -> Result<usize, RdbError> {
        let start = self.at;
        let announced = self.length()?;
        match usize::try_from(announced) {
            Ok(count) if count <= self.rest_bytes_max() / bytes_min.max(1) => Ok(count),
            _ => Err(RdbError::new(start, "more elements are announced than there are bytes for")),
        }
    }

    /// A string as it was stored.
    #[inline]
    pub fn text(&mut self) -> Result<Text<'a>, RdbError> {
        let start = self.at;
        let head = self.head()?;
        self.text_behind(head, start)
    }

    /// A string's bytes.
    #[inline]
    pub fn string(&mut self) -> Result<Cow<'a, [u8]>, RdbError> {
        self.text().map(Text::into_bytes)
    }

    /// Gives `take` the bytes of a string in pieces, and keeps none of them.
    pub fn string_pieces(&mut self, take: &mut dyn FnMut(&[u8])) -> Result<(), RdbError> {
        let start = self.at;
        let head = self.head()?;
        self.read_pieces(head, start, take)
    }

    /// A string that can be freed while it is read.
    pub fn blob(&mut self) -> Result<Blob<'a>, RdbError> {
        let start = self.at;
        let head = self.head()?;
        let is_in_pieces = match head {
            Head::Integer(_) => false,
            Head::Plain { length } => length > Blob::PIECE_BYTES && self.stream().is_some(),
            Head::Compressed { length, .. } => length > Blob::PIECE_BYTES,
        };
        if !is_in_pieces {
            return Ok(Blob::from(self.text_behind(head, start)?.into_bytes()));
        }
        let mut blob = Blob::default();
        self.read_pieces(head, start, &mut |piece| blob.push(piece)).map(|()| blob)
    }

    /// Whether nothing is left.
    pub fn is_at_end(&self) -> bool {
        self.stream().map_or(self.rest().is_empty(), |feed| !feed.has_more())
    }

    /// Checks that nothing is left.
    #[inline]
    pub fn finish(&self) -> Result<(), RdbError> {
        if self.is_at_end() { Ok(()) } else { Err(self.error(BYTES_BEHIND)) }
    }
}

impl<'a> Cursor<'a> {
    #[inline(always)]
    fn prefix(&mut self) -> Result<Prefix, RdbError> {
        let Ok((found, end)) = prefix(self.bytes, self.at) else { return self.prefix_by_bytes() };
        self.at = end;
        Ok(found)
    }

    /// Reads a length field that is in the feed, or damaged.
    #[inline(never)]
    fn prefix_by_bytes(&mut self) -> Result<Prefix, RdbError> {
        let (start, mut field, mut known_bytes) = (self.at, [0; 9], 0);
        loop {
            match prefix(&field[..known_bytes], 0) {
                Ok((found, _)) => return Ok(found),
                Err(Stop::Damage(reason)) => return Err(RdbError::new(start, reason)),
                Err(Stop::More(wanted)) => {
                    let missing = &mut field[std::mem::replace(&mut known_bytes, wanted as usize)..wanted as usize];
                    self.fill(missing).map_err(|_| RdbError::new(start, CUT_OFF))?;
                }
            }
        }
    }

    #[inline(always)]
    fn head(&mut self) -> Result<Head, RdbError> {
        let start = self.at;
        let size = |length: u64| usize::try_from(length).unwrap_or(usize::MAX);
        Ok(match self.prefix()? {
            Prefix::Length(length) => Head::Plain { length: size(length) },
            Prefix::Encoded(ENCODED_INT8) => Head::Integer(i8::from_le_bytes(self.array()?).into()),
            Prefix::Encoded(ENCODED_INT16) => Head::Integer(i16::from_le_bytes(self.array()?).into()),
            Prefix::Encoded(ENCODED_INT32) => Head::Integer(i32::from_le_bytes(self.array()?)),
            Prefix::Encoded(ENCODED_LZF) => {
                let (stored_bytes, length) = (size(self.length()?), size(self.length()?));
                if stored_bytes > self.rest_bytes_max() {
                    return Err(self.error(CUT_OFF));
                }
                if length > lzf::expanded_max(stored_bytes) {
                    return Err(RdbError::new(start, lzf::DAMAGED));
                }
                Head::Compressed { stored_bytes, length }
            }
            Prefix::Encoded(_) => return Err(RdbError::new(start, UNKNOWN_ENCODING)),
        })
    }

    /// The string that has begun at `start` with this head.
    #[inline(always)]
    fn text_behind(&mut self, head: Head, start: usize) -> Result<Text<'a>, RdbError> {
        Ok(Text::Bytes(match head {
            Head::Integer(integer) => return Ok(Text::Integer(integer)),
            Head::Plain { length } => self.take(length)?,
            Head::Compressed { length, .. } if length > Blob::PIECE_BYTES && self.can_pause() => {
                self.gather(head, start)?.into()
            }
            Head::Compressed { stored_bytes, length } => {
                let string = lzf::decompress(&self.take(stored_bytes)?, length);
                string.ok_or_else(|| RdbError::new(start, lzf::DAMAGED))?.into()
            }
        }))
    }

    /// Reads the bytes of a string piece by piece.
    #[inline(never)]
    fn gather(&mut self, head: Head, start: usize) -> Result<Vec<u8>, RdbError> {
        let length = match head {
            Head::Plain { length } if length > self.rest_bytes_max() => return Err(self.error(CUT_OFF)),
            Head::Plain { length } | Head::Compressed { length, .. } => length,
            Head::Integer(_) => 0,
        };
        let mut bytes = Vec::with_capacity(if self.only_checks() { length.min(Blob::PIECE_BYTES) } else { length });
        self.read_pieces(head, start, &mut |piece| bytes.extend_from_slice(piece)).map(|()| bytes)
    }

    /// Gives `take` the bytes of the string that has begun at `start`, and pauses in between.
    fn read_pieces(&mut self, head: Head, start: usize, take: &mut dyn FnMut(&[u8])) -> Result<(), RdbError> {
        /// LZF can make 88 times as much of them.
        const COMPRESSED_PIECE_BYTES: usize = 4 << 10;
        let (mut left_bytes, mut expander, piece_bytes) = match head {
            Head::Integer(integer) => {
                take(itoa::Buffer::new().format(integer).as_bytes());
                return Ok(());
            }
            Head::Plain { length } => (length, None, STEP_BYTES),
            Head::Compressed { stored_bytes, length } => {
                (stored_bytes, Some(Expander::new(length)), COMPRESSED_PIECE_BYTES)
            }
        };
        let mut is_sound = true;
        while left_bytes > 0 && is_sound {
            left_bytes -= self.read_some(left_bytes.min(piece_bytes), |piece| match &mut expander {
                None => take(piece),
                Some(expander) => is_sound = expander.push(piece, take).is_some(),
            })?;
            if left_bytes > 0 {
                self.count_element();
            }
        }
        match is_sound && expander.is_none_or(|expander| expander.finish(take).is_some()) {
            true => Ok(()),
            false => Err(RdbError::new(start, lzf::DAMAGED)),
        }
    }

    /// Fills `out` with the next bytes.
    #[inline(never)]
    fn fill(&mut self, out: &mut [u8]) -> Result<(), RdbError> {
        let (start, mut known_bytes) = (self.at, 0);
        while known_bytes < out.len() {
            let missing = &mut out[known_bytes..];
            let read = self.read_some(missing.len(), |piece| missing[..piece.len()].copy_from_slice(piece));
            known_bytes += read.map_err(|_| RdbError::new(start, CUT_OFF))?;
        }
        Ok(())
    }

    /// Gives `take` between one and `count` bytes, and returns how many.
    #[inline]
    fn read_some(&mut self, count: usize, take: impl FnOnce(&[u8])) -> Result<usize, RdbError> {
        let count = match self.stream() {
            Some(feed) => feed.read(count, take),
            None => self.rest().get(..count).map(take).map_or(0, |()| count),
        };
        self.at += count;
        if count > 0 { Ok(count) } else { Err(self.error(CUT_OFF)) }
    }
}

/// The length in bytes of the stored `value`, without decompressing it. `None` unless `kind` is that of strings and
/// the value is stored as bytes.
pub fn string_length(kind: u8, value: &[u8]) -> Option<usize> {
    let length = match prefix(value, 0).ok().filter(|_| kind == STRING)? {
        (Prefix::Length(length), _) => length,
        (Prefix::Encoded(ENCODED_LZF), end) => length(value, length(value, end).ok()?.1).ok()?.0,
        (Prefix::Encoded(_), _) => return None,
    };
    usize::try_from(length).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_of_all_forms_are_read() {
        for (bytes, length) in [
            (&[0x3f][..], 63),
            (&[0x40, 0x40], 64),
            (&[0x7f, 0xff], 16383),
            (&[0x80, 0, 1, 0, 0], 65536),
            (&[0x81, 0, 0, 0, 1, 0, 0, 0, 0], 1 << 32),
        ] {
            assert_eq!(super::length(bytes, 0), Ok((length, bytes.len())));
            for cut in 0..bytes.len() {
                let needs = if cut == 0 { 1 } else { bytes.len() as u64 };
                assert_eq!(super::length(&bytes[..cut], 0), Err(Stop::More(needs)));
            }
        }
        assert!(matches!(super::length(&[0x82, 0, 0, 0, 0], 0), Err(Stop::Damage(_))));
        assert!(matches!(super::length(&[0xc0, 0], 0), Err(Stop::Damage(_))));
    }

    #[test]
    fn strings_of_all_forms_are_read_and_skipped() {
        for (bytes, string) in [
            (&b"\x03abc"[..], &b"abc"[..]),
            (b"\x00", b""),
            (b"\xc0\x85", b"-123"),
            (b"\xc1\x00\x80", b"-32768"),
            (b"\xc2\xff\xff\xff\x7f", b"2147483647"),
            (b"\xc3\x04\x06\x01ab\x40\x01", b""),
            (b"\xc3\x05\x06\x01ab\x40\x01", b"ababab"),
        ] {
            let mut cursor = Cursor::new(bytes);
            if string.is_empty() && bytes.len() > 1 {
                assert!(cursor.string().is_err());
                continue;
            }
            assert_eq!(cursor.string().unwrap(), string);
            assert_eq!(cursor.finish(), Ok(()));
            assert_eq!(string_end(bytes, 0), Ok(bytes.len() as u64));
            for cut in 0..bytes.len() {
                assert!(Cursor::new(&bytes[..cut]).string().is_err());
            }
        }
        assert!(Cursor::new(b"\xc4").string().is_err());
        let huge = b"\x81\xff\xff\xff\xff\xff\xff\xff\xff";
        assert!(matches!(string_end(huge, 0), Err(Stop::Damage(_))));
        assert!(Cursor::new(huge).string().is_err());
    }

    #[test]
    fn counts_are_held_against_the_bytes_at_hand() {
        assert_eq!(Cursor::new(b"\x02abcd").count(2), Ok(2));
        let error = Cursor::new(b"\x03abcd").count(2).unwrap_err();
        assert_eq!(error.to_string(), "offset 0: more elements are announced than there are bytes for");
        assert_eq!(error.shifted(100).offset, 100);
    }
}
