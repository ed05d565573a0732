//! The large values of a snapshot. They are handed out in parts, one after the other, so that none of them stalls the core.
//!
//! - The walk comes to one: it stays *open* until its last part, and keeps the old parity until then.
//! - One is about to change: the walk keeps a copy that shares its parts (`kept`). Writes then copy only what they change.
//! - One is removed, expires, is evicted or flushed: the walk takes the entry over, and frees it when it has all of it.
//! - A write waits for one, because there is no room for copies ([`Keyspace::hurry_snapshot`]): it comes next.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::kept::{KeptEntries, Released, buffer_address};
use super::{EntryReader, OldPages, Snapshot, VISIT_BYTES, Walk, facts, large_value};
use crate::base::account::Account;
use crate::base::slot::Slot;
use crate::keyspace::entry::{EntryBox, EntryRef};
use crate::keyspace::garbage::{Disposal, entry_bytes};
use crate::keyspace::modules::ModuleValue;
use crate::keyspace::table::{EntryPlace, KeyHash, SlotTable};
use crate::keyspace::{Key, Keyspace, Object, Value};

/// Freeing one allocation takes about as long as handing out so many bytes.
const FREE_BYTES: usize = 16;
/// Allocations of a saved copy that one step frees.
const FREED_PER_STEP: usize = 1024;
/// The most elements that one part of a hash, a set or a sorted set has, about.
const PART_ELEMENTS_MAX: u64 = 2048;
/// About one part of a value whose elements are in order.
const NODE_BYTES: u64 = 8 << 10;

/// The large entries that one walk has to do with.
#[derive(Default)]
pub(super) struct LargeEntries {
    /// The open entry, while it is in its table. Otherwise it may be among the kept ones.
    pub open: Option<Name>,
    pub kept: KeptEntries,
    /// Entries for which writes wait. They may have been handed out meanwhile.
    awaited: VecDeque<Name>,
}

/// Where an entry is in the keyspace.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Name {
    /// The number of its database at the cut.
    pub db: usize,
    pub slot: Slot,
    pub key: Box<[u8]>,
}

impl LargeEntries {
    /// Whether an entry in a table of this slot is open.
    pub fn is_open_in(&self, slot: Slot) -> bool {
        self.open.as_ref().is_some_and(|name| name.slot == slot)
    }

    fn is_open(&self, db: usize, key: &[u8]) -> bool {
        self.open.as_ref().is_some_and(|name| name.db == db && *name.key == *key)
    }

    /// Returns true if this entry is open. It is then about to be kept.
    fn leave_table(&mut self, db: usize, key: &[u8]) -> bool {
        self.is_open(db, key) && self.open.take().is_some()
    }
}

impl Walk {
    /// Hands out an entry that is about to change, or keeps a copy of it if it is large.
    pub(super) fn keep(&mut self, db: usize, slot: Slot, entry: &mut EntryBox, reader: EntryReader<'_>) {
        let _scope = Account::Work.enter();
        if self.is_large(db, entry.borrow()) {
            let is_open = self.large.leave_table(db, entry.borrow().key());
            self.large.kept.copy(db, slot, entry, is_open);
        } else if let Some(sink) = &mut self.sink {
            reader.give(sink.as_mut(), db, slot, entry.borrow());
        }
    }

    /// Whether the sink takes this entry in parts. Defragmentation may have made an open one seem smaller.
    pub(super) fn is_large(&self, db: usize, entry: EntryRef<'_>) -> bool {
        self.sink.as_ref().zip(entry.plain()).is_some_and(|(sink, value)| sink.is_large(value))
            || self.large.is_open(db, entry.key())
    }

    /// Takes over a large entry that has left its table, and that the sink does not have whole.
    pub(super) fn take_over(&mut self, db: usize, slot: Slot, entry: EntryBox) {
        let _scope = Account::Work.enter();
        let is_open = self.large.leave_table(db, entry.borrow().key());
        self.large.kept.take_over(db, slot, entry, is_open);
    }

