//! The sizes of the blocks that the allocator, mimalloc, hands out.

/// The step between block sizes up to 64 bytes. It is 16 if the program is built without `.cargo/config.toml`.
pub const SMALL_STEP_BYTES: usize = if cfg!(fine_blocks) { 8 } else { 16 };

/// The block that a request for `bytes` gets: small steps up to 64, then four steps for each doubling. Exact up to
/// 128 KiB.
#[inline]
pub const fn block_bytes(bytes: usize) -> usize {
    let step = match bytes {
        0..=8 => return 8,
        9..=64 => SMALL_STEP_BYTES,
        _ => 1 << ((bytes - 1).ilog2() - 2),
    };
    (bytes + step - 1) & !(step - 1)
}
