//! Runs the node: threads, sockets, signals, data files. Only this folder uses io_uring and epoll, and only it and the
//! clients in `admin` use sockets.
//!
//! `start` returns when the node has stopped. `core_threads` creates the cores' threads and chooses their backend.
//! `net::listen` opens the listening sockets, `stored_data` finds what to load, and `assembly` builds the cores.
//! Each core runs one `server::worker`, and
//! the mesh connects them. A worker sleeps only in its backend, so all that a core waits for must come through `io`.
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

mod assembly;
mod core_threads;
mod cores;
mod features;
mod io;
mod net;
pub mod process;
mod server;
pub mod simulation;
mod stored_data;

use std::sync::Arc;

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};

use assembly::{FirstCoreSetup, NodeSetup};
use core_threads::{CoreBackend, CoreThreads, Work};
use cores::mesh::Mesh;
use features::aof::Folder;
use features::aof::contents::{Contents, LastRun};
use features::bus::links::Bus;
use features::data_dir::name_lock::{self, NameLock};
use features::data_dir::place::OwnSnapshot;
use features::group::{GroupListeners, GroupPorts};
use features::loading::{Inbox, KeyRules, Plan, Prepared};
use io::backend::Backend;
use io::preflight;
use io::socket::KERNEL_SOCKETS;
use io::wake::Wakers;
use net::acceptor::KernelAcceptor;
use net::listen;
use process::{open_files, placement, priority, supervisor, threads};
use server::message::Message;
use server::worker::Worker;
use stored_data::StoredData;

use crate::acl::Users;
use crate::base::clock::Clock;
use crate::base::core_id::CoreId;
use crate::base::random::Random;
use crate::base::system_memory;
use crate::base::version::{COMMIT, VERSION};
use crate::cluster::membership::Membership;
use crate::cluster::view::ClusterView;
use crate::config::{Config, Cores, Primary};
use crate::engine::accounts;
use crate::engine::group_users;
use crate::engine::memory_limit;
use crate::engine::relocation::room::auto_cores_count;
use crate::persistence::aof::orders::AppendFile;
use crate::tls::Credentials;

pub use assembly::detached_core;
pub use features::aof::check_aof;
pub use io::preflight::postpone_huge_pages;

/// Code that runs on a thread beside the cores and uses the node as a client does.
pub type Companion = Box<dyn FnOnce() + Send>;

