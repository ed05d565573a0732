//! Clients with TLS: from received records to requests.
//!
//! Records are opened in the turn in which they arrive. A handshake takes as long as a thousand requests, so its bytes
//! wait in a queue, of which a turn takes `max-new-tls-connections-per-cycle`. `connection::Encryption` seals the replies.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, TryRecvError};

use super::loan::Loan;
use crate::base::client_ref::ClientRef;
use crate::base::clock::MonotonicMillis;
use crate::base::guards::Guard;
use crate::engine::access;
use crate::engine::client::{Client, CloseReason};
use crate::runtime::features::retired::Reporter;
use crate::runtime::features::{Feature, Host};
use crate::runtime::net::connection::{Connection, Encryption};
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
    type Message = !;

    fn is_idle(host: &impl Host) -> bool {
        let own = host.state::<Self>();
        own.handshakes.is_empty() && own.loans.is_empty()
    }

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        !Self::is_idle(host) && take_sessions_back(host) | go_on_with_handshakes(host)
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        !host.state::<Self>().handshakes.is_empty()
    }
}

fn encryption(host: &mut impl Host, index: u32) -> Option<&mut Encryption> {
    host.connection_mut(index)?.encryption.as_deref_mut()
}

/// Whether a client must be closed because its handshake takes too long.
#[inline]
pub fn is_handshake_late(client: &Client, connection: &Connection, now: MonotonicMillis) -> bool {
    let Some(encryption) = &connection.encryption else { return false };
    let limit_ms = if client.closing.is_some() { REFUSED_HANDSHAKE_MAX_MS } else { HANDSHAKE_MAX_MS };
    client.traffic.received_bytes == 0
        && now.since(client.created) > limit_ms
        && encryption.session().is_some_and(|session| !session.is_established())
}

/// Takes bytes that a client with TLS has sent.
pub fn input(host: &mut impl Host, index: u32, received: &[u8]) {
    let query_bytes_max = host.core().view.config.client_query_buffer_limit as usize;
    let Some(encryption) = encryption(host, index) else { return };
    if encryption.is_ready() {
        return open(host, index, received);
    }
    let (is_first, is_lent) = (encryption.waiting.is_empty(), encryption.session().is_none());
    if encryption.waiting.len() + received.len() <= if is_lent { query_bytes_max } else { WAITING_BYTES_MAX } {
        encryption.waiting.extend_from_slice(received);
        if is_first && !is_lent {
            let client = host.core().clients[index as usize].caller(host.core().view.id).client;
            host.state_mut::<EncryptionDriver>().handshakes.push_back(client);
        }
    } else if encryption.has_answered && !is_lent {
        encryption.waiting.extend_from_slice(received);
        open_waiting(host, index);
    } else {
        host.core_mut().note_guard(Guard::TlsHandshake, usize::from(!is_lent));
        host.close(index, CloseReason::QueryBufferLimit);
    }
}

/// A client with TLS sends nothing more. Returns true if it may still have requests and replies.
pub fn peer_ended(host: &mut impl Host, index: u32) -> bool {
    // It may have sent requests with the end of its handshake. If it has gone before, nothing is calculated for it.
    if encryption(host, index).is_some_and(|encryption| encryption.has_answered) {
        open_waiting(host, index);
    }
    encryption(host, index).is_some_and(|encryption| encryption.is_ready())
}

fn go_on_with_handshakes(host: &mut impl Host) -> bool {
    let mut done_count = 0;
    while done_count < host.core().view.config.max_new_tls_connections_per_cycle
        && let Some(client) = host.state_mut::<EncryptionDriver>().handshakes.pop_front()
    {
        if is_served(host, client) {
            open_waiting(host, client.index);
            done_count += 1;
        }
    }
    done_count > 0
}

/// Whether the client is still here, and will be sent something.
fn is_served(host: &mut impl Host, client: ClientRef) -> bool {
    host.core_mut()
        .own_client(client)
        .is_some_and(|client| matches!(client.closing, None | Some(CloseReason::AfterReply)))
}

