//! Hash tables that grow and shrink gradually, for those whose size users decide. An ordinary table rehashes all its items at once.
//!
//! A table that is full or sparse becomes the *old* one. Each later change moves a few of its items to the new one.

use std::hash::{BuildHasher, Hash};
use std::iter::Chain;

use hashbrown::HashTable;
use hashbrown::hash_table::IntoIter;

use super::hash::SeededState;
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
    old: HashTable<T>,
    /// The buckets of `old` before this one are empty.
    next_bucket: usize,
}

impl<T> Default for GradualTable<T> {
    fn default() -> Self {
        GradualTable { new: HashTable::new(), old: HashTable::new(), next_bucket: 0 }
    }
}

impl<T: Hashed> GradualTable<T> {
    #[inline]
    pub fn len(&self) -> usize {
        self.new.len() + self.old.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.new.iter().chain(&self.old)
    }

    #[inline]
    pub fn find(&self, hash: u64, is_wanted: impl Fn(&T) -> bool) -> Option<&T> {
        self.new.find(hash, &is_wanted).or_else(|| self.old.find(hash, &is_wanted))
    }

    pub fn find_mut(&mut self, hash: u64, is_wanted: impl Fn(&T) -> bool) -> Option<&mut T> {
        self.new.find_mut(hash, &is_wanted).or_else(|| self.old.find_mut(hash, &is_wanted))
    }

    /// Adds an item that is not in the table.
    pub fn insert_unique(&mut self, item: T) -> &mut T {
        self.resize_step(self.new.len() == self.new.capacity());
        self.new.insert_unique(item.table_hash(), item, T::table_hash).into_mut()
    }

    pub fn remove(&mut self, hash: u64, is_wanted: impl Fn(&T) -> bool) -> Option<T> {
        let (item, _) =
            self.new.find_entry(hash, &is_wanted).or_else(|_| self.old.find_entry(hash, &is_wanted)).ok()?.remove();
        self.resize_step(sparse::is_sparse(self.new.len(), size_of::<T>(), self.new.allocation_size()));
        Some(item)
    }

    /// Removes some item. `cursor` is where the last search has ended, or any number.
    pub fn remove_any(&mut self, cursor: &mut usize) -> Option<T> {
        let table = if self.old.is_empty() { &self.new } else { &self.old };
        let (first, count) = (if self.old.is_empty() { *cursor } else { self.next_bucket }, table.num_buckets());
        let (bucket, item) = (first..first + count).find_map(|at| Some((at % count, table.get_bucket(at % count)?)))?;
        // A long stride spreads the gaps, so that no search has far to go.
        *cursor = bucket + ((count / 8 * 5) | 1);
        self.remove(item.table_hash(), |_| true)
    }

    /// Goes on with a resize, or begins one if that `is_due`.
    fn resize_step(&mut self, is_due: bool) {
        if is_due && self.old.is_empty() {
            // There is room for each insertion until the old table is empty.
            let count =
                sparse::room_for(self.new.len()).max(self.new.len() + self.new.num_buckets().div_ceil(STEP_BUCKETS));
            self.old = std::mem::replace(&mut self.new, HashTable::with_capacity(count));
            self.next_bucket = 0;
        } else if self.old.allocation_size() == 0 {
            return;
        }
        let end = (self.next_bucket + STEP_BUCKETS).min(self.old.num_buckets());
        for bucket in std::mem::replace(&mut self.next_bucket, end)..end {
            if let Ok((item, _)) = self.old.get_bucket_entry(bucket).map(|entry| entry.remove()) {
                self.new.insert_unique(item.table_hash(), item, T::table_hash);
            }
        }
        if self.old.is_empty() {
            self.old = HashTable::new();
        }
    }
}

impl<T> IntoIterator for GradualTable<T> {
    type Item = T;
    type IntoIter = Chain<IntoIter<T>, IntoIter<T>>;

    fn into_iter(self) -> Self::IntoIter {
        self.new.into_iter().chain(self.old)
    }
}

/// A map in a [`GradualTable`].
#[derive(Default)]
pub struct GradualMap<K, V> {
    table: GradualTable<Pair<K, V>>,
    hasher: SeededState,
}

struct Pair<K, V> {
    hash: u64,
    key: K,
    value: V,
}

impl<K, V> Hashed for Pair<K, V> {
    fn table_hash(&self) -> u64 {
        self.hash
    }
}

impl<K: Eq + Hash, V: Default> GradualMap<K, V> {
    pub fn len(&self) -> usize {
        self.table.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.table.iter().map(|pair| &pair.key)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.table.find_mut(self.hasher.hash_one(key), |pair| pair.key == *key).map(|pair| &mut pair.value)
    }

    /// The value of a key, which gets the default one if it is new.
    pub fn get_or_default(&mut self, key: K) -> &mut V {
        let hash = self.hasher.hash_one(&key);
        if self.table.find(hash, |pair| pair.key == key).is_none() {
            return &mut self.table.insert_unique(Pair { hash, key, value: V::default() }).value;
        }
        &mut self.table.find_mut(hash, |pair| pair.key == key).expect("the key was just found").value
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.table.remove(self.hasher.hash_one(key), |pair| pair.key == *key).map(|pair| pair.value)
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
        assert!(table.new.allocation_size() + table.old.allocation_size() <= 4096);
    }
}
