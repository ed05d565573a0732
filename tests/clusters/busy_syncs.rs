//! Full synchronisations and backups during which clients write more than the replica's output limit.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, slot_of, start_tool, wait_until};
use crate::guards::{Guard, assert_acted, assert_silent};
use crate::linux::{Disk, Link};
use crate::replication::{follow, settle};
use crate::run::simulate;
use crate::slow_scripts::SPIN;

const CLOSED: &str = "client_output_buffer_limit_disconnections";
const BUFFERED: &str = "replica_full_sync_buffer_size";
const SPILLED: &str = "replica_full_sync_spill_size";
/// With these, the snapshot of 200 keys and its loading take 4 seconds each.
const SLOW_SAVE: &str = "--rdb-key-save-delay 20000";
const SLOW_LOAD: &str = "--key-load-delay 20000";
/// The replica keeps nothing of the stream, so all of it waits on the primary.
const NO_BUFFER: &str = "--repl-rdb-channel no --replica-full-sync-buffer-limit 1";

fn two_nodes(seed: u64, options: [&str; 2]) -> [Node; 2] {
    let cluster = Cluster::unjoined(0, &with_cores(seed, "--cluster-enabled no --repl-backlog-size 16kb"));
    let nodes = options.map(|options| cluster.start_node_with(options));
    nodes[0].must("CONFIG SET client-output-buffer-limit \"replica 2mb 256kb 1\" rdbcompression no");
    nodes[0].must("DEBUG POPULATE 200");
    // Each of the 1, 2 or 4 cores has the delay for its own keys.
    if let Some((_, rest)) = options[0].split_once("--rdb-key-save-delay ") {
        let delay_us: u64 = rest.split(' ').next().unwrap().parse().unwrap();
        nodes[0].must(&format!("CONFIG SET rdb-key-save-delay {}", delay_us << (seed % 3)));
    }
    nodes
}

fn number(node: &Node, name: &str) -> u64 {
    node.info(name).parse().unwrap()
}

fn is_up(replica: &Node) -> bool {
    replica.info("master_link_status") == "up"
}

/// Writes up to 50 values a second until `is_done`. Returns when each write was answered.
fn write_until(primary: &Node, value_bytes: usize, mut is_done: impl FnMut() -> bool) -> Vec<Instant> {
    let (begun, mut answered) = (Instant::now(), Vec::new());
    let mut client = primary.client();
    client.set_timeout(Duration::from_secs(60)).unwrap();
    let writes = [format!("SET {{count}}hot {}", "x".repeat(value_bytes)), "INCR count".to_owned()];
    while !is_done() {
        assert_eq!(client.ask_all(&writes)[0], "+OK");
        answered.push(Instant::now());
        assert!(begun.elapsed() < Duration::from_secs(90), "{} synchronisations", primary.info("sync_full"));
        sleep_ms(20);
    }
    answered
}

#[track_caller]
fn assert_synchronised(primary: &Node, replica: &Node, attempts: u64) {
    settle(primary, replica);
    assert_eq!([number(primary, "sync_full"), number(primary, CLOSED)], [attempts, attempts - 1]);
    assert_eq!(replica.ask("DEBUG DIGEST").text(), primary.ask("DEBUG DIGEST").text());
    wait_until("the buffer is freed", || [BUFFERED, SPILLED].map(|name| number(replica, name)) == [0, 0]);
}

