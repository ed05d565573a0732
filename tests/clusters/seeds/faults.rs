//! The faults. Each lasts for a while, and then puts back what it has broken.

use std::thread::{self, sleep};
use std::time::Duration;

use super::events::Action;
use super::history::{Ending, IncidentKind};
use super::plan::{Persistence, spread};
use super::stage::Stage;
use crate::cluster::Node;
use crate::linux::{self, Disk, Exit, Host, Link};
use crate::random::Random;

const MILLISECOND: Duration = Duration::from_millis(1);
/// Far more than `shutdown-timeout`. A node that cannot save does not stop, and is killed then, as systemd would.
const STOP_LIMIT: Duration = Duration::from_secs(6);

/// Those that end a process are listed twice: most ways to lose data need one.
pub const FAULTS: &[Action] = &[
    Action { name: "kill", run: |stage, node, random| restart_one(stage, node, random, Ending::Kill) },
    Action { name: "kill", run: |stage, node, random| restart_one(stage, node, random, Ending::Kill) },
    Action { name: "power", run: |stage, node, random| restart_one(stage, node, random, Ending::PowerLoss) },
    Action { name: "power", run: |stage, node, random| restart_one(stage, node, random, Ending::PowerLoss) },
    Action { name: "stop", run: |stage, node, random| restart_one(stage, node, random, Ending::Stop) },
    Action { name: "outage", run: outage },
    Action { name: "shard", run: shard_outage },
    Action { name: "new-address", run: new_address },
    Action { name: "pause", run: pause },
    Action { name: "lag", run: lag },
    Action { name: "partition", run: partition },
    Action { name: "one-way", run: one_way_partition },
    Action { name: "delay", run: delay },
    Action { name: "cut", run: cut },
    Action { name: "reset", run: reset },
    Action { name: "slow-disk", run: slow_disk },
    Action { name: "failing-disk", run: failing_disk },
    Action { name: "full-disk", run: full_disk },
    Action { name: "hung-disk", run: hung_disk },
    Action { name: "clock", run: clock_jump },
    Action { name: "kill-tool", run: kill_tool },
];

/// How long a fault lasts: too short for a failover, or mostly long enough.
pub fn duration(stage: &Stage, random: &mut Random) -> Duration {
    let timeout = stage.plan.node_timeout();
    let (brief, long) = (spread(random, 5 * MILLISECOND, timeout / 2), spread(random, timeout * 3 / 4, timeout * 4));
    if random.chance(40) || stage.plan.has("brief-faults") { brief } else { long }
}

// ---- processes ------------------------------------------------------------------------------------------------------

fn restart_one(stage: &Stage, node: &Node, random: &mut Random, ending: Ending) {
    let downtime = duration(stage, random);
    restart(stage, node, ending, || sleep(downtime));
}

/// Many machines lose their power at the same moment.
fn outage(stage: &Stage, _: &Node, random: &mut Random) {
    let percent = if random.chance(50) { 100 } else { 50 };
    let nodes: Vec<Node> = stage.cluster.nodes().into_iter().filter(|_| random.chance(percent)).collect();
    restart_together(stage, random, &nodes, Ending::PowerLoss);
}

/// All nodes of one shard end at the same moment.
fn shard_outage(stage: &Stage, node: &Node, random: &mut Random) {
    let (nodes, ending) = (stage.shard_of(node), [Ending::Kill, Ending::PowerLoss][random.index(2)]);
    restart_together(stage, random, &nodes, ending);
}

/// Each node returns after its own time.
fn restart_together(stage: &Stage, random: &mut Random, nodes: &[Node], ending: Ending) {
    thread::scope(|scope| {
        for node in nodes {
            let downtime = duration(stage, random);
            scope.spawn(move || restart(stage, node, ending, || sleep(downtime)));
        }
    });
}

fn new_address(stage: &Stage, node: &Node, random: &mut Random) {
    let downtime = duration(stage, random);
    restart(stage, node, if random.chance(50) { Ending::Stop } else { Ending::Kill }, || {
        sleep(downtime);
        node.change_address();
    });
}

/// Ends a node and starts it again, unless it is down already.
pub fn restart(stage: &Stage, node: &Node, mut ending: Ending, meanwhile: impl FnOnce()) {
    if !node.is_running() || !stage.state().down.insert(node.index) {
        return;
    }
    let began = linux::now();
    match ending {
        Ending::Kill => node.kill(),
        Ending::PowerLoss => node.lose_power(),
        Ending::Stop => {
            linux::note(format_args!("stopping {node}"));
            node.process().terminate();
            if node.process().wait(STOP_LIMIT) != Some(Exit::Code(0)) {
                node.kill();
                ending = Ending::Kill;
            }
        }
    }
    meanwhile();
    start_again(stage, node, began, ending);
}

