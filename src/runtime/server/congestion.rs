//! Keeps clients within the budget for work (`engine::memory::work`): who waits, and who is closed.

use super::CoreServer;
use super::connections::Connections;
use super::unread_pipelines::{has_stopped_reading, is_held_back};
use super::uploads;
use super::waits::{Until, Waits};
use super::work::Work;
use crate::base::client_ref::ClientRef;
use crate::base::clock::MonotonicMillis;
use crate::base::guards::Guard;
use crate::base::number::parse_i64;
use crate::engine::arguments::is_word;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::memory::{Braked, LARGE_REQUEST_BYTES, LARGE_WORK_BYTES, Transit, TransitAge, WorkBudget};
use crate::engine::memory_limit;
use crate::engine::spec::{CommandSpec, Flags};
use crate::resp::Args;
use crate::runtime::net::connection::Connection;

/// A client is slow once the same bytes have been in transit for so long.
const SLOW_MS: i64 = 50;
/// When work has waited for so long, a client is closed that has neither read nor written for `SILENCE_MS`.
const PATIENCE_MS: u64 = 1000;
const SILENCE_MS: i64 = 5000;
/// After so long, one that is only slow is closed too.
const WAIT_MS_MAX: u64 = 15_000;
/// A request of which so much has arrived is given up when the container is exhausted.
const FATAL_UPLOAD_BYTES_MIN: usize = 8 << 20;
const MANY_KEYS_COUNT: i64 = 1000;

/// Whether work that could run now must wait for memory. Call it only while requests are screened.
#[cold]
pub fn holds(core: &mut Core, waits: &Waits, work: &Work) -> bool {
    // Free memory is for those that have waited.
    let free_bytes = if waits.first(Until::WorkHasRoom).is_some() { 0 } else { core.memory.work.free_bytes() / 2 };
    let is_large = match work {
        _ if core.running.is_at_barrier() || core.is_under_script() => false,
        Work::Call { call, .. } if call.command.spec().run.is_for_owner() && !call.caller.must_not_wait => {
            memory_limit::is_large_call(core, &call.as_call(), free_bytes)
        }
        Work::Exec { exec, .. } if !exec.caller.origin.is_migration() => {
            memory_limit::may_exceed(core, exec.caller.db, work.commands(), free_bytes)
        }
        Work::Call { .. } | Work::Exec { .. } | Work::Share { .. } => false,
    };
    let must_wait = is_large && !core.memory.admit_large_request(&core.view);
    if must_wait {
        core.memory.work.note_waiter(work.client().id);
    }
    must_wait
}

/// Whether the next client of the line may go on. Otherwise notes who is left waiting.
pub fn has_room(core: &Core, waits: &Waits) -> bool {
    let work = &core.memory.work;
    if work.is_congested() {
        waits.line(Until::WorkHasRoom).take(2).for_each(|wait| work.note_waiter(wait.client.id));
    }
    core.memory.braked() == Braked::Nobody && core.memory.admit_waiting_request(&core.view, &core.time.clock)
}

/// Whether the shares of a request are the names of all keys, or of many. No share can wait, so the request does.
#[inline(always)]
pub fn lists_keys(spec: &CommandSpec, args: &Args<'_>) -> bool {
    let is_large_count = |(name, count)| is_word(name, "COUNT") && parse_i64(count) >= Some(MANY_KEYS_COUNT);
    spec.flags.has(Flags::READONLY.and(Flags::BY_CORE))
        && (spec.flags.has(Flags::DANGEROUS) || args.iter().zip(args.iter().skip(1)).any(is_large_count))
}

/// Whether such a command may begin. A core gathers one at a time.
pub fn may_list_keys(server: &CoreServer) -> bool {
    let work = &server.core.memory.work;
    let is_alone = || {
        !server.gathers.iter().any(|(_, gather)| lists_keys(gather.call.command.spec(), &gather.call.args.as_args()))
    };
    if !work.is_on() || server.core.running.is_at_barrier() {
        return true;
    }
    if work.is_congested() {
        work.note_job_wait();
    }
    !work.is_congested() && is_alone()
}

/// Whether anything on this core waits for memory. The core then only naps, because no other one tells it of free memory.
#[inline]
pub fn has_waiters(CoreServer { core, waits, .. }: &CoreServer) -> bool {
    core.memory.work.has_waiters()
        || core.memory.braked() != Braked::Nobody
        || waits.has_lines()
            && [Until::WorkHasRoom, Until::UploadHasRoom, Until::CopiesHaveRoom, Until::KeysAreListed]
                .into_iter()
                .any(|until| waits.first(until).is_some())
}

/// Whether a connection has enough in its buffers to matter for the budget.
#[inline]
pub fn is_large(client: &Client, connection: &Connection) -> bool {
    connection.output_bytes() + connection.input.len_bytes() >= LARGE_WORK_BYTES
        || client.transaction.as_ref().is_some_and(|transaction| transaction.memory_bytes() >= LARGE_WORK_BYTES)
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
    let slow_bytes = if age.is_some_and(|age| now.since(age.since) >= SLOW_MS) { bytes } else { 0 };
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
    let is_uploading = uploads::has_upload(connection) && !connection.is_waiting;
    (if is_sending { output_bytes() } else { 0 })
        + if is_uploading { connection.input.parser.arrived_bytes() } else { 0 }
}

