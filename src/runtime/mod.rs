//! Runs the node: threads, rings, sockets, signals, data files. Only this folder uses io_uring, and only it and the
//! clients in `admin` use sockets.
//!
//! `start` returns when the node has stopped. `preflight` checks whether the node can run on this machine. `crew`
//! creates the cores' threads and rings. `listen` opens the listening sockets. Then each core runs one `worker`, and
//! the `mesh` connects them. A worker runs the turn loop and sleeps only in its `ring`, so everything that a core waits
//! for must come through the ring.
//!
//! # Why there is no async executor
//!
//! The executor of glommio 0.9 can sleep although a task is ready. Its `run_task_queues` returns the same result if the
//! time slice was over before any task ran, and if there is nothing left to run. Suppose that a core loses its CPU for
//! a whole time slice between two calls of the executor. It then sleeps with a runnable task and without a timer until
//! a signal arrives. For minutes the node does not reply. On a machine with many more threads than CPUs, this happens
//! about once in some hundred starts.
//!
//! Sleeping in the ring also saves a system call, needs only a quarter of the locked memory, and needs no second thread
//! per core.

mod cores;
mod crew;
mod features;
mod io;
mod net;
pub mod process;
mod server;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use hashbrown::HashMap;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use slab::Slab;

use cores::census::Census;
use cores::ledger::CoreLedger;
use cores::mesh::Mesh;
use crew::{Crew, Work};
use features::aof::{Folder, Loaded, files};
use features::bus::links::Bus;
use features::loading;
use features::loading::load::{Inbox, KeyRules, Plan, Prepared, Reading};
use io::preflight;
use io::ring::ClientRing;
use net::entrance::Entrance;
use net::{connection, listen};
use process::{allocator, open_files, placement, priority, supervisor, threads};
use server::host;
use server::message::Message;
use server::worker::Worker;

use crate::acl::Users;
use crate::base::clock::{Clock, NanoClock};
use crate::base::core_id::CoreId;
use crate::base::hex::HexId;
use crate::base::random::Random;
use crate::cluster::membership::Membership;
use crate::cluster::view::{ClusterView, SlotOwners};
use crate::config::{Config, Cores, Primary};
use crate::engine::accounts::Accounts;
use crate::engine::core::{Core, NodeFacts};
use crate::engine::latency::LatencyEvents;
use crate::engine::node::Node;
use crate::engine::pause::Pause;
use crate::engine::slot_usage::SlotUsage;
use crate::engine::slowlog::SlowLog;
use crate::engine::stats::CoreStats;
use crate::keyspace::{Keyspace, KeyspaceOptions};
use crate::persistence::aof::orders::AppendFile;
use crate::persistence::snapshots::saving::Saving;
use crate::persistence::state::{DiskView, Persistence};
use crate::replication::state::{Replication, ReplicationView, Role};
use crate::replication::upstream::Upstream;
use crate::tls::Credentials;

pub use features::aof::check_aof;

/// Code that runs on a thread beside the cores and uses the node as a client does.
pub type Companion = Box<dyn FnOnce() + Send>;

/// What every core's thread needs to start.
#[derive(Clone)]
struct Seed {
    config: Config,
    users: Users,
    tls: Option<Credentials>,
    facts: NodeFacts,
    hash_seeds: [u64; 4],
    cluster: ClusterView,
    census: Arc<Census>,
    /// Whether data must be loaded first.
    loads: bool,
}

/// What only core 0's thread needs to start.
struct FirstCore {
    membership: Option<Box<Membership>>,
    entrance: Entrance,
    /// The sockets of the cluster bus, in cluster mode.
    bus: Option<Bus>,
    /// The folder of append-only files and each core's file. Set only with `appendonly yes` and if there is nothing to
    /// load.
    append_only: Option<(Folder, Vec<AppendFile>)>,
    reading: Option<Reading>,
}

