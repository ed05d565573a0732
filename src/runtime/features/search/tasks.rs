//! Every core's time for its indexes and for the tasks of commands.

use std::collections::VecDeque;

use super::graph_files::place_of;
use super::{SLICE_NS, SearchDriver, SearchMessage, state_mut};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::core::Core;
use crate::engine::memory_limit::{self, LARGE_WORK_BYTES};
use crate::engine::search::{self, Task};
use crate::keyspace::search::{indexes, with_indexes};
use crate::persistence::aof::changed_slots::KeyScope;
use crate::runtime::features::Driver;
use crate::runtime::features::host::Host;
use crate::runtime::features::pace::Pace;
use crate::runtime::process::pages;
use crate::search::index::{GraphRequest, Indexes};
use crate::search::scan::Failure;

/// How long the queued writes are indexed between two turns, unless they are too many.
const INDEXING_NS: u64 = 500_000;
/// With more queued writes, the core indexes until they are so few again. Clients are slowed down long before, but a
/// script, a primary or very many clients can still write more in a turn than a slice indexes.
const BACKLOG_MAX: usize = 16_384;
/// A slice of the work that nobody waits for.
const UPKEEP_NS: u64 = 200_000;

struct Assigned {
    job: u64,
    task: Task,
    client: ClientRef,
    /// What its slices have allocated.
    memory_bytes: usize,
}

/// The tasks of one core. They take turns, so a long one does not hold up short ones.
#[derive(Default)]
pub struct Tasks {
    queue: VecDeque<Assigned>,
    /// The last job whose task has taken more than a waiting one should, while memory was short.
    last_large_job: u64,
    pace: Option<Pace>,
}

impl Tasks {
    pub fn add(&mut self, job: u64, task: Task, client: ClientRef, memory_bytes: usize) {
        self.queue.push_back(Assigned { job, task, client, memory_bytes });
    }

    pub fn cancel(&mut self, job: u64) {
        self.queue.retain(|assigned| assigned.job != job);
    }

    /// The bytes of the tasks' rows, about.
    pub fn memory_bytes(&self) -> usize {
        self.queue.iter().map(|assigned| assigned.memory_bytes).sum()
    }

    /// Whether the core has something to do at once.
    pub fn has_work(&self, core: &Core) -> bool {
        self.queue.iter().any(|assigned| self.may_run(core, assigned))
            || indexes(&core.keyspace).is_some_and(|indexes| {
                indexes.backlog() > 0 || indexes.has_upkeep() && self.pace.is_none_or(|pace| pace.has_time())
            })
    }

    /// Whether it has something to do soon.
    pub fn waits(&self, core: &Core) -> bool {
        !self.queue.is_empty() || indexes(&core.keyspace).is_some_and(Indexes::has_upkeep)
    }

    /// Indexes the queued writes, and gives the other work its share of the time. `is_asked` is true if requests wait.
    /// Returns what the indexes want done with the files of their graphs.
    pub fn index(&mut self, core: &mut Core, is_asked: bool) -> Vec<GraphRequest> {
        if !indexes(&core.keyspace).is_some_and(|indexes| indexes.backlog() > 0 || indexes.has_upkeep()) {
            return Vec::new();
        }
        let pace = self.pace.get_or_insert_with(|| Pace::begin(core));
        let oldest_query = self.queue.iter().filter_map(|assigned| assigned.task.on_index()?.query_number()).min();
        let place = place_of(core);
        let Core { keyspace, nanos, stats, .. } = core;
        let begun_ns = nanos.now_ns();
        let requests = with_indexes(keyspace, |indexes, documents| {
            while indexes.index_next(documents)
                && (indexes.backlog() > BACKLOG_MAX || nanos.now_ns() < begun_ns + INDEXING_NS)
            {}
            indexes.set_core_place(place);
            let upkeep_begun_ns = nanos.now_ns();
            pace.earn(upkeep_begun_ns, stats.commands_processed);
            if pace.has_time() && (!is_asked || pace.is_behind()) {
                let end_ns = upkeep_begun_ns + UPKEEP_NS;
                // Segments that a query still reads are work that no step can do, and a simulated clock stands still.
                for _ in (0..1024).take_while(|_| nanos.now_ns() < end_ns) {
                    if !indexes.has_upkeep() {
                        break;
                    }
                    indexes.keep_up(documents, oldest_query);
                }
                let upkeep_ns = nanos.now_ns().saturating_sub(upkeep_begun_ns);
                pace.spend(upkeep_ns);
                stats.idle_upkeep_ns += if is_asked { 0 } else { upkeep_ns };
            }
            indexes.take_graph_requests()
        });
        let spent_ns = core.nanos.now_ns().saturating_sub(begun_ns);
        core.note_latency("search-indexing", spent_ns);
        requests
    }

