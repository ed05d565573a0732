//! The periodic visits of a core's clients: idle ones, buffers that have grown, and the sums for INFO.
//!
//! A *round* visits all clients in about a second, whatever `hz` is. Those that something may wait for, such as a client with unsent
//! output, are *watched*, and get a visit at each tick.

use std::ops::Range;

use super::connections::Connections;
use super::limits::Limits;
use super::tick::report;
use super::unread_pipelines;
use crate::base::guards::Guard;
use crate::engine::client::Client;
use crate::engine::client_figures::{ClientFigures, RoundSums};
use crate::engine::core::Core;
use crate::runtime::features::tls::encryption::is_handshake_late;
use crate::runtime::net::connection::Connection;

const ROUND_MS: u64 = 1000;
/// A tick looks at so many indexes at least, so a core with few clients visits them all.
const INDEXES_PER_TICK_MIN: usize = 128;
/// A connection quiet for so long gives its buffers back.
const SHRINK_AFTER_MS: i64 = 2_000;
/// Any other gives its output buffers back this often, if they take more than `KEPT_OUTPUT_BYTES`. To allocate them again costs
/// less than to note with each send how much of them is used.
const SHRINK_EVERY_MS: u64 = 2_000;
const KEPT_OUTPUT_BYTES: usize = 4 << 10;

/// The round under way.
#[derive(Default)]
pub struct ClientWalk {
    next_index: usize,
    sums: ClientFigures,
    clients_count: usize,
    /// The last tick and the end of the last round, in monotonic milliseconds, and how long that round took.
    ticked_ms: u64,
    ended_ms: u64,
    round_ms: u64,
}

/// The parts of a server that a visit changes.
pub struct Clients<'a> {
    pub core: &'a mut Core,
    pub connections: &'a mut Connections,
    pub limits: &'a mut Limits,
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

    /// The part of `0..end` that is due after so many milliseconds.
    fn advance(&mut self, end: usize, elapsed_ms: u64) -> Range<usize> {
        let count = (end as u64 * elapsed_ms.min(ROUND_MS)).div_ceil(ROUND_MS) as usize;
        let range = self.next_index..end.min(self.next_index + count.max(INDEXES_PER_TICK_MIN));
        self.next_index = range.end;
        range
    }

    /// Begins the next round, and returns the sums of this one.
    fn end_round(&mut self) -> RoundSums {
        let ClientWalk { sums, clients_count, ticked_ms, ended_ms, .. } = *self;
        *self = ClientWalk { ticked_ms, ended_ms: ticked_ms, round_ms: ticked_ms - ended_ms, ..ClientWalk::default() };
        RoundSums { sums, clients_count, made_us: ticked_ms * 1000 }
    }
}

/// Visits the watched clients, and the next part of the round. The last tick was `elapsed_ms` ago.
pub fn visit_some(clients: Clients<'_>, walk: &mut ClientWalk, elapsed_ms: u64) -> Visited {
    let Clients { core, connections, limits } = clients;
    let range = walk.advance(connections.indexes_end(), elapsed_ms);
    range.clone().for_each(|index| connections.watch(index as u32));
    let mut visited = Visited { indexes: connections.take_watched(), idle: Vec::new() };
    let timeout_ms = i64::from(core.view.config.timeout) * 1000;
    let has_timeout = timeout_ms > 0 && !connections.is_output_held;
    for &index in &visited.indexes {
        let Some(client) = core.clients.get_mut(index as usize) else { continue };
        let connection = connections.at(index);
        let quiet_ms = core.time.clock.monotonic().since(client.last_interaction);
        report(client, connection);
        if core.memory.work.is_on() {
            unread_pipelines::note_progress(client, connection);
        }
        if range.contains(&(index as usize)) {
            walk.sums.count_in(client);
            walk.clients_count += 1;
            shrink(connection, quiet_ms, is_shrink_due(index as usize, walk.ticked_ms, walk.round_ms));
        }
        // What a client has sent since the last tick may not have been read: this core may have been busy.
        let is_idle = has_timeout
            && quiet_ms > timeout_ms.saturating_add_unsigned(elapsed_ms)
            && may_time_out(client, connection);
        // It has a tick more, in which a reply leaves that has just been made.
        if std::mem::replace(&mut client.was_idle, is_idle) && is_idle {
            visited.idle.push(index);
        } else if is_handshake_late(client, connection, core.time.clock.monotonic()) {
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
        if is_idle || client.traffic.output_bytes > 0 || client.charge.transit.bytes() > 0 {
            connections.watch(index);
        }
        if limits.is_charging {
            limits.account_one(core, connections, index as usize);
        }
    }
    if range.end == connections.indexes_end() {
        core.clients.keep_sums(walk.end_round());
        limits.end_round(core);
    }
    visited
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

/// Whether the turn of the connection at `index` has come in the last `elapsed_ms`. The turns are spread over the ticks.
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
        for (end, tick_ms, most) in [(100, 100, 100), (9000, 100, 900), (9000, 10, 128), (9000, 5000, 9000)] {
            let mut walk = ClientWalk::default();
            let parts: Vec<_> = (0..ROUND_MS.div_ceil(tick_ms)).map(|_| walk.advance(end, tick_ms)).collect();
            assert_eq!(parts.iter().map(Range::len).max(), Some(most));
            assert!(parts.into_iter().flatten().eq(0..end));
        }
    }
}
