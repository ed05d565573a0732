//! Slows down clients that have written, for the reasons that `stalls` lists.

use super::CoreServer;
use super::waits::Until;
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::engine::call::Caller;
use crate::engine::holds::{Entry, Kind};
use crate::keyspace::search;
use crate::runtime::features::host::Host;
use crate::runtime::features::replication::throttle;

/// Whether a client may have to wait because of what it has written. The fast path takes no writes then.
#[inline]
pub fn may_be_slowed(CoreServer { core, mesh, .. }: &CoreServer) -> bool {
    core.log.journal.feeds_first_core() && (mesh.is_full(CoreId::FIRST) || core.stalls.slows_records())
        || core.stalls.lacks_room()
        || search::is_behind(&core.keyspace)
}

/// Charges a client for the write that has just run here. Returns what its next request on this core must wait for.
#[inline]
pub fn wait_after_write(host: &mut impl Host, caller: &Caller) -> Option<Until> {
    host.core_mut().update_stalls();
    let outrun_index = search::outrun_index(&mut host.core_mut().keyspace);
    if host.core().log.journal.feeds_first_core() {
        if throttle::slows_writer(host, caller.client.id) {
            return Some(Until::WritesAreAllowed);
        }
        if host.core().stalls.has(Guard::Merge) {
            return Some(Until::MergeHasRoom);
        }
    }
    // The gate holds this core's own clients.
    let core = host.core();
    if caller.client.core != core.view.id
        && core.stalls.holder(Entry::Late, Kind::NoRoom, core.time.clock.unix()).is_some()
    {
        return Some(Until::WritesHaveRoom);
    }
    // An import has megabytes of input after a pause, which can fill the container before the turn measures it.
    let awaits_backstop =
        caller.origin.is_migration() && core.memory.backstop().is_due(core.time.clock.monotonic_us() / 1000);
    match outrun_index {
        Some(index) if search::is_far_behind(&core.keyspace, index) => Some(Until::IndexHasRoom(index)),
        index => (index.is_some() || awaits_backstop).then_some(Until::NextTurn),
    }
}

/// Whether writers wait in line although their stall has ended.
#[inline]
pub fn can_resume(CoreServer { core, waits, .. }: &CoreServer) -> bool {
    waits.first(Until::WritesAreAllowed).is_some() && !core.stalls.is_throttled()
        || waits.first(Until::WritesHaveRoom).is_some() && !core.stalls.lacks_room()
}
