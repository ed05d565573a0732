//! With `maxmemory-work auto`, only a lack of room refuses a request or discards what is in use.

use std::time::Duration;

use super::{Cache, MIB};
use crate::guards::{Guard, assert_acted, assert_silent};

const AMPLE_BYTES: u64 = 1 << 30;
/// The node leaves so much to the kernel.
const MARGIN_BYTES: u64 = 8 << 20;
const LITTLE_BYTES: u64 = MARGIN_BYTES + (12 << 20);
/// A list of 24 MB, which is half again of the smallest budget.
const LONG_LIST: &str = "for i = 1, 2400 do r('RPUSH', string.rep('x', 10000)) end";

/// A node with the default budget, on a machine that has so many bytes available.
fn default_cache(cores_count: usize, available_bytes: u64, fill: impl FnOnce(&mut Cache)) -> Cache {
    let mut cache = Cache::new(cores_count, "maxmemory-work auto\nsearch-timeout 0");
    cache.node.set_system_bytes(4 * AMPLE_BYTES);
    fill(&mut cache);
    cache.fill_up();
    cache.node.set_available_bytes(available_bytes);
    cache.rest();
    cache
}

#[test]
fn a_full_node_is_drained_if_there_is_room_for_the_reply() {
    let script = "local all = redis.call('LRANGE', KEYS[1], 0, -1) redis.call('DEL', KEYS[1]) return all";
    for request in ["MULTI\nLRANGE list 0 -1\nDEL list\nEXEC", &format!("EVAL \"{script}\" 1 list")] {
        for cores_count in [1, 3] {
            let mut cache = default_cache(cores_count, LITTLE_BYTES, |cache| cache.run_code("list", LONG_LIST));
            assert!(cache.last_reply(request).contains("'maxmemory-work'"), "{request}");
            assert_acted(Guard::WorkRefusal, &cache.guards());
            // Another process has ended.
            cache.node.set_available_bytes(AMPLE_BYTES);
            cache.must("CONFIG RESETSTAT");
            assert!(cache.last_reply(request).contains("xxxx"), "{request}");
            assert_eq!((cache.must("DBSIZE").integer(), cache.info("evicted_keys")), (0, 0));
            assert_silent(Guard::WorkRefusal, &cache.guards());
        }
    }
}

#[test]
fn one_reply_may_take_most_of_the_room() {
    for (room_mib, is_served) in [(24, true), (16, false)] {
        let mut cache = default_cache(1, MARGIN_BYTES + (room_mib << 20), |cache| cache.run_code("list", LONG_LIST));
        for request in ["LRANGE list 0 -1", "MULTI\nLRANGE list 0 -1\nLRANGE list 0 9\nEXEC"] {
            assert_eq!(cache.last_reply(request).contains("xxxx"), is_served, "{room_mib} MiB: {request}");
        }
    }
}

#[test]
fn unread_replies_together_stay_within_the_room() {
    const ROOM_BYTES: i64 = 62 * MIB;
    for cores_count in [1, 3] {
        let available_bytes = ROOM_BYTES.unsigned_abs() + MARGIN_BYTES;
        let mut cache = default_cache(cores_count, available_bytes, |cache| cache.run_code("list", LONG_LIST));
        let readers = cache.connect(3);
        for reader in &readers {
            cache.node.send(*reader, "LRANGE list 0 -1");
            cache.run();
            cache.rest();
        }
        let replies = cache.read(&readers, 1);
        assert!(!replies[0].is_error() && replies[2].is_error(), "{cores_count}");
        // A read that has run again counts once.
        assert_eq!(cache.info("keyspace_hits"), 3);
        let reply = cache.last_reply(&format!("MULTI\n{}EXEC", "LRANGE list 0 -1\n".repeat(3)));
        assert!(reply.contains("'maxmemory-work'"), "{reply}");
        assert!(cache.peak_bytes - cache.limit_bytes < ROOM_BYTES + 4 * MIB, "{}", cache.peak_bytes);
    }
}

