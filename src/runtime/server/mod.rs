//! One core's server: its turn loop, and the way of a request from received bytes to the reply.
//!
//! [`CoreServer`] owns the core's data and its connections. It never waits and does not know the backend: the turn loop
//! in `worker` calls it and moves the bytes. A request meets the submodules in this order:
//!
//! - `accepting`, `clients`, `connections`, `departures`: who is connected
//! - `input`: parsing
//! - `dispatch`, `fast_transactions`: the gate, the beginning of a request, and the step after every request
//! - `precautions`: what some requests wait for before they begin
//! - `routing`, `way`: the order among a connection's requests, and which core runs each
//! - `splitting`: requests whose parts run on the owners of their keys
//! - `ordering`, `backlog`, `merging`: this core's place in the order of all cores, and what leaves the node in that order
//! - `mail`, `message`, `work`: requests that run on another core, and their second check
//! - `gather`, `state_updates`, `exec`, `at_barrier`, `lending`: requests that concern several cores
//! - `resting`: the cores that take no part in requests
//! - `waits`, `waiting`, `resuming`, `writers`, `busy_script`: requests that cannot go on at once
//! - `needs`, `claims`, `slow_clients`, `backstop`: requests and clients that take much memory
//! - `effects`, `pushes`, `listeners`, `subscriptions`: what handlers leave to the runtime
//! - `replies`, `held_output`, `output`: what clients are sent, and how much may wait for them
//!
//! Only code that may run a request gets the whole server. The rest gets a view of the parts that it needs, such as
//! `Waiting`, `Replies`, `Departures`, `HeldOutput` and `Pushes`.
//!
//! `limits`, `background`, `stall_log` and `tick` work beside the requests. The drivers of features see the server in
//! `feature_host`.

mod accepting;
pub mod at_barrier;
mod background;
mod backlog;
mod backstop;
mod busy_script;
mod claims;
mod client_walk;
mod clients;
mod connections;
mod departures;
mod disk_waits;
mod dispatch;
mod effects;
mod exec;
mod fast_transactions;
mod feature_host;
mod gather;
mod guards;
mod held_output;
mod holdings;
pub mod host;
mod input;
mod lending;
mod limits;
mod listeners;
mod mail;
mod maintenance;
mod merging;
pub mod message;
mod needs;
mod ordering;
mod output;
mod precautions;
mod pushes;
mod replies;
mod reruns;
mod resting;
mod resuming;
mod routing;
mod slow_clients;
mod splitting;
mod stall_log;
mod state_updates;
mod subscriptions;
mod tick;
mod turn_progress;
mod waiting;
mod waits;
mod way;
mod work;
pub mod worker;
mod writers;

use std::sync::Arc;

use slab::Slab;

use accepting::StandbyAcceptor;
use at_barrier::AtBarrier;
use background::Background;
use backlog::Backlog;
use busy_script::BusyScript;
use connections::Connections;
use gather::Gather;
use held_output::Awaiting;
use lending::Lending;
use limits::Limits;
use listeners::Listeners;
use maintenance::Maintenance;
use merging::Merging;
use message::Message;
use precautions::Precautions;
use state_updates::Publishing;
use turn_progress::TurnProgress;
use waits::Waits;

use super::cores::census::Census;
use super::cores::mesh::Mesh;
use super::features::{self, Features, loading, migration};
use crate::base::core_id::CoreId;
use crate::commands::server::info::Share;
use crate::engine::core::Core;
use crate::engine::scripts::Tally;
use crate::engine::{blocking, tracking};
use crate::persistence::snapshots::saving::ShutdownOptions;
use crate::resp::{Lookahead, ReplyBuffer};

/// Prefetching keys is worth it from this many requests on.
const PREFETCH_MIN: usize = 4;

/// The server of one core.
pub struct CoreServer {
    pub core: Core,
    pub mesh: Mesh<Message>,
    features: Features,
    pub census: Arc<Census>,
    standby: StandbyAcceptor,
    connections: Connections,
    /// Requests that are read ahead. All connections use the same buffer.
    ahead: Option<Box<Lookahead>>,
    /// An empty buffer, so that a reply which cannot be written in place needs no allocation.
    spare_reply: Option<Box<ReplyBuffer>>,
    waits: Waits,
    awaiting: Awaiting,
    backlog: Backlog,
    precautions: Precautions,
    merging: Merging,
    listeners: Listeners,
    offers: subscriptions::Offers,
    /// A pause or a hold has changed, so the clients that wait for its end must be checked again.
    has_pause_changed: bool,
    gathers: Slab<Gather>,
    disk_waits: Vec<disk_waits::DiskWait>,
    publishing: Publishing,
    at_barrier: AtBarrier,
    lending: Lending,
    /// The closed connection to the primary, until all that has come over it is applied.
    ended_link: Option<u32>,
    busy_script: BusyScript,
    /// By core: the pushes for its clients that have gone into a full queue since it last confirmed envelopes.
    tallies: Vec<Tally>,
    limits: Limits,
    background: Background,
    maintenance: Maintenance,
    client_walk: client_walk::ClientWalk,
    solitude: resting::Solitude,
    /// Set when the core must stop. Core 0 has the options of the shutdown here.
    stopped: Option<Option<ShutdownOptions>>,
    /// Only in a simulation: the id of the client of each request that has begun, in that order.
    pub begun_requests: Option<Vec<u64>>,
}

