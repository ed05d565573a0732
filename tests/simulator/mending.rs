//! States that a cluster must leave by itself, and states that it must keep.

use slotcore::base::hex::HexId;
use slotcore::base::slot::{Slot, SlotSet};
use slotcore::cluster::machine::{
    ClaimRefusal, Event as ClusterEvent, Fact, FailoverKind, Grant, PacketFilter, SetSlot, SetSlotRefusal,
};
use slotcore::cluster::message::Kind;
use slotcore::cluster::node::NodeIndex;
use slotcore::cluster::state::{Health, Reset, SlotOrder};

use crate::chaos::{self, Plan};
use crate::world::{Order, World};

const TIMEOUT_MS: u64 = 2_000;
/// A slot of node 0.
const SLOT: Slot = Slot::new(7);
const SEEDS: std::ops::Range<u64> = 0..5;

/// Three primaries with their replicas, and `spare` nodes that have met nobody. Node 3 is a replica of node 0.
fn cluster(seed: u64, replicas_each: usize, spare: usize) -> World {
    let plan = Plan { primaries: 3, replicas_each, node_timeout_ms: TIMEOUT_MS, suffers_ms: 0 };
    let spares = plan.nodes_count()..plan.nodes_count() + spare;
    let mut world = World::new(seed, spares.end, TIMEOUT_MS);
    spares.clone().for_each(|node| world.kill(node));
    chaos::found(&mut world, &plan);
    world.run(3_000);
    spares.for_each(|node| world.start(node));
    world
}

#[track_caller]
fn wait(world: &mut World, what: &str, holds: impl Fn(&World) -> bool) {
    world.run_until(TIMEOUT_MS * 10, holds).unwrap_or_else(|| panic!("{what}\n{}", chaos::portrait(world)));
}

fn knows(world: &World, node: usize, other: usize) -> bool {
    world.state(node).find(&world.id(other)).is_some()
}

fn all_know_all(world: &World) -> bool {
    world.up().all(|node| world.up().all(|other| knows(world, node, other)))
}

fn owner(world: &World, node: usize, slot: Slot) -> Option<HexId> {
    world.state(node).owner(slot).map(|owner| world.state(node).node(owner).id)
}

fn all_give(world: &World, slot: Slot, to: usize) -> bool {
    world.up().all(|node| owner(world, node, slot) == Some(world.id(to)))
}

fn follows(world: &World, node: usize, primary: usize) -> bool {
    let state = world.state(node);
    state.myself().primary().is_some_and(|index| state.node(index).id == world.id(primary))
}

fn cut(world: &mut World, one: usize, other: usize) {
    world.cut.extend([(one, other), (other, one)]);
}

fn isolate(world: &mut World, node: usize) {
    (0..world.nodes.len()).for_each(|other| cut(world, node, other));
}

fn drop_packets(world: &mut World, node: usize, filter: PacketFilter) {
    world.step_with(node, |machine, _| machine.faults_mut().dropped = filter);
}

fn forbid_replica_migration(world: &mut World, node: usize) {
    world.nodes[node].settings.allow_replica_migration = false;
    let settings = world.nodes[node].settings.clone();
    world.step_with(node, |machine, _| machine.note(Fact::Settings(&settings)));
}

/// SETSLOT on a primary without keys. Its replicas get the change at once.
fn set_slot(world: &mut World, node: usize, slot: Slot, form: SetSlot) {
    let replicas: Vec<usize> = world.up().filter(|other| follows(world, *other, node)).collect();
    world.reported.clear();
    world.step_with(node, |machine, now| {
        machine.begin_order();
        machine.set_slot(now, slot, form, false).unwrap();
    });
    for (_, changes) in std::mem::take(&mut world.reported) {
        for replica in &replicas {
            world.step(*replica, ClusterEvent::SlotChanges(&changes));
        }
    }
}

fn open_slot(world: &mut World, slot: Slot, source: usize, target: usize) {
    let (from, to) = (world.id(source), world.id(target));
    set_slot(world, target, slot, SetSlot::Importing(from));
    set_slot(world, source, slot, SetSlot::Migrating(to));
}

fn give_slot(world: &mut World, node: usize, slot: Slot, owner: usize) {
    let id = world.id(owner);
    set_slot(world, node, slot, SetSlot::Node(id));
}

