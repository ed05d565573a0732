//! The driver of snapshots (`persistence::snapshots`): every core's cut and walk, and core 0's target.

pub mod file_stream;
pub mod sink;
pub mod snapshot;
pub mod snapshot_file;
pub mod snapshot_header;
mod snapshot_output;
pub mod snapshot_stream;
pub mod snapshot_target;

use super::aof::{files, recording};
use super::{Feature, Tell, loading, replication, shutdown};
use crate::base::core_id::CoreId;
use crate::base::slot::SlotSet;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::journal::JournalReader;
use crate::persistence::aof::orders::SwitchKind;
use crate::persistence::snapshots::cut::{AtCut, Chunk, Cut, CutPlan, SnapshotMessage};
use crate::persistence::snapshots::machine::{Action, Context, Facts, Outcome, Snapshots};
use crate::persistence::snapshots::saving::SaveFor;
use crate::replication::machine::Delivery;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::process::allocator::Uncounted;
use crate::runtime::server::CoreServer;
use crate::runtime::server::finish::error_reply;
use crate::runtime::server::message::Message;
use snapshot::{CoreWalk, WINDOW_BYTES};
use snapshot_file::{FileSettings, SnapshotFile, Written};
use snapshot_header::Front;
use snapshot_target::SnapshotTarget;

/// A reply that waits, and for whom.
pub type Waiting = (ReplyTarget, Box<ReplyBuffer>);

type Machine = Snapshots<Waiting, Uncounted>;

/// One core's state. All but the walk is core 0's.
#[derive(Default)]
pub struct SnapshotsDriver {
    walk: CoreWalk,
    machine: Machine,
    target: Option<SnapshotTarget>,
    /// What the header of the snapshot under way must say.
    front: Front,
}

impl Feature for SnapshotsDriver {
    type Message = SnapshotMessage<Uncounted>;

    fn receive(requests: &mut CoreServer, from: CoreId, message: Self::Message) {
        let walk = &mut requests.features.snapshots.walk;
        match message {
            SnapshotMessage::Cut => {}
            SnapshotMessage::CutBegun { number, at_cut } => {
                step(requests, |machine, cx| machine.cut_begun(cx, from, number, &at_cut));
            }
            SnapshotMessage::ReleaseOutput { number } => requests.output_held &= number != requests.mesh.cut().number,
            SnapshotMessage::Chunk(chunk) => step(requests, |machine, cx| machine.chunk_came(cx, from, chunk)),
            SnapshotMessage::Written { number, buffer } => walk.written(number, buffer),
            SnapshotMessage::Abandon { number } => walk.abandon(&mut requests.core, number),
        }
    }

    /// Asks for a snapshot if a save point is reached, or slots have left.
    fn tick(requests: &mut CoreServer) {
        let core = &mut requests.core;
        if core.id != CoreId::FIRST || core.disk.loading {
            return;
        }
        let (now_s, changes, is_whole) = (core.clock.unix().seconds(), core.ledger.changes(), core.has_whole_data());
        let node = core.node();
        if let Some(myself) = node.cluster.as_deref().map(|cluster| cluster.state().myself()) {
            let none = SlotSet::new();
            let slots = myself.is_primary().then(|| myself.slots().unwrap_or(&none));
            node.persistence.saving.note_own_slots(&node.config, slots, now_s);
        }
        let is_busy = node.persistence.is_rewriting() || !is_whole;
        if node.persistence.saving.is_due(&node.config, now_s, changes, is_busy) {
            register_and_ask(requests, SaveFor::Background);
        }
    }

    /// Takes in what the target reports.
    #[inline]
    fn attend(requests: &mut CoreServer) -> bool {
        let mut worked = false;
        while let Some(report) = state(requests).target.as_ref().and_then(SnapshotTarget::report) {
            worked = true;
            reported(requests, report);
        }
        let is_over = machine(requests).is_over();
        if is_over {
            step(requests, Machine::conclude);
        }
        worked || is_over
    }

    #[inline]
    fn settle(requests: &mut CoreServer) {
        if has_next(requests) {
            step(requests, Machine::begin_next);
        }
    }

