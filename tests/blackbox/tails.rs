//! What becomes of the tails of append-only files: at a start, in `check-aof`, and when something else has changed them.
//!
//! Format 17 adds the tails and the canary. For its fixture, a cluster node with two cores was killed when it had acknowledged
//! 1000 times `INCR b`. The file of core 0 lacks the last ones.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::append_only::{LONG, has_stop_line, manifest, server};
use crate::cluster::nodes::wait_until_loaded;
use crate::stored_formats::dir_with;
use crate::support::client::encode;
use crate::support::ports::free_port;
use crate::support::{Kind, Server, holds_within};

const ACKNOWLEDGED: i64 = 1000;
/// Each slow write of a busy machine keeps the node from its tail for 10 s.
const OVER_SLOW_WRITES: Duration = Duration::from_secs(60);

fn tails(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir.join("appendonlydir")).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|end| end == "tail")).collect()
}

/// Starts a server on the folder, and returns its counter and its log.
fn load(kind: Kind, dir: &Path) -> (i64, String) {
    let server = Server::start(kind, &["--dir", dir.to_str().unwrap(), "--appendonly", "yes"]);
    wait_until_loaded(&server);
    (server.connect().must("INCRBY b 0").integer(), server.log())
}

fn with_fixture(test: impl FnOnce(&Path)) {
    let dir = dir_with("format-17");
    test(&dir);
    assert!(tails(&dir).is_empty());
    fs::remove_dir_all(dir).unwrap();
}

/// Runs `slotcore check-aof` behind a command of the shell, on the file whose name has this end.
fn check_aof(dir: &Path, before: &str, flag: &str, end: &str) -> Output {
    let line = format!("trap '' XFSZ; {before}; \"$0\" check-aof {flag} appendonlydir/appendonly.aof.{end}");
    Command::new("sh").args(["-c", &line, env!("CARGO_BIN_EXE_slotcore")]).current_dir(dir).output().unwrap()
}

fn cut(path: &Path, kept_bytes: impl FnOnce(u64) -> u64) {
    let file = File::options().write(true).open(path).unwrap();
    file.set_len(kept_bytes(file.metadata().unwrap().len())).unwrap();
}

#[test]
fn the_files_of_format_17_open_whole_with_their_tail() {
    with_fixture(|dir| assert_eq!([0; 2].map(|_| load(Kind::Slotcore, dir).0), [ACKNOWLEDGED; 2]));
}

#[test]
fn check_aof_completes_the_files_for_redis() {
    with_fixture(|dir| {
        assert!(!check_aof(dir, "ulimit -f 1", "--fix", "manifest").status.success() && tails(dir).len() == 1);
        for (flag, part) in [("", "only in AOF tails"), ("--fix", "Completed the AOF")] {
            let output = check_aof(dir, ":", flag, "manifest");
            assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains(part), "{output:?}");
        }
        assert_eq!(load(Kind::Redis, dir).0, ACKNOWLEDGED);
    });
}

#[test]
fn redis_and_valkey_refuse_the_files_of_a_killed_node_until_check_aof_has_completed_them() {
    let peers =
        Kind::newer_peers("redis_and_valkey_refuse_the_files_of_a_killed_node_until_check_aof_has_completed_them");
    for kind in [Kind::Redis].into_iter().chain(peers) {
        let mut server = server("everysec", &[]);
        let mut client = server.connect();
        (0..ACKNOWLEDGED).for_each(|_| _ = client.must("INCR b"));
        server.signal(Signal::SIGKILL);
        server.wait_for_exit();
        assert!(manifest(&server).contains("check-aof --fix"), "{}", manifest(&server));

        let args = ["--appendonly", "yes"].map(str::to_owned);
        let mut peer = Server::command(kind, None, free_port(), &server.dir, &args).spawn().unwrap();
        holds_within(LONG, || peer.try_wait().unwrap().is_some());
        _ = peer.kill();
        assert_eq!(peer.wait().unwrap().code(), Some(1), "{kind:?}");

        for (flag, part) in [("", "Redis and Valkey refuse the manifest until"), ("--fix", "removed the line")] {
            assert!(has_stop_line(&server));
            let output = check_aof(&server.dir, ":", flag, "manifest");
            assert!(String::from_utf8_lossy(&output.stdout).contains(part), "{output:?}");
        }
        assert_eq!(load(kind, &server.dir).0, ACKNOWLEDGED, "{kind:?}");
    }
}

#[test]
fn the_manifest_has_its_stop_line_only_while_the_node_may_use_tails() {
    for more in [&[][..], &["--cluster-enabled", "yes", "--cores", "2"]] {
        let mut server = server("everysec", more);
        assert!(has_stop_line(&server));
        server.stop();
        assert!(!has_stop_line(&server));
        server.restart();
        wait_until_loaded(&server);
        assert!(has_stop_line(&server));
        server.connect().must("CONFIG SET appendonly no");
        assert!(holds_within(LONG, || !has_stop_line(&server)));
        server.connect().must("CONFIG SET appendonly yes");
        assert!(holds_within(LONG, || has_stop_line(&server)));
    }
    for (server, turn_on) in
        [(server("always", &[]), "appendfsync no"), (server("everysec", &["--aof-tail", "no"]), "aof-tail yes")]
    {
        assert!(!has_stop_line(&server));
        server.connect().must(&format!("CONFIG SET {turn_on}"));
        assert!(holds_within(LONG, || has_stop_line(&server)));
    }
}

#[test]
fn a_stop_keeps_a_manifest_that_was_put_in_the_place_of_the_nodes_own() {
    let mut server = server("everysec", &[]);
    let restored = "file restored.aof seq 1 type i\n";
    fs::write(server.dir.join("appendonlydir/appendonly.aof.manifest"), restored).unwrap();
    server.stop();
    assert_eq!(manifest(&server), restored);
}

