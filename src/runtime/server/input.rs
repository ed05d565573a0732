//! From received bytes to requests: parsing in place, reading ahead, and the end of a client's input.

use bytes::BytesMut;

use super::CoreServer;
use super::limits;
use super::message::Departure;
use super::waits::Until;
use crate::base::client_ref::ClientRef;
use crate::engine::client::{Client, CloseReason, WaitState};
use crate::engine::core::Core;
use crate::engine::gate;
use crate::engine::memory::LARGE_WORK_BYTES;
use crate::resp::{
    ArgsBuf, LOOKAHEAD_MAX, Parse, ProtocolError, REQUEST_BYTES_MAX, Reply, RequestLimits, RespVersion, Stopped,
};
use crate::runtime::features::replication;
use crate::runtime::features::tls::encryption;

/// When one run of a client's requests has made this much output, the rest waits for the next turn. So the output
/// limits and `maxmemory-clients` apply before a pipeline can exceed them by far.
const OUTPUT_PER_RUN_BYTES: usize = 1 << 20;

/// A client that has closed its socket looks like one that has only ended its input. If it waits this long after that,
/// others may have pushed elements meanwhile that it would take and never get.
const GONE_AFTER_MS: u64 = 100;

/// One run of a client's requests.
#[derive(Clone, Copy)]
pub struct InputRun {
    pub client: ClientRef,
    /// The run ends when `Connection::unsent_bytes` exceeds this.
    pub output_max_bytes: usize,
}

impl CoreServer {
    /// Takes bytes from a client's socket.
    #[inline]
    pub fn received(&mut self, index: u32, bytes: &[u8]) {
        match self.core.clients.get(index as usize).is_some_and(|client| client.is_tls) {
            true => encryption::input(self, index, bytes),
            false => self.input(index, bytes),
        }
    }

    /// Counts bytes that the backend has appended to a client's large argument, and applies the limits.
    pub fn received_in_place(&mut self, index: u32, length: usize) {
        let Some(client) = count_input(&mut self.core, index, length) else { return };
        if self.core.clients[index as usize].closing.is_none() {
            self.end_run(client, length);
        }
    }

    /// Returns the memory for the next receive of the link to the primary. `None` for other connections, and with TLS.
    pub fn lend_room(&mut self, index: u32, wanted_bytes: usize) -> Option<BytesMut> {
        self.core.clients.get(index as usize).filter(|client| client.is_upstream && !client.is_tls)?;
        replication::stream::lend_room(self, index, wanted_bytes)
    }

    /// Takes that memory back, with the bytes that the backend has written to it.
    pub fn received_in_room(&mut self, index: u32, room: BytesMut) {
        if !room.is_empty() {
            count_input(&mut self.core, index, room.len());
            self.core.stats.replication_received_bytes += room.len() as u64;
        }
        if self.core.clients[index as usize].closing.is_none() {
            replication::stream::input_in_place(self, index, room);
        }
    }

    /// Takes bytes that a client has sent, decrypted if it uses TLS, and runs the complete requests in them.
    pub(super) fn input(&mut self, index: u32, chunk: &[u8]) {
        let Some(client) = count_input(&mut self.core, index, chunk.len()) else { return };
        let own = &self.core.clients[index as usize];
        if own.is_upstream {
            self.core.stats.replication_received_bytes += chunk.len() as u64;
            if own.closing.is_none() {
                replication::stream::input(self, index, chunk);
            }
        } else if own.closing.is_none() {
            replication::stream::apply_if_due(self);
            let connection = self.connections.at(index);
            if connection.is_waiting {
                let taken = connection.input.parser.feed_large(chunk);
                connection.input.append(&chunk[taken..]);
            } else {
                let run = self.begin_run(client);
                self.parse(run, chunk);
            }
            self.end_run(client, chunk.len());
        }
    }

