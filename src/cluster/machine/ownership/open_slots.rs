//! Slots that move key by key, and how a shard's replicas learn of them (`cluster::slot_changes`).
//!
//! The set of open slots belongs to the data. At the end of each step, a primary reports how its set has changed,
//! whatever the cause. A replica applies these changes with the stream, and replaces its set only when it has loaded a
//! snapshot or its primary sends the whole set. A failover within the shard leaves the set as it is.

use std::collections::BTreeMap;

use super::orders::SetSlot;
use super::{Ownership, orders};
use crate::base::hex::HexId;
use crate::base::slot::Slot;
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{Action, Now};
use crate::cluster::node::NodeIndex;
use crate::cluster::slot_changes::SlotChanges;
use crate::cluster::state::ClusterState;

/// What a primary has reported to its replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct Reported {
    open: BTreeMap<Slot, SetSlot>,
    /// SETSLOT NODE commands of this step, which are still to be reported.
    assigned: Vec<(Slot, SetSlot)>,
}

impl Reported {
    /// SETSLOT NODE has given a slot to `owner`. This closes the slot on replicas.
    pub(super) fn assign(&mut self, slot: Slot, owner: HexId) {
        self.open.remove(&slot);
        self.assigned.push((slot, SetSlot::Node(owner)));
    }
}

impl Ownership {
    pub(super) fn close_slot(&mut self, state: &mut ClusterState, slot: Slot) {
        state.migrating_to.remove(&slot);
        state.importing_from.remove(&slot);
        self.unknown_partners.remove(&slot);
    }

    pub(super) fn close_all_slots(&mut self, state: &mut ClusterState) {
        state.migrating_to.clear();
        state.importing_from.clear();
        self.unknown_partners.clear();
    }
}

/// The slots that are open on this node, each with the node at its other end.
pub fn open_slots(state: &ClusterState) -> Vec<(Slot, SetSlot)> {
    let id = |index: &NodeIndex| state.node(*index).id;
    let migrating = state.migrating_to.iter().map(|(slot, to)| (*slot, SetSlot::Migrating(id(to))));
    let importing = state.importing_from.iter().map(|(slot, from)| (*slot, SetSlot::Importing(id(from))));
    migrating.chain(importing).collect()
}

/// Opens a slot. `form` is `Migrating` or `Importing`.
pub(super) fn open_slot(state: &mut ClusterState, slot: Slot, form: SetSlot, partner: NodeIndex) {
    let list = match form {
        SetSlot::Importing(_) => &mut state.importing_from,
        _ => &mut state.migrating_to,
    };
    list.insert(slot, partner);
}

// ---- on a primary ---------------------------------------------------------------------------------------------------

/// Reports to the replicas how the open slots have changed in this step.
pub fn report_open_slots(scope: &mut Scope<'_, Ownership>) {
    let Reported { open: before, assigned: mut slots } = std::mem::take(&mut scope.own.reported);
    if !scope.state.myself().is_primary() {
        return;
    }
    let open: BTreeMap<Slot, SetSlot> = open_slots(scope.state).into_iter().collect();
    let closed = before.iter().filter(|(slot, _)| !open.contains_key(slot));
    slots.extend(closed.map(|(slot, form)| (*slot, end_of_move(scope.state, *slot, *form))));
    slots.extend(open.iter().filter(|(slot, form)| before.get(slot) != Some(form)).map(|(slot, form)| (*slot, *form)));
    scope.own.reported.open = open;
    if !slots.is_empty() {
        scope.outbox.actions.push(Action::ReportSlots(SlotChanges { is_whole_set: false, slots }));
    }
}

/// How the move of a slot has ended that was open as `form`: with a new owner, or without one.
fn end_of_move(state: &ClusterState, slot: Slot, form: SetSlot) -> SetSlot {
    let was_importing = matches!(form, SetSlot::Importing(_));
    let new_owner = state.owner(slot).filter(|owner| (*owner == NodeIndex::MYSELF) == was_importing);
    new_owner.map_or(SetSlot::Stable, |owner| SetSlot::Node(state.node(owner).id))
}

// ---- on a replica ---------------------------------------------------------------------------------------------------

/// Applies what the primary's stream or snapshot says of its slots. Does nothing on a primary.
pub fn apply_slot_changes(scope: &mut Scope<'_, Ownership>, now: Now, changes: &SlotChanges) {
    if scope.state.myself().is_primary() {
        return;
    }
    if changes.is_whole_set {
        scope.own.close_all_slots(scope.state);
    }
    let shard = scope.state.myself().shard;
    for (slot, form) in &changes.slots {
        // After this replica has followed the last slot, the rest concerns a shard that it has left.
        if scope.state.myself().shard == shard {
            apply_slot_change(scope, now, *slot, *form);
        }
    }
    scope.outbox.changed();
}

/// The bus may be ahead of the stream: the named node may have been replaced, or may have claimed the slot already.
fn apply_slot_change(scope: &mut Scope<'_, Ownership>, now: Now, slot: Slot, form: SetSlot) {
    scope.own.close_slot(scope.state, slot);
    let (SetSlot::Migrating(id) | SetSlot::Importing(id) | SetSlot::Node(id)) = form else { return };
    match (form, scope.state.find(&id).map(|named| successor_of(scope.state, named))) {
        (SetSlot::Node(_), Some(owner)) if scope.state.node(owner).is_primary() => {
            orders::assign_by_order(scope, now, slot, owner)
        }
        (SetSlot::Node(_), _) => {}
        (SetSlot::Migrating(_), Some(target)) if scope.state.owner(slot) == Some(target) => {}
        (_, Some(partner)) => open_slot(scope.state, slot, form, partner),
        (_, None) => _ = scope.own.unknown_partners.insert(slot, form),
    }
}

/// The primary that has taken over from `index`, or `index` itself.
fn successor_of(state: &ClusterState, index: NodeIndex) -> NodeIndex {
    // During a failover, each of two nodes may seem to be the other's replica.
    let leader = state.leader_of(index).filter(|leader| state.node(*leader).is_primary());
    let leader = leader.unwrap_or(index);
    let node = state.node(leader);
    if node.slots_count() > 0 {
        return leader;
    }
    // A primary that has died never says that it is a replica now.
    let has_taken_over = |other: &NodeIndex| {
        let other = state.node(*other);
        let is_promoted_later = other.contact.leads_since_ms > node.contact.leads_since_ms;
        other.shard == node.shard && other.slots_count() > 0 && is_promoted_later
    };
    state.indexes().find(has_taken_over).unwrap_or(leader)
}

/// Periodic work: opens the slots whose other node was unknown when the primary reported them.
pub fn find_partners(scope: &mut Scope<'_, Ownership>, now: Now) {
    let state = &*scope.state;
    let is_known = |_: &Slot, form: &mut SetSlot| match form {
        SetSlot::Migrating(id) | SetSlot::Importing(id) => state.find(id).is_some(),
        SetSlot::Stable | SetSlot::Node(_) => true,
    };
    let slots: Vec<_> = scope.own.unknown_partners.extract_if(.., is_known).collect();
    if !slots.is_empty() {
        apply_slot_changes(scope, now, &SlotChanges { is_whole_set: false, slots });
    }
}

#[cfg(test)]
mod tests;
