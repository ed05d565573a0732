//! The order among a connection's requests, and the step after each of them.

use slotcore::commands::ROWS;
use slotcore::engine::spec::Flags;
use slotcore::engine::table::table;

use super::reply::Value;
use super::script::TestNode;

/// Runs for ARGV[1] milliseconds of virtual time.
pub const SPIN: &str = "local function now() local t = redis.call('TIME') return t[1] * 1000 + t[2] / 1000 end \
                        local last = now() + ARGV[1] while now() < last do end";
/// The digest of the script `return 1`.
const RETURN_1: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

#[test]
fn only_commands_about_the_connection_opt_out_of_the_order() {
    ROWS.build_table_once();
    let rows = table().rows().map(|(command, _)| command.spec());
    let mut names: Vec<&str> = rows.filter(|spec| spec.flags.has(Flags::UNORDERED)).map(|spec| spec.name).collect();
    names.sort_unstable();
    assert_eq!(names, ["asking", "client|caching", "client|reply", "echo", "multi", "ping", "select"]);
}

#[test]
fn a_command_without_keys_waits_for_earlier_requests() {
    let mut node = TestNode::new(2, "");
    let (client, subscriber, key) = (node.client(0), node.client(0), node.key(1, "k"));
    node.expect(subscriber, "SUBSCRIBE news", &["['subscribe', 'news', :1]"]);
    node.hold(1);
    node.send(client, &format!("SET {key} 1\nPUBLISH news written"));
    node.settle();
    assert!(node.frames(subscriber).is_empty());
    node.release(1);
    node.expect(subscriber, "", &["['message', 'news', 'written']"]);
}

#[test]
fn the_replication_offset_counts_every_acknowledged_write() {
    type Offset = fn(&Value) -> i64;
    let offset_of: [(&str, Offset); 2] = [
        ("ROLE", |reply| reply.items()[1].integer()),
        ("INFO replication", |reply| {
            let text = reply.text();
            text.lines().find_map(|line| line.strip_prefix("master_repl_offset:")).unwrap().parse().unwrap()
        }),
    ];
    for (cores_count, home, owner) in [(1, 0, 0), (3, 0, 0), (3, 0, 1), (3, 1, 1), (3, 1, 0)] {
        for (request, offset) in offset_of {
            let mut node = TestNode::new(cores_count, "repl-diskless-sync-delay 0");
            let (replica, client, key) = (node.client(0), node.client(home), node.key(owner, "k"));
            node.send(replica, "REPLCONF capa eof\nPSYNC ? -1");
            node.advance(std::time::Duration::from_millis(1500));
            let before = offset(&node.call(client, request));
            // A core that has work to do holds back the records of the others.
            let slow = (cores_count > 1).then(|| (node.client(0), node.key(2, "k")));
            if let Some((other, key)) = &slow {
                node.hold(2);
                node.send(*other, &format!("GET {key}"));
                node.settle();
            }
            node.send(client, &format!("SET {key} 1\n{request}"));
            node.settle();
            slow.iter().for_each(|_| node.release(2));
            assert_eq!(node.reply(client).to_string(), "+OK");
            let shown = offset(&node.reply(client));
            node.settle();
            assert!(shown > before, "{request} on core {home} of {cores_count}");
            assert_eq!(shown, offset(&node.call(client, request)), "{request} on core {home} of {cores_count}");
        }
    }
}

#[test]
fn later_requests_wait_for_a_command_without_keys() {
    for (home, owner) in [(0, 1), (1, 1), (1, 2), (2, 0)] {
        let mut node = TestNode::new(3, "");
        let (client, key) = (node.client(home), node.key(owner, "k"));
        let library = r##""#!lua name=lib\nredis.register_function('seven', function() return 7 end)""##;
        node.expect(client, &format!("FUNCTION LOAD {library}\nFCALL seven 1 {key}"), &["'lib'", ":7"]);
        let by_digest = format!("EVALSHA {RETURN_1} 1 {key}");
        let other = node.key((owner + 1) % 3, "k");
        node.expect(client, &format!("EVAL 'return 1' 1 {other}\n{by_digest}"), &[":1", ":1"]);
    }
}

