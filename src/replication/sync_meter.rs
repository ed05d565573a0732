//! Slows the writers of a primary down so that the writes of a full synchronisation fit into the replica's output limit.
//!
//! Nobody knows how long the snapshot and its loading will take. So the free room is always spread over twice the time that
//! has passed. It then shrinks with the square root of the time, and is never used up. `throttle` enforces the rate.
//!
//! A replica that does not get on sets no limit. Then `client-output-buffer-limit` closes its link, as in Redis.

use super::throttle::RATE_HOLD;
use crate::base::clock::MonotonicMillis;
use crate::config::OutputLimit;

/// A replica has stalled after so long without progress. While it loads, it sends only one empty line a second.
const STALL_MS: i64 = 5000;
/// The least time over which the free room is spread.
const HORIZON_MIN_MS: u64 = 4000;
/// Loading may take so many times as long as the snapshot did, and `repl-timeout` more.
const LOADING_FACTOR: i64 = 4;

/// One full synchronisation, from its snapshot until the replica has begun to catch up.
#[derive(Clone, Copy, Debug)]
pub struct SyncMeter {
    begun: MonotonicMillis,
    /// When the snapshot last got on.
    transferred: MonotonicMillis,
    stalls_at: MonotonicMillis,
    /// Since when there has been no free room.
    full_since: Option<MonotonicMillis>,
    /// `repl-timeout`.
    timeout_ms: i64,
}

impl SyncMeter {
    pub fn begin(now: MonotonicMillis, timeout_s: u32) -> SyncMeter {
        let timeout_ms = i64::from(timeout_s) * 1000;
        SyncMeter { begun: now, transferred: now, stalls_at: now.plus(STALL_MS), full_since: None, timeout_ms }
    }

    /// Notes that the replica has taken more of its snapshot, or all that there is so far.
    pub fn note_transfer(&mut self, now: MonotonicMillis) {
        self.transferred = now;
        self.note_progress(now);
    }

    /// Notes when the replica was last heard while it loads. That is no proof of progress, so it counts only for a time.
    pub fn note_loading(&mut self, heard: MonotonicMillis) {
        if heard.since(self.transferred) <= self.timeout_ms + LOADING_FACTOR * self.transferred.since(self.begun) {
            self.note_progress(heard);
        }
    }

    /// Notes that the replica has got on at this time.
    pub fn note_progress(&mut self, at: MonotonicMillis) {
        self.stalls_at = self.stalls_at.max(at.plus(STALL_MS));
    }

    /// Whether writers are slowed down for this replica if need be.
    pub fn is_protected(&self, now: MonotonicMillis) -> bool {
        now <= self.stalls_at && self.full_since.is_none_or(|since| now.since(since) <= self.timeout_ms)
    }

    /// Returns the bytes a second that the node may write, or `None` if this replica sets no limit.
    pub fn update(&mut self, now: MonotonicMillis, waiting_bytes: u64, limit: OutputLimit) -> Option<u64> {
        let capacity_bytes = capacity_bytes(limit);
        // The last eighth is for light writers, and for writes that are under way.
        let room_bytes = (capacity_bytes / 8 * 7).saturating_sub(waiting_bytes);
        self.full_since = (room_bytes == 0).then(|| self.full_since.unwrap_or(now));
        let horizon_ms = HORIZON_MIN_MS + 2 * now.since(self.begun).unsigned_abs();
        let is_limited = waiting_bytes > capacity_bytes / 4 && self.is_protected(now);
        is_limited.then(|| (room_bytes.saturating_mul(1000) / horizon_ms).max(RATE_HOLD))
    }

    /// Whether a replica that reads the stream is so far below its limit that its `DrainMeter` alone keeps it there.
    pub fn has_caught_up(waiting_bytes: u64, limit: OutputLimit) -> bool {
        waiting_bytes <= capacity_bytes(limit) / 4
    }
}

/// How many bytes may wait for a protected replica.
fn capacity_bytes(limit: OutputLimit) -> u64 {
    [limit.hard_bytes, limit.soft_bytes].into_iter().find(|bytes| *bytes > 0).unwrap_or(u64::MAX)
}
