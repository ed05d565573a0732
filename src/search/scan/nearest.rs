//! Finds the documents of a view that are near a vector: in the graph where that is quicker, and else one by one.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use crate::search::index::{Doc, DocRef, DocSet, View};
use crate::search::query::VectorClause;
use crate::search::vectors::{Found, Vector, VectorIndex};

/// About the distances that a search of the graph computes for each candidate that it keeps.
const VISITS_PER_CANDIDATE: usize = 16;
/// A search of the graph is one step. It gives up after so many elements of vectors, or else so many vectors.
const VISITED_ELEMENTS_MAX: usize = 16 << 20;
const VISITS_MAX: usize = 65_536;
/// The elements that one step of the exact search compares.
const STEP_ELEMENTS: usize = 64 << 10;
/// The candidates of the first search for a radius.
const FIRST_WIDTH: usize = 32;

/// One search.
#[derive(Debug, Default)]
pub struct Nearest {
    /// The documents that are still to be compared, by member.
    pending: Candidates,
    /// The first of these in the last segment.
    next_doc: Doc,
    /// The documents found so far, with their distances.
    pub found: BTreeMap<DocRef, f64>,
    /// For KNN: the same, by distance and then by sequence number.
    farthest: BinaryHeap<(i64, DocRef)>,
}

impl Nearest {
    /// Begins a search among these documents.
    pub fn begin(clause: &VectorClause, view: &View, candidates: Candidates) -> Nearest {
        let mut nearest = Nearest::default();
        let Some(vectors) = view.vectors_of(clause.field).filter(|_| clause.count != Some(0)) else { return nearest };
        nearest.pending = match search_graph(clause, view, &vectors.index, &candidates) {
            None => candidates,
            Some((found, rest)) => {
                found.into_iter().for_each(|one| nearest.offer(clause, view.owner_of(one.label), one.distance));
                rest
            }
        };
        nearest
    }

    /// Compares some documents. Returns true when the search is complete.
    pub fn step(&mut self, clause: &VectorClause, view: &View) -> bool {
        let Some((vectors, docs)) = view.vectors_of(clause.field).zip(self.pending.pop()) else { return true };
        let member = self.pending.len();
        let segment = view.segment(member);
        let query = Vector::new(clause.options.format, &clause.vector);
        let mut rest = docs.iter_from(self.next_doc);
        for doc in rest.by_ref().take(STEP_ELEMENTS / clause.options.format.dimensions.max(64)) {
            let rows = vectors.rows(segment.id(doc));
            if let Some(distance) = rows.map(|row| vectors.index.distance(query, row)).reduce(f64::min) {
                self.offer(clause, DocRef { member, doc }, distance);
            }
        }
        let next_doc = rest.next();
        drop(rest);
        self.next_doc = next_doc.unwrap_or(0);
        self.pending.extend(next_doc.map(|_| docs));
        self.pending.is_empty()
    }

    fn offer(&mut self, clause: &VectorClause, doc: DocRef, distance: f64) {
        let is_full = clause.count.is_some_and(|count| self.farthest.len() >= count);
        let is_too_far = is_full && self.farthest.peek().is_some_and(|last| ordered(distance) > last.0);
        if distance > clause.radius || is_too_far || self.found.contains_key(&doc) {
            return;
        }
        self.found.insert(doc, distance);
        if clause.count.is_some() {
            self.farthest.push((ordered(distance), doc));
        }
        if let Some((_, last)) = is_full.then(|| self.farthest.pop()).flatten() {
            self.found.remove(&last);
        }
    }
}

/// An integer with the order of the number.
#[inline]
pub fn ordered(number: f64) -> i64 {
    let bits = (number + 0.0).to_bits().cast_signed();
    bits ^ ((bits >> 63).cast_unsigned() >> 1).cast_signed()
}

/// Documents of a view, by member.
type Candidates = Vec<DocSet>;

/// Returns what the graph has, and the candidates that it cannot find, which are not linked yet.
/// `None` if all must be compared one by one.
fn search_graph(
    clause: &VectorClause,
    view: &View,
    vectors: &VectorIndex,
    candidates: &[DocSet],
) -> Option<(Vec<Found>, Candidates)> {
    let candidates_count: usize = candidates.iter().map(DocSet::count).sum();
    let visits_max = candidates_count.min(VISITS_MAX).min(VISITED_ELEMENTS_MAX / clause.options.format.dimensions);
    // A filter makes the search pass through so many more vectors.
    let dilution = (vectors.linked_count() / candidates_count.max(1)).max(1);
    let is_quicker = |width: usize| width.saturating_mul(VISITS_PER_CANDIDATE).saturating_mul(dilution) < visits_max;
    let mut width = clause.count.map_or(FIRST_WIDTH, |count| count.max(clause.options.search_width));
    if clause.is_exact || !is_quicker(width) {
        return None;
    }
    let has = |docs: &[DocSet], found: DocRef| docs[found.member].contains(found.doc);
    let mut rest = vec![DocSet::default(); if vectors.unlinked_count() > 0 { candidates.len() } else { 0 }];
    for found in vectors.unlinked_labels().map(|label| view.owner_of(label)).filter(|found| has(candidates, *found)) {
        rest[found.member].insert(found.doc);
    }
    // Finding the document of a vector costs a cache miss.
    let takes_all =
        rest.is_empty() && candidates_count == view.contents.members.iter().map(|it| it.live.count()).sum::<usize>();
    let accepts = |label| {
        takes_all || {
            let found = view.owner_of(label);
            has(candidates, found) && (rest.is_empty() || !has(&rest, found))
        }
    };
    let query = Vector::new(clause.options.format, &clause.vector);
    let found = loop {
        let found = vectors.search(query, width, visits_max, &accepts)?;
        let is_enough = match clause.count {
            // A document may have several vectors.
            Some(count) => found.iter().map(|one| one.label).collect::<BTreeSet<_>>().len() >= count,
            None => found.len() == width && found[width / 2].distance > clause.radius * (1.0 + clause.options.epsilon),
        };
        if is_enough {
            break found;
        }
        width = Some(width * 4).filter(|width| is_quicker(*width))?;
    };

    Some((found, rest))
}
