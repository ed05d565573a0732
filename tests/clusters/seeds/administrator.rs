//! What an administrator does, with `slotcore cluster` and with commands. Faults may let each operation fail.
//! [`tidy_up`] then does what the manual says.

use std::thread::sleep;
use std::time::Duration;

use super::clients::SLOTS;
use super::events::Action;
use super::history::{Backup, Incident, IncidentKind};
use super::plan::{Persistence, spread};
use super::roles::Takeover;
use super::stage::{Phase, Stage};
use crate::cluster::{Client, Member, Node, PORT, Value, eventually, finish_tool, start_tool};
use crate::linux;
use crate::random::Random;

const MILLISECOND: Duration = Duration::from_millis(1);
const REPLY_LIMIT: Duration = Duration::from_secs(3);
const MOVE_OPTIONS: &str = "--cluster-yes --cluster-timeout 1000";
const NODES_MAX: usize = 8;

pub const OPERATIONS: &[Action] = &[
    Action { name: "failover", run: |stage, node, random| fail_over(stage, node, random, "") },
    Action { name: "failover", run: |stage, node, random| fail_over(stage, node, random, "") },
    Action { name: "force", run: |stage, node, random| fail_over(stage, node, random, "FORCE") },
    Action { name: "takeover", run: |stage, node, random| fail_over(stage, node, random, "TAKEOVER") },
    Action { name: "migrate", run: |stage, _, random| rearrange(stage, random, migrate) },
    Action { name: "migrate", run: |stage, _, random| rearrange(stage, random, migrate) },
    Action { name: "cross", run: |stage, _, random| rearrange(stage, random, cross) },
    Action { name: "move-keys", run: |stage, _, random| rearrange(stage, random, move_keys) },
    Action { name: "move-keys", run: |stage, _, random| rearrange(stage, random, move_keys) },
    Action { name: "reshard", run: |stage, _, random| rearrange(stage, random, reshard) },
    Action { name: "reshard-keys", run: |stage, _, random| rearrange(stage, random, reshard_key_by_key) },
    Action { name: "rebalance", run: |stage, _, random| rearrange(stage, random, rebalance) },
    Action { name: "add-node", run: |stage, _, random| rearrange(stage, random, add_node) },
    Action { name: "del-node", run: |stage, _, random| rearrange(stage, random, remove_node) },
    Action { name: "replicate", run: replicate },
    Action { name: "resync", run: resynchronise },
    Action { name: "resync", run: resynchronise },
    Action { name: "rewrite", run: rewrite },
    Action { name: "save", run: save },
    Action { name: "backup", run: back_up },
    Action { name: "active-cores", run: spread_and_gather },
    Action { name: "drop-links", run: drop_links },
];

/// A node, and what it says of itself.
type Role = (Node, Member);

/// Sends a command, and logs it with its reply. `None` if that is an error, or does not come.
pub fn order(node: &Node, command: &str) -> Option<Value> {
    linux::note(format_args!("to {node}: {command}"));
    let reply = Client::connect(node.address(), REPLY_LIMIT).and_then(|mut client| client.try_ask(command));
    match &reply {
        Ok(reply) => linux::note(format_args!("from {node}: {reply}")),
        Err(error) => linux::note(format_args!("from {node}: {error}")),
    }
    reply.ok().filter(|reply| !reply.is_error())
}

/// Runs `slotcore cluster`, where a fault can kill it.
pub fn run_tool(stage: &Stage, command: &str) -> Result<String, String> {
    let process = start_tool(command);
    stage.state().tool = Some(process);
    finish_tool(process)
}

pub fn pick(roles: &[Role], random: &mut Random, fits: impl Fn(&Role) -> bool) -> Option<Role> {
    let fitting: Vec<&Role> = roles.iter().filter(|role| fits(role)).collect();
    (!fitting.is_empty()).then(|| fitting[random.index(fitting.len())].clone())
}

