//! The findings about nodes that are down. A wrong promotion loses data or leaves two primaries, so one is advised only
//! for a replica that may lead (`admin::successor`), and only if its primary is gone for the replicas too.

use super::Findings;
use crate::admin::monitor::model::{Group, Node, Severity, Shard, Status};
use crate::admin::successor;
use crate::base::sorting::CompactSort;

/// Advice, with its command.
enum Remedy {
    Safe(String, String),
    /// The command can lose data.
    Risky(String, String),
}
use crate::base::verdict::{Question, Reason};

impl<'a> Findings<'a> {
    /// Adds a finding for each node that is down, and one if the cluster cannot fail over.
    pub(super) fn check_outages(&mut self) {
        let snapshot = self.snapshot;
        if snapshot.nodes().count() > 1 && snapshot.nodes().all(is_silent) {
            let advice = "The nodes are down, or this machine does not reach them. This is their last known state.";
            return self.add(Severity::Critical, "No node answers".to_owned(), advice, self.health(&snapshot.entry));
        }
        let lost: Vec<&Node> = self.serving_primaries().filter(|node| is_lost(node)).collect();
        let has_majority = 2 * lost.len() < self.serving_primaries().count();
        if let Some(first) = lost.first().filter(|_| !has_majority) {
            let title = "The majority of the primaries is down".to_owned();
            let advice = "The cluster refuses requests, and cannot fail over by itself. Start them again.";
            self.add(Severity::Critical, title, advice, self.health(&name_of(first)));
        }
        let has_majority = snapshot.group.as_ref().map_or(has_majority, Group::has_majority);
        for shard in &snapshot.shards {
            shard.nodes().for_each(|node| self.check_node(node, shard, has_majority));
        }
    }

