//! The state that exists once per node. Core 0 owns it.
//! Code that changes it takes a `FirstCore`.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::accounts::log::RefusalLog;
use super::audit::AuditLog;
use super::disk_waits::DiskWaits;
use super::error::CommandError;
use super::host::Host;
use super::node_search::NodeSearch;
use super::readiness::Readiness;
use crate::base::clock::{Clock, MonotonicMillis};
use crate::base::hash::HashMap;
use crate::base::slot::Slot;
use crate::cluster::describe;
use crate::cluster::group::PortFigures;
use crate::cluster::machine::{Event as ClusterEvent, LifeSign, LinkId};
use crate::cluster::membership::{Membership, Step};
use crate::cluster::migration::{Jobs, Limits};
use crate::config::Config;
use crate::persistence::state::Persistence;
use crate::replication::state::{Hold, Replication, ReplicationView};

/// The node's state. The configuration here is the authority; every core has a snapshot of it.
pub struct Node {
    pub config: Config,
    pub replication: Replication,
    pub host: Box<dyn Host>,
    pub disk_waits: DiskWaits,
    /// ACL LOG.
    pub refusals: RefusalLog,
    pub audit: AuditLog,
    /// With `cluster-enabled yes`, or in a failover group.
    pub cluster: Option<Box<Membership>>,
    /// Slots whose keys are being counted, because they are to be another node's.
    pub closing_slots: BTreeSet<Slot>,
    /// Slots that move to other nodes, or from them.
    pub migrations: Jobs,
    pub persistence: Persistence,
    /// What the connections of the cluster bus keep; the runtime says it.
    pub links: HashMap<LinkId, LinkBuffers>,
    /// The way to the other nodes while a script runs. `None` without cluster mode.
    pub lifeline: Option<Lifeline>,
    pub readiness: Readiness,
    /// The connections of `group-port` and `group-sentinel-port`. The runtime keeps this up to date.
    pub group_ports: PortFigures,
    pub search: NodeSearch,
}

/// Speaks for this node on the cluster bus while a script keeps core 0 from its turns.
pub struct Lifeline {
    links: Box<dyn BusLinks>,
    /// When pongs and receipts were last made, and when the links were last written to, in monotonic milliseconds.
    pongs_ms: u64,
    receipts_ms: u64,
    flushed_ms: u64,
}

/// How often the links are written to, because earlier packets may wait in them.
const FLUSH_EVERY_MS: u64 = 10;
/// How often the links are checked for new input. That takes a system call for each primary.
const RECEIPTS_EVERY_MS: u64 = 100;

/// The links of the cluster bus, as core 0 can use them within a turn.
pub trait BusLinks {
    /// Queues packets, and writes what the sockets take.
    fn send(&self, packets: Vec<(LinkId, Bytes)>);

    /// Whether bytes have arrived since the last call or the last read. They stay unread.
    fn has_new_input(&self, link: LinkId) -> bool;
}

impl Lifeline {
    pub fn new(links: Box<dyn BusLinks>) -> Lifeline {
        Lifeline { links, pongs_ms: 0, receipts_ms: 0, flushed_ms: 0 }
    }
}

/// The buffers of a connection of the cluster bus, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkBuffers {
    /// For the beginning of a packet that has not come whole.
    pub received_bytes: u64,
    /// Packets that have still to leave, and the room that is taken for them.
    pub queued_bytes: u64,
    pub allocated_bytes: u64,
}

impl Node {
    /// Whether the node has begun to shut down, or to hand over before that.
    pub fn is_shutting_down(&self) -> bool {
        self.persistence.saving.is_shutting_down() || self.replication.leaves_by.is_some()
    }

    /// The cluster or failover group, up to date with the configuration.
    pub fn membership(&mut self) -> Option<&mut Membership> {
        let membership = self.cluster.as_deref_mut()?;
        membership.follow(&self.config);
        Some(membership)
    }

    /// The cluster, up to date with the configuration.
    ///
    /// # Errors
    /// `ClusterDisabled` in standalone mode, which includes the members of a failover group.
    pub fn cluster(&mut self) -> Result<&mut Membership, CommandError> {
        let is_enabled = self.config.cluster_enabled;
        self.membership().filter(|_| is_enabled).ok_or(CommandError::ClusterDisabled)
    }

    /// The cluster. `None` in standalone mode.
    pub fn in_cluster(&self) -> Option<&Membership> {
        self.cluster.as_deref().filter(|_| self.config.cluster_enabled)
    }

