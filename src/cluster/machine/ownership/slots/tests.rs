//! Claims of slots, one event after the other.

use crate::base::clock::UnixMillis;
use crate::base::hex::HexId;
use crate::base::random::Random;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::machine::ownership::{
    Grant, SetSlot, SetSlotRefusal, grants, open_slots, roles, shards, slots, taken,
};
use crate::cluster::machine::{
    Action, Ends, Event, FailoverKind, LinkId, Machine, Now, bus, drafts, failover, peers, step,
};
use crate::cluster::message::{Extensions, Header, OrderedSlots};
use crate::cluster::node::{ClusterNode, Epoch, NodeFlags, NodeIndex};
use crate::cluster::settings::ClusterSettings;
use crate::cluster::slot_changes::SlotChanges;
use crate::cluster::state::{ClusterState, SlotOrder};
use crate::config::Config;

pub(in super::super) const NOW: Now = Now { ms: 1_000, unix: UnixMillis(1_700_000_000_000) };

pub(in super::super) fn id(number: u8) -> HexId {
    HexId::random(&mut Random::new(u64::from(number)))
}

/// A machine that knows these others, primaries each in a shard of its own.
pub(in super::super) fn machine(others: &[u8]) -> Machine {
    let config = Config { port: 7000, ..Config::default() };
    let mut state = ClusterState::new(id(1), id(101), ClusterSettings::of(&config));
    for other in others {
        state.add(ClusterNode::new(id(*other), id(100 + other), NodeFlags::PRIMARY)).expect("there is room");
    }
    Machine::new(state, Random::new(1), NOW)
}

pub(in super::super) fn slots(numbers: &[u16]) -> SlotSet {
    numbers.iter().map(|slot| Slot::new(*slot)).collect()
}

/// Carries out what waits for nodes.conf.
fn store(machine: &mut Machine) {
    let (_, draft) = machine.draft(NOW);
    drafts::draft_stored(machine, NOW, &draft);
}

#[test]
fn a_source_gets_its_pong_only_when_the_claim_of_its_slots_is_decided() {
    let mut machine = machine(&[2, 3]);
    let pongs = |machine: &mut Machine| {
        machine.outbox.take_actions().iter().filter(|one| matches!(one, Action::Send { .. })).count()
    };
    machine.handle(NOW, Event::PendingClaims(vec![id(2)]));
    for (number, count) in [(2, 0), (3, 1)] {
        let link = machine.accepted(NOW, Ends::default());
        let sender = machine.state.find(&id(number)).expect("known");
        machine.apply::<peers::Peers, _>(|scope| scope.answer_ping(link, sender));
        assert_eq!(pongs(&mut machine), count);
    }
    machine.handle(NOW, Event::PendingClaims(Vec::new()));
    assert_eq!(pongs(&mut machine), 1);
}

#[test]
fn a_replica_hears_of_open_slots_before_it_knows_their_other_end() {
    let mut machine = machine(&[2]);
    let primary = machine.state.find(&id(2)).expect("known");
    machine.apply(|scope| roles::become_replica_of(scope, NOW, primary));
    let (left, closed) = (Slot::new(7), Slot::new(8));
    machine
        .apply(|scope| open_slots::apply_slot_changes(scope, NOW, &SlotChanges::one(left, SetSlot::Importing(id(3)))));
    machine.apply(|scope| {
        open_slots::apply_slot_changes(scope, NOW, &SlotChanges::one(closed, SetSlot::Migrating(id(3))))
    });
    machine.apply(|scope| open_slots::apply_slot_changes(scope, NOW, &SlotChanges::one(closed, SetSlot::Stable)));
    step::tick(&mut machine, NOW);
    assert_eq!(open_slots::open_slots(&machine.state), []);
    machine.state.add(ClusterNode::new(id(3), id(103), NodeFlags::PRIMARY));
    step::tick(&mut machine, NOW);
    assert_eq!(open_slots::open_slots(&machine.state), [(left, SetSlot::Importing(id(3)))]);
}

