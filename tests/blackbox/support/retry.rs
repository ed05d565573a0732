//! The two failures that `tools/retry` may repeat, because a busy machine causes them. Every other failure is a fault.
//!
//! Only the harness marks failures. A wait whose data never arrive must not be marked: that is how a lost write looks.

use std::fmt::Display;

/// Fails the test because a server was slow to start, to stop, or to send a reply that has arrived in the end.
#[track_caller]
pub(super) fn timed_out(what: impl Display) -> ! {
    panic!("TIMEOUT: {what}")
}

/// Fails the test because another process has the port of a server.
#[track_caller]
pub(super) fn port_is_taken(what: impl Display) -> ! {
    panic!("PORT TAKEN: {what}")
}

mod tests {
    use std::fs;
    use std::io::Write;
    use std::net::TcpListener;
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::process::Command;
    use std::time::Duration;

    use super::*;
    use crate::support::Client;
    use crate::support::server::fresh_dir;

    const LOST_WRITE: &str = "10 is there, 11 was acknowledged";
    const PASSES: &str = "echo; echo 'test result: ok. 1 passed'";

    fn message_of<T>(failing: impl FnOnce() -> T) -> String {
        let payload = catch_unwind(AssertUnwindSafe(failing)).err().expect("a panic");
        *payload.downcast().expect("a formatted message")
    }

    /// What a test prints whose threads have panicked with these messages.
    fn panics(messages: &[&str]) -> String {
        messages.iter().map(|message| format!("\nthread 'test' (7) panicked at a.rs:8:9:\n{message}\n")).collect()
    }

    /// Whether `tools/retry` accepts a run with these `nodes` in which tests have failed with these outputs. The shell
    /// script `repetition` stands for the test program.
    fn is_accepted(nodes: &str, outputs: &[String], repetition: &str) -> bool {
        let dir = fresh_dir();
        let [script, program, log] = ["script", "program", "log"].map(|name| dir.join(name));
        fs::write(&script, format!("#!/bin/sh\n{repetition}\n")).expect("a script");
        // A file that this process has written may be open in a child of another test, and could not be executed then.
        assert!(Command::new("install").args([&script, &program]).status().expect("install runs").success());
        let mut text = format!("     Running tests/blackbox/main.rs ({})\nfailures:\n\n", program.display());
        text.extend(outputs.iter().enumerate().map(|(at, output)| format!("---- test{at} stdout ----\n{output}\n")));
        text += "failures:\n";
        text.extend((0..outputs.len()).map(|at| format!("    test{at}\n")));
        fs::write(&log, text + "\ntest result: FAILED. 0 passed\n").expect("a log");
        let mut retry = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tools/retry"));
        let ended = retry.arg(format!("{nodes}={}", log.display())).env("PYTHONDONTWRITEBYTECODE", "1").output();
        let ended = ended.expect("tools/retry runs");
        fs::remove_dir_all(dir).expect("the folder is removed");
        let said = String::from_utf8_lossy(&ended.stdout);
        let verdict = if ended.status.success() { "FLAKY test0" } else { "FAILED test" };
        assert!(said.contains(verdict), "{said}{}", String::from_utf8_lossy(&ended.stderr));
        ended.status.success()
    }

    #[test]
    fn only_timeouts_and_taken_ports_are_repeated() {
        let (timeout, port) = (message_of(|| timed_out("slow")), message_of(|| port_is_taken("7000")));
        for (output, is_repeated) in [
            (panics(&[&timeout]), true),
            (panics(&[&port]), true),
            (panics(&[&timeout, "a writer: Any { .. }", "a scoped thread panicked"]), true),
            (panics(&[LOST_WRITE]), false),
            (panics(&[&timeout, LOST_WRITE]), false),
            (panics(&[&format!("{LOST_WRITE}: {timeout}")]), false),
            (panics(&["a writer: Any { .. }"]), false),
            (panics(&[&timeout]) + "=== BUG: a core has panicked", false),
            (timeout.clone(), false),
        ] {
            assert_eq!(is_accepted("2", std::slice::from_ref(&output), PASSES), is_repeated, "{output}");
        }
    }

    #[test]
    fn a_few_tests_may_time_out_if_they_then_pass_twice_with_the_same_settings() {
        let timeout = format!("SLOTCORE_TEST_SEED=5{}", panics(&[&message_of(|| timed_out("slow"))]));
        let timeouts = |count| vec![timeout.clone(); count];
        assert!(is_accepted("2", &timeouts(3), PASSES));
        assert!(!is_accepted("2", &timeouts(4), PASSES));
        assert!(!is_accepted("2", &[timeout.clone(), panics(&[LOST_WRITE])], PASSES));
        assert!(!is_accepted("2", &timeouts(1), &format!("mkdir \"$0.ran\" && {{ {PASSES}; }}")));
        for (nodes, setting) in [("4:epoll", "IO_BACKEND epoll"), ("4:saturated", "SATURATED 1")] {
            let (name, value) = setting.split_once(' ').expect("two words");
            let has_settings = format!("[ $SLOTCORE_TEST_SEED$SLOTCORE_TEST_CORES$SLOTCORE_TEST_{name} = 54{value} ]");
            assert!(is_accepted(nodes, &timeouts(1), &format!("{has_settings} && {{ {PASSES}; }}")), "{nodes}");
        }
    }

    #[test]
    fn a_late_reply_is_a_timeout_and_a_missing_one_is_not() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut client = Client::connect(&listener.local_addr().expect("an address").to_string()).expect("a client");
        let (mut server, _) = listener.accept().expect("the client");
        client.set_read_timeout(Duration::from_millis(1));
        assert!(message_of(|| client.read()).starts_with("no reply"));

        let expired = client.try_read().expect_err("the time limit");
        server.write_all(b"+OK\r\n").expect("a reply");
        client.set_read_timeout(crate::support::client::READ_TIMEOUT);
        assert!(message_of(|| client.fail_without_reply(&expired)).starts_with("TIMEOUT: "));
    }
}
