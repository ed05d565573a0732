//! The values that stay plain in a node that compresses, in two queues with a budget each.
//!
//! - *New* values have been written, and never been packed. The oldest one is compressed, or joins the hot ones if it has
//!   been used again. A full cache may evict it instead (`turnover`).
//! - *Hot* values have become plain by a change or by frequent reads. One that has been used again gets another round.
//!
//! So compression keeps up with writes without a walk through all keys. What values have grown by becoming plain is a
//! *debt*. Hot values are compressed to repay it before any key is evicted, and before each further write if the node has
//! no memory to spare. That also bounds a transaction or a script.
//!
//! A plain value that is in no queue is left to the walks (`walk`). Whoever leaves one calls [`Packing::note_news`].

use super::form::is_shared;
use super::patience::Patience;
use super::queue::{KeyAddress, KeyQueue};
use super::walk::Packer;
use super::{PackMode, Packing, VALUE_BYTES_MAX};
use crate::base::slot::Slot;
use crate::keyspace::entry::{EntryBox, EntryRef, Stored};
use crate::keyspace::garbage::entry_bytes;
use crate::keyspace::table::{EntryPlace, SlotTable};

/// So many hot keys in a row may get another round. The next one is compressed.
const CHANCES_COUNT: u32 = 16;
/// No core waits for queues with fewer bytes. Otherwise each small change would let writes into a node that is full.
const AWAITED_BYTES_MIN: usize = if cfg!(test) { 1 } else { 128 << 10 };
/// So much debt may wait until the node is above its limit, so that a row of writes to one value unpacks it once.
const SMALL_DEBT_BYTES: i64 = if cfg!(test) { 4 << 10 } else { 2 * VALUE_BYTES_MAX as i64 };
/// In a cache that evicts, a new value pays this fraction of its size for hot ones. They could never grow otherwise.
const GRANT_DIVISOR: i64 = 4;
/// A value that reads make plain costs another one's compression. So that takes so many reads of packed values,
const READS_PER_PROMOTION: u32 = 32;
/// which can be saved up for so many values.
const PROMOTIONS_AT_ONCE: u32 = 1024;

/// How much memory the plain values of one core may take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Budget {
    pub new_bytes: usize,
    pub hot_bytes: usize,
    /// Values may grow by so much outside of the queues, because the node is far from its limit.
    pub room_bytes: usize,
    /// They may grow by so much before the node is at its limit. Negative if it is above that.
    pub spare_bytes: i64,
}

#[derive(Default)]
pub(super) struct RecentKeys {
    pub new: KeyQueue,
    pub hot: KeyQueue,
    pub budget: Budget,
    /// Negative if new values have paid in advance.
    debt_bytes: i64,
    /// The reads that promotions have used up.
    spent_reads_count: u32,
    opened: Opened,
    patience: Patience,
}

/// The packed value that the present command may make plain.
#[derive(Clone, Copy, Default)]
struct Opened {
    saved_bytes: usize,
    has_old_dictionary: bool,
}

impl RecentKeys {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.new.is_empty() && self.hot.is_empty()
    }

    #[inline]
    pub fn has_debt(&self) -> bool {
        self.debt_bytes > 0 && !self.hot.is_empty()
    }

    #[inline]
    pub fn has_too_many_hot(&self) -> bool {
        !self.hot.is_empty()
            && (self.hot.exceeds(self.budget.hot_bytes)
                || self.debt_bytes > SMALL_DEBT_BYTES && self.budget.spare_bytes < 0)
    }

    #[inline]
    pub fn is_over_budget(&self) -> bool {
        self.new.exceeds(self.budget.new_bytes) || self.has_too_many_hot()
    }

    /// Whether packing all values of the queues is worth waiting for.
    pub fn promises_room(&self) -> bool {
        self.new.bytes() + self.hot.bytes() >= AWAITED_BYTES_MIN && self.patience.lasts()
    }

    /// Drops what new values have paid in advance.
    pub fn end_grant(&mut self) {
        self.debt_bytes = self.debt_bytes.max(0);
    }

    /// Forgets all keys, and frees the memory of the queues.
    pub fn clear(&mut self) {
        *self = RecentKeys { budget: self.budget, ..RecentKeys::default() };
    }

    fn repay(&mut self, freed_bytes: usize) {
        let rest_bytes = if self.hot.is_empty() { 0 } else { self.debt_bytes - freed_bytes as i64 };
        self.debt_bytes = self.debt_bytes.min(rest_bytes.max(0));
        self.budget.spare_bytes += freed_bytes as i64;
    }
}

