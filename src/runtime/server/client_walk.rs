//! The periodic visits of a core's clients: idle ones, buffers that have grown, and the sums for INFO.
//!
//! A *round* visits all clients within a second, whatever `hz` is. It does that in small *parts*: one at each tick, and
//! with many clients more in between. Clients that something may wait for, such as one with unsent output, are *watched*,
//! and get a visit at each tick. Only that visit closes a client.

use std::ops::Range;
use std::time::Duration;

use super::connections::Connections;
use super::tick::report;
use super::{CoreServer, slow_clients};
use crate::base::guards::Guard;
use crate::engine::client::Client;
use crate::engine::client_figures::{ClientFigures, RoundSums};
use crate::engine::core::Core;
use crate::runtime::features::tls::encryption::is_handshake_late;
use crate::runtime::io::backend::{Backend, Timer};
use crate::runtime::net::connection::Connection;

const ROUND_MS: u64 = 1000;
/// A part has so many indexes, and more if it is late. So a core with few clients visits them all at each tick.
const PART_INDEXES: usize = 128;
/// A connection quiet for so long gives its buffers back.
const SHRINK_AFTER_MS: i64 = 2_000;
/// Any other gives its output buffers back this often, if they take more than `KEPT_OUTPUT_BYTES`. To allocate them again costs
/// less than to note with each send how much of them is used.
const SHRINK_EVERY_MS: u64 = 2_000;
const KEPT_OUTPUT_BYTES: usize = 4 << 10;

/// The round under way, and when it goes on.
#[derive(Default)]
pub struct ClientWalk {
    next_index: usize,
    sums: ClientFigures,
    clients_count: usize,
    /// The last tick, the last part and the end of the last round, in monotonic milliseconds, and how long that round took.
    ticked_ms: u64,
    advanced_ms: u64,
    ended_ms: u64,
    round_ms: u64,
    has_timer: bool,
}

/// The clients that a tick has visited, and those of them that have exceeded `timeout`, or the time for a TLS handshake.
#[derive(Default)]
pub struct Visited {
    pub indexes: Vec<u32>,
    pub idle: Vec<u32>,
}

impl ClientWalk {
    /// Returns the milliseconds since the last tick.
    pub fn note_tick(&mut self, now_ms: u64) -> u64 {
        now_ms - std::mem::replace(&mut self.ticked_ms, now_ms)
    }

    /// The part of `0..end` that is due now.
    fn advance(&mut self, end: usize, now_ms: u64) -> Range<usize> {
        let elapsed_ms = now_ms - std::mem::replace(&mut self.advanced_ms, now_ms);
        let count = (end as u64 * elapsed_ms.min(ROUND_MS)).div_ceil(ROUND_MS) as usize;
        let range = self.next_index..end.min(self.next_index + count.max(PART_INDEXES));
        self.next_index = range.end;
        range
    }

    /// Begins the next round, and returns the sums of this one.
    fn end_round(&mut self) -> RoundSums {
        let ClientWalk { sums, clients_count, advanced_ms, ended_ms, .. } = *self;
        (self.next_index, self.sums, self.clients_count) = Default::default();
        (self.ended_ms, self.round_ms) = (advanced_ms, advanced_ms - ended_ms);
        RoundSums { sums, clients_count, made_us: advanced_ms * 1000 }
    }
}

/// The time between two parts of a round, if the ticks are too rare for so many clients.
fn pause_ms(clients_count: usize, hz: u32) -> Option<u64> {
    let parts_count = clients_count.div_ceil(PART_INDEXES) as u64;
    (parts_count > u64::from(hz.max(1))).then(|| (ROUND_MS / parts_count).max(1))
}

/// Starts the timer for the next part of the round, if one must come before the next tick.
pub fn plan_part(CoreServer { core, client_walk: walk, .. }: &mut CoreServer, backend: &mut impl Backend) {
    if let Some(pause_ms) = pause_ms(core.clients.len(), core.view.config.hz)
        && !std::mem::replace(&mut walk.has_timer, true)
    {
        backend.start_timer(Timer::Visits, Duration::from_millis(pause_ms));
    }
}

/// Handles the end of that timer.
pub fn on_timer(server: &mut CoreServer, backend: &mut impl Backend) {
    server.client_walk.has_timer = false;
    if !server.core.view.debug.paused_tick {
        visit_part(server);
        plan_part(server, backend);
    }
}

