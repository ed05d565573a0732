//! Copy on write for the parts of large collections.
//!
//! A snapshot needs the old state of a value that is about to change. [`Share::share`] gives it a copy that has the same
//! parts, and a write then copies only the part that it changes. A part that is not shared costs no counter.
//! A [`CopyCost`] can count what the copy keeps alive.

use std::mem::take;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use super::account::{CopyCost, data_bytes};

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
    Shared(Handle<T>),
}

/// One value's hold of a shared part.
#[derive(Debug)]
pub struct Handle<T>(Arc<Counted<T>>);

#[derive(Debug)]
struct Counted<T> {
    part: T,
    cost: Option<CopyCost>,
}

impl<T> Handle<T> {
    /// The count that must hear of it when this holder lets go: only one is left then, who is the copy.
    fn cost_of_leaving(&self) -> Option<&CopyCost> {
        self.0.cost.as_ref().filter(|_| Arc::strong_count(&self.0) == 2)
    }
}

impl<T> Drop for Handle<T> {
    fn drop(&mut self) {
        self.cost_of_leaving().inspect(|cost| cost.add_part(None));
    }
}

impl<T: Clone + Default> CopyOnWrite<T> {
    /// Mutable access that never copies. `None` while another value has this part too.
    pub fn unshared(&mut self) -> Option<&mut T> {
        let is_shared = matches!(self, Self::Shared(handle) if Arc::strong_count(&handle.0) > 1);
        (!is_shared).then(|| &mut **self)
    }

    #[cold]
    #[inline(never)]
    fn make_own(&mut self) -> &mut T {
        if let Self::Shared(handle) = self {
            let before_bytes = data_bytes();
            let own = Arc::get_mut(&mut handle.0).map(|only| take(&mut only.part));
            let own = own.unwrap_or_else(|| handle.0.part.clone());
            let own_bytes = u64::try_from(data_bytes() - before_bytes).ok().filter(|bytes| *bytes > 0);
            handle.cost_of_leaving().inspect(|cost| cost.add_part(own_bytes));
            // While there is a third holder, dropping the handle does not count the part again.
            let _third = Arc::clone(&handle.0);
            *self = Self::Own(own);
        }
        self
    }
}

impl<T: Default> Share for CopyOnWrite<T> {
    fn share(&mut self) -> Self {
        let mut handle = match take(self) {
            Self::Own(part) => Handle(Arc::new(Counted { part, cost: None })),
            Self::Shared(handle) => handle,
        };
        if let Some(only) = Arc::get_mut(&mut handle.0) {
            only.cost = CopyCost::for_new_part();
        }
        let other = Handle(Arc::clone(&handle.0));
        *self = Self::Shared(handle);
        Self::Shared(other)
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
            Self::Shared(handle) => {
                std::hint::cold_path();
                &handle.0.part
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

    #[test]
    fn a_cost_counts_the_parts_that_only_the_copy_has() {
        let mut parts = vec![CopyOnWrite::from(vec![0_u8; 100]); 10];
        let sum = crate::base::account::CopyCosts::default();
        let share = |parts: &mut Vec<CopyOnWrite<Vec<u8>>>| parts.iter_mut().map(Share::share).collect::<Vec<_>>();
        let (copy, cost) = sum.count(1000, || share(&mut parts));
        drop(share(&mut parts));
        assert_eq!(sum.bytes(), 0);
        parts.truncate(7);
        parts[0][0] = 1;
        assert_eq!(sum.bytes(), 400);
        cost.close();
        drop(copy);
        assert_eq!(sum.bytes(), 0);
    }
}
