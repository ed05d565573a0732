//! A shard must serve within two node timeouts if a majority and a copy with its data reach each other.
//!
//! The model knows which copies have kept their data. So a node that gives up its membership without need fails the check.

use std::fmt;

use super::life::{Life, ROUND_MS};

/// A shard that serves acknowledges a write at least so often. A distant replica that joins delays one for a while.
const GAP_MAX_MS: u64 = 1000;

/// How much of a run was checked.
#[derive(Default)]
pub struct Coverage {
    /// The acknowledged writes of sync mode, and those of them that must never be lost.
    writes_count: u64,
    checked_writes_count: u64,
    /// The time of all shards, and that in which they had to serve.
    time_ms: u64,
    checked_ms: u64,
}

impl Coverage {
    pub fn add(&mut self, other: &Coverage) {
        self.writes_count += other.writes_count;
        self.checked_writes_count += other.checked_writes_count;
        self.time_ms += other.time_ms;
        self.checked_ms += other.checked_ms;
    }

    pub fn count_writes(&mut self, count: u64) {
        self.writes_count += count;
        self.checked_writes_count += count;
    }

    /// An operator has accepted that so many writes may be lost.
    pub fn forfeit(&mut self, count: u64) {
        self.checked_writes_count -= count;
    }

    pub fn writes_percent(&self) -> u64 {
        100 * self.checked_writes_count / self.writes_count.max(1)
    }

    pub fn time_percent(&self) -> u64 {
        100 * self.checked_ms / self.time_ms.max(1)
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "checked for loss: {} % of {} writes; ", self.writes_percent(), self.writes_count)?;
        write!(out, "checked for service: {} % of {} s", self.time_percent(), self.time_ms / 1000)
    }
}

impl Life {
    /// Runs after each round.
    pub fn check_availability(&mut self) {
        let now_ms = self.world.now_ms;
        let is_due = now_ms >= self.disturbed_ms.saturating_add(2 * self.plan.timeout_ms);
        for shard in 0..self.plan.shards_count() {
            // Without a map the model knows no voters. `chaos` checks that such a cluster serves.
            self.coverage.time_ms += if self.plan.is_group || self.plan.is_sync { ROUND_MS } else { 0 };
            let gap_ms = now_ms - self.records[shard].acknowledged_ms;
            if let Some((_, max_ms)) = self.planned_pause_max_ms.filter(|(stopping, _)| *stopping == shard) {
                assert!(gap_ms < max_ms, "a planned stop has paused writes for {gap_ms} ms");
            }
            if let Some(node) = self.nodes_of(shard).into_iter().find(|node| is_due && self.could_lead(*node)) {
                self.coverage.checked_ms += ROUND_MS;
                assert!(gap_ms <= GAP_MAX_MS, "no write for {gap_ms} ms, although node {node} could lead");
            }
        }
    }

    /// Whether a node works and has its shard's data, and it and a majority of voters that work all reach each other.
    fn could_lead(&self, node: usize) -> bool {
        let works = |node: &usize| {
            self.world.is_running(*node) && !self.world.nodes[*node].disk_fails && !self.hosts[*node].process.is_ending
        };
        let Some(map) = self.maps.latest().filter(|_| works(&node) && self.has_data_of_shard(node)) else {
            return false;
        };
        let voters: Vec<usize> = map.voters().filter_map(|id| self.world.index_of(&id)).filter(works).collect();
        self.has_clique(&mut vec![node], &voters, map.voters().count() / 2 + 1)
    }

    /// Whether `needed` of the `voters` reach each other, and all nodes of `chosen`.
    fn has_clique(&self, chosen: &mut Vec<usize>, voters: &[usize], needed: usize) -> bool {
        let Some((first, rest)) = voters.split_first().filter(|_| needed > 0) else { return needed == 0 };
        let fits = chosen.iter().all(|other| self.world.are_connected(*first, *other));
        chosen.push(*first);
        let is_found = fits && self.has_clique(chosen, rest, needed - 1);
        chosen.pop();
        is_found || self.has_clique(chosen, rest, needed)
    }

    /// With sync, the node is in the set or a reserve, and has lost nothing. Without it, the node has led last or has followed since its start.
    pub fn has_data_of_shard(&self, node: usize) -> bool {
        let (shard, own) = (self.shard_of(node), &self.world.nodes[node].replica);
        let Some(set) = self.chosen_set(shard) else {
            let is_recent = own.heard_ms.is_some_and(|at_ms| at_ms + GAP_MAX_MS >= self.records[shard].acknowledged_ms);
            return !own.is_lacking && (is_recent || self.records[shard].primary == node && own.following.is_none());
        };
        set.electable().any(|member| member.node == self.world.id(node) && !self.destroyed.contains(member))
    }
}
