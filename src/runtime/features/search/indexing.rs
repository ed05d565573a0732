//! Carries the changes of each core to the indexes, begins the cuts that views wait for, and gives time to upkeep.

use super::{SearchDriver, SearchMessage, graph_files, state, state_mut, worker};
use crate::base::core_id::CoreId;
use crate::engine::core::{Core, FirstCore};
use crate::engine::holds::Entry;
use crate::engine::scheduler::{TimeSlice, Urgency};
use crate::engine::search::views;
use crate::keyspace::search::{delta, delta_mut};
use crate::runtime::features::host::{FirstHost, Pending};
use crate::runtime::features::{Driver, Host};
use crate::search::index::Cut;

/// While a core has more queued writes, core 0 indexes beyond its slice. Clients are stopped long before, but a script or a
/// primary can still write more in a turn than a slice indexes.
const BACKLOG_MAX: usize = 16_384;
/// A simulated clock stands still, so a slice of upkeep also ends after so many steps.
const UPKEEP_STEPS_MAX: usize = 1024;
/// For so long, changes that are too few for a full batch wait for more, unless a query needs them.
const LINGER_MS: u64 = 20;
/// A worker that takes no step for so long loses its batches.
const STUCK_MS: u64 = 200;

#[inline]
pub fn indexing_urgency(host: &impl Host) -> Option<Urgency> {
    let own = state(host);
    (own.is_used && !is_held(host.core()) && (views::has_work(host.core()) || own.worker.has_tasks(true)))
        .then_some(Urgency::Urgent)
}

/// Whether indexes must not grow now, because the container is full until waste has returned.
#[inline]
fn is_held(core: &Core) -> bool {
    core.stalls.admit(Entry::Background, core.time.clock.unix(), |_| true).is_err()
}

/// Moves changes on, and gives the rest of the slice to the tasks of this core.
pub fn index_writes(host: &mut impl Host, slice: TimeSlice) {
    move_changes(host, slice);
    worker::run(host, true, slice);
    note_slice(host.core_mut(), slice);
}

fn move_changes(host: &mut impl Host, slice: TimeSlice) {
    if let Some(host) = &mut host.first() {
        // The deliveries of other cores may never run out, so this core's walk takes its place among them.
        if host.core().view.are_slots_spread() {
            deliver(host);
        }
        let is_overrun = |core: &Core| {
            let of_others = core.node.as_ref().map_or(0, |node| node.search.indexes.inbox.next_backlog());
            delta(&core.keyspace).map_or(0, |delta| delta.backlog()).max(of_others) > BACKLOG_MAX
        };
        // An overrun core 0 waits for no worker, or the writes would never be held up.
        let recalls = |core: &mut FirstCore<'_>| is_overrun(core) && core.node_mut().search.indexes.recall(None);
        while (views::index_some(&mut host.first_core()) || recalls(&mut host.first_core()))
            && (slice.lasts(&host.core().time.nanos) || is_overrun(host.core()))
        {}
        send_news(host);
    } else {
        while deliver(host) && slice.lasts(&host.core().time.nanos) {}
    }
}

#[inline]
pub fn upkeep_urgency(host: &impl Host) -> Option<Urgency> {
    let own = state(host);
    (own.is_used && (has_upkeep(host.core()) || own.worker.has_tasks(false))).then_some(Urgency::Normal)
}

pub fn keep_indexes_up(host: &mut impl Host, slice: TimeSlice) {
    let core = host.core_mut();
    for _ in 0..UPKEEP_STEPS_MAX {
        delta_mut(&mut core.keyspace).into_iter().for_each(|delta| (0..16).for_each(|_| delta.keep_up()));
        core.first().iter_mut().for_each(|core| views::with_indexes(core, |indexes| indexes.keep_up()));
        if !(has_upkeep(core) && slice.lasts(&core.time.nanos)) {
            break;
        }
    }
    if let Some(host) = &mut host.first() {
        graph_files::carry_out_requests(host);
        send_news(host);
    }
    worker::run(host, false, slice);
    note_slice(host.core_mut(), slice);
}

/// Whether [`poll`] must run again at once.
pub fn has_work(core: &Core) -> bool {
    let has_news = core.node.as_ref().map(|node| &node.search).is_some_and(|search| {
        !(search.claims.granted.is_empty() && search.indexes.receipts.is_empty() && search.offers.is_empty())
            || search.indexes.has_tasks()
            || search.indexes.inbox.has_news && !search.claims.waiting.is_empty()
    });
    has_news || is_awaited(core) && views::has_work(core)
}

