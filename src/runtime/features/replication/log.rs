//! From the journals of the cores to the log, and from the log to the connections of replicas.
//!
//! At the end of a turn each core sends core 0 what its journal has, in whole units. Core 0 puts that in one order
//! (`replication::intake`), and gives the connections of replicas as much of the log as their sockets take.

use slab::Slab;

use super::{ReplicationDriver, ReplicationMessage, step, stream};
use crate::base::client_ref::ClientRef;
use crate::base::clock::UnixMillis;
use crate::base::core_id::CoreId;
use crate::config::OutputLimit;
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::Core;
use crate::engine::journal::JournalReader;
use crate::persistence::aof::orders::SwitchKind;
use crate::replication::machine::{self, Outputs};
use crate::replication::replicas::{Replica, ReplicaState};
use crate::runtime::features::aof::recording;
use crate::runtime::features::{Tell, snapshots};
use crate::runtime::net::connection::Connection;
use crate::runtime::process::allocator::Uncounted;
use crate::runtime::server::{CoreServer, output};

/// Gives the log what this core has recorded since the last time.
#[inline]
pub fn feed(requests: &mut CoreServer) {
    if requests.core.journal.has_unfed() {
        feed_now(requests);
    }
}

fn feed_now(requests: &mut CoreServer) {
    let Core { journal, node, .. } = &mut requests.core;
    match node {
        Some(node) => node.replication.intake.put(&mut node.replication.log, 0, journal.feed()),
        None => {
            let bytes = Uncounted::from(journal.feed().to_vec());
            ReplicationDriver::tell(requests, CoreId::FIRST, ReplicationMessage::Feed(bytes));
        }
    }
}

/// Gives the log bytes that are in no journal, behind what this core has changed before.
pub fn feed_beside(requests: &mut CoreServer, bytes: Vec<u8>) {
    if requests.core.replication.feeds {
        feed(requests);
        ReplicationDriver::tell(requests, CoreId::FIRST, ReplicationMessage::Feed(Uncounted::from(bytes)));
    }
}

/// This core is about to load a snapshot as a primary. Replicas may go on from its place, so they need everything that is
/// recorded from now on. That place is known later, and nobody reads the log before.
pub fn keep_from_start(requests: &mut CoreServer) {
    let core = &mut requests.core;
    core.node.iter_mut().for_each(|node| node.replication.log.keep());
    core.replication.feeds = true;
    core.set_journal(JournalReader::Log, true);
}

/// This core has removed all its keys, and other cores have keys too.
pub fn core_flushed(requests: &mut CoreServer) {
    // It may have been within a transaction of the primary.
    requests.core.journal.break_unit();
    if requests.core.journal.is_for(JournalReader::File) {
        recording::switch_file(requests, SwitchKind::Flush);
    }
    feed(requests);
    // The primary's stream has its flushes already.
    if !requests.core.replication.role.is_replica() {
        let term = requests.core.replication.term;
        ReplicationDriver::tell(requests, CoreId::FIRST, ReplicationMessage::FlushPassed { term });
    }
}

pub(super) fn fed(requests: &mut CoreServer, from: CoreId, bytes: &[u8]) {
    let books = &mut requests.core.node().replication;
    books.intake.put(&mut books.log, from.index(), bytes);
}

pub(super) fn flush_passed(requests: &mut CoreServer, core: CoreId, term: u64) {
    let books = &mut requests.core.node().replication;
    if books.term == term {
        let is_said = books.feeds_log();
        return books.intake.pass_flush(&mut books.log, core.index(), is_said);
    }
    // This node has changed its role since, so no log has the flush.
    stream::apply_now(requests);
    step(requests, |machines, cx| machines.following.begin_anew(cx));
}

/// Gives the replicas what is new in the log, as far as they take it.
#[inline]
pub(super) fn feed_replicas(requests: &mut CoreServer) {
    let Some(node) = &requests.core.node else { return };
    if !node.replication.replicas.list.is_empty() || node.replication.log.is_kept() {
        feed_replicas_now(requests);
    }
}

fn feed_replicas_now(requests: &mut CoreServer) {
    let ahead_bytes = snapshots::ahead_of_replicas_bytes(requests);
    let Core { node: Some(node), clients, config, clock, .. } = &mut requests.core else { return };
    let limit = config.client_output_buffer_limit.replica;
    // The log is kept for the size of the backlog whatever replicas do, so a lower limit would save nothing.
    let hard_bytes = if limit.hard_bytes > 0 { limit.hard_bytes.max(config.repl_backlog_size) } else { 0 };
    let mut outputs = ReplicaOutputs {
        connections: &mut requests.connections,
        dirty: &mut requests.dirty,
        clients,
        limit: OutputLimit { hard_bytes, ..limit },
        now: clock.unix(),
        ahead_bytes,
        overrun: Vec::new(),
    };
    machine::feed(&mut node.replication, config.repl_backlog_size, &mut outputs);
    for index in outputs.overrun {
        let client = &requests.core.clients[index as usize];
        tracing::warn!("Client id={} addr={} closed for overcoming of output buffer limits.", client.id, client.peer);
        requests.core.stats.client_output_limit_disconnections += 1;
        requests.close(index, CloseReason::OutputLimit);
    }
}

struct ReplicaOutputs<'a> {
    connections: &'a mut [Option<Box<Connection>>],
    dirty: &'a mut Vec<u32>,
    clients: &'a mut Slab<Client>,
    limit: OutputLimit,
    now: UnixMillis,
    /// What waits for the replicas that receive a snapshot, beside the log.
    ahead_bytes: u64,
    /// The replicas that have exceeded the limit.
    overrun: Vec<u32>,
}

impl Outputs for ReplicaOutputs<'_> {
    fn unsent_bytes(&self, replica: ClientRef) -> Option<usize> {
        self.clients.get(replica.index as usize).filter(|client| client.closing.is_none())?;
        Some(self.connections.get(replica.index as usize)?.as_ref()?.output_bytes())
    }

    fn push(&mut self, replica: ClientRef, bytes: &[u8]) {
        let Some(connection) = &mut self.connections[replica.index as usize] else { return };
        connection.push(bytes);
        if !std::mem::replace(&mut connection.is_dirty, true) {
            self.dirty.push(replica.index);
        }
    }

    fn note_waiting(&mut self, replica: &Replica, bytes: u64) {
        let (index, ahead_bytes) = (replica.client.index, self.ahead_bytes);
        let bytes = bytes + if replica.state == ReplicaState::Receives { ahead_bytes } else { 0 };
        if output::is_over(&self.limit, bytes, self.now, &mut self.clients[index as usize].output_soft_since) {
            self.overrun.push(index);
        }
    }
}
