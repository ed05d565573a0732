//! Distances between vectors, with the CPU's vector instructions.
//!
//! The loops keep a fixed number of partial sums, which the compiler maps to SSE2 or NEON. `avx2` has the same loops.
//! No instruction fuses a multiplication with an addition, so every CPU gives the same distance.

use half::f16;

#[cfg(target_arch = "x86_64")]
use super::avx2::{float_lanes, integer_sum};
use super::format::{ElementType, Metric, VectorFormat};
use crate::base::vectors::Vectors;

/// The partial sums of a loop.
pub(super) const LANES: usize = 32;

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
    #[inline]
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

/// The sum of the products of the elements of two vectors of one length. [`ElementType::Int8`] allows 2^16 elements.
pub fn inner_product(element: ElementType, one: &[u8], other: &[u8]) -> f64 {
    sum::<false>(element, one, other)
}

/// The sum of the squared differences of the elements with `IS_L2`, and otherwise of their products.
fn sum<const IS_L2: bool>(element: ElementType, one: &[u8], other: &[u8]) -> f64 {
    sum_with::<IS_L2>(Vectors::widest(), element, one, other)
}

#[inline]
pub(super) fn sum_with<const IS_L2: bool>(vectors: Vectors, element: ElementType, one: &[u8], other: &[u8]) -> f64 {
    let lanes = || float_lanes::<IS_L2>(vectors, element, one, other);
    match element {
        ElementType::Float32 => sum_floats::<IS_L2, 4>(one, other, lanes(), f32::from_le_bytes),
        ElementType::BrainFloat16 => sum_floats::<IS_L2, 2>(one, other, lanes(), |bytes| {
            f32::from_bits(u32::from(u16::from_le_bytes(bytes)) << 16)
        }),
        ElementType::Float16 => sum_floats::<IS_L2, 2>(one, other, lanes(), |bytes| f16::from_le_bytes(bytes).to_f32()),
        ElementType::Float64 => vectors.run(
            #[inline(always)]
            || sum_doubles::<IS_L2>(one, other),
        ),
        ElementType::Int8 => sum_integers::<IS_L2, true>(vectors, one, other),
        ElementType::Uint8 => sum_integers::<IS_L2, false>(vectors, one, other),
    }
}

#[cfg(not(target_arch = "x86_64"))]
fn float_lanes<const IS_L2: bool>(_: Vectors, _: ElementType, _: &[u8], _: &[u8]) -> Option<[f32; LANES]> {
    None
}

#[cfg(not(target_arch = "x86_64"))]
fn integer_sum<const IS_L2: bool, const IS_SIGNED: bool>(_: Vectors, _: &[u8], _: &[u8]) -> Option<i32> {
    None
}

#[inline(always)]
fn term<const IS_L2: bool, T: Copy + std::ops::Sub<Output = T> + std::ops::Mul<Output = T>>(one: T, other: T) -> T {
    if IS_L2 { (one - other) * (one - other) } else { one * other }
}

/// `lanes` are the partial sums of the whole blocks, if they are known.
#[inline(always)]
fn sum_floats<const IS_L2: bool, const BYTES: usize>(
    one: &[u8],
    other: &[u8],
    lanes: Option<[f32; LANES]>,
    decode: impl Fn([u8; BYTES]) -> f32 + Copy,
) -> f64 {
    let (one_blocks, one_rest) = one.as_chunks::<BYTES>().0.as_chunks::<LANES>();
    let (other_blocks, other_rest) = other.as_chunks::<BYTES>().0.as_chunks::<LANES>();
    let mut sums = lanes.unwrap_or_else(|| plain_lanes::<IS_L2, BYTES>(one_blocks, other_blocks, decode));
    for (sum, (one, other)) in sums.iter_mut().zip(one_rest.iter().zip(other_rest)) {
        *sum += term::<IS_L2, f32>(decode(*one), decode(*other));
    }
    let eight: [f32; 8] =
        std::array::from_fn(|lane| (sums[lane] + sums[lane + 8]) + (sums[lane + 16] + sums[lane + 24]));
    let four: [f32; 4] = std::array::from_fn(|lane| eight[lane] + eight[lane + 4]);
    f64::from((four[0] + four[2]) + (four[1] + four[3]))
}

/// Inlined, the sum of the lanes would lead the compiler to shuffle them inside of this loop.
#[inline(never)]
fn plain_lanes<const IS_L2: bool, const BYTES: usize>(
    one: &[[[u8; BYTES]; LANES]],
    other: &[[[u8; BYTES]; LANES]],
    decode: impl Fn([u8; BYTES]) -> f32,
) -> [f32; LANES] {
    let mut sums = [0.0; LANES];
    for (one, other) in one.iter().zip(other) {
        for lane in 0..LANES {
            sums[lane] += term::<IS_L2, f32>(decode(one[lane]), decode(other[lane]));
        }
    }
    sums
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
fn sum_integers<const IS_L2: bool, const IS_SIGNED: bool>(vectors: Vectors, one: &[u8], other: &[u8]) -> f64 {
    let decode = |byte: &u8| if IS_SIGNED { i32::from(byte.cast_signed()) } else { i32::from(*byte) };
    let of_blocks = integer_sum::<IS_L2, IS_SIGNED>(vectors, one, other);
    let done_count = of_blocks.map_or(0, |_| one.len() - one.len() % LANES);
    let pairs = one[done_count..].iter().zip(&other[done_count..]);
    let terms = pairs.map(|(one, other)| term::<IS_L2, i32>(decode(one), decode(other)));
    f64::from(terms.fold(of_blocks.unwrap_or(0), i32::wrapping_add))
}
