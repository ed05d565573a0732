//! Clients that are sending a large request: one with large arguments, or with very many.
//!
//! An upload takes only the memory of the bytes that have arrived. While the uploads of the node do not fit together, those
//! that do not fit wait for the largest one (`WorkBudget::admits_upload`). An upload that fits waits for nobody.
//! In a container that is too small for all of them, large transactions take turns in the same way.
//!
//! Hundreds of shorter requests can fill a container too. So while memory is short, these *minor* uploads count for eviction.
//! While the brake holds a container that is almost full, all but the shortest incomplete writes stop. They take no turns, and
//! nobody waits for them.

use super::connections::Connections;
use super::waits::{Until, Waits};
use crate::base::client_ref::ClientRef;
use crate::base::clock::MonotonicMillis;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::memory::{Braked, LARGE_REQUEST_BYTES, LARGE_WORK_BYTES, Uploads};
use crate::engine::memory_limit;
use crate::engine::spec::{CommandSpec, Flags};
use crate::engine::table::{CommandId, table};
use crate::runtime::io::backend::RECEIVE_BUFFER_BYTES;
use crate::runtime::net::connection::Connection;
use crate::runtime::net::read_budget::IN_PLACE_BYTES_MAX;

/// Nobody waits for a transaction that has needed more than this time to grow by [`LARGE_REQUEST_BYTES`], until it has made so
/// many faster steps. Its client may be waiting for something else, even for a reply on another connection.
const STEP_MS_MAX: i64 = 100;
const FAST_STEPS_COUNT: u32 = 4;
/// The brake stops minor uploads once less than this fraction of the container is free.
const ALMOST_FULL_DIVISOR: usize = 16;

/// The clients of one core that have an upload.
#[derive(Default)]
pub struct Uploaders {
    clients: Vec<Uploader>,
}

struct Uploader {
    client: ClientRef,
    /// The size of its transaction after the last step, and when that was.
    queue_bytes: usize,
    stepped_at: MonotonicMillis,
    /// The fast steps that it must make before others wait for it again.
    owed_steps_count: u32,
}

impl Uploader {
    /// Notes the present size of the client's transaction. A client that the node makes wait is not slow for that.
    fn follow_queue(&mut self, queue_bytes: usize, is_waiting: bool, now: MonotonicMillis) {
        let has_stepped = queue_bytes.abs_diff(self.queue_bytes) >= LARGE_REQUEST_BYTES;
        if has_stepped {
            self.queue_bytes = queue_bytes;
            self.owed_steps_count = self.owed_steps_count.saturating_sub(1);
        }
        if has_stepped || is_waiting {
            self.stepped_at = now;
        } else if now.since(self.stepped_at) > STEP_MS_MAX {
            self.owed_steps_count = FAST_STEPS_COUNT;
        }
    }
}

