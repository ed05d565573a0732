//! Requests that may use keys of any core, while the slots are spread.

use std::time::Duration;

use slotcore::runtime::simulation::ClientId;

use super::order::SPIN;
use super::scaling::{info, set_active};
use super::script::TestNode;

/// A standalone node with four cores, clients on the cores 1 and 2, and a key of each core.
fn standalone(directives: &str) -> (TestNode, [ClientId; 2], [String; 4]) {
    let mut node = TestNode::new(4, &format!("cluster-enabled no\n{directives}"));
    let (clients, keys) = ([1, 2].map(|core| node.client(core)), [0, 1, 2, 3].map(|core| node.key(core, "k")));
    (node, clients, keys)
}

#[test]
fn one_loan_serves_a_pipeline_and_the_keys_stay_on_their_cores() {
    let (mut node, [client, _], [a, b, c, d]) = standalone("");
    let requests = format!("MSETNX {a} 1 {b} 2 {c} 3\nINCR {b}\nRENAME {b} {d}\nGET {d}\nMGET {a} {b} {c} {d}");
    node.expect(client, &requests, &[":1", ":3", "+OK", "'3'", "['1', nil, '3', '3']"]);
    assert_eq!(info(&mut node, client, "keys"), [1, 0, 1, 1]);
    assert_eq!(info(&mut node, client, "all_keys_requests"), [2]);
    assert_eq!(info(&mut node, client, "all_keys_stops"), [1]);
}

#[test]
fn requests_for_one_slot_need_no_other_core() {
    let (mut node, [client, _], [_, _, c, _]) = standalone("");
    node.hold(0);
    node.hold(3);
    node.expect(client, &format!("MSET {c} 1 {{{c}}}x 2\nMULTI\nINCR {c}\nEXEC"), &["+OK", "+OK", "+QUEUED", "[:2]"]);
    node.expect(client, &format!("EVAL \"return redis.call('INCR', KEYS[1])\" 1 {c}"), &[":3"]);
}

#[test]
fn a_core_does_not_wait_for_the_end_of_a_loan_that_needs_none_of_its_keys() {
    for first in 0..4 {
        let (mut node, [writer, reader], [a, b, c, _]) = standalone("");
        node.send(writer, &format!("MSET {a} 1 {b} 2"));
        let has_run = (first..1000).any(|turn| node.step(turn % 4) && node.changes_count() > 0);
        assert!(has_run);
        [0, 1, 3].into_iter().for_each(|core| node.hold(core));
        node.expect(reader, &format!("INCR {c}"), &[":1"]);
        [0, 1, 3].into_iter().for_each(|core| node.release(core));
        node.expect(writer, &format!("MGET {a} {b} {c}"), &["+OK", "['1', '2', '1']"]);
    }
}

#[test]
fn a_transaction_sees_that_an_earlier_one_of_the_same_loan_has_changed_its_watched_key() {
    let (mut node, clients, [_, b, c, d]) = standalone("");
    for client in clients {
        node.expect(
            client,
            &format!("WATCH {c} {d}\nMULTI\nINCR {b}\nINCR {d}"),
            &["+OK", "+OK", "+QUEUED", "+QUEUED"],
        );
    }
    clients.iter().for_each(|client| node.send(*client, "EXEC"));
    let mut replies = clients.map(|client| node.reply(client).to_string());
    replies.sort();
    assert_eq!(replies[0], "[:1, :1]");
    node.expect(clients[0], &format!("MGET {b} {d}"), &["['1', '1']"]);
    assert!(node.call(clients[0], "INFO clients").text().contains("total_watched_keys:0"));
}

#[test]
fn a_refused_exec_ends_the_watches_of_its_own_pipeline() {
    let (mut node, [client, _], [_, _, c, d]) = standalone("");
    node.expect(client, &format!("WATCH {c} {d}\nMULTI\nEXEC now"), &["+OK", "+OK"]);
    assert!(node.reply(client).is_error());
    assert!(node.call(client, "INFO clients").text().contains("total_watched_keys:0"));
}

