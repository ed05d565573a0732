//! Slots that move key by key, and how a shard's replicas learn of them (`cluster::slot_changes`).
//!
//! The set of open slots belongs to the data. At the end of each step, a primary reports how its set has changed,
//! whatever the cause. A replica applies these changes with the stream, and replaces its set only when it has loaded a
//! snapshot or its primary sends the whole set. A failover within the shard leaves the set as it is.

use std::collections::BTreeMap;

use super::{Action, Machine, Now, SetSlot};
use crate::base::hex::HexId;
use crate::base::slot::Slot;
use crate::cluster::node::NodeIndex;
use crate::cluster::slot_changes::SlotChanges;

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

impl Machine {
    /// The slots that are open on this node, each with the node at its other end.
    pub fn open_slots(&self) -> Vec<(Slot, SetSlot)> {
        let id = |index: &NodeIndex| self.state.node(*index).id;
        let migrating = self.state.migrating_to.iter().map(|(slot, to)| (*slot, SetSlot::Migrating(id(to))));
        let importing = self.state.importing_from.iter().map(|(slot, from)| (*slot, SetSlot::Importing(id(from))));
        migrating.chain(importing).collect()
    }

    /// Opens a slot. `form` is `Migrating` or `Importing`.
    pub(super) fn open_slot(&mut self, slot: Slot, form: SetSlot, partner: NodeIndex) {
        let list = match form {
            SetSlot::Importing(_) => &mut self.state.importing_from,
            _ => &mut self.state.migrating_to,
        };
        list.insert(slot, partner);
    }

    pub(super) fn close_slot(&mut self, slot: Slot) {
        self.state.migrating_to.remove(&slot);
        self.state.importing_from.remove(&slot);
        self.unknown_partners.remove(&slot);
    }

    pub(super) fn close_all_slots(&mut self) {
        self.state.migrating_to.clear();
        self.state.importing_from.clear();
        self.unknown_partners.clear();
    }

    // ---- on a primary ------------------------------------------------------------------------------------------------

    /// Reports to the replicas how the open slots have changed in this step.
    pub(super) fn report_open_slots(&mut self) {
        let Reported { open: before, assigned: mut slots } = std::mem::take(&mut self.reported);
        if !self.state.myself().is_primary() {
            return;
        }
        let open: BTreeMap<Slot, SetSlot> = self.open_slots().into_iter().collect();
        let closed = before.iter().filter(|(slot, _)| !open.contains_key(slot));
        slots.extend(closed.map(|(slot, form)| (*slot, self.end_of_move(*slot, *form))));
        slots.extend(
            open.iter().filter(|(slot, form)| before.get(slot) != Some(form)).map(|(slot, form)| (*slot, *form)),
        );
        self.reported.open = open;
        if !slots.is_empty() {
            self.actions.push(Action::ReportSlots(SlotChanges { is_whole_set: false, slots }));
        }
    }

    /// How the move of a slot has ended that was open as `form`: with a new owner, or without one.
    fn end_of_move(&self, slot: Slot, form: SetSlot) -> SetSlot {
        let was_importing = matches!(form, SetSlot::Importing(_));
        let new_owner = self.state.owner(slot).filter(|owner| (*owner == NodeIndex::MYSELF) == was_importing);
        new_owner.map_or(SetSlot::Stable, |owner| SetSlot::Node(self.state.node(owner).id))
    }

    // ---- on a replica ------------------------------------------------------------------------------------------------

    /// Applies what the primary's stream or snapshot says of its slots. Does nothing on a primary.
    pub fn apply_slot_changes(&mut self, now: Now, changes: &SlotChanges) {
        if self.state.myself().is_primary() {
            return;
        }
        if changes.is_whole_set {
            self.close_all_slots();
        }
        let shard = self.state.myself().shard;
        for (slot, form) in &changes.slots {
            // After this replica has followed the last slot, the rest concerns a shard that it has left.
            if self.state.myself().shard == shard {
                self.apply_slot_change(now, *slot, *form);
            }
        }
        self.changed();
    }

    /// The bus may be ahead of the stream: the named node may have been replaced, or may have claimed the slot already.
    fn apply_slot_change(&mut self, now: Now, slot: Slot, form: SetSlot) {
        self.close_slot(slot);
        let (SetSlot::Migrating(id) | SetSlot::Importing(id) | SetSlot::Node(id)) = form else { return };
        match (form, self.state.find(&id).map(|named| self.successor_of(named))) {
            (SetSlot::Node(_), Some(owner)) if self.state.node(owner).is_primary() => {
                self.assign_by_order(now, slot, owner)
            }
            (SetSlot::Node(_), _) => {}
            (SetSlot::Migrating(_), Some(target)) if self.state.owner(slot) == Some(target) => {}
            (_, Some(partner)) => self.open_slot(slot, form, partner),
            (_, None) => _ = self.unknown_partners.insert(slot, form),
        }
    }

    /// The primary that has taken over from `index`, or `index` itself.
    fn successor_of(&self, index: NodeIndex) -> NodeIndex {
        // During a failover, each of two nodes may seem to be the other's replica.
        let leader = self.state.leader_of(index).filter(|leader| self.state.node(*leader).is_primary());
        let leader = leader.unwrap_or(index);
        let node = self.state.node(leader);
        if node.slots_count() > 0 {
            return leader;
        }
        // A primary that has died never says that it is a replica now.
        let has_taken_over = |other: &NodeIndex| {
            let other = self.state.node(*other);
            let is_promoted_later = other.contact.leads_since_ms > node.contact.leads_since_ms;
            other.shard == node.shard && other.slots_count() > 0 && is_promoted_later
        };
        self.state.indexes().find(has_taken_over).unwrap_or(leader)
    }

