//! The write door: one key, looked up once, to be changed.

use std::iter;
use std::ops::Range;

use bytes::Bytes;

use super::entry::{EntryBox, NewValue, fits_embedded, is_best_embedded};
use super::field_expiry::LAZY_FIELDS_MAX;
use super::hash::Hash;
use super::inline::{Editable, edit_new};
use super::modules::json::{Document, Editor};
use super::modules::time_series::{Labels, TimeSeries};
use super::packing::KeyAddress;
use super::recorder::{Address, Recorder};
use super::table::{EntryPlace, SlotTable};
use super::value::{Digits, Value, ValueKind};
use super::{
    AccessPolicy, Collection, Disposal, Edit, Happening, Key, Keyspace, LoadedValue, Object, StoredAccess, WrongKind,
};
use crate::base::account::Account;
use crate::base::clock::UnixMillis;
use crate::base::number::parse_i64;

/// A key that is about to be changed, there or not. All changes through one door count as one in `stats.dirty`.
///
/// Values replaced keep the key's expiry; a new key has none. Dates the access of what it writes.
pub struct Entry<'a> {
    keyspace: &'a mut Keyspace,
    db: usize,
    key: Key<'a>,
    hash: u64,
    /// Where the key stands, if it is there.
    place: Option<EntryPlace>,
    counted: bool,
}

impl<'a> Entry<'a> {
    #[inline]
    pub(super) fn new(
        keyspace: &'a mut Keyspace,
        db: usize,
        key: Key<'a>,
        hash: u64,
        place: Option<EntryPlace>,
    ) -> Self {
        Entry { keyspace, db, key, hash, place, counted: false }
    }

    /// Whether the key is there.
    #[inline]
    pub fn exists(&self) -> bool {
        self.place.is_some()
    }

