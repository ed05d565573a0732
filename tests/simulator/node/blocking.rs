//! Clients that wait for keys of several cores.

use std::time::Duration;

use slotcore::runtime::simulation::ClientId;

use super::scaling::{info, set_active};
use super::script::TestNode;

/// A standalone node with four cores, a client on each, and a key of each.
fn standalone() -> (TestNode, [ClientId; 4], [String; 4]) {
    let mut node = TestNode::new(4, "cluster-enabled no");
    let (clients, keys) = ([0, 1, 2, 3].map(|core| node.client(core)), [0, 1, 2, 3].map(|core| node.key(core, "k")));
    (node, clients, keys)
}

fn block(node: &mut TestNode, client: ClientId, request: &str) {
    node.send(client, request);
    node.settle();
    assert!(node.frames(client).is_empty(), "{request}");
}

fn waited_keys_count(node: &mut TestNode, client: ClientId) -> String {
    let text = node.call(client, "INFO clients").text();
    text.lines().find_map(|line| line.strip_prefix("total_blocking_keys:")).expect("INFO has it").to_owned()
}

#[test]
fn a_client_waits_at_each_owner_and_no_slot_moves() {
    let (mut node, [admin, waiter, writer, _], [_, b, c, d]) = standalone();
    for key in [&b, &c, &d] {
        block(&mut node, waiter, &format!("BLPOP {b} {c} {d} 0"));
        assert_eq!(waited_keys_count(&mut node, admin), "3");
        node.hold(0);
        node.expect(writer, &format!("RPUSH {key} x\nLLEN {key}"), &[":1", ":0"]);
        node.expect(waiter, "", &[&format!("['{key}', 'x']")]);
        node.release(0);
        assert_eq!(waited_keys_count(&mut node, admin), "0");
    }
    assert_eq!(info(&mut node, admin, "slots_relocated"), [0]);
    assert_eq!(info(&mut node, admin, "all_keys_stops"), [0]);
}

#[test]
fn the_first_push_of_a_pipeline_serves_the_client() {
    let (mut node, [_, waiter, writer, _], [a, b, c, d]) = standalone();
    block(&mut node, waiter, &format!("BLPOP {a} {d} 0"));
    let requests = format!("SET {b} 1\nRPUSH {d} x\nRPUSH {a} y\nSET {c} 1\nEXISTS {a} {d}");
    node.expect(writer, &requests, &["+OK", ":1", ":1", "+OK", ":1"]);
    node.expect(waiter, "", &[&format!("['{d}', 'x']")]);
}

#[test]
fn an_element_goes_through_a_chain_of_moves_before_the_next_request() {
    let (mut node, [first, second, third, writer], [a, b, c, d]) = standalone();
    block(&mut node, first, &format!("BLMOVE {a} {b} LEFT LEFT 0"));
    block(&mut node, second, &format!("BLMOVE {b} {c} LEFT LEFT 0"));
    block(&mut node, third, &format!("BLMOVE {c} {d} LEFT LEFT 0"));
    node.expect(writer, &format!("RPUSH {a} x\nLLEN {d}"), &[":1", ":1"]);
    [first, second, third].into_iter().for_each(|client| node.expect(client, "", &["'x'"]));
}

#[test]
fn a_read_of_streams_gets_all_that_a_transaction_adds() {
    let (mut node, [_, waiter, writer, _], [a, _, _, d]) = standalone();
    block(&mut node, waiter, &format!("XREAD BLOCK 0 STREAMS {a} {d} $ $"));
    node.send(writer, &format!("MULTI\nXADD {d} 1-1 f v\nXADD {a} 1-1 f v\nEXEC"));
    assert_eq!(node.reply(waiter).items().len(), 2);
}

#[test]
fn a_wait_that_has_ended_leaves_nothing_at_any_owner() {
    for end in ["timeout", "unblock", "leave"] {
        let (mut node, [admin, waiter, ..], [_, b, c, d]) = standalone();
        block(&mut node, waiter, &format!("BLPOP {c} {b} {d} {}", if end == "timeout" { "0.01" } else { "0" }));
        match end {
            "unblock" => node.expect(admin, &format!("CLIENT UNBLOCK {}", waiter.number), &[":1"]),
            "leave" => node.end_input(waiter),
            _ => {}
        }
        node.advance(Duration::from_millis(20));
        assert_eq!(node.frames(waiter).len(), usize::from(end != "leave"), "{end}");
        assert_eq!(waited_keys_count(&mut node, admin), "0", "{end}");
        node.expect(admin, &format!("RPUSH {d} x\nLLEN {d}"), &[":1", ":1"]);
    }
}

#[test]
fn nothing_is_taken_for_a_client_that_has_gone_while_an_owner_was_slow() {
    let (mut node, [admin, waiter, ..], [_, b, c, _]) = standalone();
    node.hold(2);
    node.send(waiter, &format!("BLPOP {b} {c} 0"));
    node.advance(Duration::from_millis(50));
    node.end_input(waiter);
    node.expect(admin, &format!("RPUSH {b} job"), &[":1"]);
    node.release(2);
    node.advance(Duration::from_millis(50));
    node.expect(admin, &format!("LLEN {b}"), &[":1"]);
}

#[test]
fn a_transaction_that_demotes_the_node_serves_no_waiter() {
    let (mut node, [admin, waiter, ..], [.., d]) = standalone();
    block(&mut node, waiter, &format!("BLPOP {d} 0"));
    node.send(admin, &format!("MULTI\nRPUSH {d} x\nREPLICAOF 127.0.0.1 1\nEXEC"));
    assert!(node.reply(waiter).to_string().starts_with("-UNBLOCKED"));
}

#[test]
fn waiters_keep_their_order_while_the_slots_spread_and_gather() {
    for counts in [[4, 4, 4], [1, 4, 2], [2, 4, 1], [4, 1, 3], [3, 2, 4]] {
        let (mut node, [writer, first, second, third], [_, b, c, d]) = standalone();
        let requests = [format!("BLMOVE {c} {d} LEFT LEFT 0"), format!("BLPOP {b} {c} 0"), format!("BLPOP {c} 0")];
        for ((client, request), count) in [first, second, third].into_iter().zip(requests).zip(counts) {
            block(&mut node, client, &request);
            set_active(&mut node, writer, count);
            assert_eq!(info(&mut node, writer, "slot_cores"), [count]);
        }
        node.expect(writer, &format!("RPUSH {c} x y z\nLLEN {d}\nRPUSH {b} w\nLLEN {b}"), &[":3", ":1", ":1", ":1"]);
        node.expect(first, "", &["'x'"]);
        node.expect(second, "", &[&format!("['{c}', 'y']")]);
        node.expect(third, "", &[&format!("['{c}', 'z']")]);
    }
}
