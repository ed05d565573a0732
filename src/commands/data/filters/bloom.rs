//! The `BF.` commands.

use super::{
    EXISTS, NO_MEMORY, NOT_FOUND, READS, SLOW_WRITE, WRITES, check_replayed, chunk_offset, create, edit, error,
    existing, if_any, integer_at, is_taken, journal, next_chunk, position, reply_contained, reply_count, reply_facts,
    wrong_arity,
};
use crate::base::number::{parse_f64, parse_i64};
use crate::config::{Config, NotifyFlags};
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags};
use crate::keyspace::modules::bloom::{BloomFilter, Layer, Shape};
use crate::keyspace::modules::{ChunkError, Dumped, FilterError};
use crate::resp::{Args, RespVersion};

const BAD_DATA: CommandError = error("ERR received bad data");

fn configured_shape(config: &Config) -> Shape {
    let expansion = Some(config.bf_expansion_factor).filter(|factor| *factor > 0);
    Shape { error_rate: config.bf_error_rate, capacity: config.bf_initial_size, expansion }
}

fn is_rate(number: f64) -> bool {
    number > 0.0 && number < 1.0
}

/// Creates a filter, and records that with all of its shape.
fn create_filter(cx: &mut DataContext<'_>, args: &Args<'_>, shape: Shape) -> CommandResult {
    create(cx, args, |has_room| BloomFilter::new(shape, has_room)).map_err(|_| NO_MEMORY)?;
    cx.notify(NotifyFlags::MODULE, "bf.reserve", &args[1]);
    if cx.journals() {
        let growth = shape.expansion.map_or_else(|| "NONSCALING".to_owned(), |factor| format!("EXPANSION {factor}"));
        let words = format!("{:e} {} {growth}", shape.error_rate, shape.capacity);
        journal(cx, b"BF.RESERVE", &args[1], words.split(' ').map(str::as_bytes));
    }
    Ok(())
}

/// BF.RESERVE key error_rate capacity [EXPANSION expansion] [NONSCALING]. An expansion of 0 means NONSCALING, as in Redis 8.
fn reserve(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if args.len() > 7 {
        return Err(wrong_arity(args));
    }
    let error_rate = parse_f64(&args[2]).ok_or(error("ERR bad error rate"))?;
    if !is_rate(error_rate) {
        return Err(error("ERR (0 < error rate range < 1) "));
    }
    let capacity = u64::try_from(integer_at(args, 3, "ERR bad capacity")?).ok().filter(|capacity| *capacity > 0);
    let capacity = capacity.ok_or(error("ERR (capacity should be larger than 0)"))?;
    let expansion = match (position(args, 4, "EXPANSION"), position(args, 4, "NONSCALING")) {
        (None, None) => configured_shape(cx.config).expansion,
        (None, Some(_)) => None,
        (Some(_), Some(_)) => return Err(error("Nonscaling filters cannot expand")),
        (Some(at), None) if at + 1 == args.len() => return Err(error("ERR no expansion")),
        (Some(at), None) => {
            let factor = u32::try_from(integer_at(args, at + 1, "ERR bad expansion")?);
            Some(factor.map_err(|_| error("ERR expansion should be greater or equal to 1"))?)
                .filter(|factor| *factor > 0)
        }
    };
    if is_taken::<BloomFilter>(cx, args)? {
        return Err(EXISTS);
    }
    create_filter(cx, args, Shape { error_rate, capacity, expansion })?;
    cx.reply.ok();
    Ok(())
}

fn refusal(error: FilterError) -> CommandError {
    match error {
        FilterError::NoMemory => CommandError::OutOfMemory,
        FilterError::Full | FilterError::Invalid => CommandError::text_static("ERR non scaling filter is full"),
    }
}

