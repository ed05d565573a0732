//! Steps that would destroy the only copy of keys, and the rule for how long the copies stay.

use std::fs;
use std::path::{Path, PathBuf};

use super::{Copy, SAVE_POINTS, STANDALONE, copies, files_below, reasons, with_files};
use crate::cluster::script::sleep_ms;
use crate::cluster::{Cluster, Node, PORT, slot_of, tool, wait_until};
use crate::linux::{Disk, Link};
use crate::run::simulate;

fn pair(options: &str) -> (Cluster, [Node; 2]) {
    let cluster = Cluster::unjoined(2, &format!("{STANDALONE} {options}"));
    let nodes = cluster.first();
    (cluster, nodes)
}

/// Makes `node` a replica, and waits until it has replaced its data and its files.
fn follow(node: &Node, primary: &Node) {
    node.must(&format!("REPLICAOF {} {PORT}", primary.host.ip()));
    wait_for_sync(node, primary);
}

fn wait_for_sync(node: &Node, primary: &Node) {
    wait_until("the replica is linked", || node.info("master_link_status") == "up");
    node.wait_for_data_of(primary);
    wait_until("the new files are complete", || {
        ["aof_rewrite_in_progress", "aof_rewrite_scheduled"].iter().all(|name| node.info(name) == "0")
    });
}

/// Starts another node from the one copy that `node` has, and returns it.
fn start_from_copy(cluster: &Cluster, node: &Node, reason: &str) -> Node {
    wait_until("a copy is made", || !copies(node.host).is_empty());
    assert_eq!(reasons(node.host), [reason]);
    let Copy { files, .. } = copies(node.host).remove(0);
    let has_files = files.keys().any(|path| path.starts_with("appendonlydir"));
    let reader = cluster.add_host();
    reader.dismiss();
    reader.restore_volume(files.into_iter().map(|(path, bytes)| (Path::new("/data").join(path), bytes)).collect());
    reader.add_options(&format!("--cluster-enabled no --appendonly {}", if has_files { "yes" } else { "no" }));
    reader.restart();
    reader
}

#[test]
fn replicaof_in_the_wrong_direction_keeps_also_the_writes_that_were_not_saved() {
    simulate(4, |seed| {
        let (cluster, [full, empty]) = pair(&with_files(seed, ""));
        full.client().check(&[("SET saved 1", "+OK"), ("SAVE", "+OK"), ("SET unsaved 2", "+OK")]);
        follow(&full, &empty);
        assert_eq!(start_from_copy(&cluster, &full, "full-sync").ask("MGET saved unsaved"), "['1', '2']");
    });
}

#[test]
fn the_replica_of_a_primary_that_restarts_with_older_data_keeps_its_own() {
    simulate(4, |seed| {
        let (cluster, [primary, replica]) = pair(&with_files(seed, ""));
        primary.must("CONFIG SET appendonly no");
        primary.add_options("--appendonly no");
        follow(&replica, &primary);
        primary.client().check(&[("SET old 1", "+OK"), ("SAVE", "+OK"), ("SET new 2", "+OK"), ("WAIT 1 0", ":1")]);
        primary.restart();
        wait_for_sync(&replica, &primary);
        assert_eq!(start_from_copy(&cluster, &replica, "full-sync").ask("MGET old new"), "['1', '2']");
    });
}

#[test]
fn a_failover_keeps_the_writes_that_the_replica_has_lacked_for_longer_than_two_seconds() {
    simulate(8, |seed| {
        let (cluster, [primary, replica]) = pair(&with_files(seed, ""));
        follow(&replica, &primary);
        cluster.isolate(&replica, true);
        for number in 0..10 {
            primary.must(&format!("SET key-{number} 1"));
            sleep_ms(400);
        }
        if seed < 4 {
            primary.must("SAVE");
            primary.restart();
        }
        replica.must("REPLICAOF NO ONE");
        cluster.isolate(&replica, false);
        follow(&primary, &replica);
        assert_eq!(start_from_copy(&cluster, &primary, "full-sync").ask("DBSIZE").integer(), 10);
    });
}

#[test]
fn a_node_without_files_or_with_the_directive_off_keeps_nothing() {
    simulate(3, |seed| {
        let options = if seed == 2 { String::new() } else { with_files(seed, "--set-aside-data no") };
        let (_, [node, other]) = pair(&options);
        for key in ["first", "second"] {
            node.must("REPLICAOF NO ONE");
            node.must(&format!("SET {key} 1"));
            follow(&node, &other);
        }
        assert_eq!(reasons(node.host), [""; 0]);
    });
}

