//! The state of search that exists once per node, and the jobs that handlers leave to the driver. `search` works on it.

use std::collections::BTreeMap;

use super::series_task::SeriesTask;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::immutable::Observer;
use crate::resp::RespVersion;
use crate::search::catalog::{Catalog, Version};
use crate::search::index::{Claim, Indexes, SharedView, View};
use crate::search::job::{Cursors, Job, Order, Stand, Uses};
use crate::search::scan;
use crate::search::scan::{Batches, Fetch};

/// For so long after a flush of this shard, flushes of all others drop the indexes.
const FLUSH_MEMORY_MS: u64 = 60_000;

/// What exists once per node.
#[derive(Default)]
pub struct NodeSearch {
    pub catalog: Catalog,
    pub indexes: Indexes,
    pub claims: Claims,
    pub runners: Runners,
    pub cursors: Cursors,
    /// By index.
    pub uses: BTreeMap<Version, Uses>,
    /// What must go to other cores.
    pub offers: Vec<(CoreId, Offer)>,
    /// In a cluster: the time of the catalog's latest entry at the last flush, and the monotonic time of that flush, both in
    /// milliseconds.
    pub flush: Option<(u64, u64)>,
    /// The catalog has changes that no other shard has told this one, or a query has shown that the catalogs differ.
    pub has_news: bool,
    /// Counts the steps of indexing, up to a small number and round again.
    pub steps_count: u32,
    /// How often the slots have changed their cores.
    pub layouts_count: u64,
    /// That of the command whose handler is about to run.
    pub attempt: Attempt,
    /// What that handler has left for the driver.
    pub deferred: Option<Box<Deferred>>,
}

impl NodeSearch {
    /// The time up to which a recent flush of this shard asks to drop the catalog's entries.
    pub fn flushed_until_ms(&self, now_ms: u64) -> Option<u64> {
        self.flush.filter(|(_, at_ms)| now_ms < at_ms + FLUSH_MEMORY_MS).map(|(until_ms, _)| until_ms)
    }
}

/// Lets a core run the queries of an index itself, while the view lasts. Any change of the catalog ends that.
pub struct Offer {
    /// The name or alias that a client of the core has used.
    pub name: Box<[u8]>,
    pub view: Observer<SharedView>,
    pub uses: Uses,
}

/// What the earlier runs of a command's handler have done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Attempt {
    pub earlier_count: u32,
    /// When the first one began, by `Clocks::nanos`.
    pub begun_ns: u64,
    pub has_exchanged: bool,
    pub has_deleted: bool,
}

/// A job, and how its command ends.
pub struct Errand {
    pub job: Job,
    /// `None` for no limit.
    pub timeout_ms: Option<u64>,
    /// A replica has forwarded the command. It gets the reply in this version, within a bulk string.
    pub forwarded_in: Option<RespVersion>,
}

/// A job that its handler has not ended.
pub struct Deferred {
    pub errand: Errand,
    pub attempt: Attempt,
    pub stand: Halt,
    /// What the job or its task has allocated so far.
    pub memory_bytes: usize,
}

/// Where a handler has left a job.
pub enum Halt {
    At(Stand),
    /// In a round whose only task is this one of core 0, with the batches that it has not sent yet.
    InTask(Box<Task>, Batches),
}

/// The work of one core for one order.
pub enum Task {
    Index(scan::Task),
    /// A batch of the scan on this core.
    Fetch(Fetch, CoreId),
    Series(SeriesTask),
}

impl Task {
    pub fn new(order: Order) -> Task {
        match order {
            Order::Index(order) => Task::Index(scan::Task::new(order)),
            Order::Series(order) => Task::Series(SeriesTask::new(order)),
        }
    }

    /// The task, if it works on an index.
    pub fn on_index(&self) -> Option<&scan::Task> {
        if let Task::Index(task) = self { Some(task) } else { None }
    }

    /// The bytes of its rows, about.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Task::Index(task) => task.memory_bytes(),
            Task::Fetch(fetch, _) => fetch.memory_bytes,
            Task::Series(task) => task.memory_bytes(),
        }
    }

    /// Whether it deletes keys.
    pub fn deletes(&self) -> bool {
        matches!(self, Task::Fetch(fetch, _) if fetch.deletes())
    }
}

/// The jobs that have asked for a view, with their numbers.
#[derive(Default)]
pub struct Claims {
    pub waiting: Vec<(u64, Claim)>,
    /// `None` if the index has gone.
    pub granted: Vec<(u64, Option<View>)>,
}

/// The scans that have got their cores.
#[derive(Default)]
pub struct Runners {
    by_job: BTreeMap<u64, CoreId>,
    /// By core.
    counts: Vec<usize>,
    /// The beginning of the turn with the last try, and the id of its client.
    last_try: (u64, u64),
}

impl Runners {
    /// Chooses among the first `active_count` cores. That of the client is awake anyway, and core 0 has the most other work.
    pub fn assign(&mut self, job: u64, client: ClientRef, active_count: usize) -> CoreId {
        self.counts.resize(self.counts.len().max(active_count), 0);
        let load = |core: &CoreId| match *core {
            CoreId::FIRST => ((self.counts[0] + 1) * active_count / 2, true),
            core => (self.counts[core.index()], core != client.core),
        };
        let runner = (0..active_count).map(CoreId::new).min_by_key(load).unwrap_or(CoreId::FIRST);
        self.counts[runner.index()] += 1;
        self.by_job.insert(job, runner);
        runner
    }

    /// Notes that the scan of a job has ended, if it had a core.
    pub fn release(&mut self, job: u64) {
        self.by_job.remove(&job).into_iter().for_each(|runner| self.counts[runner.index()] -= 1);
    }

    /// Notes that core 0 tries a scan for a client in the turn that began at `turn_ns`. Returns false, and notes nothing, if it
    /// should leave the scan to other cores: there are some, and it has other queries.
    pub(super) fn begin_try(&mut self, turn_ns: u64, client_id: u64, has_others: bool) -> bool {
        let follows_other = self.last_try.0 == turn_ns && self.last_try.1 != client_id;
        if has_others && (follows_other || !self.by_job.is_empty()) {
            return false;
        }
        self.last_try = (turn_ns, client_id);
        true
    }
}
