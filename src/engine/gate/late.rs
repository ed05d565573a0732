//! The gate once more, on the core that runs a request.
//!
//! The request has passed the gate on its client's core. Since then it has crossed to this core, or had to wait here.
//! Meanwhile a script may take too long, data may be loading, the node may have become a replica, or the slot may have
//! left. So the same `routing` and the same `rules` judge it again. The result says whether the slot is open (see
//! `routing`), or is the error that the gate would return now.

use crate::base::slot::Slot;
use crate::engine::call::{Call, Caller};
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::memory_limit;
use crate::engine::routing::{self, Standing};
use crate::engine::rules::{self, Asked};
use crate::engine::spec::{CommandSpec, Flags, Keys, Trait};
use crate::engine::transactions::{self, Exec};
use crate::resp::Args;

/// Whether this core may refuse what another core accepts although both have applied the same state updates.
#[inline]
pub fn has_own_objections(core: &Core) -> bool {
    core.scripting.parked.is_busy() || !core.view.cluster.ok
}

/// Judges a single request.
///
/// # Errors
/// The error that the gate would return now.
#[cold]
pub fn judge_call(core: &Core, call: &Call<'_>) -> Result<bool, CommandError> {
    let is_slot_open = judge_call_by(core, call, refusal)?;
    match memory_limit::is_forwarded_write_too_large(core, call) {
        true => Err(core.memory.work.refusal()),
        false => Ok(is_slot_open),
    }
}

/// Like [`judge_call`], for a request that later ones of its pipeline may have passed on other cores. It gets no BUSY.
///
/// # Errors
/// Any other error that the gate would return now.
pub fn judge_bound_call(core: &Core, call: &Call<'_>) -> Result<bool, CommandError> {
    judge_call_by(core, call, |core, asked, _| rules::data_refusal(core, asked))
}

/// The rules about the state of the node.
type Refusal = fn(&Core, Asked<'_>, &Caller) -> Option<CommandError>;

fn judge_call_by(core: &Core, call: &Call<'_>, refusal: Refusal) -> Result<bool, CommandError> {
    let (spec, asked) = (call.command.spec(), asked_by(call));
    if call.caller.origin.is_migration() {
        // It has run on another node already. No client and no script sees its slot yet.
        let of_role = core.view.replication.role.is_replica().then_some(CommandError::ReadOnly);
        return of_role.or_else(|| rules::data_refusal(core, asked)).map_or(Ok(false), Err);
    }
    let is_slot_open = route(core, slot_of_keys(spec, call.slot), Standing::of_call(&call.caller, spec, &call.args))?;
    // The keys of a transaction in pieces have been judged together.
    let is_piece = call.caller.must_not_wait && core.running.is_at_barrier();
    let of_fence = || rules::fence_refusal(core, asked).filter(|_| !is_piece);
    let refusal =
        redirection(core, asked, &call.caller).or_else(of_fence).or_else(|| refusal(core, asked, &call.caller));
    refusal.map_or(Ok(is_slot_open && !is_piece), Err)
}

/// Judges a part of a split request whose other parts run on other cores. A slow script of these does not stop it.
///
/// # Errors
/// The part must not touch the data any more.
pub fn judge_bound_part(core: &Core, call: &Call<'_>) -> Result<bool, CommandError> {
    rules::data_refusal(core, asked_by(call)).map_or(Ok(false), Err)
}

/// Judges this core's share of a command of every core. Only shares that read or change keys can be refused. Others
/// must be done by all cores or by none, and so must those of a request that was accepted at the barrier.
///
/// # Errors
/// The error that the gate would return now.
#[cold]
pub fn judge_share(core: &Core, call: &Call<'_>) -> Result<(), CommandError> {
    let has_keys = core.view.cluster.enabled || core.view.id.index() < core.view.owners.cores_count();
    let spec = call.command.spec();
    // It would see the first writes of a script without the later ones.
    if core.scripting.parked.is_any_script_half_done()
        && (spec.flags.has(Flags::READONLY) || spec.has(Trait::ReportsSections))
    {
        return Err(core.scripting.parked.busy_error());
    }
    let uses_keys = spec.flags.has_any(Flags::WRITE.and(Flags::READONLY));
    if !has_keys || !uses_keys || core.running.is_at_barrier() {
        return Ok(());
    }
    let asked = asked_by(call);
    redirection(core, asked, &call.caller).or_else(|| rules::data_refusal(core, asked)).map_or(Ok(()), Err)
}

/// Judges a transaction, or what is left of one that `has_begun`. A slow script of another core does not stop that.
///
/// # Errors
/// The error that the gate would return for EXEC now.
pub fn judge_transaction(core: &Core, exec: &Exec, has_begun: bool) -> Result<bool, CommandError> {
    judge_transaction_by(core, exec, has_begun, refusal)
}

/// Like [`judge_bound_call`], for a transaction.
///
/// # Errors
/// Any error but BUSY that the gate would return for EXEC now.
pub fn judge_bound_transaction(core: &Core, exec: &Exec) -> Result<bool, CommandError> {
    judge_transaction_by(core, exec, false, |core, asked, _| rules::data_refusal(core, asked))
}

fn judge_transaction_by(core: &Core, exec: &Exec, has_begun: bool, refusal: Refusal) -> Result<bool, CommandError> {
    let is_slot_open = route(core, exec.slot(), Standing::of_transaction(&exec.caller, &exec.queue))?;
    let asked = Asked { spec: exec.command.spec(), args: &Args::from_parts(&[], &[], &[]), queue: &exec.queue };
    if !has_begun && let Some(redirection) = redirection(core, asked, &exec.caller) {
        return Err(redirection);
    }
    let refusal = match has_begun {
        true => rules::data_refusal(core, asked),
        false => rules::fence_refusal(core, asked)
            .or_else(|| refusal(core, asked, &exec.caller))
            .or_else(|| rules::scripted_transaction_refusal(core, asked)),
    };
    refusal.map_or(Ok(is_slot_open), |error| Err(transactions::discarded(&error)))
}

/// A client's own slow script does not refuse the rest of its pipeline: that follows the script in the order.
fn refusal(core: &Core, asked: Asked<'_>, caller: &Caller) -> Option<CommandError> {
    let busy_refusal =
        || rules::busy_refusal(core, asked).filter(|_| core.scripting.parked.is_busy_for(caller.client.id));
    rules::data_refusal(core, asked).or_else(busy_refusal)
}

/// A piece of a transaction is not redirected: its client would repeat the pieces that have run.
fn redirection(core: &Core, asked: Asked<'_>, caller: &Caller) -> Option<CommandError> {
    rules::redirection(core, asked, caller.routing).filter(|_| !caller.must_not_wait)
}

fn asked_by<'a>(call: &'a Call<'_>) -> Asked<'a> {
    Asked { spec: call.command.spec(), args: &call.args, queue: &[] }
}

/// A command that names a slot by its number may ask about any slot.
fn slot_of_keys(spec: &CommandSpec, slot: Option<Slot>) -> Option<Slot> {
    slot.filter(|_| !matches!(spec.keys, Keys::SlotNumber(_)))
}

fn route(core: &Core, slot: Option<Slot>, standing: Standing<'_>) -> Result<bool, CommandError> {
    slot.filter(|_| core.view.cluster.enabled).map_or(Ok(false), |slot| routing::serve(core, slot, standing))
}
