//! A slot takes its keys of all databases to another node.

use super::model::Model;
use super::{SLOT, in_database, kinds, pair, sizes, start};
use crate::admin::cluster;
use crate::cluster::migrate_slots::{begin_move, is_over, last_job, moves};
use crate::cluster::nodes::{LIMIT, id_of, wait_until_all_agree};
use crate::support::table::check;
use crate::support::{Kind, Server, holds_within};

/// Their slots are 15495, 15363 and 15891, on different cores of the second node of a `pair`.
const TAGS: &[&str] = &["a", "e", "t"];

/// Moves the first three slots of the second node of a `pair` to the first.
fn reshard(target: &Server, source: &Server, options: &[&str]) -> crate::admin::Ended {
    let (entry, from, to) = (source.address(), id_of(source), id_of(target));
    cluster(&[&["reshard", &entry, "--from", &from, "--to", &to, "--slots", "3", "--yes"], options].concat())
}

/// A key in each of the slots 8192, 8193 and 8194, which `reshard` takes first.
fn first_keys(server: &Server) -> Vec<String> {
    let lines: Vec<String> = (0..60_000).map(|number| format!("CLUSTER KEYSLOT k{number}")).collect();
    let mut client = server.connect();
    let slots: Vec<i64> =
        lines.chunks(1000).flat_map(|some| client.pipeline(some)).map(|slot| slot.integer()).collect();
    let key_of = |wanted| format!("k{}", slots.iter().position(|slot| *slot == wanted).expect("a key of the slot"));
    (8192..8195).map(key_of).collect()
}

#[test]
fn slots_move_as_a_whole_while_keys_change_their_databases() {
    for kind in kinds("slots_move_as_a_whole_while_keys_change_their_databases") {
        let mut nodes = pair(start(kind, &[]), start(Kind::Slotcore, &["--appendonly", "yes"]));
        let (mut model, mut clients) = (Model::new(TAGS), nodes.each_ref().map(Server::connect));
        for (from, to) in [(1, 0), (0, 1), (1, 0)] {
            model.fill(&mut clients);
            model.write(&mut clients, 50);
            begin_move(&nodes[from], &nodes[to], 15363, 15891);
            assert!(holds_within(LIMIT, || {
                model.write(&mut clients, 20);
                is_over(&last_job(&nodes[from], "state"))
            }));
            assert_eq!(last_job(&nodes[from], "state"), "success", "{}", last_job(&nodes[to], "message"));
            wait_until_all_agree(&nodes.each_ref());
            model.check(&nodes[to], &format!("{kind:?}, from {from} to {to}"));
            assert!(holds_within(LIMIT, || sizes(&nodes[from]) == [0; 4]));
        }
        // Its files know that the keys have gone.
        nodes[1].restart();
        assert!(holds_within(LIMIT, || !nodes[1].connect().line("DBSIZE").is_error()));
        assert_eq!(sizes(&nodes[1]), [0; 4]);
    }
}

#[test]
fn what_valkey_writes_to_database_0_during_its_snapshot_arrives_there() {
    if !Kind::Valkey.is_there("what_valkey_writes_to_database_0_during_its_snapshot_arrives_there") {
        return;
    }
    let [target, source] = pair(start(Kind::Slotcore, &[]), start(Kind::Valkey, &["--rdb-key-save-delay", "500000"]));
    in_database(&source, 2).must("MSET a 1 {a}b 2 {a}c 3 {a}d 4");
    begin_move(&source, &target, SLOT, SLOT);
    assert!(holds_within(LIMIT, || last_job(&source, "state") == "snapshotting"));
    source.connect().must("SET {a}new 1");
    assert!(holds_within(LIMIT, || last_job(&target, "state") == "success"));
    assert_eq!(sizes(&target), [1, 0, 4, 0]);
}

#[test]
fn a_target_that_lacks_a_database_gets_no_key() {
    let [target, source] = pair(start(Kind::Slotcore, &["--cluster-databases", "2"]), start(Kind::Slotcore, &[]));
    let mut client = in_database(&source, 3);
    client.must("SET a 1");
    assert_eq!(moves(&source, &target, SLOT, SLOT), "failed");
    assert!(last_job(&target, "message").contains("Check cluster-databases"), "{}", last_job(&target, "message"));

    client.must(&format!("SET {} 1", first_keys(&source)[0]));
    reshard(&target, &source, &["--key-by-key"]).must(1, &["refuses SELECT 3", "the same cluster-databases"]);
    cluster(&["check", &source.address()]).must(0, &["No slot is migrating"]);

    target.connect().must(&format!("CLUSTER SETSLOT {SLOT} IMPORTING {}", id_of(&source)));
    let migrate = format!("MIGRATE 127.0.0.1 {} a 3 20000 REPLACE", target.port);
    let refused = "-ERR Target instance replied with error: ERR DB index is out of range";
    check(&mut client, &[(&migrate, refused), (&migrate, refused), ("DBSIZE", ":2")]);
    assert!(!target.connect().must("INFO keyspace").text().contains("keys="));
}