/// BF.ADD key item.
fn add(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let add_item = |cx: &mut DataContext<'_>| {
        edit(cx, args, "bf.add", |filter: &mut BloomFilter, has_room| {
            let result = filter.add(&args[2], has_room);
            (result, result == Ok(true))
        })
    };
    let mut result = add_item(cx)?;
    if result.is_none() {
        create_filter(cx, args, configured_shape(cx.config))?;
        result = add_item(cx)?;
        journal(cx, b"BF.ADD", &args[1], [&args[2]]);
    }
    match result.ok_or(NOT_FOUND)? {
        // Redis passes the command on although it has refused the item too.
        Err(FilterError::Full) if !cx.has_size_limits() => cx.reply.boolean(false),
        result => cx.reply.boolean(result.map_err(refusal)?),
    }
    Ok(())
}

/// Adds the items from the argument `first` on, up to one that the filter refuses. With a `shape`, the filter is created
/// if it is missing.
fn add_all(cx: &mut DataContext<'_>, args: &Args<'_>, first: usize, shape: Option<Shape>) -> CommandResult {
    if !is_taken::<BloomFilter>(cx, args)? {
        create_filter(cx, args, shape.ok_or(NOT_FOUND)?)?;
    }
    let mut added = Vec::new();
    let outcome = edit(cx, args, "bf.add", |filter: &mut BloomFilter, has_room| {
        let outcome =
            args.iter().skip(first).try_for_each(|item| filter.add(item, has_room).map(|is_new| added.push(is_new)));
        (outcome, added.contains(&true))
    })?;
    if added.contains(&true) {
        journal(cx, b"BF.MADD", &args[1], args.iter().skip(first).take(added.len()));
    }
    let refused = outcome.and_then(Result::err);
    check_replayed(cx, refused)?;
    let refused = refused.map(refusal);
    cx.reply.array(added.len() + usize::from(refused.is_some()));
    added.into_iter().for_each(|is_new| cx.reply.boolean(is_new));
    refused.into_iter().for_each(|error| cx.reply.error(error.line()));
    Ok(())
}

/// BF.INSERT key [CAPACITY capacity] [ERROR error] [EXPANSION expansion] [NOCREATE] [NONSCALING] ITEMS item [item ...].
fn insert(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    const BAD_ARGUMENT: CommandError = error("Bad argument received");
    let (mut shape, mut creates, mut scales, mut at) = (configured_shape(cx.config), true, true, 2);
    loop {
        // Redis looks only at the first letters, and a primary passes the words on as they are.
        match args.get(at).ok_or_else(|| wrong_arity(args))?.to_ascii_uppercase()[..] {
            [b'I', ..] => break,
            [b'N', b'O', b'C', ..] => creates = false,
            [b'N', ..] => scales = false,
            [b'C', ..] => {
                at += 1;
                shape.capacity = u64::try_from(integer_at(args, at, "Bad capacity")?).map_err(|_| BAD_ARGUMENT)?;
            }
            [b'E', b'R', ..] => {
                at += 1;
                shape.error_rate =
                    parse_f64(args.get(at).ok_or_else(|| wrong_arity(args))?).ok_or(error("Bad error rate"))?;
            }
            [b'E', ..] => {
                at += 1;
                let factor = u32::try_from(integer_at(args, at, "Bad expansion")?).map_err(|_| BAD_ARGUMENT)?;
                shape.expansion = Some(factor).filter(|factor| *factor > 0);
            }
            _ => return Err(error("Unknown argument received")),
        }
        at += 1;
    }
    if at + 1 == args.len() {
        return Err(wrong_arity(args));
    }
    if shape.capacity == 0 || !is_rate(shape.error_rate) {
        return Err(BAD_ARGUMENT);
    }
    shape.expansion = shape.expansion.filter(|_| scales);
    add_all(cx, args, at + 1, creates.then_some(shape))
}

fn exists(cx: &mut DataContext<'_>, args: &Args<'_>, is_list: bool) -> CommandResult {
    let (filter, reply) = if_any::<BloomFilter>(cx, args);
    reply_contained(reply, args, is_list, |item| filter.is_some_and(|filter| filter.contains(item)))
}

