//! CLUSTER FAILOVER: a replica takes over from a primary that is well, and nothing is lost.
//!
//! ```text
//! replica  order -> it is in step with its primary -> MFSTART, with each tick until it is heard -> primary
//! primary  lets keys arrive that MIGRATE moves, then holds writes back; once all cores do, and what they had written is in the log, says its offset, marked as standing still
//! replica  has that offset of the same history -> asks for votes, marked as ordered -> wins as in any election
//! primary  sees its slots claimed -> becomes a replica, releases the writes, which are redirected
//! ```

use super::super::message::Body;
use super::super::node::NodeIndex;
use super::super::standing::Standing;
use super::{Action, Machine, Now};
use crate::base::hex::HexId;

/// Writes are held back for so many times `cluster-manual-failover-timeout`, unless the end is heard before.
const HOLD_TIMES: u64 = 2;

/// CLUSTER FAILOVER's kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverKind {
    /// With the primary's help.
    Ordered,
    /// Without its help, with the votes of the others.
    Force,
    /// Without anybody's.
    Takeover,
}

/// One that is under way.
#[derive(Clone, Debug)]
pub(super) struct ManualFailover {
    ends_ms: u64,
    part: Part,
}

#[derive(Clone, Debug)]
enum Part {
    /// Of the primary: who takes over, and whether writes are held by now.
    Primary { replica: HexId, has_paused: bool },
    /// Of the replica: where the primary's data stand still.
    Replica { stage: Stage },
}

/// How far a replica is.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// It does not have its primary's data yet, which need not hold its writes back meanwhile.
    Synchronising,
    /// The primary has been asked to stand still.
    Asking,
    /// It does, here.
    Catching { primary: Standing },
    /// The vote may be asked for.
    Ready,
}

impl Machine {
    /// The order, on a replica that may carry it out.
    pub(super) fn begin_manual_failover(&mut self, now: Now, kind: FailoverKind) {
        self.end_manual_failover();
        let stage = if kind == FailoverKind::Force { Stage::Ready } else { Stage::Synchronising };
        let part = Part::Replica { stage };
        self.manual = Some(ManualFailover { ends_ms: now.ms + self.state.settings.manual_failover_ms, part });
        // It has no delay and no rank, whatever election there was before.
        self.forget_election();
        match kind {
            FailoverKind::Takeover => {
                tracing::info!("Taking over the master (user request).");
                self.take_epoch(self.state.current_epoch.of_election());
                self.replace_primary(now);
            }
            FailoverKind::Force => tracing::info!("Forced failover user request accepted."),
            FailoverKind::Ordered => {
                tracing::info!("Manual failover user request accepted.");
                self.tend_manual_failover(now);
            }
        }
    }

    /// A replica of this node asks it to hold writes back.
    pub(super) fn begin_handing_over(&mut self, now: Now, sender: NodeIndex) {
        let node = self.state.node(sender);
        if self.state.myself().is_replica() || node.primary != Some(NodeIndex::MYSELF) {
            return;
        }
        let (replica, name) = (node.id, node.human_name.clone());
        // It asks again until it is told where this node stands still.
        let refuse =
            |why| tracing::debug!("Manual failover requested by replica {replica} ({name}) while {why}: not now.");
        if self.may_have_lost_slots() {
            return refuse("slots change hands");
        }
        let ends_ms = now.ms + self.state.settings.manual_failover_ms;
        match &mut self.manual {
            Some(ManualFailover { part: Part::Primary { replica: first, .. }, .. }) if *first != replica => {
                return refuse("another one takes over");
            }
            // The replica gives up when its own time is over, however often it asks.
            Some(_) => {}
            None => {
                tracing::info!("Manual failover requested by replica {replica} ({name}).");
                let part = Part::Primary { replica, has_paused: false };
                self.manual = Some(ManualFailover { ends_ms, part });
            }
        }
        self.holds_writes = true;
        self.actions.push(Action::HoldWrites { for_ms: self.state.settings.manual_failover_ms * HOLD_TIMES });
    }

