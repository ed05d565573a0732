//! The target's side: a source that comes, slots that become this node's, and keys that go again if they do not.

use super::{MigrationDriver, Said, is_handing_over, job_named, moment, publish, send, state, step, tell_first};
use crate::base::client_ref::ClientRef;
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::cluster::machine::ClaimRefusal;
use crate::cluster::migration::{End, Event, State, Word, facts};
use crate::commands::cluster::migration as words;
use crate::engine::client::{MigrationEnd, ReplyMode};
use crate::engine::flush;
use crate::resp::Args;
use crate::runtime::features::{Tell, bus};
use crate::runtime::server::CoreServer;

// ---- core 0 ----------------------------------------------------------------------------------------------------------

/// A source wants to send these slots, and its request `args` has been accepted.
pub(super) fn establish(requests: &mut CoreServer, client: ClientRef, job: HexId, slots: &SlotSet, args: &Args<'_>) {
    requests.features.migration.traffic.begin_import(job, client, requests.core.facts.cores_count);
    // Before any key of the slots is recorded.
    let begun = job_named(requests, job).map_or(Vec::new(), |job| facts::of_beginning(&job.name, &job.ranges));
    words::record(&mut requests.core, &args.iter().collect::<Vec<_>>(), &begun);
    publish(requests);
    MigrationDriver::tell_all(requests, || Said::Prepare { job, slots: Box::new(slots.clone()) });
}

pub(super) fn core_has_prepared(requests: &mut CoreServer, job: HexId) {
    if state(requests).traffic.prepared(job)
        && let Some(client) = state(requests).traffic.end_of(job)
        && let Some(waiting) = job_named(requests, job).filter(|job| job.state == State::WaitingForAck)
    {
        let slots = waiting.slots.clone();
        MigrationDriver::tell(requests, client.core, Said::Begin { client, job, slots });
    }
}

/// Everything is on the disk that came before the source's PAUSED.
pub fn is_durable(requests: &mut CoreServer, job: HexId) {
    step(requests, job, Event::Heard(Word::Paused));
}

/// Makes the slots this node's, if that can be written down.
pub(super) fn claim(requests: &mut CoreServer, job: HexId) {
    let Some((slots, Some(source))) = job_named(requests, job).map(|job| (job.slots.clone(), job.source)) else {
        return;
    };
    if is_handing_over(requests) {
        // The replica that takes over has been told where this node's data end.
        return step(requests, job, Event::Claimed(Err("A failover of the target is under way".to_owned())));
    }
    let claimed = match bus::order(requests, |machine, now| machine.claim_slots(now, &slots, &source)) {
        Ok(Ok(())) => Ok(()),
        Ok(Err(ClaimRefusal::Replica)) => Err("A failover occurred during slot import".to_owned()),
        Ok(Err(ClaimRefusal::NotTheSources)) => Err("Slots are no longer owned by source node".to_owned()),
        Ok(Err(ClaimRefusal::CutOff)) => Err("The target was cut off from the majority".to_owned()),
        Err(error) => Err(format!("The cluster config file cannot be written: {error}")),
    };
    step(requests, job, Event::Claimed(claimed));
}

/// Has all cores drop the keys that have come, except those of slots that this node owns by now.
pub(super) fn undo(requests: &mut CoreServer, job: HexId) {
    let Some(mut slots) = job_named(requests, job).map(|job| job.slots.clone()) else { return };
    if let Some(own) = requests.core.node().cluster.as_deref().and_then(|cluster| cluster.state().myself().slots()) {
        own.iter().for_each(|slot| _ = slots.remove(slot));
    }
    let core = requests.features.migration.traffic.begin_undo(job, requests.core.facts.cores_count);
    MigrationDriver::tell(requests, core, Said::Undo { job, slots });
}

