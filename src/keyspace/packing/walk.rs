//! Finds the values to pack, in two walks through all keys that are independent of each other.
//!
//! - A *pass* is routine work. It spares what is in use.
//! - A *sweep* makes room in a node that is above `maxmemory`. It goes on only while room is needed. No key is evicted and no
//!   write refused until a whole sweep has freed little. A *rest* follows then, so that a full cache does not walk all the time.
//!
//! A walk stays valid whatever happens to the keys, although it may then miss a key or see it twice.

use super::{PackMode, Packing};
use crate::base::slot::SLOTS_COUNT;
use crate::keyspace::access::AccessClock;
use crate::keyspace::database::Database;
use crate::keyspace::entry::EntryRef;
use crate::keyspace::table::KeyHash;
use crate::keyspace::{Key, Keyspace, Seeded};

/// A value is cold if it has not been used for so long,
const COLD_SECONDS: u64 = 1;
/// or for so long if it has been packed before and has come back.
const COLD_AGAIN_SECONDS: u64 = 60;
/// While memory is short, one in so many keys may stay plain because it is hot, and a few more.
const KEYS_PER_SPARED: u64 = 32;
const SPARED_COUNT_MIN: u64 = 16;
/// Keys of one step of a sweep.
const SWEEP_STEP_VISITS: usize = 128;
/// A sweep has freed little if that is less than this fraction of the core's memory. The rest lasts until as much has been
/// written anew. It doubles with each sweep that frees nothing, up to so many times.
const REST_DIVISOR: usize = 16;
const REST_DOUBLINGS_MAX: u32 = 3;
/// How many entries ahead of the current one are loaded into the CPU's cache.
const ENTRIES_AHEAD: usize = 8;

/// Which values a step may pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// Cold ones.
    Low,
    /// All but a few hot ones, because memory is short.
    High,
    /// All, because a write would be refused otherwise.
    Utmost,
}

/// What a walk, or a step of it, has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub visits_count: u64,
    pub attempts_count: u64,
    /// The values that have shrunk, and by how much.
    pub packed_count: u64,
    pub freed_bytes: usize,
    /// Values that are left for a later walk.
    pub spared_count: u64,
}

/// What [`Packer::step`] has done, and what the whole pass has if it has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub progress: Progress,
    pub ended_pass: Option<Progress>,
}

#[derive(Clone, Copy, Default)]
struct Cursor {
    db: usize,
    slot: usize,
    bucket: usize,
    index: usize,
}

/// A walk under way.
#[derive(Clone, Copy, Default)]
struct Walk {
    cursor: Cursor,
    progress: Progress,
}

#[derive(Default)]
pub(super) struct Walks {
    pass: Option<Walk>,
    sweep: Option<Walk>,
    /// The next pass, and the next sweep, may find something that the last one has not packed.
    has_pass_news: bool,
    has_sweep_news: bool,
    /// What is left of the rest, and what each question for a sweep takes off it.
    rest_bytes: usize,
    rest_step_bytes: usize,
    vain_sweeps_count: u32,
}

impl Walks {
    #[inline]
    pub fn note_news(&mut self) {
        (self.has_pass_news, self.has_sweep_news) = (true, true);
    }

    pub fn has_pass_work(&self) -> bool {
        self.has_pass_news || self.pass.is_some()
    }
}

impl Walk {
    /// Whether a value that could be packed must stay plain for now.
    fn spares(&self, entry: EntryRef<'_>, access: &AccessClock, urgency: Urgency) -> bool {
        let is_idle_for = |seconds| access.is_idle_for(entry.access(), seconds);
        match urgency {
            _ if entry.is_packed() => false,
            Urgency::Low => !is_idle_for(if entry.was_packed() { COLD_AGAIN_SECONDS } else { COLD_SECONDS }),
            Urgency::High => {
                entry.was_packed()
                    && !is_idle_for(COLD_SECONDS + 1)
                    && self.progress.spared_count < SPARED_COUNT_MIN + self.progress.visits_count / KEYS_PER_SPARED
            }
            Urgency::Utmost => false,
        }
    }
}

