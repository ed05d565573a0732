//! Begins and ends waits (`waits`), and keeps the client and its connection in step with them.

use super::connections::Connections;
use super::waits::{Until, Waits};
use super::{CoreServer, guards};
use crate::base::client_ref::ClientRef;
use crate::engine::client::WaitState;
use crate::engine::core::Core;
use crate::runtime::net::connection::Connection;

/// The parts of a core that a wait changes.
pub struct Waiting<'a> {
    pub core: &'a mut Core,
    pub connections: &'a mut Connections,
    pub waits: &'a mut Waits,
}

impl CoreServer {
    #[inline]
    pub(super) fn waiting(&mut self) -> Waiting<'_> {
        Waiting { core: &mut self.core, connections: &mut self.connections, waits: &mut self.waits }
    }
}

impl Waiting<'_> {
    /// Lets no further request of a client begin on this core until the wait ends.
    pub fn begin(&mut self, client: ClientRef, until: Until) {
        self.waits.begin(client, until);
        let Some(connection) = self.connections.of(self.core, client) else { return };
        connection.is_waiting = true;
        if until == Until::PauseEnds && self.core.clients[client.index as usize].wait == WaitState::None {
            self.core.clients[client.index as usize].wait = WaitState::Paused;
        }
        self.end_for_requests(client);
        self.charge_for_input(client);
    }

    /// Charges the wait of a client of this core if its input has a request. Otherwise the wait holds nothing yet.
    #[inline]
    pub fn charge_for_input(&mut self, client: ClientRef) {
        let holds_input = |own: &Connection| own.input.has_requests() || own.input.parser.collected_bytes() > 0;
        if self.connections.get(client.index).is_some_and(|own| own.is_waiting && holds_input(own)) {
            self.charge(client);
        }
    }

    /// Counts the wait of a client for its guard, if it has one.
    pub fn charge(&mut self, client: ClientRef) {
        let core = &mut *self.core;
        self.waits.charge(client.id, core.time.clock.monotonic_us(), |until| guards::guard_of(core, until));
        core.stats.guards.follow(&mut self.waits.delays, core.time.clock.monotonic_us());
    }

    /// Ends the wait of a client of this core if that is for its own requests, and these have come far enough.
    pub fn end_for_requests(&mut self, client: ClientRef) {
        let Some((connection, wait)) = self.connections.get(client.index).zip(self.waits.get(client.id)) else {
            return;
        };
        let is_over = match wait.until {
            Until::RequestsHaveRun => !connection.pending.has_running(),
            Until::RepliesHaveArrived => connection.pending.is_empty(),
            _ => false,
        };
        if is_over {
            self.waits.end(client.id);
            let own = &mut self.core.clients[client.index as usize];
            (own.wait, own.last_interaction) = (WaitState::None, self.core.time.clock.monotonic());
        }
    }

    /// Removes the wait of a client without resuming it.
    pub fn remove(&mut self, client: ClientRef) {
        self.waits.remove(client.id);
        if let Some(connection) = self.connections.of(self.core, client) {
            connection.is_waiting = false;
            let state = &mut self.core.clients[client.index as usize].wait;
            if *state == WaitState::Paused {
                *state = WaitState::None;
            }
        }
    }

    /// Lets a client go on if it waits because its output is held.
    pub fn end_for_release(&mut self, index: u32) {
        if !self.connections.get(index).is_some_and(|connection| connection.is_waiting) {
            return;
        }
        let id = self.core.clients.get(index as usize).map(|client| client.id);
        if let Some(id) = id.filter(|id| self.waits.get(*id).is_some_and(|wait| wait.until == Until::OutputIsReleased))
        {
            self.waits.end(id);
        }
    }
}