#[test]
fn the_stream_waits_on_the_replicas_disk_and_no_writer_is_slowed_down() {
    simulate(4, |seed| {
        let compression = format!("--repl-compression {}", ["no", "yes"][seed as usize / 2 % 2]);
        let of_primary = format!("{SLOW_SAVE} {compression} --repl-diskless-sync {}", ["yes", "no"][seed as usize % 2]);
        let of_replica = format!("{SLOW_LOAD} {compression} --replica-full-sync-buffer-limit 2mb");
        let [primary, replica] = two_nodes(seed, [&of_primary, &of_replica]);
        follow(&replica, primary.host);
        let (mut spilled_bytes, mut memory_bytes) = (0, 0);
        write_until(&primary, 20_000, || {
            spilled_bytes = number(&replica, SPILLED).max(spilled_bytes);
            memory_bytes = number(&replica, "mem_replica_full_sync_buffer").max(memory_bytes);
            is_up(&replica) && number(&replica, BUFFERED) == 0
        });
        assert!(spilled_bytes > 4 << 20 && memory_bytes < 2 << 20, "{spilled_bytes} and {memory_bytes} bytes");
        assert_synchronised(&primary, &replica, 1);
        assert_eq!(primary.info("repl_writes_throttled_ms"), "0");
        assert_silent(Guard::SyncThrottle, &primary.guards());
        assert_silent(Guard::SyncBuffer, &replica.guards());
        assert_eq!(primary.ask("CLIENT LIST TYPE replica").text().lines().count(), 1);
    });
}

#[test]
fn a_replica_that_cannot_spill_stops_reading_and_synchronises_all_the_same() {
    simulate(4, |seed| {
        let load = if seed % 4 == 0 { "swapdb" } else { "disabled" };
        let options = format!("--replica-full-sync-buffer-limit 1mb --repl-diskless-load {load}");
        let [primary, replica] = two_nodes(seed, [SLOW_SAVE, &options]);
        primary.must("CONFIG SET client-output-buffer-limit \"replica 8mb 256kb 1\"");
        replica.host.set_disk(match seed % 4 {
            0 => Disk::default(),
            1 => Disk { free_bytes: Some(10 << 20), ..Disk::default() },
            2 => Disk { file_bytes_max: Some(600_000), ..Disk::default() },
            _ => Disk { write_delay_max: Duration::from_secs(2), ..Disk::default() },
        });
        follow(&replica, primary.host);
        write_until(&primary, 10_000, || is_up(&replica));
        assert_acted(Guard::SyncBuffer, &replica.guards());
        assert_synchronised(&primary, &replica, 1);
    });
}

#[test]
fn a_refused_second_connection_costs_no_attempt() {
    simulate(2, |seed| {
        let [primary, replica] = two_nodes(seed, ["", ""]);
        let mut client = primary.client();
        assert_eq!(client.ask("CONFIG SET maxclients 2"), "+OK");
        follow(&replica, primary.host);
        wait_until("the link is up", || is_up(&replica));
        assert_eq!(replica.info("master_total_sync_attempts"), "1");
        assert_eq!(client.ask("CONFIG SET maxclients 100"), "+OK");
        assert_ne!(primary.info("rejected_connections"), "0");
        assert_synchronised(&primary, &replica, 1);
    });
}

#[test]
fn either_side_can_turn_the_second_connection_off() {
    simulate(3, |seed| {
        let mut options = [SLOW_SAVE.to_owned(), String::new()];
        options.get_mut(seed as usize % 3).into_iter().for_each(|own| *own += " --repl-rdb-channel no");
        let [primary, replica] = two_nodes(seed, [&options[0], &options[1]]);
        follow(&replica, primary.host);
        wait_until("the snapshot has begun", || replica.info("master_sync_in_progress") == "1");
        let connections_count = primary.ask("CLIENT LIST TYPE replica").text().lines().count();
        assert_eq!(connections_count, if seed % 3 == 2 { 2 } else { 1 });
        assert_eq!(primary.info("connected_slaves"), "1");
        assert_synchronised(&primary, &replica, 1);
    });
}

#[test]
fn the_loss_of_either_connection_ends_the_attempt_and_the_next_one_succeeds() {
    simulate(4, |seed| {
        let [primary, replica] = two_nodes(seed, [&format!("{SLOW_SAVE} --repl-diskless-sync-delay 2"), ""]);
        follow(&replica, primary.host);
        wait_until("both connections are there", || primary.info("connected_slaves") == "1");
        if seed % 4 >= 2 {
            wait_until("the snapshot has begun", || replica.info("master_sync_in_progress") == "1");
        }
        let list = primary.ask("CLIENT LIST TYPE replica").text();
        let id = list.lines().nth(seed as usize % 2).and_then(|line| line.split(['=', ' ']).nth(1)).unwrap();
        assert_eq!(primary.ask(&format!("CLIENT KILL ID {id}")), ":1");
        write_until(&primary, 100, || is_up(&replica));
        settle(&primary, &replica);
        assert_eq!(replica.ask("DEBUG DIGEST").text(), primary.ask("DEBUG DIGEST").text());
        wait_until("one connection is left", || primary.ask("CLIENT LIST TYPE replica").text().lines().count() == 1);
    });
}

