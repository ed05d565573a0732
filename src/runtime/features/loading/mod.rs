//! The driver of loading (`persistence::loading`): every core's slices, and what core 0 does before and after them.
//!
//! `runtime::persistence::loading` reads the files.

pub mod load;

use std::path::Path;
use std::sync::atomic::Ordering;

use super::aof::Folder;
use super::aof::files;
use super::{Feature, Tell, bus, migration, replication, shutdown, snapshots};
use crate::base::core_id::CoreId;
use crate::base::slot::{SLOTS_COUNT, Slot, SlotSet};
use crate::cluster::slot_changes::SlotChanges;
use crate::engine::core::{Core, Effect, Publication};
use crate::engine::error::CommandError;
use crate::engine::execute::Call;
use crate::engine::scripting::libraries;
use crate::engine::{flush, tracking};
use crate::keyspace::Disposal;
use crate::persistence::loading::Reload;
use crate::persistence::loading::machine::{Action, Facts, LoadFor, Loader, ReloadRefusal};
use crate::persistence::snapshots::saving::SaveFor;
use crate::persistence::state::DiskView;
use crate::replication::history::HistoryFacts;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::net::connection::Connection;
use crate::runtime::process::{self, log, supervisor};
use crate::runtime::server::CoreServer;
use crate::runtime::server::finish::{error_reply, ok_reply};
use load::{Inbox, KeyRules, LoadOrder, Part, Plan, Prepared, Reading, Slice, Source};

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
    /// The receiver must delete all its keys, because the data were damaged on some core.
    Empty,
}

/// The thread that reads, and what each core needs to load its part.
type Started = (Reading, Vec<(Inbox, KeyRules)>);

/// One core's state.
#[derive(Default)]
pub struct LoadingDriver {
    part: Option<Box<Part>>,
    /// Core 0 waits to hear that this core's journal is written, for the reload of this number.
    awaits_journal: Option<u64>,
    /// Core 0 only.
    loader: Loader<ReplyTarget>,
    reading: Option<Reading>,
}

impl Feature for LoadingDriver {
    type Message = LoadingMessage;

    fn receive(requests: &mut CoreServer, _: CoreId, message: LoadingMessage) {
        match message {
            LoadingMessage::Reload { client, order } => state(requests).loader.ask(client, order),
            LoadingMessage::WriteJournal(number) => state(requests).awaits_journal = Some(number),
            LoadingMessage::JournalWritten { number, is_written } => {
                step(requests, |loader| loader.journal_written(number, is_written))
            }
            LoadingMessage::Load(order) => take_order(requests, order),
            LoadingMessage::Loaded(slots) => step(requests, |loader| loader.part_loaded(slots.as_deref())),
            LoadingMessage::Empty => {
                tracking::flushed(&mut requests.core);
                requests.core.keyspace.flush(None, Disposal::Background);
                requests.core.settle();
            }
        }
    }

    #[inline]
    fn attend(requests: &mut CoreServer) -> bool {
        state(requests).part.take().is_some_and(|part| load_slice(requests, part))
    }

    #[inline]
    fn settle(requests: &mut CoreServer) {
        if is_reload_due(requests) {
            judge_reloads(requests);
        }
        if requests.core.disk.loading && requests.core.id == CoreId::FIRST {
            end_vain_loading(requests);
        }
        if let Some(number) = state(requests).awaits_journal {
            tell_of_journal(requests, number);
        }
    }

    #[inline]
    fn has_work(requests: &CoreServer) -> bool {
        has_more_to_load(requests) || is_reload_due(requests)
    }
}

fn state(requests: &mut CoreServer) -> &mut LoadingDriver {
    &mut requests.features.loading
}

// ---- every core ------------------------------------------------------------------------------------------------------

/// The node starts, and this core loads its part of the files. Core 0 has the `reading`.
pub fn start(requests: &mut CoreServer, inbox: Inbox, rules: KeyRules, reading: Option<Reading>) {
    if rules.drops_expired {
        replication::log::keep_from_start(requests);
    }
    requests.core.suspend_journal(true);
    let (part, cores_count) = (Part::new(inbox, rules, &requests.core), requests.core.facts.cores_count);
    let own = state(requests);
    if reading.is_some() {
        own.loader.begin(LoadFor::Start, cores_count);
    }
    (own.part, own.reading) = (Some(Box::new(part)), reading);
}

/// Whether this core has something to load at once.
#[inline]
pub fn has_more_to_load(requests: &CoreServer) -> bool {
    requests.features.loading.part.as_ref().is_some_and(|part| part.has_more())
}

