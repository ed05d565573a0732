//! The short form of `tools/large-keys`: one value of 2 to 4 MB of each type, with counts and digests in place of times.
//! It runs on slotcore alone, since Debian's Redis lacks half of the types.

use std::process::Command;
use std::time::Duration;

use crate::guard_counts::{Guard, assert_silent};
use crate::support::client::encode;
use crate::support::random::Random;
use crate::support::{Client, Kind, Server, WRONG_DATA, holds_within};

const LIMIT: Duration = Duration::from_secs(60);
const ARGS: &[&str] = &["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"];
/// From this size on, a stored value is read in portions.
const PORTIONED_BYTES_MIN: usize = 512 << 10;
/// What one write may add to the copies of a snapshot: less than any whole value. A write copies a few parts of up to
/// 1.4 MB in all, and INFO may show those of the write before it late.
const COPY_BYTES_MAX: i64 = 2_000_000;
const NOISE_BYTES: usize = 1 << 20;

/// One large value. In its requests, `#` is the number of an element, and the word `@N` is N bytes that do not compress.
struct Shape {
    /// The variant of `Value`, `Object` or `ModuleValue`. `tests/structure` looks for it.
    variant: &'static str,
    key: &'static str,
    /// The requests that build it: their first words, the words of one element, the elements in one request, and the
    /// number of requests.
    steps: &'static [(&'static str, &'static str, usize, usize)],
    write: &'static str,
}

