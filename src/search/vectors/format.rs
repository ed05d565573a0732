//! What the vectors of one index have in common: the type and number of their elements, and the metric.

use half::{bf16, f16};

/// The most elements of a vector.
pub const DIMENSIONS_MAX: usize = 32_768;

/// The type of a vector's elements. They are stored in little-endian order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElementType {
    Float32,
    Float64,
    Float16,
    BrainFloat16,
    Int8,
    Uint8,
}

impl ElementType {
    /// All types, with the names that FT.CREATE takes.
    pub const NAMED: [(&str, ElementType); 6] = [
        ("FLOAT32", ElementType::Float32),
        ("FLOAT64", ElementType::Float64),
        ("FLOAT16", ElementType::Float16),
        ("BFLOAT16", ElementType::BrainFloat16),
        ("INT8", ElementType::Int8),
        ("UINT8", ElementType::Uint8),
    ];

    /// The name that FT.INFO shows.
    pub fn name(self) -> &'static str {
        ElementType::NAMED[self as usize].0
    }

    /// The size of one element in bytes.
    pub fn bytes(self) -> usize {
        match self {
            ElementType::Float64 => 8,
            ElementType::Float32 => 4,
            ElementType::Float16 | ElementType::BrainFloat16 => 2,
            ElementType::Int8 | ElementType::Uint8 => 1,
        }
    }

    /// Appends the nearest element to `number`. Returns false if an integer type cannot hold the number.
    pub fn encode(self, number: f64, out: &mut Vec<u8>) -> bool {
        match self {
            ElementType::Float64 => out.extend_from_slice(&number.to_le_bytes()),
            ElementType::Float32 => out.extend_from_slice(&(number as f32).to_le_bytes()),
            ElementType::Float16 => out.extend_from_slice(&f16::from_f64(number).to_le_bytes()),
            ElementType::BrainFloat16 => out.extend_from_slice(&bf16::from_f64(number).to_le_bytes()),
            ElementType::Int8 if f64::from(number as i8) == number => out.push((number as i8).cast_unsigned()),
            ElementType::Uint8 if f64::from(number as u8) == number => out.push(number as u8),
            ElementType::Int8 | ElementType::Uint8 => return false,
        }
        true
    }
}

/// How the distance of two vectors is measured. A smaller distance is nearer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// The square of the Euclidean distance.
    L2,
    /// 1 minus the inner product.
    InnerProduct,
    /// 1 minus the cosine of the angle: 0 to 2. A vector of zeros has the distance 1 from all.
    Cosine,
}

impl Metric {
    /// All metrics, with the names that FT.CREATE takes.
    pub const NAMED: [(&str, Metric); 3] =
        [("L2", Metric::L2), ("IP", Metric::InnerProduct), ("COSINE", Metric::Cosine)];

    /// The name that FT.INFO shows.
    pub fn name(self) -> &'static str {
        Metric::NAMED[self as usize].0
    }
}

/// The shape of the vectors of one index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VectorFormat {
    pub element: ElementType,
    /// 1 to [`DIMENSIONS_MAX`].
    pub dimensions: usize,
    pub metric: Metric,
}

impl VectorFormat {
    /// The size of one vector in bytes.
    pub fn bytes(self) -> usize {
        self.dimensions * self.element.bytes()
    }
}
