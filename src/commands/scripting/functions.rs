//! FUNCTION and FCALL.

use super::eval::{EVAL, EVAL_RO};
use super::slow;
use crate::base::glob::matches;
use crate::engine::arguments::is_word;
use crate::engine::context::{Context, FirstContext};
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::scripting::libraries::{self, compile};
use crate::engine::scripting::run::{Invocation, exchange, keys_count, run};
use crate::engine::scripts::{LibraryChange, RestorePolicy, Running};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Part, Trait};
use crate::persistence::rdb::{Encoder, payload};
use crate::resp::Args;
use crate::script::Job;

/// FCALL and FCALL_RO: function numkeys [key ...] [arg ...].
fn call(cx: &mut Context<'_>, args: &Args<'_>, reads_only: bool) -> CommandResult {
    let Some((library, facts)) = cx.core.scripting.libraries().find(&args[1]) else {
        return Err(CommandError::text_static("ERR Function not found"));
    };
    let (generation, flags, code, name) = (library.generation, facts.flags, library.code.clone(), facts.name.clone());
    let not_a_number = || CommandError::text_static("ERR Bad number of keys provided");
    let keys_count = keys_count(args, not_a_number)?;
    if !cx.core.scripting.has_loaded(generation) {
        compile(cx.core, generation, &code).map_err(failed)?;
    }
    let job = Job::Call { generation, function: name.clone(), exchange: exchange(cx, args, keys_count) };
    run(cx, args, Invocation { job, name: &name, is_function: true, flags: Some(flags), reads_only })
}

fn failed(text: Vec<u8>) -> CommandError {
    CommandError::Text([b"ERR ", &*text].concat().into())
}

/// FUNCTION LOAD [REPLACE] code.
fn load(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let mut replaces = false;
    for option in args.iter().take(args.len() - 1).skip(2) {
        if !is_word(option, "REPLACE") {
            return Err(CommandError::quoting("ERR Unknown option given: ", option, ""));
        }
        replaces = true;
    }
    let name = libraries::load(&mut cx.core, &args[args.len() - 1], replaces).map_err(failed)?;
    cx.core.keyspace.stats.dirty += 1;
    cx.reply.bulk(&name);
    Ok(())
}

/// FUNCTION DELETE library.
fn delete(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    if !cx.core.scripting.libraries().contains(&args[2]) {
        return Err(CommandError::text_static("ERR Library not found"));
    }
    libraries::publish(&mut cx.core, LibraryChange::Delete(args[2].to_vec()));
    cx.core.keyspace.stats.dirty += 1;
    cx.reply.ok();
    Ok(())
}

/// FUNCTION FLUSH [ASYNC | SYNC].
fn flush(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    match (args.get(2), args.len()) {
        (None, _) => {}
        (Some(mode), 3) if is_word(mode, "ASYNC") || is_word(mode, "SYNC") => {}
        (_, 3) => return Err(CommandError::text_static("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")),
        _ => return Err(subcommand_error(&args[1])),
    }
    libraries::forget_all(&mut cx.core);
    cx.core.keyspace.stats.dirty += 1;
    cx.reply.ok();
    Ok(())
}

fn subcommand_error(given: &[u8]) -> CommandError {
    CommandError::quoting("ERR unknown subcommand or wrong number of arguments for '", given, "'. Try FUNCTION HELP.")
}

/// FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE].
fn list(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let (mut pattern, mut with_code) = (None, false);
    let mut place = 2;
    while let Some(option) = args.get(place) {
        if !with_code && is_word(option, "WITHCODE") {
            with_code = true;
        } else if pattern.is_none() && is_word(option, "LIBRARYNAME") {
            place += 1;
            let given = args.get(place);
            pattern = Some(given.ok_or(CommandError::text_static("ERR library name argument was not given"))?);
        } else {
            return Err(CommandError::quoting("ERR Unknown argument ", option, ""));
        }
        place += 1;
    }
    let libraries = cx.core.scripting.libraries();
    let is_meant = |name: &[u8]| pattern.is_none_or(|pattern| matches(pattern, name, true));
    let meant: Vec<_> = libraries.iter().filter(|library| is_meant(&library.name)).collect();
    let reply = &mut cx.reply;
    reply.array(meant.len());
    for library in meant {
        reply.map(if with_code { 4 } else { 3 });
        reply.bulk(b"library_name");
        reply.bulk(&library.name);
        reply.bulk(b"engine");
        reply.bulk(b"LUA");
        reply.bulk(b"functions");
        reply.array(library.functions.len());
        for facts in &library.functions {
            reply.map(3);
            reply.bulk(b"name");
            reply.bulk(&facts.name);
            reply.bulk(b"description");
            match &facts.description {
                Some(description) => reply.bulk(description),
                None => reply.null(),
            }
            reply.bulk(b"flags");
            let flags: Vec<&str> = facts.flags.names().collect();
            reply.set(flags.len());
            flags.iter().for_each(|flag| reply.simple(flag));
        }
        if with_code {
            reply.bulk(b"library_code");
            reply.bulk(&library.code);
        }
    }
    Ok(())
}

