//! How the other nodes see this one, and whether the whole cluster is starting. The readiness probe asks for both.

use super::handover::is_up;
use super::{Machine, Now};
use crate::cluster::health::RETURN_DELAY_MS;
use crate::cluster::message::GossipNode;
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};

/// A primary that takes this node for failed is pinged once in so many ticks, to learn soon when it no longer does.
const TICKS_PER_INQUIRY: u64 = 3;

#[derive(Clone, Debug, Default)]
pub(super) struct Presence {
    /// When the bus opened, in monotonic milliseconds.
    opened_ms: Option<u64>,
    /// The primaries that are up have once answered this node and connected to it. This is remembered, so that the
    /// restart of another node does not change it.
    is_introduced: bool,
    has_seen_all_primaries: bool,
}

impl Machine {
    /// Whether the primaries that are up know this node at its present address, and none of them takes it for failed.
    /// Only then could it win an election, and does its vote count.
    pub fn is_known_to_cluster(&self) -> bool {
        self.presence.is_introduced && !self.other_voters().any(|node| is_up(node) && node.contact.sees_me_failed)
    }

    /// Whether this primary serves nothing yet after a start or a partition, although it reaches a majority.
    pub fn is_rejoining(&self, now_ms: u64) -> bool {
        let is_waiting = self.state.may_be_replaced(now_ms) || self.has_lost_data();
        self.state.has_just_returned(now_ms) || is_waiting && self.reaches_majority()
    }

    /// Whether the whole cluster is starting: neither this node nor any that it reaches has seen all primaries yet.
    pub fn is_cold_start(&self) -> bool {
        let is_warm = |node: &ClusterNode| !node.contact.is_kin || node.contact.lifecycle.has_seen_all_primaries;
        !self.has_seen_all_primaries() && !self.state.nodes().iter().skip(1).any(|node| is_up(node) && is_warm(node))
    }

    pub(super) fn has_seen_all_primaries(&self) -> bool {
        self.presence.has_seen_all_primaries
    }

    /// Notes what the gossip of a ping or pong says about this node.
    pub(super) fn note_own_flags(&mut self, sender: NodeIndex, gossip: &[GossipNode]) {
        let own_id = self.state.myself().id;
        let has_failed = gossip.iter().any(|told| told.id == own_id && told.flags.has(NodeFlags::FAIL));
        self.state.node_mut(sender).contact.sees_me_failed = has_failed;
    }

    pub(super) fn tick_presence(&mut self, now: Now) {
        let opened_ms = *self.presence.opened_ms.get_or_insert(now.ms);
        let has_answered = |node: &ClusterNode| node.is_connected && node.contact.answered_ms >= opened_ms;
        let is_settled = |node: &ClusterNode| has_answered(node) && node.contact.inbound.is_some();
        // A node that is down must not keep this one from being ready, but it gets a moment to show that it is up.
        let is_absent =
            |node: &ClusterNode| !is_up(node) && now.ms >= node.contact.created_ms.max(opened_ms) + RETURN_DELAY_MS;
        let has_slots = self.votes() || self.other_voters().next().is_some();
        let is_introduced =
            self.presence.is_introduced || self.other_voters().all(|node| is_settled(node) || is_absent(node));
        let has_seen_all = self.presence.has_seen_all_primaries || self.other_voters().all(has_answered);
        self.presence.is_introduced = has_slots && is_introduced;
        self.presence.has_seen_all_primaries = has_slots && has_seen_all;
        if self.ticks.is_multiple_of(TICKS_PER_INQUIRY) {
            for index in self.state.indexes().skip(1) {
                let node = self.state.node(index);
                if node.contact.sees_me_failed && self.state.is_voter(node) && node.contact.ping_sent_ms.is_none() {
                    self.ping(now, index);
                }
            }
        }
    }

    /// The voters, without this node.
    fn other_voters(&self) -> impl Iterator<Item = &ClusterNode> {
        self.state.nodes().iter().skip(1).filter(|node| self.state.is_voter(node))
    }
}
