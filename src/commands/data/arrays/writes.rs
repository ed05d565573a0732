//! The commands that change arrays. Each checks all of its arguments before it changes anything.

use std::ops::RangeInclusive;

use super::reads::READS;
use super::{INVALID_INDEX, read_index, reply_index};
use crate::base::number::{parse_i64, parse_unsigned};
use crate::config::NotifyFlags;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Keys};
use crate::keyspace::listpack::Element;
use crate::keyspace::modules::array::Array;
use crate::resp::Args;

/// ARSET key index value [value ...]. Replies how many of the indexes were empty.
fn set(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let first = read_index(&args[2])?;
    let values_count = args.len() - 3;
    let end = first.checked_add(values_count as u64).ok_or(CommandError::text_static("ERR array index overflow"))?;
    store(cx, args, "arset", values_count, &mut |array| {
        let values = (first..end).zip(args.iter().skip(3));
        values.map(|(index, value)| u64::from(array.set(index, Element::Bytes(value)))).sum()
    })
}

/// ARMSET key index value [index value ...]. Replies how many of the indexes were empty.
fn set_many(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if !args.len().is_multiple_of(2) {
        return Err(CommandError::WrongArity("armset".into()));
    }
    let indexes = args.iter().skip(2).step_by(2).map(read_index).collect::<Result<Vec<_>, _>>()?;
    store(cx, args, "armset", indexes.len(), &mut |array| {
        let values = indexes.iter().zip(args.iter().skip(3).step_by(2));
        values.map(|(index, value)| u64::from(array.set(*index, Element::Bytes(value)))).sum()
    })
}

/// ARINSERT key value [value ...]. Writes at the cursor, and replies with the last index.
fn insert(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let values_count = args.len() - 2;
    let mut entry = cx.keyspace.write(cx.db(), cx.key(&args[1]));
    let first = entry.collection::<Array>()?.map_or(0, |array| array.cursor);
    let end = first.checked_add(values_count as u64).ok_or(CommandError::text_static("ERR insert index overflow"))?;
    let array = entry.collection_or_new::<Array>()?;
    (first..end).zip(args.iter().skip(2)).for_each(|(index, value)| _ = array.set(index, Element::Bytes(value)));
    array.cursor = end;
    entry.commit(values_count as u64);
    cx.notify(NotifyFlags::ARRAY, "arinsert", &args[1]);
    reply_index(&mut cx.reply, end - 1);
    Ok(())
}

/// ARRING key size value [value ...]. Writes at the cursor modulo `size`, and replies with the last index.
fn ring(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let size = match parse_i64(&args[2]) {
        Some(size @ 1..) => size.unsigned_abs(),
        Some(_) => return Err(CommandError::text_static("ERR size must be positive")),
        None => return Err(CommandError::text_static("ERR invalid size")),
    };
    store(cx, args, "arring", args.len() - 3, &mut |array| {
        array.fit_ring(size);
        for value in args.iter().skip(3) {
            let index = array.cursor % size;
            array.set(index, Element::Bytes(value));
            array.cursor = index + 1;
        }
        array.cursor - 1
    })
}

/// Lets `write` store values in the array at `args[1]`, which is created if it is missing. Replies with what it returns.
fn store(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    event: &'static str,
    values_count: usize,
    write: &mut dyn FnMut(&mut Array) -> u64,
) -> CommandResult {
    let mut entry = cx.keyspace.write(cx.db(), cx.key(&args[1]));
    let answer = write(entry.collection_or_new()?);
    entry.commit(values_count as u64);
    cx.notify(NotifyFlags::ARRAY, event, &args[1]);
    reply_index(&mut cx.reply, answer);
    Ok(())
}

/// ARSEEK key index. The index may be one above the highest, which exhausts the cursor. Replies 0 if there is no key.
fn seek(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let cursor = parse_unsigned(&args[2]).ok_or(INVALID_INDEX)?;
    let mut entry = cx.keyspace.write(cx.db(), cx.key(&args[1]));
    let exists = entry.collection_mut::<Array>()?.map(|array| array.cursor = cursor).is_some();
    if exists {
        entry.commit(1);
        cx.notify(NotifyFlags::ARRAY, "arseek", &args[1]);
    }
    cx.reply.integer(exists.into());
    Ok(())
}

