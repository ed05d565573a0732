//! The driver of migrations: it carries out what the jobs of `cluster::migration` decide. Core 0 has the jobs.
//!
//! ```text
//! source, core 0   a thread connects and has the job accepted. Its socket becomes a connection of this core (`export`)
//! each core        walks through its slots (`engine::migration`). At the end of a turn it sends core 0 what it has, and
//!                  core 0 puts that into the connection
//! each core        when writes are held: sends every core `Mark`. When it has all marks, it sends the rest, and `Quiet`
//! target           the connection is like a client's, on any core (`import`). Its words come to core 0 when all cores have
//!                  run what came before them
//! target, failure  the core of the connection tells the others to drop the keys, behind what it has sent them
//! ```

pub mod export;
pub mod import;
mod link;

use bytes::Bytes;

use super::aof::recording;
use super::{Feature, Tell, bus};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::cluster::migration::traffic::Traffic;
use crate::cluster::migration::{Act, Event, Job, Moment, Word};
use crate::commands::cluster::migration as words;
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::{Effect, Publication};
use crate::engine::error::CommandError;
use crate::engine::gate::Verdict;
use crate::engine::migration::{MigrationMessage, MigrationView, Order};
use crate::persistence::aof::waits::Waiter;
use crate::resp::{Args, ArgsBuf, write_request};
use crate::runtime::process::allocator::Uncounted;
use crate::runtime::server::CoreServer;

/// The jobs get a tick so often.
const TICK_MS: u64 = 100;

type Said = MigrationMessage<Uncounted>;

/// One core's state.
#[derive(Default)]
pub struct MigrationDriver {
    exporting: export::Exporting,
    /// Jobs whose keys this core has dropped. Core 0 hears of it when their removals have been reported.
    dropped: Vec<HexId>,
    /// This core's clients that send slots, with the bytes that had come at the last tick.
    sources: Vec<(ClientRef, u64)>,
    /// Core 0 only.
    traffic: Traffic,
    ticked_ms: u64,
    /// The view of the cluster by which the jobs were last reviewed.
    generation: u64,
}

impl Feature for MigrationDriver {
    type Message = Said;

    fn receive(requests: &mut CoreServer, from: CoreId, message: Said) {
        let (core, own) = (&mut requests.core, &mut requests.features.migration);
        let (job, event) = match message {
            Said::Word { client, words } => return hear_word(requests, client, &words),
            Said::Broken { client, why } => (own.traffic.job_of(client), Some(Event::Broken(why))),
            Said::Data(client) => (own.traffic.job_of(client), Some(Event::Data)),
            Said::Left(client) => {
                (own.traffic.job_of(client).inspect(|job| _ = own.traffic.disconnect(*job)), Some(Event::Lost))
            }
            Said::Chunk { job, bytes, keys } => return export::chunk_came(requests, from, job, bytes, keys),
            Said::WalkEnds(job) => (Some(job), own.traffic.walk_ended(job)),
            Said::Quiet(job) => (Some(job), own.traffic.is_quiet(job)),
            Said::Prepared(job) => return import::core_has_prepared(requests, job),
            Said::Dropped(job) => (Some(job), own.traffic.dropped(job)),
            Said::Walk { job, slots } => return own.exporting.begin(core, job, &slots),
            Said::Sent { job, bytes } => return own.exporting.exports.sent(job, bytes),
            Said::Quiesce(job) => return Self::tell_all(requests, || Said::Mark(job)),
            Said::Stop(job) => return own.exporting.exports.stop(core, job),
            Said::Prepare { job, slots } => return import::prepare(requests, job, &slots),
            Said::Begin { client, job, slots } => return import::begin(requests, client, job, slots),
            Said::Close(client) if core.own_client(client).is_none() => return,
            Said::Close(client) => return requests.close(client.index, CloseReason::Killed),
            Said::Undo { job, slots } => return Self::tell_all(requests, || Said::Drop { job, slots: slots.clone() }),
            Said::Mark(job) => {
                let news = own.exporting.exports.marked(core, job);
                return news.into_iter().for_each(|message| tell_first(requests, message));
            }
            Said::Drop { job, slots } => return import::drop_keys(requests, job, &slots),
        };
        if let Some((job, event)) = job.zip(event) {
            step(requests, job, event);
        }
    }

    fn tick(requests: &mut CoreServer) {
        import::report_data(requests);
    }

