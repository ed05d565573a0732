//! Fields of hashes that expire: the commands, and the ways to replicas, files and other nodes.

use std::fs;

use crate::cluster::nodes::wait_until_loaded;
use crate::replication::nodes::{SYNC_LIMIT, follow, is_up, node, pair, settle, wait_until_down};
use crate::support::events::{ALL_EVENTS, check_published};
use crate::support::{Client, Kind, Server, Value, check, holds_within};

/// The first of January 2100, in Unix milliseconds.
const LATER: i64 = 4_102_444_800_000;
/// So many fields make a hash that is written in parts.
const LARGE: i64 = 3000;

/// slotcore, and the newer peers that this machine has.
fn all_kinds(test: &str) -> Vec<Kind> {
    [vec![Kind::Slotcore], Kind::newer_peers(test)].concat()
}

/// Makes a small and a large hash in which two of three fields have expiries.
fn fill(client: &mut Client, tag: &str) {
    for (key, count) in [("small", 6), ("large", LARGE)] {
        let line = |number: i64| match number % 3 {
            0 => format!("HSET {tag}{key} f{number} {number}"),
            _ => format!("HSETEX {tag}{key} PXAT {} FIELDS 1 f{number} {number}", LATER + number * 7 % 1000),
        };
        for lines in (0..count).map(line).collect::<Vec<_>>().chunks(1000) {
            client.pipeline(lines).iter().for_each(|reply| assert!(!reply.is_error(), "{reply}"));
        }
    }
}

/// The values and the expiries of the hashes of `fill`.
fn contents(server: &Server, tag: &str) -> Vec<String> {
    let mut client = server.connect();
    let fields = (0..LARGE).map(|number| format!("f{number}")).collect::<Vec<_>>().join(" ");
    let lines =
        |key| [format!("HMGET {tag}{key} {fields}"), format!("HPEXPIRETIME {tag}{key} FIELDS {LARGE} {fields}")];
    let mut ask = |line: String| client.cmd(&line.split(' ').collect::<Vec<_>>()).to_string();
    ["small", "large"].into_iter().flat_map(lines).map(&mut ask).collect()
}

/// Gives fields an expiry that is over when this returns.
fn lapse(client: &mut Client, key: &str, fields: &str) {
    client.must(&format!("HPEXPIRE {key} 20 FIELDS {} {fields}", fields.split(' ').count()));
    client.must("SET clock x PX 21");
    assert!(holds_within(SYNC_LIMIT, || client.must("EXISTS clock").integer() == 0));
}

#[test]
fn the_commands_reply_as_both_peers_do() {
    for kind in all_kinds("the_commands_reply_as_both_peers_do") {
        let server = Server::start(kind, &[]);
        let table = [
            ("HSET h a 1 b 2 c 3 d 4", ":4"),
            ("HEXPIRE h 1000 FIELDS 2 a z", "[:1, :-2]"),
            ("HPEXPIRE h 2000000 NX FIELDS 2 a b", "[:0, :1]"),
            ("HEXPIREAT h 4102444800 GT FIELDS 2 a c", "[:1, :0]"),
            ("HPEXPIREAT h 4102444801000 LT FIELDS 2 a c", "[:0, :1]"),
            ("HEXPIRE h 5 XX FIELDS 1 d", "[:0]"),
            ("HEXPIRETIME h FIELDS 4 a c d z", "[:4102444800, :4102444801, :-1, :-2]"),
            ("HTTL h FIELDS 2 d z", "[:-1, :-2]"),
            ("HPTTL missing FIELDS 1 a", "[:-2]"),
            ("HPERSIST h FIELDS 3 b d z", "[:1, :-1, :-2]"),
            ("HINCRBY h a 1", ":2"),
            ("HINCRBYFLOAT h a 0.5", "'2.5'"),
            ("HSETEX h KEEPTTL FIELDS 1 a 7", ":1"),
            ("HSET h c 8", ":0"),
            ("HPEXPIRETIME h FIELDS 2 a c", "[:4102444800000, :-1]"),
            ("COPY h copy", ":1"),
            ("RENAME copy moved", "+OK"),
            ("HEXPIRETIME moved FIELDS 1 a", "[:4102444800]"),
            ("HSETEX h FNX EX 9 FIELDS 2 a 1 new 2", ":0"),
            ("HSETEX h FXX FIELDS 2 a 1 new 2", ":0"),
            ("HSETEX h FXX FIELDS 1 a 1", ":1"),
            ("HGETEX h EXAT 4102444800 FIELDS 2 b z", "['2', nil]"),
            ("HEXPIRETIME h FIELDS 2 a b", "[:-1, :4102444800]"),
            ("HGETEX h PERSIST FIELDS 1 b", "['2']"),
            ("HEXPIRE h 0 FIELDS 2 b b", "[:2, :-2]"),
            ("HGETEX h PXAT 1 FIELDS 1 c", "['8']"),
            ("HGETDEL h FIELDS 3 a a d", "['1', nil, '4']"),
            ("HSETEX h FXX FIELDS 1 a 1", ":0"),
            ("HSETEX h PXAT 1 FIELDS 1 a 1", ":1"),
            ("HGETEX h FIELDS 1 a", "[nil]"),
            ("EXISTS h", ":0"),
            ("SET text x", "+OK"),
            ("HEXPIRE text 1 FIELDS 1 a", "-WRONGTYPE..."),
            ("HSETEX text FIELDS 1 a b", "-WRONGTYPE..."),
            ("HEXPIRE h -1 FIELDS 1 a", "-ERR invalid expire time..."),
            ("HEXPIRE h 9223372036854775807 FIELDS 1 a", "-ERR invalid expire time in 'hexpire' command"),
            ("HEXPIRE h 1 NX GT FIELDS 1 a", "-ERR ..."),
            ("HEXPIRE h 1 FIELDS 2 a", "-ERR ..."),
            ("HSETEX h FIELDS 9223372036854775807 a b", "-ERR ..."),
            ("HGETEX h EX 1 PERSIST FIELDS 1 a", "-ERR ..."),
            ("HTTL h FIELDS 0 a", "-ERR ..."),
        ];
        check(&mut server.connect(), &table);
    }
}

