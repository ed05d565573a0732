//! The reads of arrays whose work is bounded by the size of their request.

use super::{read_index, reply_index};
use crate::commands::data::elements::reply_element_or_null;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::modules::array::{Array, INDEX_MAX};
use crate::resp::{Args, Reply};

/// What ARINFO reports as `slice-size`: Redis's default, which clients expect. A page covers no fixed range of indexes.
const REDIS_SLICE_SIZE: u64 = 4096;
/// How many fields FULL adds to ARINFO.
const FULL_FIELDS_COUNT: usize = 5;

/// ARGET key index.
fn get(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let array = cx.keyspace.read_as::<Array>(cx.db(), cx.key(&args[1]))?;
    let index = read_index(&args[2])?;
    reply_element_or_null(&mut cx.reply, array.and_then(|array| array.get(index)));
    Ok(())
}

/// ARMGET key index [index ...].
fn get_many(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let array = cx.keyspace.read_as::<Array>(cx.db(), cx.key(&args[1]))?;
    let indexes = args.iter().skip(2).map(read_index).collect::<Result<Vec<_>, _>>()?;
    cx.reply.array(indexes.len());
    for index in indexes {
        reply_element_or_null(&mut cx.reply, array.and_then(|array| array.get(index)));
    }
    Ok(())
}

/// ARLEN key.
fn length(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let array = cx.keyspace.read_as::<Array>(cx.db(), cx.key(&args[1]))?;
    reply_index(&mut cx.reply, array.map_or(0, Array::length));
    Ok(())
}

/// ARCOUNT key.
fn count(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let array = cx.keyspace.read_as::<Array>(cx.db(), cx.key(&args[1]))?;
    cx.reply.integer(array.map_or(0, Array::count) as i64);
    Ok(())
}

/// ARNEXT key. Replies null if the cursor is exhausted.
fn next(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    match cx.keyspace.read_as::<Array>(cx.db(), cx.key(&args[1]))?.map_or(0, |array| array.cursor) {
        cursor @ ..=INDEX_MAX => reply_index(&mut cx.reply, cursor),
        _ => cx.reply.null(),
    }
    Ok(())
}

/// ARINFO key [FULL]. The slices are the array's pages, and the directory is their list, which has one level.
fn info(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let is_full = args.len() == 3 && is_word(&args[2], "FULL");
    if args.len() > 2 && !is_full {
        return Err(CommandError::Syntax);
    }
    let array = cx.keyspace.read_as::<Array>(cx.db(), cx.key(&args[1]))?.ok_or(CommandError::NoSuchKey)?;
    let pages_count = array.pages().len() as u64;
    let fields = [
        ("count", array.count() as u64),
        ("len", array.length()),
        ("next-insert-index", if array.cursor <= INDEX_MAX { array.cursor } else { 0 }),
        ("slices", pages_count),
        ("directory-size", pages_count),
        ("super-dir-entries", 0),
        ("slice-size", REDIS_SLICE_SIZE),
    ];
    cx.reply.map(fields.len() + if is_full { FULL_FIELDS_COUNT } else { 0 });
    for (name, number) in fields {
        cx.reply.bulk(name.as_bytes());
        reply_index(&mut cx.reply, number);
    }
    if is_full {
        write_page_statistics(array, &mut cx.reply);
    }
    Ok(())
}

/// Writes the fields of FULL. A page is dense if it has no gaps, so a dense page is always filled.
fn write_page_statistics(array: &Array, reply: &mut Reply<'_>) {
    let dense = array.pages().filter(|page| !page.has_gaps);
    let (dense_count, dense_elements) =
        dense.fold((0, 0), |(pages, elements), page| (pages + 1, elements + page.count));
    let sparse_count = array.pages().len() - dense_count;
    for (name, count) in [("dense-slices", dense_count), ("sparse-slices", sparse_count)] {
        reply.bulk(name.as_bytes());
        reply.integer(count as i64);
    }
    for (name, sum, count) in [
        ("avg-dense-size", dense_elements, dense_count),
        ("avg-dense-fill", dense_count, dense_count),
        ("avg-sparse-size", array.count() - dense_elements, sparse_count),
    ] {
        reply.bulk(name.as_bytes());
        reply.double(sum as f64 / count.max(1) as f64);
    }
}

pub(super) const READS: CommandRow = CommandRow {
    name: "arlen",
    arity: Arity::Exactly(2),
    flags: Flags::READONLY.and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::Array,
    since: "8.8.0",
    summary: "Returns the highest index of an array plus one.",
    complexity: "O(1)",
    syntax: "key",
    run: Run::OnKeys(length),
};

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    READS,
    CommandRow {
        name: "arcount",
        summary: "Returns the number of elements of an array.",
        run: Run::OnKeys(count),
        ..READS
    },
    CommandRow {
        name: "arnext",
        summary: "Returns the index at which ARINSERT writes next.",
        run: Run::OnKeys(next),
        ..READS
    },
    CommandRow {
        name: "arget",
        arity: Arity::Exactly(3),
        summary: "Returns the element at an index of an array.",
        complexity: "O(log N)",
        syntax: "key index",
        run: Run::OnKeys(get),
        ..READS
    },
    CommandRow {
        name: "armget",
        arity: Arity::AtLeast(3),
        summary: "Returns the elements at several indexes of an array.",
        complexity: "O(log N) for each index",
        syntax: "key index [index ...]",
        run: Run::OnKeys(get_many),
        ..READS
    },
    CommandRow {
        name: "arinfo",
        arity: Arity::AtLeast(2),
        flags: Flags::READONLY,
        summary: "Describes an array and its layout in memory.",
        complexity: "O(1), or with FULL O(N) in the number of slices",
        syntax: "key [FULL]",
        run: Run::OnKeys(info),
        ..READS
    },
];
