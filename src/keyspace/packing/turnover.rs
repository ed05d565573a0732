//! What a full cache does differently: it spends no time on compressing values that it would evict unread.
//!
//! A value that is written after its key's first miss is *on probation*: its client can evidently fetch it again. If nobody
//! uses it while it is among the new values (`recent`), it is the next key to be evicted. A second miss of the key earns it
//! a place. Only hits on packed values pay for such evictions, so old values that nobody reads any more still make way.

use super::Packing;
use super::walk::Packer;
use crate::keyspace::table::EntryPlace;
use crate::keyspace::{AccessPolicy, EvictionOrder, EvictionRule};

/// A cache counts as evicting for so long after an eviction, and as full for so long.
const EVICTING_MS: u64 = 1000;
const FULL_MS: u64 = 60_000;
/// The table of misses has a word for so many keys, within these bounds.
const KEYS_PER_MISS: u64 = 4;
const MISSES_COUNT_MIN: usize = 4 << 10;
const MISSES_COUNT_MAX: usize = 4 << 20;
/// In a word of that table: the key has missed more than once. The other bits are of its hash.
const REPEATED: u16 = 1;
/// A hit on a packed value pays for so many evictions on probation. So many can be saved up.
const EVICTIONS_PER_HIT: u32 = 4;
const CREDIT_MAX: u32 = 4096;
/// One eviction looks at so many new values.
const LOOKS_COUNT: usize = 8;

#[derive(Default)]
pub(super) struct Turnover {
    /// The time since the last eviction. `None` if the cache is not full.
    quiet_ms: Option<u64>,
    /// The last keys that were not found. A new one overwrites the one with the same index.
    misses: Box<[u16]>,
    credit: u32,
}

impl Turnover {
    #[inline]
    pub fn is_full(&self) -> bool {
        self.quiet_ms.is_some()
    }

    #[inline]
    pub fn is_evicting(&self) -> bool {
        self.quiet_ms.is_some_and(|ms| ms <= EVICTING_MS)
    }

    #[inline]
    pub fn count_packed_hit(&mut self) {
        self.credit = (self.credit + EVICTIONS_PER_HIT).min(CREDIT_MAX);
    }

    pub fn is_first_miss(&self, hash: u64) -> bool {
        let (index, word) = self.word_of(hash);
        self.misses.get(index) == Some(&word)
    }

    /// The index and the word of a key that has missed once. The word is never 0.
    fn word_of(&self, hash: u64) -> (usize, u16) {
        ((((hash >> 32) * self.misses.len() as u64) >> 32) as usize, (hash as u16).max(2) & !REPEATED)
    }
}

impl Packing {
    /// Notes that a read has not found the key with this hash.
    #[inline]
    pub(in crate::keyspace) fn note_miss(&mut self, hash: impl FnOnce() -> u64) {
        if !self.turnover.misses.is_empty() {
            let (index, word) = self.turnover.word_of(hash());
            let old = &mut self.turnover.misses[index];
            *old = if *old & !REPEATED == word { word | REPEATED } else { word };
        }
    }

    /// Notes that so much time has passed, and how many keys the keyspace has now.
    pub fn pass_time(&mut self, elapsed_ms: u64, keys_count: u64) {
        let Turnover { quiet_ms, misses, .. } = &mut self.turnover;
        *quiet_ms = quiet_ms.map(|ms| ms + elapsed_ms).filter(|ms| *ms < FULL_MS && self.recent.budget.room_bytes == 0);
        let wanted_count =
            quiet_ms.map_or(0, |_| ((keys_count / KEYS_PER_MISS) as usize).clamp(MISSES_COUNT_MIN, MISSES_COUNT_MAX));
        if !(wanted_count / 2..=wanted_count * 2).contains(&misses.len()) {
            *misses = vec![0; wanted_count].into();
        }
        if !self.turnover.is_evicting() {
            self.recent.end_grant();
        }
    }
}

impl Packer<'_> {
    /// Notes that a key must be evicted. Returns the database, the slot and the place of one that has failed its probation.
    #[inline(never)]
    pub(in crate::keyspace) fn propose_victim(&mut self, rule: EvictionRule) -> Option<(usize, usize, EntryPlace)> {
        let Packer { packing, databases, hasher, access } = self;
        packing.turnover.quiet_ms = Some(0);
        let is_by_use = matches!(rule.order, EvictionOrder::LeastRecentlyUsed | EvictionOrder::LeastFrequentlyUsed)
            && access.policy() != AccessPolicy::Lrm;
        if !is_by_use || packing.turnover.credit == 0 {
            return None;
        }
        for _ in 0..LOOKS_COUNT {
            // Values are compressed only when the queue is over its budget. So evictions come to them first.
            if !packing.recent.new.approaches(packing.recent.budget.new_bytes) {
                break;
            }
            let (address, listing) = packing.recent.new.pop()?;
            let Some((table, place)) = address.find(databases, hasher) else { continue };
            let entry = table.entry(place);
            let is_unused = listing.is_on_probation && !entry.is_reused() && !entry.was_packed();
            if is_unused && (!rule.volatile_only || entry.expiry().is_some()) {
                packing.turnover.credit -= 1;
                return Some((address.db.into(), address.slot.into(), place));
            }
            table.with_entry(place, |entry| packing.keep_new(address, entry, true));
        }
        None
    }
}