/// DEBUG RELOAD or DEBUG LOADAOF. No later request of the client runs before everything is loaded.
#[cold]
pub fn ask_to_reload(requests: &mut CoreServer, connection: &mut Connection, call: &Call<'_>, wanted: bool) {
    let is_reload = |effect: &Effect| matches!(effect, Effect::Reload(_));
    if let Some((client, Effect::Reload(order))) = requests.run_for_effect(connection, call, wanted, is_reload) {
        LoadingDriver::tell(requests, CoreId::FIRST, LoadingMessage::Reload { client, order });
    }
}

fn take_order(requests: &mut CoreServer, order: LoadOrder) {
    if order.empties {
        requests.give_script_up();
    }
    requests.do_put_off();
    let core = &mut requests.core;
    let dirty = core.keyspace.stats.dirty;
    if order.empties {
        tracking::flushed(core);
        if core.id == CoreId::FIRST {
            libraries::forget_all(core);
        }
        let in_background = order.is_primarys && core.config.replica_lazy_flush;
        core.keyspace.flush(None, if in_background { Disposal::Background } else { Disposal::Now });
    }
    core.settle();
    replication::log::feed(requests);
    // What is loaded is in a file already.
    requests.core.suspend_journal(true);
    requests.core.keyspace.stats.dirty = dirty;
    state(requests).part = Some(Box::new(Part::new(order.inbox, order.rules, &requests.core)));
}

/// Returns true if there was something to load.
fn load_slice(requests: &mut CoreServer, mut part: Box<Part>) -> bool {
    let dirty = requests.core.keyspace.stats.dirty;
    let came_to = part.slice(&mut requests.core);
    // What was loaded is no change.
    requests.core.keyspace.stats.dirty = dirty;
    note_progress(requests);
    if came_to == Slice::Ended {
        requests.core.suspend_journal(false);
        let slots = requests.core.cluster.enabled.then(|| Box::new(slots_with_keys(&requests.core)));
        LoadingDriver::tell(requests, CoreId::FIRST, LoadingMessage::Loaded(slots));
    } else {
        state(requests).part = Some(part);
    }
    requests.core.settle();
    requests.carry_out_effects();
    came_to != Slice::Idle
}

/// Tells core 0 that this core's journal is written, or cannot be written now.
#[cold]
fn tell_of_journal(requests: &mut CoreServer, number: u64) {
    // A slow script, or a flush under way, would change data later. The files would lack that.
    requests.give_script_up();
    let is_flushing = requests.gathers.iter().any(|(_, gather)| flush::drops_all_keys(gather.call.command.spec()));
    let figures = requests.core.append_figures;
    let is_written = !is_flushing && requests.core.journal.is_empty() && figures.buffer_bytes == 0;
    if is_written || figures.is_failing {
        state(requests).awaits_journal = None;
        LoadingDriver::tell(requests, CoreId::FIRST, LoadingMessage::JournalWritten { number, is_written });
    }
}

