//! Slots that go to another core of this node: their tables are taken out here and put in there, whole, whatever is in them.
//!
//! Cores agree on the hash seeds and begin the same snapshots, so that a table fits into any core's keyspace as it is. While a
//! snapshot is under way a slot stays until the walk has been through it ([`Keyspace::walk_first`]): from then on all its entries are
//! behind that snapshot, on whichever core, and no core's walk sees one of them twice or never.
//!
//! The marks and readers of keys go along, and their changes for search. Called by `engine::relocation`.

use super::readers::SlotReaders;
use super::table::SlotTable;
use super::{KeyMap, Keyspace, Readers};
use crate::base::slot::{Slot, SlotSet};
use crate::search::delta::MovedDelta;

/// The tables of some slots, on their way between two keyspaces.
pub struct MovedTables {
    tables: Vec<MovedTable>,
    marks: KeyMap<u32>,
    readers: Vec<(Slot, SlotReaders)>,
    slots: Box<SlotSet>,
    delta: Option<Box<MovedDelta>>,
}

struct MovedTable {
    db: usize,
    slot: Slot,
    table: SlotTable,
}

impl MovedTables {
    /// The memory of their keys, judged by a sample.
    pub fn estimate_bytes(&self) -> u64 {
        super::garbage::estimate_bytes(self.tables.iter().map(|moved| &moved.table))
            + self.keys_count() * size_of::<usize>() as u64
    }

    /// Keys in all of them.
    pub fn keys_count(&self) -> u64 {
        self.tables.iter().map(|moved| moved.table.len()).sum()
    }
}

impl Keyspace {
    /// The memory of all keys, judged by a sample of a fixed size from each database.
    pub fn estimate_bytes(&self) -> u64 {
        const SAMPLED_SLOTS: usize = 32;
        let estimates = self.databases.iter().filter(|database| database.len() > 0).map(|database| {
            let tables = database.occupied_slots().take(SAMPLED_SLOTS).filter_map(|slot| database.table(slot));
            let keys_count: u64 = tables.clone().map(SlotTable::len).sum();
            let key_bytes = super::garbage::estimate_bytes(tables) / keys_count.max(1);
            (key_bytes + size_of::<usize>() as u64) * database.len()
        });
        estimates.sum()
    }

    /// Takes the tables of these slots out. It takes the same time for a slot of one key as for one of a million.
    ///
    /// # Panics
    /// When a snapshot has still to see one of them: ask [`Keyspace::has_walked`] before.
    pub fn take_slots(&mut self, slots: &SlotSet) -> MovedTables {
        assert!(self.has_walked(slots), "a slot stays until the walk has been through it");
        let mut moved = Vec::new();
        for (db, slot) in self.used_slots(slots) {
            let table = self.replace_table(db, slot, SlotTable::default());
            moved.push(MovedTable { db, slot, table });
        }
        let take =
            |readers: &mut Readers| slots.iter().filter_map(|slot| Some((slot, readers.take_slot(slot)?))).collect();
        let delta = self.attention.delta.as_mut().map(|delta| delta.take_slots(slots));
        MovedTables {
            tables: moved,
            marks: self.attention.change_marks(|marks| marks.take_slots(slots)),
            readers: self.attention.change_readers(take),
            slots: Box::new(slots.clone()),
            delta,
        }
    }

    /// Puts tables of another core in.
    ///
    /// # Panics
    /// When there are keys of one of the slots here already: a slot is on one core.
    pub fn put_slots(&mut self, moved: MovedTables) {
        if let Some(delta) = &mut self.attention.delta {
            delta.put_slots(&moved.slots, moved.delta, self.databases[0].is_used());
        }
        self.attention.change_marks(|marks| marks.put_slots(moved.marks));
        for (slot, of_slot) in moved.readers {
            self.attention.change_readers(|readers| readers.put_slot(slot, of_slot));
        }
        self.packing.note_news();
        for MovedTable { db, slot, mut table } in moved.tables {
            self.snapshot.adopt(&mut table);
            assert!(self.replace_table(db, slot, table).is_empty(), "a slot has its keys on one core");
        }
    }

    pub(super) fn replace_table(&mut self, db: usize, slot: Slot, new: SlotTable) -> SlotTable {
        self.has_replaced_tables = true;
        self.databases[db].replace_table(slot.index(), new)
    }

    /// Whether [`Keyspace::update_labels`] may have work.
    #[inline]
    pub fn has_replaced_tables(&self) -> bool {
        self.has_replaced_tables
    }