#[test]
fn a_blocked_client_is_served_between_two_requests_of_a_loan() {
    let (mut node, [writer, waiter], [a, _, _, d]) = standalone("");
    node.expect(writer, &format!("RPUSH {a} x"), &[":1"]);
    node.send(waiter, &format!("BLPOP {d} 0"));
    node.settle();
    node.expect(writer, &format!("RENAME {a} {d}\nEXISTS {a} {d}"), &["+OK", ":0"]);
    node.expect(waiter, "", &[&format!("['{d}', 'x']")]);
}

#[test]
fn the_keys_that_a_client_waits_for_stay_together() {
    for (before, after) in [(4, 4), (1, 4), (2, 4), (4, 1)] {
        let (mut node, [writer, waiter], [_, b, c, d]) = standalone("");
        set_active(&mut node, writer, before);
        node.send(waiter, &format!("BLMOVE {c} {d} LEFT LEFT 0\nBLPOP {c} {b} 0"));
        node.advance(Duration::from_millis(10));
        set_active(&mut node, writer, after);
        assert_eq!(info(&mut node, writer, "slot_cores"), [after]);
        node.expect(writer, &format!("RPUSH {c} x\nLLEN {d}"), &[":1", ":1"]);
        node.advance(Duration::from_millis(10));
        node.expect(writer, &format!("RPUSH {b} y"), &[":1"]);
        node.expect(waiter, "", &["'x'", &format!("['{b}', 'y']")]);
    }
}

#[test]
fn a_script_sees_the_whole_node_in_both_modes() {
    for mode in ["cluster-enabled yes", "cluster-enabled no"] {
        let (mut node, [client, _], keys) = standalone(mode);
        keys.iter().for_each(|key| node.expect(client, &format!("SET {key} 1"), &["+OK"]));
        let mut check = |code: &str, reply| node.expect(client, &format!("EVAL \"{code}\" 1 {}", keys[3]), &[reply]);
        check("return {#redis.call('KEYS', '*'), #redis.call('SCAN', 0)[2], redis.call('DBSIZE')}", "[:4, :4, :4]");
        check("return redis.call('INFO', 'keyspace'):match('keys=%d+')", "'keys=4'");
        check("for _ = 1, 3 do redis.call('DEL', redis.call('RANDOMKEY')) end return redis.call('DBSIZE')", ":1");
        check("redis.call('SET', KEYS[1], 1) redis.call('FLUSHALL') return redis.call('INCR', KEYS[1])", ":1");
        assert_eq!(info(&mut node, client, "keys"), [0, 0, 0, 1]);
    }
}

#[test]
fn in_a_cluster_a_script_runs_on_its_own_core_until_it_leaves_its_slot() {
    let (mut node, [client, other], [_, b, c, _]) = standalone("cluster-enabled yes");
    let script = |key: &str| format!("EVAL \"return redis.call('INCR', ARGV[1])\" 1 {b} {key}");
    node.expect(client, &script(&format!("{{{b}}}x")), &[":1"]);
    node.expect(other, &script(&format!("{{{b}}}x")), &[":2"]);
    assert_eq!(info(&mut node, client, "all_keys_stops"), [1]);
    assert!(node.call(client, &script(&c)).to_string().contains("Its next run may use them"));
    node.expect(other, &script(&c), &[":1"]);
}

#[test]
fn every_client_gets_busy_and_can_kill_the_script() {
    for call in ["redis.call('GET', KEYS[1])", "redis.call('DBSIZE')"] {
        let (mut node, [runner, other], [_, _, c, d]) = standalone("busy-reply-threshold 5");
        node.send(runner, &format!("EVAL \"{call} {SPIN}\" 1 {d} 60000"));
        (0..50).for_each(|_| _ = node.step_all());
        for request in ["PING".to_owned(), format!("GET {c}"), format!("MGET {c} {d}")] {
            assert!(node.call(other, &request).to_string().starts_with("-BUSY"), "{request}");
        }
        node.expect(other, "SCRIPT KILL", &["+OK"]);
        assert!(node.reply(runner).to_string().contains("Script killed"));
        node.expect(other, &format!("MGET {c} {d}"), &["[nil, nil]"]);
    }
}

