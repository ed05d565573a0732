//! CLUSTER MIGRATESLOTS, GETSLOTMIGRATIONS, CANCELSLOTMIGRATIONS, and SYNCSLOTS, which nodes say to one another (`cluster::migration`).
//!
//! The jobs are core 0's. What a connection of another node sends to slots that are on their way passes [`judge`] in place of the gate.
//! SYNCSLOTS does its share on every core, so that whatever came before it over the same connection is done by then.

pub mod tasks;

use super::slots::slot;
use super::{ADMIN, ROW, membership, needs_cluster};
use crate::base::core_id::CoreId;
use crate::base::hex::HexId;
use crate::base::number::parse_i64;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::migration::{Act, End, Event, Job, Moment, facts};
use crate::cluster::node::NodeIndex;
use crate::cluster::state::ClusterState;
use crate::commands::data::fields::{bulk_field, integer_field};
use crate::engine::access;
use crate::engine::accounts::log::RefusalContext;
use crate::engine::accounts::rights::Request;
use crate::engine::arguments::is_word;
use crate::engine::client::MigrationEnd;
use crate::engine::context::{Context, FirstContext};
use crate::engine::core::{Core, Effect, FirstCore};
use crate::engine::effect::MigrationEffect;
use crate::engine::error::CommandError;
use crate::engine::gate::{self, Awaited, Verdict};
use crate::engine::holds::Entry;
use crate::engine::keys;
use crate::engine::memory::SnapshotRoom;
use crate::engine::memory_limit;
use crate::engine::migration::bundle;
use crate::engine::origin::{Check, Origin};
use crate::engine::placement::RunsOn;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, CommandSpec, Flags, Part, Trait};
use crate::engine::table::{CommandId, table};
use crate::persistence::aof::format;
use crate::resp::{Args, ArgsBuf};

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "cluster|cancelslotmigrations",
        flags: ADMIN,
        traits: &[Trait::UsesAllDatabases, Trait::Audited],
        since: "9.0.0",
        summary: "Gives up all moves of slots that this node is the source of.",
        complexity: "O(N) where N is the number of moves",
        run: Run::OnFirstCore(cancel),
        ..ROW
    },
    CommandRow {
        name: "cluster|getslotmigrations",
        flags: ADMIN,
        traits: &[Trait::OnlyReports],
        since: "9.0.0",
        summary: "Describes moves of slots, under way or lately over.",
        complexity: "O(N) where N is the number of moves",
        run: Run::OnFirstCore(list),
        ..ROW
    },
    CommandRow {
        name: "cluster|migrateslots",
        arity: Arity::AtLeast(4),
        flags: ADMIN,
        traits: &[Trait::UsesAllDatabases, Trait::Audited],
        since: "9.0.0",
        summary: "Moves slots of this node to others, with their keys.",
        complexity: "O(N) where N is the number of slots in the ranges",
        syntax: "SLOTSRANGE start-slot end-slot [start-slot end-slot ...] NODE node-id [SLOTSRANGE start-slot end-slot \
                 [start-slot end-slot ...] NODE node-id ...]",
        run: Run::OnFirstCore(migrate),
        ..ROW
    },
    CommandRow {
        name: "cluster|syncslots",
        arity: Arity::AtLeast(3),
        // A word that is refused while a script takes long would be missed for ever.
        flags: ADMIN.and(Flags::NO_MULTI).and(Flags::ALLOW_BUSY).and(Flags::ALL_CORES),
        traits: &[Trait::MigrationProtocol],
        since: "9.0.0",
        summary: "What the two ends of a move of slots say to each other.",
        complexity: "Depends on subcommand.",
        run: Run::OnEveryCore { part: note_word, merge: pass_word_on },
        ..ROW
    },
];

// ---- of an operator -----------------------------------------------------------------------------------------------

fn moment(core: &Core) -> Moment {
    Moment { ms: core.time.clock.monotonic_us() / 1000, unix_s: core.time.clock.unix().seconds() }
}

fn refused(text: &'static str) -> CommandError {
    CommandError::text_static(text)
}

