//! What one core does for the backstop (`engine::memory::backstop`): it holds writers, returns free pages, and bounds sockets.

use super::connections::Connections;
use super::{CoreServer, holdings, slow_clients};
use crate::base::client_ref::ClientRef;
use crate::base::guards::Guard;
use crate::base::hash::HashMap;
use crate::engine::core::Core;
use crate::engine::memory::SOCKET_BYTES_MIN;
use crate::engine::memory_limit;
use crate::runtime::features::{defragmentation, replication};
use crate::runtime::process::pages::{self, EagerRelease};

/// The backstop can begin in each turn, but [`end_streams`] walks all clients.
const END_STREAMS_EVERY_MS: u64 = 100;
/// The stream of a primary counts as waiting if it was held at two looks within so long.
const STREAM_POLL_US_MAX: u64 = 50_000;
/// Linux lets each buffer of a socket grow to about so much.
const SOCKET_BYTES_MAX: usize = 4 << 20;

/// One core's state.
#[derive(Default)]
pub struct Backstop {
    release: EagerRelease,
    /// The monotonic millisecond from which [`end_streams`] may run again.
    end_streams_at_ms: u64,
    /// By id, the clients that have sent or got much at once, each with the bound of its socket's buffers.
    socket_bounds: HashMap<u64, Option<usize>>,
}

impl Backstop {
    /// Returns free pages at once while memory is lacking. Comes at the end of each turn.
    #[inline]
    pub fn release_pages(&mut self, core: &mut Core) {
        let (is_on, work) = (core.memory.backstop().is_on(), &core.memory.work);
        self.release.follow(
            is_on || work.releases_pages(core.view.active_cores),
            is_on || work.is_short(),
            core.time.clock.monotonic_us(),
        );
        if is_on || work.screens_requests() {
            core.log.journal.free_large_chunks();
        }
    }

    /// Bounds the buffers of a socket that carries much, if all such sockets could fill more than half of the room. cgroup v2
    /// charges them to the container. A buffer that is full cannot be made smaller, so this comes before the margin is reached.
    pub fn bound_socket(&mut self, core: &Core, connections: &mut Connections, client: ClientRef) {
        let half_bytes = core.memory.room_bytes() / 2 / core.view.active_cores.max(1);
        let is_safe = |count: usize| count * SOCKET_BYTES_MAX <= half_bytes || !core.memory.work.is_on();
        if is_safe(core.clients.len()) && self.socket_bounds.is_empty() {
            return;
        }
        let known = *self.socket_bounds.entry(client.id).or_default();
        // Any other client may be the next one. Rounding saves system calls.
        let share_bytes = (half_bytes / core.clients.len().max(1)).max(SOCKET_BYTES_MIN);
        let bound = (!is_safe(self.socket_bounds.len())).then(|| 1 << share_bytes.ilog2());
        if bound != known {
            self.socket_bounds.insert(client.id, bound);
            connections.at(client.index).bound_buffers(bound);
        }
    }

    /// A client has left this core. Returns true if its socket is bounded.
    pub fn forget(&mut self, client_id: u64) -> bool {
        !self.socket_bounds.is_empty() && self.socket_bounds.remove(&client_id).flatten().is_some()
    }
}

impl CoreServer {
    /// Holds or releases the writes of this core, by the kernel's account. The tests that count instructions leave this function
    /// out, by its name.
    #[cold]
    #[inline(never)]
    pub(super) fn follow_backstop(&mut self) {
        let level = |core: &Core| (core.memory.backstop().is_helping(), core.memory.backstop().is_on());
        let level_before = level(&self.core);
        if self.core.memory.work.is_tight() {
            holdings::renew(self);
        }
        memory_limit::follow_backstop(&mut self.core);
        memory_limit::update_budget(&mut self.core);
        let is_stream_held = replication::stream::awaits_memory(self);
        let core = &mut self.core;
        let now_us = core.time.clock.monotonic_us();
        if core.memory.backstop().is_on() {
            core.log.journal.free_spare_chunks();
        }
        pages::follow_room(core.memory.work.is_on().then(|| core.memory.available_bytes()));
        if core.stalls.set(Guard::FullContainer, core.memory.backstop().holds_writers()) {
            core.update_stalls();
        }
        if is_stream_held {
            core.stats.guards.note_poll(Guard::FullContainer, now_us, STREAM_POLL_US_MAX);
        }
        if level(core) > level_before {
            self.limits.note_large_client();
            if now_us / 1000 >= self.limits.backstop.end_streams_at_ms {
                self.limits.backstop.end_streams_at_ms = now_us / 1000 + END_STREAMS_EVERY_MS;
                end_streams(core, &mut self.connections);
            }
            pages::release_work();
            defragmentation::expect_waste(self);
        }
    }
}

/// Ends the streams of all clients, so that each passes [`slow_down`] before it receives more.
fn end_streams(core: &Core, connections: &mut Connections) {
    for (_, client) in core.clients.iter().filter(|(_, client)| slow_clients::may_wait(client)) {
        if let Some(connection) = connections.get_mut(client.index).filter(|found| found.may_be_streaming()) {
            connection.slow_receives();
            connections.paused.push(client.index);
        }
    }
}

/// Comes before a connection receives again. While others wait for memory, it gets one buffer at a time: hundreds of clients
/// can be in line, and a stream would take all that each of them has sent.
#[inline]
pub fn slow_down(CoreServer { core, connections, .. }: &mut CoreServer, index: u32) {
    if (core.memory.backstop().is_helping() || core.memory.work.has_waiters())
        && core.clients.get(index as usize).is_some_and(slow_clients::may_wait)
    {
        connections.at(index).slow_receives();
    }
}

/// Whether the next client that waits for room may write. The writes of all waiting clients together could take more than the
/// container has left, so the backstop is asked again once they have used up the room.
pub fn has_room_for_writer(server: &mut CoreServer) -> bool {
    server.core.update_stalls();
    if !server.core.stalls.lacks_room() && server.core.memory.work.is_on() && server.core.memory.room_bytes() == 0 {
        server.follow_backstop();
    }
    !server.core.stalls.lacks_room()
}
