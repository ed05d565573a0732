//! Walks over all keys of a database: SCAN, KEYS, RANDOMKEY, DBSIZE. Every core does its share.
//! On a core's own port that core alone is asked. A pattern that names a hash tag limits the walk to the slot of that tag.

use crate::base::glob;
use crate::base::slot::{SLOTS_COUNT, Slot, slot_of_pattern};
use crate::commands::data::collection_scan::{NamesOnly, parse_cursor};
use crate::engine::arguments::{integer, is_word, text};
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::memory::{HUGE_BYTES, Use};
use crate::engine::memory_limit;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Part};
use crate::keyspace::ScanCursor;
use crate::resp::{Args, OUTPUT_LIMIT_EXCEEDED, Reply, ReplyBuffer};

/// Keys that SCAN looks at when it is not told.
const COUNT_DEFAULT: usize = 10;

/// Keys found on one core, in order of their slots, as the bulk strings of a reply.
#[derive(Default)]
struct Found {
    /// They are never copied: all keys of a node can take a good part of its memory.
    bulks: ReplyBuffer,
    slots: Vec<FoundInSlot>,
}

struct FoundInSlot {
    slot: Slot,
    keys_count: usize,
    /// Where the slot's keys end in `bulks`.
    end: usize,
}

impl Found {
    /// With room for about so many keys, unless they are very many.
    fn with_room(keys_count: usize) -> Found {
        const BULK_BYTES: usize = 64;
        let keys_count = keys_count.min(128);
        let mut bulks = ReplyBuffer::new();
        bulks.append(|bytes| bytes.reserve(keys_count * BULK_BYTES));
        Found { bulks, slots: Vec::with_capacity(keys_count) }
    }

    fn push(&mut self, slot: Slot, key: &[u8]) {
        self.bulks.append(|bytes| Reply::append_bulk(bytes, key));
        let end = self.bulks.len_bytes();
        match self.slots.last_mut() {
            Some(last) if last.slot == slot => {
                last.keys_count += 1;
                last.end = end;
            }
            _ => self.slots.push(FoundInSlot { slot, keys_count: 1, end }),
        }
    }

    /// Forgets the keys of the slots from `slot` on.
    fn cut_at(&mut self, slot: usize) {
        let kept = self.slots.partition_point(|found| found.slot.index() < slot);
        self.slots.truncate(kept);
        self.bulks.drop_last(self.bulks.len_bytes() - self.slots.last().map_or(0, |last| last.end));
    }

    fn keys_count(&self) -> usize {
        self.slots.iter().map(|found| found.keys_count).sum()
    }
}

fn reply_found<T>(reply: &mut Reply<'_>, shares: &mut [T], found: impl Fn(&mut T) -> &mut Found) {
    reply.array(shares.iter_mut().map(|share| found(share).keys_count()).sum());
    shares.iter_mut().for_each(|share| reply.append(&mut found(share).bulks));
}

/// SCAN's arguments.
struct Scan<'a> {
    cursor: ScanCursor,
    count: usize,
    pattern: Option<&'a [u8]>,
    type_name: Option<&'a [u8]>,
}

impl<'a> Scan<'a> {
    fn parse(args: &Args<'a>) -> Result<Scan<'a>, CommandError> {
        let mut scan = Scan {
            cursor: ScanCursor::new(parse_cursor(&args[1])?),
            count: COUNT_DEFAULT,
            pattern: None,
            type_name: None,
        };
        let mut index = 2;
        while let Some(option) = args.get(index) {
            NamesOnly::check(option, None)?;
            let argument = args.get(index + 1).ok_or(CommandError::Syntax)?;
            if is_word(option, "COUNT") {
                let count = integer(argument)?;
                scan.count = usize::try_from(count).ok().filter(|n| *n > 0).ok_or(CommandError::Syntax)?;
            } else if is_word(option, "MATCH") {
                scan.pattern = (argument != b"*").then_some(argument);
            } else if is_word(option, "TYPE") {
                scan.type_name = Some(text(argument));
            } else {
                return Err(CommandError::Syntax);
            }
            index += 2;
        }
        Ok(scan)
    }

    /// A type that nothing has, or that nobody knows, matches no key.
    fn wants(&self, key: &[u8], type_name: &str) -> bool {
        self.type_name.is_none_or(|wanted| wanted.eq_ignore_ascii_case(type_name.as_bytes()))
            && self.pattern.is_none_or(|pattern| glob::matches(pattern, key, false))
    }
}

struct ScanShare {
    found: Found,
    /// Where this core goes on.
    next: ScanCursor,
}

/// SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]: up to `count` keys of each core.
fn scan_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    let scan = Scan::parse(args)?;
    let mut found = Found::with_room(scan.count);
    let (cursor, end_slot) = match scan.pattern.and_then(slot_of_pattern) {
        Some(slot) => (scan.cursor.max(ScanCursor::before(slot)), slot.index() + 1),
        None => (scan.cursor, SLOTS_COUNT),
    };
    let bytes_max = found_bytes_max(cx, scan.pattern);
    let next =
        cx.core.keyspace.scan_until(cx.caller.db as usize, cursor, end_slot, scan.count, &mut |slot, key, kind| {
            if found.bulks.len_bytes() <= bytes_max && scan.wants(key, kind.type_name()) {
                found.push(slot, key);
            }
        });
    if found.bulks.len_bytes() > bytes_max {
        return Err(cx.core.memory.work.refusal());
    }
    Ok(Part::new(ScanShare { found, next }))
}

