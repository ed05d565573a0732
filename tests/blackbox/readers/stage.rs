//! The nodes of a test: those that are written to, each with the replicas that may follow it.

use std::fs;
use std::time::Duration;

use super::load::Plan;
use super::requests::{LIBRARY, words};
use crate::cluster::migrate_slots::last_job;
use crate::cluster::moving::tags;
use crate::cluster::nodes::{CLUSTER, PATIENT, join, meet, wait_until_all_agree};
use crate::replication::nodes::{follow, follow_nobody, node};
use crate::support::random::Random;
use crate::support::server::fresh_dir;
use crate::support::{Kind, Reply, Server, holds_within};

pub const LIMIT: Duration = Duration::from_secs(60);
/// Hash tags of a cluster's keys.
const TAGS: usize = 6;

/// Slow scripts stand still soon.
const IMPATIENT: &[&str] = &["--busy-reply-threshold", "5"];

/// Of every node that is written to.
pub const ARGS: &[&str] = &[
    "--enable-debug-command",
    "yes",
    "--repl-diskless-sync-delay",
    "0",
    "--repl-ping-replica-period",
    "1",
    "--repl-backlog-ttl",
    "1",
];

pub struct Follower {
    pub server: Server,
    pub follows: bool,
}

/// A node that is written to.
pub struct Node {
    pub server: Server,
    pub followers: Vec<Follower>,
    /// Whether what is acknowledged is on the disk.
    pub is_safe: bool,
    pub in_cluster: bool,
}

pub struct Stage {
    pub nodes: Vec<Node>,
    pub plan: Plan,
}

impl Stage {
    /// One node, with a replica of either kind.
    pub fn alone(random: &mut Random) -> Stage {
        let node = Node::new(random, &[], &[Kind::Slotcore, Kind::Redis]);
        node.load_library();
        let plan = Plan { ports: vec![node.server.port], tags: vec![String::new()], has_flushes: false };
        Stage { nodes: vec![node], plan }
    }

    /// A cluster of two nodes with slots, and a member for each that may be its replica.
    pub fn cluster(random: &mut Random) -> Stage {
        let nodes = [(); 2].map(|()| Node::new(random, &[CLUSTER, PATIENT].concat(), &[Kind::Slotcore]));
        join(&[&nodes[0].server, &nodes[1].server]);
        nodes.iter().flat_map(|node| &node.followers).for_each(|follower| meet(&follower.server, &[&nodes[0].server]));
        nodes.iter().for_each(Node::load_library);
        let ports = nodes.iter().map(|node| node.server.port).collect();
        let plan = Plan { ports, tags: tags(0, 16383, TAGS), has_flushes: false };
        Stage { nodes: nodes.into(), plan }
    }
}

impl Stage {
    /// Waits until all nodes serve, and no slots are on their way.
    pub fn wait_until_calm(&self) {
        for node in &self.nodes {
            node.wait_for("loading", "0");
            // Requests of clients that have gone may still run.
            let is_alone = || node.ask("CLIENT LIST TYPE normal").matches(" cmd=").count() == 1;
            assert!(holds_within(LIMIT, is_alone), "clients do not go");
        }
        if self.nodes.len() > 1 {
            // Who has left says so to all: their next ping may be seconds away.
            let nodes: Vec<&Server> = self.nodes.iter().map(|node| &node.server).collect();
            let alone = self.nodes.iter().flat_map(|node| &node.followers).filter(|follower| !follower.follows);
            alone.for_each(|follower| meet(&follower.server, &nodes));
            let followers = self.nodes.iter().flat_map(|node| &node.followers).map(|follower| &follower.server);
            let servers: Vec<&Server> = self.nodes.iter().map(|node| &node.server).chain(followers).collect();
            let are_over = || {
                servers
                    .iter()
                    .all(|server| matches!(&*last_job(server, "state"), "" | "success" | "failed" | "cancelled"))
            };
            assert!(holds_within(LIMIT, are_over), "slots are on their way for ever");
            wait_until_all_agree(&servers);
        }
    }
}

