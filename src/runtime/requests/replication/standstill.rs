//! Writes at a standstill: a replica takes over, or the node ends, and what replicas must have is to come to an end.
//!
//! ```text
//! core 0      publishes that no more keys begin to move to other nodes, and asks every core for the end of those that do (`EndMoves`)
//! each core   moves no keys any more: a key is at one node, not at its target and at the replica that takes over (`MovesEnded`)
//! core 0      has heard that of all: it publishes that writes are held, and asks every core behind it to stop (`StopWrites`)
//! each core   holds writes at its gate by now: it tells every other that no more come from it (`WritesStopped`)
//! each core   has heard that of all, and so has run what they had sent before: it sends what it has recorded, and that it stands
//!             still (`StandsStill`)
//! core 0      has heard that of all: the end of the log covers whatever was acknowledged
//! ```
//!
//! What passed the gate before and still waits on a core does not write as long as writes are held: a transaction that hears of its
//! watches is taken for touched (`exec`), a script that takes long stands still (`dispatch`), and neither values in the making nor
//! requests behind keys on their way are gone on with (`key_moves`).

use hashbrown::HashMap;

use crate::base::core_id::CoreId;
use crate::cluster::machine::Machine;
use crate::replication::state::{Hold, HoldStage};
use crate::runtime::requests::Requests;
use crate::runtime::requests::message::Message;

/// One core's part, and core 0's books.
#[derive(Default)]
pub(super) struct Standstill {
    /// The numbers of the holds for which this core is to say that its keys have ceased to move.
    asked: Vec<(u64, Hold)>,
    /// How many cores send this one no more writes, by the number of the hold.
    stopped: HashMap<u64, usize>,
    /// Core 0: how many cores move no keys, by the number of the hold.
    settled: HashMap<u64, usize>,
    /// Core 0: how many cores stand still, by the number of the hold.
    still: HashMap<u64, usize>,
    /// Core 0: counts the holds.
    last: u64,
    /// Core 0: the number of the latest hold of each kind, until all cores stand still or it is over.
    awaited: [Option<u64>; Hold::ALL.len()],
}

impl Standstill {
    /// What is held under this number, unless it is over (core 0).
    fn hold_of(&self, number: u64) -> Option<Hold> {
        Hold::ALL.into_iter().find(|hold| self.awaited[*hold as usize] == Some(number))
    }
}

impl Requests {
    /// Lets writes wait as soon as no keys move to other nodes (core 0). [`Requests::writes_have_stopped`] follows, unless they go on before.
    pub(super) fn hold_writes(&mut self, hold: Hold) {
        self.set_hold(hold, Some(HoldStage::EndsMoves));
        let standstill = &mut self.replicating.standstill;
        standstill.last += 1;
        let number = standstill.last;
        standstill.awaited[hold as usize] = Some(number);
        if self.core.node().replication.are_writes_held() {
            // For something else: no move can end.
            return self.hold_writes_now(hold);
        }
        self.send_to_others(|| Message::EndMoves { number, hold });
        self.end_moves(number, hold);
    }

    /// Lets writes go on, unless something else holds them (core 0).
    pub(super) fn release_writes(&mut self, hold: Hold) {
        self.replicating.standstill.awaited[hold as usize] = None;
        self.set_hold(hold, None);
    }

    fn set_hold(&mut self, hold: Hold, stage: Option<HoldStage>) {
        self.core.node().replication.set_hold(hold, stage);
        self.publish_role();
    }

    /// Core 0 waits until this core moves no keys. It has published before that none begin to move.
    pub(in crate::runtime::requests) fn end_moves(&mut self, number: u64, hold: Hold) {
        self.replicating.standstill.asked.push((number, hold));
        self.tell_that_moves_have_ended();
    }

    /// Whether core 0 is to be told that no keys of this core move any more.
    pub(in crate::runtime::requests) fn have_moves_ended(&self) -> bool {
        let asked = &self.replicating.standstill.asked;
        // A script may take for ever, and moves do not end beside it: the node ends all the same.
        let is_hopeless = || self.core.is_busy() && asked.iter().any(|(_, hold)| *hold == Hold::Leaving);
        !asked.is_empty() && (!self.moves_keys() || is_hopeless())
    }

