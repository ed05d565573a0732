//! The last guard before the kernel kills the node: writes wait while the container is full of memory that is about to return.
//!
//! A cache whose values change their size leaves waste much faster than defragmentation returns it. So can the copies of
//! large writes. The brake holds writes only while that helps. If the resident size stops falling, it lets them go on, and
//! tolerates that much returnable memory from then on. So a node that is simply too large for its container is not slowed down.
//! A large write that is expected not to fit would end the node, so it waits longer for progress.

/// Less returnable memory is not worth a wait.
const RETURNABLE_BYTES_MIN: usize = 4 << 20;
/// After a fruitless wait, the next one needs so much more.
const TOLERANCE_BYTES: usize = 2 << 20;
/// The resident size must fall by so much within this time. That is several ticks, at which defragmentation begins.
const PROGRESS_BYTES: usize = 512 << 10;
const PATIENCE_MS: u64 = 500;
/// The same for large writes that do not fit. A busy machine or disk can hold all progress up for a second or two.
const LONG_PATIENCE_MS: u64 = 3000;
/// Writes can make so many bytes resident in a millisecond.
const GROWTH_BYTES_PER_MS: usize = 2 << 20;
/// The largest step of the resident size is remembered for so long. Measurements that are further apart show no step.
const STEP_KEPT_MS: u64 = 2000;
/// What scripts take is remembered for at least so long after they have waited. Longer would let waits keep each other going.
pub(super) const AFTER_WAIT_MS: u64 = 250;
/// What a fruitless wait has left is tolerated for at least so long, even if it seems to be gone for a moment.
const STUCK_KEPT_MS: u64 = 10_000;

/// One measurement of the process, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Gauge {
    /// Monotonic milliseconds.
    pub now_ms: u64,
    pub resident_bytes: usize,
    /// What the container has left, and what the copies of the large requests that are arriving will need of it.
    pub free_bytes: usize,
    pub needed_bytes: usize,
    /// Long scripts run. The next one may take as much as the last.
    pub has_long_scripts: bool,
    /// Scripts or other large requests of this core wait.
    pub has_waiters: bool,
    /// Waste, keys that are being evicted, and buffers that empty without any further request.
    pub returnable_bytes: usize,
    /// A snapshot keeps old values. The waste among them cannot return before it has saved them.
    pub has_snapshot_copies: bool,
}

/// Whom the brake holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Braked {
    #[default]
    Nobody,
    /// Long scripts, and large requests that are arriving. Only they lack room.
    LargeWrites,
    /// These, and all writes.
    Writes,
}

/// A size, and the monotonic millisecond at which it was found.
#[derive(Clone, Copy, Debug, Default)]
struct Finding {
    bytes: usize,
    at_ms: u64,
}

impl Finding {
    /// Whether a wait can return more than a fruitless one, which has left these bytes.
    fn is_exceeded_by(self, returnable_bytes: usize) -> bool {
        returnable_bytes >= RETURNABLE_BYTES_MIN.max(self.bytes + TOLERANCE_BYTES)
    }
}

/// One core's brake.
#[derive(Debug, Default)]
pub(super) struct Brake {
    braked: Braked,
    last: Option<Gauge>,
    /// While somebody waits: the resident size at the last progress.
    progress: Finding,
    /// A write that was admitted before this wait has made the process grow, and `progress` has begun again from there.
    has_restarted: bool,
    /// The returnable bytes that a wait has not returned, and those that a long wait has not.
    stuck: Finding,
    long_stuck: Finding,
    /// The largest recent growth between two measurements. The next long script may take as much.
    step: Finding,
    due_ms: u64,
}

impl Brake {
    #[inline]
    pub fn braked(&self) -> Braked {
        self.braked
    }

    /// Whether the node is large enough for its container to be measured.
    #[inline]
    pub fn is_watching(&self) -> bool {
        self.last.is_some()
    }

    /// Whether the container is full, and no wait will change that.
    pub fn is_hopeless(&self) -> bool {
        self.braked == Braked::Nobody && self.last.is_some_and(|gauge| gauge.free_bytes == 0)
    }

    /// What the container had left at the last measurement. `None` if it has ample room.
    #[inline]
    pub fn free_bytes(&self) -> Option<usize> {
        self.last.map(|gauge| gauge.free_bytes)
    }

