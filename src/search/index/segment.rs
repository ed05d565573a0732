//! Up to [`DOCS_MAX`] documents with all their fields.
//!
//! Documents are only appended. One that changes is marked as removed, and appended anew. So a query that has noted which
//! documents were live can go on later, and a segment is the most that a query looks at in one step.

use super::dictionary::Dictionary;
use super::doc_set::{Doc, DocSet};
use super::live::Live;
use super::numbers::Numbers;
use super::record::{Piece, Record};
use super::sizes::Sizes;
use super::sort_texts::SortTexts;
use crate::base::clock::UnixMillis;
use crate::base::slot::Slot;
use crate::search::schema::{Definition, Field, FieldKind};
use crate::search::text::{Language, for_each_word, make_lowercase, sound_term, stem_term};

/// The most documents of a segment.
pub const DOCS_MAX: usize = if cfg!(test) { 64 } else { 1 << 15 };
/// A segment takes no more documents when it has so many bytes, or so many terms.
const BYTES_MAX: usize = 16 << 20;
const TERMS_MAX: usize = 100_000;
/// The positions that are left out between two texts of a document, so that no phrase spans them.
const GAP: u32 = 100;

const NEVER: UnixMillis = UnixMillis(i64::MAX);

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

/// The values of one field.
#[derive(Debug)]
pub enum Column {
    Terms(Dictionary),
    Numbers(Numbers),
    /// Rows of the part's vectors, with their documents, in the order of these.
    Vectors(Vec<(Doc, u32)>),
    Unindexed,
}

/// Documents and their fields.
#[derive(Debug, Default)]
pub struct Segment {
    keys: Vec<u8>,
    key_ends: Vec<u32>,
    slots: Vec<Slot>,
    facts: Vec<DocFacts>,
    /// These three end with the last document that needs them.
    weights: Vec<Weights>,
    scores: Vec<f64>,
    expiries: Vec<UnixMillis>,
    /// By field, with the documents that have it if INDEXMISSING needs them.
    columns: Vec<(Column, DocSet)>,
    /// With the indexes of their fields.
    sort_texts: Vec<(usize, SortTexts)>,
    live: Live,
    /// Some document has a lower sequence number than the one before it.
    is_shuffled: bool,
}

impl DocFacts {
    /// The facts of a document that replaces one with other values. Its sequence number must differ, even if upkeep has found
    /// the change before the queue has brought it: a page takes a document with the same number for unchanged.
    pub(super) fn after(self, old: DocFacts) -> DocFacts {
        DocFacts { sequence: self.sequence.max(old.sequence + 1), ..self }
    }
}

impl Segment {
    pub fn new(definition: &Definition) -> Segment {
        let column = |field: &Field| match field.kind {
            _ if !field.is_indexed => Column::Unindexed,
            FieldKind::Text { .. } | FieldKind::Tag { .. } => Column::Terms(Dictionary::default()),
            FieldKind::Numeric | FieldKind::Geo => Column::Numbers(Numbers::default()),
            FieldKind::Vector(_) => Column::Vectors(Vec::new()),
        };
        let sortable = (0..definition.fields.len()).filter(|field| definition.has_sort_texts(*field));
        Segment {
            columns: definition.fields.iter().map(|field| (column(field), DocSet::default())).collect(),
            sort_texts: sortable.map(|field| (field, SortTexts::default())).collect(),
            ..Segment::default()
        }
    }

