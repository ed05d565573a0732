//! SHUTDOWN FAILOVER: a replica takes over before this primary ends.
//!
//! ```text
//! Choosing     clients are served. The first replica that acknowledges all writes up to the shutdown is chosen
//! Asked        it does a manual failover, as after CLUSTER FAILOVER: writes wait until it has them all and is elected
//! Redirecting  this node is its replica, and answers MOVED until clients and nodes know the new primary
//! ```
//!
//! A slotcore replica is asked over the cluster bus. Other servers get CLUSTER FAILOVER in the replication stream.

use super::{ShutdownDriver, ShutdownMessage, state_mut};
use crate::base::clock::MonotonicMillis;
use crate::base::core_id::CoreId;
use crate::base::hex::HexId;
use crate::cluster::machine::{Event as ClusterEvent, Heir, Machine};
use crate::engine::node::Node;
use crate::replication::replicas::Replica;
use crate::resp::write_request;
use crate::runtime::features::{Driver, FirstHost, Host, bus, replication};

/// The handover may take this long with NOW, or with `shutdown-timeout 0`.
const TIMEOUT_MIN_MS: u64 = 1000;
/// The node ends when it has redirected no client for so long, and after `REDIRECTING_MAX_MS` at the latest.
const QUIET_MS: u64 = 1000;
const REDIRECTING_MAX_MS: u64 = 5000;
/// The cores are asked so often whether they have redirected a client.
const COUNT_EVERY_MS: u64 = 100;

/// A handover that is under way. Times are monotonic milliseconds.
#[derive(Clone, Copy)]
pub(super) struct Handover {
    stage: Stage,
    deadline_ms: u64,
    /// When it was last advanced. `None` if it must not wait for slow disks.
    advanced_ms: Option<u64>,
}

#[derive(Clone, Copy)]
enum Stage {
    /// A replica must acknowledge `offset` after `asked`, which shows that it is alive. The time after `until_ms` is for
    /// the usual wait for replicas.
    Choosing {
        offset: u64,
        asked: MonotonicMillis,
        until_ms: u64,
    },
    /// `replica` is `None` if the replica has not said its id.
    Asked {
        replica: Option<HexId>,
        until_ms: u64,
    },
    Redirecting {
        counted_ms: u64,
        redirected_ms: u64,
        until_ms: u64,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Pending,
    /// This node is a replica, and may end.
    Done,
    /// This node is still the primary.
    Failed,
}

impl Handover {
    /// Asks the replicas how far they are. The handover takes `timeout_ms` at most, or a second if that is more.
    /// Unless that is 0, the time does not count in which the replica's election waits for disks.
    pub fn begin(host: &mut impl FirstHost, timeout_ms: u64) -> Handover {
        let advanced_ms = (timeout_ms > 0).then_some(host.now_ms());
        let (now_ms, timeout_ms) = (host.now_ms(), timeout_ms.max(TIMEOUT_MIN_MS));
        let replication = &mut host.node_mut().replication;
        replication.replicas.must_be_asked = true;
        let offset = replication.place_of_all();
        let stage =
            Stage::Choosing { offset, asked: host.core().time.clock.monotonic(), until_ms: now_ms + timeout_ms / 2 };
        Handover { stage, deadline_ms: now_ms + timeout_ms, advanced_ms }
    }

    /// Takes the next step if it is due.
    pub fn advance(&mut self, host: &mut impl FirstHost) -> Progress {
        let now_ms = host.now_ms();
        let failover_ms = u64::from(host.core().view.config.cluster_manual_failover_timeout);
        let node = host.node();
        let Some(machine) = node.cluster.as_deref().map(|cluster| cluster.machine()) else { return Progress::Failed };
        self.excuse_disks(now_ms, machine);
        let obstacle = match self.stage {
            Stage::Redirecting { .. } => return self.redirect(host),
            _ if machine.state().myself().is_replica() => {
                tracing::info!("A replica has taken over. Redirecting clients to it before shutting down.");
                let until_ms = self.deadline_ms.min(now_ms + REDIRECTING_MAX_MS);
                self.stage = Stage::Redirecting { counted_ms: now_ms, redirected_ms: now_ms, until_ms };
                return Progress::Pending;
            }
            Stage::Choosing { .. } if candidates(node, machine).next().is_none() => "no replica can take over",
            _ if !machine.state().reaches_majority() => "too few voters are up to elect a replica",
            Stage::Choosing { offset, asked, until_ms } => {
                let is_in_step = |replica: &Replica| replica.heard >= asked && replica.has(Some(offset));
                // A member whose users differ may have a mistaken password, so it takes over only if no other does in time.
                let users = &machine.state().group_users;
                let differs =
                    |replica: &Replica| replica.facts.node_id.is_some_and(|id| users.differing_count(&id) > 0);
                let takes_any = now_ms >= until_ms || candidates(node, machine).all(|(replica, _)| differs(replica));
                let in_step = candidates(node, machine)
                    .filter(|(replica, _)| is_in_step(replica) && (takes_any || !differs(replica)));
                match in_step.max_by_key(|(replica, _)| replica.acked) {
                    Some((replica, heir)) => {
                        tracing::info!("Asking replica {} to take over before shutting down.", replica.name());
                        let replica = replica.facts.node_id;
                        self.stage = Stage::Asked { replica, until_ms: self.deadline_ms.min(now_ms + failover_ms) };
                        ask(host, replica, heir);
                        return Progress::Pending;
                    }
                    None if now_ms < until_ms => return Progress::Pending,
                    None => "no replica has caught up in time",
                }
            }
            Stage::Asked { until_ms, .. } if now_ms >= until_ms => "the replica has not taken over in time",
            Stage::Asked { replica, .. } if machine.failover().heir(replica).is_some() => return Progress::Pending,
            Stage::Asked { .. } => "the replica is gone, or is shutting down too",
        };
        tracing::warn!("No failover before the shutdown: {obstacle}.");
        bus::step(host, ClusterEvent::HeirChosen(None));
        Progress::Failed
    }

