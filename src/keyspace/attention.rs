//! What becomes of keys, noted for those who care: clients that wait for a key, watch it or keep a copy of it, and
//! subscribers of keyspace events.
//!
//! The command layer says which keys it wants to hear of ([`super::Keyspace::mark`]) and which other notes
//! ([`super::Keyspace::set_notes`]), and takes the notes after each command. While nobody cares a change costs one test of a
//! flag here, one with marks somewhere a look-up in the table of marks.

use super::readers::Readers;
use super::{Key, KeyMap};
use crate::base::account::Account;

use crate::base::slot::Slot;
use crate::search::delta::Delta;

/// Something that happened to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    pub db: usize,
    pub key: Box<[u8]>,
    pub what: Happening,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Happening {
    /// Value or expiry changed, or the key came or went; noted for keys that are marked or have readers.
    Changed,
    /// The key went because its time had come.
    Expired,
    /// Expired fields of a hash were removed, and with the last one the key. `is_recorded`: the journal has the removal.
    FieldsExpired { fields: Box<[Box<[u8]>]>, is_key_gone: bool, is_recorded: bool },
    /// The key was looked up for reading and is not there.
    Missed,
    /// The key is new.
    Created,
    /// The whole value was replaced.
    Overwritten { has_other_type: bool },
    /// A command has done this to the key. `class` is a constant of `NotifyFlags`.
    Event { class: u32, event: &'static str },
    /// A command has done this to fields of a hash. `fields` is empty if no channel names them.
    FieldEvent { event: &'static str, fields: Box<[Box<[u8]>]> },
    /// The value is the same, but clients that wait for the key may get another answer now.
    Stirred,
    /// An expired key was flushed or swapped. That is no change, but its readers have not heard of the expiry yet.
    Lapsed,
}

/// Which happenings are noted whatever the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NotesWanted {
    /// Every change of every key (clients that track key prefixes).
    pub changed: bool,
    /// The same, so that each value is packed right after its change (`PackMode::CompressAll`).
    pub packs_changed: bool,
    pub expired: bool,
    pub missed: bool,
    pub created: bool,
    pub overwritten: bool,
}

/// The notes of one core.
#[derive(Default)]
pub(super) struct Attention {
    /// How often each key was marked.
    marks: KeyMap<u32>,
    readers: Readers,
    wanted: NotesWanted,
    /// Something is marked or has readers, or every change is wanted, or there are search indexes.
    notes_changes: bool,
    notes: Vec<Note>,
    /// What the search indexes lack of database 0.
    pub delta: Option<Box<Delta>>,
}

impl Attention {
    /// Changes the marks of keys.
    pub fn change_marks<R>(&mut self, change: impl FnOnce(&mut KeyMap<u32>) -> R) -> R {
        let result = change(&mut self.marks);
        self.renew_flag();
        result
    }

    pub fn mark(&mut self, db: usize, key: Key<'_>) {
        self.change_marks(|marks| *marks.get_or_default(db, key) += 1);
    }

    /// Takes one mark back.
    pub fn unmark(&mut self, db: usize, key: Key<'_>) {
        self.marks.remove_if(db, key, |count| {
            *count -= 1;
            *count == 0
        });
        self.renew_flag();
    }

    fn renew_flag(&mut self) {
        let has_indexes = self.delta.as_ref().is_some_and(|delta| !delta.is_unused());
        self.notes_changes = self.wanted.changed
            || self.wanted.packs_changed
            || !self.marks.is_empty()
            || self.readers.keys_count() > 0
            || has_indexes;
    }

    /// Puts the delta back after an index may have been created or dropped.
    pub fn set_delta(&mut self, delta: Box<Delta>) {
        self.delta = Some(delta);
        self.renew_flag();
    }

    #[inline]
    pub fn readers(&self) -> &Readers {
        &self.readers
    }

    pub fn change_readers<R>(&mut self, change: impl FnOnce(&mut Readers) -> R) -> R {
        let result = change(&mut self.readers);
        self.renew_flag();
        result
    }

    /// The keys of a database that are marked or have readers: at least those of `slot`. A key with both comes twice.
    pub fn marked(&self, db: usize, slot: Option<Slot>) -> Vec<Box<[u8]>> {
        let marked = self.marks.keys().filter(|(own, _)| *own == db).map(|(_, key)| key);
        marked.chain(self.readers.keys(db, slot)).map(Box::from).collect()
    }

    pub fn set_wanted(&mut self, wanted: NotesWanted) {
        self.wanted = wanted;
        self.renew_flag();
    }

    pub fn wanted(&self) -> NotesWanted {
        self.wanted
    }

    /// Whether changes are noted at all: the hash of the key is worth computing.
    #[inline]
    pub fn notes_changes(&self) -> bool {
        self.notes_changes
    }

    #[cold]
    pub fn note_change(&mut self, db: usize, key: Key<'_>, hash: u64) {
        let _scope = Account::Work.enter();
        let wants_all = self.wanted.changed || self.wanted.packs_changed;
        if wants_all || self.marks.get_mut(db, key).is_some() || self.readers.contains(db, key, hash) {
            self.note(db, key.bytes, Happening::Changed);
        }
    }

    #[cold]
    pub fn note(&mut self, db: usize, key: &[u8], what: Happening) {
        let _scope = Account::Work.enter();
        self.notes.push(Note { db, key: key.into(), what });
    }

    #[inline]
    pub fn has_notes(&self) -> bool {
        !self.notes.is_empty()
    }

    pub fn notes_mut(&mut self) -> &mut [Note] {
        &mut self.notes
    }

    /// Moves the notes of `other` behind these.
    pub fn take_notes_of(&mut self, other: &mut Attention) {
        if other.has_notes() {
            self.notes.append(&mut other.notes);
        }
    }

    pub fn take(&mut self) -> Vec<Note> {
        std::mem::take(&mut self.notes)
    }
}
