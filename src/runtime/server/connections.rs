//! The connections of one core, and what the turn loop must do with their sockets.

use std::os::fd::RawFd;

use super::slow_clients::has_stopped_reading;
use crate::base::client_ref::ClientRef;
use crate::base::consumers::Consumer;
use crate::base::index_set::IndexSet;
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::Core;
use crate::engine::memory::clients_limit_bytes;
use crate::persistence::aof::budget::queue_bytes_max;
use crate::runtime::net::connection::{Connection, InputRoom};

/// The range of [`waiting_input_max_bytes`].
const WAITING_INPUT_MIN_BYTES: usize = 16 << 10;
const WAITING_INPUT_MAX_BYTES: usize = 1 << 20;
/// A primary that is cut off drops the writes of a client that has closed. It sees that only after their last byte.
const CUT_OFF_INPUT_MAX_BYTES: usize = 16 << 20;
/// Up to this much output that waits for an earlier reply is checked against the limits only at the tick.
const UNCHECKED_PENDING_BYTES: usize = 64 * 1024;

/// Each client in `Core::clients` has a connection here, under the same index.
#[derive(Default)]
pub struct Connections {
    table: Vec<Option<Box<Connection>>>,
    /// Connections with output to send.
    pub dirty: Vec<u32>,
    /// Connections that the next tick must visit.
    watched: IndexSet,
    /// New connections, with their descriptors.
    pub added: Vec<(u32, RawFd)>,
    /// Connections to receive from again.
    pub resumed: Vec<u32>,
    /// Connections to stop receiving from for now.
    pub paused: Vec<u32>,
    /// The former indexes of Unix sockets that have gone to another core. The backend still waits for their end.
    pub moved_away: Vec<u32>,
    /// Clients whose `closing` is set.
    closing: Vec<u32>,
    /// Whether a client's `closing` has changed since `take_closable` was called.
    has_closing_changed: bool,
    /// No output leaves for clients, because some core has not begun the cut of a snapshot yet.
    pub is_output_held: bool,
}

impl Connections {
    /// All indexes are below this.
    pub fn indexes_end(&self) -> usize {
        self.table.len()
    }

    /// Lets the next tick visit a connection (`client_walk`).
    #[inline]
    pub fn watch(&mut self, index: u32) {
        self.watched.insert(index);
    }

    /// The indexes that were watched since the last call. Their clients may have gone.
    pub fn take_watched(&mut self) -> Vec<u32> {
        self.watched.take()
    }

    #[inline]
    pub fn get(&self, index: u32) -> Option<&Connection> {
        self.table.get(index as usize)?.as_deref()
    }

    #[inline]
    pub fn get_mut(&mut self, index: u32) -> Option<&mut Connection> {
        self.table.get_mut(index as usize)?.as_deref_mut()
    }

    /// The connection of a client that is known to exist.
    ///
    /// # Panics
    /// There is no client with this index.
    #[inline]
    pub fn at(&mut self, index: u32) -> &mut Connection {
        self.get_mut(index).expect("a client has a connection")
    }

    /// The connection of a client of any core. `None` if it is on another core, or has gone.
    #[inline]
    pub fn of(&mut self, core: &Core, client: ClientRef) -> Option<&mut Connection> {
        core.clients.get(client.index as usize).filter(|own| own.id == client.id && client.core == core.view.id)?;
        self.get_mut(client.index)
    }

    /// Adds the connection of a new client. The turn loop begins to receive from it.
    pub fn insert(&mut self, index: u32, mut connection: Connection) {
        if self.table.len() <= index as usize {
            self.table.resize_with(index as usize + 1, || None);
        }
        connection.receiving = true;
        self.added.push((index, connection.descriptor()));
        self.table[index as usize] = Some(Box::new(connection));
    }

    /// Removes and returns a connection if `is_done` is true for it.
    pub fn remove_if(&mut self, index: u32, is_done: impl FnOnce(&Connection) -> bool) -> Option<Box<Connection>> {
        self.table.get_mut(index as usize)?.take_if(|connection| is_done(connection))
    }

    /// Makes the end of the turn apply the output limits to a connection and send its output, if it has any.
    #[inline]
    pub fn mark_dirty(&mut self, index: u32) {
        let is_due = |found: &Connection| found.has_output() || found.pending.len_bytes() > UNCHECKED_PENDING_BYTES;
        if let Some(connection) = self.get_mut(index).filter(|found| !found.is_dirty && is_due(found)) {
            connection.is_dirty = true;
            self.dirty.push(index);
        }
    }

    /// Whether the next request of a client may begin.
    #[inline]
    pub fn may_run(&mut self, core: &Core, index: u32) -> bool {
        !self.at(index).is_waiting && core.clients[index as usize].closing.is_none()
    }

    /// Stops receiving from a client for which [`Connections::may_receive`] is false.
    pub fn pause_receiving(&mut self, core: &Core, index: u32) {
        if waiting_input_max_bytes(core, self.at(index)) < WAITING_INPUT_MAX_BYTES {
            self.at(index).slow_receives();
        }
        self.paused.push(index);
    }