fn open_waiting(host: &mut impl Host, index: u32) {
    let with_session = encryption(host, index).filter(|encryption| encryption.session().is_some());
    let waiting = with_session.map(|encryption| std::mem::take(&mut encryption.waiting));
    if let Some(waiting) = waiting.filter(|waiting| !waiting.is_empty()) {
        open(host, index, &waiting);
        host.schedule_send(index);
    }
}

/// Decrypts received bytes and runs the requests in them.
fn open(host: &mut impl Host, index: u32, received: &[u8]) {
    let mut plain = std::mem::take(&mut host.state_mut::<EncryptionDriver>().plain);
    let Some(encryption) = encryption(host, index) else { return };
    let was_ready = encryption.is_ready();
    let flow = encryption.open(received, &mut plain);
    let (is_ready, has_records) = (encryption.is_ready(), encryption.has_records());
    if is_ready && !was_ready {
        log_in_by_certificate(host, index);
    }
    if has_records {
        host.schedule_send(index);
    }
    // After a failure within the first bytes it is not known who has sent them.
    if !plain.is_empty() && (was_ready || is_ready) {
        host.handle_input(index, &plain);
    }
    plain.clear();
    host.state_mut::<EncryptionDriver>().plain = plain;
    match flow {
        Ok(Flow::Open) => {}
        // From now on the socket reads as ended, as if the peer had closed it.
        Ok(Flow::Closed) => (host.core().view.facts.end_input)(host.core().clients[index as usize].descriptor),
        Err(fault) => fail(host, index, &fault, was_ready),
    }
}

#[cold]
fn log_in_by_certificate(host: &mut impl Host, index: u32) {
    let field = host.core().view.config.tls_auth_clients_user;
    let names = encryption(host, index).and_then(|own| Some(own.session()?.peer_name(field))).unwrap_or_default();
    access::log_in_by_certificate(host.core_mut(), index, &names);
    host.carry_out_effects();
}

#[cold]
fn fail(host: &mut impl Host, index: u32, fault: &Fault, was_established: bool) {
    let what =
        if was_established { "Error reading from a TLS connection" } else { "Error accepting a client connection" };
    let (now_ms, client) = (host.now_ms(), &host.core().clients[index as usize]);
    let line = format!("{what}: {fault} (addr={} laddr={})", client.peer, client.local);
    match host.state_mut::<EncryptionDriver>().warned_ms {
        Some(warned_ms) if now_ms < warned_ms + SILENCE_MS => tracing::debug!("{line}"),
        _ => {
            host.state_mut::<EncryptionDriver>().warned_ms = Some(now_ms);
            tracing::warn!("{line}");
        }
    }
    host.close(index, CloseReason::Peer);
}

/// Lends the session of a replica to a thread that sends it a snapshot. `None` if the replica has no TLS. Its connection
/// must be drained. What it sends meanwhile waits.
pub fn lend(host: &mut impl Host, replica: ClientRef) -> Option<Loan> {
    let session = encryption(host, replica.index)?.lend()?;
    let (give_back, receiver) = Reporter::new(host.waker());
    host.state_mut::<EncryptionDriver>().loans.push((replica, receiver));
    Some(Loan::new(session, give_back))
}

fn take_sessions_back(host: &mut impl Host) -> bool {
    let mut returned = Vec::new();
    host.state_mut::<EncryptionDriver>().loans.retain(|(replica, receiver)| match receiver.try_recv() {
        Err(TryRecvError::Empty) => true,
        session => {
            returned.push((*replica, session.ok().flatten()));
            false
        }
    });
    let worked = !returned.is_empty();
    for (replica, session) in returned {
        if !is_served(host, replica) {
            continue;
        }
        match session.zip(encryption(host, replica.index)) {
            Some((session, encryption)) => encryption.take_back(session),
            None => {
                host.close(replica.index, CloseReason::Peer);
                continue;
            }
        }
        host.schedule_send(replica.index);
        open_waiting(host, replica.index);
    }
    worked
}
