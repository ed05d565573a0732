//! A cluster of whole nodes, each on its own simulated host, for scripted tests and for seeds.
//!
//! ```text
//! let cluster = Cluster::create(3, 1, "--cores 2 --appendonly yes");
//! let primary = cluster.primary_of(slot_of("key"));
//! let replica = cluster.replica_of(&primary);
//! assert_eq!(primary.ask("SET key value"), "+OK");
//! primary.kill();
//! wait_until("the replica takes over", || replica.is_primary());
//! ```
//!
//! All times are virtual. Everything here may be called from several threads.

mod client;
pub mod group;
pub mod load;
mod node;
#[path = "../../blackbox/support/reply.rs"]
#[allow(dead_code, reason = "the black-box tests use the rest")]
mod reply;
mod routes;
pub mod script;
mod survey;
mod view;

use std::sync::Mutex;
use std::thread::sleep;
use std::time::Duration;

pub use client::{Client, words};
pub use node::{Node, PORT};
pub use reply::{Value, parse as parse_value};
pub use routes::{Routes, check_service};
use slotcore::base::slot::{SLOTS_COUNT, key_slot};
pub use survey::{Report, Survey};
pub use view::Member;

use crate::linux::{self, Exit, Host, Process};
use crate::program;

/// What every node is started with. The options of a test come later, and win.
const OPTIONS: &str = "--cluster-enabled yes --dir /data --bind 0.0.0.0 --protected-mode no --enable-debug-command yes \
    --cores 1 --cluster-node-timeout 1000 --repl-diskless-sync-delay 0 --save \"\"";

/// How long a scripted test waits for an event.
pub const WAIT_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub struct Cluster {
    options: String,
    /// Every node that was ever started, by its index.
    nodes: Mutex<Vec<Node>>,
}

impl Cluster {
    /// Starts the nodes with `options`, runs `slotcore cluster create`, and waits until the replicas have synchronised.
    /// The first `shards_count` nodes are the primaries, in the order of their slots.
    pub fn create(shards_count: usize, replicas_each: usize, options: &str) -> Cluster {
        let cluster = Cluster { options: format!("{OPTIONS} {options}"), nodes: Mutex::default() };
        let nodes: Vec<Node> = (0..shards_count * (1 + replicas_each)).map(|_| cluster.start_node()).collect();
        nodes.iter().for_each(Node::wait_until_up);
        let addresses: Vec<String> = nodes.iter().map(|node| node.address().to_string()).collect();
        let command = format!("create {} --cluster-replicas {replicas_each} --cluster-yes", addresses.join(" "));
        tool(&command).unwrap_or_else(|output| panic!("the cluster was not created: {output}"));
        cluster.wait_until_settled();
        cluster
    }

    /// Starts an empty node on a new host. It does not know the others yet.
    pub fn start_node(&self) -> Node {
        let mut nodes = self.nodes.lock().unwrap();
        let node = Node::new(nodes.len(), &self.options);
        node.start();
        nodes.push(node.clone());
        node
    }

    /// Adds a node on a new host, and does not start it.
    pub fn add_host(&self) -> Node {
        let mut nodes = self.nodes.lock().unwrap();
        let node = Node::new(nodes.len(), &self.options);
        nodes.push(node.clone());
        node
    }

    pub fn node(&self, index: usize) -> Node {
        self.nodes.lock().unwrap()[index].clone()
    }

    /// All nodes, whether they run or not, except those that are [retired](Node::retire).
    pub fn nodes(&self) -> Vec<Node> {
        self.nodes.lock().unwrap().iter().filter(|node| !node.is_retired()).cloned().collect()
    }

    /// What each node that answers says of itself.
    pub fn roles(&self) -> Vec<(Node, Member)> {
        self.nodes().into_iter().filter_map(|node| node.myself().map(|myself| (node, myself))).collect()
    }

    /// The node that claims `slot` with the highest epoch.
    ///
    /// # Panics
    /// No node that answers claims it.
    pub fn primary_of(&self, slot: u16) -> Node {
        let claims = self.roles().into_iter().filter(|(_, myself)| myself.has_slot(slot));
        claims.max_by_key(|(_, myself)| myself.config_epoch).unwrap_or_else(|| panic!("nobody has slot {slot}")).0
    }

