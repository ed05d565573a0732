//! DEBUG RESTART.

use std::fs;

use crate::cluster::nodes::LIMIT;
use crate::support::client::encode;
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, holds_within};

/// Restarts the node, and waits until it has loaded its data. Each connection first sends `login`.
fn restart(server: &Server, login: &[&str]) {
    let mut client = server.connect();
    client.pipeline(login);
    let run_id = client.info("run_id");
    client.send(&encode(&["DEBUG", "RESTART", "1"]));
    assert_eq!(client.read_until_closed(), b"");
    let is_back = || {
        let Ok(mut client) = server.try_connect() else { return false };
        let answers = client.try_send(&encode(&["PING"])).is_ok() && client.try_read().is_ok();
        answers && {
            client.pipeline(login);
            client.info("run_id") != run_id && client.info_number("loading") == 0
        }
    };
    assert!(holds_within(LIMIT, is_back), "{}", server.log());
}

#[test]
fn a_restart_keeps_the_process_the_settings_and_what_a_shutdown_saves() {
    let folder = fresh_dir();
    let file = folder.join("node.conf");
    fs::write(&file, "enable-debug-command yes\n").expect("a configuration file");
    let mut server = Server::start_with_file(Kind::Slotcore, &file, &["--save", "3600 1"]);
    let mut client = server.connect();
    client.must("SET key value");
    client.must("CONFIG SET maxmemory-samples 7");
    // The second restart is that of a process that has been restarted.
    for _ in 0..2 {
        restart(&server, &[]);
        let mut client = server.connect();
        assert_eq!(client.info_number("process_id"), i64::from(server.pid()));
        assert_eq!(client.must("GET key").text(), "value");
        assert_eq!(client.must("CONFIG GET maxmemory-samples").items()[1].text(), "7");
    }
    assert!(server.stop().success());
    fs::remove_dir_all(folder).expect("the folder");
}

#[test]
fn a_restart_reads_the_configuration_from_standard_input_again() {
    let pipe = r#"printf 'requirepass secret\nenable-debug-command yes\n' > input && exec "$@" - < input"#;
    let server = Server::slotcore_behind(&["sh", "-c", pipe, "sh"], &[]);
    restart(&server, &["AUTH secret"]);
    assert!(server.connect().line("GET key").to_string().starts_with("-NOAUTH"));
}

#[test]
fn a_restart_that_cannot_save_or_wait_is_refused() {
    let server = Server::slotcore(&["--enable-debug-command", "yes", "--save", "3600 1"]);
    let mut client = server.connect();
    assert!(client.line("DEBUG RESTART soon").to_string().contains("not an integer"));
    let replies = client.pipeline(&["MULTI", "DEBUG RESTART", "EXEC"]);
    assert!(replies[2].value.items()[0].to_string().contains("within a transaction"));
    let run_id = client.info("run_id");
    fs::create_dir(server.dir.join("dump.rdb")).expect("a folder in the snapshot's place");
    assert_eq!(client.line("DEBUG RESTART").to_string(), "-ERR Errors trying to SHUTDOWN. Check logs.");
    assert_eq!(client.info("run_id"), run_id);
}
