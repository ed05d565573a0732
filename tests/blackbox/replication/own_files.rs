//! What a replica writes into its own snapshots.

use std::fs;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;

use super::fake::{FakePrimary, HISTORY, rdb};
use super::nodes::{Info, SYNC_LIMIT, fill, follow, follow_nobody, is_up, node, pair, settle, wait_until_up};
use crate::append_only::{expect, send, waits};
use crate::cluster::nodes as cluster;
use crate::support::client::encode;
use crate::support::{Client, Kind, Server, check, holds_within};

const SAVES: [&str; 2] = ["--save", "3600 1"];

/// The snapshot that a node has written of its own data.
fn saved(server: &Server) -> Vec<u8> {
    server.connect().must("SET own data");
    server.connect().must("SAVE");
    file_of(server)
}

fn file_of(server: &Server) -> Vec<u8> {
    fs::read(server.dir.join("dump.rdb")).expect("a snapshot")
}

#[test]
fn a_replica_that_ends_while_it_loads_leaves_its_file_alone() {
    let primary = node(Kind::Slotcore, &[]);
    fill(&primary, 5000, 10);
    let slow = ["--key-load-delay", "2000", "--loading-process-events-interval-bytes", "1024"];
    let mut replica = node(Kind::Slotcore, &[&SAVES[..], &slow].concat());
    let file = saved(&replica);
    follow(&replica, primary.port);
    assert!(holds_within(SYNC_LIMIT, || Info::of(&replica).is("loading", "1")), "it never loads");
    replica.connect().send(b"SHUTDOWN\r\n");
    assert!(replica.wait_for_exit().success());
    assert!(file_of(&replica) == file, "it is another file");
}

#[test]
fn a_replica_whose_primary_sent_damaged_data_keeps_its_data_and_its_file() {
    let mut replica = node(Kind::Slotcore, &SAVES);
    let file = saved(&replica);
    let primary = FakePrimary::start();
    follow(&replica, primary.port);
    let (mut link, _) = primary.asked();
    let mut damaged = rdb("key", "value");
    // The string becomes a hash whose listpack is damaged.
    damaged[11] = 16;
    link.send(format!("+FULLRESYNC {HISTORY} 1\r\n${}\r\n", damaged.len()).as_bytes());
    link.send(&damaged);
    drop(primary.asked());
    assert_eq!(replica.connect().line("GET own").to_string(), "'data'");
    replica.connect().send(b"SHUTDOWN NOSAVE\r\n");
    assert!(replica.wait_for_exit().success());
    assert!(file_of(&replica) == file, "it is another file");
}

#[test]
fn a_replica_that_is_promoted_right_after_its_synchronisation_has_all_data_in_its_files() {
    let primary = node(Kind::Slotcore, &[]);
    fill(&primary, 300, 10);
    for load in ["disabled", "swapdb"] {
        // No rewrite ends during the test.
        let args = ["--appendonly", "yes", "--repl-diskless-load", load, "--rdb-key-save-delay", "1000000"];
        let mut replica = node(Kind::Slotcore, &args);
        replica.connect().must("SET stale 1");
        follow(&replica, primary.port);
        wait_until_up(&replica);
        follow_nobody(&replica);
        replica.connect().must("SET new 1");
        replica.signal(Signal::SIGKILL);
        replica.wait_for_exit();
        replica.restart();
        assert!(holds_within(SYNC_LIMIT, || Info::of(&replica).is("loading", "0")), "{}", replica.log());
        check(&mut replica.connect(), &[("DBSIZE", ":301"), ("MGET new stale", "['1', nil]")]);
    }
}

/// Waits for the rewrite that follows a full synchronisation. Its base makes changes durable without their fsync.
fn wait_for_first_rewrite(replica: &mut Client) {
    let is_rewritten =
        || replica.info_number("aof_rewrites") > 0 && replica.info_number("aof_rewrite_in_progress") == 0;
    assert!(holds_within(SYNC_LIMIT, is_rewritten));
}

#[test]
fn with_always_a_replica_shows_no_change_before_its_fsync() {
    let (primary, replica) = pair(Kind::Slotcore, Kind::Slotcore, &["--appendonly", "yes", "--appendfsync", "always"]);
    let (mut writer, mut reader, mut operator) = (primary.connect(), replica.connect(), replica.connect());
    wait_for_first_rewrite(&mut operator);
    for (lines, reply) in [(&["SET k 1"][..], "'1'"), (&["MULTI", "SET other 1", "SET k 2", "EXEC"], "'2'")] {
        operator.must("DEBUG DISK-FAULT FSYNC HOLD");
        writer.pipeline(lines);
        writer.must("WAIT 1 0");
        send(&mut reader, "GET k");
        assert!(waits(&mut reader), "{lines:?}");
        operator.must("DEBUG DISK-FAULT FSYNC NONE");
        expect(&mut reader, reply);
    }
}

