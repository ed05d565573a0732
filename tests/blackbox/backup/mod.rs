//! `slotcore cluster backup`, `restore` and `import`, with slotcore and redis-server on either side.

mod chosen_keys;
mod files;
mod folders;
mod follow;
mod indexes;
mod newer_servers;
mod peer;
mod series;
mod set_aside;
mod targets;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use crate::admin::cluster;
use crate::support::client::{encode, split_line};
use crate::support::ports::free_port;
use crate::support::server::fresh_dir;
use crate::support::{Kind, Server, Value, holds_within};

const LIMIT: Duration = Duration::from_secs(60);
const BASE: [&str; 6] = ["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0", "--save", ""];
const LIBRARY: &str = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";

/// A temporary folder, which is removed with this value.
struct Folder(PathBuf);

impl Folder {
    fn new() -> Folder {
        Folder(fresh_dir())
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn standalone(kind: Kind, args: &[&str]) -> Server {
    Server::start(kind, &[&BASE, args].concat())
}

fn cluster_node(kind: Kind, args: &[&str]) -> Server {
    let bus = ["--cluster-enabled", "yes", "--cluster-port", &free_port().to_string()];
    standalone(kind, &[&bus, args].concat())
}

/// A cluster of three primaries, which come first, and so many replicas for each.
fn three_shards(kind: Kind, replicas: usize, args: &[&str]) -> Vec<Server> {
    let servers: Vec<Server> = (0..3 * (replicas + 1)).map(|_| cluster_node(kind, args)).collect();
    let (addresses, replicas) = (servers.iter().map(Server::address).collect::<Vec<_>>(), replicas.to_string());
    let words = ["create", "--yes", "--replicas", &replicas].into_iter().chain(addresses.iter().map(String::as_str));
    cluster(&words.collect::<Vec<_>>()).must(0, &[]);
    servers
}

/// Sends each command to all servers, of which exactly one must accept it.
fn write<S: AsRef<str>>(servers: &[Server], lines: &[S]) {
    let mut accepted = 0;
    for server in servers {
        accepted += server.connect().pipeline(lines).iter().filter(|reply| !reply.value.is_error()).count();
    }
    assert_eq!(accepted, lines.len(), "{}, ...", lines[0].as_ref());
}

/// Writes `7 * count` keys of all types, with large and small encodings, and a library.
fn fill(servers: &[Server], count: usize) {
    let mut lines = Vec::new();
    for n in 0..count {
        let many: String = (0..if n % 50 == 0 { 600 } else { 2 }).map(|item| format!(" {item} e{item}")).collect();
        lines.extend([
            format!("SET text:{n} {}", "v".repeat(n % 100 + 1)),
            format!("SET {n} {n} EX 5000"),
            format!("RPUSH list:{n}{many}"),
            format!("SADD set:{n}{many}"),
            format!("HSET hash:{n}{many}"),
            format!("ZADD sorted:{n}{many}"),
            format!("XADD stream:{n} 1-1 field {n}"),
            format!("XGROUP CREATE stream:{n} group 0"),
            format!("XREADGROUP GROUP group consumer STREAMS stream:{n} >"),
        ]);
    }
    write(servers, &lines);
    for server in servers {
        server.connect().cmd(&["FUNCTION", "LOAD", LIBRARY]);
    }
}

/// For each key of database 0: the digest of its value, and its expiry.
fn contents(primaries: &[Server]) -> BTreeMap<Vec<u8>, String> {
    let mut all = BTreeMap::new();
    for server in primaries {
        let mut client = server.connect();
        let keys = client.must("KEYS *");
        for keys in keys.items().chunks(500) {
            for key in keys.iter().map(Value::bytes) {
                let requests = ["DEBUG DIGEST-VALUE", "PEXPIRETIME"]
                    .map(|line| encode(&[split_line(line), vec![key.to_vec()]].concat()));
                client.send(&requests.concat());
            }
            for key in keys {
                let state = format!("{} {}", client.read().value, client.read().value);
                assert!(all.insert(key.bytes().to_vec(), state).is_none(), "{key} is on two nodes");
            }
        }
    }
    all
}

fn assert_equal(source: &[Server], target: &[Server]) {
    let (expected, found) = (contents(source), contents(target));
    for (key, state) in &expected {
        assert_eq!(found.get(key), Some(state), "{}", key.escape_ascii());
    }
    assert_eq!(found.len(), expected.len());
}

fn wait_for(what: &str, condition: impl FnMut() -> bool) {
    assert!(holds_within(LIMIT, condition), "{what}");
}

fn node_id(server: &Server) -> String {
    server.connect().must("CLUSTER MYID").text()
}
