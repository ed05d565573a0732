//! A crash keeps a script or transaction with keys of several cores whole or not at all, although each core has its own file.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use crate::cluster::script::{PATIENT, sleep_ms};
use crate::cluster::{Client, Cluster, Node, slot_of, wait_until};
use crate::linux::{self, Disk};
use crate::random::Random;
use crate::run::simulate;

const OPTIONS: &str = "--cores 4 --active-cores all --appendonly yes";
const TRANSFER: &str = "EVAL \"redis.call('DECR', KEYS[1]) return redis.call('INCR', ARGV[1])\" 1";

/// A key of each core.
fn accounts() -> [String; 4] {
    let is_on = |core, name: &String| slot_of(name) / 64 % 4 == core;
    [0, 1, 2, 3].map(|core| (0..999).map(|number| format!("k{number}")).find(|name| is_on(core, name)).unwrap())
}

fn number_in(client: &mut Client, key: &str) -> i64 {
    let value = client.ask(&format!("GET {key}"));
    if value.is_nil() { 0 } else { value.text().parse().unwrap() }
}

/// The sum of all accounts, and that of the counters beside them.
fn sums_of(node: &Node) -> [i64; 2] {
    let mut client = node.client();
    client.ask("READONLY");
    wait_until("the node serves", || !client.ask("GET a").is_error());
    let counters = accounts().map(|key| format!("{{{key}}}count"));
    [accounts(), counters].map(|keys| keys.iter().map(|key| number_in(&mut client, key)).sum())
}

/// Sends transfers, and counts on their cores, until the connection ends. Adds the acknowledged counts to `counted`.
fn transfer(mut client: Client, mut random: Random, counted: &AtomicI64) {
    for _ in 0..200 {
        let [from, to] = [(); 2].map(|()| accounts()[random.below(4) as usize].clone());
        let (call, count) = (format!("{TRANSFER} {from} {to}"), format!("INCR {{{from}}}count"));
        let requests = match random.below(5) {
            0 | 1 => vec![call],
            2 => vec!["MULTI".to_owned(), call, "INFO keyspace".to_owned(), count, "EXEC".to_owned()],
            _ => vec![count],
        };
        let replies: Result<Vec<_>, _> =
            client.send(&requests).and_then(|()| requests.iter().map(|_| client.receive()).collect());
        let Ok(replies) = replies else { return };
        assert!(!replies.iter().any(|reply| reply.is_error()), "{requests:?}: {replies:?}");
        counted.fetch_add(requests.iter().filter(|request| request.starts_with("INCR")).count() as i64, Relaxed);
    }
}

/// Runs `crash` while clients transfer, perhaps just after the files have begun to change. Returns the acknowledged counts.
fn under_load(primary: &Node, changed: &Node, random: &mut Random, crash: impl FnOnce()) -> i64 {
    let counted = AtomicI64::new(0);
    thread::scope(|scope| {
        for _ in 0..4 {
            let (client, random, counted) = (primary.client(), Random::new(random.below(u64::MAX)), &counted);
            scope.spawn(move || transfer(client, random, counted));
        }
        sleep_ms(random.below(30));
        let mut operator = changed.client();
        let change =
            ["PING".to_owned(), "BGREWRITEAOF".to_owned(), format!("CONFIG SET active-cores {}", 2 + random.below(3))];
        operator.send(&[&change[random.below(3) as usize]]).unwrap();
        thread::sleep(Duration::from_micros(random.below(40_000)));
        crash();
    });
    counted.into_inner()
}

fn slow_disk(node: &Node) {
    let (write_delay_max, sync_delay_max) = (Duration::from_millis(1), Duration::from_millis(8));
    node.host.set_disk(Disk { write_delay_max, sync_delay_max, ..Disk::default() });
}

#[test]
fn a_primary_keeps_whole_units_and_every_acknowledged_write() {
    simulate(8, |seed| {
        let policy = ["always", "everysec"][seed as usize % 2];
        let [node] = Cluster::joined(1, &[], &format!("{OPTIONS} --appendfsync {policy}")).first();
        let (mut random, mut least_count) = (Random::new(seed), 0);
        slow_disk(&node);
        for _ in 0..5 {
            let loses_power = random.below(2) == 0;
            least_count +=
                under_load(&node, &node, &mut random, || if loses_power { node.lose_power() } else { node.kill() });
            node.restart();
            let [balance, count] = sums_of(&node);
            assert_eq!(balance, 0);
            assert!(count >= least_count || loses_power && policy == "everysec", "{count} of {least_count}");
            least_count = count;
        }
    });
}

