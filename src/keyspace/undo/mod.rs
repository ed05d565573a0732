//! The undo log: restores the keys that a script has changed (`engine::scripting::attempt`).
//!
//! While a log is open, the keyspace saves each entry before its first change. A removed entry moves into the log, and any
//! other is copied. So every change of a single key can be undone, whichever command makes it. Flushes cannot.
//!
//! A copy of a large collection takes too long. A caller that knows what its next command changes saves only that [`Part`].

mod parts;

use hashbrown::HashTable;

pub use parts::{Part, Room};

use super::entry::EntryBox;
use super::table::{EntryPlace, KeyHash};
use super::{Disposal, Editable, Key, Keyspace, KeyspaceStats, Object, Value};
use crate::base::account::Account;
use crate::base::sharing::Share;
use crate::base::slot::Slot;

/// Strings and values of modules up to this size are cheap to copy.
const CHEAP_BYTES_MAX: usize = 64 << 10;
/// So are collections of up to this many allocations, which the copy shares.
const CHEAP_PARTS_MAX: usize = 256;
/// The size of a collection is judged by this many elements.
const SAMPLES_COUNT: usize = 16;
/// A closed log keeps room for this many steps.
const KEPT_STEPS_COUNT: usize = 64;

/// The old states of changed keys. A closed log is empty, and can be opened again.
#[derive(Default)]
pub struct UndoLog {
    /// In the order of the changes.
    steps: Vec<Step>,
    /// The indexes of the steps that restore a whole key. Later changes of such a key need no step.
    whole: HashTable<usize>,
    /// The index of the first step of the running command.
    command_start: usize,
    stats: KeyspaceStats,
}

struct Step {
    db: usize,
    slot: Slot,
    /// The hash of the key.
    hash: u64,
    old: OldState,
}

enum OldState {
    /// This key did not exist.
    Missing(Box<[u8]>),
    /// With the way to free the entry if the change stays.
    Whole(EntryBox, Disposal),
    Partial {
        key: Box<[u8]>,
        expiry_ms: Option<i64>,
        part: Part,
    },
}

impl Step {
    fn key(&self) -> &[u8] {
        match &self.old {
            OldState::Missing(key) | OldState::Partial { key, .. } => key,
            OldState::Whole(entry, _) => entry.borrow().key(),
        }
    }

    fn is_for(&self, db: usize, hash: u64, key: &[u8]) -> bool {
        self.hash == hash && self.db == db && self.key() == key
    }
}

impl UndoLog {
    fn has_whole(&self, db: usize, hash: u64, key: &[u8]) -> bool {
        self.whole.find(hash, |index| self.steps[*index].is_for(db, hash, key)).is_some()
    }

    /// Whether the running command has a step for this key.
    fn has_part(&self, db: usize, hash: u64, key: &[u8]) -> bool {
        self.steps[self.command_start..].iter().take_while(is_partial).any(|step| step.is_for(db, hash, key))
    }

    fn add_whole(&mut self, step: Step) {
        let UndoLog { steps, whole, .. } = self;
        whole.insert_unique(step.hash, steps.len(), |index| steps[*index].hash);
        steps.push(step);
    }

    fn clear(&mut self) {
        self.whole.clear();
        self.whole.shrink_to(KEPT_STEPS_COUNT, |_| 0);
        self.steps.shrink_to(KEPT_STEPS_COUNT);
        self.command_start = 0;
    }
}

fn is_partial(step: &&Step) -> bool {
    matches!(step.old, OldState::Partial { .. })
}

/// Opens a log. [`commit`] or [`roll_back`] must follow before the keyspace does any background work.
///
/// # Panics
/// A log is open already.
pub fn begin(keyspace: &mut Keyspace, mut log: Box<UndoLog>) {
    log.stats = keyspace.stats;
    assert!(keyspace.undo.replace(log).is_none(), "undo logs do not nest");
}

/// Keeps the changes, frees the old states, and returns the closed log.
///
/// # Panics
/// No log is open.
pub fn commit(keyspace: &mut Keyspace) -> Box<UndoLog> {
    let mut log = keyspace.undo.take().expect("a log is open");
    for step in log.steps.drain(..) {
        if let OldState::Whole(entry, disposal) = step.old {
            keyspace.garbage.dispose_entry(entry, disposal);
        }
    }
    log.clear();
    log
}

/// Restores all changed keys and the keyspace's counters, drops its notes, and returns the closed log.
///
/// # Panics
/// No log is open.
pub fn roll_back(keyspace: &mut Keyspace) -> Box<UndoLog> {
    let mut log = keyspace.undo.take().expect("a log is open");
    log.steps.drain(..).rev().for_each(|step| restore(keyspace, step));
    keyspace.take_notes();
    keyspace.stats = log.stats;
    log.clear();
    log
}

