//! Failovers on disks whose fsync takes from 1 ms to 3 s, in all modes and with each `appendfsync`.
//!
//! Each one keeps the writes, and ends within a number of fsyncs that does not depend on their time. It needs a single election,
//! unless the candidate gives way to a sibling with a quicker disk.

use std::time::Duration;

use slotcore::base::random::Random;

use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Client, Cluster, Node, eventually, wait_until};
use crate::linux::{self, Disk};
use crate::run::simulate;

/// Their number shares no factor with that of the modes and policies, so 60 seeds in a row have all combinations.
const FSYNCS_MS: [u64; 5] = [3000, 200, 1000, 1, 2000];
const TIMEOUT_MS: u64 = 5000;
/// For ticks, connections, and the replica's turn.
const SLACK_MS: u64 = 1500;
/// The votes and the new role. Each write of nodes.conf syncs the file and its folder.
const ELECTION_FSYNCS: u64 = 4;
/// The write before it, the promises, the acceptances, and the map.
const ROUND_FSYNCS: u64 = 8;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    Order,
    Stop,
    Crash,
}

fn set_fsync(node: &Node, fsync_ms: u64) {
    node.host.set_disk(Disk { sync_time: Duration::from_millis(fsync_ms), can_exchange: true, ..Disk::default() });
}

fn elections_count(nodes: &[Node]) -> usize {
    nodes.iter().map(|node| node.process().output().matches("Starting a failover election").count()).sum()
}

fn is_primary(node: &Node) -> bool {
    node.field("INFO replication", "role").as_deref() == Some("master")
}

/// Increments `b` on the first of these nodes that leads, and returns its value. That must take at most `limit_ms`.
fn write_within(limit_ms: u64, nodes: &[Node]) -> i64 {
    let began = linux::now();
    let limit = Duration::from_millis(limit_ms);
    loop {
        let client = nodes.iter().find(|node| is_primary(node)).map(|node| Client::connect(node.address(), limit));
        let reply = client.map(|client| client.unwrap().ask("INCR b"));
        let took = linux::now() - began;
        assert!(took <= limit, "the shard has not served for {took:?}, and had {limit:?}");
        match reply.filter(|reply| !reply.is_error()) {
            Some(reply) => {
                linux::note(format_args!("the shard serves after {took:?} of {limit:?}"));
                return reply.integer();
            }
            None => sleep_ms(100),
        }
    }
}

fn fail_over(seed: u64, cause: Cause) {
    let is_sync = seed % 2 == 1;
    let is_group = seed / 2 % 2 == 1;
    let policy = ["everysec", "always", "no"][seed as usize % 3];
    let fsync_ms = FSYNCS_MS[seed as usize % FSYNCS_MS.len()];
    let mode = if is_sync { "sync" } else { "async" };
    let files = format!("--appendonly yes --appendfsync {policy}");
    // A member that holds a write for a node timeout leaves its set, and such a write takes two fsyncs.
    let timeout_ms = if is_sync && policy == "always" { TIMEOUT_MS.max(3 * fsync_ms) } else { TIMEOUT_MS };
    let options =
        with_cores(seed / 12, &format!("{files} --replication-mode {mode} --cluster-node-timeout {timeout_ms}"));
    let (cluster, primary, replicas) = if is_group {
        let group = Cluster::group(3, 0, &options);
        let primary = group.wait_for_group();
        let replicas = group.nodes().into_iter().filter(|node| *node != primary).collect();
        (group, primary, replicas)
    } else {
        let cluster = Cluster::joined(3, &[0, 0], &format!("{options} --shutdown-on-sigterm failover"));
        let [primary, _, _, replicas @ ..] = cluster.first::<5>();
        (cluster, primary, replicas.to_vec())
    };
    wait_until("the set is whole", || !is_sync || primary.info("sync_set_size") == "3");
    primary.client().check(&[("INCR b", ":1"), ("WAIT 2 0", ":2")]);
    // The news of the founding reach the disks.
    sleep_ms(timeout_ms);
    let mut random = Random::new(seed);
    let are_alike = seed < 4 || random.below(2) == 0;
    cluster.nodes().iter().filter(|_| are_alike || random.below(2) == 0).for_each(|node| set_fsync(node, fsync_ms));

    primary.client().check(&[("INCR b", ":2"), ("WAIT 2 0", ":2")]);
    match cause {
        Cause::Order => _ = replicas[0].must(if is_group { "FAILOVER" } else { "CLUSTER FAILOVER" }),
        Cause::Stop => primary.process().terminate(),
        Cause::Crash => primary.kill(),
    }
    // With sync, one round names the successor. Another removes the old primary, unless that follows in time.
    let rounds_count = if is_sync { 2 } else { 0 };
    let data_fsyncs = if policy == "always" { 2 } else { 0 };
    let fsyncs_count = ELECTION_FSYNCS + rounds_count * ROUND_FSYNCS + data_fsyncs;
    let detection_ms = if cause == Cause::Crash { timeout_ms } else { 0 };
    assert_eq!(write_within(detection_ms + fsyncs_count * fsync_ms + SLACK_MS, &replicas), 3);
    let may_give_way = cause == Cause::Crash && !are_alike;
    assert!((1..=1 + usize::from(may_give_way)).contains(&elections_count(&replicas)));
    if cause == Cause::Stop {
        primary.wait_for_log("A replica has taken over");
    }
}

