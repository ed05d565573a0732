//! Lists: adding, reading and changing elements. Taking them from an end, blocking or not, is in `pops`, moving them
//! from list to list in `moves`, searching for them in `positions`.

pub mod bulk_moves;
pub mod moves;
pub mod pops;
pub mod positions;

use super::elements::reply_element;
use crate::commands::data::lengths::llen;
use crate::config::NotifyFlags;
use crate::engine::arguments::{integer, is_word, negatable};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::keyspace::Edit;
use crate::keyspace::list::{End, Incoming, Item, List, ListLimits, Side};
use crate::keyspace::list::{position, span};
use crate::resp::{Args, Reply};

// ---- what the families share --------------------------------------------------------------------------------------------

/// The limits that a list gets when it becomes large.
#[inline]
pub(super) fn limits(cx: &DataContext<'_>) -> ListLimits {
    ListLimits { size: cx.config.list_max_listpack_size, compress_depth: cx.config.list_compress_depth }
}

/// Writes an element as a bulk string.
#[inline]
fn write_item(reply: &mut Reply<'_>, item: Item<'_>) {
    match item {
        Item::Packed(element) => reply_element(reply, element),
        Item::Plain(bytes) => reply.bulk_shared(bytes),
    }
}

/// The argument at `index` as an element.
#[inline]
fn incoming<'a>(args: &'a Args<'_>, index: usize) -> Incoming<'a> {
    Incoming { bytes: &args[index], shared: args.shared(index) }
}

/// The event of an element added at an end.
fn push_event(end: End) -> &'static str {
    match end {
        End::Front => "lpush",
        End::Back => "rpush",
    }
}

/// Counts one change less: of a change that counts for two keys but is one, or for none though it touches a key.
fn uncount_one(cx: &mut DataContext<'_>) {
    let dirty = cx.keyspace.dirty_mut();
    *dirty = dirty.saturating_sub(1);
}

// ---- adding -------------------------------------------------------------------------------------------------------------

/// LPUSH key element [element ...]: the new length.
fn lpush(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    push(cx, args, End::Front, true)
}

/// RPUSH key element [element ...].
fn rpush(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    push(cx, args, End::Back, true)
}

/// LPUSHX key element [element ...]: only to a list that is there.
fn lpushx(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    push(cx, args, End::Front, false)
}

/// RPUSHX key element [element ...].
fn rpushx(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    push(cx, args, End::Back, false)
}

fn push(cx: &mut DataContext<'_>, args: &Args<'_>, end: End, create: bool) -> CommandResult {
    let (db, key, limits) = (cx.db(), cx.key(&args[1]), limits(cx));
    let mut entry = cx.keyspace.write(db, key);
    if !create && !entry.exists() {
        cx.reply.integer(0);
        return Ok(());
    }
    let added = args.len() - 2;
    let bytes = args.iter().skip(2).map(<[u8]>::len).fold(0, usize::saturating_add);
    entry.edit_or_new(|list: &mut Edit<'_, List>| {
        list.grow_for(added, bytes, limits);
        (2..args.len()).for_each(|index| list.push(end, incoming(args, index)));
        cx.reply.integer(list.len() as i64);
    })?;
    entry.commit(added as u64);
    cx.notify(NotifyFlags::LIST, push_event(end), &args[1]);
    Ok(())
}

/// LINSERT key BEFORE|AFTER pivot element: the new length, -1 without the pivot, 0 without the list.
fn linsert(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let side = match &args[2] {
        word if is_word(word, "AFTER") => Side::After,
        word if is_word(word, "BEFORE") => Side::Before,
        _ => return Err(CommandError::Syntax),
    };
    let (db, key, limits) = (cx.db(), cx.key(&args[1]), limits(cx));
    let mut entry = cx.keyspace.write(db, key);
    let length = entry.edit(|list: &mut Edit<'_, List>| {
        // Before the pivot is found: the encoding changes even if it is not, as in Redis.
        list.grow_for(1, args[4].len(), limits);
        if list.insert(&args[3], side, incoming(args, 4)) { list.len() as i64 } else { -1 }
    })?;
    cx.reply.integer(length.unwrap_or(0));
    if length.is_some_and(i64::is_positive) {
        entry.commit(1);
        cx.notify(NotifyFlags::LIST, "linsert", &args[1]);
    }
    Ok(())
}

// ---- reading ------------------------------------------------------------------------------------------------------------