/// Visits the next part of the round.
pub fn visit_part(CoreServer { core, connections, limits, client_walk: walk, .. }: &mut CoreServer) {
    let (now, now_ms) = (core.time.clock.monotonic(), core.time.clock.monotonic_us() / 1000);
    let timeout_ms = timeout_ms(core, connections);
    let range = walk.advance(connections.indexes_end(), now_ms);
    for index in range.clone() {
        let Some(client) = core.clients.get_mut(index) else { continue };
        let connection = connections.at(index as u32);
        let quiet_ms = now.since(client.last_interaction);
        report(client, connection);
        walk.sums.count_in(client);
        walk.clients_count += 1;
        shrink(connection, quiet_ms, is_shrink_due(index, now_ms, walk.round_ms));
        let needs_tick = is_in_transit(client)
            || connection.is_stalled
            || quiet_ms > timeout_ms && may_time_out(client, connection)
            || is_handshake_late(client, connection, now)
            || slow_clients::has_too_many_names(&core.memory.work, client);
        if needs_tick {
            connections.watch(index as u32);
        }
        if limits.is_charging {
            limits.account_one(core, connections, index);
        }
    }
    if range.end == connections.indexes_end() {
        core.clients.keep_sums(walk.end_round());
        limits.end_round(core);
    }
}

/// Visits the watched clients at a tick. The last one was `elapsed_ms` ago.
pub fn visit_watched(CoreServer { core, connections, limits, .. }: &mut CoreServer, elapsed_ms: u64) -> Visited {
    let mut visited = Visited { indexes: connections.take_watched(), idle: Vec::new() };
    // What a client has sent since the last tick may not have been read: this core may have been busy.
    let timeout_ms = timeout_ms(core, connections).saturating_add_unsigned(elapsed_ms);
    let now = core.time.clock.monotonic();
    for &index in &visited.indexes {
        let Some(client) = core.clients.get_mut(index as usize) else { continue };
        let connection = connections.at(index);
        report(client, connection);
        if core.memory.work.is_on() {
            slow_clients::note_progress(client, connection);
        }
        let is_idle = now.since(client.last_interaction) > timeout_ms && may_time_out(client, connection);
        // It has a tick more, in which a reply leaves that has just been made.
        if std::mem::replace(&mut client.was_idle, is_idle) && is_idle {
            visited.idle.push(index);
        } else if is_handshake_late(client, connection, now) {
            // A client that `maxclients` has refused is closed in any case.
            core.stats.guards.note(
                Guard::TlsHandshake,
                client.closing.is_none().into(),
                core.time.clock.monotonic_us(),
            );
            visited.idle.push(index);
        }
        connection.is_overdue = connection.has_output();
        if client.traffic.output_bytes > 0 && !std::mem::replace(&mut connection.is_dirty, true) {
            // `check_output` must measure a slow client's time above the soft limit even if there is no new output.
            connections.dirty.push(index);
        }
        if is_idle || is_in_transit(client) {
            connections.watch(index);
        }
        if limits.is_charging {
            limits.account_one(core, connections, index as usize);
        }
    }
    visited
}

/// For how long a client may be quiet now.
fn timeout_ms(core: &Core, connections: &Connections) -> i64 {
    match core.view.config.timeout {
        seconds if seconds > 0 && !connections.is_output_held => i64::from(seconds) * 1000,
        _ => i64::MAX,
    }
}

/// Whether a client had output or an upload at its last report.
fn is_in_transit(client: &Client) -> bool {
    client.traffic.output_bytes > 0 || client.charge.transit.bytes() > 0
}

fn shrink(connection: &mut Connection, quiet_ms: i64, is_due: bool) {
    connection.input.shrink();
    if quiet_ms > SHRINK_AFTER_MS {
        connection.input.release();
        connection.shrink();
    } else if is_due && connection.output_memory_bytes() + connection.pending.spare_bytes() > KEPT_OUTPUT_BYTES {
        connection.shrink();
    }
}

/// Whether the turn of the connection at `index` has come in the last `elapsed_ms`. The turns are spread over the parts.
fn is_shrink_due(index: usize, now_ms: u64, elapsed_ms: u64) -> bool {
    (now_ms + index as u64) % SHRINK_EVERY_MS < elapsed_ms
}

/// `timeout` spares other nodes, clients that only listen, and clients that wait.
fn may_time_out(client: &Client, connection: &Connection) -> bool {
    !client.monitor
        && !client.is_node()
        // Valkey's first connection is silent until the snapshot on its second one begins.
        && !client.replica_facts.as_ref().is_some_and(|facts| facts.channel.takes_valkey)
        && !client.is_listening()
        && !connection.is_waiting
        && connection.pending.is_empty()
        && !connection.has_held_output()
        && client.closing.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_visits_each_index_once_within_a_second() {
        for (end, hz, most) in [(100, 1, 100), (1280, 10, 128), (9000, 1, 128), (9000, 100, 128), (500_000, 10, 500)] {
            let (mut walk, pause_ms) = (ClientWalk::default(), pause_ms(end, hz).unwrap_or(1000 / u64::from(hz)));
            let parts: Vec<_> = (1..=ROUND_MS / pause_ms).map(|part| walk.advance(end, part * pause_ms)).collect();
            assert_eq!(parts.iter().map(Range::len).max(), Some(most));
            assert!(parts.into_iter().flatten().eq(0..end));
        }
    }

    #[test]
    fn a_late_part_makes_up_for_the_time() {
        assert_eq!([100, 5000].map(|now_ms| ClientWalk::default().advance(9000, now_ms)), [0..900, 0..9000]);
    }
}
