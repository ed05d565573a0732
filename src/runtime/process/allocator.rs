//! The allocator: mimalloc, with bytes counted per thread so that a core knows what it uses.
//!
//! A core may free what another one allocated (a batch that crossed the mesh); a thread's balance may then be negative, the
//! sum over all threads is right. Counting costs an addition on a thread's own cache line.
//!
//! What waits for the reader of a snapshot, or on its way to the log of replicas or to another node, is in no balance ([`Uncounted`]): it
//! is no reason to evict keys. Nor has one what Lua machines take (`script::memory`).

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ops::Deref;

use libmimalloc_sys::{mi_free, mi_malloc, mi_realloc};
use mimalloc::MiMalloc;

use crate::base::block_size::block_bytes;
use crate::engine::core::MemoryFigures;

thread_local! {
    static ALLOCATED_BYTES: Cell<i64> = const { Cell::new(0) };
}

/// The counting allocator; `main` installs it.
pub struct CountingAllocator;

/// Every block of mimalloc is aligned like this. Its functions that take an alignment are slower.
const PLAIN_ALIGN: usize = 8;
/// A block of up to this size is copied when it shrinks to a smaller size class.
const SHRUNK_BYTES_MAX: usize = 64 << 10;

/// What a layout counts as. Its size is padded to its alignment, which gives it a block that is aligned.
#[inline]
const fn counted_layout(layout: Layout) -> i64 {
    block_bytes(layout.pad_to_align().size()) as i64
}

/// Adds to this thread's balance, and returns it.
#[inline]
pub fn count(bytes: i64) -> i64 {
    // After the thread's locals are gone nobody asks any more.
    let counted = ALLOCATED_BYTES.try_with(|total| {
        total.set(total.get() + bytes);
        total.get()
    });
    counted.unwrap_or_default()
}

// SAFETY: every call is passed on to mimalloc, for at least the size and the alignment that are asked for. Counting
// touches only a thread-local integer.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(counted_layout(layout));
        // SAFETY: the caller's contract is mimalloc's.
        unsafe {
            match layout.align() {
                ..=PLAIN_ALIGN => mi_malloc(layout.pad_to_align().size()).cast(),
                _ => MiMalloc.alloc(layout.pad_to_align()),
            }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-counted_layout(layout));
        // SAFETY: the caller's contract is mimalloc's.
        unsafe { MiMalloc.dealloc(pointer, layout.pad_to_align()) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(counted_layout(layout));
        // SAFETY: the caller's contract is mimalloc's.
        unsafe { MiMalloc.alloc_zeroed(layout.pad_to_align()) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller vouches that the new size makes a layout. The rest of its contract is mimalloc's.
        unsafe {
            let new = Layout::from_size_align_unchecked(new_size, layout.align()).pad_to_align();
            count(counted_layout(new) - counted_layout(layout));
            match layout.align() {
                // mimalloc would keep a block of up to twice the size, which would waste what no count shows.
                ..=PLAIN_ALIGN if layout.size() <= SHRUNK_BYTES_MAX && counted_layout(new) < counted_layout(layout) => {
                    let smaller = mi_malloc(new.size()).cast::<u8>();
                    if !smaller.is_null() {
                        smaller.copy_from_nonoverlapping(pointer, new_size);
                        mi_free(pointer.cast());
                    }
                    smaller
                }
                ..=PLAIN_ALIGN => mi_realloc(pointer.cast(), new.size()).cast(),
                _ => MiMalloc.realloc(pointer, layout.pad_to_align(), new.size()),
            }
        }
    }
}

/// Bytes that no thread's balance has, whoever makes, holds or drops them.
#[derive(Debug, Default)]
pub struct Uncounted(Vec<u8>);

impl Uncounted {
    /// Lends the bytes out to be changed.
    #[inline]
    pub fn change<R>(&mut self, change: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        let before = self.0.capacity();
        let result = change(&mut self.0);
        if self.0.capacity() != before {
            count(counted(before) - counted(self.0.capacity()));
        }
        result
    }

    /// The bytes, in this thread's balance from now on.
    pub fn into_counted(mut self) -> Vec<u8> {
        self.change(std::mem::take)
    }

