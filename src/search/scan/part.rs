//! Finds the documents of one part that match a query, in short steps.

use std::collections::BTreeMap;

use super::matching::Leaves;
use super::nearest::Nearest;
use super::rows::Data;
use super::scope::CoreScope;
use crate::search::index::{DocRef, DocSet, Part};
use crate::search::query::{Leaf, Query};
use crate::search::schema::Definition;

/// The documents of one segment that were live when the query began, and have met its conditions so far.
#[derive(Debug)]
pub struct Candidates {
    pub segment: usize,
    pub docs: DocSet,
    pub leaves: Leaves,
}

/// The search of one part. It goes through the clauses with a radius, then through the segments, and last through KNN.
#[derive(Debug)]
pub struct PartScan {
    pub home: usize,
    /// The scope must look at each document. The part forgets a slot that leaves, so this is decided at the start.
    is_scoped: bool,
    /// The segments that have not been searched, and those with matches.
    unsearched: Vec<Candidates>,
    pub matched: Vec<Candidates>,
    nearest: Option<Nearest>,
    /// For the vector clauses that are done: the documents that they have found.
    pub distances: Vec<BTreeMap<DocRef, f64>>,
}

impl PartScan {
    /// Notes which documents the part has now.
    pub fn new(home: usize, part: &Part, scope: Option<&CoreScope>) -> PartScan {
        let used = part.segments().filter(|(_, segment)| segment.live_count() > 0);
        let unsearched = used.map(|(number, segment)| Candidates {
            segment: number,
            docs: segment.live().clone(),
            leaves: Leaves::default(),
        });
        PartScan {
            home,
            is_scoped: scope.is_some_and(|scope| scope.concerns(part)),
            unsearched: unsearched.collect(),
            matched: Vec::new(),
            nearest: None,
            distances: Vec::new(),
        }
    }

    /// Takes a step. Returns true if `matched` is complete.
    pub fn step(&mut self, query: &Query, data: &Data<'_>, part: &Part, scope: Option<&mut CoreScope>) -> bool {
        let next_clause = query.vectors.get(self.distances.len());
        let Some(clause) = next_clause.filter(|clause| clause.count.is_none() || self.unsearched.is_empty()) else {
            let is_complete = self.unsearched.is_empty();
            self.search_segment(query, &data.index.definition, part, scope);
            return is_complete;
        };
        let nearest = self.nearest.get_or_insert_with(|| {
            let all = self.unsearched.iter().chain(&self.matched);
            Nearest::begin(clause, part, all.map(|candidates| (candidates.segment, candidates.docs.clone())).collect())
        });
        let is_complete = nearest.step(clause, part);
        let gone = std::mem::take(&mut nearest.gone);
        if is_complete {
            let found = self.distances.push_mut(std::mem::take(&mut nearest.found));
            self.nearest = None;
            self.matched.iter_mut().for_each(|candidates| candidates.docs = docs_in(found, candidates.segment));
        }
        if !gone.is_empty() {
            self.leave_out(&gone, data, part, scope);
        }
        false
    }

    /// Drops documents whose distances are not known, because their keys have gone. Another node may have them now.
    fn leave_out(&mut self, gone: &[DocRef], data: &Data<'_>, part: &Part, scope: Option<&mut CoreScope>) {
        for Candidates { segment, docs, .. } in self.unsearched.iter_mut().chain(&mut self.matched) {
            gone.iter().filter(|one| one.segment() == *segment).for_each(|one| docs.remove(one.doc()));
        }
        let Some(scope) = scope else { return };
        let now = (data.slots)();
        for one in gone {
            let segment = part.segment(one.segment());
            scope.note_gone(segment.key(one.doc()), segment.slot(one.doc()), &now);
        }
    }

    /// Looks up one leaf in a segment, and combines them after the last.
    fn search_segment(&mut self, query: &Query, definition: &Definition, part: &Part, scope: Option<&mut CoreScope>) {
        let Some(Candidates { segment: number, docs, leaves }) = self.unsearched.last_mut() else { return };
        let segment = part.segment(*number);
        let index = leaves.count();
        if let Some(leaf) = query.leaves.get(index) {
            let known = match leaf {
                Leaf::Near(clause) => Some(docs_in(&self.distances[*clause], *number)),
                Leaf::Keys(keys) => {
                    let mut named = docs.clone();
                    named.retain(|doc| keys.contains(segment.key(doc)));
                    Some(named)
                }
                _ => None,
            };
            if !leaves.look_up(leaf, known, segment, definition) && query.root.requires(index) {
                return drop(self.unsearched.pop());
            }
        }
        if leaves.count() == query.leaves.len() {
            leaves.narrow(query, segment, docs);
            scope.filter(|_| self.is_scoped).into_iter().for_each(|scope| scope.narrow(segment, docs));
            self.matched.extend(self.unsearched.pop().filter(|candidates| !candidates.docs.is_empty()));
        }
    }
}

fn docs_in(found: &BTreeMap<DocRef, f64>, segment: usize) -> DocSet {
    let mut docs = DocSet::default();
    docs.extend(found.range(DocRef::new(segment, 0)..DocRef::new(segment + 1, 0)).map(|(found, _)| found.doc()));
    docs
}
