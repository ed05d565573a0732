//! A small hash in which some fields have an expiry: records in one allocation, without spare room.
//!
//! ```text
//! hash     count of records (4 bytes, little-endian), records
//! record   expiry (6 bytes, little-endian), length of the field, length of the value, field, value
//! length   7 bits a byte, the lowest first. The high bit says that another byte follows
//! ```
//!
//! The records are sorted by expiry, and those without one come last. So the expired fields are always at the front.

use std::ops::Range;

use super::expiring::{EXPIRY_BYTES, clamped};
use crate::base::clock::UnixMillis;
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::listpack::{Digits, Listpack, Needle};

const COUNT_BYTES: usize = size_of::<u32>();
/// Stands for no expiry. It is later than any that a field can have.
const NEVER: i64 = (1 << (8 * EXPIRY_BYTES)) - 1;
const MORE_BIT: u8 = 0x80;

/// A field, its value and its expiry.
pub type Record<'a> = (&'a [u8], &'a [u8], Option<UnixMillis>);

#[derive(Clone, Debug)]
pub struct SmallExpiring(Box<[u8]>);

impl SmallExpiring {
    /// The fields and values of a small hash, all without an expiry.
    pub fn of_pairs(pairs: &Listpack) -> SmallExpiring {
        let mut bytes = ((pairs.len() / 2) as u32).to_le_bytes().to_vec();
        let mut elements = pairs.iter();
        while let Some((field, value)) = elements.next().zip(elements.next()) {
            write_record((field.as_bytes(&mut Digits::new()), value.as_bytes(&mut Digits::new()), None), &mut bytes);
        }
        SmallExpiring(bytes.into())
    }

    /// The fields and values without their expiries.
    pub fn to_pairs(&self) -> Listpack {
        let mut pairs = Listpack::new();
        pairs.push_back_all(self.iter().flat_map(|(field, value, _)| [field, value]).map(Needle::new));
        pairs
    }

    pub fn len(&self) -> usize {
        u32::from_le_bytes(*self.0.first_chunk().expect("a count begins the bytes")) as usize
    }

    /// Bytes allocated.
    pub fn memory_bytes(&self) -> usize {
        self.0.len()
    }

    pub fn get(&self, field: &[u8]) -> Option<Record<'_>> {
        self.iter().find(|(other, ..)| *other == field)
    }

    pub fn earliest(&self) -> Option<UnixMillis> {
        self.iter().next()?.2
    }

    /// The fields whose expiry is before `now`, the earliest first.
    pub fn before(&self, now: UnixMillis) -> impl Iterator<Item = &[u8]> {
        self.iter().take_while(move |(.., expiry)| expiry.is_some_and(|expiry| expiry < now)).map(|(field, ..)| field)
    }

    pub fn iter(&self) -> Iter<'_> {
        Iter(&self.0[COUNT_BYTES..])
    }

    /// Sets a field, and returns whether it is new. The expiry is [`clamped`]. A field that keeps its expiry keeps its place.
    pub fn insert(&mut self, field: &[u8], value: &[u8], expiry: Option<UnixMillis>) -> bool {
        let expiry = expiry.map(clamped);
        let found = self.locate(|(other, ..)| other == field);
        let place = match &found {
            Some((old, old_expiry)) if *old_expiry == expiry => old.start,
            _ => self.locate(|(.., other)| rank(other) > rank(expiry)).map_or(self.0.len(), |(later, _)| later.start),
        };
        let is_new = found.is_none();
        let old = found.map_or(place..place, |(old, _)| old);
        let record_bytes =
            EXPIRY_BYTES + length_bytes(field.len()) + length_bytes(value.len()) + field.len() + value.len();
        let mut bytes = Vec::with_capacity(self.0.len() - old.len() + record_bytes);
        bytes.extend(((self.len() + usize::from(is_new)) as u32).to_le_bytes());
        self.copy_except(COUNT_BYTES..place, &old, &mut bytes);
        write_record((field, value, expiry), &mut bytes);
        self.copy_except(place..self.0.len(), &old, &mut bytes);
        self.0 = bytes.into();
        is_new
    }

    /// Removes a field, and returns whether it was there.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        let Some((old, _)) = self.locate(|(other, ..)| other == field) else { return false };
        let count = (self.len() as u32 - 1).to_le_bytes();
        self.0 = [&count[..], &self.0[COUNT_BYTES..old.start], &self.0[old.end..]].concat().into();
        true
    }

    pub(in crate::keyspace) fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        mover.bytes(&mut self.0);
    }

    /// The bytes and the expiry of the first record that `is_wanted`.
    fn locate(&self, is_wanted: impl Fn(Record<'_>) -> bool) -> Option<(Range<usize>, Option<UnixMillis>)> {
        let mut records = self.iter();
        loop {
            let start = self.0.len() - records.0.len();
            let record = records.next()?;
            if is_wanted(record) {
                return Some((start..self.0.len() - records.0.len(), record.2));
            }
        }
    }

    /// Appends the bytes of `range` that are not in `except` to `out`.
    fn copy_except(&self, range: Range<usize>, except: &Range<usize>, out: &mut Vec<u8>) {
        let [gap_start, gap_end] = [except.start, except.end].map(|at| at.clamp(range.start, range.end));
        out.extend_from_slice(&self.0[range.start..gap_start]);
        out.extend_from_slice(&self.0[gap_end..range.end]);
    }
}

