//! The node as a service: what Debian's redis-server.service, redis.conf and rule of logrotate count on, and the names of Redis's programs.

mod log;
mod manual_page;

use std::fs;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getsid};

use crate::support::confine::end_at_system_calls;
use crate::support::ports::free_port;
use crate::support::server::fresh_dir;
use crate::support::{Client, Kind, Server, check, holds_within, kinds, uninterrupted};

const LIMIT: Duration = Duration::from_secs(20);

/// What `SystemCallFilter=~ @privileged @resources` forbids and a server could want.
const FORBIDDEN: &[libc::c_long] = &[
    libc::SYS_setpriority,
    libc::SYS_setrlimit,
    libc::SYS_ioprio_set,
    libc::SYS_sched_setaffinity,
    libc::SYS_sched_setattr,
    libc::SYS_sched_setparam,
    libc::SYS_sched_setscheduler,
    libc::SYS_mbind,
    libc::SYS_set_mempolicy,
    libc::SYS_move_pages,
    libc::SYS_fchown,
    libc::SYS_fchownat,
    libc::SYS_setuid,
    libc::SYS_setgroups,
    libc::SYS_capset,
    libc::SYS_chroot,
    libc::SYS_clock_settime,
];

/// A process that this test has started; dropped, it is killed.
struct Started(Child);

impl Drop for Started {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A socket that stands for systemd's, and what it has heard.
struct Systemd {
    socket: UnixDatagram,
    heard: String,
}

impl Systemd {
    fn listen(address: &SocketAddr) -> Systemd {
        let socket = UnixDatagram::bind_addr(address).expect("a socket");
        socket.set_read_timeout(Some(LIMIT)).expect("a limit");
        Systemd { socket, heard: String::new() }
    }

    fn hears(&mut self, line: &str) {
        let mut message = [0; 4096];
        while !self.heard.lines().any(|heard| heard == line) {
            let length = uninterrupted(|| self.socket.recv(&mut message))
                .unwrap_or_else(|_| panic!("no {line} in: {}", self.heard));
            self.heard += str::from_utf8(&message[..length]).expect("text");
            self.heard += "\n";
        }
    }
}

fn connect(port: u16) -> Client {
    let mut client = None;
    let answers = holds_within(LIMIT, || {
        client = Client::connect(&format!("127.0.0.1:{port}")).ok();
        client.as_mut().is_some_and(|client| client.try_send(b"PING\r\n").is_ok() && client.try_read().is_ok())
    });
    assert!(answers, "nobody answers on {port}");
    client.expect("a connection")
}

fn command(kind: Kind, port: u16, dir: &Path, line: &str) -> Command {
    let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    let mut command = Server::command(kind, None, port, dir, &words);
    command.stdout(Stdio::null()).env_remove("NOTIFY_SOCKET").env_remove("UPSTART_JOB");
    command
}

#[test]
fn a_service_under_debians_unit_starts_saves_rotates_and_stops() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let (dir, port) = (fresh_dir(), free_port());
    let log = dir.join("redis-server.log");
    for round in 0..2 {
        let name = format!("slotcore-test-{}-{port}-{round}", std::process::id());
        let mut systemd = Systemd::listen(&SocketAddr::from_abstract_name(&name).expect("an address"));
        let line = "--daemonize yes --pidfile redis.pid --logfile redis-server.log --server-cpulist 0 --supervised systemd --daemonize no";
        let mut command = command(Kind::Slotcore, port, &dir, line);
        command.env("NOTIFY_SOCKET", format!("@{name}"));
        end_at_system_calls(&mut command, FORBIDDEN);
        let mut node = Started(command.spawn().expect("the program starts"));
        systemd.hears("READY=1");
        assert_eq!(systemd.heard.contains("STATUS=Loading data: "), round == 1, "{}", systemd.heard);
        let mut client = connect(port);
        assert_eq!(fs::read_to_string(dir.join("redis.pid")).expect("a pidfile"), format!("{}\n", node.0.id()));
        assert_eq!(client.info("process_supervised").as_deref(), Some("systemd"));
        assert_eq!(client.must("DBSIZE").to_string(), format!(":{round}"));
        check(&mut client, &[("SET a 1", "+OK")]);
        fs::rename(&log, dir.join("redis-server.log.1")).expect("the log can be renamed");
        check(&mut client, &[("SAVE", "+OK")]);
        assert!(holds_within(LIMIT, || fs::read_to_string(&log).is_ok_and(|new| new.contains("DB saved on disk"))));
        let stop = || kill(Pid::from_raw(node.0.id().cast_signed()), Signal::SIGTERM).expect("a signal");
        let snapshot = dir.join("dump.rdb");
        fs::rename(&snapshot, dir.join("kept"))
            .and_then(|()| fs::create_dir(&snapshot))
            .expect("a folder in its place");
        stop();
        systemd.hears("STATUS=Errors trying to shut down the server, check the logs");
        fs::remove_dir(&snapshot).expect("the folder can be removed");
        stop();
        systemd.hears("STOPPING=1");
        assert!(node.0.wait().expect("a status").success());
        assert!(!dir.join("redis.pid").exists());
    }
    fs::remove_dir_all(&dir).expect("the folder can be removed");
}

