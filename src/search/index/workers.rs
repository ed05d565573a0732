//! The cores that do the heavy work of indexing, and how much of it may wait for them.

use std::ops::Range;

use super::tasks::{IndexTask, Work};
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::shared_number::SharedNumber;
use crate::search::catalog::{Pressure, Version};

/// With less text, a batch is not worth its messages and its merging. This much takes about a millisecond.
pub const BATCH_TEXT_MIN: usize = if cfg!(test) { 64 } else { 64 << 10 };
/// A larger batch would need less merging, but queries of its index would wait longer.
const BATCH_COST_MAX: usize = 4 << 20;
/// Pipelines can add so much before their writers learn of the pressure. That alone must not stop them.
const BURST_COST: usize = if cfg!(test) { 1 << 10 } else { 4 << 20 };
/// A backlog has room for a batch of each worker, up to so many.
const COUNTED_WORKERS_MAX: usize = 15;
/// From so many cores on, core 0 is no worker. It has enough to do with the results.
const CORES_WITHOUT_FIRST: usize = 4;

/// Names a task, or the tasks of one round of linking.
pub type Ticket = u64;

/// What core 0 knows of one core.
#[derive(Debug, Default)]
struct Load {
    tasks_count: usize,
    /// Its tasks count their steps here.
    steps_count: SharedNumber,
    /// That count at the last review, if it had tasks then.
    reviewed_count: Option<u64>,
    /// It has taken no step between the last two reviews.
    is_stuck: bool,
}

/// The workers of a node.
#[derive(Debug)]
pub struct Workers {
    /// The indexes of their cores.
    cores: Range<usize>,
    batch_cost_max: usize,
    /// By core.
    loads: Vec<Load>,
    /// None is available for now.
    pub are_excluded: bool,
    last_chosen: usize,
    last_ticket: Ticket,
    /// The tasks that must go to their cores.
    pub unsent: Vec<IndexTask>,
}

impl Default for Workers {
    fn default() -> Workers {
        let batch_cost_max = BATCH_COST_MAX;
        Workers {
            cores: 0..0,
            batch_cost_max,
            loads: Vec::new(),
            are_excluded: false,
            last_chosen: 0,
            last_ticket: 0,
            unsent: Vec::new(),
        }
    }
}

impl Workers {
    /// Lets the first `cores_count` cores work. With one, there is no worker. Beside a few megabytes for bursts, the backlog of an
    /// index takes at most about a quarter of `work_limit_bytes`, and a tenth unless its writers cannot wait.
    pub fn configure(&mut self, cores_count: usize, work_limit_bytes: usize) {
        self.cores = match cores_count {
            ..2 => 0..0,
            2..CORES_WITHOUT_FIRST => 0..cores_count,
            _ => 1..cores_count,
        };
        self.loads.resize_with(self.loads.len().max(cores_count), Load::default);
        self.batch_cost_max = (work_limit_bytes / 16 / self.batches_count()).clamp(2 * BATCH_TEXT_MIN, BATCH_COST_MAX);
    }

    pub fn count(&self) -> usize {
        self.cores.len()
    }

    /// How many of them can take a task.
    pub fn available_count(&self) -> usize {
        self.available().count()
    }

    pub fn idle_count(&self) -> usize {
        self.available().filter(|core| self.loads[*core].tasks_count == 0).count()
    }

    /// How many of the available ones have the fewest tasks.
    pub fn least_busy_count(&self) -> usize {
        let counts = || self.available().map(|core| self.loads[core].tasks_count);
        let fewest = counts().min();
        counts().filter(|count| Some(*count) == fewest).count()
    }

    /// Returns the workers that have had tasks since the last call and taken no step, unless that was known.
    pub fn find_stuck(&mut self) -> CoreSet {
        let mut stuck = CoreSet::default();
        for (core, load) in self.loads.iter_mut().enumerate().skip(1) {
            let count = (load.tasks_count > 0).then(|| load.steps_count.get());
            let is_still = std::mem::replace(&mut load.reviewed_count, count) == count && count.is_some();
            if !std::mem::replace(&mut load.is_stuck, is_still) && is_still {
                stuck.insert(CoreId::new(core));
            }
        }
        stuck
    }

    pub fn batch_cost_max(&self) -> usize {
        self.batch_cost_max
    }

    /// The pressure of a backlog with this cost. It falls below the `last` one only with some distance, because that wakes all cores.
    pub fn pressure_at(&self, cost: usize, last: Pressure) -> Pressure {
        let pressure_at = |cost: usize| match () {
            () if cost < self.busy_cost() => Pressure::None,
            () if cost < self.behind_cost() => Pressure::Busy,
            () if cost < self.far_behind_cost() => Pressure::Behind,
            () => Pressure::FarBehind,
        };
        last.clamp(pressure_at(cost), pressure_at(cost + self.busy_cost() / 8))
    }

    /// Whether a backlog with this cost is so long that only the last change of a key should stay in it.
    pub fn is_long(&self, cost: usize) -> bool {
        cost >= self.busy_cost() / 2
    }

    /// Whether a backlog with this cost takes no more items.
    pub fn is_full(&self, cost: usize) -> bool {
        cost >= 4 * self.busy_cost() && cost >= self.far_behind_cost() + BURST_COST
    }

    pub fn new_ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        self.last_ticket
    }

    /// Gives work to a worker, and returns that.
    ///
    /// # Panics
    /// No worker is available.
    pub fn begin(&mut self, index: Version, ticket: Ticket, work: Work) -> CoreId {
        let core = self.occupy();
        let steps_count = self.loads[core.index()].steps_count.clone();
        self.unsent.push(IndexTask { index, ticket, core, steps_count, work });
        core
    }

    /// Counts a task for the worker that has fewest, and returns that. Equal ones take turns, and core 0 comes last.
    ///
    /// # Panics
    /// No worker is available.
    pub(super) fn occupy(&mut self) -> CoreId {
        let rank = |core: &usize| (self.loads[*core].tasks_count, *core == 0, *core <= self.last_chosen);
        self.last_chosen = self.available().min_by_key(rank).expect("a worker is available");
        self.loads[self.last_chosen].tasks_count += 1;
        CoreId::new(self.last_chosen)
    }

    /// Notes that a task of this core has come back.
    pub fn end(&mut self, core: CoreId) {
        let load = &mut self.loads[core.index()];
        load.tasks_count -= 1;
        load.is_stuck = false;
    }

    fn available(&self) -> impl Iterator<Item = usize> {
        self.cores.clone().filter(|core| !self.are_excluded && !self.loads[*core].is_stuck)
    }

    /// The cost at which each worker has a full batch, and another one is ready. Without workers, a backlog only evens out bursts.
    fn busy_cost(&self) -> usize {
        if self.count() == 0 {
            (self.batch_cost_max / 4).max(BATCH_TEXT_MIN)
        } else {
            self.batches_count() * self.batch_cost_max
        }
    }

    fn behind_cost(&self) -> usize {
        self.busy_cost() + self.busy_cost() / 4
    }

    fn far_behind_cost(&self) -> usize {
        self.behind_cost() + BURST_COST.max(self.busy_cost() / 4)
    }

    fn batches_count(&self) -> usize {
        self.count().min(COUNTED_WORKERS_MAX) + 1
    }
}
