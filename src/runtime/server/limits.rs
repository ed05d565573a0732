//! Keeps the account of what one core's clients take, and applies `maxmemory`, `maxmemory-work` and `maxmemory-clients`.

use super::connections::Connections;
use super::huge_writes::Claims;
use super::message::Message;
use super::tick::report;
use super::uploads::{self, Uploaders};
use super::waits::Until;
use super::work::Work;
use super::{CoreServer, congestion, reservations};
use crate::base::client_ref::ClientRef;
use crate::base::guards::Guard;
use crate::base::simulated;
use crate::base::system_memory::{self, AvailableMemory};
use crate::engine::attention;
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::{Core, Effect};
use crate::engine::memory::{self, Braked, Charge, LARGE_WORK_BYTES, Transit};
use crate::engine::memory_limit;
use crate::resp::SHARED_BYTES_MIN;
use crate::runtime::features::{defragmentation, replication};
use crate::runtime::process::pages::{self, EagerRelease};

/// The available memory is measured so often, and at each tick while the work takes much of it.
const MEASURE_EVERY_MS: u64 = 1000;
/// The brake can begin in each turn, but [`end_streams`] walks all clients.
const END_STREAMS_EVERY_MS: u64 = 100;

/// One core's state of the memory limits.
#[derive(Default)]
pub struct Limits {
    /// Whether this core must still free memory that it was asked to free.
    pub is_evicting: bool,
    /// Whether clients are charged. They are while one of the next two fields is set.
    pub is_charging: bool,
    /// `maxmemory-clients` and whether there was a budget for work, at the end of the last turn.
    clients_limit_bytes: Option<u64>,
    has_budget: bool,
    /// The sum of this core's clients.
    charged: Charge,
    /// Some of them has a large request, reply or transaction, or had at the last [`measure_work`].
    has_large_clients: bool,
    /// No client of this core that may be closed takes more. Other cores compare their clients with it.
    largest_bytes: u64,
    /// The most that one of them has taken in this round of `client_walk`.
    round_largest_bytes: u64,
    /// What the core had allocated when it last applied `maxmemory-clients`.
    checked_bytes: i64,
    release: EagerRelease,
    uploaders: Uploaders,
    pub(super) claims: Claims,
    /// The monotonic millisecond from which [`end_streams`] may run again.
    end_streams_at_ms: u64,
    /// On core 0: the gauge of the system's memory, and when it is due, in monotonic milliseconds.
    available: AvailableMemory,
    measure_at_ms: u64,
}

impl Limits {
    /// Whether a turn without events must still apply the limits. Resumed clients may have made output in it.
    #[inline]
    pub fn is_due(&self, core: &Core, connections: &Connections) -> bool {
        self.is_evicting
            || core.memory.work.has_waiters()
            || core.stalls.has(Guard::Compression)
            || core.memory.braked() != Braked::Nobody
            || self.is_charging && !connections.dirty.is_empty()
    }

    /// What this core's clients took when they were last charged.
    pub fn clients_bytes(&self) -> i64 {
        self.charged.limited_bytes
    }

    /// Whether no client of this core counts for any limit. Then only one with large buffers needs attention, and such
    /// buffers show in the allocated bytes.
    #[inline]
    pub fn is_idle(&self) -> bool {
        !self.has_large_clients && self.clients_limit_bytes.is_none()
    }

    /// Notes that a client has a large request. [`measure_work`] finds out when that has ended.
    pub fn note_large_client(&mut self) {
        self.has_large_clients = true;
    }

    /// Brings the charge of one client up to date.
    #[inline]
    pub fn account(&mut self, core: &mut Core, connections: &Connections, index: u32) {
        if self.is_charging && self.concerns(core, connections, index) {
            self.account_one(core, connections, index as usize);
        }
    }

    /// Whether the charge of a client cannot wait for its next visit. The budget for work concerns only large clients.
    #[inline]
    fn concerns(&self, core: &Core, connections: &Connections, index: u32) -> bool {
        let Some((client, connection)) = core.clients.get(index as usize).zip(connections.get(index)) else {
            return false;
        };
        self.clients_limit_bytes.is_some()
            || client.charge.transit != Transit::default()
            || client.charge.queued_bytes != 0
            || congestion::is_large(client, connection)
    }

    /// As `account`, after a send. Small buffers are kept for the next replies, so nothing has changed for them.
    #[inline]
    pub fn account_sent(&mut self, core: &mut Core, connections: &Connections, index: u32) {
        let is_large = |client: &Client| {
            client.charge.transit.bytes() != 0
                || self.clients_limit_bytes.is_some() && client.buffer_bytes() >= SHARED_BYTES_MIN
        };
        if self.is_charging && core.clients.get(index as usize).is_some_and(is_large) {
            self.account_one(core, connections, index as usize);
        }
    }

