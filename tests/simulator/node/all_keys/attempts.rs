//! Scripts whose source does not show their keys, and commands of scripts that need other cores.

use slotcore::runtime::simulation::ClientId;

use crate::node::order::SPIN;
use crate::node::scaling::info;
use crate::node::script::TestNode;

/// Increments its key, takes `ARGV[1]` milliseconds, and runs the command in the other arguments.
fn script() -> String {
    format!("EVAL \"redis.call('INCR', KEYS[1]) {SPIN} return redis.call(unpack(ARGV, 2))\" 1")
}

/// A node with four cores, and a client and a key of each core.
fn started(directives: &str) -> (TestNode, [ClientId; 4], [String; 4]) {
    let mut node = TestNode::new(4, directives);
    let clients = [0, 1, 2, 3].map(|core| node.client(core));
    let keys = [0, 1, 2, 3].map(|core| node.key(core, "k"));
    (node, clients, keys)
}

#[test]
fn a_script_that_keeps_to_its_slot_stops_no_core() {
    for directives in ["", "cluster-enabled no"] {
        let (mut node, [_, client, ..], [_, _, c, _]) = started(directives);
        node.hold(0);
        node.hold(3);
        let call = format!("{} {c} 0 INCR {{{c}}}x", script());
        node.expect(client, &call, &[":1"]);
        node.expect(client, &format!("MULTI\n{call}\nGET {c}\nEXEC"), &["+OK", "+QUEUED", "+QUEUED", "[:2, '2']"]);
        let measure = format!("EVAL \"return redis.call('MEMORY', 'USAGE', ARGV[1])\" 1 {c} {{{c}}}x");
        assert!(node.call(client, &measure).integer() > 0);
    }
}

#[test]
fn a_function_that_leaves_its_slot_changes_its_variables_once() {
    let (mut node, [_, client, ..], [_, b, c, _]) = started("");
    let callback = "function(keys, args) calls = calls + 1 redis.call(args[1], args[2]) return calls end";
    let library = format!(
        "#!lua name=l\\nlocal calls = 0 redis.register_function{{function_name='f', \
        callback={callback}, flags={{'allow-cross-slot-keys'}}}}"
    );
    node.expect(client, &format!("FUNCTION LOAD \"{library}\""), &["'l'"]);
    for count in 1..=9 {
        let key = if count % 4 == 0 { &c } else { &b };
        node.expect(client, &format!("FCALL f 1 {b} INCR {key}"), &[&format!(":{count}")]);
    }
}

#[test]
fn a_script_gets_all_keys_only_while_most_of_its_calls_need_them() {
    let (mut node, [observer, client, ..], [_, b, c, _]) = started("");
    let mut counts_after = |calls_count: usize, key_of: &dyn Fn(usize) -> String| {
        let before = ["all_keys_requests", "script_reruns"].map(|name| info(&mut node, observer, name)[0]);
        (0..calls_count).for_each(|n| _ = node.call(client, &format!("{} {b} 0 INCR {}", script(), key_of(n))));
        let after = ["all_keys_requests", "script_reruns"].map(|name| info(&mut node, observer, name)[0]);
        [after[0] - before[0], after[1] - before[1]]
    };
    assert_eq!(counts_after(100, &|n| if n % 10 == 0 { c.clone() } else { b.clone() }), [10, 10]);
    assert_eq!(counts_after(100, &|_| c.clone()), [100, 32]);
    assert_eq!(counts_after(100, &|_| b.clone()), [8, 0]);
}

#[test]
fn a_habit_fades_while_all_slots_are_on_one_core() {
    let (mut node, [client, ..], [_, b, c, _]) = started("");
    (0..50).for_each(|_| _ = node.call(client, &format!("{} {b} 0 INCR {c}", script())));
    node.expect(client, "CONFIG SET active-cores 1", &["+OK"]);
    node.advance(std::time::Duration::from_secs(2));
    let before = info(&mut node, client, "all_keys_requests")[0];
    (0..50).for_each(|_| _ = node.call(client, &format!("{} {b} 0 INCR {b}", script())));
    assert_eq!(info(&mut node, client, "all_keys_requests")[0] - before, 8);
}

