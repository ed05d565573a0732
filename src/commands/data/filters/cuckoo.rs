//! The `CF.` commands.

use std::ops::RangeInclusive;

use super::{
    EXISTS, NO_MEMORY, NOT_FOUND, READS, SLOW_WRITE, WRITES, check_replayed, chunk_offset, create, edit, error,
    existing, if_any, integer_at, is_taken, journal, next_chunk, position, reply_contained, reply_facts, wrong_arity,
};
use crate::base::number::parse_i64;
use crate::config::{Config, NotifyFlags};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags};
use crate::keyspace::modules::cuckoo::{CuckooFilter, Shape};
use crate::keyspace::modules::{Dumped, FilterError};
use crate::resp::{Args, RespVersion};

const INVALID_POSITION: &str = "Invalid position";

fn configured_shape(config: &Config) -> Shape {
    Shape {
        capacity: config.cf_initial_size.max(2 * u64::from(config.cf_bucket_size)),
        bucket_size: config.cf_bucket_size,
        iterations_max: config.cf_max_iterations,
        expansion: config.cf_expansion_factor,
    }
}

fn checked_capacity(capacity: i64, bucket_size: u8) -> Result<u64, CommandError> {
    let capacity = u64::try_from(capacity).ok().filter(|capacity| *capacity >= 2 * u64::from(bucket_size));
    capacity.ok_or(error("Capacity must be at least (BucketSize * 2)"))
}

/// Creates a filter, and records that with all of its shape.
fn create_filter(cx: &mut DataContext<'_>, args: &Args<'_>, shape: Shape) -> CommandResult {
    create(cx, args, |has_room| CuckooFilter::new(shape, has_room)).map_err(|_| NO_MEMORY)?;
    cx.notify(NotifyFlags::MODULE, "cf.reserve", &args[1]);
    if cx.journals() {
        let Shape { capacity, bucket_size, iterations_max, expansion } = shape;
        let words = format!("{capacity} BUCKETSIZE {bucket_size} MAXITERATIONS {iterations_max} EXPANSION {expansion}");
        journal(cx, b"CF.RESERVE", &args[1], words.split(' ').map(str::as_bytes));
    }
    Ok(())
}

/// The number behind an option of CF.RESERVE, if the option is there.
fn option(args: &Args<'_>, name: &str, range: RangeInclusive<u16>) -> Result<Option<u16>, CommandError> {
    let Some(at) = position(args, 3, name) else { return Ok(None) };
    let number = args
        .get(at + 1)
        .and_then(parse_i64)
        .ok_or_else(|| CommandError::formatted(format!("Couldn't parse {name}")))?;
    u16::try_from(number).ok().filter(|number| range.contains(number)).map(Some).ok_or_else(|| {
        let (first, last) = range.into_inner();
        CommandError::formatted(format!("{name}: value must be an integer between {first} and {last}, inclusive."))
    })
}

/// CF.RESERVE key capacity [BUCKETSIZE bucketsize] [MAXITERATIONS maxiterations] [EXPANSION expansion].
fn reserve(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if args.len().is_multiple_of(2) {
        return Err(wrong_arity(args));
    }
    let (capacity, usual) = (integer_at(args, 2, "Bad capacity")?, configured_shape(cx.config));
    let iterations_max = option(args, "MAXITERATIONS", 1..=u16::MAX)?.unwrap_or(usual.iterations_max);
    let bucket_size = option(args, "BUCKETSIZE", 1..=255)?.map_or(usual.bucket_size, |size| size as u8);
    let expansion = option(args, "EXPANSION", 0..=32768)?.unwrap_or(usual.expansion);
    let capacity = checked_capacity(capacity, bucket_size)?;
    if is_taken::<CuckooFilter>(cx, args)? {
        return Err(EXISTS);
    }
    create_filter(cx, args, Shape { capacity, bucket_size, iterations_max, expansion })?;
    cx.reply.ok();
    Ok(())
}

