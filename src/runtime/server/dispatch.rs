//! Takes a request from the parser to its handler, and does the step that follows every request.
//!
//! Each request is parsed (`input`), admitted (`engine::gate`), routed (`routing`) and run. `run_fast_path` does the last
//! three steps for a series of ordinary data commands, and `request` does them for any single request.

use super::connections::Connections;
use super::input::InputRun;
use super::message::{Message, Progress};
use super::replies::{is_complete_at_once, replies_at_once, scope_of_call};
use super::routing::{self, FastRouter, Request};
use super::waits::Until;
use super::way::{Runner, Way};
use super::work::Work;
use super::{CoreServer, PREFETCH_MIN, fast_transactions, listeners, needs, reruns, splitting, tick, writers};
use crate::base::assertions::test_assert;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::lsn::Lsn;
use crate::engine::blocking;
use crate::engine::call::{Call, Caller, OwnedCall};
use crate::engine::client::{Client, CloseReason, Endpoint, ReplyMode, WaitState};
use crate::engine::core::Core;
use crate::engine::execute;
use crate::engine::gate::fast_path::{self, FastPath};
use crate::engine::gate::order::PipelineOrder;
use crate::engine::gate::{self, Awaited, Verdict, fast_script};
use crate::engine::holds::Kind;
use crate::engine::keys::{is_likely_script, likely_key};
use crate::engine::memory::Purpose;
use crate::engine::origin::Origin;
use crate::engine::placement::RunsOn;
use crate::engine::span;
use crate::engine::spec::{CommandSpec, Flags, Group, RunKind, Trait};
use crate::engine::split::{self, Join};
use crate::engine::{fieldsets, memory_limit, monitor, scripting};
use crate::keyspace::Key;
use crate::resp::{Args, LOOKAHEAD_MAX, Lookahead, Reply, ReplyBuffer, RespVersion};
use crate::runtime::cores::batch::{Admission, ReplyTarget, Series};
use crate::runtime::cores::mesh::Mesh;
use crate::runtime::features::migration;
use crate::runtime::features::replication::throttle;
use crate::runtime::features::search;
use crate::runtime::net::connection::Connection;

/// The requests that the parser has read ahead, and the likely key of each.
#[derive(Clone, Copy)]
struct Parsed<'a> {
    ahead: &'a Lookahead,
    data: &'a [u8],
    keys: &'a [Option<Key<'a>>],
}

impl CoreServer {
    /// Begins the requests that were read ahead, until the client must wait or is closed. Returns how many have begun.
    #[inline(never)]
    pub(super) fn run_ahead(&mut self, run: InputRun, ahead: &Lookahead, data: &[u8]) -> usize {
        let index = run.client.index;
        let mut keys = [None; LOOKAHEAD_MAX];
        let keys = &mut keys[..ahead.len()];
        parse_keys(&self.core, index, ahead, data, keys);
        let parsed = Parsed { ahead, data, keys };
        let mut next = 0;
        while next < keys.len() && (next == 0 || self.connections.may_run(&self.core, index)) {
            let end = match fast_transactions::is_likely(&self.core, index, &ahead.request(next, data)) {
                true => {
                    next + self.run_transactions(run, (next..keys.len()).map(|at| (ahead.request(at, data), keys[at])))
                }
                false if is_likely_script(&ahead.request(next, data)) => {
                    next + usize::from(self.run_fast_script(run, &ahead.request(next, data), keys[next]))
                }
                false => self.run_fast_path(run, parsed, next),
            };
            if end > next {
                self.core.clients[index as usize].traffic.requests_count += (end - next) as u64;
                next = end;
            } else if self.request(run, &ahead.request(next, data)) {
                next += 1;
            } else {
                break;
            }
        }
        next
    }

