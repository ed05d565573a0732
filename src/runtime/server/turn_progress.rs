//! When a turn stops taking input, so that other cores get their requests and replies.

/// A core's own clients get at least so much of a turn. Shorter turns cost more than other cores gain.
const HOPS_MIN: usize = 256;
const TIME_MIN_NS: u64 = 200_000;
/// With more cores than this, both grow with their number. Otherwise each envelope would have only a few requests.
const CORES_COUNT: usize = 4;

/// How far a turn has come.
#[derive(Clone, Copy, Debug)]
pub struct TurnProgress {
    /// The requests and replies that it has collected for other cores.
    pub hops_count: usize,
    pub elapsed_ns: u64,
}

impl TurnProgress {
    /// Whether the turn must take no more input. It had come as far as `for_others` when it began with that. The core's
    /// own clients get as much of the turn as those of other cores have had, or they would starve on a busy core.
    /// `cores_count` cores have slots.
    #[inline]
    pub fn ends_input(self, for_others: TurnProgress, cores_count: usize) -> bool {
        let factor = cores_count.div_ceil(CORES_COUNT);
        let (own_hops_count, own_ns) = (
            self.hops_count.saturating_sub(for_others.hops_count),
            self.elapsed_ns.saturating_sub(for_others.elapsed_ns),
        );
        self.hops_count > 0
            && (own_hops_count >= (factor * HOPS_MIN).max(for_others.hops_count)
                || own_ns >= (factor as u64 * TIME_MIN_NS).max(for_others.elapsed_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(hops_count: usize, elapsed_us: u64) -> TurnProgress {
        TurnProgress { hops_count, elapsed_ns: elapsed_us * 1000 }
    }

    #[test]
    fn a_turn_for_which_no_core_waits_takes_all_input() {
        assert!(!at(0, 1_000_000).ends_input(at(0, 0), 2));
        assert!(!at(255, 199).ends_input(at(0, 0), 2));
        assert!(at(256, 10).ends_input(at(0, 0), 2) && at(1, 200).ends_input(at(0, 0), 2));
    }

    #[test]
    fn turns_are_longer_with_many_cores() {
        assert!(!at(1023, 799).ends_input(at(0, 0), 16) && at(1024, 10).ends_input(at(0, 0), 16));
    }

    #[test]
    fn own_clients_get_as_much_as_those_of_other_cores() {
        let for_others = at(1000, 20_000);
        assert!(!at(1999, 39_000).ends_input(for_others, 2));
        assert!(at(2000, 21_000).ends_input(for_others, 2) && at(1000, 40_000).ends_input(for_others, 2));
    }
}
