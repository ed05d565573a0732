//! SAVE, BGSAVE and LASTSAVE. The handlers run on core 0, and leave the work to the runtime (`Effect::Save`).

use super::INCOMPLETE;
use crate::engine::arguments::is_word;
use crate::engine::context::FirstContext;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::persistence::snapshots::saving::SaveFor;
use crate::resp::Args;

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "save",
        arity: Arity::Exactly(1),
        flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::NO_ASYNC_LOADING).and(Flags::NO_MULTI).and(Flags::LATE),
        traits: &[],
        keys: Keys::None,
        group: Group::Server,
        since: "1.0.0",
        summary: "Saves all data to disk and replies when they are there.",
        complexity: "O(N) where N is the total number of keys in all databases",
        syntax: "",
        run: Run::OnFirstCore(save),
    },
    CommandRow {
        name: "bgsave",
        arity: Arity::AtLeast(1),
        flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::NO_ASYNC_LOADING),
        traits: &[],
        keys: Keys::None,
        group: Group::Server,
        since: "1.0.0",
        summary: "Saves all data to disk in the background.",
        complexity: "O(1)",
        syntax: "[SCHEDULE | CANCEL]",
        run: Run::OnFirstCore(bgsave),
    },
    CommandRow {
        name: "lastsave",
        arity: Arity::Exactly(1),
        flags: Flags::LOADING.and(Flags::STALE).and(Flags::FAST).and(Flags::ADMIN_CATEGORY).and(Flags::DANGEROUS),
        traits: &[Trait::OnlyReports],
        keys: Keys::None,
        group: Group::Server,
        since: "1.0.0",
        summary: "Tells when the data were last saved to disk, in seconds since the unix epoch.",
        complexity: "O(1)",
        syntax: "",
        run: Run::OnFirstCore(lastsave),
    },
];

const IN_PROGRESS: CommandError = CommandError::text_static("ERR Background save already in progress");

/// Refuses to save a part of the data, and puts the request off while a snapshot is finishing. In a transaction it goes on.
fn prepare(cx: &mut FirstContext<'_>) -> CommandResult {
    match () {
        () if !cx.core.has_whole_data() => Err(INCOMPLETE),
        () if cx.core.is_snapshot_finishing() => cx.core.node_mut().disk_waits.await_snapshot(),
        () => Ok(()),
    }
}

/// SAVE.
fn save(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    prepare(cx)?;
    let now_s = cx.core.time.clock.unix().seconds();
    let saving = &mut cx.core.node_mut().persistence.saving;
    if saving.is_under_way() {
        return Err(IN_PROGRESS);
    }
    saving.begin(SaveFor::Foreground, now_s);
    cx.core.effects.push(Effect::Save(SaveFor::Foreground));
    cx.reply.ok();
    Ok(())
}

/// BGSAVE [SCHEDULE | CANCEL].
fn bgsave(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let schedules = match args.get(1) {
        None => false,
        Some(word) if args.len() == 2 && is_word(word, "SCHEDULE") => true,
        Some(word) if args.len() == 2 && is_word(word, "CANCEL") => return cancel(cx),
        Some(_) => return Err(CommandError::Syntax),
    };
    prepare(cx)?;
    let (now_s, in_transaction) = (cx.core.time.clock.unix().seconds(), cx.caller.must_not_wait);
    let persistence = &mut cx.core.node_mut().persistence;
    let is_busy = persistence.is_rewriting();
    let saving = &mut persistence.saving;
    if saving.is_under_way() && !(in_transaction && saving.is_finishing()) {
        return Err(IN_PROGRESS);
    }
    if is_busy || in_transaction {
        if !schedules && !in_transaction {
            return Err(CommandError::text_static(
                "ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE SCHEDULE in order to \
                 schedule a BGSAVE whenever possible.",
            ));
        }
        saving.schedule();
        cx.reply.simple("Background saving scheduled");
        return Ok(());
    }
    saving.begin(SaveFor::Background, now_s);
    cx.core.effects.push(Effect::Save(SaveFor::Background));
    cx.reply.simple("Background saving started");
    Ok(())
}

/// BGSAVE CANCEL. A snapshot that SAVE, a rewrite or a replica waits for goes on.
fn cancel(cx: &mut FirstContext<'_>) -> CommandResult {
    let saving = &mut cx.core.node_mut().persistence.saving;
    let was_scheduled = saving.unschedule();
    if saving.cancel_background() {
        cx.core.effects.push(Effect::CancelSave);
        cx.reply.simple("Background saving cancelled");
    } else if was_scheduled {
        cx.reply.simple("Scheduled background saving cancelled");
    } else {
        return Err(CommandError::text_static("ERR Background saving is currently not in progress or scheduled"));
    }
    Ok(())
}

/// LASTSAVE.
fn lastsave(cx: &mut FirstContext<'_>, _: &Args<'_>) -> CommandResult {
    let last_save_s = cx.core.node().persistence.saving.figures().last_save_s;
    cx.reply.integer(last_save_s);
    Ok(())
}
