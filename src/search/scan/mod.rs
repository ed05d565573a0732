//! One core's work for a command: a [`Task`], which runs in slices and ends with a [`Share`].
//!
//! A task first waits until its index has all writes that came before it. Then it notes which documents are live, and goes
//! through them: `part` finds the matches with `terms`, `matching` and `nearest`; `rows` makes rows of them with `scoring`,
//! `shortlist` and `loading`. In a cluster, `scope` decides which slots count.

mod figures;
mod loading;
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
use loading::PageLoad;
use part::{Candidates, Found, PartScan};
use rows::RowScan;
use scope::CoreScope;
pub use scope::{Coverage, Scope, SlotView};
use scoring::Census;
pub use scoring::Statistics;

use super::catalog::Version;
use super::document::Documents;
use super::error::SearchError;
use super::index::{Index, Indexes, Record};
use super::plan::Plan;
use super::query::{Node, Query};
use super::rows::Row;
use crate::base::immutable::Immutable;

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
    /// Return the shown columns of a plan for those of these rows whose keys the core has.
    Load(Box<Plan>, Immutable<[Row]>),
    /// Return one row of [`Figures`].
    Figures,
    /// Return no row. That a shard takes the order is all that its coordinator wants to know.
    Nothing,
    /// Delete the keys of all documents.
    Delete,
}

/// The result of a task, or of all tasks of a node.
#[derive(Debug, Default)]
pub struct Share {
    pub rows: VecDeque<Row>,
    /// How many rows there were before a limit.
    pub total: u64,
    /// The bytes of the rows of a task, about.
    pub memory_bytes: usize,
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

/// What a task works on during one step.
#[derive(Clone, Copy)]
struct Data<'a> {
    index: &'a Index,
    documents: &'a dyn Documents,
    /// Some key may have changed since it was indexed for this task.
    may_be_stale: bool,
    slots: &'a dyn Fn() -> SlotView,
}

/// A pass over all documents, which counts or deletes them.
#[derive(Debug)]
struct Listing {
    deletes: bool,
    /// The last one is being searched, and `current` is of that.
    parts: Vec<PartScan>,
    current: Option<Candidates>,
    docs_count: usize,
}

#[derive(Debug)]
enum State {
    Arrived(Order),
    /// Until so many changes are done. The view is that at the arrival.
    Waiting(Order, u64, Option<Box<SlotView>>),
    Rows(Box<RowScan>),
    Counting(Box<Query>, Census),
    Loading(Box<PageLoad>),
    Listing(Box<Listing>),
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

impl Order {
    /// Whether it only reads, and can stop soon at any time. A search in a graph is one step, however long it takes.
    pub fn has_short_steps(&self) -> bool {
        match &self.work {
            Work::Rows(plan, _) => plan.query.vectors.is_empty(),
            work => !matches!(work, Work::Delete),
        }
    }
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
        match &self.state {
            State::Arrived(order) | State::Waiting(order, ..) => matches!(order.work, Work::Delete),
            State::Listing(listing) => listing.deletes,
            _ => false,
        }
    }

    /// The bytes of its rows so far, about.
    pub fn memory_bytes(&self) -> usize {
        match &self.state {
            State::Rows(scan) => scan.memory_bytes(),
            State::Loading(load) => load.rows_bytes,
            _ => 0,
        }
    }

