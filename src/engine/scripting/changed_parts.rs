//! Which part of a large value a command may change, so that the undo log need not copy all of it (`keyspace::undo`).
//!
//! A part may be larger than the change, never smaller. A command that is not listed here, or has arguments that this file
//! does not understand, gets a copy of the whole value. If that is not cheap, its script runs with all keys.

use std::ops::ControlFlow;

use crate::base::number::{parse_f64, parse_i64};
use crate::config::Config;
use crate::engine::arguments::is_word;
use crate::engine::core::Core;
use crate::engine::keys;
use crate::engine::spec::{CommandSpec, Group};
use crate::keyspace::list::{End, List, ListLimits, position, span};
use crate::keyspace::sorted_set::{ScoreRange, SortedSet};
use crate::keyspace::stream::Log;
use crate::keyspace::undo::{self, Part, Room};
use crate::keyspace::{Key, Object, Value};
use crate::resp::Args;

/// A command that changes a list further from its end gets no part.
const LIST_DEPTH_MAX: usize = 1024;

/// Saves the parts that a write is about to change, if an undo log is open. Returns false if undoing the command would
/// need a slow copy, or more than `room`.
pub(super) fn save(core: &mut Core, db: usize, spec: &CommandSpec, args: &Args<'_>, room: &mut Room) -> bool {
    undo::begin_command(&mut core.keyspace);
    // Removed entries move into the log.
    if matches!(spec.name, "del" | "unlink") {
        return true;
    }
    // XREADGROUP changes what its row says it reads.
    let is_changed = |at: &usize| keys::access_at(spec, args, *at).key_use().writes || spec.group == Group::Stream;
    // A request with wrong keys fails by itself.
    keys::indexes(spec, args).into_iter().flatten().filter(is_changed).all(|at| {
        let key = Key::new(&args[at]);
        let Some(entry) = core.keyspace.entry_as_it_is(db, key) else { return true };
        let part = match entry.value {
            // The copy shares the string's buffer, until a command changes that in place.
            Value::String(_) if !matches!(spec.name, "append" | "setrange" | "setbit" | "bitfield") => return true,
            _ if undo::has_whole(&core.keyspace, db, key) => return true,
            Value::Object(object) if object.free_effort() > 1 => {
                part_of(object, spec.name, args, at, &core.config, room)
            }
            _ => None,
        };
        let Some(part) = part else { return undo::is_cheap_to_copy(entry.value, room) };
        undo::save_part(&mut core.keyspace, db, key, part);
        true
    })
}

/// The part that the command `name` may change of the collection at its argument `key_at`.
fn part_of(
    object: &Object,
    name: &str,
    args: &Args<'_>,
    key_at: usize,
    config: &Config,
    room: &mut Room,
) -> Option<Part> {
    let words = args.iter().skip(2);
    match (name, object) {
        // The keyspace counts these values by their expiries and types.
        (_, Object::Module(_)) => None,
        (_, Object::Hash(hash)) if hash.has_expiries() => None,
        ("expire" | "pexpire" | "expireat" | "pexpireat" | "persist", _) => Some(Part::NoElements),
        ("hset" | "hmset" | "hsetnx" | "hincrby" | "hincrbyfloat", _) => Part::of_names(object, words.step_by(2), room),
        ("hdel" | "sadd" | "srem" | "zrem", _) => Part::of_names(object, words, room),
        // The pairs end with the last argument. Options count as members, which does no harm.
        ("zadd", _) => Part::of_names(object, words.skip(1 - args.len() % 2).step_by(2), room),
        ("zincrby" | "smove", _) => Part::of_names(object, words.skip(1), room),
        (_, Object::SortedSet(set)) => {
            removed_ranks(set, name, args).and_then(|ranks| Part::of_ranks(set, ranks, room))
        }
        (_, Object::List(list)) => {
            let limits = ListLimits { size: config.list_max_listpack_size, compress_depth: config.list_compress_depth };
            changed_end(list, name, args, key_at)
                .and_then(|(end, count)| Part::of_list_end(list, end, count, limits, room))
        }
        ("xadd" | "xtrim", Object::Stream(stream)) => changed_ends(&stream.log, name == "xadd", args, room.0),
        _ => None,
    }
}

