//! Sends what is no reply to clients of any core: Pub/Sub messages, invalidations, and lines for monitors.

use std::borrow::Cow;

use bytes::Bytes;

use super::CoreServer;
use super::connections::Connections;
use super::listeners::merges_pushes;
use super::message::Message;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::guards::Guard;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::delivery::Delivery;
use crate::engine::scripts::Tally;
use crate::engine::tracking::{self, Told};
use crate::resp::RespVersion;
use crate::runtime::cores::mesh::Mesh;

/// The parts of a core that pushes need.
pub struct Pushes<'a> {
    core: &'a mut Core,
    mesh: &'a mut Mesh<Message>,
    connections: &'a mut Connections,
    /// By core: what has been sent to its clients through a full queue since it last confirmed envelopes.
    tallies: &'a mut [Tally],
}

impl CoreServer {
    pub(super) fn pushes(&mut self) -> Pushes<'_> {
        let CoreServer { core, mesh, connections, tallies, .. } = self;
        Pushes { core, mesh, connections, tallies }
    }
}

impl Pushes<'_> {
    /// Sends bytes to a client, unless it is being closed.
    pub fn push(&mut self, to: ClientRef, bytes: Bytes) {
        match to.core == self.core.view.id {
            true => self.push_here(to, &bytes),
            false => self.mesh.send(to.core, Message::Push { to, bytes }),
        }
    }

    /// Sends a line to a client, if it still is a monitor.
    pub fn monitor_line(&mut self, to: ClientRef, line: Bytes) {
        let is_merged = self.is_merged(to.core);
        if !is_merged && to.core == self.core.view.id {
            return self.monitor_line_here(to, &line);
        }
        let limit_bytes = self.core.view.config.client_output_buffer_limit.normal.hard_bytes;
        if !self.within_limit(to.core, vec![to], line.len(), limit_bytes).is_empty() {
            self.send(to.core, Message::MonitorLine { to, line });
        }
    }

    /// Like [`Pushes::monitor_line`], for a line that has its turn on the monitor's core.
    pub fn monitor_line_here(&mut self, to: ClientRef, line: &Bytes) {
        if self.core.own_client(to).is_some_and(|client| client.monitor) {
            self.push_here(to, line);
        }
    }

    fn is_merged(&self, core: CoreId) -> bool {
        merges_pushes(self.core, core)
    }

    /// Tells the tracking clients of all cores that all keys have gone.
    pub fn invalidate_all(&mut self) {
        let (told, redirected) = tracking::invalidate_all_redirected(self.core);
        redirected.into_iter().for_each(|(to, delivery)| self.deliver(&[to], &delivery));
        for core in CoreSet::first(self.mesh.working_count()) {
            match core == self.core.view.id && !self.is_merged(core) {
                true => self.invalidate_all_here(&told),
                false => self.send(core, Message::InvalidateAll { told: told.clone() }),
            }
        }
    }

    /// Tells that to the tracking clients of this core whose ids are not in the sorted `told`.
    pub fn invalidate_all_here(&mut self, told: &[u64]) {
        self.deliver_here(&tracking::own_clients(self.core, told), &Delivery::InvalidateAll { is_again: false });
    }

    fn send(&mut self, core: CoreId, push: Message) {
        match self.is_merged(core) {
            true => self.mesh.send_in_order(core, self.core.log.journal.ordering.timestamp(), push),
            false => self.mesh.send(core, push),
        }
    }

    /// Sends a message or an invalidation to clients of this core and of others.
    pub fn deliver(&mut self, to: &[ClientRef], delivery: &Delivery) {
        let limits = &self.core.view.config.client_output_buffer_limit;
        let limit_bytes = if delivery.is_about_copies() { limits.normal.hard_bytes } else { limits.pubsub.hard_bytes };
        let mut to = Cow::Borrowed(to);
        if delivery.is_about_copies() && !self.core.clients.caching.moved_clients.is_empty() {
            let moved = &self.core.clients.caching.moved_clients;
            to.to_mut().iter_mut().for_each(|client| *client = *moved.get(&client.id).unwrap_or(client));
        }
        let to = &to[..];
        let me = self.core.view.id;
        let others: CoreSet =
            to.iter().map(|client| client.core).filter(|core| self.is_merged(*core) || *core != me).collect();
        for core in others {
            let theirs: Vec<ClientRef> = to.iter().filter(|client| client.core == core).copied().collect();
            let to = self.within_limit(core, theirs, delivery.payload_bytes(), limit_bytes);
            if to.is_empty() {
                continue;
            }
            self.send(core, Message::Deliver { to, delivery: delivery.clone() });
        }
        if !self.is_merged(me) {
            self.deliver_here(to, delivery);
        }
    }

    /// Delivers a message from another core, unless the end of the subscription has been confirmed meanwhile. A client
    /// would take the message for the reply to its next request.
    pub fn deliver_late(&mut self, to: &mut Vec<ClientRef>, delivery: &Delivery) {
        if !delivery.is_about_copies() {
            let is_subscribed = self.core.clients.subscriptions.test_for(delivery);
            let is_unsubscribing = |client: &ClientRef| {
                let own = self.core.clients.get(client.index as usize).filter(|own| own.id == client.id);
                own.zip(self.connections.get(client.index)).is_some_and(|(own, connection)| {
                    if connection.pending.is_merged() {
                        // The merge releases only messages that come before the end of the subscription.
                        return connection.is_waiting;
                    }
                    // After RESET, a client no longer listens, whatever it sends next.
                    own.is_listening()
                        && own.last_command.is_some_and(|spec| spec.is_subscription())
                        && connection.pending.is_last_passed()
                })
            };
            to.retain(|client| is_subscribed(client.id) || is_unsubscribing(client));
        }
        self.deliver_here(to, delivery);
    }

    /// Returns those of a core's clients to which `bytes` more may be sent, and closes the others.
    ///
    /// A client that fills the queue to a slow core is slowed down. But many clients, the bus, a primary or expiry can
    /// still send to it. So while the queue is full, what it gets counts against the output limit of each receiver.
    fn within_limit(&mut self, core: CoreId, mut to: Vec<ClientRef>, bytes: usize, limit_bytes: u64) -> Vec<ClientRef> {
        if !self.mesh.is_full(core) {
            return to;
        }
        for client in self.tallies[core.index()].add(&mut to, bytes + Message::OVERHEAD_BYTES, limit_bytes) {
            self.core.note_guard(Guard::PushOverrun, 1);
            self.mesh.send(core, Message::Overran(client));
        }
        to
    }

    fn push_here(&mut self, to: ClientRef, bytes: &Bytes) {
        if self.core.own_client(to).is_some_and(|client| client.closing.is_none())
            && let Some(connection) = self.connections.of(self.core, to)
        {
            connection.push_shared(bytes);
            self.connections.mark_dirty(to.index);
        }
    }

    /// Delivers to those of the clients that are on this core. A message is encoded once for each version of RESP.
    fn deliver_here(&mut self, to: &[ClientRef], delivery: &Delivery) {
        let (me, mut resp2, mut resp3) = (self.core.view.id, None, None);
        for client in to.iter().filter(|client| client.core == me) {
            if delivery.is_about_copies() {
                self.invalidate(*client, delivery);
            } else if let Some(version) = self.receiver(*client).map(|client| client.resp) {
                let encoded = if version == RespVersion::V2 { &mut resp2 } else { &mut resp3 };
                self.push_here(*client, encoded.get_or_insert_with(|| delivery.encoded(version)));
            }
        }
    }

    /// A client of this core that may get messages. The link of a replica carries nothing but the stream.
    fn receiver(&mut self, client: ClientRef) -> Option<&mut Client> {
        self.core.own_client(client).filter(|client| !client.is_replica)
    }

    /// Tells a tracking client of this core of a change, in the way that its options ask for.
    fn invalidate(&mut self, to: ClientRef, delivery: &Delivery) {
        let awaits_replies = self.connections.get(to.index).is_some_and(|connection| !connection.pending.is_empty());
        let is_early = self.connections.get(to.index).is_some_and(|connection| connection.pending.has_running());
        let client = self.receiver(to).filter(|client| client.closing.is_none());
        let told = match (client, delivery) {
            (Some(client), Delivery::Redirected { .. }) => tracking::redirected(client, delivery, is_early),
            (None, Delivery::Redirected { from, .. }) => {
                Told::Redirected(*from, Delivery::RedirectBroken { to: to.id })
            }
            (Some(client), Delivery::RedirectBroken { .. }) => tracking::redirect_broken(client, delivery),
            (Some(client), _) => tracking::receive(client, to, delivery, awaits_replies),
            (None, _) => Told::Nothing,
        };
        match told {
            Told::Nothing => {}
            Told::Here(bytes) => self.push_here(to, &bytes),
            Told::Redirected(to, delivery) => self.deliver(&[to], &delivery),
        }
    }
}
