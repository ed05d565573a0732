//! A small hash in which some fields have an expiry: records in one run of bytes, which each change writes anew.
//!
//! ```text
//! hash     header (4 bytes, little-endian), records
//! header   2 x count of records + 1 if the hash has outgrown the limits of a listpack
//! record   2 x length of the field + 1 if it has an expiry, length of the value, [expiry], field, value
//! expiry   6 bytes, little-endian
//! ```
//!
//! The first two numbers of a record have 7 bits a byte, the lowest first. The high bit says that another byte follows.
//! The records are sorted by expiry, and those without one come last. So the expired fields are always at the front.

use std::ops::Range;

use super::expiring::{EXPIRY_BYTES, clamped};
use super::{Decide, FieldEdit};
use crate::base::clock::UnixMillis;
use crate::keyspace::block::Block;
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::listpack::{Digits, Element, Listpack, Needle};

const HEADER_BYTES: usize = size_of::<u32>();
const MORE_BIT: u8 = 0x80;

/// A field, its value and its expiry.
pub type Record<'a> = (&'a [u8], &'a [u8], Option<UnixMillis>);
/// The bytes of a record, and its expiry.
type Located = (Range<usize>, Option<UnixMillis>);

#[derive(Clone, Debug)]
pub struct SmallExpiring(Block);

impl SmallExpiring {
    /// The fields and values of a small hash, all without an expiry.
    pub fn of_pairs(pairs: &Listpack) -> SmallExpiring {
        let mut bytes = header(pairs.len() / 2, pairs.is_outgrown()).to_vec();
        let mut elements = pairs.iter();
        while let Some((field, value)) = elements.next().zip(elements.next()) {
            write_record((field.as_bytes(&mut Digits::new()), value.as_bytes(&mut Digits::new()), None), &mut bytes);
        }
        SmallExpiring(bytes.into())
    }

    /// Records whose fields all differ. The expiries are [`clamped`]. Records with the same expiry keep their order.
    pub fn of_records(mut records: Vec<Record<'_>>) -> SmallExpiring {
        records.iter_mut().for_each(|(.., expiry)| *expiry = expiry.map(clamped));
        records.sort_by_key(|(.., expiry)| rank(*expiry));
        let mut bytes = Vec::with_capacity(HEADER_BYTES + records.iter().copied().map(record_bytes).sum::<usize>());
        bytes.extend(header(records.len(), false));
        records.into_iter().for_each(|record| write_record(record, &mut bytes));
        SmallExpiring(bytes.into())
    }

    /// The fields and values without their expiries.
    pub fn to_pairs(&self) -> Listpack {
        let mut pairs = Listpack::new();
        pairs.push_back_all(self.iter().flat_map(|(field, value, _)| [field, value]).map(Needle::new));
        pairs.with_outgrown(self.has_outgrown())
    }

    pub fn len(&self) -> usize {
        u32::from_le_bytes(*self.0.first_chunk().expect("a header begins the bytes")) as usize / 2
    }

    /// Whether the hash has exceeded the limits of a listpack, so that clients know it as a hash table.
    pub fn has_outgrown(&self) -> bool {
        self.0[0] & 1 != 0
    }

    pub fn mark_outgrown(&mut self) {
        self.0[0] |= 1;
    }

    /// Bytes allocated.
    pub fn memory_bytes(&self) -> usize {
        self.0.memory_bytes()
    }

