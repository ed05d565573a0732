//! Pings that other parts ask for, to learn whether a node or a majority has answered since some moment.

use super::links;
use crate::base::hex::HexId;
use crate::cluster::machine::{Machine, Now};
use crate::cluster::node::{NodeFlags, NodeIndex};

impl Machine {
    /// Of the last ping that a node has answered: when it was sent, in monotonic milliseconds. And whether it has failed, or is no member, and
    /// the others know nothing of claims that it has made. This node does not judge that while it may have been replaced itself.
    pub fn last_answer(&mut self, now: Now, id: &HexId) -> (u64, bool) {
        let may_judge = !self.state.may_be_replaced(now.ms);
        match self.state.find(id).map(|index| self.state.node(index)) {
            Some(node) => {
                let has_failed = node.flags.has(NodeFlags::FAIL) || node.is_replica();
                let (answered_ms, failed_ms) = (node.contact.answered_ms, node.contact.failed_ms);
                (answered_ms, may_judge && has_failed && have_others_answered(self, now, failed_ms))
            }
            None => (0, may_judge),
        }
    }

    /// Asks a node how it is, unless it has been asked since.
    pub fn ask(&mut self, now: Now, id: &HexId, since_ms: u64) {
        if let Some(index) = self.state.find(id) {
            ask_since(self, now, index, since_ms);
        }
    }
}

pub fn ask_since(machine: &mut Machine, now: Now, index: NodeIndex, since_ms: u64) {
    if machine.state.node(index).contact.pinged_ms < since_ms {
        links::ping(machine, now, index);
    }
}

/// Whether those who may know of a claim have answered since then: a majority, and all others that can within a node timeout.
pub fn have_others_answered(machine: &mut Machine, now: Now, since_ms: u64) -> bool {
    let mut voters = usize::from(machine.state.myself().slots_count() > 0);
    let mut missing = Vec::new();
    for index in machine.state.indexes().skip(1) {
        let node = machine.state.node(index);
        let is_out_of_reach = node.flags.has_any(NodeFlags::NO_ADDRESS.and(NodeFlags::HANDSHAKE));
        if node.contact.answered_ms >= since_ms {
            voters += usize::from(node.is_primary() && node.slots_count() > 0);
        } else if !node.is_replica() && !node.has_failed() && !is_out_of_reach {
            missing.push(index);
        }
    }
    let is_patient = now.ms < since_ms + machine.state.timeout_ms();
    let waits = is_patient && !missing.is_empty();
    missing.into_iter().for_each(|index| ask_since(machine, now, index, since_ms));
    voters >= machine.state.quorum() && !waits
}