    /// Whether returnable memory leaves no room, or none for the next long script, and the last measurement has shown no progress.
    pub fn is_stuck(&self) -> bool {
        self.last.is_some_and(|gauge| {
            let has_progress = self.braked != Braked::Nobody && self.progress.at_ms == gauge.now_ms;
            let is_full = gauge.free_bytes <= self.script_bytes(gauge);
            is_full && gauge.returnable_bytes >= RETURNABLE_BYTES_MIN && !has_progress
        })
    }

    /// What the next script may take.
    fn script_bytes(&self, gauge: Gauge) -> usize {
        if gauge.has_long_scripts { self.step.bytes } else { 0 }
    }

    /// Whether writes could have filled the container since the last measurement. `has_incoming` says that a large write is
    /// arriving: with its copies it needs several times the bytes that come.
    #[inline]
    pub fn is_due(&self, now_ms: u64, has_incoming: bool) -> bool {
        now_ms >= self.due_ms || has_incoming && self.last.is_some_and(|last| now_ms > last.now_ms)
    }

    /// Turns the brake off for a node that has ample room. `due_ms` is when to look again.
    pub fn rest(&mut self, due_ms: u64) {
        *self = Brake { due_ms, ..Brake::default() };
    }

    /// Takes a measurement.
    pub fn follow(&mut self, gauge: Gauge) {
        if self.last.is_some_and(|last| last.has_snapshot_copies) && !gauge.has_snapshot_copies {
            self.stuck = Finding::default();
            self.long_stuck = Finding::default();
            self.progress.at_ms = gauge.now_ms;
        }
        self.note_step(gauge);
        self.note_progress(gauge);
        let spare_bytes = gauge.free_bytes.saturating_sub(gauge.needed_bytes + self.script_bytes(gauge));
        self.due_ms = gauge.now_ms + (spare_bytes / GROWTH_BYTES_PER_MS).max(1) as u64;
        let may_help = |stuck: Finding| stuck.is_exceeded_by(gauge.returnable_bytes);
        self.braked = match () {
            () if spare_bytes > 0 => Braked::Nobody,
            () if may_help(self.stuck) && gauge.free_bytes == 0 => Braked::Writes,
            () if may_help(self.stuck) => Braked::LargeWrites,
            () if may_help(self.long_stuck) && gauge.free_bytes < gauge.needed_bytes => Braked::LargeWrites,
            () => Braked::Nobody,
        };
    }

    /// Notes whether the resident size has fallen during a wait, and what a wait without that has left.
    fn note_progress(&mut self, Gauge { now_ms, resident_bytes, returnable_bytes, .. }: Gauge) {
        let is_waiting = self.braked != Braked::Nobody;
        // Only once in a wait, or a size that rises and falls by turns would never let it end.
        let restarts = !self.has_restarted && resident_bytes >= self.progress.bytes + RETURNABLE_BYTES_MIN;
        self.has_restarted = is_waiting && (self.has_restarted || restarts);
        if !is_waiting || restarts || resident_bytes + PROGRESS_BYTES <= self.progress.bytes {
            self.progress = Finding { bytes: resident_bytes, at_ms: now_ms };
        }
        for (stuck, patience_ms) in [(&mut self.stuck, PATIENCE_MS), (&mut self.long_stuck, LONG_PATIENCE_MS)] {
            if now_ms >= self.progress.at_ms + patience_ms {
                *stuck = Finding { bytes: returnable_bytes, at_ms: now_ms };
            } else if now_ms >= stuck.at_ms + STUCK_KEPT_MS {
                stuck.bytes = stuck.bytes.min(returnable_bytes);
            }
        }
    }

