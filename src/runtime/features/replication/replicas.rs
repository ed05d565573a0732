//! This node's replicas: their PSYNC, and the threads that send them snapshots.

use std::fs::File;
use std::time::Duration;

use super::sending::Sending;
use super::{feed, lead, probes, state_mut, step};
use crate::base::client_ref::ClientRef;
use crate::config::RdbDialect;
use crate::engine::client::{CloseReason, ReplyMode};
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::memory::Posted;
use crate::keyspace::modules::{ModuleKind, ModuleKinds};
use crate::persistence::rdb::Dialect;
use crate::persistence::snapshots::machine::Outcome;
use crate::persistence::snapshots::saving::SaveFor;
use crate::replication::machine::{Delivery, Serving, hand_over, output_limit};
use crate::replication::modules::PeerModules;
use crate::replication::replicas::{PeerLogin, Replica, ReplicaState, SyncRequest};
use crate::replication::screen::ReplicaKind;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::events::{Condition, NodeEvent, emit_on_first};
use crate::runtime::features::replies::error_reply;
use crate::runtime::features::snapshots::file_stream::{self, FileStream, Sent};
use crate::runtime::features::snapshots::queue::SpillRules;
use crate::runtime::features::snapshots::sink::Sink;
use crate::runtime::features::snapshots::stream::{self, StreamSettings};
use crate::runtime::features::snapshots::target::SnapshotTarget;
use crate::runtime::features::tls::encryption;
use crate::runtime::features::{FirstHost, Host, retired, snapshots};
use crate::runtime::net::connection::Connection;

/// Why a replica is refused that has only database 0 in cluster mode.
const NEEDS_DATABASES: &str = "databases other than 0 have keys here, so a replica must be Valkey 9 or slotcore";
const NEEDS_FIELD_EXPIRY: &str = "hash fields have expiries here, so a replica must be Redis 8, Valkey 9 or a \
                                      current slotcore. For Redis 7.4, set rdb-dialect to redis on the primary";

fn needs_module(kind: ModuleKind) -> String {
    if kind == ModuleKind::Array {
        let need = "keys have the type array here, so a replica must be a current slotcore, or Redis 8.8 or later";
        return format!("{need}. If it is, set replica-modules on the primary");
    }
    let (name, module) = (kind.info().name, kind.info().module);
    format!(
        "keys have the type {name} here, so a replica must be a current slotcore, or have Redis's module {module}. If \
         it has, set replica-modules on the primary"
    )
}

/// What is under way for replicas on core 0.
#[derive(Default)]
pub(super) struct Transfers {
    /// The file that is sent when nothing else is on its way to those who wait for it.
    ready: Option<File>,
    files: Vec<FileStream>,
    pub sending: Sending,
    pub probes: Vec<probes::Probe>,
}

// ---- replicas come ---------------------------------------------------------------------------------------------------

