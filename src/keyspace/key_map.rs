//! A map by database and key, for what a core knows about some of its keys.
//!
//! Each slot has its own table, which moves to another core as a whole. No table is rehashed at once.

use std::hash::BuildHasher;

use super::Key;
use crate::base::gradual::{GradualTable, Hashed};
use crate::base::hash::SeededState;
use crate::base::slot::{Slot, SlotSet};
use crate::base::slot_map::SlotMap;

/// One step of a scan looks at so many buckets.
const SCAN_BUCKETS: usize = 64;

/// The number of a database, and a key.
pub type KeyInDb = (usize, Box<[u8]>);

/// Items are in boxes, because most tables have one, and room for four.
type Table<V> = GradualTable<Box<Item<V>>>;

/// The map. All maps of a process have the same hashes.
#[derive(Default)]
pub struct KeyMap<V> {
    /// No table is empty.
    by_slot: SlotMap<Table<V>>,
    keys_count: usize,
    hasher: SeededState,
}

/// Where a scan goes on. The default is its beginning.
#[derive(Default)]
pub struct KeyCursor {
    slot: Option<Slot>,
    bucket: usize,
}

struct Item<V> {
    /// Of the database and the key together.
    hash: u64,
    db: usize,
    key: Box<[u8]>,
    value: V,
}

impl<V> Item<V> {
    fn is(&self, db: usize, key: Key<'_>) -> bool {
        self.db == db && *self.key == *key.bytes
    }
}

impl<V> Hashed for Box<Item<V>> {
    fn table_hash(&self) -> u64 {
        self.hash
    }
}

impl<V: Default> KeyMap<V> {
    pub fn len(&self) -> usize {
        self.keys_count
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.keys_count == 0
    }

    /// Each database with each of its keys.
    pub fn keys(&self) -> impl Iterator<Item = (usize, &[u8])> {
        self.tables().flat_map(|(_, table)| table.iter()).map(|item| (item.db, &*item.key))
    }

    pub fn get_mut(&mut self, db: usize, key: Key<'_>) -> Option<&mut V> {
        let table = self.by_slot.get_mut(key.slot)?;
        table.find_mut(self.hasher.hash_one((db, key.bytes)), |item| item.is(db, key)).map(|item| &mut item.value)
    }

    /// The value of a key, which gets the default one if it is new.
    pub fn get_or_default(&mut self, db: usize, key: Key<'_>) -> &mut V {
        let hash = self.hasher.hash_one((db, key.bytes));
        let table = self.by_slot.get_or_default(key.slot);
        if table.find(hash, |item| item.is(db, key)).is_none() {
            self.keys_count += 1;
            return &mut table
                .insert_unique(Box::new(Item { hash, db, key: key.bytes.into(), value: V::default() }))
                .value;
        }
        &mut table.find_mut(hash, |item| item.is(db, key)).expect("the key was just found").value
    }

    pub fn remove(&mut self, db: usize, key: Key<'_>) {
        self.remove_if(db, key, |_| true);
    }

    /// Lets `change` edit the value of a key, if it has one. Removes the key if that returns true.
    pub fn remove_if(&mut self, db: usize, key: Key<'_>, change: impl FnOnce(&mut V) -> bool) {
        let Some(table) = self.by_slot.get_mut(key.slot) else { return };
        let hash = self.hasher.hash_one((db, key.bytes));
        if !table.find_mut(hash, |item| item.is(db, key)).is_some_and(|item| change(&mut item.value)) {
            return;
        }
        self.keys_count -= 1;
        if table.len() == 1 {
            self.by_slot.remove(key.slot);
        } else {
            table.remove(hash, |item| item.is(db, key));
        }
    }

    /// Returns the next few keys, which may be none. After the last ones it returns `None`, and rewinds the cursor. A scan may miss or
    /// repeat keys if the map changes meanwhile.
    pub fn scan(&self, cursor: &mut KeyCursor) -> Option<Vec<KeyInDb>> {
        let KeyCursor { slot: from, bucket } = std::mem::take(cursor);
        let first = from.unwrap_or(Slot::new(0));
        self.by_slot.iter_from(first).find_map(|(slot, table)| {
            let begin = if *slot == first { bucket } else { 0 };
            let items = table.items_in(begin..begin + SCAN_BUCKETS)?;
            *cursor = KeyCursor { slot: Some(*slot), bucket: begin + SCAN_BUCKETS };
            Some(items.map(|item| (item.db, item.key.clone())).collect())
        })
    }

    /// Takes out the keys of these slots. The time does not depend on their number.
    pub fn take_slots(&mut self, slots: &SlotSet) -> KeyMap<V> {
        let mut taken = KeyMap { by_slot: SlotMap::default(), keys_count: 0, hasher: self.hasher.clone() };
        let leaving: Vec<Slot> = self.tables().map(|(slot, _)| *slot).filter(|slot| slots.contains(*slot)).collect();
        for slot in leaving {
            taken.put_table(slot, self.by_slot.remove(slot).expect("the slot was just listed"));
        }
        self.keys_count -= taken.keys_count;
        taken
    }

    /// Adds what another core has taken out.
    ///
    /// # Panics
    /// This map has keys of one of those slots.
    pub fn put_slots(&mut self, moved: KeyMap<V>) {
        moved.by_slot.into_pairs().for_each(|(slot, table)| self.put_table(slot, table));
    }

    fn put_table(&mut self, slot: Slot, table: Table<V>) {
        self.keys_count += table.len();
        let old = std::mem::replace(self.by_slot.get_or_default(slot), table);
        assert!(old.is_empty(), "a slot has its keys on one core");
    }

    fn tables(&self) -> impl Iterator<Item = &(Slot, Table<V>)> {
        self.by_slot.iter_from(Slot::new(0))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_scan_finds_each_key_once_in_short_steps_also_after_a_move() {
        // The table of the hash tag is in the middle of a resize.
        let names = (0..1800).map(|number| format!("{{a}}{number}")).chain((0..500).map(|number| number.to_string()));
        let all: BTreeSet<KeyInDb> = names.map(|name| (name.len() % 2, name.into_bytes().into())).collect();
        let mut giver = KeyMap::<()>::default();
        all.iter().for_each(|(db, name)| *giver.get_or_default(*db, Key::new(name)));
        let mut taker = giver.take_slots(&Slot::all().step_by(2).collect());
        assert_eq!((giver.len(), giver.len() + taker.len()), (giver.keys().count(), all.len()));
        taker.put_slots(giver);

        let mut cursor = KeyCursor::default();
        for _ in 0..2 {
            let steps: Vec<Vec<KeyInDb>> = std::iter::from_fn(|| taker.scan(&mut cursor)).collect();
            assert!(steps.iter().all(|keys| keys.len() <= 2 * SCAN_BUCKETS));
            assert_eq!((steps.concat().len(), &BTreeSet::from_iter(steps.concat())), (all.len(), &all));
        }
        all.iter().for_each(|(db, name)| taker.remove(*db, Key::new(name)));
        assert!(taker.is_empty() && taker.tables().next().is_none());
    }
}
