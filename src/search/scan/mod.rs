//! The work on a view for a command: a [`Task`], which runs in slices on any core and ends with a [`Share`].
//!
//! `matches` finds the documents with `terms`, `matching` and `nearest`. `rows` makes rows of them with `scoring`, `shortlist`
//! and `loading`. `reading` takes values from a key, and `fetch` has its core do that. In a cluster, `scope` decides which
//! slots count.

mod fetch;
mod figures;
mod listing;
mod loading;
mod matches;
mod matching;
mod nearest;
mod reading;
mod rows;
mod scope;
mod scoring;
mod shortlist;
mod terms;

use std::cell::OnceCell;
use std::collections::VecDeque;

use fetch::Fetching;
pub use fetch::{Batches, Fetch, Fetched};
pub use figures::{FieldFailures, Figures};
use listing::Listing;
use loading::PageLoad;
pub use reading::Holdings;
use reading::{Columns, Reader, Verdict};
use rows::RowScan;
use scope::NodeScope;
pub use scope::{Coverage, Scope};
use scoring::Census;
pub use scoring::Statistics;

use super::catalog::Version;
use super::error::SearchError;
pub use super::index::SlotView;
use super::index::{View, Wish};
use super::plan::{Plan, last_field_of};
use super::query::Query;
use super::rows::Row;
use crate::base::core_id::CoreId;
use crate::base::immutable::Immutable;
use crate::base::slot::Slot;

/// What a core is to do.
#[derive(Clone, Debug)]
pub struct Order {
    pub index: Version,
    pub work: Work,
    /// `None` outside of a cluster.
    pub scope: Option<Box<Scope>>,
    /// Without one, the round takes a new view for it.
    pub view: Option<View>,
    /// The task is interrupted if a value of the view is not known any more. Otherwise it checks the present one.
    pub is_strict: bool,
}

/// The kinds of work.
#[derive(Clone, Debug)]
pub enum Work {
    /// Return one row of [`Statistics`].
    Count(Query),
    /// Return the partial rows of a plan. Without statistics, the node has all documents and counts for itself.
    Rows(Immutable<Plan>, Option<Statistics>),
    /// Return the shown columns of a plan for these rows. With a scope, they may come from any view of any node.
    Load(Immutable<Plan>, Immutable<[Row]>),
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
    /// The index has gone, or keys were replaced or moved. The command must begin again.
    Interrupted,
    Refused(SearchError),
}

/// Where a slice of a task has ended.
#[derive(Debug)]
pub enum Progress {
    Paused,
    /// These cores must work off the batches. The task waits until it has all back.
    Fetch(Batches),
    Done(Result<Share, Failure>),
}

/// What a task has for one slice.
pub struct Slice<'a> {
    pub keys: &'a dyn Holdings,
    pub owner_of: &'a dyn Fn(Slot) -> CoreId,
    /// Those of the node. Only called in a cluster.
    pub slots: &'a dyn Fn() -> SlotView,
    /// Whether the time of the slice is over.
    pub is_over: &'a dyn Fn() -> bool,
}

/// What a task works on during one slice.
struct Data<'a> {
    view: &'a View,
    reader: Reader<'a>,
    fetching: &'a mut Fetching,
    scope: Option<&'a mut NodeScope>,
    slots: (OnceCell<Box<SlotView>>, &'a dyn Fn() -> SlotView),
}

#[derive(Debug)]
enum State {
    Rows(Box<RowScan>),
    Counting(Box<Query>, Census),
    Loading(PageLoad),
    Describing(Listing),
    Deleting(Listing),
    Nothing,
}

/// The work for one order. It may go on on another core, unless it waits.
#[derive(Debug)]
pub struct Task {
    view: View,
    is_strict: bool,
    state: State,
    fetching: Fetching,
    scope: Option<Box<NodeScope>>,
}

impl From<SearchError> for Failure {
    fn from(error: SearchError) -> Failure {
        Failure::Refused(error)
    }
}

impl Order {
    /// An order that is not strict, and has no view yet.
    pub fn new(index: Version, work: Work, scope: Option<Scope>) -> Order {
        Order { index, work, scope: scope.map(Box::new), view: None, is_strict: false }
    }

    /// What it needs of its view.
    pub fn wish(&self) -> Wish {
        let wish = Wish { index: self.index, ..Wish::default() };
        match &self.work {
            Work::Count(query) => Wish { last_field: Some(last_field_of(query, &query.leaves)), ..wish },
            Work::Rows(plan, _) => plan.add_needs(wish),
            Work::Load(..) => Wish { reads_keys: true, ..wish },
            Work::Figures => Wish { reads_status: true, ..wish },
            Work::Nothing => wish,
            Work::Delete => Wish { last_field: Some(usize::MAX), ..wish },
        }
    }
}

