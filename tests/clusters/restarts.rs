//! A primary restarts before it is found failing. The copy with the newest data leads afterwards.

mod resumptions;

use std::time::Duration;

use crate::cluster::script::{DURABLE, PATIENT, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, tool, wait_until};
use crate::linux::{self, Link};
use crate::run::simulate;

const SNAPSHOTS: &str = "--save \"3600 1\"";
const NEVER_SYNCED: &str = "--appendonly yes --appendfsync no";

/// Gets a primary with all slots, and its first replica.
type Test = fn(&Cluster, &Node, &Node);

fn on_shard(replicas_count: usize, options: &'static str, test: Test) {
    on_shards(replicas_count, [(options, test)]);
}

/// Runs each test with its options, in one simulation.
fn on_shards<const N: usize>(replicas_count: usize, cases: [(&'static str, Test); N]) {
    simulate(3 * N as u64, move |seed| {
        let (options, test) = cases[seed as usize / 3 % N];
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

fn move_files_away() {
    std::fs::rename("/data/appendonlydir", "/data/gone").unwrap();
}

/// Cuts the last command of each incremental file.
fn shorten_files() {
    let paths = std::fs::read_dir("/data/appendonlydir").unwrap().map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.to_string_lossy().ends_with(".incr.aof")) {
        let bytes = std::fs::read(&path).unwrap();
        std::fs::write(&path, &bytes[..bytes.len().saturating_sub(3)]).unwrap();
    }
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
    on_shards(
        1,
        [
            (NEVER_SYNCED, |cluster, primary, replica| crash(cluster, primary, replica, Node::kill)),
            (DURABLE, |cluster, primary, replica| crash(cluster, primary, replica, Node::lose_power)),
        ],
    );
}

#[test]
fn a_replica_replaces_a_primary_whose_append_only_files_were_shortened() {
    on_shard(1, DURABLE, |cluster, primary, replica| {
        (0..3).for_each(|_| count(primary, 1));
        primary.kill();
        primary.host.run(shorten_files);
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
        primary.host.run(move_files_away);
        replica.restart();
        primary.restart();
        expect(cluster, replica, 1);
    });
}

#[test]
fn a_replica_whose_full_synchronisation_broke_off_replaces_a_primary_with_an_old_snapshot() {
    on_shard(1, "--repl-backlog-size 16kb --repl-diskless-sync-delay 0", |cluster, primary, replica| {
        count(primary, 1);
        primary.must("SAVE");
        count(primary, 1);
        set_cut_off(primary, replica, true);
        primary.client().ask_all(&["CLIENT KILL TYPE replica", "CONFIG SET rdb-key-save-delay 5000000"]);
        let filler = format!("SET filler {}", "x".repeat(50_000));
        (0..40).for_each(|_| _ = primary.must(&filler));
        set_cut_off(primary, replica, false);
        wait_until("all data are on their way", || replica.info("master_sync_in_progress") == "1");
        primary.restart();
        expect(cluster, replica, 2);
        assert_eq!(replica.ask("EXISTS filler"), ":0");
    });
}

#[test]
fn flushed_keys_do_not_come_back_from_a_replica_that_has_missed_the_flush() {
    fn flush(cluster: &Cluster, primary: &Node, replica: &Node) {
        count(primary, 1);
        replica.must("CONFIG SET masteruser nobody masterauth wrong");
        primary.must("CLIENT KILL TYPE replica");
        sleep_ms(4000);
        primary.must("FLUSHALL");
        primary.shut_down();
        replica.must("CONFIG SET masteruser default");
        primary.restart();
        cluster.wait_until_settled();
        assert!(primary.is_primary());
        assert_eq!([primary.ask("DBSIZE"), replica.ask("DBSIZE")], [":0", ":0"]);
    }
    // Without a backlog, the snapshot names no offset.
    on_shards(1, [("--save \"3600 1\" --repl-backlog-ttl 1", flush), ("--save \"3600 1\"", flush)]);
}

fn is_marked(node: &Node) -> bool {
    node.host.run(|| std::fs::metadata("/data/appendonlydir/appendonly.aof.incomplete").is_ok())
}

#[test]
fn append_only_files_that_lack_writes_are_no_better_at_the_second_start() {
    fn start_twice(cluster: &Cluster, primary: &Node, replica: &Node, damage: fn()) {
        (0..3).for_each(|_| count(primary, 1));
        primary.kill();
        primary.host.run(damage);
        replica.process().pause();
        primary.restart();
        sleep_ms(1000);
        primary.kill();
        replica.process().resume();
        primary.restart();
        expect(cluster, replica, 3);
        wait_until("the files are complete again", || !is_marked(primary));
    }
    on_shards(
        1,
        [
            (DURABLE, |cluster, primary, replica| start_twice(cluster, primary, replica, move_files_away)),
            (DURABLE, |cluster, primary, replica| start_twice(cluster, primary, replica, shorten_files)),
        ],
    );
}

#[test]
fn a_refused_end_of_appending_leaves_the_files_unmarked() {
    fn refuse(_: &Cluster, primary: &Node, _: &Node) {
        let bus_port = primary.address().port() + 10_000;
        assert!(primary.ask(&format!("CONFIG SET appendonly no port {bus_port}")).is_error());
        wait_until("the files count as complete", || !is_marked(primary));
    }
    on_shards(1, [(DURABLE, refuse)]);
}

#[test]
fn a_replica_replaces_a_primary_that_had_stopped_appending() {
    fn crash(cluster: &Cluster, primary: &Node, replica: &Node, setting: &str) {
        count(primary, 1);
        primary.must("CONFIG SET appendonly no rdb-key-save-delay 5000000");
        count(primary, 1);
        primary.must(setting);
        count(primary, 1);
        primary.restart();
        expect(cluster, replica, 3);
    }
    on_shards(
        1,
        [
            (DURABLE, |cluster, primary, replica| crash(cluster, primary, replica, "CONFIG SET appendonly no")),
            // The crash comes within the first rewrite.
            (DURABLE, |cluster, primary, replica| crash(cluster, primary, replica, "CONFIG SET appendonly yes")),
        ],
    );
}

#[test]
fn append_only_files_are_complete_again_after_the_first_rewrite() {
    on_shard(1, DURABLE, |cluster, primary, replica| {
        count(primary, 1);
        primary.must("CONFIG SET appendonly no");
        assert!(is_marked(primary));
        primary.must("CONFIG SET appendonly yes");
        wait_until("the files are complete again", || !is_marked(primary));
        set_cut_off(primary, replica, true);
        count(primary, 0);
        primary.kill();
        set_cut_off(primary, replica, false);
        primary.restart();
        expect(cluster, primary, 2);
    });
}

/// The voters do not find the primary failing in time. Other servers never do.
#[test]
fn the_best_replica_replaces_a_primary_whose_address_is_taken_without_the_flag_fail() {
    simulate(3, |_| {
        let cluster = Cluster::joined(3, &[0, 0, 0], "--cluster-node-timeout 600000 --cluster-ping-interval 500");
        let [primary, _, _, behind, best, restarted] = cluster.first();
        let write = |replicas_count: i64| {
            let mut client = primary.client();
            client.ask("INCR b");
            assert_eq!(client.ask(&format!("WAIT {replicas_count} 0")).integer(), replicas_count);
        };
        write(3);
        restarted.must("SAVE");
        behind.must("CONFIG SET masteruser nobody masterauth wrong");
        primary.must("CLIENT KILL TYPE replica");
        write(2);
        primary.replace();
        restarted.restart();
        // A replica whose snapshot lacks a write of another replica does not stand.
        restarted.must("CONFIG SET cluster-node-timeout 1000");
        sleep_ms(5000);
        assert!(!restarted.is_primary());
        for replica in [&behind, &best] {
            replica.must("CONFIG SET cluster-node-timeout 1000");
        }
        wait_until("a replica takes over", || behind.is_primary() || best.is_primary());
        wait_until("the best one serves", || best.ask("GET b") == "'2'");
    });
}

#[test]
fn check_does_not_advise_a_replica_that_elections_refuse_as_outdated() {
    simulate(1, |_| {
        let options = "--cluster-node-timeout 1000 --cluster-replica-validity-factor 1 --repl-ping-replica-period 1";
        let cluster = Cluster::joined(3, &[0], options);
        let [primary, other, _, replica] = cluster.first();
        wait_until("the replica is current", || replica.info("replica_condition") == "current");
        replica.must("CONFIG SET masteruser nobody masterauth wrong");
        primary.must("CLIENT KILL TYPE replica");
        wait_until("the replica is outdated", || replica.info("replica_condition") == "outdated");
        primary.kill();
        let advice = tool(&format!("check {}", other.address())).unwrap_err();
        assert!(advice.contains("lost its link long before its primary went down"), "{advice}");
    });
}

#[test]
fn a_primary_that_has_stopped_cleanly_keeps_its_writes_after_a_restart_of_its_machine() {
    on_shard(1, NEVER_SYNCED, |cluster, primary, replica| {
        // Until then, the primary's nodes.conf on the disk may not list the replica.
        sleep_ms(3000);
        count(primary, 1);
        set_cut_off(primary, replica, true);
        count(primary, 0);
        primary.shut_down();
        primary.lose_power();
        set_cut_off(primary, replica, false);
        primary.restart();
        expect(cluster, primary, 2);
        // The note of the clean stop does not outlast the start.
        count(primary, 1);
        primary.lose_power();
        primary.restart();
        expect(cluster, replica, 3);
    });
}

#[test]
fn a_replicas_file_of_the_primarys_last_history_replaces_an_earlier_snapshot() {
    fn crash_both(cluster: &Cluster, primary: &Node, replica: &Node) {
        cluster.wait_until_settled();
        count(primary, 1);
        replica.must("SAVE");
        cluster.nodes().iter().for_each(Node::kill);
        cluster.nodes().iter().for_each(Node::start);
        expect(cluster, replica, 2);
    }
    on_shards(
        1,
        [
            (SNAPSHOTS, |cluster, primary, replica| {
                count(primary, 1);
                primary.shut_down();
                primary.restart();
                crash_both(cluster, primary, replica);
            }),
            (SNAPSHOTS, |cluster, old, new| {
                count(old, 1);
                new.must("SAVE");
                new.take_over();
                crash_both(cluster, new, old);
            }),
        ],
    );
}

#[test]
fn a_replicas_file_of_an_abandoned_history_does_not_replace_a_snapshot_with_a_lower_offset() {
    on_shard(1, SNAPSHOTS, |cluster, primary, replica| {
        count(primary, 1);
        primary.must("SAVE");
        (0..20).for_each(|_| count(primary, 1));
        replica.shut_down();
        primary.restart();
        wait_until("the primary serves", || primary.ask("GET n") == "'1'");
        count(primary, 0);
        primary.shut_down();
        replica.restart();
        primary.restart();
        expect(cluster, primary, 2);
    });
}

#[test]
fn nodes_that_restart_at_each_others_address_show_their_new_ones() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], "");
        let [one, other] = cluster.first();
        [&one, &other].into_iter().for_each(Node::kill);
        one.swap_addresses(&other);
        [&one, &other].into_iter().for_each(Node::restart);
        cluster.wait_for_agreement();
    });
}

#[test]
fn a_replica_whose_primary_has_lost_its_address_starts_as_a_replica() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 1, "--cluster-replica-no-failover yes");
        let primary = cluster.primary_of(0);
        let replica = cluster.replica_of(&primary);
        primary.retire();
        cluster.start_node().swap_addresses(&primary);
        let has_no_address = || replica.view().is_some_and(|view| view.iter().any(|line| line.has_flag("noaddr")));
        wait_until("the replica has met the other node", has_no_address);
        replica.kill();
        replica.start();
        replica.wait_until_up();
        assert_eq!(replica.info("role"), "slave");
        replica.must("CLUSTER FAILOVER TAKEOVER");
        wait_until("the replica leads", || replica.info("role") == "master");
    });
}
