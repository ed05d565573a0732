//! Slots on their way to another node: a walk over one slot, and which of its keys change meanwhile.
//!
//! Who sends a slot's keys walks through them while writes go on, and then sends once more those that were *touched*: changed, created
//! or removed since the walk began. All keys of a slot are on one core, so that between two requests there is a moment at which the
//! rest can be sent; from then on what changes the slot is sent instead (the journal has it).
//!
//! The place of a walk is one in the order of hashes, as for SCAN: a key that is there throughout is visited, and one that is not
//! is touched. Called by the runtime's part of `cluster::migration`.

use std::collections::BTreeMap;

use hashbrown::HashSet;

use super::recorder::Recorder;
use super::scan::scan_table;
use super::snapshot::facts;
use super::table::KeyHash;
use super::{Key, Keyspace, Object, SnapshotEntry, Value};
use crate::base::account::Account;
use crate::base::account::CopyCosts;
use crate::base::sharing::Share;
use crate::base::slot::{Slot, SlotSet};

/// Where a walk over a slot goes on.
#[derive(Clone, Copy, Debug)]
pub struct SlotPlace(u64);

impl SlotPlace {
    pub const BEGIN: SlotPlace = SlotPlace(0);
}

/// Keys of one slot that have changed.
pub(super) struct Touched {
    slot: Slot,
    /// By database.
    keys: BTreeMap<usize, HashSet<Box<[u8]>>>,
    /// What only the copies have from which large values are sent.
    pub copies: CopyCosts,
}

impl Keyspace {
    /// Hides the keys of these slots, and of no others, from whoever looks through keys, counts them, expires or evicts them. Who names
    /// a key finds it.
    pub fn hide_slots(&mut self, slots: &SlotSet) {
        self.databases.iter_mut().for_each(|database| self.has_replaced_tables |= database.hide(slots));
    }

    /// From now on keys of this slot that change are noted, and of no other. No value is followed any more.
    pub fn note_touched_of(&mut self, slot: Option<Slot>) {
        self.recorder.take_if(|recorder| matches!(recorder, Recorder::Followed(_)));
        self.touched = slot.map(|slot| Box::new(Touched { slot, keys: BTreeMap::new(), copies: CopyCosts::default() }));
    }

    /// The keys that were noted since the last call, by database in ascending order.
    pub fn take_touched(&mut self) -> Vec<(usize, Vec<Box<[u8]>>)> {
        let by_database = self.touched.as_mut().map(|touched| std::mem::take(&mut touched.keys)).unwrap_or_default();
        by_database.into_iter().map(|(db, keys)| (db, keys.into_iter().collect())).collect()
    }

    /// Whether this key is one of them.
    pub fn is_touched(&self, db: usize, key: &[u8]) -> bool {
        self.touched.as_ref().and_then(|touched| touched.keys.get(&db)).is_some_and(|keys| keys.contains(key))
    }

    /// Notes a key of the slot, which has changed, or has to be sent again all the same.
    #[cold]
    pub fn note_touched(&mut self, db: usize, key: Key<'_>) {
        let _scope = Account::Work.enter();
        if let Some(touched) = self.touched.as_mut().filter(|touched| touched.slot == key.slot) {
            touched.keys.entry(db).or_default().get_or_insert_with(key.bytes, |bytes| bytes.into());
        }
    }