    /// Moves the deadlines while the replica's election waits for disks.
    fn excuse_disks(&mut self, now_ms: u64, machine: &Machine) {
        let Some(advanced_ms) = &mut self.advanced_ms else { return };
        let passed_ms = now_ms.saturating_sub(std::mem::replace(advanced_ms, now_ms));
        if let Stage::Asked { until_ms, .. } = &mut self.stage
            && machine.failover().is_successor_delayed(now_ms)
        {
            *until_ms += passed_ms;
            self.deadline_ms += passed_ms;
        }
    }

    fn redirect(&mut self, host: &mut impl FirstHost) -> Progress {
        let now_ms = host.now_ms();
        let Stage::Redirecting { counted_ms, redirected_ms, until_ms } = &mut self.stage else { return Progress::Done };
        if now_ms >= *counted_ms + COUNT_EVERY_MS {
            *counted_ms = now_ms;
            ShutdownDriver::send_to_all(host, || ShutdownMessage::CountRedirects);
        }
        if std::mem::take(&mut state_mut(host).has_redirected) {
            *redirected_ms = now_ms;
        }
        let cluster = host.node().cluster.as_deref();
        let is_known = cluster.is_none_or(|cluster| cluster.machine().failover().is_successor_known());
        let is_over = now_ms >= *until_ms || is_known && now_ms >= *redirected_ms + QUIET_MS;
        if is_over { Progress::Done } else { Progress::Pending }
    }
}

/// Whether this node has anything to hand over.
pub(super) fn has_slots(host: &impl FirstHost) -> bool {
    host.node().cluster.as_deref().is_some_and(|cluster| cluster.state().myself().slots_count() > 0)
}

/// Tells core 0 if this core has answered MOVED since it was last asked.
pub(super) fn report_redirects(host: &mut impl Host) {
    let errors = host.core().stats.errors();
    let count = errors.iter().find(|(code, _)| *code == b"MOVED").map_or(0, |(_, count)| *count);
    if std::mem::replace(&mut state_mut(host).redirects_count, count) != count {
        ShutdownDriver::send(host, CoreId::FIRST, ShutdownMessage::Redirected);
    }
}

/// The replicas that are connected and could be elected, whether or not they have the data yet.
fn candidates<'a>(node: &'a Node, machine: &'a Machine) -> impl Iterator<Item = (&'a Replica, Heir)> {
    // A slotcore outside of the cluster says no id, and cannot be asked. Nor can a tool that only reads the stream.
    let can_be_asked = |replica: &&Replica| {
        let facts = &replica.facts;
        facts.node_id.is_some() || !facts.slot_states && !facts.rdb_only && facts.port != 0
    };
    let replicas = node.replication.replicas.without_readers().filter(can_be_asked);
    replicas.filter_map(|replica| Some((replica, machine.failover().heir(replica.facts.node_id)?)))
}

fn ask(host: &mut impl FirstHost, replica: Option<HexId>, heir: Heir) {
    if heir == Heir::Slotcore {
        bus::step(host, ClusterEvent::HeirChosen(replica));
        return;
    }
    // Without an id, every replica that is no slotcore node tries, and the first one gets this node's help.
    let mut words: Vec<&[u8]> = vec![b"CLUSTER", b"FAILOVER"];
    words.extend(replica.iter().flat_map(|id| [&b"REPLICAID"[..], id.as_bytes()]));
    let mut order = Vec::new();
    write_request(&mut order, words.into_iter());
    replication::feed::append_now(host, &order);
}
