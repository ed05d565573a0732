//! What the input of a connection, a huge write and a request with a large reply ask for in the line for memory (`claims`).

use super::slow_clients::{has_stopped_reading, may_wait};
use super::waits::Until;
use super::work::Work;
use super::{CoreServer, claims};
use crate::base::client_ref::ClientRef;
use crate::base::number::parse_i64;
use crate::engine::arguments::is_word;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::memory::{LARGE_WORK_BYTES, Need, Purpose};
use crate::engine::memory_limit;
use crate::engine::spec::{CommandSpec, Flags};
use crate::engine::table::{CommandId, table};
use crate::resp::Args;
use crate::runtime::io::backend::RECEIVE_BUFFER_BYTES;
use crate::runtime::net::connection::Connection;

/// A request of which less has arrived is only announced.
const ARRIVED_BYTES_MIN: usize = RECEIVE_BUFFER_BYTES / 2;
/// About what follows the last large argument of a request.
const TAIL_BYTES: usize = 1 << 10;
const MANY_KEYS_COUNT: i64 = 1000;
/// Stands for the requests of a pipeline, and for that of work which has left its connection.
const ANY_REQUEST: u64 = u64::MAX;

/// The number of the request that a client is sending. All requests of a transaction have the same.
fn request_of(client: &Client) -> u64 {
    let queued_count = client.transaction.as_ref().map_or(0, |own| own.queue.len());
    client.traffic.requests_count.saturating_sub(queued_count as u64)
}

/// What the rest of a client's request or transaction needs. `None` if it is small, or frees memory. While the backstop waits for
/// memory, shorter writes count too, because hundreds of them could take the margin.
fn of_upload(core: &Core, client: &Client, connection: &Connection) -> Option<Need> {
    let parser = &connection.input.parser;
    let own_bytes = parser.arrived_bytes() + client.transaction.as_ref().map_or(0, |own| own.memory_bytes());
    let missing_bytes = parser.missing_bytes();
    let is_small = own_bytes + missing_bytes < LARGE_WORK_BYTES;
    if own_bytes < ARRIVED_BYTES_MIN || is_small && !core.memory.backstop().is_helping() {
        return None;
    }
    let spec = connection.input.arriving_name().and_then(|name| table().find(name)).map(CommandId::spec);
    if is_small && !spec.is_some_and(|spec| spec.flags.has(Flags::DENYOOM) || spec.runs_script()) {
        return None;
    }
    let frees = |spec: &CommandSpec| spec.flags.has(Flags::WRITE) && !spec.flags.has(Flags::DENYOOM);
    let need = match missing_bytes {
        // The size of a request with many arguments is not known before its end.
        0 => Need::of_input(Purpose::Upload, own_bytes),
        _ => Need { purpose: Purpose::Upload, bytes: missing_bytes + TAIL_BYTES, own_bytes },
    };
    (client.transaction.is_some() || !spec.is_some_and(frees)).then_some(need)
}

/// Reserves memory for what a client of this core sends next. Returns what it must wait for.
///
/// A client that sends its whole pipeline before it reads, as many libraries do, would wait for ever if the node stopped
/// receiving until it reads. So the node takes its input although it waits, but while memory is short, only in its turn.
pub fn claim_input(server: &mut CoreServer, client: ClientRef) -> Option<Until> {
    let CoreServer { core, connections, limits, .. } = server;
    let (own, connection) = (&core.clients[client.index as usize], connections.get(client.index)?);
    let (is_waiting, purpose) = (connection.is_waiting, limits.claims.purpose_of(client));
    let is_pipeline = core.memory.work.is_short()
        && has_stopped_reading(own, connection)
        && (purpose == Some(Purpose::Pipeline) || purpose.is_none() && is_waiting);
    let found = match () {
        () if !(core.memory.work.is_on() && may_wait(own)) => None,
        () if !is_waiting && let Some(need) = of_upload(core, own, connection) => Some((request_of(own), need)),
        () => is_pipeline.then(|| {
            (ANY_REQUEST, Need::of_input(Purpose::Pipeline, connection.input.len_bytes() + connection.output_bytes()))
        }),
    };
    let Some((request, need)) = found else {
        if !is_waiting {
            limits.claims.release(core, connections, client);
        }
        return None;
    };
    let may_go_on =
        limits.claims.covers(core, client, request, need.own_bytes) || claims::ask(server, client, request, need);
    (!may_go_on && need.purpose == Purpose::Upload).then_some(Until::RoomIsReserved(Purpose::Upload))
}

