//! The link to this node's primary (core 0). A thread makes each attempt (`runtime::replication::link`). Its socket then
//! becomes a connection of this core, whose input is the `stream`.

use std::io::Write;
use std::time::Duration;

use super::link::{LinkSettings, Made, PrimaryAttempt, Received, Report};
use super::{state, step, stream};
use crate::base::clock::UnixMillis;
use crate::base::hex::HexId;
use crate::config::DisklessLoad;
use crate::engine::scripting::libraries;
use crate::persistence::rdb::LoadLimits;
use crate::persistence::snapshots::machine::Outcome;
use crate::persistence::snapshots::saving::SaveFor;
use crate::persistence::state::DiskView;
use crate::replication::handshake::Introduction;
use crate::replication::history::HistoryFacts;
use crate::replication::machine::{Following, FullSync};
use crate::replication::upstream::{FollowOrder, Transfer};
use crate::runtime::features::aof::files;
use crate::runtime::features::loading::load::Plan;
use crate::runtime::features::{loading, shutdown, snapshots};
use crate::runtime::server::CoreServer;

/// What there is of the link before it is a connection.
#[derive(Default)]
pub(super) struct Link {
    attempt: Option<PrimaryAttempt>,
    /// Data that have come and are not loaded.
    received: Option<Box<Received>>,
    /// This node was without its primary's data already when their loading was announced.
    lacked_data: bool,
    /// When the primary was last shown that this node is still loading, in seconds.
    comforted_s: i64,
}

pub(super) fn following(requests: &CoreServer) -> &Following {
    &requests.features.replication.machines.following
}

// ---- events ----------------------------------------------------------------------------------------------------------

/// The node has another primary, or none any more.
pub fn follow(requests: &mut CoreServer, order: FollowOrder) {
    stream::apply_now(requests);
    step(requests, |machines, cx| machines.following.follow(cx, order));
    if order == FollowOrder::End && requests.core.disk.replaces_files {
        requests.publish_disk(DiskView { replaces_files: false, ..requests.core.disk.clone() });
    }
}

/// The process ends, which the thread of an attempt would not see.
pub fn abandon(requests: &mut CoreServer) {
    if requests.core.node.is_some() {
        stream::apply_now(requests);
        step(requests, |machines, cx| machines.following.drop_link(cx));
    }
}

/// A connection to a primary is gone.
pub(super) fn left(requests: &mut CoreServer, client_id: u64) {
    // The node may have another primary by now.
    let is_the_link = |requests: &CoreServer| following(requests).client().is_some_and(|client| client.id == client_id);
    if is_the_link(requests) {
        stream::apply_now(requests);
    }
    // A command that has failed just now has ended the link already.
    if is_the_link(requests) {
        step(requests, |machines, cx| machines.following.left(cx));
    }
}

/// Goes on with the link. Returns true if there was anything to do.
#[inline]
pub(super) fn attend(requests: &mut CoreServer) -> bool {
    // The stream is dealt out by a table of slots that must not change.
    requests.core.node().replication.upstream.is_some() && !requests.is_relocating() && attend_now(requests)
}

fn attend_now(requests: &mut CoreServer) -> bool {
    let mut worked = false;
    while let Some(report) = state(requests).link.attempt.as_ref().and_then(PrimaryAttempt::report) {
        worked = true;
        reported(requests, report);
    }
    // When all cores have the new role, the log has what they have recorded as those of a primary.
    if following(requests).awaits_attempt() && !requests.core.disk.loading && !requests.is_publishing() {
        step(requests, |machines, cx| machines.following.begin_if_due(cx));
    }
    worked |= stream::apply_if_due(requests);
    resume_if_caught_up(requests);
    if following(requests).awaits_loading() {
        load_received(requests);
    }
    if following(requests).owes_ack() {
        step(requests, |machines, cx| machines.following.acknowledge_if_applied(cx));
    }
    worked
}

pub(super) fn tick(requests: &mut CoreServer) {
    note_transfer(requests);
    let now = requests.core.clock.unix();
    let link = &mut state(requests).link;
    // A primary that hears nothing for long takes its replica for gone.
    if std::mem::replace(&mut link.comforted_s, now.seconds()) != now.seconds()
        && let Some(received) = &mut link.received
    {
        // A broken socket is found out when the stream is read.
        let _ = received.link.socket.write(b"\n");
    }
    // It is no silence of the primary if this node does not receive.
    let is_busy = requests.core.is_busy() || following(requests).applying.is_paused();
    let client = following(requests).client().filter(|_| !is_busy);
    let heard =
        client.and_then(|client| requests.core.own_client(client)).map_or(now, |client| client.last_interaction);
    step(requests, |machines, cx| machines.following.tick(cx, heard));
}

/// Everything that the cores were asked about is on the disk, or there are no files.
pub fn stream_is_durable(requests: &mut CoreServer, has_files: bool) {
    step(requests, |machines, cx| machines.following.is_durable(cx, has_files));
}

// ---- attempts --------------------------------------------------------------------------------------------------------

