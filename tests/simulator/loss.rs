//! Who takes over has the data: what replicas have confirmed is not lost while one that has it could take over.

use slotcore::base::slot::Slot;
use slotcore::cluster::machine::{FailoverKind, SetSlot, SetSlotRefusal};
use slotcore::cluster::node::NodeIndex;
use slotcore::cluster::state::Health;

use crate::chaos::{self, Plan};
use crate::for_each_seed;
use crate::world::{Order, Weather, World};

/// Nodes 0 to 2 are the primaries, 3 and 6 are replicas of the first, 4 and 7 of the second.
const PLAN: Plan = Plan { primaries: 3, replicas_each: 2, node_timeout_ms: 1000, suffers_ms: 0 };
const PRIMARY: usize = 0;
const REPLICAS: [usize; 2] = [3, 6];
const MOVED: usize = 4;

/// A cluster whose replicas are all in step.
fn settled(seed: u64) -> World {
    let mut world = World::new(seed, PLAN.nodes_count(), PLAN.node_timeout_ms);
    chaos::found(&mut world, &PLAN);
    world.run(3_000);
    world
}

fn leads_first_shard(world: &World, node: usize) -> bool {
    world.is_up(node) && world.state(node).owner(Slot::new(0)) == Some(NodeIndex::MYSELF)
}

/// Who leads the first shard in place of its primary, as soon as somebody does.
fn heir(world: &mut World) -> usize {
    heir_among(world, 1)
}

/// The same, from this node on.
fn heir_among(world: &mut World, first: usize) -> usize {
    let heir = |world: &World| (first..world.nodes.len()).find(|node| leads_first_shard(world, *node));
    world.run_until(30_000, |world| heir(world).is_some()).expect("somebody takes over");
    heir(world).expect("it does")
}

/// The primary does not hear that it is replaced, and goes on writing; so do its replicas with what it sends. All is slow.
#[test]
fn what_a_replica_has_confirmed_survives_a_primary_that_is_cut_off() {
    for_each_seed(40, "survives", |seed| {
        let mut world = settled(seed);
        world.weather = Weather { delay_min_ms: world.random.below(50), delay_max_ms: 150, ..world.weather };
        world.run(2_000);
        for other in (1..PLAN.nodes_count()).filter(|other| !REPLICAS.contains(other)) {
            world.cut.extend([(PRIMARY, other), (other, PRIMARY)]);
        }
        world.checks_confirmed = true;
        assert!(REPLICAS.contains(&heir(&mut world)));
    });
}

/// It waits for the data while it still has those of another shard, of which there may be more.
#[test]
fn a_replica_that_has_just_come_leaves_it_to_a_sibling_that_has_the_data() {
    for_each_seed(40, "just_come", |seed| {
        let mut world = settled(seed);
        world.sync_max_ms = 60_000;
        world.order(MOVED, Order::Replicate { primary: world.id(PRIMARY) });
        let wait_ms = world.random.below(1_500);
        world.run(wait_ms);
        world.checks_confirmed = true;
        world.kill(PRIMARY);
        assert!(REPLICAS.contains(&heir(&mut world)));
    });
}

/// It has written what nobody else has, and is told to take over again before it has what was written since.
#[test]
fn a_primary_that_is_back_takes_over_with_the_data_of_its_successor_only() {
    for_each_seed(40, "is_back", |seed| {
        let mut world = settled(seed);
        world.sync_max_ms = 8_000;
        let others: Vec<usize> = (1..PLAN.nodes_count()).collect();
        others.iter().for_each(|other| world.cut.extend([(PRIMARY, *other), (*other, PRIMARY)]));
        world.nodes[PRIMARY].replica.data.write(10_000);
        let heir = heir(&mut world);
        world.cut.clear();
        let follows = |world: &World| world.state(PRIMARY).myself().is_replica();
        world.run_until(30_000, follows).expect("it follows its successor");
        world.checks_confirmed = true;
        let follows_at_ms = world.now_ms;
        while !leads_first_shard(&world, PRIMARY) {
            assert!(world.now_ms < follows_at_ms + 40_000, "node {heir} does not hand over");
            world.order(PRIMARY, Order::FailOver(FailoverKind::Ordered));
            let wait_ms = world.random.below(3_000);
            world.run(wait_ms);
        }
    });
}

