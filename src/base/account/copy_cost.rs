//! How much memory a copy keeps alive that shares the parts of its value (`base::sharing`).
//!
//! At first that is nothing. It grows with each part that the value replaces or drops. A replaced part counts with the size of its
//! replacement, and a dropped one with the average size.

use super::OPEN_COPY;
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
        let Counts { sum, parts_count, value_bytes, retained_bytes } = &*self.0;
        let bytes = bytes.unwrap_or_else(|| value_bytes.div_ceil(parts_count.get()));
        let bytes = bytes.min(value_bytes - retained_bytes.get());
        if bytes > 0 {
            retained_bytes.set(retained_bytes.get() + bytes);
            sum.0.set(sum.bytes() + bytes);
        }
    }

    /// Takes the count out of its sum, and counts no more. Must come before the copy is dropped.
    pub fn close(self) {
        let Counts { sum, value_bytes, retained_bytes, .. } = &*self.0;
        sum.0.set(sum.bytes().saturating_sub(retained_bytes.get()));
        retained_bytes.set(*value_bytes);
    }
}
