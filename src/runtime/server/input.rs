//! From received bytes to requests: parsing in place, reading ahead, and the cases in which a client's requests must
//! wait.

use super::CoreServer;
use super::message::Message;
use crate::base::client_ref::ClientRef;
use crate::engine::blocking;
use crate::engine::client::CloseReason;
use crate::resp::{
    LOOKAHEAD_MAX, Parse, ProtocolError, REQUEST_BYTES_MAX, Reply, ReplyBuffer, RequestLimits, RespVersion, Stopped,
};
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::tls::encryption;
use crate::runtime::features::{relocation, replication};
use crate::runtime::net::connection::Connection;

impl CoreServer {
    /// Takes bytes from a client's socket.
    #[inline]
    pub fn received(&mut self, index: u32, bytes: &[u8]) {
        match self.core.clients.get(index as usize).is_some_and(|client| client.is_tls) {
            true => encryption::input(self, index, bytes),
            false => self.input(index, bytes),
        }
    }

    /// Takes bytes that a client has sent, decrypted if it uses TLS, and runs the complete requests in them.
    pub fn input(&mut self, index: u32, chunk: &[u8]) {
        if self.core.clients.get(index as usize).is_some_and(|client| client.is_upstream) {
            return self.stream_input(index, chunk);
        }
        let Some(mut connection) = self.connections.get_mut(index as usize).and_then(Option::take) else { return };
        self.core.stats.received_bytes += chunk.len() as u64;
        self.core.stats.reads_processed += 1;
        let now = self.core.clock.unix();
        let client = &mut self.core.clients[index as usize];
        client.last_interaction = now;
        client.traffic.received_bytes += chunk.len() as u64;
        if client.closing.is_none() {
            self.consume(index, &mut connection, chunk);
            connection.received(chunk.len());
        }
        self.put_back(index, connection);
    }

    /// Takes bytes of the primary's replication stream.
    #[cold]
    fn stream_input(&mut self, index: u32, chunk: &[u8]) {
        let (bytes, now) = (chunk.len() as u64, self.core.clock.unix());
        self.core.stats.received_bytes += bytes;
        self.core.stats.replication_received_bytes += bytes;
        self.core.stats.reads_processed += 1;
        let client = &mut self.core.clients[index as usize];
        client.last_interaction = now;
        client.traffic.received_bytes += bytes;
        if client.closing.is_none() {
            replication::stream::input(self, index, chunk);
        }
    }

    /// Runs the requests that a client has sent while they had to wait.
    pub fn resume(&mut self, index: u32) {
        let Some(mut connection) = self.connections.get_mut(index as usize).and_then(Option::take) else { return };
        connection.is_released = false;
        if connection.awaits_answer() {
            return self.put_back(index, connection);
        }
        self.core.clients[index as usize].postponed = false;
        for request in std::mem::take(&mut connection.postponed) {
            if self.core.clients[index as usize].closing.is_some() {
                break;
            }
            self.request(index, &mut connection, &request.as_args());
        }
        self.consume(index, &mut connection, &[]);
        self.resumed.push(index);
        self.put_back(index, connection);
    }

    /// Like `resume`, for the first of these requests only. The others run in the next turn.
    pub fn run_first_postponed(&mut self, index: u32) {
        let Some(mut connection) = self.connections.get_mut(index as usize).and_then(Option::take) else { return };
        let mut requests = std::mem::take(&mut connection.postponed).into_iter();
        if let Some(first) = requests.next() {
            self.request(index, &mut connection, &first.as_args());
        }
        if connection.postponed.is_empty() {
            connection.is_released = true;
            self.released.push(index);
        }
        connection.postponed.extend(requests);
        self.put_back(index, connection);
    }

