//! Moves entries, values and the parts of collections to new allocations, so that the allocator's sparse pages empty.
//!
//! A *round* visits every key once, in slices. The caller picks the blocks that move. No move changes a value or the order
//! of anything, so snapshots, cursors and migrations need not know. Large consumer groups are not moved.

use std::collections::VecDeque;

use bytes::Bytes;

use super::Keyspace;
use super::bucket::Bucket;
use super::entry::reallocate;
use crate::base::account::{Account, DataBuffer};

/// A larger block has pages of its own.
const BLOCK_BYTES_MAX: usize = 64 << 10;
/// Copying so many bytes costs as much of a budget as looking at one block.
const BYTES_PER_LOOK: usize = 256;
/// How many entries ahead of the current one are loaded into the CPU's cache.
const ENTRIES_AHEAD: usize = 8;

/// What slices have done, as INFO shows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MoveCounts {
    /// Blocks that were moved, and that were looked at and left.
    pub hits: u64,
    pub misses: u64,
    /// Keys of which some block was moved, and none.
    pub key_hits: u64,
    pub key_misses: u64,
}

impl MoveCounts {
    pub fn add(&mut self, other: MoveCounts) {
        self.hits += other.hits;
        self.misses += other.misses;
        self.key_hits += other.key_hits;
        self.key_misses += other.key_misses;
    }
}

/// Where a round goes on. It stays valid whatever happens to the keys, although a key may then be missed or seen twice.
#[derive(Clone, Copy, Default)]
pub(super) struct Cursor {
    db: usize,
    slot: usize,
    /// Any hash of the bucket, and the first tag in it that is not done.
    hash: u64,
    tag: u16,
    /// The next part of the collections with that tag, and whether an earlier one has moved.
    part: usize,
    has_moved: bool,
}

/// Moves the blocks of one slice.
pub(super) struct Mover<'a> {
    picks: &'a mut dyn FnMut(*const u8) -> bool,
    budget: usize,
    counts: MoveCounts,
}

impl Mover<'_> {
    /// Whether the caller must move the allocation of so many bytes that `address` points into.
    pub fn picks<T>(&mut self, address: *const T, bytes: usize) -> bool {
        if !(1..=BLOCK_BYTES_MAX).contains(&bytes) {
            return false;
        }
        let is_picked = (self.picks)(address.cast());
        *(if is_picked { &mut self.counts.hits } else { &mut self.counts.misses }) += 1;
        self.spend(if is_picked { 2 + bytes / BYTES_PER_LOOK } else { 1 });
        is_picked
    }

    pub fn bytes(&mut self, bytes: &mut Box<[u8]>) {
        if self.picks(bytes.as_ptr(), bytes.len()) {
            *bytes = bytes.clone();
        }
    }

    /// A buffer that a reply or another key shares stays: a copy would add to it.
    pub fn shared(&mut self, bytes: &mut DataBuffer) {
        if bytes.is_unique() && self.picks(bytes.as_ptr(), bytes.len()) {
            *bytes = DataBuffer::new(Bytes::copy_from_slice(bytes));
        }
    }

    /// Moves only the box, not what its content points to. So do `list` and `queue`.
    pub fn boxed<T>(&mut self, boxed: &mut Box<T>) {
        if self.picks(&raw const **boxed, size_of::<T>()) {
            reallocate(boxed);
        }
    }

    /// Returns the content of a box that has parts. The box moves with the first of them.
    pub fn with_first<'b, T>(&mut self, part: usize, boxed: &'b mut Box<T>) -> &'b mut T {
        if part == 0 {
            self.boxed(boxed);
        }
        boxed
    }

    pub fn list<T>(&mut self, list: &mut Vec<T>) {
        if self.picks(list.as_ptr(), list.capacity() * size_of::<T>()) {
            let mut old = std::mem::replace(list, Vec::with_capacity(list.capacity()));
            list.append(&mut old);
        }
    }

    pub fn queue<T>(&mut self, queue: &mut VecDeque<T>) {
        if queue.front().is_some_and(|first| self.picks(first, queue.capacity() * size_of::<T>())) {
            let mut old = std::mem::replace(queue, VecDeque::with_capacity(queue.capacity()));
            queue.append(&mut old);
        }
    }

    /// Takes work off the budget that has cost as much as looking at so many blocks.
    pub fn spend(&mut self, looks: usize) {
        self.budget = self.budget.saturating_sub(looks);
    }
}

