//! Time series as keys of a node: the label index, rules between cores, files, replicas and slot moves.

use std::sync::atomic::{AtomicBool, Ordering};

use super::write;
use crate::admin::cluster;
use crate::cluster::load::Routed;
use crate::cluster::migrate_slots::{begin_move, is_over, last_job};
use crate::cluster::nodes::{LIMIT, join, patient_node, wait_until_loaded};
use crate::replication::nodes::{SYNC_LIMIT, follow, node, pair, settle};
use crate::support::client::{encode, split_line};
use crate::support::events::{ALL_EVENTS, check_published};
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, StopAtEnd, check, holds_within};

/// The slot of the tag `{t}`.
const SLOT: u16 = 15891;
/// Without a tag, some of these keys are on other cores than their source.
const AGGREGATORS: [&str; 15] = [
    "min", "max", "sum", "avg", "count", "first", "last", "range", "std.p", "std.s", "var.p", "var.s", "twa",
    "countnan", "countall",
];

/// Creates the series `source` with one rule for each aggregator. All keys begin with `prefix`.
fn create_with_rules(server: &Server, prefix: &str) {
    write(server, &[&format!("TS.CREATE {prefix}source DUPLICATE_POLICY sum LABELS kind raw")]);
    for name in AGGREGATORS {
        let create = format!("TS.CREATE {prefix}{name} LABELS kind compacted");
        write(server, &[&create, &format!("TS.CREATERULE {prefix}source {prefix}{name} AGGREGATION {name} 700 3")]);
    }
}

/// A request with one sample for each number. Every seventh is late.
fn samples(key: &str, numbers: std::ops::Range<u64>) -> String {
    let sample = |number: u64| {
        let time = if number.is_multiple_of(7) { number * 9 } else { number * 10 };
        format!(" {key} {time} {}.{}", number * 7919 % 1000, number % 97)
    };
    format!("TS.MADD{}", String::from_iter(numbers.map(sample)))
}

fn digest(server: &Server) -> String {
    server.connect().must("DEBUG DIGEST").to_string()
}

#[test]
fn the_label_index_follows_all_that_happens_to_keys() {
    let server = node(Kind::Slotcore, &[]);
    let client = &mut server.connect();
    for (change, keys) in [
        ("TS.CREATE a LABELS room hall", "['a']"),
        ("TS.ADD b 1 1 LABELS room hall floor 1", "['a', 'b']"),
        ("RENAME a c", "['b', 'c']"),
        ("COPY c d", "['b', 'c', 'd']"),
        ("TS.ALTER c LABELS room attic", "['b', 'd']"),
        ("RENAME c d", "['b']"),
        ("TS.ALTER d LABELS room hall", "['b', 'd']"),
        ("MOVE d 1", "['b']"),
        ("SWAPDB 0 1", "['d']"),
        ("DEBUG RELOAD", "['d']"),
        ("PEXPIREAT d 1", "[]"),
        ("SWAPDB 0 1", "['b']"),
        ("EVAL \"return redis.call('RESTORE', 'e', 0, redis.call('DUMP', 'b'))\" 0", "['b', 'e']"),
        ("SET b text", "['e']"),
        // The script is undone when it needs a key of another core, and runs again.
        (
            "EVAL \"redis.call('DEL', KEYS[1]) redis.call('KEYS', '*') redis.call('TS.CREATE', 'f', 'LABELS', 'room', 'hall')\" 1 e",
            "['f']",
        ),
        ("EVAL \"redis.call('TS.ALTER', KEYS[1], 'RETENTION', 5) return redis.call('DBSIZE')\" 1 f", "['f']"),
        ("UNLINK f", "[]"),
        ("TS.INCRBY g 1 LABELS room hall", "['g']"),
        ("FLUSHDB", "[]"),
    ] {
        client.must(change);
        assert_eq!(client.must("TS.QUERYINDEX room=hall").to_string(), keys, "{change}");
    }
    client.must("TS.CREATE h LABELS room hall");
    client.must("PEXPIRE h 1");
    assert!(holds_within(LIMIT, || client.must("TS.QUERYINDEX room=hall").items().is_empty()));
}

