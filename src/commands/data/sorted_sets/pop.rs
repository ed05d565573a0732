//! Taking members from either end: ZPOPMIN, ZPOPMAX, ZMPOP, and the same waiting for some: BZPOPMIN, BZPOPMAX, BZMPOP.

use crate::commands::data::arguments::plain_count;
use crate::commands::data::elements::reply_element;
use crate::commands::data::multi_pop::MultiPop;
use crate::config::NotifyFlags;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::engine::waiters::{Nothing, Timeout, Wait};
use crate::keyspace::sorted_set::SortedSet;
use crate::keyspace::{Edit, ValueKind};
use crate::resp::{Args, RespVersion};

/// From which end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Min,
    Max,
}

impl End {
    fn event(self) -> &'static str {
        match self {
            End::Min => "zpopmin",
            End::Max => "zpopmax",
        }
    }

    /// The command that takes members from this end of one sorted set, without waiting.
    fn command(self) -> &'static [u8] {
        match self {
            End::Min => b"ZPOPMIN",
            End::Max => b"ZPOPMAX",
        }
    }
}

/// How the members stand in the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    /// Members and scores in turn.
    Flat,
    /// A pair of each member with its score.
    Pairs,
    /// The key, the member, its score.
    KeyAndFlat,
    /// The key, and pairs.
    KeyAndPairs,
}

/// Takes up to `count` members of the first of these keys that is there and replies them; the key and how many they were,
/// `None` when none of the keys is there.
///
/// # Errors `WrongType`: the first that is there is no sorted set.
fn pop_first<'a>(
    cx: &mut DataContext<'_>,
    keys: impl Iterator<Item = &'a [u8]>,
    end: End,
    count: usize,
    layout: Layout,
) -> Result<Option<(&'a [u8], usize)>, CommandError> {
    for name in keys {
        let (key, db) = (cx.key(name), cx.db());
        let mut entry = cx.keyspace.write(db, key);
        let popped = entry.edit(|set: &mut Edit<'_, SortedSet>| {
            let count = count.min(set.len());
            let is_max = end == End::Max;
            let ranks = if is_max { set.len() - count..set.len() } else { 0..count };
            match layout {
                Layout::Flat => cx.reply.array(count * 2),
                Layout::Pairs => cx.reply.array(count),
                Layout::KeyAndFlat => {
                    cx.reply.array(1 + count * 2);
                    cx.reply.bulk(name);
                }
                Layout::KeyAndPairs => {
                    cx.reply.array(2);
                    cx.reply.bulk(name);
                    cx.reply.array(count);
                }
            }
            for (member, score) in set.walk(ranks.clone(), is_max) {
                if matches!(layout, Layout::Pairs | Layout::KeyAndPairs) {
                    cx.reply.array(2);
                }
                reply_element(&mut cx.reply, member);
                cx.reply.double(score);
            }
            set.remove_ranks(ranks);
            count
        })?;
        let Some(count) = popped else { continue };
        let is_gone = entry.commit(count as u64);
        if count > 0 {
            cx.notify(NotifyFlags::ZSET, end.event(), name);
            if is_gone {
                cx.notify(NotifyFlags::GENERIC, "del", name);
            }
        }
        return Ok(Some((name, count)));
    }
    Ok(None)
}

/// ZPOPMIN key [count].
fn zpopmin(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    pop(cx, args, End::Min)
}

/// ZPOPMAX key [count].
fn zpopmax(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    pop(cx, args, End::Max)
}

fn pop(cx: &mut DataContext<'_>, args: &Args<'_>, end: End) -> CommandResult {
    let count = match args.get(2) {
        _ if args.len() > 3 => return Err(CommandError::Syntax),
        None => None,
        Some(count) => Some(plain_count(count)?),
    };
    let in_pairs = count.is_some() && cx.reply.version() == RespVersion::V3;
    let layout = if in_pairs { Layout::Pairs } else { Layout::Flat };
    if pop_first(cx, args.iter().skip(1).take(1), end, count.unwrap_or(1), layout)?.is_none() {
        cx.reply.array(0);
    }
    Ok(())
}

/// BZPOPMIN key [key ...] timeout.
fn bzpopmin(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    pop_or_wait(cx, args, End::Min)
}

/// BZPOPMAX key [key ...] timeout.
fn bzpopmax(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    pop_or_wait(cx, args, End::Max)
}

fn pop_or_wait(cx: &mut DataContext<'_>, args: &Args<'_>, end: End) -> CommandResult {
    let timeout = Timeout::seconds(&args[args.len() - 1])?;
    let keys = args.iter().skip(1).take(args.len() - 2);
    if let Some((name, _)) = pop_first(cx, keys.clone(), end, 1, Layout::KeyAndFlat)? {
        cx.journal_as(&[end.command(), name]);
        return Ok(());
    }
    wait_for(cx, keys, timeout)
}

