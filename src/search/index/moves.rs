//! Indexes of slots that move to another core of the node.
//!
//! A part goes along if all slots of its home do. Other slots are indexed anew by the core that takes them.

use super::one::Change;
use super::part::Part;
use super::{Indexes, list_if_busy};
use crate::base::slot::{Slot, SlotSet};
use crate::search::catalog::Version;

/// What the indexes of one core have of some slots.
#[derive(Debug, Default)]
pub struct MovedIndexes {
    revision: Option<u64>,
    /// With their indexes and homes.
    parts: Vec<(Version, usize, Box<Part>)>,
    /// The slots whose keys are all in the parts, or among the changes.
    indexed_slots: Box<SlotSet>,
    changes: Vec<Change>,
}

impl MovedIndexes {
    /// Allocated bytes, about.
    pub fn memory_bytes(&self) -> usize {
        self.parts.iter().map(|(_, _, part)| part.memory_bytes()).map(|(segments, vectors)| segments + vectors).sum()
    }
}

impl Indexes {
    /// Gives up the documents of slots that leave this core.
    pub fn take_slots(&mut self, slots: &SlotSet) -> MovedIndexes {
        let mut is_whole = vec![true; self.homes.count];
        SlotSet::full().without(slots).iter().for_each(|slot| is_whole[self.homes.of(slot)] = false);
        let whole_slots: SlotSet = Slot::all().filter(|slot| is_whole[self.homes.of(*slot)]).collect();
        let mut moved = MovedIndexes {
            revision: self.revision,
            indexed_slots: Box::new(whole_slots.without(&self.walk.slots)),
            ..MovedIndexes::default()
        };
        for (version, index) in &mut self.all {
            let whole = index.parts.iter_mut().enumerate().filter(|(home, _)| is_whole[*home]);
            moved.parts.extend(whole.filter_map(|(home, part)| Some((*version, home, part.take()?))));
        }
        self.busy_parts.retain(|(_, home)| !is_whole[*home]);
        let (leaving, staying): (Vec<_>, Vec<_>) = self.queue.drain(..).partition(|change| slots.contains(change.slot));
        self.counters.done += leaving.len() as u64;
        self.counters.generation += 1;
        self.queue = staying.into();
        self.queued_keys.clear();
        moved.changes = leaving;
        self.remove_slots(slots);
        moved
    }

    /// Takes over what [`Indexes::take_slots`] has returned for these slots on another core.
    pub fn put_slots(&mut self, slots: &SlotSet, moved: MovedIndexes) {
        self.counters.generation += 1;
        // The giver may not have known all indexes.
        let indexed_slots = if moved.revision == self.revision { *moved.indexed_slots } else { SlotSet::new() };
        self.add_slots(&slots.without(&indexed_slots));
        for (version, home, mut part) in moved.parts {
            let Some(index) = self.all.get_mut(&version) else {
                part.discard(&mut self.garbage);
                continue;
            };
            part.leave_core();
            self.busy_parts.retain(|listed| *listed != (version, home));
            list_if_busy(&mut part, (version, home), &mut self.busy_parts);
            index.parts[home].replace(part).into_iter().for_each(|old| old.discard(&mut self.garbage));
        }
        self.counters.queued += moved.changes.len() as u64;
        self.queue.extend(moved.changes);
    }
}
