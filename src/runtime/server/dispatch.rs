//! Passes requests through the gate and to the cores that run them, and does the step that follows every request.

use super::connections::Connections;
use super::input::InputRun;
use super::message::{Message, Progress};
use super::replies::{is_complete_at_once, replies_at_once, scope_of_call};
use super::routing::{self, Request, enter_lane};
use super::waits::Until;
use super::way::{Runner, Way};
use super::work::Work;
use super::{CoreServer, PREFETCH_MIN, listeners, reruns, splitting, tick, writers};
use crate::base::assertions::test_assert;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::stamp::Stamp;
use crate::engine::blocking;
use crate::engine::client::{Caller, CloseReason, Endpoint, ReplyMode, WaitState};
use crate::engine::core::Core;
use crate::engine::execute::{self, Call, OwnedCall};
use crate::engine::gate::fast_path::{self, FastPath};
use crate::engine::gate::order::Order;
use crate::engine::gate::{self, Awaited, Place, Verdict, span};
use crate::engine::keys::likely_key;
use crate::engine::origin::Origin;
use crate::engine::spec::Run;
use crate::engine::spec::{Flags, Group, Trait};
use crate::engine::{fieldsets, monitor, split, time};
use crate::keyspace::Key;
use crate::resp::{Args, ArgsBuf, LOOKAHEAD_MAX, Lookahead, Reply, ReplyBuffer, RespVersion};
use crate::runtime::cores::batch::{Admission, ReplyTarget};
use crate::runtime::cores::mesh::Mesh;
use crate::runtime::features::migration;
use crate::runtime::features::replication::throttle;

impl CoreServer {
    /// Begins the requests that were read ahead, until the client must wait or is closed. Returns how many have begun.
    #[inline(never)]
    pub(super) fn run_ahead(&mut self, run: InputRun, ahead: &Lookahead, data: &[u8]) -> usize {
        let index = run.client.index;
        let mut keys = [None; LOOKAHEAD_MAX];
        let keys = &mut keys[..ahead.len()];
        if keys.len() >= PREFETCH_MIN {
            for (place, key) in keys.iter_mut().enumerate() {
                *key = likely_key(&ahead.request(place, data)).map(Key::new);
            }
            self.core.prefetch_keys(self.core.clients[index as usize].db as usize, keys.iter().flatten().copied());
        }
        let mut place = 0;
        while place < keys.len() && (place == 0 || self.connections.may_run(&self.core, index)) {
            let first = place;
            let is_spread = self.core.are_slots_spread();
            // The fast path cannot make a writer wait.
            if let Some(fast) = &mut FastPath::of(&self.core, index, !writers::may_be_slowed(self)) {
                let is_throttled = throttle::is_on(self);
                let (core, mesh, connection) = (&mut self.core, &mut self.mesh, self.connections.at(index));
                let has_ties = is_spread && !mesh.tied_slots.is_empty();
                while let Some(key) = keys.get(place)
                    && let Some((call, owner)) = fast.admit(core, ahead.request(place, data), *key, |slot| {
                        mesh.order.linked_slots().stays_unlinked(slot)
                    })
                {
                    let (is_here, may_go) = if is_spread {
                        let is_here = owner == core.id && !connection.pending.has_running();
                        let is_tied = has_ties && call.slot.is_some_and(|slot| mesh.tied_slots.contains(slot));
                        let may_go = !is_tied
                            && (is_here
                                || mesh.can_forward(owner)
                                    && !time::takes_brief_lock(call.command.spec(), &call.args)
                                    && enter_lane(
                                        core,
                                        &mut mesh.order,
                                        (run.client, connection),
                                        Some(owner),
                                        is_throttled,
                                    ));
                        (is_here, may_go)
                    } else {
                        (owner == core.id, owner == core.id || mesh.can_forward(owner))
                    };
                    if !may_go {
                        break;
                    }
                    test_assert!(fast_path::gate_agrees(core, call, owner), "the fast path took {:?}", call.command);
                    test_assert!(!call.may_wait());
                    note_begun(&mut self.begun_requests, run.client);
                    let (client, spec) = (&mut core.clients[index as usize], call.command.spec());
                    client.last_command = Some(spec);
                    client.writes.note_command(spec.flags);
                    if place == first {
                        client.affinity.note(owner);
                    }
                    place += 1;
                    let has_more_to_do = if is_here {
                        connection.reply(|out| execute::run(core, call, out));
                        core.advance_clock();
                        core.has_effects() || connection.unsent_bytes() > run.output_max_bytes
                    } else {
                        core.stats.requests_forwarded += u64::from(owner != core.id);
                        mesh.forward(owner, call, connection.pending.reserve(true), Admission::FastPath)
                    };
                    if has_more_to_do {
                        self.after_own_request(run, &call.caller, false);
                        break;
                    }
                }
            }
            if place > first {
                self.core.clients[index as usize].traffic.requests_count += (place - first) as u64;
            } else if self.request(run, &ahead.request(place, data)) {
                place += 1;
            } else {
                break;
            }
        }
        place
    }

