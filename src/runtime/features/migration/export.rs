//! The source's side: the attempts to connect, what waits for a target, and the grant.

use std::time::Duration;

use bytes::Bytes;

use super::link::{Peer, Report, Settings, TargetAttempt};
use super::{
    MigrationDriver, Said, TICK_MS, is_handing_over, job_named, libraries, publish, safeguard, say_words, state_mut,
    step, tell_first,
};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::hex::HexId;
use crate::cluster::machine::{Event as ClusterEvent, Grant};
use crate::cluster::migration::traffic::{Backlog, QUEUED_BYTES_MAX};
use crate::cluster::migration::{End, Event, State, TargetFacts, Word};
use crate::engine::client::{Client, MigrationEnd, ReplyMode};
use crate::engine::compression;
use crate::engine::migration::bundle;
use crate::engine::migration::export::{Exports, window_bytes};
use crate::engine::write_log::journal::SharedArgument;
use crate::resp::write_request;
use crate::runtime::features::{Driver, FirstHost, Host, bus, retired};
use crate::runtime::net::dial::Dialer;
use crate::runtime::net::transport::Transport;
use crate::runtime::process::allocator::Uncounted;

/// Beyond the windows of the walks, so many bytes of writes may wait for a target before further ones are held.
const TOLERATED_BYTES: u64 = 4 << 20;
/// A chunk of at least this size is sent without a copy.
const SHARED_BYTES_MIN: usize = 2 << 10;
/// Why a job fails whose target lets too much wait.
const TOO_SLOW: &str = "Connection lost to target. It reads too slowly: more waits for it than \
    client-output-buffer-limit allows for a replica";
/// Why a job fails whose walk has no room for a value.
pub(super) const NO_ROOM: &str =
    "Ran out of memory (OOM) during slot export. The source has no room to copy a large value";

/// One core's state.
#[derive(Default)]
pub(super) struct Exporting {
    pub exports: Exports,
    /// Core 0 only.
    attempts: Vec<(HexId, TargetAttempt)>,
    /// Jobs whose target has asked for the grant, and does not know this node's epoch yet.
    asking: Vec<HexId>,
}

fn exporting(host: &mut impl Host) -> &mut Exporting {
    &mut state_mut(host).exporting
}

/// Sends core 0 what this core has for targets.
#[inline]
pub(super) fn end_turn(host: &mut impl Host) {
    let (core, own) = host.split::<MigrationDriver>();
    if !own.exporting.exports.is_empty() {
        own.exporting.exports.take_news(core).into_iter().for_each(|message| tell_first(host, message));
    }
}

/// Goes on with all exports on core 0. Returns true if there was anything to do.
pub(super) fn poll(host: &mut impl FirstHost) -> bool {
    poll_attempts(host) | poll_connections(host) | grant_to_informed(host)
}

// ---- attempts --------------------------------------------------------------------------------------------------------

pub(super) fn connect(host: &mut impl FirstHost, job: HexId) {
    match settings(host, job).and_then(|settings| TargetAttempt::begin(settings, host.waker())) {
        Ok(attempt) => exporting(host).attempts.push((job, attempt)),
        Err(why) => step(host, job, Event::Refused(format!("Unable to connect to target node: {why}"))),
    }
}

pub(super) fn cancel_attempt(host: &mut impl Host, job: HexId) {
    let attempts = exporting(host).attempts.extract_if(.., |(name, _)| *name == job);
    let threads: Vec<_> = attempts.map(|(_, attempt)| attempt.cancel()).collect();
    retired::join_later(host, threads);
}

fn settings(host: &impl FirstHost, name: HexId) -> Result<Settings, String> {
    let job = job_named(host, name).ok_or("the job is gone")?;
    let (source, target) = job.source.zip(job.target).ok_or("target node not found")?;
    let words = ["CLUSTER", "SYNCSLOTS", "ESTABLISH", "SOURCE", source.as_str(), "NAME", name.as_str(), "SLOTSRANGE"];
    let mut words = words.map(str::to_owned).to_vec();
    words.extend(job.ranges.iter().flat_map(|(first, last)| [first.to_string(), last.to_string()]));
    link_settings(host, Peer::Target, target, &words)
}

/// The settings of a connection to the client port of the node `id`, over which `words` is the first request.
pub(super) fn link_settings(
    host: &impl FirstHost,
    peer: Peer,
    id: HexId,
    words: &[String],
) -> Result<Settings, String> {
    let config = &host.core().view.config;
    let state = host.node().cluster.as_deref().ok_or("no cluster")?.state();
    let address = &state.node(state.find(&id).ok_or_else(|| format!("{} node not found", peer.name()))?).address;
    let mut request = Vec::new();
    write_request(&mut request, words.iter().map(String::as_bytes));
    // The data travel as those for replicas do, and as those of MIGRATE do.
    let is_tls = config.tls_replication || config.tls_cluster;
    Ok(Settings {
        host: address.ip.clone(),
        port: address.port_with(is_tls),
        dialer: Dialer::new(host.core(), is_tls).with_login(&config.masteruser, &config.masterauth),
        patience: Duration::from_secs(u64::from(config.repl_timeout)),
        request,
        peer,
    })
}