/// Reserves the room for the copies of a request that is about to pass the gate, if it is a huge write. Returns what it must wait
/// for first. The gate cannot see what the writes of other cores are about to allocate.
#[inline]
pub fn claim_copies(server: &mut CoreServer, client: ClientRef, args: &Args<'_>) -> Option<Until> {
    let own = &server.core.clients[client.index as usize];
    let need = Need::new(Purpose::Copies, memory_limit::copies_bytes(&server.core, own, args)?);
    let request = request_of(own);
    let may_go_on = server.core.running.is_at_barrier() || claims::ask(server, client, request, need);
    (!may_go_on).then_some(Until::RoomIsReserved(Purpose::Copies))
}

/// Whether work that could run now must pass the line first.
#[inline]
pub fn is_screened(server: &CoreServer, work: &Work) -> bool {
    let budget = &server.core.memory.work;
    budget.screens_requests() || budget.screens_scripts() && work.commands().any(|(spec, _)| spec.runs_script())
}

/// Runs such work with a reservation for its reply, or lets it wait. `verdict` is that of `Work::judge`.
#[cold]
pub fn run_or_hold(server: &mut CoreServer, work: Work, verdict: Result<bool, CommandError>) {
    let (core, client) = (&mut server.core, work.client());
    // A huge write has its reservation.
    let has_claim = server.limits.claims.purpose_of(client) == Some(Purpose::Copies);
    let bytes = match &work {
        _ if has_claim || verdict.is_err() || core.running.is_at_barrier() || core.is_under_script() => 0,
        Work::Call { call, .. } if call.command.spec().run.is_for_owner() && !call.caller.must_not_wait => {
            memory_limit::bytes_of_call(core, &call.as_call())
        }
        Work::Exec { exec, .. } if !exec.caller.origin.is_migration() => {
            memory_limit::bytes_of_commands(core, exec.caller.db, work.commands())
        }
        Work::Call { .. } | Work::Exec { .. } | Work::Share { .. } => 0,
    };
    if bytes == 0 {
        return server.run_judged(work, verdict);
    }
    if !claims::ask(server, client, ANY_REQUEST, Need::new(Purpose::Reply, bytes)) {
        return server.replies().hold(work, Until::RoomIsReserved(Purpose::Reply));
    }
    server.core.memory.run_with(server.limits.claims.take_reservation(client));
    memory_limit::update_budget(&mut server.core);
    server.run_judged(work, verdict);
    // The other cores learn of the reply before its reservation ends.
    memory_limit::update_budget(&mut server.core);
    server.core.memory.run_with(None);
    server.limits.claims.release(&server.core, &mut server.connections, client);
    claims::publish(server);
}

/// Whether the shares of a request are the names of all keys, or of many. No share can wait, so the request does.
#[inline(always)]
pub fn lists_keys(spec: &CommandSpec, args: &Args<'_>) -> bool {
    let is_large_count = |(name, count)| is_word(name, "COUNT") && parse_i64(count) >= Some(MANY_KEYS_COUNT);
    spec.flags.has(Flags::READONLY.and(Flags::BY_CORE))
        && (spec.flags.has(Flags::DANGEROUS) || args.iter().zip(args.iter().skip(1)).any(is_large_count))
}

/// Whether this core gathers the shares of such a request.
pub fn is_listing_keys(server: &CoreServer) -> bool {
    server.gathers.iter().any(|(_, gather)| lists_keys(gather.call.command.spec(), &gather.call.args.as_args()))
}

/// What such a request must wait for. A core gathers one at a time. Its size is unknown, so it reserves nothing, and only waits
/// for its turn.
#[cold]
pub fn claim_listing(server: &mut CoreServer, client: ClientRef) -> Option<Until> {
    if !server.core.memory.work.is_on() || server.core.running.is_at_barrier() {
        return None;
    }
    if is_listing_keys(server) {
        return Some(Until::KeysAreListed);
    }
    if server.core.memory.work.screens_requests() {
        if !claims::ask(server, client, ANY_REQUEST, Need::new(Purpose::Reply, usize::MAX)) {
            return Some(Until::RoomIsReserved(Purpose::Reply));
        }
        server.limits.claims.release(&server.core, &mut server.connections, client);
        claims::publish(server);
    }
    None
}