/// The most bytes of names that this core may find. The other cores collect theirs at the same time, unless the pattern
/// names a slot.
#[inline]
fn found_bytes_max(cx: &Context<'_>, pattern: Option<&[u8]>) -> usize {
    let work = &cx.core.memory.work;
    if !work.may_refuse(&cx.caller) {
        return usize::MAX;
    }
    let cores_count = if pattern.and_then(slot_of_pattern).is_some() { 1 } else { cx.core.view.owners.cores_count() };
    work.limit_bytes(Use::Reply).min(work.limit_bytes(Use::Shares).max(HUGE_BYTES) / cores_count)
}

/// The walk goes on at the lowest of the positions where cores stopped. Slots have one owner each, so whatever
/// another core found from that slot on is left for the next call, and nothing is passed over.
fn scan_merge(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let mut shares: Vec<ScanShare> = parts.into_iter().map(Part::take).collect();
    let stopped = shares.iter().map(|share| share.next).filter(|next| *next != ScanCursor::START);
    let next = stopped.min().unwrap_or(ScanCursor::START);
    if next != ScanCursor::START {
        for share in shares.iter_mut().filter(|share| share.next != next) {
            share.found.cut_at(next.slot_index());
        }
    }
    cx.reply.array(2);
    cx.reply.bulk_integer(next.get() as i64);
    reply_found(&mut cx.reply, &mut shares, |share| &mut share.found);
    Ok(())
}

/// KEYS pattern.
fn keys_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    let pattern = &args[1];
    let all = pattern == b"*";
    let mut found = Found::default();
    let work = &cx.core.memory.work;
    let output_bytes_max = memory_limit::output_bytes_max(cx.core, &cx.caller);
    let bytes_max = found_bytes_max(cx, Some(pattern)).min(output_bytes_max);
    let mut visit = |slot: Slot, key: &[u8]| {
        if found.bulks.len_bytes() <= bytes_max && (all || glob::matches(pattern, key, false)) {
            found.push(slot, key);
        }
    };
    let (keyspace, db) = (&cx.core.keyspace, cx.caller.db as usize);
    match slot_of_pattern(pattern) {
        // The keys of a slot that is being imported are not this node's yet.
        Some(slot) if cx.core.view.migration.hidden.as_ref().is_some_and(|hidden| hidden.contains(slot)) => {}
        Some(slot) => keyspace.for_each_in_slot(db, slot, usize::MAX, &mut |key, _| visit(slot, key)),
        None => keyspace.for_each(db, &mut |slot, key, _| visit(slot, key)),
    }
    match found.bulks.len_bytes() {
        bytes if bytes > output_bytes_max => Err(CommandError::text_static(OUTPUT_LIMIT_EXCEEDED)),
        bytes if bytes > bytes_max => Err(work.refusal()),
        _ => Ok(Part::new(found)),
    }
}

fn keys_merge(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let mut found: Vec<Found> = parts.into_iter().map(Part::take).collect();
    reply_found(&mut cx.reply, &mut found, |found| found);
    Ok(())
}

/// A core's number of keys, and one of them.
struct RandomShare {
    keys_count: u64,
    key: Option<Vec<u8>>,
}

/// RANDOMKEY.
fn randomkey_part(cx: &mut Context<'_>, _: &Args<'_>) -> Result<Part, CommandError> {
    let (db, core) = (cx.caller.db as usize, &mut *cx.core);
    let key = core.keyspace.random_key(db, &mut core.random);
    Ok(Part::new(RandomShare { keys_count: core.keyspace.len(db), key }))
}

