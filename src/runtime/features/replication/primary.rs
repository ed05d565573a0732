//! The link to this node's primary (core 0). A thread makes each attempt (`link`). Its socket then
//! becomes a connection of this core, whose input is the `stream`.

use super::inbox::Inbox;
use super::link::{LinkSettings, Made, PrimaryAttempt, Received, Report};
use super::sync_buffer::SpillSettings;
use super::waiting_link::WaitingLink;
use super::{ReplicationDriver, state, state_mut, step, stream};
use crate::acl::MEMBER_USER;
use crate::base::client_ref::ClientRef;
use crate::base::clock::MonotonicMillis;
use crate::base::guards::Guard;
use crate::base::hex::HexId;
use crate::base::user_data;
use crate::cluster::machine::{Event as ClusterEvent, Fact};
use crate::cluster::view::SyncRole;
use crate::config::DisklessLoad;
use crate::engine::memory::Posted;
use crate::engine::relocation::room::CoreRoom;
use crate::engine::scripting::libraries;
use crate::persistence::rdb::LoadLimits;
use crate::persistence::snapshots::machine::Outcome;
use crate::persistence::snapshots::saving::SaveFor;
use crate::persistence::state::DiskView;
use crate::replication::handshake::Introduction;
use crate::replication::history::HistoryFacts;
use crate::replication::machine::{Following, FullSync};
use crate::replication::upstream::{FollowOrder, Transfer};
use crate::runtime::features::aof::manager;
use crate::runtime::features::events::Condition;
use crate::runtime::features::loading::Plan;
use crate::runtime::features::loading::Surveyor;
use crate::runtime::features::snapshots::{own_files, replacement};
use crate::runtime::features::{FirstHost, Host, bus, loading, retired, snapshots};
use crate::runtime::net::dial::Dialer;

/// What there is of the link before it is a connection.
#[derive(Default)]
pub(super) struct Link {
    attempt: Option<PrimaryAttempt>,
    /// Data that have come and are not loaded.
    received: Option<Box<Received>>,
    /// This node was without its primary's data already when their loading was announced.
    lacked_data: bool,
    /// The link of the stream that follows those data.
    waiting: Option<Box<WaitingLink>>,
    /// The last attempt has failed after its second connection was refused, so the next one opens none.
    avoids_second: bool,
    /// The last snapshot could not be stored, perhaps because of the spill file. So the next one has none beside it.
    avoids_spill: bool,
    /// The log has said that the buffer of this synchronisation is full.
    has_overrun: bool,
}

impl Link {
    /// Whether the stream comes before its snapshot is loaded. Its bytes do not wake the core.
    #[inline]
    pub fn is_buffering(&self) -> bool {
        self.waiting.as_ref().is_some_and(|waiting| !waiting.inbox.is_empty())
    }
}

pub(super) fn following(host: &impl Host) -> &Following {
    &state(host).machines.following
}

// ---- events ----------------------------------------------------------------------------------------------------------

/// The node has another primary, or none any more.
pub fn follow(host: &mut impl Host, order: FollowOrder) {
    let Some(host) = &mut host.require_first() else { return };
    match order {
        // The node is a primary already, so its journal would put these commands into the log a second time. They were
        // never acknowledged, and count as not received.
        FollowOrder::End => stream::discard(host),
        _ => stream::apply_now(host),
    }
    step(host, |machines, cx| machines.following.follow(cx, order));
    if order == FollowOrder::End {
        own_files::on_promoted(host);
    }
    if order == FollowOrder::End && host.core().view.disk.replaces_files {
        host.publish_disk(DiskView { replaces_files: false, ..host.core().view.disk.clone() });
    }
}

/// The process ends, which the thread of an attempt would not see.
pub(super) fn abandon(host: &mut impl FirstHost) {
    stream::apply_now(host);
    stream::discard(host);
    step(host, |machines, cx| machines.following.drop_link(cx));
}

/// Applies what has come from the primary, and closes the link. No other is made while the node is shutting down.
pub fn disconnect(host: &mut impl FirstHost) {
    stream::apply_now(host);
    stream::discard(host);
    step(host, |machines, cx| machines.following.disconnect(cx));
}