#[test]
fn the_spellings_of_either_peer_are_accepted() {
    let table = [
        ("HSETEX h XX FIELDS 1 a 1", ":0"),
        ("HSETEX h NX FIELDS 1 a 1 EX 100", ":1"),
        ("HSETEX h NX FIELDS 1 b 1", ":0"),
        ("HEXPIRE h 200 XX GT FIELDS 1 a", "[:1]"),
        ("HEXPIRE h 300 FIELDS 1 a NX", "[:0]"),
        ("HGETEX h FIELDS 1 a PXAT 4102444800001", "['1']"),
        ("HEXPIRETIME h FIELDS 1 a", "[:4102444801]"),
        ("HPEXPIREAT h 70368744177664 FIELDS 1 a", "-ERR invalid expire time in 'hpexpireat' command"),
        ("OBJECT ENCODING h", "'listpackex'"),
    ];
    check(&mut Server::slotcore(&[]).connect(), &table);
}

#[test]
fn changes_publish_their_events() {
    let rows = [
        ("HSETEX h EX 100 FIELDS 3 a 1 b 2 c 3", "new:h hset:h hexpire:h", 3),
        ("HEXPIRE h 100 NX FIELDS 1 a", "", 0),
        ("HEXPIRE h 200 FIELDS 2 a b", "hexpire:h", 2),
        ("HPERSIST h FIELDS 1 a", "hpersist:h", 1),
        ("HEXPIRE h 0 FIELDS 1 a", "hdel:h", 1),
        ("HGETDEL h FIELDS 2 b c", "hdel:h del:h", 2),
    ];
    check_published(&Server::slotcore(ALL_EVENTS), &rows);
}

#[test]
fn expired_fields_go_by_themselves_and_everybody_is_told() {
    let server = node(Kind::Slotcore, &["--notify-keyspace-events", "Ehg"]);
    let [mut client, mut listener, mut reader] = [(); 3].map(|()| server.connect());
    client.must("DEBUG SET-ACTIVE-EXPIRE 0");
    client.must("HSET h a 1 b 2");
    lapse(&mut client, "h", "a b");
    assert!(client.info("db0").is_some_and(|line| line.ends_with(",subexpiry=1")));
    listener.must("SUBSCRIBE __keyevent@0__:hexpired");
    listener.must("SUBSCRIBE __keyevent@0__:del");
    for line in ["HELLO 3", "CLIENT TRACKING ON", "EXISTS h"] {
        reader.must(line);
    }
    client.must("WATCH h");
    client.must("DEBUG SET-ACTIVE-EXPIRE 1");
    assert_eq!(listener.read().items()[1].text(), "__keyevent@0__:hexpired");
    assert_eq!(listener.read().items()[1].text(), "__keyevent@0__:del");
    assert!(reader.read().to_string().contains("invalidate"));
    client.must("MULTI");
    assert!(client.must("EXEC").is_nil());
    for name in ["expired_subkeys", "expired_subkeys_active", "expired_fields"] {
        assert_eq!(client.info_number(name), 2, "{name}");
    }
    assert_eq!(client.info("db0"), None);
}

