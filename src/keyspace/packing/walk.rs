//! Finds the values to pack, in two walks through all keys that are independent of each other.
//!
//! - A *pass* is routine work. It spares what is in use.
//! - A *sweep* makes room in a node that is above `maxmemory`. It goes on only while room is needed. One that has freed little
//!   is followed by a *rest*, so that a full cache does not walk all the time.
//!
//! A walk stays valid whatever happens to the keys, although it may then miss a key or see it twice.

use super::Packing;
use super::compressor::SampleKind;
use super::patience::Patience;
use super::queue::KeyAddress;
use crate::base::slot::SLOTS_COUNT;
use crate::keyspace::access::AccessClock;
use crate::keyspace::database::Database;
use crate::keyspace::entry::EntryRef;
use crate::keyspace::garbage::entry_bytes;
use crate::keyspace::table::KeyHash;
use crate::keyspace::{Key, Keyspace, Seeded};

/// A value is cold if it has not been used for so long,
const COLD_SECONDS: u64 = 1;
/// or for so long if it has been packed before and has come back.
const COLD_AGAIN_SECONDS: u64 = 60;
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
enum Urgency {
    /// Cold ones.
    Low,
    /// All but the recent ones, in a cache that evicts anyway.
    High,
    /// All, because a write would be refused otherwise, or the first key evicted.
    Utmost,
}

/// What a walk has done.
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
    patience: Patience,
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

    pub fn note_pass_news(&mut self) {
        self.has_pass_news = true;
    }

    pub fn has_pass_work(&self) -> bool {
        self.has_pass_news || self.pass.is_some()
    }
}

impl Walk {
    /// Whether a value that could be packed stays plain for now. `address` tells where its key is.
    fn spares(
        &mut self,
        packing: &mut Packing,
        (entry, address): (EntryRef<'_>, impl FnOnce() -> KeyAddress),
        access: &AccessClock,
        urgency: Urgency,
    ) -> bool {
        let is_left = match urgency {
            _ if entry.is_packed() => false,
            Urgency::Low => {
                !access.is_idle_for(entry.access(), if entry.was_packed() { COLD_AGAIN_SECONDS } else { COLD_SECONDS })
            }
            Urgency::High => {
                let (recent, address) = (&mut packing.recent, address());
                let is_hot = entry.was_packed() && !access.is_idle_for(entry.access(), COLD_SECONDS + 1);
                return recent.new.contains(address)
                    || recent.hot.contains(address)
                    || is_hot && !recent.has_too_many_hot() && recent.hot.add(address, entry, false);
            }
            Urgency::Utmost => false,
        };
        self.progress.spared_count += u64::from(is_left);
        is_left
    }

    /// Counts an attempt to pack an entry of so many bytes.
    fn count_attempt(&mut self, entry_bytes: u64, freed_bytes: usize) {
        self.progress.attempts_count += 1;
        self.progress.packed_count += u64::from(freed_bytes > 0);
        self.progress.freed_bytes += freed_bytes;
        self.patience.count_attempt(entry_bytes, freed_bytes);
    }
}

impl Packing {
    /// False if neither this core nor another one has a reason to sweep.
    #[inline]
    pub fn may_make_room(&self) -> bool {
        self.has_ever_compressed
    }

    /// Whether a node that is above its limit should call [`Packer::sweep`] now. Each call shortens a rest by about one
    /// key.
    pub fn wants_sweep(&mut self, can_evict: bool) -> bool {
        self.is_sweeping()
            || self.is_list_due(can_evict)
            || self.has_sweep_news() && self.shorten_rest(self.walks.rest_step_bytes)
    }

    /// Whether [`Packer::sweep`] has work that is worth waiting for, or may have after a training. That depends on what it
    /// has found, and not on time. A cache waits only for its first training.
    pub fn promises_room(&self, can_evict: bool) -> bool {
        self.promises_refit() || self.promises_packing(can_evict)
    }

    pub(super) fn promises_packing(&self, can_evict: bool) -> bool {
        let sample = self.compressor.as_ref().filter(|_| self.is_routine()).and_then(|own| own.awaited_sample());
        sample == Some(SampleKind::First)
            || !can_evict && sample.is_some()
            || self.recent.has_debt() && !self.turnover.is_evicting()
            || !self.spares_recent(can_evict) && self.recent.promises_room()
            || match &self.walks.sweep {
                Some(sweep) => sweep.patience.lasts(),
                None => self.has_sweep_news() && self.walks.rest_bytes == 0,
            }
    }

