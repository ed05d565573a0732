//! What all running members of a cluster say about it, and whether they agree.
//!
//! Each node is the authority on its own role, slots and shard. A node that has gone for good cannot speak for itself, so
//! the others need only agree that it has failed and has no slots. One that has joined later may never hear of it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use slotcore::base::slot::SLOTS_COUNT;

use super::node::PORT;
use super::view::{self, Member};
use super::{Node, Value};

const QUESTIONS: [&str; 6] =
    ["CLUSTER NODES", "CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER MYSHARDID", "CLUSTER INFO", "INFO replication"];

pub struct Survey {
    pub reports: Vec<Report>,
}

/// The answers of one node.
pub struct Report {
    pub node: Node,
    /// The node's own line of `view`.
    pub myself: Member,
    /// `CLUSTER NODES`.
    pub view: Vec<Member>,
    pub shard_id: String,
    slots: Value,
    shards: Value,
    /// The lines of `CLUSTER INFO` and `INFO replication`.
    fields: String,
}

impl Report {
    fn take(node: &Node) -> Option<Report> {
        let replies = node.try_ask_all(&QUESTIONS).ok().filter(|replies| !replies.iter().any(Value::is_error))?;
        let [nodes, slots, shards, shard_id, cluster, replication] = replies.try_into().ok()?;
        let view = view::parse(&nodes.text());
        let myself = view.iter().find(|member| member.has_flag("myself")).expect("a node knows itself").clone();
        let fields = cluster.text() + &replication.text();
        Some(Report { node: node.clone(), myself, view, shard_id: shard_id.text(), slots, shards, fields })
    }

    /// A field of `CLUSTER INFO` or `INFO replication`.
    pub fn field(&self, name: &str) -> Option<&str> {
        self.fields.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    /// This node's line about the node with this id.
    pub fn line_of(&self, id: &str) -> Option<&Member> {
        self.view.iter().find(|member| member.id == id)
    }

    fn complain(&self, kind: &str, details: impl std::fmt::Display) -> Result<(), String> {
        Err(format!("{kind}: {} {details}\nIt sees{}", self.node, view::lines(&self.view)))
    }
}

impl Survey {
    /// # Errors
    /// A node does not answer.
    pub fn take(nodes: &[Node]) -> Result<Survey, String> {
        let reports = nodes.iter().map(|node| Report::take(node).ok_or_else(|| format!("{node} does not answer")));
        Ok(Survey { reports: reports.collect::<Result<_, _>>()? })
    }

    pub fn nodes(&self) -> Vec<Node> {
        self.reports.iter().map(|report| report.node.clone()).collect()
    }

    /// The report of the node with this id. `None` if that node has gone.
    pub fn report_of(&self, id: &str) -> Option<&Report> {
        self.reports.iter().find(|report| report.myself.id == id)
    }

    /// The nodes that say that they are primaries.
    pub fn primaries(&self) -> impl Iterator<Item = &Report> {
        self.reports.iter().filter(|report| report.myself.is_primary())
    }

    /// The nodes that say that they are replicas of the node with this id.
    pub fn replicas_of(&self, id: &str) -> impl Iterator<Item = &Report> {
        self.reports.iter().filter(move |report| report.myself.primary_id.as_deref() == Some(id))
    }

    /// The slots that no node claims for itself.
    pub fn unclaimed_slots(&self) -> Vec<u16> {
        let mut is_claimed = vec![false; SLOTS_COUNT];
        for range in self.reports.iter().flat_map(|report| &report.myself.slots) {
            is_claimed[usize::from(*range.start())..=usize::from(*range.end())].fill(true);
        }
        (0..).zip(is_claimed).filter(|(_, is_claimed)| !is_claimed).map(|(slot, _)| slot).collect()
    }

    /// Whether all nodes agree on members, addresses, roles, shards and owners, in `CLUSTER NODES`, `SLOTS` and `SHARDS`.
    /// Each slot has exactly one owner then, and each replica has its link to the primary of its shard.
    ///
    /// # Errors
    /// The first thing that is not so. Its kind stands before the first colon.
    pub fn check_agreement(&self) -> Result<(), String> {
        self.reports.iter().try_for_each(|report| self.check_own_role(report))?;
        let own_lines = || view::lines(self.reports.iter().map(|report| &report.myself));
        let claimed_count: usize = self.reports.iter().map(|report| report.myself.slots_count()).sum();
        if claimed_count != SLOTS_COUNT {
            return Err(format!("not every slot has one owner: the nodes claim {claimed_count}{}", own_lines()));
        }
        for check in [Survey::check_nodes, Survey::check_slots, Survey::check_shards, Survey::check_health] {
            let result = self.reports.iter().try_for_each(|report| check(self, report));
            result.map_err(|why| format!("{why}\nThe nodes say of themselves{}", own_lines()))?;
        }
        Ok(())
    }

    /// Each shard has one primary, which runs, and which all other nodes of the shard follow.
    fn check_own_role(&self, report: &Report) -> Result<(), String> {
        let Some(id) = &report.myself.primary_id else {
            let is_rival = |other: &&Report| other.node != report.node && other.shard_id == report.shard_id;
            return match self.primaries().find(is_rival) {
                Some(rival) => report.complain("a shard has two primaries", format_args!("and {}", rival.node)),
                None => Ok(()),
            };
        };
        let follows = format!("follows {id}");
        match self.report_of(id) {
            None => report.complain("a replica stays with a primary that has gone", follows),
            Some(other) if !other.myself.is_primary() => report.complain("a replica follows a replica", follows),
            Some(other) if other.shard_id != report.shard_id => {
                report.complain("a replica is not in its primary's shard", follows)
            }
            Some(_) => Ok(()),
        }
    }

