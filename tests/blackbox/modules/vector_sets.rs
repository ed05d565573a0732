//! Vector sets: their replies and stored forms beside those of Redis 8.8, and their way through files, replicas and moves.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::cluster::load::Routed;
use crate::cluster::migrate_slots::{begin_move, is_over, last_job};
use crate::cluster::nodes::{LIMIT, join, patient_node};
use crate::replication::nodes::{follow, node, settle};
use crate::support::client::{encode, split_line};
use crate::support::{Client, Kind, Server, StopAtEnd, check, holds_within};

const DEBUG: &[&str] = &["--enable-debug-command", "yes"];
/// The options of one set of each form. The key is the index.
const FORMS: [(&str, &str); 4] = [("", "Q8"), ("", "NOQUANT M 4"), ("", "BIN"), ("REDUCE 8", "NOQUANT")];

fn has_redis(test: &str) -> bool {
    Kind::newer_peers(test).into_iter().any(|kind| kind == Kind::Redis8)
}

/// `VALUES` with 24 numbers that follow from the seed.
fn values(seed: u64) -> String {
    let number = |index: u64| (seed * 24 + index + 1).pow(2).wrapping_mul(0x9e37_79b9_7f4a_7c15) as i64 >> 56;
    (0..24).fold("VALUES 24".to_owned(), |text, index| format!("{text} {}", number(index)))
}