    /// No task sees half of a script, and none deletes while writes are held. A large one may have to wait for memory. So does
    /// a small one behind `last_large_job`, because its next step may be as large.
    fn may_run(&self, core: &Core, assigned: &Assigned) -> bool {
        let work = &core.memory.work;
        let oldest_job = core.ledger.oldest_query();
        let bytes = if self.last_large_job > oldest_job { usize::MAX } else { assigned.memory_bytes };
        !(core.is_busy() || assigned.task.deletes() && core.holds_late_writes())
            && memory_limit::may_job_grow(work, &*core.ledger, assigned.job, bytes)
    }
}

/// Runs tasks for a slice. Returns true if there were any.
pub fn run(host: &mut impl Host) -> bool {
    let count = state_mut(host).tasks.queue.len();
    if count == 0 {
        return false;
    }
    let end_ns = host.core().nanos.now_ns() + memory_limit::job_slice_ns(host.core(), SLICE_NS);
    for _ in 0..count {
        let (core, own) = host.split::<SearchDriver>();
        let Some(mut assigned) = own.tasks.queue.pop_front() else { break };
        let may_run = own.tasks.may_run(core, &assigned);
        let before_bytes = core.memory.work_bytes();
        let Assigned { job, ref mut task, client, .. } = assigned;
        let deletes = task.deletes();
        let result = match () {
            () if deletes && core.replication.role.is_replica() => Some(Err(Failure::Interrupted)),
            () if deletes && let Some(error) = search::write_refusal(core) => Some(Err(Failure::Refused(error))),
            () if may_run => pages::in_query_heap(|| search::run_task(core, core.id, task, client, end_ns)),
            () => None,
        };
        if deletes {
            core.settle();
        } else {
            let grown_bytes = core.memory.work_bytes() - before_bytes;
            assigned.memory_bytes = assigned.memory_bytes.saturating_add_signed(grown_bytes);
            memory_limit::note_growth(core, grown_bytes);
        }
        let work = &core.memory.work;
        let is_used_up = work.free_bytes() < work.limit_bytes() / 3;
        let bytes_max = if is_used_up { LARGE_WORK_BYTES } else { 2 * LARGE_WORK_BYTES };
        if may_run && work.is_short() && assigned.memory_bytes >= bytes_max {
            own.tasks.last_large_job = own.tasks.last_large_job.max(job);
        }
        match result {
            None => own.tasks.queue.push_back(assigned),
            Some(mut result) => {
                result.iter_mut().for_each(|share| share.memory_bytes = assigned.memory_bytes);
                search::note_shown(core, client);
                core.depend_on_file(
                    client,
                    if deletes { KeyScope::Write(None) } else { KeyScope::Read(None) },
                    deletes,
                );
                SearchDriver::send(host, CoreId::FIRST, SearchMessage::Share(job, Box::new(result)));
            }
        }
        if host.core().nanos.now_ns() >= end_ns {
            break;
        }
    }
    host.carry_out_effects();
    true
}