    /// Begins the requests from `first` on, as long as the fast path admits and routes them. Returns the index of the
    /// first request that has not begun.
    #[inline(always)]
    fn run_fast_path(&mut self, run: InputRun, parsed: Parsed<'_>, first: usize) -> usize {
        let index = run.client.index;
        // The fast path cannot make a writer wait.
        let Some(gate) = &mut FastPath::of(&self.core, index, !writers::may_be_slowed(self)) else { return first };
        let router = FastRouter::new(&self.core, &self.mesh, run.client, throttle::is_on(self));
        let core = &mut self.core;
        let mesh = &mut self.mesh;
        let connection = self.connections.at(index);
        let mut next = first;
        while let Some(key) = parsed.keys.get(next) {
            let args = parsed.ahead.request(next, parsed.data);
            let stays_unlinked = |slot| mesh.order.linked_slots().stays_unlinked(slot);
            let Some((call, owner)) = gate.admit(core, args, *key, stays_unlinked) else { break };
            let Some(runner) = router.route(core, mesh, connection, call, owner) else { break };
            test_assert!(fast_path::gate_agrees(core, call, owner), "the fast path took {:?}", call.command);
            test_assert!(!call.may_wait());
            note_begun(&mut self.begun_requests, run.client);
            let client = &mut core.clients[index as usize];
            note_command(client, call.command.spec());
            if next == first {
                client.affinity.note(owner);
            }
            next += 1;
            if run_or_forward(core, mesh, connection, run, call, runner, router.series) {
                self.after_own_request(run, &call.caller, false);
                break;
            }
        }
        next
    }

    /// Admits, routes and runs any request. Returns false if the request has not begun and the client waits. It must be
    /// passed again then.
    #[inline(never)]
    pub(super) fn request(&mut self, run: InputRun, args: &Args<'_>) -> bool {
        let client = run.client;
        if let Some(until) = self.wait_before_gate(client, args) {
            self.waiting().begin(client, until);
            return false;
        }
        let origin = self.core.clients[client.index as usize].origin();
        let verdict = self.pass_gate(client.index, origin, args);
        let way = self.route_request(client, args, &verdict);
        let Ok(way) = way.inspect_err(|until| self.waiting().begin(client, *until)) else { return false };
        note_begun(&mut self.begun_requests, client);
        let own = &mut self.core.clients[client.index as usize];
        let wants_reply = own.reply_mode.advance();
        // A caller has many small fields. They are set in place, because a copy with changes takes them one by one.
        let mut caller = own.caller(self.core.view.id);
        (caller.origin, caller.wants_reply) = (origin, wants_reply);
        let may_write = match verdict {
            Verdict::Run { command, place, slot, is_slot_open } => {
                let mut call = Call { command, caller, slot, args: *args };
                call.caller.is_slot_open = is_slot_open;
                self.run_request(&mut call, place, way);
                // So the reservation ends with its write.
                if self.limits.claims.purpose_of(client) == Some(Purpose::Copies)
                    && self.connections.at(client.index).pending.has_running()
                {
                    self.waiting().begin(client, Until::RequestsHaveRun);
                }
                command.spec().flags.has_any(Flags::REPLICATES)
            }
            verdict => {
                self.answer_at_gate(&caller, verdict);
                false
            }
        };
        self.connections.at(client.index).has_caught_up = false;
        self.core.clients[client.index as usize].traffic.requests_count += 1;
        self.after_own_request(run, &caller, may_write);
        true
    }

    /// Begins a script, if the fast path admits it. `key` is its likely key.
    #[inline(never)]
    fn run_fast_script(&mut self, run: InputRun, args: &Args<'_>, key: Option<Key<'_>>) -> bool {
        let (index, here) = (run.client.index, self.core.view.id);
        let must_wait =
            writers::may_be_slowed(self) || self.connections.at(index).held.as_ref().is_some_and(|held| held.is_full());
        let admitted = if must_wait { None } else { fast_script::admit(&mut self.core, index, args, key) };
        let Some((command, slot)) = admitted else { return false };
        note_begun(&mut self.begun_requests, run.client);
        let mut call = Call { command, caller: self.core.clients[index as usize].caller(here), slot, args: *args };
        self.run_request(&mut call, RunsOn::Core(here), Way::Whole(Runner::Here));
        self.after_own_request(run, &call.caller, command.spec().flags.has_any(Flags::REPLICATES));
        true
    }

