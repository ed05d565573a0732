//! The reads of ranges of an array. Each handler only reads its arguments; a long read then runs in slices.

use std::rc::Rc;

use super::aggregate::Operation;
use super::grep::Grep;
use super::reads::READS;
use super::{Pace, read_index, read_limit, reply_index};
use crate::base::number::parse_i64;
use crate::base::steps;
use crate::commands::data::elements::{reply_element, reply_element_or_null};
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags};
use crate::keyspace::modules::array::Array;
use crate::resp::{Args, Reply};

/// The most indexes of ARGETRANGE, as in Redis. Each gap in its range is a null in the reply.
const RANGE_MAX: u64 = 1_000_000;
/// A range with fewer indexes is read at once, unless patterns are matched.
const LONG_RANGE_MIN: u64 = 16;

/// What a request asks for. A range has its first and its last index, and is read downwards if the first is higher.
enum Read {
    Range(u64, u64),
    Scan { first: u64, last: u64, limit: u64 },
    Newest { count: u64, is_reversed: bool },
    Aggregate(u64, u64, Operation),
    Grep(Grep),
}

/// ARGETRANGE key start end.
fn get_range(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    run(cx, args, Read::Range(read_index(&args[2])?, read_index(&args[3])?))
}

/// ARSCAN key start end [LIMIT limit]. Replies with a pair of index and value for each element.
fn scan(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let first = read_index(&args[2])?;
    let last = read_index(&args[3])?;
    let limit = match args.len() {
        4 => u64::MAX,
        6 if is_word(&args[4], "LIMIT") => read_limit(&args[5])?,
        6 => return Err(CommandError::Syntax),
        _ => return Err(CommandError::WrongArity("arscan".into())),
    };
    run(cx, args, Read::Scan { first, last, limit })
}

/// ARLASTITEMS key count [REV]. As in Redis, a count below 1 gets an empty reply before any other check.
fn last_items(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let count = parse_i64(&args[2]).ok_or(CommandError::text_static("ERR invalid COUNT"))?;
    if count <= 0 {
        cx.reply.array(0);
        return Ok(());
    }
    let is_reversed = match args.len() {
        3 => false,
        4 if is_word(&args[3], "REV") => true,
        4 => return Err(CommandError::Syntax),
        _ => return Err(CommandError::WrongArity("arlastitems".into())),
    };
    run(cx, args, Read::Newest { count: count.unsigned_abs(), is_reversed })
}

/// AROP key start end operation.
fn aggregate(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    run(cx, args, Read::Aggregate(read_index(&args[2])?, read_index(&args[3])?, Operation::read(args)?))
}

/// ARGREP key start end predicate [predicate ...] [option ...].
fn grep(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    run(cx, args, Read::Grep(Grep::read(args)?))
}

/// Answers a read of the array at `args[1]`. A missing key counts as an array without elements.
fn run(cx: &mut DataContext<'_>, args: &Args<'_>, read: Read) -> CommandResult {
    let may_be_long = read.may_be_long();
    let read = Rc::new(read);
    let own = read.clone();
    let missing = |reply: &mut Reply<'_>| steps::complete(read.answer(&Array::default(), args, reply));
    let answer =
        async move |array: &Array, args: &Args<'_>, reply: &mut Reply<'_>| own.answer(array, args, reply).await;
    cx.read_in_slices(args, 0, missing, |_| may_be_long, answer)
}

impl Read {
    fn may_be_long(&self) -> bool {
        match *self {
            Read::Range(first, last) | Read::Aggregate(first, last, _) => first.abs_diff(last) >= LONG_RANGE_MIN,
            Read::Scan { first, last, limit } => first.abs_diff(last).min(limit) >= LONG_RANGE_MIN,
            Read::Newest { count, .. } => count >= LONG_RANGE_MIN,
            Read::Grep(_) => true,
        }
    }

