//! The driver of snapshots (`persistence::snapshots`): every core's cut and walk, and core 0's target. BGSAVE, the base of
//! a rewrite and a full synchronisation all use it.
//!
//! Core 0 begins a *cut*, during a loan if the slots are spread, so that it has one place in the order. Its number goes with every envelope of the mesh, so a core begins its own cut before it runs
//! anything that was sent after another core's. No reply leaves until all cores have begun.
//!
//! From its cut on, a core's keyspace hands out each old value before it changes. The `walk` hands out the others in
//! slices, as a background job. `output` encodes them at once, and they go in chunks to core 0. Core 0 writes the
//! `header` and the chunks to one `target`: a `file`, or a `stream` to the `sink`s of replicas, with its `queue`.
//! `file_stream` sends replicas a finished file. `flush` replaces the file after `FLUSHALL`.
//!
//! `data_dir` keeps a new file from destroying other data, and `own_files` tells it where the data in memory come from. Before a full
//! synchronisation (`replacement`) or the loss of slots (`seizure`) deletes the only copy of keys, `rescue` saves them.

mod direct;
mod file;
pub mod file_stream;
pub mod flush;
pub mod header;
pub mod leftovers;
mod output;
pub mod own_files;
pub mod queue;
pub mod replacement;
mod rescue;
pub mod seizure;
pub mod sink;
pub mod stream;
pub mod target;
mod walk;

use std::fs::File;
use std::path::PathBuf;

use super::events::{Condition, Event, NodeEvent, emit, emit_on_first};
use super::host::{Clients, Cores, Pending};
use super::replies::error_reply;
use super::{Driver, Feature, FirstHost, Host, disk, retired};
use crate::base::consumers::Consumer;
use crate::base::core_id::CoreId;
use crate::base::hex::HexId;
use crate::base::simulated;
use crate::base::slot::SlotSet;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::memory::{Posted, SnapshotRoom, SnapshotShortage};
use crate::engine::scheduler::{TimeSlice, Urgency};
use crate::engine::write_log::journal::JournalReader;
use crate::persistence::rdb::Dialect;
use crate::persistence::snapshots::cut::{AtCut, Chunk, Count, Cut, CutPlan, SnapshotMessage};
use crate::persistence::snapshots::machine::{Action, Context, Facts, Outcome, Snapshots, is_held_up_by_script};
use crate::persistence::snapshots::saving::SaveFor;
use crate::replication::machine::Delivery;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::process::allocator::Uncounted;
use file::FileSettings;
use header::Front;
use own_files::OwnFiles;
use replacement::Replacement;
use seizure::Seizure;
use target::{SnapshotTarget, Written};
use walk::{CoreWalk, WINDOW_BYTES};

/// A reply that waits, and for whom.
pub type Waiting = (ReplyTarget, Box<ReplyBuffer>);

/// A snapshot whose turn it is. It must be given to [`begin_file`] or [`begin_stream`] at once.
#[must_use]
pub struct DueSnapshot {
    purpose: SaveFor,
    waiting: Option<Waiting>,
}

/// The file that the snapshot of a rewrite becomes, and what the cores do with their append-only files at its cut.
pub struct Base {
    pub folder: PathBuf,
    pub name: String,
    /// They begin to record.
    pub begins_files: bool,
    /// They switch to new files.
    pub switches_files: bool,
}

type Machine = Snapshots<Waiting, Uncounted>;

/// One core's state. All but the walk and its shortage is core 0's.
#[derive(Default)]
pub struct SnapshotsDriver {
    walk: CoreWalk,
    /// As of the last turn.
    shortage: Option<SnapshotShortage>,
    machine: Machine,
    target: Option<SnapshotTarget>,
    /// The file that the snapshot under way has become.
    saved: Option<File>,
    /// What the header of the snapshot under way must say.
    front: Front,
    /// Replies to BGSAVE, until its cut has begun.
    starting: Vec<Waiting>,
    flushes: flush::Flushes,
    own_files: Box<OwnFiles>,
    replacement: Option<Box<Replacement>>,
    /// The replication id under which all keys have moved to another shard.
    handed_over: Option<HexId>,
    seizure: Option<Box<Seizure>>,
    rescues_count: u64,
    /// The replication offset of the latest snapshot, if that is for a shutdown.
    last_offset: Option<u64>,
}

