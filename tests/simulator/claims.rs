//! Slots that move as a whole (CLUSTER MIGRATESLOTS), to and fro and in circles, among others that move by hand, or while replicas take
//! over by order; and nodes that take epochs while they are cut off and replaced.
//!
//! The keys of a slot are modelled as the shard that has them: they change hands with the target's claim, or with MIGRATE.

use std::collections::BTreeMap;
use std::panic::{catch_unwind, resume_unwind};

use slotcore::base::slot::{Slot, SlotSet};
use slotcore::cluster::machine::{Event as ClusterEvent, FailoverKind, Grant, SetSlot};
use slotcore::cluster::node::NodeIndex;

use crate::chaos::{self, Plan};
use crate::world::{Order, Weather, World};

const PRIMARIES: usize = 3;
/// How long a source waits for a claim that does not come.
const GRANT_MS: u64 = 2000;
/// These move, and each begins at another node.
const SLOTS: [Slot; 4] = [Slot::new(0), Slot::new(6000), Slot::new(12_000), Slot::new(1)];
const ROUNDS: usize = 12;

fn set(slot: Slot) -> Box<SlotSet> {
    Box::new([slot].into_iter().collect())
}

/// One slot on its way.
struct Move {
    slot: Slot,
    source: usize,
    target: usize,
    /// It goes key by key.
    is_by_hand: bool,
    /// What is to be done next, and when.
    stage: usize,
    due_ms: u64,
    /// The source gives it up then.
    ends_ms: u64,
}

struct Moves {
    world: World,
    /// By shard, which has the number of its first primary.
    keys: BTreeMap<Slot, usize>,
    has_replicas: bool,
    under_way: Vec<Move>,
}

impl Moves {
    fn new(seed: u64, has_replicas: bool) -> Moves {
        let replicas_each = usize::from(has_replicas);
        let plan = Plan { primaries: PRIMARIES, replicas_each, node_timeout_ms: 5000, suffers_ms: 0 };
        let mut world = World::new(seed, plan.nodes_count(), plan.node_timeout_ms);
        chaos::found(&mut world, &plan);
        world.run(6_000);
        // Two targets may claim with one epoch, until they meet.
        world.checks.had_takeover = true;
        let delay_max_ms = 1 + world.random.below(10);
        world.weather = Weather { delay_max_ms, ..world.weather };
        let keys = SLOTS.into_iter().map(|slot| (slot, usize::from(slot.get()) * PRIMARIES / 16384)).collect();
        Moves { world, keys, has_replicas, under_way: Vec::new() }
    }

    /// The shard that has a slot, as a node knows it.
    fn owner_at(&self, node: usize, slot: Slot) -> Option<usize> {
        let state = self.world.state(node);
        Some(self.world.index_of(&state.node(state.owner(slot)?).id)? % PRIMARIES)
    }

    fn leads(&self, node: usize) -> bool {
        self.world.state(node).myself().is_primary()
    }

    fn leader_of(&self, shard: usize) -> usize {
        let nodes = (shard..self.world.nodes.len()).step_by(PRIMARIES).filter(|node| self.leads(*node));
        nodes.max_by_key(|node| self.world.state(*node).myself().config_epoch()).expect("a shard has a primary")
    }

    /// What the source has granted, as its jobs say.
    fn tell_grants(&mut self, source: usize) {
        let is_granted = |one: &&Move| one.source == source && !one.is_by_hand && one.stage == 1;
        let grants = self.under_way.iter().filter(is_granted);
        let grants = grants.map(|one| Grant { target: self.world.id(one.target), slots: set(one.slot) }).collect();
        self.world.step(source, ClusterEvent::Grants(grants));
    }

    fn set_slot(&mut self, node: usize, slot: Slot, form: SetSlot) {
        let has_keys = self.keys[&slot] == node % PRIMARIES;
        self.world.step_with(node, |machine, now| {
            machine.begin_order();
            machine.set_slot(now, slot, form, has_keys).unwrap_or_else(|why| panic!("{node} {slot} {form:?}: {why:?}"));
        });
    }

