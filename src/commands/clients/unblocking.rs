//! CLIENT UNBLOCK.

use crate::engine::arguments::{integer, is_word};
use crate::engine::blocking::unblock;
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Part};
use crate::resp::Args;

/// CLIENT UNBLOCK client-id [TIMEOUT | ERROR], on every core: a client waits on one of them.
fn unblock_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    let with_error = match (args.get(3), args.len()) {
        (None, _) => false,
        (Some(reason), 4) if is_word(reason, "TIMEOUT") => false,
        (Some(reason), 4) if is_word(reason, "ERROR") => true,
        _ => return Err(CommandError::text_static("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
    };
    let client_id = integer(&args[2])?;
    let unblocked = u64::try_from(client_id).is_ok_and(|client_id| unblock(cx.core, client_id, with_error));
    Ok(Part::new(unblocked))
}

fn unblock_merge(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let unblocked = parts.into_iter().any(Part::take::<bool>);
    cx.reply.integer(i64::from(unblocked));
    Ok(())
}

pub const COMMANDS: &[CommandRow] = &[CommandRow {
    name: "client|unblock",
    arity: Arity::AtLeast(3),
    flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::LOADING).and(Flags::STALE),
    traits: &[],
    keys: Keys::None,
    group: Group::Connection,
    since: "5.0.0",
    summary: "Ends the wait of a client in a blocking command.",
    complexity: "O(log N) in the number of waiting clients",
    syntax: "client-id [TIMEOUT | ERROR]",
    run: Run::OnEveryCore { part: unblock_part, merge: unblock_merge },
}];
