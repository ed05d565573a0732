//! Runs all cores of one node in the calling thread, for tests.
//!
//! The cores are those of a real node: the same turn loop, mesh, barrier and drivers. Only the kernel is replaced.
//! Clients have sockets in memory, time is virtual, and entropy comes from a seed. The caller decides which core takes the
//! next step, so the same calls with the same seed give the same run.
//!
//! A step is a whole pass of the turn loop. Other nodes, and work on other threads such as snapshot files, are not
//! simulated. A node keeps its nodes.conf and its append-only files in a temporary folder.
//!
//! `projection` lets the cores of such a node run side by side in virtual time, and can give it a replica.

mod backend;
mod listener;
pub mod projection;
mod sockets;

use std::os::fd::RawFd;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use backend::SimulatedBackend;
use listener::MemoryListener;
use sockets::MEMORY_SOCKETS;

use super::assembly::{self, FirstCoreSetup, NodeSetup};
use super::cores::mesh::Mesh;
use super::features::aof;
use super::features::bus::links::Bus;
use super::features::host::Clients;
use super::features::relocation;
use super::io::wake::Wakers;
use super::process::allocator;
use super::server::worker::{Step, Worker};
use crate::base::clock::Clock;
use crate::base::core_id::CoreId;
use crate::base::random::Random;
use crate::base::simulated::Environment;
use crate::cluster::membership::Membership;
use crate::cluster::view::ClusterView;
use crate::commands::ROWS;
use crate::config::{self, Config, Loaded, Sources};
use crate::engine::memory::Figure;
use crate::engine::memory::MemoryFigures;
use crate::tls::{self, Credentials};

/// Directives that come before those of the caller. With the long timeout, a jump in time is not taken for a failure.
const DIRECTIVES: &str = "save \"\"\nenable-debug-command yes\ncluster-node-timeout 1000000000\nactive-cores all\n\
    activedefrag no\n";
/// A cluster of one node that has all slots.
const NODES_CONF: &str = "0000000000000000000000000000000000000001 127.0.0.1:6379@16379 myself,master - 0 0 1 connected \
    0-16383\nvars currentEpoch 1 lastVoteEpoch 0\n";
/// A new cluster node serves its slots after this many seconds at most.
const START_MAX_S: u32 = 10;
/// [`Node::settle`] gives up after so many rounds of steps.
const ROUNDS_MAX: usize = 1_000_000;

/// What a simulated node starts with.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    pub seed: u64,
    /// 1 to `CoreId::COUNT_MAX`.
    pub cores_count: usize,
    /// Lines as in redis.conf. With `cluster-enabled yes`, the node has all slots.
    pub directives: &'a str,
    /// Whether receives and sends are cut short at random bytes.
    pub has_short_io: bool,
    /// How much virtual time each reading of a clock takes. This is how time passes while a core works.
    pub clock_reading_ns: u64,
}

/// A client's end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientId {
    /// What CLIENT ID answers. The first client has 1.
    pub number: u64,
    socket: RawFd,
    is_tls: bool,
}

struct SimulatedCore {
    worker: Worker<SimulatedBackend>,
    /// What the allocator's counter of the core's own thread would show.
    balance: MemoryFigures,
    is_held: bool,
    has_stopped: bool,
}

/// A node whose cores run only when they are told to. A thread can have one at a time.
pub struct Node {
    cores: Vec<SimulatedCore>,
    clients: Vec<ClientId>,
    has_short_io: bool,
    started_ns: u64,
    _folder: Option<Folder>,
    environment: Rc<Environment>,
}

impl Node {
    /// Starts a node, and runs it until it serves requests.
    ///
    /// # Errors
    /// One line: a directive is wrong, or the temporary folder cannot be used.
    pub fn start(options: &Options<'_>) -> Result<Node, String> {
        let environment = Environment::enter(options.seed, options.clock_reading_ns);
        sockets::clear();
        listener::clear();
        ROWS.build_table_once();
        Node::start_in(Rc::new(environment), options)
    }