impl Feature for SnapshotsDriver {
    type Message = SnapshotMessage<Uncounted>;

    fn receive(host: &mut impl Host, from: CoreId, message: Self::Message) {
        let (core, SnapshotsDriver { walk, .. }) = host.split();
        match message {
            SnapshotMessage::Cut => {}
            SnapshotMessage::CutBegun { number, at_cut } => {
                host.on_first(|host| step(host, |machine, cx| machine.cut_begun(cx, from, number, &at_cut)));
            }
            SnapshotMessage::ReleaseOutput { number } => {
                if number == host.cut().number {
                    host.hold_output(false);
                }
            }
            SnapshotMessage::Chunk(chunk) => {
                host.on_first(|host| step(host, |machine, cx| machine.chunk_came(cx, from, chunk)))
            }
            SnapshotMessage::Written { number, buffer } => {
                walk.written(number, buffer);
                reserve_buffers(host);
            }
            SnapshotMessage::Abandon { number } => {
                walk.abandon(core, number);
                reserve_buffers(host);
            }
            SnapshotMessage::Count { number, slots } => {
                let count = rescue::count(host, number, slots.as_deref());
                Self::send(host, CoreId::FIRST, SnapshotMessage::Counted(count));
            }
            SnapshotMessage::Counted(count) => host.on_first(|host| on_counted(host, count)),
            SnapshotMessage::AwaitFlush { client, waits } => flush::hold_output(host, client, waits),
            SnapshotMessage::CoreFlushed if core.view.config.save.is_empty() => {}
            SnapshotMessage::CoreFlushed => host.on_first(|host| host.node_mut().persistence.saving.schedule()),
        }
    }

    /// Sends what the walk has gathered.
    fn begin_tick(host: &mut impl Host) {
        let (core, own) = host.split::<Self>();
        let chunks = own.walk.tick(core);
        send_chunks(host, chunks);
    }

    /// Keeps the lock on the name until the process has ended, because a successor needs the ports and the other locks too.
    fn after_stop(host: &mut impl Host) {
        std::mem::forget(std::mem::take(&mut state_mut(host).own_files.snapshot));
    }

    /// Asks for a snapshot if a save point is reached, or slots have left.
    fn tick(host: &mut impl Host) {
        let Some(host) = &mut host.first().filter(|host| !host.core().view.disk.loading) else { return };
        own_files::tick(host);
        advance_rescues(host);
        let core = host.core();
        let (now_s, changes, is_whole) =
            (core.time.clock.unix().seconds(), core.memory.ledger().posted(Posted::Changes), core.has_whole_data());
        let node = host.node_mut();
        let cluster = node.cluster.as_deref().filter(|_| node.config.cluster_enabled);
        if let Some(myself) = cluster.map(|cluster| cluster.state().myself()) {
            let none = SlotSet::new();
            let slots = myself.is_primary().then(|| myself.slots().unwrap_or(&none));
            node.persistence.saving.note_own_slots(&node.config, slots, now_s);
        }
        let is_busy = node.persistence.is_rewriting() || !is_whole;
        if node.persistence.saving.is_due(&node.config, now_s, changes, is_busy) {
            register_and_ask(host, SaveFor::Background);
        }
    }

    fn needs_ticks(host: &impl Host) -> bool {
        state(host).walk.is_under_way()
    }

    fn is_idle(host: &impl Host) -> bool {
        let own = host.state::<Self>();
        let has_next_step = own.machine.is_over() || own.machine.has_next() || own.walk.is_under_way();
        !has_next_step && own.target.is_none() && own.starting.is_empty() && !flush::is_pending(host)
    }

