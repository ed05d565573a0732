//! `check-aof --truncate-to-timestamp`, on files with chosen timestamps and on those of a node with a file for each core.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::append_only::{LONG, read_by_redis, server};
use crate::cluster_one_node::own_all_slots;
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, check, holds_within};

const SET: &str = "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n";

/// Returns the tool's error, if it has failed.
fn rewind(folder: &Path, time_s: u64) -> Result<(), String> {
    let line = Kind::Slotcore.command_line();
    let mut command = Command::new(&line[0]);
    command.args(&line[1..]).args(["check-aof", "--truncate-to-timestamp", &time_s.to_string()]);
    let output = command.arg(folder.join("appendonly.aof.manifest")).output().expect("the program runs");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

fn increment(folder: &Path, number: usize) -> PathBuf {
    folder.join(format!("appendonly.aof.{number}.incr.aof"))
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_secs()
}

#[test]
fn every_file_is_cut_or_none() {
    let at = |time_s: u64| format!("#TS:{time_s}\r\n{SET}");
    let open = "*1\r\n$5\r\nMULTI\r\n";
    for (files, expected) in [
        ([at(4) + &at(5) + &at(6), at(7)], Ok([at(4) + &at(5), String::new()])),
        ([at(4), at(5) + open + &at(6)], Ok([at(4), at(5)])),
        ([at(4), at(5) + "*3\r\n$3"], Ok([at(4), at(5)])),
        ([at(4) + &at(6) + "damage", at(7)], Ok([at(4), String::new()])),
        ([at(4) + "damage" + &at(6), at(7)], Err("Use the --fix option")),
        ([at(6), at(7)], Err("has nothing before timestamp 5")),
        ([at(4) + &at(6), SET.to_owned()], Err("it is not the last file")),
        ([SET.to_owned(), SET.to_owned()], Err("has no timestamps")),
        ([SET.to_owned(), at(5) + &at(6)], Ok([SET.to_owned(), at(5)])),
        ([SET.to_owned() + &at(6), at(7)], Err("1.incr.aof has commands without a timestamp")),
        ([at(4), SET.to_owned()], Err("2.incr.aof has commands without a timestamp")),
    ] {
        let folder = fresh_dir();
        let manifest = "file appendonly.aof.1.incr.aof seq 1 type i\nfile appendonly.aof.2.incr.aof seq 2 type i\n";
        fs::write(folder.join("appendonly.aof.manifest"), manifest).expect("a manifest");
        files.iter().zip(1..).for_each(|(text, number)| fs::write(increment(&folder, number), text).expect("a file"));
        let outcome = rewind(&folder, 5);
        let after = [1, 2].map(|number| fs::read_to_string(increment(&folder, number)).expect("a file"));
        match expected {
            Ok(expected) => assert_eq!((outcome, after), (Ok(()), expected)),
            Err(words) => assert!(outcome.is_err_and(|said| said.contains(words)) && after == files, "{words}"),
        }
        fs::remove_dir_all(folder).expect("the folder");
    }
}

#[test]
fn a_cluster_node_goes_back_to_before_a_flush() {
    let mut server = server("everysec", &["--cluster-enabled", "yes", "--aof-timestamp-enabled", "yes"]);
    let folder = server.dir.join("appendonlydir");
    let client = &mut server.connect();
    own_all_slots(client);
    let set_all = |value: &str| (0..40).map(|key| format!("SET {key} {value}")).collect::<Vec<_>>();
    client.pipeline(&set_all("good"));
    let good_s = now_s();
    assert!(holds_within(LONG, || now_s() > good_s));
    client.pipeline(&set_all("bad"));
    check(client, &[("FLUSHALL", "+OK"), ("SET 1 later", "+OK"), ("FLUSHALL ASYNC", "+OK"), ("SET 2 later", "+OK")]);
    assert!(rewind(&folder, good_s).is_err_and(|said| said.contains("already used")));
    check(&mut read_by_redis(&server).connect(), &[("DBSIZE", ":1")]);
    let restart = |server: &mut Server| {
        server.restart();
        let mut client = server.connect();
        assert!(holds_within(LONG, || !client.line("GET 2").is_error()));
        client
    };
    check(&mut restart(&mut server), &[("DBSIZE", ":1"), ("GET 2", "'later'")]);
    server.stop();

    let marker = folder.join("appendonly.aof.incomplete");
    fs::write(&marker, "stale\n").expect("a marker");
    assert_eq!(rewind(&folder, good_s), Ok(()));
    assert!(!marker.exists(), "a replica would take over, and bring the mistake back");
    check(&mut restart(&mut server), &[("DBSIZE", ":40"), ("GET 2", "'good'"), ("SET 2 new", "+OK")]);
    let client = &mut restart(&mut server);
    check(client, &[("DBSIZE", ":40"), ("GET 1", "'good'"), ("GET 2", "'new'")]);

    client.must("BGREWRITEAOF");
    assert!(holds_within(LONG, || client.info_number("aof_rewrites") == 1
        && client.info_number("aof_rewrite_in_progress") == 0));
    server.stop();
    assert!(rewind(&folder, good_s).is_err_and(|said| said.contains("it is a snapshot of timestamp")));
}

#[test]
fn the_records_of_a_flush_start_no_rewrite() {
    const KEYS_COUNT: usize = 200;
    let slot_flush = format!("CLUSTER FLUSHSLOT {}", slotcore::base::slot::key_slot(b"tag"));
    for (flush, tag) in [("FLUSHDB", ""), ("EVAL \"return redis.call('FLUSHDB')\" 0", ""), (&slot_flush, "{tag}")] {
        let args = "--cluster-enabled yes --cluster-databases 2 --aof-timestamp-enabled yes --hz 100 \
                    --auto-aof-rewrite-percentage 50 --auto-aof-rewrite-min-size 300000";
        let mut server = server("everysec", &Vec::from_iter(args.split(' ')));
        let client = &mut server.connect();
        own_all_slots(client);
        // The names take two thirds of the least size for a rewrite, and the flush records them again.
        let fill = Vec::from_iter((0..KEYS_COUNT).map(|key| format!("SET {tag}{key:01000} v")));
        client.pipeline(&fill);
        let good_s = now_s();
        assert!(holds_within(LONG, || now_s() > good_s));
        client.must(flush);
        assert!(holds_within(LONG, || client.info_number("aof_current_size") > 400_000));
        // The cores report their sizes with each tick.
        let flushed_s = now_s();
        assert!(holds_within(LONG, || now_s() > flushed_s + 1));
        assert_eq!(client.info_number("aof_rewrites"), 0, "{flush}");
        server.stop();
        assert_eq!(rewind(&server.dir.join("appendonlydir"), good_s), Ok(()));
        server.restart();
        let client = &mut server.connect();
        assert!(holds_within(LONG, || !client.line("GET key").is_error()));
        assert_eq!(client.must("DBSIZE").integer(), KEYS_COUNT as i64, "{flush}");

        // Other writes still start one, also the next time.
        for rewrites_count in 1..=2 {
            client.must(flush);
            (0..rewrites_count).for_each(|_| drop(client.pipeline(&fill)));
            assert!(holds_within(LONG, || client.info_number("aof_rewrites") >= rewrites_count), "{flush}");
            assert!(holds_within(LONG, || !client.has_rewrite()));
        }
    }
}

#[test]
fn a_file_of_a_core_needs_a_timestamp_behind_commands_that_have_none() {
    let mut server = server("everysec", &["--cluster-enabled", "yes", "--cores", "2"]);
    let folder = server.dir.join("appendonlydir");
    server.stop();
    let stamp = |time_s: u64| format!("#TS:{time_s}\r\n");
    let switched = |time_s: u64, state: &str| format!("{}#slotcore-timestamps {state}\r\n", stamp(time_s));
    let at = now_s() + 10;
    for (first, second, is_refused) in [
        // Earlier releases left the head of a file without a timestamp.
        (stamp(at) + SET + &stamp(at + 1), SET.to_owned(), true),
        (SET.to_owned(), stamp(at) + SET, true),
        (SET.to_owned() + &stamp(at), stamp(at) + SET, false),
        (SET.to_owned(), switched(at, "on"), false),
        (SET.to_owned(), switched(at + 1, "on"), true),
        (SET.to_owned() + &switched(at + 1, "on"), switched(at, "on"), true),
        (switched(at, "off") + SET, switched(at - 1, "on"), true),
        (switched(at - 1, "off") + SET, switched(at, "on"), false),
        (stamp(at) + SET + &switched(at + 1, "off") + SET, String::new(), false),
    ] {
        fs::write(increment(&folder, 1), &first).expect("a file");
        fs::write(increment(&folder, 2), &second).expect("a file");
        let refusal = rewind(&folder, at).err().map(|said| said.contains("incr.aof has commands without a timestamp"));
        assert_eq!(refusal, is_refused.then_some(true), "{first:?} {second:?}");
    }
}

#[test]
fn the_files_tell_where_timestamps_were_on() {
    let set_all = |value: &str| (0..40).map(|key| format!("SET {key} {value}")).collect::<Vec<_>>();
    for ends_by_restart in [false, true] {
        let mut server = server("everysec", &["--cluster-enabled", "yes", "--cores", "2"]);
        let folder = server.dir.join("appendonlydir");
        let mut client = server.connect();
        own_all_slots(&mut client);
        client.pipeline(&set_all("old"));
        client.must("CONFIG SET aof-timestamp-enabled yes");
        let is_stamped = |number| fs::read_to_string(increment(&folder, number)).expect("a file").contains("#TS:");
        assert!(holds_within(LONG, || is_stamped(1) && is_stamped(2)), "idle cores stamp their files");
        if ends_by_restart {
            server.restart();
            client = server.connect();
            assert!(holds_within(LONG, || !client.line("GET 2").is_error()));
        } else {
            client.must("CONFIG SET aof-timestamp-enabled no");
        }
        client.pipeline(&set_all("undated"));
        server.stop();
        assert!(rewind(&folder, now_s()).is_err_and(|said| said.contains("has commands without a timestamp")));
        check(&mut read_by_redis(&server).connect(), &[("GET 2", "'undated'")]);
    }
}
