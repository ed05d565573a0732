//! When nodes.conf is synced for news that nothing waits for. In between it is written without an fsync, for a process
//! that is killed.
//!
//! Writes never overlap, so a vote would wait behind such an fsync. It is put off if that is likely or would take long.

/// The file is synced this often at most, because a large cluster brings much news at once.
pub const SAVE_INTERVAL_MS: u64 = 100;
/// Slots that move key by key are on the disk so much later, like their keys with `appendfsync everysec`.
const SYNC_INTERVAL_MS: u64 = 1_000;
/// News are put off for that interval and the time of so many synced writes, up to a limit.
const PUT_OFF_WRITES_COUNT: u64 = 3;
const PUT_OFF_MAX_MS: u64 = 20_000;

/// Times are monotonic milliseconds.
#[derive(Default)]
pub(super) struct Pace {
    /// When the last synced write began.
    synced_ms: Option<u64>,
    is_syncing: bool,
    /// How long the last one has taken.
    took_ms: u64,
    /// Since when the file has what may not be on the disk.
    unsynced_ms: Option<u64>,
}

impl Pace {
    #[inline]
    pub fn is_unsynced(&self) -> bool {
        self.unsynced_ms.is_some()
    }

    /// Whether the last synced write began long enough ago for another.
    pub fn has_rested(&self, now_ms: u64) -> bool {
        self.synced_ms.is_none_or(|ms| now_ms >= ms + SAVE_INTERVAL_MS)
    }

    /// Whether the next order must be synced for the sake of earlier ones.
    pub fn is_order_late(&self, now_ms: u64) -> bool {
        self.unsynced_ms.is_some_and(|ms| now_ms >= ms + SYNC_INTERVAL_MS)
    }

    /// Whether an fsync can be put off no longer.
    pub fn is_overdue(&self, now_ms: u64) -> bool {
        let delay_ms = (SYNC_INTERVAL_MS + PUT_OFF_WRITES_COUNT * self.took_ms).min(PUT_OFF_MAX_MS);
        self.unsynced_ms.is_some_and(|ms| now_ms >= ms + delay_ms)
    }

    pub fn is_disk_slow(&self) -> bool {
        self.took_ms > SAVE_INTERVAL_MS
    }

    /// A write begins.
    pub fn begin(&mut self, now_ms: u64, is_synced: bool) {
        self.is_syncing = is_synced;
        self.unsynced_ms = (!is_synced).then(|| self.unsynced_ms.unwrap_or(now_ms));
        self.synced_ms = is_synced.then_some(now_ms).or(self.synced_ms);
    }

    /// That write has ended.
    pub fn end(&mut self, now_ms: u64) {
        if let Some(began_ms) = self.synced_ms.filter(|_| self.is_syncing) {
            self.took_ms = now_ms.saturating_sub(began_ms);
        }
    }

    /// The core itself has synced the file.
    pub fn note_synced(&mut self) {
        self.unsynced_ms = None;
    }
}