impl Packing {
    /// Whether a node that is above its limit should call [`Packer::sweep`] now. Each call shortens a rest by about one
    /// key.
    #[inline]
    pub fn wants_sweep(&mut self) -> bool {
        // Nothing notes a new string, which only compression packs.
        let has_news = self.compresses() || self.walks.has_sweep_news && self.can_pack();
        self.is_sweeping() || has_news && self.shorten_rest(self.walks.rest_step_bytes)
    }

    #[inline]
    pub fn is_sweeping(&self) -> bool {
        self.walks.sweep.is_some()
    }

    /// Whether the last sweep has freed little, and the next one is not due yet.
    pub fn is_resting(&self) -> bool {
        self.walks.rest_bytes > 0
    }

    /// Notes that new values have taken the place of so many bytes. Returns true if the rest is over.
    #[inline]
    pub fn shorten_rest(&mut self, bytes: usize) -> bool {
        self.walks.rest_bytes = self.walks.rest_bytes.saturating_sub(bytes);
        self.walks.rest_bytes == 0
    }

    /// Lets the next sweep begin anew and at once, because what the earlier ones have found is out of date.
    pub fn forget_sweeps(&mut self) {
        let walks = &mut self.walks;
        walks.has_sweep_news |= walks.sweep.take().is_some();
        (walks.rest_bytes, walks.vain_sweeps_count) = (0, 0);
    }

    fn can_pack(&self) -> bool {
        self.settings.mode != PackMode::Off || self.compressor.is_some()
    }
}

/// The parts of a keyspace that packing works on.
pub struct Packer<'a> {
    packing: &'a mut Packing,
    databases: &'a mut [Database],
    hasher: &'a Seeded,
    access: AccessClock,
}

impl Keyspace {
    /// The means to pack this keyspace's own values.
    #[inline]
    pub fn packer(&mut self) -> Packer<'_> {
        Packer { packing: &mut self.packing, databases: &mut self.databases, hasher: &self.hasher, access: self.access }
    }
}

