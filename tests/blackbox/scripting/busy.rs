//! Scripts that take too long.

use std::time::Duration;

use crate::support::aof;
use crate::support::client::{encode, split_line};
use crate::support::{Client, Server, holds_within, on_both_with};

pub const LIMIT: Duration = Duration::from_secs(20);
/// Long enough for a primary's writes to come.
const MOMENT: Duration = Duration::from_millis(100);
pub const ENDLESS: &str = "while true do end";
pub const BUSY: &str = "-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";

/// What a key has at the beginning and, `ARGV[1]` milliseconds later, at the end of a script that only reads.
const LOOKS_TWICE: &str = "local function now() local time = redis.call('TIME') return time[1] * 1000 + time[2] / 1000 end \
    local before, till = redis.call('GET', KEYS[1]), now() + ARGV[1] \
    repeat until now() > till return {before or 'none', redis.call('GET', KEYS[1]) or 'none'}";

/// A node on which this script has been running for too long; without keys it runs on the first core.
fn busy_with(words: &[&str]) -> (Server, Client, Client) {
    let server = Server::slotcore(&["--busy-reply-threshold", "10"]);
    let (mut runner, mut client) = (server.connect(), server.connect());
    runner.send(&encode(words));
    assert!(holds_within(LIMIT, || client.line("GET key").to_string().starts_with("-BUSY")));
    (server, runner, client)
}

/// Once it has written, nothing would end it.
#[test]
fn time_passes_for_a_script() {
    const WAITS: &str = "local function now() local time = redis.call('TIME') return time[1] * 1000000 + time[2] end \
        redis.call('SET', KEYS[1], 1) local begun = now() repeat until now() > begun + 5000 return 'later'";
    on_both_with(&[], |server| {
        let mut client = server.connect();
        assert_eq!(client.cmd(&["EVAL", WAITS, "1", "key"]).to_string(), "'later'");
    });
}

#[test]
fn a_script_that_takes_too_long_is_killed() {
    let (_server, mut runner, mut client) = busy_with(&["EVAL", ENDLESS, "0"]);
    assert_eq!(client.line("GET key").to_string(), BUSY);
    assert_eq!(client.line("SET key 1").to_string(), BUSY);
    assert_eq!(client.line("DBSIZE").to_string(), BUSY);
    assert!(client.line("FUNCTION KILL").to_string().starts_with("-BUSY"));
    assert!(client.line("SHUTDOWN").to_string().starts_with("-BUSY"));
    assert_eq!(client.line("MULTI").to_string(), "+OK");
    // Refused at once where the client's core is the one that is busy.
    let queued = client.line("GET key").to_string();
    assert!(queued == BUSY || queued == "+QUEUED", "{queued}");
    let said = client.line("EXEC").to_string();
    assert!(said.starts_with("-EXECABORT") || said == BUSY, "{said}");
    assert_eq!(client.line("SCRIPT KILL").to_string(), "+OK");
    let said = runner.read().to_string();
    assert!(said.starts_with("-ERR Script killed by user with SCRIPT KILL... script: "), "{said}");
    assert!(holds_within(LIMIT, || client.line("GET key").to_string() == "nil"));
    assert_eq!(runner.line("PING").to_string(), "+PONG");
    assert_eq!(client.line("SCRIPT KILL").to_string(), "-NOTBUSY No scripts in execution right now.");
}

#[test]
fn a_script_that_catches_errors_is_killed_all_the_same() {
    for script in [
        "while true do pcall(function() while true do end end) end",
        "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
    ] {
        let (_server, mut runner, mut client) = busy_with(&["EVAL", script, "0"]);
        assert_eq!(client.line("SCRIPT KILL").to_string(), "+OK");
        let said = runner.read().to_string();
        assert!(said.starts_with("-ERR Script killed by user with SCRIPT KILL..."), "{said}");
    }
}

