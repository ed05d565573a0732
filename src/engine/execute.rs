//! Runs the handler of a request that has passed the gate, on the core that the gate has chosen. Also updates the
//! statistics: calls, time, errors, the command logs and the latency monitor.

use super::attention;
use super::audit::AuditEntry;
use super::call::{Call, Caller, ClientPort, PartialResult};
use super::command_log::{LogEntry, LogKind};
use super::context::{Context, DataContext};
use super::core::{Core, Effect};
use super::effect::MigrationEffect;
use super::emptied_documents;
use super::error::CommandError;
use super::fieldsets;
use super::hot_key_session::Cost;
use super::keys;
use super::loans;
use super::long_reads::EndedRead;
use super::memory_limit;
use super::origin::{Check, Origin};
use super::routing;
use super::row::{FirstHandler, Handler, Run, handler_of};
use super::running;
use super::slot_usage::SlotCost;
use super::spec::{CommandResult, Flags, Group, Part, Trait};
use super::table::CommandId;
use super::tracking;
use crate::base::account::Account;
use crate::base::user_data;
use crate::engine::write_log::KeyScope;
use crate::keyspace::{Key, Lookup};
use crate::resp::{Reply, ReplyBuffer, RespVersion};

/// Runs the handler and writes its reply, or the error that it returns, to `output`. If there is no memory left, a
/// command that needs memory is refused. In a transaction it is not, because a transaction is refused as a whole.
#[inline]
pub fn run(core: &mut Core, call: &Call<'_>, output: &mut ReplyBuffer) {
    run_with::<true>(core, call, output);
}

/// Like [`run`], for a call that may be a part of a split command. The statistics count one call for all its parts.
#[inline]
pub fn run_whole_or_part(core: &mut Core, call: &Call<'_>, output: &mut ReplyBuffer) {
    match core.log.journal.ordering.continues_command() {
        true => run_with::<false>(core, call, output),
        false => run(core, call, output),
    }
}

#[inline(never)]
fn run_with<const IS_CALL: bool>(core: &mut Core, call: &Call<'_>, output: &mut ReplyBuffer) {
    if call.caller.is_slot_open
        && let Err(error) = routing::judge_call(core, &call.caller, call.slot, call.command.spec(), &call.args)
    {
        // A redirection may lead to keys that have just left.
        core.dependencies().depend_on_file(call.caller.client, KeyScope::Write(None), false);
        return refuse(core, Some(call.command), &error, output);
    }
    if core.view.config.maxmemory.bytes != 0 && !memory_limit::admits(core, call) {
        return refuse(core, Some(call.command), &CommandError::OutOfMemory, output);
    }
    if call.caller.origin.is_migration() | core.view.config.import_mode
        || core.keyspace.keeps_expired() && writes_on_primary(core, call)
    {
        return run_beside_expired_keys(core, call, output);
    }
    #[expect(clippy::redundant_closure, reason = "the compiler would call `handle` itself through a shim")]
    timed(
        core,
        call,
        0,
        output,
        IS_CALL,
        #[inline(always)]
        |core, call, output, remarks| handle(core, call, output, remarks),
    );
}

/// What a handler has done beside its reply. See [`Context`].
#[derive(Default)]
struct Remarks {
    is_recorded: bool,
    is_error_counted: bool,
}

/// Calls the handler of a command that runs on one core, with the context that its row names. What a data command
/// allocates is data if it may write.
#[inline(always)]
fn handle(core: &mut Core, call: &Call<'_>, output: &mut ReplyBuffer, remarks: &mut Remarks) -> CommandResult {
    let Run::OnKeys(handler) = *handler_of(call.command) else { return handle_other(core, call, output, remarks) };
    let reply = Reply::new(output, call.caller.resp);
    let cx = &mut DataContext::new(core, &call.caller, call.slot, reply, &mut remarks.is_recorded);
    if call.command.spec().flags.has_any(Flags::REPLICATES) {
        cx.reply.allocate();
        let _scope = Account::Data.enter();
        return handler(cx, &call.args);
    }
    handler(cx, &call.args)
}

