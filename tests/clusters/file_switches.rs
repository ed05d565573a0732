//! Cores switch to new append-only files in rewrites and relocations. No writer waits for an fsync then, and a crash at any
//! step leaves a prefix of each key's writes.

use std::thread;
use std::time::Duration;

use slotcore::base::random::Random;

use crate::cluster::script::sleep_ms;
use crate::cluster::{Cluster, Node, slot_of, wait_until};
use crate::linux::{self, Disk};
use crate::run::simulate;

const KEYS: [&str; 2] = ["a", "b"];

fn node(fsync: &str, sync_delay_max: Duration) -> Node {
    let options = format!("--cores 3 --active-cores all --appendonly yes --appendfsync {fsync}");
    let [node] = Cluster::joined(1, &[], &options).first();
    node.host.set_disk(Disk { sync_delay_max, ..Disk::default() });
    node
}

/// Orders rewrites, and moves the slots of the keys, until the node ends.
fn keep_switching(node: &Node, mut random: Random) {
    let mut client = node.client();
    client.set_timeout(Duration::from_secs(5)).unwrap();
    let mut next = move || match KEYS.get(random.below(6) as usize / 2).filter(|_| random.below(4) > 0) {
        Some(key) => format!("DEBUG SLOT-CORE {} {}", slot_of(key), random.below(3)),
        None => "BGREWRITEAOF".to_owned(),
    };
    thread::spawn(move || while client.try_ask(&next()).is_ok() {});
}

#[test]
fn no_writer_waits_for_an_fsync_in_a_rewrite_or_a_relocation() {
    simulate(2, |seed| {
        let node = node(["everysec", "no"][seed as usize % 2], Duration::from_millis(100));
        keep_switching(&node, Random::new(seed));
        let mut client = node.client();
        for key in KEYS.repeat(400) {
            let began = linux::now();
            client.ask(&format!("INCR {key}"));
            assert!(linux::now() - began < Duration::from_millis(15), "{:?}", linux::now() - began);
            sleep_ms(10);
        }
        let count = |name| node.field("INFO all", name).unwrap().parse::<u64>().unwrap();
        assert!(count("aof_rewrites") > 1 && count("slots_relocated") > 1);
    });
}

#[test]
fn a_crash_at_any_step_of_a_switch_leaves_a_prefix_of_the_writes() {
    simulate(6, |seed| {
        let (mut random, fsync) = (Random::new(seed), ["everysec", "always", "no"][seed as usize % 3]);
        let node = node(fsync, Duration::from_millis(20));
        let mut lengths = [0; KEYS.len()];
        for _ in 0..25 {
            keep_switching(&node, Random::new(random.next_u64()));
            let (mut client, mut durable) = (node.client(), lengths);
            for _ in 0..random.below(120) {
                let at = random.below(2) as usize;
                let replies = client.ask_all(&[&format!("RPUSH {} {}", KEYS[at], lengths[at])[..], "WAITAOF 1 0 1"]);
                lengths[at] += 1;
                if fsync == "always" || replies[1].items()[0].integer() == 1 {
                    durable = lengths;
                }
            }
            if random.below(4) == 0 {
                node.kill();
                durable = lengths;
            } else {
                node.lose_power();
            }
            node.restart();
            wait_until("the node serves", || !node.ask("LLEN a").is_error());
            for (at, key) in KEYS.iter().enumerate() {
                let list = node.ask(&format!("LRANGE {key} 0 -1"));
                lengths[at] = list.items().len();
                assert!(list.items().iter().zip(0..).all(|(item, index)| item.text() == format!("{index}")), "{list}");
                assert!(lengths[at] >= durable[at], "{} of {} writes are left", lengths[at], durable[at]);
            }
        }
    });
}

/// Beyond its budget, a core cannot write again what a failed fsync has dropped.
#[test]
fn after_a_failed_fsync_of_many_bytes_only_a_rewrite_makes_writes_durable() {
    simulate(2, |_| {
        let node = node("everysec", Duration::from_millis(20));
        node.must("CONFIG SET maxmemory 20mb");
        let mut client = node.client();
        client.set_timeout(Duration::from_secs(30)).unwrap();
        node.host.set_disk(Disk { sync_error_chance: 1.0, ..Disk::default() });
        client.ask_all(&vec![format!("APPEND a {}", "x".repeat(40_000)); 20]);
        node.wait_for_log("Fail to fsync");
        node.host.set_disk(Disk::default());
        assert_eq!(client.ask("WAITAOF 1 0 0"), "[:1, :0]");
        node.lose_power();
        node.restart();
        wait_until("the node serves", || !node.ask("STRLEN a").is_error());
        assert_eq!(node.ask("STRLEN a"), ":800000");
    });
}

#[test]
fn with_always_a_taker_shows_nothing_that_its_giver_has_not_synced() {
    simulate(1, |_| {
        let node = node("always", Duration::from_millis(1));
        node.must("CONFIG SET cluster-node-timeout 60000");
        node.must(&format!("DEBUG SLOT-CORE {} 0", slot_of("a")));
        node.must("SET a 1");
        sleep_ms(500);
        node.must("DEBUG DISK-FAULT FSYNC HOLD");
        let (mut writer, mut reader) = (node.client(), node.client());
        writer.send(&["DEL a"]).unwrap();
        sleep_ms(50);
        node.must(&format!("DEBUG SLOT-CORE {} 1", slot_of("a")));
        reader.set_timeout(Duration::from_millis(300)).unwrap();
        assert!(reader.try_ask("EXISTS a").is_err());
        node.must("DEBUG DISK-FAULT FSYNC NONE");
        assert_eq!(writer.receive().unwrap(), ":1");
        assert_eq!(node.ask("EXISTS a"), ":0");
    });
}
