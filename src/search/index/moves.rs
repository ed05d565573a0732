//! Indexes of slots that move to another core of the node. Their documents go along as `portion`s.

use super::Indexes;
use super::portion::Portion;
use super::queue::Change;
use crate::base::slot::SlotSet;
use crate::search::catalog::Version;

/// What the indexes of one core have of some slots.
#[derive(Debug, Default)]
pub struct MovedIndexes {
    revision: Option<u64>,
    portions: Vec<(Version, Portion)>,
    /// The slots whose keys are all in the portions, or among the changes.
    indexed_slots: Box<SlotSet>,
    changes: Vec<Change>,
}

impl MovedIndexes {
    /// Allocated bytes, about.
    pub fn memory_bytes(&self) -> usize {
        self.portions.iter().map(|(_, portion)| portion.view().sizes().memory_bytes()).sum()
    }
}

impl Indexes {
    /// Gives up the documents of slots that leave this core.
    pub fn take_slots(&mut self, slots: &SlotSet) -> MovedIndexes {
        self.apply_removed_slots();
        self.counters.generation += 1;
        let mut portions = Vec::new();
        let mut unsure = SlotSet::new();
        for (version, index) in &mut self.all {
            portions.extend(index.take_slots(slots, &mut unsure).into_iter().map(|portion| (*version, portion)));
            self.upkeep.review(*version, index);
        }
        self.add_slots(&unsure);
        MovedIndexes {
            revision: self.revision(),
            portions,
            indexed_slots: Box::new(slots.without(&self.walk.unfinished_slots())),
            changes: self.queue.take_slots(slots),
        }
    }

    /// Takes over what [`Indexes::take_slots`] has returned for these slots on another core.
    pub fn put_slots(&mut self, slots: &SlotSet, moved: MovedIndexes) {
        self.apply_removed_slots();
        self.counters.generation += 1;
        // The giver may not have known all indexes.
        let mut unsure =
            if moved.revision == self.revision() { slots.without(&moved.indexed_slots) } else { slots.clone() };
        for (version, portion) in moved.portions {
            match super::open(&mut self.all, self.definitions.as_deref(), version) {
                Some(index) => {
                    index.put_portion(portion, &mut unsure);
                    self.upkeep.review(version, index);
                }
                None => portion.discard(&mut self.upkeep.garbage),
            }
        }
        self.add_slots(&unsure);
        moved.changes.into_iter().for_each(|change| self.queue.push(change));
    }
}
