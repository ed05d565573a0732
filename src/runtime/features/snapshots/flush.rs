//! Keeps a start after a crash from bringing back the keys that `FLUSHALL` has removed.
//!
//! With save points, a disk thread replaces `dbfilename` with a snapshot without keys. Until then nothing is sent to the
//! client that has flushed: neither its reply, nor a replica's acknowledgement. An ordinary snapshot could not do this
//! job, because it may have to wait for one that is sent to a slow replica. One follows soon, and records the
//! replication offset.

use std::collections::VecDeque;
use std::fs::File;
use std::sync::{Arc, OnceLock};

use super::file::FileSettings;
use super::{SnapshotsDriver, cancel, current, file, file_settings, header, own_files, state, state_mut};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::persistence::snapshots::cut::SnapshotMessage;
use crate::persistence::snapshots::machine::Outcome;
use crate::persistence::snapshots::saving::SaveFor;
use crate::runtime::features::disk::{self, Queue, Task};
use crate::runtime::features::events::{NodeEvent, emit_on_first};
use crate::runtime::features::host::Cores;
use crate::runtime::features::{Driver, FirstHost, Host};

/// The files that are not stored yet, the oldest first (core 0).
#[derive(Default)]
pub(super) struct Flushes(VecDeque<Flush>);

struct Flush {
    task: Task<Stored>,
    /// Set by the thread when it takes the job, or by core 0 when a later flush has made it needless.
    taken: Arc<OnceLock<()>>,
    ended: Arc<OnceLock<()>>,
    clients: Vec<ClientRef>,
    /// The cut of the `SAVE` that ends with this file: it has asked for one with the present data.
    replaced_cut: Option<u64>,
}

/// What has become of `dbfilename`.
enum Stored {
    /// With the old file.
    Replaced(Option<File>),
    Removed,
    Unchanged,
}

impl Flushes {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the snapshot of this cut ends with a flush's file, whatever its own writer reports.
    #[inline]
    pub fn replaces(&self, cut: u64) -> bool {
        self.0.iter().any(|flush| flush.replaced_cut == Some(cut))
    }

    /// What is set when all of them have ended.
    pub fn end(&self) -> Option<Arc<OnceLock<()>>> {
        self.0.back().map(|flush| flush.ended.clone())
    }
}

/// The node has removed all keys for `client` (core 0). Gives up a snapshot that would put them into `dbfilename`, and with
/// save points empties that file, or else removes it.
pub fn replace_file(host: &mut impl Host, client: ClientRef) {
    let Some(host) = &mut host.require_first() else { return };
    let has_save_points = !host.core().view.config.save.is_empty();
    let outdated = current(host).filter(|purpose| match purpose {
        SaveFor::Background | SaveFor::ReplicasFile => true,
        SaveFor::Foreground => has_save_points,
        // No reply leaves after the cut of a shutdown or a reload. The others go elsewhere.
        SaveFor::Shutdown(_) | SaveFor::Reload | SaveFor::Rewrite | SaveFor::Replicas => false,
    });
    if let (Some(_), Some(target)) = (outdated, &state(host).target)
        && let Some(path) = target.withdraw()
    {
        disk::run(host, Queue::Data, || std::fs::remove_file(path));
    }
    let replaced_cut = (outdated == Some(SaveFor::Foreground)).then(|| host.cut().number);
    if has_save_points {
        begin(host, client, replaced_cut);
    }
    if outdated.is_some() && replaced_cut.is_none() {
        host.node_mut().persistence.saving.cancel_background();
        cancel(host, Outcome::GivenUp);
    }
}

/// Whether `dbfilename` may still have keys that were flushed.
pub fn is_pending(host: &impl Host) -> bool {
    !state(host).flushes.is_empty()
}

/// This core alone has removed its keys. The other cores' keys must stay in the file, so a snapshot becomes due.
pub fn schedule(host: &mut impl Host) {
    SnapshotsDriver::send(host, CoreId::FIRST, SnapshotMessage::CoreFlushed);
}