fn restore(keyspace: &mut Keyspace, step: Step) {
    let _scope = Account::Data.enter();
    let table = keyspace.databases[step.db].table(step.slot.index());
    let place = table.and_then(|table| table.find(step.hash, step.key()));
    // Search indexes and migrations must look at the key again.
    keyspace.changed(step.db, Key { bytes: step.key(), slot: step.slot }, 0);
    keyspace.packing.note_news();
    let Step { db, slot, hash, old } = step;
    if let OldState::Partial { expiry_ms, part, .. } = old {
        let place = place.expect("the later steps have brought the key back");
        keyspace.keep(db, slot, place);
        keyspace.databases[db].edit(slot.index(), |table| {
            let was_packed = table.with_entry(place, |entry| keyspace.packing.unpack_if(entry, |_| true));
            table
                .with_entry(place, |entry| entry.edit(|object| part.restore(object)))
                .expect("only collections have parts");
            if was_packed {
                table.with_entry(place, |entry| keyspace.packing.repack(entry));
            }
            table.set_expiry(place, expiry_ms);
        });
        return;
    }
    if let Some(place) = place {
        keyspace.discard(db, slot, place, Disposal::Background);
    }
    if let OldState::Whole(entry, _) = old {
        keyspace.put_in(db, slot, hash, entry);
    }
}

/// Whether copying this value takes at most a few microseconds, and a collection fits into `room`, which it then takes.
pub fn is_cheap_to_copy(value: Value<'_>, room: &mut Room) -> bool {
    match value {
        Value::String(string) => string.len() <= CHEAP_BYTES_MAX,
        Value::Object(object) if object.free_effort() > CHEAP_PARTS_MAX => false,
        Value::Object(Object::Module(value)) => value.memory_bytes() <= CHEAP_BYTES_MAX,
        Value::Object(object) if let Some(inline) = object.as_inline() => room.take(inline.bytes.len()).is_some(),
        // Commands remove the nodes of a stream, but change only a few.
        Value::Object(Object::Stream(_)) => true,
        // One command may change all the parts that the copy shares.
        Value::Object(object) => room.take(object.memory_bytes(SAMPLES_COUNT)).is_some(),
    }
}

/// Whether an open log can restore this key whatever happens to it.
pub fn has_whole(keyspace: &Keyspace, db: usize, key: Key<'_>) -> bool {
    keyspace.undo.as_ref().is_some_and(|log| log.has_whole(db, keyspace.hasher.hash(key.bytes), key.bytes))
}

/// Marks the beginning of a command. The parts that were saved for earlier commands do not cover it.
pub fn begin_command(keyspace: &mut Keyspace) {
    if let Some(log) = &mut keyspace.undo {
        log.command_start = log.steps.len();
    }
}

/// Saves a part of a key's collection, and its expiry, in place of a copy. The command that is about to run must change
/// nothing else of that collection, unless it removes the key. Does nothing without an open log.
pub fn save_part(keyspace: &mut Keyspace, db: usize, key: Key<'_>, part: Part) {
    let expiry_ms = keyspace.entry_as_it_is(db, key).and_then(|entry| entry.expiry).map(|expiry| expiry.get());
    if let Some(log) = &mut keyspace.undo {
        let old = OldState::Partial { key: key.bytes.into(), expiry_ms, part };
        log.steps.push(Step { db, slot: key.slot, hash: keyspace.hasher.hash(key.bytes), old });
    }
}

/// Copies an entry that is about to change in its table, unless the log covers that change.
#[inline(never)]
pub(super) fn save_changing(keyspace: &mut Keyspace, db: usize, slot: Slot, place: EntryPlace) {
    let Keyspace { undo: Some(log), databases, hasher, .. } = keyspace else { return };
    let Some(table) = databases[db].table_mut(slot.index()) else { return };
    let key = table.entry(place).key();
    let hash = hasher.hash(key);
    if !(log.has_whole(db, hash, key) || log.has_part(db, hash, key)) {
        let copy = table.with_entry(place, copy_of);
        log.add_whole(Step { db, slot, hash, old: OldState::Whole(copy, Disposal::Now) });
    }
}

/// Copies an entry that has left its table, and that goes to another key.
#[cold]
pub(super) fn save_moved(keyspace: &mut Keyspace, db: usize, slot: Slot, entry: &mut EntryBox) {
    let Keyspace { undo: Some(log), hasher, .. } = keyspace else { return };
    let hash = hasher.hash(entry.borrow().key());
    if !log.has_whole(db, hash, entry.borrow().key()) {
        log.add_whole(Step { db, slot, hash, old: OldState::Whole(copy_of(entry), Disposal::Now) });
    }
}

/// Takes over an entry that has left its table, or frees it if the log has an older state of its key.
#[inline(never)]
pub(super) fn save_removed(keyspace: &mut Keyspace, db: usize, slot: Slot, entry: EntryBox, disposal: Disposal) {
    let hash = keyspace.hasher.hash(entry.borrow().key());
    match keyspace.undo.as_mut().filter(|log| !log.has_whole(db, hash, entry.borrow().key())) {
        Some(log) => log.add_whole(Step { db, slot, hash, old: OldState::Whole(entry, disposal) }),
        None => keyspace.garbage.dispose_entry(entry, disposal),
    }
}

/// Notes that a key is about to be created.
#[inline(never)]
pub(super) fn save_missing(log: &mut UndoLog, db: usize, slot: Slot, hash: u64, key: &[u8]) {
    if !log.has_whole(db, hash, key) {
        log.add_whole(Step { db, slot, hash, old: OldState::Missing(key.into()) });
    }
}

fn copy_of(entry: &mut EntryBox) -> EntryBox {
    match entry.borrow().plain() {
        // The shared copy of such a value only has to serve a snapshot.
        Some(Value::Object(Object::Module(_))) => entry.borrow().duplicate(entry.borrow().key()),
        _ => entry.share(),
    }
}
