//! Runs a plan over the documents of one core, in short steps.
//!
//! The documents are those that were live when the scan began. Their keys may change before they are read. Such a key is
//! checked against the query again, so that no row shows values which do not match.

use std::collections::VecDeque;

use super::matching::Leaves;
use super::part::PartScan;
use super::scope::{CoreScope, SlotView};
use super::scoring::{Scoring, Statistics};
use super::shortlist::{Hit, Shortlist};
use crate::base::slot::key_slot;
use crate::search::document::{Document, Documents};
use crate::search::error::SearchResult;
use crate::search::index::{DocFacts, DocRef, DocSet, Homes, Index, Record, Segment};
use crate::search::plan::{Plan, Source};
use crate::search::query::Leaf;
use crate::search::rows::{Collect, Collector, Row, check_bytes};
use crate::search::value::Value;

/// What a scan works on during one step.
pub struct Data<'a> {
    pub index: &'a Index,
    pub homes: Homes,
    pub documents: &'a dyn Documents,
    /// Some key may have changed since it was indexed for this scan.
    pub may_be_stale: bool,
    pub slots: &'a dyn Fn() -> SlotView,
}

/// The state of a scan.
#[derive(Debug)]
pub struct RowScan {
    plan: Plan,
    statistics: Statistics,
    /// The last one is being searched.
    parts: Vec<PartScan>,
    /// The documents that have no row yet, with the number of their segment in the last part.
    hits: (usize, Vec<Hit>),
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

impl RowScan {
    pub fn new(plan: Plan, statistics: Statistics, parts: Vec<PartScan>) -> RowScan {
        RowScan {
            shortlist: Shortlist::of(&plan),
            plan,
            statistics,
            parts,
            hits: (0, Vec::new()),
            collector: Collector::default(),
            row: Row::default(),
            rows: VecDeque::new(),
            rows_bytes: 0,
            total: 0,
        }
    }

    /// Takes a step. Returns true if `rows` is complete.
    ///
    /// # Errors
    /// An expression has failed, or the rows take too much memory.
    pub fn step(&mut self, data: &Data<'_>, scope: Option<&mut CoreScope>) -> SearchResult<bool> {
        let Some(scan) = self.parts.last_mut() else { return self.finish_row(data, scope) };
        let part = data.index.parts[scan.home].as_deref().expect("a part stays within a generation");
        let definition = &data.index.definition;
        if let Some(hit) = self.hits.1.pop() {
            return self.add_row(hit, part.segment(self.hits.0), data, scope).map(|()| false);
        }
        if !scan.step(&self.plan.query, data, part, scope) {
            return Ok(false);
        }
        let Some(matched) = scan.matched.pop() else {
            self.parts.pop();
            return Ok(false);
        };
        let (segment, docs) = (part.segment(matched.segment), &matched.docs);
        let scoring = |scorer| Scoring {
            scorer,
            statistics: &self.statistics,
            query: &self.plan.query,
            definition,
            segment,
            words: &matched.leaves.words,
            docs,
        };
        let scores =
            self.plan.scorer.filter(|_| !docs.is_empty()).map_or(Vec::new(), |scorer| scoring(scorer).scores());
        let hits = match &mut self.shortlist {
            Some(shortlist) => shortlist.pick(segment, docs, &scores),
            None => docs
                .iter()
                .enumerate()
                .map(|(at, doc)| Hit { doc, score: scores.get(at).copied().unwrap_or(0.0) })
                .collect(),
        };
        self.total += (docs.count() - hits.len()) as u64;
        self.hits = (matched.segment, hits);
        Ok(false)
    }

    fn add_row(
        &mut self,
        Hit { doc, score }: Hit,
        segment: &Segment,
        data: &Data<'_>,
        scope: Option<&mut CoreScope>,
    ) -> SearchResult<()> {
        let RowScan { plan, row, .. } = self;
        let DocFacts { sequence, fingerprint } = segment.facts(doc);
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
                Source::Distance(clause) => distances[*clause].get(&DocRef::new(self.hits.0, doc)).copied(),
                Source::Number(field) => segment.numbers(*field).and_then(|numbers| numbers.first(doc)),
                Source::Field(_) | Source::Content(_) => continue,
            };
            row.set(*column, number.map_or(Value::Missing, Value::Number));
        }
        if load(plan, &plan.early, key, row, data, scope) && plan.stage.feed(row, &mut self.collector)? {
            self.total += 1;
        }
        Ok(())
    }

    /// Takes a row from the collector, and gives it its late columns.
    fn finish_row(&mut self, data: &Data<'_>, scope: Option<&mut CoreScope>) -> SearchResult<bool> {
        if !self.collector.drain_one(&self.plan.stage.collect, false, &mut self.rows) {
            return Ok(true);
        }
        let row = &mut self.rows[0];
        let key = std::mem::take(&mut row.key);
        if load(&self.plan, &self.plan.late, &key, row, data, scope) {
            row.key = key;
            self.rows_bytes += row.memory_bytes();
        } else {
            self.rows.pop_front();
            self.total -= 1;
        }
        check_bytes(self.rows_bytes).map(|()| false)
    }
}

/// Gives a row the columns that are read from its key. Returns false if that is gone, or does not match any more.
fn load(
    plan: &Plan,
    sources: &[(usize, Source)],
    key: &[u8],
    row: &mut Row,
    data: &Data<'_>,
    scope: Option<&mut CoreScope>,
) -> bool {
    if !sources.iter().any(|(_, source)| source.needs_document()) {
        return true;
    }
    let definition = &data.index.definition;
    let slot = key_slot(key);
    let mut matches = None;
    data.documents.read(key, slot, definition.key_type, &mut |document| {
        matches = Some(!data.may_be_stale || still_matches(plan, key, row.fingerprint, document, data));
        for (column, source) in sources {
            match source {
                Source::Field(load) => row.set(*column, load.value(document)),
                Source::Content(content) => row.set(*column, content.pack(definition, document)),
                _ => {}
            }
        }
    });
    if let (None, Some(scope)) = (matches, scope) {
        scope.note_gone(key, slot, &(data.slots)());
    }
    matches == Some(true)
}

/// Whether a key matches the query as it is now. Its distances from vectors are not computed again.
fn still_matches(plan: &Plan, key: &[u8], fingerprint: u64, document: &dyn Document, data: &Data<'_>) -> bool {
    let definition = &data.index.definition;
    let slot = key_slot(key);
    let mut record = Record::default();
    if record.read(definition, key, document).is_err() {
        return false;
    }
    if data.index.parts[data.homes.of(slot)].as_ref().is_some_and(|part| part.fingerprint(&record) == fingerprint) {
        return true;
    }
    let mut segment = Segment::new(definition);
    segment.add(definition, (key, slot), DocFacts { sequence: 0, fingerprint }, &record, &mut |_, _| 0);
    let mut leaves = Leaves::default();
    for leaf in &plan.query.leaves {
        let known = matches!(leaf, Leaf::Near(_) | Leaf::Keys(_)).then(|| DocSet::below(1));
        leaves.look_up(leaf, known, &segment, definition);
    }
    let mut docs = DocSet::below(1);
    leaves.narrow(&plan.query, &segment, &mut docs);
    !docs.is_empty()
}
