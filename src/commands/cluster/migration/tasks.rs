//! CLUSTER MIGRATION of Redis 8.
//!
//! It is another spelling of the moves of the parent module: IMPORT makes the target ask the source for
//! CLUSTER MIGRATESLOTS. Redis's own protocol between source and target is a different one, which the node does not speak.

use super::{ADMIN, ROW, Ranges, check_node, event, membership, moment};
use crate::base::hex::HexId;
use crate::base::number::parse_i64;
use crate::cluster::migration::{End, Event, Job, State};
use crate::cluster::node::NodeIndex;
use crate::commands::data::fields::{bulk_field, integer_field};
use crate::engine::arguments::is_word;
use crate::engine::context::FirstContext;
use crate::engine::core::Effect;
use crate::engine::effect::MigrationEffect;
use crate::engine::error::CommandError;
use crate::engine::node::Node;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Trait};
use crate::resp::{Args, Reply};

pub const COMMANDS: &[CommandRow] = &[CommandRow {
    name: "cluster|migration",
    arity: Arity::AtLeast(4),
    flags: ADMIN,
    traits: &[Trait::UsesAllDatabases, Trait::HasStatusForm, Trait::Audited],
    since: "8.4.0",
    summary: "Moves slots to this node with their keys, and shows or cancels such moves.",
    complexity: "O(N) where N is the number of slots in the ranges",
    syntax: "<IMPORT start-slot end-slot [start-slot end-slot ...] | CANCEL <ID task-id | ALL> \
                 | STATUS <ID task-id | ALL>>",
    run: Run::OnFirstCore(migration),
    ..ROW
}];

const UNKNOWN_ARGUMENT: CommandError = CommandError::text_static("ERR unknown argument");

fn wrong_arity() -> CommandError {
    CommandError::WrongArity("cluster|migration".into())
}

/// CLUSTER MIGRATION <IMPORT first last [first last ...] | CANCEL <ID id | ALL> | STATUS <ID id | ALL>>.
fn migration(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    membership(cx)?;
    match &args[2] {
        word if is_word(word, "IMPORT") => import(cx, args),
        word if is_word(word, "CANCEL") => cancel(cx, args),
        word if is_word(word, "STATUS") => {
            let tasks = selected(cx.core.node(), args)?;
            cx.reply.array(tasks.len());
            tasks.into_iter().for_each(|task| describe(&mut cx.reply, task));
            Ok(())
        }
        _ => Err(UNKNOWN_ARGUMENT),
    }
}

/// Replies with the name of the move. Whether the source agrees shows later, in STATUS.
fn import(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    if args.len().is_multiple_of(2) {
        return Err(wrong_arity());
    }
    let (now, name) = (moment(&cx.core), HexId::random(&mut cx.core.random));
    let node = cx.core.node_mut();
    let state =
        node.cluster.as_deref().filter(|_| node.config.cluster_enabled).ok_or(CommandError::ClusterDisabled)?.state();
    check_node(state)?;
    if args.iter().skip(3).any(|word| parse_i64(word).is_none()) {
        return Err(CommandError::InvalidSlot);
    }
    let ranges = Ranges::parse(Some(state), args, 3)?;
    if ranges.owner == NodeIndex::MYSELF {
        return Err(CommandError::text_static("ERR this node is already the owner of the slot range"));
    }
    let (source, target, slots) = (state.node(ranges.owner), state.myself().id, ranges.slots());
    if !source.contact.is_kin {
        return Err(CommandError::text_static(
            "ERR CLUSTER MIGRATION IMPORT needs a slotcore node as the source. Use 'slotcore cluster reshard', which \
             also moves slots from Redis and Valkey",
        ));
    }
    let jobs = &mut node.migrations;
    let is_in_the_way = |job: &&Job| !job.state.is_over() && job.slots.overlaps(&slots);
    if let Some(other) = jobs.requests().chain(jobs.open(End::Import)).find(is_in_the_way) {
        let ranges = other.ranges_text();
        return Err(CommandError::formatted(format!("ERR overlapping import exists for slot range: {ranges}")));
    }
    jobs.begin_request(now, name, ranges.list, source.id, target);
    cx.core.effects.push(Effect::Migration(MigrationEffect::AskSource(name)));
    cx.reply.bulk(name.as_bytes());
    Ok(())
}

/// The requests and jobs that `ID id` or `ALL` means.
fn selected<'n>(node: &'n Node, args: &Args<'_>) -> Result<Vec<&'n Job>, CommandError> {
    let id = match (&args[3], args.len()) {
        (word, 4) if is_word(word, "ALL") => None,
        (word, 5) if is_word(word, "ID") => args.get(4),
        (word, _) if is_word(word, "ALL") || is_word(word, "ID") => return Err(wrong_arity()),
        _ => return Err(UNKNOWN_ARGUMENT),
    };
    let jobs = &node.migrations;
    let tasks = jobs.requests().chain(jobs.iter());
    Ok(tasks.filter(|job| id.is_none_or(|id| job.name.as_str().as_bytes() == id)).collect())
}

/// Replies with the number of cancelled moves. Once the source has granted the slots, it is too late.
fn cancel(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let can_end = |job: &&Job| job.state.is_under_way() && job.state != State::FailoverGranted && !job.is_only_known();
    let names: Vec<HexId> = selected(cx.core.node(), args)?.into_iter().filter(can_end).map(|job| job.name).collect();
    let now = moment(&cx.core);
    for name in &names {
        cx.core.node_mut().migrations.end_request(now, name, State::Cancelled, "");
        event(&mut cx.core, name, Event::Cancelled);
    }
    cx.reply.integer(names.len() as i64);
    Ok(())
}

/// One task as Redis describes it. The states before the end have the names of CLUSTER GETSLOTMIGRATIONS.
fn describe(reply: &mut Reply<'_>, job: &Job) {
    let state = match job.state {
        State::Success => "completed",
        State::Cancelled => "canceled",
        other => other.name(),
    };
    let ranges = job.ranges_text();
    let texts = [
        ("id", job.name.as_str()),
        ("slots", ranges.as_str()),
        ("source", job.source.as_ref().map_or("", HexId::as_str)),
        ("dest", job.target.as_ref().map_or("", HexId::as_str)),
        ("operation", if job.end == End::Import { "import" } else { "migrate" }),
        ("state", state),
        ("last_error", job.message.as_str()),
    ];
    let numbers = [
        ("retries", 0),
        ("create_time", job.created_s * 1000),
        ("start_time", job.created_s * 1000),
        ("end_time", if job.state.is_over() { job.updated_s * 1000 } else { -1 }),
    ];
    reply.map(texts.len() + numbers.len());
    for (name, text) in texts {
        bulk_field(reply, name, text);
    }
    for (name, number) in numbers {
        integer_field(reply, name, number);
    }
}