    /// Comes when each client has been charged since the last call. The largest one may have shrunk or gone.
    pub fn end_round(&mut self, core: &Core) {
        let bytes = std::mem::take(&mut self.round_largest_bytes);
        if self.is_charging {
            self.offer_largest(core, bytes);
            core.memory.ledger().settle_clients(self.charged.limited_bytes);
        }
    }

    fn offer_largest(&mut self, core: &Core, bytes: u64) {
        self.largest_bytes = bytes;
        core.memory.ledger().offer_client(bytes);
    }

    /// A client has left this core, and its memory with it.
    pub fn account_gone(&mut self, core: &Core, client: &Client) {
        self.replace(core, client.charge, Charge::default());
    }

    /// Whether this turn has allocated so much that `maxmemory-clients` cannot wait for its end.
    fn is_check_due(&self, core: &Core) -> bool {
        self.clients_limit_bytes
            .is_some_and(|bytes| core.memory.allocated_bytes() - self.checked_bytes > (bytes / 2).cast_signed())
    }

    /// As `account`, however small the client is. Clients must be charged.
    pub fn account_one(&mut self, core: &mut Core, connections: &Connections, index: usize) {
        let Some(client) = core.clients.get_mut(index) else { return };
        let Some(connection) = connections.get(index as u32) else { return };
        // A replica is not charged, and its output can have many pieces.
        if !client.is_replica {
            report(client, connection);
        }
        let mut charge = Charge::default();
        // The buffers of a primary and of replicas are those of the log, which has its own limits.
        if !(client.is_upstream || client.is_replica || client.is_gone()) {
            let (transit, transit_age) = congestion::transit_of(client, connection, core.time.clock.monotonic());
            let queued_bytes = memory_limit::queued_bytes(&core.memory.work, client) as i64;
            charge = Charge {
                limited_bytes: client.memory_bytes() as i64,
                transit,
                transit_age,
                queued_bytes,
                stored_bytes: client.transaction.as_ref().map_or(0, |own| queued_bytes.min(own.stored_bytes as i64)),
            };
        }
        let old = std::mem::replace(&mut client.charge, charge);
        // Before the sum of the node grows. Otherwise another core would close a smaller client for this one, also
        // when it is the first to learn of a new `maxmemory-clients`.
        let closable_bytes = if client.no_evict { 0 } else { charge.limited_bytes.unsigned_abs() };
        self.round_largest_bytes = self.round_largest_bytes.max(closable_bytes);
        if closable_bytes > self.largest_bytes {
            self.offer_largest(core, closable_bytes);
        }
        self.replace(core, old, charge);
    }

    fn replace(&mut self, core: &Core, old: Charge, new: Charge) {
        self.charged.limited_bytes += new.limited_bytes - old.limited_bytes;
        self.charged.transit = self.charged.transit + new.transit - old.transit;
        self.has_large_clients |= new.transit != Transit::default() || new.queued_bytes != 0;
        self.charged.stored_bytes += new.stored_bytes - old.stored_bytes;
        if new.queued_bytes != old.queued_bytes {
            self.charged.queued_bytes += new.queued_bytes - old.queued_bytes;
            core.memory.ledger().enter_queued(self.charged.queued_bytes);
        }
    }

    #[inline]
    fn follow_settings(&mut self, core: &mut Core, connections: &Connections) {
        let settings = (memory::clients_limit_bytes(&core.view.config), core.memory.work.is_on());
        if settings != (self.clients_limit_bytes, self.has_budget) {
            (self.clients_limit_bytes, self.has_budget) = settings;
            self.is_charging = settings != (None, false);
            if self.is_charging {
                (0..connections.indexes_end()).for_each(|index| self.account_one(core, connections, index));
                core.memory.ledger().settle_clients(self.charged.limited_bytes);
            }
        }
    }
}

impl CoreServer {
    /// Measures the work before a turn, if the budget has no room for a large request on each core. Other cores may have used it up
    /// while this one slept.
    #[inline]
    pub fn refresh_tight_budget(&mut self) {
        let active_cores = self.core.view.active_cores;
        if self.limits.has_budget && active_cores > 1 && self.core.memory.work.is_tight(active_cores) {
            memory_limit::update_budget(&mut self.core);
        }
    }

