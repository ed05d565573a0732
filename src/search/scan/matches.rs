//! The documents of a view that match a query, as a stream in the order of their sequence numbers.
//!
//! A segment is looked at only when the matches before it have been taken. Only vector clauses need all documents first.

use std::collections::{BTreeMap, VecDeque};

use super::fetch::{BATCH_KEYS_MAX, Wanted};
use super::matching::{Leaves, Matcher};
use super::nearest::Nearest;
use super::reading::{Columns, Reading};
use super::{Data, Failure};
use crate::base::immutable::Immutable;
use crate::search::index::{Doc, DocRef, DocSet, Member, View};
use crate::search::plan::Plan;
use crate::search::query::{Leaf, Query, VectorClause};
use crate::search::rows::Row;

/// Matching documents of one segment.
#[derive(Debug)]
pub struct Matches {
    /// The index of its member.
    pub member: usize,
    pub docs: DocSet,
    pub leaves: Immutable<Leaves>,
    /// As in a [`Matcher`].
    pub phrases: Vec<DocSet>,
}

/// What a step has found.
pub enum Found {
    Nothing,
    Matches(Matches),
    End,
}

/// The segment that is being searched.
#[derive(Debug)]
struct Current {
    /// Those that have not been tried.
    docs: DocSet,
    leaves: Immutable<Leaves>,
    /// Once the leaves are complete: how many documents one step may try.
    step_docs: Option<usize>,
}

/// Goes through the clauses with a radius, then through the segments, and last through KNN.
#[derive(Debug, Default)]
pub struct MatchStream {
    member: usize,
    current: Option<Current>,
    /// Documents that are being tried, and those of them whose texts are still to be read for phrases, the next one last.
    trial: Option<(Matches, Vec<Doc>)>,
    /// How many texts the next trial reads. Few may be enough for a limit.
    texts_count: usize,
    /// The matches among which KNN chooses.
    kept: VecDeque<Matches>,
    nearest: Option<Nearest>,
    /// For the vector clauses that are done: the documents that they have found.
    pub distances: Vec<BTreeMap<DocRef, f64>>,
}

impl MatchStream {
    pub fn new(plan: &Plan, view: &View) -> MatchStream {
        let member = view.contents.first_from(plan.first_sequence);
        MatchStream { member, texts_count: 16.min(BATCH_KEYS_MAX), ..MatchStream::default() }
    }

    /// Whether the keys that are being fetched are its own. With phrases, no others may be when it takes a step.
    pub fn is_reading(&self) -> bool {
        self.trial.is_some()
    }

    /// # Errors
    /// As `Reader::load`.
    pub fn step(&mut self, plan: &Immutable<Plan>, data: &mut Data<'_>) -> Result<Found, Failure> {
        let is_searched = self.member == data.view.contents.members.len() && self.trial.is_none();
        match plan.query.vectors.get(self.distances.len()) {
            Some(clause) if clause.count.is_none() || is_searched => self.search_vectors(clause, data.view),
            None if is_searched => return Ok(self.kept.pop_front().map_or(Found::End, Found::Matches)),
            knn => match self.search_segment(plan, data)? {
                Some(matches) if knn.is_none() => return Ok(Found::Matches(matches)),
                matches => self.kept.extend(matches),
            },
        }
        Ok(Found::Nothing)
    }

    fn search_vectors(&mut self, clause: &VectorClause, view: &View) {
        let nearest = self.nearest.get_or_insert_with(|| {
            let all_of = |it: &Member| if clause.count.is_none() { it.live.docs().clone() } else { DocSet::default() };
            let mut candidates: Vec<DocSet> = view.contents.members.iter().map(all_of).collect();
            self.kept.iter().for_each(|matches| candidates[matches.member].unite(&matches.docs));
            Nearest::begin(clause, view, candidates)
        });
        if nearest.step(clause, view) {
            let found = self.distances.push_mut(std::mem::take(&mut nearest.found));
            self.nearest = None;
            self.kept.iter_mut().for_each(|matches| matches.docs.intersect(&docs_in(found, matches.member)));
            self.kept.retain(|matches| !matches.docs.is_empty());
        }
    }

    /// Looks up a leaf, reads a text, or matches some documents.
    fn search_segment(&mut self, plan: &Immutable<Plan>, data: &mut Data<'_>) -> Result<Option<Matches>, Failure> {
        if self.trial.is_none() {
            self.begin_trial(plan, data.view);
        }
        if !plan.query.phrases.is_empty() && self.read_text(plan, data)? {
            return Ok(None);
        }
        let Some((mut matches, _)) = self.trial.take() else { return Ok(None) };
        let Matches { member, docs, leaves, phrases } = &mut matches;
        let segment = data.view.segment(*member);
        Matcher { leaves, segment, phrases }.keep_matching(&plan.query.root, docs);
        leaves
            .get_mut()
            .filter(|_| !plan.query.root.has_optional_conditions())
            .into_iter()
            .for_each(Leaves::forget_docs);
        data.scope.iter_mut().for_each(|scope| scope.narrow(segment, docs));
        Ok(Some(matches).filter(|matches| !matches.docs.is_empty()))
    }