impl Task {
    /// # Panics
    /// The order has no view.
    pub fn new(Order { work, scope, view, is_strict, .. }: Order) -> Task {
        let view = view.expect("a round gives each order a view");
        let scope = scope
            .zip(view.slots.as_deref())
            .map(|(scope, slots)| Box::new(NodeScope::new(*scope, slots, &view.contents.slots)));
        let state = match work {
            Work::Rows(plan, statistics) => {
                let census = match statistics {
                    None if plan.needs_statistics() => Census::begin(&view),
                    statistics => statistics.unwrap_or_default().into(),
                };
                State::Rows(Box::new(RowScan::new(plan, census, &view)))
            }
            Work::Count(query) => State::Counting(Box::new(query), Census::begin(&view)),
            Work::Load(plan, rows) => {
                let columns = if scope.is_some() { Columns::ShownAgain } else { Columns::Shown };
                State::Loading(PageLoad::new(plan, columns, rows.iter().cloned().collect()))
            }
            Work::Figures => State::Describing(Listing::default()),
            Work::Delete => State::Deleting(Listing::default()),
            Work::Nothing => State::Nothing,
        };
        Task { view, is_strict, state, fetching: Fetching::default(), scope }
    }

    /// The bytes of its rows so far, about.
    pub fn memory_bytes(&self) -> usize {
        match &self.state {
            State::Rows(scan) => scan.memory_bytes(),
            State::Loading(load) => load.rows_bytes,
            _ => 0,
        }
    }

    /// Whether it may have a long step ahead. A search in a graph is one, however long it takes.
    pub fn has_long_steps(&self) -> bool {
        matches!(&self.state, State::Rows(scan) if scan.searches_vectors())
    }

    /// Whether it waits for batches of [`Progress::Fetch`]. It must not run meanwhile.
    pub fn waits(&self) -> bool {
        self.fetching.waits()
    }

    /// Takes one of those back.
    pub fn supply(&mut self, fetch: Fetch) {
        self.fetching.supply(fetch);
    }

    /// Goes on until the slice is over. Each call makes some progress, and no step reads more than one key.
    pub fn run(&mut self, Slice { keys, owner_of, slots, is_over }: Slice<'_>) -> Progress {
        let Task { view, is_strict, state, fetching, scope } = self;
        let reader = Reader { moment: &view.moment, keys, is_strict: *is_strict };
        let data = &mut Data { view, reader, fetching, scope: scope.as_deref_mut(), slots: (OnceCell::new(), slots) };
        loop {
            match data.fetching.check().and_then(|()| state.step(data)) {
                Err(failure) => return Progress::Done(Err(failure)),
                Ok(true) => return Progress::Done(Ok(self.finish())),
                Ok(false) => {}
            }
            if let Some(batches) = data.fetching.take_due(reader, owner_of) {
                return Progress::Fetch(batches);
            } else if is_over() {
                return Progress::Paused;
            }
        }
    }

    fn finish(&mut self) -> Share {
        let memory_bytes = self.memory_bytes();
        let (rows, total) = match std::mem::replace(&mut self.state, State::Nothing) {
            State::Rows(mut scan) => scan.take_rows(),
            State::Loading(load) => (load.rows, 0),
            State::Counting(_, census) => ([census.statistics.to_row()].into(), 0),
            State::Describing(listing) => {
                (self.view.status.iter().map(|status| Figures::row_of(status, listing.docs_count)).collect(), 0)
            }
            State::Deleting(_) | State::Nothing => (VecDeque::new(), 0),
        };
        Share { rows, total, memory_bytes, coverage: self.scope.take().map(|scope| Box::new(scope.coverage)) }
    }
}

impl State {
    /// Returns true at the end.
    fn step(&mut self, data: &mut Data<'_>) -> Result<bool, Failure> {
        match self {
            State::Rows(scan) => scan.step(data),
            State::Loading(load) => load.step(data),
            State::Counting(query, census) => Ok(census.step(query, data.view)),
            State::Describing(listing) => Ok(listing.step(false, data)),
            State::Deleting(listing) => Ok(listing.step(true, data)),
            State::Nothing => Ok(true),
        }
    }
}

impl Data<'_> {
    /// Whether a key keeps its row. One that has gone may be on another node now, which the scope notes.
    fn accepts(&mut self, verdict: Verdict, key: &[u8], slot: Slot) -> bool {
        if let (Verdict::Gone, Some(scope)) = (verdict, &mut self.scope) {
            let (known, slots) = &self.slots;
            scope.note_gone(key, slot, known.get_or_init(|| Box::new(slots())));
        }
        verdict == Verdict::Matches
    }
}
