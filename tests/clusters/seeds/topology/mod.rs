//! Topology lives: operators and orchestrators change the members, roles and owners of a small cluster, and make mistakes.
//! Nodes go for good. Afterwards the cluster must agree and serve without help, unless [`operator`] names a reason.
//!
//! There are no clients. A few keys are written before the events, and have reached all replicas by then.

mod members;
mod moves;
mod operator;
mod outcome;

use std::thread::sleep;
use std::time::Duration;

use super::administrator::order;
use super::clients::{SLOTS, tag};
use super::events::{Action, Repertoire, named};
use super::faults::{self, duration};
use super::history::{Ending, IncidentKind};
use super::plan::{Plan, Settings, spread};
use super::stage::{Phase, Stage};
use crate::cluster::{Cluster, Node};
use crate::linux::{self, Host, Link};
use crate::random::Random;

const MILLISECOND: Duration = Duration::from_millis(1);
/// `cluster-blacklist-ttl`, as in [`OPTIONS`].
const BAN: Duration = Duration::from_secs(3);

/// With the validity factor 0, a failover that is overdue does not become one that the manual excuses.
pub const OPTIONS: &str = "--cluster-replica-validity-factor 0 --cluster-blacklist-ttl 3";

pub const SETTINGS: &Settings = &[
    (75, &[("fsync-always", "--appendonly yes --appendfsync always")]),
    // No node may migrate, or only some.
    (55, &[("no-migration", "--cluster-allow-replica-migration no"), ("some-migration", "")]),
    (50, &[("partial-coverage", "--cluster-require-full-coverage no")]),
    (25, &[("handover", "--shutdown-on-sigterm failover")]),
    (25, &[("slow-network", "")]),
    // A fourth shard, which has no slot or one.
    (50, &[("empty-shard", ""), ("small-shard", "")]),
    // The first shard has two replicas.
    (35, &[("spare-replica", "")]),
    // One node cannot reach one or two others, from before the first event until after the first check.
    (12, &[("lasting-cut", "")]),
];

pub const ACTIONS: &[Action] = &[
    Action { name: "absence", run: absence },
    Action { name: "cut-pair", run: cut_pair },
    Action { name: "isolate", run: isolate },
    Action { name: "drop-packets", run: drop_packets },
    Action { name: "bump-epoch", run: |_, node, _| _ = order(node, "CLUSTER BUMPEPOCH") },
    Action { name: "promote", run: promote },
    Action { name: "depart", run: members::depart },
    Action { name: "replace", run: members::replace },
    Action { name: "swap-addresses", run: members::swap_addresses },
    Action { name: "meet", run: members::meet },
    Action { name: "forget", run: members::forget },
    Action { name: "cluster-reset", run: members::reset },
    Action { name: "setslot", run: moves::move_slot },
];

/// What the events have done that the last checks must know.
#[derive(Clone, Default)]
pub struct Notes {
    /// The ids that the operator has begun to `CLUSTER FORGET`.
    forgotten: Vec<String>,
    /// Nodes with a new id. They may have failed to join, or may never have been asked to.
    newcomers: Vec<Node>,
    /// Nodes that have forgotten all others in `CLUSTER RESET SOFT`.
    softly_reset: Vec<Node>,
    /// When each `CLUSTER MEET` was sent, and the indexes of its two nodes.
    meetings: Vec<(Duration, [usize; 2])>,
    departures_count: usize,
}

/// Actions that are listed more than once are drawn more often.
pub fn repertoire(has_lasting_cut: bool) -> Repertoire {
    let all = |names: &str| names.split_whitespace().map(named).collect();
    let (span_ms, cues) = (2500, &["Starting a failover election", "Failover election won", "Following the master"]);
    // Such a cut may cost the majority once a node has gone, and hides moves from one side.
    if has_lasting_cut {
        let (faults, operations) = (all("kill power stop pause reset"), all("failover promote promote bump-epoch"));
        return Repertoire { span_ms, faults, operations, cues, reactions: &["promote"], hasty_reactions: &[] };
    }
    Repertoire {
        span_ms,
        faults: all(
            "kill power stop absence absence new-address pause partition one-way reset cut-pair isolate isolate \
            drop-packets depart depart replace replace swap-addresses",
        ),
        operations: all(
            "failover promote promote bump-epoch replicate migrate setslot setslot setslot setslot meet meet \
            forget cluster-reset cluster-reset",
        ),
        cues,
        reactions: &["kill", "depart", "cut-pair", "promote", "bump-epoch", "setslot", "forget"],
        hasty_reactions: &[("Failover election won", "setslot")],
    }
}

/// Starts and joins the nodes. The primaries come first, then their replicas.
pub fn create_cluster(plan: &Plan) -> Cluster {
    let mut ranges = vec![Some(0..=5460), Some(5461..=10922), Some(10923..=16383)];
    if plan.has("small-shard") {
        ranges[0] = Some(1..=5460);
        ranges.push(Some(0..=0));
    } else if plan.has("empty-shard") {
        ranges.push(None);
    }
    let followed: Vec<usize> = (0..ranges.len()).chain(plan.has("spare-replica").then_some(0)).collect();
    let cluster = Cluster::unjoined(0, &plan.options());
    for index in 0..ranges.len() + followed.len() {
        cluster.start_node_with(if may_migrate(plan, index) { "" } else { "--cluster-allow-replica-migration no" });
    }
    cluster.join_with(&ranges, &followed);
    cluster
}

