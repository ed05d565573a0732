//! How the append-only files begin and end while the node runs, and what a node that dies leaves of them: whatever was under way, it starts
//! again with all that was acknowledged.

use std::fs::{self, OpenOptions};
use std::io::Write;

use nix::sys::signal::Signal;

use crate::append_only::{LONG, check_aof, expect, manifest, read_by_redis, rewrites, send, server, waits};
use crate::cluster_one_node::own_all_slots;
use crate::support::random::Random;
use crate::support::{Client, Server, check, holds_within, uninterrupted};

const CLUSTER: &[&str] = &["--cluster-enabled", "yes"];
/// No key comes out of a snapshot until this is taken back.
const STALLED: [&str; 2] = ["--rdb-key-save-delay", "60000000"];

fn connect(server: &Server, more: &[&str]) -> Client {
    let mut client = server.connect();
    if !more.is_empty() {
        own_all_slots(&mut client);
    }
    client
}

/// kill -9, and a start with what is left.
fn dies_and_starts(server: &mut Server) -> Client {
    server.signal(Signal::SIGKILL);
    server.wait_for_exit();
    server.restart();
    assert!(holds_within(LONG, || server.connect().info_number("loading") == 0), "{}", server.log());
    let mut client = server.connect();
    if client.info("cluster_enabled").as_deref() == Some("1") {
        assert!(holds_within(LONG, || client.line("CLUSTER INFO").text().contains("cluster_state:ok")));
    }
    client
}

#[test]
fn files_that_end_while_the_disk_is_slow_begin_anew() {
    for more in [&[][..], CLUSTER] {
        let mut server = server("everysec", more);
        let mut client = connect(&server, more);
        client.must("SET a 1");
        client.must("WAITAOF 1 0 0");
        client.must("DEBUG DISK-FAULT FSYNC HOLD");
        client.must("SET a 2");
        assert!(holds_within(LONG, || client.info_number("aof_pending_bio_fsync") > 0));
        client.send(
            b"BGREWRITEAOF\r\nCONFIG SET appendonly no\r\nCONFIG SET appendonly yes\r\nCONFIG SET appendonly no\r\n",
        );
        expect(&mut client, "+Background append only file rewriting started");
        (0..3).for_each(|_| expect(&mut client, "+OK"));
        client.must("CONFIG SET appendonly yes");
        client.must("DEBUG DISK-FAULT FSYNC NONE");
        for number in 0..50 {
            client.must(&format!("SET key:{number} x"));
        }
        check(&mut client, &[("WAITAOF 1 0 0", "[:1, :0]")]);
        for number in 50..100 {
            client.must(&format!("SET key:{number} x"));
        }
        check(&mut client, &[("WAITAOF 1 0 0", "[:1, :0]")]);
        let mut client = dies_and_starts(&mut server);
        check(&mut client, &[("DBSIZE", ":101"), ("GET a", "'2'")]);
    }
}

#[test]
fn files_are_turned_off_and_on_at_any_moment() {
    for more in [&[][..], CLUSTER] {
        let mut server = server("everysec", more);
        let mut client = connect(&server, more);
        let (mut random, mut count) = (Random::new(73), 0);
        for _ in 0..40 {
            let line = ["CONFIG SET appendonly no", "CONFIG SET appendonly yes", "BGREWRITEAOF", "FLUSHALL"];
            send(&mut client, line[random.index(line.len())]);
            client.read();
            for _ in 0..random.index(60) {
                count += 1;
                client.must(&format!("SET key:{count} x"));
            }
        }
        client.must("CONFIG SET appendonly yes");
        client.must("SET last x");
        check(&mut client, &[("WAITAOF 1 0 0", "[:1, :0]"), ("SET very-last x", "+OK"), ("WAITAOF 1 0 0", "[:1, :0]")]);
        let size = client.must("DBSIZE");
        let mut client = dies_and_starts(&mut server);
        assert_eq!(client.must("DBSIZE"), size);
        check(&mut client, &[("MGET {x}last", "[nil]"), ("GET very-last", "'x'")]);
    }
}

