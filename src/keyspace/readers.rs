//! The clients that keep copies of keys (client-side caching), by slot.
//!
//! They are in the keyspace so that a write finds them with the hash that it has, and so that they move to another core
//! with their slot. No method takes longer for many keys than for few, unless it returns them.

mod client_map;

use hashbrown::HashMap;
use hashbrown::hash_map::IntoValues;

use self::client_map::ClientMap;
use super::{Key, Keyspace};
use crate::base::client_ref::ClientRef;
use crate::base::gradual::{GradualTable, Hashed};
use crate::base::slot::{Slot, SlotSet};
use crate::base::sparse::Sparse;

/// A key, and who has read it since its last change.
pub struct ReadKey {
    key: Box<[u8]>,
    db: u32,
    /// The lower half of the hash of the database and the key together.
    hash: u32,
    readers: ClientMap<()>,
}

impl ReadKey {
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    pub fn readers(&self) -> Vec<ClientRef> {
        self.readers.clients().collect()
    }

    fn is(&self, db: usize, key: &[u8]) -> bool {
        self.db as usize == db && *self.key == *key
    }
}

impl Hashed for Box<ReadKey> {
    fn table_hash(&self) -> u64 {
        table_hash(self.hash)
    }
}

/// Repeats the lower half of a hash. A table uses the lowest and the highest bits.
fn table_hash(hash: impl Into<u64>) -> u64 {
    u64::from(hash.into() as u32) * 0x1_0000_0001
}

/// Clients, and how often each was added.
#[derive(Default)]
struct Tally(ClientMap<usize>);

impl Tally {
    /// Returns true if the client is new.
    fn add(&mut self, client: ClientRef) -> bool {
        self.0.insert(client, self.0.get(client.id).map_or(1, |(_, count)| count + 1))
    }

    /// Takes one `add` back. Returns true if it was the last one.
    fn remove(&mut self, id: u64) -> bool {
        let (client, count) = self.0.get(id).expect("every reader is counted");
        match count {
            1 => self.0.remove(id),
            _ => _ = self.0.insert(client, count - 1),
        }
        count == 1
    }

    /// Notes the address of a client, which may have moved to another core.
    fn update(&mut self, client: ClientRef) {
        if let Some((_, count)) = self.0.get(client.id).filter(|(known, _)| *known != client) {
            self.0.insert(client, count);
        }
    }

    fn clients(&self) -> impl Iterator<Item = ClientRef> {
        self.0.clients()
    }
}

/// The keys of one slot that somebody has read.
#[derive(Default)]
pub(super) struct SlotReaders {
    /// In boxes, because about half of a table's places are empty.
    keys: GradualTable<Box<ReadKey>>,
    /// Each reader, counted once for each of its keys.
    clients: Tally,
    pairs_count: usize,
}

/// The keys of one core that somebody has read.
#[derive(Default)]
pub struct Readers {
    by_slot: HashMap<Slot, Box<SlotReaders>>,
    /// The slots of `by_slot`. They take turns in giving up a key, from `next_slot` on.
    slots: SlotSet,
    next_slot: usize,
    /// Where the search for a key to forget goes on within a slot.
    cursor: u32,
    keys_count: usize,
    pairs_count: usize,
    /// Each reader, counted once for each of its slots.
    clients: Tally,
    /// Forgotten slots whose memory is not free yet, and the keys of the one that is being freed.
    discarded: Vec<IntoValues<Slot, Box<SlotReaders>>>,
    discarded_keys: <GradualTable<Box<ReadKey>> as IntoIterator>::IntoIter,
}

impl Readers {
    /// How many keys have readers.
    #[inline]
    pub fn keys_count(&self) -> usize {
        self.keys_count
    }

    /// How many pairs of a key and a reader there are.
    pub fn pairs_count(&self) -> usize {
        self.pairs_count
    }

    /// Whether there is memory for [`Keyspace::free_readers`].
    #[inline]
    pub fn has_discarded(&self) -> bool {
        !self.discarded.is_empty()
    }

    pub(super) fn contains(&self, db: usize, key: Key<'_>, hash: u64) -> bool {
        self.by_slot
            .get(&key.slot)
            .is_some_and(|slot| slot.keys.find(table_hash(hash), |read| read.is(db, key.bytes)).is_some())
    }

    /// The keys of a database, in one slot or in all.
    pub(super) fn keys(&self, db: usize, slot: Option<Slot>) -> impl Iterator<Item = &[u8]> {
        let one = slot.and_then(|slot| self.by_slot.get(&slot));
        let all = slot.is_none().then(|| self.by_slot.values()).into_iter().flatten();
        one.into_iter()
            .chain(all)
            .flat_map(|slot| slot.keys.iter())
            .filter(move |read| read.db as usize == db)
            .map(|read| &*read.key)
    }