    /// Does one short step to index the time series of tables that have come or gone. Returns false if none was needed.
    pub fn update_labels(&mut self) -> bool {
        self.has_replaced_tables =
            self.has_replaced_tables && self.databases.iter_mut().any(|database| database.update_labels(&self.hasher));
        self.has_replaced_tables
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock::UnixMillis;
    use crate::keyspace::{AccessPolicy, Key, KeyspaceOptions, SnapshotEntry, SnapshotSink, Value};

    fn keyspace() -> Keyspace {
        let access = AccessPolicy::Lru;
        let mut keyspace = Keyspace::new(KeyspaceOptions { databases: 3, hash_seeds: [1, 2, 3, 4], access });
        keyspace.set_clock(UnixMillis(1_700_000_000_000), false);
        keyspace
    }

    fn set(keyspace: &mut Keyspace, key: &str, value: &str) {
        keyspace.write(0, Key::new(key.as_bytes())).set_string(value.as_bytes());
    }

    fn slots(keys: &[&str]) -> SlotSet {
        keys.iter().map(|key| Key::new(key.as_bytes()).slot).collect()
    }

    #[test]
    fn a_slot_goes_with_its_counts_and_comes_back() {
        let (mut from, mut to) = (keyspace(), keyspace());
        (0..3000).for_each(|number| set(&mut from, &format!("{{a}}{number}"), "v"));
        (0..10).for_each(|number| set(&mut from, &format!("{{b}}{number}"), "v"));
        from.write(0, Key::new(b"{a}7")).set_expiry(Some(UnixMillis(1_800_000_000_000)));
        let moved = from.take_slots(&slots(&["a", "c"]));
        assert_eq!((moved.keys_count(), from.len(0), from.volatile_len(0)), (3000, 10, 0));
        to.put_slots(moved);
        assert_eq!((to.len(0), to.volatile_len(0), to.slot_len(0, Key::new(b"a").slot)), (3000, 1, 3000));
        assert!(to.read(0, Key::new(b"{a}2999")).is_some() && from.read(0, Key::new(b"{a}2999")).is_none());
        set(&mut to, "{a}3000", "v");
        from.put_slots(to.take_slots(&slots(&["a"])));
        assert_eq!((from.len(0), to.len(0)), (3011, 0));
    }

    /// Counts what it is handed, by key.
    struct Counts(Vec<Vec<u8>>);

    impl SnapshotSink for Counts {
        fn entry(&mut self, entry: &SnapshotEntry<'_>) -> usize {
            self.0.push([entry.key, b"=", &digits(entry.value)].concat());
            16
        }

        fn is_large(&self, _: Value<'_>) -> bool {
            false
        }

        fn begin(&mut self, _: &SnapshotEntry<'_>) {
            unreachable!("nothing is large")
        }

        fn part(&mut self, _: Value<'_>, _: &crate::keyspace::OldPages, _: usize) -> (usize, bool) {
            unreachable!("nothing is begun")
        }
    }

    fn digits(value: Value<'_>) -> Vec<u8> {
        match value {
            Value::String(string) => string.to_vec(),
            Value::Object(_) => unreachable!("only strings"),
        }
    }

    #[test]
    fn slots_that_move_during_a_walk_are_in_it_once() {
        let names = ["a", "b", "c", "d", "e", "f", "g"];
        for seed in 0..u64::from(crate::base::assertions::repetitions(200)) {
            let mut random = crate::base::random::Random::new(seed);
            let mut cores = [keyspace(), keyspace()];
            let mut owner = [0, 1, 0, 1, 0, 1, 0];
            let mut expected = Vec::new();
            for (name, owner) in names.iter().zip(owner) {
                for number in 0..random.below(400) {
                    let key = format!("{{{name}}}{number}");
                    cores[owner].write(number as usize % 3, Key::new(key.as_bytes())).set_string(b"1");
                    expected.push(format!("{key}=1").into_bytes());
                }
            }
            let mut seen = Vec::new();
            cores.iter_mut().for_each(|core| core.begin_snapshot(Box::new(Counts(Vec::new()))));
            let mut wanted: Option<usize> = None;
            while cores.iter().any(Keyspace::is_in_snapshot) || wanted.is_some() {
                let index = random.below(2) as usize;
                if let Some(mut sink) = cores[index].snapshot_slice(1 + random.below(2000) as usize) {
                    seen.append(&mut sink.downcast::<Counts>().0);
                }
                let slot = random.below(7) as usize;
                let key = format!("{{{}}}{}", names[slot], random.below(500));
                cores[owner[slot]].write(random.below(3) as usize, Key::new(key.as_bytes())).set_string(b"2");
                let at = *wanted.get_or_insert(random.below(7) as usize);
                let moving = slots(&[names[at]]);
                let from = owner[at];
                if cores[from].walk_first(&moving) {
                    let moved = cores[from].take_slots(&moving);
                    cores[1 - from].put_slots(moved);
                    owner[at] = 1 - from;
                    wanted = None;
                }
            }
            seen.sort_unstable();
            expected.sort_unstable();
            assert!(seen == expected, "seed {seed}: {} of {}", seen.len(), expected.len());
        }
    }
}
