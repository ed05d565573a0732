//! Holds: writes come to a stop on all cores, so that replicas can get everything. A replica takes over, or the node ends.
//!
//! ```text
//! core 0      publishes that no more keys begin to move to other nodes, and sends `EndMoves`
//! each core   sends `MovesEnded` when it moves no keys. So no key is both at its target and at the replica that takes over
//! core 0      has heard that from all: publishes that writes are held, and sends `StopWrites`
//! each core   holds writes at its gate by now, and sends every core `WritesStopped`
//! each core   has heard that from all, so it has run their earlier writes: sends its records, and then `StandsStill`
//! core 0      has heard that from all: the end of the log covers everything that was acknowledged
//! ```
//!
//! Work that has passed the gate before does not write while writes are held. A transaction that waits for its watches
//! counts as touched, a slow script stands still, and large RESTOREs and requests behind moving keys wait.

use super::{Action, Context};
use crate::base::tally::Tally;
use crate::replication::state::{Hold, HoldStage};

/// What the cores tell each other. Each hold has its own number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldMessage {
    EndMoves { number: u64, hold: Hold },
    MovesEnded(u64),
    StopWrites(u64),
    WritesStopped(u64),
    StandsStill(u64),
}

/// One core's part.
#[derive(Default)]
pub struct CoreHolds {
    /// The holds for which this core must send `MovesEnded`.
    asked: Vec<(u64, Hold)>,
    /// The cores that send this one no more writes.
    stopped: Tally<u64>,
    /// The holds for which this core must send `StandsStill` when no script is half done.
    pub still_after_script: Vec<u64>,
}

impl CoreHolds {
    /// Whether core 0 waits for a message of this core.
    #[inline]
    pub fn owes_message(&self) -> bool {
        !(self.asked.is_empty() && self.still_after_script.is_empty())
    }

    /// `EndMoves` has come.
    pub fn end_moves(&mut self, number: u64, hold: Hold) {
        self.asked.push((number, hold));
    }

    /// Whether `MovesEnded` must be sent now. A script may never end, and no move ends beside it. The node ends all the same.
    #[inline]
    pub fn have_moves_ended(&self, moves_keys: bool, has_slow_script: bool) -> bool {
        let is_leaving = || self.asked.iter().any(|(_, hold)| *hold == Hold::Leaving);
        !self.asked.is_empty() && (!moves_keys || has_slow_script && is_leaving())
    }

    /// Returns the numbers for which `MovesEnded` must be sent, and forgets them.
    pub fn take_asked(&mut self) -> Vec<u64> {
        self.asked.drain(..).map(|(number, _)| number).collect()
    }

    /// `WritesStopped` has come. Returns true if this core stands still now.
    pub fn writes_stopped(&mut self, number: u64, cores_count: usize) -> bool {
        self.stopped.is_last(number, cores_count)
    }
}

/// Core 0's part.
#[derive(Default)]
pub struct Holds {
    /// The cores that move no keys, and those that stand still.
    settled: Tally<u64>,
    still: Tally<u64>,
    last_number: u64,
    /// The number of the latest hold of each kind, until all cores stand still or it is over.
    awaited: [Option<u64>; Hold::ALL.len()],
}

impl Holds {
    /// Lets writes wait as soon as no keys move to other nodes.
    pub fn begin(&mut self, cx: &mut Context<'_>, hold: Hold) {
        set_stage(cx, hold, Some(HoldStage::EndsMoves));
        self.last_number += 1;
        self.awaited[hold as usize] = Some(self.last_number);
        cx.actions.push(match cx.books.are_writes_held() {
            // Another hold keeps all moves from ending.
            true => Action::MovesEnded(hold),
            false => Action::TellCores(HoldMessage::EndMoves { number: self.last_number, hold }),
        });
    }

    /// Lets writes wait for a replica that takes over in the cluster, for so long from now on at most.
    pub fn begin_for_cluster(&mut self, cx: &mut Context<'_>, for_ms: u64) {
        cx.books.cluster_hold_until_ms = Some(cx.now_ms().saturating_add(for_ms));
        if cx.books.hold(Hold::Cluster).is_none() {
            self.begin(cx, Hold::Cluster);
        }
    }

    /// `MovesEnded` has come.
    pub fn moves_ended(&mut self, cx: &mut Context<'_>, number: u64) {
        if self.settled.is_last(number, cx.cores_count) {
            let hold = self.hold_of(number).filter(|hold| cx.books.hold(*hold) == Some(HoldStage::EndsMoves));
            cx.actions.extend(hold.map(Action::MovesEnded));
        }
    }

    /// Whether this hold has begun, and the cores do not stand still yet.
    pub fn is_awaited(&self, hold: Hold) -> bool {
        self.awaited[hold as usize].is_some()
    }

    /// Lets writes wait, whether keys move or not.
    pub fn stop_writes(&mut self, cx: &mut Context<'_>, hold: Hold) {
        if let Some(number) = self.awaited[hold as usize] {
            set_stage(cx, hold, Some(HoldStage::HoldsWrites));
            cx.actions.push(Action::TellCores(HoldMessage::StopWrites(number)));
        }
    }

    /// `StandsStill` has come.
    pub fn stands_still(&mut self, cx: &mut Context<'_>, number: u64) {
        if self.still.is_last(number, cx.cores_count)
            && let Some(hold) = self.hold_of(number)
        {
            self.awaited[hold as usize] = None;
            cx.actions.push(Action::WritesStopped(hold));
        }
    }

    /// Lets writes go on, unless another hold keeps them.
    pub fn release(&mut self, cx: &mut Context<'_>, hold: Hold) {
        self.awaited[hold as usize] = None;
        cx.books.cluster_hold_until_ms.take_if(|_| hold == Hold::Cluster);
        set_stage(cx, hold, None);
    }

    /// Ends the hold for the cluster if its time is over.
    pub fn release_if_late(&mut self, cx: &mut Context<'_>) {
        if cx.books.cluster_hold_until_ms.is_some_and(|until_ms| cx.now_ms() >= until_ms) {
            tracing::warn!("Writes were held back for a failover that did not come about: they go on");
            self.release(cx, Hold::Cluster);
        }
    }

    /// The hold with this number, unless it is over.
    fn hold_of(&self, number: u64) -> Option<Hold> {
        Hold::ALL.into_iter().find(|hold| self.awaited[*hold as usize] == Some(number))
    }
}

fn set_stage(cx: &mut Context<'_>, hold: Hold, stage: Option<HoldStage>) {
    cx.books.set_hold(hold, stage);
    cx.actions.push(Action::PublishRole);
}
