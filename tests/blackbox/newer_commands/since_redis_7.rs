//! What Redis 8.8 and Valkey 9.1 do otherwise than Redis 7.2. The tests also run against these servers.

use std::time::Duration;

use crate::support::client::{encode, split_line};
use crate::support::table::on_newer_with;
use crate::support::{Kind, Server, check, holds_within};

const NOT_AN_INTEGER: &str = "-ERR value is not an integer or out of range";
const SYNTAX: &str = "-ERR syntax error";
const INVALID_CURSOR: &str = "-ERR invalid cursor";

fn table(name: &str, rows: &[(&str, &str)]) {
    on_newer_with(name, &["--enable-debug-command", "yes"], |server| check(&mut server.connect(), rows));
}

#[test]
fn set_with_a_time_that_has_passed_stores_nothing() {
    on_newer_with("SET in the past", &["--enable-debug-command", "yes"], |server| {
        let client = &mut server.connect();
        check(client, &[("DEBUG SET-ACTIVE-EXPIRE 0", "+OK"), ("SET k v", "+OK"), ("SET k w PXAT 5 GET", "'v'")]);
        assert_eq!(client.info_number("expired_keys"), 1);
        check(
            client,
            &[
                ("SET new v EXAT 5", "+OK"),
                ("DBSIZE", ":0"),
                ("SET k v", "+OK"),
                ("SET k w PXAT 5 NX", "nil"),
                ("GET k", "'v'"),
            ],
        );
    });
}

#[test]
fn fields_whose_new_time_has_passed_count_as_expired() {
    on_newer_with("fields in the past", &[], |server| {
        let client = &mut server.connect();
        for line in ["HSET h a 1 b 2 c 3", "HEXPIRE h 0 FIELDS 2 a none", "HSETEX h EXAT 1 FIELDS 1 b 1", "HDEL h c"] {
            client.must(line);
        }
        let name = if server.kind == Kind::Valkey { "expired_fields" } else { "expired_subkeys" };
        assert_eq!(client.info_number(name), 2);
    });
}

