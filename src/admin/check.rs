//! `check` and `info`: what a cluster has, and whether it is in order. Changes nothing.
//!
//! The verdicts are redis-cli's: nodes that answer must agree about the slots, no slot may be on its way, and every slot
//! must be served by a node that answers. The lines that say so begin with `[OK]` or `[ERR]`; those of a cluster in order are
//! word for word redis-cli's, because scripts look for them.
//!
//! The dashboard's findings follow as warnings (`monitor::once`). They do not change the exit code.

pub mod json;

use serde::Serialize;

use super::Failure;
use super::arguments::Settings;
use super::client::HostPort;
use super::databases;
use super::members::{Cluster, Member, nodes_table, short};
use super::monitor::model::{self, Severity};
use super::monitor::once;
use super::output::{Output, count, table};
use super::successor;
use super::topology::show_ranges;
use crate::base::hex::HexId;
use crate::base::slot::{SLOTS_COUNT, Slot, SlotSet};
use crate::base::sorting::CompactSort;

/// One verdict.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Finding {
    /// Which check has given it. Scripts read this name in the JSON document.
    name: &'static str,
    #[serde(rename = "ok")]
    is_ok: bool,
    message: String,
}

/// The verdicts of one check: one for each problem, or else one with the message `good`.
fn verdicts(name: &'static str, problems: impl IntoIterator<Item = String>, good: &str) -> Vec<Finding> {
    let mut findings: Vec<Finding> =
        problems.into_iter().map(|message| Finding { name, is_ok: false, message }).collect();
    if findings.is_empty() {
        findings.push(Finding { name, is_ok: true, message: good.to_owned() });
    }
    findings
}

/// Prints the cluster's nodes, every verdict, and the dashboard's findings other than notes.
///
/// # Errors
/// The entry does not answer, or a verdict is bad.
pub fn check(entry: &HostPort, search_owners: bool, settings: &Settings, output: &mut Output) -> Result<(), Failure> {
    let mut cluster = Cluster::load(entry, settings, output)?;
    output.line(&nodes_table(&cluster.members));
    let mut findings = findings_with_sets(&mut cluster);
    if search_owners {
        findings.extend(owners(&mut cluster)?);
    }
    for finding in &findings {
        output.line(&format!("[{}] {}", if finding.is_ok { "OK" } else { "ERR" }, finding.message));
    }
    successor::advice(&mut cluster).iter().for_each(|line| output.warning(line));
    warn_of_different_databases(&mut cluster, output);
    for finding in once::findings(entry, &mut cluster.members, &settings.tls_options) {
        if finding.severity != Severity::Note {
            output.warning(&warning_line(&finding));
        }
    }
    outcome(entry, &findings)
}

/// A finding as one line, with its advice and its command.
pub fn warning_line(finding: &model::Finding) -> String {
    let risk = if finding.can_lose_data { " (can lose data)" } else { "" };
    format!("{}. {} Command{risk}: {}", finding.title, finding.advice, finding.command)
}

/// Slots cannot move to a node that lacks one of their databases, and such a replica cannot follow.
fn warn_of_different_databases(cluster: &mut Cluster, output: &mut Output) {
    let configured = |member: &mut Member| Some((databases::configured(&mut member.client)?, member.name().to_owned()));
    let mut counts: Vec<(u64, String)> = cluster.members.iter_mut().filter_map(configured).collect();
    counts.compact_sort_by_key(|(count, _)| *count);
    let group = |same: &[(u64, String)]| {
        format!("{} on {}", same[0].0, Vec::from_iter(same.iter().map(|(_, name)| name.as_str())).join(", "))
    };
    let groups: Vec<String> = counts.chunk_by(|one, other| one.0 == other.0).map(group).collect();
    if groups.len() > 1 {
        output.warning(&format!(
            "cluster-databases differs: {}; a node cannot take over keys of a database that it lacks",
            groups.join("; ")
        ));
    }
}

