//! The undo log: restores the keys that a script has changed (`engine::scripting::attempt`). Flushes cannot be undone.
//!
//! | Change | What the log keeps |
//! |---|---|
//! | A value is removed or replaced | The value itself, without a copy |
//! | A key is created or renamed, or gets an expiry | The key, and the old expiry |
//! | A large string, list, set, hash or sorted set changes | The old bytes or elements (`edit`) |
//! | A large JSON document changes | The old entries (`modules::json::editor`) |
//! | A stream, or another value of a module changes | Its counters. The value records the rest (`trail`) |
//! | A small value changes, or a t-digest, which each write makes anew | One copy, at the first change |

use std::ops::Range;

use hashbrown::HashTable;

use super::entry::{EntryBox, NewValue};
use super::listpack::Element;
use super::modules::ModuleValue;
use super::recorder::{Address, Recorder};
use super::table::EntryPlace;
use super::trail::{Ending, Inverse, Trailed};
use super::{Disposal, Editable, Entry, Key, Keyspace, KeyspaceStats, Object};
use crate::base::account::Account;

/// About what the copy of an element takes beside its bytes.
const ELEMENT_BYTES: usize = 96;
/// A closed log keeps room for this many steps.
const KEPT_STEPS_COUNT: usize = 64;

/// The old states of changed keys. A closed log is empty, and can be opened again.
#[derive(Default)]
pub struct UndoLog {
    /// In the order of the changes.
    steps: Vec<Step>,
    /// The keys of all steps, one after the other.
    keys: Vec<u8>,
    inverses: Vec<Inverse>,
    /// The indexes of the steps that restore a whole key. Later changes of such a key need no step.
    whole: HashTable<usize>,
    /// The next key that is created gets the value of the last [`OldState::MovedOut`].
    is_moving: bool,
    pub(super) room: Room,
    /// See [`spare_bytes`].
    spare_bytes: i64,
    stats: KeyspaceStats,
}

struct Step {
    at: Address,
    /// Its bytes in `keys`.
    key: Range<usize>,
    old: OldState,
}

enum OldState {
    Missing,
    /// With the way to free the entry if the change stays.
    Whole(EntryBox, Disposal),
    Expiry(Option<i64>),
    /// The length of a string, and some of its bytes with their offsets.
    Bytes(usize, Vec<(usize, Vec<u8>)>),
    /// The inverses from this index on restore the collection.
    Elements(usize),
    /// The same, after its trails have been rolled back.
    Trails(usize),
    /// The value has gone to the key of the next `MovedIn`.
    MovedOut,
    MovedIn,
}

/// How many bytes of elements may still be copied. `None` after one has not fitted.
#[derive(Default)]
pub(super) struct Room(Option<usize>);

impl Room {
    pub fn copy(&mut self, element: Element<'_>) -> Option<Vec<u8>> {
        let bytes = if let Element::Bytes(bytes) = element { bytes.len() } else { 0 };
        self.spend(1, bytes).map(|()| element.to_vec())
    }

    /// Takes the room for `count` records with `bytes` of copies in all.
    pub fn spend(&mut self, count: usize, bytes: usize) -> Option<()> {
        self.0 = self.0?.checked_sub(count.saturating_mul(ELEMENT_BYTES).saturating_add(bytes));
        self.0.map(drop)
    }

    pub fn is_exceeded(&self) -> bool {
        self.0.is_none()
    }
}

impl UndoLog {
    /// Prepares for changes of the elements of an entry. Returns whether their inverses must be [added](UndoLog::add).
    pub(super) fn begin_edit(&mut self, at: Address, entry: &mut EntryBox) -> bool {
        if self.find_whole(at, entry.borrow().key()).is_some() {
            return false;
        }
        let is_large = entry.object_mut().is_some_and(|object| match object {
            Object::Module(ModuleValue::Json(document)) => document.as_packed().is_none(),
            _ => object.as_inline().is_none(),
        });
        let old = if is_large { OldState::Elements(self.inverses.len()) } else { copy_of(entry) };
        self.push(at, entry.borrow().key(), old);
        is_large
    }

    /// Adds an inverse to the last step.
    pub(super) fn add(&mut self, inverse: Inverse) {
        self.inverses.push(inverse);
    }

    /// Prepares for any change of a stream or a module's value.
    #[cold]
    pub(super) fn save_object(&mut self, at: Address, entry: &mut EntryBox) {
        if self.find_whole(at, entry.borrow().key()).is_some() {
            return;
        }
        let old = match entry.object_mut().and_then(trailed).map(Trailed::open_trails) {
            Some(None) => return,
            Some(Some(rest)) => {
                self.add(rest);
                OldState::Trails(self.inverses.len() - 1)
            }
            None => copy_of(entry),
        };
        self.push(at, entry.borrow().key(), old);
    }

    /// Saves the length of a string, and what it has of these ranges.
    #[cold]
    pub(super) fn save_bytes(
        &mut self,
        at: Address,
        key: &[u8],
        old: &[u8],
        ranges: impl Iterator<Item = Range<usize>>,
    ) {
        let copy = |Range { start, end }| Some((start, old.get(start..old.len().min(end))?.to_vec()));
        self.save(at, key, || OldState::Bytes(old.len(), ranges.filter_map(copy).collect()));
    }