/// Notes that a command has found the value at a place.
#[inline(never)]
pub(in crate::keyspace) fn note_use(table: &mut SlotTable, place: EntryPlace) {
    let entry = table.entry(place);
    if !entry.is_reused() && !entry.is_packed() {
        table.with_entry(place, |entry| entry.set_reused(true));
    }
}

impl Packing {
    pub fn set_budget(&mut self, budget: Budget) {
        self.recent.budget = budget;
    }

    /// Whether [`Packer::pack_oldest`] is due.
    #[inline]
    pub fn is_over_budget(&self) -> bool {
        self.has_ever_compressed && self.recent.is_over_budget()
    }

    /// Counts a read of a packed value. Returns true if it is to become plain, for which it must be hot.
    pub(super) fn promotes(&mut self, entry: EntryRef<'_>, is_hot: bool) -> bool {
        self.turnover.count_packed_hit();
        self.recent.spent_reads_count = self.recent.spent_reads_count.saturating_sub(1);
        if !is_hot {
            return false;
        }
        self.open(entry);
        let can_repay = self.has_compression();
        let RecentKeys { budget, opened, spent_reads_count, .. } = &mut self.recent;
        if opened.saved_bytes < budget.room_bytes {
            return true;
        }
        let may_displace = can_repay
            && (budget.spare_bytes > 0 || self.turnover.is_evicting())
            && *spent_reads_count < PROMOTIONS_AT_ONCE * READS_PER_PROMOTION;
        if may_displace {
            *spent_reads_count += READS_PER_PROMOTION;
        }
        may_displace
    }

    /// Notes what an entry saves, before it may become plain.
    fn open(&mut self, entry: EntryRef<'_>) {
        self.recent.opened = Opened::default();
        if let Stored::Packed(packed) = entry.stored() {
            let has_old_dictionary = !self.compressor.as_ref().is_some_and(|own| own.uses(&packed.origin.dictionary));
            self.recent.opened = Opened { saved_bytes: packed.origin.saved_bytes, has_old_dictionary };
        }
    }

    /// Notes a value that has been written, or has become plain.
    #[inline(never)]
    pub(in crate::keyspace) fn note_plain(&mut self, address: KeyAddress, entry: EntryRef<'_>) {
        let opened = std::mem::take(&mut self.recent.opened);
        let grown_bytes = if entry.was_packed() { opened.saved_bytes.min(entry_bytes(entry) as usize) } else { 0 };
        let budget = &mut self.recent.budget;
        budget.spare_bytes -= grown_bytes as i64;
        budget.room_bytes = budget.room_bytes.saturating_sub(grown_bytes);
        if opened.has_old_dictionary {
            self.count_misfit(grown_bytes);
        }
        if self.settings.mode == PackMode::CompressAll {
            return self.note_news();
        }
        // The request still has the buffer of a large string.
        if !self.is_candidate_unless_shared(entry, true) {
            return;
        }
        let recent = &mut self.recent;
        let is_queued = if entry.was_packed() && recent.budget.room_bytes > 0 {
            false
        } else if entry.was_packed() || entry.is_reused() && recent.hot.contains(address) {
            recent.debt_bytes += grown_bytes as i64;
            recent.hot.add(address, entry, false)
        } else {
            if self.turnover.is_evicting() && !entry.is_reused() {
                let grant_bytes = entry_bytes(entry).cast_signed() / GRANT_DIVISOR;
                recent.debt_bytes = (recent.debt_bytes - grant_bytes).max(-SMALL_DEBT_BYTES);
            }
            recent.new.add(address, entry, self.turnover.is_first_miss(address.hash))
        };
        if is_queued { self.walks.note_pass_news() } else { self.note_news() }
    }