#[test]
fn a_dead_primary_is_replaced() {
    simulate(12, |seed| fail_over(seed, Cause::Crash));
}

#[test]
fn a_planned_failover_ends() {
    simulate(12, |seed| fail_over(seed, Cause::Order));
}

#[test]
fn a_primary_that_stops_hands_over() {
    simulate(12, |seed| fail_over(seed, Cause::Stop));
}

#[test]
fn a_primary_that_has_lost_its_data_waits_for_a_slow_election() {
    simulate(1, |seed| {
        let cluster = Cluster::joined(3, &[0], &with_cores(seed, "--cluster-node-timeout 15000"));
        let [primary, others @ ..] = cluster.first::<4>();
        primary.client().check(&[("INCR b", ":1"), ("WAIT 1 0", ":1")]);
        others.iter().for_each(|node| set_fsync(node, 3000));
        primary.restart();
        assert_eq!(write_within(30_000, &others[2..]), 2);
    });
}

#[test]
fn a_candidate_whose_disk_hangs_leaves_the_election_to_its_sibling() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[0, 0], &with_cores(seed, "--cluster-node-timeout 5000"));
        let [primary, _, _, mut replicas @ ..] = cluster.first::<5>();
        primary.client().check(&[("INCR b", ":1"), ("WAIT 2 0", ":2")]);
        replicas.sort_by_key(Node::id);
        set_fsync(&replicas[0], 1_000_000);
        primary.kill();
        assert_eq!(write_within(TIMEOUT_MS + 3 * SLACK_MS, &replicas[1..]), 2);
    });
}

#[test]
fn data_do_not_grow_too_old_while_a_replica_waits_for_its_sibling() {
    simulate(1, |seed| {
        let options = "--cluster-node-timeout 2000 --cluster-replica-validity-factor 2 --repl-ping-replica-period 1";
        let cluster = Cluster::joined(3, &[0, 0], &with_cores(seed, options));
        let [primary, _, _, mut replicas @ ..] = cluster.first::<5>();
        primary.client().check(&[("INCR b", ":1"), ("WAIT 2 0", ":2")]);
        replicas.sort_by_key(Node::id);
        set_fsync(&replicas[0], 1_000_000);
        // It is too slow for the first one to give way early.
        set_fsync(&replicas[1], 1500);
        primary.kill();
        assert_eq!(write_within(30_000, &replicas[1..]), 2);
    });
}

#[test]
fn three_primaries_that_propose_at_once_take_turns() {
    simulate(5, |seed| {
        let fsync_ms = FSYNCS_MS[seed as usize % FSYNCS_MS.len()];
        let cluster = Cluster::create(3, 1, "--replication-mode sync");
        let nodes = cluster.nodes();
        let (primaries, replicas) = nodes.split_at(3);
        let have_sets_of = |size: &str| primaries.iter().all(|node| node.info("sync_set_size") == size);
        wait_until("the sets are whole", || have_sets_of("2"));
        primaries.iter().for_each(|node| set_fsync(node, fsync_ms));
        replicas.iter().for_each(Node::kill);
        // Each may need a second round, for its reserve.
        let limit = Duration::from_millis(2 * SLACK_MS + 6 * ROUND_FSYNCS * fsync_ms);
        eventually(limit, || have_sets_of("1").then_some(()).ok_or("a set still has its dead replica".to_owned()));
    });
}

#[test]
fn a_planned_failover_waits_for_the_round_of_another_shard() {
    simulate(2, |seed| {
        let cluster =
            Cluster::joined(3, &[0, 1], &with_cores(seed, "--replication-mode sync --cluster-node-timeout 5000"));
        let [first, second, _, heir, other] = cluster.first::<5>();
        wait_until("the sets are whole", || [&first, &second].iter().all(|node| node.info("sync_set_size") == "2"));
        sleep_ms(TIMEOUT_MS);
        cluster.nodes().iter().for_each(|node| set_fsync(node, 3000));
        other.kill();
        sleep_ms(TIMEOUT_MS);
        heir.must("CLUSTER FAILOVER");
        assert_eq!(write_within((ELECTION_FSYNCS + 3 * ROUND_FSYNCS) * 3000 + SLACK_MS, &[heir]), 1);
    });
}
