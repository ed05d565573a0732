//! Cold values in less memory.
//!
//! With `value-compression`, a value is *packed*: written as one run of bytes (`form`), compressed with a dictionary
//! (`compressor`, `dictionary`), and stored inside its entry. Any other value is *plain*.
//!
//! - `recent` lists the values that writes have left plain, and `walk` finds all others. Their callers give them the time.
//! - A read gets a plain copy that lives until the keyspace is next used (`unpacker`, `copies`). So reading adds no memory.
//! - A value becomes plain again when a command changes it in place, or when it is read often.
//! - `turnover` spares a full cache the compression of values that nobody reads.
//! - `refit` makes data fit again that have lost their dictionaries.
//! - `estimate` tells what compression would save on a sample.
//!
//! Only entries are data (`base::account`). Copies, queues, samples and dictionaries are work.
//!
//! Packing is no change of a key: it counts nothing, notes nothing and leaves the access word. Packed bytes never leave the
//! process, and nothing outside of the keyspace sees them.

mod compressor;
mod copies;
mod dictionary;
mod estimate;
mod form;
mod patience;
mod queue;
mod recent;
mod refit;
mod turnover;
mod unpacker;
mod walk;

#[cfg(test)]
mod tests;

use compressor::Compressor;
pub(super) use dictionary::Origin;
use dictionary::Origins;
pub use dictionary::{Encoder, Sample};
pub use estimate::{Footprint, compressible_bytes, estimate};
pub(super) use form::PackedValue;
use form::{Form, Unpacked};
pub(super) use queue::KeyAddress;
pub use recent::Budget;
pub(super) use recent::note_use;
pub(super) use unpacker::Unpacker;
pub use walk::{Packer, Progress};

use super::entry::{EntryBox, EntryRef, Stored, packed_entry_bytes};
use super::garbage::entry_bytes;
use super::table::{EntryPlace, SlotTable};
use super::{Key, Keyspace, Object, Value, ValueKind};
use crate::base::account::Account;
use crate::base::clock::UnixMillis;
use crate::base::immutable::Immutable;

/// Values with this many bytes or more are never compressed: that would take longer than a request should wait.
pub const VALUE_BYTES_MAX: usize = 64 << 10;
/// About the most that the copies of one command take at a time.
const HELD_BYTES_MAX: usize = 1 << 20;
/// Shorter values cannot pay for the 16 bytes that a compressed one needs beside its content.
const COMPRESSED_BYTES_MIN: usize = 48;
/// Compression must save at least this fraction of an entry's memory.
const SAVING_DIVISOR: usize = 10;

/// Which values are packed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PackMode {
    #[default]
    Off,
    /// Cold values, where that saves memory.
    Compress,
    /// For tests: each value is compressed right after its change, even if it grows, and reads never make it plain.
    CompressAll,
}

/// What the directives say about packing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PackSettings {
    pub mode: PackMode,
    /// The size of a complete sample for training.
    pub sample_bytes: usize,
}

/// How often something was done since the last CONFIG RESETSTAT, and how long all of that took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Effort {
    pub count: u64,
    pub time_ns: u64,
}

impl Effort {
    pub fn plus(self, other: Effort) -> Effort {
        Effort { count: self.count + other.count, time_ns: self.time_ns + other.time_ns }
    }

    /// One action that took so long.
    pub fn once(time_ns: u64) -> Effort {
        Effort { count: 1, time_ns }
    }
}

/// What INFO shows. A value counts on the core that has compressed it, so only the sum of all cores is exact.
#[derive(Clone, Debug, Default)]
pub struct PackStats {
    pub compressed_count: u64,
    /// How much more memory the compressed values would take without compression.
    pub saved_bytes: u64,
    /// The address and the memory of each dictionary in use.
    pub dictionaries: Vec<(usize, u64)>,
    /// Whether a pass of the walk is under way, or due.
    pub has_work: bool,
    /// Attempts, also those that have saved nothing.
    pub compressions: Effort,
    pub decompressions: Effort,
    pub trainings: Effort,
}