#[test]
fn a_replica_that_hears_late_of_a_slot_gives_it_to_whoever_has_taken_over() {
    let mut machine = machine(&[2, 3, 4]);
    let [primary, old, new] = [2, 3, 4].map(|number| machine.state.find(&id(number)).expect("known"));
    machine.apply(|scope| roles::become_replica_of(scope, NOW, primary));
    machine.state.nodes.make_replica(old, Some(new));
    machine.apply(|scope| {
        open_slots::apply_slot_changes(scope, NOW, &SlotChanges::one(Slot::new(7), SetSlot::Node(id(3))))
    });
    assert_eq!(machine.state.owner(Slot::new(7)), Some(new));
}

#[test]
fn a_replica_that_hears_late_that_a_slot_goes_does_not_take_it_for_open_when_it_has_gone() {
    let slot = Slot::new(7);
    for is_late in [false, true] {
        let mut machine = machine(&[2, 3]);
        let [primary, target] = [2, 3].map(|number| machine.state.find(&id(number)).expect("known"));
        machine.apply(|scope| slots::take_claims(scope, NOW, primary, Epoch(1), &slots(&[7, 8])));
        machine.apply(|scope| roles::become_replica_of(scope, NOW, primary));
        if is_late {
            machine.apply(|scope| slots::take_claims(scope, NOW, target, Epoch(2), &slots(&[7])));
        }
        machine.apply(|scope| {
            open_slots::apply_slot_changes(scope, NOW, &SlotChanges::one(slot, SetSlot::Migrating(id(3))))
        });
        assert_eq!(open_slots::open_slots(&machine.state).is_empty(), is_late);
        machine.apply(|scope| slots::take_claims(scope, NOW, target, Epoch(2), &slots(&[7])));
        assert_eq!((open_slots::open_slots(&machine.state), machine.state.owner(slot)), (vec![], Some(target)));
    }
}

#[test]
fn a_slot_that_nobody_claimed_any_more_is_not_lost_to_the_primary_that_was() {
    let slot = Slot::new(7);
    let mut machine = machine(&[2, 3]);
    let [primary, source] = [2, 3].map(|number| machine.state.find(&id(number)).expect("known"));
    machine.apply(|scope| roles::become_replica_of(scope, NOW, primary));
    machine.apply(|scope| slots::take_claims(scope, NOW, source, Epoch(1), &slots(&[7, 8])));
    machine.apply(|scope| slots::take_claims(scope, NOW, primary, Epoch(2), &slots(&[1])));
    // The source has given it away; by the stream this replica hears to whom, and takes over.
    machine.apply(|scope| slots::take_claims(scope, NOW, source, Epoch(1), &slots(&[8])));
    machine.apply(|scope| open_slots::apply_slot_changes(scope, NOW, &SlotChanges::one(slot, SetSlot::Node(id(2)))));
    machine.state.take_epoch(Epoch(3));
    machine.begin_order();
    machine.apply(|scope| roles::replace_primary(scope, NOW));
    machine.apply(|scope| slots::take_claims(scope, NOW, primary, Epoch(2), &slots(&[1, 7])));
    assert_eq!(machine.state.owner(slot), Some(NodeIndex::MYSELF));
}

#[test]
fn a_slot_that_is_not_claimed_does_not_go_back_to_who_was_replaced() {
    let mut machine = machine(&[2, 3, 4]);
    let [heir, replaced, target] = [2, 3, 4].map(|number| machine.state.find(&id(number)).expect("known"));
    machine.apply(|scope| shards::set_shard(scope, replaced, id(102)));
    machine.apply(|scope| slots::take_claims(scope, NOW, heir, Epoch(9), &slots(&[7, 9])));
    machine.state.nodes.note_config_epoch(heir, Epoch(10));
    machine.apply(|scope| slots::take_claims(scope, NOW, heir, Epoch(10), &slots(&[9])));
    machine.apply(|scope| slots::take_claims(scope, NOW, replaced, Epoch(5), &slots(&[7, 9])));
    assert_eq!(machine.state.owner(Slot::new(7)), Some(heir));
    machine.apply(|scope| slots::take_claims(scope, NOW, target, Epoch(6), &slots(&[7])));
    assert_eq!(machine.state.owner(Slot::new(7)), Some(target));
}

