//! Who has failed: suspicion of this node's own, reports of others, and what a majority finds.
//!
//! ```text
//! no answer within the node timeout -> PFAIL here -> told to others -> a majority of the primaries with slots tells of it -> FAIL
//! FAIL -> told to everybody at once -> replicas of a failed primary begin an election
//! ```
//!
//! Redis gossips suspicions with the next pings, which takes up to half the node timeout. Here whoever suspects a primary tells its
//! replicas at once: they count the reports themselves, and they are the ones who act on it.

use super::{Peers, duplicates};
use crate::cluster::machine::Now;
use crate::cluster::machine::scope::Scope;
use crate::cluster::message::Body;
use crate::cluster::node::{NodeFlags, NodeIndex};
use crate::cluster::state::ClusterState;

/// Reports count for so many node timeouts.
const REPORT_VALIDITY: u64 = 2;
/// A primary that failed, is back, and whose slots nobody has taken for so many node timeouts, is well again.
const UNDO_AFTER: u64 = 2;

/// How many nodes have said lately that this one does not answer.
pub fn reports_count(state: &mut ClusterState, now: Now, index: NodeIndex) -> usize {
    let validity_ms = report_validity_ms(state);
    let reports = &mut state.node_mut(index).contact.reports;
    reports.retain(|(_, at_ms)| now.ms.saturating_sub(*at_ms) <= validity_ms);
    reports.len()
}

pub(super) fn report_validity_ms(state: &ClusterState) -> u64 {
    state.timeout_ms() * REPORT_VALIDITY
}

/// A primary says that it reaches a node, or that it does not.
pub(super) fn note_report(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex, sender: NodeIndex, is_bad: bool) {
    let reporter = scope.state.node(sender).id;
    let reports = &mut scope.state.node_mut(index).contact.reports;
    let known = reports.iter().position(|(id, _)| *id == reporter);
    match (known, is_bad) {
        (Some(at), true) => reports[at].1 = now.ms,
        (None, true) => {
            reports.push((reporter, now.ms));
            log_report(scope.state, index, sender, "as not reachable");
        }
        (Some(at), false) => {
            reports.swap_remove(at);
            log_report(scope.state, index, sender, "is back online");
        }
        (None, false) => {}
    }
    if is_bad {
        fail_if_agreed(scope, now, index);
    }
}

fn log_report(state: &ClusterState, index: NodeIndex, sender: NodeIndex, what: &str) {
    let (by, node) = (state.node(sender), state.node(index));
    tracing::debug!("Node {} ({}) reported node {} ({}) {what}.", by.id, by.log_name(), node.id, node.log_name());
}

/// A node has not answered for the node timeout.
pub(super) fn suspect(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex) {
    let node = scope.state.node_mut(index);
    node.add_flags(NodeFlags::PFAIL);
    tracing::debug!("*** NODE {} possibly failing", node.id);
    let is_primary = node.is_primary();
    scope.outbox.changed();
    if is_primary && scope.state.votes() {
        scope.broadcast_pong(&|node| node.is_replica() && node.primary() == Some(index));
    }
    fail_if_agreed(scope, now, index);
}

/// Declares a node failing that this one and a majority do not reach.
pub(super) fn fail_if_agreed(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex) {
    let node = scope.state.node(index);
    if !node.flags().has(NodeFlags::PFAIL) || node.has_failed() || scope.own.is_checking_suspicions() {
        return;
    }
    if count_failures(scope.state, now, index) + usize::from(scope.state.votes()) < scope.state.quorum() {
        return;
    }
    let id = node.id;
    tracing::info!("Marking node {id} ({}) as failing (quorum reached).", node.log_name());
    set_failed(scope, now, index);
    scope.broadcast(Body::Fail(id), &|_| true);
}