#[test]
fn a_key_of_another_core_does_not_expire_under_a_slow_script() {
    let (mut node, [client, _], [_, _, _, d]) = standalone("busy-reply-threshold 5");
    let script = format!("EVAL \"{SPIN} return redis.call('GET', ARGV[2])\" 0 300 {d}");
    node.expect(client, &format!("SET {d} 1 PX 50\n{script}\nGET {d}"), &["+OK", "'1'", "nil"]);
}

#[test]
fn a_later_select_does_not_reach_a_transaction_that_waits_for_a_loan() {
    let (mut node, [other, _], [_, b, c, _]) = standalone("");
    let client = node.client(0);
    node.expect(
        client,
        &format!("MULTI\nINCR {b}\nINCR {c}\nEXEC\nSELECT 1"),
        &["+OK", "+QUEUED", "+QUEUED", "[:1, :1]", "+OK"],
    );
    node.expect(other, &format!("MGET {b} {c}"), &["['1', '1']"]);
}

#[test]
fn a_blocking_command_that_need_not_wait_moves_no_slot_and_survives_the_end_of_its_input() {
    let (mut node, [client, other], [_, b, c, _]) = standalone("");
    node.expect(other, &format!("RPUSH {c} x"), &[":1"]);
    node.send(client, &format!("BLPOP {b} {c} 0\nINCR {b}"));
    node.end_input(client);
    node.expect(client, "", &[&format!("['{c}', 'x']"), ":1"]);
    assert_eq!(info(&mut node, other, "slots_relocated"), [0]);
}

#[test]
fn a_request_that_has_waited_for_a_loan_gets_busy() {
    let (mut node, [client, runner], [a, b, c, _]) = standalone("busy-reply-threshold 5");
    node.send(runner, &format!("EVAL \"{SPIN}\" 1 {c} 60000"));
    node.send(client, &format!("MSETNX {a} 1 {b} 1"));
    assert!(node.reply(client).to_string().starts_with("-BUSY"));
    node.expect(client, &format!("WATCH {a} {b}\nSCRIPT KILL"), &["+OK", "+OK"]);
}

#[test]
fn a_slow_script_that_leaves_its_slot_late_keeps_getting_all_keys() {
    let (mut node, [client, _], [_, b, c, _]) = standalone("cluster-enabled yes\nbusy-reply-threshold 5");
    let script = format!("EVAL \"{SPIN} return redis.call('INCR', ARGV[2])\" 1 {b} 20 {c}");
    [":1", ":2"].into_iter().for_each(|reply| node.expect(client, &script, &[reply]));
}

#[test]
fn a_pipeline_with_much_output_takes_several_loans() {
    let (mut node, [other, _], [_, b, c, _]) = standalone("");
    let client = node.client(0);
    node.expect(other, &format!("SETRANGE {b} 1999999 x"), &[":2000000"]);
    node.send(client, &format!("EVAL \"return redis.call('GET', KEYS[1])\" 2 {b} {c}\n").repeat(10));
    node.settle();
    assert!(info(&mut node, other, "all_keys_stops")[0] > 1, "one loan has made all replies");
}

#[test]
fn a_blocked_client_gets_nothing_of_a_slow_script_before_its_end() {
    for call in ["", "redis.call('DBSIZE')"] {
        let (mut node, [runner, waiter], [_, _, _, d]) = standalone("busy-reply-threshold 5");
        node.send(waiter, &format!("BLPOP {d} 0"));
        node.settle();
        let code = format!("{call} redis.call('LPUSH', KEYS[1], 'a') {SPIN} return redis.call('LPUSH', KEYS[1], 'b')");
        node.expect(runner, &format!("EVAL \"{code}\" 1 {d} 30"), &[":2"]);
        node.expect(waiter, "", &[&format!("['{d}', 'b']")]);
    }
}
