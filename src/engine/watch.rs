//! WATCH on one core: which of its keys clients watch, and whose have changed.
//!
//! The connection's core remembers on which cores a client watches something (`Client::watch_cores`); what is watched, and whether it
//! was touched, is known where the keys are, so that EXEC is decided without a race.

use std::collections::BTreeMap;
use std::hash::BuildHasher;

use crate::base::hash::{HashMap, HashSet};
use crate::base::slot::{Slot, SlotSet};
use crate::base::sparse::Sparse;
use crate::keyspace::{Key, KeyMap, Keyspace};

/// About what a watch takes in all tables, beside the copies of its key. The first of a slot takes more, and later ones less.
const WATCH_BYTES: usize = 384;
/// A watched key is in both tables of [`Watches`], and among the marks of the keyspace.
const KEY_COPIES_COUNT: usize = 3;

/// Counts the different keys that one client watches on all cores. The connection's core keeps only their hashes.
#[derive(Clone, Default)]
pub struct WatchedKeys(Option<Box<KeyHashes>>);

#[derive(Clone, Default)]
struct KeyHashes {
    hashes: HashSet<u64>,
    memory_bytes: usize,
}

impl WatchedKeys {
    /// Counts a key, unless it has been counted before.
    pub fn add(&mut self, db: u16, key: &[u8]) {
        let KeyHashes { hashes, memory_bytes } = &mut **self.0.get_or_insert_default();
        if hashes.insert(hashes.hasher().hash_one((db, key))) {
            *memory_bytes += WATCH_BYTES + KEY_COPIES_COUNT * key.len();
        }
    }

    pub fn count(&self) -> usize {
        self.0.as_ref().map_or(0, |keys| keys.hashes.len())
    }

    /// About the memory that the watches take on the cores of their keys.
    pub fn memory_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |keys| keys.memory_bytes)
    }

    pub fn clear(&mut self) {
        self.0 = None;
    }
}

/// Everything watched on one core, or in some slots on their way to another.
pub struct Watches {
    by_key: KeyMap<Vec<u64>>,
    by_client: HashMap<u64, Watching>,
}

/// What one client watches.
#[derive(Default)]
struct Watching {
    by_slot: BTreeMap<Slot, Vec<Watched>>,
    touched: bool,
}

/// A key that a client watches.
struct Watched {
    db: usize,
    key: Box<[u8]>,
    /// It was there when the watch began: its expiry is a change. One that was not and has come since has been noted then.
    was_there: bool,
}

impl Watches {
    pub(super) fn new() -> Watches {
        Watches { by_key: KeyMap::default(), by_client: HashMap::default() }
    }

    /// Whether nothing is watched on this core.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty() && self.by_client.is_empty()
    }

    /// How many different keys are watched.
    pub fn keys_count(&self) -> usize {
        self.by_key.len()
    }

    /// Takes out what clients watch of these slots. That takes a step for each slot of each client, however many keys it watches there.
    pub fn take_slots(&mut self, slots: &SlotSet) -> Watches {
        let mut moved = Watches { by_key: self.by_key.take_slots(slots), ..Watches::new() };
        self.by_client.retain(|client_id, watching| {
            let by_slot: BTreeMap<_, _> = watching.by_slot.extract_if(.., |slot, _| slots.contains(*slot)).collect();
            if !by_slot.is_empty() {
                moved.by_client.insert(*client_id, Watching { by_slot, touched: watching.touched });
            }
            !watching.by_slot.is_empty()
        });
        moved
    }

    /// Puts in what clients have watched on another core.
    pub fn put_slots(&mut self, moved: Watches) {
        self.by_key.put_slots(moved.by_key);
        for (client_id, Watching { by_slot, touched }) in moved.by_client {
            let watching = self.by_client.entry(client_id).or_default();
            watching.touched |= touched;
            watching.by_slot.extend(by_slot);
        }
    }

    /// Watches a key for a client. One that is there but expired counts as not there.
    pub fn add(&mut self, keyspace: &mut Keyspace, db: usize, key: Key<'_>, client_id: u64) {
        let clients = self.by_key.get_or_default(db, key);
        if clients.contains(&client_id) {
            return;
        }
        clients.push(client_id);
        let was_there = keyspace.kind_of(db, key).is_some();
        keyspace.mark(db, key.bytes);
        let by_slot = &mut self.by_client.entry(client_id).or_default().by_slot;
        by_slot.entry(key.slot).or_insert_with(|| Vec::with_capacity(1)).push(Watched {
            db,
            key: key.bytes.into(),
            was_there,
        });
    }

    /// A marked key has changed.
    pub fn key_changed(&mut self, db: usize, key: &[u8]) {
        if self.by_client.is_empty() {
            return;
        }
        for client_id in self.by_key.get_mut(db, Key::new(key)).into_iter().flatten() {
            if let Some(watching) = self.by_client.get_mut(client_id) {
                watching.touched = true;
            }
        }
    }

    /// Whether the keys that a client watches on this core are unchanged. `None` if it watches none.
    ///
    /// A key that has expired counts as changed. It is not removed here, because a suspended script may still see it.
    pub fn are_intact(&self, keyspace: &Keyspace, client_id: u64) -> Option<bool> {
        let watching = self.by_client.get(&client_id)?;
        let has_gone = |watched: &Watched| keyspace.kind_of(watched.db, Key::new(&watched.key)).is_none();
        let mut keys = watching.by_slot.values().flatten();
        Some(!watching.touched && !keys.any(|watched| watched.was_there && has_gone(watched)))
    }

    /// Whether a client watches a key of these slots.
    pub fn has_keys_in(&self, client_id: u64, slots: &SlotSet) -> bool {
        self.by_client.get(&client_id).is_some_and(|watching| watching.by_slot.keys().any(|slot| slots.contains(*slot)))
    }

    /// Ends all watches of a client.
    pub fn end(&mut self, keyspace: &mut Keyspace, client_id: u64) {
        let Some(watching) = self.by_client.remove(&client_id) else { return };
        for Watched { db, key, .. } in watching.by_slot.into_values().flatten() {
            keyspace.unmark(db, &key);
            self.by_key.remove_if(db, Key::new(&key), |clients| {
                clients.retain(|other| *other != client_id);
                clients.is_empty()
            });
        }
        self.by_client.shrink_if_sparse();
    }
}