    fn serving_primaries(&self) -> impl Iterator<Item = &'a Node> {
        self.snapshot.shards.iter().filter(|shard| self.serves(shard)).map(|shard| &shard.primary)
    }

    pub(super) fn health(&self, address: &str) -> String {
        format!("slotcore health{} {address}", self.tls)
    }

    fn check_node(&mut self, node: &Node, shard: &Shard, has_majority: bool) {
        if self.checked.is_some_and(|ids| !ids.contains(&node.id)) {
            return;
        }
        let state = match node.status {
            Status::Up | Status::Loading | Status::Busy | Status::Connecting => return,
            Status::Unreachable => "does not answer",
            Status::Suspected => "is suspected to have failed",
            Status::Failed => "has failed",
        };
        let name = name_of(node);
        let cause = match &node.problem {
            Some(problem) => problem.replacen(&format!("{name} "), "It ", 1),
            None => super::bus::refusal_of(node)
                .unwrap_or_else(|| "It answers here, but not to all other nodes. Check its bus port.".to_owned()),
        };
        // Without a majority, a node stays suspected and is never declared failed.
        let is_down = !self.snapshot.is_cluster || node.status == Status::Failed || is_lost(node) && !has_majority;
        let (severity, remedy) = if is_down && node.id == shard.primary.id && self.serves(shard) {
            (Severity::Critical, self.replace_primary(shard, has_majority))
        } else {
            let advice = "Start it again, and it rejoins. If it is gone for good, remove it from the cluster.";
            let is_gone = node.status == Status::Failed && is_lost(node);
            let command = || self.tool(&format!("del-node {{}} {}", node.id));
            (Severity::Warning, is_gone.then(|| Remedy::Safe(advice.to_owned(), command())))
        };
        let title = format!("{name} {state}");
        match remedy.unwrap_or_else(|| Remedy::Safe(cause, self.health(&name))) {
            Remedy::Safe(advice, command) => {
                self.add(severity, title, &self.with_own_commands(&advice), self.with_own_commands(&command));
            }
            Remedy::Risky(advice, command) => {
                self.add_risky(severity, title, &advice, self.with_own_commands(&command))
            }
        }
    }

    /// Returns the advice and the command for a shard whose primary is down. `None` if the primary may be alive.
    fn replace_primary(&self, shard: &Shard, has_majority: bool) -> Option<Remedy> {
        let is_linked = |replica: &Node| replica.replication.is_some_and(|of| of.is_link_up);
        if !is_silent(&shard.primary) || shard.replicas.iter().any(is_linked) {
            return None;
        }
        let working = || shard.replicas.iter().filter(|replica| replica.status == Status::Up);
        let check_primary = |advice: String| Remedy::Safe(advice, self.health(&name_of(&shard.primary)));
        let has_keys = |node: &Node| node.stats.as_ref().is_some_and(|stats| stats.keys > 0);
        let promoted =
            self.serving_primaries().filter(|node| !is_silent(node)).min_by_key(|node| node.status != Status::Up);
        if let Some(promoted) = promoted.filter(|_| !self.snapshot.is_cluster && self.snapshot.group.is_none()) {
            if promoted.status != Status::Up {
                let advice = format!("Another node, {}, is a primary now. Wait until it serves.", promoted.address());
                return Some(check_primary(advice));
            }
            if !has_keys(promoted) && working().any(has_keys) {
                let advice = "Another node is a primary now, but it is empty: replicas that follow it lose their keys.";
                return Some(check_primary(format!("{advice} Start this one again.")));
            }
            let advice = "Another node is a primary now. If it has taken over, let all others follow it. They lose the writes \
                          that it lacks.";
            let follow = format!("replicaof {} {}", promoted.host, promoted.port);
            return Some(Remedy::Risky(
                advice.to_owned(),
                self.cli(working().next().unwrap_or(&shard.primary), &follow),
            ));
        }
        let mut copies: Vec<&Node> =
            shard.replicas.iter().filter(|replica| matches!(replica.status, Status::Up | Status::Loading)).collect();
        if copies.iter().any(|replica| replica.sync_set().is_some()) {
            return Some(self.replace_primary_of_set(shard, &copies, has_majority));
        }
        // Of equal copies, the last one is chosen.
        let is_excluded = |replica: &Node| replica.reason(Question::Promotion) == Some(Reason::NoFailover);
        copies.compact_sort_by_key(|replica| !is_excluded(replica));
        let successor = match successor::best(
            copies.into_iter().filter_map(|replica| Some((replica, replica.replication?.data?))),
        ) {
            Some((successor, Ok(()))) => successor,
            Some((replica, Err(objection))) => {
                return Some(check_primary(format!(
                    "Its keys are not served. Start it again. Its best replica, {}, {objection}, so a promotion would lose \
                     writes.",
                    replica.address()
                )));
            }
            None => {
                let advice =
                    "Its keys are not served, and no replica is known to have them. Start it again, and check it.";
                // Without cluster mode, nobody confirms that a primary without replicas is down.
                let is_confirmed = self.snapshot.is_cluster || !shard.replicas.is_empty();
                return is_confirmed.then(|| check_primary(advice.to_owned()));
            }
        };
        let (advice, words) = match (self.snapshot.is_cluster || self.snapshot.group.is_some(), has_majority) {
            (true, true) => (
                "Its keys are not served. A replica should take over within seconds. If none does, promote this one.",
                "cluster failover force",
            ),
            (true, false) => (
                "Start it again. Only if it is gone for good, and not just cut off, promote this replica without a vote.",
                if self.snapshot.is_cluster {
                    "cluster failover takeover"
                } else {
                    "failover takeover accept-data-loss"
                },
            ),
            (false, _) => (
                "Start it again. If it is gone for good and no Sentinel acts, promote this replica.",
                "replicaof no one",
            ),
        };
        let remark = if is_excluded(successor) { " Its settings forbid an automatic failover." } else { "" };
        Some(Remedy::Risky(
            format!("{advice}{remark} Writes that it has not received are lost."),
            self.cli(successor, words),
        ))
    }

    /// The same for a shard with an in-sync set. Only a member among the `replicas` is sure to have all writes.
    fn replace_primary_of_set(&self, shard: &Shard, replicas: &[&Node], has_majority: bool) -> Remedy {
        let member = replicas.iter().find(|replica| replica.sync_set().is_some_and(|set| set.is_member));
        match (member, has_majority) {
            (Some(member), true) => {
                let advice = "Its keys are not served. A member of its in-sync set should take over within seconds. If \
                              none does, promote this one.";
                Remedy::Safe(advice.to_owned(), self.cli(member, "cluster failover force"))
            }
            (Some(member), false) => {
                let advice = "Start it again. Only if it is gone for good, and not just cut off, promote this replica \
                              without a vote. If it has left the in-sync set without knowing that, writes are lost.";
                Remedy::Risky(advice.to_owned(), self.cli(member, "cluster failover takeover accept-data-loss"))
            }
            (None, _) => {
                let advice = "Its keys are not served, and no member of its in-sync set answers. Start one. Only if their \
                              data are gone for good, send a replica CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS.";
                Remedy::Safe(advice.to_owned(), self.health(&name_of(&shard.primary)))
            }
        }
    }
}

/// Whether neither the monitor nor the cluster reaches the node.
fn is_lost(node: &Node) -> bool {
    matches!(node.status, Status::Suspected | Status::Failed) && is_silent(node)
}

/// Whether the monitor has asked the node in vain. One that answers BUSY is alive.
fn is_silent(node: &Node) -> bool {
    node.problem.is_some() && node.verdict.is_none()
}

fn name_of(node: &Node) -> String {
    if node.host.is_empty() { node.id.clone() } else { node.address() }
}