fn poll_attempts(host: &mut impl FirstHost) -> bool {
    let attempts = exporting(host).attempts.iter();
    let reports: Vec<_> =
        attempts.flat_map(|(job, attempt)| attempt.thread.reports.try_iter().map(|report| (*job, report))).collect();
    let worked = !reports.is_empty();
    for (job, report) in reports {
        let is_last = !matches!(report, Report::Connected);
        let ended = exporting(host).attempts.extract_if(.., |(name, _)| is_last && *name == job);
        let threads: Vec<_> = ended.map(|(_, attempt)| attempt.thread.retire()).collect();
        retired::join_later(host, threads);
        match report {
            Report::Connected => step(host, job, Event::Connected),
            Report::Refused(why) | Report::Failed(why) => step(host, job, Event::Refused(why)),
            Report::Answer(_) => {
                step(host, job, Event::Refused("Unexpected reply during handshake to target".to_owned()))
            }
            Report::Made(socket, rest) => established(host, job, socket, rest),
        }
    }
    worked
}

/// The target has accepted the job. `rest` has been read behind its answer.
fn established(host: &mut impl FirstHost, job: HexId, socket: Transport, mut rest: Vec<u8>) {
    if job_named(host, job).is_none_or(|job| !job.state.is_under_way()) {
        return;
    }
    let prepare = |client: &mut Client| {
        (client.reply_mode, client.migration) = (ReplyMode::Off, Some(Box::new(MigrationEnd::Export { job })));
    };
    match host.add_link(socket, &mut rest, prepare) {
        Ok(client) => {
            state_mut(host).traffic.connected(job, client);
            step(host, job, Event::Established);
            tell_capabilities(host, job);
            if !rest.is_empty() {
                host.handle_input(client.index, &rest);
            }
        }
        Err(error) => step(host, job, Event::Refused(format!("Unable to connect to target node: {error}"))),
    }
}

/// Tells a slotcore target what this node can send. The walks do not wait for the answer.
fn tell_capabilities(host: &mut impl FirstHost, job: HexId) {
    if safeguard::is_slotcore(host, job_named(host, job).and_then(|job| job.target)) {
        say_words(host, job, &bundle::OFFER);
        libraries::offer(host, job);
        if host.core().view.config.compresses() {
            say_words(host, job, &compression::setting::MIGRATION_WORDS);
        }
    }
}

// ---- what is on its way ----------------------------------------------------------------------------------------------

pub(super) fn begin_walk(host: &mut impl FirstHost, job: HexId) {
    let Some(slots) = job_named(host, job).map(|job| job.slots.clone()) else { return };
    let cores_count = host.core().view.facts.cores_count;
    state_mut(host).traffic.begin_export(job, cores_count);
    MigrationDriver::send_to_all(host, || Said::Walk { job, slots: slots.clone() });
}

/// Appends a core's chunk to the connection to the target.
pub(super) fn chunk_came(
    host: &mut impl FirstHost,
    from: CoreId,
    job: HexId,
    bytes: Uncounted,
    shared: Vec<SharedArgument>,
    keys: u64,
) {
    let length = bytes.len() + shared.iter().map(|argument| argument.bytes.len()).sum::<usize>();
    host.node_mut().migrations.note_sent(&job, keys, length as u64);
    let traffic = &mut state_mut(host).traffic;
    if traffic.put(job, from, length)
        && let Some(end) = traffic.end_of(job)
    {
        let bytes = Bytes::from(bytes.into_counted());
        let mut sent_bytes = 0;
        for argument in shared {
            push(host, end, bytes.slice(sent_bytes..argument.offset));
            push(host, end, argument.bytes);
            sent_bytes = argument.offset;
        }
        push(host, end, bytes.slice(sent_bytes..));
    }
}

fn push(host: &mut impl FirstHost, target: ClientRef, bytes: Bytes) {
    if bytes.len() < SHARED_BYTES_MIN {
        host.push(target, &bytes);
    } else if host.core_mut().own_client(target).is_some_and(|target| target.closing.is_none())
        && let Some(connection) = host.connection_mut(target.index)
    {
        connection.push_piece(bytes);
        host.schedule_send(target.index);
    }
}

