//! Brings the changes of the cores into the node's indexes, and gets commands their views (`search::index`).
//!
//! Whatever concerns keys at hand happens here. The driver carries the cuts, deliveries and receipts of other cores.

use super::slot_view;
use crate::base::consumers::Consumer;
use crate::base::core_id::CoreId;
use crate::base::immutable::Immutable;
use crate::config::ActiveCores;
use crate::engine::core::{Core, FirstCore};
use crate::engine::loans;
use crate::engine::memory::Use;
use crate::keyspace::Keyspace;
use crate::keyspace::search::{delta, delta_mut, with_delta};
use crate::search::catalog::Definitions;
use crate::search::index::{Claim, Cut, Delivery, Indexes, Lack, View, Wish};

/// The lower bounds of [`pinned_bytes_max`], with a limit of work and without one.
const PINNED_BYTES_MIN: usize = 4 << 20;
const UNLIMITED_PINNED_BYTES_MIN: usize = 256 << 20;
/// With `active-cores auto`, up to so many cores index although they are not active.
const RESTING_WORKERS_MAX: usize = 8;
/// Each worker needs memory for a batch and a merge, so a small allowance is for fewer.
const BYTES_PER_WORKER: usize = 16 << 20;
/// One step of indexing in so many goes to the backlogs first. The others go to the deliveries first, which any query may wait for.
const STEPS_PER_BACKLOG_STEP: u32 = 8;

/// The most bytes that views may keep of old values, and again of old segments. Together they take at most half of the room.
pub fn pinned_bytes_max(core: &Core) -> usize {
    let of_system =
        usize::try_from(core.memory.system_bytes / 16).unwrap_or(usize::MAX).max(UNLIMITED_PINNED_BYTES_MIN);
    let of_budget = (core.memory.work.limit_bytes(Use::All) / 4).clamp(PINNED_BYTES_MIN, of_system);
    if core.memory.work.has_own_budget() { of_budget } else { of_budget.max(core.memory.room_bytes() / 4) }
}

/// Gives new definitions to the deltas at hand, and on core 0 to the indexes.
pub fn follow(core: &mut Core, definitions: &Immutable<Definitions>) {
    let cores_count = core.view.owners.cores_count();
    for owner in loans::here(core) {
        with_delta(core.keyspace.keyspace_of(owner), |delta, _| {
            delta.cores_count = cores_count;
            delta.follow(definitions);
        });
    }
    if let Some(core) = &mut core.first() {
        configure_workers(core);
        with_indexes(core, |indexes| indexes.follow(definitions));
    }
}

/// Tells the indexes which cores may work for them now, and how much memory there is for work.
pub fn configure_workers(core: &mut FirstCore<'_>) {
    let is_auto = core.view.config.active_cores == ActiveCores::Auto;
    let resting_count = if is_auto { core.view.facts.cores_count.min(RESTING_WORKERS_MAX) } else { 0 };
    let allowed_bytes = core.view.allowances().bytes_of(Consumer::Indexing) as usize;
    let cores_count = core.view.active_cores.max(resting_count).min(allowed_bytes / BYTES_PER_WORKER);
    let limit_bytes = (core.memory.work.limit_bytes(Use::All) / 4).min(allowed_bytes);
    core.node_mut().search.indexes.configure_workers(cores_count, limit_bytes);
}

/// Notes that slots have changed their cores.
pub fn follow_owners(core: &mut Core) {
    let cores = core.view.slot_cores();
    delta_mut(&mut core.keyspace).into_iter().for_each(|delta| delta.cores_count = core.view.owners.cores_count());
    if let Some(core) = &mut core.first() {
        core.node_mut().search.layouts_count += 1;
        with_indexes(core, |indexes| indexes.set_cores(cores));
    }
}

/// Changes the node's indexes, and shows the accounts of memory what they retain then.
#[inline]
pub fn with_indexes<R>(core: &mut FirstCore<'_>, change: impl FnOnce(&mut Indexes) -> R) -> R {
    let indexes = &mut core.node_mut().search.indexes;
    let result = change(indexes);
    let bytes = indexes.retained_bytes();
    delta_mut(&mut core.keyspace).into_iter().for_each(|delta| delta.indexes_retained_bytes = bytes);
    result
}

