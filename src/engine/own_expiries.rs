//! Keys with a time to live that clients of a replica have set, which they may where `replica-read-only` is no.
//!
//! What the primary has written expires when the primary says so. Of these it knows nothing: without a look of this node's own
//! they would be hidden when their time is over, and stay.

use super::scheduler::TimeSlice;
use crate::base::clock::{NanoClock, UnixMillis};
use crate::base::slot::SlotSet;
use crate::keyspace::{Key, KeyCursor, KeyMap, Keyspace, Lookup};

/// It goes on before the next tick while one in so many has expired.
const ONE_DEAD_IN: usize = 10;

/// The keys of one core that clients of a replica have given a time to live.
pub struct OwnExpiries {
    keys: KeyMap<()>,
    /// Where the search for expired keys goes on.
    cursor: KeyCursor,
}

impl OwnExpiries {
    pub(super) fn new() -> OwnExpiries {
        OwnExpiries { keys: KeyMap::default(), cursor: KeyCursor::default() }
    }

    /// How many keys there are.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Takes out the keys of these slots, which move to another core.
    pub fn take_slots(&mut self, slots: &SlotSet) -> OwnExpiries {
        OwnExpiries { keys: self.keys.take_slots(slots), ..OwnExpiries::new() }
    }

    /// Adds the keys of slots that have come from another core.
    pub fn put_slots(&mut self, moved: OwnExpiries) {
        self.keys.put_slots(moved.keys);
    }

    /// Forgets some keys, on a primary: they expire like all others there. Returns true if any are left.
    pub fn forget_some(&mut self) -> bool {
        for (db, key) in self.keys.scan(&mut self.cursor).unwrap_or_default() {
            self.keys.remove(db, Key::new(&key));
        }
        !self.is_empty()
    }

    /// Notes that a client has given this key a time to live.
    pub(super) fn add(&mut self, db: usize, key: Key<'_>) {
        self.keys.get_or_default(db, key);
    }

    /// Removes those whose time is over, for one slice. True when there is more to do before the next tick.
    pub(super) fn expire(
        &mut self,
        keyspace: &mut Keyspace,
        now: UnixMillis,
        nanos: &NanoClock,
        slice: TimeSlice,
    ) -> bool {
        keyspace.set_clock(now, false);
        let OwnExpiries { keys, cursor } = self;
        let mut looked = 0;
        let count_before = keys.len();
        let has_more = slice.repeat(nanos, || {
            let Some(some) = keys.scan(cursor) else { return false };
            looked += some.len();
            for (db, key) in some.iter().map(|(db, key)| (*db, Key::new(key))) {
                if keyspace.inspect(db, key, Lookup::Quiet).is_none_or(|info| info.expiry.is_none()) {
                    keys.remove(db, key);
                }
            }
            true
        });
        let gone = count_before - keys.len();
        keyspace.set_clock(now, true);
        has_more && gone * ONE_DEAD_IN >= looked
    }
}