    #[inline]
    fn attend(requests: &mut CoreServer) -> bool {
        let has_jobs = requests.core.node.as_ref().is_some_and(|node| !node.migrations.is_empty());
        has_jobs && !requests.core.disk.loading && attend_jobs(requests)
    }

    #[inline]
    fn end_turn(requests: &mut CoreServer) {
        export::end_turn(requests);
    }

    fn client_left(requests: &mut CoreServer, client: &Client) {
        if client.migration.is_some() {
            tell_first(requests, Said::Left(client.caller(requests.core.id).client));
        }
    }

    #[inline]
    fn has_work(requests: &CoreServer) -> bool {
        requests.features.migration.exporting.is_due()
    }

    #[inline]
    fn naps(requests: &CoreServer) -> bool {
        requests.features.migration.exporting.exports.has_work()
    }

    #[inline]
    fn work_between_turns(requests: &mut CoreServer, is_asked: bool) {
        if Self::naps(requests) {
            requests.features.migration.exporting.walk(&mut requests.core, is_asked);
        }
    }
}

fn state(requests: &mut CoreServer) -> &mut MigrationDriver {
    &mut requests.features.migration
}

fn tell_first(requests: &mut CoreServer, message: Said) {
    MigrationDriver::tell(requests, CoreId::FIRST, message);
}

// ---- every core ------------------------------------------------------------------------------------------------------

/// Carries out what a handler has ordered.
pub fn carry_out(requests: &mut CoreServer, order: Order) {
    match order {
        Order::Do { job, acts } => act(requests, job, acts),
        Order::Word { client, words } => tell_first(requests, Said::Word { client, words }),
        Order::Broken { client, why } => tell_first(requests, Said::Broken { client, why }),
        Order::Known => publish(requests),
    }
}

