//! The target of slots that move as a whole, with a source that the test plays: its patience, and its append-only files.

use std::fs;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::known::{self, HALF, OTHER};
use super::migrate_slots::last_job;
use super::nodes::{LIMIT, wait_until_loaded};
use crate::support::client::{encode, split_line};
use crate::support::{Client, Kind, Server, aof, holds_within};

const JOB: &str = "5555555555555555555555555555555555555555";
/// The key `foo` is in this slot, which the other node has.
const SLOT: u16 = 12182;
const FILES: &[&str] = &["--appendonly", "yes", "--appendfsync", "always"];

fn establish() -> String {
    format!("CLUSTER SYNCSLOTS ESTABLISH SOURCE {OTHER} NAME {JOB} SLOTSRANGE {SLOT} {SLOT}")
}

fn keys_count(target: &Server) -> i64 {
    target.connect().must(&format!("CLUSTER COUNTKEYSINSLOT {SLOT}")).integer()
}

/// Begins an import, and sends one key. Returns the source's connection.
fn begin_import(target: &Server) -> Client {
    let mut source = target.connect();
    source.must(&establish());
    source.send(b"CLUSTER SYNCSLOTS ACK\r\nSET foo 1\r\n");
    assert!(holds_within(LIMIT, || keys_count(target) == 1));
    source
}

fn bundle(slot: u16, commands: &[u8]) -> Vec<u8> {
    let mut words = split_line(&format!("CLUSTER SYNCSLOTS BUNDLE {slot}"));
    words.push(commands.to_vec());
    encode(&words)
}

fn commands(lines: &[&str]) -> Vec<u8> {
    lines.iter().flat_map(|line| encode(&split_line(line))).collect()
}

#[test]
fn the_commands_of_a_bundle_run_in_order_and_are_recorded_singly() {
    let options = [FILES, &["--cores", "8", "--active-cores", "all"]].concat();
    let target = known::start(Kind::Slotcore, HALF, &options, &[]);
    let _client_of_first_core = target.connect();
    let mut source = begin_import(&target);
    let large = format!("SET {{foo}}large {}", "x".repeat(40_000));
    source.send(&bundle(SLOT, &commands(&["SET {foo}a 1", &large, "SET {foo}b 2"])));
    source.send(b"RENAME {foo}b {foo}last\r\n");
    let has = |text: &str| memchr::memmem::find(&aof::bytes(&target), text.as_bytes()).is_some();
    assert!(holds_within(LIMIT, || has("{foo}last")));
    assert!(has("{foo}large") && !has("BUNDLE"));
    assert_eq!(keys_count(&target), 4);
}

#[test]
fn a_wrong_bundle_or_a_script_ends_the_import() {
    let good = commands(&["SET {foo}a 1"]);
    for wrong in [
        bundle(SLOT, &commands(&["SET {foo}a 1", "SET bar 1"])),
        bundle(5061, &commands(&["SET bar 1"])),
        bundle(SLOT, &commands(&["RENAME foo bar"])),
        bundle(SLOT, &commands(&["RESTORE {foo}a 0 damaged"])),
        bundle(SLOT, &commands(&["SET {foo}forbidden 1"])),
        bundle(SLOT, &good[..good.len() - 1]),
        bundle(SLOT, b"\r\n"),
        commands(&["CLUSTER SYNCSLOTS BUNDLE 12182"]),
        commands(&["EVAL \"redis.pcall('SET', 'bar', 1)\" 1 foo"]),
    ] {
        let target = known::start(Kind::Slotcore, HALF, &[], &[]);
        target.connect().must("ACL SETUSER default resetkeys ~foo ~bar ~{foo}a");
        let mut source = begin_import(&target);
        source.send(&wrong);
        let has_failed = || last_job(&target, "state") == "failed" && keys_count(&target) == 0;
        assert!(holds_within(LIMIT, has_failed), "{}", wrong.escape_ascii());
        assert_eq!(target.connect().must("DBSIZE").integer(), 0);
    }
}

/// Valkey says no word while it sends the keys.
#[test]
fn a_source_that_sends_data_is_not_silent() {
    const TIMEOUT_S: u64 = 3;
    let target = known::start(Kind::Slotcore, HALF, &["--repl-timeout", &TIMEOUT_S.to_string()], &[]);
    let (mut source, begun) = (begin_import(&target), Instant::now());
    assert!(holds_within(LIMIT, || {
        source.send(b"INCR foo\r\n");
        begun.elapsed() > Duration::from_secs(TIMEOUT_S + 1)
    }));
    assert_eq!(last_job(&target, "state"), "receiving-snapshot");
    assert!(holds_within(LIMIT, || last_job(&target, "state") == "failed"), "silence ends it");
}

#[test]
fn an_import_leaves_files_that_redis_reads() {
    let mut target = known::start(Kind::Slotcore, HALF, FILES, &[]);
    let _source = begin_import(&target);
    assert!(holds_within(LIMIT, || aof::bytes(&target).windows(8).any(|bytes| bytes == b"foo\r\n$1\r")));
    target.signal(Signal::SIGKILL);
    target.wait_for_exit();
    let dir = target.dir.to_str().expect("a path of text").to_owned();
    let same_files = [FILES, &["--dir", &dir]].concat();
    let mut standalone = Server::slotcore(&same_files);
    wait_until_loaded(&standalone);
    assert_eq!(standalone.connect().must("DBSIZE").integer(), 1, "without a cluster no key is hidden");
    standalone.stop();
    target.restart();
    wait_until_loaded(&target);
    assert!(holds_within(LIMIT, || last_job(&target, "state") == "failed" && keys_count(&target) == 0));
    known::becomes_ok(&mut target.connect());
    target.connect().must("SET bar own");
    target.stop();
    target.restart();
    wait_until_loaded(&target);
    assert_eq!(last_job(&target, "message"), "Process restarted");
    target.stop();
    let redis = Server::redis(&same_files);
    wait_until_loaded(&redis);
    assert_eq!(redis.connect().must("KEYS *").items().iter().map(|key| key.text()).collect::<Vec<_>>(), ["bar"]);
}

/// Earlier releases wrote the commands that replicas get.
#[test]
fn an_import_is_known_from_the_files_of_earlier_releases() {
    let mut target = known::start(Kind::Slotcore, HALF, FILES, &[]);
    target.stop();
    let commands = [establish(), "SET foo 1".to_owned(), "SET bar own".to_owned()];
    fs::write(&aof::files(&target)[0], commands.map(|line| encode(&split_line(&line))).concat()).expect("a file");
    target.restart();
    wait_until_loaded(&target);
    assert!(holds_within(LIMIT, || last_job(&target, "state") == "failed" && keys_count(&target) == 0));
    known::becomes_ok(&mut target.connect());
    assert_eq!(target.connect().line("GET bar").to_string(), "'own'");
}