fn wait_for<'a>(cx: &mut DataContext<'_>, keys: impl Iterator<Item = &'a [u8]>, timeout: Timeout) -> CommandResult {
    let keys = keys.map(<[u8]>::to_vec).collect();
    cx.wait(Wait::for_keys(keys, ValueKind::SortedSet, timeout, Nothing::NullArray))
}

/// MIN or MAX.
fn end_of(argument: &[u8]) -> Result<End, CommandError> {
    match argument {
        word if is_word(word, "MIN") => Ok(End::Min),
        word if is_word(word, "MAX") => Ok(End::Max),
        _ => Err(CommandError::Syntax),
    }
}

/// Takes members of the first of the sorted sets that is there; false when none is.
fn pop_many(cx: &mut DataContext<'_>, args: &Args<'_>, asked: &MultiPop<End>) -> Result<bool, CommandError> {
    let popped = pop_first(cx, asked.keys(args), asked.end, asked.count, Layout::KeyAndPairs)?;
    if let Some((name, count)) = popped {
        cx.journal_as_number(&[asked.end.command(), name], count as i64);
    }
    Ok(popped.is_some())
}

/// ZMPOP numkeys key [key ...] MIN | MAX [COUNT count].
fn zmpop(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if !pop_many(cx, args, &MultiPop::parse(args, 1, end_of)?)? {
        cx.reply.null_array();
    }
    Ok(())
}

/// BZMPOP timeout numkeys key [key ...] MIN | MAX [COUNT count].
fn bzmpop(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let asked = MultiPop::parse(args, 2, end_of)?;
    let timeout = Timeout::seconds(&args[1])?;
    if pop_many(cx, args, &asked)? {
        return Ok(());
    }
    wait_for(cx, asked.keys(args), timeout)
}

const COMPLEXITY: &str = "O(log(N)+M), N being the size of the sorted set and M the number of members taken";
const SEVERAL: &str =
    "O(K)+O(log(N)+M), K being the number of keys, N the size of the sorted set and M the members taken";

const ZPOPMIN: CommandRow = CommandRow {
    name: "zpopmin",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE.and(Flags::FAST),
    traits: &[Trait::PopsCount],
    keys: Keys::At(1, Access::TAKE),
    group: Group::SortedSet,
    since: "5.0.0",
    summary: "Takes the members with the lowest scores out of a sorted set.",
    complexity: COMPLEXITY,
    syntax: "key [count]",
    run: Run::OnKeys(zpopmin),
};

const BZPOPMIN: CommandRow = CommandRow {
    name: "bzpopmin",
    arity: Arity::AtLeast(3),
    flags: Flags::WRITE.and(Flags::FAST).and(Flags::BLOCKING),
    traits: &[],
    keys: Keys::Range { first: 1, last: -2, step: 1, access: Access::TAKE },
    group: Group::SortedSet,
    since: "5.0.0",
    summary: "Takes the member with the lowest score, and waits for one if there is none.",
    complexity: "O(log(N)), N being the size of the sorted set",
    syntax: "key [key ...] timeout",
    run: Run::OnKeys(bzpopmin),
};

pub const COMMANDS: &[CommandRow] = &[
    ZPOPMIN,
    CommandRow {
        name: "zpopmax",
        summary: "Takes the members with the highest scores out of a sorted set.",
        run: Run::OnKeys(zpopmax),
        ..ZPOPMIN
    },
    CommandRow {
        name: "zmpop",
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE,
        traits: &[Trait::PopsCount],
        keys: Keys::Counted { count_at: 1, access: Access::TAKE },
        group: Group::SortedSet,
        since: "7.0.0",
        summary: "Takes members from either end of the first of several sorted sets that is there.",
        complexity: SEVERAL,
        syntax: "numkeys key [key ...] <MIN | MAX> [COUNT count]",
        run: Run::OnKeys(zmpop),
    },
    BZPOPMIN,
    CommandRow {
        name: "bzpopmax",
        summary: "Takes the member with the highest score, and waits for one if there is none.",
        run: Run::OnKeys(bzpopmax),
        ..BZPOPMIN
    },
    CommandRow {
        name: "bzmpop",
        arity: Arity::AtLeast(5),
        flags: Flags::WRITE.and(Flags::BLOCKING),
        traits: &[Trait::PopsCount],
        keys: Keys::Counted { count_at: 2, access: Access::TAKE },
        group: Group::SortedSet,
        since: "7.0.0",
        summary: "Takes members from either end of the first of several sorted sets, and waits if none is there.",
        complexity: SEVERAL,
        syntax: "timeout numkeys key [key ...] <MIN | MAX> [COUNT count]",
        run: Run::OnKeys(bzmpop),
    },
];
