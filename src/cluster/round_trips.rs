//! How long a node takes to answer a ping.
//!
//! A pong does not name its ping. So only a ping is timed that had none in flight before it. After pings have overlapped,
//! the periodic ones pause until all are answered. Otherwise each pong would cause a new ping, and the overlap would never end.

/// A pong may take so much longer than the last one before its ping counts as lost.
const SLACK_MS: u64 = 100;

/// The pings on the link to one node. Moments are monotonic milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RoundTrips {
    /// How many milliseconds the last two timed pings have taken, the later one first.
    last_ms: [u64; 2],
    in_flight_count: u32,
    /// When the oldest ping in flight was sent, if that is known.
    timed_ms: Option<u64>,
    /// From then on, the untimed pings in flight count as lost.
    lost_at_ms: u64,
}

impl RoundTrips {
    /// How many milliseconds an answer takes. A single late one says nothing about the link.
    pub fn usual_ms(&self) -> u64 {
        self.last_ms[0].min(self.last_ms[1])
    }

    /// Whether the next ping would be timed.
    pub fn is_drained(&self, now_ms: u64) -> bool {
        self.in_flight_count == 0 || self.timed_ms.is_none() && now_ms >= self.lost_at_ms
    }

    /// A link has opened, and begins with a ping.
    pub fn note_new_link(&mut self, now_ms: u64) {
        self.in_flight_count = 0;
        self.note_ping(now_ms);
    }

    pub fn note_ping(&mut self, now_ms: u64) {
        if self.is_drained(now_ms) {
            (self.in_flight_count, self.timed_ms) = (0, Some(now_ms));
        }
        self.in_flight_count = self.in_flight_count.saturating_add(1);
    }

    /// A pong has come. The last ping was sent at `pinged_ms`, and counts as lost at most `pause_max_ms` later.
    pub fn note_pong(&mut self, now_ms: u64, pinged_ms: u64, pause_max_ms: u64) {
        if let Some(sent_ms) = self.timed_ms.take() {
            self.last_ms = [now_ms.saturating_sub(sent_ms), self.last_ms[0]];
        }
        self.in_flight_count = self.in_flight_count.saturating_sub(1);
        self.lost_at_ms = pinged_ms + (self.last_ms[0] + SLACK_MS).min(pause_max_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pong_is_not_credited_to_a_later_ping() {
        let mut trips = RoundTrips { last_ms: [800; 2], ..RoundTrips::default() };
        trips.note_ping(0);
        trips.note_ping(300);
        trips.note_pong(800, 300, 1500);
        assert!(!trips.is_drained(1000));
        trips.note_ping(1000);
        trips.note_pong(1100, 1000, 1500);
        trips.note_pong(1800, 1000, 1500);
        assert!(trips.is_drained(1800));
        assert_eq!(trips.usual_ms(), 800);
    }

    #[test]
    fn a_lost_ping_costs_one_pause_and_one_late_sample() {
        let mut trips = RoundTrips::default();
        trips.note_ping(0);
        trips.note_ping(5000);
        trips.note_pong(5001, 5000, 1500);
        assert_eq!((trips.usual_ms(), trips.is_drained(6499), trips.is_drained(6500)), (0, false, true));
        trips.note_ping(6500);
        trips.note_pong(6501, 6500, 1500);
        assert_eq!((trips.usual_ms(), trips.is_drained(6501)), (1, true));
    }
}