    /// What a request waits for before the gate sees it: earlier requests of its client, a script, or pushes.
    #[inline(always)]
    fn wait_before_gate(&mut self, client: ClientRef, args: &Args<'_>) -> Option<Until> {
        let index = client.index;
        routing::earlier_requests(&mut self.core, self.connections.at(index), index, args)
            .or_else(|| listeners::wait_for_script(&self.core, &mut self.connections, index, args))
            .or_else(|| self.prepare_listener(client, args))
            .or_else(|| needs::claim_copies(self, client, args))
    }

    /// Checks a request at the gate of its origin.
    #[inline(always)]
    fn pass_gate(&mut self, index: u32, origin: Origin, args: &Args<'_>) -> Verdict {
        if origin.is_migration() {
            let has_running = self.connections.at(index).pending.has_running();
            return migration::judge(self, index, args, has_running);
        }
        let mut verdict = gate::check(&mut self.core, index, args);
        // Only the runtime knows whether a compaction rule leaves the slot of a time series.
        if let Verdict::Run { command, place: place @ RunsOn::AllKeys, slot, .. } = &mut verdict
            && !self.core.clients[index as usize].is_node()
            && let Some(own) = span::slot_of_series(&self.core, command.spec(), args)
            && self.mesh.order.linked_slots().stays_unlinked(own)
        {
            *place = RunsOn::Core(self.core.view.owners.owner(own));
            *slot = Some(own);
        }
        verdict
    }

    /// The way of a request with this verdict, or what its client must wait for.
    #[inline(always)]
    fn route_request(&mut self, client: ClientRef, args: &Args<'_>, verdict: &Verdict) -> Result<Way, Until> {
        match *verdict {
            Verdict::Run { command, place, is_slot_open, .. } => {
                let spec = command.spec();
                let request = Request { client, spec, args, place, is_slot_open, is_throttled: throttle::is_on(self) };
                if let Some(until) = self.precaution(client, spec, args, place) {
                    return Err(until);
                }
                let connection = self.connections.at(client.index);
                routing::route(&mut self.core, &mut self.mesh, connection, request).ok_or(Until::RequestsHaveRun)
            }
            Verdict::Wait(Awaited::Barrier) => Err(Until::Barrier),
            Verdict::Wait(Awaited::EndOfHold(Kind::Pause)) => Err(Until::PauseEnds),
            Verdict::Wait(Awaited::EndOfHold(Kind::NoRoom)) => Err(Until::WritesHaveRoom),
            Verdict::Wait(Awaited::RoomInSnapshot) => Err(Until::SnapshotHasRoom),
            Verdict::Wait(Awaited::EndOfScript) => Err(Until::NextTick),
            Verdict::Wait(Awaited::EarlierRequests) => Err(Until::RequestsHaveRun),
            Verdict::Refused { .. } | Verdict::Queued | Verdict::Dropped => Ok(Way::Connection),
        }
    }

    /// Replies to a request that the gate has refused or queued.
    #[inline(always)]
    fn answer_at_gate(&mut self, caller: &Caller, verdict: Verdict) {
        match verdict {
            Verdict::Refused { error, command } if caller.wants_reply => {
                self.replies().reply_here(caller.client, |core, out| execute::refuse(core, command, &error, out));
            }
            Verdict::Refused { error, command } => {
                execute::refuse(&mut self.core, command, &error, &mut ReplyBuffer::new());
            }
            Verdict::Queued if caller.wants_reply => {
                self.replies().reply_here(caller.client, |_, out| Reply::new(out, RespVersion::V2).simple("QUEUED"));
            }
            Verdict::Queued | Verdict::Dropped | Verdict::Wait(_) | Verdict::Run { .. } => {}
        }
    }