#[test]
fn queries_find_the_series_of_all_cores_also_in_a_transaction() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.pipeline(&Vec::from_iter((0..200).map(|n| format!("TS.ADD s{n} 5 {n} LABELS all 1 half {}", n % 2))));
    let query = "TS.MRANGE - + FILTER all=1 GROUPBY half REDUCE sum";
    let sums = "[['half=0', [], [[:5, +9900]]], ['half=1', [], [[:5, +10000]]]]";
    check(client, &[(query, sums), ("MULTI", "+OK"), (query, "+QUEUED"), ("EXEC", &format!("[{sums}]"))]);
    check(client, &[("EVAL \"return #redis.call('TS.MGET', 'FILTER', 'all=1', 'half!=0')\" 0", ":100")]);
    let table = [
        ("ACL SETUSER reader on nopass ~s1* ~s3 +@timeseries", "+OK"),
        ("TS.ALTER s3 LABELS own 1", "+OK"),
        ("AUTH reader any", "+OK"),
        ("TS.MGET FILTER own=1", "[['s3', [], [:5, +3]]]"),
        ("TS.MGET FILTER half=1", "-ERR TSDB: current user doesn't have read permission..."),
    ];
    check(client, &table);
    // The user may read s1, s10 to s19 and s100 to s199.
    let listed = client.must("TS.QUERYINDEX all=1");
    assert!(listed.items().len() == 111 && listed.items().iter().all(|key| key.text().starts_with("s1")), "{listed}");
    let (client, script) = (&mut server.connect(), "EVAL \"return redis.call('TS.QUERYINDEX', 'all=1')\" 0");
    client.must("ACL SETUSER writer on nopass %W~* %R~s20 +@timeseries +@transaction +eval");
    check(client, &[("AUTH writer any", "+OK"), ("TS.QUERYINDEX own=1", "[]"), (script, "['s20']")]);
    check(client, &[("MULTI", "+OK"), ("TS.QUERYINDEX all=1", "+QUEUED"), ("EXEC", "[['s20']]")]);
}

#[test]
fn rules_write_to_other_cores_and_follow_rename() {
    let server = Server::slotcore(&[]);
    create_with_rules(&server, "");
    let client = &mut server.connect();
    client.must(&samples("source", 1..2000));
    let mut source = "source".to_owned();
    for (round, name) in (2..).zip(AGGREGATORS) {
        let renamed = format!("source{round}");
        let add = format!("TS.ADD {renamed} {} 1", round * 20_000);
        let of_source = format!("TS.RANGE {renamed} - + ALIGN 3 AGGREGATION count 700");
        let renames = [format!("RENAME {source} {renamed}"), format!("RENAME {name} new-{name}")];
        let replies = client.pipeline(&[&renames[0], &renames[1], &add, &format!("TS.GET new-{name} LATEST")]);
        assert!(!replies.iter().any(|reply| reply.is_error()), "{name}");
        let count = if round < 6 { "count" } else { "new-count" };
        assert_eq!(client.must(&format!("TS.RANGE {count} - + LATEST")), client.must(&of_source));
        assert_eq!(client.must(&format!("TS.INFO new-{name}")).field("sourceKey").unwrap().text(), renamed);
        source = renamed;
    }
    let newest = client.must("TS.MGET LATEST FILTER kind=compacted");
    let is_open =
        |entry: &&crate::support::Value| entry.items()[2].items().first().is_some_and(|time| time.integer() == 319_903);
    assert_eq!(newest.items().iter().filter(is_open).count(), AGGREGATORS.len() - 1, "{newest}");
    client.pipeline(&["DEL new-min", "TS.CREATE new-min", "MOVE new-max 1", &format!("COPY {source} copy")]);
    assert_eq!(client.must(&format!("TS.INFO {source}")).field("rules").unwrap().items().len(), AGGREGATORS.len() - 2);
    let table = [
        (&*format!("TS.ADD {source} 999999 1"), ":999999"),
        ("TS.GET new-min", "[]"),
        ("TS.CREATERULE copy new-min AGGREGATION min 10", "+OK"),
        ("RENAME copy {copy}2", "-ERR TSDB: the series has a rule with a key of another slot..."),
    ];
    check(client, &table);
}