#[test]
fn an_fsync_that_fails_once_refuses_writes_until_the_next() {
    for (written, setting) in [("SET a 2", "appendonly no"), ("GET a", "appendfsync always")] {
        let mut server = server("no", &[]);
        let mut client = server.connect();
        client.must("SET a 1");
        assert!(holds_within(LONG, || client.info_number("aof_buffer_length") == 0));
        client.must("DEBUG DISK-FAULT FSYNC 5 1");
        client.send(format!("{written}\r\nCONFIG SET {setting}\r\n").as_bytes());
        (0..2).for_each(|_| _ = client.read());
        assert!(holds_within(LONG, || server.log().contains("Fail to fsync the AOF file")), "{}", server.log());
        assert!(holds_within(LONG, || client.line("SET b 1").to_string() == "+OK"), "{setting}: {}", server.log());
        assert!(holds_within(LONG, || client.info("aof_last_write_status").as_deref() == Some("ok")));
        if setting != "appendonly no" {
            // What the kernel may have dropped cannot be written again: a new base has it.
            assert!(holds_within(LONG, || manifest(&server).contains("2.base.rdb")), "{}", manifest(&server));
            check(&mut dies_and_starts(&mut server), &[("MGET a b", "['1', '1']")]);
        }
    }
}

#[test]
fn appendonly_yes_is_refused_where_there_can_be_no_files() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    fs::write(server.dir.join("appendonlydir"), "no folder").expect("a file in its place");
    let refusal = "-ERR CONFIG SET failed (possibly related to argument 'appendonly') - Unable to turn on AOF. Check server logs.";
    assert_eq!(client.line("CONFIG SET appendonly yes").to_string(), refusal);
    check(&mut client, &[("CONFIG GET appendonly", "['appendonly', 'no']"), ("SET a 1", "+OK")]);
    assert!(server.log().contains("Can't open or create append-only dir appendonlydir"), "{}", server.log());
    fs::remove_file(server.dir.join("appendonlydir")).expect("the file can be removed");
    check(&mut client, &[("CONFIG SET appendonly yes", "+OK"), ("WAITAOF 1 0 0", "[:1, :0]")]);
}

#[test]
fn a_replica_needs_no_rewrite_to_have_the_new_data_in_its_files() {
    let primary = Server::slotcore(&[]);
    primary.connect().must("SET a 1");
    let args = ["--replicaof", "127.0.0.1", &primary.port.to_string()].map(str::to_owned);
    let args: Vec<&str> = args.iter().map(String::as_str).chain(STALLED).collect();
    let mut replica = server("everysec", &args);
    let mut client = replica.connect();
    assert!(holds_within(LONG, || client.line("GET a").to_string() == "'1'"), "{}", replica.log());
    check(&mut client, &[("REPLICAOF NO ONE", "+OK"), ("SET b 2", "+OK"), ("WAITAOF 1 0 0", "[:1, :0]")]);
    check(&mut dies_and_starts(&mut replica), &[("MGET a b", "['1', '2']")]);
}

#[test]
fn files_begin_without_a_tick() {
    let server = Server::slotcore(&["--enable-debug-command", "yes"]);
    let mut client = server.connect();
    client.must("DEBUG PAUSE-CRON 1");
    check(&mut client, &[("SET a 1", "+OK"), ("CONFIG SET appendonly yes", "+OK")]);
    assert!(holds_within(LONG, || server.dir.join("appendonlydir/appendonly.aof.manifest").exists()));
}

#[test]
fn a_start_removes_the_manifest_that_a_killed_node_was_writing() {
    let mut server = server("everysec", CLUSTER);
    check(&mut connect(&server, CLUSTER), &[("SET a 1", "+OK"), ("WAITAOF 1 0 0", "[:1, :0]")]);
    let unfinished = server.dir.join("appendonlydir/temp-appendonly.aof.manifest");
    fs::write(&unfinished, "file appendonly").expect("a file");
    check(&mut dies_and_starts(&mut server), &[("GET a", "'1'")]);
    assert!(!unfinished.exists());
}

