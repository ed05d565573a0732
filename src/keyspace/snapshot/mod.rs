//! The walk of a snapshot: all entries as they were at one moment, the *cut*, while writes go on.
//!
//! Nothing is copied and nothing is kept beside the entries. Each carries one bit, the parity of the last snapshot that has
//! it behind it. [`Keyspace::begin_snapshot`] turns the keyspace's parity, and with that every entry is one that
//! the snapshot still has to see. From then on
//! - an entry about to change, or to go, is handed to the sink first and takes the new parity ([`Keyspace::keep`] at the
//!   write door, [`Keyspace::discard`] and [`Keyspace::cut_out`] where it leaves its table);
//! - a new one is born with the new parity ([`Keyspace::put_in`]): the snapshot passes it over;
//! - [`Keyspace::snapshot_slice`] goes through databases, slots and buckets and hands out what still has the old parity.
//!
//! So each entry is handed out once, whoever comes to it first. The place where the walk stands is a place in the order of
//! hashes, as for SCAN: buckets before it hold nothing of the old parity, however they split or merge meanwhile, and
//! a bucket that is visited twice has nothing more to give.
//!
//! Large values are handed out in parts, with time for others in between (`large`).
//!
//! A slot that is wanted elsewhere is walked through first ([`Keyspace::walk_first`]); the walk in its order passes it over later. Only
//! then does it go to another core (`moved`).
//!
//! What it costs: while no snapshot is under way one test of a pointer for each write. While one is, the first write to a
//! key encodes the key's old value. Writes to a large value copy the parts that they change. FLUSHALL and FLUSHDB hand nothing out: the tables that they remove are set aside for the
//! walk, and freed as it goes through them.
//!
//! The runtime drives the walk and supplies the sink. The keyspace owns the sink until the walk ends, so the sink goes
//! with a keyspace that is lent to another thread.

mod copied_keys;
mod kept;
mod large;
mod old_pages;
mod shared_strings;

use std::any::Any;
use std::collections::VecDeque;

use large::{LargeEntries, Name};
pub use old_pages::OldPages;

use super::access::AccessClock;
use super::entry::{EntryBox, EntryRef};
use super::flushed::FlushedTables;
use super::garbage::{Disposal, Garbage};
use super::maintenance::slot_of;
use super::packing::{Packing, Unpacker};
use super::recorder::{Address, Recorder};
use super::search;
use super::table::{EntryPlace, KeyHash, SlotTable, Visited};
use super::{Keyspace, Value};
use crate::base::clock::UnixMillis;
use crate::base::slot::{Slot, SlotSet};

/// What visiting an entry counts as beside the bytes that it gives.
const VISIT_BYTES: usize = 16;

/// One entry as it was at the cut.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotEntry<'a> {
    /// The number that its database had then.
    pub db: usize,
    pub slot: Slot,
    pub key: &'a [u8],
    pub value: Value<'a>,
    /// It may have passed: nobody had met the key yet.
    pub expiry: Option<UnixMillis>,
    /// As in [`super::KeyInfo`]; accesses since the cut count.
    pub idle_seconds: u64,
    pub frequency: u8,
}

