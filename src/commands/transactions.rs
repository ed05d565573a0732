//! MULTI, EXEC, DISCARD, WATCH and UNWATCH. `engine::transactions` runs what is queued.

use crate::engine::attention;
use crate::engine::context::Context;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::loans;
use crate::engine::memory_limit;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::engine::transactions::{out_of_memory, plan};
use crate::keyspace::Lookup;
use crate::resp::Args;

/// MULTI. The gate lets no second one through to here but with its own error.
fn multi(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    let asking = cx.caller.asking;
    let client = cx.client();
    if client.transaction.is_some() {
        return Err(CommandError::text_static("ERR MULTI calls can not be nested"));
    }
    client.transaction = Some(Box::default());
    // Said before a transaction, ASKING is for all of it.
    client.asking = asking;
    cx.reply.ok();
    Ok(())
}

/// EXEC where there is nothing to run: the runtime takes a transaction that can be run before it comes to this.
fn exec(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    let Some(mut transaction) = cx.client().transaction.take() else {
        return Err(CommandError::text_static("ERR EXEC without MULTI"));
    };
    forget_watches(cx);
    // What the cluster has against it is said first.
    plan(cx.core, &cx.caller, &mut transaction)?;
    if memory_limit::lacks_memory(cx.core) && transaction.needs_memory() {
        return Err(out_of_memory());
    }
    Err(CommandError::text_static("EXECABORT Transaction discarded because of previous errors."))
}

/// DISCARD.
fn discard(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    if cx.client().transaction.take().is_none() {
        return Err(CommandError::text_static("ERR DISCARD without MULTI"));
    }
    forget_watches(cx);
    cx.reply.ok();
    Ok(())
}

/// WATCH key [key ...], on the core that owns the keys.
fn watch(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let (db, client_id) = (cx.db(), cx.caller.client.id);
    for name in args.iter().skip(1) {
        let key = cx.key(name);
        let core = &mut *cx.core;
        // One whose time has come goes first: that is no change to who watches it from now on. A script that stands still may look at it.
        if !core.scripting.parked.is_busy() {
            core.keyspace.inspect(db, key, Lookup::Quiet);
            attention::settle_background(core);
        }
        loans::as_owner(core, core.view.owners.owner(key.slot), |core| {
            core.key_users.watches.add(&mut core.keyspace, db, key, client_id)
        });
    }
    cx.reply.ok();
    Ok(())
}

/// UNWATCH.
fn unwatch(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    forget_watches(cx);
    cx.reply.ok();
    Ok(())
}

/// Ends the watches of the client wherever it has some.
pub(super) fn forget_watches(cx: &mut Context<'_>) {
    let client = cx.caller.client;
    let cores = std::mem::take(&mut cx.client().watch_cores);
    cx.client().watched_keys.clear();
    if !cores.is_empty() {
        cx.core.effects.push(Effect::Unwatch { client, cores });
    }
}

const TRANSACTION: CommandRow = CommandRow {
    name: "",
    arity: Arity::Exactly(1),
    flags: Flags::NOSCRIPT.and(Flags::LOADING).and(Flags::STALE).and(Flags::FAST).and(Flags::ALLOW_BUSY),
    traits: &[],
    keys: Keys::None,
    group: Group::Transactions,
    since: "1.2.0",
    summary: "",
    complexity: "O(1)",
    syntax: "",
    run: Run::Container,
};

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "multi",
        flags: TRANSACTION.flags.and(Flags::UNORDERED),
        traits: &[Trait::BeginsTransaction, Trait::NeverQueued],
        summary: "Begins a transaction: what follows is queued.",
        run: Run::OnConnection(multi),
        ..TRANSACTION
    },
    CommandRow {
        name: "exec",
        flags: Flags::NOSCRIPT.and(Flags::LOADING).and(Flags::STALE).and(Flags::SKIP_SLOWLOG),
        traits: &[Trait::RunsTransaction, Trait::NeverQueued],
        summary: "Runs what was queued.",
        complexity: "Depends on the commands.",
        run: Run::OnConnection(exec),
        ..TRANSACTION
    },
    CommandRow {
        name: "discard",
        traits: &[Trait::NeverQueued],
        since: "2.0.0",
        summary: "Forgets what was queued.",
        complexity: "O(N) in the number of queued commands",
        run: Run::OnConnection(discard),
        ..TRANSACTION
    },
    CommandRow {
        name: "watch",
        arity: Arity::AtLeast(2),
        traits: &[Trait::NeverQueued, Trait::Watches],
        keys: Keys::Range { first: 1, last: -1, step: 1, access: Access::LOOK },
        since: "2.2.0",
        summary: "Lets the next EXEC run only if these keys have not changed.",
        complexity: "O(1) for each key",
        syntax: "key [key ...]",
        run: Run::OnOwner(watch),
        ..TRANSACTION
    },
    CommandRow {
        name: "unwatch",
        since: "2.2.0",
        summary: "Forgets the keys that are watched.",
        run: Run::OnConnection(unwatch),
        ..TRANSACTION
    },
];