#[test]
fn reshard_moves_keys_of_all_databases_key_by_key() {
    for kind in kinds("reshard_moves_keys_of_all_databases_key_by_key") {
        let [target, source] = pair(start(Kind::Slotcore, &[]), start(kind, &[]));
        let keys = first_keys(&source);
        for (db, key) in [(0, 0), (1, 0), (3, 0), (3, 1), (2, 2)] {
            in_database(&source, db).must(&format!("SET {} {db}", keys[key]));
        }
        cluster(&["info", &source.address()]).must(0, &["5 keys in 2 primaries"]);
        reshard(&target, &source, &["--key-by-key"]).must(0, &["3 slots with 5 keys"]);
        assert_eq!((sizes(&source), sizes(&target)), (vec![0; 4], vec![1, 1, 1, 2]), "{kind:?}");
        assert_eq!(in_database(&target, 3).must(&format!("GET {}", keys[0])).text(), "3");
    }
}

#[test]
fn fix_finishes_a_move_in_all_databases() {
    let [target, source] = pair(start(Kind::Slotcore, &[]), start(Kind::Slotcore, &[]));
    (1..4).for_each(|db| drop(in_database(&source, db).must(&format!("MSET a {db} {{a}}b {db}"))));
    target.connect().must(&format!("CLUSTER SETSLOT {SLOT} IMPORTING {}", id_of(&source)));
    source.connect().must(&format!("CLUSTER SETSLOT {SLOT} MIGRATING {}", id_of(&target)));
    in_database(&source, 1).must(&format!("MIGRATE 127.0.0.1 {} a 1 20000", target.port));
    // Both nodes have this one, so `fix` compares the values.
    in_database(&source, 2).must(&format!("MIGRATE 127.0.0.1 {} a 2 20000 COPY", target.port));
    cluster(&["check", &source.address(), "--cluster-search-multiple-owners"])
        .must(1, &["slot 15495 is served or has keys on"]);
    cluster(&["fix", &source.address(), "--yes"]).must(0, &[]);
    assert_eq!((sizes(&source), sizes(&target)), (vec![0; 4], vec![0, 2, 2, 2]));
}

#[test]
fn a_slot_that_is_lost_leaves_no_key_in_any_database() {
    let [taker, mut loser] = pair(start(Kind::Slotcore, &[]), start(Kind::Slotcore, &["--appendonly", "yes"]));
    (0..4).for_each(|db| drop(in_database(&loser, db).must("MSET a 1 {a}b 2")));
    in_database(&loser, 2).must("SET e stays");
    taker.connect().must(&format!("CLUSTER SETSLOT {SLOT} IMPORTING {}", id_of(&loser)));
    taker.connect().must(&format!("CLUSTER SETSLOT {SLOT} NODE {}", id_of(&taker)));
    assert!(holds_within(LIMIT, || sizes(&loser) == [0, 0, 1, 0]), "{:?}", sizes(&loser));
    loser.restart();
    assert!(holds_within(LIMIT, || !loser.connect().line("DBSIZE").is_error()));
    assert_eq!(sizes(&loser), [0, 0, 1, 0]);
}

#[test]
fn a_valkey_with_several_databases_gets_slots_key_by_key() {
    if Kind::Valkey.is_there("a_valkey_with_several_databases_gets_slots_key_by_key") {
        let [target, source] = pair(start(Kind::Valkey, &[]), start(Kind::Slotcore, &[]));
        source.connect().must(&format!("SET {} 1", first_keys(&source)[0]));
        reshard(&target, &source, &[]).must(0, &["3 slots with 1 key, key by key"]);
        assert_eq!(sizes(&target), [1, 0, 0, 0]);
    }
}

#[test]
fn migrate_sends_no_key_after_a_refused_select_on_a_kept_connection() {
    let (source, target) = (Server::slotcore(&[]), Server::slotcore(&[]));
    let mut in_two = in_database(&target, 2);
    in_two.pipeline(&["ACL SETUSER mover on >secret ~* +@all db=2", "SET key precious"]);
    let mut client = source.connect();
    client.must("MSET key new other 1");
    let mut migrate = |key, db| {
        client.line(&format!("MIGRATE 127.0.0.1 {} {key} {db} 15000 REPLACE AUTH2 mover secret", target.port))
    };
    assert_eq!(migrate("other", 2).to_string(), "+OK");
    for _ in 0..2 {
        assert!(migrate("key", 0).is_error());
        assert_eq!(in_two.must("GET key").text(), "precious");
    }
}