#[test]
fn a_replica_keeps_whole_units_and_moves_no_slots_for_them() {
    simulate(6, |seed| {
        let [primary, replica] = Cluster::joined(1, &[0], &format!("{OPTIONS} {PATIENT} --appendfsync always")).first();
        let mut random = Random::new(seed);
        slow_disk(&replica);
        for _ in 0..3 {
            under_load(&primary, &replica, &mut random, || replica.lose_power());
            primary.must("ACL SETUSER default -psync -sync");
            replica.restart();
            // Without any key, it refuses reads until it has synchronised.
            if replica.must("DBSIZE").integer() > 0 {
                assert_eq!(sums_of(&replica)[0], 0);
            }
            primary.must("ACL SETUSER default +@all");
            replica.wait_for_data_of(&primary);
        }
        wait_until("the slots are spread", || replica.field("INFO cores", "slot_cores").as_deref() == Some("4"));
        let moved_count = replica.field("INFO cores", "slots_relocated");
        transfer(primary.client(), random, &AtomicI64::new(0));
        replica.wait_for_data_of(&primary);
        assert_eq!(replica.field("INFO cores", "slots_relocated"), moved_count);
        linux::note("the replica has applied transfers with its slots spread");
    });
}

#[test]
fn a_flush_in_a_transaction_follows_the_writes_before_it_in_every_file() {
    simulate(2, |_| {
        let [primary, replica] = Cluster::joined(1, &[0], &format!("{OPTIONS} {PATIENT}")).first();
        let [_, b, c, d] = accounts();
        let roaming = |to: &str| format!("EVAL \"return redis.call('INCR', ARGV[1])\" 0 {to}");
        let requests = ["MULTI", &roaming(&c), &roaming(&b), "FLUSHALL", &roaming(&b), &roaming(&d), "EXEC"];
        assert_eq!(primary.client().ask_all(&requests)[6].to_string(), "[:1, :1, +OK, :1, :1]");
        replica.wait_for_data_of(&primary);
        let digest = primary.must("DEBUG DIGEST");
        replica.shut_down();
        primary.restart();
        assert_eq!((primary.must("DEBUG DIGEST"), primary.must("DBSIZE").integer()), (digest.clone(), 2));
        primary.kill();
        replica.restart();
        assert_eq!(replica.must("DEBUG DIGEST"), digest);
    });
}

#[test]
fn a_replica_that_has_halted_within_a_unit_keeps_its_later_writes() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(1, &[], &format!("{OPTIONS} {PATIENT} --cluster-databases 2"));
        let (primary, replica) = (cluster.node(0), cluster.start_node_with("--cluster-databases 1"));
        replica.wait_until_up();
        replica.must(&format!("CLUSTER MEET {} {}", primary.host.ip(), primary.address().port()));
        wait_until("it follows", || !replica.ask(&format!("CLUSTER REPLICATE {}", primary.id())).is_error());
        let keys = accounts();
        let (own, other) = (&keys[seed as usize], &keys[2]);
        primary.must(&format!("SET {own} 1"));
        replica.wait_for_data_of(&primary);
        wait_until("the slots are spread", || replica.field("INFO cores", "slot_cores").as_deref() == Some("4"));
        let code = "redis.call('COPY', KEYS[1], KEYS[1], 'DB', 1) return redis.call('INCR', ARGV[1])";
        primary.must(&format!("EVAL \"{code}\" 1 {own} {other}"));
        replica.wait_for_log("CRITICAL");
        replica.must("CLUSTER FAILOVER TAKEOVER");
        wait_until("it serves", || !replica.ask(&format!("SET {own} 7")).is_error());
        primary.kill();
        let digest = replica.must("DEBUG DIGEST");
        replica.restart();
        assert_eq!(replica.must("DEBUG DIGEST"), digest);
    });
}
