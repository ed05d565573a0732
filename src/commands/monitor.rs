//! MONITOR. `engine::monitor` makes the lines.

use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Part, Trait};
use crate::resp::Args;

pub const COMMANDS: &[CommandRow] = &[CommandRow {
    name: "monitor",
    arity: Arity::Exactly(1),
    flags: Flags::ADMIN
        .and(Flags::NOSCRIPT)
        .and(Flags::LOADING)
        .and(Flags::STALE)
        .and(Flags::AT_BARRIER)
        .and(Flags::ANNOUNCED),
    traits: &[Trait::SetsUpConnection, Trait::Monitors],
    keys: Keys::None,
    group: Group::Server,
    since: "1.0.0",
    summary: "Streams a line for each command that the node runs.",
    complexity: "",
    syntax: "",
    run: Run::OnEveryCore { part: monitor_part, merge: monitor_merge },
}];

/// Each core writes down who listens. Asking twice changes nothing and, as in Redis, is not answered.
fn monitor_part(cx: &mut Context<'_>, _: &Args<'_>) -> Result<Part, CommandError> {
    if cx.caller.must_not_wait {
        return Err(CommandError::text_static("ERR MONITOR isn't allowed for DENY BLOCKING client"));
    }
    let client = cx.caller.client;
    let is_new = cx.core.clients.add_monitor(client);
    if let Some(client) = cx.core.own_client(client) {
        client.monitor = true;
    }
    Ok(Part::new(is_new))
}

fn monitor_merge(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    if parts.into_iter().any(|part| part.take::<bool>()) {
        cx.reply.ok();
    }
    Ok(())
}
