//! A node whose disk is behind, hung or full keeps its memory, serves reads, and gives way to a replica.

use std::thread;
use std::time::Duration;

use crate::cluster::group::{GROUP_PORT, NAME, SENTINEL_PORT};
use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, slot_of, wait_until};
use crate::guards::{Guard, assert_acted, assert_silent};
use crate::linux::{self, Disk};
use crate::run::simulate;

const NODE_TIMEOUT: Duration = Duration::from_secs(1);

fn hung() -> Disk {
    Disk { is_hung: true, ..Disk::default() }
}

fn full() -> Disk {
    Disk { free_bytes: Some(0), ..Disk::default() }
}

/// Gives the primary of the key `b` this disk, in a cluster or a group, with sync or without. Checks that a replica takes
/// writes within so many node timeouts, that the primary sends its clients there, and that it rejoins.
fn check_failover(seed: u64, is_group: bool, disk: Disk, timeouts_count: u32) {
    let (mode, fsync) = (["sync", "async"][seed as usize % 2], ["everysec", "always", "no"][seed as usize / 2 % 3]);
    let options =
        format!("--appendonly yes --appendfsync {fsync} --replication-mode {mode} --cluster-node-timeout 1000");
    let options = with_cores(seed / 2, &options);
    let cluster = if is_group { Cluster::group(3, 0, &options) } else { Cluster::create(3, 1, &options) };
    let primary = if is_group { cluster.wait_for_group() } else { cluster.primary_of(slot_of("b")) };
    primary.client().ask_all(&["SET b kept", "WAIT 1 0"]);
    wait_until("the replica is in the set", || mode == "async" || primary.info("sync_set_size") != "1");

    primary.host.set_disk(disk);
    let (mut writer, began) = (primary.client(), linux::now());
    writer.send(&["SET {b}held 1"]).unwrap();
    let mut successor = None;
    wait_until("a replica takes writes", || {
        let takes_write = |node: &Node| node.try_ask("SET {b}new 1").is_ok_and(|reply| reply == "+OK");
        successor = cluster.nodes().into_iter().find(|node| *node != primary && takes_write(node));
        successor.is_some()
    });
    let (successor, took) = (successor.unwrap(), linux::now() - began);
    assert!(took < timeouts_count * NODE_TIMEOUT, "{took:?}");
    assert_eq!(successor.ask("GET b"), "'kept'");

    assert_eq!(primary.info("readiness"), "the node cannot write its files");
    let names_successor = |port, command: &str| {
        let reply = primary.client_at(port, NODE_TIMEOUT).and_then(|mut client| client.try_ask(command));
        reply.is_ok_and(|reply| reply.to_string().contains(&successor.host.ip().to_string()))
    };
    if is_group {
        let question = format!("SENTINEL GET-MASTER-ADDR-BY-NAME {NAME}");
        wait_until("the Sentinel port names the successor", || names_successor(SENTINEL_PORT, &question));
        let write = || primary.client_at(GROUP_PORT, NODE_TIMEOUT)?.try_ask("SET b new");
        wait_until("the group port leads to the successor", || write().is_ok_and(|reply| reply == "+OK"));
    } else {
        wait_until("clients are redirected", || names_successor(primary.address().port(), "SET b new"));
    }
    assert_eq!([primary.info("role"), primary.info("may_be_promoted")], ["slave", "0"]);

    primary.host.set_disk(Disk::default());
    wait_until("the first primary is a ready replica", || primary.info("readiness") == "ready");
    primary.wait_for_data_of(&successor);
}

#[test]
fn a_primary_with_a_hung_disk_is_replaced_in_a_cluster() {
    simulate(6, |seed| check_failover(seed, false, hung(), 7));
}

#[test]
fn a_primary_with_a_hung_disk_is_replaced_in_a_group() {
    simulate(6, |seed| check_failover(seed, true, hung(), 7));
}

#[test]
fn a_primary_with_a_full_disk_sends_its_clients_on_in_a_cluster() {
    simulate(2, |seed| check_failover(seed, false, full(), 3));
}

#[test]
fn a_primary_with_a_full_disk_sends_its_clients_on_in_a_group() {
    simulate(2, |seed| check_failover(seed, true, full(), 3));
}

#[test]
fn a_node_that_has_missed_writes_because_of_its_disk_is_not_elected() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[0], &with_cores(seed, "--appendonly yes"));
        let [first, _, _, second] = cluster.first();
        first.must("SET b 0");
        first.host.set_disk(full());
        first.must("SET b 0");
        wait_until("the replica takes over", || second.ask("INCR b") == ":1");
        sleep_ms(1000);
        second.kill();
        for disk in [full(), Disk::default()] {
            first.host.set_disk(disk);
            sleep_ms(4000);
            assert!(!first.is_primary());
        }
        second.restart();
        cluster.wait_until_settled();
        assert_eq!(cluster.primary_of(slot_of("b")).ask("GET b"), "'1'");
    });
}

#[test]
fn a_replica_outlives_a_hung_disk() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(1, &[0], &with_cores(seed, "--appendonly yes"));
        let [primary, replica] = cluster.first();
        replica.host.set_disk(hung());
        primary.must("INCR b");
        wait_until("the replica notices", || replica.info("may_be_promoted_reason") == "aof-failed");
        primary.must("INCR b");
        replica.wait_for_data_of(&primary);
        replica.host.set_disk(Disk::default());
        wait_until("the replica recovers", || replica.info("may_be_promoted") == "1");
    });
}