#[test]
fn a_function_that_takes_too_long_is_shown_and_killed() {
    let server = Server::slotcore(&["--busy-reply-threshold", "10"]);
    let (mut runner, mut client) = (server.connect(), server.connect());
    let code = "#!lua name=lib\nredis.register_function('endless', function() while true do end end)";
    assert_eq!(client.cmd(&["FUNCTION", "LOAD", code]).to_string(), "'lib'");
    runner.send(&encode(&["FCALL", "endless", "0"]));
    assert!(holds_within(LIMIT, || client.line("GET key").to_string().starts_with("-BUSY")));
    let stats = client.line("FUNCTION STATS").to_string();
    assert!(stats.contains("'endless'") && stats.contains("duration_ms"), "{stats}");
    assert!(client.line("SCRIPT KILL").to_string().starts_with("-BUSY"));
    assert_eq!(client.line("FUNCTION KILL").to_string(), "+OK");
    assert!(runner.read().to_string().starts_with("-ERR Script killed by user"));
}

/// The rest of the transaction runs.
#[test]
fn a_script_in_a_transaction_is_killed() {
    on_both_with(&["--busy-reply-threshold", "10"], |server| {
        let (mut runner, mut client) = (server.connect(), server.connect());
        client.must("SET key old");
        let requests = [&["MULTI"][..], &["GET", "key"], &["EVAL", ENDLESS, "0"], &["SET", "key", "new"], &["EXEC"]];
        runner.send(&requests.map(encode).concat());
        let mut said = String::new();
        let is_killed = holds_within(LIMIT, || {
            said = client.line("SCRIPT KILL").to_string();
            said == "+OK"
        });
        assert!(is_killed, "{said}");
        let reply = requests.map(|_| runner.read().value)[4].clone();
        let [old, error, set] = reply.items() else { panic!("{reply}") };
        assert_eq!([old.to_string(), set.to_string()], ["'old'", "+OK"]);
        assert!(error.to_string().contains("Script killed by user with SCRIPT KILL"), "{error}");
        assert_eq!(client.line("GET key").to_string(), "'new'");
        assert_eq!(runner.line("PING").to_string(), "+PONG");
    });
}

#[test]
fn a_slow_script_in_a_transaction_leaves_it_whole() {
    // The scripts end by themselves, and on a busy machine they may do so between two requests of the other client.
    assert!((0..20).any(|_| is_busy_in_a_whole_transaction()), "no request has met the slow script");
}

/// Asserts that a transaction with slow scripts stays whole. Returns whether another client was told BUSY meanwhile.
fn is_busy_in_a_whole_transaction() -> bool {
    const SLOW: &str =
        "for _ = 1, 3000000 do end redis.call('RPUSH', KEYS[1], 'script') return redis.call('LLEN', KEYS[1])";
    let server = Server::slotcore(&["--busy-reply-threshold", "5", "--appendonly", "yes"]);
    let (mut runner, mut client) = (server.connect(), server.connect());
    client.must("RPUSH list first");
    let own = ["MULTI", "CLIENT SETNAME me", "LLEN list"].map(|line| encode(&split_line(line)));
    // The second one is suspended behind the write of the first.
    let scripts = [encode(&["EVAL", SLOW, "1", "list"]), encode(&["EVAL", SLOW, "1", "list"])];
    let rest = ["RPUSH list last", "CLIENT GETNAME", "EXEC", "CLIENT GETNAME"].map(|line| encode(&split_line(line)));
    runner.send(&[own.concat(), scripts.concat(), rest.concat()].concat());
    let mut was_busy = false;
    let is_through = holds_within(LIMIT, || {
        let said = client.line("LRANGE list 0 -1").to_string();
        was_busy |= said == BUSY;
        assert!([BUSY, "['first']", "['first', 'script', 'script', 'last']"].contains(&&*said), "{said}");
        said.contains("last")
    });
    assert!(is_through, "the transaction ends");
    let replies: Vec<String> = (0..9).map(|_| runner.read().to_string()).collect();
    assert_eq!(replies[7..], ["[+OK, :1, :2, :3, :4, 'me']", "'me'"]);
    let commands = aof::commands_up_to(&server, &["EXEC"]);
    // What was kept aside during a suspension selects its database again.
    let names: Vec<String> = commands.iter().map(|words| aof::shown(words)).filter(|line| line != "SELECT 0").collect();
    let whole = ["MULTI", "RPUSH list script", "RPUSH list script", "RPUSH list last", "EXEC"];
    assert!(names.ends_with(&whole.map(str::to_owned)), "{names:?}");
    was_busy
}

