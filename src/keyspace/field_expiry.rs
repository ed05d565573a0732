//! Removes the fields of hashes that have expired: some when a command meets their hash, the others in the expiry cycle.
//!
//! A table counts its hashes with expiring fields, and a bucket's `min_expiry` covers their fields too. So the cycle
//! finds them as it finds keys, and nothing else has to move with a slot. Readers never see an expired field
//! ([`LiveHash`]), so a removal can always wait.

use super::entry::EntryRef;
use super::hash::{BEFORE_ALL, Hash, LiveHash};
use super::inline::InlineForm;
use super::maintenance::slot_of;
use super::recorder::Address;
use super::table::{EntryPlace, KeyHash};
use super::{Disposal, Edit, Happening, Key, Keyspace, WrongKind};
use crate::base::clock::UnixMillis;

/// Expired fields that a command removes besides those that it names.
pub(super) const LAZY_FIELDS_MAX: usize = 32;
/// Expired fields of one hash that the cycle removes in one step, and records as one command.
const ACTIVE_FIELDS_MAX: usize = 256;
/// A hash with fewer fields is never dumped in parts.
const DUMPED_IN_PARTS_MIN: usize = 1024;

impl Keyspace {
    /// Like [`Keyspace::read`], for the fields of a hash. Removes some of those that have expired, and hides the others.
    ///
    /// # Errors
    /// [`WrongKind`]: the value has another type.
    #[inline]
    pub fn read_hash(&mut self, db: usize, key: Key<'_>) -> Result<Option<LiveHash<'_>>, WrongKind> {
        let holder = self.holder_mut(key.slot);
        let Some(place) = holder.look(db, key) else {
            holder.missed(db, key);
            return Ok(None);
        };
        holder.stats.hits += 1;
        holder.touch(db, key, place);
        if holder.databases[db].expiring_hashes() > 0 && !holder.expire_for_reader(db, key, place) {
            return Ok(None);
        }
        let now = holder.time_of_fields();
        let hash = holder.value_at(db, key.slot, place, true).ok_or(WrongKind)?.collection()?;
        Ok(Some(LiveHash::new(hash, now)))
    }

    /// Removes one field of a hash if it has expired. A write that only reads the field needs this, because replicas and
    /// files would still find it.
    pub fn expire_field(&mut self, db: usize, key: Key<'_>, field: &[u8]) {
        let holder = self.holder_mut(key.slot);
        if holder.keeps_expired || holder.databases[db].expiring_hashes() == 0 {
            return;
        }
        let Some(place) = holder.look(db, key) else { return };
        let expiry = holder.entry_at(db, key, place).and_then(|entry| entry.ask_hash(|hash| hash.expiry(field)));
        if expiry.is_some_and(|expiry| expiry < holder.time_of_fields()) {
            holder.expire_fields(db, key, place, std::iter::once(field), 0);
        }
    }

    /// How many hashes of a database have fields with an expiry. This includes those of hidden slots.
    pub fn expiring_hashes(&self, db: usize) -> u64 {
        self.databases[db].expiring_hashes()
    }

    /// The same for all databases.
    pub fn all_expiring_hashes(&self) -> u64 {
        self.databases.iter().map(|database| database.expiring_hashes()).sum()
    }

    /// Fields with an earlier expiry have expired.
    #[inline]
    fn time_of_fields(&self) -> UnixMillis {
        if self.expires_nothing { BEFORE_ALL } else { self.expiry_time }
    }

    #[inline]
    fn entry_at(&self, db: usize, key: Key<'_>, place: EntryPlace) -> Option<EntryRef<'_>> {
        Some(self.databases[db].table(key.slot.index())?.entry(place))
    }

    pub(super) fn has_expired_fields(&self, db: usize, key: Key<'_>, place: EntryPlace) -> bool {
        let earliest = self.entry_at(db, key, place).and_then(EntryRef::field_expiry);
        earliest.is_some_and(|earliest| earliest < self.time_of_fields().get())
    }

    /// Whether there are expired fields that can be removed without harm. A change would make a snapshot copy parts of a
    /// large hash, and would make MIGRATE begin with it again.
    fn can_expire_fields(&self, db: usize, key: Key<'_>, place: EntryPlace) -> bool {
        let count = || self.entry_at(db, key, place)?.ask_hash(|hash| Some(hash.len()));
        self.has_expired_fields(db, key, place)
            && !(self.is_dumping && count().is_some_and(|count| count >= DUMPED_IN_PARTS_MIN))
            && !self.is_large_in_snapshot(db, key)
    }

    /// Returns whether the key still exists.
    #[inline(never)]
    fn expire_for_reader(&mut self, db: usize, key: Key<'_>, place: EntryPlace) -> bool {
        self.keeps_expired
            || !self.can_expire_fields(db, key, place)
            || self.expire_fields(db, key, place, std::iter::empty(), LAZY_FIELDS_MAX)
    }

    /// Removes those of the `named` fields that have expired, and up to `others_max` other expired fields. Removes the
    /// key with its last field. Returns whether the key still exists.
    #[cold]
    pub(super) fn expire_fields<'f>(
        &mut self,
        db: usize,
        key: Key<'_>,
        place: EntryPlace,
        named: impl Iterator<Item = &'f [u8]>,
        others_max: usize,
    ) -> bool {
        let now = self.time_of_fields();
        self.keep(db, key.slot, place);
        let remove = |hash: &mut Edit<'_, Hash>| {
            let mut fields: Vec<Box<[u8]>> = Vec::new();
            for field in named {
                if hash.expiry(field).is_some_and(|expiry| expiry < now) && hash.remove(field) {
                    fields.push(field.into());
                }
            }
            fields.extend(std::iter::from_fn(|| hash.pop_expired(now)).take(others_max));
            (fields, hash.is_empty())
        };
        let removed = self.edit_hash(Address { db, slot: key.slot, hash: self.hasher.hash(key.bytes) }, place, remove);
        let Some((fields, is_key_gone)) = removed else { return true };
        if is_key_gone {
            self.discard(db, key.slot, place, Disposal::Now);
        }
        self.stats.expired_fields += fields.len() as u64;
        self.changed(db, key, 0);
        let expired = Happening::FieldsExpired { fields: fields.into(), is_key_gone, is_recorded: false };
        self.attention.note(db, key.bytes, expired);
        !is_key_gone
    }

