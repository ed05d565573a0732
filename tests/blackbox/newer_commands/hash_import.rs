//! HIMPORT. No peer has it, so the replies are those of the manual of Redis 8.10, and those that its clients expect.

use crate::cluster::nodes::wait_until_loaded;
use crate::replication::nodes::{SYNC_LIMIT, follow, node, settle};
use crate::support::{Kind, Server, check, holds_within};

const UNKNOWN: &str = "-ERR no such fieldset";

#[test]
fn a_fieldset_belongs_to_its_connection_and_makes_whole_hashes() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    let table = [
        ("HIMPORT SET a row 1", UNKNOWN),
        ("HIMPORT PREPARE row f g", "+OK"),
        ("HIMPORT PREPARE row f g f", "-ERR duplicate field name in fieldset"),
        ("HIMPORT PREPARE '' ''", "+OK"),
        ("SET text old", "+OK"),
        ("HIMPORT SET text row 1 2", "-WRONGTYPE..."),
        ("HSET a old 1", ":1"),
        ("EXPIRE a 1000", ":1"),
        ("HIMPORT SET a row 1", "-ERR value count does not match fieldset field count"),
        ("HIMPORT SET a row 1 2 3", "-ERR value count does not match fieldset field count"),
        ("HIMPORT SET a row", "-ERR wrong number of arguments for 'himport|set' command"),
        ("HKEYS a", "['old']"),
        ("HIMPORT SET a row 1 2", "+OK"),
        ("HGETALL a", "['f', '1', 'g', '2']"),
        ("TTL a", ":-1"),
        ("HIMPORT SET a '' x", "+OK"),
        ("HGETALL a", "['', 'x']"),
        (
            r#"EVAL "return redis.call('HIMPORT', 'SET', KEYS[1], 'row', 1, 2)" 1 a"#,
            "-ERR This Redis command is not allowed...",
        ),
        ("HIMPORT DISCARD ''", ":1"),
        ("HIMPORT DISCARD ''", ":0"),
    ];
    check(client, &table);
    check(&mut server.connect(), &[("HIMPORT SET a row 1 2", UNKNOWN)]);
    let table = [
        ("HIMPORT DISCARDALL", ":1"),
        ("HIMPORT PREPARE row f", "+OK"),
        ("RESET", "+RESET"),
        ("HIMPORT SET a row 1", UNKNOWN),
        ("ACL SETUSER importer on nopass %W~own:* +@hash", "+OK"),
        ("AUTH importer any", "+OK"),
        ("HIMPORT PREPARE row f", "+OK"),
        ("HIMPORT SET own:1 row 1", "+OK"),
        ("HIMPORT SET a row 1", "-NOPERM..."),
    ];
    check(client, &table);
}

#[test]
fn pipelines_and_transactions_use_the_fieldsets_of_their_moment_on_every_core() {
    let server = Server::slotcore(&["--cores", "4"]);
    let client = &mut server.connect();
    for number in 0..24 {
        let (prepare, set) =
            (format!("HIMPORT PREPARE row f{number}"), |key| format!("HIMPORT SET {key}{number} row v"));
        client.pipeline(&[&prepare, &set("a"), "MULTI", "HIMPORT DISCARDALL", "DISCARD", &set("b")]);
        let mut queue = vec!["MULTI".to_owned(), set("c"), "HIMPORT DISCARD row".to_owned(), set("c")];
        queue.extend([format!("HIMPORT PREPARE row g{number}"), set("d")]);
        // With this command, the transaction runs in pieces.
        queue.extend((number % 2 == 1).then(|| "CONFIG RESETSTAT".to_owned()));
        client.pipeline(&queue);
        check(client, &[("EXEC", &format!("[+OK, :1, {UNKNOWN}, +OK, +OK...")), (&set("e"), "+OK")]);
        for (key, field) in [("a", "f"), ("b", "f"), ("c", "f"), ("d", "g"), ("e", "g")] {
            check(client, &[(&format!("HKEYS {key}{number}"), &format!("['{field}{number}']"))]);
        }
    }
}

#[test]
fn files_and_an_older_replica_get_imported_hashes() {
    let (mut primary, replica) = (node(Kind::Slotcore, &["--appendonly", "yes"]), node(Kind::Redis, &[]));
    follow(&replica, primary.port);
    settle(&primary, &replica);
    let large = "x".repeat(100_000);
    let set_large = format!("HIMPORT SET c row {large} 6");
    let lines = ["HSET a old 1", "EXPIRE a 1000", "HSET b old 1", "HIMPORT PREPARE row f g", "HIMPORT SET a row 1 2"];
    primary.connect().pipeline(&[&lines[..], &["MULTI", "HIMPORT SET b row 3 4", "EXEC", &set_large]].concat());
    settle(&primary, &replica);
    primary.restart();
    wait_until_loaded(&primary);
    let table = [
        ("HGETALL a", "['f', '1', 'g', '2']"),
        ("TTL a", ":-1"),
        ("HGETALL b", "['f', '3', 'g', '4']"),
        ("HSTRLEN c f", ":100000"),
    ];
    [&primary, &replica].into_iter().for_each(|server| check(&mut server.connect(), &table));
}

#[test]
fn monitors_logs_events_and_indexes_see_an_import() {
    let server = Server::slotcore(&["--slowlog-log-slower-than", "0", "--notify-keyspace-events", "Eh"]);
    let (mut client, mut monitor, mut subscriber) = (server.connect(), server.connect(), server.connect());
    client.pipeline(&["FT.CREATE index SCHEMA f TAG", "HSET a f old", "HIMPORT PREPARE row f"]);
    subscriber.must("SUBSCRIBE __keyevent@0__:hset");
    monitor.must("MONITOR");
    client.must("HIMPORT SET a row new");
    let line = monitor.read().to_string();
    assert!(line.ends_with(r#""HIMPORT" "SET" "a" "row" "new""#), "{line}");
    assert_eq!(subscriber.read().to_string(), "['message', '__keyevent@0__:hset', 'a']");
    assert!(client.must("SLOWLOG GET -1").to_string().contains("['HIMPORT', 'SET', 'a', 'row', 'new']"));
    check(&mut client, &[("FT.SEARCH index @f:{new} NOCONTENT", "[:1, 'a']"), ("FT.SEARCH index @f:{old}", "[:0]")]);
}

#[test]
fn fieldsets_have_a_limit_and_count_as_memory_of_their_client() {
    let server = Server::slotcore(&[]);
    let (mut client, field) = (server.connect(), "x".repeat(1 << 20));
    let mut prepare = |number: usize| client.cmd(&["HIMPORT", "PREPARE", &number.to_string(), &field]).to_string();
    assert!((0..15).chain([0]).all(|number| prepare(number) == "+OK"));
    assert_eq!(prepare(15), "-ERR the fieldsets of a connection must not exceed 16 MiB");
    let mut other = server.connect();
    other.must("CONFIG SET maxmemory-clients 12mb");
    assert!(holds_within(SYNC_LIMIT, || other.info_number("evicted_clients") == 1));
    assert!(client.is_closed());
}