    /// Takes the open entry out of tables that have been flushed.
    pub(super) fn take_open(&mut self, db: usize, first_slot: usize, tables: &mut [SlotTable], hasher: &impl KeyHash) {
        if let Some(name) = self.large.open.as_ref().filter(|name| name.db == db)
            && let Some(table) = name.slot.index().checked_sub(first_slot).and_then(|index| tables.get_mut(index))
            && let Some(place) = table.find(hasher.hash(&name.key), &name.key)
        {
            self.take_over(db, name.slot, table.remove(place));
        }
    }
}

impl Snapshot {
    /// As [`KeptEntries::release_buffer`].
    #[inline]
    pub fn release_buffer(&mut self, buffer: &Bytes, ranges: impl Iterator<Item = Range<usize>>) -> Option<Released> {
        self.walk.as_mut().filter(|_| !buffer.is_unique())?.large.kept.release_buffer(buffer, ranges)
    }

    /// As [`KeptEntries::share_again`].
    #[cold]
    pub fn share_again(&mut self, released: Released, buffer: &Bytes) {
        self.walk.as_mut().expect("a write ends no snapshot").large.kept.share_again(released, buffer);
    }
}

impl Keyspace {
    /// Whether a write to this key may have to copy parts: its value is large, and a snapshot has still to save it or its copy.
    pub fn is_large_in_snapshot(&self, db: usize, key: Key<'_>) -> bool {
        let holder = self.holder(key.slot);
        let Some((walk, entry)) =
            holder.snapshot.walk.as_ref().and_then(|walk| Some(walk).zip(holder.own_entry(db, key)))
        else {
            return false;
        };
        let number = holder.databases[db].cut_number;
        walk.is_large(number, entry)
            && (entry.cut() != holder.snapshot.parity || walk.large.kept.keys.may_include(number, key.bytes))
    }

    /// About the most bytes that writes to so many elements copy, if the key
    /// [is large in a snapshot](Keyspace::is_large_in_snapshot).
    pub fn copied_bytes_max(&self, db: usize, key: Key<'_>, elements_count: u64) -> u64 {
        let Some(entry) = self.holder(key.slot).own_entry(db, key) else { return 0 };
        let value_bytes = entry_bytes(entry);
        let of_table = |len: usize| value_bytes.div_ceil(len.max(1) as u64) * PART_ELEMENTS_MAX;
        let bytes_each = match entry.plain() {
            Some(Value::Object(Object::Hash(hash))) => of_table(hash.len()),
            Some(Value::Object(Object::Set(set))) => of_table(set.len()),
            Some(Value::Object(Object::SortedSet(set))) => of_table(set.len()),
            Some(Value::Object(Object::Module(ModuleValue::Array(_) | ModuleValue::TimeSeries(_)))) => NODE_BYTES,
            // One item of a filter or one path of a document can reach many parts.
            Some(Value::Object(Object::Module(_))) => value_bytes,
            Some(Value::Object(Object::List(_) | Object::Stream(_)) | Value::String(_)) | None => NODE_BYTES,
        };
        bytes_each.saturating_mul(elements_count).min(value_bytes)
    }

    /// Whether a snapshot has copies that share their parts with keys.
    pub fn has_snapshot_copies(&self) -> bool {
        self.snapshot.walk.as_ref().is_some_and(|walk| !walk.large.kept.keys.is_empty())
    }

    /// A write waits until the snapshot has the value of this key. Only the open entry and the copies come before it.
    pub fn hurry_snapshot(&mut self, db: usize, key: Key<'_>) {
        let holder = self.holder_mut(key.slot);
        let name = holder.name_of(db, key);
        if let Some(walk) = holder.snapshot.walk.as_mut().filter(|walk| walk.large.awaited.back() != Some(&name)) {
            walk.large.awaited.push_back(name);
        }
    }

    /// Whether the snapshot has still to come to a value that [`Keyspace::hurry_snapshot`] has named.
    #[inline]
    pub fn is_snapshot_awaited(&self) -> bool {
        self.snapshot.walk.as_ref().is_some_and(|walk| !walk.large.awaited.is_empty())
    }