    /// Notes the unused capacity of a string that has changed. It had `old_bytes` of that.
    pub(super) fn note_spare(&mut self, old_bytes: usize, string: &Vec<u8>) {
        self.spare_bytes += (string.capacity() - string.len()) as i64 - old_bytes as i64;
    }

    pub(super) fn save_expiry(&mut self, at: Address, key: &[u8], old_ms: Option<i64>) {
        self.save(at, key, || OldState::Expiry(old_ms));
    }

    /// Takes over the value of an entry that is about to get another one.
    pub(super) fn save_replaced(&mut self, at: Address, entry: &mut EntryBox, disposal: Disposal) {
        if self.find_whole(at, entry.borrow().key()).is_none() {
            let object = entry.take_object();
            let entry = entry.borrow();
            let old = match object.map(NewValue::Object) {
                Some(value) => EntryBox::new(entry.key(), value, false, entry.expiry(), entry.access()),
                None => entry.duplicate(entry.key()),
            };
            self.push(at, entry.key(), OldState::Whole(old, disposal));
        }
    }

    /// Takes over an entry that has left its table, or returns it if the log has an older state of its key.
    pub(super) fn save_removed(&mut self, at: Address, entry: EntryBox, disposal: Disposal) -> Option<EntryBox> {
        if !self.save(at, entry.borrow().key(), || OldState::Missing) {
            return Some(entry);
        }
        self.steps.last_mut()?.old = OldState::Whole(entry, disposal);
        None
    }

    /// Notes that an entry has left its table, and is about to be put under another key.
    #[cold]
    pub(super) fn save_moved(&mut self, at: Address, key: &[u8]) {
        self.is_moving = self.save(at, key, || OldState::MovedOut);
    }

    /// Notes that a key is about to be created.
    pub(super) fn save_missing(&mut self, at: Address, key: &[u8]) {
        if !std::mem::take(&mut self.is_moving) {
            self.save(at, key, || OldState::Missing);
            return;
        }
        // The value must go back as it has come, so its changes need steps again.
        let older = self.find_whole(at, key);
        if let Ok(found) = self.whole.find_entry(at.hash, |index| Some(*index) == older) {
            found.remove();
        }
        self.push(at, key, OldState::MovedIn);
    }

    /// Adds a step and returns true, unless an earlier one restores the whole key.
    fn save(&mut self, at: Address, key: &[u8], old: impl FnOnce() -> OldState) -> bool {
        self.find_whole(at, key).is_none().then(|| self.push(at, key, old())).is_some()
    }

    fn find_whole(&self, at: Address, key: &[u8]) -> Option<usize> {
        let is_for_key = |step: &Step| step.at.db == at.db && self.keys[step.key.clone()] == *key;
        self.whole.find(at.hash, |index| is_for_key(&self.steps[*index])).copied()
    }

    fn push(&mut self, at: Address, key: &[u8], old: OldState) {
        let _scope = Account::Work.enter();
        let UndoLog { steps, whole, keys, .. } = self;
        if matches!(old, OldState::Missing | OldState::Whole(..)) {
            whole.insert_unique(at.hash, steps.len(), |index| steps[*index].at.hash);
        }
        steps.push(Step { at, key: keys.len()..keys.len() + key.len(), old });
        keys.extend_from_slice(key);
    }

    fn clear(&mut self) {
        self.whole.clear();
        self.keys.clear();
        self.inverses.clear();
        if self.steps.capacity().max(self.inverses.capacity()).max(self.keys.capacity() / ELEMENT_BYTES)
            > KEPT_STEPS_COUNT
        {
            *self = UndoLog::default();
        }
    }
}

/// Opens a log that may copy `room_bytes` of elements. [`commit`] or [`roll_back`] must follow before the keyspace does any
/// background work. Returns false if the keyspace has another recorder.
pub fn begin(keyspace: &mut Keyspace, mut log: Box<UndoLog>, room_bytes: usize) -> bool {
    log.stats = keyspace.stats;
    log.room = Room(Some(room_bytes));
    log.spare_bytes = 0;
    keyspace.recorder.is_none() && keyspace.recorder.replace(Recorder::Undo(log)).is_none()
}

/// Whether a change was left out for lack of room. The open log must be rolled back then.
#[inline]
pub fn has_overflowed(keyspace: &Keyspace) -> bool {
    matches!(&keyspace.recorder, Some(Recorder::Undo(log)) if log.room.is_exceeded())
}

/// By how many bytes the unused capacity of large strings has grown while the log was open. It is no cost of the log.
#[inline]
pub fn spare_bytes(keyspace: &Keyspace) -> i64 {
    if let Some(Recorder::Undo(log)) = &keyspace.recorder { log.spare_bytes } else { 0 }
}

