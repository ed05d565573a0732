//! Assembles the cores of a node from its configuration, a backend and a mesh.
//!
//! Nothing here starts a thread or opens a socket, so a simulator can assemble the same cores as `start` does.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use super::cores::census::Census;
use super::cores::ledger::CoreLedger;
use super::cores::mesh::Mesh;
use super::cores::positions::CorePositions;
use super::features::aof::{Folder, manager};
use super::features::bus::links::Bus;
use super::features::data_dir::place::OwnSnapshot;
use super::features::group::GroupPorts;
use super::features::host::Host;
use super::features::loading::{Inbox, KeyRules, Reading};
use super::features::metrics::Snapshots;
use super::features::snapshots::own_files::{self, Found};
use super::features::{bus, group, loading, metrics};
use super::io::backend::Backend;
use super::io::socket::{KERNEL_SOCKETS, SocketCalls};
use super::net::acceptor::Acceptor;
use super::process::{allocator, pages, supervisor};
use super::server::message::Message;
use super::server::worker::Worker;
use super::server::{CoreServer, host};
use crate::acl::Users;
use crate::base::clock::Clock;
use crate::base::core_id::CoreId;
use crate::base::hash::HashMap;
use crate::base::hex::HexId;
use crate::base::random::Random;
use crate::base::system_memory;
use crate::cluster::membership::Membership;
use crate::cluster::view::{ClusterView, SlotOwners};
use crate::config::Config;
use crate::engine::accounts::Accounts;
use crate::engine::core::Core;
use crate::engine::memory::{Allocator, CoreMemory};
use crate::engine::node::Node;
use crate::engine::relocation::Layout;
use crate::engine::relocation::room::CoreRoom;
use crate::engine::settings;
use crate::engine::spec::Part;
use crate::engine::updates;
use crate::engine::view::NodeFacts;
use crate::engine::view::{NodeState, NodeView};
use crate::engine::write_log::WriteLog;
use crate::keyspace::{Keyspace, KeyspaceOptions};
use crate::persistence::aof::orders::AppendFile;
use crate::persistence::snapshots::saving::Saving;
use crate::persistence::state::{DiskView, Persistence};
use crate::replication::state::{Replication, ReplicationView, Role};
use crate::replication::upstream::Upstream;
use crate::tls::Credentials;

/// With `active-cores auto`, files of this size are loaded by many cores. These gather afterwards.
const PARALLEL_LOAD_MIN_BYTES: u64 = 64 << 20;

/// What all cores of a node start from.
pub struct NodeSetup {
    pub config: Config,
    users: Users,
    tls: Option<Credentials>,
    pub facts: NodeFacts,
    hash_seeds: [u64; 4],
    cluster: ClusterView,
    owners: OnceLock<SlotOwners>,
    census: Arc<Census>,
    /// Whether data must be loaded first.
    pub loads: bool,
    /// The size of their files.
    pub loaded_bytes: u64,
    /// The limit of the container, or else the memory of the machine.
    system_bytes: u64,
    /// Where the cores publish their figures. `None` without `metrics-port`.
    pub metrics: Option<Arc<Snapshots>>,
}

impl NodeSetup {
    /// The setup of a node that has nothing to load. `random` gives the seeds of the hash tables.
    pub fn new(
        config: Config,
        users: Users,
        tls: Option<Credentials>,
        facts: NodeFacts,
        cluster: ClusterView,
        random: &mut Random,
    ) -> NodeSetup {
        let (hash_seeds, census) = (std::array::from_fn(|_| random.next_u64()), Census::new(facts.cores_count));
        NodeSetup {
            config,
            users,
            tls,
            facts,
            hash_seeds,
            cluster,
            owners: OnceLock::new(),
            census,
            loads: false,
            loaded_bytes: 0,
            system_bytes: system_memory::usable_bytes().unwrap_or(u64::MAX),
            metrics: None,
        }
    }

    /// Which cores work at the start.
    fn layout(&self) -> Layout {
        let room = |coming_bytes| CoreRoom::of_empty_node(self.system_bytes, coming_bytes, self.facts.cores_count);
        let loads_much = self.config.cluster_enabled && self.loaded_bytes >= PARALLEL_LOAD_MIN_BYTES;
        let active_cores = match Layout::may_move_slots(&self.config) {
            // This choice lasts, and a file that is never rewritten says nothing about the size of its data.
            false => room(0).cores_count(&self.config).min(self.facts.usable_cores_count),
            true if loads_much => {
                room(self.loaded_bytes).loading_cores_count(&self.config, self.facts.usable_cores_count)
            }
            true => 1,
        };
        let layout = Layout::fixed(&self.config, self.facts.cores_count).unwrap_or(Layout::of(active_cores));
        // Without cluster mode, a command of a file can have keys of any slots. The slots spread after the load.
        let loads_commands = self.loads && self.config.appendonly && !self.config.cluster_enabled;
        if loads_commands { Layout { slot_cores: 1, ..layout } } else { layout }
    }

