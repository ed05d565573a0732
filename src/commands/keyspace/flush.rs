//! FLUSHDB and FLUSHALL: every core drops what it has.

use crate::base::core_id::CoreId;
use crate::base::slot::{Slot, SlotSet};
use crate::commands::answer_ok;
use crate::commands::server::flush::tell_node;
use crate::engine::arguments::is_word;
use crate::engine::attention;
use crate::engine::context::Context;
use crate::engine::core::{Core, Effect};
use crate::engine::error::CommandError;
use crate::engine::flush::{RECORDED_KEYS_MAX, is_flush_shared, tell_removals};
use crate::engine::row::{CommandRow, Run};
use crate::engine::search;
use crate::engine::spec::{Arity, Flags, Group, Keys, Part, Trait};
use crate::engine::tracking;
use crate::engine::write_log::journal::JournalReader;
use crate::engine::write_log::note_flush_records;
use crate::keyspace::Disposal;
use crate::resp::{Args, wire_bytes, write_request};

/// FLUSHDB [ASYNC | SYNC].
fn flushdb_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    let db = cx.db();
    flush(cx, args, Some(db))
}

/// FLUSHALL [ASYNC | SYNC].
fn flushall_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    flush(cx, args, None)
}

/// Whether the option says that the memory is freed later; none without one.
///
/// # Errors
/// Redis's text for another option.
fn in_background(args: &Args<'_>) -> Result<Option<bool>, CommandError> {
    match (args.get(1), args.len()) {
        (None, _) => Ok(None),
        (Some(option), 2) if is_word(option, "ASYNC") => Ok(Some(true)),
        (Some(option), 2) if is_word(option, "SYNC") => Ok(Some(false)),
        _ => Err(CommandError::Syntax),
    }
}

fn flush(cx: &mut Context<'_>, args: &Args<'_>, db: Option<usize>) -> Result<Part, CommandError> {
    let in_background = in_background(args)?.unwrap_or(cx.core.view.config.lazyfree_lazy_user_flush);
    let disposal = if in_background { Disposal::Background } else { Disposal::Now };
    let client = cx.caller.client;
    if cx.caller.port.is_of_core() && cx.core.view.facts.cores_count > 1 {
        flush_own_slots(cx.core, db, disposal);
        if db.is_none_or(|db| db == 0) {
            // The port of core 0 speaks for the shard.
            search::note_flush(cx.core, cx.caller.origin);
        }
        cx.core.effects.extend(db.is_none().then_some(Effect::FlushSnapshot { client, is_partial: true }));
        return Ok(Part::done());
    }
    record_flush(cx, args, db);
    if cx.core.keys_owner() == CoreId::FIRST {
        if db.is_none_or(|db| db == 0) {
            search::note_flush(cx.core, cx.caller.origin);
        }
        tell_node(cx.core, client, db);
    }
    tracking::flushed(cx.core, cx.caller.needs_all_keys);
    let removed = cx.core.keyspace.flush(db, disposal);
    if db.is_none() && !(cx.core.view.config.save.is_empty() || cx.core.log.journal.is_suspended()) {
        cx.core.keyspace.stats.dirty_at_flush = Some(cx.core.keyspace.stats.dirty);
    }
    if removed > 0 && !in_background {
        cx.core.effects.push(Effect::PurgeMemory);
    }
    Ok(Part::done())
}

/// Drops the keys of this core alone. No word of Redis says that of some slots, so replicas, files, a node that slots are on their
/// way to and whoever has copies are told of each key. What has come from another node and is shown to nobody yet stays: it is not
/// of this node's slots.
fn flush_own_slots(core: &mut Core, db: Option<usize>, disposal: Disposal) {
    let mut shown = SlotSet::full();
    core.view.migration.hidden.iter().flat_map(|hidden| hidden.iter()).for_each(|slot| _ = shown.remove(slot));
    let is_recorded = core.log.journal.is_on();
    let command: &[u8] = if disposal == Disposal::Background { b"UNLINK" } else { b"DEL" };
    let is_told = is_recorded || core.keyspace.notes_wanted().changed;
    for (db, slot) in core.keyspace.used_slots(&shown).into_iter().filter(|(used, _)| db.is_none_or(|db| db == *used)) {
        let keys = if is_told { core.keyspace.slot_keys(db, slot) } else { Vec::new() };
        core.keyspace.flush_slot(db, slot, disposal);
        attention::settle_background(core);
        tell_removals(core, db, &keys, is_recorded.then_some(command));
        let record_bytes = keys.iter().map(|key| wire_bytes(2, [command.len(), key.len()].into_iter()));
        note_flush_records(&mut core.log, record_bytes.sum());
    }
    if disposal == Disposal::Now {
        core.effects.push(Effect::PurgeMemory);
    }
}

