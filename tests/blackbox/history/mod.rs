//! Clients change and read lists at random, alone and in transactions, with scripts, while slots change their core or their node and
//! nodes their role. Afterwards a program checks that all of it could have happened in one order.
//!
//! `SLOTCORE_HISTORY_SECONDS` (default 2) is how long each test takes, and `SLOTCORE_TEST_SEED` begins with the round that printed it.

mod checker;
mod failovers;
mod load;
mod moves;
mod stage;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use load::Counts;
use stage::{Stage, StageKind};

use crate::support::{WRONG_DATA, fresh_seed, number_from_env, server};

fn check_rounds(test: &str, kind: StageKind) {
    let first = number_from_env("SLOTCORE_TEST_SEED", fresh_seed());
    let limit = Duration::from_secs(number_from_env("SLOTCORE_HISTORY_SECONDS", 2));
    let stage = Stage::new(kind);
    let (begun, mut counts, mut round) = (Instant::now(), Counts::default(), 0);
    while round == 0 || begun.elapsed() < limit {
        let seed = first + round;
        let checked = catch_unwind(AssertUnwindSafe(|| {
            let (history, last) = load::run(&stage, seed, &mut counts);
            checker::check(&history, &last).unwrap_or_else(|fault| panic!("{WRONG_DATA} {fault}"));
        }));
        let cores = server::cores();
        assert!(
            checked.is_ok(),
            "SLOTCORE_TEST_SEED={seed} SLOTCORE_TEST_CORES={cores} cargo test --test blackbox {test}"
        );
        round += 1;
    }
    println!("SLOTCORE_TEST_SEED={first}, {round} rounds: {counts:?}");
    assert!(counts.ran > 0 && counts.watched > 0, "{counts:?}");
}

#[test]
fn all_that_clients_see_has_happened_in_one_order() {
    check_rounds("all_that_clients_see", StageKind::Alone);
}

#[test]
fn slots_that_change_their_node_leave_one_order() {
    check_rounds("slots_that_change_their_node", StageKind::Primaries);
}

#[test]
fn nodes_that_change_their_role_leave_one_order() {
    check_rounds("nodes_that_change_their_role", StageKind::Shard);
}
