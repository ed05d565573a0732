//! Core 0 runs the short tasks of sleeping cores itself (`cores::sleepers`).

use super::state;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::search::{self, Task};
use crate::keyspace::search::indexes;
use crate::runtime::features::host::{FirstHost, Host};
use crate::search::job::Order;
use crate::search::scan::{Failure, Share};

/// Waking a core costs about so much CPU time. Cores whose tasks take longer on average are woken, and work side by side.
const WAKE_NS: u64 = 40_000;
/// A task that takes longer is dropped, and its core does it again.
const TASK_MAX_NS: u64 = 2 * WAKE_NS;
/// After so long, the cores that are left are woken.
const ROUND_MAX_NS: u64 = 10 * WAKE_NS;

/// Whether a core that is about to sleep may leave its keys to queries. A reply about them must wait for nothing that
/// only this core knows of.
#[inline]
pub fn may_leave_keys(host: &impl Host) -> bool {
    state(host).is_used && {
        let core = host.core();
        core.id != CoreId::FIRST
            && core.slot_cores().contains(core.id)
            && !(core.is_busy() || core.disk.loading || core.stamps.files.has_unsafe_changes())
            && core.migration.hidden.is_none()
            && core.migration.unverified.is_none()
    }
}

/// The time that core 0 may still spend on the tasks of one round.
pub struct Allowance {
    /// What the tasks so far have saved, compared with waking their cores.
    left_ns: u64,
    /// The end of the slice, by `Core::nanos`.
    end_ns: u64,
}

impl Allowance {
    /// `is_alone` is false while other commands run. Then one wake-up serves several, and core 0 has work of its own.
    pub fn new(host: &impl Host, order: &Order, is_alone: bool) -> Allowance {
        let may_run = is_alone && order.has_short_steps() && !host.core().is_busy();
        Allowance {
            left_ns: if may_run { TASK_MAX_NS - WAKE_NS } else { 0 },
            end_ns: host.core().nanos.now_ns() + ROUND_MAX_NS,
        }
    }

    /// Carries out an order on the keys of `owner`, if that sleeps and the task is short.
    pub fn run(
        &mut self,
        host: &mut impl FirstHost,
        owner: CoreId,
        order: &Order,
        client: ClientRef,
    ) -> Option<Result<Share, Failure>> {
        let has_time = self.left_ns > 0 && host.core().nanos.now_ns() < self.end_ns;
        let mut keys = has_time.then(|| host.borrow_sleeping_keys(owner)).flatten()?;
        let revision = host.node().search.catalog.definitions().revision();
        let mut result = None;
        let has_definitions = indexes(&keys.keyspace).and_then(|indexes| indexes.revision()) == Some(revision);
        if has_definitions || matches!(order, Order::Series(_)) {
            let core = host.core_mut();
            let begun_ns = core.nanos.now_ns();
            std::mem::swap(&mut core.keyspace, &mut keys.keyspace);
            core.set_clock(core.clock);
            result = search::run_task(core, owner, &mut Task::new(order.clone()), client, begun_ns + TASK_MAX_NS);
            std::mem::swap(&mut core.keyspace, &mut keys.keyspace);
            self.left_ns = (self.left_ns + WAKE_NS).saturating_sub(core.nanos.now_ns().saturating_sub(begun_ns));
            search::note_shown(core, client);
        }
        host.return_sleeping_keys(owner, keys);
        result
    }
}