    /// The writes that have waited for the snapshot need not any more.
    pub fn end_snapshot_waits(&mut self) {
        self.snapshot.walk.iter_mut().for_each(|walk| walk.large.awaited.clear());
    }

    /// Goes on with the open entry, or begins with a copy, an awaited entry or a removed one. False if there is none.
    pub(super) fn large_step(&mut self, walk: &mut Walk, left: &mut usize) -> bool {
        let (Some(sink), large) = (walk.sink.as_mut(), &mut walk.large) else {
            walk.large.awaited.clear();
            return false;
        };
        if large.kept.free_saved(FREED_PER_STEP) {
            *left = left.saturating_sub(FREED_PER_STEP * FREE_BYTES);
            return true;
        }
        let (parity, access) = (self.snapshot.parity, self.access);
        let mut has_more = |entry: EntryRef<'_>, pages: &OldPages| {
            let (given, more) = sink.part(large_value(entry), pages, *left);
            *left = left.saturating_sub(VISIT_BYTES + given);
            more
        };
        if let Some(name) = &large.open {
            let (table, place) = self.find_named(name).expect("an entry that goes is taken over");
            if !has_more(table.entry(place), OldPages::NONE) {
                table.with_entry(place, |entry| entry.set_cut(parity));
                large.open = None;
            }
        } else if let Some(kept) = &large.kept.open {
            if !has_more(kept.entry.borrow(), &kept.pages) {
                large
                    .kept
                    .close()
                    .into_iter()
                    .for_each(|entry| self.garbage.dispose_entry(entry, Disposal::Background));
            }
        } else if let Some(kept) = large.kept.open_next(large.awaited.is_empty()) {
            let entry = kept.entry.borrow();
            sink.begin(&facts(kept.db, kept.slot, entry, large_value(entry), &access));
        } else if let Some(name) = large.awaited.front() {
            *left = left.saturating_sub(VISIT_BYTES);
            let unseen = self.find_named(name).map(|(table, place)| table.entry(place)).filter(|it| it.cut() != parity);
            match unseen.and_then(|entry| Some(entry).zip(entry.plain().filter(|value| sink.is_large(*value)))) {
                Some((entry, value)) => {
                    sink.begin(&facts(name.db, name.slot, entry, value, &access));
                    large.open = Some(name.clone());
                }
                None => _ = large.awaited.pop_front(),
            }
        } else {
            return false;
        }
        true
    }

    /// If the last write has replaced a copied string, tells the copy. That write must have ended.
    pub(super) fn settle_written_string(&mut self) {
        let Some(kept) = self.snapshot.walk.as_mut().and_then(|walk| walk.large.kept.take_written()) else { return };
        let Some(address) = kept.buffer_address() else { return };
        let name = Name { db: kept.db, slot: kept.slot, key: kept.entry.borrow().key().into() };
        if self.find_named(&name).and_then(|(table, place)| buffer_address(table.entry(place))) != Some(address) {
            self.snapshot.walk.iter_mut().for_each(|walk| walk.large.kept.on_dropped(address));
        }
    }

    /// An entry has left its table for good.
    #[inline]
    pub(super) fn note_dropped(&mut self, entry: &EntryBox) {
        if let Some(walk) = &mut self.snapshot.walk
            && let Some(address) = buffer_address(entry.borrow())
        {
            walk.large.kept.on_dropped(address);
        }
    }

    fn name_of(&self, db: usize, key: Key<'_>) -> Name {
        Name { db: self.databases[db].cut_number, slot: key.slot, key: key.bytes.into() }
    }

    fn find_named(&mut self, name: &Name) -> Option<(&mut SlotTable, EntryPlace)> {
        let database = self.databases.iter_mut().find(|database| database.cut_number == name.db)?;
        let table = database.table_mut(name.slot.index())?;
        let place = table.find(self.hasher.hash(&name.key), &name.key)?;
        Some((table, place))
    }
}