pub(super) fn connect(requests: &mut CoreServer, known: Option<(HexId, u64)>) {
    let (config, Some(node)) = (&requests.core.config, &requests.core.node) else { return };
    let Some(upstream) = &node.replication.upstream else { return };
    let own_port = if config.tls_replication && config.tls_port != 0 { config.tls_port } else { config.port };
    let settings = LinkSettings {
        host: upstream.host.clone(),
        port: upstream.port,
        source: config.bind_source_addr.clone(),
        patience: Duration::from_secs(u64::from(config.repl_timeout)),
        keepalive_s: config.tcp_keepalive,
        tls: config.tls_replication.then(|| requests.core.credentials().clone()),
        introduction: Introduction {
            user: config.masteruser.clone(),
            password: config.masterauth.clone(),
            port: if config.replica_announce_port == 0 { own_port } else { config.replica_announce_port },
            address: config.replica_announce_ip.clone(),
            known,
            hands_over: upstream.takes_over,
            primary: node.cluster.as_deref().and_then(|cluster| cluster.machine().primary_id()),
        },
        folder: config.dir.clone().into(),
        file_name: config.dbfilename.clone(),
        in_memory: config.repl_diskless_load != DisklessLoad::Disabled,
        checksum: config.rdbchecksum,
        limits: LoadLimits::of(config),
        databases: if config.cluster_enabled { 1 } else { u64::from(config.databases) },
    };
    match PrimaryAttempt::begin(settings, requests.mesh.bell_pull()) {
        Ok(attempt) => state(requests).link.attempt = Some(attempt),
        Err(line) => failed(requests, &line),
    }
}

pub(super) fn cancel_attempt(requests: &mut CoreServer) {
    let attempt = state(requests).link.attempt.take();
    requests.retired_threads.extend(attempt.map(PrimaryAttempt::cancel));
}

fn reported(requests: &mut CoreServer, report: Report) {
    if !matches!(report, Report::Full) {
        note_transfer(requests);
        let attempt = state(requests).link.attempt.take();
        requests.retired_threads.extend(attempt.map(PrimaryAttempt::retire));
    }
    match report {
        Report::Full => step(requests, |machines, cx| machines.following.full_sync_begins(cx)),
        Report::Received(received) => {
            let own = state(requests);
            own.machines.following.received(FullSync { id: received.id, place: received.place });
            own.link.received = Some(received);
        }
        Report::Continues { id, link } => {
            step(requests, |machines, cx| machines.following.continues(cx, id));
            take_link_up(requests, link, false);
        }
        Report::NotReceived(line) => step(requests, |machines, cx| machines.following.not_received(cx, &line)),
        Report::Failed(line) => failed(requests, &line),
        Report::Refused(line) => step(requests, |machines, cx| machines.following.refused(cx, &line)),
    }
}

fn failed(requests: &mut CoreServer, line: &str) {
    step(requests, |machines, cx| machines.following.failed(cx, line));
}

/// Brings INFO up to date with what the attempt has received.
fn note_transfer(requests: &mut CoreServer) {
    let Some(attempt) = &requests.features.replication.link.attempt else { return };
    let ((total_bytes, read_bytes), heard_ms) = (attempt.transferred(), attempt.heard_ms());
    let Some(upstream) = &mut requests.core.node().replication.upstream else { return };
    let new_bytes = read_bytes.saturating_sub(upstream.transfer.read_bytes);
    upstream.transfer = Transfer { total_bytes, read_bytes, ..upstream.transfer };
    if heard_ms > 0 {
        upstream.last_io = UnixMillis(i64::try_from(heard_ms).unwrap_or(i64::MAX));
    }
    requests.core.stats.received_bytes += new_bytes;
    requests.core.stats.replication_received_bytes += new_bytes;
}

/// From now on the stream is received and applied. With `awaits_ack`, the primary sends nothing before it hears that its
/// data have come.
fn take_link_up(requests: &mut CoreServer, mut link: Made, awaits_ack: bool) {
    let client = match requests.add_link(link.socket, &mut link.rest, |client| client.is_upstream = true) {
        Ok(client) => client,
        Err(error) => return failed(requests, &format!("The link to the master is gone: {error}")),
    };
    stream::begin(requests);
    step(requests, |machines, cx| machines.following.linked(cx, client, awaits_ack));
    if !link.rest.is_empty() {
        requests.input(client.index, &link.rest);
    }
}

// ---- the data of a full synchronisation ------------------------------------------------------------------------------

/// Whether the data of a primary are about to replace those that are here.
pub fn has_received_data(requests: &CoreServer) -> bool {
    following(requests).has_data()
}

/// Whether this node was without its primary's data already when their loading was announced.
pub fn lacked_data(requests: &CoreServer) -> bool {
    requests.features.replication.link.lacked_data
}

pub(super) fn discard_data(requests: &mut CoreServer) {
    state(requests).link.received.take().inspect(|received| received.discard());
}

