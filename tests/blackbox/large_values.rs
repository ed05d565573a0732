//! Writes to large values while a snapshot has still to take them. Without room for copies, such a write waits, and the
//! core goes on.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use crate::guard_counts::{Guard, assert_acted, assert_silent};
use crate::support::client::{encode, split_line};
use crate::support::{Client, Server, holds_within};

const LIMIT: Duration = Duration::from_secs(60);
const ELEMENTS_COUNT: usize = 3000;

/// Requests that follow BGSAVE at once, with their replies. The keys of a line have one slot.
const WRITES: &[(&str, &str)] = &[
    ("HSET {a}hash new v", ":1"),
    ("HLEN {a}hash", ":3001"),
    ("SET {a}small v", "+OK"),
    ("MULTI", "+OK"),
    ("SADD {b}set new", "+QUEUED"),
    ("EXEC", "*1\r\n:1"),
    ("SCARD {b}set", ":3001"),
    ("EVAL \"return redis.call('ZADD', KEYS[1], 1, 'new')\" 1 {c}zset", ":1"),
    ("BLMOVE {d}list {d}other LEFT RIGHT 0", "$60\r\n000000000000000000000000000000000000000000000000000000000001"),
    ("XACK {e}stream group 1-0", ":1"),
    ("UNLINK {f}removed", ":1"),
    ("SADD {f}removed again", ":1"),
    ("RENAME {g}renamed {g}name", "+OK"),
    ("PEXPIREAT {h}expired 1", ":1"),
];

/// A node with large values of each type, and no room for copies. Its snapshots take no key by themselves until `digest_of_file`.
fn filled(is_cluster: bool) -> (Server, Client) {
    let mode = if is_cluster { "yes" } else { "no" };
    let args = ["--enable-debug-command", "yes", "--rdb-key-save-delay", "1000000000", "--cluster-enabled", mode];
    let server = Server::slotcore(&args);
    let mut client = server.connect();
    client.must("DEBUG SET-SNAPSHOT-ROOM 0");
    if is_cluster {
        client.must("CLUSTER ADDSLOTSRANGE 0 16383");
        assert!(holds_within(LIMIT, || client.must("CLUSTER INFO").text().contains("cluster_state:ok")));
    }
    let each = |word: fn(usize) -> String| (1..=ELEMENTS_COUNT).map(word).collect::<Vec<_>>();
    client.must(&format!("HSET {{a}}hash {}", each(|number| format!("f{number} v")).join(" ")));
    client.must(&format!("ZADD {{c}}zset {}", each(|number| format!("{number} m{number}")).join(" ")));
    client.must(&format!("RPUSH {{d}}list {}", each(|number| format!("{number:060}")).join(" ")));
    for key in ["{b}set", "{f}removed", "{g}renamed", "{h}expired", "{i}untouched"] {
        client.must(&format!("SADD {key} {}", each(|number| format!("m{number}")).join(" ")));
    }
    client.pipeline(&each(|number| format!("XADD {{e}}stream {number} f v")));
    client.must("XGROUP CREATE {e}stream group 0");
    client.must("XREADGROUP GROUP group consumer STREAMS {e}stream >");
    (server, client)
}

/// Lets the snapshot end, loads it, and returns the digest of its data.
fn digest_of_file(client: &mut Client) -> String {
    client.must("CONFIG SET rdb-key-save-delay 0");
    assert!(holds_within(LIMIT, || client.info_number("rdb_bgsave_in_progress") == 0), "the save ends");
    client.must("DEBUG RELOAD NOSAVE");
    client.must("DEBUG DIGEST").text()
}

