//! Whether this node is ready: it can do its part, so that a rolling restart may go on to the next node.
//!
//! `/readyz` and `slotcore health --ready` both show this rule. It never depends on the health of other shards, and does
//! not block the start of a whole cluster.

use std::fmt;

use super::node::Node;
use super::view::NodeView;
use crate::base::clock::Clock;
use crate::base::verdict::{Question, Reason, Verdict};
use crate::cluster::auth::{Cause, Refusal};
use crate::cluster::machine::Machine;
use crate::cluster::node::ClusterNode;
use crate::cluster::view::GroupRole;
use crate::replication::upstream::Upstream;

/// In a running cluster, a replica whose primary is down is ready after so long if it has not been elected. An
/// orchestrator may start the primary only then.
const PRIMARY_WAIT_MS: u64 = 30_000;

/// Why a probe fails. `Display` gives one line for the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeFailure {
    Starting,
    Loading,
    ShuttingDown,
    Stalled { core: usize, seconds: u64 },
    BusyScript { core: usize },
    FailingDisk,
    Duplicate,
    NoCluster,
    NoGroup,
    NoMajority,
    Replacing,
    Rejoining,
    UnknownToCluster,
    Refused,
    EarlierRelease,
    NotLinked,
    CatchingUp,
    NotInSync,
}

impl fmt::Display for ProbeFailure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Starting => write!(out, "the node is starting"),
            Self::Loading => write!(out, "the node is loading its data"),
            Self::ShuttingDown => write!(out, "the node is shutting down"),
            Self::Stalled { core, seconds } => write!(out, "core {core} has been blocked for {seconds} seconds"),
            Self::BusyScript { core } => write!(out, "core {core} is busy with a slow script"),
            Self::FailingDisk => write!(out, "the node cannot write its files"),
            Self::Duplicate => write!(out, "another process has the id of this node"),
            Self::NoCluster => write!(out, "the node is not part of a cluster that has slots"),
            Self::NoGroup => write!(out, "the node is no voter of its group yet"),
            Self::NoMajority => write!(out, "no majority of the group answers"),
            Self::Replacing => write!(out, "the member that this one replaces still counts as a voter"),
            Self::Rejoining => write!(out, "the node is rejoining its cluster"),
            Self::UnknownToCluster => write!(out, "a primary has not reached the node yet or takes it for failed"),
            Self::EarlierRelease => {
                write!(out, "most other nodes run a slotcore before 0.15. Upgrade all to 0.15 first")
            }
            Self::Refused => {
                write!(out, "the node fails the authentication on the bus, and reaches no other node")
            }
            Self::NotLinked => write!(out, "the replica is not synchronised with its primary"),
            Self::CatchingUp => write!(out, "the replica is catching up with its primary"),
            Self::NotInSync => write!(out, "the replica has not joined the in-sync set yet"),
        }
    }
}

/// What core 0 remembers for the rule.
#[derive(Default)]
pub struct Readiness {
    /// Since its link came up, the replica has once had all that its primary has announced on the cluster bus. This is
    /// remembered because under load a replica is always a little behind.
    has_caught_up: bool,
    /// Since when the replica has no connection with its primary on the cluster bus, in monotonic milliseconds.
    primary_down_ms: Option<u64>,
}

/// What decides whether a replica is ready although its primary is down.
#[derive(Clone, Copy)]
struct Outage {
    lasted_ms: u64,
    node_timeout_ms: u64,
    is_cold_start: bool,
    /// The replica has keys of its shard, or a replication offset.
    has_data: bool,
}

impl Outage {
    /// A replica with data is of use as it is. An empty one is ready only so that a whole cluster can start.
    fn allows_readiness(self) -> bool {
        match (self.has_data, self.is_cold_start) {
            (true, true) => true,
            (false, false) => false,
            (true, false) => self.lasted_ms >= PRIMARY_WAIT_MS,
            (false, true) => self.lasted_ms >= self.node_timeout_ms,
        }
    }
}

