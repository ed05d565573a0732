//! Core 0's care of the node's files: it follows the ancestry of the data in memory, and the copies that are set aside.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{SnapshotsDriver, state, state_mut};
use crate::base::leadership::Files;
use crate::engine::memory::Posted;
use crate::persistence::ancestry::{Ancestry, Observation, Point, Tracker};
use crate::persistence::copies::{Reason, SetAsideCopy};
use crate::replication::history::HistoryFacts;
use crate::runtime::features::data_dir::copies::Copies;
use crate::runtime::features::data_dir::doubts::{Doubt, Doubts};
use crate::runtime::features::data_dir::files_record::{FilesRecord, Role};
use crate::runtime::features::data_dir::place::{AppendOnlyFiles, OwnSnapshot, SnapshotPlace};
use crate::runtime::features::data_dir::stored_files::StoredFiles;
use crate::runtime::features::disk::{self, Queue, Task};
use crate::runtime::features::{FirstHost, Host};

/// While there are copies, the node looks so often whether they are still there, and leave enough room.
const REVIEW_INTERVAL_MS: u64 = 1000;

/// What the files that a start loads say about their data.
#[derive(Clone, Default)]
pub enum Loaded {
    #[default]
    Unknown,
    /// The latest snapshot of a node in this folder.
    Snapshot(Ancestry),
    /// A snapshot that somebody has put there.
    Restored(Ancestry),
    Files(FilesRecord),
}

/// What a start has found in `dir`.
#[derive(Default)]
pub struct Found {
    pub loaded: Loaded,
    pub copies: Vec<SetAsideCopy>,
    /// The node has come second, and would take the first one's name after a crash until it has saved.
    pub lacks_port_file: bool,
}

/// Core 0's state.
#[derive(Default)]
pub(super) struct OwnFiles {
    pub snapshot: OwnSnapshot,
    pub files_doubts: Doubts,
    pub tracker: Tracker,
    /// Until the load of the start has ended.
    loaded: Loaded,
    /// How many origins this process has named.
    origins_count: u64,
    have_copies_changed: Arc<AtomicBool>,
    /// As of the last review.
    has_copies: bool,
    awaits_targets: bool,
    review: Option<Task<Vec<SetAsideCopy>>>,
    /// In monotonic milliseconds.
    next_review_ms: u64,
}

// ---- events ----------------------------------------------------------------------------------------------------------

/// Keeps what the start has taken and found.
pub fn start(host: &mut impl FirstHost, own: OwnSnapshot, found: Found) {
    let own_files = &mut state_mut(host).own_files;
    (own_files.snapshot, own_files.loaded) = (own, found.loaded);
    own_files.has_copies = !found.copies.is_empty();
    forget_ancestry(host);
    let persistence = &mut host.node_mut().persistence;
    persistence.copies = found.copies;
    if found.lacks_port_file {
        persistence.saving.schedule();
    }
}

/// The node has loaded its files at the start, and they say this about their replication history.
pub fn on_started(host: &mut impl FirstHost, facts: &HistoryFacts) {
    let origin = new_origin(host);
    let loaded = std::mem::take(&mut state_mut(host).own_files.loaded);
    let mut ancestry = match (loaded.clone(), facts.append_only) {
        (Loaded::Unknown, _) | (_, Some(Files::Rewound)) => Ancestry::unknown(origin),
        (Loaded::Snapshot(ancestry), _) => ancestry,
        (Loaded::Restored(ancestry), _) => ancestry.restored(origin),
        (Loaded::Files(record), files) => ancestry_of_files(record, matches!(files, Some(Files::Complete(_)))),
    };
    // A snapshot's ancestry has its offset already, or leaves it out on purpose.
    if !matches!(loaded, Loaded::Snapshot(_)) {
        let points = facts.id.zip(facts.place).into_iter().chain(facts.at_least);
        points.for_each(|(id, offset)| ancestry.pass(Point { id, offset }));
    }
    state_mut(host).own_files.tracker = Tracker::new(ancestry, 0);
}