    pub(super) fn add(&mut self, db: usize, key: Key<'_>, hash: u64, client: ClientRef) {
        let slot = self.by_slot.entry(key.slot).or_default();
        let read = match slot.keys.find_mut(table_hash(hash), |read| read.is(db, key.bytes)) {
            Some(found) => found,
            None => {
                self.slots.insert(key.slot);
                self.keys_count += 1;
                let read =
                    ReadKey { key: key.bytes.into(), db: db as u32, hash: hash as u32, readers: ClientMap::Empty };
                slot.keys.insert_unique(Box::new(read))
            }
        };
        self.clients.update(client);
        if read.readers.insert(client, ()) {
            if slot.clients.add(client) {
                self.clients.add(client);
            }
            slot.pairs_count += 1;
            self.pairs_count += 1;
        }
    }

    pub(super) fn remove(&mut self, db: usize, key: Key<'_>, hash: u64) -> Option<ReadKey> {
        let read = self.by_slot.get_mut(&key.slot)?.keys.remove(table_hash(hash), |read| read.is(db, key.bytes))?;
        self.count_removed(key.slot, &read);
        Some(*read)
    }

    /// Removes some key, if there is one.
    pub(super) fn remove_any(&mut self) -> Option<ReadKey> {
        let chosen = self.slots.first_from(self.next_slot).or_else(|| self.slots.first_from(0))?;
        self.next_slot = chosen.index() + 1;
        let slot = self.by_slot.get_mut(&chosen)?;
        let read = slot.keys.remove_any(&mut self.cursor)?;
        self.count_removed(chosen, &read);
        Some(*read)
    }

    fn count_removed(&mut self, chosen: Slot, read: &ReadKey) {
        let slot = self.by_slot.get_mut(&chosen).expect("the key was in this slot");
        self.keys_count -= 1;
        self.pairs_count -= read.readers.len();
        slot.pairs_count -= read.readers.len();
        if slot.keys.is_empty() {
            self.take_slot(chosen);
            return;
        }
        for reader in read.readers.clients() {
            if slot.clients.remove(reader.id) {
                self.clients.remove(reader.id);
            }
        }
    }

    pub(super) fn take_slot(&mut self, slot: Slot) -> Option<SlotReaders> {
        let taken = self.slots.remove(slot).then(|| self.by_slot.remove(&slot))??;
        self.by_slot.shrink_if_sparse();
        self.keys_count -= taken.keys.len();
        self.pairs_count -= taken.pairs_count;
        taken.clients.clients().for_each(|client| _ = self.clients.remove(client.id));
        Some(*taken)
    }

    pub(super) fn put_slot(&mut self, slot: Slot, readers: SlotReaders) {
        self.slots.insert(slot);
        self.keys_count += readers.keys.len();
        self.pairs_count += readers.pairs_count;
        readers.clients.clients().for_each(|client| _ = self.clients.add(client));
        let before = self.by_slot.insert(slot, Box::new(readers));
        assert!(before.is_none(), "a slot's keys are read on one core");
    }

    /// Forgets all keys, and returns each reader once.
    pub(super) fn discard_all(&mut self) -> Vec<ClientRef> {
        if !self.by_slot.is_empty() {
            self.discarded.push(std::mem::take(&mut self.by_slot).into_values());
        }
        self.slots.clear();
        (self.keys_count, self.pairs_count) = (0, 0);
        std::mem::take(&mut self.clients).clients().collect()
    }

    /// Frees up to `keys_max` keys that were discarded.
    pub(super) fn free_discarded(&mut self, mut keys_max: usize) {
        while let Some(slots) = self.discarded.last_mut() {
            keys_max -= self.discarded_keys.by_ref().take(keys_max).count();
            if self.discarded_keys.size_hint().0 > 0 {
                return;
            }
            match slots.next() {
                Some(slot) => self.discarded_keys = slot.keys.into_iter(),
                None => _ = self.discarded.pop(),
            }
        }
        (self.discarded, self.discarded_keys) = Default::default();
    }
}

impl Keyspace {
    /// The keys of which clients keep copies.
    #[inline]
    pub fn readers(&self) -> &Readers {
        self.attention.readers()
    }

    /// Remembers that a client has read a key. Every change of the key is noted until its readers are taken.
    pub fn add_reader(&mut self, db: usize, key: Key<'_>, client: ClientRef) {
        let holder = self.holder_mut(key.slot);
        let hash = holder.mark_of(db, key.bytes);
        holder.attention.change_readers(|readers| readers.add(db, key, hash, client));
    }

