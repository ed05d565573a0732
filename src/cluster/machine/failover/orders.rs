//! CLUSTER FAILOVER, and the failovers that clients of a group order: which forms this node may carry out.

use super::Failover;
use super::manual_failover::{self, FailoverKind};
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{FailoverRefusal, Now};
use crate::cluster::message::Body;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::sync::message::SyncMessage;

/// Begins a manual failover, if this node may take over. The step must be stored for [`FailoverKind::Takeover`].
pub fn fail_over(scope: &mut Scope<'_, Failover>, now: Now, kind: FailoverKind) -> Result<(), FailoverRefusal> {
    let myself = scope.state.myself();
    if myself.is_primary() {
        return Err(FailoverRefusal::Primary);
    }
    let primary = myself.primary().ok_or(FailoverRefusal::PrimaryUnknown)?;
    let leader = scope.state.node(primary);
    // The bus link may be a moment late, or be reopened. The request to the primary is repeated until it arrives.
    let is_reachable = leader.is_connected || scope.others.data.is_linked_to_primary();
    if kind == FailoverKind::Ordered && (leader.has_failed() || !is_reachable) {
        return Err(FailoverRefusal::PrimaryDown);
    }
    if kind == FailoverKind::Takeover && (scope.state.map().is_on() || scope.state.is_in_group()) {
        return Err(FailoverRefusal::NeedsVoters);
    }
    // After an ordered failover the replica has everything. It joins the set while it catches up.
    if kind == FailoverKind::Force && scope.state.has_all_writes() == Some(false) {
        return Err(FailoverRefusal::NotInSync);
    }
    manual_failover::begin_manual_failover(scope, now, kind);
    Ok(())
}

/// Has this replica of a group take over. It may be this node.
pub fn order_replica(scope: &mut Scope<'_, Failover>, now: Now, replica: NodeIndex) -> Result<(), FailoverRefusal> {
    if replica == NodeIndex::MYSELF {
        return take_over_by_order(scope, now);
    }
    scope.send_to(replica, Body::Sync(Box::new(SyncMessage::TakeOver)));
    Ok(())
}

/// Begins a manual failover, with the primary's help unless that has failed.
pub(super) fn take_over_by_order(scope: &mut Scope<'_, Failover>, now: Now) -> Result<(), FailoverRefusal> {
    // A primary that has returned keeps the flag of its failure for a while, and takes writes.
    let is_gone = |primary: &ClusterNode| {
        primary.has_failed() && now.ms.saturating_sub(primary.contact.answered_ms) > scope.state.timeout_ms() / 2
    };
    match scope.state.myself().primary().is_some_and(|primary| is_gone(scope.state.node(primary))) {
        _ if scope.own.is_in_manual_failover() => Ok(()),
        true => fail_over(scope, now, FailoverKind::Force),
        false => fail_over(scope, now, FailoverKind::Ordered),
    }
}
