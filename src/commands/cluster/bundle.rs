//! Runs a bundle of a slot migration on the core of its slot. `engine::migration::bundle` has the format.

use crate::engine::access;
use crate::engine::call::Call;
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::execute;
use crate::engine::keys::likely_key;
use crate::engine::migration::bundle::{COMMANDS_AT, SLOT_AT};
use crate::engine::monitor;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, CommandSpec, Flags, Group, Keys, Trait};
use crate::engine::table::table;
use crate::keyspace::Key;
use crate::resp::{Args, LOOKAHEAD_MAX, Lookahead, ReplyBuffer, RequestLimits, RequestParser, Stopped};

/// How a bundle runs: as a write to one slot. COMMAND does not list this row.
pub const ROW: CommandRow = CommandRow {
    name: "cluster|syncslots",
    arity: Arity::Exactly(5),
    flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::SKIP_MONITOR),
    traits: &[Trait::MigrationProtocol],
    keys: Keys::SlotNumber(SLOT_AT),
    group: Group::Cluster,
    since: "",
    summary: "",
    complexity: "",
    syntax: "",
    run: Run::OnOwner(run),
};

/// Runs the commands of a bundle, up to the first one that is refused. The import fails then, which drops their keys.
fn run(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let data = &args[COMMANDS_AT];
    let limits = RequestLimits { bulk_bytes_max: data.len() as u64, authenticated: true };
    let mut parser = RequestParser::new();
    let mut ahead = Lookahead::default();
    let mut scratch = ReplyBuffer::new();
    let mut at = 0;
    while at < data.len() {
        let stopped = ahead.fill(&mut parser, data, &mut at, &limits, LOOKAHEAD_MAX);
        let commands = || (0..ahead.len()).map(|place| ahead.request(place, data));
        let slot = cx.slot;
        let keys = commands().filter_map(|args| Some(Key { bytes: likely_key(&args)?, slot: slot? }));
        cx.core.prefetch_keys(cx.db(), keys);
        commands().try_for_each(|args| run_one(cx, args, &mut scratch))?;
        match stopped {
            Stopped::Single { bytes } => {
                run_one(cx, parser.args(&data[at..]), &mut scratch)?;
                parser.next();
                at += bytes;
            }
            Stopped::Other(_) if at < data.len() => return Err(CommandError::Syntax),
            Stopped::Full | Stopped::Other(_) => {}
        }
    }
    Ok(())
}

fn run_one(cx: &mut Context<'_>, args: Args<'_>, scratch: &mut ReplyBuffer) -> CommandResult {
    if args.get(1).map(|key| Key::new(key).slot) != cx.slot {
        return Err(CommandError::text_static("ERR not a key of the bundle's slot"));
    }
    let is_allowed = |spec: &CommandSpec| spec.flags.has(Flags::BUNDLED) && spec.arity.accepts(args.len());
    let Some(command) = table().find_recorded(&args[0], None).filter(|command| is_allowed(command.spec())) else {
        return Err(CommandError::text_static("ERR not a command for a bundle"));
    };
    let call = Call { command, caller: cx.caller, slot: cx.slot, args };
    access::admit_again(cx.core, &call)?;
    execute::run(cx.core, &call, scratch);
    if !cx.core.clients.monitors().is_empty() {
        monitor::feed(cx.core, &call, None);
    }
    Ok(())
}
