//! DEBUG SLOTMIGRATION: stops the migrations of whole slots at a step, so that a test can act there.

use super::{is_on, unknown};
use crate::commands::cluster::needs_cluster;
use crate::engine::arguments::is_word;
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::spec::Part;
use crate::resp::Args;

/// DEBUG SLOTMIGRATION PREVENT-PAUSE|PREVENT-FAILOVER 0|1. Core 0 has the jobs.
///
/// Errors: another switch, no cluster mode.
pub fn stall_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    needs_cluster(cx)?;
    let Some(node) = &mut cx.core.node else { return Ok(Part::done()) };
    let stalls = &mut node.migrations.stalls;
    let switch = match &args[2] {
        word if is_word(word, "PREVENT-PAUSE") => &mut stalls.before_pause,
        word if is_word(word, "PREVENT-FAILOVER") => &mut stalls.before_claim,
        _ => return Err(unknown(args)),
    };
    *switch = is_on(&args[3]);
    Ok(Part::done())
}
