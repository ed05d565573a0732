//! The `CMS.` commands.

use super::{
    READS, SLOW_WRITE, WRITES, create, edit, error, existing, integer_at, is_taken, position, reply_facts, wrong_arity,
};
use crate::base::number::parse_f64;
use crate::commands::data::arguments::at_least_one;
use crate::config::NotifyFlags;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Keys};
use crate::keyspace::modules::count_min::CountMinSketch;
use crate::resp::Args;

const MISSING: CommandError = error("CMS: key does not exist");
const NO_MEMORY: CommandError = error("CMS: Insufficient memory to create the key");

/// Creates a sketch with the width and the depth that `dimensions` reads from the arguments.
fn initialize(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    dimensions: fn(&Args<'_>) -> Result<(usize, usize), CommandError>,
) -> CommandResult {
    if is_taken::<CountMinSketch>(cx, args) != Ok(false) {
        return Err(error("CMS: key already exists"));
    }
    let (width, depth) = dimensions(args)?;
    create(cx, args, |has_room| CountMinSketch::new(width, depth, has_room)).map_err(|_| NO_MEMORY)?;
    cx.notify(NotifyFlags::MODULE, "cms.init", &args[1]);
    cx.reply.ok();
    Ok(())
}

/// CMS.INITBYDIM key width depth.
fn given_dimensions(args: &Args<'_>) -> Result<(usize, usize), CommandError> {
    Ok((at_least_one(&args[2], "CMS: invalid width")?, at_least_one(&args[3], "CMS: invalid depth")?))
}

/// CMS.INITBYPROB key error probability.
fn derived_dimensions(args: &Args<'_>) -> Result<(usize, usize), CommandError> {
    let fraction = |index: usize, invalid| {
        parse_f64(&args[index]).filter(|number| *number > 0.0 && *number < 1.0).ok_or(error(invalid))
    };
    let overestimation = fraction(2, "CMS: invalid overestimation value")?;
    let probability = fraction(3, "CMS: invalid prob value")?;
    // Redis's depths are those of single precision.
    let depth = ((probability as f32).log10() / 0.5f32.log10()).ceil();
    Ok(((2.0 / overestimation).ceil() as usize, (depth as usize).max(1)))
}

/// CMS.INCRBY key item increment [item increment ...].
fn increment(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if !args.len().is_multiple_of(2) {
        return Err(wrong_arity(args));
    }
    let pair = |index: usize| {
        let amount = u64::try_from(integer_at(args, index + 1, "CMS: Cannot parse number")?);
        Ok((&args[index], amount.map_err(|_| error("CMS: Number cannot be negative"))?))
    };
    let pairs: Result<Vec<_>, CommandError> = (2..args.len()).step_by(2).map(pair).collect();
    let counts = edit(cx, args, "cms.incrby", |sketch: &mut CountMinSketch, _| {
        let is_changed = pairs.is_ok();
        (
            pairs.map(|pairs| Vec::from_iter(pairs.into_iter().map(|(item, amount)| sketch.increment(item, amount)))),
            is_changed,
        )
    });
    let counts = counts?.ok_or(MISSING)??;
    cx.reply.array(counts.len());
    for count in counts {
        if count == u32::MAX { cx.reply.error("CMS: INCRBY overflow") } else { cx.reply.integer(count.into()) }
    }
    Ok(())
}

/// CMS.QUERY key item [item ...].
fn query(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (sketch, reply) = existing::<CountMinSketch>(cx, args, MISSING)?;
    reply.array(args.len() - 2);
    args.iter().skip(2).for_each(|item| reply.integer(sketch.count(item).into()));
    Ok(())
}

/// The keys of the sources of CMS.MERGE, each with its weight.
fn weighted_keys<'a>(args: &Args<'a>) -> Result<Vec<(&'a [u8], i64)>, CommandError> {
    let count = usize::try_from(integer_at(args, 2, "CMS: invalid numkeys")?).ok().filter(|count| *count > 0);
    let count = count.ok_or(error("CMS: Number of keys must be positive"))?;
    let weights_at = position(args, 3, "WEIGHTS").filter(|_| count != args.len() - 3);
    match weights_at {
        None if count != args.len() - 3 => return Err(error("CMS: wrong number of keys")),
        Some(at) if at - 3 != count || args.len() - at - 1 != count => {
            return Err(error("CMS: wrong number of keys/weights"));
        }
        _ => {}
    }
    let weight =
        |index: usize| weights_at.map_or(Ok(1), |at| integer_at(args, at + 1 + index, "CMS: invalid weight value"));
    args.iter().skip(3).take(count).enumerate().map(|(index, key)| Ok((key, weight(index)?))).collect()
}