/// Takes the entries of a snapshot, each once, in no order.
pub trait SnapshotSink: Any + Send {
    /// Returns how many bytes it made of the entry: what slices are measured by.
    fn entry(&mut self, entry: &SnapshotEntry<'_>) -> usize;

    /// Whether it takes a value in parts.
    fn is_large(&self, value: Value<'_>) -> bool;

    /// Begins with a large entry. The last one is complete.
    fn begin(&mut self, entry: &SnapshotEntry<'_>);

    /// Takes about so many bytes more of that entry. A string must be read through `pages`. Returns how many bytes it has made or
    /// compressed, and whether there is more. Whole entries may have been handed out since.
    fn part(&mut self, value: Value<'_>, pages: &OldPages, budget: usize) -> (usize, bool);

    /// Bytes that it has made, and that stand back until an entry that it has begun with is complete.
    fn held_bytes(&self) -> usize {
        0
    }
}

impl dyn SnapshotSink {
    /// Returns the sink as the type that [`Keyspace::begin_snapshot`] was given.
    ///
    /// # Panics
    /// The sink has another type.
    pub fn downcast<S: SnapshotSink>(&mut self) -> &mut S {
        (self as &mut dyn Any).downcast_mut().expect("the caller has begun the snapshot with this type of sink")
    }
}

/// How the keyspace stands to snapshots.
#[derive(Default)]
pub(super) struct Snapshot {
    /// What entries carry that the last snapshot has behind it.
    parity: bool,
    walk: Option<Box<Walk>>,
}

/// A snapshot under way.
#[derive(Default)]
struct Walk {
    /// None once the snapshot was given up: the rest of the walk only sets parities right.
    sink: Option<Box<dyn SnapshotSink>>,
    /// By its number at the cut.
    db: usize,
    slot: usize,
    /// Where in the slot's hash space.
    hash: u64,
    large: LargeEntries,
    /// Tables that were flushed before the walk came to them.
    flushed: FlushedTables,
    /// The number of the last database.
    last_db: usize,
    /// Slots that are walked through out of turn, with the database and the place in the hash space where the first of them
    /// goes on; and those that have been.
    urgent: VecDeque<Slot>,
    urgent_db: usize,
    urgent_hash: u64,
    walked: SlotSet,
}

impl Walk {
    /// Whether nothing of a slot is still to be seen, in any database.
    fn has_passed(&self, slot: Slot) -> bool {
        !self.large.is_open_in(slot)
            && ((self.db, self.slot) > (self.last_db, slot.index()) || self.walked.contains(slot))
    }

    /// Goes on with what was flushed. False when nothing is left of it.
    fn flushed_step(&mut self, parity: bool, garbage: &mut Garbage, reader: EntryReader<'_>, left: &mut usize) -> bool {
        if self.flushed.is_empty() {
            return false;
        }
        if !self.flushed.is_measured() {
            let mut count = std::mem::take(left).div_ceil(VISIT_BYTES);
            self.flushed.measure(&mut count);
            *left = count * VISIT_BYTES;
            return true;
        }
        let Some((db, slot, entry)) = self.flushed.pop() else {
            *left = left.saturating_sub(1);
            return true;
        };
        *left = left.saturating_sub(VISIT_BYTES);
        let is_unseen = entry.borrow().cut() != parity;
        if is_unseen && self.is_large(db, entry.borrow()) {
            self.take_over(db, slot, entry);
            return true;
        }
        if let Some(sink) = self.sink.as_mut().filter(|_| is_unseen) {
            *left = left.saturating_sub(reader.give(sink.as_mut(), db, slot, entry.borrow()));
        }
        garbage.dispose_entry(entry, Disposal::Background);
        true
    }
}

/// What it takes to show an entry to a sink.
#[derive(Clone, Copy)]
struct EntryReader<'a> {
    access: &'a AccessClock,
    unpacker: &'a Unpacker,
}

impl<'a> EntryReader<'a> {
    #[inline]
    fn new(access: &'a AccessClock, packing: &'a Packing) -> Self {
        EntryReader { access, unpacker: &packing.unpacker }
    }

    /// Hands out an entry whole. Returns what [`SnapshotSink::entry`] does.
    #[inline]
    fn give(self, sink: &mut dyn SnapshotSink, db: usize, slot: Slot, entry: EntryRef<'_>) -> usize {
        self.unpacker.with_value(entry, |value| sink.entry(&facts(db, slot, entry, value, self.access)))
    }
}

/// The value of an entry that a sink takes in parts.
fn large_value(entry: EntryRef<'_>) -> Value<'_> {
    entry.plain().expect("a large value is never packed or inline")
}

#[inline]
pub(super) fn facts<'a>(
    db: usize,
    slot: Slot,
    entry: EntryRef<'a>,
    value: Value<'a>,
    access: &AccessClock,
) -> SnapshotEntry<'a> {
    SnapshotEntry {
        db,
        slot,
        key: entry.key(),
        value,
        expiry: entry.expiry().map(UnixMillis),
        idle_seconds: access.idle_seconds(entry.access()),
        frequency: access.frequency(entry.access()),
    }
}

impl Snapshot {
    /// Takes flushed tables, if a snapshot has yet to see what is in them; else they come back. What is taken is freed in the
    /// background: whoever flushed does not wait for it, and nobody else may have to.
    pub fn keep_tables(
        &mut self,
        db: usize,
        first_slot: usize,
        mut tables: Vec<SlotTable>,
        hasher: &impl KeyHash,
    ) -> Option<Vec<SlotTable>> {
        match &mut self.walk {
            Some(walk) if walk.sink.is_some() => {
                walk.take_open(db, first_slot, &mut tables, hasher);
                walk.flushed.keep(db, first_slot, tables);
                None
            }
            _ => Some(tables),
        }
    }

    /// The estimated memory of flushed keys that are not measured yet, if there are any.
    #[inline]
    pub fn unmeasured_bytes(&self) -> Option<u64> {
        self.walk.as_ref().filter(|walk| !walk.flushed.is_measured()).map(|walk| walk.flushed.estimated_bytes())
    }

    /// Measures about `budget` of those keys, and takes them off the budget.
    pub fn measure_flushed(&mut self, budget: &mut usize) {
        if let Some(walk) = &mut self.walk {
            walk.flushed.measure(budget);
        }
    }

    /// The state for an empty keyspace whose tables this one can adopt without a change.
    pub fn without_walk(&self) -> Snapshot {
        Snapshot { parity: self.parity, walk: None }
    }

    /// Gives all entries of a table from another keyspace the parity of this one. They have one parity there, too.
    pub fn adopt(&self, table: &mut SlotTable) {
        if table.entries().next().is_some_and(|entry| entry.cut() != self.parity) {
            mark_table(table, self.parity);
        }
    }
}

/// Gives all entries of a table a parity.
fn mark_table(table: &mut SlotTable, parity: bool) {
    let mut next = Some(0);
    while let Some(hash) = next {
        table.mark_bucket(hash, parity, &mut 0, &mut |_| Visited::GoOn);
        next = table.hash_behind(hash);
    }
}

impl Keyspace {
    /// Begins a snapshot of what is in the keyspace now.
    ///
    /// # Panics
    /// While another is under way.
    pub fn begin_snapshot(&mut self, sink: Box<dyn SnapshotSink>) {
        assert!(!self.is_in_snapshot(), "one snapshot at a time");
        for (number, database) in self.databases.iter_mut().enumerate() {
            database.cut_number = number;
        }
        self.snapshot.parity = !self.snapshot.parity;
        let walk = Walk { sink: Some(sink), last_db: self.databases.len().saturating_sub(1), ..Walk::default() };
        self.snapshot.walk = Some(Box::new(walk));
    }

    /// Whether a snapshot is under way, or one that was given up has not been cleared away.
    #[inline]
    pub fn is_in_snapshot(&self) -> bool {
        self.snapshot.walk.is_some()
    }

    /// The sink of the snapshot under way. `None` if there is no snapshot, or if it was given up.
    pub fn snapshot_sink(&mut self) -> Option<&mut dyn SnapshotSink> {
        self.snapshot.walk.as_mut()?.sink.as_deref_mut()
    }

    /// Whether a snapshot is under way in the keyspace that has this slot.
    pub fn is_slot_in_snapshot(&self, slot: Slot) -> bool {
        self.holder(slot).is_in_snapshot()
    }

    /// The memory that only a snapshot under way keeps allocated, as far as it is measured: flushed and removed keys, and the
    /// old parts of large values.
    pub fn kept_for_snapshot_bytes(&self) -> u64 {
        let Some(walk) = &self.snapshot.walk else { return 0 };
        walk.flushed.measured_bytes() + walk.large.kept.removed_bytes() + walk.large.kept.copies_bytes()
    }

    /// The same without the copies, and with what the sink holds back: what a slow reader of the snapshot costs.
    pub fn held_for_snapshot_bytes(&self) -> u64 {
        let Some(walk) = &self.snapshot.walk else { return 0 };
        let in_sink_bytes = walk.sink.as_ref().map_or(0, |sink| sink.held_bytes() as u64);
        walk.flushed.measured_bytes() + walk.large.kept.removed_bytes() + in_sink_bytes
    }

    /// Gives the snapshot up: drops the sink, and hands out nothing more. [`Keyspace::snapshot_slice`] must still be
    /// called while [`Keyspace::is_in_snapshot`].
    pub fn abandon_snapshot(&mut self) {
        if let Some(walk) = &mut self.snapshot.walk {
            walk.sink = None;
            std::mem::take(&mut walk.large).kept.dispose(&mut self.garbage);
            for tables in std::mem::take(&mut walk.flushed).into_tables() {
                self.garbage.dispose_tables(tables, Disposal::Background);
            }
        }
    }

    /// Hands out entries of about `budget` bytes. The slice that completes a snapshot returns its sink.
    pub fn snapshot_slice(&mut self, budget: usize) -> Option<Box<dyn SnapshotSink>> {
        let mut walk = self.snapshot.walk.take()?;
        let mut left = budget.max(1);
        while left > 0 {
            if self.large_step(&mut walk, &mut left) {
                continue;
            }
            if walk.flushed_step(
                self.snapshot.parity,
                &mut self.garbage,
                EntryReader::new(&self.access, &self.packing),
                &mut left,
            ) {
                continue;
            }
            if let Some(slot) = walk.urgent.front().copied() {
                self.urgent_step(&mut walk, slot, &mut left);
                continue;
            }
            if !self.walk_step(&mut walk, &mut left) {
                return walk.sink;
            }
        }
        self.snapshot.walk = Some(walk);
        None
    }

    /// Has the walk of a snapshot under way go through these slots before others; whether it has been through
    /// all of them, or there is none.
    pub fn walk_first(&mut self, slots: &SlotSet) -> bool {
        if self.has_walked(slots) {
            return true;
        }
        let Some(walk) = &mut self.snapshot.walk else { return true };
        let queued: SlotSet = walk.urgent.iter().copied().collect();
        for slot in slots.iter() {
            if !walk.has_passed(slot) && !queued.contains(slot) {
                walk.urgent.push_back(slot);
            }
        }
        false
    }

    /// Whether no snapshot under way has still to see an entry of these slots.
    pub fn has_walked(&self, slots: &SlotSet) -> bool {
        self.snapshot.walk.as_ref().is_none_or(|walk| slots.iter().all(|slot| walk.has_passed(slot)))
    }

    /// Goes on in one bucket of a slot that is walked through out of turn.
    fn urgent_step(&mut self, walk: &mut Walk, slot: Slot, left: &mut usize) {
        let with_keys = (0..self.databases.len()).filter(|db| self.slot_len(*db, slot) > 0);
        let numbers_at_cut = with_keys.map(|db| self.databases[db].cut_number);
        let Some(db) = numbers_at_cut.filter(|db| *db >= walk.urgent_db).min() else {
            (walk.urgent_db, walk.urgent_hash) = (0, 0);
            walk.urgent.pop_front();
            walk.walked.insert(slot);
            return;
        };
        let in_turn = (walk.db, walk.slot, walk.hash);
        (walk.db, walk.slot, walk.hash) = (db, slot.index(), if db == walk.urgent_db { walk.urgent_hash } else { 0 });
        self.bucket_step(walk, slot.index(), left);
        (walk.urgent_db, walk.urgent_hash) = if walk.slot == slot.index() { (db, walk.hash) } else { (db + 1, 0) };
        (walk.db, walk.slot, walk.hash) = in_turn;
    }

    /// Goes on in one bucket. False when all databases are done.
    fn walk_step(&mut self, walk: &mut Walk, left: &mut usize) -> bool {
        let Some(db) = self.database_of_cut(walk.db) else { return false };
        let Some(slot) = self.databases[db].next_held(walk.slot) else {
            (walk.db, walk.slot, walk.hash) = (walk.db + 1, 0, 0);
            return true;
        };
        if slot != walk.slot {
            (walk.slot, walk.hash) = (slot, 0);
        }
        self.bucket_step(walk, slot, left);
        true
    }

    /// The present number of the database that had this one at the snapshot point. Only SWAPDB changes it, so the search
    /// begins there.
    fn database_of_cut(&self, number: usize) -> Option<usize> {
        let count = self.databases.len();
        (number..count).chain(0..number.min(count)).find(|db| self.databases[*db].cut_number == number)
    }

    /// Goes on where the walk stands, in a slot that has keys.
    fn bucket_step(&mut self, walk: &mut Walk, slot: usize, left: &mut usize) {
        let database = self.database_of_cut(walk.db).map(|db| &mut self.databases[db]);
        let Some(table) = database.and_then(|database| database.table_mut(slot)) else { return };
        let (db, reader, sink) = (walk.db, EntryReader::new(&self.access, &self.packing), &mut walk.sink);
        let (mut skipped, mut large) = (1, None);
        let through = table.mark_bucket(walk.hash, self.snapshot.parity, &mut skipped, &mut |entry| {
            let mut spent = VISIT_BYTES;
            if let Some(sink) = sink {
                if let Some(value) = entry.plain().filter(|value| sink.is_large(*value)) {
                    sink.begin(&facts(db, slot_of(slot), entry, value, reader.access));
                    large = Some(Box::from(entry.key()));
                    return Visited::StopUnmarked;
                }
                spent += reader.give(sink.as_mut(), db, slot_of(slot), entry);
            }
            *left = left.saturating_sub(spent);
            if *left > 0 { Visited::GoOn } else { Visited::Stop }
        });
        if let Some(key) = large {
            walk.large.open = Some(Name { db, slot: slot_of(slot), key });
        }
        *left = left.saturating_sub(skipped * VISIT_BYTES);
        if through {
            match table.hash_behind(walk.hash) {
                Some(hash) => walk.hash = hash,
                None => (walk.slot, walk.hash) = (slot + 1, 0),
            }
        }
    }

    /// An entry in its table is about to change: search, and a snapshot that has yet to see it, see it now.
    #[inline]
    pub(super) fn keep(&mut self, db: usize, slot: Slot, place: EntryPlace) {
        if self.snapshot.walk.is_some() {
            self.keep_in_place(db, slot, place);
        }
        if self.attention.notes_changes() {
            search::before_change(self, db, slot, place);
        }
    }

    #[cold]
    fn keep_in_place(&mut self, db: usize, slot: Slot, place: EntryPlace) {
        self.settle_written_string();
        let Snapshot { parity, walk: Some(walk) } = &mut self.snapshot else { return };
        let number = self.databases[db].cut_number;
        let Some(table) = self.databases[db].table_mut(slot.index()) else { return };
        if table.entry(place).cut() != *parity {
            table.with_entry(place, |entry| {
                walk.keep(number, slot, entry, EntryReader::new(&self.access, &self.packing));
                entry.set_cut(*parity);
            });
        }
        walk.large.kept.note_write(table.entry(place));
    }

    /// The same for an entry that has just left its table.
    #[inline]
    fn keep_removed(&mut self, db: usize, slot: Slot, entry: &mut EntryBox) {
        if self.attention.notes_changes() {
            search::before_removal(&mut self.attention, &self.packing, db, slot, entry);
        }
        let Snapshot { parity, walk: Some(walk) } = &mut self.snapshot else { return };
        if entry.borrow().cut() != *parity {
            walk.keep(self.databases[db].cut_number, slot, entry, EntryReader::new(&self.access, &self.packing));
        }
    }

    /// Frees an entry that has just left its table. A snapshot that has yet to see it sees it now, or takes it over.
    #[inline]
    pub(super) fn dispose(&mut self, db: usize, slot: Slot, mut entry: EntryBox, disposal: Disposal) {
        if let Snapshot { parity, walk: Some(walk) } = &mut self.snapshot
            && entry.borrow().cut() != *parity
            && walk.is_large(self.databases[db].cut_number, entry.borrow())
        {
            search::before_removal(&mut self.attention, &self.packing, db, slot, &mut entry);
            return walk.take_over(self.databases[db].cut_number, slot, entry);
        }
        self.keep_removed(db, slot, &mut entry);
        self.note_dropped(&entry);
        self.garbage.dispose_entry(entry, disposal);
    }

    /// Removes an entry from its table, and frees it.
    #[inline]
    pub(super) fn discard(&mut self, db: usize, slot: Slot, place: EntryPlace, disposal: Disposal) {
        let entry = self.databases[db].edit(slot.index(), |table| table.remove(place));
        match self.recorder {
            Some(Recorder::Undo(_)) => self.dispose_to_log(db, slot, entry, disposal),
            _ => self.dispose(db, slot, entry, disposal),
        }
    }

    #[inline(never)]
    fn dispose_to_log(&mut self, db: usize, slot: Slot, mut entry: EntryBox, disposal: Disposal) {
        self.keep_removed(db, slot, &mut entry);
        self.note_dropped(&entry);
        let at = Address { db, slot, hash: self.hasher.hash(entry.borrow().key()) };
        if let Some(Recorder::Undo(log)) = &mut self.recorder
            && let Some(entry) = log.save_removed(at, entry, disposal)
        {
            self.garbage.dispose_entry(entry, disposal);
        }
    }

    /// Takes an entry out of its table, to be put elsewhere.
    #[inline]
    pub(super) fn cut_out(&mut self, db: usize, slot: Slot, place: EntryPlace) -> EntryBox {
        self.settle_written_string();
        let mut entry = self.databases[db].edit(slot.index(), |table| table.remove(place));
        self.keep_removed(db, slot, &mut entry);
        if let Some(walk) = &mut self.snapshot.walk {
            walk.large.kept.keys.note_move(self.databases[db].cut_number, entry.borrow().key());
        }
        if let Some(Recorder::Undo(log)) = &mut self.recorder {
            let key = entry.borrow().key();
            log.save_moved(Address { db, slot, hash: self.hasher.hash(key) }, key);
        }
        entry
    }

    /// Puts an entry into its table, whose key is not there: the one way in which entries come one by one.
    #[inline]
    pub(super) fn put_in(&mut self, db: usize, slot: Slot, hash: u64, mut entry: EntryBox) -> EntryPlace {
        entry.set_cut(self.snapshot.parity);
        if let Some(recorder) = &mut self.recorder {
            recorder.before_creation(Address { db, slot, hash }, entry.borrow().key());
        }
        let hasher = &self.hasher;
        self.databases[db].edit(slot.index(), |table| table.insert(hash, entry, hasher))
    }
}
