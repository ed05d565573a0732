//! Reads the columns of a row from its key.
//!
//! The key may have changed since it was indexed. It is then checked against the query again, so that no row shows values
//! which do not match.

use std::collections::VecDeque;

use super::Data;
use super::matching::{Leaves, Matcher};
use super::scope::CoreScope;
use crate::base::immutable::Immutable;
use crate::base::slot::key_slot;
use crate::search::document::Document;
use crate::search::error::SearchResult;
use crate::search::index::{DocFacts, DocSet, Record, Segment};
use crate::search::plan::{Plan, Source};
use crate::search::query::{Leaf, Query};
use crate::search::rows::{Row, check_bytes};
use crate::search::schema::Definition;

/// Gives the rows of one page their shown columns, as far as this core has their keys.
#[derive(Debug)]
pub struct PageLoad {
    plan: Plan,
    /// With the keys and sequence numbers that an earlier scan has found.
    wanted: Immutable<[Row]>,
    done_count: usize,
    pub rows: VecDeque<Row>,
    pub rows_bytes: usize,
}

impl PageLoad {
    pub fn new(plan: Plan, wanted: Immutable<[Row]>) -> PageLoad {
        PageLoad { plan, wanted, done_count: 0, rows: VecDeque::new(), rows_bytes: 0 }
    }

    /// Loads one row. Returns true if `rows` is complete.
    ///
    /// # Errors
    /// The rows take too much memory.
    pub fn step(&mut self, data: &Data<'_>, mut scope: Option<&mut CoreScope>) -> SearchResult<bool> {
        let Some(Row { key, sequence, .. }) = self.wanted.get(self.done_count) else { return Ok(true) };
        self.done_count += 1;
        let slot = key_slot(key);
        if scope.as_mut().is_some_and(|scope| !scope.admit(key, slot)) {
            return Ok(false);
        }
        let unchanged = data.index.facts_of(key, slot).filter(|facts| facts.sequence == *sequence);
        let data = Data { may_be_stale: data.may_be_stale || unchanged.is_none(), ..*data };
        let mut row = Row { fingerprint: unchanged.map_or(0, |facts| facts.fingerprint), ..Row::default() };
        if load(&self.plan.query, self.plan.shown.iter(), key, &mut row, &data, scope) {
            row.key = key.clone();
            self.rows_bytes += row.memory_bytes();
            self.rows.push_back(row);
        }
        check_bytes(self.rows_bytes).map(|()| false)
    }
}

/// Gives a row those of the columns that are read from its key. Returns false if that is gone, or does not match any more.
pub fn load<'s>(
    query: &Query,
    sources: impl Iterator<Item = &'s (usize, Source)> + Clone,
    key: &[u8],
    row: &mut Row,
    data: &Data<'_>,
    scope: Option<&mut CoreScope>,
) -> bool {
    if !sources.clone().any(|(_, source)| source.needs_document()) {
        return true;
    }
    let definition = &data.index.definition;
    let slot = key_slot(key);
    let mut matches = None;
    data.documents.read(key, slot, definition.key_type, &mut |document| {
        matches = Some(!data.may_be_stale || still_matches(query, key, row.fingerprint, document, definition));
        for (column, source) in sources.clone() {
            match source {
                Source::Field(load) => row.set(*column, load.value(document)),
                Source::Stored(load) => row.set(*column, load.stored_value(document)),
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
fn still_matches(
    query: &Query,
    key: &[u8],
    fingerprint: u64,
    document: &dyn Document,
    definition: &Definition,
) -> bool {
    let mut record = Record::default();
    if record.read(definition, key, document).is_err() {
        return false;
    }
    if record.fingerprint() == fingerprint {
        return true;
    }
    let mut segment = Segment::new(definition);
    segment.add(definition, (key, key_slot(key)), DocFacts { sequence: 0, fingerprint }, &record, &mut |_, _| 0);
    let mut leaves = Leaves::default();
    while let Some(leaf) = query.leaves.get(leaves.count()) {
        let known = matches!(leaf, Leaf::Near(_) | Leaf::Keys(_)).then(|| DocSet::below(1));
        leaves.look_up(leaf, known, &segment, definition);
    }
    let mut docs = DocSet::below(1);
    let has_phrase = |phrase: usize, _| query.phrases[phrase].is_in(definition, document);
    Matcher { leaves: &leaves, segment: &segment, has_phrase: &has_phrase }.keep_matching(&query.root, &mut docs);
    !docs.is_empty()
}
