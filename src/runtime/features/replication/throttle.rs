//! One core's share of the limit that a slow replica sets for writes (`replication::throttle`).

use super::{state, state_mut};
use crate::replication::throttle::WriteBudget;
use crate::runtime::features::Host;

/// Takes over the node's limit, in bytes a second. The cores with slots get equal shares.
pub(super) fn set_limit(host: &mut impl Host, rate: Option<u64>) {
    let core = host.core();
    let share = rate.map(|rate| rate / core.owners.cores_count() as u64);
    let (now_us, position) = (core.clock.monotonic_us(), core.journal.position());
    match (&mut state_mut(host).write_budget, share) {
        (Some(budget), Some(share)) => budget.set_rate(share, now_us),
        (budget, _) => *budget = share.map(|share| WriteBudget::new(share, now_us, position)),
    }
}

/// Whether writes are limited. Each write must then be followed by [`holds_writers`].
#[inline]
pub fn is_on(host: &impl Host) -> bool {
    state(host).write_budget.is_some()
}

/// Whether clients that have written must wait, because this core has used up its budget.
#[inline]
pub fn holds_writers(host: &mut impl Host) -> bool {
    let (core, own) = host.split::<super::ReplicationDriver>();
    own.write_budget.as_mut().is_some_and(|budget| budget.is_spent(core.clock.monotonic_us(), core.journal.position()))
}

/// Charges bytes that go to replicas and are in no journal.
pub(super) fn charge(host: &mut impl Host, bytes: usize) {
    let now_us = host.core().clock.monotonic_us();
    if let Some(budget) = &mut state_mut(host).write_budget {
        budget.charge(bytes as u64, now_us);
    }
}
