//! Deterministic simulation of clusters: the state machine of `cluster::machine`, many times over, under faults. And
//! of the cores of one real node (`node`).
//!
//! ```text
//! cargo test --release --test simulator                                  some seeds, new ones each time
//! SLOTCORE_SIM_SEEDS=5000 cargo test --release --test simulator          more of them
//! SLOTCORE_SIM_SEED=17 cargo test --release --test simulator faults      one again, as it was
//! cargo test --release --test simulator a_thousand -- --ignored --nocapture
//! ```

mod by_hand;
mod chaos;
mod checks;
mod claims;
mod data;
mod granted;
#[path = "../support/guards.rs"]
mod guards;
mod in_sync;
mod large;
mod loss;
mod mending;
mod node;
mod stale_claims;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use chaos::Plan;
use node::memory::peak::PeakAllocator;
use slotcore::base::slot::Slot;
use slotcore::cluster::machine::{Event as ClusterEvent, FailoverKind, Grant};
use slotcore::cluster::state::Health;
use world::{FAIR, Order, Weather, World};

/// Lets a simulated node count its memory.
#[global_allocator]
static ALLOCATOR: PeakAllocator = PeakAllocator;

const SEEDS_DEFAULT: u32 = 60;

fn number_from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
}

/// One life of a cluster; what is wrong with it panics.
fn live(seed: u64) -> (Plan, u64) {
    let plan = Plan::drawn(seed);
    let mut world = World::new(seed, plan.nodes_count(), plan.node_timeout_ms);
    chaos::found(&mut world, &plan);
    chaos::suffer(&mut world, &plan);
    chaos::heal(&mut world);
    let took_ms = world.run_until(chaos::bound_ms(&plan), chaos::agrees).unwrap_or_else(|| {
        let (bound_ms, why) = (chaos::bound_ms(&plan), chaos::disagreement(&world));
        panic!("no agreement after {bound_ms} ms: {why}\n{}", chaos::portrait(&world))
    });
    world.checks.check_outcome(world.state(0));
    if plan.replicas_each > 0 {
        chaos::lose_a_disk(&mut world);
        world
            .run_until(chaos::bound_ms(&plan), chaos::agrees)
            .unwrap_or_else(|| panic!("no agreement with a new node: {}", chaos::disagreement(&world)));
    }
    (plan, took_ms)
}

/// The one of `SLOTCORE_SIM_SEED`, or so many: from `SLOTCORE_SEED` on, or else new ones each time. `tools/test` takes one.
fn seeds(count: u64) -> std::ops::Range<u64> {
    if let Some(seed) = number_from_env("SLOTCORE_SIM_SEED") {
        return seed..seed + 1;
    }
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let first = number_from_env("SLOTCORE_SIM_FIRST").or_else(|| number_from_env("SLOTCORE_SEED"));
    let first = first.unwrap_or_else(|| now.map_or(1, |since| since.as_millis() as u64));
    let fixed = slotcore::base::assertions::fixed_seeds(count);
    first..first + number_from_env("SLOTCORE_SIM_SEEDS").unwrap_or(fixed.end - fixed.start)
}

/// Runs `live` with so many seeds. If one fails, prints the command that repeats it.
fn for_each_seed(count: u64, name: &str, live: impl Fn(u64) + std::panic::RefUnwindSafe) {
    for seed in seeds(count) {
        if let Err(panic) = catch_unwind(|| live(seed)) {
            println!("SLOTCORE_SIM_SEED={seed} cargo test --release --test simulator {name}");
            resume_unwind(panic);
        }
    }
}

/// Runs `live` with so many seeds on all CPUs, and returns their number. Prints the command that repeats each one that fails.
fn for_all_seeds(count: u64, name: &str, live: impl Fn(u64) + Sync) -> u64 {
    let seeds = seeds(count);
    let (next, failed) = (AtomicU64::new(seeds.start), Mutex::new(Vec::new()));
    let live_all = || {
        while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| seeds.contains(seed)) {
            if catch_unwind(AssertUnwindSafe(|| live(seed))).is_err() {
                println!("SLOTCORE_SIM_SEED={seed} cargo test --release --test simulator {name}");
                failed.lock().expect("nobody panics with it").push(seed);
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| _ = scope.spawn(live_all)));
    println!("seeds {seeds:?}");
    let failed = failed.into_inner().expect("nobody panics with it");
    assert!(failed.is_empty(), "seeds that failed: {failed:?}");
    seeds.end - seeds.start
}

#[test]
fn faults_never_break_the_rules_and_peace_brings_agreement() {
    let longest_ms = AtomicU64::new(0);
    let seeds_count = slotcore::base::assertions::repetitions(SEEDS_DEFAULT).into();
    for_all_seeds(seeds_count, "faults", |seed| _ = longest_ms.fetch_max(live(seed).1, Ordering::Relaxed));
    println!("the longest agreement took {longest_ms:?} ms");
}

/// What a cluster of this plan has after its first primaries are killed together: how long until others serve all their slots.
fn failover_ms(seed: u64, plan: &Plan, killed: usize, weather: Weather) -> u64 {
    let mut world = World::new(seed, plan.nodes_count(), plan.node_timeout_ms);
    chaos::found(&mut world, plan);
    let wait_ms = plan.node_timeout_ms + world.random.below(plan.node_timeout_ms);
    world.weather = weather;
    world.run(wait_ms);
    (0..killed).for_each(|primary| world.kill(primary));
    let serves = |world: &World, slot: Slot| {
        world.up().any(|node| {
            let state = world.state(node);
            state.myself().is_primary()
                && state.health() == Health::Ok
                && state.owner(slot) == Some(slotcore::cluster::node::NodeIndex::MYSELF)
        })
    };
    let first_of = |primary: usize| Slot::new((primary * 16384 / plan.primaries) as u16);
    let are_served = |world: &World| (0..killed).all(|primary| serves(world, first_of(primary)));
    world.run_until(60_000, are_served).expect("replicas take over")
}

