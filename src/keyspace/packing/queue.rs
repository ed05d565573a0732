//! A queue of keys that knows the memory of their values.

use std::collections::VecDeque;

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;

use crate::base::account::Account;
use crate::base::slot::Slot;
use crate::keyspace::Seeded;
use crate::keyspace::database::Database;
use crate::keyspace::entry::EntryRef;
use crate::keyspace::garbage::entry_bytes;
use crate::keyspace::table::{EntryPlace, KeyHash, SlotTable};

/// With more keys, a queue is over any budget. It takes no more than twice as many, so that its growth stalls no request.
const KEYS_COUNT_MAX: usize = 28_000;
/// About what the queue itself needs for a key.
const LISTING_BYTES: usize = 64;

/// Where a key is. A key that has gone, or has moved to another core, is not found again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KeyAddress {
    pub(super) hash: u64,
    pub(super) db: u16,
    pub(super) slot: u16,
}

impl KeyAddress {
    /// `hash` is the key's hash in its keyspace.
    #[inline]
    pub fn new(db: usize, slot: Slot, hash: u64) -> KeyAddress {
        KeyAddress::in_table(db, slot.index(), hash)
    }

    /// Databases and slots are numbered with 16 bits.
    #[inline]
    pub(super) fn in_table(db: usize, slot: usize, hash: u64) -> KeyAddress {
        KeyAddress { hash, db: db as u16, slot: slot as u16 }
    }

    pub(super) fn find<'a>(
        self,
        databases: &'a mut [Database],
        hasher: &Seeded,
    ) -> Option<(&'a mut SlotTable, EntryPlace)> {
        let table = databases[usize::from(self.db)].table_mut(self.slot.into())?;
        let place = table.find_by(self.hash, |entry| hasher.hash(entry.key()) == self.hash)?;
        Some((table, place))
    }
}

#[derive(Default)]
pub(super) struct KeyQueue {
    /// The oldest first.
    order: VecDeque<KeyAddress>,
    listings: HashMap<KeyAddress, Listing>,
    bytes: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Listing {
    /// The memory of the key at its last write.
    bytes: u32,
    /// See `turnover`.
    pub is_on_probation: bool,
}

impl KeyQueue {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub fn exceeds(&self, budget_bytes: usize) -> bool {
        self.bytes > budget_bytes || self.order.len() > KEYS_COUNT_MAX
    }

    /// Whether the queue has more than three quarters of what it may.
    pub fn approaches(&self, budget_bytes: usize) -> bool {
        self.bytes > budget_bytes / 4 * 3 || self.order.len() > KEYS_COUNT_MAX / 4 * 3
    }

    pub fn contains(&self, address: KeyAddress) -> bool {
        self.listings.contains_key(&address)
    }

    /// Adds a key, or notes its new size. Returns false if the queue is full.
    pub fn add(&mut self, address: KeyAddress, entry: EntryRef<'_>, is_on_probation: bool) -> bool {
        if self.order.len() >= 2 * KEYS_COUNT_MAX {
            return false;
        }
        // Values that can be packed are far smaller than 4 GiB.
        let bytes = entry_bytes(entry) as usize + LISTING_BYTES;
        let listing = Listing { bytes: bytes as u32, is_on_probation };
        self.bytes += bytes;
        let _scope = Account::Work.enter();
        match self.listings.entry(address) {
            Entry::Occupied(mut old) => self.bytes -= old.insert(listing).bytes as usize,
            Entry::Vacant(place) => {
                place.insert(listing);
                self.order.push_back(address);
            }
        }
        true
    }

    pub fn pop(&mut self) -> Option<(KeyAddress, Listing)> {
        let address = self.order.pop_front()?;
        let listing = self.listings.remove(&address)?;
        self.bytes -= listing.bytes as usize;
        Some((address, listing))
    }
}