/// Keeps the output of a client of this core back, or lets it leave again.
pub(super) fn hold_output(host: &mut impl Host, client: ClientRef, waits: bool) {
    if host.core_mut().own_client(client).is_some()
        && let Some(connection) = host.connection_mut(client.index)
    {
        connection.awaits_flush = waits;
        host.schedule_send(client.index);
    }
}

/// Does what has waited for the files that are stored. Returns true if there were any.
#[inline]
pub(super) fn poll(host: &mut impl FirstHost) -> bool {
    let mut has_ended = false;
    while let Some(stored) = state(host).flushes.0.front().and_then(|flush| flush.task.poll()) {
        end(host, stored);
        has_ended = true;
    }
    has_ended
}

fn begin(host: &mut impl FirstHost, client: ClientRef, replaced_cut: Option<u64>) {
    let ancestry = own_files::ancestry(host).clone();
    let bytes = header::without_keys(&mut host.first_core(), header::Kind::Flushed, Some(&ancestry));
    let settings = file_settings(host, None);
    let flushes = &mut state_mut(host).flushes.0;
    let is_needless = flushes.back().is_some_and(|last| last.taken.set(()).is_ok());
    let needless = if is_needless { flushes.pop_back() } else { None };
    let mut clients = needless.map(|flush| flush.clients).unwrap_or_default();
    if !clients.contains(&client) {
        clients.push(client);
    }
    let [taken, ended]: [Arc<OnceLock<()>>; 2] = Default::default();
    let job = {
        let (taken, ended) = (taken.clone(), ended.clone());
        move || {
            let stored = if taken.set(()).is_ok() { store(&settings, &bytes) } else { Stored::Unchanged };
            _ = ended.set(());
            stored
        }
    };
    let task = disk::run(host, Queue::Data, job);
    state_mut(host).flushes.0.push_back(Flush { task, taken, ended, clients, replaced_cut });
    SnapshotsDriver::send(host, client.core, SnapshotMessage::AwaitFlush { client, waits: true });
}

#[cold]
fn end(host: &mut impl FirstHost, stored: Stored) {
    let Some(flush) = state_mut(host).flushes.0.pop_front() else { return };
    if flush.replaced_cut == Some(host.cut().number) {
        cancel(host, if matches!(stored, Stored::Replaced(_)) { Outcome::Saved } else { Outcome::Failed });
    }
    match stored {
        Stored::Replaced(old) => disk::discard(host, old),
        Stored::Removed => {}
        Stored::Unchanged => {
            let now_s = host.core().time.clock.unix().seconds();
            host.node_mut().persistence.saving.note_failure(now_s);
            host.publish_refusal();
        }
    }
    for client in flush.clients {
        let waits = state(host).flushes.0.iter().any(|later| later.clients.contains(&client));
        SnapshotsDriver::send(host, client.core, SnapshotMessage::AwaitFlush { client, waits });
    }
    if super::is_idle(host) {
        emit_on_first(host, NodeEvent::SnapshotReleased);
    }
}

/// Waits for the disk. If that refuses the file, the old one is removed, which may make room. A failure is logged.
fn store(settings: &FileSettings, bytes: &[u8]) -> Stored {
    let write = || {
        let old = file::replace_now(settings.clone(), bytes).inspect_err(|line| tracing::warn!("{line}")).ok()?;
        tracing::info!("DB saved on disk");
        Some(Stored::Replaced(old))
    };
    if let Some(stored) = write() {
        return stored;
    }
    if let Err(line) = file::remove_now(settings) {
        tracing::warn!("A restart would bring back the keys that FLUSHALL has removed: {line}");
        return Stored::Unchanged;
    }
    write().unwrap_or_else(|| {
        tracing::warn!(
            "FLUSHALL has removed the old snapshot. Until a new one is saved, a restart loses the functions"
        );
        Stored::Removed
    })
}
