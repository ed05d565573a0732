//! WATCH on one core: which of its keys clients watch, and whose have changed.
//!
//! The connection's core remembers on which cores a client watches something (`Client::watch_cores`); what is watched, and whether it
//! was touched, is known where the keys are, so that EXEC is decided without a race.

use std::hash::BuildHasher;

use crate::base::gradual::GradualMap;
use crate::base::hash::{HashMap, HashSet};
use crate::base::slot::{SlotSet, key_slot};
use crate::base::sparse::Sparse;
use crate::keyspace::{Key, Keyspace};

/// About what a watch takes in all tables, beside the copies of its key.
const WATCH_BYTES: usize = 256;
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

/// Everything watched on one core.
#[derive(Default)]
pub struct Watches {
    by_key: GradualMap<(usize, Box<[u8]>), Vec<u64>>,
    by_client: HashMap<u64, Watching>,
}

/// What one client watches.
#[derive(Default)]
struct Watching {
    keys: Vec<Watched>,
    touched: bool,
}

/// A key that a client watches.
struct Watched {
    place: (usize, Box<[u8]>),
    /// It was there when the watch began: its expiry is a change. One that was not and has come since has been noted then.
    was_there: bool,
}

/// What clients watch of some slots, on its way to another core.
pub struct MovedWatches(Vec<MovedWatch>);

struct MovedWatch {
    client_id: u64,
    watched: Watched,
    /// Something that the client watches was touched.
    touched: bool,
}

impl Watches {
    /// Whether nothing is watched on this core.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty() && self.by_client.is_empty()
    }

    /// How many different keys are watched.
    pub fn keys_count(&self) -> usize {
        self.by_key.len()
    }

    /// Takes out what clients watch of these slots.
    pub fn take_slots(&mut self, keyspace: &mut Keyspace, slots: &SlotSet) -> MovedWatches {
        let mut moved = Vec::new();
        if self.by_client.is_empty() {
            return MovedWatches(moved);
        }
        let is_among = |place: &(usize, Box<[u8]>)| slots.contains(key_slot(&place.1));
        for (client_id, watching) in &mut self.by_client {
            let touched = watching.touched;
            for watched in watching.keys.extract_if(.., |watched| is_among(&watched.place)) {
                self.by_key.remove(&watched.place);
                keyspace.unmark(watched.place.0, &watched.place.1);
                moved.push(MovedWatch { client_id: *client_id, watched, touched });
            }
        }
        self.by_client.retain(|_, watching| !watching.keys.is_empty());
        MovedWatches(moved)
    }

    /// Puts in what clients have watched on another core.
    pub fn put_slots(&mut self, keyspace: &mut Keyspace, moved: MovedWatches) {
        for MovedWatch { client_id, watched, touched } in moved.0 {
            let watching = self.by_client.entry(client_id).or_default();
            watching.touched |= touched;
            keyspace.mark(watched.place.0, &watched.place.1);
            self.by_key.get_or_default(watched.place.clone()).push(client_id);
            watching.keys.push(watched);
        }
    }

    /// Watches a key for a client. One that is there but expired counts as not there.
    pub fn add(&mut self, keyspace: &mut Keyspace, db: usize, key: Key<'_>, client_id: u64) {
        let place = (db, Box::from(key.bytes));
        let clients = self.by_key.get_or_default(place.clone());
        if clients.contains(&client_id) {
            return;
        }
        clients.push(client_id);
        let was_there = keyspace.kind_of(db, key).is_some();
        keyspace.mark(db, key.bytes);
        self.by_client.entry(client_id).or_default().keys.push(Watched { place, was_there });
    }

    /// A marked key has changed.
    pub fn key_changed(&mut self, db: usize, key: &[u8]) {
        if self.by_client.is_empty() {
            return;
        }
        for client_id in self.by_key.get_mut(&(db, Box::from(key))).into_iter().flatten() {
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
        let has_gone = |watched: &Watched| keyspace.kind_of(watched.place.0, Key::new(&watched.place.1)).is_none();
        Some(!watching.touched && !watching.keys.iter().any(|watched| watched.was_there && has_gone(watched)))
    }

    /// Whether a client watches a key of these slots.
    pub fn has_keys_in(&self, client_id: u64, slots: &SlotSet) -> bool {
        let mut keys = self.by_client.get(&client_id).into_iter().flat_map(|watching| &watching.keys);
        keys.any(|watched| slots.contains(key_slot(&watched.place.1)))
    }

    /// Ends all watches of a client.
    pub fn end(&mut self, keyspace: &mut Keyspace, client_id: u64) {
        let Some(watching) = self.by_client.remove(&client_id) else { return };
        for Watched { place, .. } in watching.keys {
            keyspace.unmark(place.0, &place.1);
            if let Some(clients) = self.by_key.get_mut(&place) {
                clients.retain(|other| *other != client_id);
                if clients.is_empty() {
                    self.by_key.remove(&place);
                }
            }
        }
        self.by_client.shrink_if_sparse();
    }
}