    /// Completes the call of a request that the gate has accepted for `place`, and begins it.
    #[inline(never)]
    fn run_request(&mut self, call: &mut Call<'_>, place: RunsOn, way: Way) {
        let Call { command, caller, args, .. } = call;
        let spec = command.spec();
        let own = &self.core.clients[caller.client.index as usize];
        let has_running = self.connections.at(caller.client.index).pending.has_running();
        // The confirmation of a subscription is a message, not a reply, so CLIENT REPLY does not suppress it.
        caller.wants_reply |= spec.is_subscription();
        // The LSN of a request comes with its reply.
        caller.lsn = if has_running { Lsn::UNKNOWN } else { own.writes.lsn() };
        caller.needs_all_keys = matches!(way, Way::WithLoan(_));
        caller.must_not_wait = caller.origin.is_migration();
        let bound = fieldsets::is_bound(spec).then(|| own.fieldsets.bind(args));
        if place == RunsOn::AllKeys && split::join_of(spec, args).is_none() {
            self.core.stats.requests_for_all_keys += 1;
        }
        if caller.origin.is_migration() && matches!(way, Way::Whole(Runner::Batch(_))) {
            throttle::count_imported(self, args.wire_bytes());
        }
        let bound_call = bound.as_ref().map(|args| Call { args: args.as_args(), ..*call });
        self.begin(bound_call.as_ref().unwrap_or(call), place, way);
    }

    /// Runs a call at once, or sends it on its way. If later requests must not begin yet, the client waits.
    #[inline]
    fn begin(&mut self, call: &Call<'_>, place: RunsOn, way: Way) {
        let client = call.caller.client;
        let order =
            PipelineOrder::of(&self.core, &self.core.clients[client.index as usize], call.command.spec(), &call.args);
        let is_in_series =
            matches!(way, Way::WithLoan(_)) && self.core.view.are_slots_spread() && order != PipelineOrder::Unordered;
        let own = &mut self.core.clients[client.index as usize];
        note_request(own, call, place, way);
        if order != PipelineOrder::Unordered {
            own.was_listening = own.is_listening();
            own.is_in_series = is_in_series;
        }
        let is_at_once = match way {
            Way::Connection => is_complete_at_once(call),
            Way::Whole(Runner::Here) => place != RunsOn::Transaction && replies_at_once(self, call),
            Way::Whole(Runner::Batch(_)) | Way::WithLoan(_) | Way::Shares => false,
            Way::Split(join) => return self.begin_split(call, join, order),
        };
        let may_wait = call.may_wait();
        if is_at_once && !may_wait && !self.may_hold(call) {
            return self.run_in_place(call);
        }
        if may_wait && !self.prepare_blocking(call) {
            return;
        }
        let sequence = self.reserve_reply(&call.caller);
        match (place, way) {
            (RunsOn::Transaction, Way::Whole(runner) | Way::WithLoan(runner)) => {
                self.begin_exec(call, sequence, runner)
            }
            (_, Way::Whole(Runner::Batch(_))) if self.begin_local_query(call, sequence) => {}
            _ => self.send_on(way, call, sequence),
        }
        // A write for this core may wait for a loan, to serve blocked clients.
        let is_fence = order.is_fence() || self.lending.has_work_of(client) && !is_in_series;
        let pending = &self.connections.at(client.index).pending;
        if is_fence && pending.has_running() || may_wait && pending.is_running(sequence) {
            self.waiting().begin(client, Until::RequestsHaveRun);
        } else if may_wait {
            self.core.clients[client.index as usize].wait = WaitState::None;
        }
    }

    /// Lets this core run a query of a search index, if it has a view of that. Returns false if the call must go on its way.
    #[inline]
    fn begin_local_query(&mut self, call: &Call<'_>, sequence: u32) -> bool {
        let target = ReplyTarget { client: call.caller.client, sequence };
        let is_plain = |core: &Core| {
            let own = &core.clients[target.client.index as usize];
            let is_observed = own.is_node() || own.is_listening() || !core.clients.monitors().is_empty();
            !(is_observed || core.running.is_at_barrier() || core.scripting.parked.is_busy())
        };
        let has_begun = call.command.spec().has(Trait::QueriesIndex)
            && is_plain(&self.core)
            && search::begin_local_query(self, call, target);
        if has_begun {
            self.replies().report(target, Progress::Delayed);
        }
        has_begun
    }