#[test]
fn requests_with_keys_do_not_wait_for_another_core() {
    let mut node = TestNode::new(3, "");
    let (client, reader) = (node.client(0), node.client(2));
    let [slow, fast] = [1, 2].map(|core| node.key(core, "k"));
    node.hold(1);
    node.send(client, &format!("SET {slow} 1\nPING\nMULTI\nSET {fast} 1\nEXEC"));
    node.settle();
    node.expect(reader, &format!("GET {fast}"), &["'1'"]);
}

#[test]
fn a_clients_own_slow_script_never_makes_it_busy() {
    let mut node = TestNode::new(2, "busy-reply-threshold 5");
    let (client, [near, far]) = (node.client(0), [0, 1].map(|core| node.key(core, "k")));
    let script = format!("EVAL \"{SPIN}\" 1 {far} 20");
    node.expect(client, &script, &["nil"]);
    node.expect(client, &format!("{script}\nGET {near}\nGET {far}\nDBSIZE"), &["nil", "nil", "nil", ":0"]);
}

#[test]
fn a_blocked_client_is_served_before_the_next_request_of_the_writer() {
    let writes = ["RPUSH {} x", "MULTI\nRPUSH {} x\nEXEC", "EVAL \"return redis.call('RPUSH', KEYS[1], 'x')\" 1 {}"];
    for (write, home) in writes.into_iter().flat_map(|write| [(write, 0), (write, 1)]) {
        let mut node = TestNode::new(2, "");
        let (writer, waiter, key) = (node.client(home), node.client(0), node.key(1, "k"));
        node.send(waiter, &format!("BLPOP {key} 0"));
        node.settle();
        node.send(writer, &format!("{}\nLPOP {key}", write.replace("{}", &key)));
        node.settle();
        assert_eq!(node.frames(writer).last().unwrap(), "nil", "{write}");
        assert_eq!(node.frames(waiter), [format!("['{key}', 'x']")]);
    }
}

#[test]
fn of_three_transactions_that_watch_each_other_in_a_circle_one_is_aborted() {
    let mut node = TestNode::new(4, "");
    let keys = [1, 2, 3].map(|core| node.key(core, "k"));
    let clients = [0, 1, 2].map(|place| {
        let (client, watched) = (node.client(0), &keys[(place + 1) % 3]);
        node.expect(client, &format!("WATCH {watched}\nMULTI\nINCR {}", keys[place]), &["+OK", "+OK", "+QUEUED"]);
        client
    });
    clients.iter().for_each(|client| node.send(*client, "EXEC"));
    assert!(clients.map(|client| node.reply(client).to_string()).contains(&"nil*".to_owned()));
}

#[test]
fn a_monitor_sees_requests_in_the_order_in_which_they_ran() {
    let mut node = TestNode::new(3, "");
    let (monitor, client) = (node.client(2), node.client(0));
    let [near, far] = [0, 1].map(|core| node.key(core, "k"));
    node.expect(monitor, "MONITOR", &["+OK"]);
    let script = format!("EVAL \"return redis.call('INCR', KEYS[1])\" 1 {far}");
    node.send(client, &format!("{script}\nGET {near}\nMULTI\nDBSIZE\nDEL {far}\nEXEC"));
    node.settle();
    let lines = node.frames(monitor);
    let commands: Vec<String> = lines.iter().map(|line| line.split('"').nth(1).unwrap().to_uppercase()).collect();
    assert_eq!(commands, ["EVAL", "INCR", "GET", "MULTI", "DBSIZE", "DEL", "EXEC"]);
    assert!(lines.iter().all(|line| line.contains("[0 127.0.0.1:") || line.contains("[0 lua]")), "{lines:?}");
}

#[test]
fn a_monitor_sees_exec_in_the_database_that_its_transaction_has_selected() {
    let mut node = TestNode::new(2, "cluster-enabled no");
    let (monitor, client) = (node.client(0), node.client(1));
    node.expect(monitor, "MONITOR", &["+OK"]);
    let library = r##""#!lua name=one\nredis.register_function('one', function() return 1 end)""##;
    node.send(client, &format!("MULTI\nDEL k\nSELECT 1\nFUNCTION LOAD {library}\nEXEC"));
    node.settle();
    let last = node.frames(monitor).pop().unwrap();
    assert!(last.contains("EXEC") && last.contains("[1 127.0.0.1:"), "{last}");
}

