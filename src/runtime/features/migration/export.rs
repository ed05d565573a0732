//! The source's side: the attempts to connect, the time for every core's walks, what waits for a target, and the grant.

use std::time::Duration;

use bytes::Bytes;

use super::link::{Report, Settings, TargetAttempt};
use super::{MigrationDriver, Said, TICK_MS, is_handing_over, job_named, state, step, tell_first};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::cluster::machine::Grant;
use crate::cluster::migration::traffic::QUEUED_BYTES_MAX;
use crate::cluster::migration::{End, Event, State, TargetFacts, Word};
use crate::engine::client::{Client, MigrationEnd, ReplyMode};
use crate::engine::core::Core;
use crate::engine::migration::export::{Exports, WINDOW_BYTES};
use crate::resp::write_request;
use crate::runtime::features::pace::Pace;
use crate::runtime::features::{Tell, bus};
use crate::runtime::net::transport::Transport;
use crate::runtime::process::allocator::Uncounted;
use crate::runtime::server::CoreServer;

/// How long a walk goes on between two turns.
const SLICE_NS: u64 = 100_000;
/// Why a job fails whose target lets too much wait.
const TOO_SLOW: &str =
    "The target reads too slowly: more waits for it than client-output-buffer-limit allows for a replica";

/// One core's state.
#[derive(Default)]
pub(super) struct Exporting {
    pub exports: Exports,
    pace: Pace,
    /// Core 0 only.
    attempts: Vec<(HexId, TargetAttempt)>,
    /// The connections to targets, also those of jobs that are over.
    targets: Vec<ClientRef>,
    /// Jobs whose walk waits for the end of a relocation.
    waiting_walks: Vec<HexId>,
    /// Jobs whose target has asked for the grant, and does not know this node's epoch yet.
    asking: Vec<HexId>,
}

impl Exporting {
    pub fn begin(&mut self, core: &mut Core, job: HexId, slots: &SlotSet) {
        if self.exports.is_empty() {
            let share = Pace::share(false, core.facts.cores_count);
            self.pace = Pace::new(share, core.nanos.now_ns(), core.stats.commands_processed);
        }
        self.exports.begin(core, job, slots);
    }

    /// Whether a walk can go on, and has time for it.
    #[inline]
    pub fn is_due(&self) -> bool {
        self.exports.has_work() && self.pace.has_time()
    }

    /// Goes on with the walk for a slice, like the walk of a snapshot.
    pub fn walk(&mut self, core: &mut Core, is_asked: bool) {
        let begun_ns = core.nanos.now_ns();
        self.pace.earn(begun_ns, core.stats.commands_processed);
        if !self.pace.has_time() || is_asked && !self.pace.is_behind() {
            return;
        }
        while core.nanos.now_ns().saturating_sub(begun_ns) < SLICE_NS && self.exports.step(core) {}
        self.pace.spend(core.nanos.now_ns().saturating_sub(begun_ns));
    }
}

fn exporting(requests: &mut CoreServer) -> &mut Exporting {
    &mut state(requests).exporting
}

/// Sends core 0 what this core has for targets. Core 0 counts what waits in their connections, until these are gone.
#[inline]
pub(super) fn end_turn(requests: &mut CoreServer) {
    let exports = &mut requests.features.migration.exporting.exports;
    if !exports.is_empty() {
        exports.take_news(&mut requests.core).into_iter().for_each(|message| tell_first(requests, message));
    }
    let targets = &mut requests.features.migration.exporting.targets;
    if !targets.is_empty() {
        targets.retain(|target| requests.core.own_client(*target).is_some());
        let connections = targets.iter().filter_map(|target| requests.connections.get(target.index as usize)?.as_ref());
        requests.core.unread_bytes = connections.map(|connection| connection.output_memory_bytes() as u64).sum();
    }
}

/// Goes on with all exports on core 0. Returns true if there was anything to do.
pub(super) fn attend(requests: &mut CoreServer) -> bool {
    attend_attempts(requests) | attend_connections(requests) | grant_to_informed(requests)
}

// ---- attempts --------------------------------------------------------------------------------------------------------

pub(super) fn connect(requests: &mut CoreServer, job: HexId) {
    match settings(requests, job).and_then(|settings| TargetAttempt::begin(settings, requests.mesh.bell_pull())) {
        Ok(attempt) => exporting(requests).attempts.push((job, attempt)),
        Err(why) => step(requests, job, Event::Refused(format!("Unable to connect to target node: {why}"))),
    }
}