fn move_slot(world: &mut World, slot: Slot, source: usize, target: usize) {
    open_slot(world, slot, source, target);
    [target, source].into_iter().for_each(|node| give_slot(world, node, slot, target));
}

/// Nodes 3 and 4 join three primaries as a shard without slots.
fn with_new_shard(seed: u64) -> World {
    let mut world = cluster(seed, 0, 2);
    [3, 4].into_iter().for_each(|node| world.order(node, Order::Meet { target: 0 }));
    wait(&mut world, "the new nodes join", all_know_all);
    world.order(4, Order::Replicate { primary: world.id(3) });
    world.run(3_000);
    world
}

// ---- meetings ----------------------------------------------------------------------------------------------------------

#[test]
fn a_meeting_is_completed_whichever_half_has_failed() {
    for (seed, (asker, asked, deaf)) in SEEDS.zip([(0, 3, 3), (0, 3, 0), (3, 0, 3), (3, 0, 0)]) {
        let mut world = cluster(seed, 0, 1);
        drop_packets(&mut world, deaf, PacketFilter::Kind(Kind::Pong as u16));
        world.order(asker, Order::Meet { target: asked });
        world.run(TIMEOUT_MS / 2);
        assert!(world.state(deaf).nodes().iter().any(|node| node.is_in_handshake()));
        world.run(TIMEOUT_MS);
        drop_packets(&mut world, deaf, PacketFilter::None);
        wait(&mut world, "all are members", all_know_all);
    }
}

#[test]
fn a_new_node_joins_although_both_halves_of_its_meeting_have_failed() {
    for seed in SEEDS {
        let mut world = cluster(seed, 1, 1);
        drop_packets(&mut world, 3, PacketFilter::All);
        world.order(3, Order::Meet { target: 6 });
        world.run(TIMEOUT_MS / 2);
        world.kill(3);
        wait(&mut world, "all are members", all_know_all);
    }
}

#[test]
fn a_greeting_that_is_lost_with_its_link_is_sent_again() {
    let mut world = cluster(0, 0, 1);
    drop_packets(&mut world, 3, PacketFilter::Kind(Kind::Meet as u16));
    world.step_with(3, |machine, _| machine.faults_mut().closes_link_on_drop = true);
    world.order(0, Order::Meet { target: 3 });
    world.run(1_000);
    let sent = world.nodes[0].machine.as_ref().unwrap().peers().stats().sent[Kind::Meet as usize];
    assert!((3..=12).contains(&sent), "{sent} greetings in a second");
    drop_packets(&mut world, 3, PacketFilter::None);
    assert!(world.run_until(500, |world| knows(world, 3, 0)).is_some());
}

#[test]
fn a_new_node_joins_although_the_member_that_it_has_met_dies() {
    let mut world = cluster(0, 1, 1);
    drop_packets(&mut world, 3, PacketFilter::Kind(Kind::Pong as u16));
    world.order(6, Order::Meet { target: 3 });
    world.run(500);
    world.kill(3);
    wait(&mut world, "all are members", all_know_all);
}

#[test]
fn a_new_node_joins_although_both_ends_of_its_meeting_restart() {
    let mut world = cluster(0, 0, 1);
    drop_packets(&mut world, 3, PacketFilter::Kind(Kind::Pong as u16));
    world.step_with(3, |machine, _| machine.begin_order());
    let alone = world.nodes[3].disk.clone();
    world.order(0, Order::Meet { target: 3 });
    world.run(500);
    [0, 3].into_iter().for_each(|node| world.kill(node));
    world.nodes[3].disk = alone;
    [0, 3].into_iter().for_each(|node| world.start(node));
    assert!(knows(&world, 0, 3) && world.state(3).nodes().len() == 1);
    wait(&mut world, "all are members", all_know_all);
}

#[test]
fn a_meeting_is_repeated_to_a_new_node_that_knows_another_new_one() {
    for seed in SEEDS {
        let mut world = cluster(seed, 0, 2);
        world.order(3, Order::Meet { target: 4 });
        wait(&mut world, "the new nodes meet", |world| knows(world, 3, 4) && knows(world, 4, 3));
        drop_packets(&mut world, 3, PacketFilter::Kind(Kind::Pong as u16));
        world.order(0, Order::Meet { target: 3 });
        world.run(TIMEOUT_MS * 3 / 2);
        drop_packets(&mut world, 3, PacketFilter::None);
        wait(&mut world, "all are members", all_know_all);
    }
}