/// The ranks of the members that a command removes by their order.
fn removed_ranks(set: &SortedSet, name: &str, args: &Args<'_>) -> Option<std::ops::Range<usize>> {
    let bound = |word: &[u8]| {
        let number = word.strip_prefix(b"(");
        Some((parse_f64(number.unwrap_or(word))?, number.is_some()))
    };
    match name {
        "zpopmin" => Some(0..popped_count(args)?.min(set.len())),
        "zpopmax" => Some(set.len().saturating_sub(popped_count(args)?)..set.len()),
        "zremrangebyrank" => {
            let (first, count) = span(parse_i64(&args[2])?, parse_i64(&args[3])?, set.len());
            Some(first..first + count)
        }
        "zremrangebyscore" => {
            let (min, min_exclusive) = bound(&args[2])?;
            let (max, max_exclusive) = bound(&args[3])?;
            Some(set.ranks_by_score(&ScoreRange { min, max, min_exclusive, max_exclusive }))
        }
        _ => None,
    }
}

/// The optional count behind the key of a command that pops.
fn popped_count(args: &Args<'_>) -> Option<usize> {
    args.get(2).map_or(Some(1), |count| usize::try_from(parse_i64(count)?).ok())
}

/// The only end of a list that a command changes, and how many of the elements there it may change or remove.
fn changed_end(list: &List, name: &str, args: &Args<'_>, key_at: usize) -> Option<(End, usize)> {
    let is_source = key_at == 1;
    let named_end = |word: &[u8]| if is_word(word, "LEFT") { End::Front } else { End::Back };
    match name {
        "lpush" | "lpushx" => Some((End::Front, 0)),
        "rpush" | "rpushx" => Some((End::Back, 0)),
        "lpop" => Some((End::Front, popped_count(args)?)),
        "rpop" => Some((End::Back, popped_count(args)?)),
        "rpoplpush" | "lmove" if args[1] == args[2] => None,
        "rpoplpush" => Some(if is_source { (End::Back, 1) } else { (End::Front, 0) }),
        "lmove" => Some(if is_source { (named_end(&args[3]), 1) } else { (named_end(&args[4]), 0) }),
        "ltrim" => match span(parse_i64(&args[2])?, parse_i64(&args[3])?, list.len()) {
            (0, kept_count) => Some((End::Back, list.len() - kept_count)),
            (first, kept_count) => (first + kept_count == list.len()).then_some((End::Front, first)),
        },
        "lset" => {
            let index = position(parse_i64(&args[2])?, list.len())?;
            let ends = [(End::Front, index + 1), (End::Back, list.len() - index)];
            ends.into_iter().find(|(_, count)| *count <= LIST_DEPTH_MAX)
        }
        "lrem" => Some(last_match(list, parse_i64(&args[2])?, &args[3])).filter(|(_, count)| *count <= LIST_DEPTH_MAX),
        _ => None,
    }
}

/// The end at which `LREM key count element` begins, and how many elements it passes up to the last one that it removes.
fn last_match(list: &List, count: i64, element: &[u8]) -> (End, usize) {
    let end = if count < 0 { End::Back } else { End::Front };
    let mut left_count = if count == 0 { u64::MAX } else { count.unsigned_abs() };
    let mut passed_count = 0;
    let mut depth = 0;
    list.walk(0, list.len(), end, |item| {
        passed_count += 1;
        if item.element().is(element) {
            depth = passed_count;
            left_count -= 1;
        }
        if left_count == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    (end, depth)
}

/// The nodes that XADD or XTRIM may change. `None` with other options than NOMKSTREAM and MAXLEN.
fn changed_ends(log: &Log, is_adding: bool, args: &Args<'_>, room_bytes: usize) -> Option<Part> {
    let mut words = args.iter().skip(2).peekable();
    words.next_if(|word| is_word(word, "NOMKSTREAM"));
    let mut length_max = u64::MAX;
    let mut keeps_nodes_whole = false;
    if words.next_if(|word| is_word(word, "MAXLEN")).is_some() {
        keeps_nodes_whole = words.next_if(|word| matches!(*word, b"~" | b"=")).is_some_and(|sign| sign == b"~");
        length_max = u64::try_from(parse_i64(words.next()?)?).ok()?;
    }
    let is_id = |word: &[u8]| word == b"*" || word.first().is_some_and(u8::is_ascii_digit);
    let is_understood = if is_adding { words.next().is_some_and(is_id) } else { words.next().is_none() };
    let ends = is_understood.then(|| log.save_ends(is_adding, length_max, keeps_nodes_whole, room_bytes))??;
    Some(Part::StreamEnds(Box::new(ends)))
}
