//! Finds the documents of one part that are near a vector: in the graph where that is quicker, and else one by one.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use crate::search::index::{Doc, DocRef, DocSet, Part};
use crate::search::query::VectorClause;
use crate::search::vectors::{Found, Vector, VectorIndex};

/// About the distances that a search of the graph computes for each candidate that it keeps.
const VISITS_PER_CANDIDATE: usize = 16;
/// A search of the graph is one step. It gives up after so many elements of vectors, or else so many vectors.
const VISITED_ELEMENTS_MAX: usize = 16 << 20;
const VISITS_MAX: usize = 65_536;
/// The elements that one step of the exact search compares.
const STEP_ELEMENTS: usize = 64 << 10;
/// With more vectors outside of the graph, it takes too long to list them.
const UNLINKED_MAX: usize = 100_000;
/// The candidates of the first search for a radius.
const FIRST_WIDTH: usize = 32;

/// One search.
#[derive(Debug, Default)]
pub struct Nearest {
    /// The documents that are still to be compared, by the number of their segment.
    pending: Candidates,
    /// The first of these in the last segment.
    next_doc: Doc,
    /// The documents found so far, with their distances.
    pub found: BTreeMap<DocRef, f64>,
    /// The documents whose keys have gone before they were compared.
    pub gone: Vec<DocRef>,
    /// For KNN: the same, by distance and then by sequence number.
    farthest: BinaryHeap<(i64, u64, DocRef)>,
}

impl Nearest {
    /// Begins a search among these documents. They were live when the query began.
    pub fn begin(clause: &VectorClause, part: &Part, candidates: Candidates) -> Nearest {
        let mut nearest = Nearest::default();
        let Some(vectors) = part.vectors(clause.field).filter(|_| clause.count != Some(0)) else { return nearest };
        nearest.pending = match search_graph(clause, part, vectors, &candidates) {
            None => candidates,
            Some((found, rest)) => {
                found.into_iter().for_each(|one| nearest.offer(clause, part, DocRef(one.label), one.distance));
                rest
            }
        };
        nearest
    }

    /// Compares some documents. Returns true when the search is complete.
    pub fn step(&mut self, clause: &VectorClause, part: &Part) -> bool {
        let Some((vectors, (number, docs))) = part.vectors(clause.field).zip(self.pending.pop()) else { return true };
        let segment = part.segment(number);
        let query = Vector::new(clause.options.format, &clause.vector);
        let mut rest = docs.iter_from(self.next_doc);
        for doc in rest.by_ref().take(STEP_ELEMENTS / clause.options.format.dimensions.max(64)) {
            // The vectors of a document that has changed since belong to its successor.
            let own = DocRef::new(number, doc);
            let Some(current) =
                (if segment.live().docs().contains(doc) { Some(own) } else { part.find(segment.key(doc)) })
            else {
                self.gone.push(own);
                continue;
            };
            let rows = part.segment(current.segment()).vector_rows(clause.field, current.doc());
            if let Some(distance) = rows.map(|row| vectors.distance(query, row)).reduce(f64::min) {
                self.offer(clause, part, own, distance);
            }
        }
        let next_doc = rest.next();
        drop(rest);
        self.next_doc = next_doc.unwrap_or(0);
        self.pending.extend(next_doc.map(|_| (number, docs)));
        self.pending.is_empty()
    }

    fn offer(&mut self, clause: &VectorClause, part: &Part, doc: DocRef, distance: f64) {
        let is_full = clause.count.is_some_and(|count| self.farthest.len() >= count);
        let is_too_far = is_full && self.farthest.peek().is_some_and(|last| ordered(distance) > last.0);
        if distance > clause.radius || is_too_far || self.found.contains_key(&doc) {
            return;
        }
        self.found.insert(doc, distance);
        if clause.count.is_some() {
            self.farthest.push((ordered(distance), part.segment(doc.segment()).facts(doc.doc()).sequence, doc));
        }
        if let Some((_, _, last)) = is_full.then(|| self.farthest.pop()).flatten() {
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

/// Documents of a part, with the numbers of their segments.
type Candidates = Vec<(usize, DocSet)>;

/// Returns what the graph has, and the candidates that it cannot find: those that are not linked yet, or have changed.
/// `None` if all must be compared one by one.
fn search_graph(
    clause: &VectorClause,
    part: &Part,
    vectors: &VectorIndex,
    candidates: &[(usize, DocSet)],
) -> Option<(Vec<Found>, Candidates)> {
    let candidates_count: usize = candidates.iter().map(|(_, docs)| docs.count()).sum();
    let visits_max = candidates_count.min(VISITS_MAX).min(VISITED_ELEMENTS_MAX / clause.options.format.dimensions);
    // A filter makes the search pass through so many more vectors.
    let dilution = (vectors.linked_count() / candidates_count.max(1)).max(1);
    let is_quicker = |width: usize| width.saturating_mul(VISITS_PER_CANDIDATE).saturating_mul(dilution) < visits_max;
    let mut width = clause.count.map_or(FIRST_WIDTH, |count| count.max(clause.options.search_width));
    if clause.is_exact || !is_quicker(width) || vectors.unlinked_count() > UNLINKED_MAX.min(vectors.linked_count()) {
        return None;
    }
    let mut rest: Candidates = candidates.to_vec();
    rest.iter_mut().for_each(|(number, docs)| docs.subtract(part.segment(*number).live().docs()));
    let mut places = vec![None; candidates.iter().map(|(number, _)| number + 1).max()?];
    candidates.iter().enumerate().for_each(|(at, (number, _))| places[*number] = Some(at));
    let place_of =
        |doc: DocRef| places.get(doc.segment()).copied().flatten().filter(|at| candidates[*at].1.contains(doc.doc()));
    for doc in vectors.unlinked_labels().map(DocRef) {
        place_of(doc).into_iter().for_each(|at| rest[at].1.insert(doc.doc()));
    }
    let accepts = |label| place_of(DocRef(label)).is_some_and(|at| !rest[at].1.contains(DocRef(label).doc()));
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
    rest.retain(|(_, docs)| !docs.is_empty());
    Some((found, rest))
}