/// LINDEX key index: null when there is no such element. A missing key is answered before the index is looked at.
fn lindex(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let Some(list) = cx.keyspace.read_as::<List>(db, key)? else {
        cx.reply.null();
        return Ok(());
    };
    match position(integer(&args[2])?, list.len()) {
        Some(index) => list.for_each(index, 1, End::Front, |item| write_item(&mut cx.reply, item)),
        None => cx.reply.null(),
    }
    Ok(())
}

/// LRANGE key start stop.
fn lrange(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    const FIRST_RUN_COUNT: usize = 1024;
    let (start, stop) = (integer(&args[2])?, integer(&args[3])?);
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let Some(list) = cx.keyspace.read_as::<List>(db, key)? else {
        cx.reply.array(0);
        return Ok(());
    };
    let (first, count) = span(start, stop, list.len());
    cx.reply.array(count);
    // A reply that is cut off ends after its run. The runs double, since each seeks its first element.
    let mut done_count = 0;
    while done_count < count && !cx.reply.is_cut_off() {
        let run_count = done_count.max(FIRST_RUN_COUNT).min(count - done_count);
        list.for_each(first + done_count, run_count, End::Front, |item| write_item(&mut cx.reply, item));
        done_count += run_count;
    }
    Ok(())
}

// ---- changing -----------------------------------------------------------------------------------------------------------

/// LSET key index element. Of the errors, a missing key comes first.
fn lset(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (db, key, limits) = (cx.db(), cx.key(&args[1]), limits(cx));
    let mut entry = cx.keyspace.write(db, key);
    let outcome = entry.edit(|list: &mut Edit<'_, List>| {
        let index = integer(&args[2])?;
        list.grow_for(1, args[3].len(), limits);
        if !list.set(index, incoming(args, 3)) {
            return Err(CommandError::IndexOutOfRange);
        }
        list.shrunk(limits);
        Ok(())
    })?;
    outcome.ok_or(CommandError::NoSuchKey)??;
    entry.commit(1);
    cx.reply.ok();
    cx.notify(NotifyFlags::LIST, "lset", &args[1]);
    Ok(())
}

/// LREM key count element: removes the first `count` of them, the last ones when negative, all when 0; how many it removed.
fn lrem(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    // Redis 7 takes any count, so its stream and older files can have it.
    let count = if cx.has_strict_arguments() { negatable(&args[2]) } else { integer(&args[2]) }?;
    let (nearest, max) = match usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX) {
        0 => (End::Front, usize::MAX),
        max if count < 0 => (End::Back, max),
        max => (End::Front, max),
    };
    let (db, key, limits) = (cx.db(), cx.key(&args[1]), limits(cx));
    let mut entry = cx.keyspace.write(db, key);
    let remove = |list: &mut Edit<'_, List>| {
        let removed = list.remove_matching(&args[3], nearest, max);
        if removed > 0 {
            list.shrunk(limits);
        }
        removed
    };
    let removed = entry.edit(remove)?.unwrap_or(0);
    cx.reply.integer(removed as i64);
    if removed > 0 {
        let gone = entry.commit(removed as u64);
        cx.notify(NotifyFlags::LIST, "lrem", &args[1]);
        if gone {
            cx.notify(NotifyFlags::GENERIC, "del", &args[1]);
        }
    }
    Ok(())
}

/// LTRIM key start stop: keeps that part only.
fn ltrim(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (start, stop) = (integer(&args[2])?, integer(&args[3])?);
    let (db, key, limits) = (cx.db(), cx.key(&args[1]), limits(cx));
    let mut entry = cx.keyspace.write(db, key);
    let trim = |list: &mut Edit<'_, List>| {
        let before = list.len();
        let (first, kept) = span(start, stop, before);
        list.remove_range(first + kept, before - first - kept);
        list.remove_range(0, first);
        list.shrunk(limits);
        before - kept
    };
    let Some(removed) = entry.edit(trim)? else {
        cx.reply.ok();
        return Ok(());
    };
    // The key is touched even when nothing is cut off.
    let gone = entry.commit(removed.max(1) as u64);
    if removed == 0 {
        uncount_one(cx);
    }
    cx.notify(NotifyFlags::LIST, "ltrim", &args[1]);
    if gone {
        cx.notify(NotifyFlags::GENERIC, "del", &args[1]);
    }
    cx.reply.ok();
    Ok(())
}