/// With many ticks, the rewrite that follows a synchronisation is due in the turn in which the cores get their files.
#[test]
fn a_replica_with_several_cores_outlives_full_synchronisations() {
    let args = ["--appendonly", "yes", "--hz", "500", "--cores", "2"];
    let (primary, replica) = (cluster::patient_node(&[]), cluster::patient_node(&args));
    cluster::join(&[&primary]);
    cluster::meet(&primary, &[&replica]);
    cluster::replicate(&[&primary, &replica], &replica, &primary);
    let mut client = primary.connect();
    for round in 0..10 {
        settle(&primary, &replica);
        for line in ["DEBUG CHANGE-REPL-ID", "CLIENT KILL TYPE replica", &format!("SET key:{round} v")] {
            client.must(line);
        }
    }
    settle(&primary, &replica);
    check(&mut replica.connect(), &[("DBSIZE", ":10")]);
}

#[test]
fn a_replica_stops_receiving_while_its_disk_is_far_behind() {
    const BUFFER_MIB_MAX: i64 = 128;
    let primary = node(Kind::Slotcore, &["--client-output-buffer-limit", "replica 0 0 0"]);
    // With always, no write begins before the fsync of the last one has ended.
    let options = ["--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"];
    let replica = node(Kind::Slotcore, &options);
    follow(&replica, primary.port);
    wait_until_up(&replica);
    let (mut writer, mut watcher) = (primary.connect(), replica.connect());
    wait_for_first_rewrite(&mut watcher);
    watcher.must("DEBUG DISK-FAULT FSYNC HOLD");
    let value = "x".repeat(1 << 20);
    (0..BUFFER_MIB_MAX * 2 + 100).for_each(|_| _ = writer.cmd(&["SET", "key", &value]));
    assert!(holds_within(SYNC_LIMIT, || watcher.info_number("used_memory") >> 20 >= BUFFER_MIB_MAX));
    writer.must("SET last 1");
    check(&mut writer, &[("WAIT 1 1000", ":0")]);
    let kept_mib = watcher.info_number("used_memory") >> 20;
    // The backlog and the receive buffers come on top. Without a limit, it would be about 700 MiB.
    assert!(kept_mib < BUFFER_MIB_MAX * 2, "{kept_mib} MiB");
    watcher.must("DEBUG DISK-FAULT FSYNC NONE");
    check(&mut writer, &[("WAIT 1 0", ":1")]);
    check(&mut watcher, &[("GET last", "'1'")]);
}

/// A fact that a snapshot has of itself.
fn fact(server: &Server, name: &str) -> u64 {
    let output =
        Command::new("redis-check-rdb").arg(server.dir.join("dump.rdb")).output().expect("redis-check-rdb runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let value = text.split(&format!("AUX FIELD {name} = '")).nth(1).and_then(|rest| rest.split('\'').next());
    value.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no {name}: {text}"))
}

/// The stream goes on while one core after the other comes to the cut.
#[test]
fn the_snapshot_of_a_replica_names_the_database_of_its_place_in_the_stream() {
    const CLIENTS: usize = 4;
    const PAUSE: Duration = Duration::from_millis(1);
    let replica = node(Kind::Slotcore, &["--cores", "2"]);
    let primary = FakePrimary::start();
    follow(&replica, primary.port);
    let mut link = primary.synchronised("key", "value", 0);
    assert!(holds_within(SYNC_LIMIT, || is_up(&replica)));
    // On both cores.
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| replica.connect()).collect();
    let (mut end, mut selected) = (0, vec![(0, 0)]);
    for round in 0..2 * CLIENTS {
        let (sleeper, saver) = (round % CLIENTS, (round + 1) % CLIENTS);
        clients[sleeper].send(b"DEBUG SLEEP 0.2\r\n");
        clients[saver].send(b"BGSAVE\r\n");
        // It is answered when all cores have begun.
        let mut answer = None;
        while answer.is_none() {
            let db = selected.len() as u64 % 16;
            let select = encode(&["SELECT", &db.to_string()]);
            let set = encode(&["SET", "key", &round.to_string()]);
            end += select.len() as u64;
            selected.push((end, db));
            end += set.len() as u64;
            link.send(&[select, set].concat());
            std::thread::sleep(PAUSE);
            answer = clients[saver].read_what_is_there();
        }
        assert_eq!(answer.expect("an answer").to_string(), "+Background saving started");
        assert_eq!(clients[sleeper].read().to_string(), "+OK");
        assert!(holds_within(SYNC_LIMIT, || clients[0].info_number("rdb_bgsave_in_progress") == 0));
        let place = fact(&replica, "repl-offset");
        let expected = selected.iter().rev().find(|(begin, _)| *begin <= place).expect("a database").1;
        assert_eq!(fact(&replica, "repl-stream-db"), expected, "round {round}: at {place}");
    }
}
