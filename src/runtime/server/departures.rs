//! Closes clients, and cancels what they wait for. Kill, disconnect and RESET are handled here, once for all kinds of waits.

use super::CoreServer;
use super::busy_script::BusyScript;
use super::connections::Connections;
use super::lending::Lending;
use super::listeners::Listeners;
use super::message::{Departure, Message};
use super::replies::Replies;
use super::waiting::Waiting;
use super::waits::{Until, Waits};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreSet;
use crate::base::guards::Guard;
use crate::base::sparse::Sparse;
use crate::cluster::view::GroupRole;
use crate::engine::client::{Client, CloseReason, Endpoint, WaitState};
use crate::engine::core::Core;
use crate::engine::spec::Flags;
use crate::engine::updates;
use crate::engine::{blocking, transactions};
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::cores::mesh::Mesh;

/// The parts of a core that may know of a client. Nothing here runs a request.
pub struct Departures<'a> {
    core: &'a mut Core,
    mesh: &'a mut Mesh<Message>,
    connections: &'a mut Connections,
    waits: &'a mut Waits,
    listeners: &'a mut Listeners,
    spare_reply: &'a mut Option<Box<ReplyBuffer>>,
    lending: &'a mut Lending,
    busy_script: &'a mut BusyScript,
}

impl CoreServer {
    pub(super) fn departures(&mut self) -> Departures<'_> {
        let CoreServer { core, mesh, connections, waits, listeners, spare_reply, lending, busy_script, .. } = self;
        Departures { core, mesh, connections, waits, listeners, spare_reply, lending, busy_script }
    }
}

