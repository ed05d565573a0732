//! A node whose core 0 is stuck in a system call. Redis has one thread, so these tests are of slotcore alone.

use std::fs::{self, File, OpenOptions};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::support::client::encode;
use crate::support::ports::free_port;
use crate::support::server::fresh_dir;
use crate::support::{Client, Kind, Server, holds_within};

const LIMIT: Duration = Duration::from_secs(60);

/// A node with two cores. For CONFIG REWRITE in a transaction, core 0 itself reads the configuration file,
/// which a test replaces with a pipe.
struct Node {
    server: Server,
    file: PathBuf,
}

impl Node {
    fn start(directives: &str) -> Node {
        let file = fresh_dir().join("node.conf");
        fs::write(&file, directives).unwrap();
        // With spread slots, the transaction would stop the other core too.
        Node { server: Server::start_with_file(Kind::Slotcore, &file, &["--cores", "2", "--active-cores", "1"]), file }
    }

    /// Makes core 0 block until the returned end of a pipe is dropped.
    fn block_first_core(&self, admin: &mut Client) -> File {
        fs::remove_file(&self.file).unwrap();
        nix::unistd::mkfifo(&self.file, nix::sys::stat::Mode::S_IRWXU).unwrap();
        admin.must("MULTI");
        admin.must("CONFIG REWRITE");
        admin.send(&encode(&["EXEC"]));
        let mut writer = None;
        // This succeeds only when the pipe has a reader.
        assert!(holds_within(LIMIT, || {
            writer = OpenOptions::new().write(true).custom_flags(libc::O_NONBLOCK).open(&self.file).ok();
            writer.is_some()
        }));
        writer.unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        _ = self.file.parent().map(fs::remove_dir_all);
    }
}

#[test]
fn clients_are_accepted_at_a_new_port_while_core_0_is_blocked() {
    let node = Node::start("");
    let (mut admin, port) = (node.server.connect(), free_port());
    admin.must(&format!("CONFIG SET port {port}"));
    let pipe = node.block_first_core(&mut admin);
    for _ in 0..3 {
        assert_eq!(Client::connect(&format!("127.0.0.1:{port}")).unwrap().must("PING").text(), "PONG");
    }
    assert!(TcpStream::connect(node.server.address()).is_err(), "the old port is closed");
    drop(pipe);
    assert_eq!(admin.read().raw, b"*1\r\n+OK\r\n");
}

#[test]
fn a_node_whose_core_0_hangs_is_neither_ready_nor_alive() {
    let check = |words: &[&str], directives: &str| {
        let node = Node::start(directives);
        let mut admin = node.server.connect();
        admin.line("AUTH secret");
        let is_healthy = || {
            let mut command = Command::new(&Kind::Slotcore.command_line()[0]);
            command.env("REDISCLI_AUTH", "secret").args(["health", &node.server.address()]).args(words);
            command.output().unwrap().status.success()
        };
        assert!(holds_within(LIMIT, is_healthy), "{words:?} {directives}");
        let _pipe = node.block_first_core(&mut admin);
        assert!(holds_within(LIMIT, || !is_healthy()), "{words:?} {directives}");
    };
    std::thread::scope(|scope| {
        for (words, directives) in [(&[][..], ""), (&["--live"], ""), (&["--live"], "requirepass secret")] {
            scope.spawn(move || check(words, directives));
        }
    });
}
