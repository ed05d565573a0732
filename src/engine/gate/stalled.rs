//! Which requests the present `stalls` make wait at the gate.

use super::Awaited;
use crate::base::guards::Guard;
use crate::base::slot::Slot;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::holds::{Entry, Kind};
use crate::engine::migration;
use crate::engine::rules::{self, Asked};
use crate::engine::spec::{CommandSpec, Flags};
use crate::resp::Args;

/// What a request must wait for that the gate would accept. `slot` is that of its keys.
#[inline]
pub(super) fn awaited(core: &Core, client: &Client, asked: Asked<'_>, slot: Option<Slot>) -> Option<Awaited> {
    if core.view.migration.may_hold_requests() && migration::is_held(core, client, asked.spec, asked.args, slot) {
        return Some(Awaited::EndOfHold(Kind::Pause));
    }
    let is_concerned = |kind| match kind {
        Kind::Pause => is_held_by_pause(core, client, asked),
        Kind::NoRoom => needs_room(core, client, asked),
    };
    core.stalls
        .admit(Entry::Client, core.time.clock.unix(), is_concerned)
        .err()
        .map(|hold| Awaited::EndOfHold(hold.kind))
}

/// Whether this request waits while there is no room. Other nodes have their own limits.
#[cold]
fn needs_room(core: &Core, client: &Client, asked: Asked<'_>) -> bool {
    let writes = |spec: &CommandSpec, flags: Flags| {
        flags.has(Flags::WRITE) || spec.runs_script() && flags.has(Flags::MAY_REPLICATE)
    };
    let may_write = match client.transaction {
        Some(_) => asked.queue.iter().any(|queued| writes(queued.command.spec(), queued.flags)),
        None => writes(asked.spec, core.scripting.flags_of(asked.spec, asked.args)),
    };
    may_write && !(client.is_node() || core.running.is_at_barrier() || rules::is_read_only(core))
}

/// Whether this request has been held before, and CLIENT PAUSE still holds it. It gets no reply until that pause ends,
/// even if the node would refuse it now. Sentinel relies on this, to close the client of a demoted primary first.
#[cold]
pub(super) fn stays_paused(core: &Core, client: &Client, asked: Asked<'_>) -> bool {
    client.paused_request == Some(client.traffic.requests_count) && is_held_by_pause(core, client, asked)
}

/// Replicas are never held: their acknowledgements show that they live.
#[cold]
fn is_held_by_pause(core: &Core, client: &Client, asked: Asked<'_>) -> bool {
    const WRITES: u64 = Flags::WRITE.0 | Flags::MAY_REPLICATE.0;
    let writes = |spec: &CommandSpec, args: &Args<'_>| {
        spec.flags.0 & WRITES != 0 && !(spec.runs_script() && core.scripting.only_reads(spec, args))
    };
    let Asked { spec, args, queue } = asked;
    let executes_writes = queue.iter().any(|queued| writes(queued.command.spec(), &queued.args.as_args()));
    // The primary of an in-sync set could not answer a read that runs while its successor is elected.
    let reads = || spec.flags.has(Flags::READONLY) || spec.runs_script() || !queue.is_empty();
    let is_too_late = core.log.is_sync_primary() && core.stalls.has(Guard::Handover) && reads();
    core.stalls.pauses(writes(spec, args) || executes_writes || is_too_late, core.time.clock.unix())
        && !client.monitor
        && !client.is_replica
}
