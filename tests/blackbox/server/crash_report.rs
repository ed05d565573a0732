//! The report of a crash, and what the node does meanwhile.

use std::fs;
use std::os::unix::process::ExitStatusExt;

use nix::sys::signal::Signal;

use super::peers::LIMIT;
use crate::support::{Server, holds_within};

#[test]
fn a_fatal_signal_is_reported_and_no_core_serves_meanwhile() {
    let mut server = Server::slotcore(&[]);
    let mut client = server.connect();
    client.must("SET secret 1");
    // The main thread gets it, so only the report can stop the cores.
    server.signal(Signal::SIGSEGV);
    assert!(holds_within(LIMIT, || server.log().contains("got SIGSEGV from process")));
    assert!(client.try_send(b"INCR secret\r\n").is_err() || client.try_read().is_err());
    assert_eq!(server.wait_for_exit().signal(), Some(Signal::SIGSEGV as i32));
    let log = server.log();
    assert!(log.contains("=== slotcore ") && log.contains("report_signal") && !log.contains("secret"), "{log}");
    // The harness takes such a report for a failure.
    for entry in fs::read_dir(&server.dir).unwrap() {
        _ = fs::remove_file(entry.unwrap().path());
    }
}
