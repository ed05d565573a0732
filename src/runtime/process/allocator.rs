//! The allocator: mimalloc, with bytes counted per thread so that a core knows what it uses.
//!
//! A core may free what another one allocated (a batch that crossed the mesh); a thread's balance may then be negative, the
//! sum over all threads is right. Counting costs an addition on a thread's own cache line.
//!
//! Each thread has a second heap for data (`base::account`). So a page has blocks of one account, and short-lived blocks
//! leave no holes between the keys. A core that has taken over keys also uses their `foreign_blocks` again.
//!
//! `used_memory` leaves out what waits for the reader of a snapshot or for another node ([`Uncounted`]), and what Lua machines
//! take (`script::memory`).

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ops::Deref;
use std::ptr::null_mut;

use libmimalloc_sys::{
    mi_free, mi_heap_get_default, mi_heap_malloc, mi_heap_malloc_aligned, mi_heap_malloc_small, mi_heap_realloc,
    mi_heap_realloc_aligned, mi_heap_t, mi_heap_zalloc_aligned, mi_malloc, mi_malloc_aligned, mi_malloc_small,
    mi_realloc, mi_realloc_aligned, mi_zalloc_aligned,
};

use super::{foreign_blocks, pages};
use crate::base::account::{self, Account};
use crate::base::block_size::block_bytes;
use crate::engine::memory::MemoryFigures;

thread_local! {
    static ALLOCATED_BYTES: Cell<i64> = const { Cell::new(0) };
    static DATA_HEAP: Cell<*mut mi_heap_t> = const { Cell::new(null_mut()) };
}

unsafe extern "C" {
    /// From mimalloc.h. Its Rust bindings lack it.
    fn mi_heap_new_ex(tag: c_int, allow_destroy: bool, arena: c_int) -> *mut mi_heap_t;
}

/// The counting allocator; `main` installs it.
pub struct CountingAllocator;

/// Every block of mimalloc is aligned like this. Its functions that take an alignment are slower.
const PLAIN_ALIGN: usize = 8;
/// A block of up to this size is copied when it shrinks to a smaller size class.
const SHRUNK_BYTES_MAX: usize = 64 << 10;

/// What a small block counts as, by its size in words. mimalloc has quicker functions for these sizes.
const SMALL_BLOCK_BYTES: [u16; 129] = {
    let mut table = [0; _];
    let mut words = 0;
    while words < table.len() {
        table[words] = block_bytes(words * PLAIN_ALIGN) as u16;
        words += 1;
    }
    table
};

/// The size of the block for a layout, if that is small and needs no special alignment.
#[inline(always)]
fn small_block_bytes(layout: Layout) -> Option<usize> {
    let bytes = SMALL_BLOCK_BYTES.get(layout.size().wrapping_add(PLAIN_ALIGN - 1) / PLAIN_ALIGN)?;
    (layout.align() <= PLAIN_ALIGN).then_some(usize::from(*bytes))
}

/// What a layout counts as. Its size is padded to its alignment, which gives it a block that is aligned.
#[inline(always)]
fn counted_layout(layout: Layout) -> usize {
    small_block_bytes(layout).unwrap_or_else(|| block_bytes(layout.pad_to_align().size()))
}

/// Adds to this thread's balance, and returns it.
#[inline]
pub fn count(bytes: i64) -> i64 {
    // After the thread's locals are gone nobody asks any more.
    let counted = ALLOCATED_BYTES.try_with(|total| {
        total.set(total.get().wrapping_add(bytes));
        total.get()
    });
    counted.unwrap_or_default()
}

/// This thread's heap for an account. It lives as long as the thread.
#[inline(always)]
pub(super) fn heap_of(account: Account) -> *mut mi_heap_t {
    match account {
        // SAFETY: takes no arguments.
        Account::Work => unsafe { mi_heap_get_default() },
        Account::Data => {
            DATA_HEAP.try_with(Cell::get).ok().filter(|heap| !heap.is_null()).unwrap_or_else(new_data_heap)
        }
    }
}

