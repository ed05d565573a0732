//! The driver of migrations: it carries out what the jobs of `cluster::migration` decide. Core 0 has the jobs.
//!
//! ```text
//! source, core 0   a thread connects and has the job accepted. Its socket becomes a connection of this core (`export`)
//! each core        walks through its slots (`engine::migration`). At the end of a turn it sends core 0 what it has, and
//!                  core 0 puts that into the connection
//! each core        when writes are held: sends every core `Mark`. When it has all marks, it sends the rest, and `Quiet`
//! target           the connection is like a client's, on any core (`import`). Its words come to core 0 when all cores have
//!                  run what came before them. Two of them then wait for the disk and the replicas (`safeguard`)
//! functions        the source names its libraries, and sends those that the target lacks (`libraries`)
//! target, failure  the core of the connection tells the others to drop the keys, behind what it has sent them
//! a new primary    deletes the keys that have moved to other nodes, if it still has any (`ownership`)
//! key by key       a move that fails or is called off leaves no copies (`discards`) and no receipts (`revocations`).
//!                  The source keeps its earlier snapshot until the target has saved (`unsaved_keys`)
//! ```

mod arrivals;
mod claims;
mod discards;
pub mod export;
pub mod import;
mod libraries;
mod link;
mod ownership;
mod request;
mod revocations;
pub mod safeguard;
mod unsaved_keys;

use bytes::Bytes;

use super::host::MovingClient;
use super::host::Pending;
use super::{Driver, Feature, FirstHost, Host, bus};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::base::user_data;
use crate::cluster::machine::Event as ClusterEvent;
use crate::cluster::migration::traffic::Traffic;
use crate::cluster::migration::{Act, End, Event, Job, Moment, Word};
use crate::commands::cluster::migration as words;
use crate::engine::client::{Client, CloseReason};
use crate::engine::compression;
use crate::engine::core::{Effect, StateUpdate};
use crate::engine::effect::MigrationEffect;
use crate::engine::error::CommandError;
use crate::engine::gate::{Awaited, Verdict};
use crate::engine::migration::MigrationMessage;
use crate::engine::migration::bundle;
use crate::engine::scheduler::{TimeSlice, Urgency};
use crate::engine::view::MigrationView;
use crate::resp::{Args, ArgsBuf, write_request};
use crate::runtime::process::allocator::Uncounted;

/// The jobs get a tick so often.
const TICK_MS: u64 = 100;

type Said = MigrationMessage<Uncounted, Box<MovingClient>>;

/// One core's state.
#[derive(Default)]
pub struct MigrationDriver {
    exporting: export::Exporting,
    importing: import::Importing,
    /// The jobs of marks that have come in the middle of a script. Its other writes must still reach the target.
    early_marks: Vec<HexId>,
    /// This core's clients that are about to move to core 0, with their ESTABLISH.
    departing: Vec<(ClientRef, ArgsBuf)>,
    /// Core 0 only.
    traffic: Traffic,
    /// Core 0 only: the threads that ask sources to begin a move.
    requests: Vec<(HexId, link::TargetAttempt)>,
    /// Core 0 only.
    safeguards: Vec<safeguard::Safeguard>,
    /// Core 0 only.
    libraries: libraries::Exchanges,
    /// Core 0 only: the jobs that wait for nodes.conf.
    changes: Vec<(HexId, claims::Change)>,
    /// Core 0 only: the clients whose SECURE was refused, each with the monotonic time until which it may say DISCARD.
    discard_permits: Vec<(ClientRef, u64)>,
    /// Core 0 only.
    revocations: revocations::Revocations,
    /// Core 0 only, in cluster mode.
    custody: Option<Box<ownership::Custody>>,
    ticked_ms: u64,
    /// The view of the cluster by which the jobs were last reviewed.
    generation: u64,
    /// What the cluster was last told: whether any import is open.
    is_importing: bool,
}

impl Feature for MigrationDriver {
    type Message = Said;

