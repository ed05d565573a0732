//! Full synchronisations beside backups, save points, pauses and scripts.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::cluster::script::{PATIENT, with_cores};
use crate::cluster::{Cluster, Node, PORT, wait_until};
use crate::guards::{Guard, assert_acted, assert_silent};
use crate::linux;
use crate::replication::{follow, on_two_nodes, settle};
use crate::run::simulate;

fn read_file(link: &TcpStream) -> Vec<u8> {
    let mut reader = BufReader::new(link);
    let length = reader.by_ref().lines().find_map(|line| line.unwrap().strip_prefix('$')?.parse().ok());
    let mut file = vec![0; length.expect("a file follows")];
    reader.read_exact(&mut file).unwrap();
    file
}

#[test]
fn a_client_that_may_not_read_the_stream_gets_no_snapshot_from_before_its_request() {
    on_two_nodes(["--repl-diskless-sync no --rdbcompression no --rdb-key-save-delay 10000", ""], |primary, _| {
        primary.must("DEBUG POPULATE 200");
        let requests = ["SYNC", "REPLCONF rdb-only 1\r\nSYNC", "REPLCONF rdb-only 1\r\nPSYNC ? -1"];
        for (number, request) in requests.into_iter().enumerate() {
            let [first, second] = [(); 2].map(|()| TcpStream::connect(primary.address()).unwrap());
            write!(&first, "{request}\r\n").unwrap();
            let is_cut = || primary.info("current_save_keys_total") != "0";
            wait_until("the first snapshot has its cut", is_cut);
            let key = format!("written-meanwhile-{number}");
            primary.must(&format!("SET {key} v"));
            write!(&second, "{request}\r\n").unwrap();
            let has_key = |link| read_file(link).windows(key.len()).any(|bytes| bytes == key.as_bytes());
            assert_eq!([has_key(&first), has_key(&second)], [false, true], "{request}");
        }
    });
}

#[test]
fn an_idle_replica_loads_a_large_snapshot_on_all_its_cores() {
    simulate(1, |_| {
        let cluster = Cluster::unjoined(2, "--cluster-enabled no --cores 4 --active-cores auto --rdbcompression no");
        let [primary, replica] = cluster.first();
        primary.must("DEBUG POPULATE 200 key 100000");
        primary.must("CONFIG SET rdb-key-save-delay 20000");
        replica.must("CONFIG SET key-load-delay 5000");
        assert_eq!(replica.field("INFO cores", "slot_cores").as_deref(), Some("1"));
        follow(&replica, primary.host);
        wait_until("the replica loads", || replica.info("loading") == "1");
        assert_eq!(replica.field("INFO cores", "slot_cores").as_deref(), Some("4"));
        settle(&primary, &replica);
        replica.client().check(&[("DBSIZE", ":200")]);
    });
}

/// Either the keys that come or those that go reach the save point.
#[test]
fn a_snapshot_that_was_loaded_from_memory_counts_for_the_save_points() {
    simulate(4, |seed| {
        let cluster = Cluster::unjoined(1, &with_cores(seed, "--cluster-enabled no"));
        let (primary, load) = (cluster.node(0), ["swapdb", "flushdb"][seed as usize % 2]);
        let replica = cluster.start_node_with(&format!("--repl-diskless-load {load}"));
        [&primary, &replica][seed as usize / 2 % 2].must("DEBUG POPULATE 100");
        replica.client().check(&[("SET own data", "+OK"), ("SAVE", "+OK"), ("CONFIG SET save \"1 100\"", "+OK")]);
        follow(&replica, primary.host);
        settle(&primary, &replica);
        wait_until("the replica saves", || {
            replica.info("rdb_saves") == "2" && replica.info("rdb_bgsave_in_progress") == "0"
        });
        replica.restart();
        assert_eq!(replica.must("DEBUG DIGEST"), primary.must("DEBUG DIGEST"));
    });
}

/// Returns a primary whose key `a` is `new`, and its replica, which serves `old` while it loads the primary's data.
fn pair_in_async_load(seed: u64, in_cluster: bool) -> [Node; 2] {
    let options = "--repl-diskless-load swapdb --repl-backlog-size 16384 --rdbcompression no --appendonly yes";
    let mode = if in_cluster { "yes" } else { "no" };
    let cluster = Cluster::unjoined(2, &with_cores(seed, &format!("{PATIENT} {options} --cluster-enabled {mode}")));
    let [primary, replica] = cluster.first();
    if in_cluster {
        cluster.join(&[0]);
    } else {
        follow(&replica, primary.host);
    }
    primary.must("SET a old");
    settle(&primary, &replica);
    replica.must("CONFIG SET key-load-delay 50000 masteruser nobody masterauth wrong");
    primary.must("CLIENT KILL TYPE replica");
    primary.must("SET a new");
    (0..40).for_each(|number| _ = primary.must(&format!("SETRANGE fill:{number} 9999 {}", "x".repeat(9999))));
    replica.must("CONFIG SET masterauth \"\"");
    wait_until("the load begins", || !replica.info("loading_total_bytes").is_empty());
    [primary, replica]
}

fn value_of_a(node: &Node) -> String {
    node.client().ask_all(&["READONLY", "GET a"])[1].to_string()
}