/// Does the indexing that queries wait for. Returns true if there was any.
pub fn poll(host: &mut impl Host) -> bool {
    let has_worked = has_work(host.core());
    if let Some(host) = &mut host.first().filter(|_| has_worked) {
        send_news(host);
        serve_claims(host);
    }
    // A write reaches core 0 before its reply, unless many do. So documents are in the order of their writes.
    if host.core().view.are_slots_spread() && delta(&host.core().keyspace).is_some_and(|delta| delta.has_writes()) {
        deliver(host);
    }
    if is_awaited(host.core()) && views::has_work(host.core()) {
        let slice = TimeSlice::of_requests(host.core().time.nanos.now_ns(), host.core().stats.turn_ns());
        move_changes(host, slice);
        note_slice(host.core_mut(), slice);
    }
    host.first().iter_mut().for_each(watch_lingering);
    has_worked
}

/// Follows the settings, and begins a cut when the writes have ended.
pub fn tick(host: &mut impl FirstHost) {
    views::configure_workers(&mut host.first_core());
    host.node_mut().search.indexes.review_current();
    if host.now_ms().abs_diff(state(host).workers_reviewed_ms) >= STUCK_MS {
        state_mut(host).workers_reviewed_ms = host.now_ms();
        host.node_mut().search.indexes.review_workers();
    }
    if host.core().view.are_slots_spread() && host.node_mut().search.indexes.have_writes_ended() {
        begin_cut(host);
    }
}

/// Handles a cut at its place in the order.
pub fn on_cut(host: &mut impl Host, cut: Box<Cut>) {
    let number = cut.number;
    let is_stalled = host.has_pending(Pending::OwnBacklog);
    views::pass(host.core_mut(), cut, is_stalled);
    if host.core().node.as_ref().is_some_and(|node| node.search.indexes.inbox.is_unsettled(number)) {
        SearchDriver::send_in_order(host, CoreId::FIRST, SearchMessage::Settled(number));
    }
}

/// Gives views to the jobs that can have one, and begins a cut for the others.
fn serve_claims(host: &mut impl FirstHost) {
    let inbox = &mut host.node_mut().search.indexes.inbox;
    // The end of the running cut is news again.
    if std::mem::take(&mut inbox.has_news) && !inbox.is_cutting() && views::grant(&mut host.first_core()) {
        begin_cut(host);
    }
}

fn begin_cut(host: &mut impl FirstHost) {
    let cuts = views::begin_cut(&mut host.first_core()).into_iter().map(|(to, cut)| (to, Box::new(cut)));
    match host.core().view.are_slots_spread() {
        true => host.multicast(cuts.map(|(to, cut)| (to, SearchDriver::wrap(SearchMessage::Cut(cut)))).collect()),
        false => cuts.for_each(|(_, cut)| on_cut(host, cut)),
    }
}

/// Takes a step of delivering this core's changes. Returns false if it cannot.
fn deliver(host: &mut impl Host) -> bool {
    let (id, can_deliver) = (host.core().view.id, views::can_deliver(host.core()));
    if can_deliver && let Some(delivery) = views::deliver(host.core_mut(), id) {
        SearchDriver::send(host, CoreId::FIRST, SearchMessage::Delivery(delivery));
    }
    can_deliver
}

/// Sends what core 0 has for the cores: receipts, tasks and offers.
fn send_news(host: &mut impl FirstHost) {
    for (to, receipt) in std::mem::take(&mut host.node_mut().search.indexes.receipts) {
        SearchDriver::send(host, to, SearchMessage::Receipt(Box::new(receipt)));
    }
    for task in host.node_mut().search.indexes.take_tasks() {
        SearchDriver::send(host, task.core, SearchMessage::IndexTask(Box::new(task)));
    }
    for (to, offer) in std::mem::take(&mut host.node_mut().search.offers) {
        SearchDriver::send(host, to, SearchMessage::Offer(Box::new(offer)));
    }
    watch_lingering(host);
}

fn watch_lingering(host: &mut impl FirstHost) {
    if host.node().search.indexes.is_lingering() && state(host).lingers_until_ms.is_none() {
        state_mut(host).lingers_until_ms = Some(host.now_ms() + LINGER_MS);
    }
}

fn is_awaited(core: &Core) -> bool {
    delta(&core.keyspace).is_some_and(|delta| delta.is_awaited())
        || core.node.as_ref().is_some_and(|node| !node.search.claims.waiting.is_empty())
}

#[inline]
fn has_upkeep(core: &Core) -> bool {
    delta(&core.keyspace).is_some_and(|delta| delta.has_upkeep())
        || core.node.as_ref().is_some_and(|node| node.search.indexes.has_upkeep())
}

fn note_slice(core: &mut Core, slice: TimeSlice) {
    core.note_latency("search-indexing", slice.spent_ns(&core.time.nanos));
}