fn start_again(stage: &Stage, node: &Node, ended: Duration, ending: Ending) {
    stage.record(ended, IncidentKind::Restart(node.index, ending));
    if !node.is_retired() {
        node.start();
        stage.slow_down_core(node);
    }
    stage.state().down.remove(&node.index);
}

fn pause(stage: &Stage, node: &Node, random: &mut Random) {
    let (process, began) = (node.process(), linux::now());
    linux::note(format_args!("pausing {node}"));
    process.pause();
    sleep(duration(stage, random));
    process.resume();
    stage.record(began, IncidentKind::Pause(node.index));
}

fn lag(stage: &Stage, node: &Node, random: &mut Random) {
    let (process, core) = (node.process(), format!("core-{}", random.below(stage.plan.cores_count())));
    let lag_max = spread(random, MILLISECOND, 300 * MILLISECOND);
    linux::note(format_args!("{core} of {node} lags by up to {lag_max:?}"));
    process.set_lag(&core, lag_max);
    sleep(2 * duration(stage, random));
    process.set_lag(&core, Duration::ZERO);
    stage.slow_down_core(node);
}

/// Kills `slotcore cluster` a moment after its next line of output.
fn kill_tool(stage: &Stage, _: &Node, random: &mut Random) {
    linux::wait_for_line(2000 * MILLISECOND, |line| line.host == Host::current());
    sleep(spread(random, MILLISECOND / 10, 50 * MILLISECOND));
    let tool = stage.state().tool;
    tool.inspect(|tool| tool.kill());
}

fn clock_jump(stage: &Stage, node: &Node, random: &mut Random) {
    let size_ms = i64::try_from(spread(random, 100 * MILLISECOND, Duration::from_secs(3600)).as_millis()).unwrap();
    let jump_ms = if random.chance(50) { size_ms } else { -size_ms };
    linux::note(format_args!("the clock of {node} jumps by {jump_ms} ms"));
    node.host.shift_clock(jump_ms);
    sleep(duration(stage, random));
    node.host.shift_clock(-jump_ms);
}

// ---- the network ----------------------------------------------------------------------------------------------------

/// Pairs of hosts, the first of which is always on the same side: one node and its shard's other nodes, one node and all
/// others, or two random sides. The clients are on either side, or reach both.
fn pick_pairs(stage: &Stage, node: &Node, random: &mut Random) -> Vec<(Host, Host)> {
    let (mut near, mut far) = (vec![node.clone()], stage.cluster.nodes());
    far.retain(|other| other != node);
    match random.below(4) {
        0 => far = stage.shard_of(node).into_iter().filter(|other| other != node).collect(),
        1 => near.extend(far.extract_if(.., |_| random.chance(30))),
        2 => far.retain(|_| random.chance(50)),
        _ => {}
    }
    let names = |nodes: &[Node]| nodes.iter().map(Node::to_string).collect::<Vec<_>>().join(" ");
    let has_clients = random.chance(30);
    linux::note(format_args!(
        "between {} and {}{}",
        names(&near),
        names(&far),
        if has_clients { " clients" } else { "" }
    ));
    let far: Vec<Host> = far.iter().map(|node| node.host).chain(has_clients.then_some(stage.clients_host)).collect();
    near.iter().flat_map(|one| far.iter().map(|other| (one.host, *other))).collect()
}

fn reversed(pairs: &[(Host, Host)]) -> Vec<(Host, Host)> {
    pairs.iter().map(|(from, to)| (*to, *from)).collect()
}

fn spoil_links(stage: &Stage, pairs: &[(Host, Host)], link: &Link, duration: Duration) {
    with_spoiled_links(stage, pairs, link, || sleep(duration));
}

/// Gives the way from the first to the second host of each pair this quality while `meanwhile` runs.
pub fn with_spoiled_links(stage: &Stage, pairs: &[(Host, Host)], link: &Link, meanwhile: impl FnOnce()) {
    linux::note(format_args!("{link:?}"));
    let began = linux::now();
    stage.state().link_faults.insert(began, (pairs.to_vec(), link.clone()));
    update_links(stage, pairs);
    meanwhile();
    stage.state().link_faults.remove(&began);
    update_links(stage, pairs);
}

/// Gives each of these links a partition that concerns it, or else its latest fault, or else its usual quality.
fn update_links(stage: &Stage, pairs: &[(Host, Host)]) {
    let state = stage.state();
    for pair in pairs {
        let faults = state.link_faults.values().filter(|(own, _)| own.contains(pair)).map(|(_, link)| link);
        pair.0.set_link_to(pair.1, faults.max_by_key(|link| link.is_down).cloned().unwrap_or(stage.plan.usual_link()));
    }
}

