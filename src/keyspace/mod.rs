//! The keyspace of one core: the keys of its slots, with their values, expiries and access times.
//!
//! Each database has 16384 tables, one for each slot. So a slot can be counted, listed, flushed and moved to another
//! core by itself.
//!
//! Handlers use these methods:
//!
//! - [`Keyspace::read`] handles expiry, counts hits and misses, and updates the access time.
//! - [`Keyspace::read_hash`] also hides the fields of a hash that have expired.
//! - [`Keyspace::inspect`] and [`Keyspace::peek`] do only some of that.
//! - [`Keyspace::write`] is the only way to change a value.
//!
//! [`Keyspace::load`] is for data from a file, while no client can see them yet.
//!
//! Every change of any kind calls `Keyspace::changed`. The runtime sets the clock once per turn, and gives time to
//! expiry and to the freeing of memory.
//!
//! Nothing here reads a clock, blocks, or knows about connections or commands. Callers must check the
//! index of a database: an invalid one causes a panic.
//!
//! In memory, `table` and `bucket` find entries, `prefetch` does that ahead for a pipeline, and `entry` defines their layout.
//! Strings are part of their entry.
//! Each collection is an `Object`: `list`, `hash`, `set`, `sorted_set`, `stream`, or one of the `modules`. Most of them
//! use a `listpack` while they are small, which then is part of the entry too (`inline`). `tiny` ones keep it beside a long element.
//! `garbage` decides whether a value is freed in the background. `dropped` has the keys of slots that
//! have left this node. `attention` and `readers` know who must hear of changes. `borrowed` leads to the keys of other cores.
//! `staging` takes a snapshot in beside the keys that are served. `search` connects the keys with their indexes.
//! `recorder` tells `undo` and `followed` how values change. `packing` keeps cold values in less memory.

mod access;
mod attention;
mod block;
mod borrowed;
mod bucket;
mod compaction;
mod database;
mod defragmentation;
mod dropped;
mod edit;
mod entry;
mod entry_layout;
mod entry_ref;
mod eviction;
mod expiry;
mod export;
mod facts;
mod field_expiry;
mod flushed;
pub mod followed;
mod garbage;
pub mod hash;
mod inline;
pub mod intset;
mod key_map;
mod linear_hashing;
mod links;
pub mod list;
pub mod listpack;
mod load;
mod maintenance;
pub mod modules;
mod object;
pub mod packed_map;
pub mod packing;
mod prefetch;
mod rare;
mod readers;
mod recorder;
mod relocation;
mod scan;
pub mod search;
mod segments;
pub mod set;
mod slot_tables;
mod snapshot;
pub mod sorted_set;
mod staging;
pub mod stream;
mod table;
mod tiny;
mod trail;
pub mod undo;
mod value;
mod write;

#[cfg(test)]
mod field_expiry_tests;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod snapshot_tests;

use std::hash::{BuildHasher, Hasher};

use access::AccessClock;
use attention::Attention;
use database::Database;
use dropped::DroppedSlots;
use entry::EntryRef;
use eviction::EvictionPool;
use garbage::Garbage;
use packing::{KeyAddress, Packing};
use prefetch::Prefetched;
use snapshot::Snapshot;
use table::{EntryPlace, KeyHash};

use crate::base::clock::UnixMillis;
use crate::base::random::Random;
use crate::base::slot::{Slot, SlotSet, key_slot};