/// A connection to a primary is gone.
pub(super) fn left(host: &mut impl FirstHost, client_id: u64) {
    // The node may have another primary by now.
    let is_the_link = |following: &Following| following.client().is_some_and(|client| client.id == client_id);
    // What waits for a snapshot is applied when that has the value, or before a promotion.
    if is_the_link(following(host)) && !host.core().keyspace.is_snapshot_awaited() {
        stream::apply_now(host);
    }
    // A command that has failed just now has ended the link already.
    if is_the_link(following(host)) {
        step(host, |machines, cx| machines.following.left(cx));
        stream::take_over_if_ordered(host);
    }
}

/// Goes on with the link. Returns true if there was anything to do.
#[inline]
pub(super) fn poll(host: &mut impl FirstHost) -> bool {
    host.node().replication.upstream.is_some() && poll_now(host)
}

#[inline(never)]
fn poll_now(host: &mut impl FirstHost) -> bool {
    let mut worked = false;
    while let Some(report) = state_mut(host).link.attempt.as_ref().and_then(|attempt| attempt.thread.report()) {
        worked = true;
        reported(host, report);
    }
    let (core, own) = host.split::<ReplicationDriver>();
    if let Some(waiting) = &mut own.link.waiting {
        let read_bytes = waiting.read(&core.view);
        count_received(host, read_bytes);
    }
    // When all cores have the new role, the log has what they have recorded as those of a primary.
    let may_connect =
        || !host.core().view.disk.loading && !host.is_publishing() && !Condition::ShuttingDown.holds(host);
    if following(host).awaits_attempt() && may_connect() && is_accepted(host) && !awaits_disk(host) {
        step(host, |machines, cx| machines.following.begin_if_due(cx));
    }
    worked |= stream::apply_if_due(host);
    resume_if_caught_up(host);
    if following(host).awaits_loading() {
        load_received(host);
    }
    if following(host).owes_ack() {
        step(host, |machines, cx| machines.following.acknowledge_if_applied(cx));
    }
    if host.core().view.cluster.sync != SyncRole::Off
        && following(host).owes_safe_ack(host.node().replication.place_of_all())
    {
        step(host, |machines, cx| machines.following.acknowledge_safely(cx));
    }
    worked
}

/// Closes the link before a write that the disk would not take. The node stays, because its group may need it for a majority.
#[cold]
pub(super) fn leave_for_disk(host: &mut impl FirstHost) {
    if following(host).client().is_some() {
        tracing::warn!("This replica cannot write its files. It stops replicating until its disk works again.");
        step(host, |machines, cx| machines.following.disconnect(cx));
    }
    host.node_mut().cluster.iter_mut().for_each(|cluster| cluster.note(Fact::WriteRefused));
}

/// Whether this node of a cluster or a group takes no writes of a primary, because its disk fails.
#[inline]
pub(super) fn awaits_disk(host: &impl Host) -> bool {
    let core = host.core();
    core.view.disk.refusal.is_some() && core.view.config.has_bus() && !core.view.config.replica_ignore_disk_write_errors
}

/// Whether the cluster lets this process speak for its node id.
fn is_accepted(host: &impl FirstHost) -> bool {
    host.node().cluster.as_deref().is_none_or(|cluster| cluster.machine().peers().may_replicate())
}

pub(super) fn tick(host: &mut impl FirstHost) {
    if host.core().view.cluster.is_duplicate
        && host.node().replication.upstream.is_some()
        && !following(host).awaits_attempt()
    {
        disconnect(host);
    }
    note_transfer(host);
    if let Some(attempt) = &state(host).link.attempt {
        attempt.set_timeout_s(host.core().view.config.repl_timeout);
    }
    let now = host.core().time.clock.monotonic();
    state_mut(host).link.waiting.iter_mut().for_each(|waiting| waiting.tick(now));
    state_mut(host).dealer.buffered.inbox.tick();
    note_buffer(host);
    // It is no silence of the primary if this node does not receive.
    let is_busy = host.core().is_under_script() || is_input_held(host);
    let client = following(host).client().filter(|_| !is_busy);
    let heard =
        client.and_then(|client| host.core_mut().own_client(client)).map_or(now, |client| client.last_interaction);
    step(host, |machines, cx| machines.following.tick(cx, heard));
}

