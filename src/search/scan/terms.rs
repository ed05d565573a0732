//! Looks up the leaves of a query in one segment.

use std::ops::Range;

use crate::base::geo::Position;
use crate::search::index::{Dictionary, DocSet, Postings, Segment, TermId};
use crate::search::query::{Leaf, Pattern, Word};
use crate::search::schema::{Definition, FieldKind};
use crate::search::text::{is_derived, stem_term};

/// The terms that one step compares with a pattern.
const STEP_TERMS: usize = if cfg!(test) { 8 } else { 2048 };
/// A search for a prefix or a part passes over so many terms while another one compares a single term.
const SKIPPED_PER_COMPARED: usize = 16;
/// Looking up a word, with its documents, counts as comparing so many terms.
const LOOK_UP_TERMS: usize = 16;

/// A word or a tag of a segment that a leaf stands for.
#[derive(Clone, Copy, Debug)]
pub struct FoundTerm {
    pub field: usize,
    pub id: TermId,
    /// It is the word of the query, or one that its pattern matches.
    pub is_literal: bool,
    /// It has the stem or the sound of that word, or is a synonym.
    pub is_related: bool,
}

/// How far the terms of a leaf have been looked up in a segment.
#[derive(Clone, Copy, Debug, Default)]
pub struct TermCursor {
    /// The index of a text leaf's field, or of a tag leaf's pattern.
    item: usize,
    first_term: usize,
}

impl FoundTerm {
    pub fn dictionary(self, segment: &Segment) -> &Dictionary {
        segment.dictionary(self.field).expect("the term was found there")
    }

    pub fn postings(self, segment: &Segment) -> &Postings {
        self.dictionary(segment).postings(self.id)
    }
}

impl TermCursor {
    /// Visits some more of the terms that a leaf stands for. Returns true after the last one, and for a leaf without terms.
    pub fn step(
        &mut self,
        leaf: &Leaf,
        segment: &Segment,
        definition: &Definition,
        visit: &mut dyn FnMut(FoundTerm),
    ) -> bool {
        let mut budget = STEP_TERMS;
        while let Some((field, pattern)) = item_of(leaf, self.item) {
            if budget == 0 {
                return false;
            }
            let mut literal = |id| visit(FoundTerm { field, id, is_literal: true, is_related: false });
            let mut spent = LOOK_UP_TERMS;
            match (pattern, segment.dictionary(field)) {
                (_, None) => {}
                (Pattern::Exact(text), Some(dictionary)) => dictionary.find(text).into_iter().for_each(literal),
                (Pattern::Expanded(word), Some(dictionary)) => find_forms(word, field, dictionary, definition, visit),
                (_, Some(dictionary)) => {
                    let speed = if skips_terms(pattern) { SKIPPED_PER_COMPARED } else { 1 };
                    let ids = self.first_term..dictionary.terms_count().min(self.first_term + budget * speed);
                    let is_text = matches!(leaf, Leaf::Text { .. });
                    scan(pattern, dictionary, ids.start as TermId..ids.end as TermId, is_text, &mut literal);
                    if ids.end < dictionary.terms_count() {
                        self.first_term = ids.end;
                        return false;
                    }
                    spent += ids.len() / speed;
                }
            }
            budget = budget.saturating_sub(spent);
            *self = TermCursor { item: self.item + 1, first_term: 0 };
        }
        true
    }
}

/// The documents of a segment that meet a leaf of numbers or places, or that lack a field. Removed ones are among them.
pub fn find_docs(leaf: &Leaf, segment: &Segment) -> DocSet {
    let mut docs = DocSet::default();
    match leaf {
        Leaf::Numbers { field, min, max }
            if let Some(numbers) = segment.numbers(*field)
                && min <= max =>
        {
            numbers.add_docs_to(*min, *max, |_| true, docs.with_room(segment.len()));
        }
        Leaf::Area { field, shape } if let Some(numbers) = segment.numbers(*field) => {
            let is_inside = |score| shape.distance_m(Position::of_score(score)).is_some();
            shape
                .score_ranges()
                .for_each(|(min, max)| numbers.add_docs_to(min, max, is_inside, docs.with_room(segment.len())));
        }
        Leaf::Missing { field } => {
            docs = DocSet::below(segment.len());
            segment.having(*field).into_iter().for_each(|having| docs.subtract(having));
        }
        _ => {}
    }
    docs
}

/// The field and the pattern with this index.
fn item_of(leaf: &Leaf, item: usize) -> Option<(usize, &Pattern)> {
    match leaf {
        Leaf::Text { fields, pattern } => Some((*fields.get(item)?, pattern)),
        Leaf::Tags { field, patterns } => Some((*field, patterns.get(item)?)),
        _ => None,
    }
}

/// Visits a word and the terms that are related to it, each once.
fn find_forms(
    word: &Word,
    field: usize,
    dictionary: &Dictionary,
    definition: &Definition,
    visit: &mut dyn FnMut(FoundTerm),
) {
    let FieldKind::Text { has_stems, has_sounds, .. } = definition.fields[field].kind else { return };
    let own = dictionary.find(&word.text);
    let stem = has_stems.then(|| if word.stem == word.text { own } else { dictionary.find(&word.stem) }).flatten();
    let forms =
        || stem.into_iter().flat_map(|stem| dictionary.variants(stem).chain((Some(stem) != own).then_some(stem)));
    let of_stem = (has_stems && definition.language_path.is_some()).then(|| dictionary.find(&stem_term(&word.stem)));
    let of_sound = word.sound.as_ref().filter(|_| has_sounds).and_then(|sound| dictionary.find(sound));
    let synonyms = word.synonyms.iter().filter_map(|synonym| dictionary.find(synonym));
    let others = synonyms.filter(|id| forms().all(|form| form != *id)).chain(of_stem.flatten()).chain(of_sound);
    let mut has_own = false;
    for id in forms().chain(others) {
        has_own |= Some(id) == own;
        visit(FoundTerm { field, id, is_literal: Some(id) == own, is_related: true });
    }
    own.filter(|_| !has_own)
        .into_iter()
        .for_each(|id| visit(FoundTerm { field, id, is_literal: true, is_related: false }));
}

/// A single letter is in so many terms that it is quicker to look at all.
fn skips_terms(pattern: &Pattern) -> bool {
    match pattern {
        Pattern::Prefix(prefix) => !prefix.is_empty(),
        Pattern::Suffix(part) | Pattern::Infix(part) => part.len() > 1,
        _ => false,
    }
}

/// Visits the terms in a range that a pattern matches. In a text field, only words count.
fn scan(pattern: &Pattern, dictionary: &Dictionary, ids: Range<TermId>, is_text: bool, visit: &mut dyn FnMut(TermId)) {
    let check = |(id, text): (TermId, &[u8])| {
        if pattern.matches(text) && !(is_text && is_derived(text)) {
            visit(id);
        }
    };
    match pattern {
        _ if !skips_terms(pattern) => dictionary.terms(ids).for_each(check),
        Pattern::Prefix(prefix) => dictionary.terms_beginning_with(ids, prefix).for_each(check),
        Pattern::Suffix(part) | Pattern::Infix(part) => dictionary.terms_with(ids, part).for_each(check),
        _ => unreachable!("no other pattern skips terms"),
    }
}
