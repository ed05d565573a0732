//! How much memory a copy keeps alive that shares the parts of its value (`base::sharing`).
//!
//! At first that is nothing. It grows with each part that the value replaces or drops. A replaced part counts with the size of its
//! replacement, and a dropped one with the average size.

use super::{OPEN_COPY, data_bytes};
use crate::base::immutable::Immutable;
use crate::base::shared_number::SharedNumber;

/// The sum for some copies. Values move between threads, but only one thread at a time has them.
#[derive(Clone, Debug, Default)]
pub struct CopyCosts(SharedNumber);

/// The count for one copy. Each shared part has a handle of it.
#[derive(Clone, Debug)]
pub struct CopyCost(Immutable<Counts>);

#[derive(Debug, Default)]
struct Counts {
    sum: CopyCosts,
    value_bytes: u64,
    /// 0 when it is closed.
    parts_count: SharedNumber,
    retained_bytes: SharedNumber,
}

impl CopyCosts {
    pub fn bytes(&self) -> u64 {
        self.0.get()
    }

    /// Runs `share`, which copies a value of so many bytes. Returns the copy and its count.
    pub fn count<T>(&self, value_bytes: u64, share: impl FnOnce() -> T) -> (T, CopyCost) {
        let cost = CopyCost(Immutable::new(Counts { sum: self.clone(), value_bytes, ..Counts::default() }));
        OPEN_COPY.set(Some(cost.clone()));
        let copy = share();
        OPEN_COPY.set(None);
        (copy, cost)
    }
}

impl CopyCost {
    /// The handle for a part that is being shared, if that is counted.
    pub(in crate::base) fn for_new_part() -> Option<CopyCost> {
        OPEN_COPY.with_borrow(Clone::clone).inspect(|cost| cost.0.parts_count.increment())
    }

    /// Counts a part that only the copy has from now on. `None` if its size is unknown.
    pub(in crate::base) fn add_part(&self, bytes: Option<u64>) {
        let Counts { parts_count, value_bytes, retained_bytes, .. } = &*self.0;
        let Some(average_bytes) = value_bytes.checked_div(parts_count.get()) else { return };
        let left_bytes = value_bytes.saturating_sub(retained_bytes.get());
        self.set(retained_bytes.get() + bytes.unwrap_or(average_bytes.min(left_bytes)));
    }

    /// What only this copy has.
    pub fn bytes(&self) -> u64 {
        self.0.retained_bytes.get()
    }

    /// Runs `free`, in which the copy lets go of parts. Those that are freed count no longer.
    pub fn while_freeing<T>(&self, free: impl FnOnce() -> T) -> T {
        let (retained_bytes, before_bytes) = (self.0.retained_bytes.get(), data_bytes());
        let result = free();
        self.set(retained_bytes.saturating_sub((before_bytes - data_bytes()).max(0).unsigned_abs()));
        result
    }

    /// Takes the count out of its sum, and counts no more. Must come before the copy is dropped.
    pub fn close(self) {
        self.0.parts_count.set(0);
        self.set(0);
    }

    fn set(&self, bytes: u64) {
        let Counts { sum, retained_bytes, .. } = &*self.0;
        sum.0.set((sum.bytes() + bytes).saturating_sub(retained_bytes.get()));
        retained_bytes.set(bytes);
    }
}