impl Uploaders {
    /// Comes after each run of a client that has an upload.
    pub fn add(&mut self, client: ClientRef, now: MonotonicMillis) {
        if !self.clients.iter().any(|known| known.client == client) {
            self.clients.push(Uploader { client, queue_bytes: 0, stepped_at: now, owed_steps_count: 0 });
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// The indexes of their connections.
    pub fn indexes(&self) -> impl Iterator<Item = u32> {
        self.clients.iter().map(|uploader| uploader.client.index)
    }

    /// Forgets the uploads that have ended, and tells the other cores of the rest. Returns the bytes that the requests among them
    /// will copy to keys.
    pub fn publish(&mut self, core: &Core, connections: &Connections, waits: &Waits) -> usize {
        let mut own = Uploads::default();
        let mut copied_bytes = 0;
        self.clients.retain_mut(|uploader| {
            let client = uploader.client;
            let found = core.clients.get(client.index as usize).filter(|it| it.id == client.id && !it.is_gone());
            let Some((found, connection)) = found.zip(connections.get(client.index)) else { return false };
            let is_large = competes(core, client, connection);
            if !(is_large || has_minor_upload(core, connection)) {
                return false;
            }
            copied_bytes += stored_copy_bytes(connection);
            own.next_bytes += next_receive_bytes(connection) as u64;
            let wait = waits.get(client.id);
            uploader.follow_queue(queue_bytes(core, found), wait.is_some(), core.time.clock.monotonic());
            // Nobody waits for a client that cannot be closed, or that waits for something else.
            let is_awaited = is_large && !found.no_evict && wait.is_none_or(|wait| wait.until == Until::UploadHasRoom);
            if is_awaited {
                let upload = upload_of(core, found, connection);
                let is_slow = uploader.owed_steps_count > 0 && !has_upload(connection);
                own = own.and(if is_slow { Uploads { highest_rank: 0, ..upload } } else { upload });
            }
            true
        });
        core.memory.ledger().enter_uploads(own);
        copied_bytes
    }
}

/// Whether the request that is arriving is large.
#[inline]
pub fn has_upload(connection: &Connection) -> bool {
    request_bytes(connection) >= LARGE_REQUEST_BYTES
}

/// Whether the request that is arriving is at least a minor upload.
#[inline]
pub fn has_minor_upload(core: &Core, connection: &Connection) -> bool {
    request_bytes(connection) >= LARGE_WORK_BYTES
        && (core.memory.work.is_short() || core.memory.is_container_nearly_full())
}

/// Whether a client of this core sends a large request, or a transaction that counts as one.
#[inline]
pub fn competes(core: &Core, client: ClientRef, connection: &Connection) -> bool {
    let queue_bytes = core.clients.get(client.index as usize).map_or(0, |own| queue_bytes(core, own));
    request_bytes(connection) + queue_bytes >= LARGE_REQUEST_BYTES
}

/// Whether a client of this core may send more of its request.
pub fn may_go_on(core: &Core, connections: &Connections, client: ClientRef) -> bool {
    let Some(connection) = connections.get(client.index) else { return true };
    let memory = &core.memory;
    if !competes(core, client, connection) {
        let is_almost_full = |free_bytes| free_bytes < memory.system_bytes as usize / ALMOST_FULL_DIVISOR;
        return memory.braked() == Braked::Nobody
            || request_bytes(connection) < RECEIVE_BUFFER_BYTES / 2
            || !memory.container_free_bytes().is_some_and(is_almost_full)
            || !arriving_spec(connection).is_some_and(|spec| spec.flags.has(Flags::DENYOOM) || spec.runs_script());
    }
    let own = &core.clients[client.index as usize];
    let total_bytes = request_bytes(connection) + queue_bytes(core, own);
    (memory.braked() == Braked::Nobody || passes_brake(core, own, connection))
        && memory.work.admits_upload(memory.ledger(), upload_of(core, own, connection), total_bytes)
}

/// Whether an upload goes on although the copies of all together do not fit. The largest one does if its own fit. It frees its
/// buffer when it has run, and if all waited, none would.
fn passes_brake(core: &Core, client: &Client, connection: &Connection) -> bool {
    /// For its keys, for files and replicas, and for its buffer to grow.
    const COPIES_COUNT: usize = 4;
    core.memory.braked() == Braked::LargeWrites
        && client.transaction.is_none()
        && core.memory.container_free_bytes().is_some_and(|bytes| bytes >= COPIES_COUNT * request_bytes(connection))
        && is_largest(core, client, connection)
}

/// Ends the waits of the uploads that may go on. In a nearly full container that is one in each turn, because each may have a
/// whole request in its buffer.
pub fn end_waits(core: &Core, connections: &Connections, waits: &mut Waits) {
    let line = waits.line(Until::UploadHasRoom).map(|wait| wait.client);
    let count = if core.memory.is_container_nearly_full() { 1 } else { usize::MAX };
    let clients: Vec<ClientRef> = line.filter(|client| may_go_on(core, connections, *client)).take(count).collect();
    clients.into_iter().for_each(|client| waits.end(client.id));
}

/// Whether this is the upload for which the others wait.
pub fn is_largest(core: &Core, client: &Client, connection: &Connection) -> bool {
    let rank = || upload_of(core, client, connection).highest_rank;
    has_upload(connection) && rank() >= core.memory.ledger().uploads().highest_rank
}

fn upload_of(core: &Core, client: &Client, connection: &Connection) -> Uploads {
    let queue_bytes = queue_bytes(core, client);
    Uploads::of(
        client.id,
        connection.input.parser.arrived_bytes() + queue_bytes,
        request_bytes(connection) + queue_bytes,
    )
}

/// The command of the request that is arriving, if its name has come.
fn arriving_spec(connection: &Connection) -> Option<&'static CommandSpec> {
    connection.input.arriving_name().and_then(|name| table().find(name)).map(CommandId::spec)
}

/// What has arrived of a request, and will be copied to its keys.
fn stored_copy_bytes(connection: &Connection) -> usize {
    let parser = &connection.input.parser;
    match arriving_spec(connection) {
        Some(spec) if !spec.flags.has(Flags::DENYOOM) => 0,
        Some(spec) if memory_limit::keeps_large_arguments(spec) => parser.parsed_bytes(),
        Some(_) => parser.arrived_bytes(),
        None => 0,
    }
}

/// About what the next receive of an upload can take. One in place takes more than the others.
fn next_receive_bytes(connection: &Connection) -> usize {
    connection.input.parser.unfilled_bytes().clamp(2 * RECEIVE_BUFFER_BYTES, IN_PLACE_BYTES_MAX)
}

/// About what the request that is arriving will take.
#[inline]
fn request_bytes(connection: &Connection) -> usize {
    connection.input.parser.large_length().max(connection.input.parser.arrived_bytes())
}

/// The part of a client's transaction that counts as an upload.
#[inline]
fn queue_bytes(core: &Core, client: &Client) -> usize {
    client.transaction.as_ref().filter(|_| core.memory.work.has_large_transit()).map_or(0, |own| own.memory_bytes())
}
