//! The gate: every check before a handler runs, in Redis's order. It also decides which core runs a request.
//!
//! The connection's core calls `check` once per request. No request of a client reaches a handler without it. A request
//! that runs later or on another core passes `late` if the node may have changed since. The exceptions are
//! `fast_path`, `fast_transaction` and `fast_script`: they accept most requests with fewer steps, and leave all others
//! to `check`.

pub mod fast_path;
pub mod fast_script;
pub mod fast_transaction;
pub mod late;
pub mod order;
mod stalled;

use super::access;
use super::accounts::log::RefusalContext;
use super::accounts::rights::Request;
use super::arguments::{is_word, text};
use super::client::{Client, CloseReason};
use super::command_log::{LogEntry, LogKind};
use super::core::{Core, Effect};
use super::error::CommandError;
use super::flush;
use super::holds::Kind;
use super::memory_limit;
use super::origin::{Check, Origin};
use super::placement::{Placed, RunsOn, place};
use super::routing::Standing;
use super::rules::{self, Asked};
use super::span;
use super::spec::{CommandSpec, Flags, RunKind, Trait};
use super::table::{CommandId, table};
use super::transaction_queue::{Queued, Transaction};
use super::transactions;
use crate::base::client_ref::ClientRef;
use crate::base::slot::{Slot, key_slot};
use crate::resp::{Args, ArgsBuf, RespVersion};

/// What happens to a request.
pub enum Verdict {
    Run {
        command: CommandId,
        place: RunsOn,
        slot: Option<Slot>,
        /// The slot is moving between nodes, and only its owner knows which keys are here. That core decides whether
        /// the request may run (see `routing`).
        is_slot_open: bool,
    },
    Refused {
        error: CommandError,
        command: Option<CommandId>,
    },
    /// The request waits in its client's transaction.
    Queued,
    /// The request must wait. Then it must be checked again.
    Wait(Awaited),
    /// There is no reply. The connection is closed.
    Dropped,
}

/// What a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// The end of a hold. A migration and a brief load count as pauses.
    EndOfHold(Kind),
    /// The moment at which all cores stand between two requests.
    Barrier,
    /// A snapshot, which must first save some of the old values that it keeps.
    RoomInSnapshot,
    /// The end of a script that stands still, and keeps its Lua machine meanwhile.
    EndOfScript,
    /// The end of the client's earlier requests, whose buffers count as used memory.
    EarlierRequests,
}

/// Shortest time between two log messages about HTTP requests.
const HTTP_SILENCE_S: i64 = 60;
/// Most bytes that an error message quotes of an unknown command's name, and of its arguments.
const QUOTED_BYTES_MAX: usize = 128;

/// Checks a request of the client at `index`.
pub fn check(core: &mut Core, index: u32, args: &Args<'_>) -> Verdict {
    let verdict = judge(core, index, args);
    if matches!(verdict, Verdict::Refused { error: CommandError::Loading, .. })
        && core.view.disk.is_load_awaited(core.time.clock.monotonic_us())
    {
        return Verdict::Wait(Awaited::EndOfHold(Kind::Pause));
    }
    if let Verdict::Refused { error, command: Some(command) } = &verdict
        && command.spec().has(Trait::RunsTransaction)
    {
        return Verdict::Refused { error: transactions::refuse_exec(core, index, error), command: Some(*command) };
    }
    let client = &mut core.clients[index as usize];
    match &verdict {
        Verdict::Wait(Awaited::EndOfHold(Kind::Pause)) => {
            client.paused_request = Some(client.traffic.requests_count);
            verdict
        }
        Verdict::Refused { .. } => {
            match &mut client.transaction {
                Some(transaction) => transaction.failed = true,
                // ASKING counts for one command only, even if that command is refused.
                None => client.asking = false,
            }
            verdict
        }
        &Verdict::Run { command, place, slot, .. } if client.transaction.is_some() => {
            let spec = command.spec();
            let has_failed = client.transaction.as_ref().is_some_and(|transaction| transaction.failed);
            match () {
                () if !spec.has(Trait::NeverQueued) => queue(core, index, command, args, place, slot),
                () if spec.has(Trait::RunsTransaction) && !has_failed => {
                    let place = RunsOn::Transaction;
                    or_barrier(core, index, Verdict::Run { command, place, slot, is_slot_open: false })
                }
                () if spec.has(Trait::Watches) => Verdict::Refused {
                    error: CommandError::text_static("ERR WATCH inside MULTI is not allowed"),
                    command: Some(command),
                },
                () => verdict,
            }
        }
        Verdict::Run { command, .. } if command.spec().has(Trait::Watches) => {
            args.iter().skip(1).for_each(|key| client.watched_keys.add(client.db, key));
            args.iter().skip(1).for_each(|key| client.watch_cores.insert(core.view.owners.owner(key_slot(key))));
            client.has_footprint = true;
            verdict
        }
        Verdict::Run { command, place, .. }
            if *place == RunsOn::Every || command.spec().flags.has(Flags::AT_BARRIER) =>
        {
            or_barrier(core, index, verdict)
        }
        _ => verdict,
    }
}

