//! A place for one boxed value, from which any core can take it without a lock.

use std::marker::PhantomData;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicPtr, Ordering};

/// Holds a value or nothing.
pub struct Mailbox<T: Send> {
    /// Null, or from `Box::into_raw`.
    value: AtomicPtr<T>,
    /// Gives the mailbox the variance of a cell.
    _cell: PhantomData<fn(T) -> T>,
}

impl<T: Send> Mailbox<T> {
    /// # Panics
    /// The mailbox is not empty.
    pub fn put(&self, value: Box<T>) {
        assert!(self.swap(Box::into_raw(value)).is_none(), "a mailbox holds one value");
    }

    /// Takes the value out, if there is one.
    pub fn take(&self) -> Option<Box<T>> {
        self.swap(null_mut())
    }

    fn swap(&self, new: *mut T) -> Option<Box<T>> {
        let old = self.value.swap(new, Ordering::AcqRel);
        // SAFETY: the pointer is from `Box::into_raw`, and the swap has given it to this caller alone.
        (!old.is_null()).then(|| unsafe { Box::from_raw(old) })
    }
}

impl<T: Send> Default for Mailbox<T> {
    fn default() -> Self {
        Mailbox { value: AtomicPtr::default(), _cell: PhantomData }
    }
}

impl<T: Send> Drop for Mailbox<T> {
    fn drop(&mut self) {
        self.take();
    }
}
