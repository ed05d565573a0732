//! Readers of a node's changes come and go at random while it is written to: replicas, append-only files. Meanwhile scripts
//! take too long, clients leave, slots move, and replicas take over.
//!
//! After each round, all that was made from the node's changes is compared with it, and what was acknowledged must be there.
//!
//! `SLOTCORE_READERS_ROUNDS` (default 3) is how many rounds each test has, and `SLOTCORE_TEST_SEED` begins with the round that
//! printed it.

mod compare;
mod counts;
mod diary;
mod events;
mod load;
mod moves;
mod requests;
mod roles;
mod stage;

use std::time::Duration;

use diary::Diary;
use load::Load;
use stage::Stage;

use crate::support::random::Random;
use crate::support::{fresh_seed, number_from_env, server};

/// Rounds with the same nodes.
const ROUNDS_OF_A_STAGE: u64 = 25;

fn rounds(test: &str, stage: fn(&mut Random) -> Stage) {
    let first = number_from_env("SLOTCORE_TEST_SEED", fresh_seed());
    let count = number_from_env("SLOTCORE_READERS_ROUNDS", 3);
    println!("{test}: SLOTCORE_TEST_SEED={first}, {count} rounds");
    let mut on = stage(&mut Random::new(first));
    for round in 0..count {
        if round % ROUNDS_OF_A_STAGE == ROUNDS_OF_A_STAGE - 1 {
            on = stage(&mut Random::new(first + round));
        }
        let command = format!(
            "SLOTCORE_TEST_SEED={} SLOTCORE_READERS_ROUNDS=50 SLOTCORE_TEST_CORES={} cargo test --test blackbox {test}",
            first + round,
            server::cores()
        );
        one(&mut on, &mut Random::new(first + round), &Diary::new(command));
    }
}

/// One round: events one after the other beside the load, then the comparison.
fn one(stage: &mut Stage, random: &mut Random, diary: &Diary) {
    // In these rounds nobody knows what the counters should be.
    stage.plan.has_flushes = random.chance(30);
    let load = Load::start(&stage.plan, random);
    for event in events::draw(random, stage.nodes.len() > 1) {
        std::thread::sleep(Duration::from_millis(random.below(150)));
        event.happen(stage, random, diary);
    }
    std::thread::sleep(Duration::from_millis(random.below(150)));
    let written = load.finish();
    diary.note(format!("the load ends after {} requests", written.sent.len()));
    compare::compare(stage, &written, diary);
    if stage.nodes.len() > 1 && random.chance(30) {
        moves::compare_receiver(stage, random, diary);
    }
}

#[test]
fn readers_of_a_node_come_and_go() {
    rounds("readers_of_a_node_come_and_go", Stage::alone);
}

#[test]
fn readers_of_a_cluster_come_and_go() {
    rounds("readers_of_a_cluster_come_and_go", Stage::cluster);
}
