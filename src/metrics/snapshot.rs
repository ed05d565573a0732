//! What a core publishes once a second: plain data that another thread can read.

use super::lag::{OffsetHistory, ReplicaLag};
use crate::base::clock::Clock;
use crate::base::verdict::Verdict;
use crate::cluster::figures::ClusterFigures;
use crate::cluster::migration::{End, Totals};
use crate::commands::server::info::{CommonFigures, Share, Wanted};
use crate::config::Config;
use crate::engine::client_figures::ClientFigures;
use crate::engine::core::Core;
use crate::engine::durations::Buckets;
use crate::engine::node::Node;
use crate::engine::readiness::{self, ProbeFailure};
use crate::engine::view::NodeFacts;

/// One core's figures at one moment.
pub struct Snapshot {
    pub(super) clock: Clock,
    pub(super) share: Share,
    /// The durations of the commands that have run here with `latency-tracking`, each with its `CommandId::index`.
    pub(super) durations: Vec<(usize, Buckets)>,
    /// Whether a script has been running here for longer than `busy-reply-threshold`.
    pub(super) has_busy_script: bool,
    /// Only core 0 has this.
    node: Option<Box<NodeSnapshot>>,
}

/// The figures that exist once per node.
pub(super) struct NodeSnapshot {
    pub config: Config,
    pub facts: NodeFacts,
    pub common: CommonFigures,
    /// `None` without cluster mode.
    pub cluster: Option<ClusterFigures>,
    /// Slots of the migrations that are not over, by [`End`].
    pub moving_slots: [usize; 2],
    pub migrations: Totals,
    pub replicas: Vec<ReplicaLag>,
    /// Whether the node is ready, as far as core 0 knows.
    pub readiness: Result<(), ProbeFailure>,
}

/// What a core remembers from one snapshot to the next.
#[derive(Default)]
pub struct Collector {
    offsets: OffsetHistory,
}

impl Collector {
    /// Takes note of the core's state. Must precede each [`Collector::snapshot`].
    pub fn observe(&mut self, core: &Core) {
        let Some(node) = &core.node else { return };
        self.offsets.note(core.time.clock.monotonic_us() / 1000, node.replication.log.end());
    }

    /// Copies the core's figures. `clients` has the sums over its clients. All memory that this allocates and does not
    /// free belongs to the result.
    pub fn snapshot(&self, core: &Core, clients: ClientFigures) -> Snapshot {
        let wanted = Wanted { commands: true, memory: true, search: true, ..Wanted::default() };
        let share = Share::with_clients(core, wanted, clients);
        let verdict = share.verdict;
        let commands = core.stats.commands.iter().enumerate();
        let durations = commands.filter_map(|(index, stats)| Some((index, stats.latency.as_ref()?.buckets())));
        Snapshot {
            clock: core.time.clock,
            share,
            durations: durations.collect(),
            has_busy_script: core.scripting.parked.slow_script().is_some(),
            node: core.node.as_ref().map(|node| Box::new(self.node_snapshot(core, node, verdict))),
        }
    }

    fn node_snapshot(&self, core: &Core, node: &Node, verdict: Verdict) -> NodeSnapshot {
        let mut common = CommonFigures::of(core);
        common.count_slots(core);
        let (now_ms, offset) = (core.time.clock.monotonic_us() / 1000, node.replication.log.end());
        // A client of SYNC, such as `redis-cli --replica`, acknowledges nothing, so it has no lag to show.
        let replicas = node.replication.replicas.without_readers().filter(|replica| !replica.is_old);
        let moving_slots = |end| {
            let own_jobs = node.migrations.open(end).filter(|job| !job.is_only_known());
            own_jobs.map(|job| job.slots.count()).sum()
        };
        let cluster = node.in_cluster();
        NodeSnapshot {
            config: node.config.clone(),
            facts: NodeFacts::clone(&core.view.facts),
            common,
            cluster: cluster.map(|cluster| ClusterFigures::of(cluster.state(), *cluster.machine().peers().stats())),
            moving_slots: [End::Export, End::Import].map(moving_slots),
            migrations: node.migrations.totals(),
            replicas: replicas.map(|replica| self.offsets.lag_of(replica, offset, now_ms)).collect(),
            readiness: readiness::check(&core.view, &core.time.clock, node, verdict),
        }
    }
}

/// The latest snapshot of every core, as seen at one moment.
pub struct NodeView<'a> {
    /// By the core's number.
    pub(super) cores: Vec<&'a Snapshot>,
    pub(super) node: &'a NodeSnapshot,
    woken_us: Vec<u64>,
    now_us: u64,
}

impl<'a> NodeView<'a> {
    /// `cores` has one snapshot of each core, in their order. `now_us` is the monotonic time. A snapshot does not age before
    /// the core's time in `woken_us`: a resting core without ticks publishes nothing, and its figures do not change.
    ///
    /// # Panics
    /// The first snapshot is not of core 0.
    pub fn new(cores: Vec<&'a Snapshot>, woken_us: Vec<u64>, now_us: u64) -> NodeView<'a> {
        let node = cores[0].node.as_deref().expect("core 0 publishes the figures of the node");
        NodeView { cores, node, woken_us, now_us }
    }

    /// The age of each core's snapshot, in milliseconds.
    pub(super) fn ages_ms(&self) -> impl Iterator<Item = u64> {
        let times_us =
            self.cores.iter().zip(&self.woken_us).map(|(core, woken_us)| core.clock.monotonic_us().max(*woken_us));
        times_us.map(|time_us| self.now_us.saturating_sub(time_us) / 1000)
    }
}