#[test]
fn daemonize_returns_at_once_and_the_node_goes_on_in_a_session_of_its_own() {
    for kind in kinds() {
        let (dir, port) = (fresh_dir(), free_port());
        let status = command(kind, port, &dir, "--daemonize yes --pidfile redis.pid --dir /nowhere").status();
        assert_eq!(
            status.expect("a status").code(),
            Some(1),
            "{kind:?}: what is wrong with the settings is said first"
        );
        let mut command = command(kind, port, &dir, "--daemonize yes --pidfile redis.pid");
        assert!(command.status().expect("a status").success(), "{kind:?}");
        let mut client = connect(port);
        let pid = Pid::from_raw(client.info_number("process_id").try_into().expect("a pid"));
        assert_eq!(fs::read_to_string(dir.join("redis.pid")).expect("a pidfile"), format!("{pid}\n"));
        assert_eq!(getsid(Some(pid)), Ok(pid), "{kind:?}");
        for stream in 0..3 {
            let target = fs::read_link(format!("/proc/{pid}/fd/{stream}")).expect("a stream");
            assert_eq!(target, Path::new("/dev/null"), "{kind:?}: {stream}");
        }
        client.send(b"SHUTDOWN NOSAVE\r\n");
        assert!(client.is_closed());
        assert!(holds_within(LIMIT, || !dir.join("redis.pid").exists()), "{kind:?}");
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

#[test]
fn a_second_interrupt_ends_a_node_that_still_saves() {
    for kind in kinds() {
        for first in [Signal::SIGTERM, Signal::SIGINT] {
            let mut server = Server::start(kind, &["--save", "3600 1000000", "--rdb-key-save-delay", "10000000"]);
            check(&mut server.connect(), &[("SET a 1", "+OK"), ("SET b 1", "+OK"), ("SET c 1", "+OK")]);
            server.signal(first);
            assert!(holds_within(LIMIT, || server.log().contains("Saving the final RDB snapshot")), "{kind:?}");
            server.signal(Signal::SIGINT);
            assert_eq!(server.wait_for_exit().code(), Some(1), "{kind:?} after {first}: {}", server.log());
            assert!(!server.dir.join("dump.rdb").exists(), "{kind:?}");
        }
    }
}

#[test]
fn upstart_is_told_by_a_stop_and_a_node_without_supervisor_goes_on() {
    for kind in kinds() {
        let (dir, port) = (fresh_dir(), free_port());
        let mut stopped = command(kind, port, &dir, "--supervised auto --daemonize yes");
        let node = Started(stopped.env("UPSTART_JOB", "redis").spawn().expect("the program starts"));
        let pid = Pid::from_raw(node.0.id().cast_signed());
        let stat = || fs::read_to_string(format!("/proc/{pid}/stat")).expect("the process");
        assert!(holds_within(LIMIT, || stat().contains(") T ")), "{kind:?}: {}", stat());
        kill(pid, Signal::SIGCONT).expect("a signal");
        assert_eq!(connect(port).info("process_supervised").as_deref(), Some("upstart"), "{kind:?}");
        drop(node);
        let _node = Started(command(kind, port, &dir, "--supervised systemd").spawn().expect("the program starts"));
        assert_eq!(connect(port).info("process_supervised").as_deref(), Some("no"), "{kind:?}");
        fs::remove_dir_all(&dir).expect("the folder can be removed");
    }
}

#[test]
fn a_link_named_as_a_program_of_redis_is_that_program_or_an_error() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let mut server = Server::slotcore(&[]);
    check(&mut server.connect(), &[("SET a 1", "+OK"), ("SAVE", "+OK")]);
    server.stop();
    for (name, word, succeeds, says) in [
        ("redis-sentinel", "sentinel.conf", false, "slotcore has no Sentinel mode"),
        ("redis-server", "--version", true, "Redis server v=8.8.0 sha="),
        ("valkey-server", "--version", true, "Redis server v=8.8.0 sha="),
        ("slotcore", "--version", true, concat!("slotcore v=", env!("CARGO_PKG_VERSION"))),
        ("slotcore", "--version", true, concat!(" sha=", env!("BUILD_COMMIT"))),
        ("slotcore", "help", true, "Usage: slotcore"),
        ("slotcore", "--sentinel", false, "slotcore has no Sentinel mode"),
        ("/usr/bin/redis-check-rdb", "dump.rdb", true, "RDB file dump.rdb is OK"),
        ("redis-check-rdb", "output.log", false, "RDB file output.log is not sane"),
        ("redis-check-aof", "nothing.manifest", false, "Cannot open nothing.manifest"),
    ] {
        let mut command = Command::new(&Kind::Slotcore.command_line()[0]);
        let output = command.arg0(name).arg(word).current_dir(&server.dir).output().expect("the program runs");
        let said = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert_eq!(output.status.code(), Some(i32::from(!succeeds)), "{name} {word}: {said}");
        assert!(said.contains(says), "{name} {word}: {said}");
    }
}