pub use access::{AccessPolicy, StoredAccess};
pub use attention::{Happening, Note, NotesWanted};
pub use defragmentation::MoveCounts;
pub use edit::Edit;
pub use eviction::{Evicted, EvictionOrder, EvictionRule, KeySample, NoVictim, SAMPLED_KEYS};
pub use export::SlotPlace;
pub use facts::KeyFacts;
pub use garbage::{Disposal, LazyFree, retained_bytes, stored_bytes};
pub use inline::Editable;
pub use key_map::{KeyCursor, KeyInDb, KeyMap};
pub use load::LoadedValue;
pub use maintenance::ExpireRound;
pub use object::{Collection, Object, WrongKind};
pub use prefetch::PREFETCH_MAX_KEYS;
pub use readers::{ReadKey, Readers};
pub use relocation::MovedTables;
pub use scan::ScanCursor;
pub use snapshot::{OldPages, SnapshotEntry, SnapshotSink};
pub use staging::exchange_keys;
pub use table::SlotTable;
pub use value::{Digits, StringValue, Value, ValueKind};
pub use write::{Entry, OwnedEntry};

/// A key with its slot, so that the slot is computed only once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Key<'a> {
    pub bytes: &'a [u8],
    pub slot: Slot,
}

impl<'a> Key<'a> {
    /// Computes the slot. If the key has a hash tag, only the tag counts.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Key { bytes, slot: key_slot(bytes) }
    }
}

/// The arguments of [`Keyspace::new`].
#[derive(Clone, Copy, Debug)]
pub struct KeyspaceOptions {
    /// The directive `databases`, or `cluster-databases` in cluster mode.
    pub databases: usize,
    /// Random and secret. The same on all cores of the node, because slots move between cores.
    pub hash_seeds: [u64; 4],
    pub access: AccessPolicy,
}

/// The counters of one core. INFO adds them up.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct KeyspaceStats {
    /// Reads that found a key.
    pub hits: u64,
    /// Reads that found no key, or an expired one.
    pub misses: u64,
    /// Keys that were removed because they had expired.
    pub expired_keys: u64,
    /// The same for fields of hashes, and how many of them the expiry cycle has found.
    pub expired_fields: u64,
    pub expired_fields_active: u64,
    /// Changes since the start: one for each use of [`Keyspace::write`] that changed something, and one for each key
    /// that was removed, put or flushed.
    pub dirty: u64,
    /// The value of `dirty` after the last flush that has emptied the snapshot file. Only the sum of all cores is exact.
    pub dirty_at_flush: Option<u64>,
    /// Entries that were freed in the background.
    pub lazyfreed_objects: u64,
    /// Keys that were removed to free memory.
    pub evicted_keys: u64,
}

/// What [`Keyspace::inspect`] does beside finding the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// Nothing, like [`Keyspace::peek`].
    Quiet,
    /// It counts a hit or a miss (EXISTS, TYPE, TTL).
    Counted,
    /// It also updates the access time, like [`Keyspace::read`].
    Touching,
}

/// The value of a key and its properties.
#[derive(Clone, Copy, Debug)]
pub struct KeyInfo<'a> {
    pub value: Value<'a>,
    pub expiry: Option<UnixMillis>,
    /// What OBJECT ENCODING returns.
    pub encoding_name: &'static str,
    /// Seconds since the last access. Not valid with [`AccessPolicy::Lfu`].
    pub idle_seconds: u64,
    /// The access counter after its decay. Only valid with [`AccessPolicy::Lfu`].
    pub frequency: u8,
}

struct Seeded(ahash::RandomState);

impl KeyHash for Seeded {
    #[inline]
    fn hash(&self, key: &[u8]) -> u64 {
        let mut hasher = self.0.build_hasher();
        hasher.write(key);
        hasher.finish()
    }
}