/// A client of core 0 asks to be a replica. `modules` is its answer, if it has been asked for them.
pub(super) fn asks(
    host: &mut impl FirstHost,
    target: ReplyTarget,
    request: &SyncRequest,
    modules: Option<PeerModules>,
) {
    let now = host.core().time.clock.monotonic();
    let Some(client) = host.core_mut().own_client(target.client) else { return };
    let facts = client.replica_facts.as_deref().cloned().unwrap_or_default();
    let mut replica = Replica::waiting(facts, client.host(), target.client, now);
    if replica.facts.channel.is_second {
        step(host, |machines, cx| machines.serving.channel_asks(cx, &replica, target.sequence));
        return begin_snapshot_if_due(host);
    }
    let core = host.core();
    // Tools that only save a snapshot get what a file would have.
    let is_tool = replica.facts.rdb_only || *request == SyncRequest::Sync;
    if is_tool || replica.facts.dialect.is_none() && core.view.config.rdb_dialect == RdbDialect::Redis {
        replica.facts.dialect = Some(Dialect::of(&core.view.config));
        replica.facts.kind = if is_tool { ReplicaKind::Complete } else { ReplicaKind::Redis74 };
    }
    replica.facts.lacks_databases =
        core.view.config.has_cluster_databases() && !replica.facts.kind.has_cluster_databases();
    replica.facts.modules = match modules.unwrap_or(replica.facts.modules) {
        _ if is_tool || !replica.facts.is_server() => PeerModules::ALL,
        PeerModules::Unknown => PeerModules::configured(core.view.config.replica_modules),
        known => known,
    };
    let lacked_module = replica.facts.modules.lacks(module_kinds(core, Posted::ModuleKinds));
    if lacked_module.is_some() && replica.facts.modules == PeerModules::Unknown {
        return probes::begin(host, &replica, Some((target, request.clone())));
    }
    let lacks_fields = replica.facts.dialect.is_none() && core.memory.ledger().posted(Posted::HasExpiringFields) != 0;
    let lacks_keys = replica.facts.lacks_databases && core.memory.ledger().posted(Posted::UsesOtherDatabases) != 0;
    let need = lacks_fields.then_some(NEEDS_FIELD_EXPIRY).or(lacks_keys.then_some(NEEDS_DATABASES));
    if let Some(need) = need.map(str::to_owned).or(lacked_module.map(needs_module)) {
        tracing::warn!("Refusing replica {}: {need}", replica.name());
        // After any other code than this one, Redis would try again with SYNC.
        let error = CommandError::formatted(format!("NOMASTERLINK Can't SYNC: {need}"));
        return host.answer(target, error_reply(&error));
    }
    if let SyncRequest::Psync { id, id_text, takes_over: true, .. } = request {
        let verdict = match host.node().has_elected_role() {
            true => Err("ERR PSYNC FAILOVER not allowed in a failover group"),
            false => hand_over::may_take_over(&host.node().replication, *id),
        };
        if verdict.is_ok() && !super::stream::try_apply_before_leading(host) {
            return super::arrivals::asks(host, target, request.clone());
        }
        tracing::info!("Failover request received for replid {}.", String::from_utf8_lossy(id_text));
        if let Err(text) = verdict {
            return host.answer(target, error_reply(&CommandError::text_static(text)));
        }
        lead(host);
        tracing::warn!("MASTER MODE enabled (failover request)");
    }
    let member = host.node().cluster.as_deref().zip(replica.facts.node_id);
    let may_have_more = member.is_some_and(|(cluster, id)| cluster.machine().failover().may_have_more(&id));
    step(host, |machines, cx| machines.serving.asks(cx, replica, target.sequence, request, may_have_more));
    begin_snapshot_if_due(host);
}

pub(super) fn adopt(host: &mut impl Host, replica: ClientRef) {
    if let Some(client) = host.core_mut().own_client(replica) {
        // A reply would stand between the commands of the stream.
        (client.is_replica, client.reply_mode) = (true, ReplyMode::Off);
    }
    let delays = host.core().view.config.repl_disable_tcp_nodelay;
    if let Some(connection) = host.connection_mut(replica.index) {
        connection.set_nodelay(!delays);
        connection.lift_send_budget();
    }
}

/// Closes the links of the replicas that have logged in with a ticket, and are no voters any more.
pub fn close_removed_members(host: &mut impl FirstHost) {
    let Some(cluster) = host.node().cluster.as_deref() else { return };
    let voters = cluster.state().map().group.clone();
    let is_removed = |one: &Replica| {
        one.facts.login == PeerLogin::Ticket && one.facts.node_id.is_none_or(|id| !voters.contains(&id))
    };
    if host.node().replication.replicas.list.iter().any(is_removed) {
        step(host, |machines, cx| machines.serving.close_unfit(cx, "it has left the group", is_removed));
    }
}

/// A connection of a replica is gone.
pub(super) fn left(host: &mut impl FirstHost, client_id: u64) {
    state_mut(host).transfers.sending.forget(client_id);
    step(host, |machines, cx| machines.serving.left(cx, client_id));
}

/// A replica has acknowledged a place. With `has_snapshot`, it has waited for the log since its snapshot.
pub fn acked(host: &mut impl Host, client: ClientRef, has_snapshot: bool) {
    let Some(host) = &mut host.require_first() else { return };
    let is_stream_at_end = snapshots::is_stream_at_end(host);
    step(host, |machines, cx| machines.serving.acked(cx, client.id, has_snapshot, is_stream_at_end));
    emit_on_first(host, NodeEvent::ReplicaAcked);
    step(host, |_, cx| hand_over::go_on(cx));
}