#[test]
fn a_flush_at_any_moment_of_a_rewrite_leaves_files_without_the_old_keys() {
    let mut server = server("everysec", CLUSTER);
    let mut client = connect(&server, CLUSTER);
    let mut random = Random::new(79);
    for round in 0..30 {
        let lines: Vec<String> = (0..500).map(|n| format!("SET key:{n} value")).collect();
        client.pipeline(&lines);
        client.line("BGREWRITEAOF");
        // The rewrite gets further, or not.
        (0..random.index(300)).for_each(|_| _ = client.must("PING"));
        check(&mut client, &[("FLUSHALL", "+OK"), ("SET after 1", "+OK")]);
        let names = manifest(&server);
        if round % 10 == 9 {
            check(&mut client, &[("WAITAOF 1 0 0", "[:1, :0]")]);
            client = dies_and_starts(&mut server);
            assert_eq!(client.must("DBSIZE").integer(), 1, "round {round}: {names}");
        }
    }
    assert!(rewrites(&mut client));
    let is_unfinished =
        |file: std::io::Result<fs::DirEntry>| file.expect("a file").file_name().to_string_lossy().starts_with("temp-");
    let folder = || fs::read_dir(server.dir.join("appendonlydir")).expect("the folder");
    assert!(holds_within(LONG, || !folder().any(is_unfinished)), "snapshots that were given up stay");
    server.stop();
    check_aof(&server);
}

#[test]
fn a_flush_keeps_the_functions() {
    for more in [&[][..], CLUSTER] {
        let mut server = server("always", more);
        let mut client = connect(&server, more);
        let code =
            |name: &str| format!("#!lua name={name}\nredis.register_function('{name}', function() return 1 end)");
        client.cmd(&["FUNCTION", "LOAD", &code("before")]);
        client.must("SET a 1");
        client.must("FLUSHALL");
        client.cmd(&["FUNCTION", "LOAD", &code("after")]);
        client.must("SET b 1");
        let mut client = dies_and_starts(&mut server);
        check(&mut client, &[("DBSIZE", ":1"), ("FCALL before 0", ":1"), ("FCALL after 0", ":1")]);
        server.stop();
        check(&mut read_by_redis(&server).connect(), &[("FCALL before 0", ":1"), ("DBSIZE", ":1")]);
    }
}

/// The numbers of the incremental files that the manifest names.
fn increments(server: &Server) -> usize {
    manifest(server).matches(" type i").count()
}

#[test]
fn the_next_file_is_written_before_the_last_one_is_synced() {
    for fsync in ["everysec", "no", "always"] {
        for more in [&[][..], CLUSTER] {
            let mut server = server(fsync, &[&STALLED[..], more].concat());
            let mut client = connect(&server, more);
            let mut other = server.connect();
            client.must("SET before 1");
            let count = increments(&server);
            other.must("DEBUG DISK-FAULT FSYNC HOLD");
            send(&mut client, "SET last 1");
            assert!(holds_within(LONG, || other.info_number("rdb_changes_since_last_save") == 2));
            other.must("BGREWRITEAOF");
            assert!(holds_within(LONG, || increments(&server) == 2 * count), "{}", manifest(&server));
            assert!(manifest(&server).contains("# switching from"), "{}", manifest(&server));
            let mut third = server.connect();
            send(&mut third, "SET behind 1");
            // With everysec, a write waits if this machine has taken two seconds to get here.
            match fsync {
                "no" => expect(&mut third, "+OK"),
                "always" => assert!(waits(&mut third), "acknowledged, and not synced"),
                _ => {}
            }
            other.must("DEBUG DISK-FAULT FSYNC NONE");
            expect(&mut client, "+OK");
            if fsync != "no" {
                expect(&mut third, "+OK");
            }
            assert!(holds_within(LONG, || !manifest(&server).contains("# switching from")), "{}", manifest(&server));
            check(&mut dies_and_starts(&mut server), &[("GET behind", "'1'"), ("GET last", "'1'")]);
        }
    }
}

