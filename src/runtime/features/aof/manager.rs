//! The driver of core 0's `Files` (`persistence::aof`). It connects them with the folder, the snapshots and the
//! recorders. Every call on the folder is a job of `disk`.

use std::mem::ManuallyDrop;
use std::path::PathBuf;

use super::ancestry_notes::AncestryNotes;
use super::folder::remove_stop_line;
use super::marker::{Gap, Marker};
use super::writer;
use super::{Folder, clean_stop};
use crate::base::core_id::{CoreId, CoreSet};
use crate::cluster::migration::End;
use crate::persistence::aof::files::{
    Action, Context, Facts, Files, FolderFacts, FolderJob, Made, Rewrite, RewritePlace,
};
use crate::persistence::aof::orders::{AppendFile, FileMessage, FileOrder, FileReport, SwitchKind};
use crate::persistence::snapshots::machine::Outcome;
use crate::persistence::snapshots::saving::SaveFor;
use crate::runtime::features::data_dir::names::marker_name;
use crate::runtime::features::disk::{self, Queue, Task};
use crate::runtime::features::events::{Condition, NodeEvent, emit_on_first};
use crate::runtime::features::host::Pending;
use crate::runtime::features::snapshots::{self, Base, DueSnapshot, header, own_files};
use crate::runtime::features::{Driver, Feature, FirstHost, Host, bus, retired};

/// The result of a job on the folder.
enum Done {
    /// For the rewrite with this number.
    Opened(u64, Result<Folder, String>),
    Worked(Folder, Result<Made, String>),
}

/// Core 0's state.
#[derive(Default)]
pub struct ManagerDriver {
    files: Files,
    /// `None` while it is closed, or a thread has it.
    folder: Option<Folder>,
    /// Where the folder is that was open last.
    path: PathBuf,
    /// The marker has not been deleted since the folder was opened or marked.
    may_be_marked: bool,
    /// The last change of the marker, until it is on the disk.
    marking: Option<Task<()>>,
    job: Option<Task<Done>>,
    /// Snapshots that must be deleted as soon as nobody writes to them.
    needless: Vec<PathBuf>,
    notes: Option<Box<AncestryNotes>>,
}

impl Feature for ManagerDriver {
    type Message = FileReport;

    fn receive(host: &mut impl Host, from: CoreId, report: FileReport) {
        let Some(host) = &mut host.require_first() else { return };
        let is_flush = matches!(report, FileReport::Switched { kind: SwitchKind::Flush, .. });
        if is_flush && from == CoreId::FIRST && files(host).is_recording() {
            let base = header::base_without_keys(&mut host.first_core());
            state_mut(host).files.keep_flushed_base(base);
        }
        step(host, |files, cx| files.reported(cx, from, report));
    }

    fn tick(host: &mut impl Host) {
        let Some(host) = &mut host.first() else { return };
        if host.core().view.disk.loading {
            // A flush waits for its files, and the reload waits for the flush.
            if Condition::PreparingReload.holds(host) && are_pending(host) {
                advance(host);
            }
            return;
        }
        let size = host.core().log.file().size();
        report(host, FileReport::Size(size));
        if retired::have_all_ended(host) {
            let needless = std::mem::take(&mut state_mut(host).needless);
            disk::remove(host, needless);
        }
        if !host.core().awaits_base() {
            writer::on_base_settled(host);
        }
        if let Some(base) = base_of_whole_files(host) {
            let mut notes = state_mut(host).notes.take().unwrap_or_default();
            notes.tick(host, base);
            state_mut(host).notes = Some(notes);
        }
        advance(host);
        step(host, Files::begin_due_rewrite);
        host.publish_refusal();
    }

    /// Takes in what the thread has done, and begins or ends the files.
    #[inline(always)]
    fn poll(host: &mut impl Host) -> bool {
        let Some(host) = &mut host.first() else { return false };
        clear_marker_if_complete(host);
        state_mut(host).marking.take_if(|task| task.poll().is_some());
        let done = state(host).job.as_ref().and_then(Task::poll);
        let has_ended = done.map(|done| end_job(host, done)).is_some();
        let needs_attention = files(host).needs_attention(host.core().view.records_in_files());
        has_ended | (needs_attention && step(host, Files::attend))
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        files(host).have_ended()
    }