/// Keeps the changes, frees the old states, and returns the closed log. `None` if none is open.
pub fn commit(keyspace: &mut Keyspace) -> Option<Box<UndoLog>> {
    let mut log = take_log(keyspace)?;
    for Step { at, key, old } in log.steps.drain(..) {
        match old {
            OldState::Whole(mut entry, disposal) => {
                close_trails(entry.object_mut(), Ending::Commit);
                keyspace.garbage.dispose_entry(entry, disposal);
            }
            OldState::Trails(_) | OldState::MovedIn => {
                let table = keyspace.databases[at.db].table_mut(at.slot.index());
                let object = table.and_then(|table| table.object_mut(table.find(at.hash, &log.keys[key])?));
                close_trails(object, Ending::Commit);
            }
            _ => {}
        }
    }
    log.clear();
    Some(log)
}

/// Restores all changed keys and the keyspace's counters, drops its notes, and returns the closed log. `None` if none is open.
pub fn roll_back(keyspace: &mut Keyspace) -> Option<Box<UndoLog>> {
    let _scope = Account::Data.enter();
    let mut log = take_log(keyspace)?;
    let mut moved = None;
    for Step { at: at @ Address { db, slot, hash }, key, old } in log.steps.drain(..).rev() {
        let key = Key { bytes: &log.keys[key], slot };
        let found = keyspace.databases[db].table(slot.index()).and_then(|table| table.find(hash, key.bytes));
        let place = || found.expect("the later steps have brought the key back");
        // Search indexes and migrations must look at the key again.
        keyspace.changed(db, key, 0);
        super::search::note_undo(keyspace, db, key);
        match old {
            OldState::Missing | OldState::Whole(..) => {
                found.into_iter().for_each(|place| keyspace.discard(db, slot, place, Disposal::Background));
                if let OldState::Whole(entry, _) = old {
                    keyspace.put_in(db, slot, hash, entry);
                }
            }
            OldState::Expiry(ms) => keyspace.databases[db].edit(slot.index(), |table| table.set_expiry(place(), ms)),
            OldState::Bytes(len, parts) => {
                let ranges = parts.iter().map(|(offset, part)| *offset..offset + part.len());
                let ranges = ranges.chain(std::iter::once(len..usize::MAX));
                Entry::new(keyspace, db, key, hash, Some(place())).update_ranges(ranges, |bytes| {
                    bytes.resize(len, 0);
                    parts.iter().for_each(|(offset, part)| bytes[*offset..][..part.len()].copy_from_slice(part));
                    ((), true)
                });
            }
            OldState::Elements(first) | OldState::Trails(first) => restore(keyspace, at, place(), |object| {
                close_trails(matches!(old, OldState::Trails(_)).then_some(&mut *object), Ending::RollBack);
                log.inverses.drain(first..).rev().for_each(|undo| undo(object));
            }),
            OldState::MovedIn => moved = Some(keyspace.cut_out(db, slot, place())),
            OldState::MovedOut => {
                keyspace.put_in(db, slot, hash, moved.take().expect("a taken value is put").rekeyed(key.bytes));
            }
        }
    }
    keyspace.packing.note_news();
    keyspace.take_notes();
    keyspace.stats = log.stats;
    log.clear();
    Some(log)
}

fn take_log(keyspace: &mut Keyspace) -> Option<Box<UndoLog>> {
    let recorder = keyspace.recorder.take_if(|recorder| matches!(recorder, Recorder::Undo(_)));
    if let Some(Recorder::Undo(log)) = recorder { Some(log) } else { None }
}

/// Changes a collection in any way, also its labels or the expiries of its fields.
fn restore(keyspace: &mut Keyspace, at: Address, place: EntryPlace, change: impl FnOnce(&mut Object)) {
    keyspace.databases[at.db].edit(at.slot.index(), |table| {
        table.uncount_rare(place);
        table.with_entry(place, |entry| {
            keyspace.packing.unpack_if(entry, |_| true);
            entry.edit(change).expect("only collections have inverses");
        });
        table.count_rare(place);
    });
}

fn trailed(object: &mut Object) -> Option<&mut (dyn Trailed + 'static)> {
    match object {
        Object::Stream(stream) => Some(stream),
        Object::Module(ModuleValue::Array(array)) => Some(&mut **array),
        Object::Module(ModuleValue::TimeSeries(series)) if series.has_trails() => Some(&mut **series),
        Object::Module(ModuleValue::Bloom(filter)) => Some(filter),
        Object::Module(ModuleValue::Cuckoo(filter)) => Some(filter),
        Object::Module(ModuleValue::CountMin(sketch)) => Some(sketch),
        Object::Module(ModuleValue::TopK(sketch)) => Some(&mut **sketch),
        Object::Module(ModuleValue::VectorSet(set)) => Some(&mut **set),
        Object::Module(ModuleValue::Suggestions(all)) => Some(&mut **all),
        _ => None,
    }
}

fn close_trails(object: Option<&mut Object>, ending: Ending) {
    object.and_then(trailed).into_iter().for_each(|value| value.close_trails(ending));
}

fn copy_of(entry: &EntryBox) -> OldState {
    OldState::Whole(entry.borrow().duplicate(entry.borrow().key()), Disposal::Now)
}
