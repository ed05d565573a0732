//! Slots that change hands as a whole: the target of a migration takes them, or the source takes them back for good
//! (`cluster::migration`). Neither asks anybody; both are on disk before anybody hears of it.
//!
//! The epoch that such a claim is made with is for all slots of the node. So whoever may have been replaced in an election makes none,
//! and elections go beyond whatever was claimed unheard (`Epoch::of_election`).

use super::super::node::{Epoch, NodeFlags, NodeIndex};
use super::{Machine, Now};
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;

/// How far beyond the latest epoch that it knows of a source goes that takes slots back: a target that has claimed them, unheard,
/// has used the next one after the latest that *it* knew of. Much less than elections go.
pub(super) const RECLAIM_BEYOND: u64 = 16;

/// Why slots cannot be taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimRefusal {
    /// This node is a replica.
    Replica,
    /// They are not all the source's any more, or a replica of the source is about to take them over.
    NotTheSources,
    /// This node was cut off and may have been replaced, or it has started without its data and is about to be.
    CutOff,
}

impl Machine {
    /// Takes these slots, which are the source's, with a new epoch. Everybody is told.
    ///
    /// # Errors
    /// When this node may not.
    pub fn claim_slots(&mut self, now: Now, slots: &SlotSet, source: &HexId) -> Result<(), ClaimRefusal> {
        if self.state.myself().is_replica() {
            return Err(ClaimRefusal::Replica);
        }
        if self.may_lack_keys(now) {
            return Err(ClaimRefusal::CutOff);
        }
        let source = self.state.find(source);
        if source.is_none() || slots.iter().any(|slot| self.state.owner(slot) != source) {
            return Err(ClaimRefusal::NotTheSources);
        }
        // That replica may have won already, and would take writes beside this node.
        let is_backed = |replica: NodeIndex| self.state.node(replica).contact.backed_until_ms > now.ms;
        if source.is_some_and(|source| self.state.replicas_of(source).any(is_backed)) {
            return Err(ClaimRefusal::NotTheSources);
        }
        self.take_epoch(self.state.current_epoch.next());
        for slot in slots.iter() {
            self.state.importing_from.remove(&slot);
            self.give_to(slot, NodeIndex::MYSELF);
        }
        self.has_news = true;
        self.changed();
        Ok(())
    }

    /// Takes an epoch beyond any that a failed node can have claimed slots of this one with: what this node writes from now on counts,
    /// unless it is replaced.
    pub fn reclaim_slots(&mut self) {
        if self.state.myself().is_primary() {
            self.take_epoch(Epoch(self.state.current_epoch.0.saturating_add(RECLAIM_BEYOND)));
            self.has_news = true;
        }
    }

    /// Of the last ping that a node has answered: when it was sent, in monotonic milliseconds. And whether it has failed, or is no member, and
    /// the others know nothing of claims that it has made. This node does not judge that while it may have been replaced itself.
    pub fn last_answer(&mut self, now: Now, id: &HexId) -> (u64, bool) {
        let may_judge = !self.state.may_be_replaced(now.ms);
        match self.state.find(id).map(|index| self.state.node(index)) {
            Some(node) => {
                let has_failed = node.flags.has(NodeFlags::FAIL) || node.is_replica();
                let (answered_ms, failed_ms) = (node.contact.answered_ms, node.contact.failed_ms);
                (answered_ms, may_judge && has_failed && self.have_others_answered(now, failed_ms))
            }
            None => (0, may_judge),
        }
    }

    /// Asks a node how it is, unless it has been asked since.
    pub fn ask(&mut self, now: Now, id: &HexId, since_ms: u64) {
        if let Some(index) = self.state.find(id) {
            self.ask_since(now, index, since_ms);
        }
    }

    pub(super) fn ask_since(&mut self, now: Now, index: NodeIndex, since_ms: u64) {
        if self.state.node(index).contact.pinged_ms < since_ms {
            self.ping(now, index);
        }
    }

    /// Whether a manual failover of this node, a primary, is under way: whoever takes over has to have all that it has.
    pub fn is_handing_over(&self) -> bool {
        self.manual.is_some()
    }
}