#[test]
fn the_names_of_all_keys_take_their_memory_once() {
    for cores_count in [1, 3] {
        let fill =
            |cache: &mut Cache| cache.run_code("none", "each(function(i, m) redis.call('SET', m:rep(24), 1) end)");
        let mut cache = default_cache(cores_count, LITTLE_BYTES, fill);
        assert!(cache.last_reply("KEYS *").contains("xxxx"));
        assert!(cache.peak_bytes - cache.limit_bytes < 14 * MIB, "12 MB of names take {}", cache.peak_bytes);
    }
}

#[test]
fn the_names_that_all_cores_collect_stay_within_the_limit_together() {
    let fill = |cache: &mut Cache| cache.run_code("none", "each(function(i, m) redis.call('SET', m:rep(80), 1) end)");
    let mut cache = default_cache(4, LITTLE_BYTES, fill);
    for request in ["KEYS *", "SCAN 0 COUNT 9999"] {
        assert!(cache.last_reply(request).contains("'maxmemory-work'"), "{request}");
        assert!(cache.peak_bytes - cache.limit_bytes < 20 * MIB, "{request}: {}", cache.peak_bytes);
    }
}

#[test]
fn copies_and_long_reads_get_the_room_however_many_cores_are_active() {
    let mut cache = default_cache(8, 200 << 20, |cache| {
        cache.run_code("array", "for i = 1, 24000 do r('ARINSERT', string.rep('x', 1000)) end");
        cache.run_code("list", LONG_LIST);
    });
    for request in ["ARGETRANGE array 0 23999", "SORT_RO list ALPHA"] {
        let reply = cache.last_reply(request);
        assert!(reply.contains("xxxx"), "{request}: {reply}");
    }
}

#[test]
fn work_may_take_the_room_that_data_do_not_use_yet() {
    let mut cache = default_cache(1, 100 << 20, |cache| cache.create("list"));
    cache.must(&format!("SADD set {}", "x".repeat(10_000)));
    cache.must("CONFIG SET maxmemory 90mb");
    assert!(cache.last_reply("SRANDMEMBER set -9000").contains("xxxx"));
    assert!(cache.last_reply("SRANDMEMBER set -11000").contains("'maxmemory-work'"));
}

#[test]
fn a_budget_that_the_user_has_set_ignores_the_room() {
    let mut cache = default_cache(1, AMPLE_BYTES, |cache| cache.run_code("list", LONG_LIST));
    assert!(cache.info("maxmemory_work") > 900 * MIB && cache.info("available_memory") > 900 * MIB);
    for budget in ["15%", "16mb"] {
        cache.must(&format!("CONFIG SET maxmemory-work {budget}"));
        assert!(cache.last_reply("LRANGE list 0 -1").contains("(16777216 bytes)"), "{budget}");
    }
}

#[test]
fn without_any_room_only_huge_replies_fail() {
    let mut cache = default_cache(1, 1 << 20, |cache| cache.run_code("list", LONG_LIST));
    assert!(cache.last_reply("LRANGE list 0 199").contains("xxxx"));
    assert!(cache.last_reply("LRANGE list 0 299").contains("'maxmemory-work'"));
}

#[test]
fn large_reads_and_unread_pipelines_run_at_once_while_there_is_room() {
    for cores_count in [1, 3] {
        let mut cache = default_cache(cores_count, AMPLE_BYTES, |cache| cache.create("list"));
        let clients = cache.connect(6);
        clients.iter().for_each(|client| cache.node.send(*client, &"LRANGE list 0 -1\n".repeat(15)));
        cache.node.advance(Duration::from_secs(1));
        assert_eq!(cache.info("keyspace_hits"), 6 * 15);
        cache.read(&clients, 15);
        assert_silent(Guard::WorkMemory, &cache.guards());
        assert_silent(Guard::UnreadOutput, &cache.guards());
    }
}

