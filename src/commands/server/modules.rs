//! MODULE. The node lists the modules of Redis whose types it has built in, because clients look for them. It loads none.

use crate::config::modules::{BUILT_IN_MODULES, BuiltInModule};
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::resp::{Args, Reply};

const ROW: CommandRow = CommandRow {
    name: "",
    arity: Arity::AtLeast(3),
    flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::NO_ASYNC_LOADING),
    traits: &[],
    keys: Keys::None,
    group: Group::Server,
    since: "4.0.0",
    summary: "Is refused, because modules cannot be loaded.",
    complexity: "O(1)",
    syntax: "",
    run: Run::OnConnection(refuse),
};

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "module",
        arity: Arity::AtLeast(2),
        flags: Flags::NONE,
        summary: "Holds the commands about modules.",
        complexity: "Depends on subcommand.",
        run: Run::Container,
        ..ROW
    },
    CommandRow {
        name: "module|list",
        arity: Arity::Exactly(2),
        flags: Flags::ADMIN.and(Flags::NOSCRIPT),
        traits: &[Trait::OnlyReports],
        summary: "Lists the modules whose types are built in.",
        run: Run::OnConnection(list),
        ..ROW
    },
    CommandRow { name: "module|load", syntax: "path [arg [arg ...]]", ..ROW },
    CommandRow {
        name: "module|loadex",
        since: "7.0.0",
        syntax: "path [CONFIG name value [CONFIG name value ...]] [ARGS args [args ...]]",
        ..ROW
    },
    CommandRow { name: "module|unload", arity: Arity::Exactly(3), syntax: "name", ..ROW },
    CommandRow {
        name: "module|help",
        arity: Arity::Exactly(2),
        flags: Flags::LOADING.and(Flags::STALE),
        since: "5.0.0",
        summary: "Explains the subcommands of MODULE.",
        run: Run::OnConnection(help),
        ..ROW
    },
];

/// Writes the list of MODULE LIST and HELLO.
pub fn write_list(reply: &mut Reply<'_>) {
    reply.array(BUILT_IN_MODULES.len());
    for BuiltInModule { name, version, .. } in BUILT_IN_MODULES {
        reply.map(4);
        [&b"name"[..], name.as_bytes(), b"ver"].into_iter().for_each(|word| reply.bulk(word));
        reply.integer(*version);
        [&b"path"[..], b"", b"args"].into_iter().for_each(|word| reply.bulk(word));
        reply.array(0);
    }
}

/// The lines of INFO modules.
pub fn info_lines() -> Vec<String> {
    let line = |BuiltInModule { name, version, .. }: &BuiltInModule| {
        format!("module:name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[]")
    };
    BUILT_IN_MODULES.iter().map(line).collect()
}

fn list(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    write_list(&mut cx.reply);
    Ok(())
}

fn refuse(_: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    Err(CommandError::text_static("ERR slotcore does not support modules"))
}

fn help(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.help(
        "MODULE",
        &[
            "LIST",
            "    List the modules whose types are built in.",
            "LOAD, LOADEX, UNLOAD",
            "    Refused: slotcore does not support modules.",
        ],
    );
    Ok(())
}
