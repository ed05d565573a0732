//! Snapshots have all the data or are not made: while data are loaded, where loading has failed, and beside a rewrite.

use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::cluster_one_node::own_all_slots;
use crate::support::{Client, Server, holds_within, kinds};

const LIMIT: Duration = Duration::from_secs(30);
const KEYS: i64 = 5000;
const ARGS: [&str; 4] = ["--save", "3600 1", "--enable-debug-command", "yes"];

fn is_loading(server: &Server) -> bool {
    server.try_connect().is_ok_and(|mut client| client.info("loading").as_deref() == Some("1"))
}

fn file_of(server: &Server) -> Vec<u8> {
    fs::read(server.dir.join("dump.rdb")).expect("a snapshot")
}

/// Waits until the client's request is being run.
fn wait_until_asked(client: &mut Client, command: &str) {
    let is_asked = || client.must("CLIENT LIST").text().contains(&format!(" cmd={command}"));
    assert!(holds_within(LIMIT, is_asked), "{command} does not arrive");
}

#[test]
fn a_node_that_ends_while_it_loads_leaves_its_file_alone() {
    let slow = ["--key-load-delay", "2000", "--loading-process-events-interval-bytes", "1024"];
    for kind in kinds() {
        let mut server = Server::start(kind, &[&ARGS[..], &slow].concat());
        server.connect().must(&format!("DEBUG POPULATE {KEYS}"));
        server.connect().must("SAVE");
        let file = file_of(&server);
        server.signal(Signal::SIGKILL);
        server.wait_for_exit();
        for line in [Some("SHUTDOWN"), Some("SHUTDOWN SAVE"), None] {
            server.restart();
            assert!(holds_within(LIMIT, || is_loading(&server)), "it never loads");
            match line {
                Some(line) => server.connect().send(format!("{line}\r\n").as_bytes()),
                None => server.signal(Signal::SIGTERM),
            }
            assert!(server.wait_for_exit().success());
            assert!(file_of(&server) == file, "{kind:?}, {line:?}: it is another file");
        }
    }
}

#[test]
fn what_was_loaded_in_part_is_not_written_over_the_file() {
    let mut server = Server::slotcore(&ARGS);
    let mut client = server.connect();
    client.must(&format!("DEBUG POPULATE {KEYS}"));
    client.must("SAVE");
    let mut damaged = file_of(&server);
    damaged.truncate(damaged.len() / 2);
    fs::write(server.dir.join("dump.rdb"), &damaged).expect("the file can be written");
    assert!(client.line("DEBUG RELOAD NOSAVE").is_error());
    for line in ["SAVE", "BGSAVE", "BGSAVE SCHEDULE", "BGREWRITEAOF"] {
        let refused = client.line(line).to_string();
        assert!(refused.starts_with("-ERR The data could not be loaded completely"), "{line}: {refused}");
    }
    // Who asks for a file must hear that there is none.
    let refused = "-ERR Errors trying to SHUTDOWN. Check logs.";
    assert_eq!(client.line("SHUTDOWN SAVE").to_string(), refused);
    client.send(b"SHUTDOWN\r\n");
    assert!(client.is_closed() && server.wait_for_exit().success());
    assert!(file_of(&server) == damaged, "it is another file");
}

#[test]
fn who_removes_what_was_loaded_in_part_may_save_again() {
    let server = Server::slotcore(&ARGS);
    let mut client = server.connect();
    fs::write(server.dir.join("dump.rdb"), "REDIS0010 and no more").expect("the file can be written");
    assert!(client.line("DEBUG RELOAD NOSAVE").is_error());
    assert!(client.line("SAVE").is_error());
    client.must("FLUSHALL");
    assert!(holds_within(LIMIT, || client.line("SAVE").to_string() == "+OK"));
}

#[test]
fn who_saves_or_loads_again_during_a_rewrite_is_answered_after_it() {
    for (line, command) in [("SAVE", "save"), ("DEBUG RELOAD", "debug"), ("DEBUG LOADAOF", "debug")] {
        let server = Server::slotcore(&["--appendonly", "yes", "--enable-debug-command", "yes"]);
        let (mut client, mut other) = (server.connect(), server.connect());
        client.must("DEBUG POPULATE 20");
        // It comes to no end.
        client.must("CONFIG SET rdb-key-save-delay 10000000");
        client.must("BGREWRITEAOF");
        // Until its snapshot has begun, a rewrite gives way to the command.
        assert!(holds_within(LIMIT, || server.log().contains("append only file rewriting started")));
        client.must("SET new key");
        other.send(format!("{line}\r\n").as_bytes());
        wait_until_asked(&mut client, command);
        assert_eq!(client.info_number("aof_rewrite_in_progress"), 1);
        client.must("CONFIG SET rdb-key-save-delay 0");
        assert_eq!(other.read().to_string(), "+OK", "{line}");
        assert_eq!(client.must("DBSIZE").integer(), 21, "{line}");
    }
}