impl CoreServer {
    pub fn new(mut core: Core, mesh: Mesh<Message>, census: Arc<Census>) -> CoreServer {
        core.memory.end_startup();
        if core.view.id == CoreId::FIRST {
            mesh.barrier.set_working_count(core.view.active_cores.max(core.view.owners.cores_count()));
        } else {
            census.show_figures(core.view.id, |_| Share::at_rest(&core, None));
        }
        CoreServer {
            publishing: Publishing::new(&core.view.config),
            waits: Waits::new(core.view.id),
            awaiting: Awaiting::default(),
            backlog: Backlog::default(),
            precautions: Precautions::default(),
            listeners: Listeners::default(),
            offers: Default::default(),
            merging: Merging::new(core.view.facts.cores_count),
            tallies: (0..core.view.facts.cores_count).map(|_| Tally::default()).collect(),
            core,
            mesh,
            features: Features::default(),
            census,
            standby: StandbyAcceptor::default(),
            connections: Connections::default(),
            ahead: None,
            spare_reply: None,
            has_pause_changed: false,
            gathers: Slab::new(),
            disk_waits: Vec::new(),
            at_barrier: AtBarrier::default(),
            lending: Lending::default(),
            ended_link: None,
            busy_script: BusyScript::default(),
            limits: Limits::default(),
            background: Background::default(),
            maintenance: Maintenance::default(),
            client_walk: Default::default(),
            solitude: Default::default(),
            stopped: None,
            begun_requests: None,
        }
    }

    /// Sets the clock for a turn, or for a step at the barrier.
    #[inline]
    pub fn begin_pass(&mut self) {
        let now_ns = self.core.read_clock();
        self.core.stats.turn_begins(now_ns);
        self.core.observed.stall_watch.begin_pass(now_ns);
        self.mesh.order.show_turn(self.core.time.clock.monotonic_us());
    }

    /// Does what is due after the requests of a turn: resumes the clients whose wait is over, and sends the
    /// invalidations that are collected for a turn.
    #[inline(always)]
    pub fn settle(&mut self) {
        if let Some(index) = self.ended_link.take() {
            self.remove_if_finished(index);
        }
        features::after_poll(self);
        self.run_backlog();
        maintenance::catch_up_on_expiry(self);
        self.resume_clients();
        self.send_collected_invalidations();
    }

    /// Tells the clients that track prefixes which keys have changed. This must come before the mesh is flushed, so that
    /// the invalidations leave no later than the replies to the writes.
    #[inline]
    fn send_collected_invalidations(&mut self) {
        if self.core.clients.caching.prefixes.has_news() && !self.busy_script.hides_changes(&self.core) {
            tracking::broadcast(&mut self.core);
            self.carry_out_effects();
        }
    }

    /// Reports the keys of slots that have just left, and the imports whose keys have all gone. Returns true if there were any.
    #[inline(always)]
    pub fn tell_dropped(&mut self) -> bool {
        maintenance::report_first_dropped_keys(self) | migration::import::report_dropped(self)
    }

    /// Whether a client waits on this core, or a request waits for other cores.
    pub fn has_waits(&self) -> bool {
        self.merging.has_waiting(&self.core, &self.mesh)
            || self.lending.has_work()
            || !self.disk_waits.is_empty()
            || !(self.waits.is_empty() && self.gathers.is_empty() && self.publishing.is_empty())
    }

    /// The requests and replies that this turn has collected for other cores, and the time that its commands have taken.
    #[inline]
    pub fn turn_progress(&self) -> TurnProgress {
        TurnProgress { hops_count: self.mesh.hops_count(), elapsed_ns: self.core.stats.turn_ns() }
    }

    /// Whether the next turn must follow at once.
    pub fn has_more_to_do(&self) -> bool {
        self.connections.has_work()
            || self.waits.has_over()
            || writers::can_resume(self)
            || self.has_pause_changed
            || self.limits.is_evicting
            || features::has_work(self)
            || self.is_barrier_due()
    }

    /// Announces that this core is about to sleep. Returns false if something has arrived meanwhile. The core must not
    /// sleep then.
    ///
    /// A thread that loads files wakes the core after it has left data for this core. So either the thread sees that
    /// the core sleeps, or the core sees the data here.
    #[inline(always)]
    pub fn begin_wait(&mut self) -> bool {
        if !self.mesh.begin_wait() {
            return false;
        }
        let stays = !loading::has_more_to_load(self)
            && (!self.merging.has_waiting(&self.core, &self.mesh)
                || self.merging.await_watermark(&self.core, &self.mesh))
            && self.await_files();
        if !stays {
            self.mesh.end_wait();
        }
        stays
    }

    /// Replies to blocked clients whose timeout has passed, and tells the features.
    pub fn time_out(&mut self) {
        blocking::time_out(&mut self.core);
        features::time_out(self);
        self.carry_out_effects();
    }
}