#[test]
fn what_a_primary_said_before_its_epoch_claims_nothing_again() {
    let mut machine = machine(&[2, 3]);
    let [source, target] = [2, 3].map(|number| machine.state.find(&id(number)).expect("known"));
    machine.apply(|scope| slots::take_claims(scope, NOW, source, Epoch(5), &slots(&[1, 7])));
    // It has granted slot 7 to the other, and says nothing of it with its new epoch.
    machine.state.nodes.note_config_epoch(source, Epoch(8));
    machine.apply(|scope| slots::take_claims(scope, NOW, source, Epoch(8), &slots(&[1, 9])));
    machine.apply(|scope| slots::take_claims(scope, NOW, source, Epoch(5), &slots(&[1, 7])));
    machine.apply(|scope| slots::take_claims(scope, NOW, target, Epoch(6), &slots(&[7, 9])));
    assert_eq!([7, 9].map(|slot| machine.state.owner(Slot::new(slot))), [Some(target), Some(source)]);
}

#[test]
fn a_primary_whose_last_slot_goes_stays_one_while_it_imports_others() {
    for imports in [false, true] {
        for by_hand in [false, true] {
            let mut machine = machine(&[2, 3]);
            let other = machine.state.find(&id(2)).expect("known");
            machine.order_slots(SlotOrder::Assign, &slots(&[7]));
            let claimant = machine.state.find(&id(3)).expect("known");
            machine.apply(|scope| slots::take_claims(scope, NOW, claimant, Epoch(1), &slots(&[9])));
            if imports {
                machine.set_slot(NOW, Slot::new(9), SetSlot::Importing(id(3)), false).expect("it is another's");
            }
            match by_hand {
                true => machine.set_slot(NOW, Slot::new(7), SetSlot::Node(id(2)), false).expect("it has no keys"),
                false => machine.apply(|scope| slots::take_claims(scope, NOW, other, Epoch(5), &slots(&[7, 8]))),
            }
            assert_eq!(
                (machine.state.owner(Slot::new(7)), machine.state.myself().is_primary()),
                (Some(other), imports)
            );
        }
    }
}

#[test]
fn a_primary_that_imports_follows_its_own_replica() {
    let mut machine = machine(&[2, 3]);
    let [heir, source] = [2, 3].map(|number| machine.state.find(&id(number)).expect("known"));
    machine.order_slots(SlotOrder::Assign, &slots(&[7]));
    machine.apply(|scope| slots::take_claims(scope, NOW, source, Epoch(1), &slots(&[9])));
    machine.set_slot(NOW, Slot::new(9), SetSlot::Importing(id(3)), false).expect("it is another's");
    let shard = machine.state.myself().shard;
    machine.apply(|scope| shards::set_shard(scope, heir, shard));
    machine.apply(|scope| slots::take_claims(scope, NOW, heir, Epoch(5), &slots(&[7])));
    assert_eq!(machine.state.myself().primary(), Some(heir));
}

/// A machine that has just taken slot 7 by hand from node 2, with an epoch of its own; node 3 is of the same shard.
fn machine_with_a_taken_slot() -> (Machine, [NodeIndex; 2]) {
    let mut machine = machine(&[2, 3, 4]);
    let [source, heir] = [2, 3].map(|number| machine.state.find(&id(number)).expect("known"));
    machine.apply(|scope| shards::set_shard(scope, heir, id(102)));
    machine.apply(|scope| slots::take_claims(scope, NOW, source, Epoch(1), &slots(&[7, 9])));
    machine.set_slot(NOW, Slot::new(7), SetSlot::Importing(id(2)), false).expect("it is the source's");
    machine.set_slot(NOW, Slot::new(7), SetSlot::Node(id(1)), false).expect("it may be taken");
    (machine, [source, heir])
}

