//! Remembers which replica has taken over from which primary, which no single picture shows. Pure.

use std::collections::BTreeMap;

use super::HISTORY_S;
use super::model::{Finding, Node, Severity, Shard, Snapshot, Status};
use crate::admin::output::duration;

/// The pictures of all nodes show a takeover within so many seconds.
const TAKEOVER_S_MAX: u64 = 30;

/// What a replica has followed.
#[derive(Debug)]
struct Followed {
    address: String,
    id: String,
    /// The last second in which the replica was seen to follow.
    seen_s: u64,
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
            let end_s = followed.taken_over_s.map_or(followed.seen_s + TAKEOVER_S_MAX, |then_s| then_s + HISTORY_S);
            snapshot.node(id).is_some() && second < end_s
        });
        let mut notes = Vec::new();
        let leads = |shard: &&Shard| !shard.primary.is_replica && (!snapshot.is_cluster || !shard.slots.is_empty());
        let leading = || snapshot.shards.iter().filter(leads);
        for Shard { primary, replicas, .. } in leading() {
            for replica in replicas {
                let followed =
                    Followed { address: primary.address(), id: primary.id.clone(), seen_s: second, taken_over_s: None };
                self.0.insert(replica.id.clone(), followed);
            }
            // A replica that has only left its primary has not taken over.
            let is_replaced =
                |id: &str| !leading().any(|shard| shard.primary.id == id && shard.primary.status == Status::Up);
            if let Some(followed) = self.0.get_mut(&primary.id).filter(|followed| is_replaced(&followed.id)) {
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