    async fn answer(&self, array: &Array, args: &Args<'_>, reply: &mut Reply<'_>) -> CommandResult {
        match *self {
            Read::Range(first, last) if first.abs_diff(last) >= RANGE_MAX => {
                return Err(CommandError::formatted(format!("ERR range exceeds maximum of {RANGE_MAX} items")));
            }
            Read::Range(first, last) => write_ranges(array, &[(first, last)], reply).await,
            Read::Scan { first, last, limit } => write_pairs(array, first, last, limit, reply).await,
            Read::Newest { count, is_reversed } => {
                write_ranges(array, &newest_ranges(array, count, is_reversed), reply).await;
            }
            Read::Aggregate(first, last, operation) => operation.answer(array.walk(first, last), args, reply).await,
            Read::Grep(ref grep) => grep.answer(array, args, reply).await,
        }
        Ok(())
    }
}

/// The ranges that hold the newest `count` indexes of a ring, from the oldest on unless `is_reversed`. As in Redis, gaps
/// count among them, and there are never more of them than the array has elements.
fn newest_ranges(array: &Array, count: u64, is_reversed: bool) -> Vec<(u64, u64)> {
    let Some(older_count) = count.min(array.count() as u64).checked_sub(1) else { return Vec::new() };
    let newest = array.newest();
    let mut ranges = vec![(newest, newest.saturating_sub(older_count))];
    if older_count > newest {
        ranges.push((array.length() - 1, array.length() - (older_count - newest)));
    }
    if is_reversed { ranges } else { ranges.into_iter().rev().map(|(high, low)| (low, high)).collect() }
}

/// Replies with one list that has the value, or null, for each index of these ranges.
async fn write_ranges(array: &Array, ranges: &[(u64, u64)], reply: &mut Reply<'_>) {
    let mut pace = Pace::default();
    reply.array(ranges.iter().map(|(first, last)| first.abs_diff(*last) as usize + 1).sum());
    for &(first, last) in ranges {
        let mut elements = array.walk(first, last).peekable();
        for distance in 0..=first.abs_diff(last) {
            let value = elements.next_if(|(index, _)| index.abs_diff(first) == distance).map(|(_, value)| value);
            reply_element_or_null(reply, value);
            pace.spend(Pace::work_of(value)).await;
        }
    }
}

/// Replies with the index and the value of up to `limit` elements.
async fn write_pairs(array: &Array, first: u64, last: u64, limit: u64, reply: &mut Reply<'_>) {
    let mut pace = Pace::default();
    let list = reply.begin_array();
    let mut count = 0;
    for (_, (index, value)) in (0..limit).zip(array.walk(first, last)) {
        reply.array(2);
        reply_index(reply, index);
        reply_element(reply, value);
        count += 1;
        pace.spend(Pace::ELEMENT + Pace::work_of(Some(value))).await;
    }
    reply.finish(list, count);
}

const RANGE: CommandRow = CommandRow {
    name: "argetrange",
    arity: Arity::Exactly(4),
    flags: Flags::READONLY.and(Flags::SLICED),
    summary: "Returns the element, or null, for each index in a range of an array.",
    complexity: "O(N) in the length of the range",
    syntax: "key start end",
    run: Run::OnKeys(get_range),
    ..READS
};

const VISITS: CommandRow = CommandRow { complexity: "O(N) in the number of elements in the range", ..RANGE };

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    RANGE,
    CommandRow {
        name: "arlastitems",
        arity: Arity::AtLeast(3),
        summary: "Returns the elements before the cursor of an array.",
        complexity: "O(N) in the count",
        syntax: "key count [REV]",
        run: Run::OnKeys(last_items),
        ..RANGE
    },
    CommandRow {
        name: "arscan",
        arity: Arity::AtLeast(4),
        summary: "Returns the elements in a range of an array, with their indexes.",
        syntax: "key start end [LIMIT limit]",
        run: Run::OnKeys(scan),
        ..VISITS
    },
    CommandRow {
        name: "arop",
        arity: Arity::AtLeast(5),
        summary: "Aggregates the elements in a range of an array.",
        syntax: "key start end <SUM | MIN | MAX | AND | OR | XOR | MATCH value | USED>",
        run: Run::OnKeys(aggregate),
        ..VISITS
    },
    CommandRow {
        name: "argrep",
        arity: Arity::AtLeast(6),
        summary: "Finds the elements in a range of an array that match texts or patterns.",
        syntax: "key start end <EXACT string | MATCH string | GLOB pattern | RE pattern> [AND | OR] [LIMIT limit] \
                 [WITHVALUES] [NOCASE]",
        run: Run::OnKeys(grep),
        ..VISITS
    },
];
