//! Numbered databases in cluster mode. The replies are those of Valkey 9.1, which runs the same tables where it is there.

mod copies;
mod model;
mod moves;

use crate::cluster::cores::{has_several_cores, hop};
use crate::cluster::nodes::{LIMIT, PATIENT, id_of, join_with, node};
use crate::cluster_one_node::own_all_slots;
use crate::support::table::check;
use crate::support::{Client, Kind, Server, holds_within};

const DATABASES: u64 = 4;
/// The slot of the key `a`, and of the hash tag `{a}`.
const SLOT: u16 = 15495;
const TRY_AGAIN: &str = "-TRYAGAIN Multiple keys request during rehashing of slot";

/// A node with [`DATABASES`] databases, unless `args` say otherwise.
fn start(kind: Kind, args: &[&str]) -> Server {
    node(kind, &[PATIENT, &["--cluster-ping-interval", "250", "--cluster-databases", "4"], args].concat())
}

/// Like `start`, with all slots.
fn alone(kind: Kind, args: &[&str]) -> Server {
    let server = start(kind, args);
    own_all_slots(&mut server.connect());
    server
}

/// Two primaries. The second has [`SLOT`].
fn pair(first: Server, second: Server) -> [Server; 2] {
    join_with(&[&first, &second], &[8192, 8192]);
    [first, second]
}

fn kinds(test: &str) -> Vec<Kind> {
    [Kind::Slotcore].into_iter().chain(Kind::Valkey.is_there(test).then_some(Kind::Valkey)).collect()
}

fn in_database(server: &Server, db: u64) -> Client {
    let mut client = server.connect();
    client.must(&format!("SELECT {db}"));
    client
}

/// The number of keys in each database.
fn sizes(server: &Server) -> Vec<i64> {
    (0..DATABASES).map(|db| in_database(server, db).must("DBSIZE").integer()).collect()
}

#[test]
fn commands_see_the_selected_database() {
    for kind in kinds("commands_see_the_selected_database") {
        let server = alone(kind, &[]);
        let mut client = server.connect();
        check(
            &mut client,
            &[
                ("SELECT 4", "-ERR DB index is out of range"),
                ("SWAPDB 0 1", "-ERR SWAPDB is not allowed in cluster mode"),
                ("SET a 0", "+OK"),
                ("MOVE a 4", "-ERR DB index is out of range"),
                ("MOVE a 0", "-ERR source and destination objects are the same"),
                ("COPY a b DB 1", "-CROSSSLOT..."),
                ("COPY a {a}copy DB 1", ":1"),
                ("MOVE a 1", ":1"),
                ("SET a 1", "+OK"),
                ("MOVE a 1", ":0"),
                ("CLUSTER COUNTKEYSINSLOT 15495", ":1"),
                ("SELECT 1", "+OK"),
                ("CLUSTER COUNTKEYSINSLOT 15495", ":2"),
                ("MULTI", "+OK"),
                ("SELECT 2", "+QUEUED"),
                ("SET b 2", "+QUEUED"),
                ("EXEC", "?"),
                ("EVAL \"redis.call('select', 3) return redis.call('incr', KEYS[1])\" 1 a", ":1"),
                ("EXISTS b", ":1"),
                ("CLIENT KILL DB 3", ":0"),
            ],
        );
        assert_eq!(sizes(&server), [1, 2, 1, 1], "{kind:?}");
        assert!(client.must("INFO keyspace").text().contains("db1:keys=2,"));
        assert_eq!(client.must("CLUSTER GETKEYSINSLOT 3300 9").items()[0].text(), "b");
        assert_eq!(client.must("RANDOMKEY").text(), "b");
        for scan in ["SCAN", "CLUSTERSCAN"] {
            let (mut cursor, mut keys) = ("0".to_owned(), Vec::new());
            let has_ended = (0..20_000).any(|_| {
                let reply = client.must(&format!("{scan} {cursor} COUNT 1000"));
                keys.extend(reply.items()[1].items().iter().map(|key| key.text()));
                cursor = reply.items()[0].text();
                cursor == "0"
            });
            assert!(has_ended && keys == ["b"], "{kind:?} {scan}: {keys:?}");
        }
        let stats = client.must("CLUSTER SLOT-STATS SLOTSRANGE 15495 15495");
        assert_eq!(stats.items()[0].items()[1].field("key-count").map(|count| count.integer()), Some(4));
        for (line, left) in
            [("FLUSHDB", [1, 2, 0, 1]), ("SET b 2", [1, 2, 1, 1]), ("CLUSTER FLUSHSLOT 15495", [0, 0, 1, 0])]
        {
            client.must(line);
            assert_eq!(sizes(&server), left, "{kind:?} {line}");
        }
        check(
            &mut server.connect(),
            &[
                ("CLUSTER FLUSHSLOTS", "-ERR DB must be empty to perform CLUSTER FLUSHSLOTS."),
                ("CLUSTER RESET", "-ERR CLUSTER RESET can't be called with master nodes containing keys"),
                ("FLUSHALL", "+OK"),
                ("CLUSTER RESET", "+OK"),
            ],
        );
    }
}