/// Adds the items from the argument `first` on. With `only_new`, not those that the filter seems to have. Returns for
/// each whether it was added. With a `shape`, the filter is created if it is missing.
fn add_all(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    first: usize,
    only_new: bool,
    shape: Option<Shape>,
) -> Result<Vec<Result<bool, FilterError>>, CommandError> {
    let is_new = !is_taken::<CuckooFilter>(cx, args)?;
    if is_new {
        create_filter(cx, args, shape.ok_or(NOT_FOUND)?)?;
    }
    let tables_max = if is_new || !cx.has_size_limits() { usize::MAX } else { cx.config.cf_max_expansions as usize };
    let results = edit(cx, args, "cf.add", |filter: &mut CuckooFilter, has_room| {
        if filter.tables_count() >= tables_max {
            return (None, false);
        }
        let add = |item| {
            if only_new && filter.contains(item) { Ok(false) } else { filter.add(item, has_room).map(|()| true) }
        };
        let results: Vec<_> = args.iter().skip(first).map(add).collect();
        let is_changed = results.contains(&Ok(true));
        (Some(results), is_changed)
    })?;
    let results = results.flatten().ok_or(error("Maximum expansions reached"))?;
    // An item that was refused for lack of memory must not be added when the command runs again.
    if results.contains(&Ok(true)) {
        let added = args.iter().skip(first).zip(&results).filter(|(_, result)| **result == Ok(true));
        journal(cx, b"CF.INSERT", &args[1], [&b"ITEMS"[..]].into_iter().chain(added.map(|(item, _)| item)));
    }
    results.iter().try_for_each(|result| check_replayed(cx, result.err()))?;
    Ok(results)
}

/// CF.ADD key item, and CF.ADDNX.
fn add(cx: &mut DataContext<'_>, args: &Args<'_>, only_new: bool) -> CommandResult {
    match add_all(cx, args, 2, only_new, Some(configured_shape(cx.config)))?[0] {
        Ok(is_added) => cx.reply.boolean(is_added),
        Err(FilterError::NoMemory) => return Err(CommandError::OutOfMemory),
        Err(FilterError::Full | FilterError::Invalid) => return Err(error("Filter is full")),
    }
    Ok(())
}

/// CF.INSERT key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...], and CF.INSERTNX.
fn insert(cx: &mut DataContext<'_>, args: &Args<'_>, only_new: bool) -> CommandResult {
    let (mut shape, mut creates, mut at) = (configured_shape(cx.config), true, 2);
    loop {
        // Redis looks only at the first letter, and a primary passes the words on as they are.
        match args.get(at).ok_or_else(|| wrong_arity(args))?.first().map(u8::to_ascii_uppercase) {
            Some(b'I') => break,
            Some(b'N') => creates = false,
            Some(b'C') => {
                at += 1;
                shape.capacity = checked_capacity(integer_at(args, at, "Bad capacity")?, shape.bucket_size)?;
            }
            _ => return Err(error("Unknown argument received")),
        }
        at += 1;
    }
    if at + 1 == args.len() {
        return Err(wrong_arity(args));
    }
    let results = add_all(cx, args, at + 1, only_new, creates.then_some(shape))?;
    cx.reply.array(results.len());
    for result in results {
        match !only_new && cx.reply.version() == RespVersion::V3 {
            true => cx.reply.boolean(result.is_ok()),
            false => cx.reply.integer(result.map_or(-1, i64::from)),
        }
    }
    Ok(())
}

fn exists(cx: &mut DataContext<'_>, args: &Args<'_>, is_list: bool) -> CommandResult {
    let (filter, reply) = if_any::<CuckooFilter>(cx, args);
    reply_contained(reply, args, is_list, |item| filter.is_some_and(|filter| filter.contains(item)))
}

/// CF.COUNT key item.
fn count(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (filter, reply) = if_any::<CuckooFilter>(cx, args);
    reply.integer(filter.map_or(0, |filter| filter.count(&args[2]) as i64));
    Ok(())
}

/// CF.DEL key item.
fn delete(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    check_compaction(cx, args, CuckooFilter::does_removal_compact)?;
    let is_removed = edit(cx, args, "cf.del", |filter: &mut CuckooFilter, _| {
        let is_removed = filter.remove(&args[2]);
        (is_removed, is_removed)
    });
    cx.reply.boolean(is_removed.ok().flatten().ok_or(error("Not found"))?);
    Ok(())
}

