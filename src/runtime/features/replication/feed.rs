//! From the journals of the cores to the log, and from the log to the connections of replicas.
//!
//! Core 0's journal has the units of all cores in one order (`engine::write_log::journal`). The log keeps slices of it. Core 0 gives
//! the connections of replicas as much of that as their sockets take.

use slab::Slab;

use super::sending::Sending;
use super::{ReplicationDriver, ReplicationMessage, state, state_mut, step, stream, throttle, waits};
use crate::base::client_ref::ClientRef;
use crate::base::clock::MonotonicMillis;
use crate::base::core_id::{CoreId, CoreSet};
use crate::config::{Config, OutputLimit};
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::Core;
use crate::engine::write_log::journal::{JournalReader, Route};
use crate::persistence::aof::orders::SwitchKind;
use crate::persistence::snapshots::saving::SaveFor;
use crate::replication::link_share::StreamProgress;
use crate::replication::log::Piece;
use crate::replication::machine::{self, Outputs, Waiting};
use crate::replication::replicas::Replica;
use crate::runtime::features::aof::writer;
use crate::runtime::features::host::ClientOutputs;
use crate::runtime::features::{Driver, FirstHost, Host, snapshots};

/// Gives the log what this core has recorded since the last time. This ends its batch of writes.
#[inline]
pub fn flush_journal(host: &mut impl Host) {
    if host.core().log.journal.has_unfed() {
        feed_log(host);
    }
    if host.core().log.has_open_batch() {
        waits::end_batch(host);
    }
}

/// Gives the log what core 0's journal has for it.
pub fn feed_log(host: &mut impl Host) {
    let Core { node: Some(node), log, .. } = host.core_mut() else { return };
    let journal = &mut log.journal;
    let (books, is_merged) = (&mut node.replication, journal.ordering.route() != Route::Direct);
    journal.feed(|units| match is_merged {
        // Nothing that follows a flush is recorded before the log has that flush.
        true => books.intake.put_stream(&mut books.log, CoreId::FIRST.index(), units),
        false => books.intake.put(&mut books.log, CoreId::FIRST.index(), units),
    });
}

/// Gives the log commands that are in no file and need no database, at this core's place in the order.
pub fn append(host: &mut impl Host, bytes: Vec<u8>) {
    if host.core().view.replication.feeds {
        throttle::count_published(host, bytes.len());
        match host.core().log.journal.ordering.route() {
            Route::Direct => host.on_first(|host| append_now(host, &bytes)),
            Route::LogMerged | Route::AllMerged => host.core_mut().log.journal.record_for_merged_log(&bytes),
        }
    }
}

/// Like [`append`], at the present end of the log (core 0).
pub fn append_now(host: &mut impl FirstHost, bytes: &[u8]) {
    if host.core().view.replication.feeds {
        flush_journal(host);
        let books = &mut host.node_mut().replication;
        books.intake.put(&mut books.log, CoreId::FIRST.index(), bytes);
    }
}

/// This core is about to load a snapshot as a primary. Replicas may go on from its place, so they need everything that is
/// recorded from now on. That place is known later, and nobody reads the log before.
pub fn keep_from_start(host: &mut impl Host) {
    let core = host.core_mut();
    core.node.iter_mut().for_each(|node| node.replication.log.keep());
    core.view.begin_feeding();
    core.set_journal(JournalReader::Log, true);
}

/// This core has removed all its keys, or those of the database `db`, and other cores have keys too.
/// It speaks for the `resting` cores too, which have no keys.
pub fn core_flushed(host: &mut impl Host, db: Option<u16>, resting: CoreSet) {
    // It may have been within a transaction of the primary.
    host.core_mut().log.journal.break_unit();
    if db.is_none() && host.core().log.journal.is_for(JournalReader::File) {
        writer::switch_file(host, SwitchKind::Flush);
    }
    flush_journal(host);
    // The primary's stream has its flushes already.
    if !host.core().view.replication.role.is_replica() {
        let term = host.core().view.replication.term;
        ReplicationDriver::send_in_order(host, CoreId::FIRST, ReplicationMessage::FlushPassed { term, db, resting });
    }
}

pub(super) fn flush_passed(host: &mut impl FirstHost, cores: CoreSet, term: u64, db: Option<u16>) {
    let books = &mut host.node_mut().replication;
    if books.term == term {
        let is_said = books.feeds_log();
        cores.iter().for_each(|core| books.intake.pass_flush(&mut books.log, core.index(), db, is_said));
        // The flush may select a database.
        return host.core_mut().log.journal.restart();
    }
    // This node has changed its role since, so no log has the flush.
    stream::apply_now(host);
    step(host, |machines, cx| machines.following.begin_anew(cx));
}

/// Gives the replicas what is new in the log, as far as they take it. The append-only file has had this turn.
#[inline]
pub(super) fn send_to_replicas(host: &mut impl FirstHost) {
    let books = &host.node().replication;
    if (!books.replicas.list.is_empty() || books.log.is_kept() || throttle::is_on(host))
        && !(machine::are_fed(books) && state(host).fed_version == host.core().view.version())
    {
        send_to_replicas_now(host);
    }
}

