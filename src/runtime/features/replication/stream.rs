//! The primary's stream on its way to the cores (core 0).
//!
//! `engine::primary_stream` finds the units in it. Core 0 runs those for its own keys at once. Each other core gets one
//! batch for what has come in one piece. Cores apply their batches in order, and report how far they are.
//!
//! Only a primary without slots can send a transaction over keys of several cores. Each core applies its part as one.

use super::apply::{self, ApplyBatch, Mark, Origin};
use super::{ReplicationDriver, ReplicationMessage, cluster, primary, state, state_mut, step};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::client::{Caller, CloseReason};
use crate::engine::execute::Call;
use crate::engine::primary_stream::{Action, Data, Group, Item, Stream};
use crate::engine::replay::{Destination, Routes};
use crate::engine::table::table;
use crate::engine::{flush, monitor};
use crate::replication::upstream::Halt;
use crate::resp::{Args, ReplyBuffer};
use crate::runtime::features::events::Condition;
use crate::runtime::features::{Driver, Host, bus};

/// A command or transaction of the primary may be so large, even if `client-query-buffer-limit` is lower.
const UNIT_BYTES_MAX: u64 = 2 << 30;

/// What has come of the stream, and has not gone to the cores.
#[derive(Default)]
pub(super) struct Dealer {
    stream: Stream,
    routes: Option<Routes>,
    origin: Origin,
    /// What is being gathered for each core.
    batches: Vec<ApplyBatch>,
    /// What has come while this node's own files are loaded, or a script of core 0 takes long. It is applied afterwards.
    put_aside: Vec<u8>,
    /// Those bytes begin with a flush, which waits for the barrier.
    awaits_barrier: bool,
}

impl Dealer {
    /// The stream has ended somewhere. What is not complete comes again.
    pub fn cut_off(&mut self) {
        self.stream = Stream::new(self.stream.db());
        (self.put_aside, self.awaits_barrier) = (Vec::new(), false);
    }

    #[inline]
    pub fn aside_bytes(&self) -> usize {
        self.put_aside.len()
    }
}

fn dealer(host: &mut impl Host) -> &mut Dealer {
    &mut state_mut(host).dealer
}

/// A stream begins, or goes on.
pub(super) fn begin(host: &mut impl Host) {
    let (core, ReplicationDriver { dealer, .. }) = host.split();
    let (in_cluster, databases) = (core.config.cluster_enabled, u64::from(core.config.databases));
    dealer.routes = Some(Routes { owners: core.owners.clone(), in_cluster, databases });
    dealer.stream = Stream::new(core.node().replication.stream_db);
    dealer.origin.term = core.node().replication.term;
    dealer.batches.resize_with(core.facts.cores_count, ApplyBatch::default);
}

/// Slots have changed their core. Everything that has not gone to a core yet goes to the new owners.
///
/// Call this on core 0 at the barrier, when no batch is in flight, right after `Core::owners` has changed.
pub fn owners_changed(host: &mut impl Host) {
    let (core, ReplicationDriver { dealer, .. }) = host.split();
    if let Some(routes) = &mut dealer.routes {
        routes.owners = core.owners.clone();
        dealer.stream.forget_destinations();
    }
}

/// Bytes have come over a connection to a primary.
pub fn input(host: &mut impl Host, index: u32, chunk: &[u8]) {
    let Some(client) = primary::following(host).client().filter(|client| client.index == index) else { return };
    if may_apply(host) && dealer(host).put_aside.is_empty() {
        return deal(host, client, chunk, true);
    }
    // Receiving goes on, because what has been received is there if the primary fails.
    dealer(host).put_aside.extend_from_slice(chunk);
    let aside_bytes = dealer(host).aside_bytes();
    if host.core().disk.loading || primary::following(host).applying.is_full(aside_bytes) {
        primary::pause(host);
    }
}

/// A core has applied a batch.
pub(super) fn core_applied(host: &mut impl Host, core: CoreId, place: u64, bytes: u64) {
    state_mut(host).machines.following.applying.applied(core, place, bytes);
    primary::resume_if_caught_up(host);
    note_applied(host);
}

/// A command of this stream has failed on some core. Only the first failure of a stream counts.
#[cold]
pub(super) fn fail(host: &mut impl Host, origin: Origin, halt: Halt) {
    let current = &mut dealer(host).origin;
    if origin.failures_count != current.failures_count {
        return;
    }
    current.failures_count += 1;
    step(host, |machines, cx| machines.following.halt(cx, origin.term, halt));
    if host.core_mut().node().replication.upstream.is_some() {
        bus::step(host, |machine, _| machine.note_diverged_data());
    }
}