/// Whether this core can deliver changes, or apply some.
#[inline]
pub fn has_work(core: &Core) -> bool {
    can_deliver(core) || core.node.as_ref().is_some_and(|node| node.search.indexes.has_work())
}

/// Whether [`deliver`] has anything to do for this core's own keys.
#[inline]
pub fn can_deliver(core: &Core) -> bool {
    delta(&core.keyspace).is_some_and(|delta| delta.can_deliver()) && core.view.slot_cores().contains(core.view.id)
}

/// As `Delta::deliver`, for this core or a lender.
pub fn deliver(core: &mut Core, owner: CoreId) -> Option<Immutable<Delivery>> {
    with_delta(core.keyspace.keyspace_of(owner), |delta, documents| delta.deliver(documents))
}

/// Takes a step of indexing. At the end of a cut and at a stop, it serves the waiting jobs. Returns false if nothing is due.
pub fn index_some(core: &mut FirstCore<'_>) -> bool {
    let has_cut = core.node_mut().search.indexes.inbox.end_cut();
    has_cut.then(|| grant(core));
    // A claim that ends an expiry brings the index to its stop too.
    let serve_stops = |core: &mut FirstCore<'_>| {
        while core.node_mut().search.indexes.take_has_stopped() {
            grant(core);
        }
    };
    serve_stops(core);
    let has_worked = has_cut || apply_some(core);
    serve_stops(core);
    has_worked
}

/// Notes the arrival of a wish.
pub fn claim(core: &mut FirstCore<'_>, wish: Wish) -> Claim {
    let slots = core.view.cluster.enabled.then(|| Box::new(slot_view(core, None)));
    core.node().search.indexes.claim(wish, core.keyspace.expiry_time(), slots)
}

/// Gives views to the jobs that can have one. Returns true if some other waits for a cut.
pub fn grant(core: &mut FirstCore<'_>) -> bool {
    let mut lacks_cut = false;
    let claims = &mut core.node_mut().search.claims;
    for (job, mut claim) in std::mem::take(&mut claims.waiting) {
        let view = try_view(core, &mut claim);
        let claims = &mut core.node_mut().search.claims;
        lacks_cut |= matches!(view, Err(Lack::Cut));
        match view {
            Ok(_) | Err(Lack::Index) => claims.granted.push((job, view.ok())),
            Err(_) => claims.waiting.push((job, claim)),
        }
    }
    lacks_cut
}

/// As `Indexes::view`.
///
/// # Errors
/// What must happen first.
pub fn try_view(core: &mut FirstCore<'_>, claim: &mut Claim) -> Result<View, Lack> {
    let mut view = with_indexes(core, |indexes| indexes.view(claim))?;
    view.slots = claim.slots.as_deref().map(|at_arrival| Immutable::new([at_arrival.clone(), slot_view(core, None)]));
    Ok(view)
}

/// As `Indexes::begin_cut`.
pub fn begin_cut(core: &mut FirstCore<'_>) -> Vec<(CoreId, Cut)> {
    let bytes_max = pinned_bytes_max(core) / core.view.owners.cores_count();
    let time = core.keyspace.expiry_time();
    let stale = core.node_mut().search.indexes.take_stale();
    let stale = stale.into_iter().map(|(key, slot)| (core.view.owners.owner(slot), key, slot)).collect();
    core.node_mut().search.indexes.begin_cut(time, bytes_max, stale)
}

/// Takes this core's place in a cut: at once, or right behind the script that has its keys. If earlier requests wait
/// (`is_stalled`), the cut is not exact, and is answered when they have run.
pub fn pass(core: &mut Core, cut: Box<Cut>, is_stalled: bool) {
    let must_wait = is_stalled || core.is_under_script();
    with_delta(&mut core.keyspace, |delta, documents| match must_wait {
        true => delta.defer(cut, !is_stalled),
        false => delta.pass(*cut, true, documents),
    });
}

/// Passes the cuts that have waited for the keys at hand. No script may have these, and nothing may have run since one had.
#[inline]
pub fn pass_deferred(core: &mut Core, is_stalled: bool) {
    if delta(&core.keyspace).is_some_and(|delta| delta.has_deferred() || core.key_users.is_borrowing()) {
        for owner in loans::here(core) {
            with_delta(core.keyspace.keyspace_of(owner), |delta, documents| delta.pass_deferred(is_stalled, documents));
        }
    }
}