#[test]
fn writes_keep_their_order_and_the_file_has_the_old_values() {
    for (is_cluster, has_room) in [(false, false), (true, false), (false, true), (true, true)] {
        let (_server, mut client) = filled(is_cluster);
        client.must(&format!("DEBUG SET-SNAPSHOT-ROOM {}", if has_room { "auto" } else { "0" }));
        let before = client.must("DEBUG DIGEST").text();
        client.must("BGSAVE");
        let lines: Vec<&str> = WRITES.iter().map(|(line, _)| *line).collect();
        for ((line, expected), reply) in WRITES.iter().zip(client.pipeline(&lines)) {
            assert_eq!(String::from_utf8_lossy(&reply.raw), format!("{expected}\r\n"), "{line}");
        }
        assert_eq!(client.info_number("rdb_bgsave_in_progress"), 1);
        match has_room {
            true => assert_silent(Guard::Snapshot, &client.must("INFO guards").text()),
            false => assert_acted(Guard::Snapshot, &client.must("INFO guards").text()),
        }
        assert_eq!(digest_of_file(&mut client), before);
        assert_eq!(client.must("XPENDING {e}stream group").items()[0].integer(), ELEMENTS_COUNT as i64);
    }
}

#[test]
fn a_write_waits_if_it_could_copy_more_than_the_room_at_once() {
    let transaction = [&["MULTI"][..], &["HSET hash 1 v"; 100], &["EXEC"]].concat();
    let many_fields = format!("HSET hash {}", "1 v ".repeat(100));
    let cases: [(&[&str], bool); 11] = [
        (&["HSET hash 1 v", "RPUSH list x", "LPOP list", "LSET list 9 x", "SPOP set"], false),
        (&["EVAL_RO \"return 1\" 1 hash"], false),
        (&[&many_fields], true),
        (&transaction, true),
        (&["EVAL \"return 1\" 1 list"], true),
        (&["SPOP set 1000"], true),
        (&["LREM list 0 x"], true),
        (&["RENAME hash name"], true),
        (&["MOVE hash 1"], true),
        (&["BF.MADD filter a b"], true),
        (&["UNLINK hash"], false),
    ];
    const FILL: &str = "for i = 1, 60000 do local v = i .. ARGV[1] \
        redis.call('HSET', 'hash', i, v) redis.call('SADD', 'set', v) redis.call('RPUSH', 'list', v) end";
    for (lines, waits) in cases {
        let server = Server::slotcore(&["--enable-debug-command", "yes", "--rdb-key-save-delay", "1000000000"]);
        let mut client = server.connect();
        client.cmd(&["EVAL", FILL, "0", &"x".repeat(60)]);
        for line in ["BF.RESERVE filter 0.001 2000000", "BF.ADD filter x", "DEBUG SET-SNAPSHOT-ROOM 2000000", "BGSAVE"]
        {
            client.must(line);
        }
        assert!(client.pipeline(lines).iter().all(|reply| !reply.raw.starts_with(b"-")), "{}", lines[0]);
        let guards = client.must("INFO guards").text();
        if waits { assert_acted(Guard::Snapshot, &guards) } else { assert_silent(Guard::Snapshot, &guards) }
    }
}

#[test]
fn a_write_to_a_renamed_value_waits_for_its_copy() {
    let (_server, mut client) = filled(false);
    for line in ["DEBUG SET-SNAPSHOT-ROOM auto", "BGSAVE", "RENAME {a}hash {a}name", "DEBUG SET-SNAPSHOT-ROOM 0"] {
        client.must(line);
    }
    assert_silent(Guard::Snapshot, &client.must("INFO guards").text());
    client.must("HSET {a}name new v");
    assert_acted(Guard::Snapshot, &client.must("INFO guards").text());
}

#[test]
fn the_copies_of_a_snapshot_never_count_against_maxmemory() {
    let server = Server::slotcore(&["--maxmemory-policy", "allkeys-lru", "--rdb-key-save-delay", "1000000000"]);
    let mut client = server.connect();
    let write = |number: usize| format!("HSET hash {} {number:0100}", number * 7919 % 100_000);
    for first in (0..100_000).step_by(1000) {
        client.pipeline(&Vec::from_iter((first..first + 1000).map(write)));
    }
    let limit_bytes = client.info_number("used_memory") + (3 << 20);
    client.must(&format!("CONFIG SET maxmemory {limit_bytes}"));
    client.must("BGSAVE");
    let writes = Vec::from_iter((0..500).map(write));
    client.pipeline(&writes);
    client.must("CONFIG SET rdb-key-save-delay 0");
    assert!(holds_within(LIMIT, || {
        client.pipeline(&writes[..20]);
        client.info_number("rdb_bgsave_in_progress") == 0
    }));
    assert_eq!([client.info_number("evicted_keys"), client.must("HLEN hash").integer()], [0, 100_000]);
}

