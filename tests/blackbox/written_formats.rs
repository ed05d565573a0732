//! A change of a stored format needs a new version, so that apt and Helm see an upgrade and operators can tell nodes apart.
//!
//! `tests/fixtures/written/MAJOR.MINOR.txt` describes what each version writes for the same commands. These files never
//! change: if this test fails, raise the second number of the version, add its file, and add a fixture to `stored_formats`.

use std::fmt::Write as _;
use std::fs;

use crate::cluster::nodes::node;
use crate::cluster_one_node::own_all_slots;
use crate::support::client::encode;
use crate::support::{Kind, aof};

/// Each makes or changes the key that is its second word. `LONG` is a text that forces the large encoding. No value has
/// more than one element in a hash table, whose order is random.
const COMMANDS: &[&str] = &[
    "SET text hello PXAT 4102444800000",
    "INCRBY number 70000",
    "INCRBYFLOAT float 1.5",
    "SET compressed LONG",
    "RPUSH list a 1 LONG",
    "SADD integers 1 70000",
    "SADD set a b",
    "SADD large-set LONG",
    "HSET hash f v g 1",
    "HSET large-hash f LONG",
    "HSET expiring f v g w",
    "HPEXPIREAT expiring 4102444800000 FIELDS 1 f",
    "ZADD zset 1.5 a 2 b",
    "ZADD large-zset 1 LONG",
    "XADD stream 1-1 f v",
    "XADD stream 2-1 f w",
    "XDEL stream 1-1",
    "PFADD estimate a b",
    "JSON.SET document $ [1,1.5,null,{}]",
    "JSON.ARRAPPEND document $ true",
    "BF.RESERVE bloom 0.1 4",
    "BF.ADD bloom a",
    "CF.RESERVE cuckoo 4",
    "CF.ADD cuckoo a",
    "CMS.INITBYDIM sketch 2 2",
    "VADD vectors VALUES 2 1 0 a SETATTR {}",
    "FT.SUGADD suggestions a 1.5 PAYLOAD b",
    "ARSET array 70000 a 1 1.5 LONG",
    "TS.ADD series 5 1.5 RETENTION 100 LABELS a b",
    "TOPK.RESERVE top 1 2 2 0.9",
    "TOPK.ADD top a",
    "TDIGEST.CREATE digest COMPRESSION 10",
    "TDIGEST.ADD digest 1.5 2",
];

/// The header of an RDB file, and the names of the fields that follow it.
fn header_of(file: &[u8]) -> String {
    const AUXILIARY: u8 = 0xfa;
    let (magic, mut rest) = file.split_at(9);
    let mut words = vec![magic.escape_ascii().to_string()];
    while let [AUXILIARY, name_length, after @ ..] = rest {
        let (name, value) = after.split_at(usize::from(*name_length));
        words.push(name.escape_ascii().to_string());
        // A string with a length of one or two bytes, or an integer of 1, 2 or 4 bytes.
        let value_length = match value[0] {
            ..0x40 => usize::from(value[0]),
            0x40..0x80 => 1 + usize::from(u16::from_be_bytes([value[0] - 0x40, value[1]])),
            first => 1 << (first - 0xc0),
        };
        rest = &value[1 + value_length..];
    }
    words.join(" ")
}

/// An update of the search indexes with one entry, without the time and the random number behind its name.
fn without_version(update: &[u8]) -> Vec<u8> {
    let name_length_at = "slotcore-search-1:".len() + 2;
    let (head, mut rest) = update.split_at(name_length_at + 1 + usize::from(update[name_length_at]));
    for _ in 0..2 {
        rest = &rest[1 + rest.iter().take_while(|byte| **byte >= 0x80).count()..];
    }
    [head, rest].concat()
}

/// What a node writes for [`COMMANDS`], without times, ids and ports.
fn describe_files() -> String {
    let server = node(Kind::Slotcore, &["--cores", "1", "--appendonly", "yes", "--appendfsync", "always"]);
    let mut client = server.connect();
    own_all_slots(&mut client);
    let mut text = String::new();
    for command in COMMANDS {
        client.must(&command.replace("LONG", &"x".repeat(70)));
        let dump = client.must(&format!("DUMP {}", command.split(' ').nth(1).unwrap()));
        writeln!(text, "{command}: {}", dump.bytes().escape_ascii()).unwrap();
    }
    client.must("FT.CREATE index PREFIX 1 hash SCHEMA f TAG");
    client.must("FT.ALIASADD alias index");
    client.must("FT.SYNUPDATE index group a");
    client.must("FT.DICTADD words a");
    client.pipeline(&["SAVE", "CLUSTER SAVECONFIG"]);
    writeln!(text, "dump.rdb: {}", header_of(&fs::read(server.dir.join("dump.rdb")).unwrap())).unwrap();
    let nodes = fs::read_to_string(server.dir.join("nodes.conf")).unwrap();
    let is_name = |word: &&str| word.len() < 40 && word.starts_with(|first: char| first.is_ascii_alphabetic());
    let names: Vec<&str> = nodes.split([' ', ',', '=', '\n']).filter(is_name).collect();
    writeln!(text, "nodes.conf: {}", names.join(" ")).unwrap();
    let folder = server.dir.join("appendonlydir");
    let manifest = fs::read_to_string(folder.join("appendonly.aof.manifest")).unwrap();
    write!(text, "appendonly.aof.manifest:\n{manifest}").unwrap();
    for name in manifest.split_whitespace().filter(|word| word.ends_with(".incr.aof")) {
        let mut file = fs::read(folder.join(name)).unwrap();
        let updates = aof::parse(&file).into_iter().filter(|words| words[0] == b"PING");
        for mut words in updates {
            let record = encode(&words);
            let start = file.windows(record.len()).position(|bytes| bytes == record).unwrap();
            words[1] = without_version(&words[1]);
            file.splice(start..start + record.len(), encode(&words));
        }
        for record in file.escape_ascii().to_string().split(r"\r\n*") {
            writeln!(text, "{}", record.replace(r"\r\n", " ")).unwrap();
        }
    }
    text
}

#[test]
fn the_files_are_those_of_this_version() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let version = concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"));
    let path = format!("{}/tests/fixtures/written/{version}.txt", env!("CARGO_MANIFEST_DIR"));
    let (written, expected) = (describe_files(), fs::read_to_string(&path).unwrap_or_default());
    let first_difference = written.lines().zip(expected.lines()).find(|(one, other)| one != other);
    assert!(
        written == expected,
        "a stored format differs from {path}, first in {first_difference:?}. Raise the version, and give it this file:\n{written}"
    );
}
