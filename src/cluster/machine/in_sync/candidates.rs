//! The replicas that a primary does not wait for yet, and when it may begin to.
//!
//! Each write waits for a replica from then on. So the replica must have caught up as far as it ever will: it is either at
//! the end of the stream, or behind by a short delay that no longer shrinks, as that of a distant machine.

use crate::base::hex::HexId;

/// The replicas outside of the set.
#[derive(Clone, Debug, Default)]
pub(super) struct Candidates {
    /// Those that were too slow, each with the monotonic time from which it may join again.
    barred: Vec<(HexId, u64)>,
    laps: Vec<Lap>,
}

/// The time that a replica takes to reach where the stream has once ended.
#[derive(Clone, Copy, Debug)]
struct Lap {
    node: HexId,
    end: u64,
    begun_ms: u64,
    /// How long the lap before has taken.
    last_ms: u64,
}

impl Candidates {
    /// Keeps a replica out until this monotonic time.
    pub fn bar(&mut self, node: HexId, until_ms: u64) {
        self.barred.push((node, until_ms));
    }

    /// Ends the bars whose time is over, and forgets the laps of replicas that are no candidates now.
    pub fn expire(&mut self, now_ms: u64, is_candidate: impl Fn(HexId) -> bool) {
        self.barred.retain(|(_, until_ms)| now_ms < *until_ms);
        self.laps.retain(|lap| is_candidate(lap.node));
    }

    pub fn is_barred(&self, node: HexId) -> bool {
        self.barred.iter().any(|(other, _)| *other == node)
    }

    /// Notes that a replica is at `offset` of a stream that ends at `end`. Returns its delay in milliseconds if a lap has
    /// ended, and was not much shorter than the one before.
    pub fn steady_delay_ms(&mut self, now_ms: u64, node: HexId, offset: u64, end: u64) -> Option<u64> {
        let Some(lap) = self.laps.iter_mut().find(|lap| lap.node == node) else {
            self.laps.push(Lap { node, end, begun_ms: now_ms, last_ms: u64::MAX });
            return None;
        };
        if offset < lap.end {
            return None;
        }
        let delay_ms = now_ms.saturating_sub(lap.begun_ms);
        let before = std::mem::replace(lap, Lap { node, end, begun_ms: now_ms, last_ms: delay_ms });
        (delay_ms >= before.last_ms / 4 * 3).then_some(delay_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_is_steady_when_it_has_stopped_shrinking() {
        let mut candidates = Candidates::default();
        // The time, the replica's offset, and the end of the stream.
        let reports = [(0, 0, 100), (2000, 99, 150), (4000, 100, 200), (5000, 200, 300), (5900, 300, 400)];
        let delays = reports.map(|(now_ms, offset, end)| candidates.steady_delay_ms(now_ms, HexId::ZEROS, offset, end));
        assert_eq!(delays, [None, None, None, None, Some(900)]);
    }
}