/// A flush is recorded even where nothing was left to go, as in Redis, and once for all cores: by the share of the first one,
/// if that has all keys, so that the record stands among those of its commands where the flush took
/// place. Where several cores have keys it must not stand in the file of one, where it would remove what a reader has read from the
/// others': there each core goes on to a new file, and core 0 tells the log when all have flushed.
fn record_flush(cx: &mut Context<'_>, args: &Args<'_>, db: Option<usize>) {
    if is_flush_shared(cx.core) && !cx.caller.needs_all_keys {
        // What is loaded is recorded already.
        if !cx.core.log.journal.is_suspended() {
            let db = db.filter(|_| cx.core.view.config.has_cluster_databases()).map(|_| cx.caller.db);
            db.inspect(|db| record_keys_for_file(cx.core, *db));
            cx.core.effects.push(Effect::Flushed { db });
        }
    } else if cx.core.log.writes_to_lenders() {
        // A script flushes during a loan, and no file can be replaced in the middle of it.
        let flushed = (0..cx.core.keyspace.databases()).filter(|one| db.is_none_or(|db| db == *one));
        flushed.for_each(|db| record_keys_for_file(cx.core, db as u16));
        if cx.core.keys_owner() == CoreId::FIRST && !cx.caller.is_muted {
            cx.core.log.journal.record_for_log(Some(cx.caller.db), &args.iter().collect::<Vec<_>>(), String::new());
        }
    } else if cx.core.keys_owner() == CoreId::FIRST {
        cx.data().journal_with(args, &[]);
    }
}

/// A flush of one of several databases cannot replace this core's file. So the file gets the keys by name.
fn record_keys_for_file(core: &mut Core, db: u16) {
    if !core.log.journal.is_for(JournalReader::File) {
        return;
    }
    let mut commands = Vec::new();
    for slot in Slot::all() {
        for some in core.keyspace.slot_keys(usize::from(db), slot).chunks(RECORDED_KEYS_MAX) {
            let words: Vec<&[u8]> = [&b"UNLINK"[..]].into_iter().chain(some.iter().map(|key| &key[..])).collect();
            write_request(&mut commands, words.into_iter());
        }
    }
    if !commands.is_empty() {
        core.log.journal.record_for_file(db, &commands);
        note_flush_records(&mut core.log, commands.len());
    }
}

/// A flush begins when its client's earlier requests have run. Otherwise one core's share could wait behind them, and
/// remove what other clients have written there after they saw the flush on another core.
const FLAGS: Flags = Flags::WRITE.and(Flags::DANGEROUS).and(Flags::KEYSPACE).and(Flags::BY_CORE);

const FLUSHDB: CommandRow = CommandRow {
    name: "flushdb",
    arity: Arity::AtLeast(1),
    flags: FLAGS,
    traits: &[Trait::Flushes, Trait::Audited],
    keys: Keys::None,
    group: Group::Server,
    since: "1.0.0",
    summary: "Removes all keys of the database.",
    complexity: "O(N) in the number of keys of the database",
    syntax: "[ASYNC | SYNC]",
    run: Run::OnEveryCore { part: flushdb_part, merge: answer_ok },
};

pub const COMMANDS: &[CommandRow] = &[
    FLUSHDB,
    CommandRow {
        name: "flushall",
        traits: &[Trait::Flushes, Trait::UsesAllDatabases, Trait::Audited],
        summary: "Removes all keys of all databases.",
        complexity: "O(N) in the number of keys",
        run: Run::OnEveryCore { part: flushall_part, merge: answer_ok },
        ..FLUSHDB
    },
];