    #[inline]
    fn has_work(requests: &CoreServer) -> bool {
        let can_begin = has_next(requests) && !replication::primary::is_behind(requests) && !requests.is_relocating();
        let is_due = requests.features.snapshots.walk.is_due() || requests.core.keyspace.is_snapshot_awaited();
        can_begin || is_due || machine(requests).is_over()
    }

    #[inline]
    fn naps(requests: &CoreServer) -> bool {
        requests.features.snapshots.walk.has_work()
    }

    #[inline]
    fn work_between_turns(requests: &mut CoreServer, is_asked: bool) {
        if is_walk_under_way(requests) {
            let chunks = requests.features.snapshots.walk.turn(&mut requests.core, is_asked);
            send_chunks(requests, chunks);
        }
    }
}

fn state(requests: &mut CoreServer) -> &mut SnapshotsDriver {
    &mut requests.features.snapshots
}

fn machine(requests: &CoreServer) -> &Machine {
    &requests.features.snapshots.machine
}

// ---- every core ------------------------------------------------------------------------------------------------------

/// Begins this core's cut. Whatever it runs from now on comes after it.
pub fn begin_cut(requests: &mut CoreServer, cut: Cut) {
    replication::log::feed(requests);
    requests.mesh.begin_cut(cut);
    let core = &mut requests.core;
    if cut.plan.feeds {
        if !core.journal.is_fed() {
            core.set_journal(JournalReader::Log, true);
        }
        core.replication.feeds = true;
        // A replica that begins with this snapshot has selected no database.
        core.journal.restart();
    }
    let at_cut = requests.features.snapshots.walk.begin(core, cut);
    let has_keys = core.config.cluster_enabled || core.id == CoreId::FIRST;
    requests.output_held = true;
    if cut.plan.switches_files && has_keys {
        recording::switch_file(requests, SwitchKind::Cut);
    }
    if cut.plan.begins_files && has_keys {
        recording::begin_file(requests, cut.number);
    }
    SnapshotsDriver::tell(requests, CoreId::FIRST, SnapshotMessage::CutBegun { number: cut.number, at_cut });
}

/// Sends what the walk has gathered. This happens at each tick, also with DEBUG PAUSE-CRON.
pub fn flush_walk(requests: &mut CoreServer) {
    let chunks = state(requests).walk.tick();
    send_chunks(requests, chunks);
}

#[inline]
pub fn is_walk_under_way(requests: &CoreServer) -> bool {
    requests.features.snapshots.walk.is_under_way()
}

fn send_chunks(requests: &mut CoreServer, chunks: Vec<Chunk<Uncounted>>) {
    for chunk in chunks {
        SnapshotsDriver::tell(requests, CoreId::FIRST, SnapshotMessage::Chunk(chunk));
    }
}

// ---- events of core 0 ------------------------------------------------------------------------------------------------

/// Asks for a snapshot that the books have already.
pub fn ask(requests: &mut CoreServer, purpose: SaveFor, waiting: Option<Waiting>) {
    step(requests, |machine, cx| machine.ask(cx, purpose, waiting));
}

/// Asks for a snapshot that no command has registered.
pub fn register_and_ask(requests: &mut CoreServer, purpose: SaveFor) {
    let now_s = requests.core.clock.unix().seconds();
    requests.core.node().persistence.saving.begin(purpose, now_s);
    ask(requests, purpose, None);
}

/// Keeps the reply to a command that has asked for a snapshot or for the end of the node. Returns it if it need not wait.
pub fn hold_reply(requests: &mut CoreServer, target: ReplyTarget, reply: Box<ReplyBuffer>) -> Option<Waiting> {
    let effects = &mut requests.core.effects;
    let holds = |effect: &Effect| matches!(effect, Effect::Save(SaveFor::Foreground) | Effect::Shutdown(_));
    let Some(at) = effects.iter().position(holds) else { return Some((target, reply)) };
    let held = effects.remove(at);
    // BGSAVE came before in the same batch, and is in the books.
    if let Some(earlier) = effects.iter().position(|effect| matches!(effect, Effect::Save(_))) {
        let earlier = effects.remove(earlier);
        requests.carry_out(earlier);
    }
    match held {
        // It is declined. The caller sends the error, because the client's connection may be in use.
        Effect::Save(purpose) if shutdown::is_under_way(requests) => {
            ask(requests, purpose, None);
            return Some((target, not_saved()));
        }
        Effect::Save(purpose) => ask(requests, purpose, Some((target, reply))),
        Effect::Shutdown(options) => shutdown::begin(requests, options, Some((target, reply))),
        _ => unreachable!("it holds no reply"),
    }
    None
}

