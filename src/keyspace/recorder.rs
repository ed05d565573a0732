//! Who records how values change: the undo log of a script, or a migration that sends large values in pieces.
//!
//! The keyspace tells its recorder of each change where that happens, so no command has to describe what it changes.

use std::ops::Range;

use super::entry::EntryBox;
use super::followed::{Changes, Followed};
use super::undo::UndoLog;
use crate::base::slot::Slot;

/// A keyspace has at most one recorder at a time.
pub(super) enum Recorder {
    Undo(Box<UndoLog>),
    Followed(Box<Followed>),
}

/// Where a key belongs.
#[derive(Clone, Copy)]
pub(super) struct Address {
    pub db: usize,
    pub slot: Slot,
    /// The hash of the key.
    pub hash: u64,
}

/// Takes the changes of the elements of one collection.
pub(super) enum Sink<'a> {
    Undo(&'a mut UndoLog),
    Followed(&'a mut Changes),
}

impl Recorder {
    /// Prepares for an [`Edit`](super::Edit) of an entry. `None` if its changes need no record.
    #[cold]
    pub fn before_edit(&mut self, at: Address, entry: &mut EntryBox) -> Option<Sink<'_>> {
        match self {
            Recorder::Undo(log) => log.begin_edit(at, entry).then_some(Sink::Undo(log)),
            Recorder::Followed(all) => all.of(at.db, entry.borrow().key()).map(Sink::Followed),
        }
    }

    /// Records that these ranges of a string are about to be overwritten. The string may also grow.
    #[cold]
    pub fn before_overwrite(
        &mut self,
        at: Address,
        key: &[u8],
        old: &[u8],
        ranges: impl Iterator<Item = Range<usize>> + Clone,
    ) {
        match self {
            Recorder::Undo(log) => log.save_bytes(at, key, old, ranges),
            Recorder::Followed(all) => {
                if let Some(changes) = all.of(at.db, key) {
                    ranges.for_each(|range| changes.note_overwritten(range));
                }
            }
        }
    }

    /// Records that the expiry of a key is about to change.
    #[cold]
    pub fn before_expiry(&mut self, at: Address, key: &[u8], old_ms: Option<i64>) {
        match self {
            Recorder::Undo(log) => log.save_expiry(at, key, old_ms),
            Recorder::Followed(all) => all.of(at.db, key).into_iter().for_each(|changes| changes.expiry = true),
        }
    }

    /// Records that a key is about to be created.
    #[cold]
    pub fn before_creation(&mut self, at: Address, key: &[u8]) {
        match self {
            Recorder::Undo(log) => log.save_missing(at, key),
            Recorder::Followed(all) => all.note_replaced(at.db, key),
        }
    }

    /// Records that an entry is about to get another value. May take the old one out.
    #[cold]
    pub fn before_replacement(&mut self, at: Address, entry: &mut EntryBox, disposal: super::Disposal) {
        match self {
            Recorder::Undo(log) => log.save_replaced(at, entry, disposal),
            Recorder::Followed(all) => all.note_replaced(at.db, entry.borrow().key()),
        }
    }
}
