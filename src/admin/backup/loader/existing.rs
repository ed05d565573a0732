//! Keys that the target has already: they are compared, and then left, replaced or refused. A preview compares all keys.

use super::refusals::conflict;
use super::{CLOCK_MARGIN_S, Loader, Mode};
use crate::admin::Failure;
use crate::admin::arguments::copy::Existing;
use crate::admin::backup::pieces::Words;
use crate::admin::backup::pipeline::Purpose;
use crate::admin::backup::{expiries, fields};
use crate::admin::monitor::text::printable;
use crate::admin::reply::Reply;
use crate::base::number::parse_i64;
use crate::base::slot::key_slot;
use crate::persistence::rdb::payload;

/// For a restore that has found conflicts.
pub const CONFLICT_ADVICE: &str =
    "--cluster-keep-existing leaves what the target has, and --cluster-replace overwrites it";

/// A preview compares its queued keys when they have so many bytes.
const PREVIEW_BYTES_MAX: usize = 256 << 10;
/// The target's values may be much larger than the snapshot's. So the number that is fetched at once starts small, and
/// follows the size of the last ones.
const DUMPS_FIRST: usize = 16;
const DUMPS_MAX: usize = 1024;
const DUMPS_BYTES: usize = 4 << 20;

/// A key of a snapshot, in the words of RESTORE.
#[derive(Clone, Copy)]
pub struct Stored<'a> {
    pub key: &'a [u8],
    /// Milliseconds since the unix epoch, or `0`.
    pub expiry: &'a [u8],
    pub payload: &'a [u8],
}

impl Stored<'_> {
    fn expiry_ms(&self) -> i64 {
        parse_i64(self.expiry).unwrap_or(0)
    }
}

/// What the target has under a key.
#[derive(Clone, Copy)]
pub enum Found {
    Nothing,
    /// The same value and expiry. It stores the expiry as `expiry_ms`, which may be suspended.
    Equal {
        expiry_ms: i64,
    },
    Different,
}

impl Found {
    /// What a reply to PEXPIRETIME tells. `Equal` holds only for the expiry so far.
    pub fn by_expiry(reply: &Reply, wanted_ms: i64) -> Found {
        match *reply {
            Reply::Integer(at_ms @ -1..) if expiries::resumed(at_ms.max(0)) == expiries::resumed(wanted_ms) => {
                Found::Equal { expiry_ms: at_ms.max(0) }
            }
            Reply::Integer(-1..) => Found::Different,
            _ => Found::Nothing,
        }
    }

    /// Adds what a reply of [`crate::admin::backup::pipeline::Pipeline::dump`] tells.
    pub fn and_by_value(self, dump: &Reply, is_equal: impl FnOnce(&[u8]) -> bool) -> Found {
        match dump {
            Reply::Nil => Found::Nothing,
            Reply::Bulk(payload) => {
                if is_equal(payload) {
                    self
                } else {
                    Found::Different
                }
            }
            _ => Found::Different,
        }
    }
}

impl Loader {
    /// Queues a key for a preview.
    pub(super) fn preview(&mut self, stored: Stored<'_>) -> Result<(), Failure> {
        self.previewed.extend(&[stored.key, stored.expiry, stored.payload]);
        if self.previewed.bytes_count() >= PREVIEW_BYTES_MAX { self.compare_previewed() } else { Ok(()) }
    }

    /// Compares the keys that a preview has queued.
    pub(super) fn compare_previewed(&mut self) -> Result<(), Failure> {
        let queued: Words = std::mem::take(&mut self.previewed);
        let words: Vec<&[u8]> = queued.iter().collect();
        let stored = words.as_chunks::<3>().0.iter().map(|&[key, expiry, payload]| Stored { key, expiry, payload });
        self.handle_existing(&stored.collect::<Vec<_>>())
    }

