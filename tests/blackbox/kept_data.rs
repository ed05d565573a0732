//! Steps that would destroy data keep them: a second node in a folder, a snapshot beside old append-only files, a repair.
//!
//! `tests/clusters/shared_folder.rs` has the sequences of starts and crashes. These tests need real locks, `/proc` or the tool.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::append_only::LONG;
use crate::cluster::nodes::wait_until_loaded;
use crate::support::client::encode;
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, check, holds_within, small_disk};

const INCREMENT: &str = "appendonlydir/appendonly.aof.1.incr.aof";
const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";

fn text(path: &Path) -> &str {
    path.to_str().expect("a path of text")
}

/// Starts a node in the folder of another.
fn beside(first: &Server, args: &[&str]) -> Server {
    let server = Server::slotcore(&[&["--dir", text(&first.dir)], args].concat());
    wait_until_loaded(&server);
    server
}

fn contains(path: PathBuf, words: &str) -> bool {
    fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(words))
}

/// The folders of the copies that nodes have set aside in `dir`, from the oldest to the newest.
fn copies(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("dump.rdb.set-aside")).into_iter().flatten();
    let mut folders: Vec<_> = entries.map(|entry| entry.expect("a folder").path()).collect();
    folders.sort();
    folders
}

/// Whether exactly one copy was made, and has these words in the file `name`.
fn is_kept(dir: &Path, name: &str, words: &str) -> bool {
    matches!(&copies(dir)[..], [copy] if contains(copy.join(name), words))
}

#[test]
fn a_second_node_has_a_snapshot_of_its_own_for_saves_flushes_and_synchronisations() {
    let mut first = Server::slotcore(&[]);
    check(&mut first.connect(), &[("SET first 1", "+OK"), ("SAVE", "+OK")]);
    let saved = fs::read(first.dir.join("dump.rdb")).expect("a snapshot");
    let file = first.dir.join("second.conf");
    fs::write(&file, "").expect("a configuration file");
    let mut second = Server::start_with_file(Kind::Slotcore, &file, &["--dir", text(&first.dir), "--save", "3600 1"]);
    wait_until_loaded(&second);
    let name = format!("dump.port-{}.rdb", second.port);
    let has_own_name = ("CONFIG GET dbfilename", &*format!("['dbfilename', '{name}']"));
    check(&mut second.connect(), &[has_own_name, ("GET first", "'1'"), ("FLUSHALL", "+OK"), ("CONFIG REWRITE", "+OK")]);
    assert!(!contains(file, "dbfilename"), "the first node may read this file too");

    let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0"]);
    primary.connect().must("SET received 1");
    second.connect().must(&format!("REPLICAOF 127.0.0.1 {}", primary.port));
    assert!(holds_within(LONG, || contains(first.dir.join(&name), "received")));
    second.stop();
    assert_eq!(fs::read(first.dir.join("dump.rdb")).expect("a snapshot"), saved);

    first.stop();
    second.restart();
    wait_until_loaded(&second);
    check(&mut second.connect(), &[has_own_name, ("KEYS *", "['received']")]);
}