/// Whether a migration may begin on this node.
fn check_node(state: &ClusterState) -> CommandResult {
    if !state.myself().is_primary() {
        return Err(refused("ERR Slot migration can only be used on primary nodes."));
    }
    if state.has_importing() {
        return Err(refused("ERR Slots are being manually imported"));
    }
    if state.has_migrating() {
        return Err(refused("ERR Slots are being manually migrated"));
    }
    Ok(())
}

pub(super) const EXPORT_IN_PROGRESS: CommandError = CommandError::text_static("ERR Slot export in progress.");

/// Refuses an order if a job is in its way (`cluster::migration::exclusion`). The texts are Valkey's.
pub(super) fn refuse_beside(job: Option<&Job>) -> CommandResult {
    match job.map(|job| job.end) {
        None => Ok(()),
        Some(End::Import) => Err(refused("ERR Slot import in progress.")),
        Some(End::Export) => Err(EXPORT_IN_PROGRESS),
    }
}

/// Slot ranges behind SLOTSRANGE, all of one node.
struct Ranges {
    list: Vec<(Slot, Slot)>,
    owner: NodeIndex,
    /// The first argument behind them.
    end: usize,
}

impl Ranges {
    /// Reads pairs of slots until an argument is no number. `state`: none where it does not matter whose they are.
    fn parse(state: Option<&ClusterState>, args: &Args<'_>, begin: usize) -> Result<Ranges, CommandError> {
        let mut ranges = Ranges { list: Vec::new(), owner: NodeIndex::MYSELF, end: begin };
        let mut owner = None;
        while let Some(first) = args.get(ranges.end).filter(|word| parse_i64(word).is_some()) {
            let first = slot(first)?;
            let last = args.get(ranges.end + 1).ok_or(refused("ERR No end slot for final slot range"))?;
            let last = slot(last)?;
            if first > last {
                return Err(CommandError::formatted(format!(
                    "ERR Start slot number {first} is greater than end slot number {last}."
                )));
            }
            for number in first.get()..=last.get() {
                let Some(state) = state else { break };
                let serves = state
                    .owner(Slot::new(number))
                    .ok_or_else(|| CommandError::formatted(format!("ERR Slot {number} has no node served.")))?;
                if *owner.get_or_insert(serves) != serves {
                    return Err(refused("ERR Requested slots span multiple shards"));
                }
            }
            if let Some((a, b)) = ranges.list.iter().find(|(a, b)| *a <= last && first <= *b) {
                return Err(CommandError::formatted(format!(
                    "ERR Slot range {first}-{last} overlaps with previous range {a}-{b}."
                )));
            }
            ranges.list.push((first, last));
            ranges.end += 2;
        }
        if ranges.list.is_empty() {
            return Err(refused("ERR No slot ranges specified"));
        }
        ranges.owner = owner.unwrap_or(NodeIndex::MYSELF);
        Ok(ranges)
    }

    fn slots(&self) -> SlotSet {
        self.list.iter().flat_map(|(first, last)| (first.get()..=last.get()).map(Slot::new)).collect()
    }
}

