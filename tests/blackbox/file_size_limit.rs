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
