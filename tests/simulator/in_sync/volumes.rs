//! Volumes that go back to an earlier state, and replicas whose disks fill up.
//!
//! The usual checks run meanwhile. So with sync, no node may answer without every acknowledged write.

use super::life::{Life, Persistence, Plan, ROUND_MS};
use crate::data::Data;

const EPISODES_COUNT: usize = 3;
/// After so long, the other nodes have a member's floor in their nodes.conf.
const FLOORS_STORED_MS: u64 = 65_000;

/// A snapshot of a node's disk.
struct Volume {
    nodes_conf: Option<String>,
    data: Data,
    has_stopped: bool,
}

impl Life {
    /// Copies the volume of a node while it runs, or between a normal stop and a start.
    fn copy_volume(&mut self, node: usize, has_stopped: bool) -> Volume {
        if has_stopped {
            self.stop(node);
        }
        self.note(format_args!("the volume of node {node} is copied"));
        let own = &self.world.nodes[node];
        let volume = Volume { nodes_conf: own.disk.clone(), data: own.replica.data.clone(), has_stopped };
        self.start(node);
        self.wait_until_whole();
        volume
    }

    fn restore_volume(&mut self, node: usize, volume: Volume) {
        self.note(format_args!("node {node} gets its older volume"));
        let host = &mut self.hosts[node];
        (host.saved, host.has_stopped, host.has_older_volume) = (volume.data.clone(), volume.has_stopped, true);
        (self.world.nodes[node].disk, self.world.nodes[node].replica.data) = (volume.nodes_conf, volume.data);
    }

    /// One node comes back on an older volume: alone, with its whole shard, or long before the rest of its shard.
    fn let_volume_go_back(&mut self) {
        let nodes = self.nodes_of(0);
        let node = if self.draw(3) > 0 { self.records[0].primary } else { self.pick(&nodes) };
        // Without sync, copies of different histories cannot be compared.
        let has_stopped = self.plan.is_sync && self.draw(2) == 0;
        let volume = self.copy_volume(node, has_stopped);
        let has_files = self.plan.persistence != Persistence::Snapshots;
        let starts_early = self.plan.is_sync && has_files && self.draw(3) == 0;
        let ending: Vec<usize> = match self.draw(3) {
            0 if has_files => (0..self.hosts.len()).collect(),
            choice if starts_early || has_files && choice == 1 => nodes.clone(),
            _ => vec![node],
        };
        let needs_stored_floors = starts_early && ending.len() > nodes.len();
        self.run(if needs_stored_floors { FLOORS_STORED_MS } else { 2000 });
        let written = self.records[0].acknowledged.unwrap();
        self.run(4 * ROUND_MS);
        ending.iter().for_each(|node| self.crash(*node, false));
        self.restore_volume(node, volume);
        for other in self.shuffled(ending) {
            if !starts_early || other == node || !nodes.contains(&other) {
                self.start(other);
            }
        }
        if starts_early {
            // The shard must stay down meanwhile.
            self.disturbed_ms = u64::MAX;
            self.run(4 * self.plan.timeout_ms);
        }
        self.repair();
        self.run(3 * self.plan.timeout_ms);
        self.wait_until_whole();
        self.hosts[node].has_older_volume = false;
        for node in nodes {
            assert!(self.world.nodes[node].replica.data.has(&written), "node {node} has lost {written:?}");
        }
    }

    /// The primary must go on. With sync, a group needs a majority that can store a smaller set.
    fn fill_disks_of_replicas(&mut self) {
        let primary = self.records[0].primary;
        let mut replicas = self.shuffled(self.nodes_of(0));
        replicas.retain(|node| *node != primary);
        if self.plan.is_group && self.plan.is_sync {
            replicas.truncate(self.plan.shard_size / 2);
        }
        self.note(format_args!("the disks of {replicas:?} are full"));
        replicas.iter().for_each(|node| self.world.nodes[*node].disk_fails = true);
        let has_paused = |life: &Life| life.world.now_ms > life.records[0].acknowledged_ms + life.plan.timeout_ms / 2;
        assert!(!self.run_until(3 * self.plan.timeout_ms, has_paused), "full disks of replicas stop their primary");
        self.repair();
        self.wait_until_whole();
        assert_eq!(self.records[0].primary, primary);
    }
}

fn run_episodes(seed: u64) {
    let mut life = Life::found(seed, Plan::drawn(seed));
    for _ in 0..EPISODES_COUNT {
        life.run(life.plan.timeout_ms);
        if life.draw(4) == 0 { life.fill_disks_of_replicas() } else { life.let_volume_go_back() }
    }
}

#[test]
fn older_volumes_and_full_disks_of_replicas_cost_no_write() {
    crate::for_all_seeds(20, "in_sync::volumes", run_episodes);
}

/// With these seeds two disks fill up together, and one replica leaves the set before the other.
#[test]
fn a_replica_that_cannot_store_the_latest_set_leaves_it_at_once() {
    [26, 135].into_iter().for_each(run_episodes);
}
