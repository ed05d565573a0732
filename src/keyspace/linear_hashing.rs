//! The arithmetic of linear hashing, for the tables of large collections.
//!
//! With `n` buckets, an entry stands in the bucket that the lowest bits of its hash name: as many bits as count to `n`, one
//! less where that would be `n` or more. So growing by one bucket splits one other, shrinking by one merges two, and nothing
//! else moves.

/// The bucket in which a hash belongs. `buckets_count` is not 0.
#[inline]
pub fn bucket_of(hash: u64, buckets_count: usize) -> usize {
    let half = 1 << buckets_count.ilog2();
    let index = hash as usize & (2 * half - 1);
    if index < buckets_count { index } else { index - half }
}

/// How many bits of a hash say that it belongs in the bucket at `index`.
#[inline]
pub fn depth_of(index: usize, buckets_count: usize) -> u32 {
    let bits = buckets_count.ilog2();
    let half = 1 << bits;
    bits + u32::from(index >= half || index + half < buckets_count)
}

/// The bucket from which the one at `index` is split off, and the bit of the hash that parts them. `index` is not 0.
#[inline]
pub fn origin_of(index: usize) -> (usize, u32) {
    let bit = index.ilog2();
    (index - (1 << bit), bit)
}
