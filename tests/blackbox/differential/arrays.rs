//! Random requests of arrays: their replies, and what they leave in replicas and files.

use std::fs;

use super::generate::Compare::{Exact, SameType};
use super::generate::{Generator, Row};
use super::{run, scan, seed};
use crate::replication::nodes::{follow, node, settle};
use crate::support::client::encode;
use crate::support::random::Random;
use crate::support::{Kind, Server};

const COMMANDS_DEFAULT: u64 = 20_000;

/// `<array>` is a key that mostly holds an array. [`word`] has the other words.
const ROWS: &[Row] = &[
    (10, "ARSET <array> <index> {<item>|<item>+|<item>+ <item>+ <item>+}", Exact),
    (6, "ARMSET <array> <index> <item> [<index> <item>]", Exact),
    (8, "ARINSERT <array> <item>+", Exact),
    (6, "ARRING <array> {5|5|12|12|40|1|300|<int>} <item>+", Exact),
    (3, "ARSEEK <array> <index>", Exact),
    (4, "ARDEL <array> <index>+", Exact),
    (2, "ARDELRANGE <array> <index> <index> [<index> <index>]", Exact),
    (3, "ARGET <array> <index>", Exact),
    (2, "ARMGET <array> <index>+", Exact),
    (4, "{ARLEN|ARCOUNT|ARNEXT} <array>", Exact),
    (4, "ARGETRANGE <array> <index> <index>", Exact),
    (4, "ARSCAN <array> <index> <index> [LIMIT <int_small>]", Exact),
    (5, "ARLASTITEMS <array> <int_small> [REV]", Exact),
    (12, "AROP <array> <index> <index> {SUM|SUM|MIN|max|AND|OR|XOR|USED|MATCH <item>|<word>}", Exact),
    (12, "ARGREP <array> {-|-|+|<index>} {+|+|-|<index>} RE <regex> [NOCASE|WITHVALUES]", Exact),
    (
        8,
        "ARGREP <array> {-|+|<index>} {+|-|<index>} {EXACT <item>|MATCH <item>|MATCH 1|GLOB <glob>} \
         [AND RE <regex>|OR MATCH a|GLOB *5*|AND] [NOCASE|WITHVALUES|LIMIT <int_small>]",
        Exact,
    ),
    // The layout in memory is each server's own.
    (1, "ARINFO <array> [FULL]", SameType),
    (2, "{COPY <array> <array> REPLACE|RENAME <array> <array>|TYPE <array>|OBJECT ENCODING <array>}", Exact),
    (1, "{DEL <array>|PEXPIREAT <array> 4102444800000|HELLO 2|HELLO 3|SET <key> a}", SameType),
];

const EDGE_INDEXES: &[&str] = &[
    "4095",
    "4096",
    "2000000",
    "9223372036854775807",
    "9223372036854775808",
    "18446744073709551613",
    "18446744073709551614",
    "18446744073709551615",
    "-1",
    "+3",
    "007",
    "x",
    "",
];

/// None has a zero byte, before which `$` matches in Redis.
const ITEMS: &[&str] = &[
    "a",
    "A",
    "ab",
    "aB c",
    "abcdefg",
    "abcdefgh",
    "a\nb",
    "a.b",
    "x_1]",
    "é",
    "",
    "-0.0",
    "1e3",
    "0x10",
    "inf",
    "-inf",
    "1e30",
    "1e-7",
    "2305843009213693951",
    "2305843009213693952",
    "-9223372036854775808",
    "9223372036854775807.5",
];

/// Patterns are made of these. No alternative is empty: Redis then misses matches if another one has only `^` and `$`.
const REGEX_PARTS: &[&str] = &[
    "a",
    "b",
    "B",
    "1",
    "5",
    ".",
    ".",
    "^",
    "$",
    "|b",
    "a*",
    ".+",
    "1?",
    "5{2}",
    "[0-9]{1,3}",
    "(a|5)",
    "(?:b.)+",
    "(?i)",
    "[a-c]",
    "[^0-9]",
    "[]x]",
    "[\\d]",
    "[.-]",
    "[[:upper:]]",
    "\\d",
    "\\w",
    "\\s",
    "\\.",
    "\\x61",
    "\\n",
    "é",
];
const INVALID_REGEXES: &[&str] =
    &["", "(a", "[a", "[b-a]", "[[:x:]]", "a**", "a{", "a{2,1}", "a{256}", "a\\", "(a)\\1"];

