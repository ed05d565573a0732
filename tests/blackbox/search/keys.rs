//! An index follows its keys, whatever changes them and whichever core has them.

use std::time::Duration;

use super::{CREATE, assert_complete, hits, sorted, write, write_all};
use crate::cluster::cores::{alone, hop, set_active};
use crate::support::client::info_field;
use crate::support::{Client, Server, Value, check, holds_within, server};

#[test]
fn a_write_is_found_at_once() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.must(CREATE);
    for number in 0..20 {
        let search = format!("FT.SEARCH i w{number} NOCONTENT");
        let replies = client.pipeline(&[&write(number), &search, &format!("HSET app:{number} t other"), &search]);
        assert_eq!([1, 3].map(|at| replies[at].to_string()), [format!("[:1, 'app:{number}']"), "[:0]".to_owned()]);
    }
}

#[test]
fn transactions_and_scripts_find_their_own_writes() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    write_all(client, 0..8);
    let count = "FT.SEARCH i word LIMIT 0 0";
    client.pipeline(&["MULTI", CREATE, count, &write(8), count, "DEL app:0 app:1", count]);
    let script = "redis.call('HSET', KEYS[1], 't', 'new') return redis.call('FT.SEARCH', 'i', 'new|w2', 'SORTBY', 'n', 'NOCONTENT')";
    let table = [
        ("EXEC", "[+OK, [:8], :4, [:9], :2, [:7]]"),
        (&format!(r#"EVAL "{script}" 1 app:3"#), "[:2, 'app:2', 'app:3']"),
    ];
    check(client, &table);
}

#[test]
fn commands_on_whole_keys_change_the_hits() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.must(CREATE);
    write_all(client, 0..2);
    let dump = client.must("DUMP app:0");
    assert!(!client.cmd(&[b"RESTORE", &b"app:restored"[..], b"0", dump.bytes()]).is_error());
    for (request, keys) in [
        ("RENAME app:0 app:renamed", "app:1 app:renamed app:restored"),
        ("RENAME app:renamed outside", "app:1 app:restored"),
        ("COPY outside app:copy", "app:1 app:copy app:restored"),
        ("SET app:restored text", "app:1 app:copy"),
        ("MOVE app:copy 1", "app:1"),
        ("SWAPDB 0 1", "app:copy"),
        ("SWAPDB 0 1", "app:1"),
        ("RENAME outside app:restored", "app:1 app:restored"),
        ("UNLINK app:1", "app:restored"),
        ("HDEL app:restored t c n v", ""),
    ] {
        client.must(request);
        assert_eq!(hits(client, "FT.SEARCH i word"), keys, "{request}");
    }
}

#[test]
fn a_flush_of_database_0_drops_the_indexes() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    for flush in ["FLUSHALL", "FLUSHALL ASYNC", "FLUSHDB"] {
        check(client, &[(CREATE, "+OK"), ("FT.SEARCH i *", "[:0]"), ("FT.ALIASADD alias i", "+OK")]);
        write_all(client, 0..8);
        client.pipeline(&["SELECT 1", "FLUSHDB", "SELECT 0"]);
        assert_complete(client, "alias", 8);
        check(client, &[(flush, "+OK"), ("FT._LIST", "[]")]);
    }
}

#[test]
fn expired_keys_and_fields_are_not_found() {
    for is_active in [0, 1] {
        let server = Server::slotcore(&["--enable-debug-command", "yes"]);
        let client = &mut server.connect();
        client.must(&format!("DEBUG SET-ACTIVE-EXPIRE {is_active}"));
        client.must(CREATE);
        write_all(client, 0..3);
        assert_complete(client, "i", 3);
        client.pipeline(&["PEXPIRE app:0 1", "HPEXPIRE app:1 1 FIELDS 1 t", "SET clock 1 PX 2"]);
        assert!(holds_within(Duration::from_secs(20), || client.must("GET clock").is_nil()));
        assert_eq!(hits(client, "FT.SEARCH i word"), "app:2");
        assert_eq!(hits(client, "FT.SEARCH i *"), "app:1 app:2");
    }
}

/// Writes 500 documents with 40 words each that no other one has.
fn write_many_words(client: &mut Client) {
    let words = |number| String::from_iter((0..40).map(|word| format!(" w{number}x{word}")));
    let lines = Vec::from_iter((0..500).map(|number| format!("HSET app:{number} t 'word{}'", words(number))));
    assert!(client.pipeline(&lines).iter().all(|reply| !reply.is_error()));
}