    /// Whether the sweep under way has lately freed next to nothing.
    pub fn is_sweep_vain(&self) -> bool {
        self.walks.sweep.is_some_and(|sweep| !sweep.patience.lasts())
    }

    #[inline]
    fn has_sweep_news(&self) -> bool {
        self.walks.has_sweep_news && self.has_compression()
    }

    /// Whether a sweep begins with the recent keys.
    pub fn is_list_due(&self, can_evict: bool) -> bool {
        match self.spares_recent(can_evict) {
            true => self.recent.is_over_budget() || self.recent.has_debt(),
            false => !self.recent.is_empty(),
        }
    }

    /// Recent values stay plain at the cost of other keys only if the data do not fit anyway.
    fn spares_recent(&self, can_evict: bool) -> bool {
        can_evict && self.turnover.is_full()
    }

    #[inline]
    pub fn is_sweeping(&self) -> bool {
        self.walks.sweep.is_some()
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
}

/// The parts of a keyspace that packing works on.
pub struct Packer<'a> {
    pub(super) packing: &'a mut Packing,
    pub(super) databases: &'a mut [Database],
    pub(super) hasher: &'a Seeded,
    pub(super) access: AccessClock,
}

impl Keyspace {
    /// The means to pack this keyspace's own values.
    #[inline]
    pub fn packer(&mut self) -> Packer<'_> {
        Packer { packing: &mut self.packing, databases: &mut self.databases, hasher: &self.hasher, access: self.access }
    }
}

impl Packer<'_> {
    /// Goes on with the pass, or begins one. Stops after the first attempt to pack a value, or after `visits_max` keys.
    /// Returns what the pass has done if it has ended.
    pub fn step(&mut self, visits_max: usize) -> Option<Progress> {
        let walks = &mut self.packing.walks;
        walks.has_pass_news &= walks.pass.is_some();
        let mut pass = walks.pass.take().unwrap_or_default();
        let has_ended = self.advance(&mut pass, Urgency::Low, visits_max);
        let walks = &mut self.packing.walks;
        walks.pass = (!has_ended).then_some(pass);
        walks.has_pass_news |= pass.progress.spared_count > 0;
        if !walks.has_pass_work() {
            // All values are packed.
            self.packing.recent.clear();
        }
        has_ended.then_some(pass.progress)
    }

    /// Packs the oldest recent value if that is due. Else it does a step of the sweep, or begins one. Returns false if
    /// nothing is left to do, or if the sweep has freed little of the `core_bytes` that this core may use.
    #[inline(never)]
    pub fn sweep(&mut self, can_evict: bool, core_bytes: usize) -> bool {
        let spares_recent = self.packing.spares_recent(can_evict);
        if self.packing.is_list_due(can_evict) {
            self.pack_oldest(spares_recent);
            return true;
        }
        if !(self.packing.is_sweeping() || self.packing.has_sweep_news() && self.packing.walks.rest_bytes == 0) {
            return false;
        }
        let had_no_dictionary = self.packing.compresses() && !self.packing.has_dictionary();
        let walks = &mut self.packing.walks;
        walks.has_sweep_news &= walks.sweep.is_some();
        let mut sweep = walks.sweep.take().unwrap_or_default();
        let has_ended =
            self.advance(&mut sweep, if spares_recent { Urgency::High } else { Urgency::Utmost }, SWEEP_STEP_VISITS);
        let (walks, progress) = (&mut self.packing.walks, sweep.progress);
        if !has_ended {
            walks.sweep = Some(sweep);
            return true;
        }
        walks.has_sweep_news |= progress.spared_count > 0;
        if had_no_dictionary && progress.attempts_count > 0 {
            // Its values have only made the first dictionary.
            walks.has_sweep_news = true;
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
        let Packer { packing, databases, hasher, access } = self;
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
                walk.patience.count_visit();
                let (entry, db) = (bucket.entry(index), walk.cursor.db);
                let address = || KeyAddress::in_table(db, slot, hasher.hash(entry.key()));
                if !packing.is_candidate(entry, is_urgent) || walk.spares(packing, (entry, address), access, urgency) {
                    continue;
                }
                let old_bytes = entry_bytes(entry);
                walk.count_attempt(old_bytes, bucket.with_entry(index, |entry| packing.pack(entry)));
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
            table.with_entry(place, |entry| self.packing.pack(entry));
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
