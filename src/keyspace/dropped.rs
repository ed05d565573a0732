//! Slots whose keys have all gone in one moment, while those who care about each key hear of it in parts.
//!
//! For slots that are another node's now: nobody finds the keys here any more from [`Keyspace::set_slot_aside`] on, which takes the same time
//! whatever is in the slot. Whoever called it takes their names with [`Keyspace::take_dropped`], and their memory is given back on the way.
//! `engine::flush` does both, and sees to it that all names of a slot are told before a key can come to it again. A flush of all keys is
//! told as that: names that are left are nobody's business then.

use std::collections::VecDeque;

use super::Keyspace;
use super::garbage::{Disposal, estimate_bytes};
use super::table::SlotTable;
use crate::base::slot::Slot;

/// First in, first out.
#[derive(Default)]
pub(super) struct DroppedSlots {
    slots: VecDeque<Leaver>,
    /// Memory of them all, about.
    bytes: u64,
}

/// The keys of a slot in one database.
struct Leaver {
    db: usize,
    slot: Slot,
    table: SlotTable,
    /// Of one entry, on average.
    entry_bytes: u64,
}

impl DroppedSlots {
    /// Memory that waits for its keys to be told, about.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Keyspace {
    /// Takes all keys of a slot out of a database; how many there are.
    ///
    /// # Panics
    /// While a snapshot is under way: it may have still to see them.
    pub fn set_slot_aside(&mut self, db: usize, slot: Slot) -> u64 {
        assert!(!self.is_in_snapshot(), "a snapshot has still to see the keys");
        self.note_marked(db, Some(slot));
        let table = self.replace_table(db, slot, SlotTable::default());
        super::search::note_dropped_slot(self, db, slot, &table);
        let removed = table.len();
        self.stats.dirty += removed;
        if let Some(entry_bytes) = estimate_bytes(std::slice::from_ref(&table)).checked_div(removed) {
            self.dropped.bytes += entry_bytes * removed;
            self.dropped.slots.push_back(Leaver { db, slot, table, entry_bytes });
        }
        removed
    }

    /// Slots with names that are still to be told, in their order. One comes as often as it was set aside.
    pub fn leaving_slots(&self) -> impl Iterator<Item = Slot> + '_ {
        self.dropped.slots.iter().map(|leaver| leaver.slot)
    }

    /// Whether [`Keyspace::leaving_slots`] has any.
    #[inline(always)]
    pub fn has_leaving_slots(&self) -> bool {
        !self.dropped.slots.is_empty()
    }

    /// The databases and names of up to `max` of the keys that have been set aside: of this slot, or of the first. Empty when that has no more.
    pub fn take_dropped(&mut self, slot: Option<Slot>, max: usize) -> Vec<(usize, Box<[u8]>)> {
        let mut names = Vec::new();
        let of_slot = |leaver: &Leaver| slot.is_none_or(|slot| slot == leaver.slot);
        while names.len() < max
            && let Some(at) = self.dropped.slots.iter().position(of_slot)
        {
            let leaver = &mut self.dropped.slots[at];
            match leaver.table.pop() {
                Some(entry) => {
                    self.dropped.bytes -= leaver.entry_bytes;
                    names.push((leaver.db, entry.borrow().key().into()));
                    self.garbage.dispose_entry(entry, Disposal::Background);
                }
                None => _ = self.dropped.slots.remove(at),
            }
        }
        names
    }

    /// All keys are flushed: who cares about one of them hears that.
    pub(super) fn forget_leavers(&mut self, disposal: Disposal) {
        let leavers = std::mem::take(&mut self.dropped);
        let tables = leavers.slots.into_iter().map(|leaver| leaver.table).collect::<Vec<_>>();
        if !tables.is_empty() {
            self.garbage.dispose_tables(tables, disposal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::Key;
    use crate::keyspace::model_tests::{check, keyspace};

    fn with_keys(count: usize) -> (Keyspace, Slot) {
        let mut keyspace = keyspace(1);
        for name in (0..count).map(|number| format!("{{tag}}{number}")).chain(["other".to_owned()]) {
            keyspace.write(0, Key::new(name.as_bytes())).set_string(b"v");
        }
        (keyspace, Key::new(b"{tag}").slot)
    }

    #[test]
    fn all_go_at_once_and_each_is_told_once() {
        let (mut keyspace, slot) = with_keys(1000);
        assert_eq!(keyspace.set_slot_aside(0, slot), 1000);
        assert_eq!((keyspace.len(0), keyspace.slot_len(0, slot)), (1, 0));
        check(&keyspace);
        let mut names = Vec::new();
        let mut waste_bytes = keyspace.garbage_bytes();
        assert!(waste_bytes > 1000 * 8, "their memory waits to be freed");
        while keyspace.leaving_slots().next().is_some() {
            let part = keyspace.take_dropped(None, 64);
            assert!(part.len() <= 64 && (keyspace.garbage_bytes() < waste_bytes || part.is_empty()));
            waste_bytes = keyspace.garbage_bytes();
            names.extend(part);
        }
        names.sort();
        names.dedup();
        assert_eq!((names.len(), waste_bytes), (1000, 0));
        assert_eq!(keyspace.set_slot_aside(0, slot), 0);
        assert!(keyspace.leaving_slots().next().is_none());
    }

    #[test]
    fn one_slot_can_be_told_before_the_others_and_a_flush_ends_all() {
        let (mut keyspace, slot) = with_keys(10);
        let other = Key::new(b"other").slot;
        keyspace.set_slot_aside(0, slot);
        keyspace.set_slot_aside(0, other);
        assert_eq!(keyspace.take_dropped(Some(other), usize::MAX), [(0, b"other".as_slice().into())]);
        assert_eq!(keyspace.leaving_slots().collect::<Vec<_>>(), [slot]);
        keyspace.flush(None, Disposal::Background);
        assert_eq!(keyspace.lazyfree_pending(), 10);
        assert!(keyspace.take_dropped(None, usize::MAX).is_empty());
    }
}
