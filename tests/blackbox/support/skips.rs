//! Tests that lack a client, a peer or a tool. tools/test counts them as skipped, and not as passed.

use std::io::Write;

/// Says that the running test leaves out `what`. This goes past the capture of its output, which only failures show.
pub fn skip(what: &str, why: &str) {
    std::io::stderr().write_all(line(what, why).as_bytes()).expect("stderr");
}

/// The thread of a test has its name.
fn line(what: &str, why: &str) -> String {
    format!("SKIPPED {} ({what}): {why}\n", std::thread::current().name().unwrap_or("unnamed"))
}

#[test]
fn a_test_that_leaves_something_out_is_not_counted_as_passed() {
    let dir = super::server::fresh_dir();
    let skips = [line("one", "no client"), line("two", "no client"), line("three", "no peer")].concat();
    let failure = "SKIPPED bad (one): no peer\nfailures:\n    bad\n\ntest result: FAILED. 1 passed; 1 failed\n";
    std::fs::write(dir.join("job"), format!("..{skips}test result: ok. 3 passed;\n").repeat(2) + failure).unwrap();
    std::fs::write(dir.join("retried"), "FAILED bad\n").unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tools/lib/test_summary.py");
    let output = std::process::Command::new("python3").arg(script).arg(&dir).output().unwrap();
    std::fs::remove_dir_all(dir).unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "2 skipped, wholly or in part: no client\n2 skipped, wholly or in part: no peer\n5 passed, 1 failed, 2 skipped\n"
    );
}
