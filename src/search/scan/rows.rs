//! Runs a plan over the documents of one core, in short steps. The documents are those that were live when the scan began.

use std::collections::VecDeque;

use super::Data;
use super::loading::load;
use super::matching::Matcher;
use super::part::{CHECK_UNITS, Candidates, Found, PartScan, has_phrase};
use super::scope::CoreScope;
use super::scoring::{Census, Scoring};
use super::shortlist::{Hit, Shortlist};
use super::terms::TermCursor;
use crate::search::error::SearchResult;
use crate::search::index::{DocFacts, DocRef, Segment};
use crate::search::plan::{Plan, Source, term_row};
use crate::search::rows::{Collect, Collector, Row, check_bytes};
use crate::search::value::Value;

/// The state of a scan.
#[derive(Debug)]
pub struct RowScan {
    plan: Plan,
    census: Census,
    /// The last one is being searched.
    parts: Vec<PartScan>,
    /// The matches in a segment of that part that are still to be handled.
    current: Option<Matches>,
    shortlist: Option<Shortlist>,
    collector: Collector,
    /// A buffer for the next row.
    row: Row,
    /// The rows that have left the collector, in their order.
    pub rows: VecDeque<Row>,
    rows_bytes: usize,
    /// How many rows have reached the collector, or would have without the shortlist.
    pub total: u64,
}

#[derive(Debug)]
struct Matches {
    found: Candidates,
    /// How many documents are scored in one step.
    step_docs: usize,
    /// The documents that have left `found` and have no row yet, the next one last.
    hits: Vec<Hit>,
    /// For a plan that lists terms: the index of the next leaf, and the place in it.
    terms: (usize, TermCursor),
}

impl RowScan {
    pub fn new(plan: Plan, census: Census, parts: Vec<PartScan>) -> RowScan {
        RowScan {
            shortlist: Shortlist::of(&plan),
            plan,
            census,
            parts,
            current: None,
            collector: Collector::default(),
            row: Row::default(),
            rows: VecDeque::new(),
            rows_bytes: 0,
            total: 0,
        }
    }

    /// The bytes of its rows, about.
    pub fn memory_bytes(&self) -> usize {
        self.collector.memory_bytes() + self.rows_bytes
    }

    /// Takes a step. Returns true if `rows` is complete.
    ///
    /// # Errors
    /// An expression has failed, or the rows take too much memory.
    pub fn step(&mut self, data: &Data<'_>, scope: Option<&mut CoreScope>) -> SearchResult<bool> {
        if !self.census.step(&self.plan.query, data.index) {
            return Ok(false);
        }
        let Some(scan) = self.parts.last_mut() else { return self.finish_row(data, scope) };
        let Some(current) = &mut self.current else {
            match scan.step(&self.plan.query, data, scope) {
                Found::Nothing => {}
                Found::Matches(found) => self.begin_segment(found),
                Found::End => drop(self.parts.pop()),
            }
            return Ok(false);
        };
        let number = current.found.segment;
        let segment = data.index.part(scan.number).part.segment(number);
        match current.hits.pop() {
            Some(hit) => self.add_row(hit, (number, segment), data, scope)?,
            None if current.found.docs.is_empty() => self.current = None,
            None if self.plan.terms.is_some() => self.list_terms(segment, data)?,
            None => self.pick_hits(segment, data),
        }
        Ok(false)
    }

    fn begin_segment(&mut self, found: Candidates) {
        let query = &self.plan.query;
        let step_docs = match self.plan.scorer {
            Some(_) if query.has_text() => {
                found.leaves.docs_per_step(found.docs.count(), query.leaves.len() + query.phrases.len() * CHECK_UNITS)
            }
            _ => usize::MAX,
        };
        self.current = Some(Matches { found, step_docs, hits: Vec::new(), terms: Default::default() });
    }