#[test]
fn a_slot_that_has_just_come_is_not_lost_to_a_shard_that_has_not_heard_of_it() {
    let (machine, claimants) = machine_with_a_taken_slot();
    let own = machine.state.myself().config_epoch();
    assert_eq!(own, Epoch(1));
    for claimant in claimants {
        let (mut machine, _) = machine_with_a_taken_slot();
        machine.apply(|scope| slots::take_claims(scope, NOW, claimant, Epoch(5), &slots(&[7, 9])));
        assert_eq!(machine.state.owner(Slot::new(7)), Some(NodeIndex::MYSELF));
        assert_eq!((machine.state.owner(Slot::new(9)), machine.ownership.lost_slots.is_none()), (Some(claimant), true));
        store(&mut machine);
        assert!(machine.state.myself().config_epoch() > Epoch(5) && machine.outbox.has_news);
        // Said again before it has heard.
        let epoch = machine.state.myself().config_epoch();
        machine.apply(|scope| slots::take_claims(scope, NOW, claimant, Epoch(5), &slots(&[7, 9])));
        store(&mut machine);
        assert_eq!(machine.state.myself().config_epoch(), epoch);
    }
}

#[test]
fn a_slot_that_has_come_goes_on_to_whoever_is_to_have_it() {
    let slot = Slot::new(7);
    let is_lost = |machine: &Machine| machine.state.owner(slot) != Some(NodeIndex::MYSELF);
    // To another shard; back, when the source has shown that it knows; later.
    let (mut machine, _) = machine_with_a_taken_slot();
    let other = machine.state.find(&id(4)).expect("known");
    machine.apply(|scope| slots::take_claims(scope, NOW, other, Epoch(5), &slots(&[7])));
    assert!(is_lost(&machine));
    let (mut machine, [source, heir]) = machine_with_a_taken_slot();
    machine.ownership.note_claimed(&machine.state, NOW, source, Epoch(1), &slots(&[9]));
    machine.apply(|scope| slots::take_claims(scope, NOW, heir, Epoch(5), &slots(&[7])));
    assert!(!is_lost(&machine), "its replica may not know");
    machine.apply(|scope| slots::take_claims(scope, NOW, source, Epoch(50), &slots(&[7, 9])));
    assert!(is_lost(&machine));
    for has_answered in [false, true] {
        let (mut machine, _) = machine_with_a_taken_slot();
        machine.state.node_mut(source).contact.answered_ms = if has_answered { NOW.ms + 1 } else { 0 };
        let later = Now { ms: NOW.ms + 3 * machine.state.timeout_ms(), ..NOW };
        step::tick(&mut machine, later);
        machine.apply(|scope| slots::take_claims(scope, NOW, source, Epoch(5), &slots(&[7, 9])));
        assert_eq!(is_lost(&machine), has_answered);
    }
}

/// As `machine_with_a_taken_slot`, but the slot is leaving for this node, and its source has claimed it with epoch 5.
fn machine_with_a_claim_of_a_leaving_slot(target: u8, is_by_hand: bool) -> (Machine, NodeIndex) {
    let (mut machine, [source, _]) = machine_with_a_taken_slot();
    machine.state.node_mut(source).contact.is_kin = true;
    match is_by_hand {
        true => machine.set_slot(NOW, Slot::new(7), SetSlot::Migrating(id(target)), true).expect("it is its own"),
        false => machine.apply(|scope| {
            grants::note_grants(scope, vec![Grant { target: id(target), slots: Box::new(slots(&[7])) }])
        }),
    }
    machine.apply(|scope| slots::handle_update(scope, NOW, id(2), Epoch(5), &slots(&[7, 9])));
    assert_eq!((machine.state.owner(Slot::new(7)), &machine.ownership.lost_slots), (Some(NodeIndex::MYSELF), &None));
    (machine, source)
}

