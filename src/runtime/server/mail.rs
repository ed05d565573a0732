//! Opens the envelopes of other cores: replies for this core's clients, requests to run, and all other messages.

use std::ops::Range;

use super::backlog::Pinned;
use super::effects::{log_audit, log_command, log_refusal};
use super::limits::evict_client;
use super::message::Message;
use super::replies::replies_at_once;
use super::work::Work;
use super::writers;
use super::{CoreServer, PREFETCH_MIN, exec, reruns, resting};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::base::timestamp::{PartOf, Timestamp};
use crate::engine::call::Call;
use crate::engine::core::Core;
use crate::engine::core::{Effect, StateUpdate};
use crate::engine::execute;
use crate::engine::gate::late;
use crate::engine::memory_limit;
use crate::engine::scripting::cache;
use crate::engine::spec::Flags;
use crate::engine::tracking;
use crate::engine::{blocking, loans, transactions};
use crate::resp::LOOKAHEAD_MAX;
use crate::runtime::cores::batch::{Admission, ReplyTarget, RequestBatch};
use crate::runtime::cores::mesh::Mesh;
use crate::runtime::cores::mesh::{Due, Envelope, Letter, Mail};
use crate::runtime::cores::order::Ticket;
use crate::runtime::features::{self, bus, replication, snapshots};

/// Replies from this size on count against the output limit of a pinned client at once.
const COUNTED_REPLY_BYTES: usize = 1024;

/// Where the content of an envelope comes from.
#[derive(Clone, Copy)]
struct Source<'a> {
    from: CoreId,
    stamp: u64,
    ticket: &'a Ticket,
    /// The state by which the sender's gate has checked the requests.
    checked_version: u64,
}

/// The large replies that one client has got in a row. A pinned client cannot be slowed down here.
#[derive(Default)]
struct Output {
    client_id: u64,
    bytes: usize,
    is_overrun: bool,
}

impl CoreServer {
    /// Handles what other cores have sent until now, up to the next loan. Returns true if there was anything.
    #[inline]
    pub fn take_messages(&mut self) -> bool {
        self.mesh.has_mail() && self.collect_envelopes(false) | self.open_envelopes(false)
    }

    /// Draws a reading, and collects the envelopes below it. Returns true if there was anything to do before that.
    pub(super) fn collect_envelopes(&mut self, may_lend: bool) -> bool {
        let is_free = !(self.mesh.loans.is_waiting() || self.core.running.is_at_barrier());
        let worked = is_free && replication::stream::apply_if_due(self);
        self.mesh.collect();
        if self.mesh.records.has_published() {
            self.mesh.collect_records(|from, record| self.core.log.journal.ordering.add_record(from, record));
        }
        // The requests may have been sent since this turn began.
        self.core.begin_requests();
        self.mesh.order.follow_clock(&self.core.time.clock);
        if !(may_lend && self.mesh.has_loan()) {
            prefetch_for_small_batches(&self.core, &self.mesh);
        }
        worked
    }

    /// Opens the collected envelopes, and takes the place of the reading. It stops at a loan for which it must wait, and
    /// without `may_lend` before any loan. Returns true if it has opened any.
    pub(super) fn open_envelopes(&mut self, may_lend: bool) -> bool {
        let mut worked = false;
        while (self.mesh.next_loan().is_none() || may_lend && self.step_loan())
            && let Some((stamp, from, mut envelope)) = self.mesh.receive()
        {
            worked = true;
            self.open(from, stamp, &mut envelope);
            self.mesh.recycle(envelope);
        }
        self.merging.confirm_envelopes(&self.core, &mut self.mesh);
        self.enter_place(self.mesh.next_loan().map_or(self.mesh.order.reading(), |(stamp, _)| stamp), false);
        worked
    }

