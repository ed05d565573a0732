//! Search on a core: the node's catalog, indexes and cursors, the tasks of a core, and the start of a command's job. `views`
//! keeps the indexes up to date, and `runners` spreads the scans.
//!
//! A job runs in its handler for as long as it needs no other core and the slice lasts. In a transaction or a script it runs to
//! its end there. Otherwise the handler leaves it to the driver, which may run the handler again, as another *attempt*.

pub mod runners;
pub mod views;

use super::context::FirstContext;
use super::error::CommandError;
use super::memory::Use;
use super::origin::{Check, Origin};
use super::view::NodeState;

use super::attention;
use super::call::Call;
use super::core::{Core, Effect, FirstCore};
use super::execute;
use super::node_search::{Attempt, Deferred, Errand, Halt, NodeSearch, Task};
use super::rules;
use super::scheduler::TimeSlice;
use super::series_task::SeriesTask;
use super::{loans, memory_limit, routing};
use crate::base::client_ref::ClientRef;
use crate::base::consumers::Consumer;
use crate::base::core_id::CoreId;
use crate::base::slot::SlotSet;
use crate::cluster::view::Open;
use crate::config::NotifyFlags;
use crate::keyspace::search::{HeldKeys, delta, with_delta};
use crate::keyspace::{Disposal, Key};
use crate::resp::{Reply, ReplyBuffer, RespVersion};
use crate::search::catalog::{Update, Version};
use crate::search::error::SearchError;
use crate::search::index::{Indexes, Lack, Sizes, View, Wish};
use crate::search::job::{Answers, Need, Order, Outcome, Stand, Stop, Supply};
use crate::search::scan::{Batches, Failure, Fetch, Fetched, Progress, Share, Slice, SlotView};

/// What INFO shows of search, for one core or summed over all.
#[derive(Clone, Copy, Debug, Default)]
pub struct SearchFigures {
    pub indexes_count: usize,
    pub cursors_count: usize,
    /// Of the indexes.
    pub sizes: Sizes,
    /// Of cursors, of the rows of running queries, and of the values that views keep.
    pub results_bytes: usize,
    /// Written keys that are not indexed yet.
    pub backlog: usize,
    /// Some index lacks keys that existed before it.
    pub is_building: bool,
    /// The documents that an index could not take, since the start.
    pub failures_count: u64,
}

impl SearchFigures {
    /// Visits all segments of the node's indexes.
    pub fn of(core: &Core) -> SearchFigures {
        let mut figures =
            SearchFigures { results_bytes: core.memory.held_bytes(Consumer::Queries), ..SearchFigures::default() };
        if let Some(node) = &core.node {
            figures.indexes_count = node.search.catalog.definitions().count();
            figures.cursors_count = node.search.cursors.count(None);
            let indexes = &node.search.indexes;
            figures.sizes = indexes.sizes();
            figures.is_building = indexes.is_building();
            figures.failures_count = indexes.failures_count;
            figures.backlog = indexes.backlog_count();
        }
        if let Some(delta) = delta(&core.keyspace) {
            figures.backlog += delta.backlog();
            figures.results_bytes += delta.versions_bytes();
        }
        figures
    }

    pub fn add(&mut self, other: SearchFigures) {
        self.indexes_count += other.indexes_count;
        self.cursors_count += other.cursors_count;
        self.sizes.add(other.sizes);
        self.results_bytes += other.results_bytes;
        self.backlog += other.backlog;
        self.is_building |= other.is_building;
        self.failures_count += other.failures_count;
    }
}

impl From<SearchError> for CommandError {
    fn from(error: SearchError) -> CommandError {
        CommandError::formatted(error.0)
    }
}

/// The error for a command that has taken too long.
pub fn timed_out() -> SearchError {
    SearchError("Timeout limit was reached".to_owned())
}

/// Whether the running handler may leave its job to the driver.
pub fn may_defer(core: &FirstCore<'_>) -> bool {
    core.node().disk_waits.attempt.is_some()
}

fn has_all_documents(core: &Core) -> bool {
    !core.view.cluster.enabled && core.has_all_keys()
}

