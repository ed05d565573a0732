//! COMMANDLOG, and SLOWLOG, which shows one of its logs. Each core has the entries of its own clients.

use std::collections::VecDeque;

use crate::base::sorting::CompactSort;
use crate::commands::answer_ok;
use crate::engine::arguments::integer;
use crate::engine::command_log::{LogEntry, LogKind};
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Part, Trait};
use crate::engine::table::table;
use crate::resp::Args;

/// Entries that SLOWLOG GET shows when it is not told how many.
const SHOWN_COUNT: usize = 10;

const ADMIN: Flags = Flags::ADMIN.and(Flags::LOADING).and(Flags::STALE);

const SLOWLOG: CommandRow = CommandRow {
    name: "slowlog",
    arity: Arity::AtLeast(2),
    flags: Flags::NONE,
    traits: &[],
    keys: Keys::None,
    group: Group::Server,
    since: "2.2.12",
    summary: "Shows and clears the log of slow calls.",
    complexity: "Depends on subcommand.",
    syntax: "",
    run: Run::Container,
};
const OF_SLOWLOG: CommandRow = CommandRow { arity: Arity::Exactly(2), flags: ADMIN, complexity: "O(1)", ..SLOWLOG };
const OF_COMMANDLOG: CommandRow = CommandRow { since: "8.1.0", ..OF_SLOWLOG };

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    SLOWLOG,
    CommandRow {
        name: "slowlog|get",
        arity: Arity::AtLeast(2),
        traits: &[Trait::OnlyReports],
        summary: "Lists slow calls, newest first.",
        complexity: "O(N) where N is the number of entries returned",
        syntax: "[count]",
        run: Run::OnEveryCore { part: get_part, merge: get_merge },
        ..OF_SLOWLOG
    },
    CommandRow {
        name: "slowlog|len",
        traits: &[Trait::OnlyReports],
        summary: "Counts the slow calls in the log.",
        run: Run::OnEveryCore { part: len_part, merge: len_merge },
        ..OF_SLOWLOG
    },
    CommandRow {
        name: "slowlog|reset",
        summary: "Empties the log of slow calls.",
        complexity: "O(N) where N is the number of entries in the slowlog",
        run: Run::OnEveryCore { part: reset_part, merge: answer_ok },
        ..OF_SLOWLOG
    },
    CommandRow {
        name: "slowlog|help",
        flags: Flags::LOADING.and(Flags::STALE),
        since: "6.2.0",
        summary: "Explains the subcommands of SLOWLOG.",
        run: Run::OnConnection(slowlog_help),
        ..OF_SLOWLOG
    },
    CommandRow {
        name: "commandlog",
        since: "8.1.0",
        summary: "Shows and clears the logs of slow calls, large requests, large replies and stalls.",
        ..SLOWLOG
    },
    CommandRow {
        name: "commandlog|get",
        arity: Arity::Exactly(4),
        traits: &[Trait::OnlyReports],
        summary: "Lists the entries of a log, newest first.",
        complexity: "O(N) where N is the number of entries returned",
        syntax: "count <SLOW | LARGE-REQUEST | LARGE-REPLY | STALL>",
        run: Run::OnEveryCore { part: get_part, merge: get_merge },
        ..OF_COMMANDLOG
    },
    CommandRow {
        name: "commandlog|len",
        arity: Arity::Exactly(3),
        traits: &[Trait::OnlyReports],
        summary: "Counts the entries of a log.",
        syntax: "<SLOW | LARGE-REQUEST | LARGE-REPLY | STALL>",
        run: Run::OnEveryCore { part: len_part, merge: len_merge },
        ..OF_COMMANDLOG
    },
    CommandRow {
        name: "commandlog|reset",
        arity: Arity::Exactly(3),
        summary: "Empties a log.",
        complexity: "O(N) where N is the number of entries in the log",
        syntax: "<SLOW | LARGE-REQUEST | LARGE-REPLY | STALL>",
        run: Run::OnEveryCore { part: reset_part, merge: answer_ok },
        ..OF_COMMANDLOG
    },
    CommandRow {
        name: "commandlog|help",
        flags: Flags::LOADING.and(Flags::STALE),
        summary: "Explains the subcommands of COMMANDLOG.",
        run: Run::OnConnection(commandlog_help),
        ..OF_COMMANDLOG
    },
];

/// Whether the request is for SLOWLOG. Its first word does not tell, because the command may have been renamed.
fn is_slowlog(args: &Args<'_>) -> bool {
    args.get(0).and_then(|name| table().find(name)).is_some_and(|command| command.spec().name == "slowlog")
}

