//! Runs the requests of one core: from received bytes to a handler on this or another core, and the replies back to the
//! connection in order.
//!
//! [`CoreServer`] owns the core's data and its connections. The turn loop in `worker` calls it and moves the bytes.
//! Nothing here uses the ring or waits.
//!
//! The submodules, in the order in which a request meets them:
//!
//! - `input`: parsing
//! - `dispatch`: the gate, and commands that run on this core
//! - `crossing`: commands that run on another core, on every core, or on core 0
//! - `exec`, `pieces`: transactions
//! - `door`: the second look at work that has crossed or waited
//! - `held`, `put_off`: work that waits at the door
//! - `decrees`: what core 0 publishes
//! - `at_barrier`: commands that run at one moment for all cores
//! - `effects`: what handlers leave to the runtime
//! - `finish`: replies
//! - `output`: what clients are sent, and how much may wait for them
//! - `limits`, `debts`: work at the end of a turn, and between turns
//! - `features`: everything else that a node does, such as replication and snapshots

pub mod at_barrier;
mod crossing;
mod debts;
mod decrees;
mod dispatch;
mod door;
mod effects;
mod exec;
mod exec_state;
mod feature_host;
mod finish;
mod held;
pub mod host;
mod input;
mod limits;
pub mod message;
mod output;
mod pausing;
mod pieces;
mod put_off;
mod standing;
mod tick;
mod upkeep;
pub mod worker;

use std::io;
use std::os::fd::RawFd;
use std::sync::Arc;

use bytes::Bytes;
use slab::Slab;

use at_barrier::AtBarrier;
use decrees::Publishing;
use exec::WatchedExec;
use held::HeldRequests;
use message::Message;
use pausing::Pauses;
use put_off::PutOff;
use standing::SlowScripts;

use super::cores::batch::{OwnedCall, ReplyTarget};
use super::cores::census::Census;
use super::cores::mesh::Mesh;
use super::features::{self, Features, loading, migration};
use super::net::connection::{Connection, Encryption};
use super::net::listen::Accepted;
use super::net::transport::Transport;
use crate::base::client_ref::ClientRef;
use crate::base::clock::{TurnClock, thread_cpu_ns};
use crate::base::core_id::CoreId;
use crate::engine::accounts::UserId;
use crate::engine::blocking;
use crate::engine::client::{Client, CloseReason, Endpoint};
use crate::engine::core::Core;
use crate::engine::execute::Share;
use crate::engine::flush;
use crate::engine::tracking;
use crate::keyspace::ExpireRound;
use crate::persistence::snapshots::saving::ShutdownOptions;
use crate::resp::Lookahead;
use crate::tls::Peer;
use upkeep::Upkeep;

/// Prefetching keys is worth it from this many requests on.
const PREFETCH_MIN: usize = 4;

/// A command that runs on every core, until all cores have done their share.
pub struct Gather {
    pub call: Box<OwnedCall>,
    target: ReplyTarget,
    shares: Vec<Option<Share>>,
    missing: usize,
}

/// The requests of one core.
pub struct CoreServer {
    pub core: Core,
    pub mesh: Mesh<Message>,
    pub features: Features,
    pub census: Arc<Census>,
    /// By the client's index in `core.clients`. `None` while the connection's input is being run.
    pub connections: Vec<Option<Box<Connection>>>,
    pub gathers: Slab<Gather>,
    publishing: Slab<Publishing>,
    /// Transactions that wait to learn whether keys have changed that their clients watch.
    pub execs: Slab<WatchedExec>,
    /// This core's own results for these transactions: the ticket, and whether the watched keys are unchanged.
    own_watches_ended: Vec<(u32, bool)>,
    /// The number of the last transaction of this core's clients.
    last_exec: u64,
    /// Connections with output to send.
    pub dirty: Vec<u32>,
    /// New connections of this core, with their descriptors.
    pub adopted: Vec<(u32, RawFd)>,
    /// Connections to receive from again.
    pub resumed: Vec<u32>,
    /// Connections to stop receiving from for now.
    pub held: Vec<u32>,
    /// Clients whose `closing` is set.
    closing: Vec<u32>,
    /// Whether clients have been added to `closing`, or their reason has changed, since `take_closable` was called
    /// last.
    closing_news: bool,
    /// Clients whose requests wait for the end of CLIENT PAUSE, of a migration or of a relocation.
    pub postponed: Vec<u32>,
    /// Clients whose awaited reply has arrived, so that their later requests can run.
    pub released: Vec<u32>,
    /// Messages for the connection whose input is being run. It gets them afterwards.
    late_pushes: Vec<(u32, Bytes)>,
    /// Whether this core must still free memory that it was asked to free.
    easing: bool,
    /// The memory that this core's clients take. Only kept up to date while `maxmemory-clients` limits it.
    clients_bytes: i64,
    /// That limit, as it was at the end of the last turn.
    clients_limit_bytes: Option<u64>,
    /// A pause has changed, so the gate must check the requests in `postponed` again.
    pub pause_changed: bool,
    /// No output leaves for clients, because some core has not begun the cut yet.
    pub output_held: bool,
    /// Set when the core must stop. Core 0 has the options of the shutdown here.
    pub stopped: Option<Option<ShutdownOptions>>,
    /// The pass through the keys with an expiry that is under way.
    expiring: Option<ExpireRound>,
    expiry_upkeep: Upkeep,
    garbage_upkeep: Upkeep,
    held_requests: HeldRequests,
    /// What waits for the end of a script that stands still.
    put_off: PutOff,
    slow_scripts: SlowScripts,
    pauses: Pauses,
    pub at_barrier: AtBarrier,
    /// When the last tick ran, in monotonic milliseconds. 0 before the first one.
    ticked_ms: u64,
    /// Requests that are read ahead. All connections use the same buffer.
    ahead: Lookahead,
    /// Only in a simulation: the id of the client of each request that has begun, in that order.
    pub begun_requests: Option<Vec<u64>>,
}

