//! The data commands of Redis 8 and Valkey 9: replies, events, and what replicas and files get.
//!
//! Redis 7 has none of them, so the tables run on slotcore alone. `differential::newer` compares with the newer peers.

mod hash_import;
mod redis_8_10;
mod since_redis_7;

use std::collections::BTreeSet;

use crate::cluster::nodes as cluster;
use crate::cluster_one_node::own_all_slots;
use crate::journal::one_core;
use crate::replication::nodes::{pair, settle};
use crate::support::events::{ALL_EVENTS, check_published};
use crate::support::{Client, Kind, Server, Value, aof, check};

const SYNTAX: &str = "-ERR syntax error";
const WRONG_TYPE: &str = "-WRONGTYPE...";

fn table(rows: &[(&str, &str)]) {
    let server = Server::slotcore(&[]);
    check(&mut server.connect(), rows);
}

#[test]
fn set_and_del_take_conditions() {
    table(&[
        ("SET k a IFEQ a", "nil"),
        ("SET k a IFNE a", "+OK"),
        ("DIGEST k", "'e6c632b61e964e1f'"),
        ("SET k b IFEQ x GET", "'a'"),
        ("SET k 12 IFDEQ E6C632B61E964E1F", "+OK"),
        ("SET k b IFDNE 7ecd2e572c949f74", "nil"),
        ("SET k b IFDEQ 7e GET", "-ERR must be exactly 16 hexadecimal characters"),
        ("SET k b NX IFEQ 12", SYNTAX),
        ("SET k b IFEQ 12 IFNE 1", SYNTAX),
        ("DELIFEQ k 1", ":0"),
        ("DELEX k IFNE 12", ":0"),
        ("DELEX k IFEQ", "-ERR wrong number of arguments for 'delex' command"),
        ("DELEX k IFEQ 12", ":1"),
        ("DELEX k IFNE 12", ":0"),
        ("DIGEST k", "nil"),
        ("RPUSH l a", ":1"),
        ("SET l a IFNE b", WRONG_TYPE),
        ("DELIFEQ l a", WRONG_TYPE),
        ("DELEX l IFNE b", "-ERR Key should be of string type if conditions are specified"),
        ("DELEX l", ":1"),
    ]);
}

#[test]
fn msetex_sets_all_keys_or_none() {
    table(&[
        ("MSETEX 2 a 1 b 2 PXAT 33177117420000", ":1"),
        ("MSETEX 2 a 3 c 3 NX", ":0"),
        ("MSETEX 2 a 3 c 3 XX", ":0"),
        ("MSETEX 1 a 4 XX KEEPTTL", ":1"),
        ("MSETEX 1 b 5", ":1"),
        ("MGET a b c", "['4', '5', nil]"),
        ("PEXPIRETIME a", ":33177117420000"),
        ("TTL b", ":-1"),
        ("MSETEX 0 a 1", "-ERR invalid numkeys value"),
        ("MSETEX 2 a 1 b", "-ERR wrong number of key-value pairs"),
        ("MSETEX 1 a 1 GET", SYNTAX),
        ("COMMAND GETKEYS MSETEX 2 a 1 b 2 EX 5", "['a', 'b']"),
        ("ACL SETUSER u on +@all ~a", "+OK"),
        ("ACL DRYRUN u MSETEX 1 a b NX", "+OK"),
        ("ACL DRYRUN u MSETEX 2 a a b b", "'User u has no permissions to access the \\'b\\' key'"),
    ]);
}

