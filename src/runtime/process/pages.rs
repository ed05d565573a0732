//! The allocator's pages: which ones are sparse, and when empty ones go back to the system.
//!
//! A page has blocks of one size, and belongs to the thread that has first allocated from it. Any thread may free a block,
//! but only the owner can use the room again, or give the page up.

#![allow(unsafe_code)]

use std::cell::OnceCell;
use std::ffi::{c_long, c_void};
use std::mem::MaybeUninit;
use std::ptr::null_mut;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use libmimalloc_sys::{
    mi_heap_area_t, mi_heap_collect, mi_heap_new, mi_heap_set_default, mi_heap_t, mi_heap_visit_blocks,
    mi_is_in_heap_region, mi_option_get, mi_option_set, mi_option_set_default, mi_option_t,
    mi_unsafe_heap_page_is_under_utilized,
};

use super::allocator::heap_of;
use super::foreign_blocks;
use crate::base::account::Account;
use crate::base::simulated;
use crate::engine::defragmentation::FOREIGN_WINDOWS_COUNT;
use crate::keyspace::{Keyspace, MoveCounts};

/// The numbers of two options in mimalloc.h. Its Rust bindings have no names for them.
const PURGE_DELAY_MS: mi_option_t = 15;
const ARENA_PURGE_MULTIPLIER: mi_option_t = 24;
/// Defragmentation empties pages of which at most so much is used.
const SPARSE_PERCENT: usize = 90;
/// Addresses belong to the windows of defragmentation in stripes of this size, which is eight times the largest shared page.
const WINDOW_STRIPE_BYTES: u64 = 4 << 20;
/// A smaller block has too few whole pages to be worth a system call.
const DISCARDED_BYTES_MIN: usize = 16 << 10;
/// [`move_in_steps`] has so many bytes twice.
const MOVED_STEP_BYTES: usize = 1 << 20;
/// [`EagerRelease`] goes on for so long after its cause has ended.
const LINGER_US: u64 = 200_000;

/// Whether memory is tight ([`EagerRelease`]).
static IS_TIGHT: AtomicBool = AtomicBool::new(false);
/// Whether there is also much work. A small cache that is full is always tight, and needs each freed block again at once.
static IS_DISCARDING: AtomicBool = AtomicBool::new(false);
/// A block of this size matters for the room that the container has left, even without much work ([`follow_room`]).
static SCARCE_BYTES_MIN: AtomicUsize = AtomicUsize::new(usize::MAX);

thread_local! {
    static QUERY_HEAP: OnceCell<*mut mi_heap_t> = const { OnceCell::new() };
}

/// Makes mimalloc keep free pages for 100 ms before it returns them to the system, unless its environment variables say
/// otherwise. With its default of 10 ms, the memory of a replaced large value is often gone before the next one arrives,
/// and the page faults cost as much as the rest of the SET. The delay for whole segments, which is the product of the two
/// options, stays at 100 ms. Must be called before the first thread starts.
pub fn configure() {
    for (option, value) in [(PURGE_DELAY_MS, 100), (ARENA_PURGE_MULTIPLIER, 1)] {
        // SAFETY: this only stores a number, and no other thread reads it yet.
        unsafe { mi_option_set_default(option, value) };
    }
    // zstd trains with glibc's allocator. That would keep the large blocks of a training once it has seen one freed, unless
    // it has a fixed size from which it maps them.
    #[cfg(target_env = "gnu")]
    // SAFETY: this only stores a number.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 128 << 10);
    }
}

/// Runs `work`, and returns each page that it empties to the system at once. Thousands of them at a later moment would
/// stall the core.
pub fn releasing_at_once<R>(work: impl FnOnce() -> R) -> R {
    set_release_delay(false);
    let result = work();
    set_release_delay(!IS_TIGHT.load(Relaxed));
    result
}

