//! A primary that has restarted lets a replica take over if that replica has newer data (`base::leadership`).
//!
//! ```text
//! primary  serves neither clients nor replicas, and announces no history; its replicas answer its pings
//! primary  MFSTART, with each tick -> the replica with the most data, if it has more than the primary's files
//! replica  begins a forced failover, because the primary takes no write that could be lost
//! ```
//!
//! The wait is limited. Only slotcore replicas tell enough about their data, and understand MFSTART from their primary.

use super::handover::may_take_over;
use super::{Machine, Now};
use crate::base::hex::HexId;
use crate::base::leadership::{Files, Predecessor};
use crate::cluster::health::RETURN_DELAY_MS;
use crate::cluster::message::Body;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::view::GroupRole;

/// How long a primary waits for a replica that loads a snapshot which it has sent before its restart.
const LOADING_WAIT_MS: u64 = 60_000;

/// The wait of a primary whose files may lack writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recovery {
    own_data: Predecessor,
    begun_ms: u64,
    /// The replica that is asked, and since when. It stays the same, so that no two replicas are elected.
    asked: Option<(HexId, u64)>,
}

impl Machine {
    /// This node has started from `files`, and `note_start` has told its keys. If it is a primary and the files may
    /// lack writes, it first finds out whether a replica has them.
    pub fn begin_recovery(&mut self, now: Now, files: Files) {
        self.data.files = Some(files);
        self.judge_copy(files);
        self.assume_promise(now);
        if files != Files::Complete && self.state.own_set().is_none() {
            self.look_for_newer_data(now, files);
        }
    }

    /// Serves nothing until it is known whether a replica has more than the `files` that this node has started from.
    pub(super) fn look_for_newer_data(&mut self, now: Now, files: Files) {
        if self.state.leads_data() && self.own_replicas().next().is_some() {
            let has_keys = !self.has_started_empty();
            let own_data = Predecessor::Restarted { files, has_keys, last_history: self.state.last_history };
            self.recovery = Some(Recovery { own_data, begun_ms: now.ms, asked: None });
            (self.state.outlook.has_lost_data, self.is_unpublished) = (true, true);
        }
    }

    /// Whether this primary waits for a replica that may have newer data. No replica may copy it meanwhile.
    pub fn has_lost_data(&self) -> bool {
        self.recovery.is_some() || self.state.own_set().is_some_and(|shard| shard.primary() != self.own_member())
    }

    /// Why no replica may copy this node's data, as a clause of the node.
    pub fn reason_against_replicas(&self) -> Option<&'static str> {
        let has_data = self.state.myself().slots_count() > 0 || self.group.is_promoted;
        let is_outsider = self.state.group_role() == GroupRole::Fenced && !has_data;
        let lost = self.has_lost_data().then_some("a replica may have the data that I lost");
        lost.or(is_outsider.then_some("I do not have the data of my group"))
    }

    /// Whether this node serves its data as a primary, or follows the node that does.
    pub fn has_data_of_shard(&self) -> bool {
        if self.state.myself().is_replica() { self.is_linked_to_primary() } else { !self.has_lost_data() }
    }

    pub(super) fn tick_recovery(&mut self, now: Now) {
        // The state may have been restored to an earlier one, because nodes.conf could not be written.
        self.state.outlook.has_lost_data = self.has_lost_data();
        let Some(recovery) = self.recovery else { return };
        if !self.state.leads_data() {
            return self.end_recovery();
        }
        let Some((replica, asked_ms)) = recovery.asked else { return self.choose_successor(now, recovery) };
        let attempt_ms = self.state.settings.manual_failover_ms;
        if now.ms < asked_ms + attempt_ms {
            self.state.find(&replica).into_iter().for_each(|index| self.send_to(index, Body::ManualFailoverStart));
        } else if now.ms < asked_ms + 2 * attempt_ms {
            // The election that the last request has begun must be over before this node takes writes.
        } else if self.reaches_majority() && self.successor(recovery).is_none_or(|best| best == replica) {
            tracing::warn!("No replica has taken over. This master serves its slots with the data that it has loaded.");
            self.end_recovery();
        } else {
            self.recovery = Some(Recovery { asked: None, ..recovery });
        }
    }

    /// Asks the best replica to take over, goes on waiting for answers, or ends the recovery.
    fn choose_successor(&mut self, now: Now, recovery: Recovery) {
        let silent = || self.own_replicas().filter(|node| node.contact.answered_ms < recovery.begun_ms);
        if silent().next().is_some() && now.ms < recovery.begun_ms + RETURN_DELAY_MS {
            return;
        }
        let is_loading = |node: &ClusterNode| may_take_over(node) && node.contact.lifecycle.is_loading;
        match self.successor(recovery) {
            // The cluster is down in any case. The replica keeps its data until it can be elected.
            Some(_) if !self.reaches_majority() => {}
            Some(replica) => {
                tracing::warn!(
                    "This master has started without its latest data. Asking replica {replica} to take over."
                );
                self.recovery = Some(Recovery { asked: Some((replica, now.ms)), ..recovery });
                self.tick_recovery(now);
            }
            None if now.ms < recovery.begun_ms + self.timeout_ms() && silent().any(|node| self.may_run(now, node)) => {}
            None if now.ms < recovery.begun_ms + LOADING_WAIT_MS && self.own_replicas().any(is_loading) => {}
            None => self.end_recovery(),
        }
    }

    /// The replica with the most data among those that can take over and have more than this node.
    fn successor(&self, recovery: Recovery) -> Option<HexId> {
        let slotcore_replicas = self.own_replicas().filter(|node| node.contact.is_kin && may_take_over(node));
        slotcore_replicas
            .map(|node| (node.id, node.contact.standing.copy(node.contact.lifecycle)))
            .filter(|(_, copy)| copy.may_replace(recovery.own_data).is_ok())
            .max_by(|(_, one), (_, other)| one.compare(other))
            .map(|(id, _)| id)
    }

    /// Whether a silent node may be paused, loading or cut off. A node that does not run refuses connections, so each
    /// tick opens a new link to it.
    fn may_run(&self, now: Now, node: &ClusterNode) -> bool {
        node.contact.link.is_some_and(|link| self.links[&link].is_up || self.links[&link].created_ms < now.ms)
    }

    fn own_replicas(&self) -> impl Iterator<Item = &ClusterNode> {
        self.state.replicas_of(NodeIndex::MYSELF).map(|index| self.state.node(index))
    }

    pub(super) fn end_recovery(&mut self) {
        if self.recovery.take().is_some() {
            (self.is_unjudged, self.is_unpublished) = (true, true);
        }
        self.state.outlook.has_lost_data = self.has_lost_data();
        self.note_last_history();
    }
}
