//! A primary that refuses writes because its disk fails has a replica take over.
//!
//! ```text
//! primary  has refused writes for half a node timeout -> TAKEOVER -> replica, which begins a manual failover unless its disk fails too
//! ```
//!
//! The primary cannot know how the disks of its replicas are, so it asks them in turn.

use super::Failover;
use super::handover::may_take_over;
use super::manual_failover::{FailoverKind, begin_manual_failover};
use crate::cluster::machine::{Machine, Now, group, peers};
use crate::cluster::message::Body;
use crate::cluster::node::NodeIndex;
use crate::cluster::sync::message::SyncMessage;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FailingDisk {
    /// When the next replica is asked, in monotonic milliseconds.
    asks_at_ms: Option<u64>,
    asked_count: usize,
}

/// Periodic work: asks a replica after each half of a node timeout, so that a short failure causes no failover. The successor
/// may then wait for a whole timeout, until its lease to this node ends.
pub fn tick_failing_disk(machine: &mut Machine, now: Now) {
    let Machine { failover: Failover { disk, manual, .. }, state, data, .. } = machine;
    if !data.is_disk_failing() || !state.leads_data() || manual.is_some() {
        disk.asks_at_ms = None;
        return;
    }
    if now.ms < *disk.asks_at_ms.get_or_insert(now.ms + state.timeout_ms() / 2) {
        return;
    }
    disk.asks_at_ms = None;
    let is_fit = |index: &NodeIndex| {
        let node = state.node(*index);
        may_take_over(node) && node.contact.sync.is_some() && !node.contact.standing.stands_back
    };
    let mut replicas: Vec<NodeIndex> = state.replicas_of(NodeIndex::MYSELF).filter(is_fit).collect();
    // A replica that has just been cut off is not suspected yet.
    let is_heard = |index: &NodeIndex| now.ms < state.node(*index).contact.data_ms + state.timeout_ms() / 4;
    if replicas.iter().any(is_heard) {
        replicas.retain(is_heard);
    }
    if let Some(place) = disk.asked_count.checked_rem(replicas.len()) {
        disk.asked_count += 1;
        tracing::warn!(
            "This master cannot write its files. Asking replica {} to take over.",
            state.node(replicas[place]).id
        );
        peers::send_to(machine, replicas[place], Body::Sync(Box::new(SyncMessage::TakeOver)));
    }
}

/// Handles TAKEOVER. In a group any member may pass an operator's order on, and in a cluster only the primary sends it.
pub fn handle_takeover_order(machine: &mut Machine, now: Now, sender: NodeIndex) {
    if machine.data.is_disk_failing() || machine.failover.is_in_manual_failover() {
        return;
    }
    if machine.state.myself().primary == Some(sender) {
        // The primary is up, also if this node has not cleared the flag of an earlier failure yet.
        begin_manual_failover(machine, now, FailoverKind::Ordered);
    } else if machine.state.is_in_group() {
        _ = group::take_over_by_order(machine, now);
    }
}
