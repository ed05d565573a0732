//! Remembers which replica has taken over from which primary, which no single picture shows. Pure.

use std::collections::BTreeMap;

use super::HISTORY_S;
use super::model::{Finding, Node, Severity, Snapshot};
use crate::admin::output::duration;

/// What a replica has followed.
#[derive(Debug)]
struct Followed {
    address: String,
    /// The first slot of its shard, in a cluster.
    slot: Option<u16>,
    /// The second in which the replica was first seen as the primary of that shard.
    taken_over_s: Option<u64>,
}

/// By the id of the replica.
#[derive(Debug, Default)]
pub struct Takeovers(BTreeMap<String, Followed>);

impl Takeovers {
    /// Follows the roles in the picture of `second`. Returns a note for each takeover of the last [`HISTORY_S`] seconds. `tls` has the
    /// options for TLS that their commands need.
    pub fn follow(&mut self, snapshot: &Snapshot, second: u64, tls: &str) -> Vec<Finding> {
        self.0.retain(|id, followed| {
            snapshot.node(id).is_some() && followed.taken_over_s.is_none_or(|then_s| second < then_s + HISTORY_S)
        });
        let mut notes = Vec::new();
        for shard in snapshot.shards.iter().filter(|shard| !shard.primary.is_replica) {
            let (primary, slot) = (&shard.primary, shard.slots.first().map(|range| range.first));
            if snapshot.is_cluster && slot.is_none() {
                continue;
            }
            for replica in &shard.replicas {
                self.0.insert(replica.id.clone(), Followed { address: primary.address(), slot, taken_over_s: None });
            }
            let serves = |slot: u16| shard.slots.iter().any(|range| (range.first..=range.last).contains(&slot));
            if let Some(followed) = self.0.get_mut(&primary.id).filter(|followed| followed.slot.is_none_or(serves)) {
                let age_s = second - *followed.taken_over_s.get_or_insert(second);
                notes.push(note(primary, &followed.address, age_s, tls));
            }
        }
        notes
    }
}

fn note(successor: &Node, predecessor: &str, age_s: u64, tls: &str) -> Finding {
    Finding {
        severity: Severity::Note,
        title: format!("{} has taken over from {predecessor}", successor.address()),
        advice: format!("That was {} ago. The logs of both nodes say why.", duration(age_s as f64)),
        command: format!("slotcore health{tls} {predecessor}"),
        can_lose_data: false,
    }
}