#[test]
fn packets_for_the_former_owner_of_an_address_do_not_complete_a_meeting() {
    for seed in SEEDS {
        let mut world = cluster(seed, 1, 0);
        world.kill(3);
        world.wipe(3);
        world.start(3);
        drop_packets(&mut world, 0, PacketFilter::Kind(Kind::Pong as u16));
        world.order(0, Order::Meet { target: 3 });
        world.run(TIMEOUT_MS / 2);
        world.step(
            0,
            ClusterEvent::Published { channel: "channel".into(), message: "message".into(), is_sharded: false },
        );
        world.run(TIMEOUT_MS);
        drop_packets(&mut world, 0, PacketFilter::None);
        wait(&mut world, "all are members", all_know_all);
    }
}

#[test]
fn a_node_without_address_that_only_a_replica_knows_is_found_failed() {
    let mut world = cluster(0, 1, 1);
    let old = world.id(6);
    (0..3).for_each(|node| drop_packets(&mut world, node, PacketFilter::All));
    world.order(3, Order::Meet { target: 6 });
    wait(&mut world, "the replica meets it", |world| knows(world, 3, 6));
    world.kill(6);
    world.wipe(6);
    world.start(6);
    world.run(500);
    (0..3).for_each(|node| drop_packets(&mut world, node, PacketFilter::None));
    wait(&mut world, "it has failed", |world| {
        world.state(3).find(&old).is_some_and(|index| world.state(3).node(index).has_failed())
    });
}

#[test]
fn a_meeting_is_not_repeated_to_a_node_that_has_joined_another_cluster() {
    let mut world = cluster(0, 0, 2);
    world.step_with(4, |machine, now| assert!(machine.order_epoch(now)));
    drop_packets(&mut world, 3, PacketFilter::Kind(Kind::Pong as u16));
    world.order(0, Order::Meet { target: 3 });
    world.run(200);
    let shard = HexId::random(&mut world.random);
    world.step_with(3, |machine, now| machine.reset(now, Reset::Soft { shard }));
    drop_packets(&mut world, 3, PacketFilter::None);
    world.order(4, Order::Meet { target: 3 });
    world.run(TIMEOUT_MS * 10);
    assert!(knows(&world, 0, 3) && world.state(4).nodes().len() == 2, "{}", chaos::portrait(&world));
}

#[test]
fn a_forgotten_node_stays_out_however_soon_it_is_forgotten() {
    for (seed, after_ms) in SEEDS.zip([0, 50, 500, 5_000]) {
        let mut world = cluster(seed, 0, 2);
        world.order(3, Order::Meet { target: 0 });
        wait(&mut world, "it joins", |world| (0..3).all(|node| knows(world, node, 3)));
        world.run(after_ms);
        (0..3).for_each(|node| world.order(node, Order::Forget(world.id(3))));
        // The forgotten node hears of a new one, restarts, and outlasts its ban.
        world.order(4, Order::Meet { target: 0 });
        world.run(20_000);
        world.kill(3);
        world.start(3);
        world.run(70_000);
        assert!([0, 1, 2, 4].iter().all(|node| !knows(&world, *node, 3)), "{}", chaos::portrait(&world));
    }
}

#[test]
fn a_replica_that_was_reset_stays_out_and_has_a_shard_of_its_own() {
    let mut world = cluster(0, 1, 0);
    let shard = HexId::random(&mut world.random);
    world.step_with(3, |machine, now| machine.reset(now, Reset::Soft { shard }));
    world.run(TIMEOUT_MS * 10);
    assert_eq!(world.state(3).nodes().len(), 1);
    let state = world.state(0);
    assert_eq!(state.node(state.find(&world.id(3)).unwrap()).shard, shard);
}

