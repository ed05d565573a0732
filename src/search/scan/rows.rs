//! Runs the first stage of a plan over a view, in short steps. It takes no more matches than its limit needs.

use std::collections::VecDeque;

use super::fetch::{BATCH_KEYS_MAX, Wanted};
use super::loading::PageLoad;
use super::matches::{Found, MatchStream, Matches};
use super::matching::Matcher;
use super::reading::{Columns, Reading};
use super::scoring::{Census, Scoring};
use super::shortlist::{Hit, Shortlist};
use super::terms::TermCursor;
use super::{Data, Failure};
use crate::base::immutable::Immutable;
use crate::search::error::SearchResult;
use crate::search::index::{DocFacts, DocRef, View};
use crate::search::plan::{Plan, Source, term_row};
use crate::search::rows::{Collect, Collector, Row};
use crate::search::value::Value;

/// The state of a scan.
#[derive(Debug)]
pub struct RowScan {
    plan: Immutable<Plan>,
    census: Census,
    /// `None` when no more matches are wanted.
    stream: Option<MatchStream>,
    /// The matches that are still to be handled.
    current: Option<Current>,
    shortlist: Option<Shortlist>,
    collector: Collector,
    /// A buffer for the next row.
    row: Row,
    /// How many hits have been picked. Batches grow with that, so a limit wastes at most as much as it needs.
    picked_count: usize,
    /// The rows that have left the collector, in their order.
    page: PageLoad,
    /// How many rows have reached the collector, or would have without a limit.
    total: u64,
}

#[derive(Debug)]
struct Current {
    found: Matches,
    /// How many documents are scored in one step.
    step_docs: usize,
    /// The documents that have left `found` and have no row yet, the next one last.
    hits: Vec<Hit>,
    /// For a plan that lists terms: the index of the next leaf, and the place in it.
    terms: (usize, TermCursor),
}

impl RowScan {
    pub fn new(plan: Immutable<Plan>, census: Census, view: &View) -> RowScan {
        RowScan {
            shortlist: Shortlist::of(&plan),
            stream: Some(MatchStream::new(&plan, view)),
            page: PageLoad::new(plan.clone(), Columns::Rest, VecDeque::new()),
            plan,
            census,
            current: None,
            collector: Collector::default(),
            row: Row::default(),
            picked_count: 0,
            total: 0,
        }
    }

    /// The bytes of its rows, about.
    pub fn memory_bytes(&self) -> usize {
        self.collector.memory_bytes() + self.page.rows_bytes
    }

