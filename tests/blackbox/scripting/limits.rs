//! No script outlasts a kill or the output limit. `src/script/tests.rs` has many more scripts, without a server.

use super::busy::LIMIT;
use crate::cluster_one_node::own_all_slots;
use crate::support::client::encode;
use crate::support::{Client, Server, holds_within};

/// The body of a function whose reply has 2^60 elements.
const DOUBLED: &str = "local t = {'element'} for i = 1, 60 do t = {t, t} end return t";

fn kill(runner: &mut Client, client: &mut Client, command: &str, script: &str) {
    assert!(holds_within(LIMIT, || client.line(command).to_string() == "+OK"), "{script}");
    let said = runner.read().to_string();
    assert!(said.starts_with("-ERR Script killed by user with SCRIPT KILL..."), "{script}: {said}");
    assert_eq!(runner.line("PING").to_string(), "+PONG");
}

#[test]
fn scripts_and_functions_are_killed_whatever_they_do() {
    let server = Server::slotcore(&["--busy-reply-threshold", "10"]);
    let (mut runner, mut client) = (server.connect(), server.connect());
    for script in [
        "local function retry() while true do pcall(retry) end end retry()",
        "local function spin() while true do end end xpcall(spin, spin)",
        "local function f(n) if n > 0 then coroutine.wrap(f)(n - 1) coroutine.wrap(f)(n - 1) end end f(60)",
        "return ('a'):rep(99):find(('a*'):rep(30) .. 'b')",
        "local s = ('x'):rep(2^22) while true do s:upper() end",
        DOUBLED,
    ] {
        runner.send(&encode(&["EVAL", script, "0"]));
        kill(&mut runner, &mut client, "SCRIPT KILL", script);
        let library = format!("#!lua name=lib\nredis.register_function('f', function() {script} end)");
        assert_eq!(runner.cmd(&["FUNCTION", "LOAD", "REPLACE", &library]).to_string(), "'lib'");
        runner.send(&encode(&["FCALL", "f", "0"]));
        kill(&mut runner, &mut client, "FUNCTION KILL", script);
    }
}

#[test]
fn a_script_whose_write_was_refused_is_killed() {
    let server = Server::slotcore(&["--cluster-enabled", "yes", "--busy-reply-threshold", "10"]);
    let (mut runner, mut client) = (server.connect(), server.connect());
    own_all_slots(&mut client);
    let script = "#!lua\nassert(redis.pcall('SET', 'other', 1).err) while true do end";
    runner.send(&encode(&["EVAL", script, "1", "key"]));
    kill(&mut runner, &mut client, "SCRIPT KILL", script);
}

#[test]
fn a_library_that_matches_a_pattern_for_ever_is_given_up() {
    let server = Server::slotcore(&[]);
    let library = "#!lua name=lib\nlocal found = ('a'):rep(99):find(('a*'):rep(30) .. 'b')";
    let said = server.connect().cmd(&["FUNCTION", "LOAD", library]).to_string();
    assert_eq!(said, "-ERR Error registering functions: ERR FUNCTION LOAD timeout");
}

/// With a threshold of 1 ms, the script is suspended while its reply is written.
#[test]
fn a_reply_beyond_the_output_limit_closes_the_connection() {
    for threshold_ms in ["0", "1"] {
        let limit = ["--client-output-buffer-limit", "normal 1mb 0 0", "--busy-reply-threshold", threshold_ms];
        let server = Server::slotcore(&limit);
        let mut client = server.connect();
        let script = encode(&["EVAL", DOUBLED, "0"]);
        let transaction = [encode(&["MULTI"]), script.clone(), encode(&["EXEC"])].concat();
        for request in [script, transaction] {
            let mut runner = server.connect();
            runner.send(&request);
            let received = String::from_utf8_lossy(&runner.read_until_closed()).into_owned();
            assert!(["", "+OK\r\n", "+OK\r\n+QUEUED\r\n"].contains(&&*received), "{received:.200}");
            // The connection can close before all cores know that the script has ended.
            assert!(holds_within(LIMIT, || client.cmd(&["EVAL", "return 1", "0"]).to_string() == ":1"));
        }
    }
}