    /// Visits at least `count` entries of the slot from a place on, expired or not, and where to go on; `None` at the end.
    pub fn walk_slot(
        &self,
        db: usize,
        slot: Slot,
        from: SlotPlace,
        count: usize,
        visit: &mut dyn FnMut(&SnapshotEntry<'_>),
    ) -> Option<SlotPlace> {
        let table = self.databases[db].table(slot.index()).filter(|table| !table.is_empty())?;
        let next = scan_table(table, from.0, count, &self.hasher, &mut |entry| {
            self.packing.unpacker.with_value(entry, |value| visit(&facts(db, slot, entry, value, &self.access)));
        });
        next.map(SlotPlace)
    }

    /// A copy of a stream or a module's value that shares its parts. Neither counts nor dates anything.
    pub fn share_value(&mut self, db: usize, key: Key<'_>) -> Option<Object> {
        let (hash, holder) = (self.hasher.hash(key.bytes), self.holder_mut(key.slot));
        let table = holder.databases[db].table_mut(key.slot.index())?;
        let place = table.find(hash, key.bytes)?;
        if table.entry(place).is_packed() {
            return holder.packing.unpacker.with_value(table.entry(place), |value| match value {
                Value::Object(object @ (Object::Stream(_) | Object::Module(_))) => Some(object.clone()),
                _ => None,
            });
        }
        match table.object_mut(place)? {
            Object::Stream(stream) => Some(Object::Stream(stream.share())),
            Object::Module(value) => Some(Object::Module(value.shared_copy())),
            _ => None,
        }
    }

    /// An entry as it is, expired or not. Neither counts nor dates anything.
    pub fn entry_as_it_is(&self, db: usize, key: Key<'_>) -> Option<SnapshotEntry<'_>> {
        let holder = self.holder(key.slot);
        let entry = holder.own_entry(db, key)?;
        Some(facts(db, key.slot, entry, holder.packing.unpacker.value(entry), &self.access))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock::UnixMillis;
    use crate::keyspace::{AccessPolicy, Disposal, KeyspaceOptions};

    fn set(keyspace: &mut Keyspace, key: &str, value: &str) {
        keyspace.write(0, Key::new(key.as_bytes())).set_string(value.as_bytes());
    }

    fn keyspace() -> Keyspace {
        let access = AccessPolicy::Lru;
        let mut keyspace = Keyspace::new(KeyspaceOptions { databases: 1, hash_seeds: [1, 2, 3, 4], access });
        keyspace.set_clock(UnixMillis(1_700_000_000_000), false);
        keyspace
    }

    #[test]
    fn what_a_walk_does_not_visit_is_touched() {
        let mut keyspace = keyspace();
        let key = |number: u32| format!("{{t}}{number}");
        let slot = Key::new(b"{t}").slot;
        (0..3000).for_each(|number| set(&mut keyspace, &key(number), "old"));
        keyspace.note_touched_of(Some(slot));
        let (mut place, mut seen, mut round) = (Some(SlotPlace::BEGIN), HashSet::new(), 0);
        while let Some(from) = place {
            place = keyspace.walk_slot(0, slot, from, 10, &mut |entry| {
                seen.insert(entry.key.to_vec());
            });
            // Enough come and go for buckets to split and merge.
            (0..30).for_each(|n| set(&mut keyspace, &key(10_000 + round * 30 + n), "new"));
            (0..20).for_each(|n| {
                let key = key((round * 37 + n) % 3000);
                keyspace.remove(0, Key::new(key.as_bytes()), Disposal::Now);
            });
            set(&mut keyspace, "elsewhere", "x");
            round += 1;
        }
        assert!(round > 50);
        let touched: HashSet<Vec<u8>> = keyspace.take_touched().remove(0).1.into_iter().map(Vec::from).collect();
        assert!(!touched.contains(&b"elsewhere"[..]) && keyspace.take_touched().is_empty());
        let mut missing = 0;
        keyspace.walk_slot(0, slot, SlotPlace::BEGIN, usize::MAX, &mut |entry| {
            missing += usize::from(!seen.contains(entry.key) && !touched.contains(entry.key));
        });
        assert_eq!(missing, 0);
    }

    #[test]
    fn hidden_keys_are_found_by_name_alone() {
        let mut keyspace = keyspace();
        let slot = Key::new(b"a").slot;
        keyspace.hide_slots(&[slot].into_iter().collect());
        set(&mut keyspace, "a", "1");
        set(&mut keyspace, "b", "2");
        assert_eq!((keyspace.len(0), keyspace.databases[0].hidden_len(), keyspace.slot_len(0, slot)), (1, 1, 1));
        assert!(keyspace.read(0, Key::new(b"a")).is_some());
        let mut seen = Vec::new();
        keyspace.for_each(0, &mut |_, key, _| seen.push(key.to_vec()));
        assert_eq!(seen, [b"b"]);
        keyspace.hide_slots(&SlotSet::new());
        assert_eq!((keyspace.len(0), keyspace.databases[0].hidden_len()), (2, 0));
    }
}