    /// Notes how much the process has grown since the last measurement.
    fn note_step(&mut self, gauge: Gauge) {
        let last = self.last.replace(gauge).filter(|last| gauge.now_ms < last.now_ms + STEP_KEPT_MS).unwrap_or(gauge);
        let bytes = gauge.resident_bytes.saturating_sub(last.resident_bytes);
        // No script runs during a wait, so it does not show that the next one is smaller.
        if self.braked != Braked::Nobody && gauge.has_waiters {
            self.step.at_ms = self.step.at_ms.max((gauge.now_ms + AFTER_WAIT_MS).saturating_sub(STEP_KEPT_MS));
        }
        if bytes >= self.step.bytes || gauge.now_ms >= self.step.at_ms + STEP_KEPT_MS {
            self.step = Finding { bytes, at_ms: gauge.now_ms };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A gauge in a container of 100 MiB. Its sizes are in MiB.
    fn gauge(now_ms: u64, resident: usize, returnable: usize) -> Gauge {
        let free_bytes = 100_usize.saturating_sub(resident) << 20;
        Gauge {
            now_ms,
            resident_bytes: resident << 20,
            free_bytes,
            returnable_bytes: returnable << 20,
            ..Gauge::default()
        }
    }

    /// Whether writes wait after each of these gauges.
    fn states<const N: usize>(gauges: [(u64, usize, usize); N]) -> [bool; N] {
        let mut brake = Brake::default();
        gauges.map(|(now_ms, resident, returnable)| {
            brake.follow(gauge(now_ms, resident, returnable));
            brake.braked() == Braked::Writes
        })
    }

    #[test]
    fn a_large_request_that_lacks_room_holds_no_other_write() {
        let mut brake = Brake::default();
        let braked = [(0, 0), (30, 0), (30, 30)].map(|(arrived, needed)| {
            brake.follow(Gauge { needed_bytes: needed << 20, ..gauge(0, 50 + arrived, 6) });
            brake.braked()
        });
        assert_eq!(braked, [Braked::Nobody, Braked::Nobody, Braked::LargeWrites]);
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
    fn waste_that_has_stayed_during_a_snapshot_holds_writes_again_after_it() {
        let mut brake = Brake::default();
        let braked = [(0, true), (500, true), (600, false)].map(|(now_ms, has_snapshot_copies)| {
            brake.follow(Gauge { has_snapshot_copies, ..gauge(now_ms, 100, 20) });
            brake.braked()
        });
        assert_eq!(braked, [Braked::Writes, Braked::Nobody, Braked::Writes]);
    }

    #[test]
    fn waste_that_stays_holds_writes_once() {
        let gauges = [(0, 100, 20), (499, 100, 20), (500, 100, 20), (600, 100, 0), (9000, 101, 21), (9001, 102, 22)];
        assert_eq!(states(gauges), [true, true, false, false, false, true]);
    }

    #[test]
    fn a_large_write_that_does_not_fit_waits_longer_and_alone() {
        let mut brake = Brake::default();
        let braked = [0, 500, 2999, 3000, 3100].map(|now_ms| {
            brake.follow(Gauge { needed_bytes: 10 << 20, ..gauge(now_ms, 100, 20) });
            brake.braked()
        });
        assert_eq!(braked, [Braked::Writes, Braked::LargeWrites, Braked::LargeWrites, Braked::Nobody, Braked::Nobody]);
    }

    #[test]
    fn progress_counts_from_the_peak_of_a_write_that_was_admitted_before_the_wait_but_only_once() {
        let gauges = [(0, 100, 20), (600, 110, 30), (1000, 108, 28), (1400, 115, 35), (1500, 113, 33)];
        assert_eq!(states(gauges), [true, true, true, true, false]);
    }

    #[test]
    fn the_step_of_a_script_is_kept_while_scripts_wait_and_no_longer() {
        // The container needs eight seconds to get room for 30 MiB again.
        for (has_waiters, released_at) in [(true, 69), (false, 85)] {
            let mut brake = Brake::default();
            brake.follow(Gauge { has_long_scripts: true, ..gauge(0, 60, 0) });
            for (now_ms, resident) in (1..).step_by(400).zip((released_at..=90).rev()) {
                brake.follow(Gauge { has_long_scripts: true, has_waiters, ..gauge(now_ms, resident, resident - 60) });
                assert_eq!(brake.braked() == Braked::Nobody, resident == released_at, "{resident}");
            }
        }
    }

    #[test]
    fn a_long_script_needs_room_for_one_more_step_like_the_last_large_one() {
        for (has_long_scripts, after_step) in [(true, Braked::LargeWrites), (false, Braked::Nobody)] {
            let mut brake = Brake::default();
            let braked =
                [(0, 80, 10), (1, 91, 21), (2, 88, 18), (2500, 91, 21)].map(|(now_ms, resident, returnable)| {
                    brake.follow(Gauge { has_long_scripts, ..gauge(now_ms, resident, returnable) });
                    brake.braked()
                });
            assert_eq!(braked, [Braked::Nobody, after_step, Braked::Nobody, Braked::Nobody]);
        }
    }
}
