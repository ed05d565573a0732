//! A queue whose items are one slice, for the places of `pending` replies. Each request for another core has one, and a ring
//! would cost several times as much to add, find and remove it.

use std::ops::{Deref, DerefMut};

/// Removed items stay until they are so many, and as many as the others. So each item is moved once at most, on average.
const REMOVED_COUNT_MIN: usize = 64;

pub(super) struct Places<T> {
    items: Vec<T>,
    /// How many at its beginning have been removed.
    removed_count: usize,
}

impl<T> Default for Places<T> {
    fn default() -> Self {
        Places { items: Vec::new(), removed_count: 0 }
    }
}

impl<T> Places<T> {
    #[inline(always)]
    pub fn len(&self) -> usize {
        self.items.len() - self.removed_count
    }

    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub fn capacity(&self) -> usize {
        self.items.capacity()
    }

    #[inline(always)]
    pub fn push(&mut self, item: T) {
        self.items.push(item);
    }

    /// Removes the first items. They are dropped later.
    ///
    /// # Panics
    /// There are fewer.
    #[inline(always)]
    pub fn remove_first(&mut self, count: usize) {
        assert!(count <= self.len());
        self.removed_count += count;
        if self.removed_count == self.items.len() || self.removed_count >= self.len().max(REMOVED_COUNT_MIN) {
            self.drop_removed();
        }
    }

    #[inline(never)]
    fn drop_removed(&mut self) {
        self.items.drain(..std::mem::take(&mut self.removed_count));
    }
}

impl<T> Deref for Places<T> {
    type Target = [T];

    #[inline(always)]
    fn deref(&self) -> &[T] {
        &self.items[self.removed_count..]
    }
}

impl<T> DerefMut for Places<T> {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut [T] {
        &mut self.items[self.removed_count..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_is_never_empty_does_not_grow() {
        let mut places = Places::default();
        (0..3).for_each(|number| places.push(number));
        for first in 0..10_000 {
            assert_eq!(*places, [first, first + 1, first + 2]);
            places.push(first + 3);
            places.remove_first(1);
        }
        assert!(places.capacity() <= 2 * REMOVED_COUNT_MIN);
        places.remove_first(3);
        assert!(places.is_empty());
    }
}