// ---- what was put aside ----------------------------------------------------------------------------------------------

/// Applies what was put aside, if it need not wait any more. Returns true then.
#[inline]
pub(super) fn apply_if_due(host: &mut impl Host) -> bool {
    let dealer = dealer(host);
    let is_due = !dealer.put_aside.is_empty() && !dealer.awaits_barrier && may_apply(host);
    if is_due {
        deal_put_aside(host, true);
    }
    is_due
}

/// Applies what was put aside, also a flush. Either all cores stand at the barrier, or a slow script of this core has
/// ended. The next script might begin before the barrier does, and the one after that too.
pub fn apply_with_flush(host: &mut impl Host) {
    if !dealer(host).put_aside.is_empty() && may_apply(host) {
        deal_put_aside(host, false);
        primary::resume_if_caught_up(host);
    }
}

/// Applies what was put aside although a script may stand still. Nothing more comes over this link, or this node is about
/// to lead or to end.
pub fn apply_now(host: &mut impl Host) {
    if !host.core().disk.loading {
        deal_put_aside(host, false);
    }
}

/// Whether a flush of the primary waits only for the barrier. A slow script of another core is no obstacle: that core
/// serves nobody until the script has ended, and flushes first then.
#[inline]
pub fn is_flush_due(host: &impl Host) -> bool {
    state(host).dealer.awaits_barrier && may_apply(host) && !host.is_relocating()
}

fn may_apply(host: &impl Host) -> bool {
    !host.core().disk.loading && !host.core().is_busy()
}

fn deal_put_aside(host: &mut impl Host, may_wait: bool) {
    let (client, dealer) = (primary::following(host).client(), dealer(host));
    dealer.awaits_barrier = false;
    if let Some(client) = client.filter(|_| !dealer.put_aside.is_empty()) {
        let bytes = std::mem::take(&mut dealer.put_aside);
        deal(host, client, &bytes, may_wait);
    }
}

// ---- dealing ---------------------------------------------------------------------------------------------------------

/// With `may_wait`, a flush and everything behind it are put aside until all cores stand at the barrier.
fn deal(host: &mut impl Host, client: ClientRef, chunk: &[u8], may_wait: bool) {
    let Some(routes) = dealer(host).routes.take() else { return };
    let flush_waits = may_wait && !Condition::ShuttingDown.holds(host) && flush::needs_barrier(host.core());
    let mut stream = std::mem::take(&mut dealer(host).stream);
    let joined = stream.joined(chunk);
    let data = joined.as_deref().unwrap_or(chunk);
    let mut halt = None;
    let outcome = loop {
        match stream.read(data, &routes) {
            Ok(group) if flush_waits && stream.has_flush() => {
                let dealer = dealer(host);
                (dealer.put_aside, dealer.awaits_barrier) = (stream.take_back(data, group), true);
                break Ok(());
            }
            Ok(group) => {
                halt = deal_group(host, client, &stream, data, group).err();
                stream.pass();
                if group.is_last || halt.is_some() {
                    break Ok(());
                }
            }
            Err(reason) => break Err(reason),
        }
    };
    send_batches(host);
    if let Err(reason) = outcome {
        tracing::warn!("Protocol error from the master ({reason}): the link is given up");
        give_link_up(host, client, CloseReason::Killed);
    } else if !dealer(host).awaits_barrier {
        stream.keep(joined.map_or(Data::Chunk(chunk), Data::Joined));
    }
    let limit = host.core().config.client_query_buffer_limit.max(UNIT_BYTES_MAX);
    if stream.pending_bytes() as u64 > limit {
        tracing::warn!("The master sends more than {limit} bytes without an end: the link is given up");
        give_link_up(host, client, CloseReason::QueryBufferLimit);
    }
    let dealer = dealer(host);
    (dealer.stream, dealer.routes) = (stream, Some(routes));
    let origin = dealer.origin;
    if let Some(halt) = halt {
        fail(host, origin, *halt);
    }
    if primary::following(host).applying.is_full(0) || primary::has_full_buffer(host) {
        primary::pause(host);
    }
    note_applied(host);
    host.carry_out_effects();
}

/// The stream cannot be read. What this node has may be wrong as well, so it asks for all data again.
fn give_link_up(host: &mut impl Host, client: ClientRef, reason: CloseReason) {
    host.core_mut().node().replication.upstream.iter_mut().for_each(|upstream| upstream.resumes = false);
    host.close(client.index, reason);
}

