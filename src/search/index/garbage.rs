//! Segments and vectors that are no longer needed. They are freed in steps.

use super::segment::Segment;
use crate::base::immutable::Observer;
use crate::search::vectors::VectorIndex;

/// What waits to be freed, each with its size in bytes.
#[derive(Debug, Default)]
pub struct Garbage {
    segments: Vec<(Segment, usize)>,
    vectors: Vec<(VectorIndex, usize)>,
    /// Documents that this core has given up in parts which other cores still read. Each lasts as long as its token.
    shared: Vec<(Observer<()>, usize)>,
    /// The sum of the sizes.
    pub memory_bytes: usize,
}

impl Garbage {
    pub fn add_segment(&mut self, segment: Segment) {
        let bytes = segment.sizes().memory_bytes();
        self.memory_bytes += bytes;
        self.segments.push((segment, bytes));
    }

    pub fn add_vectors(&mut self, vectors: VectorIndex) {
        let bytes = vectors.memory_bytes();
        self.memory_bytes += bytes;
        self.vectors.push((vectors, bytes));
    }

    pub fn add_shared(&mut self, token: Observer<()>, bytes: usize) {
        self.memory_bytes += bytes;
        self.shared.push((token, bytes));
    }

    /// Stops counting the parts that the other cores have given up too.
    pub fn forget_freed(&mut self) {
        let freed = self.shared.extract_if(.., |(token, _)| token.is_freed());
        self.memory_bytes -= freed.map(|(_, bytes)| bytes).sum::<usize>();
    }

    /// The bytes that only this core has.
    pub fn own_bytes(&self) -> usize {
        self.memory_bytes - self.shared.iter().map(|(_, bytes)| bytes).sum::<usize>()
    }

    /// Whether nothing is left that this core can free.
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty() && self.vectors.is_empty()
    }

    pub fn free_some(&mut self) {
        self.memory_bytes -= self.segments.pop_if(|(segment, _)| !segment.free_some()).map_or(0, |(_, bytes)| bytes);
        self.memory_bytes -= self.vectors.pop_if(|(vectors, _)| !vectors.free_some()).map_or(0, |(_, bytes)| bytes);
    }
}
