//! The line of connections that wait for receive buffers.
//!
//! A receive ends when it finds no free buffer. If all such connections tried again in each turn, most would fail
//! again, and the work would grow with the square of their number. If they tried in any order, a few clients that send
//! without a pause would get every buffer. So some try in each turn, those first that have waited longest.

use std::collections::VecDeque;

use crate::base::hash::HashSet;
use crate::base::sparse::Sparse;
use crate::runtime::io::backend::RECEIVE_BUFFERS_COUNT;

/// Connections that try in one turn. The other buffers are for those whose receives have not ended.
const TRIED_MAX: usize = RECEIVE_BUFFERS_COUNT as usize / 2;

/// The waiting connections of one core, by their indexes.
#[derive(Default)]
pub struct Starved {
    waiting: VecDeque<u32>,
    /// Those that have tried in the last turn.
    tried: Vec<u32>,
    /// Those of them that have got nothing. They keep their places.
    refused: Vec<u32>,
    /// All that are waiting or refused. None is in line twice.
    in_line: HashSet<u32>,
}

impl Starved {
    /// Whether a connection that wants to receive again must get in line.
    #[inline]
    pub fn is_active(&self) -> bool {
        !self.waiting.is_empty() || !self.tried.is_empty()
    }

    /// Adds a connection at the end of the line, unless it has a place.
    pub fn add(&mut self, index: u32) {
        if self.in_line.insert(index) {
            self.waiting.push_back(index);
        }
    }

    /// Adds a connection that has found no buffer and has received nothing in this turn.
    pub fn add_refused(&mut self, index: u32) {
        if !self.tried.contains(&index) {
            self.add(index);
        } else if self.in_line.insert(index) {
            self.refused.push(index);
        }
    }

    /// Takes the connections that try in this turn.
    pub fn take_next(&mut self) -> Vec<u32> {
        let count = TRIED_MAX.saturating_sub(self.refused.len()).min(self.waiting.len());
        self.tried = self.refused.drain(..).chain(self.waiting.drain(..count)).collect();
        self.tried.iter().for_each(|index| _ = self.in_line.remove(index));
        self.in_line.shrink_if_sparse();
        self.tried.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_get_buffers_in_turn_and_few_try_at_once() {
        const COUNT: u32 = 1000;
        let mut starved = Starved::default();
        (0..COUNT).for_each(|index| starved.add_refused(index));
        for turn in 0..3 * COUNT {
            // The first takes all buffers, and is back in line before the others hear that there are none.
            let tried = starved.take_next();
            assert_eq!((tried[0], tried.len()), (turn % COUNT, TRIED_MAX));
            starved.add(tried[0]);
            tried[1..].iter().for_each(|index| starved.add_refused(*index));
        }
        while !starved.take_next().is_empty() {}
        assert!(!starved.is_active());
    }

    #[test]
    fn no_connection_is_in_line_twice() {
        let mut starved = Starved::default();
        (0..1000).for_each(|number| starved.add(number % 3));
        assert_eq!(starved.take_next(), [0, 1, 2]);
    }
}
