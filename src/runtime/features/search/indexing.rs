//! The background jobs of a core's indexes: the queued writes, and the upkeep that nobody waits for.

use super::graph_files::place_of;
use super::{SearchDriver, SearchMessage, state};
use crate::base::core_id::CoreId;
use crate::engine::scheduler::{TimeSlice, Urgency};
use crate::keyspace::search::{indexes, with_indexes};
use crate::runtime::features::{Driver, Host};

/// With more queued writes, the core indexes until they are so few again. Clients are slowed down long before, but a
/// script, a primary or very many clients can still write more in a turn than a slice indexes.
const BACKLOG_MAX: usize = 16_384;

#[inline]
pub fn indexing_urgency(host: &impl Host) -> Option<Urgency> {
    (state(host).is_used && indexes(&host.core().keyspace)?.backlog() > 0).then_some(Urgency::Urgent)
}

pub fn index_writes(host: &mut impl Host, slice: TimeSlice) {
    let core = host.core_mut();
    with_indexes(&mut core.keyspace, |indexes, documents| {
        while indexes.index_next(documents) && (indexes.backlog() > BACKLOG_MAX || slice.lasts(&core.nanos)) {}
    });
    end_slice(host, slice);
}

#[inline]
pub fn upkeep_urgency(host: &impl Host) -> Option<Urgency> {
    (state(host).is_used && indexes(&host.core().keyspace)?.has_upkeep()).then_some(Urgency::Normal)
}

pub fn keep_indexes_up(host: &mut impl Host, slice: TimeSlice) {
    let oldest_query = state(host).tasks.oldest_query();
    let core = host.core_mut();
    let place = place_of(core);
    // Segments that a query still reads are work that no step can do, and a simulated clock stands still.
    let mut steps = 1..1024;
    with_indexes(&mut core.keyspace, |indexes, documents| {
        indexes.set_core_place(place);
        slice.repeat(&core.nanos, || {
            indexes.keep_up(documents, oldest_query);
            indexes.has_upkeep() && steps.next().is_some()
        });
    });
    end_slice(host, slice);
}

/// Tells core 0 what the indexes want done with the files of their graphs.
fn end_slice(host: &mut impl Host, slice: TimeSlice) {
    let core = host.core_mut();
    core.note_latency("search-indexing", slice.spent_ns(&core.nanos));
    for request in with_indexes(&mut core.keyspace, |indexes, _| indexes.take_graph_requests()) {
        SearchDriver::send(host, CoreId::FIRST, SearchMessage::GraphFile(Box::new(request)));
    }
}