/// Runs a step of a query, whose blocks of work get pages of their own. Those are empty when the query ends. In the usual
/// heap, a few lasting blocks between its rows, such as entries of the slow log, would keep them resident.
pub fn in_query_heap<R>(step: impl FnOnce() -> R) -> R {
    // SAFETY: both heaps are this thread's own, and live as long as it does. mimalloc ignores a null heap.
    unsafe {
        let usual = mi_heap_set_default(QUERY_HEAP.with(|heap| *heap.get_or_init(|| mi_heap_new())));
        let result = step();
        mi_heap_set_default(usual);
        result
    }
}

/// Takes the bytes that the container has left, or `None` if it has ample room.
pub fn follow_room(free_bytes: Option<usize>) {
    const DIVISOR: usize = 32;
    // Rounding keeps the cache line shared, which each free of a large block reads.
    let bytes = free_bytes.map_or(usize::MAX, |bytes| (bytes / DIVISOR).next_power_of_two());
    if SCARCE_BYTES_MIN.load(Relaxed) != bytes {
        SCARCE_BYTES_MIN.store(bytes, Relaxed);
    }
}

/// Whether the memory of a large block must not stay resident after its use.
#[inline]
fn is_scarce(bytes: usize) -> bool {
    IS_DISCARDING.load(Relaxed) || bytes >= SCARCE_BYTES_MIN.load(Relaxed)
}

/// While much work meets tight memory, returns a large block to the system. mimalloc would keep it until its owner thread
/// runs again, and until all other blocks of its page are free.
///
/// # Safety
/// The caller owns these bytes, and is about to free them.
#[inline]
pub(super) unsafe fn discard_if_tight(block: *mut u8, bytes: usize) {
    if bytes >= DISCARDED_BYTES_MIN && is_scarce(bytes) {
        // SAFETY: as above.
        unsafe { discard(block, bytes) }
    }
}

/// Whether a block that grows to `new_bytes` must not be resident twice ([`move_in_steps`]). Smaller blocks matter too if they
/// double: the input buffers of hundreds of clients do that at the same time.
#[inline]
pub(super) fn must_move_in_steps(bytes: usize, new_bytes: usize) -> bool {
    let matters = bytes >= MOVED_STEP_BYTES || bytes >= DISCARDED_BYTES_MIN && new_bytes >= bytes + bytes / 2;
    matters && is_scarce(bytes)
}

/// Copies a block, and returns each part of the original to the system as soon as it is copied.
///
/// # Safety
/// The caller owns so many bytes at both places, which do not overlap. It is about to free those at `from`.
#[cold]
pub(super) unsafe fn move_in_steps(from: *mut u8, to: *mut u8, bytes: usize) {
    for start in (0..bytes).step_by(MOVED_STEP_BYTES) {
        let length = MOVED_STEP_BYTES.min(bytes - start);
        // SAFETY: the part lies within both blocks.
        unsafe {
            to.add(start).copy_from_nonoverlapping(from.add(start), length);
            discard(from.add(start), length);
        }
    }
}

/// Returns the system's pages that lie wholly within these bytes. They read as zeros afterwards.
///
/// # Safety
/// The caller owns these bytes.
#[cold]
unsafe fn discard(block: *mut u8, bytes: usize) {
    // SAFETY: the range lies within the block. If the call fails, the memory only stays resident.
    unsafe {
        let page_bytes = libc::sysconf(libc::_SC_PAGESIZE) as usize;
        let start = block.addr().next_multiple_of(page_bytes);
        let length = (block.addr() + bytes).saturating_sub(start) / page_bytes * page_bytes;
        libc::madvise(block.with_addr(start).cast(), length, libc::MADV_DONTNEED);
    }
}

