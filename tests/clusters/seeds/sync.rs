//! Lives with `replication-mode sync`: the faults and clients of data lives, and checks without excuses.
//!
//! Nothing is forgiven while one member of a shard's in-sync set has kept its data. If none has, the shard must stay
//! down and say so. The operator then accepts the loss, and the checks leave out the slots of that shard.

use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use super::administrator::{OPERATIONS, order, settle_members};
use super::clients::{self, SLOTS};
use super::events::Repertoire;
use super::history::{Incident, IncidentKind};
use super::plan::{Plan, Settings};
use super::stage::Stage;
use super::{checks, play_and_recover};
use crate::cluster::{Cluster, Member, Node, eventually, wait_until};
use crate::linux;

pub const OPTIONS: &str = "--replication-mode sync";

/// Beside those of data lives.
pub const SETTINGS: &Settings = &[
    (20, &[("two-replicas", "")]),
    (20, &[("two-copies", "--min-replicas-to-write 1")]),
    // The mode is turned on while the clients write.
    (15, &[("turned-on", "")]),
];

/// The operations that the mode refuses, and those that say nothing about it.
const LEFT_OUT: &[&str] = &["takeover", "move-keys", "reshard-keys", "backup"];

/// The operator accepts a loss when a shard has said for so many node timeouts that it has no member left.
const PATIENCE_IN_NODE_TIMEOUTS: u32 = 2;

pub fn repertoire() -> Repertoire {
    let operations = OPERATIONS.iter().filter(|action| !LEFT_OUT.contains(&action.name)).collect();
    Repertoire { operations, ..Repertoire::of_data_lives() }
}

pub fn live(plan: Plan) {
    let cluster = Cluster::create(3, if plan.has("two-replicas") { 2 } else { 1 }, &plan.options());
    if plan.has("turned-on") {
        set_mode(&cluster, "async", "off");
    }
    let stage = Arc::new(Stage::new(cluster, plan));
    let clients = clients::start_all(&stage);
    if stage.plan.has("turned-on") {
        sleep(Duration::from_millis(stage.plan.stream("turned-on").below(100)));
        set_mode(&stage.cluster, "sync", "on");
    }
    let mut losses = Losses::default();
    play_and_recover(&stage, clients, |stage| {
        losses = accept_losses(stage);
        if stage.plan.has("two-copies") {
            // A shard may have given its only replica away.
            stage.cluster.nodes().iter().for_each(|node| _ = order(node, "CONFIG SET min-replicas-to-write 0"));
        }
        checks::recover(stage);
    });
    checks::check_sync_outcome(&stage, &losses.slots);
    assert!(losses.needless.is_empty(), "a member with its data does not lead: {:?}", losses.needless);
}

/// The shards that needed the operator.
#[derive(Default)]
struct Losses {
    /// Their slots that the clients use.
    slots: Vec<u16>,
    /// Their members that had kept their data.
    needless: Vec<String>,
}

/// Sets `replication-mode` on all nodes, and waits until each has this `sync_state`.
fn set_mode(cluster: &Cluster, mode: &str, state: &str) {
    for node in cluster.nodes() {
        assert_eq!(node.ask(&format!("CONFIG SET replication-mode {mode}")), "+OK");
    }
    let has_state = |node: &Node| sync_field(node, "sync_state").as_deref().unwrap_or("off") == state;
    wait_until(&format!("the mode is {state}"), || cluster.nodes().iter().all(has_state));
}

fn sync_field(node: &Node, name: &str) -> Option<String> {
    node.field("INFO replication", name)
}

