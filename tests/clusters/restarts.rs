//! A primary restarts before it is found failing. The copy with the newest data leads afterwards.

use std::time::Duration;

use crate::cluster::script::{DURABLE, PATIENT, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, wait_until};
use crate::linux::{self, Link};
use crate::run::simulate;

const SNAPSHOTS: &str = "--save \"3600 1\"";
const NEVER_SYNCED: &str = "--appendonly yes --appendfsync no";

/// `test` gets a primary with all slots, and its first replica.
fn on_shard(replicas_count: usize, options: &'static str, test: fn(&Cluster, &Node, &Node)) {
    simulate(3, move |seed| {
        let cluster = Cluster::joined(1, &vec![0; replicas_count], &with_cores(seed, &format!("{PATIENT} {options}")));
        test(&cluster, &cluster.node(0), &cluster.node(1));
    });
}

/// Counts up, and waits until so many replicas have the write.
fn count(primary: &Node, replicas_count: i64) {
    let mut client = primary.client();
    assert!(!client.ask("INCR n").is_error());
    assert!(client.ask(&format!("WAIT {replicas_count} 0")).integer() >= replicas_count);
}

/// Waits until the shard has settled, and checks its primary and the count on every node.
#[track_caller]
fn expect(cluster: &Cluster, leader: &Node, count: i64) {
    cluster.wait_until_settled();
    assert!(leader.is_primary(), "{leader} does not lead");
    for node in cluster.nodes() {
        node.client().check(&[("READONLY", "+OK"), ("GET n", &format!("'{count}'"))]);
    }
}

/// Cuts the two nodes off from each other, and drops the bytes that are on their way; or ends that.
fn set_cut_off(one: &Node, other: &Node, is_down: bool) {
    one.host.reset_connections_with(other.host);
    one.host.set_link_to(other.host, Link { is_down, ..Link::default() });
    other.host.set_link_to(one.host, Link { is_down, ..Link::default() });
}

#[test]
fn the_replica_with_the_most_data_replaces_a_primary_with_an_old_snapshot() {
    on_shard(2, SNAPSHOTS, |cluster, primary, behind| {
        count(primary, 2);
        primary.must("SAVE");
        count(primary, 2);
        set_cut_off(primary, behind, true);
        count(primary, 1);
        primary.kill();
        set_cut_off(primary, behind, false);
        primary.restart();
        expect(cluster, &cluster.node(2), 3);
    });
}

#[test]
fn a_primary_that_has_saved_everything_stays_also_if_the_replica_is_behind() {
    on_shard(1, SNAPSHOTS, |cluster, primary, replica| {
        count(primary, 1);
        primary.shut_down();
        primary.restart();
        expect(cluster, primary, 1);
        set_cut_off(primary, replica, true);
        count(primary, 0);
        primary.shut_down();
        set_cut_off(primary, replica, false);
        primary.restart();
        expect(cluster, primary, 2);
    });
}

#[test]
fn a_snapshot_of_an_earlier_history_does_not_replace_newer_data() {
    on_shard(1, SNAPSHOTS, |cluster, primary, replica| {
        count(primary, 1);
        primary.shut_down();
        primary.restart();
        cluster.wait_until_settled();
        count(primary, 1);
        primary.restart();
        expect(cluster, replica, 2);
    });
}

#[test]
fn a_snapshot_from_before_the_first_replica_does_not_replace_newer_data() {
    simulate(2, |_| {
        let cluster = Cluster::joined(1, &[], PATIENT);
        let primary = cluster.node(0);
        primary.client().check(&[("INCR n", ":1"), ("SAVE", "+OK")]);
        let replica = cluster.start_node_with("");
        primary.must(&format!("CLUSTER MEET {} {}", replica.host.ip(), replica.address().port()));
        wait_until("it follows", || replica.ask(&format!("CLUSTER REPLICATE {}", primary.id())) == "+OK");
        cluster.wait_until_settled();
        count(&primary, 1);
        sleep_ms(200);
        primary.restart();
        expect(&cluster, &replica, 2);
    });
}

