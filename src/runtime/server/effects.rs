//! What handlers leave behind to be done beyond their core's data.

use bytes::Bytes;

use super::CoreServer;
use super::message::Message;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::commands::acl::log::client_line;
use crate::engine::accounts::log::Refusal;
use crate::engine::blocking;
use crate::engine::client::CloseReason;
use crate::engine::core::Effect;
use crate::engine::pubsub::Delivery;
use crate::engine::slowlog::SlowEntry;
use crate::engine::tracking::{self, Told};
use crate::persistence::aof::recorder::KeyScope;
use crate::persistence::aof::waits::Waiter;
use crate::replication::state::Hold;
use crate::resp::RespVersion;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::aof::{files, recording};
use crate::runtime::features::replies::ReplyScope;
use crate::runtime::features::{bus, migration, relocation, replication, shutdown, snapshots};
use crate::runtime::net::connection::Connection;

impl CoreServer {
    /// Carries out what handlers have asked for.
    pub fn carry_out_effects(&mut self) {
        while !self.core.effects.is_empty() || self.core.has_waiters_to_serve() {
            if self.core.has_waiters_to_serve() {
                // A client that was killed earlier in the same transaction must not be served.
                let closes: Vec<Effect> = self
                    .core
                    .effects
                    .extract_if(.., |effect| matches!(effect, Effect::Close { reason: CloseReason::Killed, .. }))
                    .collect();
                closes.into_iter().for_each(|effect| self.carry_out(effect));
                blocking::serve(&mut self.core);
            }
            for effect in std::mem::take(&mut self.core.effects) {
                self.carry_out(effect);
            }
        }
    }

    /// Serves the clients that wait for keys which have changed, also at the barrier.
    pub fn serve_waiters(&mut self) {
        blocking::serve(&mut self.core);
        self.carry_out_effects();
    }