/// CMS.MERGE destination numkeys source [source ...] [WEIGHTS weight [weight ...]]. The destination must exist.
fn merge(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    // The syntax comes first: a request with a wrong count has no keys, so it may run on another core than theirs.
    let keys: Vec<_> = weighted_keys(args)?.into_iter().map(|(key, weight)| (cx.key(key), weight)).collect();
    let (db, (width, depth)) = (cx.db(), existing::<CountMinSketch>(cx, args, MISSING)?.0.dimensions());
    for (key, _) in &keys {
        if cx.keyspace.read_as::<CountMinSketch>(db, *key)?.ok_or(MISSING)?.dimensions() != (width, depth) {
            return Err(error("CMS: width/depth is not equal"));
        }
    }
    let (keyspace, mut room) = cx.keyspace_with_room();
    let mut sum =
        CountMinSketch::new(width, depth, &mut |bytes| room.has(bytes)).map_err(|_| CommandError::OutOfMemory)?;
    let source = |(key, weight): &(_, i64)| Some((keyspace.glance(db, *key)?.collection().ok()?, *weight));
    if !sum.set_to_sum(&keys.iter().map(source).collect::<Option<Vec<_>>>().ok_or(MISSING)?) {
        return Err(error("CMS: MERGE overflow"));
    }
    edit(cx, args, "cms.merge", |sketch: &mut CountMinSketch, _| (sketch.replace(sum), true))?;
    cx.reply.ok();
    Ok(())
}

/// CMS.INFO key.
fn info(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (sketch, reply) = existing::<CountMinSketch>(cx, args, MISSING)?;
    let (width, depth) = sketch.dimensions();
    reply_facts(reply, &[("width", Some(width as u64)), ("depth", Some(depth as u64)), ("count", Some(sketch.total()))])
}

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "cms.initbydim",
        arity: Arity::Exactly(4),
        since: "2.0.0",
        summary: "Creates a count-min sketch with a width and a depth.",
        syntax: "key width depth",
        run: Run::OnKeys(|cx, args| initialize(cx, args, given_dimensions)),
        ..WRITES
    },
    CommandRow {
        name: "cms.initbyprob",
        arity: Arity::Exactly(4),
        since: "2.0.0",
        summary: "Creates a count-min sketch for an error and its probability.",
        syntax: "key error probability",
        run: Run::OnKeys(|cx, args| initialize(cx, args, derived_dimensions)),
        ..WRITES
    },
    CommandRow {
        name: "cms.incrby",
        arity: Arity::AtLeast(4),
        since: "2.0.0",
        summary: "Increases the counts of items in a count-min sketch.",
        complexity: "O(D) for each item, with the depth D",
        syntax: "key item increment [item increment ...]",
        run: Run::OnKeys(increment),
        ..WRITES
    },
    CommandRow {
        name: "cms.query",
        arity: Arity::AtLeast(3),
        since: "2.0.0",
        summary: "Returns the counts of items in a count-min sketch.",
        complexity: "O(D) for each item, with the depth D",
        syntax: "key item [item ...]",
        run: Run::OnKeys(query),
        ..READS
    },
    CommandRow {
        name: "cms.merge",
        arity: Arity::AtLeast(4),
        flags: SLOW_WRITE,
        keys: Keys::IntoCounted { into: 1, count_at: 2 },
        since: "2.0.0",
        summary: "Sets a count-min sketch to the weighted sum of others.",
        complexity: "O(N) in the size of all sources",
        syntax: "destination numkeys source [source ...] [WEIGHTS weight [weight ...]]",
        run: Run::OnKeys(merge),
        ..WRITES
    },
    CommandRow {
        name: "cms.info",
        arity: Arity::Exactly(2),
        since: "2.0.0",
        summary: "Returns the width, the depth and the total of a count-min sketch.",
        syntax: "key",
        run: Run::OnKeys(info),
        ..READS
    },
];