/// Adds elements with these numbers to the sets `{t}0` to `{t}3`, and removes or changes some of them.
fn fill(client: &mut Client, numbers: std::ops::Range<u64>) {
    for (key, (reduce, options)) in FORMS.iter().enumerate() {
        let add = |name, seed| format!("VADD {{t}}{key} {reduce} {} {name} {options} EF 40", values(seed));
        let change = |number| match number % 5 {
            0 => format!("VREM {{t}}{key} {number}"),
            1 => add(number, number + 100_000),
            _ => format!(r#"VSETATTR {{t}}{key} {number} '{{"n":{number}}}'"#),
        };
        let lines: Vec<_> =
            numbers.clone().map(|number| add(number, number)).chain(numbers.clone().map(change)).collect();
        assert!(client.pipeline(&lines).iter().all(|reply| !reply.is_error()));
    }
}

fn digests(server: &Server) -> String {
    assert_eq!(server.connect().must("EXISTS {t}0 {t}1 {t}2 {t}3").integer(), 4);
    server.connect().must("DEBUG DIGEST-VALUE {t}0 {t}1 {t}2 {t}3").to_string()
}

/// Checks that two servers have the same elements, and that the graphs of the second find them.
fn assert_same_sets(one: &Server, other: &Server) {
    let [mut one, mut other] = [one, other].map(Server::connect);
    for key in ["{t}0", "{t}1", "{t}2", "{t}3"] {
        for line in [format!("VRANGE {key} - +"), format!("VGETATTR {key} 12"), format!("VDIM {key}")] {
            assert_eq!(one.must(&line).to_string(), other.must(&line).to_string(), "{line}");
        }
        for number in [2, 13, 104, 257] {
            check(&mut other, &[(&format!("VSIM {key} {} COUNT 1 EF 60", values(number)), &format!("['{number}']"))]);
        }
    }
}

#[test]
fn replies_are_those_of_redis() {
    if !has_redis("replies of vector sets") {
        return;
    }
    let servers = [Server::slotcore(&[]), Server::start(Kind::Redis8, &[])];
    for protocol in ["HELLO 2", "HELLO 3"] {
        let mut clients = servers.each_ref().map(Server::connect);
        clients.iter_mut().for_each(|client| drop(client.pipeline(&[protocol, "FLUSHALL"])));
        for line in include_str!("vector_sets.txt").lines() {
            let [ours, theirs] = clients.each_mut().map(|client| client.line(line).to_string());
            assert_eq!(ours, theirs, "{protocol}: {line}");
        }
        for (seed, form) in (0..30).zip(["Q8", "NOQUANT", "BIN"].into_iter().cycle()) {
            let vector = values(seed).replace(" -", " -0.");
            let lines =
                [format!("VADD {form} {vector} e {form}"), format!("VEMB {form} e RAW"), format!("VEMB {form} e")];
            let [ours, theirs] = clients
                .each_mut()
                .map(|client| Vec::from_iter(client.pipeline(&lines).iter().map(|reply| reply.to_string())));
            assert_eq!(ours, theirs, "{}", lines[0]);
        }
        for expression in include_str!("vector_filters.txt").lines() {
            let words = ["VSIM", "f", "ELE", "x", "FILTER", expression];
            let [ours, theirs] = clients.each_mut().map(|client| client.cmd(&words).to_string());
            assert_eq!(ours, theirs, "{expression}");
        }
    }
}

#[test]
fn redis_and_slotcore_replicate_each_other() {
    if !has_redis("replicas with vector sets") {
        return;
    }
    for kinds in [[Kind::Slotcore, Kind::Redis8], [Kind::Redis8, Kind::Slotcore]] {
        let [primary, replica] = kinds.map(|kind| node(kind, &[]));
        fill(&mut primary.connect(), 0..250);
        follow(&replica, primary.port);
        settle(&primary, &replica);
        fill(&mut primary.connect(), 250..300);
        settle(&primary, &replica);
        assert_same_sets(&primary, &replica);
    }
}

#[test]
fn a_replica_without_vector_sets_is_refused() {
    let primary = node(Kind::Slotcore, &[]);
    let replica = node(Kind::Redis, &[]);
    primary.connect().must("VADD v VALUES 1 1 a");
    follow(&replica, primary.port);
    assert!(holds_within(LIMIT, || replica.log().contains("keys have the type vectorset here")), "{}", replica.log());
}

#[test]
fn sets_stay_the_same_through_replicas_files_and_payloads() {
    let primary = node(Kind::Slotcore, &[DEBUG, &["--appendonly", "yes", "--aof-use-rdb-preamble", "no"]].concat());
    let replica = node(Kind::Slotcore, DEBUG);
    let mut client = primary.connect();
    fill(&mut client, 0..600);
    client.must("BGREWRITEAOF");
    follow(&replica, primary.port);
    fill(&mut client, 600..700);
    settle(&primary, &replica);
    let expected = digests(&primary);
    assert_eq!(digests(&replica), expected);
    assert_same_sets(&primary, &replica);
    assert!(holds_within(LIMIT, || client.info_number("aof_rewrite_in_progress") == 0));
    for reload in ["DEBUG LOADAOF", "DEBUG RELOAD"] {
        client.must(reload);
        assert_eq!(digests(&primary), expected, "{reload}");
    }
    let payload = client.must("DUMP {t}1").bytes().to_vec();
    assert!(!client.cmd(&[&b"RESTORE"[..], b"{t}1", b"0", &payload, b"REPLACE"]).is_error());
    assert_eq!(client.must("DUMP {t}1").bytes(), payload);
    check(&mut client, &[("COPY {t}0 {t}copy", ":1"), ("RENAME {t}copy {t}0", "+OK"), ("TYPE {t}0", "+vectorset")]);
    assert_eq!(digests(&primary), expected);
    assert!((60_000..400_000).contains(&client.must("MEMORY USAGE {t}0").integer()));
    client.must("VSETATTR {t}0 2 other");
    assert_ne!(digests(&primary), expected);
    check(&mut client, &[("UNLINK {t}0 {t}1 {t}2 {t}3", ":4")]);
    assert!(holds_within(LIMIT, || client.info_number("lazyfree_pending_objects") == 0));
}

#[test]
fn sets_that_change_during_a_move_arrive_with_every_change() {
    const SLOT: u16 = 15891;
    let nodes = [(); 2].map(|()| patient_node(DEBUG));
    join(&[&nodes[0], &nodes[1]]);
    let [target, source] = &nodes;
    let model = node(Kind::Slotcore, DEBUG);
    [source, &model].into_iter().for_each(|server| fill(&mut server.connect(), 0..800));
    let stop = AtomicBool::new(false);
    let mut client = Routed::new(&[source.port, target.port]);
    let mut same = model.connect();
    std::thread::scope(|scope| {
        let running = StopAtEnd(&stop);
        scope.spawn(|| {
            for number in (0..100_000).take_while(|_| !stop.load(Ordering::Relaxed)) {
                for line in [format!("VADD {{t}}0 {} new{number}", values(number)), format!("VREM {{t}}0 {number}")] {
                    let words: Vec<&str> = line.split(' ').collect();
                    assert_eq!(client.cmd("{t}0", &words).to_string(), same.cmd(&words).to_string());
                }
            }
        });
        begin_move(source, target, SLOT, SLOT);
        assert!(holds_within(LIMIT, || is_over(&last_job(source, "state"))));
        drop(running);
    });
    assert_eq!(last_job(source, "state"), "success", "{}", last_job(source, "message"));
    assert_eq!(digests(target), digests(&model));
}

#[test]
fn a_set_that_is_larger_than_any_request_moves() {
    let limits = ["--proto-max-bulk-len", "1mb", "--client-query-buffer-limit", "1mb"];
    let nodes = [(); 2].map(|()| patient_node(&limits));
    join(&[&nodes[0], &nodes[1]]);
    let [target, source] = &nodes;
    let add = |number| {
        format!("VADD {{t}}0 {} {number} SETATTR '{{\"a\":\"{}\"}}'", values(number), values(number).repeat(2000))
    };
    source.connect().pipeline(&Vec::from_iter((0..20).map(add)));
    source.connect().must("CONFIG SET rdbcompression no");
    assert!(source.connect().must("DUMP {t}0").bytes().len() > 2 << 20);
    begin_move(source, target, 15891, 15891);
    assert!(holds_within(LIMIT, || is_over(&last_job(source, "state"))));
    assert_eq!(last_job(source, "state"), "success", "{}", last_job(source, "message"));
    check(&mut target.connect(), &[("VCARD {t}0", ":20")]);
}

#[test]
fn a_filter_finds_the_copy_of_a_vector_and_has_a_limited_depth() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    let add = |name: &str, seed, tenant| format!(r#"VADD s {} {name} EF 32 SETATTR '{{"t":{tenant}}}'"#, values(seed));
    client.pipeline(&Vec::from_iter((0..400).map(|seed| add(&format!("e{seed}"), seed, seed % 20))));
    client.must(&add("copy", 0, 1));
    check(client, &[(&format!("VSIM s {} COUNT 1 FILTER '.t == 1' FILTER-EF 50", values(0)), "['copy']")]);
    for (depth, is_refused) in [(256, false), (257, true)] {
        let filter = vec![".t"; depth].join("**");
        assert_eq!(client.line(&format!("VSIM s ELE copy FILTER {filter}")).is_error(), is_refused);
    }
}

#[test]
fn rights_limits_and_random_members() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    fill(&mut client, 0..100);
    for (count, length, distinct_max) in [(5, 5, 5), (70, 70, 70), (500, 80, 80), (-500, 500, 80)] {
        let reply = client.must(&format!("VRANDMEMBER {{t}}0 {count}"));
        let names: std::collections::BTreeSet<_> = reply.items().iter().map(|name| name.text()).collect();
        assert_eq!(reply.items().len(), length);
        assert!(names.len() == distinct_max || count < 0 && names.len() > 60);
    }
    let vector = "abcd".repeat(5000);
    let table = [
        (&*format!("VADD wide REDUCE 4000 FP32 {vector} a"), "-ERR the dimensions before and after REDUCE..."),
        (
            &format!("VSIM {{t}}0 ELE 2 FILTER {}", "1".repeat(1 << 21)),
            "-ERR a FILTER expression may have at most 1 MiB",
        ),
        ("VRANDMEMBER {t}0 -9223372036854775808", "-ERR value is out of range"),
        ("VSIM {t}0 ELE 2 EF 10 FILTER .n==77", "['77']"),
        ("VADD a VALUES 3 1 2 3 x", ":1"),
        ("VADD a VALUES 3 -1 2 0.5 y SETATTR {}", ":1"),
        ("VLINKS a x WITHSCORES", "[['y', '0.7649674415588379']]"),
        (
            "VINFO a",
            "[+quant-type, +int8, +hnsw-m, :16, +vector-dim, :3, +projection-input-dim, :0, +size, :2, +max-level, :0, \
             +attributes-count, :1, +vset-uid, :0, +hnsw-max-node-uid, :2]",
        ),
        ("ACL SETUSER reader on nopass ~* +@vectorset -@write", "+OK"),
        ("AUTH reader any", "+OK"),
        ("VCARD {t}0", ":80"),
        ("VREM {t}0 2", "-NOPERM..."),
    ];
    check(&mut client, &table);
}

