//! How a driver reaches the drivers above it, which it must not name: it emits an [`Event`] or a [`NodeEvent`], or
//! checks a [`Condition`].
//!
//! The tables here route them. An event is handled before the call that emits it returns, so its place among the
//! emitter's other steps is the order in which things happen. Handlers may call the emitter's driver again.

use super::aof::{manager, relay, writer};
use super::snapshots::{self, DueSnapshot};
use super::{FirstHost, Host, bus, group, loading, migration, replication, shutdown};
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::cluster::slot_changes::SlotChanges;
use crate::persistence::aof::orders::Durability;
use crate::persistence::aof::orders::FileReport;
use crate::persistence::aof::waits::Waiter;
use crate::persistence::snapshots::cut::Cut;
use crate::persistence::snapshots::machine::Outcome;
use crate::persistence::snapshots::saving::SaveFor;
use crate::replication::history::HistoryFacts;
use crate::replication::machine::Delivery;
use crate::replication::state::Hold;

/// What has happened in a function of a driver that runs on any core.
pub enum Event {
    // ---- from snapshots, append-only files and loading
    /// The journal is about to be cut, discarded or suspended. Its readers must take what it has.
    JournalBoundary,

    // ---- from snapshots
    /// This core has begun a cut, and has not told core 0 yet.
    CutBegun(Cut),

    // ---- from the writer of append-only files
    /// This core, core 0, records for a new file from the cut with this number on.
    RecordingBegun { cut: u64 },
    /// A turn ends, and its records are about to be written.
    AppendDue,
    /// This core's file has changed.
    FileChanged(FileReport),
    /// All cores have fsynced what they had applied of the primary's stream, or there are no files.
    StreamFsynced { has_files: bool },
    /// What all cores had applied of the primary's stream is as safe as `appendfsync` asks.
    StreamSafe,
    /// All cores have fsynced what this import had brought when its driver asked.
    ImportFsynced(HexId),

    // ---- from loading
    /// This core begins to load the node's files as a primary.
    LoadingAsPrimary,
}