/// This node is about to have other data than its replicas.
pub fn begin_history_anew(host: &mut impl FirstHost) {
    step(host, |machines, cx| machines.serving.begin_history_anew(cx));
}

pub(super) fn tick(host: &mut impl FirstHost) {
    let sent_bytes = state_mut(host).transfers.sending.take_sent_bytes();
    host.core_mut().stats.sent_bytes += sent_bytes;
    host.core_mut().stats.replication_sent_bytes += sent_bytes;
    probes::tick(host);
    if host.core().view.disk.loading {
        return;
    }
    feed::flush_journal(host);
    step(host, |_, cx| hand_over::go_on(cx));
    if host.core().memory.ledger().posted(Posted::HasExpiringFields) != 0 {
        let lacks_fields = |replica: &Replica| replica.facts.dialect.is_none();
        step(host, |machines, cx| machines.serving.close_unfit(cx, NEEDS_FIELD_EXPIRY, lacks_fields));
    }
    cancel_snapshot_if_needless(host);
    begin_snapshot_if_due(host);
    let Core { clients, time, view, .. } = host.core();
    let clock = &time.clock;
    let config = &view.config;
    let heard = |replica: &Replica| {
        // A client that does not read its earlier replies would keep all replicas from their snapshot (`are_quiet`).
        let waits = matches!(replica.state, ReplicaState::WaitsForSnapshot | ReplicaState::WaitsForFile);
        let is_late = waits && clock.monotonic().since(replica.asked) > i64::from(config.repl_timeout) * 1000;
        let asking = if waits { replica.snapshot_client() } else { replica.client };
        host.connection(asking.index).filter(|connection| !(is_late && connection.is_stalled))?;
        let heard_over = |own: ClientRef| clients.get(own.index as usize).filter(|client| client.id == own.id);
        let connections = [replica.client, replica.snapshot_client()].into_iter().filter_map(heard_over);
        Some((replica.client, connections.map(|client| client.last_interaction).max()?))
    };
    let heard: Vec<_> = host.node().replication.replicas.list.iter().filter_map(heard).collect();
    let heard = |replica| heard.iter().find(|(client, _)| *client == replica).map(|(_, time)| *time);
    step(host, |machines, cx| machines.serving.tick(cx, heard));
}

// ---- snapshots -------------------------------------------------------------------------------------------------------

fn begin_snapshot_if_due(host: &mut impl FirstHost) {
    let Some(delivery) = step(host, |machines, cx| machines.serving.due_snapshot(cx)) else { return };
    let persistence = &host.node().persistence;
    let is_busy = persistence.saving.is_under_way()
        || persistence.is_rewriting()
        || snapshots::current(host).is_some()
        || Condition::ShuttingDown.holds(host)
        || !host.core().has_whole_data();
    if is_busy || host.is_publishing() || !are_quiet(host, ReplicaState::WaitsForSnapshot) {
        return;
    }
    step(host, |machines, cx| machines.serving.begin_snapshot(cx, delivery));
    let purpose = if delivery == Delivery::Stream { SaveFor::Replicas } else { SaveFor::ReplicasFile };
    snapshots::register_and_ask(host, purpose);
}

/// Gives up a snapshot whose replicas have all gone. It costs time and memory, and delays the next one.
fn cancel_snapshot_if_needless(host: &mut impl FirstHost) {
    let Some(delivery) = snapshots::current(host).and_then(snapshots::delivery_of) else { return };
    let is_walking = !snapshots::is_cut_beginning(host) && !snapshots::is_stream_at_end(host);
    if is_walking && !step(host, |_, cx| Serving::is_snapshot_needed(cx, delivery)) {
        tracing::info!("Giving up the snapshot for replicas: none waits for it any more");
        snapshots::cancel(host, Outcome::GivenUp);
    }
}