#[test]
fn deletions_set_nothing_aside() {
    simulate(4, |seed| {
        let (_, [node, _]) = pair(&with_files(seed, ""));
        for command in ["DEL secret", "FLUSHALL"] {
            node.client().check(&[("SET secret 1", "+OK"), ("SAVE", "+OK")]);
            node.shut_down();
            node.restart();
            node.must(command);
            wait_until("the node saves", || !node.ask("SAVE").is_error());
            assert_eq!(reasons(node.host), [""; 0]);
        }
    });
}

#[test]
fn a_crash_loop_does_not_push_the_largest_copy_out() {
    simulate(2, |seed| {
        let (_, [node, other]) = pair(&with_files(seed, ""));
        node.must(&format!("SET precious {}", "x".repeat(10_000)));
        for round in 0..5 {
            node.must("REPLICAOF NO ONE");
            node.must(&format!("SET round-{round} 1"));
            follow(&node, &other);
        }
        let kept = copies(node.host);
        assert_eq!(kept.len(), 3);
        assert!(kept[0].has("precious") && kept[1].has("round-3") && kept[2].has("round-4"));
        assert_eq!(node.process().output().matches("Deleted the set-aside copy").count(), 2);
    });
}

#[test]
fn own_copies_give_way_to_live_files_and_those_of_other_processes_stay() {
    simulate(2, |seed| {
        let (_, [node, other]) = pair(&with_files(seed, ""));
        node.write_file("/data/dump.rdb", "of another process".to_owned());
        node.client().check(&[("SET own 1", "+OK"), ("SAVE", "+OK")]);
        other.must(&format!("SET large {}", "x".repeat(100_000)));
        follow(&node, &other);
        let size = |host: crate::linux::Host| {
            let files = host.run(|| files_below(Path::new("/data")));
            files.values().map(|bytes| bytes.len() as u64).sum::<u64>()
        };
        node.host.set_disk(Disk { free_bytes: Some(3 * size(node.host)), ..Disk::default() });
        sleep_ms(3000);
        assert_eq!(reasons(node.host), ["not-loaded", "full-sync"]);
        node.host.set_disk(Disk { free_bytes: Some(size(node.host)), ..Disk::default() });
        node.wait_for_log("the free space must exceed twice the size");
        assert_eq!(reasons(node.host), ["not-loaded"]);
    });
}

#[test]
fn a_synchronisation_on_a_volume_of_twice_the_files_neither_fails_nor_waits() {
    simulate(2, |seed| {
        let (_, nodes) = pair(&with_files(seed, "--aof-tail no"));
        for node in &nodes {
            (0..20).for_each(|number| _ = node.must(&format!("SET {node}-{number} {}", "x".repeat(10_000))));
        }
        let [node, other] = nodes;
        (seed == 0).then(|| node.must("SAVE"));
        node.must("SET unsaved 1");
        // Append-only files become a copy of the received snapshot, so a replica has both.
        node.host.set_disk(Disk { free_bytes: Some(210_000 * (1 + seed)), ..Disk::default() });
        follow(&node, &other);
        node.must("SAVE");
        assert_eq!((other.info("sync_full"), reasons(node.host)), ("1".to_owned(), Vec::new()));
        assert!(!node.process().output().contains("No space left"));
    });
}

#[test]
fn the_keys_of_slots_that_another_node_has_taken_are_kept() {
    simulate(4, |seed| {
        let cluster = Cluster::joined(3, &[], &with_files(seed, ""));
        let [loser, _, taker] = cluster.first();
        assert!(slot_of("bar") < 5461);
        loser.must("SET bar 1");
        taker.must(&format!("CLUSTER SETSLOT {} NODE {}", slot_of("bar"), taker.id()));
        wait_until("the key is deleted", || loser.must("DBSIZE").integer() == 0);
        assert_eq!(start_from_copy(&cluster, &loser, "lost-slots").ask("GET bar"), "'1'");
    });
}