#[test]
fn an_index_counts_for_maxmemory_and_loses_evicted_keys() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    write_many_words(client);
    let without_bytes = client.info_number("used_memory");
    check(client, &[(CREATE, "+OK"), ("FT.SEARCH i word LIMIT 0 0", "[:500]")]);
    let info = client.must("FT.INFO i");
    let index_mb: f64 = info.field("total_index_memory_sz_mb").expect("a size").text().parse().expect("a number");
    let index_bytes = (index_mb * 1024.0 * 1024.0) as i64;
    assert!(index_bytes > 200_000, "{index_bytes}");

    // The keys alone fit.
    client.must(&format!("CONFIG SET maxmemory {}", without_bytes + index_bytes / 2));
    let table = [
        ("HSET app:new t word", "-OOM..."),
        ("FT.CREATE other SCHEMA t TEXT", "-OOM..."),
        ("FT.SEARCH i word LIMIT 0 0", "[:500]"),
        ("CONFIG SET maxmemory-policy allkeys-random", "+OK"),
    ];
    check(client, &table);
    assert!(holds_within(Duration::from_secs(20), || client.info_number("evicted_keys") > 0));
    client.must("CONFIG SET maxmemory 0");
    let keys = sorted(client.must("KEYS *").items().iter().map(Value::text));
    assert_eq!(hits(client, "FT.SEARCH i word"), keys);
}

#[test]
fn cursors_and_pages_load_only_their_rows() {
    let server = Server::slotcore(&["--maxmemory-policy", "allkeys-lru"]);
    let client = &mut server.connect();
    client.must(CREATE);
    let body = "x".repeat(4000);
    client.pipeline(&Vec::from_iter((0..2000).map(|number| format!("HSET app:{number} n {number} body {body}"))));
    check(client, &[("FT.SEARCH i * LIMIT 0 0", "[:2000]")]);
    let used_bytes = client.info_number("used_memory");
    client.must(&format!("CONFIG SET maxmemory {}", used_bytes + (1 << 20)));
    for _ in 0..8 {
        client.must("FT.AGGREGATE i * LOAD 1 body WITHCURSOR COUNT 10");
        client.must("FT.SEARCH i * SORTBY n LIMIT 1990 10");
    }
    let grown_bytes = client.info_number("used_memory") - used_bytes;
    assert!(grown_bytes < 2000 * 4000 / 2, "{grown_bytes}");
    check(client, &[("SET other 1", "+OK"), ("DBSIZE", ":2001")]);
}

#[test]
fn a_cursor_shows_the_values_of_its_moment_and_gives_its_memory_back() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.must(CREATE);
    let write_all = |value: &str| Vec::from_iter((0..3000).map(|number| format!("HSET app:{number} c {value}")));
    client.pipeline(&write_all("open"));
    let cursor = client.must("FT.AGGREGATE i @c:{open} LOAD 1 c WITHCURSOR COUNT 1").items()[1].integer();
    let results_bytes = |client: &mut Client| -> i64 {
        let info = client.must("INFO search").text();
        info_field(&info, "search_used_memory_results").expect("a size").parse().expect("a number")
    };
    assert!(results_bytes(client) < 10_000);
    client.pipeline(&write_all("done"));
    assert!(results_bytes(client) > 100_000);
    let page = client.must(&format!("FT.CURSOR READ i {cursor} COUNT 3000"));
    let open_count = page.items()[0].items().iter().filter(|row| row.to_string() == "['c', 'open']").count();
    assert_eq!((open_count, page.items()[1].integer()), (2999, 0), "{page}");
    assert!(holds_within(Duration::from_secs(20), || results_bytes(client) < 10_000));
}

#[test]
fn eviction_of_a_fifth_of_the_memory_leaves_many_documents() {
    let server = Server::slotcore(&["--maxmemory-policy", "allkeys-random"]);
    let client = &mut server.connect();
    let empty_bytes = client.info_number("used_memory");
    client.must(CREATE);
    write_many_words(client);
    check(client, &[("FT.SEARCH i word LIMIT 0 0", "[:500]")]);
    let limit_bytes = empty_bytes + (client.info_number("used_memory") - empty_bytes) * 4 / 5;
    client.must(&format!("CONFIG SET maxmemory {limit_bytes}"));
    assert!(holds_within(Duration::from_secs(20), || client.info_number("used_memory") <= limit_bytes));
    let keys_count = client.must("DBSIZE").integer();
    assert!(keys_count >= 200, "{keys_count} of 500 keys are left");
}

