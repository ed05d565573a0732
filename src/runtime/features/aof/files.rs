//! The driver of core 0's `Files` (`persistence::append_only`). It connects them with the folder, the snapshots and the
//! recorders. A thread does each job on the folder.

use std::path::PathBuf;
use std::sync::mpsc::{Receiver, channel};

use super::Folder;
use super::folder::remove;
use super::recording;
use crate::base::core_id::CoreId;
use crate::persistence::aof::files::{
    Action, Context, Facts, Files, FolderFacts, FolderJob, Made, Rewrite, RewritePlace,
};
use crate::persistence::aof::orders::{AppendFile, FileReport, RecorderMessage, SwitchKind};
use crate::persistence::snapshots::machine::Outcome;
use crate::persistence::snapshots::saving::SaveFor;
use crate::runtime::features::snapshots::{self, snapshot_header};
use crate::runtime::features::{Feature, Tell, loading, replication, shutdown};
use crate::runtime::process::threads;
use crate::runtime::server::CoreServer;

/// What the thread sends back.
type Done = (Folder, Result<Made, String>);

/// Core 0's state.
#[derive(Default)]
pub struct FilesDriver {
    files: Files,
    /// `None` while it is closed, or a thread has it.
    folder: Option<Folder>,
    job: Option<Receiver<Done>>,
    /// Snapshots that must be deleted as soon as nobody writes to them.
    needless: Vec<PathBuf>,
}

impl Feature for FilesDriver {
    type Message = FileReport;

    fn receive(requests: &mut CoreServer, from: CoreId, report: FileReport) {
        let is_flush = matches!(report, FileReport::Switched { kind: SwitchKind::Flush, .. });
        if is_flush && from == CoreId::FIRST && files(requests).is_recording() {
            let base = snapshot_header::base_without_keys(&mut requests.core);
            state(requests).files.keep_flushed_base(base);
        }
        step(requests, |files, cx| files.reported(cx, from, report));
    }

    fn tick(requests: &mut CoreServer) {
        if requests.core.id != CoreId::FIRST {
            return;
        }
        if requests.core.disk.loading {
            // A flush waits for its files, and the reload waits for the flush.
            if loading::is_preparing(requests) && are_pending(requests) {
                advance(requests);
            }
            return;
        }
        let figures = requests.core.append_figures;
        report(requests, FileReport::Size { size_bytes: figures.size_bytes, base_bytes: figures.base_bytes });
        if requests.retired_threads.is_empty() {
            delete_needless(state(requests));
        }
        if !requests.core.awaits_base() {
            recording::end_waits_for_base(requests);
        }
        advance(requests);
        step(requests, Files::begin_due_rewrite);
        requests.publish_refusal();
    }

    /// Takes in what the thread has done, and begins or ends the files.
    #[inline]
    fn attend(requests: &mut CoreServer) -> bool {
        if requests.core.id != CoreId::FIRST {
            return false;
        }
        let done = state(requests).job.as_ref().and_then(|job| job.try_recv().ok());
        let has_ended = done.map(|done| end_job(requests, done)).is_some();
        let needs_attention = files(requests).needs_attention(requests.core.records_in_files());
        has_ended | (needs_attention && step(requests, Files::attend))
    }

    #[inline]
    fn has_work(requests: &CoreServer) -> bool {
        files(requests).have_ended()
    }
}

fn state(requests: &mut CoreServer) -> &mut FilesDriver {
    &mut requests.features.files
}

fn files(requests: &CoreServer) -> &Files {
    &requests.features.files.files
}

// ---- events ----------------------------------------------------------------------------------------------------------

/// The files of this folder lead to the data that were just loaded. Gives each core its file, in their order.
pub fn start(requests: &mut CoreServer, folder: Folder, files: Vec<AppendFile>) {
    let facts = facts_of(&folder);
    state(requests).folder = Some(folder);
    step(requests, |machine, cx| machine.start(cx, facts));
    for (index, file) in files.into_iter().enumerate() {
        recording::tell(requests, CoreId::new(index), RecorderMessage::Open(Box::new(file)));
    }
}

