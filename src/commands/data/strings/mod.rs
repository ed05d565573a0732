//! Strings as a whole: GET and SET in all their forms, MGET and MSET. What works inside a string is in `ranges`,
//! `counters`, `increx` and `lcs`. Comparisons with the old value are in `conditions`.

mod conditions;
pub mod counters;
mod increx;
pub mod lcs;
pub mod ranges;
mod set_options;

use conditions::Comparison;
use set_options::{Clause, Options};

use crate::base::clock::UnixMillis;
use crate::base::number::parse_i64;
use crate::commands::data::footprints;
use crate::config::NotifyFlags;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::{Disposal, Entry, Lookup, StringValue, Value, ValueKind};
use crate::resp::{Args, Reply};

/// GET key.
fn get(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    match cx.keyspace.read(cx.db(), key) {
        None => {
            cx.reply.null();
            Ok(())
        }
        Some(value) => reply_string(&mut cx.reply, value),
    }
}

/// With GET, SET also returns the old value. With a comparison, it looks at it.
fn access_of_set(args: &Args<'_>) -> Access {
    let gets = args.iter().skip(3).any(|option| crate::engine::arguments::is_word(option, "GET"));
    match gets {
        true => Access::CHANGE_AND_RETURN,
        false if args.iter().skip(3).any(|option| Comparison::named(option).is_some()) => Access::CHANGE,
        false => Access::WRITE,
    }
}

/// SET key value [NX | XX | IFEQ v | IFNE v | IFDEQ d | IFDNE d] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL].
fn set(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    const EVENTS: u32 = NotifyFlags::STRING | NotifyFlags::OVERWRITTEN | NotifyFlags::TYPE_CHANGED;
    if args.len() > 3 || cx.config.notify_keyspace_events.has_any(EVENTS) {
        return set_with_options(cx, args);
    }
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    store(&mut entry, args, 2);
    entry.set_expiry(None);
    cx.reply.ok();
    Ok(())
}

fn set_with_options(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let options = Options::of_set(args)?;
    let now = cx.keyspace.now();
    let deadline = options.deadline(now, "set")?;
    let has_passed = deadline.is_some_and(|deadline| deadline <= now && cx.removes_expired());
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    if options.get {
        reply_old(&mut cx.reply, &mut entry)?;
    }
    let mut goes_on = if entry.exists() { !options.nx } else { !options.xx };
    if let Some((comparison, operand)) = options.condition {
        goes_on = goes_on && comparison.holds(entry.value(), operand)?;
    }
    match (options.get, goes_on) {
        (true, _) => {}
        (false, true) => cx.reply.ok(),
        (false, false) => cx.reply.null(),
    }
    if !goes_on {
        return Ok(());
    }
    if has_passed {
        expire_at_once(cx, &args[1]);
        return Ok(());
    }
    replace(&mut entry, args, 2);
    if !options.keep_ttl {
        entry.set_expiry(deadline);
    }
    cx.notify(NotifyFlags::STRING, "set", &args[1]);
    if deadline.is_some() {
        cx.notify(NotifyFlags::GENERIC, "expire", &args[1]);
    }
    if cx.journals() {
        journal_set(cx, args, &options, deadline);
    }
    Ok(())
}

/// Ends a SET whose expiry has passed: the new value is never stored, and the old one is removed.
#[cold]
fn expire_at_once(cx: &mut DataContext<'_>, name: &[u8]) {
    let (key, disposal) = (cx.key(name), cx.keyspace.lazy_free.expired);
    cx.keyspace.stats.expired_keys += 1;
    if cx.keyspace.remove(cx.db(), key, disposal) {
        cx.notify(NotifyFlags::GENERIC, "del", name);
        cx.journal_as_removal(name, disposal == Disposal::Background);
    }
}

/// A SET that did something is recorded with the moment of its expiry, whatever form that had, and without GET and
/// comparisons.
#[cold]
fn journal_set(cx: &mut DataContext<'_>, args: &Args<'_>, options: &Options<'_>, deadline: Option<UnixMillis>) {
    match (options.expiry, deadline) {
        _ if options.condition.is_some() => journal_plain_set(cx, &args[1], &args[2], deadline, options.keep_ttl),
        (Some((Clause::PxAt, _)), _) => {}
        (Some(_), Some(deadline)) => {
            cx.journal_sharing(args, &[b"SET", &args[1], &args[2], b"PXAT"], deadline.get());
        }
        _ if options.get => {
            let words = args.iter().enumerate().filter(|(at, word)| *at < 3 || !is_word(word, "GET"));
            cx.journal_as(&words.map(|(_, word)| word).collect::<Vec<_>>());
        }
        _ => {}
    }
}

