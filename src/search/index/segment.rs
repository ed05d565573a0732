//! Up to [`DOCS_MAX`] documents with all their fields but vectors, in the order of their sequence numbers.
//!
//! Documents are only appended, and only while no view has the segment. One that changes is appended anew. A segment lacks the
//! fields that FT.ALTER has added since it was begun, and so do its documents.

use super::dictionary::Dictionary;
use super::doc_set::{Doc, DocSet};

use super::numbers::Numbers;
use super::record::{Piece, Record};
use super::sizes::Sizes;
use super::sort_texts::SortTexts;

use crate::base::slot::Slot;
use crate::search::schema::{Definition, Field, FieldKind};
use crate::search::text::{Language, for_each_word, make_lowercase, sound_term, stem_term};

/// The most documents of a segment.
pub const DOCS_MAX: usize = if cfg!(test) { 64 } else { 1 << 15 };
/// A segment takes no more documents when it has so many bytes, or so many terms.
const BYTES_MAX: usize = 16 << 20;
const TERMS_MAX: usize = 100_000;
/// What a dictionary takes for a word, about.
const TERM_BYTES: usize = 56;
/// The positions that are left out between two texts of a document, so that no phrase spans them.
const GAP: u32 = 100;

/// Names the document of a key for as long as the index has one. It is also the label of its vectors.
pub type DocId = u32;

/// What is known of a document beside its fields.
#[derive(Clone, Copy, Debug)]
pub struct DocFacts {
    /// Grows with the time of the write. It orders results that are otherwise equal.
    pub sequence: u64,
    pub fingerprint: u64,
}

/// What the score of a document depends on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Weights {
    /// The sum of the weights of its words, and the highest such sum of one word.
    pub length: f32,
    pub frequency_max: f32,
}

/// How near a segment is to its limits, each from 0 to 1.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fill {
    /// For what adds up in a merge: documents, postings, and terms that hardly repeat.
    pub size: f64,
    /// For terms that repeat, as the words of a language do.
    pub words: f64,
}

impl Fill {
    pub fn total(self) -> f64 {
        (self.size + self.words * (TERMS_MAX * TERM_BYTES) as f64 / BYTES_MAX as f64).max(self.words)
    }

    /// The estimate for both segments merged. A vocabulary grows with about the square root of its text (Heaps' law).
    pub fn with(self, other: Fill) -> Fill {
        Fill { size: self.size + other.size, words: self.words.hypot(other.words) }
    }
}

/// The values of one field.
#[derive(Debug)]
pub enum Column {
    Terms(Dictionary),
    Numbers(Numbers),
    Unindexed,
}

/// Documents and their fields.
#[derive(Debug, Default)]
pub struct Segment {
    keys: Vec<u8>,
    key_ends: Vec<u32>,
    slots: Vec<Slot>,
    ids: Vec<DocId>,
    facts: Vec<DocFacts>,
    /// These two end with the last document that needs them.
    weights: Vec<Weights>,
    scores: Vec<f64>,

    /// By field, with the documents that have it if INDEXMISSING needs them.
    columns: Vec<(Column, DocSet)>,
    /// With the indexes of their fields.
    sort_texts: Vec<(usize, SortTexts)>,
}

impl Segment {
    pub fn new(definition: &Definition) -> Segment {
        let column = |field: &Field| match field.kind {
            _ if !field.is_indexed => Column::Unindexed,
            FieldKind::Text { .. } | FieldKind::Tag { .. } => Column::Terms(Dictionary::default()),
            FieldKind::Numeric | FieldKind::Geo => Column::Numbers(Numbers::default()),
            FieldKind::Vector(_) => Column::Unindexed,
        };
        let sortable = (0..definition.fields.len()).filter(|field| definition.has_sort_texts(*field));
        Segment {
            columns: definition.fields.iter().map(|field| (column(field), DocSet::default())).collect(),
            sort_texts: sortable.map(|field| (field, SortTexts::default())).collect(),
            ..Segment::default()
        }
    }

    /// Appends a document, and returns its number.
    pub fn add(
        &mut self,
        definition: &Definition,
        names: (&[u8], Slot, DocId),
        facts: DocFacts,
        record: &Record,
    ) -> Doc {
        let doc = self.push(names, facts);
        if definition.score_path.is_some() {
            self.scores.push(record.score);
        }
        let language = record.language.unwrap_or(definition.language);
        let mut terms =
            TermWriter { definition, language, doc, position: 0, weights: Weights::default(), buffer: Vec::new() };
        for (index, piece) in &record.pieces {
            let field = &definition.fields[*index];
            let (column, present) = &mut self.columns[*index];
            present.extend(field.indexes_missing.then_some(doc));
            if let Piece::Bytes(range) = piece
                && let Some((_, texts)) = self.sort_texts.iter_mut().find(|(own, _)| own == index)
            {
                texts.add(doc, &record.bytes[range.clone()], field.is_normalized());
            }
            match (column, piece) {
                (Column::Terms(dictionary), Piece::Bytes(range)) => {
                    terms.add(field, &record.bytes[range.clone()], dictionary)
                }
                (Column::Numbers(numbers), Piece::Number(number)) => numbers.add(*number, doc),
                _ => {}
            }
        }
        self.set_weights(doc, terms.weights);
        doc
    }