#[test]
fn increx_keeps_within_its_bounds() {
    table(&[
        ("INCREX n UBOUND 0", "[:0, :0]"),
        ("EXISTS n", ":0"),
        ("INCREX n BYINT 7 UBOUND 5 SATURATE PXAT 33177117420000", "[:5, :5]"),
        ("INCREX n EX 5 ENX", "[:6, :1]"),
        ("INCREX n BYINT 9223372036854775807 PERSIST", "[:6, :0]"),
        ("PEXPIRETIME n", ":33177117420000"),
        ("INCREX n BYINT 9223372036854775807 SATURATE", "[:9223372036854775807, :9223372036854775801]"),
        ("INCREX n UBOUND -5 SATURATE", "-ERR applied increment would overflow"),
        ("INCREX n LBOUND 2 UBOUND 1", "-ERR LBOUND can't be greater than UBOUND"),
        ("INCREX n ENX", "-ERR ENX flag requires an expiration"),
        ("INCREX f BYFLOAT -1.5 LBOUND -1.25 SATURATE", "['-1.25', '-1.25']"),
        ("HELLO 3", "?"),
        ("INCREX f BYFLOAT 0.25 EXAT 1", "[,-1, ,0.25]"),
        ("EXISTS f", ":0"),
    ]);
}

