//! SCRIPT: the scripts that the node knows.

use bytes::Bytes;

use super::slow;
use crate::commands::answer_ok;
use crate::engine::arguments::is_word;
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::origin::Check;
use crate::engine::row::{CommandRow, Run};
use crate::engine::scripting::cache;
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Part, Trait};
use crate::resp::Args;
use crate::script::Digest;

/// SCRIPT LOAD script: every core learns it.
fn load_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    let announces = cx.caller.client.core == cx.core.view.id && cx.caller.origin.applies(Check::Consequences);
    cache::load(cx.core, &args[2], announces).map(Part::new)
}

fn load_merge(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let digest: Digest = parts.into_iter().next().expect("there is a first core").take();
    cx.reply.bulk(digest.as_bytes());
    Ok(())
}

/// SCRIPT EXISTS sha1 [sha1 ...]: what one core knows is as good as known.
fn exists_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    let cache = cx.core.scripting.cache();
    // Unlike EVALSHA, this knows only lower case.
    let known =
        |text: &[u8]| Digest::named(text).is_some_and(|digest| digest.as_bytes() == text && cache.contains(digest));
    Ok(Part::new(args.iter().skip(2).map(known).collect::<Vec<bool>>()))
}

fn exists_merge(cx: &mut Context<'_>, args: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let parts: Vec<Vec<bool>> = parts.into_iter().map(Part::take).collect();
    cx.reply.array(args.len() - 2);
    for place in 0..args.len() - 2 {
        cx.reply.integer(i64::from(parts.iter().any(|part| part.get(place) == Some(&true))));
    }
    Ok(())
}

/// SCRIPT SHOW sha1: the code of a script that any core knows.
fn show_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    Ok(Part::new(Digest::named(&args[2]).and_then(|digest| cx.core.scripting.cache().code_of(digest))))
}

fn show_merge(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let code = parts.into_iter().find_map(Part::take::<Option<Bytes>>);
    cx.reply.bulk(&code.ok_or(CommandError::text_static("NOSCRIPT No matching script."))?);
    Ok(())
}

/// SCRIPT FLUSH [ASYNC | SYNC].
fn flush_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    match (args.get(2), args.len()) {
        (None, _) => {}
        (Some(mode), 3) if is_word(mode, "ASYNC") || is_word(mode, "SYNC") => {}
        _ => return Err(CommandError::text_static("ERR SCRIPT FLUSH only support SYNC|ASYNC option")),
    }
    cx.core.scripting.flush();
    Ok(Part::done())
}

/// SCRIPT DEBUG YES | SYNC | NO: there is no debugger to be switched on.
fn debug(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    match &args[2] {
        mode if is_word(mode, "NO") => {
            cx.reply.ok();
            Ok(())
        }
        mode if is_word(mode, "YES") || is_word(mode, "SYNC") => {
            Err(CommandError::text_static("ERR the debugger of scripts is not supported"))
        }
        _ => Err(CommandError::text_static("ERR Use SCRIPT DEBUG YES/SYNC/NO")),
    }
}

fn help(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "SCRIPT",
        &[
            "DEBUG (YES|SYNC|NO)",
            "    The debugger, which is not supported.",
            "EXISTS <sha1> [<sha1> ...]",
            "    Whether the node knows these scripts.",
            "FLUSH [ASYNC|SYNC]",
            "    Forget all scripts.",
            "KILL",
            "    End the script that runs.",
            "LOAD <script>",
            "    Learn a script without running it.",
            "SHOW <sha1>",
            "    Return the code of a script.",
        ],
    );
    Ok(())
}

const SCRIPT: CommandRow = CommandRow {
    name: "script",
    arity: Arity::AtLeast(2),
    flags: Flags::NONE,
    traits: &[],
    keys: Keys::None,
    group: Group::Scripting,
    since: "2.6.0",
    summary: "Scripts that the node knows.",
    complexity: "Depends on the sub-command.",
    syntax: "",
    run: Run::Container,
};

pub const COMMANDS: &[CommandRow] = &[
    SCRIPT,
    CommandRow {
        name: "script|load",
        arity: Arity::Exactly(3),
        flags: Flags::NOSCRIPT.and(Flags::STALE),
        traits: &[Trait::LoadsScript],
        summary: "Learns a script without running it.",
        complexity: "O(N) in the length of the script",
        syntax: "script",
        run: Run::OnEveryCore { part: load_part, merge: load_merge },
        ..SCRIPT
    },
    CommandRow {
        name: "script|exists",
        arity: Arity::AtLeast(3),
        flags: Flags::NOSCRIPT.and(Flags::STALE),
        traits: &[Trait::OnlyReports],
        summary: "Says which of these scripts the node knows.",
        complexity: "O(N) in the number of scripts asked about",
        syntax: "sha1 [sha1 ...]",
        run: Run::OnEveryCore { part: exists_part, merge: exists_merge },
        ..SCRIPT
    },
    CommandRow {
        name: "script|show",
        arity: Arity::Exactly(3),
        flags: Flags::NOSCRIPT.and(Flags::STALE),
        since: "8.0.0",
        summary: "Returns the code of a script that the node knows.",
        complexity: "O(N) in the length of the script",
        syntax: "sha1",
        run: Run::OnEveryCore { part: show_part, merge: show_merge },
        ..SCRIPT
    },
    CommandRow {
        name: "script|flush",
        // No script that a core has just learnt may be on its way to the others.
        flags: Flags::NOSCRIPT.and(Flags::STALE).and(Flags::AT_BARRIER).and(Flags::ANNOUNCED),
        summary: "Forgets all scripts.",
        complexity: "O(N) in the number of scripts",
        syntax: "[ASYNC | SYNC]",
        run: Run::OnEveryCore { part: flush_part, merge: answer_ok },
        ..SCRIPT
    },
    CommandRow {
        name: "script|kill",
        arity: Arity::Exactly(2),
        flags: Flags::NOSCRIPT.and(Flags::ALLOW_BUSY),
        summary: "Ends the script that runs.",
        complexity: "O(1)",
        run: Run::OnEveryCore { part: |cx, _| slow::kill(cx.core, false), merge: slow::kill_merge },
        ..SCRIPT
    },
    CommandRow {
        name: "script|debug",
        arity: Arity::Exactly(3),
        flags: Flags::NOSCRIPT,
        since: "3.2.0",
        summary: "Switches the debugger of scripts.",
        complexity: "O(1)",
        syntax: "<YES | SYNC | NO>",
        run: Run::OnConnection(debug),
        ..SCRIPT
    },
    CommandRow {
        name: "script|help",
        arity: Arity::Exactly(2),
        flags: Flags::LOADING.and(Flags::STALE),
        since: "5.0.0",
        summary: "Lists the sub-commands of SCRIPT.",
        complexity: "O(1)",
        run: Run::OnConnection(help),
        ..SCRIPT
    },
];