#[test]
fn a_slow_script_is_counted() {
    on_both_with(&["--busy-reply-threshold", "10", "--slowlog-log-slower-than", "10000"], |server| {
        let mut client = server.connect();
        client.set_read_timeout(Duration::from_secs(120));
        let slow = "for i = 1, 10000000 do end return 5";
        assert_eq!(client.cmd(&["EVAL", slow, "0"]).to_string(), ":5");
        assert!(client.line("SLOWLOG GET").to_string().contains(slow));
        assert!(client.must("INFO commandstats").text().contains("cmdstat_eval:calls=1,"));
    });
}

#[test]
fn a_replica_has_the_functions_that_came_while_it_was_busy() {
    let load = |client: &mut Client, says: &str| {
        let body = format!("function_name='f', callback=function() return '{says}' end, flags={{'no-writes'}}");
        let code = format!("#!lua name=lib\nredis.register_function{{{body}}}");
        assert_eq!(client.cmd(&["FUNCTION", "LOAD", "REPLACE", &code]).to_string(), "'lib'");
    };
    let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0"]);
    let mut writer = primary.connect();
    load(&mut writer, "old");
    let follows = ["--replicaof", "127.0.0.1", &primary.port.to_string()];
    let replica = Server::slotcore(&[&follows[..], &["--busy-reply-threshold", "10"]].concat());
    let (mut runner, mut client) = (replica.connect(), replica.connect());
    assert!(holds_within(LIMIT, || client.line("FCALL_RO f 0").to_string() == "'old'"));
    runner.send(&encode(&["EVAL", ENDLESS, "0"]));
    assert!(holds_within(LIMIT, || client.line("GET key").to_string() == BUSY));
    load(&mut writer, "new");
    std::thread::sleep(MOMENT);
    assert_eq!(client.line("SCRIPT KILL").to_string(), "+OK");
    assert!(runner.read().is_error());
    assert_eq!(writer.line("WAIT 1 0").to_string(), ":1");
    assert_eq!(client.line("FCALL_RO f 0").to_string(), "'new'");
    // What was compiled before the machine went is compiled again.
    assert_eq!(client.cmd(&["EVAL", "return 7", "0"]).to_string(), ":7");
}

#[test]
fn a_key_that_expires_during_a_slow_script_is_there_to_its_end() {
    on_both_with(&["--busy-reply-threshold", "10"], |server| {
        let client = &mut server.connect();
        client.must("SET key value PX 300");
        let seen = client.cmd(&["EVAL", LOOKS_TWICE, "1", "key", "500"]).to_string();
        // Where the machine stood still it had gone before.
        assert!(["['value', 'value']", "['none', 'none']"].contains(&&*seen), "{seen}");
        assert_eq!(client.line("GET key").to_string(), "nil");
    });
}

#[test]
fn time_stands_still_for_a_transaction_with_a_slow_script() {
    let server = Server::slotcore(&["--busy-reply-threshold", "10"]);
    let client = &mut server.connect();
    client.must("SET key value PX 200");
    let script = format!("EVAL \"{LOOKS_TWICE}\" 1 key 300");
    let replies = client.pipeline(&["MULTI", "EXISTS key", &script, "EXISTS key", "EXEC"]);
    assert_eq!(replies[4].items()[0], replies[4].items()[2]);
}

