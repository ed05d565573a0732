//! Memory within its limits, at the end of a turn: `maxmemory` and `maxmemory-clients`.

use super::CoreServer;
use super::connections::Connections;
use super::tick::report;
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::{Core, Effect};
use crate::engine::memory_limit;

/// One core's state of the memory limits.
#[derive(Default)]
pub struct Limits {
    /// Whether this core must still free memory that it was asked to free.
    pub is_evicting: bool,
    /// The memory that this core's clients take. Only kept up to date while `maxmemory-clients` limits it.
    clients_bytes: i64,
    /// That limit, as it was at the end of the last turn.
    clients_limit_bytes: Option<u64>,
}

impl Limits {
    /// Brings one client's part in what all clients take up to date, while they are limited.
    #[inline]
    pub fn account(&mut self, core: &mut Core, connections: &Connections, index: u32) {
        if memory_limit::limits_clients(&core.config) {
            self.account_one(core, connections, index as usize);
        }
    }

    /// As `account`, for all clients of this core.
    pub fn account_all(&mut self, core: &mut Core, connections: &Connections) {
        self.clients_bytes = 0;
        if !memory_limit::limits_clients(&core.config) {
            return;
        }
        let clients = core.clients.iter_mut().map(|(_, client)| client);
        let staying = clients.filter(|client| client.closing != Some(CloseReason::Evicted));
        staying.for_each(|client| client.accounted_bytes = 0);
        let indexes: Vec<usize> = core.clients.iter().map(|(index, _)| index).collect();
        indexes.into_iter().for_each(|index| self.account_one(core, connections, index));
        core.ledger.offer_client(closable_clients(core).map(|(bytes, _)| bytes).max().unwrap_or(0));
        core.ledger.settle_clients(self.clients_bytes);
    }

    fn account_one(&mut self, core: &mut Core, connections: &Connections, index: usize) {
        let Some(client) = core.clients.get_mut(index) else { return };
        let Some(connection) = connections.get(index as u32) else { return };
        report(client, connection);
        if client.closing == Some(CloseReason::Evicted) {
            return; // its memory is as good as free
        }
        let bytes = if is_going(client) || client.is_upstream { 0 } else { client.memory_bytes() };
        self.clients_bytes += bytes as i64 - client.accounted_bytes as i64;
        client.accounted_bytes = bytes;
    }

    /// A client has gone, and its memory with it.
    pub fn account_gone(&mut self, core: &mut Core, client: &Client) {
        let bytes = client.accounted_bytes as i64;
        match client.closing {
            Some(CloseReason::Evicted) => core.memory.departing_bytes -= bytes,
            _ => self.clients_bytes -= bytes,
        }
    }
}

impl CoreServer {
    /// Frees memory while the node has more than it may, for as long as the settings allow at a time. Clients go before keys.
    pub fn keep_limits(&mut self) {
        let clients_limit_bytes = memory_limit::clients_limit_bytes(&self.core.config);
        if clients_limit_bytes != self.limits.clients_limit_bytes {
            self.limits.clients_limit_bytes = clients_limit_bytes;
            self.limits.account_all(&mut self.core, &self.connections);
        }
        if let Some(limit_bytes) = clients_limit_bytes {
            // Who has overrun a limit of its own goes first, and may leave enough room for the others.
            for place in 0..self.connections.dirty.len() {
                self.check_output(self.connections.dirty[place]);
            }
            self.evict_clients(i64::try_from(limit_bytes).unwrap_or(i64::MAX));
        }
        self.limits.is_evicting = false;
        // What is being loaded is all loaded.
        if self.core.config.maxmemory.bytes != 0 && !self.core.disk.loading {
            self.limits.is_evicting = memory_limit::end_turn(&mut self.core);
            self.core.settle();
            self.carry_out_effects();
        }
    }

    /// Closes the largest clients of the node until all together take less than the limit: those of this core here, for those of
    /// others it wakes their core.
    fn evict_clients(&mut self, limit_bytes: i64) {
        if self.core.ledger.settle_clients(self.limits.clients_bytes) < limit_bytes {
            return;
        }
        // The largest last: they are looked for once, however many have to go.
        let mut clients: Vec<(u64, u32)> = closable_clients(&self.core).collect();
        clients.sort_unstable();
        loop {
            self.core.ledger.offer_client(clients.last().map_or(0, |(bytes, _)| *bytes));
            let total_bytes = self.core.ledger.settle_clients(self.limits.clients_bytes);
            let (elsewhere_bytes, elsewhere) = self.core.ledger.largest_client_elsewhere();
            let Some((bytes, index)) = clients.pop().filter(|_| total_bytes >= limit_bytes) else { return };
            if elsewhere_bytes > bytes {
                self.core.effects.push(Effect::FreeMemory(elsewhere));
                return self.carry_out_effects();
            }
            let client = &self.core.clients[index as usize];
            tracing::info!("Evicting client: id={} addr={} bytes={bytes}", client.id, client.peer);
            self.core.stats.evicted_clients += 1;
            self.departures().close(index, CloseReason::Evicted);
            self.limits.clients_bytes -= bytes as i64;
            self.core.memory.departing_bytes += bytes as i64;
        }
    }
}

/// Whether the client is about to be closed: it no longer counts.
fn is_going(client: &Client) -> bool {
    client.closing.is_some()
}

/// What each client takes that may be closed, and its index.
fn closable_clients(core: &Core) -> impl Iterator<Item = (u64, u32)> {
    let candidates = core
        .clients
        .iter()
        .filter(|(_, client)| !client.no_evict && !client.is_upstream && !client.is_replica && !is_going(client));
    candidates.map(|(index, client)| (client.accounted_bytes as u64, index as u32))
}