    /// Whether the core may receive more from a client. It always does from one that may be blocked, as Redis does:
    /// it would not see the client leave otherwise. For one that does not read, see `needs::claim_input`.
    pub fn may_receive(&self, core: &Core, index: u32) -> bool {
        let is_full =
            |found: &Connection| found.is_waiting && found.input.len_bytes() > waiting_input_max_bytes(core, found);
        self.get(index).is_some_and(|found| {
            !is_full(found)
                || has_stopped_reading(&core.clients[index as usize], found)
                    && (!core.memory.work.is_short() || found.input.room == InputRoom::Granted)
                || core.clients[index as usize].may_be_blocked()
        })
    }

    /// Makes the end of the turn receive from a client again, if it has stopped.
    pub fn resume_receiving(&mut self, index: u32) {
        if self.get(index).is_some_and(|connection| !connection.receiving) {
            self.resumed.push(index);
        }
    }

    /// Handles a send that has moved `count` bytes.
    #[inline(always)]
    pub fn on_sent(&mut self, core: &mut Core, index: u32, count: usize) {
        let Some(bytes) = self.get_mut(index).map(|connection| connection.sent(count) as u64) else { return };
        let client = core.clients.note_activity(index).expect("a connection has a client");
        core.stats.sent_bytes += bytes;
        core.stats.writes_processed += 1;
        client.traffic.sent_bytes += bytes;
        if client.is_replica {
            core.stats.replication_sent_bytes += bytes;
        } else if !client.is_upstream {
            // Other nodes count as alive only while they send something.
            client.last_interaction = core.time.clock.monotonic();
        }
        self.mark_dirty(index);
    }

    /// Handles a send that found the socket full. It will be repeated.
    pub fn on_send_stalled(&mut self, index: u32) {
        self.get_mut(index).into_iter().for_each(Connection::send_stalled);
        self.mark_dirty(index);
    }

    /// Notes why a client must be closed. Returns false if it has a reason already. Only `AfterReply` is replaced,
    /// because the last replies can no longer leave then.
    pub fn mark_closing(&mut self, client: &mut Client, reason: CloseReason) -> bool {
        if !matches!(client.closing, None | Some(CloseReason::AfterReply)) {
            return false;
        }
        // The client must be in the list only once, because another client may have its index later.
        if client.closing.replace(reason).is_none() {
            self.closing.push(client.index);
        }
        self.has_closing_changed = true;
        true
    }

    /// Keeps the socket of a client open after its last reply, or ends that.
    pub fn set_lingering(&mut self, index: u32, lingers: bool) {
        self.has_closing_changed |= std::mem::replace(&mut self.at(index).is_lingering, lingers) && !lingers;
    }

    /// Whether [`Connections::take_closable`] has anything to look at.
    #[inline]
    pub fn has_closing(&self) -> bool {
        self.has_closing_changed || !self.closing.is_empty()
    }

    /// Returns the clients whose sockets must be shut down now. Those that wait for their last reply stay in the list.
    pub fn take_closable(&mut self, core: &Core) -> Vec<u32> {
        self.has_closing_changed = false;
        let is_closable = |index: &u32| {
            let client = core.clients.get(*index as usize).filter(|it| it.closing == Some(CloseReason::AfterReply));
            client.and(self.get(*index)).is_none_or(|own| own.is_drained() && !own.is_lingering || own.is_shut)
        };
        let closable;
        (closable, self.closing) = self.closing.iter().copied().partition(is_closable);
        closable
    }

    /// Whether the next turn has something to do with a socket.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.has_closing_changed
            || !self.dirty.is_empty() && !self.is_output_held
            || !self.resumed.is_empty()
            || !self.added.is_empty()
    }
}

/// The core receives no more from a client that waits and has so many bytes of input. All writers may wait for the files at
/// once, so they share a budget. The rest of an upload that waits for room stays in its socket.
fn waiting_input_max_bytes(core: &Core, connection: &Connection) -> usize {
    if connection.input.room == InputRoom::Awaited || core.stalls.lacks_room() || core.memory.work.screens_requests() {
        return WAITING_INPUT_MIN_BYTES;
    }
    let clients_count = core.clients.len() * core.view.active_cores;
    if core.view.cluster.is_cut_off {
        return cut_off_input_max_bytes(core, clients_count);
    }
    queue_bytes_max(&core.view.config, core.view.allowances(), clients_count)
        .clamp(WAITING_INPUT_MIN_BYTES, WAITING_INPUT_MAX_BYTES)
}

/// The share of each of `clients_count` clients while a primary is cut off. It stays well below the limits that close clients.
#[cold]
fn cut_off_input_max_bytes(core: &Core, clients_count: usize) -> usize {
    let config = &core.view.config;
    let allowance = core.view.allowances().bytes_of(Consumer::WriteQueues);
    let node_bytes = clients_limit_bytes(config).map_or(allowance, |limit| allowance.min(limit / 4));
    let share = node_bytes / clients_count.max(1) as u64;
    (share.min(config.client_query_buffer_limit / 2) as usize).clamp(WAITING_INPUT_MIN_BYTES, CUT_OFF_INPUT_MAX_BYTES)
}
