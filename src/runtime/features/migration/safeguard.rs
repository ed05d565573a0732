//! The target makes imported keys safe before it asks for the next step: on its disk, and on its replicas.
//!
//! The keys may be years old, and the source deletes them once the slots have moved. Without this, a loss of power or a
//! failover of the target right after the move would lose whole slots. It is done twice: at the end of the snapshot, while
//! clients still write, and for the few later changes while writes are held.

use super::{MigrationDriver, Said, job_named, state_mut, step, tell_first};
use crate::base::hex::HexId;
use crate::cluster::migration::{Event, Word};
use crate::persistence::aof::waits::Waiter;
use crate::replication::replicas::Having;
use crate::runtime::features::aof::writer;
use crate::runtime::features::replication::feed;
use crate::runtime::features::{Driver, Host};

/// How long a move waits for a replica that is slow: after the snapshot, and while writes are held.
const SNAPSHOT_LIMIT_MS: u64 = 10_000;
const PAUSED_LIMIT_MS: u64 = 500;
/// Replicas report once a second. A move does not wait for one that has been silent for longer than this.
const SILENCE_MAX_S: i64 = 1;

/// A word of the source that the job does not get yet.
pub(super) struct Safeguard {
    job: HexId,
    word: Word,
    awaits_fsync: bool,
    /// The cores that have not yet given their records to the replication backlog.
    unfed_cores_count: usize,
    /// The offset that replicas must acknowledge. It is known when all cores have answered.
    offset: u64,
    /// In monotonic milliseconds. It limits only the wait for replicas.
    deadline_ms: u64,
}

/// The source has said `word`, and all cores have applied what came before it (core 0).
pub(super) fn begin(host: &mut impl Host, job: HexId, word: Word) {
    if find(host, job).is_some() {
        // A source that does not wait for the answer to its last word: the job refuses that.
        return step(host, job, Event::Heard(word));
    }
    let (awaits_fsync, unfed_cores_count) = (host.core().records_in_files(), host.core().facts.cores_count);
    let deadline_ms = host.now_ms() + if word == Word::Paused { PAUSED_LIMIT_MS } else { SNAPSHOT_LIMIT_MS };
    state_mut(host).safeguards.push(Safeguard { job, word, awaits_fsync, unfed_cores_count, offset: 0, deadline_ms });
    if awaits_fsync {
        writer::fsync_now(host, Waiter::Import(job));
    }
    MigrationDriver::send_to_all(host, || Said::Feed(job));
}

/// Gives this core's records to the replication backlog, and tells core 0 (any core).
pub(super) fn feed(host: &mut impl Host, job: HexId) {
    feed::flush_journal(host);
    tell_first(host, Said::Fed(job));
}

pub(super) fn on_fed(host: &mut impl Host, job: HexId) {
    let offset = host.core_mut().node().replication.place_of_data();
    if let Some(safeguard) = find(host, job) {
        (safeguard.unfed_cores_count, safeguard.offset) = (safeguard.unfed_cores_count - 1, offset);
        if safeguard.unfed_cores_count == 0 {
            let replicas = &mut host.core_mut().node().replication.replicas;
            (replicas.is_awaited_by_import, replicas.must_be_asked) = (true, true);
            poll(host);
        }
    }
}

/// All cores have what came before the job's last word on the disk.
pub fn on_fsynced(host: &mut impl Host, job: HexId) {
    if let Some(safeguard) = find(host, job) {
        safeguard.awaits_fsync = false;
        poll(host);
    }
}

/// Gives the jobs whose keys are safe their words (core 0). Returns true if there were any.
pub fn poll(host: &mut impl Host) -> bool {
    if state_mut(host).safeguards.is_empty() {
        return false;
    }
    let (now_ms, now) = (host.now_ms(), host.core().clock.monotonic());
    let (core, own) = host.split::<MigrationDriver>();
    let replicas = &mut core.node().replication.replicas;
    let is_safe = |safeguard: &mut Safeguard| {
        let mut behind = replicas.behind(safeguard.offset);
        let is_replicated = !behind.any(|replica| replica.state.is_online() && replica.lag_s(now) <= SILENCE_MAX_S);
        !safeguard.awaits_fsync
            && safeguard.unfed_cores_count == 0
            && (is_replicated || now_ms >= safeguard.deadline_ms)
    };
    let safe: Vec<Safeguard> = own.safeguards.extract_if(.., is_safe).collect();
    replicas.is_awaited_by_import = !own.safeguards.is_empty();
    for Safeguard { job, word, offset, .. } in &safe {
        let count = host.core_mut().node().replication.replicas.count_having(Having::Applied, Some(*offset));
        if let Some(job) = job_named(host, *job).filter(|job| *word == Word::Paused && !job.state.is_over()) {
            tracing::info!("Slot migration {}: {count} replica(s) have all keys", job.description());
        }
        step(host, *job, Event::Heard(*word));
    }
    !safe.is_empty()
}

/// The job has ended.
pub(super) fn cancel(host: &mut impl Host, job: HexId) {
    state_mut(host).safeguards.retain(|safeguard| safeguard.job != job);
    host.core_mut().node().replication.replicas.is_awaited_by_import = !state_mut(host).safeguards.is_empty();
}

fn find(host: &mut impl Host, job: HexId) -> Option<&mut Safeguard> {
    state_mut(host).safeguards.iter_mut().find(|safeguard| safeguard.job == job)
}
