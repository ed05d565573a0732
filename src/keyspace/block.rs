//! The memory of a small collection: an allocation of its own, or bytes that it borrows from an entry.
//!
//! Collections have no lifetime in their type, so the compiler cannot check such a borrow. For writers, [`Block::lend`]
//! checks it at run time. Readers get only a shared reference (`inline`), from which no block can be moved out.

use std::ops::{Deref, DerefMut};
use std::ptr::{self, NonNull};

use crate::base::block_size::block_bytes;
use crate::keyspace::defragmentation::Mover;

/// Bytes of a fixed length. A clone always owns its bytes.
pub struct Block {
    start: NonNull<u8>,
    /// Twice the length, plus 1 if the bytes are borrowed. If not, they are a `Box<[u8]>`.
    size: usize,
}

// SAFETY: a block stands for a `Box<[u8]>`, a `&mut [u8]` or a `&[u8]`, all of which are `Send`.
unsafe impl Send for Block {}
// SAFETY: all of these are `Sync` too.
unsafe impl Sync for Block {}

/// Ends a call of [`Block::lend`], also one that unwinds.
struct Loan {
    /// The byte in front of the block, which the block inverts when it is dropped.
    mark: NonNull<u8>,
    original: u8,
}

impl Drop for Loan {
    #[inline(always)]
    fn drop(&mut self) {
        // SAFETY: `lend` has borrowed this byte for longer than the loan lives, and the block gives nobody access to it.
        if unsafe { self.mark.replace(self.original) } == self.original {
            abort_for_kept_block();
        }
    }
}

/// A panic cannot unwind out of a function with this ABI, so nobody can catch it and use the block.
#[cold]
extern "C" fn abort_for_kept_block() {
    panic!("a collection has kept the bytes of its entry");
}

impl Block {
    #[inline]
    pub fn zeroed(len: usize) -> Block {
        vec![0; len].into()
    }

    /// Gives `borrower` a block that stands for `bytes[1..]`. Aborts the process unless that block is dropped during
    /// the call. The first byte serves for this check, and has its old value afterwards.
    #[inline(always)]
    pub(super) fn lend<R>(bytes: &mut [u8], borrower: impl FnOnce(Block) -> R) -> R {
        let size = bytes[1..].len() << 1 | 1;
        let loan = Loan { original: bytes[0], mark: NonNull::from(bytes).cast() };
        // SAFETY: the slice has at least one byte.
        borrower(Block { start: unsafe { loan.mark.add(1) }, size })
    }

    /// # Safety
    /// The block is never dropped. Its bytes are never written, and are read only while `bytes` are borrowed.
    #[inline(always)]
    pub(super) unsafe fn read_only(bytes: &[u8]) -> Block {
        Block { size: bytes.len() << 1 | 1, start: NonNull::from(bytes).cast() }
    }

    #[inline(always)]
    pub fn is_borrowed(&self) -> bool {
        self.size & 1 != 0
    }

    /// The first `len` bytes of a borrowed block.
    #[inline(always)]
    pub fn truncated(mut self, len: usize) -> Block {
        assert!(self.is_borrowed() && len <= self.len());
        self.size = len << 1 | 1;
        self
    }

    /// The memory that it takes from the allocator.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        if self.is_borrowed() || self.is_empty() { 0 } else { block_bytes(self.len()) }
    }

    /// Moves the allocation if `mover` picks it.
    pub(super) fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        if !self.is_borrowed() && mover.picks(self.as_ptr(), self.len()) {
            *self = self.clone();
        }
    }
}

impl From<Vec<u8>> for Block {
    #[inline]
    fn from(bytes: Vec<u8>) -> Block {
        Block { size: bytes.len() << 1, start: NonNull::from(Box::leak(bytes.into_boxed_slice())).cast() }
    }
}

impl Default for Block {
    #[inline]
    fn default() -> Block {
        Vec::new().into()
    }
}

impl Clone for Block {
    fn clone(&self) -> Block {
        self.to_vec().into()
    }
}

impl std::fmt::Debug for Block {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self[..].fmt(formatter)
    }
}

impl Deref for Block {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        // SAFETY: these are the parts of a slice that the block owns, or whose borrow lasts (`lend`, `read_only`).
        unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.size >> 1) }
    }
}

impl DerefMut for Block {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`. A block from `read_only` is never written, and all others have their bytes exclusively.
        unsafe { std::slice::from_raw_parts_mut(self.start.as_ptr(), self.size >> 1) }
    }
}

impl Drop for Block {
    #[inline]
    fn drop(&mut self) {
        if !self.is_borrowed() {
            // SAFETY: these are the parts of the box that `from` has leaked.
            drop(unsafe { Box::from_raw(ptr::slice_from_raw_parts_mut(self.start.as_ptr(), self.size >> 1)) });
        } else {
            // SAFETY: a borrowed block that is dropped comes from `lend`, whose slice includes the byte in front of it.
            unsafe { *self.start.sub(1).as_ptr() ^= u8::MAX };
        }
    }
}
