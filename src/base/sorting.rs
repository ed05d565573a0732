//! Sorting for code whose speed does not matter: tools, settings and reports.
//!
//! The standard library compiles its sort anew for each element type and each comparison, about 7 KB of machine code each
//! time. These methods share one copy, which orders indexes and calls the comparison through a pointer.

use std::cmp::Ordering;

/// Stable sorts that add almost no code. They allocate an index for each element.
pub trait CompactSort<T> {
    /// Like `sort_by`.
    fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Like `sort_by_key`.
    fn compact_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.compact_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    /// Like `sort_by_cached_key`: calls `key` once for each element.
    fn compact_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);

    /// Like `sort`.
    fn compact_sort(&mut self)
    where
        T: Ord,
    {
        self.compact_sort_by(T::cmp);
    }
}

impl<T> CompactSort<T> for [T] {
    fn compact_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order = sorted_indexes(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        apply_order(order, &mut |one, other| self.swap(one, other));
    }

    fn compact_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys: Vec<K> = self.iter().map(key).collect();
        let order = sorted_indexes(keys.len(), &mut |one, other| keys[one].cmp(&keys[other]));
        apply_order(order, &mut |one, other| self.swap(one, other));
    }
}

#[inline(never)]
fn sorted_indexes(count: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..count).collect();
    order.sort_by(|one, other| compare(*one, *other));
    order
}

/// Brings the element at `order[index]` to `index`, by following each cycle of the permutation once.
#[inline(never)]
fn apply_order(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for first in 0..order.len() {
        let mut index = first;
        loop {
            let source = std::mem::replace(&mut order[index], index);
            if source == first || source == index {
                break;
            }
            swap(index, source);
            index = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_order_is_that_of_the_standard_stable_sort(items in prop::collection::vec((0..8u8, any::<u8>()), 0..60)) {
            let [mut expected, mut by_key, mut by_cached_key] = [(); 3].map(|()| items.clone());
            expected.sort_by_key(|item| item.0);
            by_key.compact_sort_by_key(|item| item.0);
            by_cached_key.compact_sort_by_cached_key(|item| item.0);
            prop_assert_eq!([by_key, by_cached_key], [expected.clone(), expected]);
        }
    }
}