    /// The core that owns each slot at the start. What the node loads must be known.
    pub fn slot_owners(&self) -> SlotOwners {
        self.owners.get_or_init(|| self.first_owners()).clone()
    }

    fn first_owners(&self) -> SlotOwners {
        let mut owners = match self.config.core_ports && self.config.cluster_enabled {
            true => SlotOwners::for_core_ports(self.facts.cores_count),
            false => SlotOwners::striped(self.facts.cores_count),
        };
        owners.spread_over(self.layout().slot_cores);
        owners
    }
}

/// What only core 0 starts with.
pub struct FirstCoreSetup<A> {
    pub acceptor: A,
    /// The node's place in its cluster or failover group.
    pub membership: Option<Box<Membership>>,
    /// The sockets of the cluster bus, in a cluster or a failover group.
    pub bus: Option<Bus>,
    /// The thread of `group-port` and `group-sentinel-port`, if the node has one of them.
    pub group_ports: Option<GroupPorts>,
    /// The folder of append-only files and each core's file. Set only with `appendonly yes` and if there is nothing to
    /// load.
    pub append_only: Option<(Folder, Vec<AppendFile>)>,
    /// The progress of loading, if there is something to load.
    pub reading: Option<Reading>,
    pub own_snapshot: OwnSnapshot,
    pub found: Found,
}

impl<A> FirstCoreSetup<A> {
    /// Core 0 of a standalone node without files.
    pub fn new(acceptor: A) -> FirstCoreSetup<A> {
        FirstCoreSetup {
            acceptor,
            membership: None,
            bus: None,
            group_ports: None,
            append_only: None,
            reading: None,
            own_snapshot: OwnSnapshot::default(),
            found: Found::default(),
        }
    }
}

/// Assembles one core, on the thread that will run it. Only core 0 has `first`. `load` is the core's end of the loader,
/// if `setup.loads` is set.
pub fn assemble_core<B: Backend>(
    id: CoreId,
    backend: B,
    setup: &NodeSetup,
    mesh: Mesh<Message>,
    mut first: Option<FirstCoreSetup<impl Acceptor + 'static>>,
    load: Option<(Inbox, KeyRules)>,
    mut random: Random,
) -> Worker<B> {
    let group_ports = first.as_mut().and_then(|first| first.group_ports.take());
    let stored =
        first.as_mut().map(|first| (std::mem::take(&mut first.own_snapshot), std::mem::take(&mut first.found)));
    let (acceptor, membership, bus, append_only, reading) = first.map_or((None, None, None, None, None), |first| {
        let acceptor: Rc<RefCell<dyn Acceptor>> = Rc::new(RefCell::new(first.acceptor));
        (Some(acceptor), first.membership, first.bus, first.append_only, first.reading)
    });
    let node = acceptor.clone().map(|acceptor| new_node(setup, membership, acceptor, &mut random));
    let core = new_core(id, setup, node, random);
    let mut server = CoreServer::new(core, mesh, setup.census.clone());
    if let Some(host) = &mut server.first() {
        let (own_snapshot, found) = stored.unwrap_or_default();
        own_files::start(host, own_snapshot, found);
        if let Some((folder, files)) = append_only {
            manager::start(host, folder, files);
        }
        if let Some(bus) = bus {
            bus::join(host, bus);
        }
        if let Some(ports) = group_ports {
            group::start(host, ports);
        }
    }
    if let Some((inbox, rules)) = load {
        loading::start(&mut server, inbox, rules, reading);
    }
    if let Some(snapshots) = &setup.metrics {
        metrics::start(&mut server, Arc::clone(snapshots));
    }
    Worker::new(backend, server, acceptor)
}

/// A core of a standalone node, without a backend, sockets or what exists once per node. For benches of the engine.
pub fn detached_core(config: Config, users: Users) -> Core {
    let mut random = Random::from_entropy();
    let facts = node_facts(&mut random, 1, String::new(), &KERNEL_SOCKETS);
    let setup = NodeSetup::new(config, users, None, facts, ClusterView::disabled(), &mut random);
    new_core(CoreId::FIRST, &setup, None, random)
}

