//! Nodes with `cluster-discovery` form a cluster. In tests/clusters/discovery.rs they also replace those who are gone.

mod resizing;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use crate::support::ports::free_port;
use crate::support::server::fresh_dir;
use crate::support::{Client, Kind, Server, holds_within};

/// Three looks, and what nodes tell each other; on a loaded machine.
const FORM_LIMIT: Duration = Duration::from_secs(60);
/// The node timeout, the time for which a node must have been gone, and the same again.
const REPLACE_LIMIT: Duration = Duration::from_secs(90);

/// A node at a port that others were told of before it started; dropped, it is killed and its folder removed.
struct Node {
    child: Child,
    port: u16,
    dir: PathBuf,
}

impl Node {
    /// A node that has no CONFIG command, as with many files that harden a node.
    fn start(port: u16, hosts: &str) -> Node {
        Node::start_with(port, hosts, &["--rename-command", "CONFIG", ""])
    }

    fn start_with(port: u16, hosts: &str, more: &[&str]) -> Node {
        let dir = fresh_dir();
        let words = [
            ["--cluster-enabled", "yes"],
            ["--cluster-node-timeout", "3000"],
            ["--cluster-discovery", hosts],
            ["--requirepass", "secret"],
            ["--masterauth", "secret"],
            ["--repl-diskless-sync-delay", "0"],
            ["--cores", "1"],
            ["--save", ""],
        ];
        let words: Vec<String> = words.concat().into_iter().chain(more.iter().copied()).map(str::to_owned).collect();
        let mut command = Server::command(Kind::Slotcore, None, port, &dir, &words);
        let log = std::fs::File::create(dir.join("output.log")).expect("a log file");
        let child = command.stdout(log).stderr(Stdio::null()).spawn().expect("the node starts");
        Node { child, port, dir }
    }

    fn ask(&self, line: &str) -> Option<String> {
        let mut client = Client::connect(&format!("127.0.0.1:{}", self.port)).ok()?;
        client.cmd(&["AUTH", "secret"]);
        let reply = client.line(line);
        (!reply.is_error()).then(|| reply.text())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.dir.join("output.log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- node {} ---\n{}\n---", self.port, lines[lines.len().saturating_sub(25)..].join("\n"));
        }
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// What is wrong; `None` when all nodes say that the cluster is ok and has just them, and every primary with slots has one replica.
fn disorder(nodes: &[&Node]) -> Option<String> {
    for node in nodes {
        let (Some(info), Some(lines)) = (node.ask("CLUSTER INFO"), node.ask("CLUSTER NODES")) else {
            return Some(format!("{} does not answer", node.port));
        };
        if !info.contains("cluster_state:ok") {
            return Some(format!("{}: {info}", node.port));
        }
        let mut replicas: BTreeMap<&str, usize> = BTreeMap::new();
        let mut known = 0;
        for line in lines.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            known += 1;
            if ["fail", "handshake", "noaddr"].iter().any(|flag| words[2].contains(flag)) || words[7] != "connected" {
                return Some(format!("{}: {line}", node.port));
            }
            match (words[2].contains("slave"), words.len() > 8) {
                (true, _) => *replicas.entry(words[3]).or_default() += 1,
                (false, true) => drop(replicas.entry(words[0]).or_default()),
                (false, false) => return Some(format!("{}: {line} is idle", node.port)),
            }
        }
        if known != nodes.len() || replicas.len() != nodes.len() / 2 || replicas.values().any(|count| *count != 1) {
            return Some(format!("{}: {known} nodes, replicas {replicas:?}", node.port));
        }
    }
    None
}

fn must_be_in_order(nodes: &[&Node], limit: Duration, what: &str) {
    let mut last = None;
    let ok = holds_within(limit, || {
        std::thread::sleep(Duration::from_millis(200));
        last = disorder(nodes);
        last.is_none()
    });
    assert!(ok, "{what}: {last:?}");
}

fn hosts(ports: &[u16]) -> String {
    let hosts: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    format!("hosts:{}", hosts.join(","))
}

#[test]
fn nodes_with_a_password_and_without_config_form_a_cluster() {
    if !Kind::Slotcore.is_slotcore() {
        return;
    }
    let ports: Vec<u16> = (0..6).map(|_| free_port()).collect();
    let nodes: Vec<Node> = ports.iter().map(|port| Node::start(*port, &hosts(&ports))).collect();
    must_be_in_order(&nodes.iter().collect::<Vec<_>>(), FORM_LIMIT, "no cluster of six");
}