/// Runs the node until it is told to stop.
///
/// `tls` must be there if `config` wants TLS. `companion` runs on its own thread, which ends with the process. `prepared` is called when nothing can prevent the
/// start any more: the node has its ports and its files.
///
/// # Errors
/// One line for the operator: what is missing and how to fix it.
pub fn start(
    mut config: Config,
    users: Users,
    tls: Option<Credentials>,
    config_file: String,
    companion: Option<Companion>,
    prepared: impl FnOnce(),
) -> Result<(), String> {
    end_with_the_first_panic();
    // This may fork a child process that tries out a system call, so it must come before the first thread.
    priority::find_out();
    let cpus = placement::cpus(&config.server_cpulist)?;
    let cores_count = match config.cores {
        Cores::Count(count) => usize::from(count),
        Cores::Auto => placement::usable_cpus_count(&cpus).min(CoreId::COUNT_MAX),
    };
    preflight::check()?;
    if config.disable_thp {
        preflight::switch_huge_pages_off();
    }
    let signals = take_signals()?;
    config.maxclients = open_files::fit(&config, cores_count)?;
    let crew = Crew::assemble(cores_count, &cpus)?;
    let mut random = Random::from_entropy();
    let facts = facts(&mut random, cores_count, config_file);
    tracing::warn!(
        "slotcore {} is starting: PID: {}, {cores_count} core(s)",
        env!("CARGO_PKG_VERSION"),
        facts.process_id
    );
    let mode = if config.cluster_enabled { "cluster" } else { "standalone" };
    tracing::info!("Running mode={mode}, port={}.", config.main_port());
    let mut membership = Membership::open(&config, &Clock::read(), &mut random)?.map(Box::new);
    let cluster = membership.as_mut().map_or_else(ClusterView::disabled, |membership| membership.publish());
    config.replicaof = config.replicaof.or_else(|| start_primary(membership.as_deref()));
    let listeners = listen::listen(&config, cores_count)?;
    let bus_listeners = listen::listen_for_bus(&config)?;
    let no_entrance = |error| format!("Can't watch the listening sockets: {error}");
    let bus = config.cluster_enabled.then(|| Bus::new(bus_listeners)).transpose().map_err(no_entrance)?;
    let unix_paths: Vec<String> = listeners.iter().filter_map(|listener| listener.unix_path.clone()).collect();
    let hash_seeds = std::array::from_fn(|_| random.next_u64());
    let seed = Seed { config, users, tls, facts, hash_seeds, cluster, census: Census::new(cores_count), loads: false };
    process::write_pidfile(&seed.config);
    // Redis logs the same line at this point. Tools that wait for it expect the node to load its data next.
    tracing::info!("Server initialized");
    if let Some(companion) = companion {
        // This must come after `take_signals`, because a new thread inherits the signal mask.
        threads::spawn("companion", companion).map_err(|error| format!("Can't start a thread: {error}"))?;
    }
    let entrance = Entrance::new(listeners, signals).map_err(no_entrance)?;
    let first = FirstCore { membership, entrance, bus, append_only: None, reading: None };
    let result = run(seed, first, crew, prepared);
    for path in unix_paths {
        let _ = std::fs::remove_file(path);
    }
    result
}

/// Looks for data to load and runs the cores.
fn run(mut seed: Seed, mut first: FirstCore, crew: Crew, prepared: impl FnOnce()) -> Result<(), String> {
    let (config, cores_count) = (&seed.config, seed.facts.cores_count);
    let folder = if config.appendonly { Some(Folder::open(config)?) } else { None };
    let plan = folder.as_ref().map_or_else(|| Plan::snapshot(config), Plan::append_only)?;
    let (folder, append_only) = match folder {
        Some(folder) if plan.is_none() => (None, Some(begin_append_only(folder, config, cores_count)?)),
        folder => (folder.map(|folder| (folder, writers_count(config, cores_count))), None),
    };
    seed.loads = plan.is_some();
    first.append_only = append_only;
    prepared();
    run_cores(&seed, first, plan.map(|plan| (plan, folder)), crew)
}

/// Makes a panic on any thread end the process. If a core panics, the data of its slots are lost, and the node must not
/// continue without them.
fn end_with_the_first_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        tracing::error!("=== BUG: {panic}");
        process::abort();
    }));
}

/// Blocks signals and returns the descriptor from which core 0 reads SIGTERM and SIGINT. SIGPIPE is blocked too: a send
/// to a closed connection returns an error instead.
fn take_signals() -> Result<SignalFd, String> {
    let wanted = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT]);
    let ignored = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGPIPE, Signal::SIGHUP]);
    ignored.thread_block().map_err(|error| format!("Can't block signals: {error}"))?;
    SignalFd::with_flags(&wanted, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)
        .map_err(|error| format!("signalfd: {error}"))
}

