//! EVAL, EVALSHA, and their read-only forms.

use bytes::Bytes;

use crate::engine::context::Context;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::scripting::cache::{add, prepare_run};
use crate::engine::scripting::run::{Invocation, exchange, keys_count, run};
use crate::engine::scripts::NO_SCRIPT;
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::resp::Args;
use crate::script::{Digest, Job};

/// EVAL and EVAL_RO: script numkeys [key ...] [arg ...].
fn evaluate(cx: &mut Context<'_>, args: &Args<'_>, reads_only: bool) -> CommandResult {
    let keys_count = keys_count(args, || CommandError::NotAnInteger)?;
    let digest = match cx.core.scripting.cache().digest_of(&args[1]) {
        Some(digest) => digest,
        None => add(cx.core, args.shared(1).unwrap_or_else(|| Bytes::copy_from_slice(&args[1])))?,
    };
    run_known(cx, args, digest, keys_count, reads_only)
}

/// EVALSHA and EVALSHA_RO: sha1 numkeys [key ...] [arg ...].
fn evaluate_known(cx: &mut Context<'_>, args: &Args<'_>, reads_only: bool) -> CommandResult {
    let digest = Digest::named(&args[1]).ok_or(NO_SCRIPT)?;
    let keys_count = keys_count(args, || CommandError::NotAnInteger)?;
    run_known(cx, args, digest, keys_count, reads_only)
}

fn run_known(
    cx: &mut Context<'_>,
    args: &Args<'_>,
    digest: Digest,
    keys_count: usize,
    reads_only: bool,
) -> CommandResult {
    let flags = prepare_run(cx.core, digest)?;
    let job = Job::Run { digest, exchange: exchange(cx, args, keys_count) };
    run(cx, args, Invocation { job, name: digest.as_bytes(), is_function: false, flags, reads_only })
}

pub(super) const EVAL: CommandRow = CommandRow {
    name: "eval",
    arity: Arity::AtLeast(3),
    flags: Flags::NOSCRIPT
        .and(Flags::SKIP_MONITOR)
        .and(Flags::MAY_REPLICATE)
        .and(Flags::NO_MANDATORY_KEYS)
        .and(Flags::STALE)
        .and(Flags::MOVABLEKEYS),
    traits: &[Trait::CarriesScript, Trait::LoadsScript],
    keys: Keys::Counted { count_at: 2, access: Access::CHANGE_AND_RETURN },
    group: Group::Scripting,
    since: "2.6.0",
    summary: "Runs a script in Lua.",
    complexity: "Depends on the script.",
    syntax: "script numkeys [key ...] [arg ...]",
    run: Run::OnOwner(|cx, args| evaluate(cx, args, false)),
};

pub(super) const EVAL_RO: CommandRow = CommandRow {
    name: "eval_ro",
    flags: Flags::NOSCRIPT
        .and(Flags::SKIP_MONITOR)
        .and(Flags::NO_MANDATORY_KEYS)
        .and(Flags::STALE)
        .and(Flags::READONLY)
        .and(Flags::MOVABLEKEYS),
    traits: &[Trait::CarriesScript, Trait::LoadsScript],
    keys: Keys::Counted { count_at: 2, access: Access::READ },
    since: "7.0.0",
    summary: "Runs a script in Lua that does not write.",
    run: Run::OnOwner(|cx, args| evaluate(cx, args, true)),
    ..EVAL
};

pub const COMMANDS: &[CommandRow] = &[
    EVAL,
    EVAL_RO,
    CommandRow {
        name: "evalsha",
        traits: &[],
        summary: "Runs a script that the node knows, named by its SHA-1.",
        syntax: "sha1 numkeys [key ...] [arg ...]",
        run: Run::OnOwner(|cx, args| evaluate_known(cx, args, false)),
        ..EVAL
    },
    CommandRow {
        name: "evalsha_ro",
        traits: &[],
        summary: "Runs a script that the node knows and that does not write, named by its SHA-1.",
        syntax: "sha1 numkeys [key ...] [arg ...]",
        run: Run::OnOwner(|cx, args| evaluate_known(cx, args, true)),
        ..EVAL_RO
    },
];
