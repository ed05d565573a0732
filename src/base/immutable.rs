//! Values that several cores read, and that none changes meanwhile.

use std::ops::Deref;
use std::sync::atomic::{Ordering, fence};
use std::sync::{Arc, Weak};

/// A handle of such a value. A clone is another handle. The value must have no interior mutability.
#[derive(Debug)]
pub struct Immutable<T: ?Sized>(Arc<T>);

/// Tells whether a value still has a handle, and does not keep it.
#[derive(Debug)]
pub struct Observer<T>(Weak<T>);

impl<T> Immutable<T> {
    pub fn new(value: T) -> Immutable<T> {
        Immutable(Arc::new(value))
    }

    /// Mutable access, if the value has no other handle and no observer.
    pub fn get_mut(&mut self) -> Option<&mut T> {
        Arc::get_mut(&mut self.0)
    }

    /// Mutable access. If the value has another handle, this one gets a copy first.
    pub fn make_mut(&mut self) -> &mut T
    where
        T: Clone,
    {
        Arc::make_mut(&mut self.0)
    }

    /// Whether the value has another handle.
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// How many handles the value has. Other threads may change that at any time.
    pub fn handles_count(&self) -> usize {
        Arc::strong_count(&self.0)
    }

    pub fn observer(&self) -> Observer<T> {
        Observer(Arc::downgrade(&self.0))
    }
}

impl<T: ?Sized> Immutable<T> {
    /// Whether both are handles of one value.
    pub fn is_same(&self, other: &Immutable<T>) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// Orders this thread's earlier changes of handles before its later looks at others. Of two threads that each change one
/// value's handles, call this and look at the other's, at least one sees the change.
pub fn order_handles() {
    fence(Ordering::SeqCst);
}

impl<T> Clone for Observer<T> {
    fn clone(&self) -> Self {
        Observer(self.0.clone())
    }
}

impl<T> Observer<T> {
    /// Another handle, unless the last one has gone.
    pub fn handle(&self) -> Option<Immutable<T>> {
        self.0.upgrade().map(Immutable)
    }

    /// Whether the last handle has gone.
    pub fn is_freed(&self) -> bool {
        self.0.strong_count() == 0
    }
}

impl<T: ?Sized> Clone for Immutable<T> {
    fn clone(&self) -> Self {
        Immutable(self.0.clone())
    }
}

impl<T: ?Sized> Default for Immutable<T>
where
    Arc<T>: Default,
{
    fn default() -> Self {
        Immutable(Arc::default())
    }
}

impl<T: ?Sized> Deref for Immutable<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> From<Vec<T>> for Immutable<[T]> {
    fn from(items: Vec<T>) -> Self {
        Immutable(items.into())
    }
}

impl From<&[u8]> for Immutable<[u8]> {
    fn from(bytes: &[u8]) -> Self {
        Immutable(bytes.into())
    }
}

impl<T> FromIterator<T> for Immutable<[T]> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Immutable(items.into_iter().collect())
    }
}
