//! Replication between nodes of either kind: slotcore and redis-server as primary, as replica and in between.
//!
//! The tests know nothing of how a node does it: they write to one, wait until the other says in INFO that it has everything,
//! and compare what both have. Each is shown with redis-server on both sides first, so that what it expects is a fact.
//!
//! `SLOTCORE_REPLICATION_SECONDS` (default 2) is how long each load of `pairs` lasts, `SLOTCORE_REPLICATION_CUTS` (default
//! 8) how often `cuts` cuts a link, `SLOTCORE_SENTINEL_ROUNDS` (default 1) how often `sentinel` kills a primary, and
//! `SLOTCORE_REPLICATION_SEED` repeats a run with the seed that it printed.

mod bursts;
mod busy_syncs;
pub mod compare;
mod cores;
mod cuts;
mod damage;
mod dialogue;
mod failover;
pub mod fake;
mod full_sync;
mod halts;
mod leave;
mod load;
pub mod nodes;
mod observed;
mod older;
mod own_files;
mod pairs;
mod promotion;
mod proxy;
pub mod requests;
mod restarts;
mod sentinel;
mod valkey;
mod waits;

use crate::support::{fresh_seed, number_from_env};

/// The seed of a run, which it prints.
fn seed(test: &str) -> u64 {
    let seed = number_from_env("SLOTCORE_REPLICATION_SEED", fresh_seed());
    println!("{test}: SLOTCORE_REPLICATION_SEED={seed}");
    seed
}
