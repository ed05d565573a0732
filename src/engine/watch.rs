//! WATCH on one core: which of its keys clients watch, and whose have changed.
//!
//! The connection's core remembers on which cores a client watches something (`Client::watch_cores`); what is watched, and whether it
//! was touched, is known where the keys are, so that EXEC is decided without a race.

use hashbrown::HashMap;

use crate::base::core_id::CoreId;
use crate::base::slot::{SlotSet, key_slot};
use crate::base::sparse::Sparse;
use crate::keyspace::{Key, Keyspace};

/// Everything watched on one core.
#[derive(Default)]
pub struct Watches {
    by_key: HashMap<(usize, Box<[u8]>), Vec<u64>>,
    by_client: HashMap<u64, Watching>,
}

/// With this bit, the id of a client is the number of a transaction instead.
const TRANSACTIONS: u64 = 1 << 63;

/// What the core that runs a transaction shares with those that have keys which its client watches.
pub trait ExecState: Send {
    /// The transaction is about to run. False if it was aborted.
    fn begin(&self) -> bool;

    /// A watched key has changed. If the transaction has begun, it counts as the earlier one.
    fn abort(&self);

    /// The core that runs the transaction.
    fn runs_on(&self) -> CoreId;
}

/// What one client watches.
#[derive(Default)]
struct Watching {
    keys: Vec<Watched>,
    touched: bool,
    /// The client's transaction runs on another core.
    transaction: Option<Box<dyn ExecState>>,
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

    /// Takes out what clients watch of these slots.
    pub fn take_slots(&mut self, keyspace: &mut Keyspace, slots: &SlotSet) -> MovedWatches {
        let mut moved = Vec::new();
        if self.by_client.is_empty() {
            return MovedWatches(moved);
        }
        let is_among = |place: &(usize, Box<[u8]>)| slots.contains(key_slot(&place.1));
        self.by_key.retain(|place, _| !is_among(place));
        for (client_id, watching) in &mut self.by_client {
            let touched = watching.touched;
            for watched in watching.keys.extract_if(.., |watched| is_among(&watched.place)) {
                keyspace.unmark(watched.place.0, &watched.place.1);
                moved.push(MovedWatch { client_id: *client_id, watched, touched });
            }
        }
        MovedWatches(moved)
    }

    /// Puts in what clients have watched on another core.
    pub fn put_slots(&mut self, keyspace: &mut Keyspace, moved: MovedWatches) {
        for MovedWatch { client_id, watched, touched } in moved.0 {
            let watching = self.by_client.entry(client_id).or_default();
            watching.touched |= touched;
            keyspace.mark(watched.place.0, &watched.place.1);
            self.by_key.entry(watched.place.clone()).or_default().push(client_id);
            watching.keys.push(watched);
        }
    }

    /// Watches a key for a client. One that is there but expired counts as not there.
    pub fn add(&mut self, keyspace: &mut Keyspace, db: usize, key: Key<'_>, client_id: u64) {
        let place = (db, Box::from(key.bytes));
        let clients = self.by_key.entry(place.clone()).or_default();
        if clients.contains(&client_id) {
            return;
        }
        clients.push(client_id);
        let was_there = keyspace.glance(db, key).is_some();
        keyspace.mark(db, key.bytes);
        self.by_client.entry(client_id).or_default().keys.push(Watched { place, was_there });
    }

    /// A marked key has changed.
    pub fn key_changed(&mut self, db: usize, key: &[u8]) {
        if self.by_client.is_empty() {
            return;
        }
        for client_id in self.by_key.get(&(db, Box::from(key))).into_iter().flatten() {
            if let Some(watching) = self.by_client.get_mut(client_id) {
                watching.touched = true;
                watching.transaction.iter().for_each(|transaction| transaction.abort());
            }
        }
    }

    /// Looks at the client's keys once more. One whose time has come counts as touched. It stays where it is: a script may stand still.
    pub fn refresh(&mut self, keyspace: &Keyspace, client_id: u64) {
        let Some(watching) = self.by_client.get_mut(&client_id) else { return };
        let has_gone = |watched: &Watched| keyspace.glance(watched.place.0, Key::new(&watched.place.1)).is_none();
        watching.touched |= watching.keys.iter().any(|watched| watched.was_there && has_gone(watched));
    }

    /// Leaves what a client watches to its transaction, which runs on another core. If one of the keys changes, that aborts the
    /// transaction, unless it has begun. `number` is another one for each transaction. Returns whether nothing was touched until now.
    pub fn leave_to(
        &mut self,
        keyspace: &mut Keyspace,
        client_id: u64,
        number: u64,
        state: Box<dyn ExecState>,
    ) -> bool {
        if self.by_client.get(&client_id).is_none_or(|watching| watching.touched) {
            return self.end(keyspace, client_id);
        }
        let Some(watching) = self.by_client.remove(&client_id) else { return true };
        for Watched { place, .. } in &watching.keys {
            let clients = self.by_key.get_mut(place).into_iter().flatten();
            clients.filter(|other| **other == client_id).for_each(|other| *other = TRANSACTIONS | number);
        }
        self.by_client.insert(TRANSACTIONS | number, Watching { transaction: Some(state), ..watching });
        true
    }

    /// The transaction has run, or will not.
    pub fn let_go(&mut self, keyspace: &mut Keyspace, number: u64) {
        self.end(keyspace, TRANSACTIONS | number);
    }

    /// Whether keys of this core are left to transactions on other cores.
    #[inline]
    pub fn has_transactions(&self) -> bool {
        self.by_client.keys().any(|id| id & TRANSACTIONS != 0)
    }

    /// Aborts the transactions on these cores that watch a key for which this holds, unless they have begun.
    pub fn abort_transactions(&self, on: &[CoreId], is_meant: impl Fn(&[u8]) -> bool) {
        for watching in self.by_client.values() {
            if let Some(transaction) = &watching.transaction
                && on.contains(&transaction.runs_on())
                && watching.keys.iter().any(|watched| is_meant(&watched.place.1))
            {
                transaction.abort();
            }
        }
    }

    /// Whether keys of these slots are left to transactions on other cores.
    pub fn has_transactions_in(&self, slots: &SlotSet) -> bool {
        let left = self.by_client.values().filter(|watching| watching.transaction.is_some());
        left.flat_map(|watching| &watching.keys).any(|watched| slots.contains(key_slot(&watched.place.1)))
    }

    /// Ends all watches of a client. True when nothing that it watched was touched.
    pub fn end(&mut self, keyspace: &mut Keyspace, client_id: u64) -> bool {
        let Some(watching) = self.by_client.remove(&client_id) else { return true };
        for Watched { place, .. } in watching.keys {
            keyspace.unmark(place.0, &place.1);
            if let Some(clients) = self.by_key.get_mut(&place) {
                clients.retain(|other| *other != client_id);
                if clients.is_empty() {
                    self.by_key.remove(&place);
                }
            }
        }
        self.by_key.shrink_if_sparse();
        self.by_client.shrink_if_sparse();
        !watching.touched
    }
}