    /// Appends a document of another segment without its terms, and returns its new number.
    pub(super) fn copy_doc(&mut self, source: &Segment, old: Doc) -> Doc {
        let doc = self.push((source.key(old), source.slot(old), source.id(old)), source.facts(old));
        self.scores.extend(source.score(old));
        self.set_weights(doc, source.weights(old));
        for ((column, present), (old_column, old_present)) in self.columns.iter_mut().zip(&source.columns) {
            present.extend(old_present.contains(old).then_some(doc));
            if let (Column::Numbers(numbers), Column::Numbers(old_numbers)) = (column, old_column) {
                old_numbers.all(old).for_each(|number| numbers.add(number, doc));
            }
        }
        for ((_, texts), (_, old_texts)) in self.sort_texts.iter_mut().zip(&source.sort_texts) {
            old_texts.get(old).into_iter().for_each(|text| texts.add(doc, text, false));
        }
        doc
    }

    fn push(&mut self, (key, slot, id): (&[u8], Slot, DocId), facts: DocFacts) -> Doc {
        assert!(self.len() < DOCS_MAX && self.facts.last().is_none_or(|last| last.sequence < facts.sequence));
        self.keys.extend_from_slice(key);
        self.key_ends.push(self.keys.len() as u32);
        self.slots.push(slot);
        self.ids.push(id);
        self.facts.push(facts);
        self.len() as Doc - 1
    }

    fn set_weights(&mut self, doc: Doc, weights: Weights) {
        if weights.length > 0.0 {
            self.weights.resize(doc.into(), Weights::default());
            self.weights.push(weights);
        }
    }

    /// Adds to the sequence numbers of all documents.
    pub(super) fn raise_sequences(&mut self, by: u64) {
        self.facts.iter_mut().for_each(|facts| facts.sequence += by);
    }

    pub(super) fn set_id(&mut self, doc: Doc, id: DocId) {
        self.ids[usize::from(doc)] = id;
    }

    pub fn fields_count(&self) -> usize {
        self.columns.len()
    }

    /// How many documents have a lower sequence number.
    pub fn count_before(&self, sequence: u64) -> usize {
        self.facts.partition_point(|facts| facts.sequence < sequence)
    }

    pub fn id(&self, doc: Doc) -> DocId {
        self.ids[usize::from(doc)]
    }

    /// How many documents it has, removed ones included.
    pub(in crate::search) fn len(&self) -> usize {
        self.facts.len()
    }

    /// How near it is to its limits. From 1 on, the next document must go into a new segment.
    pub fn fill(&self) -> f64 {
        let sizes = self.sizes();
        let shares = [(self.len(), DOCS_MAX), (sizes.terms_count, TERMS_MAX), (sizes.memory_bytes(), BYTES_MAX)];
        shares.into_iter().map(|(count, max)| count as f64 / max as f64).fold(0.0, f64::max)
    }

    /// The same, in the parts that a merge treats differently.
    pub(super) fn fills(&self) -> Fill {
        let sizes = self.sizes();
        if 2 * sizes.terms_count > sizes.records_count {
            return Fill { size: self.fill(), words: 0.0 };
        }
        let bytes = sizes.memory_bytes().saturating_sub(sizes.terms_count * TERM_BYTES);
        let size = (self.len() as f64 / DOCS_MAX as f64).max(bytes as f64 / BYTES_MAX as f64);
        Fill { size, words: sizes.terms_count as f64 / TERMS_MAX as f64 }
    }

    pub fn key(&self, doc: Doc) -> &[u8] {
        let start = doc.checked_sub(1).map_or(0, |before| self.key_ends[usize::from(before)]);
        &self.keys[start as usize..self.key_ends[usize::from(doc)] as usize]
    }

    pub fn slot(&self, doc: Doc) -> Slot {
        self.slots[usize::from(doc)]
    }

    pub fn facts(&self, doc: Doc) -> DocFacts {
        self.facts[usize::from(doc)]
    }

    pub fn weights(&self, doc: Doc) -> Weights {
        self.weights.get(usize::from(doc)).copied().unwrap_or_default()
    }

    /// The score of a document, if the index has SCORE_FIELD.
    pub fn score(&self, doc: Doc) -> Option<f64> {
        self.scores.get(usize::from(doc)).copied()
    }

    /// The documents that have a field with INDEXMISSING.
    pub fn having(&self, field: usize) -> Option<&DocSet> {
        Some(&self.columns.get(field)?.1)
    }