#[test]
fn a_pipeline_keeps_its_order_around_a_script_that_leaves_its_slot() {
    for (core, duration_ms) in [(0, 0), (1, 0), (2, 0), (0, 20), (1, 20), (2, 20)] {
        let (mut node, clients, [_, b, c, _]) = started("busy-reply-threshold 5");
        let call = format!("{} {b} {duration_ms} INCR {c}", script());
        let pipeline = format!("INCR {b}\nINCR {c}\n{call}\n{call}\nINCR {b}\nINCR {c}\n{call}");
        node.expect(clients[core], &pipeline, &[":1", ":1", ":2", ":3", ":4", ":4", ":5"]);
        node.expect(clients[3], &format!("{} {b} 0 GET {b}", script()), &["'6'"]);
    }
}

#[test]
fn nobody_gets_busy_or_sees_half_of_a_transaction_whose_script_waits_for_keys() {
    let (mut node, [first, runner, other, _], [_, b, _, d]) = started("");
    node.hold(3);
    let transaction = format!("MULTI\nINCR {b}\n{} {b} 0 INCR {d}\nINCR {b}", script());
    node.expect(runner, &transaction, &["+OK", "+QUEUED", "+QUEUED", "+QUEUED"]);
    node.send(runner, "EXEC");
    node.send(other, &format!("GET {b}\nGET {b}x"));
    node.send(first, "DBSIZE");
    node.step(1);
    (0..50).for_each(|_| _ = node.step_all());
    node.release(3);
    node.expect(runner, "", &["[:1, :1, :3]"]);
    assert!(["nil", "'3'"].contains(&&*node.reply(other).to_string()));
    node.expect(other, "", &["nil"]);
    assert!([":0", ":2"].contains(&&*node.reply(first).to_string()));
}

#[test]
fn scripts_that_want_each_others_keys_all_end() {
    let (mut node, clients, keys) = started("");
    for core in 0..4 {
        node.send(clients[core], &format!("{} {} 0 INCR {}", script(), keys[core], keys[(core + 1) % 4]));
    }
    clients.into_iter().for_each(|client| assert!(!node.reply(client).is_error()));
    keys.iter().for_each(|key| node.expect(clients[0], &format!("GET {key}"), &["'2'"]));
}

#[test]
fn a_script_that_has_written_can_use_the_whole_node_from_any_core() {
    for (command, reply) in [("DBSIZE", ":2"), ("CLUSTER INFO", "state:ok"), ("INFO", "keys=2"), ("FLUSHALL", "+OK")] {
        let (mut node, [client, ..], [_, _, c, d]) = started("");
        node.expect(client, &format!("SET {d} 1"), &["+OK"]);
        let got = node.call(client, &format!("{} {c} 0 {command}", script()));
        assert!(got.to_string() == reply || got.text().contains(reply), "{command}: {got}");
        node.expect(client, "DBSIZE", &[if command == "FLUSHALL" { ":0" } else { ":2" }]);
    }
}

#[test]
fn a_command_reports_the_same_inside_of_a_script_as_outside() {
    for directives in ["", "cluster-enabled no", "cluster-enabled no\nactive-cores 1"] {
        let (mut node, clients, keys) = started(&format!("{directives}\nslowlog-log-slower-than 0"));
        clients.iter().zip(&keys).for_each(|(client, key)| node.expect(*client, &format!("SET {key} 1"), &["+OK"]));
        node.expect(clients[0], "CONFIG SET slowlog-log-slower-than -1", &["+OK"]);
        let inside = |command: &str| format!("EVAL \"return redis.call(unpack(ARGV))\" 0 {command}");
        for command in ["SLOWLOG LEN", "INFO keyspace"] {
            let outside = node.call(clients[1], command).to_string();
            node.expect(clients[1], &inside(command), &[&outside]);
            let pieces = format!("MULTI\n{}\n{command}\nEXEC", inside(command));
            node.expect(clients[1], &pieces, &["+OK", "+QUEUED", "+QUEUED", &format!("[{outside}, {outside}]")]);
        }
        let text = node.call(clients[2], &inside("INFO clients commandstats")).text();
        assert!(text.contains("connected_clients:4\r") && text.contains("cmdstat_set:calls=4,"), "{text}");
    }
}

