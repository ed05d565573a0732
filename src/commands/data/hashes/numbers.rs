//! Numbers in hashes: HINCRBY and HINCRBYFLOAT.

use super::expiry::journal_fields;
use super::limits;
use crate::base::long_double::LongDouble;
use crate::engine::arguments::integer;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::Edit;
use crate::keyspace::hash::Hash;
use crate::keyspace::listpack::Digits;
use crate::resp::Args;

/// HINCRBY key field increment: a missing field counts as 0.
fn hincrby(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let delta = integer(&args[3])?;
    let limits = limits(cx.config);
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    entry.expire_fields(args.get(2).into_iter());
    // The field keeps its expiry, so the table has nothing to count. In a new hash, nothing can fail.
    let after = entry.edit_or_new(|hash: &mut Edit<'_, Hash>| {
        let before = match hash.get(&args[2]) {
            None => 0,
            Some(value) => value.integer().ok_or(CommandError::text_static("ERR hash value is not an integer"))?,
        };
        let after = before.checked_add(delta).ok_or(CommandError::IncrementOverflow)?;
        hash.update(&args[2], Digits::new().format(after).as_bytes(), limits);
        Ok::<_, CommandError>(after)
    })??;
    entry.commit(1);
    cx.reply.integer(after);
    cx.notify_fields("hincrby", &args[1], [&args[2]]);
    Ok(())
}

/// HINCRBYFLOAT key field increment: the sum as text, in the precision of an x87 `long double`; a missing field counts as 0.
fn hincrbyfloat(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let delta = LongDouble::parse(&args[3]).ok_or(CommandError::NotAFloat)?;
    if delta.is_nan_or_infinite() {
        return Err(CommandError::text_static("ERR value is NaN or Infinity"));
    }
    let limits = limits(cx.config);
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    entry.expire_fields(args.get(2).into_iter());
    let before = match entry.collection::<Hash>()?.and_then(|hash| hash.get(&args[2])) {
        None => LongDouble::ZERO,
        Some(value) => LongDouble::parse(value.as_bytes(&mut Digits::new()))
            .ok_or(CommandError::text_static("ERR hash value is not a float"))?,
    };
    let after = before.plus(delta);
    if after.is_nan_or_infinite() {
        return Err(CommandError::NanOrInfinity);
    }
    let mut text = Vec::new();
    after.format_human(&mut text);
    let has_expiry = entry.edit_or_new(|hash: &mut Edit<'_, Hash>| {
        hash.update(&args[2], &text, limits);
        hash.expiry(&args[2]).is_some()
    })?;
    entry.commit(1);
    cx.reply.bulk(&text);
    cx.notify_fields("hincrbyfloat", &args[1], [&args[2]]);
    match has_expiry {
        true => journal_fields(cx, &[b"HSETEX", &args[1], b"KEEPTTL"], 1, &[&args[2], &text]),
        false => cx.journal_with(args, &[(0, b"HSET"), (3, &text)]),
    }
    Ok(())
}

const HINCRBY: CommandRow = CommandRow {
    name: "hincrby",
    arity: Arity::Exactly(4),
    flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::CHANGE_AND_RETURN),
    group: Group::Hash,
    since: "2.0.0",
    summary: "Adds a number to the integer in a field of a hash.",
    complexity: "O(1)",
    syntax: "key field increment",
    run: Run::OnKeys(hincrby),
};

pub const COMMANDS: &[CommandRow] = &[
    HINCRBY,
    CommandRow {
        name: "hincrbyfloat",
        since: "2.6.0",
        summary: "Adds a number to the floating-point number in a field of a hash.",
        run: Run::OnKeys(hincrbyfloat),
        ..HINCRBY
    },
];