impl PackStats {
    pub fn dictionaries_bytes(&self) -> u64 {
        self.dictionaries.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Adds the figures of another core. Its efforts are left out unless `with_efforts` is set.
    pub fn add(&mut self, other: &PackStats, with_efforts: bool) {
        self.compressed_count += other.compressed_count;
        self.saved_bytes += other.saved_bytes;
        self.dictionaries.extend(&other.dictionaries);
        self.dictionaries.sort_unstable();
        self.dictionaries.dedup();
        self.has_work |= other.has_work;
        if with_efforts {
            self.compressions = self.compressions.plus(other.compressions);
            self.decompressions = self.decompressions.plus(other.decompressions);
            self.trainings = self.trainings.plus(other.trainings);
        }
    }
}

/// How much more memory an entry would take with a plain value.
pub(super) fn saved_bytes(entry: EntryRef<'_>) -> usize {
    if let Stored::Packed(packed) = entry.stored() { packed.origin.saved_bytes } else { 0 }
}

/// Whether a command must read these keys one at a time, because the copies of their values would take too much memory.
#[inline]
pub fn are_too_large_to_hold(keyspace: &Keyspace, db: usize, keys: &[Key<'_>]) -> bool {
    let copy_bytes = |key: &Key<'_>| match keyspace.live_entry(db, *key).map(EntryRef::stored) {
        Some(Stored::Packed(packed)) => packed.body.len() + packed.origin.saved_bytes,
        _ => 0,
    };
    keys.len() > HELD_BYTES_MAX / VALUE_BYTES_MAX
        && keyspace.packing.has_ever_compressed
        && keys.iter().map(copy_bytes).sum::<usize>() > HELD_BYTES_MAX
}

/// The number of elements of a key's value, if that is a packed collection of this kind. This is no use of the key.
#[inline]
pub fn packed_len(keyspace: &Keyspace, db: usize, key: Key<'_>, kind: ValueKind) -> Option<u16> {
    if !keyspace.packing.has_ever_compressed {
        return None;
    }
    match keyspace.live_entry(db, key)?.stored() {
        Stored::Packed(packed) if packed.kind() == kind => packed.collection_len(),
        _ => None,
    }
}

/// One keyspace's state of packing.
#[derive(Default)]
pub struct Packing {
    settings: PackSettings,
    pub(super) unpacker: Unpacker,
    /// Exists from the first attempt to compress until all keys have gone, or compression is off and no value has it.
    compressor: Option<Box<Compressor>>,
    origins: Origins,
    walks: walk::Walks,
    recent: recent::RecentKeys,
    turnover: turnover::Turnover,
    refit: refit::Refit,
    has_ever_compressed: bool,
    /// 1 to 3. It changes with the dictionary, so that values which did not shrink get another attempt.
    generation: u8,
    compressions: Effort,
    trainings: Effort,
    /// The body of the value that is being packed.
    body: Vec<u8>,
}

impl Packing {
    pub fn configure(&mut self, settings: PackSettings) {
        self.has_ever_compressed |= settings.mode >= PackMode::Compress;
        if std::mem::replace(&mut self.settings, settings).mode != settings.mode {
            self.recent.clear();
            self.note_news();
            self.forget_sweeps();
        }
    }

    /// The bytes of the values that are kept to train a dictionary.
    pub fn sample_bytes(&self) -> usize {
        self.compressor.as_ref().map_or(0, |compressor| compressor.sample_bytes())
    }

    #[inline]
    pub fn compresses(&self) -> bool {
        self.settings.mode >= PackMode::Compress
    }

    /// Whether `value-compression` decides what is packed.
    #[inline]
    fn is_routine(&self) -> bool {
        self.settings.mode == PackMode::Compress
    }

    /// Whether values are compressed to make room. That outlasts the directive while any value is compressed.
    #[inline]
    pub fn has_compression(&self) -> bool {
        self.has_ever_compressed && (self.compresses() || self.compressor.is_some())
    }

    /// Notes that there may be values to pack which only a walk finds.
    #[inline]
    pub fn note_news(&mut self) {
        self.walks.note_news();
    }

    /// Notes that keys have changed. That can make other values fit for compression, as when one of two keys with the same
    /// buffer is removed. A pass finds them in time.
    pub fn note_changes(&mut self) {
        if self.compresses() {
            self.walks.note_pass_news();
        }
    }

    /// Whether a pass of the walk is under way, or could find something. A cache that evicts needs none: it sweeps.
    pub fn has_work(&self) -> bool {
        self.is_routine() && !self.turnover.is_evicting() && self.walks.has_pass_work()
    }

    /// Whether [`Packing::end_turn`] has anything to do.
    #[inline]
    pub fn has_copies(&self) -> bool {
        self.unpacker.has_copies()
    }

    /// Frees the copies that reads have made.
    pub fn end_turn(&mut self) {
        self.unpacker.clear();
    }

