//! `replication-mode sync` goes on serving after ordinary events, and only copies with all acknowledged writes lead.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use crate::cluster::script::{DURABLE, sleep_ms};
use crate::cluster::{Cluster, Node, wait_until};
use crate::linux::{self, Disk, Link};
use crate::sync_mode::{on_six_nodes, wait_for};

const SLOW_SAVE: &str = "EVAL \"for i = 1, 100 do redis.call('SET', '{b}' .. i, i) end\" 1 b";

/// Increments `b` on a node until that fails or `{b}done` exists. Returns the last value that was acknowledged.
fn count_up(node: &Node) -> std::thread::JoinHandle<i64> {
    let mut client = node.client();
    std::thread::spawn(move || {
        let mut last = 0;
        while let Some(reply) = client.try_ask("INCR b").ok().filter(|reply| !reply.is_error()) {
            last = reply.integer();
            if !client.try_ask("EXISTS {b}done").is_ok_and(|reply| reply == ":0") {
                break;
            }
            sleep_ms(5);
        }
        last
    })
}

fn largest_increment() -> PathBuf {
    let paths = fs::read_dir("/data/appendonlydir").unwrap().map(|entry| entry.unwrap().path());
    let increments = paths.filter(|path| path.to_string_lossy().ends_with(".incr.aof"));
    increments.max_by_key(|path| fs::metadata(path).unwrap().len()).unwrap()
}

#[test]
fn a_shard_that_is_stopped_under_writes_with_its_replica_first_serves_again() {
    on_six_nodes("--save \"3600 1\" --rdb-key-save-delay 3000", |_, primary, replica| {
        primary.must(SLOW_SAVE);
        let writer = count_up(primary);
        replica.shut_down();
        wait_for(primary, "sync_set_size", "1");
        // These are never answered, and no part of the last snapshot.
        let mut late = primary.client();
        primary.process().terminate();
        primary.wait_for_log("Saving the final RDB snapshot");
        sleep_ms(20);
        late.send(&["SET {b}late 1"]).unwrap();
        primary.wait_until_stopped();
        let acknowledged = writer.join().unwrap();
        [primary, replica].into_iter().for_each(Node::restart);
        wait_for(primary, "takes_writes", "1");
        assert!(primary.must("INCR b").integer() > acknowledged);
    });
}

#[test]
fn a_primary_whose_files_were_shortened_does_not_lead() {
    on_six_nodes(DURABLE, |cluster, primary, replica| restart_with_older_files(cluster, primary, replica, true));
}

#[test]
fn a_primary_whose_folder_was_replaced_does_not_lead() {
    on_six_nodes(DURABLE, |cluster, primary, replica| restart_with_older_files(cluster, primary, replica, false));
}

/// Stops all nodes without a handover, and takes the last write out of the primary's files.
fn restart_with_older_files(cluster: &Cluster, primary: &Node, replica: &Node, has_note: bool) {
    primary.must(&format!("SET b {}", "x".repeat(1000)));
    let (path, older) = primary.host.run(|| (largest_increment(), fs::read(largest_increment()).unwrap()));
    primary.must("SET b new");
    let others = cluster.nodes().into_iter().filter(|node| node != primary && node != replica);
    others.for_each(|node| node.kill());
    [primary, replica].into_iter().for_each(Node::shut_down);
    primary.host.run(move || {
        fs::write(path, older).unwrap();
        if !has_note {
            fs::remove_file("/data/appendonlydir/appendonly.aof.synced").unwrap();
        }
    });
    cluster.nodes().iter().for_each(Node::restart);
    wait_for(replica, "takes_writes", "1");
    assert_eq!(replica.ask("GET b"), "'new'");
}

#[test]
fn members_that_are_killed_while_they_sync_their_files_at_a_stop_serve_again() {
    on_six_nodes("--appendonly yes", |cluster, primary, replica| {
        primary.must("SET b kept");
        cluster.nodes().iter().filter(|node| *node != primary && *node != replica).for_each(Node::kill);
        for node in [primary, replica] {
            node.host.set_disk(Disk { sync_delay_max: Duration::from_secs(1), ..Disk::default() });
            node.process().terminate();
            let has_recorded_stop =
                || fs::read_to_string("/data/nodes.conf").is_ok_and(|text| text.contains("sync-stopped-at"));
            wait_until("nodes.conf has the stop", || node.host.run(has_recorded_stop));
            if node.is_running() {
                node.kill();
            }
            node.host.set_disk(Disk::default());
        }
        cluster.nodes().iter().for_each(Node::restart);
        wait_until("the shard serves", || [primary, replica].iter().any(|node| node.ask("GET b") == "'kept'"));
    });
}

#[test]
fn a_replica_replaces_a_primary_that_crashes_again_after_its_restart() {
    on_six_nodes("--appendonly yes --cluster-node-timeout 5000 --repl-diskless-sync-delay 5", |_, primary, replica| {
        primary.must("SET b kept");
        primary.restart();
        wait_until("the primary serves", || primary.ask("GET b") == "'kept'");
        primary.kill();
        wait_until("the replica serves", || replica.ask("GET b") == "'kept'");
    });
}

#[test]
fn a_distant_replica_joins_the_set_while_clients_write() {
    on_six_nodes("--cluster-node-timeout 5000", |_, primary, replica| {
        replica.shut_down();
        let writer = count_up(primary);
        wait_for(primary, "sync_set_size", "1");
        let link = Link { delay_max: Duration::from_millis(300), ..Link::default() };
        primary.host.set_link_to(replica.host, link.clone());
        replica.host.set_link_to(primary.host, link);
        replica.restart();
        wait_for(primary, "sync_set_size", "2");
        primary.must("SET {b}done 1");
        assert!(writer.join().unwrap() > 0);
    });
}

#[test]
fn a_member_that_stops_or_dies_holds_writes_for_less_than_a_second() {
    on_six_nodes("--save \"3600 1\" --rdb-key-save-delay 50000 --cluster-node-timeout 15000", |_, primary, replica| {
        primary.must(SLOW_SAVE);
        for is_killed in [false, true] {
            if is_killed {
                replica.kill()
            } else {
                replica.process().terminate()
            }
            sleep_ms(50);
            let began = linux::now();
            primary.must("INCR b");
            assert!(linux::now() - began < Duration::from_secs(1), "{:?}", linux::now() - began);
            if !is_killed {
                replica.wait_until_stopped();
            }
            replica.host.run(|| fs::remove_file("/data/dump.rdb").ok());
            primary.must("CONFIG SET rdb-key-save-delay 0");
            replica.restart();
            wait_for(primary, "sync_set_size", "2");
        }
    });
}

#[test]
fn a_primary_whose_disk_is_full_hands_over() {
    on_six_nodes("--appendonly yes", |_, primary, replica| {
        primary.must("SET b kept");
        primary.host.set_disk(Disk { free_bytes: Some(0), ..Disk::default() });
        let mut writer = primary.client();
        writer.send(&["SET {b}new 1"]).unwrap();
        wait_until("the replica serves", || replica.ask("GET b") == "'kept'");
        assert_eq!(replica.ask("SET b new"), "+OK");
    });
}