/// Runs the node until it is told to stop.
///
/// `tls` must be there if `config` wants TLS. `companion` runs on its own thread, which ends with the process. `prepared` is called when nothing can prevent the
/// start any more: the node has its ports and its files.
///
/// # Errors
/// One line for the operator: what is missing and how to fix it.
pub fn start(
    mut config: Config,
    mut users: Users,
    tls: Option<Credentials>,
    config_file: String,
    companion: Option<Companion>,
    prepared: impl FnOnce(),
) -> Result<(), String> {
    process::crash::install_handlers();
    process::pages::configure();
    // This may fork a child process that tries out a system call, so it must come before the first thread.
    priority::find_out();
    let cpus = placement::cpus(&config.server_cpulist)?;
    placement::note_cores_cpus(&cpus);
    let cores_count = match config.cores {
        Cores::Count(count) => usize::from(count),
        Cores::Auto => {
            let cpus_count = placement::usable_cpus_count(&cpus).min(CoreId::COUNT_MAX);
            auto_cores_count(cpus_count, system_memory::container_limit_bytes())
        }
    };
    preflight::set_huge_pages(config.disable_thp);
    // This may wait for a predecessor, which still has the ports and the files. A signal ends the process meanwhile.
    let name_lock = name_lock::choose(&mut config);
    let signals = take_signals()?;
    config.maxclients = open_files::fit(&config, cores_count)?;
    let wakers = Wakers::new(cores_count).map_err(|error| format!("Can't connect the cores: {error}"))?;
    let core_threads = CoreThreads::start(config.io_backend, &wakers, &cpus)?;
    let mut random = Random::from_entropy();
    let mut facts = assembly::node_facts(&mut random, cores_count, config_file, &KERNEL_SOCKETS);
    facts.usable_cores_count = cores_count.min(placement::usable_cpus_count(&cpus));
    facts.io_backend = core_threads.backend.as_str();
    tracing::warn!("slotcore {VERSION} is starting: PID: {}, {cores_count} core(s), commit {COMMIT}", facts.process_id);
    if let Some(reason) = &core_threads.fallback_reason {
        tracing::warn!("Using epoll, which takes more CPU time per request than io_uring. {reason}");
    }

    memory_limit::warn_of_container(&config, system_memory::container_limit_bytes());
    let mode = if config.cluster_enabled { "cluster" } else { "standalone" };
    tracing::info!("Running mode={mode}, port={}.", config.main_port());
    let mut membership = Membership::open(&config, &Clock::read(), &mut random)?.map(Box::new);
    let cluster = membership.as_mut().map_or_else(ClusterView::disabled, |membership| membership.publish());
    config.replicaof = start_primary(membership.as_deref(), config.replicaof);
    process::log::set_role(config.replicaof.is_some());
    let listeners = listen::listen(&config, cores_count)?;
    let bus_listeners = listen::listen_for_bus(&config)?;
    let group_listeners = GroupListeners::open(&config)?;
    let metrics_listeners = listen::listen_for_metrics(&config)?;
    let cannot_watch = |error| format!("Can't watch the listening sockets: {error}");
    let bus = config.has_bus().then(|| Bus::new(bus_listeners)).transpose().map_err(cannot_watch)?;
    let unix_paths: Vec<String> = listeners.iter().filter_map(|listener| listener.unix_path.clone()).collect();
    if let Some(group) = membership.as_deref_mut().filter(|_| config.is_in_group()) {
        group_users::start(group, &Clock::read(), &mut users, &mut config);
    }
    let plain_passwords = std::mem::take(&mut config.plain_passwords);
    config.plain_passwords = accounts::replication::passwords_to_keep(plain_passwords, &users, &config);
    let mut setup = NodeSetup::new(config, users, tls, facts, cluster, &mut random);
    if !metrics_listeners.is_empty() {
        setup.metrics = Some(features::metrics::serve(metrics_listeners, cores_count)?);
    }
    process::write_pidfile(&setup.config);
    // Redis logs the same line at this point. Tools that wait for it expect the node to load its data next.
    tracing::info!("Server initialized");
    if let Some(companion) = companion {
        // This must come after `take_signals`, because a new thread inherits the signal mask.
        threads::spawn("companion", companion).map_err(|error| format!("Can't start a thread: {error}"))?;
    }
    let acceptor = KernelAcceptor::new(listeners, signals).map_err(cannot_watch)?;
    let group_ports = group_listeners.map(|ports| GroupPorts::start(ports, wakers.waker(CoreId::FIRST))).transpose()?;
    let first = FirstCoreSetup { membership, bus, group_ports, ..FirstCoreSetup::new(acceptor) };
    let result = run(setup, first, name_lock, wakers, core_threads, prepared);
    for path in unix_paths {
        let _ = std::fs::remove_file(path);
    }
    result
}

