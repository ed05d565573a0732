//! Whole keys, whatever their values: removing, counting, naming, copying and moving them. Times are in `expire`, walks
//! over all keys in `scan`.

use super::time_series;
use crate::commands::data::footprints;
use crate::config::NotifyFlags;
use crate::engine::arguments::{int, is_word};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::keyspace::modules::ModuleKind;
use crate::keyspace::{Disposal, Lookup, ValueKind};
use crate::resp::Args;

/// DEL key [key ...]: how many were there.
fn del(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let disposal = if cx.config.lazyfree_lazy_user_del { Disposal::Background } else { Disposal::Now };
    remove(cx, args, disposal)
}

/// UNLINK key [key ...]: DEL that frees large values later.
fn unlink(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    remove(cx, args, Disposal::Background)
}

fn remove(cx: &mut DataContext<'_>, args: &Args<'_>, disposal: Disposal) -> CommandResult {
    let is_spelled_as_move = cx.is_spelled_as_move(args);
    let has_moved = is_spelled_as_move && !cx.causes_consequences();
    let mut removed = 0;
    cx.for_each_key(args, 1, |cx, _, key| {
        if cx.keyspace.remove(cx.db(), key, disposal) {
            removed += 1;
            if !has_moved {
                cx.notify(NotifyFlags::GENERIC, "del", key.bytes);
            }
        }
    });
    if is_spelled_as_move && !has_moved && removed > 0 {
        // A client has deleted the keys, which replicas must announce.
        cx.journal_with(args, &[(0, b"UNLINK")]);
    }
    cx.reply.integer(removed);
    Ok(())
}

/// EXISTS key [key ...]: a key named twice counts twice.
fn exists(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let mut found = 0;
    cx.for_each_key(args, 1, |cx, _, key| {
        found += i64::from(cx.keyspace.inspect(cx.db(), key, Lookup::Counted).is_some())
    });
    cx.reply.integer(found);
    Ok(())
}

/// TOUCH key [key ...]: dates the last access; how many are there.
fn touch(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let mut found = 0;
    // The command is there to date accesses, whatever CLIENT NO-TOUCH says.
    cx.keyspace.no_touch = false;
    cx.for_each_key(args, 1, |cx, _, key| {
        found += i64::from(cx.keyspace.inspect(cx.db(), key, Lookup::Touching).is_some())
    });
    cx.reply.integer(found);
    Ok(())
}

/// TYPE key.
fn type_of(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let info = cx.keyspace.inspect(cx.db(), key, Lookup::Counted);
    cx.reply.simple(info.map_or("none", |info| info.kind.type_name()));
    Ok(())
}

/// RENAME key newkey.
fn rename(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    rename_unless(cx, args, false)?;
    cx.reply.ok();
    Ok(())
}

/// RENAMENX key newkey: 0 when the new name is taken, also by the key itself.
fn renamenx(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let renamed = rename_unless(cx, args, true)?;
    cx.reply.integer(i64::from(renamed));
    Ok(())
}

/// Whether the key got its new name. Value, expiry and access word go with it.
fn rename_unless(cx: &mut DataContext<'_>, args: &Args<'_>, taken: bool) -> Result<bool, CommandError> {
    let db = cx.db();
    let (from, to) = (cx.key(&args[1]), cx.key(&args[2]));
    let keyspace = &mut cx.keyspace;
    let is_series = keyspace.inspect(db, from, Lookup::Quiet).ok_or(CommandError::NoSuchKey)?.kind
        == ValueKind::Module(ModuleKind::TimeSeries);
    if from.bytes == to.bytes || (taken && keyspace.inspect(db, to, Lookup::Quiet).is_some()) {
        return Ok(false);
    }
    if is_series {
        time_series::check_rename(cx, from, to)?;
    }
    let entry = cx.keyspace.take(db, from).ok_or(CommandError::NoSuchKey)?;
    let overwritten = cx.keyspace.put(db, to, entry);
    if is_series {
        time_series::follow_rename(cx, from, to);
    }
    cx.notify(NotifyFlags::GENERIC, "rename_from", from.bytes);
    cx.notify(NotifyFlags::GENERIC, "rename_to", to.bytes);
    if let Some(overwritten) = overwritten {
        cx.keyspace.note(db, to.bytes, overwritten);
    }
    Ok(true)
}