#[test]
fn the_source_of_a_move_keeps_its_snapshot_until_the_target_has_saved() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[], &format!("{SAVE_POINTS} --cluster-node-timeout 30000"));
        let [source, target] = cluster.first();
        let key = (0..).map(|number| format!("key-{number}")).find(|key| slot_of(key) == 0).unwrap();
        source.client().check(&[(&format!("SET {key} 1"), "+OK"), ("SAVE", "+OK")]);
        target.must(&format!("CLUSTER SETSLOT 0 IMPORTING {}", source.id()));
        source.must(&format!("CLUSTER SETSLOT 0 MIGRATING {}", target.id()));
        sleep_ms(1500);
        source.must(&format!("MIGRATE {} {PORT} {key} 0 5000", target.host.ip()));
        source.host.set_link_to(target.host, Link { is_down: true, ..Link::default() });
        wait_until("the source saves", || !source.ask("SAVE").is_error());
        assert!(copies(source.host).iter().any(|copy| copy.reason == "moved-keys" && copy.has(&key)));
        if seed == 0 {
            target.kill();
            source.host.set_link_to(target.host, Link::default());
            source.wait_for_log("has not confirmed that it has saved the moved keys");
            assert!(copies(source.host).iter().any(|copy| copy.has(&key)));
        } else {
            source.host.set_link_to(target.host, Link::default());
            tool(&format!("fix {} --cluster-yes", source.address())).unwrap();
            wait_until("the copy is deleted", || reasons(source.host).is_empty());
            target.restart();
            assert_eq!(target.must("DBSIZE").integer(), 1);
        }
    });
}

#[test]
fn a_backup_beside_files_that_have_never_held_a_key_is_loaded_and_a_drained_queue_stays_empty() {
    simulate(2, |_| {
        let (_, [original, node]) = pair("--appendonly yes");
        original.client().check(&[("RPUSH jobs a", ":1"), ("SAVE", "+OK")]);
        let backup = original.host.run(|| fs::read("/data/dump.rdb").unwrap());
        node.shut_down();
        node.host.run(move || fs::write("/data/dump.rdb", backup).unwrap());
        node.restart();
        for node in [original, node] {
            node.client().check(&[("LPOP jobs", "'a'")]);
            node.must("BGREWRITEAOF");
            wait_until("the rewrite ends", || {
                node.info("aof_rewrites") == "1" && node.info("aof_rewrite_in_progress") == "0"
            });
            node.restart();
            assert_eq!(node.must("DBSIZE").integer(), 0);
        }
    });
}

#[test]
fn a_stale_replica_that_is_promoted_does_not_erase_an_old_burst() {
    simulate(2, |seed| {
        let (cluster, [primary, stale]) = pair(&with_files(seed, ""));
        let current = cluster.start_node_with("");
        [&stale, &current].iter().for_each(|replica| follow(replica, &primary));
        cluster.isolate(&stale, true);
        primary.client().check(&[("SET burst 1", "+OK"), ("WAIT 1 0", ":1")]);
        sleep_ms(4000);
        stale.must("REPLICAOF NO ONE");
        cluster.isolate(&stale, false);
        for node in [current, primary] {
            follow(&node, &stale);
            assert_eq!(start_from_copy(&cluster, &node, "full-sync").ask("GET burst"), "'1'");
        }
    });
}

#[test]
fn a_primary_that_is_killed_covers_its_replica_unless_its_volume_has_gone_back() {
    simulate(4, |seed| {
        let (_, [primary, replica]) = pair(&with_files(seed | 1, ""));
        follow(&replica, &primary);
        primary.client().check(&[("SET old 1", "+OK"), ("WAIT 1 0", ":1")]);
        sleep_ms(500);
        let volume = primary.copy_volume();
        primary.must("SET new 2");
        sleep_ms(5);
        primary.kill();
        if seed % 2 == 1 {
            primary.restore_volume(volume);
        }
        primary.restart();
        wait_until("the replica gets all data", || primary.info("sync_full") == "1");
        sleep_ms(500);
        wait_for_sync(&replica, &primary);
        let kept: Vec<bool> = copies(replica.host).iter().map(|copy| copy.has("new")).collect();
        assert_eq!(kept, vec![true; seed as usize % 2]);
    });
}

#[test]
fn keys_are_saved_again_if_their_snapshot_has_gone() {
    simulate(2, |seed| {
        let (cluster, [node, other]) = pair(&format!("{SAVE_POINTS} --enable-protected-configs yes"));
        node.client().check(&[("SAVE", "+OK"), ("SET key 1", "+OK")]);
        if seed == 0 {
            node.must("SAVE");
            node.host.run(|| fs::remove_file("/data/dump.rdb").unwrap());
        } else {
            for line in ["CONFIG SET dbfilename backup.rdb", "SAVE", "CONFIG SET dbfilename dump.rdb"] {
                node.must(line);
            }
        }
        follow(&node, &other);
        assert_eq!(start_from_copy(&cluster, &node, "full-sync").ask("GET key"), "'1'");
    });
}

