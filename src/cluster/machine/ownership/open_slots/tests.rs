//! Open slots, as primaries report them and replicas apply them.

use crate::base::slot::Slot;
use crate::cluster::machine::ownership::orders::SetSlot;
use crate::cluster::machine::ownership::slots::tests::{NOW, id, machine, slots};
use crate::cluster::machine::ownership::{open_slots, roles, shards, slots};
use crate::cluster::machine::{Action, Machine, step};
use crate::cluster::node::{Epoch, NodeIndex};
use crate::cluster::slot_changes::SlotChanges;
use crate::cluster::state::SlotOrder;

const SLOT: Slot = Slot::new(7);

fn reports(machine: &mut Machine) -> Vec<(Slot, SetSlot)> {
    step::settle(machine, NOW);
    machine.take_unpublished();
    let slots = |action| if let Action::ReportSlots(changes) = action { changes.slots } else { Vec::new() };
    machine.outbox.take_actions().into_iter().flat_map(slots).collect()
}

/// A replica of node 2, whose slot 7 moves to node 3. Node 4 is a replica of `primary_of_fourth`.
fn replica(primary_of_fourth: u8) -> (Machine, NodeIndex) {
    let mut machine = machine(&[2, 3, 4]);
    let [primary, target, fourth] = [2, 3, 4].map(|number| machine.state.find(&id(number)).unwrap());
    machine.apply(|scope| slots::handle_update(scope, NOW, id(2), Epoch(1), &slots(&[7, 8])));
    machine.apply(|scope| slots::handle_update(scope, NOW, id(3), Epoch(2), &slots(&[9])));
    machine.apply(|scope| shards::set_shard(scope, fourth, id(100 + primary_of_fourth)));
    machine.state.node_mut(fourth).contact.is_kin = true;
    machine.state.nodes.make_replica(fourth, Some(if primary_of_fourth == 2 { primary } else { target }));
    machine.apply(|scope| roles::become_replica_of(scope, NOW, primary));
    machine
        .apply(|scope| open_slots::apply_slot_changes(scope, NOW, &SlotChanges::one(SLOT, SetSlot::Migrating(id(3)))));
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
    machine.apply(|scope| slots::handle_update(scope, NOW, id(2), Epoch(5), &slots(&[7])));
    assert_eq!(reports(&mut machine), [(SLOT, SetSlot::Node(id(2)))]);
    machine.outbox.changed();
    assert_eq!(reports(&mut machine), []);
}

#[test]
fn an_order_that_could_not_be_saved_is_not_reported() {
    let mut machine = machine(&[2]);
    machine.begin_order();
    machine.set_slot(NOW, SLOT, SetSlot::Importing(id(2)), false).unwrap();
    step::settle(&mut machine, NOW);
    machine.not_saved();
    assert_eq!(reports(&mut machine), []);
}

#[test]
fn the_whole_set_closes_the_slots_that_it_does_not_list() {
    let (mut machine, _) = replica(2);
    let open = vec![(Slot::new(9), SetSlot::Importing(id(3)))];
    machine.apply(|scope| open_slots::apply_slot_changes(scope, NOW, &SlotChanges::whole_set(open.clone())));
    assert_eq!(open_slots::open_slots(&machine.state), open);
}

#[test]
fn a_replica_keeps_its_open_slots_when_a_sibling_takes_over() {
    let (mut machine, sibling) = replica(2);
    machine.apply(|scope| slots::handle_update(scope, NOW, id(4), Epoch(5), &slots(&[7, 8])));
    assert_eq!(machine.state.myself().primary(), Some(sibling));
    assert_eq!(open_slots::open_slots(&machine.state), [(SLOT, SetSlot::Migrating(id(3)))]);
    machine.replicate(NOW, &id(3), true).unwrap();
    assert_eq!(open_slots::open_slots(&machine.state), [], "they belong to the other shard");
}

#[test]
fn the_stream_does_not_bring_back_a_target_that_was_replaced() {
    for is_old_target_alive in [false, true] {
        let (mut machine, heir) = replica(3);
        machine.apply(|scope| slots::handle_update(scope, NOW, id(4), Epoch(5), &slots(&[9])));
        if is_old_target_alive {
            machine.state.nodes.make_replica(machine.state.find(&id(3)).unwrap(), Some(heir));
        }
        machine.apply(|scope| {
            open_slots::apply_slot_changes(scope, NOW, &SlotChanges::whole_set(vec![(SLOT, SetSlot::Migrating(id(3)))]))
        });
        assert_eq!(open_slots::open_slots(&machine.state), [(SLOT, SetSlot::Migrating(id(4)))]);
    }
}
