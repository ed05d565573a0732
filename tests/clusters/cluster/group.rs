//! A failover group of whole nodes. A [`Cluster`] keeps them.

use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use super::{Client, Cluster, Node, OPTIONS, PORT, WAIT_LIMIT, eventually};

pub const NAME: &str = "jobs";
pub const GROUP_PORT: u16 = 6380;
pub const SENTINEL_PORT: u16 = 26379;

/// The options of a member of the group that the first `size` hosts form.
pub fn member_options(size: usize) -> String {
    let hosts: Vec<String> = (0..size).map(|index| format!("node-{index}:{PORT}")).collect();
    format!(
        "--cluster-enabled no --group-name {NAME} --group-members hosts:{} --group-port {GROUP_PORT} \
         --group-sentinel-port {SENTINEL_PORT}",
        hosts.join(",")
    )
}

impl Cluster {
    /// A group of `size` members, none of which runs yet.
    pub fn empty_group(size: usize, options: &str) -> Cluster {
        Cluster { options: format!("{OPTIONS} {} {options}", member_options(size)), nodes: Mutex::default() }
    }

    /// Starts a group, whose last members are witnesses, and waits until it is [settled](Self::group_primary).
    pub fn group(size: usize, witnesses_count: usize, options: &str) -> Cluster {
        let group = Cluster::empty_group(size, options);
        for index in 0..size {
            group.start_node_with(if index + witnesses_count < size { "" } else { "--group-witness yes" });
        }
        group.wait_for_group();
        group
    }

    /// The primary, if all nodes run, vote and agree on it, and its replicas are ready to take over.
    ///
    /// # Errors
    /// The first thing that is not so.
    pub fn group_primary(&self) -> Result<Node, String> {
        let (nodes, mut primaries, mut epochs) = (self.nodes(), Vec::new(), Vec::new());
        for node in &nodes {
            let info =
                node.try_ask("INFO server replication group").map_err(|error| format!("{node}: {error}"))?.text();
            let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
            let count = nodes.len().to_string();
            for (name, value) in
                [("group_state", "ok"), ("readiness", "ready"), ("group_voters", &count), ("group_voters_up", &count)]
            {
                if field(name) != Some(value) {
                    return Err(format!(
                        "a member is not settled: {node} says {name}:{}",
                        field(name).unwrap_or_default()
                    ));
                }
            }
            primaries.extend((field("role") == Some("master")).then(|| node.clone()));
            epochs.push(field("group_epoch").map(str::to_owned));
        }
        epochs.dedup();
        match &primaries[..] {
            [primary] if epochs.len() == 1 => Ok(primary.clone()),
            _ => Err(format!("the members disagree: {} primaries, the epochs {epochs:?}", primaries.len())),
        }
    }

    /// Waits until the group is [settled](Self::group_primary), and returns its primary.
    pub fn wait_for_group(&self) -> Node {
        eventually(WAIT_LIMIT, || self.group_primary())
    }
}

impl Node {
    /// A new connection to another port of this node.
    pub fn client_at(&self, port: u16, timeout: Duration) -> io::Result<Client> {
        Client::connect(SocketAddr::from((self.host.ip(), port)), timeout)
    }
}
