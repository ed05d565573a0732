//! WAIT and WAITAOF: how many replicas and files hold the writes of this connection (`engine::write_log`).

use crate::base::lsn::Lsn;
use crate::commands::data::arguments::plain_count;
use crate::engine::arguments::integer;
use crate::engine::context::Context;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::engine::waiters::{CopiesWait, Nothing, Timeout, Wanted, no_files, waits};
use crate::resp::Args;

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "wait",
        arity: Arity::Exactly(3),
        flags: Flags::BLOCKING.and(Flags::CONNECTION),
        traits: &[Trait::SetsUpConnection],
        keys: Keys::None,
        group: Group::Generic,
        since: "3.0.0",
        summary: "Waits until this many replicas have what the connection has written.",
        complexity: "O(1)",
        syntax: "numreplicas timeout",
        run: Run::OnConnection(wait),
    },
    CommandRow {
        name: "waitaof",
        arity: Arity::Exactly(4),
        flags: Flags::BLOCKING.and(Flags::CONNECTION),
        traits: &[Trait::SetsUpConnection],
        keys: Keys::None,
        group: Group::Generic,
        since: "7.2.0",
        summary: "Waits until what the connection has written is on the disk, here and on this many replicas.",
        complexity: "O(1)",
        syntax: "numlocal numreplicas timeout",
        run: Run::OnConnection(waitaof),
    },
];

/// WAIT numreplicas timeout.
fn wait(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    if cx.core.view.replication.role.is_replica() {
        return Err(CommandError::text_static(
            "ERR WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a replica is \
             configured to be writable (which is not the default) writes to replicas are just local and are not \
             propagated.",
        ));
    }
    let replicas = usize::try_from(integer(&args[1])?).unwrap_or(0);
    count_or_wait(cx, Wanted::Applied { replicas }, Timeout::milliseconds(&args[2])?)
}

/// WAITAOF numlocal numreplicas timeout.
fn waitaof(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let here = match integer(&args[1])? {
        0 => false,
        1 => true,
        _ => return Err(CommandError::text_static("ERR value is out of range, value must between 0 and 1")),
    };
    let replicas = plain_count(&args[2])?;
    let timeout = Timeout::milliseconds(&args[3])?;
    if cx.core.view.replication.role.is_replica() {
        return Err(CommandError::text_static(
            "ERR WAITAOF cannot be used with replica instances. Please also note that writes to replicas are just local \
             and are not propagated.",
        ));
    }
    if here && !cx.core.view.config.appendonly {
        return Err(no_files());
    }
    count_or_wait(cx, Wanted::Synced { here, replicas }, timeout)
}

/// Replies with the counts if they suffice, or if waiting is forbidden or futile. Otherwise the client waits.
fn count_or_wait(cx: &mut Context<'_>, wanted: Wanted, timeout: Timeout) -> CommandResult {
    let lsn = cx.core.log.lsn_of(&cx.caller);
    let wait = CopiesWait { lsn, wanted, copies: cx.core.log.copies_of(lsn, &cx.core.view) };
    if wait.is_over() || cx.caller.must_not_wait || lsn == Lsn::UNKNOWN {
        wait.write(&mut cx.reply);
        return Ok(());
    }
    if wait.lacks_replicas() {
        cx.core.effects.push(Effect::AskReplicas(lsn));
    }
    if wait.lacks_file() {
        cx.core.effects.push(Effect::AwaitDurable(cx.caller.client));
    }
    cx.data().wait(waits(timeout, Nothing::Copies(wait)))
}
