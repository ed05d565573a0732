//! BGREWRITEAOF.

use super::INCOMPLETE;
use crate::engine::context::FirstContext;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys};
use crate::resp::Args;

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[CommandRow {
    name: "bgrewriteaof",
    arity: Arity::Exactly(1),
    flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::NO_ASYNC_LOADING),
    traits: &[],
    keys: Keys::None,
    group: Group::Server,
    since: "1.0.0",
    summary: "Rewrites the append-only files in the background: a base with the data as they are, and files for what follows.",
    complexity: "O(1)",
    syntax: "",
    run: Run::OnFirstCore(bgrewriteaof),
}];

/// BGREWRITEAOF. While another file is being written it is scheduled for afterwards. With `appendonly no` too: a base is written that
/// has all there is, and nothing follows it.
fn bgrewriteaof(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    if !cx.core.has_whole_data() {
        return Err(INCOMPLETE);
    }
    let in_transaction = cx.caller.must_not_wait;
    let now_s = cx.core.time.clock.unix().seconds();
    let persistence = &mut cx.core.node_mut().persistence;
    let is_saving = persistence.saving.is_under_way();
    let files = &mut persistence.append_only;
    if files.is_rewriting() {
        return Err(CommandError::text_static("ERR Background append only file rewriting already in progress"));
    }
    if is_saving || in_transaction {
        files.schedule_by_command();
        cx.reply.simple("Background append only file rewriting scheduled");
        return Ok(());
    }
    files.begin_rewrite(now_s);
    cx.core.effects.push(Effect::Rewrite);
    cx.reply.simple("Background append only file rewriting started");
    Ok(())
}
