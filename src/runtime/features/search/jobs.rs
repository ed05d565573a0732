//! Core 0 runs the jobs of search commands, supplies what they need, and replies to their clients.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::links::{self, Ask};
use super::tasks::{self, Assigned};
use super::{SearchDriver, SearchMessage, cluster, follow_catalog, state, state_mut};
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::engine::call::{Call, OwnedCall};
use crate::engine::core::Core;
use crate::engine::memory_limit;
use crate::engine::node_search::{Attempt, Deferred, Errand, Halt, NodeSearch};
use crate::engine::scheduler::TimeSlice;
use crate::engine::search;
use crate::engine::search::views;
use crate::engine::span;
use crate::engine::write_log::KeyScope;
use crate::engine::write_log::ReplyScope;
use crate::resp::RespVersion;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::Driver;
use crate::runtime::features::host::FirstHost;
use crate::runtime::process::pages;
use crate::search::error::SearchError;
use crate::search::job::{Answers, Job, Need, Order, Outcome, Round, Stand, Stop, Supply};
use crate::search::scan::{Failure, Share};

/// The longest pause before a command runs again.
const RETRY_PAUSE_MAX_MS: u64 = 50;
/// A command fails if the catalogs still differ after so many attempts, which take about five seconds.
const ATTEMPTS_MAX: u32 = 125;
/// The rows of a shard's answer take about so many times its bytes.
const DECODED_BYTES_FACTOR: usize = 8;

/// The command that a job is for.
struct Requester {
    call: OwnedCall,
    target: ReplyTarget,
    attempt: Attempt,
    forwarded_in: Option<RespVersion>,
}

enum State {
    /// The job is in the line of those that can go on.
    Ready(Supply),
    /// Until this monotonic time, in milliseconds.
    Asleep(u64),
    /// So many answers are missing. For time series the slots must stay on their cores, which the last number tells.
    InRound(Answers, usize, Option<u64>),
    /// Until it has a view.
    Claiming,
    /// The command runs again from this time on.
    Retry(u64),
}

struct Running {
    job: Job,
    /// `None` for an exchange that the node makes by itself.
    requester: Option<Requester>,
    /// In monotonic milliseconds.
    deadline_ms: Option<u64>,
    state: State,
    /// The bytes that it has allocated, and those of the rows that it was given, about.
    memory_bytes: usize,
    /// How many tasks on this node it waits for.
    tasks_count: usize,
}

impl Running {
    /// A job without a command or a time limit.
    fn new(job: Job, state: State) -> Running {
        Running { job, requester: None, deadline_ms: None, state, memory_bytes: 0, tasks_count: 0 }
    }
}

/// The jobs of a node, by their numbers.
#[derive(Default)]
pub struct Jobs {
    running: BTreeMap<u64, Running>,
    ready: VecDeque<u64>,
    /// Some job waits for a time, or has a deadline. This is at most the earliest of these.
    next_ms: Option<u64>,
    /// The sum of the jobs' bytes.
    memory_bytes: usize,
}

impl Jobs {
    pub fn has_work(&self, core: &Core) -> bool {
        self.next_ready(core).is_some()
            || self.next_ms.is_some_and(|next_ms| next_ms <= core.time.clock.monotonic_us() / 1000)
            || core.node.as_ref().is_some_and(|node| node.search.cursors.has_garbage())
    }

    /// The number of the job that goes on while memory is short, or 0. A job that waits only for other shards is passed over,
    /// because they may wait for a later job of this node.
    pub fn oldest(&self) -> u64 {
        let works_here = |running: &Running| match running.state {
            State::Ready(_) | State::InRound(_, 0, _) => true,
            State::InRound(..) => running.tasks_count > 0,
            State::Claiming | State::Asleep(_) | State::Retry(_) => false,
        };
        self.running.iter().find(|(_, running)| works_here(running)).map_or(0, |(number, _)| *number)
    }

    /// The place in the line of the first job that need not wait for memory.
    fn next_ready(&self, core: &Core) -> Option<usize> {
        let bytes_of = |job: &u64| self.running.get(job).map_or(0, |running| running.memory_bytes);
        let may_grow = |job: &u64| core.memory.may_job_grow(*job, bytes_of(job));
        self.ready.iter().position(may_grow)
    }

