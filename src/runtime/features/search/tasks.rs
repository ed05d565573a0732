//! Every core's time for the tasks of commands.

use std::collections::{BTreeMap, VecDeque};

use super::{SearchDriver, SearchMessage, state_mut};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::attention;
use crate::engine::core::Core;
use crate::engine::memory::{LARGE_WORK_BYTES, Use};
use crate::engine::memory_limit;
use crate::engine::node_search::Task;
use crate::engine::scheduler::TimeSlice;
use crate::engine::search;
use crate::engine::search::runners;
use crate::engine::write_log::KeyScope;
use crate::runtime::features::Driver;
use crate::runtime::features::host::Host;
use crate::runtime::process::pages;
use crate::search::scan::{Batches, Failure, Fetch, Progress, Share};

/// A task, and whom it runs for.
pub struct Assigned {
    job: u64,
    task: Task,
    client: ClientRef,
    /// What its slices have allocated.
    memory_bytes: usize,
    /// A core has been chosen for the rest of the scan.
    has_runner: bool,
    /// The core of its job.
    home: CoreId,
}

impl Assigned {
    pub fn new(job: u64, task: Task, client: ClientRef, memory_bytes: usize) -> Assigned {
        Assigned { job, task, client, memory_bytes, has_runner: false, home: CoreId::FIRST }
    }

    /// A task of a job on the core of its client. It stays there.
    pub fn local(job: u64, task: Task, client: ClientRef) -> Assigned {
        Assigned { has_runner: true, home: client.core, ..Assigned::new(job, task, client, 0) }
    }
}

/// The tasks of one core. They take turns, so a long one does not hold up short ones.
#[derive(Default)]
pub struct Tasks {
    queue: VecDeque<Assigned>,
    /// By job: the scans that wait for their batches.
    fetching: BTreeMap<u64, Assigned>,
    /// The last job whose task has taken more than a waiting one should, while memory was short.
    last_large_job: u64,
}

impl Tasks {
    pub fn add(&mut self, assigned: Assigned) {
        self.queue.push_back(assigned);
    }

    /// Gives a batch back to the scan of a job, unless that was cancelled.
    pub fn supply(&mut self, job: u64, fetch: Fetch) {
        let Some(Assigned { task: Task::Index(scan), memory_bytes, .. }) = self.fetching.get_mut(&job) else { return };
        *memory_bytes += fetch.memory_bytes;
        scan.supply(fetch);
        if !scan.waits() {
            self.queue.extend(self.fetching.remove(&job));
        }
    }

    pub fn cancel(&mut self, job: u64) {
        self.queue.retain(|assigned| assigned.job != job);
        self.fetching.remove(&job);
    }

    /// The bytes of the tasks' rows, about.
    pub fn memory_bytes(&self) -> usize {
        self.queue.iter().chain(self.fetching.values()).map(|assigned| assigned.memory_bytes).sum()
    }

    /// Whether the core has something to do at once.
    pub fn has_work(&self, core: &Core) -> bool {
        self.queue.iter().any(|assigned| self.may_run(core, assigned))
    }

    /// Whether it has something to do soon.
    pub fn waits(&self) -> bool {
        !self.queue.is_empty()
    }

    /// No task sees half of a script, and none deletes while writes are held. A large one may have to wait for memory. So does
    /// a small one behind `last_large_job`, because its next step may be as large.
    fn may_run(&self, core: &Core, assigned: &Assigned) -> bool {
        let oldest_job = core.memory.ledger().oldest_query();
        let bytes = if self.last_large_job > oldest_job { usize::MAX } else { assigned.memory_bytes };
        !(core.scripting.parked.is_busy() || assigned.task.deletes() && core.holds_late_writes())
            && core.memory.may_job_grow(assigned.job, bytes)
    }
}

/// Runs tasks for a slice. Returns true if there were any.
pub fn run(host: &mut impl Host) -> bool {
    let count = state_mut(host).tasks.queue.len();
    if count == 0 {
        return false;
    }
    let end_ns = TimeSlice::of_requests(host.core().time.nanos.now_ns(), host.core().stats.turn_ns()).end_ns();
    for _ in 0..count {
        let Some(mut assigned) = state_mut(host).tasks.queue.pop_front() else { break };
        match run_one(host, &mut assigned, end_ns) {
            Progress::Paused => place(host, assigned),
            Progress::Fetch(batches) => go_on(host, assigned, batches),
            Progress::Done(result) => end(host, assigned, result),
        }
        if host.core().time.nanos.now_ns() >= end_ns {
            break;
        }
    }
    host.carry_out_effects();
    true
}