    /// The value, `None` when the key is not there.
    #[inline(always)]
    pub fn value(&self) -> Option<Value<'_>> {
        self.entry().map(|entry| self.keyspace.packing.unpacker.value(entry))
    }

    /// When the key expires; `None` when it never does or is not there.
    #[inline]
    pub fn expiry(&self) -> Option<UnixMillis> {
        self.entry()?.expiry().map(UnixMillis)
    }

    /// Counts a hit or a miss, as [`Keyspace::read`] does, for a command that also reads the key.
    #[inline]
    pub fn count_read(&mut self) {
        self.keyspace.count_read(self.db, self.key, self.place.is_some());
    }

    /// Notes that a value of this kind is about to replace the whole value, if the key has one.
    #[inline]
    pub fn note_overwrite(&mut self, kind: ValueKind) {
        if self.keyspace.attention.wanted().overwritten
            && let Some(overwritten) = self.overwrite_with(kind)
        {
            self.keyspace.attention.note(self.db, self.key.bytes, overwritten);
        }
    }

    /// The note for the replacement of the value with one of this kind. `None` if there is no value, or nobody wants
    /// such notes.
    #[cold]
    pub fn overwrite_with(&self, kind: ValueKind) -> Option<Happening> {
        self.keyspace.overwrite_with(self.db, self.key, self.place?, kind)
    }

    /// Stores a string, as an integer when it is a canonical one (SET and its like).
    pub fn set_string(&mut self, bytes: &[u8]) {
        match parse_i64(bytes) {
            Some(integer) => self.set_integer(integer),
            None => self.set_plain(bytes),
        }
    }

    /// Stores a string as SET does, without copying it when it is big.
    pub fn set_shared(&mut self, bytes: Bytes) {
        if fits_embedded(self.key.bytes.len(), bytes.len()) {
            self.set_string(&bytes);
        } else {
            self.store(NewValue::Heap(bytes), false);
        }
    }

    /// Stores a string that is not looked at for an integer (what INCRBYFLOAT leaves).
    pub fn set_plain(&mut self, bytes: &[u8]) {
        if is_best_embedded(self.key.bytes.len(), bytes.len()) {
            self.store(NewValue::Embedded(bytes), false);
        } else {
            self.store(NewValue::Heap(Bytes::copy_from_slice(bytes)), false);
        }
    }

    /// Stores a string that OBJECT ENCODING calls "raw" whatever its length (what SETRANGE and the like create).
    /// What is big is not copied (what BITOP and PFMERGE make).
    pub fn set_raw_shared(&mut self, bytes: Bytes) {
        if fits_embedded(self.key.bytes.len(), bytes.len()) {
            self.store(NewValue::Embedded(&bytes), true);
        } else {
            self.store(NewValue::Heap(bytes), true);
        }
    }

    /// As [`Entry::set_raw_shared`], but it counts as no change, and nobody who watches the key or waits for it is told.
    pub fn set_raw_unseen(&mut self, bytes: Bytes) {
        if fits_embedded(self.key.bytes.len(), bytes.len()) {
            self.place_value::<true>(NewValue::Embedded(&bytes), true, false);
        } else {
            self.place_value::<true>(NewValue::Heap(bytes), true, false);
        }
    }

    /// Stores an integer. Never allocates when the value was one.
    pub fn set_integer(&mut self, integer: i64) {
        self.store(NewValue::Integer(integer), false);
    }

    /// Appends to the string, or stores `bytes` as SET does when the key is not there. Returns the new length. Amortised, a
    /// big value costs what is appended, unless a reply not yet sent shares it.
    pub fn append(&mut self, bytes: &[u8]) -> usize {
        if !self.exists() {
            self.set_string(bytes);
            return bytes.len();
        }
        self.update_ranges(iter::empty(), |value| {
            value.extend_from_slice(bytes);
            (value.len(), true)
        })
    }

    /// Writes `bytes` at `offset`, padding with zeros up to there; creates the key when it is not there. Returns the new
    /// length. The caller holds `offset + bytes.len()` within its limit.
    pub fn overwrite(&mut self, offset: usize, bytes: &[u8]) -> usize {
        let end = offset + bytes.len();
        self.update_ranges(iter::once(offset..end), |value| {
            if value.is_empty() && end > value.capacity() {
                // Fresh pages are zero already, so a large string is made without touching them.
                *value = vec![0; end];
            } else if value.len() < end {
                value.resize(end, 0);
            }
            value[offset..end].copy_from_slice(bytes);
            (value.len(), true)
        })
    }

    /// Changes the string's bytes in place (those of an empty string when the key is not there); it is "raw" after. Big values
    /// are not copied, unless a reply not yet sent shares them.
    pub fn update_bytes<R>(&mut self, change: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        self.update_bytes_if(|bytes| (change(bytes), true))
    }

    /// As [`Entry::update_bytes`], for what may leave all as it was: `change` also says whether it changed the bytes. If not,
    /// no change counts and no key is created; a string that is there is "raw" all the same.
    pub fn update_bytes_if<R>(&mut self, change: impl FnOnce(&mut Vec<u8>) -> (R, bool)) -> R {
        self.update_ranges(iter::once(0..usize::MAX), change)
    }

    /// As [`Entry::update_bytes_if`], for a `change` that only appends bytes, or overwrites those in `ranges`.
    pub fn update_ranges<R>(
        &mut self,
        ranges: impl Iterator<Item = Range<usize>> + Clone,
        change: impl FnOnce(&mut Vec<u8>) -> (R, bool),
    ) -> R {
        if let Some(heap) = self.take_heap() {
            let at = self.address();
            if let Some(recorder) = &mut self.keyspace.recorder {
                recorder.before_overwrite(at, self.key.bytes, &heap, ranges.clone());
            }
            let released = self.keyspace.snapshot.release_buffer(&heap, ranges);
            let mut bytes = Vec::from(heap);
            let spare_bytes = bytes.capacity() - bytes.len();
            let (result, changed) = change(&mut bytes);
            if let Some(Recorder::Undo(log)) = &mut self.keyspace.recorder {
                log.note_spare(spare_bytes, &bytes);
            }
            let bytes = Bytes::from(bytes);
            if let Some(released) = released {
                self.keyspace.snapshot.share_again(released, &bytes);
            }
            if fits_embedded(self.key.bytes.len(), bytes.len()) {
                self.place_value::<false>(NewValue::Embedded(&bytes), true, changed);
            } else {
                self.place_value::<false>(NewValue::Heap(bytes), true, changed);
            }
            return result;
        }
        let mut scratch = std::mem::take(&mut self.keyspace.scratch);
        scratch.clear();
        if let Some(Value::String(value)) = self.value() {
            scratch.extend_from_slice(value.as_bytes(&mut Digits::new()));
        }
        let old_len = scratch.len();
        let (result, changed) = change(&mut scratch);
        // A packed string that is raw already has no need to become plain. But BITFIELD may grow it and report no change.
        let is_packed_raw = || self.entry().is_some_and(|entry| entry.is_packed() && entry.is_raw());
        if !changed && (!self.exists() || scratch.len() == old_len && is_packed_raw()) {
            self.keyspace.scratch = scratch;
        } else if fits_embedded(self.key.bytes.len(), scratch.len()) {
            self.place_value::<true>(NewValue::Embedded(&scratch), true, changed);
            self.keyspace.scratch = scratch;
        } else {
            self.place_value::<true>(NewValue::Heap(Bytes::from(scratch)), true, changed);
        }
        result
    }

    /// The value as a collection of one kind; `None` when the key is not there.
    ///
    /// # Errors
    /// [`WrongKind`]: it is of another kind.
    pub fn collection<T: Collection>(&self) -> Result<Option<&T>, WrongKind> {
        self.value().map(Value::collection).transpose()
    }

    /// Changes a list, set, hash or sorted set where it lies. `None` when the key is not there. What was changed is noted
    /// with [`Entry::commit`].
    ///
    /// # Errors
    /// [`WrongKind`]: the value is of another kind.
    #[inline(always)]
    pub fn edit<T: Editable, R>(&mut self, change: impl FnOnce(&mut Edit<'_, T>) -> R) -> Result<Option<R>, WrongKind> {
        let Some(place) = self.place else { return Ok(None) };
        let at = self.address();
        let (table, recorder) = self.unpacked_table(place, |object| T::of(object).is_some()).ok_or(WrongKind)?;
        table
            .with_entry(
                place,
                #[inline(always)]
                |entry| entry.edit_recorded(recorder, at, change),
            )
            .map(Some)
    }

    /// Like [`Entry::edit`], with an empty collection when the key is not there. [`Entry::commit`] must follow: it notes the
    /// change, and removes the key if the collection has stayed empty.
    ///
    /// # Errors
    /// [`WrongKind`]: the value is of another kind.
    #[inline(always)]
    pub fn edit_or_new<T: Editable, R>(&mut self, change: impl FnOnce(&mut Edit<'_, T>) -> R) -> Result<R, WrongKind> {
        match self.place {
            Some(_) => self.edit(change)?.ok_or(WrongKind),
            None => Ok(edit_new(|new| change(&mut Edit::unrecorded(new)), |value| self.create(value, false))),
        }
    }

    /// The stream or the value of a module, to be changed; `None` when the key is not there. What was changed is noted with
    /// [`Entry::commit`].
    ///
    /// # Errors
    /// [`WrongKind`]: the value is of another kind.
    pub fn collection_mut<T: Collection>(&mut self) -> Result<Option<&mut T>, WrongKind> {
        const { assert!(!T::CAN_BE_INLINE, "use Entry::edit for this type") };
        let Some(place) = self.place else { return Ok(None) };
        let at = self.address();
        let (table, recorder) = self.unpacked_table(place, |object| T::of(object).is_some()).ok_or(WrongKind)?;
        if let Some(Recorder::Undo(log)) = recorder
            && table.object_mut(place).and_then(T::of_mut).is_some()
        {
            table.with_entry(place, |entry| log.save_object(at, entry));
        }
        table.object_mut(place).and_then(T::of_mut).map(Some).ok_or(WrongKind)
    }

    /// Like [`Entry::collection_mut`], for a JSON document.
    ///
    /// # Errors
    /// [`WrongKind`]: the value is of another kind.
    pub fn edit_document(&mut self) -> Result<Option<Editor<'_>>, WrongKind> {
        let Some(place) = self.place else { return Ok(None) };
        let at = self.address();
        let (table, recorder) = self.unpacked_table(place, |object| Document::of(object).is_some()).ok_or(WrongKind)?;
        let log = match recorder {
            Some(Recorder::Undo(log)) => {
                table.with_entry(place, |entry| log.begin_edit(at, entry)).then_some(&mut **log)
            }
            _ => None,
        };
        Ok(Some(Editor::new(table.object_mut(place).and_then(Document::of_mut).ok_or(WrongKind)?, log)))
    }

    /// Whether a change that needs `count` undo records may happen. If not, it must be left out, and the open undo log will be
    /// rolled back. Commands ask this if their arguments and replies do not bound that number.
    #[inline]
    pub fn has_undo_room(&mut self, count: usize) -> bool {
        let Some(Recorder::Undo(log)) = &mut self.keyspace.recorder else { return true };
        log.room.spend(count, 0).is_some()
    }

    /// The table of the key, and the recorder. A packed collection that `is_wanted` is unpacked first.
    #[inline(always)]
    fn unpacked_table(
        &mut self,
        place: EntryPlace,
        is_wanted: fn(&Object) -> bool,
    ) -> Option<(&mut SlotTable, &mut Option<Recorder>)> {
        let table = self.keyspace.databases[self.db].table_mut(self.key.slot.index())?;
        if table.entry(place).is_packed() {
            std::hint::cold_path();
            let (packing, address) = (&mut self.keyspace.packing, KeyAddress::new(self.db, self.key.slot, self.hash));
            if table.with_entry(place, |entry| packing.unpack_if(entry, is_wanted)) {
                packing.note_plain(address, table.entry(place));
            }
        }
        Some((table, &mut self.keyspace.recorder))
    }

    /// Like [`Entry::collection_mut`], with an empty value when the key is not there. [`Entry::commit`] must follow: it
    /// notes the change, and removes the key if the collection has stayed empty.
    ///
    /// # Errors
    /// [`WrongKind`]: the value is of another kind.
    pub fn collection_or_new<T: Collection + Default>(&mut self) -> Result<&mut T, WrongKind> {
        if self.place.is_none() {
            self.create(NewValue::Object(T::default().into_object()), false);
        }
        Ok(self.collection_mut()?.expect("it is there now"))
    }

    /// Removes those of the `named` fields of a hash that have expired, and some other expired fields. The key goes with
    /// its last field. A command calls this before it looks at fields that it may change, so that its replicas, for
    /// which no field expires, find the same.
    #[inline]
    pub fn expire_fields<'f>(&mut self, named: impl Iterator<Item = &'f [u8]>) {
        if self.keyspace.expiring_hashes(self.db) > 0
            && let Some(place) = self.place
            && self.keyspace.has_expired_fields(self.db, self.key, place)
            && !self.keyspace.expire_fields(self.db, self.key, place, named, LAZY_FIELDS_MAX)
        {
            self.place = None;
        }
    }

    /// Changes a hash whose fields have or get expiries. `None` if there is no hash. [`Entry::commit`] must follow.
    pub fn edit_hash<R>(&mut self, change: impl FnOnce(&mut Edit<'_, Hash>) -> R) -> Option<R> {
        let place = self.place?;
        self.unpacked_table(place, |object| Hash::of(object).is_some())?;
        let at = self.address();
        self.keyspace.edit_hash(at, place, change)
    }

    /// Like [`Entry::edit_hash`], with an empty hash when the key is not there.
    ///
    /// # Errors
    /// [`WrongKind`]: the value is no hash.
    pub fn edit_hash_or_new<R>(&mut self, change: impl FnOnce(&mut Edit<'_, Hash>) -> R) -> Result<R, WrongKind> {
        if self.exists() { self.edit_hash(change).ok_or(WrongKind) } else { self.edit_or_new(change) }
    }

    /// Gives a time series other labels, also in the label index. [`Entry::commit`] must follow.
    pub fn set_labels(&mut self, labels: Labels) {
        let Some(place) = self.place.filter(|_| self.collection_mut::<TimeSeries>().is_ok()) else { return };
        self.keyspace.databases[self.db].edit(self.key.slot.index(), |table| {
            table.uncount_rare(place);
            if let Some(series) = table.object_mut(place).and_then(TimeSeries::of_mut) {
                series.set_labels(labels);
            }
            table.count_rare(place);
        });
    }

    /// Stores a collection in place of what is there; the expiry stays. One without elements removes the key instead.
    pub fn set_collection<T: Collection>(&mut self, collection: T) {
        let object = collection.into_object();
        if object.is_spent() {
            self.remove();
        } else {
            self.note_overwrite(object.kind());
            object.place(|value| self.store(value, false));
        }
    }

    /// Notes that the collection was changed in `changes` places (0: not at all), and removes the key when it is empty now.
    /// True when it was removed.
    pub fn commit(&mut self, changes: u64) -> bool {
        let Some(place) = self.place else { return false };
        let spent = self.entry().is_some_and(|entry| entry.is_spent());
        if spent {
            self.keyspace.discard(self.db, self.key.slot, place, Disposal::Now);
            self.place = None;
        }
        if changes > 0 {
            self.counted = true;
            self.date_change();
            self.list_for_packing();
            self.keyspace.changed(self.db, self.key, changes);
        }
        spent
    }

    /// Notes changes beside the value, which those who watch the key or wait for it do not see: what the groups of a stream know.
    pub fn commit_aside(&mut self, changes: u64) {
        if changes > 0 && self.place.is_some() {
            self.counted = true;
            self.date_change();
            self.keyspace.changed_aside(self.db, self.key, changes);
        }
    }

    /// Sets or removes the expiry; false when the key is not there, or has no expiry to remove. The same expiry once more counts as a
    /// change, as in Redis: an EXEC after WATCH sees it.
    pub fn set_expiry(&mut self, expiry: Option<UnixMillis>) -> bool {
        let Some(place) = self.place else {
            return false;
        };
        if expiry.is_none() && self.expiry().is_none() {
            return false;
        }
        let expiry = expiry.map(UnixMillis::get);
        if self.keyspace.recorder.is_some() {
            self.record_expiry();
        }
        self.keyspace.databases[self.db].edit(self.key.slot.index(), |table| table.set_expiry(place, expiry));
        self.date_change();
        self.changed();
        true
    }

    /// Removes the key; whether it was there. The door stays usable for a new value.
    pub fn remove(&mut self) -> bool {
        let Some(place) = self.place else {
            return false;
        };
        self.keyspace.discard(self.db, self.key.slot, place, self.keyspace.lazy_free.replaced);
        self.place = None;
        self.changed();
        true
    }

    /// Stores what was loaded in place of what is there; the expiry stays. Not for a collection without elements.
    pub fn set_loaded(&mut self, value: LoadedValue<'_>) {
        let _scope = Account::Data.enter();
        self.keyspace.note_links_of(self.key.slot, &value);
        value.place(self.key.bytes.len(), |value| self.store(value, false));
        let table = self.keyspace.databases[self.db].table_mut(self.key.slot.index());
        if let Some((table, place)) = table.zip(self.place) {
            table.with_entry(place, |entry| self.keyspace.packing.loaded(entry));
        }
    }

    /// Dates the last access back, or sets the access counter (RESTORE ... IDLETIME, FREQ).
    pub fn set_access(&mut self, access: StoredAccess) {
        let word = self.keyspace.access.stored(access);
        self.with_entry(|entry| entry.set_access(word));
    }

    #[inline(always)]
    fn entry(&self) -> Option<super::entry::EntryRef<'_>> {
        let place = self.place?;
        let table = self.keyspace.databases[self.db].table(self.key.slot.index())?;
        Some(table.entry(place))
    }

    fn with_entry<R>(&mut self, change: impl FnOnce(&mut EntryBox) -> R) -> Option<R> {
        let place = self.place?;
        let table = self.keyspace.databases[self.db].table_mut(self.key.slot.index())?;
        Some(table.with_entry(place, change))
    }

    #[inline(always)]
    fn address(&self) -> Address {
        Address { db: self.db, slot: self.key.slot, hash: self.hash }
    }

    #[cold]
    fn record_expiry(&mut self) {
        let at = self.address();
        let old_ms = self.expiry().map(UnixMillis::get);
        self.keyspace.recorder.iter_mut().for_each(|recorder| recorder.before_expiry(at, self.key.bytes, old_ms));
    }

    fn take_heap(&mut self) -> Option<Bytes> {
        self.with_entry(EntryBox::take_heap).flatten()
    }

    #[inline]
    fn store(&mut self, value: NewValue<'_>, raw: bool) {
        self.place_value::<true>(value, raw, true);
    }

    /// Puts the value where the key's value stands. Only one that `changed` dates the access and counts.
    /// Without `REPLACES`, it is the old string, whose change has been recorded.
    #[inline]
    fn place_value<const REPLACES: bool>(&mut self, value: NewValue<'_>, raw: bool, changed: bool) {
        let keyspace = &mut *self.keyspace;
        let slot = self.key.slot.index();
        match self.place {
            Some(place) => {
                let (access, is_collection) =
                    (keyspace.access, matches!(value, NewValue::Object(_) | NewValue::Inline(_)));
                if keyspace.databases[self.db].has_rare_values() {
                    keyspace.databases[self.db].uncount_rare(slot, place);
                }
                if let Some(table) = keyspace.databases[self.db].table_mut(slot) {
                    if REPLACES && let Some(recorder) = &mut keyspace.recorder {
                        std::hint::cold_path();
                        let at = Address { db: self.db, slot: self.key.slot, hash: self.hash };
                        table.with_entry(place, |entry| {
                            recorder.before_replacement(at, entry, keyspace.lazy_free.replaced)
                        });
                    }
                    if keyspace.lazy_free.replaced == Disposal::Background
                        && let Some(object) = table.object_mut(place)
                    {
                        keyspace.garbage.dispose_content(object);
                    }
                    table.with_entry(place, |entry| {
                        entry.set_value(value, raw);
                        if changed {
                            entry.set_access(access.rewritten(entry.borrow().access()));
                        }
                    });
                }
                if is_collection {
                    keyspace.databases[self.db].count_rare(slot, place);
                }
            }
            None => self.create(value, raw),
        }
        self.list_for_packing();
        if changed {
            self.changed();
        }
    }

    /// Inserts the key, which is not there.
    #[inline(always)]
    fn create(&mut self, value: NewValue<'_>, raw: bool) {
        let entry = EntryBox::new(self.key.bytes, value, raw, None, self.keyspace.access.fresh());
        self.place = Some(self.keyspace.put_in(self.db, self.key.slot, self.hash, entry));
        self.keyspace.created(self.db, self.key);
    }

    /// Tells a keyspace that compresses of the value which has just been written.
    #[inline(always)]
    fn list_for_packing(&mut self) {
        if self.keyspace.packing.has_compression() {
            self.note_plain();
        }
    }

    #[cold]
    fn note_plain(&mut self) {
        let Keyspace { databases, packing, .. } = self.keyspace;
        if let Some((table, place)) = databases[self.db].table(self.key.slot.index()).zip(self.place) {
            packing.note_plain(KeyAddress::new(self.db, self.key.slot, self.hash), table.entry(place));
        }
    }

    /// Dates a change in place, under the policy in which the lookup of the key has not done that.
    #[inline]
    fn date_change(&mut self) {
        if matches!(self.keyspace.access.policy(), AccessPolicy::Lrm) {
            self.set_access(StoredAccess::Unknown);
        }
    }

    fn changed(&mut self) {
        let dirty = u64::from(!self.counted);
        self.counted = true;
        self.keyspace.changed(self.db, self.key, dirty);
    }
}

