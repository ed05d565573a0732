//! The part `failover`: when a replica takes its primary's place.
//!
//! That follows a failure (`election`, `votes`), an order (`manual_failover`), a shutdown (`handover`), a restart without the latest
//! data (`comparison`, `recovery`), or a primary that cannot serve (`failing_disk`, `step_down`). This part only decides. `ownership` changes the roles and the owners.

mod comparison;
mod election;
mod failing_disk;
mod handover;
mod manual_failover;
mod orders;
mod overtime;
mod recovery;
mod step_down;
mod steps;
mod votes;

pub use handover::Heir;
pub use manual_failover::FailoverKind;

pub(super) use comparison::{compare_copies, late_copy, may_have_more, report_late_copy};
pub(super) use failing_disk::{handle_takeover_order, tick_failing_disk};
pub(super) use handover::{
    ask_to_take_over, handle_takeover_request, heir, note_new_primary, set_leaving, tick_handover,
};
pub(super) use manual_failover::{
    ask_to_hand_over, begin_handing_over, end_attempts, end_manual_failover, is_paused_place_reached,
    note_paused_place, tend_manual_failover, writes_are_held,
};
pub(super) use orders::{fail_over, order_replica};
pub(super) use overtime::{handle_stand_by, handle_time_request, tick_overtime};
pub(super) use step_down::tick_step_down;
pub(super) use steps::{
    consider_vote, end_recovery, has_data_of_shard, look_for_newer_data, reason_against_replicas, tend_election,
    tick_recovery,
};

#[cfg(test)]
pub(super) use manual_failover::begin_manual_failover;

use super::data;
use crate::cluster::message::Header;
use crate::cluster::node::{Epoch, NodeIndex};
use crate::cluster::state::ClusterState;
use comparison::Comparison;
use election::Election;
use failing_disk::FailingDisk;
use handover::Handover;
use manual_failover::ManualFailover;
use overtime::Overtime;
use recovery::Recovery;

/// The failovers that this node takes part in.
#[derive(Clone, Default)]
pub(super) struct Failover {
    election: Election,
    /// This replica has the votes of an election, and waits for the shard map.
    is_elected: bool,
    manual: Option<ManualFailover>,
    /// Whether this node makes writes wait.
    holds_writes: bool,
    /// Whether this node has ever asked a primary to hold its writes, and when it last did so again.
    has_asked_for_pause: bool,
    asked_again_ms: Option<u64>,
    overtime: Overtime,
    handover: Handover,
    recovery: Option<Recovery>,
    comparison: Comparison,
    disk: FailingDisk,
    /// From when on this primary may declare itself failed again. In monotonic milliseconds.
    may_step_down_ms: u64,
}

/// What is restored if nodes.conf cannot be written.
#[derive(Clone)]
pub(super) struct Undo {
    manual: Option<ManualFailover>,
}

impl Failover {
    pub(super) fn undo(&self) -> Undo {
        Undo { manual: self.manual.clone() }
    }

    pub(super) fn restore(&mut self, undo: Undo) {
        self.manual = undo.manual;
    }

    /// Whether this replica has the votes of an election, and waits for the shard map.
    pub(super) fn is_elected(&self) -> bool {
        self.is_elected
    }

    pub(super) fn forget_election(&mut self) {
        self.election = Election::default();
    }

    /// The epoch of the election for which this node has enough votes.
    pub(super) fn won_epoch(&self, state: &ClusterState) -> Option<Epoch> {
        self.election.is_won(state).then(|| self.election.epoch())
    }

    /// A node has voted for this one.
    pub(super) fn count_vote(&mut self, state: &ClusterState, sender: NodeIndex, header: &Header) {
        self.election.count_vote(state, sender, header.current_epoch);
    }

    /// Whether this primary waits for a replica that may have newer data. No replica may copy it meanwhile.
    pub(super) fn has_lost_data(&self, state: &ClusterState) -> bool {
        data::has_lost_data(state, self.is_recovering())
    }

    /// Whether this primary has restarted, and looks for a replica with newer data or yields to one.
    pub(super) fn is_recovering(&self) -> bool {
        self.recovery.is_some() || self.comparison.is_yielding
    }

    /// Whether this primary holds its writes for a successor, or is shutting down.
    pub(super) fn is_about_to_leave(&self, state: &ClusterState) -> bool {
        state.myself().is_primary() && (self.holds_writes || self.is_leaving())
    }

    pub(super) fn forget_win(&mut self) {
        self.is_elected = false;
    }

    /// Whether a manual failover is under way, with this node in either role.
    pub(super) fn is_in_manual_failover(&self) -> bool {
        self.manual.is_some()
    }
}