impl CoreServer {
    pub fn new(mut core: Core, mesh: Mesh<Message>, census: Arc<Census>) -> CoreServer {
        core.startup_bytes = (core.memory)().allocated_bytes;
        // So no two cores use the same number.
        let last_exec = (core.id.index() as u64) << 48;
        CoreServer {
            core,
            mesh,
            features: Features::default(),
            census,
            connections: Vec::new(),
            gathers: Slab::new(),
            publishing: Slab::new(),
            execs: Slab::new(),
            own_watches_ended: Vec::new(),
            last_exec,
            dirty: Vec::new(),
            adopted: Vec::new(),
            resumed: Vec::new(),
            held: Vec::new(),
            closing: Vec::new(),
            closing_news: false,
            postponed: Vec::new(),
            released: Vec::new(),
            late_pushes: Vec::new(),
            easing: false,
            clients_bytes: 0,
            clients_limit_bytes: None,
            pause_changed: false,
            output_held: false,
            stopped: None,
            expiring: None,
            expiry_upkeep: Upkeep::default(),
            garbage_upkeep: Upkeep::default(),
            held_requests: HeldRequests::default(),
            put_off: PutOff::default(),
            slow_scripts: SlowScripts::default(),
            pauses: Pauses::default(),
            at_barrier: AtBarrier::default(),
            ticked_ms: 0,
            ahead: Lookahead::default(),
            begun_requests: None,
        }
    }

    /// Sets the time for the requests that run next.
    #[inline]
    pub fn set_clock(&mut self, clock: &mut TurnClock) {
        let (now, now_ns) = clock.now(&mut self.core.nanos);
        self.core.set_clock(now);
        self.core.stats.turn_begins(now_ns);
    }

    pub fn connection(&mut self, index: u32) -> Option<&mut Connection> {
        self.connections.get_mut(index as usize)?.as_deref_mut()
    }

    /// Gives an accepted connection to the core that will serve it.
    pub fn assign(&mut self, core: CoreId, accepted: Accepted) {
        if core == self.core.id {
            self.adopt(accepted);
        } else {
            self.mesh.send(core, Message::Connection(Box::new(accepted)));
        }
    }

    fn adopt(&mut self, accepted: Accepted) {
        let (now, is_open) = (self.core.clock.unix(), self.core.accounts.is_open());
        let mut connection = match accepted.is_tls {
            true => {
                let session = self.core.credentials().accept(Peer::Client);
                Connection::encrypted(accepted.descriptor, Encryption::new(session, Vec::new()))
            }
            false => Connection::new(accepted.descriptor),
        };
        accepted.refusal.inspect(|text| connection.push(text.as_bytes()));
        let client = self.add_client(connection, |index, descriptor| {
            let mut client = Client::new(accepted.id, index, descriptor, accepted.peer, accepted.local, now);
            (client.authenticated, client.is_on_core_port) = (is_open, accepted.port_of.is_some());
            client
        });
        match accepted.refusal {
            Some(_) => self.close(client.index, CloseReason::AfterReply),
            None => self.core.stats.connections_received += 1,
        }
    }