/// All keys of one core.
pub struct Keyspace {
    pub stats: KeyspaceStats,
    /// If set, reads and writes do not update access times (CLIENT NO-TOUCH).
    pub no_touch: bool,
    /// If set, expired keys stay and everybody can see them. Loaded and replicated data need this, because their source
    /// says which keys have gone.
    pub expires_nothing: bool,
    /// If set, values are being dumped for MIGRATE, and large hashes keep their expired fields meanwhile.
    pub is_dumping: bool,
    /// How expired and replaced values are freed.
    pub lazy_free: LazyFree,
    pub packing: Packing,
    databases: Vec<Database>,
    hasher: Seeded,
    prefetched: Prefetched,
    /// The time by which keys expire. It is never later than `request_time`.
    expiry_time: UnixMillis,
    request_time: UnixMillis,
    /// If set, readers do not find expired keys, but the keys stay (on replicas, and during CLIENT PAUSE).
    keeps_expired: bool,
    access: AccessClock,
    random: Random,
    garbage: Garbage,
    dropped: DroppedSlots,
    /// A label index may have outdated slots.
    has_replaced_tables: bool,
    eviction: EvictionPool,
    attention: Attention,
    expire_cursor: maintenance::ExpireCursor,
    compaction: compaction::Compaction,
    defragmentation: defragmentation::Cursor,
    snapshot: Snapshot,
    recorder: Option<recorder::Recorder>,
    /// The changed keys of the slot that a migration walks through.
    touched: Option<Box<export::Touched>>,
    borrowed: Option<Box<borrowed::Borrowed>>,
    /// See [`Keyspace::take_new_links`].
    new_links: Vec<Slot>,
    /// A buffer for strings that are being changed.
    scratch: Vec<u8>,
}

impl Keyspace {
    /// Creates an empty keyspace. Its clock is 0 until [`Keyspace::set_clock`] is called.
    pub fn new(options: KeyspaceOptions) -> Self {
        let KeyspaceOptions { databases, hash_seeds: [a, b, c, d], access } = options;
        let now = UnixMillis(0);
        Keyspace {
            stats: KeyspaceStats::default(),
            no_touch: false,
            expires_nothing: false,
            is_dumping: false,
            lazy_free: LazyFree::default(),
            packing: Packing::default(),
            databases: (0..databases).map(Database::new).collect(),
            hasher: Seeded(ahash::RandomState::with_seeds(a, b, c, d)),
            prefetched: Prefetched::default(),
            expiry_time: now,
            request_time: now,
            keeps_expired: false,
            access: AccessClock::new(access, now),
            random: Random::new(a ^ b.rotate_left(32)),
            garbage: Garbage::default(),
            has_replaced_tables: false,
            new_links: Vec::new(),
            dropped: DroppedSlots::default(),
            eviction: EvictionPool::default(),
            attention: Attention::default(),
            expire_cursor: maintenance::ExpireCursor::default(),
            compaction: compaction::Compaction::default(),
            defragmentation: defragmentation::Cursor::default(),
            snapshot: Snapshot::default(),
            recorder: None,
            touched: None,
            borrowed: None,
            scratch: Vec::new(),
        }
    }

    /// Sets the time for expiries and access times. The engine calls this between requests. With `keeps_expired`, only a
    /// change removes an expired key. Readers do not find it in either case.
    pub fn set_clock(&mut self, now: UnixMillis, keeps_expired: bool) {
        self.expiry_time = now;
        self.keeps_expired = keeps_expired;
        if std::mem::replace(&mut self.request_time, now) != now {
            self.access = AccessClock::new(self.access.policy(), now);
        }
    }

    /// Until the clock is set again, only those keys count as expired that had expired at this earlier time.
    pub fn expire_as_of(&mut self, time: UnixMillis) {
        self.expiry_time = time.min(self.request_time);
    }

    /// The time by which keys expire. For a late request it is earlier than [`Keyspace::now`].
    pub fn expiry_time(&self) -> UnixMillis {
        self.expiry_time
    }

    /// Whether readers leave expired keys where they are.
    #[inline]
    pub fn keeps_expired(&self) -> bool {
        self.keeps_expired
    }

    /// The time of the running request. Relative expiries count from it.
    pub fn now(&self) -> UnixMillis {
        self.request_time
    }

    /// Changes what access words record. The access word of an entry tells when or how often it was used. Older words
    /// are read as if they had been written under the new policy.
    pub fn set_access_policy(&mut self, policy: AccessPolicy) {
        self.access = AccessClock::new(policy, self.request_time);
    }

    /// What access words record.
    pub fn access_policy(&self) -> AccessPolicy {
        self.access.policy()
    }

