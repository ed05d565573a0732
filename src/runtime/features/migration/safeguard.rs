//! The target makes imported keys safe before their source may delete them: in its files, and on its replicas.
//!
//! The keys may be years old. Without this, a crash or a failover of the target right after a move would lose them.
//!
//! | When | Append-only files | Snapshot, with save points alone | Replicas |
//! |---|---|---|---|
//! | Whole slots have come, and clients still write | synced | taken | awaited |
//! | Their last changes have come, and writes are held | synced | follows | awaited |
//! | `MIGRATE` has brought keys, and says `CLUSTER SYNCSLOTS SECURE milliseconds` | synced | follows | awaited |
//! | The source has saved without them, and adds `SAVED age-ms` (`unsaved_keys`) | synced | taken | awaited |
//!
//! All replicas count that have an address and that the cluster has not declared failed, connected or not: any of them could
//! be elected. If they do not have the keys in time, or the disk fails or stalls, the move fails, and the source keeps its keys.

use super::{MigrationDriver, Said, discards, job_named, ownership, say_words, send, state_mut, step};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::base::hex::HexId;
use crate::base::member::Member;
use crate::base::number::parse_i64;
use crate::base::slot::SlotSet;
use crate::cluster::migration::ownership::may_be_slotcore;
use crate::cluster::migration::{Event, Word};
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};
use crate::engine::arguments::is_word;
use crate::engine::core::FirstCore;
use crate::engine::error::CommandError;
use crate::engine::node::Node;
use crate::engine::rules::lacks_replicas;
use crate::persistence::aof::orders::Durability;
use crate::persistence::aof::waits::Waiter;
use crate::persistence::snapshots::saving::relies_on_snapshots;
use crate::replication::machine::common_offset;
use crate::replication::replicas::Replica;
use crate::resp::Args;
use crate::runtime::features::aof::writer;
use crate::runtime::features::replication::feed;
use crate::runtime::features::{Driver, FirstHost, Host};

/// How long a move waits for replicas while clients write: this long, or two node timeouts if that is more. A replica
/// that has died is declared failed by then.
const SNAPSHOT_LIMIT_MS: u64 = 10_000;
/// The same while a replica is connected and gets its first copy.
pub(super) const SYNCHRONISING_LIMIT_MS: u64 = 600_000;
/// The same while writes are held.
const PAUSED_LIMIT_MS: u64 = 3_000;
/// How long a job waits for a disk that makes no progress: this long, or `repl-timeout` if that is more.
const STALLED_LIMIT_MS: u64 = 20_000;
/// Only so many snapshots count as progress. One may be under way, and one may be given up, before the awaited one begins.
const SNAPSHOTS_MAX: u64 = 3;
/// The source of whole slots is told so often that the target is still at work.
const PROGRESS_EVERY_MS: u64 = 1_000;
/// What follows CLUSTER SYNCSLOTS then.
pub(super) const PROGRESS: [&[u8]; 2] = [b"CAPA", b"securing"];

/// Who waits for the keys to be safe.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// The job gets this word of its source then.
    Job(Word),
    /// This client, a source in MIGRATE, gets its reply then. It waits for `limit_ms` at most.
    Keys { client: ClientRef, limit_ms: u64 },
}

/// One wait.
pub(super) struct Safeguard {
    /// The name of the job, or a random one.
    name: HexId,
    purpose: Purpose,
    awaits_fsync: bool,
    /// The number of the last snapshot that has begun too early. `None` if no snapshot is needed.
    last_early_snapshot: Option<u64>,
    /// The cores that have not yet given their records to the replication backlog.
    unfed_cores_count: usize,
    /// The offset that replicas must acknowledge. It is known when all cores have answered.
    offset: u64,
    /// In monotonic milliseconds.
    begun_ms: u64,
    told_ms: u64,
    progress: Progress,
}

/// How far the node's snapshots have got. The first base of the append-only files is one, too.
struct Progress {
    /// The number of the last snapshot that began before the wait.
    first_number: u64,
    /// The number of the last snapshot, and the keys that it has written.
    reached: (u64, u64),
    /// When that last grew, or the wait for the replicas ended. In monotonic milliseconds.
    at_ms: u64,
}

/// Whether the node `id` may be a slotcore node.
pub(super) fn is_slotcore(host: &impl FirstHost, id: Option<HexId>) -> bool {
    let state = ownership::cluster(host).map(|cluster| cluster.state());
    state.zip(id).is_some_and(|(state, id)| state.find(&id).is_some_and(|index| may_be_slotcore(state.node(index))))
}

