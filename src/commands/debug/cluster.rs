//! DEBUG's sub-commands about the cluster's bus: core 0 does them.

use super::unknown;
use crate::base::hex::HexId;
use crate::cluster::machine::{BusFaults, Machine, Now, PacketFilter};
use crate::engine::arguments::{integer, is_word};
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::spec::{CommandResult, Part};
use crate::resp::Args;

/// Lets the machine do something, where there is one: on core 0, in cluster mode.
fn on_machine<T>(cx: &mut Context<'_>, act: impl FnOnce(&mut Machine, Now) -> T) -> Option<T> {
    let clock = cx.core.time.clock;
    let mut core = cx.core.first()?;
    let membership = core.node_mut().cluster.as_mut()?;
    let (outcome, step) = membership.step_with(&clock, act);
    core.take_step(step);
    Some(outcome)
}

/// DEBUG CLUSTERLINK KILL to|from|all node-id.
pub fn kill_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    let is = |word: &str| is_word(&args[3], word) || is_word(&args[3], "ALL");
    let (to, from) = (is("TO"), is("FROM"));
    let id = HexId::parse(&args[4]).filter(|_| is_word(&args[2], "KILL"));
    let known = id.and_then(|id| on_machine(cx, |machine, _| machine.kill_links(&id, to, from)));
    Ok(Part::new(known.unwrap_or(false)))
}

/// Its answer.
pub fn kill(cx: &mut Context<'_>, args: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    if !is_word(&args[2], "KILL") {
        return Err(unknown(args));
    }
    if !cx.core.view.cluster.enabled {
        return Err(CommandError::text_static("ERR Debug option only available for cluster mode enabled setup!"));
    }
    if !parts.into_iter().any(Part::take::<bool>) {
        return Err(CommandError::quoting("ERR Unknown node ", &args[4], ""));
    }
    if !["TO", "FROM", "ALL"].iter().any(|word| is_word(&args[3], word)) {
        return Err(CommandError::quoting("ERR Unknown direction ", &args[3], ""));
    }
    cx.reply.ok();
    Ok(())
}

/// Changes the faults of the bus by the subcommand's integer argument.
fn set_fault(
    cx: &mut Context<'_>,
    args: &Args<'_>,
    set: impl FnOnce(&mut BusFaults, i64),
) -> Result<Part, CommandError> {
    let number = integer(&args[2])?;
    on_machine(cx, |machine, _| set(machine.faults_mut(), number));
    Ok(Part::done())
}

/// DEBUG DROP-CLUSTER-PACKET-FILTER packet-type.
pub fn filter_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    set_fault(cx, args, |faults, number| {
        faults.dropped = match number {
            -2 => PacketFilter::All,
            _ => u16::try_from(number).map_or(PacketFilter::None, PacketFilter::Kind),
        };
    })
}

/// DEBUG CLOSE-CLUSTER-LINK-ON-PACKET-DROP 0|1.
pub fn close_on_drop_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    set_fault(cx, args, |faults, number| faults.closes_link_on_drop = number != 0)
}

/// DEBUG DISABLE-CLUSTER-RANDOM-PING 0|1.
pub fn random_ping_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    set_fault(cx, args, |faults, number| faults.is_random_ping_disabled = number != 0)
}

/// DEBUG DISABLE-CLUSTER-RECONNECTION 0|1.
pub fn reconnection_part(cx: &mut Context<'_>, args: &Args<'_>) -> Result<Part, CommandError> {
    set_fault(cx, args, |faults, number| faults.is_reconnection_disabled = number != 0)
}