    /// The bytes of the jobs' rows, about.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Whether some job waits for a time, or for memory.
    pub fn waits(&self) -> bool {
        !self.running.is_empty() && self.next_ms.is_some() || !self.ready.is_empty()
    }

    /// Whether an exchange without a command is under way.
    pub fn is_exchanging(&self) -> bool {
        self.running.values().any(|running| running.requester.is_none())
    }

    /// Begins a job without a command.
    pub fn add_own(&mut self, number: u64, job: Job) {
        self.add(number, Running::new(job, State::Ready(Supply::Nothing)));
        self.ready.push_back(number);
    }

    /// Takes the result of a task.
    pub fn take_share(&mut self, job: u64, share: Result<Share, Failure>) {
        if let Some(running) = self.running.get_mut(&job) {
            running.tasks_count = running.tasks_count.saturating_sub(1);
        }
        self.take_answer(job, share.as_ref().map_or(0, |share| share.memory_bytes), |answers| answers.own.push(share));
    }

    /// Ends the queries of a client that has gone. Its other commands go on.
    pub fn abandon(&mut self, client_id: u64) {
        let is_own = |requester: &Requester| {
            requester.target.client.id == client_id && !requester.call.command.spec().may_write()
        };
        for running in self.running.values_mut().filter(|running| running.requester.as_ref().is_some_and(is_own)) {
            running.deadline_ms = Some(0);
            self.next_ms = Some(0);
        }
    }

    fn add(&mut self, number: u64, running: Running) {
        self.note_time(running.deadline_ms);
        self.running.insert(number, running);
    }

    fn attempts_count(&self, job: u64) -> u32 {
        self.running[&job].requester.as_ref().map_or(0, |requester| requester.attempt.earlier_count)
    }

    fn note_time(&mut self, time_ms: Option<u64>) {
        self.next_ms = self.next_ms.into_iter().chain(time_ms).min();
    }

    fn set_state(&mut self, job: u64, state: State) {
        match state {
            State::Ready(_) | State::InRound(_, 0, _) => self.ready.push_back(job),
            State::Asleep(time_ms) | State::Retry(time_ms) => self.note_time(Some(time_ms)),
            State::Claiming | State::InRound(..) => {}
        }
        self.running.get_mut(&job).expect("the job runs").state = state;
    }

    /// Counts what a step of a job has allocated, or freed if that is negative.
    fn note_growth(&mut self, job: u64, grown_bytes: isize) {
        let bytes = &mut self.running.get_mut(&job).expect("the job runs").memory_bytes;
        self.memory_bytes -= *bytes;
        *bytes = bytes.saturating_add_signed(grown_bytes);
        self.memory_bytes += *bytes;
    }

    fn take_answer(&mut self, job: u64, bytes: usize, add: impl FnOnce(&mut Answers)) {
        if let Some(Running { state: State::InRound(answers, missing_count, _), memory_bytes, .. }) =
            self.running.get_mut(&job)
        {
            *memory_bytes += bytes;
            self.memory_bytes += bytes;
            add(answers);
            *missing_count -= 1;
            self.ready.extend((*missing_count == 0).then_some(job));
        }
    }
}

/// Takes over the job that the handler of this call has left. Returns false if it has left none.
pub fn take_deferred(host: &mut impl FirstHost, call: &Call<'_>, target: ReplyTarget) -> bool {
    let Some(deferred) = host.node_mut().search.deferred.take() else { return false };
    let Deferred { errand: Errand { job, timeout_ms, forwarded_in, .. }, attempt, stand, memory_bytes } = *deferred;
    let spent_ms = host.core().time.nanos.now_ns().saturating_sub(attempt.begun_ns) / 1_000_000;
    let deadline_ms =
        timeout_ms.map(|timeout_ms| (host.now_ms() + 1).saturating_add(timeout_ms.saturating_sub(spent_ms)));
    let requester = Some(Requester { call: OwnedCall::new(call), target, attempt, forwarded_in });
    let is_on_index = matches!(&stand, Halt::InTask(task, _) if task.on_index().is_some());
    let in_round = State::InRound(Answers::default(), 1, (!is_on_index).then_some(host.node().search.layouts_count));
    let number = host.core().memory.ledger().next_ticket();
    let own = state_mut(host);
    own.is_used = true;
    own.jobs.add(number, Running { requester, deadline_ms, tasks_count: 1, ..Running::new(job, in_round) });
    match stand {
        Halt::InTask(task, batches) => {
            tasks::go_on(host, Assigned::new(number, *task, target.client, memory_bytes), batches)
        }
        Halt::At(stand) => {
            own.jobs.note_growth(number, memory_bytes.cast_signed());
            follow(host, number, stand);
        }
    }
    true
}

