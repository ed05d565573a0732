//! What the rules of one part may use: their own state, what all parts share, and a read-only view of the other parts.

use super::Now;
use super::data::{self, Circumstances, OwnData, Report};
use super::outbox::Outbox;
use super::storing::Storing;
use crate::base::assertions::test_assert;
use crate::base::hex::HexId;
use crate::base::random::Random;
use crate::cluster::machine::LinkId;
use crate::cluster::node::Epoch;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::map::Version;

/// What a rule that changes something gets. It leaves packets, actions and its effects on other parts in the outbox.
pub(super) struct Scope<'m, Part> {
    pub own: &'m mut Part,
    pub state: &'m mut ClusterState,
    pub random: &'m mut Random,
    pub storing: &'m mut Storing,
    pub outbox: &'m mut Outbox,
    pub others: Others<'m>,
}

/// What a query gets.
pub(super) struct Reader<'m, Part> {
    pub own: &'m Part,
    pub state: &'m ClusterState,
    pub others: Others<'m>,
}

/// What the parts may know of each other, as it was when the rule began.
#[derive(Clone, Copy)]
pub(super) struct Others<'m> {
    pub data: &'m OwnData,
    pub has_seen_all_primaries: bool,
    /// The grace period after a partition runs. This node declares no node failed meanwhile, not even itself.
    pub is_checking_suspicions: bool,
    /// The id that the next link will get.
    pub next_link: LinkId,
    /// This node has granted slots to other nodes, which may take them at any time.
    pub has_grants: bool,
    /// The runtime was told to follow a primary.
    pub is_following: bool,
    /// A shutdown has begun.
    pub is_leaving: bool,
    /// This primary has restarted, and waits for a replica that may have newer data.
    pub is_recovering: bool,
    /// A manual failover is under way, with this node in either role.
    pub is_in_manual_failover: bool,
    /// The replica that was told this primary's offset. Nothing has been written since.
    pub paused_for: Option<HexId>,
    /// The same replica, while it still has time to take over.
    pub heir: Option<HexId>,
    /// The epoch of the election for which this replica has enough votes.
    pub won_epoch: Option<Epoch>,
    /// This replica has the votes of an election, and waits for the shard map.
    pub is_elected: bool,
    /// The latest version of the shard map that this node may have proposed.
    pub proposed_version: Version,
}

impl<Part> Clone for Reader<'_, Part> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Part> Copy for Reader<'_, Part> {}

impl<Part> Scope<'_, Part> {
    pub fn reader(&self) -> Reader<'_, Part> {
        Reader { own: self.own, state: self.state, others: self.others }
    }

    /// Has the state synced at once. Must be called before a pledge is made.
    pub fn pledge(&mut self) {
        self.storing.pledge(self.outbox);
    }

    /// Must be called for a change that must be on the disk before other nodes hear of it. Only an order or an intention
    /// may make one.
    pub fn note_stored_change(&mut self) {
        test_assert!(self.storing.must_save(), "this step is not stored before its packets leave");
        self.outbox.is_unsaved = true;
    }
}

impl Others<'_> {
    /// Whether a replica may have newer data than this primary. No replica may copy it meanwhile.
    pub fn has_lost_data(&self, state: &ClusterState) -> bool {
        data::has_lost_data(state, self.is_recovering)
    }

    /// Whether another node may have newer keys of this node's slots, so that it must neither give nor take any: it may
    /// have been replaced, or it has started without its data.
    pub fn may_lack_keys(&self, state: &ClusterState, now: Now) -> bool {
        state.may_be_replaced(now.ms) || self.has_lost_data(state)
    }

    /// Whether other nodes may have taken slots of this node without its knowledge.
    pub fn may_have_lost_slots(&self, state: &ClusterState) -> bool {
        self.has_grants || !state.uncertain.is_empty()
    }

    /// What this node says of its data.
    pub fn report(&self, state: &ClusterState) -> Report {
        let Others { is_leaving, has_seen_all_primaries, .. } = *self;
        let has_lost_data = self.has_lost_data(state);
        self.data.report(state, Circumstances { is_leaving, has_lost_data, has_seen_all_primaries })
    }
}