#[test]
fn a_write_to_a_destination_ends_a_watch_and_invalidates_a_cached_key() {
    let server = Server::slotcore(&[]);
    create_with_rules(&server, "");
    let mut client = server.connect();
    client.pipeline(&["HELLO 3", "CLIENT TRACKING ON"]);
    write(&server, &["TS.ADD source 10 1"]);
    for (round, key) in (1..).zip(&AGGREGATORS[..6]) {
        client.pipeline(&[format!("TS.GET {key}"), format!("WATCH {key}")]);
        write(&server, &[&format!("EVAL \"return redis.call('TS.ADD', KEYS[1], {round}000, 1)\" 1 source")]);
        assert_eq!(client.read().to_string(), format!(">['invalidate', ['{key}']]"));
        check(&mut client, &[("MULTI", "+OK"), ("EXEC", "null")]);
    }
}

#[test]
fn writes_publish_events_and_count_as_changes() {
    let server = Server::slotcore(ALL_EVENTS);
    let rows = [
        ("TS.CREATE s", "new:s ts.create:s", 1),
        ("TS.CREATE d", "new:d ts.create:d", 1),
        ("TS.CREATERULE s d AGGREGATION sum 10", "ts.createrule:src:s ts.createrule:dest:d", 2),
        ("TS.ADD s 1 1", "ts.add:s", 1),
        ("TS.INCRBY s 1 TIMESTAMP 11", "ts.add:dest:d ts.incrby:s", 2),
        ("TS.ALTER s RETENTION 100", "ts.alter:s", 1),
        ("TS.DELETERULE s d", "ts.deleterule:src:s ts.deleterule:dest:d", 2),
        ("TS.DEL s - +", "ts.del:s", 1),
    ];
    check_published(&server, &rows);
}

#[test]
fn replicas_and_files_have_the_same_series_whatever_their_settings() {
    let (mut primary, replica) = pair(Kind::Slotcore, Kind::Slotcore, &["--appendonly", "yes"]);
    create_with_rules(&primary, "");
    write(&primary, &[&samples("source", 1..3000), "TS.ADD plain 5 nan ENCODING uncompressed RETENTION 9000"]);
    let late = node(Kind::Slotcore, &[]);
    follow(&late, primary.port);
    settle(&primary, &late);
    let mut client = primary.connect();
    assert!(holds_within(SYNC_LIMIT, || !client.line("BGREWRITEAOF").is_error()));
    let is_idle = |field| primary.connect().info_number(field) == 0;
    assert!(holds_within(SYNC_LIMIT, || is_idle("aof_rewrite_scheduled") && is_idle("aof_rewrite_in_progress")));
    let settings =
        "CONFIG SET ts-duplicate-policy last ts-retention-policy 5000 ts-compaction-policy avg:1s:1h;max:1M:0:5s";
    write(&primary, &[&samples("source", 3000..4000), &samples("plain", 1..2000), "RENAME avg mean", settings]);
    write(
        &primary,
        &["TS.DEL source 1000 9000", "TS.ADD new * 1 LABELS a b", "TS.INCRBY new 2", "TS.MADD new * 3 no 1 1"],
    );
    write(&primary, &["TS.ADD source 50000 1", "CONFIG SET ts-compaction-policy ''"]);
    check(&mut client, &[("TS.QUERYINDEX a=b aggregation!=", "['new_AVG_1000', 'new_MAX_60000_5000']")]);
    let expected = digest(&primary);
    for replica in [&replica, &late] {
        settle(&primary, replica);
        assert_eq!(digest(replica), expected);
    }
    primary.restart();
    wait_until_loaded(&primary);
    assert_eq!(digest(&primary), expected);
    check(&mut primary.connect(), &[("DEBUG RELOAD", "+OK"), ("DEBUG DIGEST", &expected)]);
}

#[test]
fn rules_come_along_by_backup() {
    let [source, target] = [(); 2].map(|()| node(Kind::Slotcore, &[]));
    create_with_rules(&source, "");
    write(&source, &[&samples("source", 1..1000)]);
    let folder = fresh_dir().join("backup").display().to_string();
    cluster(&["backup", &source.address(), &folder]).must(0, &["Saved 16 keys"]);
    cluster(&["restore", &target.address(), &folder]).must(0, &["Copied 16 keys"]);
    [&source, &target].into_iter().for_each(|server| write(server, &[&samples("source", 1000..1200)]));
    assert_eq!(digest(&target), digest(&source));
}

