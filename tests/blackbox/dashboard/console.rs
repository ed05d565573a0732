//! Which lines the console runs, by what real nodes say of their commands.

use super::data::start;
use crate::support::{Kind, Server, check};

/// A node with a large key of each classic type, and with many keys.
fn filled(kind: Kind) -> Server {
    let server = Server::start(kind, &["--enable-debug-command", "yes"]);
    let mut client = server.connect();
    client.pipeline(&["DEBUG POPULATE 10001", "SETRANGE string 2000000 v", "SETRANGE text 20000 v", "SADD few m"]);
    let lines =
        ["RPUSH list #", "HSET hash # v", "SADD set #", "ZADD zset 1 #", "XADD stream * f #", "ARINSERT array #"];
    client.pipeline(&Vec::from_iter((0..1500).flat_map(|at| lines.map(|it| it.replace('#', &format!("{at:_>1000}"))))));
    server
}

/// Each row has the outcome without and with `--allow-changes`: it runs (y), asks (?) or is refused (n). Lines follow.
fn check_lines(server: &Server, table: &[(&str, &str)]) {
    let dashboards = [start(server, &[], 1), start(server, &["--allow-changes"], 1)];
    let users = dashboards.each_ref().map(|dashboard| dashboard.log_in("", ""));
    let mut faults = Vec::new();
    for (expected, lines) in table {
        for line in lines.split("; ") {
            let outcomes = users.each_ref().map(|user| match user.run(line, false).split_once(':') {
                Some(("reply", _)) => 'y',
                Some(("confirm", _)) => '?',
                Some(("refused", _)) => 'n',
                other => panic!("{line}: {other:?}"),
            });
            faults.extend((String::from_iter(outcomes) != *expected).then_some((line, outcomes)));
        }
    }
    assert_eq!(faults, []);
}

const ON_ANY_NODE: &[(&str, &str)] = &[
    ("yy", "HLEN hash; EXISTS hash set; SMEMBERS few; GET text; SCAN 99999; CONFIG GET save; PING; LCS key:1 key:2"),
    ("nn", "HGETALL hash; SMEMBERS set; DUMP list; SUNION set few; MGET string text; KEYS a; SCAN 0 count 999999999"),
    ("yy", "HGET count 123456; ZSCORE Count 20240101; HMGET other count 20000"),
    ("nn", "ZUNION 1 zset; SINTER set"),
    ("??", "GEOSEARCH zset FROMLONLAT 13 52 BYRADIUS 999 km ASC"),
    ("nn", "BLPOP list 0; XREAD BLOCK 0 STREAMS stream $; MONITOR; MULTI; WATCH a; SELECT 1; AUTH a; HELLO; RESET"),
    ("nn", "SUBSCRIBE a; SUNSUBSCRIBE; QUIT; WAIT 0 0; CLIENT REPLY OFF"),
    (
        "n?",
        "EVAL_RO s 0; FCALL f 0; SORT_RO few; LCS text text; CONFIG SET save 1; FLUSHALL; DEL list; LPOP list 99999",
    ),
    ("ny", "PUBLISH c m; HSET hash f 99999; ZADD zset 99999 m; EXPIRE hash 99999; DEL key:3"),
];

#[test]
fn the_console_reads_any_small_part_of_a_large_value_and_stops_a_long_reply() {
    let server = filled(Kind::Slotcore);
    check_lines(&server, ON_ANY_NODE);
    let mut client = server.connect();
    client.must("TS.ADD series 1 1 ENCODING UNCOMPRESSED CHUNK_SIZE 1048576");
    client.must("CMS.INITBYDIM sketch 100000 5");
    client.must("FT.CREATE index PREFIX 1 doc: SCHEMA tag TAG");
    let table = [
        ("yy", "LRANGE count 20000 20001; XREAD COUNT 1 STREAMS stream other 0 0"),
        ("yy", "FT.SEARCH index * LIMIT 0 10000; FT.AGGREGATE index * GROUPBY 1 @tag"),
        ("nn", "FT.SEARCH index * LIMIT 0 30000; FT.AGGREGATE index * LOAD *; FT.PROFILE index AGGREGATE QUERY *"),
        ("nn", "FT.AGGREGATE index * SORTBY 1 @tag MAX 99999"),
        (
            "yy",
            "LRANGE list -10 -1; HSCAN hash 0; SRANDMEMBER set -100; ZRANGE zset 2 9 BYSCORE; XRANGE stream - + COUNT 5",
        ),
        ("yy", "ARGETRANGE array 0 9; ARSCAN array 0 99 LIMIT 5; ARLASTITEMS array 3; ARINFO array; STRLEN string"),
        ("yy", "TS.RANGE series - + COUNT 10; TS.INFO series; CMS.INFO sketch; XREAD COUNT 1 STREAMS stream 0"),
        ("nn", "GET string; LRANGE list 0 -1; ZRANGE zset 0 9 BYSCORE; XRANGE stream - +; ARGETRANGE array 0 1499"),
        ("nn", "SRANDMEMBER set -9999999"),
    ];
    check_lines(&server, &table);
}

#[test]
fn the_console_asks_before_a_read_that_redis_could_not_stop() {
    let server = filled(Kind::Redis);
    server.connect().must(&format!("SADD long {}", "m".repeat(10_000)));
    let asked = "GET string; LRANGE list 0 -1; SRANDMEMBER few -9999999; SRANDMEMBER long -10000; HGET hash f";
    check_lines(&server, &[ON_ANY_NODE, &[("??", asked)]].concat());
}

#[test]
fn a_bounded_read_of_a_document_stops_before_it_has_built_the_text() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    client.must(&format!("JSON.SET doc $ [[[[[[[[{}1]]]]]]]]", "1,".repeat(10_000)));
    let peak_kib = || -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("the status");
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the peak");
        line.trim_end_matches("kB").trim().parse().expect("a number")
    };
    let (before_kib, line) = (peak_kib(), format!("JSON.GET doc INDENT {}", "x".repeat(1000)));
    check(client, &[("CLIENT REPLY BOUNDED", "+OK"), (&line, "-ERR the reply is too long for CLIENT REPLY BOUNDED")]);
    // The whole text has 80 MB.
    assert!(peak_kib() < before_kib + (32 << 10));
    assert_eq!(client.must("JSON.GET doc $[0][0][0][0][0][0][0][0]").text(), "[1]");
}

#[test]
fn bounded_replies_fail_only_the_long_reads_of_their_own_connection() {
    let server = filled(Kind::Slotcore);
    let client = &mut server.connect();
    let too_long = "-ERR the reply is too long for CLIENT REPLY BOUNDED";
    let script = r#"EVAL "return #redis.call('LRANGE', KEYS[1], 0, -1)" 1 list"#;
    for end in ["CLIENT REPLY ON", "RESET"] {
        check(client, &[("CLIENT REPLY BOUNDED", "+OK"), ("GET string", too_long), ("SMEMBERS set", too_long)]);
        check(client, &[(script, ":1500"), ("MULTI", "+OK"), ("GET string", "+QUEUED"), ("LLEN list", "+QUEUED")]);
        assert_eq!(client.must("EXEC").items()[0].bytes().len(), 2_000_001);
        server.connect().must("GET string");
        client.must(end);
        let elements = Vec::from_iter(client.must("LRANGE list 7 -1").items().iter().map(|element| element.text()));
        assert!(elements == Vec::from_iter((7..1500).map(|at| format!("{at:_>1000}"))));
    }
    client.must("CLIENT REPLY BOUNDED");
    assert_eq!(client.must("LPOP list 1500").items().len(), 1500);
}
