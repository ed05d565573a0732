//! What must hold after every step, whatever happens. docs/internals/sync-protocol.md lists these invariants.

use std::collections::{BTreeMap, BTreeSet};

use slotcore::base::hex::HexId;
use slotcore::cluster::sync::consensus::{Acceptor, Ballot, Proposal};
use slotcore::cluster::sync::map::{ShardMap, Version};

use super::life::Life;
use crate::world::World;

/// An ordered failover may take so long.
const ORDER_LASTS_MS: u64 = 10_000;
/// A node that runs has told the others of its data after so long.
const HEARD_MS: u64 = 1500;

/// The maps that are chosen. The disks of the voters tell that, before any node knows it.
#[derive(Default)]
pub struct Maps {
    chosen: BTreeMap<Version, ShardMap>,
    /// Who has accepted the proposal of each round.
    accepted: BTreeMap<(Version, Ballot), (ShardMap, BTreeSet<HexId>)>,
    /// The map's version and the nodes.conf that each node had when it was last observed.
    seen: BTreeMap<usize, (Version, String)>,
}

impl Maps {
    pub fn latest(&self) -> Option<&ShardMap> {
        self.chosen.values().next_back()
    }

    /// Reads what a node knows and has accepted. Panics if a version has two maps.
    pub fn observe(&mut self, world: &World, node: usize) {
        let (map, file) = (world.state(node).map(), world.nodes[node].disk.as_deref().unwrap_or_default());
        if self.seen.get(&node).is_some_and(|(version, text)| *version == map.version && text == file) {
            return;
        }
        self.seen.insert(node, (map.version, file.to_owned()));
        let acceptor = file.split_once(" sync-acceptor ").and_then(|(_, rest)| rest.split([' ', '\n']).next());
        if let Some(proposal) = acceptor.and_then(|text| Acceptor::parse(text).unwrap().accepted) {
            self.count_acceptance(world.id(node), proposal);
        }
        if map.version > 0 {
            self.choose(map);
        }
    }

    fn count_acceptance(&mut self, voter: HexId, Proposal { ballot, map }: Proposal) {
        let (proposed, voters) = self.accepted.entry((map.version, ballot)).or_insert((map.clone(), BTreeSet::new()));
        assert_eq!(*proposed, map, "the ballot {ballot} has two maps");
        voters.insert(voter);
        let voters_count = self.chosen.get(&(map.version - 1)).map_or(usize::MAX, |before| before.voters().count());
        if voters.len() > voters_count / 2 {
            self.choose(&map);
        }
    }

    fn choose(&mut self, map: &ShardMap) {
        assert_eq!(self.chosen.entry(map.version).or_insert_with(|| map.clone()), map, "one version has two maps");
    }
}

impl Life {
    /// Each member and reserve of the chosen set could be elected, so it must have every write that was acknowledged.
    pub fn check_members(&self, shard: usize) {
        let Some((set, acknowledged)) = self.chosen_set(shard).zip(self.records[shard].acknowledged) else { return };
        for node in self.nodes_of(shard).into_iter().filter(|node| self.world.is_up(*node)) {
            let is_member = set.electable().any(|member| *member == self.world.state(node).own_member());
            let has_all = self.world.nodes[node].replica.data.has(&acknowledged);
            assert!(
                has_all || !is_member || self.hosts[node].has_older_volume,
                "node {node} is a member in version {}, without {acknowledged:?}",
                set.version
            );
        }
    }

    /// Without a set, no copy is chosen while a healthy one that all can reach has more of the same history.
    pub fn check_choice(&mut self, node: usize) {
        let (own, now_ms) = (&self.world.nodes[node].replica, self.world.now_ms);
        let has_followed = std::mem::replace(&mut self.hosts[node].process.has_followed, own.following.is_some());
        let is_ordered = self.ordered_ms.is_some_and(|at_ms| now_ms < at_ms + ORDER_LASTS_MS);
        if self.plan.is_sync || !has_followed || own.following.is_some() || is_ordered || !self.world.cut.is_empty() {
            return;
        }
        for other in self.nodes_of(self.shard_of(node)).into_iter().filter(|other| self.world.is_running(*other)) {
            let (theirs, process) = (&self.world.nodes[other], &self.hosts[other].process);
            let failover = self.world.machine(other).failover();
            // A replica, or a restarted primary that has asked for a successor. Others must have had the time to hear it.
            let is_heard = match theirs.replica.following {
                Some(_) => now_ms >= self.hosts[other].process.started_ms.max(theirs.stopped_until_ms) + HEARD_MS,
                None => self.world.state(other).myself().is_primary() && !failover.has_data_of_shard(),
            };
            let is_healthy =
                !(theirs.disk_fails || theirs.replica.is_lacking || process.is_ending || failover.is_leaving());
            let (chosen, rival) = (own.data.before_last_history(), &theirs.replica.data);
            let rival = if theirs.replica.following.is_some() { rival.clone() } else { rival.before_last_history() };
            let has_more =
                rival.place().zip(chosen.place()).is_some_and(|(more, less)| more.covers(&less) && more != less);
            assert!(
                !(is_heard && is_healthy && has_more),
                "node {node} leads with {chosen:?}, and {other} has {rival:?}"
            );
        }
    }

    /// A node is about to answer. It must be the only one of its shard, and have every write that was acknowledged.
    pub fn check_answer(&self, node: usize) {
        let shard = self.shard_of(node);
        for other in self.nodes_of(shard).into_iter().filter(|other| *other != node) {
            let answers = self.hosts[other].process.answers_until_ms > self.world.now_ms;
            assert!(!answers, "nodes {node} and {other} both answer");
        }
        if let Some(acknowledged) = self.records[shard].acknowledged {
            assert!(
                self.world.nodes[node].replica.data.has(&acknowledged),
                "node {node} answers without {acknowledged:?}"
            );
        }
    }
}