    /// Decides on keys of the selected database that the target has, or in a preview may have.
    pub(super) fn handle_existing(&mut self, keys: &[Stored<'_>]) -> Result<(), Failure> {
        // A restore compares first, so that clients and replicas see no write of a key that is right.
        let found = match self.mode.is_import() && self.options.existing == Existing::Replace {
            true => vec![Found::Different; keys.len()],
            false => self.compare(keys)?,
        };
        keys.iter().zip(found).try_for_each(|(stored, found)| self.decide(*stored, found))
    }

    /// Counts a key that the target has with the same contents.
    pub(super) fn leave_equal(&mut self, key: &[u8], found_ms: i64, wanted_ms: i64) -> Result<(), Failure> {
        self.tally.equal.add_key(self.pipeline.db(), key);
        self.note_not_written(key);
        if found_ms == wanted_ms || self.mode == Mode::Preview || self.options.existing == Existing::Keep {
            return Ok(());
        }
        // Only one side has its expiry suspended.
        let expiry = wanted_ms.to_string();
        self.pipeline.push(key_slot(key), Purpose::Repeatable, &[b"PEXPIREAT", key, expiry.as_bytes()])
    }

    /// Counts a key that the target has with other contents, and that is not replaced.
    ///
    /// # Errors
    /// That is a conflict.
    pub(super) fn leave_different(&mut self, key: &[u8]) -> Result<(), Failure> {
        match (self.mode, self.options.existing) {
            (Mode::Preview, _) | (_, Existing::Keep) => {
                self.tally.differing.add_key(self.pipeline.db(), key);
                self.note_not_written(key);
                Ok(())
            }
            (Mode::Restore, _) => Err(Failure::line(format!(
                "the target has got the key '{}' with other contents during the run, from a client or another file; \
                 {CONFLICT_ADVICE}",
                printable(key)
            ))),
            (Mode::Import | Mode::Follow, _) => Err(conflict("key", key)),
        }
    }

    fn decide(&mut self, stored: Stored<'_>, found: Found) -> Result<(), Failure> {
        let db = self.pipeline.db();
        match found {
            Found::Nothing if self.mode == Mode::Preview => {
                self.tally.lacking.add_key(db, stored.key);
                Ok(())
            }
            // The key has expired or was deleted meanwhile.
            Found::Nothing => self.restore(stored, false),
            // Only one side may have its fields suspended.
            Found::Equal { .. } if self.mode.is_import() && payload::is_hash_with_expiries(stored.payload) => {
                self.tally.equal.add_key(db, stored.key);
                self.restore(stored, true)
            }
            Found::Equal { expiry_ms } => self.leave_equal(stored.key, expiry_ms, stored.expiry_ms()),
            Found::Different if self.options.existing != Existing::Replace => self.leave_different(stored.key),
            // To replace a key with one that has expired would delete it.
            Found::Different if !self.mode.is_import() && self.is_about_to_end(stored) => {
                self.tally.sent -= 1;
                self.tally.expired.add_key(db, stored.key);
                self.note_not_written(stored.key);
                Ok(())
            }
            Found::Different => {
                self.tally.differing.add_key(db, stored.key);
                if self.mode == Mode::Preview { Ok(()) } else { self.restore(stored, true) }
            }
        }
    }

    /// Whether the key, or its last field, may have expired by the time that the target gets it.
    fn is_about_to_end(&self, stored: Stored<'_>) -> bool {
        self.has_expired(stored.expiry_ms())
            || fields::end_ms(stored.payload, &self.decoder).is_some_and(|end_ms| self.has_expired(end_ms))
    }

    /// What the target has under each of these keys. Only values with the right expiry are fetched.
    fn compare(&mut self, keys: &[Stored<'_>]) -> Result<Vec<Found>, Failure> {
        let times = self.pipeline.query("PEXPIRETIME", keys.iter().map(|stored| stored.key))?;
        let mut found: Vec<Found> =
            keys.iter().zip(&times).map(|(stored, time)| Found::by_expiry(time, stored.expiry_ms())).collect();
        let open: Vec<usize> = (0..keys.len()).filter(|at| matches!(found[*at], Found::Equal { .. })).collect();
        let mut rest = open.as_slice();
        let mut count = DUMPS_FIRST;
        while let Some(places @ [_, ..]) = rest.split_off(..count.min(rest.len())) {
            let dumps = self.pipeline.dump(places.iter().map(|at| keys[*at].key))?;
            self.clock.update();
            for (&at, dump) in places.iter().zip(&dumps) {
                found[at] = found[at].and_by_value(dump, |own| self.are_equal(keys[at].payload, own));
            }
            let mean_bytes = dumps.iter().map(|dump| dump.bytes().len()).sum::<usize>() / dumps.len();
            count = (DUMPS_BYTES / mean_bytes.max(1)).clamp(1, DUMPS_MAX.min(count * 8));
        }
        Ok(found)
    }

    fn are_equal(&self, one: &[u8], other: &[u8]) -> bool {
        match payload::is_hash_with_expiries(one) || payload::is_hash_with_expiries(other) {
            true => fields::are_equal([one, other], self.clock.now_ms() + CLOCK_MARGIN_S * 1000, &self.decoder),
            false => self.decoder.are_equal(one, other),
        }
    }
}