#[test]
fn a_long_search_runs_in_slices_and_sees_the_set_as_it_was() {
    let server = Server::slotcore(&[]);
    let [mut reader, mut other] = [(); 2].map(|()| server.connect());
    let add = |number| format!(r#"VADD set {} {number} EF 10 SETATTR '{{"n":{number}}}'"#, values(number));
    other.pipeline(&Vec::from_iter((0..2000).map(add)));
    let filter = format!(".n % 2 == 0{}", " and .n >= 0".repeat(200));
    let searches =
        ["TRUTH", "EF 600"].map(|way| format!("VSIM set {} COUNT 600 WITHSCORES {way} FILTER '{filter}'", values(1)));
    let at_once = other.pipeline(&["MULTI", &searches[0], &searches[1], "EXEC"]).pop().unwrap().value;
    assert_eq!(at_once.items()[0].items().len(), 1200);
    let replies = reader.pipeline(&[&searches[0], "PING", &searches[1]]);
    assert_eq!([&replies[0].value, &replies[2].value], [&at_once.items()[0], &at_once.items()[1]]);

    other.must("CONFIG SET search-timeout 1");
    check(&mut reader, &[(&searches[0], "-ERR Timeout limit was reached")]);
    other.pipeline(&["CONFIG SET search-timeout 0", "CONFIG RESETSTAT"]);
    reader.send(&encode(&split_line(&searches[0])));
    assert!(holds_within(LIMIT, || other.info("cmdstat_vsim").is_some()));
    other.pipeline(&["VREM set 2", "DEL set"]);
    assert_eq!(reader.read().value, at_once.items()[0]);
}
