//! The commands that read a vector set without a search.

use std::ops::Bound;

use super::{error, read_set, reply_optional, score, wrong_arity};
use crate::base::hash::HashSet;
use crate::base::number::parse_i64;
use crate::commands::data::sample::{choose, is_sparse};
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::spec::CommandResult;
use crate::keyspace::modules::vector_set::VectorSet;
use crate::resp::Args;

/// The set and the row of the command's element, if both exist.
fn with_row<'s>(set: Option<&'s VectorSet>, args: &Args<'_>) -> Option<(&'s VectorSet, u32)> {
    set.zip(set?.find(&args[2]))
}

/// VCARD key.
pub fn count(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (set, reply) = read_set(cx, args)?;
    reply.integer(set.map_or(0, VectorSet::rows_count).into());
    Ok(())
}

/// VDIM key.
pub fn dimensions(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (set, reply) = read_set(cx, args)?;
    reply.integer(set.ok_or(error("ERR key does not exist"))?.shape().dimensions as i64);
    Ok(())
}

/// VISMEMBER key element.
pub fn is_member(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (set, reply) = read_set(cx, args)?;
    reply.boolean(with_row(set, args).is_some());
    Ok(())
}

/// VGETATTR key element.
pub fn attributes(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (set, reply) = read_set(cx, args)?;
    reply_optional(reply, with_row(set, args).and_then(|(set, row)| set.element(row).attributes()));
    Ok(())
}

/// VINFO key. Sets have no numbers here, so `vset-uid` is 0.
pub fn info(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (set, reply) = read_set(cx, args)?;
    let Some(set) = set else {
        reply.null_array();
        return Ok(());
    };
    let facts = [
        ("hnsw-m", set.shape().links_count),
        ("vector-dim", set.shape().dimensions),
        ("projection-input-dim", set.input_dimensions().unwrap_or(0)),
        ("size", set.rows_count() as usize),
        ("max-level", set.graph().entry().map_or(0, |entry| set.graph().levels_count(entry) - 1)),
        ("attributes-count", set.attributes_count()),
        ("vset-uid", 0),
        ("hnsw-max-node-uid", set.insertions_count() as usize),
    ];
    reply.map(1 + facts.len());
    reply.simple("quant-type");
    reply.simple(set.shape().quantization.name());
    for (name, number) in facts {
        reply.simple(name);
        reply.integer(number as i64);
    }
    Ok(())
}

/// VEMB key element [RAW].
pub fn vector(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if !args.iter().skip(3).all(|option| is_word(option, "RAW")) {
        return Err(error("ERR invalid option"));
    }
    let (set, reply) = read_set(cx, args)?;
    match with_row(set, args) {
        None => reply.null(),
        Some((set, row)) if args.len() > 3 => {
            let (raw, range) = set.raw_vector(row);
            reply.array(3 + usize::from(range.is_some()));
            reply.simple(set.shape().quantization.name());
            reply.bulk(raw);
            [set.element(row).norm()].into_iter().chain(range).for_each(|number| reply.double(number.into()));
        }
        Some((set, row)) => {
            reply.array(set.shape().dimensions);
            set.numbers(row).into_iter().for_each(|number| reply.double(number.into()));
        }
    }
    Ok(())
}

/// VLINKS key element [WITHSCORES]. The highest level comes first.
pub fn links(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let has_scores = args.len() == 4 && is_word(&args[3], "WITHSCORES");
    if args.len() > 3 && !has_scores {
        return Err(wrong_arity("VLINKS"));
    }
    let (set, reply) = read_set(cx, args)?;
    let Some((set, row)) = with_row(set, args) else {
        reply.null();
        return Ok(());
    };
    let levels_count = set.graph().levels_count(row);
    reply.array(levels_count);
    for links in (0..levels_count).rev().map(|level| set.graph().links(row, level)) {
        if has_scores {
            reply.map(links.len())
        } else {
            reply.array(links.len())
        }
        for link in links {
            reply.bulk(set.element(*link).name());
            if has_scores {
                // Redis rounds these scores to single precision.
                reply.double((score(set.distance(row, *link)) as f32).into());
            }
        }
    }
    Ok(())
}

/// VRANDMEMBER key [count]. A negative count allows repeats.
pub fn random_members(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if args.len() > 3 {
        return Err(wrong_arity("VRANDMEMBER"));
    }
    let count =
        args.get(2).map(|word| parse_i64(word).ok_or(error("ERR COUNT value is not an integer"))).transpose()?;
    let db = cx.db();
    let key = cx.key(&args[1]);
    let set = if count == Some(0) { None } else { cx.keyspace.read_as::<VectorSet>(db, key)? };
    let Some(set) = set else {
        if count.is_some() {
            cx.reply.array(0)
        } else {
            cx.reply.null()
        }
        return Ok(());
    };
    let total = set.rows_count() as usize;
    let name = |row: usize| set.element(row as u32).name();
    let mut draws = std::iter::repeat_with(|| cx.random.below(total as u64) as usize);
    match count {
        None => reply_optional(&mut cx.reply, draws.next().map(name)),
        Some(count @ ..0) => {
            let count = count.checked_neg().ok_or(error("ERR value is out of range"))? as usize;
            cx.reply.array(count);
            for row in draws.take(count) {
                cx.reply.bulk(name(row));
                if cx.reply.is_cut_off() {
                    break;
                }
            }
        }
        Some(count) => {
            let count = total.min(count as usize);
            cx.reply.array(count);
            if is_sparse(count, total) {
                let mut drawn = HashSet::default();
                draws.filter(|row| drawn.insert(*row)).take(count).for_each(|row| cx.reply.bulk(name(row)));
            } else {
                choose(0..total, count, total, cx.random, |row| cx.reply.bulk(name(row)));
            }
        }
    }
    Ok(())
}

/// VRANGE key start end [count]. A negative count is no limit.
pub fn range(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    if args.len() > 5 {
        return Err(wrong_arity("VRANGE"));
    }
    let count = args.get(4).map_or(Some(-1), parse_i64).ok_or(error("ERR invalid COUNT value"))?;
    let start = read_bound(&args[2]).ok_or(error("ERR invalid start range format"))?;
    let end = read_bound(&args[3]).ok_or(error("ERR invalid end range format"))?;
    if &args[2] == b"+" || &args[3] == b"-" {
        return Err(error("ERR '-' can only be used as first argument, '+' only as second"));
    }
    let (set, reply) = read_set(cx, args)?;
    let names = set.into_iter().flat_map(|set| set.elements_from(start)).map(|element| element.name());
    let names = names.take_while(|name| match end {
        Bound::Included(end) => *name <= end,
        Bound::Excluded(end) => *name < end,
        Bound::Unbounded => true,
    });
    let list = reply.begin_array();
    let length = names.take(usize::try_from(count).unwrap_or(usize::MAX)).map(|name| reply.bulk(name)).count();
    reply.finish(list, length);
    Ok(())
}

fn read_bound(word: &[u8]) -> Option<Bound<&[u8]>> {
    match word {
        b"-" | b"+" => Some(Bound::Unbounded),
        [b'[', name @ ..] if !name.is_empty() => Some(Bound::Included(name)),
        [b'(', name @ ..] if !name.is_empty() => Some(Bound::Excluded(name)),
        _ => None,
    }
}
