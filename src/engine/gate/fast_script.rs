//! The fast path through the gate for a script whose keys have one slot, while one core has all slots.
//!
//! It holds under the same conditions as `fast_path`, and it also only accepts. A script can change these conditions, so
//! they are checked for each request.

use super::fast_path::{Checks, served_slot};
use super::{Verdict, judge};
use crate::base::assertions::test_assert;
use crate::base::slot::Slot;
use crate::engine::core::Core;
use crate::engine::memory_limit;
use crate::engine::placement::RunsOn;
use crate::engine::spec::Flags;
use crate::engine::table::CommandId;
use crate::keyspace::Key;
use crate::resp::Args;

/// Returns the command and the slot that the gate would, if this is a script that runs on this core. `known` is an
/// argument of this request whose slot has been computed already. The client at `index` must be free to write.
#[inline]
pub fn admit(
    core: &mut Core,
    index: u32,
    args: &Args<'_>,
    known: Option<Key<'_>>,
) -> Option<(CommandId, Option<Slot>)> {
    let client = &core.clients[index as usize];
    let checks = Checks::of(core, client, true)?;
    let command = checks.command(core, args, client.db)?;
    let spec = command.spec();
    if client.transaction.is_some()
        || checks.left_out.has(Flags::WRITE)
        || memory_limit::may_be_huge(args)
        || core.view.are_slots_spread()
        || !spec.runs_script()
        || core.scripting.is_roaming_script(&core.view, spec, args)
    {
        return None;
    }
    let slot = served_slot(core, spec, args, known).filter(|slot| core.view.owners.owner(*slot) == core.view.id)?;
    // With one core and without cluster mode, the gate computes no slot.
    let slot = (core.view.cluster.enabled || core.view.facts.cores_count > 1).then_some(slot);
    test_assert!(gate_agrees(core, index, args, slot), "the fast path took {command:?}");
    Some((command, slot))
}

fn gate_agrees(core: &mut Core, index: u32, args: &Args<'_>, expected: Option<Slot>) -> bool {
    let Verdict::Run { place, slot, is_slot_open: false, .. } = judge(core, index, args) else { return false };
    place == RunsOn::Core(core.view.id) && slot == expected
}