#[test]
fn a_snapshot_of_redis_stack_opens_with_its_samples_and_open_buckets() {
    let dir = fresh_dir();
    std::fs::copy("tests/fixtures/redis-stack-7.4-time-series.rdb", dir.join("dump.rdb")).expect("a copy");
    let loaded = Server::slotcore(&["--dir", dir.to_str().expect("a path of text")]);
    wait_until_loaded(&loaded);
    // Redis got these samples, and the rules of all aggregators but the last two.
    let own = Server::slotcore(&[]);
    create_with_rules(&own, "");
    write(&own, &["DEL countnan countall", &samples("source", 1..1000), "TS.CREATE plain", &samples("plain", 1..300)]);
    let mut clients = [loaded.connect(), own.connect()];
    let reads = clients.each_mut().map(|client| {
        client.must("TS.ADD source 20000 1");
        client.pipeline(&["TS.RANGE source - +", "TS.RANGE plain - +"]).into_iter().map(|reply| reply.value).collect()
    });
    let [found, expected]: [Vec<_>; 2] = reads;
    assert_eq!(found, expected);
    for name in &AGGREGATORS[..13] {
        let [found, expected] = clients.each_mut().map(|client| client.must(&format!("TS.GET {name}")).to_string());
        assert_eq!(found[..found.len().min(16)], expected[..expected.len().min(16)], "{name}");
    }
}

#[test]
fn series_with_rules_move_to_another_node_while_they_change() {
    const DEBUG: &[&str] = &["--enable-debug-command", "yes"];
    let nodes = [(); 2].map(|()| patient_node(DEBUG));
    join(&[&nodes[0], &nodes[1]]);
    let [target, source] = &nodes;
    let model = node(Kind::Slotcore, &[]);
    for server in [source, &model] {
        create_with_rules(server, "{t}");
        write(server, &["TS.CREATE {t}alone"]);
        for key in ["{t}source", "{t}alone"] {
            let many = String::from_iter((1..9000).map(|number| format!(" {key} {number} {}", number % 97)));
            write(server, &[&format!("TS.MADD{many}")]);
        }
    }
    check(&mut source.connect(), &[("TS.CREATERULE {t}alone other AGGREGATION sum 1", "-CROSSSLOT...")]);
    cluster(&["check", &source.address(), "--for-replacement"]).must(0, &["TSDB-TYPE"]);
    let stop = AtomicBool::new(false);
    let mut client = Routed::new(&[source.port, target.port]);
    let mut same = model.connect();
    std::thread::scope(|scope| {
        let running = StopAtEnd(&stop);
        scope.spawn(|| {
            for number in (0..100_000).take_while(|_| !stop.load(Ordering::Relaxed)) {
                for key in ["{t}source", "{t}alone"] {
                    let words = ["TS.ADD", key, &(120_000 + 300 * number).to_string(), "1.5"];
                    assert_eq!(client.cmd(key, &words).to_string(), same.cmd(&words).to_string());
                }
            }
        });
        begin_move(source, target, SLOT, SLOT);
        assert!(holds_within(LIMIT, || is_over(&last_job(source, "state"))));
        drop(running);
    });
    assert_eq!(last_job(source, "state"), "success", "{}", last_job(source, "message"));
    assert_eq!(digest(target), digest(&model));
    assert_eq!(target.connect().must("TS.QUERYINDEX kind=compacted").items().len(), AGGREGATORS.len());
}