    /// Handles the end of a client's stream. Its requests still run, and it may still read the replies.
    ///
    /// While a client's requests wait, the core may not receive from it. It receives again when the wait is over, and
    /// then this is called again.
    pub fn peer_ended(&mut self, index: u32) {
        let is_tls = self.core.clients.get(index as usize).is_some_and(|client| client.is_tls);
        if is_tls && !encryption::peer_ended(self, index) {
            return self.close(index, CloseReason::Peer);
        }
        let Some(client) = self.core.clients.get(index as usize) else { return };
        let (who, is_blocked, is_postponed) = (client.caller(self.core.id).client, client.blocked, client.postponed);
        let has_footprint = client.has_footprint;
        let is_node = client.is_node();
        let is_held = self.connection(index).is_some_and(|connection| connection.is_held());
        if is_node || !is_held {
            // The end of another node's connection counts at once, even if its requests wait.
            return self.close(index, if is_blocked { CloseReason::Peer } else { CloseReason::AfterReply });
        }
        if is_postponed && self.is_client_pause_alone() {
            // As in Redis, requests that CLIENT PAUSE holds do not run if the client has gone.
            return self.close(index, CloseReason::AfterReply);
        }
        // The request may wait for something that never happens. Only the core that runs it knows.
        if has_footprint {
            relocation::tell_again_that_it_left(self, who);
            self.send_to_others(|| Message::PeerEnded(who));
        }
        self.end_wait(who);
    }

    /// Handles an error of a client's socket. Requests that only wait for earlier ones still run, because Redis would
    /// have run them at once.
    pub fn connection_broke(&mut self, index: u32) {
        encryption::peer_ended(self, index);
        let Some(client) = self.core.clients.get(index as usize) else { return };
        let goes_on = client.closing.is_none() && !client.blocked && !client.postponed;
        let has_requests = |connection: &Connection| {
            !connection.postponed.is_empty()
                || connection.is_released
                || connection.awaits_answer() && !connection.input.is_empty()
        };
        match self.connection(index).filter(|connection| goes_on && has_requests(connection)) {
            Some(connection) => {
                connection.is_broken = true;
                self.peer_ended(index);
            }
            None => self.close(index, CloseReason::Peer),
        }
    }

    /// Whether CLIENT PAUSE is the only reason why requests wait. If the node itself holds requests, or has released
    /// them in this turn, it is not.
    fn is_client_pause_alone(&self) -> bool {
        let core = &self.core;
        core.pause.until(core.clock.unix()).is_some()
            && !core.pause.is_of_node()
            && core.migration.held.is_none()
            && core.relocation.is_none()
            && !self.pause_changed
    }

    /// Ends the wait of a client that has gone, if it waits on this core.
    pub fn end_wait(&mut self, client: ClientRef) {
        let is_held = self.holds_wait_of(client);
        if is_held {
            if self.puts_off_end_of_wait(client) {
                return;
            }
            self.forget_held_wait(client);
        }
        if !blocking::forget(&mut self.core, client.id) && !is_held {
            return;
        }
        match client.core == self.core.id {
            true => self.waited_in_vain(client),
            false => self.mesh.send(client.core, Message::WaitedInVain(client)),
        }
    }

    /// Closes a client that has gone while its request waited. Its later requests do not run. It may still read the
    /// replies to the earlier ones.
    pub fn waited_in_vain(&mut self, client: ClientRef) {
        if self.core.own_client(client).is_none() {
            return;
        }
        self.close(client.index, CloseReason::AfterReply);
        if let Some(sequence) = self.connection(client.index).and_then(|connection| connection.awaited_sequence()) {
            self.deliver(ReplyTarget { client, sequence }, &mut ReplyBuffer::new());
        }
    }

    /// Gives a connection the messages that have come for it while its input was being run.
    pub fn give_late_pushes(&mut self, index: u32, connection: &mut Connection) {
        for (to, bytes) in std::mem::take(&mut self.late_pushes) {
            assert!(to == index, "one connection's input is run at a time");
            connection.push(&bytes);
        }
    }

    pub fn put_back(&mut self, index: u32, mut connection: Box<Connection>) {
        self.give_late_pushes(index, &mut connection);
        self.check_input(index, &mut connection);
        if !connection.output.is_empty() && !connection.is_dirty {
            connection.is_dirty = true;
            self.dirty.push(index);
        }
        self.connections[index as usize] = Some(connection);
        self.account(index);
        self.carry_out_effects();
    }

