//! The driver of loading (`persistence::loading`): every core's slices, and what core 0 does before and after them.
//! Data are loaded at the start, from a primary, and for DEBUG RELOAD and DEBUG LOADAOF.
//!
//! `plan` lists the files. A `job` starts the `reader`, a thread that cuts their `records` and `commands` into `section`s
//! through a `window`. With an `index`, several files load at the same time. More threads sort each section into `parcel`s
//! for the cores that own the keys. Each core decodes and inserts, or runs, its `part` a slice at a time. Until everything
//! is there, clients get `-LOADING`. `aof::start` decides what becomes of append-only files that are torn or damaged.
//!
//! With `repl-diskless-load swapdb`, the cores load a primary's data beside their own, and swap the two when all have
//! succeeded. Clients may use the old data meanwhile (`DiskView::serves_old_data`). If they do, the swap waits for the end
//! of CLIENT PAUSE.

mod commands;
mod index;
mod job;
mod large_value;
mod parcel;
mod part;
mod plan;
mod reader;
mod records;
mod section;
mod surveyor;
mod window;

use std::path::Path;
use std::sync::atomic::Ordering;

use super::aof::Folder;
use super::aof::contents::LastRun;
use super::aof::manager;
use super::events::{Condition, Event, NodeEvent, emit, emit_on_first};
use super::host::{Announcements, Pending};
use super::replies::{error_reply, ok_reply};
use super::snapshots::{own_files, replacement};
use super::{Driver, Feature, FirstHost, Host, bus, snapshots};
use crate::base::consumers::Consumer;
use crate::base::core_id::CoreId;
use crate::base::slot::SlotSet;
use crate::base::user_data;
use crate::cluster::machine::{Event as ClusterEvent, Fact};
use crate::cluster::slot_changes::SlotChanges;
use crate::config::{Config, DisklessLoad};
use crate::engine::attention;
use crate::engine::compression;
use crate::engine::core::{Core, StateUpdate};
use crate::engine::error::CommandError;
use crate::engine::holds::Entry;
use crate::engine::memory::Posted;
use crate::engine::scripting::libraries;
use crate::engine::scripts::RestorePolicy;
use crate::engine::search;
use crate::engine::settings;
use crate::engine::tracking;
use crate::keyspace::{self, Disposal, Keyspace};
use crate::persistence::loading::Reload;
use crate::persistence::loading::machine::{Action, Facts, LoadFor, Loader, ReloadRefusal};
use crate::persistence::snapshots::saving::SaveFor;
use crate::persistence::state::DiskView;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::process::{self, log, supervisor};
use crate::search::catalog::Update;
use job::{LoadOrder, OldData};
use parcel::Notes;
use part::{Part, Slice};
use plan::Source;
use reader::BaseFor;

pub use job::{Prepared, Reading};
pub use parcel::Inbox;
pub use part::KeyRules;
pub use plan::{Location, Plan};
pub use surveyor::Surveyor;

/// What the cores tell each other about loading.
pub enum LoadingMessage {
    /// A client of the sender waits until the data are loaded again.
    Reload {
        client: ReplyTarget,
        order: Reload,
    },
    /// The receiver sends `JournalWritten` when its journal is written, or cannot be written. Each reload has its number.
    WriteJournal(u64),
    JournalWritten {
        number: u64,
        is_written: bool,
    },
    /// The receiver must load its part of the files.
    Load(LoadOrder),
    /// The sender has loaded its part. In cluster mode, these slots have keys.
    Loaded(Option<Box<SlotSet>>),
    /// The receiver must replace its keys with those that it has loaded beside them.
    Swap,
    /// The receiver must delete the keys that it has loaded, because the data were damaged on some core.
    Discard,
}

/// The thread that reads, and what each core needs to load its part.
type Started = (Reading, Vec<(Inbox, KeyRules)>);

/// One core's state.
#[derive(Default)]
pub struct LoadingDriver {
    part: Option<Box<Part>>,
    /// With `OldData::Swapped`: the keys that are loaded, until core 0 knows whether all cores have theirs.
    staging: Option<Box<Keyspace>>,
    /// Core 0 waits to hear that this core's journal is written, for the reload of this number.
    awaits_journal: Option<u64>,
    /// Core 0 only.
    loader: Loader<ReplyTarget>,
    reading: Option<Reading>,
}

