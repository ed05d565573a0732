//! A node reads all that it has written: append-only files with and without a rewrite, snapshots, and DUMP payloads.
//!
//! `SLOTCORE_RESTART_ROUNDS` rounds (default 2) of random requests from seed `SLOTCORE_DIFF_SEED`, or from a fresh one,
//! which is printed.

use std::fs;
use std::time::Duration;

use super::APPENDING;
use super::groups::{group_fields, stream_commands};
use crate::cluster_one_node::own_all_slots;
use crate::differential::requests::Mixed;
use crate::replication::compare::{Entries, Sameness, differing, entries, expire_all};
use crate::support::client::encode;
use crate::support::random::Random;
use crate::support::{Client, Server, check, holds_within, number_from_env};

const CONNECTIONS: usize = 3;
const ROUND_REQUESTS: usize = 3000;
const LIMIT: Duration = Duration::from_secs(60);

/// Requests at the edges of what the formats hold. Most cannot be part of the comparison with redis-server 7.0, because
/// it answers differently or they depend on chance. The keys `ke`, `kz` and so on are few, so that the requests meet.
const EDGES: &[&str] = &[
    "XADD ke {1-*|3-*|5-*|7-*|9-*} {f|g} <val>",
    "XADD ke [MAXLEN ~ 2|MINID ~ 5|MAXLEN 0] {2|4|6|8|9-18446744073709551615} f v",
    "XDEL ke {3|4|5|6} {7|8|9}",
    "XTRIM ke MINID {4|7|9}",
    "XSETID ke {9-5|18446744073709551615-18446744073709551615} MAXDELETEDID 0-1",
    "XSETID ke {0-1|2|4|6|8} [ENTRIESADDED 9223372036854775807]",
    "XGROUP {CREATE|SETID} ke g {0|$|5} [ENTRIESREAD 9223372036854775807|ENTRIESREAD -1]",
    "XREADGROUP GROUP g <consumer> [NOACK] STREAMS ke {>|>|0}",
    "XCLAIM ke g <consumer> 0 {3|5|7} [FORCE|RETRYCOUNT 9223372036854775807|IDLE <int>|TIME <int>|LASTID 8]",
    "XADD <stream> * <entry>",
    "{ZADD|ZINCRBY} kz {5e-324|-5e-324|2.2250738585072014e-308|1.7976931348623157e308|inf|-inf|-0|1e22} <member>",
    "ZADD kz {9223372036854775807|-9223372036854775808|4503599627370497|0x1p-1074} <member>",
    "{ZUNIONSTORE|ZINTERSTORE} kz 2 kz kz WEIGHTS {0|1e-300|inf|-1} {0|1e300|-inf|0.5} [AGGREGATE MIN]",
    "{INCRBYFLOAT kf|HINCRBYFLOAT kh f} {1e4000|-1e4000|1e-4000|0.1|1e17}",
    "PEXPIREAT {ke|kz|kf|kl} {9223372036854775807|4294967296000}",
    "SPOP <set> [1|3|100]",
    "{LPUSH|RPUSH} kl <val> <val>",
    "LSET kl {0|-1} <val>",
    "SORT {<set>|<list>|<zset>} [BY nosort|BY k*|LIMIT 1 2|GET k*|GET #] ALPHA STORE kl",
    "RESTORE kr 0 <payload> REPLACE {IDLETIME 9223372036854775807|IDLETIME 0|FREQ 255}",
    "{COPY|RENAME} {ke|kz|kl} <key>",
    "CONFIG SET list-max-listpack-size {1|3|-1|-5}",
    "CONFIG SET {hash-max-listpack-entries|zset-max-listpack-entries|set-max-intset-entries} {0|2|1000}",
    "CONFIG SET {stream-node-max-entries|stream-node-max-bytes} {0|1|2|100}",
    "CONFIG SET rdbcompression {yes|no}",
];

/// Starts the node again with its files, and waits until it has loaded them without a complaint.
pub fn restart(server: &mut Server) {
    server.restart();
    let mut client = server.connect();
    assert!(holds_within(LIMIT, || client.info_number("loading") == 0));
    if client.info_number("cluster_enabled") == 1 {
        assert!(holds_within(LIMIT, || client.must("CLUSTER INFO").text().contains("cluster_state:ok")));
    }
    assert!(!server.log().contains("CRITICAL"), "{}", server.log());
}

