//! The limit of the file size (`ulimit -f`, `LimitFSIZE`) acts like a full disk, for every file that a node writes.
//!
//! Slotcore alone: the limit ends a redis-server.

use std::fs;
use std::process::Command;

use crate::append_only::{LONG, server};
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, check, holds_within};

/// `bytes` is a number, or `unlimited`.
fn limit(server: &Server, bytes: &str) {
    let arguments = [format!("--pid={}", server.pid()), format!("--fsize={bytes}:")];
    assert!(Command::new("prlimit").args(arguments).status().expect("prlimit runs").success());
}

#[test]
fn snapshots_configuration_and_log_fail_and_keep_their_old_files() {
    let folder = fresh_dir();
    let file = folder.join("slotcore.conf");
    fs::write(&file, "cluster-enabled yes\nlogfile node.log\n").expect("a configuration");
    let mut server = Server::start_with_file(Kind::Slotcore, &file, &[]);
    let client = &mut server.connect();
    let writers = ["SAVE", "CONFIG REWRITE", "CLUSTER SAVECONFIG"];
    writers.iter().for_each(|line| _ = client.must(line));
    let paths = [file, server.dir.join("dump.rdb"), server.dir.join("nodes.conf")];
    let contents = || paths.each_ref().map(|path| fs::read(path).expect("a file"));
    let before = contents();
    limit(&server, "10");
    client.must("CONFIG SET maxmemory 1gb");
    writers.iter().for_each(|line| assert!(client.line(line).is_error(), "{line}"));
    assert_eq!(contents(), before);
    limit(&server, "unlimited");
    writers.iter().for_each(|line| _ = client.must(line));
    assert!(server.stop().success());
    fs::remove_dir_all(folder).expect("the folder");
}

#[test]
fn writes_are_refused_until_the_append_only_file_may_grow() {
    let mut server = server("everysec", &[]);
    let client = &mut server.connect();
    limit(&server, "100");
    client.must("SETRANGE a 0 0123456789012345678901234567890123456789012345678901234567890123456789");
    assert!(holds_within(LONG, || client.line("SET b 1").to_string().contains("File too large")));
    check(client, &[("STRLEN a", ":70")]);
    limit(&server, "unlimited");
    assert!(holds_within(LONG, || !client.line("SET b 2").is_error()));
    server.restart();
    let client = &mut server.connect();
    assert!(holds_within(LONG, || client.info_number("loading") == 0));
    check(client, &[("STRLEN a", ":70"), ("GET b", "'2'")]);
}

#[test]
fn a_flush_removes_a_snapshot_that_it_cannot_replace() {
    let server = Server::slotcore(&["--save", "3600 1000000"]);
    let client = &mut server.connect();
    let file = server.dir.join("dump.rdb");
    check(client, &[("SET a 1", "+OK"), ("SAVE", "+OK")]);
    limit(&server, "10");
    check(client, &[("FLUSHALL", "+OK")]);
    assert!(!file.exists(), "a start would bring the key back");
    assert!(holds_within(LONG, || client.line("SET a 1").to_string().starts_with("-MISCONF")), "a snapshot is tried");
    limit(&server, "unlimited");
}

#[test]
fn a_flush_that_cannot_remove_the_snapshot_counts_as_a_failed_save() {
    let server = Server::slotcore(&["--save", "3600 1000000"]);
    let client = &mut server.connect();
    // Nothing can be renamed to a folder, and `unlink` refuses it.
    fs::create_dir(server.dir.join("dump.rdb")).expect("a folder");
    check(client, &[("FLUSHALL", "+OK")]);
    assert!(client.must("INFO persistence").text().contains("rdb_last_bgsave_status:err"));
    fs::remove_dir(server.dir.join("dump.rdb")).expect("the folder");
}
