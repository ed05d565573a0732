//! Clients that want to be replicas, on their way to core 0, which has the log.
//!
//! A client that sends PSYNC waits like one in a blocking command. On another core its connection then leaves the ring:
//! the receive is cancelled, and the output is sent. Connection and client go to core 0 as a message, with the input that
//! has come behind the request.

use super::{ReplicationDriver, ReplicationMessage, replicas, state};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::client::{Client, CloseReason};
use crate::replication::replicas::SyncRequest;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::Tell;
use crate::runtime::net::connection::{Connection, ConnectionParts};
use crate::runtime::server::CoreServer;

/// A client that moves to core 0.
pub struct Arrival {
    client: Client,
    connection: ConnectionParts,
    request: SyncRequest,
}

/// The clients of one core that want to be replicas.
#[derive(Default)]
pub(super) struct Arrivals {
    asking: Vec<(ReplyTarget, SyncRequest)>,
    /// Those that must go to core 0, and still have operations under way here.
    departing: Vec<(ReplyTarget, SyncRequest)>,
}

impl Arrivals {
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.asking.is_empty()
    }
}

/// A client of this core asks to be a replica. Its input is being run.
#[cold]
pub fn asks(requests: &mut CoreServer, client: ClientRef, request: SyncRequest, connection: &mut Connection) {
    let sequence = hold(connection);
    state(requests).arrivals.asking.push((ReplyTarget { client, sequence }, request));
}

/// Whether the client is leaving this core, which must not receive from it any more.
pub fn is_departing(requests: &CoreServer, index: u32) -> bool {
    requests.features.replication.arrivals.departing.iter().any(|(target, _)| target.client.index == index)
}

/// Answers the clients that ask on core 0, and sends the others there.
#[inline]
pub(super) fn settle(requests: &mut CoreServer) {
    let own = &mut state(requests).arrivals;
    if own.asking.is_empty() && own.departing.is_empty() {
        return;
    }
    for (target, request) in std::mem::take(&mut own.asking) {
        if requests.core.id == CoreId::FIRST {
            replicas::asks(requests, target, &request);
            continue;
        }
        if requests.connection(target.client.index).is_some_and(|connection| connection.receiving) {
            requests.held.push(target.client.index);
        }
        state(requests).arrivals.departing.push((target, request));
    }
    for (target, request) in std::mem::take(&mut state(requests).arrivals.departing) {
        depart(requests, target, request);
    }
}

/// Sends a client to core 0 if nothing of it is under way here.
fn depart(requests: &mut CoreServer, target: ReplyTarget, request: SyncRequest) {
    if requests.core.own_client(target.client).is_none_or(|client| client.closing.is_some()) {
        return;
    }
    let index = target.client.index;
    let is_idle =
        |c: &mut Box<Connection>| !c.receiving && !c.is_sending && !c.has_output() && c.elsewhere_count() <= 1;
    let Some(connection) = requests.connections[index as usize].take_if(is_idle) else {
        return state(requests).arrivals.departing.push((target, request));
    };
    let client = requests.core.clients.remove(index as usize);
    requests.account_gone(&client);
    if client.has_footprint {
        requests.client_left(target.client);
    }
    requests.census.move_to_first(requests.core.id);
    let arrival = Box::new(Arrival { client, connection: connection.take_apart(), request });
    ReplicationDriver::tell(requests, CoreId::FIRST, ReplicationMessage::Arrival(arrival));
}

/// A client of another core comes to core 0.
pub(super) fn arrive(requests: &mut CoreServer, Arrival { client, connection, request }: Arrival) {
    let mut connection = connection.assemble();
    let sequence = hold(&mut connection);
    let client = requests.add_client(connection, |index, _| Client {
        index,
        has_footprint: false,
        accounted_bytes: 0,
        ..client
    });
    // On its way it was among the clients of no core.
    match requests.core.accounts.exists(requests.core.clients[client.index as usize].user) {
        true => state(requests).arrivals.asking.push((ReplyTarget { client, sequence }, request)),
        false => requests.close(client.index, CloseReason::Killed),
    }
}

/// Lets the client's later requests wait for the answer, and returns its sequence number.
fn hold(connection: &mut Connection) -> u32 {
    let sequence = connection.await_reply(true);
    connection.hold_until(sequence);
    sequence
}