/// Declares a silent node failing that has no address, no slots and no replicas. No failover depends on that. And there
/// may never be a majority, because other nodes do not learn of a node without an address.
pub(super) fn fail_if_unused(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex) {
    let node = scope.state.node(index);
    let is_lost = node.flags().has(NodeFlags::PFAIL) && node.flags().has(NodeFlags::NO_ADDRESS);
    if is_lost && node.slots_count() == 0 && scope.state.replicas_of(index).next().is_none() {
        tracing::info!("Marking node {} as failing: it has no address, no slots and no replicas.", node.id);
        set_failed(scope, now, index);
    }
}

/// How many others of those who decide say that a node does not answer.
fn count_failures(state: &ClusterState, now: Now, index: NodeIndex) -> usize {
    let validity_ms = report_validity_ms(state);
    let counts = |(id, at_ms): &&(crate::base::hex::HexId, u64)| {
        let is_fresh = now.ms.saturating_sub(*at_ms) <= validity_ms;
        let reporter = state.find(id).map(|index| state.node(index));
        is_fresh && reporter.is_some_and(|node| state.is_voter(node))
    };
    state.node(index).contact.reports.iter().filter(counts).count()
}

fn set_failed(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex) {
    let node = scope.state.node_mut(index);
    node.remove_flags(NodeFlags::PFAIL);
    node.add_flags(NodeFlags::FAIL);
    node.contact.failed_ms = now.ms;
    scope.outbox.changed();
}

/// A member says that a majority finds this node failing, or that it has failed itself.
pub fn handle_fail(scope: &mut Scope<'_, Peers>, now: Now, sender: NodeIndex, failing: NodeIndex) {
    if sender == failing {
        // It may not reach its replicas.
        scope.broadcast(Body::Fail(scope.state.node(failing).id), &|node| node.primary() == Some(failing));
    }
    let node = scope.state.node(failing);
    if failing == NodeIndex::MYSELF || node.has_failed() {
        return;
    }
    let by = scope.state.node(sender);
    tracing::info!("FAIL message received from {} ({}) about {} ({})", by.id, by.log_name(), node.id, node.log_name());
    set_failed(scope, now, failing);
}

/// A node has answered.
pub fn note_pong(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex) {
    duplicates::note_acceptance(scope, index);
    let pause_max_ms = scope.state.timeout_ms() / 2;
    let node = scope.state.node_mut(index);
    node.contact.round_trips.note_pong(now.ms, node.contact.pinged_ms, pause_max_ms);
    (node.contact.pong_ms, node.pong_received) = (now.ms, now.unix);
    node.contact.replied_ms = Some(now.ms);
    if let Some(sent_ms) = node.contact.ping_sent_ms.take() {
        node.contact.answered_ms = sent_ms;
    }
    node.ping_sent.0 = 0;
    if node.flags().has(NodeFlags::PFAIL) {
        node.remove_flags(NodeFlags::PFAIL);
        scope.outbox.changed();
    } else if node.has_failed() {
        undo_failure_if_due(scope, now, index);
    }
}

/// A node that failed answers again. A primary with slots may be about to be replaced: it stays failed until that is unlikely.
fn undo_failure_if_due(scope: &mut Scope<'_, Peers>, now: Now, index: NodeIndex) {
    // Its replicas may reach a primary that is cut off from the others. They are needed as long as a majority says so; and nobody
    // counts what they say themselves, so that this ends.
    if scope.state.myself().primary() == Some(index) && count_failures(scope.state, now, index) >= scope.state.quorum()
    {
        return;
    }
    let undo_ms = scope.state.timeout_ms() * UNDO_AFTER;
    let node = scope.state.node_mut(index);
    let is_missed = node.is_primary() && node.slots_count() > 0;
    if is_missed && now.ms.saturating_sub(node.contact.failed_ms) <= undo_ms {
        return;
    }
    let why = match (is_missed, node.is_replica()) {
        (true, _) => "is reachable again and nobody is serving its slots after some time",
        (false, true) => "replica is reachable again",
        (false, false) => "master without slots is reachable again",
    };
    tracing::info!("Clear FAIL state for node {} ({}): {why}.", node.id, node.log_name());
    node.remove_flags(NodeFlags::FAIL);
    scope.outbox.changed();
}
