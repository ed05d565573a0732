//! Requests and replies that cross between cores: batches, commands of every core, and all other messages.

use super::door::{WatchingExec, Work};
use super::message::Message;
use super::{CoreServer, Gather, PREFETCH_MIN};
use crate::base::core_id::CoreId;
use crate::commands::{self, debug};
use crate::engine::blocking;
use crate::engine::core::Effect;
use crate::engine::execute::{self, Call, Share};
use crate::engine::keys::likely_key;
use crate::engine::routing;
use crate::engine::spec::{Flags, Group};
use crate::keyspace::Key;
use crate::persistence::aof::recorder::KeyScope;
use crate::resp::{LOOKAHEAD_MAX, ReplyBuffer};
use crate::runtime::cores::batch::{OwnedCall, ReplyTarget, RequestBatch};
use crate::runtime::cores::mesh::Envelope;
use crate::runtime::features::aof::recording;
use crate::runtime::features::replies::ReplyScope;
use crate::runtime::features::{self, bus, loading, relocation, replication, snapshots};
use crate::runtime::net::connection::Connection;
use crate::runtime::process::allocator;

impl CoreServer {
    pub fn gather(&mut self, connection: &mut Connection, call: &Call<'_>, wanted: bool) {
        if call.command.spec().name == "debug" && debug::loads_again(&call.args) {
            let is_reload = |effect: &Effect| matches!(effect, Effect::Reload(_));
            if let Some((client, Effect::Reload(order))) = self.run_for_effect(connection, call, wanted, is_reload) {
                loading::request_reload(self, client, order);
            }
            return;
        }
        if call.command.spec().name == "debug" && debug::relocates(&call.args) {
            let is_order = |effect: &Effect| matches!(effect, Effect::Relocate { .. });
            if let Some((client, Effect::Relocate { slots, to })) =
                self.run_for_effect(connection, call, wanted, is_order)
            {
                relocation::request(self, slots, to, client);
            }
            return;
        }
        let scope = self.scope_of_call(call);
        let own = self.run_part(call);
        let target = ReplyTarget { client: call.caller.client, sequence: connection.await_reply(wanted) };
        if call.is_for_own_core() || self.mesh.others().next().is_none() {
            let mut reply = Box::new(ReplyBuffer::new());
            execute::merge(&mut self.core, call, vec![own], &mut reply);
            return self.finish(scope, target, reply, Some(connection));
        }
        let spec = call.command.spec();
        // The pieces of a transaction wait for each other anyway.
        match spec.flags.has(Flags::COMPLETES_FIRST) && !call.caller.must_not_wait {
            false => {}
            true if spec.is_subscription() => connection.begin_unsubscribing(target.sequence),
            true => connection.hold_until(target.sequence),
        }
        self.gather_shares(call, target, own, scope);
    }

    /// Runs a command of all cores on this one alone. If it leaves the effect that `is_meant`, returns that and where the
    /// reply must go; the client's later requests wait until then. Otherwise it has been answered.
    pub fn run_for_effect(
        &mut self,
        connection: &mut Connection,
        call: &Call<'_>,
        wanted: bool,
        is_meant: fn(&Effect) -> bool,
    ) -> Option<(ReplyTarget, Effect)> {
        let (sequence, mut reply) = (connection.await_reply(wanted), ReplyBuffer::new());
        let shares = vec![self.run_part(call)];
        execute::merge(&mut self.core, call, shares, &mut reply);
        let Some(at) = self.core.effects.iter().position(is_meant) else {
            connection.arrived(sequence, reply.len_bytes(), &mut reply);
            return None;
        };
        connection.hold_until(sequence);
        let client = &mut self.core.clients[call.caller.client.index as usize];
        (client.blocked, client.has_footprint) = (true, true);
        Some((ReplyTarget { client: call.caller.client, sequence }, self.core.effects.remove(at)))
    }

    /// Asks the other cores for their shares. `scope` was taken before this core did its own.
    pub fn gather_shares(&mut self, call: &Call<'_>, target: ReplyTarget, own: Share, scope: ReplyScope) {
        let others: Vec<CoreId> = self.mesh.others().collect();
        let shares: Vec<Option<Share>> = (0..=others.len()).map(|_| None).collect();
        let (owned, missing) = (Box::new(OwnedCall::new(call)), shares.len());
        let gather = self.gathers.insert(Gather { call: owned.clone(), target, shares, missing }) as u32;
        self.finish_share(scope, self.core.id, gather, call.command, own);
        for core in others {
            self.mesh.send(core, Message::Part { gather, call: owned.clone() });
        }
    }

