//! The words or tags of one field in one segment, each with the documents that have it.
//!
//! Only whole words have `postings`; a stem leads to its words.

use std::hash::BuildHasher;
use std::ops::Range;

use hashbrown::HashTable;
use memchr::memmem;

use super::doc_set::Doc;
use super::postings::Postings;
use super::sizes::Sizes;
use crate::base::hash::SeededState;
use crate::search::text::Language;

/// The number of a term in its dictionary.
pub type TermId = u32;

const NO_TERM: TermId = TermId::MAX;
/// A search for a prefix compares the beginnings of so many terms at once.
const BLOCK_TERMS: usize = 32;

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
}

/// The terms of one field.
#[derive(Debug, Default)]
pub struct Dictionary {
    hasher: SeededState,
    by_text: HashTable<TermId>,
    terms: Vec<Term>,
    texts: Vec<u8>,
    /// For each term, what [`beginning_of`] returns.
    beginnings: Vec<u32>,
    /// For each term of a text field.
    words: Vec<Word>,
    /// For each term of a text field, while documents are added: how often the last one has it.
    frequencies: Vec<u32>,
    heap_bytes: usize,
    /// The pairs of a term and a document, and the positions of words.
    records_count: usize,
    positions_count: usize,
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
        self.heap_bytes += self.terms[id as usize].postings.push_position(position);
        self.positions_count += 1;
        let frequency = &mut self.frequencies[id as usize];
        *frequency = if is_first { 1 } else { *frequency + 1 };
        *frequency
    }

    pub fn find(&self, text: &[u8]) -> Option<TermId> {
        self.by_text.find(self.hasher.hash_one(text), |id| text_of(&self.terms, &self.texts, *id) == text).copied()
    }

    pub fn text(&self, id: TermId) -> &[u8] {
        text_of(&self.terms, &self.texts, id)
    }

    /// The terms in a range that some document has had, with their texts. The range must end within the dictionary.
    pub fn terms(&self, ids: Range<TermId>) -> impl Iterator<Item = (TermId, &[u8])> {
        let mut start = self.text_start(ids.start);
        self.terms[ids.start as usize..ids.end as usize].iter().zip(ids).filter_map(move |(term, id)| {
            let text = &self.texts[std::mem::replace(&mut start, term.text_end as usize)..term.text_end as usize];
            (term.docs_count > 0).then_some((id, text))
        })
    }

    /// Those of [`Dictionary::terms`] that contain `part`, and perhaps some more. It skips the others many bytes at a time.
    pub fn terms_with<'a>(&'a self, ids: Range<TermId>, part: &'a [u8]) -> impl Iterator<Item = (TermId, &'a [u8])> {
        let finder = memmem::Finder::new(part);
        let texts = &self.texts[..self.text_start(ids.end)];
        let mut from = self.text_start(ids.start);
        let found = std::iter::from_fn(move || {
            let at = from + finder.find(&texts[from..])?;
            let id = self.terms.partition_point(|term| term.text_end as usize <= at);
            from = self.terms.get(id)?.text_end as usize;
            Some(id as TermId)
        });
        found.filter(|id| self.docs_count(*id) > 0).map(|id| (id, self.text(id)))
    }

    /// Those of [`Dictionary::terms`] that begin with `prefix`, and perhaps some more.
    pub fn terms_beginning_with(&self, ids: Range<TermId>, prefix: &[u8]) -> impl Iterator<Item = (TermId, &[u8])> {
        let wanted = beginning_of(prefix);
        let mask = beginning_of(&[u8::MAX; 4][..prefix.len().min(4)]);
        let is_wanted = move |beginning: &u32| beginning & mask == wanted;
        // Without an early exit, the compiler uses vector instructions for a block.
        let has_wanted = move |block: &[u32]| block.iter().fold(false, |has, beginning| has | is_wanted(beginning));
        let blocks = self.beginnings[ids.start as usize..ids.end as usize].chunks(BLOCK_TERMS);
        let blocks = blocks.zip(ids.step_by(BLOCK_TERMS)).filter(move |(block, _)| has_wanted(block));
        blocks
            .flat_map(|(block, first)| block.iter().zip(first..))
            .filter(move |(beginning, id)| is_wanted(beginning) && self.docs_count(*id) > 0)
            .map(|(_, id)| (id, self.text(id)))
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

    pub fn postings(&self, id: TermId) -> &Postings {
        &self.terms[id as usize].postings
    }

    pub fn terms_count(&self) -> usize {
        self.terms.len()
    }

    /// Adds its counts and allocated bytes, removed documents included.
    pub fn add_sizes_to(&self, sizes: &mut Sizes) {
        sizes.terms_count += self.terms.len();
        sizes.records_count += self.records_count;
        sizes.positions_count += self.positions_count;
        sizes.columns_bytes += self.by_text.allocation_size()
            + self.terms.capacity() * size_of::<Term>()
            + self.words.capacity() * size_of::<Word>()
            + (self.beginnings.capacity() + self.frequencies.capacity()) * size_of::<u32>()
            + self.texts.capacity()
            + self.heap_bytes;
    }

    /// Gives back the room for more terms.
    pub fn shrink(&mut self) {
        self.terms.shrink_to_fit();
        self.words.shrink_to_fit();
        self.texts.shrink_to_fit();
        self.beginnings.shrink_to_fit();
        self.frequencies = Vec::new();
    }

    /// Frees some postings. The dictionary must not be used afterwards. Returns false if none were left.
    pub fn free_some(&mut self) -> bool {
        let had_terms = !self.terms.is_empty();
        self.terms.truncate(self.terms.len().saturating_sub(1024));
        had_terms
    }

    /// Where the text of a term begins. `id` may be one more than the last.
    fn text_start(&self, id: TermId) -> usize {
        id.checked_sub(1).map_or(0, |before| self.terms[before as usize].text_end as usize)
    }

    fn intern(&mut self, text: &[u8]) -> TermId {
        self.find(text).unwrap_or_else(|| {
            let id = self.terms.len() as TermId;
            self.texts.extend_from_slice(text);
            let text_end = self.texts.len() as u32;
            self.terms.push(Term { postings: Postings::EMPTY, text_end, last_doc: 0, docs_count: 0 });
            self.beginnings.push(beginning_of(text));
            // The table would grow by itself too, but it would read the texts in random order, which is slow.
            let is_full = self.by_text.len() == self.by_text.capacity();
            if is_full {
                self.by_text = HashTable::with_capacity(self.terms.len());
            }
            let hash = |id: &TermId| self.hasher.hash_one(text_of(&self.terms, &self.texts, *id));
            (if is_full { 0 } else { id }..=id).for_each(|id| _ = self.by_text.insert_unique(hash(&id), id, hash));
            id
        })
    }

    fn intern_word(&mut self, text: &[u8]) -> TermId {
        let id = self.intern(text);
        self.words.resize(self.terms.len(), Word { first_variant: NO_TERM, next_variant: NO_TERM });
        self.frequencies.resize(self.terms.len(), 0);
        id
    }

    /// Returns false if the term has this document already.
    fn add_doc(&mut self, id: TermId, doc: Doc) -> bool {
        let term = &mut self.terms[id as usize];
        let is_new = term.docs_count == 0 || term.last_doc != doc;
        if is_new {
            self.heap_bytes += term.postings.push_doc(doc);
            term.last_doc = doc;
            term.docs_count += 1;
            self.records_count += 1;
        }
        is_new
    }
}

