//! Each request sees the time at which it begins, whatever has run before it in its turn.

use std::time::Duration;

use super::order::SPIN;
use super::script::TestNode;

fn slow_command(key: &str) -> String {
    format!("EVAL \"{SPIN}\" 1 {key} 50")
}

#[test]
fn an_expiry_counts_from_its_command_after_a_slow_one_of_the_same_pipeline() {
    for (client_core, key_core) in [(0, 0), (0, 1)] {
        let mut node = TestNode::new(2, "");
        let (client, key) = (node.client(client_core), node.key(key_core, "k"));
        node.expect(client, &format!("{}\nSET {key} 1 PX 40", slow_command(&key)), &["nil", "+OK"]);
        node.expect(client, &format!("EXISTS {key}\n{}\nEXISTS {key}", slow_command(&key)), &[":1", "nil", ":0"]);
    }
}

#[test]
fn a_lock_that_is_taken_behind_the_slow_command_of_another_client_holds() {
    for first_core in [0, 1] {
        let mut node = TestNode::new(2, "");
        let [slow, first, second] = [first_core, first_core, 0].map(|core| node.client(core));
        let key = node.key(0, "k");
        // The simulation chooses which of the two requests runs first.
        let is_behind = (0..20).any(|_| {
            node.call(first, &format!("DEL {key}"));
            node.send(slow, &format!("EVAL \"{SPIN} return redis.call('EXISTS', KEYS[1])\" 1 {key} 50"));
            node.expect(first, &format!("SET {key} first NX PX 40"), &["+OK"]);
            node.reply(slow).to_string() == ":0"
        });
        assert!(is_behind);
        node.expect(second, &format!("SET {key} second NX PX 40"), &["nil"]);
    }
}

#[test]
fn time_stands_still_within_a_transaction() {
    let mut node = TestNode::new(2, "");
    let (client, key) = (node.client(0), node.key(1, "k"));
    let transaction = format!("MULTI\nSET {key} 1 PX 40\n{}\nEXISTS {key}\nEXEC\nEXISTS {key}", slow_command(&key));
    node.expect(client, &transaction, &["+OK", "+QUEUED", "+QUEUED", "+QUEUED", "[+OK, nil, :1]", ":0"]);
}

/// Requests that also use the key `$near` of another core: a pipeline, a split transaction, and one with a loan.
const PIPELINES: [&str; 3] =
    ["$request\nGET $near", "MULTI\n$request\nGET $near\nEXEC", "MULTI\n$request\nSINTER $near $far\nEXEC"];

fn pipeline(node: &TestNode, form: &str, request: &str) -> String {
    form.replace("$request", request).replace("$near", &node.key(0, "near")).replace("$far", &node.key(1, "far"))
}

#[test]
fn a_relative_expiry_counts_from_when_a_late_core_runs_its_write() {
    let writes = ["SET $k 1 NX PX 100", "PSETEX $k 100 1", "INCR $k\nPEXPIRE $k 100", "HSETEX $k PX 100 FIELDS 1 f 1"];
    for (form, write) in PIPELINES.into_iter().flat_map(|form| writes.map(|write| (form, write))) {
        let mut node = TestNode::new(2, "cluster-enabled no");
        let [first, second] = [0, 0].map(|core| node.client(core));
        let key = node.key(1, "lock");
        let requests = pipeline(&node, form, &write.replace("$k", &key));
        node.hold(1);
        node.send(first, &requests);
        node.advance(Duration::from_millis(300));
        node.release(1);
        node.advance(Duration::from_millis(80));
        assert_eq!(node.call(second, &format!("EXISTS {key}")).to_string(), ":1", "{requests}");
    }
}

#[test]
fn the_time_of_a_key_does_not_go_back_after_a_late_request() {
    for form in PIPELINES {
        let mut node = TestNode::new(2, "cluster-enabled no");
        let clients = [0, 0].map(|core| node.client(core));
        let key = node.key(1, "k");
        node.hold(1);
        for (client, form, write) in
            [(clients[0], PIPELINES[0], "SET $k 1 PX 9000"), (clients[1], form, "PEXPIRE $k 9001 GT")]
        {
            node.send(client, &pipeline(&node, form, &write.replace("$k", &key)));
            node.advance(Duration::from_millis(7));
        }
        node.release(1);
        let replies: Vec<String> = form.lines().map(|_| node.reply(clients[1]).to_string()).collect();
        assert!(replies.concat().contains(":1"), "{form}: {replies:?}");
    }
}

