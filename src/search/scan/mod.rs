//! One core's work for a command: a [`Task`], which runs in slices and ends with a [`Share`].
//!
//! A task first waits until its index has all writes that came before it. Then it notes which documents are live, and goes
//! through them: `part` finds the matches with `terms`, `matching` and `nearest`; `rows` makes rows of them with `scoring`
//! and `shortlist`. In a cluster, `scope` decides which slots count.

mod figures;
mod matching;
mod nearest;
mod part;
mod rows;
mod scope;
mod scoring;
mod shortlist;
mod terms;

use std::collections::VecDeque;

pub use figures::{FieldFailures, Figures};
use part::PartScan;
use rows::{Data, RowScan};
use scope::CoreScope;
pub use scope::{Coverage, Scope, SlotView};
pub use scoring::Statistics;

use super::catalog::Version;
use super::document::Documents;
use super::error::SearchError;
use super::index::{Index, Indexes, Record};
use super::plan::Plan;
use super::query::{Node, Query};
use super::rows::Row;

/// The keys that are deleted in one step.
const DELETED_KEYS_PER_STEP: usize = 32;

/// What a core is to do.
#[derive(Clone, Debug)]
pub struct Order {
    pub index: Version,
    pub work: Work,
    /// `None` outside of a cluster.
    pub scope: Option<Box<Scope>>,
}

/// The kinds of work.
#[derive(Clone, Debug)]
pub enum Work {
    /// Return one row of [`Statistics`].
    Count(Query),
    /// Return the partial rows of a plan. Without statistics, the core has all documents and counts for itself.
    Rows(Box<Plan>, Option<Statistics>),
    /// Return one row of [`Figures`].
    Figures,
    /// Delete the keys of all documents.
    Delete,
}

/// The result of a task, or of all tasks of a node.
#[derive(Debug, Default)]
pub struct Share {
    pub rows: VecDeque<Row>,
    /// How many rows there were before a limit.
    pub total: u64,
    /// Empty outside of a cluster.
    pub coverage: Option<Box<Coverage>>,
}

/// Why a task has no share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The core lacks the index, or its keys were replaced or moved to another core. The command must begin again.
    Interrupted,
    Refused(SearchError),
}

/// Where a slice of a task has ended.
#[derive(Debug)]
pub enum Progress {
    Paused,
    /// The caller must delete these keys, and run the task again.
    Delete(Vec<Box<[u8]>>),
    Done(Result<Share, Failure>),
}

/// What a task has for one slice.
pub struct Slice<'a> {
    pub indexes: &'a mut Indexes,
    pub documents: &'a dyn Documents,
    /// Only called in a cluster.
    pub slots: &'a dyn Fn() -> SlotView,
    /// Whether the time of the slice is over.
    pub is_over: &'a dyn Fn() -> bool,
}

#[derive(Debug)]
enum State {
    Arrived(Order),
    /// Until so many changes are done. The view is that at the arrival.
    Waiting(Order, u64, Option<Box<SlotView>>),
    Rows(Box<RowScan>),
    /// For the kinds of work that only go through all documents: the parts, and the documents so far.
    Listing(Work, Vec<PartScan>, usize),
    Ended,
}

/// The work of one core for one order.
#[derive(Debug)]
pub struct Task {
    index: Version,
    state: State,
    scope: Option<Box<CoreScope>>,
    /// That of the indexes when the task first ran.
    generation: Option<u64>,
    /// Once it has begun to read: its number as a query, and how many changes were done then.
    begun: Option<(u64, u64)>,
}

impl Task {
    pub fn new(order: Order) -> Task {
        Task { index: order.index, state: State::Arrived(order), scope: None, generation: None, begun: None }
    }

    /// Its number as a query, if it may still read documents that have been removed.
    pub fn query_number(&self) -> Option<u64> {
        self.begun.map(|(number, _)| number)
    }

    /// Whether it deletes keys.
    pub fn deletes(&self) -> bool {
        let (State::Arrived(Order { work, .. }) | State::Waiting(Order { work, .. }, ..) | State::Listing(work, ..)) =
            &self.state
        else {
            return false;
        };
        matches!(work, Work::Delete)
    }

    /// Goes on until the slice is over. Each call makes some progress.
    pub fn run(&mut self, slice: Slice<'_>) -> Progress {
        let Slice { indexes, documents, slots, is_over } = slice;
        let generation = indexes.counters().generation;
        if *self.generation.get_or_insert(generation) != generation || indexes.get(self.index).is_none() {
            return Progress::Done(Err(Failure::Interrupted));
        }
        if !self.catch_up(indexes, documents, slots, is_over) {
            return Progress::Paused;
        }
        let index = indexes.get(self.index).expect("catching up drops no index");
        let may_be_stale = self.begun.is_some_and(|(_, done)| done != indexes.counters().queued);
        let data = Data { index, homes: indexes.homes(), documents, may_be_stale, slots };
        loop {
            match self.step(indexes, &data) {
                Progress::Paused if !is_over() => {}
                progress => return progress,
            }
        }
    }