    /// Goes on with a move; how many stages it has done.
    fn go_on(&mut self, at: usize) {
        let Move { slot, source, target, is_by_hand, stage, .. } = self.under_way[at];
        let [source_id, target_id] = [source, target].map(|node| self.world.id(node));
        match (is_by_hand, stage) {
            // The target has asked for the grant.
            (false, 0) => {
                let (mut is_informed, mut is_free) = (false, true);
                self.world.step_with(source, |machine, now| {
                    is_free = machine.state().myself().is_primary() && !machine.failover().is_handing_over();
                    is_informed = machine.ownership().knows_own_epoch(&target_id);
                    machine.ask(now, &target_id, now.ms);
                });
                if !is_free {
                    (self.under_way[at].due_ms, self.under_way[at].ends_ms) = (u64::MAX, 0);
                } else if is_informed {
                    self.under_way[at].ends_ms = self.world.now_ms + GRANT_MS;
                    self.under_way[at].stage = 1;
                    self.tell_grants(source);
                }
            }
            (false, 1) => {
                // A delayed claim of the last owner can mislead the target for a moment. It then refuses the slot.
                let is_misled = self.owner_at(target, slot) != Some(source % PRIMARIES);
                let mut is_claimed = false;
                self.world.step_with(target, |machine, now| {
                    machine.begin_order();
                    is_claimed = !machine.failover().is_handing_over()
                        && machine.claim_slots(now, &set(slot), &source_id).is_ok();
                });
                assert!(is_claimed || is_misled || self.has_replicas, "{target} may not claim {slot}");
                self.under_way[at].due_ms = u64::MAX;
                if is_claimed {
                    self.keys.insert(slot, target % PRIMARIES);
                    self.under_way[at].ends_ms = u64::MAX;
                }
            }
            (true, 0) => {
                self.set_slot(target, slot, SetSlot::Importing(source_id));
                self.set_slot(source, slot, SetSlot::Migrating(target_id));
                self.under_way[at].stage = 1;
            }
            (true, 1) => {
                self.keys.insert(slot, target % PRIMARIES);
                self.set_slot(target, slot, SetSlot::Node(target_id));
                self.under_way[at].stage = 2;
            }
            _ => {
                self.set_slot(source, slot, SetSlot::Node(target_id));
                self.under_way[at].due_ms = u64::MAX;
            }
        }
    }

    fn pass_a_millisecond(&mut self) {
        self.world.run(1);
        for at in 0..self.under_way.len() {
            if self.under_way[at].due_ms <= self.world.now_ms {
                self.under_way[at].due_ms = self.world.now_ms + self.world.random.below(15);
                self.go_on(at);
            }
        }
        // The source hears whose the slots are.
        let is_over = |moves: &Moves, one: &Move| {
            let has_gone = moves.owner_at(one.source, one.slot) != Some(one.source % PRIMARIES);
            one.due_ms == u64::MAX && (has_gone || !moves.leads(one.source) || moves.world.now_ms >= one.ends_ms)
        };
        while let Some(at) = self.under_way.iter().position(|one| is_over(self, one)) {
            let source = self.under_way.swap_remove(at).source;
            self.tell_grants(source);
        }
        for (node, slots) in std::mem::take(&mut self.world.dropped) {
            if self.leader_of(node % PRIMARIES) != node {
                continue; // Its successor has them.
            }
            let lost = slots.iter().find(|slot| self.keys.get(slot) == Some(&(node % PRIMARIES)));
            assert!(lost.is_none(), "node {node} drops the keys of slot {lost:?}, which nobody else has");
        }
    }

    /// All slots go to others at about the same time.
    fn round(&mut self) {
        for slot in SLOTS {
            let shard = self.keys[&slot];
            let source = self.leader_of(shard);
            let step = 1 + self.world.random.below(2) as usize;
            let target = self.leader_of((shard + step) % PRIMARIES);
            let is_by_hand = !self.has_replicas && self.world.random.below(4) == 0;
            let due_ms = self.world.now_ms + self.world.random.below(15);
            self.under_way.push(Move { slot, source, target, is_by_hand, stage: 0, due_ms, ends_ms: u64::MAX });
        }
        if self.has_replicas {
            let wait_ms = self.world.random.below(20);
            (0..wait_ms).for_each(|_| self.pass_a_millisecond());
            let shard = self.world.random.below(PRIMARIES as u64) as usize;
            let replica = [shard, shard + PRIMARIES].into_iter().find(|node| !self.leads(*node));
            replica.into_iter().for_each(|node| self.world.order(node, Order::FailOver(FailoverKind::Ordered)));
        }
        let begun_ms = self.world.now_ms;
        while !self.under_way.is_empty() {
            assert!(self.world.now_ms - begun_ms < 10_000, "sources that do not hear of the claims");
            self.pass_a_millisecond();
        }
        let knows = |moves: &Moves| {
            let mut nodes = moves.world.up();
            nodes.all(|node| SLOTS.iter().all(|slot| moves.owner_at(node, *slot) == Some(moves.keys[slot])))
        };
        while !knows(self) {
            assert!(self.world.now_ms - begun_ms < 20_000, "{}", chaos::portrait(&self.world));
            self.pass_a_millisecond();
        }
    }
}

