//! Clients that want to be replicas, on their way to core 0, which has the log.
//!
//! A client that sends PSYNC waits like one in a blocking command. On another core its connection then leaves the ring:
//! the receive is cancelled, and the output is sent. Connection and client go to core 0 as a message, with the input that
//! has come behind the request.

use super::{ReplicationDriver, ReplicationMessage, replicas, state, state_mut};
use crate::base::core_id::CoreId;
use crate::engine::client::CloseReason;
use crate::replication::replicas::SyncRequest;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::host::MovingClient;
use crate::runtime::features::{Driver, Host};

/// A client that moves to core 0.
pub struct Arrival {
    client: MovingClient,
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

/// Handles PSYNC or SYNC of a client of this core. Its later requests wait for the reply to `target`.
#[cold]
pub fn asks(host: &mut impl Host, target: ReplyTarget, request: SyncRequest) {
    state_mut(host).arrivals.asking.push((target, request));
}

/// Whether the client is leaving this core, which must not receive from it any more.
pub(super) fn is_departing(host: &impl Host, index: u32) -> bool {
    state(host).arrivals.departing.iter().any(|(target, _)| target.client.index == index)
}

/// Answers the clients that ask on core 0, and sends the others there.
#[inline]
pub(super) fn after_poll(host: &mut impl Host) {
    let own = &mut state_mut(host).arrivals;
    if own.asking.is_empty() && own.departing.is_empty() {
        return;
    }
    for (target, request) in std::mem::take(&mut own.asking) {
        if let Some(host) = &mut host.first() {
            replicas::asks(host, target, &request, None);
            continue;
        }
        if host.connection(target.client.index).is_some_and(|connection| connection.receiving) {
            host.pause_receiving(target.client.index);
        }
        state_mut(host).arrivals.departing.push((target, request));
    }
    for (target, request) in std::mem::take(&mut state_mut(host).arrivals.departing) {
        depart(host, target, request);
    }
}

/// Sends a client to core 0 if nothing of it is under way here.
fn depart(host: &mut impl Host, target: ReplyTarget, request: SyncRequest) {
    if host.core_mut().own_client(target.client).is_none_or(|client| client.closing.is_some()) {
        return;
    }
    let Some(client) = host.detach(target.client) else {
        return state_mut(host).arrivals.departing.push((target, request));
    };
    let arrival = Box::new(Arrival { client, request });
    ReplicationDriver::send(host, CoreId::FIRST, ReplicationMessage::Arrival(arrival));
}

/// A client of another core comes to core 0.
pub(super) fn arrive(host: &mut impl Host, Arrival { client, request }: Arrival) {
    let target = host.attach(client);
    let client = target.client;
    // On its way it was among the clients of no core.
    match host.core().view.accounts.exists(host.core().clients[client.index as usize].user) {
        true => state_mut(host).arrivals.asking.push((target, request)),
        false => host.close(client.index, CloseReason::Killed),
    }
}
