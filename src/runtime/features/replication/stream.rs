//! The primary's stream on its way to the cores (core 0).
//!
//! `engine::primary_stream` finds the units in it. The bytes then become a block, which the log refers to. Each core gets
//! one batch that says where its commands begin in the block. All apply them at one place in the order, and send them back.
//! Core 0 runs its commands at once if it has all keys, or if the cores stand at the barrier. Under load, other cores do most
//! of the parsing (`indexing`).
//!
//! A unit with keys of several cores waits for the barrier. In a cluster each of its commands has one slot, and the cores
//! apply their parts there. With append-only files the slots first move to core 0, so that one file gets the unit.
//! Without cluster mode core 0 applies it, and all that has come behind it, with the keys on loan.
//!
//! Bytes that must wait outlast their link, because the primary may have failed. They are applied when their wait ends or
//! before this node leads, unless a new link or a full synchronisation replaces them first.

use super::apply::{self, ApplyBatch, Origin};
use super::indexing::{self, Index, Job, Queue};
use super::lists::{List, Lists};
use super::{ReplicationDriver, ReplicationMessage, cluster, primary, state, state_mut, step};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::cluster::machine::FailoverKind;
use crate::cluster::view::SlotOwners;
use crate::engine::client::{Caller, CloseReason};
use crate::engine::execute::Call;
use crate::engine::primary_stream::{Action, Item, Stream};
use crate::engine::replay::{Destination, Routes};
use crate::engine::table::table;
use crate::engine::{flush, monitor};
use crate::replication::log::{Block, Piece};
use crate::replication::upstream::Halt;
use crate::resp::{Args, ReplyBuffer, write_request};
use crate::runtime::features::events::{Condition, NodeEvent, emit_on_first};
use crate::runtime::features::host::Pending;
use crate::runtime::features::{Driver, FirstHost, Host, bus};
use crate::runtime::io::backend::RECEIVE_BUFFER_BYTES;

/// A command or transaction of the primary may be so large, even if `client-query-buffer-limit` is lower.
const UNIT_BYTES_MAX: u64 = 2 << 30;
/// A unit of several cores waits so long for its slots. Their move may itself wait for the stream, as during a migration.
const SLOTS_WAIT_MAX_MS: u64 = 2000;
/// After a wait in vain, no unit waits for so long.
const SLOTS_WAIT_PAUSE_MS: u64 = 30_000;

/// What has come of the stream, and has not gone to the cores.
#[derive(Default)]
pub(super) struct Dealer {
    /// What follows the bytes of `stream`.
    queue: Queue,
    stream: Stream,
    routes: Option<Routes>,
    /// The routes while core 0 has borrowed all keys. Only without cluster mode.
    routes_with_loan: Option<Routes>,
    origin: Origin,
    /// The connection over which the stream has come. It may be gone.
    link: ClientRef,
    /// The commands of the next block that cores get in batches, and the first core that gets one: 0 or 1.
    lists: Lists,
    first_core: usize,
    /// How many bytes of the stream were put aside. They wait for the rest of this turn's input, for the loading of this
    /// node's own files, for a slow script of core 0, for the end of CLIENT PAUSE, or for the barrier.
    aside_bytes: usize,
    /// Those bytes begin with a flush or a unit for several cores, which waits for the barrier.
    awaits_barrier: bool,
    /// That unit does not wait for the end of CLIENT PAUSE, because this node has been asked to take over.
    overrides_pause: bool,
    /// Until this time in monotonic milliseconds, such a unit waits for all slots to move to core 0.
    awaits_slots_until_ms: Option<u64>,
    /// The offset after the primary's order that this node take over.
    takeover_offset: Option<u64>,
}

impl Dealer {
    fn routes_mut(&mut self, has_loan: bool) -> &mut Option<Routes> {
        if has_loan { &mut self.routes_with_loan } else { &mut self.routes }
    }