#[test]
fn a_replica_hides_expired_fields_and_its_primary_removes_them_before_a_write() {
    let (primary, replica) = pair(Kind::Slotcore, Kind::Slotcore, &[]);
    let (mut client, mut reader) = (primary.connect(), replica.connect());
    client.must("DEBUG SET-ACTIVE-EXPIRE 0");
    // More than a command removes on its way.
    let others: Vec<String> = (0..200).map(|number| format!("x{number}")).collect();
    client.must(&format!("HSET h stays 1 a 5 b 5 c 5 d 5 {} 1", others.join(" 1 ")));
    client.must("RPUSH list h");
    lapse(&mut client, "h", &format!("a b c d {}", others.join(" ")));
    settle(&primary, &replica);
    let table = [
        ("HGET h a", "nil"),
        ("HEXISTS h a", ":0"),
        ("HSTRLEN h a", ":0"),
        ("HTTL h FIELDS 1 a", "[:-2]"),
        ("HLEN h", ":1"),
        ("HGETALL h", "['stays', '1']"),
        ("HSCAN h 0 COUNT 1000", "['0', ['stays', '1']]"),
        ("HRANDFIELD h", "'stays'"),
        ("HRANDFIELD h 5", "['stays']"),
        ("HRANDFIELD h -2", "['stays', 'stays']"),
        ("SORT_RO list BY nosort GET *->a GET *->stays", "[nil, '1']"),
    ];
    check(&mut reader, &table);
    assert_eq!(reader.info_number("expired_fields"), 0);
    let writes = [
        ("HINCRBY h a 1", ":1"),
        ("HSETNX h b 2", ":1"),
        ("HSETEX h KEEPTTL FIELDS 1 c 3", ":1"),
        ("HSET h d 4", ":1"),
    ];
    check(&mut client, &writes);
    settle(&primary, &replica);
    check(&mut reader, &[("HMGET h a b c d", "['1', '2', '3', '4']"), ("HTTL h FIELDS 2 a c", "[:-1, :-1]")]);
    assert_eq!(client.must("DEBUG DIGEST").text(), reader.must("DEBUG DIGEST").text());
}

#[test]
fn nothing_is_removed_while_writes_are_paused() {
    let server = node(Kind::Slotcore, &[]);
    let mut client = server.connect();
    client.must("DEBUG SET-ACTIVE-EXPIRE 0");
    client.must("HSET h a 1");
    lapse(&mut client, "h", "a");
    check(&mut client, &[("CLIENT PAUSE 600000 WRITE", "+OK"), ("HGET h a", "nil"), ("EXISTS h", ":1")]);
    check(&mut client, &[("CLIENT UNPAUSE", "+OK"), ("HGET h a", "nil"), ("EXISTS h", ":0")]);
}

#[test]
fn each_kind_of_replica_gets_the_expiries_from_the_snapshot_and_from_the_stream() {
    for other in all_kinds("each_kind_of_replica_gets_the_expiries_from_the_snapshot_and_from_the_stream") {
        for (kinds, diskless) in
            [([Kind::Slotcore, other], "yes"), ([Kind::Slotcore, other], "no"), ([other, Kind::Slotcore], "yes")]
        {
            let [primary, replica] = kinds.map(|kind| node(kind, &["--repl-diskless-sync", diskless]));
            let mut client = primary.connect();
            fill(&mut client, "");
            follow(&replica, primary.port);
            settle(&primary, &replica);
            for line in [
                "HEXPIRE small 5000 FIELDS 1 f0",
                "HINCRBYFLOAT small f1 0.5",
                "HGETEX small PERSIST FIELDS 1 f2",
                "HSETEX small FNX EX 7000 FIELDS 1 f9 new",
                "HSETEX small FIELDS 1 f4 plain",
                "HGETDEL small FIELDS 1 f5",
                "HPEXPIRE large 1 FIELDS 2 f0 f1",
            ] {
                client.must(line);
            }
            assert!(holds_within(SYNC_LIMIT, || client.must("HLEN large").integer() == LARGE - 2));
            settle(&primary, &replica);
            assert!(contents(&primary, "") == contents(&replica, ""), "{kinds:?}, diskless {diskless}");
        }
    }
}

