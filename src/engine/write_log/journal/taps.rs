//! Taps: copies of the journal's commands for the target of a slot migration.
//!
//! A tap gets the commands whose keys are in its slots. The target shows the slots only when it has all of their data,
//! so a tap needs no MULTI and EXEC.

use bytes::Bytes;

use super::kept_commands::KeptCommands;
use super::large_values::buffer_of;
use super::{Journal, write_select};
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet, key_slot};
use crate::engine::keys;
use crate::engine::spec::Keys;
use crate::engine::table::table;
use crate::resp::{ArgsBuf, write_head, write_length, write_word};

/// What goes to another node with some slots.
pub struct Tap {
    /// The migration that it belongs to.
    pub job: HexId,
    /// What changes in these slots is written to `output`. Others may be written there by whoever owns the tap.
    pub slots: Box<SlotSet>,
    pub output: TapOutput,
    /// For the large values of the slot that is being walked through.
    pub kept: KeptCommands,
}

/// Commands for another node. What several cores take from theirs shares one connection, so each part begins and ends in
/// database 0.
#[derive(Default)]
pub struct TapOutput {
    bytes: Vec<u8>,
    shared: Vec<SharedArgument>,
    /// The database that is selected at the end of `bytes`.
    db: usize,
}

/// A large argument that stays in the buffer in which it has arrived.
pub struct SharedArgument {
    /// It belongs before the byte at this offset of the other output.
    pub offset: usize,
    pub bytes: Bytes,
}

/// The end of a tap's output at some moment.
#[derive(Clone, Copy)]
pub(super) struct TapMark {
    len_bytes: usize,
    db: usize,
}

impl TapOutput {
    pub(super) fn mark(&self) -> TapMark {
        TapMark { len_bytes: self.bytes.len(), db: self.db }
    }

    /// Drops the commands behind a mark.
    pub(super) fn truncate_to(&mut self, mark: TapMark) {
        self.bytes.truncate(mark.len_bytes);
        self.shared.retain(|argument| argument.offset < mark.len_bytes);
        self.db = mark.db;
    }

    /// The buffer, for commands in this database.
    pub fn in_database(&mut self, db: usize) -> &mut Vec<u8> {
        if std::mem::replace(&mut self.db, db) != db {
            write_select(&mut self.bytes, db);
        }
        &mut self.bytes
    }

    /// Appends a command. Words that are one of `buffers` are not copied.
    fn write_command(&mut self, db: usize, words: &[&[u8]], buffers: &[Bytes]) {
        write_head(self.in_database(db), words.len());
        let mut rest = buffers.iter();
        for word in words {
            match buffer_of(word, &mut rest) {
                Some(buffer) => {
                    write_length(&mut self.bytes, word.len());
                    self.shared.push(SharedArgument { offset: self.bytes.len(), bytes: buffer.clone() });
                    self.bytes.extend_from_slice(b"\r\n");
                }
                None => write_word(&mut self.bytes, [*word].into_iter()),
            }
        }
    }

    /// The length without the shared arguments.
    pub fn len_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub fn has_shared_arguments(&self) -> bool {
        !self.shared.is_empty()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    /// Takes all commands, and the arguments that belong between their bytes.
    pub fn take(&mut self) -> (Vec<u8>, Vec<SharedArgument>) {
        (std::mem::take(self.in_database(0)), std::mem::take(&mut self.shared))
    }
}

impl Journal {
    /// Begins or ends what goes to another node, through `Core::set_tap`.
    pub(in crate::engine) fn tap(&mut self, job: HexId, on: bool) {
        self.taps.retain(|tap| tap.job != job);
        if on {
            self.taps.push(Tap {
                job,
                slots: Box::default(),
                output: TapOutput::default(),
                kept: KeptCommands::default(),
            });
        }
    }

    #[inline]
    pub(in crate::engine) fn has_taps(&self) -> bool {
        self.taps.len() | self.borrowed_taps.len() != 0
    }

    pub(super) fn all_taps(&mut self) -> impl Iterator<Item = &mut Tap> {
        self.taps.iter_mut().chain(&mut self.borrowed_taps)
    }

    /// The tap of a migration.
    pub fn tap_of(&mut self, job: &HexId) -> Option<&mut Tap> {
        self.taps.iter_mut().find(|tap| tap.job == *job)
    }

    /// Gives a command to the taps of its slot.
    pub(in crate::engine) fn tap_words<'a>(&mut self, db: u16, words: impl Iterator<Item = &'a [u8]>) {
        if self.has_taps() {
            feed(self.all_taps(), db, &words.collect::<Vec<_>>(), &[]);
        }
    }
}

/// Gives a command to those of `taps` that have its slot. Words that are one of `buffers` are not copied.
pub(super) fn feed<'a>(taps: impl Iterator<Item = &'a mut Tap>, db: u16, words: &[&[u8]], buffers: &[Bytes]) {
    let slot = slot_of(words);
    for tap in taps {
        tap.kept.note(usize::from(db), words);
        if slot.is_some_and(|slot| tap.slots.contains(slot)) {
            tap.output.write_command(usize::from(db), words, buffers);
        }
    }
}

/// The slot of the keys of a recorded command: in a cluster they have one.
pub(super) fn slot_of(words: &[&[u8]]) -> Option<Slot> {
    let command = table().find_recorded(words.first()?, words.get(1).copied())?;
    let at = match command.spec().keys {
        Keys::None | Keys::SlotNumber(_) => return None,
        Keys::At(at, _) | Keys::Pair(at, ..) | Keys::Into(at, _) => at,
        Keys::Range { first, .. } => first,
        _ => keys::indexes(command.spec(), &words.iter().copied().collect::<ArgsBuf>().as_args()).ok()?.next()?,
    };
    words.get(at).map(|key| key_slot(key))
}
