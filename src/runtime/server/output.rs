//! What clients are sent: how far it has come, and how much may wait for them.

use super::CoreServer;
use crate::base::client_ref::ClientRef;
use crate::engine::client::CloseReason;

/// A client that has never given its password is closed if more output than this waits for it.
const UNAUTHENTICATED_BYTES_MAX: u64 = 256 << 10;

impl CoreServer {
    /// Handles a send that has moved `count` bytes.
    pub fn sent(&mut self, index: u32, count: usize) {
        let Some(count) = self.connection(index).map(|connection| connection.sent(count)) else { return };
        self.core.stats.sent_bytes += count as u64;
        self.core.stats.writes_processed += 1;
        if let Some(client) = self.core.clients.get_mut(index as usize) {
            client.traffic.sent_bytes += count as u64;
            match client.is_replica {
                true => self.core.stats.replication_sent_bytes += count as u64,
                // Other nodes are there as long as they say something.
                false if client.is_upstream => {}
                false => client.last_interaction = self.core.clock.unix(),
            }
        }
        self.mark_dirty(index);
    }

    /// Makes the end of the turn send the output of a connection, if it has any.
    #[inline]
    pub fn mark_dirty(&mut self, index: u32) {
        if let Some(connection) = self.connection(index).filter(|found| found.has_output() && !found.is_dirty) {
            connection.is_dirty = true;
            self.dirty.push(index);
        }
    }

    /// Handles a send that found the socket full. It will be repeated.
    pub fn send_stalled(&mut self, index: u32) {
        let Some(connection) = self.connection(index) else { return };
        connection.send_stalled();
        if !connection.is_dirty {
            connection.is_dirty = true;
            self.dirty.push(index);
        }
    }

    pub fn send_failed(&mut self, index: u32) {
        if let Some(connection) = self.connection(index) {
            connection.send_failed();
        }
        self.connection_broke(index);
    }

    /// Applies `client-output-buffer-limit`. Returns true if the output may leave, and false if the client must be
    /// closed.
    pub fn check_output(&mut self, index: u32) -> bool {
        self.account(index);
        let Some(Some(connection)) = self.connections.get_mut(index as usize) else { return false };
        let Some(client) = self.core.clients.get_mut(index as usize) else { return false };
        if matches!(client.closing, Some(CloseReason::OutputLimit | CloseReason::Evicted)) {
            return false;
        }
        let waiting = connection.output_bytes() as u64;
        let limits = &self.core.config.client_output_buffer_limit;
        let limit = if client.is_listening() { &limits.pubsub } else { &limits.normal };
        let now = self.core.clock.unix();
        let is_stranger = !client.authenticated && !client.was_authenticated && !self.core.accounts.is_open();
        // Other code limits replicas (where they read the log) and the targets of migrations (in the migration's job).
        let overrun = !client.is_replica
            && !client.is_upstream
            && client.migration.is_none()
            && (limit.is_exceeded(waiting, now, &mut client.output_soft_since)
                || is_stranger && waiting > UNAUTHENTICATED_BYTES_MAX);
        if !overrun || client.closing.is_some() {
            return true;
        }
        connection.is_dirty = false;
        self.close_for_output(index);
        false
    }

    /// Closes a client whose reply was cut off because it exceeded the output limit. A part of a reply is of no use.
    pub fn overran(&mut self, client: ClientRef) {
        if self.core.own_client(client).is_some_and(|client| client.closing != Some(CloseReason::OutputLimit)) {
            self.close_for_output(client.index);
        }
    }

    fn close_for_output(&mut self, index: u32) {
        let Some(client) = self.core.clients.get(index as usize) else { return };
        tracing::warn!("Client id={} addr={} closed for overcoming of output buffer limits.", client.id, client.peer);
        self.core.stats.client_output_limit_disconnections += 1;
        self.close(index, CloseReason::OutputLimit);
        self.account(index);
    }
}