#[test]
fn a_replica_of_redis_7_is_refused_while_fields_have_expiries() {
    let (primary, replica) = pair(Kind::Slotcore, Kind::Redis, &[]);
    let mut client = primary.connect();
    client.must("HSET h a 1");
    client.must("HEXPIRE h 5000 FIELDS 1 a");
    wait_until_down(&replica);
    assert!(holds_within(SYNC_LIMIT, || replica.log().contains("hash fields have expiries")), "{}", replica.log());
    client.must("HPERSIST h FIELDS 1 a");
    assert!(holds_within(SYNC_LIMIT, || is_up(&replica)), "{}", replica.log());
}

#[test]
fn a_replica_of_redis_7_keeps_no_gap_from_commands_that_it_does_not_know() {
    let (primary, replica) = pair(Kind::Slotcore, Kind::Redis, &[]);
    let mut client = primary.connect();
    client.must("HSETEX kept KEEPTTL FIELDS 1 a 1");
    settle(&primary, &replica);
    check(&mut replica.connect(), &[("HGET kept a", "'1'")]);
    client.pipeline(&["MULTI", "SET other 1", "HSETEX h EX 5000 FIELDS 1 a 1", "HPERSIST h FIELDS 1 a", "EXEC"]);
    let has_all = || replica.connect().line("EXISTS kept other h").to_string() == ":3";
    assert!(holds_within(SYNC_LIMIT, has_all), "{}", replica.log());
}