/// CLUSTER MIGRATESLOTS SLOTSRANGE first last [first last ...] NODE id [SLOTSRANGE ... NODE id ...].
///
/// A target that asks for a move (`tasks`) adds `NAME name` after its id, so that it knows the move again.
fn migrate(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    check_node(membership(cx)?.state())?;
    let node = cx.core.node();
    let Some(state) = node.in_cluster().map(|cluster| cluster.state()) else { return Ok(()) };
    let source = state.myself().id;
    let mut wanted: Vec<(Ranges, HexId, Option<HexId>)> = Vec::new();
    let mut at = 2;
    while let Some(word) = args.get(at) {
        if !is_word(word, "SLOTSRANGE") {
            return Err(CommandError::Syntax);
        }
        let ranges = Ranges::parse(Some(state), args, at + 1)?;
        if ranges.owner != NodeIndex::MYSELF {
            return Err(refused("ERR Slots are not served by this node."));
        }
        let slots = ranges.slots();
        for slot in slots.iter() {
            if node.migrations.open(End::Export).any(|job| job.slots.contains(slot)) {
                return Err(CommandError::formatted(format!("ERR I am already migrating slot {slot}.")));
            }
        }
        if wanted.iter().any(|(other, ..)| other.slots().overlaps(&slots)) {
            return Err(refused("ERR Slot ranges in migrations overlap"));
        }
        let (Some(word), Some(id)) = (args.get(ranges.end), args.get(ranges.end + 1)) else {
            return Err(CommandError::Syntax);
        };
        if !is_word(word, "NODE") {
            return Err(CommandError::Syntax);
        }
        if id.len() != source.as_bytes().len() {
            return Err(CommandError::quoting("ERR Invalid node name: ", id, ""));
        }
        let target = HexId::parse(id).filter(|id| state.find(id).is_some());
        let target = target.ok_or_else(|| CommandError::quoting("ERR Unknown node name: ", id, ""))?;
        if target == source {
            return Err(refused("ERR Target node can not be this node."));
        }
        at = ranges.end + 2;
        let mut name = None;
        if args.get(at).is_some_and(|word| is_word(word, "NAME")) {
            let is_new = |name: &HexId| {
                node.migrations.get(name).is_none() && wanted.iter().all(|(.., other)| *other != Some(*name))
            };
            name = Some(args.get(at + 1).and_then(HexId::parse).filter(is_new).ok_or(CommandError::Syntax)?);
            at += 2;
        }
        wanted.push((ranges, target, name));
    }
    let now = moment(&cx.core);
    for (ranges, target, name) in wanted {
        let name = name.unwrap_or_else(|| HexId::random(&mut cx.core.random));
        cx.core.node_mut().migrations.begin_export(now, name, ranges.list, source, target);
        cx.core.effects.push(Effect::Migration(MigrationEffect::Do { job: name, acts: vec![Act::Connect] }));
    }
    cx.reply.ok();
    Ok(())
}

/// CLUSTER GETSLOTMIGRATIONS: a map for each job, the latest first. The last two of its fields are slotcore's own.
fn list(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    membership(cx)?;
    let migrations = &cx.core.node().migrations;
    cx.reply.array(migrations.len());
    for job in migrations.iter() {
        describe(&mut cx.reply, job);
    }
    Ok(())
}

fn describe(reply: &mut crate::resp::Reply<'_>, job: &Job) {
    let nodes = job.target.zip(job.source);
    reply.map(if nodes.is_some() { 14 } else { 12 });
    bulk_field(reply, "name", job.name.as_str());
    bulk_field(reply, "operation", if job.end == End::Import { "IMPORT" } else { "EXPORT" });
    bulk_field(reply, "slot_ranges", job.ranges_text());
    if let Some((target, source)) = nodes {
        bulk_field(reply, "target_node", target.as_str());
        bulk_field(reply, "source_node", source.as_str());
    }
    integer_field(reply, "create_time", job.created_s);
    integer_field(reply, "last_update_time", job.updated_s);
    integer_field(reply, "last_ack_time", job.acked_s);
    bulk_field(reply, "state", job.state.name());
    bulk_field(reply, "message", &job.message);
    // Nothing is forked.
    let counts = [
        ("cow_size", 0),
        ("remaining_repl_size", job.waiting_bytes()),
        ("sent_keys", job.sent_keys),
        ("sent_bytes", job.sent_bytes),
    ];
    for (name, count) in counts {
        integer_field(reply, name, i64::try_from(count).unwrap_or(i64::MAX));
    }
}

/// CLUSTER CANCELSLOTMIGRATIONS.
fn cancel(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    membership(cx)?;
    let exports: Vec<HexId> = cx.core.node().migrations.open(End::Export).map(|job| job.name).collect();
    if exports.is_empty() {
        return Err(refused("ERR No migrations ongoing"));
    }
    exports.iter().for_each(|job| event(&mut cx.core, job, Event::Cancelled));
    tracing::info!("Canceled all in progress slot migrations (user request)");
    cx.reply.ok();
    Ok(())
}

/// Tells a job of an event, and sees to it that what follows is done (core 0).
pub fn event(core: &mut FirstCore<'_>, job: &HexId, event: Event) {
    let now = moment(core);
    let node = core.node_mut();
    let limits = node.migration_limits();
    let acts = node.migrations.handle(now, &limits, job, event);
    if !acts.is_empty() {
        core.effects.push(Effect::Migration(MigrationEffect::Do { job: *job, acts }));
    }
}

// ---- of other nodes -------------------------------------------------------------------------------------------------

