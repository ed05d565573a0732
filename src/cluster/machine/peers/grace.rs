//! A node that was in a minority checks its suspicions again before it acts on them.
//!
//! Its connections come back one by one after a partition. Two primaries that were both cut off would otherwise meet first,
//! agree that all others are silent, and declare healthy nodes failed. That stops the cluster for two node timeouts.

use super::Peers;
use super::{failure, links};
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{LinkId, Now};
use crate::cluster::node::NodeIndex;

/// The suspected nodes have this part of the node timeout to answer.
const GRACE_DIVISOR: u64 = 4;

/// Called for each packet of a member, before the packet is read. If it ends a long silence while this node is in a
/// minority, the connections that are still being opened start again, and the grace period begins.
pub(super) fn note_packet(scope: &mut Scope<'_, Peers>, now: Now, sender: NodeIndex) {
    let (state, node) = (&*scope.state, scope.state.node(sender));
    // Suspicions from nodes.conf are as old as those from before a long silence.
    let is_first_since_start = node.contact.data_ms == node.contact.created_ms;
    let is_after_silence = now.ms.saturating_sub(node.contact.data_ms) > state.timeout_ms();
    let was_silent = node.is_unreachable() && (is_first_since_start || is_after_silence);
    if !was_silent || !state.is_in_minority() || scope.own.is_checking_suspicions() {
        return;
    }
    scope.own.grace_until_ms = Some(now.ms + state.timeout_ms() / GRACE_DIVISOR);
    for index in scope.state.indexes().skip(1) {
        let node = scope.state.node(index);
        // TCP waits longer and longer between its attempts to connect.
        let is_opening = |link: &LinkId| !node.is_connected && !scope.own.links[link].is_heard;
        if let Some(link) = node.contact.link.filter(|link| node.is_unreachable() && is_opening(link)) {
            links::close(scope, link);
            links::connect_if_needed(scope, now, index);
        }
    }
}

impl Peers {
    /// Whether the grace period runs. Meanwhile this node declares no node failed, not even itself.
    pub fn is_checking_suspicions(&self) -> bool {
        self.grace_until_ms.is_some()
    }
}

/// Periodic work: ends the grace period, and judges the nodes that are still silent.
pub fn tick_grace(scope: &mut Scope<'_, Peers>, now: Now) {
    if scope.own.grace_until_ms.take_if(|until_ms| *until_ms <= now.ms).is_some() {
        scope.state.indexes().skip(1).for_each(|index| failure::fail_if_agreed(scope, now, index));
    }
}
