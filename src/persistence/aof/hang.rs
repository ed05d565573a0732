//! Notices a disk that makes no progress. No core blocks on such a disk, so the other nodes would never find this one failed.

/// The disk is hung when one wait for it has lasted so many times `cluster-node-timeout`.
const NODE_TIMEOUTS_COUNT: u64 = 4;
/// The time between two ticks counts up to this, which is their interval with `hz 1`. A core that was stopped or busy for
/// longer has not looked at the disk meanwhile.
const TICK_MAX_MS: u64 = 1000;

/// One core's view of its disk.
#[derive(Default)]
pub struct HangDetector {
    /// When the oldest wait of the last tick began, and when that tick was, in monotonic milliseconds.
    watched: Option<(u64, u64)>,
    waited_ms: u64,
    is_hung: bool,
}

impl HangDetector {
    /// Handles a tick. `since_ms` is when the oldest wait for the disk began, if there is one. Returns whether the disk is
    /// hung, if that has changed.
    pub fn on_tick(&mut self, now_ms: u64, since_ms: Option<u64>, node_timeout_ms: u64) -> Option<bool> {
        let before = std::mem::replace(&mut self.watched, since_ms.map(|since_ms| (since_ms, now_ms)));
        self.waited_ms = match before {
            Some((began_ms, ticked_ms)) if since_ms == Some(began_ms) => {
                self.waited_ms + TICK_MAX_MS.min(now_ms - ticked_ms)
            }
            _ => 0,
        };
        let is_hung = self.waited_ms > node_timeout_ms.saturating_mul(NODE_TIMEOUTS_COUNT).max(TICK_MAX_MS);
        (std::mem::replace(&mut self.is_hung, is_hung) != is_hung).then_some(is_hung)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times at which the verdict changes, with a node timeout of 500 ms.
    fn changes(ticks_ms: impl Iterator<Item = u64>, since_ms: impl Fn(u64) -> Option<u64>) -> Vec<(u64, bool)> {
        let mut detector = HangDetector::default();
        ticks_ms.filter_map(|now_ms| Some((now_ms, detector.on_tick(now_ms, since_ms(now_ms), 500)?))).collect()
    }

    #[test]
    fn one_long_wait_is_a_hang_until_it_ends() {
        let seen = changes((0..9000).step_by(100), |now_ms| (now_ms < 5000).then_some(0));
        assert_eq!(seen, [(2100, true), (5000, false)]);
    }

    #[test]
    fn a_slow_disk_and_a_stopped_process_are_no_hang() {
        assert_eq!(changes((0..9000).step_by(100), |now_ms| Some(now_ms / 1500 * 1500)), []);
        assert_eq!(changes([0, 60_000].into_iter(), |_| Some(0)), []);
    }
}
