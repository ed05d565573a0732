//! Clients that send their whole pipeline before they read, as many libraries do.
//!
//! Such a client would wait for ever if the node stopped receiving until it reads. So the node takes its input, but while memory
//! for work is short, only from one of them at a time. The others are *held back*.

use super::connections::Connections;
use crate::base::client_ref::ClientRef;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::runtime::net::connection::Connection;

/// A client loses its turn after so long without traffic.
const SILENCE_MS: i64 = 1000;

/// Whether a client has taken none of its output for a whole tick.
#[inline]
pub fn has_stopped_reading(client: &Client, connection: &Connection) -> bool {
    connection.is_stalled && client.sent_at_ticks == [client.traffic.sent_bytes; 2]
}

/// Whether a client that does not read may be waiting for the node to receive.
pub fn is_held_back(client: &Client, connection: &Connection) -> bool {
    has_stopped_reading(client, connection) && connection.is_waiting && !connection.receiving
}

/// Whether the core receives from a waiting client beyond the usual limit.
pub fn may_send(core: &Core, turn: Option<ClientRef>, client: &Client, connection: &Connection) -> bool {
    let has_turn = !core.memory.work.is_short() || turn.is_some_and(|own| own.id == client.id);
    has_turn && has_stopped_reading(client, connection)
}

/// Notes the progress of a client at a tick, if the node has a budget for work.
#[inline]
pub fn note_progress(client: &mut Client, connection: &Connection) {
    if connection.is_stalled {
        client.sent_at_ticks = [client.sent_at_ticks[1], client.traffic.sent_bytes];
    }
}

/// Passes the turn on, and receives again from the clients that may send. All connections with output must be dirty.
pub fn tick(core: &Core, connections: &mut Connections) {
    if let Some(client) = connections.pipeline_turn {
        let is_in_use = connections.of(core, client).is_some_and(|connection| {
            let own = &core.clients[client.index as usize];
            let has_backlog = connection.input.len_bytes() > core.memory.work.limit_bytes() / 8;
            (has_backlog || has_stopped_reading(own, connection))
                && core.time.clock.monotonic().since(own.last_interaction) < SILENCE_MS
        });
        if !is_in_use {
            connections.pipeline_turn = None;
            core.memory.ledger().set_pipeline_turn(false);
        }
    }
    for place in 0..connections.dirty.len() {
        let index = connections.dirty[place];
        let Some((client, connection)) = core.clients.get(index as usize).zip(connections.get(index)) else { continue };
        if is_held_back(client, connection) {
            if connections.pipeline_turn.is_none() && core.memory.ledger().set_pipeline_turn(true) {
                connections.pipeline_turn = Some(ClientRef { core: core.view.id, index, id: client.id });
            }
            connections.resume_receiving(index);
        }
    }
}
