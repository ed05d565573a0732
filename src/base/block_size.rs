//! The sizes of the blocks that the allocator, mimalloc, hands out.

/// Adds to the bytes that this thread has allocated, and returns how many they are then.
pub type Counter = fn(i64) -> i64;

/// The step between block sizes up to 64 bytes. It is 16 if the program is built without `.cargo/config.toml`.
pub const SMALL_STEP_BYTES: usize = if cfg!(fine_blocks) { 8 } else { 16 };

/// Large blocks count in steps of this size, on every machine, so that `maxmemory` means the same on all. It is the smallest
/// size of a page. With larger pages, the end of such a block adds up to one page to the resident size.
const PAGE_BYTES: usize = 4096;
/// Above this size, the steps between blocks are larger than that.
const CLASSED_BYTES_MAX: usize = 8 * PAGE_BYTES;

/// The memory that a request for `bytes` takes: small steps up to 64, then four steps for each doubling. Up to 32 KiB,
/// this is the size of its block. A larger block may end with pages that are never touched, and those do not count.
#[inline]
pub const fn block_bytes(bytes: usize) -> usize {
    let step = match bytes {
        0..=8 => return 8,
        9..=64 => SMALL_STEP_BYTES,
        65..=CLASSED_BYTES_MAX => 1 << ((bytes - 1).ilog2() - 2),
        _ => PAGE_BYTES,
    };
    (bytes + step - 1) & !(step - 1)
}
