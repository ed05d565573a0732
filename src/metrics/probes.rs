//! Liveness and readiness for an orchestrator, and the verdict for a load balancer.
//!
//! A node is *alive* unless a restart is the only cure. It is *ready* if no core is blocked and `engine::readiness` agrees.

use super::snapshot::NodeView;
use crate::base::verdict::{Reason, Verdict};
use crate::engine::readiness::ProbeFailure;

/// A node is not ready while a core has published nothing for so long.
const READY_AGE_MAX_MS: u64 = 10_000;
/// A core hangs if it has published nothing for so long, beyond the time for which a script may block it.
const LIVE_AGE_MAX_MS: u64 = 300_000;

/// Whether the node is alive. `view` is `None` until every core has published a snapshot.
///
/// # Errors
/// A core hangs. Loading, scripts and the state of the cluster are no reason.
pub fn liveness(view: Option<&NodeView<'_>>) -> Result<(), ProbeFailure> {
    let Some(view) = view else { return Ok(()) };
    check_ages(view.ages_ms(), live_age_max_ms(view.node.config.busy_reply_threshold))
}

/// Whether the node is ready. `view` is `None` until every core has published a snapshot.
///
/// # Errors
/// The first reason why it is not.
pub fn readiness(view: Option<&NodeView<'_>>) -> Result<(), ProbeFailure> {
    let view = view.ok_or(ProbeFailure::Starting)?;
    check_ages(view.ages_ms(), READY_AGE_MAX_MS)?;
    let busy = view.cores.iter().position(|core| core.has_busy_script).map(|core| ProbeFailure::BusyScript { core });
    view.node.readiness.and(busy.map_or(Ok(()), Err))
}

/// The verdict of all cores. Unlike INFO, this also finds a core that is blocked.
pub fn verdict(view: &NodeView<'_>) -> Verdict {
    let mut verdict = Verdict::default();
    view.cores.iter().for_each(|core| verdict.merge(core.share.verdict));
    if check_ages(view.ages_ms(), READY_AGE_MAX_MS).is_err() {
        verdict.add_to_requests(Reason::Blocked);
    }
    verdict
}

/// A script blocks its core until `busy-reply-threshold`. With a threshold of 0 it may do so for ever.
fn live_age_max_ms(busy_reply_threshold_ms: u64) -> u64 {
    if busy_reply_threshold_ms == 0 { u64::MAX } else { LIVE_AGE_MAX_MS.saturating_add(busy_reply_threshold_ms) }
}

fn check_ages(ages_ms: impl Iterator<Item = u64>, age_max_ms: u64) -> Result<(), ProbeFailure> {
    let stalled = ages_ms.enumerate().find(|(_, age_ms)| *age_ms > age_max_ms);
    stalled.map_or(Ok(()), |(core, age_ms)| Err(ProbeFailure::Stalled { core, seconds: age_ms / 1000 }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_hangs_only_when_no_script_could_block_it_for_so_long() {
        let check = |age_ms, threshold_ms| check_ages([0, age_ms].into_iter(), live_age_max_ms(threshold_ms));
        assert_eq!(check(305_000, 5000), Ok(()));
        assert_eq!(check(306_000, 5000), Err(ProbeFailure::Stalled { core: 1, seconds: 306 }));
        assert_eq!([3_600_000, 0, u64::MAX].map(|threshold_ms| check(3_600_000, threshold_ms)), [Ok(()); 3]);
    }
}
