//! The limits of the queues between cores, and of what waits for a client.

use super::script::{TestNode, encode};
use crate::guards::{Guard, assert_acted, assert_silent};

const MESSAGE_BYTES: usize = 100_000;
/// The limit of a queue between two cores, in such messages.
const QUEUE_MESSAGES: usize = (4 << 20) / MESSAGE_BYTES;

fn publish() -> Vec<u8> {
    encode(&["PUBLISH", "news", &"x".repeat(MESSAGE_BYTES)])
}

#[test]
fn a_publisher_waits_for_the_slow_core_of_a_subscriber() {
    let mut node = TestNode::new(2, "");
    let (publisher, bystander, subscriber) = (node.client(0), node.client(0), node.client(1));
    node.call(subscriber, "SUBSCRIBE news");
    node.hold(1);
    (0..100).for_each(|_| node.send_bytes(publisher, &publish()));
    node.settle();
    let published_count = node.frames(publisher).len();
    assert!((QUEUE_MESSAGES - 2..=QUEUE_MESSAGES + 1).contains(&published_count), "{published_count}");
    node.expect(bystander, &format!("GET {}", node.key(0, "k")), &["nil"]);
    node.release(1);
    (0..100).for_each(|_| _ = node.reply(subscriber));
    assert_eq!(node.frames(publisher).len(), 100 - published_count);
    let guards = node.guards();
    assert_acted(Guard::CoreQueue, &guards);
    assert_silent(Guard::PushOverrun, &guards);
}

#[test]
fn bursts_that_fit_into_the_queue_to_a_slow_core_do_not_wait() {
    let mut node = TestNode::new(2, "");
    let (publisher, subscriber) = (node.client(0), node.client(1));
    node.call(subscriber, "SUBSCRIBE news");
    let burst_count = QUEUE_MESSAGES * 9 / 10;
    for _ in 0..3 {
        node.hold(1);
        node.send_bytes(publisher, &publish().repeat(burst_count));
        node.settle();
        assert_eq!(node.frames(publisher).len(), burst_count);
        node.release(1);
        (0..burst_count).for_each(|_| _ = node.reply(subscriber));
        node.settle();
    }
    assert_silent(Guard::CoreQueue, &node.guards());
}

#[test]
fn many_publishers_take_a_subscriber_behind_a_full_queue_to_its_limit() {
    let mut node = TestNode::new(2, "cluster-enabled no\nclient-output-buffer-limit pubsub 8mb 0 0");
    let subscriber = node.client(1);
    node.call(subscriber, "SUBSCRIBE news");
    node.hold(1);
    let before_bytes = node.allocated_bytes();
    for _ in 0..300 {
        let publisher = node.client(0);
        node.send_bytes(publisher, &publish());
        node.end_input(publisher);
        node.settle();
    }
    let grown_bytes = node.allocated_bytes() - before_bytes;
    assert!((4 << 20..20 << 20).contains(&grown_bytes), "{grown_bytes}");
    node.release(1);
    node.settle();
    assert!(node.is_closed(subscriber));
    assert_acted(Guard::PushOverrun, &node.guards());
}

#[test]
fn a_pipeline_stops_near_the_output_limit() {
    for owner in [0, 1] {
        let mut node = TestNode::new(2, "client-output-buffer-limit normal 4mb 0 0");
        let (client, admin, key) = (node.client(0), node.client(0), node.key(owner, "k"));
        node.send_bytes(admin, &encode(&["RPUSH", &key, &"x".repeat(MESSAGE_BYTES)]));
        node.reply(admin);
        let counter = format!("{{{key}}}count");
        node.send(client, &format!("LRANGE {key} 0 -1\nINCR {counter}\n").repeat(500));
        node.settle();
        assert!(node.is_closed(client));
        let count: usize = node.call(admin, &format!("GET {counter}")).to_string().trim_matches('\'').parse().unwrap();
        assert!(count <= 4 * QUEUE_MESSAGES, "{count} replies were made on core {owner}");
    }
}

#[test]
fn a_pipeline_that_fills_a_queue_is_answered_in_order() {
    let mut node = TestNode::new(2, "");
    let (client, key) = (node.client(0), node.key(1, "k"));
    node.send_bytes(client, &encode(&["SET", &key, &"x".repeat(MESSAGE_BYTES)]));
    node.reply(client);
    node.send(client, &format!("GET {key}\nINCR {{{key}}}count\n").repeat(200));
    node.end_input(client);
    for count in 1..=200 {
        node.reply(client);
        assert_eq!(node.reply(client).to_string(), format!(":{count}"));
    }
    node.advance(std::time::Duration::from_millis(2));
    assert_eq!(node.leftovers(), [""; 0]);
}

#[test]
fn a_script_that_publishes_without_end_stops_at_the_limit_of_the_subscriber() {
    let mut node = TestNode::new(1, "client-output-buffer-limit pubsub 1mb 0 0");
    let (client, subscriber) = (node.client(0), node.client(0));
    node.call(subscriber, "SUBSCRIBE news");
    let script = "for i = 1, 500 do redis.call('PUBLISH', 'news', string.rep('x', 100000)) end";
    let before_bytes = node.allocated_bytes();
    node.send(client, &format!("EVAL \"{script}\" 0\nINFO memory"));
    node.reply(client);
    let info = node.reply(client).to_string();
    let used_bytes: i64 = info.split("used_memory:").nth(1).unwrap().split('\\').next().unwrap().parse().unwrap();
    assert!(used_bytes - before_bytes < 20 << 20, "{used_bytes}");
    assert!(node.is_closed(subscriber));
}