/// With timestamps, the files that follow a flush are made when the old ones are durable.
#[test]
fn reads_are_served_while_writes_wait_for_the_next_file() {
    let options = ["--cores", "2", "--active-cores", "all", "--aof-timestamp-enabled", "yes"];
    let server = server("no", &[&options[..], CLUSTER].concat());
    let mut client = connect(&server, CLUSTER);
    let (mut flusher, mut other) = (server.connect(), server.connect());
    other.must("DEBUG DISK-FAULT FSYNC HOLD");
    other.must("SET count 5");
    send(&mut flusher, "FLUSHALL");
    assert!(holds_within(LONG, || other.line("EXISTS count").to_string() == ":0"));
    send(&mut client, "INCR count");
    assert!(holds_within(LONG, || other.line("GET count").to_string() == "'1'"));
    assert!(waits(&mut client), "acknowledged, and only in memory");
    other.must("DEBUG DISK-FAULT FSYNC NONE");
    expect(&mut client, ":1");
}

#[test]
fn a_rewrite_begins_although_the_old_files_cannot_be_synced() {
    for fsync in ["no", "everysec"] {
        let server = server(fsync, &STALLED);
        let mut client = server.connect();
        assert!(holds_within(LONG, || client.info_number("aof_rewrite_in_progress") == 0), "{}", server.log());
        check(&mut client, &[("SET a 1", "+OK"), ("DEBUG DISK-FAULT FSYNC HOLD", "+OK")]);
        client.must("BGREWRITEAOF");
        assert_eq!(client.info_number("aof_rewrite_in_progress"), 1, "appendfsync {fsync}");
    }
}

#[test]
fn the_last_file_of_each_core_may_end_in_the_middle_of_a_command() {
    let mut server = server("always", &["--cluster-enabled", "yes", "--cores", "2"]);
    let mut client = connect(&server, CLUSTER);
    // {06S} is of slot 0.
    check(&mut client, &[("SET {06S}a 1", "+OK"), ("SET foo 1", "+OK"), ("SET bar 1", "+OK")]);
    for to in [1, 0, 1] {
        client.must(&format!("DEBUG SLOT-CORE 0 {to}"));
        client.must("INCR {06S}a");
    }
    let mut client = dies_with_half_a_command(&mut server, &["SET foo 2", "SET bar 2"]);
    check(&mut client, &[("GET {06S}a", "'4'"), ("GET foo", "'2'"), ("GET bar", "'2'")]);
}

/// Kills the server after these writes and leaves half a command at the end of each file that they went to.
fn dies_with_half_a_command(server: &mut Server, lines: &[&str]) -> Client {
    let mut client = server.connect();
    let files = || crate::support::aof::files(server);
    let size = |path: &std::path::PathBuf| path.metadata().map_or(0, |file| file.len());
    let mut written = Vec::new();
    for line in lines {
        let before: Vec<(std::path::PathBuf, u64)> =
            files().into_iter().map(|path| (path.clone(), size(&path))).collect();
        client.must(line);
        crate::support::aof::wait_until_written(server);
        written.extend(before.into_iter().filter(|(path, old)| size(path) > *old).map(|(path, _)| path));
    }
    assert!(written.len() == lines.len(), "each went to one file: {written:?}");
    server.signal(Signal::SIGKILL);
    server.wait_for_exit();
    written.dedup();
    for path in written {
        let mut file = OpenOptions::new().append(true).open(path).expect("the file");
        file.write_all(b"*3\r\n$3\r\nSET\r\n$3\r\nfo").expect("half a command");
    }
    server.restart();
    assert!(holds_within(LONG, || server.connect().info_number("loading") == 0), "{}", server.log());
    let mut client = server.connect();
    assert!(holds_within(LONG, || client.line("CLUSTER INFO").text().contains("cluster_state:ok")));
    client
}