#[test]
fn a_script_that_asks_other_cores_without_end_can_be_killed() {
    for call in ["call", "pcall"] {
        let (mut node, [_, runner, other, _], _) = started("busy-reply-threshold 5");
        node.send(runner, &format!("EVAL \"while true do redis.{call}('SLOWLOG', 'LEN') end\" 0"));
        assert!((0..100).any(|_| node.call(other, "PING").to_string().starts_with("-BUSY")));
        node.expect(other, "SCRIPT KILL", &["+OK"]);
        assert!(node.reply(runner).to_string().starts_with("-ERR Script killed by user"));
        node.expect(runner, "EVAL \"return redis.call('SLOWLOG', 'RESET')\" 0", &["+OK"]);
    }
}

#[test]
fn a_transaction_runs_once_if_its_script_arrives_while_it_waits() {
    let (mut node, [_, runner, loader, _], [_, _, c, _]) = started("");
    let code = "\"return redis.call('GET', KEYS[1])\"";
    let digest = node.call(loader, &format!("SCRIPT LOAD {code}")).text();
    node.expect(loader, &format!("SCRIPT FLUSH\nCF.RESERVE {{{c}}}big 4 EXPANSION 32768"), &["+OK", "+OK"]);
    // The filter grows, so that no undo log has room for its compaction.
    node.call(loader, &format!("CF.INSERT {{{c}}}big ITEMS a a a a a"));
    let transaction = format!("MULTI\nINCR {c}\nEVALSHA {digest} 1 {c}\nCF.COMPACT {{{c}}}big");
    node.expect(runner, &transaction, &["+OK", "+QUEUED", "+QUEUED", "+QUEUED"]);
    node.hold(0);
    node.send(runner, "EXEC");
    node.expect(loader, &format!("EVAL {code} 1 {c}"), &["nil"]);
    node.release(0);
    assert!(node.reply(runner).to_string().ends_with("+OK]"));
    node.expect(loader, &format!("GET {c}"), &["'1'"]);
}

#[test]
fn a_script_whose_undo_log_would_be_large_runs_with_all_keys() {
    // How to fill, how to change, how often, and the reruns that this takes.
    for (fill, change, count, reruns_count) in [
        ("'RPUSH', k, v", "'LSET', k, i, v", 5, 0),
        ("'RPUSH', k, v", "'LSET', k, i, v", 50, 0),
        ("'RPUSH', k, v", "'LSET', k, i, v", 199, 1),
        ("'RPUSH', k, v", "'LTRIM', k, 0, 0", 1, 1),
        ("'RPUSH', k, v", "'LINSERT', k, 'BEFORE', v, 1", 1, 0),
        ("'ZADD', k, i, v", "'ZREMRANGEBYRANK', k, 1, -1", 1, 1),
        ("'XADD', k, '*', 'f', v", "'XTRIM', k, 'MAXLEN', 1", 1, 0),
        ("'HSET', k, i, v", "'HSET', k, 1, v", 200, 1),
        ("'SET', k .. i, v", "'SET', k .. i, v", 200, 1),
        ("'SET', k, v", "'SET', k, v", 200, 0),
    ] {
        let (mut node, [observer, client, ..], [_, b, ..]) = started("maxmemory 32mb");
        let script = |call: &str, count: usize| {
            let step = format!("local k, v = ARGV[1], i .. string.rep('v', 4000) redis.call({call})");
            format!(
                "EVAL \"local n = redis.call('INCR', KEYS[1]) for i = 1, {count} do {step} end return n\" 1 {b} {{{b}}}k"
            )
        };
        node.expect(client, &script(fill, 200), &[":1"]);
        let before = info(&mut node, observer, "script_reruns")[0];
        node.expect(client, &script(change, count).replace("return n", "return -n"), &[":-2"]);
        assert_eq!(info(&mut node, observer, "script_reruns")[0] - before, reruns_count, "{count} times {change}");
    }
}