/// BF.CARD key.
fn cardinality(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let count = cx.keyspace.read_as(db, key)?.map_or(0, BloomFilter::items_count);
    reply_count(&mut cx.reply, Some(count));
    Ok(())
}

/// BF.INFO key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION].
fn info(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    /// What Redis counts for the filter and for each layer, beside the bitmaps.
    const FILTER_BYTES: usize = 32;
    const LAYER_BYTES: usize = 64;
    const OPTIONS: [&str; 5] = ["CAPACITY", "SIZE", "FILTERS", "ITEMS", "EXPANSION"];
    if args.len() > 3 {
        return Err(wrong_arity(args));
    }
    let (filter, reply) = existing::<BloomFilter>(cx, args, NOT_FOUND)?;
    let layers = filter.layers();
    let facts = [
        ("Capacity", Some(layers.iter().fold(0, |sum: u64, layer| sum.saturating_add(layer.capacity)))),
        ("Size", Some((FILTER_BYTES + layers.iter().map(|layer| LAYER_BYTES + layer.bytes()).sum::<usize>()) as u64)),
        ("Number of filters", Some(layers.len() as u64)),
        ("Number of items inserted", Some(filter.items_count())),
        ("Expansion rate", filter.expansion().map(u64::from)),
    ];
    let Some(option) = args.get(2) else { return reply_facts(reply, &facts) };
    let at = OPTIONS.iter().position(|name| is_word(option, name)).ok_or(error("Invalid information value"))?;
    if reply.version() == RespVersion::V3 {
        return reply_facts(reply, &facts[at..=at]);
    }
    reply.array(1);
    reply_count(reply, facts[at].1);
    Ok(())
}

/// BF.DEBUG key.
fn debug(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (filter, reply) = existing::<BloomFilter>(cx, args, NOT_FOUND)?;
    reply.array(1 + filter.layers().len());
    reply.bulk(format!("size:{}", filter.items_count()).as_bytes());
    for layer @ Layer { bits_count, hashes_count, capacity, items_count, .. } in filter.layers() {
        let (bytes, ratio) = (layer.bytes(), six_digits(layer.error_rate));
        let sizes = format!("bytes:{bytes} bits:{bits_count} hashes:{hashes_count} hashwidth:64");
        reply.bulk(format!("{sizes} capacity:{capacity} size:{items_count} ratio:{ratio}").as_bytes());
    }
    Ok(())
}

/// A number between 0 and 1 as C's `%g` prints it.
fn six_digits(number: f64) -> String {
    let rounded: f64 = format!("{number:.5e}").parse().unwrap_or(number);
    match format!("{rounded:e}").split_once("e-") {
        Some((digits, exponent)) if rounded < 1e-4 => format!("{digits}e-{exponent:0>2}"),
        _ => rounded.to_string(),
    }
}

/// BF.SCANDUMP key iterator.
fn scan_dump(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (filter, reply) = existing::<BloomFilter>(cx, args, NOT_FOUND)?;
    let iterator = parse_i64(&args[2]).ok_or(error("Second argument must be numeric"))?;
    let (next, chunk) = next_chunk(filter, iterator).unwrap_or_default();
    reply.array(2);
    reply.integer(next);
    reply.bulk_owned(chunk);
    Ok(())
}

