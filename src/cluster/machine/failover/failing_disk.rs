//! A primary that refuses writes because its disk fails has a replica take over.
//!
//! ```text
//! primary  has refused writes for half a node timeout -> TAKEOVER -> replica, which begins a manual failover unless its disk fails too
//! ```
//!
//! The primary cannot know how the disks of its replicas are, so it asks them in turn.

use super::manual_failover::{FailoverKind, begin_manual_failover};
use super::{Failover, orders};
use crate::cluster::machine::Now;
use crate::cluster::machine::scope::Scope;
use crate::cluster::message::Body;
use crate::cluster::node::NodeIndex;
use crate::cluster::queries::may_take_over;
use crate::cluster::sync::message::SyncMessage;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FailingDisk {
    /// When the next replica is asked, in monotonic milliseconds.
    asks_at_ms: Option<u64>,
    asked_count: usize,
}

/// Periodic work: asks a replica after each half of a node timeout, so that a short failure causes no failover. The successor
/// may then wait for a whole timeout, until its lease to this node ends.
pub fn tick_failing_disk(scope: &mut Scope<'_, Failover>, now: Now) {
    let (Failover { disk, manual, .. }, state, data) = (&mut *scope.own, &*scope.state, scope.others.data);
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
        scope.send_to(replicas[place], Body::Sync(Box::new(SyncMessage::TakeOver)));
    }
}

/// Handles TAKEOVER. In a group any member may pass an operator's order on, and in a cluster only the primary sends it.
pub fn handle_takeover_order(scope: &mut Scope<'_, Failover>, now: Now, sender: NodeIndex) {
    if scope.others.data.is_disk_failing() || scope.own.is_in_manual_failover() {
        return;
    }
    if scope.state.myself().primary() == Some(sender) {
        // The primary is up, also if this node has not cleared the flag of an earlier failure yet.
        begin_manual_failover(scope, now, FailoverKind::Ordered);
    } else if scope.state.is_in_group() {
        _ = orders::take_over_by_order(scope, now);
    }
}
