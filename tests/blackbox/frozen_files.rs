//! While a file call does not return, only the client waits whose command needs it.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::support::client::{encode, split_line};
use crate::support::server::fresh_dir;
use crate::support::{Client, Kind, Server, check, holds_within};

const LIMIT: Duration = Duration::from_secs(30);
const F_SETSIG: i32 = 10;
/// With these settings, each order is written to `nodes.conf.tmp` first.
const CLUSTER: [&str; 6] = ["--cluster-enabled", "yes", "--appendonly", "yes", "--appendfsync", "always"];

/// A lease on a file. Whoever opens the file waits until this is dropped.
struct Frozen(File);

impl Frozen {
    fn new(path: &Path) -> Frozen {
        let mut frozen = None;
        assert!(holds_within(LIMIT, || {
            frozen = Frozen::try_new(path);
            frozen.is_some()
        }));
        frozen.expect("a lease")
    }

    /// `None` if the node uses the file just now.
    fn try_new(path: &Path) -> Option<Frozen> {
        let frozen = Frozen(File::options().append(true).create(true).open(path).ok()?);
        // The usual signal would end this process.
        frozen.control(F_SETSIG, libc::SIGURG);
        let is_leased = frozen.control(libc::F_SETLEASE, libc::F_WRLCK) == 0;
        (is_leased && fs::metadata(path).ok()?.ino() == frozen.0.metadata().ok()?.ino()).then_some(frozen)
    }

    #[allow(unsafe_code)]
    fn control(&self, command: i32, argument: i32) -> i32 {
        // SAFETY: the descriptor is open, and these commands take an integer.
        unsafe { libc::fcntl(self.0.as_raw_fd(), command, argument) }
    }

    fn await_opener(&self) {
        assert!(holds_within(LIMIT, || self.control(libc::F_GETLEASE, 0) != libc::F_WRLCK), "nobody opens the file");
    }
}

fn send(server: &Server, line: &str) -> Client {
    let mut client = server.connect();
    client.send(&encode(&split_line(line)));
    client
}

/// Checks that a command succeeds only when `path` can be opened, and that `meanwhile` is answered before.
fn check_waits(server: &Server, path: &Path, line: &str, meanwhile: &[(&str, &str)]) {
    let frozen = Frozen::new(path);
    let mut client = send(server, line);
    frozen.await_opener();
    let mut other = server.connect();
    other.must("INFO");
    check(&mut other, meanwhile);
    assert!(client.read_what_is_there().is_none(), "{line}");
    drop(frozen);
    assert!(!client.read().value.is_error(), "{line}");
}

fn await_text(client: &mut Client, line: &str, text: &str) {
    assert!(holds_within(LIMIT, || String::from_utf8_lossy(&client.line(line).raw).contains(text)), "{line}: {text}");
}

/// A node with all slots, a node without any, and the id of the second.
fn two_nodes() -> (Server, Server, String) {
    let [source, target] = [(); 2].map(|()| Server::slotcore(&CLUSTER));
    let id = target.connect().must("CLUSTER MYID").text();
    let mut client = source.connect();
    client.must("CLUSTER SET-CONFIG-EPOCH 1");
    client.must("CLUSTER ADDSLOTSRANGE 0 16383");
    client.must(&format!("CLUSTER MEET 127.0.0.1 {}", target.port));
    await_text(&mut client, "CLUSTER NODES", &id);
    for node in [&source, &target] {
        await_text(&mut node.connect(), "CLUSTER INFO", "cluster_state:ok");
        node.connect().must("CLUSTER SAVECONFIG");
    }
    (source, target, id)
}

#[test]
fn an_order_is_carried_out_and_counted_once_when_it_is_stored() {
    let server = Server::slotcore(&CLUSTER);
    let path = server.dir.join("nodes.conf.tmp");
    check_waits(&server, &path, "CLUSTER ADDSLOTSRANGE 0 16383", &[("CLUSTER SLOTS", "[]")]);
    for line in ["SETSLOT 1 STABLE", "BUMPEPOCH", "SAVECONFIG", "DELSLOTS 1", "FLUSHSLOTS", "RESET HARD"] {
        check_waits(&server, &path, &format!("CLUSTER {line}"), &[]);
    }
    let mut client = server.connect();
    let stored = fs::read_to_string(server.dir.join("nodes.conf")).expect("a file");
    assert!(stored.starts_with(&client.must("CLUSTER MYID").text()));
    assert!(client.must("INFO commandstats").text().contains("cmdstat_cluster|reset:calls=1,"));
    assert_eq!(client.info_number("total_error_replies"), 0);
}