#[cold]
#[inline(never)]
fn new_data_heap() -> *mut mi_heap_t {
    // mimalloc gives the pages of a thread that has ended to a heap with the same tag. The default heap has 0.
    const TAG: c_int = 1;
    const ANY_ARENA: c_int = 0;
    // SAFETY: takes no pointers.
    let heap = unsafe { mi_heap_new_ex(TAG, false, ANY_ARENA) };
    if heap.is_null() {
        std::process::abort();
    }
    DATA_HEAP.set(heap);
    heap
}

/// Takes a block from the heap of an account. mimalloc finds the default heap faster than `heap_of` does.
#[inline(always)]
fn allocate(layout: Layout, account: Account) -> *mut c_void {
    let size = layout.pad_to_align().size();
    // SAFETY: the alignment is a power of two, and the heap is this thread's own.
    unsafe {
        match (layout.align(), account) {
            (..=PLAIN_ALIGN, Account::Work) => mi_malloc(size),
            (..=PLAIN_ALIGN, Account::Data) => mi_heap_malloc(heap_of(account), size),
            (align, Account::Work) => mi_malloc_aligned(size, align),
            (align, Account::Data) => mi_heap_malloc_aligned(heap_of(account), size, align),
        }
    }
}

/// Takes a block of any layout from the current account, and counts it.
#[inline(never)]
fn allocate_any(layout: Layout) -> *mut u8 {
    let (account, bytes) = (Account::current(), counted_layout(layout));
    let kept =
        if account == Account::Data && layout.align() <= PLAIN_ALIGN { foreign_blocks::take(bytes) } else { None };
    count_allocated(kept.map_or_else(|| allocate(layout, account), <*mut u8>::cast), bytes, account)
}

/// Frees a block of any layout, and counts that.
///
/// # Safety
/// As for `dealloc`.
#[inline(never)]
unsafe fn free_any(block: *mut u8, layout: Layout) {
    let bytes = counted_layout(layout);
    // SAFETY: the caller owns the block, and gives it up.
    unsafe {
        if count_freed(block, bytes) && layout.align() <= PLAIN_ALIGN && foreign_blocks::keep(block, bytes) {
            return;
        }
        pages::discard_if_tight(block, layout.size());
        mi_free(block.cast());
    }
}

/// Counts the result of an allocation, unless that has failed.
#[inline(always)]
fn count_allocated(block: *mut c_void, bytes: usize, account: Account) -> *mut u8 {
    if !block.is_null() {
        count(bytes as i64);
        account::note_allocated(block.addr(), bytes, account);
    }
    block.cast()
}

/// Counts a block before it is freed. After that, another thread may have its address. Returns true if it is data, and not
/// large.
#[inline(always)]
fn count_freed(block: *mut u8, bytes: usize) -> bool {
    count((bytes as i64).wrapping_neg());
    account::note_freed(block.addr(), bytes)
}

