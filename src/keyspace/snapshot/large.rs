//! The large values of a snapshot. They are handed out in parts, so that none of them stalls the core.
//!
//! - The walk comes to one: it stays *open* until its last part, and keeps the old parity until then.
//! - A write waits for one ([`Keyspace::hurry_snapshot`]): it is handed out ahead of the walk, in a lane of its own. So
//!   the write does not wait for another large value that the walk has open.
//! - One is removed, expires, is evicted or flushed: the walk takes the entry over, and frees it when it has all of it.
//! - A write has not waited: the walk takes over a copy that shares the value's parts (`base::sharing`). It is handed out
//!   ahead too, so that few writes have to copy parts.

use std::collections::VecDeque;

use super::{EntryReader, VISIT_BYTES, Walk, facts, large_value};
use crate::base::account::Account;
use crate::base::sharing::Share;
use crate::base::slot::Slot;
use crate::keyspace::entry::{EntryBox, EntryRef};
use crate::keyspace::garbage::{Disposal, entry_bytes};
use crate::keyspace::table::{EntryPlace, KeyHash, SlotTable};
use crate::keyspace::{Key, Keyspace, Object, Value};

/// A sink can have one open entry in each lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// The walk has come to the entry.
    InTurn,
    /// A write waits for the entry.
    Ahead,
}

/// The large entries that one walk has to do with.
#[derive(Default)]
pub(super) struct LargeEntries {
    /// By lane.
    open: [Option<Open>; 2],
    /// Entries for which writes wait. They may have been handed out meanwhile.
    awaited: VecDeque<Name>,
    /// Entries that have left their tables before they were begun.
    removed: VecDeque<(usize, Slot, EntryBox)>,
    /// The memory of these, and of open ones that have left their tables.
    removed_bytes: u64,
    /// Copies that have not been begun.
    copies: VecDeque<(usize, Slot, EntryBox)>,
    /// The memory that these and open copies would take if they shared nothing.
    copies_bytes: u64,
}

/// An entry of which the sink has a part.
enum Open {
    InTable(Name),
    Removed(EntryBox),
    Copy(EntryBox),
}

/// Where an entry is in the keyspace.
#[derive(PartialEq, Eq)]
pub(super) struct Name {
    /// The number of its database at the cut.
    pub db: usize,
    pub slot: Slot,
    pub key: Box<[u8]>,
}

impl LargeEntries {
    pub fn removed_bytes(&self) -> u64 {
        self.removed_bytes
    }

    pub fn copies_bytes(&self) -> u64 {
        self.copies_bytes
    }

    /// Whether a write waits for an entry, or has left a copy.
    #[inline]
    pub fn is_awaited(&self) -> bool {
        !self.awaited.is_empty() || self.copies_bytes > 0 || self.open[Lane::Ahead as usize].is_some()
    }

    /// Whether an entry in a table of this slot is open.
    pub fn is_open_in(&self, slot: Slot) -> bool {
        self.open.iter().any(|open| matches!(open, Some(Open::InTable(name)) if name.slot == slot))
    }

    /// The sink has begun with an entry that is in its table.
    pub fn begun(&mut self, lane: Lane, name: Name) {
        self.open[lane as usize] = Some(Open::InTable(name));
    }

    /// The lane in which this entry of a table is open.
    fn lane_of(&self, db: usize, key: &[u8]) -> Option<Lane> {
        let is_it = |name: &Name| name.db == db && *name.key == *key;
        let is_in = |lane: &Lane| matches!(&self.open[*lane as usize], Some(Open::InTable(name)) if is_it(name));
        [Lane::InTurn, Lane::Ahead].into_iter().find(is_in)
    }

    /// The entries that have left their tables, for a snapshot that was given up.
    pub fn into_removed(self) -> impl Iterator<Item = EntryBox> {
        let open = self.open.into_iter().filter_map(|open| match open? {
            Open::Removed(entry) | Open::Copy(entry) => Some(entry),
            Open::InTable(_) => None,
        });
        open.chain(self.removed.into_iter().chain(self.copies).map(|(_, _, entry)| entry))
    }
}

