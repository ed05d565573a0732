//! DEBUG SLOT-CORE, which Redis does not have: the home of a slot, and the order to give it another.

use super::Context;
use crate::base::core_id::CoreId;
use crate::base::number::parse_i64;
use crate::base::slot::Slot;
use crate::cluster::view::Serving;
use crate::commands::cluster::needs_cluster;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::spec::{CommandResult, Part};
use crate::resp::Args;

/// DEBUG SLOT-CORE slot [core]: the number of the core, or OK when the slot is there. With an order the runtime answers late.
///
/// Errors: no such slot or core, a slot of another node, no cluster mode.
pub fn slot_core(cx: &mut Context<'_>, args: &Args<'_>, _: Vec<Part>) -> CommandResult {
    needs_cluster(cx)?;
    let slot = parse_i64(&args[2]).and_then(Slot::checked).ok_or(CommandError::InvalidSlot)?;
    let Some(wanted) = args.get(3) else {
        let home = cx.core.view.owners.home(slot).index();
        cx.reply.integer(home as i64);
        return Ok(());
    };
    let cores_count = cx.core.view.facts.cores_count;
    let index = parse_i64(wanted).and_then(|number| usize::try_from(number).ok()).filter(|index| *index < cores_count);
    let home = CoreId::new(index.ok_or(CommandError::text_static("ERR Invalid or out of range core"))?);
    if cx.core.view.cluster.serving(slot) != Serving::Here {
        return Err(CommandError::text_static("ERR The slot is not served by this node"));
    }
    cx.core.effects.push(Effect::Relocate { slot, home });
    cx.reply.ok();
    Ok(())
}