/// SYNCSLOTS on each core. Where it is run again, by a replica or from a file, it tells of a job of another node, or of an earlier
/// time; core 0 takes note.
fn note_word(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    if cx.core.keys_owner() == CoreId::FIRST
        && (matches!(cx.caller.origin, Origin::Primary | Origin::File) || cx.core.view.hides_data())
        && cx.core.view.cluster.enabled
        && let Some(core) = &mut cx.core.first()
    {
        note_known(core, args)?;
    }
    Ok(Part::done())
}

fn note_known(core: &mut FirstCore<'_>, args: &Args<'_>) -> CommandResult {
    let (now, words) = (moment(core), args.iter().collect::<Vec<_>>());
    if is_word(&args[2], "ESTABLISH") {
        let Establish { name: Some(name), ranges: Some(ranges), .. } = Establish::parse(None, args)? else {
            return Err(CommandError::Syntax);
        };
        record(core, &words, &facts::of_beginning(&name, &ranges.list));
        core.node_mut().migrations.note_import(now, name, ranges.list);
    } else if is_word(&args[2], "FINISH") {
        let Finish { name, succeeded, message } = Finish::parse(args)?;
        record(core, &words, &[facts::of_end(&name, succeeded, &message)]);
        let node = core.node_mut();
        let limits = node.migration_limits();
        node.migrations.note_end(now, &limits, &name, succeeded, message);
    }
    core.effects.push(Effect::Migration(MigrationEffect::Known));
    Ok(())
}

/// Records that an import begins or ends: as a command for replicas, and as these facts for append-only files.
pub fn record(core: &mut Core, words: &[&[u8]], facts: &[String]) {
    if core.log.journal.is_on() {
        core.log.journal.record_for_log(
            None,
            words,
            facts.iter().map(|fact| format::import_annotation(fact)).collect(),
        );
        core.log.journal.close_unit();
    }
}

/// SYNCSLOTS from a client: core 0 hears it, and answers, if at all, with a line of its own.
fn pass_word_on(cx: &mut Context<'_>, args: &Args<'_>, _: Vec<Part>) -> CommandResult {
    needs_cluster(cx)?;
    let order = MigrationEffect::Word { client: cx.caller.client, words: ArgsBuf::from(args) };
    cx.core.effects.push(Effect::Migration(order));
    Ok(())
}

/// ESTABLISH's fields, in any order.
#[derive(Default)]
struct Establish {
    source: Option<HexId>,
    name: Option<HexId>,
    ranges: Option<Ranges>,
}