/// CF.COMPACT key.
fn compact(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    check_compaction(cx, args, |_| true)?;
    let done = edit(cx, args, "cf.compact", |filter: &mut CuckooFilter, _| (filter.compact(true), true));
    done.ok().flatten().ok_or(error("Cuckoo filter was not found"))?;
    cx.reply.ok();
    Ok(())
}

/// Ends the attempt of a script whose undo log has no room for a compaction that `is_due`.
fn check_compaction(cx: &mut DataContext<'_>, args: &Args<'_>, is_due: fn(&CuckooFilter) -> bool) -> CommandResult {
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let filter = cx.keyspace.peek(db, key).and_then(|value| value.collection().ok()).filter(|filter| is_due(filter));
    let count = filter.map_or(0, CuckooFilter::compacted_places_max);
    if count == 0 || cx.keyspace.write(db, key).has_undo_room(count) { Ok(()) } else { Err(CommandError::Undone) }
}

/// CF.INFO key.
fn info(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    /// What Redis counts for the filter and for each table, beside the fingerprints.
    const FILTER_BYTES: usize = 40;
    const TABLE_BYTES: usize = 16;
    let (filter, reply) = existing::<CuckooFilter>(cx, args, NOT_FOUND)?;
    let facts = [
        ("Size", (FILTER_BYTES + filter.tables_count() * TABLE_BYTES + filter.bytes()) as u64),
        ("Number of buckets", filter.buckets_count()),
        ("Number of filters", filter.tables_count() as u64),
        ("Number of items inserted", filter.items_count),
        ("Number of items deleted", filter.deletions_count),
        ("Bucket size", filter.bucket_size().into()),
        ("Expansion rate", filter.expansion.into()),
        ("Max iterations", filter.iterations_max.into()),
    ];
    reply_facts(reply, &facts.map(|(name, value)| (name, Some(value))))
}

/// CF.DEBUG key.
fn debug(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (filter, reply) = existing::<CuckooFilter>(cx, args, NOT_FOUND)?;
    let CuckooFilter { items_count, deletions_count, iterations_max, expansion, .. } = filter;
    let (size, buckets_count, tables_count) = (filter.bucket_size(), filter.buckets_count(), filter.tables_count());
    let counts = format!("bktsize:{size} buckets:{buckets_count} items:{items_count} deletes:{deletions_count}");
    reply.bulk(
        format!("{counts} filters:{tables_count} max_iterations:{iterations_max} expansion:{expansion}").as_bytes(),
    );
    Ok(())
}

/// CF.SCANDUMP key iterator. A filter without items has no chunks.
fn scan_dump(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let iterator = parse_i64(&args[2]).filter(|iterator| *iterator >= 0).ok_or(error(INVALID_POSITION))?;
    let (filter, reply) = existing::<CuckooFilter>(cx, args, NOT_FOUND)?;
    reply.array(2);
    if let Some((next, chunk)) = next_chunk(filter, iterator).filter(|_| filter.items_count > 0) {
        reply.integer(next);
        reply.bulk_owned(chunk);
    } else {
        reply.integer(0);
        reply.null();
    }
    Ok(())
}

/// CF.LOADCHUNK key iterator data.
fn load_chunk(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (iterator, chunk) = (parse_i64(&args[2]).filter(|iterator| *iterator != 0), &args[3]);
    let iterator = iterator.ok_or(error(INVALID_POSITION))?;
    if iterator == 1 {
        if is_taken::<CuckooFilter>(cx, args)? {
            return Err(EXISTS);
        }
        let made = create(cx, args, |has_room| CuckooFilter::from_header(chunk, has_room));
        made.map_err(|fault| if fault == FilterError::NoMemory { NO_MEMORY } else { error("Invalid header") })?;
        cx.notify(NotifyFlags::MODULE, "cf.loadchunk", &args[1]);
    } else {
        let is_loaded = edit(cx, args, "cf.loadchunk", |filter: &mut CuckooFilter, _| {
            let offset = chunk_offset(iterator, chunk).filter(|_| !chunk.is_empty());
            let is_loaded = offset.is_some_and(|offset| filter.set_chunk(offset, chunk).is_ok());
            (is_loaded, is_loaded)
        });
        if !is_loaded?.ok_or(NOT_FOUND)? {
            return Err(error("Couldn't load chunk!"));
        }
    }
    cx.reply.ok();
    Ok(())
}

