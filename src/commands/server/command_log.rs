//! COMMANDLOG, and SLOWLOG, which shows one of its three logs. Each core has the entries of its own clients.

use crate::base::sorting::CompactSort;
use crate::engine::arguments::integer;
use crate::engine::command_log::{LogEntry, LogKind};
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::spec::{Arity, CommandResult, CommandSpec, Flags, Group, Keys, Part, Run};
use crate::engine::table::table;
use crate::resp::Args;

/// Entries that SLOWLOG GET shows when it is not told how many.
const SHOWN_COUNT: usize = 10;

const COMMANDLOG_SINCE: &str = "8.1.0";
const ADMIN: Flags = Flags::ADMIN.and(Flags::LOADING).and(Flags::STALE);

const fn row(
    name: &'static str,
    arity: Arity,
    flags: Flags,
    summary: &'static str,
    syntax: &'static str,
    run: Run,
) -> CommandSpec {
    CommandSpec {
        name,
        arity,
        flags,
        keys: Keys::None,
        group: Group::Server,
        since: "2.2.12",
        summary,
        complexity: "O(1)",
        syntax,
        run,
    }
}

/// The rows of this family.
pub const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        complexity: "Depends on subcommand.",
        ..row("slowlog", Arity::AtLeast(2), Flags::NONE, "Shows and clears the log of slow calls.", "", Run::Container)
    },
    CommandSpec {
        complexity: "O(N) where N is the number of entries returned",
        ..row(
            "slowlog|get",
            Arity::AtLeast(2),
            ADMIN,
            "Lists slow calls, newest first.",
            "[count]",
            Run::OnEveryCore { part: get_part, merge: get_merge },
        )
    },
    row(
        "slowlog|len",
        Arity::Exactly(2),
        ADMIN,
        "Counts the slow calls in the log.",
        "",
        Run::OnEveryCore { part: len_part, merge: len_merge },
    ),
    CommandSpec {
        complexity: "O(N) where N is the number of entries in the slowlog",
        ..row(
            "slowlog|reset",
            Arity::Exactly(2),
            ADMIN,
            "Empties the log of slow calls.",
            "",
            Run::OnEveryCore { part: reset_part, merge: reset_merge },
        )
    },
    CommandSpec {
        since: "6.2.0",
        ..row(
            "slowlog|help",
            Arity::Exactly(2),
            Flags::LOADING.and(Flags::STALE),
            "Explains the subcommands of SLOWLOG.",
            "",
            Run::OnConnection(slowlog_help),
        )
    },
    CommandSpec {
        since: COMMANDLOG_SINCE,
        complexity: "Depends on subcommand.",
        ..row(
            "commandlog",
            Arity::AtLeast(2),
            Flags::NONE,
            "Shows and clears the logs of slow calls, large requests and large replies.",
            "",
            Run::Container,
        )
    },
    CommandSpec {
        since: COMMANDLOG_SINCE,
        complexity: "O(N) where N is the number of entries returned",
        ..row(
            "commandlog|get",
            Arity::Exactly(4),
            ADMIN,
            "Lists the entries of a log, newest first.",
            "count <SLOW | LARGE-REQUEST | LARGE-REPLY>",
            Run::OnEveryCore { part: get_part, merge: get_merge },
        )
    },
    CommandSpec {
        since: COMMANDLOG_SINCE,
        ..row(
            "commandlog|len",
            Arity::Exactly(3),
            ADMIN,
            "Counts the entries of a log.",
            "<SLOW | LARGE-REQUEST | LARGE-REPLY>",
            Run::OnEveryCore { part: len_part, merge: len_merge },
        )
    },
    CommandSpec {
        since: COMMANDLOG_SINCE,
        complexity: "O(N) where N is the number of entries in the log",
        ..row(
            "commandlog|reset",
            Arity::Exactly(3),
            ADMIN,
            "Empties a log.",
            "<SLOW | LARGE-REQUEST | LARGE-REPLY>",
            Run::OnEveryCore { part: reset_part, merge: reset_merge },
        )
    },
    CommandSpec {
        since: COMMANDLOG_SINCE,
        ..row(
            "commandlog|help",
            Arity::Exactly(2),
            Flags::LOADING.and(Flags::STALE),
            "Explains the subcommands of COMMANDLOG.",
            "",
            Run::OnConnection(commandlog_help),
        )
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
    let entries: Vec<LogEntry> =
        cx.core.observed.command_logs.entries(kind(args)?).iter().take(count).cloned().collect();
    Ok(Part::new(entries))
}

fn get_merge(cx: &mut Context<'_>, args: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let mut entries: Vec<LogEntry> = parts.into_iter().flat_map(Part::take::<Vec<LogEntry>>).collect();
    entries.compact_sort_by_key(|entry| std::cmp::Reverse((entry.unix_us, entry.id)));
    entries.truncate(count(args)?.min(kind(args)?.length_max(&cx.core.config)));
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
    cx.reply.integer(total.min(kind(args)?.length_max(&cx.core.config)) as i64);
    Ok(())
}

fn reset_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    cx.core.observed.command_logs.clear(kind(args)?);
    Ok(Part::done())
}

/// SLOWLOG RESET and COMMANDLOG RESET type.
fn reset_merge(cx: &mut Context<'_>, _: &Args<'_>, _: Vec<Part>) -> CommandResult {
    cx.reply.ok();
    Ok(())
}

/// COMMANDLOG HELP.
fn commandlog_help(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "COMMANDLOG",
        &[
            "GET <count> (SLOW|LARGE-REQUEST|LARGE-REPLY)",
            "    List the newest entries (all for -1), each with its number, the time, the duration in",
            "    microseconds or the size in bytes, the arguments, the client's address and its name.",
            "LEN (SLOW|LARGE-REQUEST|LARGE-REPLY)",
            "    Count the entries.",
            "RESET (SLOW|LARGE-REQUEST|LARGE-REPLY)",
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