    /// Forgets the readers of a key, and returns them.
    pub fn take_readers(&mut self, db: usize, key: &[u8]) -> Option<ReadKey> {
        if self.readers().keys_count == 0 && self.borrowed.is_none() {
            return None;
        }
        let (hash, key) = (self.mark_of(db, key), Key::new(key));
        self.holder_mut(key.slot).attention.change_readers(|readers| readers.remove(db, key, hash))
    }

    /// Forgets the readers of some key, and returns them.
    pub fn take_any_readers(&mut self) -> Option<ReadKey> {
        self.attention.change_readers(Readers::remove_any)
    }

    /// Forgets all readers, and returns each of them once. [`Keyspace::free_readers`] frees the memory.
    pub fn take_all_readers(&mut self) -> Vec<ClientRef> {
        self.attention.change_readers(Readers::discard_all)
    }

    /// Frees the memory of up to `keys_max` keys whose readers were all taken at once.
    pub fn free_readers(&mut self, keys_max: usize) {
        self.attention.change_readers(|readers| readers.free_discarded(keys_max));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::base::random::Random;
    use crate::keyspace::{AccessPolicy, KeyspaceOptions};

    fn client(id: u64) -> ClientRef {
        ClientRef { id, ..ClientRef::default() }
    }

    fn name(number: u64) -> Vec<u8> {
        format!("{{{}}}{number}", number % 3).into_bytes()
    }

    fn hash(number: u64) -> u64 {
        number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    fn ids(clients: &[ClientRef]) -> BTreeSet<u64> {
        clients.iter().map(|client| client.id).collect()
    }

    #[test]
    fn readers_are_those_of_a_plain_map_whatever_is_added_removed_or_moved() {
        let (mut readers, mut model) = (Readers::default(), BTreeMap::<Vec<u8>, BTreeSet<u64>>::new());
        let mut random = Random::new(7);
        for step in 0..20_000 {
            let mut below = |end: u32| u64::from(random.next_u32() % end);
            let (number, id) = (below(300), below(40));
            let bytes = name(number);
            let key = Key::new(&bytes);
            match below(1000) {
                0..600 => {
                    readers.add(0, key, hash(number), client(id));
                    model.entry(bytes.clone()).or_default().insert(id);
                }
                600..800 => {
                    let removed = readers.remove(0, key, hash(number)).map(|read| ids(&read.readers()));
                    assert_eq!(removed, model.remove(&bytes), "step {step}");
                }
                800..950 => match readers.remove_any() {
                    Some(read) => assert_eq!(model.remove(read.key()), Some(ids(&read.readers())), "step {step}"),
                    None => assert!(model.is_empty(), "step {step}"),
                },
                950..997 => {
                    readers.take_slot(key.slot).into_iter().for_each(|moved| readers.put_slot(key.slot, moved));
                }
                _ => {
                    let expected: BTreeSet<u64> = std::mem::take(&mut model).into_values().flatten().collect();
                    assert_eq!(ids(&readers.discard_all()), expected, "step {step}");
                }
            }
            assert_eq!(readers.contains(0, key, hash(number)), model.contains_key(&bytes), "step {step}");
            assert!(!readers.contains(1, key, hash(number)));
            assert_eq!(readers.keys_count(), model.len());
            assert_eq!(readers.pairs_count(), model.values().map(BTreeSet::len).sum::<usize>());
        }
    }

    /// No key is removed or inserted: each entry stays at its address.
    #[test]
    fn a_slot_changes_its_core_without_a_step_for_its_keys() {
        let options = || KeyspaceOptions { databases: 1, hash_seeds: [1, 2, 3, 4], access: AccessPolicy::Lru };
        let (mut from, mut to) = (Keyspace::new(options()), Keyspace::new(options()));
        (0..3000).for_each(|number| from.add_reader(0, Key::new(&name(number)), client(number % 3)));
        let slot = Key::new(&name(1)).slot;
        let addresses = |keyspace: &Keyspace| -> Vec<*const Box<ReadKey>> {
            keyspace.readers().by_slot[&slot].keys.iter().map(std::ptr::from_ref).collect()
        };
        let before = addresses(&from);
        to.put_slots(from.take_slots(&[slot].into_iter().collect()));
        assert_eq!((before.len(), from.readers().keys_count(), from.has_notes()), (1000, 2000, false));
        assert_eq!(addresses(&to), before);
        assert_eq!((ids(&from.take_all_readers()), to.take_all_readers()), ([0, 2].into(), vec![client(1)]));
    }

    #[test]
    fn discarded_keys_are_freed_in_slices() {
        let mut readers = Readers::default();
        (0..1000).for_each(|number| readers.add(0, Key::new(&name(number)), hash(number), client(1)));
        assert_eq!(readers.discard_all(), [client(1)]);
        for _ in 0..10 {
            assert!(readers.has_discarded());
            readers.free_discarded(100);
        }
        assert!(!readers.has_discarded());
    }
}