    /// Returns a sample if it is time to train a dictionary. With `is_quiet`, no more values are expected soon, and a part
    /// of a sample will do.
    pub fn take_sample(&mut self, is_quiet: bool) -> Option<Sample> {
        let is_wanted = self.compresses() && self.refit != refit::Refit::Awaited;
        self.compressor.as_mut().filter(|_| is_wanted)?.take_sample(is_quiet)
    }

    /// Compresses with this dictionary from now on.
    pub fn adopt(&mut self, encoder: Encoder) {
        self.keep_dictionary();
        if self.compresses() {
            self.origins.retire();
            self.compressor.get_or_insert_default().adopt(encoder);
            self.generation = self.generation() % 3 + 1;
            self.note_news();
            self.forget_sweeps();
        }
    }

    /// Notes that a training has ended without a new dictionary.
    pub fn keep_dictionary(&mut self) {
        self.compressor.iter_mut().for_each(|compressor| compressor.keep_dictionary());
    }

    /// Drops the sample and the current dictionary, which have parts of the values, and the list of recent keys. A
    /// dictionary stays in memory while a value needs it.
    pub fn forget_dictionary(&mut self) {
        self.compressor = None;
        self.turnover = turnover::Turnover::default();
        self.recent.clear();
        self.origins.retire();
        self.unpacker.forget_last();
        self.body = Vec::new();
    }

    /// Frees the dictionaries that no value needs any more. Unless the node has room, the one in use stays, because
    /// values that have become plain may need it again.
    pub fn free_unused(&mut self) {
        let has_room = self.recent.budget.room_bytes > 0;
        self.origins.free_unused();
        self.unpacker.forget_last();
        if has_room && !self.compresses() && self.compressor.is_some() && self.stats().compressed_count == 0 {
            self.forget_dictionary();
        }
    }

    /// Counts the training of a dictionary.
    pub fn note_training(&mut self, time_ns: u64) {
        self.trainings = self.trainings.plus(Effort::once(time_ns));
    }

    /// How many values this keyspace has tried to compress.
    pub fn compressions_count(&self) -> u64 {
        self.compressions.count
    }

    pub fn stats(&self) -> PackStats {
        let mut stats = PackStats {
            has_work: self.has_work(),
            compressions: self.compressions,
            decompressions: self.unpacker.effort(),
            trainings: self.trainings,
            ..PackStats::default()
        };
        self.origins.count(&mut stats);
        stats
    }

    pub fn reset_stats(&mut self) {
        self.compressions = Effort::default();
        self.trainings = Effort::default();
        self.unpacker.reset_effort();
    }

    fn has_dictionary(&self) -> bool {
        self.compressor.as_ref().is_some_and(|compressor| !compressor.is_waiting())
    }

    /// Whether this value may be compressed. After compression is turned off, that is still true of those that have been,
    /// if memory is short. Else a command that has only made them plain could cost keys.
    #[inline]
    fn may_compress(&self, entry: EntryRef<'_>, is_urgent: bool) -> bool {
        self.compresses() || is_urgent && entry.was_packed() && self.compressor.is_some()
    }

    fn generation(&self) -> u8 {
        self.generation.max(1)
    }

