//! The documents of one segment that have a term, and its positions in them.
//!
//! ```text
//! 1ddd dddd dddd dddd   a document. Its occurrences follow, unless the term is a tag
//! 00pp pppp pppp pppp   an occurrence, with the low bits of its position
//! 01pp pppp pppp pppp   the high bits of the next occurrence's position, unless they are 0
//! ```
//!
//! Units of one width take a little more memory than numbers of variable length. But a search can skip many of them at
//! once, because the first unit that is not less than that of a document is this document or a later one.

use super::doc_set::{Doc, DocSet};
use super::segment::DOCS_MAX;

/// A word's document and position, as one number that sorts by these. [`doc_of`] returns the document.
pub type Occurrence = u64;

const IS_DOC: u16 = 1 << 15;
const IS_HIGH: u16 = 1 << LOW_BITS;
const LOW_BITS: u32 = 14;
/// Later words of a document all get this position.
const POSITION_MAX: u32 = (1 << (2 * LOW_BITS)) - 1;
const INLINE_UNITS: usize = 7;
/// So many units are decoded into a buffer at a time, and so many are skipped.
const BLOCK_UNITS: usize = 64;
const SKIPPED_UNITS: usize = 16;

const _: () = assert!(DOCS_MAX <= IS_DOC as usize && size_of::<Postings>() == size_of::<Vec<u16>>());

/// Most terms are rare, and need no allocation.
#[derive(Debug)]
pub enum Postings {
    Inline { length: u8, units: [u16; INLINE_UNITS] },
    Heap(Vec<u16>),
}

/// The document of an occurrence.
#[inline]
pub fn doc_of(occurrence: Occurrence) -> Doc {
    (occurrence >> u32::BITS) as Doc
}

impl Postings {
    pub const EMPTY: Postings = Postings::Inline { length: 0, units: [0; INLINE_UNITS] };

    /// Appends a document, which must come after the last one. Returns by how many bytes the allocation has grown.
    #[inline]
    pub fn push_doc(&mut self, doc: Doc) -> usize {
        self.push(IS_DOC | doc)
    }

    /// Appends an occurrence in the last document. Returns by how many bytes the allocation has grown.
    #[inline]
    pub fn push_position(&mut self, position: u32) -> usize {
        let position = position.min(POSITION_MAX);
        let high = (position >> LOW_BITS) as u16;
        let grown_bytes = if high > 0 { self.push(IS_HIGH | high) } else { 0 };
        grown_bytes + self.push(position as u16 % IS_HIGH)
    }

    /// Adds the documents to a set.
    pub fn add_docs_to(&self, docs: &mut DocSet) {
        let mut found = [0; BLOCK_UNITS];
        for block in self.units().chunks(BLOCK_UNITS) {
            let mut count = 0;
            for unit in block {
                found[count % BLOCK_UNITS] = unit & !IS_DOC;
                count += usize::from(*unit >= IS_DOC);
            }
            docs.extend(found[..count].iter().copied());
        }
    }

    /// Appends the occurrences in these documents, in ascending order.
    pub fn add_occurrences_to(&self, among: &DocSet, occurrences: &mut Vec<Occurrence>) {
        let mut rest = self.units();
        while let Some(doc) = rest.first().map(|unit| unit & !IS_DOC)
            && let Some(wanted) = among.iter_from(doc).next()
        {
            rest = skip_to(rest, IS_DOC | wanted);
            if rest.first() != Some(&(IS_DOC | wanted)) {
                continue;
            }
            rest = &rest[1..];
            let mut high = 0;
            while let [unit @ ..IS_DOC, others @ ..] = rest {
                match unit.checked_sub(IS_HIGH) {
                    Some(bits) => high = u64::from(bits) << LOW_BITS,
                    None => occurrences.push(u64::from(wanted) << u32::BITS | high | u64::from(*unit)),
                }
                rest = others;
            }
        }
    }

    /// Each document with the units of its occurrences.
    pub fn entries(&self) -> impl Iterator<Item = (Doc, &[u16])> {
        self.units().chunk_by(|_, next| *next < IS_DOC).map(|units| (units[0] & !IS_DOC, &units[1..]))
    }

    /// Appends occurrences from [`Postings::entries`] to the last document. Returns how many they are, and by how many bytes
    /// the allocation has grown.
    #[inline]
    pub fn push_occurrences(&mut self, units: &[u16]) -> (usize, usize) {
        units
            .iter()
            .fold((0, 0), |(count, bytes), unit| (count + usize::from(*unit < IS_HIGH), bytes + self.push(*unit)))
    }

    /// How many documents and occurrences it has, about.
    pub fn units_count(&self) -> usize {
        self.units().len()
    }

    /// How many of these documents it has.
    pub fn count_among(&self, docs: &DocSet) -> usize {
        self.units().iter().filter(|unit| **unit >= IS_DOC && docs.contains(**unit & !IS_DOC)).count()
    }

    fn units(&self) -> &[u16] {
        match self {
            Postings::Inline { length, units } => &units[..usize::from(*length)],
            Postings::Heap(units) => units,
        }
    }

    #[inline]
    fn push(&mut self, unit: u16) -> usize {
        match self {
            Postings::Inline { length, units } if usize::from(*length) < INLINE_UNITS => {
                units[usize::from(*length)] = unit;
                *length += 1;
            }
            Postings::Heap(units) if units.len() < units.capacity() => units.push(unit),
            _ => return self.grow_and_push(unit),
        }
        0
    }

    /// Grows in four steps for each doubling, which are the sizes that the allocator has.
    fn grow_and_push(&mut self, unit: u16) -> usize {
        let old_capacity = if let Postings::Heap(units) = self { units.capacity() } else { 0 };
        let length = self.units().len() + 1;
        let capacity = length.next_multiple_of((length.next_power_of_two() / 8).max(4));
        let mut units = Vec::with_capacity(capacity);
        units.extend_from_slice(self.units());
        units.push(unit);
        *self = Postings::Heap(units);
        (capacity - old_capacity) * size_of::<u16>()
    }
}

/// Drops the units before the first one that is at least `wanted`.
#[inline]
fn skip_to(mut units: &[u16], wanted: u16) -> &[u16] {
    // Without an early exit, the compiler uses vector instructions for a block.
    while let Some((block, others)) = units.split_first_chunk::<SKIPPED_UNITS>()
        && block.iter().fold(true, |are_less, unit| are_less & (*unit < wanted))
    {
        units = others;
    }
    &units[units.iter().position(|unit| *unit >= wanted).unwrap_or(units.len())..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_and_positions_of_any_size_come_back() {
        let positions = [0, 1, 16_383, 16_384, 16_385, 32_768, 5_000_000, POSITION_MAX];
        let docs: Vec<Doc> = (0..200).chain([32_767]).collect();
        let mut postings = Postings::EMPTY;
        let mut expected = Vec::new();
        let mut among = DocSet::default();
        among.extend(docs.iter().copied().filter(|doc| doc % 3 > 0));
        for doc in docs.iter().copied() {
            postings.push_doc(doc);
            for position in &positions[usize::from(doc) % positions.len()..] {
                postings.push_position(*position);
                expected.extend(among.contains(doc).then_some((doc, *position)));
            }
        }
        let mut all = DocSet::default();
        postings.add_docs_to(&mut all);
        assert_eq!(all.iter().collect::<Vec<_>>(), docs);
        let mut occurrences = Vec::new();
        postings.add_occurrences_to(&among, &mut occurrences);
        assert_eq!(occurrences.iter().map(|one| (doc_of(*one), *one as u32)).collect::<Vec<_>>(), expected);
    }
}