/// The keys of a node, and how far the groups of its streams have read.
struct Data {
    entries: Entries,
    groups: Vec<String>,
}

impl Data {
    fn of(server: &Server) -> Data {
        let (entries, client) = (entries(server, Sameness::Values), &mut server.connect());
        let mut groups = Vec::new();
        for (database, key) in entries.keys() {
            client.must(&format!("SELECT {database}"));
            if client.cmd(&[b"TYPE", key.as_slice()]).value.text() == "stream" {
                groups.push(group_fields(client, key, &["entries-read", "lag"]));
            }
        }
        Data { entries, groups }
    }

    fn assert_is_in(&self, server: &Server, source: &str) {
        let loaded = Data::of(server);
        let differing = differing(&self.entries, &loaded.entries);
        let shown: Vec<&str> = differing.iter().take(10).map(|(_, text)| text.as_str()).collect();
        assert!(shown.is_empty(), "other data from {source}:\n{}", shown.join("\n"));
        self.groups.iter().zip(&loaded.groups).for_each(|(written, read)| assert_eq!(written, read, "{source}"));
    }
}

fn send(client: &mut Client, batch: &[Vec<Vec<u8>>]) {
    client.send(&batch.iter().map(|args| encode(args)).collect::<Vec<_>>().concat());
    batch.iter().for_each(|_| drop(client.read()));
}

/// Sends one round of random requests. With `rewrites`, a rewrite of the append-only files begins in the middle.
fn write_randomly(server: &Server, mixed: &mut Mixed, rewrites: bool) {
    let mut clients: Vec<Client> = (0..CONNECTIONS).map(|_| server.connect()).collect();
    let mut own = server.connect();
    for half in 0..2 {
        if rewrites && half == 1 {
            own.must("BGREWRITEAOF");
        }
        let mut sent = 0;
        while sent < ROUND_REQUESTS / 2 {
            let (connection, batch) = mixed.next();
            send(&mut clients[connection], &batch);
            let edges: Vec<_> = batch.iter().step_by(2).map(|_| mixed.one_of(EDGES)).collect();
            send(&mut own, &edges);
            sent += batch.len();
        }
    }
    let is_rewritten = || !own.has_rewrite();
    assert!(holds_within(LIMIT, is_rewritten));
}

fn copy_by_payloads(from: &Server, to: &Server, data: &Data) {
    let (from, to) = (&mut from.connect(), &mut to.connect());
    to.must("FLUSHALL");
    for (database, key) in data.entries.keys() {
        [&mut *from, &mut *to].into_iter().for_each(|client| _ = client.must(&format!("SELECT {database}")));
        let payload = from.cmd(&[b"DUMP", key.as_slice()]).value;
        let expiry = from.cmd(&[b"PEXPIRETIME", key.as_slice()]).value.integer().max(0).to_string();
        let reply = to.cmd(&[b"RESTORE", key.as_slice(), expiry.as_bytes(), payload.bytes(), b"ABSTTL"]);
        assert_eq!(reply.to_string(), "+OK", "{}: {payload}", key.escape_ascii());
    }
}

fn reads_all_that_it_has_written(cluster: bool) {
    let mut mixed = Mixed::for_mode(CONNECTIONS, cluster);
    println!("SLOTCORE_DIFF_SEED={}", mixed.seed());
    let random = &mut Random::new(mixed.seed());
    let mode = ["--cluster-enabled", if cluster { "yes" } else { "no" }];
    // The limit keeps random offsets from making strings of hundreds of megabytes.
    let mut writer = Server::slotcore(&[APPENDING, &mode, &["--proto-max-bulk-len", "1mb"]].concat());
    let mut reader = Server::slotcore(&[&mode[..], &["--enable-debug-command", "yes"]].concat());
    if cluster {
        [&writer, &reader].into_iter().for_each(|server| own_all_slots(&mut server.connect()));
    }
    for round in 0..number_from_env("SLOTCORE_RESTART_ROUNDS", 2) {
        writer.connect().pipeline(&stream_commands(random, &format!("group{round}")));
        write_randomly(&writer, &mut mixed, round % 2 == 1);
        expire_all(&writer);
        let data = Data::of(&writer);

        copy_by_payloads(&writer, &reader, &data);
        data.assert_is_in(&reader, "payloads");

        writer.connect().must("SAVE");
        reader.stop();
        fs::copy(writer.dir.join("dump.rdb"), reader.dir.join("dump.rdb")).expect("the snapshot is copied");
        restart(&mut reader);
        data.assert_is_in(&reader, "the snapshot");

        restart(&mut writer);
        data.assert_is_in(&writer, "the append-only files");
    }
}

