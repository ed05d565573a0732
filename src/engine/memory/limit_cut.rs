//! A cache evicts below `maxmemory` if waste that does not return fills its container. The kernel would otherwise kill it, and
//! all keys would be lost. The cut grows in steps while the container stays full, and shrinks again when there is room.

/// One step is this fraction of the container. The cut is at most that fraction of `maxmemory`.
const STEP_DIVISOR: usize = 32;
const MOST_DIVISOR: usize = 4;
/// Defragmentation has so long to make progress before each step.
const GROWTH_MS: u64 = 150;
/// The container must have room for two steps for so long before one is taken back.
const SHRINK_MS: u64 = 1000;

/// How far below `maxmemory` the node evicts (core 0).
#[derive(Debug, Default)]
pub(super) struct LimitCut {
    bytes: usize,
    /// Since when the container has been stuck, or has had room, without a step. Monotonic milliseconds.
    stuck_since_ms: Option<u64>,
    roomy_since_ms: Option<u64>,
}

/// What [`LimitCut::follow`] needs to know.
#[derive(Clone, Copy)]
pub(super) struct Container {
    pub size_bytes: usize,
    pub free_bytes: usize,
    /// It is full of waste, and its resident size does not fall.
    pub is_stuck: bool,
}

impl LimitCut {
    /// Takes a measurement, and returns the cut in bytes. `maxmemory_bytes` is 0 if the node may not evict.
    pub fn follow(&mut self, now_ms: u64, container: Container, maxmemory_bytes: usize) -> usize {
        let step_bytes = container.size_bytes / STEP_DIVISOR;
        let has_lasted = |since_ms: &mut Option<u64>, holds: bool, duration_ms: u64| {
            let begun_ms = since_ms.unwrap_or(now_ms);
            let is_due = holds && now_ms >= begun_ms + duration_ms;
            *since_ms = holds.then_some(if is_due { now_ms } else { begun_ms });
            is_due
        };
        if has_lasted(&mut self.stuck_since_ms, container.is_stuck, GROWTH_MS) {
            self.bytes += step_bytes;
        }
        if has_lasted(&mut self.roomy_since_ms, container.free_bytes > 2 * step_bytes, SHRINK_MS) {
            self.bytes = self.bytes.saturating_sub(step_bytes);
        }
        self.bytes = self.bytes.min(maxmemory_bytes / MOST_DIVISOR);
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cuts in a container of 320 bytes, after measurements of its free bytes. It is stuck if it has none.
    fn cuts<const N: usize>(maxmemory_bytes: usize, measurements: [(u64, usize); N]) -> [usize; N] {
        let mut cut = LimitCut::default();
        measurements.map(|(now_ms, free_bytes)| {
            cut.follow(now_ms, Container { size_bytes: 320, free_bytes, is_stuck: free_bytes == 0 }, maxmemory_bytes)
        })
    }

    #[test]
    fn the_cut_grows_while_the_container_is_stuck_and_shrinks_with_room() {
        let measurements = [(0, 0), (149, 0), (150, 0), (300, 0), (400, 20), (2000, 21), (3000, 21), (4000, 21)];
        assert_eq!(cuts(200, measurements), [0, 0, 10, 20, 20, 20, 10, 0]);
    }

    #[test]
    fn short_shortages_cut_nothing() {
        assert_eq!(cuts(200, [(0, 0), (100, 0), (110, 1), (120, 0), (260, 0)]), [0; 5]);
    }

    #[test]
    fn three_quarters_of_maxmemory_stay() {
        assert_eq!(cuts(60, [(0, 0), (200, 0), (400, 0), (600, 0)]), [0, 10, 15, 15]);
        assert_eq!(cuts(0, [(0, 0), (200, 0)]), [0, 0]);
    }
}