/// Brings INFO up to date with the buffer of a full synchronisation, and says once if that is full.
fn note_buffer(host: &mut impl FirstHost) {
    let (core, ReplicationDriver { link, dealer, .. }) = host.split();
    let buffer = link.waiting.as_ref().map_or(&dealer.buffered.inbox, |waiting| &waiting.inbox).buffer();
    let (len_bytes, spilled_bytes) = (buffer.len_bytes(), buffer.spilled_bytes());
    if link.waiting.is_some() && !buffer.has_room(&core.view) && !std::mem::replace(&mut link.has_overrun, true) {
        let cause =
            buffer.refusal().unwrap_or(if spilled_bytes > 0 { "the disk is too slow" } else { "it uses no file" });
        tracing::warn!(
            "The buffer for the master's stream is full at {len_bytes} bytes: {cause}. Its limit in memory is replica-full-sync-buffer-limit."
        );
        core.note_guard(Guard::SyncBuffer, 1);
    }
    host.node_mut().replication.replicas.syncs.note_buffered(len_bytes, spilled_bytes);
}

fn count_received(host: &mut impl Host, bytes: u64) {
    host.core_mut().stats.received_bytes += bytes;
    host.core_mut().stats.replication_received_bytes += bytes;
}

/// Tells the machine that all cores have fsynced what they had applied, or that there are no files.
pub fn on_stream_fsynced(host: &mut impl FirstHost, has_files: bool) {
    step(host, |machines, cx| machines.following.is_durable(cx, has_files));
}

/// Tells the machine that what all cores had applied is as safe as `appendfsync` asks.
pub fn on_stream_safe(host: &mut impl FirstHost) {
    step(host, |machines, cx| machines.following.is_safe(cx));
}

// ---- attempts --------------------------------------------------------------------------------------------------------

pub(super) fn connect(host: &mut impl FirstHost, known: Option<(HexId, u64)>) {
    let takes_second = !std::mem::take(&mut state_mut(host).link.avoids_second);
    let config = &host.core().view.config;
    let node = host.node();
    let Some(upstream) = &node.replication.upstream else { return };
    let room = CoreRoom::of_empty_node(host.core().memory.system_bytes, 0, host.core().view.facts.cores_count);
    let cores_count = room.loading_cores_count(config, host.core().view.facts.usable_cores_count);
    let cores_count = Surveyor::threads_count(cores_count, host.core().view.allowances());
    let own_port = if config.tls_replication && config.tls_port != 0 { config.tls_port } else { config.port };
    let settings = LinkSettings {
        host: upstream.host.clone(),
        port: upstream.port,
        dialer: Dialer::new(host.core(), config.tls_replication),
        timeout_s: config.repl_timeout,
        introduction: Introduction {
            user: config.masteruser.clone(),
            password: config.masterauth.clone(),
            ticket: node.cluster.as_deref().and_then(|cluster| Some((MEMBER_USER.to_vec(), cluster.own_ticket()?))),
            accepts_open_primary: config.is_in_group(),
            port: if config.replica_announce_port == 0 { own_port } else { config.replica_announce_port },
            address: config.replica_announce_ip.clone(),
            known,
            hands_over: upstream.takes_over,
            primary: node.cluster.as_deref().and_then(|cluster| cluster.machine().state().primary_id()),
            node_id: node.cluster.as_deref().map(|cluster| cluster.state().myself().id),
            takes_rdb_channel: config.repl_rdb_channel && takes_second,
            takes_dual_channel: config.dual_channel_replication_enabled && takes_second,
            wants_compression: config.repl_compression,
        },
        folder: config.dir.clone().into(),
        file_name: config.dbfilename.clone(),
        // Append-only files need the snapshot as their base, so it could not be freed while it is loaded.
        in_memory: config.repl_diskless_load != DisklessLoad::Disabled && !config.appendonly,
        has_files: config.appendonly,
        checksum: config.rdbchecksum,
        version_check: config.rdb_version_check,
        limits: LoadLimits::of(config),
        cores_count,
        databases: u64::from(config.databases_count()),
    };
    match PrimaryAttempt::begin(settings, host.waker()) {
        Ok(attempt) => state_mut(host).link.attempt = Some(attempt),
        Err(line) => failed(host, &line),
    }
}

pub(super) fn cancel_attempt(host: &mut impl Host) {
    drop_waiting_link(host);
    let thread = state_mut(host).link.attempt.take().map(|attempt| attempt.cancel(host));
    retired::join_later(host, thread);
}