    /// The number of databases.
    pub fn databases(&self) -> usize {
        self.databases.len()
    }

    /// The databases that have keys on this core, hidden ones included, in ascending order. Work on many slots asks this
    /// first, because there may be thousands of empty databases.
    pub fn used_databases(&self) -> Vec<usize> {
        (0..self.databases.len()).filter(|db| self.databases[*db].is_used()).collect()
    }

    /// Whether any database has keys on this core, hidden ones included.
    pub fn has_keys(&self) -> bool {
        self.databases.iter().any(Database::is_used)
    }

    /// Whether a database other than 0 has keys on this core.
    pub fn uses_other_databases(&self) -> bool {
        self.databases.iter().skip(1).any(Database::is_used)
    }

    /// The module types of which this core has values, hidden ones included.
    pub fn module_kinds(&self) -> modules::ModuleKinds {
        let used = self.databases.iter().filter(|database| database.has_rare_values());
        used.flat_map(|database| database.module_kinds().iter()).collect()
    }

    /// Whether the core that has a slot has values of module types in this database.
    #[inline]
    pub fn has_module_values(&self, db: usize, slot: Slot) -> bool {
        let database = &self.holder(slot).databases[db];
        database.has_rare_values() && database.module_kinds() != modules::ModuleKinds::NONE
    }

    /// Those of `slots` that have keys, each with the database that has them. A slot comes once for each database.
    pub fn used_slots(&self, slots: &SlotSet) -> Vec<(usize, Slot)> {
        let of_database =
            |db| slots.iter().filter(move |slot| self.slot_len(db, *slot) > 0).map(move |slot| (db, slot));
        self.used_databases().into_iter().flat_map(of_database).collect()
    }

    /// Reads a value. Removes the key if it has expired, counts a hit or a miss, and updates the access time unless
    /// `no_touch` is set.
    #[inline]
    pub fn read(&mut self, db: usize, key: Key<'_>) -> Option<Value<'_>> {
        let holder = self.holder_mut(key.slot);
        let removes_expired = !holder.keeps_expired;
        let Some((place, is_unchanged)) = holder.find(db, key, None, removes_expired, Self::is_unchanged_by_read)
        else {
            holder.missed(db, key);
            return None;
        };
        holder.stats.hits += 1;
        if !is_unchanged {
            holder.touch(db, key, place);
        }
        holder.value_at(db, key.slot, place, true)
    }

    /// Whether [`Keyspace::touch`] would leave this entry as it is.
    #[inline(always)]
    fn is_unchanged_by_read(&self, entry: EntryRef<'_>) -> bool {
        self.access.is_current(entry.access()) && !self.packing.has_compression()
    }

    /// The value at a place. If the read `is_use` of the key, a packed value that is read often becomes plain.
    #[inline(always)]
    fn value_at(&mut self, db: usize, slot: Slot, place: EntryPlace, is_use: bool) -> Option<Value<'_>> {
        let table = self.databases[db].table_mut(slot.index())?;
        if table.entry(place).is_plain() {
            return table.entry(place).plain();
        }
        if table.entry(place).is_packed() {
            std::hint::cold_path();
            let address_of = |key: &[u8]| KeyAddress::new(db, slot, self.hasher.hash(key));
            let used_at = (is_use && !self.no_touch).then_some(self.request_time);
            return Some(self.packing.read(table, place, used_at, &address_of));
        }
        Some(self.packing.unpacker.only_view(table.entry(place).inline()?))
    }

    /// Like [`Keyspace::read`], for a collection of one type.
    ///
    /// # Errors
    /// [`WrongKind`]: the value has another type.
    #[inline]
    pub fn read_as<T: Collection>(&mut self, db: usize, key: Key<'_>) -> Result<Option<&T>, WrongKind> {
        self.read(db, key).map(Value::collection).transpose()
    }