/// Keeps a task on this core, and sends the batches that it waits for.
pub fn go_on(host: &mut impl Host, assigned: Assigned, batches: Batches) {
    let Assigned { job, client, .. } = assigned;
    match batches.is_empty() {
        true => state_mut(host).tasks.add(assigned),
        false => _ = state_mut(host).tasks.fetching.insert(job, assigned),
    }
    for (owner, fetch) in batches {
        let assigned = Assigned::new(job, Task::Fetch(fetch, host.core().view.id), client, 0);
        SearchDriver::send(host, owner, SearchMessage::Task(Box::new(assigned)));
    }
}

fn run_one(host: &mut impl Host, assigned: &mut Assigned, end_ns: u64) -> Progress {
    let (core, own) = host.split::<SearchDriver>();
    let Assigned { job, client, .. } = *assigned;
    let end_ns = match (assigned.task.on_index(), &mut core.first()) {
        (Some(scan), Some(core)) if !assigned.has_runner => runners::try_until(core, scan, client, end_ns),
        _ => Some(end_ns),
    };
    let end_ns = end_ns.filter(|_| !must_leave(core, assigned) && own.tasks.may_run(core, assigned));
    let before_bytes = core.memory.work_bytes();
    let deletes = assigned.task.deletes();
    let progress = match end_ns {
        _ if deletes && core.view.replication.role.is_replica() => Progress::Done(Err(Failure::Interrupted)),
        _ if deletes && let Some(error) = search::write_refusal(core) => Progress::Done(Err(Failure::Refused(error))),
        Some(end_ns) => pages::in_query_heap(|| search::run_task(core, &mut assigned.task, client, end_ns)),
        None => return Progress::Paused,
    };
    if deletes {
        attention::settle_background(core);
    } else {
        let grown_bytes = core.memory.work_bytes() - before_bytes;
        assigned.memory_bytes = assigned.memory_bytes.saturating_add_signed(grown_bytes);
        memory_limit::note_growth(core, grown_bytes);
    }
    let work = &core.memory.work;
    let is_used_up = work.free_bytes() < work.limit_bytes(Use::All) / 3;
    let bytes_max = if is_used_up { LARGE_WORK_BYTES } else { 2 * LARGE_WORK_BYTES };
    if work.is_short() && assigned.memory_bytes >= bytes_max {
        own.tasks.last_large_job = own.tasks.last_large_job.max(job);
    }
    progress
}

/// A core that is no longer active may rest, and then does not learn where the slots are.
fn must_leave(core: &Core, assigned: &Assigned) -> bool {
    assigned.has_runner && core.view.id.index() >= core.view.active_cores
}

/// Lets a task that has paused go on, here or on another core.
fn place(host: &mut impl Host, mut assigned: Assigned) {
    let core = host.core_mut();
    let active_count = core.view.active_cores;
    let mut runner = if must_leave(core, &assigned) { CoreId::FIRST } else { core.view.id };
    if let Some(core) = &mut core.first().filter(|_| assigned.task.on_index().is_some() && !assigned.has_runner) {
        runner = core.node_mut().search.runners.assign(assigned.job, assigned.client, active_count);
        assigned.has_runner = true;
    }
    SearchDriver::send(host, runner, SearchMessage::Task(Box::new(assigned)));
}

fn end(
    host: &mut impl Host,
    Assigned { job, task, client, memory_bytes, home, .. }: Assigned,
    result: Result<Share, Failure>,
) {
    let (core, deletes) = (host.core_mut(), task.deletes());
    core.dependencies().note_read(client, None);
    core.dependencies().depend_on_file(
        client,
        if deletes { KeyScope::Write(None) } else { KeyScope::Read(None) },
        deletes,
    );
    if let Task::Fetch(mut fetch, runner) = task {
        fetch.failure = fetch.failure.or(result.err());
        fetch.memory_bytes = memory_bytes;
        return SearchDriver::send(host, runner, SearchMessage::Fetched(job, Box::new(fetch)));
    }
    let result = result.map(|share| Share { memory_bytes, ..share });
    SearchDriver::send(host, home, SearchMessage::Share(job, Box::new(result)));
}
