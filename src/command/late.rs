//! The second check of a request, on the core that runs it.
//!
//! The gate has let it pass on its client's core. Since then it has crossed to this core, or had to wait here. Meanwhile a script may take
//! too long, data may be loading, the node may have become a replica, or the slot may have left. What comes late is judged here and nowhere
//! else. Each function answers whether the slot is open (see `routing`), or returns the error that the gate would return now.

use super::core::Core;
use super::error::CommandError;
use super::execute::Call;
use super::flush;
use super::routing::{self, Standing};
use super::spec::{CommandSpec, Flags, Keys};
use super::transactions::{self, Exec, Queued};
use crate::base::slot::Slot;

/// Whether a request that another core has sent must be judged again. `view` is the number of the cluster view by which it passed the gate.
#[inline]
pub fn may_have_changed(core: &Core, call: &Call<'_>, view: u64) -> bool {
    let flags = call.command.spec().flags;
    let own = &core.cluster;
    core.is_busy()
        || flags.has(Flags::WRITE) && core.replication.role.is_replica()
        || core.disk.loading && !flags.has(Flags::LOADING)
        || view < own.number
        || view == own.number && !own.ok
}

/// Judges a request that another core has sent.
///
/// # Errors
/// See above.
#[cold]
pub fn judge_call(core: &Core, call: &Call<'_>) -> Result<bool, CommandError> {
    let (spec, caller) = (call.command.spec(), &call.caller);
    // A script that takes long does not see slots that are on their way here.
    if core.is_busy() && !spec.flags.has(Flags::ALLOW_BUSY) && !caller.is_import {
        return Err(core.busy_error());
    }
    if core.disk.loading && !spec.flags.has(Flags::LOADING) {
        return Err(CommandError::Loading);
    }
    // A write must not leave a key behind in a slot that whoever moves it has seen empty, and a read must not say that a key is nowhere.
    let has_left = || call.slot.is_some_and(|slot| has_left(core, slot, spec)) && spec.name != "migrate";
    let is_late = spec.flags.has(Flags::WRITE) && core.replication.role.is_replica();
    match !caller.is_import && (is_late || !caller.is_slot_open && has_left()) {
        true => judge_waited(core, call),
        false => Ok(caller.is_slot_open),
    }
}

/// Judges a request that has waited on this core.
///
/// # Errors
/// See above.
#[cold]
pub fn judge_waited(core: &Core, call: &Call<'_>) -> Result<bool, CommandError> {
    let spec = call.command.spec();
    judge_anew(core, call.slot, Standing::of_call(&call.caller, spec), spec.flags.has(Flags::WRITE))
}

/// Judges this core's share of a command of every core. Others have done theirs.
///
/// # Errors
/// See above.
#[cold]
pub fn judge_share(core: &Core, call: &Call<'_>) -> Result<(), CommandError> {
    let flags = call.command.spec().flags;
    match flags.has(Flags::WRITE) {
        true if call.caller.is_import => Ok(()),
        // Other cores have dropped their keys. A reload waits until all have.
        true if core.cluster.enabled
            && !core.replication.role.is_replica()
            && flush::drops_all_keys(call.command.spec()) =>
        {
            Ok(())
        }
        true => judge_waited(core, call).map(|_| ()),
        false if core.disk.loading && flags.has(Flags::READONLY) => Err(CommandError::Loading),
        false => Ok(()),
    }
}

/// Judges a transaction that another core has sent, or what is left of one.
///
/// # Errors
/// See above.
#[cold]
pub fn judge_transaction(core: &Core, exec: &Exec) -> Result<bool, CommandError> {
    if core.is_busy() {
        return Err(transactions::discarded(&core.busy_error()));
    }
    if core.disk.loading && exec.queue.iter().any(|queued| !queued.command.spec().flags.has(Flags::LOADING)) {
        return Err(transactions::discarded(&CommandError::Loading));
    }
    let is_late = |queued: &Queued| {
        let spec = queued.command.spec();
        queued.slot.is_some_and(|slot| has_left(core, slot, spec))
            || may_write(spec) && core.replication.role.is_replica()
    };
    let is_slot_open = exec.caller.is_slot_open;
    match !exec.caller.is_import && exec.queue.iter().any(is_late) {
        true => Ok(judge_waited_transaction(core, exec)? || is_slot_open),
        false => Ok(is_slot_open),
    }
}

/// Judges a transaction that has waited on this core.
///
/// # Errors
/// See above.
#[cold]
pub fn judge_waited_transaction(core: &Core, exec: &Exec) -> Result<bool, CommandError> {
    let standing = Standing::of_transaction(&exec.caller, &exec.queue);
    let has_keys = |queued: &&Queued| !matches!(queued.command.spec().keys, Keys::SlotNumber(_));
    let slot = exec.queue.iter().filter(has_keys).find_map(|queued| queued.slot);
    judge_anew(core, slot, standing, standing.writes())
}

fn judge_anew(core: &Core, slot: Option<Slot>, standing: Standing<'_>, writes: bool) -> Result<bool, CommandError> {
    let is_slot_open = match slot.filter(|_| core.cluster.enabled) {
        Some(slot) => routing::serve(core, slot, standing)?,
        None => false,
    };
    if writes && core.replication.role.is_replica() && core.config.replica_read_only {
        return Err(CommandError::ReadOnly);
    }
    if core.disk.loading {
        return Err(CommandError::Loading);
    }
    Ok(is_slot_open)
}

fn may_write(spec: &CommandSpec) -> bool {
    spec.flags.has(Flags::WRITE) || spec.runs_script()
}

/// Whether the slot of a request is not this node's for good, or the cluster is down.
fn has_left(core: &Core, slot: Slot, spec: &CommandSpec) -> bool {
    let is_settled = core.cluster.ok && core.cluster.is_settled_here(slot);
    (may_write(spec) || spec.flags.has(Flags::READONLY)) && !matches!(spec.keys, Keys::SlotNumber(_)) && !is_settled
}