const INSERT: CommandRow = CommandRow {
    arity: Arity::AtLeast(4),
    complexity: "O(T + I) for each item, with T tables and I iterations",
    syntax: "key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]",
    ..WRITES
};

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "cf.reserve",
        arity: Arity::AtLeast(3),
        summary: "Creates an empty cuckoo filter.",
        syntax: "key capacity [BUCKETSIZE bucketsize] [MAXITERATIONS maxiterations] [EXPANSION expansion]",
        run: Run::OnKeys(reserve),
        ..WRITES
    },
    CommandRow {
        name: "cf.add",
        summary: "Adds an item to a cuckoo filter, which is created if it is missing.",
        complexity: INSERT.complexity,
        run: Run::OnKeys(|cx, args| add(cx, args, false)),
        ..WRITES
    },
    CommandRow {
        name: "cf.addnx",
        summary: "Adds an item to a cuckoo filter, unless the filter seems to have it.",
        complexity: INSERT.complexity,
        run: Run::OnKeys(|cx, args| add(cx, args, true)),
        ..WRITES
    },
    CommandRow {
        name: "cf.insert",
        summary: "Adds items to a cuckoo filter, and gives the capacity of a new one.",
        run: Run::OnKeys(|cx, args| insert(cx, args, false)),
        ..INSERT
    },
    CommandRow {
        name: "cf.insertnx",
        summary: "Like CF.INSERT, without the items that the filter seems to have.",
        run: Run::OnKeys(|cx, args| insert(cx, args, true)),
        ..INSERT
    },
    CommandRow {
        name: "cf.exists",
        summary: "Tells whether a cuckoo filter may have an item.",
        complexity: "O(T) in the number of tables",
        run: Run::OnKeys(|cx, args| exists(cx, args, false)),
        ..READS
    },
    CommandRow {
        name: "cf.mexists",
        arity: Arity::AtLeast(3),
        summary: "Tells for each item whether a cuckoo filter may have it.",
        complexity: "O(T) for each item",
        syntax: "key item [item ...]",
        run: Run::OnKeys(|cx, args| exists(cx, args, true)),
        ..READS
    },
    CommandRow {
        name: "cf.count",
        summary: "Returns how often a cuckoo filter may have an item.",
        complexity: "O(T) in the number of tables",
        run: Run::OnKeys(count),
        ..READS
    },
    CommandRow {
        name: "cf.del",
        flags: Flags::WRITE.and(Flags::MODULE).and(Flags::FAST),
        summary: "Removes an item from a cuckoo filter once.",
        complexity: "O(T) in the number of tables; O(N) in the size of the filter when it is compacted",
        run: Run::OnKeys(delete),
        ..WRITES
    },
    CommandRow {
        name: "cf.compact",
        arity: Arity::Exactly(2),
        flags: Flags::WRITE.and(Flags::MODULE),
        summary: "Moves the items of a cuckoo filter to its first tables, and frees the others.",
        complexity: "O(N) in the size of the filter",
        syntax: "key",
        run: Run::OnKeys(compact),
        ..WRITES
    },
    CommandRow {
        name: "cf.info",
        arity: Arity::Exactly(2),
        summary: "Describes a cuckoo filter.",
        syntax: "key",
        run: Run::OnKeys(info),
        ..READS
    },
    CommandRow {
        name: "cf.debug",
        arity: Arity::Exactly(2),
        summary: "Describes a cuckoo filter in one line.",
        syntax: "key",
        run: Run::OnKeys(debug),
        ..READS
    },
    CommandRow {
        name: "cf.scandump",
        flags: Flags::READONLY.and(Flags::MODULE),
        summary: "Returns the next chunk of a cuckoo filter.",
        complexity: "O(N) in the size of the chunk",
        syntax: "key iterator",
        run: Run::OnKeys(scan_dump),
        ..READS
    },
    CommandRow {
        name: "cf.loadchunk",
        arity: Arity::Exactly(4),
        flags: SLOW_WRITE,
        summary: "Takes a chunk that CF.SCANDUMP has returned.",
        complexity: "O(N) in the size of the chunk",
        syntax: "key iterator data",
        run: Run::OnKeys(load_chunk),
        ..WRITES
    },
];