    /// Sends the parts of a call to the owners of their keys.
    #[inline(always)]
    fn begin_split(&mut self, call: &Call<'_>, join: Join, order: PipelineOrder) {
        let client = call.caller.client;
        splitting::send_parts(&mut self.core, &mut self.mesh, self.connections.at(client.index), call, join);
        if order.is_fence() {
            self.waiting().begin(client, Until::RequestsHaveRun);
        }
    }

    /// Notes that the reply to a call may come late. Returns false if the client is closed instead.
    #[inline(always)]
    fn prepare_blocking(&mut self, call: &Call<'_>) -> bool {
        let index = call.caller.client.index;
        let spec = call.command.spec();
        if self.connections.at(index).may_have_gone && spec.flags.has(Flags::BLOCKING.and(Flags::WRITE)) {
            // Nobody may get the element that it takes.
            self.departures().close(index, CloseReason::AfterReply);
            return false;
        }
        // As in Redis, a client that waits in SHUTDOWN counts as blocked. MIGRATE and SAVE do not count, because Redis
        // serves no other client meanwhile.
        let own = &mut self.core.clients[index as usize];
        own.has_footprint = true;
        own.wait = match () {
            () if spec.flags.has(Flags::BLOCKING) => WaitState::MayBlock,
            () if spec.has(Trait::EndsNode) => WaitState::Blocked,
            () => WaitState::None,
        };
        true
    }

    /// Reserves the place of a reply in its connection's output, and returns its sequence number.
    #[inline(always)]
    fn reserve_reply(&mut self, caller: &Caller) -> u32 {
        let pending = &mut self.connections.at(caller.client.index).pending;
        let sequence = pending.reserve(caller.wants_reply);
        if self.core.running.is_at_barrier() {
            // All pushes from now on come from this request or from later ones.
            pending.note_effect(pending.len() - 1);
        }
        sequence
    }

    /// Runs a whole command here, or sends it to the cores that run it. Its reply has the place `sequence`.
    #[inline]
    pub(super) fn send_on(&mut self, way: Way, call: &Call<'_>, sequence: u32) {
        match way {
            Way::Shares => self.begin_gather(call, sequence),
            Way::Whole(Runner::Batch(core)) | Way::WithLoan(Runner::Batch(core)) => {
                forward(&mut self.core, &mut self.mesh, core, call, sequence)
            }
            Way::Split(_) => unreachable!("parts reserve their own places"),
            _ if self.may_hold(call) => self.admit(Work::call(call, sequence), false),
            Way::Whole(Runner::Here) | Way::WithLoan(Runner::Here) => self.run_call(call, sequence, None),
            Way::Connection => {
                report_buffers(&mut self.core, &mut self.connections, call);
                self.run_call(call, sequence, None);
            }
        }
    }

    /// Runs a request of a client of this core, and writes its reply straight to the connection.
    #[inline]
    fn run_in_place(&mut self, call: &Call<'_>) {
        report_buffers(&mut self.core, &mut self.connections, call);
        let (client, expected) = (call.caller.client, monitor::Expected::new(&mut self.core, call));
        if call.caller.wants_reply {
            self.replies().reply_here(client, |core, out| execute::run(core, call, out));
        } else {
            let mut scratch = ReplyBuffer::new();
            execute::run(&mut self.core, call, &mut scratch);
            // CLIENT REPLY ON gets a reply although replies were off.
            if self.core.clients[client.index as usize].reply_mode == ReplyMode::On {
                self.replies().reply_here(client, |_, out| out.take_all_of(&mut scratch));
            }
        }
        if let Some(expected) = expected {
            expected.feed(&mut self.core, call, None);
        }
    }

