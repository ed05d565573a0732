//! Hashes: fields set, read, removed, listed and drawn. Their numbers are in `numbers`, their expiries in `expiry`.

pub mod expiry;
pub mod numbers;
mod options;

use hashbrown::HashSet;

use super::collection_scan::{Found, NamesOnly, ScanOptions, parse_cursor};
use super::elements::{reply_element, reply_element_or_null};
use super::sample::{SampleCount, choose, draw, is_sparse, while_wanted};
use crate::base::random::Random;
use crate::commands::data::lengths::hlen;
use crate::config::{Config, NotifyFlags};
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::hash::{Hash, HashLimits, LiveHash};
use crate::keyspace::listpack::{Digits, Element};
use crate::keyspace::{Edit, Entry};
use crate::resp::{Args, Reply, RespVersion};

/// When hashes leave their small form, by the configuration.
pub fn limits(config: &Config) -> HashLimits {
    HashLimits { entries: config.hash_max_listpack_entries, value_bytes: config.hash_max_listpack_value }
}

/// HSET key field value [field value ...]: how many fields are new.
fn hset(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let added = set_all(cx, args, "hset")?;
    cx.reply.integer(added as i64);
    Ok(())
}

/// HMSET key field value [field value ...].
fn hmset(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    set_all(cx, args, "hmset")?;
    cx.reply.ok();
    Ok(())
}

fn set_all(cx: &mut DataContext<'_>, args: &Args<'_>, command: &'static str) -> Result<u64, CommandError> {
    if !args.len().is_multiple_of(2) {
        return Err(CommandError::WrongArity(command.into()));
    }
    let limits = limits(cx.config);
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    let added = match entry
        .edit_or_new(|hash: &mut Edit<'_, Hash>| (!hash.has_expiries()).then(|| set_pairs(hash, args, limits)))?
    {
        Some(added) => added,
        None => set_pairs_among_expiring(&mut entry, args, limits)?,
    };
    entry.commit((args.len() - 2) as u64 / 2);
    cx.notify_fields("hset", &args[1], (2..args.len()).step_by(2).map(|at| &args[at]));
    Ok(added)
}

/// Returns how many fields are new.
#[inline(always)]
fn set_pairs(hash: &mut Edit<'_, Hash>, args: &Args<'_>, limits: HashLimits) -> u64 {
    hash.make_room(args.iter().skip(2), limits);
    let mut added = 0;
    for index in (2..args.len()).step_by(2) {
        added += u64::from(hash.set(&args[index], &args[index + 1], limits));
    }
    added
}

#[inline(never)]
fn set_pairs_among_expiring(entry: &mut Entry<'_>, args: &Args<'_>, limits: HashLimits) -> Result<u64, CommandError> {
    entry.expire_fields(args.iter().skip(2).step_by(2));
    Ok(entry.edit_hash_or_new(|hash| set_pairs(hash, args, limits))?)
}

/// HSETNX key field value: 1 when it was set, 0 when the field was there.
fn hsetnx(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let limits = limits(cx.config);
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    entry.expire_fields(args.get(2).into_iter());
    let absent = entry.edit_or_new(|hash: &mut Edit<'_, Hash>| {
        let absent = !hash.contains(&args[2]);
        if absent {
            hash.make_room(args.iter().skip(2), limits);
            hash.set(&args[2], &args[3], limits);
        }
        absent
    })?;
    entry.commit(u64::from(absent));
    cx.reply.integer(i64::from(absent));
    if absent {
        cx.notify_fields("hset", &args[1], [&args[2]]);
    }
    Ok(())
}

/// HGET key field.
fn hget(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let hash = cx.keyspace.read_hash(cx.db(), key)?;
    reply_element_or_null(&mut cx.reply, hash.and_then(|hash| hash.get(&args[2])));
    Ok(())
}

/// HMGET key field [field ...]: null for a field that is not there.
fn hmget(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let hash = cx.keyspace.read_hash(cx.db(), key)?;
    cx.reply.array(args.len() - 2);
    for field in args.iter().skip(2) {
        reply_element_or_null(&mut cx.reply, hash.and_then(|hash| hash.get(field)));
    }
    Ok(())
}

/// HGETALL key: every field with its value.
fn hgetall(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let hash = cx.keyspace.read_hash(cx.db(), key)?;
    cx.reply.map(hash.map_or(0, LiveHash::count));
    for (field, value) in hash.into_iter().flat_map(LiveHash::iter) {
        reply_element(&mut cx.reply, field);
        reply_element(&mut cx.reply, value);
    }
    Ok(())
}

/// HKEYS key: every field.
fn hkeys(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    reply_one_side(cx, args, |(field, _)| field)
}

/// HVALS key: the value of every field.
fn hvals(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    reply_one_side(cx, args, |(_, value)| value)
}