/// Begins to load what has come, once nothing else is done with the data.
fn load_received(requests: &mut CoreServer) {
    if loading::is_preparing(requests) || loading::is_under_way(requests) || shutdown::is_under_way(requests) {
        return;
    }
    if let Err(line) = check_libraries(requests) {
        return step(requests, |machines, cx| machines.following.refuse_data(cx, &line));
    }
    files::give_up_rewrite(requests);
    snapshots::give_up(requests, Outcome::GivenUp);
    snapshots::take_back(requests, |purpose| matches!(purpose, SaveFor::Background | SaveFor::Foreground));
    if !snapshots::is_idle(requests) {
        return;
    }
    if !requests.core.disk.loading {
        // From here on nobody changes data. Each core writes its records and closes its file before its turn ends.
        step(requests, |machines, cx| machines.following.announce_loading(cx));
        state(requests).link.lacked_data = requests.core.disk.replaces_files;
        let brief_bytes = u64::from(requests.core.config.loading_process_events_interval_bytes);
        let is_load_brief = state(requests).link.received.as_ref().is_some_and(|data| data.bytes < brief_bytes);
        let view = DiskView { loading: true, is_load_brief, replaces_files: true, ..requests.core.disk.clone() };
        return requests.publish_disk(view);
    }
    let is_ready = !requests.is_publishing() && files::are_closed(requests);
    let Some(received) = requests.features.replication.link.received.as_ref().filter(|_| is_ready) else { return };
    let plan = Plan::received(received.path.clone(), received.bytes, received.memory.is_none(), &requests.core.config);
    step(requests, |machines, cx| machines.following.begin_loading(cx));
    tracing::info!("MASTER <-> REPLICA sync: Flushing old data");
    match loading::load_primarys(requests, plan) {
        Ok(()) => tracing::info!("MASTER <-> REPLICA sync: Loading DB in memory"),
        Err(line) => step(requests, |machines, cx| machines.following.refuse_data(cx, &line)),
    }
}

/// Compiles the libraries of the snapshot once, while this node still has its own data. The error is a line for the log.
fn check_libraries(requests: &mut CoreServer) -> Result<(), String> {
    let received = state(requests).link.received.as_mut();
    let codes = received.map(|received| std::mem::take(&mut received.libraries)).unwrap_or_default();
    if codes.is_empty() {
        return Ok(());
    }
    requests.give_script_up();
    libraries::check(&mut requests.core, &codes)
        .map_err(|text| format!("Failed creating the library: {}", String::from_utf8_lossy(&text)))
}

/// All cores have loaded the primary's data, or this line for the log says that they are damaged.
pub fn loaded(requests: &mut CoreServer, outcome: Result<HistoryFacts, String>) {
    let Some(received) = state(requests).link.received.take() else { return };
    match outcome {
        Ok(facts) if step(requests, |machines, cx| machines.following.loaded(cx, facts)) => {
            take_link_up(requests, received.link, received.by_mark);
        }
        Ok(_) => {}
        Err(line) => {
            tracing::error!("{line}");
            tracing::warn!("Failed trying to load the MASTER synchronization DB from disk, check server logs.");
            received.discard();
            // Clients must not see half of them.
            loading::empty_all(requests);
            let changes = requests.core.ledger.changes();
            requests.core.node().persistence.saving.forget_changes(changes);
            step(requests, |machines, cx| machines.following.not_loaded(cx));
        }
    }
}

// ---- pauses ----------------------------------------------------------------------------------------------------------

/// Whether some core has not applied everything that it was sent.
#[inline]
pub fn is_behind(requests: &CoreServer) -> bool {
    following(requests).applying.is_behind()
}

/// Whether this connection is the primary's, and nothing must be received from it for now.
pub fn is_paused(requests: &CoreServer, index: u32) -> bool {
    let following = following(requests);
    following.applying.is_paused() && following.client().is_some_and(|client| client.index == index)
}

/// Whether a core keeps so much for its append-only file that nothing more must be received.
#[inline]
pub(super) fn has_full_buffer(requests: &CoreServer) -> bool {
    requests.core.node.as_ref().is_some_and(|node| node.persistence.append_only.has_full_buffer())
}

/// Receives nothing from the primary for now.
pub fn pause(requests: &mut CoreServer) {
    let following = &mut requests.features.replication.machines.following;
    if let Some(client) = following.client()
        && following.applying.set_paused(true)
    {
        requests.held.push(client.index);
    }
}

/// Receives from the primary again.
pub fn resume(requests: &mut CoreServer) {
    let following = &mut requests.features.replication.machines.following;
    if following.applying.set_paused(false) {
        requests.resumed.extend(following.client().map(|client| client.index));
    }
}

/// Like [`resume`], unless the cores or their append-only files are far behind, or a snapshot waits for the cores.
#[inline]
pub fn resume_if_caught_up(requests: &mut CoreServer) {
    let (applying, aside_bytes) = (&following(requests).applying, requests.features.replication.dealer.aside_bytes());
    let is_held = || requests.core.disk.loading || snapshots::holds_stream(requests) || has_full_buffer(requests);
    if applying.is_paused() && applying.has_room(aside_bytes) && !is_held() {
        resume(requests);
    }
}
