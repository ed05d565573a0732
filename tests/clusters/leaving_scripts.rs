//! Scripts that have always kept to their slots leave them, several at once, beside pipelines, snapshots and migrations.

use std::time::Duration;

use crate::cluster::{Client, Cluster, Node, slot_of, wait_until};
use crate::linux;
use crate::random::Random;
use crate::run::simulate;

const OPTIONS: &str = "--cores 4 --active-cores all --appendonly yes --appendfsync always";
const CODE: &str = "redis.call('APPEND', KEYS[1], ARGV[2]) redis.call('APPEND', ARGV[1], ARGV[2]) \
    return redis.call('APPEND', KEYS[1], ARGV[2])";

/// Returns the beginning of a call of a new script, which the node has seen keep to its slot.
fn train(client: &mut Client, name: usize) -> String {
    let script = format!("EVAL \"{CODE} -- {name}\" 1");
    (0..3).for_each(|_| _ = client.ask(&format!("{script} {{b}}trial {{b}}trial x")).integer());
    script
}

/// A key of each core of the first of up to two shards.
fn keys() -> [String; 4] {
    let is_on = |core, slot: u16| slot < 8000 && slot / 64 % 4 == core;
    [0, 1, 2, 3].map(|core| (0..999).map(|number| format!("k{number}")).find(|key| is_on(core, slot_of(key))).unwrap())
}

fn length_of(node: &Node, key: &str) -> i64 {
    node.must(&format!("STRLEN {key}")).integer()
}

#[test]
fn the_replica_and_the_files_stay_equal_and_no_slot_moves() {
    simulate(6, |seed| {
        linux::preempt_busy_threads();
        linux::set_reading_time(Duration::from_micros(5));
        let [primary, replica] = Cluster::joined(1, &[0], OPTIONS).first();
        let (keys, mut random) = (keys(), Random::new(seed));
        let mut clients = [(); 6].map(|()| primary.client());
        let mut written_bytes = 0;
        for round in 0..12 {
            let script = train(&mut clients[0], round);
            let mut counts = Vec::new();
            for (mark, client) in clients.iter_mut().enumerate() {
                let mut requests = Vec::new();
                for _ in 0..4 {
                    let [own, other] = [(); 2].map(|()| &keys[random.below(4) as usize]);
                    let call = format!("{script} {own} {other} {mark}");
                    let append = format!("APPEND {own} {mark}");
                    let (more, bytes) = match if mark % 3 == 0 { 0 } else { random.below(4) } {
                        0 => (vec![append], 1),
                        1 => (vec!["MULTI".to_owned(), append, call, "EXEC".to_owned()], 4),
                        _ => (vec![call], 3),
                    };
                    requests.extend(more);
                    written_bytes += bytes;
                }
                client.send(&requests).unwrap();
                counts.push(requests.len());
            }
            if round == 3 {
                primary.must("BGREWRITEAOF");
            }
            for (client, count) in clients.iter_mut().zip(counts) {
                (0..count).map(|_| client.receive().unwrap()).for_each(|reply| assert!(!reply.is_error(), "{reply}"));
            }
        }
        assert_eq!(keys.iter().map(|key| length_of(&primary, key)).sum::<i64>(), written_bytes);
        assert_eq!(primary.field("INFO cores", "slots_relocated").as_deref(), Some("0"));
        replica.wait_for_data_of(&primary);
        let digest = primary.must("DEBUG DIGEST");
        replica.kill();
        primary.lose_power();
        primary.restart();
        assert_eq!(primary.must("DEBUG DIGEST"), digest);
    });
}

#[test]
fn a_migration_takes_all_writes_of_such_scripts_along() {
    simulate(4, |seed| {
        let [source, target] = Cluster::joined(2, &[], OPTIONS).first();
        let keys = keys();
        let [own, other] = [seed, seed + 1].map(|index| &keys[index as usize % 4]);
        let mut client = source.client();
        let calls: Vec<String> = (0..60).map(|name| format!("{} {own} {other} x", train(&mut client, name))).collect();
        source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE {0} {0} NODE {1}", slot_of(own), target.id()));
        let count = calls.iter().take_while(|call| !client.ask(call).is_error()).count() as i64;
        wait_until("the slot has moved", || !target.ask(&format!("GET {own}")).is_error());
        assert_eq!([length_of(&target, own), length_of(&source, other)], [2 * count, count]);
    });
}

#[test]
fn scripts_that_ask_all_cores_stop_neither_files_nor_snapshots_nor_expiry() {
    simulate(3, |_| {
        let [node] = Cluster::joined(1, &[], OPTIONS).first();
        let script = "EVAL \"return #redis.call('INFO', 'clients')\" 1 a";
        let pipelines = [vec!["MULTI", "INCR a", script, "CONFIG GET hz", "EXEC"], vec![script; 20], vec!["INCR a"]];
        let loads = pipelines.map(|requests| {
            let mut client = node.client();
            std::thread::spawn(move || {
                (0..5000).any(|_| {
                    assert!(!client.ask_all(&requests).iter().any(|reply| reply.is_error()));
                    client.ask("EXISTS done") == ":1"
                })
            })
        });
        node.must("SET brief 1 PX 1");
        node.must("BGSAVE");
        wait_until("both have happened", || {
            node.info("rdb_bgsave_in_progress") == "0" && node.info("expired_keys") == "1"
        });
        node.must("SET done 1");
        assert_eq!(loads.map(|load| load.join().unwrap()), [true; 3]);
    });
}