    /// Takes in what the target reports.
    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        let Some(host) = &mut host.first() else { return false };
        let mut worked = flush::poll(host);
        while !state(host).flushes.replaces(host.cut().number)
            && let Some(report) = state_mut(host).target.as_ref().and_then(|target| target.thread.report())
        {
            worked = true;
            reported(host, report);
        }
        let is_over = machine(host).is_over();
        if is_over {
            step(host, Machine::conclude);
        }
        worked || is_over
    }

    #[inline]
    fn after_poll(host: &mut impl Host) {
        let Some(host) = &mut host.first() else { return };
        if has_next(host) {
            step(host, Machine::begin_next);
        }
        // On a replica the cut may wait for a script without end. The reply must not, so that its client can kill it.
        if !state(host).starting.is_empty() && (!has_next(host) || is_held_up_by_script(facts(host))) {
            std::mem::take(&mut state_mut(host).starting).into_iter().for_each(|(to, reply)| host.answer(to, reply));
        }
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        let can_begin = has_next(host)
            && !wants_barrier(host)
            && !host.core().scripting.parked.is_any_script_half_done()
            && !host.has_pending(Pending::Backlog)
            && !Condition::ApplyingStream.holds(host);
        can_begin || machine(host).is_over()
    }

    #[inline]
    fn after_turn(host: &mut impl Host) {
        if is_walk_under_way(host) {
            let (core, own) = host.split::<Self>();
            let chunks = own.walk.take_full_chunks(core);
            send_chunks(host, chunks);
            follow_room(host);
        } else if state(host).target.is_some() {
            follow_room(host);
        }
    }
}

#[inline]
pub fn walk_urgency(host: &impl Host) -> Option<Urgency> {
    state(host).walk.urgency(host.core())
}

pub fn continue_walk(host: &mut impl Host, slice: TimeSlice) {
    let (core, own) = host.split::<SnapshotsDriver>();
    let chunks = own.walk.work(core, slice);
    send_chunks(host, chunks);
}

#[inline]
fn state(host: &impl Host) -> &SnapshotsDriver {
    host.state()
}

#[inline]
fn state_mut(host: &mut impl Host) -> &mut SnapshotsDriver {
    host.split().1
}

fn machine(host: &impl Host) -> &Machine {
    &state(host).machine
}

// ---- every core ------------------------------------------------------------------------------------------------------

/// Begins this core's cut. Whatever it runs from now on comes after it.
pub fn begin_cut(host: &mut impl Host, cut: Cut) {
    emit(host, Event::JournalBoundary);
    host.begin_cut(cut);
    let (core, own) = host.split::<SnapshotsDriver>();
    if cut.plan.feeds {
        if !core.log.journal.is_fed() {
            core.set_journal(JournalReader::Log, true);
        }
        core.view.begin_feeding();
        // A replica that begins with this snapshot has selected no database.
        core.log.journal.restart();
        // Core 0 decides by this which replicas can load the snapshot.
        let uses_other_databases = core.keyspace.uses_other_databases().into();
        let kinds = core.keyspace.module_kinds().0.into();
        // A replica that comes right after the cut is judged by the last two.
        for (fact, value) in [
            (Posted::CutUsesOtherDatabases, uses_other_databases),
            (Posted::CutModuleKinds, kinds),
            (Posted::UsesOtherDatabases, uses_other_databases),
            (Posted::ModuleKinds, kinds),
        ] {
            core.memory.ledger().post(fact, value);
        }
    }
    let at_cut = own.walk.begin(core, cut);
    host.hold_output(true);
    emit(host, Event::CutBegun(cut));
    SnapshotsDriver::send(host, CoreId::FIRST, SnapshotMessage::CutBegun { number: cut.number, at_cut });
}

#[inline]
pub fn is_walk_under_way(host: &impl Host) -> bool {
    state(host).walk.is_under_way()
}

