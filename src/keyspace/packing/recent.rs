//! The keys whose values have lately become plain, in a node that compresses.
//!
//! Each write lists its key. While the listed values take more memory than the list's budget, the oldest one is compressed.
//! So compression keeps up with writes without a walk through all keys, and the values in use stay plain.
//!
//! A plain value that is not listed is left to the walks (`walk`). Whoever leaves one calls [`Packing::note_news`].

use std::collections::VecDeque;

use hashbrown::HashMap;

use super::form::is_shared;
use super::patience::Patience;
use super::walk::{COLD_SECONDS, Packer};
use super::{PackMode, Packing};
use crate::base::slot::Slot;
use crate::keyspace::access::AccessClock;
use crate::keyspace::entry::EntryRef;
use crate::keyspace::garbage::entry_bytes;
use crate::keyspace::table::KeyHash;

/// With more keys, the list is over its budget. It takes no more than twice as many, so that its growth stalls no request.
const KEYS_COUNT_MAX: usize = 28_000;
/// About what the list itself needs for a key.
const LISTING_BYTES: usize = 64;
/// So many hot keys in a row may go back to the end of the list. The next one is compressed.
const CHANCES_COUNT: u32 = 3;

/// No core waits for a list with fewer bytes. Otherwise each small change would let writes into a node that is full.
const AWAITED_BYTES_MIN: usize = if cfg!(test) { 1 } else { 128 << 10 };

/// Where a key is. A key that has gone, or has moved to another core, is not found again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KeyAddress {
    hash: u64,
    db: u16,
    slot: u16,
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
}

/// How much memory the listed values may take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Budget {
    pub bytes: usize,
    /// Whether the node has room for hot values. One that has been packed before is not listed then, and stays plain until
    /// a walk packs it.
    pub has_room: bool,
}

#[derive(Default)]
pub(super) struct RecentKeys {
    /// The oldest first.
    order: VecDeque<KeyAddress>,
    /// The memory of each key at its last write.
    sizes: HashMap<KeyAddress, u32>,
    bytes: usize,
    budget: Budget,
    patience: Patience,
}

impl RecentKeys {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    #[inline]
    pub fn is_over_budget(&self) -> bool {
        self.bytes > self.budget.bytes || self.order.len() > KEYS_COUNT_MAX
    }

    /// Whether packing the listed values is worth waiting for.
    pub fn promises_room(&self) -> bool {
        self.bytes >= AWAITED_BYTES_MIN && self.patience.lasts()
    }

    pub fn contains(&self, address: KeyAddress) -> bool {
        self.sizes.contains_key(&address)
    }

    /// Lists a key, or notes its new size. Returns false if the list is full.
    pub fn add(&mut self, address: KeyAddress, entry: EntryRef<'_>) -> bool {
        if self.order.len() >= 2 * KEYS_COUNT_MAX {
            return false;
        }
        // Values that can be packed are far smaller than 4 GiB.
        let bytes = entry_bytes(entry) as usize + LISTING_BYTES;
        self.bytes += bytes;
        match self.sizes.insert(address, bytes as u32) {
            Some(old_bytes) => self.bytes -= old_bytes as usize,
            None => self.order.push_back(address),
        }
        true
    }

    fn pop(&mut self) -> Option<KeyAddress> {
        let address = self.order.pop_front()?;
        self.bytes -= self.sizes.remove(&address).unwrap_or(0) as usize;
        Some(address)
    }

    /// Forgets all keys, and frees the list's memory.
    pub fn clear(&mut self) {
        *self = RecentKeys { budget: self.budget, ..RecentKeys::default() };
    }
}

/// Whether a plain value has been packed before and is in use.
pub(super) fn is_hot(entry: EntryRef<'_>, access: &AccessClock) -> bool {
    entry.was_packed() && !access.is_idle_for(entry.access(), COLD_SECONDS + 1)
}

impl Packing {
    /// Whether [`Packing::note_plain`] lists keys.
    #[inline]
    pub fn lists_writes(&self) -> bool {
        self.settings.mode == PackMode::Compress
    }

    /// Notes a value that has been written, or has become plain.
    #[inline(never)]
    pub(in crate::keyspace) fn note_plain(&mut self, address: KeyAddress, entry: EntryRef<'_>) {
        if !self.lists_writes() {
            self.note_news();
        } else if self.is_candidate_unless_shared(entry, false) {
            // The request still has the buffer of a large string.
            let is_wanted = !(self.recent.budget.has_room && entry.was_packed());
            if is_wanted && self.recent.add(address, entry) {
                self.walks.note_pass_news();
            } else {
                self.note_news();
            }
        }
    }

    pub fn set_budget(&mut self, budget: Budget) {
        self.recent.budget = budget;
    }

    /// Whether [`Packer::pack_oldest`] is due.
    #[inline]
    pub fn is_over_budget(&self) -> bool {
        self.recent.is_over_budget()
    }
}

impl Packer<'_> {
    /// Takes the oldest key off the list, and packs its value. With `spares_hot`, a few hot keys are passed over.
    #[inline(never)]
    pub fn pack_oldest(&mut self, spares_hot: bool) {
        let Packer { packing, databases, hasher, access } = self;
        for chances_count in (0..=CHANCES_COUNT).rev() {
            let Some(address @ KeyAddress { hash, db, slot }) = packing.recent.pop() else { return };
            let Some(table) = databases[usize::from(db)].table_mut(slot.into()) else { return };
            let Some(place) = table.find_by(hash, |entry| hasher.hash(entry.key()) == hash) else { return };
            let entry = table.entry(place);
            if !packing.is_candidate_unless_shared(entry, false) {
                return;
            }
            if is_shared(entry) {
                return packing.note_news();
            }
            if !(spares_hot && chances_count > 0 && is_hot(entry, access) && packing.recent.add(address, entry)) {
                let old_bytes = entry_bytes(entry);
                let freed_bytes = table.with_entry(place, |entry| packing.pack(entry));
                return packing.recent.patience.count_attempt(old_bytes, freed_bytes);
            }
        }
    }
}