/// The source has said `word`, and all cores have applied what came before it (core 0).
pub(super) fn begin(host: &mut impl FirstHost, job: HexId, word: Word) {
    if find(host, job).is_some() {
        // A source that does not wait for the answer to its last word: the job refuses that.
        return step(host, job, Event::Heard(word));
    }
    let needs_snapshot = word == Word::SnapshotEof && relies_on_snapshots(&host.core().view.config);
    // Valkey sets no limit for this step, and slotcore waits while it hears of progress.
    let slots = job_named(host, job).filter(|_| needs_snapshot).map(|job| job.slots.clone());
    wait(host, job, Purpose::Job(word), true, slots);
}

/// CLUSTER SYNCSLOTS SECURE milliseconds [NOSYNC | SAVED age-ms]: replies `OK` when all that this node has is safe, or `NOREPLICAS` or
/// `IOERR` when the time is over. With NOSYNC it waits only for replicas. They must answer anew, even if they have all data. With
/// SAVED it also waits for a snapshot, and fails unless this process has led its shard for that long.
pub(super) fn hear_secure(host: &mut impl FirstHost, client: ClientRef, args: &Args<'_>) -> Result<(), CommandError> {
    let ms_at = |at| args.get(at).and_then(parse_i64).and_then(|ms| u64::try_from(ms).ok());
    let (syncs, saves) = match args.len() {
        4 => (true, false),
        5 if is_word(&args[4], "NOSYNC") => (false, false),
        6 if is_word(&args[4], "SAVED") => (true, true),
        _ => return Err(CommandError::Syntax),
    };
    if saves && ownership::term_age_ms(host) < ms_at(5).ok_or(CommandError::Syntax)? {
        return Err(CommandError::text_static("IOERR The target has restarted or changed its role since the move"));
    }
    let limit_ms = ms_at(3);
    let purpose = Purpose::Keys { client, limit_ms: limit_ms.ok_or(CommandError::Syntax)?.min(SYNCHRONISING_LIMIT_MS) };
    let is_of_client = |other: &Safeguard| matches!(other.purpose, Purpose::Keys { client: it, .. } if it == client);
    if state_mut(host).safeguards.iter().any(is_of_client) {
        return Err(CommandError::text_static("TRYAGAIN CLUSTER SYNCSLOTS SECURE is still waiting on this connection"));
    }
    if !saves {
        ownership::note_arrival(host);
    }
    let to_save = (saves && relies_on_snapshots(&host.core().view.config)).then(|| Box::new(SlotSet::full()));
    let name = HexId::random(&mut host.core_mut().random);
    wait(host, name, purpose, syncs, to_save);
    Ok(())
}

/// Begins a wait. With `syncs` it includes the append-only files. It includes a snapshot if there are keys of the slots `to_save`.
fn wait(host: &mut impl FirstHost, name: HexId, purpose: Purpose, syncs: bool, to_save: Option<Box<SlotSet>>) {
    let (awaits_fsync, now_ms) = (syncs && host.core().view.records_in_files(), host.now_ms());
    let first_number = host.node().persistence.saving.last_number();
    let safeguard = Safeguard {
        name,
        purpose,
        awaits_fsync,
        last_early_snapshot: None,
        unfed_cores_count: host.core().view.facts.cores_count,
        offset: 0,
        begun_ms: now_ms,
        told_ms: now_ms,
        progress: Progress { first_number, reached: (0, 0), at_ms: now_ms },
    };
    state_mut(host).safeguards.push(safeguard);
    if awaits_fsync {
        writer::await_all_cores(host, Waiter::Import(name), Durability::DurableNow);
    }
    MigrationDriver::send_to_all(host, || Said::Feed { name, to_save: to_save.clone() });
}

/// Gives this core's records to the replication backlog, and tells core 0 (any core).
pub(super) fn feed(host: &mut impl Host, name: HexId, to_save: Option<&SlotSet>) {
    feed::flush_journal(host);
    let needs_snapshot = to_save.is_some_and(|slots| !host.core().keyspace.used_slots(slots).is_empty());
    MigrationDriver::send_in_order(host, CoreId::FIRST, Said::Fed { name, needs_snapshot });
}

pub(super) fn on_fed(host: &mut impl FirstHost, name: HexId, needs_snapshot: bool) {
    let node = host.node();
    let (offset, last_snapshot) = (node.replication.place_of_data(), node.persistence.saving.last_number());
    let Some(safeguard) = find(host, name) else { return };
    (safeguard.unfed_cores_count, safeguard.offset) = (safeguard.unfed_cores_count - 1, offset);
    if needs_snapshot {
        safeguard.last_early_snapshot = Some(last_snapshot);
    }
    if safeguard.unfed_cores_count == 0 {
        let replicas = &mut host.node_mut().replication.replicas;
        (replicas.is_awaited_by_import, replicas.must_be_asked) = (true, true);
        poll(host);
    }
}