    /// Makes a socket that this node has connected a connection of this core. `prepare` says what it is for. What has
    /// arrived already is appended to `rest`, which the caller must give to `input`.
    ///
    /// # Errors
    /// The socket is not connected any more.
    pub fn add_link(
        &mut self,
        link: Transport,
        rest: &mut Vec<u8>,
        prepare: impl FnOnce(&mut Client),
    ) -> io::Result<ClientRef> {
        let (peer, local) = (Endpoint::Tcp(link.socket().peer_addr()?), Endpoint::Tcp(link.socket().local_addr()?));
        let (connection, opened) = link.into_connection();
        rest.extend(opened);
        let (id, now) = (self.census.enter(self.core.id), self.core.clock.unix());
        Ok(self.add_client(connection, |index, descriptor| {
            let mut client = Client::new(id, index, descriptor, peer, local, now);
            (client.user, client.authenticated) = (UserId::NODE, true);
            prepare(&mut client);
            client
        }))
    }

    /// Begins to serve a connection. `client` gets its index and its descriptor.
    pub fn add_client(&mut self, mut connection: Connection, client: impl FnOnce(u32, RawFd) -> Client) -> ClientRef {
        let (entry, descriptor) = (self.core.clients.vacant_entry(), connection.descriptor());
        let index = entry.key() as u32;
        let id = entry.insert(Client { is_tls: connection.encryption.is_some(), ..client(index, descriptor) }).id;
        if self.connections.len() <= index as usize {
            self.connections.resize_with(index as usize + 1, || None);
        }
        connection.receiving = true;
        self.connections[index as usize] = Some(Box::new(connection));
        self.adopted.push((index, descriptor));
        ClientRef { core: self.core.id, index, id }
    }

    /// Marks a client to be closed at the end of the turn.
    pub fn close(&mut self, index: u32, reason: CloseReason) {
        let Some(client) = self.core.clients.get_mut(index as usize) else { return };
        // A second reason replaces only `AfterReply`, because the last replies can no longer leave. The client must be
        // in the list only once, because another client may have its index later.
        if client.closing.is_none() || client.closing == Some(CloseReason::AfterReply) {
            if client.closing.replace(reason).is_none() {
                self.closing.push(index);
            }
            self.closing_news = true;
        }
        if client.blocked && reason != CloseReason::AfterReply {
            // From now on no core takes an element for it (`NodeFacts::has_gone`).
            (self.core.facts.end_input)(client.descriptor);
        }
        // What another node has sent counts as received, so it must run.
        if reason == CloseReason::Killed && !client.is_node() {
            let killed = client.caller(self.core.id).client;
            self.client_killed(killed);
        }
    }

    /// Returns the clients whose sockets must be shut down now. Clients that wait for their last reply stay in the
    /// list.
    pub fn take_closable(&mut self) -> Vec<u32> {
        // Even if the list is empty: a client whose socket is shut down already may have been given a second reason.
        self.closing_news = false;
        if self.closing.is_empty() {
            return Vec::new();
        }
        let closing = std::mem::take(&mut self.closing);
        let (now, later): (Vec<u32>, Vec<u32>) = closing.into_iter().partition(|index| self.is_closable(*index));
        self.closing = later;
        now
    }

    fn is_closable(&mut self, index: u32) -> bool {
        let reason = self.core.clients.get(index as usize).and_then(|client| client.closing);
        match reason {
            Some(CloseReason::AfterReply) => self.connection(index).is_none_or(|c| c.is_drained() || c.is_shut),
            _ => true,
        }
    }

    /// Removes a connection if its socket is shut down and its operations have completed. Returns true if it has
    /// removed it.
    pub fn forget_if_finished(&mut self, index: u32) -> bool {
        let finished = self.connection(index).is_some_and(|c| c.is_shut && !c.receiving && !c.is_sending);
        if finished {
            self.connections[index as usize] = None;
            let client = self.core.clients.remove(index as usize);
            self.account_gone(&client);
            let left = client.caller(self.core.id).client;
            if client.monitor {
                self.monitor_left(left);
            }
            if client.has_footprint {
                self.client_left(left);
            }
            features::client_left(self, &client);
            self.released.retain(|released| *released != index);
            self.postponed.retain(|postponed| *postponed != index);
            self.at_barrier.forget_client(index);
        }
        finished
    }