/// A node that has all slots and the key `other`, and that does not take its disk for hung within a test.
fn patient_node(seed: u64, options: &str) -> Node {
    let [node] = Cluster::joined(1, &[], &with_cores(seed, &format!("--appendonly yes {options}"))).first();
    node.must("CONFIG SET cluster-node-timeout 60000");
    node.must("SET other 1");
    node
}

#[test]
fn writes_wait_before_they_run_when_their_budget_is_used_up() {
    const BUDGET_BYTES: u64 = 2 << 20;
    simulate(3, |seed| {
        let node = patient_node(seed, "--maxmemory 20mb");
        node.host.set_disk(hung());
        let start_writer = |_| {
            let mut client = node.client();
            sleep_ms(5);
            client.set_timeout(Duration::from_secs(30)).unwrap();
            let pair = [format!("SET {{b}}value {}", "x".repeat(20_000)), "INCR b".to_owned()];
            thread::spawn(move || client.ask_all(&vec![pair; 10].concat()))
        };
        let writers: Vec<_> = (0..30).map(start_writer).collect();
        sleep_ms(3000);
        let buffer_bytes: u64 = node.info("aof_buffer_length").parse().unwrap();
        assert!((BUDGET_BYTES / 4..BUDGET_BYTES).contains(&buffer_bytes), "{buffer_bytes}");
        node.client().check(&[("GET other", "'1'"), ("PUBLISH news 1", ":0"), ("MULTI", "+OK"), ("INCR b", "+QUEUED")]);
        node.host.set_disk(Disk::default());
        writers.into_iter().for_each(|writer| _ = writer.join().unwrap());
        assert_eq!(node.ask("GET b"), "'300'");
        let guards = node.guards();
        assert_acted(Guard::Disk, &guards);
        assert_silent(Guard::StalledDisk, &guards);
    });
}

#[test]
fn short_scripts_that_write_much_keep_to_the_budget() {
    const BUDGET_BYTES: u64 = 2 << 20;
    simulate(3, |seed| {
        let node = patient_node(seed, "--maxmemory 20mb");
        node.must("SETRANGE {b}large 100000 x");
        node.host.set_disk(hung());
        let mut client = node.client();
        let copy = "EVAL \"return redis.call('SET', KEYS[1], redis.call('GET', KEYS[2]))\" 2 b {b}large";
        client.send(&[copy; 100]).unwrap();
        sleep_ms(3000);
        let buffer_bytes: u64 = node.info("aof_buffer_length").parse().unwrap();
        assert!(buffer_bytes < BUDGET_BYTES, "{buffer_bytes}");
        node.host.set_disk(Disk::default());
        (0..100).for_each(|_| assert_eq!(client.receive().unwrap(), "+OK"));
    });
}

#[test]
fn readers_that_give_up_on_a_stalled_in_sync_set_are_dropped() {
    simulate(1, |seed| {
        let options = with_cores(seed, "--appendonly yes --replication-mode sync --cluster-node-timeout 10000");
        let cluster = Cluster::create(3, 1, &options);
        let primary = cluster.primary_of(slot_of("b"));
        wait_until("the replica is in the set", || primary.info("sync_set_size") == "2");
        primary.host.set_disk(hung());
        for request in ["INCR b", "GET b", "GET b", "DBSIZE"] {
            primary.client().send(&[request]).unwrap();
            sleep_ms(300);
        }
        sleep_ms(2500);
        assert_eq!(primary.info("connected_clients"), "1");
    });
}

#[test]
fn clients_that_give_up_on_a_stalled_disk_are_dropped() {
    simulate(2, |seed| {
        let node = patient_node(seed, "");
        node.host.set_disk(hung());
        // The first ones wait for their replies, and the later ones at the gate.
        for _ in 0..8 {
            node.client().send(&["INCR b"]).unwrap();
            sleep_ms(300);
        }
        wait_until("only the asking client is left", || node.info("connected_clients") == "1");
        assert_acted(Guard::StalledDisk, &node.guards());
    });
}

#[test]
fn no_change_of_a_setting_stops_reads_while_the_disk_stalls() {
    simulate(2, |seed| {
        let node = patient_node(seed, "");
        for setting in ["appendfsync always", "aof-disable-auto-gc yes", "appendonly no", "appendonly yes"] {
            node.host.set_disk(hung());
            let (mut operator, mut reader) = (node.client(), node.client());
            operator.send(&[format!("CONFIG SET {setting}")]).unwrap();
            sleep_ms(300);
            reader.set_timeout(Duration::from_millis(50)).unwrap();
            assert!(reader.try_ask("GET other").is_ok() && reader.try_ask("CLUSTER INFO").is_ok(), "{setting}");
            node.host.set_disk(Disk::default());
            assert_eq!(operator.receive().unwrap(), "+OK");
            sleep_ms(500);
        }
    });
}

#[test]
fn scripts_are_answered_on_a_full_disk_while_keys_expire() {
    simulate(2, |seed| {
        let node = patient_node(seed, "");
        (1..6).for_each(|seconds| _ = node.must(&format!("SET {{other}}{seconds} 1 EX {seconds}")));
        node.host.set_disk(full());
        sleep_ms(5500);
        assert_eq!(node.ask("EVAL \"return redis.call('GET', KEYS[1])\" 1 other"), "'1'");
        assert!(node.ask("EVAL \"return redis.call('INCR', KEYS[1])\" 1 other").to_string().contains("MISCONF"));
    });
}
