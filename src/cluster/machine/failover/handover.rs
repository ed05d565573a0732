//! A primary that shuts down asks a replica to take over.
//!
//! ```text
//! primary  MFSTART, with each tick -> replica, which begins a manual failover (`manual_failover`)
//! primary  has become a replica -> UPDATE to all nodes -> pings them until each has answered
//! ```
//!
//! Only slotcore nodes understand MFSTART from their primary. The shutdown driver asks other servers in the replication
//! stream.

use super::manual_failover::FailoverKind;
use super::{Failover, manual_failover, steps};
use crate::base::hex::HexId;
use crate::base::leadership::Condition;
use crate::cluster::machine::Now;
use crate::cluster::machine::scope::Scope;
use crate::cluster::message::Body;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::queries::{is_up, may_take_over};
use crate::cluster::state::ClusterState;

#[derive(Clone, Debug, Default)]
pub(super) struct Handover {
    is_leaving: bool,
    /// The replica that is asked to take over for a shutdown.
    asked: Option<HexId>,
    /// When this node last became the replica of its successor.
    replaced_ms: Option<u64>,
}

/// The kinds of replicas that may take over, by how they are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heir {
    Slotcore,
    OtherServer,
}

impl Failover {
    pub fn is_leaving(&self) -> bool {
        self.handover.is_leaving
    }

    /// Whether every node that is connected has answered a ping that followed the news of this node's successor.
    pub fn is_successor_known(&self, state: &ClusterState) -> bool {
        state.indexes().skip(1).all(|index| !self.may_not_know_successor(state, index))
    }

    fn may_not_know_successor(&self, state: &ClusterState, index: NodeIndex) -> bool {
        let node = state.node(index);
        is_up(node) && self.handover.replaced_ms.is_some_and(|replaced_ms| node.contact.answered_ms <= replaced_ms)
    }
}

/// A shutdown has begun, or is cancelled. All nodes are told.
pub fn set_leaving(scope: &mut Scope<'_, Failover>, is_leaving: bool) {
    scope.outbox.has_news |= scope.own.handover.is_leaving != is_leaving;
    scope.own.handover.is_leaving = is_leaving;
    if !is_leaving {
        scope.own.handover.asked = None;
    } else if scope.state.myself().is_replica() {
        manual_failover::end_manual_failover(scope);
    }
}

/// Whether the replica with this id could take over, and what it is. `None` as the id stands for a replica that
/// has not said its id, as Redis does not. Such replicas can only be asked together, so all must be able to.
pub fn heir(state: &ClusterState, id: Option<HexId>) -> Option<Heir> {
    let mut replicas = state.replicas_of(NodeIndex::MYSELF).map(|index| state.node(index));
    let Some(id) = id else {
        let others: Vec<&ClusterNode> = replicas.filter(|node| !node.contact.is_kin && is_up(node)).collect();
        return (!others.is_empty() && others.into_iter().all(may_take_over)).then_some(Heir::OtherServer);
    };
    let replica = replicas.find(|node| node.id == id).filter(|node| may_take_over(node))?;
    Some(if replica.contact.is_kin { Heir::Slotcore } else { Heir::OtherServer })
}

/// Asks this slotcore replica to take over, until it has begun. `None` ends that.
pub fn ask_to_take_over(scope: &mut Scope<'_, Failover>, replica: Option<HexId>) {
    scope.own.handover.asked = replica;
    repeat_takeover_request(scope);
}

/// This node has been given a primary. `is_successor` is true if that has taken this node's place.
pub fn note_new_primary(scope: &mut Scope<'_, Failover>, now: Now, is_successor: bool) {
    if is_successor {
        scope.own.handover.replaced_ms = Some(now.ms);
        steps::end_recovery(scope);
    }
    manual_failover::end_attempts(scope);
}

/// This node's primary asks it to take over.
pub fn handle_takeover_request(scope: &mut Scope<'_, Failover>, now: Now, primary: NodeIndex) {
    let lifecycle = scope.state.node(primary).contact.lifecycle;
    if scope.own.manual.is_some() || scope.own.is_leaving() {
        return;
    }
    if lifecycle.has_lost_data && scope.others.data.condition(scope.state) >= Condition::Unsynchronised {
        tracing::warn!("The master has started without its latest data, and asks this replica to take over.");
        manual_failover::begin_manual_failover(scope, now, FailoverKind::Force);
    } else if lifecycle.is_leaving {
        tracing::info!("The master is shutting down, and asks this replica to take over.");
        manual_failover::begin_manual_failover(scope, now, FailoverKind::Ordered);
    }
}

pub fn tick_handover(scope: &mut Scope<'_, Failover>, now: Now) {
    if !scope.own.is_leaving() {
        return;
    }
    repeat_takeover_request(scope);
    for index in scope.state.indexes().skip(1) {
        if scope.own.may_not_know_successor(scope.state, index)
            && scope.state.node(index).contact.ping_sent_ms.is_none()
        {
            scope.ping(now, index);
        }
    }
}

fn repeat_takeover_request(scope: &mut Scope<'_, Failover>) {
    let is_due = scope.state.myself().is_primary() && !scope.own.is_asked_to_stand_still();
    if let Some(replica) = scope.own.handover.asked.filter(|_| is_due).and_then(|id| scope.state.find(&id)) {
        scope.send_to(replica, Body::ManualFailoverStart);
    }
}