    /// Returns the value of a packed entry for a command that reads it. If the read counts as a use, at the time `used_at`,
    /// the value may become plain.
    #[inline(never)]
    pub(super) fn read<'a>(
        &'a mut self,
        table: &'a mut SlotTable,
        place: EntryPlace,
        used_at: Option<UnixMillis>,
        address_of: &dyn Fn(&[u8]) -> KeyAddress,
    ) -> Value<'a> {
        self.unpacker.clear();
        if let Some(now) = used_at.filter(|_| self.settings.mode != PackMode::CompressAll) {
            table.with_entry(place, |entry| {
                let is_hot = entry.body_header_mut().is_some_and(|header| form::count_read(header, now));
                if self.promotes(entry.borrow(), is_hot)
                    && let Stored::Packed(packed) = entry.borrow().stored()
                {
                    let _scope = Account::Data.enter();
                    self.unpacker.unpack(packed).store(entry);
                    self.note_plain(address_of(entry.borrow().key()), entry.borrow());
                }
            });
        }
        self.unpacker.value(table.entry(place))
    }

    /// Makes the value of an entry plain, if it is packed and `is_wanted` for its collection. Returns true if it has.
    #[inline(never)]
    pub(super) fn unpack_if(&self, entry: &mut EntryBox, is_wanted: fn(&Object) -> bool) -> bool {
        let Stored::Packed(packed) = entry.borrow().stored() else { return false };
        let _scope = Account::Data.enter();
        let copy = self.unpacker.unpack(packed);
        let is_wanted = matches!(&copy, Unpacked::Object(object) if is_wanted(object));
        if is_wanted {
            copy.store(entry);
        }
        is_wanted
    }

    /// Packs a value that has just been loaded, if the node compresses.
    #[inline]
    pub(super) fn loaded(&mut self, entry: &mut EntryBox) {
        if self.is_candidate(entry.borrow(), false) {
            let freed_bytes = self.pack(entry);
            self.count_misfit(freed_bytes);
        }
    }

    /// Whether an attempt to pack this value may succeed. Does not read its content.
    #[inline]
    fn is_candidate(&self, entry: EntryRef<'_>, is_urgent: bool) -> bool {
        self.is_candidate_unless_shared(entry, is_urgent)
            && (self.settings.mode == PackMode::CompressAll || !form::is_shared(entry))
    }

    #[inline]
    fn is_candidate_unless_shared(&self, entry: EntryRef<'_>, is_urgent: bool) -> bool {
        if !self.may_compress(entry, is_urgent) || entry.tried() == self.generation() {
            return false;
        }
        match entry.stored() {
            Stored::Plain(value) => Form::of(value).is_some_and(|(_, bytes)| self.is_long_enough(bytes)),
            Stored::Inline(inline) => {
                Form::of(inline.view().value()).is_some_and(|(_, bytes)| self.is_long_enough(bytes))
            }
            Stored::Packed(packed) => {
                self.compressor.as_ref().is_some_and(|own| own.supersedes(&packed.origin.dictionary))
            }
        }
    }

    fn is_long_enough(&self, content_bytes: usize) -> bool {
        content_bytes >= COMPRESSED_BYTES_MIN || self.settings.mode == PackMode::CompressAll
    }

    /// Compresses the value of a candidate, if that saves enough. Returns the bytes that this has freed.
    #[inline(never)]
    fn pack(&mut self, entry: &mut EntryBox) -> usize {
        let _scope = Account::Work.enter();
        let mut body = std::mem::take(&mut self.body);
        body.clear();
        let saved_bytes = match entry.borrow().stored() {
            Stored::Plain(value) => form::write_body(value, &mut body).map(|_| 0),
            Stored::Inline(inline) => form::write_body(inline.view().value(), &mut body).map(|_| 0),
            Stored::Packed(packed) => {
                self.unpacker.write_body(packed, &mut body);
                Some(packed.origin.saved_bytes)
            }
        };
        let freed_bytes = match saved_bytes.filter(|_| self.is_long_enough(form::content_of(&body).len())) {
            Some(saved_bytes) => self.compress(entry, &body, saved_bytes),
            None => {
                entry.set_tried(self.generation());
                0
            }
        };
        self.body = body;
        freed_bytes
    }

    /// Stores the compressed `body` in an entry that saves `saved_bytes` so far, and returns the bytes that this has freed.
    /// If that would save too little, it marks the entry as tried.
    fn compress(&mut self, entry: &mut EntryBox, body: &[u8], saved_bytes: usize) -> usize {
        let old_bytes = entry_bytes(entry.borrow()) as usize;
        let uncompressed_bytes = old_bytes + saved_bytes;
        let (is_forced, generation) = (self.settings.mode == PackMode::CompressAll, self.generation());
        let compressor = self.compressor.get_or_insert_default();
        // A node that is full must find the memory for reading already taken.
        self.unpacker.prepare();
        // A dictionary for the values that are compressed once more would replace the one for the new data, and so on for ever.
        let is_new = !entry.borrow().is_packed();
        if is_new {
            compressor.offer(body, self.settings.sample_bytes);
        }
        if is_forced {
            compressor.end_first_sample();
        }
        let Some(compressed) = compressor.compress(body, is_new, &mut self.compressions) else {
            self.walks.note_news();
            return 0;
        };
        let new_bytes = packed_entry_bytes(entry.borrow(), compressed.body.len());
        let pays = new_bytes <= old_bytes && new_bytes <= uncompressed_bytes - uncompressed_bytes / SAVING_DIVISOR;
        if !(pays || is_forced) || compressed.body.len() > usize::from(u16::MAX) {
            entry.set_tried(generation);
            return 0;
        }
        let origin: Immutable<Origin> =
            self.origins.get(compressed.dictionary, uncompressed_bytes.saturating_sub(new_bytes));
        let _scope = Account::Data.enter();
        entry.pack(compressed.body, origin);
        old_bytes.saturating_sub(new_bytes)
    }
}
