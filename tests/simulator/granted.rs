//! The source of slots that move as a whole is killed when it has granted them. It comes back, or its replica takes over. Or
//! it lives, and takes a new epoch meanwhile.
//!
//! The keys of a slot are modelled as the shard that has them: they change hands with the target's claim.

use slotcore::base::hex::HexId;
use slotcore::base::slot::{Slot, SlotSet};
use slotcore::cluster::machine::{Event as ClusterEvent, Grant};
use slotcore::cluster::view::Serving;

use crate::chaos::{self, Plan};
use crate::world::{Weather, World};

const NODE_TIMEOUT_MS: u64 = 1000;
const ROUNDS: u16 = 4;
/// The slot that moves. It begins at the first node.
const SLOT: Slot = Slot::new(7);

fn set(slot: Slot) -> Box<SlotSet> {
    Box::new([slot].into_iter().collect())
}

fn shard_of(world: &World, node: usize) -> HexId {
    world.state(node).myself().shard
}

/// The primaries with slots.
fn leaders(world: &World) -> impl Iterator<Item = usize> {
    world.up().filter(|node| world.state(*node).myself().is_primary() && world.state(*node).myself().slots_count() > 0)
}

fn leader_of(world: &World, shard: HexId) -> usize {
    leaders(world)
        .filter(|node| shard_of(world, *node) == shard)
        .max_by_key(|node| world.state(*node).myself().config_epoch())
        .unwrap_or_else(|| panic!("shard {shard} has no primary\n{}", chaos::portrait(world)))
}

/// The shard that serves the slot, if all nodes say the same, and that the node does so.
fn served_by(world: &World) -> Option<HexId> {
    let owner_at = |node: usize| {
        let state = world.state(node);
        world.index_of(&state.node(state.owner(SLOT)?).id)
    };
    let owner = owner_at(0)?;
    let is_known = world.up().all(|node| owner_at(node) == Some(owner));
    (is_known && world.state(owner).view().serving(SLOT) == Serving::Here).then(|| shard_of(world, owner))
}

fn claim(world: &mut World, node: usize, slot: Slot, source: usize) -> bool {
    let source = world.id(source);
    let mut is_claimed = false;
    world.step_with(node, |machine, now| {
        machine.begin_order();
        is_claimed = machine.claim_slots(now, &set(slot), &source).is_ok();
    });
    is_claimed
}

