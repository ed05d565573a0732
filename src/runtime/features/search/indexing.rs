//! Carries the changes of each core to the indexes, begins the cuts that views wait for, and gives time to upkeep.

use super::{SearchDriver, SearchMessage, graph_files, state};
use crate::base::core_id::CoreId;
use crate::engine::core::Core;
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

#[inline]
pub fn indexing_urgency(host: &impl Host) -> Option<Urgency> {
    (state(host).is_used && views::has_work(host.core())).then_some(Urgency::Urgent)
}

pub fn index_writes(host: &mut impl Host, slice: TimeSlice) {
    if let Some(host) = &mut host.first() {
        // The deliveries of other cores may never run out, so this core's walk takes its place among them.
        if host.core().view.are_slots_spread() {
            deliver(host);
        }
        let is_overrun = |core: &Core| {
            let of_others = core.node.as_ref().map_or(0, |node| node.search.indexes.inbox.next_backlog());
            delta(&core.keyspace).map_or(0, |delta| delta.backlog()).max(of_others) > BACKLOG_MAX
        };
        while views::index_some(&mut host.first_core())
            && (slice.lasts(&host.core().time.nanos) || is_overrun(host.core()))
        {}
        send_receipts(host);
    } else {
        while deliver(host) && slice.lasts(&host.core().time.nanos) {}
    }
    note_slice(host.core_mut(), slice);
}

#[inline]
pub fn upkeep_urgency(host: &impl Host) -> Option<Urgency> {
    (state(host).is_used && has_upkeep(host.core())).then_some(Urgency::Normal)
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
    note_slice(core, slice);
    host.first().iter_mut().for_each(graph_files::carry_out_requests);
}

/// Whether [`poll`] must run again at once.
pub fn has_work(core: &Core) -> bool {
    let has_news = core.node.as_ref().map(|node| &node.search).is_some_and(|search| {
        !(search.claims.granted.is_empty() && search.indexes.receipts.is_empty())
            || search.indexes.inbox.has_news && !search.claims.waiting.is_empty()
    });
    has_news || is_awaited(core) && views::has_work(core)
}

/// Does the indexing that queries wait for. Returns true if there was any.
pub fn poll(host: &mut impl Host) -> bool {
    let has_worked = has_work(host.core());
    if let Some(host) = &mut host.first().filter(|_| has_worked) {
        send_receipts(host);
        serve_claims(host);
    }
    // A write reaches core 0 before its reply, unless many do. So documents are in the order of their writes.
    if host.core().view.are_slots_spread() && delta(&host.core().keyspace).is_some_and(|delta| delta.has_writes()) {
        deliver(host);
    }
    if is_awaited(host.core()) && views::has_work(host.core()) {
        index_writes(host, TimeSlice::of_requests(host.core().time.nanos.now_ns(), host.core().stats.turn_ns()));
    }
    has_worked
}

/// Begins a cut when the writes have ended.
pub fn tick(host: &mut impl FirstHost) {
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

fn send_receipts(host: &mut impl FirstHost) {
    for (to, receipt) in std::mem::take(&mut host.node_mut().search.indexes.receipts) {
        SearchDriver::send(host, to, SearchMessage::Receipt(Box::new(receipt)));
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
