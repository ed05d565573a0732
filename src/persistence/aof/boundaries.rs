//! Follows the boundaries in one core's records until they are durable, and makes the reports about them for core 0.

use std::collections::VecDeque;

use super::backlog::{Backlog, Reach};
use super::orders::{Boundary, FileReport};

/// The boundaries that are not durable.
#[derive(Default)]
pub struct Boundaries {
    /// The oldest first.
    pending: VecDeque<(Boundary, Reach)>,
    /// So many of them have been reported as written.
    written_count: usize,
}

impl Boundaries {
    /// Adds a boundary behind all others.
    pub fn add(&mut self, boundary: Boundary, place: Reach) {
        self.pending.push_back((boundary, place));
    }

    /// Returns the next report that is due.
    pub fn next_report<F>(&mut self, backlog: &Backlog<F>) -> Option<FileReport> {
        if let Some((boundary, _)) = self.pending.pop_front_if(|(_, place)| backlog.is_durable(*place)) {
            self.written_count = self.written_count.saturating_sub(1);
            return Some(FileReport::IsDurable(boundary));
        }
        let (boundary, place) = self.pending.get(self.written_count)?;
        let end = backlog.file_end(*place)?;
        self.written_count += 1;
        Some(FileReport::IsWritten(*boundary, end))
    }
}
