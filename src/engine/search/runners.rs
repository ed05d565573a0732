//! Which core runs a scan.
//!
//! Each scan begins on core 0, which has just taken its view, because most end sooner than a message would arrive. One that
//! does not goes on at the active core with the fewest. Beside other queries, core 0 tries only for a moment.

use std::collections::BTreeMap;

use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::node::FirstCore;
use crate::search::scan::Task;

/// About what it costs to hand a scan over, and to take its result.
const HANDOVER_NS: u64 = 10_000;

/// The scans that have got their cores.
#[derive(Default)]
pub struct Runners {
    by_job: BTreeMap<u64, CoreId>,
    /// By core.
    counts: Vec<usize>,
    /// The beginning of the turn with the last try, and the id of its client.
    last_try: (u64, u64),
}

/// Until when core 0 may try a scan, by `Core::nanos` and at most until `end_ns`. `None` if it should not.
pub fn try_until(core: &mut FirstCore<'_>, task: &Task, client: ClientRef, end_ns: u64) -> Option<u64> {
    let (turn_ns, has_others) = (core.stats.turn_begun_ns, core.view.active_cores > 1);
    let runners = &mut core.node_mut().search.runners;
    let follows_other = runners.last_try.0 == turn_ns && runners.last_try.1 != client.id;
    if has_others && (follows_other || !runners.by_job.is_empty()) {
        return (!task.has_long_steps()).then(|| end_ns.min(core.nanos.now_ns() + HANDOVER_NS));
    }
    runners.last_try = (turn_ns, client.id);
    Some(end_ns)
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
}
