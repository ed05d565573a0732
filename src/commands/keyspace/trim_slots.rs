//! TRIMSLOTS: removes the keys of slots that this node does not serve. A primary of Redis 8 sends it to its replicas and
//! files after slots have moved away.

use crate::base::number::parse_i64;
use crate::base::slot::{Slot, SlotSet};
use crate::commands::answer_ok;
use crate::engine::arguments::{integer, is_word};
use crate::engine::attention;
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::flush::tell_removals;
use crate::engine::origin::Check;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, Flags, Group, Keys, Part, Trait};
use crate::keyspace::Disposal;
use crate::persistence::aof::format::values::UNLINK_MOVED;
use crate::resp::Args;

fn parse(args: &Args<'_>) -> Result<SlotSet, CommandError> {
    if !is_word(&args[1], "RANGES") {
        return Err(CommandError::text_static("ERR missing ranges argument"));
    }
    if usize::try_from(integer(&args[2])?).ok().and_then(|count| count.checked_mul(2)) != Some(args.len() - 3) {
        return Err(CommandError::text_static("ERR invalid number of ranges"));
    }
    let slot = |at: usize| parse_i64(&args[at]).and_then(Slot::checked).ok_or(CommandError::InvalidSlot);
    let mut slots = SlotSet::new();
    for at in (3..args.len()).step_by(2) {
        let (first, last) = (slot(at)?, slot(at + 1)?);
        if first > last {
            let text = format!("ERR start slot number {first} is greater than end slot number {last}");
            return Err(CommandError::formatted(text));
        }
        slots.extend((first.get()..=last.get()).map(Slot::new));
    }
    Ok(slots)
}

/// One core's share of TRIMSLOTS RANGES count first last [first last ...]. Each removal is recorded on its own, so that
/// it stands in this core's file and every server understands it.
fn trim_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    let (slots, core) = (parse(args)?, &mut *cx.core);
    if cx.caller.origin.applies(Check::SlotOwnership) {
        if !core.view.cluster.enabled {
            return Err(CommandError::ClusterDisabled);
        }
        let is_imported = |slot| core.view.migration.hidden.as_ref().is_some_and(|hidden| hidden.contains(slot));
        let is_needed = |slot: &Slot| {
            core.view.cluster.is_of_own_shard(*slot) || core.view.cluster.open(*slot).is_some() || is_imported(*slot)
        };
        if let Some(slot) = slots.iter().find(is_needed) {
            return Err(CommandError::formatted(format!("ERR the slot {slot} is served by this node")));
        }
    }
    let recorded_as = core.log.journal.is_kept().then_some(UNLINK_MOVED);
    let is_told = recorded_as.is_some() || core.keyspace.notes_wanted().changed;
    for (db, slot) in core.keyspace.used_slots(&slots) {
        let keys = if is_told { core.keyspace.slot_keys(db, slot) } else { Vec::new() };
        core.keyspace.flush_slot(db, slot, Disposal::Background);
        attention::settle_background(core);
        tell_removals(core, db, &keys, recorded_as);
    }
    cx.data().journal_nothing();
    Ok(Part::done())
}

pub const COMMANDS: &[CommandRow] = &[CommandRow {
    name: "trimslots",
    arity: Arity::AtLeast(5),
    flags: Flags::WRITE.and(Flags::DANGEROUS).and(Flags::KEYSPACE),
    traits: &[Trait::UsesAllDatabases, Trait::Audited],
    keys: Keys::None,
    group: Group::Server,
    since: "8.4.0",
    summary: "Removes the keys of slots that this node does not serve.",
    complexity: "O(N) in the number of keys of the slots",
    syntax: "RANGES <numranges start-slot end-slot [start-slot end-slot ...]>",
    run: Run::OnEveryCore { part: trim_part, merge: answer_ok },
}];
