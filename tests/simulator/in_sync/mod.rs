//! Clusters and failover groups in both modes of replication, under random events.
//!
//! | File | Job |
//! |---|---|
//! | `life` | Founds the nodes, runs the world, and has each step checked |
//! | `replication` | Models the stream, the commit point and the files |
//! | `events` | What happens to the nodes |
//! | `volumes` | Lives in which volumes go back, and the disks of replicas fill up |
//! | `invariants` | Checks the invariants of docs/internals/sync-protocol.md, and which copy is chosen without a set |
//! | `availability` | Checks that shards serve whenever they can |
//! | `slow` | Lives on slow disks and links, whose bounds count fsyncs and round trips |

mod availability;
mod events;
mod invariants;
mod life;
mod replication;
mod scripts;
mod slow;
mod volumes;

use std::sync::Mutex;

use availability::Coverage;
use life::{Life, Plan};

/// The least shares of a run's writes and of its shards' time that must have been checked, in percent.
const CHECKED_WRITES_MIN: u64 = 90;
const CHECKED_TIME_MIN: u64 = 30;
/// Fewer seeds say too little about these shares.
const SEEDS_FOR_SHARES_MIN: u64 = 20;
const EPISODES_COUNT: usize = 4;

#[test]
fn shards_keep_their_writes_and_serve_whenever_they_can() {
    let sum = Mutex::new(Coverage::default());
    let seeds_count = crate::for_all_seeds(30, "in_sync", |seed| {
        let mut life = Life::found(seed, Plan::drawn(seed));
        (0..EPISODES_COUNT).for_each(|_| life.play_episode());
        sum.lock().unwrap().add(&life.coverage);
    });
    let sum = sum.into_inner().unwrap();
    println!("{sum}");
    let is_enough = sum.writes_percent() >= CHECKED_WRITES_MIN && sum.time_percent() >= CHECKED_TIME_MIN;
    assert!(is_enough || seeds_count < SEEDS_FOR_SHARES_MIN, "too little was checked");
}

/// The only copy with all writes is cut off from the voters for two elections. Then its primary is back without its last writes.
#[test]
fn a_candidate_whose_election_has_expired_stands_again_at_once() {
    const SEED: u64 = 1_798_816_503_352;
    let mut life = Life::found(SEED, Plan::drawn(SEED));
    (0..EPISODES_COUNT).for_each(|_| life.play_episode());
}
