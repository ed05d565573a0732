//! Writes wait while a slow core keeps them from the replicas.
//!
//! The log gets the records of all cores only up to the watermark (`cores::order`). So behind one slow command, all writes
//! of the other cores would be acknowledged and stay in this node. Each core watches for that itself, because the slow one
//! may be core 0.

use super::state_mut;
use crate::base::guards::Guard;
use crate::runtime::cores::heartbeat::SILENCE_MAX_MS;
use crate::runtime::features::Host;

/// The time between two checks while writes run. A check reads one cache line of each core.
const CHECK_EVERY_MS: u64 = 20;

/// Lets this core's writes wait or go on. Call it before the requests of a turn, and again soon while writes wait.
#[inline]
pub(super) fn watch(host: &mut impl Host) {
    if host.core().stalls.has(Guard::SlowCore) || has_merged_log(host) && host.now_ms() >= state_mut(host).lag_check_ms
    {
        check(host);
    }
}

#[inline]
fn has_merged_log(host: &impl Host) -> bool {
    host.core().view.replication.has_replicas && host.core().view.are_slots_spread()
}

#[cold]
fn check(host: &mut impl Host) {
    state_mut(host).lag_check_ms = host.now_ms() + CHECK_EVERY_MS;
    let is_behind = has_merged_log(host) && host.watermark_lag_ms() > SILENCE_MAX_MS;
    if host.core_mut().stalls.set(Guard::SlowCore, is_behind) && !is_behind {
        host.resume_paused_clients();
    }
}
