//! Which core runs a scan.
//!
//! Each scan begins on core 0, which has just taken its view, because most end sooner than a message would arrive. One that
//! does not goes on at the active core with the fewest. Beside other queries, core 0 tries only for a moment.

use crate::base::client_ref::ClientRef;
use crate::engine::core::FirstCore;
use crate::search::scan::Task;

/// About what it costs to hand a scan over, and to take its result.
const HANDOVER_NS: u64 = 10_000;

/// Until when core 0 may try a scan, by `Clocks::nanos` and at most until `end_ns`. `None` if it should not.
pub fn try_until(core: &mut FirstCore<'_>, task: &Task, client: ClientRef, end_ns: u64) -> Option<u64> {
    let (turn_ns, has_others) = (core.stats.turn_begun_ns, core.view.active_cores > 1);
    if !core.node_mut().search.runners.begin_try(turn_ns, client.id, has_others) {
        return (!task.has_long_steps()).then(|| end_ns.min(core.time.nanos.now_ns() + HANDOVER_NS));
    }
    Some(end_ns)
}