    /// Whether a failover group decides this node's role, so that REPLICAOF must not.
    pub fn has_elected_role(&self) -> bool {
        self.config.is_in_group()
            && self.cluster.as_deref().is_some_and(|group| !group.machine().group().takes_replicaof())
    }

    /// Tells the other nodes that this one is alive, five times per node timeout, and tells primaries that it hears them.
    /// `turn` is the time at which core 0 last had its turn.
    pub(super) fn show_life(&mut self, turn: &Clock, now: Clock) {
        let (Some(lifeline), Some(cluster)) = (&mut self.lifeline, &mut self.cluster) else { return };
        let now_ms = now.monotonic_us() / 1000;
        let since = |ms: u64| now_ms.saturating_sub(ms.max(turn.monotonic_us() / 1000));
        if since(lifeline.flushed_ms) < FLUSH_EVERY_MS {
            return;
        }
        let mut packets = Vec::new();
        if since(lifeline.pongs_ms) > self.config.cluster_node_timeout / 5 {
            lifeline.pongs_ms = now_ms;
            packets.extend(cluster.signs_of_life(&now, LifeSign::Pongs));
        }
        if since(lifeline.receipts_ms) >= RECEIPTS_EVERY_MS {
            lifeline.receipts_ms = now_ms;
            packets.extend(cluster.signs_of_life(&now, LifeSign::Receipts(&|link| lifeline.links.has_new_input(link))));
        }
        lifeline.flushed_ms = now_ms;
        lifeline.links.send(packets);
    }

    /// Lets the cluster take over changed settings.
    pub fn tell_cluster_of_settings(&mut self) {
        if let Some(cluster) = &mut self.cluster {
            cluster.follow(&self.config);
        }
    }

    /// What every core must know of replication.
    pub fn replication_view(&self, now: MonotonicMillis) -> ReplicationView {
        let is_replica = self.replication.role().is_replica();
        self.replication.view(if is_replica { 0 } else { self.good_replicas_count(now) })
    }

    /// The replicas that count for `min-replicas-to-write`: the members of the in-sync set, or else those that keep up.
    pub fn good_replicas_count(&self, now: MonotonicMillis) -> usize {
        let members_count =
            self.cluster.as_deref().and_then(|cluster| cluster.machine().state().in_sync_replicas_count());
        members_count.unwrap_or_else(|| self.replication.replicas.good_count(&self.config, now))
    }

    /// Forgets old migrations of slots beyond what is to be kept.
    pub fn trim_migrations(&mut self) {
        let count_max = self.config.cluster_slot_migration_log_max_len;
        self.migrations.trim(usize::try_from(count_max).unwrap_or(usize::MAX));
    }

    /// What follows for the cluster from changed settings.
    pub fn follow_settings(&mut self, clock: &Clock) -> Option<Step> {
        Some(self.membership()?.step(clock, ClusterEvent::Idle))
    }

    /// The lines of CLUSTER INFO, which INFO also shows. `None` outside of a cluster.
    pub fn cluster_info(&self) -> Option<String> {
        let membership = self.in_cluster()?;
        let text = describe::info_text(membership.state(), membership.machine().peers().stats());
        let tasks = self.migrations.requests().chain(self.migrations.iter());
        let active_count = tasks.filter(|job| !job.state.is_over() && !job.is_only_known()).count();
        let of_auth = membership.auth_status().map(|status| {
            let first = status.first_unproven.map(|address| format!("cluster_unproven_node:{address}\r\n"));
            format!(
                "cluster_unproven_nodes:{}\r\n{}cluster_refused_nodes:{}\r\n",
                status.unproven_count,
                first.unwrap_or_default(),
                status.refusals.len()
            )
        });
        Some(format!("{text}cluster_slot_migration_active_tasks:{active_count}\r\n{}", of_auth.unwrap_or_default()))
    }

    /// What limits migrations of slots.
    pub fn migration_limits(&self) -> Limits {
        Limits {
            silence_ms: u64::from(self.config.repl_timeout) * 1000,
            pause_below_bytes: u64::try_from(self.config.slot_migration_max_failover_repl_bytes).ok(),
            pause_ms: self.config.cluster_slot_migration_write_pause_timeout,
        }
    }

    /// Bytes that all connections of the cluster bus keep.
    pub fn links_bytes(&self) -> u64 {
        self.links.values().map(|link| link.received_bytes + link.allocated_bytes).sum()
    }

    /// The stream of a replica is its primary's, and a replica that takes over has been told where this one ends.
    pub fn may_write_stream(&self) -> bool {
        let replication = &self.replication;
        replication.upstream.is_none() && !replication.are_writes_held_for(Hold::Cluster)
    }
}