impl Keyspace {
    /// Goes on with the round, or begins one, and looks at about `budget` blocks. `picks` gets an address within each of
    /// these live allocations, and returns true to have it moved. Returns false at the end of the round.
    pub fn defragment(
        &mut self,
        budget: usize,
        picks: &mut dyn FnMut(*const u8) -> bool,
        counts: &mut MoveCounts,
    ) -> bool {
        let _scope = Account::Data.enter();
        let (mut mover, cursor) = (Mover { picks, budget, counts: MoveCounts::default() }, &mut self.defragmentation);
        let has_more = loop {
            let Some(database) = self.databases.get_mut(cursor.db) else {
                *cursor = Cursor::default();
                break false;
            };
            let (db, Some(slot)) = (cursor.db, database.next_held(cursor.slot)) else {
                *cursor = Cursor { db: cursor.db + 1, ..Cursor::default() };
                continue;
            };
            if slot != cursor.slot {
                *cursor = Cursor { db, slot, ..Cursor::default() };
            }
            let table = database.table_mut(slot).expect("an occupied slot has a table");
            let index = table.bucket_index(cursor.hash);
            if move_bucket(&mut table.buckets_mut()[index], cursor, &mut mover) {
                *cursor = match table.hash_behind(cursor.hash) {
                    Some(hash) => Cursor { db, slot, hash, ..Cursor::default() },
                    None => {
                        table.move_directory(&mut mover);
                        Cursor { db, slot: slot + 1, ..Cursor::default() }
                    }
                };
            }
            if mover.budget == 0 {
                break true;
            }
        };
        counts.add(mover.counts);
        has_more
    }

    /// Gives up the round under way, if there is one.
    pub fn rewind_defragmentation(&mut self) {
        self.defragmentation = Cursor::default();
    }
}

/// Returns true when the bucket is done, and false if the budget is spent before. Each call makes progress.
fn move_bucket(bucket: &mut Bucket, cursor: &mut Cursor, mover: &mut Mover<'_>) -> bool {
    for index in bucket.lower_bound(cursor.tag)..bucket.len() {
        bucket.prefetch_at(index + ENTRIES_AHEAD);
        if bucket.tag(index) != cursor.tag {
            (cursor.tag, cursor.part, cursor.has_moved) = (bucket.tag(index), 0, false);
            if mover.budget == 0 {
                return false;
            }
        }
        let (hits_before, mut part) = (mover.counts.hits, cursor.part);
        if part == 0 {
            bucket.with_entry(index, |entry| entry.move_blocks(mover));
        }
        while bucket.object_mut(index).is_some_and(|object| object.move_part(part, mover)) {
            part += 1;
            mover.spend(1);
            if mover.budget == 0 {
                (cursor.part, cursor.has_moved) = (part, cursor.has_moved || mover.counts.hits > hits_before);
                return false;
            }
        }
        let has_moved = cursor.has_moved || mover.counts.hits > hits_before;
        *(if has_moved { &mut mover.counts.key_hits } else { &mut mover.counts.key_misses }) += 1;
    }
    let array_bytes = bucket.allocated_bytes();
    bucket.move_array_if(|array| mover.picks(array, array_bytes));
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::hash::{Hash, HashLimits};
    use crate::keyspace::model_tests::{keyspace, text};
    use crate::keyspace::{Collection, Key, LoadedValue, StoredAccess};

    /// Moves all blocks, and returns the counts and the number of slices.
    fn round(keyspace: &mut Keyspace, budget: usize) -> (MoveCounts, usize) {
        let mut counts = MoveCounts::default();
        let slices_count = (1..).find(|_| !keyspace.defragment(budget, &mut |_| true, &mut counts)).unwrap();
        (counts, slices_count)
    }

    #[test]
    fn a_round_visits_each_key_once_whatever_its_budget() {
        let mut keyspace = keyspace(2);
        for number in 0..600 {
            let name = format!("{}{number}", ["{a}", "{a}", ""][number % 3]);
            keyspace.write(number % 2, Key::new(name.as_bytes())).set_string(&vec![b'v'; number]);
        }
        for budget in [0, 1, 50, usize::MAX] {
            let (counts, _) = round(&mut keyspace, budget);
            assert_eq!((counts.key_hits, counts.key_misses), (600, 0));
        }
        assert_eq!(text(keyspace.read(1, Key::new(b"599")).unwrap()), [b'v'; 599]);
    }

    #[test]
    fn a_round_visits_the_keys_of_slots_that_are_arriving() {
        let mut keyspace = keyspace(1);
        keyspace.write(0, Key::new(b"key")).set_string(&[b'v'; 100]);
        keyspace.hide_slots(&crate::base::slot::SlotSet::full());
        assert_eq!(round(&mut keyspace, usize::MAX).0.key_hits, 1);
    }

    #[test]
    fn a_large_collection_moves_in_slices() {
        let (mut keyspace, mut hash) = (keyspace(1), Hash::large());
        for number in 0..400 {
            hash.set(number.to_string().as_bytes(), &[b'v'; 200], HashLimits { entries: 0, value_bytes: 0 });
        }
        let value = LoadedValue::Object(hash.into_object());
        keyspace.load(0, Key::new(b"hash"), value, None, StoredAccess::default());
        let (counts, slices_count) = round(&mut keyspace, 20);
        assert!(counts.hits > 400 && counts.key_hits == 1 && slices_count > 20, "{counts:?} in {slices_count}");
    }

    #[test]
    fn a_buffer_that_a_reply_shares_stays() {
        let (mut keyspace, reply) = (keyspace(1), Bytes::from(vec![b'v'; 20_000]));
        keyspace.write(0, Key::new(b"key")).set_shared(reply.clone());
        round(&mut keyspace, 10);
        assert!(!reply.is_unique());
    }
}