#[test]
fn every_tracking_client_of_a_standalone_node_hears_of_every_flush_once() {
    let mut node = TestNode::new(2, "cluster-enabled no");
    let listeners = [(0, "BCAST"), (1, "BCAST"), (1, "")].map(|(core, mode)| {
        let client = node.client(core);
        node.call(client, "HELLO 3");
        node.expect(client, &format!("CLIENT TRACKING ON {mode}"), &["+OK"]);
        client
    });
    let writer = node.client(1);
    for flush in ["FLUSHDB", "MULTI\nFLUSHDB\nEXEC", "EVAL \"return redis.call('FLUSHALL')\" 0"] {
        node.send(writer, flush);
        node.settle();
        listeners.iter().for_each(|client| assert_eq!(node.frames(*client), [">['invalidate', null]"], "{flush}"));
    }
}

#[test]
fn a_pause_is_refused_while_a_script_may_still_write() {
    let mut node = TestNode::new(2, "busy-reply-threshold 5");
    let (admin, client, key) = (node.client(0), node.client(1), node.key(1, "k"));
    node.send(client, &format!("EVAL \"{SPIN} redis.call('SET', KEYS[1], 1)\" 1 {key} 200"));
    // The gate of core 0 accepts the pause before it knows of the script.
    node.send(admin, "CLIENT PAUSE 10000 WRITE");
    node.step(0);
    node.step(1);
    let paused = node.reply(admin).to_string();
    let written = node.call(admin, &format!("EXISTS {key}")).to_string();
    node.advance(std::time::Duration::from_millis(500));
    let is_refused = paused.starts_with("-BUSY");
    assert!(is_refused || node.call(admin, &format!("EXISTS {key}")).to_string() == written, "{paused}");
}

#[test]
fn the_invalidation_of_a_slow_script_follows_its_reply() {
    let mut node = TestNode::new(2, "busy-reply-threshold 5");
    let (client, key) = (node.client(0), node.key(1, "k"));
    node.call(client, "HELLO 3");
    node.expect(client, &format!("SET {key} old\nCLIENT TRACKING ON"), &["+OK", "+OK"]);
    let script = format!("local old = redis.call('GET', KEYS[1]) {SPIN} redis.call('SET', KEYS[1], 'new') return old");
    node.expect(client, &format!("EVAL \"{script}\" 1 {key} 20"), &["'old'", &format!(">['invalidate', ['{key}']]")]);
}

#[test]
fn all_cores_forget_a_script_that_one_learns_during_a_flush() {
    let mut node = TestNode::new(2, "");
    let (admin, client, keys) = (node.client(0), node.client(1), [0, 1].map(|core| node.key(core, "k")));
    node.send(client, &format!("EVAL 'return 1' 1 {}", keys[1]));
    node.send(admin, "SCRIPT FLUSH");
    // Core 1 reads the script when the flush has reached core 0.
    [1, 0].into_iter().for_each(|core| _ = node.step(core));
    assert_eq!([client, admin].map(|client| node.reply(client).to_string()), [":1", "+OK"]);
    let [near, far] = keys.map(|key| node.call(admin, &format!("EVALSHA {RETURN_1} 1 {key}")).to_string());
    assert_eq!(near, far);
}

#[test]
fn a_transaction_with_a_watch_on_another_core_runs_when_the_others_may_go_on() {
    let mut node = TestNode::new(3, "");
    let (client, reader) = (node.client(0), node.client(2));
    let [watched, written, read] = [0, 1, 2].map(|core| node.key(core, "k"));
    node.expect(client, &format!("WATCH {watched}\nMULTI\nINCR {written}"), &["+OK", "+OK", "+QUEUED"]);
    let changes_count = node.changes_count();
    node.send(client, "EXEC");
    while node.changes_count() == changes_count {
        [0, 2, 1].into_iter().for_each(|core| _ = node.step(core));
    }
    // Core 1 has run the transaction. If that had taken long, it would not be back for some time.
    node.hold(1);
    node.expect(reader, &format!("GET {read}"), &["nil"]);
    node.release(1);
    assert_eq!(node.reply(client).to_string(), "[:1]");
}