/// Returns the stream that a snapshot for the waiting replicas goes to.
///
/// # Errors
/// A line for the log.
pub fn open_stream(host: &mut impl FirstHost) -> Result<SnapshotTarget, String> {
    let (clients, mark) = step(host, |machines, cx| machines.serving.begin_stream(cx));
    if clients.is_empty() {
        return Err("no replica waits for a snapshot any more".to_owned());
    }
    let (checksum, patience) = (host.core().view.config.rdbchecksum, patience(host));
    let settings = StreamSettings { checksum, patience, mark: mark.as_bytes().to_vec(), spill: spill_rules(host) };
    stream::begin(settings, sinks(host, &clients), host.waker())
}

/// When the bytes of a snapshot that wait for its replicas go to the disk.
fn spill_rules(host: &mut impl FirstHost) -> SpillRules {
    /// Most snapshots never have so much waiting.
    const AHEAD_BYTES_MAX: u64 = 64 << 20;
    let windows_bytes = snapshots::windows_bytes(host);
    let core = host.core_mut();
    let own_bytes = core.memory.allocated_bytes();
    let used_bytes = u64::try_from(core.memory.ledger().settle(own_bytes)).unwrap_or(0);
    let limit = output_limit(&core.view.config);
    let limits = [limit.hard_bytes, limit.soft_bytes].into_iter().filter(|bytes| *bytes > 0);
    let has_files = core.view.config.appendonly || !core.view.config.save.is_empty();
    SpillRules {
        folder: core.view.config.dir.clone().into(),
        memory_bytes: windows_bytes + limits.map(|bytes| bytes / 4).fold(AHEAD_BYTES_MAX, u64::min),
        reserve_bytes: if has_files { used_bytes } else { 0 },
    }
}

/// The module types whose bits this fact has.
fn module_kinds(core: &Core, fact: Posted) -> ModuleKinds {
    ModuleKinds(core.memory.ledger().posted(fact) as u16)
}

/// Tells the replicas of a snapshot at which replication offset its cut is.
pub fn on_cut(host: &mut impl FirstHost, delivery: Delivery, offset: u64) {
    // Redis exits if a snapshot has a database that it lacks. The first such key may have come since the replica asked.
    if host.core().memory.ledger().posted(Posted::CutUsesOtherDatabases) != 0 {
        step(host, |machines, cx| machines.serving.close_unfit(cx, NEEDS_DATABASES, |one| one.facts.lacks_databases));
    }
    // The same holds for the types of modules. A replica that has not been asked yet is asked when it comes again.
    for kind in module_kinds(host.core(), Posted::CutModuleKinds).iter() {
        let is_unfit = |one: &Replica| {
            matches!(one.state, ReplicaState::WaitsForSnapshot | ReplicaState::Receives)
                && !one.facts.modules.kinds().contains(kind)
        };
        step(host, |machines, cx| machines.serving.close_unfit(cx, &needs_module(kind), is_unfit));
    }
    let mut prefaces = Vec::new();
    for (first, preface) in step(host, |machines, cx| machines.serving.cut(cx, delivery, offset)) {
        // The sockets of a replica that was just refused stay open until the turn ends.
        let is_wanted = host.core_mut().own_client(first).is_some_and(|client| client.closing.is_none());
        let replica = host.node_mut().replication.replicas.get_mut(first.id).filter(|_| is_wanted);
        prefaces.extend(replica.map(|replica| (replica.snapshot_client().id, preface)));
    }
    snapshots::send_prefaces(host, prefaces);
}

/// Handles the end of a snapshot for replicas. A file is kept open, to be sent to them.
pub fn on_saved(host: &mut impl FirstHost, delivery: Delivery, mut is_saved: bool) {
    if is_saved && delivery == Delivery::File {
        let file = snapshots::take_file(host);
        is_saved = file.is_some();
        state_mut(host).transfers.ready = file;
    }
    step(host, |machines, cx| machines.serving.saved(cx, delivery, is_saved));
}

/// This connection does not take its snapshot.
pub fn lost_during_snapshot(host: &mut impl FirstHost, client_id: u64) {
    step(host, |machines, cx| machines.serving.lost_during_snapshot(cx, client_id));
}