    fn receive(host: &mut impl Host, from: CoreId, message: Said) {
        if matches!(message, Said::Walk { .. } | Said::Prepare { .. } | Said::Delete { .. } | Said::Discard(_)) {
            // A migration must not begin between two writes of a script.
            host.complete_script();
        }
        let (core, own) = host.split::<Self>();
        let (job, event) = match message {
            Said::Word { client, words } => return host.on_first(|host| hear_word(host, client, &words)),
            Said::Arrival { client, words } => return host.on_first(|host| arrivals::arrive(host, *client, &words)),
            Said::Broken { client, why } => (own.traffic.job_of(client), Some(Event::Broken(why))),
            Said::Data(client) => (own.traffic.job_of(client), Some(Event::Data)),
            Said::Left(client) => {
                (own.traffic.job_of(client).inspect(|job| _ = own.traffic.disconnect(*job)), Some(Event::Lost))
            }
            Said::Chunk { job, bytes, shared, keys } => {
                return host.on_first(|host| export::chunk_came(host, from, job, bytes, shared, keys));
            }
            Said::WalkEnds(job) => (Some(job), own.traffic.walk_ended(job)),
            Said::Hold { job, slot } => return own.traffic.hold_for_walk(job, from, slot),
            Said::NoRoom(job) => (Some(job), Some(Event::Broken(export::NO_ROOM.to_owned()))),
            Said::Quiet(job) => (Some(job), own.traffic.is_quiet(job)),
            Said::Prepared(job) => return host.on_first(|host| import::core_has_prepared(host, job)),
            Said::Feed { name, to_save } => return safeguard::feed(host, name, to_save.as_deref()),
            Said::Fed { name, needs_snapshot } => {
                return host.on_first(|host| safeguard::on_fed(host, name, needs_snapshot));
            }
            Said::Survey { term, departed } => return ownership::survey(host, term, &departed),
            Said::Surveyed { term, with_keys } => {
                return host.on_first(|host| ownership::on_surveyed(host, term, &with_keys));
            }
            Said::Delete { term, node, slots, migrating, keys } => {
                ownership::delete(host, &slots, &migrating, &keys);
                return tell_first(host, Said::Deleted { term, node });
            }
            Said::Deleted { term, node } => return host.on_first(|host| ownership::on_deleted(host, term, node)),
            Said::Discard(discard) => return discards::carry_out(host, discard),
            Said::KeysLeft(slot) => return ownership::on_keys_left(host, slot),
            Said::Dropped(job) => (Some(job), own.traffic.dropped(job)),
            Said::Walk { job, slots } => return own.exporting.exports.begin(core, job, &slots),
            Said::UseBundles(job) => return own.exporting.exports.use_bundles(job),
            Said::Sent(job) => return own.exporting.exports.sent(job),
            Said::Quiesce(job) => return Self::send_behind_requests(host, || Said::Mark(job)),
            Said::Stop(job) => return own.exporting.exports.stop(core, job),
            Said::Prepare { job, slots } => return import::prepare(host, job, &slots),
            Said::Begin { client, job, slots } => return import::begin(host, client, job, slots),
            Said::Close(client) if core.own_client(client).is_none() => return,
            Said::Close(client) => return host.close(client.index, CloseReason::Killed),
            Said::Undo { job, slots } => return Self::send_to_all(host, || Said::Drop { job, slots: slots.clone() }),
            Said::Mark(job) if core.scripting.parked.is_any_script_half_done() => return own.early_marks.push(job),
            Said::Mark(job) => {
                let news = own.exporting.exports.marked(core, job);
                return news.into_iter().for_each(|message| tell_first(host, message));
            }
            Said::Drop { job, slots } => return import::drop_keys(host, job, &slots),
        };
        if let Some((job, event)) = job.zip(event) {
            host.on_first(|host| step(host, job, event));
        }
    }

    fn tick(host: &mut impl Host) {
        import::report_data(host);
        host.first().iter_mut().for_each(unsaved_keys::tick);
        let (core, own) = host.split::<Self>();
        own.exporting.exports.tick(core);
        if !own.early_marks.is_empty() && !host.has_pending(Pending::Backlog) {
            for job in std::mem::take(&mut state_mut(host).early_marks) {
                Self::receive(host, host.core().view.id, Said::Mark(job));
            }
        }
    }

    fn is_idle(host: &impl Host) -> bool {
        let own = host.state::<Self>();
        !host.core().view.cluster.enabled && own.departing.is_empty() && own.exporting.exports.is_empty()
    }

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        let Some(host) = &mut host.first().filter(|host| host.core().view.cluster.enabled) else { return false };
        let jobs = &host.node().migrations;
        let has_jobs = !jobs.is_empty() || jobs.requests().next().is_some();
        let has_answers = ownership::poll(host);
        revocations::poll(host);
        has_answers
            | claims::poll(host)
            | safeguard::poll(host)
            | (has_jobs && !host.core().view.disk.loading && poll_jobs(host))
    }

    #[inline]
    fn after_poll(host: &mut impl Host) {
        if !state(host).departing.is_empty() {
            arrivals::depart(host);
        }
    }

    fn pauses_receiving(host: &impl Host, index: u32) -> bool {
        arrivals::is_departing(host, index)
    }

    #[inline]
    fn end_turn(host: &mut impl Host) {
        export::end_turn(host);
    }

    fn client_left(host: &mut impl Host, client: &Client) {
        if client.migration.is_some() {
            tell_first(host, Said::Left(client.caller(host.core().view.id).client));
        }
    }
}