/// Records a SET that every server knows. `keep_ttl` counts only without a `deadline`.
fn journal_plain_set(cx: &mut DataContext<'_>, key: &[u8], value: &[u8], deadline: Option<UnixMillis>, keep_ttl: bool) {
    match deadline {
        Some(deadline) => cx.journal_as_number(&[b"SET", key, value, b"PXAT"], deadline.get()),
        None if keep_ttl => cx.journal_as(&[b"SET", key, value, b"KEEPTTL"]),
        None => cx.journal_as(&[b"SET", key, value]),
    }
}

/// SETNX key value: 1 when it was set, 0 when the key was there.
fn setnx(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    let absent = !entry.exists();
    if absent {
        store(&mut entry, args, 2);
        cx.notify(NotifyFlags::STRING, "set", &args[1]);
    }
    cx.reply.integer(i64::from(absent));
    Ok(())
}

/// SETEX key seconds value.
fn setex(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let deadline = Clause::Ex.deadline(&args[2], cx.keyspace.now(), "setex")?;
    set_until(cx, args, deadline)
}

/// PSETEX key milliseconds value.
fn psetex(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let deadline = Clause::Px.deadline(&args[2], cx.keyspace.now(), "psetex")?;
    set_until(cx, args, deadline)
}

fn set_until(cx: &mut DataContext<'_>, args: &Args<'_>, deadline: UnixMillis) -> CommandResult {
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    replace(&mut entry, args, 3);
    entry.set_expiry(Some(deadline));
    cx.reply.ok();
    cx.notify(NotifyFlags::STRING, "set", &args[1]);
    cx.notify(NotifyFlags::GENERIC, "expire", &args[1]);
    cx.journal_sharing(args, &[b"SET", &args[1], &args[3], b"PXAT"], deadline.get());
    Ok(())
}

/// GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]: GET that may change the expiry. A moment that has passed
/// removes the key.
fn getex(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let options = Options::of_getex(args)?;
    let (now, removes_expired) = (cx.keyspace.now(), cx.removes_expired());
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    // The time is checked only for a string that exists, and before anything is replied.
    let is_string = entry.value().is_some_and(|value| value.string().is_ok());
    let deadline = if is_string { options.deadline(now, "getex")? } else { None };
    reply_old(&mut cx.reply, &mut entry)?;
    let event = match deadline {
        None => (options.persist && entry.set_expiry(None)).then_some("persist"),
        Some(deadline) if deadline <= now && removes_expired => entry.remove().then_some("del"),
        Some(_) => entry.set_expiry(deadline).then_some("expire"),
    };
    let Some(event) = event else { return Ok(()) };
    cx.notify(NotifyFlags::GENERIC, event, &args[1]);
    match deadline {
        _ if event == "del" => {
            let in_background = cx.config.lazyfree_lazy_expire;
            cx.journal_as_removal(&args[1], in_background);
        }
        Some(deadline) => cx.journal_as_number(&[b"PEXPIREAT", &args[1]], deadline.get()),
        None => cx.journal_as(&[b"PERSIST", &args[1]]),
    }
    Ok(())
}

/// GETDEL key: the value, which is gone then.
fn getdel(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    reply_old(&mut cx.reply, &mut entry)?;
    if entry.remove() {
        cx.notify(NotifyFlags::GENERIC, "del", &args[1]);
        cx.journal_as_removal(&args[1], false);
    }
    Ok(())
}

/// GETSET key value: the old value; an expiry is gone then.
fn getset(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let key = cx.key(&args[1]);
    let mut entry = cx.keyspace.write(cx.db(), key);
    reply_old(&mut cx.reply, &mut entry)?;
    replace(&mut entry, args, 2);
    entry.set_expiry(None);
    cx.notify(NotifyFlags::STRING, "set", &args[1]);
    cx.journal_with(args, &[(0, b"SET")]);
    Ok(())
}

/// MGET key [key ...]: null for what is not there or no string.
fn mget(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    cx.reply.array(args.len() - 1);
    cx.for_each_key(args, 1, |cx, _, key| match cx.keyspace.read(cx.db(), key) {
        Some(value) => reply_string(&mut cx.reply, value).unwrap_or_else(|_| cx.reply.null()),
        None => cx.reply.null(),
    });
    Ok(())
}