    /// This core's share. What CLIENT LIST and INFO show of the runtime is brought up to date first.
    pub fn run_part(&mut self, call: &Call<'_>) -> Share {
        self.core.gained_bytes = self.mesh.gained_bytes();
        if commands::shows_client_buffers(call.command.spec(), &call.args) {
            for (index, client) in &mut self.core.clients {
                if let Some(Some(connection)) = self.connections.get(index) {
                    crate::runtime::server::tick::report(client, connection);
                }
            }
        }
        recording::begin_share(self);
        let (mut share, grown_bytes) = allocator::measure(|| execute::run_part(&mut self.core, call));
        // Other commands also allocate and free what stays on this core.
        let spec = call.command.spec();
        if !spec.may_write() && !matches!(spec.group, Group::PubSub | Group::Scripting) {
            share.counted_bytes = grown_bytes.max(0);
        }
        // Before anything else is recorded.
        if let Some(at) = self.core.effects.iter().position(|effect| matches!(effect, Effect::Flushed)) {
            self.core.effects.remove(at);
            replication::log::core_flushed(self);
        }
        share
    }

    pub fn share_arrived(&mut self, gather: u32, from: CoreId, share: Share) {
        let waiting = &mut self.gathers[gather as usize];
        waiting.shares[from.index()] = Some(share);
        waiting.missing -= 1;
        if waiting.missing > 0 {
            return;
        }
        let Gather { call, target, shares, .. } = self.gathers.remove(gather as usize);
        let shares: Vec<Share> = shares.into_iter().flatten().collect();
        // The shares have waited for the disk already.
        let scope = self.scope(KeyScope::None);
        let mut reply = Box::new(ReplyBuffer::new());
        if call.command.spec().run.is_for_first_core() {
            execute::merge(&mut self.core, &call.as_call(), shares, &mut reply);
            return self.finish_for_node(scope, target, reply, None);
        }
        // The client may have gone; its books are kept all the same.
        if self.core.own_client(target.client).is_some() {
            if let Some(connection) = self.connection(target.client.index) {
                *reply = connection.take_messages_before(target.sequence);
            }
            execute::merge(&mut self.core, &call.as_call(), shares, &mut reply);
        } else if matches!(call.command.spec().group, Group::PubSub | Group::Connection) {
            // A share may have subscribed the client, or made it track keys, after its core had forgotten it.
            self.client_left(target.client);
        }
        self.finish(scope, target, reply, None);
        self.carry_out_effects();
    }

    pub fn send_to_others(&mut self, message: impl Fn() -> Message) {
        let others: Vec<CoreId> = self.mesh.others().collect();
        others.into_iter().for_each(|core| self.mesh.send(core, message()));
    }

    /// Handles what other cores have sent until now. Returns true if there was anything.
    #[inline]
    pub fn take_messages(&mut self) -> bool {
        self.mesh.has_envelopes() && self.open_envelopes()
    }

    fn open_envelopes(&mut self) -> bool {
        let mut worked = false;
        self.mesh.collect();
        while let Some((from, envelope)) = self.mesh.receive() {
            worked = true;
            self.open(from, envelope);
        }
        worked
    }

