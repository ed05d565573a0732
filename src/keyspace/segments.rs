//! A vector in segments, for the tables of large collections. It grows and shrinks at its end without moving its items,
//! and a snapshot shares it segment by segment (`base::sharing`).

use std::iter::{Chain, Flatten, Once, once};
use std::ops::{Index, IndexMut};

use super::defragmentation::Mover;
use crate::base::sharing::{CopyOnWrite, Share};

type Segment<T> = CopyOnWrite<Vec<T>>;
pub type Iter<'a, T> = Flatten<Chain<Once<&'a Segment<T>>, std::slice::Iter<'a, Segment<T>>>>;

/// Items in segments of `LEN`. Mutable access to an item copies its segment, if that is shared.
#[derive(Clone, Debug, Default)]
pub struct Segments<T, const LEN: usize> {
    /// Most vectors have only this one, and reach their items with one cache miss less.
    first: Segment<T>,
    /// None is empty, and those in front of one are full.
    later: Vec<Segment<T>>,
    len: usize,
}

impl<T: Clone, const LEN: usize> Segments<T, LEN> {
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn push(&mut self, item: T) {
        if self.len > 0 && self.len.is_multiple_of(LEN) {
            self.later.push(Vec::with_capacity(LEN).into());
        }
        let last = self.later.last_mut().unwrap_or(&mut self.first);
        if last.len() == last.capacity() {
            let more = (last.len() / 2).clamp(1, LEN - last.len());
            last.reserve_exact(more);
        }
        last.push(item);
        self.len += 1;
    }

    pub fn pop(&mut self) -> Option<T> {
        let item = self.later.last_mut().unwrap_or(&mut self.first).pop()?;
        let has_lost_segment = self.later.pop_if(|segment| segment.is_empty()).is_some();
        if has_lost_segment && self.later.capacity() / 4 > self.later.len() {
            self.later.shrink_to_fit();
        }
        self.len -= 1;
        Some(item)
    }

    #[inline]
    pub fn iter(&self) -> Iter<'_, T> {
        once(&self.first).chain(&self.later).flatten()
    }

    /// Bytes allocated, without what the items point to.
    pub fn memory_bytes(&self) -> usize {
        let capacity = self.first.capacity() + self.later.iter().map(|segment| segment.capacity()).sum::<usize>();
        self.later.capacity() * size_of::<Segment<T>>() + capacity * size_of::<T>()
    }

    /// Frees items from the last, and takes the `effort` of each off `budget`. Returns true when none is left. The vector
    /// is of no other use afterwards.
    pub fn dismantle(&mut self, budget: &mut usize, effort: impl Fn(&T) -> usize) -> bool {
        loop {
            if let Some(segment) = self.later.last_mut().unwrap_or(&mut self.first).unshared() {
                while let Some(item) = segment.pop_if(|_| *budget > 0) {
                    *budget = budget.saturating_sub(effort(&item));
                }
                if !segment.is_empty() {
                    return false;
                }
            }
            if self.later.pop().is_none() {
                return true;
            }
        }
    }

    /// Defragments the item at `index` with `move_item`, unless it is shared. The first item of a segment takes the
    /// segment along. Returns false if there is no such item.
    pub(super) fn move_part(
        &mut self,
        index: usize,
        mover: &mut Mover<'_>,
        move_item: impl FnOnce(&mut T, &mut Mover<'_>),
    ) -> bool {
        if index >= self.len {
            return false;
        }
        if index == 0 {
            mover.list(&mut self.later);
        }
        if let Some(segment) = self.segment_mut(index).unshared() {
            if index.is_multiple_of(LEN) {
                mover.list(segment);
            }
            move_item(&mut segment[index % LEN], mover);
        }
        true
    }

    #[inline]
    fn segment_mut(&mut self, index: usize) -> &mut Segment<T> {
        assert!(index < self.len);
        self.later.get_mut((index / LEN).wrapping_sub(1)).unwrap_or(&mut self.first)
    }
}

impl<T, const LEN: usize> Index<usize> for Segments<T, LEN> {
    type Output = T;

    #[inline]
    fn index(&self, index: usize) -> &T {
        assert!(index < self.len);
        &self.later.get((index / LEN).wrapping_sub(1)).unwrap_or(&self.first)[index % LEN]
    }
}

impl<T: Clone, const LEN: usize> IndexMut<usize> for Segments<T, LEN> {
    #[inline]
    fn index_mut(&mut self, index: usize) -> &mut T {
        &mut self.segment_mut(index)[index % LEN]
    }
}

impl<T, const LEN: usize> Share for Segments<T, LEN> {
    fn share(&mut self) -> Self {
        Segments { first: self.first.share(), later: self.later.iter_mut().map(Share::share).collect(), len: self.len }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_len(len: usize) -> Segments<usize, 4> {
        let mut items = Segments::default();
        (0..len).for_each(|item| items.push(item));
        items
    }

    #[test]
    fn a_shared_copy_keeps_its_items() {
        let mut items = of_len(10);
        let copy = items.share();
        items[1] = 100;
        assert!((3..10).rev().all(|item| items.pop() == Some(item)));
        items.push(7);
        assert_eq!((items.len(), Vec::from_iter(items.iter().copied())), (4, vec![0, 100, 2, 7]));
        assert!(copy.iter().copied().eq(0..10));
    }

    #[test]
    fn dismantling_keeps_to_its_budget() {
        let mut items = of_len(10);
        assert!(!items.dismantle(&mut 12, |_| 2));
        assert!(items.iter().copied().eq(0..4));
        let mut budget = 9;
        assert!(items.dismantle(&mut budget, |_| 2));
        assert_eq!(budget, 1);
    }
}