    /// Starts a node that shares time, entropy and the queue of arriving clients with the others of this thread.
    fn start_in(environment: Rc<Environment>, options: &Options<'_>) -> Result<Node, String> {
        let directives = [DIRECTIVES, options.directives].concat();
        let Loaded { mut config, users, .. } =
            config::load(Sources { options: directives.as_bytes(), ..Sources::default() })
                .map_err(|error| error.to_string())?;
        let folder = (config.cluster_enabled || config.appendonly).then(|| Folder::for_files(&mut config)).transpose();
        let folder = folder.map_err(|error| format!("Can't write nodes.conf: {error}"))?;
        let begin_files = || super::begin_append_only(aof::Folder::open(&config)?, &config, options.cores_count);
        let append_only = config.appendonly.then(begin_files).transpose()?;
        let mut random = Random::from_entropy();
        let facts = assembly::node_facts(&mut random, options.cores_count, String::new(), &MEMORY_SOCKETS);
        let mut membership = Membership::open(&config, &Clock::read(), &mut random)?.map(Box::new);
        let cluster = membership.as_mut().map_or_else(ClusterView::disabled, |membership| membership.publish());
        let bus =
            config.cluster_enabled.then(|| Bus::new(Vec::new())).transpose().map_err(|error| error.to_string())?;
        let credentials = tls::is_wanted(&config).then(|| Credentials::load(&config)).transpose();
        let credentials = credentials.map_err(|error| error.to_string())?;
        let setup = NodeSetup::new(config, users, credentials, facts, cluster, &mut random);
        let backends: Vec<SimulatedBackend> = (0..options.cores_count).map(SimulatedBackend::of_core).collect();
        let meshes = Mesh::with_wakers(Wakers::of(backends.iter().map(|backend| backend.wake_flag.clone())));
        let mut first = Some(FirstCoreSetup {
            membership,
            bus,
            append_only,
            ..FirstCoreSetup::new(MemoryListener { port: setup.config.port })
        });
        let assemble = |(index, (backend, mesh))| {
            let id = CoreId::new(index);
            let mut balance = MemoryFigures::default();
            let mut worker = counted_in(&mut balance, || {
                assembly::assemble_core(id, backend, &setup, mesh, first.take(), None, Random::from_entropy())
            });
            worker.server.begun_requests = Some(Vec::new());
            SimulatedCore { worker, balance, is_held: false, has_stopped: false }
        };
        let cores = backends.into_iter().zip(meshes).enumerate().map(assemble).collect();
        let has_short_io = options.has_short_io;
        let mut node = Node { cores, clients: Vec::new(), has_short_io, started_ns: 0, _folder: folder, environment };
        node.await_cluster()?;
        node.started_ns = node.environment.now_ns();
        Ok(node)
    }

    fn await_cluster(&mut self) -> Result<(), String> {
        for _ in 0..START_MAX_S {
            self.settle();
            let cluster = &self.cores[0].worker.server.core.view.cluster;
            if !cluster.enabled || cluster.ok {
                return Ok(());
            }
            self.jump(Duration::from_secs(1));
        }
        Err("The node does not serve its slots.".to_owned())
    }

    /// Connects a client to a core. It is served when core 0 and that core have taken a step.
    ///
    /// A resting core can be briefed only while nothing is under way. Otherwise the last working core gets the client.
    pub fn connect(&mut self, core: usize) -> ClientId {
        let count = self.cores[0].worker.server.mesh.working_count();
        let is_calm = self.cores[..count].iter().map(|core| &core.worker.server).all(|server| {
            let has_exchange = count > 1 && (server.mesh.has_mail() || server.has_waits());
            !(has_exchange || server.is_barrier_due() || server.core.scripting.parked.holds_requests())
        });
        let core = if is_calm { core } else { core.min(count - 1) };
        let client = self.new_client(false);
        let SimulatedCore { worker, balance, .. } = &mut self.cores[0];
        let accepted = MemoryListener { port: worker.server.core.view.config.port }.accepted(client, None);
        worker.server.census.place(CoreId::new(core));
        counted_in(balance, || {
            if core >= count {
                worker.server.set_working_cores(core + 1);
                worker.server.send_envelopes();
            }
            worker.server.assign(CoreId::new(core), accepted);
        });
        worker.server.mesh.waker().wake();
        client
    }

    /// Lets a client wait at the node's port, or at the port of a core. The node accepts or refuses it, and chooses its
    /// core.
    pub fn arrive(&mut self, port_of: Option<usize>) -> ClientId {
        self.arrive_with(port_of, false)
    }

    /// As [`Node::arrive`], at the port for TLS if `is_tls`.
    pub fn arrive_with(&mut self, port_of: Option<usize>, is_tls: bool) -> ClientId {
        let client = self.new_client(is_tls);
        listener::push(client, port_of.map(CoreId::new));
        client
    }