const LPUSH: CommandRow = CommandRow {
    name: "lpush",
    arity: Arity::AtLeast(3),
    flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::INSERT),
    group: Group::List,
    since: "1.0.0",
    summary: "Adds elements at the front of a list, which is made if need be.",
    complexity: "O(N) in the number of elements added",
    syntax: "key element [element ...]",
    run: Run::OnKeys(lpush),
};

const LINDEX: CommandRow = CommandRow {
    name: "lindex",
    arity: Arity::Exactly(3),
    flags: Flags::READONLY,
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::List,
    since: "1.0.0",
    summary: "Returns the element at an index.",
    complexity: "O(1) near the ends, else O(N/M) in the length N of the list, of which M fit into one node",
    syntax: "key index",
    run: Run::OnKeys(lindex),
};

const LREM: CommandRow = CommandRow {
    name: "lrem",
    arity: Arity::Exactly(4),
    flags: Flags::WRITE,
    traits: &[Trait::ChangesAnyElements],
    keys: Keys::At(1, Access::REMOVE_SOME),
    group: Group::List,
    since: "1.0.0",
    summary: "Removes elements that are equal to one.",
    complexity: "O(N) in the length of the list",
    syntax: "key count element",
    run: Run::OnKeys(lrem),
};

pub const COMMANDS: &[CommandRow] = &[
    LPUSH,
    CommandRow {
        name: "rpush",
        summary: "Adds elements at the end of a list, which is made if need be.",
        run: Run::OnKeys(rpush),
        ..LPUSH
    },
    CommandRow {
        name: "lpushx",
        since: "2.2.0",
        summary: "Adds elements at the front of a list that is there.",
        run: Run::OnKeys(lpushx),
        ..LPUSH
    },
    CommandRow {
        name: "rpushx",
        since: "2.2.0",
        summary: "Adds elements at the end of a list that is there.",
        run: Run::OnKeys(rpushx),
        ..LPUSH
    },
    CommandRow {
        name: "linsert",
        arity: Arity::Exactly(5),
        flags: Flags::WRITE.and(Flags::DENYOOM),
        traits: &[],
        keys: Keys::At(1, Access::INSERT),
        group: Group::List,
        since: "2.2.0",
        summary: "Inserts an element beside another one.",
        complexity: "O(N) in the number of elements in front of the other one",
        syntax: "key <BEFORE | AFTER> pivot element",
        run: Run::OnKeys(linsert),
    },
    CommandRow {
        name: "llen",
        arity: Arity::Exactly(2),
        flags: Flags::READONLY.and(Flags::FAST),
        keys: Keys::At(1, Access::LOOK),
        summary: "Returns the length of a list.",
        complexity: "O(1)",
        syntax: "key",
        run: Run::OnKeys(llen),
        ..LINDEX
    },
    LINDEX,
    CommandRow {
        name: "lrange",
        arity: Arity::Exactly(4),
        summary: "Returns a part of a list.",
        complexity: "O(N) in the number of elements returned, and finding the first one",
        syntax: "key start stop",
        run: Run::OnKeys(lrange),
        ..LINDEX
    },
    CommandRow {
        name: "lset",
        traits: &[],
        flags: Flags::WRITE.and(Flags::DENYOOM),
        keys: Keys::At(1, Access::CHANGE),
        summary: "Replaces the element at an index.",
        complexity: "O(1) near the ends, else O(N/M) in the length N of the list, of which M fit into one node",
        syntax: "key index element",
        run: Run::OnKeys(lset),
        ..LREM
    },
    LREM,
    CommandRow {
        name: "ltrim",
        traits: &[],
        summary: "Removes what is outside of a part of a list.",
        complexity: "O(N) in the number of elements removed",
        syntax: "key start stop",
        run: Run::OnKeys(ltrim),
        ..LREM
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_is_cut_at_the_ends_of_the_list() {
        let cases = [
            (0, -1, 5, (0, 5)),
            (1, 3, 5, (1, 3)),
            (-3, -2, 5, (2, 2)),
            (-100, 1, 5, (0, 2)),
            (3, 100, 5, (3, 2)),
            (3, 2, 5, (0, 0)),
            (5, 9, 5, (0, 0)),
            (0, -6, 5, (0, 0)),
            (0, 0, 0, (0, 0)),
            (i64::MIN, i64::MAX, 5, (0, 5)),
            (i64::MAX, i64::MAX, 5, (0, 0)),
            (i64::MIN, i64::MIN, 5, (0, 0)),
        ];
        for (start, stop, len, expected) in cases {
            assert_eq!(span(start, stop, len), expected, "{start} {stop} {len}");
        }
    }
}
