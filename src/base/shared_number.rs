//! A number that several cores read and change.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A handle of such a number, which begins at 0. A clone is another handle. All cores see all changes in one order.
#[derive(Clone, Debug, Default)]
pub struct SharedNumber(Arc<AtomicU64>);

impl SharedNumber {
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    pub fn set(&self, number: u64) {
        self.0.store(number, Ordering::SeqCst);
    }

    pub fn increment(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }

    /// Adds to the number, which must not become negative. Returns the number before.
    pub fn add(&self, change: i64) -> u64 {
        self.0.fetch_add(change.cast_unsigned(), Ordering::SeqCst)
    }

    /// Sets the number, unless it is greater already.
    pub fn raise_to(&self, number: u64) {
        self.0.fetch_max(number, Ordering::SeqCst);
    }
}