impl Feature for LoadingDriver {
    type Message = LoadingMessage;

    fn receive(host: &mut impl Host, _: CoreId, message: LoadingMessage) {
        match message {
            LoadingMessage::Reload { client, order } => state_mut(host).loader.ask(client, order),
            LoadingMessage::WriteJournal(number) => state_mut(host).awaits_journal = Some(number),
            LoadingMessage::JournalWritten { number, is_written } => {
                host.on_first(|host| step(host, |loader| loader.journal_written(number, is_written)));
            }
            LoadingMessage::Load(order) => take_order(host, order),
            LoadingMessage::Loaded(slots) => {
                state_mut(host).loader.part_loaded(slots.as_deref());
                host.on_first(|host| finish_if_due(host));
            }
            LoadingMessage::Swap => swap(host),
            LoadingMessage::Discard => discard(host),
        }
    }

    fn is_idle(host: &impl Host) -> bool {
        let own = host.state::<Self>();
        own.part.is_none() && own.awaits_journal.is_none() && !own.loader.is_asked() && !host.core().view.disk.loading
    }

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        state_mut(host).part.take().is_some_and(|part| load_slice(host, part))
    }

    #[inline]
    fn after_poll(host: &mut impl Host) {
        if let Some(host) = &mut host.first() {
            if is_reload_due(host) {
                judge_reloads(host);
            }
            if host.core().view.disk.loading {
                finish_if_due(host);
                end_vain_loading(host);
            }
        }
        if let Some(number) = state_mut(host).awaits_journal {
            tell_of_journal(host, number);
        }
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        has_more_to_load(host) || is_reload_due(host)
    }
}

#[inline]
fn state(host: &impl Host) -> &LoadingDriver {
    host.state()
}

#[inline]
fn state_mut(host: &mut impl Host) -> &mut LoadingDriver {
    host.split().1
}

// ---- every core ------------------------------------------------------------------------------------------------------

/// The node starts, and this core loads its part of the files. Core 0 has the `reading`.
pub fn start(host: &mut impl Host, inbox: Inbox, rules: KeyRules, reading: Option<Reading>) {
    if rules.drops_expired {
        emit(host, Event::LoadingAsPrimary);
    }
    host.core_mut().suspend_journal(true);
    let (part, cores_count) = (Part::new(inbox, rules, host.core()), host.core().view.facts.cores_count);
    let own = state_mut(host);
    if reading.is_some() {
        own.loader.begin(LoadFor::Start, cores_count);
    }
    (own.part, own.reading) = (Some(Box::new(part)), reading);
}

/// Whether this core has something to load at once.
#[inline]
pub fn has_more_to_load(host: &impl Host) -> bool {
    state(host).part.as_ref().is_some_and(|part| part.has_more())
}

/// Handles DEBUG RELOAD or DEBUG LOADAOF. The client gets its reply when everything is loaded.
#[cold]
pub fn request_reload(host: &mut impl Host, client: ReplyTarget, order: Reload) {
    LoadingDriver::send(host, CoreId::FIRST, LoadingMessage::Reload { client, order });
}

fn take_order(host: &mut impl Host, order: LoadOrder) {
    if let OldData::Flushed(_) = order.old_data {
        host.abort_script();
    }
    host.run_deferred();
    let core = host.core_mut();
    let dirty = core.keyspace.stats.dirty;
    order.inbox.shared.keys.before.fetch_add(core.keyspace.total_len(), Ordering::Relaxed);
    if let OldData::Flushed(disposal) = order.old_data {
        tracking::flushed(core, false);
        if core.view.id == CoreId::FIRST {
            libraries::forget_all(core);
            core.first().iter_mut().for_each(|core| _ = search::apply(core, Update::clearing()));
        }
        core.keyspace.flush(None, disposal);
    }
    attention::settle_background(core);
    emit(host, Event::JournalBoundary);
    // What is loaded is in a file already, or `count_unsaved_changes` counts it at the end.
    host.core_mut().suspend_journal(true);
    host.core_mut().keyspace.stats.dirty = dirty;
    let (core, own) = host.split::<LoadingDriver>();
    own.part = Some(Box::new(Part::new(order.inbox, order.rules, core)));
    own.staging = (order.old_data == OldData::Swapped).then(|| Box::new(core.keyspace.new_staging()));
}

