//! Runs a query on the core of its client, on a view that core 0 has offered. Outside of a cluster, that spares it the way to core 0 and back.
//!
//! Whatever is unusual goes to core 0 and begins again there: errors in the command, a view that has ended, or a lack of memory.

use std::collections::BTreeMap;

use super::tasks::Assigned;
use super::{SearchDriver, SearchMessage, state, state_mut};
use crate::base::hash::HashMap;
use crate::base::shared_number::SharedNumber;
use crate::commands::search::local::{self, Prepared};
use crate::engine::call::{Call, OwnedCall};
use crate::engine::core::Core;
use crate::engine::memory_limit;
use crate::engine::node_search::{Attempt, Offer, Task};
use crate::engine::scheduler::TimeSlice;
use crate::engine::search;
use crate::engine::write_log::{KeyScope, ReplyScope};
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::{Driver, Host};
use crate::runtime::process::pages;
use crate::search::error::SearchError;
use crate::search::job::{Answers, Job, Need, Outcome, Stand, Stop, Supply};
use crate::search::scan::{Failure, Share};

struct Query {
    job: Job,
    call: OwnedCall,
    target: ReplyTarget,
    /// Both by `Clocks::nanos`.
    begun_ns: u64,
    deadline_ns: u64,
    /// What FT.INFO counts it in.
    uses: SharedNumber,
    /// `None` while it waits for its task.
    supply: Option<Supply>,
    /// The bytes that it has allocated, and those of the rows that it was given, about.
    memory_bytes: usize,
}

/// One core's offers, and the queries of its clients that run on them.
#[derive(Default)]
pub struct LocalQueries {
    /// By the name or alias of their index.
    offers: HashMap<Box<[u8]>, Offer>,
    /// By the numbers of their jobs.
    running: BTreeMap<u64, Query>,
}

impl LocalQueries {
    pub fn take_offer(&mut self, offer: Offer) {
        self.offers.insert(offer.name.clone(), offer);
    }

    /// Forgets the offers that have ended.
    pub fn review_offers(&mut self) {
        self.offers.retain(|_, offer| !offer.view.is_freed());
    }

    pub fn has_job(&self, job: u64) -> bool {
        self.running.contains_key(&job)
    }

    /// Takes the result of a task.
    pub fn take_share(&mut self, job: u64, share: Result<Share, Failure>) {
        if let Some(query) = self.running.get_mut(&job) {
            query.memory_bytes += share.as_ref().map_or(0, |share| share.memory_bytes);
            query.supply = Some(Supply::Answers(Answers { own: vec![share], members: Vec::new() }));
        }
    }

    /// Ends the query of a client that has gone.
    pub fn abandon(&mut self, client_id: u64) {
        let own = self.running.values_mut().filter(|query| query.target.client.id == client_id);
        own.for_each(|query| query.deadline_ns = 0);
    }

    pub fn has_work(&self) -> bool {
        self.running.values().any(|query| query.supply.is_some())
    }

    /// Whether a time limit may end a query.
    pub fn waits(&self) -> bool {
        !self.running.is_empty()
    }

    /// The bytes of the queries' rows, about.
    pub fn memory_bytes(&self) -> usize {
        self.running.values().map(|query| query.memory_bytes).sum()
    }
}

/// Takes over an admitted query of a client of this core. Returns false if it must go to core 0.
pub fn begin(host: &mut impl Host, call: &Call<'_>, target: ReplyTarget) -> bool {
    let Some(query) = prepare(host.core(), &state(host).local, call, target) else { return false };
    host.core_mut().dependencies().note_read_of_all_cores(target.client);
    let number = host.core().memory.ledger().next_ticket();
    state_mut(host).local.running.insert(number, query);
    true
}