    /// Changes the hash at a place in any way, also the expiries of its fields. `None` if the value is no hash.
    pub(super) fn edit_hash<R>(
        &mut self,
        at: Address,
        place: EntryPlace,
        change: impl FnOnce(&mut Edit<'_, Hash>) -> R,
    ) -> Option<R> {
        self.databases[at.db].edit(at.slot.index(), |table| {
            table.uncount_rare(place);
            let result = table.with_entry(place, |entry| entry.edit_recorded(&mut self.recorder, at, change)).ok();
            table.count_rare(place);
            result
        })
    }

    /// The keys of a bucket whose hashes have expired fields.
    pub(super) fn keys_with_expired_fields(&self, db: usize, slot: usize, bucket: usize) -> Vec<Box<[u8]>> {
        let table = self.databases[db].table(slot).filter(|table| table.expiring_hashes() > 0);
        let entries = table.and_then(|table| table.buckets().get(bucket)).into_iter().flat_map(|found| found.entries());
        let due = entries.filter(|entry| entry.field_expiry().is_some_and(|expiry| expiry < self.expiry_time.get()));
        due.map(|entry| entry.key().into()).collect()
    }

    /// A step of the expiry cycle for these keys of one slot. Takes the removed fields off the budget `left`. Returns
    /// false if the keys need another step.
    pub(super) fn expire_fields_of(&mut self, db: usize, slot: usize, keys: &[Box<[u8]>], left: &mut usize) -> bool {
        let mut is_done = true;
        for bytes in keys {
            let key = Key { bytes, slot: slot_of(slot) };
            let table = self.databases[db].table(slot);
            let place = table.and_then(|table| table.find(self.hasher.hash(bytes), bytes));
            let Some(place) = place.filter(|place| self.can_expire_fields(db, key, *place)) else { continue };
            let before = self.stats.expired_fields;
            let exists = self.expire_fields(db, key, place, std::iter::empty(), ACTIVE_FIELDS_MAX);
            let count = self.stats.expired_fields - before;
            self.stats.expired_fields_active += count;
            *left = left.saturating_sub(count as usize);
            is_done &= !exists || !self.has_expired_fields(db, key, place);
            if *left == 0 {
                return false;
            }
        }
        is_done
    }
}

impl EntryRef<'_> {
    /// The earliest expiry of a field in Unix milliseconds, if the value is a hash with expiring fields.
    #[inline]
    pub(super) fn field_expiry(self) -> Option<i64> {
        self.ask_hash(Hash::earliest_expiry).map(UnixMillis::get)
    }

    /// Shows `ask` the value, if that is a hash in a form that can have expiring fields.
    #[inline]
    fn ask_hash<R>(self, ask: impl FnOnce(&Hash) -> Option<R>) -> Option<R> {
        match self.inline() {
            Some(inline) if inline.form == InlineForm::ExpiringHash => ask(inline.view().value().collection().ok()?),
            _ => ask(self.plain()?.collection().ok()?),
        }
    }
}