/// Lets writes try again when the snapshot has more room. A slow replica does not hold it up while it has none, or keeps many
/// old values in memory.
fn follow_room(host: &mut impl Host) {
    const KEPT_BYTES_MAX: u64 = 32 << 20;
    let (core, own) = host.split::<SnapshotsDriver>();
    let shortage = SnapshotRoom::shortage(&core.memory, &core.view);
    if shortage < std::mem::replace(&mut own.shortage, shortage) {
        core.keyspace.end_snapshot_waits();
    }
    if let Some(target) = &own.target {
        let keeps_much = core.memory.holdings()[Consumer::SnapshotCopies] > KEPT_BYTES_MAX;
        target.set_spilling(shortage.is_some() || keeps_much || core.keyspace.is_snapshot_awaited());
    }
}

/// Whether the primary's stream must wait, because the snapshot lacks room for what its writes would leave, or for more than the
/// `waiting_bytes` of it that have been received and not applied (core 0).
pub fn lacks_room(host: &impl Host, waiting_bytes: usize) -> bool {
    /// So many steps of the stream may wait in memory.
    const STEPS_COUNT: u64 = 16;
    let step_bytes = || SnapshotRoom::stream_bytes_max(&host.core().memory, &host.core().view);
    state(host).target.is_some() && waiting_bytes as u64 >= step_bytes().saturating_mul(STEPS_COUNT)
}

fn reserve_buffers(host: &mut impl Host) {
    let (core, own) = host.split::<SnapshotsDriver>();
    let held_bytes = own.walk.memory_bytes(core);
    core.memory.hold(Consumer::SnapshotBuffers, held_bytes as i64);
}

fn send_chunks(host: &mut impl Host, chunks: Vec<Chunk<Uncounted>>) {
    reserve_buffers(host);
    for chunk in chunks {
        SnapshotsDriver::send(host, CoreId::FIRST, SnapshotMessage::Chunk(chunk));
    }
}

// ---- events of core 0 ------------------------------------------------------------------------------------------------

/// Asks for a snapshot that the books have already.
pub fn ask(host: &mut impl Host, purpose: SaveFor, waiting: Option<Waiting>) {
    let Some(host) = &mut host.require_first() else { return };
    step(host, |machine, cx| machine.ask(cx, purpose, waiting));
}

/// Asks for a snapshot that no command has registered.
pub fn register_and_ask(host: &mut impl FirstHost, purpose: SaveFor) {
    let now_s = host.core().time.clock.unix().seconds();
    host.node_mut().persistence.saving.begin(purpose, now_s);
    ask(host, purpose, None);
}

/// Whether the next snapshot waits for [`begin_at_barrier`].
#[inline]
pub fn wants_barrier(host: &impl Host) -> bool {
    machine(host).awaits_records()
}

/// Begins the next snapshot if it may. The other cores have sent all their records, and record nothing before its cut.
pub fn begin_at_barrier(host: &mut impl Host) {
    let Some(host) = &mut host.require_first() else { return };
    step(host, |machine, cx| {
        (cx.facts.do_cores_run, cx.facts.are_cores_tied) = (false, false);
        machine.begin_next(cx);
    });
}

/// Keeps the reply to BGSAVE until the cut has begun, so that no later request of its client reaches the snapshot.
/// Returns any other reply.
pub fn hold_until_cut(host: &mut impl Host, to: ReplyTarget, reply: Box<ReplyBuffer>) -> Option<Waiting> {
    let is_bgsave = |effect: &mut Effect| matches!(effect, Effect::Save(SaveFor::Background));
    if host.core_mut().effects.extract_if(.., is_bgsave).next().is_none() {
        return Some((to, reply));
    }
    ask(host, SaveFor::Background, None);
    state_mut(host).starting.push((to, reply));
    None
}

/// Takes back the snapshots with such a purpose that have not begun.
pub fn take_back(host: &mut impl FirstHost, is_meant: impl Fn(SaveFor) -> bool) {
    step(host, |machine, cx| machine.take_back(cx, is_meant));
}

/// Cancels the snapshot under way.
pub fn cancel(host: &mut impl FirstHost, outcome: Outcome) {
    step(host, |machine, cx| machine.give_up(cx, outcome));
}