/// Runs the jobs that can go on, for a slice. Returns true if there were any.
pub fn run(host: &mut impl FirstHost) -> bool {
    let now_ms = host.now_ms();
    let granted = std::mem::take(&mut host.node_mut().search.claims.granted);
    let SearchDriver { jobs, links, .. } = state_mut(host);
    links.poll_names();
    granted.into_iter().for_each(|(job, view)| jobs.set_state(job, State::Ready(Supply::View(view))));
    for (job, index, answer) in links.take_answers() {
        let bytes = answer.as_ref().map_or(0, |bytes| bytes.len() * DECODED_BYTES_FACTOR);
        jobs.take_answer(job, bytes, |answers| answers.members[index] = answer);
    }
    let has_woken = jobs.next_ms.is_some_and(|next_ms| next_ms <= now_ms) && wake(host, now_ms);
    host.node_mut().search.cursors.free_some();
    if state(host).jobs.ready.is_empty() {
        return has_woken;
    }
    let end_ns = TimeSlice::of_requests(host.core().time.nanos.now_ns(), host.core().stats.turn_ns()).end_ns();
    while let Some(place) = state(host).jobs.next_ready(host.core()) {
        let number = state_mut(host).jobs.ready.remove(place).expect("the place is in the line");
        resume(host, number);
        if host.core().time.nanos.now_ns() >= end_ns {
            break;
        }
    }
    true
}

/// Ends the cursors that are due.
pub fn tick(host: &mut impl FirstHost) {
    let now_ms = host.now_ms();
    let pinned_bytes = views::with_indexes(&mut host.first_core(), |indexes| indexes.review_pinned());
    let is_too_much = pinned_bytes > views::pinned_bytes_max(host.core());
    let NodeSearch { catalog, cursors, .. } = &mut host.node_mut().search;
    cursors.expire(now_ms, |index| catalog.definitions().get(index).is_some());
    if is_too_much {
        let count = cursors.close_oldest_streams();
        host.core_mut().note_guard(Guard::OldCursor, count);
    }
}

/// Handles the jobs whose pause or time limit is over. Returns true if there were any.
fn wake(host: &mut impl FirstHost, now_ms: u64) -> bool {
    let may_write = !host.core().holds_late_writes();
    // A handler may search at once, and must not see half of a script.
    let may_read = !host.core().scripting.parked.is_busy();
    let jobs = &mut state_mut(host).jobs;
    jobs.next_ms = None;
    let mut has_woken = false;
    for number in jobs.running.keys().copied().collect::<Vec<_>>() {
        let jobs = &mut state_mut(host).jobs;
        let Running { deadline_ms, ref state, ref requester, .. } = jobs.running[&number];
        let writes = requester.as_ref().is_some_and(|requester| requester.call.command.spec().may_write());
        match *state {
            _ if deadline_ms.is_some_and(|deadline_ms| deadline_ms <= now_ms) => {
                end(host, number, Err(search::timed_out().into()))
            }
            State::Retry(time_ms) if time_ms <= now_ms && (if writes { may_write } else { may_read }) => {
                retry(host, number)
            }
            State::Asleep(time_ms) if time_ms <= now_ms => {
                jobs.note_time(deadline_ms);
                jobs.set_state(number, State::Ready(Supply::Nothing));
            }
            State::Asleep(time_ms) | State::Retry(time_ms) => {
                jobs.note_time(deadline_ms.into_iter().chain([time_ms.max(now_ms + 1)]).min());
                continue;
            }
            _ => {
                jobs.note_time(deadline_ms);
                continue;
            }
        }
        has_woken = true;
    }
    has_woken
}

