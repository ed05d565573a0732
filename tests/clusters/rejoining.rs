//! A primary that stood still or lost its majority serves as soon as its slots are confirmed, and not while it may be replaced.

use std::time::Duration;

use crate::cluster::script::{PATIENT, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, PORT, wait_until};
use crate::linux;
use crate::run::simulate;

/// The node timeout of the primary, which is also its wait without a confirmation.
const TIMEOUT_MS: u64 = 4_000;
const DROP_PINGS: &str = "DEBUG DROP-CLUSTER-PACKET-FILTER 0";
const DROP_PONGS: &str = "DEBUG DROP-CLUSTER-PACKET-FILTER 1";
const DROP_VOTES: &str = "DEBUG DROP-CLUSTER-PACKET-FILTER 6";
const DROP_NOTHING: &str = "DEBUG DROP-CLUSTER-PACKET-FILTER -1";

/// Three primaries, and a replica of the first, which has the key `b`. The others wait much longer for the first than it expects.
fn patient_cluster(seed: u64) -> Cluster {
    let cluster = Cluster::joined(3, &[0], &with_cores(seed, PATIENT));
    cluster.node(0).must(&format!("CONFIG SET cluster-node-timeout {TIMEOUT_MS}"));
    assert_eq!(cluster.node(0).client().ask_all(&["SET b 0", "WAIT 1 0"])[1], ":1");
    cluster
}

/// Stops the nodes together for longer than the primary's node timeout.
fn stand_still(nodes: &[Node]) {
    nodes.iter().for_each(|node| node.process().pause());
    sleep_ms(TIMEOUT_MS + 1_000);
    nodes.iter().for_each(|node| node.process().resume());
}

fn takes_write(node: &Node) -> bool {
    node.try_ask("INCR b").is_ok_and(|reply| !reply.is_error())
}

#[track_caller]
fn assert_serves_within(node: &Node, limit_ms: u64) {
    let began = linux::now();
    wait_until("the primary serves", || takes_write(node));
    assert!(linux::now() - began < Duration::from_millis(limit_ms), "it took {:?}", linux::now() - began);
}

#[track_caller]
fn assert_refuses_for(node: &Node, duration_ms: u64) {
    let end = linux::now() + Duration::from_millis(duration_ms);
    while linux::now() < end {
        assert!(!takes_write(node), "the primary has acknowledged a write");
        sleep_ms(10);
    }
}

#[test]
fn a_cluster_or_a_group_that_was_paused_as_a_whole_serves_at_once() {
    simulate(6, |seed| {
        let (options, is_group) = (with_cores(seed, &format!("--cluster-node-timeout {TIMEOUT_MS}")), seed % 2 == 1);
        let cluster = if is_group { Cluster::group(3, 1, &options) } else { Cluster::joined(3, &[0, 1, 2], &options) };
        let primary = if is_group { cluster.wait_for_group() } else { cluster.node(0) };
        stand_still(&cluster.nodes());
        assert_serves_within(&primary, 600);
        assert!(primary.process().output().contains("The node stood still"));
    });
}

#[test]
fn a_primary_serves_at_once_when_one_voter_gives_it_the_majority_back() {
    simulate(3, |seed| {
        let [primary, first, second, _] = patient_cluster(seed).first();
        [&first, &second].iter().for_each(|voter| voter.process().pause());
        wait_until("the primary stops", || primary.refuses("INCR b", "CLUSTERDOWN"));
        first.process().resume();
        assert_serves_within(&primary, 600);
    });
}

#[test]
fn a_silent_replica_is_awaited_until_it_answers_or_the_time_is_over() {
    simulate(4, |seed| {
        let [primary, _, _, replica] = patient_cluster(seed).first();
        replica.process().pause();
        stand_still(std::slice::from_ref(&primary));
        assert_refuses_for(&primary, 2_000);
        if seed % 2 == 0 {
            replica.process().resume();
            assert_serves_within(&primary, 600);
        } else {
            assert_serves_within(&primary, TIMEOUT_MS - 1_500);
        }
    });
}

