//! A primary that shuts down asks a replica to take over.
//!
//! ```text
//! primary  MFSTART, with each tick -> replica, which begins a manual failover (`manual_failover`)
//! primary  has become a replica -> UPDATE to all nodes -> pings them until each has answered
//! ```
//!
//! Only slotcore nodes understand MFSTART from their primary. The shutdown driver asks other servers in the replication
//! stream.

use super::{FailoverKind, Machine, Now};
use crate::base::hex::HexId;
use crate::base::leadership::Condition;
use crate::cluster::message::{Body, Message};
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};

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

impl Machine {
    // ---- shutdown ----------------------------------------------------------------------------------------------------

    /// A shutdown has begun, or is cancelled. All nodes are told.
    pub fn set_leaving(&mut self, is_leaving: bool) {
        self.has_news |= self.handover.is_leaving != is_leaving;
        self.handover.is_leaving = is_leaving;
        if !is_leaving {
            self.handover.asked = None;
        } else if self.state.myself().is_replica() {
            self.end_manual_failover();
        }
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.handover.is_leaving
    }

    /// Whether the replica with this id could take over, and what it is. `None` as the id stands for a replica that
    /// has not said its id, as Redis does not. Such replicas can only be asked together, so all must be able to.
    pub fn heir(&self, id: Option<HexId>) -> Option<Heir> {
        let mut replicas = self.state.replicas_of(NodeIndex::MYSELF).map(|index| self.state.node(index));
        let Some(id) = id else {
            let others: Vec<&ClusterNode> = replicas.filter(|node| !node.contact.is_kin && is_up(node)).collect();
            return (!others.is_empty() && others.into_iter().all(may_take_over)).then_some(Heir::OtherServer);
        };
        let replica = replicas.find(|node| node.id == id).filter(|node| may_take_over(node))?;
        Some(if replica.contact.is_kin { Heir::Slotcore } else { Heir::OtherServer })
    }

    /// Whether a majority of the voters is connected, so that an election can be won.
    pub fn reaches_majority(&self) -> bool {
        let voters = self.state.nodes().iter().filter(|node| self.state.is_voter(node));
        voters.filter(|node| node.is_myself() || is_up(node)).count() >= self.state.quorum()
    }

    /// Asks this slotcore replica to take over, until it has begun. `None` ends that.
    pub fn ask_to_take_over(&mut self, replica: Option<HexId>) {
        self.handover.asked = replica;
        self.repeat_takeover_request();
    }

    /// Whether every node that is connected has answered a ping that followed the news of this node's successor.
    pub fn is_successor_known(&self) -> bool {
        self.state.indexes().skip(1).all(|index| !self.may_not_know_successor(index))
    }

    /// Tells all nodes who has this node's slots now. A node that heard first that this one is a replica would take
    /// the slots for unassigned, and refuse its clients until the successor's own packet arrives.
    pub(super) fn announce_successor(&mut self, now: Now, successor: NodeIndex) {
        self.handover.replaced_ms = Some(now.ms);
        self.end_recovery();
        let node = self.state.node(successor);
        let Some(slots) = node.slots.clone().filter(|_| self.has_handed_over || self.is_leaving()) else { return };
        let body = Body::Update { node: node.id, config_epoch: node.config_epoch, slots };
        self.broadcast(&Message { header: self.header(), body }, |_, index| index != successor);
    }

    /// This node's primary asks it to take over.
    pub(super) fn handle_takeover_request(&mut self, now: Now, primary: NodeIndex) {
        let lifecycle = self.state.node(primary).contact.lifecycle;
        if self.manual.is_some() || self.is_leaving() {
            return;
        }
        if lifecycle.has_lost_data && self.condition() >= Condition::Unsynchronised {
            tracing::warn!("The master has started without its latest data, and asks this replica to take over.");
            self.begin_manual_failover(now, FailoverKind::Force);
        } else if lifecycle.is_leaving {
            tracing::info!("The master is shutting down, and asks this replica to take over.");
            self.begin_manual_failover(now, FailoverKind::Ordered);
        }
    }

    pub(super) fn tick_handover(&mut self, now: Now) {
        if !self.is_leaving() {
            return;
        }
        self.repeat_takeover_request();
        for index in self.state.indexes().skip(1) {
            if self.may_not_know_successor(index) && self.state.node(index).contact.ping_sent_ms.is_none() {
                self.ping(now, index);
            }
        }
    }

    fn repeat_takeover_request(&mut self) {
        let is_due = self.state.myself().is_primary() && !self.is_asked_to_stand_still();
        if let Some(replica) = self.handover.asked.filter(|_| is_due).and_then(|id| self.state.find(&id)) {
            self.send_to(replica, Body::ManualFailoverStart);
        }
    }

    fn may_not_know_successor(&self, index: NodeIndex) -> bool {
        let node = self.state.node(index);
        is_up(node) && self.handover.replaced_ms.is_some_and(|replaced_ms| node.contact.answered_ms <= replaced_ms)
    }
}

/// Whether another node is connected, and answers.
pub(super) fn is_up(node: &ClusterNode) -> bool {
    node.is_connected && !node.is_unreachable() && !node.is_in_handshake()
}

/// Whether a replica is up, and willing to take over.
pub(super) fn may_take_over(replica: &ClusterNode) -> bool {
    is_up(replica) && !replica.flags.has(NodeFlags::NO_FAILOVER) && !replica.contact.lifecycle.is_leaving
}