#[test]
fn a_replica_in_a_chain_gets_the_stream_beside_its_snapshot() {
    simulate(2, |seed| {
        let cluster = Cluster::unjoined(0, &with_cores(seed, "--cluster-enabled no --repl-backlog-size 16kb"));
        let [primary, middle, last] = ["", SLOW_SAVE, ""].map(|options| cluster.start_node_with(options));
        middle.must("CONFIG SET client-output-buffer-limit \"replica 1mb 0 0\"");
        primary.must("DEBUG POPULATE 200");
        follow(&middle, primary.host);
        settle(&primary, &middle);
        follow(&last, middle.host);
        write_until(&primary, 20_000, || is_up(&last));
        settle(&primary, &middle);
        assert_synchronised(&middle, &last, 1);
    });
}

#[test]
fn after_an_overflow_heavy_writers_keep_half_of_their_rate_and_light_ones_all() {
    simulate(2, |seed| {
        let [primary, replica] = two_nodes(seed, ["--rdb-key-save-delay 100000", NO_BUFFER]);
        // The snapshot takes 20 s, in which the writer wants 10 MB.
        primary.must("CONFIG SET client-output-buffer-limit \"replica 8mb 0 0\"");
        let mut client = primary.client();
        let light_writer = thread::spawn(move || {
            for _ in 0..350 {
                sleep_ms(100);
                let begun = Instant::now();
                assert_eq!(client.ask("SET lock 1"), "+OK");
                assert!(begun.elapsed() < Duration::from_millis(10), "a client that hardly writes has waited");
            }
        });
        follow(&replica, primary.host);
        write_until(&primary, 10_000, || number(&primary, CLOSED) == 1);
        assert_eq!(primary.info("repl_writes_throttled_ms"), "0");
        let answered = write_until(&primary, 10_000, || is_up(&replica));
        let last_count = answered.iter().filter(|at| at.elapsed() < Duration::from_secs(10)).count();
        assert!((240..320).contains(&last_count), "{last_count} of about 480 writes");
        light_writer.join().unwrap();
        assert_synchronised(&primary, &replica, 2);
        assert_acted(Guard::SyncThrottle, &primary.guards());
        assert_silent(Guard::SyncPause, &primary.guards());
        wait_until("the limit ends", || primary.info("write_stalls") == "none");
    });
}

#[test]
fn a_replica_that_overflows_again_and_again_waits_longer_each_time_and_says_why() {
    simulate(1, |seed| {
        let [primary, replica] = two_nodes(seed, ["--rdb-key-save-delay 100000", NO_BUFFER]);
        replica.must("CONFIG SET client-output-buffer-limit \"replica 2mb 0 0\"");
        follow(&replica, primary.host);
        write_until(&primary, 40_000, || number(&primary, CLOSED) == 4);
        for pause_s in [2, 4, 8] {
            replica.wait_for_log(&format!(
                "Can't SYNC for {pause_s} s: the writes have exceeded client-output-buffer-limit"
            ));
        }
        assert_acted(Guard::SyncPause, &primary.guards());
        replica.wait_for_log("4 full synchronisations in a row have broken off");
        wait_until("the link is up", || is_up(&replica));
        assert_synchronised(&primary, &replica, 5);
    });
}