pub fn begin_at(requests: &mut CoreServer, cut: u64) {
    state(requests).files.begin_at(cut);
}

/// Tells core 0 about this core's file.
pub fn report(requests: &mut CoreServer, report: FileReport) {
    FilesDriver::tell(requests, CoreId::FIRST, report);
}

/// Ends the files if changes must not be recorded any more. A turn ends, so no core has begun with what comes next.
#[inline]
pub fn end_unwanted(requests: &mut CoreServer) {
    if files(requests).is_recording() && !requests.core.records_in_files() {
        step(requests, Files::end_unwanted);
    }
}

/// Begins the next job, if there is one.
pub fn advance(requests: &mut CoreServer) {
    step(requests, Files::advance);
}

/// Begins the rewrite that BGREWRITEAOF has registered.
pub fn begin_rewrite(requests: &mut CoreServer) {
    step(requests, Files::begin_rewrite);
}

/// The snapshot of the rewrite has ended. `outcome` is `None` if it was given up.
pub fn base_is_written(requests: &mut CoreServer, outcome: Option<bool>) {
    step(requests, |files, cx| files.base_is_written(cx, outcome));
}

pub fn give_up_rewrite(requests: &mut CoreServer) {
    step(requests, Files::give_up_rewrite);
}

pub fn giver_is_safe(requests: &mut CoreServer, relocation: u64) {
    step(requests, |files, cx| files.giver_is_safe(cx, relocation));
}

/// The node is to end as soon as [`lets_node_end`].
pub fn end_with_node(requests: &mut CoreServer) {
    step(requests, Files::end_with_node);
}

/// The node does not wait for its end any more.
pub fn release_node(requests: &mut CoreServer) {
    state(requests).files.release_node();
}

/// The core stops. Other cores may still write, so the lock on the folder must hold until the process has ended.
pub fn keep_locked(requests: &mut CoreServer) {
    std::mem::forget(state(requests).folder.take());
}

// ---- questions -------------------------------------------------------------------------------------------------------

/// The folder, if it is open and no job is under way.
pub fn open_folder(requests: &CoreServer) -> Option<&Folder> {
    requests.features.files.folder.as_ref()
}

pub fn rewrite(requests: &CoreServer) -> Option<&Rewrite> {
    files(requests).rewrite()
}

pub fn are_pending(requests: &CoreServer) -> bool {
    files(requests).are_pending(requests.is_relocating())
}

/// Whether no core has a file, and the folder is closed.
pub fn are_closed(requests: &CoreServer) -> bool {
    files(requests).are_closed()
}

pub fn is_naming_base(requests: &CoreServer) -> bool {
    files(requests).is_naming()
}

pub fn does_taker_wait(requests: &CoreServer) -> bool {
    files(requests).does_taker_wait()
}

pub fn lets_node_end(requests: &mut CoreServer) -> bool {
    step(requests, |files, cx| files.lets_node_end(cx))
}

// ---- actions ---------------------------------------------------------------------------------------------------------

