//! What concerns many keys: walks, random keys, flushing, slots that move, expiry and freeing in slices.

use super::entry::EntryRef;
use super::expiry::{NEVER, coarse};
use super::garbage::Disposal;
use super::scan::{ScanCursor, scan_table};
use super::table::SlotTable;
use super::value::ValueKind;
use super::{Key, Keyspace, Lookup};
use crate::base::random::Random;
use crate::base::slot::{SLOTS_COUNT, Slot};

/// Keys that [`Keyspace::average_ttl_ms`] looks at, and buckets where it looks for them.
const TTL_SAMPLE_KEYS: usize = 128;
const TTL_SAMPLE_SLOTS: usize = 32;
/// Draws of a random key that may meet one that has expired and stays.
const KEPT_EXPIRED_ATTEMPTS: usize = 100;

/// Where the expiry cycle goes on.
#[derive(Default)]
pub(super) struct ExpireCursor {
    db: usize,
    slot: usize,
    bucket: usize,
}

/// A look at all slots of all databases for keys whose time has come, which may be taken in slices.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExpireRound {
    /// Slots that it has still to come to.
    ahead: usize,
    /// Buckets looked at, and the entries of those in which something was due.
    pub looked: u64,
    /// Keys and fields removed.
    pub expired: u64,
}

pub(super) fn slot_of(index: usize) -> Slot {
    Slot::new(u16::try_from(index).expect("tables are indexed by slots"))
}

impl Keyspace {
    /// Visits keys from `cursor` on until `count` were visited (a bucket more at most) or the database ends, and
    /// returns where to go on, [`ScanCursor::START`] at the end. A key that is there from the first call to the last is
    /// visited exactly once, whatever else comes and goes. Expired keys are removed instead of
    /// visited, and count.
    pub fn scan(
        &mut self,
        db: usize,
        cursor: ScanCursor,
        count: usize,
        visit: &mut dyn FnMut(Slot, &[u8], ValueKind),
    ) -> ScanCursor {
        self.scan_until(db, cursor, SLOTS_COUNT, count, visit)
    }

    /// Like [`Keyspace::scan`], but ends before the slot with the index `end_slot`.
    pub fn scan_until(
        &mut self,
        db: usize,
        cursor: ScanCursor,
        end_slot: usize,
        count: usize,
        visit: &mut dyn FnMut(Slot, &[u8], ValueKind),
    ) -> ScanCursor {
        let mut expired = Vec::new();
        let next = self.scan_entries(db, cursor, end_slot, count, &mut |slot, entry| {
            if self.has_expired(entry) {
                expired.push((slot, entry.key().to_vec()));
            } else {
                visit(slot, entry.key(), entry.value_kind());
            }
        });
        for (slot, key) in expired {
            self.inspect(db, Key { bytes: &key, slot }, Lookup::Quiet);
        }
        next
    }