fn live(seed: u64) {
    let replicas_each = usize::from(seed.is_multiple_of(2));
    let plan = Plan { primaries: 3, replicas_each, node_timeout_ms: NODE_TIMEOUT_MS, suffers_ms: 0 };
    let mut world = World::new(seed, plan.nodes_count(), plan.node_timeout_ms);
    chaos::found(&mut world, &plan);
    world.run(6_000);
    // Two targets may claim with one epoch, until they meet.
    world.checks.had_takeover = true;
    let delay_max_ms = 1 + world.random.below(40);
    world.weather = Weather { delay_max_ms, ..world.weather };
    let mut keys = shard_of(&world, 0);
    for round in 0..ROUNDS {
        // Who has just come back claims nothing.
        world.run(5_000);
        let source = leader_of(&world, keys);
        let others: Vec<usize> = leaders(&world).filter(|node| *node != source).collect();
        let (target, third) = match others[..] {
            [target, third] => (target, third),
            // A slot that had come just before its primary was replaced has left that one a primary beside its successor.
            [_, _, _, ..] => return,
            _ => panic!("three primaries\n{}", chaos::portrait(&world)),
        };
        let target_id = world.id(target);
        let knows_epoch = |world: &World| {
            let epoch = world.state(source).myself().config_epoch();
            world.state(target).current_epoch() >= epoch
        };
        world.run_until(10_000, knows_epoch).expect("epochs go round");
        let grant = Grant { target: target_id, slots: set(SLOT) };
        world.step(source, ClusterEvent::Grants(vec![grant]));
        // Another slot comes to the source, with a new epoch.
        let has_new_epoch = world.random.below(4) > 0;
        if has_new_epoch {
            let slot = Slot::new(14_000 + round);
            let owner = world.state(source).owner(slot).expect("all slots are served");
            let owner = world.index_of(&world.state(source).node(owner).id).expect("it is up");
            if owner == third {
                claim(&mut world, source, slot, third);
            }
        }
        let takes = world.random.below(4) > 0;
        let claims_first = world.random.below(2) == 0;
        let pause_ms = world.random.below(10);
        if takes && claims_first {
            world.run(pause_ms);
            assert!(claim(&mut world, target, SLOT, source), "it has been granted");
            keys = shard_of(&world, target);
        }
        let pause_ms = world.random.below(10);
        world.run(pause_ms);
        world.kill(source);
        if takes && !claims_first {
            let pause_ms = world.random.below(50);
            world.run(pause_ms);
            // What it knows of the source does not change meanwhile.
            world.step_with(target, |machine, now| {
                machine.begin_order();
                let owner = machine.state().owner(SLOT).expect("it is the source's");
                let source = machine.state().node(owner).id;
                machine.claim_slots(now, &set(SLOT), &source).expect("it has been granted");
            });
            keys = shard_of(&world, target);
        }
        // Its replica takes over in a longer time. The target may be gone, too, when the source comes back; others have heard of its claim.
        let is_target_away = takes && world.random.below(3) == 0;
        if is_target_away {
            world.run(100);
            world.kill(target);
        }
        let away_ms = [200, 6_000][world.random.below(2) as usize];
        let away_ms = 1 + world.random.below(away_ms);
        world.run(away_ms);
        world.start(source);
        if is_target_away {
            world.run(5 * NODE_TIMEOUT_MS);
            world.start(target);
        }
        let outcome = world.run_until(60_000, |world| served_by(world) == Some(keys));
        assert!(outcome.is_some(), "round {round}: shard {keys} has the keys\n{}", chaos::portrait(&world));
        for (node, slots) in std::mem::take(&mut world.dropped) {
            let is_lost = slots.contains(SLOT) && leader_of(&world, keys) == node;
            assert!(!is_lost, "node {node} has dropped the keys, which nobody else has");
        }
    }
}

#[test]
fn slots_that_were_granted_stay_with_whoever_has_their_keys() {
    crate::claims::for_seeds(15, "granted", live);
}

#[test]
fn the_target_gets_its_slots_although_the_source_has_raised_its_epoch() {
    crate::claims::for_seeds(30, "raised", |seed| {
        let plan = Plan { primaries: 3, replicas_each: 1, node_timeout_ms: NODE_TIMEOUT_MS, suffers_ms: 0 };
        let mut world = World::new(seed, plan.nodes_count(), plan.node_timeout_ms);
        chaos::found(&mut world, &plan);
        world.run(6_000);
        world.weather = Weather { delay_max_ms: 1 + world.random.below(40), ..world.weather };
        // The source keeps the slot in its own table until it hears the claim, which may have its epoch.
        world.checks.had_takeover = true;
        let (source, target, third) = (0, 1, 2);
        let grant = Grant { target: world.id(target), slots: set(SLOT) };
        world.step(source, ClusterEvent::Grants(vec![grant]));
        for slot in 14_000..14_002 {
            assert!(claim(&mut world, source, Slot::new(slot), third));
        }
        let pause_ms = world.random.below(60);
        world.run(pause_ms);
        assert!(claim(&mut world, target, SLOT, source), "it has been granted");
        let keys = shard_of(&world, target);
        let outcome = world.run_until(10_000, |world| served_by(world) == Some(keys));
        assert!(outcome.is_some(), "{}", chaos::portrait(&world));
        assert!(!world.dropped.iter().any(|(node, slots)| *node == target && slots.contains(SLOT)));
    });
}