    /// Whether queued bytes must be dealt without waiting for any event.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.queue.has_work()
    }

    /// Whether queued bytes may be waiting for an index, which they do only for a short time.
    #[inline]
    pub fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Puts all queued bytes aside, so that nothing waits for an index.
    fn empty_queue(&mut self) {
        while let Some((block, _)) = self.queue.pop(false) {
            self.stream.receive(&block);
            self.aside_bytes += block.len();
        }
    }

    #[inline]
    pub fn aside_bytes(&self) -> usize {
        self.aside_bytes
    }
}

/// What the units of the stream may wait for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MayAwait {
    Nothing,
    Slots,
    SlotsAndBarrier,
}

fn dealer(host: &mut impl Host) -> &mut Dealer {
    &mut state_mut(host).dealer
}

/// A stream begins, or goes on, over the connection `link`. It replaces what was put aside of an earlier link.
pub(super) fn begin(host: &mut impl FirstHost, link: ClientRef) {
    discard(host);
    let (core, ReplicationDriver { dealer, .. }) = host.split_first();
    let (in_cluster, databases) = (core.config.cluster_enabled, u64::from(core.config.databases_count()));
    dealer.routes = Some(Routes { owners: core.owners.clone(), in_cluster, databases });
    dealer.routes_with_loan = (!in_cluster).then(|| Routes { owners: SlotOwners::all_first(), in_cluster, databases });
    dealer.stream = Stream::new(core.node().replication.stream_db);
    dealer.origin.term = core.node().replication.term;
    (dealer.link, dealer.takeover_offset) = (link, None);
}

/// The link has ended. What was put aside stays. Otherwise only an incomplete unit is left, which comes again.
pub(super) fn cut_off(host: &mut impl FirstHost) {
    dealer(host).empty_queue();
    if dealer(host).aside_bytes > 0 { note_offsets(host) } else { discard(host) }
}

/// Drops everything that has come and has not gone to the cores.
pub(super) fn discard(host: &mut impl FirstHost) {
    let (mut core, ReplicationDriver { dealer, .. }) = host.split_first();
    dealer.stream = Stream::new(dealer.stream.db());
    while dealer.queue.pop(false).is_some() {}
    (dealer.aside_bytes, dealer.awaits_barrier, dealer.overrides_pause) = (0, false, false);
    core.node_mut().replication.upstream.iter_mut().for_each(|upstream| upstream.aside_bytes = 0);
}

/// The link to the primary is lost. Begins a forced failover if the stream has ended with the order for that. An order
/// that has more after it comes from a backlog, or from a primary that went on, and would lose writes.
pub(super) fn take_over_if_ordered(host: &mut impl FirstHost) {
    let end = host.node().replication.place_of_all();
    if dealer(host).takeover_offset.take() == Some(end) {
        tracing::info!("The master has shut down, and has asked this replica to take over.");
        if let Some(Err(refusal)) = bus::step(host, |machine, now| machine.fail_over(now, FailoverKind::Force)) {
            tracing::warn!("This node cannot take over: {refusal:?}");
        }
    }
}

/// Slots have changed their core. Everything that has not gone to a core yet goes to the new owners.
///
/// Call this on core 0 at the barrier, when no batch is in flight, right after `Core::owners` has changed.
pub fn owners_changed(host: &mut impl Host) {
    let (core, ReplicationDriver { dealer, .. }) = host.split();
    dealer.awaits_slots_until_ms = None;
    dealer.queue.forget_indexes();
    if let Some(routes) = &mut dealer.routes {
        routes.owners = core.owners.clone();
        dealer.stream.rewind();
    }
}

