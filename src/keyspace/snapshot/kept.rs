//! The old states of large values that a snapshot has yet to save, and what they cost.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::copied_keys::CopiedKeys;
use super::old_pages::OldPages;
use super::shared_strings::SharedStrings;
use crate::base::account::{CopyCost, CopyCosts};
use crate::base::sharing::Share;
use crate::base::slot::Slot;
use crate::keyspace::entry::{EntryBox, EntryRef, NewValue};
use crate::keyspace::garbage::{Disposal, Garbage, entry_bytes};
use crate::keyspace::{Object, StringValue, Value};

/// An entry as it was at the cut, outside of any table.
pub(super) struct Kept {
    /// The number of its database at the cut.
    pub db: usize,
    pub slot: Slot,
    pub entry: EntryBox,
    pub pages: OldPages,
    cost: Cost,
}

enum Cost {
    /// It has left its table, and takes so many bytes.
    Removed(u64),
    /// A copy that shares the parts of a collection.
    Parts(CopyCost),
    /// A copy that shares the buffer of a string.
    Buffer,
}

/// The entries that one walk keeps. It saves the copies first, because writes make them grow.
#[derive(Default)]
pub(super) struct KeptEntries {
    /// The one that is being saved.
    pub open: Option<Kept>,
    /// The keys of all copies, including the open and the saved one.
    pub keys: CopiedKeys,
    saved: Option<Saved>,
    strings: SharedStrings,
    /// The address of the copied string that the last write has opened, and may have replaced.
    written: Option<usize>,
    collections: VecDeque<Kept>,
    removed: VecDeque<Kept>,
    removed_bytes: u64,
    pages_bytes: u64,
    parts: CopyCosts,
}

/// A saved copy that is being freed. Until then, writes still copy the parts that it shares.
struct Saved {
    db: usize,
    key: Box<[u8]>,
    object: Object,
    cost: CopyCost,
}

impl Kept {
    /// The address of the buffer, while a key may have that too.
    pub fn buffer_address(&self) -> Option<usize> {
        self.shared_buffer().map(|bytes| bytes.as_ptr().addr())
    }

    /// The buffer, while a key may have it too.
    fn shared_buffer(&self) -> Option<&Bytes> {
        match (&self.cost, self.entry.borrow().plain()?) {
            (Cost::Buffer, Value::String(StringValue::Shared(bytes))) => Some(bytes),
            _ => None,
        }
    }

    /// Whether it is the copy of a string that its key has replaced.
    fn has_own_buffer(&self) -> bool {
        matches!(self.cost, Cost::Buffer) && self.shared_buffer().is_none_or(Bytes::is_unique)
    }
}

impl KeptEntries {
    /// The memory of the entries that have left their tables.
    pub fn removed_bytes(&self) -> u64 {
        self.removed_bytes
    }

    /// About the memory that only the copies have.
    pub fn copies_bytes(&self) -> u64 {
        let written = self.written.and_then(|address| self.strings.get(address));
        let replaced = self.open.iter().chain(written).filter(|kept| kept.has_own_buffer());
        self.parts.bytes() + self.pages_bytes + replaced.map(|kept| entry_bytes(kept.entry.borrow())).sum::<u64>()
    }

    /// Keeps an entry that has left its table. With `is_open`, the sink has a part of it.
    pub fn take_over(&mut self, db: usize, slot: Slot, entry: EntryBox, is_open: bool) {
        let bytes = entry_bytes(entry.borrow());
        self.removed_bytes += bytes;
        self.add(Kept { db, slot, entry, pages: OldPages::default(), cost: Cost::Removed(bytes) }, is_open);
    }

    /// Keeps a copy of an entry that is about to change.
    pub fn copy(&mut self, db: usize, slot: Slot, entry: &mut EntryBox, is_open: bool) {
        let (entry, cost) = match entry.object_mut().is_some() {
            true => {
                let (copy, counted) = self.parts.count(entry_bytes(entry.borrow()), || entry.share());
                (copy, Cost::Parts(counted))
            }
            false => (entry.share(), Cost::Buffer),
        };
        self.keys.insert(db, entry.borrow().key());
        let kept = Kept { db, slot, entry, pages: OldPages::default(), cost };
        self.add(kept, is_open);
    }

    fn add(&mut self, kept: Kept, is_open: bool) {
        match kept.cost {
            _ if is_open => self.open = Some(kept),
            Cost::Removed(_) => self.removed.push_back(kept),
            Cost::Parts(_) => self.collections.push_back(kept),
            Cost::Buffer => self.strings.push(kept),
        }
    }

    /// A write opens this entry.
    pub fn note_write(&mut self, entry: EntryRef<'_>) {
        self.written = buffer_address(entry);
    }

    /// Returns the waiting copy of the string that the last write has opened, once.
    pub fn take_written(&mut self) -> Option<&Kept> {
        self.strings.get(self.written.take()?)
    }

