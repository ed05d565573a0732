//! Which nodes confirm the slots of a primary that was cut off or stood still. `health` decides when that is enough.
//!
//! A node confirms by an answer to a ping that has none of these objections:
//!
//! | The node | Shows it by |
//! |---|---|
//! | Suspects the primary, or has it as failed | The flag PFAIL or FAIL in its gossip |
//! | Has voted for a replica of it that may still take over | The flag PFAIL too |
//! | Knows another owner of its slots | An UPDATE before the answer |
//! | Knows a later shard map | The header |

use super::Peers;
use super::presence::TICKS_PER_INQUIRY;
use crate::base::slot::SlotSet;
use crate::cluster::machine::Now;
use crate::cluster::machine::scope::Scope;
use crate::cluster::message::{GossipNode, Header};
use crate::cluster::node::{NodeFlags, NodeIndex};
use crate::cluster::state::ClusterState;

/// Notes whether a member's ping or pong objects. Only an answer confirms, because other packets may be old.
pub fn note_confirmation(
    state: &mut ClusterState,
    sender: NodeIndex,
    header: &Header,
    gossip: &[GossipNode],
    is_answer: bool,
) {
    let own_id = state.myself().id;
    let suspects = |told: &GossipNode| told.id == own_id && told.flags.has_any(NodeFlags::PFAIL.and(NodeFlags::FAIL));
    let has_later_map = header.kin.is_some_and(|kin| kin.map_version > state.map().version);
    let contact = &mut state.node_mut(sender).contact;
    if contact.has_corrected_me || has_later_map || gossip.iter().any(suspects) {
        contact.confirmed_ms = None;
    } else if is_answer {
        contact.confirmed_ms = Some(contact.answered_ms);
    }
    contact.has_corrected_me &= !is_answer;
}

/// Notes an UPDATE that has been handled. This node keeps its slots if it does not know their new owner yet.
pub fn note_correction(state: &mut ClusterState, sender: NodeIndex, slots: &SlotSet) {
    if state.myself().slots().is_some_and(|own| own.overlaps(slots)) {
        let contact = &mut state.node_mut(sender).contact;
        (contact.has_corrected_me, contact.confirmed_ms) = (true, None);
    }
}

/// Whether this node's vote may still make a replica of `primary` take over.
pub(super) fn backs_successor(scope: &Scope<'_, Peers>, primary: NodeIndex) -> bool {
    let is_backed = |replica| scope.state.node(replica).contact.backed_until_ms > scope.own.ticked_ms;
    scope.state.replicas_of(primary).any(is_backed)
}

/// Periodic work: pings the nodes whose confirmation is missing. Those that have objected are asked less often.
pub fn tick_confirmations(scope: &mut Scope<'_, Peers>, now: Now) {
    for index in scope.state.awaited_confirmers(now.ms) {
        let contact = &scope.state.node(index).contact;
        let is_due = contact.confirmed_ms.is_some() || scope.own.ticks.is_multiple_of(TICKS_PER_INQUIRY);
        // A pong does not name its ping, so the answer to an earlier one would pass for a confirmation.
        if is_due && contact.has_no_ping_in_flight(now.ms) {
            scope.ping(now, index);
        }
    }
}