#[test]
fn an_open_slot_is_judged_by_the_database_of_each_key() {
    for kind in kinds("an_open_slot_is_judged_by_the_database_of_each_key") {
        let [target, source] = pair(start(kind, &[]), start(kind, &[]));
        in_database(&source, 2).must("MSET a 1 {a}b 2");
        let give_away = format!("CLUSTER SETSLOT {SLOT} NODE {}", id_of(&target));
        check(&mut source.connect(), &[(&give_away, "-ERR Can't assign hashslot 15495...")]);
        target.connect().must(&format!("CLUSTER SETSLOT {SLOT} IMPORTING {}", id_of(&source)));
        source.connect().must(&format!("CLUSTER SETSLOT {SLOT} MIGRATING {}", id_of(&target)));
        check(
            &mut source.connect(),
            &[
                ("EXISTS a", "-ASK..."),
                ("MULTI", "+OK"),
                ("SELECT 2", "+QUEUED"),
                ("INCR a", "+QUEUED"),
                ("EXEC", "?"),
                ("INCR a", ":3"),
                ("MULTI", "+OK"),
                ("SELECT 1", "+QUEUED"),
                ("INCR a", "+QUEUED"),
                ("EXEC", "-ASK..."),
                ("MOVE a 1", TRY_AGAIN),
                ("COPY a {a}b DB 1", TRY_AGAIN),
                ("COPY a {a}b DB 2 REPLACE", ":1"),
                ("EVAL \"redis.call('select', 1) return redis.call('incr', KEYS[1])\" 1 a", "-ERR..."),
                (&format!("MIGRATE 127.0.0.1 {} a 2 20000", target.port), "+OK"),
                ("EXISTS a", "-ASK..."),
                ("EXISTS a {a}b", TRY_AGAIN),
            ],
        );
        check(
            &mut in_database(&target, 2),
            &[("ASKING", "+OK"), ("INCR a", ":4"), ("ASKING", "+OK"), ("MOVE a 1", TRY_AGAIN)],
        );
        assert_eq!((sizes(&source), sizes(&target)), (vec![0, 0, 1, 0], vec![0, 0, 1, 0]), "{kind:?}");
    }
}

#[test]
fn users_keep_to_their_databases() {
    const DENIED: &str = "-NOPERM No permissions to access database";
    for kind in kinds("users_keep_to_their_databases") {
        let server = alone(kind, &[]);
        check(
            &mut server.connect(),
            &[
                ("ACL SETUSER app on nopass ~* +@all db=1,2", "+OK"),
                ("AUTH app any", "+OK"),
                ("SET a 1", DENIED),
                ("CLUSTERSCAN 0", DENIED),
                ("SELECT 3", DENIED),
                ("SELECT 1", "+OK"),
                ("MSET a 1 {a}b 2", "+OK"),
                ("MOVE a 3", DENIED),
                ("COPY a a DB 0", DENIED),
                ("MOVE a 2", ":1"),
                ("EVAL \"return redis.call('select', 3)\" 1 a", "-ERR ACL failure in script..."),
                ("FLUSHALL", DENIED),
                ("CLUSTER CANCELSLOTMIGRATIONS", DENIED),
                ("FLUSHDB", "+OK"),
            ],
        );
        assert_eq!(sizes(&server), [0, 0, 1, 0], "{kind:?}");
    }
    check(
        &mut alone(Kind::Slotcore, &[]).connect(),
        &[
            ("ACL SETUSER app on nopass ~* +@all db=0,1", "+OK"),
            ("AUTH app any", "+OK"),
            ("TRIMSLOTS RANGES 1 0 0", DENIED),
            ("CLUSTER FLUSHSLOT 0", DENIED),
            ("CLUSTER MIGRATION IMPORT 0 0", DENIED),
            ("CLUSTER MIGRATION STATUS ALL", "[]"),
        ],
    );
}

#[test]
fn waiting_clients_watches_and_events_keep_their_database_when_slots_change_cores() {
    let server = alone(Kind::Slotcore, &["--notify-keyspace-events", "Eg"]);
    let [mut first, mut waiter, mut watcher, mut writer] = [0, 1, 1, 1].map(|db| in_database(&server, db));
    let mut listener = server.connect();
    listener.must("SUBSCRIBE __keyevent@1__:move_to");
    waiter.send(b"BLPOP a 0\r\n");
    assert!(holds_within(LIMIT, || first.info_number("blocked_clients") == 1));
    for (touches_it, value) in [(false, "other"), (true, "own")] {
        watcher.must("WATCH {a}w");
        if has_several_cores() {
            hop(&mut first, SLOT);
        }
        let client = if touches_it { &mut writer } else { &mut first };
        client.must("SET {a}w 1");
        watcher.pipeline(&["MULTI", "GET {a}w"]);
        assert_eq!(watcher.line("EXEC").is_nil(), touches_it, "a write in the {value} database");
    }
    first.must("RPUSH a moved");
    assert_eq!(first.info_number("blocked_clients"), 1);
    first.must("MOVE a 1");
    assert_eq!(waiter.read().items()[1].text(), "moved");
    assert_eq!(listener.read().items()[2].text(), "a");
}

#[test]
fn keys_of_all_databases_expire_and_are_evicted() {
    let server = alone(Kind::Slotcore, &["--maxmemory-policy", "allkeys-random"]);
    let fill = |option: &str| {
        let lines: Vec<String> = (0..200).map(|key| format!("SET k{key} v {option}")).collect();
        (0..DATABASES).for_each(|db| drop(in_database(&server, db).pipeline(&lines)));
    };
    let mut client = server.connect();
    fill("PX 50");
    assert!(holds_within(LIMIT, || sizes(&server) == [0; 4]));
    assert_eq!(client.info_number("expired_keys"), 800);
    fill("");
    client.must("CONFIG SET maxmemory 1");
    assert!(holds_within(LIMIT, || sizes(&server) == [0; 4]), "{:?}", sizes(&server));
    assert_eq!(client.info_number("evicted_keys"), 800);
}