    /// The records that fill a block. They are not checked.
    #[inline]
    pub fn in_block(block: Block) -> SmallExpiring {
        SmallExpiring(block)
    }

    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn get(&self, field: &[u8]) -> Option<Record<'_>> {
        self.iter().find(|(other, ..)| *other == field)
    }

    /// Returns a search for fields that begins after its last match. Clients tend to name fields in the order in which they
    /// have set them.
    pub fn finder<'a>(&'a self) -> impl FnMut(&[u8]) -> Option<Record<'a>> {
        let mut rest = self.iter();
        move |field| {
            let mut records = Iter(rest.0);
            for _ in 0..self.len() {
                if records.0.is_empty() {
                    records = self.iter();
                }
                let record = records.next()?;
                if record.0 == field {
                    rest = records;
                    return Some(record);
                }
            }
            None
        }
    }

    pub fn earliest(&self) -> Option<UnixMillis> {
        self.iter().next()?.2
    }

    /// The fields whose expiry is before `now`, the earliest first.
    pub fn before(&self, now: UnixMillis) -> impl Iterator<Item = &[u8]> {
        self.iter().take_while(move |(.., expiry)| expiry.is_some_and(|expiry| expiry < now)).map(|(field, ..)| field)
    }

    pub fn iter(&self) -> Iter<'_> {
        Iter(&self.0[HEADER_BYTES..])
    }

    /// Sets a field, and returns whether it is new. The expiry is [`clamped`]. A field that keeps its expiry keeps its place.
    pub fn insert(&mut self, field: &[u8], value: &[u8], expiry: Option<UnixMillis>) -> bool {
        let found = self.locate(HEADER_BYTES, |(other, ..)| other == field);
        let is_new = found.is_none();
        self.0 = self.with_record((field, value, expiry.map(clamped)), found);
        is_new
    }

    /// The bytes of this hash with a record at the place of its expiry, and without the record that was `found` for its field.
    fn with_record(&self, (field, value, expiry): Record<'_>, found: Option<Located>) -> Block {
        let first_later = |from| {
            self.locate(from, |(.., other)| rank(other) > rank(expiry)).map_or(self.0.len(), |(later, _)| later.start)
        };
        let place = match &found {
            Some((old, old_expiry)) if *old_expiry == expiry => old.start,
            _ if expiry.is_none() => self.0.len(),
            Some((old, old_expiry)) if rank(*old_expiry) < rank(expiry) => first_later(old.end),
            _ => first_later(HEADER_BYTES),
        };
        let is_new = found.is_none();
        let old = found.map_or(place..place, |(old, _)| old);
        let mut bytes = Vec::with_capacity(self.0.len() - old.len() + record_bytes((field, value, expiry)));
        bytes.extend(header(self.len() + usize::from(is_new), self.has_outgrown()));
        self.copy_except(HEADER_BYTES..place, &old, &mut bytes);
        write_record((field, value, expiry), &mut bytes);
        self.copy_except(place..self.0.len(), &old, &mut bytes);
        bytes.into()
    }

    /// These records after [`SmallExpiring::insert`] of each pair of a field and a value. They are read and written once.
    pub fn with_all(&self, pairs: &[[&[u8]; 2]], expiry: UnixMillis) -> SmallExpiring {
        let expiry = Some(clamped(expiry));
        let mut records = Vec::with_capacity(self.len() + pairs.len());
        records.extend(self.iter().zip(0..));
        let mut names = NameFilter::default();
        records.iter().for_each(|((name, ..), _)| _ = names.insert(name));
        let mut next = 0;
        for (&[field, value], behind_all) in pairs.iter().zip(self.len()..) {
            // Clients tend to name fields in the order in which they have set them.
            let search = || (next..records.len()).chain(0..next).find(|at| records[*at].0.0 == field);
            match names.insert(field).then(search).flatten() {
                Some(at) => {
                    let ((.., old_expiry), place) = records[at];
                    records[at] = ((field, value, expiry), if old_expiry == expiry { place } else { behind_all });
                    next = at + 1;
                }
                None => records.push(((field, value, expiry), behind_all)),
            }
        }
        self.rewritten(records)
    }

    /// A hash like this one of other records. Each comes with its place among those of the same expiry.
    fn rewritten(&self, mut records: Vec<(Record<'_>, usize)>) -> SmallExpiring {
        records.sort_unstable_by_key(|((.., expiry), place)| (rank(*expiry), *place));
        let records = records.iter().map(|(record, _)| *record);
        let mut bytes = Vec::with_capacity(HEADER_BYTES + records.clone().map(record_bytes).sum::<usize>());
        bytes.extend(header(records.len(), self.has_outgrown()));
        records.for_each(|record| write_record(record, &mut bytes));
        SmallExpiring(bytes.into())
    }

    /// See `Hash::edit_fields`. The records are read and written once, however many fields there are. Returns whether any
    /// has changed.
    pub fn edit_fields(&mut self, fields: &[&[u8]], decide: Decide<'_>) -> bool {
        /// So few fields are found and moved one by one in less time than all records are sorted.
        const MOVED_FIELDS_MAX: usize = 3;
        if fields.len() <= MOVED_FIELDS_MAX {
            return fields.iter().fold(false, |has_changed, field| self.edit_field(field, decide) | has_changed);
        }
        // Each record with its place among those of the same expiry. A changed one goes behind the others.
        let mut records = Vec::with_capacity(self.len());
        records.extend(self.iter().zip(0..).map(Some));
        let (count, mut next, mut changes_count) = (records.len(), 0, 0);
        for field in fields {
            // Clients tend to name fields in the order in which they have set them.
            let is_named = |place: &usize| records[*place].is_some_and(|((other, ..), _)| other == *field);
            let found = (next..count).chain(0..next).find(is_named).and_then(|place| Some((place, records[place]?.0)));
            let edit = decide(found.map(|(_, (_, value, expiry))| (Element::Bytes(value), expiry)));
            let Some((place, (name, value, expiry))) = found else { continue };
            next = place + 1;
            records[place] = match edit {
                FieldEdit::Expire(new) if new.map(clamped) != expiry => {
                    Some(((name, value, new.map(clamped)), count + changes_count))
                }
                FieldEdit::Keep | FieldEdit::Expire(_) => continue,
                FieldEdit::Remove => None,
            };
            changes_count += 1;
        }
        if changes_count > 0 {
            *self = self.rewritten(records.into_iter().flatten().collect());
        }
        changes_count > 0
    }

    /// Edits one field as `decide` says, and returns whether it has changed.
    fn edit_field(&mut self, field: &[u8], decide: Decide<'_>) -> bool {
        let place = self.locate(HEADER_BYTES, |(other, ..)| other == field).map(|(place, _)| place);
        let record = place.clone().and_then(|place| Iter(&self.0[place]).next());
        let edit = decide(record.map(|(_, value, expiry)| (Element::Bytes(value), expiry)));
        let Some((place, (_, value, old))) = place.zip(record) else { return false };
        match edit {
            FieldEdit::Expire(new) if new.map(clamped) != old => {
                self.0 = self.with_record((field, value, new.map(clamped)), Some((place, old)));
            }
            FieldEdit::Keep | FieldEdit::Expire(_) => return false,
            FieldEdit::Remove => self.remove_at(place),
        }
        true
    }

    /// Removes a field, and returns whether it was there.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        self.locate(HEADER_BYTES, |(other, ..)| other == field).map(|(old, _)| self.remove_at(old)).is_some()
    }

    /// Removes the record that has these bytes.
    fn remove_at(&mut self, old: Range<usize>) {
        let header = header(self.len() - 1, self.has_outgrown());
        self.0 = [&header[..], &self.0[HEADER_BYTES..old.start], &self.0[old.end..]].concat().into();
    }

    pub(in crate::keyspace) fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        self.0.move_blocks(mover);
    }

    /// The first record that `is_wanted`, from the one at the offset `from` on.
    fn locate(&self, from: usize, is_wanted: impl Fn(Record<'_>) -> bool) -> Option<Located> {
        let mut records = Iter(&self.0[from..]);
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

/// A bit for each name, by its length and its last bytes. It tells of most new names that no search is needed.
#[derive(Default)]
struct NameFilter([u64; 32]);

impl NameFilter {
    /// Adds a name, and returns whether it may have been added before.
    fn insert(&mut self, name: &[u8]) -> bool {
        let mixed =
            name.iter().rev().take(8).fold(name.len() as u64, |mixed, byte| mixed.rotate_left(8) ^ u64::from(*byte));
        let bit = (mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 53) as usize;
        let word = &mut self.0[bit / 64];
        std::mem::replace(word, *word | 1 << (bit % 64)) & 1 << (bit % 64) != 0
    }
}

fn header(count: usize, has_outgrown: bool) -> [u8; HEADER_BYTES] {
    ((2 * count) as u32 | u32::from(has_outgrown)).to_le_bytes()
}

/// What the records are sorted by.
fn rank(expiry: Option<UnixMillis>) -> i64 {
    expiry.map_or(i64::MAX, UnixMillis::get)
}

/// The two numbers with which a record begins.
fn numbers((field, value, expiry): Record<'_>) -> [usize; 2] {
    [2 * field.len() + usize::from(expiry.is_some()), value.len()]
}

fn record_bytes(record @ (field, value, expiry): Record<'_>) -> usize {
    let numbers_bytes: usize = numbers(record).iter().map(|number| (number | 1).ilog2() as usize / 7 + 1).sum();
    numbers_bytes + expiry.map_or(0, |_| EXPIRY_BYTES) + field.len() + value.len()
}

fn write_record(record @ (field, value, expiry): Record<'_>, out: &mut Vec<u8>) {
    for mut number in numbers(record) {
        while number >= usize::from(MORE_BIT) {
            out.push(number as u8 | MORE_BIT);
            number >>= 7;
        }
        out.push(number as u8);
    }
    if let Some(expiry) = expiry {
        out.extend_from_slice(&expiry.get().to_le_bytes()[..EXPIRY_BYTES]);
    }
    out.extend_from_slice(field);
    out.extend_from_slice(value);
}

/// The records in their order.
#[derive(Clone)]
pub struct Iter<'a>(&'a [u8]);

impl Iter<'_> {
    #[inline]
    fn number(&mut self) -> Option<usize> {
        let (mut number, mut shift) = (0, 0);
        loop {
            let byte = *self.0.split_off_first()?;
            number |= usize::from(byte & !MORE_BIT) << shift;
            if byte < MORE_BIT {
                return Some(number);
            }
            shift += 7;
        }
    }

    #[inline]
    fn expiry(&mut self) -> Option<UnixMillis> {
        let mut bytes = [0; size_of::<i64>()];
        bytes[..EXPIRY_BYTES].copy_from_slice(self.0.split_off(..EXPIRY_BYTES)?);
        Some(UnixMillis(i64::from_le_bytes(bytes)))
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = Record<'a>;

    #[inline]
    fn next(&mut self) -> Option<Record<'a>> {
        let first = self.number()?;
        let value_bytes = self.number()?;
        let expiry = if first % 2 == 1 { self.expiry() } else { None };
        Some((self.0.split_off(..first / 2)?, self.0.split_off(..value_bytes)?, expiry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_of_one_to_three_bytes_are_read_back() {
        let (mut small, mut total_bytes) = (SmallExpiring::of_pairs(&Listpack::new()), HEADER_BYTES);
        for length in [0, 63, 64, 127, 128, 16_383, 16_384] {
            let (text, expiry) = (vec![0xff; length], Some(UnixMillis(20_000 - length as i64)));
            assert!(small.insert(&text, &text, expiry));
            total_bytes += record_bytes((&text, &text, expiry));
            assert_eq!(
                (small.iter().next(), small.as_bytes().len()),
                (Some((&text[..], &text[..], expiry)), total_bytes)
            );
        }
        assert_eq!((small.len(), small.iter().count()), (7, 7));
    }
}
