//! A replica that reads its stream more slowly than the primary's clients write, or not at all.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use crate::cluster::script::{PATIENT, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, slot_of, wait_until};
use crate::guards::{Guard, assert_acted, assert_silent};
use crate::run::simulate;

const LIMITS: &str = "CONFIG SET repl-backlog-size 16kb client-output-buffer-limit \"replica 2mb 0 0\"";
const WRITERS_COUNT: usize = 4;
const WRITES_EACH: usize = 75;
const VALUE_BYTES: usize = 20_000;
const CLOSED: &str = "client_output_buffer_limit_disconnections";

/// Starts a primary, and returns it with the link of a replica that the test plays.
fn primary_and_link(seed: u64, options: &str) -> (Node, TcpStream) {
    let cluster = Cluster::unjoined(0, &with_cores(seed, "--cluster-enabled no --active-cores all"));
    let primary = cluster.start_node_with(options);
    primary.must(LIMITS);
    let mut link = TcpStream::connect(primary.address()).unwrap();
    link.write_all(b"SYNC\r\n").unwrap();
    wait_until("the replica is online", || primary.info("slave0").contains("state=online"));
    (primary, link)
}

/// Reads 1 MB a second until the link is closed, or `wanted_bytes` have come. Returns how many have.
fn read_slowly(mut link: TcpStream, wanted_bytes: usize) -> thread::JoinHandle<usize> {
    thread::spawn(move || {
        let (mut buffer, mut read_bytes) = (vec![0; 10_000], 0);
        while read_bytes < wanted_bytes
            && let Ok(count @ 1..) = link.read(&mut buffer)
        {
            read_bytes += count;
            sleep_ms(10);
        }
        read_bytes
    })
}

/// Sends three times the replica's limit, as fast as the node takes it. With `reconnects`, each write has a connection of
/// its own. Returns the longest wait for a reply.
fn write_all(primary: &Node, command: &'static str, reconnects: bool) -> Duration {
    let writer = |number| {
        let (mut client, primary) = (primary.client(), primary.clone());
        thread::spawn(move || {
            let write = |key| {
                if reconnects {
                    client = primary.client();
                }
                let begun = Instant::now();
                let reply = client.ask(&format!("{command} {number}:{key} {}", "x".repeat(VALUE_BYTES)));
                assert!(reply == "+OK" || reply == ":0", "{reply}");
                begun.elapsed()
            };
            (0..WRITES_EACH).map(write).max().unwrap()
        })
    };
    let writers: Vec<_> = (0..WRITERS_COUNT).map(writer).collect();
    writers.into_iter().map(|writer| writer.join().unwrap()).max().unwrap()
}

#[test]
fn writers_are_slowed_down_so_that_a_slow_replica_keeps_its_link() {
    simulate(6, |seed| {
        let (primary, link) = primary_and_link(seed, "");
        let all_bytes = WRITERS_COUNT * WRITES_EACH * VALUE_BYTES;
        let replica = read_slowly(link, all_bytes);
        let mut reader = primary.client();
        let reads = thread::spawn(move || {
            for _ in 0..10 {
                sleep_ms(300);
                let begun = Instant::now();
                for request in ["PUBLISH hello 1", "EVAL \"return 0\" 0", "SETBIT small 0 0", "EXISTS nothing"] {
                    assert_eq!(reader.ask(request), ":0");
                }
                assert!(begun.elapsed() < Duration::from_millis(10), "a client that hardly writes has waited");
            }
        });
        let observed = primary.clone();
        let observer =
            thread::spawn(move || wait_until("INFO names it", || observed.info("write_stalls") == "replica"));
        write_all(&primary, if seed == 3 { "PUBLISH" } else { "SET" }, seed > 3);
        observer.join().unwrap();
        reads.join().unwrap();
        assert_eq!(primary.info(CLOSED), "0");
        assert_ne!(primary.info("repl_writes_throttled_ms"), "0");
        assert!(replica.join().unwrap() >= all_bytes);
        wait_until("the limit ends", || primary.info("repl_write_limit_bytes_per_sec") == "0");
        wait_until("all cores know that", || primary.info("write_stalls") == "none");
        assert_acted(Guard::Replica, &primary.guards());
    });
}

