//! SWAPDB.

use crate::commands::data::keys::database;
use crate::engine::arguments::int;
use crate::engine::context::FirstContext;
use crate::engine::error::CommandError;
use crate::engine::loans;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::resp::Args;

/// SWAPDB index1 index2. Core 0 runs it with all keys.
fn swapdb(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    if cx.core.view.cluster.enabled {
        return Err(CommandError::text_static("ERR SWAPDB is not allowed in cluster mode"));
    }
    let number = |at: usize, error: &'static str| int(&args[at]).map_err(|_| CommandError::text_static(error));
    let first = number(1, "ERR invalid first DB index")?;
    let second = number(2, "ERR invalid second DB index")?;
    let (first, second) = (database(&cx.data(), first)?, database(&cx.data(), second)?);
    let dirty = cx.core.keyspace.stats.dirty;
    for owner in loans::lenders(&cx.core).chain([cx.core.view.id]) {
        loans::as_owner(&mut cx.core, owner, |core| {
            core.keyspace.swap_databases(first, second);
            core.key_users.key_moves.databases_swapped(first, second);
        });
    }
    cx.core.keyspace.stats.dirty = dirty + 1;
    cx.reply.ok();
    Ok(())
}

pub const COMMANDS: &[CommandRow] = &[CommandRow {
    name: "swapdb",
    arity: Arity::Exactly(3),
    flags: Flags::WRITE.and(Flags::FAST).and(Flags::DANGEROUS).and(Flags::KEYSPACE),
    traits: &[Trait::NeedsAllKeys, Trait::SwapsDatabases, Trait::Audited],
    keys: Keys::None,
    group: Group::Server,
    since: "4.0.0",
    summary: "Exchanges the contents of two databases.",
    complexity: "O(1)",
    syntax: "index1 index2",
    run: Run::OnFirstCore(swapdb),
}];