/// Runs the commands of a group, or gathers them for their cores. Stops at the first one that fails here.
fn deal_group(
    host: &mut impl Host,
    client: ClientRef,
    stream: &Stream,
    data: &[u8],
    group: Group,
) -> Result<(), Box<Halt>> {
    let Some(raw) = data.get(group.begin..group.end).filter(|raw| !raw.is_empty()) else { return Ok(()) };
    let books = &mut host.core_mut().node().replication;
    let begin = books.place_of_all();
    books.intake.put_stream(&mut books.log, CoreId::FIRST.index(), raw);
    books.stream_db = stream.db();
    let runs_here = |item: &Item| matches!(item.action, Action::Data(Destination::Core { core: CoreId::FIRST, .. }));
    if let Some((first, _)) = stream.items(data).find(|(item, _)| runs_here(item)) {
        let here = stream.items(data).filter(|(item, _)| runs_here(item) && item.db == first.db);
        host.core_mut().prefetch(usize::from(first.db), here.map(|(_, args)| args));
    }
    let mut scratch = ReplyBuffer::new();
    let mut is_open = false;
    for (item, args) in stream.runnable_items(data) {
        if item.in_transaction && !is_open {
            is_open = true;
            host.core_mut().journal.begin_transaction();
        }
        if item.action == Action::Acknowledge {
            // As in Redis, what is acknowledged ends where the question begins.
            state_mut(host).machines.following.ack_is_wanted(begin + (item.start - group.begin) as u64);
        }
        let outcome = deal_item(host, client, item, &args, raw.len() as u64, &mut scratch);
        if item.ends_transaction || is_open && outcome.is_err() {
            is_open = false; // a group has whole units
            apply::end_transaction(host);
            dealer(host).batches.iter_mut().for_each(ApplyBatch::end_transaction);
        }
        if !is_open && host.core().blocked.has_ready() {
            host.serve_blocked_clients();
        }
        outcome?;
    }
    Ok(())
}

fn deal_item(
    host: &mut impl Host,
    client: ClientRef,
    item: &Item,
    args: &Args<'_>,
    raw: u64,
    scratch: &mut ReplyBuffer,
) -> Result<(), Box<Halt>> {
    if host.core().disk.refusal.is_some() {
        apply::without_disk(host, &item.action);
    }
    if let Some(client) = host.core_mut().own_client(client) {
        client.db = item.db;
    }
    let (caller, mark) =
        (Caller::of_node(client, item.db), if item.in_transaction { Mark::Within } else { Mark::Alone });
    let call = |command| Call { command, caller, slot: item.slot(), args: *args };
    match &item.action {
        Action::Data(Destination::Core { command, core, .. }) if *core != CoreId::FIRST => {
            gather_for(host, *core, &call(*command), mark, raw);
        }
        Action::Data(Destination::Core { command, .. }) | Action::Node(command) => {
            apply::call(host, &call(*command), scratch)?;
        }
        Action::Data(Destination::EveryCore(command)) => {
            apply::call(host, &call(*command), scratch)?;
            for core in (1..host.core().facts.cores_count).map(CoreId::new) {
                gather_for(host, core, &call(*command), mark, raw);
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
        Action::Data(Destination::Nowhere) | Action::Acknowledge => {}
        Action::Wrong(reason) => {
            let error = format!("ERR {reason}");
            return Err(apply::note_failure(host, args.get(0).unwrap_or_default(), error.as_bytes()));
        }
    }
    Ok(())
}

fn gather_for(host: &mut impl Host, core: CoreId, call: &Call<'_>, mark: Mark, raw: u64) {
    let has_room = dealer(host).batches[core.index()].push(call, mark, raw);
    if !has_room && mark == Mark::Alone {
        send_batches(host);
    }
}

/// Sends the cores what was gathered for them.
fn send_batches(host: &mut impl Host) {
    let (origin, place) = (dealer(host).origin, host.core_mut().node().replication.place_of_all());
    for core in (1..host.core().facts.cores_count).map(CoreId::new) {
        if let Some(batch) = dealer(host).batches[core.index()].take(origin, place) {
            state_mut(host).machines.following.applying.sent(core, batch.bytes());
            ReplicationDriver::send(host, core, ReplicationMessage::Apply(batch));
        }
    }
}

/// Brings the books up to date.
fn note_applied(host: &mut impl Host) {
    let (core, own) = host.split::<ReplicationDriver>();
    let books = &mut core.node().replication;
    let place = own.machines.following.applying.place(books.place_of_all());
    books.upstream.iter_mut().for_each(|upstream| upstream.applied = place);
}
