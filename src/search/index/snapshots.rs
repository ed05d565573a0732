//! The copies of an index's vectors that views have, and the memory of the pages that only these keep.

use std::collections::VecDeque;

use super::view::Vectors;
use crate::base::immutable::{Immutable, Observer};

/// The snapshots of one index.
#[derive(Debug, Default)]
pub struct Snapshots {
    /// What views get, until a vector or the place of a document changes.
    current: Option<Immutable<Vectors>>,
    /// Earlier ones, the oldest first, each with the bytes that were left to it and to those before it.
    earlier: VecDeque<(Observer<Vectors>, i64)>,
}

impl Snapshots {
    pub fn get_or_take(&mut self, take: impl FnOnce() -> Vectors) -> Immutable<Vectors> {
        self.current.get_or_insert_with(|| Immutable::new(take())).clone()
    }

    /// Must come before each change, so that no page is copied unless a view has it. Returns whether one may.
    pub fn retire(&mut self) -> bool {
        self.earlier.extend(self.current.take().filter(Immutable::is_shared).map(|it| (it.observer(), 0)));
        while self.earlier.pop_front_if(|(snapshot, _)| snapshot.is_freed()).is_some() {}
        while let Some((_, bytes)) = self.earlier.pop_back_if(|(snapshot, _)| snapshot.is_freed()) {
            self.note_left(bytes);
        }
        !self.earlier.is_empty()
    }

    /// Notes that a change has allocated so many bytes more than the index has grown by.
    pub fn note_left(&mut self, bytes: i64) {
        self.earlier.back_mut().into_iter().for_each(|(_, sum)| *sum += bytes);
    }

    /// At least the bytes that only views keep, about.
    pub fn pinned_bytes(&self) -> usize {
        let alive = self.earlier.iter().skip_while(|(snapshot, _)| snapshot.is_freed());
        usize::try_from(alive.map(|(_, bytes)| bytes).sum::<i64>()).unwrap_or(0)
    }
}