/// Each core weighs as much as it has keys.
fn randomkey_merge(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let shares: Vec<RandomShare> = parts.into_iter().map(Part::take).collect();
    let total = shares.iter().map(|share| share.keys_count).sum();
    let mut left = cx.core.random.below(total);
    for share in shares {
        match share.key {
            Some(key) if left < share.keys_count => {
                cx.reply.bulk(&key);
                return Ok(());
            }
            _ => left = left.saturating_sub(share.keys_count),
        }
    }
    cx.reply.null();
    Ok(())
}

/// DBSIZE: expired keys that nobody has met yet count.
fn dbsize_part(cx: &mut Context<'_>, _: &Args<'_>) -> Result<Part, CommandError> {
    Ok(Part::new(cx.core.keyspace.len(cx.caller.db as usize)))
}

fn dbsize_merge(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let total: u64 = parts.into_iter().map(Part::take::<u64>).sum();
    cx.reply.integer(total as i64);
    Ok(())
}

const RANDOMKEY: CommandRow = CommandRow {
    name: "randomkey",
    arity: Arity::Exactly(1),
    flags: Flags::READONLY.and(Flags::TOUCHES_ARBITRARY_KEYS).and(Flags::BY_CORE),
    traits: &[],
    keys: Keys::None,
    group: Group::Generic,
    since: "1.0.0",
    summary: "Returns the name of a random key.",
    complexity: "O(1)",
    syntax: "",
    run: Run::OnEveryCore { part: randomkey_part, merge: randomkey_merge },
};

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "scan",
        arity: Arity::AtLeast(2),
        since: "2.8.0",
        summary: "Walks over the keys of the database, some with each call.",
        complexity: "O(1) for a call, O(N) in the number of keys for the whole walk",
        syntax: "cursor [MATCH pattern] [COUNT count] [TYPE type]",
        run: Run::OnEveryCore { part: scan_part, merge: scan_merge },
        ..RANDOMKEY
    },
    CommandRow {
        name: "keys",
        arity: Arity::Exactly(2),
        flags: Flags::READONLY.and(Flags::DANGEROUS).and(Flags::BY_CORE),
        summary: "Returns the names of all keys that match a pattern.",
        complexity: "O(N) in the number of keys of the database",
        syntax: "pattern",
        run: Run::OnEveryCore { part: keys_part, merge: keys_merge },
        ..RANDOMKEY
    },
    RANDOMKEY,
    CommandRow {
        name: "dbsize",
        flags: Flags::READONLY.and(Flags::FAST).and(Flags::KEYSPACE).and(Flags::BY_CORE),
        group: Group::Server,
        summary: "Counts the keys of the database.",
        run: Run::OnEveryCore { part: dbsize_part, merge: dbsize_merge },
        ..RANDOMKEY
    },
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    fn error_of(line: &str) -> Option<CommandError> {
        let args: ArgsBuf = line.split(' ').collect();
        Scan::parse(&args.as_args()).err()
    }

    #[test]
    fn scans_arguments_are_refused_as_redis_does() {
        for line in ["scan x", "scan 1x", "scan -"] {
            assert_eq!(error_of(line), Some(CommandError::InvalidCursor), "{line}");
        }
        for line in ["scan 0 count 0", "scan 0 count -1", "scan 0 count", "scan 0 match", "scan 0 x y"] {
            assert_eq!(error_of(line), Some(CommandError::Syntax), "{line}");
        }
        assert_eq!(error_of("scan 0 count x"), Some(CommandError::NotAnInteger));
        assert_eq!(error_of("scan 18446744073709551615 match a* count 1 type nonsense"), None);
    }

    #[test]
    fn what_lies_behind_the_cut_is_left_for_the_next_call() {
        let mut found = Found::default();
        for (slot, key) in [(1, "a"), (1, "b"), (7, "c"), (9, "d")] {
            found.push(Slot::new(slot), key.as_bytes());
        }
        assert_eq!(found.keys_count(), 4);
        found.cut_at(9);
        assert_eq!((found.keys_count(), &found.bulks.to_vec()[..]), (3, &b"$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n"[..]));
        found.cut_at(2);
        assert_eq!(found.keys_count(), 2);
        found.cut_at(0);
        assert_eq!((found.keys_count(), found.bulks.len_bytes()), (0, 0));
    }
}
