//! The target's side: a source that comes, slots that become this node's, and keys that go again if they do not.

use super::{MigrationDriver, Said, job_named, moment, ownership, publish, send, state_mut, step, tell_first};
use crate::base::client_ref::ClientRef;
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::cluster::membership::Membership;
use crate::cluster::migration::{End, Event, State, facts};
use crate::commands::cluster::migration as words;
use crate::engine::client::{MigrationEnd, ReplyMode};
use crate::resp::Args;
use crate::runtime::features::{Driver, FirstHost, Host, bus};

/// One core's state.
#[derive(Default)]
pub(super) struct Importing {
    /// This core's clients that send slots, with the bytes that had come at the last tick.
    sources: Vec<(ClientRef, u64)>,
    /// Jobs whose keys this core has dropped. Core 0 hears of it when their removals have been reported.
    dropped: Vec<HexId>,
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

/// A source wants to send these slots, and its request `args` has been accepted.
pub(super) fn establish(host: &mut impl FirstHost, client: ClientRef, job: HexId, slots: &SlotSet, args: &Args<'_>) {
    let cores_count = host.core().view.facts.cores_count;
    state_mut(host).traffic.begin_import(job, client, cores_count);
    // Before any key of the slots is recorded.
    let begun = job_named(host, job).map_or(Vec::new(), |job| facts::of_beginning(&job.name, &job.ranges));
    words::record(host.core_mut(), &args.iter().collect::<Vec<_>>(), &begun);
    publish(host);
    MigrationDriver::send_to_all(host, || Said::Prepare { job, slots: Box::new(slots.clone()) });
}

pub(super) fn core_has_prepared(host: &mut impl FirstHost, job: HexId) {
    if state_mut(host).traffic.prepared(job)
        && let Some(client) = state_mut(host).traffic.end_of(job)
        && let Some(waiting) = job_named(host, job).filter(|job| job.state == State::WaitingForAck)
    {
        let slots = waiting.slots.clone();
        MigrationDriver::send(host, client.core, Said::Begin { client, job, slots });
    }
}

/// Tells the jobs whose slots were proposed for the shard map what has become of that, as far as it is known.
pub(super) fn end_proposed_moves(host: &mut impl FirstHost) {
    for (job, has_come) in bus::step_with(host, |machine, _| machine.take_move_outcomes()).unwrap_or_default() {
        let outcome =
            has_come.then_some(()).ok_or_else(|| "The source has taken its grant back, or was replaced".to_owned());
        step(host, job, Event::Claimed(outcome));
    }
}

/// Has all cores drop the keys that have come, except those of slots that this node owns by now.
pub(super) fn undo(host: &mut impl FirstHost, job: HexId) {
    let Some(mut slots) = job_named(host, job).map(|job| job.slots.clone()) else { return };
    if let Some(own) = host.node().cluster.as_deref().and_then(|cluster| cluster.state().myself().slots()) {
        own.iter().for_each(|slot| _ = slots.remove(slot));
    }
    let cores_count = host.core().view.facts.cores_count;
    let core = state_mut(host).traffic.begin_undo(job, cores_count);
    MigrationDriver::send(host, core, Said::Undo { job, slots });
}

/// Tells replicas and files how the job has ended.
pub(super) fn record_end(host: &mut impl FirstHost, name: HexId) {
    state_mut(host).traffic.end_import(name);
    let Some(job) = job_named(host, name) else { return };
    let (succeeded, message) = (job.state == State::Success, job.message.clone());
    let outcome = if succeeded { "SUCCESS" } else { "FAILED" };
    let mut command: Vec<&[u8]> =
        vec![b"CLUSTER", b"SYNCSLOTS", b"FINISH", b"STATE", outcome.as_bytes(), b"NAME", name.as_bytes()];
    if !message.is_empty() {
        command.extend([&b"MESSAGE"[..], message.as_bytes()]);
    }
    words::record(host.core_mut(), &command, &[facts::of_end(&name, succeeded, &message)]);
}

/// Takes over the facts about imports from loaded files. With `are_primarys`, they replace what was known.
pub fn on_loaded(host: &mut impl FirstHost, imports: &[String], are_primarys: bool) {
    // Without a cluster no import could end, and its keys would be hidden for ever.
    if !host.core().view.cluster.enabled {
        return;
    }
    let (now, node) = (moment(host), host.node_mut());
    if are_primarys {
        node.migrations.forget_known();
    }
    let limits = node.migration_limits();
    imports.iter().for_each(|fact| node.migrations.note_fact(now, &limits, fact));
    // The files of a long time may tell of many.
    node.trim_migrations();
    ownership::on_loaded(host);
    publish(host);
}

/// Ends the imports that were under way before the start, and drops their keys. A replica leaves that to its primary,
/// and a primary with an in-sync set to the shard map.
pub fn on_started(host: &mut impl FirstHost) {
    let node = host.node();
    let state = node.cluster.as_deref().map(Membership::state);
    let decides = state.is_some_and(|state| state.myself().is_primary() && state.own_set().is_none());
    let jobs: Vec<HexId> = node.migrations.open(End::Import).map(|job| job.name).filter(|_| decides).collect();
    jobs.into_iter().for_each(|job| step(host, job, Event::Broken("Process restarted".to_owned())));
}

// ---- every core ------------------------------------------------------------------------------------------------------

/// Slots are about to come. Removes what an earlier time may have left of them.
pub(super) fn prepare(host: &mut impl Host, job: HexId, slots: &SlotSet) {
    drop_slots(host, slots);
    tell_first(host, Said::Prepared(job));
}

/// A client of this core is the source of these slots from now on.
pub(super) fn begin(host: &mut impl Host, client: ClientRef, job: HexId, slots: Box<SlotSet>) {
    match host.core_mut().own_client(client).filter(|client| client.closing.is_none()) {
        Some(source) => {
            (source.reply_mode, source.migration) =
                (ReplyMode::Off, Some(Box::new(MigrationEnd::Import { job, slots })));
            state_mut(host).importing.sources.push((client, 0));
            send(host, client, b"+OK\r\n".into());
        }
        None => tell_first(host, Said::Left(client)),
    }
}

/// Tells core 0 which sources have sent anything since the last tick.
pub(super) fn report_data(host: &mut impl Host) {
    for (client, before) in std::mem::take(&mut state_mut(host).importing.sources) {
        let Some(bytes) = host.core_mut().own_client(client).map(|source| source.traffic.received_bytes) else {
            continue;
        };
        state_mut(host).importing.sources.push((client, bytes));
        if bytes != before {
            tell_first(host, Said::Data(client));
        }
    }
}

pub(super) fn drop_keys(host: &mut impl Host, job: HexId, slots: &SlotSet) {
    drop_slots(host, slots);
    state_mut(host).importing.dropped.push(job);
    report_dropped(host);
}

/// Tells core 0 of the jobs whose keys are gone, once their removals have been reported. Returns true if there were any.
#[inline]
pub fn report_dropped(host: &mut impl Host) -> bool {
    if host.state::<MigrationDriver>().importing.dropped.is_empty() || host.core().keyspace.has_leaving_slots() {
        return false;
    }
    std::mem::take(&mut state_mut(host).importing.dropped)
        .into_iter()
        .for_each(|job| tell_first(host, Said::Dropped(job)));
    true
}

fn drop_slots(host: &mut impl Host, slots: &SlotSet) {
    host.cancel_imports(slots);
    bus::drop_slots(host, slots);
}