/// Gives up the snapshot of BGSAVE or of a save point, whether it has begun or still waits.
pub fn cancel_background(host: &mut impl Host) {
    let Some(host) = &mut host.require_first() else { return };
    tracing::info!("Background saving cancelled");
    take_back(host, |purpose| purpose == SaveFor::Background);
    if current(host) == Some(SaveFor::Background) {
        cancel(host, Outcome::GivenUp);
    }
}

/// The replication offset of the node's final snapshot, once that has begun. No later write has been acknowledged.
pub fn last_offset(host: &impl Host) -> Option<u64> {
    state(host).last_offset
}

/// The shutdown is called off, so writes are acknowledged again.
pub fn forget_last_offset(host: &mut impl Host) {
    state_mut(host).last_offset = None;
}

/// Lets all cores send their output again.
pub fn release_output(host: &mut impl Host) {
    if host.is_output_held() {
        let number = host.cut().number;
        SnapshotsDriver::send_to_all(host, || SnapshotMessage::ReleaseOutput { number });
    }
}

/// The process ends. Removes a file that is not complete.
pub fn remove_unfinished_file(host: &mut impl Host) {
    state_mut(host).machine.forget();
    if let Some(target) = state_mut(host).target.take() {
        target.remove();
    }
}

/// The file of the snapshot that has just been saved, for the handler of [`NodeEvent::SnapshotEnded`].
pub fn take_file(host: &mut impl FirstHost) -> Option<File> {
    state_mut(host).saved.take()
}

fn on_counted(host: &mut impl FirstHost, count: Count) {
    let SnapshotsDriver { replacement, seizure, .. } = state_mut(host);
    let rescues =
        replacement.iter_mut().map(|own| &mut own.rescue).chain(seizure.iter_mut().map(|own| &mut own.rescue));
    rescues.for_each(|rescue| rescue.add(count));
    advance_rescues(host);
}

fn advance_rescues(host: &mut impl FirstHost) {
    replacement::advance(host);
    seizure::advance(host);
}

fn reported(host: &mut impl FirstHost, report: Written) {
    match report {
        Written::Bytes(core, buffer) => {
            if let Some(number) = state_mut(host).machine.written(buffer.len()) {
                SnapshotsDriver::send(host, core, SnapshotMessage::Written { number, buffer });
            }
        }
        Written::Gone(client_id) => emit_on_first(host, NodeEvent::ReplicaLost(client_id)),
        Written::File(file) => state_mut(host).saved = Some(file),
        Written::End(result) => {
            let writer = state_mut(host).target.take().map(|target| target.thread.retire());
            retired::join_later(host, writer);
            step(host, |machine, cx| machine.target_ended(cx, result));
        }
    }
}

// ---- questions to core 0 ---------------------------------------------------------------------------------------------

/// The purpose of the snapshot under way.
pub fn current(host: &impl Host) -> Option<SaveFor> {
    machine(host).current()
}

/// Whether no snapshot is under way or asked for.
pub fn is_idle(host: &impl Host) -> bool {
    machine(host).is_idle() && state(host).flushes.is_empty()
}

/// Whether a snapshot for this is under way or asked for.
pub fn has(host: &impl Host, purpose: SaveFor) -> bool {
    machine(host).has(purpose)
}

/// Whether a snapshot is asked for that waits for no other.
#[inline]
pub fn has_next(host: &impl Host) -> bool {
    machine(host).has_next()
}

pub fn is_cut_beginning(host: &impl Host) -> bool {
    machine(host).is_cut_beginning()
}

/// Whether nothing must be received from the primary until the next snapshot has begun.
pub fn holds_stream(host: &impl Host) -> bool {
    has_next(host) && machine(host).holds_stream(facts(host))
}

/// Whether replicas may have received all of the snapshot that is streamed to them.
pub fn is_stream_at_end(host: &impl Host) -> bool {
    state(host).target.as_ref().is_some_and(SnapshotTarget::is_stream_at_end)
}