#[test]
fn nodes_with_one_port_share_the_name_and_keep_the_latest_snapshot_of_each() {
    let first = Server::slotcore(&["--bind", "127.0.0.1"]);
    let socket = first.dir.join("second.sock");
    // As in another container, only the address differs.
    let args = ["--bind", "127.0.0.2", "--cores", "1", "--save", "", "--unixsocket", text(&socket)].map(str::to_owned);
    let mut command = Server::command(Kind::Slotcore, None, first.port, &first.dir, &args);
    let mut second = command.stdout(std::process::Stdio::null()).spawn().expect("the node starts");
    let ask_second = |words: &[&str]| {
        let output = Command::new("redis-cli").arg("-s").arg(&socket).args(words).output().expect("redis-cli runs");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let is_up = holds_within(LONG, || ask_second(&["PING"]) == "PONG\n");
    let name = ask_second(&["CONFIG", "GET", "dbfilename"]);
    for round in 0..3 {
        first.connect().pipeline(&[&format!("SET first first-{round}"), "SAVE"]);
        ask_second(&["SET", "second", &format!("second-{round}")]);
        ask_second(&["SAVE"]);
    }
    second.kill().and_then(|()| second.wait()).expect("the node ends");
    assert!(is_up && name == "dbfilename\ndump.rdb\n", "{name}");
    let copies = copies(&first.dir);
    assert!(contains(first.dir.join("dump.rdb"), "second-2"));
    assert!(copies.len() == 2 && copies.iter().any(|copy| contains(copy.join("dump.rdb"), "first-2")), "{copies:?}");
}

#[test]
fn a_backup_that_is_put_beside_a_running_node_outlasts_its_last_save() {
    let mut server = Server::slotcore(&["--save", "3600 1"]);
    fs::write(server.dir.join("dump.rdb"), "the backup").expect("a file");
    server.stop();
    assert!(is_kept(&server.dir, "dump.rdb", "the backup"), "{}", server.log());
}

#[test]
fn a_save_keeps_the_mode_of_the_file_that_it_replaces() {
    let server = Server::slotcore(&["--save", "3600 1"]);
    let path = server.dir.join("dump.rdb");
    check(&mut server.connect(), &[("SET key 1", "+OK"), ("SAVE", "+OK")]);
    for (mode, command) in [(0o600, "SAVE"), (0o640, "FLUSHALL")] {
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("a snapshot");
        server.connect().must(command);
        assert_eq!(fs::metadata(&path).expect("a snapshot").permissions().mode() & 0o777, mode, "{command}");
    }
}

#[test]
fn files_that_were_not_loaded_are_set_aside_whole_and_never_replaced() {
    let mut server = Server::slotcore(&["--appendonly", "yes"]);
    for (number, command) in [(1, "SAVE"), (2, "CONFIG SET appendonly yes"), (3, "BGREWRITEAOF")] {
        server.connect().must(&format!("SET round {number}"));
        server.add_args(&["--appendonly", "no"]);
        server.restart();
        wait_until_loaded(&server);
        server.connect().must(command);
        let is_logged = || copies(&server.dir).get(number - 1).is_some_and(|copy| server.log().contains(text(copy)));
        assert!(holds_within(LONG, is_logged), "{}", server.log());
        assert!(holds_within(LONG, || server.connect().info_number("aof_rewrite_in_progress") == 0));
        server.add_args(&["--appendonly", "yes"]);
        server.restart();
        wait_until_loaded(&server);
    }
    assert_eq!(copies(&server.dir).len(), 3);
    for (number, copy) in (1..).zip(copies(&server.dir)) {
        let reader = Server::slotcore(&["--dir", text(&copy), "--appendonly", "yes"]);
        wait_until_loaded(&reader);
        check(&mut reader.connect(), &[("GET round", &format!("'{number}'"))]);
    }
}

#[test]
fn the_files_of_a_running_server_stay_where_they_are() {
    for kind in [Kind::Slotcore, Kind::Redis] {
        let first = Server::start(kind, &["--appendonly", "yes"]);
        check(&mut beside(&first, &[]).connect(), &[("SAVE", "+OK")]);
        assert!(first.dir.join(MANIFEST).exists(), "{kind:?}");
    }
}

#[test]
fn the_single_file_of_an_old_server_does_not_beat_a_newer_snapshot() {
    let mut server = Server::slotcore(&[]);
    fs::write(server.dir.join("appendonly.aof"), encode(&["SET", "key", "old"])).expect("a file");
    check(&mut server.connect(), &[("SET key new", "+OK"), ("SAVE", "+OK")]);
    server.add_args(&["--appendonly", "yes"]);
    server.restart();
    wait_until_loaded(&server);
    check(&mut server.connect(), &[("GET key", "'new'")]);
    assert!(is_kept(&server.dir, "appendonly.aof", "old"));
}

#[test]
fn a_snapshot_of_another_server_that_the_files_do_not_cover_is_not_overwritten() {
    for writer in [Kind::Slotcore, Kind::Redis] {
        let dir = fresh_dir();
        for (kind, appendonly, key) in
            [(writer, "yes", "early"), (Kind::Redis, "no", "late"), (Kind::Slotcore, "yes", "last")]
        {
            let mut server =
                Server::start(kind, &["--dir", text(&dir), "--appendonly", appendonly, "--save", "3600 1"]);
            wait_until_loaded(&server);
            server.connect().must(&format!("SET {key} 1"));
            server.stop();
        }
        assert!(is_kept(&dir, "dump.rdb", "late"), "{writer:?}");
        fs::remove_dir_all(dir).expect("the folder");
    }
}

#[test]
fn files_that_have_lost_their_manifest_are_not_overwritten() {
    let mut server = Server::slotcore(&["--appendonly", "yes"]);
    server.connect().must("SET precious 1");
    server.stop();
    fs::remove_file(server.dir.join(MANIFEST)).expect("a manifest");
    server.restart();
    wait_until_loaded(&server);
    assert!(is_kept(&server.dir, INCREMENT, "precious"), "{}", server.log());
}

#[test]
fn a_manifest_counts_even_if_its_files_are_empty() {
    let mut server = Server::slotcore(&[]);
    check(&mut server.connect(), &[("SET key 1", "+OK"), ("SAVE", "+OK")]);
    server.stop();
    write_files(&server.dir, "");
    server.add_args(&["--appendonly", "yes"]);
    server.restart();
    wait_until_loaded(&server);
    check(&mut server.connect(), &[("DBSIZE", ":0")]);
}

#[test]
fn the_files_of_redis_for_a_drained_queue_count_at_every_start() {
    let mut redis = Server::start(Kind::Redis, &["--save", ""]);
    redis.connect().pipeline(&["RPUSH jobs a", "SAVE", "LPOP jobs", "CONFIG SET appendonly yes"]);
    assert!(holds_within(LONG, || redis.dir.join("appendonlydir/appendonly.aof.1.incr.aof").exists()));
    redis.stop();
    for _ in 0..2 {
        check(&mut beside(&redis, &["--appendonly", "yes", "--save", ""]).connect(), &[("DBSIZE", ":0")]);
    }
}

#[test]
fn a_snapshot_that_comes_with_its_note_is_loaded_beside_unused_files() {
    let (original, mut node) = (Server::slotcore(&[]), Server::slotcore(&["--appendonly", "yes"]));
    check(&mut original.connect(), &[("SET key 1", "+OK"), ("SAVE", "+OK")]);
    wait_until_loaded(&node);
    node.stop();
    for name in ["dump.rdb", "dump.rdb.provenance"] {
        fs::copy(original.dir.join(name), node.dir.join(name)).expect("a file");
    }
    node.restart();
    wait_until_loaded(&node);
    check(&mut node.connect(), &[("GET key", "'1'")]);
}

#[test]
fn append_only_files_on_a_volume_of_their_own_are_set_aside_there() {
    if !small_disk::can_be_mounted("append_only_files_on_a_volume_of_their_own_are_set_aside_there") {
        return;
    }
    let (holder, dir) = (Server::start_on_small_disk(Kind::Slotcore, 1 << 20, &[]), fresh_dir());
    let volume = small_disk::seen_by(holder.pid(), &holder.dir);
    std::os::unix::fs::symlink(&volume, dir.join("appendonlydir")).expect("a link");
    write_files(&dir, SET);
    let server = Server::slotcore(&["--dir", text(&dir)]);
    check(&mut server.connect(), &[("SAVE", "+OK")]);
    assert!(is_kept(&volume, INCREMENT, SET) && copies(&dir).is_empty(), "{}", server.log());
    assert!(holds_within(LONG, || server.connect().info_number("set_aside_copies") == 1));
    drop(server);
    fs::remove_dir_all(dir).expect("the folder");
}

// ---- repairs ---------------------------------------------------------------------------------------------------------

const SET: &str = "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n";
const MULTI: &str = "*1\r\n$5\r\nMULTI\r\n";

fn write_files(dir: &Path, commands: &str) {
    fs::create_dir_all(dir.join("appendonlydir")).expect("a folder");
    fs::write(dir.join(MANIFEST), "file appendonly.aof.1.incr.aof seq 1 type i\n").expect("a manifest");
    fs::write(dir.join(INCREMENT), commands).expect("a file");
}

fn check_aof(dir: &Path, options: &[&str]) -> Output {
    let line = Kind::Slotcore.command_line();
    let mut command = Command::new(&line[0]);
    command.args(&line[1..]).arg("check-aof").args(options).arg(dir.join(MANIFEST)).output().expect("the tool runs")
}

fn copy(dir: &Path, number: u32) -> Option<String> {
    fs::read_to_string(dir.join(format!("{INCREMENT}.{number}.dropped"))).ok()
}

#[test]
fn the_tool_and_the_start_keep_what_they_cut_off_unless_it_is_one_torn_record() {
    for (rest, needs_copy) in [
        (format!("?{SET}{SET}"), true),
        (format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$9999\r\n1\r\n{SET}{SET}"), true),
        (format!("{MULTI}{SET}*1\r\n$4\r\nPING\r\n{SET}"), true),
        (SET[..20].to_owned(), false),
        ("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$99\r\nlist:\r\n* one\r\n*2 two".to_owned(), false),
        (format!("{MULTI}{SET}{SET}{}", &SET[..20]), false),
    ] {
        for is_tool in [true, false] {
            let dir = fresh_dir();
            // The second copy must not replace the first.
            for number in 1..=2 {
                write_files(&dir, &format!("{SET}{rest}"));
                let said = if is_tool {
                    String::from_utf8_lossy(&check_aof(&dir, &["--fix"]).stdout).into_owned()
                } else {
                    let args = ["--dir", text(&dir), "--appendonly", "yes", "--aof-load-corrupt-tail-max-size", "1000"];
                    let server = Server::slotcore(&args);
                    wait_until_loaded(&server);
                    server.log()
                };
                assert_eq!(copy(&dir, number), needs_copy.then(|| rest.clone()), "{said}");
                assert_eq!(said.contains(&format!("{INCREMENT}.{number}.dropped")), needs_copy, "{said}");
                assert!(!contains(dir.join(INCREMENT), &format!("{SET}{rest}")), "{said}");
            }
            fs::remove_dir_all(dir).expect("the folder");
        }
    }
}

#[test]
fn without_room_for_the_copy_the_tool_cuts_only_with_force() {
    if !small_disk::can_be_mounted("without_room_for_the_copy_the_tool_cuts_only_with_force") {
        return;
    }
    let holder = Server::start_on_small_disk(Kind::Slotcore, 1 << 20, &[]);
    let dir = small_disk::seen_by(holder.pid(), &holder.dir);
    let (kept, later) = (format!("#TS:4\r\n{SET}"), SET.repeat(25_000));
    for (options, rest) in [(&["--fix"][..], "?"), (&["--truncate-to-timestamp", "5"], "#TS:6\r\n")] {
        let commands = format!("{kept}{rest}{later}");
        write_files(&dir, &commands);
        let refused = check_aof(&dir, options);
        assert!(
            !refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("--force"),
            "{refused:?}"
        );
        assert!(contains(dir.join(INCREMENT), &commands) && copy(&dir, 1).is_none());
        assert!(check_aof(&dir, &[options, &["--force"]].concat()).status.success());
        assert_eq!(fs::read_to_string(dir.join(INCREMENT)).expect("the file"), kept);
    }
}

#[test]
fn going_back_to_a_timestamp_can_be_undone() {
    let dir = fresh_dir();
    let later = format!("#TS:6\r\n{SET}");
    write_files(&dir, &format!("#TS:4\r\n{SET}{later}"));
    assert!(check_aof(&dir, &["--truncate-to-timestamp", "5"]).status.success());
    assert_eq!(copy(&dir, 1), Some(later));
    fs::remove_dir_all(dir).expect("the folder");
}