#[test]
fn a_small_series_is_small_and_limits_are_refused_at_once() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.must("TS.ADD sensor:12345 1700000000000 21.5 LABELS room kitchen floor second type temperature");
    assert!(client.must("MEMORY USAGE sensor:12345").integer() < 500);
    let table = [
        ("TS.ADD sensor:12345 0 1", ":0"),
        ("TS.RANGE sensor:12345 - + AGGREGATION sum 1 EMPTY", "-ERR TSDB: too many empty buckets..."),
        ("TS.RANGE sensor:12345 - + COUNT 2 AGGREGATION sum 1 EMPTY", "[[:0, +1], [:1, +0]]"),
        (&format!("TS.CREATE k LABELS{}", " a b".repeat(1025)), "-ERR TSDB: a series may have 1024 labels..."),
        ("TS.INCRBY k x", "-ERR TSDB: invalid increase/decrease value"),
        ("EXISTS k", ":0"),
        (&format!("CONFIG SET ts-compaction-policy {}", "min:1m:1h;".repeat(257)), "-ERR CONFIG SET failed..."),
    ];
    check(client, &table);
}

#[test]
fn no_key_is_evicted_for_the_rows_of_a_query() {
    let server = Server::slotcore(&["--maxmemory-policy", "allkeys-lru"]);
    let client = &mut server.connect();
    client.must("TS.CREATE k LABELS a 1");
    client.must(&format!("TS.MADD{}", String::from_iter((1..=5000).map(|time| format!(" k {time} 1")))));
    client.pipeline(&(1..100).map(|number| format!("COPY k k{number}")).collect::<Vec<_>>());
    // The rows take 8 MB.
    let limit_bytes = client.info_number("used_memory") + 2_000_000;
    client.must(&format!("CONFIG SET maxmemory {limit_bytes}"));
    let query = ("TS.MRANGE - + FILTER a=1 GROUPBY a REDUCE count", "[['a=1', [], [[:1, +100], ...");
    check(client, &[query, ("DBSIZE", ":100")]);
}

#[test]
fn a_late_sample_keeps_what_the_retention_has_removed_from_the_open_bucket() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.must("TS.CREATE source RETENTION 100 DUPLICATE_POLICY last");
    let expected = [("count", 4), ("sum", 20), ("avg", 5), ("min", 1), ("max", 9), ("last", 9)];
    for (name, _) in expected {
        client
            .pipeline(&[format!("TS.CREATE {name}"), format!("TS.CREATERULE source {name} AGGREGATION {name} 60000")]);
    }
    client.must("TS.MADD source 1 1 source 2 6 source 5000 2 source 4950 4 source 5000 9 source 60000 0");
    for (name, value) in expected {
        check(client, &[(&format!("TS.GET {name}"), &format!("[:0, +{value}]"))]);
    }
}

