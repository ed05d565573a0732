//! The `TOPK.` commands.

use super::{READS, SLOW_WRITE, WRITES, create, edit, error, existing, is_taken, reply_contained, wrong_arity};
use crate::base::number::{parse_f64, parse_i64};
use crate::config::NotifyFlags;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags};
use crate::keyspace::modules::top_k::{DEPTH_MAX, LEADERS_MAX, Shape, TopK};
use crate::resp::{Args, Reply};

const MISSING: CommandError = error("TopK: key does not exist");
const INCREMENT_MAX: u32 = 100_000;
/// The spaces are those of Redis.
const INVALID_INCREMENT: CommandError = error(
    "TopK: increment must be an integer greater or equal to 0                            and smaller or equal to 100,000",
);
/// TOPK.LIST of a sketch with a larger `k` may run in slices.
const LISTED_AT_ONCE_MAX: u32 = 1000;
const SLOW_READ: Flags = Flags::READONLY.and(Flags::MODULE);

/// The integer from 0 to `max` that a word stands for.
fn up_to(max: u32, word: &[u8]) -> Option<u32> {
    u32::try_from(parse_i64(word)?).ok().filter(|number| *number <= max)
}

fn shape(cx: &DataContext<'_>, args: &Args<'_>) -> Result<Shape, CommandError> {
    let positive = |at: usize, max, invalid| up_to(max, &args[at]).filter(|number| *number > 0).ok_or(error(invalid));
    let limit = |of_clients| if cx.has_size_limits() { of_clients } else { u32::MAX };
    let k = positive(2, limit(LEADERS_MAX), "TopK: invalid k")?;
    if args.len() == 3 {
        return Ok(Shape { k, width: 8, depth: 7, decay: 0.9 });
    }
    let width = positive(3, u32::MAX, "TopK: invalid width")?;
    let depth = positive(4, limit(DEPTH_MAX), "TopK: invalid depth")?;
    let decay = parse_f64(&args[5]).filter(|decay| *decay > 0.0 && *decay <= 1.0);
    Ok(Shape { k, width, depth, decay: decay.ok_or(error("TopK: invalid decay value. must be '<= 1' & '> 0'"))? })
}

/// TOPK.RESERVE key topk [width depth decay].
fn reserve(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if !matches!(args.len(), 3 | 6) {
        return Err(wrong_arity(args));
    }
    if is_taken::<TopK>(cx, args) != Ok(false) {
        return Err(error("TopK: key already exists"));
    }
    let shape = shape(cx, args)?;
    create(cx, args, |has_room| TopK::new(shape, has_room))
        .map_err(|_| error("TopK: Insufficient memory to create topk data structure"))?;
    cx.notify(NotifyFlags::MODULE, "topk.reserve", &args[1]);
    cx.reply.ok();
    Ok(())
}

/// Counts items, and replies for each with the item that it has pushed out of the list. A missing key is reported before
/// an error in `amounts`.
fn count_items(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    event: &'static str,
    amounts: Result<Vec<(&[u8], u32)>, CommandError>,
) -> CommandResult {
    let expelled = edit(cx, args, event, |sketch: &mut TopK, _| {
        let expelled =
            amounts.map(|all| Vec::from_iter(all.into_iter().map(|(item, amount)| sketch.add(item, amount))));
        let is_changed = expelled.is_ok();
        (expelled, is_changed)
    });
    let expelled = expelled?.ok_or(MISSING)??;
    cx.reply.array(expelled.len());
    for item in expelled {
        match item {
            Some(item) => cx.reply.bulk(&item),
            None => cx.reply.null(),
        }
    }
    Ok(())
}

/// TOPK.ADD key item [item ...].
fn add(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    count_items(cx, args, "topk.add", Ok(args.iter().skip(2).map(|item| (item, 1)).collect()))
}

/// TOPK.INCRBY key item increment [item increment ...].
fn increment(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if !args.len().is_multiple_of(2) {
        return Err(wrong_arity(args));
    }
    let pair = |at: usize| Ok((&args[at], up_to(INCREMENT_MAX, &args[at + 1]).ok_or(INVALID_INCREMENT)?));
    count_items(cx, args, "topk.incrby", (2..args.len()).step_by(2).map(pair).collect())
}