/// What has happened in a function of a driver that runs on core 0.
pub enum NodeEvent<'a> {
    // ---- from the bus
    /// The cluster's periodic work begins.
    ClusterTick,
    /// The cluster has made this node a replica. With `is_heir`, the new primary has taken over from this node.
    PrimaryAssigned { ip: String, port: u16, is_heir: bool },
    /// The cluster has made this node a primary.
    Promoted,
    /// A replica is about to take over. Writes must wait, for `for_ms` at most.
    FailoverStarted { for_ms: u64 },
    /// Writes need not wait for that replica any more.
    FailoverEnded,
    /// This replica has all data of its primary, and takes over when they are on its disk.
    FailoverCaughtUp,
    /// The shard map has a new version.
    MapChanged,
    /// Slots have become, or are no longer, MIGRATING or IMPORTING.
    OpenSlotsChanged(&'a SlotChanges),
    /// Another node has taken these slots without their keys, which this primary must delete.
    SlotsSeized(Box<SlotSet>),
    /// The keys in memory have moved to the shard that this node now joins.
    KeysHandedOver,

    // ---- from snapshots
    /// It is the turn of a rewrite's snapshot. The handler must call `snapshots::begin_file`.
    BaseDue(DueSnapshot),
    /// It is the turn of a snapshot that is streamed to replicas. The handler must call `snapshots::begin_stream`.
    StreamDue(DueSnapshot),
    /// The next snapshot waits until the cores have applied the primary's stream, so no more of it must be received.
    CutWaits,
    /// The next snapshot may no longer wait for the primary's stream.
    CutMayNotWait,
    /// The next snapshot does not wait for the primary's stream any more.
    CutWaitEnded,
    /// All cores have begun the cut.
    CutComplete,
    /// The cut of a snapshot for replicas is at this replication offset. The header is written next.
    ReplicaCutPlaced { delivery: Delivery, offset: u64 },
    /// The replica with this client id does not take the snapshot that is streamed to it.
    ReplicaLost(u64),
    /// A snapshot has ended. This event goes to the driver that has asked for it.
    SnapshotEnded { purpose: SaveFor, outcome: Outcome },
    /// That driver has handled the end, so work that waits for the snapshot can begin.
    SnapshotReleased,
    /// The client that has waited for the snapshot, if any, has its reply.
    SnapshotAnswered,

    // ---- from the manager of append-only files
    /// A job on the folder has ended.
    FolderJobEnded,

    // ---- from loading
    /// A reload is about to give this node other data than its replicas have.
    DataDiverges,
    /// The loaded files have these facts about imports. With `are_primarys`, they came from this node's primary.
    ImportsLoaded { facts: &'a [String], are_primarys: bool },
    /// The files that were loaded at the start say this about their replication history.
    HistoryLoaded(HistoryFacts),
    /// The node has loaded its files at the start, and is about to serve.
    Started,
    /// The primary's data are loaded, or this line for the log says that they are damaged.
    FullSyncLoaded(Result<HistoryFacts, String>),

    // ---- from replication
    /// A replica has acknowledged an offset.
    ReplicaAcked,
    /// For a shutdown, all cores have stopped writing, and the backlog has what they have written.
    WritesStopped,
    /// For a shutdown, no keys move any more, and there is no replica to wait for.
    NoReplicasToAwait,
}

/// Delivers an event to the driver that handles it. Each caller knows its event, so only that arm remains of the match.
#[inline(always)]
pub fn emit(host: &mut impl Host, event: Event) {
    match event {
        Event::JournalBoundary => {
            replication::feed::flush_journal(host);
            relay::follow_setting(host);
        }

        Event::CutBegun(cut) => writer::on_cut(host, cut),
        Event::RecordingBegun { cut } => manager::begin_at(host, cut),
        Event::AppendDue => manager::end_unwanted(host),
        Event::FileChanged(report) => manager::report(host, report),
        Event::StreamFsynced { has_files } => {
            host.on_first(|host| replication::primary::on_stream_fsynced(host, has_files))
        }
        Event::StreamSafe => host.on_first(|host| replication::primary::on_stream_safe(host)),
        Event::ImportFsynced(job) => host.on_first(|host| migration::safeguard::on_fsynced(host, job)),

        Event::LoadingAsPrimary => replication::feed::keep_from_start(host),
    }
}

/// Delivers an event of core 0 to the driver that handles it.
pub fn emit_on_first(host: &mut impl FirstHost, event: NodeEvent<'_>) {
    match event {
        NodeEvent::ClusterTick => {
            replication::holds::release_if_late(host);
            replication::commit::report_replicas(host);
            group::publish_facts(host);
        }
        NodeEvent::MapChanged => {
            replication::publish_role(host);
            replication::replicas::close_removed_members(host);
            migration::follow_map(host);
        }
        NodeEvent::PrimaryAssigned { ip, port, is_heir } => replication::cluster::follow(host, ip, port, is_heir),
        NodeEvent::Promoted => replication::cluster::lead(host),
        NodeEvent::FailoverStarted { for_ms } => replication::holds::begin_for_cluster(host, for_ms),
        NodeEvent::FailoverEnded => replication::holds::release(host, Hold::Cluster),
        NodeEvent::FailoverCaughtUp => writer::await_all_cores(host, Waiter::Failover, Durability::DurableNow),
        NodeEvent::OpenSlotsChanged(changes) => replication::cluster::report_slots(host, changes),
        NodeEvent::SlotsSeized(slots) => snapshots::seizure::begin(host, *slots),
        NodeEvent::KeysHandedOver => snapshots::replacement::on_handed_over(host),

        NodeEvent::BaseDue(due) => manager::begin_base(host, due),
        NodeEvent::StreamDue(due) => snapshots::begin_stream(host, due, replication::replicas::open_stream),
        NodeEvent::CutWaits => replication::primary::pause(host),
        NodeEvent::CutMayNotWait => replication::primary::resume_if_caught_up(host),
        NodeEvent::CutWaitEnded => replication::primary::resume(host),
        NodeEvent::CutComplete | NodeEvent::SnapshotReleased => manager::advance(host),
        NodeEvent::ReplicaCutPlaced { delivery, offset } => replication::replicas::on_cut(host, delivery, offset),
        NodeEvent::ReplicaLost(client_id) => replication::replicas::lost_during_snapshot(host, client_id),
        NodeEvent::SnapshotEnded { purpose, outcome } => match (purpose, outcome == Outcome::Saved) {
            (SaveFor::Background | SaveFor::Foreground, _) => {}
            (SaveFor::Reload, is_saved) => loading::on_saved(host, is_saved),
            (SaveFor::Rewrite, _) => manager::on_base_saved(host, outcome.success()),
            (SaveFor::Replicas, is_saved) => replication::replicas::on_saved(host, Delivery::Stream, is_saved),
            (SaveFor::ReplicasFile, is_saved) => replication::replicas::on_saved(host, Delivery::File, is_saved),
            (SaveFor::Shutdown(_), _) => shutdown::on_saved(host, outcome),
        },
        NodeEvent::SnapshotAnswered => shutdown::resume(host),

        NodeEvent::FolderJobEnded => shutdown::on_folder_job_ended(host),

        NodeEvent::DataDiverges => replication::replicas::begin_history_anew(host),
        NodeEvent::ImportsLoaded { facts, are_primarys } => migration::import::on_loaded(host, facts, are_primarys),
        NodeEvent::HistoryLoaded(facts) => {
            bus::on_history_loaded(host, facts);
            replication::on_history_loaded(host, facts);
        }
        NodeEvent::Started => migration::import::on_started(host),
        NodeEvent::FullSyncLoaded(outcome) => replication::primary::on_loaded(host, outcome),

        NodeEvent::ReplicaAcked => {
            migration::safeguard::poll(host);
            shutdown::leave_if_replicas_follow(host);
        }
        NodeEvent::WritesStopped => shutdown::on_writes_stopped(host),
        NodeEvent::NoReplicasToAwait => {
            shutdown::on_writes_stopped(host);
            shutdown::leave_if_replicas_follow(host);
        }
    }
}

/// States of the node that keep lower drivers from beginning something. They are known on core 0 only.
#[derive(Clone, Copy)]
pub enum Condition {
    /// The cores are loading data.
    Loading,
    /// A reload has been accepted, and does not load yet.
    PreparingReload,
    /// Some core has not applied all of the primary's stream that it was sent.
    ApplyingStream,
    /// The primary's data have arrived, and are about to replace this node's.
    FullSyncReceived,
    /// This node was without its primary's data already when their loading was announced.
    LackedData,
    /// A replica that waits for a snapshot has output which its socket is about to take.
    SendingToNewReplica,
    /// A shutdown has begun. It may still wait for replicas.
    ShutdownRequested,
    /// A shutdown has begun, and no longer waits for replicas.
    ShuttingDown,
}

impl Condition {
    /// Asks the driver that knows. This changes nothing.
    #[inline]
    pub fn holds(self, host: &impl Host) -> bool {
        match self {
            Condition::Loading => loading::is_under_way(host),
            Condition::PreparingReload => loading::is_preparing(host),
            Condition::ApplyingStream => replication::primary::is_behind(host),
            Condition::FullSyncReceived => replication::primary::has_received_data(host),
            Condition::LackedData => replication::primary::lacked_data(host),
            Condition::SendingToNewReplica => replication::replicas::is_sending_to_waiting(host),
            Condition::ShutdownRequested => shutdown::is_asked(host),
            Condition::ShuttingDown => shutdown::is_under_way(host),
        }
    }
}