/// All cores have on the disk what they had when the wait of this name began.
pub fn on_fsynced(host: &mut impl FirstHost, name: HexId) {
    if let Some(safeguard) = find(host, name) {
        safeguard.awaits_fsync = false;
        poll(host);
    }
}

/// Ends the waits whose keys are safe, or cannot be made safe (core 0). Returns true if there were any.
#[inline]
pub fn poll(host: &mut impl FirstHost) -> bool {
    !state_mut(host).safeguards.is_empty() && poll_waits(host)
}

fn poll_waits(host: &mut impl FirstHost) -> bool {
    let (now_ms, mut ended, mut slow_jobs) = (host.now_ms(), Vec::new(), Vec::new());
    let (mut core, own) = host.split_first::<MigrationDriver>();
    own.safeguards.retain_mut(|safeguard| {
        let outcome = safeguard.outcome(&mut core, now_ms);
        if outcome.is_none() && now_ms >= safeguard.told_ms + PROGRESS_EVERY_MS {
            safeguard.told_ms = now_ms;
            slow_jobs.push(safeguard.name);
        }
        ended.extend(outcome.map(|outcome| (safeguard.name, safeguard.purpose, safeguard.offset, outcome)));
        outcome.is_none()
    });
    core.node_mut().replication.replicas.is_awaited_by_import = !own.safeguards.is_empty();
    slow_jobs.into_iter().for_each(|job| report_progress(host, job));
    let has_ended = !ended.is_empty();
    ended.into_iter().for_each(|(name, purpose, offset, outcome)| end(host, name, purpose, offset, outcome));
    has_ended
}

/// Keeps a slotcore source from giving up.
fn report_progress(host: &mut impl FirstHost, job: HexId) {
    if is_slotcore(host, job_named(host, job).and_then(|job| job.source)) {
        say_words(host, job, &PROGRESS);
    }
}

fn end(host: &mut impl FirstHost, name: HexId, purpose: Purpose, offset: u64, outcome: Result<(), Danger>) {
    host.core_mut().note_guard(Guard::UnsafeMove, outcome.is_err().into());
    match (purpose, outcome) {
        (Purpose::Keys { client, .. }, Ok(())) => send(host, client, b"+OK\r\n".into()),
        (Purpose::Keys { client, limit_ms }, Err(danger)) => {
            discards::permit(host, client, limit_ms);
            let code = if matches!(danger, Danger::Replica(_) | Danger::FewReplicas) { "NOREPLICAS" } else { "IOERR" };
            send(host, client, format!("-{code} {}\r\n", danger.text()).into());
        }
        (Purpose::Job(_), Err(danger)) => step(host, name, Event::Broken(danger.text())),
        (Purpose::Job(word), Ok(())) => {
            let count = host.node().replication.replicas.count_having(Some(offset));
            if let Some(job) = job_named(host, name).filter(|job| word == Word::Paused && !job.state.is_over()) {
                tracing::info!("Slot migration {}: {count} replica(s) have all keys", job.description());
            }
            step(host, name, Event::Heard(word));
        }
    }
}

/// Why keys are not safe.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Danger {
    /// This replica has not confirmed them.
    Replica(HexId),
    FewReplicas,
    Disk,
    Demoted,
    LostData,
}

impl Danger {
    fn text(self) -> String {
        match self {
            Danger::Replica(id) => format!("The target's replica {id} has not confirmed the keys. Check its link"),
            Danger::FewReplicas => "The target has fewer good replicas than min-replicas-to-write asks for".into(),
            Danger::Disk => "The target could not write the keys to its disk".into(),
            Danger::Demoted => "A failover occurred during slot import".into(),
            Danger::LostData => "The target has started without its data, and is about to be replaced".into(),
        }
    }
}

impl Safeguard {
    /// `None` while the wait goes on. Asks for the snapshot that it needs.
    fn outcome(&mut self, core: &mut FirstCore<'_>, now_ms: u64) -> Option<Result<(), Danger>> {
        if core.view.replication.role.is_replica() {
            // A job hears of the new role by itself.
            return matches!(self.purpose, Purpose::Keys { .. }).then_some(Err(Danger::Demoted));
        }
        if core.view.cluster.has_lost_data {
            return Some(Err(Danger::LostData));
        }
        if self.unfed_cores_count > 0 {
            return None;
        }
        let (lacks_replicas, node) = (lacks_replicas(core), core.node_mut());
        let is_late = now_ms.saturating_sub(self.begun_ms) >= self.limit_ms(node);
        if self.awaits_fsync && node.persistence.append_only.failure().is_some() {
            return Some(Err(Danger::Disk));
        }
        let missing =
            missing_member(node, self.offset).or_else(|| missing_replica(node, |link| self.is_confirmed_by(link)));
        if let Some(danger) = missing.map(Danger::Replica).or(lacks_replicas.then_some(Danger::FewReplicas)) {
            self.progress.at_ms = now_ms;
            return is_late.then_some(Err(danger));
        }
        if !self.awaits_fsync {
            let Some(number) = self.last_early_snapshot else { return Some(Ok(())) };
            if let Some(is_saved) = node.persistence.saving.demand_after(number) {
                return Some(is_saved.then_some(()).ok_or(Danger::Disk));
            }
        }
        let gives_up = match self.purpose {
            Purpose::Keys { .. } => is_late,
            Purpose::Job(_) => self.progress.has_stalled(node, now_ms),
        };
        gives_up.then_some(Err(Danger::Disk))
    }