/// Runs this for many seeds, and says how to run one of them again.
pub fn for_seeds(count: u64, filter: &str, live: impl Fn(u64) + std::panic::RefUnwindSafe) {
    for seed in crate::seeds(count) {
        if let Err(panic) = catch_unwind(|| live(seed)) {
            println!("SLOTCORE_SIM_SEED={seed} cargo test --release --test simulator {filter}");
            resume_unwind(panic);
        }
    }
}

#[test]
fn slots_that_cross_each_other_are_not_taken_back() {
    for_seeds(30, "cross", |seed| {
        let mut moves = Moves::new(seed, false);
        (0..ROUNDS).for_each(|_| moves.round());
    });
}

/// With these seeds a slot moved by hand and went back at once. A delayed claim took it, and its keys were lost.
#[test]
fn a_delayed_claim_does_not_take_a_slot_that_is_on_its_way_back() {
    for seed in [1_798_281_926_361, 9965, 11_071, 12_443] {
        let mut moves = Moves::new(seed, false);
        (0..ROUNDS).for_each(|_| moves.round());
    }
}

#[test]
fn slots_that_cross_each_other_stay_while_replicas_take_over() {
    for_seeds(30, "cross", |seed| {
        let mut moves = Moves::new(seed, true);
        (0..ROUNDS).for_each(|_| moves.round());
    });
}

/// With these seeds a former owner got a late offer of a slot, and took the slot when its owner granted it to a third node.
#[test]
fn a_late_offer_does_not_take_a_slot_that_is_granted_again() {
    for seed in [50, 83, 140, 207] {
        let mut moves = Moves::new(seed, true);
        (0..ROUNDS).for_each(|_| moves.round());
    }
}

/// What a primary that is cut off may do with its slots, about the time that it is replaced or hears of it.
#[derive(Clone, Copy, Debug)]
enum Deed {
    Claim,
    Reclaim,
    TakeByHand,
}

/// Whatever a primary gives itself alone, it does not beat who was elected in its place.
fn is_replaced_for_good(seed: u64) {
    const CUT_OFF: usize = 0;
    const PARTNER: usize = 1;
    let plan = Plan { primaries: 5, replicas_each: 1, node_timeout_ms: 1000, suffers_ms: 0 };
    let mut world = World::new(seed, plan.nodes_count(), plan.node_timeout_ms);
    chaos::found(&mut world, &plan);
    world.run(3_000);
    world.checks.had_takeover = true;
    let heir = plan.primaries + CUT_OFF;
    // Alone, or with another primary: two of five.
    let is_alone = world.random.below(2) == 0;
    let is_inside = |node: usize| node == CUT_OFF || node == PARTNER && !is_alone;
    for (from, to) in (0..plan.nodes_count()).flat_map(|from| (0..plan.nodes_count()).map(move |to| (from, to))) {
        if is_inside(from) != is_inside(to) {
            world.cut.insert((from, to));
        }
    }
    let partner = world.id(PARTNER);
    let is_taken = |world: &World| world.state(heir).myself().is_primary();
    let (cut_ms, mut healed_ms, mut next) = (world.now_ms, None, 4000);
    while healed_ms.is_none_or(|healed_ms| world.now_ms < healed_ms + 3_000) {
        let pause_ms = world.random.below(150);
        world.run(pause_ms);
        if healed_ms.is_none() && is_taken(&world) {
            healed_ms = Some(world.now_ms);
            world.cut.clear();
        }
        assert!(healed_ms.is_some() || world.now_ms < cut_ms + 30_000, "{}", chaos::portrait(&world));
        if world.state(CUT_OFF).myself().is_replica() {
            continue;
        }
        let deed = [Deed::Claim, Deed::Reclaim, Deed::TakeByHand][world.random.below(3) as usize];
        let slot = Slot::new(next);
        next += 1;
        world.step_with(CUT_OFF, |machine, now| {
            machine.begin_order();
            match deed {
                Deed::Claim => _ = machine.claim_slots(now, &set(slot), &partner),
                // As the source of a move to a node that has failed.
                Deed::Reclaim if machine.last_answer(now, &partner).1 => machine.reclaim_slots(),
                Deed::Reclaim => {}
                Deed::TakeByHand => {
                    if machine.set_slot(now, slot, SetSlot::Importing(partner), false).is_ok() {
                        let own = machine.state().myself().id;
                        let _ = machine.set_slot(now, slot, SetSlot::Node(own), true);
                    }
                }
            }
        });
    }
    world.run(10_000);
    let state = world.state(heir);
    assert_eq!(state.owner(Slot::new(0)), Some(NodeIndex::MYSELF), "{}", chaos::portrait(&world));
}

#[test]
fn a_primary_that_is_cut_off_never_beats_who_was_elected_in_its_place() {
    for_seeds(40, "beats", is_replaced_for_good);
}
