//! The stream commands of Redis 8. Their replies are compared with Redis 8 where it is installed.

use std::time::Duration;

use crate::cluster::nodes::{wait_until_linked, wait_until_loaded};
use crate::support::client::{encode, split_line};
use crate::support::{Client, Kind, Server, check, holds_within};

const LIMIT: Duration = Duration::from_secs(30);
const QUICK_SYNC: &[&str] = &["--repl-diskless-sync-delay", "0"];

/// Makes the stream `s` with all state that Redis 8 has added. Its last id lies far ahead, so no idempotent id expires.
pub const STATE: &[&str] = &[
    "XADD s 1 a 1",
    "XADD s 2 a 2",
    "XADD s 3 a 3",
    "XADD s 99999999999999-0 a 4",
    "XCFGSET s IDMP-DURATION 500 IDMP-MAXSIZE 7",
    "XADD s IDMP p one * a 5",
    "XADD s IDMPAUTO q * a 6 b 7",
    "XADD s IDMP p one * a 5",
    "XGROUP CREATE s g 0",
    "XGROUP CREATE s other $",
    "XREADGROUP GROUP g c COUNT 3 STREAMS s >",
    "XNACK s g FATAL IDS 1 3",
    "XNACK s g SILENT IDS 1 1",
];

pub fn write_state(client: &mut Client) {
    STATE.iter().for_each(|line| _ = client.must(line));
}

/// Checks that a primary has what [`STATE`] makes. This changes the stream.
pub fn check_state(client: &mut Client) {
    let info = client.must("XINFO STREAM s");
    let numbers = ["length", "idmp-duration", "idmp-maxsize", "pids-tracked", "iids-added"];
    assert_eq!(numbers.map(|name| info.field(name).expect(name).integer()), [6, 500, 7, 2, 2]);
    assert_eq!(client.must("XINFO CONSUMERS s g").items().len(), 1);
    check(
        client,
        &[
            ("XADD s IDMP p one * a 5", "'99999999999999-1'"),
            ("XADD s IDMPAUTO q * b 7 a 6", "'99999999999999-2'"),
            ("XPENDING s g", "[:3, '1-0', '3-0', [['c', '1']]]"),
            ("XPENDING s g 1 1 1", "[['1-0', '', :-1, :0]]"),
            ("XREADGROUP GROUP g d COUNT 1 CLAIM 99999999999 STREAMS s >", "[['s', [['3-0', ['a', '3'], :..."),
            ("XPENDING s g", "[:3, '1-0', '3-0', [['c', '1'], ['d', '1']]]"),
        ],
    );
    assert_eq!(client.must("XPENDING s g 3 3 1").items()[0].items()[3].integer(), i64::MAX);
}

fn on_slotcore_and_redis_8(name: &str, test: impl Fn(&Server)) {
    for kind in [Kind::Slotcore, Kind::Redis8].into_iter().filter(|kind| kind.is_slotcore() || kind.is_there(name)) {
        test(&Server::start(kind, &[]));
    }
}

/// Six entries. The group `g` has read four and acknowledged the second; `h` has read three and acknowledged the first two.
fn fill(client: &mut Client) {
    (1..=6).for_each(|id| _ = client.must(&format!("XADD s {id} a {id}")));
    for (group, count, acknowledged) in [("g", 4, "2"), ("h", 3, "1 2")] {
        client.must(&format!("XGROUP CREATE s {group} 0"));
        client.must(&format!("XREADGROUP GROUP {group} c COUNT {count} STREAMS s >"));
        client.must(&format!("XACK s {group} {acknowledged}"));
    }
}