    /// The step after every request, on the core that has run it: serves blocked clients, carries out the effects,
    /// such as messages, invalidations and lines for monitors, and advances the clock. If that has filled a queue to
    /// another core, used up what a slow replica or the disk lets this core write, or outrun the search indexes, the
    /// client's next request here waits.
    #[inline]
    pub(super) fn after_request(&mut self, caller: &Caller, may_write: bool) {
        self.carry_out_effects();
        self.core.advance_clock();
        if may_write && self.core.journal.feeds_first_core() {
            // The journal goes to core 0 only at the end of the turn.
            self.mesh.count(CoreId::FIRST, 0);
        }
        let for_writers = may_write.then(|| writers::wait_after_write(self, caller)).flatten();
        let full = self.mesh.take_filled().map(Until::QueueHasRoom);
        // A wait for the indexes is the shortest.
        if let Some(until) = for_writers.filter(|until| *until != Until::NextTurn).or(full).or(for_writers)
            && !self.core.is_at_barrier
            // The steps of a migration count on its writes having run. Its source is slowed down instead.
            && (caller.client.core == self.core.id || !caller.origin.is_migration())
        {
            self.waiting().begin(caller.client, until);
        }
    }

    /// Like `after_request`, on the client's core. Also ends a run that has made much output.
    fn after_own_request(&mut self, run: InputRun, caller: &Caller, may_write: bool) {
        self.after_request(caller, may_write);
        if self.connections.at(run.client.index).unsent_bytes() > run.output_max_bytes {
            self.waiting().begin(run.client, Until::NextTurn);
        }
    }

