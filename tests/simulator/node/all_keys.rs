//! Requests that may use keys of any core, while the slots are spread.

mod attempts;
mod series;
mod sweep;
mod undo;

use std::time::Duration;

use slotcore::runtime::simulation::ClientId;

use super::order::SPIN;
use super::scaling::info;
use super::script::TestNode;

const MODES: [&str; 2] = ["cluster-enabled yes", "cluster-enabled no"];

/// The request that loads a function `f`, which increments the key with this expression.
fn load_function(key: &str) -> String {
    let callback = format!("function(keys, args) return redis.call('INCR', {key}) end");
    let flags = "flags = {'allow-cross-slot-keys'}";
    let code = format!("redis.register_function{{function_name = 'f', callback = {callback}, {flags}}}");
    format!("FUNCTION LOAD REPLACE \"#!lua name=lib\\n{code}\"")
}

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
    assert_eq!(info(&mut node, client, "key_loans"), [1]);
    assert_eq!(info(&mut node, client, "all_keys_stops"), [0]);
}

#[test]
fn a_call_is_not_refused_because_its_function_is_replaced_by_one_with_more_keys() {
    for first in 0..64 {
        let (mut node, [admin, caller], [.., d]) = standalone("");
        node.expect(admin, &load_function("keys[1]"), &["'lib'"]);
        node.send(admin, &load_function("args[1]"));
        let cores = [1, 0, first % 4, first / 4 % 4, first / 16];
        cores[..2 + first % 3].iter().for_each(|core| _ = node.step(*core));
        node.send(caller, &format!("FCALL f 1 {d} {d}"));
        [2].iter().chain(&cores).for_each(|core| _ = node.step(*core));
        node.expect(caller, "", &[":1"]);
    }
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
fn a_script_sees_the_whole_node_in_both_modes() {
    for mode in MODES {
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
fn a_script_can_leave_its_slot_in_any_run() {
    let scripts = [
        "return redis.call('INCR', ARGV[1])",
        "local _, all = ipairs(KEYS) all[1] = ARGV[1] return redis.call('INCR', KEYS[1])",
        "local arg = KEYS local function f(...) return redis.call('INCR', arg[1]) end return f(ARGV[1])",
    ];
    for mode in MODES {
        let (mut node, [client, other], [_, b, c, _]) = standalone(mode);
        for (code, count) in scripts.into_iter().zip(1..) {
            let reply = format!(":{count}");
            node.expect(client, &format!("EVAL \"{code}\" 1 {b} {b}"), &[&reply]);
            node.expect(other, &format!("EVAL \"{code}\" 1 {b} {c}"), &[&reply]);
        }
    }
}

#[test]
fn scripts_that_cannot_leave_their_slot_stop_no_core() {
    for mode in MODES {
        let (mut node, [client, _], [_, _, c, _]) = standalone(mode);
        node.expect(client, &load_function("keys[1]"), &["'lib'"]);
        node.hold(0);
        node.hold(3);
        let each = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end return 0";
        node.expect(client, &format!("EVAL \"{each}\" 1 {c}\nFCALL f 1 {c}"), &[":0", ":2"]);
        node.expect(client, &format!("EVAL \"return redis.call('INCR', KEYS[1] .. 'x')\" 1 {{{c}}}"), &[":1"]);
        assert!(node.call(client, &format!("EVALSHA {} 1 {c}", "0".repeat(40))).to_string().starts_with("-NOSCRIPT"));
        if mode.ends_with("yes") {
            node.expect(client, &format!("EVAL \"#!lua\\nreturn redis.call('INCR', ARGV[1])\" 1 {c} {c}"), &[":3"]);
        }
    }
}

#[test]
fn a_transaction_runs_code_that_has_come_after_its_call_was_queued() {
    const CODE: &str = "return redis.call('INCR', ARGV[1])";
    for mode in MODES {
        let (mut node, [client, other], [_, b, c, _]) = standalone(mode);
        let digest = node.call(other, &format!("SCRIPT LOAD \"{CODE}\"")).text().to_string();
        let calls = [
            (format!("SCRIPT LOAD \"{CODE}\""), format!("EVALSHA {digest} 1 {b} {c}")),
            (load_function("args[1]"), format!("FCALL f 1 {b} {c}")),
        ];
        for (load, call) in calls {
            for loader in [client, other] {
                let reset = format!("SCRIPT FLUSH\n{}\nSET {c} 6", load_function("keys[1]"));
                node.expect(other, &reset, &["+OK", "'lib'", "+OK"]);
                node.expect(client, "MULTI", &["+OK"]);
                let requests = [(loader, &load), (client, &call)];
                let order = if loader == client { [0, 1] } else { [1, 0] };
                order.into_iter().for_each(|at| assert!(!node.call(requests[at].0, requests[at].1).is_error()));
                let reply = node.call(client, "EXEC").to_string();
                assert!(reply.ends_with(":7]"), "{mode}, {call}: {reply}");
            }
        }
    }
}

#[test]
fn a_function_does_not_fail_while_it_is_replaced_by_one_that_needs_all_keys() {
    for steps_count in 0..24 {
        let (mut node, [client, other], [_, _, c, d]) = standalone("");
        node.expect(other, &load_function("keys[1]"), &["'lib'"]);
        node.send(other, &load_function("args[1]"));
        (0..steps_count).for_each(|step| _ = node.step((step + 2) % 4));
        node.send(client, &format!("FCALL f 1 {d} {c}"));
        node.step(1);
        assert_eq!([other, client].map(|one| node.reply(one).to_string()), ["'lib'", ":1"], "{steps_count} steps");
    }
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
fn a_script_behind_a_write_of_its_transaction_can_be_killed() {
    for (mode, call) in MODES.into_iter().flat_map(|mode| ["", "redis.call('DBSIZE')"].map(|call| (mode, call))) {
        let (mut node, [runner, other], [_, _, _, d]) = standalone(&format!("{mode}\nbusy-reply-threshold 5"));
        let waiter = node.client(3);
        node.send(waiter, &format!("BRPOP {d} 0"));
        node.settle();
        let queue = format!("MULTI\nRPUSH {d} first\nEVAL \"{call} {SPIN}\" 1 {d} 60000\nRPUSH {d} last");
        node.expect(runner, &queue, &["+OK", "+QUEUED", "+QUEUED", "+QUEUED"]);
        node.send(runner, "EXEC");
        (0..50).for_each(|_| _ = node.step_all());
        assert!(node.call(other, &format!("LLEN {d}")).to_string().starts_with("-BUSY"));
        node.expect(other, "SCRIPT KILL", &["+OK"]);
        let reply = node.reply(runner).to_string();
        assert!(reply.starts_with("[:1, -ERR Script killed") && reply.ends_with(":2]"), "{reply}");
        node.expect(waiter, "", &[&format!("['{d}', 'last']")]);
    }
}

#[test]
fn a_script_that_has_written_in_a_transaction_is_busy_and_cannot_be_killed() {
    let (mut node, [runner, other], [_, _, _, d]) = standalone("busy-reply-threshold 5");
    let queue = format!("MULTI\nEVAL \"redis.call('INCR', KEYS[1]) {SPIN}\" 1 {d} 500\nINCR {d}");
    node.expect(runner, &queue, &["+OK", "+QUEUED", "+QUEUED"]);
    node.send(runner, "EXEC");
    (0..10).for_each(|_| _ = node.step_all());
    assert!(node.call(other, "SCRIPT KILL").to_string().starts_with("-UNKILLABLE"));
    node.expect(runner, "", &["[nil, :2]"]);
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
    node.send(client, &format!("MSETNX {a} 1 {c} 1"));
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
fn a_script_can_be_killed_in_a_transaction_with_commands_for_all_cores() {
    for mode in MODES {
        let (mut node, [client, other], [.., d]) = standalone(&format!("{mode}\nbusy-reply-threshold 5"));
        node.send(client, &format!("MULTI\nINCR {d}\nINFO cpu\nEVAL \"{SPIN}\" 1 {d} 60000\nINCR {d}\nEXEC\nGET {d}"));
        node.advance(Duration::from_millis(20));
        assert!(node.call(other, &format!("GET {d}")).to_string().starts_with("-BUSY"), "{mode}");
        node.send(other, &format!("SCRIPT KILL\nGET {d}"));
        assert_eq!(node.reply(other).to_string(), "+OK");
        let seen = node.reply(other).to_string();
        assert!(seen == "'2'" || seen.starts_with("-BUSY"), "{seen}");
        (0..5).for_each(|_| _ = node.reply(client));
        let replies = node.reply(client);
        let replies: Vec<String> = replies.items().iter().map(ToString::to_string).collect();
        assert!(replies[2].contains("Script killed by user") && replies[3] == ":2", "{replies:?}");
        node.expect(client, "", &["'2'"]);
    }
}

#[test]
fn a_transaction_whose_script_is_slow_ends_although_its_client_has_gone() {
    let (mut node, [client, other], [_, b, _, d]) = standalone("busy-reply-threshold 5");
    node.send(client, &format!("MULTI\nINCR {b}\nEVAL \"{SPIN}\" 1 {d} 40\nINFO cpu\nINCR {d}\nEXEC"));
    node.advance(Duration::from_millis(10));
    node.break_connection(client);
    node.advance(Duration::from_millis(200));
    node.expect(other, &format!("MGET {b} {d}"), &["['1', '1']"]);
    assert!(node.call(other, "INFO clients").text().contains("connected_clients:1\r"));
}

#[test]
fn the_requests_of_a_listener_that_wait_for_a_loan_keep_their_order() {
    let (mut node, [client, _], [_, b, c, _]) = standalone("");
    node.send(client, "HELLO 3\nCLIENT TRACKING ON");
    node.settle();
    node.frames(client);
    let requests = format!("MULTI\nMSET {b} 1 {c} 1\nEXEC\nSET {b} 2\nGET {b}");
    node.expect(client, &requests, &["+OK", "+QUEUED", "[+OK]", "+OK", "'2'"]);
}

#[test]
fn no_key_expires_in_a_transaction_while_its_script_is_suspended() {
    for mode in MODES {
        let (mut node, [client, _], [.., d]) = standalone(&format!("{mode}\nbusy-reply-threshold 5"));
        node.send(client, &format!("MULTI\nSET {d} 5 PX 10\nINFO cpu\nEVAL \"{SPIN}\" 1 {d} 40\nINCR {d}\nEXEC"));
        (0..5).for_each(|_| _ = node.reply(client));
        assert_eq!(node.reply(client).items()[3].to_string(), ":6", "{mode}");
    }
}

#[test]
fn a_pipeline_gets_no_busy_for_its_own_slow_script() {
    let (mut node, [client, _], [a, _, c, d]) = standalone("busy-reply-threshold 5");
    let script = |key| format!("EVAL \"{SPIN} return 0\" 1 {key} 20");
    node.expect(client, &format!("{}\n{}\nINCR {c}\nINCR {a}", script(&c), script(&d)), &[":0", ":0", ":1", ":1"]);
}

#[test]
fn failover_does_not_begin_beside_a_script_that_has_written_to_borrowed_keys() {
    let (mut node, [client, _], [_, b, c, _]) = standalone("busy-reply-threshold 5");
    let admin = node.client(0);
    node.hold(0);
    let code = format!("redis.call('INCR', KEYS[1]) {SPIN} return redis.call('INCR', KEYS[2])");
    node.send(client, &format!("EVAL \"{code}\" 2 {b} {c} 100"));
    node.send(admin, "FAILOVER");
    (0..6).for_each(|_| [1, 2].into_iter().for_each(|core| _ = node.step(core)));
    node.release(0);
    assert!(node.reply(admin).to_string().starts_with("-BUSY"));
    node.expect(client, "", &[":1"]);
}

#[test]
fn no_loan_is_taken_for_work_behind_work_that_waits_for_a_slow_core() {
    let (mut node, [client, _], [_, b, c, d]) = standalone("");
    node.hold(2);
    node.send(client, &format!("COPY {b} {c}\nGET {d}"));
    node.advance(Duration::from_millis(100));
    node.release(2);
    node.expect(client, "", &[":0", "nil"]);
    assert_eq!(info(&mut node, client, "key_loans"), [1]);
}

#[test]
fn a_slow_script_in_a_cluster_keeps_getting_the_keys_that_core_0_has_borrowed_for_it() {
    let (mut node, [client, _], [.., d]) = standalone("cluster-enabled yes\nbusy-reply-threshold 5");
    let script = format!("EVAL \"{SPIN} return redis.call('INCR', KEYS[1])\" 1 {d} 20");
    node.send(client, &format!("MULTI\nINCR {d}\nFUNCTION FLUSH\n{script}\nEXEC"));
    (0..4).for_each(|_| _ = node.reply(client));
    node.expect(client, &format!("GET {d}"), &["[:1, +OK, :2]", "'2'"]);
}

#[test]
fn a_pipeline_with_much_output_takes_several_loans() {
    let (mut node, [other, _], [_, b, c, _]) = standalone("");
    let client = node.client(0);
    node.expect(other, &format!("SETRANGE {b} 1999999 x"), &[":2000000"]);
    node.send(client, &format!("EVAL \"return redis.call('GET', KEYS[1])\" 2 {b} {c}\n").repeat(10));
    node.settle();
    assert!(info(&mut node, other, "key_loans")[0] > 1, "one loan has made all replies");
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
