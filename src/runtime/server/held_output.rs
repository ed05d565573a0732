//! In `replication-mode sync`, output leaves only when what it shows cannot be lost (`engine::commits`).
//!
//! The output that a turn has made for a connection is held as a whole, under the connection's stamp. Pushes have no
//! stamps, so those of a listener wait for all writes so far. Replies that show no data, such as that to INFO, wait only
//! behind earlier output of their connection.
//!
//! Output that can never leave is not replaced by an error, which would say that its writes have not happened. Its
//! client is closed.

use super::CoreServer;
use super::listeners::listens;
use super::waits::Until;
use crate::base::client_ref::ClientRef;
use crate::cluster::view::SyncRole;
use crate::engine::client::{Client, CloseReason};
use crate::engine::spec::Flags;
use crate::replication::machine::CommitPoint;
use crate::runtime::net::connection::Connection;

/// The verdict names output that has waited for so long.
const STALL_US: u64 = 1_000_000;
/// While the commit point stays, the waiting connections are still looked at so often.
const REVIEW_US: u64 = 50_000;

/// The connections of one core whose output waits.
#[derive(Default)]
pub struct Awaiting {
    indexes: Vec<u32>,
    /// The commit point by which they were last judged, and when, in monotonic microseconds.
    judged: (CommitPoint, u64),
}

impl CoreServer {
    /// Holds the new output of this turn as far as it must wait, and releases what no longer must.
    #[inline]
    pub(super) fn apply_commit_point(&mut self) {
        if self.core.commits.is_on || !self.awaiting.indexes.is_empty() {
            self.hold_and_release();
        }
    }

    #[inline(never)]
    fn hold_and_release(&mut self) {
        let point = self.core.stamps.board.commit_point();
        if self.core.commits.is_on {
            for place in 0..self.connections.dirty.len() {
                self.hold_new_output(self.connections.dirty[place], point);
            }
        }
        self.release_output(point);
        if !self.awaiting.indexes.is_empty() {
            self.core.stamps.board.await_commit_point();
            self.release_output(self.core.stamps.board.commit_point());
        }
        self.core.commits.is_stalled &= !self.awaiting.indexes.is_empty();
    }

    /// The number up to which output may leave now.
    fn committed(&self, point: CommitPoint) -> u64 {
        // The turn's clock was read after its requests had arrived, so they took effect within the lease.
        if self.core.clock.monotonic_us() / 1000 < point.lease_until_ms { point.number } else { 0 }
    }

    fn hold_new_output(&mut self, index: u32, point: CommitPoint) {
        let (committed, now_us) = (self.committed(point), self.core.clock.monotonic_us());
        let (Some(client), Some(connection)) =
            (self.core.clients.get_mut(index as usize), self.connections.get_mut(index))
        else {
            return;
        };
        let is_listener = gets_pushes(client);
        if (client.writes.is_unchecked || is_listener) && !client.is_node() && !connection.output.is_empty() {
            // A stamp may come earlier than its reply.
            client.writes.is_unchecked = !connection.pending.is_empty();
            let own = client.writes.stamp().log;
            let number =
                if is_listener || own == u64::MAX { self.core.stamps.board.last_for_log() } else { own.max(1) };
            if point.lacks_copies && client.writes.has_unanswered_write() {
                return self.close_uncommitted(index);
            }
            match number > committed || connection.awaits_commit() {
                true => connection.hold_output(number, now_us),
                false => client.writes.committed = client.writes.committed.max(number),
            }
        }
        let Some(held) = connection.held.as_mut().filter(|held| held.oldest().is_some()) else { return };
        if !std::mem::replace(&mut held.is_listed, true) {
            self.awaiting.indexes.push(index);
        }
        if held.is_full() {
            let client = ClientRef { core: self.core.id, index, id: client.id };
            self.wait(client, Until::OutputIsCommitted);
        }
    }

    fn release_output(&mut self, point: CommitPoint) {
        let now_us = self.core.clock.monotonic_us();
        if self.awaiting.judged.0 == point && now_us < self.awaiting.judged.1 + REVIEW_US {
            return;
        }
        self.awaiting.judged = (point, now_us);
        self.core.commits.is_stalled = false;
        let mut indexes = std::mem::take(&mut self.awaiting.indexes);
        indexes.retain(|index| self.release_output_of(*index, point));
        self.awaiting.indexes = indexes;
    }

