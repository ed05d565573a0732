//! How the other nodes see this one, and whether the whole cluster is starting. The readiness probe asks for both.

use super::Peers;
use crate::cluster::health::RETURN_DELAY_MS;
use crate::cluster::machine::Now;
use crate::cluster::machine::scope::{Reader, Scope};
use crate::cluster::message::GossipNode;
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;

/// A primary that takes this node for failed is pinged once in so many ticks, to learn soon when it no longer does.
pub(super) const TICKS_PER_INQUIRY: u64 = 3;

#[derive(Clone, Debug, Default)]
pub(super) struct Presence {
    /// When the bus opened, in monotonic milliseconds.
    opened_ms: Option<u64>,
    /// The primaries that are up have once answered this node and connected to it. This is remembered, so that the
    /// restart of another node does not change it.
    is_introduced: bool,
    has_seen_all_primaries: bool,
}

impl Peers {
    /// Whether the primaries that are up know this node at its present address, and none of them takes it for failed.
    /// Only then could it win an election, and does its vote count.
    pub fn is_known_to_cluster(&self, state: &ClusterState) -> bool {
        self.presence.is_introduced && !other_voters(state).any(|node| is_up(node) && node.contact.sees_me_failed)
    }

    /// Whether the whole cluster is starting: neither this node nor any that it reaches has seen all primaries yet.
    pub fn is_cold_start(&self, state: &ClusterState) -> bool {
        let is_warm = |node: &ClusterNode| !node.contact.is_kin || node.contact.lifecycle.has_seen_all_primaries;
        !self.has_seen_all_primaries() && !state.nodes().iter().skip(1).any(|node| is_up(node) && is_warm(node))
    }

    pub fn has_seen_all_primaries(&self) -> bool {
        self.presence.has_seen_all_primaries
    }
}

/// Whether this primary serves nothing yet after a start or a partition, although it reaches a majority.
pub fn is_rejoining(reader: Reader<'_, Peers>, now_ms: u64) -> bool {
    let is_waiting = reader.state.may_be_replaced(now_ms) || reader.others.has_lost_data(reader.state);
    reader.state.has_just_returned(now_ms) || is_waiting && reader.state.reaches_majority()
}

/// Notes what the gossip of a ping or pong says about this node.
pub(super) fn note_own_flags(scope: &mut Scope<'_, Peers>, sender: NodeIndex, gossip: &[GossipNode]) {
    let own_id = scope.state.myself().id;
    let has_failed = gossip.iter().any(|told| told.id == own_id && told.flags.has(NodeFlags::FAIL));
    let had_failed = std::mem::replace(&mut scope.state.node_mut(sender).contact.sees_me_failed, has_failed);
    scope.outbox.is_unjudged |= has_failed != had_failed;
}

pub fn tick_presence(scope: &mut Scope<'_, Peers>, now: Now) {
    let opened_ms = *scope.own.presence.opened_ms.get_or_insert(now.ms);
    let has_answered = |node: &ClusterNode| node.is_connected && node.contact.answered_ms >= opened_ms;
    let is_settled = |node: &ClusterNode| has_answered(node) && node.contact.inbound.is_some();
    // A node that is down must not keep this one from being ready, but it gets a moment to show that it is up.
    let is_absent =
        |node: &ClusterNode| !is_up(node) && now.ms >= node.contact.created_ms.max(opened_ms) + RETURN_DELAY_MS;
    let has_slots = scope.state.votes() || other_voters(scope.state).next().is_some();
    let is_introduced =
        scope.own.presence.is_introduced || other_voters(scope.state).all(|node| is_settled(node) || is_absent(node));
    let has_seen_all = scope.own.presence.has_seen_all_primaries || other_voters(scope.state).all(has_answered);
    scope.own.presence.is_introduced = has_slots && is_introduced;
    scope.own.presence.has_seen_all_primaries = has_slots && has_seen_all;
    if scope.own.ticks.is_multiple_of(TICKS_PER_INQUIRY) {
        for index in scope.state.indexes().skip(1) {
            let node = scope.state.node(index);
            if node.contact.sees_me_failed && scope.state.is_voter(node) && node.contact.ping_sent_ms.is_none() {
                scope.ping(now, index);
            }
        }
    }
}

/// The voters, without this node.
fn other_voters(state: &ClusterState) -> impl Iterator<Item = &ClusterNode> {
    state.nodes().iter().skip(1).filter(|node| state.is_voter(node))
}
