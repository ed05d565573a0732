//! Slot moves whose target takes a snapshot, and has little room for the old values.

use std::time::Duration;

use super::migrate_slots::{Proxied, begin_move, is_over, last_job, proxied};
use super::moving::{Stop, slot_of};
use super::nodes::{LIMIT, PATIENT, join, join_with, patient_node};
use crate::guard_counts::{Guard, assert_acted, assert_silent, figure};
use crate::support::{Client, Server, holds_within};

/// With two cores, each has the slot of one of these keys.
const KEYS: [&str; 2] = ["t", "c"];
const FIELDS_COUNT: i64 = 60_000;
/// Room for a small part of the hash, and for all of it.
const SMALL_ROOM_BYTES: u64 = 2 << 20;
const LARGE_ROOM_BYTES: u64 = 100 << 20;
const DEBUG: &[&str] = &["--enable-debug-command", "yes"];

/// A move whose target has got a hash of 24 MB, and has this room for copies. What the source sends next waits in the proxy.
fn move_of_large_hash(key: &str, room_bytes: u64) -> (Server, Proxied) {
    const FILL: &str = "for i = 1, ARGV[1] do redis.call('HSET', KEYS[1], i, string.rep(redis.sha1hex(i), 10)) end";
    let options = ["--rdbcompression", "no", "--repl-diskless-sync-delay", "0"];
    let (target, source) = (proxied(&[PATIENT, DEBUG, &options].concat()), patient_node(DEBUG));
    join_with(&[&source, &target.server], &[16383, 1]);
    let (mut on_source, mut on_target) = (source.connect(), target.server.connect());
    on_source.must(&format!("EVAL \"{FILL}\" 1 {key} {FIELDS_COUNT}"));
    target.proxy.stop_at("SNAPSHOT-EOF", Stop::HoldBefore);
    begin_move(&source, &target.server, slot_of(key), slot_of(key));
    assert!(holds_within(LIMIT, || target.proxy.has_struck()));
    // No command shows the keys of an import. The proxy may also hold the last fields.
    assert!(holds_within(LIMIT, || on_target.info_number("rdb_changes_since_last_save") > FIELDS_COUNT * 9 / 10));
    on_target.must(&format!("DEBUG SET-SNAPSHOT-ROOM {room_bytes}"));
    (source, target)
}

/// Changes all parts of the hash with one command.
fn overwrite(source: &Server, key: &str) {
    let pairs: String = (1..=1000).map(|field| format!(" {field} new")).collect();
    source.connect().must(&format!("HSET {key}{pairs}"));
}

/// Begins a full synchronisation that stands still, because its replica reads nothing.
fn stalled_replica(primary: &Server) -> Client {
    let mut replica = primary.connect();
    replica.must("REPLCONF capa eof capa psync2");
    replica.send(b"PSYNC ? -1\r\n");
    let mut client = primary.connect();
    assert!(holds_within(LIMIT, || client.info_number("rdb_bgsave_in_progress") == 1));
    replica
}

#[test]
fn an_imported_write_waits_only_if_it_could_copy_more_than_the_room() {
    for (key, waits) in [(KEYS[0], true), (KEYS[1], true), (KEYS[1], false)] {
        let (source, target) = move_of_large_hash(key, if waits { SMALL_ROOM_BYTES } else { LARGE_ROOM_BYTES });
        let mut client = target.server.connect();
        client.must("CONFIG SET rdb-key-save-delay 1000000000");
        client.must("BGSAVE");
        overwrite(&source, key);
        let digest = source.connect().must("DEBUG DIGEST").text();
        target.proxy.release();
        assert!(holds_within(LIMIT, || is_over(&last_job(&source, "state"))));
        assert_eq!(last_job(&source, "state"), "success");
        assert_eq!(client.must("DEBUG DIGEST").text(), digest);
        let guards = client.must("INFO guards").text();
        if waits { assert_acted(Guard::Snapshot, &guards) } else { assert_silent(Guard::Snapshot, &guards) }
    }
}

#[test]
fn a_move_that_ends_while_its_write_waits_leaves_no_key_and_no_client() {
    for key in KEYS {
        let (source, target) = move_of_large_hash(key, SMALL_ROOM_BYTES);
        let replica = stalled_replica(&target.server);
        let mut client = target.server.connect();
        overwrite(&source, key);
        target.proxy.release();
        assert!(holds_within(LIMIT, || figure(Guard::Snapshot, &client.must("INFO guards").text(), "count") > 0));
        assert_eq!(client.info_number("mem_work_snapshot_copies"), 0);
        source.connect().must("CLUSTER CANCELSLOTMIGRATIONS");
        client.must("CLIENT KILL TYPE normal");
        assert!(holds_within(LIMIT, || is_over(&last_job(&target.server, "state"))));
        drop(replica);
        let is_clean = || {
            client.info_number("used_memory_data") < 12 << 20
                && client.info_number("rdb_bgsave_in_progress") == 0
                && client.info_number("connected_clients") == 1
        };
        assert!(holds_within(LIMIT, is_clean), "{}", target.server.log());
        assert_eq!(source.connect().must(&format!("HLEN {key}")).integer(), FIELDS_COUNT);
    }
}

#[test]
fn a_target_takes_no_keys_while_its_snapshot_lacks_room() {
    let key = KEYS[0];
    let (target, source) = (patient_node(DEBUG), patient_node(&[]));
    join(&[&target, &source]);
    source.connect().must(&format!("SET {key} v"));
    let mut client = target.connect();
    client.must(&format!("SADD b {}", (0..50_000).map(|number| format!("m{number} ")).collect::<String>()));
    for line in ["CONFIG SET rdb-key-save-delay 1000000000", "BGSAVE", "SADD b first"] {
        client.must(line);
    }
    assert!(holds_within(LIMIT, || client.info_number("mem_work_snapshot_copies") > 0));
    client.must("DEBUG SET-SNAPSHOT-ROOM 0");
    begin_move(&source, &target, slot_of(key), slot_of(key));
    assert!(!holds_within(Duration::from_millis(500), || is_over(&last_job(&source, "state"))));
    client.must("CONFIG SET rdb-key-save-delay 0");
    assert!(holds_within(LIMIT, || last_job(&source, "state") == "success"));
    assert_eq!(client.must(&format!("GET {key}")).text(), "v");
}
