//! Slots that change hands as a whole: the target of a migration takes them, or the source takes them back for good
//! (`cluster::migration`). Neither asks anybody; both are on disk before anybody hears of it.
//!
//! The epoch that such a claim is made with is for all slots of the node. So whoever may have been replaced in an election makes none,
//! and elections go beyond whatever was claimed unheard (`Epoch::of_election`).

use super::{grants, slots};
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::cluster::machine::{Machine, Now};
use crate::cluster::node::{Epoch, NodeIndex};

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
        if grants::may_lack_keys(self, now) {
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
        slots::take_epoch(self, self.state.current_epoch.next());
        for slot in slots.iter() {
            self.state.importing_from.remove(&slot);
            self.ownership.give_to(&mut self.state, slot, NodeIndex::MYSELF);
        }
        self.outbox.has_news = true;
        self.outbox.changed();
        Ok(())
    }

    /// Takes an epoch beyond any that a failed node can have claimed slots of this one with: what this node writes from now on counts,
    /// unless it is replaced.
    pub fn reclaim_slots(&mut self) {
        if self.state.myself().is_primary() {
            slots::take_epoch(self, Epoch(self.state.current_epoch.0.saturating_add(RECLAIM_BEYOND)));
            self.outbox.has_news = true;
        }
    }
}