#[inline]
pub fn walk_urgency(host: &impl Host) -> Option<Urgency> {
    state(host).exporting.exports.has_work(&host.core().view).then_some(Urgency::Normal)
}

pub fn continue_walk(host: &mut impl Host, slice: TimeSlice) {
    let (core, own) = host.split::<MigrationDriver>();
    while own.exporting.exports.step(core) && slice.lasts(&core.time.nanos) {}
}

#[inline]
fn state(host: &impl Host) -> &MigrationDriver {
    host.state()
}

#[inline]
fn state_mut(host: &mut impl Host) -> &mut MigrationDriver {
    host.split().1
}

fn tell_first(host: &mut impl Host, message: Said) {
    MigrationDriver::send(host, CoreId::FIRST, message);
}

// ---- every core ------------------------------------------------------------------------------------------------------

/// Carries out what a handler has ordered.
pub fn carry_out(host: &mut impl Host, order: MigrationEffect) {
    match order {
        MigrationEffect::Do { job, acts } => host.on_first(|host| act(host, job, acts)),
        MigrationEffect::Word { client, words } => arrivals::pass_on(host, client, words),
        MigrationEffect::Broken { client, why } => tell_first(host, Said::Broken { client, why }),
        MigrationEffect::AskSource(name) => host.on_first(|host| request::ask_source(host, name)),
        MigrationEffect::KeysLeft(slot) => tell_first(host, Said::KeysLeft(slot)),
        MigrationEffect::SlotSet { slot, is_importing } => {
            host.on_first(|host| ownership::on_slot_set(host, slot, is_importing))
        }
        MigrationEffect::Known => host.on_first(|host| {
            ownership::review(host);
            publish(host);
        }),
    }
}