/// Adds an accepted request to its client's transaction, and applies `client-query-buffer-limit`.
fn queue(
    core: &mut Core,
    index: u32,
    command: CommandId,
    args: &Args<'_>,
    place: RunsOn,
    slot: Option<Slot>,
) -> Verdict {
    let (spec, client) = (command.spec(), &core.clients[index as usize]);
    // A transaction that has failed will not run, so it needs no more commands. The slots of later keys do not matter
    // either.
    if client.transaction.as_ref().is_some_and(|transaction| transaction.failed) {
        return Verdict::Queued;
    }
    let flushes = flush::drops_all_keys(spec) && !client.port.is_of_core();
    let needs_all_keys = place == RunsOn::AllKeys || flushes || span::restores_series(core, spec, args);
    let requests_bytes = enqueue(core, index, command, args, slot, needs_all_keys);
    let is_too_long = requests_bytes as u64 > core.view.config.client_query_buffer_limit;
    // The source of a migration has run its transaction already.
    if is_too_long && core.clients[index as usize].migration.is_none() {
        return end_long_transaction(core, index);
    }
    Verdict::Queued
}

/// Copies a request into its client's transaction. Returns the size of all requests in it.
#[inline]
fn enqueue(
    core: &mut Core,
    index: u32,
    command: CommandId,
    args: &Args<'_>,
    slot: Option<Slot>,
    needs_all_keys: bool,
) -> usize {
    let spec = command.spec();
    let flags = core.scripting.flags_of(spec, args);
    let (client, spare) = (&mut core.clients[index as usize], &mut core.running.spare_queues);
    let args = match spec.flags.has(Flags::FIELDSETS) {
        true => queue_with_fieldsets(client, spec, args),
        false => spare.copy(args),
    };
    let transaction = client.transaction.as_mut().expect("only a transaction queues requests");
    transaction.add(Queued { command, flags, slot, needs_all_keys, args }, spare, core.view.config.databases_count());
    transaction.requests_bytes
}

/// Closes a connection whose queued requests exceed `client-query-buffer-limit`.
#[cold]
fn end_long_transaction(core: &mut Core, index: u32) -> Verdict {
    core.stats.client_query_buffer_limit_disconnections += 1;
    core.effects.push(Effect::Close { index, reason: CloseReason::QueryBufferLimit });
    Verdict::Dropped
}

/// Lets an accepted request wait for the barrier if it must run at one moment for all cores.
pub fn or_barrier(core: &Core, index: u32, verdict: Verdict) -> Verdict {
    let Verdict::Run { command, .. } = &verdict else { return verdict };
    let client = &core.clients[index as usize];
    let queue = queue_of_exec(client, command.spec());
    let needs_barrier = core.view.facts.cores_count > 1
        && !core.running.is_at_barrier()
        && (command.spec().flags.has(Flags::AT_BARRIER)
            || flush::is_flush_shared(core) && !client.port.is_of_core() && flush::drops_all_keys(command.spec())
            || command.spec().has(Trait::RunsTransaction) && transactions::needs_barrier(core, queue));
    if needs_barrier { Verdict::Wait(Awaited::Barrier) } else { verdict }
}

/// The commands of the client's transaction, if this request is its EXEC.
#[inline]
pub fn queue_of_exec<'c>(client: &'c Client, spec: &CommandSpec) -> &'c [Queued] {
    client
        .transaction
        .as_ref()
        .filter(|_| spec.has(Trait::RunsTransaction))
        .map_or(&[], |transaction| &transaction.queue)
}

