//! The loops of `dense` and `estimate` over all registers, 32 at a time. The compiler does not find these shuffles by itself.

use std::arch::x86_64::{
    __m256i, _mm256_and_si256, _mm256_cmpeq_epi8, _mm256_loadu_si256, _mm256_loadu2_m128i, _mm256_madd_epi16,
    _mm256_maddubs_epi16, _mm256_max_epu8, _mm256_min_epu8, _mm256_or_si256, _mm256_permutevar8x32_epi32,
    _mm256_sad_epu8, _mm256_set1_epi8, _mm256_set1_epi16, _mm256_set1_epi32, _mm256_setr_epi8, _mm256_setr_epi32,
    _mm256_setzero_si256, _mm256_shuffle_epi8, _mm256_slli_epi32, _mm256_storeu_si256, _mm256_sub_epi8,
};

use super::Registers;
use crate::base::vectors::Vectors;

/// As `dense::merge_into`. Returns false, and does nothing, if `vectors` lacks AVX2.
pub(super) fn try_merge_into(vectors: Vectors, registers: &mut Registers, packed: &[u8]) -> bool {
    // SAFETY: the CPU has AVX2.
    vectors.has_avx2().then(|| unsafe { merge_into(registers, packed) }).is_some()
}

/// As `dense::set_all`. Returns false, and does nothing, if `vectors` lacks AVX2.
pub(super) fn try_set_all(vectors: Vectors, packed: &mut [u8], registers: &Registers) -> bool {
    // SAFETY: the CPU has AVX2.
    vectors.has_avx2().then(|| unsafe { set_all(packed, registers) }).is_some()
}

/// How many registers have each value, which must be below 64. `None` if `vectors` lacks AVX2.
pub(super) fn try_count_values(vectors: Vectors, registers: &Registers) -> Option<[u32; 64]> {
    // SAFETY: the CPU has AVX2.
    vectors.has_avx2().then(|| unsafe { count_values(registers) })
}

/// Registers have only about a dozen different values. So comparing whole vectors with each of these is faster than an increment
/// for each register.
#[target_feature(enable = "avx2")]
fn count_values(registers: &Registers) -> [u32; 64] {
    /// A block has 128 rows, so the counter of a column fits a byte.
    const BLOCK_BYTES: usize = 4096;
    /// So many values are counted in one pass over a block.
    const PASS_VALUES: usize = 4;
    let mut counts = [0; 64];
    for block in registers.as_chunks::<BLOCK_BYTES>().0 {
        let rows = block.as_chunks::<32>().0;
        let (mut lowest, mut highest) = (_mm256_set1_epi8(-1), _mm256_setzero_si256());
        for row in rows {
            lowest = _mm256_min_epu8(lowest, from_bytes(row));
            highest = _mm256_max_epu8(highest, from_bytes(row));
        }
        let lowest = to_bytes(lowest).into_iter().fold(u8::MAX, u8::min);
        let highest = to_bytes(highest).into_iter().fold(0, u8::max);
        for first in (usize::from(lowest)..=usize::from(highest)).step_by(PASS_VALUES) {
            let values: [__m256i; PASS_VALUES] = std::array::from_fn(|at| _mm256_set1_epi8((first + at) as i8));
            let mut columns = [_mm256_setzero_si256(); PASS_VALUES];
            for row in rows {
                let row = from_bytes(row);
                for at in 0..PASS_VALUES {
                    // Equal bytes give -1.
                    columns[at] = _mm256_sub_epi8(columns[at], _mm256_cmpeq_epi8(row, values[at]));
                }
            }
            for (count, columns) in counts[first..].iter_mut().zip(columns) {
                let sums = to_bytes(_mm256_sad_epu8(columns, _mm256_setzero_si256()));
                *count += sums.as_chunks::<8>().0.iter().map(|sum| u64::from_le_bytes(*sum) as u32).sum::<u32>();
            }
        }
    }
    counts
}

#[target_feature(enable = "avx2")]
fn merge_into(registers: &mut Registers, packed: &[u8]) {
    // Gives each group of three bytes, which has four registers, 32 bits of its own.
    #[rustfmt::skip]
    let groups = _mm256_setr_epi8(
        0, 1, 2, -1, 3, 4, 5, -1, 6, 7, 8, -1, 9, 10, 11, -1,
        4, 5, 6, -1, 7, 8, 9, -1, 10, 11, 12, -1, 13, 14, 15, -1,
    );
    let masked = |bits, mask| _mm256_and_si256(bits, _mm256_set1_epi32(mask));
    for (row, bytes) in registers.as_chunks_mut::<32>().0.iter_mut().zip(packed.as_chunks::<24>().0) {
        // SAFETY: the loads read the last and the first 16 of the 24 bytes.
        let halves = unsafe { _mm256_loadu2_m128i(bytes[8..].as_ptr().cast(), bytes.as_ptr().cast()) };
        let bits = _mm256_shuffle_epi8(halves, groups);
        let low = _mm256_or_si256(masked(bits, 0x3f), masked(_mm256_slli_epi32::<2>(bits), 0x3f00));
        let third = masked(_mm256_slli_epi32::<4>(bits), 0x3f_0000);
        let high = _mm256_or_si256(third, masked(_mm256_slli_epi32::<6>(bits), 0x3f00_0000));
        *row = to_bytes(_mm256_max_epu8(from_bytes(row), _mm256_or_si256(low, high)));
    }
}

#[target_feature(enable = "avx2")]
fn set_all(packed: &mut [u8], registers: &Registers) {
    // Closes the gap behind each group of three bytes, within each half and then between the halves.
    #[rustfmt::skip]
    let groups = _mm256_setr_epi8(
        0, 1, 2, 4, 5, 6, 8, 9, 10, 12, 13, 14, -1, -1, -1, -1,
        0, 1, 2, 4, 5, 6, 8, 9, 10, 12, 13, 14, -1, -1, -1, -1,
    );
    let halves = _mm256_setr_epi32(0, 1, 2, 4, 5, 6, 3, 7);
    for (bytes, row) in packed.as_chunks_mut::<24>().0.iter_mut().zip(registers.as_chunks::<32>().0) {
        // Multiplying by 1 and 64 joins two registers, and by 1 and 4096 two such pairs.
        let pairs = _mm256_maddubs_epi16(from_bytes(row), _mm256_set1_epi16(0x4001));
        let fours = _mm256_madd_epi16(pairs, _mm256_set1_epi32(0x1000_0001));
        bytes.copy_from_slice(&to_bytes(_mm256_permutevar8x32_epi32(_mm256_shuffle_epi8(fours, groups), halves))[..24]);
    }
}

#[inline]
#[target_feature(enable = "avx2")]
fn from_bytes(bytes: &[u8; 32]) -> __m256i {
    // SAFETY: the load reads these 32 bytes, and needs no alignment.
    unsafe { _mm256_loadu_si256(bytes.as_ptr().cast()) }
}

#[inline]
#[target_feature(enable = "avx2")]
fn to_bytes(vector: __m256i) -> [u8; 32] {
    let mut bytes = [0; 32];
    // SAFETY: the store writes these 32 bytes, and needs no alignment.
    unsafe { _mm256_storeu_si256(bytes.as_mut_ptr().cast(), vector) };
    bytes
}
