//! A primary asks a replica to take over: because it shuts down, or because it has started without its data.
//!
//! ```text
//! shutdown   primary  MFSTART, with each tick -> replica, which begins a manual failover (`manual_failover`)
//!            primary  has become a replica -> UPDATE to all nodes -> pings them until each has answered
//! lost data  primary  serves neither clients nor replicas; MFSTART -> the replica with the most data
//!            replica  begins a forced failover, because the primary has no write that could be lost
//! ```
//!
//! Only slotcore nodes understand MFSTART from their primary. The shutdown driver asks other servers in the replication
//! stream.

use super::{FailoverKind, Machine, Now};
use crate::base::hex::HexId;
use crate::cluster::health::RETURN_DELAY_MS;
use crate::cluster::message::{Body, Message};
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};
use crate::cluster::standing::HistoryPlace;

#[derive(Debug, Default)]
pub(super) struct Handover {
    is_leaving: bool,
    /// The replica that is asked to take over for a shutdown.
    asked: Option<HexId>,
    /// When this node last became the replica of its successor.
    replaced_ms: Option<u64>,
    recovery: Option<Recovery>,
}

/// The wait of a primary that has started without its data.
#[derive(Clone, Copy, Debug)]
struct Recovery {
    /// The replication offset of the snapshot without keys that it has loaded, if any.
    loaded: Option<HistoryPlace>,
    begun_ms: u64,
    /// The replica that is asked, and since when. It stays the same, so that no two replicas are elected.
    asked: Option<(HexId, u64)>,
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

    /// Whether a majority of the primaries with slots is connected, so that an election can be won.
    pub fn reaches_majority(&self) -> bool {
        let voters = self.state.nodes().iter().filter(|node| node.is_primary() && node.slots_count() > 0);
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
        if lifecycle.has_lost_data && self.own_place().is_some() {
            tracing::warn!("The master has started without its data, and asks this replica to take over.");
            self.begin_manual_failover(now, FailoverKind::Force);
        } else if lifecycle.is_leaving {
            tracing::info!("The master is shutting down, and asks this replica to take over.");
            self.begin_manual_failover(now, FailoverKind::Ordered);
        }
    }

    pub(super) fn tick_handover(&mut self, now: Now) {
        self.continue_recovery(now);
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

    // ---- a start without data ----------------------------------------------------------------------------------------

    /// This node has started without append-only files. `loaded` is the replication offset of its snapshot, if it has
    /// one. If it is a primary and has no key of its slots, it waits for a replica that has more to take over.
    pub fn recover_if_empty(&mut self, now: Now, loaded: Option<HistoryPlace>) {
        if self.votes() && self.has_started_empty() && self.state.replicas_of(NodeIndex::MYSELF).next().is_some() {
            self.handover.recovery = Some(Recovery { loaded, begun_ms: now.ms, asked: None });
            (self.state.outlook.has_lost_data, self.is_unpublished) = (true, true);
        }
    }

    /// Whether this primary waits for a replica to take over. No replica may copy it meanwhile.
    pub fn has_lost_data(&self) -> bool {
        self.handover.recovery.is_some()
    }

    fn continue_recovery(&mut self, now: Now) {
        // The state may have been restored to an earlier one, because nodes.conf could not be written.
        self.state.outlook.has_lost_data = self.has_lost_data();
        let Some(Recovery { loaded, begun_ms, asked }) = self.handover.recovery else { return };
        let replicas: Vec<&ClusterNode> =
            self.state.replicas_of(NodeIndex::MYSELF).map(|i| self.state.node(i)).collect();
        let have_all_answered = replicas.iter().all(|node| node.contact.answered_ms >= begun_ms);
        if !have_all_answered && now.ms < begun_ms + RETURN_DELAY_MS {
            return;
        }
        let best = replicas
            .into_iter()
            .filter(|node| may_take_over(node) && has_newer_data(node, loaded))
            .max_by(|one, other| one.contact.standing.compare(&other.contact.standing));
        let Some(best) = best.map(|node| node.id).filter(|_| self.votes()) else { return self.end_recovery() };
        if !self.reaches_majority() {
            // The cluster is down in any case. The replica keeps its data until it can be elected.
            return;
        }
        let (replica, asked_ms) = asked.unwrap_or_else(|| {
            tracing::warn!("This master has started without its data. Asking replica {best} to take over.");
            (best, now.ms)
        });
        self.handover.recovery = Some(Recovery { loaded, begun_ms, asked: Some((replica, asked_ms)) });
        // The election that the last request has begun must be over before this node takes writes.
        if now.ms >= asked_ms + 2 * self.state.settings.manual_failover_ms {
            tracing::warn!("No replica has taken over. This master serves its slots without their data.");
            self.end_recovery();
        } else if let Some(index) =
            self.state.find(&replica).filter(|_| now.ms < asked_ms + self.state.settings.manual_failover_ms)
        {
            self.send_to(index, Body::ManualFailoverStart);
        }
    }

    fn end_recovery(&mut self) {
        if self.handover.recovery.take().is_some() {
            (self.is_unjudged, self.is_unpublished) = (true, true);
        }
        self.state.outlook.has_lost_data = false;
    }
}

/// Whether another node is connected, and answers.
pub(super) fn is_up(node: &ClusterNode) -> bool {
    node.is_connected && !node.is_unreachable() && !node.is_in_handshake()
}

/// Whether a replica has data that are newer than its primary's empty ones, which are at `loaded`. Offsets of different
/// histories say nothing. Then only a replica that has followed the primary counts, and not one that has merely
/// loaded a file: the keys in that file may have been deleted since.
fn has_newer_data(replica: &ClusterNode, loaded: Option<HistoryPlace>) -> bool {
    match (replica.contact.standing.place, loaded) {
        (None, _) => false,
        (Some(place), Some(loaded)) if place.history == loaded.history => place.offset > loaded.offset,
        (Some(_), _) => replica.contact.lifecycle.has_synchronised,
    }
}

fn may_take_over(replica: &ClusterNode) -> bool {
    is_up(replica) && !replica.flags.has(NodeFlags::NO_FAILOVER) && !replica.contact.lifecycle.is_leaving
}