    /// Runs the complete requests in `chunk`. If no earlier input is left, they are parsed without a copy.
    fn consume(&mut self, index: u32, connection: &mut Connection, chunk: &[u8]) {
        if connection.is_held() {
            connection.input.extend_from_slice(chunk);
            return;
        }
        let taken = connection.parser.feed_large(chunk);
        let chunk = &chunk[taken..];
        if connection.input.is_empty() && taken == 0 {
            let used = self.run_requests(index, connection, chunk);
            connection.input.extend_from_slice(&chunk[used.consumed..used.kept]);
            return;
        }
        let mut input = std::mem::take(&mut connection.input);
        input.extend_from_slice(chunk);
        connection.input_used = connection.input_used.max(input.len());
        let used = self.run_requests(index, connection, &input);
        input.truncate(used.kept);
        input.drain(..used.consumed);
        connection.input = input;
    }

    /// Runs every complete request in `data`, until the client's requests must wait or it is closed. A few requests are
    /// parsed ahead, so that the CPU can load their keys at the same time.
    fn run_requests(&mut self, index: u32, connection: &mut Connection, data: &[u8]) -> Used {
        let mut at = 0;
        let mut parser = std::mem::take(&mut connection.parser);
        let mut ahead = std::mem::take(&mut self.ahead);
        let kept = loop {
            let client = &self.core.clients[index as usize];
            if client.closing.is_some() {
                break at; // nothing after QUIT or a fatal error is parsed
            }
            if connection.is_held() {
                break data.len();
            }
            // The limits for requests depend on AUTH. Before it, requests are parsed one at a time.
            let count = if client.authenticated { LOOKAHEAD_MAX } else { 1 };
            let limits = RequestLimits {
                bulk_bytes_max: self.core.config.proto_max_bulk_len,
                authenticated: client.authenticated,
            };
            let stopped = ahead.fill(&mut parser, data, &mut at, &limits, count);
            self.run_ahead(index, connection, &ahead, data);
            match stopped {
                Stopped::Full => {}
                Stopped::Single { bytes } => {
                    let args = parser.args(&data[at..]);
                    if !args.is_empty() && self.core.clients[index as usize].closing.is_none() {
                        self.request(index, connection, &args);
                    }
                    parser.next();
                    at += bytes;
                }
                Stopped::Other(Parse::Incomplete { keep }) => break at + keep,
                Stopped::Other(Parse::Request { .. }) => unreachable!("kept aside or single"),
                Stopped::Other(Parse::Error(_)) if connection.is_held() => {
                    // The error comes in its turn: the same bytes are parsed again when the earlier requests have run.
                    parser = Default::default();
                    break data.len();
                }
                Stopped::Other(Parse::Error(error)) => {
                    self.protocol_error(index, connection, error);
                    break at;
                }
            }
        };
        connection.parser = parser;
        self.ahead = ahead;
        Used { consumed: at.min(kept), kept }
    }

    fn protocol_error(&mut self, index: u32, connection: &mut Connection, error: ProtocolError) {
        if self.core.clients[index as usize].closing.is_some() {
            return;
        }
        let text = error.text();
        self.core.stats.error(&text);
        connection.reply_here(|out| Reply::new(out, RespVersion::V2).error(&text));
        self.close(index, CloseReason::AfterReply);
    }

    /// Applies `client-query-buffer-limit`. Also stops receiving from clients that have too much input or too many
    /// replies pending, and starts again when the replies have arrived. One that may wait for ever is received from, as in Redis: its end
    /// would not be seen.
    fn check_input(&mut self, index: u32, connection: &mut Connection) {
        let is_blocked = self.core.clients[index as usize].blocked;
        if connection.ends_pause() {
            self.resumed.push(index);
        } else if !connection.is_paused && !is_blocked && connection.is_overdue() {
            connection.is_paused = true;
            self.held.push(index);
        }
        let bytes = connection.input_bytes();
        if bytes == 0 {
            return;
        }
        if bytes as u64 > self.core.config.client_query_buffer_limit.min(REQUEST_BYTES_MAX) {
            self.core.stats.client_query_buffer_limit_disconnections += 1;
            self.close(index, CloseReason::QueryBufferLimit);
        } else if connection.is_held() && connection.is_full() && !is_blocked {
            self.held.push(index);
        }
    }
}

/// How the parser has used the input.
struct Used {
    /// The bytes up to here belong to requests that have run.
    consumed: usize,
    /// The bytes from `consumed` up to here must be kept for the next time.
    kept: usize,
}
