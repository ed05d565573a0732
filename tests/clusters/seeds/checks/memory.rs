//! Memory returns: without keys and clients, a node uses about as much as when the cluster was new.

use std::time::Duration;

use super::super::stage::Stage;
use crate::cluster::{Node, eventually};

/// For what a node keeps once it has used it, such as statistics for each command, scripts and spare buffers.
const SLACK_BYTES_PER_CORE: u64 = 2 << 20;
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

fn number(node: &Node, section: &str, name: &str) -> u64 {
    let text = node.field(&format!("INFO {section}"), name).unwrap_or_else(|| panic!("{node} does not tell {name}"));
    text.parse().expect("a number")
}

/// Without the backlog, which has its own limit.
fn used_bytes(node: &Node) -> u64 {
    number(node, "memory", "used_memory").saturating_sub(number(node, "memory", "mem_replication_backlog"))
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
                return Err(format!("memory does not return: {node} has {keys} keys and {used_bytes} bytes"));
            }
            Ok(())
        });
    }
}
