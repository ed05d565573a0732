//! The limits of a reply while it grows: `client-output-buffer-limit`, `maxmemory-clients`, `maxmemory-work`, and
//! CLIENT REPLY BOUNDED.

use super::account::update_budget;
use crate::engine::call::{Call, Caller};
use crate::engine::context::Context;
use crate::engine::core::{Core, Effect};
use crate::engine::error::CommandError;
use crate::engine::memory::{CHARGED_REPLY_BYTES_MIN, HUGE_BYTES, Use, clients_limit_bytes};
use crate::engine::row::{Run, handler_of};
use crate::engine::spec::{Flags, RunKind};
use crate::engine::table::CommandId;
use crate::keyspace::NotesWanted;
use crate::resp::{Allowance, BOUNDED_REPLY_BYTES, Mark, Overrun, REPLY_TOO_LONG, Reply, ReplyBuffer};

/// The client is closed before it gets this, but every request needs a reply.
const EVICTED: CommandError = CommandError::text_static("ERR the reply exceeds maxmemory-clients");

/// Gives `output` the allowance for the reply to a call. Returns false if it needs none. A fast command with so few
/// arguments returns about one element, which any large machine has room for.
#[inline(always)]
pub fn limit_reply(core: &Core, call: &Call<'_>, output: &mut ReplyBuffer) -> bool {
    if core.observed.thresholds().limits_output | call.caller.bounds_replies {
        output.allow(allowance_of(core, call));
        return true;
    }
    let is_harmless = call.command.spec().flags.has(Flags::FAST) && call.args.len() <= 3 && core.memory.work.is_ample();
    let is_limited = !is_harmless && may_refuse(core, call);
    if is_limited {
        output.allow(Allowance { memory_bytes: memory_bytes_max(core, call), ..Allowance::UNLIMITED });
    }
    is_limited
}

/// The memory that the reply to a read may take at first.
#[inline(always)]
fn memory_bytes_max(core: &Core, call: &Call<'_>) -> usize {
    match call.command.spec().run {
        RunKind::OnKeys => core.memory.work.share_bytes(),
        // Its shares have been limited, and the reply only joins them.
        _ if call.command.spec().flags.has(Flags::BY_CORE) => core.memory.work.limit_bytes(Use::All),
        _ => core.memory.work.limit_bytes(Use::Copy),
    }
}

/// How far the reply to a call may grow.
#[inline]
fn allowance_of(core: &Core, call: &Call<'_>) -> Allowance {
    let memory_bytes = if may_refuse(core, call) { memory_bytes_max(core, call) } else { usize::MAX };
    let mut length_bytes = output_bytes_max(core, &call.caller);
    if is_bounded(core, &call.caller, call.command) {
        length_bytes = length_bytes.min(BOUNDED_REPLY_BYTES);
    }
    Allowance { length_bytes, memory_bytes }
}

/// The longest reply that this caller can get by `client-output-buffer-limit` and `maxmemory-clients`.
#[inline]
pub fn output_bytes_max(core: &Core, caller: &Caller) -> usize {
    reply_bytes_max(core, caller).unwrap_or(usize::MAX).min(client_bytes_max(core, caller))
}

/// Whether CLIENT REPLY BOUNDED applies. It does not within a transaction or a script, or to the parts of a split request.
#[inline]
fn is_bounded(core: &Core, caller: &Caller, command: CommandId) -> bool {
    caller.bounds_replies
        && command.spec().flags.has(Flags::READONLY)
        && !caller.must_not_wait
        && !core.log.journal.ordering.is_in_part()
}

/// Handles the reply to a call that has outgrown [`allowance_of`], and begins at `mark`.
///
/// Each core has only its share of the room, because it cannot tell the others of a reply that is growing. A read that needs
/// more reserves twice as much, and runs again.
///
/// # Errors
/// As [`handle_overrun`].
#[cold]
#[inline(never)]
pub fn read_again(
    core: &mut Core,
    call: &Call<'_>,
    output: &mut ReplyBuffer,
    mark: Mark,
    overrun: Overrun,
) -> Result<(), CommandError> {
    let Run::OnKeys(handler) = *handler_of(call.command) else {
        return handle_overrun(core, &call.caller, call.command, overrun);
    };
    let (mut allowance, mut outcome) = (allowance_of(core, call), Ok(Some(overrun)));
    // The first run has counted and announced the hits and misses.
    let (stats, wanted) = (core.keyspace.stats, core.keyspace.notes_wanted());
    core.keyspace.set_notes(NotesWanted { missed: false, ..wanted });
    while matches!(outcome, Ok(Some(Overrun::Memory))) {
        output.truncate_to(mark);
        let Some(bytes) = reserve_more(core, allowance.memory_bytes) else { break };
        allowance.memory_bytes = bytes;
        output.allow(allowance);
        let reply = Reply::new(output, call.caller.resp);
        let result = handler(&mut Context::new(core, call.caller, call.slot, reply).data(), &call.args);
        let overrun = output.end_allowance();
        outcome = result.map(|()| overrun);
    }
    core.keyspace.set_notes(wanted);
    (core.keyspace.stats.hits, core.keyspace.stats.misses) = (stats.hits, stats.misses);
    // The other cores learn of the reply before its reservation ends.
    update_budget(core);
    core.memory.run_with(None);
    update_budget(core);
    outcome?.map_or(Ok(()), |overrun| handle_overrun(core, &call.caller, call.command, overrun))
}

