//! Arrays: their replies, and their way through files, replicas and moves. `differential::arrays` compares them with Redis.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::cluster::load::Routed;
use crate::cluster::migrate_slots::{begin_move, is_over, last_job};
use crate::cluster::nodes::{LIMIT, join, patient_node};
use crate::replication::nodes::{follow, node, settle};
use crate::support::client::{encode, split_line};
use crate::support::{Client, Kind, Server, StopAtEnd, check, holds_within};

/// Fills `{t}large` with 30,000 elements of all forms, and `{t}small` with a few that are far apart.
fn fill(client: &mut Client) {
    let insert = |number| format!("ARINSERT {{t}}large{}", format!(" {number} {number}.5 text-{number}").repeat(100));
    assert!(client.pipeline(&Vec::from_iter((0..100).map(insert))).iter().all(|reply| !reply.is_error()));
    client.must(&format!("ARSET {{t}}large 777 {}", "x".repeat(100_000)));
    client.must("ARMSET {t}small 0 a 5 -7 18446744073709551614 last");
    client.must("PEXPIREAT {t}large 4102444800000");
}

fn state(server: &Server) -> String {
    let lines = ["DEBUG DIGEST-VALUE {t}large {t}small", "ARNEXT {t}large", "ARCOUNT {t}large", "ARLEN {t}small"];
    lines.map(|line| server.connect().must(line).to_string()).join(" ")
}

#[test]
fn commands_answer_as_in_redis() {
    let table = [
        ("ARSET a 1 x 12 1.50", ":3"),
        ("ARMSET a 3 0.5 10 ERROR", ":1"),
        ("ARMSET a 0 y z 1", "-ERR invalid array index"),
        ("ARSET a 18446744073709551614 y z", "-ERR array index overflow"),
        ("ARGETRANGE a 4 0", "[nil, '0.5', '12', 'x', nil]"),
        ("ARGETRANGE a 0 1000000", "-ERR range exceeds maximum of 1000000 items"),
        ("ARMGET a 10 9", "['ERROR', nil]"),
        ("ARLEN a", ":11"),
        ("ARCOUNT a", ":4"),
        ("ARSCAN a 100 0 LIMIT 2", "[[:10, 'ERROR'], [:3, '0.5']]"),
        ("AROP a 0 100 SUM", "'12.5'"),
        ("AROP a 0 100 OR", ":12"),
        ("AROP a 10 10 MAX", "nil"),
        ("ARGREP a - + MATCH err RE ^[0-9]+$ NOCASE", "[:2, :10]"),
        ("ARGREP a + - GLOB *2 RE ^1 AND WITHVALUES", "[[:2, '12']]"),
        (r"ARGREP a - + RE '\x72$' NOCASE", "[:10]"),
        (r"ARGREP a - + RE '^(\x65rror|z)$' NOCASE", "[:10]"),
        (r"ARGREP a - + RE '\x72|[yz]' NOCASE", "[:10]"),
        (r"ARGREP a - + RE '\x72+' NOCASE", "[]"),
        (r"ARGREP a - + RE '(\x72)' NOCASE", "[]"),
        (r"ARGREP a - + RE '\x72|^z' NOCASE", "[]"),
        ("ARGREP a - + RE (", "-ERR invalid regular expression: Missing ')'"),
        ("ARDEL a 1 1 7", ":1"),
        ("ARDELRANGE a 100 0", ":3"),
        ("EXISTS a", ":0"),
        ("ARINFO a", "-ERR no such key"),
        ("ARSEEK a 1", ":0"),
        ("ARRING r 3 a b c d", ":0"),
        ("ARLASTITEMS r 5", "['b', 'c', 'd']"),
        ("ARRING r 5 e", ":3"),
        ("ARGETRANGE r 0 4", "['b', 'c', 'd', 'e', nil]"),
        ("ARSEEK r 18446744073709551614", ":1"),
        ("ARINSERT r f", "'18446744073709551614'"),
        ("ARNEXT r", "nil"),
        ("ARINSERT r g", "-ERR insert index overflow"),
        ("TYPE r", "+array"),
        ("LLEN r", "-WRONGTYPE..."),
        ("ARMSET d 0 a 3 bb", ":2"),
        ("DEBUG DIGEST-VALUE d", "[+9a19d4da8f9acb43e7399dac8e0dc31b4a5c335f]"),
        ("ACL SETUSER reader on nopass ~* +@array -@write", "+OK"),
        ("AUTH reader any", "+OK"),
        ("ARGET d 3", "'bb'"),
        ("ARDEL d 3", "-NOPERM..."),
    ];
    let kinds = [Kind::Slotcore, Kind::Redis8].into_iter().filter(|kind| kind.is_there("replies of arrays"));
    kinds.for_each(|kind| check(&mut node(kind, &[]).connect(), &table));
}

