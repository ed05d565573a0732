//! Which *jobs*, the queries and long reads of all cores, go on while memory is short (`work`).
//!
//! Jobs have their numbers from one counter. The oldest large job gets the *turn* while the node is not congested, and keeps
//! it through any later congestion. Stopping it would free nothing, and would keep its memory taken for longer.

use super::ledger::Ledger;
use super::work::{LARGE_WORK_BYTES, WorkBudget};

/// Whether the job with this number, which has `own_bytes`, may take its next step.
#[inline]
pub fn may_job_grow(work: &WorkBudget, ledger: &dyn Ledger, number: u64, own_bytes: usize) -> bool {
    let may_grow = !work.is_short() || own_bytes < LARGE_WORK_BYTES || ledger.job_with_turn() == number;
    if !may_grow {
        work.note_job_wait();
    }
    may_grow
}

/// Acts for a job that waits. `work` must have just been measured, so that it includes the reply of the last job.
pub(super) fn handle_wait(work: &WorkBudget, ledger: &dyn Ledger, now_ms: u64) {
    if work.is_congested() { ledger.enter_job_wait(now_ms) } else { ledger.give_turn_to_oldest_job() }
}
