//! Lives of a failover group: the faults and clients of data lives, with changes of members.
//!
//! No two members ever serve in one epoch. With `replication-mode sync` nothing is lost and no read is stale, unless no
//! member of the in-sync set has kept its data. The operator then accepts the loss, as in the [`sync`] lives.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use super::administrator::order;
use super::events::{Action, Repertoire, named};
use super::history::{Ending, IncidentKind};
use super::plan::{Plan, Settings};
use super::stage::Stage;
use super::{checks, clients, faults, play_and_recover, sync};
use crate::cluster::group::{GROUP_PORT, NAME, SENTINEL_PORT};
use crate::cluster::{Client, Cluster, Node, PORT, eventually};
use crate::linux;
use crate::random::Random;

/// Beside those of data lives.
pub const SETTINGS: &Settings = &[
    (65, &[("sync", sync::OPTIONS)]),
    (25, &[("five-members", "")]),
    (30, &[("witness", "")]),
    (70, &[("plain-keys", "")]),
];

pub const ACTIONS: &[Action] = &[
    Action { name: "hand-over", run: hand_over },
    Action { name: "force-member", run: |_, node, _| _ = order(node, "FAILOVER FORCE") },
    Action { name: "add-member", run: |stage, _, _| change_members(stage, |_| add_member(stage)) },
    Action { name: "remove-member", run: remove_member },
    Action { name: "replace-member", run: replace_member },
    Action { name: "change-user", run: change_user },
];

const OPERATIONS: &[&str] = &[
    "hand-over",
    "hand-over",
    "force-member",
    "add-member",
    "remove-member",
    "remove-member",
    "replace-member",
    "change-user",
    "change-user",
    "resync",
    "rewrite",
    "save",
    "active-cores",
    "drop-links",
];

/// So many members may be added in one life. One of those that `group-members` names then always stays.
const ADDED_MAX: usize = 2;
/// How long the operator waits for a settled group before a change of members.
const CHANGE_PATIENCE: Duration = Duration::from_secs(3);
/// The operator promotes a member by force when there has been no primary for so many node timeouts.
const PATIENCE_IN_NODE_TIMEOUTS: u32 = 10;

pub fn repertoire() -> Repertoire {
    Repertoire {
        operations: OPERATIONS.iter().copied().map(named).collect(),
        cues: &[
            "Starting a failover election",
            "Failover election won",
            "Failover auth granted",
            "Manual failover requested",
            "Following the master",
            "Full resync from master",
            "Finished with success",
            "Ready to accept",
            "voters in version",
            "voters in version",
        ],
        reactions: &[
            "kill",
            "kill",
            "power",
            "stop",
            "shard",
            "pause",
            "partition",
            "one-way",
            "hand-over",
            "force-member",
        ],
        hasty_reactions: &[
            ("Following the master", "hand-over"),
            ("Failover election won", "kill"),
            ("voters in version", "partition"),
        ],
        ..Repertoire::of_data_lives()
    }
}

fn size_of(plan: &Plan) -> usize {
    if plan.has("five-members") { 5 } else { 3 }
}

pub fn live(plan: Plan) {
    if plan.has("plain-keys") {
        clients::use_plain_keys();
    }
    let group = Cluster::group(size_of(&plan), usize::from(plan.has("witness")), &plan.options());
    let stage = Arc::new(Stage::new(group, plan));
    let mut has_lost = false;
    play_and_recover(&stage, clients::start_all(&stage), |stage| has_lost = recover(stage));
    check_epochs();
    check_users(&stage);
    checks::check_group_outcome(&stage, &stage.cluster.wait_for_group(), stage.plan.has("sync") && !has_lost);
}

/// A connection to the primary by way of the member at `address`: over its `group-port`, or else to its own port if it
/// says that it is the primary.
pub fn connect(address: SocketAddr, timeout: Duration, uses_group_port: bool) -> io::Result<Client> {
    if uses_group_port {
        return Client::connect(SocketAddr::new(address.ip(), GROUP_PORT), timeout);
    }
    let mut client = Client::connect(address, timeout)?;
    let role = client.try_ask("ROLE")?;
    if !role.is_error() && role.items()[0] == "'master'" {
        Ok(client)
    } else {
        Err(io::Error::other("it is no primary"))
    }
}

fn hand_over(_: &Stage, node: &Node, random: &mut Random) {
    match random.below(3) {
        0 => _ = order(node, &format!("FAILOVER TO {} {PORT}", node.host.ip())),
        1 => _ = order(node, "FAILOVER"),
        _ => {
            let client = node.client_at(SENTINEL_PORT, Duration::from_millis(500));
            let reply = client.and_then(|mut client| client.try_ask(&format!("SENTINEL FAILOVER {NAME}")));
            linux::note(format_args!("SENTINEL FAILOVER on {node}: {reply:?}"));
        }
    }
}

