//! How far replicas are behind this node, in bytes and in time.
//!
//! INFO's `lag` is the time since a replica last acknowledged anything, which stays 0 for a replica that falls behind
//! and goes on acknowledging. The lag here is the age of the oldest write that the replica has not acknowledged.

use std::collections::VecDeque;

use crate::replication::replicas::Replica;

/// With a sample each second, a lag is exact while it is shorter than ten minutes of writing.
const SAMPLES_MAX: usize = 600;

/// One replica of this node.
pub struct ReplicaLag {
    /// `host:port`. The replica chooses both.
    pub address: String,
    /// `None` until it has loaded its snapshot and acknowledged an offset.
    pub lag: Option<Lag>,
}

/// How far a replica is behind. The greater of two lags is that with more bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lag {
    pub bytes: u64,
    pub age_ms: u64,
}

/// When this node's replication offset has reached which value.
#[derive(Default)]
pub struct OffsetHistory {
    /// Monotonic milliseconds and offset. Both grow.
    samples: VecDeque<(u64, u64)>,
}

impl OffsetHistory {
    /// Notes the present offset.
    pub fn note(&mut self, now_ms: u64, offset: u64) {
        match self.samples.back() {
            Some((_, last)) if *last == offset => return,
            // A full synchronisation has replaced the history.
            Some((_, last)) if *last > offset => self.samples.clear(),
            _ if self.samples.len() == SAMPLES_MAX => _ = self.samples.pop_front(),
            _ => {}
        }
        self.samples.push_back((now_ms, offset));
    }

    /// The lag of a replica. `offset` is that of this node.
    pub fn lag_of(&self, replica: &Replica, offset: u64, now_ms: u64) -> ReplicaLag {
        let (host, port) = (&replica.host, replica.facts.port);
        let acked = replica.acked.filter(|_| replica.state.is_online());
        ReplicaLag {
            address: if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") },
            lag: acked.map(|acked| Lag { bytes: offset.saturating_sub(acked), age_ms: self.age_ms(acked, now_ms) }),
        }
    }

    /// For how long this node has been known to be beyond an offset.
    fn age_ms(&self, offset: u64, now_ms: u64) -> u64 {
        let first_beyond = self.samples.partition_point(|(_, sampled)| *sampled <= offset);
        self.samples.get(first_beyond).map_or(0, |(at_ms, _)| now_ms.saturating_sub(*at_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_oldest_write_that_is_not_acknowledged() {
        let mut history = OffsetHistory::default();
        for (now_ms, offset) in [(1000, 10), (2000, 10), (3000, 50), (4000, 90), (5000, 90)] {
            history.note(now_ms, offset);
        }
        assert_eq!([0, 10, 49, 50, 90, 1000].map(|acked| history.age_ms(acked, 5000)), [4000, 2000, 2000, 1000, 0, 0]);
        history.note(6000, 20);
        assert_eq!([0, 20].map(|acked| history.age_ms(acked, 7000)), [1000, 0]);
    }

    #[test]
    fn the_history_is_bounded() {
        let mut history = OffsetHistory::default();
        (1..=5000).for_each(|second| history.note(second * 1000, second));
        assert_eq!((history.samples.len(), history.age_ms(0, 5_000_000)), (SAMPLES_MAX, 599_000));
    }
}