    /// Passes a request through the whole gate, and does what that says. Returns false if the request has not begun
    /// and the client waits. It must be passed again then.
    #[inline(never)]
    pub(super) fn request(&mut self, run: InputRun, args: &Args<'_>) -> bool {
        let (client, index) = (run.client, run.client.index);
        let earlier = routing::earlier_requests(&mut self.core, self.connections.at(index), index, args);
        let earlier = earlier.or_else(|| listeners::wait_for_script(&self.core, &mut self.connections, index, args));
        if let Some(until) = earlier.or_else(|| self.prepare_listener(client, args)) {
            self.waiting().begin(client, until);
            return false;
        }
        let is_import = self.core.clients[index as usize].migration.is_some();
        let mut verdict = match is_import {
            false => gate::check(&mut self.core, index, args),
            true => {
                let has_running = self.connections.at(index).pending.has_running();
                migration::judge(self, index, args, has_running)
            }
        };
        if let Verdict::Run { command, place: place @ Place::AllKeys, slot, .. } = &mut verdict
            && !self.core.clients[index as usize].is_node()
            && let Some(own) = span::slot_of_series(&self.core, command.spec(), args)
            && self.mesh.order.linked_slots().stays_unlinked(own)
        {
            (*place, *slot) = (Place::Core(self.core.owners.owner(own)), Some(own));
        }
        let way = match verdict {
            Verdict::Run { command, place, is_slot_open, .. } => {
                let (spec, is_throttled) = (command.spec(), throttle::is_on(self));
                let request = Request { client, spec, args, place, is_slot_open, is_throttled };
                match self.precaution(client, spec, args, place) {
                    Some(until) => Err(until),
                    None => routing::route(&mut self.core, &mut self.mesh, self.connections.at(index), request)
                        .ok_or(Until::RequestsHaveRun),
                }
            }
            Verdict::Wait(Awaited::Barrier) => Err(Until::Barrier),
            Verdict::Wait(Awaited::EndOfPause) => Err(Until::PauseEnds),
            Verdict::Wait(Awaited::RoomForWrites) => Err(Until::WritesHaveRoom),
            Verdict::Wait(Awaited::EarlierRequests) => Err(Until::RequestsHaveRun),
            Verdict::Refused { .. } | Verdict::Queued | Verdict::Dropped => Ok(Way::Connection),
        };
        let Ok(way) = way.inspect_err(|until| self.waiting().begin(client, *until)) else { return false };
        note_begun(&mut self.begun_requests, client);
        let may_write =
            matches!(verdict, Verdict::Run { command, .. } if command.spec().flags.has_any(Flags::REPLICATES));
        let own = &mut self.core.clients[index as usize];
        let (is_wanted, caller) = (own.reply_mode.advance(), own.caller(self.core.id));
        match verdict {
            Verdict::Run { command, place, slot, is_slot_open } => {
                // The confirmation of a subscription is a message, not a reply, so CLIENT REPLY does not suppress it.
                let wants_reply = is_wanted || command.spec().is_subscription();
                let has_running = self.connections.at(index).pending.has_running();
                // The stamp of a request comes with its reply.
                let stamp = if has_running { Stamp::UNKNOWN } else { own.writes.stamp() };
                if place == Place::AllKeys && split::join_of(command.spec(), args).is_none() {
                    self.core.stats.requests_for_all_keys += 1;
                }
                let needs_all_keys = matches!(way, Way::WithLoan(_));
                let caller = Caller {
                    wants_reply,
                    is_slot_open,
                    needs_all_keys,
                    origin: if is_import { Origin::Migration } else { Origin::Client },
                    must_not_wait: is_import,
                    stamp,
                    ..caller
                };
                let bound = fieldsets::is_bound(command.spec()).then(|| own.fieldsets.bind(args));
                if is_import && matches!(way, Way::Whole(Runner::Batch(_))) {
                    throttle::count_imported(self, args.wire_bytes());
                }
                let args = bound.as_ref().map_or(*args, ArgsBuf::as_args);
                self.begin(&Call { command, caller, slot, args }, place, way);
            }
            Verdict::Refused { error, command } if is_wanted => {
                self.replies().reply_here(client, |core, out| execute::refuse(core, command, &error, out));
            }
            Verdict::Refused { error, command } => {
                execute::refuse(&mut self.core, command, &error, &mut ReplyBuffer::new());
            }
            Verdict::Queued if is_wanted => {
                self.replies().reply_here(client, |_, out| Reply::new(out, RespVersion::V2).simple("QUEUED"));
            }
            Verdict::Queued | Verdict::Dropped | Verdict::Wait(_) => {}
        }
        self.connections.at(index).has_caught_up = false;
        self.core.clients[index as usize].traffic.requests_count += 1;
        self.after_own_request(run, &caller, may_write);
        true
    }

