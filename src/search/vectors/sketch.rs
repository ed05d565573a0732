//! Small copies of vectors, with one byte for each element, from which a graph estimates distances.
//!
//! A walk through a graph spends its time on reading vectors from memory, and a sketch has a quarter of the bytes or less.
//! It also knows its own error. So data that bytes cannot tell apart, such as near vectors, get no estimate and stay exact.
//!
//! ```text
//! sketch   norm of the vector (4), 1 / norm of the elements (4), error (4), elements, zeros up to a whole block
//! ```

use super::distance::{LANES, inner_product};
use super::format::{ElementType, Metric, VectorFormat};

const HEAD_BYTES: usize = 12;
/// Shorter vectors are read as quickly as their sketches.
const DIMENSIONS_MIN: usize = 64;
/// A distance is estimated if it is so many times the errors of both sketches. These errors point in unrelated directions,
/// so the estimate is usually right to within a percent.
const DISTANCE_PER_ERROR_MIN: f64 = 4.0;

/// The size of a sketch in bytes. `None` if vectors of this format have none.
pub fn sketch_bytes(format: VectorFormat) -> Option<usize> {
    let is_wide = matches!(format.element, ElementType::Float32 | ElementType::Float64);
    (is_wide && format.dimensions >= DIMENSIONS_MIN).then_some(HEAD_BYTES + format.dimensions.next_multiple_of(LANES))
}

/// Writes the sketch of a vector. `sketch` must have the size that [`sketch_bytes`] says, and have zeros or another sketch.
pub fn write_sketch(format: VectorFormat, vector: &[u8], sketch: &mut [u8]) {
    let numbers: Vec<f32> = match format.element {
        ElementType::Float64 => vector.as_chunks().0.iter().map(|bytes| f64::from_le_bytes(*bytes) as f32).collect(),
        _ => vector.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes)).collect(),
    };
    let (head, elements) = sketch.split_at_mut(HEAD_BYTES);
    // The bits of floats without their signs have the order of their sizes.
    let largest = f32::from_bits(numbers.iter().map(|number| number.abs().to_bits()).max().unwrap_or(0));
    let factor = f32::from(i8::MAX) / largest;
    for (number, element) in numbers.iter().zip(&mut *elements) {
        // Adding this rounds to an integer, which is then in the lowest bits.
        const ROUNDER: f32 = 12_582_912.0;
        *element = (number * factor + ROUNDER).to_bits() as u8;
    }
    let norm = inner_product(format.element, vector, vector).sqrt() as f32;
    let scale = 1.0 / inner_product(ElementType::Int8, elements, elements).sqrt() as f32;
    // Rounding adds a twelfth to the square of each element, on average.
    let is_usual = (norm * norm).is_normal();
    let error = if is_usual { (format.dimensions as f32 / 12.0).sqrt() * scale } else { f32::INFINITY };
    head.copy_from_slice([norm, scale, error].map(f32::to_le_bytes).as_flattened());
}

/// About the distance of two vectors, and the same in both directions. `None` if their sketches are too coarse for that.
#[inline]
pub fn estimate(one: &[u8], other: &[u8], metric: Metric) -> Option<f64> {
    let (one, other) = (Sketch::read(one), Sketch::read(other));
    let cosine = inner_product(ElementType::Int8, one.elements, other.elements) * (one.scale * other.scale);
    let product = one.norm * other.norm * cosine;
    let (distance, squared_gap, error) = match metric {
        Metric::L2 => {
            let squared_gap = (one.norm * one.norm + other.norm * other.norm) - 2.0 * product;
            (squared_gap, squared_gap, one.error * one.norm + other.error * other.norm)
        }
        Metric::InnerProduct => (1.0 - product, 2.0 - 2.0 * cosine, one.error + other.error),
        Metric::Cosine => (1.0 - cosine, 2.0 - 2.0 * cosine, one.error + other.error),
    };
    let gap_min = DISTANCE_PER_ERROR_MIN * error;
    (squared_gap > gap_min * gap_min && distance.is_finite()).then_some(distance)
}

struct Sketch<'a> {
    norm: f64,
    /// Gives the elements a norm of 1.
    scale: f64,
    /// About how far the sketch is from its vector, as a share of the norm. Infinite for zeros, and for extreme numbers.
    error: f64,
    elements: &'a [u8],
}

impl Sketch<'_> {
    #[inline(always)]
    fn read(bytes: &[u8]) -> Sketch<'_> {
        let (head, elements) = bytes.split_at(HEAD_BYTES);
        let number = |index: usize| f64::from(f32::from_le_bytes(head.as_chunks().0[index]));
        Sketch { norm: number(0), scale: number(1), error: number(2), elements }
    }
}