// SAFETY: every call is passed on to mimalloc, with a heap of this thread, for at least the size and the alignment that are
// asked for. A kept block has that size and alignment too. Counting does not use this allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(bytes) = small_block_bytes(layout) else { return allocate_any(layout) };
        // SAFETY: the size is small, and the heap is this thread's own.
        unsafe {
            match Account::current() {
                Account::Work => count_allocated(mi_malloc_small(bytes), bytes, Account::Work),
                Account::Data => {
                    let block = match foreign_blocks::take(bytes) {
                        Some(kept) => kept.cast(),
                        None => mi_heap_malloc_small(heap_of(Account::Data), bytes),
                    };
                    count_allocated(block, bytes, Account::Data)
                }
            }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller's contract is mimalloc's.
        unsafe {
            let Some(bytes) = small_block_bytes(layout) else { return free_any(pointer, layout) };
            if !(count_freed(pointer, bytes) && foreign_blocks::keep(pointer, bytes)) {
                mi_free(pointer.cast());
            }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let account = Account::current();
        // SAFETY: the caller's contract is mimalloc's.
        let block = unsafe {
            match account {
                Account::Work => mi_zalloc_aligned(layout.pad_to_align().size(), layout.align()),
                Account::Data => mi_heap_zalloc_aligned(heap_of(account), layout.pad_to_align().size(), layout.align()),
            }
        };
        count_allocated(block, counted_layout(layout), account)
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        let account = account::account_of(pointer.addr(), counted_layout(layout));
        count_freed(pointer, counted_layout(layout));
        // SAFETY: the caller vouches that the new size makes a layout. The rest of its contract is mimalloc's.
        unsafe {
            let new = Layout::from_size_align_unchecked(new_size, layout.align()).pad_to_align();
            let block = match (layout.align(), account) {
                // mimalloc would keep a block of up to twice the size, which would waste what no count shows.
                _ if layout.size() <= SHRUNK_BYTES_MAX && counted_layout(new) < counted_layout(layout) => {
                    let smaller = allocate(new, account);
                    if !smaller.is_null() {
                        smaller.cast::<u8>().copy_from_nonoverlapping(pointer, new_size);
                        mi_free(pointer.cast());
                    }
                    smaller
                }
                _ if new_size > layout.size() && pages::must_move_in_steps(layout.size(), new_size) => {
                    let larger = allocate(new, account);
                    if !larger.is_null() {
                        pages::move_in_steps(pointer, larger.cast(), layout.size());
                        mi_free(pointer.cast());
                    }
                    larger
                }
                (..=PLAIN_ALIGN, Account::Work) => mi_realloc(pointer.cast(), new.size()),
                (..=PLAIN_ALIGN, Account::Data) => mi_heap_realloc(heap_of(account), pointer.cast(), new.size()),
                (align, Account::Work) => mi_realloc_aligned(pointer.cast(), new.size(), align),
                (align, Account::Data) => mi_heap_realloc_aligned(heap_of(account), pointer.cast(), new.size(), align),
            };
            if block.is_null() {
                count_allocated(pointer.cast(), counted_layout(layout), account);
            }
            count_allocated(block, counted_layout(new), account)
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

/// Takes the balance of another thread over.
pub fn take_over(figures: MemoryFigures) {
    count(figures.allocated_bytes);
    account::count_data(figures.data_bytes);
}

/// Returns this thread's balance, and sets it to zero.
pub fn take_figures() -> MemoryFigures {
    let own = figures();
    take_over(MemoryFigures { allocated_bytes: -own.allocated_bytes, data_bytes: -own.data_bytes });
    own
}

/// Returns what `work` returns, and by how much it has changed this thread's balance.
pub fn measure<R>(work: impl FnOnce() -> R) -> (R, i64) {
    let before = figures().allocated_bytes;
    (work(), figures().allocated_bytes - before)
}

/// This thread's balance.
pub fn figures() -> MemoryFigures {
    MemoryFigures { allocated_bytes: count(0), data_bytes: account::data_bytes() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::account::DataBuffer;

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
    fn a_block_keeps_its_account_through_each_size_and_on_any_thread() {
        for (own, other) in [(Account::Data, Account::Work), (Account::Work, Account::Data)] {
            let before = account::data_bytes();
            let scope = own.enter();
            let mut block = vec![0u8; 10];
            drop(scope);
            let share = i64::from(own == Account::Data);
            for bytes in [100, 15_000, 40_000, 20_000, 9000, 40 << 20, 30 << 20, 24] {
                let _scope = other.enter();
                block.resize(bytes, 0);
                block.shrink_to_fit();
                assert_eq!(account::data_bytes() - before, share * counted(bytes), "{own:?}, {bytes}");
            }
            let elsewhere = std::thread::spawn(move || {
                drop(block);
                account::data_bytes()
            });
            assert_eq!(elsewhere.join().unwrap(), -share * counted(24));
        }
    }

    #[test]
    fn a_large_buffer_is_data_while_any_key_has_it() {
        for bytes in [DataBuffer::MOVED_BYTES_MIN, 20_000, 70_000, 40 << 20] {
            let before = account::data_bytes();
            let arguments = [(); 3].map(|()| bytes::Bytes::from(vec![0; bytes]));
            let first = DataBuffer::new(arguments[1].clone());
            let mut second = first.clone();
            let _part = DataBuffer::new(arguments[0].slice(8..));
            drop(first);
            assert_eq!(account::data_bytes() - before, counted(bytes));
            let reply = second.take();
            assert_eq!(account::data_bytes(), before);
            drop((reply, second, arguments));
            assert_eq!(account::data_bytes(), before);
        }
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
