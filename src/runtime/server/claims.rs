//! The places of one core's clients in the line for memory (`engine::memory::line`).
//!
//! A client has at most one *claim* on each core. The claim keeps its ticket from the first large part of a request until that
//! request has run. It waits, or has a reservation. `needs` says what each kind of work asks for.

use std::ops::Range;

use super::connections::Connections;
use super::lending::Lending;
use super::slow_clients::is_held_back;
use super::waits::{Until, Waits};
use super::{CoreServer, limits};
use crate::base::client_ref::ClientRef;
use crate::engine::core::Core;
use crate::engine::memory::{Head, LARGE_WORK_BYTES, Need, OwnLine, Purpose, Reservation, Short};
use crate::engine::memory_limit;
use crate::runtime::net::connection::InputRoom;

/// An upload that has not grown by [`LARGE_WORK_BYTES`] for so long loses its claim. Its client may be waiting for something else,
/// even for a reply on another connection.
const UPLOAD_IDLE_MS: u64 = 500;
/// The same for a pipeline, whose client then begins to read. Nobody waits for longer for a huge write to run, either.
const IDLE_MS: u64 = 1000;

/// The claims of one core, the oldest first.
#[derive(Default)]
pub struct Claims {
    claims: Vec<Claim>,
    /// What the stream of a primary waits for, and since which monotonic millisecond. It comes before all clients.
    stream_wait: Option<(usize, u64)>,
}

struct Claim {
    client: ClientRef,
    ticket: u64,
    /// Tells the requests of one client apart.
    request: u64,
    need: Need,
    state: State,
    /// In monotonic milliseconds: when it was first granted, and when it began to wait, or last made progress.
    granted_ms: Option<u64>,
    since_ms: u64,
}

enum State {
    /// It is about to ask for the first time.
    New,
    Waiting,
    /// Its input may grow to `until_bytes`.
    Granted {
        reservation: Option<Reservation>,
        until_bytes: usize,
    },
}

impl Claim {
    /// Whether its client has a wait for it. A pipeline has none, and asks again at each tick.
    fn holds_client(&self) -> bool {
        matches!(self.state, State::Waiting) && self.need.purpose != Purpose::Pipeline
    }

    fn is_for_input(&self) -> bool {
        matches!(self.need.purpose, Purpose::Upload | Purpose::Pipeline)
    }

    /// Asks the line. Returns true if the work may go on.
    fn ask(&mut self, core: &Core, connections: &mut Connections) -> bool {
        let now_ms = core.time.clock.monotonic_us() / 1000;
        let result = core.memory.reserve(self.ticket, self.client.id, self.need);
        let is_granted = result.is_ok();
        if is_granted || !matches!(self.state, State::Waiting) {
            self.since_ms = now_ms;
        }
        self.granted_ms = self.granted_ms.or(is_granted.then_some(now_ms));
        let until_bytes = self.need.own_bytes.saturating_add(self.need.step_bytes());
        self.state = match result {
            Ok(reservation) => State::Granted { reservation: Some(reservation), until_bytes },
            Err(Short) => State::Waiting,
        };
        if let Some(connection) = connections.of(core, self.client) {
            connection.input.room = match (is_granted, self.is_for_input()) {
                (false, _) => InputRoom::Awaited,
                (true, true) => InputRoom::Granted,
                (true, false) => InputRoom::Unclaimed,
            };
        }
        is_granted
    }

    /// Whether its work still waits, grows or runs.
    fn is_needed(&self, core: &Core, connections: &mut Connections, waits: &Waits, lending: &Lending) -> bool {
        if self.holds_client() {
            let until = Until::RoomIsReserved(self.need.purpose);
            return waits.get(self.client.id).is_some_and(|wait| wait.until == until && !wait.is_over());
        }
        if self.need.purpose == Purpose::Reply {
            // It is used as soon as it is granted, or when its work has got the keys of other cores.
            return lending.has_work_of(self.client);
        }
        let Some(connection) = connections.of(core, self.client) else { return false };
        let now_ms = core.time.clock.monotonic_us() / 1000;
        match self.need.purpose {
            Purpose::Pipeline if matches!(self.state, State::Waiting) => {
                core.memory.work.is_short() && is_held_back(&core.clients[self.client.index as usize], connection)
            }
            Purpose::Upload => now_ms < self.since_ms + UPLOAD_IDLE_MS,
            Purpose::Pipeline => now_ms < self.since_ms + IDLE_MS,
            Purpose::Copies => connection.pending.has_running(),
            Purpose::Reply | Purpose::Job => false,
        }
    }
}

