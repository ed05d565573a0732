//! BGREWRITEAOF and WAITAOF.

use super::INCOMPLETE;
use crate::base::number::parse_i64;
use crate::engine::arguments::integer;
use crate::engine::blocking::{Nothing, Timeout, no_files, waits};
use crate::engine::context::Context;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::spec::{Arity, CommandResult, CommandSpec, Flags, Group, Keys, Run};
use crate::replication::replicas::{Having, ReplicaQuestion};
use crate::resp::Args;

/// The rows of this family.
pub const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "bgrewriteaof",
        arity: Arity::Exactly(1),
        flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::NO_ASYNC_LOADING),
        keys: Keys::None,
        group: Group::Server,
        since: "1.0.0",
        summary: "Rewrites the append-only files in the background: a base with the data as they are, and files for what follows.",
        complexity: "O(1)",
        syntax: "",
        run: Run::OnFirstCore(bgrewriteaof),
    },
    CommandSpec {
        name: "waitaof",
        arity: Arity::Exactly(4),
        flags: Flags::BLOCKING.and(Flags::CONNECTION),
        keys: Keys::None,
        group: Group::Generic,
        since: "7.2.0",
        summary: "Waits until what the connection has written is on the disk, here and on this many replicas.",
        complexity: "O(1)",
        syntax: "numlocal numreplicas timeout",
        run: Run::OnConnection(waitaof),
    },
];

/// BGREWRITEAOF. While another file is being written it is scheduled for afterwards. With `appendonly no` too: a base is written that
/// has all there is, and nothing follows it.
fn bgrewriteaof(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    if !cx.core.has_whole_data() {
        return Err(INCOMPLETE);
    }
    let in_transaction = cx.caller.must_not_wait;
    let now_s = cx.core.clock.unix().seconds();
    let persistence = &mut cx.core.node().persistence;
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

/// WAITAOF numlocal numreplicas timeout: with `numlocal` 1, every core is asked when all that it has recorded so far is on the
/// disk, which covers what this client has written.
fn waitaof(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let local_wanted = integer(&args[1])?;
    if !(0..=1).contains(&local_wanted) {
        return Err(CommandError::text_static("ERR value is out of range, value must between 0 and 1"));
    }
    let replicas_wanted = parse_i64(&args[2])
        .filter(|count| *count >= 0)
        .ok_or(CommandError::text_static("ERR value is out of range, must be positive"))?;
    let timeout = Timeout::milliseconds(&args[3])?;
    if cx.core.replication.role.is_replica() {
        return Err(CommandError::text_static(
            "ERR WAITAOF cannot be used with replica instances. Please also note that writes to replicas are just local \
             and are not propagated.",
        ));
    }
    if local_wanted == 1 && !cx.core.config.appendonly {
        return Err(no_files());
    }
    let local_wanted = usize::try_from(local_wanted).unwrap_or(0);
    let wanted = usize::try_from(replicas_wanted).unwrap_or(usize::MAX);
    let nothing = Nothing::Safe { local: 0, replicas: 0, local_wanted, replicas_wanted: wanted };
    if cx.caller.must_not_wait {
        nothing.write(&mut cx.reply);
        return Ok(());
    }
    let client = cx.caller.client;
    let of_nothing = !cx.client().has_written;
    cx.core.effects.push(Effect::AskReplicas(ReplicaQuestion { client, having: Having::Durable, wanted, of_nothing }));
    if cx.core.config.appendonly {
        cx.core.effects.push(Effect::AwaitDurable(client));
    }
    cx.data().wait(waits(timeout, nothing))
}
