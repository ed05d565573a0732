//! Lives on disks whose fsync takes from 1 ms to 3 s, and on links that take up to 400 ms each way.
//!
//! The invariants hold as ever. A shard must serve again within a number of node timeouts and *exchanges*: one write of
//! nodes.conf and one round trip.

use slotcore::cluster::machine::FailoverKind;

use super::life::{Life, Persistence, Plan};
use crate::world::{FAIR, Order, Weather};

const FSYNCS_MS: [u64; 8] = [1, 30, 100, 200, 500, 1000, 2000, 3000];
const DELAYS_MS: [u64; 4] = [0, 0, 50, 400];
const EPISODES_COUNT: usize = 3;
/// A write that was under way, the pause or the news of the failure, the votes, and the new role.
const ELECTION_EXCHANGES: u64 = 4;
/// The map before it, the promises, the acceptances, and the new map.
const ROUND_EXCHANGES: u64 = 4;

struct SlowLife {
    life: Life,
    /// How long one failover may take.
    bound_ms: u64,
}

impl SlowLife {
    fn found(seed: u64) -> SlowLife {
        let plan = Plan::drawn(seed);
        let mut life = Life::found(seed, plan);
        life.run(plan.timeout_ms);
        let world = &mut life.world;
        let fsync_ms = FSYNCS_MS[seed as usize % FSYNCS_MS.len()];
        let delay_ms = DELAYS_MS[world.random.below(DELAYS_MS.len() as u64) as usize];
        let are_alike = world.random.below(2) == 0;
        for node in &mut world.nodes {
            node.fsync_ms =
                if are_alike { fsync_ms } else { [1, fsync_ms.div_ceil(3), fsync_ms][world.random.below(3) as usize] };
        }
        world.weather = Weather { delay_min_ms: delay_ms, delay_max_ms: delay_ms + 2, ..FAIR };
        let fsyncs_ms: Vec<u64> = world.nodes.iter().map(|node| node.fsync_ms).collect();
        life.note(format_args!("fsyncs take {fsyncs_ms:?} ms, and packets {delay_ms} ms"));
        // With sync, rounds name the successor, remove the old primary, and drop a reserve.
        let exchanges_count = ELECTION_EXCHANGES + if plan.is_sync { 3 * ROUND_EXCHANGES } else { 0 };
        SlowLife { life, bound_ms: 2 * plan.timeout_ms + exchanges_count * 2 * (fsync_ms + delay_ms) }
    }

    /// Runs without the check of `availability`, whose bound is for quick disks.
    fn run_until(&mut self, limit_ms: u64, holds: impl Fn(&Life) -> bool) -> bool {
        self.life.disturbed_ms = u64::MAX;
        self.life.run_until(limit_ms, holds)
    }

    /// The primary of the first shard is replaced. Then all nodes come back.
    fn play_episode(&mut self) {
        self.run_until(self.bound_ms, |_| false);
        let life = &mut self.life;
        let primary = life.records[0].primary;
        let replica = life.nodes_of(0).into_iter().find(|node| *node != primary).unwrap();
        match life.world.random.below(3) {
            0 => life.crash(primary, true),
            1 => life.isolate(primary),
            _ => {
                life.note(format_args!("node {replica} is ordered to fail over"));
                life.ordered_ms = Some(life.world.now_ms + self.bound_ms);
                life.world.order(replica, Order::FailOver(FailoverKind::Ordered));
            }
        }
        if life.plan.persistence != Persistence::Snapshots && life.world.random.below(3) == 0 {
            self.restart_a_node_meanwhile();
        } else {
            let is_replaced = self.run_until(self.bound_ms, |life| life.records[0].primary != primary);
            assert!(is_replaced, "no successor serves after {} ms", self.bound_ms);
        }
        self.life.note(format_args!("all faults end"));
        self.life.world.cut.clear();
        self.life.start(primary);
        let is_whole = |life: &Life| (0..life.plan.shards_count()).all(|shard| life.is_whole(shard));
        assert!(self.run_until(4 * self.bound_ms, is_whole), "the shards do not get all their members back");
    }

    /// Any node is killed at any moment of the failover, perhaps with a vote or a new role on the way to its disk.
    fn restart_a_node_meanwhile(&mut self) {
        let wait_ms = self.life.world.random.below(self.bound_ms / 2);
        self.run_until(wait_ms, |_| false);
        let node = self.life.world.random.below(self.life.hosts.len() as u64) as usize;
        self.life.crash(node, false);
        self.life.start(node);
        self.run_until(self.bound_ms, |_| false);
    }
}

fn run_episodes(seed: u64) {
    let mut life = SlowLife::found(seed);
    (0..EPISODES_COUNT).for_each(|_| life.play_episode());
}

#[test]
fn failovers_end_on_slow_disks_and_links() {
    crate::for_all_seeds(16, "in_sync::slow", run_episodes);
}

/// With this seed, the members of a group ping each other more often than their links answer.
#[test]
fn overlapping_pings_do_not_shorten_the_rounds() {
    run_episodes(96);
}