fn drop_waiting_link(host: &mut impl Host) {
    if let Some(waiting) = state_mut(host).link.waiting.take() {
        waiting.inbox.discard(host);
    }
}

/// Where the stream may wait on the disk. A node that loads without a disk may have none, or a slow one.
fn spill_settings(host: &impl FirstHost) -> Option<SpillSettings> {
    let (config, link) = (&host.core().view.config, &state(host).link);
    let attempt =
        link.attempt.as_ref().filter(|_| config.repl_diskless_load == DisklessLoad::Disabled && !link.avoids_spill)?;
    Some(SpillSettings {
        folder: config.dir.clone().into(),
        reserve_bytes: attempt.reserve_bytes(),
        waker: host.waker(),
    })
}

fn reported(host: &mut impl FirstHost, report: Report) {
    if !matches!(
        report,
        Report::Connected | Report::SecondRefused | Report::Full(_) | Report::Header(_) | Report::Stream { .. }
    ) {
        if !matches!(report, Report::Received(_)) {
            drop_waiting_link(host);
        }
        note_transfer(host);
        let attempt = state_mut(host).link.attempt.take();
        retired::join_later(host, attempt.map(|attempt| attempt.thread.retire()));
    }
    match report {
        Report::Connected => step(host, |machines, cx| machines.following.connected(cx)),
        Report::SecondRefused => state_mut(host).link.avoids_second = true,
        Report::Full(data) => {
            let link = &mut state_mut(host).link;
            (link.avoids_second, link.has_overrun) = (false, false);
            step(host, |machines, cx| machines.following.full_sync_begins(cx, data));
        }
        Report::Header(ancestry) => replacement::begin(host, ancestry),
        Report::Stream { link, awaits_ack } => {
            let waiting = WaitingLink::new(link, awaits_ack, spill_settings(host), host.core().time.clock.monotonic());
            state_mut(host).link.waiting = Some(Box::new(waiting));
        }
        Report::Received(received) => {
            let own = state_mut(host);
            own.machines.following.received(FullSync { id: received.id, place: received.place });
            own.link.received = Some(received);
        }
        Report::Continues { id, link } => {
            step(host, |machines, cx| machines.following.continues(cx, id));
            let inbox = Inbox::new(link.is_compressed, None);
            take_link_up(host, link, inbox, false);
        }
        Report::Broken(line) => step(host, |machines, cx| machines.following.transfer_broke(cx, &line)),
        Report::Unusable(line) => {
            state_mut(host).link.avoids_spill = true;
            step(host, |machines, cx| machines.following.not_received(cx, &line));
        }
        Report::Failed(line) => failed(host, &line),
        Report::Refused(line) => step(host, |machines, cx| machines.following.refused(cx, &line)),
    }
}

fn failed(host: &mut impl FirstHost, line: &str) {
    step(host, |machines, cx| machines.following.failed(cx, line));
}

/// Brings INFO up to date with what the attempt has received.
fn note_transfer(host: &mut impl FirstHost) {
    let Some(attempt) = &state(host).link.attempt else { return };
    let ((total_bytes, read_bytes), heard_ms) = (attempt.transferred(), attempt.heard_ms());
    count_received(host, attempt.take_wire_bytes());
    let Some(upstream) = &mut host.node_mut().replication.upstream else { return };
    upstream.transfer = Transfer { total_bytes, read_bytes, ..upstream.transfer };
    if heard_ms > 0 {
        upstream.last_io = MonotonicMillis(i64::try_from(heard_ms).unwrap_or(i64::MAX));
    }
}

/// From now on the stream is received and applied. With `awaits_ack`, the primary sends nothing before it hears that its
/// data have come. The stream begins with `inbox`.
fn take_link_up(host: &mut impl FirstHost, mut link: Made, inbox: Inbox, awaits_ack: bool) {
    let client = match host.add_link(link.socket, &mut link.rest, |client| client.is_upstream = true) {
        Ok(client) => client,
        Err(error) => {
            inbox.discard(host);
            return failed(host, &format!("The link to the master is gone: {error}"));
        }
    };
    state_mut(host).link.avoids_spill = false;
    stream::begin(host, client);
    let upstream = host.node_mut().replication.upstream.iter_mut();
    upstream.for_each(|upstream| upstream.has_large_buffer = inbox.is_large());
    step(host, |machines, cx| machines.following.linked(cx, client, awaits_ack));
    stream::begin_with(host, inbox);
    if !link.rest.is_empty() {
        host.handle_input(client.index, &link.rest);
    }
}

