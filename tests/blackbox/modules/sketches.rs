//! Top-k sketches and t-digests. `sketches.txt` has replies of Redis 8.8 with Bloom 2.8.2.

use slotcore::persistence::rdb::Checksum;

use super::replies::replay;
use super::write;
use crate::cluster::load::Routed;
use crate::cluster::migrate_slots::{begin_move, is_over, last_job};
use crate::cluster::nodes::{LIMIT, join, patient_node, wait_until_loaded};
use crate::replication::nodes::{follow, node, pair, settle};
use crate::support::events::{ALL_EVENTS, check_published};
use crate::support::{Kind, Server, check, holds_within};

/// The slot of the tag.
const SLOT: u16 = 15891;

/// Stores a module's value, which is given without its type byte.
fn restore(server: &Server, key: &str, value: &[u8]) {
    let mut payload = [b"\x07", value, b"\x0a\0"].concat();
    payload.extend(Checksum::of(&payload).to_le_bytes());
    assert_eq!(server.connect().cmd(&[b"RESTORE", key.as_bytes(), b"0", &payload]).to_string(), "+OK");
}

fn value_of_redis(name: &str) -> Vec<u8> {
    std::fs::read(format!("tests/fuzz/corpus/module_value/{name}")).expect("a stored value")
}

/// In the small sketch, most additions depend on chance. The other one and the large digest are stored in parts.
fn create(server: &Server) {
    let commands = [
        "TOPK.RESERVE {t}small 3 2 2 0.9",
        "TOPK.RESERVE {t}top 3000 40000 2 0.9",
        "TDIGEST.CREATE {t}digest COMPRESSION 10",
    ];
    write(server, &commands);
    // The compression follows the id of the type and a tag. Only a loaded digest can have such a high one.
    let mut value = value_of_redis("t_digest_of_one");
    value[10..18].copy_from_slice(&100_000f64.to_le_bytes());
    restore(server, "{t}large", &value);
}

fn numbers(range: std::ops::Range<u32>, modulus: u32) -> String {
    range.map(|number| format!(" {}", number * 7919 % modulus)).collect()
}

/// Writes to all sketches, with reads between them.
fn round(number: u32) -> Vec<String> {
    let (few, many) = (numbers(number..number + 40, 7), numbers(number * 2500..(number + 1) * 2500, 100_003));
    vec![
        format!("TOPK.ADD {{t}}small{few}"),
        format!("TOPK.INCRBY {{t}}small {number} 30"),
        format!("TOPK.ADD {{t}}top{few}"),
        format!("TDIGEST.ADD {{t}}digest{few}"),
        "TDIGEST.QUANTILE {t}digest 0.5".to_owned(),
        format!("TDIGEST.ADD {{t}}large{many}"),
        "TDIGEST.MERGE {t}sum 1 {t}digest".to_owned(),
    ]
}

fn write_rounds(server: &Server, rounds: std::ops::Range<u32>) {
    let lines = Vec::from_iter(rounds.flat_map(round));
    write(server, &Vec::from_iter(lines.iter().map(String::as_str)));
}

fn payloads(server: &Server) -> [Vec<u8>; 5] {
    let mut client = server.connect();
    ["small", "top", "digest", "large", "sum"].map(|key| client.must(&format!("DUMP {{t}}{key}")).bytes().to_vec())
}

#[test]
fn sketch_commands_reply_as_in_redis() {
    replay(include_str!("sketches.txt"));
}