impl Packer<'_> {
    /// Goes on with the pass, or begins one. Ends after the first attempt to pack a value, after `visits_max` keys, or with
    /// the pass.
    pub fn step(&mut self, urgency: Urgency, visits_max: usize) -> Step {
        let walks = &mut self.packing.walks;
        walks.has_pass_news &= walks.pass.is_some();
        let mut pass = walks.pass.take().unwrap_or_default();
        let before = pass.progress;
        let has_ended = self.advance(&mut pass, urgency, visits_max);
        let now = pass.progress;
        self.packing.walks.pass = (!has_ended).then_some(pass);
        self.packing.walks.has_pass_news |= now.spared_count > 0;
        let progress = Progress {
            visits_count: now.visits_count - before.visits_count,
            attempts_count: now.attempts_count - before.attempts_count,
            packed_count: now.packed_count - before.packed_count,
            freed_bytes: now.freed_bytes - before.freed_bytes,
            spared_count: now.spared_count - before.spared_count,
        };
        Step { progress, ended_pass: has_ended.then_some(now) }
    }

    /// Does a step of the sweep, or begins one. Returns false if it has ended, and has freed little of the `core_bytes` that
    /// this core may use. A key that cannot be evicted is not spared for being hot.
    #[inline(never)]
    pub fn sweep(&mut self, can_evict: bool, core_bytes: usize) -> bool {
        let had_no_dictionary = self.packing.compresses() && !self.packing.has_dictionary();
        let walks = &mut self.packing.walks;
        walks.has_sweep_news &= walks.sweep.is_some();
        let mut sweep = walks.sweep.take().unwrap_or_default();
        let has_ended =
            self.advance(&mut sweep, if can_evict { Urgency::High } else { Urgency::Utmost }, SWEEP_STEP_VISITS);
        let (walks, progress) = (&mut self.packing.walks, sweep.progress);
        if !has_ended {
            walks.sweep = Some(sweep);
            return true;
        }
        walks.has_sweep_news |= progress.spared_count > 0;
        if had_no_dictionary && progress.attempts_count > 0 {
            // Its values have only made the first dictionary.
            return true;
        }
        let rest_bytes = (core_bytes / REST_DIVISOR) << walks.vain_sweeps_count;
        walks.vain_sweeps_count =
            if progress.freed_bytes > 0 { 0 } else { (walks.vain_sweeps_count + 1).min(REST_DOUBLINGS_MAX) };
        walks.rest_bytes = if progress.freed_bytes > 0 {
            (core_bytes / REST_DIVISOR).saturating_sub(progress.freed_bytes)
        } else {
            rest_bytes.max(1)
        };
        walks.rest_step_bytes = (core_bytes / progress.visits_count.max(1) as usize / 2).max(1);
        walks.rest_bytes == 0
    }

    /// Moves a walk on as [`Packer::step`] says. Returns true at its end.
    fn advance(&mut self, walk: &mut Walk, urgency: Urgency, visits_max: usize) -> bool {
        let Packer { packing, databases, access, .. } = self;
        let (last_visit, is_urgent) = (walk.progress.visits_count + visits_max as u64, urgency != Urgency::Low);
        loop {
            let cursor = &mut walk.cursor;
            let Some(database) = databases.get_mut(cursor.db) else {
                // Fewer values than a first sample takes must not wait for ever.
                packing.compressor.iter_mut().for_each(|compressor| compressor.end_first_sample());
                return true;
            };
            let Some(slot) = database.next_held(cursor.slot) else {
                *cursor = Cursor { db: cursor.db + 1, ..Cursor::default() };
                continue;
            };
            if slot != cursor.slot {
                *cursor = Cursor { db: cursor.db, slot, ..Cursor::default() };
            }
            if (cursor.bucket, cursor.index) == (0, 0) {
                prefetch_after(database, slot);
            }
            let Some(bucket) = database.table_mut(slot).and_then(|table| table.buckets_mut().get_mut(cursor.bucket))
            else {
                *cursor = Cursor { db: cursor.db, slot: slot + 1, ..Cursor::default() };
                continue;
            };
            if cursor.index == 0 {
                (0..ENTRIES_AHEAD).for_each(|index| bucket.prefetch_at(index));
            }
            for index in cursor.index..bucket.len() {
                if walk.progress.visits_count == last_visit {
                    return false;
                }
                bucket.prefetch_at(index + ENTRIES_AHEAD);
                walk.cursor.index += 1;
                walk.progress.visits_count += 1;
                if !packing.is_candidate(bucket.entry(index), is_urgent) {
                    continue;
                }
                if walk.spares(bucket.entry(index), access, urgency) {
                    walk.progress.spared_count += 1;
                    continue;
                }
                let freed_bytes = bucket.with_entry(index, |entry| packing.pack(entry, is_urgent));
                walk.progress.attempts_count += 1;
                walk.progress.packed_count += u64::from(freed_bytes > 0);
                walk.progress.freed_bytes += freed_bytes;
                return false;
            }
            (walk.cursor.bucket, walk.cursor.index) = (walk.cursor.bucket + 1, 0);
        }
    }

    /// Packs the value of one key, if it has one that can be packed.
    pub(in crate::keyspace) fn pack_key(&mut self, db: usize, key: Key<'_>) {
        let Some(table) = self.databases[db].table_mut(key.slot.index()) else { return };
        let place = table.find(self.hasher.hash(key.bytes), key.bytes);
        if let Some(place) = place.filter(|place| self.packing.is_candidate(table.entry(*place), false)) {
            table.with_entry(place, |entry| self.packing.pack(entry, false));
        }
    }
}

/// Asks the processor for what the walk will need some slots later. Most slots have too few keys to hide the wait for
/// the next ones: first for their array, and then for their entries.
fn prefetch_after(database: &Database, slot: usize) {
    const SLOTS_AHEAD: usize = 4;
    let first_bucket = |ahead: usize| database.table((slot + ahead) % SLOTS_COUNT)?.buckets().first();
    first_bucket(2 * SLOTS_AHEAD).into_iter().for_each(|bucket| bucket.prefetch_words(0));
    if let Some(bucket) = first_bucket(SLOTS_AHEAD) {
        (0..ENTRIES_AHEAD).for_each(|index| bucket.prefetch_at(index));
    }
}
