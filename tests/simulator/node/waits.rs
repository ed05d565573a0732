//! Every kind of wait that the simulator can cause, with pushes that arrive and clients that leave meanwhile.

use std::time::Duration;

use slotcore::runtime::simulation::ClientId;

use super::order::SPIN;
use super::script::TestNode;

/// Makes a client of core 0 wait. Gets an administrator, the client, and a key of core 1.
type Wait = fn(&mut TestNode, ClientId, ClientId, &str);

const WAITS: &[(&str, Wait)] = &[
    ("blocked on another core", |node, _, client, key| node.send(client, &format!("BLPOP {key} 0\nPING"))),
    ("blocked on its own core", |node, _, client, _| node.send(client, &format!("BLPOP {} 0", node.key(0, "k")))),
    ("WAIT", |node, _, client, _| node.send(client, "WAIT 1 0")),
    ("paused", |node, admin, client, key| {
        node.expect(admin, "CLIENT PAUSE 60000 WRITE", &["+OK"]);
        node.send(client, &format!("SET {key} 1"));
    }),
    ("its own slow script", |node, _, client, key| node.send(client, &format!("EVAL \"{SPIN}\" 1 {key} 300\nDBSIZE"))),
    ("a fence behind a slow core", |node, _, client, key| {
        node.hold(1);
        node.send(client, &format!("SET {key} 1\nDBSIZE"));
    }),
    ("a loan behind a slow core", |node, _, client, _| {
        node.hold(1);
        node.send(client, "EVAL \"redis.call('DBSIZE')\" 0");
    }),
    ("the barrier behind a slow core", |node, _, client, _| {
        node.hold(1);
        node.send(client, "FLUSHALL");
    }),
];

/// A node with a RESP3 subscriber of `news` that waits, and an administrator. Both are on core 0.
fn waiting(wait: Wait) -> (TestNode, ClientId, ClientId) {
    let mut node = TestNode::new(2, "busy-reply-threshold 5");
    let (admin, client, key) = (node.client(0), node.client(0), node.key(1, "k"));
    node.call(client, "HELLO 3");
    node.call(client, "SUBSCRIBE news");
    wait(&mut node, admin, client, &key);
    for _ in 0..30 {
        node.step_all();
        node.jump(Duration::from_millis(1));
    }
    assert!(node.frames(client).is_empty());
    (node, admin, client)
}

#[test]
fn a_push_reaches_a_client_that_waits() {
    // A pause holds PUBLISH, a slow script refuses it, and a request on a slow core may have run already.
    for (name, wait) in WAITS.iter().filter(|(name, _)| {
        !matches!(*name, "paused" | "a loan behind a slow core" | "its own slow script" | "a fence behind a slow core")
    }) {
        let (mut node, admin, client) = waiting(*wait);
        node.expect(admin, "PUBLISH news hello", &[":1"]);
        assert_eq!(node.reply(client).to_string(), ">['message', 'news', 'hello']", "{name}");
    }
}

#[test]
fn a_client_that_leaves_while_it_waits_leaves_nothing_behind() {
    let departures: [fn(&mut TestNode, ClientId, ClientId); 3] = [
        |node, _, client| node.end_input(client),
        |node, _, client| node.break_connection(client),
        |node, admin, client| node.send(admin, &format!("CLIENT KILL ID {}", client.number)),
    ];
    for (name, wait) in WAITS {
        for (number, leave) in departures.iter().enumerate() {
            let (mut node, admin, client) = waiting(*wait);
            leave(&mut node, admin, client);
            node.step(0);
            node.release(1);
            node.advance(Duration::from_secs(1));
            // The first try may have met a busy script.
            leave(&mut node, admin, client);
            node.end_input(admin);
            node.advance(Duration::from_secs(1));
            assert_eq!(node.leftovers(), [""; 0], "{name}, departure {number}");
        }
    }
}

#[test]
fn a_reset_during_a_relocation_does_not_end_a_later_wait() {
    let mut node = TestNode::new(3, "enable-debug-command yes");
    let (admin, client) = (node.client(0), node.client(0));
    let (moved, awaited) = (node.key(1, "k"), node.key(2, "k"));
    node.expect(client, &format!("BLPOP {awaited} 0.001"), &["nil*"]);
    node.send(admin, &format!("DEBUG SLOT-CORE {} 2", slotcore::base::slot::key_slot(moved.as_bytes()).get()));
    // Core 0 has begun to hold the slot after these steps, and the giver has not marked.
    [0, 0, 1, 0].into_iter().for_each(|core| _ = node.step(core));
    node.hold(1);
    node.expect(client, &format!("RESET\nBLPOP {awaited} 0"), &["+RESET"]);
    node.settle();
    node.release(1);
    node.expect(admin, &format!("RPUSH {awaited} x"), &["+OK", ":1"]);
    assert_eq!(node.reply(client).to_string(), format!("['{awaited}', 'x']"));
}

#[test]
fn a_client_that_has_closed_during_a_long_wait_takes_no_element() {
    let mut node = TestNode::new(2, "");
    let (client, producer, key) = (node.client(0), node.client(0), node.key(0, "k"));
    node.hold(1);
    node.send(client, &format!("DBSIZE\nBLPOP {key} 0"));
    node.end_input(client);
    node.advance(Duration::from_millis(200));
    node.expect(producer, &format!("RPUSH {key} job"), &[":1"]);
    node.release(1);
    node.advance(Duration::from_millis(2));
    node.expect(producer, &format!("LLEN {key}"), &[":1"]);
    assert!(node.is_closed(client));
}

#[test]
fn a_wait_for_no_replica_is_answered_after_the_end_of_the_input() {
    let mut node = TestNode::new(2, "");
    let (client, key) = (node.client(1), node.key(1, "k"));
    node.hold(0);
    node.send(client, &format!("SET {key} 1\nWAIT 0 0\nINCR {key}"));
    node.end_input(client);
    node.settle();
    node.release(0);
    node.expect(client, "", &["+OK", ":0", ":2"]);
}
