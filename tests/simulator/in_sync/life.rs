//! The life of a cluster or a group: its world, and the models and checks that follow each step of a node.

use std::fmt;

use slotcore::base::leadership::{Files, HistoryPlace};
use slotcore::base::member::Member;
use slotcore::base::random::Random;
use slotcore::base::slot::SlotSet;
use slotcore::cluster::machine::{Event, Fact};
use slotcore::cluster::sync::map::Shard;
use slotcore::config::{AppendFsync, Config, ReplicationMode};

use super::availability::Coverage;
use super::invariants::Maps;
use super::replication::Host;
use crate::chaos;
use crate::world::{World, ip};

/// Clients write, and replicas read and acknowledge, so often.
pub const ROUND_MS: u64 = 50;
const FOUNDING_LIMIT_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    Snapshots,
    Everysec,
    Always,
}

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub is_group: bool,
    pub is_sync: bool,
    /// `min-replicas-to-write 1`, with sync.
    pub needs_replica: bool,
    /// The nodes of each shard.
    pub shard_size: usize,
    pub persistence: Persistence,
    /// At least 3 seconds, because a primary takes no writes for 2 seconds after its start.
    pub timeout_ms: u64,
}

impl Plan {
    pub fn drawn(seed: u64) -> Plan {
        let mut random = Random::new(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let is_group = random.below(2) == 0;
        let is_sync = random.below(3) > 0;
        Plan {
            is_group,
            is_sync,
            needs_replica: is_sync && random.below(4) == 0,
            shard_size: if is_group { [3, 3, 5] } else { [2, 2 + usize::from(!is_sync), 3] }[random.below(3) as usize],
            persistence: [Persistence::Snapshots, Persistence::Everysec, Persistence::Always][random.below(3) as usize],
            timeout_ms: [3000, 5000][random.below(2) as usize],
        }
    }

    pub fn shards_count(&self) -> usize {
        if self.is_group { 1 } else { 3 }
    }

    fn config(&self) -> Config {
        Config {
            cluster_node_timeout: self.timeout_ms,
            // Each shard is judged by itself, and keeps its nodes.
            cluster_require_full_coverage: false,
            cluster_allow_replica_migration: false,
            replication_mode: if self.is_sync { ReplicationMode::Sync } else { ReplicationMode::Async },
            min_replicas_to_write: self.needs_replica.into(),
            appendonly: self.persistence != Persistence::Snapshots,
            appendfsync: if self.persistence == Persistence::Always {
                AppendFsync::Always
            } else {
                AppendFsync::EverySecond
            },
            group_name: if self.is_group { "group".to_owned() } else { String::new() },
            group_size: self.shard_size.try_into().unwrap(),
            ..Config::default()
        }
    }
}

/// What the clients of one shard have seen.
#[derive(Default)]
pub struct Record {
    /// The end of the writes that were acknowledged, and when the last one was.
    pub acknowledged: Option<HistoryPlace>,
    pub acknowledged_ms: u64,
    /// How many writes were acknowledged since the start, or since a loss was last accepted.
    pub writes_count: u64,
    /// The primary at that time.
    pub primary: usize,
}

pub struct Life {
    pub world: World,
    pub plan: Plan,
    pub hosts: Vec<Host>,
    pub records: Vec<Record>,
    pub maps: Maps,
    /// The copies that have lost data by a fault, or were replaced by a full synchronisation.
    pub destroyed: Vec<Member>,
    /// The clients send no writes.
    pub is_idle: bool,
    /// When an operator or a shutdown has last chosen a successor.
    pub ordered_ms: Option<u64>,
    /// When a fault has last begun or ended.
    pub disturbed_ms: u64,
    /// The shard of a planned stop, and the longest pause that it may have meanwhile.
    pub planned_pause_max_ms: Option<(usize, u64)>,
    pub coverage: Coverage,
    /// The events so far, for the report of a failure.
    story: Vec<String>,
}

impl Life {
    /// Starts the nodes, and returns when all replicas follow and are in their sets.
    pub fn found(seed: u64, plan: Plan) -> Life {
        let count = plan.shards_count() * plan.shard_size;
        let mut world = World::with_config(seed, count, &plan.config());
        world.replicates = false;
        let mut life = Life {
            world,
            plan,
            hosts: (0..count).map(|_| Host::default()).collect(),
            records: (0..plan.shards_count()).map(|_| Record::default()).collect(),
            maps: Maps::default(),
            destroyed: Vec::new(),
            is_idle: false,
            ordered_ms: None,
            disturbed_ms: u64::MAX,
            planned_pause_max_ms: None,
            coverage: Coverage::default(),
            story: vec![format!("{plan:?}")],
        };
        (0..count).for_each(|node| life.finish_start(node, Files::Absent { are_expected: false }));
        if !plan.is_group {
            let (replicas_each, node_timeout_ms) = (plan.shard_size - 1, plan.timeout_ms);
            chaos::found(&mut life.world, &chaos::Plan { primaries: 3, replicas_each, node_timeout_ms, suffers_ms: 0 });
        }
        let is_whole = |life: &Life| (0..plan.shards_count()).all(|shard| life.is_whole(shard));
        assert!(life.run_until(FOUNDING_LIMIT_MS, is_whole), "the nodes do not come together");
        life.note(format_args!("the nodes serve"));
        life
    }