#[test]
fn entries_are_removed_as_the_policy_for_references_says() {
    on_slotcore_and_redis_8("entries_are_removed_as_the_policy_for_references_says", |server| {
        let mut client = server.connect();
        fill(&mut client);
        check(
            &mut client,
            &[
                ("XDELEX s ACKED IDS 3 1 5 0-1", "[:2, :2, :-1]"),
                ("XTRIM s MAXLEN 0 ACKED", ":1"),
                ("XRANGE s - 3", "[['1-0', ['a', '1']], ['3-0', ['a', '3']]]"),
                ("XACKDEL s g ACKED IDS 3 1 3 5", "[:1, :2, :-1]"),
                ("XDELEX s IDS 2 4 4", "[:1, :-1]"),
                ("XPENDING s g", "[:1, '4-0', '4-0', [['c', '1']]]"),
                ("XDELEX s DELREF IDS 1 4", "[:-1]"),
                ("XPENDING s g", "[:0, nil, nil, nil*]"),
                ("XADD s DELREF MAXLEN 3 7 a 7", "'7-0'"),
                ("XPENDING s h", "[:0, nil, nil, nil*]"),
                ("XLEN s", ":3"),
                ("XREAD STREAMS s missing + +", "[['s', [['7-0', ['a', '7']]]]]"),
                ("XDELEX missing IDS 2 1 x", "[:-1, :-1]"),
                ("XACKDEL s missing IDS 1 5", "[:-1]"),
                ("XDELEX s IDS 2 5 x", "-ERR Invalid stream ID..."),
                ("XDELEX s IDS 0 5", "-ERR Number of IDs must be a positive integer"),
                ("XDELEX s IDS 2 5", "-ERR The `numids` parameter must match the number of arguments"),
                ("XDELEX s ACKED DELREF IDS 1 5", "-ERR syntax error"),
                ("XLEN s", ":3"),
            ],
        );
    });
}

#[test]
fn released_entries_and_idempotent_ids_work() {
    on_slotcore_and_redis_8("released_entries_and_idempotent_ids_work", |server| {
        let mut client = server.connect();
        write_state(&mut client);
        check_state(&mut client);
        check(
            &mut client,
            &[
                ("XAUTOCLAIM s g e 99999999999999 0 JUSTID", "['0-0', ['1-0'], []]"),
                ("XNACK s other FAIL IDS 2 2 9", ":0"),
                ("XNACK s other FAIL IDS 2 2 9 FORCE RETRYCOUNT 5", ":1"),
                ("XPENDING s other - + 9", "[['2-0', '', :-1, :5]]"),
                ("XNACK s g LATER IDS 1 2", "-ERR mode must be SILENT, FAIL, or FATAL"),
                ("XNACK s g FAIL IDS 2 2", "-ERR number of IDs doesn't match numids"),
                ("XNACK s missing FAIL IDS 1 2", "-NOGROUP..."),
                (
                    "XADD s IDMP p two 5 a 1",
                    "-ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs",
                ),
                ("XIDMPRECORD s p one 1", "-ERR IID already exists for this producer with a different stream ID"),
                ("XIDMPRECORD s p two 9", "-ERR No such message in stream"),
                ("XCFGSET s IDMP-MAXSIZE 0", "-ERR IDMP-MAXSIZE must be between 1 and 10000 entries"),
                ("XCFGSET s IDMP-MAXSIZE 1", "+OK"),
                ("XADD s IDMP p one * a 1", "'99999999999999-3'"),
                ("XADD s IDMP p two * a 1", "'99999999999999-4'"),
                ("XADD s IDMP p one * a 1", "'99999999999999-5'"),
            ],
        );
    });
}

#[test]
fn a_waiting_consumer_claims_entries_that_become_idle_or_are_released() {
    on_slotcore_and_redis_8("a_waiting_consumer_claims_entries_that_become_idle_or_are_released", |server| {
        let (mut waiter, mut other) = (server.connect(), server.connect());
        for line in ["XADD s 1 a 1", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"] {
            other.must(line);
        }
        let claimed = "[['s', [['1-0', ['a', '1'], :...";
        check(&mut waiter, &[("XREADGROUP GROUP g d BLOCK 0 CLAIM 100 STREAMS s >", claimed)]);
        waiter.send(&encode(&split_line("XREADGROUP GROUP g e BLOCK 0 CLAIM 99999999 STREAMS s >")));
        assert!(holds_within(LIMIT, || other.info_number("blocked_clients") == 1));
        other.must("XNACK s g FAIL IDS 1 1");
        if server.kind.is_slotcore() {
            assert!(waiter.read().to_string().ends_with(", :2]]]]"));
        }
    });
}

