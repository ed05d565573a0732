//! What clients and files see of a slot that moves key by key. tests/clusters/resharding.rs has whole reshards with faults.

use std::time::Duration;

use nix::sys::signal::Signal;

use super::load::Routed;
use super::nodes::{LIMIT, id_of, join, node, wait_until_loaded};
use crate::support::client::encode;
use crate::support::{Kind, holds_within, kinds};

/// What is acknowledged is on the disk, and nobody takes over from a node that is started again.
const DURABLE: &[&str] = &[
    "--appendonly",
    "yes",
    "--appendfsync",
    "always",
    "--cluster-node-timeout",
    "30000",
    "--maxmemory-policy",
    "noeviction",
];

/// Which MIGRATE leaves when one side ends before the source has removed the key: here made by COPY.
#[test]
fn a_key_that_was_left_on_both_sides_comes_back_when_it_is_removed() {
    for kind in kinds() {
        let (here, there) = (node(kind, &[]), node(kind, &[]));
        join(&[&here, &there]);
        let mut client = here.connect();
        client.must("SET {06S}key old");
        there.connect().must(&format!("CLUSTER SETSLOT 0 IMPORTING {}", id_of(&here)));
        client.must(&format!("CLUSTER SETSLOT 0 MIGRATING {}", id_of(&there)));
        client.must(&format!("MIGRATE 127.0.0.1 {} {{06S}}key 0 5000 COPY", there.port));
        // The source has it, and is right about it; whoever writes there changes that one.
        client.must("SET {06S}key new");
        assert_eq!(client.must("DEL {06S}key").integer(), 1);
        // What the source lacks is looked for at the target.
        let mut routed = Routed::new(&[here.port, there.port]);
        assert_eq!(routed.cmd("{06S}key", &["GET", "{06S}key"]).text(), "old", "{kind:?}");
    }
}

/// Who waits for a key, listens, or has queued commands when the slot is opened and given away.
#[test]
fn clients_of_a_slot_that_is_given_away_are_told() {
    for kind in kinds() {
        let (here, there) = (node(kind, &[]), node(kind, &[]));
        join(&[&here, &there]);
        let (mut waits, mut listens, mut queues, mut orders) =
            (here.connect(), here.connect(), here.connect(), here.connect());
        orders.must("MSET {06S}a 1 {06S}b 1");
        waits.send(b"BLPOP {06S}list 0\r\n");
        listens.must("SSUBSCRIBE {06S}channel");
        queues.must("MULTI");
        queues.must("INCR {06S}a");
        queues.must("INCR {06S}b");
        assert!(holds_within(LIMIT, || orders.info_number("blocked_clients") == 1));
        there.connect().must(&format!("CLUSTER SETSLOT 0 IMPORTING {}", id_of(&here)));
        orders.must(&format!("CLUSTER SETSLOT 0 MIGRATING {}", id_of(&there)));
        // Of several keys some are here: neither side can do it now.
        orders.must(&format!("MIGRATE 127.0.0.1 {} {{06S}}a 0 5000", there.port));
        let refused = queues.line("EXEC").to_string();
        assert!(refused.starts_with("-TRYAGAIN") || refused.starts_with("-EXECABORT"), "{kind:?}: {refused}");
        assert_eq!(orders.must("GET {06S}b").text(), "1");
        // Who waits here and who listens does so until the slot has gone.
        assert_eq!(orders.info_number("blocked_clients"), 1);
        orders.must("SPUBLISH {06S}channel still");
        assert_eq!(listens.read().items()[2].text(), "still");
        orders.must(&format!("MIGRATE 127.0.0.1 {} {{06S}}b 0 5000", there.port));
        for node in [&there, &here] {
            node.connect().must(&format!("CLUSTER SETSLOT 0 NODE {}", id_of(&there)));
        }
        let moved = format!("-MOVED 0 127.0.0.1:{}", there.port);
        assert_eq!(waits.read().to_string(), moved, "{kind:?}");
        assert_eq!(listens.read().items()[0].text(), "sunsubscribe", "{kind:?}");
        assert_eq!(there.connect().must("MGET {06S}a {06S}b").to_string(), "['1', '1']");
    }
}

/// What was sent away does not come back with its node when somebody has been told that it is gone.
#[test]
fn nobody_is_sent_after_a_key_whose_removal_is_not_on_the_disk() {
    let (mut here, there) = (node(Kind::Slotcore, DURABLE), node(Kind::Slotcore, &[]));
    join(&[&here, &there]);
    let (mut client, mut other) = (here.connect(), here.connect());
    client.must("MSET {06S}key old {06S}stays 1");
    there.connect().must(&format!("CLUSTER SETSLOT 0 IMPORTING {}", id_of(&here)));
    client.must(&format!("CLUSTER SETSLOT 0 MIGRATING {}", id_of(&there)));
    client.must("DEBUG DISK-FAULT FSYNC HOLD");
    client.send(&encode(&["MIGRATE", "127.0.0.1", &there.port.to_string(), "{06S}key", "0", "5000"]));
    let mut target = there.connect();
    assert!(holds_within(LIMIT, || target.must("CLUSTER COUNTKEYSINSLOT 0").integer() == 1));
    assert!(holds_within(LIMIT, || other.info("db0").is_some_and(|db| db.starts_with("keys=1,"))));
    // Of the key, and of a transaction that names it.
    let mut queues = here.connect();
    queues.must("MULTI");
    queues.must("GET {06S}key");
    queues.send(&encode(&["EXEC"]));
    let mut reads = here.connect();
    reads.send(&encode(&["GET", "{06S}key"]));
    // Who asks about another slot is answered.
    assert_eq!(other.line("GET {b}here").to_string(), "nil");
    let mut is_told = || reads.read_what_is_there().or_else(|| queues.read_what_is_there()).is_some();
    assert!(!holds_within(Duration::from_millis(200), &mut is_told), "somebody is sent there");
    other.must("DEBUG DISK-FAULT FSYNC NONE");
    let ask = format!("-ASK 0 127.0.0.1:{}", there.port);
    assert_eq!(reads.read().to_string(), ask);
    assert!(queues.read().to_string().contains("ASK"));
    here.signal(Signal::SIGKILL);
    here.wait_for_exit();
    here.restart();
    wait_until_loaded(&here);
    assert_eq!(here.connect().must("CLUSTER COUNTKEYSINSLOT 0").integer(), 1);
}

/// What SETSLOT has answered is in nodes.conf, one by one and many at once.
#[test]
fn a_node_that_is_killed_knows_which_slots_it_has_opened() {
    let (mut here, there) = (node(Kind::Slotcore, &[]), node(Kind::Slotcore, &[]));
    join(&[&here, &there]);
    let (mut client, id) = (here.connect(), id_of(&there));
    client.must(&format!("CLUSTER SETSLOT 300 MIGRATING {id}"));
    let lines: Vec<String> = (0..200).map(|slot| format!("CLUSTER SETSLOT {slot} MIGRATING {id}")).collect();
    assert!(client.pipeline(&lines).iter().all(|reply| !reply.is_error()));
    here.signal(Signal::SIGKILL);
    here.wait_for_exit();
    here.restart();
    wait_until_loaded(&here);
    let known = here.connect().must("CLUSTER NODES").text();
    assert!((0..200).chain([300]).all(|slot| known.contains(&format!("[{slot}->-{id}]"))), "{known}");
}