/// Takes a connection as the link, as after a full synchronisation that has brought the data which are here. For a
/// simulated replica, whose sockets the thread of an attempt cannot use.
pub fn adopt_link(host: &mut impl FirstHost, client: ClientRef, data: FullSync) {
    step(host, |machines, cx| machines.following.drop_link(cx));
    state_mut(host).machines.following.received(data);
    step(host, |machines, cx| machines.following.loaded(cx, HistoryFacts::default()));
    stream::begin(host, client);
    step(host, |machines, cx| machines.following.linked(cx, client, true));
}

// ---- the data of a full synchronisation ------------------------------------------------------------------------------

/// Whether the data of a primary are about to replace those that are here.
pub fn has_received_data(host: &impl Host) -> bool {
    following(host).has_data()
}

/// Whether this node was without its primary's data already when their loading was announced.
pub fn lacked_data(host: &impl Host) -> bool {
    state(host).link.lacked_data
}

pub(super) fn discard_data(host: &mut impl Host) {
    drop_waiting_link(host);
    state_mut(host).link.received.take().inspect(|received| received.discard(host));
}

/// Begins to load what has come, once nothing else is done with the data.
fn load_received(host: &mut impl FirstHost) {
    if loading::is_preparing(host) || loading::is_under_way(host) || Condition::ShuttingDown.holds(host) {
        return;
    }
    if stream::is_paused_by_client(host) && !host.core().view.disk.loading {
        return;
    }
    if let Err(line) = check_libraries(host) {
        return step(host, |machines, cx| machines.following.refuse_data(cx, &line));
    }
    if !replacement::advance(host) {
        return;
    }
    manager::cancel_rewrite(host);
    snapshots::cancel(host, Outcome::GivenUp);
    snapshots::take_back(host, |purpose| matches!(purpose, SaveFor::Background | SaveFor::Foreground));
    if !snapshots::is_idle(host) {
        return;
    }
    stream::discard(host);
    if !host.core().view.disk.loading {
        // From here on nobody changes data. Each core writes its records and closes its file before its turn ends.
        step(host, |machines, cx| machines.following.announce_loading(cx));
        state_mut(host).link.lacked_data = host.core().view.disk.replaces_files;
        let serves_old_data = is_loading_async(host);
        let brief_until_us = if serves_old_data { 0 } else { end_of_brief_load_us(host) };
        let view = DiskView {
            loading: true,
            brief_until_us,
            serves_old_data,
            replaces_files: true,
            ..host.core().view.disk.clone()
        };
        host.publish_disk(view);
        bus::step(host, ClusterEvent::ReplacingData);
        return;
    }
    // After a crash, nodes.conf must not take the new data for those of a member or of a primary.
    let is_storing = host.node().cluster.as_deref().is_some_and(|cluster| cluster.is_storing_pledge());
    let is_ready = !is_storing && !host.is_publishing() && manager::are_closed(host);
    let Some(received) = state(host).link.received.as_ref().filter(|_| is_ready) else { return };
    let (location, bytes) = (received.location.clone(), received.bytes);
    replacement::doubt_files(host);
    let place = own_files::place(host);
    let plan = Plan::received(location, bytes, &host.core().view.config, place);
    let keeps_old_data = loading::keeps_old_data(&host.core().view.config);
    step(host, |machines, cx| machines.following.begin_loading(cx, keeps_old_data));
    match loading::load_primarys(host, plan) {
        Ok(()) => tracing::info!("MASTER <-> REPLICA sync: Loading DB in memory"),
        Err(line) => step(host, |machines, cx| machines.following.refuse_data(cx, &line)),
    }
}