/// # Errors
/// A job could neither end in the running handler, nor be left to the driver.
pub fn check_place(core: &FirstCore<'_>) -> Result<(), CommandError> {
    const REFUSAL: CommandError =
        CommandError::text_static("ERR in a cluster, this search command is not allowed in a transaction or a script");
    if may_defer(core) || has_all_documents(core) { Ok(()) } else { Err(REFUSAL) }
}

/// The version for a change of the catalog.
pub fn next_version(core: &mut FirstCore<'_>) -> Version {
    let search = &core.node().search;
    let latest_ms = search.catalog.latest_ms().max(search.flush.map_or(0, |(until_ms, _)| until_ms));
    let time_ms = core.time.clock.unix().get().unsigned_abs().max(latest_ms + 1);
    Version { time_ms, random: core.random.next_u32() }
}

/// Changes the catalog. Returns what the journal must record as the argument of PING, unless nothing has changed.
pub fn apply(core: &mut FirstCore<'_>, update: Update) -> Option<Vec<u8>> {
    let keeps_dropped = core.view.cluster.enabled;
    let NodeSearch { catalog, uses, indexes, .. } = &mut core.node_mut().search;
    let news = catalog.apply(update, keeps_dropped)?;
    indexes.unseal();
    uses.retain(|index, _| catalog.definitions().get(*index).is_some());
    core.keyspace.stats.dirty += 1;
    core.effects.push(Effect::IndexesChanged);
    Some(news)
}

/// Like [`apply`], and records the change as a unit of its own.
pub fn apply_as_unit(core: &mut FirstCore<'_>, update: Update) -> Option<Vec<u8>> {
    let news = apply(core, update)?;
    if core.log.journal.is_on() {
        core.log.journal.record(0, [b"PING", &news[..]].into_iter());
        core.log.journal.close_unit();
    }
    Some(news)
}

/// Drops the indexes after a flush of database 0. In a cluster that waits for the flushes of the other shards.
pub fn note_flush(core: &mut Core, origin: Origin) {
    let Some(mut core) = core.first() else { return };
    if !core.view.cluster.enabled {
        if !core.node().search.catalog.is_empty() {
            apply(&mut core, Update::clearing());
        }
    } else if origin.applies(Check::Consequences) {
        let now_ms = core.time.clock.monotonic_us() / 1000;
        let search = &mut core.node_mut().search;
        search.flush = Some((search.catalog.latest_ms(), now_ms));
        search.has_news |= !search.catalog.is_empty();
    }
}

/// Forgets all definitions, and all names that were dropped. The node has left its cluster, and may join another one.
pub fn note_reset(core: &mut FirstCore<'_>) {
    core.node_mut().search.flush = None;
    apply_as_unit(core, Update::clearing());
}

/// Drops the indexes when a load begins or ends, because loaded keys are not announced. Core 0 then sends the
/// definitions again.
pub fn note_loading(core: &mut Core) {
    if delta(&core.keyspace).is_some() {
        with_delta(&mut core.keyspace, |delta, _| delta.forget());
    }
    core.first().iter_mut().for_each(|core| views::with_indexes(core, Indexes::forget));
    if core.node.as_ref().is_some_and(|node| !node.search.catalog.is_empty()) {
        core.effects.push(Effect::IndexesChanged);
    }
}