    fn open(&mut self, from: CoreId, stamp: u64, envelope: &mut Envelope<Message>) {
        // The content may come after the sender's cut.
        if envelope.cut.number > self.mesh.cut().number {
            // Core 0 did not know of a half-done script here. The snapshot must have all of it.
            self.complete_script();
            snapshots::begin_cut(self, envelope.cut);
        }
        if envelope.confirms_envelopes() {
            self.tallies[from.index()].clear();
        }
        let Envelope { lsns, replies, requests, messages, checked_version, ticket, .. } = envelope;
        let ticket = ticket.as_deref().expect("an envelope is sent with a ticket");
        let source = Source { from, stamp, ticket, checked_version: *checked_version };
        self.enter_time(stamp, ticket.has_pinned());
        self.backlog.place_ns = stamp;
        lsns.iter().for_each(|lsn| self.core.dependencies().receive(*lsn));
        replies.drain(|heads, buffer| self.replies().on_replies(heads, buffer));
        let mut begin = 0;
        for Letter { requests_before, due, message, .. } in messages.drain(..) {
            self.run_batch(source, requests, std::mem::replace(&mut begin, requests_before)..requests_before);
            match due {
                Due::AtPlace(place) => self.handle_letter(source, Timestamp::at(stamp + u64::from(place)), message),
                Due::InOrder(timestamp) => {
                    self.merging.messages.push(from, timestamp, message.queued_bytes(), message);
                }
            }
        }
        self.run_batch(source, requests, begin..requests.len());
        if self.core.view.active_cores > 1 && !self.core.running.is_at_barrier() {
            // Within the numbers of this batch, so that no client begins or ends its tracking between those of two cores.
            self.send_collected_invalidations();
        }
        if !self.mesh.own_replies.is_empty() {
            let mut replies = std::mem::take(&mut self.mesh.own_replies);
            replies.drain(|heads, buffer| self.replies().on_replies(heads, buffer));
            replies.clear();
            self.mesh.own_replies = replies;
        }
    }

    fn handle_letter(&mut self, source: Source<'_>, timestamp: Timestamp, message: Message) {
        self.enter(timestamp, None);
        match message {
            Message::Work(work) if work.keeps_place() && source.ticket.is_pinned(work.client().id) => {
                self.core.stats.requests_for_others += u64::from(source.from != self.core.view.id);
                self.admit_pinned(Pinned { work, timestamp, part_of: None });
            }
            Message::ToMerge(message) => {
                self.merging.messages.push(source.from, timestamp, message.queued_bytes(), *message)
            }
            Message::CatchUp(client) => self.on_catch_up(client, timestamp.ns),
            // A new subscriber must not get the messages of the requests before it, nor half of those of a script.
            Message::Work(work)
                if (self.backlog.is_stalled() || self.core.scripting.parked.holds_requests())
                    && work.is_subscription() =>
            {
                self.backlog.push(&mut self.core, Pinned { work, timestamp, part_of: None });
            }
            message => self.handle_message(source.from, message),
        }
        self.carry_out_effects();
    }

