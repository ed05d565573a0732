//! The log of stalls. A busy machine adds stalls of its own, and can take the CPU during a planted one. So each test plants its stall
//! until the log has it.

use nix::sys::signal::Signal;

use super::peers::LIMIT;
use crate::support::{Client, Server, Value, holds_within};

/// A script that takes ARGV[1] microseconds.
const SPIN: &str = "local function now() local t = redis.call('TIME') return t[1] * 1e6 + t[2] end \
                    local begun = now() while now() < begun + ARGV[1] do end";

/// Each stall as its arguments without the core, and then the name of its client.
fn stalls(client: &mut Client) -> Vec<String> {
    let line = |entry: &Value| {
        let [_, _, duration_us, words, _, name] = entry.items() else { panic!("{entry}") };
        let mut words: Vec<String> = words.items().iter().chain([name]).map(Value::text).collect();
        assert!(duration_us.integer() >= 10_000 && words.remove(1).starts_with("core-"), "{entry}");
        words.join(" ").trim_end().to_owned()
    };
    client.must("COMMANDLOG GET -1 STALL").items().iter().map(line).collect()
}

#[track_caller]
fn assert_logged(server: &Server, expected: &str, mut plant: impl FnMut(&mut Client)) {
    let (mut reader, mut client) = (server.connect(), server.connect());
    client.must("CLIENT SETNAME culprit");
    let is_logged = holds_within(LIMIT, || {
        plant(&mut client);
        stalls(&mut reader).iter().any(|stall| stall == expected)
    });
    assert!(is_logged, "{expected}: {:?}", stalls(&mut reader));
}

#[test]
fn a_command_a_transaction_and_a_pipeline_are_logged_with_their_client_and_key() {
    let server = Server::slotcore(&[]);
    let spin = |key: &str, duration_us: u32| format!("EVAL \"{SPIN}\" 1 {key} {duration_us}");
    // These keys are on different cores.
    for key in ["a", "b", "c"] {
        assert_logged(&server, &format!("command eval {key} culprit"), |client| _ = client.must(&spin(key, 100_000)));
    }
    assert_logged(&server, "transaction eval queued culprit", |client| {
        client.pipeline(&[vec!["MULTI".to_owned()], vec![spin("queued", 2000); 50], vec!["EXEC".to_owned()]].concat());
    });
    assert_logged(&server, "pipeline eval piped culprit", |client| _ = client.pipeline(&vec![spin("piped", 4000); 25]));
}

#[test]
fn a_guard_and_time_without_a_cpu_are_logged() {
    let server = Server::slotcore(&["--hz", "100"]);
    assert_logged(&server, "guard client_pause culprit", |client| {
        _ = client.pipeline(&["CLIENT PAUSE 50 WRITE", "SET a 1"])
    });
    server.connect().must("COMMANDLOG RESET STALL");
    assert_logged(&server, "no-cpu", |_| {
        server.signal(Signal::SIGSTOP);
        std::thread::sleep(std::time::Duration::from_millis(50));
        server.signal(Signal::SIGCONT);
    });
}

#[test]
fn the_doctor_names_keys_and_clients_only_to_readers_of_the_logs() {
    let server = Server::slotcore(&[]);
    assert_logged(&server, "command eval secret culprit", |client| {
        _ = client.cmd(&["EVAL", SPIN, "1", "secret", "300000"])
    });
    let client = &mut server.connect();
    client.must("CONFIG SET slowlog-log-slower-than -1");
    let text = client.must("LATENCY DOCTOR").text();
    assert!(text.contains(r#" eval "secret", client 127.0.0.1:"#) && text.contains(r#" "culprit""#), "{text}");
    client.pipeline(&["ACL SETUSER doctor on >word +latency", "AUTH doctor word"]);
    let text = client.must("LATENCY DOCTOR").text();
    assert!(
        text.contains(" eval\n") && !["secret", "culprit", "127.0.0.1"].iter().any(|word| text.contains(word)),
        "{text}"
    );
}

#[test]
fn without_the_slow_log_no_stall_is_logged() {
    let server = Server::slotcore(&["--slowlog-log-slower-than", "-1"]);
    let client = &mut server.connect();
    client.cmd(&["EVAL", SPIN, "1", "a", "30000"]);
    assert_eq!(stalls(client), [""; 0]);
}

#[test]
fn a_key_that_the_slow_log_leaves_out_is_not_logged() {
    let server = Server::slotcore(&["--slowlog-entry-max-argc", "2"]);
    assert_logged(&server, "command eval culprit", |client| _ = client.cmd(&["EVAL", SPIN, "1", "secret", "100000"]));
}