/// With the script on each core of the replica, the first of which receives the stream.
#[test]
fn a_replica_applies_each_write_once_while_it_is_busy() {
    let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0"]);
    let follows = ["--replicaof", "127.0.0.1", &primary.port.to_string()];
    let replica = Server::slotcore(&[&follows[..], &["--busy-reply-threshold", "10"]].concat());
    let (mut writer, mut runner, mut client) = (primary.connect(), replica.connect(), replica.connect());
    // Of the first and of the last slots.
    for key in ["b", "foo"] {
        writer.must("MSET b 5 foo 5 gone 5");
        assert!(holds_within(LIMIT, || client.line("MGET b foo gone").to_string() == "['5', '5', '5']"));
        runner.send(&encode(&["EVAL_RO", ENDLESS, "1", key]));
        assert!(holds_within(LIMIT, || client.line(&format!("GET {key}")).to_string() == BUSY));
        for line in ["FLUSHALL", "INCR b", "INCR foo"] {
            writer.must(line);
        }
        std::thread::sleep(MOMENT);
        assert_eq!(client.line("SCRIPT KILL").to_string(), "+OK");
        assert!(runner.read().is_error());
        assert_eq!(writer.line("WAIT 1 0").to_string(), ":1");
        assert_eq!(client.line("MGET b foo gone").to_string(), "['1', '1', nil]", "{key}");
    }
}

#[test]
fn a_script_on_a_replica_sees_one_moment_of_the_data() {
    const LOOKS: &str = "local first, changes = redis.call('MGET', 'a', 'b'), 0 \
        for _ = 1, 100000 do local now = redis.call('MGET', 'a', 'b') \
        if now[1] ~= first[1] or now[2] ~= first[2] then changes = changes + 1 end end return changes";
    let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0"]);
    let follows = ["--replicaof", "127.0.0.1", &primary.port.to_string()];
    let replica = Server::slotcore(&[&follows[..], &["--busy-reply-threshold", "10"]].concat());
    let (mut writer, mut runner, mut client) = (primary.connect(), replica.connect(), replica.connect());
    writer.must("MSET a 0 b 0");
    assert!(holds_within(LIMIT, || client.line("MGET a b").to_string() == "['0', '0']"));
    runner.set_read_timeout(Duration::from_secs(120));
    runner.send(&encode(&["EVAL_RO", LOOKS, "2", "a", "b"]));
    assert!(holds_within(LIMIT, || client.line("GET a").to_string() == BUSY));
    let mut written = 0;
    while client.line("GET a").to_string() == BUSY {
        written += 1;
        writer.pipeline(&["MULTI", "INCR a", "INCR b", "EXEC"]);
    }
    assert_eq!(runner.read().to_string(), ":0");
    assert_eq!(writer.line("WAIT 1 0").to_string(), ":1");
    assert_eq!(client.line("MGET a b").to_string(), format!("['{written}', '{written}']"));
}

#[test]
fn a_script_that_ends_by_itself_answers_late_and_in_order() {
    let server = Server::slotcore(&["--busy-reply-threshold", "10"]);
    let mut client = server.connect();
    let slow = "local n = 0 for i = 1, 30000000 do n = n + i % 7 end redis.call('set', KEYS[1], 'done') return 'slow'";
    let mut bytes = encode(&["EVAL", slow, "1", "{k}"]);
    bytes.extend(encode(&["GET", "{k}"]));
    client.send(&bytes);
    client.set_read_timeout(Duration::from_secs(120));
    assert_eq!(client.read().to_string(), "'slow'");
    assert_eq!(client.read().to_string(), "'done'");
}

#[test]
fn a_node_that_is_busy_is_shut_down_without_saving() {
    let (mut server, _runner, mut client) = busy_with(&["EVAL", ENDLESS, "0"]);
    client.send(b"SHUTDOWN NOSAVE\r\n");
    assert!(server.wait_for_exit().success());
}