/// BF.LOADCHUNK key iterator data.
fn load_chunk(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    const NO_LINK: CommandError = error("ERR invalid offset - no link found");
    let (iterator, chunk) = (integer_at(args, 2, "ERR Second argument must be numeric")?, &args[3]);
    if iterator == 1 && !is_taken::<BloomFilter>(cx, args)? {
        let made = create(cx, args, |has_room| BloomFilter::from_header(chunk, has_room));
        made.map_err(|error| if error == FilterError::NoMemory { NO_MEMORY } else { BAD_DATA })?;
        cx.notify(NotifyFlags::MODULE, "bf.loadchunk", &args[1]);
    } else {
        let loaded = edit(cx, args, "bf.loadchunk", |filter: &mut BloomFilter, _| {
            let result = match chunk_offset(iterator, chunk).map(|offset| filter.set_chunk(offset, chunk)) {
                Some(Ok(())) => Ok(()),
                Some(Err(ChunkError::Length)) => Err(error("ERR invalid chunk - Too big for current filter")),
                None if iterator <= 0 || iterator < chunk.len() as i64 => Err(BAD_DATA),
                Some(Err(ChunkError::Offset)) | None => Err(NO_LINK),
            };
            let is_changed = result.is_ok();
            (result, is_changed)
        });
        loaded?.ok_or(NOT_FOUND)??;
    }
    cx.reply.ok();
    Ok(())
}

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "bf.reserve",
        arity: Arity::AtLeast(4),
        summary: "Creates an empty Bloom filter.",
        syntax: "key error_rate capacity [EXPANSION expansion] [NONSCALING]",
        run: Run::OnKeys(reserve),
        ..WRITES
    },
    CommandRow {
        name: "bf.add",
        summary: "Adds an item to a Bloom filter, which is created if it is missing.",
        complexity: "O(K) in the number of hashes",
        run: Run::OnKeys(add),
        ..WRITES
    },
    CommandRow {
        name: "bf.madd",
        arity: Arity::AtLeast(3),
        summary: "Adds items to a Bloom filter, which is created if it is missing.",
        complexity: "O(K) for each item",
        syntax: "key item [item ...]",
        run: Run::OnKeys(|cx, args| add_all(cx, args, 2, Some(configured_shape(cx.config)))),
        ..WRITES
    },
    CommandRow {
        name: "bf.insert",
        arity: Arity::AtLeast(4),
        summary: "Adds items to a Bloom filter, and gives the shape of a new one.",
        complexity: "O(K) for each item",
        syntax: "key [CAPACITY capacity] [ERROR error] [EXPANSION expansion] [NOCREATE] [NONSCALING] ITEMS item [item ...]",
        run: Run::OnKeys(insert),
        ..WRITES
    },
    CommandRow {
        name: "bf.exists",
        summary: "Tells whether a Bloom filter may have an item.",
        complexity: "O(K) in the number of hashes",
        run: Run::OnKeys(|cx, args| exists(cx, args, false)),
        ..READS
    },
    CommandRow {
        name: "bf.mexists",
        arity: Arity::AtLeast(3),
        summary: "Tells for each item whether a Bloom filter may have it.",
        complexity: "O(K) for each item",
        syntax: "key item [item ...]",
        run: Run::OnKeys(|cx, args| exists(cx, args, true)),
        ..READS
    },
    CommandRow {
        name: "bf.card",
        arity: Arity::Exactly(2),
        since: "2.4.4",
        summary: "Returns how many items were added to a Bloom filter.",
        syntax: "key",
        run: Run::OnKeys(cardinality),
        ..READS
    },
    CommandRow {
        name: "bf.info",
        arity: Arity::AtLeast(2),
        summary: "Describes a Bloom filter.",
        syntax: "key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]",
        run: Run::OnKeys(info),
        ..READS
    },
    CommandRow {
        name: "bf.debug",
        arity: Arity::Exactly(2),
        summary: "Describes each layer of a Bloom filter.",
        syntax: "key",
        run: Run::OnKeys(debug),
        ..READS
    },
    CommandRow {
        name: "bf.scandump",
        flags: Flags::READONLY.and(Flags::MODULE),
        summary: "Returns the next chunk of a Bloom filter.",
        complexity: "O(N) in the size of the chunk",
        syntax: "key iterator",
        run: Run::OnKeys(scan_dump),
        ..READS
    },
    CommandRow {
        name: "bf.loadchunk",
        arity: Arity::Exactly(4),
        flags: SLOW_WRITE,
        summary: "Takes a chunk that BF.SCANDUMP has returned.",
        complexity: "O(N) in the size of the chunk",
        syntax: "key iterator data",
        run: Run::OnKeys(load_chunk),
        ..WRITES
    },
];