/// What a client of this core must wait for after a run of its requests.
pub fn wait_after_run(core: &Core, connections: &Connections, client: ClientRef) -> Option<Until> {
    let own = &core.clients[client.index as usize];
    if !may_wait(own) {
        return None;
    }
    if !uploads::may_go_on(core, connections, client) {
        return Some(Until::UploadHasRoom);
    }
    must_read_first(&core.memory.work, own, connections.get(client.index)?).then_some(Until::OutputIsRead)
}

/// Whether the budget for work may make a client wait.
pub fn may_wait(client: &Client) -> bool {
    asks_for_output(client) && client.closing.is_none()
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

/// The largest of these clients that must be closed now: it keeps others waiting, it grows although it cannot be made
/// to wait, or its request does not fit into the container. Counts it, and logs the reason.
pub fn victim(core: &mut Core, connections: &Connections, indexes: impl Iterator<Item = u32>) -> Option<ClientRef> {
    let work = &core.memory.work;
    let half_bytes = work.limit_bytes() / 2;
    let is_overrun = work.free_bytes() == 0 && core.memory.ledger().clients_bytes() > half_bytes as i64;
    let now_ms = core.time.clock.monotonic_us() / 1000;
    let waited_ms = |client: &Client| {
        core.memory.ledger().earliest_work_wait_ms(client.id).map_or(0, |since_ms| now_ms.saturating_sub(since_ms))
    };
    if !(is_overrun || work.is_congested() || work.is_crowded()) {
        return None;
    }
    let is_in_the_way = |client: &Client, connection: &Connection| {
        let is_silent = core.time.clock.monotonic().since(client.last_interaction) >= SILENCE_MS;
        let wait_ms = if is_silent { PATIENCE_MS } else { WAIT_MS_MAX };
        let is_awaited = || match work.is_congested() {
            true => connection.is_stalled || uploads::has_upload(connection),
            false => uploads::is_largest(core, client, connection),
        };
        // Others may have waited for other clients before.
        client.charge.transit_age.is_some_and(|age| core.time.clock.monotonic().since(age.since) >= wait_ms as i64)
            && is_awaited()
            && waited_ms(client) >= wait_ms
    };
    let hoards = |client: &Client, connection: &Connection| {
        let gets_pushes = !asks_for_output(client) || client.tracking.is_some();
        let waiting_bytes = connection.input.len_bytes() - connection.input.parser.memory_bytes();
        let bytes_max = core.memory.pipeline_limit_bytes(&core.view);
        // The pipeline that has the turn, or else the clients that are held back.
        let is_too_much = || {
            waiting_bytes > LARGE_REQUEST_BYTES && waiting_bytes + unread_bytes(connection) > bytes_max
                || core.memory.ledger().clients_bytes().unsigned_abs() / 3 > bytes_max as u64
                    && unread_bytes(connection) > LARGE_REQUEST_BYTES
        };
        gets_pushes && connection.is_stalled && is_large(client, connection)
            || has_too_many_names(work, client)
            || has_stopped_reading(client, connection) && is_too_much()
    };
    let is_fatal = |connection: &Connection| {
        core.memory.is_container_exhausted() && connection.input.parser.arrived_bytes() >= FATAL_UPLOAD_BYTES_MIN
    };
    let clients = indexes.filter_map(|index| core.clients.get(index as usize).zip(connections.get(index)));
    let closable = clients.filter(|(client, _)| !(client.no_evict || client.is_node() || client.is_gone()));
    let due = closable
        .filter(|(client, own)| is_in_the_way(client, own) || is_fatal(own) || is_overrun && hoards(client, own));
    let (client, _) = due.max_by_key(|(client, _)| client.charge.limited_bytes.max(client.charge.transit.bytes()))?;
    tracing::warn!("Client id={} addr={} takes too much of 'maxmemory-work'", client.id, client.peer);
    let client = ClientRef { core: core.view.id, index: client.index, id: client.id };
    core.note_guard(Guard::WorkClose, 1);
    Some(client)
}

/// Whether what a client takes besides its buffers, such as its subscriptions and watches, exceeds the whole budget.
pub fn has_too_many_names(work: &WorkBudget, client: &Client) -> bool {
    client.memory_bytes() - client.buffer_bytes() > work.limit_bytes()
}

/// Whether a client's output stops growing when its requests wait.
fn asks_for_output(client: &Client) -> bool {
    !(client.is_node() || client.is_listening() || client.monitor || client.is_receiver)
}

/// Whether a client has so much unread output that its next request waits. If it only sends, that saves nothing once its
/// input is larger.
fn must_read_first(work: &WorkBudget, client: &Client, connection: &Connection) -> bool {
    let only_sends = has_stopped_reading(client, connection);
    // Others do not wait for a slow client, so it must wait itself.
    let is_slow = client.charge.transit.slow_bytes > 0;
    let is_tight = work.is_congested() || work.is_short() && only_sends || work.is_crowded() && is_slow;
    let input_bytes = if only_sends { connection.input.len_bytes() } else { 0 };
    let bytes_max = if is_tight { LARGE_WORK_BYTES } else { work.limit_bytes() / 8 };
    connection.output_bytes() > bytes_max && unread_bytes(connection) > bytes_max.max(input_bytes)
}

/// The output that waits for no earlier reply, without the values that it shares with keys.
fn unread_bytes(connection: &Connection) -> usize {
    (connection.output_bytes() - connection.pending.len_bytes()).saturating_sub(connection.borrowed_output_bytes())
}
