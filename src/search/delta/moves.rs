//! Slots that move to another core of the node take their part of the delta along. The indexes are not touched.

use super::Delta;
use super::queue::Change;
use super::versions::Versions;
use super::walk::Walk;
use crate::base::slot::SlotSet;
use crate::base::timestamp::Timestamp;

/// What the delta of one core has of some slots.
#[derive(Debug)]
pub struct MovedDelta {
    revision: Option<u64>,
    /// The slots that the walk has not finished, and the first revision that needs them.
    unwalked: Option<(SlotSet, u64)>,
    changes: Vec<Change>,
    /// No later news of these slots may overtake what the core has delivered up to this place.
    last_place: Timestamp,
    versions: Versions,
}

impl Delta {
    /// Gives up slots that leave this core. The indexes must give up their running cut.
    pub fn take_slots(&mut self, slots: &SlotSet) -> Box<MovedDelta> {
        self.forget_cut();
        Box::new(MovedDelta {
            revision: self.revision(),
            unwalked: self.walk.first_revision().map(|first| (self.walk.unfinished_slots().common(slots), first)),
            changes: self.queue.take_slots(slots),
            last_place: self.outbox.last_place,
            versions: self.versions.take_slots(slots),
        })
    }

    /// Takes over what [`Delta::take_slots`] has returned for these slots on another core, if that had a delta.
    /// `had_keys` tells whether this core had any before.
    pub fn put_slots(&mut self, slots: &SlotSet, moved: Option<Box<MovedDelta>>, had_keys: bool) {
        self.forget_cut();
        if !had_keys {
            self.walk = Walk::default();
        }
        let Some(moved) = moved.map(|moved| *moved) else { return self.add_slots(slots) };
        self.outbox.last_place = self.outbox.last_place.max(moved.last_place);
        self.versions.put_slots(slots, moved.versions);
        moved.changes.into_iter().for_each(|change| self.queue.push(change));
        match moved.unwalked {
            _ if moved.revision != self.revision() => self.add_slots(slots),
            Some((slots, first_revision)) => self.walk.request(&slots, first_revision),
            None => {}
        }
        self.report_walk();
    }
}