    /// MIGRATE asks before it sends keys, so an old acknowledgement would not show a replica that has stalled since.
    fn is_confirmed_by(&self, link: &Replica) -> bool {
        let is_fresh = u64::try_from(link.heard.0).is_ok_and(|heard_ms| heard_ms >= self.begun_ms);
        link.has(Some(self.offset)) && (is_fresh || matches!(self.purpose, Purpose::Job(_)))
    }

    fn limit_ms(&self, node: &Node) -> u64 {
        let is_synchronising = || node.replication.replicas.without_readers().any(|replica| replica.acked.is_none());
        match self.purpose {
            Purpose::Keys { limit_ms, .. } => limit_ms,
            Purpose::Job(Word::Paused) => PAUSED_LIMIT_MS,
            Purpose::Job(_) if is_synchronising() => SYNCHRONISING_LIMIT_MS,
            Purpose::Job(_) => SNAPSHOT_LIMIT_MS.max(node.config.cluster_node_timeout.saturating_mul(2)),
        }
    }
}

impl Progress {
    /// Takes note of the snapshot under way. Returns true if nothing has been written for too long.
    fn has_stalled(&mut self, node: &Node, now_ms: u64) -> bool {
        let figures = node.persistence.saving.figures();
        let reached = (figures.saves, figures.keys_processed);
        if reached > self.reached && figures.saves <= self.first_number + SNAPSHOTS_MAX {
            (self.reached, self.at_ms) = (reached, now_ms);
        }
        now_ms.saturating_sub(self.at_ms) >= STALLED_LIMIT_MS.max(u64::from(node.config.repl_timeout) * 1000)
    }
}

/// A replica that this primary's in-sync set has or may get, and that lacks the stream up to `offset`.
fn missing_member(node: &Node, offset: u64) -> Option<HexId> {
    let lacks_keys = |member: &Member| common_offset(&node.replication.replicas, [*member].into_iter()) < Some(offset);
    node.cluster.as_deref()?.machine().in_sync().awaited_members().find(lacks_keys).map(|member| member.node)
}

/// A replica that could be elected, and has no link that `confirms` the keys.
fn missing_replica(node: &Node, confirms: impl Fn(&Replica) -> bool) -> Option<HexId> {
    let state = node.cluster.as_deref()?.state();
    if state.own_set().is_some() {
        return None;
    }
    let links = &node.replication.replicas.list;
    let confirming = || links.iter().filter(|link| confirms(link)).map(|link| link.facts.node_id);
    // The cluster may not know yet that a node has become a replica. One that has lost its power leaves a dead link behind.
    let behind =
        links.iter().filter_map(|link| link.facts.node_id).filter(|id| confirming().all(|other| other != Some(*id)));
    let behind = behind.filter_map(|id| state.find(&id));
    if let Some(member) = behind.map(|index| state.node(index)).find(|member| !member.has_failed()) {
        return Some(member.id);
    }
    // Another node has taken the address of a member that has none. The cluster may never declare that member failed.
    let may_be_elected = |member: &&ClusterNode| !member.has_failed() && !member.flags().has(NodeFlags::NO_ADDRESS);
    let members = state.replicas_of(NodeIndex::MYSELF).map(|index| state.node(index)).filter(may_be_elected);
    let mut unconfirmed = members.map(|member| member.id).filter(|id| confirming().all(|other| other != Some(*id)));
    // Redis does not say its id, so each link without one stands for any member.
    unconfirmed.nth(confirming().filter(Option::is_none).count())
}

/// The job has ended.
pub(super) fn cancel(host: &mut impl FirstHost, job: HexId) {
    state_mut(host).safeguards.retain(|safeguard| safeguard.name != job);
    host.node_mut().replication.replicas.is_awaited_by_import = !state_mut(host).safeguards.is_empty();
}

fn find(host: &mut impl Host, name: HexId) -> Option<&mut Safeguard> {
    state_mut(host).safeguards.iter_mut().find(|safeguard| safeguard.name == name)
}