    /// Removes the manifest's stop line and notes the clean stop, once all cores have their writes on the disk. Keeps the lock on
    /// the folder until the process has ended, because other cores may still write.
    fn after_stop(host: &mut impl Host) {
        if let Some(host) = &mut host.first().filter(|host| base_of_whole_files(host).is_some()) {
            state_mut(host).notes.take().unwrap_or_default().write_last(host);
        }
        let needs_note = host.core().view.config.has_bus() && files(host).are_on() && !are_pending(host);
        let cluster = host.core().node.as_ref().and_then(|node| node.cluster.as_deref());
        let is_member = cluster.is_some_and(|cluster| cluster.machine().in_sync().has_stopped_beside_others());
        if let Some(folder) = state_mut(host).folder.take().map(ManuallyDrop::new) {
            host.last_stop().set_work(move || {
                let expect = |_| if is_member { clean_stop::expect(folder.files()) } else { Ok(()) };
                if needs_note && let Err(error) = clean_stop::write(folder.files()).and_then(expect) {
                    tracing::warn!("Can't note that the append-only files are synced: {error}");
                }
                remove_stop_line(folder.files()).unwrap_or_else(|line| tracing::warn!("{line}"));
            });
        }
        if host.core().log.file().writer().is_all_durable() {
            host.last_stop().report_clean_stop();
        }
    }
}

#[inline]
fn state(host: &impl Host) -> &ManagerDriver {
    host.state()
}

#[inline]
fn state_mut(host: &mut impl Host) -> &mut ManagerDriver {
    host.split().1
}

fn files(host: &impl Host) -> &Files {
    &state(host).files
}

// ---- events ----------------------------------------------------------------------------------------------------------

/// The files of this folder lead to the data that were just loaded. Gives each core its file, in their order.
pub fn start(host: &mut impl FirstHost, folder: Folder, files: Vec<AppendFile>) {
    let facts = adopt(host, folder);
    step(host, |machine, cx| machine.start(cx, facts));
    for (index, file) in files.into_iter().enumerate() {
        writer::tell(host, CoreId::new(index), FileMessage::Open(Box::new(file)));
    }
}

pub fn begin_at(host: &mut impl Host, cut: u64) {
    state_mut(host).files.begin_at(cut);
}

/// Tells core 0 about this core's file.
pub fn report(host: &mut impl Host, report: FileReport) {
    ManagerDriver::send(host, CoreId::FIRST, report);
}

/// Ends the files if changes must not be recorded any more. A turn ends, so no core has begun with what comes next.
#[inline]
pub fn end_unwanted(host: &mut impl Host) {
    if files(host).is_recording() && !host.core().view.records_in_files() {
        host.on_first(|host| step(host, Files::end_unwanted));
    }
}

/// Begins the next job, if there is one.
pub fn advance(host: &mut impl FirstHost) {
    step(host, Files::advance);
}

/// Begins the rewrite that BGREWRITEAOF has registered.
pub fn begin_rewrite(host: &mut impl Host) {
    let Some(host) = &mut host.require_first() else { return };
    step(host, Files::begin_rewrite);
}

/// Begins the snapshot of the rewrite.
pub fn begin_base(host: &mut impl FirstHost, due: DueSnapshot) {
    let base = rewrite(host).map(|rewrite| Base {
        folder: rewrite.place.folder.clone(),
        name: rewrite.place.name.clone(),
        begins_files: rewrite.begins_files,
        switches_files: rewrite.switches_files,
    });
    snapshots::begin_file(host, due, base);
}

/// Handles the end of the rewrite's snapshot. `outcome` says whether it was saved, and is `None` if it was cancelled.
pub fn on_base_saved(host: &mut impl FirstHost, outcome: Option<bool>) {
    step(host, |files, cx| files.base_is_written(cx, outcome));
}

pub fn cancel_rewrite(host: &mut impl FirstHost) {
    step(host, Files::give_up_rewrite);
}

/// See [`Files::prepare_relocation`].
pub fn prepare_relocation(host: &mut impl FirstHost, relocation: u64, takers: CoreSet) -> bool {
    step(host, |files, cx| files.prepare_relocation(cx, relocation, takers))
}

/// See [`Files::cancel_relocation`].
pub fn cancel_relocation(host: &mut impl FirstHost) {
    step(host, Files::cancel_relocation);
}

/// See [`Files::expect_givers`].
pub fn expect_givers(host: &mut impl Host, relocation: u64, givers: CoreSet) {
    state_mut(host).files.expect_givers(relocation, givers);
}

/// The node is to end as soon as [`lets_node_end`].
pub fn end_with_node(host: &mut impl FirstHost) {
    step(host, Files::end_with_node);
}

/// The node does not wait for its end any more.
pub fn release_node(host: &mut impl Host) {
    state_mut(host).files.release_node();
}

