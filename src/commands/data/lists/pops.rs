//! Taking elements from the ends of lists: LPOP, RPOP, LMPOP, and the same waiting for an element.

use super::{limits, write_item};
use crate::commands::data::arguments::plain_count;
use crate::commands::data::multi_pop::MultiPop;
use crate::config::NotifyFlags;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::engine::waiters::{Nothing, Timeout, Wait};
use crate::keyspace::list::{End, List};
use crate::keyspace::{Edit, ValueKind};
use crate::resp::{Args, Reply};

/// LPOP key [count].
fn lpop(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    pop(cx, args, End::Front)
}

/// RPOP key [count].
fn rpop(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    pop(cx, args, End::Back)
}

/// One element, or an array of up to `count`; the null of the one or the other without the list.
fn pop(cx: &mut DataContext<'_>, args: &Args<'_>, end: End) -> CommandResult {
    let count = match args.get(2) {
        _ if args.len() > 3 => {
            return Err(CommandError::WrongArity(if end == End::Front { "lpop".into() } else { "rpop".into() }));
        }
        None => None,
        Some(count) => Some(plain_count(count)?),
    };
    let taken = match count {
        None => take(cx, &args[1], end, 1, write_one)?,
        Some(count) => take(cx, &args[1], end, count, write_some)?,
    };
    match (taken, count) {
        (Some(_), _) => {}
        (None, None) => cx.reply.null(),
        (None, Some(_)) => cx.reply.null_array(),
    }
    Ok(())
}

/// Shows up to `count` elements from an end of the list at a key to `write`, which replies, then removes them; how many they
/// were. `None` without a list; nothing is written then.
fn take(
    cx: &mut DataContext<'_>,
    name: &[u8],
    end: End,
    count: usize,
    write: impl FnOnce(&mut Reply<'_>, &List, End, usize),
) -> Result<Option<usize>, CommandError> {
    let (db, key, limits) = (cx.db(), cx.key(name), limits(cx));
    let mut entry = cx.keyspace.write(db, key);
    let taken = entry.edit(|list: &mut Edit<'_, List>| {
        let count = count.min(list.len());
        write(&mut cx.reply, list, end, count);
        if count > 0 {
            list.remove_end(end, count);
            list.shrunk(limits);
        }
        count
    })?;
    let Some(count @ 1..) = taken else { return Ok(taken) };
    let gone = entry.commit(count as u64);
    cx.notify(NotifyFlags::LIST, pop_event(end), name);
    if gone {
        cx.notify(NotifyFlags::GENERIC, "del", name);
    }
    Ok(Some(count))
}

/// The command that takes elements from an end.
fn pop_command(end: End) -> &'static [u8] {
    match end {
        End::Front => b"LPOP",
        End::Back => b"RPOP",
    }
}

/// The event of an element taken from an end.
pub(super) fn pop_event(end: End) -> &'static str {
    match end {
        End::Front => "lpop",
        End::Back => "rpop",
    }
}

/// The element at an end.
fn write_one(reply: &mut Reply<'_>, list: &List, end: End, _count: usize) {
    match list.end(end) {
        Some(item) => write_item(reply, item),
        None => reply.null(),
    }
}

/// Elements in the order in which they are taken.
fn write_some(reply: &mut Reply<'_>, list: &List, end: End, count: usize) {
    reply.array(count);
    let start = if end == End::Front { 0 } else { list.len() - count };
    list.for_each(start, count, end, |item| write_item(reply, item));
}

// ---- several keys -------------------------------------------------------------------------------------------------------

/// Takes from the first of the lists that is there; false when none is.
fn pop_many(cx: &mut DataContext<'_>, args: &Args<'_>, asked: &MultiPop<End>) -> Result<bool, CommandError> {
    for name in asked.keys(args) {
        let write = |reply: &mut Reply<'_>, list: &List, end: End, count: usize| {
            reply.array(2);
            reply.bulk(name);
            write_some(reply, list, end, count);
        };
        if let Some(taken) = take(cx, name, asked.end, asked.count, write)? {
            cx.journal_as_number(&[pop_command(asked.end), name], taken as i64);
            return Ok(true);
        }
    }
    Ok(false)
}

/// LEFT or RIGHT.
pub(super) fn end_of(argument: &[u8]) -> Result<End, CommandError> {
    if is_word(argument, "RIGHT") {
        Ok(End::Back)
    } else if is_word(argument, "LEFT") {
        Ok(End::Front)
    } else {
        Err(CommandError::Syntax)
    }
}

