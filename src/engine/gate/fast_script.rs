//! The fast path through the gate for a script whose keys have one slot, while one core has all slots.
//!
//! It holds under the same conditions as `fast_path`, and it also only accepts. A script can change these conditions, so
//! they are checked for each request.

use super::fast_transaction::{has_rights, is_served};
use super::{Verdict, fast_path, judge};
use crate::base::assertions::test_assert;
use crate::base::slot::Slot;
use crate::engine::core::Core;
use crate::engine::keys;
use crate::engine::memory_limit;
use crate::engine::placement::RunsOn;
use crate::engine::span::{self, Span};
use crate::engine::spec::{Flags, Keys};
use crate::engine::table::{CommandId, table};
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
    let left_out = fast_path::left_out(core, client, true)?;
    let command = table().find(args.get(0)?)?;
    let spec = command.spec();
    if client.transaction.is_some()
        || left_out.has(Flags::WRITE)
        || memory_limit::may_be_huge(args)
        || core.view.are_slots_spread()
        || !(spec.runs_script() && spec.arity.accepts(args.len()) && has_rights(core, index, command, args))
        || core.scripting.is_roaming_script(&core.view, spec, args)
    {
        return None;
    }
    let span = match (spec.keys, known) {
        (Keys::Counted { count_at, .. }, Some(key))
            if keys::keys_count(args, count_at) == Some(1) && std::ptr::eq(key.bytes, &args[count_at + 1]) =>
        {
            Span::Slot(key.slot)
        }
        _ => span::of_arguments(spec, args),
    };
    let Span::Slot(slot) = span else { return None };
    if !is_served(core, slot) || core.view.owners.owner(slot) != core.view.id {
        return None;
    }
    // With one core and without cluster mode, the gate computes no slot.
    let slot = (core.view.cluster.enabled || core.view.facts.cores_count > 1).then_some(slot);
    test_assert!(gate_agrees(core, index, args, slot), "the fast path took {command:?}");
    Some((command, slot))
}

fn gate_agrees(core: &mut Core, index: u32, args: &Args<'_>, expected: Option<Slot>) -> bool {
    let Verdict::Run { place, slot, is_slot_open: false, .. } = judge(core, index, args) else { return false };
    place == RunsOn::Core(core.view.id) && slot == expected
}
