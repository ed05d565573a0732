//! Who has followed whom, and who has taken over when, as the nodes have logged it.
//!
//! Asking the nodes would miss the roles that last only for a moment, and would not tell the kind of a failover.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::Node;
use crate::linux;

/// A replica has become the primary. Nodes are given by their indexes.
#[derive(Clone, Copy, Debug)]
pub struct Takeover {
    pub at: Duration,
    /// `None` if it has never tried to reach its primary.
    pub from: Option<usize>,
    pub to: usize,
    /// The old primary has held its writes until the replica had all: `CLUSTER FAILOVER`, or a handover.
    pub is_orderly: bool,
}

#[derive(Default)]
pub struct Roles {
    pub takeovers: Vec<Takeover>,
    /// When a node has begun to follow a primary, or none.
    upstreams: Vec<(Duration, usize, Option<usize>)>,
    /// When a node has begun to replace its data by those of its primary.
    full_syncs: Vec<(Duration, usize)>,
}

impl Roles {
    /// Reads the log of the run up to now.
    pub fn read() -> Roles {
        let mut roles = Roles::default();
        let mut caught_up = BTreeSet::new();
        for line in linux::output_lines(0) {
            let Some(node) = Node::index_on(line.host) else { continue };
            let says = |texts: &[&str]| texts.iter().any(|text| line.text.contains(text));
            if let Some((_, address)) = line.text.split_once("Connecting to MASTER ") {
                let primary = address.trim().parse().ok().map(Node::index_at);
                roles.upstreams.push((line.at, node, primary));
            } else if says(&["Loading DB in memory"]) {
                roles.full_syncs.push((line.at, node));
            } else if says(&["manual failover can start"]) {
                caught_up.insert(node);
            } else if says(&["Manual failover timed out", "Forced failover", "without its data", "Ready to accept"]) {
                caught_up.remove(&node);
            } else if says(&["Failover election won", "Taking over the master"]) {
                let is_orderly = caught_up.remove(&node) && says(&["election"]);
                let from = roles.primary_of(node, line.at);
                roles.takeovers.push(Takeover { at: line.at, from, to: node, is_orderly });
                roles.upstreams.push((line.at, node, None));
            }
        }
        roles
    }

    pub fn primary_of(&self, node: usize, at: Duration) -> Option<usize> {
        self.upstreams.iter().rfind(|(since, own, _)| *own == node && *since <= at)?.2
    }

    pub fn replicas_of(&self, primary: usize, at: Duration) -> Vec<usize> {
        let changes = self.upstreams.iter().filter(|(since, ..)| *since <= at);
        let latest: BTreeMap<usize, Option<usize>> = changes.map(|(_, node, upstream)| (*node, *upstream)).collect();
        latest.into_iter().filter(|(_, upstream)| *upstream == Some(primary)).map(|(node, _)| node).collect()
    }

    pub fn has_synchronised(&self, node: usize, after: Duration, before: Duration) -> bool {
        self.full_syncs.iter().any(|(at, own)| *own == node && (after..before).contains(at))
    }

    pub fn has_taken_over(&self, node: usize, after: Duration, before: Duration) -> bool {
        self.takeovers.iter().any(|takeover| takeover.to == node && after < takeover.at && takeover.at < before)
    }
}