#[test]
fn bitmaps_and_collections_have_the_newer_options() {
    table(&[
        (r#"MSET x "\x0f\x0f" y "\x33" z "\x55\x55\x01""#, "+OK"),
        ("BITCOUNT z 1", ":5"),
        ("BITOP DIFF d x y z", ":3"),
        ("GET d", r"'\x08\n\x00'"),
        ("BITOP DIFF1 d x y z", ":3"),
        ("GET d", r"'pP\x01'"),
        ("BITOP ANDOR d x y z", ":3"),
        ("GET d", r"'\x07\x05\x00'"),
        ("BITOP ONE d x y z", ":3"),
        ("GET d", r"'hZ\x01'"),
        ("BITOP DIFF d x", "-ERR BITOP DIFF must be called with at least two source keys."),
        ("ZADD a 5 m 7 n", ":2"),
        ("SADD b m", ":1"),
        ("ZUNION 2 a b AGGREGATE COUNT WITHSCORES", "['n', '1', 'm', '2']"),
        ("ZINTER 2 a b WEIGHTS 2 0.5 AGGREGATE COUNT WITHSCORES", "['m', '2.5']"),
        ("ZSCAN a 0 NOSCORES", "['0', ['m', 'n']]"),
        ("HSET h f v", ":1"),
        ("HSCAN h 0 NOVALUES", "['0', ['f']]"),
        ("SSCAN b 0 NOSCORES", "-ERR NOSCORES option can only be used in ZSCAN"),
        ("GEOADD g 13.361389 38.115556 p 15.087269 37.502669 c -179 0 far", ":3"),
        ("GEOSEARCH g BYPOLYGON 3 12 37 16 37 14 40 WITHDIST ASC", "[['p', '57112.6019'], ['c', '111096.0599']]"),
        ("GEOSEARCHSTORE all g BYPOLYGON 4 -180 -85 180 -85 180 85 -180 85", ":3"),
        ("GEOSEARCH g BYPOLYGON 4 12 37 16 37 14 40", "-ERR GEOSEARCH BYPOLYGON must have at least 3 vertices"),
        ("GEOSEARCH g FROMMEMBER p BYPOLYGON 3 12 37 16 37 14 40", SYNTAX),
    ]);
}

#[test]
fn scripts_have_what_the_newer_peers_give_them() {
    let arrays = "local json = cjson.new() json.decode_array_with_array_mt(true) \
                  return json.encode(json.decode('[[], {}]')) .. cjson.encode(cjson.decode('[]'))";
    table(&[
        ("SCRIPT SHOW e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "-NOSCRIPT No matching script."),
        ("EVAL 'return 1' 0", ":1"),
        ("SCRIPT SHOW E0E1F9FABFC9D4800C877A703B823AC0578FF8DB", "'return 1'"),
        ("EVAL 'local begun = os.clock() while os.clock() == begun do end return os.clock() > begun' 0", ":1"),
        ("EVAL 'local names = {} for name in pairs(os) do names[#names + 1] = name end return names' 0", "['clock']"),
        ("EVAL 'os.clock = nil' 0", "-ERR user_script:1: Attempt to modify a readonly table..."),
        (
            "EVAL 'return {server.SERVER_NAME, server.VALKEY_VERSION, redis.VALKEY_VERSION_NUM}' 0",
            "['slotcore', '9.1.0', :590080]",
        ),
        (&format!("EVAL \"{arrays}\" 0"), "'[[],{}]{}'"),
    ]);
}

#[test]
fn events_are_those_of_the_plain_commands() {
    check_published(
        &Server::slotcore(ALL_EVENTS),
        &[
            ("MSETEX 1 a 1 EX 100", "new:a set:a expire:a", 1),
            ("SET a 2 IFEQ 0", "", 0),
            ("INCREX a PERSIST", "incrby:a persist:a", 1),
            ("INCREX a UBOUND 0 EX 100", "", 0),
            ("INCREX a BYFLOAT 1 EX 100", "incrbyfloat:a expire:a", 1),
            ("DELIFEQ a 3", "del:a", 1),
        ],
    );
}

/// Requests, the peers that have them, and what the journal gets for them.
const WRITES: &[(&str, &[Kind], &str)] = &[
    ("SET a 1 IFNE 0 GET PXAT 33177117420000", REDIS, "SET a 1 PXAT 33177117420000"),
    (
        "MSETEX 2 a 1 b 2 PXAT 33177117420000",
        BOTH,
        "MULTI; SET a 1 PXAT 33177117420000; SET b 2 PXAT 33177117420000; EXEC",
    ),
    ("SET a 12 IFEQ 1 KEEPTTL", BOTH, "SET a 12 KEEPTTL"),
    ("SET a 3 IFEQ 1", BOTH, ""),
    ("SET a 3 IFDEQ 7ecd2e572c949f74 XX", REDIS, "SET a 3"),
    ("MSETEX 1 c 5 NX", BOTH, "SET c 5"),
    ("INCREX b BYFLOAT 0.5", REDIS, "SET b 2.5 KEEPTTL"),
    ("INCREX c PERSIST", REDIS, "SET c 6"),
    ("INCREX n PXAT 33177117420000", REDIS, "SET n 1 PXAT 33177117420000"),
    ("INCREX n PXAT 1", REDIS, "DEL n"),
    ("BITOP ONE d a none", REDIS, "SET d 3"),
    ("BITOP DIFF d none none", REDIS, "DEL d"),
    ("DELEX a IFNE 0", REDIS, "DEL a"),
    ("MSETEX 1 e 5", BOTH, "SET e 5"),
    ("DELIFEQ e 5", VALKEY, "DEL e"),
    ("GEOADD g 13.361389 38.115556 p", BOTH, "zadd g 3479099956230698 p"),
    ("ZUNIONSTORE u 2 g g AGGREGATE COUNT", REDIS, "MULTI; UNLINK u; ZADD u 2 p; EXEC"),
    ("ZINTERSTORE none 2 g none AGGREGATE COUNT", REDIS, ""),
    ("GEOSEARCHSTORE h g BYPOLYGON 3 12 37 16 37 14 40", VALKEY, "MULTI; UNLINK h; ZADD h 3479099956230698 p; EXEC"),
];
const REDIS: &[Kind] = &[Kind::Redis8];
const VALKEY: &[Kind] = &[Kind::Valkey];
const BOTH: &[Kind] = &[Kind::Redis8, Kind::Valkey];

#[test]
fn the_journal_has_only_commands_that_every_server_knows() {
    let server = one_core(&[]);
    let client = &mut server.connect();
    for (line, ..) in WRITES {
        client.must(line);
    }
    client.must("SET all done");
    let commands = aof::commands_up_to(&server, &["SET", "all", "done"]);
    let recorded: Vec<String> = commands.iter().map(|words| aof::shown(words)).collect();
    let expected = WRITES.iter().flat_map(|(.., journal)| journal.split("; ")).filter(|line| !line.is_empty());
    assert_eq!(recorded, ["SELECT 0"].into_iter().chain(expected).chain(["SET all done"]).collect::<Vec<_>>());
}

/// All that the requests of `WRITES` can have left.
fn data(server: &Server) -> Vec<String> {
    let of_key =
        |key: &str| [format!("GET {key}"), format!("PEXPIRETIME {key}"), format!("ZRANGE {key} 0 -1 WITHSCORES")];
    let lines: Vec<String> = ["a", "b", "c", "d", "e", "g", "h", "n", "u"].into_iter().flat_map(of_key).collect();
    server.connect().pipeline(&lines).iter().map(ToString::to_string).collect()
}

#[test]
fn replicas_follow_the_newer_writes_in_both_directions() {
    let peers = Kind::newer_peers("replicas_follow_the_newer_writes_in_both_directions");
    let both_ways = peers.into_iter().flat_map(|peer| [(peer, Kind::Slotcore), (Kind::Slotcore, peer)]);
    for (of_primary, of_replica) in both_ways.chain([(Kind::Slotcore, Kind::Redis)]) {
        let (primary, replica) = pair(of_primary, of_replica, &[]);
        let client = &mut primary.connect();
        for (line, ..) in
            WRITES.iter().filter(|(_, peers, _)| of_primary == Kind::Slotcore || peers.contains(&of_primary))
        {
            client.must(line);
        }
        settle(&primary, &replica);
        assert_eq!(data(&replica), data(&primary), "{of_replica:?} follows {of_primary:?}");
    }
}

/// Follows the cursors of CLUSTERSCAN to their end, as a cluster client does. Returns the keys, as often as they came.
fn cluster_scan(clients: &mut [Client], options: &str) -> Vec<String> {
    let (mut keys, mut cursor, mut at) = (Vec::new(), "0".to_owned(), 0);
    for _ in 0..20_000 {
        let reply = clients[at].line(&format!("CLUSTERSCAN {cursor} {options}"));
        if reply.to_string().starts_with("-MOVED ") {
            at = (at + 1) % clients.len();
            continue;
        }
        keys.extend(reply.items()[1].items().iter().map(Value::text));
        cursor = reply.items()[0].text();
        if cursor == "0" {
            keys.sort();
            return keys;
        }
    }
    panic!("CLUSTERSCAN {options} does not come to an end");
}

#[test]
fn clusterscan_finds_each_key_of_each_node_once() {
    let other = if Kind::Valkey.is_there("clusterscan beside Valkey") { Kind::Valkey } else { Kind::Slotcore };
    let nodes = [Kind::Slotcore, other].map(|kind| cluster::node(kind, cluster::PATIENT));
    cluster::join(&nodes.each_ref());
    let mut clients = nodes.each_ref().map(Server::connect);
    // Slot 3300 is the first node's.
    let tagged: BTreeSet<String> = (0..300).map(|number| format!("{{b}}{number}")).collect();
    let all: BTreeSet<String> = (0..300).map(|number| format!("k{number}")).chain(tagged.clone()).collect();
    for client in &mut clients {
        client.pipeline(&all.iter().map(|key| format!("SET {key} v")).collect::<Vec<_>>());
    }
    assert_eq!(cluster_scan(&mut clients, "COUNT 7"), Vec::from_iter(all));
    let tagged = Vec::from_iter(tagged);
    assert_eq!(cluster_scan(&mut clients, "MATCH {b}*"), tagged);
    assert_eq!(cluster_scan(&mut clients, "SLOT 3300 MATCH *}* TYPE string"), tagged);
    assert!(cluster_scan(&mut clients, "SLOT 3300 TYPE list").is_empty());
    let client = &mut clients[0];
    client.must(&format!("CLUSTER SETSLOT 3300 MIGRATING {}", cluster::id_of(&nodes[1])));
    // Neither an open slot nor the position of another process loses a key.
    assert_eq!(client.must("CLUSTERSCAN other-{b}-19684 SLOT 3300 MATCH *}* COUNT 1000").items()[1].items().len(), 300);
    check(
        client,
        &[
            ("CLUSTERSCAN 0-{b}-x", "-ERR Invalid cursor"),
            ("CLUSTERSCAN 0-{b}-007 SLOT 3300 TYPE list COUNT 1000", "['0', []]"),
            ("CLUSTERSCAN 0-{b}-0 SLOT 1", "-ERR Cursor slot mismatch with SLOT argument"),
            ("CLUSTERSCAN 0-{b}-0 TYPE x", "-ERR unknown type name 'x'"),
            ("CLUSTERSCAN 0-{b}-0 MATCH {a}*", "['0-{a}-0', []]"),
            ("CLUSTERSCAN 0-{b}-0 MATCH {a}* SLOT 3300", "['0', []]"),
        ],
    );
}

#[test]
fn clusterscan_continues_at_the_next_slot_that_has_keys() {
    let server = Server::slotcore(&["--cluster-enabled", "yes", "--cores", "1"]);
    let client = &mut server.connect();
    own_all_slots(client);
    client.must("SET b 1");
    client.must("SET a 1");
    let cursor = client.must("CLUSTERSCAN 0-{b}-0 COUNT 1").items()[0].text();
    check(client, &[(&format!("CLUSTERSCAN {cursor} COUNT 1"), "['0', ['a']]")]);
}

#[test]
fn flushslot_removes_the_keys_of_one_slot_also_from_files() {
    let mut server = Server::slotcore(&["--cluster-enabled", "yes", "--appendonly", "yes"]);
    let (client, watcher) = (&mut server.connect(), &mut server.connect());
    own_all_slots(client);
    client.pipeline(&(0..1500).map(|number| format!("SET {{b}}{number} v")).collect::<Vec<_>>());
    client.must("SET c v");
    watcher.must("WATCH {b}1");
    check(
        client,
        &[
            ("CLUSTER FLUSHSLOT 16384", "-ERR Invalid or out of range slot"),
            ("CLUSTER FLUSHSLOT 3300 x", SYNTAX),
            ("CLUSTER FLUSHSLOT 3300 ASYNC", "+OK"),
            ("SET {b}1 again", "+OK"),
        ],
    );
    check(watcher, &[("MULTI", "+OK"), ("EXEC", "nil*")]);
    server.restart();
    cluster::wait_until_loaded(&server);
    check(&mut server.connect(), &[("DBSIZE", ":2"), ("CLUSTER GETKEYSINSLOT 3300 9", "['{b}1']")]);
}

#[test]
fn a_replica_applies_the_flushslot_of_valkey() {
    if !Kind::Valkey.is_there("a_replica_applies_the_flushslot_of_valkey") {
        return;
    }
    let [primary, replica] = [Kind::Valkey, Kind::Slotcore].map(|kind| cluster::node(kind, cluster::PATIENT));
    cluster::join(&[&primary]);
    cluster::meet(&primary, &[&replica]);
    cluster::wait_until_all_agree(&[&primary, &replica]);
    cluster::replicate(&[&primary, &replica], &replica, &primary);
    let client = &mut primary.connect();
    // With two cores, the slots of `a` and `b` belong to different ones.
    for line in ["SET a 1", "SET b 1", "SET c 1", "CLUSTER FLUSHSLOT 15495", "CLUSTER FLUSHSLOT 3300", "SET {b}1 1"] {
        client.must(line);
    }
    settle(&primary, &replica);
    let refused = "-READONLY You can't write against a read only replica.";
    check(&mut replica.connect(), &[("DBSIZE", ":2"), ("CLUSTER FLUSHSLOT 3300", refused)]);
}