/// Takes back the snapshots with such a purpose that have not begun.
pub fn take_back(requests: &mut CoreServer, is_meant: impl Fn(SaveFor) -> bool) {
    step(requests, |machine, cx| machine.take_back(cx, is_meant));
}

/// Gives up the snapshot under way.
pub fn give_up(requests: &mut CoreServer, outcome: Outcome) {
    step(requests, |machine, cx| machine.give_up(cx, outcome));
}

/// Lets all cores send their output again.
pub fn release_output(requests: &mut CoreServer) {
    if requests.output_held {
        let number = requests.mesh.cut().number;
        SnapshotsDriver::tell_all(requests, || SnapshotMessage::ReleaseOutput { number });
    }
}

/// The process ends. Removes a file that is not complete.
pub fn remove_unfinished_file(requests: &mut CoreServer) {
    state(requests).machine.forget();
    if let Some(target) = state(requests).target.take() {
        target.remove();
    }
}

fn reported(requests: &mut CoreServer, report: Written) {
    match report {
        Written::Bytes(core, buffer) => {
            if let Some(number) = state(requests).machine.written(buffer.len()) {
                SnapshotsDriver::tell(requests, core, SnapshotMessage::Written { number, buffer });
            }
        }
        Written::Gone(client_id) => replication::replicas::lost_during_snapshot(requests, client_id),
        Written::End(result) => {
            requests.retired_threads.extend(requests.features.snapshots.target.take().map(SnapshotTarget::retire));
            step(requests, |machine, cx| machine.target_ended(cx, result));
        }
    }
}

// ---- questions to core 0 ---------------------------------------------------------------------------------------------

/// The purpose of the snapshot under way.
pub fn current(requests: &CoreServer) -> Option<SaveFor> {
    machine(requests).current()
}

/// Whether no snapshot is under way or asked for.
pub fn is_idle(requests: &CoreServer) -> bool {
    machine(requests).is_idle()
}

/// Whether a snapshot for this is under way or asked for.
pub fn has(requests: &CoreServer, purpose: SaveFor) -> bool {
    machine(requests).has(purpose)
}

/// Whether a snapshot is asked for that waits for no other.
#[inline]
pub fn has_next(requests: &CoreServer) -> bool {
    machine(requests).has_next()
}

pub fn is_cut_beginning(requests: &CoreServer) -> bool {
    machine(requests).is_cut_beginning()
}

/// Whether nothing must be received from the primary until the next snapshot has begun.
pub fn holds_stream(requests: &CoreServer) -> bool {
    has_next(requests) && machine(requests).holds_stream(facts(requests))
}

/// Whether replicas may have received all of the snapshot that is streamed to them.
pub fn is_stream_at_end(requests: &CoreServer) -> bool {
    matches!(&requests.features.snapshots.target, Some(SnapshotTarget::Replicas(stream)) if stream.is_at_end())
}

/// The bytes that writes, evictions and flushes have left for the replicas that receive a snapshot. They count only while
/// they take the node above `maxmemory`. Without that limit, they are never more than the data at the cut.
#[inline]
pub fn ahead_of_replicas_bytes(requests: &mut CoreServer) -> u64 {
    if current(requests) != Some(SaveFor::Replicas) {
        return 0;
    }
    let unwritten_bytes = machine(requests).unwritten_bytes();
    let core = &mut requests.core;
    let window_bytes = (WINDOW_BYTES * 2 * core.facts.cores_count) as u64;
    let ahead_bytes = unwritten_bytes.saturating_sub(window_bytes) + core.ledger.held_bytes();
    if ahead_bytes == 0 || core.config.maxmemory == 0 {
        return 0;
    }
    let own_bytes = core.allocated_bytes();
    let used_bytes = u64::try_from(core.ledger.settle(own_bytes)).unwrap_or(0);
    if used_bytes + ahead_bytes > core.config.maxmemory { ahead_bytes } else { 0 }
}

