//! Without cluster mode, a command of time series borrows only the keys to which its rules lead.

use slotcore::runtime::simulation::ClientId;

use crate::node::script::{TestNode, encode};

/// A node with four cores, a client of core 1, and a series of each core.
fn started() -> (TestNode, ClientId, [String; 4]) {
    let mut node = TestNode::new(4, "cluster-enabled no");
    let client = node.client(1);
    let keys = [0, 1, 2, 3].map(|core| node.key(core, "k"));
    keys.iter().for_each(|key| node.expect(client, &format!("TS.CREATE {key}"), &["+OK"]));
    (node, client, keys)
}

fn samples_count(node: &mut TestNode, client: ClientId, key: &str) -> usize {
    node.call(client, &format!("TS.RANGE {key} - + LATEST")).items().len()
}

#[test]
fn a_write_needs_only_the_cores_of_its_rules() {
    let (mut node, client, [_, _, c, d]) = started();
    node.hold(0);
    node.hold(3);
    node.expect(client, &format!("TS.ADD {c} 1 1\nTS.ADD {c} 2 1"), &[":1", ":2"]);
    node.release(3);
    node.expect(client, &format!("TS.CREATERULE {c} {d} AGGREGATION sum 10"), &["+OK"]);
    node.expect(client, &format!("TS.ADD {c} 3 1\nTS.ADD {c} 10 1"), &[":3", ":10"]);
    node.expect(client, &format!("MULTI\nTS.ADD {c} 20 1\nEXEC"), &["+OK", "+QUEUED", "[:20]"]);
    assert_eq!(samples_count(&mut node, client, &d), 3);
    node.release(0);
    node.expect(client, &format!("EVAL \"return redis.call('TS.ADD', KEYS[1], 30, 1)\" 1 {c}"), &[":30"]);
    assert_eq!(samples_count(&mut node, client, &d), 4);
}

#[test]
fn default_rules_create_their_destinations_on_any_core() {
    let (mut node, client, _) = started();
    node.expect(client, "CONFIG SET ts-compaction-policy sum:10m:0m", &["+OK"]);
    for number in 0..16 {
        node.expect(client, &format!("TS.ADD plain{number} 1 1"), &[":1"]);
        node.expect(client, &format!("EVAL \"return redis.call('TS.ADD', KEYS[1], 1, 1)\" 1 lua{number}"), &[":1"]);
        node.expect(client, &format!("EXISTS plain{number}_SUM_10 lua{number}_SUM_10"), &[":2"]);
    }
}

#[test]
fn a_rule_that_the_same_request_has_restored_is_followed() {
    let (mut node, client, [_, b, c, d]) = started();
    node.expect(client, &format!("TS.CREATERULE {c} {d} AGGREGATION sum 10"), &["+OK"]);
    let payload = node.call(client, &format!("DUMP {c}")).bytes().to_vec();
    node.expect(client, &format!("DEL {c}\nMULTI"), &[":1", "+OK"]);
    node.send_bytes(client, &encode(&[b"RESTORE", c.as_bytes(), b"0", &payload]));
    node.expect(client, &format!("TS.MADD {c} 1 1 {c} 10 1\nEXEC"), &["+QUEUED", "+QUEUED", "[+OK, [:1, :10]]"]);
    assert_eq!(samples_count(&mut node, client, &d), 2);

    node.expect(client, &format!("DEL {c}"), &[":1"]);
    let code =
        "redis.call(ARGV[2] and 'SETEX' or 'RESTORE', KEYS[1], 0, ARGV[1]) redis.call('RENAME', KEYS[1], KEYS[2])";
    node.send_bytes(client, &encode(&[b"EVAL", code.as_bytes(), b"2", c.as_bytes(), b.as_bytes(), &payload]));
    node.expect(client, &format!("TS.MADD {b} 20 1 {b} 30 1"), &["nil", "[:20, :30]"]);
    assert_eq!(samples_count(&mut node, client, &d), 3);
}
