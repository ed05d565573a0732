//! Sizes, depth and memory.

use std::process::Command;

use slotcore::base::system_memory::kib_line;

use crate::guard_counts::{Guard, assert_acted, assert_silent};
use crate::support::{Server, check};

#[test]
fn a_filter_that_does_not_fit_is_refused_before_it_is_allocated() {
    let server = Server::slotcore(&["--maxmemory", "200mb"]);
    let mut client = server.connect();
    for line in [
        "BF.RESERVE k 0.001 1000000000",
        "BF.INSERT k CAPACITY 1000000000 ITEMS a",
        "CF.RESERVE k 1000000000",
        "CMS.INITBYDIM k 100000000 5",
        "CMS.INITBYPROB k 0.00000001 0.01",
        "CMS.INITBYDIM k 9223372036854775807 9223372036854775807",
        "TOPK.RESERVE k 10 100000000 5 0.9",
        "TOPK.RESERVE k 100000 4294967295 1000 0.9",
    ] {
        assert!(client.line(line).is_error(), "{line}");
    }
    assert_eq!(client.must("DBSIZE").integer(), 0);
    assert_acted(Guard::LargeAllocation, &client.must("INFO guards").text());
    client.must("BF.RESERVE k 0.000001 32768 EXPANSION 32768");
    let items: String = (0..32769).map(|number| format!(" {number}")).collect();
    let replies = client.must(&format!("BF.MADD k{items}"));
    assert!(replies.items()[32768].is_error() && client.must("BF.CARD k").integer() == 32768);
    assert!(client.info_number("used_memory_peak") < 200 << 20);
}

#[test]
fn a_filter_that_takes_most_of_the_memory_is_allocated() {
    let server = Server::slotcore(&["--maxmemory", "100mb"]);
    let mut client = server.connect();
    client.must("BF.RESERVE k 0.001 35000000");
    assert!(client.must("MEMORY USAGE k").integer() > 60 << 20);
    assert_silent(Guard::LargeAllocation, &client.must("INFO guards").text());
}

#[test]
fn one_command_cannot_grow_a_filter_far_beyond_the_limit() {
    for (policy, capacity) in [("noeviction", 32768), ("allkeys-lru", 8_000_000)] {
        let server = Server::slotcore(&["--maxmemory-policy", policy]);
        let mut client = server.connect();
        let limit_bytes = client.info_number("used_memory") + (20 << 20);
        client.must(&format!("CONFIG SET maxmemory {limit_bytes}"));
        client.must(&format!("CF.RESERVE k {capacity} BUCKETSIZE 1 MAXITERATIONS 1"));
        let replies =
            client.pipeline(&["MULTI", &format!("CF.INSERT k ITEMS{}", " x".repeat(2000)), "MEMORY USAGE k", "EXEC"]);
        assert!(replies[3].items()[1].integer() < limit_bytes, "{policy}");
    }
}

#[test]
fn documents_are_counted_and_evicted() {
    let server = Server::slotcore(&["--maxmemory-policy", "allkeys-lru"]);
    let mut client = server.connect();
    let limit_bytes = client.info_number("used_memory") + (4 << 20);
    client.must(&format!("CONFIG SET maxmemory {limit_bytes}"));
    let text = format!("[{}0]", "123456789,".repeat(10_000));
    (0..150).for_each(|number| assert!(!client.cmd(&["JSON.SET", &number.to_string(), "$", &text]).is_error()));
    assert!(client.info_number("evicted_keys") > 50);
    client.must("CONFIG SET maxmemory 0");
    client.cmd(&["JSON.SET", "kept", "$", &text]);
    assert!((100_000..120_000).contains(&client.must("MEMORY USAGE kept").integer()));
}

#[test]
fn depth_size_and_work_have_limits() {
    let server = Server::slotcore(&["--proto-max-bulk-len", "1mb"]);
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    let long = format!(r#"'"{}"'"#, "v".repeat(400_000));
    let table = [
        (format!("JSON.SET k $ {}", nested(128)), "-recursion limit exceeded..."),
        (format!("JSON.SET k $ {}", nested(100)), "+OK"),
        (format!("JSON.ARRAPPEND k ${} {}", "[0]".repeat(99), nested(28)), "-ERR recursion limit exceeded..."),
        (format!("JSON.DEL k ${}", "..*".repeat(9)), "-ERR the path takes too much work for this document"),
        (format!("JSON.ARRAPPEND k $..* {long}"), "-ERR the document would exceed proto-max-bulk-len"),
        ("JSON.GET k".to_owned(), &format!("'{}'", nested(100))),
        (format!("JSON.SET k $[0] {long}"), "+OK"),
        (format!(r#"JSON.STRAPPEND k $[{}0] '""'"#, "0,".repeat(1000)), "-ERR the path takes too much work..."),
        (format!("JSON.SET many $ [{}0]", "0,".repeat(120)), "+OK"),
        (format!("JSON.SET many $[*] [{}0]", "false,".repeat(4000)), "-ERR the document would exceed..."),
        ("JSON.GET k $[0,0,0,0]".to_owned(), "-ERR the reply would exceed proto-max-bulk-len"),
    ];
    check(&mut server.connect(), &table.each_ref().map(|(line, reply)| (line.as_str(), *reply)));
    assert_acted(Guard::SizeLimit, &server.connect().must("INFO guards").text());
}

#[test]
fn a_document_and_a_reply_just_below_the_limit_are_served() {
    let server = Server::slotcore(&["--proto-max-bulk-len", "1mb"]);
    let mut client = server.connect();
    client.must("JSON.SET k $ [[],[]]");
    client.must(&format!(r#"JSON.ARRAPPEND k $[*] '"{}"'"#, "v".repeat(500_000)));
    for path in ["$", "$[0,1]", "$..[0][0]"] {
        assert!(client.must(&format!("JSON.GET k {path}")).bytes().len() > 500_000, "{path}");
    }
    assert_silent(Guard::SizeLimit, &client.must("INFO guards").text());
}

#[test]
fn what_exceeds_the_address_space_is_refused_and_not_counted() {
    let server = Server::slotcore(&["--proto-max-bulk-len", "4gb"]);
    let mut client = server.connect();
    client.must("SETRANGE text 25000 x");
    let mapped_bytes = kib_line(&format!("/proc/{}/status", server.pid()), "VmSize:").expect("the process has a size");
    let arguments = [format!("--pid={}", server.pid()), format!("--as={}:", mapped_bytes + (200 << 20))];
    assert!(Command::new("prlimit").args(arguments).status().expect("prlimit runs").success());
    for line in ["BF.RESERVE k 0.00001 1000000000", "CMS.INITBYDIM k 100000000 6", "LCS text text"] {
        assert!(client.line(line).is_error(), "{line}");
    }
    client.must("BF.RESERVE k 0.001 2000000");
    assert!(client.info_number("used_memory") < 100 << 20);
}