    /// Frees memory while the node has more than it may, for as long as the settings allow at a time. Clients go before keys.
    pub fn keep_limits(&mut self) {
        self.limits.follow_settings(&mut self.core, &self.connections);
        if self.limits.is_idle() && self.core.memory.is_calm() {
            self.core.memory.work.end_turn();
        } else if self.limits.is_charging {
            self.limit_clients();
        }
        if self.core.memory.is_brake_due(self.core.time.clock.monotonic_us() / 1000) {
            self.follow_brake();
        }
        let work = &self.core.memory.work;
        let is_full = work.has_large_transit() || self.core.memory.is_container_nearly_full();
        self.limits.release.follow(
            is_full || work.releases_pages(self.core.view.active_cores),
            is_full || work.is_short(),
            self.core.time.clock.monotonic_us(),
        );
        if is_full {
            self.core.log.journal.free_large_chunks();
        }
        self.core.note_guard(Guard::LargeAllocation, self.core.memory.take_refused_count());
        self.limits.is_evicting = false;
        let has_awaited_packing = self.core.stalls.set(Guard::Compression, false);
        // What is being loaded is all loaded.
        if self.core.view.config.maxmemory.bytes != 0 && !self.core.view.disk.loading {
            self.limits.is_evicting = memory_limit::end_turn(&mut self.core);
            attention::settle_background(&mut self.core);
            if self.core.has_effects() || self.core.clients.caching.prefixes.has_news() {
                self.carry_out_effects();
                self.send_collected_invalidations();
            }
        }
        if has_awaited_packing {
            self.core.update_stalls();
        }
    }

    /// Holds or releases the writes of this core's clients, by the resident size of the process.
    #[cold]
    pub(super) fn follow_brake(&mut self) {
        let core = &mut self.core;
        let ledger = core.memory.ledger();
        let filled_bytes = ledger.settle(core.memory.allocated_bytes()) - ledger.unfilled_bytes() as i64;
        let anonymous_bytes = || match simulated::must_repeat() {
            // Simulated nodes share one process, whose size tells nothing about them.
            true => simulated::waste_bytes().map(|bytes| (bytes as u64).saturating_add_signed(filled_bytes)),
            false => system_memory::anonymous_bytes(),
        };
        let level = |core: &Core| (core.memory.braked() != Braked::Nobody, core.memory.is_container_nearly_full());
        let level_before = level(core);
        let excess_bytes = memory_limit::unevicted_bytes(core);
        let has_waiters = self.waits.first(Until::WorkHasRoom).is_some();
        core.memory.follow_brake(&core.view, &core.time.clock, excess_bytes, has_waiters, anonymous_bytes);
        if core.memory.is_container_nearly_full() {
            core.log.journal.free_spare_chunks();
        }
        pages::follow_room(core.memory.container_free_bytes());
        if core.stalls.set(Guard::FullContainer, core.memory.braked() == Braked::Writes) {
            core.update_stalls();
        }
        if level(core) > level_before {
            let now_ms = core.time.clock.monotonic_us() / 1000;
            if core.memory.braked() != Braked::Nobody && now_ms >= self.limits.end_streams_at_ms {
                self.limits.end_streams_at_ms = now_ms + END_STREAMS_EVERY_MS;
                end_streams(core, &mut self.connections);
            }
            pages::release_work();
            defragmentation::expect_waste(self);
        }
    }

    /// Charges the clients of this turn, measures the work, and closes those that take too much.
    #[inline(never)]
    fn limit_clients(&mut self) {
        self.core.memory.forget_replies();
        self.evict_clients();
        self.limits.claims.release(&self.core, &self.connections, &self.waits);
        measure_work(self);
        reservations::renew(self);
        let indexes = self.connections.dirty.iter().copied().chain(self.limits.uploaders.indexes());
        if self.core.memory.work.is_short()
            && let Some(client) = congestion::victim(&mut self.core, &self.connections, indexes)
        {
            evict_client(self, client);
        }
    }

    /// Closes the largest clients of the node until all together take less than `maxmemory-clients`: those of this core here,
    /// for those of others it wakes their core.
    fn evict_clients(&mut self) {
        let Some(limit_bytes) = self.limits.clients_limit_bytes else { return };
        let limit_bytes = i64::try_from(limit_bytes).unwrap_or(i64::MAX);
        // Who has overrun a limit of its own goes first, and may leave enough room for the others.
        for place in 0..self.connections.dirty.len() {
            let index = self.connections.dirty[place];
            self.check_output(index);
            self.limits.account(&mut self.core, &self.connections, index);
        }
        if self.core.memory.ledger().settle_clients(self.limits.charged.limited_bytes) >= limit_bytes {
            self.core.memory.ledger().note_peak(self.core.memory.allocated_bytes());
            evict_largest(self, limit_bytes);
        }
        self.limits.checked_bytes = self.core.memory.allocated_bytes();
    }
}