fn prepare(core: &Core, own: &LocalQueries, call: &Call<'_>, target: ReplyTarget) -> Option<Query> {
    let offer = own.offers.get(&call.args[1]).filter(|_| !core.memory.work.is_short())?;
    let begun_ns = core.time.nanos.now_ns();
    let shared = offer.view.handle()?;
    let Prepared { mut job, timeout_ms, dialect } = local::prepare(core, call, &shared)?;
    job.limit_reply(memory_limit::output_bytes_max(core, &call.caller));
    let Stand::Needs(Need::View(wish)) = job.resume(Supply::Nothing) else { return None };
    let view = shared.view(wish, core.keyspace.expiry_time())?;
    Some(Query {
        job,
        call: OwnedCall::new(call),
        target,
        begun_ns,
        deadline_ns: begun_ns.saturating_add(timeout_ms.unwrap_or(u64::MAX).saturating_mul(1_000_000)),
        uses: offer.uses.of_dialect(dialect).clone(),
        supply: Some(Supply::View(Some(view))),
        memory_bytes: 0,
    })
}

/// Lets each query go on that can. Together they take a slice, and each at least a step. Returns true if there were any.
pub fn run(host: &mut impl Host) -> bool {
    if state(host).local.running.is_empty() {
        return false;
    }
    let now_ns = host.core().time.nanos.now_ns();
    let end_ns = TimeSlice::of_requests(now_ns, host.core().stats.turn_ns()).end_ns();
    let is_short = host.core().memory.work.is_short();
    let is_due = |_: &u64, query: &mut Query| query.supply.is_some() || query.deadline_ns <= now_ns || is_short;
    let due: Vec<(u64, Query)> = state_mut(host).local.running.extract_if(.., is_due).collect();
    let has_worked = !due.is_empty();
    for (number, mut query) in due {
        let supply = query.supply.take();
        if supply.is_none() {
            SearchDriver::send_to_working(host, || SearchMessage::Cancel(number));
        }
        match supply {
            _ if query.deadline_ns <= now_ns => end(host, query, Err(search::timed_out())),
            Some(supply) if !is_short => resume(host, number, query, supply, end_ns),
            // Core 0 decides which query may grow.
            _ => host.forward_to_first(&query.call.as_call(), query.target.sequence),
        }
    }
    has_worked
}

fn resume(host: &mut impl Host, number: u64, mut query: Query, mut supply: Supply, end_ns: u64) {
    let core = host.core_mut();
    let before_bytes = core.memory.work_bytes();
    let stand = loop {
        match pages::in_query_heap(|| query.job.resume(std::mem::take(&mut supply))) {
            Stand::Needs(Need::Pause) if core.time.nanos.now_ns() < end_ns => {}
            stand => break stand,
        }
    };
    let grown_bytes = core.memory.work_bytes() - before_bytes;
    query.memory_bytes = query.memory_bytes.saturating_add_signed(grown_bytes);
    memory_limit::note_growth(core, grown_bytes);
    match (stand, search::check_rows(core, query.memory_bytes)) {
        (Stand::Ended(Ok(Outcome::Reply(reply))), _) => return end(host, query, Ok(reply)),
        (Stand::Ended(Err(Stop::Refused(error))), _) | (Stand::Needs(_), Err(error)) => {
            return end(host, query, Err(error));
        }
        (Stand::Needs(Need::Pause), _) => query.supply = Some(Supply::Nothing),
        (Stand::Needs(Need::Round(round)), _) => {
            let task = Task::new(round.own.expect("outside of a cluster, a round is of this node"));
            let assigned = Assigned::local(number, task, query.target.client);
            state_mut(host).tasks.add(assigned);
        }
        _ => return host.forward_to_first(&query.call.as_call(), query.target.sequence),
    }
    state_mut(host).local.running.insert(number, query);
}

fn end(
    host: &mut impl Host,
    Query { call, target, begun_ns, uses, .. }: Query,
    result: Result<ReplyBuffer, SearchError>,
) {
    uses.increment();
    let attempt = Attempt { begun_ns, ..Attempt::default() };
    let reply = search::count_call(host.core_mut(), &call.as_call(), attempt, result.map_err(Into::into));
    host.finish_request(ReplyScope::new(&host.core().log, KeyScope::None), target, reply);
    host.carry_out_effects();
}
