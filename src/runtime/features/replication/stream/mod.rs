//! The primary's stream on its way to the cores (core 0).
//!
//! Without TLS it is received in place, once a turn (`replication::chunks`).
//! `engine::primary_stream` finds the units in it. The bytes then become a block, which the log refers to. Each core gets
//! one batch that says where its commands begin in the block. All apply them at one place in the order, and send them back.
//! Core 0 runs its commands at once if it has all keys, or if the cores stand at the barrier. Under load, other cores do most
//! of the parsing (`indexing`).
//!
//! This file receives the bytes, `aside` keeps those that must wait, and `dealing` gives them to the cores.
//! `buffered` applies what has come during a full synchronisation, or compressed.

mod aside;
mod buffered;
mod dealing;

use aside::may_apply;
pub use aside::{
    apply_before_leading, apply_held_units, apply_if_due, apply_now, awaited_bytes, awaits_memory, outlasts_link,
    wants_barrier, wants_loan,
};
pub(super) use aside::{is_paused_by_client, lacks_room, try_apply_before_leading};
pub(super) use buffered::{begin_with, has_buffered_work, promotion_waits};
pub(super) use dealing::has_loan;
use dealing::{deal, hand_on};

use bytes::BytesMut;

use super::apply::{ApplyBatch, SpanningUnit, StreamGeneration};
use super::indexing::{self, Index, Job, Queue};
use super::lists::Lists;
use super::{ReplicationDriver, ReplicationMessage, primary, state, state_mut, step};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::cluster::machine::{Event as ClusterEvent, FailoverKind};
use crate::cluster::view::SlotOwners;
use crate::engine::primary_stream::Stream;
use crate::engine::replay::Routes;
use crate::replication::upstream::Halt;
use crate::runtime::features::host::Pending;
use crate::runtime::features::{Driver, FirstHost, Host, bus};
use crate::runtime::io::backend::RECEIVE_BUFFER_BYTES;

/// What has come of the stream, and has not gone to the cores.
#[derive(Default)]
pub(super) struct Dealer {
    /// What follows the bytes of `queue`.
    pub buffered: buffered::Buffered,
    /// What follows the bytes of `stream`.
    pub queue: Queue,
    stream: Stream,
    /// The next receive in place is for the queue.
    fills_queue: bool,
    routes: Option<Routes>,
    /// The routes while core 0 has borrowed all keys. Only without cluster mode.
    routes_with_loan: Option<Routes>,
    origin: StreamGeneration,
    /// The connection over which the stream has come. It may be gone.
    link: ClientRef,
    /// The commands of the next block that cores get in batches, and the first core that gets one: 0 or 1.
    lists: Lists,
    first_core: usize,
    /// How many bytes of the stream were put aside. They wait for the rest of this turn's input, for the loading of this
    /// node's own files, for a slow script of core 0, for the end of CLIENT PAUSE, or for the barrier.
    pub aside_bytes: usize,
    /// Those bytes begin with a flush or a unit for several cores, which waits for the barrier.
    awaits_barrier: bool,
    /// That unit does not wait for the end of CLIENT PAUSE, because this node has been asked to take over.
    overrides_pause: bool,
    /// The units of the next block that span the files of several cores, by where their commands begin.
    spanning: Vec<SpanningUnit>,
    /// The offset after the primary's order that this node take over.
    takeover_offset: Option<u64>,
}

impl Dealer {
    /// Whether this node has ever followed a primary. Until then no bytes wait here. Only valid between two commands.
    #[inline]
    pub fn has_had_stream(&self) -> bool {
        self.routes.is_some()
    }

    fn routes_mut(&mut self, has_loan: bool) -> &mut Option<Routes> {
        if has_loan { &mut self.routes_with_loan } else { &mut self.routes }
    }

    /// Puts all queued bytes aside, so that nothing waits for an index.
    fn empty_queue(&mut self) {
        while let Some((block, _)) = self.queue.pop(false) {
            self.stream.receive(&block);
            self.aside_bytes += block.len();
        }
    }
}

fn dealer(host: &mut impl Host) -> &mut Dealer {
    &mut state_mut(host).dealer
}