    /// Runs the requests that a client has sent while it had to wait.
    pub(super) fn resume_input(&mut self, client: ClientRef) {
        let (now_ms, connection) = (self.core.time.clock.monotonic_us() / 1000, self.connections.at(client.index));
        if let Some(ended_ms) = connection.input_ended_ms.take() {
            connection.may_have_gone |= now_ms - ended_ms > GONE_AFTER_MS;
        }
        let run = self.begin_run(client);
        while self.run_parsed(run) {}
        if self.connections.may_run(&self.core, client.index) {
            self.parse(run, &[]);
        }
        self.connections.resume_receiving(client.index);
        self.end_run(client, 0);
    }

    /// Runs only the request that has waited for the barrier or the merge. The later ones run in the next turn.
    pub(super) fn run_first_parsed(&mut self, client: ClientRef) {
        self.waiting().remove(client);
        let run = self.begin_run(client);
        self.run_parsed(run);
        self.waiting().begin(client, Until::NextTurn);
        self.end_run(client, 0);
    }

    #[inline(always)]
    pub(super) fn begin_run(&mut self, client: ClientRef) -> InputRun {
        self.core.begin_requests();
        self.core.update_stalls();
        self.mesh.take_filled();
        InputRun { client, output_max_bytes: self.connections.at(client.index).unsent_bytes() + OUTPUT_PER_RUN_BYTES }
    }

    /// Applies the limits of a client's input, of which `received_bytes` are new, and schedules its output.
    #[inline(always)]
    fn end_run(&mut self, client: ClientRef, received_bytes: usize) {
        let index = client.index;
        let connection = self.connections.at(index);
        let (has_too_many, input_bytes) =
            (connection.has_too_many_pending(received_bytes), connection.input.len_bytes());
        if has_too_many {
            self.waiting().begin(client, Until::RepliesHaveArrived);
        }
        self.waiting().charge_for_input(client);
        if input_bytes > 0 {
            if input_bytes as u64
                > request_limit(&self.core.clients[index as usize], self.core.view.config.client_query_buffer_limit)
                    .min(REQUEST_BYTES_MAX)
            {
                self.core.stats.client_query_buffer_limit_disconnections += 1;
                self.departures().close(index, CloseReason::QueryBufferLimit);
            } else if !self.connections.may_receive(&self.core, index) {
                self.connections.pause_receiving(&self.core, index);
            }
        }
        self.connections.mark_dirty(index);
        self.carry_out_effects();
        let is_large = input_bytes + self.connections.at(index).output_bytes() >= LARGE_WORK_BYTES;
        if self.limits.is_charging && (is_large || !self.limits.is_idle()) {
            limits::after_run(self, client);
        }
    }

    /// Begins the first request that is parsed already. Returns false if there is none, or the client must wait.
    fn run_parsed(&mut self, run: InputRun) -> bool {
        let index = run.client.index;
        let next =
            self.connections.may_run(&self.core, index).then(|| self.connections.at(index).input.parsed.pop_front());
        let Some(request) = next.flatten() else { return false };
        let has_begun = self.request(run, &request.as_args());
        if !has_begun {
            self.connections.at(index).input.parsed.push_front(request);
        }
        has_begun
    }

    /// Runs the complete requests in the client's buffer and in `chunk`. If the buffer is empty, they are not copied.
    #[inline(always)]
    fn parse(&mut self, run: InputRun, chunk: &[u8]) {
        let index = run.client.index;
        let input = &mut self.connections.at(index).input;
        let taken = input.parser.feed_large(chunk);
        let chunk = &chunk[taken..];
        if input.is_buffer_empty() && taken == 0 {
            let unused = self.run_requests(run, chunk);
            if !unused.is_empty() {
                self.connections.at(index).input.append(&chunk[unused]);
            }
            return;
        }
        input.append(chunk);
        if input.has_huge_request() && !self.run_huge_request(run) {
            return;
        }
        let (buffer, start) = self.connections.at(index).input.lend();
        let unused = self.run_requests(run, &buffer[start..]);
        let input = &mut self.connections.at(index).input;
        input.give_back(buffer, start + unused.start..start + unused.end);
        if self.core.memory.work.is_short() {
            input.trim();
        }
    }