fn facts(random: &mut Random, cores_count: usize, config_file: String) -> NodeFacts {
    let system = nix::sys::utsname::uname().ok();
    let operating_system = system.map_or_else(String::new, |system| {
        let part = |text: &std::ffi::OsStr| text.to_string_lossy().into_owned();
        format!("{} {} {}", part(system.sysname()), part(system.release()), part(system.machine()))
    });
    NodeFacts {
        run_id: HexId::random(random),
        cores_count,
        started_unix_s: Clock::read().unix().seconds(),
        process_id: std::process::id(),
        supervisor: supervisor::name(),
        executable: std::env::current_exe().map_or_else(|_| String::new(), |path| path.display().to_string()),
        config_file,
        operating_system,
        has_gone: connection::has_ended,
    }
}

/// Creates the append-only files, one for each core that owns slots.
fn begin_append_only(
    mut folder: Folder,
    config: &Config,
    cores_count: usize,
) -> Result<(Folder, Vec<AppendFile>), String> {
    // There is nothing to load, so existing files are empty.
    let loaded = Loaded { may_continue: true, ..Loaded::default() };
    let files = folder.begin(writers_count(config, cores_count), &loaded)?;
    Ok((folder, files))
}

/// How many cores own slots. Outside of cluster mode, core 0 owns them all.
fn writers_count(config: &Config, cores_count: usize) -> usize {
    if config.cluster_enabled { cores_count } else { 1 }
}

fn slot_owners(config: &Config, cores_count: usize) -> SlotOwners {
    if config.cluster_enabled { SlotOwners::striped(cores_count) } else { SlotOwners::all_first() }
}

fn run_cores(
    seed: &Seed,
    mut first: FirstCore,
    load: Option<(Plan, Option<(Folder, usize)>)>,
    crew: Crew,
) -> Result<(), String> {
    let cores_count = seed.facts.cores_count;
    let meshes = Mesh::build(cores_count).map_err(|error| format!("Can't connect the cores: {error}"))?;
    let mut load = load.map(|(plan, folder)| {
        let owners = slot_owners(&seed.config, cores_count);
        Prepared::new(plan, folder, &seed.config, owners, meshes[0].bells(), cores_count)
    });
    first.reading = load.as_ref().map(Prepared::reading);
    let mut parts = load.as_mut().map(Prepared::parts).into_iter().flatten();
    let mut first = Some(first);
    let mut work: Vec<Work> = Vec::with_capacity(cores_count);
    for (index, mesh) in meshes.into_iter().enumerate() {
        let (seed, first, part) = (seed.clone(), first.take(), parts.next());
        work.push(Box::new(move |ring| run_core(CoreId::new(index), ring, &seed, first, part, mesh)));
    }
    if let Some(load) = load {
        load.begin(true).map_err(|error| format!("Can't start a thread: {error}"))?;
    }
    crew.run(work)
}

/// Runs one core on its thread.
fn run_core(
    id: CoreId,
    ring: ClientRing,
    seed: &Seed,
    first: Option<FirstCore>,
    part: Option<(Inbox, KeyRules)>,
    mesh: Mesh<Message>,
) -> Result<(), String> {
    let (membership, entrance, bus, append_only, reading) = first.map_or((None, None, None, None, None), |first| {
        (first.membership, Some(first.entrance), first.bus, first.append_only, first.reading)
    });
    let entrance = entrance.map(|entrance| Rc::new(RefCell::new(entrance)));
    let core = new_core(id, seed, membership, entrance.as_ref());
    let census = seed.census.clone();
    let is_first = entrance.is_some();
    let mut worker = Worker::new(ring, core, mesh, census, entrance);
    let requests = &mut worker.requests;
    if let Some((folder, files)) = append_only {
        files::start(requests, folder, files);
    }
    if let Some(bus) = bus {
        features::bus::join(requests, bus);
    }
    if let Some((inbox, rules)) = part {
        loading::start(requests, inbox, rules, reading);
    } else if is_first {
        process::log_readiness(&worker.requests.core.config);
        supervisor::ready();
    }
    match worker.run() {
        Ok(Some(_)) => tracing::warn!("slotcore is now ready to exit, bye bye..."),
        Ok(None) => {}
        Err(error) => return Err(format!("Core {} could not go on: {error}", id.index())),
    }
    Ok(())
}

