//! Pushes arrive before anything that follows the reply to their cause, however slow a core is.

use super::script::TestNode;

#[test]
fn an_invalidation_does_not_wait_for_the_end_of_a_call_of_the_barrier() {
    let mut node = TestNode::new(3, "");
    let (listener, caller, key) = (node.client(0), node.client(2), node.key(1, "k"));
    node.call(listener, "HELLO 3");
    node.expect(listener, "CLIENT TRACKING ON BCAST", &["+OK"]);
    node.send(listener, &format!("SET {key} 1"));
    node.step(0);
    // Core 2 calls the barrier, and is slow afterwards. Core 1 runs SET at the barrier, and core 0 leaves it first.
    node.send(caller, "MULTI\nDBSIZE\nEXEC");
    (0..2).for_each(|_| _ = node.step(2));
    node.step(1);
    (1..3).for_each(|core| node.hold(core));
    node.expect(listener, "", &["+OK"]);
    node.expect(listener, "PING", &[&format!(">['invalidate', ['{key}']]"), "+PONG"]);
}

#[test]
fn a_redirected_invalidation_does_not_wait_for_the_core_of_the_tracking_client() {
    for (directives, write, keys) in [
        ("", "SET {k} 1", "['{k}']"),
        ("cluster-enabled no\nactive-cores 1", "EVAL \"redis.call('FLUSHDB')\" 0", "null"),
    ] {
        let mut node = TestNode::new(3, directives);
        let (writer, reader, receiver, key) = (node.client(0), node.client(1), node.client(2), node.key(0, "k"));
        node.call(receiver, "HELLO 3");
        node.call(reader, "HELLO 3");
        let requests = format!("CLIENT TRACKING ON REDIRECT {}\nGET {key}", receiver.number);
        node.expect(reader, &requests, &["+OK", "null"]);
        node.hold(1);
        assert!(!node.call(writer, &write.replace("{k}", &key)).is_error());
        node.send(receiver, "PING");
        node.expect(receiver, "", &[&format!(">['invalidate', {}]", keys.replace("{k}", &key))]);
        node.release(1);
        node.expect(receiver, "", &["+PONG"]);
        node.settle();
        assert!(node.frames(receiver).is_empty() && node.frames(reader).is_empty());

        node.call(reader, &format!("GET {key}"));
        node.break_connection(receiver);
        node.settle();
        node.hold(2);
        node.expect(writer, &format!("SET {key} 2"), &["+OK"]);
        node.expect(reader, "PING", &[&format!(">['tracking-redir-broken', :{}]", receiver.number), "+PONG"]);
    }
}

#[test]
fn a_new_monitor_does_not_see_half_of_a_slow_script() {
    let mut node = TestNode::new(2, "busy-reply-threshold 1");
    let (runner, monitor, key) = (node.client(1), node.client(1), node.key(0, "k"));
    let script = "local function now() local t = redis.call('TIME') return t[1] * 1000 + t[2] / 1000 end \
        local last = now() + 5 while now() < last do end return redis.call('INCR', KEYS[1])";
    node.send(runner, &format!("EVAL \"{script}\" 1 {key}"));
    node.step(1);
    // MONITOR comes to the gate before the script has begun, and finds it suspended at the barrier.
    node.send(monitor, "MONITOR");
    node.step(1);
    node.settle();
    assert_eq!(node.frames(runner), [":1"]);
    assert!(matches!(&node.frames(monitor)[..], [only] if only.starts_with("-BUSY")));
}

#[test]
fn a_killed_subscriber_is_no_receiver_once_client_kill_has_answered() {
    let mut node = TestNode::new(2, "");
    let (killer, subscriber) = (node.client(0), node.client(1));
    node.call(subscriber, "SUBSCRIBE news");
    node.send(killer, &format!("CLIENT KILL ID {}\nPUBLISH news late", subscriber.number));
    node.expect(killer, "", &[":1", ":0"]);
}

