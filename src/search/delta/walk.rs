//! The walk over the keys that no write has announced, such as those that existed before an index.
//!
//! All indexes share one walk, which goes round the slots. An index is complete one round after it has joined, so
//! indexes that join later do not set it back.

use std::collections::VecDeque;

use crate::base::slot::{SLOTS_COUNT, Slot, SlotSet};

const ROUND: u64 = SLOTS_COUNT as u64;

/// The indexes from a revision of the catalog on lack keys, until the walk has reached a position.
#[derive(Clone, Copy, Debug)]
struct Build {
    first_revision: u64,
    end: u64,
}

/// Where the walk is, and who waits for it.
#[derive(Debug, Default)]
pub struct Walk {
    /// The slots that it has still to begin.
    pending: SlotSet,
    /// The slot that it is in, and the place there.
    current: Option<(Slot, u64)>,
    /// How many slots it has begun or passed over, in all rounds.
    position: u64,
    /// In ascending order of both their figures.
    builds: VecDeque<Build>,
}

impl Walk {
    /// Has these slots walked for the indexes that the catalog has got in this revision or later.
    pub fn request(&mut self, slots: &SlotSet, first_revision: u64) {
        self.pending = self.pending.with(slots);
        while self.builds.pop_back_if(|build| build.first_revision >= first_revision).is_some() {}
        self.builds.push_back(Build { first_revision, end: self.position + ROUND });
    }

    pub fn is_active(&self) -> bool {
        !self.builds.is_empty()
    }

    /// Whether an index of this revision waits for the walk.
    pub fn is_needed_by(&self, revision: u64) -> bool {
        self.builds.front().is_some_and(|build| build.first_revision <= revision)
    }

    /// The first revision whose indexes wait for the walk.
    pub fn first_revision(&self) -> Option<u64> {
        self.builds.front().map(|build| build.first_revision)
    }

    /// In ascending order: revisions, and the share of all slots that indexes from there on wait for, 0 to 1.
    pub fn shares(&self) -> Vec<(u64, f64)> {
        let left_count =
            |build: &Build| build.end.saturating_sub(self.position).min(self.pending.count() as u64).max(1);
        self.builds.iter().map(|build| (build.first_revision, left_count(build) as f64 / ROUND as f64)).collect()
    }

    /// The slots that it has not finished.
    pub fn unfinished_slots(&self) -> SlotSet {
        let mut slots = self.pending.clone();
        slots.extend(self.current.map(|(slot, _)| slot));
        slots
    }

    /// The slot and the place where the walk goes on. `None` if it has ended.
    pub fn next_place(&mut self) -> Option<(Slot, u64)> {
        if self.current.is_none() {
            let from = (self.position % ROUND) as usize;
            let Some(slot) = self.pending.first_from(from).or_else(|| self.pending.first_from(0)) else {
                self.builds.clear();
                return None;
            };
            self.pending.remove(slot);
            self.position += ((slot.index() + SLOTS_COUNT - from) % SLOTS_COUNT) as u64 + 1;
            self.current = Some((slot, 0));
        }
        self.current
    }

    /// Notes where the walk goes on in its slot, or with `None` that it has finished that.
    pub fn advance(&mut self, place: Option<u64>) {
        self.current = self.current.zip(place).map(|((slot, _), place)| (slot, place));
        while self.current.is_none() && self.builds.pop_front_if(|build| build.end <= self.position).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_sees_each_slot_once_whatever_joins_later() {
        let mut walk = Walk::default();
        walk.request(&SlotSet::full(), 1);
        walk.next_place();
        walk.advance(Some(7));
        walk.request(&SlotSet::full(), 2);
        let mut whole_slots = SlotSet::new();
        let mut steps_count = 0;
        while walk.is_needed_by(2) {
            let (slot, place) = walk.next_place().unwrap();
            whole_slots.extend((place == 0).then_some(slot));
            walk.advance(None);
            steps_count += 1;
            if steps_count % 1000 == 0 {
                walk.request(&SlotSet::full(), 2 + steps_count);
            }
        }
        assert!(whole_slots == SlotSet::full() && steps_count == ROUND + 1);
        assert!(!walk.is_needed_by(1) && walk.is_needed_by(1002));
    }
}
