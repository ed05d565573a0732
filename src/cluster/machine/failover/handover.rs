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
use crate::cluster::machine::{Machine, Now, peers};
use crate::cluster::message::{Body, Message};
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};
use crate::cluster::queries::is_up;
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
pub fn set_leaving(machine: &mut Machine, is_leaving: bool) {
    machine.outbox.has_news |= machine.failover.handover.is_leaving != is_leaving;
    machine.failover.handover.is_leaving = is_leaving;
    if !is_leaving {
        machine.failover.handover.asked = None;
    } else if machine.state.myself().is_replica() {
        manual_failover::end_manual_failover(machine);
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
pub fn ask_to_take_over(machine: &mut Machine, replica: Option<HexId>) {
    machine.failover.handover.asked = replica;
    repeat_takeover_request(machine);
}

/// Tells all nodes who has this node's slots now. A node that heard first that this one is a replica would take
/// the slots for unassigned, and refuse its clients until the successor's own packet arrives.
pub fn announce_successor(machine: &mut Machine, now: Now, successor: NodeIndex) {
    machine.failover.handover.replaced_ms = Some(now.ms);
    steps::end_recovery(machine);
    let node = machine.state.node(successor);
    let Some(slots) =
        node.slots.clone().filter(|_| machine.ownership.has_handed_over() || machine.failover.is_leaving())
    else {
        return;
    };
    let body = Body::Update { node: node.id, config_epoch: node.config_epoch, slots };
    peers::broadcast(machine, &Message { header: peers::header(machine), body }, |_, index| index != successor);
}

/// This node's primary asks it to take over.
pub fn handle_takeover_request(machine: &mut Machine, now: Now, primary: NodeIndex) {
    let lifecycle = machine.state.node(primary).contact.lifecycle;
    if machine.failover.manual.is_some() || machine.failover.is_leaving() {
        return;
    }
    if lifecycle.has_lost_data && machine.data.condition(&machine.state) >= Condition::Unsynchronised {
        tracing::warn!("The master has started without its latest data, and asks this replica to take over.");
        manual_failover::begin_manual_failover(machine, now, FailoverKind::Force);
    } else if lifecycle.is_leaving {
        tracing::info!("The master is shutting down, and asks this replica to take over.");
        manual_failover::begin_manual_failover(machine, now, FailoverKind::Ordered);
    }
}

pub fn tick_handover(machine: &mut Machine, now: Now) {
    if !machine.failover.is_leaving() {
        return;
    }
    repeat_takeover_request(machine);
    for index in machine.state.indexes().skip(1) {
        if machine.failover.may_not_know_successor(&machine.state, index)
            && machine.state.node(index).contact.ping_sent_ms.is_none()
        {
            peers::ping(machine, now, index);
        }
    }
}

fn repeat_takeover_request(machine: &mut Machine) {
    let is_due = machine.state.myself().is_primary() && !machine.failover.is_asked_to_stand_still();
    if let Some(replica) = machine.failover.handover.asked.filter(|_| is_due).and_then(|id| machine.state.find(&id)) {
        peers::send_to(machine, replica, Body::ManualFailoverStart);
    }
}

/// Whether a replica is up, and willing to take over.
pub fn may_take_over(replica: &ClusterNode) -> bool {
    is_up(replica) && !replica.flags.has(NodeFlags::NO_FAILOVER) && !replica.contact.lifecycle.is_leaving
}