/// Takes note of the state of replication. Core 0 calls this with each tick.
pub fn observe(node: &mut Node, clock: &Clock) {
    let now_ms = clock.monotonic_us() / 1000;

    let primary = machine_of(node).and_then(primary_of);
    // Without a cluster, a replica does not know its primary's offset.
    let announced = primary.map_or(0, |primary| primary.contact.offset);
    // A primary that has lost its data lets no replica synchronise, and may itself wait for other nodes to start.
    let is_down = primary.is_some_and(|primary| {
        !primary.is_connected || primary.is_unreachable() || primary.contact.lifecycle.has_lost_data
    });
    node.readiness.note_link(node.replication.upstream.as_ref(), announced);
    node.readiness.primary_down_ms = is_down.then(|| node.readiness.primary_down_ms.unwrap_or(now_ms));
}

/// Judges the node on core 0, whose `verdict` this is. The caller must check that no other core is blocked.
///
/// # Errors
/// The first reason why the node is not ready.
pub fn check(view: &NodeView, clock: &Clock, node: &Node, verdict: Verdict) -> Result<(), ProbeFailure> {
    let now_ms = clock.monotonic_us() / 1000;
    if node.is_shutting_down() {
        return Err(ProbeFailure::ShuttingDown);
    }
    if verdict.reason(Question::Reads) == Some(Reason::Loading) {
        return Err(ProbeFailure::Loading);
    }
    if view.cluster.is_duplicate {
        return Err(ProbeFailure::Duplicate);
    }
    if view.disk.refusal.is_some() {
        return Err(ProbeFailure::FailingDisk);
    }
    let machine = machine_of(node);
    if let Some(upstream) = &node.replication.upstream {
        let outage = machine.zip(node.readiness.primary_down_ms).map(|(machine, since_ms)| Outage {
            lasted_ms: now_ms.saturating_sub(since_ms),
            node_timeout_ms: view.config.cluster_node_timeout,
            is_cold_start: machine.peers().is_cold_start(),
            has_data: upstream.resumes && (!machine.data().has_started_empty() || node.replication.log.end() > 0),
        });
        node.readiness.check_link(upstream, outage)?;
    }
    // Until its group forms, a member may be the replica of a server outside of it.
    let is_following = |machine: &&Machine| machine.group().takes_replicaof() && node.replication.upstream.is_some();
    let Some(machine) = machine.filter(|machine| !is_following(machine)) else { return Ok(()) };
    let state = machine.state();
    if state.myself().is_replica() && node.replication.upstream.is_none() {
        // It does not know the address of its primary.
        Err(ProbeFailure::NotLinked)
    } else if is_among_earlier_releases(node) {
        Err(ProbeFailure::EarlierRelease)
    } else if state.is_in_group() && !state.is_voter(state.myself()) {
        Err(ProbeFailure::NoGroup)
    } else if state.is_in_group() && !machine.state().reaches_majority() {
        Err(ProbeFailure::NoMajority)
    } else if !(view.cluster.ok && state.myself().slots_count() > 0) && is_refused_by_all(node) {
        Err(ProbeFailure::Refused)
    } else if state.is_replacement_incomplete() {
        // The other members stay ready, so that they keep their clients.
        Err(ProbeFailure::Replacing)
    } else if state.group_role() == GroupRole::Fenced && !view.config.group_witness {
        Err(ProbeFailure::Rejoining)
    } else if state.nodes().iter().all(|node| node.slots_count() == 0) {
        Err(ProbeFailure::NoCluster)
    } else if state.myself().is_primary() && machine.peers().is_rejoining(now_ms) {
        Err(ProbeFailure::Rejoining)
    } else if !machine.peers().is_known_to_cluster() {
        Err(ProbeFailure::UnknownToCluster)
    } else if machine.state().is_in_sync() == Some(false) && node.readiness.has_caught_up && view.cluster.ok {
        // Without a link or a majority it cannot join, and must not keep other nodes from starting.
        Err(ProbeFailure::NotInSync)
    } else {
        Ok(())
    }
}