/// The log that a request means: COMMANDLOG names it in its last argument.
fn kind(args: &Args<'_>) -> Result<LogKind, CommandError> {
    if is_slowlog(args) {
        return Ok(LogKind::Slow);
    }
    args.iter()
        .last()
        .and_then(LogKind::parse)
        .ok_or(CommandError::text_static("ERR type should be one of the following: slow, large-request, large-reply"))
}

/// How many entries are asked for: `usize::MAX` for all.
fn count(args: &Args<'_>) -> Result<usize, CommandError> {
    const WRONG: CommandError = CommandError::text_static("ERR count should be greater than or equal to -1");
    match (args.len() - usize::from(!is_slowlog(args)), args.get(2).map(integer)) {
        (2, _) => Ok(SHOWN_COUNT),
        (3, Some(Ok(-1))) => Ok(usize::MAX),
        (3, Some(Ok(count))) => usize::try_from(count).map_err(|_| WRONG),
        (3, _) => Err(WRONG),
        _ => {
            let given = String::from_utf8_lossy(&args[1]);
            Err(CommandError::formatted(format!(
                "ERR unknown subcommand or wrong number of arguments for '{given}'. Try SLOWLOG HELP."
            )))
        }
    }
}

/// SLOWLOG GET [count] and COMMANDLOG GET count type, one core's share.
fn get_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    let count = count(args)?;
    Ok(entries_part(cx, kind(args)?, count))
}

/// One core's newest `count` entries of a log, for [`merged_entries`].
pub(super) fn entries_part(cx: &Context<'_>, kind: LogKind, count: usize) -> Part {
    Part::new(Vec::from_iter(cx.core.observed.command_logs.entries(kind).iter().take(count).cloned()))
}

/// The log of the node, newest first.
pub(super) fn merged_entries(cx: &Context<'_>, kind: LogKind, parts: Vec<Part>) -> VecDeque<LogEntry> {
    let mut entries: Vec<LogEntry> = parts.into_iter().flat_map(Part::take::<Vec<LogEntry>>).collect();
    entries.compact_sort_by_key(|entry| std::cmp::Reverse((entry.unix_us, entry.id)));
    let mut entries = entries.into();
    kind.trim(&mut entries, &cx.core.view.config);
    entries
}

fn get_merge(cx: &mut Context<'_>, args: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let mut entries = merged_entries(cx, kind(args)?, parts);
    entries.truncate(count(args)?);
    cx.reply.array(entries.len());
    for entry in &entries {
        cx.reply.array(6);
        cx.reply.integer(entry.id.cast_signed());
        cx.reply.integer(entry.unix_us.div_euclid(1_000_000));
        cx.reply.integer(entry.value.cast_signed());
        cx.reply.array(entry.arguments.len());
        entry.arguments.iter().for_each(|argument| cx.reply.bulk(argument));
        cx.reply.bulk(entry.client_address.as_bytes());
        cx.reply.bulk(&entry.client_name);
    }
    Ok(())
}

fn len_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    Ok(Part::new(cx.core.observed.command_logs.entries(kind(args)?).len()))
}

/// SLOWLOG LEN and COMMANDLOG LEN type.
fn len_merge(cx: &mut Context<'_>, args: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let total: usize = parts.into_iter().map(Part::take::<usize>).sum();
    cx.reply.integer(total.min(kind(args)?.length_max(&cx.core.view.config)) as i64);
    Ok(())
}

/// SLOWLOG RESET and COMMANDLOG RESET type.
fn reset_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    cx.core.observed.command_logs.clear(kind(args)?);
    Ok(Part::done())
}

/// COMMANDLOG HELP.
fn commandlog_help(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "COMMANDLOG",
        &[
            "GET <count> (SLOW|LARGE-REQUEST|LARGE-REPLY|STALL)",
            "    List the newest entries (all for -1), each with its number, the time, the duration in",
            "    microseconds or the size in bytes, the arguments, the client's address and its name.",
            "LEN (SLOW|LARGE-REQUEST|LARGE-REPLY|STALL)",
            "    Count the entries.",
            "RESET (SLOW|LARGE-REQUEST|LARGE-REPLY|STALL)",
            "    Forget all entries.",
        ],
    );
    Ok(())
}

/// SLOWLOG HELP.
fn slowlog_help(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "SLOWLOG",
        &[
            "GET [<count>]",
            "    List the newest entries (10 if not told how many, all for -1), each with its number, the",
            "    time, the duration in microseconds, the arguments, the client's address and its name.",
            "LEN",
            "    Count the entries.",
            "RESET",
            "    Forget all entries.",
        ],
    );
    Ok(())
}
