//! The words or tags of one field in one segment, each with the documents that have it.
//!
//! ```text
//! postings   for each document: 2 * (its number - that of the one before) + 1, and then 2 * position for each position
//! ```
//!
//! These are numbers of `codec`. Tags have no positions. Only whole words have postings; a stem leads to its words.

use std::hash::BuildHasher;

use hashbrown::HashTable;
use memchr::memmem;

use super::doc_set::{Doc, DocSet};
use crate::base::hash::SeededState;
use crate::search::codec::{Reader, put_number};
use crate::search::text::Language;

/// The number of a term in its dictionary.
pub type TermId = u32;

const NO_TERM: TermId = TermId::MAX;
const INLINE_BYTES: usize = 15;

/// Most terms are rare, and need no allocation.
#[derive(Debug)]
enum Postings {
    Inline { length: u8, bytes: [u8; INLINE_BYTES] },
    Heap(Vec<u8>),
}

#[derive(Debug)]
struct Term {
    postings: Postings,
    /// Where its text ends in `Dictionary::texts`.
    text_end: u32,
    last_doc: Doc,
    docs_count: u16,
}

/// What a term has in a text field.
#[derive(Clone, Copy, Debug)]
struct Word {
    /// The first word whose stem this term is, and the next word with the stem of this one.
    first_variant: TermId,
    next_variant: TermId,
    /// How often the last document has it.
    frequency: u32,
}

/// The terms of one field.
#[derive(Debug, Default)]
pub struct Dictionary {
    hasher: SeededState,
    by_text: HashTable<TermId>,
    terms: Vec<Term>,
    texts: Vec<u8>,
    /// For each term of a text field.
    words: Vec<Word>,
    heap_bytes: usize,
}

impl Dictionary {
    /// Notes a tag of `doc`. Documents must come in ascending order.
    pub fn add_tag(&mut self, tag: &[u8], doc: Doc) {
        let id = self.intern(tag);
        self.add_doc(id, doc);
    }

    /// Notes a word of `doc`, and returns how often that has it so far. With a language, the word can be found by its stem.
    pub fn add_word(&mut self, word: &[u8], doc: Doc, position: u32, language: Option<Language>) -> u32 {
        let id = self.intern_word(word);
        if self.terms[id as usize].docs_count == 0
            && let Some(stem) = language.and_then(|language| language.stem(word))
        {
            let stem = self.intern_word(&stem) as usize;
            self.words[id as usize].next_variant = std::mem::replace(&mut self.words[stem].first_variant, id);
        }
        let is_first = self.add_doc(id, doc);
        self.heap_bytes += self.terms[id as usize].postings.push(u64::from(position) << 1);
        let frequency = &mut self.words[id as usize].frequency;
        *frequency = if is_first { 1 } else { *frequency + 1 };
        *frequency
    }

    pub fn find(&self, text: &[u8]) -> Option<TermId> {
        self.by_text.find(self.hasher.hash_one(text), |id| text_of(&self.terms, &self.texts, *id) == text).copied()
    }

    /// All terms that some document has had, with their texts.
    pub fn terms(&self) -> impl Iterator<Item = (TermId, &[u8])> {
        let mut start = 0;
        self.terms.iter().zip(0..).filter_map(move |(term, id)| {
            let text = &self.texts[std::mem::replace(&mut start, term.text_end as usize)..term.text_end as usize];
            (term.docs_count > 0).then_some((id, text))
        })
    }