/// Fails with the number of bad verdicts, if there are any.
fn outcome(entry: &HostPort, findings: &[Finding]) -> Result<(), Failure> {
    match bad(findings).len() {
        0 => Ok(()),
        number => {
            Err(Failure::line(format!("the cluster of {entry} is not in order: {}, see above", count(number, "error"))))
        }
    }
}

/// Prints what each primary has, and the sums.
///
/// # Errors
/// The entry does not answer, or a primary does not say how many keys it has.
pub fn info(entry: &HostPort, settings: &Settings, output: &mut Output) -> Result<(), Failure> {
    let mut cluster = Cluster::load(entry, settings, output)?;
    Failure::if_any(overview(&mut cluster, output))
}

/// Fails with the bad verdicts, if there are any.
///
/// # Errors
/// One line for each bad verdict.
pub fn must_be_in_order(cluster: &Cluster) -> Result<(), Failure> {
    Failure::if_any(bad(&findings(&cluster.members, false)))
}

fn bad(findings: &[Finding]) -> Vec<String> {
    findings.iter().filter(|finding| !finding.is_ok).map(|finding| finding.message.clone()).collect()
}

/// A table of the primaries, and the sums. Returns what went wrong on the way.
fn overview(cluster: &mut Cluster, output: &mut Output) -> Vec<String> {
    let (mut troubles, mut rows) = (Vec::new(), Vec::new());
    let mut keys_sum = 0_u64;
    let replicas: Vec<usize> = cluster.members.iter().map(|member| cluster.replicas_count(member.id())).collect();
    for (member, replicas) in cluster.members.iter_mut().zip(&replicas).filter(|(member, _)| member.is_primary()) {
        let keys = match member.keys_count() {
            Ok(keys) => {
                keys_sum = keys_sum.saturating_add(keys);
                keys.to_string()
            }
            Err(trouble) => {
                troubles.push(trouble.to_string());
                "?".to_owned()
            }
        };
        let slots = member.myself().slots_count().to_string();
        rows.push(vec![member.name().to_owned(), short(member.id()), keys, slots, replicas.to_string()]);
    }
    output.line(&table(&["Primary", "Id", "Keys", "Slots", "Replicas"], &rows));
    let replicas = cluster.members.iter().filter(|member| !member.is_primary()).count();
    let average = keys_sum as f64 / SLOTS_COUNT as f64;
    output.line(&format!(
        "{keys_sum} keys in {} with {}; {average:.2} keys per slot on average.",
        if rows.len() == 1 { "1 primary".to_owned() } else { format!("{} primaries", rows.len()) },
        count(replicas, "replica"),
    ));
    troubles
}

/// All verdicts, those on `replication-mode sync` included.
fn findings_with_sets(cluster: &mut Cluster) -> Vec<Finding> {
    let sets = sync_sets(cluster);
    let mut findings = findings(&cluster.members, !sets.is_empty());
    findings.extend(sets);
    findings
}

/// The verdicts on what the members said last.
fn findings(members: &[Member], is_sync: bool) -> Vec<Finding> {
    let mut findings = verdicts("agreement", disagreements(members), "All nodes agree about slots configuration.");
    findings.extend(verdicts("open_slots", members.iter().flat_map(open_slots), "No slot is migrating or importing."));
    let served: SlotSet = members.iter().flat_map(|member| member.myself().served()).collect();
    let is_there = |id: HexId| members.iter().any(|member| member.id() == id);
    let has_heir = members.iter().filter_map(|member| member.myself().primary).any(|primary| !is_there(primary));
    let remedy = match (is_sync, has_heir) {
        (true, _) => {
            "only a member of their in-sync set can take over: start one; 'slotcore cluster fix' names the other choices"
        }
        (false, true) => {
            "a replica takes over from a primary that has failed: look again in a moment; if it does not, start the primary again"
        }
        (false, false) => "start their node; if it is lost for good, 'slotcore cluster fix' gives them to others",
    };
    findings.extend(verdicts("coverage", uncovered(&served, remedy), &format!("All {SLOTS_COUNT} slots covered.")));
    findings
}