#[test]
fn a_writer_that_outruns_the_index_is_slowed_down() {
    // Writes that are on their way from another core would come on top of the limit.
    let server = Server::slotcore(&["--cores", "1"]);
    let client = &mut server.connect();
    client.must(CREATE);
    // Short words take long to index for their bytes. A backlog is measured by its cost, so it holds few of these long texts.
    let text = String::from_iter((0..1000).map(|word| format!(" {word}")));
    let writes = (0..4000).map(|number| format!("HSET app:{{a}}{number} t '{text}'"));
    let replies = client.pipeline(&Vec::from_iter(writes.chain(["INFO search".to_owned()])));
    let info = replies.last().expect("INFO has a reply").text();
    let queued = info.lines().find_map(|line| line.strip_prefix("search_queued_writes:")).expect("the field");
    assert!(queued.trim().parse::<usize>().expect("a number") <= 1500, "{info}");
    check(client, &[("FT.SEARCH i 99 LIMIT 0 0", "[:4000]")]);
}

#[test]
fn an_index_is_built_although_the_writes_of_another_core_never_run_out() {
    let server = Server::slotcore(&["--cores", "2", "--active-cores", "all"]);
    let client = &mut server.connect();
    client.must(CREATE);
    let text = String::from_iter((0..100).map(|word| format!(" {word}")));
    // Core 1 has the slot of this tag.
    let write_round = |client: &mut Client, round: usize| {
        client.pipeline(&Vec::from_iter((0..500).map(|number| format!("HSET app:{{0}}{round}:{number} t '{text}'"))));
    };
    (0..6).for_each(|round| write_round(client, round));
    client.must("FT.CREATE j PREFIX 1 other: SCHEMA n NUMERIC");
    let is_built = (6..50).any(|round| {
        write_round(client, round);
        client.must("INFO search").text().contains("search_indexing:0")
    });
    assert!(is_built);
}

#[test]
fn eviction_frees_the_memory_of_vectors() {
    for algorithm in ["FLAT 6", "HNSW 10 EF_CONSTRUCTION 10 EF_RUNTIME 2000"] {
        let server = Server::slotcore(&["--maxmemory-policy", "allkeys-random"]);
        let client = &mut server.connect();
        let empty_bytes = client.info_number("used_memory");
        client.must(&format!("FT.CREATE i SCHEMA v VECTOR {algorithm} TYPE FLOAT32 DIM 1024 DISTANCE_METRIC L2"));
        let vector = |number: usize| format!("{:04}", number * 7919 % 10_000).repeat(1024);
        client.pipeline(&Vec::from_iter((0..2000).map(|number| format!("HSET {number} v {}", vector(number)))));
        check(client, &[("FT.SEARCH i * LIMIT 0 0", "[:2000]")]);
        let limit_bytes = empty_bytes + (client.info_number("used_memory") - empty_bytes) / 2;
        client.must(&format!("CONFIG SET maxmemory {limit_bytes}"));
        assert!(holds_within(Duration::from_secs(60), || client.info_number("used_memory") <= limit_bytes));
        client.must("CONFIG SET maxmemory 0");
        let keys = client.must("KEYS *");
        assert!(keys.items().len() >= 600, "{algorithm}: {} of 2,000 keys are left", keys.items().len());
        for key in keys.items().iter().take(50).map(Value::text) {
            let query = vector(key.parse().expect("a number"));
            let request = format!("FT.SEARCH i '*=>[KNN 1 @v $q]' NOCONTENT PARAMS 2 q {query} DIALECT 2");
            assert_eq!(client.must(&request).items()[1].text(), key, "{algorithm}");
        }
    }
}

#[test]
fn all_hits_stay_when_keys_change_their_cores() {
    for server in [Server::slotcore(&["--active-cores", "1"]), alone(&["--active-cores", "1"])] {
        let client = &mut server.connect();
        client.must(CREATE);
        for round in 0..4 {
            write_all(client, 20 * round..20 * (round + 1));
            set_active(client, if round % 2 == 0 { server::cores() } else { 1 });
            assert_complete(client, "i", 20 * (round + 1));
        }
    }
}

#[test]
fn all_hits_stay_when_single_slots_change_their_cores() {
    let server = alone(&[]);
    let client = &mut server.connect();
    client.must(CREATE);
    write_all(client, 0..20);
    for number in 20..28 {
        let slot = client.must(&format!("CLUSTER KEYSLOT app:{number}")).integer();
        client.must(&write(number));
        hop(client, u16::try_from(slot).expect("a slot"));
        assert_complete(client, "i", number + 1);
    }
}
