//! Looks up the leaves of a query in one segment.

use crate::base::geo::Position;
use crate::search::index::{Dictionary, DocSet, Postings, Segment, TermId};
use crate::search::query::{Leaf, Pattern};
use crate::search::schema::{Definition, FieldKind};

/// A word of a segment that a leaf stands for.
#[derive(Clone, Copy, Debug)]
pub struct FoundTerm {
    pub field: usize,
    pub id: TermId,
    /// It is the word of the query, or one that its pattern matches.
    pub is_literal: bool,
    /// It is another form of the word's stem, or the stem of another form.
    pub is_by_stem: bool,
}

impl FoundTerm {
    pub fn dictionary(self, segment: &Segment) -> &Dictionary {
        segment.dictionary(self.field).expect("the term was found there")
    }

    pub fn postings(self, segment: &Segment) -> &Postings {
        self.dictionary(segment).postings(self.id)
    }
}

/// The words of a segment that a leaf of text stands for. None for other leaves.
pub fn find_words(leaf: &Leaf, segment: &Segment, definition: &Definition) -> Vec<FoundTerm> {
    let Leaf::Text { fields, pattern } = leaf else { return Vec::new() };
    let mut found = Vec::new();
    for (field, dictionary) in fields.iter().filter_map(|field| Some((*field, segment.dictionary(*field)?))) {
        let Pattern::Stemmed { word, stem } = pattern else {
            for_each_match(pattern, dictionary, &mut |id| {
                found.push(FoundTerm { field, id, is_literal: true, is_by_stem: false })
            });
            continue;
        };
        let own = dictionary.find(word);
        let has_stems = matches!(definition.fields[field].kind, FieldKind::Text { has_stems: true, .. });
        let stem = has_stems.then(|| if stem == word { own } else { dictionary.find(stem) }).flatten();
        let related =
            stem.into_iter().flat_map(|stem| dictionary.variants(stem).chain(Some(stem).filter(|_| Some(stem) != own)));
        let first = found.len();
        found.extend(related.map(|id| FoundTerm { field, id, is_literal: Some(id) == own, is_by_stem: true }));
        let is_listed = found[first..].iter().any(|term| term.is_literal);
        found.extend(own.filter(|_| !is_listed).map(|id| FoundTerm { field, id, is_literal: true, is_by_stem: false }));
    }
    found
}

/// The documents of a segment that meet a leaf, removed ones included. `words` are those of [`find_words`]. The caller
/// has the documents of the leaves that need more than a segment.
pub fn find_docs(leaf: &Leaf, words: &[FoundTerm], segment: &Segment) -> DocSet {
    let mut docs = DocSet::default();
    match leaf {
        Leaf::Text { .. } => {
            words.iter().for_each(|word| word.postings(segment).add_docs_to(docs.with_room(segment.len())))
        }
        Leaf::Tags { field, patterns } if let Some(dictionary) = segment.dictionary(*field) => {
            for pattern in patterns {
                for_each_match(pattern, dictionary, &mut |id| {
                    dictionary.postings(id).add_docs_to(docs.with_room(segment.len()))
                });
            }
        }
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
            docs.subtract(segment.having(*field));
        }
        _ => {}
    }
    docs
}

fn for_each_match(pattern: &Pattern, dictionary: &Dictionary, visit: &mut dyn FnMut(TermId)) {
    let check = |(id, text): (TermId, &[u8])| {
        if pattern.matches(text) {
            visit(id);
        }
    };
    match pattern {
        Pattern::Exact(text) => dictionary.find(text).into_iter().for_each(visit),
        Pattern::Prefix(prefix) => dictionary.terms_beginning_with(prefix).for_each(check),
        // A single letter is in so many terms that it is quicker to look at all.
        Pattern::Suffix(part) | Pattern::Infix(part) if part.len() > 1 => dictionary.terms_with(part).for_each(check),
        _ => dictionary.terms().for_each(check),
    }
}
