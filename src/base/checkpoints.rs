//! Which numbered batches of writes a reader has, given how far it has come in a stream of bytes.

use std::collections::VecDeque;

/// At this length the list is thinned. `thin` leaves fewer than 800 entries for any 64-bit numbers.
const ENTRIES_MAX: usize = 1024;
/// A short list keeps room for so many entries.
const KEPT_ENTRIES: usize = 16;
/// After thinning, the gap between two entries is at most this fraction of their distance from the newest.
const GAP_DIVISOR: u64 = 8;

/// Says that all batches up to `number` end at or before `offset`.
#[derive(Clone, Copy, Debug)]
struct Checkpoint {
    number: u64,
    offset: u64,
}

/// A bounded list of checkpoints. Old ones are thinned, so an answer can be too low, but never too high.
#[derive(Debug, Default)]
pub struct Checkpoints(VecDeque<Checkpoint>);

impl Checkpoints {
    /// Notes that all batches up to `number` end at or before `offset`. Numbers must not decrease.
    pub fn push(&mut self, number: u64, offset: u64) {
        while self.0.pop_back_if(|last| last.offset >= offset).is_some() {}
        if self.0.len() == ENTRIES_MAX {
            self.thin();
        }
        self.0.push_back(Checkpoint { number, offset });
    }

    /// The offset of the newest checkpoint, or 0.
    pub fn last_offset(&self) -> u64 {
        self.0.back().map_or(0, |last| last.offset)
    }

    /// The number up to which a reader at `offset` has all batches. 0 if none is known.
    pub fn number_at(&self, offset: u64) -> u64 {
        self.count_up_to(offset).checked_sub(1).map_or(0, |index| self.0[index].number)
    }

    /// Frees the checkpoints that no reader at `offset` or later needs.
    pub fn forget_before(&mut self, offset: u64) {
        self.0.drain(..self.count_up_to(offset).saturating_sub(1));
        self.0.shrink_to(KEPT_ENTRIES.max(2 * self.0.len()));
    }

    fn count_up_to(&self, offset: u64) -> usize {
        self.0.partition_point(|checkpoint| checkpoint.offset <= offset)
    }

    /// Drops each checkpoint whose neighbours are close to each other, compared with their age.
    #[cold]
    fn thin(&mut self) {
        let all = std::mem::take(&mut self.0);
        let newest = all.back().map_or(0, |last| last.number);
        for (index, checkpoint) in all.iter().enumerate() {
            let neighbours = self.0.back().zip(all.get(index + 1));
            if neighbours.is_none_or(|(kept, next)| next.number - kept.number > (newest - next.number) / GAP_DIVISOR) {
                self.0.push_back(*checkpoint);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_has_the_batches_that_end_before_it() {
        let mut checkpoints = Checkpoints::default();
        [(2, 10), (3, 20), (5, 20), (6, 30)].into_iter().for_each(|(number, offset)| checkpoints.push(number, offset));
        assert_eq!([9, 10, 19, 20, 99].map(|offset| checkpoints.number_at(offset)), [0, 2, 2, 5, 6]);
        checkpoints.forget_before(25);
        assert_eq!([19, 25].map(|offset| checkpoints.number_at(offset)), [0, 5]);
        // The stream has begun again at a lower offset.
        checkpoints.push(7, 3);
        assert_eq!([2, 3, 99].map(|offset| checkpoints.number_at(offset)), [0, 7, 7]);
    }

    #[test]
    fn thinning_errs_downwards_and_in_proportion_to_the_lag() {
        const NEWEST: u64 = 100_000;
        let mut checkpoints = Checkpoints::default();
        (1..=NEWEST).for_each(|number| checkpoints.push(number, number));
        assert!(checkpoints.0.len() <= ENTRIES_MAX);
        for offset in 1..=NEWEST {
            let least = offset.saturating_sub((NEWEST - offset) / GAP_DIVISOR);
            assert!((least..=offset).contains(&checkpoints.number_at(offset)), "{offset}");
        }
    }
}