/// Whether sharing a value and copying one part takes less time than encoding all of it.
fn is_worth_sharing(value: Value<'_>) -> bool {
    /// Fewer elements are only one or two parts.
    const ELEMENTS_MIN: usize = 8192;
    /// Pending entries are copied. Each takes as long as encoding so many entries.
    const ENTRIES_PER_PENDING: usize = 8;
    match value {
        Value::Object(Object::Hash(hash)) => hash.len() >= ELEMENTS_MIN,
        Value::Object(Object::Set(set)) => set.len() >= ELEMENTS_MIN,
        Value::Object(Object::SortedSet(set)) => set.len() >= ELEMENTS_MIN,
        Value::Object(Object::Stream(stream)) => {
            let pending_count: usize = stream.groups.iter().map(|(_, group)| group.pending().len()).sum();
            (pending_count * ENTRIES_PER_PENDING) as u64 <= stream.log.len()
        }
        Value::Object(Object::List(_) | Object::Module(_)) | Value::String(_) => true,
    }
}

impl Walk {
    /// Hands out an entry that is about to change, or keeps a copy of it if it is large.
    pub(super) fn keep(&mut self, db: usize, slot: Slot, entry: &mut EntryBox, reader: EntryReader<'_>) {
        let _scope = Account::Work.enter();
        if !self.is_large(entry.borrow()) || !is_worth_sharing(large_value(entry.borrow())) {
            return self.give(db, slot, entry.borrow(), reader);
        }
        let (large, copy) = (&mut self.large, entry.share());
        large.copies_bytes += entry_bytes(copy.borrow());
        match large.lane_of(db, copy.borrow().key()) {
            Some(lane) => large.open[lane as usize] = Some(Open::Copy(copy)),
            None => large.copies.push_back((db, slot, copy)),
        }
    }

    /// Hands out an entry at once, or the rest of it.
    pub(super) fn give(&mut self, db: usize, slot: Slot, entry: EntryRef<'_>, reader: EntryReader<'_>) {
        let Some(sink) = &mut self.sink else { return };
        match self.large.lane_of(db, entry.key()) {
            Some(lane) => {
                sink.part(lane, large_value(entry), None);
                self.large.open[lane as usize] = None;
            }
            None => _ = reader.give(sink.as_mut(), db, slot, entry),
        }
    }

    /// Whether the sink takes this entry in parts.
    pub(super) fn is_large(&self, entry: EntryRef<'_>) -> bool {
        self.sink.as_ref().zip(entry.plain()).is_some_and(|(sink, value)| sink.is_large(value))
    }

    /// Takes over a large entry that has left its table, and that the sink does not have whole.
    pub(super) fn take_over(&mut self, db: usize, slot: Slot, entry: EntryBox) {
        let _scope = Account::Work.enter();
        let large = &mut self.large;
        large.removed_bytes += entry_bytes(entry.borrow());
        match large.lane_of(db, entry.borrow().key()) {
            Some(lane) => large.open[lane as usize] = Some(Open::Removed(entry)),
            None => large.removed.push_back((db, slot, entry)),
        }
    }

    /// Takes the open entries out of tables that have been flushed.
    pub(super) fn take_open(&mut self, db: usize, first_slot: usize, tables: &mut [SlotTable], hasher: &impl KeyHash) {
        for open in &mut self.large.open {
            if let Some(Open::InTable(name)) = open
                && name.db == db
                && let Some(table) = name.slot.index().checked_sub(first_slot).and_then(|index| tables.get_mut(index))
                && let Some(place) = table.find(hasher.hash(&name.key), &name.key)
            {
                let entry = table.remove(place);
                self.large.removed_bytes += entry_bytes(entry.borrow());
                *open = Some(Open::Removed(entry));
            }
        }
    }
}

impl Keyspace {
    /// Whether a write to this key would have to copy parts: its value is large, and a snapshot has still to take it.
    pub fn is_large_in_snapshot(&self, db: usize, key: Key<'_>) -> bool {
        let holder = self.holder(key.slot);
        let Some(walk) = &holder.snapshot.walk else { return false };
        holder.own_entry(db, key).is_some_and(|entry| entry.cut() != holder.snapshot.parity && walk.is_large(entry))
    }

    /// A write waits until the snapshot has the value of this key. The next slices hand it out before anything else.
    pub fn hurry_snapshot(&mut self, db: usize, key: Key<'_>) {
        let holder = self.holder_mut(key.slot);
        if let Some(walk) = &mut holder.snapshot.walk {
            let name = Name { db: holder.databases[db].cut_number, slot: key.slot, key: key.bytes.into() };
            if walk.large.awaited.back() != Some(&name) {
                walk.large.awaited.push_back(name);
            }
        }
    }

