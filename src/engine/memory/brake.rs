//! The last guard before the kernel kills the node: writes wait while the container is full of memory that is about to return.
//!
//! A cache whose values change their size leaves waste much faster than defragmentation returns it. So can the copies of
//! large writes. The brake holds writes only while that helps. If the resident size stops falling, it lets them go on, and
//! tolerates that much returnable memory from then on. So a node that is simply too large for its container is not slowed down.

/// Less returnable memory is not worth a wait.
const RETURNABLE_BYTES_MIN: usize = 4 << 20;
/// After a fruitless wait, the next one needs so much more.
const TOLERANCE_BYTES: usize = 2 << 20;
/// The resident size must fall by so much within this time. That is several ticks, at which defragmentation begins.
const PROGRESS_BYTES: usize = 512 << 10;
const PATIENCE_MS: u64 = 500;
/// Writes can make so many bytes resident in a millisecond.
const GROWTH_BYTES_PER_MS: usize = 2 << 20;
/// The largest step of the resident size is remembered for so long.
const STEP_KEPT_MS: u64 = 2000;

/// One measurement of the process, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Gauge {
    /// Monotonic milliseconds.
    pub now_ms: u64,
    pub resident_bytes: usize,
    /// What the container has left, less what the large requests that are arriving will need when they run.
    pub free_bytes: usize,
    /// Waste, and buffers that empty without any further request.
    pub returnable_bytes: usize,
}

/// One core's brake.
#[derive(Debug, Default)]
pub(super) struct Brake {
    /// While writes wait: the gauge at the last progress.
    progress: Option<Gauge>,
    /// The returnable bytes that a wait has not returned.
    stuck_bytes: usize,
    last_resident_bytes: usize,
    /// The largest recent growth between two measurements, and its time. The next write may take as much.
    step: (usize, u64),
    due_ms: u64,
}

impl Brake {
    #[inline]
    pub fn is_on(&self) -> bool {
        self.progress.is_some()
    }

    /// Whether the node is large enough for its container to be measured.
    #[inline]
    pub fn is_watching(&self) -> bool {
        self.last_resident_bytes != 0
    }

    /// Whether writes could have filled the container since the last measurement.
    #[inline]
    pub fn is_due(&self, now_ms: u64) -> bool {
        now_ms >= self.due_ms
    }

    /// Turns the brake off for a node that has ample room. `due_ms` is when to look again.
    pub fn rest(&mut self, due_ms: u64) {
        *self = Brake { due_ms, ..Brake::default() };
    }

    /// Takes a measurement.
    pub fn follow(&mut self, gauge: Gauge) {
        let last_bytes = std::mem::replace(&mut self.last_resident_bytes, gauge.resident_bytes);
        let step_bytes = if last_bytes == 0 { 0 } else { gauge.resident_bytes.saturating_sub(last_bytes) };
        if step_bytes >= self.step.0 || gauge.now_ms >= self.step.1 + STEP_KEPT_MS {
            self.step = (step_bytes, gauge.now_ms);
        }
        let free_bytes = gauge.free_bytes.saturating_sub(self.step.0);
        self.due_ms = gauge.now_ms + (free_bytes / GROWTH_BYTES_PER_MS).max(1) as u64;
        self.stuck_bytes = self.stuck_bytes.min(gauge.returnable_bytes);
        let may_help = gauge.returnable_bytes >= RETURNABLE_BYTES_MIN.max(self.stuck_bytes + TOLERANCE_BYTES);
        self.progress = match self.progress {
            _ if free_bytes > 0 || !may_help => None,
            Some(last) if gauge.resident_bytes + PROGRESS_BYTES > last.resident_bytes => {
                let is_fruitless = gauge.now_ms >= last.now_ms + PATIENCE_MS;
                self.stuck_bytes = if is_fruitless { gauge.returnable_bytes } else { self.stuck_bytes };
                (!is_fruitless).then_some(last)
            }
            Some(_) | None => Some(gauge),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the brake is on after each gauge. A gauge is its time, and its resident and returnable MiB in a container of 100.
    fn states<const N: usize>(gauges: [(u64, usize, usize); N]) -> [bool; N] {
        let mut brake = Brake::default();
        gauges.map(|(now_ms, resident, returnable)| {
            let free_bytes = 100_usize.saturating_sub(resident) << 20;
            brake.follow(Gauge {
                now_ms,
                resident_bytes: resident << 20,
                free_bytes,
                returnable_bytes: returnable << 20,
            });
            brake.is_on()
        })
    }

    #[test]
    fn writes_wait_while_waste_returns_and_until_there_is_room() {
        assert_eq!(states([(0, 103, 30), (400, 102, 29), (800, 101, 28), (900, 99, 26)]), [true, true, true, false]);
    }

    #[test]
    fn a_node_with_room_or_with_nothing_to_return_does_not_wait() {
        assert_eq!(states([(0, 90, 30), (10, 91, 31), (20, 92, 32)]), [false; 3]);
        assert_eq!(states([(0, 100, 3), (10, 101, 3)]), [false; 2]);
    }

    #[test]
    fn waste_that_stays_holds_writes_once() {
        let gauges = [(0, 100, 20), (499, 100, 20), (500, 100, 20), (9000, 101, 21), (9001, 102, 22)];
        assert_eq!(states(gauges), [true, true, false, false, true]);
    }

    #[test]
    fn there_must_be_room_for_one_more_step_like_the_last_large_one() {
        assert_eq!(states([(0, 80, 10), (1, 91, 21), (2, 88, 18), (2500, 91, 21)]), [false, true, false, false]);
    }
}