/// TOPK.QUERY key item [item ...].
fn query(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (sketch, reply) = existing::<TopK>(cx, args, MISSING)?;
    reply_contained(reply, args, true, |item| sketch.contains(item))
}

/// TOPK.COUNT key item [item ...].
fn count(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (sketch, reply) = existing::<TopK>(cx, args, MISSING)?;
    reply.array(args.len() - 2);
    args.iter().skip(2).for_each(|item| reply.integer(sketch.count(item).into()));
    Ok(())
}

/// TOPK.LIST key [WITHCOUNT]. Redis takes any beginning of that word.
fn list(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let is_option = |word: &[u8]| b"WITHCOUNT".get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word));
    if args.len() > 3 {
        return Err(wrong_arity(args));
    }
    if !args.get(2).is_none_or(is_option) {
        return Err(error("WITHCOUNT keyword expected"));
    }
    cx.read_in_slices(args, 0, |_| Err(MISSING), |sketch: &TopK| sketch.shape().k > LISTED_AT_ONCE_MAX, write_list)
}

async fn write_list(sketch: &TopK, args: &Args<'_>, reply: &mut Reply<'_>) -> CommandResult {
    let has_counts = args.len() == 3;
    reply.array(sketch.leaders_count() * (1 + usize::from(has_counts)));
    let mut write = |item: &[u8], count: u32| {
        reply.bulk(item);
        if has_counts {
            reply.integer(count.into());
        }
    };
    sketch.list(&mut write).await;
    Ok(())
}

/// TOPK.INFO key.
fn info(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (sketch, reply) = existing::<TopK>(cx, args, MISSING)?;
    let Shape { k, width, depth, decay } = sketch.shape();
    reply.map(4);
    for (name, number) in [("k", k), ("width", width), ("depth", depth)] {
        reply.simple(name);
        reply.integer(number.into());
    }
    reply.simple("decay");
    reply.double(decay);
    Ok(())
}

const READS_ITEMS: CommandRow = CommandRow {
    arity: Arity::AtLeast(3),
    flags: SLOW_READ,
    since: "2.0.0",
    complexity: "O(K + D) for each item, with K listed items and the depth D",
    syntax: "key item [item ...]",
    ..READS
};

const WRITES_ITEMS: CommandRow = CommandRow { flags: SLOW_WRITE, keys: WRITES.keys, ..READS_ITEMS };

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "topk.reserve",
        arity: Arity::AtLeast(3),
        since: "2.0.0",
        summary: "Creates a top-k sketch.",
        syntax: "key topk [width depth decay]",
        run: Run::OnKeys(reserve),
        ..WRITES
    },
    CommandRow { name: "topk.add", summary: "Counts items in a top-k sketch.", run: Run::OnKeys(add), ..WRITES_ITEMS },
    CommandRow {
        name: "topk.incrby",
        arity: Arity::AtLeast(4),
        summary: "Increases the counts of items in a top-k sketch.",
        syntax: "key item increment [item increment ...]",
        run: Run::OnKeys(increment),
        ..WRITES_ITEMS
    },
    CommandRow {
        name: "topk.query",
        summary: "Tells whether items are among the most frequent ones of a top-k sketch.",
        run: Run::OnKeys(query),
        ..READS_ITEMS
    },
    CommandRow {
        name: "topk.count",
        summary: "Returns the counts of items in a top-k sketch.",
        run: Run::OnKeys(count),
        ..READS_ITEMS
    },
    CommandRow {
        name: "topk.list",
        arity: Arity::AtLeast(2),
        flags: SLOW_READ.and(Flags::SLICED),
        summary: "Returns the most frequent items of a top-k sketch.",
        complexity: "O(K log K) for K listed items",
        syntax: "key [WITHCOUNT]",
        run: Run::OnKeys(list),
        ..READS_ITEMS
    },
    CommandRow {
        name: "topk.info",
        arity: Arity::Exactly(2),
        since: "2.0.0",
        summary: "Returns the options of a top-k sketch.",
        syntax: "key",
        run: Run::OnKeys(info),
        ..READS
    },
];
