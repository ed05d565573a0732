//! A replica applies what its primary has accepted, also where a client would be refused.

use crate::replication::fake::FakePrimary;
use crate::replication::nodes::{SYNC_LIMIT, follow, node};
use crate::support::client::{encode, split_line};
use crate::support::{Kind, check, holds_within};

/// Runs `before` and `line` as a client, whose `line` must fail. Then a replica gets both, and must give `expected` for `read`, also
/// after it has stored and loaded its keys.
fn check_rows(rows: &[[&str; 4]]) {
    let server = node(Kind::Slotcore, &[]);
    let client = &mut server.connect();
    let mut stream = Vec::new();
    for [before, line, ..] in rows {
        before.split_terminator(';').for_each(|line| drop(client.must(line)));
        assert!(client.line(line).to_string().trim_start_matches('[').starts_with('-'), "{line:.60}");
        stream.extend(before.split_terminator(';').chain([*line]).flat_map(|line| encode(&split_line(line))));
    }
    let primary = FakePrimary::start();
    follow(&server, primary.port);
    let mut link = primary.synchronised("key", "value", 0);
    link.send(&[stream, encode(&split_line("SET end 1"))].concat());
    assert!(holds_within(SYNC_LIMIT, || client.line("GET end").to_string() == "'1'"), "{}", server.log());
    for step in ["REPLICAOF NO ONE", "DEBUG RELOAD"] {
        client.must(step);
        rows.iter().for_each(|[.., read, expected]| check(client, &[(read, expected)]));
    }
}

#[test]
fn a_replica_applies_the_series_of_its_primary() {
    let labels = String::from_iter((0..1100).map(|number| format!(" n{number} v")));
    let long_label = format!("TS.CREATE j LABELS long {} after 1", "x".repeat(70_000));
    let rules =
        String::from_iter((0..256).map(|n| format!("TS.CREATE {{r}}{n};TS.CREATERULE r {{r}}{n} AGGREGATION min 5;")));
    let trimmed = "TS.CREATE l RETENTION 5;TS.CREATE m;TS.CREATERULE l m AGGREGATION sum 10;TS.MADD l 1 1 l 8 2 l 11 4";
    check_rows(&[
        ["", r#"TS.ADD a 1 "21.5\n""#, "TS.GET a", "[:1, +21.5]"],
        [
            "TS.CREATE b",
            "TS.MADD b 1 1.2.3 b 2 0x10 b 3 -1e2x",
            "TS.RANGE b - +",
            "[[:1, +1.2], [:2, +0], [:3, +-100]]",
        ],
        ["TS.ADD c 1 1", "TS.ADD c 1 2", "TS.GET c", "[:1, +2]"],
        ["TS.ADD d 100 1 RETENTION 5", "TS.ADD d 1 2", "TS.RANGE d - +", "[[:100, +1]]"],
        ["TS.ADD e 99999999999999 1", "TS.INCRBY e 2", "TS.GET e", "[:99999999999999, +3]"],
        ["", "TS.INCRBY f 2 TIMESTAMP -5", "TS.GET f", "[:0, +2]"],
        ["TS.ADD g 1 nan", "TS.INCRBY g 2 TIMESTAMP 2", "TS.GET g", "[:2, +NaN]"],
        ["", "TS.CREATE h CHUNK_SIZE 50 LABELS odd a,b empty ''", "TS.QUERYINDEX odd=a,b", "['h']"],
        ["", &format!("TS.CREATE i LABELS{labels}"), "TS.QUERYINDEX n1099=v", "['i']"],
        ["", &long_label, "TS.QUERYINDEX after=1", "['j']"],
        ["", "TS.ALTER n LABELS lacked 1", "TS.QUERYINDEX lacked=1", "['n']"],
        ["", "TS.DEL o 1 2", "EXISTS o", ":0"],
        ["", "TS.DELETERULE b o", "EXISTS b o", ":1"],
        ["", "TS.CREATERULE p q AGGREGATION sum 5", "EXISTS p q", ":2"],
        [trimmed, "TS.DEL l 8 8", "TS.GET m", "[:0, +3]"],
        [
            &format!("TS.CREATE r;TS.CREATE s;{rules}"),
            "TS.CREATERULE r s AGGREGATION min 5",
            "TS.CREATERULE a s AGGREGATION min 5",
            "-ERR TSDB: the destination key already has a src rule",
        ],
    ]);
}

#[test]
fn a_replica_applies_the_sketches_and_suggestions_of_its_primary() {
    check_rows(&[
        ["", "TOPK.RESERVE a 100001", "TOPK.INFO a", "[+k, :100001, ..."],
        ["", "TOPK.RESERVE b 5 8 2000 0.9", "TOPK.INFO b", "[+k, :5, +width, :8, +depth, :2000, ..."],
        ["", "TDIGEST.CREATE c COMPRESSION 20000", "TDIGEST.INFO c", "[+Compression, :20000, ..."],
        ["TDIGEST.CREATE d", "TDIGEST.MERGE d 1 d COMPRESSION 30000", "TDIGEST.INFO d", "[+Compression, :30000, ..."],
        ["", "FT.SUGADD e text 1e300", "FT.SUGGET e t", "['text']"],
        ["", &format!("FT.SUGADD f {} 1", "x".repeat(20_000)), "FT.SUGLEN f", ":0"],
        ["BF.INSERT g E 3 ITEMS a;BF.INSERT h Nx C 1 ITEMS a", "BF.ADD h b", "BF.INFO g EXPANSION", "[:3]"],
    ]);
}

#[test]
fn a_replica_applies_the_long_json_paths_of_its_primary() {
    let indexes = format!("$[{}]", vec!["1"; 70_000].join(","));
    let nested = format!("$[?({}@>1{})]", "(".repeat(250), ")".repeat(250));
    check_rows(&[
        ["JSON.SET a $ [1,2]", &format!("JSON.SET a {indexes} 3"), "JSON.GET a", "'[1,3]'"],
        ["JSON.SET b $ [1,2]", &format!("JSON.NUMINCRBY b {nested} 3"), "JSON.GET b", "'[1,5]'"],
        ["JSON.SET c $ [1,2]", &format!("JSON.DEL c ${}", "[0]".repeat(600)), "JSON.GET c", "'[1,2]'"],
        ["JSON.SET d $ [1,2]", &format!("JSON.MSET d {nested} 4"), "JSON.GET d", "'[1,4]'"],
    ]);
}