/// Core 0 publishes the end of the load right behind this order. So a client that has seen new data on one core finds no
/// old ones on another.
fn swap(host: &mut impl Host) {
    let Some(staging) = state_mut(host).staging.take() else { return };
    host.abort_script();
    host.run_deferred();
    let core = host.core_mut();
    tracking::flushed(core, false);
    core.keyspace.swap_in(*staging, disposal_on_replica(&core.view.config));
    attention::settle_background(core);
}

fn discard(host: &mut impl Host) {
    let (core, own) = host.split::<LoadingDriver>();
    if let Some(staging) = own.staging.take() {
        return core.keyspace.discard_staging(*staging);
    }
    tracking::flushed(core, false);
    core.keyspace.flush(None, Disposal::Background);
    attention::settle_background(core);
}

/// How a replica frees the data that its primary's replace.
fn disposal_on_replica(config: &Config) -> Disposal {
    if config.replica_lazy_flush { Disposal::Background } else { Disposal::Now }
}

/// Returns true if there was something to load.
fn load_slice(host: &mut impl Host, mut part: Box<Part>) -> bool {
    let dirty = host.core().keyspace.stats.dirty;
    let came_to = match host.split() {
        (core, LoadingDriver { staging: Some(staging), .. }) => {
            staging.set_clock(core.keyspace.now(), false);
            keyspace::exchange_keys(&mut core.keyspace, staging);
            let came_to = part.slice(core);
            keyspace::exchange_keys(&mut core.keyspace, staging);
            came_to
        }
        (core, _) => part.slice(core),
    };
    // What was loaded is no change.
    host.core_mut().keyspace.stats.dirty = dirty;
    if let Some(host) = &mut host.first() {
        note_progress(host);
    }
    if let Some(is_on) = part.compression() {
        follow_compression(host, is_on);
    }
    if came_to == Slice::Ended {
        host.core_mut().suspend_journal(false);
        host.core().offer_keys();
        let slots = host.core().view.config.has_bus().then(|| Box::new(slots_with_keys(host.core())));
        LoadingDriver::send(host, CoreId::FIRST, LoadingMessage::Loaded(slots));
    } else {
        state_mut(host).part = Some(part);
    }
    attention::settle_background(host.core_mut());
    host.carry_out_effects();
    came_to != Slice::Idle
}

/// Does what the files say of `value-compression`. No core waits for core 0 to publish that: it would load plain values meanwhile.
fn follow_compression(host: &mut impl Host, is_on: bool) {
    if let Some(host) = &mut host.first()
        && compression::setting::note_loaded(&mut host.first_core(), is_on)
    {
        host.publish_effects();
    }
    if host.core_mut().view.set_data_compressed(is_on) {
        settings::follow(host.core_mut());
    }
}

/// Tells core 0 that this core's journal is written, or cannot be written now.
#[cold]
fn tell_of_journal(host: &mut impl Host, number: u64) {
    // A slow script, or a flush under way, would change data later. The files would lack that.
    host.complete_script();
    if host.core().scripting.parked.is_any_script_half_done() {
        // It has borrowed keys, so it can end only slice by slice.
        return;
    }
    host.abort_script();
    let is_flushing = host.has_pending(Pending::Flush);
    let figures = *host.core().log.file().stats();
    let is_written = !is_flushing && host.core().log.journal.is_drained() && figures.buffer_bytes == 0;
    if is_written || figures.is_failing {
        state_mut(host).awaits_journal = None;
        LoadingDriver::send_in_order(host, CoreId::FIRST, LoadingMessage::JournalWritten { number, is_written });
    }
}