/// Gives the machine an event, and carries out its actions.
fn step<T>(requests: &mut CoreServer, event: impl FnOnce(&mut Files, &mut Context<'_>) -> T) -> T {
    let core = &requests.core;
    let facts = Facts {
        now_ms: requests.now_ms(),
        now_s: core.clock.unix().seconds(),
        writers_count: core.writers_count(),
        is_loading: core.disk.loading,
        are_files_replaced: core.disk.replaces_files,
        is_relocating: requests.is_relocating(),
        is_cut_beginning: snapshots::is_cut_beginning(requests),
        is_writing_base: snapshots::current(requests) == Some(SaveFor::Rewrite),
        may_save: snapshots::is_idle(requests)
            && !shutdown::is_under_way(requests)
            && core.has_whole_data()
            && !replication::primary::has_received_data(requests),
    };
    let node = requests.core.node.as_mut().expect("only core 0 has the folder");
    let (books, config) = (&mut node.persistence.append_only, &requests.core.config);
    let mut cx = Context { books, config, facts, actions: Vec::new() };
    let outcome = event(&mut requests.features.files.files, &mut cx);
    cx.actions.into_iter().for_each(|action| carry_out(requests, action));
    outcome
}

fn carry_out(requests: &mut CoreServer, action: Action) {
    match action {
        Action::Order { core, begun_at, order } => {
            recording::tell(requests, core, RecorderMessage::Order { begun_at, order });
        }
        Action::OpenFolder(number) => open_for_rewrite(requests, number),
        Action::Work(job) => begin_job(requests, job),
        Action::CloseFolder => state(requests).folder = None,
        Action::Delete(path) => state(requests).needless.push(path),
        Action::BeginSnapshot => {
            tracing::info!("Background append only file rewriting started by pid {}", requests.core.facts.process_id);
            snapshots::ask(requests, SaveFor::Rewrite, None);
        }
        Action::GiveUpSnapshot => snapshots::give_up(requests, Outcome::GivenUp),
        Action::TakeSnapshotBack => snapshots::take_back(requests, |purpose| purpose == SaveFor::Rewrite),
        Action::BaseIsNamed => recording::end_waits_for_base(requests),
        Action::PublishRefusal => requests.publish_refusal(),
    }
}

fn open_for_rewrite(requests: &mut CoreServer, number: u64) {
    let folder = state(requests).folder.take().map_or_else(|| Folder::open(&requests.core.config), Ok);
    let opened = folder.map(|folder| {
        let name = folder.temporary_name("rewriteaof", number);
        let place = RewritePlace { folder: folder.path().to_owned(), name, first: folder.next_increment() };
        (facts_of(state(requests).folder.insert(folder)), place)
    });
    step(requests, |files, cx| files.folder_opened(cx, opened));
}

fn begin_job(requests: &mut CoreServer, job: FolderJob) {
    let folder = state(requests).folder.take().expect("a job begins when the folder is open and free");
    let ((give, given), (report, done)) = (channel::<Folder>(), channel());
    let (report_failure, bell) = (report.clone(), requests.mesh.bell_pull());
    let started = threads::spawn("append-only", move || {
        let Ok(mut folder) = given.recv() else { return };
        let result = folder.work(&job).map(|files| Made { files, base_bytes: folder.base_bytes() });
        let remains = folder.take_remains();
        let _ = report.send((folder, result));
        bell.ring();
        // Cores wait for their files and for the folder, but not for this.
        remove(remains);
    });
    // Without a thread the job fails like any other, and is tried again.
    match started {
        Ok(_) => _ = give.send(folder),
        Err(error) => {
            _ = report_failure.send((folder, Err(format!("Can't start a thread for the AOF files: {error}"))))
        }
    }
    state(requests).job = Some(done);
}

fn end_job(requests: &mut CoreServer, (folder, result): Done) {
    let facts = facts_of(&folder);
    let own = state(requests);
    (own.folder, own.job) = (Some(folder), None);
    step(requests, |files, cx| files.job_ended(cx, facts, result));
    shutdown::folder_job_ended(requests);
}

/// A thread deletes them, because they may be large. Without a thread they stay until the next time.
fn delete_needless(state: &mut FilesDriver) {
    if state.needless.is_empty() {
        return;
    }
    let paths = state.needless.clone();
    if threads::spawn("append-only", move || remove(paths)).is_ok() {
        state.needless.clear();
    }
}

fn facts_of(folder: &Folder) -> FolderFacts {
    FolderFacts { has_unnamed: folder.has_unnamed(), keeps_history: folder.keeps_history() }
}