/// Like [`pair_in_async_load`], but the load is complete and a pause holds the swap back.
fn pair_with_held_swap(seed: u64, in_cluster: bool, pause_ms: u64) -> [Node; 2] {
    let [primary, replica] = pair_in_async_load(seed, in_cluster);
    replica.must(&format!("CLIENT PAUSE {pause_ms} WRITE"));
    replica.wait_for_log("wait for the end of CLIENT PAUSE");
    assert_eq!(value_of_a(&replica), "'old'");
    assert_eq!(replica.ask("DBSIZE"), ":1");
    [primary, replica]
}

#[test]
fn a_swap_waits_for_the_end_of_a_pause_that_began_during_the_load() {
    simulate(3, |seed| {
        let is_timed = seed % 2 == 0;
        let [primary, replica] = pair_with_held_swap(seed, false, if is_timed { 8000 } else { 1_000_000 });
        primary.must("SET later v");
        if !is_timed {
            replica.must("CLIENT UNPAUSE");
        }
        replica.wait_for_data_of(&primary);
        assert_eq!(primary.info("sync_full"), "2");
    });
}

#[test]
fn a_held_swap_delays_no_promotion() {
    const ORDERS: [&str; 3] = ["REPLICAOF NO ONE", "CLUSTER FAILOVER FORCE", "CLUSTER FAILOVER TAKEOVER"];
    simulate(3, |seed| {
        let order = ORDERS[seed as usize % ORDERS.len()];
        let [_, replica] = pair_with_held_swap(seed, order.starts_with("CLUSTER"), 1_000_000);
        replica.must(order);
        wait_until("it is a primary with the new data", || {
            replica.info("role") == "master" && value_of_a(&replica) == "'new'"
        });
    });
}

#[test]
fn a_held_swap_delays_no_shutdown_and_allows_another_primary() {
    simulate(3, |seed| {
        let [primary, replica] = pair_with_held_swap(seed, false, 1_000_000);
        replica.must(&format!("REPLICAOF {} {}", primary.host.ip(), PORT + 1));
        assert_eq!(value_of_a(&replica), "'old'");
        if seed % 2 == 0 {
            assert!(replica.try_ask("SHUTDOWN").is_err());
            replica.wait_until_stopped();
        } else {
            replica.must("CLIENT UNPAUSE");
            wait_until("the load ends", || value_of_a(&replica) == "'new'");
            follow(&replica, primary.host);
            settle(&primary, &replica);
        }
    });
}

#[test]
fn a_script_that_only_reads_gets_loading_if_the_swap_ends_it() {
    simulate(3, |seed| {
        let [_, replica] = pair_in_async_load(seed, false);
        replica.must("CONFIG SET busy-reply-threshold 5");
        linux::preempt_busy_threads();
        linux::set_reading_time(Duration::from_micros(200));
        let reply = replica.ask("EVAL_RO \"while true do os.clock() end\" 1 a").to_string();
        assert!(reply.starts_with("-LOADING"), "{reply}");
    });
}

#[test]
fn flushall_with_save_points_leaves_no_unsaved_changes() {
    on_two_nodes(["", ""], |node, _| {
        node.client().ask_all(&[r#"CONFIG SET save "3600 1""#, "MSET a 1 b 2", "FLUSHALL"]);
        assert_eq!(node.info("rdb_changes_since_last_save"), "0");
    });
}

#[test]
fn a_client_that_a_shutdown_has_closed_cannot_connect_again() {
    simulate(6, |_| {
        let [node] = Cluster::unjoined(1, "--cluster-enabled no --cores 4 --active-cores all --appendonly yes").first();
        let mut clients = [(); 2].map(|()| node.client());
        assert!(clients[1].try_ask("SHUTDOWN NOSAVE").is_err());
        assert!(TcpStream::connect(node.address()).is_err());
        node.wait_until_stopped();
    });
}

#[test]
fn a_silent_target_of_a_slot_move_is_reported_as_a_timeout() {
    simulate(1, |_| {
        let [source, target] = Cluster::joined(2, &[], &format!("{PATIENT} --repl-timeout 2")).first();
        let (id, mut sleeper) = (target.id(), target.client());
        sleeper.ask("CLIENT PAUSE 60000");
        for slot in 0..8 {
            source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {id}"));
            crate::cluster::script::sleep_ms(137);
        }
        let count = |text| source.ask("CLUSTER GETSLOTMIGRATIONS").to_string().matches(text).count();
        wait_until("all moves have failed", || count("failed") == 8);
        assert_eq!(count("Timed out"), 8);
    });
}

#[test]
fn requests_wait_while_a_small_snapshot_is_loaded() {
    on_two_nodes(["--repl-diskless-sync-delay 0", "--appendonly yes"], |primary, replica| {
        primary.must("SET k new");
        // Without a key it would refuse all reads until the load.
        replica.must("SET old 1");
        let mut client = replica.client();
        follow(replica, primary.host);
        let reply = (0..100_000).map(|_| client.ask("GET k").to_string()).find(|reply| reply != "nil");
        assert_eq!(reply.as_deref(), Some("'new'"));
        assert_acted(Guard::Loading, &replica.guards());
    });
}

#[test]
fn no_request_waits_for_a_load_beside_the_old_data() {
    simulate(3, |seed| {
        let [_, replica] = pair_in_async_load(seed, false);
        assert_eq!(value_of_a(&replica), "'old'");
        wait_until("the load ends", || value_of_a(&replica) == "'new'");
        assert_silent(Guard::Loading, &replica.guards());
    });
}