impl Claims {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.claims.is_empty() && self.stream_wait.is_none()
    }

    /// The tickets of all claims, if there are any.
    #[inline]
    pub fn tickets(&self) -> Option<Range<u64>> {
        Some(self.claims.first()?.ticket..self.claims.last()?.ticket + 1)
    }

    fn place_of(&self, client: ClientRef) -> Option<usize> {
        self.claims.iter().position(|claim| claim.client.id == client.id)
    }

    /// The purpose of this client's claim.
    #[inline]
    pub fn purpose_of(&self, client: ClientRef) -> Option<Purpose> {
        self.claims.iter().find(|claim| claim.client.id == client.id).map(|claim| claim.need.purpose)
    }

    /// The clients whose input is growing, each with the monotonic millisecond at which its claim was first granted.
    pub fn uploaders(&self) -> impl Iterator<Item = (ClientRef, u64)> {
        let growing = self.claims.iter().filter(|claim| claim.is_for_input() && !claim.holds_client());
        growing.filter_map(|claim| Some((claim.client, claim.granted_ms?)))
    }

    /// Notes that the input of a client's request has grown to so many bytes. Returns false unless its reservation covers more.
    pub fn covers(&mut self, core: &Core, client: ClientRef, request: u64, input_bytes: usize) -> bool {
        let found = self.place_of(client).map(|place| &mut self.claims[place]);
        let Some(claim) = found.filter(|claim| claim.request == request && claim.is_for_input()) else { return false };
        let State::Granted { reservation: Some(reservation), until_bytes } = &mut claim.state else { return false };
        reservation.shrink_to(until_bytes.saturating_sub(input_bytes));
        if input_bytes >= claim.need.own_bytes + LARGE_WORK_BYTES {
            claim.need.own_bytes = input_bytes;
            claim.since_ms = core.time.clock.monotonic_us() / 1000;
        }
        input_bytes < *until_bytes
    }

    /// Takes the reservation out of a claim that has been granted. The claim keeps its place.
    pub fn take_reservation(&mut self, client: ClientRef) -> Option<Reservation> {
        let place = self.place_of(client)?;
        let State::Granted { reservation, .. } = &mut self.claims[place].state else { return None };
        reservation.take()
    }

    /// Ends the claim of a client that does not wait for it.
    pub fn release(&mut self, core: &Core, connections: &mut Connections, client: ClientRef) {
        if let Some(place) = self.place_of(client).filter(|place| !self.claims[*place].holds_client()) {
            // The other cores learn of new values before their reservation ends.
            memory_limit::publish(core);
            self.claims.remove(place);
            connections.of(core, client).into_iter().for_each(|own| own.input.room = InputRoom::Unclaimed);
        }
    }

    /// Ends the claims whose work has run, is idle, or waits for something else. Returns their clients that are on this core.
    pub fn release_unneeded(
        &mut self,
        core: &Core,
        connections: &mut Connections,
        waits: &Waits,
        lending: &Lending,
    ) -> Vec<ClientRef> {
        let mut ended = Vec::new();
        self.claims.retain(|claim| {
            let is_needed = claim.is_needed(core, connections, waits, lending);
            if let Some(connection) = connections.of(core, claim.client).filter(|_| !is_needed) {
                connection.input.room = InputRoom::Unclaimed;
                ended.push(claim.client);
            }
            is_needed
        });
        ended
    }

    /// Notes what the stream of a primary waits for. `None` if it does not wait.
    pub fn follow_stream(&mut self, wanted_bytes: Option<usize>, now_ms: u64) {
        self.stream_wait = wanted_bytes.map(|bytes| (bytes, self.stream_wait.map_or(now_ms, |(_, since_ms)| since_ms)));
    }

    /// The reservations of the requests that are about to run. Others may wait for them as for replies.
    pub fn running_bytes(&self, now_ms: u64) -> usize {
        let bytes_of = |claim: &Claim| match &claim.state {
            State::Granted { reservation: Some(own), .. } if now_ms < claim.since_ms + IDLE_MS => own.bytes(),
            _ => 0,
        };
        self.claims.iter().filter(|claim| !claim.is_for_input()).map(bytes_of).sum()
    }

    /// This core's part of the line.
    pub fn line(&self, core: &Core) -> OwnLine {
        if let Some((wanted_bytes, since_ms)) = self.stream_wait {
            let head = Head { ticket: 0, client_id: 0, wanted_bytes, backstop_bytes: wanted_bytes, is_write: true };
            return OwnLine { head, wait: Some((since_ms, 0)), waiters_count: 1 };
        }
        let head_of = |claim: &Claim| {
            let is_write = claim.need.purpose != Purpose::Reply;
            let awaits_backstop = claim.holds_client() && is_write && core.memory.awaits_backstop(claim.need);
            Head {
                ticket: claim.ticket,
                client_id: claim.client.id,
                wanted_bytes: if claim.holds_client() { claim.need.bytes } else { 0 },
                backstop_bytes: if awaits_backstop { claim.need.step_bytes() } else { 0 },
                is_write,
            }
        };
        let waits =
            self.claims.iter().filter(|claim| claim.holds_client()).map(|claim| (claim.since_ms, claim.client.id));
        OwnLine {
            head: self.claims.first().map_or(Head::NONE, head_of),
            waiters_count: waits.clone().count(),
            wait: waits.reduce(|(first_ms, _), (other_ms, _)| (first_ms.min(other_ms), 0)),
        }
    }
}

