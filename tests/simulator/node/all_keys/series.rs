//! Without cluster mode, a command of time series borrows only the keys to which its rules lead.

use std::collections::BTreeSet;

use slotcore::base::random::Random;
use slotcore::runtime::simulation::ClientId;

use crate::node::scaling::{info, set_active};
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

#[test]
fn a_pipeline_over_series_without_rules_to_other_slots_takes_no_loan() {
    let (mut node, client, [a, b, c, d]) = started();
    let sums = format!("{{{c}}}sums");
    node.expect(client, &format!("TS.CREATE {sums}\nTS.CREATERULE {c} {sums} AGGREGATION sum 10"), &["+OK", "+OK"]);
    let pipeline = format!(
        "TS.ADD {a} 1 1\nTS.ADD {c} 1 7\nTS.INCRBY {b} 1 TIMESTAMP 2\nTS.MADD {c} 10 1\nTS.DEL {d} 0 9\nTS.DEL {sums} 0 9"
    );
    node.expect(client, &pipeline, &[":1", ":1", ":2", "[:10]", ":0", ":1"]);
    assert_eq!(["key_loans", "all_keys_requests"].map(|name| info(&mut node, client, name)[0]), [0, 0]);
}

#[test]
fn only_writes_whose_rules_leave_their_slots_keep_the_keys_on_one_core() {
    let mut node = TestNode::new(4, "cluster-enabled no\nactive-cores auto");
    let client = node.client(0);
    node.expect(client, "TS.ADD a 1 1\nTS.ADD b 1 1\nTS.ADD c 1 1", &[":1"; 3]);
    assert_eq!(info(&mut node, client, "all_keys_requests"), [0]);
    node.expect(client, "TS.CREATERULE a b AGGREGATION sum 10", &["+OK"]);
    node.expect(client, "TS.ADD a 2 1\nTS.ADD c 2 1", &[":2"; 2]);
    assert_eq!(info(&mut node, client, "all_keys_requests"), [2]);
}

/// Two requests that restore a destination on core 3, and then its source on core 2. They come from another node.
fn restore_rule() -> Vec<u8> {
    let (mut node, client, [.., c, d]) = started();
    node.expect(client, &format!("TS.CREATERULE {c} {d} AGGREGATION sum 10"), &["+OK"]);
    let restore = |key: String| {
        let payload = node.call(client, &format!("DUMP {key}")).bytes().to_vec();
        encode(&[b"RESTORE", key.as_bytes(), b"0", &payload, b"REPLACE"])
    };
    [d, c].map(restore).concat()
}

/// Each way to begin a rule races with a pipeline that writes to its source, and then to its destination.
#[test]
fn a_pipeline_keeps_its_order_while_another_client_begins_a_rule() {
    let restores = restore_rule();
    let mut outcomes = BTreeSet::new();
    for (way, seed) in (0..5).flat_map(|way| (0..60).map(move |seed| (way, seed))) {
        let (mut node, writer, [a, b, c, d]) = started();
        let (linker, mut random) = (node.client(seed as usize % 4), Random::new(seed));
        let rule = format!("TS.CREATERULE {c} {d} AGGREGATION sum 10");
        let words = |line: &str| encode(&Vec::from_iter(line.split(' ')));
        let request = match way {
            0 => words(&rule),
            1 => words(&format!("EVAL redis.call(unpack(ARGV)) 1 {c} {rule}")),
            2 => {
                node.expect(linker, &format!("TS.CREATERULE {a} {d} AGGREGATION sum 10"), &["+OK"]);
                words(&format!("RENAME {a} {c}"))
            }
            3 => restores.clone(),
            _ => [words("MULTI"), restores.clone(), words("EXEC")].concat(),
        };
        node.settle();
        node.send_bytes(linker, &request);
        (0..random.below(40)).for_each(|_| _ = node.step(random.below(4) as usize));
        let destination_write = if way == 2 { String::new() } else { format!("\nTS.DEL {d} 0 9") };
        node.send(writer, &format!("TS.ADD {b} 1 1\nTS.MADD {c} 1 1 {c} 10 1{destination_write}"));
        (0..30).for_each(|_| _ = node.step(random.below(4) as usize));
        node.expect(writer, "", &[":1", "[:1, :10]"]);
        // The old rule of the destination would keep the whole pipeline from being pinned.
        let first_count = if way == 2 { node.call(writer, &format!("TS.DEL {d} 0 9")) } else { node.reply(writer) };
        node.settle();
        // The rule has seen both samples or none. So the first bucket has arrived before TS.DEL if the second one arrives.
        node.expect(writer, &format!("TS.ADD {c} 20 1\nTS.DEL {d} 0 19"), &[":20", &first_count.to_string()]);
        node.expect(writer, &format!("TS.ADD {c} 30 1\nTS.DEL {d} 20 29"), &[":30", ":1"]);
        outcomes.insert((way, first_count.integer()));
    }
    assert_eq!(outcomes.len(), 10, "{outcomes:?}");
}

#[test]
fn a_write_behind_a_restored_rule_follows_it() {
    let restores = restore_rule();
    let (mut node, client, [.., c, d]) = started();
    node.send_bytes(client, &restores);
    let pipeline = format!("TS.ADD {c} 1 1\nTS.ADD {c} 10 1\nTS.DEL {d} 0 9");
    node.expect(client, &pipeline, &["+OK", "+OK", ":1", ":10", ":1"]);
}

#[test]
fn a_rule_that_began_on_one_core_is_followed_when_the_slots_have_spread() {
    let restores = restore_rule();
    let mut node = TestNode::new(4, "cluster-enabled no\nactive-cores 1");
    let client = node.client(0);
    node.send_bytes(client, &restores);
    node.expect(client, "", &["+OK", "+OK"]);
    set_active(&mut node, client, 4);
    let [c, d] = [2, 3].map(|core| node.key(core, "k"));
    node.expect(client, &format!("TS.MADD {c} 1 1 {c} 10 1\nTS.DEL {d} 0 9"), &["[:1, :10]", ":1"]);
}

#[test]
fn a_query_for_open_buckets_stops_the_cores_only_if_a_rule_leads_to_another() {
    let (mut node, client, [_, _, source, other]) = started();
    let near = format!("{{{source}}}sum");
    for (destination, stops) in [(&near, 0), (&other, 1)] {
        node.call(client, &format!("DEL {source} {near} {other}"));
        let setup = format!("TS.CREATE {source}\nTS.CREATE {destination} LABELS a b");
        node.expect(client, &setup, &["+OK", "+OK"]);
        node.expect(client, &format!("TS.CREATERULE {source} {destination} AGGREGATION sum 10"), &["+OK"]);
        node.expect(client, &format!("TS.ADD {source} 1 5\nCONFIG RESETSTAT"), &[":1", "+OK"]);
        let query = format!("TS.MGET LATEST FILTER a=b\nTS.ADD {source} 2 1");
        node.expect(client, &query, &[&format!("[['{destination}', [], [:0, +5]]]"), ":2"]);
        assert_eq!(info(&mut node, client, "all_keys_stops").iter().sum::<u64>(), stops);
    }
}