// ---- actions ---------------------------------------------------------------------------------------------------------

fn facts(requests: &CoreServer) -> Facts {
    let core = &requests.core;
    Facts {
        now_ms: requests.now_ms(),
        now_s: core.clock.unix().seconds(),
        is_ending: shutdown::is_under_way(requests),
        are_cores_tied: requests.is_relocating() || core.pause.is_at_barrier,
        is_replica: core.replication.role.is_replica(),
        is_behind: replication::primary::is_behind(requests),
        has_slow_script: core.busy_error_of_any().is_some(),
    }
}

/// Gives the machine an event, and carries out its actions.
fn step(requests: &mut CoreServer, event: impl FnOnce(&mut Machine, &mut Context<'_, Waiting, Uncounted>)) {
    let facts = facts(requests);
    let mut cx = Context { books: &mut requests.core.node().persistence.saving, facts, actions: Vec::new() };
    event(&mut requests.features.snapshots.machine, &mut cx);
    cx.actions.into_iter().for_each(|action| carry_out(requests, action));
}

fn carry_out(requests: &mut CoreServer, action: Action<Waiting, Uncounted>) {
    let target = &requests.features.snapshots.target;
    match action {
        Action::Open { purpose, waiting } => open(requests, purpose, waiting),
        Action::Decline((client, _)) => requests.answer(client, not_saved()),
        Action::HoldStream => replication::primary::pause(requests),
        Action::EaseStream => replication::primary::resume_if_caught_up(requests),
        Action::ReleaseStream => replication::primary::resume(requests),
        Action::HurryCores => requests.send_to_others(|| Message::DoPutOff),
        Action::PassCut(core) => requests.core.node().replication.intake.pass_cut(core.index()),
        Action::WriteHeader { purpose, at_cut } => write_header(requests, purpose, &at_cut),
        Action::Write(core, bytes) => target.as_ref().map_or((), |target| target.write(core, bytes)),
        Action::Finish => target.iter().for_each(SnapshotTarget::finish),
        Action::ReleaseOutput => release_output(requests),
        Action::Abandon(number) => abandon(requests, number),
        Action::Ended { purpose, outcome, waiting } => ended(requests, purpose, outcome, waiting),
    }
}

/// Opens the target, and begins the cut.
fn open(requests: &mut CoreServer, purpose: SaveFor, waiting: Option<Waiting>) {
    let cut = Cut { number: requests.mesh.cut().number + 1, plan: plan(requests, purpose) };
    let target = match purpose {
        // A file with less than all data would replace one that has them. DEBUG RELOAD has all before it loads.
        _ if purpose != SaveFor::Reload && !requests.core.has_whole_data() => {
            Err("No snapshot is made: not all data are there".to_owned())
        }
        SaveFor::Replicas => replication::replicas::open_stream(requests).map(SnapshotTarget::Replicas),
        _ => SnapshotFile::begin(file_settings(requests, purpose), requests.mesh.bell_pull()).map(SnapshotTarget::File),
    };
    if purpose == SaveFor::Background {
        tracing::info!("Background saving started by pid {}", requests.core.facts.process_id);
    }
    let Ok(target) = target.inspect_err(|line| tracing::warn!("{line}")) else {
        return state(requests).machine.begin(purpose, waiting, cut.number, 0);
    };
    let (front, cores_count) = (Front::of(&mut requests.core), requests.core.facts.cores_count);
    let own = state(requests);
    (own.target, own.front) = (Some(target), front);
    own.machine.begin(purpose, waiting, cut.number, cores_count);
    requests.core.node().replication.intake.begin_cut();
    begin_cut(requests, cut);
    SnapshotsDriver::tell_others(requests, || SnapshotMessage::Cut);
}

fn plan(requests: &CoreServer, purpose: SaveFor) -> CutPlan {
    let rewrite = files::rewrite(requests).filter(|_| purpose == SaveFor::Rewrite);
    CutPlan {
        begins_files: rewrite.is_some_and(|rewrite| rewrite.begins_files),
        switches_files: rewrite.is_some_and(|rewrite| rewrite.switches_files),
        // A node with a log has all cores in it, from this cut on at the latest.
        feeds: requests.core.node.as_ref().is_some_and(|node| node.replication.feeds_log()),
        is_hurried: matches!(purpose, SaveFor::Foreground | SaveFor::Shutdown(_) | SaveFor::Reload),
        ..CutPlan::of(&requests.core.config)
    }
}

fn file_settings(requests: &CoreServer, purpose: SaveFor) -> FileSettings {
    let config = &requests.core.config;
    match files::rewrite(requests).filter(|_| purpose == SaveFor::Rewrite) {
        Some(rewrite) => FileSettings {
            folder: rewrite.place.folder.clone(),
            name: rewrite.place.name.clone(),
            temporary_end: format!("{}.rdb", config.appendfilename),
            checksum: config.rdbchecksum,
            incremental_fsync: config.aof_rewrite_incremental_fsync,
        },
        None => FileSettings {
            folder: config.dir.clone().into(),
            name: config.dbfilename.clone(),
            temporary_end: config.dbfilename.clone(),
            checksum: config.rdbchecksum,
            incremental_fsync: config.rdb_save_incremental_fsync,
        },
    }
}

fn write_header(requests: &mut CoreServer, purpose: SaveFor, at_cut: &AtCut) {
    files::advance(requests);
    let books = &mut requests.core.node().replication;
    let place = books.intake.end_cut(&mut books.log);
    let front = std::mem::take(&mut state(requests).front);
    let header = front.header(&mut requests.core, purpose == SaveFor::Rewrite, place, at_cut);
    let preface = delivery_of(purpose).and_then(|delivery| replication::replicas::cut(requests, delivery, place));
    let Some(target) = &state(requests).target else { return };
    if let (SnapshotTarget::Replicas(stream), Some(preface)) = (target, preface) {
        stream.preface(preface);
    }
    target.write(CoreId::FIRST, header);
}

fn abandon(requests: &mut CoreServer, number: u64) {
    match state(requests).target.take().map(SnapshotTarget::give_up) {
        Some(Ok(retired)) => {
            requests.retired_threads.push(retired);
            step(requests, |machine, cx| machine.target_ended(cx, Ok(())));
        }
        // It is being put in its place, and reports its end in a moment.
        Some(Err(target)) => state(requests).target = Some(target),
        None => {}
    }
    SnapshotsDriver::tell_all(requests, || SnapshotMessage::Abandon { number });
}

/// Tells the feature that has asked for the snapshot, and the client that waits.
fn ended(requests: &mut CoreServer, purpose: SaveFor, outcome: Outcome, waiting: Option<Waiting>) {
    let is_saved = outcome == Outcome::Saved;
    match purpose {
        SaveFor::Background | SaveFor::Foreground => {}
        SaveFor::Reload => {
            loading::saved_to_reload(requests, is_saved);
            if !shutdown::is_under_way(requests) {
                return;
            }
        }
        SaveFor::Rewrite => files::base_is_written(requests, outcome.success()),
        SaveFor::Replicas => replication::replicas::saved(requests, Delivery::Stream, is_saved),
        SaveFor::ReplicasFile => replication::replicas::saved(requests, Delivery::File, is_saved),
        SaveFor::Shutdown(_) => return shutdown::saved(requests, outcome),
    }
    files::advance(requests);
    requests.publish_refusal();
    if let Some((client, reply)) = waiting {
        requests.answer(client, if is_saved { reply } else { not_saved() });
    }
    shutdown::go_on(requests);
}

fn delivery_of(purpose: SaveFor) -> Option<Delivery> {
    match purpose {
        SaveFor::Replicas => Some(Delivery::Stream),
        SaveFor::ReplicasFile => Some(Delivery::File),
        _ => None,
    }
}

fn not_saved() -> Box<ReplyBuffer> {
    error_reply(&CommandError::text_static("ERR"))
}