/// A value with its expiry and access word, outside of any table.
pub struct OwnedEntry(pub(super) EntryBox);

impl OwnedEntry {
    /// The type of the value.
    pub fn kind(&self) -> ValueKind {
        self.0.borrow().value_kind()
    }
}

impl Clone for OwnedEntry {
    fn clone(&self) -> Self {
        let entry = self.0.borrow();
        OwnedEntry(entry.duplicate(entry.key()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::KeyspaceOptions;

    fn keyspace() -> Keyspace {
        Keyspace::new(KeyspaceOptions { databases: 1, hash_seeds: [1, 2, 3, 4], access: AccessPolicy::Lru })
    }

    #[test]
    fn an_update_that_changes_nothing_counts_nothing() {
        let mut keyspace = keyspace();
        let key = Key::new(b"k");
        assert_eq!(keyspace.write(0, key).update_bytes_if(|bytes| (bytes.len(), false)), 0);
        assert!(!keyspace.write(0, key).exists());
        for value in [&b"short"[..], &[b'x'; 5000]] {
            keyspace.write(0, key).set_string(value);
            let dirty = keyspace.stats.dirty;
            keyspace.set_clock(UnixMillis(keyspace.now().get() + 10_000), false);
            keyspace.no_touch = true;
            let read = keyspace.write(0, key).update_bytes_if(|bytes| (bytes.clone(), false));
            keyspace.no_touch = false;
            assert_eq!((read.as_slice(), keyspace.stats.dirty), (value, dirty));
            let info = keyspace.peek_info(0, key).unwrap();
            assert_eq!((info.encoding_name, info.idle_seconds), ("raw", 10));
        }
    }

    #[test]
    fn an_update_that_changes_something_counts_once() {
        let mut keyspace = keyspace();
        let key = Key::new(b"k");
        for len in [1, 5000, 3] {
            let dirty = keyspace.stats.dirty;
            keyspace.write(0, key).update_bytes_if(|bytes| {
                bytes.resize(len, b'x');
                ((), true)
            });
            assert_eq!(keyspace.stats.dirty, dirty + 1);
            assert_eq!(
                keyspace.write(0, key).value().and_then(|value| value.string().ok()).map(|value| value.to_vec()),
                Some(vec![b'x'; len])
            );
        }
    }
}
