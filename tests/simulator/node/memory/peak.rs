//! The node's allocator, with a record of the most memory that a core has had within one step.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

use slotcore::runtime::process::allocator::{CountingAllocator, count};

thread_local! {
    /// The thread's first and highest balance since [`growth_in`] began.
    static BALANCES: Cell<Option<(i64, i64)>> = const { Cell::new(None) };
    static BLOCKS_COUNT: Cell<u64> = const { Cell::new(0) };
}

pub struct PeakAllocator;

#[inline(always)]
fn note_balance() {
    let bytes = count(0);
    BALANCES.set(Some(match BALANCES.get() {
        None => (bytes, bytes),
        Some((first, highest)) if bytes > highest => (first, bytes),
        Some(_) => return,
    }));
}

// SAFETY: every call is passed on unchanged.
unsafe impl GlobalAlloc for PeakAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        BLOCKS_COUNT.set(BLOCKS_COUNT.get() + 1);
        note_balance();
        // SAFETY: as above.
        unsafe { CountingAllocator.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        note_balance();
        // SAFETY: as above.
        unsafe { CountingAllocator.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        note_balance();
        // SAFETY: as above.
        unsafe { CountingAllocator.realloc(block, layout, new_size) }
    }
}

/// By how many bytes a core has grown at most in one step. Its last allocation shows only in the balance after the step.
pub fn growth_in(step: impl FnOnce()) -> i64 {
    BALANCES.set(None);
    step();
    BALANCES.get().map_or(0, |(first, highest)| highest - first)
}

/// How many blocks `work` has allocated.
pub fn allocations_in(work: impl FnOnce()) -> u64 {
    let before = BLOCKS_COUNT.get();
    work();
    BLOCKS_COUNT.get() - before
}
