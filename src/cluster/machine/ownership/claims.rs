//! Slots that change hands as a whole: the target of a migration takes them, or the source takes them back for good
//! (`cluster::migration`). Neither asks anybody; both are on disk before anybody hears of it.
//!
//! The epoch that such a claim is made with is for all slots of the node. So whoever may have been replaced in an election makes none,
//! and elections go beyond whatever was claimed unheard (`Epoch::of_election`).

use super::Ownership;
use super::slots;
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::cluster::machine::Now;
use crate::cluster::machine::scope::{Reader, Scope};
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

/// Whether this node may take these slots from their source.
///
/// # Errors
/// Why it may not.
pub fn may_claim(reader: Reader<'_, Ownership>, now: Now, slots: &SlotSet, source: &HexId) -> Result<(), ClaimRefusal> {
    if reader.state.myself().is_replica() {
        return Err(ClaimRefusal::Replica);
    }
    if reader.others.may_lack_keys(reader.state, now) {
        return Err(ClaimRefusal::CutOff);
    }
    let source = reader.state.find(source);
    if source.is_none() || slots.iter().any(|slot| reader.state.owner(slot) != source) {
        return Err(ClaimRefusal::NotTheSources);
    }
    // That replica may have won already, and would take writes beside this node.
    let is_backed = |replica: NodeIndex| reader.state.node(replica).contact.backed_until_ms > now.ms;
    if source.is_some_and(|source| reader.state.replicas_of(source).any(is_backed)) {
        return Err(ClaimRefusal::NotTheSources);
    }
    Ok(())
}

/// Takes these slots with a new epoch, and tells all nodes.
pub fn claim_slots(scope: &mut Scope<'_, Ownership>, slots: &SlotSet) {
    slots::take_epoch(scope, scope.state.current_epoch().next());
    for slot in slots.iter() {
        scope.state.importing_from.remove(&slot);
        scope.own.give_to(scope.state, slot, NodeIndex::MYSELF);
    }
    scope.outbox.has_news = true;
    scope.outbox.changed();
}

/// Takes an epoch beyond any that a failed node can have claimed slots of this one with: what this node writes from now on counts,
/// unless it is replaced.
pub fn reclaim_slots<Part>(scope: &mut Scope<'_, Part>) {
    if scope.state.myself().is_primary() {
        slots::take_epoch(scope, Epoch(scope.state.current_epoch().0.saturating_add(RECLAIM_BEYOND)));
        scope.outbox.has_news = true;
    }
}