/// LMPOP numkeys key [key ...] LEFT|RIGHT [COUNT count]: the key and the elements.
fn lmpop(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if !pop_many(cx, args, &MultiPop::parse(args, 1, end_of)?)? {
        cx.reply.null_array();
    }
    Ok(())
}

// ---- waiting ------------------------------------------------------------------------------------------------------------

/// BLPOP key [key ...] timeout: the key and the element.
fn blpop(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    pop_or_wait(cx, args, End::Front)
}

/// BRPOP key [key ...] timeout.
fn brpop(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    pop_or_wait(cx, args, End::Back)
}

fn pop_or_wait(cx: &mut DataContext<'_>, args: &Args<'_>, end: End) -> CommandResult {
    let keys = args.iter().skip(1).take(args.len() - 2);
    let timeout = Timeout::seconds(&args[args.len() - 1])?;
    for name in keys.clone() {
        let write = |reply: &mut Reply<'_>, list: &List, end: End, count: usize| {
            reply.array(2);
            reply.bulk(name);
            write_one(reply, list, end, count);
        };
        if take(cx, name, end, 1, write)?.is_some() {
            cx.journal_as(&[pop_command(end), name]);
            return Ok(());
        }
    }
    wait(cx, keys, timeout)
}

/// BLMPOP timeout numkeys key [key ...] LEFT|RIGHT [COUNT count].
fn blmpop(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let asked = MultiPop::parse(args, 2, end_of)?;
    let timeout = Timeout::seconds(&args[1])?;
    if pop_many(cx, args, &asked)? {
        return Ok(());
    }
    wait(cx, asked.keys(args), timeout)
}

/// Waits until one of the keys holds a list.
fn wait<'a>(cx: &mut DataContext<'_>, keys: impl Iterator<Item = &'a [u8]>, timeout: Timeout) -> CommandResult {
    let keys = keys.map(<[u8]>::to_vec).collect();
    cx.wait(Wait::for_keys(keys, ValueKind::List, timeout, Nothing::NullArray))
}

const LPOP: CommandRow = CommandRow {
    name: "lpop",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE.and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::TAKE),
    group: Group::List,
    since: "1.0.0",
    summary: "Removes the first elements of a list and returns them.",
    complexity: "O(N) in the number of elements returned",
    syntax: "key [count]",
    run: Run::OnKeys(lpop),
};

const BLPOP: CommandRow = CommandRow {
    name: "blpop",
    arity: Arity::AtLeast(3),
    flags: Flags::WRITE.and(Flags::BLOCKING),
    traits: &[],
    keys: Keys::Range { first: 1, last: -2, step: 1, access: Access::TAKE },
    group: Group::List,
    since: "2.0.0",
    summary: "Removes the first element of a list and returns it; waits until there is one.",
    complexity: "O(N) in the number of keys",
    syntax: "key [key ...] timeout",
    run: Run::OnKeys(blpop),
};

pub const COMMANDS: &[CommandRow] = &[
    LPOP,
    CommandRow {
        name: "rpop",
        summary: "Removes the last elements of a list and returns them.",
        run: Run::OnKeys(rpop),
        ..LPOP
    },
    CommandRow {
        name: "lmpop",
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE,
        traits: &[],
        keys: Keys::Counted { count_at: 1, access: Access::TAKE },
        group: Group::List,
        since: "7.0.0",
        summary: "Removes elements from an end of the first list that is there and returns them.",
        complexity: "O(N+M) in the number of keys and of elements returned",
        syntax: "numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
        run: Run::OnKeys(lmpop),
    },
    BLPOP,
    CommandRow {
        name: "brpop",
        summary: "Removes the last element of a list and returns it; waits until there is one.",
        run: Run::OnKeys(brpop),
        ..BLPOP
    },
    CommandRow {
        name: "blmpop",
        arity: Arity::AtLeast(5),
        flags: Flags::WRITE.and(Flags::BLOCKING),
        traits: &[],
        keys: Keys::Counted { count_at: 2, access: Access::TAKE },
        group: Group::List,
        since: "7.0.0",
        summary: "Removes elements from an end of the first list that is there and returns them; waits until there is one.",
        complexity: "O(N+M) in the number of keys and of elements returned",
        syntax: "timeout numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
        run: Run::OnKeys(blmpop),
    },
];