#[test]
fn the_throttle_ends_with_the_snapshot_of_a_client_that_never_acknowledges() {
    simulate(1, |seed| {
        let [primary, _] = two_nodes(seed, [SLOW_SAVE, ""]);
        let ask = || {
            let mut link = TcpStream::connect(primary.address()).unwrap();
            link.write_all(b"SYNC\r\n").unwrap();
            thread::spawn(move || std::io::copy(&mut link, &mut std::io::sink()))
        };
        ask();
        write_until(&primary, 20_000, || number(&primary, CLOSED) == 1);
        ask();
        write_until(&primary, 9000, || primary.info("slave0").contains("online"));
        assert_ne!(primary.info("repl_writes_throttled_ms"), "0");
        wait_until("the limit ends", || primary.info("write_stalls") == "none");
    });
}

/// Sends requests on a new connection, and returns it with the last line of the replies.
fn introduce(primary: &Node, requests: &[&str]) -> (TcpStream, String) {
    let mut link = TcpStream::connect(primary.address()).unwrap();
    link.write_all((requests.join("\r\n") + "\r\n").as_bytes()).unwrap();
    let lines = BufReader::new(&link).lines().map(Result::unwrap);
    let line = lines.filter(|line| !line.is_empty()).nth(requests.len() - 1).unwrap();
    (link, line)
}

#[test]
fn a_peer_whose_second_connection_never_comes_gets_one_connection_next() {
    simulate(2, |seed| {
        let [primary, _] = two_nodes(seed, ["--repl-timeout 5", ""]);
        let (capability, offer) =
            [("rdb-channel-repl", "+RDBCHANNELSYNC"), ("dual-channel", "+DUALCHANNELSYNC")][seed as usize % 2];
        let ask =
            || introduce(&primary, &[&format!("REPLCONF listening-port 1 capa eof capa {capability}"), "PSYNC ? -1"]);
        let (_first, line) = ask();
        assert!(line.starts_with(offer), "{line}");
        sleep_ms(8000);
        assert!(ask().1.starts_with("+FULLRESYNC"));
        assert!(ask().1.starts_with(offer));
    });
}

#[test]
fn the_first_connection_of_valkey_outlasts_the_idle_timeout_and_joins_its_snapshot() {
    simulate(3, |seed| {
        let [primary, _] = two_nodes(seed, ["--timeout 1 --repl-diskless-sync-delay 5", ""]);
        let (mut first, _) =
            introduce(&primary, &["REPLCONF listening-port 1 capa eof capa dual-channel", "PSYNC ? -1"]);
        let (_second, line) =
            introduce(&primary, &["REPLCONF capa eof rdb-only 1 rdb-channel 1 listening-port 1", "SYNC"]);
        let ["$ENDOFF", offset, id, "0", client_id] = line.split([':', ' ']).collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let next = offset.parse::<u64>().unwrap() + 1;
        write!(first, "REPLCONF set-rdb-client-id {client_id}\r\nPSYNC {id} {next}\r\n").unwrap();
        primary.must("SET early 1");
        let mut lines = BufReader::new(first).lines().map(Result::unwrap);
        assert_eq!(lines.nth(1).unwrap(), format!("+CONTINUE {id}"));
        assert!(lines.any(|line| line == "early"));
        assert_eq!([primary.info("connected_slaves"), primary.info("sync_partial_ok")], ["1", "0"]);
    });
}

#[test]
fn a_replica_that_stops_during_its_snapshot_or_its_loading_slows_nobody() {
    simulate(2, |seed| {
        let [primary, _] = two_nodes(seed, ["", ""]);
        if seed % 2 == 0 {
            primary.must("DEBUG POPULATE 100 large 100000");
        }
        let mut link = TcpStream::connect(primary.address()).unwrap();
        link.write_all(b"REPLCONF capa eof\r\nPSYNC ? -1\r\n").unwrap();
        write_until(&primary, 20_000, || number(&primary, CLOSED) == 1);
        assert_eq!(primary.info("repl_writes_throttled_ms"), "0");
    });
}