/// Runs a task with the keys at hand, until `Clocks::nanos` reads `end_ns`, or for one step of memory. It fails if its rows
/// exceed `maxmemory-work`. A fetch ends with an empty share. Keys are deleted in the name of `client`.
pub fn run_task(core: &mut Core, task: &mut Task, client: ClientRef, end_ns: u64) -> Progress {
    let end_bytes = core.memory.work_bytes().saturating_add_unsigned(core.memory.work.step_bytes(task.memory_bytes()));
    let (progress, cores_count) = match task {
        Task::Index(task) => {
            let is_over = || core.time.nanos.now_ns() >= end_ns || core.memory.work_bytes() > end_bytes;
            let (owner_of, slots) = (&|slot| core.view.owners.owner(slot), &|| slot_view(core, None));
            (with_keys(core, |keys| task.run(Slice { keys, owner_of, slots, is_over: &is_over })), 1)
        }
        Task::Fetch(fetch, _) => (run_fetch(core, fetch, client, end_ns), 1),
        Task::Series(task) => {
            let progress = run_series(core, task, end_ns, end_bytes);
            // The other cores have about as many rows, if the budget is used up.
            (progress, if core.memory.work.free_bytes() == 0 { core.view.owners.cores_count() } else { 1 })
        }
    };
    match progress {
        Progress::Done(_) => progress,
        _ => check_rows(core, task.memory_bytes().saturating_mul(cores_count))
            .map_or_else(|error| Progress::Done(Err(Failure::Refused(error))), |()| progress),
    }
}