/// Whether a command of the stream is running. The dealer then lacks its routes and its stream, and must get no bytes.
fn is_dealing(host: &mut impl Host) -> bool {
    let has_loan = has_loan(host);
    dealer(host).routes_mut(has_loan).is_none()
}

/// A stream begins, or goes on, over the connection `link`. It replaces what was put aside of an earlier link.
pub(super) fn begin(host: &mut impl FirstHost, link: ClientRef) {
    discard(host);
    let (core, ReplicationDriver { dealer, .. }) = host.split_first();
    let (in_cluster, databases) = (core.view.config.cluster_enabled, u64::from(core.view.config.databases_count()));
    dealer.routes = Some(Routes { owners: core.view.owners.clone(), in_cluster, databases });
    dealer.routes_with_loan = (!in_cluster).then(|| Routes { owners: SlotOwners::all_first(), in_cluster, databases });
    dealer.stream = Stream::new(core.node().replication.stream_db);
    dealer.origin.term = core.node().replication.term;
    (dealer.link, dealer.takeover_offset, dealer.fills_queue) = (link, None, false);
    dealer.buffered.is_room_lent = false;
}

/// The link has ended. What was put aside stays. Otherwise only an incomplete unit is left, which comes again.
pub(super) fn cut_off(host: &mut impl FirstHost) {
    buffered::put_aside(host);
    buffered::discard(host);
    if dealer(host).aside_bytes > 0 { note_offsets(host) } else { discard(host) }
}

/// Drops everything that has come and has not gone to the cores.
pub(super) fn discard(host: &mut impl FirstHost) {
    buffered::discard(host);
    let (mut core, ReplicationDriver { dealer, .. }) = host.split_first();
    dealer.stream = Stream::new(dealer.stream.db());
    dealer.queue.clear();
    (dealer.aside_bytes, dealer.awaits_barrier, dealer.overrides_pause) = (0, false, false);
    core.node_mut().replication.upstream.iter_mut().for_each(|upstream| upstream.aside_bytes = 0);
}

/// The link to the primary is lost. Begins a forced failover if the stream has ended with the order for that. An order
/// that has more after it comes from a backlog, or from a primary that went on, and would lose writes.
pub(super) fn take_over_if_ordered(host: &mut impl FirstHost) {
    let end = host.node().replication.place_of_all();
    if dealer(host).takeover_offset.take() == Some(end) {
        tracing::info!("The master has shut down, and has asked this replica to take over.");
        if let Some(Err(refusal)) = bus::step_with(host, |machine, now| machine.fail_over(now, FailoverKind::Force)) {
            tracing::warn!("This node cannot take over: {refusal:?}");
        }
    }
}

/// Slots have changed their core. Everything that has not gone to a core yet goes to the new owners.
///
/// Call this on core 0 at the barrier, when no batch is in flight, right after `core.view.owners` has changed.
pub fn owners_changed(host: &mut impl Host) {
    let (core, ReplicationDriver { dealer, .. }) = host.split();
    dealer.queue.forget_indexes();
    if let Some(routes) = &mut dealer.routes {
        routes.owners = core.view.owners.clone();
        dealer.stream.rewind();
    }
}

/// The link to the primary, if it is the connection with this index.
fn link_at(host: &impl Host, index: u32) -> Option<ClientRef> {
    primary::following(host).client().filter(|client| client.index == index)
}

/// Lends memory for the next receive of a connection, if that is the link to the primary. It comes back with
/// [`input_in_place`]. Its capacity is not 0, and may be more or less than `wanted_bytes`.
pub fn lend_room(host: &mut impl Host, index: u32, wanted_bytes: usize) -> Option<BytesMut> {
    link_at(host, index)?;
    let dealer = dealer(host);
    if !dealer.buffered.inbox.is_bypassed() {
        return Some(dealer.buffered.lend_room());
    }
    dealer.fills_queue |= !dealer.queue.is_empty();
    Some(if dealer.fills_queue { dealer.queue.lend_room(wanted_bytes) } else { dealer.stream.lend_room(wanted_bytes) })
}