#[test]
fn a_replica_that_has_failed_is_not_awaited() {
    simulate(3, |seed| {
        let cluster = Cluster::joined(3, &[0], &with_cores(seed, &format!("--cluster-node-timeout {TIMEOUT_MS}")));
        let [primary, _, _, replica] = cluster.first();
        replica.lose_power();
        wait_until("the replica has failed", || primary.view().unwrap().iter().any(|member| member.has_flag("fail")));
        stand_still(&cluster.nodes()[..3]);
        assert_serves_within(&primary, 600);
    });
}

#[test]
fn a_voter_that_suspects_the_primary_confirms_nothing() {
    simulate(3, |seed| {
        let [primary, voter, absent, _] = patient_cluster(seed).first();
        absent.process().pause();
        voter.must("CONFIG SET cluster-node-timeout 500");
        voter.must(DROP_PONGS);
        stand_still(std::slice::from_ref(&primary));
        assert_refuses_for(&primary, 1_500);
        voter.must(DROP_NOTHING);
        assert_serves_within(&primary, 1_500);
    });
}

#[test]
fn a_voter_whose_vote_is_on_its_way_confirms_nothing() {
    simulate(3, |seed| {
        let [primary, _, _, replica] = patient_cluster(seed).first();
        primary.process().pause();
        sleep_ms(TIMEOUT_MS + 1_000);
        // Nobody suspects the primary, and the replica answers as a replica. Only the voters know of the election.
        replica.must(DROP_VOTES);
        replica.must("CLUSTER FAILOVER FORCE");
        sleep_ms(100);
        primary.process().resume();
        assert_refuses_for(&primary, 2_000);
        assert!(!replica.is_primary());
    });
}

#[test]
fn a_primary_that_does_not_know_its_successor_takes_no_write() {
    simulate(6, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, &format!("--cluster-node-timeout {TIMEOUT_MS}")));
        let [primary, voter, _] = cluster.first();
        let (id, voters) = (primary.id(), &cluster.nodes()[1..]);
        // The pings that wait for it would introduce the successor before the first correction.
        primary.must(DROP_PINGS);
        primary.process().pause();
        let successor = cluster.start_node_with("");
        successor.must("CLUSTER SET-CONFIG-EPOCH 1000");
        successor.must("CLUSTER ADDSLOTSRANGE 0 5000");
        voter.must(&format!("CLUSTER MEET {} {PORT}", successor.host.ip()));
        let names_successor = |node: &Node| node.ask("GET b").to_string().contains(&successor.address().to_string());
        voters.iter().for_each(|node| _ = node.must("CONFIG SET cluster-node-timeout 60000"));
        successor.must("CONFIG SET cluster-node-timeout 60000");
        wait_until("the voters know the successor", || voters.iter().all(names_successor));
        // Only the corrections tell the primary of it.
        cluster.isolate(&successor, true);
        sleep_ms(TIMEOUT_MS + 1_000);
        assert!(voter.view().unwrap().iter().any(|member| member.id == id && !member.has_flag("fail")));
        primary.process().resume();
        assert_refuses_for(&primary, TIMEOUT_MS + 1_000);
        assert!(primary.refuses("GET b", "MOVED"));
    });
}

/// The pause ends before, during or after the election.
#[test]
fn no_write_is_lost_that_a_primary_acknowledges_after_a_pause() {
    simulate(24, |seed| {
        let cluster = Cluster::joined(3, &[0], &with_cores(seed, ""));
        let [primary, _, _, replica] = cluster.first();
        assert_eq!(primary.client().ask_all(&["SET b 0", "WAIT 1 0"])[1], ":1");
        primary.process().pause();
        sleep_ms(1_000 + seed * 30);
        primary.process().resume();
        let acknowledged_count = (0..200).inspect(|_| sleep_ms(5)).filter(|_| takes_write(&primary)).count();
        cluster.wait_until_settled();
        let owner = if replica.is_primary() { &replica } else { &primary };
        assert!(owner.ask("INCRBY b 0").integer() >= acknowledged_count as i64);
    });
}