/// Reads a snapshot as `redis-cli --rdb` does, at most 100 KB in 50 ms. Returns its length.
fn back_up(primary: &Node) -> thread::JoinHandle<usize> {
    let mut link = TcpStream::connect(primary.address()).unwrap();
    link.write_all(b"REPLCONF capa eof rdb-only 1\r\nSYNC\r\n").unwrap();
    thread::spawn(move || {
        let (mut buffer, mut all) = (vec![0; 100_000], Vec::new());
        while let Ok(count @ 1..) = link.read(&mut buffer) {
            all.extend_from_slice(&buffer[..count]);
            sleep_ms(50);
        }
        let at = all.iter().position(|byte| *byte == b'$').unwrap();
        assert!(all.ends_with(&all[at + 5..at + 45]), "the snapshot has no end after {} bytes", all.len());
        all.len()
    })
}

#[test]
fn a_backup_holds_no_stream() {
    simulate(2, |seed| {
        let [primary, _] = two_nodes(seed, [SLOW_SAVE, ""]);
        let backup = back_up(&primary);
        let count = write_until(&primary, 50_000, || {
            assert!(number(&primary, "repl_backlog_histlen") < 200_000);
            backup.is_finished()
        });
        assert!(count.len() > 100 && backup.join().unwrap() > 0);
        assert_eq!([number(&primary, CLOSED), number(&primary, "repl_writes_throttled_ms")], [0, 0]);
    });
}

#[test]
fn a_slow_backup_of_a_full_node_ends_although_all_keys_are_overwritten() {
    simulate(1, |seed| {
        let [primary, _] = two_nodes(seed, ["", ""]);
        primary.must("DEBUG POPULATE 300 large 100000");
        let maxmemory = number(&primary, "used_memory") + (2 << 20);
        primary.must(&format!("CONFIG SET maxmemory {maxmemory} maxmemory-policy allkeys-lru"));
        let backup = back_up(&primary);
        wait_until("the snapshot has begun", || primary.info("rdb_bgsave_in_progress") == "1");
        let mut client = primary.client();
        for key in 0..300 {
            assert_eq!(client.ask(&format!("SET large:{key} {}", "y".repeat(100_000))), "+OK");
            sleep_ms(5);
        }
        assert!(backup.join().unwrap() > 30_000_000);
    });
}

#[test]
fn with_one_connection_a_replica_keeps_the_stream_while_it_loads() {
    simulate(2, |seed| {
        let options = format!("--repl-rdb-channel no --repl-diskless-sync {}", ["yes", "no"][seed as usize % 2]);
        let [primary, replica] = two_nodes(seed, [&options, "--key-load-delay 40000"]);
        follow(&replica, primary.host);
        write_until(&primary, 20_000, || is_up(&replica));
        assert!(number(&replica, "replica_full_sync_buffer_peak") > 2 << 20);
        assert_synchronised(&primary, &replica, 1);
    });
}

/// Lets the replica buffer so many writes of 300 KB while it loads, and kills the primary.
fn buffer_and_kill(primary: &Node, replica: &Node, writes_count: u64) {
    wait_until("the replica loads", || replica.info("loading") == "1");
    write_until(primary, 300_000, || primary.ask("GET count") == format!("'{writes_count}'").as_str());
    sleep_ms(200);
    primary.kill();
    assert!(replica.info("loading") == "1" && number(replica, SPILLED) > 20 << 20);
    // The buffer comes back from the disk slowly.
    replica.host.set_disk(Disk { read_delay: Duration::from_millis(20), ..Disk::default() });
    wait_until("the load has ended", || replica.info("loading") == "0");
}

#[test]
fn a_promotion_waits_until_the_buffer_is_applied_in_slices() {
    simulate(6, |seed| {
        let [primary, replica] = two_nodes(seed, ["", &format!("{SLOW_LOAD} --replica-full-sync-buffer-limit 4mb")]);
        follow(&replica, primary.host);
        buffer_and_kill(&primary, &replica, 100);
        let mut client = replica.client();
        client.set_timeout(Duration::from_secs(60)).unwrap();
        let requests: &[&str] = match seed % 3 {
            0 => &["REPLICAOF NO ONE"],
            1 => &["MULTI", "SLAVEOF NO ONE", "EXEC"],
            _ => &["CLIENT PAUSE 5000 WRITE", "REPLICAOF NO ONE"],
        };
        let promotion = thread::spawn(move || client.ask_all(requests));
        while !promotion.is_finished() {
            let begun = Instant::now();
            replica.must("PING");
            assert!(begun.elapsed() < Duration::from_millis(100), "{:?}", begun.elapsed());
            sleep_ms(10);
        }
        promotion.join().unwrap();
        assert_eq!([replica.info("role"), replica.ask("GET count").text()], ["master", "100"]);
    });
}

