//! The receives of the turn loop: when they start and stop, and which turn takes their bytes.

use super::Worker;
use crate::cluster::view::SyncRole;
use crate::engine::client::Client;
use crate::runtime::features;
use crate::runtime::io::backend::{Backend, Completion, Operation, RECEIVE_BUFFER_BYTES};
use crate::runtime::net::connection::Connection;
use crate::runtime::net::read_budget::Verdict;
use crate::runtime::server::backstop;

impl<B: Backend> Worker<B> {
    /// Handles a completion of the receive of connection `index`.
    #[inline]
    pub(super) fn handle_receive(&mut self, index: u32, completion: Completion) {
        let core = &self.server.core;
        let is_of_primary = core.view.replication.role.is_replica()
            && core.clients.get(index as usize).is_some_and(|client| client.is_upstream);
        // Only in sync mode does each write wait for the replica.
        match is_of_primary && core.view.cluster.sync == SyncRole::Off {
            true => self.idle.polling.input.note_unawaited(),
            false => self.idle.polling.input.note_receive(index, || core.stats.received_bytes + core.stats.sent_bytes),
        }
        match self.is_stream(index, completion) {
            true => self.receive_stream(index, completion),
            false => self.receive(index, completion, completion.result.max(0) as u32),
        }
    }

    /// Handles a completion of a receive now or in a later turn. `counted_bytes` count against the read budget.
    #[inline]
    fn receive(&mut self, index: u32, completion: Completion, counted_bytes: u32) {
        match self.read_budgets.judge(index, counted_bytes, !completion.more) {
            Verdict::Take => return self.on_received(index, completion),
            Verdict::Defer => {}
            Verdict::DeferAndStop => self.backend.cancel(Operation::Receive(index)),
        }
        self.deferred.push(completion);
    }

    /// Whether this is a full buffer of the stream of another node. Less than that always fits into the read budget.
    #[inline]
    fn is_stream(&self, index: u32, completion: Completion) -> bool {
        completion.result >= RECEIVE_BUFFER_BYTES as i32
            && self.server.core.clients.get(index as usize).is_some_and(Client::is_node)
    }

    #[inline(never)]
    fn receive_stream(&mut self, index: u32, completion: Completion) {
        let is_free = self.stream_share.has_time() && !self.read_budgets.is_behind(index);
        let begun_ns = self.server.core.time.nanos.now_ns();
        self.receive(index, completion, if is_free { 1 } else { completion.result.unsigned_abs() });
        self.stream_share
            .spend(self.server.core.time.nanos.now_ns().saturating_sub(begun_ns), completion.result.unsigned_abs());
    }

    /// Runs the requests in received bytes, and handles the end of a receive.
    fn on_received(&mut self, index: u32, completion: Completion) {
        if let Some(buffer) = completion.buffer {
            let length = completion.result.max(0) as usize;
            self.server.received(index, self.backend.received(buffer, length));
            self.backend.recycle(buffer);
        }
        if completion.more {
            // Bytes that arrive slowly are cheapest in a stream, whatever they belong to.
            let is_full = completion.result == RECEIVE_BUFFER_BYTES as i32;
            if is_full && self.server.connections.get_mut(index).is_some_and(Connection::must_end_stream) {
                self.backend.cancel(Operation::Receive(index));
            }
            return;
        }
        let Some(connection) = self.server.connections.get_mut(index) else { return };
        // SAFETY: this is the last completion of the connection's receive.
        let (in_place_bytes, room) = unsafe { connection.end_receive(completion.result) };
        if in_place_bytes > 0 {
            self.server.received_in_place(index, in_place_bytes);
        }
        let room_bytes = room.as_ref().map(|room| room.capacity());
        if let Some(room) = room {
            self.server.received_in_room(index, room);
        }
        match -completion.result {
            ..0 if let Some(room_bytes) = room_bytes => {
                self.resume_stream(index, completion.result as usize, room_bytes)
            }
            libc::ENOBUFS if self.read_budgets.has_received(index) => self.starved.add(index),
            libc::ENOBUFS => self.starved.add_refused(index),
            // The core had stopped receiving from this client.
            libc::ECANCELED => self.resume_in_order(index),
            0 => self.server.peer_ended(index),
            _ if completion.result > 0 => self.resume_in_order(index),
            _ => self.server.connection_broke(index),
        }
        self.server.remove_if_finished(index);
    }

    /// Receives what a broken socket still has. The connection then ends as if its peer had closed it.
    pub(super) fn receive_to_end(&mut self, index: u32) {
        if self.server.connections.at(index).note_broken() {
            self.backend.cancel(Operation::Receive(index));
        }
    }

    /// Lets the next connections that wait for buffers receive again.
    pub(super) fn resume_starved(&mut self) {
        if self.starved.is_active() {
            self.starved.take_next().into_iter().for_each(|index| self.resume_receiving(index));
        }
    }

    /// Lets a connection receive again, but not before those that wait for buffers.
    fn resume_in_order(&mut self, index: u32) {
        if !self.starved.is_active() {
            self.resume_receiving(index);
        } else if self.server.connections.get_mut(index).is_some_and(|connection| !connection.receiving) {
            self.starved.add(index);
        }
    }

    pub(super) fn resume_receiving(&mut self, index: u32) {
        if self.server.connections.may_receive(&self.server.core, index)
            && !features::pauses_receiving(&self.server, index)
            && self.server.connections.get(index).is_some_and(|c| !c.is_shut && !c.receiving)
        {
            self.start_receive(index);
        }
    }

    fn start_receive(&mut self, index: u32) {
        backstop::slow_down(&mut self.server, index);
        let max_bytes = self.stream_share.receive_bytes();
        let room = self.server.lend_room(index, max_bytes);
        let connection = self.server.connections.at(index);
        match room {
            Some(room) => connection.start_receive_in_room(&mut self.backend, index, room, max_bytes),
            None => connection.start_receive(&mut self.backend, index, &mut self.read_budgets),
        }
    }

    /// Starts to receive from new connections, and resumes or stops it for others.
    pub(super) fn update_receives(&mut self) {
        while let Some(index) = self.server.connections.moved_away.pop() {
            self.backend.cancel(Operation::PeerEnded(index));
        }
        while let Some((index, descriptor)) = self.server.connections.added.pop() {
            // It has counted as receiving so far, which has kept it from being removed.
            self.server.connections.at(index).receiving = false;
            self.start_receive(index);
            if self.server.core.clients.get(index as usize).is_some_and(Client::is_on_unix_socket) {
                self.backend.await_end(index, descriptor);
            }
        }
        while let Some(index) = self.server.connections.resumed.pop() {
            self.resume_in_order(index);
        }
        while let Some(index) = self.server.connections.paused.pop() {
            if self.server.connections.get_mut(index).is_some_and(|connection| connection.receiving) {
                self.backend.cancel(Operation::Receive(index));
            }
        }
    }
}