#[test]
fn a_client_that_leaves_does_not_end_its_script() {
    let (_server, runner, mut client) = busy_with(&["EVAL", ENDLESS, "0"]);
    drop(runner);
    assert_eq!(client.line("GET key").to_string(), BUSY);
    assert_eq!(client.line("SCRIPT KILL").to_string(), "+OK");
    assert!(holds_within(LIMIT, || client.line("GET key").to_string() == "nil"));
}

#[test]
fn a_library_that_does_not_end_is_given_up() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    let said = client.cmd(&["FUNCTION", "LOAD", "#!lua name=lib\nwhile true do end"]).to_string();
    assert!(said.starts_with("-ERR Error registering functions: ERR FUNCTION LOAD timeout"), "{said}");
    assert_eq!(client.line("PING").to_string(), "+PONG");
}

/// Clients go to the cores in turn, so one of two is not on the core of the script.
#[test]
fn nothing_overtakes_the_slow_script_of_its_own_client() {
    const WRITES_LATE: &str = "EVAL \"for _ = 1, 5000000 do end return redis.call('SET', KEYS[1], 'v')\" 1 key";
    let server = Server::slotcore(&["--busy-reply-threshold", "1"]);
    for mut client in [(); 2].map(|()| server.connect()) {
        for (behind, last) in [
            (&["DBSIZE"][..], ":1"),
            (&["WATCH key", "RESET"], "+RESET"),
            (&["KEYS *"], "['key']"),
            (&["FLUSHALL", "EXISTS key"], ":0"),
            (&["WATCH key", "MULTI", "GET key", "EXEC"], "['v']"),
            (&["WATCH key", "UNWATCH", "SET key w", "WATCH other", "MULTI", "GET key", "EXEC"], "['w']"),
        ] {
            client.must("DEL key");
            let replies = client.pipeline(&[&[WRITES_LATE], behind].concat());
            assert_eq!(replies[behind.len()].to_string(), last, "{behind:?}");
        }
    }
}

#[test]
fn shutdown_nosave_ends_a_node_whose_last_snapshot_waits_for_a_script() {
    let mut server = Server::slotcore(&["--busy-reply-threshold", "10", "--save", "3600 1"]);
    let (mut runner, mut client) = (server.connect(), server.connect());
    runner.send(&encode(&["EVAL", &format!("redis.call('SET', KEYS[1], 1) {ENDLESS}"), "1", "key"]));
    assert!(holds_within(LIMIT, || client.line("SCRIPT KILL").to_string().starts_with("-UNKILLABLE")));
    server.signal(nix::sys::signal::Signal::SIGTERM);
    assert!(holds_within(LIMIT, || server.log().contains("Saving the final RDB")));
    client.send(b"SHUTDOWN NOSAVE\r\n");
    assert!(server.wait_for_exit().success());
    assert!(!server.log().contains("DB saved"));
}

#[test]
fn the_file_has_each_write_of_a_suspended_script_in_its_database() {
    const SLOW: &str = "for i = 1, 12 do redis.call('RPUSH', 'list', i) redis.call('SELECT', math.floor(i / 2) % 3) \
        for _ = 1, 200000 do end end";
    let mut server =
        Server::slotcore(&["--busy-reply-threshold", "1", "--appendonly", "yes", "--enable-debug-command", "yes"]);
    let mut client = server.connect();
    client.must("SELECT 5");
    client.must("SET before 1");
    assert_eq!(client.cmd(&["EVAL", SLOW, "0"]).to_string(), "nil");
    client.must("SET after 1");
    let (digest, commands) = (client.must("DEBUG DIGEST"), aof::commands_up_to(&server, &["SET", "after", "1"]));
    assert_eq!(commands.iter().filter(|words| aof::shown(words) == "EXEC").count(), 1);
    server.stop();
    server.restart();
    assert!(holds_within(LIMIT, || server.connect().info_number("loading") == 0));
    assert_eq!(server.connect().must("DEBUG DIGEST"), digest);
}