    /// No key has the buffer at `address` any more. If a waiting copy has it, that counts as removed from now on.
    pub fn on_dropped(&mut self, address: usize) {
        let Some((_, mut kept)) = self.strings.take(address) else { return };
        let bytes = entry_bytes(kept.entry.borrow());
        self.removed_bytes += bytes;
        self.keys.remove(kept.db, kept.entry.borrow().key());
        kept.cost = Cost::Removed(bytes);
        self.add(kept, false);
    }

    /// Opens the next copy, or with `takes_removed` any entry. None may be open.
    pub fn open_next(&mut self, takes_removed: bool) -> Option<&Kept> {
        let copy = self.strings.pop_oldest().or_else(|| self.collections.pop_front());
        self.open = copy.or_else(|| self.removed.pop_front_if(|_| takes_removed));
        self.open.as_ref()
    }

    /// Ends the open entry, and returns it to be freed. The copy of a collection stays for [`KeptEntries::free_saved`].
    pub fn close(&mut self) -> Option<EntryBox> {
        let mut kept = self.open.take()?;
        self.pages_bytes -= kept.pages.memory_bytes();
        match kept.cost {
            Cost::Removed(bytes) => self.removed_bytes -= bytes,
            Cost::Parts(cost) => {
                let key = kept.entry.borrow().key().into();
                let object = kept.entry.take_object().expect("only collections have parts");
                self.saved = Some(Saved { db: kept.db, key, object, cost });
                return None;
            }
            Cost::Buffer => self.keys.remove(kept.db, kept.entry.borrow().key()),
        }
        Some(kept.entry)
    }

    /// Frees up to `budget` allocations of the saved copy. False if there is none.
    pub fn free_saved(&mut self, mut budget: usize) -> bool {
        let Some(Saved { object, cost, .. }) = &mut self.saved else { return false };
        if cost.while_freeing(|| object.dismantle(&mut budget)) {
            self.end_saved();
        }
        true
    }

    /// Returns what is left of the saved copy, which counts no longer.
    fn end_saved(&mut self) -> Option<Object> {
        let Saved { db, key, object, cost } = self.saved.take()?;
        self.keys.remove(db, &key);
        cost.close();
        Some(object)
    }

    /// Leaves all entries to `garbage`, for a snapshot that was given up.
    pub fn dispose(mut self, garbage: &mut Garbage) {
        loop {
            self.end_saved().into_iter().for_each(|mut object| garbage.dispose_content(&mut object));
            if self.open.is_none() && self.open_next(true).is_none() {
                return;
            }
            self.close().into_iter().for_each(|entry| garbage.dispose_entry(entry, Disposal::Background));
        }
    }

    /// Comes before a write that appends to the string in `buffer`, or changes these ranges. If a copy shares the buffer, it
    /// saves their pages and lets go. The result is then for [`KeptEntries::share_again`], which must follow the write.
    pub fn release_buffer(&mut self, buffer: &Bytes, ranges: impl Iterator<Item = Range<usize>>) -> Option<Released> {
        let address = buffer.as_ptr().addr();
        let (number, mut kept) = match self.open.take_if(|kept| kept.buffer_address() == Some(address)) {
            Some(kept) => (None, kept),
            None => self.strings.take(address).map(|(number, kept)| (Some(number), kept))?,
        };
        let own = kept.entry.take_heap().expect("a shared string is on the heap");
        let before_bytes = kept.pages.memory_bytes();
        ranges.for_each(|range| kept.pages.save(&own, range));
        self.pages_bytes += kept.pages.memory_bytes() - before_bytes;
        Some(Released { kept, number, length: own.len() })
    }

    /// Gives the copy the buffer that the write has left.
    pub fn share_again(&mut self, Released { mut kept, number, length }: Released, buffer: &Bytes) {
        // A write that has shortened the string has named all bytes that it has removed, so the pages have them.
        let padded = || [&buffer[..], &vec![0; length - buffer.len()]].concat().into();
        let own = if buffer.len() >= length { buffer.slice(..length) } else { padded() };
        kept.entry.set_value(NewValue::Heap(own), true);
        match number {
            Some(number) => {
                self.written = kept.buffer_address();
                self.strings.insert(number, kept);
            }
            None => self.open = Some(kept),
        }
    }
}

/// The address of a string's buffer, if others can share that.
pub(super) fn buffer_address(entry: EntryRef<'_>) -> Option<usize> {
    match entry.plain()? {
        Value::String(StringValue::Shared(bytes)) => Some(bytes.as_ptr().addr()),
        _ => None,
    }
}

/// A copy of a string that lacks its buffer for the time of one write.
#[must_use]
pub(in crate::keyspace) struct Released {
    kept: Kept,
    /// Its number among the waiting strings. `None` for the open entry.
    number: Option<u64>,
    /// That of the string at the cut.
    length: usize,
}