    pub(super) fn handle_message(&mut self, from: CoreId, message: Message) {
        let here = self.core.view.id;
        match message {
            Message::Work(work) => {
                self.core.stats.requests_for_others += u64::from(work.target().is_some() && from != self.core.view.id);
                self.admit(work, false);
            }
            Message::Rerun(work) => reruns::on_received(self, from, work),
            Message::RerunEnded(client) => reruns::on_ended(self, client),
            Message::ToMerge(_) | Message::CatchUp(_) => unreachable!("these are sent with a place"),
            Message::Listener { client_id, is_listener } => self.listeners.set(client_id, is_listener),
            Message::SubscriptionsPreview(preview) => self.core.clients.subscriptions.expect(preview),
            Message::Subscriptions(offer) => self.offers.receive(&mut self.core.clients.subscriptions, offer),
            Message::Briefing(briefing) => {
                briefing.apply(self);
                self.mesh.drop_from(from, briefing);
            }
            Message::Rest => resting::begin(self),
            Message::Records(records) => records.add_to(&mut self.core),
            Message::Missed(call, clock) => {
                let now = self.core.replace_clock(clock);
                self.run_share(&call.as_call());
                self.core.replace_clock(now);
            }
            Message::CaughtUp(client) => self.on_caught_up(client),
            Message::LogCaughtUp(client) => self.on_log_caught_up(client),
            Message::MergeIsBehind(is_behind) => _ = self.core.stalls.set(Guard::Merge, is_behind),
            Message::Reply { target, reply } => self.replies().answer_at_once(target, reply),
            Message::Progress(target, progress) => self.replies().report(target, progress),
            Message::Share { gather, share } => self.on_share(from, gather, share),
            Message::ClientChanged(copy) => {
                let client = ClientRef { core: self.core.view.id, index: copy.index, id: copy.id };
                self.core.own_client(client).into_iter().zip([*copy]).for_each(|(own, copy)| own.take_over(copy));
            }
            Message::Departure(client, departure) => self.departures().on_departure(client, departure),
            Message::ReceiverQuits(client_id) => self.core.clients.caching.redirects.on_receiver_gone(client_id),
            Message::Abandoned(client) => self.departures().abandon(client),
            Message::Dismiss(client) => self.departures().dismiss(client),
            Message::Overran(client) => self.close_for_output(client),
            Message::Evict(client) => evict_client(self, client),
            Message::Unwatch { client_id } => _ = transactions::end_watches(&mut self.core, here, client_id),
            Message::EndWait { client_id, sequence } => {
                blocking::remove_copy(&mut self.core, here, client_id, sequence)
            }
            Message::Untrack { client, prefixes } => tracking::untrack(&mut self.core, client, &prefixes),
            Message::MonitorLeft(client) => self.core.clients.remove_monitor(client),
            Message::CheckTransaction(check) => {
                if let Some(objection) = transactions::objection(&self.core, &check.0, &check.1) {
                    self.mesh.send(from, Message::Objection(objection));
                }
            }
            Message::Objection(objection) => self.on_objection(objection),
            Message::Push { to, bytes } => self.pushes().push(to, bytes),
            Message::MonitorLine { to, line } => {
                self.pushes().monitor_line_here(to, &line);
                self.mesh.drop_from(from, line);
            }
            Message::Deliver { mut to, delivery } => {
                self.pushes().deliver_late(&mut to, &delivery);
                self.mesh.drop_from(from, (to, delivery));
            }
            Message::InvalidateAll { told } => self.pushes().invalidate_all_here(&told),
            Message::Redirect { client_id, redirect } => {
                self.core.clients.caching.redirects.set(client_id, redirect.as_deref().copied())
            }
            Message::Broadcast { channel, message, is_sharded } => {
                // The bus keeps them until the turn ends, so it gets copies of this core.
                bus::broadcast(self, channel.to_vec().into(), message.to_vec().into(), is_sharded);
                self.mesh.drop_from(from, (channel, message));
            }
            Message::Publish { ticket, update, .. } => {
                let role = self.core.view.replication.role.is_replica();
                let changes_role = matches!(&update, StateUpdate::Replication(view) if view.role.is_replica() != role);
                self.apply_state_update(update);
                let Some(ticket) = ticket else { return };
                match changes_role {
                    // The log has what this core has recorded in its old role then.
                    true => self.send_in_order(from, Message::Published { ticket }),
                    false => self.mesh.send(from, Message::Published { ticket }),
                }
            }
            Message::Published { ticket } => self.published(ticket),
            Message::ScriptUse(used) => cache::record_use(&mut self.core, *used),
            Message::Busy(_) if from == self.core.view.id => self.show_script_begun(),
            Message::Busy(news) => self.on_script_news(from, news),
            Message::BeginUnit => self.begin_unit(self.core.view.id),
            Message::DivideUnit => exec::divide_unit(self),
            Message::UnitPart(bytes) => self.core.log.add_late_part(&bytes),
            Message::EndUnit { target, reply, for_replicas } => {
                self.at_barrier.after_unit.get_or_insert_default().extend(for_replicas);
                self.end_unit(self.core.view.id, target, reply);
            }
            Message::RunDeferred => self.run_deferred(),
            Message::Log { client, entry } => log_command(&mut self.core, &mut self.mesh, client, entry),
            Message::Refused { client, refusal, client_line } => {
                log_refusal(&mut self.core, &mut self.mesh, client, refusal, client_line)
            }
            Message::Audit(entry) => log_audit(&mut self.core, &mut self.mesh, entry),
            Message::FreeMemory => {}
            Message::Feature(message) => features::receive(self, from, *message),
            Message::Connection(accepted) => self.assign(self.core.view.id, *accepted),
            Message::Standby(message) => self.standby.on_message(&mut self.mesh, message),
            Message::Stop => self.stopped = Some(None),
        }
    }

    /// Runs the requests with these indexes, each at its place in the order.
    fn run_batch(&mut self, source: Source<'_>, batch: &RequestBatch, indexes: Range<usize>) {
        if indexes.is_empty() {
            return;
        }
        let Source { from, stamp, checked_version, .. } = source;
        self.core.stats.requests_for_others += if from == self.core.view.id { 0 } else { indexes.len() as u64 };
        self.mesh.take_filled();
        // A request that the gate has found ordinary cannot change this, except by its effects.
        let (mut is_clear, mut output) = (self.is_clear_for_ordinary(checked_version), Output::default());
        let mut reader = batch.reader(indexes.start);
        let mut transaction_begun_ns = None;
        for index in indexes {
            if index % LOOKAHEAD_MAX == 0 && batch.len() - index >= PREFETCH_MIN {
                prefetch_from(&self.core, batch, index);
            }
            let (call, position) = reader.get(index);
            let target = ReplyTarget { client: call.caller.client, sequence: position.sequence };
            let timestamp = Timestamp { ns: stamp + u64::from(position.place), step: position.step };
            let part_of = if let Admission::Split(part_of) = position.admission { Some(part_of) } else { None };
            self.enter(timestamp, part_of);
            if part_of == Some(PartOf::Transaction) {
                transaction_begun_ns.get_or_insert(self.core.stats.last_instant_ns);
            }
            if is_clear
                && (position.admission == Admission::FastPath
                    || part_of.is_some() && !self.listeners.contains(target.client))
            {
                let core = &mut self.core;
                let bytes = self.mesh.reply(from, target, |out| execute::run_whole_or_part(core, call, out));
                if bytes < COUNTED_REPLY_BYTES && !(self.mesh.is_full(from) || core.has_effects()) {
                    core.advance_clock();
                } else {
                    self.after_answer(source, call, bytes, &mut output);
                    is_clear = !output.is_overrun && self.is_clear_for_ordinary(checked_version);
                }
            } else {
                self.run_checked(source, call, position.sequence, (timestamp, part_of), &mut output);
                is_clear = !output.is_overrun && self.is_clear_for_ordinary(checked_version);
            }
            if part_of.is_some() && batch.ends_request(index) {
                if let Some(begun_ns) = transaction_begun_ns.take() {
                    transactions::report_parts(&mut self.core, target.client, begun_ns);
                }
                self.end_parts(timestamp.ns);
            }
        }
    }