    /// Tells the machine of a node that has just started what the runtime would.
    pub fn finish_start(&mut self, node: usize, files: Files) {
        let has_keys = self.world.nodes[node].replica.data.end() > 0;
        let addresses = (0..self.hosts.len()).map(|node| (ip(node), 17000)).collect();
        let boot_id = Some(self.hosts[node].boots_count);
        let machine = self.world.nodes[node].machine.as_mut().unwrap();
        machine.note(Fact::Boot(boot_id));
        machine.note(Fact::LoadedKeys(&if has_keys { SlotSet::full() } else { SlotSet::new() }));
        machine.note(Fact::ListedAddresses { addresses, are_names_resolved: true });
        self.step(node, Event::Started(files));
    }

    /// Notes that a fault begins or ends.
    pub fn note(&mut self, what: fmt::Arguments<'_>) {
        self.disturbed_ms = self.world.now_ms;
        self.story.push(format!("{:>7} ms: {what}", self.world.now_ms));
    }

    pub fn shard_of(&self, node: usize) -> usize {
        node % self.plan.shards_count()
    }

    pub fn nodes_of(&self, shard: usize) -> Vec<usize> {
        (shard..self.hosts.len()).step_by(self.plan.shards_count()).collect()
    }

    /// The shard's entry in the latest map that the voters have chosen.
    pub fn chosen_set(&self, shard: usize) -> Option<&Shard> {
        let first_slot = slotcore::base::slot::Slot::new((shard * 16384 / self.plan.shards_count()) as u16);
        self.maps.latest()?.with_sets().find(|entry| entry.slots.contains(first_slot))
    }

    /// Whether the shard serves, and each of its nodes follows the primary, is in the set, and votes if it should.
    pub fn is_whole(&self, shard: usize) -> bool {
        let (nodes, Record { primary, acknowledged_ms, acknowledged, .. }) =
            (self.nodes_of(shard), &self.records[shard]);
        let has_place = |node: &usize| {
            let state = self.world.state(*node);
            let has_all_voters = state.map().group.len() == nodes.len() && state.is_voter(state.myself());
            (node == primary || self.world.nodes[*node].replica.following == Some(*primary) && self.is_linked(*node))
                && (!self.plan.is_sync || state.is_in_sync() == Some(true))
                && (!self.plan.is_group || has_all_voters)
        };
        acknowledged.is_some()
            && acknowledged_ms + ROUND_MS >= self.world.now_ms
            && nodes.iter().all(|node| self.world.is_running(*node))
            && nodes.iter().all(has_place)
    }

    /// A step of a node that the model of replication or an event causes.
    pub fn step(&mut self, node: usize, event: Event<'_>) {
        self.world.step(node, event);
        self.after_step(node);
    }

    fn after_step(&mut self, node: usize) {
        if self.world.is_running(node) {
            self.maps.observe(&self.world, node);
            self.check_choice(node);
            self.commit(node);
            self.check_members(self.shard_of(node));
        }
    }

    pub fn run(&mut self, for_ms: u64) {
        self.run_until(for_ms, |_| false);
    }

    /// Runs until `holds` after a step, and returns false if that takes longer than `limit_ms`.
    pub fn run_until(&mut self, limit_ms: u64, holds: impl Fn(&Life) -> bool) -> bool {
        let until_ms = self.world.now_ms + limit_ms;
        while self.world.now_ms < until_ms {
            let round_ms = (self.world.now_ms / ROUND_MS + 1) * ROUND_MS;
            while let Some(node) = self.world.advance(round_ms.min(until_ms)) {
                self.after_step(node);
                if holds(self) {
                    return true;
                }
            }
            if self.world.now_ms == round_ms {
                self.replicate();
                self.check_availability();
            }
        }
        holds(self)
    }
}

impl Drop for Life {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!(
                "{}\n{:>7} ms: the end\n{}",
                self.story.join("\n"),
                self.world.now_ms,
                chaos::portrait(&self.world)
            );
            for node in self.world.up() {
                let (awaited, own) = (self.world.machine(node).in_sync().awaited_members(), &self.world.nodes[node]);
                let (awaited, links): (Vec<Member>, _) = (awaited.collect(), &self.hosts[node].process.links);
                println!(
                    "node {node}: link {:?}, holds writes: {}, {awaited:?}, {links:?}",
                    own.replica.link, own.holds_writes
                );
            }
        }
    }
}
