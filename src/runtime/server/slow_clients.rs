//! Clients that do not read their replies, or do not finish their request: how much they hold, when their own requests wait, and
//! when they are closed.

use super::claims::Claims;
use super::connections::Connections;
use super::waits::{Until, Waits};
use crate::base::client_ref::ClientRef;
use crate::base::clock::MonotonicMillis;
use crate::base::guards::Guard;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::memory::{
    HUGE_BYTES, LARGE_REQUEST_BYTES, LARGE_WORK_BYTES, Sum, Transit, TransitAge, Use, WorkBudget,
};
use crate::runtime::net::connection::{Connection, InputRoom};

/// A client is slow once the same bytes have been in transit for so long.
const SLOW_MS: i64 = 50;
/// When work has waited for so long, a client is closed that has neither read nor written for `SILENCE_MS`.
const PATIENCE_MS: u64 = 1000;
const SILENCE_MS: i64 = 5000;
/// After so long, one that is only slow is closed too.
const WAIT_MS_MAX: u64 = 15_000;
/// Clients that take less together are not the reason why a container is full.
const HOARDED_BYTES_MIN: usize = 8 << 20;

/// Whether a connection has enough in its buffers to matter for the limits of work.
#[inline]
pub fn is_large(client: &Client, connection: &Connection) -> bool {
    connection.output_bytes() + connection.input.len_bytes() >= LARGE_WORK_BYTES
        || client.transaction.as_ref().is_some_and(|transaction| transaction.memory_bytes() >= LARGE_WORK_BYTES)
}

/// Whether a lack of memory for work may make a client wait.
pub fn may_wait(client: &Client) -> bool {
    asks_for_output(client) && client.closing.is_none()
}

/// Whether a client has taken none of its output for a whole tick.
#[inline]
pub fn has_stopped_reading(client: &Client, connection: &Connection) -> bool {
    connection.is_stalled && client.sent_at_ticks == [client.traffic.sent_bytes; 2]
}

/// Whether a client that does not read may be waiting for the node to receive.
pub fn is_held_back(client: &Client, connection: &Connection) -> bool {
    has_stopped_reading(client, connection) && connection.is_waiting && !connection.receiving
}

/// Notes the progress of a client at a tick, if work has a limit.
#[inline]
pub fn note_progress(client: &mut Client, connection: &Connection) {
    if connection.is_stalled {
        client.sent_at_ticks = [client.sent_at_ticks[1], client.traffic.sent_bytes];
    }
}

/// A client's memory in transit, and its age.
pub fn transit_of(client: &Client, connection: &Connection, now: MonotonicMillis) -> (Transit, Option<TransitAge>) {
    let bytes = transit_bytes(client, connection) as i64;
    let sent_bytes = client.traffic.sent_bytes;
    let age = (bytes > 0).then(|| {
        let has_upload_ended = bytes < client.charge.transit.bytes() && unread_bytes(connection) < LARGE_WORK_BYTES;
        let earlier = client.charge.transit_age.filter(|age| sent_bytes < age.until_sent_bytes && !has_upload_ended);
        earlier.unwrap_or(TransitAge { since: now, until_sent_bytes: sent_bytes + bytes.unsigned_abs() })
    });
    let slow_bytes = if age.is_some_and(|age| now.since(age.since) >= SLOW_MS) {
        bytes
    } else {
        bytes.min(unclaimed_bytes(connection) as i64)
    };
    let unfilled_bytes = connection.input.unfilled_bytes() as i64;
    (Transit { moving_bytes: bytes - slow_bytes, slow_bytes, unfilled_bytes }, age)
}

fn transit_bytes(client: &Client, connection: &Connection) -> usize {
    if client.no_evict || !asks_for_output(client) || is_held_back(client, connection) {
        return 0;
    }
    // The memory of a large output is freed with its last byte.
    let is_sending = unread_bytes(connection) >= if client.charge.transit.bytes() > 0 { 1 } else { LARGE_WORK_BYTES };
    let output_bytes = || {
        (connection.output_memory_bytes() - connection.pending.memory_bytes())
            .saturating_sub(connection.borrowed_output_bytes())
    };
    (if is_sending { output_bytes() } else { 0 }) + unclaimed_bytes(connection)
}

/// What has arrived of a large request that has no place in the line.
fn unclaimed_bytes(connection: &Connection) -> usize {
    let (bytes, is_unclaimed) =
        (connection.input.parser.arrived_bytes(), connection.input.room == InputRoom::Unclaimed);
    if is_unclaimed && !connection.is_waiting && bytes >= LARGE_REQUEST_BYTES { bytes } else { 0 }
}

/// Whether a client has so much unread output that its next request waits. If it only sends, that saves nothing once its
/// input is larger.
pub fn must_read_first(work: &WorkBudget, client: &Client, connection: &Connection) -> bool {
    let only_sends = has_stopped_reading(client, connection);
    // Others do not wait for a slow client, so it must wait itself.
    let is_slow = client.charge.transit.slow_bytes > 0;
    let is_tight = work.screens_requests() || work.is_short() && (only_sends || is_slow);
    let input_bytes = if only_sends { connection.input.len_bytes() } else { 0 };
    let bytes_max = if is_tight { LARGE_WORK_BYTES } else { work.limit_bytes(Use::All) / 8 };
    may_wait(client) && connection.output_bytes() > bytes_max && unread_bytes(connection) > bytes_max.max(input_bytes)
}