fn slots_with_keys(core: &Core) -> SlotSet {
    (0..SLOTS_COUNT as u16).map(Slot::new).filter(|slot| core.keyspace.slot_len(0, *slot) > 0).collect()
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

/// Whether the cores are loading.
pub fn is_under_way(requests: &CoreServer) -> bool {
    requests.features.loading.reading.is_some()
}

/// Whether a reload has been accepted, and does not load yet.
pub fn is_preparing(requests: &CoreServer) -> bool {
    requests.features.loading.loader.is_preparing()
}

/// Whether nothing is loaded, and no client has asked for it.
pub fn is_idle(requests: &CoreServer) -> bool {
    !is_under_way(requests) && !is_preparing(requests) && !requests.features.loading.loader.is_asked()
}

/// The snapshot of a reload has been written, or will not be.
pub fn saved_to_reload(requests: &mut CoreServer, is_saved: bool) {
    step(requests, |loader| loader.saved(is_saved));
}

/// Refuses the reload that has been accepted, and does not load yet.
pub fn call_reload_off(requests: &mut CoreServer) {
    step(requests, Loader::call_off);
}

/// Has all cores load a primary's data in place of their own. With `appendonly yes`, the snapshot becomes the base
/// before the load ends. So this node has it after a crash, even if it is promoted at once.
///
/// # Errors
/// A line for the log. The data are untouched.
pub fn load_primarys(requests: &mut CoreServer, plan: Plan) -> Result<(), String> {
    // On a replica that takes writes, what clients have sent before may still come.
    let replaces = !requests.core.config.replica_read_only;
    let opened = requests.core.config.appendonly.then(|| Folder::open(&requests.core.config));
    let folder = opened.and_then(|opened| opened.inspect_err(|line| tracing::warn!("{line}")).ok());
    let prepared = prepare(requests, plan, folder, replaces)?;
    begin(requests, prepared, LoadFor::Primary, true);
    Ok(())
}

/// Has all cores delete their keys.
pub fn empty_all(requests: &mut CoreServer) {
    LoadingDriver::tell_all(requests, || LoadingMessage::Empty);
}

/// Whether a client wants a reload, and nothing is in its way. A rewrite ends first, because both make snapshots.
#[inline]
fn is_reload_due(requests: &CoreServer) -> bool {
    requests.features.loading.loader.is_asked()
        && !files::are_pending(requests)
        && files::rewrite(requests).is_none()
        && !shutdown::is_asked(requests)
}

fn judge_reloads(requests: &mut CoreServer) {
    let (cores_count, is_loading) = (requests.core.facts.cores_count, requests.core.disk.loading);
    let node = requests.core.node();
    let has_migrations = node.migrations.iter().any(|job| !job.state.is_over());
    let facts = Facts { cores_count, is_loading, is_saving: node.persistence.saving.is_under_way(), has_migrations };
    step(requests, |loader| loader.judge_asked(facts));
}

/// The cores were told that data are about to be loaded. Meanwhile the node has another primary, or none.
#[cold]
fn end_vain_loading(requests: &mut CoreServer) {
    if is_under_way(requests) || is_preparing(requests) || replication::primary::has_received_data(requests) {
        return;
    }
    // The data stay, and so does what the files must have.
    let replaces_files =
        requests.core.node().replication.upstream.is_some() && replication::primary::lacked_data(requests);
    requests.publish_disk(DiskView {
        loading: false,
        is_load_brief: false,
        replaces_files,
        ..requests.core.disk.clone()
    });
}

/// Gives the machine an event, and carries out its actions.
fn step(requests: &mut CoreServer, event: impl FnOnce(&mut Loader<ReplyTarget>) -> Vec<Action<ReplyTarget>>) {
    for action in event(&mut state(requests).loader) {
        match action {
            Action::Refuse(client, refusal) => requests.answer(client, error_reply(&error_of(refusal))),
            Action::PublishLoading(loading) => {
                requests.publish_disk(DiskView { loading, ..requests.core.disk.clone() })
            }
            Action::WriteJournals(number) => LoadingDriver::tell_all(requests, || LoadingMessage::WriteJournal(number)),
            Action::Save => snapshots::register_and_ask(requests, SaveFor::Reload),
            Action::Load(client, order) => reload(requests, client, order),
            Action::Finish(purpose, slots) => finish(requests, purpose, &slots),
        }
    }
}

fn reload(requests: &mut CoreServer, client: ReplyTarget, order: Reload) {
    let prepared = plan_of(requests, order).and_then(|plan| prepare(requests, plan, None, order.replaces));
    let Ok(prepared) = prepared.inspect_err(|line| tracing::error!("{line}")) else {
        return step(requests, |_| Loader::give_up(client, ReloadRefusal::NotLoaded));
    };
    let are_the_same = order.saves || order.append_only && requests.core.journal.has_file();
    if !are_the_same {
        replication::replicas::begin_history_anew(requests);
    }
    begin(requests, prepared, LoadFor::Command(client), order.empties);
}

fn plan_of(requests: &CoreServer, order: Reload) -> Result<Plan, String> {
    let config = &requests.core.config;
    let plan = match (order.append_only, files::open_folder(requests)) {
        (false, _) => Plan::snapshot(config)?,
        (true, Some(folder)) => Plan::append_only(folder)?,
        (true, None) if !Path::new(&config.appenddirname).is_dir() => None,
        (true, None) => Plan::append_only(&Folder::open(config)?)?,
    };
    plan.ok_or_else(|| "There is no file to load".to_owned())
}

/// Starts the thread that reads, and returns it with each core's part. With `replaces`, a key that is there already is
/// replaced. The error is a line for the log.
fn prepare(requests: &CoreServer, plan: Plan, folder: Option<Folder>, replaces: bool) -> Result<Started, String> {
    let (core, bells) = (&requests.core, requests.mesh.bells());
    let folder = folder.map(|folder| (folder, core.writers_count()));
    let mut prepared = Prepared::new(plan, folder, &core.config, core.owners.clone(), bells, core.facts.cores_count);
    prepared.rules.replaces = replaces;
    let started = (prepared.reading(), prepared.parts());
    prepared.begin(false).map_err(|error| format!("Can't start a thread to load data: {error}"))?;
    Ok(started)
}

/// Has all cores load. With `empties` their keys go first.
fn begin(requests: &mut CoreServer, (reading, parts): Started, purpose: LoadFor<ReplyTarget>, empties: bool) {
    let is_primarys = matches!(purpose, LoadFor::Primary);
    state(requests).loader.begin(purpose, parts.len());
    state(requests).reading = Some(reading);
    for (index, (inbox, rules)) in parts.into_iter().enumerate() {
        let order = LoadOrder { inbox, rules, empties, is_primarys };
        LoadingDriver::tell(requests, CoreId::new(index), LoadingMessage::Load(order));
    }
    note_progress(requests);
}

/// Brings INFO and the supervisor up to date, and tells the reader what CONFIG SET has changed.
fn note_progress(requests: &mut CoreServer) {
    let LoadingDriver { reading: Some(reading), loader, .. } = &mut requests.features.loading else { return };
    reading.shared.key_delay_us.store(requests.core.config.key_load_delay, Ordering::Relaxed);
    let now = requests.core.clock.unix();
    let loading = &mut requests.core.node().persistence.loading;
    let progress = reading.progress(loading.progress.map_or(now, |progress| progress.started));
    loading.progress = Some(progress);
    let (now_s, loaded_bytes) = (now.seconds(), Some(progress.loaded_bytes));
    if matches!(loader.purpose(), Some(LoadFor::Start)) && reading.told_s != now_s && reading.told_bytes != loaded_bytes
    {
        (reading.told_s, reading.told_bytes) = (now_s, loaded_bytes);
        supervisor::loading(&progress);
    }
}

/// All cores are done. In cluster mode, these slots have keys.
fn finish(requests: &mut CoreServer, purpose: LoadFor<ReplyTarget>, slots: &SlotSet) {
    let Some(reading) = state(requests).reading.take() else { return };
    let (shared, is_primarys) = (&reading.shared, matches!(purpose, LoadFor::Primary));
    let failure = shared.failure();
    migration::import::note_loaded(requests, &shared.take_imports(), is_primarys);
    let node = requests.core.node();
    let loading = &mut node.persistence.loading;
    loading.progress = None;
    loading.last_keys_loaded = shared.keys_loaded.load(Ordering::Relaxed);
    loading.last_keys_expired = shared.keys_expired.load(Ordering::Relaxed);
    node.persistence.saving.note_loaded(matches!(purpose, LoadFor::Command(_)) && failure.is_some());
    // Without the primary's data the files of a replica stay as they are, and nothing is added to them.
    let replaces_files = is_primarys && failure.is_some() && node.replication.upstream.is_some();
    let view = DiskView { loading: false, is_load_brief: false, replaces_files, ..requests.core.disk.clone() };
    match purpose {
        LoadFor::Start => finish_start(requests, &reading, slots, view),
        LoadFor::Primary => {
            if let Some((folder, files)) = shared.take_folder() {
                files::start(requests, folder, files);
                // The base is in the primary's format, and may be the same file as `dbfilename`.
                requests.core.node().persistence.append_only.schedule();
            }
            if failure.is_none() {
                let open = shared.open_slots.get().cloned().unwrap_or(SlotChanges::whole_set(Vec::new()));
                replication::cluster::apply_slot_changes(requests, &open);
            }
            requests.publish_disk(view);
            replication::primary::loaded(requests, failure.map_or(Ok(shared.history()), Err));
        }
        LoadFor::Command(client) => {
            let reply = reload_reply(&mut requests.core, reading.source, failure);
            requests.publish_and_answer(vec![Publication::Disk(view)], client, reply);
        }
    }
}

fn finish_start(requests: &mut CoreServer, reading: &Reading, slots: &SlotSet, view: DiskView) {
    let is_base = reading.source == Source::AppendOnly;
    replication::take_history_up(requests, HistoryFacts { is_base, ..reading.shared.history() });
    if let Some((folder, files)) = reading.shared.take_folder() {
        files::start(requests, folder, files);
    }
    let publications = [Publication::Disk(view)].into_iter().chain(bus::claim_slots(requests, slots));
    requests.publish(publications.collect(), None);
    bus::step(requests, |machine, _| machine.note_start(slots));
    migration::import::end_those_of_before(requests);
    process::log_readiness(&requests.core.config);
    supervisor::ready();
}

fn reload_reply(core: &mut Core, source: Source, failure: Option<String>) -> Box<ReplyBuffer> {
    match (source, &failure) {
        (Source::Snapshot, _) => tracing::warn!("DB reloaded by DEBUG RELOAD"),
        (Source::AppendOnly, None) => {
            tracing::warn!("Append Only File loaded by DEBUG LOADAOF");
            let changes = core.ledger.changes();
            core.node().persistence.saving.forget_changes(changes);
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
