//! One core's share of the limit that a replica sets for writes (`replication::throttle`, `replication::sync_throttle`).

use super::{ReplicationDriver, state, state_mut};
use crate::base::guards::Guard;
use crate::engine::core::Core;
use crate::replication::sync_throttle::WriterPaces;
use crate::replication::throttle::{Allowances, Cause, Limit, WriteBudget};
use crate::runtime::features::Host;

/// One core's state while writes are limited.
pub(super) struct Throttle {
    rule: Rule,
    /// What this core has given to replicas beside its journal.
    published_bytes: u64,
    /// The position after the last request, or at the beginning of the turn.
    seen_position: u64,
}

/// Who waits, by the cause of the limit.
enum Rule {
    Lag { budget: WriteBudget, allowances: Allowances },
    FullSync(WriterPaces),
}

impl Throttle {
    /// Counts the bytes that this core has added to the stream.
    fn position(&self, core: &Core) -> u64 {
        core.journal.recorded_bytes() + self.published_bytes
    }
}

/// Takes over the node's limit. The cores with slots get equal shares.
pub(super) fn set_limit(host: &mut impl Host, limit: Option<Limit>) {
    let (core, ReplicationDriver { throttle, .. }) = host.split();
    let cause = limit.map(|limit| limit.cause);
    core.stalls.set(Guard::Replica, cause == Some(Cause::Lag));
    core.stalls.set(Guard::SyncThrottle, cause == Some(Cause::FullSync));
    let Some(Limit { rate, cause }) = limit else { return *throttle = None };
    let share = rate / core.layout().cores_with_slots(&core.config).len() as u64;
    let (now_us, position) = (core.clock.monotonic_us(), core.journal.recorded_bytes());
    let rule = match (throttle.as_mut().map(|own| &mut own.rule), cause) {
        (Some(Rule::Lag { budget, .. }), Cause::Lag) => return budget.set_rate(share, now_us),
        (Some(Rule::FullSync(paces)), Cause::FullSync) => return paces.set_core_rate(share),
        (_, Cause::Lag) => {
            Rule::Lag { budget: WriteBudget::new(share, now_us, position), allowances: Allowances::default() }
        }
        (_, Cause::FullSync) => Rule::FullSync(WriterPaces::new(share)),
    };
    *throttle = Some(Box::new(Throttle { rule, published_bytes: 0, seen_position: position }));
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

/// Whether the clients that wait must go on waiting, because this core has used up its budget.
pub fn is_spent(host: &mut impl Host) -> bool {
    let (core, ReplicationDriver { throttle: Some(own), .. }) = host.split() else { return false };
    let position = own.position(core);
    let Rule::Lag { budget, .. } = &mut own.rule else { return false };
    budget.is_spent(core.clock.monotonic_us(), position)
}

/// Whether a client that waits must go on waiting, because it has used up a budget of its own.
pub fn is_in_debt(host: &impl Host, client_id: u64) -> bool {
    let rule = state(host).throttle.as_ref().map(|own| &own.rule);
    matches!(rule, Some(Rule::FullSync(paces)) if paces.is_in_debt(host.core().clock.monotonic_us(), client_id))
}

/// Charges a client for what its request has just written. Returns true if it must wait.
#[inline]
pub fn slows_writer(host: &mut impl Host, client_id: u64) -> bool {
    let (core, ReplicationDriver { throttle: Some(own), .. }) = host.split() else { return false };
    std::hint::cold_path();
    let (now_us, position) = (core.clock.monotonic_us(), own.position(core));
    let bytes = position.saturating_sub(std::mem::replace(&mut own.seen_position, position));
    match &mut own.rule {
        Rule::Lag { budget, allowances } => {
            let is_heavy = bytes > 0 && allowances.add(now_us, client_id, bytes) > allowances.each_bytes(budget);
            budget.is_spent(now_us, position) && is_heavy
        }
        Rule::FullSync(paces) => bytes > 0 && paces.charge(now_us, client_id, bytes),
    }
}

/// Whether a write must wait before it runs. `request_bytes` returns the size of its request.
#[inline]
pub fn defers_write(host: &impl Host, request_bytes: impl FnOnce() -> usize) -> bool {
    let Some(Rule::Lag { budget, allowances }) = state(host).throttle.as_ref().map(|own| &own.rule) else {
        return false;
    };
    budget.is_deep_in_debt(host.core().clock.monotonic_us()) && request_bytes() as u64 > allowances.each_bytes(budget)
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
        let cores_count = host.core().layout().cores_with_slots(&host.core().config).len();
        count_published(host, bytes.div_ceil(cores_count));
    }
}