fn change_user(_: &Stage, node: &Node, random: &mut Random) {
    let name = random.pick(&["ann", "bob"]);
    match random.chance(70) {
        true => _ = order(node, &format!("ACL SETUSER {name} on resetpass >{}", random.next())),
        false => _ = order(node, &format!("ACL DELUSER {name}")),
    }
}

/// All members come to the same users.
fn check_users(stage: &Stage) {
    eventually(stage.plan.node_timeout() * 2, || {
        let mut lists: Vec<String> =
            stage.cluster.nodes().iter().map(|node| node.ask("ACL LIST").to_string()).collect();
        lists.dedup();
        if lists.len() == 1 { Ok(()) } else { Err(format!("the members have different users: {lists:?}")) }
    });
}

/// Runs a change of members once the group has settled, as the manual asks. It gets a function that waits for that.
fn change_members(stage: &Stage, change: impl FnOnce(&dyn Fn() -> bool)) {
    if std::mem::replace(&mut stage.state().is_rearranging, true) {
        return;
    }
    let settles = || {
        let deadline = linux::now() + CHANGE_PATIENCE;
        while stage.cluster.group_primary().is_err() && linux::now() < deadline {
            sleep(Duration::from_millis(100));
        }
        linux::now() < deadline
    };
    if settles() {
        change(&settles);
    }
    stage.state().is_rearranging = false;
}

fn add_member(stage: &Stage) {
    let nodes = stage.cluster.nodes();
    if nodes.iter().all(|node| node.index + 1 < size_of(&stage.plan) + ADDED_MAX) {
        let added = stage.cluster.start_node();
        stage.state().focus = vec![added];
    }
}

/// Ends a member for good, after adding another one if the group would become too small.
fn remove_member(stage: &Stage, node: &Node, random: &mut Random) {
    change_members(stage, |settles| {
        let has_spare = || stage.cluster.nodes().len() > size_of(&stage.plan);
        if !has_spare() {
            add_member(stage);
        }
        if has_spare() && node.index < size_of(&stage.plan) && settles() {
            let ending = if random.chance(70) { Ending::Stop } else { Ending::Kill };
            faults::restart(stage, node, ending, || {
                node.dismiss();
                stage.record(linux::now(), IncidentKind::Departure(node.index));
            });
        }
    });
}

/// Gives a member an empty disk, so that it returns with another id.
fn replace_member(stage: &Stage, node: &Node, random: &mut Random) {
    change_members(stage, |_| {
        let began = linux::now();
        faults::restart(stage, node, Ending::Kill, || {
            sleep(faults::duration(stage, random));
            linux::note(format_args!("{node} gets an empty disk"));
            node.host.run(|| remove_files("/data"));
            stage.record(began, IncidentKind::Departure(node.index));
        });
    });
}

/// Empties a folder, also on the disk.
fn remove_files(folder: &str) {
    for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            remove_files(&path.to_string_lossy());
        } else {
            std::fs::remove_file(path).unwrap();
        }
    }
    while std::fs::File::open(folder).and_then(|folder| folder.sync_all()).is_err() {
        sleep(Duration::from_millis(100));
    }
}

/// Waits until the group has settled. Returns whether the operator had to accept a loss for that.
fn recover(stage: &Stage) -> bool {
    let (mut has_lost, mut calm_since) = (false, linux::now());
    eventually(checks::recovery_bound(stage) * 2, || {
        checks::assert_running(stage);
        let (nodes, settled) = (stage.cluster.nodes(), stage.cluster.group_primary());
        if settled.is_ok() || nodes.iter().any(|node| node.info("group_state") != "no-primary") {
            calm_since = linux::now();
        } else if linux::now() > calm_since + stage.plan.node_timeout() * PATIENCE_IN_NODE_TIMEOUTS {
            // A replacement that has never followed a primary has no data, and refuses the order.
            let with_role = |role| nodes.iter().find(|node| node.info("role") == role);
            let node = with_role("slave").or_else(|| with_role("master")).expect("a member has data");
            match stage.plan.has("sync") {
                true => assert!(sync::member_with_data(stage, node).is_none(), "a member with its data does not lead"),
                false => assert!(has_member_gone(stage), "no primary is elected although all members are there"),
            }
            has_lost |= order(node, "FAILOVER FORCE ACCEPT-DATA-LOSS").is_some();
            calm_since = linux::now();
        }
        settled.map(drop)
    });
    has_lost
}

fn has_member_gone(stage: &Stage) -> bool {
    stage.history().incidents.iter().any(|incident| matches!(incident.kind, IncidentKind::Departure(_)))
}

/// Each epoch has had one primary at most.
fn check_epochs() {
    let mut primaries = BTreeMap::new();
    for line in linux::output_lines(0) {
        if let Some((_, epoch)) = line.text.split_once("Serving as the master of epoch ") {
            let first = primaries.entry(epoch.trim().to_owned()).or_insert(line.host);
            assert!(
                *first == line.host,
                "an epoch has two primaries: {epoch}, {} and {}",
                first.name(),
                line.host.name()
            );
        }
    }
    assert!(!primaries.is_empty(), "the log names no primary");
}