#[test]
fn migrate_finds_the_form_of_its_target_and_replicas_get_a_common_one() {
    for other in all_kinds("migrate_finds_the_form_of_its_target_and_replicas_get_a_common_one") {
        let ((ours, replica), theirs) = (pair(Kind::Slotcore, other, &[]), node(other, &[]));
        fill(&mut ours.connect(), "");
        ours.connect().must("SET text x");
        let before = contents(&ours, "");
        for (from, to) in [(&ours, &theirs), (&theirs, &ours)] {
            from.connect().must(&format!(r#"MIGRATE 127.0.0.1 {} "" 0 60000 KEYS small text large"#, to.port));
            assert!(contents(to, "") == before, "{other:?}");
            assert_eq!(from.connect().must("DBSIZE").integer(), 0);
        }
        settle(&ours, &replica);
        assert!(contents(&replica, "") == before, "{other:?}");
        assert_eq!(replica.connect().line("GET text").to_string(), "'x'");
    }
}

#[test]
fn migrate_to_redis_7_leaves_the_hash_where_it_is() {
    let (source, target) = (Server::slotcore(&[]), Server::redis(&[]));
    let migrate = format!(r#"MIGRATE 127.0.0.1 {} "" 0 60000 KEYS h text"#, target.port);
    let refusal = "-ERR Target instance replied with error: ERR DUMP payload version or checksum are wrong";
    let table =
        [("HSETEX h EX 5000 FIELDS 1 a 1", ":1"), ("SET text x", "+OK"), (&migrate, refusal), ("KEYS *", "['h']")];
    check(&mut source.connect(), &table);
}

#[test]
fn files_have_version_10_as_long_as_the_data_fit() {
    let peers = Kind::newer_peers("files_have_version_10_as_long_as_the_data_fit");
    for (dialect, magic, peer) in [("auto", b"REDIS0012", Kind::Redis8), ("valkey", b"VALKEY080", Kind::Valkey)] {
        let mut server = node(Kind::Slotcore, &["--rdb-dialect", dialect, "--appendonly", "yes"]);
        fill(&mut server.connect(), "");
        let before = contents(&server, "");
        server.restart();
        wait_until_loaded(&server);
        let mut client = server.connect();
        client.must("DEBUG RELOAD");
        assert!(contents(&server, "") == before);
        let file = || fs::read(server.dir.join("dump.rdb")).expect("a snapshot");
        assert!(file().starts_with(magic));
        if peers.contains(&peer) {
            let reader = Server::start(
                peer,
                &["--dir", server.dir.to_str().expect("a path of text"), "--appenddirname", "none"],
            );
            wait_until_loaded(&reader);
            assert!(contents(&reader, "") == before, "{peer:?}");
        }
        for line in ["SET large replaced", "HPERSIST small FIELDS 4 f1 f2 f4 f5", "SAVE"] {
            client.must(line);
        }
        assert!(file().starts_with(b"REDIS0010"));
        assert!(client.must("DUMP small").bytes().rchunks(8).nth(1).is_some_and(|end| end.ends_with(&[10, 0])));
    }
}

/// Files that a release has written must open in every later one, so these fixtures never change.
#[test]
fn stored_append_only_files_of_both_dialects_open_whole() {
    for dialect in ["redis", "valkey"] {
        let dir = crate::support::server::fresh_dir();
        let folder = dir.join("appendonlydir");
        fs::create_dir_all(&folder).expect("a folder");
        let fixture = format!("{}/tests/fixtures/field-expiry-for-{dialect}", env!("CARGO_MANIFEST_DIR"));
        for file in fs::read_dir(fixture).expect("the fixture").flatten() {
            fs::copy(file.path(), folder.join(file.file_name())).expect("a copy");
        }
        let server = Server::slotcore(&["--dir", dir.to_str().expect("a path of text"), "--appendonly", "yes"]);
        wait_until_loaded(&server);
        let expiries = "[:4102444800000, :4102444800123, :-1, :-2]";
        let table = [
            ("HMGET base a b c", "['1', '2', '3']"),
            ("HMGET later a b c", "['1.5', '2', '3']"),
            ("HPEXPIRETIME base FIELDS 4 a b c d", expiries),
            ("HPEXPIRETIME later FIELDS 4 a b c d", expiries),
        ];
        check(&mut server.connect(), &table);
        drop(server);
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

#[test]
fn the_packed_form_of_redis_is_restored() {
    let payload = r"\x19\x00\xd8\xc3\x2c\xbb\x03\x00\x00\x1d\x1d\x00\x00\x00\x06\x00\x81a\x02\x01\x01".to_owned()
        + r"\xf4\x00\xd8\xc3\x2c\xbb\x03\x00\x00\x09\x81b\x02\x02\x01\x00\x01\xff\x0e\x00\xfc\x89\x95\xe3\x3a\x83\x16\x3c";
    let table = [
        (&*format!(r#"RESTORE h 0 "{payload}""#), "+OK"),
        ("HMGET h a b", "['1', '2']"),
        ("HPEXPIRETIME h FIELDS 2 a b", "[:4102444800000, :-1]"),
    ];
    check(&mut Server::slotcore(&[]).connect(), &table);
}

#[test]
fn a_snapshot_has_the_fields_of_its_moment_while_they_expire() {
    let server = node(Kind::Slotcore, &["--rdb-key-save-delay", "200000"]);
    let mut client = server.connect();
    client.must("DEBUG SET-ACTIVE-EXPIRE 0");
    fill(&mut client, "");
    ["small", "large"].into_iter().for_each(|key| lapse(&mut client, key, "f0 f1"));
    client.must("BGSAVE");
    client.must("DEBUG SET-ACTIVE-EXPIRE 1");
    let before = contents(&server, "");
    client.must("HPERSIST large FIELDS 1 f2");
    assert!(holds_within(SYNC_LIMIT, || client.info_number("rdb_bgsave_in_progress") == 0));
    let reader = Server::slotcore(&["--dir", server.dir.to_str().expect("a path of text")]);
    wait_until_loaded(&reader);
    assert!(holds_within(SYNC_LIMIT, || reader.connect().info_number("expired_fields") == 4));
    assert!(contents(&reader, "") == before);
}

#[test]
fn a_slot_takes_the_expiries_along_while_they_change() {
    use crate::cluster::migrate_slots::moves;
    use crate::cluster::nodes::{join, node};
    let nodes = [node(Kind::Slotcore, &[]), node(Kind::Slotcore, &[])];
    join(&[&nodes[0], &nodes[1]]);
    let model = Server::slotcore(&[]);
    let (mut client, mut of_model) = (nodes[0].connect(), model.connect());
    fill(&mut client, "{06S}");
    fill(&mut of_model, "{06S}");
    std::thread::scope(|scope| {
        let mover = scope.spawn(|| moves(&nodes[0], &nodes[1], 0, 0));
        for number in (0..LARGE).take_while(|_| !mover.is_finished()) {
            let line = match number % 3 {
                0 => format!("HPEXPIREAT {{06S}}large {} FIELDS 1 f{number}", LATER + 5000),
                1 => format!("HPERSIST {{06S}}large FIELDS 1 f{number}"),
                _ => format!("HSETEX {{06S}}large KEEPTTL FIELDS 1 f{number} new"),
            };
            if !client.line(&line).is_error() {
                of_model.must(&line);
            }
        }
        assert_eq!(mover.join().expect("no panic"), "success");
    });
    assert!(contents(&nodes[1], "{06S}") == contents(&model, "{06S}"));
}

#[test]
fn expiries_take_no_more_memory_than_in_valkey() {
    if !Kind::Valkey.is_there("expiries_take_no_more_memory_than_in_valkey") {
        return;
    }
    let bytes_of = |kind| {
        let server = Server::start(kind, &[]);
        let mut client = server.connect();
        fill(&mut client, "");
        let pairs: Vec<String> = (0..20).map(|number| format!("field:{number} value:{number}")).collect();
        client.must(&format!("HSETEX twenty EX 5000 FIELDS 20 {}", pairs.join(" ")));
        ["twenty", "large"].map(|key| Value::integer(&client.must(&format!("MEMORY USAGE {key} SAMPLES 0"))))
    };
    let (ours, theirs) = (bytes_of(Kind::Slotcore), bytes_of(Kind::Valkey));
    assert!(ours[0] <= theirs[0] && ours[1] <= theirs[1], "{ours:?}, in Valkey {theirs:?}");
}

#[test]
fn a_small_hash_with_expiries_stays_small_within_the_limits() {
    let limits =
        ["--hash-max-listpack-entries", "3", "--hash-max-listpack-value", "8", "--enable-debug-command", "yes"];
    let table = [
        ("HSET h 1 one b two", ":2"),
        ("HPEXPIREAT h 4102444800002 FIELDS 1 b", "[:1]"),
        ("HSETEX h PXAT 4102444800001 FIELDS 1 3 33", ":1"),
        ("COPY h long", ":1"),
        ("COPY h many", ":1"),
        ("HSETEX long KEEPTTL FIELDS 1 b 123456789", ":1"),
        ("HSET many d 4", ":1"),
        ("OBJECT ENCODING long", "'hashtable'"),
        ("OBJECT ENCODING many", "'hashtable'"),
        ("DEBUG RELOAD", "+OK"),
        ("OBJECT ENCODING h", "'listpackex'"),
        ("OBJECT ENCODING long", "'hashtable'"),
        ("OBJECT ENCODING many", "'hashtable'"),
        ("HPEXPIRETIME h FIELDS 3 1 b 3", "[:-1, :4102444800002, :4102444800001]"),
        ("HPEXPIRETIME long FIELDS 3 1 b 3", "[:-1, :4102444800002, :4102444800001]"),
        ("HPEXPIRETIME many FIELDS 3 1 b 3", "[:-1, :4102444800002, :4102444800001]"),
        ("HPERSIST long FIELDS 2 b 3", "[:1, :1]"),
        ("OBJECT ENCODING long", "'hashtable'"),
        ("HMGET long 1 b 3", "['one', '123456789', '33']"),
        ("HPERSIST h FIELDS 1 b", "[:1]"),
        ("HDEL h 3", ":1"),
        ("OBJECT ENCODING h", "'listpack'"),
        ("HMGET h 1 b 3", "['one', 'two', nil]"),
    ];
    check(&mut Server::slotcore(&limits).connect(), &table);
}

#[test]
fn an_expiry_adds_few_bytes_to_a_small_hash() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    for (count, value_bytes) in [(1, 6), (5, 6), (100, 6), (1, 200), (5, 200)] {
        let fields: String = (0..count).map(|number| format!(" f{number}")).collect();
        let pairs: String = (0..count).map(|number| format!(" f{number} {}", "v".repeat(value_bytes))).collect();
        client.must("DEL a b c");
        client.must(&format!("HSET a{pairs}"));
        client.must(&format!("HSETEX b EX 5000 FIELDS {count}{pairs}"));
        client.must("COPY a c");
        client.must(&format!("HEXPIRE c 5000 FIELDS {count}{fields}"));
        let [plain, set, later] = ["a", "b", "c"].map(|key| client.must(&format!("MEMORY USAGE {key}")).integer());
        assert!(set.max(later) <= plain + 8 + 6 * count, "{count} fields: {set} and {later} bytes, else {plain}");
    }
}