    /// Runs an admitted request whose reply has the place `sequence`. `peer` is the address of its client for monitors,
    /// if that is on another core.
    pub(super) fn run_call(&mut self, call: &Call<'_>, sequence: u32, peer: Option<&Endpoint>) {
        let spec = call.command.spec();
        let target = ReplyTarget { client: call.caller.client, sequence };
        // Without an address, the request began before MONITOR had reached its client's core.
        let expected = monitor::Expected::new(&mut self.core, call)
            .filter(|_| peer.is_some() || target.client.core == self.core.view.id);
        if spec.run.is_for_first_core() {
            self.run_on_first(call, target, None);
        } else {
            let scope = scope_of_call(&self.core, call);
            let mut reply = self.replies().new_reply();
            if expected.is_some() && spec.runs_script() {
                monitor::feed_script(&mut self.core, call, peer);
            }
            match run_handler(&mut self.core, call, sequence, &mut reply) {
                Outcome::Ended => self.replies().finish(scope, target, reply),
                Outcome::Blocked => self.replies().report(target, Progress::Blocked),
                Outcome::Suspended => self.on_script_suspended(target),
                Outcome::Undone => {
                    let call = Box::new(OwnedCall::new(call));
                    return reruns::begin(self, Work::Call { call, sequence, peer: peer.cloned().map(Box::new) });
                }
            }
        }
        if let Some(expected) = expected {
            expected.feed(&mut self.core, call, peer);
        }
    }

    /// The step after every request, on the core that has run it: serves blocked clients, carries out the effects,
    /// such as messages, invalidations and lines for monitors, and advances the clock. If that has filled a queue to
    /// another core, used up what a slow replica or the disk lets this core write, or outrun the search indexes, the
    /// client's next request here waits.
    #[inline]
    pub(super) fn after_request(&mut self, caller: &Caller, may_write: bool) {
        self.carry_out_effects();
        self.core.advance_clock();
        if may_write && self.core.log.journal.feeds_first_core() {
            // The journal goes to core 0 only at the end of the turn.
            self.mesh.count(CoreId::FIRST, 0);
        }
        let for_writers = may_write.then(|| writers::wait_after_write(self, caller)).flatten();
        let full = self.mesh.take_filled().map(Until::QueueHasRoom);
        // A wait for the indexes is the shortest.
        if let Some(until) = for_writers.filter(|until| *until != Until::NextTurn).or(full).or(for_writers)
            && !self.core.running.is_at_barrier()
            // The steps of a migration count on its writes having run. Its source is slowed down instead.
            && (caller.client.core == self.core.view.id || !caller.origin.is_migration())
        {
            self.waiting().begin(caller.client, until);
        }
    }

    /// Like `after_request`, on the client's core. Also ends a run that has made much output.
    pub(super) fn after_own_request(&mut self, run: InputRun, caller: &Caller, may_write: bool) {
        self.after_request(caller, may_write);
        if self.connections.at(run.client.index).unsent_bytes() > run.output_max_bytes {
            self.waiting().begin(run.client, Until::NextTurn);
        }
    }
}

/// Finds the likely key of each request, and loads these keys into the CPU's cache. Does nothing for few requests.
#[inline(always)]
fn parse_keys<'a>(core: &Core, index: u32, ahead: &'a Lookahead, data: &'a [u8], keys: &mut [Option<Key<'a>>]) {
    if keys.len() < PREFETCH_MIN {
        return;
    }
    for (at, key) in keys.iter_mut().enumerate() {
        *key = likely_key(&ahead.request(at, data)).map(Key::new);
    }
    let keys = &keys[..routing::direct_count(core, keys)];
    core.prefetch_keys(core.clients[index as usize].db as usize, keys.iter().filter_map(|key| *key));
}