    fn new_client(&mut self, is_tls: bool) -> ClientId {
        let socket = sockets::open(self.has_short_io.then(Random::from_entropy));
        let client = ClientId { number: self.cores[0].worker.server.census.next_id(), socket, is_tls };
        self.clients.push(client);
        client
    }

    /// Lets bytes of a client arrive, unless its stream has ended.
    pub fn send_bytes(&mut self, client: ClientId, bytes: &[u8]) {
        sockets::with(client.socket, |socket| socket.input.extend(if socket.has_ended { &[] } else { bytes }));
    }

    /// Takes what the node has sent to a client. A socket is full when it has 256 KiB that were not taken.
    pub fn take_output(&mut self, client: ClientId) -> Vec<u8> {
        sockets::with(client.socket, |socket| std::mem::take(&mut socket.output))
    }

    /// The client closes its sending side.
    pub fn end_input(&mut self, client: ClientId) {
        sockets::with(client.socket, |socket| socket.has_ended = true);
    }

    /// The client resets its connection. The node can still read what has arrived.
    pub fn break_connection(&mut self, client: ClientId) {
        sockets::with(client.socket, |socket| (socket.has_ended, socket.is_broken) = (true, true));
    }

    /// Whether the node has ended the connection.
    pub fn is_closed(&self, client: ClientId) -> bool {
        sockets::with(client.socket, |socket| socket.is_shut)
    }

    /// Whether a real core would run now, and not sleep.
    pub fn is_awake(&self, core: usize) -> bool {
        let core = &self.cores[core];
        !core.has_stopped && core.worker.backend.is_ready(self.environment.now_ns())
    }

    /// Lets a core do one pass of its loop if it is awake, even if it is held. Returns whether it was awake.
    pub fn step(&mut self, core: usize) -> bool {
        let is_awake = self.is_awake(core);
        if is_awake {
            let SimulatedCore { worker, balance, has_stopped, .. } = &mut self.cores[core];
            *has_stopped = !matches!(counted_in(balance, || worker.step()), Ok(Step::Running));
        }
        is_awake
    }

    /// Keeps a core out of `settle` and `advance`, as if it ran a slow command.
    pub fn hold(&mut self, core: usize) {
        self.cores[core].is_held = true;
    }

    /// Ends [`Node::hold`].
    pub fn release(&mut self, core: usize) {
        self.cores[core].is_held = false;
    }

    /// Lets each core that is not held take one step. Returns false if all of them sleep.
    pub fn step_all(&mut self) -> bool {
        (0..self.cores.len()).fold(false, |has_run, core| has_run | (!self.cores[core].is_held && self.step(core)))
    }

    /// Steps the cores that are not held until all of them sleep.
    ///
    /// # Panics
    /// They never do.
    pub fn settle(&mut self) {
        assert!((0..ROUNDS_MAX).any(|_| !self.step_all()), "the node does not come to rest");
    }

    /// Lets time pass, from timer to timer. The cores that are not held run meanwhile.
    pub fn advance(&mut self, duration: Duration) {
        let end_ns = self.after(duration);
        while self.environment.now_ns() < end_ns {
            if !self.step_all() {
                let running = self.cores.iter().filter(|core| !core.is_held && !core.has_stopped);
                let timers = running.filter_map(|core| core.worker.backend.next_timer_ns());
                self.environment.advance_to(timers.fold(end_ns, u64::min));
            }
        }
    }

    /// Lets time pass at once, while no core runs.
    pub fn jump(&mut self, duration: Duration) {
        self.environment.advance_to(self.after(duration));
    }

    fn after(&self, duration: Duration) -> u64 {
        self.environment.now_ns().saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
    }

    /// The virtual time since the node has begun to serve.
    pub fn now_ns(&self) -> u64 {
        self.environment.now_ns() - self.started_ns
    }

    /// When the next timer of a core ends, by [`Node::now_ns`].
    pub fn next_timer_ns(&self, core: usize) -> Option<u64> {
        self.cores[core].worker.backend.next_timer_ns().map(|due_ns| due_ns.saturating_sub(self.started_ns))
    }

    /// Returns the client of each request that a core has begun since the last call, in that order. A request begins on
    /// its client's core, when it is refused, queued, run or sent to another core.
    pub fn take_begun(&mut self, core: usize) -> Vec<ClientId> {
        let numbers = self.cores[core].worker.server.begun_requests.replace(Vec::new()).unwrap_or_default();
        let client = |number| self.clients.iter().find(|client| client.number == number).copied();
        numbers.into_iter().filter_map(client).collect()
    }

