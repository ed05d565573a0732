//! Lets a core that has taken over keys use their blocks again.
//!
//! The blocks of a slot that has moved are *foreign*: they lie in pages of the thread that has allocated them. mimalloc gives a
//! freed block only to that thread, which may never need it. A cache that replaces its keys would then fill new pages while
//! the old ones get holes, and its data would be resident twice. So such a core keeps the foreign blocks that it frees, and
//! puts new data into them.
//!
//! Only `allocator` takes and keeps blocks. A kept block is free in all counts. Blocks of 16 KiB and more are left to
//! defragmentation, which is quick with so few.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::ptr::null_mut;

use libmimalloc_sys::{mi_free, mi_heap_contains_block, mi_usable_size};

use super::allocator::heap_of;
use crate::base::account::{Account, DataBuffer};

/// Kept blocks are smaller than this.
const BLOCK_BYTES_END: usize = DataBuffer::MOVED_BYTES_MIN;
const CLASSES_COUNT: usize = class_of(BLOCK_BYTES_END) + 1;
/// The most that a thread keeps. A block weighs at least the minimum, so that [`release`] takes less than a millisecond.
const KEPT_WEIGHT_MAX: usize = 4 << 20;
const BLOCK_WEIGHT_MIN: usize = 512;

/// The blocks that one thread keeps.
struct Kept {
    is_on: Cell<bool>,
    /// Of all blocks. 0 if there are none, or if none may be taken.
    weight: Cell<usize>,
    /// By size class: the block that was kept last. Each block begins with the address of the one before it, or null.
    last: [Cell<*mut u8>; CLASSES_COUNT],
}

thread_local! {
    static KEPT: Kept = const {
        Kept { is_on: Cell::new(false), weight: Cell::new(0), last: [const { Cell::new(null_mut()) }; CLASSES_COUNT] }
    };
}

/// Sets whether this thread keeps the foreign blocks of data that it frees. While it does, it must call [`release`] now and
/// then.
pub fn set_reuse(is_on: bool) {
    KEPT.with(|kept| kept.is_on.set(is_on));
    if !is_on {
        release();
    }
}

/// Runs `work` without reuse. Moving a block out of a sparse page needs that.
pub(super) fn without_reuse<R>(work: impl FnOnce() -> R) -> R {
    KEPT.with(|kept| {
        let was_on = kept.is_on.replace(false);
        let weight = kept.weight.replace(0);
        let result = work();
        kept.is_on.set(was_on);
        kept.weight.set(weight);
        result
    })
}

/// Gives the kept blocks back to their threads. Blocks of a size that nobody needs would keep their pages from emptying.
pub fn release() {
    KEPT.with(|kept| {
        if kept.weight.replace(0) > 0 {
            for block in (0..CLASSES_COUNT).flat_map(|class| std::iter::from_fn(move || kept.pop(class))) {
                // SAFETY: the block has come from mimalloc, and only the list had it.
                unsafe { mi_free(block.cast()) };
            }
        }
    });
}

/// Returns a kept block of this size, which is a result of `block_size::block_bytes`. It is aligned to 8 bytes.
#[inline(always)]
pub(super) fn take(bytes: usize) -> Option<*mut u8> {
    if KEPT.try_with(|kept| kept.weight.get() > 0) == Ok(true) { take_any(bytes) } else { None }
}

#[inline(never)]
fn take_any(bytes: usize) -> Option<*mut u8> {
    KEPT.with(|kept| {
        let block = (bytes < BLOCK_BYTES_END).then(|| kept.pop(class_of(bytes)))??;
        kept.weight.set(kept.weight.get() - bytes.max(BLOCK_WEIGHT_MIN));
        Some(block)
    })
}

/// Keeps a block if reuse is on and the block is foreign. Returns false if the caller must free it.
///
/// # Safety
/// The caller owns the block, and gives it up. It is data, and was allocated without a special alignment. `bytes` is the
/// `block_size::block_bytes` of its size.
#[inline(always)]
pub(super) unsafe fn keep(block: *mut u8, bytes: usize) -> bool {
    // SAFETY: as above.
    KEPT.try_with(|kept| kept.is_on.get()) == Ok(true) && unsafe { keep_if_foreign(block, bytes) }
}

/// # Safety
/// As for [`keep`].
#[inline(never)]
unsafe fn keep_if_foreign(block: *mut u8, bytes: usize) -> bool {
    KEPT.with(|kept| {
        let weight = kept.weight.get() + bytes.max(BLOCK_WEIGHT_MIN);
        // SAFETY: the live block keeps its page, of which mimalloc reads only the heap and the size of the blocks.
        let is_wanted = unsafe {
            !mi_heap_contains_block(heap_of(Account::Data), block.cast())
                && bytes < BLOCK_BYTES_END
                && weight <= KEPT_WEIGHT_MAX
                && mi_usable_size(block.cast()) == bytes
        };
        if is_wanted {
            kept.weight.set(weight);
            // SAFETY: each block has room for an address, and is aligned for it.
            unsafe { block.cast::<*mut u8>().write(kept.last[class_of(bytes)].replace(block)) };
        }
        is_wanted
    })
}

impl Kept {
    fn pop(&self, class: usize) -> Option<*mut u8> {
        let block = Some(self.last[class].get()).filter(|block| !block.is_null())?;
        // SAFETY: `keep_if_foreign` has written this address, and nothing has used the block since.
        self.last[class].set(unsafe { block.cast::<*mut u8>().read() });
        Some(block)
    }
}

/// A number of its own for each size of a block: eight up to 64 bytes, and then four for each doubling.
const fn class_of(bytes: usize) -> usize {
    let last = bytes - 1;
    if last < 64 {
        return last / 8;
    }
    let shift = last.ilog2() as usize - 2;
    4 * (shift - 3) + (last >> shift)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::block_size::block_bytes;

    #[test]
    fn blocks_of_different_sizes_never_share_a_class() {
        let mut sizes: Vec<usize> = (1..BLOCK_BYTES_END).map(block_bytes).collect();
        sizes.dedup();
        assert!(sizes.iter().map(|bytes| class_of(*bytes)).is_sorted_by(|one, next| one < next));
        assert!(sizes.iter().all(|bytes| class_of(*bytes) < CLASSES_COUNT));
    }
}