/// FUNCTION STATS.
fn stats(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let running = parts.into_iter().find_map(Part::take::<Option<Running>>);
    let all = cx.core.scripting.libraries();
    let (libraries, functions) = (all.count() as i64, all.functions_count() as i64);
    let reply = &mut cx.reply;
    reply.map(2);
    reply.bulk(b"running_script");
    slow::write_running(reply, running.as_ref());
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(b"LUA");
    reply.map(2);
    reply.bulk(b"libraries_count");
    reply.integer(libraries);
    reply.bulk(b"functions_count");
    reply.integer(functions);
    Ok(())
}

/// FUNCTION DUMP.
fn dump(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    let mut encoder = Encoder::new(cx.core.view.config.rdbcompression);
    let codes = cx.core.scripting.libraries().iter().map(|library| &*library.code);
    let mut bytes = Vec::new();
    payload::write_functions(codes, &mut encoder, &mut bytes);
    cx.reply.bulk(&bytes);
    Ok(())
}

/// FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE].
fn restore(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let policy = match (args.get(3), args.len()) {
        (None, _) => RestorePolicy::Append,
        (Some(policy), 4) if is_word(policy, "APPEND") => RestorePolicy::Append,
        (Some(policy), 4) if is_word(policy, "REPLACE") => RestorePolicy::Replace,
        (Some(policy), 4) if is_word(policy, "FLUSH") => RestorePolicy::Flush,
        (_, 4) => {
            return Err(CommandError::text_static(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
        _ => return Err(subcommand_error(&args[1])),
    };
    let sealed =
        payload::open_with(&args[2], cx.core.view.debug.skips_checksums, cx.core.view.config.rdb_version_check)
            .map_err(|_| CommandError::text_static("ERR DUMP payload version or checksum are wrong"))?;
    let codes = sealed.functions().map_err(|text| CommandError::formatted(format!("ERR {text}")))?;
    libraries::restore(&mut cx.core, &codes, policy).map_err(failed)?;
    if !sealed.is_portable() {
        // A replica, or this node at its next start, may refuse the version that the client has sent.
        let mut portable = Vec::new();
        payload::write_functions(codes.iter().map(Vec::as_slice), &mut Encoder::new(false), &mut portable);
        cx.data().journal_with(args, &[(2, &portable)]);
    }
    cx.core.keyspace.stats.dirty += 1;
    cx.reply.ok();
    Ok(())
}

fn help(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "FUNCTION",
        &[
            "DELETE <LIBRARY NAME>",
            "    Remove a library and its functions.",
            "DUMP",
            "    All libraries as a payload for FUNCTION RESTORE.",
            "FLUSH [ASYNC|SYNC]",
            "    Remove all libraries.",
            "KILL",
            "    End the function that runs.",
            "LIST [LIBRARYNAME PATTERN] [WITHCODE]",
            "    The libraries with their functions, and with their code if that is asked for.",
            "LOAD [REPLACE] <FUNCTION CODE>",
            "    Add a library, or put it in place of one of the same name.",
            "RESTORE <PAYLOAD> [FLUSH|APPEND|REPLACE]",
            "    Add the libraries of a payload: in place of all, to those that there are, or in place of those of the same names.",
            "STATS",
            "    The function that runs, and how many libraries and functions there are.",
        ],
    );
    Ok(())
}

const FCALL: CommandRow = CommandRow {
    name: "fcall",
    traits: &[Trait::CallsFunction],
    since: "7.0.0",
    summary: "Calls a function of a library.",
    complexity: "Depends on the function.",
    syntax: "function numkeys [key ...] [arg ...]",
    run: Run::OnOwner(|cx, args| call(cx, args, false)),
    ..EVAL
};

/// The gate sends FCALL to a core by the code of its function. So no FCALL may be on its way while that code changes.
const ADDS_FUNCTIONS: Flags = Flags::NOSCRIPT.and(Flags::WRITE).and(Flags::DENYOOM).and(Flags::AT_BARRIER);

const FUNCTION: CommandRow = CommandRow {
    name: "function",
    arity: Arity::AtLeast(2),
    flags: Flags::NONE,
    traits: &[],
    keys: Keys::None,
    group: Group::Scripting,
    since: "7.0.0",
    summary: "Libraries of functions.",
    complexity: "Depends on the sub-command.",
    syntax: "",
    run: Run::Container,
};

pub const COMMANDS: &[CommandRow] = &[
    FCALL,
    CommandRow {
        name: "fcall_ro",
        flags: EVAL_RO.flags,
        traits: &[Trait::CallsFunction],
        keys: EVAL_RO.keys,
        summary: "Calls a function of a library that does not write.",
        run: Run::OnOwner(|cx, args| call(cx, args, true)),
        ..FCALL
    },
    FUNCTION,
    CommandRow {
        name: "function|load",
        arity: Arity::AtLeast(3),
        flags: ADDS_FUNCTIONS,
        traits: &[Trait::LoadsFunctions, Trait::ChangesDefinitions],
        summary: "Adds a library.",
        complexity: "O(1), the compilation left aside",
        syntax: "[REPLACE] function-code",
        run: Run::OnFirstCore(load),
        ..FUNCTION
    },
    CommandRow {
        name: "function|delete",
        arity: Arity::Exactly(3),
        flags: Flags::NOSCRIPT.and(Flags::WRITE),
        traits: &[Trait::ChangesDefinitions],
        summary: "Removes a library and its functions.",
        complexity: "O(1)",
        syntax: "library-name",
        run: Run::OnFirstCore(delete),
        ..FUNCTION
    },
    CommandRow {
        name: "function|flush",
        flags: Flags::NOSCRIPT.and(Flags::WRITE),
        traits: &[Trait::ChangesDefinitions],
        summary: "Removes all libraries.",
        complexity: "O(N) in the number of functions",
        syntax: "[ASYNC | SYNC]",
        run: Run::OnFirstCore(flush),
        ..FUNCTION
    },
    CommandRow {
        name: "function|list",
        flags: Flags::NOSCRIPT,
        traits: &[Trait::OnlyReports, Trait::ShowsFunctions],
        summary: "Lists the libraries and their functions.",
        complexity: "O(N) in the number of functions",
        syntax: "[LIBRARYNAME library-name-pattern] [WITHCODE]",
        run: Run::OnFirstCore(list),
        ..FUNCTION
    },
    CommandRow {
        name: "function|stats",
        arity: Arity::Exactly(2),
        flags: Flags::NOSCRIPT.and(Flags::ALLOW_BUSY),
        traits: &[Trait::OnlyReports],
        summary: "Says which function runs.",
        complexity: "O(1)",
        run: Run::OnEveryCore { part: slow::running_part, merge: stats },
        ..FUNCTION
    },
    CommandRow {
        name: "function|kill",
        arity: Arity::Exactly(2),
        flags: Flags::NOSCRIPT.and(Flags::ALLOW_BUSY),
        summary: "Ends the function that runs.",
        complexity: "O(1)",
        run: Run::OnEveryCore { part: |cx, _| slow::kill(cx.core, true), merge: slow::kill_merge },
        ..FUNCTION
    },
    CommandRow {
        name: "function|dump",
        arity: Arity::Exactly(2),
        flags: Flags::NOSCRIPT,
        traits: &[Trait::ShowsFunctions],
        summary: "Returns all libraries as a payload.",
        complexity: "O(N) in the number of functions",
        run: Run::OnFirstCore(dump),
        ..FUNCTION
    },
    CommandRow {
        name: "function|restore",
        arity: Arity::AtLeast(3),
        flags: ADDS_FUNCTIONS,
        traits: &[Trait::LoadsFunctions, Trait::ChangesDefinitions],
        summary: "Adds the libraries of a payload.",
        complexity: "O(N) in the number of functions",
        syntax: "serialized-value [FLUSH | APPEND | REPLACE]",
        run: Run::OnFirstCore(restore),
        ..FUNCTION
    },
    CommandRow {
        name: "function|help",
        arity: Arity::Exactly(2),
        flags: Flags::LOADING.and(Flags::STALE),
        summary: "Lists the sub-commands of FUNCTION.",
        complexity: "O(1)",
        run: Run::OnConnection(help),
        ..FUNCTION
    },
];
