//! The rules that turn a picture of a cluster into findings, each with the command that mends it. Pure.

mod bus;
mod differences;
mod group;
mod guards;
mod outages;
mod refusals;
mod set_aside;

use super::model::{Finding, Node, Severity, Shard, Snapshot, Stats, Status, slots_count};
use crate::admin::output::{count, duration};
use crate::base::slot::SLOTS_COUNT;
use crate::base::sorting::CompactSort;
use crate::base::system_memory::{MAXMEMORY_ADVISED_PERCENT, is_maxmemory_unsafe};
use crate::base::verdict::{Question, Reason};

/// The share of `maxmemory` or `maxclients` from which a node is near its limit.
const NEAR_LIMIT: f64 = 0.9;
const DAY_S: u64 = 86_400;
const CERTIFICATE_WARNING_S: u64 = 30 * DAY_S;
const CERTIFICATE_CRITICAL_S: u64 = 7 * DAY_S;
const LAG_WARNING_S: u64 = 10;
/// Open slots in which no key has moved for this long were left by a move that broke off.
const OPEN_SLOT_IDLE_S: u64 = 15;
/// A primary with this many times its even share of the slots makes the cluster uneven.
const UNEVEN: f64 = 1.2;

struct Findings<'a> {
    snapshot: &'a Snapshot,
    /// The options for TLS, each after a blank.
    tls: &'a str,
    /// For `slotcore cluster check`: the ids of the nodes that have answered it.
    checked: Option<&'a [String]>,
    found: Vec<Finding>,
}

/// Returns the findings, the most severe first. `tls` has the options for TLS that their commands need.
pub fn find(snapshot: &Snapshot, tls: &str) -> Vec<Finding> {
    apply_rules(Findings { snapshot, tls, checked: None, found: Vec::new() })
}

/// Like [`find`], without what `slotcore cluster check` says itself: slots without an owner, primaries without
/// an in-sync set, and nodes that have not answered it. `checked` has the ids of those that have.
pub fn find_for_check(snapshot: &Snapshot, tls: &str, checked: &[String]) -> Vec<Finding> {
    apply_rules(Findings { snapshot, tls, checked: Some(checked), found: Vec::new() })
}

/// Returns only the findings about users, functions and directives that differ between nodes.
pub fn find_differences(snapshot: &Snapshot, tls: &str) -> Vec<Finding> {
    let mut findings = Findings { snapshot, tls, checked: None, found: Vec::new() };
    findings.check_differences();
    findings.found
}

fn apply_rules(mut findings: Findings<'_>) -> Vec<Finding> {
    let snapshot = findings.snapshot;
    // Within one severity, findings keep this order. A node that is down comes first, as the cause of the others.
    findings.check_outages();
    findings.check_group();
    findings.check_bus();
    findings.check_slots();
    findings.check_verdicts();
    findings.check_guards();
    for shard in &snapshot.shards {
        findings.check_replicas(shard);
        findings.check_sync_mode(shard);
        for node in shard.nodes() {
            findings.check_replication(node, &shard.primary);
            if let Some(stats) = &node.stats {
                findings.check_limits(node, stats);
                findings.check_files(node, stats);
                findings.check_set_aside(node, &stats.failures.set_aside);
            }
        }
    }
    findings.check_differences();
    findings.check_hosts();
    findings.check_zones();
    findings.found.compact_sort_by_key(|finding| finding.severity);
    findings.found
}

