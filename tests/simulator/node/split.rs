//! Requests that are split among the owners of their keys, and pinned requests that cannot run at once.

use super::order::SPIN;
use super::scaling::info;
use super::script::TestNode;

fn standalone(directives: &str) -> (TestNode, [String; 3]) {
    let node = TestNode::new(3, &format!("cluster-enabled no\n{directives}"));
    let keys = [0, 1, 2].map(|core| node.key(core, "k"));
    (node, keys)
}

#[test]
fn the_replies_to_the_parts_are_joined_and_count_as_one_call() {
    let (mut node, [a, b, c]) = standalone("");
    let client = node.client(1);
    let requests = format!(
        "MSET {a} 1 {b} 2 {a} 3\nMGET {b} {c} {a} {a}\nEXISTS {a} {b} {c} {a}\nPING\nMULTI\nINCR {a}\nLPUSH {b} x\nEXEC\n\
         CLIENT REPLY SKIP\nTOUCH {a} {b}\nDEL {a} {c} {b} {a}\nMSET {a} 1 {b}"
    );
    let exec = "[:4, -WRONGTYPE Operation against a key holding the wrong kind of value]";
    let wrong = "-ERR wrong number of arguments for 'mset' command";
    let replies = ["+OK", "['2', nil, '3', '3']", ":3", "+PONG", "+OK", "+QUEUED", "+QUEUED", exec, ":2", wrong];
    node.expect(client, &requests, &replies);
    assert_eq!(info(&mut node, client, "split_requests"), [6]);
    let stats = node.call(client, "INFO commandstats").to_string();
    assert!(["mget", "exists", "del", "exec"].iter().all(|name| stats.contains(&format!("cmdstat_{name}:calls=1,"))));
}

#[test]
fn a_split_write_that_has_begun_waits_for_a_slow_script_and_stays_whole() {
    let (mut node, [a, b, c]) = standalone("busy-reply-threshold 5");
    let [writer, runner, killer] = [0, 1, 1].map(|core| node.client(core));
    // The script has an earlier place in the order, and begins when the write has been split.
    node.send(runner, &format!("EVAL \"{SPIN}\" 1 {c} 60000"));
    node.send(writer, &format!("MSET {a} 1 {c} 1 {b} 1"));
    [1, 0, 2].into_iter().for_each(|core| _ = node.step(core));
    assert!(node.call(killer, &format!("MGET {a} {c}")).to_string().starts_with("-BUSY"));
    node.expect(killer, "SCRIPT KILL", &["+OK"]);
    node.expect(writer, "", &["+OK"]);
    node.expect(writer, &format!("MGET {a} {b} {c}"), &["['1', '1', '1']"]);
}

#[test]
fn a_slow_script_refuses_no_write_of_a_pipeline_whose_later_writes_have_run() {
    let writes: [(&str, &[&str]); 2] =
        [("INCR $k\nGET $k", &[":1", "'1'", ":1"]), ("MULTI\nINCR $k\nEXEC", &["+OK", "+QUEUED", "[:1]", ":1"])];
    for (mode, (write, replies)) in ["no", "yes"].into_iter().flat_map(|mode| writes.map(|write| (mode, write))) {
        let mut node = TestNode::new(3, &format!("cluster-enabled {mode}\nbusy-reply-threshold 5"));
        let [queue, job] = [0, 2].map(|core| node.key(core, "k"));
        let [writer, runner, killer] = [0, 1, 1].map(|core| node.client(core));
        node.send(runner, &format!("EVAL \"{SPIN}\" 1 {job} 60000"));
        node.send(writer, &format!("{}\nLPUSH {queue} id", write.replace("$k", &job)));
        [1, 0, 2].into_iter().for_each(|core| _ = node.step(core));
        node.expect(killer, "SCRIPT KILL", &["+OK"]);
        node.expect(writer, "", replies);
    }
}

#[test]
fn a_replica_gets_the_message_of_a_transaction_after_its_writes() {
    let (mut node, [a, b, _]) = standalone("repl-diskless-sync-delay 0");
    let [first, replica] = [0, 0].map(|core| node.client(core));
    // The first replica makes the node keep a log, and the second one needs no snapshot.
    node.send(first, "REPLCONF capa eof\nPSYNC ? -1");
    node.advance(std::time::Duration::from_millis(1500));
    let text = node.call(replica, "INFO replication").text();
    let id = text.lines().find_map(|line| line.strip_prefix("master_replid:")).unwrap();
    node.send(replica, &format!("PSYNC {id} 1"));
    for client in [0, 1, 2].map(|core| node.client(core)) {
        for last in [format!("SET {b} 1"), format!("GET {b}"), format!("COPY {a} {b}"), "INFO server".to_owned()] {
            node.send(client, &format!("MULTI\nPUBLISH news x\nSET {a} 1\n{last}\nEXEC"));
            node.advance(std::time::Duration::from_millis(20));
            let stream = String::from_utf8(node.take_output(replica)).unwrap();
            let places = stream.rfind("SET").zip(stream.find("PUBLISH"));
            assert!(places.is_some_and(|(write, message)| write < message), "{last}: {stream}");
        }
    }
}

#[test]
fn a_change_of_the_user_refuses_a_split_write_whole_or_not_at_all() {
    for first in 0..27 {
        let (mut node, [a, b, c]) = standalone("");
        let [admin, writer] = [0, 1].map(|core| node.client(core));
        node.expect(admin, "ACL SETUSER u on nopass ~* +@all", &["+OK"]);
        node.expect(writer, "AUTH u any", &["+OK"]);
        node.send(writer, &format!("MSET {a} 1 {b} 1 {c} 1"));
        node.send(admin, "ACL SETUSER u -mset");
        [first % 3, first / 3 % 3, first / 9].into_iter().for_each(|core| _ = node.step(core));
        node.expect(admin, "", &["+OK"]);
        let count = if node.frames(writer)[0] == "+OK" { ":3" } else { ":0" };
        node.expect(admin, &format!("EXISTS {a} {b} {c}"), &[count]);
    }
}

#[test]
fn cores_without_keys_sleep_through_scans_and_subscriptions() {
    let mut node = TestNode::new(4, "cluster-enabled no\nactive-cores 1");
    let client = node.client(0);
    for request in ["SCAN 0", "DBSIZE", "SUBSCRIBE news"] {
        // Just after a tick, so that no timer wakes a core.
        node.jump(std::time::Duration::from_secs(1));
        node.settle();
        node.send(client, request);
        node.step(0);
        assert_eq!(node.frames(client).len(), 1, "{request}");
        assert_eq!([1, 2, 3].map(|core| node.is_awake(core)), [false; 3], "{request}");
    }
}