pub(super) fn cancel_attempt(requests: &mut CoreServer, job: HexId) {
    let attempts = requests.features.migration.exporting.attempts.extract_if(.., |(name, _)| *name == job);
    requests.retired_threads.extend(attempts.map(|(_, attempt)| attempt.cancel()));
}

fn settings(requests: &CoreServer, name: HexId) -> Result<Settings, String> {
    let config = &requests.core.config;
    let job = job_named(requests, name).ok_or("the job is gone")?;
    let state = requests.core.node.as_ref().and_then(|node| node.cluster.as_deref()).ok_or("no cluster")?.state();
    let address = &state.node(job.target.and_then(|id| state.find(&id)).ok_or("target node not found")?).address;
    let request = |words: Vec<&[u8]>| {
        let mut bytes = Vec::new();
        write_request(&mut bytes, words.into_iter());
        bytes
    };
    let numbers: Vec<String> =
        job.ranges.iter().flat_map(|(first, last)| [first.to_string(), last.to_string()]).collect();
    let mut establish: Vec<&[u8]> =
        vec![b"CLUSTER", b"SYNCSLOTS", b"ESTABLISH", b"SOURCE", state.myself().id.as_bytes()];
    establish.extend([&b"NAME"[..], name.as_bytes(), b"SLOTSRANGE"]);
    establish.extend(numbers.iter().map(|number| number.as_bytes()));
    let auth = [&b"AUTH"[..], &config.masteruser, &config.masterauth].into_iter().filter(|word| !word.is_empty());
    // The data travel as those for replicas do, and as those of MIGRATE do.
    let is_tls = config.tls_replication || config.tls_cluster;
    Ok(Settings {
        host: address.ip.clone(),
        port: address.port_with(is_tls),
        tls: is_tls.then(|| requests.core.credentials().clone()),
        source: config.bind_source_addr.clone(),
        patience: Duration::from_secs(u64::from(config.repl_timeout)),
        auth: (!config.masterauth.is_empty()).then(|| request(auth.collect())),
        establish: request(establish),
    })
}

fn attend_attempts(requests: &mut CoreServer) -> bool {
    let attempts = exporting(requests).attempts.iter();
    let reports: Vec<_> = attempts.flat_map(|(job, attempt)| attempt.reports().map(|report| (*job, report))).collect();
    let worked = !reports.is_empty();
    for (job, report) in reports {
        let is_last = !matches!(report, Report::Connected);
        let ended = requests.features.migration.exporting.attempts.extract_if(.., |(name, _)| is_last && *name == job);
        requests.retired_threads.extend(ended.map(|(_, attempt)| attempt.retire()));
        match report {
            Report::Connected => step(requests, job, Event::Connected),
            Report::Failed(why) => step(requests, job, Event::Refused(why)),
            Report::Made(socket, rest) => established(requests, job, socket, rest),
        }
    }
    worked
}

/// The target has accepted the job. `rest` has been read behind its answer.
fn established(requests: &mut CoreServer, job: HexId, socket: Transport, mut rest: Vec<u8>) {
    if job_named(requests, job).is_none_or(|job| !job.state.is_under_way()) {
        return;
    }
    let prepare = |client: &mut Client| {
        (client.reply_mode, client.migration) = (ReplyMode::Off, Some(Box::new(MigrationEnd::Export { job })));
    };
    match requests.add_link(socket, &mut rest, prepare) {
        Ok(client) => {
            state(requests).traffic.connected(job, client);
            exporting(requests).targets.push(client);
            step(requests, job, Event::Established);
            if !rest.is_empty() {
                requests.input(client.index, &rest);
            }
        }
        Err(error) => step(requests, job, Event::Refused(format!("Unable to connect to target node: {error}"))),
    }
}

// ---- what is on its way ----------------------------------------------------------------------------------------------

pub(super) fn begin_walk(requests: &mut CoreServer, job: HexId) {
    // Slots that change their core are on neither of the two for a moment.
    if requests.is_relocating() {
        return exporting(requests).waiting_walks.push(job);
    }
    let Some(slots) = job_named(requests, job).map(|job| job.slots.clone()) else { return };
    requests.features.migration.traffic.begin_export(job, requests.core.facts.cores_count);
    MigrationDriver::tell_all(requests, || Said::Walk { job, slots: slots.clone() });
}

/// A relocation has ended.
pub fn begin_walks_that_waited(requests: &mut CoreServer) {
    for job in std::mem::take(&mut exporting(requests).waiting_walks) {
        if job_named(requests, job).is_some_and(|job| job.state == State::Snapshotting) {
            begin_walk(requests, job);
        }
    }
}