/// The gate of a connection to the other node. What it refuses ends the job.
#[cold]
pub fn judge(requests: &mut CoreServer, index: u32, args: &Args<'_>) -> Verdict {
    let verdict = words::judge(&mut requests.core, index, args);
    if let Verdict::Refused { error, .. } = &verdict {
        let client = requests.core.clients[index as usize].caller(requests.core.id).client;
        let name = args.get(0).unwrap_or_default();
        let name = String::from_utf8_lossy(name.get(..64).unwrap_or(name));
        tracing::warn!("Slot migration: '{name}' from the other node is refused: {}", error.text());
        let why = match error {
            CommandError::OutOfMemory => "Ran out of memory (OOM) during slot import",
            _ => "Failed to process command during slot migration. Check logs for more information",
        };
        requests.close(index, CloseReason::Killed);
        requests.core.effects.push(Effect::Migration(Order::Broken { client, why: why.to_owned() }));
    }
    verdict
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

fn attend_jobs(requests: &mut CoreServer) -> bool {
    let worked = export::attend(requests);
    let now_ms = requests.now_ms();
    let is_due = now_ms.saturating_sub(state(requests).ticked_ms) >= TICK_MS;
    let node = requests.core.node();
    if let Some(cluster) = node.cluster.as_deref()
        && (std::mem::replace(&mut requests.features.migration.generation, cluster.generation())
            != cluster.generation()
            || is_due)
    {
        let events = node.migrations.review(cluster.state());
        events.into_iter().for_each(|(job, event)| step(requests, job, event));
    }
    if is_due && !requests.core.paused_tick {
        state(requests).ticked_ms = now_ms;
        let jobs: Vec<_> =
            requests.core.node().migrations.under_way().map(|job| (job.name, job.state, job.target)).collect();
        for (job, state, target) in jobs {
            step(requests, job, Event::Tick);
            export::ask_granted_target(requests, job, state, target);
        }
    }
    worked
}

/// A client has sent CLUSTER SYNCSLOTS.
fn hear_word(requests: &mut CoreServer, client: ClientRef, words: &ArgsBuf) {
    let args = words.as_args();
    let said = args.get(2).unwrap_or_default();
    let refusal = match (state(requests).traffic.job_of(client), Word::parse(said)) {
        // The source is about to delete the keys, so they must be as safe here as an acknowledged write.
        (Some(job), Some(Word::Paused)) if requests.core.records_in_files() => {
            return recording::await_written(requests, Waiter::Import(job));
        }
        (Some(job), Some(Word::RequestFailover)) => return export::target_asks(requests, job),
        (Some(job), Some(word)) => return step(requests, job, Event::Heard(word)),
        (None, Some(word)) => {
            let word = word.text();
            CommandError::formatted(format!(
                "ERR CLUSTER SYNCSLOTS {word} should only be used by slot migration clients"
            ))
        }
        (None, None) if said.eq_ignore_ascii_case(b"ESTABLISH") => match words::establish(&mut requests.core, &args) {
            Ok((job, slots)) => return import::establish(requests, client, job, &slots, &args),
            Err(error) => error,
        },
        (None, None) if said.eq_ignore_ascii_case(b"FINISH") => words::finish_refusal(&mut requests.core, &args),
        // Nothing that it might name is supported yet.
        (_, None) if said.eq_ignore_ascii_case(b"CAPA") => return,
        (Some(job), None) => return step(requests, job, Event::Broken("Unknown SYNCSLOTS subcommand used".to_owned())),
        (None, None) => CommandError::text_static("ERR syntax error"),
    };
    send(requests, client, format!("-{}\r\n", String::from_utf8_lossy(&refusal.line())).into());
}

/// Gives a job an event, and carries out what follows.
fn step(requests: &mut CoreServer, job: HexId, event: Event) {
    let (now, node) = (moment(requests), requests.core.node());
    let limits = node.migration_limits();
    let acts = node.migrations.handle(now, &limits, &job, event);
    act(requests, job, acts);
}

fn act(requests: &mut CoreServer, job: HexId, acts: Vec<Act>) {
    if acts.is_empty() {
        return;
    }
    for act in acts {
        match act {
            Act::Connect => export::connect(requests, job),
            Act::Say(word) => say(requests, job, word),
            Act::Walk => export::begin_walk(requests, job),
            Act::Hold => {
                publish(requests);
                MigrationDriver::tell_all(requests, || Said::Quiesce(job));
            }
            Act::Release => {
                publish(requests);
                export::note_grants(requests);
            }
            Act::Close => close(requests, job),
            Act::Claim => import::claim(requests, job),
            Act::Reclaim => {
                // If that cannot be written down, it is tried again.
                let claimed = bus::order(requests, |machine, _| machine.reclaim_slots());
                step(requests, job, Event::Claimed(claimed.map_err(|error| error.to_string())));
            }
            Act::Drop => import::undo(requests, job),
            Act::TellEnd => import::record_end(requests, job),
        }
    }
    requests.core.node().trim_migrations();
    publish(requests);
    requests.carry_out_effects();
}

fn say(requests: &mut CoreServer, job: HexId, word: Word) {
    if word == Word::FailoverGranted {
        export::note_grants(requests);
    }
    let Some(to) = state(requests).traffic.end_of(job) else { return };
    let mut bytes = Vec::new();
    write_request(&mut bytes, [&b"CLUSTER"[..], b"SYNCSLOTS", word.text().as_bytes()].into_iter());
    send(requests, to, bytes);
}

/// Sends bytes to a client of any core.
fn send(requests: &mut CoreServer, to: ClientRef, bytes: Vec<u8>) {
    requests.carry_out(Effect::Push { to, bytes: Bytes::from(bytes) });
}

/// Ends whatever leads to the other node.
fn close(requests: &mut CoreServer, job: HexId) {
    export::cancel_attempt(requests, job);
    if state(requests).traffic.end_export(job) {
        MigrationDriver::tell_all(requests, || Said::Stop(job));
    }
    if let Some(client) = state(requests).traffic.disconnect(job) {
        MigrationDriver::tell(requests, client.core, Said::Close(client));
    }
}

/// Gives every core the view of migrations, if it has changed.
fn publish(requests: &mut CoreServer) {
    let jobs = &requests.core.node().migrations;
    let some = |slots: SlotSet| (!slots.is_empty()).then(|| Box::new(slots));
    let view = MigrationView { held: some(jobs.held_slots()), hidden: some(jobs.hidden_slots()) };
    if view != requests.core.migration {
        requests.publish(vec![Publication::Migration(view)], None);
    }
}

fn job_named(requests: &CoreServer, name: HexId) -> Option<&Job> {
    requests.core.node.as_ref()?.migrations.get(&name)
}

/// Whether this node helps its replica to take over.
fn is_handing_over(requests: &CoreServer) -> bool {
    let cluster = requests.core.node.as_ref().and_then(|node| node.cluster.as_deref());
    cluster.is_some_and(|cluster| cluster.machine().is_handing_over())
}

fn moment(requests: &CoreServer) -> Moment {
    Moment { ms: requests.now_ms(), unix_s: requests.core.clock.unix().seconds() }
}
