//! Core 0's heartbeat. It speaks with the cluster and with replicas: while a long command keeps it from that, a replica may take over without
//! what the other cores write meanwhile. It also stops beating while another core is stuck (`engine::core::liveness`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::base::core_id::CoreId;

/// For how long a core takes writes that another core keeps from the replicas. Core 0 beats ten times a second.
pub const SILENCE_MAX_MS: u64 = 400;
/// Beside the time: there are no replicas, and nothing to wait for.
const NEEDLESS: u64 = 1 << 63;

/// When each core was last told that core 0 is there, in monotonic milliseconds; 0 before that.
#[derive(Clone)]
pub struct Heartbeat(Arc<[AtomicU64]>);

impl Heartbeat {
    pub fn new(cores_count: usize) -> Heartbeat {
        Heartbeat((0..cores_count).map(|_| AtomicU64::new(0)).collect())
    }

    /// Core 0 is there, and `core` can have all that it has sent. Returns true if that core was without it for too long.
    pub fn beat(&self, core: CoreId, now_ms: u64, has_replicas: bool) -> bool {
        let was_silent = self.is_silent(core, now_ms);
        self.0[core.index()].store(if has_replicas { now_ms } else { now_ms | NEEDLESS }, Ordering::Release);
        was_silent
    }

    /// Whether core 0 has said nothing for so long that `core` must let writes wait.
    #[inline]
    pub fn is_silent(&self, core: CoreId, now_ms: u64) -> bool {
        let heard_ms = self.0[core.index()].load(Ordering::Acquire);
        heard_ms != 0 && now_ms.saturating_sub(heard_ms) > SILENCE_MAX_MS
    }

    /// Whether core 0 has told `core` lately that it is there.
    pub fn is_heard(&self, core: CoreId, now_ms: u64) -> bool {
        let heard_ms = self.0[core.index()].load(Ordering::Acquire) & !NEEDLESS;
        heard_ms != 0 && now_ms.saturating_sub(heard_ms) <= SILENCE_MAX_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_begins_after_a_beat_and_only_with_replicas() {
        let (heartbeat, core) = (Heartbeat::new(2), CoreId::new(1));
        assert!(!heartbeat.is_silent(core, 10_000), "core 0 loads its data");
        assert!(!heartbeat.beat(core, 10_000, true));
        assert!(!heartbeat.is_silent(core, 10_400) && heartbeat.is_silent(core, 10_401));
        assert!(heartbeat.is_heard(core, 10_400) && !heartbeat.is_heard(core, 10_401));
        assert!(heartbeat.beat(core, 10_500, false) && !heartbeat.is_silent(core, 90_000));
        assert!(heartbeat.is_heard(core, 10_500) && !heartbeat.is_heard(core, 90_000));
    }
}
