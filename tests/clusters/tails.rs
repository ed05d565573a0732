//! Replies that have left when only the tail had their writes, and disks that are slow or full.

use std::time::Duration;

use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, wait_until};
use crate::guards::{Guard, assert_acted, assert_silent};
use crate::linux::{self, Disk};
use crate::run::simulate;

/// A cluster of one node, whose tail is in use. The key `a` is 100.
fn node_with_tail(seed: u64) -> Node {
    let [node] = Cluster::joined(1, &[], &with_cores(seed, "--appendonly yes --save \"\"")).first();
    for _ in 0..100 {
        node.must("INCR a");
        sleep_ms(1);
    }
    assert_eq!(node.info("aof_tail"), "in-use");
    node
}

fn restart(node: &Node) {
    node.restart();
    wait_until("the node serves", || !node.ask("GET a").is_error());
}

fn is_answered(node: &Node, command: &str) -> bool {
    let mut client = node.client();
    client.set_timeout(Duration::from_millis(50)).unwrap();
    client.try_ask(command).is_ok()
}

#[test]
fn a_reply_waits_for_no_write_until_the_disk_seems_hung_and_a_kill_loses_nothing() {
    simulate(3, |seed| {
        let node = node_with_tail(seed);
        node.host.set_disk(Disk { is_hung: true, ..Disk::default() });
        assert!(is_answered(&node, "INCR a"));
        sleep_ms(200);
        assert!(!is_answered(&node, "INCR a"));
        node.kill();
        node.host.set_disk(Disk { write_delay_max: Duration::from_millis(2), ..Disk::default() });
        for after_ms in 0..12 {
            node.start();
            sleep_ms(after_ms);
            node.kill();
        }
        restart(&node);
        assert_eq!(node.ask("GET a"), "'101'");
    });
}

/// Sends so many `INCR a`, with a pause after each.
fn increment(node: &Node, count: u64, pause_ms: u64) {
    let mut client = node.client();
    for _ in 0..count {
        client.ask("INCR a");
        sleep_ms(pause_ms);
    }
}

#[test]
fn after_a_slow_write_the_tail_takes_nothing_until_the_disk_has_recovered() {
    simulate(2, |seed| {
        let node = node_with_tail(seed);
        let is_answered_without_write = |hang_ms| {
            increment(&node, 10, 1);
            node.host.set_disk(Disk { is_hung: true, ..Disk::default() });
            let is_answered = is_answered(&node, "INCR a");
            sleep_ms(hang_ms);
            node.host.set_disk(Disk::default());
            is_answered
        };
        assert!(is_answered_without_write(400));
        increment(&node, 100, 50);
        assert_eq!(node.info("aof_tail"), "slow-disk");
        assert!(!is_answered_without_write(0));
        increment(&node, 120, 50);
        assert_eq!(node.info("aof_tail"), "in-use");
        // One try may meet a touch.
        assert!(is_answered_without_write(0) || is_answered_without_write(0));
        assert_silent(Guard::Disk, &node.guards());
        increment(&node, 1, 0);
        let acknowledged = node.ask("GET a").to_string();
        node.kill();
        restart(&node);
        assert_eq!(node.ask("GET a").to_string(), acknowledged);
    });
}

#[test]
fn on_a_healthy_disk_the_tail_stays_in_use_and_a_kill_around_a_touch_loses_nothing() {
    simulate(2, |seed| {
        let node = node_with_tail(seed);
        let mut acknowledged = 100;
        for count in 0..6 {
            // The last touch is too old after this pause.
            sleep_ms(600);
            increment(&node, count, 1);
            assert_eq!(node.info("aof_tail"), "in-use");
            node.must("INCR a");
            acknowledged += count + 1;
            node.kill();
            restart(&node);
            assert_eq!(node.ask("GET a").to_string(), format!("'{acknowledged}'"));
            increment(&node, 20, 1);
            acknowledged += 20;
        }
    });
}

#[test]
fn a_slow_command_is_not_taken_for_a_slow_disk() {
    simulate(2, |_| {
        // It has one core, so the command runs where the write is under way.
        let node = node_with_tail(0);
        node.host.set_disk(Disk { write_delay_max: Duration::from_millis(20), ..Disk::default() });
        let mut client = node.client();
        for _ in 0..5 {
            increment(&node, 5, 25);
            client.ask("INCR a");
            assert!(!client.ask("DEBUG SLEEP 0.15").is_error());
            sleep_ms(50);
            assert_eq!(node.info("aof_tail"), "in-use");
        }
    });
}

#[test]
fn a_command_that_is_cut_from_the_file_stays_away_although_its_write_was_slow() {
    simulate(2, |_| {
        let node = node_with_tail(0);
        sleep_ms(20);
        node.host.set_disk(Disk { is_hung: true, ..Disk::default() });
        assert!(is_answered(&node, "DEL a"));
        sleep_ms(400);
        node.host.set_disk(Disk::default());
        sleep_ms(50);
        assert_eq!(node.info("aof_tail"), "slow-disk");
        node.kill();
        node.host.run(|| {
            let mut paths = std::fs::read_dir("/data/appendonlydir").unwrap().map(|entry| entry.unwrap().path());
            let path = paths.find(|path| path.to_string_lossy().ends_with(".incr.aof")).unwrap();
            let command = b"*2\r\n$3\r\nDEL\r\n";
            let offset = std::fs::read(&path).unwrap().windows(command.len()).rposition(|bytes| bytes == command);
            std::fs::File::options().write(true).open(path).unwrap().set_len(offset.unwrap() as u64).unwrap();
        });
        restart(&node);
        assert_eq!(node.ask("GET a"), "'100'");
    });
}

