//! Opens the envelopes of other cores: replies for this core's clients, requests to run, and all other messages.

use std::ops::Range;

use super::message::Message;
use super::replies::replies_at_once;
use super::work::Work;
use super::{CoreServer, PREFETCH_MIN};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::execute::{self, Call};
use crate::engine::gate::late;
use crate::engine::scripting::cache;
use crate::engine::spec::Flags;
use crate::engine::{tracking, transactions};
use crate::resp::LOOKAHEAD_MAX;
use crate::runtime::cores::batch::{ReplyTarget, RequestBatch};
use crate::runtime::cores::mesh::Envelope;
use crate::runtime::features::aof::writer;
use crate::runtime::features::{self, bus, replication, snapshots};

impl CoreServer {
    /// Handles what other cores have sent until now. Returns true if there was anything.
    #[inline]
    pub fn take_messages(&mut self) -> bool {
        self.mesh.has_envelopes() && self.open_envelopes()
    }

    /// Sends the collected envelopes. The stamps of writes go with them, so that no reply arrives before its stamp.
    #[inline]
    pub(super) fn send_envelopes(&mut self) {
        if !self.core.stamps.unsent.is_empty() {
            self.core.stamps.unsent.drain(..).for_each(|(client, stamp)| self.mesh.send_stamp(client, stamp));
        }
        self.mesh.flush();
    }

    fn open_envelopes(&mut self) -> bool {
        let mut worked = replication::stream::apply_if_due(self);
        self.mesh.collect();
        // The requests may have been sent since this turn began.
        self.core.begin_requests();
        self.prefetch_for_small_batches();
        while let Some((from, mut envelope)) = self.mesh.receive() {
            worked = true;
            self.open(from, &mut envelope);
            self.mesh.give_back(from, envelope);
        }
        worked
    }

    fn open(&mut self, from: CoreId, envelope: &mut Envelope<Message>) {
        // The content may come after the sender's cut.
        if envelope.cut.number > self.mesh.cut().number {
            // Core 0 did not know of a half-done script here. The snapshot must have all of it.
            self.complete_script();
            snapshots::begin_cut(self, envelope.cut);
        }
        if envelope.confirms_envelopes() {
            self.tallies[from.index()].clear();
        }
        let Envelope { stamps, replies, requests, messages, checked_version, .. } = envelope;
        stamps.iter().for_each(|(client, stamp)| self.core.add_stamp(*client, *stamp));
        replies.drain(|heads, buffer| self.on_replies(heads, buffer));
        let mut begin = 0;
        for (end, message) in messages.drain(..) {
            self.run_batch(from, requests, std::mem::replace(&mut begin, end)..end, *checked_version);
            self.handle_message(from, message);
            self.carry_out_effects();
        }
        self.run_batch(from, requests, begin..requests.len(), *checked_version);
    }

    fn handle_message(&mut self, from: CoreId, message: Message) {
        match message {
            Message::Work(work) => {
                self.core.stats.requests_for_others += u64::from(work.target().is_some());
                self.take_work(work);
            }
            Message::Reply { target, reply } => self.answer(target, reply),
            Message::Progress(target, progress) => self.report(target, progress),
            Message::Share { gather, share } => self.on_share(from, gather, share),
            Message::ClientChanged(copy) => {
                let client = ClientRef { core: self.core.id, index: copy.index, id: copy.id };
                self.core.own_client(client).into_iter().zip([*copy]).for_each(|(own, copy)| own.take_over(copy));
            }
            Message::Departure(client, departure) => self.on_departure(client, departure),
            Message::Abandoned(client) => self.abandon(client),
            Message::Dismiss(client) => self.dismiss(client),
            Message::Overran(client) => self.close_for_output(client),
            Message::Unwatch { client_id } => _ = transactions::end_watches(&mut self.core, client_id),
            Message::Untrack { client, prefixes } => self.core.untrack(client, &prefixes),
            Message::MonitorLeft(client) => self.core.monitors.retain(|monitor| *monitor != client),
            Message::CheckTransaction(check) => {
                if let Some(objection) = transactions::objection(&self.core, &check.0, &check.1) {
                    self.mesh.send(from, Message::Objection(objection));
                }
            }
            Message::Objection(objection) => self.on_objection(objection),
            Message::Push { to, bytes } => self.pushes().push(to, bytes),
            Message::MonitorLine { to, line } => {
                self.pushes().monitor_line(to, line.clone());
                self.mesh.drop_from(from, line);
            }
            Message::Deliver { mut to, delivery } => {
                self.pushes().deliver_late(&mut to, &delivery);
                self.mesh.drop_from(from, (to, delivery));
            }
            Message::InvalidateAll { told } => tracking::invalidate_all_here(&mut self.core, &told),
            Message::Redirect { client_id, redirect } => {
                self.core.redirects.set(client_id, redirect.as_deref().copied())
            }
            Message::Broadcast { channel, message, is_sharded } => {
                // The bus keeps them until the turn ends, so it gets copies of this core.
                bus::broadcast(self, channel.to_vec().into(), message.to_vec().into(), is_sharded);
                self.mesh.drop_from(from, (channel, message));
            }
            Message::Publish { ticket, update, .. } => {
                self.apply_state_update(update);
                self.mesh.send(from, Message::Published { ticket });
            }
            Message::Published { ticket } => self.published(ticket),
            Message::ScriptUse(used) => cache::record_use(&mut self.core, *used),
            Message::Busy(busy) => self.core.note_busy(from, busy),
            Message::ScriptReach(seen) => _ = self.core.scripting.note_reach(&seen.0, seen.1),
            Message::BeginUnit => self.begin_unit(self.core.id),
            Message::EndUnit { target, reply, for_replicas } => {
                self.at_barrier.after_unit.get_or_insert_default().extend(for_replicas);
                self.end_unit(self.core.id, target, reply);
            }
            Message::RunDeferred => self.run_deferred(),
            Message::Log { client, entry } => self.log_command(client, entry),
            Message::Refused { client, refusal, client_line } => self.log_refusal(client, refusal, client_line),
            Message::FreeMemory => {}
            Message::Feature(message) => features::receive(self, from, *message),
            Message::Connection(accepted) => self.assign(self.core.id, *accepted),
            Message::Standby(message) => self.on_standby_message(message),
            Message::Stop => self.stopped = Some(None),
        }
    }