/// The gate of a connection to the other node. What it refuses ends the job. `has_running` is true while other cores
/// have earlier requests of this connection.
#[cold]
pub fn judge(host: &mut impl Host, index: u32, args: &Args<'_>, has_running: bool) -> Verdict {
    let verdict = words::judge(host.core_mut(), index, args);
    let follows_earlier =
        matches!(verdict, Verdict::Refused { error: CommandError::OutOfMemory, .. } | Verdict::Wait(Awaited::Barrier));
    if has_running && follows_earlier {
        return Verdict::Wait(Awaited::EarlierRequests);
    }
    if let Verdict::Refused { error, .. } = &verdict {
        let client = host.core().clients[index as usize].caller(host.core().view.id).client;
        let name = args.get(0).unwrap_or_default();
        let name = String::from_utf8_lossy(name.get(..64).unwrap_or(name));
        let reason = user_data::command_error(error.text().as_bytes());
        tracing::warn!("Slot migration: '{name}' from the other node is refused: {reason}");
        let why = match error {
            CommandError::OutOfMemory => "Ran out of memory (OOM) during slot import",
            CommandError::InvalidDbIndex => "The source uses a database that the target lacks. Check cluster-databases",
            _ => "Failed to process command during slot migration. Check logs for more information",
        };
        host.close(index, CloseReason::Killed);
        host.core_mut().effects.push(Effect::Migration(MigrationEffect::Broken { client, why: why.to_owned() }));
    }
    verdict
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

fn poll_jobs(host: &mut impl FirstHost) -> bool {
    let worked = export::poll(host) | request::poll(host);
    let now_ms = host.now_ms();
    let is_due = now_ms.saturating_sub(state_mut(host).ticked_ms) >= TICK_MS;
    if is_due || ownership::cluster(host).is_some_and(|cluster| cluster.generation() != state(host).generation) {
        review(host);
    }
    if is_due && !host.core().view.debug.paused_tick {
        state_mut(host).ticked_ms = now_ms;
        let (now, node) = (moment(host), host.node_mut());
        let limits = node.migration_limits();
        node.migrations.expire_requests(now, &limits);
        let jobs: Vec<_> = host.node().migrations.under_way().map(|job| (job.name, job.state, job.target)).collect();
        for (job, state, target) in jobs {
            step(host, job, Event::Tick);
            export::ask_granted_target(host, job, state, target);
        }
    }
    worked
}

/// Gives the jobs what follows from the state of the cluster.
fn review(host: &mut impl FirstHost) {
    let Some(cluster) = ownership::cluster(host) else { return };
    let (generation, events) = (cluster.generation(), host.node().migrations.review(cluster.state()));
    state_mut(host).generation = generation;
    events.into_iter().for_each(|(job, event)| step(host, job, event));
}

/// The shard map has changed. Slots that have come with it must be shown before any request for them runs.
pub fn follow_map(host: &mut impl FirstHost) {
    if host.node().migrations.under_way().next().is_some() && !host.core().view.disk.loading {
        import::end_proposed_moves(host);
        review(host);
    }
}

/// Tells the cluster whether slots are coming, if that has changed.
fn note_imports(host: &mut impl FirstHost) {
    let is_importing = host.node().migrations.open(End::Import).next().is_some();
    if std::mem::replace(&mut state_mut(host).is_importing, is_importing) != is_importing {
        bus::step(host, ClusterEvent::Importing(is_importing));
    }
}

/// A client has sent CLUSTER SYNCSLOTS.
fn hear_word(host: &mut impl FirstHost, client: ClientRef, words: &ArgsBuf) {
    let args = words.as_args();
    let said = args.get(2).unwrap_or_default();
    let refusal = match (state_mut(host).traffic.job_of(client), Word::parse(said)) {
        (Some(job), Some(Word::SnapshotEof)) => return libraries::on_snapshot_end(host, job),
        (Some(job), Some(Word::Paused)) => return safeguard::begin(host, job, Word::Paused),
        (Some(job), Some(Word::RequestFailover)) => return export::target_asks(host, job),
        (Some(job), Some(word)) => return step(host, job, Event::Heard(word)),
        (None, Some(word)) => {
            let word = word.text();
            CommandError::formatted(format!(
                "ERR CLUSTER SYNCSLOTS {word} should only be used by slot migration clients"
            ))
        }
        (None, None) if said.eq_ignore_ascii_case(b"ESTABLISH") => {
            match words::establish(&mut host.first_core(), &args) {
                Ok((job, slots)) => return import::establish(host, client, job, &slots, &args),
                Err(error) => error,
            }
        }
        (None, None) if said.eq_ignore_ascii_case(b"FINISH") => words::finish_refusal(&host.first_core(), &args),
        (Some(job), None) if args.iter().skip(2).eq(safeguard::PROGRESS) => return step(host, job, Event::Securing),
        (Some(job), None) if args.iter().skip(2).eq(bundle::OFFER) => {
            return match job_named(host, job).is_some_and(|job| job.end == End::Import) {
                true => say_words(host, job, &bundle::OFFER),
                false => MigrationDriver::send_to_all(host, || Said::UseBundles(job)),
            };
        }
        (Some(_), None) if args.iter().skip(2).eq(compression::setting::MIGRATION_WORDS) => {
            return super::packing::expect_compressed_slots(host);
        }
        (Some(job), None) if libraries::is_listing(&args) => return libraries::hear(host, job, &args),
        (Some(job), None) if args.iter().skip(2).eq(libraries::SENT) => return libraries::on_sent(host, job),
        // Nothing else that it might name is supported yet.
        (_, None) if said.eq_ignore_ascii_case(b"CAPA") => return,
        (Some(job), None) => return step(host, job, Event::Broken("Unknown SYNCSLOTS subcommand used".to_owned())),
        (None, None) => match hear_key_move(host, client, said, &args) {
            Ok(()) => return,
            Err(error) => error,
        },
    };
    send(host, client, format!("-{}\r\n", String::from_utf8_lossy(&refusal.line())).into());
}

/// A word that belongs to no job: it comes from the source of a key-by-key move, or from a new primary.
fn hear_key_move(
    host: &mut impl FirstHost,
    client: ClientRef,
    word: &[u8],
    args: &Args<'_>,
) -> Result<(), CommandError> {
    match word.to_ascii_uppercase().as_slice() {
        b"SECURE" => safeguard::hear_secure(host, client, args),
        b"RELEASE" => ownership::hear_release(host, client, args),
        b"DISCARD" => discards::hear(host, client, args),
        b"REVOKE" => revocations::hear(host, client, args),
        b"RECEIPTS" => ownership::hear_question(host, client, args),
        _ => Err(CommandError::Syntax),
    }
}

/// Gives a job an event, and carries out what follows.
fn step(host: &mut impl FirstHost, job: HexId, event: Event) {
    let (now, node) = (moment(host), host.node_mut());
    let limits = node.migration_limits();
    let acts = node.migrations.handle(now, &limits, &job, event);
    act(host, job, acts);
}

fn act(host: &mut impl FirstHost, job: HexId, acts: Vec<Act>) {
    if acts.is_empty() {
        return;
    }
    for act in acts {
        match act {
            Act::Connect => export::connect(host, job),
            Act::Say(word) => say(host, job, word),
            Act::Walk => export::begin_walk(host, job),
            Act::Hold => {
                publish(host);
                MigrationDriver::send_to_all(host, || Said::Quiesce(job));
            }
            Act::Release => {
                publish(host);
                export::note_grants(host);
            }
            Act::Close => close(host, job),
            Act::Claim => claims::claim(host, job),
            Act::Reclaim if host.core().log.is_sync_primary() => export::revoke_grant(host, job),
            Act::Reclaim => claims::begin(host, job, claims::Change::Reclaim),
            Act::Drop => import::undo(host, job),
            Act::TellEnd => import::record_end(host, job),
        }
    }
    host.node_mut().trim_migrations();
    publish(host);
    host.carry_out_effects();
}

fn say(host: &mut impl FirstHost, job: HexId, word: Word) {
    match word {
        Word::FailoverGranted => return claims::grant(host, job),
        Word::Paused => libraries::send_newer(host, job),
        Word::RequestFailover => _ = bus::step(host, ClusterEvent::GrantRequested(job)),
        _ => {}
    }
    say_words(host, job, &[word.text().as_bytes()]);
}

/// Sends CLUSTER SYNCSLOTS with these arguments to the other node of a job.
fn say_words(host: &mut impl Host, job: HexId, words: &[&[u8]]) {
    let Some(to) = state_mut(host).traffic.end_of(job) else { return };
    let mut bytes = Vec::new();
    write_request(&mut bytes, [&[&b"CLUSTER"[..], b"SYNCSLOTS"], words].concat().into_iter());
    send(host, to, bytes);
}

/// Sends bytes to a client of any core.
fn send(host: &mut impl Host, to: ClientRef, bytes: Vec<u8>) {
    host.carry_out(Effect::Push { to, bytes: Bytes::from(bytes) });
}

/// Ends whatever leads to the other node.
fn close(host: &mut impl FirstHost, job: HexId) {
    export::cancel_attempt(host, job);
    safeguard::cancel(host, job);
    libraries::forget(host, job);
    if state_mut(host).traffic.end_export(job) {
        MigrationDriver::send_to_all(host, || Said::Stop(job));
    }
    if let Some(client) = state_mut(host).traffic.disconnect(job) {
        MigrationDriver::send(host, client.core, Said::Close(client));
    }
}

/// Gives every core the view of migrations, if it has changed.
fn publish(host: &mut impl FirstHost) {
    let MigrationDriver { traffic, custody, .. } = state(host);
    let jobs = &host.node().migrations;
    let mut held = jobs.held_slots();
    held.extend(jobs.under_way().filter(|job| traffic.is_braking(job.name)).flat_map(|job| job.slots.iter()));
    held.extend(jobs.under_way().flat_map(|job| traffic.held_for_walks(job.name)));
    let some = |slots: SlotSet| (!slots.is_empty()).then(|| Box::new(slots));
    let view = MigrationView {
        held: some(held),
        hidden: some(jobs.hidden_slots()),
        unverified: custody.as_ref().and_then(|custody| some(custody.unverified())),
        confirmed_moves: custody.as_ref().and_then(|custody| custody.confirmed_moves()),
    };
    if view != host.core().view.migration {
        host.publish(vec![StateUpdate::Migration(view)], None);
        note_imports(host);
    }
}

fn job_named(host: &impl FirstHost, name: HexId) -> Option<&Job> {
    host.node().migrations.get(&name)
}

/// Whether this node helps its replica to take over.
fn is_handing_over(host: &impl FirstHost) -> bool {
    let cluster = host.node().cluster.as_deref();
    cluster.is_some_and(|cluster| cluster.machine().failover().is_handing_over())
}

fn moment(host: &impl Host) -> Moment {
    Moment { ms: host.now_ms(), unix_s: host.core().time.clock.unix().seconds() }
}