/// Collects the facts about this process. `sockets` must be those of the cores' backend.
pub fn node_facts(random: &mut Random, cores_count: usize, config_file: String, sockets: &SocketCalls) -> NodeFacts {
    let system = nix::sys::utsname::uname().ok();
    let operating_system = system.map_or_else(String::new, |system| {
        let part = |text: &std::ffi::OsStr| text.to_string_lossy().into_owned();
        format!("{} {} {}", part(system.sysname()), part(system.release()), part(system.machine()))
    });
    NodeFacts {
        run_id: HexId::random(random),
        cores_count,
        usable_cores_count: cores_count,
        started_unix_s: Clock::read().unix().seconds(),
        process_id: std::process::id(),
        supervisor: supervisor::name(),
        executable: std::env::current_exe().map_or_else(|_| String::new(), |path| path.display().to_string()),
        config_file,
        operating_system,
        io_backend: "none",

        has_gone: sockets.has_ended,
        end_input: sockets.end_input,
        cork: sockets.cork,
        end_output: sockets.end_output,
    }
}

/// The node's role at the start. If nodes.conf names a primary, `replicaof` contains it by now.
fn start_role(config: &Config) -> Role {
    if config.replicaof.is_some() { Role::Replica { is_linked: false } } else { Role::Primary }
}

fn new_replication(config: &Config, random: &mut Random, cores_count: usize) -> Replication {
    let upstream = config.replicaof.as_ref().map(|primary| Upstream::new(primary, Clock::read().monotonic()));
    let mut replication = Replication::new(random, cores_count);
    replication.upstream = upstream;
    replication
}

fn new_node(
    setup: &NodeSetup,
    membership: Option<Box<Membership>>,
    acceptor: Rc<RefCell<dyn Acceptor>>,
    random: &mut Random,
) -> Box<Node> {
    Box::new(Node {
        config: setup.config.clone(),
        cluster: membership,
        disk_waits: Default::default(),
        closing_slots: Default::default(),
        migrations: Default::default(),
        persistence: Persistence { saving: Saving::new(setup.facts.started_unix_s), ..Persistence::default() },
        replication: new_replication(&setup.config, random, setup.facts.cores_count),
        host: Box::new(host::Process::new(setup.census.clone(), acceptor)),
        refusals: Default::default(),
        audit: Default::default(),
        links: HashMap::default(),
        lifeline: None,
        readiness: Default::default(),
        group_ports: Default::default(),
        search: Default::default(),
    })
}

fn new_core(id: CoreId, setup: &NodeSetup, node: Option<Box<Node>>, random: Random) -> Core {
    let config = setup.config.clone();
    let databases = config.databases_count() as usize;
    let access = crate::engine::settings::access_policy(&config);
    let census = setup.census.clone();
    let state = NodeState {
        id,
        accounts: Accounts::new(&setup.users),
        debug: Default::default(),
        facts: Rc::new(setup.facts.clone()),
        tls: setup.tls.clone(),
        owners: setup.slot_owners(),
        cluster: setup.cluster.clone(),
        migration: Default::default(),
        active_cores: setup.layout().active_cores,
        active_cores_reason: "the node has started",
        replication: ReplicationView { role: start_role(&config), ..ReplicationView::default() },
        disk: DiskView { loading: setup.loads, ..DiskView::default() },
        config: Box::new(config),
    };
    let keyspace = Keyspace::new(KeyspaceOptions { databases, hash_seeds: setup.hash_seeds, access });
    let log = WriteLog::new(id, Box::new(CorePositions { node: setup.census.positions.clone(), id }));
    let ledger = Box::new(CoreLedger::new(setup.census.ledger.clone(), id));
    let allocator =
        Allocator { figures: allocator::figures, counter: allocator::count, return_pages: pages::release_work };
    let gauge = system_memory::AvailableMemory::new(setup.facts.cores_count);
    let memory = CoreMemory::new(allocator, gauge, setup.system_bytes, ledger);
    let resting_figures = Box::new(move |working_count| Part::new(census.resting_figures(working_count)));
    let mut core = Core::new(NodeView::new(state), keyspace, log, memory, random, node, resting_figures);
    settings::follow(&mut core);
    updates::follow_owners(&mut core);
    core.log.follow_role(&core.view);
    core
}