#[test]
fn orders_that_wait_together_see_each_other_and_outlast_their_clients() {
    let server = Server::slotcore(&CLUSTER);
    let frozen = Frozen::new(&server.dir.join("nodes.conf.tmp"));
    let gone = send(&server, "CLUSTER ADDSLOTS 1");
    frozen.await_opener();
    let rivals = [(); 3].map(|()| send(&server, "CLUSTER ADDSLOTS 2"));
    drop(gone);
    server.connect().must("INFO");
    drop(frozen);
    assert_eq!(rivals.map(|mut client| usize::from(client.read().value.is_error())).iter().sum::<usize>(), 2);
    await_text(&mut server.connect(), "CLUSTER NODES", " 1-2");
}

#[test]
fn no_key_is_accepted_while_the_loss_of_its_slot_is_stored() {
    let server = Server::slotcore(&CLUSTER);
    let mut client = server.connect();
    client.must("CLUSTER ADDSLOTSRANGE 0 16383");
    await_text(&mut client, "CLUSTER INFO", "cluster_state:ok");
    let _frozen = Frozen::new(&server.dir.join("nodes.conf.tmp"));
    let _waiting = send(&server, "CLUSTER FLUSHSLOTS");
    await_text(&mut client, "GET a", "CLUSTERDOWN");
    check(&mut client, &[("CLUSTER RESET x", "-ERR..."), ("SET a 1", "-CLUSTERDOWN...")]);
}

#[test]
fn a_slot_moves_when_its_claim_is_stored() {
    let (source, target, id) = two_nodes();
    let mut client = source.connect();
    client.must("SET a 1");
    let frozen = Frozen::new(&target.dir.join("nodes.conf.tmp"));
    client.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 15495 15495 NODE {id}"));
    await_text(&mut target.connect(), "CLUSTER GETSLOTMIGRATIONS", "failover-granted");
    check(&mut target.connect(), &[("GET a", "-MOVED...")]);
    client.must("SET b 1");
    drop(frozen);
    await_text(&mut client, "GET a", "MOVED");
    check(&mut target.connect(), &[("GET a", "'1'")]);
}

#[test]
fn flushall_is_answered_when_its_snapshot_is_stored() {
    // One for each flush, because the snapshot that follows a flush replaces the file that would be frozen.
    let [scripted, mut server] = [(); 2].map(|()| Server::slotcore(&["--save", "3600 1"]));
    let path = scripted.dir.join("dump.rdb");
    check_waits(&scripted, &path, "EVAL \"return redis.call('FLUSHALL')\" 0", &[("SET old 1", "+OK")]);
    check(&mut server.connect(), &[("SET old 1", "+OK"), ("SAVE", "+OK")]);
    let frozen = Frozen::new(&server.dir.join("dump.rdb"));
    let mut flusher = send(&server, "FLUSHALL");
    frozen.await_opener();
    let mut client = server.connect();
    await_text(&mut client, "DBSIZE", ":0");
    client.must("SET new 1");
    assert!(flusher.read_what_is_there().is_none());
    drop(frozen);
    assert_eq!(flusher.read().raw, b"+OK\r\n");
    server.signal(Signal::SIGKILL);
    server.wait_for_exit();
    server.restart();
    await_text(&mut server.connect(), "PING", "PONG");
    check(&mut server.connect(), &[("EXISTS old", ":0")]);
}

#[test]
fn a_replica_acknowledges_flushall_when_its_snapshot_is_stored() {
    let primary = Server::slotcore(&["--repl-diskless-sync-delay", "0"]);
    let replica = Server::slotcore(&["--save", "3600 1"]);
    replica.connect().must(&format!("REPLICAOF 127.0.0.1 {}", primary.port));
    let mut client = primary.connect();
    check(&mut client, &[("SET a 1", "+OK"), ("WAIT 1 0", ":1")]);
    let frozen = Frozen::new(&replica.dir.join("dump.rdb"));
    check(&mut client, &[("FLUSHALL", "+OK"), ("SET b 1", "+OK")]);
    await_text(&mut replica.connect(), "EXISTS b", ":1");
    check(&mut client, &[("WAIT 1 50", ":0")]);
    drop(frozen);
    check(&mut client, &[("WAIT 1 0", ":1")]);
}

#[test]
fn the_files_of_settings_and_users_stop_no_other_client() {
    let folder = fresh_dir();
    let [settings, users] = ["node.conf", "users.acl"].map(|name| folder.join(name));
    fs::write(&users, "user new on\n").expect("a file");
    fs::write(&settings, format!("aclfile {}\n", users.display())).expect("a file");
    let server = Server::start_with_file(Kind::Slotcore, &settings, &[]);
    check_waits(&server, &settings, "CONFIG REWRITE", &[("ACL DELUSER new", ":1")]);
    check_waits(&server, &users, "ACL LOAD", &[("ACL DELUSER new", ":0")]);
    check(&mut server.connect(), &[("ACL DELUSER new", ":1")]);
    fs::remove_dir_all(folder).expect("a folder");
}
