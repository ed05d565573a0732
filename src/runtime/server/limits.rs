//! Keeps the account of what one core's clients take, and applies `maxmemory`, `maxmemory-work` and `maxmemory-clients`.

use super::backstop::Backstop;
use super::claims::{self, Claims};
use super::connections::Connections;
use super::message::Message;
use super::tick::report;
use super::waits::Until;
use super::{CoreServer, holdings, needs, slow_clients};
use crate::base::client_ref::ClientRef;
use crate::base::guards::Guard;
use crate::engine::attention;
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::{Core, Effect};
use crate::engine::memory::{self, Charge, LARGE_WORK_BYTES, Sum, Transit};
use crate::engine::memory_limit;
use crate::resp::SHARED_BYTES_MIN;
use crate::runtime::features::replication;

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
    /// Some of them has a large request, reply or transaction, or had at the last [`measure_work`], or the backstop waits.
    has_large_clients: bool,
    /// No client of this core that may be closed takes more. Other cores compare their clients with it.
    largest_bytes: u64,
    /// The most that one of them has taken in this round of `client_walk`.
    round_largest_bytes: u64,
    /// What the core had allocated when it last applied `maxmemory-clients`.
    checked_bytes: i64,
    pub(super) claims: Claims,
    pub(super) backstop: Backstop,
}

impl Limits {
    /// Whether a turn without events must still apply the limits. Resumed clients may have made output in it.
    #[inline]
    pub fn is_due(&self, core: &Core, connections: &Connections) -> bool {
        self.is_evicting
            || core.memory.work.has_waiters()
            || core.stalls.has(Guard::Compression)
            || core.memory.backstop().is_helping()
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
            || slow_clients::is_large(client, connection)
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
            core.memory.ledger().settle_sum(Sum::Clients, self.charged.limited_bytes);
        }
    }

    fn offer_largest(&mut self, core: &Core, bytes: u64) {
        self.largest_bytes = bytes;
        core.memory.ledger().offer_client(bytes);
    }

    /// A client has left this core, and its memory with it.
    pub fn account_gone(&mut self, core: &Core, client: &Client) {
        self.backstop.forget(client.id);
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
            let (transit, transit_age) = slow_clients::transit_of(client, connection, core.time.clock.monotonic());
            let queued_bytes = memory_limit::queued_bytes(&core.memory.work, client) as i64;
            charge = Charge { limited_bytes: client.memory_bytes() as i64, transit, transit_age, queued_bytes };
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
        if new.queued_bytes != old.queued_bytes {
            self.charged.queued_bytes += new.queued_bytes - old.queued_bytes;
            core.memory.ledger().settle_sum(Sum::Queued, self.charged.queued_bytes);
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
                core.memory.ledger().settle_sum(Sum::Clients, self.charged.limited_bytes);
            }
        }
    }
}

impl CoreServer {
    /// Comes before a turn. Other cores or processes may have used up the room while this core slept.
    #[inline]
    pub fn refresh_room(&mut self) {
        if self.core.memory.backstop().is_due(self.core.time.clock.monotonic_us() / 1000) {
            self.follow_backstop();
        } else if self.core.memory.work.is_tight() && self.core.view.active_cores > 1 {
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
        if self.core.memory.backstop().is_due(self.core.time.clock.monotonic_us() / 1000) {
            self.follow_backstop();
        }
        self.limits.backstop.release_pages(&mut self.core);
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

    /// Charges the clients of this turn, measures the work, and closes those that take too much.
    #[inline(never)]
    fn limit_clients(&mut self) {
        self.core.memory.forget_replies();
        self.evict_clients();
        measure_work(self);
        holdings::renew(self);
        let indexes = self.connections.dirty.iter().copied();
        if let Some(client) = slow_clients::victim(&mut self.core, &self.connections, &self.limits.claims, indexes) {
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
        if self.core.memory.ledger().settle_sum(Sum::Clients, self.limits.charged.limited_bytes) >= limit_bytes {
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
    let is_calm = server.limits.claims.is_empty() && !server.core.memory.backstop().is_helping();
    if is_calm && !server.limits.concerns(&server.core, &server.connections, index) {
        return;
    }
    let CoreServer { core, connections, limits, .. } = server;
    let (own, connection) = (&core.clients[index as usize], connections.at(index));
    let must_read = slow_clients::must_read_first(&core.memory.work, own, connection);
    if !own.is_node() && connection.output_bytes() + connection.input.len_bytes() >= LARGE_WORK_BYTES {
        limits.backstop.bound_socket(core, connections, client);
    }
    if must_read {
        server.waiting().begin(client, Until::OutputIsRead);
    }
    if let Some(until) = needs::claim_input(server, client) {
        server.waiting().begin(client, until);
    }
    if !server.connections.may_receive(&server.core, index) {
        server.connections.pause_receiving(&server.core, index);
    }
    // Dirty connections are charged together, before a limit is applied.
    if !server.connections.at(index).is_dirty {
        server.limits.account(&mut server.core, &server.connections, index);
    }
    if server.limits.is_check_due(&server.core) {
        server.evict_clients();
    }
}

/// Receives again from the clients that send before they read, if it is their turn. All connections with output must be dirty.
pub fn receive_unread_pipelines(server: &mut CoreServer) {
    for place in 0..server.connections.dirty.len() {
        let index = server.connections.dirty[place];
        let found = server.core.clients.get(index as usize).zip(server.connections.get(index));
        if let Some((own, _)) = found.filter(|(own, connection)| slow_clients::is_held_back(own, connection)) {
            let client = ClientRef { core: server.core.view.id, index, id: own.id };
            needs::claim_input(server, client);
            server.connections.resume_receiving(index);
        }
    }
}

/// Whether anything on this core waits for memory. The core then only naps, because no other one tells it of free memory.
#[inline]
pub fn has_waiters(CoreServer { core, waits, .. }: &CoreServer) -> bool {
    core.memory.work.has_waiters() || core.memory.backstop().is_helping() || waits.first(Until::KeysAreListed).is_some()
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
        let total_bytes = ledger.settle_sum(Sum::Clients, server.limits.charged.limited_bytes);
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

/// Ends the claims that are no longer needed, counts what this core has in transit, and brings its budget up to date.
pub fn measure_work(server: &mut CoreServer) {
    let stream_bytes = replication::stream::awaited_bytes(server);
    let CoreServer { core, mesh, connections, limits, merging, waits, lending, .. } = server;
    let now_ms = core.time.clock.monotonic_us() / 1000;
    limits.claims.follow_stream(stream_bytes, now_ms);
    if !limits.claims.is_empty() {
        // The other cores learn of new values before their reservation ends.
        memory_limit::publish(core);
        for client in limits.claims.release_unneeded(core, connections, waits, lending) {
            limits.account(core, connections, client.index);
            // A silent upload turns slow at a tick.
            connections.watch(client.index);
        }
    }
    if limits.has_budget {
        connections.dirty.iter().for_each(|index| limits.account(core, connections, *index));
        let charged = &limits.charged;
        limits.has_large_clients = charged.transit != Transit::default()
            || charged.queued_bytes != 0
            || !limits.claims.is_empty()
            || core.memory.backstop().is_helping();
        core.memory.ledger().settle_sum(Sum::Clients, charged.limited_bytes);
        let own_bytes = merging.messages.len_bytes() + limits.claims.running_bytes(now_ms);
        let moving_bytes = charged.transit.moving_bytes + mesh.transit_bytes() + own_bytes as i64;
        core.memory.work.set_transit(Transit { moving_bytes, ..charged.transit });
    }
    claims::publish(server);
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