/// Takes back the memory of [`lend_room`], with the bytes that have come.
pub fn input_in_place(host: &mut impl Host, index: u32, room: BytesMut) {
    let Some(client) = link_at(host, index) else { return };
    let Some(host) = &mut host.require_first() else { return };
    if dealer(host).buffered.is_room_lent {
        return buffered::input_in_place(host, room);
    }
    let length = room.len();
    let is_busy = length >= indexing::INDEXED_BYTES_MIN && may_index(host);
    if !std::mem::replace(&mut dealer(host).fills_queue, is_busy) {
        dealer(host).stream.return_room(room);
        if length > 0 {
            deal_or_put_aside(host, client, length, false);
        }
        return;
    }
    let (db, cores_count, now_ms) = (dealer(host).stream.db(), host.core().view.owners.cores_count(), host.now_ms());
    dealer(host).queue.return_room(room);
    while dealer(host).queue.can_cut_block() {
        if let Some((core, job)) = dealer(host).queue.cut_block(db, cores_count, now_ms) {
            ReplicationDriver::send(host, core, ReplicationMessage::Index(Box::new(job)));
        }
    }
    deal_queued(host);
    pause_if_full(host);
}

/// Whether other cores should parse a stream that comes fast.
fn may_index(host: &impl Host) -> bool {
    host.core().view.owners.cores_count() >= indexing::CORES_MIN && may_hand_on(host)
}

/// Copies bytes that have come over a connection to a primary: with TLS, or together with the handshake.
pub fn input(host: &mut impl Host, index: u32, chunk: &[u8]) {
    let Some(client) = link_at(host, index) else { return };
    let Some(host) = &mut host.require_first() else { return };
    if dealer(host).buffered.inbox.is_bypassed() {
        take_copy(host, client, chunk)
    } else {
        buffered::input(host, chunk)
    }
}

fn take_copy(host: &mut impl FirstHost, client: ClientRef, chunk: &[u8]) {
    // Behind a full receive buffer more is likely to come in this turn, and fewer and larger batches cost less.
    let expects_more = chunk.len() >= RECEIVE_BUFFER_BYTES;
    let cores_count = host.core().view.owners.cores_count();
    if dealer(host).queue.is_empty() && !(expects_more && may_index(host)) {
        parse(host, client, chunk, expects_more);
        return;
    }
    let (mut rest, db, now_ms) = (chunk, dealer(host).stream.db(), host.now_ms());
    while !rest.is_empty() {
        if let Some((core, job)) = dealer(host).queue.push(&mut rest, db, cores_count, now_ms) {
            ReplicationDriver::send(host, core, ReplicationMessage::Index(Box::new(job)));
        }
    }
    dealer(host).queue.expect_more(expects_more);
    deal_queued(host);
    pause_if_full(host);
}

/// Makes the index of a block for core 0.
pub(super) fn index_block(host: &mut impl Host, mut job: Box<Job>) {
    let core = host.core();
    let (in_cluster, databases) = (core.view.config.cluster_enabled, u64::from(core.view.config.databases_count()));
    job.run(&Routes { owners: core.view.owners.clone(), in_cluster, databases });
    ReplicationDriver::send(host, CoreId::FIRST, ReplicationMessage::Indexed(job));
}

/// Deals what has waited for an index, or for more input in this turn or the one before. Returns true if anything is queued.
#[inline]
pub(super) fn poll(host: &mut impl FirstHost) -> bool {
    dealer(host).has_had_stream() && poll_now(host)
}

#[inline(never)]
fn poll_now(host: &mut impl FirstHost) -> bool {
    let is_buffered = has_buffered_work(host);
    if !dealer(host).buffered.inbox.is_empty() {
        buffered::apply_slice(host);
    }
    let is_queued = !dealer(host).queue.is_empty();
    if is_queued {
        let now_ms = host.now_ms();
        dealer(host).queue.give_up_overdue(now_ms);
        deal_queued(host);
        dealer(host).queue.expect_more(false);
        primary::resume_if_caught_up(host);
    }
    is_queued || is_buffered
}

fn deal_queued(host: &mut impl FirstHost) {
    let link = dealer(host).link;
    loop {
        let may_wait = may_hand_on(host);
        let Some((block, index)) = dealer(host).queue.pop(may_wait) else { return note_offsets(host) };
        let mut rest = &block[..];
        if let Some(Index { range, db, lists }) = index.filter(|index| !index.range.is_empty()) {
            if !parse(host, link, &block[..range.start], false) {
                return;
            }
            let stream = &dealer(host).stream;
            let is_right = stream.pending_bytes() == 0 && stream.db() == db && may_hand_on(host);
            rest = &block[if is_right { range.end } else { range.start }..];
            if is_right {
                hand_on(host, link, block.slice(range).into(), lists);
                pause_if_full(host);
            }
        }
        if !parse(host, link, rest, false) {
            return;
        }
    }
}