impl Node {
    fn new(random: &mut Random, args: &[&str], followers: &[Kind]) -> Node {
        let is_safe = random.chance(50);
        // What CONFIG SET changes is there after a start, too.
        let file = fresh_dir().join("node.conf");
        let policy = if is_safe { "always" } else { "everysec" };
        fs::write(&file, format!("appendfsync {policy}\n")).expect("a configuration");
        let server = Server::start_with_file(Kind::Slotcore, &file, &[ARGS, IMPATIENT, args].concat());
        let in_cluster = !args.is_empty();
        // A node that is away for a moment comes back as what it was.
        let args = if in_cluster { [args, &["--cluster-replica-no-failover", "yes"]].concat() } else { Vec::new() };
        let args = [IMPATIENT, &args].concat();
        let followers = followers.iter().map(|kind| Follower { server: node(*kind, &args), follows: false });
        Node { server, followers: followers.collect(), is_safe, in_cluster }
    }

    /// Loads the library that the requests call.
    pub fn load_library(&self) {
        let mut load = words("FUNCTION LOAD REPLACE");
        load.push(LIBRARY.as_bytes().to_vec());
        let client = &mut self.server.connect();
        let is_loaded = holds_within(LIMIT, || !client.cmd(&load).is_error());
        assert!(is_loaded, "the library is not taken");
    }

    pub fn appends(&self) -> bool {
        self.ask("CONFIG GET appendonly").ends_with("'yes']")
    }

    pub fn has_reader(&self) -> bool {
        self.followers.iter().any(|follower| follower.follows) || self.appends()
    }

    /// In a cluster. It may be loading.
    pub fn id(&self) -> String {
        self.ask("CLUSTER MYID").trim_matches('\'').to_owned()
    }

    /// What the node says, once it can.
    pub fn ask(&self, line: &str) -> String {
        ask(&self.server, line)
    }

    /// Has the node do what it does not refuse.
    pub fn must(&self, line: &str) {
        let said = self.ask(line);
        assert!(!said.starts_with('-'), "{line}: {said}");
    }

    /// Waits for a field of the node's INFO.
    pub fn wait_for(&self, name: &str, value: &str) {
        let mut said = None;
        let is_so = holds_within(LIMIT, || {
            said = field(&self.server, name);
            said.as_deref() == Some(value)
        });
        assert!(is_so, "{name} does not become {value}: {said:?}");
    }

    /// Waits until all that was acknowledged is in files that a start would read.
    pub fn wait_for_files(&self) {
        let said = self.ask("WAITAOF 1 0 20000");
        assert!(said.starts_with("[:1"), "WAITAOF: {said}");
        self.wait_for("aof_rewrite_in_progress", "0");
        self.wait_for("aof_rewrite_scheduled", "0");
    }

    pub fn attach(&mut self, number: usize) {
        let id = self.in_cluster.then(|| self.id());
        let follower = &mut self.followers[number];
        if let Some(id) = id {
            let (client, line) = (&mut follower.server.connect(), format!("CLUSTER REPLICATE {id}"));
            let mut said = String::new();
            let is_done = holds_within(LIMIT, || {
                said = client.line(&line).to_string();
                said == "+OK"
            });
            assert!(is_done, "{line}: {said}");
        } else {
            follow(&follower.server, self.server.port);
        }
        follower.follows = true;
    }

    pub fn leave(&mut self, number: usize) {
        let follower = &mut self.followers[number];
        if !std::mem::take(&mut follower.follows) {
            return;
        }
        if self.in_cluster {
            let client = &mut follower.server.connect();
            assert!(holds_within(LIMIT, || client.line("CLUSTER RESET SOFT").to_string() == "+OK"), "it stays");
            meet(&follower.server, &[&self.server]);
        } else {
            follow_nobody(&follower.server);
        }
    }
}

/// What a server says, once it has its data and no script keeps it busy.
pub fn ask(server: &Server, line: &str) -> String {
    reply(server, line).to_string()
}

/// A field of a server's INFO, once no script keeps it busy.
pub fn field(server: &Server, name: &str) -> Option<String> {
    let info = reply(server, "INFO").text();
    info.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim().to_owned()))
}

/// As [`ask`], for a reply that is taken apart.
pub fn reply(server: &Server, line: &str) -> Reply {
    let client = &mut server.connect();
    let mut last = None;
    let is_answered = holds_within(LIMIT, || {
        let said = last.insert(client.line(line)).to_string();
        !said.starts_with("-LOADING") && !said.starts_with("-BUSY")
    });
    let last = last.expect("it was asked");
    assert!(is_answered, "{line}: {last}");
    last
}