fn slots_with_keys(core: &Core) -> SlotSet {
    core.keyspace.used_slots(&SlotSet::full()).into_iter().map(|(_, slot)| slot).collect()
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

/// Whether the cores are loading.
pub fn is_under_way(host: &impl Host) -> bool {
    state(host).reading.is_some()
}

/// Whether a reload has been accepted, and does not load yet.
pub fn is_preparing(host: &impl Host) -> bool {
    state(host).loader.is_preparing()
}

/// Whether nothing is loaded, and no client has asked for it.
pub fn is_idle(host: &impl Host) -> bool {
    !is_under_way(host) && !is_preparing(host) && (!state(host).loader.is_asked() || awaits_slots(host))
}

/// Whether a client has asked for DEBUG LOADAOF, which has not begun.
pub fn is_asked_for_commands(host: &impl Host) -> bool {
    state(host).loader.is_asked_for_commands()
}

/// Without cluster mode a command of a file can have keys of any slots, so all slots move to core 0 first.
fn awaits_slots(host: &impl Host) -> bool {
    !host.core().view.cluster.enabled && host.core().view.are_slots_spread() && is_asked_for_commands(host)
}

/// Handles the end of the snapshot that a reload has asked for.
pub fn on_saved(host: &mut impl FirstHost, is_saved: bool) {
    step(host, |loader| loader.saved(is_saved));
}

/// Refuses the reload that has been accepted, and does not load yet.
pub fn cancel_reload(host: &mut impl FirstHost) {
    step(host, Loader::call_off);
}

/// Has all cores load a primary's data in place of their own. With `appendonly yes`, the snapshot becomes the base
/// before the load ends. So this node has it after a crash, even if it is promoted at once.
///
/// # Errors
/// A line for the log. The data are untouched.
pub fn load_primarys(host: &mut impl FirstHost, plan: Plan) -> Result<(), String> {
    // On a replica that takes writes, what clients have sent before may still come.
    let replaces = !host.core().view.config.replica_read_only;
    let config = &host.core().view.config;
    let old_data =
        if keeps_old_data(config) { OldData::Swapped } else { OldData::Flushed(disposal_on_replica(config)) };
    let becomes_base = config.appendonly;
    let prepared = prepare(host, plan, becomes_base, replaces, old_data)?;
    begin(host, prepared, LoadFor::Primary, old_data);
    Ok(())
}

/// Whether a replica keeps its data until its primary's are loaded. The setting cannot change during a load.
pub fn keeps_old_data(config: &Config) -> bool {
    config.repl_diskless_load == DisklessLoad::SwapDb
}

/// Whether a client wants a reload, and nothing is in its way. A rewrite ends first, because both make snapshots.
#[inline]
fn is_reload_due(host: &impl Host) -> bool {
    state(host).loader.is_asked()
        && !awaits_slots(host)
        && !snapshots::flush::is_pending(host)
        && !host.core().is_snapshot_finishing()
        && !manager::are_pending(host)
        && manager::rewrite(host).is_none()
        && !Condition::ShutdownRequested.holds(host)
}

fn judge_reloads(host: &mut impl FirstHost) {
    let (cores_count, is_loading) = (host.core().view.facts.cores_count, host.core().view.disk.loading);
    let node = host.node();
    let has_migrations = node.migrations.iter().any(|job| !job.state.is_over());
    let facts = Facts { cores_count, is_loading, is_saving: node.persistence.saving.is_under_way(), has_migrations };
    step(host, |loader| loader.judge_asked(facts));
}

/// The cores were told that data are about to be loaded. Meanwhile the node has another primary, or none.
#[cold]
fn end_vain_loading(host: &mut impl FirstHost) {
    if is_under_way(host) || is_preparing(host) || Condition::FullSyncReceived.holds(host) {
        return;
    }
    // The files are closed, and miss what changes until they have been rewritten.
    bus::step(host, ClusterEvent::LosingData);
    // The data stay, and so does what the files must have.
    let replaces_files = host.node().replication.upstream.is_some() && Condition::LackedData.holds(host);
    host.publish_disk(host.core().view.disk.after_loading(replaces_files));
}

/// Gives the machine an event, and carries out its actions.
fn step(host: &mut impl FirstHost, event: impl FnOnce(&mut Loader<ReplyTarget>) -> Vec<Action<ReplyTarget>>) {
    for action in event(&mut state_mut(host).loader) {
        match action {
            Action::Refuse(client, refusal) => host.answer(client, error_reply(&error_of(refusal))),
            Action::PublishLoading(loading) => host.publish_disk(DiskView { loading, ..host.core().view.disk.clone() }),
            Action::WriteJournals(number) => LoadingDriver::send_to_all(host, || LoadingMessage::WriteJournal(number)),
            Action::Save => snapshots::register_and_ask(host, SaveFor::Reload),
            Action::Load(client, order) => reload(host, client, order),
            Action::Finish(purpose, slots) => finish(host, purpose, &slots),
        }
    }
}

fn reload(host: &mut impl FirstHost, client: ReplyTarget, order: Reload) {
    let old_data = if order.empties { OldData::Flushed(Disposal::Now) } else { OldData::Merged };
    let prepared = plan_of(host, order).and_then(|plan| prepare(host, plan, false, order.replaces, old_data));
    let Ok(prepared) = prepared.inspect_err(|line| tracing::error!("{line}")) else {
        return step(host, |_| Loader::give_up(client, ReloadRefusal::NotLoaded));
    };
    let are_the_same = order.saves || order.append_only && host.core().log.journal.has_file();
    if !are_the_same {
        emit_on_first(host, NodeEvent::DataDiverges);
        own_files::forget_ancestry(host);
    }
    begin(host, prepared, LoadFor::Command(client), old_data);
}

fn plan_of(host: &mut impl FirstHost, order: Reload) -> Result<Plan, String> {
    if !order.append_only {
        own_files::place(host).adopt();
    }
    let config = &host.core().view.config;
    let plan = match (order.append_only, manager::open_folder(host)) {
        (false, _) => Plan::snapshot(&config.dbfilename)?,
        (true, Some(folder)) => Plan::append_only(folder)?,
        (true, None) if !Path::new(&config.appenddirname).is_dir() => None,
        (true, None) => Plan::append_only(&Folder::open(config)?)?,
    };
    plan.ok_or_else(|| "There is no file to load".to_owned())
}

/// Starts the thread that reads, and returns it with each core's part. With `replaces`, a key that is there already is
/// replaced. The error is a line for the log.
fn prepare(
    host: &mut impl FirstHost,
    plan: Plan,
    becomes_base: bool,
    replaces: bool,
    old_data: OldData,
) -> Result<Started, String> {
    let snapshot = own_files::place(host);
    let (core, wakers) = (host.core(), host.wakers());
    let mut prepared = Prepared::new(
        plan,
        None,
        &core.view.config,
        core.view.owners.clone(),
        wakers,
        core.view.facts.cores_count,
        LastRun::default(),
    );
    prepared.rules.replaces = replaces;
    prepared.reader.base_for = becomes_base.then(|| BaseFor {
        config: core.view.config.clone(),
        writers_count: core.view.writers_count(),
        ancestry: replacement::ancestry(host).clone(),
        snapshot,
    });
    prepared.reader.settings.defers_libraries = old_data == OldData::Swapped;
    let started = (prepared.reading(), prepared.take_parts());
    prepared.begin(false).map_err(|error| format!("Can't start a thread to load data: {error}"))?;
    Ok(started)
}

/// Has all cores load.
fn begin(host: &mut impl FirstHost, (reading, parts): Started, purpose: LoadFor<ReplyTarget>, old_data: OldData) {
    state_mut(host).loader.begin(purpose, parts.len());
    state_mut(host).reading = Some(reading);
    for (index, (inbox, rules)) in parts.into_iter().enumerate() {
        let order = LoadOrder { inbox, rules, old_data };
        LoadingDriver::send(host, CoreId::new(index), LoadingMessage::Load(order));
    }
    note_progress(host);
}

/// Brings INFO and the supervisor up to date, and tells the reader of its allowance and of what CONFIG SET has changed.
fn note_progress(host: &mut impl FirstHost) {
    let (mut core, own) = host.split_first();
    let LoadingDriver { reading: Some(reading), loader, .. } = own else { return };
    reading.shared.key_delay_us.store(core.view.config.key_load_delay, Ordering::Relaxed);
    let is_held = core.stalls.admit(Entry::Background, core.time.clock.unix(), |_| true).is_err();
    let allowed_bytes = if is_held { 0 } else { core.view.allowances().bytes_of(Consumer::Loading).max(1) };
    reading.shared.allowed_bytes.store(allowed_bytes, Ordering::Relaxed);
    core.memory.hold(Consumer::Loading, reading.shared.held_bytes.load(Ordering::Relaxed).cast_signed());
    let now = core.time.clock.unix();
    let loading = &mut core.node_mut().persistence.loading;
    let progress = reading.progress(loading.progress.map_or(now, |progress| progress.started));
    loading.progress = Some(progress);
    let (now_s, loaded_bytes) = (now.seconds(), Some(progress.loaded_bytes));
    if matches!(loader.purpose(), Some(LoadFor::Start)) && reading.told_s != now_s && reading.told_bytes != loaded_bytes
    {
        (reading.told_s, reading.told_bytes) = (now_s, loaded_bytes);
        supervisor::loading(&progress);
    }
}

/// Ends the load if all cores have their parts, unless that would change the data that clients see during CLIENT PAUSE.
#[cold]
fn finish_if_due(host: &mut impl FirstHost) {
    let (core, own) = (host.core(), state(host));
    if !own.loader.are_all_parts_loaded() {
        return;
    }
    let swaps =
        own.staging.is_some() && own.reading.as_ref().is_some_and(|reading| reading.shared.failure.get().is_none());
    if !swaps || core.view.hides_data() || !core.stalls.is_paused_by_client(core.time.clock.unix()) {
        step(host, Loader::finish);
    } else if !core.view.disk.is_swap_held && !host.is_publishing() {
        tracing::info!("MASTER <-> REPLICA sync: The new data are loaded, and wait for the end of CLIENT PAUSE");
        host.publish_disk(DiskView { is_swap_held: true, ..host.core().view.disk.clone() });
    }
}

/// All cores are done. In cluster mode, these slots have keys.
fn finish(host: &mut impl FirstHost, purpose: LoadFor<ReplyTarget>, slots: &SlotSet) {
    let Some(reading) = state_mut(host).reading.take() else { return };
    host.core_mut().memory.hold(Consumer::Loading, 0);
    let (shared, is_primarys) = (&reading.shared, matches!(purpose, LoadFor::Primary));
    let failure = shared.failure.get().cloned();
    let mut notes = std::mem::take(&mut *shared.notes());
    host.node_mut().persistence.loading.progress = None;
    if state(host).staging.is_some()
        && let Err(line) = failure.clone().map_or_else(|| swap_all(host, &notes.libraries, notes.indexes.take()), Err)
    {
        // Nothing has changed, so `end_vain_loading` follows.
        LoadingDriver::send_to_all(host, || LoadingMessage::Discard);
        return emit_on_first(host, NodeEvent::FullSyncLoaded(Err(line)));
    }
    emit_on_first(host, NodeEvent::ImportsLoaded { facts: &notes.imports, are_primarys: is_primarys });
    let node = host.node_mut();
    let loading = &mut node.persistence.loading;
    loading.last_keys_loaded = shared.keys.loaded.load(Ordering::Relaxed);
    loading.last_keys_expired = shared.keys.expired.load(Ordering::Relaxed);
    node.persistence.saving.note_loaded(matches!(purpose, LoadFor::Command(_)) && failure.is_some());
    // Without the primary's data the files of a replica stay as they are, and nothing is added to them.
    let replaces_files = is_primarys && failure.is_some() && node.replication.upstream.is_some();
    let view = host.core().view.disk.after_loading(replaces_files);
    match purpose {
        LoadFor::Start => finish_start(host, notes, slots, view),
        LoadFor::Primary => {
            if let Some((folder, files)) = notes.folder {
                manager::start(host, folder, files);
                // The base is in the primary's format, and may be the same file as `dbfilename`.
                if host.core().view.config.appendonly {
                    host.node_mut().persistence.append_only.schedule();
                }
            }
            if failure.is_none() {
                count_unsaved_changes(host.core_mut(), &reading);
                let open = notes.open_slots.unwrap_or(SlotChanges::whole_set(Vec::new()));
                bus::apply_slot_changes(host, &open);
            } else {
                // Clients must not see half of the data.
                LoadingDriver::send_to_all(host, || LoadingMessage::Discard);
            }
            replacement::on_loaded(host, failure.is_some());
            host.publish_disk(view);
            emit_on_first(host, NodeEvent::FullSyncLoaded(failure.map_or(Ok(notes.history), Err)));
        }
        LoadFor::Command(client) => {
            let reply = reload_reply(host, reading.source, failure);
            host.publish(vec![StateUpdate::Disk(view)], Some((client, reply)));
        }
    }
}

/// Lets the save points see a snapshot that was loaded from memory. Each key that has gone or come is a change, and so is
/// the load itself, which has replaced the libraries.
fn count_unsaved_changes(core: &mut Core, reading: &Reading) {
    if reading.is_from_memory {
        let keys = [&reading.shared.keys.before, &reading.shared.keys.loaded];
        core.keyspace.stats.dirty += 1 + keys.iter().map(|count| count.load(Ordering::Relaxed)).sum::<u64>();
    }
}

/// Replaces the libraries, the search indexes and the keys of all cores with those that were loaded beside them.
///
/// # Errors
/// A line for the log. The old data are untouched.
fn swap_all(host: &mut impl FirstHost, codes: &[Vec<u8>], indexes: Option<Update>) -> Result<(), String> {
    host.abort_script();
    libraries::restore(host.core_mut(), codes, RestorePolicy::Flush)
        .map_err(|text| format!("Failed creating the library: {}", user_data::command_error(&text)))?;
    [Update::clearing()]
        .into_iter()
        .chain(indexes)
        .for_each(|update| _ = search::apply(&mut host.first_core(), update));
    LoadingDriver::send_to_all(host, || LoadingMessage::Swap);
    host.publish_effects();
    Ok(())
}

fn finish_start(host: &mut impl FirstHost, notes: Notes, slots: &SlotSet, view: DiskView) {
    own_files::on_started(host, &notes.history);
    emit_on_first(host, NodeEvent::HistoryLoaded(notes.history));
    if let Some((folder, files)) = notes.folder {
        manager::start(host, folder, files);
    }
    let updates = [StateUpdate::Disk(view)].into_iter().chain(bus::claim_slots(host, slots));
    host.publish(updates.collect(), None);
    let has_libraries = host.core().scripting.libraries().count() > 0;
    bus::step_with(host, |machine, _| {
        machine.note(Fact::LoadedKeys(slots));
        if has_libraries {
            machine.note(Fact::LoadedLibraries);
        }
    });
    emit_on_first(host, NodeEvent::Started);
    process::log_readiness(&host.core().view.config);
    supervisor::ready();
}

fn reload_reply(host: &mut impl FirstHost, source: Source, failure: Option<String>) -> Box<ReplyBuffer> {
    match (source, &failure) {
        (Source::Snapshot, _) => tracing::warn!("DB reloaded by DEBUG RELOAD"),
        (Source::AppendOnly, None) => {
            tracing::warn!("Append Only File loaded by DEBUG LOADAOF");
            let changes = host.core().memory.ledger().posted(Posted::Changes);
            host.node_mut().persistence.saving.forget_changes(changes);
        }
        // The node cannot go on with half of the append-only files.
        (Source::AppendOnly, Some(line)) => {
            log::complain(line);
            process::exit(1);
        }
    }
    if failure.is_some() { error_reply(&error_of(ReloadRefusal::NotLoaded)) } else { ok_reply() }
}

fn error_of(refusal: ReloadRefusal) -> CommandError {
    CommandError::text_static(match refusal {
        ReloadRefusal::Loading => return CommandError::Loading,
        ReloadRefusal::Saving => "ERR Background save already in progress",
        ReloadRefusal::Migrating => "ERR Slots are being migrated",
        ReloadRefusal::NotSaved => "ERR",
        ReloadRefusal::NotLoaded => "ERR Error trying to load the RDB dump, check server logs.",
    })
}