/// Waits until the replica has all writes of the primary.
pub fn catch_up(replica: &Server, primary: &Server) {
    let offset = primary.connect().info_number("master_repl_offset");
    let has_all = holds_within(LIMIT, || replica.connect().info_number("slave_repl_offset") >= offset);
    assert!(has_all, "{}", replica.log());
}

pub fn replica_of(kind: Kind, primary: &Server) -> Server {
    let replica = Server::start(kind, QUICK_SYNC);
    replica.connect().must(&format!("REPLICAOF 127.0.0.1 {}", primary.port));
    wait_until_linked(&replica);
    replica
}

#[test]
fn the_state_survives_files_replication_and_dump() {
    let mut primary = Server::slotcore(&[QUICK_SYNC, &["--appendonly", "yes"]].concat());
    let early = replica_of(Kind::Slotcore, &primary);
    write_state(&mut primary.connect());
    catch_up(&early, &primary);
    let late = replica_of(Kind::Slotcore, &primary);
    for replica in [&early, &late] {
        replica.connect().must("REPLICAOF NO ONE");
        check_state(&mut replica.connect());
    }
    primary.restart();
    wait_until_loaded(&primary);
    let payload = primary.connect().must("DUMP s");
    check_state(&mut primary.connect());
    assert!(!late.connect().cmd(&[&b"RESTORE"[..], b"s", b"0", payload.bytes(), b"REPLACE"]).is_error());
    check_state(&mut late.connect());
}

#[test]
fn redis_7_follows_the_new_commands_and_loads_their_snapshots() {
    let primary = Server::slotcore(QUICK_SYNC);
    let (early, mut client) = (replica_of(Kind::Redis, &primary), primary.connect());
    fill(&mut client);
    for line in [
        "XTRIM s MAXLEN 0 ACKED",
        "XACKDEL s g ACKED IDS 2 1 3",
        "XDELEX s DELREF IDS 1 4",
        "XADD s IDMP p one * a 7",
        "XADD s IDMP p one * a 7",
        "XREADGROUP GROUP h d CLAIM 0 COUNT 2 STREAMS s >",
        "XADD s DELREF IDMPAUTO p MAXLEN 4 * a 8",
    ] {
        client.must(line);
    }
    catch_up(&early, &primary);
    for line in ["XRANGE s - +", "XPENDING s g", "XPENDING s h"] {
        assert_eq!(early.connect().must(line), client.must(line), "{line}");
    }
    client.must("XNACK s h FAIL IDS 1 5");
    let late = replica_of(Kind::Redis, &primary);
    check(
        &mut late.connect(),
        &[("XLEN s", ":4"), ("XPENDING s h", "[:1, '5-0', '5-0', [['slotcore-released', '1']]]")],
    );
}

#[test]
fn redis_8_follows_streams_that_trimming_has_emptied() {
    if !Kind::Redis8.is_there("redis_8_follows_streams_that_trimming_has_emptied") {
        return;
    }
    let primary = Server::slotcore(&[QUICK_SYNC, &["--stream-node-max-entries", "2"]].concat());
    let mut client = primary.connect();
    // The first node of the stream keeps two deleted entries.
    client.pipeline(&["XADD s 1 a 1", "XADD s 3 a 3", "XADD s 4 a 4", "XDEL s 3", "XTRIM s MINID 2"]);
    let replicas = [Kind::Redis8, Kind::Slotcore].map(|kind| replica_of(kind, &primary));
    let id = client.must("XADD t IDMP p one MAXLEN 0 * a 1");
    for replica in &replicas {
        catch_up(replica, &primary);
        let mut client = replica.connect();
        check(&mut client, &[("XRANGE s - +", "[['4-0', ['a', '4']]]"), ("XLEN t", ":0"), ("REPLICAOF NO ONE", "+OK")]);
        assert_eq!(client.must("XADD t IDMP p one * a 1"), id);
    }
}