/// An expiry as it is stored and sorted.
fn rank(expiry: Option<UnixMillis>) -> i64 {
    expiry.map_or(NEVER, UnixMillis::get)
}

fn length_bytes(length: usize) -> usize {
    length.max(1).ilog2() as usize / 7 + 1
}

fn write_record((field, value, expiry): Record<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(&rank(expiry).to_le_bytes()[..EXPIRY_BYTES]);
    for mut length in [field.len(), value.len()] {
        while length >= usize::from(MORE_BIT) {
            out.push(length as u8 | MORE_BIT);
            length >>= 7;
        }
        out.push(length as u8);
    }
    out.extend_from_slice(field);
    out.extend_from_slice(value);
}

/// The records in their order.
#[derive(Clone)]
pub struct Iter<'a>(&'a [u8]);

impl Iter<'_> {
    fn length(&mut self) -> Option<usize> {
        let (mut length, mut shift) = (0, 0);
        loop {
            let byte = *self.0.split_off_first()?;
            length |= usize::from(byte & !MORE_BIT) << shift;
            if byte < MORE_BIT {
                return Some(length);
            }
            shift += 7;
        }
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = Record<'a>;

    #[inline]
    fn next(&mut self) -> Option<Record<'a>> {
        let mut expiry = [0; size_of::<i64>()];
        expiry[..EXPIRY_BYTES].copy_from_slice(self.0.split_off(..EXPIRY_BYTES)?);
        let expiry = Some(i64::from_le_bytes(expiry)).filter(|expiry| *expiry != NEVER).map(UnixMillis);
        let field_bytes = self.length()?;
        let value_bytes = self.length()?;
        Some((self.0.split_off(..field_bytes)?, self.0.split_off(..value_bytes)?, expiry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_of_one_to_three_bytes_are_read_back() {
        let (mut small, mut total_bytes) = (SmallExpiring::of_pairs(&Listpack::new()), COUNT_BYTES);
        for length in [0, 1, 127, 128, 16_383, 16_384] {
            let (text, expiry) = (vec![0xff; length], Some(UnixMillis(20_000 - length as i64)));
            assert!(small.insert(&text, &text, expiry));
            total_bytes += EXPIRY_BYTES + 2 * (length_bytes(length) + length);
            assert_eq!(
                (small.iter().next(), small.memory_bytes()),
                (Some((&text[..], &text[..], expiry)), total_bytes)
            );
        }
        assert_eq!((small.len(), small.iter().count()), (6, 6));
    }
}