#[test]
fn tracked_keys_stay_while_there_is_room() {
    const COUNT: i64 = 80_000;
    for (cores_count, available_bytes) in [(1, AMPLE_BYTES), (3, AMPLE_BYTES), (3, LITTLE_BYTES)] {
        let mut cache = default_cache(cores_count, available_bytes, |cache| cache.create("list"));
        let reader = cache.connect(1)[0];
        ["HELLO 3", "CLIENT TRACKING ON"].into_iter().for_each(|line| _ = cache.node.call(reader, line));
        for first in (0..COUNT).step_by(2000) {
            let keys: Vec<String> = (first..first + 2000).map(|number| format!("{{one}}{number}")).collect();
            cache.node.send(reader, &format!("EXISTS {}", keys.join(" ")));
            cache.run();
            cache.node.frames(reader);
        }
        cache.rest();
        let count = cache.info("tracking_total_keys");
        if available_bytes == AMPLE_BYTES {
            assert_eq!(count, COUNT);
            cache.must("CONFIG SET tracking-table-max-keys 1000");
            cache.rest();
            assert_eq!(cache.info("tracking_total_keys"), 1000);
            assert_silent(Guard::TrackedKeys, &cache.guards());
        } else {
            // One core has all keys, and may take the room of all.
            assert!((COUNT * 3 / 4..COUNT).contains(&count), "{count}");
            assert_acted(Guard::TrackedKeys, &cache.guards());
        }
    }
}

/// Reads a cursor over 16 MB of documents, and changes each one that it gets. Returns the guards, and how many rows it got.
fn update_through_a_cursor(available_bytes: u64, schema: &str) -> (String, usize) {
    let mut cache = default_cache(1, available_bytes, |cache| {
        cache.must(&format!("FT.CREATE i SCHEMA {schema}"));
        let store = "redis.call('HSET', 'd' .. i, 'state', 'new', 'text', m:rep(32))";
        cache.run_code("none", &format!("each(function(i, m) {store} end)"));
    });
    // Updates need room for data.
    cache.must(&format!("CONFIG SET maxmemory {} maxmemory-policy noeviction", cache.limit_bytes + 4 * MIB));
    let mut reply = cache.must("FT.AGGREGATE i * LOAD 2 @__key @state WITHCURSOR COUNT 50");
    let mut rows_count = 0;
    while !reply.is_error() {
        for row in &reply.items()[0].items()[1..] {
            cache.must(&format!("HSET {} state done text short", row.items()[1].text()));
            rows_count += 1;
        }
        cache.node.advance(Duration::from_millis(200));
        match reply.items()[1].integer() {
            0 => break,
            cursor => reply = cache.node.call(cache.control, &format!("FT.CURSOR READ i {cursor}")),
        }
    }
    (cache.guards(), rows_count)
}

#[test]
fn a_cursor_whose_job_updates_each_document_lasts_while_there_is_room() {
    let schema = "state TAG text TAG SORTABLE UNF";
    let (guards, rows_count) = update_through_a_cursor(AMPLE_BYTES, schema);
    assert_eq!(rows_count, 2000);
    assert_silent(Guard::OldCursor, &guards);
    let (guards, rows_count) = update_through_a_cursor(LITTLE_BYTES, schema);
    assert!(rows_count < 2000);
    assert_acted(Guard::OldCursor, &guards);
}

#[test]
fn a_cursor_keeps_the_earlier_values_while_there_is_room() {
    assert_silent(Guard::OldValues, &update_through_a_cursor(AMPLE_BYTES, "state TAG").0);
    assert_acted(Guard::OldValues, &update_through_a_cursor(LITTLE_BYTES, "state TAG").0);
}

#[test]
fn no_cursor_is_opened_beyond_the_most_that_a_node_has() {
    let mut cache = Cache::new(1, "");
    cache.must("FT.CREATE i SCHEMA n NUMERIC");
    (0..3).for_each(|number| _ = cache.must(&format!("HSET d{number} n 1")));
    let open = "FT.AGGREGATE i * WITHCURSOR COUNT 1";
    (0..1024).for_each(|_| _ = cache.must(open));
    assert_silent(Guard::CursorLimit, &cache.guards());
    assert!(cache.node.call(cache.control, open).is_error());
    assert_acted(Guard::CursorLimit, &cache.guards());
}