/// MSET key value [key value ...].
fn mset(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    check_pairs(args, "mset")?;
    store_pairs(cx, args);
    cx.reply.ok();
    Ok(())
}

/// MSETNX key value [key value ...]: all or, when one of the keys is there, none.
fn msetnx(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    check_pairs(args, "msetnx")?;
    for name in args.iter().skip(1).step_by(2) {
        let key = cx.key(name);
        if cx.keyspace.inspect(cx.db(), key, Lookup::Quiet).is_some() {
            cx.reply.integer(0);
            return Ok(());
        }
    }
    store_pairs(cx, args);
    cx.reply.integer(1);
    Ok(())
}

/// MSETEX numkeys key value [key value ...] [NX | XX] [expiry | KEEPTTL]: sets all keys and replies 1, or none and
/// replies 0. Replicas and files get one SET for each key, in a transaction.
fn msetex(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let count = parse_i64(&args[1]).filter(|count| (1..=i64::from(i32::MAX)).contains(count));
    let end = 2 + 2 * count.ok_or(CommandError::text_static("ERR invalid numkeys value"))? as usize;
    if end > args.len() {
        return Err(CommandError::text_static("ERR wrong number of key-value pairs"));
    }
    let options = Options::of_msetex(args, end)?;
    let deadline = options.deadline(cx.keyspace.now(), "msetex")?;
    if options.nx || options.xx {
        for index in (2..end).step_by(2) {
            let key = cx.key(&args[index]);
            if cx.keyspace.inspect(cx.db(), key, Lookup::Quiet).is_some() != options.xx {
                cx.reply.integer(0);
                return Ok(());
            }
        }
    }
    for index in (2..end).step_by(2) {
        let name = &args[index];
        let key = cx.key(name);
        let mut entry = cx.keyspace.write(cx.db(), key);
        replace(&mut entry, args, index + 1);
        if !options.keep_ttl {
            entry.set_expiry(deadline);
        }
        cx.notify(NotifyFlags::STRING, "set", name);
        if deadline.is_some() {
            cx.notify(NotifyFlags::GENERIC, "expire", name);
        }
        journal_plain_set(cx, name, &args[index + 1], deadline, options.keep_ttl);
    }
    cx.reply.integer(1);
    Ok(())
}

fn check_pairs(args: &Args<'_>, command: &'static str) -> CommandResult {
    if args.len().is_multiple_of(2) { Err(CommandError::WrongArity(command.into())) } else { Ok(()) }
}

fn store_pairs(cx: &mut DataContext<'_>, args: &Args<'_>) {
    cx.for_each_key(args, 2, |cx, index, key| {
        let mut entry = cx.keyspace.write(cx.db(), key);
        replace(&mut entry, args, index + 1);
        entry.set_expiry(None);
        cx.notify(NotifyFlags::STRING, "set", key.bytes);
    });
}

/// As [`store`], for a key that may have a value: notes that it is overwritten.
#[inline]
fn replace(entry: &mut Entry<'_>, args: &Args<'_>, value_at: usize) {
    entry.note_overwrite(ValueKind::String);
    store(entry, args, value_at);
}

/// Stores an argument as the value: as an integer when it is one, shared when it was received into a buffer of its own.
#[inline]
pub(super) fn store(entry: &mut Entry<'_>, args: &Args<'_>, value_at: usize) {
    match args.shared(value_at) {
        Some(large) => entry.set_shared(large),
        None => entry.set_string(&args[value_at]),
    }
}

/// The value as a bulk string.
///
/// # Errors
/// `WrongType`: the value is no string.
#[inline(always)]
pub(super) fn reply_string(reply: &mut Reply<'_>, value: Value<'_>) -> CommandResult {
    match value.string()? {
        StringValue::Integer(integer) => reply.bulk_integer(integer),
        StringValue::Bytes(bytes) => reply.bulk(bytes),
        StringValue::Shared(bytes) => reply.bulk_shared(bytes),
    }
    Ok(())
}

/// The value at the write door as a bulk string, or null. Counts as a read.
fn reply_old(reply: &mut Reply<'_>, entry: &mut Entry<'_>) -> CommandResult {
    entry.count_read();
    match entry.value() {
        Some(value) => reply_string(reply, value),
        None => {
            reply.null();
            Ok(())
        }
    }
}

const GETSET: CommandRow = CommandRow {
    name: "getset",
    arity: Arity::Exactly(3),
    flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
    traits: &[],
    keys: Keys::At(1, Access::CHANGE_AND_RETURN),
    group: Group::String,
    since: "1.0.0",
    summary: "Sets the string at a key and returns the one before.",
    complexity: "O(1)",
    syntax: "key value",
    run: Run::OnKeys(getset),
};