    /// Periodic work: opens the slots whose other node was unknown when the primary reported them.
    pub(super) fn find_partners(&mut self, now: Now) {
        let state = &self.state;
        let is_known = |_: &Slot, form: &mut SetSlot| match form {
            SetSlot::Migrating(id) | SetSlot::Importing(id) => state.find(id).is_some(),
            SetSlot::Stable | SetSlot::Node(_) => true,
        };
        let slots: Vec<_> = self.unknown_partners.extract_if(.., is_known).collect();
        if !slots.is_empty() {
            self.apply_slot_changes(now, &SlotChanges { is_whole_set: false, slots });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::slots::tests::{NOW, id, machine, slots};
    use super::*;
    use crate::cluster::node::{Epoch, NodeFlags};
    use crate::cluster::state::SlotOrder;

    const SLOT: Slot = Slot::new(7);

    fn reports(machine: &mut Machine) -> Vec<(Slot, SetSlot)> {
        machine.settle(NOW);
        machine.take_unpublished();
        let slots = |action| if let Action::ReportSlots(changes) = action { changes.slots } else { Vec::new() };
        machine.take_actions().into_iter().flat_map(slots).collect()
    }

    /// A replica of node 2, whose slot 7 moves to node 3. Node 4 is a replica of `primary_of_fourth`.
    fn replica(primary_of_fourth: u8) -> (Machine, NodeIndex) {
        let mut machine = machine(&[2, 3, 4]);
        let [primary, target, fourth] = [2, 3, 4].map(|number| machine.state.find(&id(number)).unwrap());
        machine.hear_update(NOW, id(2), Epoch(1), &slots(&[7, 8]));
        machine.hear_update(NOW, id(3), Epoch(2), &slots(&[9]));
        machine.set_shard(fourth, id(100 + primary_of_fourth));
        let node = machine.state.node_mut(fourth);
        (node.flags, node.contact.is_kin) = (NodeFlags::REPLICA, true);
        node.primary = Some(if primary_of_fourth == 2 { primary } else { target });
        machine.become_replica_of(NOW, primary);
        machine.apply_slot_changes(NOW, &SlotChanges::one(SLOT, SetSlot::Migrating(id(3))));
        (machine, fourth)
    }

    #[test]
    fn a_primary_reports_every_change_once_whatever_its_cause() {
        let mut machine = machine(&[2]);
        machine.set_slot(NOW, SLOT, SetSlot::Importing(id(2)), false).unwrap();
        assert_eq!(reports(&mut machine), [(SLOT, SetSlot::Importing(id(2)))]);
        machine.order_slots(SlotOrder::Assign, &slots(&[7, 8]));
        assert_eq!(reports(&mut machine), [(SLOT, SetSlot::Node(id(1)))]);
        for form in [SetSlot::Migrating(id(2)), SetSlot::Stable, SetSlot::Migrating(id(2))] {
            machine.set_slot(NOW, SLOT, form, false).unwrap();
            assert_eq!(reports(&mut machine), [(SLOT, form)]);
        }
        machine.hear_update(NOW, id(2), Epoch(5), &slots(&[7]));
        assert_eq!(reports(&mut machine), [(SLOT, SetSlot::Node(id(2)))]);
        machine.changed();
        assert_eq!(reports(&mut machine), []);
    }

    #[test]
    fn an_order_that_could_not_be_saved_is_not_reported() {
        let mut machine = machine(&[2]);
        machine.begin_order();
        machine.set_slot(NOW, SLOT, SetSlot::Importing(id(2)), false).unwrap();
        machine.settle(NOW);
        machine.not_saved();
        assert_eq!(reports(&mut machine), []);
    }

    #[test]
    fn the_whole_set_closes_the_slots_that_it_does_not_list() {
        let (mut machine, _) = replica(2);
        let open = vec![(Slot::new(9), SetSlot::Importing(id(3)))];
        machine.apply_slot_changes(NOW, &SlotChanges::whole_set(open.clone()));
        assert_eq!(machine.open_slots(), open);
    }

    #[test]
    fn a_replica_keeps_its_open_slots_when_a_sibling_takes_over() {
        let (mut machine, sibling) = replica(2);
        machine.hear_update(NOW, id(4), Epoch(5), &slots(&[7, 8]));
        assert_eq!(machine.state.myself().primary, Some(sibling));
        assert_eq!(machine.open_slots(), [(SLOT, SetSlot::Migrating(id(3)))]);
        machine.replicate(NOW, &id(3), true).unwrap();
        assert_eq!(machine.open_slots(), [], "they belong to the other shard");
    }

    #[test]
    fn the_stream_does_not_bring_back_a_target_that_was_replaced() {
        for is_old_target_alive in [false, true] {
            let (mut machine, heir) = replica(3);
            machine.hear_update(NOW, id(4), Epoch(5), &slots(&[9]));
            if is_old_target_alive {
                let node = machine.state.node_mut(machine.state.find(&id(3)).unwrap());
                (node.flags, node.primary) = (NodeFlags::REPLICA, Some(heir));
            }
            machine.apply_slot_changes(NOW, &SlotChanges::whole_set(vec![(SLOT, SetSlot::Migrating(id(3)))]));
            assert_eq!(machine.open_slots(), [(SLOT, SetSlot::Migrating(id(4)))]);
        }
    }
}
