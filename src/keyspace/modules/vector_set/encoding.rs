//! The vectors of a set as bytes, their distances, and their projection to fewer dimensions.
//!
//! A vector is scaled to the length 1 first. Numbers are little-endian.
//!
//! ```text
//! Float32   each number
//! Int8      each number as -127 to 127, then the float that 127 stands for
//! Binary    a bit for each number, set if it is positive, from the lowest bit on, in words of 64 bits
//! ```

use crate::base::vectors::{Vectors as Instructions, prefetch_beginning};
use crate::search::vectors::{ElementType, Pages, Space, inner_product};

/// The most numbers of a vector.
pub const DIMENSIONS_MAX: usize = 65_536;
/// The greatest product of the dimensions before and after a new projection. Each entry takes four bytes.
pub const PROJECTION_ENTRIES_MAX: usize = 1 << 24;

const FLOAT_BYTES: usize = size_of::<f32>();
const INT8_MAX: f32 = 127.0;

/// How precisely the numbers are stored. The discriminants are those of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quantization {
    Float32 = 0,
    Int8 = 1,
    Binary = 2,
}

impl Quantization {
    pub const ALL: [Quantization; 3] = [Quantization::Float32, Quantization::Int8, Quantization::Binary];

    /// The name that VINFO and VEMB show.
    pub fn name(self) -> &'static str {
        ["f32", "int8", "bin"][self as usize]
    }
}

/// What the first VADD decides for a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// 1 to [`DIMENSIONS_MAX`].
    pub dimensions: usize,
    pub quantization: Quantization,
    /// `M`: 1 to [`LINKS_COUNT_MAX`](super::LINKS_COUNT_MAX).
    pub links_count: usize,
}

/// A vector in the form of its set.
#[derive(Clone, Debug)]
pub struct Encoded {
    pub(super) bytes: Vec<u8>,
    pub(super) norm: f32,
}

/// Brings a distance into its range from 0 to 2, which rounding may have left.
pub fn clamp_distance(distance: f64) -> f64 {
    distance.clamp(0.0, 2.0)
}

impl Shape {
    /// `numbers` must have the shape's dimensions.
    pub fn encode(self, numbers: &[f32]) -> Encoded {
        assert_eq!(numbers.len(), self.dimensions);
        // In this order of additions, the stored bytes are the same as in Redis.
        let (fours, rest) = numbers.as_chunks::<4>();
        let square = |number: &f32| number * number;
        let of_fours = fours.iter().map(|four| four.iter().map(square).sum::<f32>());
        let norm = of_fours.chain(rest.iter().map(square)).sum::<f32>().sqrt();
        let norm = if norm == 0.0 { 1.0 } else { norm };
        // The bits of a NaN depend on the CPU.
        let norm = if norm.is_nan() { f32::INFINITY } else { norm };
        let scaled: Vec<f32> =
            numbers.iter().map(|number| if norm.is_finite() { number / norm } else { 0.0 }).collect();
        let mut bytes = vec![0; self.row_bytes()];
        match self.quantization {
            Quantization::Float32 => {
                bytes
                    .as_chunks_mut()
                    .0
                    .iter_mut()
                    .zip(scaled)
                    .for_each(|(bytes, number)| *bytes = number.to_le_bytes());
            }
            Quantization::Int8 => {
                let range = scaled.iter().fold(0.0, |range: f32, number| range.max(number.abs()));
                let factor = INT8_MAX / range;
                bytes.iter_mut().zip(scaled).for_each(|(byte, number)| *byte = ((number * factor).round() as i8) as u8);
                bytes[self.dimensions..].copy_from_slice(&range.to_le_bytes());
            }
            Quantization::Binary => {
                for (index, number) in scaled.iter().enumerate() {
                    bytes[index / 8] |= u8::from(*number > 0.0) << (index % 8);
                }
            }
        }
        Encoded { bytes, norm }
    }

    /// The bytes of a vector's numbers.
    pub(super) fn raw_bytes(self) -> usize {
        match self.quantization {
            Quantization::Float32 => self.dimensions * FLOAT_BYTES,
            Quantization::Int8 => self.dimensions,
            Quantization::Binary => self.dimensions.div_ceil(64) * 8,
        }
    }

    fn row_bytes(self) -> usize {
        self.raw_bytes() + if self.quantization == Quantization::Int8 { FLOAT_BYTES } else { 0 }
    }

    /// 1 minus the cosine. It is not clamped, so that near vectors do not look like copies.
    #[inline]
    pub(super) fn distance(self, one: &[u8], other: &[u8]) -> f64 {
        let distance = match self.quantization {
            Quantization::Float32 => 1.0 - inner_product(ElementType::Float32, one, other) as f32,
            Quantization::Int8 => {
                let (one, one_range) = split_range(one);
                let (other, other_range) = split_range(other);
                let unit = (one_range / INT8_MAX) * (other_range / INT8_MAX);
                1.0 - inner_product(ElementType::Int8, one, other) as f32 * unit
            }
            Quantization::Binary => different_bits(one, other) as f32 * 2.0 / self.dimensions as f32,
        };
        if distance.is_nan() { 1.0 } else { distance.into() }
    }
}