/// The checks that [`judge`] and the fast path make. Outside of a transaction, `execute` checks `maxmemory`.
const CHECKS: [Check; 8] = [
    Check::Authentication,
    Check::Rights,
    Check::SlotOwnership,
    Check::ReadOnly,
    Check::Loading,
    Check::Health,
    Check::Pauses,
    Check::MaxMemory,
];

fn judge(core: &mut Core, index: u32, args: &Args<'_>) -> Verdict {
    const { assert!(Origin::Client.enters_with(&CHECKS)) };
    let mut client = &core.clients[index as usize];
    if client.is_replica && !may_replica_send(args) {
        return end_replica(core, index, args);
    }
    let command = match find(args) {
        Ok(command) => command,
        Err(_) if is_http(args) => return end_http(core, index),
        Err(refusal) => return refusal,
    };
    let spec = command.spec();
    if core.stalls.is_paused_by_client(core.time.clock.unix())
        && stalled::stays_paused(core, client, Asked { spec, args, queue: queue_of_exec(client, spec) })
    {
        return Verdict::Wait(Awaited::EndOfHold(Kind::Pause));
    }
    if let Some(error) = refusal(core, client, spec) {
        return Verdict::Refused { error, command: Some(command) };
    }
    if !core.view.accounts.trusts(client.user) {
        if let Some(error) = refusal_of_user(core, index, command, args) {
            return Verdict::Refused { error, command: Some(command) };
        }
        client = &core.clients[index as usize];
    }
    let Placed { place, slot, is_slot_open } = match place(core, spec, args, Standing::of_request(client, spec, args)) {
        Ok(found) => found,
        Err(error) => return Verdict::Refused { error, command: Some(command) },
    };
    // Outside of a transaction, the core that runs the command checks its memory.
    let queues_growth = client.transaction.is_some() && core.scripting.flags_of(spec, args).has(Flags::DENYOOM);
    if queues_growth {
        if memory_limit::lacks_memory(core) {
            return Verdict::Refused { error: CommandError::OutOfMemory, command: Some(command) };
        }
        client = &core.clients[index as usize];
    }
    if memory_limit::is_queue_full(core, client, args) && !spec.has(Trait::NeverQueued) {
        core.clients[index as usize].transaction = Some(Transaction::over_budget());
        return Verdict::Refused { error: core.memory.work.refusal(), command: Some(command) };
    }
    let asked = Asked { spec, args, queue: queue_of_exec(client, spec) };
    if client.routing.follows_redirects()
        && let Some(error) = rules::redirection(core, asked, client.routing)
    {
        // During FAILOVER the other node is still a replica, and would send the client back.
        return match core.view.replication.holds_writes {
            true => Verdict::Wait(Awaited::EndOfHold(Kind::Pause)),
            false => Verdict::Refused { error, command: Some(command) },
        };
    }
    if let Some(error) = rules::refusal(core, asked, || listening_refusal(client, spec)) {
        if rules::ends_connection(core, &error) {
            core.effects.push(Effect::Close { index, reason: CloseReason::AfterReply });
        }
        return Verdict::Refused { error, command: Some(command) };
    }
    if let Some(awaited) = stalled::awaited(core, client, asked, slot) {
        return Verdict::Wait(awaited);
    }
    if memory_limit::is_write_too_large(core, client, asked) {
        return Verdict::Refused { error: core.memory.work.refusal(), command: Some(command) };
    }
    Verdict::Run { command, place, slot, is_slot_open }
}

/// Whether a replica may send this over its link. The link carries the stream, so no request on it gets a reply.
#[cold]
fn may_replica_send(args: &Args<'_>) -> bool {
    find(args).is_ok_and(|command| command.spec().has(Trait::AllowedOnReplicaLink))
}

/// Closes the link of a replica that would wait for a reply. Its request does not run.
#[cold]
fn end_replica(core: &mut Core, index: u32, args: &Args<'_>) -> Verdict {
    let (name, peer) = (find(args).map_or("?", |command| command.spec().name), &core.clients[index as usize].peer);
    tracing::warn!("Replica generated a reply to command '{name}', disconnecting it: addr={peer}");
    core.effects.push(Effect::Close { index, reason: CloseReason::Killed });
    Verdict::Dropped
}