pub(super) fn chunk_came(requests: &mut CoreServer, from: CoreId, job: HexId, bytes: Uncounted, keys: u64) {
    requests.core.node().migrations.note_sent(&job, keys, bytes.len() as u64);
    let traffic = &mut state(requests).traffic;
    if traffic.put(job, from, bytes.len())
        && let Some(end) = traffic.end_of(job)
    {
        requests.core.unread_bytes += bytes.len() as u64;
        requests.push(end, &Bytes::from(bytes.into_counted()));
    }
}

/// Gives the cores their windows back, and tells the jobs how much waits for their targets.
fn attend_connections(requests: &mut CoreServer) -> bool {
    // Beyond the windows of the walks, as much may wait as for a replica.
    let windows_bytes = (requests.core.facts.cores_count * WINDOW_BYTES + QUEUED_BYTES_MAX) as u64;
    let limit_bytes = requests.core.config.client_output_buffer_limit.replica.hard_bytes;
    let jobs: Vec<_> = requests.core.node().migrations.open(End::Export).map(|job| (job.name, job.state)).collect();
    let mut worked = false;
    for (job, job_state) in jobs {
        let connection = state(requests).traffic.end_of(job).and_then(|end| requests.connection(end.index));
        let Some(queued_bytes) = connection.map(|connection| connection.output_bytes()) else { continue };
        if limit_bytes > 0 && queued_bytes as u64 > limit_bytes.saturating_add(windows_bytes) {
            step(requests, job, Event::Broken(TOO_SLOW.to_owned()));
            worked = true;
            continue;
        }
        let Some(sent) = state(requests).traffic.take_sent(job, queued_bytes) else { continue };
        requests.core.node().migrations.note_queued(&job, queued_bytes as u64);
        worked |= !sent.is_empty();
        sent.into_iter().for_each(|(core, bytes)| MigrationDriver::tell(requests, core, Said::Sent { job, bytes }));
        if job_state == State::WaitingToPause {
            step(requests, job, Event::Queued { bytes: queued_bytes as u64 });
        }
    }
    worked
}

// ---- the grant -------------------------------------------------------------------------------------------------------

/// The target asks for its slots.
pub(super) fn target_asks(requests: &mut CoreServer, job: HexId) {
    exporting(requests).asking.push(job);
    grant_to_informed(requests);
}

/// Grants targets their slots once they know this node's epoch, so that they claim with a later one. Returns true if it has.
fn grant_to_informed(requests: &mut CoreServer) -> bool {
    let mut has_granted = false;
    for job in std::mem::take(&mut exporting(requests).asking) {
        if is_handing_over(requests) {
            step(requests, job, Event::Broken("A failover of the source is under way".to_owned()));
            continue;
        }
        let target =
            job_named(requests, job).filter(|job| job.state == State::FailoverPaused).and_then(|job| job.target);
        if target.is_some_and(|target| !is_informed(requests, target)) {
            exporting(requests).asking.push(job);
        } else {
            step(requests, job, Event::Heard(Word::RequestFailover));
            has_granted |= target.is_some();
        }
    }
    has_granted
}

/// Whether a node knows this node's epoch. If it does not, it is pinged.
fn is_informed(requests: &mut CoreServer, target: HexId) -> bool {
    let since_ms = requests.now_ms().saturating_sub(TICK_MS);
    let is_informed = bus::step(requests, |machine, now| {
        let is_informed = machine.knows_own_epoch(&target);
        if !is_informed {
            machine.ask(now, &target, since_ms);
        }
        is_informed
    });
    is_informed.unwrap_or(true)
}

/// Pings a target that was granted its slots until it is known whether it has taken them, and tells the job.
pub(super) fn ask_granted_target(requests: &mut CoreServer, job: HexId, job_state: State, target: Option<HexId>) {
    let Some(target) = target.filter(|_| job_state == State::FailoverGranted) else { return };
    let since_ms = requests.now_ms().saturating_sub(TICK_MS);
    let facts = bus::step(requests, |machine, now| {
        machine.ask(now, &target, since_ms);
        let (answered_ms, has_failed) = machine.last_answer(now, &target);
        TargetFacts { answered_ms, has_failed }
    });
    facts.into_iter().for_each(|facts| step(requests, job, Event::Target(facts)));
}

/// Tells the cluster which targets may be about to take slots. Meanwhile it helps no replica of this node to take over.
pub(super) fn note_grants(requests: &mut CoreServer) {
    let jobs = requests.core.node().migrations.open(End::Export).filter(|job| job.state == State::FailoverGranted);
    let granted = jobs.filter_map(|job| Some(Grant { target: job.target?, slots: job.slots.clone() })).collect();
    bus::step(requests, |machine, _| machine.note_grants(granted));
}