#[rustfmt::skip]
const SHAPES: &[Shape] = &[
    Shape { variant: "String", key: "bitmap", write: "BITFIELD bitmap INCRBY u8 9000000 1", steps: &[
        ("APPEND bitmap", "@100000", 1, 25),
    ] },
    Shape { variant: "List", key: "queue", write: "LMOVE queue queue LEFT RIGHT", steps: &[
        ("RPUSH queue", "@300", 1000, 8),
    ] },
    Shape { variant: "List", key: "pages", write: "RPUSH pages new", steps: &[
        ("RPUSH pages", "@600000", 1, 4),
    ] },
    Shape { variant: "Set", key: "set", write: "SADD set new", steps: &[
        ("SADD set", "@200", 1000, 11),
    ] },
    Shape { variant: "Hash", key: "hash", write: "HSET hash f77 new", steps: &[
        ("HSET hash", "f# @200", 1000, 11),
    ] },
    Shape { variant: "Hash", key: "files", write: "HSET files new v", steps: &[
        ("HSET files", "f# @600000", 1, 4),
    ] },
    Shape { variant: "Hash", key: "sessions", write: "HDEL sessions f77", steps: &[
        ("HSETEX sessions PXAT 4102444800000 FIELDS 1000", "f# @200", 1000, 11),
    ] },
    Shape { variant: "SortedSet", key: "ranking", write: "ZADD ranking 5000 new", steps: &[
        ("ZADD ranking", "# @200", 1000, 11),
    ] },
    Shape { variant: "Stream", key: "stream", write: "XADD stream MAXLEN 2200 * job new", steps: &[
        ("XADD stream", "#-1 job @1000", 1, 2200),
    ] },
    Shape { variant: "Stream", key: "pending", write: "XACKDEL pending workers IDS 1 7777-1", steps: &[
        ("XGROUP CREATE pending workers 0 MKSTREAM", "", 0, 1),
        ("XADD pending", "#-1 job @100", 1, 16_000),
        ("XREADGROUP GROUP workers first STREAMS pending >", "", 0, 1),
    ] },
    Shape { variant: "Json", key: "json", write: "JSON.NUMINCRBY json $[77].id 1", steps: &[
        ("JSON.SET json $ []", "", 0, 1),
        ("JSON.ARRAPPEND json $", r##"{"id":#,"name":"item-#","tags":["a#","b#","c#"],"price":#.25}"##, 1000, 30),
    ] },
    Shape { variant: "Bloom", key: "bloom", write: "BF.ADD bloom new", steps: &[
        ("BF.RESERVE bloom 0.001 1200000", "", 0, 1),
        ("BF.MADD bloom", "#", 1000, 40),
    ] },
    Shape { variant: "Cuckoo", key: "cuckoo", write: "CF.ADD cuckoo new", steps: &[
        ("CF.RESERVE cuckoo 2097152", "", 0, 1),
        ("CF.INSERT cuckoo ITEMS", "#", 10_000, 20),
    ] },
    Shape { variant: "CountMin", key: "counts", write: "CMS.INCRBY counts new 1", steps: &[
        ("CMS.INITBYDIM counts 275000 2", "", 0, 1),
        ("CMS.INCRBY counts", "# #", 1000, 80),
    ] },
    Shape { variant: "TopK", key: "top", write: "TOPK.ADD top new", steps: &[
        ("TOPK.RESERVE top 10 137000 2 0.9", "", 0, 1),
        ("TOPK.ADD top", "#", 1000, 80),
    ] },
    // The highest compression keeps a digest far smaller than the others.
    Shape { variant: "TDigest", key: "quantiles", write: "TDIGEST.ADD quantiles 0.5", steps: &[
        ("TDIGEST.CREATE quantiles COMPRESSION 10000", "", 0, 1),
        ("TDIGEST.ADD quantiles", "#", 10_000, 2),
    ] },
    Shape { variant: "TimeSeries", key: "series", write: "TS.ADD series 999999 1", steps: &[
        ("TS.CREATE series ENCODING UNCOMPRESSED", "", 0, 1),
        ("TS.MADD", "series # #.#", 10_000, 14),
    ] },
    Shape { variant: "Array", key: "array", write: "ARSET array 77 new", steps: &[
        ("ARMSET array", "# @200", 1000, 11),
    ] },
    Shape { variant: "VectorSet", key: "vectors", write: "VREM vectors item77", steps: &[
        ("VADD vectors FP32", "@4096 item# NOQUANT M 4 EF 4", 1, 550),
    ] },
    Shape { variant: "Suggestions", key: "words", write: "FT.SUGADD words new 1", steps: &[
        ("FT.SUGADD words", "word# # PAYLOAD @1000", 1, 2200),
    ] },
];

/// Random bytes from 32 to 63. Any four of them are a float that a vector may have.
fn noise() -> Vec<u8> {
    Random::new(1).bytes(NOISE_BYTES).into_iter().map(|byte| 32 + byte % 32).collect()
}

fn word(pattern: &str, number: usize, noise: &[u8]) -> Vec<u8> {
    let Some(length) = pattern.strip_prefix('@') else {
        return pattern.replace('#', &number.to_string()).into_bytes();
    };
    let length: usize = length.parse().expect("a length");
    let start = number * 104_729 % (noise.len() - length);
    noise[start..start + length].to_vec()
}

fn build(client: &mut Client, shape: &Shape, noise: &[u8]) {
    for &(head, element, elements_count, requests_count) in shape.steps {
        let mut requests = Vec::new();
        for request in 0..requests_count {
            let mut words: Vec<Vec<u8>> = head.split(' ').map(|word| word.as_bytes().to_vec()).collect();
            for number in request * elements_count..(request + 1) * elements_count {
                words.extend(element.split(' ').map(|pattern| word(pattern, number + 1, noise)));
            }
            requests.extend(encode(&words));
        }
        client.send(&requests);
        for _ in 0..requests_count {
            let reply = client.read();
            assert!(!reply.is_error(), "{head}: {reply}");
        }
    }
}

fn filled() -> (Server, Client) {
    let server = Server::slotcore(ARGS);
    let mut client = server.connect();
    let noise = noise();
    for shape in SHAPES {
        build(&mut client, shape, &noise);
    }
    (server, client)
}

fn digest(client: &mut Client, key: &str) -> String {
    client.must(&format!("DEBUG DIGEST-VALUE {key}")).items()[0].text()
}

/// A line for each value, and one for the pending entries, which no digest covers.
fn digests(client: &mut Client) -> Vec<String> {
    let mut lines: Vec<String> =
        SHAPES.iter().map(|shape| format!("{} {}", shape.key, digest(client, shape.key))).collect();
    lines.push(client.must("XPENDING pending workers").to_string());
    lines
}

fn restarted(server: &mut Server) -> Client {
    server.restart();
    let mut client = server.connect();
    assert!(holds_within(LIMIT, || client.info_number("loading") == 0), "the load ends");
    client
}

#[test]
fn a_restart_and_a_dump_keep_each_large_value() {
    let (mut server, mut client) = filled();
    let before = digests(&mut client);
    client.must("SAVE");
    let mut check = Command::new(&Kind::Slotcore.command_line()[0]);
    let output = check.arg("check-rdb").arg(server.dir.join("dump.rdb")).output().expect("check-rdb runs");
    assert!(output.status.success(), "{output:?}");
    let mut client = restarted(&mut server);
    assert_eq!(digests(&mut client), before, "{WRONG_DATA} after a restart");

    for shape in SHAPES {
        let dump = client.cmd(&["DUMP", shape.key]);
        let length = dump.bytes().len();
        assert!(length > PORTIONED_BYTES_MIN || shape.variant == "TDigest", "{} has only {length} bytes", shape.key);
        let words: [&[u8]; 5] = [b"RESTORE", shape.key.as_bytes(), b"0", dump.bytes(), b"REPLACE"];
        assert_eq!(client.cmd(&words).to_string(), "+OK", "{}", shape.key);
    }
    assert_eq!(digests(&mut client), before, "{WRONG_DATA} after RESTORE");
}

#[test]
fn a_new_replica_gets_each_large_value() {
    let (primary, mut client) = filled();
    let before = digests(&mut client);
    for (is_sync_diskless, load) in [("no", "disabled"), ("yes", "on-empty-db")] {
        client.must(&format!("CONFIG SET repl-diskless-sync {is_sync_diskless}"));
        let replica = Server::slotcore(&[ARGS, &["--repl-diskless-load", load][..]].concat());
        let mut reader = replica.connect();
        reader.must(&format!("REPLICAOF 127.0.0.1 {}", primary.port));
        assert!(holds_within(LIMIT, || reader.info("master_link_status").as_deref() == Some("up")), "{load}: no link");
        assert_eq!(digests(&mut reader), before, "{WRONG_DATA} with repl-diskless-load {load}");
    }
    assert_eq!(client.info_number("sync_full"), 2);
}

#[test]
fn a_write_in_a_snapshot_does_not_wait_and_copies_little() {
    let (mut server, mut client) = filled();
    let before = digests(&mut client);
    // With this delay, the snapshot takes no key by itself.
    client.must("CONFIG SET rdb-key-save-delay 1000000000");
    client.must("BGSAVE");
    for shape in SHAPES {
        let held_bytes = client.info_number("mem_work_snapshot_copies");
        client.must(shape.write);
        let copied_bytes = client.info_number("mem_work_snapshot_copies") - held_bytes;
        assert!(copied_bytes <= COPY_BYTES_MAX, "{} copies {copied_bytes} bytes", shape.write);
    }
    assert_eq!(client.info_number("rdb_bgsave_in_progress"), 1);
    assert_silent(Guard::Snapshot, &client.must("INFO guards").text());
    for (old, new) in before.iter().zip(digests(&mut client)) {
        assert_ne!(*old, new, "the write has changed nothing");
    }

    client.must("CONFIG SET rdb-key-save-delay 0");
    assert!(holds_within(LIMIT, || client.info_number("rdb_bgsave_in_progress") == 0), "the save ends");
    assert!(holds_within(LIMIT, || client.info_number("mem_work_snapshot_copies") == 0), "the copies go");
    assert_eq!(digests(&mut restarted(&mut server)), before, "{WRONG_DATA} in the snapshot");
}
