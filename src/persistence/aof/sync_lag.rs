//! How far the fsyncs of `appendfsync everysec` are behind, and what follows from that.

/// The oldest byte that waits is at most this old when an fsync begins.
const INTERVAL_MS: u64 = 1000;
/// When it is older than this, the disk does not keep up.
const OVERDUE_MS: u64 = 2000;

/// One core's figures.
#[derive(Clone, Copy, Debug, Default)]
pub struct SyncLag {
    /// The age of the oldest byte that no fsync has covered.
    pub age_ms: u64,
    /// `aof-max-unsynced-ms`. 0 is no limit.
    pub limit_ms: u64,
}

impl SyncLag {
    /// The age at which an fsync begins. It leaves the disk at least half of the limit.
    pub fn interval_ms(self) -> u64 {
        if self.limit_ms == 0 { INTERVAL_MS } else { INTERVAL_MS.min(self.limit_ms / 2) }
    }

    /// Whether the disk does not keep up.
    pub fn is_overdue(self) -> bool {
        self.age_ms > OVERDUE_MS
    }

    /// Whether writes and their replies wait for the fsync.
    pub fn holds_writes(self) -> bool {
        self.limit_ms != 0 && self.age_ms > self.limit_ms
    }
}
