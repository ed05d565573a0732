//! Clients with TLS: from received records to requests.
//!
//! Records are opened in the turn in which they arrive. A handshake takes as long as a thousand requests, so its bytes
//! wait in a queue, of which a turn takes `max-new-tls-connections-per-cycle`. `connection::Encryption` seals the replies.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, TryRecvError, channel};

use nix::sys::socket::{Shutdown, shutdown};

use crate::base::client_ref::ClientRef;
use crate::engine::accounts;
use crate::engine::client::{Client, CloseReason};
use crate::runtime::features::Feature;
use crate::runtime::features::snapshots::sink::Loan;
use crate::runtime::net::connection::Encryption;
use crate::runtime::server::CoreServer;
use crate::tls::{Fault, Flow, Session};

/// A client that sends more while its handshake waits is closed. Only requests right behind the end of a handshake can be
/// longer, and these do not wait then.
const WAITING_BYTES_MAX: usize = 128 << 10;
/// A handshake that takes longer is given up. Its client may be one that protected mode only waits to turn away.
const HANDSHAKE_MAX_MS: i64 = 60_000;
const REFUSED_HANDSHAKE_MAX_MS: i64 = 2000;
/// Shortest time between two warnings about failed connections.
const SILENCE_MS: u64 = 1000;

/// One core's state.
#[derive(Default)]
pub struct EncryptionDriver {
    /// Clients with waiting bytes of their handshake, in the order of arrival.
    handshakes: VecDeque<ClientRef>,
    /// Replicas whose session a thread has.
    loans: Vec<(ClientRef, Receiver<Option<Session>>)>,
    /// What has just been decrypted. All connections use the same buffer.
    plain: Vec<u8>,
    /// When the last warning was logged, in monotonic milliseconds.
    warned_ms: Option<u64>,
}

impl Feature for EncryptionDriver {
    type Message = std::convert::Infallible;

    fn tick(requests: &mut CoreServer) {
        if requests.core.tls.is_none() {
            return;
        }
        let (now, connections) = (requests.core.clock.unix(), &requests.connections);
        let is_late = |client: &&Client| {
            let limit_ms = if client.closing.is_some() { REFUSED_HANDSHAKE_MAX_MS } else { HANDSHAKE_MAX_MS };
            client.is_tls && client.traffic.received_bytes == 0 && now.since(client.created) > limit_ms
        };
        let is_unfinished = |client: &&Client| {
            let encryption = connections[client.index as usize].as_ref().and_then(|found| found.encryption.as_ref());
            encryption.and_then(|own| own.session()).is_some_and(|session| !session.is_established())
        };
        let late = requests.core.clients.iter().map(|(_, client)| client).filter(is_late).filter(is_unfinished);
        let late: Vec<u32> = late.map(|client| client.index).collect();
        late.into_iter().for_each(|index| requests.close(index, CloseReason::Timeout));
    }

    #[inline]
    fn attend(requests: &mut CoreServer) -> bool {
        let own = state(requests);
        if own.handshakes.is_empty() && own.loans.is_empty() {
            return false;
        }
        take_sessions_back(requests) | go_on_with_handshakes(requests)
    }

    #[inline]
    fn has_work(requests: &CoreServer) -> bool {
        !requests.features.encryption.handshakes.is_empty()
    }
}

fn state(requests: &mut CoreServer) -> &mut EncryptionDriver {
    &mut requests.features.encryption
}

fn encryption(requests: &mut CoreServer, index: u32) -> Option<&mut Encryption> {
    requests.connection(index)?.encryption.as_deref_mut()
}

/// Takes bytes that a client with TLS has sent.
pub fn input(requests: &mut CoreServer, index: u32, received: &[u8]) {
    let query_bytes_max = requests.core.config.client_query_buffer_limit as usize;
    let Some(encryption) = encryption(requests, index) else { return };
    if encryption.is_ready() {
        return open(requests, index, received);
    }
    let (is_first, is_lent) = (encryption.waiting.is_empty(), encryption.session().is_none());
    if encryption.waiting.len() + received.len() <= if is_lent { query_bytes_max } else { WAITING_BYTES_MAX } {
        encryption.waiting.extend_from_slice(received);
        if is_first && !is_lent {
            let client = requests.core.clients[index as usize].caller(requests.core.id).client;
            state(requests).handshakes.push_back(client);
        }
    } else if encryption.has_answered && !is_lent {
        encryption.waiting.extend_from_slice(received);
        open_waiting(requests, index);
    } else {
        requests.close(index, CloseReason::QueryBufferLimit);
    }
}

/// A client with TLS sends nothing more. Returns true if it may still have requests and replies.
pub fn peer_ended(requests: &mut CoreServer, index: u32) -> bool {
    // It may have sent requests with the end of its handshake. If it has gone before, nothing is calculated for it.
    if encryption(requests, index).is_some_and(|encryption| encryption.has_answered) {
        open_waiting(requests, index);
    }
    encryption(requests, index).is_some_and(|encryption| encryption.is_ready())
}