#[test]
fn a_slot_that_leaves_again_goes_back_only_when_the_claimant_confirms_it_on_a_new_link() {
    for is_by_hand in [false, true] {
        for (link, answer, is_confirmed) in
            [(1, slots(&[7, 9]), true), (0, slots(&[7, 9]), false), (1, slots(&[9]), false)]
        {
            let (mut machine, source) = machine_with_a_claim_of_a_leaving_slot(2, is_by_hand);
            store(&mut machine);
            assert_eq!(machine.state.myself().config_epoch(), Epoch(1), "the claim may be right");
            machine.ownership.note_answer(&machine.state, source, LinkId(link), Epoch(5), &answer);
            machine.apply(|scope| slots::take_claims(scope, NOW, source, Epoch(5), &slots(&[7, 9])));
            assert_eq!(machine.state.owner(Slot::new(7)) == Some(source), is_confirmed);
        }
    }
}

#[test]
fn a_slot_that_leaves_for_a_third_node_does_not_go_back() {
    for is_by_hand in [false, true] {
        let (mut machine, _) = machine_with_a_claim_of_a_leaving_slot(4, is_by_hand);
        store(&mut machine);
        assert!(machine.state.myself().config_epoch() > Epoch(5));
    }
}

#[test]
fn a_claim_that_is_never_confirmed_takes_no_slot_and_is_outbid_when_the_move_is_cancelled() {
    let (mut machine, source) = machine_with_a_claim_of_a_leaving_slot(2, true);
    let later = Now { ms: NOW.ms + 3 * machine.state.timeout_ms(), ..NOW };
    machine.state.node_mut(source).contact.answered_ms = later.ms;
    machine.ownership.forget_taken(&machine.state, later);
    machine.apply(|scope| slots::handle_update(scope, later, id(2), Epoch(5), &slots(&[7, 9])));
    machine.apply(|scope| slots::take_claims(scope, later, source, Epoch(5), &slots(&[7, 9])));
    assert_eq!(machine.state.owner(Slot::new(7)), Some(NodeIndex::MYSELF));
    machine.set_slot(NOW, Slot::new(7), SetSlot::Stable, true).expect("it is a primary");
    machine.apply(|scope| taken::resolve_doubts(scope, NOW));
    store(&mut machine);
    assert!(machine.state.myself().config_epoch() > Epoch(5));
}

#[test]
fn redis_is_believed_at_once_when_a_slot_goes_back_to_it() {
    let (mut machine, [source, _]) = machine_with_a_taken_slot();
    machine.set_slot(NOW, Slot::new(7), SetSlot::Migrating(id(2)), true).expect("it is its own");
    machine.apply(|scope| slots::handle_update(scope, NOW, id(2), Epoch(5), &slots(&[7, 9])));
    assert_eq!(machine.state.owner(Slot::new(7)), Some(source));
}

/// The third node was told by SETSLOT alone that the slot has another owner.
#[test]
fn an_update_with_a_known_epoch_takes_no_slot() {
    let mut machine = machine(&[2]);
    machine.order_slots(SlotOrder::Assign, &slots(&[7]));
    machine.apply(|scope| slots::handle_update(scope, NOW, id(2), Epoch(5), &slots(&[9])));
    machine.apply(|scope| slots::handle_update(scope, NOW, id(2), Epoch(5), &slots(&[7, 9])));
    assert_eq!(machine.state.owner(Slot::new(7)), Some(NodeIndex::MYSELF));
}

