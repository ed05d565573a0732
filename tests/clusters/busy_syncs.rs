//! Full synchronisations during which clients want to write more than the replica's output limit.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, wait_until};
use crate::replication::{follow, settle};
use crate::run::simulate;

const CLOSED: &str = "client_output_buffer_limit_disconnections";
/// With these, the snapshot of 200 keys and its loading take 8 seconds each.
const SLOW_SAVE: &str = "--rdb-key-save-delay 40000";
const SLOW_LOAD: &str = "--key-load-delay 40000 --replica-full-sync-buffer-limit 1";

fn two_nodes(seed: u64, options: [&str; 2]) -> [Node; 2] {
    let cluster = Cluster::unjoined(0, &with_cores(seed, "--cluster-enabled no --repl-backlog-size 16kb"));
    let nodes = options.map(|options| cluster.start_node_with(options));
    nodes[0].must("CONFIG SET client-output-buffer-limit \"replica 2mb 256kb 1\" rdbcompression no");
    nodes[0].must("DEBUG POPULATE 200");
    nodes
}

/// Writes up to 50 values a second until `is_done`. Returns how long that took.
fn write_until(primary: &Node, value_bytes: usize, is_done: impl Fn() -> bool) -> Duration {
    let begun = Instant::now();
    let mut client = primary.client();
    client.set_timeout(Duration::from_secs(60)).unwrap();
    let writes = [format!("SET hot {}", "x".repeat(value_bytes)), "INCR count".to_owned()];
    while !is_done() {
        assert_eq!(client.ask_all(&writes)[0], "+OK");
        assert!(begun.elapsed() < Duration::from_secs(60), "{} synchronisations", primary.info("sync_full"));
        sleep_ms(20);
    }
    begun.elapsed()
}

fn synchronise_under_writes(primary: &Node, replica: &Node, value_bytes: usize) {
    follow(replica, primary.host);
    write_until(primary, value_bytes, || replica.info("master_link_status") == "up");
    settle(primary, replica);
    assert_eq!([primary.info("sync_full"), primary.info(CLOSED)], ["1", "0"]);
    assert_eq!(replica.ask("GET count").text(), primary.ask("GET count").text());
}

#[test]
fn heavy_writers_are_slowed_down_so_that_the_first_synchronisation_ends() {
    simulate(4, |seed| {
        let options = format!("{SLOW_SAVE} --repl-diskless-sync {}", ["yes", "no"][seed as usize % 2]);
        let [primary, replica] = two_nodes(seed, [&options, SLOW_LOAD]);
        let mut client = primary.client();
        let light_writer = thread::spawn(move || {
            for _ in 0..30 {
                sleep_ms(500);
                let begun = Instant::now();
                assert_eq!(client.ask("SET lock 1"), "+OK");
                assert!(begun.elapsed() < Duration::from_millis(10), "a client that hardly writes has waited");
            }
        });
        // One of the larger values a second would be too much.
        synchronise_under_writes(&primary, &replica, [20_000, 200_000][seed as usize / 2 % 2]);
        light_writer.join().unwrap();
        assert_ne!(primary.info("repl_writes_throttled_ms"), "0");
        wait_until("the limit ends", || primary.info("write_stalls") == "none");
    });
}

#[test]
fn a_replica_that_stops_during_its_snapshot_or_its_loading_soon_slows_nobody() {
    simulate(2, |seed| {
        let [primary, _] = two_nodes(seed, ["", ""]);
        if seed % 2 == 0 {
            primary.must("DEBUG POPULATE 100 large 100000");
        }
        let mut link = TcpStream::connect(primary.address()).unwrap();
        link.write_all(b"REPLCONF capa eof\r\nPSYNC ? -1\r\n").unwrap();
        let took = write_until(&primary, 20_000, || primary.info(CLOSED) == "1");
        assert!(took < Duration::from_secs(8), "{took:?}");
    });
}

#[test]
fn a_replica_that_lives_and_never_ends_its_loading_is_given_up() {
    simulate(1, |seed| {
        let [primary, replica] = two_nodes(seed, ["--repl-timeout 10", "--key-load-delay 10000000"]);
        follow(&replica, primary.host);
        let took = write_until(&primary, 20_000, || primary.info(CLOSED) == "1");
        assert!((10..20).contains(&took.as_secs()), "{took:?}");
    });
}

/// Behind a file, the primary sends the stream without waiting for the replica.
#[test]
fn a_replica_keeps_the_stream_while_it_loads_up_to_its_limit() {
    simulate(4, |seed| {
        let has_room = seed % 2 == 0;
        let options = format!("{SLOW_LOAD} --replica-full-sync-buffer-limit {}", if has_room { "0" } else { "1mb" });
        let [primary, replica] = two_nodes(seed, ["--repl-diskless-sync no", &options]);
        synchronise_under_writes(&primary, &replica, 20_000);
        let peak_mb = replica.info("replica_full_sync_buffer_peak").parse::<u64>().unwrap() >> 20;
        assert!(if has_room { peak_mb > 2 } else { peak_mb == 1 }, "{peak_mb} MB");
        assert_eq!(primary.info("repl_writes_throttled_ms") == "0", has_room);
        wait_until("the buffer is freed", || replica.info("replica_full_sync_buffer_size") == "0");
    });
}

#[test]
fn a_replica_applies_its_whole_buffer_although_the_primary_has_died_during_the_load() {
    simulate(2, |seed| {
        let options = format!("{SLOW_LOAD} --replica-full-sync-buffer-limit 64mb");
        let [primary, replica] = two_nodes(seed, ["--repl-diskless-sync no", &options]);
        follow(&replica, primary.host);
        wait_until("the replica loads", || replica.info("loading") == "1");
        write_until(&primary, 300_000, || primary.ask("GET count") == "'70'");
        sleep_ms(200);
        primary.kill();
        assert_eq!(replica.info("loading"), "1");
        wait_until("the load has ended", || replica.info("loading") == "0");
        replica.must("REPLICAOF NO ONE");
        assert_eq!(replica.ask("GET count"), "'70'");
    });
}

#[test]
fn a_replica_offers_a_second_channel_only_until_its_link_has_lasted() {
    simulate(2, |seed| {
        let [primary, replica] = two_nodes(seed, ["--repl-ping-replica-period 1", "--repl-timeout 5"]);
        follow(&replica, primary.host);
        settle(&primary, &replica);
        let has_lasted = seed % 2 == 0;
        sleep_ms(if has_lasted { 6000 } else { 0 });
        replica.process().pause();
        primary.kill();
        let address = primary.address();
        let introduction = primary.host.run(move || {
            let listener = TcpListener::bind(address).unwrap();
            replica.process().resume();
            let (mut link, _) = listener.accept().unwrap();
            link.write_all(b"+PONG\r\n").unwrap();
            sleep_ms(500);
            let mut bytes = [0; 4096];
            let count = link.read(&mut bytes).unwrap();
            String::from_utf8_lossy(&bytes[..count]).into_owned()
        });
        assert!(introduction.contains("psync2"), "{introduction}");
        assert_eq!(introduction.contains("rdb-channel-repl"), !has_lasted);
    });
}