impl Findings<'_> {
    fn add(&mut self, severity: Severity, title: String, advice: &str, command: String) {
        self.found.push(Finding { severity, title, advice: advice.to_owned(), command, can_lose_data: false });
    }

    /// Like `add`, for a command that can lose data. `advice` must say which.
    fn add_risky(&mut self, severity: Severity, title: String, advice: &str, command: String) {
        self.found.push(Finding { severity, title, advice: advice.to_owned(), command, can_lose_data: true });
    }

    fn is_for_check(&self) -> bool {
        self.checked.is_some()
    }

    fn cli(&self, node: &Node, words: &str) -> String {
        format!("redis-cli{} -h {} -p {} {words}", self.tls, node.host, node.port)
    }

    /// Returns a command line of `slotcore cluster`, in which `{}` is the address of a node that answers.
    fn tool(&self, words: &str) -> String {
        let node = self.snapshot.nodes().find(|node| node.status == Status::Up);
        let address = node.map_or_else(|| self.snapshot.entry.clone(), Node::address);
        format!("slotcore cluster {}{}", words.replace("{}", &address), self.tls)
    }

    fn check_slots(&mut self) {
        let snapshot = self.snapshot;
        let unassigned = slots_count(&snapshot.unassigned);
        if unassigned > 0 && self.is_for_check() {
            return;
        }
        if unassigned == SLOTS_COUNT {
            let advice = "The nodes refuse all requests for keys until they are made a cluster.";
            let command = self.tool("create {} OTHER_NODES --cluster-replicas 1");
            return self.add(Severity::Critical, "No slot has an owner".to_owned(), advice, command);
        }
        if unassigned > 0 {
            let title = format!("No node serves {}", count(unassigned, "slot"));
            let advice = "Requests for these slots fail, and by default all others too. If their last owner can come back, start it. \
                          Otherwise give them to primaries, without the keys that it had.";
            self.add_risky(Severity::Critical, title, advice, self.tool("fix {}"));
        }
        for open in snapshot.moves.iter().filter(|step| step.is_open && step.idle_s >= OPEN_SLOT_IDLE_S) {
            let slots = count(slots_count(&open.slots), "open slot");
            let title = format!("{slots} between {} and {}", open.from, open.to);
            let advice = "No key has moved for a while. If no tool is at work there, finish the move.";
            self.add(Severity::Warning, title, advice, self.tool("fix {}"));
        }
        if !snapshot.is_cluster || !snapshot.moves.is_empty() {
            return;
        }
        let serving = snapshot.shards.iter().filter(|shard| !shard.slots.is_empty());
        let (most, serving) = (serving.clone().map(Shard::slots_count).max().unwrap_or(0), serving.count());
        if (most * serving) as f64 > UNEVEN * SLOTS_COUNT as f64 {
            let advice = "The primary with the most slots is likely to reach its limits first.";
            self.add(Severity::Note, "The slots are spread unevenly".to_owned(), advice, self.tool("rebalance {}"));
        }
        for spare in self.spare_primaries().collect::<Vec<_>>() {
            let advice = "Give it its share of the slots, or make it a replica.";
            let command = self.tool("rebalance {} --cluster-use-empty-masters");
            self.add(Severity::Note, format!("{spare} is a primary without slots"), advice, command);
        }
    }

    /// Returns the addresses of the working primaries of a cluster that serve no slots.
    fn spare_primaries(&self) -> impl Iterator<Item = String> {
        let empty = self.snapshot.shards.iter().filter(|shard| shard.slots.is_empty()).map(|shard| &shard.primary);
        empty.filter(|node| node.status == Status::Up && !node.is_replica).map(Node::address)
    }

    /// Whether the shard has data to lose.
    fn serves(&self, shard: &Shard) -> bool {
        !shard.primary.is_replica && (!self.snapshot.is_cluster || !shard.slots.is_empty())
    }

    /// Returns the command that gives `primary` one more replica.
    fn add_replica(&self, primary: &Node) -> String {
        match self.snapshot.is_cluster {
            true => {
                self.tool(&format!("add-node NEW_HOST:PORT {{}} --cluster-replica --cluster-master-id {}", primary.id))
            }
            false if self.snapshot.group.is_some() => {
                "ssh NEW_HOST slotcore COPY_OF_A_MEMBERS_CONFIGURATION".to_owned()
            }
            false => format!("redis-cli{} -h NEW_HOST -p PORT replicaof {} {}", self.tls, primary.host, primary.port),
        }
    }

    fn check_replicas(&mut self, shard: &Shard) {
        let primary = &shard.primary;
        // Without cluster mode, nobody else says whether a replica that does not answer us is alive.
        let is_gone = |node: &Node| {
            let is_unfit = node.reason(Question::Promotion).is_some_and(|reason| reason != Reason::Primary);
            node.status == Status::Failed
                || is_unfit && node.replication.is_some_and(|of| !of.is_syncing && !of.is_catching_up())
        };
        if self.serves(shard) && primary.status == Status::Up && shard.replicas.iter().all(is_gone) {
            let severity = if self.snapshot.is_cluster { Severity::Warning } else { Severity::Note };
            let title = format!(
                "{} has no {}replica",
                primary.address(),
                if shard.replicas.is_empty() { "" } else { "working " }
            );
            let advice =
                "If this primary fails, no node can take over. Start an empty node on another host, and add it.";
            self.add(severity, title, advice, self.add_replica(primary));
        }
    }

    /// Warns of a primary that has `replication-mode sync`, but no in-sync set.
    fn check_sync_mode(&mut self, shard: &Shard) {
        if self.is_for_check() {
            return;
        }
        let primary = &shard.primary;
        if let Some(set) = primary.sync.as_ref().filter(|set| !set.pending_reason.is_empty() && self.serves(shard)) {
            let title = format!("{} does not replicate synchronously yet", primary.address());
            let advice = format!("A failover can still lose acknowledged writes: {}.", set.pending_reason);
            self.add(Severity::Warning, title, &advice, self.cli(primary, "info replication"));
        }
    }

    /// Warns of each shard that lies in one zone, if there are several. A shard on one host has its own warning.
    fn check_zones(&mut self) {
        let snapshot = self.snapshot;
        for shard in &snapshot.shards {
            let primary = &shard.primary;
            let Some(zone) = primary.zone() else { continue };
            let is_at_risk = self.serves(shard)
                && shard.replicas.iter().all(|replica| replica.zone() == Some(zone))
                && shard.replicas.iter().any(|replica| !is_same_host(replica, primary))
                && snapshot.nodes().filter_map(Node::zone).any(|other| other != zone);
            if is_at_risk {
                let title = format!("{} and its replicas run in one zone, {zone}", primary.address());
                let advice = "If that zone fails, the shard is lost. Add a replica in another zone.";
                self.add(Severity::Warning, title, advice, self.add_replica(primary));
            }
        }
    }

    fn check_hosts(&mut self) {
        let snapshot = self.snapshot;
        let is_at_risk = |shard: &&Shard| {
            let is_beside = |replica: &Node| is_same_host(replica, &shard.primary);
            self.serves(shard) && !shard.replicas.is_empty() && shard.replicas.iter().all(is_beside)
        };
        let at_risk: Vec<&Node> = snapshot.shards.iter().filter(is_at_risk).map(|shard| &shard.primary).collect();
        let Some(first) = at_risk.first() else { return };
        if snapshot.nodes().all(|node| is_same_host(node, first)) {
            let advice = "That is fine for development. In production, give each primary a replica on another host.";
            return self.add(Severity::Note, "All nodes run on one host".to_owned(), advice, self.add_replica(first));
        }
        for primary in at_risk {
            let title = format!("{} and its replicas run on one host", primary.address());
            let advice = "If that host fails, the shard is lost. Add a replica on another host.";
            self.add(Severity::Warning, title, advice, self.add_replica(primary));
        }
    }

    fn check_replication(&mut self, node: &Node, primary: &Node) {
        let Some(replication) = node.replication else { return };
        let (address, command) = (node.address(), self.cli(node, "info replication"));
        let buffer = replication.full_sync.buffer();
        let is_late = replication.lag_s.is_some_and(|lag_s| lag_s >= LAG_WARNING_S);
        if replication.is_syncing {
            let buffer = buffer.map_or_else(String::new, |buffer| format!(", {buffer}"));
            let title = format!("{address} is in a full synchronisation: {}{buffer}", replication.full_sync.progress());
            let advice = "It cannot take over until it has all data.";
            self.add(Severity::Note, title, advice, command);
        } else if let Some(buffer) = buffer.filter(|_| replication.is_catching_up()) {
            let title = format!("{address} catches up after a full synchronisation: {buffer}");
            let advice =
                "Its reads are stale until it has applied these writes. If they grow, check its CPU and its disk.";
            self.add(if is_late { Severity::Warning } else { Severity::Note }, title, advice, command);
        } else if replication.is_halted() {
            let title = format!("{address} has halted at a command that it cannot apply");
            let advice = "It gets no writes, and a promotion would lose them. INFO names the command. Remove the cause, and \
                          synchronise it again, which replaces its data with those of the primary.";
            let follow = match self.snapshot.is_cluster {
                true => format!("cluster replicate {}", primary.id),
                false => format!("replicaof {} {}", primary.host, primary.port),
            };
            self.add_risky(Severity::Warning, title, advice, self.cli(node, &follow));
        } else if !replication.is_link_up && node.reason(Question::Reads) != Some(Reason::LinkDown) {
            let advice = "It gets no writes. Its log says why: often the primary is down, or masterauth is wrong.";
            self.add(Severity::Warning, format!("{address} has no link to its primary"), advice, command);
        } else if let Some(lag_s) = replication.lag_s.filter(|_| is_late && replication.is_link_up) {
            let title = format!("{address} lags {} behind its primary", duration(lag_s as f64));
            let advice = "A failover now would lose these writes. Check its CPU, its slow log and the network.";
            self.add(Severity::Warning, title, advice, self.cli(node, "slowlog get"));
        }
    }

    fn check_limits(&mut self, node: &Node, stats: &Stats) {
        let address = node.address();
        let share = |used: f64, limit: u64| Some(used / limit as f64).filter(|share| limit > 0 && *share >= NEAR_LIMIT);
        // A replica ignores its limit, and its primary has the finding.
        let memory = stats
            .counted_bytes()
            .filter(|_| !node.is_replica && node.reason(Question::Writes) != Some(Reason::OutOfMemory));
        if let Some(share) = memory.and_then(|used| share(used, stats.memory_max_bytes)) {
            let (severity, advice) = match stats.memory_policy.as_str() {
                "noeviction" => {
                    (Severity::Critical, "At the limit, writes fail. Raise it if the host has room, or add a shard.")
                }
                policy if policy.starts_with("volatile") => (
                    Severity::Warning,
                    "At the limit, keys with an expiry are evicted, and then writes fail. Raise it if the host has room.",
                ),
                _ => (
                    Severity::Note,
                    "At the limit, keys are evicted. That is normal for a cache; else raise the limit.",
                ),
            };
            let title = format!("{address} uses {:.0} % of its maxmemory", share * 100.0);
            let raised_mb = (stats.memory_max_bytes as f64 * share.max(1.0) * 1.5 / f64::from(1 << 20)).ceil();
            self.add(severity, title, advice, self.cli(node, &format!("config set maxmemory {raised_mb}mb")));
        }
        if stats.process.container_limit_bytes > 0
            && is_maxmemory_unsafe(stats.memory_max_bytes, stats.process.container_limit_bytes)
        {
            let fault = if stats.memory_max_bytes == 0 { "no maxmemory" } else { "too high a maxmemory" };
            let title =
                format!("{address} has {fault} for its container of {} MiB", stats.process.container_limit_bytes >> 20);
            let advice = "The kernel kills or throttles a node above its container's limit. Leave room for buffers. \
                          If the data are larger than the new limit, keys are evicted or writes fail.";
            let command = self.cli(node, &format!("config set maxmemory {MAXMEMORY_ADVISED_PERCENT}%"));
            self.add_risky(Severity::Warning, title, advice, command);
        }
        if share(stats.clients as f64, stats.clients_max).is_some() {
            let title = format!("{address} has {} of at most {} clients", stats.clients, stats.clients_max);
            let advice =
                "At the limit, new connections are refused. Look for a client that leaks them, or raise the limit.";
            let command = self.cli(node, &format!("config set maxclients {}", stats.clients_max.saturating_mul(2)));
            self.add(Severity::Warning, title, advice, command);
        }
    }

    fn check_files(&mut self, node: &Node, stats: &Stats) {
        let address = node.address();
        if let Some(left_s) = stats.certificate_left_s.filter(|left_s| *left_s < CERTIFICATE_WARNING_S) {
            let severity = if left_s < CERTIFICATE_CRITICAL_S { Severity::Critical } else { Severity::Warning };
            let when = match left_s {
                0 => "has expired".to_owned(),
                1..DAY_S => format!("expires in {}", duration(left_s as f64)),
                _ => format!("expires in {}", count((left_s / DAY_S) as usize, "day")),
            };
            let advice = "New connections fail after that. INFO names the certificate. Replace its file, and load it.";
            let command = self.cli(node, "config set tls-cert-file CERTIFICATE tls-key-file KEY");
            self.add(severity, format!("A certificate of {address} {when}"), advice, command);
        }
        if stats.failures.has_aof_write_failed {
            let advice = "The node refuses writes. Free space in its folder: it then continues by itself.";
            let command = self.cli(node, "config get dir");
            self.add(Severity::Critical, format!("{address} cannot write its append-only file"), advice, command);
        }
        if stats.failures.has_save_failed {
            let refuses = node.reason(Question::Writes) == Some(Reason::SaveFailed);
            let effect = if refuses { "The node refuses writes." } else { "A restart would lose the newer writes." };
            let advice = &format!("{effect} Its log has the cause. Remove that, and save again.");
            self.add(
                Severity::Critical,
                format!("The last snapshot of {address} has failed"),
                advice,
                self.cli(node, "bgsave"),
            );
        }
    }
}

/// Whether two nodes have the same host name or address. All loopback addresses are one host. Nodes in
/// different zones are not on one host, also if one load balancer leads to both.
fn is_same_host(one: &Node, other: &Node) -> bool {
    let is_local = |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
    let zones_differ = one.zone().zip(other.zone()).is_some_and(|(one, other)| one != other);
    // The user may have given one node under another name.
    let has_same_ip = !one.ip.is_empty() && one.ip == other.ip;
    !zones_differ && (has_same_ip || one.host == other.host || is_local(&one.host) && is_local(&other.host))
}
