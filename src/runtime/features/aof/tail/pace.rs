//! Says whether the disk is fast enough for a store to the tail, which may take a page fault.
//!
//! Such a fault waits for what a write to the append-only file waits for, mostly for a commit of the file system's journal.
//! Writes are far more frequent than faults, so they meet a slow disk first. A wrong guess costs only speed.
//!
//! A busy core sees the end of an operation late. So the time until then says nothing about the disk. An operation is slow only
//! if a poll of the backend has missed its end, and that poll began long after the operation was submitted.

/// The disk counts as fast only for so long after a write has ended. The node must also notice a disk that hangs.
const ALIVE_US: u64 = 100_000;
/// A write or an fsync is slow from this duration on.
const SLOW_US: u64 = 100_000;
/// After a slow write, the disk counts as slow for so long. Between two commits, which ext4 makes at least every 5 s, even a
/// slow disk takes writes at once.
const SLOW_LASTS_US: u64 = 10_000_000;

/// How far a write or an fsync has come.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Ended,
    /// The backend gets it at the end of this turn.
    Begun,
    /// With the time that [`DiskPace::before_poll`] was given then.
    Submitted(u64),
    /// It is slow unless the next poll finds its end.
    Overdue,
    Slow,
}

impl Progress {
    #[inline(always)]
    fn before_poll(&mut self, now_us: impl FnOnce() -> u64) {
        *self = match *self {
            Progress::Ended => return,
            Progress::Begun => Progress::Submitted(now_us()),
            Progress::Submitted(since_us) if now_us() < since_us + SLOW_US => return,
            Progress::Submitted(_) => Progress::Overdue,
            Progress::Overdue | Progress::Slow => Progress::Slow,
        };
    }
}

/// What one core has seen of its disk. All times are monotonic microseconds.
#[derive(Default)]
pub struct DiskPace {
    write: Progress,
    sync: Progress,
    alive_until_us: u64,
    slow_until_us: Option<u64>,
}

impl DiskPace {
    /// Whether a page fault would probably not wait now.
    ///
    /// A slow fsync warns of a slow commit, which is its last step. It counts only while it lasts, because a healthy disk also
    /// needs long for many bytes.
    #[inline]
    pub fn is_fast(&self, now_us: u64) -> bool {
        now_us < self.alive_until_us && !matches!(self.sync, Progress::Overdue | Progress::Slow)
    }

    /// Whether the disk counted as slow at the last tick, or at the end of a later write.
    pub fn was_slow(&self) -> bool {
        self.slow_until_us.is_some()
    }

    /// Ends a turn, which has handled all that the last poll has found. The core now submits its operations and polls again.
    /// `now_us` must read a clock, because the turn may have been long.
    #[inline]
    pub fn before_poll(&mut self, now_us: impl Fn() -> u64) {
        self.write.before_poll(&now_us);
        self.sync.before_poll(&now_us);
    }

    /// Whether the next poll must not sleep. It would wake at the end of a slow operation, and take that for a fast one.
    #[inline]
    pub fn needs_poll(&self) -> bool {
        self.write == Progress::Overdue || self.sync == Progress::Overdue
    }

    /// Forgets a slow write that is long ago.
    pub fn tick(&mut self, now_us: u64) {
        self.slow_until_us.take_if(|until_us| now_us >= *until_us);
    }

    pub fn on_write_begun(&mut self) {
        self.write = Progress::Begun;
    }

    pub fn on_written(&mut self, now_us: u64) {
        if std::mem::take(&mut self.write) == Progress::Slow {
            self.slow_until_us = Some(now_us + SLOW_LASTS_US);
        }
        self.tick(now_us);
        self.alive_until_us = if self.was_slow() { 0 } else { now_us + ALIVE_US };
    }

    pub fn on_write_failed(&mut self) {
        self.write = Progress::Ended;
        self.alive_until_us = 0;
    }

    pub fn on_sync_begun(&mut self) {
        self.sync = Progress::Begun;
    }

    pub fn on_sync_ended(&mut self) {
        self.sync = Progress::Ended;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the disk is fast right after the write.
    fn write(pace: &mut DiskPace, begun_us: u64, ended_us: u64) -> bool {
        pace.on_write_begun();
        for now_us in [begun_us, ended_us, ended_us] {
            pace.before_poll(|| now_us);
        }
        pace.on_written(ended_us);
        pace.is_fast(ended_us)
    }

    #[test]
    fn a_disk_is_fast_only_soon_after_a_write_that_has_succeeded() {
        let mut pace = DiskPace::default();
        assert!(!pace.is_fast(0));
        assert!(write(&mut pace, 1, SLOW_US) && !pace.is_fast(SLOW_US + ALIVE_US) && !pace.was_slow());
        pace.on_write_failed();
        assert!(!pace.is_fast(SLOW_US));
    }

    #[test]
    fn fast_writes_between_slow_ones_do_not_make_a_disk_fast() {
        let mut pace = DiskPace::default();
        for begun_us in [0, SLOW_LASTS_US] {
            let ended_us = begun_us + SLOW_US;
            assert!(!write(&mut pace, begun_us, ended_us));
            assert!(!write(&mut pace, ended_us, ended_us + 1) && pace.was_slow());
        }
        let recovered_us = 2 * SLOW_LASTS_US + SLOW_US;
        assert!(!write(&mut pace, recovered_us - 2, recovered_us - 1));
        assert!(write(&mut pace, recovered_us - 1, recovered_us) && !pace.was_slow());
    }

    #[test]
    fn a_write_is_slow_only_if_a_late_poll_has_missed_its_end() {
        const LATE_US: u64 = 5 * SLOW_US;
        // The ends of the turns in which the write is under way.
        let cases: [(&[u64], bool); 5] = [
            (&[0], false),
            (&[0, LATE_US], false),
            (&[0, SLOW_US - 1, LATE_US], false),
            (&[LATE_US, LATE_US + 1, LATE_US + 2], false),
            (&[0, SLOW_US, SLOW_US], true),
        ];
        for (turns_us, is_slow) in cases {
            let mut pace = DiskPace::default();
            pace.on_write_begun();
            turns_us.iter().for_each(|now_us| pace.before_poll(|| *now_us));
            pace.on_written(2 * LATE_US);
            assert_eq!(pace.was_slow(), is_slow, "{turns_us:?}");
        }
    }

    #[test]
    fn a_core_polls_at_once_for_an_overdue_operation_but_only_once() {
        for begin in [DiskPace::on_write_begun, DiskPace::on_sync_begun] {
            let mut pace = DiskPace::default();
            begin(&mut pace);
            let polls = [0, SLOW_US - 1, SLOW_US, SLOW_US, 2 * SLOW_US].map(|now_us| {
                pace.before_poll(|| now_us);
                pace.needs_poll()
            });
            assert_eq!(polls, [false, false, true, false, false]);
        }
    }

    #[test]
    fn a_slow_fsync_counts_only_while_it_lasts() {
        let mut pace = DiskPace::default();
        pace.on_sync_begun();
        pace.before_poll(|| 0);
        assert!(write(&mut pace, SLOW_US - 2, SLOW_US - 1));
        assert!(!write(&mut pace, SLOW_US - 1, SLOW_US) && !pace.was_slow());
        pace.on_sync_ended();
        assert!(pace.is_fast(SLOW_US));
    }
}
