//! Distances between vectors, with the CPU's vector instructions.
//!
//! The loops keep a fixed number of partial sums, which the compiler maps to AVX2 or NEON. No instruction fuses a
//! multiplication with an addition, so every CPU gives the same distance.

use half::f16;
use half::slice::HalfFloatSliceExt;

use super::format::{ElementType, Metric, VectorFormat};
use crate::base::vectors::Vectors;

/// The partial sums of a loop.
const LANES: usize = 32;

/// The bytes of a vector, with what its metric needs to know of it.
#[derive(Clone, Copy, Debug)]
pub struct Vector<'a> {
    pub bytes: &'a [u8],
    /// The inner product with itself for [`Metric::Cosine`], and otherwise 0.
    pub squared_norm: f64,
}

impl<'a> Vector<'a> {
    /// `bytes` must have the length that the format says.
    pub fn new(format: VectorFormat, bytes: &'a [u8]) -> Vector<'a> {
        let squared_norm =
            if format.metric == Metric::Cosine { sum::<false>(format.element, bytes, bytes) } else { 0.0 };
        Vector { bytes, squared_norm }
    }

    /// The distance by the format's metric. It is infinite where an element is not a number.
    pub fn distance(self, other: Vector<'_>, format: VectorFormat) -> f64 {
        let distance = match format.metric {
            Metric::L2 => sum::<true>(format.element, self.bytes, other.bytes),
            Metric::InnerProduct => 1.0 - sum::<false>(format.element, self.bytes, other.bytes),
            Metric::Cosine if self.squared_norm == 0.0 || other.squared_norm == 0.0 => 1.0,
            Metric::Cosine => {
                let product = sum::<false>(format.element, self.bytes, other.bytes);
                (1.0 - product / (self.squared_norm * other.squared_norm).sqrt()).clamp(0.0, 2.0)
            }
        };
        match format.element {
            _ if distance.is_nan() => f64::INFINITY,
            ElementType::Float64 => distance,
            _ => f64::from(distance as f32),
        }
    }
}

/// The sum of the squared differences of the elements with `IS_L2`, and otherwise of their products.
fn sum<const IS_L2: bool>(element: ElementType, one: &[u8], other: &[u8]) -> f64 {
    Vectors::widest().run(
        #[inline(always)]
        || match element {
            ElementType::Float32 => sum_floats::<IS_L2, 4>(one, other, f32::from_le_bytes),
            ElementType::BrainFloat16 => {
                sum_floats::<IS_L2, 2>(one, other, |bytes| f32::from_bits(u32::from(u16::from_le_bytes(bytes)) << 16))
            }
            ElementType::Float16 => sum_halves::<IS_L2>(one, other),
            ElementType::Float64 => sum_doubles::<IS_L2>(one, other),
            ElementType::Int8 => sum_integers::<IS_L2>(one, other, |byte| i32::from(byte.cast_signed())),
            ElementType::Uint8 => sum_integers::<IS_L2>(one, other, i32::from),
        },
    )
}

#[inline(always)]
fn term<const IS_L2: bool, T: Copy + std::ops::Sub<Output = T> + std::ops::Mul<Output = T>>(one: T, other: T) -> T {
    if IS_L2 { (one - other) * (one - other) } else { one * other }
}

#[inline(always)]
fn sum_floats<const IS_L2: bool, const BYTES: usize>(
    one: &[u8],
    other: &[u8],
    decode: impl Fn([u8; BYTES]) -> f32,
) -> f64 {
    let (one_blocks, one_rest) = one.as_chunks::<BYTES>().0.as_chunks::<LANES>();
    let (other_blocks, other_rest) = other.as_chunks::<BYTES>().0.as_chunks::<LANES>();
    let mut sums = [0.0f32; LANES];
    for (one, other) in one_blocks.iter().zip(other_blocks) {
        for lane in 0..LANES {
            sums[lane] += term::<IS_L2, f32>(decode(one[lane]), decode(other[lane]));
        }
    }
    let rest = one_rest
        .iter()
        .zip(other_rest)
        .fold(0.0, |sum, (one, other)| sum + term::<IS_L2, f32>(decode(*one), decode(*other)));
    f64::from(add_lanes(sums) + rest)
}

#[inline(always)]
fn add_lanes(sums: [f32; LANES]) -> f32 {
    let eight: [f32; 8] =
        std::array::from_fn(|lane| (sums[lane] + sums[lane + 8]) + (sums[lane + 16] + sums[lane + 24]));
    eight.iter().sum()
}

/// Widens blocks of elements first, because the CPU's instruction for that converts whole slices.
#[inline(always)]
fn sum_halves<const IS_L2: bool>(one: &[u8], other: &[u8]) -> f64 {
    const BLOCK: usize = 4 * LANES;
    let widen = |bytes: &[u8]| {
        let mut halves = [f16::ZERO; BLOCK];
        halves.iter_mut().zip(bytes.as_chunks().0).for_each(|(half, bytes)| *half = f16::from_le_bytes(*bytes));
        let mut floats = [0.0; BLOCK];
        halves.convert_to_f32_slice(&mut floats);
        floats
    };
    let mut sums = [0.0f32; LANES];
    for (one, other) in one.chunks(2 * BLOCK).zip(other.chunks(2 * BLOCK)) {
        let one = widen(one);
        let other = widen(other);
        for (one, other) in one.as_chunks::<LANES>().0.iter().zip(other.as_chunks::<LANES>().0) {
            for lane in 0..LANES {
                sums[lane] += term::<IS_L2, f32>(one[lane], other[lane]);
            }
        }
    }
    f64::from(add_lanes(sums))
}

#[inline(always)]
fn sum_doubles<const IS_L2: bool>(one: &[u8], other: &[u8]) -> f64 {
    const DOUBLE_LANES: usize = LANES / 2;
    let of_pair =
        |one: &[u8; 8], other: &[u8; 8]| term::<IS_L2, f64>(f64::from_le_bytes(*one), f64::from_le_bytes(*other));
    let (one_blocks, one_rest) = one.as_chunks::<8>().0.as_chunks::<DOUBLE_LANES>();
    let (other_blocks, other_rest) = other.as_chunks::<8>().0.as_chunks::<DOUBLE_LANES>();
    let mut sums = [0.0f64; DOUBLE_LANES];
    for (one, other) in one_blocks.iter().zip(other_blocks) {
        for lane in 0..DOUBLE_LANES {
            sums[lane] += of_pair(&one[lane], &other[lane]);
        }
    }
    sums.iter().sum::<f64>() + one_rest.iter().zip(other_rest).map(|(one, other)| of_pair(one, other)).sum::<f64>()
}

/// The sum fits into 31 bits: a term is at most 255², and there are at most 2^15 of them.
#[inline(always)]
fn sum_integers<const IS_L2: bool>(one: &[u8], other: &[u8], decode: impl Fn(u8) -> i32) -> f64 {
    let mut sum = 0i32;
    for (one, other) in one.iter().zip(other) {
        sum = sum.wrapping_add(term::<IS_L2, i32>(decode(*one), decode(*other)));
    }
    f64::from(sum)
}