impl Establish {
    fn parse(state: Option<&ClusterState>, args: &Args<'_>) -> Result<Establish, CommandError> {
        let mut fields = Establish::default();
        let mut at = 3;
        let id_at = |at: usize| args.get(at).and_then(HexId::parse).ok_or(CommandError::Syntax);
        while let Some(word) = args.get(at) {
            if is_word(word, "SOURCE") && fields.source.is_none() {
                let id = id_at(at + 1)?;
                at += 2;
                // A replica need not know the same nodes.
                let Some(state) = state else { continue };
                match state.find(&id) {
                    None => return Err(refused("ERR Target node does not know the source node")),
                    Some(NodeIndex::MYSELF) => return Err(refused("ERR Source node is target node itself")),
                    Some(_) => fields.source = Some(id),
                }
            } else if is_word(word, "NAME") && fields.name.is_none() {
                fields.name = Some(id_at(at + 1)?);
                at += 2;
            } else if is_word(word, "SLOTSRANGE") && fields.ranges.is_none() {
                let ranges = Ranges::parse(state, args, at + 1)?;
                at = ranges.end;
                fields.ranges = Some(ranges);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(fields)
    }
}

/// FINISH's fields.
struct Finish {
    name: HexId,
    succeeded: bool,
    message: String,
}

impl Finish {
    fn parse(args: &Args<'_>) -> Result<Finish, CommandError> {
        let (mut name, mut state, mut message) = (None, None, None);
        for at in (3..args.len()).step_by(2) {
            let (word, value) = (&args[at], args.get(at + 1).ok_or(CommandError::Syntax)?);
            if is_word(word, "STATE") && state.is_none() {
                state = match value {
                    value if is_word(value, "SUCCESS") => Some(true),
                    value if is_word(value, "FAILED") => Some(false),
                    _ => return Err(CommandError::Syntax),
                };
            } else if is_word(word, "NAME") && name.is_none() {
                name = Some(HexId::parse(value).ok_or(CommandError::Syntax)?);
            } else if is_word(word, "MESSAGE") && message.is_none() {
                message = Some(String::from_utf8_lossy(value).into_owned());
            } else {
                return Err(CommandError::Syntax);
            }
        }
        let (Some(name), Some(succeeded)) = (name, state) else { return Err(CommandError::Syntax) };
        Ok(Finish { name, succeeded, message: message.unwrap_or_default() })
    }
}

/// Another node wants to send slots to this one: the job's name, and its slots (core 0).
///
/// # Errors
/// Valkey's text; nothing has changed then.
pub fn establish(core: &mut FirstCore<'_>, args: &Args<'_>) -> Result<(HexId, Box<SlotSet>), CommandError> {
    let now = moment(core);
    let node = core.node_mut();
    let state =
        node.cluster.as_deref().filter(|_| node.config.cluster_enabled).ok_or(CommandError::ClusterDisabled)?.state();
    check_node(state)?;
    let fields = Establish::parse(Some(state), args)?;
    let (Some(source), Some(name), Some(ranges)) = (fields.source, fields.name, fields.ranges) else {
        return Err(CommandError::Syntax);
    };
    let slots = Box::new(ranges.slots());
    if node.migrations.open(End::Import).any(|job| job.slots.overlaps(&slots)) {
        return Err(refused("ERR Slot is already being imported on the target by a different migration"));
    }
    if state.find(&source) != Some(ranges.owner) {
        return Err(refused("ERR Target node does not agree about current slot ownership"));
    }
    if node.migrations.get(&name).is_some() {
        return Err(CommandError::Syntax);
    }
    if !node.migrations.accept_requested(&name) {
        return Err(refused("ERR The target has cancelled the import, or has given it up"));
    }
    let target = state.myself().id;
    node.migrations.begin_import(now, name, ranges.list, source, target);
    Ok((name, slots))
}

/// FINISH from somebody who is not this node's primary.
pub fn finish_refusal(core: &FirstCore<'_>, args: &Args<'_>) -> CommandError {
    match Finish::parse(args) {
        Ok(finish) if core.node().migrations.get(&finish.name).is_none() => refused("ERR No such slot migration job"),
        Ok(_) => refused("ERR CLUSTER SYNCSLOTS FINISH should only be used by the primary of a node"),
        Err(error) => error,
    }
}

/// Passes judgement on what the other end of a migration sends: words of the dialogue, and from a source, commands that write to the
/// slots that are on their way here or that add a library of functions.
pub fn judge(core: &mut Core, index: u32, args: &Args<'_>) -> Verdict {
    // The core that runs a command checks for a load (`gate::late`).
    const { assert!(Origin::Migration.enters_with(&[Check::Rights, Check::ReadOnly, Check::Loading, Check::MaxMemory])) };
    let command = match gate::find_recorded(args) {
        Ok(command) => command,
        Err(refusal) => return refusal,
    };
    let is_bundle = command.spec().has(Trait::MigrationProtocol) && is_word(&args[2], bundle::WORD);
    let command = if is_bundle { table().bundle() } else { command };
    let spec = command.spec();
    let run = |place, slot| Verdict::Run { command, place, slot, is_slot_open: false };
    let refusal = |error| Verdict::Refused { error, command: Some(command) };
    if spec.has(Trait::MigrationProtocol) && !is_bundle {
        // Valkey 9.1.0 goes on in database 0 without a SELECT, whichever its snapshot has selected last.
        if is_word(&args[2], "SNAPSHOT-EOF") {
            core.clients[index as usize].db = 0;
        }
        return run(RunsOn::Every, None);
    }
    let Some(MigrationEnd::Import { slots, .. }) = core.clients[index as usize].migration.as_deref() else {
        return refusal(refused("ERR only CLUSTER SYNCSLOTS comes from a target"));
    };
    if spec.has(Trait::ChecksHealth) {
        return run(RunsOn::Connection, None);
    }
    if spec.has(Trait::SelectsDatabase) {
        // Here, because the next commands wait for nothing, and must not run in another database.
        let db = parse_i64(&args[1]).and_then(|db| u16::try_from(db).ok());
        let Some(db) = db.filter(|db| u32::from(*db) < core.view.config.databases_count()) else {
            return refusal(CommandError::InvalidDbIndex);
        };
        core.clients[index as usize].db = db;
        return Verdict::Dropped;
    }
    if core.view.replication.role.is_replica() {
        // The role has changed in this turn, and the job hears of it next. The new primary would never remove these keys.
        return Verdict::Dropped;
    }
    if spec.has(Trait::LoadsFunctions) {
        return judge_library(core, index, command, args);
    }
    // A source sends the effects of its scripts. A script could write to any slot.
    if !spec.run.is_for_owner() || spec.is_publish() || spec.runs_script() {
        return refusal(refused("ERR not a command about a key"));
    }
    let slot = match if is_bundle { slot_of_bundle(spec, args) } else { slot_of_keys(spec, args) } {
        Ok(slot) if slots.contains(slot) => slot,
        Ok(_) => return refusal(NOT_IMPORTED),
        Err(error) => return refusal(error),
    };
    // The right to SYNCSLOTS alone must not be one to write every key.
    let caller = core.clients[index as usize].caller(core.view.id);
    let request = Request::new(command, *args, caller.db, &core.view.config);
    if let Err(denial) = access::admit(core, &caller, &request, RefusalContext::Alone) {
        return refusal(denial.error(&core.view.accounts.get(caller.user).name, &request));
    }
    if core.view.config.maxmemory.bytes != 0 && memory_limit::refuses(core, spec.flags) {
        return refusal(CommandError::OutOfMemory);
    }
    if let Err(hold) = core.stalls.admit(Entry::Import, core.time.clock.unix(), |_| true) {
        return Verdict::Wait(Awaited::EndOfHold(hold.kind));
    }
    // New keys would take the room that the snapshot's copies still need.
    if SnapshotRoom::has_copies(&core.memory) && SnapshotRoom::shortage(&core.memory, &core.view).is_some() {
        return Verdict::Wait(Awaited::RoomInSnapshot);
    }
    run(RunsOn::Core(core.view.owners.owner(slot)), Some(slot))
}

/// Judges a source's FUNCTION LOAD. The right to move slots is enough for a new library. A fourth word replaces one, which needs
/// the right to the command. Without it, the new code stays behind and the move goes on.
fn judge_library(core: &mut Core, index: u32, command: CommandId, args: &Args<'_>) -> Verdict {
    let caller = core.clients[index as usize].caller(core.view.id);
    let request = Request::new(command, *args, caller.db, &core.view.config);
    if args.len() > 3 && access::admit(core, &caller, &request, RefusalContext::Alone).is_err() {
        tracing::warn!(
            "Slot migration: a library's new code stays behind, because the source's user lacks +function|load"
        );
        return Verdict::Dropped;
    }
    if core.view.config.maxmemory.bytes != 0 && memory_limit::refuses(core, command.spec().flags) {
        return Verdict::Refused { error: CommandError::OutOfMemory, command: Some(command) };
    }
    if core.scripting.parked.is_busy() {
        return Verdict::Wait(Awaited::EndOfScript);
    }
    let run = Verdict::Run { command, place: RunsOn::Core(CoreId::FIRST), slot: None, is_slot_open: false };
    gate::or_barrier(core, index, run)
}

const NOT_IMPORTED: CommandError = CommandError::text_static("ERR not a key of the slots that are imported");

fn slot_of_bundle(spec: &CommandSpec, args: &Args<'_>) -> Result<Slot, CommandError> {
    if !spec.arity.accepts(args.len()) {
        return Err(CommandError::Syntax);
    }
    slot(&args[bundle::SLOT_AT])
}

fn slot_of_keys(spec: &CommandSpec, args: &Args<'_>) -> Result<Slot, CommandError> {
    let mut common = None;
    keys::for_each_key(spec, args, &mut |key| {
        let slot = crate::base::slot::key_slot(key);
        if *common.get_or_insert(slot) == slot { Ok(()) } else { Err(NOT_IMPORTED) }
    })?;
    common.ok_or(refused("ERR a command without a key"))
}