// ---- questions -------------------------------------------------------------------------------------------------------

/// The folder, if it is open and no job is under way.
pub fn open_folder(host: &impl Host) -> Option<&Folder> {
    state(host).folder.as_ref()
}

pub fn rewrite(host: &impl Host) -> Option<&Rewrite> {
    files(host).rewrite()
}

pub fn are_pending(host: &impl Host) -> bool {
    files(host).are_pending()
}

/// Whether no core has a file, and the folder is marked and closed.
pub fn are_closed(host: &impl Host) -> bool {
    files(host).are_closed() && state(host).marking.is_none()
}

pub fn is_naming_base(host: &impl Host) -> bool {
    files(host).is_naming()
}

pub fn does_taker_wait(host: &impl Host) -> bool {
    files(host).does_taker_wait()
}

pub fn lets_node_end(host: &mut impl FirstHost) -> bool {
    step(host, |files, cx| files.lets_node_end(cx))
}

/// The number of the base, or 0, if the files have all data and no job changes them.
fn base_of_whole_files(host: &impl Host) -> Option<u64> {
    let is_whole = files(host).are_on()
        && !are_pending(host)
        && host.core().has_whole_data()
        && host.core().view.records_in_files();
    let manifest = open_folder(host).filter(|_| is_whole)?.files().manifest;
    Some(manifest.base.as_ref().map_or(0, |base| base.sequence))
}

// ---- actions ---------------------------------------------------------------------------------------------------------

