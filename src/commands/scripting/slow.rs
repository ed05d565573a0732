//! SCRIPT KILL, FUNCTION KILL and FUNCTION STATS: the commands for a script that takes too long.

use crate::engine::context::Context;
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::scripts::{BUSY_WITH_SCRIPT, Running};
use crate::engine::spec::{CommandResult, Part};
use crate::resp::{Args, Reply};

const NOT_BUSY: CommandError = CommandError::text_static("NOTBUSY No scripts in execution right now.");
const UNKILLABLE: CommandError = CommandError::text_static(
    "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the script \
     termination or kill the server in a hard way using the SHUTDOWN NOSAVE command.",
);

/// SCRIPT KILL or FUNCTION KILL on one core: `None` where there is nothing to kill.
pub(super) fn kill(core: &mut Core, of_functions: bool) -> Result<Part, CommandError> {
    let outcome = match core.scripting.parked.slow_script().map(|running| running.is_function) {
        None => None,
        Some(_) if core.scripting.parked.has_slow_script_written() => Some(Err(UNKILLABLE)),
        Some(is_function) if is_function != of_functions => Some(Err(core.scripting.parked.busy_error())),
        Some(_) => {
            core.scripting.parked.kill_slow_script();
            Some(Ok(()))
        }
    };
    Ok(Part::new(outcome))
}

/// Killed is killed, whatever other cores say.
pub(super) fn kill_merge(cx: &mut Context<'_>, _: &Args<'_>, parts: Vec<Part>) -> CommandResult {
    type Outcome = Option<Result<(), CommandError>>;
    let outcomes: Vec<Result<(), CommandError>> = parts.into_iter().filter_map(Part::take::<Outcome>).collect();
    if !outcomes.iter().any(Result::is_ok) {
        outcomes.into_iter().next().unwrap_or(Err(NOT_BUSY))?;
    }
    cx.reply.ok();
    Ok(())
}

/// FUNCTION STATS on one core: the function that has been running for too long.
pub(super) fn running_part(cx: &mut Context<'_>, _: &Args<'_>) -> Result<Part, CommandError> {
    match cx.core.scripting.parked.slow_script() {
        Some(running) if !running.is_function => Err(BUSY_WITH_SCRIPT),
        running => Ok(Part::new(running.cloned())),
    }
}

/// The function that runs, as FUNCTION STATS shows it.
pub(super) fn write_running(reply: &mut Reply<'_>, running: Option<&Running>) {
    let Some(running) = running else { return reply.null() };
    reply.map(3);
    reply.bulk(b"name");
    reply.bulk(&running.name);
    reply.bulk(b"command");
    reply.array(running.words.as_args().len());
    running.words.as_args().iter().for_each(|word| reply.bulk(word));
    reply.bulk(b"duration_ms");
    reply.integer(running.duration_ms() as i64);
}
