//! The findings about guards that act at this moment. One load reaches many nodes, so each guard is one finding.

use std::collections::BTreeMap;

use super::Findings;
use crate::admin::monitor::model::{GuardActions, Node, Severity};
use crate::admin::output::count;
use crate::base::guards::Guard;
use crate::base::verdict::{Question, Reason};

impl Findings<'_> {
    pub(super) fn check_guards(&mut self) {
        let snapshot = self.snapshot;
        // By the guard's name: the first node on which it acts, and the number of the others.
        let mut acting: BTreeMap<&str, (&Node, usize)> = BTreeMap::new();
        for node in snapshot.nodes() {
            let guards = node.stats.iter().flat_map(|stats| &stats.failures.guards);
            for guard in guards.filter(|guard| guard.is_active && !is_in_verdict(guard, node)) {
                acting.entry(&guard.name).and_modify(|(_, others)| *others += 1).or_insert((node, 0));
            }
        }
        for (name, (node, others_count)) in acting {
            let others =
                if others_count == 0 { String::new() } else { format!(" and {}", count(others_count, "other node")) };
            let title = format!("The guard {name} acts on {}{others}", node.address());
            let (severity, advice) = match Guard::named(name).map(Guard::row) {
                Some(row) => (
                    if row.expected.is_empty() { Severity::Warning } else { Severity::Note },
                    format!("{} {}", row.cause, row.remedy).replace('`', ""),
                ),
                None => (Severity::Note, "The manual of that node's version explains it.".to_owned()),
            };
            self.add(severity, title, &advice, self.cli(node, "info guards"));
        }
    }
}

/// Whether the node's verdict has the same cause, and so gives the finding.
fn is_in_verdict(guard: &GuardActions, node: &Node) -> bool {
    matches!(
        (Guard::named(&guard.name), node.outage().map(|(_, reason)| reason).or(node.reason(Question::Writes))),
        (Some(Guard::ClientPause), Some(Reason::Paused))
            | (Some(Guard::Handover), Some(Reason::Handover))
            | (Some(Guard::CutOff), Some(Reason::CutOff))
            | (Some(Guard::SlowCore), Some(Reason::Blocked))
            | (Some(Guard::Disk), Some(Reason::SlowDisk))
            | (Some(Guard::Replica), Some(Reason::SlowReplica))
            | (Some(Guard::InSyncSet), Some(Reason::AwaitsSet))
    )
}