/// Charges a client for a run of its requests, and lets it wait if it takes too much. Closes clients if that cannot wait for
/// the end of the turn.
#[inline(never)]
pub fn after_run(server: &mut CoreServer, client: ClientRef) {
    let index = client.index;
    if !server.limits.concerns(&server.core, &server.connections, index) {
        return;
    }
    note_upload(server, client);
    if let Some(until) = congestion::wait_after_run(&server.core, &server.connections, client) {
        server.waiting().begin(client, until);
        if !server.connections.may_receive(&server.core, index) {
            server.connections.pause_receiving(&server.core, index);
        }
    }
    // Dirty connections are charged together, before a limit is applied.
    if !server.connections.at(index).is_dirty {
        server.limits.account(&mut server.core, &server.connections, index);
    }
    if server.limits.is_check_due(&server.core) {
        server.evict_clients();
    }
}

/// Notes a client's upload, if it has one. Measures the work each time that a large one has grown by a step, so that one turn
/// cannot let many in.
fn note_upload(server: &mut CoreServer, client: ClientRef) {
    let (core, connection) = (&server.core, server.connections.at(client.index));
    let own = &core.clients[client.index as usize];
    let is_large = uploads::competes(core, client, connection);
    if (is_large || uploads::has_minor_upload(core, connection))
        && server.limits.has_budget
        && congestion::may_wait(own)
    {
        server.limits.note_large_client();
        server.limits.uploaders.add(client, core.time.clock.monotonic());
        let charged_bytes = own.charge.transit.bytes().unsigned_abs() as usize;
        if is_large && connection.input.parser.arrived_bytes() / LARGE_WORK_BYTES != charged_bytes / LARGE_WORK_BYTES {
            measure_work(server);
        }
    }
}

/// Ends the streams of all clients, so that each passes [`brakes_upload`] before it receives more.
#[cold]
fn end_streams(core: &Core, connections: &mut Connections) {
    for (_, client) in core.clients.iter().filter(|(_, client)| congestion::may_wait(client)) {
        if let Some(connection) = connections.get_mut(client.index).filter(|found| found.may_be_streaming()) {
            connection.slow_receives();
            connections.paused.push(client.index);
        }
    }
}

/// Applies the brake to a connection that is about to receive again. Returns true if its upload must wait. Otherwise it gets
/// one buffer at a time: hundreds of clients can be in line, and a stream would take all that each of them has sent.
#[inline]
pub fn brakes_upload(server: &mut CoreServer, index: u32) -> bool {
    let (core, connections) = (&server.core, &mut server.connections);
    if core.memory.braked() == Braked::Nobody {
        return false;
    }
    let Some(own) = core.clients.get(index as usize).filter(|own| congestion::may_wait(own)) else { return false };
    let client = ClientRef { core: core.view.id, index, id: own.id };
    connections.at(index).slow_receives();
    let must_wait = !connections.at(index).is_waiting && !uploads::may_go_on(core, connections, client);
    if must_wait {
        server.waiting().begin(client, Until::UploadHasRoom);
    }
    must_wait
}

/// Whether the next client that waits for room may write. A nearly full container is measured before each one: the writes of all
/// waiting clients together could take more than it has left.
pub fn has_room_for_writer(server: &mut CoreServer) -> bool {
    server.core.update_stalls();
    if !server.core.stalls.lacks_room() && server.core.memory.is_container_nearly_full() {
        server.follow_brake();
    }
    !server.core.stalls.lacks_room()
}

/// Whether work that could run now is a script that must wait for the brake. Scripts that have passed the gate together would
/// otherwise run before the first one's memory is seen.
#[cold]
pub fn brakes_script(server: &mut CoreServer, work: &Work) -> bool {
    let may_wait =
        !(server.core.running.is_at_barrier() || server.core.is_under_script() || work.caller().must_not_wait);
    if !(may_wait && work.may_write() && work.commands().any(|(spec, _)| spec.runs_script())) {
        return false;
    }
    server.core.log.journal.free_large_chunks();
    reservations::renew(server);
    memory_limit::update_budget(&mut server.core);
    server.follow_brake();
    server.core.memory.braked() != Braked::Nobody
}

