//! Removing members: ZREM, ZREMRANGEBYRANK, ZREMRANGEBYSCORE, ZREMRANGEBYLEX.

use std::ops::Range;

use super::bounds::{lex_range, ranks, score_range};
use crate::config::NotifyFlags;
use crate::engine::arguments::integer;
use crate::engine::context::DataContext;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::keyspace::Edit;
use crate::keyspace::sorted_set::SortedSet;
use crate::resp::Args;

/// ZREM key member [member ...].
fn zrem(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    remove(cx, args, "zrem", |set| args.iter().skip(2).filter(|member| set.remove(member).is_some()).count())
}

/// ZREMRANGEBYRANK key start stop.
fn zremrangebyrank(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (start, stop) = (integer(&args[2])?, integer(&args[3])?);
    remove_ranks(cx, args, "zremrangebyrank", |set| ranks(start, stop, set.len()))
}

/// ZREMRANGEBYSCORE key min max.
fn zremrangebyscore(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let range = score_range(&args[2], &args[3])?;
    remove_ranks(cx, args, "zremrangebyscore", |set| set.ranks_by_score(&range))
}

/// ZREMRANGEBYLEX key min max.
fn zremrangebylex(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let range = lex_range(&args[2], &args[3])?;
    remove_ranks(cx, args, "zremrangebylex", |set| set.ranks_by_member(&range, 0, false))
}

fn remove_ranks(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    event: &'static str,
    ranks: impl Fn(&SortedSet) -> Range<usize>,
) -> CommandResult {
    remove(cx, args, event, |set| {
        let ranks = ranks(set);
        set.remove_ranks(ranks)
    })
}

/// Removes members and replies how many there were; a set that has become empty goes.
fn remove(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    event: &'static str,
    change: impl FnOnce(&mut Edit<'_, SortedSet>) -> usize,
) -> CommandResult {
    let (key, db) = (cx.key(&args[1]), cx.db());
    let mut entry = cx.keyspace.write(db, key);
    let removed = entry.edit(change)?.unwrap_or(0);
    let is_gone = entry.commit(removed as u64);
    cx.reply.integer(removed as i64);
    if removed > 0 {
        cx.notify(NotifyFlags::ZSET, event, &args[1]);
        if is_gone {
            cx.notify(NotifyFlags::GENERIC, "del", &args[1]);
        }
    }
    Ok(())
}

const REMOVE: Access = Access::REMOVE_SOME;
const COMPLEXITY: &str = "O(log(N)+M), N being the size of the sorted set and M the number of members removed";

const ZREMRANGEBYSCORE: CommandRow = CommandRow {
    name: "zremrangebyscore",
    arity: Arity::Exactly(4),
    flags: Flags::WRITE,
    traits: &[Trait::ChangesAnyElements],
    keys: Keys::At(1, REMOVE),
    group: Group::SortedSet,
    since: "1.2.0",
    summary: "Removes the members whose scores are in a range.",
    complexity: COMPLEXITY,
    syntax: "key min max",
    run: Run::OnKeys(zremrangebyscore),
};

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "zrem",
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.and(Flags::FAST),
        traits: &[],
        summary: "Removes members from a sorted set.",
        complexity: "O(M*log(N)), N being the size of the sorted set and M the number of members to be removed",
        syntax: "key member [member ...]",
        run: Run::OnKeys(zrem),
        ..ZREMRANGEBYSCORE
    },
    CommandRow {
        name: "zremrangebyrank",
        since: "2.0.0",
        summary: "Removes the members within a range of ranks.",
        syntax: "key start stop",
        run: Run::OnKeys(zremrangebyrank),
        ..ZREMRANGEBYSCORE
    },
    ZREMRANGEBYSCORE,
    CommandRow {
        name: "zremrangebylex",
        since: "2.8.9",
        summary: "Removes the members within a range of members.",
        run: Run::OnKeys(zremrangebylex),
        ..ZREMRANGEBYSCORE
    },
];