/// Whether the log has more for a replica than its connection has got.
#[inline]
pub(super) fn has_unsent_log(host: &impl Host) -> bool {
    host.core().node.as_ref().map(|node| &node.replication).is_some_and(|state| {
        state.replicas.list.iter().any(|replica| replica.reads_log() && replica.place < state.log.end())
    })
}

#[inline(never)]
fn send_to_replicas_now(host: &mut impl FirstHost) {
    state_mut(host).fed_version = host.core().view.version();
    let ahead_bytes = snapshots::ahead_of_replicas_bytes(host);
    let mut sending = std::mem::take(&mut state_mut(host).transfers.sending);
    let (core, connections) = host.outputs();
    let Core { node: Some(node), clients, view, time, .. } = core else { return };
    let clock = &time.clock;
    let config = &view.config;
    let mut outputs = ReplicaOutputs {
        connections,
        clients,
        config,
        sending: &mut sending,
        now: clock.monotonic(),
        ahead_bytes,
        overrun: Vec::new(),
        unfit: Vec::new(),
    };
    let has_limit_changed = machine::feed(&mut node.replication, config, clock.monotonic(), &mut outputs);
    let limits = node.replication.replicas.write_limit.current;
    let (overrun, unfit) = outputs.into_closed();
    state_mut(host).transfers.sending = sending;
    if has_limit_changed {
        ReplicationDriver::send_to_all(host, || ReplicationMessage::LimitWrites(limits));
        if limits.lowest().is_some()
            && matches!(snapshots::current(host), Some(SaveFor::Replicas | SaveFor::ReplicasFile))
        {
            ReplicationDriver::send_to_all(host, || ReplicationMessage::HurrySnapshot);
        }
    }
    for index in unfit.into_iter().filter(|index| !overrun.contains(index)) {
        host.close(index, CloseReason::Killed);
    }
    for index in overrun {
        let client = &host.core().clients[index as usize];
        tracing::warn!("Client id={} addr={} closed for overcoming of output buffer limits.", client.id, client.peer);
        let client_id = client.id;
        step(host, |machines, cx| machines.serving.overflowed(cx, client_id));
        host.core_mut().stats.client_output_limit_disconnections += 1;
        host.close(index, CloseReason::OutputLimit);
    }
}

struct ReplicaOutputs<'a, C> {
    connections: C,
    clients: &'a mut Slab<Client>,
    config: &'a Config,
    sending: &'a mut Sending,
    now: MonotonicMillis,
    /// What waits for the replicas that receive a snapshot, beside the log.
    ahead_bytes: u64,
    /// The replicas that have exceeded the limit.
    overrun: Vec<u32>,
    /// The replicas that cannot apply their next command.
    unfit: Vec<u32>,
}

impl<C> ReplicaOutputs<'_, C> {
    fn into_closed(self) -> (Vec<u32>, Vec<u32>) {
        (self.overrun, self.unfit)
    }
}

impl<C: ClientOutputs> Outputs for ReplicaOutputs<'_, C> {
    fn unsent_bytes(&self, replica: ClientRef) -> Option<usize> {
        self.clients.get(replica.index as usize).filter(|client| client.closing.is_none())?;
        self.connections.unsent_bytes(replica.index)
    }

    fn socket_bytes(&self, replica: ClientRef) -> usize {
        self.connections.socket_bytes(replica.index)
    }

    fn snapshot_bytes(&self) -> u64 {
        self.ahead_bytes
    }

    fn push(&mut self, replica: &Replica, piece: Piece<'_>) {
        match piece {
            piece if replica.facts.channel.is_compressed => self.sending.encoder(replica.client.id).push(&piece),
            Piece::Borrowed(bytes) => self.connections.write(replica.client.index, bytes),
            Piece::Shared(block) => self.connections.write_shared(replica.client.index, block.into_bytes()),
        }
    }

    fn close(&mut self, replica: ClientRef) {
        self.unfit.push(replica.index);
    }

    fn note_waiting(&mut self, replica: &Replica, waiting: Waiting) {
        let (index, bytes) = (replica.client.index, waiting.bytes());
        if replica.facts.channel.is_compressed && replica.reads_log() {
            let frames = self.sending.encoder(replica.client.id).take();
            if !frames.is_empty() {
                self.connections.write(index, &frames);
            }
        }
        if let Some(channel) = replica.sync.channel.filter(|_| replica.reads_log()) {
            let sent = waiting.offset.saturating_sub(waiting.stream_bytes);
            self.sending.note_stream(channel.client.id, StreamProgress { written: waiting.offset, sent });
        }
        // If the node is killed between two sends, clients then have no reply to a write that the replica lacks.
        self.connections.send_first(index);
        let own_bytes = self.connections.unsent_bytes(index).unwrap_or(0);
        self.clients[index as usize].traffic.shared_output_bytes = (bytes as usize).saturating_sub(own_bytes);
        let limit = machine::output_limit(self.config);
        let soft_bytes = if replica.is_spared_soft_limit(self.config, self.now) { 0 } else { limit.soft_bytes };
        let limit = OutputLimit { soft_bytes, ..limit };
        if limit.is_exceeded(bytes, self.now, &mut self.clients[index as usize].output_soft_since) {
            self.overrun.push(index);
        }
    }
}
