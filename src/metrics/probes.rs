//! Liveness and readiness, for an orchestrator.
//!
//! A node is *alive* unless a restart is the only cure. It is *ready* if it can do its part, so that a rolling restart
//! may go on to the next node. Readiness never depends on other shards, and does not block the start of a whole cluster.

use std::fmt;

use super::snapshot::NodeView;
use crate::cluster::node::ClusterNode;
use crate::engine::core::Core;
use crate::engine::node::Node;
use crate::replication::upstream::Upstream;

/// A node is not ready while a core has published nothing for so long.
const READY_AGE_MAX_MS: u64 = 10_000;
/// A core hangs if it has published nothing for so long, beyond the time for which a script may block it.
const LIVE_AGE_MAX_MS: u64 = 300_000;

/// Why a probe fails. `Display` gives one line for the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    Starting,
    Loading,
    ShuttingDown,
    Stalled { core: usize, seconds: u64 },
    BusyScript { core: usize },
    NoCluster,
    Rejoining,
    NotLinked,
    CatchingUp,
}

impl fmt::Display for Trouble {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trouble::Starting => write!(out, "the node is starting"),
            Trouble::Loading => write!(out, "the node is loading its data"),
            Trouble::ShuttingDown => write!(out, "the node is shutting down"),
            Trouble::Stalled { core, seconds } => write!(out, "core {core} has been blocked for {seconds} seconds"),
            Trouble::BusyScript { core } => write!(out, "core {core} is busy with a slow script"),
            Trouble::NoCluster => write!(out, "the node is not part of a cluster that has slots"),
            Trouble::Rejoining => write!(out, "the node is rejoining its cluster"),
            Trouble::NotLinked => write!(out, "the replica is not synchronised with its primary"),
            Trouble::CatchingUp => write!(out, "the replica is catching up with its primary"),
        }
    }
}

/// Whether the node is alive. `view` is `None` until every core has published a snapshot.
///
/// # Errors
/// A core hangs. Loading, scripts and the state of the cluster are no reason.
pub fn liveness(view: Option<&NodeView<'_>>) -> Result<(), Trouble> {
    let Some(view) = view else { return Ok(()) };
    check_ages(view.ages_ms(), live_age_max_ms(view.node.config.busy_reply_threshold))
}

/// Whether the node is ready. `view` is `None` until every core has published a snapshot.
///
/// # Errors
/// The first reason why it is not.
pub fn readiness(view: Option<&NodeView<'_>>) -> Result<(), Trouble> {
    let view = view.ok_or(Trouble::Starting)?;
    check_ages(view.ages_ms(), READY_AGE_MAX_MS)?;
    let busy = view.cores.iter().position(|core| core.has_busy_script).map(|core| Trouble::BusyScript { core });
    view.node.trouble.or(busy).map_or(Ok(()), Err)
}

/// A script blocks its core until `busy-reply-threshold`. With a threshold of 0 it may do so for ever.
fn live_age_max_ms(busy_reply_threshold_ms: u64) -> u64 {
    if busy_reply_threshold_ms == 0 { u64::MAX } else { LIVE_AGE_MAX_MS.saturating_add(busy_reply_threshold_ms) }
}

fn check_ages(ages_ms: impl Iterator<Item = u64>, age_max_ms: u64) -> Result<(), Trouble> {
    let stalled = ages_ms.enumerate().find(|(_, age_ms)| *age_ms > age_max_ms);
    stalled.map_or(Ok(()), |(core, age_ms)| Err(Trouble::Stalled { core, seconds: age_ms / 1000 }))
}

/// Core 0's part of the readiness probe.
#[derive(Default)]
pub(super) struct Readiness {
    /// Since its link came up, the replica has once had all that its primary has announced on the cluster bus. This is
    /// remembered because under load a replica is always a little behind.
    has_caught_up: bool,
}

impl Readiness {
    pub fn observe(&mut self, node: &Node) {
        // Without a cluster, a replica does not know its primary's offset.
        let announced = primary_of(node).map_or(0, |primary| primary.contact.offset);
        self.note_link(node.replication.upstream.as_ref(), announced);
    }