    /// Appends a document. `store_vector` returns the row for a vector of the field with this index.
    pub fn add(
        &mut self,
        definition: &Definition,
        (key, slot): (&[u8], Slot),
        facts: DocFacts,
        record: &Record,
        store_vector: &mut dyn FnMut(usize, &[u8]) -> u32,
    ) {
        let doc = self.len() as Doc;
        self.keys.extend_from_slice(key);
        self.key_ends.push(self.keys.len() as u32);
        self.slots.push(slot);
        self.is_shuffled |= self.facts.last().is_some_and(|last| last.sequence > facts.sequence);
        self.facts.push(facts);
        self.set_expiry(doc, record.expiry);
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
                (Column::Vectors(rows), Piece::Bytes(range)) => {
                    rows.push((doc, store_vector(*index, &record.bytes[range.clone()])))
                }
                _ => {}
            }
        }
        if terms.weights.length > 0.0 {
            self.weights.resize(doc.into(), Weights::default());
            self.weights.push(terms.weights);
        }
        self.live.insert(doc, terms.weights.length);
    }

    /// Marks a live document as removed.
    pub fn remove(&mut self, doc: Doc) {
        self.live.remove(doc, self.weights(doc).length);
        self.set_expiry(doc, None);
    }

    pub fn set_expiry(&mut self, doc: Doc, expiry: Option<UnixMillis>) {
        if let Some(expiry) = expiry {
            self.expiries.resize(self.expiries.len().max(usize::from(doc) + 1), NEVER);
            self.live.note_expiry(expiry);
        }
        if let Some(own) = self.expiries.get_mut(usize::from(doc)) {
            *own = expiry.unwrap_or(NEVER);
        }
    }

    pub fn expiry(&self, doc: Doc) -> Option<UnixMillis> {
        self.expiries.get(usize::from(doc)).copied().filter(|expiry| *expiry != NEVER)
    }

    /// By document, up to the last one that has an expiry.
    pub(super) fn expiries(&self) -> &[UnixMillis] {
        &self.expiries
    }

    /// As [`Live::take_expired`].
    pub fn take_expired(&mut self, now: UnixMillis) -> Vec<Doc> {
        self.live.take_expired(&self.expiries, now)
    }

    /// How many documents it has, removed ones included.
    pub(in crate::search) fn len(&self) -> usize {
        self.facts.len()
    }

    /// Whether the next document must go into a new segment.
    pub fn is_full(&self) -> bool {
        let sizes = self.sizes();
        self.len() == DOCS_MAX || sizes.terms_count >= TERMS_MAX || sizes.memory_bytes() >= BYTES_MAX
    }

    pub fn live(&self) -> &Live {
        &self.live
    }

    /// Whether the sequence numbers grow with the documents' numbers.
    pub fn is_in_sequence(&self) -> bool {
        !self.is_shuffled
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
    pub fn having(&self, field: usize) -> &DocSet {
        &self.columns[field].1
    }

    /// `None` unless the field is an indexed text or tag.
    pub fn dictionary(&self, field: usize) -> Option<&Dictionary> {
        if let Column::Terms(dictionary) = &self.columns[field].0 { Some(dictionary) } else { None }
    }

    /// `None` unless the field is an indexed number or place.
    pub fn numbers(&self, field: usize) -> Option<&Numbers> {
        if let Column::Numbers(numbers) = &self.columns[field].0 { Some(numbers) } else { None }
    }

    /// What a document is sorted by in a field for which [`Definition::has_sort_texts`] holds.
    pub fn sort_text(&self, field: usize, doc: Doc) -> Option<&[u8]> {
        self.sort_texts.iter().find(|(own, _)| *own == field)?.1.get(doc)
    }

    /// The rows of a live document's vectors in a field.
    pub fn vector_rows(&self, field: usize, doc: Doc) -> impl Iterator<Item = u32> {
        let rows = if let Column::Vectors(rows) = &self.columns[field].0 { &rows[..] } else { &[] };
        // Mostly each document has one vector.
        let at = usize::from(doc);
        let is_first_at = rows.get(at).is_some_and(|row| row.0 == doc) && (at == 0 || rows[at - 1].0 < doc);
        let first = if is_first_at { at } else { rows.partition_point(|row| row.0 < doc) };
        rows[first..].iter().take_while(move |row| row.0 == doc).map(|row| row.1)
    }

    /// Notes that a vector of a live document has another row.
    pub fn replace_vector_row(&mut self, field: usize, doc: Doc, old_row: u32, new_row: u32) {
        let Column::Vectors(rows) = &mut self.columns[field].0 else { unreachable!("the field has vectors") };
        let first = rows.partition_point(|row| row.0 < doc);
        rows[first..].iter_mut().find(|row| **row == (doc, old_row)).expect("a row's label is its document").1 =
            new_row;
    }

    /// What it has, removed documents included.
    pub fn sizes(&self) -> Sizes {
        let mut sizes = Sizes {
            docs_bytes: self.facts.capacity() * (size_of::<DocFacts>() + size_of::<u32>() + size_of::<Slot>())
                + 8 * (self.weights.capacity() + self.scores.capacity() + self.expiries.capacity())
                + size_of_val(&self.columns[..]),
            keys_bytes: self.keys.capacity(),
            sort_texts_bytes: self.sort_texts.iter().map(|(_, texts)| texts.memory_bytes()).sum(),
            ..Sizes::default()
        };
        for (column, _) in &self.columns {
            match column {
                Column::Terms(dictionary) => {
                    sizes.terms_count += dictionary.terms_count();
                    sizes.records_count += dictionary.records_count();
                    sizes.positions_count += dictionary.positions_count();
                    sizes.columns_bytes += dictionary.memory_bytes();
                }
                Column::Numbers(numbers) => {
                    sizes.records_count += numbers.count();
                    sizes.columns_bytes += numbers.memory_bytes();
                }
                Column::Vectors(rows) => sizes.vectors_bytes += rows.capacity() * size_of::<(Doc, u32)>(),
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
                Column::Vectors(_) | Column::Unindexed => {}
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