/// Like [`handle`], for all but the commands on keys.
#[inline(never)]
fn handle_other(core: &mut Core, call: &Call<'_>, output: &mut ReplyBuffer, remarks: &mut Remarks) -> CommandResult {
    with_context(core, call, output, remarks, |cx| match *handler_of(call.command) {
        Run::Anywhere(handler) => handler(&mut cx.data(), &call.args),
        Run::OnOwner(handler) if cx.core.key_users.is_borrowing() && call.command.spec().group == Group::Cluster => {
            handle_as_owner(cx, call, handler)
        }
        Run::OnConnection(handler) | Run::ContainerOr(handler) | Run::OnOwner(handler) => handler(cx, &call.args),
        Run::OnFirstCore(handler) => handle_on_first(cx, call, handler),
        Run::OnKeys(_) | Run::Container | Run::OnEveryCore { .. } | Run::OnFirstCoreAfterAll { .. } => {
            unreachable!("these are called elsewhere")
        }
    })
}

/// Gives `handler` the context of a call that may use the whole core.
#[inline(always)]
fn with_context(
    core: &mut Core,
    call: &Call<'_>,
    output: &mut ReplyBuffer,
    remarks: &mut Remarks,
    handler: impl FnOnce(&mut Context<'_>) -> CommandResult,
) -> CommandResult {
    let mut cx = Context::new(core, call.caller, call.slot, Reply::new(output, call.caller.resp));
    let outcome = handler(&mut cx);
    *remarks = Remarks { is_recorded: cx.is_recorded, is_error_counted: cx.is_error_counted };
    outcome
}

/// Calls the handler of a command of core 0.
#[inline(never)]
fn handle_on_first(cx: &mut Context<'_>, call: &Call<'_>, handler: FirstHandler) -> CommandResult {
    audited(cx, call, |cx| cx.on_first(|cx| handler(cx, &call.args)))
}

/// Calls `handler`. If that succeeds and the row asks for it, the log says who has sent the command.
fn audited(
    cx: &mut Context<'_>,
    call: &Call<'_>,
    handler: impl FnOnce(&mut Context<'_>) -> CommandResult,
) -> CommandResult {
    let entry = audit_entry(cx.core, call);
    handler(cx)?;
    cx.core.effects.extend(entry.map(Effect::Audit));
    Ok(())
}

fn audit_entry(core: &Core, call: &Call<'_>) -> Option<Box<AuditEntry>> {
    AuditEntry::of(call.command.spec(), &call.caller, &call.args, &core.view.accounts)
}

/// Calls the handler of a command about a whole slot. The keyspace passes only single keys on to a lender.
#[cold]
fn handle_as_owner(cx: &mut Context<'_>, call: &Call<'_>, handler: Handler) -> CommandResult {
    let owner = call.slot.map_or(cx.core.view.id, |slot| cx.core.view.owners.owner(slot));
    loans::as_owner(cx.core, owner, |core| {
        let mut own = Context::new(core, call.caller, call.slot, cx.reply.reborrow());
        let result = handler(&mut own, &call.args);
        cx.is_recorded = own.is_recorded;
        result
    })
}

fn writes_on_primary(core: &Core, call: &Call<'_>) -> bool {
    !core.view.replication.role.is_replica() && call.command.spec().flags.has(Flags::WRITE)
}

/// Runs a command while expired keys are kept: it comes from the source of a slot migration, a tool copies another server
/// (`import-mode`), or it is a write that runs while a pause begins or ends.
#[cold]
fn run_beside_expired_keys(core: &mut Core, call: &Call<'_>, output: &mut ReplyBuffer) {
    if call.caller.origin.is_migration() {
        return run_import(core, call, output);
    }
    // Replicas and files would find an expired key that a write has only read. So the write removes it.
    let (now, expiry_time) = (core.keyspace.now(), core.keyspace.expiry_time());
    if writes_on_primary(core, call) {
        core.keyspace.set_clock(now, false);
        core.keyspace.expire_as_of(expiry_time);
    }
    with_expired_keys(core, &call.caller, |core| timed(core, call, 0, output, true, handle));
    core.set_time_of_keys(now);
    core.keyspace.expire_as_of(expiry_time);
}

/// Lets `work` find expired keys if its caller is an import source, and the node a primary in `import-mode`.
fn with_expired_keys<T>(core: &mut Core, caller: &Caller, work: impl FnOnce(&mut Core) -> T) -> T {
    if !(caller.is_import_source && core.view.config.import_mode) || core.view.replication.role.is_replica() {
        return work(core);
    }
    // The calls of a script come here again.
    let before = std::mem::replace(&mut core.keyspace.expires_nothing, true);
    let result = work(core);
    core.keyspace.expires_nothing = before;
    result
}

/// Prepares the core for a command that has run on another node. The command finds expired keys, because that node
/// removes them. Returns the origin for [`end_repeated`].
#[inline]
pub fn begin_repeated(core: &mut Core, origin: Origin) -> Origin {
    core.keyspace.expires_nothing = true;
    std::mem::replace(&mut core.running.origin, origin)
}

/// Undoes [`begin_repeated`], which has returned `outer`.
#[inline]
pub fn end_repeated(core: &mut Core, outer: Origin) {
    core.keyspace.expires_nothing = core.view.hides_data();
    core.running.origin = outer;
}

/// Runs a command that has already run on another node, for a slot that is moving here. The command still finds expired
/// keys. If it fails, the migration ends.
#[cold]
fn run_import(core: &mut Core, call: &Call<'_>, output: &mut ReplyBuffer) {
    if call.is_bundle() {
        // Each of its commands comes here again, and is counted and recorded then.
        if let Err(error) = replay(core, call, output) {
            tracing::warn!(
                "Slot migration: a bundle is refused: {}",
                user_data::command_error(error.text().as_bytes())
            );
            end_import(core, call);
        }
        return;
    }
    if call.command.spec().has(Trait::LoadsFunctions) {
        return import_library(core, call, output);
    }
    let mark = output.mark();
    let failed_before = core.stats.of(call.command).failed;
    let outer = begin_repeated(core, call.caller.origin);
    timed(core, call, 0, output, true, handle);
    end_repeated(core, outer);
    if core.stats.of(call.command).failed != failed_before {
        end_import(core, call);
    }
    output.truncate_to(mark);
}

/// Loads a library of a migration's source, within the time that a client's library gets. A failure, such as a name
/// that is taken, leaves this node's libraries as they are, and the migration goes on.
fn import_library(core: &mut Core, call: &Call<'_>, output: &mut ReplyBuffer) {
    let mark = output.mark();
    timed(core, call, 0, output, true, |core, call, output, remarks| {
        handle(core, call, output, remarks).inspect_err(|error| {
            let reason = user_data::command_error(error.text().as_bytes());
            tracing::warn!("Slot migration: a library of functions stays behind: {reason}");
        })
    });
    output.truncate_to(mark);
}

/// Ends a migration because a command from the other node has failed here.
fn end_import(core: &mut Core, call: &Call<'_>) {
    tracing::warn!("Slot migration: the command '{}' failed", call.command.spec().name);
    let why = "Failed to process command during slot migration. Check logs for more information".to_owned();
    core.effects.push(Effect::Migration(MigrationEffect::Broken { client: call.caller.client, why }));
}

/// Runs one core's share of a command that runs on every core. `merge` counts the call.
pub fn run_part(core: &mut Core, call: &Call<'_>) -> PartialResult {
    let (Run::OnEveryCore { part, .. } | Run::OnFirstCoreAfterAll { part, .. }) = *handler_of(call.command) else {
        unreachable!("only rows that say so have parts")
    };
    let mut scratch = ReplyBuffer::new();
    core.keyspace.no_touch = call.caller.no_touch;
    let reply = Reply::new(&mut scratch, call.caller.resp);
    core.running.client_id = call.caller.client.id;
    running::note_begun(call.command);
    let part = with_expired_keys(core, &call.caller, |core| {
        part(&mut Context::new(core, call.caller, call.slot, reply), &call.args)
    });
    // A scan meets expired keys by chance. They are unrelated, so `settle_background` below records each one separately.
    if !call.command.spec().flags.has(Flags::TOUCHES_ARBITRARY_KEYS) {
        attention::settle(core);
    }
    // A flush of several cores is in no journal.
    if core.log.journal.has_open_unit() || call.command.spec().flags.has(Flags::WRITE) {
        core.dependencies().note_write(call.caller.client, None);
        core.log.note_file_change(None);
    }
    attention::settle_background(core);
    core.log.journal.close_unit();
    let ended_ns = core.time.nanos.now_ns();
    let duration_ns = ended_ns.saturating_sub(core.stats.last_instant_ns);
    core.observed.stall_watch.note_call(call, core.stats.last_instant_ns, ended_ns, &core.view.config);
    core.stats.last_instant_ns = ended_ns;
    PartialResult { part, duration_ns, counted_bytes: 0 }
}

/// Writes the reply from the shares of all cores, which come in the order of the cores' numbers. The duration of the
/// call is that of the slowest share and of the merge.
pub fn merge(core: &mut Core, call: &Call<'_>, shares: Vec<PartialResult>, output: &mut ReplyBuffer) {
    let slowest_ns = shares.iter().map(|share| share.duration_ns).max().unwrap_or(0);
    let parts: Result<Vec<Part>, CommandError> = shares.into_iter().map(|share| share.part).collect();
    let merge = |cx: &mut Context<'_>| match *handler_of(call.command) {
        Run::OnEveryCore { merge, .. } => merge(cx, &call.args, parts?),
        Run::OnFirstCoreAfterAll { merge, call_off, .. } => cx.on_first(|cx| {
            let parts = parts.inspect_err(|_| call_off(&mut cx.core, &call.args))?;
            merge(cx, &call.args, parts)
        }),
        _ => unreachable!("only rows that say so have parts"),
    };
    timed(core, call, slowest_ns, output, true, |core, call, output, remarks| {
        with_context(core, call, output, remarks, |cx| audited(cx, call, merge))
    });
}

/// Takes the place of [`merge`] if the client has gone. The shares have run all the same, so the log must name it.
pub fn drop_shares(core: &mut Core, call: &Call<'_>, shares: &[PartialResult]) {
    if shares.iter().all(|share| share.part.is_ok()) {
        let entry = audit_entry(core, call);
        core.effects.extend(entry.map(Effect::Audit));
    }
}

/// Runs a command of every core without the other cores: in a script or a transaction, or with their keys on loan. If
/// it is about keys, this core must have them all.
pub fn run_alone(core: &mut Core, call: &Call<'_>, output: &mut ReplyBuffer) {
    let (spec, caller) = (call.command.spec(), Caller { needs_all_keys: true, port: ClientPort::Node, ..call.caller });
    let call = &Call { caller, ..*call };
    let mut shares = vec![run_part(core, call)];
    if spec.is_about_keyspace() || spec.group == Group::Cluster {
        shares.extend(loans::lenders(core).map(|lender| loans::as_owner(core, lender, |core| run_part(core, call))));
    }
    merge(core, call, shares, output);
}

/// Runs a command from an append-only file, or this core's share of it. There is no client, and no statistics are
/// updated.
///
/// # Errors
/// The command has failed although the node that wrote the file had run it. The load must stop.
pub fn replay(core: &mut Core, call: &Call<'_>, scratch: &mut ReplyBuffer) -> CommandResult {
    const { assert!(Origin::File.enters_with(&[])) };
    let mark = scratch.mark();
    let outer = std::mem::replace(&mut core.running.origin, call.caller.origin);
    core.running.client_id = call.caller.client.id;
    running::note_begun(call.command);
    emptied_documents::make_way(core, call);
    let remarks = &mut Remarks::default();
    let outcome = match *handler_of(call.command) {
        Run::OnEveryCore { part, .. } | Run::OnFirstCoreAfterAll { part, .. } => {
            with_context(core, call, scratch, remarks, |cx| part(cx, &call.args).map(|_| ()))
        }
        _ => handle(core, call, scratch, remarks),
    };
    scratch.truncate_to(mark);
    attention::settle(core);
    core.running.origin = outer;
    outcome
}

/// Replies with an error to a request that has not run, and counts it as `rejected` for its command.
pub fn refuse(core: &mut Core, command: Option<CommandId>, error: &CommandError, output: &mut ReplyBuffer) {
    if let Some(command) = command {
        core.stats.of(command).rejected += 1;
    }
    write_error(core, error, false, output);
}

/// Refuses a request on the core that was to run it. A migration cannot go on without one of its commands.
pub fn refuse_late(core: &mut Core, call: &Call<'_>, error: &CommandError, output: &mut ReplyBuffer) {
    if call.caller.origin.is_migration() {
        end_import(core, call);
    }
    refuse(core, Some(call.command), error, output);
}

fn write_error(core: &mut Core, error: &CommandError, is_counted: bool, output: &mut ReplyBuffer) {
    let line = error.line();
    if !is_counted {
        core.scripting.attempt.note_error(&core.stats);
        core.stats.error(&line);
    }
    Reply::new(output, crate::resp::RespVersion::V2).error(&line);
}

/// Calls the handler and updates the statistics. `spent_ns` is the time that the call has taken before. Without `is_call`,
/// the statistics get the time but count no call.
#[inline(always)]
fn timed(
    core: &mut Core,
    call: &Call<'_>,
    spent_ns: u64,
    output: &mut ReplyBuffer,
    is_call: bool,
    handler: impl FnOnce(&mut Core, &Call<'_>, &mut ReplyBuffer, &mut Remarks) -> CommandResult,
) {
    let begun_ns = core.stats.last_instant_ns;
    let mark = output.mark();
    core.keyspace.no_touch = call.caller.no_touch;
    core.running.client_id = call.caller.client.id;
    running::note_begun(call.command);
    let dirty_before = core.keyspace.stats.dirty;
    let sent_before = output.len_bytes();
    let is_limited = memory_limit::limit_reply(core, call, output);
    let mut remarks = Remarks::default();
    let mut outcome = handler(core, call, output, &mut remarks);
    if is_limited
        && let Some(overrun) = output.end_allowance()
        && outcome.is_ok()
    {
        outcome = memory_limit::read_again(core, call, output, mark, overrun);
    }
    let failed = outcome.is_err();
    if let Err(error) = outcome {
        output.truncate_to(mark);
        if matches!(error, CommandError::AwaitsDisk | CommandError::Deferred | CommandError::Undone) {
            return; // counted when it runs for the last time
        }
        write_error(core, &error, remarks.is_error_counted, output);
    }
    attention::settle(core);
    if core.log.journal.is_on() {
        if !remarks.is_recorded && core.keyspace.stats.dirty != dirty_before {
            match call.args.shared_buffers() {
                [] => core.log.journal.record_of_call(&call.caller, call.args.iter()),
                _ => core.log.journal.record_request_sharing(&call.caller, &call.args),
            }
        }
        let blocks = core.running.wait.is_some();
        core.dependencies().end_call(call, blocks);
    }
    if call.caller.tracks {
        tracking::remember(core, call);
    }
    if core.log.notes_all_calls() {
        note_call(core, call);
    }
    let ended_ns = core.time.nanos.now_ns();
    let duration_ns = ended_ns.saturating_sub(begun_ns) + spent_ns;
    core.stats.last_instant_ns = ended_ns;
    core.observed.stall_watch.note_call(call, begun_ns, ended_ns, &core.view.config);
    if core.running.wait.is_some() || core.key_users.key_moves.has_begun() || core.scripting.parked.has_parked_script()
    {
        return; // counted when the reply is ready
    }
    match is_call {
        true => core.stats.called(call.command, duration_ns, failed, core.view.config.latency_tracking),
        false => core.stats.add_time(call.command, duration_ns),
    }
    if output.len_bytes() >= sent_before + core.observed.thresholds().reply_bytes {
        observe_reply(core, call, duration_ns, output, output.len_bytes() - sent_before);
    }
    if duration_ns >= core.observed.thresholds().slow_threshold_ns {
        note_slow(core, call, duration_ns);
    }
}

/// Gives a call its LSN in sync mode, or notes the local write of a replica.
#[inline]
fn note_call(core: &mut Core, call: &Call<'_>) {
    if core.log.is_sync_primary() {
        // A call that blocks has shown nothing yet, and runs again.
        if core.running.wait.is_none() {
            core.dependencies().note_call_for_set(call);
        }
    } else if call.command.spec().flags.has(Flags::WRITE) && call.caller.origin.applies(Check::ReplicaWait) {
        note_own_expiries(core, call);
        core.dependencies().note_local_write(call.caller.client);
    }
}

/// Counts a call whose end came long after its handler had returned.
pub(super) fn count_late(core: &mut Core, call: &Call<'_>, duration_ns: u64, failed: bool) {
    core.stats.called(call.command, duration_ns, failed, core.view.config.latency_tracking);
    if core.observed.thresholds().reply_bytes == 0 {
        observe(core, call, duration_ns, 0);
    }
    if duration_ns >= core.observed.thresholds().slow_threshold_ns {
        note_slow(core, call, duration_ns);
    }
}

/// Observes a call whose reply is the last `reply_bytes` of `output`, and applies the limits of memory to that reply.
#[inline(never)]
fn observe_reply(core: &mut Core, call: &Call<'_>, duration_ns: u64, output: &mut ReplyBuffer, reply_bytes: usize) {
    if core.observed.thresholds().reply_bytes == 0
        || reply_bytes as u64 >= core.view.config.commandlog_reply_larger_than.cast_unsigned()
    {
        observe(core, call, duration_ns, reply_bytes);
    }
    if let Err(error) = memory_limit::charge_reply(core, call, output, reply_bytes) {
        output.drop_last(reply_bytes);
        write_error(core, &error, true, output);
    }
}

/// Adds the cost of a call to its slot and to its keys while these are measured, and logs a large reply. Calls by a
/// script are left out, because the script's own duration includes them.
#[inline(never)]
fn observe(core: &mut Core, call: &Call<'_>, duration_ns: u64, reply_bytes: usize) {
    if call.caller.origin.is_script() {
        return;
    }
    let sent_bytes = if call.caller.wants_reply { reply_bytes as u64 } else { 0 };
    let cost = SlotCost { cpu_ns: duration_ns, received_bytes: call.args.wire_bytes() as u64, sent_bytes };
    if let Some(slot) = call.slot.or_else(|| core.scripting.undeclared_slot.take()) {
        core.observed.slot_usage.add(slot, cost);
    }
    if let Some(session) = core.observed.hot_keys.as_deref_mut().filter(|session| session.ended.is_none()) {
        let cost = Cost { cpu_ns: duration_ns, net_bytes: cost.received_bytes + sent_bytes };
        session.note_call(call, cost, &mut core.random);
    }
    if u64::try_from(core.view.config.commandlog_reply_larger_than).is_ok_and(|bytes| sent_bytes >= bytes.max(1)) {
        log(core, call, LogKind::LargeReply, sent_bytes);
    }
}

/// Sends an entry to a command log of the client's core. Returns false for a command that is never logged.
#[cold]
fn log(core: &mut Core, call: &Call<'_>, kind: LogKind, value: u64) -> bool {
    let args = fieldsets::as_sent(call);
    let Some(entry) = LogEntry::new(&core.view.config, &core.time.clock, kind, value, call.command.spec(), &args)
    else {
        return false;
    };
    core.effects.push(Effect::Log { client: call.caller.client, entry: Box::new(entry) });
    true
}

/// Reports a call that was slow enough for the slow log, the latency monitor, or both.
#[cold]
fn note_slow(core: &mut Core, call: &Call<'_>, duration_ns: u64) {
    let duration_us = duration_ns / 1000;
    let flags = call.command.spec().flags;
    let is_slow = u64::try_from(core.view.config.slowlog_log_slower_than).is_ok_and(|us| duration_us >= us);
    if is_slow && log(core, call, LogKind::Slow, duration_us) {
        core.stats.slow_calls += 1;
        core.stats.slow_calls_us += duration_us;
        core.stats.slow_call_max_us = core.stats.slow_call_max_us.max(duration_us);
    }
    core.note_latency(if flags.has(Flags::FAST) { "fast-command" } else { "command" }, duration_ns);
}

/// Runs the next long read of a core for one slice. If it ends, its answer is among the core's effects.
pub fn continue_long_read(core: &mut Core) {
    let ended = core.running.long_reads.run_slice(&core.time.nanos, &core.memory, &mut core.stats);
    let Some(EndedRead { command, caller, sequence, result }) = ended else { return };
    let result = result.and_then(|mut reply| match reply.end_allowance() {
        Some(overrun) => memory_limit::handle_overrun(core, &caller, command, overrun).map(|()| reply),
        None => Ok(reply),
    });
    let reply = Box::new(result.unwrap_or_else(|error| {
        let mut reply = ReplyBuffer::new();
        core.stats.of(command).failed += 1;
        core.stats.error(error.line());
        Reply::new(&mut reply, RespVersion::V2).error(error.line());
        reply
    }));
    core.effects.push(Effect::Answer { to: caller.client, sequence, reply, has_run: true });
}

/// Notes the keys that a client of a replica has left with a time to live.
#[cold]
fn note_own_expiries(core: &mut Core, call: &Call<'_>) {
    let db = usize::from(call.caller.db);

    // What could not be found is in no key either.
    for key in keys::named(call.command.spec(), &call.args) {
        if core.keyspace.inspect(db, Key::new(key), Lookup::Quiet).is_some_and(|info| info.expiry.is_some()) {
            loans::as_owner(core, loans::holder(core, key), |core| {
                core.key_users.own_expiries.add(db, Key::new(key));
            });
        }
    }
}