    /// The first replica of `primary`.
    ///
    /// # Panics
    /// It has none that answers.
    pub fn replica_of(&self, primary: &Node) -> Node {
        let id = Some(primary.id());
        let replica = self.roles().into_iter().find(|(_, myself)| myself.primary_id == id);
        replica.unwrap_or_else(|| panic!("{primary} has no replica")).0
    }

    /// Whether all nodes run, serve, agree on roles and slots, and have their links to their primaries. Each slot has
    /// exactly one owner then, but it may be open.
    ///
    /// # Errors
    /// The first thing that is not so.
    pub fn settled(&self) -> Result<(), String> {
        let nodes = self.nodes();
        let mut views = Vec::new();
        for node in &nodes {
            views.push(node.view().ok_or_else(|| format!("{node} does not answer"))?);
        }
        let mut own: Vec<&Member> = views.iter().flatten().filter(|member| member.has_flag("myself")).collect();
        own.sort_by_key(|member| &member.id);
        let claimed_count: usize = own.iter().map(|member| member.slots_count()).sum();
        if claimed_count != SLOTS_COUNT {
            return Err(format!("the nodes claim {claimed_count} slots:{}", view::lines(own)));
        }
        for (node, view) in nodes.iter().zip(&views) {
            let agrees = |(seen, own): (&Member, &&Member)| seen.is_healthy() && seen.has_role_of(own);
            if view.len() != own.len() || !view.iter().zip(&own).all(agrees) {
                let (seen, own) = (view::lines(view), view::lines(own));
                return Err(format!("a node disagrees: {node} sees{seen}\nbut the nodes say of themselves{own}"));
            }
            if node.field("CLUSTER INFO", "cluster_state").as_deref() != Some("ok") {
                return Err(format!("the cluster is down for {node}"));
            }
            let is_replica = view.iter().any(|member| member.has_flag("myself") && !member.is_primary());
            if is_replica && node.field("INFO replication", "master_link_status").as_deref() != Some("up") {
                return Err(format!("a replica has no link to its primary: {node}"));
            }
        }
        Ok(())
    }

    /// Waits until the cluster is [settled](Self::settled).
    pub fn wait_until_settled(&self) {
        eventually(WAIT_LIMIT, || self.settled());
    }

    /// Waits until the nodes [agree](Survey::check_agreement). Retired nodes may still be listed, as failed.
    pub fn wait_for_agreement(&self) {
        eventually(WAIT_LIMIT, || Survey::take(&self.nodes())?.check_agreement());
    }
}

pub fn slot_of(key: &str) -> u16 {
    key_slot(key.as_bytes()).get()
}

/// Starts `slotcore cluster` with these words on the current host.
pub fn start_tool(command: &str) -> Process {
    linux::note(format_args!("slotcore cluster {command}"));
    let arguments = words(command);
    Host::current().spawn("tool", move || program::cluster_tool(&arguments))
}

/// Waits for a process of [`start_tool`], and returns its output.
///
/// # Errors
/// Its output, if it has failed or was killed.
///
/// # Panics
/// It runs for more than two minutes.
pub fn finish_tool(process: Process) -> Result<String, String> {
    let exit = process.wait(Duration::from_secs(120));
    let output = process.output();
    match exit {
        Some(Exit::Code(0)) => Ok(output),
        Some(exit) => {
            linux::note(format_args!("slotcore cluster has failed with {exit:?}: {}", output.trim_end()));
            Err(output)
        }
        None => panic!("slotcore cluster does not end: {output}"),
    }
}

/// Runs `slotcore cluster` with these words: [`start_tool`], then [`finish_tool`].
pub fn tool(command: &str) -> Result<String, String> {
    finish_tool(start_tool(command))
}

/// Repeats `attempt` until it succeeds. The pauses grow from 50 ms to a tenth of the time that has passed.
///
/// # Panics
/// With the last error, after `limit`.
pub fn eventually<T>(limit: Duration, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let began = linux::now();
    loop {
        let result = attempt();
        let waited = linux::now() - began;
        match result {
            Ok(value) => return value,
            Err(why) if waited > limit => panic!("after {limit:?}, {why}"),
            Err(_) => sleep(POLL_INTERVAL.max(waited / 10)),
        }
    }
}

/// Waits until `has_happened`.
///
/// # Panics
/// After 30 seconds.
pub fn wait_until(event: &str, mut has_happened: impl FnMut() -> bool) {
    eventually(WAIT_LIMIT, || has_happened().then_some(()).ok_or_else(|| format!("this has not happened: {event}")));
}