#[test]
fn a_base_that_stands_alone_is_no_hindrance_when_old_files_are_kept() {
    let mut server = server("always", &["--aof-disable-auto-gc", "yes", "--cores", "1"]);
    let mut client = server.connect();
    check(&mut client, &[("SET a 1", "+OK"), ("CONFIG SET appendonly no", "+OK"), ("SET b 1", "+OK")]);
    assert!(holds_within(LONG, || client.line("BGREWRITEAOF").to_string().contains("started")));
    assert!(holds_within(LONG, || !manifest(&server).contains(" type i")), "{}", manifest(&server));
    let mut client = dies_and_starts(&mut server);
    check(&mut client, &[("MGET a b", "['1', '1']"), ("SET c 1", "+OK")]);
    // The new file has another name than the old ones, which go now.
    client.must("CONFIG SET aof-disable-auto-gc no");
    assert!(holds_within(LONG, || !manifest(&server).contains(" type h")), "{}", manifest(&server));
    check(&mut dies_and_starts(&mut server), &[("MGET a b c", "['1', '1', '1']")]);
}

#[test]
fn a_flush_beside_a_reload_is_whole_or_refused() {
    const KEYS: i64 = 30;
    let mut server = server("everysec", CLUSTER);
    let mut clients = [connect(&server, CLUSTER), server.connect(), server.connect()];
    let lines: Vec<String> = (0..KEYS).map(|number| format!("SET key:{number} v")).collect();
    for round in 0..60 {
        clients.rotate_left(1);
        let [loader, flusher, _] = &mut clients;
        loader.pipeline(&lines);
        send(loader, ["DEBUG RELOAD", "DEBUG LOADAOF"][round % 2]);
        let said = flusher.line("FLUSHALL").to_string();
        expect(loader, "+OK");
        assert_eq!(loader.must("DBSIZE").integer(), if said == "+OK" { 0 } else { KEYS }, "round {round}: {said}");
    }
    assert!(server.stop().success());
}

/// The client leaves a reply unread, so its connection ends with a reset. No element is taken for it. CONFIG SET
/// waits until the write before it is acknowledged.
#[test]
fn a_flush_that_waits_for_earlier_writes_runs_although_its_client_has_gone() {
    let server = server("always", &[]);
    let (mut client, mut other) = (server.connect(), server.connect());
    other.must("DEBUG DISK-FAULT FSYNC HOLD");
    client.send(b"PING\r\n");
    uninterrupted(|| client.writer().peek(&mut [0])).expect("the first reply");
    client.send(b"SET before 1\r\nCONFIG SET hz 10\r\nFLUSHALL\r\nRPUSH behind job\r\nBLPOP behind 0\r\n");
    assert!(holds_within(LONG, || other.info_number("rdb_changes_since_last_save") == 1));
    drop(client);
    // Every core has a whole turn in which it sees the reset.
    (0..2).for_each(|_| _ = other.must("INFO"));
    other.must("DEBUG DISK-FAULT FSYNC NONE");
    assert!(holds_within(LONG, || other.info_number("connected_clients") == 1));
    check(&mut other, &[("KEYS *", "['behind']")]);
}

#[test]
fn waitaof_covers_what_a_script_has_written() {
    let server = server("everysec", &[]);
    let (mut client, mut other) = (server.connect(), server.connect());
    other.must("DEBUG DISK-FAULT FSYNC HOLD");
    client.cmd(&["EVAL", "redis.call('SET', KEYS[1], 'v')", "1", "key"]);
    check(&mut client, &[("WAITAOF 1 0 50", "[:0, :0]")]);
    other.must("DEBUG DISK-FAULT FSYNC NONE");
    check(&mut client, &[("WAITAOF 1 0 0", "[:1, :0]")]);
}