    /// Runs the huge request in the client's buffer if it is complete. Returns false if the client must then wait or is closed.
    #[cold]
    fn run_huge_request(&mut self, run: InputRun) -> bool {
        let index = run.client.index;
        let limits = self.request_limits(index);
        let Some(request) = self.connections.at(index).input.take_huge_request(&limits) else { return true };
        gate::note_large_request(&mut self.core, run.client, &request.as_args());
        self.connections.at(index).input.parsed.push_back(request);
        while self.run_parsed(run) {}
        self.connections.may_run(&self.core, index)
    }

    #[inline(always)]
    fn request_limits(&self, index: u32) -> RequestLimits {
        let client = &self.core.clients[index as usize];
        let bulk_bytes_max = request_limit(client, self.core.view.config.proto_max_bulk_len);
        RequestLimits { bulk_bytes_max, authenticated: client.authenticated }
    }

    /// Runs the complete requests in `data` until the client must wait or is closed. Returns the bytes that must be
    /// kept. A few requests are parsed ahead, so that the CPU can load their keys at the same time.
    fn run_requests(&mut self, run: InputRun, data: &[u8]) -> std::ops::Range<usize> {
        let (index, mut at) = (run.client.index, 0);
        let mut ahead = self.ahead.take().unwrap_or_default();
        let end = loop {
            let limits = self.request_limits(index);
            // The limits for requests depend on AUTH. Before it, requests are parsed one at a time.
            let count = if limits.authenticated { LOOKAHEAD_MAX } else { 1 };
            let batch_start = at;
            let stopped = ahead.fill(&mut self.connections.at(index).input.parser, data, &mut at, &limits, count);
            let begun_count = self.run_ahead(run, &ahead, data);
            if at - batch_start >= self.core.observed.thresholds().large_request_bytes {
                for place in 0..ahead.len() {
                    gate::note_large_request(&mut self.core, run.client, &ahead.request(place, data));
                }
            }
            if begun_count < ahead.len() {
                let waiting = (begun_count..ahead.len()).map(|place| ArgsBuf::from(&ahead.request(place, data)));
                self.connections.at(index).input.parsed.extend(waiting);
            }
            match stopped {
                Stopped::Full => {}
                Stopped::Single { bytes } => {
                    self.run_single(run, &data[at..]);
                    at += bytes;
                }
                Stopped::Other(Parse::Incomplete { keep }) => break at + keep,
                Stopped::Other(Parse::Request { .. }) => unreachable!("a complete request is kept or single"),
                Stopped::Other(Parse::Error(error)) if self.connections.may_run(&self.core, index) => {
                    self.protocol_error(index, error)
                }
                // The error comes in its turn: the same bytes are parsed again when the earlier requests have run.
                Stopped::Other(Parse::Error(_)) => self.connections.at(index).input.parser = Default::default(),
            }
            if !self.connections.may_run(&self.core, index) {
                // Nothing after QUIT or a protocol error is ever parsed.
                break if self.core.clients[index as usize].closing.is_some() { at } else { data.len() };
            }
        };
        self.ahead = Some(ahead);
        at.min(end)..end
    }

    /// Begins the request at the start of `data` whose arguments the parser holds, or keeps it until the client may go on.
    #[inline(never)]
    fn run_single(&mut self, run: InputRun, data: &[u8]) {
        let index = run.client.index;
        let mut parser = std::mem::take(&mut self.connections.at(index).input.parser);
        let args = parser.args(data);
        if !(args.is_empty() || self.connections.may_run(&self.core, index) && self.request(run, &args)) {
            self.connections.at(index).input.parsed.push_back(ArgsBuf::from(&args));
        }
        gate::note_large_request(&mut self.core, run.client, &args);
        parser.next();
        self.connections.at(index).input.parser = parser;
    }

