//! Which core runs a request, by its row and its keys. The gate, transactions and scripts ask here.

use super::core::Core;
use super::error::CommandError;
use super::flush;
use super::keys::{self, for_each_key};
use super::routing::{self, Standing};
use super::span::{self, Span};
use super::spec::{CommandSpec, Flags, Keys, RunKind};
use crate::base::core_id::CoreId;
use crate::base::number::parse_i64;
use crate::base::slot::{Slot, key_slot};
use crate::cluster::view::Serving;
use crate::resp::Args;

/// Where an accepted request runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunsOn {
    /// On the connection's core, with access to the client.
    Connection,
    Core(CoreId),
    /// On a core that borrows the keys which it lacks (`loans`).
    AllKeys,
    Every,
    /// EXEC of a transaction that may run. `transactions::plan` decides where.
    Transaction,
}

/// Where a command runs if its keys do not decide it.
#[inline]
pub fn place_without_keys(run: RunKind) -> RunsOn {
    match run {
        RunKind::OnConnection | RunKind::Anywhere | RunKind::Container | RunKind::ContainerOr => RunsOn::Connection,
        RunKind::OnFirstCore | RunKind::OnFirstCoreAfterAll | RunKind::OnKeys | RunKind::OnOwner => {
            RunsOn::Core(CoreId::FIRST)
        }
        RunKind::OnEveryCore => RunsOn::Every,
    }
}

/// Where a command runs.
pub(super) struct Placed {
    pub place: RunsOn,
    /// The slot of the keys, if the gate had to compute it.
    pub slot: Option<Slot>,
    pub is_slot_open: bool,
}

/// Decides where a command runs. Fails if this node does not serve its keys.
#[inline]
pub(super) fn place(
    core: &Core,
    spec: &CommandSpec,
    args: &Args<'_>,
    standing: Standing<'_>,
) -> Result<Placed, CommandError> {
    let settled = |place, slot| Ok(Placed { place, slot, is_slot_open: false });
    let place = place_without_keys(spec.run);
    if let Keys::SlotNumber(at) = spec.keys {
        // If the argument is not a slot, the command still goes to its handler, which returns the error.
        let slot = args.get(at).and_then(parse_i64).and_then(Slot::checked);
        return settled(slot.map_or(place, |slot| RunsOn::Core(core.view.owners.owner(slot))), slot);
    }
    // Messages are put in order where they are delivered, so any core can publish while the slots are spread.
    let publisher = || if core.view.are_slots_spread() { RunsOn::Core(core.view.id) } else { place };
    let roams = core.scripting.is_roaming_script(&core.view, spec, args);
    if !core.view.cluster.enabled {
        let span = match place {
            _ if core.view.facts.cores_count == 1 => Span::NoKeys,
            _ if spec.is_publish() => return settled(publisher(), None),
            RunsOn::Every if flush::drops_all_keys(spec) => Span::AllKeys,
            _ if roams => Span::AllKeys,
            _ => span::of_arguments(spec, args),
        };
        return match span {
            Span::NoKeys => settled(place, None),
            Span::Slot(slot) => settled(RunsOn::Core(core.view.owners.owner(slot)), Some(slot)),
            Span::AllKeys => settled(RunsOn::AllKeys, None),
        };
    }
    let slot = if spec.flags.has(Flags::ANY_NODE) { None } else { common_slot(core, spec, args)? };
    let is_slot_open = slot.map_or(Ok(false), |slot| routing::serve(core, slot, standing))?;
    let place = match slot {
        _ if roams => RunsOn::AllKeys,
        Some(slot) if spec.run.is_for_owner() => RunsOn::Core(core.view.owners.owner(slot)),
        None if spec.is_publish() => publisher(),
        // The reply could never leave, because this node is no member of its own in-sync set.
        None if core.view.cluster.has_lost_data && core.log.is_sync_primary() && spec.flags.has(Flags::READONLY) => {
            return Err(CommandError::ClusterDown);
        }
        _ => place,
    };
    Ok(Placed { place, slot, is_slot_open })
}

/// Returns the slot that all keys share, or `None` for a command without keys. If nobody serves the first key's slot,
/// the command is refused before the other keys are checked.
#[inline]
pub(super) fn common_slot(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Result<Option<Slot>, CommandError> {
    let bound = |slot| match core.view.cluster.serving(slot) {
        Serving::Nobody if !routing::skips_ownership(core) => Err(CommandError::ClusterDownUnbound),
        _ => Ok(slot),
    };
    if let Keys::At(at, _) = spec.keys {
        return Ok(args.get(at).map(key_slot));
    }
    if let Keys::Counted { count_at, .. } = spec.keys
        && keys::keys_count(args, count_at) == Some(1)
    {
        return bound(key_slot(&args[count_at + 1])).map(Some);
    }
    let mut common = None;
    for_each_key(spec, args, &mut |key| {
        let slot = key_slot(key);
        match common {
            None => common = Some(bound(slot)?),
            Some(common) if common != slot => return Err(CommandError::CrossSlot),
            Some(_) => {}
        }
        Ok(())
    })?;
    Ok(common)
}

/// Adds the slots of the keys that a command names to `slots`. `None` if it may use any key, or needs core 0.
pub fn add_slots(core: &Core, spec: &CommandSpec, args: &Args<'_>, slots: &mut Vec<Slot>) -> Option<()> {
    if spec.is_publish() || place_without_keys(spec.run) == RunsOn::Connection {
        return Some(());
    }
    let names_keys = !matches!(spec.keys, Keys::None | Keys::SlotNumber(_)) && !span::has_key_patterns(spec, args);
    let may_roam = core.scripting.is_roaming_script(&core.view, spec, args)
        || core.scripting.may_be_undone(&core.view, spec, args);
    if !spec.run.is_for_owner() || !names_keys || may_roam {
        return None;
    }

    slots.extend(keys::indexes(spec, args).ok()?.map(|index| key_slot(&args[index])));
    Some(())
}

/// The slots of the keys that a command names, as for [`add_slots`].
pub fn slots_of(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Option<Vec<Slot>> {
    let mut slots = Vec::new();
    add_slots(core, spec, args, &mut slots).map(|()| slots)
}
