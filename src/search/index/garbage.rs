//! Segments and vectors that the indexes no longer need. They are freed in steps, once no view has them.

use super::segment::Segment;
use crate::base::immutable::Immutable;
use crate::search::vectors::VectorIndex;

/// What waits to be freed, each with its size in bytes.
#[derive(Debug, Default)]
pub struct Garbage {
    segments: Vec<(Immutable<Segment>, usize)>,
    /// The segments that a view had at the last look.
    pinned: Vec<(Immutable<Segment>, usize)>,
    vectors: Vec<(VectorIndex, usize)>,
    /// The sum of the sizes.
    pub memory_bytes: usize,
}

impl Garbage {
    pub fn add_segment(&mut self, segment: Immutable<Segment>) {
        let bytes = segment.sizes().memory_bytes();
        self.memory_bytes += bytes;
        self.segments.push((segment, bytes));
    }

    pub fn add_vectors(&mut self, vectors: VectorIndex) {
        let bytes = vectors.memory_bytes();
        self.memory_bytes += bytes;
        self.vectors.push((vectors, bytes));
    }

    /// Finds the segments whose views have ended. Returns the bytes of the others.
    pub fn review(&mut self) -> usize {
        self.segments.extend(self.pinned.extract_if(.., |(segment, _)| !segment.is_shared()));
        self.pinned.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Whether nothing is left that can be freed now.
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty() && self.vectors.is_empty()
    }

    pub fn free_some(&mut self) {
        self.pinned.extend(self.segments.pop_if(|(segment, _)| segment.is_shared()));
        let freed = self.segments.pop_if(|(segment, _)| segment.get_mut().is_some_and(|segment| !segment.free_some()));
        self.memory_bytes -= freed.map_or(0, |(_, bytes)| bytes);
        self.memory_bytes -= self.vectors.pop_if(|(vectors, _)| !vectors.free_some()).map_or(0, |(_, bytes)| bytes);
    }
}