fn go_on_with_handshakes(requests: &mut CoreServer) -> bool {
    let mut done_count = 0;
    while done_count < requests.core.config.max_new_tls_connections_per_cycle
        && let Some(client) = state(requests).handshakes.pop_front()
    {
        if is_served(requests, client) {
            open_waiting(requests, client.index);
            done_count += 1;
        }
    }
    done_count > 0
}

/// Whether the client is still here, and will be sent something.
fn is_served(requests: &mut CoreServer, client: ClientRef) -> bool {
    requests
        .core
        .own_client(client)
        .is_some_and(|client| matches!(client.closing, None | Some(CloseReason::AfterReply)))
}

fn open_waiting(requests: &mut CoreServer, index: u32) {
    let with_session = encryption(requests, index).filter(|encryption| encryption.session().is_some());
    let waiting = with_session.map(|encryption| std::mem::take(&mut encryption.waiting));
    if let Some(waiting) = waiting.filter(|waiting| !waiting.is_empty()) {
        open(requests, index, &waiting);
        requests.mark_dirty(index);
    }
}

/// Decrypts received bytes and runs the requests in them.
fn open(requests: &mut CoreServer, index: u32, received: &[u8]) {
    let mut plain = std::mem::take(&mut state(requests).plain);
    let Some(encryption) = encryption(requests, index) else { return };
    let was_ready = encryption.is_ready();
    let flow = encryption.open(received, &mut plain);
    let (is_ready, has_records) = (encryption.is_ready(), encryption.has_records());
    if is_ready && !was_ready {
        log_in_by_certificate(requests, index);
    }
    if has_records {
        requests.mark_dirty(index);
    }
    // After a failure within the first bytes it is not known who has sent them.
    if !plain.is_empty() && (was_ready || is_ready) {
        requests.input(index, &plain);
    }
    plain.clear();
    state(requests).plain = plain;
    match flow {
        Ok(Flow::Open) => {}
        // From now on the socket reads as ended, as if the peer had closed it.
        Ok(Flow::Closed) => _ = shutdown(requests.core.clients[index as usize].descriptor, Shutdown::Read),
        Err(fault) => fail(requests, index, &fault, was_ready),
    }
}

#[cold]
fn log_in_by_certificate(requests: &mut CoreServer, index: u32) {
    let field = requests.core.config.tls_auth_clients_user;
    let names = encryption(requests, index).and_then(|own| Some(own.session()?.peer_name(field))).unwrap_or_default();
    accounts::log_in_by_certificate(&mut requests.core, index, &names);
    requests.carry_out_effects();
}

#[cold]
fn fail(requests: &mut CoreServer, index: u32, fault: &Fault, was_established: bool) {
    let what =
        if was_established { "Error reading from a TLS connection" } else { "Error accepting a client connection" };
    let (now_ms, client) = (requests.now_ms(), &requests.core.clients[index as usize]);
    let line = format!("{what}: {fault} (addr={} laddr={})", client.peer, client.local);
    match state(requests).warned_ms {
        Some(warned_ms) if now_ms < warned_ms + SILENCE_MS => tracing::debug!("{line}"),
        _ => {
            state(requests).warned_ms = Some(now_ms);
            tracing::warn!("{line}");
        }
    }
    requests.close(index, CloseReason::Peer);
}

/// Lends the session of a replica to a thread that sends it a snapshot. `None` if the replica has no TLS. Its connection
/// must be drained. What it sends meanwhile waits.
pub fn lend(requests: &mut CoreServer, replica: ClientRef) -> Option<Loan> {
    let session = encryption(requests, replica.index)?.lend()?;
    let ((sender, receiver), bell) = (channel(), requests.mesh.bell_pull());
    state(requests).loans.push((replica, receiver));
    let give_back = move |session| {
        _ = sender.send(session);
        bell.ring();
    };
    Some(Loan::new(session, Box::new(give_back)))
}

fn take_sessions_back(requests: &mut CoreServer) -> bool {
    let mut returned = Vec::new();
    state(requests).loans.retain(|(replica, receiver)| match receiver.try_recv() {
        Err(TryRecvError::Empty) => true,
        session => {
            returned.push((*replica, session.ok().flatten()));
            false
        }
    });
    let worked = !returned.is_empty();
    for (replica, session) in returned {
        if !is_served(requests, replica) {
            continue;
        }
        match session.zip(encryption(requests, replica.index)) {
            Some((session, encryption)) => encryption.take_back(session),
            None => {
                requests.close(replica.index, CloseReason::Peer);
                continue;
            }
        }
        requests.mark_dirty(replica.index);
        open_waiting(requests, replica.index);
    }
    worked
}
