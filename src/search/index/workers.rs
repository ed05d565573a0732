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
    backlogs_cost_max: usize,
    /// The sum of the costs of all backlogs, and how many of them are not empty.
    backlogs_cost: usize,
    backlogs_count: usize,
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
            backlogs_cost_max: usize::MAX,
            backlogs_cost: 0,
            backlogs_count: 0,
            loads: Vec::new(),
            are_excluded: false,
            last_chosen: 0,
            last_ticket: 0,
            unsent: Vec::new(),
        }
    }
}

impl Workers {
    /// Lets the first `cores_count` cores work. With one, there is no worker. Beside a few megabytes for bursts, the backlogs of
    /// all indexes take at most about `backlogs_bytes_max`, and the backlog of one less than half of that unless its writers cannot wait.
    pub fn configure(&mut self, cores_count: usize, backlogs_bytes_max: usize) {
        self.backlogs_cost_max = backlogs_bytes_max;
        self.cores = match cores_count {
            ..2 => 0..0,
            2..CORES_WITHOUT_FIRST => 0..cores_count,
            _ => 1..cores_count,
        };
        self.loads.resize_with(self.loads.len().max(cores_count), Load::default);
        self.batch_cost_max = (backlogs_bytes_max / 4 / self.batches_count()).clamp(2 * BATCH_TEXT_MIN, BATCH_COST_MAX);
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

    /// The sum of the costs of all backlogs.
    pub fn backlogs_cost(&self) -> usize {
        self.backlogs_cost
    }

    pub fn batch_cost_max(&self) -> usize {
        self.batch_cost_max
    }

    /// Notes that the cost of one backlog has changed.
    pub fn count_backlog(&mut self, old_cost: usize, cost: usize) {
        self.backlogs_cost = self.backlogs_cost + cost - old_cost;
        self.backlogs_count = self.backlogs_count + usize::from(cost > 0) - usize::from(old_cost > 0);
    }

    /// The cost by which a backlog is judged. It is more than its own while all backlogs together near their limit: at that
    /// limit, each one that has its equal share of it or more is far behind. So a short backlog holds no writer for long ones.
    pub fn weighted(&self, cost: usize) -> usize {
        let shared_cost = self.backlogs_cost.min(cost.saturating_mul(self.backlogs_count));
        let scale = self.far_behind_cost() as f64 / self.backlogs_cost_max.max(self.far_behind_cost()) as f64;
        cost.max((shared_cost as f64 * scale) as usize)
    }

    /// The pressure of a backlog with this [weighted](Workers::weighted) cost. It falls below the `last` one only with some distance, because that wakes all cores.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backlogs_of_many_indexes_share_one_limit() {
        const LIMIT: usize = 64 << 20;
        let mut workers = Workers::default();
        workers.configure(2, LIMIT);
        let pressure = |workers: &Workers, cost| workers.pressure_at(workers.weighted(cost), Pressure::None);
        workers.count_backlog(0, LIMIT / 50);
        assert_eq!(pressure(&workers, LIMIT / 50), Pressure::None);
        (0..51).for_each(|_| workers.count_backlog(0, LIMIT / 50));
        assert_eq!([LIMIT / 50, 1000].map(|cost| pressure(&workers, cost)), [Pressure::FarBehind, Pressure::None]);
        (0..51).for_each(|_| workers.count_backlog(LIMIT / 50, 0));
        assert_eq!(workers.weighted(LIMIT / 50), LIMIT / 50);
    }
}