fn spoil_both_ways(stage: &Stage, node: &Node, random: &mut Random, link: &Link) {
    let pairs = pick_pairs(stage, node, random);
    spoil_links(stage, &[reversed(&pairs), pairs].concat(), link, duration(stage, random));
}

fn partition(stage: &Stage, node: &Node, random: &mut Random) {
    spoil_both_ways(stage, node, random, &Link { is_down: true, ..Link::default() });
}

fn one_way_partition(stage: &Stage, node: &Node, random: &mut Random) {
    let mut pairs = pick_pairs(stage, node, random);
    if random.chance(50) {
        linux::note("from the second side to the first");
        pairs = reversed(&pairs);
    }
    spoil_links(stage, &pairs, &Link { is_down: true, ..Link::default() }, duration(stage, random));
}

fn delay(stage: &Stage, node: &Node, random: &mut Random) {
    let (delay_max, window_bytes) = (spread(random, MILLISECOND, 400 * MILLISECOND), 1 << (10 + random.below(10)));
    spoil_both_ways(stage, node, random, &Link { delay_max, window_bytes, split_chance: 0.5, ..Link::default() });
}

fn cut(stage: &Stage, node: &Node, random: &mut Random) {
    let cut_chance = [0.02, 0.1, 0.3][random.index(3)];
    spoil_both_ways(stage, node, random, &Link { cut_chance, split_chance: 0.3, ..Link::default() });
}

fn reset(stage: &Stage, node: &Node, random: &mut Random) {
    pick_pairs(stage, node, random).into_iter().for_each(|(one, other)| one.reset_connections_with(other));
}

// ---- disks ----------------------------------------------------------------------------------------------------------

fn spoil_disk(stage: &Stage, node: &Node, disk: Disk, duration: Duration) {
    linux::note(format_args!("{node} has {disk:?}"));
    node.host.set_disk(disk);
    sleep(duration);
    node.host.set_disk(stage.plan.usual_disk());
}

fn slow_disk(stage: &Stage, node: &Node, random: &mut Random) {
    let began = linux::now();
    let write_delay_max = spread(random, MILLISECOND / 10, 50 * MILLISECOND);
    let sync_delay_max = spread(random, MILLISECOND, 3000 * MILLISECOND);
    let disk = Disk { write_delay_max, sync_delay_max, short_write_chance: 0.2, ..Disk::default() };
    spoil_disk(stage, node, disk, 2 * duration(stage, random));
    stage.record(began, IncidentKind::SlowDisk(node.index));
}

fn hung_disk(stage: &Stage, node: &Node, random: &mut Random) {
    let began = linux::now();
    spoil_disk(stage, node, Disk { is_hung: true, ..Disk::default() }, 3 * duration(stage, random));
    stage.record(began, IncidentKind::SlowDisk(node.index));
    stage.record(began, IncidentKind::FailingDisk(node.index));
}

fn failing_disk(stage: &Stage, node: &Node, random: &mut Random) {
    let [write_error_chance, sync_error_chance] = [[0.2, 0.0], [1.0, 0.0], [0.0, 0.5], [0.3, 0.3]][random.index(4)];
    let disk = Disk { write_error_chance, sync_error_chance, short_write_chance: 0.2, ..Disk::default() };
    break_disk(stage, node, random, disk);
}

fn full_disk(stage: &Stage, node: &Node, random: &mut Random) {
    let free_bytes = Some(random.below(1 << 13) >> random.below(8));
    break_disk(stage, node, random, Disk { free_bytes, ..Disk::default() });
}

/// A start may fail because of the disk. Such a node is started again afterwards.
fn break_disk(stage: &Stage, node: &Node, random: &mut Random, disk: Disk) {
    let began = linux::now();
    spoil_disk(stage, node, disk, duration(stage, random));
    stage.record(began, IncidentKind::FailingDisk(node.index));
    // A node learns that its disk works again when it next tries: after a second, or after six for a snapshot.
    let retry_ms = if stage.plan.persistence() == Persistence::Snapshots { 7500 } else { 1300 };
    let deadline = linux::now() + retry_ms * MILLISECOND;
    while linux::now() < deadline && (node.is_running() || stage.state().down.contains(&node.index)) {
        sleep(100 * MILLISECOND);
    }
    if node.is_running() || node.is_retired() || !stage.state().down.insert(node.index) {
        return;
    }
    let may_exit = !node.process().output().contains("Ready to accept");
    assert!(may_exit, "a node has exited because of its disk: {node}");
    start_again(stage, node, began, Ending::Kill);
}