fn reply_one_side(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    side: for<'e> fn((Element<'e>, Element<'e>)) -> Element<'e>,
) -> CommandResult {
    let key = cx.key(&args[1]);
    let hash = cx.keyspace.read_hash(cx.db(), key)?;
    cx.reply.array(hash.map_or(0, LiveHash::count));
    hash.into_iter().flat_map(LiveHash::iter).for_each(|pair| reply_element(&mut cx.reply, side(pair)));
    Ok(())
}

/// HSTRLEN key field: 0 for a field that is not there.
fn hstrlen(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let hash = cx.keyspace.read_hash(cx.db(), key)?;
    let value = hash.and_then(|hash| hash.get(&args[2]));
    cx.reply.integer(value.map_or(0, |value| value.as_bytes(&mut Digits::new()).len()) as i64);
    Ok(())
}

/// HEXISTS key field.
fn hexists(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let hash = cx.keyspace.read_hash(cx.db(), key)?;
    cx.reply.integer(i64::from(hash.is_some_and(|hash| hash.get(&args[2]).is_some())));
    Ok(())
}

/// HDEL key field [field ...]: how many were there.
fn hdel(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (key, names_fields) = (cx.key(&args[1]), cx.notifies_fields());
    let mut entry = cx.keyspace.write(cx.db(), key);
    entry.expire_fields(args.iter().skip(2));
    let mut named = Vec::new();
    let mut remove = |hash: &mut Edit<'_, Hash>| {
        let removed = args.iter().skip(2).filter(|field| hash.remove(field));
        removed.inspect(|field| named.extend(names_fields.then_some(*field))).count() as u64
    };
    let removed = match entry.edit(|hash: &mut Edit<'_, Hash>| (!hash.has_expiries()).then(|| remove(hash)))? {
        Some(Some(removed)) => removed,
        _ => entry.edit_hash(remove).unwrap_or(0),
    };
    let emptied = entry.commit(removed);
    cx.reply.integer(removed as i64);
    if removed > 0 {
        cx.notify_fields("hdel", &args[1], named);
    }
    if emptied {
        cx.notify(NotifyFlags::GENERIC, "del", &args[1]);
    }
    Ok(())
}

/// HSCAN key cursor [MATCH pattern] [COUNT count].
fn hscan(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let cursor = parse_cursor(&args[2])?;
    let key = cx.key(&args[1]);
    let mut found = Found::for_reply(&cx.reply);
    let mut next = 0;
    if let Some(hash) = cx.keyspace.read_hash(cx.db(), key)? {
        let options = ScanOptions::parse(args, Some(NamesOnly::NoValues))?;
        next = hash.scan(cursor, options.count, &mut |field, value| {
            if options.wants(field) {
                found.push(field);
                if !options.names_only {
                    found.push(value);
                }
            }
        });
    }
    found.reply(next, &mut cx.reply);
    Ok(())
}

/// HRANDFIELD key [count [WITHVALUES]]: one field, or an array of them.
fn hrandfield(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let Some(count) = args.get(2) else {
        let key = cx.key(&args[1]);
        let hash = cx.keyspace.read_hash(cx.db(), key)?;
        let drawn = hash.and_then(|hash| hash.random(cx.random));
        reply_element_or_null(&mut cx.reply, drawn.map(|(field, _)| field));
        return Ok(());
    };
    let count = SampleCount::parse(count)?;
    let with_values = match args.get(3) {
        None => false,
        Some(option) if args.len() == 4 && is_word(option, "WITHVALUES") => true,
        Some(_) => return Err(CommandError::Syntax),
    };
    if with_values && count.get() > i64::MAX as u64 / 2 {
        return Err(CommandError::OutOfRange);
    }
    let key = cx.key(&args[1]);
    match cx.keyspace.read_hash(cx.db(), key)? {
        None => cx.reply.array(0),
        Some(hash) => reply_drawn(&mut cx.reply, hash, count, with_values, cx.random),
    }
    Ok(())
}

/// Fields drawn at random; with their values flat in version 2 and as pairs in version 3.
fn reply_drawn(reply: &mut Reply<'_>, hash: LiveHash<'_>, count: SampleCount, with_values: bool, random: &mut Random) {
    let total = hash.count();
    if total == 0 {
        return reply.array(0);
    }
    let replied = match count {
        SampleCount::Distinct(count) => usize::try_from(count).map_or(total, |count| count.min(total)),
        SampleCount::Repeated(count) => usize::try_from(count).unwrap_or(usize::MAX),
    };
    let nested = with_values && reply.version() == RespVersion::V3;
    reply.array(if with_values && !nested { replied.saturating_mul(2) } else { replied });
    let mut reply_pair = |(field, value): (Element<'_>, Element<'_>)| {
        if nested {
            reply.array(2);
        }
        reply_element(reply, field);
        if with_values {
            reply_element(reply, value);
        }
        while_wanted(reply)
    };
    match count {
        SampleCount::Repeated(count) if !hash.draws_quickly() && count > 1 => {
            draw(hash.iter(), count, random, reply_pair);
        }
        SampleCount::Repeated(_) => {
            let _ = (0..replied).filter_map(|_| hash.random(random)).try_for_each(reply_pair);
        }
        SampleCount::Distinct(_) if hash.draws_quickly() && is_sparse(replied, total) => {
            let mut seen: HashSet<&[u8], ahash::RandomState> = HashSet::default();
            while seen.len() < replied
                && let Some((Element::Bytes(field), value)) = hash.random(random)
            {
                if seen.insert(field) {
                    let _ = reply_pair((Element::Bytes(field), value));
                }
            }
        }
        SampleCount::Distinct(_) => choose(hash.iter(), replied, total, random, |pair| {
            let _ = reply_pair(pair);
        }),
    }
}

