//! Background jobs beside requests. Time passes only when a clock is read, so it counts the steps of work.

use std::time::Duration;

use slotcore::runtime::simulation::ClientId;

use super::script::TestNode;

const KEYS_COUNT: u64 = 20_000;
const DEFRAGMENTS: &str = "activedefrag yes\nactive-defrag-ignore-bytes 100";

/// Runs a Lua statement for each `i` up to `KEYS_COUNT`.
fn repeat(node: &mut TestNode, client: ClientId, statement: &str) {
    node.expect(client, &format!("EVAL \"for i = 1, {KEYS_COUNT} do {statement} end return 1\" 0"), &[":1"]);
}

fn figure(node: &mut TestNode, client: ClientId, name: &str) -> u64 {
    let info = node.call(client, "INFO memory stats").to_string();
    let (_, rest) = info.split_once(&format!("{name}:")).expect("the field exists");
    rest.split(|letter: char| !letter.is_ascii_digit()).next().unwrap().parse().unwrap()
}

#[test]
fn jobs_that_run_together_share_one_slice_and_all_end_on_a_core_that_is_never_idle() {
    let mut node = TestNode::new(1, "cluster-enabled no\nactive-defrag-ignore-bytes 100");
    let client = node.client(0);
    repeat(&mut node, client, "redis.call('SET', 'stays' .. i, i) redis.call('SET', 'expires' .. i, i, 'EX', 100)");
    repeat(&mut node, client, "redis.call('HSET', 'large', i, string.rep('v', 100))");
    node.expect(client, "CONFIG SET activedefrag yes", &["+OK"]);
    // A core that is awake would take the jump for a slow pass, which earns a longer slice.
    node.settle();
    node.jump(Duration::from_secs(200));
    node.expect(client, "UNLINK large", &[":1"]);
    let mut passes_ns = Vec::new();
    for _ in 0..3000 {
        let begun_ns = node.now_ns();
        let has_tick = node.next_timer_ns(0).is_some_and(|due_ns| due_ns <= begun_ns);
        node.send(client, "GET stays7");
        node.step(0);
        assert_eq!(node.frames(client).len(), 1);
        passes_ns.extend((!has_tick).then(|| node.now_ns() - begun_ns));
    }
    let added_ns = passes_ns.iter().max().unwrap() - passes_ns.iter().min().unwrap();
    assert!((100_000..200_000).contains(&added_ns), "{added_ns}");
    assert_eq!(figure(&mut node, client, "lazyfree_pending_objects"), 0);
    assert_eq!(figure(&mut node, client, "expired_keys"), KEYS_COUNT);
    assert!(figure(&mut node, client, "active_defrag_hits") >= KEYS_COUNT);
}

#[test]
fn defragmentation_runs_on_all_cores_and_keeps_the_data() {
    let mut node = TestNode::new(3, DEFRAGMENTS);
    let client = node.client(1);
    for number in 0..300 {
        node.expect(client, &format!("SADD set{number} a b {number}"), &[":3"]);
    }
    let digest = node.call(client, "DEBUG DIGEST").to_string();
    node.advance(Duration::from_secs(2));
    assert!(figure(&mut node, client, "active_defrag_hits") >= 200);
    assert_eq!(figure(&mut node, client, "active_defrag_running"), 0);
    node.expect(client, "DEBUG DIGEST", &[&digest]);
}