/// What changes while the cores come to the cut one after the other stands behind it in every log and file.
#[test]
fn a_library_that_comes_after_the_cut_is_not_in_the_file() {
    let server = Server::slotcore(&[&ARGS[..], &["--cores", "2", "--rdbcompression", "no"]].concat());
    // On both cores.
    let mut clients: Vec<Client> = (0..4).map(|_| server.connect()).collect();
    for round in 0..8 {
        let [sleeper, saver, loader] = [0, 1, 2].map(|number| (round + number) % 4);
        clients[sleeper].send(b"DEBUG SLEEP 0.2\r\n");
        clients[saver].send(b"BGSAVE\r\n");
        // The file is opened at the cut of core 0.
        let begins = |name: &str| name.starts_with("temp-") || name == "dump.rdb";
        let names = || {
            fs::read_dir(&server.dir).expect("a folder").filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        };
        assert!(holds_within(LIMIT, || names().any(|name| begins(&name))), "no snapshot begins");
        let code = format!("#!lua name=lib{round}\nredis.register_function('f{round}', function() end)");
        assert!(!clients[loader].cmd(&["FUNCTION", "LOAD", &code]).is_error());
        assert_eq!(clients[saver].read().to_string(), "+Background saving started");
        assert_eq!(clients[sleeper].read().to_string(), "+OK");
        assert!(holds_within(LIMIT, || clients[saver].info_number("rdb_bgsave_in_progress") == 0));
        let file = file_of(&server);
        let has =
            |number: usize| file.windows(16).any(|part| part.starts_with(format!("name=lib{number}\n").as_bytes()));
        assert!(!has(round) && (round == 0 || has(round - 1)), "round {round}");
        fs::remove_file(server.dir.join("dump.rdb")).expect("the file can be removed");
    }
}

#[test]
fn a_node_that_ends_before_it_loads_again_saves_its_data() {
    let mut server = Server::slotcore(&ARGS);
    let (mut client, mut other) = (server.connect(), server.connect());
    client.must("MSET a 1 b 2");
    client.must("CONFIG SET rdb-key-save-delay 10000000");
    other.send(b"DEBUG RELOAD\r\n");
    assert!(holds_within(LIMIT, || is_loading(&server) || client.line("GET a").to_string().starts_with("-LOADING")));
    // The snapshot that was to be loaded is given up, and the last one begins.
    client.send(b"CONFIG SET rdb-key-save-delay 0\r\nSHUTDOWN\r\n");
    assert!(server.wait_for_exit().success());
    server.restart();
    assert!(holds_within(LIMIT, || server.connect().line("DBSIZE").to_string() == ":2"), "{}", server.log());
}

/// As in Redis, which runs nothing beside SAVE.
#[test]
fn a_node_that_ends_without_saving_lets_save_end_first() {
    for kind in kinds() {
        let mut server = Server::start(kind, &["--save", ""]);
        let mut client = server.connect();
        client.pipeline(&(0..500).map(|number| format!("SET key:{number} value")).collect::<Vec<_>>());
        client.send(b"SAVE\r\nSHUTDOWN NOSAVE\r\n");
        assert!(server.wait_for_exit().success());
        server.restart();
        assert!(holds_within(LIMIT, || server.connect().line("DBSIZE").to_string() == ":500"), "{kind:?}");
    }
}

#[test]
fn a_node_that_ends_without_saving_lets_another_client_s_save_end_first() {
    let mut server = Server::slotcore(&["--save", "", "--enable-debug-command", "yes"]);
    let (mut client, mut saver, mut ender) = (server.connect(), server.connect(), server.connect());
    client.must("MSET a 1 b 2");
    client.must("CONFIG SET rdb-key-save-delay 10000000");
    saver.send(b"SAVE\r\n");
    assert!(holds_within(LIMIT, || client.info_number("rdb_bgsave_in_progress") == 1));
    ender.send(b"SHUTDOWN NOSAVE\r\n");
    assert!(holds_within(LIMIT, || client.line("SHUTDOWN ABORT").to_string() == "+OK"));
    assert_eq!(ender.read().to_string(), "-ERR Errors trying to SHUTDOWN. Check logs.");
    ender.send(b"SHUTDOWN NOSAVE\r\n");
    client.must("CONFIG SET rdb-key-save-delay 0");
    assert!(server.wait_for_exit().success());
    server.restart();
    assert!(holds_within(LIMIT, || server.connect().line("DBSIZE").to_string() == ":2"), "{}", server.log());
}

/// Each core's keys, from a connection of each core.
#[test]
fn a_file_has_what_its_client_has_sent_before() {
    let args = ["--cores", "2", "--core-ports", "yes", "--cluster-enabled", "yes"];
    for line in ["SAVE", "BGSAVE", "SHUTDOWN SAVE", "DEBUG RELOAD"] {
        for core in 0..2 {
            let mut server = Server::slotcore(&[&ARGS[2..], &args, &["--save", ""]].concat());
            own_all_slots(&mut server.connect());
            let address = format!("127.0.0.1:{}", server.port + 100 + core);
            let mut client = Client::connect(&address).expect("a core's port");
            let mut lines: Vec<String> = (0..60).map(|number| format!("SET key:{number} value")).collect();
            lines.push(line.to_owned());
            client.send(format!("{}\r\n", lines.join("\r\n")).as_bytes());
            if line.starts_with("SHUTDOWN") {
                assert!(server.wait_for_exit().success());
            } else {
                assert!((0..lines.len()).all(|_| !client.read().is_error()), "{line}");
                assert!(holds_within(LIMIT, || client.info_number("rdb_bgsave_in_progress") == 0));
                server.signal(Signal::SIGKILL);
                server.wait_for_exit();
            }
            server.restart();
            let has_all = || server.connect().line("DBSIZE").to_string() == ":60";
            assert!(holds_within(LIMIT, has_all), "{line}, core {core}: {}", server.connect().line("DBSIZE"));
        }
    }
}

/// A snapshot that searched for each node from the first one would take 10^11 steps, and never answer in time.
#[test]
fn a_list_of_very_many_nodes_is_saved() {
    let server = Server::slotcore(&["--enable-debug-command", "yes", "--list-max-listpack-size", "1"]);
    let mut client = server.connect();
    let push = format!("RPUSH list{}", " job".repeat(5000));
    (0..100).for_each(|_| _ = client.must(&push));
    client.must("DEBUG RELOAD");
    assert_eq!(client.must("LLEN list").integer(), 500_000);
}