#[test]
fn time_passes_during_the_slow_commands_of_a_pipeline_for_several_cores() {
    for (count, length_ms) in [(1, 50), (25, 2)] {
        let mut node = TestNode::new(2, "");
        let client = node.client(0);
        let [near, far] = [0, 1].map(|core| node.key(core, "k"));
        let slow = format!("EVAL \"{SPIN}\" 1 {far} {length_ms}\n");
        node.call(client, &slow);
        node.send(client, &format!("GET {near}\nSET {far} 1 PX 40\n{}EXISTS {far}", slow.repeat(count)));
        node.settle();
        assert_eq!(node.frames(client).last().unwrap(), ":0", "{count} commands");
    }
}

#[test]
fn a_pipeline_finds_no_key_that_has_expired_during_the_slow_command_of_another_client() {
    for form in PIPELINES {
        let mut node = TestNode::new(2, "cluster-enabled no");
        let [slow, reader] = [0, 0].map(|core| node.client(core));
        let key = node.key(1, "k");
        node.expect(slow, &format!("SET {key} stale PX 40"), &["+OK"]);
        node.hold(1);
        let script = format!("EVAL \"{SPIN}\" 1 {key} 110");
        for (client, requests) in [(slow, script), (reader, pipeline(&node, form, &format!("GET {key}")))] {
            node.send(client, &requests);
            node.settle();
        }
        node.release(1);
        let replies: Vec<String> = form.lines().map(|_| node.reply(reader).to_string()).collect();
        assert!(!replies.concat().contains("stale"), "{form}");
    }
}

#[test]
fn time_stands_still_within_a_split_transaction_on_a_late_core() {
    let mut node = TestNode::new(2, "cluster-enabled no");
    let client = node.client(0);
    let [near, far] = [0, 1].map(|core| node.key(core, "k"));
    node.hold(1);
    node.send(client, &format!("MULTI\nGET {near}\nSET {far} 1 PX 1\n{}EXEC", format!("PTTL {far}\n").repeat(600)));
    node.advance(Duration::from_millis(50));
    node.release(1);
    node.settle();
    assert_eq!(node.frames(client).pop().unwrap(), format!("[nil, +OK{}]", ", :1".repeat(600)));
}

#[test]
fn each_of_many_idle_clients_times_out() {
    let mut node = TestNode::new(1, "timeout 5");
    let clients: Vec<_> = (0..300).map(|_| node.client(0)).collect();
    for closed_count in [0, clients.len()] {
        node.advance(Duration::from_secs(3));
        assert_eq!(clients.iter().filter(|client| node.is_closed(**client)).count(), closed_count);
    }
}

#[test]
fn debug_sleep_takes_its_time_once() {
    let mut node = TestNode::new(3, "");
    let client = node.client(1);
    for requests in ["DEBUG SLEEP 0.5", "MULTI\nDEBUG SLEEP 0.5\nEXEC"] {
        let begun_ns = node.now_ns();
        node.send(client, requests);
        requests.lines().for_each(|_| assert!(!node.reply(client).is_error()));
        assert_eq!((node.now_ns() - begun_ns) / 100_000_000, 5, "{requests}");
    }
}

#[test]
fn a_lock_counts_from_when_the_earlier_requests_of_its_pipeline_have_run() {
    for form in ["SET KEY me NX PX 40", "MULTI\nSET KEY me NX PX 40\nEXEC"] {
        let mut node = TestNode::new(2, "");
        let [first, second] = [0, 0].map(|core| node.client(core));
        let [near, far] = [0, 1].map(|core| node.key(core, "k"));
        node.hold(1);
        node.send(first, &format!("GET {far}\n{}", form.replace("KEY", &near)));
        node.advance(Duration::from_millis(50));
        node.release(1);
        node.settle();
        assert!(node.frames(first).pop().unwrap().contains("+OK"));
        node.expect(second, &format!("SET {near} other NX"), &["nil"]);
    }
}

#[test]
fn no_key_expires_within_a_late_script_that_is_suspended() {
    let mut node = TestNode::new(2, "cluster-enabled no\nbusy-reply-threshold 1");
    let client = node.client(0);
    let [near, far] = [0, 1].map(|core| node.key(core, "k"));
    let code =
        format!("local was = redis.call('EXISTS', KEYS[1]) do {SPIN} end return was - redis.call('EXISTS', KEYS[1])");
    let script = format!("EVAL \"{code}\" 1 {far}");
    node.expect(client, &format!("{script} 0\nSET {far} 1 PX 40"), &[":0", "+OK"]);
    node.hold(1);
    node.send(client, &format!("{script} 50\nGET {near}"));
    node.advance(Duration::from_millis(50));
    node.release(1);
    assert_eq!(node.reply(client).to_string(), ":0");
}