/// Sends off the file that is ready, and takes in what is reported of files on their way. Returns true if there was anything.
#[inline]
pub(super) fn poll(host: &mut impl FirstHost) -> bool {
    let own = &state_mut(host).transfers;
    (own.ready.is_some() || !own.files.is_empty()) && poll_files(host)
}

#[cold]
fn poll_files(host: &mut impl FirstHost) -> bool {
    let mut worked = send_ready_file(host);
    for stream in std::mem::take(&mut state_mut(host).transfers.files) {
        let mut has_ended = false;
        while let Some(report) = stream.report() {
            worked = true;
            match report {
                Sent::Whole(client_id) => step(host, |machines, cx| machines.serving.file_is_sent(cx, client_id)),
                Sent::Gone(client_id) => lost_during_snapshot(host, client_id),
                Sent::End => has_ended = true,
            }
        }
        match has_ended {
            true => retired::join_later(host, [stream.retire()]),
            false => state_mut(host).transfers.files.push(stream),
        }
    }
    worked
}

fn send_ready_file(host: &mut impl FirstHost) -> bool {
    let are_quiet = are_quiet(host, ReplicaState::WaitsForFile);
    let Some(file) = state_mut(host).transfers.ready.take_if(|_| are_quiet) else { return false };
    let clients = step(host, |machines, cx| machines.serving.begin_file(cx));
    match file_stream::begin(file, patience(host), sinks(host, &clients), host.waker()) {
        Ok(stream) => state_mut(host).transfers.files.push(stream),
        Err(line) => {
            tracing::warn!("{line}");
            clients.into_iter().for_each(|client| host.close(client.index, CloseReason::Peer));
        }
    }
    true
}

/// Whether nothing is on its way to the replicas in this state. Only then may a thread write to their sockets.
fn are_quiet(host: &impl FirstHost, state: ReplicaState) -> bool {
    let mut replicas = host.node().replication.replicas.in_state(state);
    replicas.all(|replica| host.connection(replica.snapshot_client().index).is_some_and(is_quiet))
}

/// Whether a replica that waits for a snapshot has output, and its socket is not known to be full.
pub fn is_sending_to_waiting(host: &impl Host) -> bool {
    let is_sending =
        |connection: &Connection| connection.has_output() && !(connection.is_stalled || connection.is_shut);
    let nodes = host.core().node.iter();
    let mut waiting = nodes.flat_map(|node| node.replication.replicas.in_state(ReplicaState::WaitsForSnapshot));
    !host.is_output_held()
        && waiting.any(|replica| host.connection(replica.snapshot_client().index).is_some_and(is_sending))
}

/// The thread of an earlier snapshot may still have the TLS session.
fn is_quiet(connection: &Connection) -> bool {
    connection.is_drained() && connection.encryption.as_ref().is_none_or(|encryption| encryption.is_ready())
}

/// Returns the sockets over which a thread sends the snapshot to the replicas with these first connections.
fn sinks(host: &mut impl FirstHost, firsts: &[ClientRef]) -> Vec<Sink> {
    let mut sinks = Vec::new();
    for first in firsts {
        let Some(replica) = host.node_mut().replication.replicas.get_mut(first.id) else { continue };
        let (client, name, is_compressed) =
            (replica.snapshot_client(), replica.name(), replica.facts.channel.is_compressed);
        // A snapshot that was put off also takes replicas that have come since, and have not been looked at.
        let connection = host.connection(client.index).filter(|connection| is_quiet(connection));
        let socket = connection.ok_or("it has not read its earlier replies").and_then(|connection| {
            connection.clone_socket().map_err(|_| "there is no descriptor left to send it a snapshot")
        });
        match socket {
            Ok(socket) => {
                let counters = state_mut(host).transfers.sending.add_sink(client.id);
                sinks.push(Sink::new(client.id, socket, counters, encryption::lend(host, client), is_compressed));
            }
            Err(why) => {
                tracing::warn!("Disconnecting replica {name}: {why}");
                host.close(first.index, CloseReason::Killed);
            }
        }
    }
    sinks
}

fn patience(host: &impl Host) -> Duration {
    Duration::from_secs(u64::from(host.core().view.config.repl_timeout))
}