#[test]
fn a_replaced_primary_gets_only_the_slots_that_move_to_it() {
    let mut machine = machine(&[2, 3]);
    let replaced = machine.state.find(&id(2)).expect("known");
    machine.order_slots(SlotOrder::Assign, &slots(&[7, 8]));
    machine.ownership.note_replaced(&machine.state, NOW, replaced);
    for (slot, target) in [(7, 2), (8, 3)] {
        machine.set_slot(NOW, Slot::new(slot), SetSlot::Migrating(id(target)), true).expect("it is its own");
    }
    machine.apply(|scope| slots::take_claims(scope, NOW, replaced, Epoch(5), &slots(&[7, 8])));
    assert_eq!([7, 8].map(|slot| machine.state.owner(Slot::new(slot))), [Some(replaced), Some(NodeIndex::MYSELF)]);
}

/// DELSLOTS, ADDSLOTS and BUMPEPOCH, as `redis-cli --cluster fix` orders them. Whoever had the slot has taken a newer epoch a moment ago, and
/// claims it until it has heard, or because it was given back there.
#[test]
fn of_two_orders_the_later_one_gives_the_slot() {
    let slot = Slot::new(7);
    for (ordered_there, stays) in [(None, true), (Some(Epoch(1)), true), (Some(Epoch(9)), false)] {
        let mut machine = machine(&[2]);
        let other = machine.state.find(&id(2)).expect("known");
        machine.state.node_mut(other).contact.is_kin = true;
        machine.apply(|scope| slots::take_claims(scope, NOW, other, Epoch(1), &slots(&[7, 9])));
        machine.order_slots(SlotOrder::Release, &slots(&[7]));
        machine.order_slots(SlotOrder::Assign, &slots(&[7]));
        machine.order_epoch(NOW);
        let ordered = ordered_there.map(|epoch| OrderedSlots { epoch, first: slot, last: slot });
        machine.ownership.note_ordered(
            &machine.state,
            other,
            &Extensions { ordered: ordered.into_iter().collect(), ..Extensions::default() },
        );
        machine.apply(|scope| slots::take_claims(scope, NOW, other, Epoch(9), &slots(&[7, 9])));
        assert_eq!(machine.state.owner(slot) == Some(NodeIndex::MYSELF), stays, "{ordered_there:?}");
        assert_eq!(machine.ownership.ordered_slots().len(), usize::from(stays));
    }
}

#[test]
fn bumpepoch_announces_all_that_was_assigned_a_moment_ago() {
    for (pause_ms, told) in [(1000, vec![(7, 8)]), (10_000, vec![])] {
        let mut machine = machine(&[2]);
        let owner = machine.state.find(&id(2)).expect("known");
        machine.apply(|scope| slots::take_claims(scope, NOW, owner, Epoch(1), &slots(&[7, 9])));
        machine.set_slot(NOW, Slot::new(7), SetSlot::Node(id(1)), false).expect("it may be taken");
        machine.order_slots(SlotOrder::Assign, &slots(&[8]));
        let later = Now { ms: NOW.ms + pause_ms, ..NOW };
        step::tick(&mut machine, NOW);
        step::tick(&mut machine, later);
        machine.order_epoch(later);
        let runs = machine.ownership.ordered_slots();
        assert_eq!(runs.iter().map(|run| (run.first.get(), run.last.get())).collect::<Vec<_>>(), told);
    }
}

#[test]
fn the_later_order_wins_although_a_ping_cannot_name_all_its_slots() {
    let scattered: SlotSet = (0..300).map(|number| Slot::new(2 * number)).collect();
    let ordered_after = |epoch| {
        let mut machine = machine(&[2]);
        machine.state.epochs.observe(Epoch(epoch));
        machine.order_slots(SlotOrder::Assign, &scattered);
        machine.order_epoch(NOW);
        machine
    };
    for (epoch_there, kept_count) in [(1, 300), (9, 0)] {
        let mut machine = ordered_after(5);
        let other = machine.state.find(&id(2)).expect("known");
        machine.state.node_mut(other).contact.is_kin = true;
        let ordered = ordered_after(epoch_there).ownership.ordered_slots();
        machine.ownership.note_ordered(&machine.state, other, &Extensions { ordered, ..Extensions::default() });
        machine.apply(|scope| slots::take_claims(scope, NOW, other, Epoch(10), &scattered));
        assert_eq!(machine.state.myself().slots_count(), kept_count);
    }
}