/// Bytes have come over a connection to a primary.
pub fn input(host: &mut impl Host, index: u32, chunk: &[u8]) {
    let Some(client) = primary::following(host).client().filter(|client| client.index == index) else { return };
    let Some(host) = &mut host.require_first() else { return };
    // Behind a full receive buffer more is likely to come in this turn, and fewer and larger batches cost less.
    let expects_more = chunk.len() >= RECEIVE_BUFFER_BYTES;
    let cores_count = host.core().owners.cores_count();
    if dealer(host).queue.is_empty() && !(expects_more && cores_count >= indexing::CORES_MIN && may_hand_on(host)) {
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
}

/// Makes the index of a block for core 0.
pub(super) fn index_block(host: &mut impl Host, mut job: Box<Job>) {
    let core = host.core();
    let (in_cluster, databases) = (core.config.cluster_enabled, u64::from(core.config.databases_count()));
    job.run(&Routes { owners: core.owners.clone(), in_cluster, databases });
    ReplicationDriver::send(host, CoreId::FIRST, ReplicationMessage::Indexed(job));
}

/// Takes the index of a block. [`poll`] uses it.
pub(super) fn block_indexed(host: &mut impl Host, job: Job) {
    dealer(host).queue.finish(job);
}

/// Deals what has waited for an index, or for more input in this turn or the one before. Returns true if anything is queued.
#[inline]
pub(super) fn poll(host: &mut impl FirstHost) -> bool {
    let is_queued = !dealer(host).queue.is_empty();
    if is_queued {
        let now_ms = host.now_ms();
        dealer(host).queue.give_up_overdue(now_ms);
        deal_queued(host);
        dealer(host).queue.expect_more(false);
    }
    is_queued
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
        && core.are_slots_spread()
        && !(core.is_borrowing() || core.pause.is_at_barrier || needs_one_core(host) || core.disk.refusal.is_some())
}

/// Monitors must see the commands in their order, and clients that are blocked on several cores each change.
fn needs_one_core(host: &impl Host) -> bool {
    !host.core().monitors.is_empty() || host.has_pending(Pending::TiedSlots)
}

fn pause_if_full(host: &mut impl FirstHost) {
    if primary::following(host).applying.is_full(0) || primary::has_full_buffer(host) {
        primary::pause(host);
    }
}

/// Parses and deals bytes of the stream, or puts them aside. Returns false if the stream has ended with an error.
fn parse(host: &mut impl FirstHost, client: ClientRef, chunk: &[u8], expects_more: bool) -> bool {
    let mut rest = chunk;
    while !rest.is_empty() {
        let may_deal = may_apply(host) && !dealer(host).awaits_barrier;
        let room_bytes = dealer(host).stream.room_bytes();
        let fills_block = may_deal && (1..=rest.len()).contains(&room_bytes);
        let (now, later) = rest.split_at(if fills_block { room_bytes } else { rest.len() });
        dealer(host).stream.receive(now);
        dealer(host).aside_bytes += now.len();
        rest = later;
        if !may_deal {
            // Receiving goes on, because what has been received is there if the primary fails.
            let aside_bytes = dealer(host).aside_bytes;
            note_offsets(host);
            if host.core().disk.loading || primary::following(host).applying.is_full(aside_bytes) {
                primary::pause(host);
            }
        } else if (fills_block || !expects_more) && !deal(host, client, MayAwait::SlotsAndBarrier) {
            return false;
        }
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
pub(super) fn fail(host: &mut impl FirstHost, origin: Origin, halt: Halt) {
    let current = &mut dealer(host).origin;
    if origin.failures_count != current.failures_count {
        return;
    }
    current.failures_count += 1;
    discard(host);
    step(host, |machines, cx| machines.following.halt(cx, origin.term, halt));
    if host.node().replication.upstream.is_some() {
        bus::step(host, |machine, _| machine.note_diverged_data());
    }
}

// ---- what was put aside ----------------------------------------------------------------------------------------------

/// Applies what was put aside, if it need not wait any more. Returns true then. This must precede the requests of
/// clients, so that a promotion keeps all that has been received.
#[inline]
pub fn apply_if_due(host: &mut impl Host) -> bool {
    let dealer = dealer(host);
    let is_due = dealer.aside_bytes > 0 && !dealer.awaits_barrier && may_apply(host);
    if is_due {
        host.on_first(|host| deal_put_aside(host, MayAwait::SlotsAndBarrier));
    }
    is_due
}

/// Applies what waits for the barrier. Either all cores stand at the barrier, or a slow script of this core has
/// ended. The next script might begin before the barrier does, and the one after that too.
pub fn apply_held_units(host: &mut impl Host) {
    if dealer(host).aside_bytes > 0
        && may_apply(host)
        && let Some(host) = &mut host.require_first()
    {
        deal_put_aside(host, MayAwait::Slots);
        primary::resume_if_caught_up(host);
    }
}

/// Applies what was put aside although a script may stand still. Nothing more comes over this link, or this node is about
/// to end. What needs a loan stays aside, so the end of a link and REPLICAOF wait for that.
///
/// During CLIENT PAUSE nothing is applied.
pub fn apply_now(host: &mut impl Host) {
    if !is_paused_by_client(host) {
        apply_before_leading(host);
    }
}

/// Like [`apply_now`], also during CLIENT PAUSE. This node is about to become a primary, so the writes would not come
/// again.
pub fn apply_before_leading(host: &mut impl Host) {
    if !host.core().disk.loading
        && let Some(host) = &mut host.first()
    {
        apply::run_own(host);
        dealer(host).empty_queue();
        deal_put_aside(host, MayAwait::Nothing);
    }
}

/// Like [`apply_before_leading`], for a caller without a loan. Returns false if the rest waits for the keys of other
/// cores, which have been asked for. Call it again then.
pub(super) fn try_apply_before_leading(host: &mut impl Host) -> bool {
    apply_before_leading(host);
    let lacks_keys = dealer(host).awaits_barrier && !host.core().is_busy() && !host.core().disk.loading;
    dealer(host).overrides_pause = lacks_keys;
    !lacks_keys
}

/// Whether a flush or a unit of several cores waits only for the barrier. In a cluster, a slow script of another core is no
/// obstacle: that core serves nobody until the script has ended, and flushes first then.
#[inline]
pub fn wants_barrier(host: &impl Host) -> bool {
    state(host).dealer.awaits_barrier
        && may_apply(host)
        && !awaits_slots(host)
        && (host.core().cluster.enabled || !host.core().is_busy())
}

/// Whether the stream waits only for the keys of the other cores.
#[inline]
pub fn wants_loan(host: &impl Host) -> bool {
    wants_barrier(host) && !host.core().cluster.enabled && !host.core().pause.is_at_barrier
}

/// Whether this is the connection to the primary, and what was put aside of it may need a loan. It must not be removed
/// then: the primary may have failed, and have acknowledged these writes.
pub fn outlasts_link(host: &impl Host, index: u32) -> bool {
    let (core, is_link) = (host.core(), primary::following(host).client().is_some_and(|link| link.index == index));
    is_link
        && (state(host).dealer.aside_bytes > 0 || !state(host).dealer.queue.is_empty())
        && !core.cluster.enabled
        && core.are_slots_spread()
        && !core.disk.loading
        && !is_paused_by_client(host)
}

/// Asks core 0 to take all slots, so that one file gets a unit of several cores. Returns whether the unit waits for that.
fn request_slots(host: &mut impl FirstHost) -> bool {
    let (now_ms, until_ms) = (host.now_ms(), &mut dealer(host).awaits_slots_until_ms);
    if until_ms.is_none_or(|until_ms| now_ms > until_ms + SLOTS_WAIT_PAUSE_MS) {
        *until_ms = Some(now_ms + SLOTS_WAIT_MAX_MS);
    }
    emit_on_first(host, NodeEvent::UnitSpansFiles);
    awaits_slots(host)
}

fn awaits_slots(host: &impl Host) -> bool {
    state(host).dealer.awaits_slots_until_ms.is_some_and(|until_ms| host.now_ms() < until_ms)
}

fn may_apply(host: &impl Host) -> bool {
    let core = host.core();
    // In a cluster the cores apply their own parts, for which they need their keys.
    let lacks_keys = core.is_borrowing() && core.cluster.enabled;
    let is_paused = is_paused_by_client(host) && !state(host).dealer.overrides_pause;
    !(core.disk.loading || core.is_under_script() || lacks_keys || is_paused)
}

/// Whether CLIENT PAUSE keeps the data of this replica as they are.
#[inline]
pub(super) fn is_paused_by_client(host: &impl Host) -> bool {
    host.core().pause.is_by_client(host.core().clock.unix())
}

fn deal_put_aside(host: &mut impl FirstHost, may_await: MayAwait) {
    dealer(host).awaits_barrier = false;
    dealer(host).overrides_pause = false;
    if dealer(host).aside_bytes == 0 {
        return;
    }
    let link = dealer(host).link;
    let begin = host.node().replication.place_of_all();
    deal(host, link, may_await);
    if primary::following(host).client().is_none() && host.node().replication.place_of_all() != begin {
        step(host, |machines, cx| machines.following.advanced_without_link(cx));
    }
}

// ---- dealing ---------------------------------------------------------------------------------------------------------

/// Runs the complete units that have come, or sends them to their cores. A unit that must wait is put aside, with
/// everything behind it. Returns false if the stream has ended with an error.
fn deal(host: &mut impl FirstHost, client: ClientRef, may_await: MayAwait) -> bool {
    let may_wait = may_await == MayAwait::SlotsAndBarrier;
    let wants_one_file =
        may_await != MayAwait::Nothing && !host.core().keeps_units_whole() && !Condition::ShuttingDown.holds(host);
    let has_loan = has_loan(host);
    let has_own_batch = may_wait && host.core().are_slots_spread() && !has_loan && !host.core().pause.is_at_barrier;
    if !has_own_batch {
        apply::run_own(host);
    }
    dealer(host).first_core = usize::from(!has_own_batch);
    let Some(routes) = dealer(host).routes_mut(has_loan).take() else { return false };
    let flush_waits = may_wait && !Condition::ShuttingDown.holds(host) && flush::needs_barrier(host.core());
    let begin = host.node().replication.place_of_all();
    let mut stream = std::mem::take(&mut dealer(host).stream);
    // A half received transaction has been read by the other routes.
    has_loan.then(|| stream.rewind());
    let all_wait = may_wait && routes.is_spread_standalone() && needs_one_core(host);
    let unit_waits = flush_waits || routes.is_spread_standalone();
    dealer(host).aside_bytes = 0;
    let (mut halt, mut scratch) = (None, ReplyBuffer::new());
    let mut is_readable = true;
    loop {
        match stream.read(&routes) {
            Ok(group)
                if wants_one_file && stream.spans_cores(&routes) && request_slots(host)
                    || all_wait
                    || flush_waits && group.has_flush
                    || unit_waits && stream.spans_cores(&routes) =>
            {
                stream.rewind();
                let dealer = dealer(host);
                (dealer.aside_bytes, dealer.awaits_barrier) = (stream.pending_bytes(), true);
                break;
            }
            Ok(group) => {
                halt = deal_group(host, client, &stream, begin, &mut scratch).err();
                stream.pass();
                if group.is_last || halt.is_some() {
                    break;
                }
            }
            Err(reason) => {
                tracing::warn!("Protocol error from the master ({reason}): the link is given up");
                is_readable = false;
                break;
            }
        }
    }
    has_loan.then(|| stream.rewind());
    host.node_mut().replication.stream_db = stream.db();
    let lists = dealer(host).lists.take();
    stream.take_passed(!lists.is_empty(), |piece| hand_on(host, client, piece, lists));
    let limit = host.core().config.client_query_buffer_limit.max(UNIT_BYTES_MAX);
    let is_too_long = stream.pending_bytes() as u64 > limit;
    let dealer = dealer(host);
    dealer.stream = stream;
    *dealer.routes_mut(has_loan) = Some(routes);
    let (origin, goes_on) = (dealer.origin, is_readable && !is_too_long && halt.is_none());
    if !goes_on {
        discard(host);
    }
    if !is_readable {
        give_link_up(host, client, CloseReason::Killed);
    } else if is_too_long {
        tracing::warn!("The master sends more than {limit} bytes without an end: the link is given up");
        give_link_up(host, client, CloseReason::QueryBufferLimit);
    }
    if let Some(halt) = halt {
        fail(host, origin, *halt);
    }
    pause_if_full(host);
    note_offsets(host);
    host.carry_out_effects();
    goes_on
}

/// Whether core 0 applies the commands for all cores now.
pub(super) fn has_loan(host: &impl Host) -> bool {
    host.core().is_borrowing() && !host.core().cluster.enabled
}

/// The stream cannot be read. What this node has may be wrong as well, so it asks for all data again.
fn give_link_up(host: &mut impl FirstHost, client: ClientRef, reason: CloseReason) {
    host.node_mut().replication.upstream.iter_mut().for_each(|upstream| upstream.resumes = false);
    match primary::following(host).client() == Some(client) {
        true => host.close(client.index, reason),
        // An attempt may be asking for the rest of this stream.
        false => step(host, |machines, cx| machines.following.disconnect(cx)),
    }
}

/// Runs the commands of the group that was just read, or gathers them for their cores. Stops at the first one that fails
/// here. The stream's buffer begins at the place `begin`.
fn deal_group(
    host: &mut impl FirstHost,
    client: ClientRef,
    stream: &Stream,
    begin: u64,
    scratch: &mut ReplyBuffer,
) -> Result<(), Box<Halt>> {
    let runs_here = |item: &&Item| matches!(item.action, Action::Data(Destination::Core { core: CoreId::FIRST, .. }));
    let first_core = dealer(host).first_core;
    let mut here = stream.runnable_items().filter(|item| first_core > 0 && runs_here(item)).peekable();
    if let Some(db) = here.peek().map(|first| first.db) {
        let keys = here.filter_map(|item| apply::key_to_prefetch(&stream.args(item), item.slot()));
        host.core().prefetch_keys(usize::from(db), keys);
    }
    let mut is_open = false;
    for item in stream.runnable_items() {
        if host.core().disk.refusal.is_some() {
            apply::without_disk(host, &item.action);
        }
        if item.in_transaction && !is_open {
            is_open = true;
            host.core_mut().journal.begin_transaction();
        }
        let outcome = match item.action {
            Action::Data(Destination::Core { command, core, .. }) if core.index() >= first_core => {
                dealer(host).lists.push(core, command, item);
                Ok(())
            }
            _ => run_item(host, client, item, &stream.args(item), begin, scratch),
        };
        if item.ends_transaction || is_open && outcome.is_err() {
            is_open = false; // a group has whole units
            apply::end_transaction(host);
            dealer(host).lists.end_transaction();
        }
        if !is_open && host.core().blocked.has_ready() {
            host.serve_blocked_clients();
        }
        outcome?;
    }
    Ok(())
}

/// Does what an item asks of core 0.
fn run_item(
    host: &mut impl FirstHost,
    client: ClientRef,
    item: &Item,
    args: &Args<'_>,
    begin: u64,
    scratch: &mut ReplyBuffer,
) -> Result<(), Box<Halt>> {
    if let Some(client) = host.core_mut().own_client(client) {
        client.db = item.db;
    }
    let call = |command| Call { command, caller: Caller::of_node(client, item.db), slot: item.slot(), args: *args };
    match &item.action {
        Action::Data(Destination::Core { command, .. }) | Action::Node(command) => {
            apply::call(host, &call(*command), None, scratch)?;
        }
        Action::Data(Destination::EveryCore(command)) if has_loan(host) => {
            apply::call(host, &call(*command), None, scratch)?
        }
        Action::Data(Destination::EveryCore(command)) => {
            let first_core = dealer(host).first_core;
            if first_core > 0 {
                apply::call(host, &call(*command), None, scratch)?;
            }
            for core in (first_core..host.core().facts.cores_count).map(CoreId::new) {
                dealer(host).lists.push(core, *command, item);
            }
        }
        Action::Data(Destination::Select(_)) => {
            // Monitors see it.
            if let Some(command) = table().find_recorded(b"select", None).filter(|_| !host.core().monitors.is_empty()) {
                monitor::feed(host.core_mut(), &call(command), None);
            }
        }
        Action::SlotState => cluster::follow_set_slot(host, args),
        Action::SlotChanges(changes) => bus::apply_slot_changes(host, changes),
        // As in Redis, what is acknowledged ends where the question begins.
        Action::Acknowledge => state_mut(host).machines.following.ack_is_wanted(begin + item.start as u64),
        Action::TakeOver(id) => {
            if host.node().cluster.as_deref().is_some_and(|cluster| cluster.state().myself().id == **id) {
                let mut order = Vec::new();
                write_request(&mut order, args.iter());
                dealer(host).takeover_offset = Some(begin + (item.start + order.len()) as u64);
            }
        }
        Action::Data(Destination::Nowhere) => {}
        Action::Wrong(reason) => {
            let error = format!("ERR {reason}");
            return Err(apply::note_failure(host, args.get(0).unwrap_or_default(), error.as_bytes()));
        }
    }
    Ok(())
}

/// Gives the next bytes of the stream to the log, and to the cores that have commands in them. With lists, they are a block.
fn hand_on(host: &mut impl FirstHost, client: ClientRef, piece: Piece<'_>, lists: Vec<List>) {
    if let (Piece::Shared(block), false) = (&piece, lists.is_empty()) {
        let begin = host.node().replication.place_of_all();
        send_batches(host, client, block, begin, lists);
    }
    let books = &mut host.node_mut().replication;
    books.intake.put_stream(&mut books.log, CoreId::FIRST.index(), piece);
}

fn send_batches(host: &mut impl Host, client: ClientRef, block: &Block, begin: u64, lists: Vec<List>) {
    let is_monitored = !host.core().monitors.is_empty();
    let peer = host.core_mut().own_client(client).filter(|_| is_monitored).map(|link| Box::new(link.peer.clone()));
    let ReplicationDriver { dealer: Dealer { origin, .. }, machines, .. } = state_mut(host);
    let lists_bytes: usize = lists.iter().map(|(_, list)| size_of::<ApplyBatch>() + size_of_val(&list[..])).sum();
    let memory_bytes = (block.memory_bytes() + lists_bytes) as u64;
    let (origin, ticket) = (*origin, machines.following.applying.sent(begin, memory_bytes, lists.len()));
    let mut messages = Vec::with_capacity(lists.len());
    for (core, commands) in lists {
        let batch = ApplyBatch { block: block.clone(), commands, client, peer: peer.clone(), origin, ticket };
        let message = if core == CoreId::FIRST {
            apply::keep_own(host, batch);
            ReplicationMessage::ApplyOwn
        } else {
            ReplicationMessage::Apply(batch)
        };
        messages.push((core, ReplicationDriver::wrap(message)));
    }
    host.multicast(messages);
}

/// Brings the books up to date.
fn note_offsets(host: &mut impl FirstHost) {
    let (mut core, own) = host.split_first::<ReplicationDriver>();
    let books = &mut core.node_mut().replication;
    let place = own.machines.following.applying.place(books.place_of_all());
    if let Some(upstream) = &mut books.upstream {
        (upstream.applied, upstream.aside_bytes) =
            (place, (own.dealer.aside_bytes + own.dealer.queue.len_bytes()) as u64);
    }
}