    /// Whether the snapshot has still to hand out a value that [`Keyspace::hurry_snapshot`] has named, or a copy.
    #[inline]
    pub fn is_snapshot_awaited(&self) -> bool {
        self.snapshot.walk.as_ref().is_some_and(|walk| walk.large.is_awaited())
    }

    /// Goes on with the first entry for which a write waits, or with a copy.
    pub(super) fn awaited_step(&mut self, walk: &mut Walk, left: &mut usize) {
        let front = walk.large.awaited.front();
        let is_ahead = walk.large.open[Lane::Ahead as usize].is_some().then_some(Lane::Ahead);
        let is_copy = matches!(walk.large.open[Lane::InTurn as usize], Some(Open::Copy(_))).then_some(Lane::InTurn);
        if let Some(lane) =
            is_ahead.or(is_copy).or_else(|| front.and_then(|name| walk.large.lane_of(name.db, &name.key)))
        {
            return self.open_step(walk, lane, left);
        }
        *left = left.saturating_sub(VISIT_BYTES);
        let (parity, access) = (self.snapshot.parity, self.access);
        if let Some(((db, slot, copy), sink)) = walk.large.copies.pop_front().zip(walk.sink.as_mut()) {
            sink.begin(Lane::Ahead, &facts(db, slot, copy.borrow(), large_value(copy.borrow()), &access));
            walk.large.open[Lane::Ahead as usize] = Some(Open::Copy(copy));
        } else if let Some(name) = walk.large.awaited.pop_front()
            && let Some((table, place)) = self.find_named(&name)
            && let entry = table.entry(place)
            && let Some(value) = entry.plain()
            && let Some(sink) = walk.sink.as_mut().filter(|sink| entry.cut() != parity && sink.is_large(value))
        {
            sink.begin(Lane::Ahead, &facts(name.db, name.slot, entry, value, &access));
            walk.large.begun(Lane::Ahead, name);
        }
    }

    /// Goes on with the entry that is open in turn, or begins with one that was removed. False if there is none.
    pub(super) fn large_step(&mut self, walk: &mut Walk, left: &mut usize) -> bool {
        if walk.large.open[Lane::InTurn as usize].is_none() {
            let (Some((db, slot, entry)), Some(sink)) = (walk.large.removed.pop_front(), &mut walk.sink) else {
                return false;
            };
            sink.begin(Lane::InTurn, &facts(db, slot, entry.borrow(), large_value(entry.borrow()), &self.access));
            walk.large.open[Lane::InTurn as usize] = Some(Open::Removed(entry));
        }
        self.open_step(walk, Lane::InTurn, left);
        true
    }

    /// Hands out a part of the entry that is open in a lane.
    fn open_step(&mut self, walk: &mut Walk, lane: Lane, left: &mut usize) {
        let (open, parity) = (&mut walk.large.open[lane as usize], self.snapshot.parity);
        let sink = walk.sink.as_mut().expect("nothing is open once a snapshot is given up");
        let mut has_more = |entry: EntryRef<'_>| {
            let (given, more) = sink.part(lane, large_value(entry), Some(*left));
            *left = left.saturating_sub(VISIT_BYTES + given);
            more
        };
        match open.take() {
            Some(Open::InTable(name)) => {
                let (table, place) = self.find_named(&name).expect("an entry that goes is taken over");
                match has_more(table.entry(place)) {
                    true => *open = Some(Open::InTable(name)),
                    false => table.with_entry(place, |entry| entry.set_cut(parity)),
                }
            }
            Some(Open::Removed(entry)) if has_more(entry.borrow()) => *open = Some(Open::Removed(entry)),
            Some(Open::Removed(entry)) => {
                walk.large.removed_bytes -= entry_bytes(entry.borrow());
                self.garbage.dispose_entry(entry, Disposal::Background);
            }
            Some(Open::Copy(entry)) if has_more(entry.borrow()) => *open = Some(Open::Copy(entry)),
            Some(Open::Copy(entry)) => {
                walk.large.copies_bytes -= entry_bytes(entry.borrow());
                self.garbage.dispose_entry(entry, Disposal::Background);
            }
            None => {}
        }
    }

    fn find_named(&mut self, name: &Name) -> Option<(&mut SlotTable, EntryPlace)> {
        let database = self.databases.iter_mut().find(|database| database.cut_number == name.db)?;
        let table = database.table_mut(name.slot.index())?;
        let place = table.find(self.hasher.hash(&name.key), &name.key)?;
        Some((table, place))
    }
}