/// Looks for data to load and runs the cores.
fn run(
    mut setup: NodeSetup,
    mut first: FirstCoreSetup<KernelAcceptor>,
    name_lock: Option<NameLock>,
    wakers: Wakers,
    core_threads: CoreThreads,
    prepared: impl FnOnce(),
) -> Result<(), String> {
    let (config, cores_count) = (&setup.config, setup.facts.cores_count);
    let has_slots = |cluster: &Membership| cluster.state().myself().slots().is_some_and(|slots| !slots.is_empty());
    let is_newcomer =
        config.cluster_enabled && config.replicaof.is_none() && !first.membership.as_deref().is_some_and(has_slots);
    let StoredData { folder, plan, covered, found } = stored_data::find(config, is_newcomer)?;
    first.own_snapshot = OwnSnapshot::at_start(config, name_lock, covered);
    first.found = found;
    let (folder, append_only) = match folder {
        Some(folder) if plan.is_none() => (None, Some(begin_append_only(folder, config, cores_count)?)),
        folder => (folder.map(|folder| (folder, writers_count(config, cores_count))), None),
    };
    setup.loads = plan.is_some();
    setup.loaded_bytes = plan.as_ref().map_or(0, |plan| plan.total_bytes);
    first.append_only = append_only;
    prepared();
    run_cores(&Arc::new(setup), first, plan.map(|plan| (plan, folder)), wakers, core_threads)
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

/// Creates the append-only files, one for each core that owns slots.
fn begin_append_only(
    mut folder: Folder,
    config: &Config,
    cores_count: usize,
) -> Result<(Folder, Vec<AppendFile>), String> {
    // There is nothing to load, so existing files are empty.
    let files = folder.begin(writers_count(config, cores_count), &Contents::default())?;
    Ok((folder, files))
}

/// How many cores have an append-only file.
fn writers_count(config: &Config, cores_count: usize) -> usize {
    if config.cluster_enabled { cores_count } else { 1 }
}

fn run_cores(
    setup: &Arc<NodeSetup>,
    mut first: FirstCoreSetup<KernelAcceptor>,
    load: Option<(Plan, Option<(Folder, usize)>)>,
    wakers: Wakers,
    core_threads: CoreThreads,
) -> Result<(), String> {
    let cores_count = setup.facts.cores_count;
    let in_sync = first.membership.as_deref().map(|membership| membership.machine().in_sync());
    let last_run = in_sync.map_or_else(LastRun::default, |in_sync| LastRun {
        has_rebooted: in_sync.has_rebooted(),
        has_stopped_beside_others: in_sync.has_stopped_beside_others(),
    });
    let mut load = load.map(|(plan, folder)| {
        Prepared::new(plan, folder, &setup.config, setup.slot_owners(), wakers.clone(), cores_count, last_run)
    });
    first.reading = load.as_ref().map(Prepared::reading);
    let mut parts = load.as_mut().map(Prepared::take_parts).into_iter().flatten();
    let mut first = Some(first);
    let mut work: Vec<Work> = Vec::with_capacity(cores_count);
    for (index, mesh) in Mesh::with_wakers(wakers).into_iter().enumerate() {
        let (setup, first, part) = (setup.clone(), first.take(), parts.next());
        let id = CoreId::new(index);
        work.push(Box::new(move |backend| match backend {
            CoreBackend::Ring(ring) => run_core(id, *ring, &setup, first, part, mesh),
            CoreBackend::Epoll(epoll) => run_core(id, *epoll, &setup, first, part, mesh),
        }));
    }
    if let Some(load) = load {
        load.begin(true).map_err(|error| format!("Can't start a thread: {error}"))?;
    }
    core_threads.run(work)
}

/// Runs one core on its thread until the node stops.
fn run_core(
    id: CoreId,
    backend: impl Backend,
    setup: &NodeSetup,
    first: Option<FirstCoreSetup<KernelAcceptor>>,
    load: Option<(Inbox, KeyRules)>,
    mesh: Mesh<Message>,
) -> Result<(), String> {
    let is_ready = first.is_some() && load.is_none();
    let mut worker = boxed_worker(id, backend, setup, first, load, mesh);
    process::pages::release_stack();
    if is_ready {
        process::log_readiness(&setup.config);
        supervisor::ready();
    }
    let outcome = worker.run();
    drop(worker);
    match outcome {
        Ok(Some(options)) => {
            tracing::warn!("slotcore is now ready to exit, bye bye...");
            options.restart_after.into_iter().for_each(process::restart::request);
        }
        Ok(None) => {}
        Err(error) => return Err(format!("Core {} could not go on: {error}", id.index())),
    }
    Ok(())
}

/// Assembling a core moves large values around on the stack. In a frame of its own, they do not stay resident for ever.
#[inline(never)]
fn boxed_worker<B: Backend>(
    id: CoreId,
    backend: B,
    setup: &NodeSetup,
    first: Option<FirstCoreSetup<KernelAcceptor>>,
    load: Option<(Inbox, KeyRules)>,
    mesh: Mesh<Message>,
) -> Box<Worker<B>> {
    Box::new(assembly::assemble_core(id, backend, setup, mesh, first, load, Random::from_entropy()))
}

/// The address of this node's primary. nodes.conf decides, and `replicaof` only until a failover group has formed.
fn start_primary(membership: Option<&Membership>, replicaof: Option<Primary>) -> Option<Primary> {
    match membership.filter(|membership| !membership.machine().group().takes_replicaof()) {
        Some(membership) => membership.primary_address().map(|(host, port)| Primary { host, port }),
        None => replicaof,
    }
}