#[test]
fn a_replica_without_room_puts_a_write_off_until_its_snapshot_has_the_value() {
    let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0"]);
    let mut writer = primary.connect();
    writer.pipeline(&Vec::from_iter((0..5000).map(|number| format!("SET small{number} v"))));
    writer.must(&format!("SADD set {}", (0..50_000).map(|number| format!("m{number} ")).collect::<String>()));
    let replica =
        Server::slotcore(&["--enable-debug-command", "yes", "--rdb-key-save-delay", "1000000000", "--cores", "1"]);
    let mut client = replica.connect();
    client.must(&format!("REPLICAOF {}", primary.address().replace(':', " ")));
    assert!(holds_within(LIMIT, || client.must("INFO replication").text().contains("master_link_status:up")));
    client.must("DEBUG SET-SNAPSHOT-ROOM 1");
    client.must("BGSAVE");
    writer.must(&format!("SADD set {}", (0..100).map(|number| format!("n{number} ")).collect::<String>()));
    assert!(holds_within(LIMIT, || client.must("SCARD set").integer() == 50_100));
    assert_eq!(["rdb_bgsave_in_progress", "mem_work_snapshot_copies"].map(|field| client.info_number(field)), [1, 0]);
}

#[test]
fn a_replica_with_spread_slots_holds_the_stream_while_any_core_has_copies_without_room() {
    // These keys are on different cores.
    for key in ["a", "b", "c", "d"] {
        let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0"]);
        let mut writer = primary.connect();
        writer.must(&format!("SADD {key} {}", (0..50_000).map(|number| format!("m{number} ")).collect::<String>()));
        let replica = Server::slotcore(&["--enable-debug-command", "yes", "--cores", "2", "--active-cores", "all"]);
        let mut client = replica.connect();
        client.must(&format!("REPLICAOF {}", primary.address().replace(':', " ")));
        assert!(holds_within(LIMIT, || client.must("INFO replication").text().contains("master_link_status:up")));
        assert!(holds_within(LIMIT, || client.info_number("slot_cores") == 2));
        client.must("CONFIG SET rdb-key-save-delay 1000000000");
        client.must("BGSAVE");
        writer.must(&format!("SADD {key} first"));
        assert!(holds_within(LIMIT, || client.info_number("mem_work_snapshot_copies") > 0));
        client.must("DEBUG SET-SNAPSHOT-ROOM 0");
        writer.must(&format!("SADD {key} second"));
        assert_eq!(writer.must("WAIT 1 100").integer(), 0, "{key}");
        client.must("CONFIG SET rdb-key-save-delay 0");
        assert!(holds_within(LIMIT, || client.must(&format!("SCARD {key}")).integer() == 50_002));
    }
}

#[test]
fn a_replica_whose_snapshot_holds_the_stream_still_receives_what_a_promotion_needs() {
    let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0"]);
    let mut writer = primary.connect();
    writer.must(&format!("SADD a {}", (0..50_000).map(|number| format!("m{number} ")).collect::<String>()));
    let replica = Server::slotcore(&["--enable-debug-command", "yes", "--cores", "2", "--active-cores", "all"]);
    let mut client = replica.connect();
    client.must(&format!("REPLICAOF {}", primary.address().replace(':', " ")));
    assert!(holds_within(LIMIT, || client.must("INFO replication").text().contains("master_link_status:up")));
    assert!(holds_within(LIMIT, || client.info_number("slot_cores") == 2));
    client.must("CONFIG SET rdb-key-save-delay 1000000000");
    client.must("BGSAVE");
    writer.must("SADD a first");
    assert!(holds_within(LIMIT, || client.info_number("mem_work_snapshot_copies") > 0));
    client.must("DEBUG SET-SNAPSHOT-ROOM 0");
    for number in 0..5 {
        writer.must(&format!("SET late:{number} v"));
        let sent = writer.info_number("master_repl_offset");
        assert!(holds_within(LIMIT, || client.info_number("slave_read_repl_offset") >= sent));
    }
    drop(primary);
    client.must("REPLICAOF NO ONE");
    assert!(holds_within(LIMIT, || client.must("DBSIZE").integer() == 6));
}