#[test]
fn a_node_that_has_missed_the_failure_of_a_node_without_address_learns_it() {
    let mut world = cluster(0, 1, 0);
    let old = world.id(3);
    let has_failed = move |world: &World, node: usize| {
        world.state(node).find(&old).is_some_and(|index| world.state(node).node(index).has_failed())
    };
    drop_packets(&mut world, 4, PacketFilter::All);
    world.kill(3);
    world.wipe(3);
    world.start(3);
    wait(&mut world, "the primaries find it failed", |world| (0..3).all(|node| has_failed(world, node)));
    world.run(TIMEOUT_MS * 3);
    drop_packets(&mut world, 4, PacketFilter::None);
    wait(&mut world, "the deaf node does too", |world| has_failed(world, 4));
}

// ---- failovers ---------------------------------------------------------------------------------------------------------

#[test]
fn a_replica_that_has_missed_an_epoch_is_elected() {
    for seed in SEEDS {
        let mut world = cluster(seed, 1, 0);
        drop_packets(&mut world, 3, PacketFilter::All);
        world.step_with(0, |machine, now| assert!(machine.order_epoch(now)));
        world.run(TIMEOUT_MS);
        world.kill(0);
        world.run(10);
        drop_packets(&mut world, 3, PacketFilter::None);
        assert!(world.run_until(TIMEOUT_MS * 2, |world| all_give(world, SLOT, 3)).is_some(), "seed {seed}");
    }
}

#[test]
fn a_voter_that_has_never_known_the_primary_votes_for_its_replica() {
    for seed in SEEDS {
        let mut world = cluster(seed, 1, 0);
        let (slot, was_allowed) = (Slot::new(16_000), world.nodes[3].settings.clone());
        world.nodes[3].settings.no_failover = true;
        let settings = world.nodes[3].settings.clone();
        world.step_with(3, |machine, _| machine.note(Fact::Settings(&settings)));
        world.kill(0);
        world.wipe(0);
        world.start(0);
        world.run(500);
        world.order(0, Order::Meet { target: 1 });
        wait(&mut world, "all are members", all_know_all);
        // There are four voters then, and one of them has gone.
        move_slot(&mut world, slot, 2, 0);
        wait(&mut world, "the new node votes", |world| all_give(world, slot, 0));
        world.step_with(3, |machine, _| machine.note(Fact::Settings(&was_allowed)));
        wait(&mut world, "the replica takes over", |world| all_give(world, SLOT, 3));
    }
}

#[test]
fn a_takeover_is_learned_from_the_replaced_primary() {
    for seed in SEEDS {
        let mut world = cluster(seed, 2, 0);
        let (heir, sibling) = (3, 6);
        [1, sibling].into_iter().for_each(|node| cut(&mut world, heir, node));
        world.order(heir, Order::FailOver(FailoverKind::Takeover));
        for _ in 0..100 {
            world.run(10);
            assert_eq!(world.state(1).health(), Health::Ok);
        }
        assert!(all_give(&world, SLOT, heir) && follows(&world, sibling, heir), "{}", chaos::portrait(&world));
    }
}

#[test]
fn of_two_takeovers_with_one_epoch_the_node_that_was_away_loses() {
    for (away, staying) in [(3, 6), (6, 3)] {
        let mut world = cluster(0, 2, 0);
        world.kill(0);
        isolate(&mut world, away);
        [away, staying].into_iter().for_each(|node| world.order(node, Order::FailOver(FailoverKind::Takeover)));
        world.run(100);
        assert_eq!(world.state(away).myself().config_epoch(), world.state(staying).myself().config_epoch());
        world.kill(away);
        world.cut.clear();
        world.run(TIMEOUT_MS * 2);
        world.start(away);
        wait(&mut world, "it follows", |world| follows(world, away, staying) && all_give(world, SLOT, staying));
    }
}

#[test]
fn a_replaced_primary_follows_a_successor_that_has_gained_a_slot() {
    for seed in SEEDS {
        let mut world = cluster(seed, 1, 0);
        (0..6).for_each(|node| forbid_replica_migration(&mut world, node));
        world.kill(0);
        wait(&mut world, "failover", |world| all_give(world, SLOT, 3));
        move_slot(&mut world, Slot::new(6000), 1, 3);
        world.start(0);
        wait(&mut world, "it follows", |world| follows(world, 0, 3));
    }
}