    /// Scores some matches, and picks those that get a row.
    fn pick_hits(&mut self, segment: &Segment, data: &Data<'_>) {
        let Matches { found, step_docs, hits, .. } = self.current.as_mut().expect("a segment has matches");
        let docs = &if *step_docs < segment.len() {
            found.docs.take_first(*step_docs)
        } else {
            std::mem::take(&mut found.docs)
        };
        let query = &self.plan.query;
        let has_phrase = |phrase, doc| has_phrase(query, phrase, segment, doc, data);
        let scores = self.plan.scorer.map_or(Vec::new(), |scorer| {
            let matcher = Matcher { leaves: &found.leaves, segment, has_phrase: &has_phrase };
            let (statistics, definition) = (&self.census.statistics, &*data.index.definition);
            Scoring { scorer, statistics, query, definition, matcher, docs }.scores()
        });
        *hits = match &mut self.shortlist {
            Some(shortlist) => shortlist.pick(segment, docs, &scores),
            None => (0..)
                .zip(docs.iter())
                .map(|(at, doc)| Hit { doc, score: scores.get(at).copied().unwrap_or(0.0) })
                .collect(),
        };
        hits.reverse();
        self.total += (docs.count() - hits.len()) as u64;
    }

    /// Makes rows of some terms that the matches have, and after the last one a row for the matches themselves.
    fn list_terms(&mut self, segment: &Segment, data: &Data<'_>) -> SearchResult<()> {
        let RowScan { plan, current, collector, .. } = self;
        let Matches { found, terms: (index, cursor), .. } = current.as_mut().expect("a segment has matches");
        let Some(leaf) = plan.terms.iter().flatten().nth(*index) else {
            let docs_count = std::mem::take(&mut found.docs).count();
            return plan.stage.feed(&mut term_row(None, b"", docs_count), collector).map(drop);
        };
        let mut outcome = Ok(true);
        let is_complete = cursor.step(leaf, segment, &data.index.definition, &mut |term| {
            let docs_count = term.postings(segment).count_among(&found.docs);
            if docs_count > 0 && outcome.is_ok() {
                let text = term.dictionary(segment).text(term.id);
                outcome = plan.stage.feed(&mut term_row(Some(*index), text, docs_count), collector);
            }
        });
        if is_complete {
            *index += 1;
            *cursor = TermCursor::default();
        }
        outcome.map(drop)
    }

    fn add_row(
        &mut self,
        Hit { doc, score }: Hit,
        (segment_number, segment): (usize, &Segment),
        data: &Data<'_>,
        scope: Option<&mut CoreScope>,
    ) -> SearchResult<()> {
        let RowScan { plan, row, .. } = self;
        let DocFacts { sequence, fingerprint } = segment.facts(doc);
        if let Collect::Sort(sorting) = &plan.stage.collect
            && self.collector.is_past(sorting, sequence)
            && let Some(is_counted) = plan.counts_unread_rows()
        {
            self.total += u64::from(is_counted);
            return Ok(());
        }
        let key = segment.key(doc);
        row.sequence = sequence;
        row.fingerprint = fingerprint;
        row.values.clear();
        if matches!(plan.stage.collect, Collect::Sort(_)) {
            row.key = key.into();
        }
        let distances = &self.parts.last().expect("the hit is of this part").distances;
        for (column, source) in &plan.early {
            let number = match source {
                Source::Key => {
                    row.set(*column, key.into());
                    continue;
                }
                Source::SortText(field) => {
                    row.set(*column, segment.sort_text(*field, doc).map_or(Value::Missing, Value::from));
                    continue;
                }
                Source::Score => Some(score),
                Source::Distance(clause) => distances[*clause].get(&DocRef::new(segment_number, doc)).copied(),
                Source::Number(field) => segment.numbers(*field).and_then(|numbers| numbers.first(doc)),
                Source::Field(_) | Source::Stored(_) | Source::Content(_) => continue,
            };
            row.set(*column, number.map_or(Value::Missing, Value::Number));
        }
        if load(&plan.query, plan.early.iter(), key, row, data, scope) && plan.stage.feed(row, &mut self.collector)? {
            self.total += 1;
        }
        Ok(())
    }

    /// Takes a row from the collector, and gives it its other columns.
    fn finish_row(&mut self, data: &Data<'_>, scope: Option<&mut CoreScope>) -> SearchResult<bool> {
        if !self.collector.drain_one(&self.plan.stage.collect, false, &mut self.rows) {
            return Ok(true);
        }
        let row = &mut self.rows[0];
        let key = std::mem::take(&mut row.key);
        if load(&self.plan.query, self.plan.late.iter().chain(&self.plan.shown), &key, row, data, scope) {
            row.key = key;
            self.rows_bytes += row.memory_bytes();
        } else {
            self.rows.pop_front();
            self.total -= 1;
        }
        check_bytes(self.rows_bytes).map(|()| false)
    }
}