#[test]
fn a_promotion_that_waits_does_not_undo_a_later_order() {
    simulate(4, |seed| {
        let [primary, replica] = two_nodes(seed, ["", &format!("{SLOW_LOAD} --replica-full-sync-buffer-limit 4mb")]);
        follow(&replica, primary.host);
        buffer_and_kill(&primary, &replica, 100);
        let mut client = replica.client();
        client.send(&["REPLICAOF NO ONE"]).unwrap();
        sleep_ms(200);
        if seed % 2 == 0 {
            follow(&replica, primary.host)
        } else {
            _ = replica.must("REPLICAOF 10.0.1.9 7000")
        }
        assert!(client.receive().is_err());
        assert_eq!(replica.info("role"), "slave");
    });
}

#[test]
fn a_promotion_goes_on_without_a_buffer_that_the_disk_does_not_give_back() {
    simulate(2, |seed| {
        let [primary, replica] = two_nodes(seed, ["", &format!("{SLOW_LOAD} --replica-full-sync-buffer-limit 4mb")]);
        follow(&replica, primary.host);
        buffer_and_kill(&primary, &replica, 100);
        replica.host.set_disk(Disk { read_delay: Duration::from_secs(30), ..Disk::default() });
        let (mut client, begun) = (replica.client(), Instant::now());
        client.set_timeout(Duration::from_secs(60)).unwrap();
        assert_eq!(client.ask("REPLICAOF NO ONE"), "+OK");
        assert!((10..12).contains(&begun.elapsed().as_secs()), "{:?}", begun.elapsed());
        replica.wait_for_log("The promotion goes on without");
    });
}

#[test]
fn a_forced_handover_waits_until_the_buffer_is_applied() {
    simulate(3, |seed| {
        let [primary, replica] = two_nodes(seed, ["", &format!("{SLOW_LOAD} --replica-full-sync-buffer-limit 4mb")]);
        follow(&replica, primary.host);
        wait_until("the replica loads", || replica.info("loading") == "1");
        write_until(&primary, 300_000, || primary.ask("GET count") == "'100'");
        replica.host.set_disk(Disk { read_delay: Duration::from_millis(20), ..Disk::default() });
        wait_until("the link is up", || is_up(&replica));
        primary.must(&format!("FAILOVER TO {} {} TIMEOUT 100 FORCE", replica.address().ip(), replica.address().port()));
        wait_until("the replica leads", || replica.info("role") == "master");
        assert_eq!(replica.ask("GET count"), "'100'");
    });
}

#[test]
fn an_import_that_follows_keeps_the_writes_beside_its_snapshot() {
    simulate(1, |seed| {
        let [source, target] = two_nodes(seed, [SLOW_SAVE, ""]);
        source.must("CONFIG SET client-output-buffer-limit \"replica 2mb 0 0\"");
        start_tool(&format!("import {} --cluster-from {} --follow", target.address(), source.address()));
        write_until(&source, 80_000, || source.ask("GET count") == "'300'");
        wait_until("the target has all", || target.ask("GET count") == "'300'");
        assert_eq!([number(&source, "sync_full"), number(&source, CLOSED)], [1, 0]);
    });
}

/// Returns a new replica in a cluster, which has just loaded its snapshot and whose primary is dead.
fn orphan_with_buffer(cores: &str, writes_count: u64) -> Node {
    let cluster = Cluster::joined(3, &[], "--cores 1");
    let primary = cluster.primary_of(slot_of("count"));
    (0..400).for_each(|key| _ = primary.must(&format!("SET {{count}}{key} 1")));
    let replica = cluster.start_node_with(&format!("{cores} {SLOW_LOAD} --replica-full-sync-buffer-limit 4mb"));
    replica.must(&format!("CLUSTER MEET {} {}", primary.address().ip(), primary.address().port()));
    wait_until("the replica follows", || replica.ask(&format!("CLUSTER REPLICATE {}", primary.id())) == "+OK");
    buffer_and_kill(&primary, &replica, writes_count);
    assert_eq!(replica.info("replica_condition"), "loading");
    replica
}