#[test]
fn after_a_crash_of_the_whole_shard_the_newer_snapshot_leads() {
    on_shard(1, SNAPSHOTS, |cluster, primary, replica| {
        for (round, (older, newer)) in (1..).zip([(replica, primary), (primary, replica)]) {
            for node in [older, newer] {
                count(primary, 1);
                node.must("SAVE");
            }
            cluster.nodes().iter().for_each(Node::kill);
            cluster.nodes().iter().for_each(Node::start);
            expect(cluster, newer, 2 * round);
        }
    });
}

#[test]
fn a_restarted_primary_waits_for_a_replica_that_is_paused() {
    on_shard(1, SNAPSHOTS, |cluster, primary, replica| {
        count(primary, 1);
        primary.must("SAVE");
        count(primary, 1);
        replica.process().pause();
        primary.restart();
        sleep_ms(5000);
        assert!(primary.refuses("INCR n", "CLUSTERDOWN"));
        replica.process().resume();
        expect(cluster, replica, 2);
    });
}

#[test]
fn a_restarted_primary_waits_for_a_replica_that_loads_its_snapshot() {
    on_shard(1, "--rdb-del-sync-files yes", |cluster, primary, replica| {
        count(primary, 1);
        replica.must("CONFIG SET key-load-delay 5000000");
        primary.client().ask_all(&["DEBUG CHANGE-REPL-ID", "CLIENT KILL TYPE replica"]);
        wait_until("the replica loads", || replica.info("loading") == "1");
        primary.restart();
        expect(cluster, replica, 1);
    });
}

#[test]
fn the_wait_for_a_replica_that_is_down_too_is_limited() {
    on_shard(1, "--cluster-node-timeout 8000", |_, primary, replica| {
        count(primary, 1);
        primary.must("SAVE");
        replica.kill();
        // First the replica's host refuses connections, and then it is silent.
        for limit_s in [3, 10] {
            let began = linux::now();
            primary.restart();
            wait_until("the primary serves", || primary.ask("GET n") == "'1'");
            assert!(linux::now() - began < Duration::from_secs(limit_s));
            replica.lose_power();
        }
    });
}

#[test]
fn a_replica_replaces_a_primary_that_has_lost_unsynced_writes_with_its_power() {
    on_shard(1, NEVER_SYNCED, |cluster, primary, replica| {
        // Until then, the primary's nodes.conf on the disk may not list the replica.
        sleep_ms(3000);
        (0..20).for_each(|_| count(primary, 1));
        primary.lose_power();
        primary.restart();
        expect(cluster, replica, 20);
    });
}

#[test]
fn a_primary_with_complete_append_only_files_keeps_writes_that_its_replica_lacks() {
    fn crash(cluster: &Cluster, primary: &Node, replica: &Node, end: fn(&Node)) {
        count(primary, 1);
        set_cut_off(primary, replica, true);
        count(primary, 0);
        end(primary);
        set_cut_off(primary, replica, false);
        primary.restart();
        expect(cluster, primary, 2);
    }
    on_shard(1, NEVER_SYNCED, |cluster, primary, replica| crash(cluster, primary, replica, Node::kill));
    on_shard(1, DURABLE, |cluster, primary, replica| crash(cluster, primary, replica, Node::lose_power));
}

#[test]
fn a_replica_replaces_a_primary_whose_append_only_files_were_shortened() {
    on_shard(1, DURABLE, |cluster, primary, replica| {
        (0..3).for_each(|_| count(primary, 1));
        primary.kill();
        primary.host.run(|| {
            let paths = std::fs::read_dir("/data/appendonlydir").unwrap().map(|entry| entry.unwrap().path());
            for path in paths.filter(|path| path.to_string_lossy().ends_with(".incr.aof")) {
                let bytes = std::fs::read(&path).unwrap();
                std::fs::write(&path, &bytes[..bytes.len().saturating_sub(3)]).unwrap();
            }
        });
        primary.restart();
        expect(cluster, replica, 3);
    });
}

#[test]
fn a_replica_replaces_a_primary_whose_append_only_files_are_gone_also_after_its_own_restart() {
    on_shard(1, DURABLE, |cluster, primary, replica| {
        count(primary, 1);
        replica.shut_down();
        primary.kill();
        primary.host.run(|| std::fs::rename("/data/appendonlydir", "/data/gone").unwrap());
        replica.restart();
        primary.restart();
        expect(cluster, replica, 1);
    });
}