#[test]
fn a_node_starts_and_makes_no_tail_if_it_cannot_write_the_stop_line() {
    let mut server = server("everysec", &[]);
    server.connect().must("SET b 0");
    server.stop();
    fs::create_dir(server.dir.join("appendonlydir/temp-appendonly.aof.manifest")).unwrap();
    server.restart();
    wait_until_loaded(&server);
    assert!(holds_within(LONG, || server.log().contains("Can't use AOF tails")), "{}", server.log());
    let mut client = server.connect();
    (0..ACKNOWLEDGED).for_each(|_| _ = client.must("INCR b"));
    assert!(!has_stop_line(&server) && tails(&server.dir).is_empty());
}

#[test]
fn a_tail_adds_nothing_after_another_server_has_run() {
    for kind in [Kind::Redis].into_iter().chain(Kind::newer_peers("a_tail_adds_nothing_after_another_server_has_run")) {
        with_fixture(|dir| {
            let (seen, _) = load(kind, dir);
            let (count, log) = load(Kind::Slotcore, dir);
            assert!(count == seen && seen < ACKNOWLEDGED && log.contains("the files have changed"), "{kind:?}: {log}");
        });
    }
}

#[test]
fn a_tail_adds_nothing_if_it_or_its_file_was_cut() {
    for reason in ["the files have changed", "which is damaged"] {
        with_fixture(|dir| {
            match reason {
                "which is damaged" => cut(&tails(dir)[0], |_| 100),
                _ => cut(&dir.join("appendonlydir/appendonly.aof.1.incr.aof"), |bytes| bytes - 5),
            }
            let (count, log) = load(Kind::Slotcore, dir);
            assert!(count < ACKNOWLEDGED && log.contains(reason), "{count}: {log}");
        });
    }
}

#[test]
fn a_tail_shows_that_whole_commands_were_cut_off() {
    with_fixture(|dir| {
        cut(&dir.join("appendonlydir/appendonly.aof.1.incr.aof"), |bytes| bytes - encode(&["INCR", "b"]).len() as u64);
        assert!(check_aof(dir, ":", "--fix", "1.incr.aof").status.success());
        assert!(dir.join("appendonlydir/appendonly.aof.incomplete").exists());
    });
}

#[test]
fn a_tail_adds_nothing_without_the_seal_of_the_manifest() {
    with_fixture(|dir| {
        let path = dir.join("appendonlydir/appendonly.aof.manifest");
        fs::write(&path, fs::read_to_string(&path).unwrap().split_once('\n').unwrap().1).unwrap();
        assert!(load(Kind::Slotcore, dir).0 < ACKNOWLEDGED);
    });
}

#[test]
fn a_tail_goes_when_it_fails_is_turned_off_or_the_node_stops() {
    let mut server = server("everysec", &[]);
    let mut count = 0;
    let mut write_while = |server: &Server, status: &str| {
        let mut client = server.connect();
        let mut found = String::new();
        let has_changed = || {
            count += client.pipeline(&["INCR b"]).len();
            found = client.info("aof_tail").unwrap();
            found != status && found != "slow-disk"
        };
        assert!(holds_within(OVER_SLOW_WRITES, has_changed));
        found
    };
    if write_while(&server, "idle") == "unsupported-file-system" {
        return assert!(tails(&server.dir).is_empty());
    }
    server.connect().must("CONFIG SET aof-tail no");
    assert!(holds_within(LONG, || tails(&server.dir).is_empty()));
    server.connect().must("CONFIG SET aof-tail yes");
    assert_eq!(write_while(&server, "idle"), "in-use");
    fs::remove_file(&tails(&server.dir)[0]).unwrap();
    let mut client = server.connect();
    client.must("BGREWRITEAOF");
    assert!(
        holds_within(OVER_SLOW_WRITES, || client.must("INCR other").integer() > 0 && !tails(&server.dir).is_empty())
    );
    server.stop();
    assert!(tails(&server.dir).is_empty());
    server.restart();
    wait_until_loaded(&server);
    assert_eq!(write_while(&server, "idle"), "in-use");
    cut(&tails(&server.dir)[0], |_| 0);
    assert_eq!(write_while(&server, "in-use"), "failed");
    assert!(holds_within(LONG, || tails(&server.dir).is_empty()));
    server.restart();
    wait_until_loaded(&server);
    assert_eq!(server.connect().must("GET b").text(), count.to_string());
}

/// How many bytes of the server's tail are mapped and dirty. A store to them takes no page fault.
fn writable_bytes(server: &Server) -> u64 {
    let maps = fs::read_to_string(format!("/proc/{}/smaps", server.pid())).unwrap();
    let fields =
        maps.lines().skip_while(|line| !line.ends_with(".tail")).take_while(|line| !line.starts_with("VmFlags"));
    let dirty = fields.filter_map(|line| line.split_once("_Dirty:")?.1.strip_suffix("kB"));
    dirty.map(|kibibytes| kibibytes.trim().parse::<u64>().unwrap() << 10).sum()
}

#[test]
fn the_pages_of_a_tail_become_writable_ahead_of_use_also_after_a_write_back() {
    let server = server("everysec", &[]);
    let mut client = server.connect();
    for _ in 0..3 {
        // These writes are too few to reach every page of the smallest room, which is 16 KiB in each segment.
        let is_writable = || {
            client.must("INCR b");
            client.info("aof_tail").unwrap() == "unsupported-file-system" || writable_bytes(&server) > 32 << 10
        };
        assert!(holds_within(OVER_SLOW_WRITES, is_writable));
        tails(&server.dir).iter().for_each(|tail| File::open(tail).unwrap().sync_data().unwrap());
    }
}