    /// Those of [`Dictionary::terms`] that contain `part`, and perhaps some more. It skips the others many bytes at a time.
    pub fn terms_with<'a>(&'a self, part: &'a [u8]) -> impl Iterator<Item = (TermId, &'a [u8])> {
        let finder = memmem::Finder::new(part);
        let mut from = 0;
        let found = std::iter::from_fn(move || {
            let at = from + finder.find(&self.texts[from..])?;
            let id = self.terms.partition_point(|term| term.text_end as usize <= at);
            from = self.terms.get(id)?.text_end as usize;
            Some(id as TermId)
        });
        found.filter(|id| self.docs_count(*id) > 0).map(|id| (id, text_of(&self.terms, &self.texts, id)))
    }

    /// The words that have this term as their stem.
    pub fn variants(&self, stem: TermId) -> impl Iterator<Item = TermId> {
        let existing = |id: TermId| (id != NO_TERM).then_some(id);
        std::iter::successors(existing(self.words[stem as usize].first_variant), move |id| {
            existing(self.words[*id as usize].next_variant)
        })
    }

    /// How many documents have a term, removed ones included.
    pub fn docs_count(&self, id: TermId) -> usize {
        self.terms[id as usize].docs_count.into()
    }

    /// Adds the documents that have a term to a set.
    pub fn add_docs_to(&self, id: TermId, docs: &mut DocSet) {
        let mut reader = Reader(self.terms[id as usize].postings.bytes());
        let mut doc = 0;
        while let Some(number) = reader.number() {
            // Without a branch: a position adds nothing, and sets the same bit again.
            doc += (number >> 1) as Doc & ((number & 1) as Doc).wrapping_neg();
            docs.insert(doc);
        }
    }

    /// Visits the document and the position of each occurrence of a word, in ascending order.
    #[inline]
    pub fn for_each_occurrence(&self, id: TermId, mut visit: impl FnMut(Doc, u32)) {
        let mut reader = Reader(self.terms[id as usize].postings.bytes());
        let mut doc = 0;
        while let Some(number) = reader.number() {
            if number & 1 == 1 { doc += (number >> 1) as Doc } else { visit(doc, (number >> 1) as u32) }
        }
    }

    pub fn terms_count(&self) -> usize {
        self.terms.len()
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.by_text.allocation_size()
            + self.terms.capacity() * size_of::<Term>()
            + self.words.capacity() * size_of::<Word>()
            + self.texts.capacity()
            + self.heap_bytes
    }

    /// Gives back the room for more terms.
    pub fn shrink(&mut self) {
        self.terms.shrink_to_fit();
        self.words.shrink_to_fit();
        self.texts.shrink_to_fit();
    }

    /// Frees some postings. The dictionary must not be used afterwards. Returns false if none were left.
    pub fn free_some(&mut self) -> bool {
        let had_terms = !self.terms.is_empty();
        self.terms.truncate(self.terms.len().saturating_sub(1024));
        had_terms
    }

    fn intern(&mut self, text: &[u8]) -> TermId {
        self.find(text).unwrap_or_else(|| {
            let Dictionary { hasher, by_text, terms, texts, .. } = self;
            let id = terms.len() as TermId;
            texts.extend_from_slice(text);
            let postings = Postings::Inline { length: 0, bytes: [0; INLINE_BYTES] };
            terms.push(Term { postings, text_end: texts.len() as u32, last_doc: 0, docs_count: 0 });
            by_text.insert_unique(hasher.hash_one(text), id, |id| hasher.hash_one(text_of(terms, texts, *id)));
            id
        })
    }

    fn intern_word(&mut self, text: &[u8]) -> TermId {
        let id = self.intern(text);
        self.words.resize(self.terms.len(), Word { first_variant: NO_TERM, next_variant: NO_TERM, frequency: 0 });
        id
    }

    /// Returns false if the term has this document already.
    fn add_doc(&mut self, id: TermId, doc: Doc) -> bool {
        let term = &mut self.terms[id as usize];
        let is_new = term.docs_count == 0 || term.last_doc != doc;
        if is_new {
            self.heap_bytes += term.postings.push(u64::from(doc - term.last_doc) << 1 | 1);
            term.last_doc = doc;
            term.docs_count += 1;
        }
        is_new
    }
}

#[inline]
fn text_of<'a>(terms: &[Term], texts: &'a [u8], id: TermId) -> &'a [u8] {
    let start = id.checked_sub(1).map_or(0, |before| terms[before as usize].text_end);
    &texts[start as usize..terms[id as usize].text_end as usize]
}

impl Postings {
    fn bytes(&self) -> &[u8] {
        match self {
            Postings::Inline { length, bytes } => &bytes[..usize::from(*length)],
            Postings::Heap(bytes) => bytes,
        }
    }

    /// Appends a number below 2^35. Returns by how many bytes the allocation has grown.
    #[inline]
    fn push(&mut self, mut number: u64) -> usize {
        const NUMBER_BYTES_MAX: usize = 5;
        let number_bytes = (number | 1).ilog2() as usize / 7 + 1;
        match self {
            Postings::Inline { length, bytes } if usize::from(*length) + number_bytes <= INLINE_BYTES => {
                for left in (0..number_bytes).rev() {
                    bytes[usize::from(*length)] = number as u8 & 0x7f | u8::from(left > 0) << 7;
                    *length += 1;
                    number >>= 7;
                }
                0
            }
            Postings::Heap(bytes) if bytes.capacity() - bytes.len() >= NUMBER_BYTES_MAX => {
                put_number(number, bytes);
                0
            }
            _ => {
                let old_bytes = if let Postings::Heap(bytes) = self { bytes.capacity() } else { 0 };
                // Growth by a quarter wastes less than doubling.
                let capacity = (self.bytes().len() * 5 / 4 + 2 * NUMBER_BYTES_MAX).next_multiple_of(16);
                let mut bytes = Vec::with_capacity(capacity);
                bytes.extend_from_slice(self.bytes());
                put_number(number, &mut bytes);
                *self = Postings::Heap(bytes);
                capacity.saturating_sub(old_bytes)
            }
        }
    }
}
