//! CLIENT KILL: every core ends those of its clients that the filters match.

use super::filter::{Filter, Purpose};
use crate::engine::client::CloseReason;
use crate::engine::context::Context;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::spec::{CommandResult, Part};
use crate::resp::Args;

pub(super) fn kill_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    let filter = Filter::parse(args, Purpose::Kill, &cx.core.view.accounts, cx.core.view.config.databases_count())?;
    let (caller, now) = (cx.caller.client.id, cx.core.time.clock.monotonic());
    let mut killed_count = 0usize;
    for (index, client) in cx.core.clients.iter() {
        if client.is_gone() || !filter.matches(client, caller, now) {
            continue;
        }
        // Who ends itself still gets the answer.
        let reason = if client.id == caller { CloseReason::AfterReply } else { CloseReason::Killed };
        cx.core.effects.push(Effect::Close { index: index as u32, reason });
        killed_count += 1;
    }
    Ok(Part::new(killed_count))
}

pub(super) fn kill_merge(cx: &mut Context<'_>, args: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    let killed_count: usize = parts.into_iter().map(|part| part.take::<usize>()).sum();
    match (args.len(), killed_count) {
        (3, 0) => return Err(CommandError::text_static("ERR No such client")),
        (3, _) => cx.reply.ok(),
        _ => cx.reply.integer(killed_count as i64),
    }
    Ok(())
}
