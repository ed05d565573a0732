//! Which index takes the next step of its backlog. Those for which a query waits come first, and the others still get on.

use std::collections::{BTreeSet, VecDeque};

use super::backlog::Delay;
use crate::search::catalog::Version;

/// One step in so many goes to the indexes for which no query waits.
const STEPS_PER_OTHER: u32 = 16;

/// The line that an index is in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Line {
    #[default]
    None,
    Others,
    Awaited,
}

/// The indexes that have a backlog.
#[derive(Debug, Default)]
pub struct Schedule {
    awaited: VecDeque<Version>,
    others: VecDeque<Version>,
    steps_count: u32,
    /// Those with open items that wait, by [`Delay`]. They may be in a line too.
    pub lingering: BTreeSet<Version>,
    pub lacking_worker: BTreeSet<Version>,
}

impl Schedule {
    /// Whether some index is in a line.
    #[inline]
    pub fn has_next(&self) -> bool {
        !(self.awaited.is_empty() && self.others.is_empty())
    }

    /// Puts an index into a line, unless it is there. `line` is the index's own note of that.
    pub fn enter(&mut self, id: Version, line: &mut Line, is_awaited: bool) {
        let wanted = if is_awaited { Line::Awaited } else { Line::Others };
        if *line < wanted {
            if *line == Line::Others {
                self.others.retain(|other| *other != id);
            }
            *line = wanted;
            (if is_awaited { &mut self.awaited } else { &mut self.others }).push_back(id);
        }
    }

    /// Takes an index out of its line. It may have been dropped.
    pub fn next(&mut self) -> Option<Version> {
        self.steps_count = (self.steps_count + 1) % STEPS_PER_OTHER;
        let (first, second) = match self.steps_count {
            0 => (&mut self.others, &mut self.awaited),
            _ => (&mut self.awaited, &mut self.others),
        };
        first.pop_front().or_else(|| second.pop_front())
    }

    pub fn delay(&mut self, id: Version, delay: Delay) {
        match delay {
            Delay::Lingering => self.lingering.insert(id),
            Delay::WorkersAreBusy => self.lacking_worker.insert(id),
        };
    }
}