    /// Indexes what the task must see, and then begins it. Returns false if the slice is over before that.
    fn catch_up(
        &mut self,
        indexes: &mut Indexes,
        documents: &dyn Documents,
        slots: &dyn Fn() -> SlotView,
        is_over: &dyn Fn() -> bool,
    ) -> bool {
        let mut is_first_slice = false;
        let (order, queued, at_arrival) = match std::mem::replace(&mut self.state, State::Ended) {
            State::Arrived(order) => {
                is_first_slice = true;
                indexes.note_expired(self.index, documents.now());
                let view = order.scope.is_some().then(|| Box::new(slots()));
                (order, indexes.counters().queued, view)
            }
            State::Waiting(order, queued, view) => (order, queued, view),
            begun => {
                self.state = begun;
                return true;
            }
        };
        loop {
            let is_complete = indexes.get(self.index).is_some_and(Index::is_complete);
            match indexes.counters().done < queued {
                true => _ = indexes.index_next(documents),
                false if is_complete => break,
                // FT.INFO shows how far a new index is.
                false if matches!(order.work, Work::Figures) && !is_first_slice => break,
                false => indexes.complete_some(self.index, documents),
            }
            if is_over() {
                self.state = State::Waiting(order, queued, at_arrival);
                return false;
            }
        }
        if let Some((scope, at_arrival)) = order.scope.zip(at_arrival) {
            let later = (!is_first_slice).then(slots);
            self.scope = Some(Box::new(CoreScope::new(*scope, &at_arrival, later.as_ref().unwrap_or(&at_arrival))));
        }
        self.begun = Some((indexes.begin_query(), indexes.counters().done));
        let index = indexes.get(self.index).expect("catching up drops no index");
        let parts = || index.parts().map(|(home, part)| PartScan::new(home, part, self.scope.as_deref())).collect();
        self.state = match order.work {
            Work::Rows(plan, statistics) => {
                let statistics = statistics.or_else(|| plan.needs_statistics().then(|| count(index, &plan.query)));
                State::Rows(Box::new(RowScan::new(*plan, statistics.unwrap_or_default(), parts())))
            }
            work @ Work::Count(_) => State::Listing(work, Vec::new(), 0),
            work => State::Listing(work, parts(), 0),
        };
        true
    }

    fn step(&mut self, indexes: &Indexes, data: &Data<'_>) -> Progress {
        let (rows, total) = match &mut self.state {
            State::Rows(scan) => match scan.step(data, self.scope.as_deref_mut()) {
                Ok(false) => return Progress::Paused,
                Ok(true) => (std::mem::take(&mut scan.rows), scan.total),
                Err(error) => return Progress::Done(Err(Failure::Refused(error))),
            },
            State::Listing(work, parts, docs_count) if !parts.is_empty() => {
                let scan = parts.last_mut().expect("there is a part");
                let (progress, is_complete) = list(work, scan, docs_count, data, self.scope.as_deref_mut());
                parts.pop_if(|_| is_complete);
                return progress;
            }
            State::Listing(Work::Count(query), ..) => ([count(data.index, query).to_row()].into(), 0),
            State::Listing(Work::Figures, _, docs_count) => {
                ([Figures::of(indexes, data.index, *docs_count).to_row()].into(), 0)
            }
            _ => (VecDeque::new(), 0),
        };
        Progress::Done(Ok(Share { rows, total, coverage: self.scope.take().map(|scope| Box::new(scope.coverage)) }))
    }
}

fn count(index: &Index, query: &Query) -> Statistics {
    let mut statistics = Statistics::default();
    for (_, segment) in index.parts().flat_map(|(_, part)| part.segments()) {
        statistics.add_segment(query, segment, &index.definition);
    }
    statistics
}

/// Counts or deletes some documents of a part. Also returns whether the part is done.
fn list(
    work: &Work,
    scan: &mut PartScan,
    docs_count: &mut usize,
    data: &Data<'_>,
    mut scope: Option<&mut CoreScope>,
) -> (Progress, bool) {
    let part = data.index.parts[scan.home].as_deref().expect("a part stays within a generation");
    if !scan.step(&Query { root: Node::All, ..Query::default() }, data, part, scope.as_deref_mut()) {
        return (Progress::Paused, false);
    }
    let (Work::Delete, Some(matched)) = (work, scan.matched.last_mut()) else {
        *docs_count += scan.matched.iter().map(|matched| matched.docs.count()).sum::<usize>();
        return (Progress::Paused, true);
    };
    let segment = part.segment(matched.segment);
    let mut keys = Vec::new();
    let mut scope = scope.map(|scope| (scope, (data.slots)()));
    for doc in matched.docs.iter().take(DELETED_KEYS_PER_STEP).collect::<Vec<_>>() {
        matched.docs.remove(doc);
        // Whether the key is still here or not, another node may have it by now.
        scope.iter_mut().for_each(|(scope, now)| scope.note_gone(segment.key(doc), segment.slot(doc), now));
        // By now the key may have another type, or values that the index does not take.
        let (key, definition) = (segment.key(doc), &data.index.definition);
        data.documents.read(key, segment.slot(doc), definition.key_type, &mut |document| {
            let is_taken = !data.may_be_stale || Record::default().read(definition, key, document).is_ok();
            keys.extend(is_taken.then(|| key.into()));
        });
    }
    scan.matched.pop_if(|matched| matched.docs.is_empty());
    (Progress::Delete(keys), false)
}