/// The id of the shard's primary.
fn shard_of(member: &Member) -> &str {
    member.primary_id.as_ref().unwrap_or(&member.id)
}

/// Turns the focus to these nodes and the others of their shards.
fn focus_on(stage: &Stage, roles: &[Role], members: &[&Member]) {
    let concerned = roles.iter().filter(|(_, other)| members.iter().any(|member| shard_of(member) == shard_of(other)));
    stage.state().focus = concerned.map(|(node, _)| node.clone()).collect();
}

// ---- roles ----------------------------------------------------------------------------------------------------------

/// Lets `node` take over, or one of its replicas.
fn fail_over(stage: &Stage, node: &Node, random: &mut Random, option: &str) {
    let replicas = stage.roles().replicas_of(node.index, linux::now());
    let replica = replicas.get(random.index(replicas.len().max(1))).unwrap_or(&node.index);
    order(&stage.cluster.node(*replica), &format!("CLUSTER FAILOVER {option}"));
}

/// Records the orderly takeovers that the other shards have soon heard of. Returns when the events are over.
pub fn watch_takeovers(stage: &Stage) {
    let mut seen_count = 0;
    while stage.phase() == Phase::Events {
        sleep(500 * MILLISECOND);
        let takeovers = stage.roles().takeovers.split_off(seen_count);
        seen_count += takeovers.len();
        for takeover in takeovers.into_iter().filter(|takeover| takeover.is_orderly) {
            let heir = stage.cluster.node(takeover.to);
            let Some(myself) = heir.myself().filter(Member::is_primary) else { continue };
            let knows = |node: &Node| node.view().is_some_and(|view| view.iter().any(|seen| seen.has_role_of(&myself)));
            if stage.cluster.nodes().iter().filter(|node| Some(node.index) != takeover.from).all(knows) {
                stage.record(takeover.at, IncidentKind::KnownTakeover(takeover.to));
            }
        }
    }
}

/// Makes the replicas in the shard of `node` synchronise fully, as they must when they are behind the backlog.
fn resynchronise(stage: &Stage, node: &Node, _: &mut Random) {
    let primary = stage.cluster.node(stage.roles().primary_of(node.index, linux::now()).unwrap_or(node.index));
    order(&primary, "DEBUG CHANGE-REPL-ID");
    order(&primary, "CLIENT KILL TYPE replica");
}

/// Gives the primary of the shard of `node` a replica from another shard.
fn replicate(stage: &Stage, node: &Node, random: &mut Random) {
    let (roles, shard) = (stage.cluster.roles(), stage.shard_of(node));
    let is_primary = |(node, member): &Role| member.slots_count() > 0 && shard.contains(node);
    let Some((primary, other)) = pick(&roles, random, is_primary) else { return };
    let is_of_others = |(_, member): &Role| !member.is_primary() && shard_of(member) != other.id;
    let Some((replica, _)) = pick(&roles, random, is_of_others) else { return };
    stage.state().focus = vec![replica.clone(), primary.clone()];
    let (began, shard) = (linux::now(), |node: &Node| node.try_ask("CLUSTER MYSHARDID").ok());
    let is_foreign = matches!((shard(&replica), shard(&primary)), (Some(own), Some(other)) if own != other);
    if order(&replica, &format!("CLUSTER REPLICATE {}", other.id)).is_some() && is_foreign {
        stage.record(began, IncidentKind::Reassigned(replica.index));
    }
}

// ---- slots ----------------------------------------------------------------------------------------------------------

/// Runs `step` after the one that moves slots or changes the members now. It gives up after half a second.
pub fn rearrange(stage: &Stage, random: &mut Random, step: fn(&Stage, &mut Random) -> Option<()>) {
    let deadline = linux::now() + 500 * MILLISECOND;
    while stage.state().is_rearranging && linux::now() < deadline {
        sleep(20 * MILLISECOND);
    }
    if !std::mem::replace(&mut stage.state().is_rearranging, true) {
        step(stage, random);
        stage.state().is_rearranging = false;
    }
}