/// Asks for memory for a client's work on this core. Returns false if the work must wait. Unless it is a pipeline, the caller then
/// lets the client wait for [`Until::RoomIsReserved`], and asks again when that wait has ended.
pub fn ask(server: &mut CoreServer, client: ClientRef, request: u64, need: Need) -> bool {
    let CoreServer { core, limits, waits, .. } = server;
    let now_ms = core.time.clock.monotonic_us() / 1000;
    let claims = &mut limits.claims.claims;
    let place = claims.iter().position(|claim| claim.client.id == client.id);
    if let Some(known) = place.map(|place| &claims[place]) {
        let is_same = (known.request, known.need.purpose) == (request, need.purpose);
        if is_same && !known.is_for_input() && matches!(known.state, State::Granted { .. }) {
            return true;
        }
        if known.holds_client() {
            // That work asks again.
            waits.end(client.id);
        }
    }
    let place = match place {
        Some(place) if claims[place].request == request => place,
        _ => {
            place.into_iter().for_each(|place| drop(claims.remove(place)));
            let ticket = core.memory.ledger().next_ticket();
            claims.push(Claim { client, ticket, request, need, state: State::New, granted_ms: None, since_ms: now_ms });
            claims.len() - 1
        }
    };
    (claims[place].need, claims[place].state) = (need, State::New);
    limits.note_large_client();
    publish(server);
    if server.core.memory.backstop().is_due(now_ms) {
        server.follow_backstop();
    }
    let is_granted = server.limits.claims.claims[place].ask(&server.core, &mut server.connections);
    publish(server);
    is_granted
}

/// Tells the other cores of this one's claims, and brings its budget up to date.
pub fn publish(server: &mut CoreServer) {
    server.core.memory.work.set_own_line(server.limits.claims.line(&server.core));
    memory_limit::update_budget(&mut server.core);
}

/// Ends the wait of the oldest client with one of these tickets that may go on, and leaves only the later tickets. Returns false
/// if there is none.
pub fn end_next_wait(server: &mut CoreServer, tickets: &mut Range<u64>) -> bool {
    let is_due = |claim: &Claim| claim.holds_client() && tickets.contains(&claim.ticket);
    if !server.limits.claims.claims.iter().any(is_due) {
        return false;
    }
    limits::measure_work(server);
    let CoreServer { core, connections, limits, waits, .. } = server;
    let mut waiting = limits.claims.claims.iter_mut().filter(|claim| is_due(claim));
    let granted = waiting.find_map(|claim| claim.ask(core, connections).then_some((claim.client, claim.ticket)));
    let Some((client, ticket)) = granted else { return false };
    tickets.start = ticket + 1;
    waits.end(client.id);
    publish(server);
    true
}