#[test]
fn writes_publish_events_of_their_own_class() {
    let server = Server::slotcore(&["--notify-keyspace-events", "Kag"]);
    let mut listener = server.connect();
    listener.must("SUBSCRIBE __keyspace@0__:a");
    let writes =
        ["ARSET a 0 x", "ARMSET a 1 y", "ARINSERT a z", "ARRING a 9 z", "ARSEEK a 1", "ARDEL a 7", "ARDEL a 0"];
    server.connect().pipeline(&[&writes[..], &["ARDELRANGE a 0 9"]].concat());
    for event in ["arset", "armset", "arinsert", "arring", "arseek", "ardel", "ardelrange", "del"] {
        assert_eq!(listener.read().items()[2].text(), event);
    }
}

#[test]
fn arrays_stay_the_same_through_replicas_files_and_payloads() {
    let primary = node(Kind::Slotcore, &["--appendonly", "yes", "--aof-use-rdb-preamble", "no"]);
    let replica = node(Kind::Slotcore, &[]);
    let mut client = primary.connect();
    fill(&mut client);
    client.must("BGREWRITEAOF");
    follow(&replica, primary.port);
    settle(&primary, &replica);
    client.pipeline(&["ARDELRANGE {t}large 100 400", "ARRING {t}large 29000 a", "ARSET gone 0 a", "ARDEL gone 0"]);
    settle(&primary, &replica);
    let expected = state(&primary);
    assert_eq!(state(&replica), expected);
    assert!(holds_within(LIMIT, || client.info_number("aof_rewrite_in_progress") == 0));
    for reload in ["DEBUG LOADAOF", "DEBUG RELOAD"] {
        client.must(reload);
        assert_eq!((state(&primary), client.must("DBSIZE").integer()), (expected.clone(), 2), "{reload}");
    }
    assert!(fs::read(primary.dir.join("dump.rdb")).unwrap().starts_with(b"REDIS0014"));
    let payload = client.must("DUMP {t}large").bytes().to_vec();
    let restore = [&b"RESTORE"[..], b"{t}large", b"4102444800000", &payload, b"REPLACE", b"ABSTTL"];
    assert!(!client.cmd(&restore).is_error());
    check(&mut client, &[("COPY {t}large {t}copy", ":1"), ("RENAME {t}copy {t}large", "+OK")]);
    settle(&primary, &replica);
    assert_eq!([state(&primary), state(&replica)], [expected.as_str(); 2]);
}

#[test]
fn a_restored_array_is_recorded_as_it_came() {
    let (primary, replica) = (node(Kind::Slotcore, &[]), node(Kind::Slotcore, &[]));
    follow(&replica, primary.port);
    let mut client = primary.connect();
    client.must(&format!("ARSET a 0 {}", "x".repeat(500_000)));
    let payload = client.must("DUMP a").bytes().to_vec();
    settle(&primary, &replica);
    let offset = client.info_number("master_repl_offset");
    assert!(!client.cmd(&[&b"RESTORE"[..], b"b", b"0", &payload]).is_error());
    settle(&primary, &replica);
    assert!(client.info_number("master_repl_offset") - offset < 50_000);
    check(&mut replica.connect(), &[("ARCOUNT b", ":1")]);
}

#[test]
fn a_file_with_the_hashes_of_valkey_keeps_its_arrays() {
    let server = node(Kind::Slotcore, &["--rdb-dialect", "valkey"]);
    let mut client = server.connect();
    client.pipeline(&["HSETEX hash EX 1000 FIELDS 1 f v", "ARSET a 7 x"]);
    check(&mut client, &[("DEBUG RELOAD", "+OK"), ("ARGET a 7", "'x'")]);
    assert!(fs::read(server.dir.join("dump.rdb")).unwrap().starts_with(b"VALKEY080"));
}