#[test]
fn a_slot_that_comes_back_before_its_claim_has_arrived_comes_with_an_epoch_beyond_it() {
    for (is_heard, epoch) in [(true, Epoch(5)), (false, Epoch(21))] {
        let (mut machine, [other, _]) = machine_with_a_taken_slot();
        machine.order_slots(SlotOrder::Assign, &slots(&[8]));
        machine.begin_order();
        machine.apply(|scope| taken::claim_beyond(scope, Epoch(4)));
        let slot = Slot::new(7);
        machine.set_slot(NOW, slot, SetSlot::Node(id(2)), false).expect("it has no keys");
        if is_heard {
            machine.ownership.note_claimed(&machine.state, NOW, other, Epoch(2), &slots(&[7, 9]));
        }
        machine.set_slot(NOW, slot, SetSlot::Importing(id(2)), false).expect("it is the other's");
        machine.set_slot(NOW, slot, SetSlot::Node(id(1)), false).expect("it may be taken");
        assert_eq!(machine.ownership.ordered_slots(), [OrderedSlots { epoch, first: slot, last: slot }]);
    }
}

#[test]
fn a_slot_that_comes_behind_a_vote_comes_with_an_epoch_beyond_it() {
    let (mut machine, _) = machine_with_a_taken_slot();
    machine.state.epochs.vote();
    machine.set_slot(NOW, Slot::new(9), SetSlot::Importing(id(2)), false).expect("it is the source's");
    machine.set_slot(NOW, Slot::new(9), SetSlot::Node(id(1)), false).expect("it may be taken");
    assert!(machine.state.myself().config_epoch() > machine.state.last_vote_epoch());
}

#[test]
fn a_primary_tells_its_replicas_who_has_taken_over_from_the_source() {
    let mut machine = machine(&[2, 3]);
    let [source, heir] = [2, 3].map(|number| machine.state.find(&id(number)).expect("known"));
    machine.apply(|scope| shards::set_shard(scope, heir, id(102)));
    machine.apply(|scope| slots::take_claims(scope, NOW, source, Epoch(1), &slots(&[7, 9])));
    machine.set_slot(NOW, Slot::new(7), SetSlot::Importing(id(2)), false).expect("it is the source's");
    machine.apply(|scope| slots::take_claims(scope, NOW, heir, Epoch(2), &slots(&[7, 9])));
    assert_eq!(open_slots::open_slots(&machine.state), [(Slot::new(7), SetSlot::Importing(id(3)))]);
    step::settle(&mut machine, NOW);
    let report = Action::ReportSlots(SlotChanges::one(Slot::new(7), SetSlot::Importing(id(3))));
    assert!(machine.outbox.take_actions().contains(&report));
}

#[test]
fn a_replica_is_in_the_shard_that_its_primary_turns_out_to_be_in() {
    let mut machine = machine(&[2, 3]);
    let [primary, replica] = [2, 3].map(|number| machine.state.find(&id(number)).expect("known"));
    machine.state.nodes.make_replica(replica, Some(primary));
    machine.apply(|scope| shards::set_shard(scope, primary, id(50)));
    assert_eq!(machine.state.node(replica).shard, id(50));
    assert_eq!(machine.state.myself().shard, id(101));
    // What it says itself it may have made up.
    for (node, shard) in [(replica, id(50)), (primary, id(60))] {
        let header = bus::header(&machine.state);
        machine.apply(|scope| shards::note_shard(scope, NOW, node, None, &header, Some(id(60))));
        assert_eq!(machine.state.node(replica).shard, shard);
    }
}