/// Whether writes can go to their cores in batches now, without a look at each.
fn may_hand_on(host: &impl Host) -> bool {
    let core = host.core();
    may_apply(host)
        && !state(host).dealer.awaits_barrier
        && core.view.are_slots_spread()
        && !(core.key_users.is_borrowing()
            || core.running.is_at_barrier()
            || needs_one_core(host)
            || core.view.disk.refusal.is_some())
}

/// Monitors must see the commands in their order, and clients that are blocked on several cores each change.
fn needs_one_core(host: &impl Host) -> bool {
    !host.core().clients.monitors().is_empty() || host.has_pending(Pending::TiedSlots)
}

fn pause_if_full(host: &mut impl FirstHost) {
    if dealer(host).queue.is_full() || primary::following(host).applying.is_full(0) || primary::has_full_buffer(host) {
        primary::pause(host);
    }
}

/// Parses and deals bytes of the stream, or puts them aside. Returns false if the stream has ended with an error.
fn parse(host: &mut impl FirstHost, client: ClientRef, chunk: &[u8], expects_more: bool) -> bool {
    let mut rest = chunk;
    while !rest.is_empty() {
        let room_bytes = dealer(host).stream.room_bytes();
        let fills_chunk = (1..=rest.len()).contains(&room_bytes);
        let (now, later) = rest.split_at(if fills_chunk { room_bytes } else { rest.len() });
        dealer(host).stream.receive(now);
        rest = later;
        if !deal_or_put_aside(host, client, now.len(), expects_more && !fills_chunk) {
            return false;
        }
    }
    true
}

/// Deals the stream, which has just got `new_bytes`, unless it must wait. Returns false if it has ended with an error.
fn deal_or_put_aside(host: &mut impl FirstHost, client: ClientRef, new_bytes: usize, expects_more: bool) -> bool {
    dealer(host).aside_bytes += new_bytes;
    if may_apply(host) && !dealer(host).awaits_barrier {
        return expects_more || deal(host, client, true);
    }
    // Receiving goes on, because what has been received is there if the primary fails.
    let aside_bytes = dealer(host).aside_bytes;
    note_offsets(host);
    if host.core().view.disk.loading
        || primary::following(host).applying.is_full(aside_bytes)
        || primary::has_full_buffer(host)
    {
        primary::pause(host);
    }
    true
}

/// A core has applied a batch.
pub(super) fn batch_applied(host: &mut impl FirstHost, batch: ApplyBatch) {
    state_mut(host).machines.following.applying.applied(batch.ticket);
    primary::resume_if_caught_up(host);
    note_offsets(host);
}

/// A command of this stream has failed on some core. Only the first failure of a stream counts.
#[cold]
pub(super) fn fail(host: &mut impl FirstHost, origin: StreamGeneration, halt: Halt) {
    let current = &mut dealer(host).origin;
    if origin.failures_count != current.failures_count {
        return;
    }
    current.failures_count += 1;
    let core = host.core_mut();
    core.log.settle_spanning(&core.view);
    discard(host);
    step(host, |machines, cx| machines.following.halt(cx, origin.term, halt));
    if host.node().replication.upstream.is_some() {
        bus::step(host, ClusterEvent::DataDiverged);
    }
}

/// Brings the books up to date.
fn note_offsets(host: &mut impl FirstHost) {
    let (mut core, own) = host.split_first::<ReplicationDriver>();
    let books = &mut core.node_mut().replication;
    let place = own.machines.following.applying.place(books.place_of_all());
    if let Some(upstream) = &mut books.upstream {
        let buffered_bytes = own.dealer.buffered.inbox.buffer().len_bytes();
        upstream.applied = place;
        upstream.aside_bytes = (own.dealer.aside_bytes + own.dealer.queue.len_bytes()) as u64 + buffered_bytes;
    }
}
