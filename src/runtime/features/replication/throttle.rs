//! One core's share of the limit that a replica sets for writes (`replication::throttle`, `replication::sync_throttle`).

use super::{ReplicationDriver, state, state_mut};
use crate::base::guards::Guard;
use crate::engine::core::Core;
use crate::engine::relocation::Layout;
use crate::replication::sync_throttle::WriterPaces;
use crate::replication::throttle::{Allowances, Limits, WriteBudget};
use crate::runtime::features::Host;

/// One core's state while writes are limited.
#[derive(Default)]
pub(super) struct Throttle {
    lag: Option<(WriteBudget, Allowances)>,
    full_sync: Option<WriterPaces>,
    /// What this core has given to replicas beside its journal.
    published_bytes: u64,
    /// The position after the last request, or at the beginning of the turn.
    seen_position: u64,
}

impl Throttle {
    /// Counts the bytes that this core has added to the stream.
    fn position(&self, core: &Core) -> u64 {
        core.log.journal.recorded_bytes() + self.published_bytes
    }
}

/// Takes over the node's limits. The cores with slots get equal shares.
pub(super) fn set_limits(host: &mut impl Host, limits: Limits) {
    let (core, ReplicationDriver { throttle, .. }) = host.split();
    core.stalls.set(Guard::Replica, limits.lag.is_some());
    core.stalls.set(Guard::SyncThrottle, limits.full_sync.is_some());
    if limits.lowest().is_none() {
        return *throttle = None;
    }
    let cores_count = Layout::present(&core.view).cores_with_slots(&core.view.config).len() as u64;
    let own = throttle.get_or_insert_with(|| {
        Box::new(Throttle { seen_position: core.log.journal.recorded_bytes(), ..Throttle::default() })
    });
    let (now_us, position) = (core.time.clock.monotonic_us(), own.position(core));
    match (&mut own.lag, limits.lag.map(|rate| rate / cores_count)) {
        (Some((budget, _)), Some(share)) => budget.set_rate(share, now_us),
        (lag, share) => *lag = share.map(|share| (WriteBudget::new(share, now_us, position), Allowances::default())),
    }
    match limits.full_sync {
        Some(rate) => own.full_sync.get_or_insert_default().set_core_rate(rate / cores_count),
        None => own.full_sync = None,
    }
}

/// Whether writes are limited. Each write must then be followed by [`slows_writer`].
#[inline]
pub fn is_on(host: &impl Host) -> bool {
    host.core().stalls.is_throttled()
}

/// Keeps what background work has recorded from counting for the next client.
#[inline]
pub(super) fn begin_turn(host: &mut impl Host) {
    if let (core, ReplicationDriver { throttle: Some(own), .. }) = host.split() {
        own.seen_position = own.position(core);
    }
}

/// Whether the clients that wait must all go on waiting, because this core has used up its budget for a lagging replica.
pub fn is_spent(host: &mut impl Host) -> bool {
    let (core, ReplicationDriver { throttle: Some(own), .. }) = host.split() else { return false };
    let position = own.position(core);
    own.lag.as_mut().is_some_and(|(budget, _)| budget.is_spent(core.time.clock.monotonic_us(), position))
}

/// Whether a client that waits must go on waiting because of a full synchronisation.
pub fn holds_writer(host: &mut impl Host, client_id: u64) -> bool {
    let (core, ReplicationDriver { throttle: Some(own), .. }) = host.split() else { return false };
    own.full_sync.as_mut().is_some_and(|paces| paces.holds(core.time.clock.monotonic_us(), client_id))
}

/// Charges a client for what its request has just written. Returns true if it must wait.
#[inline]
pub fn slows_writer(host: &mut impl Host, client_id: u64) -> bool {
    let (core, ReplicationDriver { throttle: Some(own), .. }) = host.split() else { return false };
    std::hint::cold_path();
    let (now_us, position) = (core.time.clock.monotonic_us(), own.position(core));
    let bytes = position.saturating_sub(std::mem::replace(&mut own.seen_position, position));
    let is_paced = bytes > 0 && own.full_sync.as_mut().is_some_and(|paces| paces.charge(now_us, client_id, bytes));
    let is_lagged = own.lag.as_mut().is_some_and(|(budget, allowances)| {
        let is_heavy = bytes > 0 && allowances.add(now_us, client_id, bytes) > allowances.each_bytes(budget);
        budget.is_spent(now_us, position) && is_heavy
    });
    is_paced || is_lagged
}

/// Whether a write of a client must wait before it runs. `request_bytes` returns the size of its request.
#[inline]
pub fn defers_write(host: &impl Host, client_id: u64, request_bytes: impl Fn() -> usize) -> bool {
    let Some(own) = &state(host).throttle else { return false };
    std::hint::cold_path();
    let (now_us, request_bytes) = (host.core().time.clock.monotonic_us(), || request_bytes() as u64);
    let is_lagged = |(budget, allowances): &(WriteBudget, Allowances)| {
        budget.is_deep_in_debt(now_us) && request_bytes() > allowances.each_bytes(budget)
    };
    own.lag.as_ref().is_some_and(is_lagged)
        || own.full_sync.as_ref().is_some_and(|paces| paces.defers(now_us, client_id, request_bytes))
}

/// Counts bytes that go to replicas and are in no journal.
pub(super) fn count_published(host: &mut impl Host, bytes: usize) {
    if let Some(own) = &mut state_mut(host).throttle {
        own.published_bytes += bytes as u64;
    }
}

/// Counts a request of an import that another core runs. That core must not make it wait, so this one does. All cores with
/// slots share such writes, and so each byte counts only in part.
#[cold]
pub fn count_imported(host: &mut impl Host, bytes: usize) {
    if is_on(host) {
        let cores_count = Layout::present(&host.core().view).cores_with_slots(&host.core().view.config).len();
        count_published(host, bytes.div_ceil(cores_count));
    }
}