/// Runs a request of the fast path, or adds it to a batch. Returns whether the step after a request has work to do.
#[inline(always)]
fn run_or_forward(
    core: &mut Core,
    mesh: &mut Mesh<Message>,
    connection: &mut Connection,
    run: InputRun,
    call: &Call<'_>,
    runner: Runner,
    series: Series,
) -> bool {
    match runner {
        Runner::Here => {
            connection.reply(|out| execute::run(core, call, out));
            core.advance_clock();
            core.has_effects() || connection.unsent_bytes() > run.output_max_bytes
        }
        Runner::Batch(owner) => {
            core.stats.requests_forwarded += u64::from(owner != core.view.id);
            mesh.forward(owner, call, connection.pending.reserve(true), Admission::FastPath, series)
        }
    }
}

/// What has become of a call whose handler has returned.
enum Outcome {
    Ended,
    /// It waits, as BLPOP does.
    Blocked,
    /// Its script goes on later.
    Suspended,
    /// Its script has been undone, and must run again with all keys.
    Undone,
}

/// Calls the handler in the way that the command's row asks for.
#[inline(always)]
fn run_handler(core: &mut Core, call: &Call<'_>, sequence: u32, reply: &mut ReplyBuffer) -> Outcome {
    let spec = call.command.spec();
    if spec.runs_script() {
        scripting::run_request(core, call, reply);
        return match () {
            () if core.scripting.attempt.take_undone() => Outcome::Undone,
            () if core.scripting.parked.has_parked_script() => Outcome::Suspended,
            () => Outcome::Ended,
        };
    }
    if matches!(spec.run, RunKind::OnEveryCore) {
        execute::run_alone(core, call, reply);
    } else if !call.may_wait() {
        execute::run_whole_or_part(core, call, reply);
    } else if !blocking::run(core, call, sequence, reply) {
        return Outcome::Blocked;
    }
    Outcome::Ended
}

/// Notes in a client that it has sent this command.
#[inline(always)]
pub(super) fn note_command(client: &mut Client, spec: &'static CommandSpec) {
    client.last_command = Some(spec);
    client.writes.note_command(spec.flags);
}

/// Like [`note_command`], and for what the fast path excludes: ASKING and client-side caching.
#[inline(always)]
fn note_request(client: &mut Client, call: &Call<'_>, place: RunsOn, way: Way) {
    note_command(client, call.command.spec());
    client.asking = false;
    if let (Way::Whole(_), RunsOn::Core(core), Some(_)) = (way, place, call.slot) {
        client.affinity.note(core);
    }
    if client.tracking.is_some() {
        client.note_request(call.command.spec());
    }
}

/// Tells a simulation that the client's next request begins: it has left the gate, and will not come back there.
#[inline(always)]
pub(super) fn note_begun(begun_requests: &mut Option<Vec<u64>>, client: ClientRef) {
    if let Some(begun) = begun_requests {
        std::hint::cold_path();
        begun.push(client.id);
    }
}

/// Adds a request of a client of this core to the batch for the core `to`. A huge one goes alone: that core then checks its
/// room, and can let it wait without another copy.
fn forward(core: &mut Core, mesh: &mut Mesh<Message>, to: CoreId, call: &Call<'_>, sequence: u32) {
    core.stats.requests_forwarded += u64::from(to != core.view.id);
    if core.clients.monitors().is_empty() && mesh.can_forward(to) && !memory_limit::is_huge(&call.args) {
        mesh.forward(to, call, sequence, Admission::Gate, mesh.order.series());
    } else {
        let peer = Some(Box::new(core.clients[call.caller.client.index as usize].peer.clone()));
        mesh.send(to, Message::Work(Work::Call { call: Box::new(OwnedCall::new(call)), sequence, peer }));
    }
}

/// Updates what CLIENT INFO and similar commands show of the client's buffers.
#[inline]
fn report_buffers(core: &mut Core, connections: &mut Connections, call: &Call<'_>) {
    let (spec, index) = (call.command.spec(), call.caller.client.index);
    if spec.group == Group::Connection && !spec.flags.has(Flags::FAST) {
        tick::report(&mut core.clients[index as usize], connections.at(index));
    }
}