    /// Bytes that are allocated.
    pub fn capacity(&self) -> usize {
        self.0.capacity()
    }
}

impl From<Vec<u8>> for Uncounted {
    fn from(bytes: Vec<u8>) -> Uncounted {
        count(-counted(bytes.capacity()));
        Uncounted(bytes)
    }
}

impl Deref for Uncounted {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Uncounted {
    fn drop(&mut self) {
        count(counted(self.0.capacity()));
    }
}

/// What the allocation of a list counts as.
pub fn counted_list<T>(list: &Vec<T>) -> i64 {
    counted(list.capacity() * size_of::<T>())
}

/// What an allocation of so many bytes counts as.
pub fn counted(capacity: usize) -> i64 {
    if capacity == 0 { 0 } else { block_bytes(capacity) as i64 }
}

/// Takes the balance of a thread that has ended over.
pub fn take_over(figures: MemoryFigures) {
    count(figures.allocated_bytes);
}

/// Returns what `work` returns, and by how much it has changed this thread's balance.
pub fn measure<R>(work: impl FnOnce() -> R) -> (R, i64) {
    let before = figures().allocated_bytes;
    (work(), figures().allocated_bytes - before)
}

/// This thread's balance.
pub fn figures() -> MemoryFigures {
    MemoryFigures { allocated_bytes: ALLOCATED_BYTES.with(Cell::get) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As in the program: else nothing would be counted but what `Uncounted` takes off.
    /// The address sanitizer sees only the blocks of the system's allocator.
    #[cfg(not(system_allocator))]
    #[global_allocator]
    static INSTALLED: CountingAllocator = CountingAllocator;

    #[test]
    fn what_is_allocated_and_freed_balances() {
        let before = figures().allocated_bytes;
        let layout = Layout::from_size_align(1000, 8).unwrap();
        // SAFETY: a valid layout, and the block is freed with the same one.
        unsafe {
            let block = CountingAllocator.alloc(layout);
            assert!(figures().allocated_bytes >= before + 1000);
            let block = CountingAllocator.realloc(block, layout, 5000);
            assert!(figures().allocated_bytes >= before + 5000);
            CountingAllocator.dealloc(block, Layout::from_size_align(5000, 8).unwrap());
        }
        assert_eq!(figures().allocated_bytes, before);
    }

    #[test]
    fn what_is_uncounted_leaves_no_trace_on_any_thread() {
        let before = figures().allocated_bytes;
        let ordinary = vec![7u8; 1000];
        let with_it = figures().allocated_bytes;
        let mut bytes = Uncounted::from(ordinary);
        assert_eq!((with_it > before + 999, figures().allocated_bytes), (true, before));
        bytes.change(|bytes| bytes.extend_from_slice(&[8; 100_000]));
        assert_eq!((bytes.len(), bytes[1000], figures().allocated_bytes), (101_000, 8, before));
        let elsewhere = std::thread::spawn(move || {
            let before = figures().allocated_bytes;
            drop(bytes);
            figures().allocated_bytes - before
        });
        assert_eq!(elsewhere.join().unwrap(), 0);
        drop(Uncounted::default());
        // The other thread has freed some of what this one allocated to start it.
        let before = figures().allocated_bytes;
        let bytes = Uncounted::from(vec![7u8; 1000]).into_counted();
        assert_eq!((bytes.len(), figures().allocated_bytes), (1000, before + super::counted(1000)));
    }

    #[test]
    fn blocks_are_aligned_and_count_as_what_they_take() {
        for (bytes, align) in (1..4096).chain([5000, 9000, 20000]).flat_map(|bytes| [1, 8, 16].map(|to| (bytes, to))) {
            let layout = Layout::from_size_align(bytes, align).unwrap();
            // SAFETY: as above.
            unsafe {
                let (block, counted) = measure(|| CountingAllocator.alloc(layout));
                assert_eq!(counted as usize, libmimalloc_sys::mi_usable_size(block.cast()), "{layout:?}");
                let grown = CountingAllocator.realloc(block, layout, bytes + 24);
                assert!(block.addr() % align == 0 && grown.addr() % align == 0, "{layout:?}");
                CountingAllocator.dealloc(grown, Layout::from_size_align(bytes + 24, align).unwrap());
            }
        }
    }
}
