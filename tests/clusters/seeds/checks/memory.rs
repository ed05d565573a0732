//! Memory returns: without keys and clients, a node uses about as much as when the cluster was new.

use std::time::Duration;

use super::super::stage::Stage;
use crate::cluster::{Node, eventually};

/// A core keeps what it has once used: two spare buffers for its append-only file (256 KiB each), and smaller buffers
/// for requests and scripts.
const SLACK_BYTES_PER_CORE: u64 = 3 << 19;
const LIMIT: Duration = Duration::from_secs(10);

/// The most that a node of the new cluster has used.
pub struct Baseline {
    used_bytes: u64,
}

impl Baseline {
    pub fn measure(stage: &Stage) -> Baseline {
        Baseline { used_bytes: stage.cluster.nodes().iter().map(used_bytes).max().expect("there are nodes") }
    }
}

fn number(node: &Node, name: &str) -> u64 {
    let text = node.field("INFO memory", name).unwrap_or_else(|| panic!("{node} does not tell {name}"));
    text.parse().expect("a number")
}

/// Without the backlog and the buffers of append-only files, which have their own limits, and without the statistics of
/// each command and the cached scripts.
fn used_bytes(node: &Node) -> u64 {
    node.client().ask_all(&["CONFIG RESETSTAT", "SCRIPT FLUSH SYNC"]);
    let [used, backlog, files] =
        ["used_memory", "mem_total_replication_buffers", "mem_aof_buffer"].map(|name| number(node, name));
    used.saturating_sub(backlog + files)
}

pub fn check(stage: &Stage, baseline: &Baseline) {
    for (primary, _) in stage.cluster.roles().iter().filter(|(_, myself)| myself.is_primary()) {
        assert_eq!(primary.ask("FLUSHALL"), "+OK", "{primary} refuses a flush");
    }
    let limit_bytes = baseline.used_bytes + SLACK_BYTES_PER_CORE * stage.plan.cores_count();
    for node in stage.cluster.nodes() {
        eventually(LIMIT, || {
            let (keys, used_bytes) = (node.ask("DBSIZE"), used_bytes(&node));
            if keys != ":0" || used_bytes > limit_bytes {
                let info = node.ask("INFO memory").text();
                return Err(format!("memory does not return: {node} has {keys} keys and {used_bytes} bytes\n{info}"));
            }
            Ok(())
        });
    }
}
