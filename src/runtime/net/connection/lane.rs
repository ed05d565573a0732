//! On which cores the requests of one connection may be under way, while the slots are spread.
//!
//! Requests that are all for one core may wait there, because that core keeps their order. Requests for several cores are
//! *pinned*: each must take effect at its place in the order, or a later one would overtake it.

use crate::base::core_id::CoreId;

/// Where the requests go that have not run yet. Batches are named by `Sequencer::batch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// To one core. They can still be pinned while `batch`, which has all of them, is open.
    One { core: CoreId, batch: Option<u64> },
    /// To any cores. The connection is pinned in all of their batches, up to this one.
    Pinned { batch: u64 },
}

/// What must happen for a request to join its connection's lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    Go,
    /// The connection must be pinned in the open batch.
    Pin,
    /// The earlier requests must run first.
    Wait,
}

impl Default for Lane {
    fn default() -> Lane {
        Lane::One { core: CoreId::FIRST, batch: None }
    }
}

impl Lane {
    /// Adds a request for `owner`, or a split one, to the open `batch`. `has_running` says whether earlier requests have not
    /// run yet. `may_pin` is asked at most once for a batch.
    #[inline]
    pub fn enter(
        &mut self,
        owner: Option<CoreId>,
        batch: u64,
        has_running: bool,
        may_pin: impl FnOnce() -> bool,
    ) -> Entry {
        let can_be_pinned = match (*self, owner) {
            (_, Some(core)) if !has_running => {
                *self = Lane::One { core, batch: Some(batch) };
                return Entry::Go;
            }
            (Lane::Pinned { batch: last }, _) if last == batch => return Entry::Go,
            (Lane::One { core, batch: first }, Some(owner)) if core == owner => {
                *self = Lane::One { core, batch: first.filter(|first| *first == batch) };
                return Entry::Go;
            }
            (Lane::One { batch: first, .. }, _) => !has_running || first == Some(batch),
            (Lane::Pinned { .. }, _) => true,
        };
        if !can_be_pinned || !may_pin() {
            return Entry::Wait;
        }
        *self = Lane::Pinned { batch };
        Entry::Pin
    }

    /// Whether even a request for the connection's own core must go through the batch.
    #[inline]
    pub fn is_pinned(self) -> bool {
        matches!(self, Lane::Pinned { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each request is its core, or `None` if it is split, and its batch. None has run.
    fn entries(requests: &[(Option<usize>, u64)], may_pin: bool) -> Vec<Entry> {
        let mut lane = Lane::default();
        let enter = |(index, (core, batch)): (usize, &(Option<usize>, u64))| {
            lane.enter(core.map(CoreId::new), *batch, index > 0, || may_pin)
        };
        requests.iter().enumerate().map(enter).collect()
    }

    #[test]
    fn a_second_core_pins_the_connection_once_in_each_batch() {
        let requests = [(Some(1), 5), (Some(1), 5), (Some(0), 5), (None, 5), (Some(1), 6), (Some(2), 6)];
        assert_eq!(entries(&requests, true), [Entry::Go, Entry::Go, Entry::Pin, Entry::Go, Entry::Pin, Entry::Go]);
        assert_eq!(entries(&[(None, 5)], true), [Entry::Pin]);
    }

    #[test]
    fn requests_that_have_left_unpinned_must_run_before_another_core_gets_one() {
        assert_eq!(entries(&[(Some(1), 5), (Some(1), 6), (Some(0), 6)], true), [Entry::Go, Entry::Go, Entry::Wait]);
        assert_eq!(entries(&[(Some(1), 5), (Some(0), 5), (Some(1), 5)], false), [Entry::Go, Entry::Wait, Entry::Go]);
    }
}