/// Sets for all threads whether empty pages stay for a moment, as they usually do.
pub fn set_release_delay(has_delay: bool) {
    static USUAL_DELAY_MS: OnceLock<c_long> = OnceLock::new();
    // SAFETY: an option is one aligned word, which mimalloc reads anew for each page. Other threads may see either value
    // meanwhile. Both are valid, and the last one that each thread stores is the usual one.
    unsafe {
        let usual_ms = *USUAL_DELAY_MS.get_or_init(|| mi_option_get(PURGE_DELAY_MS));
        // A negative delay means never.
        mi_option_set(PURGE_DELAY_MS, if has_delay { usual_ms } else { usual_ms.min(0) });
    }
}

/// Returns the empty pages of a core at once while memory is tight, and for a moment longer. Otherwise each core would keep
/// the pages of its largest work, and all together several times the budget.
#[derive(Default)]
pub struct EagerRelease {
    /// Monotonic microseconds. The end is 0 while the usual delay applies.
    end_us: u64,
    collect_at_us: u64,
    /// Until then, large blocks go back when they are freed.
    discard_end_us: u64,
}

impl EagerRelease {
    /// Comes at the end of each turn. `has_much_work` is true if work takes more than half of its limit.
    #[inline]
    pub fn follow(&mut self, is_tight: bool, has_much_work: bool, now_us: u64) {
        const COLLECT_INTERVAL_US: u64 = 10_000;
        self.follow_work(is_tight && has_much_work, now_us);
        if is_tight {
            self.end_us = now_us + LINGER_US;
        } else if self.end_us == 0 {
            return;
        } else if now_us > self.end_us {
            self.end_us = 0;
            IS_TIGHT.store(false, Relaxed);
            return set_release_delay(true);
        }
        set_release_delay(false);
        if now_us >= self.collect_at_us {
            self.collect_at_us = now_us + COLLECT_INTERVAL_US;
            IS_TIGHT.store(true, Relaxed);
            collect_heaps(&[Account::Work], false);
        }
    }

    #[inline]
    fn follow_work(&mut self, must_discard: bool, now_us: u64) {
        if must_discard {
            self.discard_end_us = now_us + LINGER_US;
        }
        if self.discard_end_us != 0 {
            let goes_on = now_us <= self.discard_end_us;
            IS_DISCARDING.store(goes_on, Relaxed);
            self.discard_end_us = if goes_on { self.discard_end_us } else { 0 };
        }
    }
}

/// Returns this thread's free pages to the system (MEMORY PURGE).
pub fn purge() {
    foreign_blocks::release();
    collect_heaps(&[Account::Data, Account::Work], true);
}

/// Returns this thread's free pages of work to the system, and the part of its stack that is not in use.
pub fn release_work() {
    collect_heaps(&[Account::Work], true);
    release_stack();
}

/// Returns the pages of this thread's stack that only earlier, deeper calls have used.
#[inline(never)]
pub fn release_stack() {
    /// More than this function and those that it calls need.
    const FRAMES_BYTES: usize = 4 << 10;
    if simulated::must_repeat() {
        return;
    }
    let (mut attributes, mut lowest, mut stack_bytes) = (MaybeUninit::uninit(), null_mut(), 0);
    // SAFETY: the attributes are used only if they were filled. The stack grows downwards, so no frame is in the range.
    unsafe {
        if libc::pthread_getattr_np(libc::pthread_self(), attributes.as_mut_ptr()) != 0 {
            return;
        }
        libc::pthread_attr_getstack(attributes.as_ptr(), &raw mut lowest, &raw mut stack_bytes);
        libc::pthread_attr_destroy(attributes.as_mut_ptr());
        let unused_bytes = attributes.as_ptr().addr().wrapping_sub(lowest.addr() + FRAMES_BYTES);
        // A sanitizer may keep variables elsewhere.
        if unused_bytes < stack_bytes {
            discard(lowest.cast(), unused_bytes);
        }
    }
}