    /// Returns whether output of the connection still waits.
    fn release_output_of(&mut self, index: u32, point: CommitPoint) -> bool {
        let (committed, now_us) = (self.committed(point), self.core.clock.monotonic_us());
        let connection = self.connections.get_mut(index).filter(|connection| !connection.is_shut);
        let Some(held) = connection.and_then(|connection| connection.held.as_mut()) else { return false };
        let client = &mut self.core.clients[index as usize];
        let waited_us = held.oldest().map_or(0, |mark| now_us.saturating_sub(mark.since_us));
        let is_cut_off = !self.core.cluster.ok && waited_us / 1000 > self.core.config.cluster_node_timeout;
        if is_cut_off || point.lacks_copies && client.writes.has_unanswered_write() {
            self.close_uncommitted(index);
            return false;
        }
        let mut has_released = false;
        while let Some(mark) = held.release(committed) {
            self.core.stats.commit_waits.record(now_us.saturating_sub(mark.since_us) * 1000);
            client.writes.committed = client.writes.committed.max(mark.number);
            has_released = true;
        }
        held.is_listed = held.oldest().is_some();
        let (is_listed, is_full) = (held.is_listed, held.is_full());
        self.core.commits.is_stalled |= !has_released && waited_us > STALL_US;
        if !is_full {
            self.end_wait_for_commit(index);
        }
        if has_released {
            self.connections.mark_dirty(index);
        }
        is_listed
    }

    /// Lets a client go on if it waits because too much of its output is held.
    pub(super) fn end_wait_for_commit(&mut self, index: u32) {
        let id = self.core.clients.get(index as usize).map(|client| client.id);
        if let Some(id) = id.filter(|id| self.waits.get(*id).is_some_and(|wait| wait.until == Until::OutputIsCommitted))
        {
            self.waits.end(id);
        }
    }

    /// This node no longer leads an in-sync set. Closes the clients that may get a reply or a push which is not true.
    pub(super) fn on_set_left(&mut self) {
        let board = &self.core.stamps.board;
        let point = board.commit_point();
        if self.core.cluster.sync == SyncRole::Off && self.committed(point) > 0 {
            return;
        }
        // After a handover, all that has run is committed, and later requests wait at the gate.
        let is_handover = self.core.pause.holds_all_writes() && point.number >= board.last_for_log();
        let is_doubtful = |client: &Client, connection: &Connection| {
            let is_administering = client.last_command.is_some_and(|spec| spec.flags.has(Flags::ADMIN));
            let has_data_requests = connection.pending.len() > usize::from(is_administering);
            let has_new_output = client.writes.is_unchecked && !connection.output.is_empty();
            connection.awaits_commit() || !is_handover && (has_data_requests || has_new_output || gets_pushes(client))
        };
        let clients = self.core.clients.iter().filter(|(_, client)| !client.is_node());
        let doubtful = clients
            .filter(|(index, client)| self.connections.get(*index as u32).is_some_and(|own| is_doubtful(client, own)));
        for index in doubtful.map(|(index, _)| index as u32).collect::<Vec<_>>() {
            self.close_uncommitted(index);
        }
    }

    /// Closes a client without any more output.
    fn close_uncommitted(&mut self, index: u32) {
        let now_us = self.core.clock.monotonic_us();
        let Some(connection) = self.connections.get_mut(index).filter(|connection| !connection.is_shut) else { return };
        // Nothing leaves behind this, even if more replies come before the socket is shut down.
        connection.output.extend(b"\n");
        connection.hold_output(u64::MAX, now_us);
        let is_new = matches!(self.core.clients[index as usize].closing, None | Some(CloseReason::AfterReply));
        self.core.stats.uncommitted_disconnections += u64::from(is_new);
        self.close(index, CloseReason::Killed);
    }
}

/// Whether output that is no reply may be on its way to a client.
fn gets_pushes(client: &Client) -> bool {
    listens(client) || client.was_listening
}