/// Closes a client of any core for a limit of memory, and frees the output whose send has not begun.
pub fn evict_client(server: &mut CoreServer, client: ClientRef) {
    if client.core != server.core.view.id {
        return server.mesh.send(client.core, Message::Evict(client));
    }
    let Some(own) = server.core.own_client(client).filter(|own| !own.is_gone()) else { return };
    tracing::info!("Evicting client: id={} addr={} bytes={}", own.id, own.peer, own.memory_bytes());
    server.core.stats.evicted_clients += 1;
    server.departures().close(client.index, CloseReason::Evicted);
    server.connections.at(client.index).output.clear();
    server.limits.account(&mut server.core, &server.connections, client.index);
}

fn evict_largest(server: &mut CoreServer, limit_bytes: i64) {
    // The largest last: they are looked for once, however many have to go.
    let mut clients: Vec<(u64, ClientRef)> = closable_clients(&server.core).collect();
    clients.sort_unstable_by_key(|(bytes, client)| (*bytes, client.index));
    loop {
        server.limits.offer_largest(&server.core, clients.last().map_or(0, |(bytes, _)| *bytes));
        let ledger = server.core.memory.ledger();
        let total_bytes = ledger.settle_clients(server.limits.charged.limited_bytes);
        let (elsewhere_bytes, elsewhere) = ledger.largest_client_elsewhere();
        let Some((bytes, client)) = clients.pop().filter(|_| total_bytes >= limit_bytes) else { return };
        // Other cores cannot help one whose own clients exceed the limit.
        if elsewhere_bytes > bytes && server.limits.charged.limited_bytes < limit_bytes {
            server.core.effects.push(Effect::FreeMemory(elsewhere));
            return server.carry_out_effects();
        }
        evict_client(server, client);
    }
}

/// Counts what this core has in transit, and brings its view of the budget for work up to date.
pub fn measure_work(server: &mut CoreServer) {
    let stream_bytes = replication::stream::incoming_bytes(server);
    let CoreServer { core, mesh, connections, limits, merging, waits, .. } = server;
    let mut has_waiting_uploads = false;
    let mut uploaded_bytes = 0;
    if !limits.uploaders.is_empty() {
        uploaded_bytes = limits.uploaders.publish(core, connections, waits);
        for wait in waits.line(Until::UploadHasRoom).take(2) {
            core.memory.work.note_waiter(wait.client.id);
            has_waiting_uploads = true;
        }
    }
    if limits.has_budget {
        connections.dirty.iter().for_each(|index| limits.account(core, connections, *index));
        limits.has_large_clients = limits.charged.transit != Transit::default()
            || limits.charged.queued_bytes != 0
            || !limits.uploaders.is_empty()
            || !limits.claims.is_empty();
        core.memory.ledger().settle_clients(limits.charged.limited_bytes);
        let transit = limits.charged.transit.and_moving(mesh.transit_bytes() + merging.messages.len_bytes() as i64);
        let arrived_bytes = limits.claims.waiting_bytes() + limits.charged.stored_bytes.unsigned_abs() as usize;
        let incoming_bytes = stream_bytes + uploaded_bytes + arrived_bytes;
        core.memory.work.set_transit(transit, incoming_bytes, has_waiting_uploads);
        memory_limit::update_budget(core);
    }
}

/// Tells the budget for work of the process's resident size, and of the memory that is available (core 0).
pub fn measure_system(core: &Core, limits: &mut Limits) {
    // Simulated nodes share one process, whose size tells nothing about them.
    if simulated::must_repeat() {
        return;
    }
    core.memory.measure_waste(&core.view, system_memory::anonymous_bytes);
    let work = &core.memory.work;
    let now_ms = core.time.clock.monotonic_us() / 1000;
    // A `maxmemory` that does not fit may have been set for a container that has just been enlarged.
    let may_have_grown = core.view.allowances().data_limit_bytes() >= core.memory.system_bytes;
    if now_ms >= limits.measure_at_ms
        || may_have_grown
        || work.free_bytes() < work.limit_bytes() - work.limit_bytes() / 4
    {
        limits.measure_at_ms = now_ms + MEASURE_EVERY_MS;
        if let Some((measured, resident_bytes)) = limits.available.measure().zip(system_memory::anonymous_bytes()) {
            core.memory.note_available(measured, resident_bytes);
        }
    }
}

/// The clients that may be closed, each with the bytes that it takes.
fn closable_clients(core: &Core) -> impl Iterator<Item = (u64, ClientRef)> {
    let clients = core.clients.iter().map(|(_, client)| client);
    clients.filter(|client| !client.no_evict && client.charge.limited_bytes > 0 && !client.is_gone()).map(|client| {
        (
            client.charge.limited_bytes.unsigned_abs(),
            ClientRef { core: core.view.id, index: client.index, id: client.id },
        )
    })
}
