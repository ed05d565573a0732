//! Files and replicas: slotcore gets the indexes from them, and other servers get the keys alone.

use super::{CREATE, assert_complete, hits, write_all};
use crate::append_only::rewrites;
use crate::cluster::nodes::wait_until_loaded;
use crate::replication::nodes::{follow, follow_nobody, granted, node, pair, settle};
use crate::support::{Client, Kind, Server, check};

const APPEND_ONLY: &[&str] = &["--appendonly", "yes"];

/// Makes each kind of change to the definitions, and leaves 20 documents.
fn define(server: &Server) {
    let client = &mut server.connect();
    write_all(client, 0..10);
    let (first, added) = CREATE.split_once(" n ").expect("a numeric field");
    for line in [
        first,
        &format!("FT.ALTER i SCHEMA ADD n {added}"),
        "FT.CREATE gone PREFIX 1 gone: SCHEMA t TEXT",
        "HSET gone:1 t word",
        "HSET gone:2 t word",
        "FT.ALIASADD alias gone",
        "FT.ALIASUPDATE alias i",
        "FT.ALIASADD old i",
        "FT.ALIASDEL old",
        "FT.DROPINDEX gone DD",
    ] {
        client.must(line);
    }
    write_all(client, 10..20);
}

/// Asserts that a node has what [`define`] has left, with so many documents.
fn assert_defined(server: &Server, count: u8) {
    wait_until_loaded(server);
    let client = &mut server.connect();
    check(client, &[("FT._LIST", "['i']"), ("FT.ALIASLIST i", "['alias']"), ("DBSIZE", &format!(":{count}"))]);
    assert_complete(client, "alias", count);
}

fn rewrite(client: &mut Client) {
    client.must("BGREWRITEAOF");
    assert!(rewrites(client));
}

#[test]
fn a_snapshot_keeps_the_indexes() {
    let mut server = node(Kind::Slotcore, &[]);
    define(&server);
    server.connect().must("DEBUG RELOAD");
    assert_defined(&server, 20);
    server.restart();
    assert_defined(&server, 20);
    server.connect().pipeline(&["FT.DROPINDEX i", "SAVE"]);
    server.restart();
    wait_until_loaded(&server);
    check(&mut server.connect(), &[("FT._LIST", "[]"), ("DBSIZE", ":20")]);
}

#[test]
fn append_only_files_keep_the_indexes_also_when_rewritten() {
    let mut server = node(Kind::Slotcore, APPEND_ONLY);
    define(&server);
    server.restart();
    assert_defined(&server, 20);
    rewrite(&mut server.connect());
    write_all(&mut server.connect(), 20..30);
    server.restart();
    assert_defined(&server, 30);
    server.connect().pipeline(&["FLUSHALL", "FT.CREATE later SCHEMA t TEXT", "HSET key t word"]);
    server.restart();
    wait_until_loaded(&server);
    check(&mut server.connect(), &[("FT._LIST", "['later']"), ("FT.SEARCH later word NOCONTENT", "[:1, 'key']")]);
}

#[test]
fn a_replica_gets_the_indexes_from_the_stream_and_keeps_them_as_a_primary() {
    let (primary, replica) = pair(Kind::Slotcore, Kind::Slotcore, &[]);
    define(&primary);
    settle(&primary, &replica);
    assert_defined(&replica, 20);
    assert_eq!(granted(&primary), (1, 0));
    check(&mut replica.connect(), &[("FT.DROPINDEX i", "-READONLY..."), ("FT.ALIASADD own i", "-READONLY...")]);
    follow_nobody(&replica);
    write_all(&mut replica.connect(), 20..30);
    assert_defined(&replica, 30);
}

#[test]
fn a_full_sync_replaces_the_indexes_of_a_replica() {
    let primary = node(Kind::Slotcore, &[]);
    define(&primary);
    let empty = node(Kind::Slotcore, &[]);
    for load in ["disabled", "swapdb"] {
        let replica = node(Kind::Slotcore, &["--repl-diskless-load", load]);
        let client = &mut replica.connect();
        client.pipeline(&["FT.CREATE own SCHEMA t TEXT", "FT.CREATE i SCHEMA t TAG", "HSET app:own t word"]);
        assert_eq!(hits(client, "FT.SEARCH own word"), "app:own");
        follow(&replica, primary.port);
        settle(&primary, &replica);
        assert_defined(&replica, 20);
        follow(&replica, empty.port);
        settle(&empty, &replica);
        check(client, &[("FT._LIST", "[]")]);
    }
}

fn other_kinds(test: &str) -> impl Iterator<Item = Kind> {
    [Kind::Redis].into_iter().chain(Kind::newer_peers(test))
}

#[test]
fn other_servers_load_the_keys_from_files_with_indexes() {
    let mut server = node(Kind::Slotcore, APPEND_ONLY);
    let client = &mut server.connect();
    client.must("FT.CREATE early SCHEMA t TEXT");
    rewrite(client);
    define(&server);
    client.must("SAVE");
    server.stop();
    let dir = server.dir.to_str().expect("a path of text");
    for kind in other_kinds("other_servers_load_the_keys_from_files_with_indexes") {
        for is_append_only in ["no", "yes"] {
            let other = Server::start(kind, &["--dir", dir, "--appendonly", is_append_only]);
            wait_until_loaded(&other);
            check(&mut other.connect(), &[("DBSIZE", ":20"), ("HGET app:19 n", "'19'")]);
        }
    }
}

#[test]
fn other_servers_follow_a_primary_with_indexes() {
    for kind in other_kinds("other_servers_follow_a_primary_with_indexes") {
        let primary = node(Kind::Slotcore, &[]);
        primary.connect().must("FT.CREATE early SCHEMA t TEXT");
        let replica = node(kind, &[]);
        follow(&replica, primary.port);
        settle(&primary, &replica);
        define(&primary);
        settle(&primary, &replica);
        check(&mut replica.connect(), &[("DBSIZE", ":20"), ("HGET app:19 n", "'19'")]);
        assert_eq!(granted(&primary), (1, 0), "{kind:?}");
        assert!(!replica.log().contains("CRITICAL"), "{}", replica.log());
    }
}
