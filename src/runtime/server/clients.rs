//! The beginning and the end of a client on its core.

use std::io;
use std::os::fd::RawFd;

use super::CoreServer;
use super::connections::Connections;
use super::message::{Departure, Message};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::accounts::UserId;
use crate::engine::call::ClientPort;
use crate::engine::client::{Client, CloseReason, Endpoint};
use crate::engine::core::Core;
use crate::runtime::features;
use crate::runtime::features::replication;
use crate::runtime::net::connection::{Connection, Encryption};
use crate::runtime::net::listen::Accepted;
use crate::runtime::net::transport::Transport;
use crate::tls::Peer;

impl CoreServer {
    /// Gives an accepted connection to the core that will serve it, which may be this one.
    pub fn assign(&mut self, core: CoreId, accepted: Accepted) {
        if core != self.core.view.id {
            return self.mesh.send(core, Message::Connection(Box::new(accepted)));
        }
        let (now, is_open) = (self.core.time.clock.monotonic(), self.core.view.accounts.is_open());
        let port = match &accepted.local {
            _ if accepted.port_of.is_some() => ClientPort::Core,
            Endpoint::Tcp(local) if local.port() == self.core.view.config.group_port => ClientPort::Group,
            _ => ClientPort::Node,
        };
        let mut connection = match accepted.is_tls {
            true => {
                let session = self.core.view.credentials().accept(Peer::Client);
                Connection::encrypted(accepted.descriptor, Encryption::new(session, Vec::new()))
            }
            false => Connection::new(accepted.descriptor),
        };
        accepted.refusal.inspect(|text| connection.push(text.as_bytes()));
        let client = add_client(&mut self.core, &mut self.connections, connection, |index, descriptor| {
            let mut client = Client::new(accepted.id, index, descriptor, accepted.peer, accepted.local, now);
            (client.authenticated, client.port) = (is_open, port);
            client
        });
        match accepted.refusal {
            Some(_) => self.departures().close(client.index, CloseReason::AfterReply),
            None => self.core.stats.connections_received += 1,
        }
    }

    /// Makes a socket that this node has connected a connection of this core. `prepare` says what it is for. What has
    /// arrived already is appended to `rest`, which the caller must give to `input`.
    ///
    /// # Errors
    /// The socket has no address.
    pub(super) fn add_link(
        &mut self,
        link: Transport,
        rest: &mut Vec<u8>,
        prepare: impl FnOnce(&mut Client),
    ) -> io::Result<ClientRef> {
        let local = Endpoint::Tcp(link.socket().local_addr()?);
        // A socket that was reset has no peer. What has come before still counts, and the next receive ends the link.
        let peer = link.socket().peer_addr().map(Endpoint::Tcp).unwrap_or_default();
        let (connection, opened) = link.into_connection();
        rest.extend(opened);
        let (id, now) = (self.census.enter(self.core.view.id), self.core.time.clock.monotonic());
        Ok(add_client(&mut self.core, &mut self.connections, connection, |index, descriptor| {
            let mut client = Client::new(id, index, descriptor, peer, local, now);
            (client.user, client.authenticated) = (UserId::NODE, true);
            prepare(&mut client);
            client
        }))
    }

    /// Removes a client if its socket is shut down and its operations have completed.
    pub fn remove_if_finished(&mut self, index: u32) {
        let is_finished =
            |connection: &Connection| connection.is_shut && !connection.receiving && !connection.is_sending;
        let is_in_transaction = self.at_barrier.suspended.as_ref().is_some_and(|rest| rest.client().index == index);
        if is_in_transaction || !self.connections.get(index).is_some_and(is_finished) {
            return;
        }
        if replication::stream::outlasts_link(self, index) {
            self.ended_link = Some(index);
            return;
        }
        if let Some((client, _)) = self.remove_client(index, is_finished) {
            features::client_left(self, &client);
            self.census.leave(self.core.view.id);
        }
    }

    /// Removes a client from this core if `is_done` is true for its connection, and makes all cores forget it.
    pub(super) fn remove_client(
        &mut self,
        index: u32,
        is_done: impl FnOnce(&Connection) -> bool,
    ) -> Option<(Client, Box<Connection>)> {
        let connection = self.connections.remove_if(index, is_done)?;
        let own = self.core.clients.remove(index as usize);
        let client = ClientRef { core: self.core.view.id, index, id: own.id };
        self.limits.account_gone(&self.core, &own);
        if own.monitor {
            self.departures().monitor_left(client);
        }
        if connection.pending.has_running() {
            self.core.clients.remember(&own);
        }
        if own.has_footprint || connection.pending.has_running() {
            self.departures().announce(client, Departure::Gone);
        } else if connection.is_waiting {
            self.departures().on_departure(client, Departure::Gone);
        }
        Some((own, connection))
    }
}

/// Begins to serve a connection. `client` gets its index and its descriptor.
pub fn add_client(
    core: &mut Core,
    connections: &mut Connections,
    connection: Connection,
    client: impl FnOnce(u32, RawFd) -> Client,
) -> ClientRef {
    let entry = core.clients.vacant_entry();
    let (index, is_tls) = (entry.key() as u32, connection.encryption.is_some());
    let id = entry.insert(Client { is_tls, ..client(index, connection.descriptor()) }).id;
    connections.insert(index, connection);
    core.clients.list_as_active(index);
    core.log.adopt_client(index, &core.clients[index as usize].writes);
    ClientRef { core: core.view.id, index, id }
}