/// Gets a view within a handler that has all keys. One that `is_in_unit` sees the earlier writes of its transaction or script.
///
/// # Errors
/// The index has gone, or what is still missing when `Clocks::nanos` reads `end_ns`.
pub(super) fn take_now(core: &mut FirstCore<'_>, wish: Wish, is_in_unit: bool, end_ns: u64) -> Result<View, Lack> {
    if is_in_unit {
        // A transaction may use an index before its definition has been sent to the cores.
        let definitions = core.node().search.catalog.definitions().clone();
        follow(core, &definitions);
        core.node_mut().search.indexes.inbox.distrust();
        for lender in loans::lenders(core) {
            let sent: Vec<_> =
                with_delta(core.keyspace.keyspace_of(lender), |delta, _| delta.unconfirmed().cloned().collect());
            let indexes = &mut core.node_mut().search.indexes;
            sent.into_iter().for_each(|delivery| indexes.inbox.receive(lender, delivery));
            let receipt = indexes.inbox.last_receipt(lender);
            with_delta(core.keyspace.keyspace_of(lender), |delta, _| delta.confirm(receipt));
        }
    }
    let mut claim = claim(core, wish);
    is_in_unit.then(|| claim.make_private());
    core.node_mut().search.indexes.set_works_alone(is_in_unit);
    let view = loop {
        match try_view(core, &mut claim) {
            Err(Lack::Cut) if !core.node().search.indexes.inbox.is_cutting() => {
                for (owner, cut) in begin_cut(core) {
                    core.node_mut().search.indexes.inbox.settle(cut.number);
                    with_delta(core.keyspace.keyspace_of(owner), |delta, documents| delta.pass(cut, true, documents));
                }
            }
            Err(Lack::Cut | Lack::Build | Lack::Backlog) if core.time.nanos.now_ns() < end_ns => {
                let has_worked = core.node_mut().search.indexes.inbox.end_cut()
                    || apply_some(core)
                    // The result of a worker would come only in a later turn.
                    || is_in_unit && core.node_mut().search.indexes.recall(Some(wish.index));
                if !has_worked {
                    break Err(Lack::Cut);
                }
            }
            view => break view,
        }
    };
    core.node_mut().search.indexes.set_works_alone(false);
    if is_in_unit {
        // No other command may see this moment.
        core.node_mut().search.indexes.inbox.distrust();
    }
    view
}

/// Has a delta at hand deliver some changes, routes some, or takes a step of a backlog. Returns false if nothing is possible.
fn apply_some(core: &mut FirstCore<'_>) -> bool {
    let now = core.time.clock.unix();
    let index_some = |core: &mut FirstCore<'_>| with_indexes(core, |indexes| indexes.index_some(now));
    let steps_count = &mut core.node_mut().search.steps_count;
    *steps_count = (*steps_count + 1) % STEPS_PER_BACKLOG_STEP;
    let has_worked = *steps_count == 0 && index_some(core) || route_some(core) || index_some(core);
    let here = loans::here(core).common(core.view.slot_cores());
    let receipts = &mut core.node_mut().search.indexes.receipts;
    for (owner, receipt) in receipts.extract_if(.., |(to, _)| here.contains(*to)).collect::<Vec<_>>() {
        with_delta(core.keyspace.keyspace_of(owner), |delta, _| delta.confirm(receipt));
    }
    has_worked
}

/// The deltas at hand deliver before anything is routed, so that their deliveries are merged.
fn route_some(core: &mut FirstCore<'_>) -> bool {
    let here = loans::here(core).common(core.view.slot_cores());
    let is_ready = |(owner, keyspace): &(CoreId, &Keyspace)| {
        here.contains(*owner) && delta(keyspace).is_some_and(|it| it.can_deliver())
    };
    let ready = loans::keyspaces(core).find(is_ready).map(|(owner, _)| owner);
    if let Some(owner) = ready
        && let Some(delivery) = deliver(core, owner)
    {
        core.node_mut().search.indexes.inbox.receive(owner, delivery);
        return true;
    }
    with_indexes(core, Indexes::route_some) || ready.is_some()
}
