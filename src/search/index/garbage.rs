//! Segments and vectors that are no longer needed. They are freed in steps.

use super::segment::Segment;
use crate::search::vectors::VectorIndex;

/// What waits to be freed, each with its size in bytes.
#[derive(Debug, Default)]
pub struct Garbage {
    segments: Vec<(Segment, usize)>,
    vectors: Vec<(VectorIndex, usize)>,
    /// The sum of the sizes.
    pub memory_bytes: usize,
}

impl Garbage {
    pub fn add_segment(&mut self, segment: Segment) {
        let bytes = segment.memory_bytes();
        self.memory_bytes += bytes;
        self.segments.push((segment, bytes));
    }

    pub fn add_vectors(&mut self, vectors: VectorIndex) {
        let bytes = vectors.memory_bytes();
        self.memory_bytes += bytes;
        self.vectors.push((vectors, bytes));
    }

    pub fn is_empty(&self) -> bool {
        self.segments.is_empty() && self.vectors.is_empty()
    }

    pub fn free_some(&mut self) {
        self.memory_bytes -= self.segments.pop_if(|(segment, _)| !segment.free_some()).map_or(0, |(_, bytes)| bytes);
        self.memory_bytes -= self.vectors.pop_if(|(vectors, _)| !vectors.free_some()).map_or(0, |(_, bytes)| bytes);
    }
}