    fn check_nodes(&self, report: &Report) -> Result<(), String> {
        for other in &self.reports {
            let kind = match report.line_of(&other.myself.id) {
                None => "a member is unknown",
                Some(seen) if seen.address != other.node.address().to_string() => "a member has a wrong address",
                Some(seen) if !seen.is_healthy() => "a running member counts as failing",
                Some(seen) if seen.primary_id != other.myself.primary_id => "a member has a wrong role",
                Some(seen) if seen.slots != other.myself.slots => "a member has wrong slots",
                Some(_) => continue,
            };
            return report.complain(kind, format_args!("about {}", other.node));
        }
        let mut absent = report.view.iter().filter(|seen| self.report_of(&seen.id).is_none());
        match absent.find(|seen| !seen.has_flag("fail") || !seen.slots.is_empty()) {
            Some(seen) => report.complain("a node that has gone still counts", format_args!("about {}", seen.id)),
            None => Ok(()),
        }
    }

    /// `CLUSTER SLOTS` lists each primary with its slots and its running replicas, and is the same on all nodes.
    fn check_slots(&self, report: &Report) -> Result<(), String> {
        let mut listed = Listing::new();
        for entry in report.slots.items() {
            let (range, nodes) = entry.items().split_at(2);
            let node = |(place, node): (usize, &Value)| ListedNode {
                id: node.items()[2].text(),
                ip: node.items()[0].text(),
                is_primary: place == 0,
            };
            listed.entry(nodes.iter().enumerate().map(node).collect()).or_default().push(slot_range(range));
        }
        let mut expected = self.shards();
        expected.retain(|_, slots| !slots.is_empty());
        compare(report, "SLOTS differs from NODES", listed, &expected)?;
        let first = &self.reports[0];
        // With core ports, a node tells the others of only so many slots that have changed their core.
        let has_core_ports = |report: &Report| {
            let mut nodes = report.slots.items().iter().flat_map(|entry| &entry.items()[2..]);
            nodes.any(|node| node.items()[1].integer() != i64::from(PORT))
        };
        if report.slots != first.slots && !has_core_ports(first) {
            let details = format!("has {}\n{} has {}", report.slots, first.node, first.slots);
            return report.complain("SLOTS differs between nodes", details);
        }
        Ok(())
    }

    /// `CLUSTER SHARDS` lists each shard with its slots and its running nodes. Other nodes have the health `fail`.
    fn check_shards(&self, report: &Report) -> Result<(), String> {
        let mut listed = Listing::new();
        for shard in report.shards.items() {
            let list = |name| shard.field(name).expect("a field of a shard").items();
            let text = |node: &Value, name| node.field(name).expect("a field of a node").text();
            let working = list("nodes").iter().filter(|node| text(node, "health") != "fail");
            let nodes: BTreeSet<ListedNode> = working
                .map(|node| ListedNode {
                    id: text(node, "id"),
                    ip: text(node, "endpoint"),
                    is_primary: text(node, "role") == "master",
                })
                .collect();
            if !nodes.is_empty() || !list("slots").is_empty() {
                listed.entry(nodes).or_default().extend(list("slots").chunks(2).map(slot_range));
            }
        }
        compare(report, "SHARDS differs from NODES", listed, &self.shards())
    }

    fn check_health(&self, report: &Report) -> Result<(), String> {
        if report.field("cluster_state") != Some("ok") {
            return report.complain("the cluster is down", "says so");
        }
        let Some(primary) = report.myself.primary_id.as_ref().and_then(|id| self.report_of(id)) else { return Ok(()) };
        let link = (report.field("master_host"), report.field("master_link_status"));
        if link != (Some(primary.node.host.ip().to_string().as_str()), Some("up")) {
            return report.complain("a replica has no link to its primary", format_args!("has {link:?}"));
        }
        Ok(())
    }

    /// The shards, by what the nodes say of themselves.
    fn shards(&self) -> Listing {
        let listed = |report: &Report| ListedNode {
            id: report.myself.id.clone(),
            ip: report.node.host.ip().to_string(),
            is_primary: report.myself.is_primary(),
        };
        let shard = |primary: &Report| {
            let replicas = self.replicas_of(&primary.myself.id).map(listed);
            (replicas.chain([listed(primary)]).collect(), primary.myself.slots.clone())
        };
        self.primaries().map(shard).collect()
    }
}

/// The nodes of each shard, with its slots.
type Listing = BTreeMap<BTreeSet<ListedNode>, Vec<RangeInclusive<u16>>>;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ListedNode {
    id: String,
    ip: String,
    is_primary: bool,
}

fn slot_range(ends: &[Value]) -> RangeInclusive<u16> {
    let slot = |value: &Value| u16::try_from(value.integer()).expect("a slot");
    slot(&ends[0])..=slot(&ends[1])
}

/// With core ports, a shard is listed in one piece for each core. So adjacent ranges are joined first.
fn compare(report: &Report, kind: &str, mut listed: Listing, expected: &Listing) -> Result<(), String> {
    for ranges in listed.values_mut() {
        ranges.sort_by_key(|range| *range.start());
        let runs = ranges.chunk_by(|range, next| range.end() + 1 == *next.start());
        *ranges = runs.map(|run| *run[0].start()..=*run[run.len() - 1].end()).collect();
    }
    if listed != *expected {
        return report.complain(kind, format_args!("lists {listed:?}\ninstead of {expected:?}"));
    }
    Ok(())
}
