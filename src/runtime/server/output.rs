//! The output limits of clients.

use super::CoreServer;
use crate::base::client_ref::ClientRef;
use crate::engine::client::{Client, CloseReason};

/// A client that has never given its password is closed if more output than this waits for it.
const UNAUTHENTICATED_BYTES_MAX: u64 = 256 << 10;

impl CoreServer {
    /// Applies `client-output-buffer-limit`. Returns true if the output may leave, and false if the client must be
    /// closed.
    #[inline(always)]
    pub fn check_output(&mut self, index: u32) -> bool {
        let is_unlimited = |client: &Client| {
            let is_ordinary = client.authenticated && client.closing.is_none() && !client.is_listening();
            is_ordinary
                && client.output_soft_since.is_none()
                && self.core.view.config.client_output_buffer_limit.normal.is_off()
        };
        self.core.clients.get(index as usize).is_some_and(is_unlimited) || self.apply_output_limit(index)
    }

    #[inline(never)]
    fn apply_output_limit(&mut self, index: u32) -> bool {
        let Some(connection) = self.connections.get_mut(index) else { return false };
        let Some(client) = self.core.clients.get_mut(index as usize) else { return false };
        if matches!(client.closing, Some(CloseReason::OutputLimit | CloseReason::Evicted)) {
            return false;
        }
        let waiting = connection.output_bytes() as u64;
        let limits = &self.core.view.config.client_output_buffer_limit;
        let limit = if client.is_listening() { &limits.pubsub } else { &limits.normal };
        let now = self.core.time.clock.monotonic();
        let is_stranger = !client.authenticated && !client.was_authenticated && !self.core.view.accounts.is_open();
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
        let client = ClientRef { core: self.core.view.id, index, id: client.id };
        self.close_for_output(client);
        false
    }

    /// Closes a client of this core whose output has exceeded its limit. None of that output is sent.
    pub(super) fn close_for_output(&mut self, client: ClientRef) {
        let Some(own) = self.core.own_client(client).filter(|own| own.closing != Some(CloseReason::OutputLimit)) else {
            return;
        };
        tracing::warn!("Client id={} addr={} closed for overcoming of output buffer limits.", own.id, own.peer);
        self.core.stats.client_output_limit_disconnections += 1;
        self.departures().close(client.index, CloseReason::OutputLimit);
        self.limits.account(&mut self.core, &self.connections, client.index);
    }
}