/// Ends the waits of the clients that have read enough of their output.
pub fn end_waits_for_reading(core: &Core, connections: &Connections, waits: &mut Waits) {
    let may_go_on = |client: &ClientRef| {
        connections
            .get(client.index)
            .is_none_or(|own| !must_read_first(&core.memory.work, &core.clients[client.index as usize], own))
    };
    let clients: Vec<ClientRef> = waits.line(Until::OutputIsRead).map(|wait| wait.client).filter(may_go_on).collect();
    clients.into_iter().for_each(|client| waits.end(client.id));
}

/// The largest client that must be closed now, of these and of the uploaders: it keeps others waiting, it grows although it
/// cannot be made to wait, or its request does not fit into the container. Counts it, and logs the reason.
pub fn victim(
    core: &mut Core,
    connections: &Connections,
    claims: &Claims,
    indexes: impl Iterator<Item = u32>,
) -> Option<ClientRef> {
    let (memory, work) = (&core.memory, &core.memory.work);
    if !(work.is_short() || work.is_exhausted() && work.is_on()) {
        return None;
    }
    let clients_bytes = memory.ledger().sum(Sum::Clients).unsigned_abs() as usize;
    let is_over_budget = work.has_own_budget() && memory.room_bytes() > 0;
    let is_overrun = work.free_bytes() == 0
        && clients_bytes > if is_over_budget { work.limit_bytes(Use::All) / 2 } else { HOARDED_BYTES_MIN };
    let (now, now_ms) = (core.time.clock.monotonic(), core.time.clock.monotonic_us() / 1000);
    let waited_ms = |client: &Client| {
        memory.ledger().earliest_wait_ms(client.id).map_or(0, |since_ms| now_ms.saturating_sub(since_ms))
    };
    let blocks = |client: &Client, connection: &Connection| {
        let wait_ms = if now.since(client.last_interaction) >= SILENCE_MS { PATIENCE_MS } else { WAIT_MS_MAX };
        // Others may have waited for other clients before.
        work.is_blocked()
            && client.charge.transit_age.is_some_and(|age| now.since(age.since) >= wait_ms as i64)
            && (connection.is_stalled || unclaimed_bytes(connection) > 0)
            && waited_ms(client) >= wait_ms
    };
    let is_hopeless = || work.is_exhausted() && !memory.backstop().is_helping() && memory.cannot_afford(0);
    let hoards = |client: &Client, connection: &Connection| {
        let gets_pushes = !asks_for_output(client) || client.tracking.is_some();
        let waiting_bytes = connection.input.len_bytes() - connection.input.parser.memory_bytes();
        let bytes_max = work.limit_bytes(Use::Pipeline);
        // The pipeline that has its turn, or else the clients that are held back.
        let is_too_much = || {
            waiting_bytes > LARGE_REQUEST_BYTES && waiting_bytes + unread_bytes(connection) > bytes_max
                || clients_bytes / 3 > bytes_max && unread_bytes(connection) > LARGE_REQUEST_BYTES
        };
        gets_pushes && connection.is_stalled && is_large(client, connection)
            || has_too_many_names(work, client)
            || has_stopped_reading(client, connection) && is_too_much() && (!work.is_exhausted() || is_hopeless())
    };
    let is_endless = |client: &Client, connection: &Connection, granted_ms: u64| {
        let is_awaited = || waited_ms(client) >= WAIT_MS_MAX && memory.ledger().head().client_id == client.id;
        connection.input.parser.arrived_bytes() >= HUGE_BYTES && is_hopeless()
            || now_ms >= granted_ms + WAIT_MS_MAX && is_awaited()
    };
    let closable = |index: u32| {
        let found = core.clients.get(index as usize).zip(connections.get(index));
        found.filter(|(client, _)| !(client.no_evict || client.is_node() || client.is_gone()))
    };
    let slow = indexes.filter_map(closable).filter(|(it, own)| blocks(it, own) || is_overrun && hoards(it, own));
    let uploading = claims.uploaders().filter_map(|(client, granted_ms)| {
        closable(client.index).filter(|(it, own)| it.id == client.id && is_endless(it, own, granted_ms))
    });
    let (client, _) = slow
        .chain(uploading)
        .max_by_key(|(client, _)| client.charge.limited_bytes.max(client.charge.transit.bytes()))?;
    tracing::warn!("Client id={} addr={} takes too much of 'maxmemory-work'", client.id, client.peer);
    let client = ClientRef { core: core.view.id, index: client.index, id: client.id };
    core.note_guard(Guard::WorkClose, 1);
    Some(client)
}

/// Whether what a client takes besides its buffers, such as its subscriptions and watches, exceeds the limit for all work.
pub fn has_too_many_names(work: &WorkBudget, client: &Client) -> bool {
    client.memory_bytes() - client.buffer_bytes() > work.limit_bytes(Use::All)
}

/// Whether a client's output stops growing when its requests wait.
fn asks_for_output(client: &Client) -> bool {
    !(client.is_node() || client.is_listening() || client.monitor || client.is_receiver)
}

/// The output that waits for no earlier reply, without the values that it shares with keys.
fn unread_bytes(connection: &Connection) -> usize {
    (connection.output_bytes() - connection.pending.len_bytes()).saturating_sub(connection.borrowed_output_bytes())
}