const SETEX: CommandRow = CommandRow {
    name: "setex",
    arity: Arity::Exactly(4),
    flags: Flags::WRITE.and(Flags::DENYOOM),
    traits: &[],
    keys: Keys::At(1, Access::WRITE),
    group: Group::String,
    since: "2.0.0",
    summary: "Sets a string that expires after some seconds.",
    complexity: "O(1)",
    syntax: "key seconds value",
    run: Run::OnKeys(setex),
};

const MSET: CommandRow = CommandRow {
    name: "mset",
    arity: Arity::AtLeast(3),
    flags: Flags::WRITE.and(Flags::DENYOOM),
    traits: &[],
    keys: Keys::Range { first: 1, last: -1, step: 2, access: Access::WRITE.with(&footprints::MSET) },
    group: Group::String,
    since: "1.0.1",
    summary: "Sets the strings at several keys.",
    complexity: "O(N) in the number of keys",
    syntax: "key value [key value ...]",
    run: Run::OnKeys(mset),
};

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "get",
        arity: Arity::Exactly(2),
        flags: Flags::READONLY.and(Flags::FAST),
        traits: &[],
        keys: Keys::At(1, Access::READ),
        group: Group::String,
        since: "1.0.0",
        summary: "Returns the string at a key.",
        complexity: "O(1)",
        syntax: "key",
        run: Run::OnKeys(get),
    },
    CommandRow {
        name: "set",
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::BUNDLED),
        traits: &[],
        keys: Keys::At(1, Access::variable(access_of_set).with(&footprints::SET)),
        group: Group::String,
        since: "1.0.0",
        summary: "Sets the string at a key, whatever was there before.",
        complexity: "O(1)",
        syntax: "key value [NX | XX | IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest] [GET] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
        run: Run::OnKeys(set),
    },
    CommandRow {
        name: "getex",
        arity: Arity::AtLeast(2),
        flags: Flags::WRITE.and(Flags::FAST),
        since: "6.2.0",
        summary: "Returns the string at a key and changes when it expires.",
        syntax: "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST]",
        run: Run::OnKeys(getex),
        ..GETSET
    },
    CommandRow {
        name: "getdel",
        arity: Arity::Exactly(2),
        flags: Flags::WRITE.and(Flags::FAST),
        keys: Keys::At(1, Access::TAKE),
        since: "6.2.0",
        summary: "Returns the string at a key and removes the key.",
        syntax: "key",
        run: Run::OnKeys(getdel),
        ..GETSET
    },
    GETSET,
    CommandRow {
        name: "setnx",
        keys: Keys::At(1, Access::REPLACE),
        summary: "Sets the string at a key that is not there yet.",
        run: Run::OnKeys(setnx),
        ..GETSET
    },
    SETEX,
    CommandRow {
        name: "psetex",
        since: "2.6.0",
        summary: "Sets a string that expires after some milliseconds.",
        syntax: "key milliseconds value",
        run: Run::OnKeys(psetex),
        ..SETEX
    },
    CommandRow {
        name: "mget",
        arity: Arity::AtLeast(2),
        flags: Flags::READONLY.and(Flags::FAST),
        traits: &[],
        keys: Keys::Range { first: 1, last: -1, step: 1, access: Access::READ.with(&footprints::MGET) },
        group: Group::String,
        since: "1.0.0",
        summary: "Returns the strings at several keys.",
        complexity: "O(N) in the number of keys",
        syntax: "key [key ...]",
        run: Run::OnKeys(mget),
    },
    MSET,
    CommandRow {
        name: "msetnx",
        keys: Keys::Range { first: 1, last: -1, step: 2, access: Access::REPLACE },
        summary: "Sets the strings at several keys if none of them is there yet.",
        run: Run::OnKeys(msetnx),
        ..MSET
    },
    CommandRow {
        name: "msetex",
        arity: Arity::AtLeast(4),
        keys: Keys::CountedPairs { count_at: 1, access: Access::WRITE.with(&footprints::MSETEX) },
        since: "8.4.0",
        summary: "Sets the strings at several keys, with one expiry for all.",
        syntax: "numkeys key value [key value ...] [NX | XX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
        run: Run::OnKeys(msetex),
        ..MSET
    },
    conditions::DELEX,
    conditions::DELIFEQ,
    conditions::DIGEST,
    increx::INCREX,
];