/// Until when requests wait for the received snapshot, or 0. Redis loads a small one without serving anybody, so its clients
/// see no LOADING.
fn end_of_brief_load_us(host: &impl FirstHost) -> u64 {
    /// On a slow disk, clients are better off with the error.
    const WAIT_MAX_US: u64 = 1_000_000;
    let (config, received) = (&host.core().view.config, state(host).link.received.as_ref());
    let is_small = received.is_some_and(|own| own.bytes < u64::from(config.loading_process_events_interval_bytes));
    if is_small && config.key_load_delay == 0 { host.core().time.clock.monotonic_us() + WAIT_MAX_US } else { 0 }
}

fn is_loading_async(host: &impl FirstHost) -> bool {
    let upstream = host.node().replication.upstream.as_ref();
    upstream.is_some_and(|upstream| upstream.transfer.is_async(&host.core().view.config))
}

/// Compiles the libraries of the snapshot once, while this node still has its own data. The error is a line for the log.
fn check_libraries(host: &mut impl Host) -> Result<(), String> {
    let received = state_mut(host).link.received.as_mut();
    let codes = received.map(|received| std::mem::take(&mut received.libraries)).unwrap_or_default();
    if codes.is_empty() {
        return Ok(());
    }
    host.abort_script();
    libraries::check(host.core_mut(), &codes)
        .map_err(|text| format!("Failed creating the library: {}", user_data::command_error(&text)))
}

/// Begins to read the stream once the primary's data are loaded. The error is a line for the log.
pub fn on_loaded(host: &mut impl FirstHost, outcome: Result<HistoryFacts, String>) {
    note_buffer(host);
    let link = &mut state_mut(host).link;
    let Some((received, waiting)) = link.received.take().zip(link.waiting.take()) else { return };
    match outcome {
        Ok(facts) if step(host, |machines, cx| machines.following.loaded(cx, facts)) => {
            take_link_up(host, waiting.link, waiting.inbox, received.by_mark);
        }
        Ok(_) => waiting.inbox.discard(host),
        Err(line) => {
            waiting.inbox.discard(host);
            tracing::error!("{line}");
            tracing::warn!("Failed trying to load the MASTER synchronization DB from disk, check server logs.");
            received.discard(host);
            if loading::keeps_old_data(&host.core().view.config) {
                return step(host, |machines, cx| machines.following.refuse_data(cx, "The old data have been kept."));
            }
            let changes = host.core().memory.ledger().posted(Posted::Changes);
            host.node_mut().persistence.saving.forget_changes(changes);
            step(host, |machines, cx| machines.following.not_loaded(cx));
        }
    }
}

// ---- pauses ----------------------------------------------------------------------------------------------------------

/// Whether some core has not applied everything that it was sent.
#[inline]
pub fn is_behind(host: &impl Host) -> bool {
    following(host).applying.is_behind()
}

/// Whether this connection is the primary's, and nothing must be received from it for now.
pub(super) fn is_paused(host: &impl Host, index: u32) -> bool {
    is_input_held(host) && following(host).client().is_some_and(|client| client.index == index)
}

#[inline]
fn is_input_held(host: &impl Host) -> bool {
    following(host).applying.is_paused() || state(host).dealer.buffered.holds_input
}

/// Whether nothing more must be received, because a core keeps so much for its append-only file or for a snapshot, or
/// because the container is full.
#[inline]
pub(super) fn has_full_buffer(host: &impl FirstHost) -> bool {
    host.node().persistence.append_only.has_full_buffer() || stream::lacks_room(host)
}

/// Receives nothing from the primary for now.
pub fn pause(host: &mut impl Host) {
    let following = &mut state_mut(host).machines.following;
    if let Some(client) = following.client()
        && following.applying.set_paused(true)
    {
        host.pause_receiving(client.index);
    }
}

/// Receives from the primary again.
pub fn resume(host: &mut impl Host) {
    let following = &mut state_mut(host).machines.following;
    if following.applying.set_paused(false)
        && let Some(client) = following.client()
    {
        host.resume_receiving(client.index);
    }
}

/// Like [`resume`], unless the cores or their append-only files are far behind, or a snapshot waits for the cores.
#[inline]
pub fn resume_if_caught_up(host: &mut impl FirstHost) {
    let (applying, dealer) = (&following(host).applying, &state(host).dealer);
    let is_held = || host.core().view.disk.loading || snapshots::holds_stream(host) || has_full_buffer(host);
    if applying.is_paused() && applying.has_room(dealer.aside_bytes) && dealer.queue.has_room() && !is_held() {
        resume(host);
    }
}