    /// Lets a value that has left the queue of new ones join the hot ones, or else packs it.
    pub(super) fn keep_new(&mut self, address: KeyAddress, entry: &mut EntryBox, spares_hot: bool) {
        let RecentKeys { hot, budget, .. } = &mut self.recent;
        let is_hot = spares_hot && entry.borrow().is_reused() && !hot.approaches(budget.hot_bytes);
        if is_hot && hot.add(address, entry.borrow(), false) {
            entry.set_reused(false);
        } else {
            self.pack_queued(entry);
        }
    }

    /// Returns the bytes that are freed.
    fn pack_queued(&mut self, entry: &mut EntryBox) -> usize {
        if !self.is_candidate_unless_shared(entry.borrow(), true) {
            return 0;
        }
        if is_shared(entry.borrow()) {
            self.note_news();
            return 0;
        }
        let old_bytes = entry_bytes(entry.borrow());
        let freed_bytes = self.pack(entry);
        self.recent.patience.count_attempt(old_bytes, freed_bytes);
        freed_bytes
    }
}

impl Packer<'_> {
    /// Prepares the change of the value at a place. Values that earlier changes have made plain return to their budget.
    #[inline(never)]
    pub(in crate::keyspace) fn before_write(&mut self, db: usize, slot: Slot, place: EntryPlace) {
        let entry = self.databases[db].table(slot.index()).map(|table| table.entry(place));
        entry.into_iter().for_each(|entry| self.packing.open(entry));
        // Twice the growth, so that the queue shrinks, and one write does not pay for a budget that has been cut.
        let goal_bytes = self.packing.recent.hot.bytes().saturating_sub(2 * self.packing.recent.opened.saved_bytes);
        while self.packing.recent.hot.bytes() > goal_bytes && self.packing.recent.has_too_many_hot() {
            self.pack_hot();
        }
    }

    /// Takes the oldest key off the queue that is most due, and packs its value. With `spares_hot`, a new value that is in
    /// use may stay plain.
    #[inline(never)]
    pub fn pack_oldest(&mut self, spares_hot: bool) {
        let RecentKeys { new, budget, .. } = &self.packing.recent;
        let is_new_due = new.exceeds(if spares_hot { budget.new_bytes } else { 0 });
        if !is_new_due {
            self.pack_hot();
        } else if let Some((address, _)) = self.packing.recent.new.pop()
            && let Some((table, place)) = address.find(self.databases, self.hasher)
        {
            table.with_entry(place, |entry| self.packing.keep_new(address, entry, spares_hot));
        }
    }

    fn pack_hot(&mut self) {
        let Packer { packing, databases, hasher, .. } = self;
        let mut freed_bytes = 0;
        for chances_count in (0..=CHANCES_COUNT).rev() {
            let Some((address, _)) = packing.recent.hot.pop() else { break };
            let Some((table, place)) = address.find(databases, hasher) else { break };
            let entry = table.entry(place);
            let is_in_use = entry.is_reused() && !entry.is_packed() && packing.is_candidate_unless_shared(entry, true);
            if !(chances_count > 0 && is_in_use && packing.recent.hot.add(address, entry, false)) {
                freed_bytes = table.with_entry(place, |entry| packing.pack_queued(entry));
                break;
            }
            table.with_entry(place, |entry| entry.set_reused(false));
        }
        packing.recent.repay(freed_bytes);
    }
}