    /// All cores hold writes back, and `note_data` has told the offset that this left.
    pub fn writes_are_held(&mut self, now: Now) {
        let Some(ManualFailover { part: Part::Primary { replica, has_paused }, ends_ms }) = &mut self.manual else {
            return;
        };
        // Longer than the replica tries.
        (*has_paused, *ends_ms) = (true, now.ms + self.state.settings.manual_failover_ms);
        let replica = *replica;
        if let Some(index) = self.state.find(&replica) {
            self.ping(now, index);
        }
    }

    /// Whether a replica waits for this node to stand still.
    pub fn is_asked_to_stand_still(&self) -> bool {
        matches!(self.manual, Some(ManualFailover { part: Part::Primary { .. }, .. }))
    }

    /// Whether this replica is the one to take over: it is kept up to date with each tick.
    pub(super) fn is_handing_over_to(&self, id: &HexId) -> bool {
        let manual = self.manual.as_ref().map(|manual| &manual.part);
        matches!(manual, Some(Part::Primary { replica, has_paused: true }) if replica == id)
    }

    /// The primary of this node says where its data stand still.
    pub(super) fn note_paused_place(&mut self, sender: NodeIndex, primary: &Standing) {
        if self.state.myself().primary != Some(sender) {
            return;
        }
        if let Some(ManualFailover { part: Part::Replica { stage }, .. }) = &mut self.manual
            && matches!(stage, Stage::Asking | Stage::Catching { .. })
        {
            if *stage == Stage::Asking {
                tracing::info!("Received replication offset for paused master manual failover: {}", primary.offset);
            }
            // A later word counts: the first replica after a start gives the primary a new history.
            *stage = Stage::Catching { primary: *primary };
        }
    }

    fn stage(&self) -> Option<Stage> {
        match self.manual.as_ref()?.part {
            Part::Replica { stage } => Some(stage),
            Part::Primary { .. } => None,
        }
    }

    /// Whether this replica waits for its primary's last data, and has them. Offsets are compared where both have one history only.
    pub(super) fn is_paused_place_reached(&self) -> bool {
        let Some(Stage::Catching { primary }) = self.stage() else { return false };
        self.place_in_step().is_some_and(|own| match primary.place {
            Some(paused) => own.covers(&paused),
            // Another server: that the histories are one, the link has told.
            None => own.offset >= primary.offset,
        })
    }

    /// Whether the vote may be asked for.
    pub(super) fn may_start_manual(&self) -> bool {
        self.stage() == Some(Stage::Ready)
    }

    pub(super) fn tend_manual_failover(&mut self, now: Now) {
        let Some(manual) = &self.manual else { return };
        if now.ms >= manual.ends_ms {
            tracing::warn!("Manual failover timed out.");
            return self.end_manual_failover();
        }
        if self.stage() == Some(Stage::Synchronising) && self.place_in_step().is_some() {
            self.enter(Stage::Asking);
            self.ask_to_hand_over();
        } else if self.is_paused_place_reached() {
            self.enter(Stage::Ready);
            self.forget_election();
            tracing::info!("All master replication stream processed, manual failover can start.");
        }
    }

    /// Asks the primary to stand still, if it has not said that it does. It may not have heard, or could not then.
    pub(super) fn ask_to_hand_over(&mut self) {
        if let Some(primary) = self.state.myself().primary.filter(|_| self.stage() == Some(Stage::Asking)) {
            self.send_to(primary, Body::ManualFailoverStart);
        }
    }

    fn enter(&mut self, next: Stage) {
        if let Some(ManualFailover { part: Part::Replica { stage }, .. }) = &mut self.manual {
            *stage = next;
        }
    }

    /// It is over, done or not. Votes that were given for it count no more.
    pub(super) fn end_manual_failover(&mut self) {
        if self.may_start_manual() {
            self.forget_election();
        }
        self.manual = None;
        if std::mem::take(&mut self.holds_writes) {
            self.actions.push(Action::ReleaseWrites);
        }
    }
}
