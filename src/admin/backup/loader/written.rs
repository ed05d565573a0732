//! How `restore` verifies its own writes. Clients may add and delete other keys, so a count would prove nothing.
//!
//! The names of the written keys are noted, and the target is asked for them when the notes are full and at the end. So
//! the memory is bounded. `history` notices if the target loses keys after that.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{Loader, Mode};
use crate::admin::Failure;
use crate::admin::backup::pieces::Words;
use crate::admin::backup::sample::Sample;
use crate::admin::reply::Reply;

const NOTES_BYTES_MAX: usize = 8 << 20;
/// About what a note needs besides its key.
const NOTE_BYTES: usize = 64;

#[derive(Clone, Copy)]
struct Note {
    db: u64,
    /// When the key goes by itself, or 0.
    end_ms: i64,
}

/// The keys that were sent since the last verification.
#[derive(Default)]
struct Notes {
    keys: Words,
    /// One for each of `keys`.
    notes: Vec<Note>,
    bytes: usize,
    /// By the hash of database and key: how often it was sent and not written. Two files may have the same key.
    withdrawn: HashMap<u128, u32>,
}

#[derive(Default)]
pub struct WrittenKeys {
    notes: Notes,
    /// Written, and gone before their time.
    missing: Sample,
}

impl WrittenKeys {
    fn add(&mut self, note: Note, key: &[u8]) {
        self.notes.keys.extend(&[key]);
        self.notes.notes.push(note);
        self.notes.bytes += key.len() + NOTE_BYTES;
    }

    fn withdraw(&mut self, db: u64, key: &[u8]) {
        *self.notes.withdrawn.entry(xxh3_128_with_seed(key, db)).or_default() += 1;
    }
}

impl Notes {
    /// The keys that were written, in their order.
    fn written(&mut self) -> Vec<(&[u8], Note)> {
        let is_written = |(key, note): &(&[u8], Note)| match self.withdrawn.get_mut(&xxh3_128_with_seed(key, note.db)) {
            Some(count) if *count > 0 => {
                *count -= 1;
                false
            }
            _ => true,
        };
        self.keys.iter().zip(self.notes.iter().copied()).filter(is_written).collect()
    }
}

impl Loader {
    /// Checks that the target has the keys that a restore has written, unless they have expired.
    ///
    /// # Errors
    /// Those of `check_history`, or keys are missing.
    pub fn verify_writes(&mut self) -> Result<(), Failure> {
        self.look_up_written()?;
        self.check_history()?;
        if self.written.missing.is_empty() {
            return Ok(());
        }
        let missing = self.written.missing.described(["key", "keys"]);
        Err(Failure::Failed(vec![
            format!(
                "the target lacks {missing}, which this run has written; a client's deletion or a loss is the cause"
            ),
            "all other keys are restored; a run with --cluster-keep-existing adds what is missing".to_owned(),
        ]))
    }

    /// Notes a key of the selected database before it is sent. `end_ms` is when it goes by itself, or 0.
    pub(super) fn note_written(&mut self, key: &[u8], end_ms: i64) -> Result<(), Failure> {
        if self.mode == Mode::Restore {
            if self.written.notes.bytes >= NOTES_BYTES_MAX {
                self.look_up_written()?;
            }
            self.written.add(Note { db: self.pipeline.db(), end_ms }, key);
        }
        Ok(())
    }

    /// Notes that a key which was sent has stayed as the target had it. Clients may delete such a key.
    pub(super) fn note_not_written(&mut self, key: &[u8]) {
        if self.mode == Mode::Restore {
            self.written.withdraw(self.pipeline.db(), key);
        }
    }

    /// Settles, asks the target for the noted keys, and forgets them. No large value may be on its way.
    fn look_up_written(&mut self) -> Result<(), Failure> {
        self.settle()?;
        let selected = self.pipeline.db();
        let mut notes = std::mem::take(&mut self.written.notes);
        for keys in notes.written().chunk_by(|(_, one), (_, other)| one.db == other.db) {
            self.pipeline.select(keys[0].1.db)?;
            let replies = self.pipeline.query("EXISTS", keys.iter().map(|(key, _)| *key))?;
            self.clock.update();
            for ((key, note), reply) in keys.iter().zip(replies) {
                if reply != Reply::Integer(1) && !self.has_expired(note.end_ms) {
                    self.written.missing.add_key(note.db, key);
                }
            }
        }
        self.pipeline.select(selected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_counts_as_written_unless_each_of_its_notes_was_withdrawn() {
        let mut written = WrittenKeys::default();
        for (db, key) in [(0, b"a"), (0, b"b"), (1, b"b"), (0, b"a")] {
            written.add(Note { db, end_ms: 0 }, key);
        }
        written.withdraw(0, b"a");
        written.withdraw(0, b"b");
        let found: Vec<_> = written.notes.written().into_iter().map(|(key, note)| (note.db, key[0])).collect();
        assert_eq!(found, [(1, b'b'), (0, b'a')]);
    }
}