    /// Whether a core has stopped receiving from clients that are about to move.
    pub fn has_parked_clients(&self, core: usize) -> bool {
        relocation::has_parked_clients(&self.cores[core].worker.server)
    }

    /// How many subscriptions a core knows of.
    pub fn subscriptions_count(&self, core: usize) -> usize {
        self.cores[core].worker.server.core.clients.subscriptions.count()
    }

    /// How many changes of keys all cores have made.
    pub fn changes_count(&self) -> u64 {
        self.cores.iter().map(|core| core.worker.server.core.keyspace.stats.dirty).sum()
    }

    /// The memory of all cores. It is only counted if the program has installed the node's allocator.
    pub fn allocated_bytes(&self) -> i64 {
        self.cores.iter().map(|core| core.balance.allocated_bytes).sum()
    }

    /// Lets the node act as if its machine had so much memory.
    pub fn set_system_bytes(&mut self, bytes: u64) {
        self.cores[0].worker.server.core.memory.ledger().set_figure(Figure::SystemBytes, bytes);
        self.cores.iter_mut().for_each(|core| core.worker.server.core.memory.system_bytes = bytes);
    }

    /// Lets the node act as if other processes left so much memory for it, beside what it has now.
    pub fn set_available_bytes(&mut self, bytes: u64) {
        let capacity_bytes = bytes.saturating_add_signed(self.allocated_bytes());
        self.cores[0].worker.server.core.memory.ledger().set_figure(Figure::CapacityBytes, capacity_bytes);
    }

    /// Lets the node act as if so many bytes were resident although they are not allocated.
    pub fn set_resident_waste_bytes(&mut self, bytes: usize) {
        crate::base::simulated::set_waste_bytes(bytes);
    }

    /// Names what the node still keeps for clients. Nothing may be left when all have gone.
    pub fn leftovers(&self) -> Vec<String> {
        let open = self.clients.iter().filter(|client| !sockets::with(client.socket, |socket| socket.is_closed));
        let mut found: Vec<String> = open.map(|client| format!("the socket of client {}", client.number)).collect();
        for (index, SimulatedCore { worker: Worker { server, .. }, .. }) in self.cores.iter().enumerate() {
            let core = &server.core;
            let kept = [
                ("clients", !core.clients.is_empty()),
                ("watches", !core.key_users.watches.is_empty()),
                ("monitors", !core.clients.monitors().is_empty()),
                ("subscriptions", !core.clients.subscriptions.is_empty()),
                ("tracked prefixes", core.clients.caching.prefixes.has_prefixes()),
                ("redirects", !core.clients.caching.redirects.is_empty()),
                ("a slow script", core.scripting.parked.is_busy()),
                ("a relocation", relocation::is_under_way(server)),
                ("moved clients", !core.clients.caching.moved_clients.is_empty()),
                ("waits", server.has_waits()),
                ("a call of the barrier", server.is_barrier_due()),
            ];
            found
                .extend(kept.iter().filter(|(_, is_kept)| *is_kept).map(|(what, _)| format!("{what} on core {index}")));
        }
        found
    }
}

/// Runs `work` with `balance` as this thread's count of allocated bytes.
fn counted_in<R>(balance: &mut MemoryFigures, work: impl FnOnce() -> R) -> R {
    let outside = allocator::take_figures();
    allocator::take_over(*balance);
    let result = work();
    *balance = allocator::take_figures();
    allocator::take_over(outside);
    result
}

/// A temporary folder, which is removed when it is dropped.
struct Folder(PathBuf);

impl Folder {
    /// Makes a folder with `NODES_CONF`, and makes `config` name files in it. It is in memory if possible, because the node
    /// waits for each fsync.
    fn for_files(config: &mut Config) -> std::io::Result<Folder> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let name = format!("slotcore-simulation-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let create_in =
            |parent: PathBuf| std::fs::create_dir_all(parent.join(&name)).map(|()| Folder(parent.join(&name)));
        let folder = create_in("/dev/shm".into()).or_else(|_| create_in(std::env::temp_dir()))?;
        let path = folder.0.join("nodes.conf");
        std::fs::write(&path, NODES_CONF)?;
        config.cluster_config_file = path.display().to_string();
        config.appenddirname = folder.0.join("appendonlydir").display().to_string();
        Ok(folder)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // What cannot be removed stays where temporary files are expected.
        _ = std::fs::remove_dir_all(&self.0);
    }
}