#[test]
fn no_message_follows_the_reply_to_reset() {
    let mut node = TestNode::new(2, "notify-keyspace-events KA");
    let (writer, subscriber, key) = (node.client(0), node.client(0), node.key(1, "k"));
    node.call(subscriber, "PSUBSCRIBE *");
    node.send(writer, &format!("SET {key} 1"));
    node.step(0);
    // The message of that write has not come back from core 1 yet.
    node.send(subscriber, "RESET\nPUNSUBSCRIBE *");
    node.step(0);
    let message = format!("['pmessage', '*', '__keyspace@0__:{key}', 'set']");
    node.expect(subscriber, "", &[&message, "+RESET", "['punsubscribe', '*', :0]"]);
}

#[test]
fn a_published_message_goes_only_to_cores_that_have_a_subscriber() {
    for (directives, subscribe, publish) in [
        ("", "SUBSCRIBE news", "PUBLISH"),
        ("", "PSUBSCRIBE n*", "PUBLISH"),
        ("cluster-enabled no", "SUBSCRIBE news", "PUBLISH"),
        ("cluster-enabled no", "SSUBSCRIBE news", "SPUBLISH"),
    ] {
        let mut node = TestNode::new(4, directives);
        let (publisher, subscriber, other) = (node.client(1), node.client(2), node.client(3));
        node.call(subscriber, subscribe);
        node.call(other, "SUBSCRIBE weather");
        // Just after a tick, so that no timer wakes a core.
        node.jump(std::time::Duration::from_secs(1));
        node.settle();
        node.send(publisher, &format!("{publish} news hello"));
        node.step(1);
        // In a cluster, core 0 gets the message for the other nodes.
        let expected = [directives.is_empty(), true, false];
        assert_eq!([0, 2, 3].map(|core| node.is_awake(core)), expected, "{directives} {subscribe}");
        node.expect(publisher, "", &[":1"]);
        assert!(node.reply(subscriber).to_string().contains("hello"));
    }
}

/// The oracle relies on this: it is no effect of several cores.
#[test]
fn one_core_sends_grouped_invalidations_when_a_script_of_a_transaction_becomes_slow() {
    let mut node = TestNode::new(1, "busy-reply-threshold 1\nnotify-keyspace-events KA");
    let (listener, writer, first, second) = (node.client(0), node.client(0), "{a}first", "{a}second");
    node.call(listener, "HELLO 3");
    node.call(listener, "CLIENT TRACKING ON BCAST");
    node.call(listener, "PSUBSCRIBE __keyspace@*");
    let script = "local function now() local t = redis.call('TIME') return t[1] * 1000 + t[2] / 1000 end \
        local last = now() + 5 while now() < last do end return redis.call('INCR', KEYS[1])";
    let transaction = format!("MULTI\nINCR {first}\nEVAL \"{script}\" 1 {second}\nEXEC");
    node.expect(writer, &transaction, &["+OK", "+QUEUED", "+QUEUED", "[:1, :1]"]);
    let event = |key| format!(">['pmessage', '__keyspace@*', '__keyspace@0__:{key}', 'incrby']");
    let invalidation = |key| format!(">['invalidate', ['{key}']]");
    node.expect(listener, "", &[&event(first), &invalidation(first), &event(second), &invalidation(second)]);
}

#[test]
fn all_cores_deliver_to_patterns_in_one_order() {
    let mut node = TestNode::new(3, "");
    let (listener, patterns) = (node.client(0), ["*", "*s", "?ews", "n*", "ne*", "new?"]);
    patterns.iter().rev().for_each(|pattern| _ = node.call(listener, &format!("PSUBSCRIBE {pattern}")));
    let messages = patterns.map(|pattern| format!("['pmessage', '{pattern}', 'news', 'x']"));
    for core in 0..3 {
        let publisher = node.client(core);
        node.expect(publisher, "PUBLISH news x", &[":6"]);
        node.expect(listener, "", &messages.each_ref().map(String::as_str));
    }
}
