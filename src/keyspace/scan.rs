//! The cursor of SCAN, and the walk over one slot's table from a position in it.
//!
//! Keys are visited in the order of (slot, hash). That order depends neither on the size of a table nor on the core that
//! owns it, so a key that exists during the whole scan is visited exactly once.
//!
//! A walk stops only at hashes that have few leading bits and zeros after them. A cursor holds just these bits, so it is
//! about as large as the number of keys in the slot, times the number of slots.

use super::bucket::Bucket;
use super::entry::EntryRef;
use super::table::{KeyHash, MAX_DEPTH, SlotTable};
use super::{Keyspace, ValueKind};
use crate::base::slot::{SLOTS_COUNT, Slot};

const SLOT_BITS: u32 = SLOTS_COUNT.ilog2();
/// The bits of a hash that fit beside the slot in a signed 32-bit integer, which is what some clients keep of a cursor.
/// A walk needs more only in a table of more than 2^17 buckets: about eight million keys in one slot.
const SHORT_HASH_BITS: u32 = i32::BITS - 1 - SLOT_BITS;
/// Lua prints 14 digits of a number. A double has more.
const _: () = assert!(1u64 << (SLOT_BITS + MAX_DEPTH as u32) < 10u64.pow(14));

/// Where a scan continues. The cursors of one scan only grow, and compare as their slots do. So the results of cores,
/// which own disjoint slots, can be cut at a common position.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct ScanCursor {
    slot: usize,
    /// The lowest hash that has not been visited in this slot.
    hash: u64,
}

impl ScanCursor {
    /// Both the beginning and the end.
    pub const START: ScanCursor = ScanCursor { slot: 0, hash: 0 };

    /// Decodes a number from a client. Every number stands for some position.
    pub fn new(cursor: u64) -> Self {
        ScanCursor { slot: (cursor % SLOTS_COUNT as u64) as usize, hash: (cursor >> SLOT_BITS).reverse_bits() }
    }

    /// The number for the client: the slot in the low 14 bits, and above it the bits of the hash in reverse order.
    pub fn get(self) -> u64 {
        self.hash.reverse_bits() << SLOT_BITS | self.slot as u64
    }

    /// Before the keys of `slot` (below 16384) whose hashes are at least `hash`.
    pub(super) fn at(slot: usize, hash: u64) -> Self {
        ScanCursor { slot, hash }
    }

    /// Before all keys of a slot.
    pub fn before(slot: Slot) -> Self {
        ScanCursor::at(slot.index(), 0)
    }

    /// The slot where the scan continues.
    pub fn slot(self) -> Slot {
        Slot::new(self.slot as u16)
    }

    /// The index of that slot.
    pub fn slot_index(self) -> usize {
        self.slot
    }

    /// The hash where the scan continues in this slot, which must not be before the cursor's own.
    pub(super) fn hash_in(self, slot: usize) -> u64 {
        if slot == self.slot { self.hash } else { 0 }
    }
}

impl Keyspace {
    /// Looks at about `left` keys of the cursor's slot, subtracts them from `left`, and visits those that have not expired.
    /// Returns where the scan continues, or `None` at the end of the slot.
    pub fn scan_slot(
        &self,
        db: usize,
        cursor: ScanCursor,
        left: &mut usize,
        visit: &mut dyn FnMut(&[u8], ValueKind),
    ) -> Option<ScanCursor> {
        let table = self.databases[db].table(cursor.slot).filter(|table| !table.is_empty())?;
        let count = *left;
        let stopped = scan_table(table, cursor.hash, count, &self.hasher, &mut |entry| {
            *left = left.saturating_sub(1);
            if !self.has_expired(entry) {
                visit(entry.key(), entry.value_kind());
            }
        });
        stopped.map(|hash| ScanCursor::at(cursor.slot, hash))
    }
}

/// Visits entries whose hashes are at least `from`, until `count` were visited or the table ends. Returns the hash where
/// the walk continues, or `None` at the end. Visits at most one bucket more than `count`.
pub(super) fn scan_table(
    table: &SlotTable,
    from: u64,
    count: usize,
    hasher: &impl KeyHash,
    visit: &mut dyn FnMut(EntryRef<'_>),
) -> Option<u64> {
    let (mut from, mut left) = (from, count.max(1));
    while left > 0 {
        let (bucket, wanted) = (table.bucket_at(from), left);
        let mut visit = |entry: EntryRef<'_>| {
            left = left.saturating_sub(1);
            visit(entry);
        };
        // Each entry is read, at least for its hash. This way their cache misses overlap.
        (0..bucket.len()).for_each(|index| bucket.prefetch_at(index));
        let is_at_first_hash = from << bucket.depth() == 0;
        if is_at_first_hash && bucket.len() <= wanted {
            bucket.entries().for_each(visit);
        } else if let Some(next) = scan_part_of_bucket(bucket, from, wanted, hasher, &mut visit) {
            return Some(next);
        }
        from = table.hash_behind(from)?;
    }
    Some(from)
}

/// Visits about `count` (at least 1) entries of a bucket: those with the lowest hashes from `from` on. Returns the hash
/// where the walk continues, or `None` if it has visited the rest of the bucket.
fn scan_part_of_bucket(
    bucket: &Bucket,
    from: u64,
    count: usize,
    hasher: &impl KeyHash,
    visit: &mut impl FnMut(EntryRef<'_>),
) -> Option<u64> {
    let mut rest = Vec::with_capacity(bucket.len());
    rest.extend(bucket.entries().map(|entry| (hasher.hash(entry.key()), entry)).filter(|(hash, _)| *hash >= from));
    let mut last = u64::MAX;
    if rest.len() > count {
        // As many possible stops as the bucket has entries, as far as the cursor stays short.
        let depth = u32::from(bucket.depth());
        let bits = (depth + bucket.len().ilog2()).min(SHORT_HASH_BITS).max(depth);
        let (_, (hash, _), _) = rest.select_nth_unstable_by_key(count - 1, |(hash, _)| *hash);
        last = *hash | u64::MAX >> bits;
    }
    rest.iter().filter(|(hash, _)| *hash <= last).for_each(|(_, entry)| visit(*entry));
    rest.iter().any(|(hash, _)| *hash > last).then(|| last + 1)
}