    /// Takes a step of looking up the leaves. After the last one, it picks the next documents to try.
    fn begin_trial(&mut self, Plan { query, first_sequence, .. }: &Plan, view: &View) {
        let member = self.member;
        let current = self.current.get_or_insert_with(|| {
            let Member { segment, live, .. } = &view.contents.members[member];
            let mut docs = live.docs().clone();
            if *first_sequence > 0 {
                docs.subtract(&DocSet::below(segment.count_before(*first_sequence)));
            }
            Current { docs, leaves: Immutable::default(), step_docs: None }
        });
        if current.step_docs.is_none() {
            current.look_up(query, member, view, &self.distances);
        }
        if let Some(count) = current.step_docs {
            let has_phrases = !query.phrases.is_empty();
            let docs = current.docs.take_first(if has_phrases { count.min(self.texts_count) } else { count });
            self.texts_count = BATCH_KEYS_MAX.min(2 * self.texts_count);
            let mut unread = DocSet::default();
            has_phrases.then(|| current.leaves.add_checked(&query.root, &docs, view.segment(member), &mut unread));
            let phrases = vec![DocSet::default(); query.phrases.len()];
            self.trial =
                Some((Matches { member, docs, leaves: current.leaves.clone(), phrases }, unread.iter().collect()));
        }
        self.member += usize::from(self.current.take_if(|current| current.docs.is_empty()).is_some());
    }

    /// Finds out which phrases one document of the trial has. Returns false if that is known of all.
    fn read_text(&mut self, plan: &Immutable<Plan>, data: &mut Data<'_>) -> Result<bool, Failure> {
        let Some((Matches { member, phrases, .. }, unread)) = &mut self.trial else { return Ok(false) };
        let segment = data.view.segment(*member);
        let (doc, row) = match unread.pop() {
            Some(doc) if data.reader.keys.has(segment.slot(doc)) => {
                let mut row = Row::default();
                data.reader.load(plan, Columns::Phrases, (segment.key(doc), segment.slot(doc)), &mut row)?;
                (doc, row)
            }
            Some(doc) => {
                let row = Row { key: segment.key(doc).into(), ..Row::default() };
                data.fetching.add(Wanted { tag: doc.into(), slot: segment.slot(doc), row });
                return Ok(true);
            }
            None => match data.fetching.next(|| Reading::Load(plan.clone(), Columns::Phrases)) {
                Some((Wanted { tag, row, .. }, _)) => (tag as Doc, row),
                None => return Ok(data.fetching.is_due(1)),
            },
        };
        // If the key has gone, its indexed words decide.
        let having =
            phrases.iter_mut().enumerate().filter(|(at, _)| row.values.get(*at).is_none_or(|has| has.is_true()));
        having.for_each(|(_, docs)| docs.insert(doc));
        Ok(true)
    }
}

impl Current {
    fn look_up(&mut self, query: &Query, member: usize, view: &View, distances: &[BTreeMap<DocRef, f64>]) {
        let leaves = self.leaves.get_mut().expect("no matches have the leaves yet");
        let segment = view.segment(member);
        let index = leaves.count();
        if let Some(leaf) = query.leaves.get(index) {
            let known = match leaf {
                Leaf::Near(clause) => Some(docs_in(&distances[*clause], member)),
                Leaf::Keys(keys) => {
                    let mut named = self.docs.clone();
                    named.retain(|doc| keys.contains(segment.key(doc)));
                    Some(named)
                }
                _ => None,
            };
            if leaves.look_up(leaf, known, segment, &view.moment.definition) && query.root.requires(index) {
                return self.docs = DocSet::default();
            }
        }
        if leaves.count() == query.leaves.len() {
            let is_quick = query.phrases.is_empty() && query.root.position_reads().0 == 0;
            (!is_quick).then(|| leaves.keep_possible(&query.root, &mut self.docs));
            self.step_docs = Some(if is_quick { usize::MAX } else { leaves.docs_per_step(self.docs.count(), 0) });
        }
    }
}

fn docs_in(found: &BTreeMap<DocRef, f64>, member: usize) -> DocSet {
    let mut docs = DocSet::default();
    docs.extend(found.range(DocRef { member, doc: 0 }..=DocRef { member, doc: Doc::MAX }).map(|(found, _)| found.doc));
    docs
}