#[test]
fn a_sibling_follows_the_successor_of_a_primary_that_tells_no_shard_id() {
    let mut machine = machine(&[2, 3]);
    machine.state.settings.allow_replica_migration = false;
    let [primary, successor] = [2, 3].map(|number| machine.state.find(&id(number)).expect("known"));
    machine.apply(|scope| slots::take_claims(scope, NOW, primary, Epoch(1), &slots(&[7])));
    machine.apply(|scope| roles::become_replica_of(scope, NOW, primary));
    let header = Header { config_epoch: Epoch(2), slots: Box::new(slots(&[7])), ..bus::header(&machine.state) };
    machine.apply(|scope| shards::note_shard(scope, NOW, successor, Some(primary), &header, Some(id(60))));
    machine.apply(|scope| slots::take_claims(scope, NOW, successor, Epoch(2), &header.slots));
    assert_eq!(machine.state.myself().primary(), Some(successor));
}

#[test]
fn a_node_without_a_shard_id_succeeds_only_a_primary_that_is_away() {
    for flags in [NodeFlags::NONE, NodeFlags::FAIL] {
        let mut machine = machine(&[2, 3]);
        let [owner, claimant] = [2, 3].map(|number| machine.state.find(&id(number)).expect("known"));
        machine.apply(|scope| slots::take_claims(scope, NOW, owner, Epoch(1), &slots(&[7])));
        machine.state.node_mut(owner).add_flags(flags);
        let header = Header { config_epoch: Epoch(2), slots: Box::new(slots(&[7])), ..bus::header(&machine.state) };
        machine.apply(|scope| shards::note_shard(scope, NOW, claimant, None, &header, None));
        assert_eq!(machine.state.is_one_shard(owner, claimant), flags.has(NodeFlags::FAIL));
    }
}

#[test]
fn a_shard_without_slots_fails_over_only_if_its_primary_and_its_source_would_follow() {
    let (new, old, unheard) = (Some(true), Some(false), None);
    for (primary, source, stands) in
        [(new, new, true), (old, new, false), (new, old, false), (unheard, new, true), (new, unheard, false)]
    {
        let mut machine = machine(&[2, 3]);
        for (number, is_kin) in [(2, primary), (3, source)] {
            let index = machine.state.find(&id(number)).expect("known");
            let contact = &mut machine.state.node_mut(index).contact;
            (contact.has_spoken, contact.is_kin) = (is_kin.is_some(), is_kin == Some(true));
        }
        let leader = machine.state.find(&id(2)).expect("known");
        machine.apply(|scope| roles::become_replica_of(scope, NOW, leader));
        machine.apply(|scope| {
            open_slots::apply_slot_changes(scope, NOW, &SlotChanges::one(Slot::new(7), SetSlot::Importing(id(3))))
        });
        machine.fail_over(NOW, FailoverKind::Force).expect("it is a replica");
        step::settle(&mut machine, NOW);
        assert_eq!(machine.state.current_epoch() > Epoch(0), stands);
    }
}

#[test]
fn a_primary_takes_no_slot_by_hand_while_its_replica_takes_over() {
    let mut machine = machine(&[2, 3]);
    let [source, replica] = [2, 3].map(|number| machine.state.find(&id(number)).expect("known"));
    machine.apply(|scope| slots::take_claims(scope, NOW, source, Epoch(1), &slots(&[7])));
    let slot = Slot::new(7);
    machine.set_slot(NOW, slot, SetSlot::Importing(id(2)), false).expect("it is the source's");
    machine.state.nodes.make_replica(replica, Some(NodeIndex::MYSELF));
    machine.apply(|scope| failover::begin_handing_over(scope, NOW, replica));
    let epoch = machine.state.current_epoch();
    let order = SetSlot::Node(id(1));
    assert_eq!(machine.set_slot(NOW, slot, order, true), Err(SetSlotRefusal::HandingOver));
    assert_eq!((machine.state.owner(slot), machine.state.current_epoch()), (Some(source), epoch));
    machine.apply(failover::end_manual_failover);
    machine.set_slot(NOW, slot, order, true).expect("nobody takes over");
    assert_eq!(machine.state.owner(slot), Some(NodeIndex::MYSELF));
    assert!(machine.state.current_epoch() > epoch);
}