#[test]
fn a_killed_primary_is_replaced_soon_after_the_node_timeout() {
    for (primaries, replicas_each) in [(3, 1), (3, 2), (5, 3), (20, 1)] {
        let plan = Plan { primaries, replicas_each, node_timeout_ms: 1000, suffers_ms: 0 };
        let mut times: Vec<u64> = (0..20).map(|seed| failover_ms(seed, &plan, 1, FAIR)).collect();
        times.sort_unstable();
        println!("{primaries} primaries with {replicas_each} replicas each: {times:?} ms");
        assert!(times.iter().all(|took_ms| (1000..=1700).contains(took_ms)), "{times:?}");
    }
}

/// Their replicas ask the same voters, who have one vote per epoch. Where packets take longer than one shard waits for another, both ask
/// under one epoch, and then anew.
#[test]
fn primaries_that_are_killed_together_are_replaced_as_soon() {
    let slow = Weather { delay_min_ms: 100, delay_max_ms: 120, ..FAIR };
    for (primaries, killed, weather, limit_ms) in [(5, 2, FAIR, 3_000), (9, 4, FAIR, 3_000), (5, 2, slow, 5_000)] {
        let plan = Plan { primaries, replicas_each: 1, node_timeout_ms: 1000, suffers_ms: 0 };
        let mut times: Vec<u64> = (0..20).map(|seed| failover_ms(seed, &plan, killed, weather)).collect();
        times.sort_unstable();
        println!("{killed} of {primaries} primaries: {times:?} ms");
        assert!(times.iter().all(|took_ms| *took_ms <= limit_ms), "{times:?}");
    }
}

#[test]
fn an_ordered_failover_loses_nothing_and_takes_little() {
    let plan = Plan { primaries: 3, replicas_each: 2, node_timeout_ms: 5000, suffers_ms: 0 };
    for seed in 0..20 {
        let mut world = World::new(seed, plan.nodes_count(), plan.node_timeout_ms);
        chaos::found(&mut world, &plan);
        world.run(3_000);
        let replica = plan.primaries;
        world.order(replica, Order::FailOver(FailoverKind::Ordered));
        let leads = |world: &World| world.state(replica).myself().is_primary();
        let took_ms = world.run_until(5_000, leads).expect("the replica leads");
        assert!(took_ms <= 1_000, "{took_ms} ms");
        let written = world.nodes[0].replica.data.place().expect("it has written");
        assert!(world.nodes[replica].replica.data.has(&written), "what the primary had written is lost");
        world.run_until(5_000, chaos::agrees).unwrap_or_else(|| panic!("{}", chaos::disagreement(&world)));
        assert!(world.state(0).myself().is_replica());
    }
}

/// Votes are refused to who claims slots that have just gone to another, and for an epoch that is no longer the last: the one that was
/// ordered asks anew.
#[test]
fn an_ordered_failover_gets_its_votes_while_slots_move() {
    let plan = Plan { primaries: 3, replicas_each: 1, node_timeout_ms: 5000, suffers_ms: 0 };
    for seed in 0..40 {
        let mut world = World::new(seed, plan.nodes_count(), plan.node_timeout_ms);
        chaos::found(&mut world, &plan);
        world.run(3_000);
        let replica = plan.primaries;
        let ids = [world.id(0), world.id(1), world.id(2)];
        world.order(replica, Order::FailOver(FailoverKind::Ordered));
        world.order(1, Order::Claim { from: ids[0] });
        let leads = |world: &World| world.state(replica).myself().is_primary();
        let (mut took_ms, mut turn) = (0, 0);
        while !leads(&world) {
            assert!(took_ms < 3_000, "seed {seed}: no failover after {took_ms} ms");
            let wait_ms = world.random.below(25);
            world.run(wait_ms);
            took_ms += wait_ms;
            // Others' slots go to and fro for half a second.
            if took_ms < 500 {
                turn = 1 - turn;
                world.order(1 + turn, Order::Claim { from: ids[2 - turn] });
            }
        }
        world.run_until(10_000, chaos::agrees).unwrap_or_else(|| panic!("{}", chaos::disagreement(&world)));
    }
}

/// The primary cannot hand over before it knows who has the slots.
#[test]
fn an_ordered_failover_waits_for_slots_that_change_hands() {
    let plan = Plan { primaries: 3, replicas_each: 1, node_timeout_ms: 5000, suffers_ms: 0 };
    let mut world = World::new(1, plan.nodes_count(), plan.node_timeout_ms);
    chaos::found(&mut world, &plan);
    world.run(3_000);
    let slots = Box::new([Slot::new(0)].into_iter().collect());
    let grant = Grant { target: world.id(1), slots };
    world.step(0, ClusterEvent::Grants(vec![grant]));
    world.order(plan.primaries, Order::FailOver(FailoverKind::Ordered));
    world.run(1_000);
    assert!(!world.nodes[0].holds_writes);
    world.step(0, ClusterEvent::Grants(Vec::new()));
    let leads = |world: &World| world.state(plan.primaries).myself().is_primary();
    world.run_until(1_000, leads).expect("the replica leads");
}