/// Gives the cores their windows back, and tells the jobs how much waits for their targets.
fn poll_connections(host: &mut impl FirstHost) -> bool {
    // Beyond the windows of the walks, as much may wait as for a replica.
    let view = &host.core().view;
    let windows_bytes = (view.owners.cores_count() * window_bytes(view) + QUEUED_BYTES_MAX) as u64;
    let limit_bytes = host.core().view.config.client_output_buffer_limit.replica.hard_bytes;
    let extra_bytes = if limit_bytes > 0 { TOLERATED_BYTES.min(limit_bytes / 4) } else { TOLERATED_BYTES };
    let (now_ms, tolerated_bytes) = (host.now_ms(), (windows_bytes + extra_bytes) as usize);
    let jobs: Vec<_> = host.node().migrations.open(End::Export).map(|job| (job.name, job.state)).collect();
    let mut worked = false;
    for (job, job_state) in jobs {
        let connection = state_mut(host).traffic.end_of(job).and_then(|end| host.connection(end.index));
        let Some(queued_bytes) = connection.map(|connection| connection.output_bytes()) else { continue };
        if limit_bytes > 0 && queued_bytes as u64 > limit_bytes.saturating_add(windows_bytes) {
            step(host, job, Event::Broken(TOO_SLOW.to_owned()));
            worked = true;
            continue;
        }
        let Some(sent) = state_mut(host).traffic.take_sent(job, queued_bytes) else { continue };
        host.node_mut().migrations.note_queued(&job, queued_bytes as u64);
        worked |= !sent.is_empty();
        sent.into_iter().for_each(|(core, _)| MigrationDriver::send(host, core, Said::Sent(job)));
        let is_ready = job_state == State::WaitingToPause && !host.node().migrations.stalls.before_pause;
        if is_ready {
            step(host, job, Event::Queued { bytes: queued_bytes as u64 });
        }
        if state_mut(host).traffic.update_brake(job, Backlog { now_ms, queued_bytes, tolerated_bytes, is_ready }) {
            publish(host);
            host.carry_out_effects();
        }
    }
    worked
}

// ---- the grant -------------------------------------------------------------------------------------------------------

/// The target asks for its slots.
pub(super) fn target_asks(host: &mut impl FirstHost, job: HexId) {
    exporting(host).asking.push(job);
    grant_to_informed(host);
}

/// Grants targets their slots once they know this node's epoch, so that they claim with a later one. Returns true if it has.
fn grant_to_informed(host: &mut impl FirstHost) -> bool {
    let mut has_granted = false;
    for job in std::mem::take(&mut exporting(host).asking) {
        if is_handing_over(host) {
            step(host, job, Event::Broken("A failover of the source is under way".to_owned()));
            continue;
        }
        if bus::step_with(host, |machine, now| machine.ownership().may_lack_keys(now)) == Some(true) {
            step(
                host,
                job,
                Event::Broken("The source has just restarted, or was cut off from the majority".to_owned()),
            );
            continue;
        }
        let target = job_named(host, job).filter(|job| job.state == State::FailoverPaused).and_then(|job| job.target);
        let may_grant = target.and_then(|target| bus::step_with(host, |machine, now| machine.may_grant(now, &target)));
        if let Some(Err(why)) = may_grant {
            step(host, job, Event::Broken(why.to_owned()));
        } else if target.is_some_and(|target| !is_informed(host, target, may_grant == Some(Ok(true)))) {
            exporting(host).asking.push(job);
        } else {
            step(host, job, Event::Heard(Word::RequestFailover));
            has_granted |= target.is_some();
        }
    }
    has_granted
}

/// Whether a node knows this node's epoch, and `knows_map`. If it does not, it is pinged.
fn is_informed(host: &mut impl Host, target: HexId, knows_map: bool) -> bool {
    let since_ms = host.now_ms().saturating_sub(TICK_MS);
    let is_informed = bus::step_with(host, |machine, now| {
        let is_informed = machine.ownership().knows_own_epoch(&target) && knows_map;
        if !is_informed {
            machine.ask(now, &target, since_ms);
        }
        is_informed
    });
    is_informed.unwrap_or(true)
}

/// Pings a target that was granted its slots until it is known whether it has taken them, and tells the job.
pub(super) fn ask_granted_target(host: &mut impl FirstHost, job: HexId, job_state: State, target: Option<HexId>) {
    let Some(target) = target.filter(|_| job_state == State::FailoverGranted) else { return };
    let since_ms = host.now_ms().saturating_sub(TICK_MS);
    if host.core().log.is_sync_primary() {
        // No answer of the target proves anything, because its proposal may still be chosen.
        return step(host, job, Event::Target(TargetFacts { answered_ms: 0, has_failed: true }));
    }
    let facts = bus::step_with(host, |machine, now| {
        machine.ask(now, &target, since_ms);
        let (answered_ms, has_failed) = machine.last_answer(now, &target);
        TargetFacts { answered_ms, has_failed }
    });
    facts.into_iter().for_each(|facts| step(host, job, Event::Target(facts)));
}

/// Takes a grant back by a change of the shard map. The job ends once that is chosen, unless the slots have gone before.
pub(super) fn revoke_grant(host: &mut impl FirstHost, job: HexId) {
    if bus::step_with(host, |machine, _| machine.revoke_grant(job)) == Some(true) {
        super::review(host);
        step(host, job, Event::Claimed(Ok(())));
    }
}

/// Tells the cluster which targets may be about to take slots. Meanwhile it helps no replica of this node to take over.
pub(super) fn note_grants(host: &mut impl FirstHost) {
    let jobs = host.node().migrations.open(End::Export).filter(|job| job.state == State::FailoverGranted);
    let granted = jobs.filter_map(|job| Some(Grant { target: job.target?, slots: job.slots.clone() })).collect();
    bus::step(host, ClusterEvent::Grants(granted));
}