    fn scan_entries(
        &self,
        db: usize,
        cursor: ScanCursor,
        end_slot: usize,
        count: usize,
        visit: &mut dyn FnMut(Slot, EntryRef<'_>),
    ) -> ScanCursor {
        let database = &self.databases[db];
        let mut left = count.max(1);
        let mut next = database.next_occupied(cursor.slot_index());
        while let Some(slot) = next.filter(|slot| *slot < end_slot) {
            if left == 0 {
                return ScanCursor::at(slot, 0);
            }
            let Some(table) = database.table(slot) else {
                break;
            };
            let mut visited = 0;
            let stopped = scan_table(table, cursor.hash_in(slot), left, &self.hasher, &mut |entry| {
                visited += 1;
                visit(slot_of(slot), entry);
            });
            if let Some(hash) = stopped {
                return ScanCursor::at(slot, hash);
            }
            left = left.saturating_sub(visited);
            next = database.next_occupied(slot + 1);
        }
        ScanCursor::START
    }

    /// Visits all keys of a database that are not expired, in order of slots.
    pub fn for_each(&self, db: usize, visit: &mut dyn FnMut(Slot, &[u8], ValueKind)) {
        for slot in self.databases[db].occupied_slots().map(slot_of) {
            self.for_each_in_slot(db, slot, usize::MAX, &mut |key, kind| visit(slot, key, kind));
        }
    }

    /// Visits up to `limit` keys of a slot that are not expired.
    pub fn for_each_in_slot(&self, db: usize, slot: Slot, limit: usize, visit: &mut dyn FnMut(&[u8], ValueKind)) {
        let Some(table) = self.databases[db].table(slot.index()) else {
            return;
        };
        let live = table.entries().filter(|entry| !self.has_expired(*entry));
        live.take(limit).for_each(|entry| visit(entry.key(), entry.value_kind()));
    }

    /// The keys of a slot that have expired and are still there.
    pub fn expired_in_slot(&self, db: usize, slot: Slot) -> Vec<Vec<u8>> {
        let entries = self.databases[db].table(slot.index()).into_iter().flat_map(SlotTable::entries);
        entries.filter(|entry| self.has_expired(*entry)).map(|entry| entry.key().to_vec()).collect()
    }

    /// A key that is not expired, roughly each with the same probability; removes expired ones that it meets.
    pub fn random_key(&mut self, db: usize, random: &mut Random) -> Option<Vec<u8>> {
        for attempt in 0.. {
            let database = &self.databases[db];
            let slot = database.slot_of_nth(random.below(database.len()))?;
            let table = database.table(slot)?;
            let place = table.random_entry(random)?;
            let entry = table.entry(place);
            let key = entry.key().to_vec();
            if !self.has_expired(entry) {
                return Some(key);
            }
            if self.keeps_expired {
                // All may have expired: rather one that has than to look for ever.
                if attempt == KEPT_EXPIRED_ATTEMPTS {
                    return Some(key);
                }
                continue;
            }
            self.expire(db, Key { bytes: &key, slot: slot_of(slot) }, place);
        }
        None
    }

    /// Milliseconds that volatile keys have left on average, from a sample; 0 without volatile keys.
    pub fn average_ttl_ms(&self, db: usize) -> i64 {
        let database = &self.databases[db];
        let (mut sum, mut keys) = (0i128, 0i128);
        let mut next = database.next_volatile(0);
        for _ in 0..TTL_SAMPLE_SLOTS {
            let Some(table) = next.and_then(|slot| database.table(slot)) else {
                break;
            };
            let volatile = table.buckets().iter().filter(|bucket| bucket.min_expiry() != NEVER);
            let expiries = volatile.take(2).flat_map(|bucket| bucket.entries()).filter_map(|entry| entry.expiry());
            for expiry in expiries.take(TTL_SAMPLE_KEYS / TTL_SAMPLE_SLOTS) {
                sum += i128::from(expiry) - i128::from(self.expiry_time.get());
                keys += 1;
            }
            next = next.and_then(|slot| database.next_volatile(slot + 1));
        }
        let average = sum.checked_div(keys).unwrap_or(0).max(0);
        i64::try_from(average).unwrap_or(i64::MAX)
    }

    /// Removes all keys of one database or of all; how many there were, expired ones included.
    pub fn flush(&mut self, db: Option<usize>, disposal: Disposal) -> u64 {
        let range = db.map_or(0..self.databases.len(), |db| db..db + 1);
        range.clone().for_each(|db| self.note_marked(db, None));
        if range.contains(&0) {
            super::search::before_replacement(self, None);
        }
        let mut removed = 0;
        for database in &mut self.databases[range] {
            removed += database.len();
            self.garbage.dispose_index(database.take_label_index(), disposal);
            for (first_slot, tables) in database.take_tables() {
                if let Some(tables) = self.snapshot.keep_tables(database.cut_number, first_slot, tables, &self.hasher) {
                    self.garbage.dispose_tables(tables, disposal);
                }
            }
        }
        // With several databases, files learn of a flush of one key by key. So they still need the names that are left.
        if db.is_none() || self.databases.len() == 1 {
            self.forget_leavers(disposal);
        }

        if self.used_databases().is_empty() {
            self.packing.forget_dictionary();
        }
        self.stats.dirty += removed;
        removed
    }

    /// All keys of a slot, expired ones that nobody met yet included.
    pub fn slot_keys(&self, db: usize, slot: Slot) -> Vec<Box<[u8]>> {
        let Some(table) = self.databases[db].table(slot.index()) else { return Vec::new() };
        table.entries().map(|entry| entry.key().into()).collect()
    }

    /// Removes all keys of one slot; how many there were.
    pub fn flush_slot(&mut self, db: usize, slot: Slot, disposal: Disposal) -> u64 {
        self.note_marked(db, Some(slot));
        let table = self.replace_table(db, slot, SlotTable::default());
        super::search::note_dropped_slot(self, db, slot, &table);
        let removed = table.len();
        let number = self.databases[db].cut_number;
        if let Some(tables) = self.snapshot.keep_tables(number, slot.index(), vec![table], &self.hasher) {
            self.garbage.dispose_tables(tables, disposal);
        }
        self.stats.dirty += removed;
        removed
    }

    /// Exchanges the contents of two databases: one change. A database and itself: one change that touches no key.
    pub fn swap_databases(&mut self, a: usize, b: usize) {
        self.stats.dirty += 1;
        if a == b {
            return;
        }
        // What was under a name and what is there now: both may matter to whoever watches it.
        [a, b].into_iter().for_each(|db| self.note_marked(db, None));
        if a == 0 || b == 0 {
            super::search::before_replacement(self, Some(a.max(b)));
        }
        self.databases.swap(a, b);
        self.packing.note_news();

        [a, b].into_iter().for_each(|db| self.note_marked(db, None));
    }

    /// Frees up to `budget` allocations of what was removed in the background; whether there is more.
    /// What a snapshot still needs is only measured (`flushed`).
    pub fn free_slice(&mut self, mut budget: usize) -> bool {
        self.snapshot.measure_flushed(&mut budget);
        self.stats.lazyfreed_objects += self.garbage.free(budget);
        self.has_garbage()
    }

    /// Whether something waits to be freed, or to be measured.
    #[inline]
    pub fn has_garbage(&self) -> bool {
        !self.garbage.is_empty() || self.snapshot.unmeasured_bytes().is_some()
    }

    /// Memory that waits to be freed, about; that of slots that were set aside, too.
    pub fn garbage_bytes(&self) -> u64 {
        self.garbage.bytes() + self.dropped.bytes() + self.snapshot.unmeasured_bytes().unwrap_or(0)
    }

    /// Entries that wait to be freed.
    pub fn lazyfree_pending(&self) -> u64 {
        self.garbage.pending()
    }

    /// Begins a round of [`Keyspace::expire_some`] where the last one stopped.
    pub fn begin_expire_round(&self) -> ExpireRound {
        ExpireRound { ahead: self.databases.len() * SLOTS_COUNT, looked: 0, expired: 0 }
    }

    /// Removes expired keys and fields, and tells `expired` about each key (database, slot, key); whether the round has more to look
    /// at. `budget` limits the buckets looked at plus the entries of those in which something is due, and is passed by a
    /// bucket (128 entries) at most.
    pub fn expire_some(
        &mut self,
        round: &mut ExpireRound,
        budget: usize,
        expired: &mut dyn FnMut(usize, Slot, &[u8]),
    ) -> bool {
        if self.expires_nothing {
            return false;
        }
        let before = self.stats.expired_keys + self.stats.expired_fields;
        let mut left = budget;
        let more = loop {
            let (db, from) = (self.expire_cursor.db, self.expire_cursor.slot);
            match self.databases[db].next_expiring(from) {
                Some(slot) => {
                    let Some(rest) = round.ahead.checked_sub(slot - from + 1) else {
                        break false;
                    };
                    if slot != from {
                        self.expire_cursor = ExpireCursor { db, slot, bucket: 0 };
                        round.ahead = rest + 1;
                    }
                    if !self.expire_in_slot(db, slot, &mut left, expired) {
                        break true;
                    }
                    round.ahead = rest;
                    self.expire_cursor = ExpireCursor { db, slot: slot + 1, bucket: 0 };
                }
                None => {
                    let Some(rest) = round.ahead.checked_sub(SLOTS_COUNT.saturating_sub(from)) else {
                        break false;
                    };
                    round.ahead = rest;
                    let db = (db + 1) % self.databases.len();
                    self.expire_cursor = ExpireCursor { db, slot: 0, bucket: 0 };
                    if rest == 0 {
                        break false;
                    }
                }
            }
        };
        round.looked += (budget - left) as u64;
        round.expired += self.stats.expired_keys + self.stats.expired_fields - before;
        more
    }

    /// Goes through the buckets of one slot from the cursor on. Returns false when the budget ran out before the end.
    fn expire_in_slot(
        &mut self,
        db: usize,
        slot: usize,
        left: &mut usize,
        expired: &mut dyn FnMut(usize, Slot, &[u8]),
    ) -> bool {
        let now = self.expiry_time.get();
        loop {
            let buckets = self.databases[db].table(slot).map_or(&[][..], SlotTable::buckets);
            let Some(bucket) = buckets.get(self.expire_cursor.bucket) else {
                return true;
            };
            let Some(rest) = left.checked_sub(1) else {
                return false;
            };
            *left = rest;
            if bucket.min_expiry() != NEVER && bucket.min_expiry() <= coarse(now) {
                let mut removed = Vec::new();
                let bucket = self.expire_cursor.bucket;
                let hashes = self.keys_with_expired_fields(db, slot, bucket);
                let visited = self.databases[db].edit(slot, |table| {
                    table.remove_due(bucket, |expiry| now > expiry, &mut |entry| removed.push(entry))
                });
                *left = left.saturating_sub(visited);
                for entry in removed {
                    let key = Key { bytes: entry.borrow().key(), slot: slot_of(slot) };
                    expired(db, key.slot, key.bytes);
                    self.stats.expired_keys += 1;
                    self.changed(db, key, 0);
                    self.note_expired(db, key);
                    self.dispose(db, slot_of(slot), entry, self.lazy_free.expired);
                }
                if !self.expire_fields_of(db, slot, &hashes, left) {
                    continue;
                }
            }
            self.expire_cursor.bucket += 1;
        }
    }
}