    /// Runs a request of a batch that may have to be checked again, or to wait.
    #[inline(never)]
    fn run_checked(
        &mut self,
        source: Source<'_>,
        call: &Call<'_>,
        sequence: u32,
        (timestamp, part_of): (Timestamp, Option<PartOf>),
        output: &mut Output,
    ) {
        let (spec, target) = (call.command.spec(), ReplyTarget { client: call.caller.client, sequence });
        // Nothing of its connection follows a command that may wait.
        let is_pinned = source.ticket.is_pinned(target.client.id) && !call.may_wait();
        if output.is_overrun && output.client_id == target.client.id && !spec.may_write() {
            self.replies().answer(target, Box::default());
        } else if self.needs_second_check(call, source.checked_version) {
            match Work::call(call, sequence) {
                work if is_pinned => self.admit_pinned(Pinned { work, timestamp, part_of }),
                work => self.admit(work, false),
            }
        } else if !call.may_wait() && replies_at_once(self, call) {
            let bytes =
                self.mesh.reply(source.from, target, |out| execute::run_whole_or_part(&mut self.core, call, out));
            self.after_answer(source, call, bytes, output);
        } else {
            self.run_call(call, sequence, None);
            if is_pinned {
                self.backlog.note_pinned_script(&self.core, timestamp.ns);
            }
            self.after_request(&call.caller, spec.flags.has_any(Flags::REPLICATES));
        }
    }

    /// The step after a request of a batch whose reply has so many bytes.
    fn after_answer(&mut self, source: Source<'_>, call: &Call<'_>, bytes: usize, output: &mut Output) {
        let client = call.caller.client;
        if bytes >= COUNTED_REPLY_BYTES
            && let Some(max_bytes) = memory_limit::reply_bytes_max(&self.core, &call.caller)
            && call.caller.wants_reply
            && source.ticket.is_pinned(client.id)
        {
            if output.client_id != client.id {
                *output = Output { client_id: client.id, ..Output::default() };
            }
            output.bytes += bytes;
            if output.bytes > max_bytes && !std::mem::replace(&mut output.is_overrun, true) {
                self.core.effects.push(Effect::Overran(client));
            }
        }
        self.after_request(&call.caller, call.command.spec().flags.has_any(Flags::REPLICATES));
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
        let may_wait = core.key_users.key_moves.is_active()
            || core.keyspace.is_in_snapshot()
            || core.memory.work.screens_requests()
            || self.waits.has_any_foreign()
            || self.lending.has_work()
            || self.lending.reruns.is_any_awaited()
            || loans::has_ties(core)
            || writers::may_be_slowed(self);
        checked_version == self.mesh.state_version() && !(late::has_own_objections(core) || may_wait)
    }
}

/// Loads the keys of the next requests of a batch into the CPU's cache.
#[inline(never)]
fn prefetch_from(core: &Core, batch: &RequestBatch, first: usize) {
    core.prefetch_keys(batch.db(first), batch.keys(first..batch.len().min(first + LOOKAHEAD_MAX)));
}

/// Loads the keys of the collected batches into the CPU's cache that have too few requests to do that themselves.
fn prefetch_for_small_batches(core: &Core, mesh: &Mesh<Message>) {
    let small = mesh.collected_requests().filter(|batch| batch.len() < PREFETCH_MIN);
    let mut keys = small.flat_map(|batch| batch.keys(0..batch.len()).map(move |key| (batch, key))).peekable();
    while let Some((first, _)) = keys.peek() {
        core.prefetch_keys(first.db(0), keys.by_ref().take(LOOKAHEAD_MAX).map(|(_, key)| key));
    }
}