/// The node has other data from now on, whose ancestry is not known.
pub fn forget_ancestry(host: &mut impl FirstHost) {
    let ancestry = Ancestry::unknown(new_origin(host));
    take_ancestry(host, ancestry);
}

/// The node has loaded data of this ancestry in place of its own.
pub(super) fn take_ancestry(host: &mut impl FirstHost, ancestry: Ancestry) {
    let changes = host.core().memory.ledger().posted(Posted::Changes);
    let tracker = &mut state_mut(host).own_files.tracker;
    *tracker = Tracker::new(ancestry, changes.max(tracker.changes()));
}

/// Periodic work. No data must be loading.
pub(super) fn tick(host: &mut impl FirstHost) {
    let (core, driver) = host.split::<SnapshotsDriver>();
    driver.own_files.snapshot.follow(&core.view.config);
    let changes = core.memory.ledger().posted(Posted::Changes);
    observe(host, changes);
    review_copies(host);
}

/// The node has become a primary. It may write and be a replica again before the next tick.
pub fn on_promoted(host: &mut impl FirstHost) {
    if !host.core().view.disk.loading {
        observe(host, state(host).own_files.tracker.changes());
    }
}

/// Brings the ancestry up to date with so many `changes` of all cores. No data must be loading.
pub(super) fn observe(host: &mut impl FirstHost, changes: u64) {
    let seen = observation(host, changes);
    state_mut(host).own_files.tracker.observe(&seen);
}

/// Brings the ancestry up to date for the end of the node. With `may_have_written`, its last write is taken to be just now.
pub fn observe_end(host: &mut impl FirstHost, may_have_written: bool) {
    let changes = host.core().memory.ledger().posted(Posted::Changes).max(state(host).own_files.tracker.changes());
    observe(host, changes + u64::from(may_have_written));
}

/// The ancestry of a snapshot that has so many `changes` of all cores, and stands at this replication offset.
pub(super) fn ancestry_of_snapshot(host: &mut impl FirstHost, changes: u64, offset: u64) -> Ancestry {
    let mut seen = observation(host, changes);
    (seen.point.offset, seen.data_offset) = (offset, seen.data_offset.min(offset));
    state_mut(host).own_files.tracker.observe_snapshot(&seen)
}

/// The data in memory are about to lose keys that the present snapshot has. The next one that begins sets it aside.
pub fn doubt_snapshot(host: &mut impl FirstHost, reason: Reason) -> Doubt {
    state_mut(host).own_files.snapshot.doubts.raise(reason)
}

/// Takes a doubt back. Returns false if a snapshot has begun with it.
pub fn withdraw_doubt(host: &mut impl FirstHost, doubt: &Doubt) -> bool {
    state_mut(host).own_files.snapshot.doubts.withdraw(doubt)
}

/// Says whether the targets of moves have yet to say that they have saved. Until then, the copies for them are not reported.
pub fn await_targets(host: &mut impl FirstHost, awaits: bool) {
    state_mut(host).own_files.awaits_targets = awaits;
}

/// Deletes a copy that has waited for the targets of a move.
pub fn release_copy(host: &mut impl FirstHost, folder: PathBuf) {
    let copies = copies(host);
    // A review under way would still list it.
    state_mut(host).own_files.review = None;
    disk::run(host, Queue::Cleanup, move || copies.release(&folder));
}

/// Tells a successor whether it must wait for this node's last snapshot.
pub fn set_stopping(host: &impl Host, is_stopping: bool) {
    state(host).own_files.snapshot.set_stopping(is_stopping);
}

// ---- questions -------------------------------------------------------------------------------------------------------

/// The ancestry of the data in memory, as of the last observation.
pub fn ancestry(host: &impl Host) -> &Ancestry {
    state(host).own_files.tracker.ancestry()
}