    /// Tells core 0, if it waits for that and no keys of this core move.
    pub(in crate::runtime::requests) fn tell_that_moves_have_ended(&mut self) {
        if !self.have_moves_ended() {
            return;
        }
        for (number, _) in std::mem::take(&mut self.replicating.standstill.asked) {
            match self.core.id {
                CoreId::FIRST => self.moves_ended_on_a_core(number),
                _ => self.mesh.send(CoreId::FIRST, Message::MovesEnded(number)),
            }
        }
    }

    /// A core moves no keys any more. When none does, writes wait from now on (core 0).
    pub(in crate::runtime::requests) fn moves_ended_on_a_core(&mut self, number: u64) {
        let standstill = &mut self.replicating.standstill;
        if !is_last(&mut standstill.settled, number, self.core.facts.cores_count) {
            return;
        }
        if let Some(hold) = standstill.hold_of(number).filter(|hold| self.awaits_end_of_moves(*hold)) {
            self.hold_writes_now(hold);
        }
    }

    /// Whether writes go on until no keys move (core 0).
    pub(super) fn awaits_end_of_moves(&self, hold: Hold) -> bool {
        let node = self.core.node.as_ref();
        node.is_some_and(|node| node.replication.hold(hold) == Some(HoldStage::EndsMoves))
    }

    /// Lets writes wait, whether keys move or not, if that is still wanted (core 0).
    pub(super) fn hold_writes_now(&mut self, hold: Hold) {
        let Some(number) = self.replicating.standstill.awaited[hold as usize] else { return };
        match hold {
            Hold::Leaving if !self.leaves_replicas() => return,
            Hold::Cluster if !self.is_hold_wanted() => return self.release_writes_for_cluster(),
            _ => {}
        }
        self.set_hold(hold, Some(HoldStage::HoldsWrites));
        self.send_to_others(|| Message::StopWrites(number));
        self.stop_writes(number);
    }

    /// This core sends no more writes to others: the hold was published to it before.
    pub(in crate::runtime::requests) fn stop_writes(&mut self, number: u64) {
        self.send_to_others(|| Message::WritesStopped(number));
        self.writes_stopped_on_a_core(number);
    }

    /// A core sends no more writes to this one.
    pub(in crate::runtime::requests) fn writes_stopped_on_a_core(&mut self, number: u64) {
        if !is_last(&mut self.replicating.standstill.stopped, number, self.core.facts.cores_count) {
            return;
        }
        self.feed_log();
        match self.core.id {
            CoreId::FIRST => self.core_stands_still(number),
            _ => self.mesh.send(CoreId::FIRST, Message::StandsStill(number)),
        }
    }

    /// A core has sent all that it had recorded, and records no more (core 0).
    pub(in crate::runtime::requests) fn core_stands_still(&mut self, number: u64) {
        let standstill = &mut self.replicating.standstill;
        if !is_last(&mut standstill.still, number, self.core.facts.cores_count) {
            return;
        }
        if let Some(hold) = standstill.hold_of(number) {
            standstill.awaited[hold as usize] = None;
            self.writes_have_stopped(hold);
        }
    }

    /// Nothing is written any more, and the log has what was.
    fn writes_have_stopped(&mut self, hold: Hold) {
        match hold {
            Hold::HandOver => self.hand_over_when_replicas_follow(),
            Hold::Cluster => _ = self.cluster_step(Machine::writes_are_held),
            Hold::Leaving => self.leave_when_replicas_follow(),
        }
    }
}

/// Counts one more core. True when it was the last of them.
fn is_last(counts: &mut HashMap<u64, usize>, number: u64, cores_count: usize) -> bool {
    let count = counts.entry(number).or_insert(0);
    *count += 1;
    let is_last = *count == cores_count;
    if is_last {
        counts.remove(&number);
    }
    is_last
}