/// Reserves more memory for a reply that has outgrown `bytes`, and returns its new limit.
fn reserve_more(core: &mut Core, bytes: usize) -> Option<usize> {
    let reserve = |core: &mut Core| {
        update_budget(core);
        let wanted_bytes = bytes.saturating_mul(2).min(core.memory.work.limit_bytes(Use::Reply));
        let granted_bytes = core.memory.reserve_for_reply(wanted_bytes).max(wanted_bytes.min(HUGE_BYTES));
        (granted_bytes > bytes).then_some(granted_bytes)
    };
    reserve(core).or_else(|| {
        // The last reading may include pages that earlier replies have left.
        core.memory.measure_anew();
        reserve(core)
    })
}

/// Handles a reply that has outgrown its allowance for good. For a limit of clients, its client is closed.
///
/// # Errors
/// What replaces the reply.
#[cold]
pub fn handle_overrun(
    core: &mut Core,
    caller: &Caller,
    command: CommandId,
    overrun: Overrun,
) -> Result<(), CommandError> {
    if overrun == Overrun::Memory {
        return Err(core.memory.work.refusal());
    }
    if is_bounded(core, caller, command) {
        return Err(CommandError::text_static(REPLY_TOO_LONG));
    }
    if reply_bytes_max(core, caller).is_some_and(|bytes| bytes <= client_bytes_max(core, caller)) {
        return note_cut_reply(core, caller);
    }
    core.effects.push(Effect::Evict(caller.client));
    Err(EVICTED)
}

/// Charges the reply to a call, which is the last `reply_bytes` of `output`.
///
/// # Errors
/// What replaces the reply, because it is too much beside the others of this turn.
#[inline]
pub fn charge_reply(
    core: &mut Core,
    call: &Call<'_>,
    output: &ReplyBuffer,
    reply_bytes: usize,
) -> Result<(), CommandError> {
    if reply_bytes < CHARGED_REPLY_BYTES_MIN || !call.caller.wants_reply || call.caller.origin.is_script() {
        return Ok(());
    }
    if !core.memory.keeps_reply(&core.view.config, &call.caller, reply_bytes) {
        core.effects.push(Effect::Evict(call.caller.client));
        return Err(EVICTED);
    }
    let client_id = call.caller.client.id;
    if is_overrun_by(core, &call.caller) && may_refuse(core, call) {
        return handle_overrun(core, &call.caller, call.command, Overrun::Memory);
    }
    if core.memory.work.is_on() && core.memory.work.note_reply(client_id, output.own_bytes_of_last(reply_bytes)) {
        update_budget(core);
    }
    Ok(())
}

/// Whether this caller's replies of this turn are too much alone. Its requests could not wait, then: they are those of a
/// transaction, or have their place in the order of several cores.
#[inline]
fn is_overrun_by(core: &Core, caller: &Caller) -> bool {
    let work = &core.memory.work;
    let bytes = work.recent_bytes_of(caller.client.id);
    bytes > work.limit_bytes(Use::Pipeline)
        || caller.must_not_wait && work.has_own_budget() && bytes > work.limit_bytes(Use::All)
}

/// Whether nothing is lost if a call gets an error in place of its reply.
#[inline(always)]
fn may_refuse(core: &Core, call: &Call<'_>) -> bool {
    call.command.spec().flags.has(Flags::READONLY)
        && core.memory.work.may_refuse(&call.caller)
        && !core.log.journal.ordering.is_in_part()
}

/// What `maxmemory-clients` allows one reply of this caller.
#[inline]
fn client_bytes_max(core: &Core, caller: &Caller) -> usize {
    let is_limited = || caller.wants_reply && !caller.no_evict && !caller.origin.is_script();
    clients_limit_bytes(&core.view.config).filter(|_| is_limited()).map_or(usize::MAX, |bytes| bytes as usize)
}

/// The size from which on a single reply exceeds the client's output limit (`client-output-buffer-limit`). A client
/// that uses RESP3 may be a subscriber, which has another limit. Only the client's core knows, so the higher limit
/// counts here. A script may get a larger reply, up to `proto-max-bulk-len`.
#[inline]
pub fn reply_bytes_max(core: &Core, caller: &Caller) -> Option<usize> {
    let limits = &core.view.config.client_output_buffer_limit;
    let bytes = match (limits.normal.hard_bytes, limits.pubsub.hard_bytes) {
        (0, _) => return None,
        (normal, _) if caller.origin.is_script() => normal.max(core.view.config.proto_max_bulk_len),
        (normal, _) if caller.resp == crate::resp::RespVersion::V2 => normal,
        (_, 0) => return None,
        (normal, subscriber) => normal.max(subscriber),
    };
    usize::try_from(bytes).ok()
}

/// A reply has exceeded [`reply_bytes_max`]. A script gets an error in its place, and a client is disconnected.
#[cold]
pub(in crate::engine) fn note_cut_reply(core: &mut Core, caller: &Caller) -> Result<(), CommandError> {
    if caller.origin.is_script() {
        return Err(CommandError::text_static("ERR the reply exceeds the output limit and proto-max-bulk-len"));
    }
    if caller.wants_reply {
        core.effects.push(Effect::Overran(caller.client));
    }
    Ok(())
}
