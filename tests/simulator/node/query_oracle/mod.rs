//! A query sees one moment, between two transactions.
//!
//! Each seed lets writers (`writes`), readers (`queries`) and an administrator work on one node, in a random order of
//! clients and cores (`run`). Each writer has its own keys, so the documents of a moment follow from how many units
//! of each writer have run. An answer, with all pages of its cursor, must be right for one moment between its request
//! and its first reply. No request may fail.
//!
//! ```text
//! SLOTCORE_SIM_SEEDS=200 cargo test --test simulator query_oracle     more seeds
//! SLOTCORE_SIM_SEED=17 cargo test --test simulator query_oracle       one, with its requests if it fails
//! ```

mod queries;
mod run;
mod writes;

use run::{Run, Setup};

use crate::for_each_seed;

const SEEDS_COUNT: u64 = 8;

/// Runs each seed on a standalone node and on a cluster node.
fn check(name: &str, cores_counts: &[usize], overlaps: bool, has_administrator: bool) {
    for_each_seed(SEEDS_COUNT, name, |seed| {
        let cores_count = cores_counts[seed as usize % cores_counts.len()];
        for is_cluster in [false, true] {
            Run::start(Setup { seed, cores_count, is_cluster, overlaps, has_administrator }).finish();
        }
    });
}

#[test]
fn the_model_agrees_with_a_node_whose_clients_take_turns() {
    check("whose_clients_take_turns", &[1, 4, 2], false, true);
}

#[test]
fn a_query_sees_one_moment_on_one_core() {
    check("one_moment_on_one_core", &[1], true, false);
}

#[test]
fn a_query_sees_one_moment_on_several_cores() {
    check("one_moment_on_several_cores", &[2, 4, 8], true, false);
}

#[test]
fn a_query_sees_one_moment_while_slots_move_and_fields_are_added() {
    check("one_moment_while_slots_move", &[2, 4, 8, 1], true, true);
}