const HSET: CommandRow = CommandRow {
    name: "hset",
    arity: Arity::AtLeast(4),
    flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::CHANGE),
    group: Group::Hash,
    since: "2.0.0",
    summary: "Sets fields of a hash.",
    complexity: "O(N) in the number of fields named",
    syntax: "key field value [field value ...]",
    run: Run::OnKeys(hset),
};

const HGET: CommandRow = CommandRow {
    name: "hget",
    arity: Arity::Exactly(3),
    flags: Flags::READONLY.and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::Hash,
    since: "2.0.0",
    summary: "Returns the value of a field of a hash.",
    complexity: "O(1)",
    syntax: "key field",
    run: Run::OnKeys(hget),
};

const HGETALL: CommandRow = CommandRow {
    name: "hgetall",
    arity: Arity::Exactly(2),
    flags: Flags::READONLY,
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::Hash,
    since: "2.0.0",
    summary: "Returns every field of a hash with its value.",
    complexity: "O(N) in the number of fields",
    syntax: "key",
    run: Run::OnKeys(hgetall),
};

pub const COMMANDS: &[CommandRow] = &[
    HSET,
    CommandRow {
        name: "hmset",
        summary: "Sets several fields of a hash; the old name of HSET.",
        run: Run::OnKeys(hmset),
        ..HSET
    },
    CommandRow {
        name: "hsetnx",
        arity: Arity::Exactly(4),
        keys: Keys::At(1, Access::INSERT),
        summary: "Sets a field of a hash that is not there yet.",
        complexity: "O(1)",
        syntax: "key field value",
        run: Run::OnKeys(hsetnx),
        ..HSET
    },
    HGET,
    CommandRow {
        name: "hmget",
        arity: Arity::AtLeast(3),
        summary: "Returns the values of several fields of a hash.",
        complexity: "O(N) in the number of fields named",
        syntax: "key field [field ...]",
        run: Run::OnKeys(hmget),
        ..HGET
    },
    HGETALL,
    CommandRow { name: "hkeys", summary: "Returns every field of a hash.", run: Run::OnKeys(hkeys), ..HGETALL },
    CommandRow {
        name: "hvals",
        summary: "Returns the value of every field of a hash.",
        run: Run::OnKeys(hvals),
        ..HGETALL
    },
    CommandRow {
        name: "hlen",
        arity: Arity::Exactly(2),
        keys: Keys::At(1, Access::LOOK),
        summary: "Counts the fields of a hash.",
        syntax: "key",
        run: Run::OnKeys(hlen),
        ..HGET
    },
    CommandRow {
        name: "hstrlen",
        keys: Keys::At(1, Access::LOOK),
        since: "3.2.0",
        summary: "Returns the length of the value of a field in bytes.",
        run: Run::OnKeys(hstrlen),
        ..HGET
    },
    CommandRow {
        name: "hexists",
        keys: Keys::At(1, Access::LOOK),
        summary: "Says whether a hash has a field.",
        run: Run::OnKeys(hexists),
        ..HGET
    },
    CommandRow {
        name: "hdel",
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.and(Flags::FAST),
        keys: Keys::At(1, Access::REMOVE_SOME),
        summary: "Removes fields of a hash.",
        syntax: "key field [field ...]",
        run: Run::OnKeys(hdel),
        ..HSET
    },
    CommandRow {
        name: "hscan",
        arity: Arity::AtLeast(3),
        since: "2.8.0",
        summary: "Walks over the fields of a hash, some with each call.",
        complexity: "O(1) for a call, O(N) in the number of fields for the whole walk",
        syntax: "key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
        run: Run::OnKeys(hscan),
        ..HGETALL
    },
    CommandRow {
        name: "hrandfield",
        arity: Arity::AtLeast(2),
        since: "6.2.0",
        summary: "Returns fields of a hash drawn at random.",
        complexity: "O(N) in the number of fields returned",
        syntax: "key [count [WITHVALUES]]",
        run: Run::OnKeys(hrandfield),
        ..HGETALL
    },
];
