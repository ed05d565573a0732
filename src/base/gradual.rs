//! Hash tables that grow and shrink gradually, for those whose size users decide. An ordinary table rehashes all its items at once.
//!
//! A table that is full or sparse becomes the *old* one. Each later change moves a few of its items to the new one.

use std::iter::Chain;
use std::ops::Range;

use hashbrown::HashTable;
use hashbrown::hash_table::IntoIter;

use super::sparse;

/// A change empties so many buckets of the old table.
const STEP_BUCKETS: usize = 64;

/// An item that knows its hash.
pub trait Hashed {
    fn table_hash(&self) -> u64;
}

/// Items by their hashes. As with `hashbrown::HashTable`, the caller compares them.
pub struct GradualTable<T> {
    new: HashTable<T>,
    /// In a box, because there may be a small table for each slot.
    old: Option<Box<Old<T>>>,
}

/// A table that is being emptied. It has at least one item.
struct Old<T> {
    table: HashTable<T>,
    /// The buckets before this one are empty.
    next_bucket: usize,
}

impl<T> Default for GradualTable<T> {
    fn default() -> Self {
        GradualTable { new: HashTable::new(), old: None }
    }
}

impl<T: Hashed> GradualTable<T> {
    #[inline]
    pub fn len(&self) -> usize {
        self.new.len() + self.old.as_ref().map_or(0, |old| old.table.len())
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.new.is_empty() && self.old.is_none()
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.new.iter().chain(self.old.iter().flat_map(|old| &old.table))
    }

    /// The items in these buckets, or `None` if the table ends before them. Changes move items between buckets.
    pub fn items_in(&self, buckets: Range<usize>) -> Option<impl Iterator<Item = &T>> {
        let tables = [&self.new].into_iter().chain(self.old.as_ref().map(|old| &old.table));
        let has_any = tables.clone().any(|table| buckets.start < table.num_buckets());
        has_any.then(|| tables.flat_map(move |table| buckets.clone().filter_map(|at| table.get_bucket(at))))
    }

    #[inline]
    pub fn find(&self, hash: u64, is_wanted: impl Fn(&T) -> bool) -> Option<&T> {
        self.new.find(hash, &is_wanted).or_else(|| self.old.as_ref()?.table.find(hash, &is_wanted))
    }

    pub fn find_mut(&mut self, hash: u64, is_wanted: impl Fn(&T) -> bool) -> Option<&mut T> {
        self.new.find_mut(hash, &is_wanted).or_else(|| self.old.as_mut()?.table.find_mut(hash, &is_wanted))
    }

    /// Adds an item that is not in the table.
    pub fn insert_unique(&mut self, item: T) -> &mut T {
        self.resize_step(self.new.len() == self.new.capacity() && self.new.num_buckets() > STEP_BUCKETS);
        self.new.insert_unique(item.table_hash(), item, T::table_hash).into_mut()
    }

    pub fn remove(&mut self, hash: u64, is_wanted: impl Fn(&T) -> bool) -> Option<T> {
        let (item, _) = match self.new.find_entry(hash, &is_wanted) {
            Ok(found) => found.remove(),
            Err(_) => self.old.as_mut()?.table.find_entry(hash, &is_wanted).ok()?.remove(),
        };
        self.resize_step(sparse::is_sparse(self.new.len(), size_of::<T>(), self.new.allocation_size()));
        Some(item)
    }

    /// Removes some item. `cursor` may be any number, and is advanced for the next call.
    pub fn remove_any(&mut self, cursor: &mut u32) -> Option<T> {
        // A long stride spreads the gaps, so that no search has far to go.
        *cursor = cursor.wrapping_add(0x9e37_79b9);
        let (table, first) = match &self.old {
            Some(old) => (&old.table, old.next_bucket),
            None => (&self.new, (*cursor as usize * self.new.num_buckets()) >> u32::BITS),
        };
        let count = table.num_buckets();
        let hash = (first..first + count).find_map(|at| table.get_bucket(at % count))?.table_hash();
        self.remove(hash, |_| true)
    }

    /// Goes on with a resize, or begins one if that `is_due`.
    fn resize_step(&mut self, is_due: bool) {
        if is_due && self.old.is_none() {
            // There is room for each insertion until the old table is empty.
            let count =
                sparse::room_for(self.new.len()).max(self.new.len() + self.new.num_buckets().div_ceil(STEP_BUCKETS));
            let table = std::mem::replace(&mut self.new, HashTable::with_capacity(count));
            self.old = Some(Box::new(Old { table, next_bucket: 0 }));
        }
        let Some(old) = &mut self.old else { return };
        let end = (old.next_bucket + STEP_BUCKETS).min(old.table.num_buckets());
        for bucket in std::mem::replace(&mut old.next_bucket, end)..end {
            if let Ok((item, _)) = old.table.get_bucket_entry(bucket).map(|entry| entry.remove()) {
                self.new.insert_unique(item.table_hash(), item, T::table_hash);
            }
        }
        if old.table.is_empty() {
            self.old = None;
        }
    }
}

impl<T> IntoIterator for GradualTable<T> {
    type Item = T;
    type IntoIter = Chain<IntoIter<T>, IntoIter<T>>;

    fn into_iter(self) -> Self::IntoIter {
        self.new.into_iter().chain(self.old.map(|old| old.table).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeSet;

    use super::*;
    use crate::base::random::Random;

    thread_local! {
        static HASHED_COUNT: Cell<usize> = const { Cell::new(0) };
    }

    impl Hashed for u64 {
        fn table_hash(&self) -> u64 {
            HASHED_COUNT.set(HASHED_COUNT.get() + 1);
            self.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(20)
        }
    }

    #[test]
    fn no_change_moves_many_items_and_none_is_lost() {
        let (mut table, mut model) = (GradualTable::<u64>::default(), BTreeSet::new());
        let (mut random, mut cursor) = (Random::new(1), 0);
        for inserts_percent in [90, 50, 10, 100, 0, 0] {
            for _ in 0..40_000 {
                let item = random.below(200_000);
                let (hash, is_item) = (item.table_hash(), |other: &u64| *other == item);
                assert_eq!(table.find(hash, is_item), model.get(&item));
                if model.remove(&item) {
                    assert_eq!(table.remove(hash, is_item), Some(item));
                } else if random.below(100) < inserts_percent {
                    model.insert(*table.insert_unique(item));
                } else {
                    assert!(table.remove_any(&mut cursor).map_or(model.is_empty(), |any| model.remove(&any)));
                }
                assert!(HASHED_COUNT.take() <= STEP_BUCKETS + 2);
            }
            assert_eq!((table.len(), &table.iter().copied().collect()), (model.len(), &model));
        }
        assert!(table.old.is_none() && table.new.allocation_size() <= 4096);
    }
}