/// Whether a replica has acknowledged so lately that a failover may lose the next write.
pub fn has_replica(host: &impl Host) -> bool {
    state(host).own_files.tracker.has_replica(host.now_ms())
}

/// The node's copies, for a thread that may wait for the disk.
pub fn copies(host: &impl Host) -> Copies {
    Copies::of(&host.core().view.config, state(host).own_files.have_copies_changed.clone())
}

/// Where a snapshot of the present data goes that becomes `dbfilename`.
pub fn place(host: &mut impl FirstHost) -> SnapshotPlace {
    let was_user = host.node().persistence.append_only.has_used(&host.core().view.config);
    let doubts = was_user.then(|| state_mut(host).own_files.files_doubts.share());
    let config = &host.core().view.config;
    let files = StoredFiles::of(config, copies(host), doubts);
    let files_state = match config.appendonly {
        false => AppendOnlyFiles::Outdated,
        true if host.core().awaits_base() => AppendOnlyFiles::Pending,
        true => AppendOnlyFiles::Current,
    };
    let copies = copies(host);
    let (core, driver) = host.split::<SnapshotsDriver>();
    driver.own_files.snapshot.follow(&core.view.config);
    driver.own_files.snapshot.place(&core.view.config, copies, files, files_state)
}

// ---- helpers ---------------------------------------------------------------------------------------------------------

/// With `are_complete`, the files have every write of their node.
fn ancestry_of_files(record: FilesRecord, are_complete: bool) -> Ancestry {
    let FilesRecord { ancestry, role, grown_bytes, .. } = record;
    let ancestry = match role {
        Role::Replica => ancestry.lacking_last_writes().of_replica(),
        // A write is in the files before a replica gets it.
        _ if are_complete => ancestry.having_written(grown_bytes),
        _ => ancestry.lacking_last_writes(),
    };
    if role == Role::LonePrimary && grown_bytes > 0 { ancestry.settled() } else { ancestry }
}

/// A point that no other data have.
fn new_origin(host: &mut impl FirstHost) -> Point {
    state_mut(host).own_files.origins_count += 1;
    Point { id: host.core().view.facts.run_id, offset: state(host).own_files.origins_count }
}

fn observation(host: &impl FirstHost, changes: u64) -> Observation {
    let replication = &host.node().replication;
    let servers =
        replication.replicas.list.iter().filter(|replica| replica.facts.is_server() && replica.acked.is_some());
    Observation {
        now_ms: host.now_ms(),
        changes,
        point: Point { id: replication.history.id, offset: replication.place_of_all() },
        data_offset: replication.place_of_data(),
        fork: replication.history.fork().map(|fork| Point { id: fork.id, offset: fork.offset }),
        has_offsets: replication.upstream.is_some() || replication.log.is_kept(),
        is_replica: replication.upstream.is_some(),
        is_linked: replication.upstream.as_ref().is_some_and(|upstream| upstream.is_linked()),
        acknowledged_ms: servers.filter_map(|replica| u64::try_from(replica.heard.0).ok()).max(),
    }
}

fn review_copies(host: &mut impl FirstHost) {
    let now_ms = host.now_ms();
    let own = &mut state_mut(host).own_files;
    if let Some(review) = &own.review {
        let Some(mut copies) = review.poll() else { return };
        (own.review, own.has_copies) = (None, !copies.is_empty());
        copies.retain(|copy| !(own.awaits_targets && copy.reason == Reason::MovedKeys));
        host.node_mut().persistence.copies = copies;
    } else if own.have_copies_changed.swap(false, Ordering::Relaxed) || own.has_copies && now_ms >= own.next_review_ms {
        (own.has_copies, own.next_review_ms) = (true, now_ms + REVIEW_INTERVAL_MS);
        let copies = copies(host);
        state_mut(host).own_files.review = Some(disk::run(host, Queue::Cleanup, move || copies.review()));
    }
}
