//! What clients of a cluster say of themselves: ASKING, READONLY, READWRITE.

use super::{ANY_TIME, ROW, needs_cluster};
use crate::engine::context::Context;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Trait};
use crate::resp::Args;

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "asking",
        arity: Arity::Exactly(1),
        flags: Flags::FAST.and(Flags::CONNECTION).and(Flags::UNORDERED),
        traits: &[Trait::SetsUpConnection],
        summary: "Lets the next command use a slot that is being imported.",
        run: Run::OnConnection(asking),
        ..ROW
    },
    CommandRow {
        name: "readonly",
        arity: Arity::Exactly(1),
        flags: Flags::FAST.and(ANY_TIME).and(Flags::CONNECTION),
        traits: &[Trait::SetsUpConnection],
        summary: "Lets a replica answer this connection's reads.",
        run: Run::OnConnection(readonly),
        ..ROW
    },
    CommandRow {
        name: "readwrite",
        arity: Arity::Exactly(1),
        flags: Flags::FAST.and(ANY_TIME).and(Flags::CONNECTION),
        traits: &[Trait::SetsUpConnection],
        summary: "Ends what READONLY began.",
        run: Run::OnConnection(readwrite),
        ..ROW
    },
];

/// ASKING.
fn asking(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    needs_cluster(cx)?;
    cx.client().asking = true;
    cx.reply.ok();
    Ok(())
}

/// READONLY.
fn readonly(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    needs_redirections(cx)?;
    cx.client().routing.set_readonly(true);
    cx.reply.ok();
    Ok(())
}

/// Refuses a client that replicas never redirect: one outside of a cluster that has not said CLIENT CAPA redirect.
fn needs_redirections(cx: &mut Context<'_>) -> CommandResult {
    if cx.client().routing.follows_redirects() { Ok(()) } else { needs_cluster(cx) }
}

/// READWRITE.
fn readwrite(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    needs_redirections(cx)?;
    cx.client().routing.set_readonly(false);
    cx.reply.ok();
    Ok(())
}