#[test]
fn a_refused_command_changes_nothing_and_sizes_have_limits() {
    let server = Server::slotcore(&[]);
    let table = [
        ("TOPK.RESERVE k 100001", "-TopK: invalid k"),
        ("TOPK.RESERVE k 1 4294967296 1 0.9", "-TopK: invalid width"),
        ("TOPK.RESERVE k 1 1 1001 0.9", "-TopK: invalid depth"),
        ("TOPK.RESERVE k 100000", "+OK"),
        ("TOPK.INCRBY k a 1 b 100001", "-TopK: increment must be..."),
        ("TOPK.INCRBY k a 1 b -1", "-TopK: increment must be..."),
        ("TOPK.LIST k", "[]"),
        ("TDIGEST.CREATE d COMPRESSION 10001", "-ERR T-Digest: compression parameter must be at most 10000"),
        ("TDIGEST.CREATE d", "+OK"),
        ("TDIGEST.ADD d 5 x", "-ERR T-Digest: error parsing val parameter"),
        ("TDIGEST.MIN d", "'nan'"),
        ("TDIGEST.ADD d 5", "+OK"),
        ("EXPIRE d 1000", ":1"),
        ("TDIGEST.CDF d 4 5 6", "['0', '0.5', '1']"),
        (
            "TDIGEST.INFO d",
            "[+Compression, :100, +Capacity, :610, +Merged nodes, :1, +Unmerged nodes, :0, +Merged weight, :1, \
             +Unmerged weight, :0, +Observations, :1, +Total compressions, :1, +Memory usage, :80]",
        ),
        (r#"EVAL "for i = 1, 53 do redis.call('TDIGEST.MERGE', KEYS[1], 1, KEYS[1]) end" 1 d"#, "nil"),
        ("TTL d", ":-1"),
        ("TDIGEST.MERGE d 1 d", "-ERR T-Digest: overflow detected"),
        ("TDIGEST.ADD d 6", "-ERR T-Digest: overflow detected"),
        ("TDIGEST.RANK d 6", "[:9007199254740992]"),
        ("ACL SETUSER reader on nopass ~* +@topk -@write", "+OK"),
        ("AUTH reader any", "+OK"),
        ("TOPK.COUNT k a", "[:0]"),
        ("TOPK.ADD k a", "-NOPERM..."),
        ("TDIGEST.MIN d", "-NOPERM..."),
    ];
    check(&mut server.connect(), &table);
}

#[test]
fn a_digest_with_more_centroids_than_its_capacity_loads() {
    // Values to add, or M to merge the digest into itself.
    const STEPS: &str = "1 2 3; 1; 5 -4; -5 0; 4; -1 -7; M; -9 6 0 -2; M; M; 3 -12 14; M; -11 14; M; M; M; M; M; 17 14 -5; -21 2; -19; M; \
        M; M; 9 5 -22; M; 12 13 -10; -2 -29 7; M; 16 6; M; M; M; 36 29 -31; M; -39 16; M; -32 29 13; -8; M; M; \
        M; -44 -39 45 -14; -47; M; M; M; -34 21; M; M; M; 6 -15 -42 -51; M; -8 -10 18; M; M; M; 23; M; 36 -32 33 \
        -35; -32 57; M; 25; -5 -1; -10 36 64; -23 -23 25 47; M; M; 62 -46; 72 12 1 53; -58 -17 -1 -6; M; M";
    let server = Server::slotcore(&["--enable-debug-command", "yes"]);
    let mut client = server.connect();
    client.must("TDIGEST.CREATE t COMPRESSION 1");
    for step in STEPS.split("; ") {
        client.must(&if step == "M" { "TDIGEST.MERGE t 1 t".to_owned() } else { format!("TDIGEST.ADD t {step}") });
    }
    let info = ("TDIGEST.INFO t", "[+Compression, :1, +Capacity, :16, +Merged nodes, :17, ...");
    check(&mut client, &[info, ("DEBUG RELOAD", "+OK"), info]);
}

#[test]
fn a_long_list_is_complete_and_in_order() {
    let server = Server::slotcore(&[]);
    let counts: String = (1..=3000).map(|number| format!(" {number} {number}")).collect();
    write(&server, &["TOPK.RESERVE k 3000 200000 4 0.9", &format!("TOPK.INCRBY k{counts}")]);
    let list = server.connect().must("TOPK.LIST k");
    assert!(list.items().iter().map(|item| item.text()).eq((1..=3000).rev().map(|number| number.to_string())));
}

#[test]
fn writes_to_sketches_publish_events() {
    let rows = [
        ("TOPK.RESERVE k 1", "new:k topk.reserve:k", 1),
        ("TOPK.ADD k a", "topk.add:k", 1),
        ("TDIGEST.CREATE d", "new:d tdigest.create:d", 1),
        ("TDIGEST.ADD d 1", "tdigest.add:d", 1),
        ("TDIGEST.CDF d 1", "", 0),
        ("TDIGEST.MERGE e 1 d", "new:e tdigest.merge:e", 1),
        ("TDIGEST.RESET d", "tdigest.reset:d", 1),
    ];
    check_published(&Server::slotcore(ALL_EVENTS), &rows);
}

/// The values are what Bloom 2.8.2 has stored, and the replies are its own but for the single observation, which it loses.
#[test]
fn sketches_of_redis_load_and_go_on_counting() {
    let server = Server::slotcore(&[]);
    for key in ["top_k", "t_digest", "t_digest_of_one"] {
        restore(&server, key, &value_of_redis(key));
    }
    let table = [
        ("TOPK.INCRBY top_k foo 2 x 1 y 9", "[nil, nil, 'x']"),
        ("TOPK.LIST top_k WITHCOUNT", "['y', :9, 'foo', :5, 'hello', :2]"),
        ("TDIGEST.QUANTILE t_digest 0 0.25 0.5 1", "['1', '5.5', '10.5', '20']"),
        ("TDIGEST.BYRANK t_digest_of_one 0 1", "['5', 'inf']"),
    ];
    check(&mut server.connect(), &table);
}

#[test]
fn replicas_and_restarted_nodes_stay_equal_to_the_bit() {
    let (primary, early) = pair(Kind::Slotcore, Kind::Slotcore, &[]);
    let (late, mut restarted) = (node(Kind::Slotcore, &[]), node(Kind::Slotcore, &["--appendonly", "yes"]));
    for server in [&primary, &restarted] {
        create(server);
        write_rounds(server, 0..3);
    }
    follow(&late, primary.port);
    settle(&primary, &late);
    write(&late, &["TDIGEST.RANK {t}digest 3", "TDIGEST.TRIMMED_MEAN {t}large 0 1", "TOPK.LIST {t}small"]);
    restarted.restart();
    wait_until_loaded(&restarted);
    write(&restarted, &["DEBUG RELOAD"]);
    [&primary, &restarted].into_iter().for_each(|server| write_rounds(server, 3..6));
    [&early, &late].into_iter().for_each(|replica| settle(&primary, replica));
    assert!([&early, &late, &restarted].into_iter().all(|server| payloads(server) == payloads(&primary)));
    assert!(payloads(&primary)[3].len() > 64 << 10);
}

#[test]
fn sketches_that_change_during_a_move_arrive_with_every_change() {
    let nodes = [(); 2].map(|()| patient_node(&[]));
    join(&[&nodes[0], &nodes[1]]);
    let ([target, source], model) = (&nodes, node(Kind::Slotcore, &[]));
    for server in [source, &model] {
        create(server);
        write_rounds(server, 0..3);
    }
    let (mut client, mut same) = (Routed::new(&[source.port, target.port]), model.connect());
    begin_move(source, target, SLOT, SLOT);
    let mut number = 0;
    let has_ended = holds_within(LIMIT, || {
        number += 1;
        let item = number.to_string();
        for (command, key) in [("TOPK.ADD", "{t}small"), ("TOPK.ADD", "{t}top"), ("TDIGEST.ADD", "{t}large")] {
            let words = [command, key, &item];
            assert_eq!(client.cmd(key, &words).to_string(), same.cmd(&words).to_string());
        }
        is_over(&last_job(source, "state"))
    });
    assert!(has_ended && last_job(source, "state") == "success", "{}", last_job(source, "message"));
    assert!(payloads(target) == payloads(&model));
}