/// Gives the machine an event, and carries out its actions.
fn step<T>(host: &mut impl FirstHost, event: impl FnOnce(&mut Files, &mut Context<'_>) -> T) -> T {
    let core = host.core();
    let facts = Facts {
        now_ms: host.now_ms(),
        now_s: core.time.clock.unix().seconds(),
        is_importing: host.node().migrations.open(End::Import).next().is_some(),
        writers_count: core.view.writers_count(),
        is_loading: core.view.disk.loading,
        are_files_replaced: core.view.disk.replaces_files,
        is_cut_beginning: snapshots::is_cut_beginning(host),
        is_writing_base: snapshots::current(host) == Some(SaveFor::Rewrite),
        may_save: snapshots::is_idle(host)
            && !Condition::ShuttingDown.holds(host)
            && core.has_whole_data()
            && !Condition::FullSyncReceived.holds(host),
    };
    let (mut core, own) = host.split_first::<ManagerDriver>();
    let (node, config, _) = core.split();
    let books = &mut node.persistence.append_only;
    let mut cx = Context { books, config, facts, actions: Vec::new() };
    let outcome = event(&mut own.files, &mut cx);
    cx.actions.into_iter().for_each(|action| carry_out(host, action));
    outcome
}

fn carry_out(host: &mut impl FirstHost, action: Action) {
    match action {
        Action::Order { core, begun_at, order } => {
            writer::tell(host, core, FileMessage::Order { begun_at, order });
        }
        Action::GiveSpareFile { core, begun_at, succession } => {
            let file = state_mut(host).folder.as_mut().and_then(|folder| folder.take_spare_file(core));
            let file = Box::new(file.expect("spare files are handed out before the next job"));
            writer::tell(host, core, FileMessage::Order { begun_at, order: FileOrder::File { file, succession } });
        }
        Action::OpenFolder(number) => open_for_rewrite(host, number),
        Action::Work(job) => begin_job(host, job),
        Action::CloseFolder => state_mut(host).folder = None,
        Action::MarkIncomplete => mark_incomplete(host),
        Action::Delete(path) => state_mut(host).needless.push(path),
        Action::BeginSnapshot => {
            tracing::info!(
                "Background append only file rewriting started by pid {}",
                host.core().view.facts.process_id
            );
            snapshots::ask(host, SaveFor::Rewrite, None);
        }
        Action::GiveUpSnapshot => snapshots::cancel(host, Outcome::GivenUp),
        Action::TakeSnapshotBack => snapshots::take_back(host, |purpose| purpose == SaveFor::Rewrite),
        Action::BaseIsNamed => writer::on_base_settled(host),
        Action::PublishRefusal => host.publish_refusal(),
    }
}

fn open_for_rewrite(host: &mut impl FirstHost, number: u64) {
    if let Some(folder) = open_folder(host) {
        let opened = (facts_of(folder), place_of_rewrite(folder, number));
        return step(host, |files, cx| files.folder_opened(cx, Ok(opened)));
    }
    let config = host.core().view.config.clone();
    let (snapshot, ancestry) = (own_files::place(host), own_files::ancestry(host).clone());
    let open = move || {
        let folder = Folder::open_to_replace(&config, &ancestry, &snapshot)
            .and_then(|mut folder| folder.settle_doubts(&config, snapshot.files()).map(|()| folder));
        // The folder may be new, and nothing is appended to its files yet.
        Marker::of(&config).iter_mut().for_each(|marker| marker.set(Gap::LastWrites));
        Done::Opened(number, folder)
    };
    state_mut(host).job = Some(disk::run(host, Queue::Data, open));
}

fn place_of_rewrite(folder: &Folder, number: u64) -> RewritePlace {
    let name = folder.temporary_name("rewriteaof", number);
    RewritePlace { folder: folder.files().folder.to_owned(), name, first: folder.next_increment() }
}

/// Keeps a folder that has just been opened.
fn adopt(host: &mut impl FirstHost, folder: Folder) -> FolderFacts {
    host.node_mut().persistence.append_only.note_use(folder.files().folder);
    let (core, own) = host.split::<ManagerDriver>();
    own.path = folder.files().folder.to_owned();
    own.may_be_marked = core.view.config.has_bus();
    facts_of(own.folder.insert(folder))
}

fn mark_incomplete(host: &mut impl FirstHost) {
    if !host.core().view.config.has_bus() {
        return;
    }
    // After `CONFIG SET appendonly no`, the next turn answers writes that the files lack. That command has waited for the marker,
    // which is missing only if the files have become complete just then, or `dir` has changed.
    let (config, own) = (&host.core().view.config, state(host));
    let is_marked = || own.marking.is_none() && own.path.join(marker_name(&config.appendfilename)).exists();
    let must_wait = !(config.appendonly || is_marked());
    state_mut(host).may_be_marked = true;
    change_marker(host, |marker| marker.set(Gap::LastWrites));
    if must_wait {
        state_mut(host).marking.take().iter().for_each(Task::wait);
    }
}

/// Deletes the marker once the files have all data of this node, and these are the data of its shard.
#[inline]
fn clear_marker_if_complete(host: &mut impl FirstHost) {
    // A `CONFIG SET appendonly no` may have set the marker, and then have been refused.
    if host.node().disk_waits.has_used_data && !host.has_pending(Pending::DiskWaits) {
        host.node_mut().disk_waits.has_used_data = false;
        state_mut(host).may_be_marked |= host.core().view.config.has_bus();
    }
    let is_recording = || host.core().view.config.appendonly && !host.core().view.disk.loading && files(host).are_on();
    if state(host).may_be_marked && is_recording() && bus::has_data_of_shard(host) {
        state_mut(host).may_be_marked = false;
        change_marker(host, Marker::clear);
    }
}

fn change_marker(host: &mut impl FirstHost, change: fn(&mut Marker)) {
    let path = state(host).path.clone();
    let file_name = host.core().view.config.appendfilename.clone();
    state_mut(host).marking = Some(disk::run(host, Queue::Data, move || change(&mut Marker::read(path, &file_name))));
}

fn begin_job(host: &mut impl FirstHost, job: FolderJob) {
    let mut folder = state_mut(host).folder.take().expect("a job begins when the folder is open and free");
    let work = move || {
        let result = folder.work(&job).map(|files| Made { files, base_bytes: folder.base_bytes() });
        Done::Worked(folder, result)
    };
    state_mut(host).job = Some(disk::run(host, Queue::Data, work));
}

fn end_job(host: &mut impl FirstHost, done: Done) {
    state_mut(host).job = None;
    match done {
        Done::Opened(number, folder) => {
            let opened = folder.map(|folder| {
                let place = place_of_rewrite(&folder, number);
                (adopt(host, folder), place)
            });
            step(host, |files, cx| files.folder_opened(cx, opened));
        }
        Done::Worked(mut folder, result) => {
            disk::remove(host, folder.take_remains());
            let facts = facts_of(state_mut(host).folder.insert(folder));
            step(host, |files, cx| files.job_ended(cx, facts, result));
        }
    }
    emit_on_first(host, NodeEvent::FolderJobEnded);
}

fn facts_of(folder: &Folder) -> FolderFacts {
    FolderFacts {
        has_unnamed: folder.has_unnamed(),
        keeps_history: folder.keeps_history(),
        increments_count: folder.files().manifest.increments.len(),
        is_switching: folder.files().manifest.switching_from.is_some(),
        has_stop_line: folder.files().manifest.has_stop_line,
        stop_line_due_ms: (!folder.files().manifest.has_stop_line).then_some(0),
    }
}
