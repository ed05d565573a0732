//! The loops of `distance` with AVX2, where the compiler's own choice of instructions takes several times as long.
//!
//! They add the same terms in the same order as the plain loops, and so give the same sums.

#![allow(unsafe_code)]

use std::arch::x86_64::*;

use super::distance::LANES;
use super::format::ElementType;
use crate::base::vectors::Vectors;

/// The partial sums of all whole blocks of [`LANES`] floats of 16 or 32 bits. `None` without the instructions.
#[inline]
pub fn float_lanes<const IS_L2: bool>(
    vectors: Vectors,
    element: ElementType,
    one: &[u8],
    other: &[u8],
) -> Option<[f32; LANES]> {
    // SAFETY: the CPU has both features.
    (vectors.has_avx2() && is_x86_feature_detected!("f16c")).then(|| unsafe { floats::<IS_L2>(element, one, other) })
}

/// The sum of all whole blocks of [`LANES`] integers. `None` without the instructions.
#[inline]
pub fn integer_sum<const IS_L2: bool, const IS_SIGNED: bool>(
    vectors: Vectors,
    one: &[u8],
    other: &[u8],
) -> Option<i32> {
    // SAFETY: the CPU has the feature.
    vectors.has_avx2().then(|| unsafe { integers::<IS_L2, IS_SIGNED>(one, other) })
}

#[inline(always)]
fn short_register(bytes: &[u8; 16]) -> __m128i {
    // SAFETY: both types have the same size, and all bits are valid.
    unsafe { std::mem::transmute(*bytes) }
}

#[inline(always)]
fn register(bytes: &[u8; 32]) -> __m256 {
    // SAFETY: both types have the same size, and all bits are valid.
    unsafe { std::mem::transmute(*bytes) }
}

#[target_feature(enable = "avx2,f16c")]
fn floats<const IS_L2: bool>(element: ElementType, one: &[u8], other: &[u8]) -> [f32; LANES] {
    let sums = match element {
        ElementType::Float16 => blocks::<IS_L2, 16>(one, other, |bytes| _mm256_cvtph_ps(short_register(bytes))),
        ElementType::BrainFloat16 => blocks::<IS_L2, 16>(one, other, |bytes| {
            _mm256_castsi256_ps(_mm256_slli_epi32::<16>(_mm256_cvtepu16_epi32(short_register(bytes))))
        }),
        _ => blocks::<IS_L2, 32>(one, other, register),
    };
    // SAFETY: both types have the same size, and all bits are valid.
    unsafe { std::mem::transmute(sums) }
}

/// `load` makes eight floats of `BYTES` bytes.
#[inline]
#[target_feature(enable = "avx2,f16c")]
fn blocks<const IS_L2: bool, const BYTES: usize>(
    one: &[u8],
    other: &[u8],
    load: impl Fn(&[u8; BYTES]) -> __m256,
) -> [__m256; 4] {
    let term = |one: __m256, other: __m256| {
        let difference = _mm256_sub_ps(one, other);
        if IS_L2 { _mm256_mul_ps(difference, difference) } else { _mm256_mul_ps(one, other) }
    };
    let mut sums = [_mm256_setzero_ps(); 4];
    for (one, other) in one.as_chunks().0.as_chunks::<4>().0.iter().zip(other.as_chunks().0.as_chunks::<4>().0) {
        for part in 0..4 {
            sums[part] = _mm256_add_ps(sums[part], term(load(&one[part]), load(&other[part])));
        }
    }
    sums
}

#[target_feature(enable = "avx2")]
fn integers<const IS_L2: bool, const IS_SIGNED: bool>(one: &[u8], other: &[u8]) -> i32 {
    let load = |bytes| match IS_SIGNED {
        true => _mm256_cvtepi8_epi16(short_register(bytes)),
        false => _mm256_cvtepu8_epi16(short_register(bytes)),
    };
    let terms = |one: __m256i, other: __m256i| {
        let difference = _mm256_sub_epi16(one, other);
        if IS_L2 { _mm256_madd_epi16(difference, difference) } else { _mm256_madd_epi16(one, other) }
    };
    let mut sums = _mm256_setzero_si256();
    for (one, other) in one.as_chunks().0.as_chunks::<2>().0.iter().zip(other.as_chunks().0.as_chunks::<2>().0) {
        let both = _mm256_add_epi32(terms(load(&one[0]), load(&other[0])), terms(load(&one[1]), load(&other[1])));
        sums = _mm256_add_epi32(sums, both);
    }
    let four = _mm_add_epi32(_mm256_castsi256_si128(sums), _mm256_extracti128_si256::<1>(sums));
    let two = _mm_hadd_epi32(four, four);
    _mm_cvtsi128_si32(_mm_hadd_epi32(two, two))
}