#[test]
fn data_of_a_later_version_are_tried_only_with_a_relaxed_check() {
    let file = [&b"REDIS0018\xfe\x00\x00\x01k\x01v\xff"[..], &[0; 8]].concat();
    let server = Server::slotcore(&["--enable-debug-command", "yes", "--rdb-version-check", "relaxed"]);
    let client = &mut server.connect();
    std::fs::write(server.dir.join("dump.rdb"), file).expect("a snapshot is written");
    check(client, &[("DEBUG RELOAD NOSAVE", "+OK"), ("GET k", "'v'"), ("DEBUG SET-SKIP-CHECKSUM-VALIDATION 1", "+OK")]);
    let restore = |kind: &str| format!(r#"RESTORE r 0 "\x{kind}\x01v\x12\x00checksum" REPLACE"#);
    check(
        client,
        &[
            (&restore("00"), "+OK"),
            ("GET r", "'v'"),
            (&restore("63"), "-ERR Bad data format"),
            ("CONFIG SET rdb-version-check strict", "+OK"),
            (&restore("00"), "-ERR DUMP payload version or checksum are wrong"),
            ("DEBUG RELOAD NOSAVE", "-ERR Error trying to load the RDB dump..."),
        ],
    );
}

#[test]
fn functions_of_a_later_version_need_a_relaxed_check_and_survive_a_strict_restart() {
    let mut server = Server::slotcore(&["--enable-debug-command", "yes", "--appendonly", "yes"]);
    let code = r"#!lua name=l\nredis.register_function('f',function() end)";
    let restore = format!(r#"FUNCTION RESTORE "\xf5\x38{code}\x12\x00checksum""#);
    check(
        &mut server.connect(),
        &[
            ("DEBUG SET-SKIP-CHECKSUM-VALIDATION 1", "+OK"),
            (&restore, "-ERR DUMP payload version or checksum are wrong"),
            ("CONFIG SET rdb-version-check relaxed", "+OK"),
            (&restore, "+OK"),
        ],
    );
    server.stop();
    server.restart();
    assert!(holds_within(Duration::from_secs(30), || server.connect().line("FCALL f 0").to_string() == "nil"));
}

#[test]
fn arguments_are_checked_before_the_key() {
    table(
        "arguments before keys",
        &[
            ("RPUSH list a", ":1"),
            ("BITCOUNT none 0 x", NOT_AN_INTEGER),
            ("BITCOUNT none 0 1 BIT x", SYNTAX),
            ("BITCOUNT list -1 -2 bogus", SYNTAX),
            ("BITPOS none 0 x", NOT_AN_INTEGER),
            ("BITPOS list 0 0 1 bogus", SYNTAX),
            ("BITPOS none 0 0 1", ":0"),
            ("LREM none -9223372036854775808 a", "-ERR value is out of range, value must between -9..."),
            ("PUBSUB CHANNELS a b", "-ERR unknown subcommand or wrong number of arguments for 'CHANNELS'..."),
        ],
    );
}

#[test]
fn sort_reads_numbers_as_scores_are_read() {
    const NO_NUMBER: &str = "-ERR One or more scores can't be converted into double";
    table(
        "numbers of SORT",
        &[
            (r#"RPUSH empty """#, ":1"),
            ("SORT empty", NO_NUMBER),
            (r#"RPUSH spaced " 1""#, ":1"),
            ("SORT spaced", NO_NUMBER),
            ("RPUSH tiny 1e-320 0", ":2"),
            ("SORT tiny", "['0', '1e-320']"),
        ],
    );
}

#[test]
fn older_files_replay_what_clients_are_refused_now() {
    let mut server = Server::slotcore(&["--appendonly", "yes"]);
    server.stop();
    let lines = [r#"RPUSH l a " 2" "" a"#, "LREM l -9223372036854775808 a", "SORT l STORE d"];
    let commands = lines.map(|line| encode(&split_line(line))).concat();
    std::fs::remove_dir_all(server.dir.join("appendonlydir")).expect("the files of the first start");
    std::fs::write(server.dir.join("appendonly.aof"), commands).expect("a file is written");
    server.restart();
    let client = &mut server.connect();
    assert!(holds_within(Duration::from_secs(20), || client.info_number("loading") == 0));
    check(client, &[("LRANGE d 0 -1", "['', ' 2']")]);
}

#[test]
fn the_latest_expiry_is_rounded_without_overflow() {
    let server = Server::slotcore(&[]);
    check(&mut server.connect(), &[("SET k v PXAT 9223372036854775807", "+OK"), ("EXPIRETIME k", ":9223372036854776")]);
}

#[test]
fn a_cursor_is_neither_empty_nor_negative() {
    table(
        "cursors",
        &[
            (r#"HSCAN h """#, INVALID_CURSOR),
            ("SSCAN s -1", INVALID_CURSOR),
            ("SCAN -1", INVALID_CURSOR),
            ("SCAN 0 NOVALUES", "-ERR NOVALUES option can only be used in HSCAN"),
            (r#"ZSCAN z " 0""#, "['0', []]"),
        ],
    );
}

#[test]
fn keys_of_commands_are_told_with_their_use() {
    table(
        "COMMAND GETKEYS",
        &[
            ("COMMAND GETKEYSANDFLAGS SINTERSTORE a b", "[['a', [+OW, +update]], ['b', [+RO, +access]]]"),
            ("COMMAND GETKEYS SPUBLISH a b", "-ERR The command has no key arguments"),
            ("COMMAND GETKEYS EVAL script 3 a", "[]"),
        ],
    );
}

#[test]
fn object_shows_how_values_are_kept() {
    table(
        "OBJECT",
        &[
            ("CONFIG SET list-max-listpack-size 2", "+OK"),
            ("RPUSH list 1 2 3", ":3"),
            ("SORT list STORE sorted", ":3"),
            ("OBJECT ENCODING sorted", "'quicklist'"),
            ("SET small 1", "+OK"),
            ("OBJECT REFCOUNT small", ":1"),
            (&format!("SET {} v", "k".repeat(200)), "+OK"),
            (&format!("OBJECT ENCODING {}", "k".repeat(200)), "'raw'"),
        ],
    );
}

#[test]
fn scripts_may_ask_to_block_and_do_not_wait() {
    table(
        "scripts",
        &[
            (r#"EVAL "return redis.call('XREAD', 'BLOCK', 0, 'STREAMS', KEYS[1], '$')" 1 s"#, "nil"),
            ("XGROUP CREATE s g 0 MKSTREAM", "+OK"),
            (
                r#"EVAL "return redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'BLOCK', 0, 'STREAMS', 's', '>')" 1 s"#,
                "nil",
            ),
            (r#"EVAL "return redis.call('ECHO', tonumber('-0'))" 0"#, "'0'"),
            (r#"EVAL "error({})" 0"#, "-ERR unknown error script: ..."),
            (r#"EVAL "redis.log(9, 'text')" 0"#, "-ERR Invalid log level. script: ..."),
            (r##"FUNCTION LOAD "#!lua name=a\nredis.register_function('f', function() end)""##, "'a'"),
            (
                r##"FUNCTION LOAD "#!lua name=b\nredis.register_function('F', function() end)""##,
                "-ERR Function F already exists",
            ),
        ],
    );
}

#[test]
fn a_key_that_is_watched_twice_counts_once() {
    on_newer_with("WATCH", &[], |server| {
        let client = &mut server.connect();
        for (line, count) in [("WATCH a a b", 2), ("WATCH b c", 3), ("SELECT 1", 3), ("WATCH a", 4), ("UNWATCH", 0)] {
            client.must(line);
            let info = client.must("CLIENT INFO").text();
            assert!(info.contains(&format!(" watch={count} qbuf=")), "{line}: {info}");
        }
    });
}

#[test]
fn a_transaction_above_the_query_buffer_limit_closes_its_connection() {
    on_newer_with("a long transaction", &["--client-query-buffer-limit", "1mb"], |server| {
        let client = &mut server.connect();
        client.must("MULTI");
        let request = encode(&["SET", "k", &"v".repeat(10_000)]);
        let is_queued = |_: &u32| {
            client.send(&request);
            client.try_read().is_ok()
        };
        let queued = (0..200).take_while(is_queued).count();
        assert!((100..110).contains(&queued), "{queued} were queued");
        assert_eq!(server.connect().info_number("client_query_buffer_limit_disconnections"), 1);
    });
}

#[test]
fn monitors_and_subscribers_are_kept_from_the_keys() {
    table(
        "monitors",
        &[
            ("MULTI", "+OK"),
            ("MONITOR", "+QUEUED"),
            ("EXEC", "[-ERR MONITOR isn't allowed for DENY BLOCKING client]"),
            ("SUBSCRIBE a", "['subscribe', 'a', :1]"),
            ("CLIENT INFO", "-ERR Can't execute 'client|info': ..."),
            ("RESET", "+RESET"),
            ("MONITOR", "+OK"),
            ("SET k v", "-ERR Replica can't interact with the keyspace"),
        ],
    );
}

#[test]
fn the_slow_log_hides_the_names_of_users() {
    on_newer_with("the slow log", &["--slowlog-log-slower-than", "0"], |server| {
        let client = &mut server.connect();
        client.must("ACL GETUSER alice");
        client.must("ACL DELUSER alice");
        let log = client.must("SLOWLOG GET").to_string();
        assert!(log.contains("'DELUSER', '(redacted)'") && !log.contains("alice"), "{log}");
    });
}

#[test]
fn reports_have_the_fields_that_exporters_read() {
    on_newer_with("INFO and MEMORY STATS", &[], |server| {
        let client = &mut server.connect();
        client.must("HSETEX h EX 1000 FIELDS 1 f v");
        let name = if server.kind == Kind::Valkey { "keys_with_volatile_items" } else { "subexpiry" };
        assert_eq!(client.info("db0"), Some(format!("keys=1,expires=0,avg_ttl=0,{name}=1")));
        assert!(client.info("allocator_muzzy").is_some());
        let stats = client.must("MEMORY STATS");
        for name in ["overhead.db.hashtable.lut", "db.dict.rehashing.count", "allocator.muzzy"] {
            assert!(stats.field(name).is_some(), "{name}");
        }
    });
}

#[test]
fn sort_with_patterns_in_a_cluster_is_recorded_as_its_result() {
    let server = crate::journal::one_core(&["--cluster-enabled", "yes"]);
    let client = &mut server.connect();
    crate::cluster_one_node::own_all_slots(client);
    for line in ["RPUSH {t}l 1 2", "MSET {t}1 b {t}2 a", "SORT {t}l BY {t}* ALPHA STORE {t}d", "SET {t}all done"] {
        client.must(line);
    }
    let commands = crate::support::aof::commands_up_to(&server, &["SET", "{t}all", "done"]);
    let lines: Vec<String> = commands.iter().map(|words| words.join(&b' ').escape_ascii().to_string()).collect();
    assert!(lines.join("; ").contains("; MULTI; UNLINK {t}d; RPUSH {t}d 2 1; EXEC; "), "{lines:?}");
}

#[test]
fn only_changes_date_a_key_under_the_policies_of_least_recent_modification() {
    const ROWS: &[(&str, &str, bool)] = &[
        ("GET string", "string", false),
        ("TOUCH string", "string", false),
        ("SET string w NX", "string", false),
        ("SADD set a", "set", false),
        ("SET string w", "string", true),
        ("APPEND string w", "string", true),
        ("EXPIRE string 100", "string", true),
        ("SADD set b", "set", true),
        ("XGROUP CREATE stream g 0", "stream", true),
        ("RENAME set other", "other", true),
    ];
    let redis = Kind::Redis8.is_there("least recently modified").then_some(Kind::Redis8);
    for kind in [Kind::Slotcore].into_iter().chain(redis) {
        let server = Server::start(kind, &[]);
        let client = &mut server.connect();
        for policy in ["allkeys-lrm", "volatile-lrm"] {
            client.must(&format!("CONFIG SET maxmemory-policy {policy}"));
            for (line, key, is_dated) in ROWS {
                client.must("FLUSHALL");
                for (name, make) in [("string", "SET string v"), ("set", "SADD set a"), ("stream", "XADD stream 1 f v")]
                {
                    client.must(make);
                    let payload = client.must(&format!("DUMP {name}")).bytes().to_vec();
                    client.cmd(&[&b"RESTORE"[..], name.as_bytes(), b"0", &payload, b"REPLACE", b"IDLETIME", b"10000"]);
                }
                client.must(line);
                let idle_s = client.must(&format!("OBJECT IDLETIME {key}")).integer();
                assert_eq!(idle_s < 5000, *is_dated, "{kind:?}, {policy}: {line}");
            }
        }
    }
}