    /// Finds a key for a command that does not need its value, which may be compressed. Removes the key if it has expired.
    #[inline]
    pub fn inspect(&mut self, db: usize, key: Key<'_>, lookup: Lookup) -> Option<KeyFacts<'_>> {
        let holder = self.holder_mut(key.slot);
        let place = holder.look(db, key);
        if lookup != Lookup::Quiet {
            holder.count_read(db, key, place.is_some());
        }
        if lookup == Lookup::Touching {
            holder.touch(db, key, place?);
        }
        let entry = holder.databases[db].table(key.slot.index())?.entry(place?);
        Some(KeyFacts {
            kind: entry.value_kind(),
            expiry: entry.expiry().map(UnixMillis),
            idle_seconds: holder.access.idle_seconds(entry.access()),
            frequency: holder.access.frequency(entry.access()),
            entry,
        })
    }

    /// Like [`Keyspace::peek`], with the properties of the key (MIGRATE, DEBUG OBJECT).
    pub fn peek_info(&mut self, db: usize, key: Key<'_>) -> Option<KeyInfo<'_>> {
        let holder = self.holder_mut(key.slot);
        let place = holder.look(db, key)?;
        holder.packing.unpacker.clear();
        let entry = holder.databases[db].table(key.slot.index())?.entry(place);
        let value = holder.packing.unpacker.value(entry);
        Some(KeyInfo {
            value,
            expiry: entry.expiry().map(UnixMillis),
            encoding_name: value.encoding_name(key.bytes.len(), entry.is_raw()),
            idle_seconds: holder.access.idle_seconds(entry.access()),
            frequency: holder.access.frequency(entry.access()),
        })
    }

    /// Reads a value. Removes the key if it has expired, but counts nothing and does not update the access time.
    pub fn peek(&mut self, db: usize, key: Key<'_>) -> Option<Value<'_>> {
        let holder = self.holder_mut(key.slot);
        let place = holder.look(db, key)?;
        holder.value_at(db, key.slot, place, false)
    }

    /// Reads a value without any change: counts nothing, does not update the access time, and leaves an expired key
    /// where it is. An expired key has no value.
    pub fn glance(&self, db: usize, key: Key<'_>) -> Option<Value<'_>> {
        Some(self.holder(key.slot).packing.unpacker.value(self.live_entry(db, key)?))
    }

    /// Like [`Keyspace::glance`], for the type of the value.
    pub fn kind_of(&self, db: usize, key: Key<'_>) -> Option<ValueKind> {
        self.live_entry(db, key).map(EntryRef::value_kind)
    }

    #[inline]
    fn live_entry(&self, db: usize, key: Key<'_>) -> Option<EntryRef<'_>> {
        self.holder(key.slot).own_entry(db, key).filter(|entry| !self.has_expired(*entry))
    }

    /// The entry of a key in this core's own tables, also if it has expired.
    #[inline]
    fn own_entry(&self, db: usize, key: Key<'_>) -> Option<EntryRef<'_>> {
        let table = self.databases[db].table(key.slot.index())?;
        Some(table.entry(table.find(self.hasher.hash(key.bytes), key.bytes)?))
    }

    /// Finds a key once in order to change it. All changes of values use the returned [`Entry`]. An expired key is
    /// removed first. The access time of an existing key is updated unless `no_touch` is set.
    #[inline]
    pub fn write<'a>(&'a mut self, db: usize, key: Key<'a>) -> Entry<'a> {
        let holder = self.holder_mut(key.slot);
        let hash = holder.hasher.hash(key.bytes);
        let place = holder.locate(db, key, hash);
        if let Some(place) = place {
            holder.packing.unpacker.clear();
            holder.keep(db, key.slot, place);
            holder.touch(db, key, place);
            if holder.packing.has_compression() {
                holder.packer().before_write(db, key.slot, place);
            }
        }
        Entry::new(holder, db, key, hash, place)
    }

    /// Removes a key. Returns whether it existed. An expired key did not.
    pub fn remove(&mut self, db: usize, key: Key<'_>, disposal: Disposal) -> bool {
        let holder = self.holder_mut(key.slot);
        let hash = holder.hasher.hash(key.bytes);
        let Some(place) = holder.locate(db, key, hash) else {
            return false;
        };
        holder.discard(db, key.slot, place, disposal);
        holder.changed(db, key, 1);
        true
    }

    /// Takes a key out with its value, expiry and access word, so that it can be put elsewhere. This does not count as
    /// a change. [`Keyspace::put`] does, so that RENAME and MOVE are one change each.
    pub fn take(&mut self, db: usize, key: Key<'_>) -> Option<OwnedEntry> {
        let holder = self.holder_mut(key.slot);
        let hash = holder.hasher.hash(key.bytes);
        let place = holder.locate(db, key, hash)?;
        let entry = holder.cut_out(db, key.slot, place);
        holder.changed(db, key, 0);
        Some(OwnedEntry(entry))
    }

    /// Copies a value and its expiry, with a new access word (COPY). Large values share their buffer until one is
    /// changed.
    pub fn copy(&mut self, db: usize, key: Key<'_>) -> Option<OwnedEntry> {
        let holder = self.holder_mut(key.slot);
        let place = holder.look(db, key)?;
        let table = holder.databases[db].table(key.slot.index())?;
        let mut entry = table.entry(place).duplicate(key.bytes);
        entry.set_access(holder.access.fresh());
        Some(OwnedEntry(entry))
    }

    /// Stores what was taken or copied under a key. Replaces what is there, and then returns the note for that, if such
    /// notes are wanted. The caller adds it behind the events of its command.
    pub fn put(&mut self, db: usize, key: Key<'_>, owned: OwnedEntry) -> Option<Happening> {
        let holder = self.holder_mut(key.slot);
        let hash = holder.hasher.hash(key.bytes);
        let mut overwritten = None;
        if let Some(place) = holder.locate(db, key, hash) {
            overwritten = holder.overwrite_with(db, key, place, owned.kind());
            holder.discard(db, key.slot, place, holder.lazy_free.replaced);
        }
        let mut entry = owned.0.rekeyed(key.bytes);
        if holder.access.policy() == AccessPolicy::Lrm {
            entry.set_access(holder.access.fresh());
        }
        holder.put_in(db, key.slot, hash, entry);
        holder.packing.note_news();
        holder.created(db, key);
        holder.changed(db, key, 1);
        overwritten
    }

    /// The note for the replacement of the value at `place` with one of this kind, if such notes are wanted.
    fn overwrite_with(&self, db: usize, key: Key<'_>, place: EntryPlace, kind: ValueKind) -> Option<Happening> {
        let table = self.databases[db].table(key.slot.index()).filter(|_| self.attention.wanted().overwritten)?;
        Some(Happening::Overwritten { has_other_type: table.entry(place).value_kind() != kind })
    }

    /// Counts a hit or a miss, as [`Keyspace::read`] does, for a command that has looked the key up in another way.
    #[inline]
    pub fn count_read(&mut self, db: usize, key: Key<'_>, is_found: bool) {
        let holder = self.holder_mut(key.slot);
        if is_found { holder.stats.hits += 1 } else { holder.missed(db, key) }
    }

    /// Notes every change of this key from now on, until [`Keyspace::unmark`] has been called as often as this. Marks move
    /// to another core with their slot.
    pub fn mark(&mut self, db: usize, key: &[u8]) {
        self.attention.mark(db, Key::new(key));
    }

    /// Undoes one call of [`Keyspace::mark`].
    pub fn unmark(&mut self, db: usize, key: &[u8]) {
        self.attention.unmark(db, Key::new(key));
    }

    /// Chooses what is noted for all keys, marked or not.
    pub fn set_notes(&mut self, wanted: NotesWanted) {
        self.attention.set_wanted(wanted);
    }

    /// What is noted for all keys, marked or not.
    pub fn notes_wanted(&self) -> NotesWanted {
        self.attention.wanted()
    }

    /// Whether anything may have been noted since the last call of [`Keyspace::take_notes`].
    #[inline]
    pub fn has_notes(&self) -> bool {
        self.attention.has_notes() || self.borrowed.is_some()
    }

    /// Adds a note behind those of the keyspace itself.
    pub fn note(&mut self, db: usize, key: &[u8], what: Happening) {
        self.collect_borrowed();
        self.attention.note(db, key, what);
    }

    /// Returns the notes in order, and leaves them here.
    pub fn notes_mut(&mut self) -> &mut [Note] {
        self.collect_borrowed();
        self.attention.notes_mut()
    }

    /// Returns the notes in order and removes them. With [`NotesWanted::packs_changed`], their keys are packed now.
    pub fn take_notes(&mut self) -> Vec<Note> {
        self.collect_borrowed();
        let notes = self.attention.take();
        if self.attention.wanted().packs_changed {
            for note in notes.iter().filter(|note| note.what == Happening::Changed) {
                let key = Key::new(&note.key);
                self.holder_mut(key.slot).packer().pack_key(note.db, key);
            }
        }
        notes
    }

    fn mark_of(&self, db: usize, key: &[u8]) -> u64 {
        self.hasher.hash(key) ^ (db as u64).rotate_left(48)
    }

    /// Notes a change of each marked key that exists, in one slot or in all. For a flush or a swap of databases, which
    /// is about to remove these keys or has just brought them.
    fn note_marked(&mut self, db: usize, slot: Option<Slot>) {
        if !self.attention.notes_changes() {
            return;
        }
        for bytes in self.attention.marked(db, slot) {
            let key = Key::new(&bytes);
            if let Some(entry) = self.own_entry(db, key).filter(|_| slot.is_none_or(|slot| slot == key.slot)) {
                let is_due = self.has_expired(entry);
                self.attention.note(db, key.bytes, if is_due { Happening::Lapsed } else { Happening::Changed });
            }
        }
    }

    #[inline]
    fn missed(&mut self, db: usize, key: Key<'_>) {
        self.stats.misses += 1;
        self.packing.note_miss(|| self.hasher.hash(key.bytes));
        if self.attention.wanted().missed {
            self.attention.note(db, key.bytes, Happening::Missed);
        }
    }

    #[inline]
    fn created(&mut self, db: usize, key: Key<'_>) {
        if self.attention.wanted().created {
            self.attention.note(db, key.bytes, Happening::Created);
        }
    }

    /// How many keys a database has on this core. This includes expired keys that have not been removed yet.
    pub fn len(&self, db: usize) -> u64 {
        self.databases[db].len()
    }

    /// Like [`Keyspace::len`], for all databases together.
    pub fn total_len(&self) -> u64 {
        self.databases.iter().map(Database::len).sum()
    }

    /// How many keys have an expiry.
    pub fn volatile_len(&self, db: usize) -> u64 {
        self.databases[db].volatile_len()
    }

    /// How many keys a slot has.
    pub fn slot_len(&self, db: usize, slot: Slot) -> u64 {
        self.databases[db].table(slot.index()).map_or(0, SlotTable::len)
    }

    /// The memory of a key in bytes: its entry, its value (see `Object::memory_bytes`) and its share of the table.
    /// Counts no hit or miss, and does not update the access time.
    pub fn memory_usage(&mut self, db: usize, key: Key<'_>, samples: usize) -> Option<usize> {
        let holder = self.holder_mut(key.slot);
        let place = holder.look(db, key)?;
        let table = holder.databases[db].table(key.slot.index())?;
        let entry = table.entry(place);
        Some(entry.memory_bytes(samples) + table.share_bytes(place))
    }

    /// The memory of a database's tables and directories in bytes, without the entries (MEMORY STATS). Visits every
    /// bucket.
    pub fn overhead_bytes(&self, db: usize) -> usize {
        self.databases[db].overhead_bytes()
    }

    #[inline]
    fn has_expired(&self, entry: EntryRef<'_>) -> bool {
        entry.expiry().is_some_and(|expiry| self.expiry_time.get() > expiry && !self.expires_nothing)
    }

    /// Like [`Keyspace::locate`], for readers. With `keeps_expired`, they leave an expired key where it is.
    #[inline(always)]
    fn look(&mut self, db: usize, key: Key<'_>) -> Option<EntryPlace> {
        self.find(db, key, None, !self.keeps_expired, |_, _| ()).map(|(place, ())| place)
    }

    /// Finds a key that has not expired. Removes it if it has.
    #[inline(always)]
    fn locate(&mut self, db: usize, key: Key<'_>, hash: u64) -> Option<EntryPlace> {
        self.find(db, key, Some(hash), true, |_, _| ()).map(|(place, ())| place)
    }

    /// Finds a key that has not expired. Returns its place, and what `ask` says of its entry. The `hash` is computed if
    /// it is missing, and the key is not where a prefetch has seen it.
    #[inline(always)]
    fn find<T>(
        &mut self,
        db: usize,
        key: Key<'_>,
        hash: Option<u64>,
        removes_expired: bool,
        ask: impl FnOnce(&Self, EntryRef<'_>) -> T,
    ) -> Option<(EntryPlace, T)> {
        let table = self.databases[db].table(key.slot.index())?;
        let (place, entry) = match self.prefetched.find(table, key.bytes) {
            Some(found) => found,
            None => {
                let place = table.find(hash.unwrap_or_else(|| self.hasher.hash(key.bytes)), key.bytes)?;
                (place, table.entry(place))
            }
        };
        if self.has_expired(entry) {
            if removes_expired {
                self.expire(db, key, place);
            }
            return None;
        }
        Some((place, ask(self, entry)))
    }

    #[inline(always)]
    fn touch(&mut self, db: usize, key: Key<'_>, place: EntryPlace) {
        if self.no_touch {
            return;
        }
        if let Some(table) = self.databases[db].table_mut(key.slot.index()) {
            let old = table.entry(place).access();
            let new = self.access.touched(old, || self.random.next_u32());
            // With LRU, an access word changes at most once per second. So most reads do not write to the entry's cache
            // line.
            if new != old {
                table.with_entry(place, |entry| entry.set_access(new));
            }
            if self.packing.has_compression() {
                packing::note_use(table, place);
            }
        }
    }

    #[cold]
    fn expire(&mut self, db: usize, key: Key<'_>, place: EntryPlace) {
        self.discard(db, key.slot, place, self.lazy_free.expired);
        self.stats.expired_keys += 1;
        self.changed(db, key, 0);
        self.note_expired(db, key);
    }

    fn note_expired(&mut self, db: usize, key: Key<'_>) {
        if self.attention.wanted().expired {
            self.attention.note(db, key.bytes, Happening::Expired);
        }
    }

    /// Must be called after every change of any key. Tells WATCH and the clients that wait for the key. `dirty` is the
    /// number of changes that this counts as. What must see an entry before it changes belongs in [`Keyspace::keep`],
    /// [`Keyspace::dispose`], [`Keyspace::cut_out`] and [`Keyspace::put_in`].
    #[inline]
    fn changed(&mut self, db: usize, key: Key<'_>, dirty: u64) {
        self.changed_aside(db, key, dirty);
        if self.attention.notes_changes() {
            search::after_change(self, db, key);
            let hash = self.mark_of(db, key.bytes);
            self.attention.note_change(db, key, hash);
        }
    }

    /// Like [`Keyspace::changed`], for a change that neither WATCH nor waiting clients see: to the consumer groups of a
    /// stream.
    #[inline]
    fn changed_aside(&mut self, db: usize, key: Key<'_>, dirty: u64) {
        self.stats.dirty += dirty;
        if self.touched.is_some() {
            self.note_touched(db, key);
        }
    }
}