fn with_keys<R>(core: &Core, work: impl FnOnce(&HeldKeys<'_>) -> R) -> R {
    let here = loans::here(core);
    work(&HeldKeys { keyspace: &core.keyspace, has_slot: &|slot| here.contains(core.view.owners.owner(slot)) })
}

fn run_fetch(core: &mut Core, fetch: &mut Fetch, client: ClientRef, end_ns: u64) -> Progress {
    loop {
        match with_keys(core, |keys| fetch.step(keys)) {
            Fetched::Loaded => {}
            Fetched::Doomed(key) => delete(core, &key, client),
            Fetched::Ended => return Progress::Done(Ok(Share::default())),
        }
        if core.time.nanos.now_ns() >= end_ns {
            return Progress::Paused;
        }
    }
}

/// One task goes through all keyspaces at hand, because a rule may lead from one to another.
fn run_series(core: &mut Core, task: &mut SeriesTask, end_ns: u64, end_bytes: isize) -> Progress {
    for holder in loans::here(core) {
        while core.keyspace.keyspace_of(holder).update_labels() {
            if core.time.nanos.now_ns() >= end_ns {
                return Progress::Paused;
            }
        }
    }
    let is_over = || core.time.nanos.now_ns() >= end_ns || core.memory.work_bytes() > end_bytes;
    let view = core.view.cluster.enabled.then(|| slot_view(core, Some(core.view.id)));
    let slots = || view.clone().unwrap_or_default();
    let here = loans::here(core);
    let has_slot = |slot| here.contains(core.view.owners.owner(slot));
    task.run((&mut core.keyspace, &has_slot), (&core.view.accounts, &core.view.config), &slots, &is_over)
        .transpose()
        .map_or(Progress::Paused, Progress::Done)
}

/// # Errors
/// A query whose rows take so many bytes exceeds `maxmemory-work`.
pub fn check_rows(core: &Core, bytes: usize) -> Result<(), SearchError> {
    core.memory.work.check_job(bytes).map_err(|error| SearchError(error.text().into_owned()))
}

/// The slots that a core has keys of now, or with `None` the node.
fn slot_view(core: &Core, owner: Option<CoreId>) -> SlotView {
    let NodeState { cluster, owners, migration, .. } = &*core.view;
    let mut view = SlotView::default();
    if !routing::is_down_for(core, false) {
        // As for keys, only a primary waits until its open slots are verified.
        let unverified = migration.unverified.iter().filter(|_| !core.view.replication.role.is_replica());
        let unsure = migration.hidden.iter().chain(unverified).fold(SlotSet::new(), |all, slots| all.with(slots));
        view.served = cluster.own_slots(owners, owner).without(&unsure);
    }
    for (slot, open) in cluster.open_slots().filter(|(slot, _)| owner.is_none_or(|owner| owners.owner(*slot) == owner))
    {
        (if open == Open::Importing { &mut view.arriving } else { &mut view.leaving }).insert(slot);
    }
    view
}

/// Why the gate would refuse a write now. The deletions of FT.DROPINDEX come long after it, and on other shards without it.
pub fn write_refusal(core: &Core) -> Option<SearchError> {
    rules::script_write_refusal(core, Origin::Client, false).map(|error| SearchError(error.text().into_owned()))
}

fn delete(core: &mut Core, key: &[u8], client: ClientRef) {
    if core.keyspace.remove(0, Key::new(key), Disposal::Background) {
        if core.log.journal.is_on() {
            core.log.journal.record(0, [b"UNLINK", key].into_iter());
        }
        attention::notify(core, NotifyFlags::GENERIC, "del", 0, key);
        core.dependencies().note_write(client, None);
        core.log.journal.close_unit();
        core.log.note_file_change(None);
    }
}

/// Runs a job as far as its handler can. Returns true if it has deleted the documents of an index, and has no reply.
///
/// # Errors
/// Those of the job, or [`CommandError::Deferred`] if the driver goes on with it.
pub fn begin(cx: &mut FirstContext<'_>, mut errand: Errand, attempt: Attempt) -> Result<bool, CommandError> {
    let has_keys = has_all_documents(&cx.core);
    // A task over borrowed keys must end before they go back.
    let may_defer = may_defer(&cx.core) && !(has_keys && cx.core.key_users.is_borrowing());
    check_place(&cx.core)?;
    errand.job.limit_reply(memory_limit::output_bytes_max(&cx.core, &cx.caller));
    let end_ns = match errand.timeout_ms {
        _ if may_defer => TimeSlice::of_requests(cx.core.stats.last_instant_ns, 0).end_ns(),
        timeout_ms => attempt.begun_ns.saturating_add(timeout_ms.unwrap_or(u64::MAX).saturating_mul(1_000_000)),
    };
    // Only the driver can let a task wait for memory.
    let runs_tasks = !(cx.core.view.cluster.enabled || may_defer && cx.core.memory.work.is_short());
    let mut supply = Supply::Nothing;
    let before_bytes = cx.core.memory.work_bytes();
    let grown_bytes = |core: &Core| usize::try_from(core.memory.work_bytes() - before_bytes).unwrap_or(0);
    let stand = loop {
        check_rows(&cx.core, grown_bytes(&cx.core))?;
        supply = match errand.job.resume(supply) {
            Stand::Needs(Need::Pause) if cx.core.time.nanos.now_ns() < end_ns => Supply::Nothing,
            Stand::Needs(Need::View(wish)) if runs_tasks => match take_view(&mut cx.core, wish, may_defer, end_ns) {
                view @ (Ok(_) | Err(Lack::Index)) => Supply::View(view.ok()),
                Err(_) => break Halt::At(Stand::Needs(Need::View(wish))),
            },
            Stand::Needs(Need::Round(round))
                if runs_tasks && (has_keys || matches!(round.own, Some(Order::Index(_)))) =>
            {
                match run_round(cx, round.own, may_defer, end_ns) {
                    Ok(answers) => Supply::Answers(answers),
                    Err((task, batches)) => break Halt::InTask(task, batches),
                }
            }
            Stand::Ended(Ok(Outcome::Deleted)) if !may_defer => return Ok(true),
            Stand::Ended(
                result @ (Ok(Outcome::Reply(_) | Outcome::TimedReply(_) | Outcome::Page(..)) | Err(Stop::Refused(_))),
            ) => {
                cx.reply.append(&mut reply_of(&mut cx.core, result, attempt, cx.caller.resp, errand.forwarded_in)?);
                return Ok(false);
            }
            stand => break Halt::At(stand),
        };
    };
    if !may_defer {
        return Err(timed_out().into());
    }
    let memory_bytes = grown_bytes(&cx.core);
    memory_limit::note_growth(&mut cx.core, memory_bytes.cast_signed());
    cx.core.node_mut().search.deferred = Some(Box::new(Deferred { errand, attempt, stand, memory_bytes }));
    Err(CommandError::Deferred)
}

/// Gets a view within a handler, unless that needs other cores, or would overtake other jobs.
fn take_view(core: &mut FirstCore<'_>, wish: Wish, may_defer: bool, end_ns: u64) -> Result<View, Lack> {
    if !may_defer || core.has_all_keys() && core.node().search.claims.waiting.is_empty() {
        return views::take_now(core, wish, !may_defer, end_ns);
    }
    let mut claim = views::claim(core, wish);
    views::try_view(core, &mut claim)
}

/// Runs an order with the keys at hand. Fails with the task that has not ended by `end_ns`, or needs other cores.
fn run_round(
    cx: &mut FirstContext<'_>,
    order: Option<Order>,
    may_defer: bool,
    end_ns: u64,
) -> Result<Answers, (Box<Task>, Batches)> {
    let (core, client) = (&mut cx.core, cx.caller.client);
    let Some(mut task) = order.map(Task::new) else { return Ok(Answers::default()) };
    let end_ns = task.on_index().filter(|_| may_defer).map_or(Some(end_ns), |scan| {
        core.dependencies().note_read_of_all_cores(client);
        runners::try_until(core, scan, client, end_ns)
    });
    while let Some(end_ns) = end_ns {
        match (run_task(core, &mut task, client, end_ns), &mut task) {
            (Progress::Done(result), _) => return Ok(Answers { own: vec![result], members: Vec::new() }),
            (Progress::Fetch(batches), Task::Index(scan)) if !may_defer => {
                for (_, mut fetch) in batches {
                    run_fetch(core, &mut fetch, client, u64::MAX);
                    scan.supply(fetch);
                }
            }
            (Progress::Fetch(batches), _) => return Err((Box::new(task), batches)),
            (Progress::Paused, _) if core.time.nanos.now_ns() >= end_ns => break,
            (Progress::Paused, _) => {}
        }
    }
    Err((Box::new(task), Vec::new()))
}

/// The reply to a command whose job has ended with one, or has failed. It keeps the job's cursor.
///
/// # Errors
/// That of the job, unless the command was forwarded.
pub fn reply_of(
    core: &mut FirstCore<'_>,
    result: Result<Outcome, Stop>,
    attempt: Attempt,
    resp: RespVersion,
    forwarded_in: Option<RespVersion>,
) -> Result<ReplyBuffer, CommandError> {
    let reply = match result {
        Ok(Outcome::Reply(reply)) => Ok(reply),
        Ok(Outcome::TimedReply(mut reply)) => {
            let duration_us = core.time.nanos.now_ns().saturating_sub(attempt.begun_ns) / 1000;
            Reply::new(&mut reply, forwarded_in.unwrap_or(resp)).double(duration_us as f64 / 1000.0);
            Ok(reply)
        }
        Ok(Outcome::Page(reply, cursor)) => {
            let now_ms = core.time.clock.monotonic_us() / 1000;
            let limit_bytes = core.memory.work.limit_bytes(Use::All);
            core.node_mut().search.cursors.keep(cursor, now_ms, limit_bytes).map(|()| reply).map_err(CommandError::from)
        }
        Err(Stop::Refused(error)) => Err(error.into()),
        _ => unreachable!("the command runs again after these"),
    };
    if forwarded_in.is_some() { Ok(wrapped(reply)) } else { reply }
}

/// A reply or an error as a bulk string, for the replica that has forwarded its command.
pub fn wrapped(reply: Result<ReplyBuffer, CommandError>) -> ReplyBuffer {
    let inner = reply.unwrap_or_else(|error| {
        let mut reply = ReplyBuffer::new();
        Reply::new(&mut reply, RespVersion::V2).error(error.line());
        reply
    });
    let mut outer = ReplyBuffer::new();
    Reply::new(&mut outer, RespVersion::V2).bulk_owned(inner.into_vec());
    outer
}

/// Counts a command that the driver has ended, and returns its reply.
pub fn count_call(
    core: &mut Core,
    call: &Call<'_>,
    attempt: Attempt,
    reply: Result<ReplyBuffer, CommandError>,
) -> Box<ReplyBuffer> {
    execute::count_late(core, call, core.time.nanos.now_ns().saturating_sub(attempt.begun_ns), reply.is_err());
    Box::new(reply.unwrap_or_else(|error| {
        let mut reply = ReplyBuffer::new();
        execute::refuse(core, None, &error, &mut reply);
        reply
    }))
}