    /// Goes on until the slice is over. Each call makes some progress.
    pub fn run(&mut self, slice: Slice<'_>) -> Progress {
        let Slice { indexes, documents, slots, is_over } = slice;
        let generation = indexes.counters().generation;
        if *self.generation.get_or_insert(generation) != generation || !indexes.open(self.index) {
            return Progress::Done(Err(Failure::Interrupted));
        }
        if !self.catch_up(indexes, documents, slots, is_over) {
            return Progress::Paused;
        }
        let index = indexes.get(self.index).expect("catching up drops no index");
        let may_be_stale = self.begun.is_some_and(|(_, done)| done != indexes.queued_count());
        let data = Data { index, documents, may_be_stale, slots };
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
                (order, indexes.queued_count(), view)
            }
            State::Waiting(order, queued, view) => (order, queued, view),
            begun => {
                self.state = begun;
                return true;
            }
        };
        loop {
            let is_complete = indexes.get(self.index).is_some_and(|index| indexes.is_complete(index));
            let is_current = indexes.get(self.index).is_some_and(|index| indexes.is_current(index));
            match indexes.done_count() < queued {
                true => _ = indexes.index_next(documents),
                false if is_complete => break,
                // FT.INFO shows how far a new index is.
                false if matches!(order.work, Work::Figures | Work::Nothing) && !is_first_slice && is_current => break,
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
        self.begun = Some((indexes.begin_query(), indexes.done_count()));
        let index = indexes.get(self.index).expect("catching up drops no index");
        let parts = || index.parts().map(|(number, view)| PartScan::new(number, view, self.scope.as_deref())).collect();
        let listing =
            |deletes| State::Listing(Box::new(Listing { deletes, parts: parts(), current: None, docs_count: 0 }));
        self.state = match order.work {
            Work::Rows(plan, statistics) => {
                let census = match statistics {
                    None if plan.needs_statistics() => Census::begin(index),
                    statistics => statistics.unwrap_or_default().into(),
                };
                State::Rows(Box::new(RowScan::new(*plan, census, parts())))
            }
            Work::Count(query) => State::Counting(Box::new(query), Census::begin(index)),
            Work::Load(plan, wanted) => State::Loading(Box::new(PageLoad::new(*plan, wanted))),
            Work::Figures => listing(false),
            Work::Delete => listing(true),
            Work::Nothing => State::Ended,
        };
        true
    }

    fn step(&mut self, indexes: &Indexes, data: &Data<'_>) -> Progress {
        let scope = self.scope.as_deref_mut();
        let is_complete = match &mut self.state {
            State::Rows(scan) => scan.step(data, scope),
            State::Loading(load) => load.step(data, scope),
            State::Counting(query, census) => Ok(census.step(query, data.index)),
            State::Listing(listing) if !listing.parts.is_empty() => return listing.step(data, scope),
            _ => Ok(true),
        };
        match is_complete {
            Ok(true) => Progress::Done(Ok(self.finish(indexes, data.index))),
            Ok(false) => Progress::Paused,
            Err(error) => Progress::Done(Err(Failure::Refused(error))),
        }
    }

    fn finish(&mut self, indexes: &Indexes, index: &Index) -> Share {
        let memory_bytes = self.memory_bytes();
        let (rows, total) = match std::mem::replace(&mut self.state, State::Ended) {
            State::Rows(scan) => (scan.rows, scan.total),
            State::Loading(load) => (load.rows, 0),
            State::Counting(_, census) => ([census.statistics.to_row()].into(), 0),
            State::Listing(listing) if !listing.deletes => {
                ([Figures::of(indexes, index, listing.docs_count).to_row()].into(), 0)
            }
            _ => (VecDeque::new(), 0),
        };
        Share { rows, total, memory_bytes, coverage: self.scope.take().map(|scope| Box::new(scope.coverage)) }
    }
}

impl Listing {
    /// Counts or deletes some documents of the last part.
    fn step(&mut self, data: &Data<'_>, scope: Option<&mut CoreScope>) -> Progress {
        let scan = self.parts.last_mut().expect("there is a part");
        let Some(current) = &mut self.current else {
            match scan.step(&Query { root: Node::All, ..Query::default() }, data, scope) {
                Found::Nothing => {}
                Found::Matches(found) if self.deletes => self.current = Some(found),
                Found::Matches(found) => self.docs_count += found.docs.count(),
                Found::End => drop(self.parts.pop()),
            }
            return Progress::Paused;
        };
        let segment = data.index.part(scan.number).part.segment(current.segment);
        let mut keys = Vec::new();
        let mut scope = scope.map(|scope| (scope, (data.slots)()));
        for doc in current.docs.iter().take(DELETED_KEYS_PER_STEP).collect::<Vec<_>>() {
            current.docs.remove(doc);
            // Whether the key is still here or not, another node may have it by now.
            scope.iter_mut().for_each(|(scope, now)| scope.note_gone(segment.key(doc), segment.slot(doc), now));
            // By now the key may have another type, or values that the index does not take.
            let (key, definition) = (segment.key(doc), &data.index.definition);
            data.documents.read(key, segment.slot(doc), definition.key_type, &mut |document| {
                let is_taken = !data.may_be_stale || Record::default().read(definition, key, document).is_ok();
                keys.extend(is_taken.then(|| key.into()));
            });
        }
        self.current.take_if(|current| current.docs.is_empty());
        Progress::Delete(keys)
    }
}