/// A slot with keys that is not open, its primary, and another primary.
fn pick_move(stage: &Stage, random: &mut Random) -> Option<(u16, Role, Role)> {
    let (roles, slot) = (stage.cluster.roles(), stage.plan.pick_slot(random));
    if roles.iter().any(|(_, member)| member.open_slots.contains(&slot)) {
        fix(stage, &roles[0].0).ok();
        return None;
    }
    let source = pick(&roles, random, |(_, member)| member.has_slot(slot))?;
    let target =
        pick(&roles, random, |(node, member)| member.is_primary() && !member.has_slot(slot) && is_member(stage, node))?;
    focus_on(stage, &roles, &[&source.1, &target.1]);
    Some((slot, source, target))
}

fn is_member(stage: &Stage, node: &Node) -> bool {
    !stage.state().half_members.contains(node)
}

/// Moves one slot, or all of a node, with `CLUSTER MIGRATESLOTS` or `CLUSTER MIGRATION`. Sometimes it cancels that.
fn migrate(stage: &Stage, random: &mut Random) -> Option<()> {
    let (slot, (source, from), (target, to)) = pick_move(stage, random)?;
    let ranges = if random.chance(15) { from.slots } else { std::iter::once(slot..=slot).collect() };
    let ranges: Vec<String> = ranges.iter().map(|range| format!("{} {}", range.start(), range.end())).collect();
    let (ranges, began) = (ranges.join(" "), linux::now());
    stage.hurry();
    match random.chance(25) {
        true => order(&target, &format!("CLUSTER MIGRATION IMPORT {ranges}")),
        false => order(&source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {ranges} NODE {}", to.id)),
    };
    if random.chance(15) {
        sleep(spread(random, MILLISECOND / 10, 20 * MILLISECOND));
        order(&source, "CLUSTER CANCELSLOTMIGRATIONS");
    }
    wait_for_migrations(stage);
    stage.record(began, IncidentKind::Migration);
    Some(())
}

/// Two primaries send each other a slot at the same time, a few times.
fn cross(stage: &Stage, random: &mut Random) -> Option<()> {
    let (slot, one, other) = pick_move(stage, random)?;
    let mut slots = [slot, SLOTS.into_iter().find(|slot| other.1.has_slot(*slot) && other.1.open_slots.is_empty())?];
    let began = linux::now();
    for _ in 0..1 + random.below(6) {
        stage.hurry();
        std::thread::scope(|scope| {
            for (slot, (source, _), (_, to)) in [(slots[0], &one, &other), (slots[1], &other, &one)] {
                let command = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {}", to.id);
                scope.spawn(move || order(source, &command));
            }
        });
        wait_for_migrations(stage);
        slots.reverse();
    }
    stage.record(began, IncidentKind::Migration);
    Some(())
}

/// Waits until every node answers, and none takes part in a migration.
fn wait_for_migrations(stage: &Stage) {
    let is_over =
        |job: &Value| ["success", "failed", "cancelled"].contains(&job.field("state").unwrap().text().as_str());
    let is_idle = |node: &Node| {
        let jobs = node.try_ask("CLUSTER GETSLOTMIGRATIONS").ok().filter(|reply| !reply.is_error());
        // Such a shard decides nothing until the operator has accepted its loss.
        let is_down = || node.field("INFO replication", "sync_state").as_deref() == Some("no-member");
        !node.is_running() || jobs.is_some_and(|jobs| jobs.items().iter().all(is_over)) || is_down()
    };
    sleep(20 * MILLISECOND);
    crate::cluster::wait_until("all migrations end", || stage.cluster.nodes().iter().all(is_idle));
}

fn reshard(stage: &Stage, random: &mut Random) -> Option<()> {
    let (_, (source, from), (_, to)) = pick_move(stage, random)?;
    let count = from.slots_count().min(1 + random.index(400));
    let slots = format!("--cluster-from {} --cluster-to {} --cluster-slots {count}", from.id, to.id);
    migrate_with_tool(stage, &format!("reshard {} {slots}", source.address()))
}

/// Evens the slots out, or takes all from one primary.
fn rebalance(stage: &Stage, random: &mut Random) -> Option<()> {
    let (_, (source, from), _) = pick_move(stage, random)?;
    let weight = if random.chance(50) { format!("--cluster-weight {}=0", from.id) } else { String::new() };
    migrate_with_tool(stage, &format!("rebalance {} --cluster-use-empty-masters {weight}", source.address()))
}

fn migrate_with_tool(stage: &Stage, command: &str) -> Option<()> {
    let began = linux::now();
    let result = run_tool(stage, &format!("{command} {MOVE_OPTIONS}"));
    wait_for_migrations(stage);
    stage.record(began, IncidentKind::Migration);
    result.ok().map(drop)
}

fn reshard_key_by_key(stage: &Stage, random: &mut Random) -> Option<()> {
    let (_, (source, from), (target, to)) = pick_move(stage, random)?;
    // The tool takes the lowest slots.
    let slots: Vec<u16> = from.slots.iter().cloned().flatten().take(1 + random.index(4)).collect();
    let what = format!("--cluster-from {} --cluster-to {} --cluster-slots {}", from.id, to.id, slots.len());
    let began = linux::now();
    let result = run_tool(stage, &format!("reshard {} {what} --cluster-key-by-key {MOVE_OPTIONS}", source.address()));
    stage.record(began, IncidentKind::KeyMove { slots, target: Some(target.index), is_interrupted: result.is_err() });
    Some(())
}

/// The steps of the cluster specification, slowly, so that clients and faults meet the open slot.
fn move_keys(stage: &Stage, random: &mut Random) -> Option<()> {
    let (slot, (source, from), (target, to)) = pick_move(stage, random)?;
    let (began, pause) = (linux::now(), spread(random, MILLISECOND, 100 * MILLISECOND));
    let mut long_pause = random.chance(40).then(|| spread(random, 1000 * MILLISECOND, 5000 * MILLISECOND));
    let mut steps = || {
        order(&target, &format!("CLUSTER SETSLOT {slot} IMPORTING {}", from.id))?;
        order(&source, &format!("CLUSTER SETSLOT {slot} MIGRATING {}", to.id))?;
        loop {
            sleep(pause);
            let keys = order(&source, &format!("CLUSTER GETKEYSINSLOT {slot} {}", 1 + random.below(8)))?;
            let keys: Vec<String> = keys.items().iter().map(Value::text).collect();
            // The manual: the source may have lost the slot, or forgotten that it is open.
            order(&source, &format!("CLUSTER SETSLOT {slot} MIGRATING {}", to.id))?;
            if keys.is_empty() {
                break;
            }
            order(&source, &format!("MIGRATE {} {PORT} \"\" 0 1000 KEYS {}", target.host.ip(), keys.join(" ")))?;
            sleep(long_pause.take().unwrap_or_default());
        }
        order(&target, &format!("CLUSTER SETSLOT {slot} NODE {}", to.id))?;
        order(&source, &format!("CLUSTER SETSLOT {slot} NODE {}", to.id))
    };
    let is_interrupted = steps().is_none();
    if is_interrupted {
        stage.record(began, IncidentKind::OpenSlot { slot, source: source.index, target: target.index });
    }
    stage.record(began, IncidentKind::KeyMove { slots: vec![slot], target: Some(target.index), is_interrupted });
    Some(())
}

/// `slotcore cluster fix`. Where two nodes have different copies of a key, it keeps the one that clients have seen.
fn fix(stage: &Stage, entry: &Node) -> Result<String, String> {
    let slots = stage.cluster.roles().into_iter().flat_map(|(_, member)| member.open_slots).collect();
    let (began, command) = (linux::now(), format!("fix {} {MOVE_OPTIONS}", entry.address()));
    let result = match run_tool(stage, &command) {
        Err(output) if output.contains("--cluster-replace") => run_tool(stage, &format!("{command} --cluster-replace")),
        result => result,
    };
    stage.record(began, IncidentKind::KeyMove { slots, target: None, is_interrupted: true });
    result
}

// ---- members --------------------------------------------------------------------------------------------------------

fn add_node(stage: &Stage, random: &mut Random) -> Option<()> {
    let roles = stage.cluster.roles();
    let (entry, _) = pick(&roles, random, |(_, member)| member.slots_count() > 0)?;
    let node = (stage.cluster.nodes().len() < NODES_MAX).then(|| stage.cluster.start_node())?;
    stage.state().half_members.push(node.clone());
    stage.state().focus = vec![node.clone()];
    sleep(50 * MILLISECOND);
    let role = if random.chance(60) { "--cluster-replica" } else { "" };
    run_tool(stage, &format!("add-node {} {} {role} --cluster-wait 4", node.address(), entry.address())).ok()?;
    stage.state().half_members.retain(|other| *other != node);
    Some(())
}

fn remove_node(stage: &Stage, random: &mut Random) -> Option<()> {
    let roles = stage.cluster.roles();
    let (node, member) = pick(&roles, random, |(node, member)| member.slots_count() == 0 && is_member(stage, node))?;
    let (entry, _) = pick(&roles, random, |(_, member)| member.slots_count() > 0)?;
    stage.state().half_members.push(node.clone());
    run_tool(stage, &format!("del-node {} {}", entry.address(), member.id)).ok()?;
    node.retire();
    Some(())
}

/// After the faults: ends the nodes that have not joined or have left, and removes the ids that no node has any more.
///
/// # Errors
/// A node does not answer yet.
pub fn settle_members(stage: &Stage) -> Result<(), String> {
    let half_members = stage.state().half_members.clone();
    if half_members.is_empty() {
        return Ok(());
    }
    let view = |node: &Node| node.view().ok_or_else(|| format!("{node} does not answer"));
    for node in half_members.iter().filter(|node| !node.is_retired()) {
        let members = view(node)?;
        let myself = members.iter().find(|member| member.has_flag("myself")).expect("a node knows itself");
        // A node that has crashed in its reset is alone, and takes the slots of the keys that it still has.
        if members.len() == 1
            || myself.slots_count() == 0 && members.iter().all(|member| member.primary_id.as_ref() != Some(&myself.id))
        {
            node.retire();
        }
    }
    let nodes = stage.cluster.nodes();
    let views = nodes.iter().map(view).collect::<Result<Vec<_>, _>>()?;
    for stayed in half_members.iter().filter(|node| !node.is_retired()) {
        // It has been elected while `del-node` made the others forget it.
        let (id, address) = (stayed.id(), stayed.address());
        for (node, _) in nodes.iter().zip(&views).filter(|(_, view)| view.iter().all(|member| member.id != id)) {
            order(node, &format!("CLUSTER MEET {} {}", address.ip(), address.port()));
        }
    }
    let is_alive = |id: &str| views.iter().flatten().any(|member| member.id == id && member.has_flag("myself"));
    for (node, view) in nodes.iter().zip(&views) {
        for member in view.iter().filter(|member| !is_alive(&member.id) && !member.has_flag("handshake")) {
            // The manual: `del-node` has reset a replica without keys that was just elected.
            let is_followed = view.iter().any(|own| own.has_flag("myself") && shard_of(own) == member.id);
            if is_followed && member.slots_count() > 0 {
                let is_sync = node.field("INFO replication", "sync_state").is_some();
                order(node, if is_sync { "CLUSTER FAILOVER FORCE" } else { "CLUSTER FAILOVER TAKEOVER" });
            }
            order(node, &format!("CLUSTER FORGET {}", member.id));
        }
    }
    Ok(())
}

/// After a loss of power that may have undone a key-by-key move on one node: gives slots without an owner a new one.
pub fn fix_undone_moves(stage: &Stage) {
    let incidents = stage.history().incidents.clone();
    if incidents.iter().any(|incident| incident.may_be_undone(&incidents, stage.plan.persistence())) {
        fix(stage, &stage.cluster.nodes()[0]).ok();
    }
}

/// Finishes the move of `slot` if its target may not know of it: after a loss of power, or because a replica has taken over
/// without its primary's help (docs/guides/cluster.md, "Failover during a move").
pub fn fix_forgotten_import(stage: &Stage, slot: u16) {
    let (incidents, roles) = (stage.history().incidents.clone(), stage.roles());
    // The move may also have begun on a primary that had been replaced without knowing it.
    let was_unheard =
        |takeover: &Takeover, at| !takeover.from.is_some_and(|old| roles.has_followed(old, takeover.at, at));
    let may_be_forgotten = |incident: &Incident| {
        matches!(&incident.kind, IncidentKind::KeyMove { slots, .. } if slots.contains(&slot))
            && (incident.may_be_undone(&incidents, stage.plan.persistence())
                || roles.takeovers.iter().any(|takeover| !takeover.is_orderly && was_unheard(takeover, incident.began)))
    };
    if incidents.iter().any(may_be_forgotten) {
        fix(stage, &stage.cluster.nodes()[0]).ok();
    }
}

/// In a settled cluster: finishes the moves that were interrupted.
///
/// # Panics
/// `fix` fails, or `check` does afterwards.
pub fn tidy_up(stage: &Stage) {
    let roles = stage.cluster.roles();
    if roles.iter().any(|(_, member)| member.is_primary() && !member.open_slots.is_empty()) {
        // A node that has just started takes no slot for two seconds.
        eventually(REPLY_LIMIT, || match fix(stage, &roles[0].0) {
            Err(output) if !output.contains("Please try again") => panic!("fix has failed:\n{output}"),
            result => result,
        });
        stage.cluster.wait_until_settled();
    }
    let check = format!("check {}", roles[0].0.address());
    // After a partition, a replica's stream may still wait for TCP to repeat it.
    eventually(REPLY_LIMIT, || run_tool(stage, &check).map_err(|output| format!("check has failed:\n{output}")));
}

// ---- files and cores ------------------------------------------------------------------------------------------------

fn rewrite(stage: &Stage, node: &Node, _: &mut Random) {
    if stage.plan.persistence().is_append_only() {
        order(node, "BGREWRITEAOF");
    }
}

fn save(stage: &Stage, node: &Node, random: &mut Random) {
    // A snapshot would turn off the protection against an empty primary, which such seeds check.
    if stage.plan.persistence() != Persistence::None {
        order(node, random.pick(&["SAVE", "BGSAVE"]));
    }
}

fn back_up(stage: &Stage, entry: &Node, _: &mut Random) {
    let began = linux::now();
    let folder = format!("/data/backup-{}", began.as_nanos());
    if is_member(stage, entry) && run_tool(stage, &format!("backup {} {folder}", entry.address())).is_ok() {
        stage.history().backups.push(Backup { folder, began, ended: linux::now() });
    }
}

/// Changes the active cores of a node a few times, and the homes of slots.
fn spread_and_gather(stage: &Stage, node: &Node, random: &mut Random) {
    for _ in 0..1 + random.below(8) {
        let core = random.below(stage.plan.cores_count());
        match random.below(4) {
            0 => order(node, &format!("DEBUG SLOT-CORE {} {core}", stage.plan.pick_slot(random))),
            1 => order(node, &format!("CONFIG SET active-cores {}", random.pick(&["auto", "all"]))),
            _ => order(node, &format!("CONFIG SET active-cores {}", core + 1)),
        };
        sleep(spread(random, MILLISECOND, 300 * MILLISECOND));
    }
}

fn drop_links(_: &Stage, node: &Node, random: &mut Random) {
    order(node, &format!("CLIENT KILL TYPE {}", random.pick(&["replica", "master", "normal"])));
}