/// A core of a standalone node, without a ring, sockets or what exists once per node. For benches of the engine.
pub fn detached_core(config: Config, users: Users) -> Core {
    let mut random = Random::from_entropy();
    let (facts, hash_seeds) = (facts(&mut random, 1, String::new()), std::array::from_fn(|_| random.next_u64()));
    let (cluster, census) = (ClusterView::disabled(), Census::new(1));
    let seed = Seed { config, users, tls: None, facts, hash_seeds, cluster, census, loads: false };
    new_core(CoreId::FIRST, &seed, None, None)
}

/// The address of this node's primary according to nodes.conf.
fn start_primary(membership: Option<&Membership>) -> Option<Primary> {
    let (host, port) = membership?.primary_address()?;
    Some(Primary { host, port })
}

/// The node's role at the start. If nodes.conf names a primary, `replicaof` contains it by now.
fn start_role(config: &Config) -> Role {
    if config.replicaof.is_some() { Role::Replica { is_linked: false } } else { Role::Primary }
}

fn new_replication(config: &Config, random: &mut Random, cores_count: usize) -> Replication {
    let upstream = config.replicaof.as_ref().map(|primary| Upstream::new(primary, Clock::read().unix()));
    let mut replication = Replication::new(random, cores_count);
    replication.upstream = upstream;
    replication
}

fn new_core(
    id: CoreId,
    seed: &Seed,
    membership: Option<Box<Membership>>,
    entrance: Option<&Rc<RefCell<Entrance>>>,
) -> Core {
    let config = seed.config.clone();
    let mut random = Random::from_entropy();
    let node = entrance.map(|entrance| {
        Box::new(Node {
            config: config.clone(),
            cluster: membership,
            closing_slots: Default::default(),
            migrations: Default::default(),
            persistence: Persistence { saving: Saving::new(seed.facts.started_unix_s), ..Persistence::default() },
            replication: new_replication(&config, &mut random, seed.facts.cores_count),
            host: Box::new(host::Process::new(seed.census.clone(), entrance.clone())),
            refusals: Default::default(),
            links: HashMap::new(),
            lifeline: None,
        })
    });
    let databases = if config.cluster_enabled { 1 } else { config.databases as usize };
    let access = crate::engine::settings::access_policy(&config);
    let mut core = Core {
        id,
        facts: Rc::new(seed.facts.clone()),
        keyspace: Keyspace::new(KeyspaceOptions { databases, hash_seeds: seed.hash_seeds, access }),
        clients: Slab::new(),
        accounts: Accounts::new(&seed.users),
        tls: seed.tls.clone(),
        owners: slot_owners(&config, seed.facts.cores_count),
        cluster: seed.cluster.clone(),
        migration: Default::default(),
        relocation: None,
        replication: ReplicationView { role: start_role(&config), ..ReplicationView::default() },
        own_expiries: Default::default(),
        disk: DiskView { loading: seed.loads, ..DiskView::default() },
        append_figures: Default::default(),
        unread_bytes: 0,
        journal: Default::default(),
        clock: Clock::read(),
        nanos: NanoClock::new(),
        random,
        stats: CoreStats::new(crate::engine::table::table().len()),
        slot_usage: SlotUsage::default(),
        slowlog: SlowLog::new(config.slowlog_max_len as usize),
        latency: LatencyEvents::default(),
        guest: None,
        wait: None,
        blocked: Default::default(),
        key_moves: Default::default(),
        watches: Default::default(),
        scripting: Default::default(),
        in_script: false,
        allows_all_in_scripts: false,
        tracking: Default::default(),
        running_client: 0,
        subscriptions: Default::default(),
        monitors: Vec::new(),
        pause: Pause::default(),
        active_expire: true,
        slow_threshold_ns: u64::MAX,
        effects: Vec::new(),
        node,
        startup_bytes: 0,
        paused_tick: false,
        skips_checksums: false,
        memory: allocator::figures,
        memory_counter: allocator::count,
        departing_bytes: 0,
        gained_bytes: 0,
        ledger: Box::new(CoreLedger::new(seed.census.ledger.clone(), id)),
        config: Box::new(config),
    };
    core.settings_changed();
    core
}
