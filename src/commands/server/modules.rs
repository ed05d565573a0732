//! MODULE. The node has no modules and cannot load any; clients and tools still ask for the list.

use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::spec::{Arity, CommandResult, CommandSpec, Flags, Group, Keys, Run};
use crate::resp::Args;

const ROW: CommandSpec = CommandSpec {
    name: "",
    arity: Arity::AtLeast(3),
    flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::NO_ASYNC_LOADING),
    keys: Keys::None,
    group: Group::Server,
    since: "4.0.0",
    summary: "Is refused, because modules are not supported.",
    complexity: "O(1)",
    syntax: "",
    run: Run::OnConnection(refuse),
};

/// The rows of this family.
pub const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "module",
        arity: Arity::AtLeast(2),
        flags: Flags::NONE,
        summary: "Holds the commands about modules.",
        complexity: "Depends on subcommand.",
        run: Run::Container,
        ..ROW
    },
    CommandSpec {
        name: "module|list",
        arity: Arity::Exactly(2),
        flags: Flags::ADMIN.and(Flags::NOSCRIPT),
        summary: "Lists the loaded modules, which are none.",
        run: Run::OnConnection(list),
        ..ROW
    },
    CommandSpec { name: "module|load", syntax: "path [arg [arg ...]]", ..ROW },
    CommandSpec {
        name: "module|loadex",
        since: "7.0.0",
        syntax: "path [CONFIG name value [CONFIG name value ...]] [ARGS args [args ...]]",
        ..ROW
    },
    CommandSpec { name: "module|unload", arity: Arity::Exactly(3), syntax: "name", ..ROW },
    CommandSpec {
        name: "module|help",
        arity: Arity::Exactly(2),
        flags: Flags::LOADING.and(Flags::STALE),
        since: "5.0.0",
        summary: "Explains the subcommands of MODULE.",
        run: Run::OnConnection(help),
        ..ROW
    },
];

fn list(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    cx.reply.array(0);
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
            "    List the loaded modules. The list is always empty.",
            "LOAD, LOADEX, UNLOAD",
            "    Refused: slotcore does not support modules.",
        ],
    );
    Ok(())
}