/// How far the terms of one dictionary have been copied into another.
#[derive(Debug, Default)]
pub struct TermCopy {
    /// For each term so far: its number in the target, if it has got its first document there.
    new_ids: Vec<Option<TermId>>,
    /// So many terms have led their stem to its new words.
    stems_count: usize,
}

impl TermCopy {
    /// Copies one term or stem. `numbers` has the new number of each document that stays. Returns the effort, or `None` if
    /// nothing was left.
    pub fn step(&mut self, target: &mut Dictionary, source: &Dictionary, numbers: &[Option<Doc>]) -> Option<usize> {
        const UNITS_PER_EFFORT: usize = 16;
        let Some(Term { postings, .. }) = source.terms.get(self.new_ids.len()) else {
            return self.copy_stem(target, source);
        };
        let text = source.text(self.new_ids.len() as TermId);
        let mut kept =
            postings.entries().filter_map(|(doc, units)| Some((numbers[usize::from(doc)]?, units))).peekable();
        let id =
            kept.peek().map(|_| if source.words.is_empty() { target.intern(text) } else { target.intern_word(text) });
        self.new_ids.push(id.filter(|id| target.docs_count(*id) == 0));
        for (id, (doc, units)) in id.into_iter().cycle().zip(kept) {
            target.add_doc(id, doc);
            let (count, bytes) = target.terms[id as usize].postings.push_occurrences(units);
            target.positions_count += count;
            target.heap_bytes += bytes;
        }
        Some(1 + postings.units_count() / UNITS_PER_EFFORT)
    }

    fn copy_stem(&mut self, target: &mut Dictionary, source: &Dictionary) -> Option<usize> {
        self.stems_count +=
            1 + source.words[self.stems_count..].iter().position(|word| word.first_variant != NO_TERM)?;
        let stem = self.stems_count as TermId - 1;
        for id in source.variants(stem).filter_map(|id| self.new_ids[id as usize]) {
            let stem = target.intern_word(source.text(stem)) as usize;
            target.words[id as usize].next_variant = std::mem::replace(&mut target.words[stem].first_variant, id);
        }
        Some(1)
    }
}

#[inline]
fn text_of<'a>(terms: &[Term], texts: &'a [u8], id: TermId) -> &'a [u8] {
    let start = id.checked_sub(1).map_or(0, |before| terms[before as usize].text_end);
    &texts[start as usize..terms[id as usize].text_end as usize]
}

/// The first bytes of a text as a number. Missing bytes count as 0.
fn beginning_of(text: &[u8]) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|at| text.get(at).copied().unwrap_or(0)))
}