fn resume(host: &mut impl FirstHost, number: u64) {
    let layouts_count = host.node().search.layouts_count;
    let (core, SearchDriver { jobs, .. }) = host.split();
    let Some(running) = jobs.running.get_mut(&number) else { return };
    let supply = match std::mem::replace(&mut running.state, State::Ready(Supply::Nothing)) {
        State::Ready(supply) => supply,
        State::InRound(mut answers, _, layout) => {
            // Slots may have been searched on two cores, or on none.
            answers
                .own
                .extend(layout.is_some_and(|layout| layout != layouts_count).then_some(Err(Failure::Interrupted)));
            Supply::Answers(answers)
        }
        State::Claiming | State::Asleep(_) | State::Retry(_) => unreachable!("such a job is not in the line"),
    };
    let before_bytes = core.memory.work_bytes();
    let stand = pages::in_query_heap(|| running.job.resume(supply));
    let grown_bytes = core.memory.work_bytes() - before_bytes;
    jobs.note_growth(number, grown_bytes);
    memory_limit::note_growth(core, grown_bytes);
    match search::check_rows(core, jobs.running[&number].memory_bytes) {
        Err(error) if matches!(stand, Stand::Needs(_)) => end(host, number, Err(error.into())),
        _ => follow(host, number, stand),
    }
}

/// Gets a job what it needs, or handles its end.
fn follow(host: &mut impl FirstHost, number: u64, stand: Stand) {
    let state = match stand {
        Stand::Needs(Need::Pause) => State::Ready(Supply::Nothing),
        Stand::Needs(Need::Sleep { duration_ms }) => State::Asleep(host.now_ms() + duration_ms),
        Stand::Needs(Need::Topology) => State::Ready(Supply::Topology(Box::new(cluster::topology(host)))),
        Stand::Needs(Need::Catalog) => State::Ready(Supply::Catalog(host.node().search.catalog.encode())),
        Stand::Needs(Need::View(wish)) => {
            let core = &mut host.first_core();
            let mut claim = views::claim(core, wish);
            views::try_view(core, &mut claim).map(|view| State::Ready(Supply::View(Some(view)))).unwrap_or_else(|_| {
                let search = &mut core.node_mut().search;
                search.claims.waiting.push((number, claim));
                search.indexes.inbox.has_news = true;
                State::Claiming
            })
        }
        Stand::Needs(Need::Round(round)) => return begin_round(host, number, *round),
        Stand::Ended(Ok(Outcome::Exchanged(exchanged))) => {
            cluster::take_exchanged(host, exchanged);
            return run_again(host, number, |it| it.has_exchanged = true);
        }
        Stand::Ended(Ok(Outcome::Deleted)) => return run_again(host, number, |attempt| attempt.has_deleted = true),
        Stand::Ended(Err(Stop::CatalogsDiffer)) if state(host).jobs.attempts_count(number) >= ATTEMPTS_MAX => {
            let error = SearchError("TRYAGAIN The shards have different definitions of search indexes".to_owned());
            return end(host, number, Err(error.into()));
        }
        Stand::Ended(Err(Stop::CatalogsDiffer)) if !host.core().view.replication.role.is_replica() => {
            state_mut(host).jobs.running.get_mut(&number).expect("the job runs").job = Job::exchange(None);
            State::Ready(Supply::Nothing)
        }
        Stand::Ended(Err(Stop::Interrupted | Stop::CatalogsDiffer)) => {
            // A core may lack an index that was created a moment ago.
            follow_catalog(host);
            return run_again(host, number, |_| {});
        }
        Stand::Ended(result) => return end(host, number, result),
    };
    state_mut(host).jobs.set_state(number, state);
}

