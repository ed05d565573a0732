//! Copy on write for the parts of large collections.
//!
//! A snapshot needs the old state of a value that is about to change. [`Share::share`] gives it a copy that has the same
//! parts, and a write then copies only the part that it changes. A part that is not shared costs no counter.

use std::mem::take;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// A value that can be copied without its elements.
pub trait Share {
    /// Returns an equal value, with the same order and cursors. Later changes of either do not show in the other.
    fn share(&mut self) -> Self;
}

impl<T: Share> Share for Box<T> {
    fn share(&mut self) -> Self {
        Box::new(T::share(self))
    }
}

/// A part of a collection. Mutable access copies it if it is shared.
#[derive(Debug)]
pub enum CopyOnWrite<T> {
    Own(T),
    Shared(Arc<T>),
}

impl<T: Clone + Default> CopyOnWrite<T> {
    /// Mutable access that never copies. `None` while another value has this part too.
    pub fn unshared(&mut self) -> Option<&mut T> {
        let is_shared = matches!(self, Self::Shared(part) if Arc::strong_count(part) > 1);
        (!is_shared).then(|| &mut **self)
    }

    #[cold]
    #[inline(never)]
    fn make_own(&mut self) -> &mut T {
        if let Self::Shared(part) = take(self) {
            *self = Self::Own(Arc::unwrap_or_clone(part));
        }
        self
    }
}

impl<T: Default> Share for CopyOnWrite<T> {
    fn share(&mut self) -> Self {
        let part = match take(self) {
            Self::Own(part) => Arc::new(part),
            Self::Shared(part) => part,
        };
        *self = Self::Shared(Arc::clone(&part));
        Self::Shared(part)
    }
}

/// A clone shares nothing, so that each key has its own memory.
impl<T: Clone> Clone for CopyOnWrite<T> {
    fn clone(&self) -> Self {
        Self::Own(T::clone(self))
    }
}

impl<T: Default> Default for CopyOnWrite<T> {
    fn default() -> Self {
        Self::Own(T::default())
    }
}

impl<T> From<T> for CopyOnWrite<T> {
    fn from(part: T) -> Self {
        Self::Own(part)
    }
}

impl<T> Deref for CopyOnWrite<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        match self {
            Self::Own(part) => part,
            Self::Shared(part) => {
                std::hint::cold_path();
                part
            }
        }
    }
}

impl<T: Clone + Default> DerefMut for CopyOnWrite<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        match self {
            Self::Own(part) => part,
            shared => shared.make_own(),
        }
    }
}

impl<'a, T> IntoIterator for &'a CopyOnWrite<Vec<T>> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_copied_only_by_a_write_while_it_is_shared() {
        let mut part = CopyOnWrite::from(vec![1, 2]);
        let (address, mut old) = (part.as_ptr(), part.share());
        assert!(part.unshared().is_none());
        assert_eq!([part.as_ptr(), old.as_ptr()], [address; 2]);
        part[0] = 3;
        assert_eq!([&part[..], &old[..]], [[3, 2], [1, 2]]);
        assert_eq!(old.unshared().map(|old| old.as_ptr()), Some(address));
    }
}