#[test]
fn append_only_files_of_another_node_do_not_inherit_the_record_of_the_own_ones() {
    simulate(1, |_| {
        let (cluster, [primary, replica]) = pair("--appendonly yes");
        let other = cluster.start_node_with("");
        primary.must("SET key 1");
        other.must(&format!("SET foreign {}", "x".repeat(2000)));
        follow(&replica, &primary);
        for count in ["1", "2"] {
            other.must("BGREWRITEAOF");
            wait_until("the rewrite ends", || {
                [other.info("aof_rewrites"), other.info("aof_rewrite_in_progress")] == [count, "0"]
            });
        }
        let is_append_only = |(path, _): &(PathBuf, Vec<u8>)| path.starts_with("/data/appendonlydir");
        let mut volume: Vec<_> = replica.copy_volume().into_iter().filter(|file| !is_append_only(file)).collect();
        volume.extend(other.copy_volume().into_iter().filter(is_append_only));
        replica.kill();
        replica.restore_volume(volume);
        replica.restart();
        follow(&replica, &primary);
        assert!(copies(replica.host).iter().any(|copy| copy.has("foreign")));
    });
}

#[test]
fn a_snapshot_for_a_stalled_replica_does_not_hold_a_synchronisation_up() {
    simulate(1, |_| {
        let (cluster, [node, other]) = pair(&format!("{SAVE_POINTS} --repl-timeout 600"));
        node.must("DEBUG POPULATE 100 key 100000");
        let mut stalled = node.client();
        stalled.check(&[("REPLCONF capa eof", "+OK")]);
        stalled.send(&["PSYNC ? -1"]).unwrap();
        sleep_ms(2000);
        assert_eq!(node.info("rdb_bgsave_in_progress"), "1");
        follow(&node, &other);
        assert_eq!(start_from_copy(&cluster, &node, "full-sync").ask("DBSIZE").integer(), 100);
    });
}

#[test]
fn slots_that_are_taken_one_by_one_share_their_snapshots_which_outlast_a_crash() {
    simulate(2, |seed| {
        let cluster =
            Cluster::joined(3, &[], &with_files(seed, "--cluster-node-timeout 30000 --cluster-ping-interval 50"));
        let [loser, _, taker] = cluster.first();
        let keys: Vec<_> =
            (0..).map(|number| format!("key-{number}")).filter(|key| slot_of(key) < 5461).take(20).collect();
        keys.iter().for_each(|key| _ = loser.must(&format!("SET {key} 1")));
        loser.must("CONFIG SET rdb-key-save-delay 100000");
        for key in &keys[1..] {
            taker.must(&format!("CLUSTER SETSLOT {} NODE {}", slot_of(key), taker.id()));
            sleep_ms(100);
        }
        wait_until("the keys are deleted", || loser.must("DBSIZE").integer() == 1);
        assert!(loser.process().output().matches("Saving them first").count() <= 3);
        loser.restart();
        loser.must("SAVE");
        assert!(keys.iter().all(|key| copies(loser.host).iter().any(|copy| copy.has(key))));
    });
}

#[test]
fn a_backup_of_the_whole_folder_is_kept_when_the_replica_undoes_the_restore() {
    simulate(2, |seed| {
        let (cluster, [primary, replica]) = pair(&with_files(seed, ""));
        follow(&replica, &primary);
        primary.client().check(&[("SET precious 1", "+OK"), ("SAVE", "+OK")]);
        sleep_ms(500);
        let backup = primary.copy_volume();
        primary.client().check(&[("DEL precious", ":1"), ("WAIT 1 0", ":1")]);
        primary.shut_down();
        primary.restore_volume(backup);
        replica.must("REPLICAOF NO ONE");
        replica.must("CONFIG SET repl-backlog-size 16kb");
        (0..40).for_each(|_| _ = replica.must(&format!("SET large {}", "x".repeat(10_000))));
        primary.restart();
        follow(&primary, &replica);
        assert_eq!(start_from_copy(&cluster, &primary, "full-sync").ask("GET precious"), "'1'");
    });
}

#[test]
fn a_write_just_before_a_crash_is_kept_if_the_replica_has_long_been_silent() {
    simulate(1, |_| {
        let (cluster, [primary, replica]) = pair("--appendonly yes");
        follow(&replica, &primary);
        primary.client().check(&[("SET old 1", "+OK"), ("WAIT 1 0", ":1")]);
        sleep_ms(3000);
        replica.must("REPLICAOF NO ONE");
        sleep_ms(3000);
        primary.must("SET late 1");
        primary.restart();
        follow(&primary, &replica);
        assert_eq!(start_from_copy(&cluster, &primary, "full-sync").ask("GET late"), "'1'");
    });
}