fn begin_round(host: &mut impl FirstHost, number: u64, Round { own, members, request, patience_ms }: Round) {
    let layout = matches!(own, Some(Order::Series(_))).then_some(host.node().search.layouts_count);
    let cores_count = if layout.is_some() { host.core().view.owners.cores_count() } else { own.iter().count() };
    let answers = Answers { own: Vec::new(), members: vec![Err(String::new()); members.len()] };
    let in_round = State::InRound(answers, cores_count + members.len(), layout);
    let deadline_ms = patience_ms.map(|patience_ms| host.now_ms() + patience_ms);
    let (core, SearchDriver { jobs, links, .. }) = host.split();
    jobs.set_state(number, in_round);
    jobs.running.get_mut(&number).expect("the job runs").tasks_count = cores_count;
    let request = Bytes::from(request);
    for (index, member) in members.into_iter().enumerate() {
        links.ask(
            Ask {
                job: number,
                index,
                member: member.id,
                address: (member.host, member.port),
                request: request.clone(),
                deadline_ms,
            },
            || links::dialer(core),
        );
    }
    let client = jobs.running[&number].requester.as_ref().map(|requester| requester.target.client);

    let Some((order, client)) = own.zip(client) else { return };
    if layout.is_none() {
        host.core_mut().dependencies().note_read_of_all_cores(client);
    }
    for (owner, order) in std::iter::repeat_n(order, cores_count).enumerate() {
        SearchDriver::send(host, CoreId::new(owner), SearchMessage::Order(number, Box::new(order), client));
    }
}

/// Lets the command of a job run again. `note` says what the job has achieved.
fn run_again(host: &mut impl FirstHost, number: u64, note: impl FnOnce(&mut Attempt)) {
    let now_ms = host.now_ms();
    let jobs = &mut state_mut(host).jobs;
    let Some(Requester { attempt, .. }) = jobs.running.get_mut(&number).and_then(|running| running.requester.as_mut())
    else {
        return drop(remove(host, number));
    };
    note(attempt);
    let pause_ms = u64::from(attempt.earlier_count.saturating_sub(1)).min(RETRY_PAUSE_MAX_MS);
    attempt.earlier_count = attempt.earlier_count.saturating_add(1);
    jobs.set_state(number, State::Retry(now_ms + pause_ms));
}

fn retry(host: &mut impl FirstHost, number: u64) {
    let Some(Requester { call, target, attempt, .. }) = remove(host, number) else { return };
    let core = host.core();
    let follows_rules = span::reaches_linked_keys(call.command.spec(), &call.args.as_args());
    if follows_rules && core.view.are_slots_spread() && !core.view.cluster.enabled {
        // The source of a compacted series may be on another core.
        return host.rerun_with_all_keys(&call.as_call(), target.sequence);
    }
    host.node_mut().search.attempt = attempt;
    host.core_mut().stats.last_instant_ns = host.core().time.nanos.now_ns();
    host.run_call(&call.as_call(), target.sequence);
    host.node_mut().search.attempt = Attempt::default();
    host.carry_out_effects();
}

/// Forgets a job, also on the cores and links that work for it. Returns whom it has run for.
fn remove(host: &mut impl FirstHost, number: u64) -> Option<Requester> {
    let SearchDriver { jobs, links, .. } = state_mut(host);
    let Running { requester, state, memory_bytes, .. } = jobs.running.remove(&number)?;
    jobs.memory_bytes -= memory_bytes;
    if matches!(state, State::InRound(_, 1.., _)) {
        links.cancel(|ask| ask.job == number, "");
        SearchDriver::send_to_working(host, || SearchMessage::Cancel(number));
    }
    let NodeSearch { claims, runners, .. } = &mut host.node_mut().search;
    runners.release(number);
    if matches!(state, State::Claiming) {
        claims.waiting.retain(|(job, _)| *job != number);
        claims.granted.retain(|(job, _)| *job != number);
    }
    requester
}

/// Ends a job with a reply or an error.
fn end(host: &mut impl FirstHost, number: u64, result: Result<Outcome, Stop>) {
    let Some(Requester { call, target, attempt, forwarded_in }) = remove(host, number) else { return };
    let reply = search::reply_of(&mut host.first_core(), result, attempt, call.caller.resp, forwarded_in);
    let reply = search::count_call(host.core_mut(), &call.as_call(), attempt, reply);
    host.finish_request(ReplyScope::new(&host.core().log, KeyScope::None), target, reply);
    host.carry_out_effects();
}