#[test]
fn a_standalone_node_reads_all_that_it_has_written() {
    reads_all_that_it_has_written(false);
}

#[test]
fn a_cluster_node_reads_all_that_it_has_written() {
    reads_all_that_it_has_written(true);
}

#[test]
fn strings_that_grew_under_a_higher_limit_are_loaded() {
    let mut server = Server::slotcore(&[APPENDING, &["--proto-max-bulk-len", "1mb"]].concat());
    let client = &mut server.connect();
    client.must("CONFIG SET proto-max-bulk-len 4mb");
    for line in ["SETRANGE a 2000000 x", "APPEND a y", "SETBIT b 16000000 1", "BITFIELD c SET u8 16000000 1"] {
        client.must(line);
    }
    restart(&mut server);
    check(&mut server.connect(), &[("STRLEN a", ":2000002"), ("STRLEN b", ":2000001"), ("STRLEN c", ":2000001")]);
}

/// The order of a large set's members differs from one process to the next.
#[test]
fn a_set_that_was_sorted_by_equal_weights_gives_the_same_list_again() {
    let mut server = Server::slotcore(APPENDING);
    let client = &mut server.connect();
    client.pipeline(&(0..300).map(|number| format!("SADD set m{number}")).collect::<Vec<_>>());
    client.must("SORT set BY missing* ALPHA LIMIT 0 5 STORE list");
    let list = client.must("LRANGE list 0 -1");
    restart(&mut server);
    assert_eq!(server.connect().must("LRANGE list 0 -1"), list);
}

/// DUMP payloads of an earlier release, which left the node `5-0` in place when XSETID went back to `2-0`.
#[test]
fn streams_of_an_earlier_release_with_a_node_behind_the_last_id_are_loaded() {
    const EMPTY: &[u8] =
        b"\x13\x01\x10\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x00\xc3\x24\x28\x13\x28\
        \x00\x00\x00\x0f\x00\x00\x01\x02\x01\x01\x01\x81\x66\x02\x00\x01\x03\x01\x00\x20\x01\x03\x81\x76\
        \x02\x04\x20\x0a\x00\x04\xc0\x0a\x00\xff\x00\x02\x00\x00\x00\x01\x00\x02\x00\x0a\x00\xc8\x73\x11\
        \x40\x78\xa0\xd3\x59";
    const WITH_ENTRY: &[u8] =
        b"\x13\x01\x10\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x00\xc3\x32\x36\x13\x36\
        \x00\x00\x00\x14\x00\x01\x01\x02\x01\x01\x01\x81\x66\x02\x00\x01\x03\x01\x00\x20\x01\x03\x81\x76\
        \x02\x04\x20\x0a\x00\x04\xc0\x0a\x03\x02\x01\xdf\xfe\x20\x1c\x07\x83\x6e\x65\x77\x04\x04\x01\xff\
        \x01\x03\x00\x03\x00\x01\x00\x03\x00\x0a\x00\xa8\x58\xe2\xfd\x16\x16\x9b\x51";
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    for (key, payload) in [(b"a", EMPTY), (b"b", WITH_ENTRY)] {
        assert_eq!(client.cmd(&[b"RESTORE", &key[..], b"0", payload]).to_string(), "+OK");
    }
    client.must("XADD a 3-0 f new");
    check(client, &[("XRANGE a 3 3", "[['3-0', ['f', 'new']]]"), ("XRANGE b 3 3", "[['3-0', ['f', 'new']]]")]);
}