impl Departures<'_> {
    /// Marks a client to be closed at the end of the turn.
    pub fn close(&mut self, index: u32, reason: CloseReason) {
        let Some(own) = self.core.clients.get_mut(index as usize) else { return };
        if !self.connections.mark_closing(own, reason) || reason == CloseReason::AfterReply {
            return;
        }
        if own.may_be_blocked() {
            // From now on no core takes an element for it (`NodeFacts::has_gone`).
            (self.core.view.facts.end_input)(own.descriptor);
        }
        // What another node has sent counts as received, so it must run.
        if reason != CloseReason::Peer && !own.is_node() {
            let client = ClientRef { core: self.core.view.id, index, id: own.id };
            match own.has_footprint || self.connections.at(index).pending.has_running() {
                true => self.announce(client, Departure::Killed),
                false => self.on_departure(client, Departure::Killed),
            }
        }
    }

    /// Tells all cores that a client of this core is leaving.
    pub fn announce(&mut self, client: ClientRef, departure: Departure) {
        self.mesh.announce(|| Message::Departure(client, departure));
        if self.core.view.are_slots_spread() && departure != Departure::Reset {
            // Behind the requests that this core has sent to itself.
            self.mesh.send(self.core.view.id, Message::Departure(client, departure));
        }
        self.on_departure(client, departure);
    }

    /// Cancels what a client of any core, which is leaving, waits for on this core.
    pub fn on_departure(&mut self, client: ClientRef, departure: Departure) {
        self.lending.on_departure(client, departure);
        let mut has_cancelled = blocking::forget(self.core, client.id);
        if let Some(wait) = self.waits.get_mut(client.id) {
            let (until, count) = (wait.until, wait.work.len());
            if departure == Departure::InputEnded && (until == Until::ValuesAreSaved || until.is_backpressure()) {
                // The wait is short, and a blocking command may find what it asks for.
                wait.has_input_ended = true;
            } else {
                wait.work.retain_mut(|work| work.survives(departure, until));
                has_cancelled |= wait.work.len() < count;
            }
            if wait.work.is_empty() && matches!(departure, Departure::Killed | Departure::Gone) {
                self.waiting().remove(client);
            }
        }
        match departure {
            Departure::InputEnded if has_cancelled => self.abandon(client),
            Departure::InputEnded => {}
            // The client is removed some turns later. Requests that follow CLIENT KILL must not count it as a receiver.
            Departure::Killed => {
                self.core.clients.subscriptions.remove_client(client.id);
                self.core.clients.caching.redirects.on_receiver_gone(client.id);
            }
            Departure::Reset | Departure::Gone => {
                self.busy_script.on_client_gone(client);
                updates::client_left(self.core, client);
                if departure == Departure::Gone || !self.core.clients.caching.redirects.has_receiver(client.id) {
                    self.core.clients.caching.moved_clients.remove(&client.id);
                    self.core.clients.caching.moved_clients.shrink_if_sparse();
                }
                if departure == Departure::Gone {
                    self.listeners.set(client.id, false);
                    self.core.clients.caching.redirects.on_receiver_gone(client.id);
                }
            }
        }
    }

    /// Closes a client of any core when it has the replies to the requests that have begun.
    pub fn dismiss(&mut self, client: ClientRef) {
        if client.core != self.core.view.id {
            self.mesh.send(client.core, Message::Dismiss(client));
        } else if self.core.own_client(client).is_some() {
            self.close(client.index, CloseReason::AfterReply);
        }
    }

    /// Closes a client of any core whose blocking command was cancelled at the end of its input. It may still read the
    /// replies to its earlier requests.
    pub fn abandon(&mut self, client: ClientRef) {
        if client.core != self.core.view.id {
            return self.mesh.send(client.core, Message::Abandoned(client));
        }
        let Some(connection) = self.connections.of(self.core, client) else { return };
        let cancelled = connection.pending.last_running();
        self.close(client.index, CloseReason::AfterReply);
        cancelled
            .into_iter()
            .for_each(|sequence| self.replies().answer(ReplyTarget { client, sequence }, Box::default()));
    }

    /// This node is no longer the primary of its group, nor about to be. Its clients are closed so that they look for the
    /// new one, as Sentinel would have it. An operator's connection to this node's own port stays.
    pub fn close_clients_of_primary(&mut self) {
        // A write that waits for the guard `cut_off` first gets its error, which closes the client too.
        let refuses_held = self.core.view.cluster.group == GroupRole::Fenced
            && self.core.stalls.has(Guard::CutOff)
            && !self.core.stalls.is_paused_by_client(self.core.time.clock.unix());
        let must_leave = |client: &Client| {
            let is_operator = client.monitor || client.last_command.is_some_and(|spec| spec.flags.has(Flags::ADMIN));
            let wants_primary =
                matches!(client.local, Endpoint::Tcp(own) if own.port() == self.core.view.config.group_port);
            let awaits_error = refuses_held && client.wait == WaitState::Paused;
            !client.is_node() && !awaits_error && (wants_primary || !is_operator)
        };
        // What still runs on a node that was replaced without a handover is lost, and may be refused on some cores only.
        let is_replaced = self.core.view.cluster.group == GroupRole::Replica && !self.core.stalls.has(Guard::Handover);
        let is_running =
            |client: &Client| self.connections.get(client.index).is_some_and(|own| own.pending.has_running());
        let reason = |client: &Client| match client.may_be_blocked() || is_replaced && is_running(client) {
            true => CloseReason::Killed,
            false => CloseReason::AfterReply,
        };
        let clients = self.core.clients.iter().map(|(_, client)| client).filter(|client| must_leave(client));
        for (index, reason) in clients.map(|client| (client.index, reason(client))).collect::<Vec<_>>() {
            self.close(index, reason);
        }
    }

    /// Tells every core that a client of this one is no monitor any more.
    pub fn monitor_left(&mut self, client: ClientRef) {
        self.core.clients.remove_monitor(client);
        self.mesh.announce(|| Message::MonitorLeft(client));
    }

    /// Ends a client's watches on these cores, whatever became of the keys.
    pub fn unwatch(&mut self, client_id: u64, cores: CoreSet) {
        for core in cores {
            match core == self.core.view.id {
                true => _ = transactions::end_watches(self.core, core, client_id),
                false => self.mesh.send(core, Message::Unwatch { client_id }),
            }
        }
    }

    fn replies(&mut self) -> Replies<'_> {
        let Departures { core, mesh, connections, waits, listeners, spare_reply, .. } = self;
        Replies { core, mesh, connections, waits, listeners, spare_reply }
    }

    #[inline]
    fn waiting(&mut self) -> Waiting<'_> {
        Waiting { core: self.core, connections: self.connections, waits: self.waits }
    }
}