    /// Whether a vector clause is still to be searched.
    pub fn searches_vectors(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.distances.len() < self.plan.query.vectors.len())
    }

    /// The rows of a complete scan, and their total.
    pub fn take_rows(&mut self) -> (VecDeque<Row>, u64) {
        let rows = std::mem::take(&mut self.page.rows);
        // Other cores may have read some rows beyond the limit.
        let is_cut_off = self.plan.is_in_sequence() && self.plan.counts_unread_rows() == Some(false);
        let total = if is_cut_off { rows.len() as u64 } else { self.total - self.page.dropped.len() as u64 };
        (rows, total)
    }

    /// Takes a step. Returns true if the scan is complete.
    ///
    /// # Errors
    /// An expression has failed, the rows take too much memory, or as `Reader::load`.
    pub fn step(&mut self, data: &mut Data<'_>) -> Result<bool, Failure> {
        if !self.census.step(&self.plan.query, data.view) {
            return Ok(false);
        }
        let batch_count = self.batch_count();
        // All later matches come behind those that the collector has.
        let counts_rest = self.is_past(u64::MAX).then(|| self.plan.counts_unread_rows()).flatten();
        let Some(stream) = &mut self.stream else {
            let has_drained = self.collector.drain_one(&self.plan.stage.collect, false, &mut self.page.rows);
            return Ok(!has_drained && self.page.step(data)?);
        };
        let needs_all = self.current.is_none() && !self.plan.query.phrases.is_empty();
        if !stream.is_reading() && data.fetching.is_due(if needs_all { 1 } else { batch_count }) {
            return self.feed_fetched(data).map(|()| false);
        }
        match &mut self.current {
            None => match if counts_rest == Some(false) { Found::End } else { stream.step(&self.plan, data)? } {
                Found::Nothing => {}
                Found::Matches(found) => self.begin_matches(found),
                Found::End if data.fetching.is_due(1) => self.feed_fetched(data)?,
                Found::End => self.stream = None,
            },
            Some(Current { found, hits, .. }) if counts_rest.is_some() => {
                self.total += (hits.len() + found.docs.count()) as u64;
                self.current = None;
            }
            Some(Current { found, hits, .. }) => match (hits.pop(), found.member) {
                (Some(hit), member) => self.add_row(hit, member, data)?,
                _ if found.docs.is_empty() => self.current = None,
                _ if self.plan.terms.is_some() => self.list_terms(data.view)?,
                _ => self.pick_hits(data.view),
            },
        }
        Ok(false)
    }

    fn batch_count(&self) -> usize {
        match &self.plan.stage.collect {
            Collect::Sort(sorting)
                if sorting.keys.is_empty()
                    && let Some(count) = sorting.kept_count =>
            {
                count.max(self.picked_count / 2).clamp(1, BATCH_KEYS_MAX)
            }
            _ => BATCH_KEYS_MAX,
        }
    }

    /// Whether a limit leaves out the row with this sequence number.
    fn is_past(&self, sequence: u64) -> bool {
        matches!(&self.plan.stage.collect, Collect::Sort(sorting) if self.collector.is_past(sorting, sequence))
    }

    fn begin_matches(&mut self, found: Matches) {
        let query = &self.plan.query;
        let step_docs = match self.plan.scorer {
            Some(_) if query.has_text() => found.leaves.docs_per_step(found.docs.count(), query.leaves.len()),
            _ => usize::MAX,
        };
        self.current = Some(Current { found, step_docs, hits: Vec::new(), terms: Default::default() });
    }

    /// Scores some matches, and picks those that get a row.
    fn pick_hits(&mut self, view: &View) {
        let wanted_count = if self.shortlist.is_some() { usize::MAX } else { self.batch_count() };
        let Current { found, step_docs, hits, .. } = self.current.as_mut().expect("a segment has matches");
        let segment = view.segment(found.member);
        let docs = &found.docs.take_first(wanted_count.min(*step_docs));
        let scores = self.plan.scorer.map_or(Vec::new(), |scorer| {
            let matcher = Matcher { leaves: &found.leaves, segment, phrases: &found.phrases };
            let (statistics, definition) = (&self.census.statistics, &*view.moment.definition);
            Scoring { scorer, statistics, query: &self.plan.query, definition, matcher, docs }.scores()
        });
        *hits = match &mut self.shortlist {
            Some(shortlist) => shortlist.pick(segment, docs, &scores),
            None => (0..)
                .zip(docs.iter())
                .map(|(at, doc)| Hit { doc, score: scores.get(at).copied().unwrap_or(0.0) })
                .collect(),
        };
        hits.reverse();
        self.picked_count += hits.len();
        self.total += (docs.count() - hits.len()) as u64;
    }

    /// Makes rows of some terms that the matches have, and after the last one a row for the matches themselves.
    fn list_terms(&mut self, view: &View) -> SearchResult<()> {
        let RowScan { plan, current, collector, .. } = self;
        let Current { found, terms: (index, cursor), .. } = current.as_mut().expect("a segment has matches");
        let segment = view.segment(found.member);
        let Some(leaf) = plan.terms.iter().flatten().nth(*index) else {
            let docs_count = std::mem::take(&mut found.docs).count();
            return plan.stage.feed(&mut term_row(None, b"", docs_count), collector).map(drop);
        };
        let mut outcome = Ok(true);
        let is_complete = cursor.step(leaf, segment, &view.moment.definition, &mut |term| {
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

    fn add_row(&mut self, Hit { doc, score }: Hit, member: usize, data: &mut Data<'_>) -> Result<(), Failure> {
        let RowScan { plan, row, .. } = self;
        let segment = data.view.segment(member);
        let (key, slot) = (segment.key(doc), segment.slot(doc));
        DocFacts { sequence: row.sequence, fingerprint: row.fingerprint } = segment.facts(doc);
        row.values.clear();
        let distances = &self.stream.as_ref().expect("the hit comes from it").distances;
        let number = |number: Option<f64>| number.map_or(Value::Missing, Value::Number);
        for (column, source) in &plan.early {
            let value = match source {
                Source::Key => key.into(),
                Source::SortText(field) => segment.sort_text(*field, doc).map_or(Value::Missing, Value::from),
                Source::Score => Value::Number(score),
                Source::Distance(clause) => number(distances[*clause].get(&DocRef { member, doc }).copied()),
                Source::Number(field) => number(segment.numbers(*field).and_then(|numbers| numbers.first(doc))),
                Source::Field(_) | Source::Stored(_) | Source::Content(_) => continue,
            };
            row.set(*column, value);
        }
        if Columns::Early.of(plan).next().is_some() {
            if !data.reader.keys.has(slot) {
                data.fetching.add(Wanted { tag: 0, slot, row: Row { key: key.into(), ..std::mem::take(row) } });
                return Ok(());
            }
            if !data.accepts(data.reader.load(plan, Columns::Early, (key, slot), row)?, key, slot) {
                return Ok(());
            }
        }
        if matches!(plan.stage.collect, Collect::Sort(_)) {
            row.key = key.into();
        }
        self.total += u64::from(plan.stage.feed(row, &mut self.collector)?);
        Ok(())
    }

    fn feed_fetched(&mut self, data: &mut Data<'_>) -> Result<(), Failure> {
        if let Some((Wanted { slot, mut row, .. }, verdict)) =
            data.fetching.next(|| Reading::Load(self.plan.clone(), Columns::Early))
            && data.accepts(verdict, &row.key, slot)
        {
            let is_unwanted = self.is_past(row.sequence) && self.plan.counts_unread_rows().is_some();
            self.total += u64::from(is_unwanted || self.plan.stage.feed(&mut row, &mut self.collector)?);
        }
        Ok(())
    }
}