    /// `None` unless the field is an indexed text or tag.
    pub fn dictionary(&self, field: usize) -> Option<&Dictionary> {
        if let Column::Terms(dictionary) = &self.columns.get(field)?.0 { Some(dictionary) } else { None }
    }

    pub(super) fn dictionary_mut(&mut self, field: usize) -> Option<&mut Dictionary> {
        if let Column::Terms(dictionary) = &mut self.columns[field].0 { Some(dictionary) } else { None }
    }

    /// `None` unless the field is an indexed number or place.
    pub fn numbers(&self, field: usize) -> Option<&Numbers> {
        if let Column::Numbers(numbers) = &self.columns.get(field)?.0 { Some(numbers) } else { None }
    }

    /// What a document is sorted by in a field for which [`Definition::has_sort_texts`] holds.
    pub fn sort_text(&self, field: usize, doc: Doc) -> Option<&[u8]> {
        self.sort_texts.iter().find(|(own, _)| *own == field)?.1.get(doc)
    }

    /// What it has, removed documents included.
    pub fn sizes(&self) -> Sizes {
        let mut sizes = Sizes {
            docs_bytes: self.facts.capacity() * (size_of::<DocFacts>() + 2 * size_of::<u32>() + size_of::<Slot>())
                + 8 * (self.weights.capacity() + self.scores.capacity())
                + size_of_val(&self.columns[..]),
            keys_bytes: self.keys.capacity(),
            sort_texts_bytes: self.sort_texts.iter().map(|(_, texts)| texts.memory_bytes()).sum(),
            ..Sizes::default()
        };
        for (column, _) in &self.columns {
            match column {
                Column::Terms(dictionary) => dictionary.add_sizes_to(&mut sizes),
                Column::Numbers(numbers) => {
                    sizes.records_count += numbers.count();
                    sizes.columns_bytes += numbers.memory_bytes();
                }
                Column::Unindexed => {}
            }
        }
        sizes
    }

    /// Gives back the room for more documents.
    pub fn shrink(&mut self) {
        self.keys.shrink_to_fit();
        for (column, _) in &mut self.columns {
            match column {
                Column::Terms(dictionary) => dictionary.shrink(),
                Column::Numbers(numbers) => numbers.shrink(),
                Column::Unindexed => {}
            }
        }
    }

    /// Frees a little of the segment, which must not be used afterwards. Returns false if the rest is quick to free.
    pub fn free_some(&mut self) -> bool {
        self.columns
            .iter_mut()
            .any(|(column, _)| if let Column::Terms(dictionary) = column { dictionary.free_some() } else { false })
    }
}

/// Puts the texts and tags of one document into dictionaries.
struct TermWriter<'a> {
    definition: &'a Definition,
    language: Language,
    doc: Doc,
    /// That of the next word. It counts through all text fields.
    position: u32,
    weights: Weights,
    buffer: Vec<u8>,
}

impl TermWriter<'_> {
    fn add(&mut self, field: &Field, text: &[u8], dictionary: &mut Dictionary) {
        let TermWriter { definition, language, doc, position, weights, buffer } = self;
        match field.kind {
            FieldKind::Text { weight, has_stems, has_sounds } => {
                // With LANGUAGE_FIELD, the stem of a word depends on its document. Then stems need postings of their own.
                let has_stem_terms = has_stems && definition.language_path.is_some();
                let common_language = (has_stems && !has_stem_terms).then_some(*language);
                let mut add_word = |word: &[u8]| {
                    let frequency = dictionary.add_word(word, *doc, *position, common_language);
                    if has_stem_terms && let Some(stem) = language.stem(word) {
                        dictionary.add_word(&stem_term(&stem), *doc, *position, None);
                    }
                    if has_sounds && let Some(sound) = sound_term(word) {
                        dictionary.add_word(&sound, *doc, *position, None);
                    }
                    *position = position.saturating_add(1);
                    weights.length += weight as f32;
                    weights.frequency_max = weights.frequency_max.max(frequency as f32 * weight as f32);
                };
                if text.is_empty() && field.indexes_empty {
                    add_word(b"");
                }
                for_each_word(text, buffer, &mut |word, _| {
                    if !definition.stop_words.contain(word) {
                        add_word(word);
                    }
                });
                *position = position.saturating_add(GAP);
            }
            FieldKind::Tag { separator, is_case_sensitive } => {
                for piece in text.split(|byte| Some(*byte) == separator) {
                    buffer.clear();
                    buffer.extend_from_slice(if separator.is_some() { piece.trim_ascii() } else { piece });
                    if !is_case_sensitive {
                        make_lowercase(buffer);
                    }
                    if !buffer.is_empty() || field.indexes_empty {
                        dictionary.add_tag(buffer, *doc);
                    }
                }
            }
            _ => unreachable!("only texts and tags have dictionaries"),
        }
    }
}
