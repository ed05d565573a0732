//! How many bytes of a connection's output one turn sends.
//!
//! Other clients wait while a send is copied or encrypted, so a long reply leaves over several turns. But output can
//! also grow with the work of a turn: a subscriber gets what all publishers have sent. So the budget doubles while the
//! output grows although the socket takes all that it is given.

/// The most that one send takes. A socket's buffer is seldom larger.
const MAX_BYTES: usize = 8 << 20;

/// The state of one connection.
#[derive(Clone, Copy, Default)]
pub struct SendBudget {
    /// How often the base is doubled, and how often at least.
    doublings: u8,
    doublings_min: u8,
    /// The output that waited at the last send, if that did not take it all. Otherwise 0.
    waiting_bytes: usize,
}

impl SendBudget {
    /// A budget that is always at its maximum, for a connection whose output the caller limits.
    pub const LARGEST: SendBudget = SendBudget { doublings: 8, doublings_min: 8, waiting_bytes: 0 };

    /// Returns the most bytes for the next send. `waiting_bytes` is all output, and `base_bytes` the budget of a
    /// connection that keeps up. `is_stalled` is true if the socket was full: the send then waits for room, and a
    /// short one tells sooner that the peer reads.
    #[inline]
    pub fn next(&mut self, waiting_bytes: usize, base_bytes: usize, is_stalled: bool) -> usize {
        if is_stalled || waiting_bytes <= base_bytes && self.doublings == 0 {
            self.waiting_bytes = 0;
            return base_bytes;
        }
        let budget = |doublings: u8| (base_bytes << doublings).min(MAX_BYTES);
        if (1..=waiting_bytes).contains(&self.waiting_bytes) && budget(self.doublings) < MAX_BYTES {
            self.doublings += 1;
        } else if waiting_bytes < budget(self.doublings) / 4 && self.doublings > self.doublings_min {
            self.doublings -= 1;
        }
        self.waiting_bytes = if waiting_bytes > budget(self.doublings) { waiting_bytes } else { 0 };
        budget(self.doublings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE_BYTES: usize = 64 << 10;

    /// Runs turns that each add `added_bytes`. Returns the output that is left, and the largest send.
    fn run(budget: &mut SendBudget, mut waiting_bytes: usize, added_bytes: usize) -> (usize, usize) {
        let mut largest_bytes = 0;
        for _ in 0..1000 {
            waiting_bytes += added_bytes;
            let sent_bytes = budget.next(waiting_bytes, BASE_BYTES, false).min(waiting_bytes);
            waiting_bytes -= sent_bytes;
            largest_bytes = largest_bytes.max(sent_bytes);
        }
        (waiting_bytes, largest_bytes)
    }

    #[test]
    fn a_long_reply_never_gets_more_than_the_base() {
        assert_eq!(run(&mut SendBudget::default(), 50 << 20, 0), (0, BASE_BYTES));
    }

    #[test]
    fn output_that_grows_with_each_turn_is_caught_up_with_and_the_budget_falls_afterwards() {
        for added_bytes in [BASE_BYTES + 1, 2 * BASE_BYTES, 3 << 20] {
            let mut budget = SendBudget::default();
            assert_eq!(run(&mut budget, 0, added_bytes).0, 0);
            run(&mut budget, 0, 100);
            assert_eq!(run(&mut budget, 50 << 20, 0), (0, BASE_BYTES));
        }
    }

    #[test]
    fn the_largest_budget_stays_unless_the_socket_is_full() {
        let mut budget = SendBudget::LARGEST;
        run(&mut budget, 0, 100);
        assert_eq!(budget.next(50 << 20, BASE_BYTES, true), BASE_BYTES);
        assert_eq!(budget.next(50 << 20, BASE_BYTES, false), MAX_BYTES);
    }
}