#[test]
fn a_rule_follows_a_rename_in_a_script_or_behind_a_restore() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    for round in 0..8 {
        let [source, destination, renamed] = ["a", "b", "c"].map(|name| format!("{{{name}{round}}}"));
        client.pipeline(&[format!("TS.CREATE {source}:x"), format!("TS.CREATE {destination}")]);
        client.must(&format!("TS.CREATERULE {source}:x {destination} AGGREGATION sum 10"));
        if round % 2 == 0 {
            client.must(&format!(r#"EVAL "return redis.call('RENAME', KEYS[1]..':x', KEYS[2])" 2 {source} {renamed}"#));
        } else {
            let payload = client.must(&format!("DUMP {source}:x")).bytes().to_vec();
            client.pipeline(&[&format!("DEL {source}:x"), "MULTI"]);
            client.cmd(&[&b"RESTORE"[..], format!("{source}:x").as_bytes(), b"0", &payload]);
            client.pipeline(&[&format!("RENAME {source}:x {renamed}"), "EXEC"]);
        }
        client.must(&format!("TS.MADD {renamed} 1 1 {renamed} 11 1"));
        check(client, &[(&format!("TS.GET {destination}"), "[:0, +1]")]);
    }
}

#[test]
fn nan_samples_and_lists_of_aggregators_follow_the_manual_of_redis() {
    let server = Server::slotcore(&[]);
    let table = [
        ("TS.CREATE s DUPLICATE_POLICY sum LABELS a b", "+OK"),
        ("TS.MADD s 1 nan s 2 4 s 3 2 s 11 NaN s 35 1", "[:1, :2, :3, :11, :35]"),
        ("TS.ADD s 1 1", "-ERR TSDB: Error at upsert..."),
        ("TS.RANGE s 1 2", "[[:1, +NaN], [:2, +4]]"),
        ("TS.RANGE s - + AGGREGATION min,max 10", "[[:0, +2, +4], [:30, +1, +1]]"),
        ("TS.RANGE s - + AGGREGATION countNaN 10", "[[:0, +1], [:10, +1]]"),
        ("TS.RANGE s - 19 AGGREGATION avg,countAll 10", "[[:0, +3, +3], [:10, +NaN, +1]]"),
        ("TS.RANGE s 5 29 AGGREGATION last,count 10 EMPTY", "[[:0, +2, +0], [:10, +2, +0], [:20, +2, +0]]"),
        ("TS.REVRANGE s 15 + AGGREGATION first,last 10 EMPTY", "[[:30, +1, +1], [:20, +NaN, +2], [:10, +NaN, +2]]"),
        ("TS.RANGE s 0 29 FILTER_BY_VALUE 2 9 AGGREGATION sum 10 EMPTY", "[[:0, +6]]"),
        ("TS.MRANGE 1 2 FILTER a=b GROUPBY a REDUCE sum", "[['a=b', [], [[:1, +NaN], [:2, +4]]]]"),
        ("TS.MRANGE - + AGGREGATION min,max 1 FILTER a=b GROUPBY a REDUCE sum", "-ERR TSDB: GROUPBY is not allowed..."),
        ("TS.ADD s 40 nan", ":40"),
        ("TS.INCRBY s 1", "-ERR TSDB: cannot increment/decrement NaN value"),
    ];
    check(&mut server.connect(), &table);
}

#[test]
fn a_long_range_runs_in_slices_and_sees_the_series_as_it_was() {
    let server = Server::slotcore(&[]);
    let [mut reader, mut other] = [(); 2].map(|()| server.connect());
    other.pipeline(&["TS.CREATE s DUPLICATE_POLICY last", &samples("s", 1..30_000)]);
    let at_once = other.pipeline(&["MULTI", "TS.RANGE s - +", "EXEC", "CONFIG RESETSTAT"]).remove(2).value;
    reader.send(&encode(&split_line("TS.RANGE s - +")));
    assert!(holds_within(LIMIT, || other.info("cmdstat_ts.range").is_some()));
    other.pipeline(&["TS.DEL s 250000 +", "DEL s"]);
    assert!(reader.read().value == at_once.items()[0]);
}

#[test]
fn a_trimmed_bucket_that_opens_again_goes_on_from_its_value() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.pipeline(&["TS.CREATE a RETENTION 5", "TS.CREATE b", "TS.CREATERULE a b AGGREGATION sum 10"]);
    client.pipeline(&["TS.MADD a 1 1 a 8 2 a 11 4"]);
    assert_eq!(client.must("TS.DEL a 11 11").integer(), 1);
    client.pipeline(&["TS.MADD a 9 8 a 12 1"]);
    assert_eq!(client.must("TS.GET b").to_string(), "[:0, +11]");
}

#[test]
fn a_query_by_labels_counts_as_a_use_of_the_series_that_it_reads() {
    let server =
        Server::slotcore(&["--maxmemory-policy", "allkeys-lfu", "--lfu-log-factor", "0", "--lfu-decay-time", "0"]);
    let client = &mut server.connect();
    client.pipeline(&["TS.CREATE a LABELS all 1", "TS.CREATE b LABELS all 1", "TS.CREATE c LABELS all 1 hidden 1"]);
    let counts = || ["a", "b", "c"].map(|key| server.connect().must(&format!("OBJECT FREQ {key}")).integer());
    for (lines, expected) in [
        (&["TS.MRANGE - + FILTER all=1 hidden="][..], [1, 1, 0]),
        (&["MULTI", "TS.MGET FILTER all=1", "EXEC"], [1, 1, 1]),
        (&["TS.QUERYINDEX all=1"], [0, 0, 0]),
        (&["CLIENT NO-TOUCH ON", "TS.MGET FILTER all=1"], [0, 0, 0]),
    ] {
        let before = counts();
        client.pipeline(lines);
        assert_eq!(counts(), [0, 1, 2].map(|at| before[at] + expected[at]), "{lines:?}");
    }
}