/// Whether this is a line of an HTTP request. A web page can make a browser send one to this node, with commands in its
/// body.
#[cold]
fn is_http(args: &Args<'_>) -> bool {
    args.get(0).is_some_and(|name| is_word(name, "POST") || is_word(name, "HOST:"))
}

/// Closes the connection before any later request on it runs. Logs this at most once per minute.
#[cold]
fn end_http(core: &mut Core, index: u32) -> Verdict {
    let now_s = core.time.clock.unix().seconds();
    if now_s.saturating_sub(core.stats.http_told_s) >= HTTP_SILENCE_S {
        core.stats.http_told_s = now_s;
        tracing::warn!(
            "Possible SECURITY ATTACK detected: POST or Host: came in place of a command. Somebody may be using a browser to reach \
             this node. Connection from {} aborted.",
            core.clients[index as usize].peer
        );
    }
    core.effects.push(Effect::Close { index, reason: CloseReason::Killed });
    Verdict::Dropped
}

/// Finds the row of a client's request and checks the number of arguments.
#[inline(always)]
pub(super) fn find(args: &Args<'_>) -> Result<CommandId, Verdict> {
    let Some(name) = args.get(0) else { return find_sub(args, None) };
    match table().find(name) {
        Some(command) if !command.spec().run.is_container() && command.spec().arity.accepts(args.len()) => Ok(command),
        found => find_sub(args, found.or_else(|| table().find_for_nodes(name, args.get(1)))),
    }
}

/// Like [`find`], for commands that another node sends.
pub fn find_recorded(args: &Args<'_>) -> Result<CommandId, Verdict> {
    find_sub(args, args.get(0).and_then(|name| table().find_recorded(name, None)))
}

#[inline]
fn find_sub(args: &Args<'_>, command: Option<CommandId>) -> Result<CommandId, Verdict> {
    let Some(mut command) = command else {
        return Err(Verdict::Refused { error: unknown_command(args), command: None });
    };
    if command.spec().run.is_container() {
        let container = command;
        // Without a subcommand, the arity of the container's own row is checked below.
        if let Some(sub) = args.get(1) {
            command = table().find_sub(container, sub).ok_or_else(|| Verdict::Refused {
                error: unknown_subcommand(sub, args.get(0).unwrap_or_default()),
                command: None,
            })?;
        }
    }
    let spec = command.spec();
    if !spec.arity.accepts(args.len()) || matches!(spec.run, RunKind::Container) {
        return Err(Verdict::Refused { error: CommandError::WrongArity(spec.name.into()), command: Some(command) });
    }
    Ok(command)
}

fn unknown_command(args: &Args<'_>) -> CommandError {
    let mut line = b"ERR unknown command '".to_vec();
    line.extend_from_slice(clip(args.get(0).unwrap_or_default(), QUOTED_BYTES_MAX));
    line.extend_from_slice(b"', with args beginning with: ");
    let begun = line.len();
    for argument in args.iter().skip(1) {
        let quoted = line.len() - begun;
        if quoted >= QUOTED_BYTES_MAX {
            break;
        }
        line.push(b'\'');
        line.extend_from_slice(clip(argument, QUOTED_BYTES_MAX - quoted));
        line.extend_from_slice(b"' ");
    }
    CommandError::Text(line.into())
}

fn unknown_subcommand(given: &[u8], container: &[u8]) -> CommandError {
    let after = format!("'. Try {} HELP.", String::from_utf8_lossy(text(container)).to_uppercase());
    CommandError::quoting("ERR unknown subcommand '", clip(given, QUOTED_BYTES_MAX), &after)
}

/// Shortens a quoted text to `length` bytes, and to the first NUL, because Redis quotes C strings.
fn clip(bytes: &[u8], length: usize) -> &[u8] {
    text(&bytes[..bytes.len().min(length)])
}