#[test]
fn a_primary_that_has_handed_over_takes_over_when_its_successor_dies_at_once() {
    for_each_seed(10, "dies_at_once", |seed| {
        let plan = Plan { replicas_each: 1, ..PLAN };
        let mut world = World::new(seed, plan.nodes_count(), plan.node_timeout_ms);
        chaos::found(&mut world, &plan);
        world.run(3_000);
        let successor = REPLICAS[0];
        world.order(successor, Order::FailOver(FailoverKind::Ordered));
        let follows = |world: &World| world.state(PRIMARY).myself().is_replica();
        while !follows(&world) {
            assert!(world.now_ms < 100_000, "no failover");
            world.run(1);
        }
        world.kill(successor);
        assert_eq!(heir_among(&mut world, PRIMARY), PRIMARY);
    });
}

/// Each asks for votes, and is busy for a while before it looks at the answers.
#[test]
fn what_the_first_of_two_ordered_replicas_writes_is_not_lost_to_the_second() {
    let kinds = [FailoverKind::Ordered, FailoverKind::Force];
    for_each_seed(20, "two_ordered", |seed| {
        let mut world = settled(seed);
        // No answer comes before the candidate stands still.
        world.weather = Weather { delay_min_ms: 5, delay_max_ms: 10, ..world.weather };
        for replica in REPLICAS {
            let kind = kinds[world.random.below(2) as usize];
            let epoch = world.up().map(|node| world.state(node).current_epoch()).max().expect("nodes are up");
            world.order(replica, Order::FailOver(kind));
            for _ in 0..400 {
                if world.state(replica).current_epoch() <= epoch {
                    world.run(1);
                }
            }
            world.nodes[replica].stopped_until_ms = world.now_ms + 400 + world.random.below(300);
        }
        let first = heir(&mut world);
        let mut written = None;
        while !chaos::agrees(&world) || written.is_none() {
            assert!(world.now_ms < 100_000, "{}", chaos::disagreement(&world));
            world.run(10);
            if leads_first_shard(&world, first) {
                written = world.nodes[first].replica.data.place();
            }
        }
        let last = heir(&mut world);
        let is_there = written.is_some_and(|place| world.nodes[last].replica.data.has(&place));
        assert!(is_there, "node {last} takes over without what node {first} has written");
    });
}

/// What a primary believes that was replaced while it did not run, and that reaches nobody when it goes on.
fn check_it_serves_nothing(world: &mut World) {
    let slot = Slot::new(16_383);
    let [own, other] = [world.id(PRIMARY), world.id(PLAN.primaries - 1)];
    for _ in 0..400 {
        world.run(50);
        if world.state(PRIMARY).myself().is_replica() {
            return; // a packet that was on its way has told it
        }
        assert_eq!(world.state(PRIMARY).health(), Health::Fail, "it serves before it has heard");
        world.step_with(PRIMARY, |machine, now| {
            machine.begin_order();
            machine.set_slot(now, slot, SetSlot::Importing(other), false).expect("the slot is another's");
            let taken = machine.set_slot(now, slot, SetSlot::Node(own), false);
            assert_eq!(taken, Err(SetSlotRefusal::CutOff), "it takes a new epoch before it has heard");
        });
    }
    world.cut.clear();
    let follows = |world: &World| world.state(PRIMARY).myself().is_replica();
    world.run_until(30_000, follows).expect("it follows its successor");
}

fn cut_off_primary(world: &mut World) {
    let others: Vec<usize> = (1..PLAN.nodes_count()).collect();
    others.iter().for_each(|other| world.cut.extend([(PRIMARY, *other), (*other, PRIMARY)]));
}

#[test]
fn a_replaced_primary_that_starts_again_serves_nothing_before_it_has_heard() {
    for_each_seed(10, "starts_again", |seed| {
        let mut world = settled(seed);
        // Longer than a primary waits that has just started.
        world.nodes[PRIMARY].settings.node_timeout_ms = 15_000;
        world.kill(PRIMARY);
        heir(&mut world);
        cut_off_primary(&mut world);
        world.start(PRIMARY);
        check_it_serves_nothing(&mut world);
    });
}

#[test]
fn a_replaced_primary_that_stood_still_serves_nothing_before_it_has_heard() {
    for_each_seed(10, "stood_still", |seed| {
        let mut world = settled(seed);
        let wait_ms = world.random.below(1_000);
        world.run(wait_ms);
        world.nodes[PRIMARY].stopped_until_ms = world.now_ms + 10_000;
        heir(&mut world);
        cut_off_primary(&mut world);
        let left_ms = world.nodes[PRIMARY].stopped_until_ms - world.now_ms;
        world.run(left_ms);
        check_it_serves_nothing(&mut world);
    });
}