    #[cold]
    fn protocol_error(&mut self, index: u32, error: ProtocolError) {
        let client = &self.core.clients[index as usize];
        if client.is_node() {
            // The other node would take a reply for a command of the stream.
            tracing::warn!("Protocol error on the link of another node, disconnecting it: addr={}", client.peer);
            return self.departures().close(index, CloseReason::Killed);
        }
        let text = error.text();
        self.core.stats.error(&text);
        self.connections.at(index).reply(|out| Reply::new(out, RespVersion::V2).error(&text));
        self.departures().close(index, CloseReason::AfterReply);
    }

    /// Handles the end of a client's input. Its requests still run, and it may still read the replies.
    ///
    /// If the client waits, the core receives from it again when the wait is over, and then this is called again.
    pub fn peer_ended(&mut self, index: u32) {
        let is_tls = self.core.clients.get(index as usize).is_some_and(|client| client.is_tls);
        if is_tls && !encryption::peer_ended(self, index) {
            return self.departures().close(index, CloseReason::Peer);
        }
        let Some(own) = self.core.clients.get(index as usize) else { return };
        let client = ClientRef { core: self.core.view.id, index, id: own.id };
        let wait = self.waits.get(client.id);
        if wait.is_none() && own.closing.is_none() && !own.is_node() && self.await_last_pushes(client) {
            return;
        }
        let (own, wait) = (&self.core.clients[index as usize], self.waits.get(client.id));
        // The end of another node's connection counts at once, even if its requests wait.
        if own.is_node() || wait.is_none() {
            let reason = if own.may_be_blocked() { CloseReason::Peer } else { CloseReason::AfterReply };
            return self.departures().close(index, reason);
        }
        let is_paused =
            own.wait == WaitState::Paused && wait.is_some_and(|wait| !wait.is_over() && wait.work.is_empty());
        if is_paused
            && self.core.stalls.drops_abandoned_requests(&self.core.view, &self.core.time.clock)
            && !self.has_pause_changed
        {
            // Redis does this for CLIENT PAUSE. The client may have given up, and repeated its writes elsewhere.
            self.departures().close(index, CloseReason::AfterReply);
        } else if own.may_be_blocked() {
            self.departures().announce(client, Departure::InputEnded);
        } else {
            self.connections.at(index).input_ended_ms.get_or_insert(self.core.time.clock.monotonic_us() / 1000);
        }
    }

    /// Handles an error of a client's socket. Requests that only wait for earlier ones still run, because Redis would
    /// have run them at once.
    pub fn connection_broke(&mut self, index: u32) {
        encryption::peer_ended(self, index);
        let Some(own) = self.core.clients.get(index as usize) else { return };

        let connection = self.connections.at(index);
        if own.closing.is_none()
            && own.wait == WaitState::None
            && connection.is_waiting
            && connection.input.has_requests()
        {
            connection.may_have_gone = true;
            self.peer_ended(index);
        } else {
            self.departures().close(index, CloseReason::Peer);
        }
    }
}

/// Adds received bytes to the statistics. Returns the client, if it exists.
#[inline(always)]
fn count_input(core: &mut Core, index: u32, length: usize) -> Option<ClientRef> {
    let own = core.clients.note_activity(index)?;
    core.stats.received_bytes += length as u64;
    core.stats.reads_processed += 1;
    own.last_interaction = core.time.clock.monotonic();
    own.traffic.received_bytes += length as u64;
    own.traffic.reads_count += 1;
    Some(ClientRef { core: core.view.id, index, id: own.id })
}

/// A limit for the requests of a client. A slot that moves here may have a value that was built from many requests.
#[inline]
fn request_limit(client: &Client, configured_bytes: u64) -> u64 {
    if client.migration.is_some() { REQUEST_BYTES_MAX } else { configured_bytes }
}