    pub fn open(&mut self, from: CoreId, mut envelope: Envelope<Message>) {
        // What is in it may come after the sender's cut.
        if envelope.cut.number > self.mesh.cut().number {
            snapshots::begin_cut(self, envelope.cut);
        }
        envelope.replies.drain(|index, id, sequence, length, buffer| {
            self.reply_arrived(index, id, sequence, length, buffer);
        });
        for message in envelope.messages {
            match message {
                Message::Requests(batch) => self.run_batch(from, &batch),
                Message::Part { gather, call } => {
                    self.enter(Work::Share { from, gather, call }, None);
                    // Whoever has copies of keys that have gone hears of it before any later request runs.
                    self.carry_out_effects();
                }
                Message::Share { gather, share } => self.share_arrived(gather, from, share),
                Message::Publish { ticket, publication, .. } => {
                    self.take_published(publication);
                    self.mesh.send(from, Message::Published { ticket });
                }
                Message::Published { ticket } => self.published(ticket),
                Message::Reply { target, mut reply } => self.deliver(target, &mut reply),
                Message::Push { to, bytes } => self.push(to, &bytes),
                Message::MonitorLine { to, line } => {
                    self.monitor_line(to, &line);
                    self.mesh.drop_from(from, line);
                }
                Message::WaitBegun(target) => self.wait_begun(target),
                Message::PeerEnded(client) => self.end_wait(client),
                Message::WaitedInVain(client) => self.waited_in_vain(client),
                Message::Overran(client) => self.overran(client),
                Message::Script { digest, code } => self.core.scripting.learn(digest, code),
                Message::MonitorLeft(client) => self.core.monitors.retain(|monitor| *monitor != client),
                Message::Deliver { mut to, delivery } => {
                    self.deliver_late(&mut to, &delivery);
                    self.mesh.drop_from(from, (to, delivery));
                }
                Message::Exec { target, exec } => {
                    self.core.stats.requests_for_others += 1;
                    self.enter(Work::Exec { target, exec }, None);
                }
                Message::ClientChanged(client) => self.client_changed(*client),
                Message::EndWatches { ticket, client_id, number, state } => {
                    let exec = Some(WatchingExec { from, ticket, number, state });
                    self.enter(Work::EndWatches { client_id, exec }, None);
                }
                Message::WatchesEnded { ticket, intact } => self.watches_ended(ticket, intact),
                Message::JudgeKeys { ticket, keys } => {
                    let verdict = routing::judge_transaction(&self.core, &keys.0, &keys.1);
                    self.mesh.send(from, Message::KeysJudged { ticket, verdict });
                }
                Message::KeysJudged { ticket, verdict } => self.keys_judged(ticket, verdict),
                Message::LetGo { number } => self.core.watches.let_go(&mut self.core.keyspace, number),
                Message::Unwatch { client_id } => self.enter(Work::EndWatches { client_id, exec: None }, None),
                Message::Untrack { client, prefixes } => self.core.untrack(client, &prefixes),
                Message::ClientLeft(client) => {
                    self.forget_held(client);
                    self.core.client_left(client);
                }
                Message::ClientKilled(client) => self.drop_held(client),
                Message::Slow { client, entry } => self.slow(client, *entry),
                Message::Refused { client, refusal, client_line } => self.log_refusal(client, refusal, client_line),
                Message::GatePaused { asker, gather } => self.gate_paused(asker, gather),
                Message::Busy(error) => self.core.note_busy(from, error),
                Message::ScriptStands(target) => self.await_script(target),
                Message::DoPutOff => self.do_put_off(),
                Message::Broadcast { channel, message, is_sharded } => {
                    // The bus keeps them until the turn ends, so it gets copies of this core.
                    bus::broadcast(self, channel.to_vec().into(), message.to_vec().into(), is_sharded);
                    self.mesh.drop_from(from, (channel, message));
                }
                Message::AreKeysLocked(queue) => {
                    if self.core.key_moves.obstructs(&queue) {
                        self.mesh.send(from, Message::KeysAreLocked);
                    }
                }
                Message::KeysAreLocked => self.keys_are_locked(),
                Message::FreeMemory => {}
                Message::Feature(message) => features::receive(self, from, *message),
                Message::Connection(accepted) => self.adopt(*accepted),
                Message::Stop => self.stopped = Some(None),
            }
        }
        self.carry_out_effects();
    }

    /// Runs requests of the clients of another core.
    fn run_batch(&mut self, from: CoreId, batch: &RequestBatch) {
        self.core.stats.requests_for_others += batch.len() as u64;
        for (place, (call, sequence)) in batch.calls_from(0).enumerate() {
            if place % LOOKAHEAD_MAX == 0 && batch.len() - place >= PREFETCH_MIN {
                let keys = batch.calls_from(place).take(LOOKAHEAD_MAX).filter_map(|(call, _)| {
                    let bytes = likely_key(&call.args)?;
                    Some(call.slot.map_or_else(|| Key::new(bytes), |slot| Key { bytes, slot }))
                });
                self.core.prefetch_keys(call.caller.db as usize, keys);
            }
            if !self.is_still_admitted(&call, batch.decree()) {
                self.enter(Work::call(&call, sequence), None);
            } else if !call.may_wait() && self.replies_at_once(&call) {
                let (core, target) = (&mut self.core, ReplyTarget { client: call.caller.client, sequence });
                self.mesh.replies_to(from).push(target, |out| execute::run(core, &call, out));
            } else {
                self.run_call(&call, sequence, None);
            }
            if self.core.has_waiters_to_serve() {
                blocking::serve(&mut self.core);
            }
        }
    }
}