    pub fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Push { to, bytes } if to.core == self.core.id => self.push(to, &bytes),
            Effect::Push { to, bytes } => self.mesh.send(to.core, Message::Push { to, bytes }),
            Effect::Overran(client) if client.core == self.core.id => self.overran(client),
            Effect::Overran(client) => self.mesh.send(client.core, Message::Overran(client)),
            Effect::Deliver { to, delivery } => self.deliver_to_all(&to, &delivery),
            Effect::Gone(client) => self.end_wait(client),
            Effect::Answer { to, sequence, reply, has_run } => {
                let scope = match has_run {
                    true => ReplyScope { start_position: 0, keys: KeyScope::Write(None) },
                    false => self.scope(KeyScope::None),
                };
                self.finish(scope, ReplyTarget { client: to, sequence }, reply, None);
            }
            Effect::Unwatch { client, cores } => self.unwatch(client.id, &cores),
            Effect::Untrack { client, prefixes } => {
                self.core.untrack(client, &prefixes);
                let others: Vec<CoreId> = self.mesh.others().collect();
                for core in others {
                    self.mesh.send(core, Message::Untrack { client, prefixes: prefixes.clone() });
                }
            }
            Effect::Left(client) => self.client_left(client),
            Effect::MonitorLine { to, line } if to.core == self.core.id => self.monitor_line(to, &line),
            Effect::MonitorLine { to, line } => self.mesh.send(to.core, Message::MonitorLine { to, line }),
            Effect::MonitorLeft(client) => self.monitor_left(client),
            Effect::Script { digest, code } => {
                self.send_to_others(|| Message::Script { digest, code: code.clone() });
            }
            Effect::Close { index, reason } => self.close(index, reason),
            Effect::Slow { client, entry } if client.core == self.core.id => self.slow(client, *entry),
            Effect::Slow { client, entry } => self.mesh.send(client.core, Message::Slow { client, entry }),
            Effect::Refused { client, refusal } => self.log_refusal(client, refusal, None),
            Effect::PauseChanged => self.pause_changed = true, // looked at when the turn settles
            Effect::Shutdown(options) => shutdown::begin(self, options, None),
            Effect::CallShutdownOff => {
                tracing::info!("Shutdown manually aborted.");
                shutdown::call_off(self);
            }
            Effect::Save(purpose) => snapshots::ask(self, purpose, None),
            Effect::Reload(_) => unreachable!("taken up where its reply is held back"),
            Effect::FreeMemory(core) => self.mesh.send(core, Message::FreeMemory),
            Effect::Flushed => replication::log::core_flushed(self),
            Effect::Rewrite => files::begin_rewrite(self),
            Effect::Sync { .. } => unreachable!("taken up where the client's connection is at hand"),
            Effect::ReplicaAcked { client, has_snapshot } => replication::replicas::acked(self, client, has_snapshot),
            Effect::AskReplicas(question) => replication::replicas::ask(self, question),
            Effect::HandOver => replication::holds::begin(self, Hold::HandOver),
            Effect::CallFailoverOff => replication::holds::call_failover_off(self),
            Effect::ForReplicas(bytes) => replication::log::feed_beside(self, bytes),
            Effect::AwaitDurable(client) => recording::await_durable(self, Waiter::Client(client.id)),
            Effect::DiskFault(fault) => recording::add_fault(self, fault),
            Effect::PurgeMemory => crate::runtime::process::allocator::purge(),
            Effect::Follow(order) => replication::primary::follow(self, order),
            Effect::Cluster(actions) => bus::act(self, actions),
            Effect::Migration(order) => migration::carry_out(self, order),
            Effect::Relocate { slots, to } => relocation::want(self, slots, to, None),
            Effect::Broadcast { channel, message, is_sharded } if self.core.id == CoreId::FIRST => {
                bus::broadcast(self, channel, message, is_sharded);
            }
            Effect::Broadcast { channel, message, is_sharded } => {
                self.mesh.send(CoreId::FIRST, Message::Broadcast { channel, message, is_sharded });
            }
            Effect::Publish(publication) => self.publish(vec![publication], None),
        }
    }

    pub fn push(&mut self, to: ClientRef, bytes: &Bytes) {
        if self.core.own_client(to).is_none_or(|client| client.closing.is_some()) {
            return;
        }
        let Some(connection) = self.connection(to.index) else {
            // Its input is being run: it gets them once that is done.
            self.late_pushes.push((to.index, bytes.clone()));
            return;
        };
        connection.push_shared(bytes);
        if !connection.is_dirty && !connection.output.is_empty() {
            connection.is_dirty = true;
            self.dirty.push(to.index);
        }
    }

    /// Sends a message to clients of this core and of others.
    fn deliver_to_all(&mut self, to: &[ClientRef], delivery: &Delivery) {
        for core in self.mesh.others() {
            let theirs: Vec<ClientRef> = to.iter().filter(|client| client.core == core).copied().collect();
            if !theirs.is_empty() {
                self.mesh.send(core, Message::Deliver { to: theirs, delivery: delivery.clone() });
            }
        }
        self.deliver_here(to, delivery);
    }

    /// Delivers a message from another core, unless the end of the subscription has been confirmed meanwhile. A client
    /// would take the message for the reply to its next request.
    pub fn deliver_late(&mut self, to: &mut Vec<ClientRef>, delivery: &Delivery) {
        if !delivery.is_about_copies() {
            let is_subscribed = self.core.subscriptions.test_for(delivery);
            let connection = |client: &ClientRef| self.connections.get(client.index as usize)?.as_deref();
            to.retain(|client| {
                is_subscribed(client.id) || connection(client).is_some_and(Connection::is_unsubscribing)
            });
        }
        self.deliver_here(to, delivery);
    }

    /// A message for those of the clients that are on this core. It is written once for each version of the protocol.
    fn deliver_here(&mut self, to: &[ClientRef], delivery: &Delivery) {
        let (mut old, mut new) = (None, None);
        let me = self.core.id;
        for client in to.iter().filter(|client| client.core == me) {
            if delivery.is_about_copies() {
                self.tell_of_change(*client, delivery);
                continue;
            }
            let Some(version) = self.core.own_client(*client).map(|client| client.resp) else { continue };
            let encoded = if version == RespVersion::V2 { &mut old } else { &mut new };
            let bytes = encoded.get_or_insert_with(|| delivery.encoded(version)).clone();
            self.push(*client, &bytes);
        }
    }

    /// What clients with copies are told depends on what each has set.
    fn tell_of_change(&mut self, to: ClientRef, delivery: &Delivery) {
        let awaits_replies = self.may_still_read(to);
        let client = self.core.own_client(to).filter(|client| client.closing.is_none());
        let told = match (client, delivery) {
            (Some(client), Delivery::Redirected { .. }) => tracking::redirected(client, delivery),
            (None, Delivery::Redirected { from, .. }) => {
                Told::Redirected(*from, Delivery::RedirectBroken { to: to.id })
            }
            (Some(client), Delivery::RedirectBroken { .. }) => tracking::redirect_broken(client, delivery),
            (Some(client), _) => tracking::receive(client, to, delivery, awaits_replies),
            (None, _) => Told::Nothing,
        };
        match told {
            Told::Nothing => {}
            Told::Here(bytes) => self.push(to, &bytes),
            Told::Redirected(to, delivery) => self.deliver_to_all(&[to], &delivery),
        }
    }

    /// Whether requests of this client are under way, besides a flush of its own.
    fn may_still_read(&self, client: ClientRef) -> bool {
        let tracking = self.core.clients.get(client.index as usize).and_then(|client| client.tracking.as_ref());
        let flushes_alone = tracking.is_some_and(|tracking| tracking.flushes_alone);
        let connection = self.connections.get(client.index as usize).and_then(Option::as_deref);
        // It is not at hand while its input is being run.
        !flushes_alone && connection.is_none_or(|connection| connection.elsewhere_count() > 0)
    }

    /// Every core forgets a client.
    pub fn client_left(&mut self, client: ClientRef) {
        relocation::tell_again_that_it_left(self, client);
        self.forget_held(client);
        self.core.client_left(client);
        let others: Vec<CoreId> = self.mesh.others().collect();
        others.into_iter().for_each(|core| self.mesh.send(core, Message::ClientLeft(client)));
    }

    /// A line for a client that still is a monitor.
    pub fn monitor_line(&mut self, to: ClientRef, line: &Bytes) {
        if self.core.own_client(to).is_some_and(|client| client.monitor) {
            self.push(to, line);
        }
    }

    /// Tells every core that a client of this one is no monitor any more.
    pub fn monitor_left(&mut self, client: ClientRef) {
        self.core.monitors.retain(|monitor| *monitor != client);
        let others: Vec<CoreId> = self.mesh.others().collect();
        others.into_iter().for_each(|core| self.mesh.send(core, Message::MonitorLeft(client)));
    }

    /// Takes a refusal to the core of its client, which describes the client, and from there to core 0, which keeps it.
    pub fn log_refusal(&mut self, client: ClientRef, refusal: Box<Refusal>, line: Option<Vec<u8>>) {
        let line = line.or_else(|| (client.core == self.core.id).then(|| client_line(&self.core, client)));
        let (now, length_max) = (self.core.clock.unix(), self.core.config.acllog_max_len as usize);
        match (line, &mut self.core.node) {
            (Some(line), Some(node)) => node.refusals.add(*refusal, line, now, length_max),
            (client_line, _) => {
                let next = if client_line.is_some() { CoreId::FIRST } else { client.core };
                self.mesh.send(next, Message::Refused { client, refusal, client_line });
            }
        }
    }

    pub fn slow(&mut self, client: ClientRef, mut entry: SlowEntry) {
        if let Some(client) = self.core.own_client(client) {
            entry.client_address = client.peer.to_string();
            entry.client_name = client.name.clone();
        }
        let (core, cores_count) = (self.core.id.index(), self.core.facts.cores_count);
        self.core.slowlog.add(entry, core, cores_count);
    }
}