#[test]
fn a_long_cleanup_does_not_keep_a_core_from_its_tail() {
    simulate(2, |seed| {
        let node = node_with_tail(seed);
        node.process().set_lag("disk-cleanup", Duration::from_secs(100_000));
        // The tail needs a touch after this pause.
        sleep_ms(600);
        increment(&node, 20, 1);
        node.host.set_disk(Disk { is_hung: true, ..Disk::default() });
        assert!(is_answered(&node, "INCR a"));
    });
}

#[test]
fn the_state_slow_disk_ends_without_another_write() {
    simulate(2, |seed| {
        let node = node_with_tail(seed);
        sleep_ms(20);
        node.host.set_disk(Disk { is_hung: true, ..Disk::default() });
        assert!(is_answered(&node, "INCR a"));
        sleep_ms(400);
        node.host.set_disk(Disk::default());
        sleep_ms(9800);
        assert_eq!(node.info("aof_tail"), "slow-disk");
        sleep_ms(400);
        assert_eq!(node.info("aof_tail"), "in-use");
    });
}

#[test]
fn with_the_tail_off_or_with_always_a_reply_waits_for_the_write() {
    simulate(2, |seed| {
        let node = node_with_tail(seed);
        for (settings, status) in
            [("aof-tail no", "disabled"), ("aof-tail yes appendfsync always", "appendfsync-always")]
        {
            node.must(&format!("CONFIG SET {settings}"));
            node.must("INCR a");
            node.host.set_disk(Disk { is_hung: true, ..Disk::default() });
            assert!(!is_answered(&node, "INCR a"));
            node.host.set_disk(Disk::default());
            assert_eq!(node.info("aof_tail"), status);
        }
    });
}

#[test]
fn a_tail_outlasts_a_stop_on_a_full_disk() {
    simulate(2, |seed| {
        let node = node_with_tail(seed);
        node.host.set_disk(Disk { free_bytes: Some(0), ..Disk::default() });
        assert_eq!(node.ask("INCR a"), ":101");
        wait_until("the write fails", || node.info("aof_last_write_status") == "err");
        assert!(node.try_ask("SHUTDOWN FORCE").is_err());
        node.wait_until_stopped();
        // nodes.conf needs some room.
        node.host.set_disk(Disk { free_bytes: Some(1 << 20), ..Disk::default() });
        restart(&node);
        assert_eq!(node.ask("GET a"), "'101'");
    });
}

#[test]
fn a_node_starts_with_all_writes_on_a_disk_that_is_still_full() {
    simulate(1, |_| {
        let node = Node::new(0, "--dir /data --bind 0.0.0.0 --protected-mode no --cores 1 --appendonly yes");
        restart(&node);
        (0..200).for_each(|_| _ = node.must("INCR a"));
        node.host.set_disk(Disk { free_bytes: Some(0), ..Disk::default() });
        assert_eq!(node.ask("INCR a"), ":201");
        node.kill();
        restart(&node);
        assert_eq!(node.ask("GET a"), "'201'");
        (0..200).for_each(|_| _ = node.must("INCR a"));
        assert_eq!(node.info("aof_tail"), "low-disk-space");
    });
}

#[test]
fn after_a_loss_of_power_a_list_has_no_gap_and_nothing_of_an_earlier_run() {
    simulate(4, |seed| {
        let node = node_with_tail(seed);
        let mut sent: Vec<String> = Vec::new();
        for round in 0..3 {
            let mut client = node.client();
            for number in 0..20 + (seed * 7 + round * 31) % 60 {
                client.ask(&format!("RPUSH list {round}.{number}"));
                sent.push(format!("'{round}.{number}'"));
            }
            node.lose_power();
            restart(&node);
            sent.truncate(node.ask("LLEN list").integer() as usize);
            assert_eq!(node.ask("LRANGE list 0 -1").to_string(), format!("[{}]", sent.join(", ")));
        }
    });
}

#[test]
fn a_slow_fsync_holds_a_writer_only_beyond_the_limit_that_is_set() {
    simulate(2, |seed| {
        let node = node_with_tail(seed);
        node.host.set_disk(Disk { sync_delay_max: Duration::from_secs(100_000_000), ..Disk::default() });
        node.must("CONFIG SET cluster-node-timeout 15000");
        let began = linux::now();
        while linux::now() - began < Duration::from_secs(8) {
            assert!(is_answered(&node, "INCR a"));
            sleep_ms(50);
        }
        assert!(node.info("aof_unsynced_age_ms").parse::<u64>().unwrap() > 7000);
        assert_silent(Guard::Disk, &node.guards());
        node.must("CONFIG SET aof-max-unsynced-ms 2000");
        assert!(!is_answered(&node, "INCR a"));
        assert_acted(Guard::Disk, &node.guards());
    });
}

#[test]
fn a_stop_on_a_full_disk_keeps_no_half_of_a_script() {
    simulate(4, |_| {
        let [node] = Cluster::joined(1, &[], "--cores 2 --active-cores all --appendonly yes --save \"\"").first();
        let transfer = "EVAL \"redis.call('SET', '{a}receipt', string.rep('r', 2e6)) redis.call('INCR', 'a') \
                        redis.call('INCR', 'b')\" 0";
        node.must(transfer);
        node.host.set_disk(Disk { file_bytes_max: Some(3_000_000), ..Disk::default() });
        let mut client = node.client();
        client.send(&[transfer]).unwrap();
        wait_until("the write fails", || node.info("aof_last_write_status") == "err");
        assert!(node.try_ask("SHUTDOWN FORCE").is_err());
        node.wait_until_stopped();
        node.host.set_disk(Disk::default());
        restart(&node);
        assert_eq!(["GET a", "GET b"].map(|get| node.ask(get).to_string()), ["'1'", "'1'"]);
    });
}