    /// Loads the keys of the collected batches into the CPU's cache that have too few requests to do that themselves.
    fn prefetch_for_small_batches(&self) {
        let small = self.mesh.collected_requests().filter(|batch| batch.len() < PREFETCH_MIN);
        let mut requests = small.flat_map(|batch| (0..batch.len()).map(move |place| (batch, place))).peekable();
        while let Some((first, _)) = requests.peek() {
            let db = first.db(0);
            let group = requests.by_ref().take(LOOKAHEAD_MAX);
            self.core.prefetch_keys(db, group.filter_map(|(batch, place)| batch.key(place)));
        }
    }

    /// Runs these requests of the clients of another core. Its gate has checked them by the state `checked_version`.
    fn run_batch(&mut self, from: CoreId, batch: &RequestBatch, places: Range<usize>, checked_version: u64) {
        self.core.stats.requests_for_others += places.len() as u64;
        self.mesh.take_filled();
        // A request of the fast path cannot change this, except by its effects.
        let mut is_clear = false;
        for place in places {
            if place % LOOKAHEAD_MAX == 0 && batch.len() - place >= PREFETCH_MIN {
                let group = place..batch.len().min(place + LOOKAHEAD_MAX);
                self.core.prefetch_keys(batch.db(place), group.filter_map(|place| batch.key(place)));
            }
            let (call, sequence, is_ordinary) = batch.get(place);
            let target = ReplyTarget { client: call.caller.client, sequence };
            if is_clear && is_ordinary {
                let core = &mut self.core;
                if !(self.mesh.reply(from, target, |out| execute::run(core, &call, out)) || core.has_effects()) {
                    core.advance_clock();
                    continue;
                }
            } else if self.needs_second_check(&call, checked_version) {
                self.admit(Work::call(&call, sequence), false);
                is_clear = false;
                continue;
            } else if !call.may_wait() && replies_at_once(self, &call) {
                self.mesh.reply(from, target, |out| execute::run(&mut self.core, &call, out));
            } else {
                self.run_call(&call, sequence, None);
            }
            self.after_request(&call.caller, call.command.spec().flags.has_any(Flags::REPLICATES));
            is_clear = self.is_clear_for_ordinary(checked_version);
        }
    }

    /// The gate's verdict holds if the node's state has not changed since, and nothing here is in the way.
    #[inline]
    fn needs_second_check(&self, call: &Call<'_>, checked_version: u64) -> bool {
        checked_version != self.mesh.state_version()
            || late::has_own_objections(&self.core)
            || self.may_hold(call)
            || self.waits.has_foreign(call.caller.client.id)
    }

    /// Whether any request of the fast path can run and be answered at once.
    #[inline]
    fn is_clear_for_ordinary(&self, checked_version: u64) -> bool {
        let core = &self.core;
        let may_wait = core.key_moves.is_active() || core.keyspace.is_in_snapshot() || self.waits.has_any_foreign();
        let may_be_held = writer::holds_replies(self) || self.may_slow_writers();
        checked_version == self.mesh.state_version() && !(late::has_own_objections(core) || may_wait || may_be_held)
    }
}
