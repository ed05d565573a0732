//! Clients that are about to leave this core. The core stops receiving from them, so that they are idle at the barrier.

use super::{RelocationDriver, RelocationMessage, state, state_mut, tell_first};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::sorting::CompactSort;
use crate::engine::client::Client;
use crate::engine::spec::Trait;
use crate::runtime::features::{Driver, Host};
use crate::runtime::net::connection::Connection;

/// The idle clients wait so long for the others, whose replies may wait for the disk.
const STRAGGLERS_MS: u64 = 20;
/// If the barrier has not come after so long, the clients stay. Another core runs a slow command then.
const PARKED_MAX_MS: u64 = 100;

/// The parked clients of one core.
#[derive(Default)]
pub struct Parking {
    /// With their new cores, sorted by index.
    clients: Vec<(ClientRef, CoreId)>,
    /// When they were parked, in monotonic milliseconds.
    since_ms: u64,
    /// The number of the attempt, until core 0 has been sent `Parked`.
    unreported: Option<u64>,
}

impl Parking {
    #[inline]
    pub fn is_active(&self) -> bool {
        !self.clients.is_empty() || self.unreported.is_some()
    }

    pub fn contains(&self, index: u32) -> bool {
        self.clients.binary_search_by_key(&index, |(client, _)| client.index).is_ok()
    }
}

/// Whether a client would be idle in a moment if nothing more were received from it. Other nodes, monitors and clients of
/// a core's own port never move.
pub fn can_move(client: &Client, connection: &Connection) -> bool {
    let is_bound = client.is_node() || client.monitor || client.port.is_of_core() || client.closing.is_some();
    let waits = client.shows_as_blocked() || connection.is_stalled || connection.pending.is_last_passed();
    // Core 0 answers the source of a key move later, at this address.
    let awaits_answer = client.last_command.is_some_and(|spec| spec.has(Trait::MigrationProtocol));
    !is_bound
        && !waits
        && !awaits_answer
        && connection.encryption.as_ref().is_none_or(|encryption| encryption.is_ready())
}

fn still_can_move(host: &impl Host, client: ClientRef) -> bool {
    let own = host.core().clients.get(client.index as usize).filter(|own| own.id == client.id);
    own.zip(host.connection(client.index)).is_some_and(|(own, connection)| can_move(own, connection))
}

/// Parks this core's clients of the attempt under way.
pub fn begin(host: &mut impl Host) {
    let attempt = state(host).attempt.as_ref().expect("all cores have prepared");
    let is_parked = |client: ClientRef| client.core == host.core().view.id && still_can_move(host, client);
    let mut clients: Vec<_> = attempt.relocation.clients.iter().copied().filter(|(one, _)| is_parked(*one)).collect();
    clients.compact_sort_by_key(|(client, _)| client.index);
    let unreported = Some(attempt.number);
    clients.iter().for_each(|(client, _)| host.pause_receiving(client.index));
    state_mut(host).parking = Parking { clients, since_ms: host.now_ms(), unreported };
}

/// Releases the clients that cannot move after all, and tells core 0 when the others are idle. Returns true then.
pub fn poll(host: &mut impl Host) -> bool {
    let parked_ms = host.now_ms().saturating_sub(state(host).parking.since_ms);
    let (kept, released): (Vec<_>, Vec<_>) = (std::mem::take(&mut state_mut(host).parking.clients).into_iter())
        .partition(|(client, _)| parked_ms < PARKED_MAX_MS && still_can_move(host, *client));
    released.iter().for_each(|(client, _)| host.resume_receiving(client.index));
    let is_idle = |(client, _): &&(ClientRef, CoreId)| host.connection(client.index).is_some_and(Connection::is_idle);
    let idle_count = kept.iter().filter(is_idle).count();
    let is_due = idle_count == kept.len() || parked_ms >= STRAGGLERS_MS;
    let own = &mut state_mut(host).parking;
    own.clients = kept;
    let number = own.unreported.take_if(|_| is_due);
    number.map(|number| tell_first(host, RelocationMessage::Parked { number, has_any: idle_count > 0 })).is_some()
}

/// Receives from all parked clients again.
pub fn release(host: &mut impl Host) {
    for (client, _) in std::mem::take(&mut state_mut(host).parking).clients {
        host.resume_receiving(client.index);
    }
}

/// At the barrier: sends the parked clients that are idle to their new cores, and releases the others.
pub fn send_away(host: &mut impl Host) {
    for (client, to) in std::mem::take(&mut state_mut(host).parking).clients {
        match still_can_move(host, client).then(|| host.take_client(client.index, to)).flatten() {
            Some(moving) => RelocationDriver::send(host, to, RelocationMessage::Client(Box::new(moving))),
            None => host.resume_receiving(client.index),
        }
    }
}
