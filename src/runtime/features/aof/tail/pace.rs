//! Says whether the disk is fast enough for a store to the tail, which may take a page fault.
//!
//! Such a fault waits for what a write to the append-only file waits for, mostly for a commit of the file system's journal.
//! Writes are far more frequent than faults, so they meet a slow disk first. A wrong guess costs only speed.

/// The disk counts as fast only for so long after a write has ended. The node must also notice a disk that hangs.
const ALIVE_US: u64 = 100_000;
/// A write or an fsync is slow from this duration on. So is a write whose end a busy core sees so late.
const SLOW_US: u64 = 100_000;
/// After a slow write, the disk counts as slow for so long. Between two commits, which ext4 makes at least every 5 s, even a
/// slow disk takes writes at once.
const SLOW_LASTS_US: u64 = 10_000_000;

/// What one core has seen of its disk. All times are monotonic microseconds.
#[derive(Default)]
pub struct DiskPace {
    write_begun_us: u64,
    /// When the fsync under way has begun.
    sync_begun_us: Option<u64>,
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
        now_us < self.alive_until_us && self.sync_begun_us.is_none_or(|begun_us| now_us < begun_us + SLOW_US)
    }

    /// Whether the disk counted as slow when the last write ended.
    pub fn was_slow(&self) -> bool {
        self.slow_until_us.is_some()
    }

    pub fn on_write_begun(&mut self, now_us: u64) {
        self.write_begun_us = now_us;
    }

    pub fn on_written(&mut self, now_us: u64) {
        if now_us >= self.write_begun_us + SLOW_US {
            self.slow_until_us = Some(now_us + SLOW_LASTS_US);
        }
        self.slow_until_us.take_if(|until_us| now_us >= *until_us);
        self.alive_until_us = if self.was_slow() { 0 } else { now_us + ALIVE_US };
    }

    pub fn on_write_failed(&mut self) {
        self.alive_until_us = 0;
    }

    pub fn on_sync_begun(&mut self, now_us: u64) {
        self.sync_begun_us = Some(now_us);
    }

    pub fn on_sync_ended(&mut self) {
        self.sync_begun_us = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the disk is fast right after the write.
    fn write(pace: &mut DiskPace, begun_us: u64, ended_us: u64) -> bool {
        pace.on_write_begun(begun_us);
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
    fn a_slow_fsync_counts_only_while_it_lasts() {
        let mut pace = DiskPace::default();
        pace.on_sync_begun(0);
        assert!(write(&mut pace, SLOW_US - 2, SLOW_US - 1));
        assert!(!write(&mut pace, SLOW_US - 1, SLOW_US) && !pace.was_slow());
        pace.on_sync_ended();
        assert!(pace.is_fast(SLOW_US));
    }
}