#[test]
fn a_promotion_applies_the_buffered_stream_although_a_snapshot_lacks_room() {
    const BATCHES_COUNT: i64 = 48;
    let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0", "--rdbcompression", "no"]);
    let mut writer = primary.connect();
    (0..100).for_each(|number| _ = writer.must(&format!("SET filler:{number} {}", "f".repeat(2000))));
    let options = "--enable-debug-command yes --cores 2 --active-cores all --key-load-delay 1000000 \
        --loading-process-events-interval-bytes 1024";
    let replica = Server::slotcore(&options.split(' ').collect::<Vec<_>>());
    let mut client = replica.connect();
    client.must(&format!("REPLICAOF {}", primary.address().replace(':', " ")));
    assert!(holds_within(LIMIT, || client.info_number("loading") == 1));
    for _ in 0..BATCHES_COUNT {
        writer.must(&format!("SET large {}", "v".repeat(1 << 20)));
        writer.must("INCR batches");
    }
    assert!(holds_within(LIMIT, || client.info_number("replica_full_sync_buffer_size") >= BATCHES_COUNT << 20));
    writer.must("SET large v");
    client.must("CLIENT PAUSE 600000 WRITE");
    client.must("CONFIG SET key-load-delay 0 rdb-key-save-delay 1000000000");
    assert!(holds_within(LIMIT, || client.must("INFO replication").text().contains("master_link_status:up")));
    ["BGSAVE", "DEBUG SET-SNAPSHOT-ROOM 0", "CLIENT UNPAUSE"].into_iter().for_each(|line| _ = client.must(line));
    drop(primary);
    client.must("REPLICAOF NO ONE");
    assert!(
        holds_within(LIMIT, || client.must("INCRBY batches 0").integer() >= BATCHES_COUNT - 1),
        "{}",
        replica.log()
    );
}

#[test]
fn reads_of_large_values_and_writes_to_small_ones_do_not_wait() {
    let (_server, mut client) = filled(true);
    client.must(&format!("SADD {{b}}small {}", (0..200).map(|number| format!("m{number} ")).collect::<String>()));
    client.must("SET {a}text old");
    let before = client.must("DEBUG DIGEST").text();
    client.must("BGSAVE");
    for line in ["HGETALL {a}hash", "SMEMBERS {b}set", "SADD {b}small new", "APPEND {a}text new", "SET {a}new v"] {
        client.must(line);
    }
    assert_eq!(client.info_number("rdb_bgsave_in_progress"), 1);
    assert_silent(Guard::Snapshot, &client.must("INFO guards").text());
    assert_eq!(digest_of_file(&mut client), before);
}

#[test]
fn a_write_runs_although_its_client_has_gone() {
    let (server, mut client) = filled(true);
    client.must("BGSAVE");
    for line in ["HSET {a}hash new v", "SADD {b}set new"] {
        server.connect().send(&encode(&split_line(line)));
    }
    let lengths = |client: &mut Client| ["HLEN {a}hash", "SCARD {b}set"].map(|line| client.must(line).integer());
    assert!(holds_within(LIMIT, || lengths(&mut client) == [ELEMENTS_COUNT as i64 + 1; 2]));
}

#[test]
fn commands_for_the_whole_node_do_not_overtake_a_write_that_waits() {
    const LIBRARY: &str =
        "#!lua name=l\nredis.register_function('f', function(keys) return redis.call('SADD', keys[1], 'new') end)";
    // One of these connections is on another core than the keys.
    for index in 0..3 {
        let (server, mut client) = filled(false);
        let others = [(); 3].map(|()| server.connect());
        let mut other = others.into_iter().nth(index).expect("one of three");
        client.cmd(&["FUNCTION", "LOAD", LIBRARY]);
        // Large enough for several slices.
        client.must(&format!("SADD {{b}}set {}", (0..50_000).map(|number| format!("n{number} ")).collect::<String>()));
        client.must("COPY {b}set copy");
        client.must("BGSAVE");
        assert_eq!(other.pipeline(&["FCALL f 1 {b}set", "FUNCTION DELETE l"])[0].raw, b":1\r\n");
        assert_eq!(other.pipeline(&["SADD copy new", "SWAPDB 0 1", "DBSIZE"])[2].raw, b":0\r\n");
    }
}