/// Tells replicas and files how the job has ended.
pub(super) fn record_end(requests: &mut CoreServer, name: HexId) {
    state(requests).traffic.end_import(name);
    let Some(job) = job_named(requests, name) else { return };
    let (succeeded, message) = (job.state == State::Success, job.message.clone());
    let outcome = if succeeded { "SUCCESS" } else { "FAILED" };
    let mut command: Vec<&[u8]> =
        vec![b"CLUSTER", b"SYNCSLOTS", b"FINISH", b"STATE", outcome.as_bytes(), b"NAME", name.as_bytes()];
    if !message.is_empty() {
        command.extend([&b"MESSAGE"[..], message.as_bytes()]);
    }
    words::record(&mut requests.core, &command, &[facts::of_end(&name, succeeded, &message)]);
}

/// The files that were loaded have these facts about imports. With `are_primarys`, they replace what was known.
pub fn note_loaded(requests: &mut CoreServer, imports: &[String], are_primarys: bool) {
    // Without a cluster no import could end, and its keys would be hidden for ever.
    if !requests.core.cluster.enabled {
        return;
    }
    let (now, node) = (moment(requests), requests.core.node());
    if are_primarys {
        node.migrations.forget_known();
    }
    let limits = node.migration_limits();
    imports.iter().for_each(|fact| node.migrations.note_fact(now, &limits, fact));
    // The files of a long time may tell of many.
    node.trim_migrations();
    publish(requests);
}

/// The node has started. A primary ends the imports that were under way, and drops their keys. A replica leaves that to
/// its primary.
pub fn end_those_of_before(requests: &mut CoreServer) {
    let node = requests.core.node();
    let is_replica = node.cluster.as_deref().is_none_or(|cluster| cluster.state().myself().is_replica());
    let jobs: Vec<HexId> = node.migrations.open(End::Import).map(|job| job.name).filter(|_| !is_replica).collect();
    jobs.into_iter().for_each(|job| step(requests, job, Event::Broken("Process restarted".to_owned())));
}

// ---- every core ------------------------------------------------------------------------------------------------------

/// Slots are about to come. Removes what an earlier time may have left of them.
pub(super) fn prepare(requests: &mut CoreServer, job: HexId, slots: &SlotSet) {
    drop_slots(requests, slots);
    tell_first(requests, Said::Prepared(job));
}

/// A client of this core is the source of these slots from now on.
pub(super) fn begin(requests: &mut CoreServer, client: ClientRef, job: HexId, slots: Box<SlotSet>) {
    match requests.core.own_client(client).filter(|client| client.closing.is_none()) {
        Some(source) => {
            (source.reply_mode, source.migration) =
                (ReplyMode::Off, Some(Box::new(MigrationEnd::Import { job, slots })));
            state(requests).sources.push((client, 0));
            send(requests, client, b"+OK\r\n".into());
        }
        None => tell_first(requests, Said::Left(client)),
    }
}

/// Tells core 0 which sources have sent anything since the last tick.
pub(super) fn report_data(requests: &mut CoreServer) {
    for (client, before) in std::mem::take(&mut state(requests).sources) {
        let Some(bytes) = requests.core.own_client(client).map(|source| source.traffic.received_bytes) else {
            continue;
        };
        state(requests).sources.push((client, bytes));
        if bytes != before {
            tell_first(requests, Said::Data(client));
        }
    }
}

pub(super) fn drop_keys(requests: &mut CoreServer, job: HexId, slots: &SlotSet) {
    drop_slots(requests, slots);
    state(requests).dropped.push(job);
    report_dropped(requests);
}

/// Tells core 0 of the jobs whose keys are gone, once their removals have been reported. Returns true if there were any.
#[inline]
pub fn report_dropped(requests: &mut CoreServer) -> bool {
    if state(requests).dropped.is_empty() || requests.core.keyspace.leaving_slots().next().is_some() {
        return false;
    }
    std::mem::take(&mut state(requests).dropped).into_iter().for_each(|job| tell_first(requests, Said::Dropped(job)));
    true
}

fn drop_slots(requests: &mut CoreServer, slots: &SlotSet) {
    requests.drop_held_imports(slots);
    flush::drop_slots(&mut requests.core, slots);
    requests.carry_out_effects();
}