#[test]
fn bursts_that_a_slow_replica_reads_in_time_are_not_slowed_down() {
    const BURSTS_COUNT: usize = 10;
    const WRITES_COUNT: usize = 20;
    simulate(3, |seed| {
        let (primary, link) = primary_and_link(seed, "");
        let all_bytes = BURSTS_COUNT * WRITES_COUNT * VALUE_BYTES;
        let (replica, mut writer) = (read_slowly(link, all_bytes), primary.client());
        let writes = Vec::from_iter((0..WRITES_COUNT).map(|key| format!("SET {key} {}", "x".repeat(VALUE_BYTES))));
        // That is 80 % of what the replica can read.
        for _ in 0..BURSTS_COUNT {
            assert!(writer.ask_all(&writes).iter().all(|reply| *reply == "+OK"));
            sleep_ms(500);
        }
        assert!(replica.join().unwrap() >= all_bytes);
        assert_silent(Guard::Replica, &primary.guards());
    });
}

#[test]
fn without_throttling_a_slow_replica_loses_its_link() {
    simulate(1, |seed| {
        let (primary, link) = primary_and_link(seed, "--repl-throttle-writes no");
        let replica = read_slowly(link, usize::MAX);
        write_all(&primary, "SET", false);
        assert_eq!([primary.info(CLOSED), primary.info("repl_writes_throttled_ms")], ["1", "0"]);
        replica.join().unwrap();
    });
}

#[test]
fn a_stalled_replica_stalls_no_writer() {
    simulate(3, |seed| {
        let (primary, _link) = primary_and_link(seed, "");
        let longest = write_all(&primary, "SET", false);
        assert!(longest < Duration::from_millis(400), "{longest:?}");
        assert_eq!(primary.info(CLOSED), "1");
        let throttled_ms: u64 = primary.info("repl_writes_throttled_ms").parse().unwrap();
        assert!(throttled_ms < 1100, "{throttled_ms}");
    });
}

#[test]
fn an_import_for_any_core_is_slowed_down_so_that_a_slow_replica_keeps_its_link() {
    simulate(3, |seed| {
        let [source, target] = Cluster::joined(2, &[], &format!("{PATIENT} --cores 4 --active-cores all")).first();
        let tag = ["{b}", "{c}", "{f}"][seed as usize % 3];
        source.must(&format!("DEBUG POPULATE 1000 {tag} {VALUE_BYTES}"));
        // The queue to the core of the slot alone takes 4 MiB.
        target.must(&LIMITS.replace("2mb", "12mb"));
        let mut link = TcpStream::connect(target.address()).unwrap();
        link.write_all(b"SYNC\r\n").unwrap();
        wait_until("the replica is online", || target.info("slave0").contains("state=online"));
        let replica = read_slowly(link, 1000 * VALUE_BYTES);
        source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE {0} {0} NODE {1}", slot_of(tag), target.id()));
        assert!(replica.join().unwrap() >= 1000 * VALUE_BYTES);
    });
}

#[test]
fn the_source_of_a_key_move_gets_its_answer_while_the_active_cores_change() {
    simulate(1, |_| {
        let [primary, replica] = Cluster::joined(1, &[0], &format!("{PATIENT} --cores 2 --active-cores 2")).first();
        replica.wait_for_data_of(&primary);
        replica.process().pause();
        let mut sources = [(); 4].map(|()| primary.client());
        sources.iter_mut().for_each(|source| source.send(&["CLUSTER SYNCSLOTS SECURE 1500"]).unwrap());
        sleep_ms(10);
        primary.must("CONFIG SET active-cores 1");
        for mut source in sources {
            assert!(source.receive().unwrap().to_string().starts_with("-NOREPLICAS"));
        }
    });
}

/// Small writes are copied into the replica's connection, which keeps them once its socket is full.
#[test]
fn a_replica_that_reads_nothing_evicts_no_keys() {
    simulate(2, |seed| {
        let (primary, _link) = primary_and_link(seed, "--maxmemory-policy allkeys-random --latency-tracking no");
        primary.must("CONFIG SET client-output-buffer-limit \"replica 0 0 0\"");
        let (mut client, write) = (primary.client(), format!("SET key {}", "x".repeat(3000)));
        (0..20).for_each(|number| assert_eq!(client.ask(&format!("SETRANGE {number} 100000 x")), ":100001"));
        (0..10).for_each(|_| assert_eq!(client.ask(&write), "+OK"));
        let bytes = |field| primary.info(field).parse::<u64>().unwrap();
        // The work that a limit sets aside counts only once there is a limit.
        primary.must("CONFIG SET maxmemory 1gb");
        let limit_bytes = bytes("used_memory") - bytes("mem_not_counted_for_evict") + (200 << 10);
        primary.must(&format!("CONFIG SET maxmemory {limit_bytes}"));
        (0..2000).for_each(|_| assert_eq!(client.ask(&write), "+OK"));
        assert!(bytes("mem_clients_slaves") > 1 << 20, "the socket is not full");
        assert_eq!(bytes("evicted_keys"), 0);
    });
}