    /// Does what is due after the requests of a turn. For example, clients continue whose pause has ended.
    pub fn settle(&mut self) {
        features::settle(self);
        if self.core.tracking.has_news() {
            tracking::broadcast(&mut self.core);
            self.carry_out_effects();
        }
        self.settle_execs();
        self.run_held_behind_script();
        self.run_held_behind_snapshot();
        while let Some(index) = self.released.pop() {
            self.resume(index);
        }
        if self.postponed.is_empty() {
            return;
        }
        // Clients that must still wait return to the list in the same order.
        let is_free = self.core.migration.held.is_none()
            && self.core.relocation.is_none()
            && self.core.pause.until(self.core.clock.unix()).is_none();
        if std::mem::take(&mut self.pause_changed) || is_free {
            let postponed = std::mem::take(&mut self.postponed);
            postponed.into_iter().for_each(|index| self.resume(index));
        }
    }

    /// Reports removed keys of slots that have left this node: `keys_max` of them, or all if the core is about to stop.
    /// Returns true if there was anything to do.
    pub fn tell_dropped(&mut self, keys_max: usize) -> bool {
        let keys_max = if self.stopped.is_some() { usize::MAX } else { keys_max };
        let worked = flush::tell_dropped(&mut self.core, keys_max);
        if worked {
            self.carry_out_effects();
        }
        worked | migration::import::report_dropped(self)
    }

    pub fn has_more_to_do(&self) -> bool {
        self.closing_news
            || !self.dirty.is_empty() && !self.output_held
            || !self.resumed.is_empty()
            || !self.adopted.is_empty()
            || !self.released.is_empty()
            || !self.own_watches_ended.is_empty()
            || self.easing
            || self.has_debts()
            || features::has_work(self)
            || self.is_barrier_due()
    }

    /// Announces that this core is about to sleep. Returns false if something has arrived meanwhile. The core must not
    /// sleep then.
    pub fn begin_wait(&mut self) -> bool {
        self.mesh.begin_wait() && self.stays_waiting()
    }

    /// A thread that loads files rings the bell after it has left data for this core. So either the thread sees that
    /// the core sleeps, or the core sees the data here.
    fn stays_waiting(&mut self) -> bool {
        let stays = !loading::has_more_to_load(self);
        if !stays {
            self.mesh.end_wait();
        }
        stays
    }

    /// Whether this core has keys to evict at once.
    pub fn is_easing(&self) -> bool {
        self.easing
    }

    /// Does the periodic work, `hz` times a second.
    pub fn tick(&mut self) {
        let now_ms = self.core.clock.monotonic_us() / 1000;
        let unheard_ms = now_ms - std::mem::replace(&mut self.ticked_ms, now_ms);
        let own_bytes = self.core.allocated_bytes();
        self.core.ledger.note_peak(own_bytes);
        self.core.ledger.offer_changes(self.core.keyspace.stats.dirty);
        features::begin_tick(self);
        self.at_barrier.tick();
        if self.core.paused_tick {
            return;
        }
        let begun_ns = self.core.nanos.now_ns();
        self.begin_expiring();
        self.carry_out_effects();
        self.begin_compacting();
        let now = self.core.clock.unix();
        let timeout_ms = i64::from(self.core.config.timeout) * 1000;
        // What clients have sent since the last tick may not have been read: this core may have been busy.
        let idle_ms = timeout_ms.saturating_add_unsigned(unheard_ms);
        let mut idle = Vec::new();
        for (index, client) in &mut self.core.clients {
            let Some(Some(connection)) = self.connections.get_mut(index) else { continue };
            tick::observe(client, connection, now);
            if !connection.is_dirty && traffic_waits(client) {
                // `check_output` must measure a slow client's time above the soft limit even if there is no new output.
                connection.is_dirty = true;
                self.dirty.push(index as u32);
            }
            // A client has a tick more, in which a reply leaves that has just been made.
            let is_idle = timeout_ms > 0
                && !self.output_held
                && now.since(client.last_interaction) > idle_ms
                && tick::may_time_out(client, connection);
            if std::mem::replace(&mut client.was_idle, is_idle) && is_idle {
                idle.push(index as u32);
            }
        }
        self.account_all();
        idle.into_iter().for_each(|index| self.close(index, CloseReason::Timeout));
        self.core.stats.busy_ns = thread_cpu_ns();
        self.core.stats.sample(self.core.clock.monotonic_us());
        features::tick(self);
        if self.core.id == CoreId::FIRST {
            self.core.stats.clients_peak = self.core.stats.clients_peak.max(u64::from(self.census.clients_count()));
        }
        self.core.stats.ticks_ns += self.core.nanos.now_ns().saturating_sub(begun_ns);
    }

    /// Replies to blocked clients whose timeout has passed, and tells the features.
    pub fn time_out(&mut self) {
        blocking::time_out(&mut self.core);
        features::time_out(self);
        self.carry_out_effects();
    }
}

fn traffic_waits(client: &Client) -> bool {
    client.traffic.output_bytes > 0
}