#[inline]
fn split_range(row: &[u8]) -> (&[u8], f32) {
    let (numbers, range) = row.split_last_chunk().expect("the row ends with its range");
    (numbers, f32::from_le_bytes(*range))
}

fn different_bits(one: &[u8], other: &[u8]) -> u32 {
    Instructions::widest().run(
        #[inline(always)]
        || {
            let mut count = 0u32;
            for (one, other) in one.as_chunks().0.iter().zip(other.as_chunks().0) {
                count = count.wrapping_add((u64::from_le_bytes(*one) ^ u64::from_le_bytes(*other)).count_ones());
            }
            count
        },
    )
}

/// The vectors of all rows.
#[derive(Clone, Debug)]
pub(super) struct Vectors {
    pub shape: Shape,
    pub rows: Pages<u8>,
}

impl Vectors {
    pub fn new(shape: Shape) -> Vectors {
        Vectors { shape, rows: Pages::new(shape.row_bytes()) }
    }

    pub fn raw(&self, row: u32) -> (&[u8], Option<f32>) {
        if self.shape.quantization != Quantization::Int8 {
            return (self.rows.row(row), None);
        }
        let (numbers, range) = split_range(self.rows.row(row));
        (numbers, Some(range))
    }

    /// The opposite of [`Vectors::raw`]. `raw` must have the shape's length, and only `Int8` keeps the range.
    pub fn set_raw(&mut self, row: u32, raw: &[u8], range: f32) {
        let (numbers, rest) = self.rows.row_mut(row).split_at_mut(raw.len());
        numbers.copy_from_slice(raw);
        rest.iter_mut().zip(range.to_le_bytes()).for_each(|(byte, new)| *byte = new);
    }

    pub fn decode(&self, row: u32, norm: f32) -> Vec<f32> {
        let (raw, range) = self.raw(row);
        let number = |index: usize| match self.shape.quantization {
            Quantization::Float32 => f32::from_le_bytes(raw.as_chunks().0[index]) * norm,
            Quantization::Int8 => f32::from(raw[index].cast_signed()) * range.unwrap_or(0.0) / INT8_MAX * norm,
            Quantization::Binary => [-1.0, 1.0][usize::from(raw[index / 8] >> (index % 8) & 1)],
        };
        (0..self.shape.dimensions).map(number).collect()
    }
}

impl Space for Vectors {
    fn distance(&self, one: u32, other: u32) -> f64 {
        self.shape.distance(self.rows.row(one), self.rows.row(other))
    }

    #[inline]
    fn bytes(&self, node: u32) -> &[u8] {
        self.rows.row(node)
    }

    fn prefetch(&self, node: u32) {
        prefetch_beginning(self.rows.row(node));
    }
}

/// The matrix of `REDUCE`: a row of floats for each dimension of the result.
#[derive(Clone, Debug)]
pub(super) struct Projection {
    pub rows: Pages<u8>,
}

impl Projection {
    /// The matrix that Redis 8.8 makes: the beginning of a Hadamard matrix, with rows of the length 1.
    pub fn new(input_dimensions: usize, dimensions: usize) -> Projection {
        let size = 1.0 / (input_dimensions as f32).sqrt();
        let mut rows = Pages::new(input_dimensions * FLOAT_BYTES);
        for _ in 0..dimensions {
            let row = rows.push();
            for (entry, column) in rows.row_mut(row).as_chunks_mut().0.iter_mut().zip(0..) {
                *entry = (if (row & column).count_ones() % 2 == 0 { size } else { -size }).to_le_bytes();
            }
        }
        Projection { rows }
    }

    /// A stored matrix. `None` if it has another size.
    pub fn from_bytes(input_dimensions: usize, dimensions: usize, bytes: &[u8]) -> Option<Projection> {
        let row_bytes = input_dimensions * FLOAT_BYTES;
        let mut rows = (bytes.len() == dimensions * row_bytes).then(|| Pages::new(row_bytes))?;
        for chunk in bytes.chunks(row_bytes) {
            let row = rows.push();
            rows.row_mut(row).copy_from_slice(chunk);
        }
        Some(Projection { rows })
    }

    pub fn input_dimensions(&self) -> usize {
        self.rows.row(0).len() / FLOAT_BYTES
    }

    /// The size of the matrix in bytes.
    pub fn bytes(&self) -> usize {
        self.rows.rows_count() as usize * self.rows.row(0).len()
    }

    pub fn apply(&self, numbers: &[f32]) -> Vec<f32> {
        assert_eq!(numbers.len(), self.input_dimensions());
        let input: Vec<u8> = numbers.iter().flat_map(|number| number.to_le_bytes()).collect();
        let product = |row| inner_product(ElementType::Float32, self.rows.row(row), &input) as f32;
        (0..self.rows.rows_count()).map(product).collect()
    }
}