impl Readiness {
    fn note_link(&mut self, upstream: Option<&Upstream>, announced: u64) {
        let has_enough = |upstream: &Upstream| self.has_caught_up || upstream.applied >= announced;
        self.has_caught_up = upstream.is_some_and(|upstream| upstream.is_linked() && has_enough(upstream));
    }

    fn check_link(&self, upstream: &Upstream, outage: Option<Outage>) -> Result<(), ProbeFailure> {
        match upstream.is_linked() {
            true if !self.has_caught_up => Err(ProbeFailure::CatchingUp),
            false if !outage.is_some_and(Outage::allows_readiness) => Err(ProbeFailure::NotLinked),
            _ => Ok(()),
        }
    }
}

/// Whether this node refuses others for their release, and no majority of the voters has answered it.
fn is_among_earlier_releases(node: &Node) -> bool {
    let Some(cluster) = node.cluster.as_deref() else { return false };
    let state = cluster.state();
    let has_answered = |one: &&ClusterNode| state.is_voter(one) && (one.is_myself() || one.contact.answered_ms != 0);
    let is_earlier = |refusal: &Refusal| refusal.is_member && refusal.cause == Cause::EarlierRelease;
    cluster.auth_status().is_some_and(|status| status.refusals.iter().any(is_earlier))
        && state.nodes().iter().filter(has_answered).count() < state.quorum()
}

/// Such a node would pass for the first one of a cluster that starts, and a rolling restart would spread its wrong secret.
fn is_refused_by_all(node: &Node) -> bool {
    let Some(cluster) = node.cluster.as_deref() else { return false };
    let others = &cluster.state().nodes()[1..];
    others.iter().all(|one| !one.is_connected || one.is_unreachable() || one.contact.answered_ms == 0)
        && cluster.auth_status().is_some_and(|status| status.refusals.iter().any(|refusal| refusal.is_member))
}

fn machine_of(node: &Node) -> Option<&Machine> {
    node.cluster.as_deref().map(|cluster| cluster.machine())
}

fn primary_of(machine: &Machine) -> Option<&ClusterNode> {
    Some(machine.state().node(machine.state().myself().primary()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock::MonotonicMillis;
    use crate::config::Primary;
    use crate::replication::upstream::LinkState;

    #[test]
    fn a_replica_must_catch_up_once_for_each_link() {
        let (mut readiness, primary) = (Readiness::default(), Primary { host: "primary".to_owned(), port: 1 });
        for (link, applied, announced, expected) in [
            (LinkState::Syncing, 0, 0, Err(ProbeFailure::NotLinked)),
            (LinkState::Up, 10, 100, Err(ProbeFailure::CatchingUp)),
            (LinkState::Up, 100, 100, Ok(())),
            (LinkState::Up, 150, 200, Ok(())),
            (LinkState::Down, 200, 200, Err(ProbeFailure::NotLinked)),
            (LinkState::Up, 200, 300, Err(ProbeFailure::CatchingUp)),
        ] {
            let upstream = Upstream { link, applied, ..Upstream::new(&primary, MonotonicMillis(0)) };
            readiness.note_link(Some(&upstream), announced);
            assert_eq!(readiness.check_link(&upstream, None), expected, "{link:?} at {applied} of {announced}");
        }
    }

    #[test]
    fn without_its_primary_an_empty_replica_is_ready_only_in_a_cold_start() {
        for (has_data, is_cold_start, expected) in [
            (true, true, [true, true]),
            (true, false, [false, true]),
            (false, true, [false, true]),
            (false, false, [false, false]),
        ] {
            let is_ready =
                |lasted_ms| Outage { lasted_ms, node_timeout_ms: 5000, is_cold_start, has_data }.allows_readiness();
            assert_eq!([0, PRIMARY_WAIT_MS].map(is_ready), expected, "data {has_data}, cold {is_cold_start}");
        }
    }
}