/// Waits until every shard has a primary with its data.
fn accept_losses(stage: &Stage) -> Losses {
    let (mut losses, mut calm_since, mut forced) = (Losses::default(), linux::now(), Vec::new());
    eventually(checks::recovery_bound(stage) * 2, || {
        checks::assert_running(stage);
        settle_members(stage)?;
        let roles = stage.cluster.roles();
        let owners = || roles.iter().filter(|(_, myself)| myself.slots_count() > 0);
        let is_orphan = |id: &String| roles.iter().all(|(_, other)| other.id != *id);
        let orphans = roles.iter().filter(|(_, myself)| myself.primary_id.as_ref().is_some_and(is_orphan));
        // `del-node` has made all nodes forget a replica that was just elected.
        let is_deposed = |(node, myself): &&(Node, Member)| {
            myself.is_primary() && sync_field(node, "sync_state").as_deref() == Some("no-member")
        };
        let lacks_data = |(node, _): &&(Node, Member)| sync_field(node, "sync_member").as_deref() != Some("1");
        let mut stuck = owners().filter(lacks_data).chain(orphans).chain(roles.iter().filter(is_deposed));
        let Some((node, myself)) = stuck.next() else {
            // A primary that still loads its files does not know yet whether they are whole.
            let is_up =
                |(node, _): &(Node, Member)| node.field("CLUSTER INFO", "cluster_state").as_deref() == Some("ok");
            // The roles are read one after the other, so a change of roles can hide both primaries.
            let leads = |id: &String| roles.iter().any(|(_, other)| other.id == *id && other.is_primary());
            let has_leaders = roles.iter().all(|(_, myself)| myself.primary_id.as_ref().is_none_or(leads));
            let is_done = roles.len() == stage.cluster.nodes().len() && has_leaders && owners().all(is_up);
            return is_done.then_some(()).ok_or("a node is silent, or a primary is down".to_owned());
        };
        if sync_field(node, "sync_state").as_deref() != Some("no-member") {
            calm_since = linux::now();
        } else if linux::now() > calm_since + stage.plan.node_timeout() * PATIENCE_IN_NODE_TIMEOUTS {
            let view = node.view().unwrap_or_default();
            let leader = view.iter().find(|line| line.id == *myself.primary_id.as_ref().unwrap_or(&myself.id));
            let is_of_shard = |slot: &u16| {
                leader.is_some_and(|leader| leader.has_slot(*slot)) || view.iter().all(|line| !line.has_slot(*slot))
            };
            match member_with_data(stage, node) {
                Some(member) => losses.needless.push(format!("{member}, in the set of {node}")),
                None => losses.slots.extend(SLOTS.into_iter().filter(is_of_shard)),
            }
            forced.push(node.clone());
            order(node, "CLUSTER FAILOVER FORCE ACCEPT-DATA-LOSS");
            calm_since = linux::now();
        }
        Err(format!("a shard has no primary with its data: that of {node}"))
    });
    // The voters may have given a shard a slot just before its members lost their data, and their notes of that.
    for myself in forced.iter().filter_map(Node::myself) {
        losses.slots.extend(SLOTS.into_iter().filter(|slot| myself.has_slot(*slot)));
    }
    losses
}

/// A member of the set of this node to which nothing has happened that takes its data. With one, the shard must serve.
pub fn member_with_data(stage: &Stage, node: &Node) -> Option<Node> {
    let (set, roles, incidents) = (sync_field(node, "sync_set")?, stage.roles(), stage.history().incidents.clone());
    stage.cluster.nodes().into_iter().filter(|member| set.contains(&member.id())).find(|member| {
        let takes_data = |incident: &Incident| match incident.kind {
            IncidentKind::Restart(index, ending) => {
                // The stream may go on during a node's last snapshot. The node cannot tell that only pings have come.
                let has_files = stage.plan.persistence().is_append_only();
                index == member.index && !(has_files && stage.plan.persistence().survives(ending))
            }
            IncidentKind::Reassigned(index) | IncidentKind::FailingDisk(index) => index == member.index,
            _ => false,
        };
        // A full synchronisation replaces the data, and the files that lead to them.
        let has_resynchronised = roles.has_synchronised(member.index, stage.began(), linux::now());
        // The node cannot tell a short write before a kill from a file that something else has shortened.
        let has_cut_file = roles.with_cut_files.contains(&member.index);
        let is_leaving = stage.state().half_members.contains(member);
        !(incidents.iter().any(takes_data) || has_resynchronised || has_cut_file || is_leaving)
    })
}