/// With `replication-mode sync`: whether each primary with slots leads an in-sync set. No verdict without that mode.
fn sync_sets(cluster: &mut Cluster) -> Vec<Finding> {
    let silent = cluster.missing.iter().filter(|missing| !missing.node.slots.is_empty());
    let mut problems = Vec::from_iter(silent.map(|primary| format!("the primary {} does not answer", primary.name())));
    let mut is_used = false;
    for member in cluster.members.iter_mut().filter(|member| member.myself().slots_count() > 0) {
        let info = member.replication().unwrap_or_default();
        let (name, reason) = (member.name(), info.text("sync_reason"));
        is_used |= !info.text("sync_state").is_empty();
        problems.extend(match info.text("sync_state") {
            "pending" => Some(format!("{name} does not replicate synchronously yet: {reason}")),
            "no-member" => Some(format!(
                "the shard of {name} is down: {reason}; start one, or send the node with the most data \
                 CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS"
            )),
            _ => None,
        });
    }
    if is_used { verdicts("in_sync_sets", problems, "All shards replicate synchronously.") } else { Vec::new() }
}

/// One line for each member whose map of the slots is not the first's.
fn disagreements(members: &[Member]) -> Vec<String> {
    let Some((first, others)) = members.split_first() else { return Vec::new() };
    let map = first.view.slot_map();
    let differ = others.iter().filter(|member| member.view.slot_map() != map);
    let line = |member: &Member| {
        format!(
            "{} and {} do not agree about who serves which slots; if that stays, compare their CLUSTER NODES",
            member.name(),
            first.name()
        )
    };
    differ.map(line).collect()
}

fn open_slots(member: &Member) -> Vec<String> {
    let myself = member.myself();
    let kinds = [("migrating to", &myself.migrating), ("importing from", &myself.importing)];
    let open = kinds.into_iter().flat_map(|(kind, slots)| slots.iter().map(move |(slot, peer)| (kind, slot, peer)));
    open.map(|(kind, slot, peer)| {
        let name = member.name();
        format!("{name} has slot {slot} {kind} {peer}; finish the move, or send it CLUSTER SETSLOT {slot} STABLE")
    })
    .collect()
}

/// Names the slots that are not served, if there are any.
fn uncovered(served: &SlotSet, remedy: &str) -> Option<String> {
    let lost = SlotSet::full().without(served);
    let number = lost.count();
    let ranges = show_ranges(lost.ranges());
    (number > 0)
        .then(|| format!("{number} of {SLOTS_COUNT} slots are served by no node that answers: {ranges}; {remedy}"))
}

/// Slots whose keys lie on more than one primary.
fn owners(cluster: &mut Cluster) -> Result<Vec<Finding>, Failure> {
    let mut holders: Vec<Vec<String>> = vec![Vec::new(); SLOTS_COUNT];
    let slots: Vec<Slot> = Slot::all().collect();
    for member in cluster.members.iter_mut().filter(|member| member.is_primary()) {
        let serves: SlotSet = member.myself().served().collect();
        let counts = databases::keys_of_slots(&mut member.client, &slots)?;
        for ((slot, keys), holders) in Slot::all().zip(counts).zip(&mut holders) {
            if serves.contains(slot) || keys > 0 {
                holders.push(member.name().to_owned());
            }
        }
    }
    let several = Slot::all().zip(&holders).filter(|(_, holders)| holders.len() > 1);
    let problems = several.map(|(slot, holders)| {
        format!("slot {slot} is served or has keys on {}; move its keys to its node with MIGRATE", holders.join(", "))
    });
    Ok(verdicts("owners", problems, "No slot has keys on several primaries."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_that_nobody_serves_are_named() {
        assert_eq!(uncovered(&SlotSet::full(), "start their node"), None);
        let mut served = SlotSet::full();
        for slot in [7, 100, 101, 102] {
            served.remove(Slot::new(slot));
        }
        let line = uncovered(&served, "start their node").unwrap();
        assert!(line.starts_with("4 of 16384 slots") && line.contains(": 7,100-102;"), "{line}");
    }
}
