//! Which *jobs*, the queries and long reads of all cores, go on while memory is short (`work`).
//!
//! Jobs have their numbers from one counter. The oldest large job gets the *turn* while the node is not congested, and keeps
//! it through any later congestion. Stopping it would free nothing, and would keep its memory taken for longer.

use super::ledger::Ledger;
use super::work::{LARGE_WORK_BYTES, WorkBudget};
use crate::engine::core::Core;

/// The longest slice of a job. Requests that arrive meanwhile wait for it.
const SLICE_NS_MAX: u64 = 5_000_000;

/// Whether the job with this number, which has `own_bytes`, may take its next step.
#[inline]
pub fn may_job_grow(work: &WorkBudget, ledger: &dyn Ledger, number: u64, own_bytes: usize) -> bool {
    if !work.is_short() || own_bytes < LARGE_WORK_BYTES {
        return true;
    }
    let is_oldest = ledger.oldest_job().is_none_or(|oldest| number <= oldest);
    if is_oldest && ledger.job_with_turn() != number {
        if !work.admits_job() {
            return false;
        }
        ledger.set_job_with_turn(number);
    }
    is_oldest
}

/// How long jobs run in this turn: `usual_ns`, or half as long as its requests have taken. With a fixed slice, their share
/// of the time would shrink as the load grows.
#[inline]
pub fn job_slice_ns(core: &Core, usual_ns: u64) -> u64 {
    (core.stats.turn_ns() / 2).clamp(usual_ns, SLICE_NS_MAX)
}