/// Prepares [`purge`] in steps. A purge walks each block that was freed since the last one, which takes 40 ms after a million
/// deletions. A visit of a page does the same walk for that page alone.
///
/// Visits this thread's pages of data until `goes_on` returns false, and returns true in that case. `goes_on` gets the number of
/// pages visited so far. mimalloc always begins with the first page, but passes visited ones quickly.
pub fn prepare_purge(goes_on: &mut dyn FnMut(usize) -> bool) -> bool {
    type Visit<'a> = (usize, &'a mut dyn FnMut(usize) -> bool);
    unsafe extern "C" fn visit(
        _: *const mi_heap_t,
        _: *const mi_heap_area_t,
        _: *mut c_void,
        _: usize,
        state: *mut c_void,
    ) -> bool {
        // SAFETY: `state` is the pair below, which nothing else uses during the visit.
        let (pages_count, goes_on) = unsafe { &mut *state.cast::<Visit<'_>>() };
        *pages_count += 1;
        goes_on(*pages_count)
    }
    if simulated::must_repeat() {
        return false;
    }
    let mut state: Visit<'_> = (0, goes_on);
    // SAFETY: the heap is this thread's own. Outside of the scope of data, `goes_on` cannot allocate from it.
    let has_ended =
        unsafe { mi_heap_visit_blocks(heap_of(Account::Data), false, Some(visit), (&raw mut state).cast()) };
    // A heap without pages also counts as a visit that was stopped.
    !has_ended && state.0 > 0
}

/// Takes in the blocks of this thread that other threads have freed, so that empty pages can serve any thread. A thread
/// that allocates does that by itself.
pub fn collect() {
    collect_heaps(&[Account::Data, Account::Work], false);
}

/// Collects the heap of queries, and those of these accounts.
fn collect_heaps(accounts: &[Account], returns_pages: bool) {
    // The allocator's system calls differ from run to run.
    if simulated::must_repeat() {
        return;
    }
    let of_queries = QUERY_HEAP.with(|heap| heap.get().copied());
    for heap in of_queries.into_iter().chain(accounts.iter().copied().map(heap_of)) {
        // SAFETY: the heap is this thread's own.
        unsafe { mi_heap_collect(heap, returns_pages) }
    }
}

/// Moves arrays of the keyspace out of this thread's pages that are partly empty: one step of the round.
pub fn compact(keyspace: &mut Keyspace) {
    const BUCKETS_COUNT: usize = 256;
    const USED_PERCENT: usize = 75;
    // SAFETY: the array is a live allocation.
    keyspace
        .compact_some(BUCKETS_COUNT, &mut |array| unsafe { is_sparse(array, heap_of(Account::Data), USED_PERCENT) });
}

/// Moves blocks out of sparse pages, as [`Keyspace::defragment`]. Pages of other threads must be nearly empty, or lie in
/// this window, which is below [`FOREIGN_WINDOWS_COUNT`]. Adds their other blocks to `deferred_count`.
pub fn defragment(
    keyspace: &mut Keyspace,
    budget: usize,
    window: u64,
    counts: &mut MoveCounts,
    deferred_count: &mut u64,
) -> bool {
    // Addresses differ from run to run, so a simulation moves every block.
    if simulated::must_repeat() {
        return keyspace.defragment(budget, &mut |_| true, counts);
    }
    // SAFETY: the keyspace passes addresses within live allocations.
    let mut picks = |block: *const u8| unsafe {
        if !is_sparse(block, null_mut(), SPARSE_PERCENT) {
            return false;
        }
        let is_due = block.addr() as u64 / WINDOW_STRIPE_BYTES % FOREIGN_WINDOWS_COUNT == window
            || is_sparse(block, heap_of(Account::Data), SPARSE_PERCENT)
            || is_sparse(block, null_mut(), 100 / FOREIGN_WINDOWS_COUNT as usize);
        *deferred_count += u64::from(!is_due);
        is_due
    };
    foreign_blocks::without_reuse(|| keyspace.defragment(budget, &mut picks, counts))
}