/// The checks that do not depend on the keys.
#[inline]
fn refusal(core: &Core, client: &Client, spec: &CommandSpec) -> Option<CommandError> {
    if spec.flags.has(Flags::PROTECTED) && !core.view.config.enable_debug_command.allows(client.is_local()) {
        return Some(CommandError::text_static(
            "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can run it \
             from a local connection, otherwise you need to set this option in the configuration file, and then \
             restart the server.",
        ));
    }
    if client.transaction.is_some() && (spec.flags.has(Flags::NO_MULTI) || spec.flags.has(Flags::LATE)) {
        return Some(CommandError::text_static("ERR Command not allowed inside a transaction"));
    }
    if !client.authenticated && !core.view.accounts.is_open() && !spec.flags.has(Flags::NO_AUTH) {
        return Some(CommandError::NoAuth);
    }
    None
}

/// Refuses what the client's user may not do.
#[inline(never)]
fn refusal_of_user(core: &mut Core, index: u32, command: CommandId, args: &Args<'_>) -> Option<CommandError> {
    let client = &core.clients[index as usize];
    let (user, request) = (client.user, Request::new(command, *args, client.db_of_next_command(), &core.view.config));
    let denial = core.view.accounts.get(user).rights.check(&request).err()?;
    let place = if client.transaction.is_some() { RefusalContext::Transaction } else { RefusalContext::Alone };
    let (who, error) = (client.caller(core.view.id).client, denial.error(&core.view.accounts.get(user).name, &request));
    core.clients[index as usize].last_command = Some(command.spec());
    access::report_denial(core, user, who, &request, denial, place);
    if !core.view.accounts.exists(user) {
        // The client has logged in within a transaction on another core, and the user was deleted meanwhile.
        core.effects.push(Effect::Close { index, reason: CloseReason::AfterReply });
    }
    Some(error)
}

/// Refuses most commands of a subscribed client in RESP2, because it could not tell replies from messages. Refuses data
/// commands of a monitor, which Redis counts as a replica.
#[inline]
fn listening_refusal(client: &Client, spec: &CommandSpec) -> Option<CommandError> {
    if client.monitor && spec.flags.has_any(Flags::READONLY.and(Flags::WRITE).and(Flags::MAY_REPLICATE)) {
        return Some(CommandError::text_static("ERR Replica can't interact with the keyspace"));
    }
    let listens = client.is_listening() && client.resp == RespVersion::V2;
    if !listens || spec.is_subscription() || spec.has(Trait::AllowedWhileSubscribed) {
        return None;
    }
    Some(CommandError::quoting(
        "ERR Can't execute '",
        spec.name.as_bytes(),
        "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
    ))
}

/// Returns what the client's transaction queues for a request of HIMPORT, and notes what it will do to the fieldsets.
#[cold]
fn queue_with_fieldsets(client: &mut Client, spec: &CommandSpec, args: &Args<'_>) -> ArgsBuf {
    let transaction = client.transaction.as_mut().expect("only a transaction queues requests");
    let fieldsets = transaction.fieldsets.get_or_insert_with(|| client.fieldsets.clone());
    match () {
        // An error is the reply of the command when it runs.
        () if spec.has(Trait::PreparesFieldset) => _ = fieldsets.prepare(&args[2], &args.skip(3)),
        () if spec.has(Trait::DiscardsFieldset) => _ = fieldsets.discard(&args[2]),
        () if spec.has(Trait::DiscardsAllFieldsets) => _ = fieldsets.discard_all(),
        () => return fieldsets.bind(args),
    }
    ArgsBuf::from(args)
}

/// Logs a request of a client of this core if it reaches `commandlog-request-larger-than`. The runtime calls this where
/// it parses, and only for input that is large enough, so that small requests need no check of their own.
#[cold]
pub fn note_large_request(core: &mut Core, client: ClientRef, args: &Args<'_>) {
    let bytes = args.wire_bytes();
    if bytes < core.observed.thresholds().large_request_bytes {
        return;
    }
    let is_open = core.view.accounts.is_open();
    let is_user = core.own_client(client).is_some_and(|own| (own.authenticated || is_open) && !own.is_node());
    // The secrets in an unknown command could not be covered.
    if is_user
        && let Ok(command) = find(args)
        && let Some(entry) = LogEntry::new(
            &core.view.config,
            &core.time.clock,
            LogKind::LargeRequest,
            bytes as u64,
            command.spec(),
            args,
        )
    {
        core.log_command(client, entry);
    }
}
