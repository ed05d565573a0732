//! Every core's time for the tasks of commands.

use std::collections::VecDeque;

use super::{SearchDriver, SearchMessage, state_mut};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::core::Core;
use crate::engine::memory_limit::{self, LARGE_WORK_BYTES};
use crate::engine::scheduler::TimeSlice;
use crate::engine::search::{self, Task};
use crate::persistence::aof::changed_slots::KeyScope;
use crate::runtime::features::Driver;
use crate::runtime::features::host::Host;
use crate::runtime::process::pages;
use crate::search::scan::Failure;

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
    }

    /// Whether it has something to do soon.
    pub fn waits(&self) -> bool {
        !self.queue.is_empty()
    }

    /// The number of the oldest query that reads an index.
    pub fn oldest_query(&self) -> Option<u64> {
        self.queue.iter().filter_map(|assigned| assigned.task.on_index()?.query_number()).min()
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
    let end_ns = TimeSlice::of_requests(host.core().nanos.now_ns(), host.core().stats.turn_ns()).end_ns();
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
