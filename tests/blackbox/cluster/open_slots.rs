//! A replica knows which slots of its primary move key by key, whatever happens to its link.

use super::nodes::{LIMIT, id_of, join, meet, node, patient_node, replicate, wait_until_linked};
use crate::support::{Kind, Server, holds_within};

/// A source, a target, and a replica of the source.
fn nodes(args: &[&str]) -> [Server; 3] {
    let [source, target, replica] = [(); 3].map(|()| patient_node(args));
    join(&[&source, &target]);
    meet(&source, &[&replica]);
    replicate(&[&source, &target, &replica], &replica, &source);
    [source, target, replica]
}

/// The open slots in a node's CLUSTER NODES.
fn open_slots(node: &Server) -> Vec<u16> {
    let text = node.connect().line("CLUSTER NODES").to_string();
    text.split('[').skip(1).filter_map(|mark| mark.split('-').next()?.parse().ok()).collect()
}

fn wait_until_open(node: &Server, slots: &[u16]) {
    assert!(holds_within(LIMIT, || open_slots(node) == slots), "{:?}, not {slots:?}", open_slots(node));
}

fn open(source: &Server, target: &Server, slot: u16) {
    source.connect().must(&format!("CLUSTER SETSLOT {slot} MIGRATING {}", id_of(target)));
}

#[test]
fn a_redis_replica_does_not_hide_open_slots_and_sees_no_error() {
    let [source, target, replica] = nodes(&[]);
    let redis = node(Kind::Redis, super::nodes::PATIENT);
    meet(&source, &[&redis]);
    replicate(&[&source, &target, &replica, &redis], &redis, &source);
    open(&source, &target, 0);
    wait_until_open(&replica, &[0]);
    let mut client = source.connect();
    client.must("CLUSTER SETSLOT 0 STABLE");
    wait_until_open(&replica, &[]);
    client.must("SET bar v");
    assert_eq!(client.must("WAIT 2 0").integer(), 2);
    assert_eq!(redis.connect().info_number("unexpected_error_replies"), 0, "{}", redis.log());
}

#[test]
fn changes_reach_a_replica_that_was_away_by_partial_and_by_full_synchronisation() {
    for is_full in [false, true] {
        let [source, target, replica] = nodes(&[]);
        open(&source, &target, 1);
        wait_until_open(&replica, &[1]);
        let mut client = source.connect();
        replica.connect().must("CONFIG SET masteruser nobody masterauth wrong");
        client.must("CLIENT KILL TYPE replica");
        client.must("CLUSTER SETSLOT 1 STABLE");
        open(&source, &target, 2);
        if is_full {
            client.must("DEBUG CHANGE-REPL-ID");
        }
        replica.connect().must("CONFIG SET masteruser \"\" masterauth \"\"");
        wait_until_open(&replica, &[2]);
        wait_until_linked(&replica);
        assert_eq!(client.info_number("sync_full"), 1 + i64::from(is_full));
    }
}

#[test]
fn a_replica_keeps_its_open_slots_until_it_has_loaded_the_snapshot() {
    let [source, target, replica] = nodes(&[]);
    let mut client = source.connect();
    client.pipeline(&(0..1000).map(|number| format!("SET {{bar}}{number} v")).collect::<Vec<_>>());
    open(&source, &target, 1);
    wait_until_open(&replica, &[1]);
    for line in ["CONFIG SET rdb-key-save-delay 1000000", "DEBUG CHANGE-REPL-ID", "CLIENT KILL TYPE replica"] {
        client.must(line);
    }
    assert!(holds_within(LIMIT, || replica.connect().info_number("master_sync_in_progress") == 1));
    drop(source);
    assert_eq!(open_slots(&replica), [1]);
}

#[test]
fn a_snapshot_has_the_open_slots_and_opens_again() {
    let [mut source, target, _replica] = nodes(&[]);
    let mut client = source.connect();
    client.must("SET bar v");
    open(&source, &target, 1);
    client.must("SAVE");
    let file = std::fs::read(source.dir.join("dump.rdb")).expect("a snapshot");
    let field = format!("slotcore-slots:all 1>{}", id_of(&target));
    assert!(file.windows(field.len()).any(|bytes| bytes == field.as_bytes()));
    source.restart();
    super::nodes::wait_until_loaded(&source);
    assert_eq!((open_slots(&source), source.connect().must("DBSIZE").integer()), (vec![1], 1));
}
