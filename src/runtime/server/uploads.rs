//! Clients that are sending a large argument.
//!
//! An upload takes only the memory of the bytes that have arrived. While the uploads of the node do not fit together, those
//! that do not fit wait for the largest one (`WorkBudget::admits_upload`). An upload that fits waits for nobody.

use super::connections::Connections;
use super::waits::{Until, Waits};
use crate::base::client_ref::ClientRef;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::memory::{LARGE_REQUEST_BYTES, Uploads};
use crate::runtime::net::connection::Connection;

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

    /// Forgets the uploads that have ended, and tells the other cores of the rest.
    pub fn publish(&mut self, core: &Core, connections: &Connections, waits: &Waits) {
        let mut own = Uploads::default();
        self.clients.retain(|client| {
            let found = core.clients.get(client.index as usize).filter(|it| it.id == client.id && !it.is_gone());
            let connection = connections.get(client.index).filter(|connection| has_upload(connection));
            let Some((found, connection)) = found.zip(connection) else { return false };
            // Nobody waits for a client that cannot be closed, or that waits for something else.
            let is_for_room = |until| matches!(until, Until::UploadHasRoom | Until::WasteHasShrunk);
            if !found.no_evict && waits.get(client.id).is_none_or(|wait| is_for_room(wait.until)) {
                own = own.and(upload_of(client.id, connection));
            }
            true
        });
        core.memory.ledger().enter_uploads(own);
    }
}

/// Whether the request that is arriving has large arguments.
#[inline]
pub fn has_upload(connection: &Connection) -> bool {
    total_bytes(connection) >= LARGE_REQUEST_BYTES
}

/// Whether a client of this core may send more of its request.
pub fn may_go_on(core: &Core, connections: &Connections, client: ClientRef) -> bool {
    connections.get(client.index).filter(|connection| has_upload(connection)).is_none_or(|connection| {
        core.memory.work.admits_upload(core.memory.ledger(), upload_of(client.id, connection), total_bytes(connection))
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
    let rank = || upload_of(client.id, connection).highest_rank;
    has_upload(connection) && rank() >= core.memory.ledger().uploads().highest_rank
}

fn upload_of(client_id: u64, connection: &Connection) -> Uploads {
    Uploads::of(client_id, connection.input.parser.collected_bytes(), total_bytes(connection))
}

/// About what the large arguments of the request that is arriving will take.
#[inline]
fn total_bytes(connection: &Connection) -> usize {
    connection.input.parser.large_length().max(connection.input.parser.collected_bytes())
}
