//! A primary that has restarted lets a replica take over if that replica has newer data (`base::leadership`).
//!
//! ```text
//! primary  serves neither clients nor replicas, and announces no history; its replicas answer its pings
//! primary  MFSTART, with each tick -> the replica with the most data, if it has more than the primary's files
//! replica  begins a forced failover, because the primary takes no write that could be lost
//! ```
//!
//! The wait is limited. Only slotcore replicas tell enough about their data, and understand MFSTART from their primary.

use crate::base::hex::HexId;
use crate::base::leadership::{self, Candidate, Files, Predecessor};
use crate::cluster::health::RETURN_DELAY_MS;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::queries::may_take_over;
use crate::cluster::state::ClusterState;

/// How long a primary waits for a replica that loads a snapshot which it has sent before its restart.
const LOADING_WAIT_MS: u64 = 60_000;

/// The wait of a primary whose files may lack writes. Times are monotonic milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recovery {
    own_data: Predecessor,
    begun_ms: u64,
    /// Since when this node could serve, because it reaches a majority. Only from then on does waiting cost anything.
    waits_since_ms: u64,
    /// The replica that is asked, and since when. It stays the same, so that no two replicas are elected.
    asked: Option<(HexId, u64)>,
}

/// What follows from a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Wait,
    /// Ask this replica to take over.
    Ask(HexId),
    /// The recovery is over.
    End,
}

impl Recovery {
    /// Begins the wait of a node that has started from `files`. `None` if no replica could have more.
    pub fn begin(state: &ClusterState, now_ms: u64, files: Files, has_keys: bool) -> Option<Recovery> {
        let own_data = Predecessor::Restarted { files, has_keys, last_history: state.data.last_history };
        let recovery = Recovery { own_data, begun_ms: now_ms, waits_since_ms: now_ms, asked: None };
        (state.leads_data() && own_replicas(state).next().is_some()).then_some(recovery)
    }

    /// `may_run` tells whether a silent node may be paused, loading or cut off, and has not ended.
    pub fn tick(&mut self, state: &ClusterState, now_ms: u64, may_run: impl Fn(&ClusterNode) -> bool) -> Next {
        if !state.leads_data() {
            return Next::End;
        }
        let Some((replica, asked_ms)) = self.asked else { return self.choose_successor(state, now_ms, may_run) };
        let attempt_ms = state.settings.manual_failover_ms;
        if now_ms < asked_ms + attempt_ms {
            return Next::Ask(replica);
        }
        // The election that the last request has begun must be over before this node takes writes.
        if now_ms < asked_ms + 2 * attempt_ms {
            return Next::Wait;
        }
        if state.reaches_majority() && self.successor(state).is_none_or(|best| best == replica) {
            tracing::warn!("No replica has taken over. This master serves its slots with the data that it has loaded.");
            return Next::End;
        }
        self.asked = None;
        Next::Wait
    }

    fn choose_successor(&mut self, state: &ClusterState, now_ms: u64, may_run: impl Fn(&ClusterNode) -> bool) -> Next {
        if !state.reaches_majority() {
            // The cluster is down in any case. A replica keeps its data until it can be elected.
            self.waits_since_ms = now_ms;
            return Next::Wait;
        }
        let (begun_ms, waited_ms) = (self.begun_ms, now_ms.saturating_sub(self.waits_since_ms));
        let silent = || own_replicas(state).filter(|node| node.contact.answered_ms < begun_ms);
        if silent().next().is_some() && waited_ms < RETURN_DELAY_MS {
            return Next::Wait;
        }
        let is_loading = |node: &ClusterNode| may_take_over(node) && node.contact.lifecycle.is_loading;
        match self.successor(state) {
            Some(replica) => {
                tracing::warn!(
                    "This master has started without its latest data. Asking replica {replica} to take over."
                );
                self.asked = Some((replica, now_ms));
                Next::Ask(replica)
            }
            None if waited_ms < state.timeout_ms() && silent().any(may_run) => Next::Wait,
            None if waited_ms < LOADING_WAIT_MS && own_replicas(state).any(is_loading) => Next::Wait,
            None => Next::End,
        }
    }

    /// The replica with the most data among those that can take over and have more than this node.
    pub fn successor(&self, state: &ClusterState) -> Option<HexId> {
        own_replicas(state)
            .filter(|node| node.contact.is_kin && may_take_over(node))
            .filter(|node| leadership::may_lead(Candidate::of(node.data_copy()), self.own_data, []).is_ok())
            .max_by(|one, other| one.data_copy().compare(&other.data_copy()))
            .map(|node| node.id)
    }
}

fn own_replicas(state: &ClusterState) -> impl Iterator<Item = &ClusterNode> {
    state.replicas_of(NodeIndex::MYSELF).map(|index| state.node(index))
}