/// Whether at most `used_percent` of the block's page is used, and new blocks do not go there. The page must belong to
/// `heap`, unless that is null.
///
/// # Safety
/// `block` points into a live allocation.
#[inline]
unsafe fn is_sparse(block: *const u8, heap: *mut mi_heap_t, used_percent: usize) -> bool {
    // SAFETY: the live block keeps its page. mimalloc only compares counters of that page and follows no pointer in it, so
    // an owner that changes them meanwhile can make the answer outdated, but nothing worse.
    unsafe {
        mi_is_in_heap_region(block.cast())
            && mi_unsafe_heap_page_is_under_utilized(heap, block.cast_mut().cast(), used_percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_that_moves_in_steps_arrives_whole() {
        let original: Vec<u8> = (0..3 * MOVED_STEP_BYTES + 77).map(|index| (index % 251 + 1) as u8).collect();
        let mut from = original.clone();
        let mut to = vec![0; original.len()];
        // SAFETY: both vectors have so many bytes.
        unsafe { move_in_steps(from.as_mut_ptr(), to.as_mut_ptr(), original.len()) };
        assert!(to == original);
        assert_eq!(from[MOVED_STEP_BYTES / 2], 0, "the original has gone back to the system");
    }

    #[test]
    fn blocks_are_discarded_only_during_much_work_and_a_moment_longer() {
        let mut release = EagerRelease::default();
        let states = [(false, 1), (true, 2), (false, LINGER_US), (false, 2 * LINGER_US)].map(|(is_much, now_us)| {
            release.follow_work(is_much, now_us);
            IS_DISCARDING.load(Relaxed)
        });
        assert_eq!(states, [false, true, true, false]);
    }

    #[test]
    fn discarding_touches_nothing_outside_of_its_block() {
        let mut bytes = vec![1u8; 400_000];
        // SAFETY: the range lies within the vector.
        unsafe { discard(bytes.as_mut_ptr().add(100_001), 200_000) };
        assert!(!bytes[..100_001].contains(&0) && !bytes[300_001..].contains(&0));
        assert_eq!(bytes[200_000], 0);
    }

    #[test]
    fn releasing_the_stack_keeps_the_frames_that_are_in_use() {
        fn nest(depth: u8) {
            let frame = std::hint::black_box([depth; 3000]);
            if depth > 1 {
                nest(depth - 1);
            }
            release_stack();
            assert!(std::hint::black_box(&frame).iter().all(|byte| *byte == depth));
        }
        std::thread::spawn(|| nest(20)).join().unwrap();
    }

    #[test]
    #[cfg(not(system_allocator))]
    fn blocks_of_queries_share_no_page_with_others() {
        let page_of = |block: &[u8]| block.as_ptr().addr() >> 16;
        let blocks = [(); 100].map(|()| (in_query_heap(|| vec![1u8; 96]), vec![1u8; 96]));
        assert!(blocks.iter().all(|(row, _)| blocks.iter().all(|(_, other)| page_of(row) != page_of(other))));
    }

    #[test]
    #[cfg(not(system_allocator))]
    fn the_preparation_of_a_purge_can_stop_at_any_page() {
        let blocks: Vec<_> = {
            let _scope = Account::Data.enter();
            (0..20_000).map(|_| vec![1u8; 100]).collect()
        };
        let mut visited = Vec::with_capacity(10);
        let mut visit_ten = |pages_count| {
            visited.push(pages_count);
            pages_count < 10
        };
        assert!(prepare_purge(&mut visit_ten));
        assert_eq!(visited, Vec::from_iter(1..=10));
        assert!(!prepare_purge(&mut |_| true));
        drop(blocks);
    }

    /// Fails if another version of mimalloc has other numbers or other defaults.
    #[test]
    fn the_options_for_purging_have_their_known_defaults() {
        // SAFETY: this only reads a number.
        let read = |option| unsafe { mi_option_get(option) };
        assert_eq!([PURGE_DELAY_MS, ARENA_PURGE_MULTIPLIER].map(read), [10, 10]);
    }
}