#[test]
fn a_primary_that_may_not_migrate_does_not_take_the_target_of_its_last_slot_for_a_successor() {
    let mut world = with_new_shard(0);
    forbid_replica_migration(&mut world, 3);
    move_slot(&mut world, SLOT, 0, 3);
    world.run(1_000);
    world.step_with(4, |machine, _| machine.stop_replicating());
    world.run(1_000);
    open_slot(&mut world, SLOT, 3, 4);
    give_slot(&mut world, 4, SLOT, 4);
    world.run(TIMEOUT_MS * 3);
    assert!(all_give(&world, SLOT, 4) && world.state(3).myself().is_primary());
}

#[test]
fn a_replica_follows_the_last_slot_when_the_stream_tells_it_first() {
    let mut world = with_new_shard(0);
    forbid_replica_migration(&mut world, 3);
    move_slot(&mut world, SLOT, 0, 3);
    world.run(1_000);
    open_slot(&mut world, SLOT, 3, 1);
    give_slot(&mut world, 3, SLOT, 1);
    assert!(follows(&world, 4, 1) && world.state(3).myself().is_primary());
}

#[test]
fn a_shard_without_slots_fails_over_and_keeps_its_import() {
    for seed in SEEDS {
        let mut world = with_new_shard(seed);
        open_slot(&mut world, SLOT, 0, 3);
        world.run(1_500);
        world.kill(3);
        let expected = [(SLOT, SetSlot::Migrating(world.id(4)))];
        wait(&mut world, "the source knows the new target", |world| world.open_slots(0) == expected);
        assert_eq!(world.open_slots(4), [(SLOT, SetSlot::Importing(world.id(0)))]);
        world.start(3);
        wait(&mut world, "the old primary follows", |world| follows(world, 3, 4));
        world.run(2_000);
        world.order(3, Order::FailOver(FailoverKind::Ordered));
        wait(&mut world, "it takes over by order", |world| follows(world, 4, 3));
    }
}

#[test]
fn two_primaries_with_slots_do_not_keep_one_shard_id() {
    let mut world = cluster(0, 1, 0);
    isolate(&mut world, 3);
    let id = world.id(1);
    world.step_with(0, |machine, now| machine.claim_slots(now, &SlotSet::from_iter([Slot::new(6000)]), &id).unwrap());
    world.run(100);
    world.order(3, Order::FailOver(FailoverKind::Takeover));
    world.run(100);
    world.cut.clear();
    wait(&mut world, "each has its own id", |world| {
        let shard =
            |node: usize, of: usize| world.state(node).node(world.state(node).find(&world.id(of)).unwrap()).shard;
        world.up().all(|node| shard(node, 0) != shard(node, 3) && shard(node, 0) == shard(0, 0))
    });
    assert!(all_give(&world, SLOT, 3) && all_give(&world, Slot::new(6000), 0));
}

#[test]
fn an_ordered_failover_that_could_not_be_saved_does_not_happen() {
    let mut world = cluster(0, 1, 0);
    world.nodes[3].disk_fails = true;
    world.order(3, Order::FailOver(FailoverKind::Ordered));
    world.run(1);
    world.nodes[3].disk_fails = false;
    world.run(TIMEOUT_MS * 5);
    assert!(follows(&world, 3, 0));
}

#[test]
fn a_target_claims_no_slots_while_a_replica_of_the_source_has_its_vote() {
    let mut world = cluster(0, 1, 0);
    drop_packets(&mut world, 3, PacketFilter::Kind(Kind::Vote as u16));
    world.order(3, Order::FailOver(FailoverKind::Force));
    world.run(50);
    let (slots, source) = (SlotSet::from_iter([SLOT]), world.id(0));
    world.step_with(1, |machine, now| {
        assert_eq!(machine.claim_slots(now, &slots, &source), Err(ClaimRefusal::NotTheSources))
    });
}

// ---- moves -------------------------------------------------------------------------------------------------------------

#[test]
fn the_target_takes_a_slot_that_only_the_source_was_told_to_give() {
    for (seed, is_opened) in SEEDS.flat_map(|seed| [(seed, true), (seed, false)]) {
        let mut world = cluster(seed, 1, 0);
        if is_opened {
            open_slot(&mut world, SLOT, 0, 1);
        }
        give_slot(&mut world, 0, SLOT, 1);
        let limit_ms = if is_opened { 500 } else { TIMEOUT_MS + 500 };
        assert!(world.run_until(limit_ms, |world| all_give(world, SLOT, 1)).is_some(), "{}", chaos::portrait(&world));
        assert_eq!(world.open_slots(1), []);
    }
}