/// The value of `cluster-allow-replica-migration` on one of the first nodes.
fn may_migrate(plan: &Plan, index: usize) -> bool {
    let is_chosen = plan.has("some-migration") && plan.stream(&format!("migration of node-{index}")).chance(50);
    !plan.has("no-migration") && !is_chosen
}

pub fn live(plan: Plan) {
    let stage = Stage::new(create_cluster(&plan), plan);
    let beginning = outcome::Beginning::write_keys(&stage);
    let play = || {
        stage.play_events();
        stage.cluster.nodes().iter().for_each(stop_dropping_packets);
    };
    if stage.plan.has("lasting-cut") {
        let random = &mut stage.plan.stream("lasting-cut-nodes");
        let mut nodes = stage.cluster.nodes();
        let node = nodes.swap_remove(random.index(nodes.len()));
        let others: Vec<Node> =
            (0..1 + random.below(2)).map(|_| nodes.swap_remove(random.index(nodes.len()))).collect();
        stage.state().focus = stage.shard_of(&node);
        with_cut(&stage, &node, &others, || {
            play();
            outcome::check_service_across_cut(&stage);
        });
    } else {
        play();
    }
    stage.enter(Phase::Recovery);
    outcome::check(&stage, &beginning);
}

/// The keys of a slot. There are two, so that a move can stop between them.
fn keys_of(slot: u16) -> [String; 2] {
    ["first", "second"].map(|name| tag(slot) + name)
}

/// A slot with keys. It is often the only slot of the small shard.
fn pick_slot(stage: &Stage, random: &mut Random) -> u16 {
    if stage.plan.has("small-shard") && random.chance(60) { 0 } else { SLOTS[random.index(SLOTS.len())] }
}

// ---- faults ---------------------------------------------------------------------------------------------------------

/// A node is down for so long that it is replaced, and that more happens before it returns.
fn absence(stage: &Stage, node: &Node, random: &mut Random) {
    let downtime = spread(random, 2 * stage.plan.node_timeout(), 5 * stage.plan.node_timeout());
    faults::restart(stage, node, Ending::Kill, || sleep(downtime));
}

/// Runs `meanwhile` with the links between `node` and `others` down. What was sent over them is lost.
fn with_cut(stage: &Stage, node: &Node, others: &[Node], meanwhile: impl FnOnce()) {
    let names: Vec<String> = others.iter().map(Node::to_string).collect();
    linux::note(format_args!("between {node} and {}", names.join(" ")));
    let both_ways = |other: &Node| [(node.host, other.host), (other.host, node.host)];
    let pairs: Vec<(Host, Host)> = others.iter().flat_map(both_ways).collect();
    faults::with_spoiled_links(stage, &pairs, &Link { is_down: true, ..Link::default() }, || {
        meanwhile();
        others.iter().for_each(|other| node.host.reset_connections_with(other.host));
    });
}

fn cut_pair(stage: &Stage, node: &Node, random: &mut Random) {
    let (other, time) = (pick_other(stage, node, random), 2 * duration(stage, random));
    with_cut(stage, node, &[other], || sleep(time));
}

/// One node misses some events in its shard.
fn isolate(stage: &Stage, node: &Node, random: &mut Random) {
    let mut shard = stage.shard_of(node);
    shard.retain(|other| other != node);
    let Some(sibling) = shard.first() else { return };
    let mut others = stage.cluster.nodes();
    others.retain(|other| other != node);
    let mut names = vec![random.pick(&["bump-epoch", "bump-epoch", "setslot", "promote", "meet"])];
    names.extend(random.chance(60).then(|| random.pick(&["depart", "replace", "new-address"])));
    with_cut(stage, node, &others, || {
        for name in names {
            (named(name).run)(stage, sibling, random);
            sleep(spread(random, 200 * MILLISECOND, 1500 * MILLISECOND));
        }
    });
}

/// A node ignores one kind of the packets of the bus: PING, PONG, MEET, FAIL, a request for votes, a vote, or UPDATE.
fn drop_packets(stage: &Stage, node: &Node, random: &mut Random) {
    order(node, &format!("DEBUG DROP-CLUSTER-PACKET-FILTER {}", [0, 1, 2, 3, 5, 6, 7][random.index(7)]));
    sleep(duration(stage, random));
    stop_dropping_packets(node);
}

fn stop_dropping_packets(node: &Node) {
    _ = node.try_ask("DEBUG DROP-CLUSTER-PACKET-FILTER -1");
}

// ---- roles ----------------------------------------------------------------------------------------------------------

/// `CLUSTER FAILOVER FORCE` or `TAKEOVER` on a replica in the shard of `node`, whatever data it has.
fn promote(stage: &Stage, node: &Node, random: &mut Random) {
    let replicas = stage.roles().replicas_of(node.index, linux::now());
    let replica = stage.cluster.node(*replicas.get(random.index(replicas.len().max(1))).unwrap_or(&node.index));
    let (began, command) = (linux::now(), random.pick(&["CLUSTER FAILOVER TAKEOVER", "CLUSTER FAILOVER FORCE"]));
    linux::note(format_args!("to {replica}: {command}"));
    let has_data = replica.try_ask_all(&["INFO replication", command]).is_ok_and(|replies| {
        replies[1].is_error() || !["missing", "loading"].iter().any(|word| replies[0].text().contains(word))
    });
    if !has_data && replica.is_running() {
        stage.record(began, IncidentKind::Mistake { slot: None });
    }
}

/// Any node but `node`.
fn pick_other(stage: &Stage, node: &Node, random: &mut Random) -> Node {
    let mut others = stage.cluster.nodes();
    others.retain(|other| other != node);
    others.swap_remove(random.index(others.len()))
}