/// Gives this core's walk all the time that it can use.
pub fn hurry(host: &mut impl Host) {
    state_mut(host).walk.hurry();
}

/// The most bytes that the scans of all cores leave waiting.
pub fn windows_bytes(host: &impl Host) -> u64 {
    (WINDOW_BYTES * 2 * host.core().view.owners.cores_count()) as u64
}

/// The bytes that writes, evictions and flushes have left for the replicas that receive a snapshot. They count only while
/// they take the node above `maxmemory`, or without that above the advised part of its container or machine.
#[inline]
pub fn ahead_of_replicas_bytes(host: &mut impl Host) -> u64 {
    if current(host) != Some(SaveFor::Replicas) {
        return 0;
    }
    let unwritten_bytes = machine(host).unwritten_bytes();
    let windows_bytes = windows_bytes(host);
    let core = host.core_mut();
    let ahead_bytes =
        unwritten_bytes.saturating_sub(windows_bytes) + core.memory.ledger().posted(Posted::SnapshotHeldBytes);
    if ahead_bytes == 0 {
        return 0;
    }
    let own_bytes = core.memory.allocated_bytes();
    let used_bytes = u64::try_from(core.memory.ledger().settle(own_bytes)).unwrap_or(0);
    if used_bytes + ahead_bytes > core.view.allowances().data_limit_bytes() { ahead_bytes } else { 0 }
}

// ---- actions ---------------------------------------------------------------------------------------------------------

fn facts(host: &impl Host) -> Facts {
    let core = host.core();
    Facts {
        now_ms: host.now_ms(),
        now_s: core.time.clock.unix().seconds(),
        is_ending: Condition::ShuttingDown.holds(host),
        are_cores_tied: core.running.is_at_barrier() || core.key_users.is_borrowing(),
        is_replica: core.view.replication.role.is_replica(),
        is_behind: Condition::ApplyingStream.holds(host),
        has_slow_script: core.scripting.parked.is_busy(),
        is_script_half_done: core.scripting.parked.is_any_script_half_done() || host.has_pending(Pending::Backlog),
        do_cores_run: core.view.are_slots_spread(),
        is_replica_sent_to: Condition::SendingToNewReplica.holds(host),
    }
}