#[test]
fn a_replica_without_arrays_is_cut_off_and_refused_until_they_are_gone() {
    for kind in [Kind::Redis, Kind::Valkey].into_iter().filter(|kind| kind.is_there("replicas without arrays")) {
        let [primary, replica] = [Kind::Slotcore, kind].map(|kind| node(kind, &[]));
        follow(&replica, primary.port);
        settle(&primary, &replica);
        primary.connect().pipeline(&["ARSET a 0 x", "SET later 1"]);
        assert!(holds_within(LIMIT, || replica.log().contains("keys have the type array here")), "{}", replica.log());
        primary.connect().must("ARDEL a 0");
        settle(&primary, &replica);
        check(&mut replica.connect(), &[("KEYS *", "['later']")]);
    }
}

#[test]
fn an_array_that_changes_during_a_move_arrives_with_every_change() {
    const SLOT: u16 = 15891;
    let nodes = [(); 2].map(|()| patient_node(&["--enable-debug-command", "yes"]));
    join(&[&nodes[0], &nodes[1]]);
    let [target, source] = &nodes;
    let model = node(Kind::Slotcore, &[]);
    [source, &model].into_iter().for_each(|server| fill(&mut server.connect()));
    let stop = AtomicBool::new(false);
    let mut client = Routed::new(&[source.port, target.port]);
    let mut same = model.connect();
    std::thread::scope(|scope| {
        let running = StopAtEnd(&stop);
        scope.spawn(|| {
            for number in (0..100_000).take_while(|_| !stop.load(Ordering::Relaxed)).map(|number| number.to_string()) {
                for words in [["ARINSERT", "{t}large", &number], ["ARDEL", "{t}large", &number]] {
                    assert_eq!(client.cmd("{t}large", &words).to_string(), same.cmd(&words).to_string());
                }
            }
        });
        begin_move(source, target, SLOT, SLOT);
        assert!(holds_within(LIMIT, || is_over(&last_job(source, "state"))));
        drop(running);
    });
    assert_eq!(last_job(source, "state"), "success", "{}", last_job(source, "message"));
    assert_eq!(state(target), state(&model));
}

#[test]
fn a_long_read_has_the_same_reply_in_slices_and_sees_the_array_as_it_was() {
    let server = Server::slotcore(&[]);
    let [mut reader, mut other] = [(); 2].map(|()| server.connect());
    fill(&mut other);
    let grep = format!("ARGREP {{t}}large - +{} EXACT 99.5", " RE [a-z]{9}[0-9]".repeat(20));
    let reads = [&grep, "AROP {t}large 0 99999 SUM", "ARSCAN {t}large 99999 0", "ARGETRANGE {t}large 0 99999"];
    let at_once = other.pipeline(&[&["MULTI"][..], &reads, &["EXEC"]].concat()).pop().unwrap().value;
    assert!(reader.pipeline(&reads).iter().map(|reply| &reply.value).eq(at_once.items()));
    assert_eq!(at_once.items()[0].items().len(), 100);

    other.must("CONFIG RESETSTAT");
    reader.send(&encode(&split_line(&grep)));
    assert!(holds_within(LIMIT, || other.info("cmdstat_argrep").is_some()));
    other.pipeline(&["ARDELRANGE {t}large 29000 30000", "DEL {t}large"]);
    assert_eq!(reader.read().value, at_once.items()[0]);
}

#[test]
fn patterns_have_limits_and_take_linear_time() {
    let server = Server::slotcore(&[]);
    let too_complex = "-ERR regular expression is too complex";
    let table = [
        (&*format!("ARSET a 0 {}", "a".repeat(200_000)), ":1"),
        ("ARGREP a - + RE (a*)*(a|aa)+b", "[]"),
        ("ARGREP a - + RE ((a{255}){255}){255}", too_complex),
        (&format!("ARGREP a - + RE {}a{}", "(".repeat(1000), ")".repeat(1000)), too_complex),
        (&format!("ARGREP a - + RE {}", "a".repeat(2049)), "-ERR regular expression is too long..."),
        (&format!("ARGREP a - +{}", " EXACT a".repeat(251)), "-ERR too many predicates, maximum is 250"),
        ("ARSET r 0 b ab aab", ":3"),
        ("ARGREP r - + RE ^a{2}??b", "[:0, :2]"),
    ];
    check(&mut server.connect(), &table);
}

#[test]
fn an_element_takes_little_more_than_its_bytes() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    for (value, bytes_min, bytes_max) in [("sixteen-bytes-16", 16, 19), ("1700000000000", 6, 9)] {
        client.must(&format!("ARINSERT {value}{}", format!(" {value}").repeat(10_000)));
        let bytes = client.must(&format!("MEMORY USAGE {value}")).integer();
        assert!((bytes_min * 10_000..bytes_max * 10_000).contains(&bytes), "{value}: {bytes}");
    }
}