/// Fills in `<index>`, `<item>` and `<regex>`.
pub fn word(random: &mut Random, token: &str) -> Option<String> {
    Some(match (token, random.below(20)) {
        ("<index>", 0) => random.pick(EDGE_INDEXES).to_owned(),
        ("<index>", 1) => random.below(700).to_string(),
        ("<index>", _) => random.below(30).to_string(),
        ("<item>", ..6) => random.pick(ITEMS).to_owned(),
        ("<item>", 6) => "long ".repeat(random.index(2500)),
        ("<item>", 7..13) => (random.below(u64::MAX).cast_signed() >> random.below(64)).to_string(),
        ("<item>", 13..16) => format!("{:?}", (random.below(4000) as f64 - 2000.0) / 16.0),
        ("<item>", _) => format!("{}.{}", random.below(100), random.below(1000)),
        ("<regex>", 0) => random.pick(INVALID_REGEXES).to_owned(),
        ("<regex>", count) => (0..=count % 4).map(|_| random.pick(REGEX_PARTS)).collect(),
        _ => return None,
    })
}

#[test]
fn arrays_answer_as_in_redis_8() {
    if Kind::Redis8.is_there("arrays_answer_as_in_redis_8") {
        run(Kind::Redis8, false, &[ROWS], COMMANDS_DEFAULT);
        run(Kind::Redis8, true, &[ROWS], COMMANDS_DEFAULT);
    }
}

/// Each key with its payload and its expiry. The payloads of arrays are equal to the bit if nothing is compressed.
fn contents(server: &Server) -> Vec<String> {
    let mut client = server.connect();
    client.must("CONFIG SET rdbcompression no");
    let mut lines = Vec::new();
    for key in scan(&mut client, "TYPE array") {
        let replies = [&b"DUMP"[..], b"PEXPIRETIME"].map(|name| client.cmd(&[name, &key]).to_string());
        lines.push(format!("{} {replies:?}", key.escape_ascii()));
    }
    client.must("CONFIG SET rdbcompression yes");
    lines
}

#[test]
fn redis_8_and_slotcore_replicate_each_other_and_load_each_others_files() {
    if !Kind::Redis8.is_there("redis_8_and_slotcore_replicate_each_other_and_load_each_others_files") {
        return;
    }
    println!("SLOTCORE_DIFF_SEED={}", seed());
    let mut generator = Generator::new(seed(), false);
    generator.families = &[ROWS];
    for kinds in [[Kind::Slotcore, Kind::Redis8], [Kind::Redis8, Kind::Slotcore]] {
        let [primary, replica] = kinds.map(|kind| node(kind, &[]));
        let mut client = primary.connect();
        client.must(&format!("ARINSERT large{}", " 1 2.5 a-longer-text".repeat(5000)));
        for round in 0..5 {
            for request in (0..500).flat_map(|_| generator.next()) {
                client.send(&encode(&request.args));
                client.read();
            }
            if round == 0 {
                follow(&replica, primary.port);
                settle(&primary, &replica);
                // A replica that comes before the cores have reported their first array needs a second attempt.
                assert!(client.info_number("sync_full") <= 2);
                client.must("CONFIG RESETSTAT");
            }
            settle(&primary, &replica);
            assert_eq!(contents(&replica), contents(&primary), "{kinds:?}");
        }
        assert_eq!(client.info_number("sync_full"), 0);
        client.must("SAVE");
        let reader = node(kinds[1], &[]);
        fs::copy(primary.dir.join("dump.rdb"), reader.dir.join("dump.rdb")).unwrap();
        reader.connect().must("DEBUG RELOAD NOSAVE");
        assert_eq!(contents(&reader), contents(&primary), "{kinds:?}");
    }
}
