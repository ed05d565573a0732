//! The part `failover`: when a replica takes its primary's place.
//!
//! That follows a failure (`election`), an order (`manual_failover`), a shutdown (`handover`), a restart without the latest
//! data (`recovery`), or a primary that cannot serve (`failing_disk`, `step_down`). This part only decides. `ownership` changes the roles and the owners.

mod election;
mod failing_disk;
mod handover;
mod manual_failover;
mod orders;
mod recovery;
mod step_down;

pub use handover::Heir;
pub use manual_failover::FailoverKind;

pub(super) use election::{consider_vote, rivals, tend_election};
pub(super) use failing_disk::{handle_takeover_order, tick_failing_disk};
pub(super) use handover::{
    announce_successor, ask_to_take_over, handle_takeover_request, heir, may_take_over, set_leaving, tick_handover,
};
pub(super) use manual_failover::{
    ask_to_hand_over, begin_handing_over, end_manual_failover, is_paused_place_reached, note_paused_place,
    tend_manual_failover, writes_are_held,
};
pub(super) use recovery::{
    begin_recovery, end_recovery, has_data_of_shard, look_for_newer_data, reason_against_replicas, tick_recovery,
};
pub(super) use step_down::tick_step_down;

#[cfg(test)]
pub(super) use manual_failover::begin_manual_failover;

use election::Election;
use failing_disk::FailingDisk;
use handover::Handover;
use manual_failover::ManualFailover;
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
    handover: Handover,
    recovery: Option<Recovery>,
    disk: FailingDisk,
    /// From when on this primary may declare itself failed again. In monotonic milliseconds.
    may_step_down_ms: u64,
}

/// What is restored if nodes.conf cannot be written.
#[derive(Clone)]
pub(super) struct Undo {
    manual: Option<ManualFailover>,
}

/// Why CLUSTER FAILOVER is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverRefusal {
    Primary,
    PrimaryUnknown,
    PrimaryDown,
    /// The order could lose acknowledged writes of an in-sync set, and does not accept that.
    NotInSync,
    NeedsVoters,
    /// The node is a witness of a failover group, or its group has not formed.
    NoDataMember,
    /// The node loads its primary's data, and has only a part of them.
    Loading,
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

    pub(super) fn forget_win(&mut self) {
        self.is_elected = false;
    }

    /// Whether a manual failover is under way, with this node in either role.
    pub(super) fn is_in_manual_failover(&self) -> bool {
        self.manual.is_some()
    }
}
