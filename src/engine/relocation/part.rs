//! Every core's part in a relocation: whether it has marked, and whether it may give or take the slots.

use std::collections::VecDeque;

use hashbrown::HashMap;

use super::{Moved, Relocation};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::slot::SlotSet;

/// What a core must do when all cores have marked.
pub enum Turn {
    /// Give the slots, or refuse.
    Give,
    /// Put in the slots that have come. Then drop those that the node has lost meanwhile.
    Take { moved: Box<Moved>, lost: Box<SlotSet> },
}

/// One core's state.
#[derive(Default)]
pub struct Part {
    /// The giver: a relocation's number, and its slots, which the walk of a snapshot must go through first.
    pub preparing: Option<(u64, Box<SlotSet>)>,
    has_marked: bool,
    /// The giver has given, or will not.
    has_given: bool,
    /// How many cores have marked, by number. A mark may come before `Hold`.
    marks: HashMap<u64, usize>,
    /// The taker: what waits for marks, and which of its slots the node has lost meanwhile.
    arrived: Option<Box<Moved>>,
    lost: Box<SlotSet>,
    /// Clients of this core that have gone meanwhile, or whose peers send nothing more.
    left: Vec<ClientRef>,
    /// The number of the last relocation that is over.
    last: u64,
    /// The giver: positions up to which the journal must be safe, with the numbers of their relocations.
    given: VecDeque<(u64, u64)>,
}

impl Part {
    /// `Hold` has come.
    pub fn hold(&mut self) {
        (self.has_marked, self.has_given) = (false, false);
        self.lost.clear();
    }

    #[inline]
    pub fn has_marked(&self) -> bool {
        self.has_marked
    }

    /// This core sends its marks.
    pub fn mark(&mut self) {
        self.has_marked = true;
    }

    /// `Mark` has come. It may come behind the end of a relocation that was called off.
    pub fn marked(&mut self, number: u64) {
        if number > self.last {
            *self.marks.entry(number).or_default() += 1;
        }
    }

    /// `Install` has come.
    pub fn arrived(&mut self, moved: Box<Moved>) {
        self.arrived = Some(moved);
    }

    /// Returns what `core` must do now that nothing more about the slots can come. It returns that only once.
    pub fn next_turn(&mut self, relocation: &Relocation, core: CoreId, cores_count: usize) -> Option<Turn> {
        self.marks.get(&relocation.number).filter(|marks| **marks == cores_count)?;
        if core == relocation.from {
            return self.forgo_giving().then_some(Turn::Give);
        }
        self.arrived.take().map(|moved| Turn::Take { moved, lost: std::mem::take(&mut self.lost) })
    }

    /// The giver does not give later. Returns false if it has given or refused already.
    pub fn forgo_giving(&mut self) -> bool {
        !std::mem::replace(&mut self.has_given, true)
    }

    /// The node has lost these slots while `relocation` brings some to this core.
    pub fn lose(&mut self, relocation: &Relocation, slots: &SlotSet) {
        self.lost.extend(slots.iter().filter(|slot| relocation.slots.contains(*slot)));
    }

    /// All cores are told that a client of this core has gone. The taker may hear it before it has the slots.
    pub fn client_left(&mut self, client: ClientRef) {
        self.left.push(client);
    }

    /// `Release` has come. Returns the clients of which the taker must hear again.
    ///
    /// # Panics
    /// Slots have come that were not taken.
    pub fn release(&mut self, number: u64) -> Vec<ClientRef> {
        assert!(self.arrived.is_none(), "what has come is put in before the end");
        self.marks.remove(&number);
        self.last = number;
        std::mem::take(&mut self.left)
    }

    /// The giver's changes are safe when its journal is, up to this position.
    pub fn await_safety(&mut self, position: u64, number: u64) {
        self.given.push_back((position, number));
    }

    /// Returns a relocation whose changes are safe now that the journal is up to `position`.
    #[inline]
    pub fn next_safe(&mut self, position: u64) -> Option<u64> {
        self.given.pop_front_if(|(wanted, _)| *wanted <= position).map(|(_, number)| number)
    }
}