#[test]
fn replies_that_wait_for_a_slow_core_count_against_the_output_limit() {
    let mut node = TestNode::new(3, "client-output-buffer-limit normal 1mb 0 0");
    let (client, [slow, fast]) = (node.client(0), [1, 2].map(|core| node.key(core, "k")));
    node.send_bytes(client, &encode(&["SET", &fast, &"x".repeat(MESSAGE_BYTES)]));
    node.reply(client);
    node.hold(1);
    node.send(client, &format!("GET {slow}\n{}", format!("GET {fast}\n").repeat(100)));
    node.settle();
    assert!(node.is_closed(client));
}

#[test]
fn a_transaction_stops_replying_at_the_output_limit_and_runs_to_its_end() {
    for (owner, first) in [(0, "PING"), (1, "PING"), (1, "DBSIZE")] {
        let mut node = TestNode::new(2, "client-output-buffer-limit normal 1mb 0 0");
        let (client, admin, key) = (node.client(0), node.client(0), node.key(owner, "k"));
        node.send_bytes(admin, &encode(&["RPUSH", &key, &"x".repeat(MESSAGE_BYTES)]));
        node.reply(admin);
        let (reads, before_bytes) = (format!("LRANGE {key} 0 -1\n").repeat(300), node.allocated_bytes());
        node.send(client, &format!("MULTI\n{first}\n{reads}DEL {key}\nEXEC"));
        let mut peak_bytes = 0;
        while node.step_all() {
            peak_bytes = peak_bytes.max(node.allocated_bytes() - before_bytes);
        }
        assert!(peak_bytes < 10 << 20 && node.is_closed(client), "{peak_bytes} bytes on core {owner}, {first}");
        node.expect(admin, &format!("EXISTS {key}"), &[":0"]);
    }
}

/// A relocation counts on core 0 to ask for the shares of such a command before the slot leaves its core.
#[test]
fn a_command_of_core_0_does_not_wait_for_room() {
    let mut node = TestNode::new(3, "");
    let (client, subscriber, admin) = (node.client(1), node.client(2), node.client(0));
    let key = node.key(0, "k");
    node.call(subscriber, "SUBSCRIBE news");
    let script = "for i = 1, 50 do redis.call('PUBLISH', 'news', string.rep('x', 100000)) end";
    node.call(admin, &format!("SCRIPT LOAD \"{script}\""));
    node.hold(2);
    node.expect(client, &format!("EVAL \"{script}\" 1 {key}\nCONFIG GET hz"), &["nil", "['hz', '10']"]);
    node.send(client, &format!("GET {key}"));
    node.settle();
    assert!(node.frames(client).is_empty(), "its requests for keys wait");
}

#[test]
fn writers_that_are_faster_than_the_merge_share_one_limit() {
    const VALUE_BYTES: usize = 8 << 10;
    const WRITES_COUNT: usize = 1000;
    let mut node = TestNode::new(7, "cluster-enabled no\nappendonly yes\nauto-aof-rewrite-percentage 0");
    let writers: Vec<_> = (1..7).map(|core| (core, node.client(core))).collect();
    for &(core, writer) in &writers {
        let write = encode(&["SET", &node.key(core, "k"), &"x".repeat(VALUE_BYTES)]);
        node.send_bytes(writer, &write.repeat(WRITES_COUNT));
    }
    // A reply shows that its write has passed the merge, because it waits for core 0's file.
    let (mut replies_count, mut unanswered_max) = (0, 0);
    for _ in 0..2000 {
        for &(core, writer) in &writers {
            (0..5).for_each(|_| _ = node.step(core));
            replies_count += node.frames(writer).len();
        }
        unanswered_max = unanswered_max.max(node.changes_count() as usize - replies_count);
        node.step(0);
        node.jump(std::time::Duration::from_micros(100));
    }
    assert_eq!(replies_count, writers.len() * WRITES_COUNT);
    // The limit of 8 MiB, 1 MiB of waiting input for each writer, 2 MiB of one round, and a write of the file.
    assert!((8 << 20..20 << 20).contains(&(unanswered_max * VALUE_BYTES)), "{unanswered_max}");
    assert_acted(Guard::Merge, &node.guards());
}

#[test]
fn bursts_below_the_limit_of_the_merge_do_not_wait() {
    /// Six writers have 7 MiB together.
    const WRITES_COUNT: usize = 150;
    let mut node = TestNode::new(7, "cluster-enabled no\nappendonly yes\nauto-aof-rewrite-percentage 0");
    let writers: Vec<_> = (1..7).map(|core| (core, node.client(core))).collect();
    for round in 1..=2 {
        node.hold(0);
        for &(core, writer) in &writers {
            let write = encode(&["SET", &node.key(core, "k"), &"x".repeat(8 << 10)]);
            node.send_bytes(writer, &write.repeat(WRITES_COUNT));
        }
        node.settle();
        assert_eq!(node.changes_count() as usize, round * writers.len() * WRITES_COUNT);
        node.release(0);
        writers.iter().for_each(|&(_, writer)| node.expect(writer, "", &["+OK"; WRITES_COUNT]));
    }
    assert_silent(Guard::Merge, &node.guards());
}
