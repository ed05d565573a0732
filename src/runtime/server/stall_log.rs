//! Writes the stalls that `engine::stall_watch` finds to their log.

use super::CoreServer;
use super::effects::log_command;
use crate::base::client_ref::ClientRef;
use crate::base::clock::thread_cpu_ns;
use crate::engine::command_log::LogEntry;

/// Ends the hold of a turn, before its envelopes leave. Returns the time of the core's `NanoClock`.
#[inline]
pub fn end_turn(server: &mut CoreServer) -> u64 {
    let now_ns = server.core.time.nanos.peek_ns();
    if server.waits.has_released() || server.core.observed.stall_watch.needs_review(now_ns) {
        log_stalls(server, now_ns);
    }
    now_ns
}

#[inline(never)]
fn log_stalls(CoreServer { core, mesh, waits, .. }: &mut CoreServer, now_ns: u64) {
    for (client, charge) in waits.take_released() {
        let waited_us = core.time.clock.monotonic_us().saturating_sub(charge.since_us);
        core.observed.stall_watch.note_guard(charge.guard, client, waited_us);
    }
    // A busy script is one stall when it ends.
    let is_serving = !(core.view.disk.loading || core.scripting.parked.is_busy());
    for stall in core.observed.stall_watch.review(now_ns, is_serving, thread_cpu_ns) {
        // Only its own core knows the address of a client. Commands do not read the logs of a core that has begun to rest.
        let client = stall.client.filter(|client| client.core.index() < mesh.working_count());
        let client = client.unwrap_or(ClientRef { core: core.view.id, ..ClientRef::default() });
        if core.view.id.index() < mesh.working_count() {
            let entry = LogEntry::of_stall(stall, core.view.id, &core.time.clock);
            log_command(core, mesh, client, Box::new(entry));
        }
    }
}