/// COPY source destination [DB db] [REPLACE].
fn copy(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (mut target_db, mut replace) = (cx.db(), false);
    let mut index = 3;
    while let Some(option) = args.get(index) {
        index += 1;
        if is_word(option, "REPLACE") {
            replace = true;
        } else if is_word(option, "DB") && index < args.len() {
            target_db = database(cx, int(&args[index])?)?;
            index += 1;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let db = cx.db();
    let (from, to) = (cx.key(&args[1]), cx.key(&args[2]));
    if db == target_db && from.bytes == to.bytes {
        return Err(CommandError::SameObject);
    }
    let keyspace = &mut cx.keyspace;
    let free = keyspace.inspect(db, from, Lookup::Touching).is_some()
        && (replace || keyspace.inspect(target_db, to, Lookup::Quiet).is_none());
    let copied = if free { keyspace.copy(db, from) } else { None };
    cx.reply.integer(i64::from(copied.is_some()));
    if let Some(entry) = copied {
        let is_series = entry.kind() == ValueKind::Module(ModuleKind::TimeSeries);
        let overwritten = cx.keyspace.put(target_db, to, entry);
        is_series.then(|| time_series::forget_links(cx, target_db, to));
        cx.notify_in(target_db, NotifyFlags::GENERIC, "copy_to", to.bytes);
        if let Some(overwritten) = overwritten {
            cx.keyspace.note(target_db, to.bytes, overwritten);
        }
    }
    Ok(())
}

/// MOVE key db: 0 when the key is not there, or there already.
fn move_to(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if cx.config.is_cluster_of_one_database() {
        return Err(CommandError::text_static("ERR MOVE is not allowed in cluster mode"));
    }
    let db = cx.db();
    let target_db = database(cx, int(&args[2])?)?;
    if db == target_db {
        return Err(CommandError::SameObject);
    }
    let key = cx.key(&args[1]);
    let keyspace = &mut cx.keyspace;
    let free = keyspace.inspect(target_db, key, Lookup::Quiet).is_none();
    let taken = if free { keyspace.take(db, key) } else { None };
    cx.reply.integer(i64::from(taken.is_some()));
    if let Some(entry) = taken {
        let is_series = entry.kind() == ValueKind::Module(ModuleKind::TimeSeries);
        cx.keyspace.put(target_db, key, entry);
        is_series.then(|| time_series::forget_links(cx, target_db, key));
        cx.notify(NotifyFlags::GENERIC, "move_from", key.bytes);
        cx.notify_in(target_db, NotifyFlags::GENERIC, "move_to", key.bytes);
    }
    Ok(())
}

/// The number of a database that there is.
///
/// # Errors
/// `InvalidDbIndex`.
pub fn database(cx: &DataContext<'_>, number: i32) -> Result<usize, CommandError> {
    usize::try_from(number).ok().filter(|db| *db < cx.keyspace.databases()).ok_or(CommandError::InvalidDbIndex)
}

const DEL: CommandRow = CommandRow {
    name: "del",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE,
    traits: &[],
    keys: Keys::Range { first: 1, last: -1, step: 1, access: Access::REMOVE.with(&footprints::COUNTS_KEYS) },
    group: Group::Generic,
    since: "1.0.0",
    summary: "Removes keys.",
    complexity: "O(N) in the number of keys, and of the elements of their values",
    syntax: "key [key ...]",
    run: Run::OnKeys(del),
};

const EXISTS: CommandRow = CommandRow {
    name: "exists",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY.and(Flags::FAST),
    traits: &[],
    keys: Keys::Range { first: 1, last: -1, step: 1, access: Access::LOOK.with(&footprints::COUNTS_KEYS) },
    group: Group::Generic,
    since: "1.0.0",
    summary: "Counts how many of the keys are there.",
    complexity: "O(N) in the number of keys",
    syntax: "key [key ...]",
    run: Run::OnKeys(exists),
};

const RENAME: CommandRow = CommandRow {
    name: "rename",
    arity: Arity::Exactly(3),
    flags: Flags::WRITE,
    traits: &[Trait::ChangesAnyElements],
    keys: Keys::Pair(1, Access::TAKE.with(&footprints::RENAME), Access::WRITE),
    group: Group::Generic,
    since: "1.0.0",
    summary: "Gives a key another name, whatever had it before.",
    complexity: "O(1)",
    syntax: "key newkey",
    run: Run::OnKeys(rename),
};

pub const COMMANDS: &[CommandRow] = &[
    DEL,
    CommandRow {
        name: "unlink",
        flags: Flags::WRITE.and(Flags::FAST),
        since: "4.0.0",
        summary: "Removes keys and frees their values later.",
        complexity: "O(N) in the number of keys",
        run: Run::OnKeys(unlink),
        ..DEL
    },
    EXISTS,
    CommandRow {
        name: "type",
        arity: Arity::Exactly(2),
        keys: Keys::At(1, Access::LOOK),
        summary: "Returns the type of the value at a key.",
        complexity: "O(1)",
        syntax: "key",
        run: Run::OnKeys(type_of),
        ..EXISTS
    },
    CommandRow {
        name: "touch",
        since: "3.2.1",
        summary: "Dates the last access of keys and counts those that are there.",
        run: Run::OnKeys(touch),
        ..EXISTS
    },
    RENAME,
    CommandRow {
        name: "renamenx",
        flags: Flags::WRITE.and(Flags::FAST),
        keys: Keys::Pair(1, Access::TAKE.with(&footprints::RENAMENX), Access::REPLACE),
        summary: "Gives a key another name that is free.",
        run: Run::OnKeys(renamenx),
        ..RENAME
    },
    CommandRow {
        name: "copy",
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.and(Flags::DENYOOM),
        traits: &[],
        keys: Keys::Pair(1, Access::READ.with(&footprints::COPY), Access::WRITE),
        group: Group::Generic,
        since: "6.2.0",
        summary: "Copies the value and the expiry of a key to another.",
        complexity: "O(N) in the number of elements; O(1) for strings",
        syntax: "source destination [DB destination-db] [REPLACE]",
        run: Run::OnKeys(copy),
    },
    CommandRow {
        name: "move",
        arity: Arity::Exactly(3),
        flags: Flags::WRITE.and(Flags::FAST),
        traits: &[Trait::ChangesAnyElements],
        keys: Keys::At(1, Access::CHANGE_AND_RETURN.with(&footprints::MOVE)),
        group: Group::Generic,
        since: "1.0.0",
        summary: "Moves a key to another database.",
        complexity: "O(1)",
        syntax: "key db",
        run: Run::OnKeys(move_to),
    },
];