#[test]
fn the_target_takes_the_last_slot_of_a_source_that_has_become_its_replica() {
    let mut world = with_new_shard(0);
    move_slot(&mut world, SLOT, 0, 3);
    world.run(1_000);
    open_slot(&mut world, SLOT, 3, 1);
    give_slot(&mut world, 3, SLOT, 1);
    assert!(world.run_until(500, |world| all_give(world, SLOT, 1)).is_some(), "{}", chaos::portrait(&world));
}

#[test]
fn a_given_slot_is_taken_although_either_side_fails_over() {
    for (seed, (killed, owner)) in SEEDS.flat_map(|seed| [(seed, (0, 1)), (seed, (1, 4))]) {
        let mut world = cluster(seed, 1, 0);
        open_slot(&mut world, SLOT, 0, 1);
        isolate(&mut world, killed);
        give_slot(&mut world, 0, SLOT, 1);
        world.kill(killed);
        wait(&mut world, "the target's shard has the slot", |world| all_give(world, SLOT, owner));
    }
}

#[test]
fn of_two_importing_nodes_the_named_one_takes_the_slot() {
    for seed in SEEDS {
        let mut world = cluster(seed, 0, 0);
        [1, 2].into_iter().for_each(|target| open_slot(&mut world, SLOT, 0, target));
        give_slot(&mut world, 0, SLOT, 2);
        world.run(TIMEOUT_MS * 10);
        assert!(all_give(&world, SLOT, 2), "{}", chaos::portrait(&world));
    }
}

#[test]
fn an_order_to_a_third_node_alone_moves_no_slot() {
    for is_target_dead in [false, true] {
        let mut world = cluster(0, 1, 0);
        let target = world.id(1);
        if is_target_dead {
            world.kill(1);
        }
        set_slot(&mut world, 2, SLOT, SetSlot::Node(target));
        world.run(TIMEOUT_MS * 10);
        assert!(all_give(&world, SLOT, 0) && world.dropped.is_empty(), "{}", chaos::portrait(&world));
    }
}

#[test]
fn slots_that_are_granted_or_deleted_are_not_taken() {
    let mut world = cluster(0, 1, 0);
    let (deleted, granted) = (SlotSet::from_iter([Slot::new(6000)]), SlotSet::from_iter([SLOT]));
    world.step_with(1, |machine, _| machine.order_slots(SlotOrder::Release, &deleted));
    let (source, target) = (world.id(0), world.id(2));
    set_slot(&mut world, 1, SLOT, SetSlot::Importing(source));
    world.step_with(0, |machine, now| {
        machine.handle(now, ClusterEvent::Grants(vec![Grant { target, slots: Box::new(granted) }]));
        assert!(machine.order_epoch(now));
    });
    world.run(TIMEOUT_MS * 2);
    world.step(0, ClusterEvent::Grants(Vec::new()));
    world.run(TIMEOUT_MS * 10);
    assert!(all_give(&world, SLOT, 0), "{}", chaos::portrait(&world));
    assert_eq!(world.state(1).owner(Slot::new(6000)), None);
}

#[test]
fn the_other_end_of_a_move_is_another_member() {
    let mut world = cluster(0, 0, 1);
    world.kill(3);
    world.order(0, Order::Meet { target: 3 });
    world.run(10);
    let made_up = world.state(0).nodes().iter().find(|node| node.is_in_handshake()).unwrap().id;
    let own = world.state(0).node(NodeIndex::MYSELF).id;
    for (slot, form, refusal) in [
        (SLOT, SetSlot::Migrating(own), SetSlotRefusal::TargetIsMyself),
        (Slot::new(6000), SetSlot::Importing(own), SetSlotRefusal::TargetIsMyself),
        (SLOT, SetSlot::Migrating(made_up), SetSlotRefusal::Unknown(made_up)),
        (SLOT, SetSlot::Node(made_up), SetSlotRefusal::Unknown(made_up)),
    ] {
        world.step_with(0, |machine, now| assert_eq!(machine.set_slot(now, slot, form, false), Err(refusal)));
    }
}
