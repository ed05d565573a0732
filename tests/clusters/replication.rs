//! A primary and a replica, mostly without a cluster: full synchronisations that go wrong, and restarts.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use crate::cluster::load::MixedLoad;
use crate::cluster::script::{DURABLE, PATIENT, with_cores};
use crate::cluster::{Cluster, Node, PORT, wait_until};
use crate::linux::Host;
use crate::run::simulate;

/// The replication id of a primary that the test plays.
const HISTORY: &str = "0123456789012345678901234567890123456789";

/// `test` gets two nodes that do not replicate yet, with these options.
pub fn on_two_nodes(options: [&'static str; 2], test: fn(&Node, &Node)) {
    simulate(3, move |seed| {
        let cluster = Cluster::unjoined(0, &with_cores(seed, "--cluster-enabled no --repl-ping-replica-period 1"));
        let [primary, replica] = options.map(|options| cluster.start_node_with(options));
        test(&primary, &replica);
    });
}

pub fn follow(replica: &Node, primary: Host) {
    replica.must(&format!("REPLICAOF {} {PORT}", primary.ip()));
}

pub fn settle(primary: &Node, replica: &Node) {
    let is_same = |name| primary.field("INFO replication", name) == replica.field("INFO replication", name);
    let is_up = || replica.info("master_link_status") == "up";
    wait_until("the replica catches up", || is_same("master_replid") && is_same("master_repl_offset") && is_up());
}

/// Each way, to a replica that is empty and to one that has data of its own, under writes.
#[test]
fn every_way_of_a_file_brings_the_same_data() {
    const WAYS: [(&str, &str); 7] = [
        ("no", "--repl-diskless-load disabled"),
        ("no", "--repl-diskless-load swapdb"),
        ("yes", "--repl-diskless-load disabled"),
        ("yes", "--repl-diskless-load on-empty-db"),
        ("yes", "--repl-diskless-load swapdb"),
        ("yes --rdbcompression no --rdbchecksum no", ""),
        ("yes --repl-disable-tcp-nodelay yes", "--rdb-del-sync-files yes"),
    ];
    simulate(WAYS.len() as u64, |seed| {
        let (sends, takes) = WAYS[seed as usize % WAYS.len()];
        let cluster = Cluster::unjoined(0, &with_cores(seed, "--cluster-enabled no"));
        let primary = cluster.start_node_with(&format!("--repl-diskless-sync {sends}"));
        primary.must("DEBUG POPULATE 2000 fill 100");
        let replicas = [(); 2].map(|()| cluster.start_node_with(takes));
        replicas[1].must("SET own data");
        let load = MixedLoad::of_all_types(&cluster, seed, ["a", "b", "c"]);
        replicas.iter().for_each(|replica| follow(replica, primary.host));
        wait_until("both have synchronised", || {
            load.hurry();
            replicas.iter().all(|replica| replica.info("master_link_status") == "up")
        });
        load.end(&cluster);
        replicas.iter().for_each(|replica| replica.wait_for_data_of(&primary));
    });
}

/// Plays a primary until PSYNC comes. Returns the link, and the replication id that was asked for.
fn accept_psync(listener: &TcpListener) -> (TcpStream, String) {
    let (link, _) = listener.accept().unwrap();
    let mut lines = BufReader::new(&link).lines().map(Result::unwrap);
    loop {
        let count: usize = lines.next().unwrap()[1..].parse().unwrap();
        let mut words: Vec<String> = (0..count).map(|_| lines.nth(1).unwrap()).collect();
        match words[0].as_str() {
            "PSYNC" => return (link, words.remove(1)),
            "PING" => (&link).write_all(b"+PONG\r\n").unwrap(),
            _ => (&link).write_all(b"+OK\r\n").unwrap(),
        }
    }
}

/// An RDB file without a checksum.
fn file(records: &[u8]) -> Vec<u8> {
    [b"REDIS0010", records, b"\xff\0\0\0\0\0\0\0\0"].concat()
}

fn with_length(length: usize, bytes: &[u8]) -> Vec<u8> {
    [format!("${length}\r\n").as_bytes(), bytes].concat()
}

/// What a primary may send in place of its file.
fn damaged_files() -> Vec<(&'static str, Vec<u8>)> {
    let whole = file(b"\xfe\x00\x00\x01k\x01v");
    let mut newer = whole.clone();
    newer[5..9].copy_from_slice(b"9999");
    let mut odd_type = whole.clone();
    odd_type[11] = 0xc8;
    let mut wrong_sum = whole.clone();
    *wrong_sum.last_mut().expect("a byte") = 1;
    let mut long_key = whole.clone();
    long_key[12] = 0x7f;
    let importing = b"VALKEY080\xf3\x01x\x01\x01\x02\xff\0\0\0\0\0\0\0\0";
    let expiring = b"VALKEY080\x16\x01k\x01\x01f\x01v\x01\0\0\0\0\0\0\x80\xff\0\0\0\0\0\0\0\0";
    let (listpack, twice) = (file(b"\x10\x01k\x03abc"), file(b"\x00\x01k\x01a\x00\x01k\x01b"));
    let library = file(b"\xf5\x16#!lua name=l\nnosuch(1)");
    vec![
        ("a length that is none", b"$x\r\n".to_vec()),
        ("a negative length", b"$-1\r\n".to_vec()),
        ("a length without end", [b"$9223372036854775807\r\n".as_slice(), &whole[..20]].concat()),
        ("an error", b"-ERR no file today\r\n".to_vec()),
        ("a mark that is too short", b"$EOF:abc\r\n".to_vec()),
        ("no file", with_length(5, b"XXXXX")),
        ("an empty file", with_length(0, b"")),
        ("half a file", with_length(whole.len(), &whole[..whole.len() / 2])),
        ("a file that ends early", with_length(whole.len() / 2, &whole[..whole.len() / 2])),
        ("a newer version", with_length(newer.len(), &newer)),
        ("slots that Valkey imports", with_length(importing.len(), importing)),
        ("a field with a negative expiry", with_length(expiring.len(), expiring)),
        ("a damaged value", with_length(listpack.len(), &listpack)),
        ("a key that is there twice", with_length(twice.len(), &twice)),
        ("a library that fails", with_length(library.len(), &library)),
        ("an unknown type", with_length(odd_type.len(), &odd_type)),
        ("a wrong checksum", with_length(wrong_sum.len(), &wrong_sum)),
        ("a key longer than the file", with_length(long_key.len(), &long_key)),
        ("a mark that does not come", [b"$EOF:", [b'a'; 40].as_slice(), b"\r\n", &whole, &[b'b'; 40]].concat()),
    ]
}

#[test]
fn a_damaged_file_leaves_a_replica_that_keeps_its_data_and_asks_again() {
    on_two_nodes(["", "--repl-timeout 5"], |_, replica| {
        let listener = TcpListener::bind((Host::current().ip(), PORT)).unwrap();
        let answer = format!("+FULLRESYNC {HISTORY} 10\r\n").into_bytes();
        replica.must("SET own data");
        follow(replica, Host::current());
        let (mut link, _) = accept_psync(&listener);
        for (what, bytes) in damaged_files() {
            link.write_all(&[answer.clone(), bytes].concat()).unwrap();
            drop(link);
            assert_eq!(replica.info("master_link_status"), "down", "{what}");
            let asked;
            (link, asked) = accept_psync(&listener);
            assert_ne!(asked, HISTORY, "{what}: it has nothing of this history");
            assert_eq!(replica.ask("GET own"), "'data'", "{what}");
        }
        let whole = file(b"\x00\x05whole\x05again");
        link.write_all(&[answer, with_length(whole.len(), &whole)].concat()).unwrap();
        wait_until("the file is loaded", || replica.ask("MGET whole k") == "['again', nil]");
        for obstacle in ["version 9999", "were being imported", "an invalid expiry", "duplicated key", "nosuch"] {
            replica.wait_for_log(obstacle);
        }
    });
}

#[test]
fn a_transfer_that_breaks_off_is_tried_again_within_a_second_each_time() {
    on_two_nodes(["", ""], |_, replica| {
        let listener = TcpListener::bind((Host::current().ip(), PORT)).unwrap();
        follow(replica, Host::current());
        let (mut link, own_history) = accept_psync(&listener);
        for _ in 0..4 {
            assert!(replica.ask("ROLE").to_string().contains("'handshake'"));
            link.write_all(format!("+FULLRESYNC {HISTORY} 10\r\n$100\r\nREDIS0010").as_bytes()).unwrap();
            drop(link);
            let (broken, asked) = (Instant::now(), accept_psync(&listener));
            assert!(broken.elapsed() < Duration::from_secs(1), "{:?}", broken.elapsed());
            assert_eq!(asked.1, own_history);
            link = asked.0;
        }
        // The attempt has begun with the default of a minute.
        replica.must("CONFIG SET repl-timeout 2");
        replica.wait_for_log("Timeout connecting to the MASTER");
    });
}

fn load_function(node: &Node, reply: &str) {
    let code = format!(
        "#!lua name=l\nredis.register_function{{function_name='f',callback=function() return '{reply}' end,\
         flags={{'no-writes'}}}}"
    );
    let mut link = TcpStream::connect(node.address()).unwrap();
    write!(link, "*4\r\n$8\r\nFUNCTION\r\n$4\r\nLOAD\r\n$7\r\nREPLACE\r\n${}\r\n{code}\r\n", code.len()).unwrap();
    assert_eq!(BufReader::new(link).lines().next().unwrap().unwrap(), "$1");
}

/// In a cluster and without one, on 1, 2 and 4 cores.
#[test]
fn swapdb_serves_the_old_data_of_the_same_history_until_all_new_ones_are_there() {
    simulate(6, |seed| {
        let options = "--repl-diskless-load swapdb --repl-backlog-size 16384 --rdbcompression no --appendonly yes";
        let options =
            with_cores(seed, &format!("{PATIENT} {options} --cluster-enabled {}", ["yes", "no"][seed as usize % 2]));
        let cluster = Cluster::unjoined(2, &options);
        let [primary, replica] = cluster.first();
        let mut reader = replica.client();
        if seed % 2 == 0 {
            cluster.join(&[0]);
            reader.ask("READONLY");
        } else {
            follow(&replica, primary.host);
        }
        let keys = ["a", "b", "c", "d"];
        let set_all = |value| keys.iter().for_each(|key| _ = primary.must(&format!("SET {key} {value}")));
        set_all("old");
        load_function(&primary, "old");
        settle(&primary, &replica);
        primary.client().ask_all(&["DEBUG SET-ACTIVE-EXPIRE 0", "SET expired v PX 1", "WAIT 1 0"]);

        replica.must("CONFIG SET key-load-delay 50000 masteruser nobody masterauth wrong");
        primary.must("CLIENT KILL TYPE replica");
        set_all("new");
        load_function(&primary, "new");
        (0..40).for_each(|number| _ = primary.must(&format!("SETRANGE fill:{number} 9999 {}", "x".repeat(9999))));
        replica.must("CONFIG SET masterauth \"\"");
        wait_until("the load begins", || !replica.info("loading_total_bytes").is_empty());
        assert_eq!([replica.info("loading"), replica.info("async_loading")], ["0", "1"]);
        reader.check(&[("GET expired", "nil"), ("FCALL_RO f 0", "'old'"), ("DBSIZE", ":5")]);
        assert!(replica.refuses("BGSAVE", "LOADING") && replica.refuses("REPLICAOF NO ONE", "LOADING"));
        let mut seen = Vec::new();
        wait_until("the new data are there", || {
            seen.extend(keys.map(|key| reader.ask(&format!("GET {key}")).to_string()));
            seen.dedup();
            replica.info("async_loading") == "0" && seen.len() > 1
        });
        assert_eq!(seen, ["'old'", "'new'"]);
        assert_eq!(reader.ask("FCALL_RO f 0"), "'new'");
        replica.wait_for_data_of(&primary);

        // The append-only files have the new data.
        let digest = replica.must("DEBUG DIGEST");
        replica.must("CONFIG SET key-load-delay 0");
        primary.kill();
        replica.restart();
        assert_eq!(replica.ask("DEBUG DIGEST"), digest);
    });
}

#[test]
fn swapdb_hides_the_data_of_another_history_while_it_loads() {
    on_two_nodes(["", "--repl-diskless-load swapdb --key-load-delay 50000"], |primary, replica| {
        primary.must("DEBUG POPULATE 20");
        replica.must("SET own data");
        follow(replica, primary.host);
        wait_until("the load begins", || replica.info("loading") == "1");
        assert!(replica.refuses("GET own", "LOADING") && replica.info("async_loading") == "0");
        settle(primary, replica);
        assert_eq!(replica.ask("MGET own key:0"), "[nil, 'value:0']");
    });
}

/// An attempt checks the snapshot by the settings with which it has begun. So this one fails only when it is loaded.
#[test]
fn swapdb_keeps_keys_functions_and_offset_if_the_load_fails() {
    on_two_nodes(["", "--repl-diskless-load swapdb --rdb-version-check relaxed --appendonly yes"], |_, replica| {
        let listener = TcpListener::bind((Host::current().ip(), PORT)).unwrap();
        replica.must("MSET a 1 b 2 c 3");
        load_function(replica, "old");
        follow(replica, Host::current());
        let (mut link, own_history) = accept_psync(&listener);
        replica.must("CONFIG SET rdb-version-check strict");
        let mut newer = file(b"\x00\x01k\x01v");
        newer[5..9].copy_from_slice(b"0060");
        link.write_all(format!("+FULLRESYNC {HISTORY} 10\r\n").as_bytes()).unwrap();
        link.write_all(&with_length(newer.len(), &newer)).unwrap();
        replica.wait_for_log("The old data have been kept");
        assert_eq!(accept_psync(&listener).1, own_history);
        let expected = [("MGET a b c k", "['1', '2', '3', nil]"), ("FCALL_RO f 0", "'old'")];
        replica.client().check(&expected);
        replica.must("REPLICAOF NO ONE");
        assert_eq!(replica.client().ask_all(&["SET d 4", "WAITAOF 1 0 0"])[1], "[:1, :0]");
        replica.restart();
        replica.client().check(&expected);
    });
}

/// Each of the three kinds of load, with each change.
#[test]
fn appendonly_can_be_set_during_a_load_and_takes_effect_after_it() {
    simulate(6, |seed| {
        let (before, after) = if seed % 2 == 0 { ("no", "yes") } else { ("yes", "no") };
        let cluster = Cluster::unjoined(1, &with_cores(seed, "--cluster-enabled no"));
        let node = cluster.start_node_with(&format!("--appendonly {before} --key-load-delay 50000"));
        let fill: Vec<String> = (0..20).map(|number| format!("SET key:{number} v")).collect();
        [&cluster.node(0), &node].iter().for_each(|node| _ = node.client().ask_all(&fill));
        node.must("SAVE");
        let mut client = node.client();
        match seed / 2 {
            0 => follow(&node, cluster.node(0).host),
            1 => client.send(&["DEBUG RELOAD"]).unwrap(),
            _ => {
                node.shut_down();
                node.start();
            }
        }
        wait_until("the load begins", || node.field("INFO", "loading").as_deref() == Some("1"));
        node.must(&format!("CONFIG SET appendonly {after}"));
        wait_until("the load ends", || node.ask("REPLICAOF NO ONE") == "+OK");
        node.must("SET last v");
        if after == "yes" {
            assert_eq!(node.ask("WAITAOF 1 0 0"), "[:1, :0]");
            node.must("DEBUG LOADAOF");
            assert_eq!(node.ask("DBSIZE"), ":21");
        } else {
            node.restart();
            assert_eq!(node.client().ask_all(&["DBSIZE", "GET last"]), [":20", "nil"]);
        }
    });
}

#[test]
fn replicas_share_a_snapshot_that_is_given_up_when_the_last_has_gone() {
    simulate(3, |seed| {
        let cluster = Cluster::unjoined(3, &with_cores(seed, "--cluster-enabled no --repl-diskless-sync no"));
        let [primary, first, second] = cluster.first();
        primary.must("DEBUG POPULATE 1000");
        let is_syncing = |replica: &Node| replica.info("master_sync_in_progress") == "1";
        let follow_in_turn = || {
            for replica in [&first, &second] {
                follow(replica, primary.host);
                wait_until("the replica has a snapshot", || is_syncing(replica));
                primary.must("INCR meanwhile");
            }
        };
        primary.must("CONFIG SET rdb-key-save-delay 1000000");
        for diskless in ["no", "yes repl-diskless-sync-delay 0"] {
            primary.must(&format!("CONFIG SET repl-diskless-sync {diskless}"));
            follow(&first, primary.host);
            wait_until("the snapshot begins", || is_syncing(&first));
            assert!(primary.info("slave0").contains("state=wait_bgsave"));
            first.must("REPLICAOF NO ONE");
            wait_until("the snapshot ends", || primary.info("rdb_bgsave_in_progress") == "0");
            assert!(primary.host.run(|| std::fs::metadata("/data/dump.rdb").is_err()));
        }
        primary.must("CONFIG SET repl-diskless-sync no rdb-key-save-delay 10000");
        primary.must("CONFIG RESETSTAT");
        follow_in_turn();
        first.must("REPLICAOF NO ONE");
        settle(&primary, &second);
        second.wait_for_data_of(&primary);
        assert_eq!([primary.info("sync_full"), primary.info("rdb_saves")], ["2", "1"]);
    });
}

#[test]
fn the_link_of_a_replica_carries_nothing_but_the_stream() {
    on_two_nodes(["", ""], |primary, _| {
        for request in ["PING", "SET k v", "NOSUCH", "SUBSCRIBE other", "REPLCONF", "*1\r\nfoo", "*x", "GET \"k"] {
            let mut link = TcpStream::connect(primary.address()).unwrap();
            link.write_all(b"HELLO 3\r\nSUBSCRIBE channel\r\nSYNC\r\n").unwrap();
            wait_until("it reads the stream", || primary.info("slave0").contains("state=online"));
            let mut lines = BufReader::new(&link).split(b'\n').map(Result::unwrap);
            primary.client().ask_all(&["PUBLISH channel text", "SET mark v"]);
            assert!(!lines.by_ref().take_while(|line| line != b"mark\r").any(|line| line == b"message\r"));
            write!(&link, "REPLCONF capa eof\r\nREPLCONF nosuch 1\r\n{request}\r\nPING\r\n").unwrap();
            let mut rest = String::new();
            (&link).read_to_string(&mut rest).unwrap();
            assert!(!rest.contains(['+', '-', '>']), "{request}: {rest}");
            wait_until("it has gone", || primary.info("connected_slaves") == "0");
        }
        assert_eq!(primary.ask("GET k"), "nil");
    });
}

#[test]
fn what_waits_for_a_stalled_replica_counts_as_its_memory() {
    on_two_nodes(["--repl-backlog-size 65536 --repl-throttle-writes no", ""], |primary, _| {
        let mut link = TcpStream::connect(primary.address()).unwrap();
        link.write_all(b"SYNC\r\n").unwrap();
        wait_until("it is online", || primary.info("slave0").contains("state=online"));
        let write = format!("SET k {}", "x".repeat(1 << 20));
        (0..12).for_each(|_| _ = primary.must(&write));
        let number = |name| primary.info(name).parse::<u64>().unwrap();
        wait_until("the log has the writes", || number("master_repl_offset") > 12 << 20);
        let line = primary.must("CLIENT LIST TYPE replica").text();
        let omem = line.split(' ').find_map(|field| field.strip_prefix("omem=")?.parse::<u64>().ok()).unwrap();
        assert!(omem > 4 << 20 && number("mem_clients_slaves") > 4 << 20, "{line}");
        assert_eq!(number("mem_replication_backlog"), 65536);
        assert!(number("used_memory_overhead") > number("mem_total_replication_buffers"));
    });
}

#[test]
fn no_output_limit_closes_a_replica_for_what_the_backlog_keeps_anyway() {
    on_two_nodes(["--repl-backlog-size 16mb --repl-throttle-writes no", ""], |primary, _| {
        primary.must("CONFIG SET client-output-buffer-limit \"replica 64kb 32kb 0\"");
        let mut link = TcpStream::connect(primary.address()).unwrap();
        link.write_all(b"SYNC\r\n").unwrap();
        wait_until("it is online", || primary.info("slave0").contains("state=online"));
        let write = format!("SET k {}", "x".repeat(1 << 20));
        (0..8).for_each(|_| _ = primary.must(&write));
        std::thread::sleep(Duration::from_secs(3));
        assert_eq!(primary.info("connected_slaves"), "1");
    });
}

#[test]
fn debug_replicate_runs_a_command_on_the_replicas_alone() {
    on_two_nodes(["", ""], |primary, replica| {
        assert!(primary.refuses("DEBUG REPLICATE SET k v", "ERR"));
        follow(replica, primary.host);
        settle(primary, replica);
        primary.must("DEBUG REPLICATE SET k v");
        wait_until("the replica has the key", || replica.ask("GET k") == "'v'");
        assert_eq!(primary.ask("GET k"), "nil");
    });
}

#[test]
fn resetstat_resets_the_counters_of_replication_and_files() {
    simulate(3, |seed| {
        let cluster = Cluster::joined(1, &[0], &with_cores(seed, PATIENT));
        let [primary, replica] = cluster.first();
        primary.must("CLIENT KILL TYPE replica");
        wait_until("the replica is back", || primary.info("sync_partial_ok") == "1");
        primary.must("BGREWRITEAOF");
        wait_until("the rewrite ends", || primary.info("aof_rewrite_in_progress") == "0");
        replica.kill();
        let counters = ["sync_full", "sync_partial_ok", "sync_partial_err", "rdb_saves", "aof_rewrites"];
        assert!(counters.iter().all(|name| primary.info(name) != "0"));
        primary.must("CONFIG RESETSTAT");
        assert_eq!(counters.map(|name| primary.info(name)), ["0"; 5]);
    });
}

/// A snapshot begins when nothing else is on its way to those who wait for it.
#[test]
fn a_client_that_asks_to_sync_behind_unread_replies_holds_up_no_replica() {
    on_two_nodes(["--cores 1 --repl-timeout 2", ""], |primary, replica| {
        primary.must("SETRANGE large 1000000 end");
        let mut still = primary.client();
        still.send(&[&["GET large"; 30][..], &["PSYNC ? -1"]].concat()).unwrap();
        wait_until("the client has asked", || primary.info("sync_full") == "1");
        follow(replica, primary.host);
        settle(primary, replica);
    });
}

/// A client's core may let REPLICAOF pass just before it hears that the primary's data are about to be loaded.
#[test]
fn a_change_of_mind_right_before_loading_leaves_no_node_loading() {
    on_two_nodes(["", "--appendonly yes"], |primary, node| {
        primary.must("MSET a 1 b 2 c 3");
        // On several cores.
        for mut client in [(); 4].map(|()| node.client()) {
            assert_eq!(client.ask("SET own data"), "+OK");
            follow(node, primary.host);
            client.ask_all(&["DEBUG SLEEP 1", "REPLICAOF NO ONE"]);
            wait_until("the node is a primary", || node.ask("REPLICAOF NO ONE") == "+OK");
            wait_until("it takes writes", || client.ask("SET then v") == "+OK");
        }
        wait_until("its files have the write", || {
            node.client().ask_all(&["SET a 1", "WAITAOF 1 0 0"])[1] == "[:1, :0]"
        });
        node.shut_down();
        node.restart();
        assert_eq!(node.ask("GET then"), "'v'");
    });
}

/// DEBUG RELOAD leaves out what has expired. Replicas and the append-only files are told.
#[test]
fn keys_that_a_reload_leaves_out_are_gone_everywhere() {
    on_two_nodes([DURABLE, ""], |primary, replica| {
        follow(replica, primary.host);
        settle(primary, replica);
        primary.client().check(&[("DEBUG SET-ACTIVE-EXPIRE 0", "+OK"), ("SET n 100 PX 20", "+OK"), ("WAIT 1 0", ":1")]);
        wait_until("the key expires", || replica.ask("EXISTS n") == ":0");
        [primary, replica].iter().for_each(|node| _ = node.must("DEBUG OBJECT n"));
        primary.client().check(&[("DEBUG RELOAD", "+OK"), ("INCR n", ":1")]);
        settle(primary, replica);
        assert_eq!(replica.ask("GET n"), "'1'");
        primary.restart();
        assert_eq!(primary.ask("GET n"), "'1'");
    });
}

#[test]
fn replicas_are_sent_what_a_reload_has_found() {
    on_two_nodes(["", "--replicaof 10.0.1.1 7000"], |primary, replica| {
        settle(primary, replica);
        primary.client().check(&[("SET k old", "+OK"), ("SAVE", "+OK"), ("SET k new", "+OK"), ("WAIT 1 0", ":1")]);
        primary.client().check(&[("DEBUG RELOAD NOSAVE", "+OK"), ("GET k", "'old'")]);
        wait_until("the replica has the old value", || replica.ask("GET k") == "'old'");
        settle(primary, replica);
        wait_until("it is online", || primary.info("slave0").contains("state=online"));
    });
}

#[test]
fn sort_stores_no_expired_field_on_a_replica() {
    on_two_nodes(["", ""], |primary, replica| {
        follow(replica, primary.host);
        settle(primary, replica);
        let mut client = primary.client();
        client.ask_all(&["DEBUG SET-ACTIVE-EXPIRE 0", "RPUSH list 1"]);
        // More than a read removes, and the last one expires last.
        for field in 500..600 {
            assert_eq!(client.ask(&format!("HSETEX hash1 PX {field} FIELDS 1 {field} old")), ":1");
        }
        std::thread::sleep(std::time::Duration::from_secs(1));
        assert_eq!(client.ask_all(&["SORT list GET hash*->599 STORE list", "WAIT 1 0"]), [":1", ":1"]);
        assert_eq!(replica.ask("LINDEX list 0"), "''");
    });
}

#[test]
fn a_moved_consumer_keeps_the_time_of_its_last_entry() {
    on_two_nodes(["", ""], |source, target| {
        let read = "XREADGROUP GROUP g c STREAMS s >";
        source.client().ask_all(&["XADD s * f 1", "XGROUP CREATE s g 0", read]);
        crate::cluster::script::sleep_ms(1000);
        source.ask(read);
        let before = source.ask("XINFO STREAM s FULL").to_string();
        source.must(r#"EVAL "redis.call('RESTORE', 'copy', 0, redis.call('DUMP', 's'))" 0"#);
        assert_eq!(source.ask("XINFO STREAM copy FULL").to_string(), before);
        source.must(&format!("MIGRATE {} {PORT} s 0 5000", target.host.ip()));
        assert_eq!(target.ask("XINFO STREAM s FULL").to_string(), before);
    });
}

#[test]
fn a_writable_replica_skips_a_command_that_fails_on_its_own_key() {
    on_two_nodes(["", "--replica-read-only no"], |primary, replica| {
        follow(replica, primary.host);
        settle(primary, replica);
        replica.must("SET scratch text");
        primary.client().ask_all(&["MULTI", "INCR scratch", "SET within 1", "EXEC", "SET later 1"]);
        wait_until("the other writes arrive", || replica.ask("EXISTS within later") == ":2");
        assert_eq!([replica.info("master_link_status"), replica.info("unexpected_error_replies")], ["up", "1"]);
    });
}
