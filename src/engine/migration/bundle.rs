//! Bundles: the commands that create some keys of one slot, as one request of a migration's source.
//!
//! ```text
//! CLUSTER SYNCSLOTS CAPA bundles               the source offers them, and a target that knows them says the same
//! CLUSTER SYNCSLOTS BUNDLE <slot> <commands>   SET, RESTORE and HPEXPIREAT, in RESP
//! ```
//!
//! On the target, the core of the connection reads only the slot. The slot's core parses, checks and runs the commands.
//! Files, replicas and statistics get these commands, and never the bundle.

use crate::base::slot::Slot;
use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::execute::{self, Call};
use crate::engine::keys::likely_key;
use crate::engine::spec::{Arity, CommandResult, CommandSpec, Flags, Group, Keys, Run, Trait};
use crate::engine::table::table;
use crate::engine::{accounts, monitor};
use crate::keyspace::Key;
use crate::resp::{
    Args, LOOKAHEAD_MAX, Lookahead, ReplyBuffer, RequestLimits, RequestParser, Stopped, write_head, write_word,
};

/// What follows CLUSTER SYNCSLOTS in the offer, and in its answer.
pub const OFFER: [&[u8]; 2] = [b"CAPA", b"bundles"];
/// What follows CLUSTER SYNCSLOTS in a bundle.
pub const WORD: &str = "BUNDLE";
/// The index of the slot among a bundle's arguments.
pub const SLOT_AT: usize = 3;
const COMMANDS_AT: usize = 4;

/// Longer commands go as they are. Every target accepts an argument of this size.
const BYTES_MAX: usize = 256 << 10;

/// Turns the commands from `start` to the end of `out` into a bundle, unless they are too long.
pub(super) fn wrap(slot: Slot, out: &mut Vec<u8>, start: usize) {
    let length = out.len() - start;
    if length > BYTES_MAX {
        return;
    }
    let mut number = itoa::Buffer::new();
    write_head(out, COMMANDS_AT + 1);
    for word in ["CLUSTER", "SYNCSLOTS", WORD, number.format(slot.get())] {
        write_word(out, [word.as_bytes()].into_iter());
    }
    for text in ["$", number.format(length), "\r\n"] {
        out.extend_from_slice(text.as_bytes());
    }
    out[start..].rotate_left(length);
    out.extend_from_slice(b"\r\n");
}

/// How a bundle runs: as a write to one slot. COMMAND does not list this row.
pub const ROW: CommandSpec = CommandSpec {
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

/// Whether a call is a bundle. All else that a source writes names its keys.
pub fn is_bundle(call: &Call<'_>) -> bool {
    call.caller.origin.is_migration() && matches!(call.command.spec().keys, Keys::SlotNumber(_))
}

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
    accounts::admit_again(cx.core, &call)?;
    execute::run(cx.core, &call, scratch);
    if !cx.core.monitors.is_empty() {
        monitor::feed(cx.core, &call, None);
    }
    Ok(())
}
