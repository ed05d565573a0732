//! The stalls of all nodes, which are asked for while their page is open.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::details::Detail;
use crate::admin::monitor::Monitor;
use crate::admin::monitor::inspect::{self, SlowEntry};
use crate::admin::monitor::model::Snapshot;
use crate::base::sorting::CompactSort;

/// The last answer of each node, by its id.
#[derive(Default)]
pub struct Stalls(pub BTreeMap<String, Detail<Vec<SlowEntry>>>);

impl Stalls {
    /// Asks the nodes that are due, and takes in their answers. Returns whether anything has changed.
    pub fn update(&mut self, monitor: &Monitor) -> bool {
        let mut has_changed = false;
        for node in monitor.snapshot().nodes().filter(|node| inspect::has_stalls(node)) {
            let Some(access) = monitor.access(&node.id) else { continue };
            let detail = self.0.entry(node.id.clone()).or_insert_with(|| Detail::repeated(inspect::stalls));
            has_changed |= detail.update(&access);
        }
        has_changed
    }

    /// Each stall with the address of its node, the longest first.
    pub fn rows(&self, snapshot: &Snapshot) -> Vec<(String, &SlowEntry)> {
        let mut rows = Vec::new();
        for node in snapshot.nodes() {
            let entries = self.0.get(&node.id).and_then(|detail| detail.answer.as_ref()?.as_ref().ok());
            rows.extend(entries.into_iter().flatten().map(|entry| (node.address(), entry)));
        }
        rows.compact_sort_by_key(|(_, entry)| Reverse(entry.duration_us));
        rows
    }

    /// Why the stalls of a node are missing, if any are.
    pub fn problem(&self, snapshot: &Snapshot) -> Option<&str> {
        let mut asked = snapshot
            .nodes()
            .filter(|node| inspect::has_stalls(node))
            .filter_map(|node| self.0.get(&node.id))
            .peekable();
        if asked.peek().is_none() {
            return Some("Only slotcore nodes record their stalls.");
        }
        asked.find_map(|detail| match &detail.answer {
            None => Some("Asking the nodes…"),
            Some(answer) => answer.as_ref().err().map(String::as_str),
        })
    }
}
