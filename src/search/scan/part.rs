//! Finds the documents of one part that match a query, in short steps.

use std::collections::BTreeMap;

use super::Data;
use super::matching::{Leaves, Matcher};
use super::nearest::Nearest;
use super::scope::CoreScope;
use crate::search::index::{Doc, DocRef, DocSet, Part, PartView, Segment};
use crate::search::query::{Leaf, Query};

/// Reading the text of a document for a phrase takes as long as reading so many units of postings.
pub const CHECK_UNITS: usize = 1024;

/// The documents of one segment that were live when the query began, and have met its conditions so far.
#[derive(Debug)]
pub struct Candidates {
    pub segment: usize,
    pub docs: DocSet,
    pub leaves: Leaves,
}

/// What a step has found.
pub enum Found {
    Nothing,
    /// The matching documents of one segment.
    Matches(Candidates),
    /// The part has no more.
    End,
}

/// The search of one part. It goes through the clauses with a radius, then through the segments, and last through KNN.
#[derive(Debug)]
pub struct PartScan {
    /// That of the part in its index.
    pub number: usize,
    /// The scope must look at each document. The part forgets a slot that leaves, so this is decided at the start.
    is_scoped: bool,
    /// The segments that have not been searched, the next one last, and those with matches.
    unsearched: Vec<Candidates>,
    matched: Vec<Candidates>,
    /// Of the segment whose leaves are complete: the matches so far, and how many documents each step tries.
    matching: Option<(DocSet, usize)>,
    nearest: Option<Nearest>,
    /// For the vector clauses that are done: the documents that they have found.
    pub distances: Vec<BTreeMap<DocRef, f64>>,
}

impl PartScan {
    /// Notes which documents the part has now.
    pub fn new(number: usize, view: PartView<'_>, scope: Option<&CoreScope>) -> PartScan {
        let segments = view.segments().map(|(segment, _, live)| Candidates {
            segment,
            docs: live.docs().clone(),
            leaves: Leaves::default(),
        });
        let mut unsearched: Vec<Candidates> = segments.collect();
        unsearched.reverse();
        PartScan {
            number,
            is_scoped: scope.is_some_and(|scope| scope.concerns(view.slots())),
            unsearched,
            matched: Vec::new(),
            matching: None,
            nearest: None,
            distances: Vec::new(),
        }
    }

    pub fn step(&mut self, query: &Query, data: &Data<'_>, scope: Option<&mut CoreScope>) -> Found {
        let part = data.index.part(self.number).part;
        match query.vectors.get(self.distances.len()) {
            Some(clause) if clause.count.is_none() || self.unsearched.is_empty() => {
                let nearest = self.nearest.get_or_insert_with(|| {
                    let all = self.unsearched.iter().chain(&self.matched);
                    Nearest::begin(
                        clause,
                        part,
                        all.map(|candidates| (candidates.segment, candidates.docs.clone())).collect(),
                    )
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
            }
            None if let Some(matches) = self.matched.pop() => return Found::Matches(matches),
            None if self.unsearched.is_empty() => return Found::End,
            _ => self.search_segment(query, data, part, scope),
        }
        Found::Nothing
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

    /// Takes a step of looking up the leaves in a segment, and after the last one of combining them.
    fn search_segment(&mut self, query: &Query, data: &Data<'_>, part: &Part, scope: Option<&mut CoreScope>) {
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
            if leaves.look_up(leaf, known, segment, &data.index.definition) && query.root.requires(index) {
                return drop(self.unsearched.pop());
            }
        }
        if leaves.count() < query.leaves.len() {
            return;
        }
        let has_phrase = |phrase, doc| has_phrase(query, phrase, segment, doc, data);
        let matcher = Matcher { leaves, segment, has_phrase: &has_phrase };
        if query.phrases.is_empty() && query.root.position_reads().0 == 0 {
            matcher.keep_matching(&query.root, docs);
        } else {
            let (matches, step_docs) = self.matching.get_or_insert_with(|| {
                leaves.keep_possible(&query.root, docs);
                (DocSet::default(), leaves.docs_per_step(docs.count(), query.phrases.len() * CHECK_UNITS))
            });
            matches.unite(&matcher.matching(&query.root, &docs.take_first(*step_docs)));
            let Some((matches, _)) = self.matching.take_if(|_| docs.is_empty()) else { return };
            *docs = matches;
        }
        if !query.root.has_optional_conditions() {
            leaves.forget_docs();
        }
        scope.filter(|_| self.is_scoped).into_iter().for_each(|scope| scope.narrow(segment, docs));
        self.matched.extend(self.unsearched.pop().filter(|candidates| !candidates.docs.is_empty()));
    }
}

/// Whether the key of a document has a phrase of the query. If the key has gone, its indexed words decide.
pub fn has_phrase(query: &Query, phrase: usize, segment: &Segment, doc: Doc, data: &Data<'_>) -> bool {
    let definition = &data.index.definition;
    let mut is_found = true;
    data.documents.read(segment.key(doc), segment.slot(doc), definition.key_type, &mut |document| {
        is_found = query.phrases[phrase].is_in(definition, document);
    });
    is_found
}

fn docs_in(found: &BTreeMap<DocRef, f64>, segment: usize) -> DocSet {
    let mut docs = DocSet::default();
    docs.extend(found.range(DocRef::new(segment, 0)..DocRef::new(segment + 1, 0)).map(|(found, _)| found.doc()));
    docs
}