/// Gives the machine an event, and carries out its actions.
fn step(host: &mut impl FirstHost, event: impl FnOnce(&mut Machine, &mut Context<'_, Waiting, Uncounted>)) {
    let facts = facts(host);
    let (mut core, own) = host.split_first::<SnapshotsDriver>();
    let mut cx = Context { books: &mut core.node_mut().persistence.saving, facts, actions: Vec::new() };
    event(&mut own.machine, &mut cx);
    cx.actions.into_iter().for_each(|action| carry_out(host, action));
}

fn carry_out(host: &mut impl FirstHost, action: Action<Waiting, Uncounted>) {
    let target = &state(host).target;
    match action {
        Action::Open { purpose, waiting } => open(host, DueSnapshot { purpose, waiting }),
        Action::Decline((client, _)) => host.answer(client, not_saved()),
        Action::HoldStream => emit_on_first(host, NodeEvent::CutWaits),
        Action::EaseStream => emit_on_first(host, NodeEvent::CutMayNotWait),
        Action::ReleaseStream => emit_on_first(host, NodeEvent::CutWaitEnded),
        Action::HurryCores => host.run_deferred_on_other_cores(),
        Action::PassCut(core) => host.node_mut().replication.intake.pass_cut(core.index()),
        Action::WriteHeader { purpose, at_cut } => write_header(host, purpose, &at_cut),
        Action::Write(core, bytes) => target.as_ref().map_or((), |target| target.write(core, bytes)),
        Action::Finish => target.iter().for_each(SnapshotTarget::finish),
        Action::ReleaseOutput => release_output(host),
        Action::Abandon(number) => abandon(host, number),
        Action::Ended { purpose, outcome, waiting } => ended(host, purpose, outcome, waiting),
    }
}

/// Begins a snapshot whose turn it is, or has the driver begin it that knows where it goes.
fn open(host: &mut impl FirstHost, due: DueSnapshot) {
    match due.purpose {
        SaveFor::Rewrite => emit_on_first(host, NodeEvent::BaseDue(due)),
        SaveFor::Replicas => emit_on_first(host, NodeEvent::StreamDue(due)),
        _ => begin_file(host, due, None),
    }
}

/// Begins a snapshot that is written to a file: the base of a rewrite, or else `dbfilename`.
pub fn begin_file(host: &mut impl FirstHost, due: DueSnapshot, base: Option<Base>) {
    let plan = plan(host, due.purpose, base.as_ref());
    // A restart loads a file faster from the page cache. So a file is written past it only if it would not stay there anyway,
    // and if nobody is about to read it.
    let is_direct = matches!(due.purpose, SaveFor::Background | SaveFor::Foreground | SaveFor::Rewrite)
        && !SnapshotRoom::could_cache_file(&host.core().memory, &host.core().view)
        && !simulated::must_repeat();
    let settings = FileSettings { is_direct, ..file_settings(host, base) };
    begin(host, due, plan, |host| file::begin(settings, host.waker()));
}

/// Begins a snapshot that is streamed to replicas. The error of `open` is a line for the log.
pub fn begin_stream<H: FirstHost>(host: &mut H, due: DueSnapshot, open: fn(&mut H) -> Result<SnapshotTarget, String>) {
    let plan = plan(host, due.purpose, None);
    begin(host, due, plan, open);
}

/// Gives the stream of the snapshot under way the bytes that go before its header, by the client ids of its sinks.
pub fn send_prefaces(host: &impl Host, prefaces: Vec<(u64, Vec<u8>)>) {
    if let Some(stream) = &state(host).target {
        stream.preface(prefaces);
    }
}

/// Opens the target, and begins the cut.
fn begin<H: FirstHost>(
    host: &mut H,
    DueSnapshot { purpose, waiting }: DueSnapshot,
    plan: CutPlan,
    open: impl FnOnce(&mut H) -> Result<SnapshotTarget, String>,
) {
    let cut = Cut { number: host.cut().number + 1, plan };
    // A file with less than all data would replace one that has them. DEBUG RELOAD has all before it loads.
    let target = match purpose == SaveFor::Reload || host.core().has_whole_data() {
        true => open(host),
        false => Err("No snapshot is made: not all data are there".to_owned()),
    };
    if purpose == SaveFor::Background {
        tracing::info!("Background saving started by pid {}", host.core().view.facts.process_id);
    }
    let Ok(target) = target.inspect_err(|line| tracing::warn!("{line}")) else {
        return state_mut(host).machine.begin(purpose, waiting, cut.number, 0);
    };
    let (front, cores_count) = (Front::of(&host.first_core(), plan.dialect), host.core().view.facts.cores_count);
    let own = state_mut(host);
    (own.target, own.front) = (Some(target), front);
    own.machine.begin(purpose, waiting, cut.number, cores_count);
    host.node_mut().replication.intake.begin_cut();
    begin_cut(host, cut);
    SnapshotsDriver::send_to_others(host, || SnapshotMessage::Cut);
}

fn plan(host: &mut impl FirstHost, purpose: SaveFor, base: Option<&Base>) -> CutPlan {
    let dialect = match delivery_of(purpose) {
        Some(_) => host.node_mut().replication.replicas.choose_dialect(),
        None => Dialect::of(&host.core().view.config),
    };
    CutPlan {
        dialect,
        begins_files: base.is_some_and(|base| base.begins_files),
        switches_files: base.is_some_and(|base| base.switches_files),
        // A node with a log has all cores in it, from this cut on at the latest.
        feeds: host.node().replication.feeds_log(),
        is_hurried: matches!(purpose, SaveFor::Foreground | SaveFor::Shutdown(_) | SaveFor::Reload),
        ..CutPlan::of(&host.core().view.config)
    }
}

fn file_settings(host: &mut impl FirstHost, base: Option<Base>) -> FileSettings {
    let place = base.is_none().then(|| own_files::place(host));
    let config = &host.core().view.config;
    match base {
        Some(base) => FileSettings {
            folder: base.folder,
            name: base.name,
            temporary_end: format!("{}.rdb", config.appendfilename),
            checksum: config.rdbchecksum,
            incremental_fsync: config.aof_rewrite_incremental_fsync,
            is_direct: false,
            after: None,
            place,
        },
        None => FileSettings {
            folder: config.dir.clone().into(),
            name: config.dbfilename.clone(),
            temporary_end: config.dbfilename.clone(),
            checksum: config.rdbchecksum,
            incremental_fsync: config.rdb_save_incremental_fsync,
            is_direct: false,
            after: state(host).flushes.end(),
            place,
        },
    }
}

fn write_header(host: &mut impl FirstHost, purpose: SaveFor, at_cut: &AtCut) {
    emit_on_first(host, NodeEvent::CutComplete);
    let books = &mut host.node_mut().replication;
    let place = books.intake.end_cut(&mut books.log);
    state_mut(host).last_offset = matches!(purpose, SaveFor::Shutdown(_)).then_some(place);
    state(host).own_files.snapshot.set_unchanged(matches!(purpose, SaveFor::Shutdown(_)) && at_cut.changes == 0);
    let front = std::mem::take(&mut state_mut(host).front);
    let kind = if purpose == SaveFor::Rewrite { header::Kind::Base } else { header::Kind::AtOffset(place) };
    let ancestry = own_files::ancestry_of_snapshot(host, at_cut.changes, place);
    let header = front.header(&mut host.first_core(), kind, at_cut, Some(&ancestry));
    if let Some(delivery) = delivery_of(purpose) {
        emit_on_first(host, NodeEvent::ReplicaCutPlaced { delivery, offset: place });
    }
    if let Some(target) = &state(host).target {
        target.write(CoreId::FIRST, header);
    }
}

fn abandon(host: &mut impl FirstHost, number: u64) {
    match state_mut(host).target.take().map(SnapshotTarget::give_up) {
        Some(Ok(writer)) => {
            retired::join_later(host, [writer]);
            step(host, |machine, cx| machine.target_ended(cx, Ok(())));
        }
        // It is being put in its place, and reports its end in a moment.
        Some(Err(target)) => state_mut(host).target = Some(target),
        None => {}
    }
    SnapshotsDriver::send_to_all(host, || SnapshotMessage::Abandon { number });
}

/// Tells the feature that has asked for the snapshot, and the client that waits.
fn ended(host: &mut impl FirstHost, purpose: SaveFor, outcome: Outcome, waiting: Option<Waiting>) {
    emit_on_first(host, NodeEvent::SnapshotEnded { purpose, outcome });
    take_file(host).into_iter().for_each(|file| disk::discard(host, file));
    state(host).own_files.snapshot.set_unchanged(false);
    match purpose {
        // A reload and a shutdown go on by themselves.
        SaveFor::Reload if !Condition::ShuttingDown.holds(host) => return,
        SaveFor::Shutdown(_) => return,
        _ => {}
    }
    emit_on_first(host, NodeEvent::SnapshotReleased);
    host.publish_refusal();
    if let Some((client, reply)) = waiting {
        host.answer(client, if outcome == Outcome::Saved { reply } else { not_saved() });
    }
    emit_on_first(host, NodeEvent::SnapshotAnswered);
}

/// How a snapshot gets to replicas. `None` if it is not for them.
pub fn delivery_of(purpose: SaveFor) -> Option<Delivery> {
    match purpose {
        SaveFor::Replicas => Some(Delivery::Stream),
        SaveFor::ReplicasFile => Some(Delivery::File),
        _ => None,
    }
}

/// The reply to a SAVE that has failed or is declined.
pub fn not_saved() -> Box<ReplyBuffer> {
    error_reply(&CommandError::text_static("ERR"))
}