fn await_lead(replica: &Node) {
    let is_ok = || replica.field("CLUSTER INFO", "cluster_state").is_some_and(|state| state == "ok");
    wait_until("the replica leads", || replica.is_primary() && is_ok());
}

#[test]
fn a_replica_is_elected_with_all_that_it_has_buffered() {
    simulate(2, |seed| {
        let replica = orphan_with_buffer(&with_cores(seed, ""), 100);
        await_lead(&replica);
        assert_eq!(replica.ask("GET count"), "'100'");
    });
}

#[test]
fn a_promotion_does_not_give_up_a_buffer_that_waits_for_a_busy_core() {
    simulate(1, |_| {
        // An election would race with the order when the buffer ends.
        let options = "--cores 4 --active-cores all --busy-reply-threshold 60000 --cluster-replica-no-failover yes";
        let replica = orphan_with_buffer(options, 200);
        let [mut first, mut second] = [(); 2].map(|()| replica.client());
        first.set_timeout(Duration::from_secs(60)).and(second.set_timeout(Duration::from_secs(60))).unwrap();
        assert_eq!(second.ask("READONLY"), "+OK");
        second.send(&[format!("EVAL_RO \"{SPIN}\" 1 count 15000")]).unwrap();
        sleep_ms(50);
        assert_eq!(first.ask("CLUSTER FAILOVER TAKEOVER"), "+OK");
        await_lead(&replica);
        assert_eq!(replica.ask("GET count"), "'200'");
    });
}

#[test]
fn a_link_is_compressed_only_if_both_sides_want_it_and_survives_any_cut() {
    simulate(4, |seed| {
        let wants = [seed % 4 != 1, seed % 4 != 2];
        let options = wants.map(|wants| format!("--repl-compression {}", if wants { "yes" } else { "no" }));
        let [primary, replica] = two_nodes(seed, [&options[0], &options[1]]);
        primary.must(&format!(
            "CONFIG SET repl-backlog-size 10mb repl-rdb-channel {}",
            if seed % 4 == 3 { "no" } else { "yes" }
        ));
        primary.must("DEBUG POPULATE 100 large 20000");
        primary.host.set_link_to(replica.host, Link { split_chance: 0.5, ..Link::default() });
        follow(&replica, primary.host);
        for round in 1..=3 {
            write_until(&primary, 20_000, || primary.ask("GET count") == format!("'{}'", 50 * round).as_str());
            primary.host.reset_connections_with(replica.host);
        }
        assert_synchronised(&primary, &replica, 1);
        let is_compressed = wants == [true; 2];
        assert_eq!(primary.info("slave0").ends_with(",compression=zstd"), is_compressed);
        assert_eq!(number(&replica, "total_net_repl_input_bytes") < 500_000, is_compressed);
    });
}

#[test]
fn a_start_removes_the_snapshot_that_a_killed_replica_was_receiving() {
    simulate(1, |seed| {
        let [primary, replica] = two_nodes(seed, [SLOW_SAVE, ""]);
        follow(&replica, primary.host);
        wait_until("the snapshot has begun", || replica.info("master_sync_in_progress") == "1");
        sleep_ms(500);
        let count_temporary = || {
            let names = replica
                .host
                .run(|| Vec::from_iter(std::fs::read_dir("/data").unwrap().map(|file| file.unwrap().file_name())));
            names.iter().filter(|name| name.to_string_lossy().starts_with("temp-")).count()
        };
        replica.kill();
        assert_eq!(count_temporary(), 1);
        replica.start();
        replica.wait_until_up();
        assert_eq!(count_temporary(), 0);
    });
}