    /// Begins a request that the gate has accepted for `place`. If later ones must not begin yet, the client waits.
    #[inline]
    fn begin(&mut self, call: &Call<'_>, place: Place, way: Way) {
        let (client, spec) = (call.caller.client, call.command.spec());
        let order = Order::of(&self.core, &self.core.clients[client.index as usize], spec, &call.args);
        let is_in_series = matches!(way, Way::WithLoan(_)) && self.core.are_slots_spread() && order != Order::Unordered;
        let own = &mut self.core.clients[client.index as usize];
        (own.last_command, own.asking) = (Some(spec), false);
        own.writes.note_command(spec.flags);
        if order != Order::Unordered {
            own.was_listening = own.is_listening();
            own.is_in_series = is_in_series;
        }
        if let (Way::Whole(_), Place::Core(core), Some(_)) = (way, place, call.slot) {
            own.affinity.note(core);
        }
        if own.tracking.is_some() {
            own.note_request(spec);
        }
        let is_at_once = match way {
            Way::Connection => is_complete_at_once(call),
            Way::Whole(Runner::Here) => place != Place::Transaction && replies_at_once(self, call),
            Way::Whole(Runner::Batch(_)) | Way::WithLoan(_) | Way::Shares => false,
            Way::Split(join) => {
                splitting::send_parts(&mut self.core, &mut self.mesh, self.connections.at(client.index), call, join);
                if order.is_fence() {
                    self.waiting().begin(client, Until::RequestsHaveRun);
                }
                return;
            }
        };
        let may_wait = call.may_wait();
        if is_at_once && !may_wait && !self.may_hold(call) {
            return self.run_in_place(call);
        }
        let connection = self.connections.at(client.index);
        if may_wait {
            if connection.may_have_gone && spec.flags.has(Flags::BLOCKING.and(Flags::WRITE)) {
                // Nobody may get the element that it takes.
                return self.departures().close(client.index, CloseReason::AfterReply);
            }
            // As in Redis, a client that waits in SHUTDOWN counts as blocked. MIGRATE and SAVE do not count, because
            // Redis serves no other client meanwhile.
            let own = &mut self.core.clients[client.index as usize];
            own.has_footprint = true;
            own.wait = match () {
                () if spec.flags.has(Flags::BLOCKING) => WaitState::MayBlock,
                () if spec.has(Trait::EndsNode) => WaitState::Blocked,
                () => WaitState::None,
            };
        }
        let sequence = connection.pending.reserve(call.caller.wants_reply);
        if self.core.is_at_barrier {
            // All pushes from now on come from this request or from later ones.
            connection.pending.note_effect(connection.pending.len() - 1);
        }
        match (place, way) {
            (Place::Transaction, Way::Whole(runner) | Way::WithLoan(runner)) => self.begin_exec(call, sequence, runner),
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
        let client = call.caller.client;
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
        if !self.core.monitors.is_empty() {
            monitor::feed(&mut self.core, call, None);
        }
    }

    /// Runs an admitted request whose reply has the place `sequence`. `peer` is the address of its client for monitors,
    /// if that is on another core.
    pub(super) fn run_call(&mut self, call: &Call<'_>, sequence: u32, peer: Option<&Endpoint>) {
        let (spec, target) = (call.command.spec(), ReplyTarget { client: call.caller.client, sequence });
        // Without an address, the request began before MONITOR had reached its client's core.
        let is_monitored = !self.core.monitors.is_empty() && (peer.is_some() || target.client.core == self.core.id);
        if spec.run.is_for_first_core() {
            self.run_on_first(call, target, None);
        } else {
            let (scope, mut reply) = (scope_of_call(&self.core, call), self.replies().new_reply());
            let has_ended = if spec.runs_script() {
                is_monitored.then(|| monitor::feed_script(&mut self.core, call, peer));
                // Only a piece of a transaction finds a unit open.
                let follows_writes = self.core.journal.has_open_unit();
                (self.core.scripting.may_park, self.core.scripting.follows_writes) =
                    (!call.caller.origin.is_migration(), follows_writes);
                execute::run(&mut self.core, call, &mut reply);
                (self.core.scripting.may_park, self.core.scripting.follows_writes) = (false, false);
                if self.core.scripting.attempt.take_undone() {
                    let (call, peer) = (Box::new(OwnedCall::new(call)), peer.cloned().map(Box::new));
                    return reruns::begin(self, Work::Call { call, sequence, peer });
                }
                !self.core.has_parked_script()
            } else if matches!(spec.run, Run::OnEveryCore { .. }) {
                execute::run_alone(&mut self.core, call, &mut reply);
                true
            } else if call.may_wait() {
                blocking::run(&mut self.core, call, sequence, &mut reply)
            } else {
                execute::run_whole_or_part(&mut self.core, call, &mut reply);
                true
            };
            match has_ended {
                true => self.replies().finish(scope, target, reply),
                false if spec.runs_script() => self.on_script_suspended(target),
                false => self.replies().report(target, Progress::Blocked),
            }
        }
        if is_monitored {
            monitor::feed(&mut self.core, call, peer);
        }
    }
}

/// Tells a simulation that the client's next request begins: it has left the gate, and will not come back there.
#[inline(always)]
fn note_begun(begun_requests: &mut Option<Vec<u64>>, client: ClientRef) {
    if let Some(begun) = begun_requests {
        std::hint::cold_path();
        begun.push(client.id);
    }
}

/// Adds a request of a client of this core to the batch for the core `to`.
fn forward(core: &mut Core, mesh: &mut Mesh<Message>, to: CoreId, call: &Call<'_>, sequence: u32) {
    core.stats.requests_forwarded += u64::from(to != core.id);
    if core.monitors.is_empty() && mesh.can_forward(to) {
        mesh.forward(to, call, sequence, Admission::Gate);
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