/// ARDEL key index [index ...].
fn remove(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let ranges = args.iter().skip(2).map(|word| read_index(word).map(|index| index..=index));
    remove_all(cx, &args[1], "ardel", ranges.collect::<Result<_, _>>()?)
}

/// ARDELRANGE key start end [start end ...]. The ends of a range may come in either order.
fn remove_ranges(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if !args.len().is_multiple_of(2) {
        return Err(CommandError::WrongArity("ardelrange".into()));
    }
    let indexes = args.iter().skip(2).map(read_index).collect::<Result<Vec<_>, _>>()?;
    let ranges = indexes.as_chunks().0.iter().map(|&[one, other]| one.min(other)..=one.max(other));
    remove_all(cx, &args[1], "ardelrange", ranges.collect())
}

/// Removes the elements in these ranges, and replies with their number. The key goes with its last element.
fn remove_all(
    cx: &mut DataContext<'_>,
    key: &[u8],
    event: &'static str,
    ranges: Vec<RangeInclusive<u64>>,
) -> CommandResult {
    let mut entry = cx.keyspace.write(cx.db(), cx.key(key));
    let array = entry.collection_mut::<Array>()?;
    let count: usize = array.map_or(0, |array| ranges.into_iter().map(|range| array.remove(range)).sum());
    let is_gone = entry.commit(count as u64);
    if count > 0 {
        cx.notify(NotifyFlags::ARRAY, event, key);
    }
    if is_gone {
        cx.notify(NotifyFlags::GENERIC, "del", key);
        // A slot move must see that the key and its expiry are gone.
        cx.journal_as_removal(key, false);
    }
    cx.reply.integer(count as i64);
    Ok(())
}

const STORES: CommandRow = CommandRow {
    name: "arset",
    arity: Arity::AtLeast(4),
    flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
    keys: Keys::At(1, Access::CHANGE),
    summary: "Sets elements at consecutive indexes of an array.",
    complexity: "O(log N) for each value",
    syntax: "key index value [value ...]",
    run: Run::OnKeys(set),
    ..READS
};

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    STORES,
    CommandRow {
        name: "armset",
        summary: "Sets elements at several indexes of an array.",
        syntax: "key index value [index value ...]",
        run: Run::OnKeys(set_many),
        ..STORES
    },
    CommandRow {
        name: "arinsert",
        arity: Arity::AtLeast(3),
        summary: "Sets elements at the cursor of an array, and advances it.",
        syntax: "key value [value ...]",
        run: Run::OnKeys(insert),
        ..STORES
    },
    CommandRow {
        name: "arring",
        flags: Flags::WRITE.and(Flags::DENYOOM),
        summary: "Adds elements to an array that serves as a ring buffer.",
        complexity: "O(log N) for each value, and O(N) if the size changes",
        syntax: "key size value [value ...]",
        run: Run::OnKeys(ring),
        ..STORES
    },
    CommandRow {
        name: "arseek",
        arity: Arity::Exactly(3),
        flags: Flags::WRITE.and(Flags::FAST),
        summary: "Sets the cursor of an array.",
        complexity: "O(1)",
        syntax: "key index",
        run: Run::OnKeys(seek),
        ..STORES
    },
    CommandRow {
        name: "ardel",
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.and(Flags::FAST),
        keys: Keys::At(1, Access::REMOVE_SOME),
        summary: "Removes the elements at several indexes of an array.",
        complexity: "O(log N) for each index",
        syntax: "key index [index ...]",
        run: Run::OnKeys(remove),
        ..STORES
    },
    CommandRow {
        name: "ardelrange",
        flags: Flags::WRITE,
        keys: Keys::At(1, Access::REMOVE_SOME),
        summary: "Removes the elements in ranges of an array.",
        complexity: "O(N) in the number of slices in the ranges",
        syntax: "key start end [start end ...]",
        run: Run::OnKeys(remove_ranges),
        ..STORES
    },
];