    fn note_link(&mut self, upstream: Option<&Upstream>, announced: u64) {
        let has_enough = |upstream: &Upstream| self.has_caught_up || upstream.applied >= announced;
        self.has_caught_up = upstream.is_some_and(|upstream| upstream.is_linked() && has_enough(upstream));
    }

    /// Why the node is not ready, apart from busy cores.
    pub fn trouble(&self, core: &Core, node: &Node) -> Option<Trouble> {
        if node.persistence.saving.is_shutting_down() || node.replication.leaves_by.is_some() {
            return Some(Trouble::ShuttingDown);
        }
        if core.disk.loading {
            return Some(Trouble::Loading);
        }
        if let Some(upstream) = &node.replication.upstream {
            return self.replica_trouble(upstream, primary_of(node).is_some_and(ClusterNode::is_unreachable));
        }
        let state = node.cluster.as_deref()?.state();
        if state.myself().is_replica() {
            // It does not know the address of its primary.
            Some(Trouble::NotLinked)
        } else if state.nodes().iter().all(|node| node.slots_count() == 0) {
            Some(Trouble::NoCluster)
        } else {
            state.has_just_returned(core.clock.monotonic_us() / 1000).then_some(Trouble::Rejoining)
        }
    }

    fn replica_trouble(&self, upstream: &Upstream, is_primary_unreachable: bool) -> Option<Trouble> {
        if upstream.is_linked() {
            return (!self.has_caught_up).then_some(Trouble::CatchingUp);
        }
        // If a whole cluster starts one node after the other, the primary may only start when this replica is ready.
        let is_cold_start = is_primary_unreachable && upstream.down_since.is_none();
        (!is_cold_start).then_some(Trouble::NotLinked)
    }
}

/// This replica's primary, in cluster mode.
fn primary_of(node: &Node) -> Option<&ClusterNode> {
    let state = node.cluster.as_deref()?.state();
    Some(state.node(state.myself().primary?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock::UnixMillis;
    use crate::config::Primary;
    use crate::replication::upstream::LinkState;

    fn upstream(link: LinkState, applied: u64) -> Upstream {
        Upstream { link, applied, ..Upstream::new(&Primary { host: "primary".to_owned(), port: 1 }, UnixMillis(0)) }
    }

    #[test]
    fn a_replica_must_catch_up_once_for_each_link() {
        let mut readiness = Readiness::default();
        for (link, applied, announced, expected) in [
            (LinkState::Syncing, 0, 0, Some(Trouble::NotLinked)),
            (LinkState::Up, 10, 100, Some(Trouble::CatchingUp)),
            (LinkState::Up, 100, 100, None),
            (LinkState::Up, 150, 200, None),
            (LinkState::Down, 200, 200, Some(Trouble::NotLinked)),
            (LinkState::Up, 200, 300, Some(Trouble::CatchingUp)),
        ] {
            let upstream = upstream(link, applied);
            readiness.note_link(Some(&upstream), announced);
            assert_eq!(readiness.replica_trouble(&upstream, false), expected, "{link:?} at {applied} of {announced}");
        }
    }

    #[test]
    fn only_a_replica_that_has_never_had_a_link_is_ready_without_its_primary() {
        let mut upstream = upstream(LinkState::Connecting, 0);
        assert_eq!(Readiness::default().replica_trouble(&upstream, true), None);
        upstream.down_since = Some(UnixMillis(1));
        assert_eq!(Readiness::default().replica_trouble(&upstream, true), Some(Trouble::NotLinked));
    }

    #[test]
    fn a_core_hangs_only_when_no_script_could_block_it_for_so_long() {
        let check = |age_ms, threshold_ms| check_ages([0, age_ms].into_iter(), live_age_max_ms(threshold_ms));
        assert_eq!(check(305_000, 5000), Ok(()));
        assert_eq!(check(306_000, 5000), Err(Trouble::Stalled { core: 1, seconds: 306 }));
        assert_eq!([3_600_000, 0, u64::MAX].map(|threshold_ms| check(3_600_000, threshold_ms)), [Ok(()); 3]);
    }
}
