//! OBJECT: how values are kept. Looks count as reads, but date no access.

use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::{AccessPolicy, KeyFacts, Lookup};
use crate::resp::Args;

/// OBJECT ENCODING key.
fn encoding(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    match look(cx, args, |facts| facts.encoding_name()) {
        None => cx.reply.null(),
        Some(name) => cx.reply.bulk(name.as_bytes()),
    }
    Ok(())
}

/// OBJECT FREQ key.
fn freq(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let tracked = matches!(cx.keyspace.access_policy(), AccessPolicy::Lfu { .. });
    match look(cx, args, |info| info.frequency) {
        None => cx.reply.null(),
        Some(_) if !tracked => {
            return Err(CommandError::text_static(
                "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
                 switching between policies at runtime LRU and LFU data will take some time to adjust.",
            ));
        }
        Some(frequency) => cx.reply.integer(frequency.into()),
    }
    Ok(())
}

/// OBJECT IDLETIME key, in seconds.
fn idletime(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let tracked = !matches!(cx.keyspace.access_policy(), AccessPolicy::Lfu { .. });
    match look(cx, args, |info| info.idle_seconds) {
        None => cx.reply.null(),
        Some(_) if !tracked => {
            return Err(CommandError::text_static(
                "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching \
                 between policies at runtime LRU and LFU data will take some time to adjust.",
            ));
        }
        Some(idle_seconds) => cx.reply.integer(idle_seconds as i64),
    }
    Ok(())
}

/// OBJECT REFCOUNT key. Every value has one owner.
fn refcount(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    match look(cx, args, |_| 1) {
        None => cx.reply.null(),
        Some(count) => cx.reply.integer(count),
    }
    Ok(())
}

/// OBJECT HELP.
fn help(cx: &mut DataContext<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "OBJECT",
        &[
            "ENCODING <key>",
            "    How the value is encoded in memory.",
            "FREQ <key>",
            "    How often the key is used, on a logarithmic scale that decays with time.",
            "IDLETIME <key>",
            "    Seconds since the key was last used.",
            "REFCOUNT <key>",
            "    References that the value has.",
        ],
    );
    Ok(())
}

/// Counts a hit or a miss, but publishes no `keymiss`.
fn look<T>(cx: &mut DataContext<'_>, args: &Args<'_>, pick: impl FnOnce(KeyFacts<'_>) -> T) -> Option<T> {
    let key = cx.key(&args[2]);
    let facts = cx.keyspace.inspect(cx.db(), key, Lookup::Quiet).map(pick);
    cx.keyspace.stats.hits += u64::from(facts.is_some());
    cx.keyspace.stats.misses += u64::from(facts.is_none());
    facts
}

const OBJECT_ENCODING: CommandRow = CommandRow {
    name: "object|encoding",
    arity: Arity::Exactly(3),
    flags: Flags::READONLY,
    traits: &[],
    keys: Keys::At(2, Access::LOOK),
    group: Group::Generic,
    since: "2.2.3",
    summary: "Returns how the value at a key is encoded.",
    complexity: "O(1)",
    syntax: "key",
    run: Run::OnKeys(encoding),
};

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "object",
        arity: Arity::AtLeast(2),
        flags: Flags::NONE,
        traits: &[],
        keys: Keys::None,
        group: Group::Generic,
        since: "2.2.3",
        summary: "Tells how values are kept.",
        complexity: "Depends on the sub-command.",
        syntax: "",
        run: Run::Container,
    },
    OBJECT_ENCODING,
    CommandRow {
        name: "object|freq",
        since: "4.0.0",
        summary: "Returns how often a key is used, on a logarithmic scale.",
        run: Run::OnKeys(freq),
        ..OBJECT_ENCODING
    },
    CommandRow {
        name: "object|help",
        arity: Arity::Exactly(2),
        flags: Flags::LOADING.and(Flags::STALE),
        traits: &[],
        keys: Keys::None,
        group: Group::Generic,
        since: "6.2.0",
        summary: "Lists the sub-commands.",
        complexity: "O(1)",
        syntax: "",
        run: Run::Anywhere(help),
    },
    CommandRow {
        name: "object|idletime",
        summary: "Returns how many seconds ago a key was last used.",
        run: Run::OnKeys(idletime),
        ..OBJECT_ENCODING
    },
    CommandRow {
        name: "object|refcount",
        summary: "Returns how many references the value at a key has.",
        run: Run::OnKeys(refcount),
        ..OBJECT_ENCODING
    },
];
