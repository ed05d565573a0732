//! Clients that are sending a large request: one with large arguments, or with very many.
//!
//! An upload takes only the memory of the bytes that have arrived. While the uploads of the node do not fit together, those
//! that do not fit wait for the largest one (`WorkBudget::admits_upload`). An upload that fits waits for nobody.
//! In a container that is too small for all of them, large transactions take turns in the same way.

use super::connections::Connections;
use super::waits::{Until, Waits};
use crate::base::client_ref::ClientRef;
use crate::base::guards::Guard;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::memory::{LARGE_REQUEST_BYTES, Uploads};
use crate::engine::spec::Flags;
use crate::engine::table::table;
use crate::runtime::net::connection::Connection;

/// Nobody waits for a transaction whose client has sent nothing for so long.
const SILENCE_MS: i64 = 1000;

/// The clients of one core that have an upload.
#[derive(Default)]
pub struct Uploaders {
    clients: Vec<ClientRef>,
}

impl Uploaders {
    /// Comes after each run of a client that has an upload.
    pub fn add(&mut self, client: ClientRef) {
        if !self.clients.contains(&client) {
            self.clients.push(client);
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Forgets the uploads that have ended, and tells the other cores of the rest. Returns what has arrived of requests that
    /// may add data.
    pub fn publish(&mut self, core: &Core, connections: &Connections, waits: &Waits) -> usize {
        let mut own = Uploads::default();
        let mut requests_bytes = 0;
        self.clients.retain(|client| {
            let found = core.clients.get(client.index as usize).filter(|it| it.id == client.id && !it.is_gone());
            let connection = connections.get(client.index).filter(|connection| competes(core, *client, connection));
            let Some((found, connection)) = found.zip(connection) else { return false };
            requests_bytes += if may_add_data(connection) { connection.input.parser.arrived_bytes() } else { 0 };
            // Nobody waits for a client that cannot be closed, that waits for something else, or that has left its transaction open.
            let is_active = match waits.get(client.id) {
                Some(wait) => wait.until == Until::UploadHasRoom,
                None => {
                    has_upload(connection) || core.time.clock.monotonic().since(found.last_interaction) < SILENCE_MS
                }
            };
            if is_active && !found.no_evict {
                own = own.and(upload_of(core, found, connection));
            }
            true
        });
        core.memory.ledger().enter_uploads(own);
        requests_bytes
    }
}

/// Whether the request that is arriving is large.
#[inline]
pub fn has_upload(connection: &Connection) -> bool {
    request_bytes(connection) >= LARGE_REQUEST_BYTES
}

/// Whether a client of this core sends such a request, or a transaction that counts as one.
#[inline]
pub fn competes(core: &Core, client: ClientRef, connection: &Connection) -> bool {
    let queue_bytes = core.clients.get(client.index as usize).map_or(0, |own| queue_bytes(core, own));
    request_bytes(connection) + queue_bytes >= LARGE_REQUEST_BYTES
}

/// Whether a client of this core may send more of its request.
pub fn may_go_on(core: &Core, connections: &Connections, client: ClientRef) -> bool {
    connections.get(client.index).filter(|connection| competes(core, client, connection)).is_none_or(|connection| {
        let own = &core.clients[client.index as usize];
        let total_bytes = request_bytes(connection) + queue_bytes(core, own);
        !core.stalls.has(Guard::FullContainer)
            && core.memory.work.admits_upload(core.memory.ledger(), upload_of(core, own, connection), total_bytes)
    })
}

/// Ends the waits of the uploads that may go on.
pub fn end_waits(core: &Core, connections: &Connections, waits: &mut Waits) {
    let line = waits.line(Until::UploadHasRoom).map(|wait| wait.client);
    let clients: Vec<ClientRef> = line.filter(|client| may_go_on(core, connections, *client)).collect();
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

/// Whether the request that is arriving is a write that may add data.
fn may_add_data(connection: &Connection) -> bool {
    let command = connection.input.arriving_name().and_then(|name| table().find(name));
    command.is_some_and(|command| command.spec().flags.has(Flags::DENYOOM))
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