#[test]
fn a_blocking_command_that_need_not_block_is_answered_after_the_clients_last_byte() {
    let (server, mut client) = filled(true);
    client.must(&format!("RPUSH {{d}}list {}", "element ".repeat(200_000)));
    client.must("BGSAVE");
    let mut stream = TcpStream::connect(server.address()).expect("a connection");
    stream.set_read_timeout(Some(LIMIT)).expect("a time limit");
    stream.write_all(b"BRPOP {d}list 0\r\nSET after v\r\n").expect("the requests are sent");
    stream.shutdown(Shutdown::Write).expect("the end is sent");
    let mut replies = String::new();
    stream.read_to_string(&mut replies).expect("the replies");
    assert_eq!(replies, "*2\r\n$7\r\n{d}list\r\n$7\r\nelement\r\n+OK\r\n");
}

/// Starts a snapshot, and sends requests whose first write cannot run before `CLIENT UNPAUSE`. Returns false if the
/// snapshot was so fast that the write has run before the pause.
fn hold_write(admin: &mut Client, writer: &mut Client, lines: &[&str]) -> bool {
    admin.must(&format!("SADD {{b}}set {}", (0..100_000).map(|number| format!("n{number} ")).collect::<String>()));
    admin.must("BGSAVE");
    // The reply to PING shows that the node has read the requests behind it, too.
    writer.send(&["PING"].iter().chain(lines).flat_map(|line| encode(&split_line(line))).collect::<Vec<u8>>());
    assert_eq!(writer.read().raw, b"+PONG\r\n");
    admin.must("CLIENT PAUSE 60000 WRITE");
    admin.must("SISMEMBER {b}set new").integer() == 0
}

/// Calls `test` with an administrator and a writer on each core, until `hold_write` has succeeded in it.
fn with_held_write(test: impl Fn(&mut Client, Client) -> bool) {
    for place in 0..2 {
        let is_held = || {
            let (server, mut admin) = filled(false);
            let writers = [(); 2].map(|()| server.connect());
            test(&mut admin, writers.into_iter().nth(place).expect("one of two"))
        };
        assert!((0..20).any(|_| is_held()), "the write never waits");
    }
}

/// Ends the pause. Returns when the snapshot has the set and all held writes are through.
fn release(admin: &mut Client) {
    admin.must("CLIENT UNPAUSE");
    admin.must("SADD {b}set last");
}

#[test]
fn a_killed_client_leaves_no_write_and_no_subscription() {
    for lines in [&["SADD {b}set new", "SUBSCRIBE channel"][..], &["MULTI", "SADD {b}set new", "EXEC"]] {
        with_held_write(|admin, mut writer| {
            let id = writer.must("CLIENT ID").integer();
            if !hold_write(admin, &mut writer, lines) {
                return false;
            }
            admin.must(&format!("CLIENT KILL ID {id}"));
            release(admin);
            assert_eq!(admin.must("SISMEMBER {b}set new").integer(), 0, "{lines:?}");
            assert!(holds_within(LIMIT, || admin.must("PUBLISH channel text").integer() == 0));
            true
        });
    }
}

#[test]
fn a_waiting_transaction_does_not_run_without_its_watches() {
    with_held_write(|admin, mut writer| {
        writer.must("WATCH {b}watched");
        if !hold_write(admin, &mut writer, &["MULTI", "SADD {b}set new", "EXEC"]) {
            return false;
        }
        let clients_count = admin.info_number("connected_clients");
        writer.reset();
        assert!(holds_within(LIMIT, || admin.info_number("connected_clients") < clients_count));
        release(admin);
        assert_eq!(admin.must("SISMEMBER {b}set new").integer(), 0);
        true
    });
}
